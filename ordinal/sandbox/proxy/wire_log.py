"""The sandbox's message log: its latest FIX messages as they were on the wire, and events such as faults."""

import itertools
import re
import time
from collections import deque
from operator import attrgetter

import msgspec

from exchange.record_text import printable, time_text
from exchange.records.trading.entities import find_token_name
from gateway.message_log.files import ChunkKind, MessageLogEntry
from ordinal.history.messages import entry_to_json, format_entry, name_message, search_messages
from ordinal.sandbox.wire import decode_text, from_wire_text, mask_credentials

WIRE_LOG_BYTES = 8 * 1024 * 1024
"""Size of a sandbox's message log. Above it, the oldest entries are dropped."""
_OTHER_MESSAGES = """
6:IOI C:Email E:NewOrderList J:AllocationInstruction K:ListCancelRequest L:ListExecute M:ListStatusRequest N:ListStatus
P:AllocationInstructionAck Q:DontKnowTrade R:QuoteRequest S:Quote T:SettlementInstructions Z:QuoteCancel
c:SecurityDefinitionRequest d:SecurityDefinition s:NewOrderCross AB:NewOrderMultileg AC:MultilegOrderCancelReplace
AG:QuoteRequestReject AJ:QuoteResponse AK:Confirmation AN:RequestForPositions AO:RequestForPositionsAck
AP:PositionReport AR:TradeCaptureReportAck AS:AllocationReport AT:AllocationReportAck AU:ConfirmationAck BE:UserRequest
BF:UserResponse BN:ExecutionAck
"""
_OTHER_NAMES = {msg_type: name for msg_type, _, name in (it.partition(":") for it in _OTHER_MESSAGES.split())}
"""By MsgType, the names of common messages that the venue does not support."""
_ESCAPED = re.compile(r"\\\\|((?:\\x[89a-f][0-9a-f])+)")
_ENTRY_BYTES = 200
_NUMBERS = itertools.count(1)
"""Numbers the log's entries. It continues across resets, so that a client can keep following the log."""


class LoggedField(msgspec.Struct, frozen=True):
    """A field of a message. `name` is null for a tag that the venue does not know."""

    tag: str
    name: str | None
    value: str


class LoggedMessage(msgspec.Struct, frozen=True):
    """A message `in` from a client, a message `out` to it, or an `event` such as a fault. Numbers only rise.

    `text` has the bytes as UTF-8 or else as Latin-1, and `line` the same with names. `name` and `fields` are empty
    unless it is a well-formed message.
    """

    number: int
    time: str
    session: str
    kind: str
    text: str
    line: str
    name: str = ""
    fields: list[LoggedField] = []


class WireLog:
    """The message log of a sandbox. Unlike a gateway's, it shows the clients' own CompIDs and the faults."""

    def __init__(self) -> None:
        self._entries: deque[MessageLogEntry] = deque()
        self._bytes = 0
        self.has_dropped = False

    def add(self, session: str, kind: ChunkKind, data: bytes, is_garbled: bool = False) -> None:
        """Log a message or an event."""
        entry = MessageLogEntry(time.time_ns(), session, next(_NUMBERS), kind, mask_credentials(data), is_garbled)
        self._entries.append(entry)
        self._bytes += len(entry.data) + _ENTRY_BYTES
        while self._bytes > WIRE_LOG_BYTES:
            self._bytes -= len(self._entries.popleft().data) + _ENTRY_BYTES
            self.has_dropped = True

    def add_event(self, session: str, text: str) -> None:
        """Log an event."""
        self.add(session, ChunkKind.EVENT, text.encode(errors="replace"))

    def select(self, after: int, session: str, search: str) -> list[MessageLogEntry]:
        """Return the entries with a number above `after`, filtered by `session` and `search` unless those are empty."""
        entries = [it for it in self._entries if it.connection > after and selects(session, it.gateway)]
        if not search:
            return entries
        # Search each session separately. A search also finds rejects by their RefSeqNum(45), which is unique only
        # within a session.
        by_session = itertools.groupby(sorted(entries, key=attrgetter("gateway")), attrgetter("gateway"))
        found = (entry for _, own in by_session for entry in search_messages(own, search))
        return sorted(found, key=attrgetter("connection"))


def selects(name: str, session: str) -> bool:
    """Return whether a query's `name` selects a session: it is empty, or names the session or its token."""
    return not name or name in (session, find_token_name(session))


def _name_any_message(msg_type: bytes) -> str:
    """Return the name of a MsgType, even one that the venue does not support. A rule can answer or send any type."""
    return name_message(msg_type, _OTHER_NAMES.get(msg_type.decode("latin-1"), "Message"))


def present_entry(entry: MessageLogEntry) -> LoggedMessage:
    """Convert an entry for the API. A WireLog stores the session in `gateway`, and the number in `connection`."""
    line = format_entry(entry, is_raw=False, name=_name_any_message)
    values = entry_to_json(entry, _name_any_message) | {"time": time_text(entry.time), "line": line}
    shown = msgspec.convert(values | {"number": entry.connection, "session": entry.gateway}, LoggedMessage)
    if entry.data.isascii():
        return shown
    fields = [LoggedField(it.tag, it.name, from_wire_text(it.value)) for it in shown.fields]
    text = "\x01".join(map(decode_text, entry.data.split(b"\x01")))
    return msgspec.structs.replace(shown, text=text, fields=fields, line=_ESCAPED.sub(_unescape, shown.line))


def _unescape(match: re.Match[str]) -> str:
    """Return escaped bytes as the characters that they encode. An escaped backslash stays as it is."""
    return printable(decode_text(bytes.fromhex(match[1].replace("\\x", "")))) if match[1] else match[0]
