"""`ordinal messages`: the FIX message log of a session, with message and field names."""

import asyncio
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

from exchange.record_text import time_text
from exchange.runtime.files import is_directory, list_directory, path_exists
from exchange.telemetry.status import GatewayStatus, find_part
from exchange.telemetry.status_socket import fetch_status
from gateway.fix.dictionary.tags import (
    BUSINESS_MESSAGE_REJECT,
    CREDENTIAL_TAGS,
    DATA_TAGS,
    LOGON,
    REJECT,
    Tag,
    Version,
)
from gateway.message_log.files import (
    UNIDENTIFIED,
    ChunkKind,
    MessageLogEntry,
    has_deleted_entries,
    list_sessions,
    logs_directory,
)
from gateway.messages.dictionary import message_table
from gateway.messages.dictionary.wire_format import Dialect
from ordinal.config.entity_checks import list_names
from ordinal.config.process_plan import run_dir
from ordinal.config.venue import Venue
from ordinal.errors import UnreachableError, UsageError
from ordinal.history.field_names import FIELD_NAMES
from ordinal.history.venue_log import DATA_DIR_HINT, find_entities

DELETED_NOTICE = "older messages have been deleted, because the message log has reached its size limit"
_WRITE_TIMEOUT_S = 20
_POLL_S = 0.02
_HEADER_FIELD = {
    tag: re.compile(rb"\x01%b=([^\x01]*)" % tag) for tag in (Tag.MSG_TYPE, Tag.MSG_SEQ_NUM, Tag.REF_SEQ_NUM)
}
_OMITTED_TAGS = (Tag.BODY_LENGTH, Tag.MSG_TYPE, Tag.CHECK_SUM)
_LOGON_ONLY_TAGS = (Tag.BEGIN_STRING, Tag.SENDER_COMP_ID, Tag.TARGET_COMP_ID)
"""Tags that are the same in every message of a connection, unless the message is invalid."""


async def find_gateway_logs(venue: Venue, data_dir: Path, session: str) -> tuple[list[Path], list[str]]:
    """Return the message log directories of the gateways on this host, and notices about missing messages.

    Waits until running gateways have written the messages exchanged so far. Raises UsageError for an unknown session,
    and UnreachableError if there are no logs here.
    """
    roots = [data_dir, *(data_dir / node for node in venue.nodes)]
    notices, elsewhere = [], []
    for gateway in venue.processes_running("gateway"):
        sockets = [run_dir(root) / f"{gateway.name}.sock" for root in roots]
        notices += [f"{gateway.name} {notice}" for path in sockets if (notice := await _wait_written(path))]
        if gateway.node is not None and not any(path_exists(path.with_suffix(".json")) for path in sockets):
            elsewhere.append(f"{gateway.name} keeps its message log on node {gateway.node}; run this command there")
    directories = [directory for root in roots for directory in list_directory(logs_directory(root))]
    if session != UNIDENTIFIED and not any(session in list_sessions(each) for each in directories):
        entities = await asyncio.to_thread(find_entities, venue, data_dir)
        if session not in (names := [entry.comp_id for entry in entities.sessions]):
            raise UsageError(f"{venue.file}: no session {session}; allowed: {list_names(names)}, {UNIDENTIFIED}")
    if has_deleted_entries(directories, session):
        notices.append(f"{session}: {DELETED_NOTICE}")
    if not venue.message_log:
        notices.append(f"{venue.file}: venue.message_log is false, so new messages are not logged")
    if not directories and not any(is_directory(run_dir(root)) for root in roots):
        raise UnreachableError([f"{data_dir}: no message log; {DATA_DIR_HINT}", *elsewhere])
    return directories, notices + elsewhere


async def _wait_written(status_path: Path) -> str:
    """Wait until a gateway, if it is running, has written what it has queued. Return a notice, or ""."""
    queued = None
    with suppress(ConnectionError, FileNotFoundError, PermissionError, ValueError):
        try:
            async with asyncio.timeout(_WRITE_TIMEOUT_S):
                while status := find_part(await fetch_status(status_path, _WRITE_TIMEOUT_S), GatewayStatus):
                    queued = status.message_log_queued if queued is None else queued
                    if status.message_log_processed >= min(queued, status.message_log_queued):
                        dropped = status.counters.message_log_dropped_bytes
                        return f"has dropped {dropped} bytes of its message logs; see its warnings" if dropped else ""
                    await asyncio.sleep(_POLL_S)
        except TimeoutError:
            return "has not written its latest messages"
    return ""


MessageNamer = Callable[[bytes], str]
"""Returns the name to show for a MsgType(35)."""


def search_messages(entries: Iterable[MessageLogEntry], text: str) -> Iterator[MessageLogEntry]:
    """Yield the entries that contain `text`, and the rejects that refer to one of them by RefSeqNum(45).

    `text` may have `|` for SOH, may start with a field's name and `=`, or may be the name of a message type.
    The last words of a name match too, so that `Reject` also finds a BusinessMessageReject(j).
    """
    needle = text.encode(errors="surrogateescape")
    needles = {needle, needle.replace(b"|", b"\x01")}
    if named := re.fullmatch(rb"([A-Za-z]\w*)(?:\(\d+\))?(=.*)", needle):
        needles |= {b"\x01" + tag + named[2] for tag, name in FIELD_NAMES.items() if name.encode() == named[1]}
    if text[:1].isupper():
        needles |= {b"\x0135=%b\x01" % msg_type for msg_type, name in _message_names().items() if name.endswith(text)}
    pattern = re.compile(b"|".join(map(re.escape, needles)))
    matched: set[tuple[bool, bytes]] = set()  # (is_inbound, MsgSeqNum) of each matching message
    for entry in entries:
        is_match = pattern.search(entry.data) is not None
        if (is_match or matched) and entry.kind is not ChunkKind.EVENT and not entry.is_garbled:
            is_inbound, msg_type = entry.kind is ChunkKind.IN, _find_value(entry, Tag.MSG_TYPE)
            key = (is_inbound, _find_value(entry, Tag.MSG_SEQ_NUM).lstrip(b"0"))
            if is_match:
                matched.add(key)
            elif msg_type != LOGON and b"\x0143=Y\x01" not in entry.data:
                matched.discard(key)  # the MsgSeqNum has been reused after a sequence reset
            if msg_type in (REJECT, BUSINESS_MESSAGE_REJECT):
                is_match = is_match or (not is_inbound, _find_value(entry, Tag.REF_SEQ_NUM)) in matched
        if is_match:
            yield entry


def name_message(msg_type: bytes, default: str = "UnsupportedMessage") -> str:
    """Return the name of a MsgType(35), or `default` if the venue has no such message."""
    return _message_names().get(msg_type, default)


def format_entry(entry: MessageLogEntry, is_raw: bool, name: MessageNamer = name_message) -> str:
    """Return an entry as one line of ASCII: with names, or if `is_raw` as it was sent, with `|` for SOH."""
    direction = "--" if entry.kind is ChunkKind.EVENT else entry.kind.name.lower()
    return f"{time_text(entry.time)} {entry.gateway} {direction:3} {describe_entry(entry, is_raw, name)}"


def describe_entry(entry: MessageLogEntry, is_raw: bool, name: MessageNamer = name_message) -> str:
    """Return the part of `format_entry` that follows the time, the gateway and the direction."""
    if entry.kind is ChunkKind.EVENT:
        return _escape(entry.data)
    if entry.is_garbled or is_raw:
        prefix = "garbled " if entry.is_garbled else ""
        return prefix + _format_raw(entry.data)
    msg_type = _find_value(entry, Tag.MSG_TYPE)
    omitted = _OMITTED_TAGS if msg_type == LOGON else _OMITTED_TAGS + _LOGON_ONLY_TAGS
    fields = (_format_field(tag, value) for tag, value in split_message(entry.data) if tag not in omitted)
    return f"{name(msg_type)}({_escape(msg_type)}) {' '.join(fields)}"


def entry_to_json(entry: MessageLogEntry, name: MessageNamer = name_message) -> dict[str, object]:
    """Return a line of `ordinal messages --json`. Bytes are decoded as Latin-1."""
    line: dict[str, object] = {"time": entry.time, "gateway": entry.gateway, "kind": entry.kind.name.lower()}
    line["text"] = entry.data.decode("latin-1")
    if entry.kind is not ChunkKind.EVENT:
        line["garbled"] = entry.is_garbled
    if entry.kind is not ChunkKind.EVENT and not entry.is_garbled:
        line["name"] = name(_find_value(entry, Tag.MSG_TYPE))
        line["fields"] = [
            {"tag": tag.decode("latin-1"), "name": FIELD_NAMES.get(tag), "value": value.decode("latin-1")}
            for tag, value in split_message(entry.data)
        ]
    return line


def _find_value(entry: MessageLogEntry, tag: bytes) -> bytes:
    found = _HEADER_FIELD[tag].search(entry.data)
    return b"" if found is None else found[1]


def split_message(message: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield a message's tags and values, including repeated and invalid ones. A data field may contain SOH."""
    at, data_tag, data_bytes = 0, None, 0
    while at < len(message):
        end = message.index(b"\x01", at)
        tag, _, value = message[at:end].partition(b"=")
        start = end - len(value)
        if tag == data_tag and message.startswith(b"\x01", start + data_bytes):
            end = start + data_bytes
        yield tag, message[start:end]
        data_tag, data_bytes = (DATA_TAGS.get(tag), int(value)) if value.isdigit() and len(value) < 10 else (None, 0)
        at = end + 1


def _format_field(tag: bytes, value: bytes) -> str:
    label = f"{FIELD_NAMES[tag]}({tag.decode()})" if tag in FIELD_NAMES else _quote(tag)
    if tag in CREDENTIAL_TAGS:
        return f"{label}=***"
    meaning = _value_names().get((tag, value))
    return f"{label}={_quote(value)}" + (f"({meaning})" if meaning else "")


def _format_raw(data: bytes) -> str:
    """Write SOH as `|`, and escape a literal `|` so that a wrong delimiter can be seen."""
    return "|".join(_escape(field).replace("|", r"\x7c") for field in data.split(b"\x01"))


def _quote(value: bytes) -> str:
    text = _escape(value).replace('"', r"\"")
    return f'"{text}"' if " " in text else text


def _escape(data: bytes) -> str:
    """Escape control characters and other non-ASCII bytes, with which a peer could control the terminal."""
    return data.decode("latin-1").encode("unicode_escape").decode("ascii")


@cache
def _message_names() -> dict[bytes, str]:
    tables = (message_table.messages(version, Dialect.EXTENDED) for version in Version)
    return {message.msg_type.encode(): message.name for table in tables for message in table}


@cache
def _value_names() -> dict[tuple[bytes, bytes], str]:
    fields = (field for version in Version for field in message_table.fields(version, Dialect.EXTENDED))
    return {(b"%d" % field.number, value.encode()): name for field in fields for value, name in field.values.items()}
