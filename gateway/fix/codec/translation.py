"""Messages of the venue as another version or dialect of FIX has them, by the table of messages alone. Pure.

Everything that is sent is made once, as strict FIX 4.4 with microseconds, whoever gets it. Here a message loses the
tags that a version does not know, its values become those that the version has, and what follows from them is added.
"""

from collections.abc import Iterable, Mapping
from functools import cache
from itertools import takewhile
from typing import Final, NamedTuple

from gateway.fix.codec.fields import SOH
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.message_table import HEADER, Derived, Part, derived, fields, messages, parts
from gateway.fix.dictionary.version import BY_BEGIN_STRING
from gateway.fix.dictionary.wire_format import CANONICAL, MICROSECONDS, WireFormat

_NEWS: Final = b"B"


class _Values(NamedTuple):
    """What a tag may say, and what it says in place of anything else; empty: it is left out."""

    known: frozenset[bytes]
    other: bytes


class _Rule(NamedTuple):
    """Derived, in bytes."""

    tag: bytes
    source: bytes
    values: Mapping[bytes, bytes]
    only: frozenset[bytes]


class Translation:
    """From (MsgType, body) as the venue makes it to what a rendering has. A body is everything behind the header."""

    def __init__(self, wire_format: WireFormat) -> None:
        version, dialect = BY_BEGIN_STRING[wire_format.begin_string], Dialect(wire_format.dialect)
        self._header = header = _flat(parts(HEADER, version))
        self._tags = {
            message.msg_type.encode(): header | _flat(message.parts) for message in messages(version, dialect)
        }
        self._values = {
            b"%d" % field.number: _Values(frozenset(map(str.encode, field.values)), (field.other or "").encode())
            for field in fields(version, dialect)
            if field.values
        }
        self._timestamps = {b"%d" % field.number for field in fields(version, dialect) if field.type == "UTCTIMESTAMP"}
        self._rules: dict[bytes, list[_Rule]] = {}
        for msg_type, rule in derived(version, dialect):
            self._rules.setdefault(msg_type.encode(), []).append(_in_bytes(rule))
        self._cut = MICROSECONDS - wire_format.decimals

    def translated(self, msg_type: bytes, body: bytes) -> tuple[bytes, bytes]:
        """What a message is in this rendering. One that the version does not have is told as News(B)."""
        tags = self._tags.get(msg_type)
        if tags is None:
            fields = body.split(SOH)[:-1]
            header = list(takewhile(lambda field: field.partition(b"=")[0] in self._header, fields))
            return self.translated(_NEWS, _as_news(msg_type, header, fields[len(header) :]))
        said = [(tag, value) for tag, _, value in (field.partition(b"=") for field in body.split(SOH)[:-1])]
        rules = self._rules.get(msg_type)
        if rules is not None:
            said = _derive(rules, dict(said))
        return msg_type, b"".join(self._field(tag, value) for tag, value in said if tag in tags)

    def _field(self, tag: bytes, value: bytes) -> bytes:
        """A tag with what the version has it say; nothing, if it has no value for that."""
        values = self._values.get(tag)
        if values is not None and value not in values.known:
            value = values.other
        elif self._cut and tag in self._timestamps:
            value = value[: -self._cut].rstrip(b".")
        return b"%b=%b\x01" % (tag, value) if value else b""


def _in_bytes(rule: Derived) -> _Rule:
    values = {told.encode(): said.encode() for told, said in rule.values.items()}
    return _Rule(rule.tag.encode(), rule.source.encode(), values, frozenset(map(str.encode, rule.only)))


def _flat(places: tuple[Part, ...]) -> frozenset[bytes]:
    tags: set[bytes] = set()
    for place in places:
        tags |= {b"%d" % place.tag, *_flat(place.parts)}
    return frozenset(tags)


def _derive(rules: Iterable[_Rule], said: dict[bytes, bytes]) -> list[tuple[bytes, bytes]]:
    """With the tags that follow from others. No message with such tags repeats one."""
    for tag, source, values, only in rules:
        told = said.get(source)
        if told is None or (only and said.get(tag) not in only):
            continue
        follows = values.get(told, values.get(b"*")) if values else told
        if follows is not None:
            said[tag] = follows
    return list(said.items())


def _as_news(msg_type: bytes, header: list[bytes], said: list[bytes]) -> bytes:
    """What a message says, for a version that has no such message. Fields of its header stay there."""
    headline = b"148=MsgType %b, which this version of FIX has not" % msg_type
    return b"".join(field + SOH for field in (*header, headline, b"33=1", b"58=" + b" ".join(said)))


@cache
def translation_to(wire_format: WireFormat) -> Translation | None:
    """None: the venue's messages are right as they are."""
    return None if wire_format == CANONICAL else Translation(wire_format)
