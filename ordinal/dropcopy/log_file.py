"""Finds the FIX messages in a text log, whatever surrounds them. BodyLength and CheckSum need not be right."""

import re
from collections.abc import Iterator
from functools import cache
from typing import BinaryIO, NamedTuple

from ordinal.gateway.fix.dictionary.tags import DATA_TAGS

MAX_MESSAGE_BYTES = 1 << 20
_BEGIN_STRING = rb"8=FIXT?\.\d\.\d(?:SP\d)?"
_NEXT_MESSAGE = re.compile(_BEGIN_STRING + rb"(\x01|\||\^A)")
_LONGEST_START = 20


class LoggedMessage(NamedTuple):
    """A message with SOH as its delimiter, and the line on which it starts."""

    line: int
    raw: bytes
    is_complete: bool
    """Whether it ends with CheckSum(10)."""


def read_messages(file: BinaryIO) -> Iterator[LoggedMessage]:
    """Yield the messages of a file in bounded memory. Their delimiter may be SOH, `|` or `^A`."""
    text, at, counted, line, is_final = b"", 0, 0, 1, False
    while True:
        start = _NEXT_MESSAGE.search(text, at)
        at = start.start() if start else max(at, len(text) - _LONGEST_START)
        line += text.count(b"\n", counted, at)
        counted = at
        if not is_final and len(text) - at < MAX_MESSAGE_BYTES:
            more = file.read(2 * MAX_MESSAGE_BYTES)
            text, at, counted, is_final = text[at:] + more, 0, 0, not more
        elif start is None:
            return
        else:
            end, is_complete = _find_end(text, start.end() - len(start[1]), start[1])
            raw = text[at:end].replace(start[1], b"\x01")
            yield LoggedMessage(line, raw + b"\x01" if is_complete else raw, is_complete)
            at = end


def _find_end(text: bytes, at: int, delimiter: bytes) -> tuple[int, bool]:
    """Return the end of the message that continues at `at`, and whether it has a CheckSum."""
    limit = min(len(text), at + MAX_MESSAGE_BYTES)
    while found := _compile_landmarks(delimiter).search(text, at, limit):
        if found["checksum"]:
            return found.end(), True
        if not found["length"]:
            return found.start(), False
        at = end = found.end()
        # A data field may hold a whole message. Each `^A` in it stands for one byte.
        if delimiter == b"^A":
            for _ in range(min(int(found["length"]), limit - at)):
                end += 2 if text.startswith(delimiter, end) else 1
        else:
            end += int(found["length"])
        if text.startswith(delimiter, end):  # otherwise the length is wrong, and must not hide further messages
            at = end
    return limit, False


@cache
def _compile_landmarks(delimiter: bytes) -> re.Pattern[bytes]:
    """Match a CheckSum, the beginning of a data field, or the beginning of another message."""
    separator = re.escape(delimiter)
    data = rb"(?:%b)=(?P<length>\d{1,7})%b\d+=" % (b"|".join(DATA_TAGS), separator)
    next_message = rb"%b%b(?:9|35)=" % (_BEGIN_STRING, separator)
    return re.compile(rb"%b(?:(?P<checksum>10=\d{1,3})|%b)|%b" % (separator, data, next_message))
