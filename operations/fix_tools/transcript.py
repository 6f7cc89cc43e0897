"""FIX transcripts: what is sent on a connection, and what is to come back. Pure.

The language is that of the public acceptance suites of FIX engines, a line each:

    iCONNECT            connect                        eCONNECT        wait until the peer connects
    I35=1|112=HELLO|    send a message                 E35=0|112=HELLO|    the next message that comes
    iDISCONNECT         close the connection           eDISCONNECT     the peer closes it, and says nothing before
    # remark

Ours are W35=0|112=HELLO|, a message that comes whatever comes before it, and iPAUSE.

`i2,CONNECT` and so on speak of the second of several connections. Fields end with `|` or SOH. A message that begins
with 8= is sent as it stands, but for BodyLength(9) and CheckSum(10) where it has none. Any other begins with 35=, and
the header fields that it leaves out are filled in; of an expected message they are checked. docs/members/certification.md lists
the placeholders.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum
from typing import NamedTuple

from gateway.fix.codec.fields import SOH, timestamp_text
from gateway.fix.codec.framing import checksum
from gateway.fix.instant import NANOSECONDS_PER_SECOND

_LINE = re.compile(r"([IEWie])(?:(\d),)?(.+)")
_PLACEHOLDER = re.compile(r"<([A-Z]+)(?:([+-]\d+))?>")
_TIMESTAMP = r"\d{8}-\d\d:\d\d:\d\d(?:\.\d{1,9})?"
_WHOLE_SECONDS = len("YYYYMMDD-HH:MM:SS")
_FRAMING = ("9", "10")
_SECRETS = ("554", "925", "96", "1402", "1404")
"""Password, NewPassword and RawData, which may be one."""
_RAW_DATA_LENGTH = re.compile(r"95=(\d{1,9})")


class Action(StrEnum):
    """What a line does, as a report of it says."""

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
    """A line that is none of the language: what is allowed, with the line's number."""


class Step(NamedTuple):
    """One line: its number, what it does, on which connection, and its message with `|` for SOH."""

    line: int
    action: Action
    connection: int
    message: str = ""


class Side(NamedTuple):
    """What the placeholders of a line stand for: names, and the next number of each direction.

    `next_in` is None until the peer has said its first. `first_id` is a number that no other playing has.
    """

    names: Mapping[str, str]
    next_out: int
    next_in: int | None
    first_id: int = 0


def read_transcript(text: str) -> list[Step]:
    """The steps of a transcript. Raises TranscriptError."""
    return list(_steps(text))


def _steps(text: str) -> Iterator[Step]:
    for number, raw in enumerate(text.split("\n"), 1):
        line = raw.rstrip("\r").replace("\x01", "|")
        if not line.strip() or line.startswith("#"):
            continue
        match = _LINE.fullmatch(line)
        if match is None:
            raise TranscriptError(f"line {number}: allowed: #, and i, e, I, E or W with what follows it")
        letter, connection, rest = match[1], int(match[2] or 1), match[3]
        if letter in "ie":
            action = _EVENTS.get((letter, rest.strip()))
            if action is None:
                allowed = ", ".join(event for first, event in _EVENTS if first == letter)
                raise TranscriptError(f"line {number}: allowed behind {letter}: {allowed}")
            yield Step(number, action, connection)
            continue
        message = rest if rest.endswith("|") else f"{rest}|"
        if not message.startswith(("8=", "35=")):
            raise TranscriptError(f"line {number}: a message begins with 8= or 35=")
        yield Step(number, _MESSAGES[letter], connection, message)


def frame_to_send(message: str, side: Side, now: int) -> bytes:
    """The bytes of a message to send; `now` in nanoseconds UTC. Raises TranscriptError for an unknown placeholder."""

    def meaning(match: re.Match[str]) -> str:
        name, shift = match[1], int(match[2] or 0)
        if name == "TIME":
            # Whole seconds, as in the public suites, where some lengths are wrong by just so many bytes.
            return timestamp_text(now + shift * NANOSECONDS_PER_SECOND)[:_WHOLE_SECONDS].decode()
        return _known(match[0], name, shift, side) or "<NONE>"

    fields = _PLACEHOLDER.sub(meaning, _with_header(message, "SENDER", "TARGET", "<OUT>")).split("|")[:-1]
    return _framed([field for field in fields if not field.endswith("=<NONE>")])


def _with_header(message: str, sender: str, target: str, number: str) -> str:
    """A message that begins with 35= and says nothing of its header."""
    if message.startswith("8="):
        return message
    msg_type, _, rest = message.partition("|")
    header = {"49": f"<{sender}>", "56": f"<{target}>", "34": number, "52": "<TIME>"}
    given = {field.partition("=")[0] for field in rest.split("|")}
    filled = "".join(f"{tag}={value}|" for tag, value in header.items() if tag not in given)
    return f"8=<VERSION>|{msg_type}|{filled}{rest}"


def _known(text: str, name: str, shift: int, side: Side) -> str:
    if name == "NONE":
        return text
    if name == "OUT":
        return str(side.next_out + shift)
    if name == "ID":
        return str(side.first_id + shift)
    if name == "IN" and side.next_in is not None:
        return str(side.next_in + shift)
    if name in side.names:
        return side.names[name]
    raise TranscriptError(f"{text} stands for nothing here")


def _framed(fields: list[str]) -> bytes:
    """With BodyLength and CheckSum where they are missing."""
    raw = [field.encode("latin-1", "replace") for field in fields]
    begin, body = raw[:1], raw[1:]
    trailer = body.pop() if body and body[-1].startswith(b"10=") else None
    if not any(field.startswith(b"9=") for field in body):
        begin.append(b"9=%d" % sum(len(field) + 1 for field in body))
    data = b"".join(field + SOH for field in begin + body)
    return data + (b"10=%03d" % checksum(data) if trailer is None else trailer) + SOH


def difference(expected: str, received: str, side: Side, any_text: bool = False) -> str:
    """What a received message has otherwise than expected; empty: nothing.

    The order of different tags is free, and BodyLength and CheckSum have been proved by whoever framed the message. Any
    timestamp stands for any other. With `any_text` Text(58) may say anything.
    """
    wanted = _by_tag(_with_header(expected, "TARGET", "SENDER", "<IN>").split("|")[:-1])
    found = _by_tag(_fields_of(received))
    said = []
    for tag, patterns in wanted.items():
        values = found.pop(tag, [])
        if patterns == ["<NONE>"]:
            if values:
                said.append(f"has {tag}={_shown(tag, values[0])}")
        elif len(patterns) != len(values):
            said.append(f"lacks {tag}={_shown(tag, patterns[0])}" if not values else f"has {tag} {len(values)} times")
        elif not (any_text and tag == "58"):
            pairs = zip(patterns, values, strict=True)
            differ = [(pattern, value) for pattern, value in pairs if not _fits(pattern, value, side)]
            said += [f"{tag} is {_shown(tag, value)}, not {_shown(tag, pattern)}" for pattern, value in differ]
    said += [f"has {tag}={_shown(tag, values[0])}" for tag, values in found.items()]
    return "; ".join(said)


def without_secrets(message: str) -> str:
    """A message as people and records are shown it: passwords and raw data are `***`."""
    split = (field.partition("=") for field in _fields_of(message))
    return "".join(f"{tag}{equals}{_shown(tag, value)}|" for tag, equals, value in split)


def values_by_tag(message: str) -> dict[str, str]:
    """Return the first value of each tag of a message written with `|` for SOH."""
    return {tag: values[0] for tag, values in _by_tag(_fields_of(message)).items()}


def _shown(tag: str, value: str) -> str:
    return "***" if tag in _SECRETS and not _PLACEHOLDER.fullmatch(value) else value


def _fields_of(message: str) -> Iterator[str]:
    """The fields of a message that came. RawData(96) is as long as RawDataLength(95) says, whatever stands in it."""
    start, length = 0, 0
    while start < len(message):
        end = message.find("|", start + (len("96=") + length if message.startswith("96=", start) else 0))
        field = message[start:] if end < 0 else message[start:end]
        told = _RAW_DATA_LENGTH.fullmatch(field)
        length = int(told[1]) if told else 0
        yield field
        start += len(field) + 1


def _by_tag(fields: Iterable[str]) -> dict[str, list[str]]:
    values: dict[str, list[str]] = defaultdict(list)
    for field in fields:
        tag, _, value = field.partition("=")
        if tag not in _FRAMING:
            values[tag].append(value)
    return values


def _fits(pattern: str, value: str, side: Side) -> bool:
    parts, at = [], 0
    for match in _PLACEHOLDER.finditer(pattern):
        parts += [re.escape(pattern[at : match.start()]), _pattern_of(match, side)]
        at = match.end()
    parts.append(re.escape(pattern[at:]))
    whole = _TIMESTAMP if re.fullmatch(_TIMESTAMP, pattern) else "".join(parts)
    return re.fullmatch(whole, value, re.DOTALL) is not None


def _pattern_of(match: re.Match[str], side: Side) -> str:
    name = match[1]
    if name == "ANY":
        return ".*"
    if name == "TIME":
        return _TIMESTAMP
    if name == "IN" and side.next_in is None:
        return r"[1-9]\d*"
    return re.escape(_known(match[0], name, int(match[2] or 0), side))
