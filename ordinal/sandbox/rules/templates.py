"""The text of a message to send: a template with placeholders, or a line of a FIX log. Sans-I/O."""

import re
import time
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from string import whitespace
from typing import NamedTuple

from exchange.runtime.times import DAY_NS, SECOND_NS, UtcNs
from gateway.fix.codec.fields import Fields, timestamp_text
from gateway.fix.dictionary.tags import (
    ADMIN_MSG_TYPES,
    LOGON,
    NEW_ORDER_LIST,
    NEW_ORDER_MULTILEG,
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    REJECT,
    Tag,
)
from gateway.messages.dictionary.echo import PATCH_TAG
from ordinal.sandbox.groups import MEMBERS, Field, join_group, split_group
from ordinal.sandbox.run_ids import new_id
from ordinal.sandbox.wire import Frame, decode_text, split_fields

LookUp = Callable[[bytes, Fields], bytes | None]
"""Resolves a placeholder that the request cannot: `order_id`, `bid`, `ask`, or a tag of the order's state.

Its arguments are the placeholder's name, and the fields of the request or of the current group entry.
"""
_MILLISECONDS = len("YYYYMMDD-HH:MM:SS.sss")
_MAX_DEPTH = 4
_CLIENT_TYPES = (NEW_ORDER_SINGLE, NEW_ORDER_MULTILEG, ORDER_CANCEL_REQUEST, ORDER_CANCEL_REPLACE_REQUEST)

_LOGGED = re.compile(r"8=FIXT?\.\d\.\d(.{1,8}?)9=\d+\1(.*?)(?:\1(?:10=\d{3}\b.*)?)?$")
"""Matches a message in a line of a FIX log. Group 1 is the separator, and group 2 the fields from MsgType(35) on."""
_PLACEHOLDER = re.compile(
    rb"""\{(?: (?P<tag>[1-9]\d*) (?::(?P<default>[^{}]*))?
             | (?P<literal>\{[^{}]*\})
             | (?P<name>id|order_id|bid|ask)
             | (?P<now>now) (?P<seconds>[ ]*[+-][ ]*\d{1,8}(?:\.\d{1,3})?)?
             | today (?P<days>[ ]*[+-][ ]*\d{1,4})?
          )\}""",
    re.VERBOSE,
)
_BRACES = re.compile(rb"\{\{[^{}]*\}\}|\{ *\w[^{}]*\}")
"""Matches text that looks like a placeholder, valid or not. Other braces, such as those of JSON, are plain text."""
_DIRECTIVE = re.compile(rb"\{(each|group) ([1-9]\d{0,8})\}")
_TAG = re.compile(rb"[1-9]\d{0,8}")
_WRITTEN_BY_SANDBOX = frozenset(
    (
        Tag.BEGIN_STRING,
        Tag.BODY_LENGTH,
        Tag.CHECK_SUM,
        Tag.SENDER_COMP_ID,
        Tag.TARGET_COMP_ID,
        Tag.MSG_SEQ_NUM,
        Tag.SENDING_TIME,
    )
)
_OF_LOGGED_SESSION = _WRITTEN_BY_SANDBOX.union(
    (
        Tag.POSS_DUP_FLAG,
        Tag.ORIG_SENDING_TIME,
        Tag.LAST_MSG_SEQ_NUM_PROCESSED,
        Tag.SENDER_SUB_ID,
        Tag.TARGET_SUB_ID,
        Tag.SENDER_LOCATION_ID,
        Tag.TARGET_LOCATION_ID,
    )
)
"""The header fields of a logged message that would be wrong in another session."""


class TemplateError(ValueError):
    """A text is not a message. The error gives the remedy."""


class _Group(NamedTuple):
    """An `{each}` or `{group}` directive. `entry` has the parts to send per entry, or is None to copy the group."""

    count_tag: bytes
    entry: list[Field | _Group] | None


class Template:
    """One or more messages to send, parsed from a template or from a pasted FIX log. Raises TemplateError.

    A template separates its fields by `|`, SOH or a line break, and each MsgType(35) starts a message. From a log with
    several messages, only the application messages and Rejects from the broker to its client are used. `text` has one
    character for each byte; see `to_wire_text`.
    """

    def __init__(self, text: str) -> None:
        self.refers_to_request = False
        # A plain strip() would also take 0x85 and 0xA0, which can be the last byte of a UTF-8 character.
        lines = [line.strip(whitespace) for line in text.split("\n")]
        logged = [_split(match[2], match[1]) for match in map(_LOGGED.search, lines) if match]
        self._is_logged = bool(logged)
        if logged:
            fields = [field for message in _select_logged(logged) for field in message]
        else:
            separator = "\x01" if "\x01" in text else "|"
            fields = _split(separator.join(lines), separator)
        omitted = _OF_LOGGED_SESSION if logged else _WRITTEN_BY_SANDBOX
        fields = [field for field in fields if field[0] not in omitted]
        self._parts = self._parse(iter(fields), depth=0)
        first = next((tag for tag, _ in fields if not tag.startswith(b"{each")), b"")
        if first != Tag.MSG_TYPE or not all(value.isalnum() for tag, value in fields if tag == Tag.MSG_TYPE):
            raise TemplateError('a message must start with its MsgType(35), as in "35=B|148=Hello"')

    def _parse(self, fields: Iterator[Field], depth: int) -> list[Field | _Group]:
        parts: list[Field | _Group] = []
        for tag, value in fields:
            if tag == b"{end}" and depth:
                return parts
            if directive := _DIRECTIVE.fullmatch(tag):
                parts.append(self._parse_group(directive[1], directive[2], fields, depth))
            elif _TAG.fullmatch(tag) and tag != PATCH_TAG:
                if self._is_logged:
                    self.refers_to_request |= any(match["tag"] for match in _PLACEHOLDER.finditer(value))
                else:
                    self.refers_to_request |= check_placeholders(value)
                parts.append((tag, value))
            else:
                shown = decode_text(tag)[:40]
                raise TemplateError(f'"{shown}" is not a field; allowed: TAG=VALUE, {{group TAG}}, {{each TAG}}')
        if depth:
            raise TemplateError("an {each} has no end; add the field {end}")
        return parts

    def _parse_group(self, kind: bytes, count: bytes, fields: Iterator[Field], depth: int) -> _Group:
        self.refers_to_request = True
        if kind == b"each" and depth < _MAX_DEPTH:
            return _Group(count, self._parse(fields, depth + 1))
        if kind == b"each":
            raise TemplateError(f"{{each}} is nested too deeply; allowed: {_MAX_DEPTH} levels")
        if count not in MEMBERS:
            raise TemplateError(f"{{group {count.decode()}}}: the sandbox does not know that group; use {{each}}")
        return _Group(count, None)

    def render(self, request: Sequence[Field], look_up: LookUp) -> list[list[Field]]:
        """Return the messages that answer a request."""
        messages: list[list[Field]] = []
        for field in _render(self._parts, request, look_up):
            if field[0] == Tag.MSG_TYPE:
                messages.append([])
            if messages:
                messages[-1].append(field)
        return messages


parse_template = lru_cache(maxsize=256)(Template)


def _split(text: str, separator: str) -> list[Field]:
    data = text.replace(separator, "\x01").encode("latin-1")
    return [field for field in split_fields(data + b"\x01") if field != (b"", b"")]


def _select_logged(messages: list[list[Field]]) -> list[list[Field]]:
    """Return the application messages and Rejects that a log shows being sent to the client.

    The client is taken to be the sender of an order, or else of the first Logon.
    """
    if len(messages) == 1:
        return messages
    frames = [Frame(b"", message) for message in messages if message]
    if len({frame.find(Tag.SENDER_COMP_ID) for frame in frames}) > 1:
        clues = [it for it in frames if it.msg_type in _CLIENT_TYPES] or [it for it in frames if it.msg_type == LOGON]
        if not clues:
            raise TemplateError("the log has several senders, but no order or Logon; paste the lines of only one")
        frames = [it for it in frames if it.find(Tag.SENDER_COMP_ID) != clues[0].find(Tag.SENDER_COMP_ID)]
    selected = [list(it.fields) for it in frames if it.msg_type not in ADMIN_MSG_TYPES or it.msg_type == REJECT]
    if not selected:
        raise TemplateError("the log has no application message to the client; paste a single line to send any other")
    return selected


def _render(parts: Sequence[Field | _Group], request: Sequence[Field], look_up: LookUp) -> Iterator[Field]:
    values = dict(reversed(request))
    for part in parts:
        if not isinstance(part, _Group):
            if (value := substitute(part[1], values, look_up)) is not None:
                yield part[0], value
        elif part.entry is None:
            yield from join_group(part.count_tag, split_group(request, part.count_tag)[0])
        else:
            is_list = (values.get(Tag.MSG_TYPE), part.count_tag) == (NEW_ORDER_LIST, Tag.NO_ORDERS)
            entries, others = split_group(request, part.count_tag, is_list)
            for entry in entries:
                yield from _render(part.entry, [*entry, *others], look_up)


def check_placeholders(value: bytes) -> bool:
    """Return whether a value has the placeholder of a tag. Raises TemplateError for an unknown one."""
    for braces in _BRACES.findall(value):
        if not _PLACEHOLDER.fullmatch(braces):
            allowed = "a tag, id, order_id, bid, ask, now, today, now+SECONDS, today+DAYS, or these with a minus"
            allowed += "; to send the braces, double them"
            raise TemplateError(f"{braces.decode(errors='replace')} is not a placeholder; allowed: {allowed}")
    return any(match["tag"] for match in _PLACEHOLDER.finditer(value))


def substitute(text: bytes, values: Fields, look_up: LookUp) -> bytes | None:
    """Return a value with its placeholders replaced, or None if it needs a tag that the request and its order lack."""
    pieces: list[bytes] = []
    at = 0
    for match in _PLACEHOLDER.finditer(text):
        if (value := _evaluate(match, values, look_up)) is None:
            return None
        pieces += text[at : match.start()], value
        at = match.end()
    return b"".join(pieces) + text[at:]


def _evaluate(placeholder: re.Match[bytes], values: Fields, look_up: LookUp) -> bytes | None:
    if tag := placeholder["tag"]:
        return values.get(tag) or look_up(tag, values) or placeholder["default"] or None
    if literal := placeholder["literal"]:
        return literal
    if name := placeholder["name"]:
        return new_id() if name == b"id" else look_up(name, values)
    offset = float((placeholder["seconds"] or placeholder["days"] or b"0").replace(b" ", b""))
    return format_now(offset) if placeholder["now"] else format_now(offset * DAY_NS / SECOND_NS).partition(b"-")[0]


def format_now(offset_s: float = 0) -> bytes:
    """Return the time with milliseconds, which every FIX version allows."""
    return timestamp_text(UtcNs(time.time_ns() + round(offset_s * SECOND_NS)))[:_MILLISECONDS]
