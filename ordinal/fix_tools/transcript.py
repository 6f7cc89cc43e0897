"""FIX transcripts: scripts of messages to send and to expect. Sans-I/O.

The syntax is that of the public FIX engine acceptance suites, with one step per line:

    iCONNECT            connect                        eCONNECT        wait until the peer connects
    I35=1|112=HELLO|    send a message                 E35=0|112=HELLO|    expect this message next
    iDISCONNECT         close the connection           eDISCONNECT     expect a disconnect, with no message before it
    # comment

Ordinal adds iPAUSE, and W35=0|112=HELLO|, which waits for a message and skips any others.

A digit selects one of several connections, as in `i2,CONNECT`. Fields end with `|` or SOH. A message that starts with
8= is sent verbatim, except that a missing BodyLength(9) or CheckSum(10) is added. Any other message starts with 35=;
the header fields it omits are added when sending and checked when receiving. docs/testing/certification.md lists the
placeholders.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import StrEnum
from typing import NamedTuple

from exchange.runtime.times import SECOND_NS, UtcNs
from gateway.fix.codec.fields import SOH, timestamp_text
from gateway.fix.codec.framing import checksum
from gateway.fix.dictionary.tags import Tag

_LINE = re.compile(r"([IEWie])(?:(\d),)?(.+)")
_PLACEHOLDER = re.compile(r"<([A-Z]+)(?:([+-]\d+))?>")
_TIMESTAMP = r"\d{8}-\d\d:\d\d:\d\d(?:\.\d{1,9})?"
_WHOLE_SECONDS = len("YYYYMMDD-HH:MM:SS")
_FRAMING = (Tag.BODY_LENGTH, Tag.CHECK_SUM)
_SECRETS = (Tag.PASSWORD, Tag.NEW_PASSWORD, Tag.RAW_DATA, Tag.ENCRYPTED_PASSWORD, Tag.ENCRYPTED_NEW_PASSWORD)
"""Password and NewPassword, plain and encrypted, and RawData, which may contain a password."""
_RAW_DATA_LENGTH = re.compile(r"95=(\d{1,9})")


class Action(StrEnum):
    """The action of a step. The value appears in failure messages."""

    CONNECT = "connect"
    DISCONNECT = "disconnect"
    SEND = "send"
    EXPECT_CONNECT = "wait for a connection"
    EXPECT_DISCONNECT = "wait until the peer disconnects"
    EXPECT = "expect"
    WAIT_FOR = "wait for"
    PAUSE = "pause"


_EVENTS = {
    ("i", "CONNECT"): Action.CONNECT,
    ("i", "DISCONNECT"): Action.DISCONNECT,
    ("i", "PAUSE"): Action.PAUSE,
    ("e", "CONNECT"): Action.EXPECT_CONNECT,
    ("e", "DISCONNECT"): Action.EXPECT_DISCONNECT,
}


_MESSAGES = {"I": Action.SEND, "E": Action.EXPECT, "W": Action.WAIT_FOR}


class TranscriptError(ValueError):
    """A transcript has a syntax error or an undefined placeholder."""


class Step(NamedTuple):
    """One transcript line: its line number, action, connection and message, with `|` for SOH."""

    line: int
    action: Action
    connection: int
    message: str = ""


class Placeholders(NamedTuple):
    """Placeholder values: the named ones, and the next sequence number in each direction.

    `next_in` is None until the peer's first message. `first_id` is unique to each run of a transcript.
    """

    names: Mapping[str, str]
    next_out: int
    next_in: int | None
    first_id: int = 0


def read_transcript(text: str) -> list[Step]:
    """Parse a transcript into steps. Raises TranscriptError."""
    return list(_steps(text))


def _steps(text: str) -> Iterator[Step]:
    for number, raw in enumerate(text.split("\n"), 1):
        line = raw.rstrip("\r").replace("\x01", "|")
        if not line.strip() or line.startswith("#"):
            continue
        match = _LINE.fullmatch(line)
        if match is None:
            raise TranscriptError(f"line {number}: expected a # comment, or a step starting with i, e, I, E or W")
        letter, connection, rest = match[1], int(match[2] or 1), match[3]
        if letter in "ie":
            action = _EVENTS.get((letter, rest.strip()))
            if action is None:
                allowed = ", ".join(event for first, event in _EVENTS if first == letter)
                raise TranscriptError(f"line {number}: allowed after {letter}: {allowed}")
            yield Step(number, action, connection)
            continue
        message = rest if rest.endswith("|") else f"{rest}|"
        if not message.startswith(("8=", "35=")):
            raise TranscriptError(f"line {number}: a message must start with 8= or 35=")
        yield Step(number, _MESSAGES[letter], connection, message)


def frame_to_send(message: str, placeholders: Placeholders, now: UtcNs, translate: Callable[[str], str] = str) -> bytes:
    """Encode a message. `translate` gets it with its placeholders filled in.

    Raises TranscriptError for an unknown placeholder.
    """

    def substitute(match: re.Match[str]) -> str:
        name, shift = match[1], int(match[2] or 0)
        if name == "TIME":
            # Whole seconds, as in the public suites, whose deliberately wrong lengths assume this width.
            return timestamp_text(now + shift * SECOND_NS)[:_WHOLE_SECONDS].decode()
        return _resolve_placeholder(match[0], name, shift, placeholders) or "<NONE>"

    filled_in = _PLACEHOLDER.sub(substitute, _with_header(message, "SENDER", "TARGET", "<OUT>"))
    fields = translate(filled_in).split("|")[:-1]
    return _frame([field for field in fields if not field.endswith("=<NONE>")])


def _with_header(message: str, sender: str, target: str, number: str) -> str:
    """Add the missing header fields to a message that starts with 35=."""
    if message.startswith("8="):
        return message
    msg_type, _, rest = message.partition("|")
    header = (f"49=<{sender}>", f"56=<{target}>", f"34={number}", "52=<TIME>")
    given = {field.partition("=")[0] for field in rest.split("|")}
    defaults = "".join(f"{field}|" for field in header if field.partition("=")[0] not in given)
    return f"8=<VERSION>|{msg_type}|{defaults}{rest}"


def _resolve_placeholder(text: str, name: str, shift: int, placeholders: Placeholders) -> str:
    if name == "NONE":
        return text
    if name == "OUT":
        return str(placeholders.next_out + shift)
    if name == "ID":
        return str(placeholders.first_id + shift)
    if name == "IN" and placeholders.next_in is not None:
        return str(placeholders.next_in + shift)
    if name in placeholders.names:
        return placeholders.names[name]
    raise TranscriptError(f"placeholder {text} is not defined here")


def _frame(fields: list[str]) -> bytes:
    """Encode the fields, adding BodyLength and CheckSum if they are missing.

    Transcripts send malformed messages on purpose, which an encoder would correct or refuse to encode.
    """
    raw = [field.encode("latin-1", "replace") for field in fields]
    begin, body = raw[:1], raw[1:]
    trailer = body.pop() if body and body[-1].startswith(b"10=") else None
    if not any(field.startswith(b"9=") for field in body):
        begin.append(b"9=%d" % sum(len(field) + 1 for field in body))
    data = b"".join(field + SOH for field in begin + body)
    return data + (b"10=%03d" % checksum(data) if trailer is None else trailer) + SOH


def compare_messages(expected: str, received: str, placeholders: Placeholders, any_text: bool = False) -> str:
    """Describe how a received message differs from the expected one. Return "" if they match.

    Different tags may appear in any order. BodyLength and CheckSum are ignored, because framing has validated them. Any
    timestamp matches any other. With `any_text`, any Text(58) value matches.
    """
    wanted = _by_tag(_with_header(expected, "TARGET", "SENDER", "<IN>").split("|")[:-1])
    found = _by_tag(_split_fields(received))
    differences = []
    for tag, patterns in wanted.items():
        values = found.pop(tag, [])
        if patterns == ["<NONE>"]:
            if values:
                differences.append(f"unexpected {tag}={_mask(tag, values[0])}")
        elif len(patterns) != len(values):
            differences.append(
                f"missing {tag}={_mask(tag, patterns[0])}" if not values else f"has {tag} {len(values)} times"
            )
        elif not (any_text and tag.encode() == Tag.TEXT):
            pairs = zip(patterns, values, strict=True)
            differ = [(pattern, value) for pattern, value in pairs if not _matches(pattern, value, placeholders)]
            differences += [f"{tag} is {_mask(tag, value)}, not {_mask(tag, pattern)}" for pattern, value in differ]
    differences += [f"unexpected {tag}={_mask(tag, values[0])}" for tag, values in found.items()]
    return "; ".join(differences)


def mask_secrets(message: str) -> str:
    """Replace passwords and raw data with `***`, for display and for the certification record."""
    split = (field.partition("=") for field in _split_fields(message))
    return "".join(f"{tag}{equals}{_mask(tag, value)}|" for tag, equals, value in split)


def sends_secret(step: Step, names: Mapping[str, str]) -> bool:
    """Return whether a step sends a password or raw data, either its own or that of the placeholder."""
    if step.action is not Action.SEND:
        return False
    if names.get("PASSWORD") and "<PASSWORD>" in step.message:
        return True
    values = values_by_tag(step.message)
    return any(values.get(tag, "") not in ("", "<PASSWORD>") for tag in _SECRETS)


def values_by_tag(message: str) -> dict[bytes, str]:
    """Return the first value of each tag of a message written with `|` for SOH."""
    return {tag.encode(): values[0] for tag, values in _by_tag(_split_fields(message)).items()}


def _mask(tag: str, value: str) -> str:
    return "***" if tag.encode() in _SECRETS and not _PLACEHOLDER.fullmatch(value) else value


def _split_fields(message: str) -> Iterator[str]:
    """Split a message into fields. RawData(96) may contain delimiters, so RawDataLength(95) gives its length."""
    start, length = 0, 0
    while start < len(message):
        end = message.find("|", start + (len("96=") + length if message.startswith("96=", start) else 0))
        field = message[start:] if end < 0 else message[start:end]
        length_match = _RAW_DATA_LENGTH.fullmatch(field)
        length = int(length_match[1]) if length_match else 0
        yield field
        start += len(field) + 1


def _by_tag(fields: Iterable[str]) -> dict[str, list[str]]:
    values: dict[str, list[str]] = defaultdict(list)
    for field in fields:
        tag, _, value = field.partition("=")
        if tag.encode() not in _FRAMING:
            values[tag].append(value)
    return values


def _matches(pattern: str, value: str, placeholders: Placeholders) -> bool:
    parts, at = [], 0
    for match in _PLACEHOLDER.finditer(pattern):
        parts += [re.escape(pattern[at : match.start()]), _pattern_of(match, placeholders)]
        at = match.end()
    parts.append(re.escape(pattern[at:]))
    whole = _TIMESTAMP if re.fullmatch(_TIMESTAMP, pattern) else "".join(parts)
    return re.fullmatch(whole, value, re.DOTALL) is not None


def _pattern_of(match: re.Match[str], placeholders: Placeholders) -> str:
    name = match[1]
    if name == "ANY":
        return ".*"
    if name == "TIME":
        return _TIMESTAMP
    if name == "IN" and placeholders.next_in is None:
        return r"[1-9]\d*"
    return re.escape(_resolve_placeholder(match[0], name, int(match[2] or 0), placeholders))
