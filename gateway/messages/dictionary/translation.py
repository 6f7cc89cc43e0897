"""Translates outbound messages to another FIX version or dialect, as the message table specifies. Sans-I/O.

A message is rendered once, as strict FIX 4.4 with microseconds. Translation removes tags that the target does not
define, maps values, adds derived tags, shortens timestamps and reorders the members of a group. A few message types,
such as market data updates, are built directly in the peer's version instead (see `_RENDERED_TYPES`).
"""

from collections.abc import Iterable, Mapping
from functools import cache
from itertools import takewhile
from typing import Final, NamedTuple

from gateway.fix.codec.fields import MICROSECOND_DECIMALS, SOH, encode_fields
from gateway.fix.dictionary.tags import (
    BY_BEGIN_STRING,
    EXECUTION_REPORT,
    INCREMENTAL_REFRESH,
    NEWS,
    ORDER_CANCEL_REJECT,
    SECURITY_LIST,
    SNAPSHOT_FULL_REFRESH,
    TRADE_CAPTURE_REPORT,
    Tag,
    Version,
)
from gateway.messages.dictionary.echo import REPORT_TAGS, is_accepted_by_quickfixn, is_allowed_in_fix_4_2
from gateway.messages.dictionary.message_table import (
    HEADER,
    Derived,
    MessagePart,
    derived,
    fields,
    inbound_messages,
    messages,
    parts,
)
from gateway.messages.dictionary.wire_format import CANONICAL, Dialect, WireFormat

_RENDERED_TYPES: Final = frozenset(
    message.msg_type.encode()
    for message in messages(Version.FIX_4_4, Dialect.EXTENDED)
    if message.is_admin or message not in inbound_messages(Version.FIX_4_4, Dialect.EXTENDED)
) - {SNAPSHOT_FULL_REFRESH, INCREMENTAL_REFRESH, SECURITY_LIST}
"""The MsgTypes that are rendered as FIX 4.4 and then translated.

Other types, such as market data updates, are built directly in the peer's version.
"""
_REPORTS: Final = (EXECUTION_REPORT, ORDER_CANCEL_REJECT)
_TIMESTAMP_BYTES: Final = len("YYYYMMDD-HH:MM:SS.") + MICROSECOND_DECIMALS
_HOP_STAND_INS: Final = {Tag.HOP_COMP_ID: Tag.ON_BEHALF_OF_SUB_ID, Tag.HOP_REF_ID: Tag.ON_BEHALF_OF_LOCATION_ID}
"""The ordinary header tags that replace the members of a drop copy's NoHops(627) group for QuickFIX/n.

QuickFIX/n disconnects if it receives a repeating group in the header.
"""


class _Values(NamedTuple):
    """A tag's valid values in the target version, and the fallback that replaces a value which that version lacks.

    An empty fallback omits the tag.
    """

    known: frozenset[bytes]
    fallback: bytes


class _Rule(NamedTuple):
    """A Derived rule, encoded as bytes."""

    tag: bytes
    source: bytes
    values: Mapping[bytes, bytes]
    only: frozenset[bytes]


class Translation:
    """Translates (MsgType, body) pairs from strict FIX 4.4 to one wire format. A body is what follows the header."""

    def __init__(self, wire_format: WireFormat) -> None:
        version, dialect = BY_BEGIN_STRING[wire_format.begin_string], Dialect(wire_format.dialect)
        self._header = header = _flatten_tags(parts(HEADER, version))
        self._tags = {
            message.msg_type.encode(): header | _flatten_tags(message.parts) for message in messages(version, dialect)
        }
        self._values = {
            b"%d" % field.number: _Values(frozenset(map(str.encode, field.values)), (field.fallback or "").encode())
            for field in fields(version, dialect)
            if field.values
        }
        self._timestamps = {b"%d" % field.number for field in fields(version, dialect) if field.type == "UTCTIMESTAMP"}
        self._rules: dict[bytes, list[_Rule]] = {}
        for msg_type, rule in derived(version, dialect):
            self._rules.setdefault(msg_type.encode(), []).append(_encode_rule(rule))
        no_sides = int(Tag.NO_SIDES)
        sides = (part for message in messages(version, dialect) for part in message.parts if part.tag == no_sides)
        self._side_tags = [b"%d" % member.tag for group in sides for member in group.parts]
        """The tags of a TradeCaptureReport's NoSides(552) group, in the order that this version requires."""
        self._version = version
        self._is_quickfixn = dialect is Dialect.QUICKFIXN
        self._dropped_decimals = MICROSECOND_DECIMALS - wire_format.decimals

    def translate(self, msg_type: bytes, body: bytes) -> tuple[bytes, bytes]:
        """Translate a message. A message type that the version does not define becomes a News(B).

        Only the types in `_RENDERED_TYPES` are translated. Any other message is returned unchanged.
        """
        if msg_type not in _RENDERED_TYPES:
            return msg_type, body
        tags = self._tags.get(msg_type)
        if tags is None:
            fields = body.split(SOH)[:-1]
            header = list(takewhile(lambda field: field.partition(b"=")[0] in self._header, fields))
            return self.translate(NEWS, _as_news(msg_type, header, fields[len(header) :]))
        body_fields = [(tag, value) for tag, _, value in (field.partition(b"=") for field in body.split(SOH)[:-1])]
        echo = b""
        if msg_type in _REPORTS and not REPORT_TAGS.issuperset(dict(body_fields)):
            echo = self._encode_echo(body_fields)
            body_fields = [field for field in body_fields if field[0] in REPORT_TAGS]
        if self._is_quickfixn and Tag.NO_HOPS in tags:
            body_fields = [(_HOP_STAND_INS.get(tag, tag), value) for tag, value in body_fields if tag != Tag.NO_HOPS]
        rules = self._rules.get(msg_type)
        if rules is not None:
            body_fields = _derive(rules, dict(body_fields))
        if msg_type == TRADE_CAPTURE_REPORT:
            _sort_entry(body_fields, self._side_tags)
        return msg_type, b"".join(self._field(tag, value) for tag, value in body_fields if tag in tags) + echo

    def _encode_echo(self, body_fields: list[tuple[bytes, bytes]]) -> bytes:
        """Encode a report's echoed fields.

        For QuickFIX/n, omit the fields that it would reject. For other engines, omit fields only in a FIX 4.2 drop
        copy: the standard tags that are newer than FIX 4.2.
        """
        echoed = [field for field in body_fields if field[0] not in REPORT_TAGS]
        is_copy = (Tag.COPY_MSG_INDICATOR, b"Y") in body_fields
        if self._is_quickfixn:
            echoed = [field for field in echoed if is_accepted_by_quickfixn(self._version, *field, is_copy)]
        elif is_copy and self._version is Version.FIX_4_2:
            echoed = [field for field in echoed if is_allowed_in_fix_4_2(field[0])]
        return encode_fields(*echoed)

    def _field(self, tag: bytes, value: bytes) -> bytes:
        """Encode a field for the target version.

        The result is empty if the value is empty, or if the version lacks the value and the tag has no fallback.
        """
        values = self._values.get(tag)
        # Replace a value that this version lacks by the fallback, but only if it is one of the venue's own values. Any
        # other value comes from a sandbox's script, and is sent as the script wrote it.
        if values is not None and value not in values.known and (tag, value) in _list_own_values():
            value = values.fallback
        elif self._dropped_decimals and tag in self._timestamps:
            value = value[: _TIMESTAMP_BYTES - self._dropped_decimals].rstrip(b".")
        return b"%b=%b\x01" % (tag, value) if value else b""


@cache
def _list_own_values() -> frozenset[tuple[bytes, bytes]]:
    """Return all (tag, value) pairs of the enumerated fields that the venue uses, in any version."""
    every_field = (field for version in Version for field in fields(version, Dialect.EXTENDED))
    return frozenset((b"%d" % field.number, value.encode()) for field in every_field for value in field.values)


def _encode_rule(rule: Derived) -> _Rule:
    values = {source.encode(): target.encode() for source, target in rule.values.items()}
    return _Rule(rule.tag.encode(), rule.source.encode(), values, frozenset(map(str.encode, rule.only)))


def _flatten_tags(members: tuple[MessagePart, ...]) -> frozenset[bytes]:
    tags: set[bytes] = set()
    for member in members:
        tags |= {b"%d" % member.tag, *_flatten_tags(member.parts)}
    return frozenset(tags)


def _derive(rules: Iterable[_Rule], body_fields: dict[bytes, bytes]) -> list[tuple[bytes, bytes]]:
    """Apply the rules to a message's fields, and return the resulting fields.

    The fields can be passed as a dict, because no message type that has rules repeats a tag.
    """
    for tag, source, values, only in rules:
        source_value = body_fields.get(source)
        if source_value is None or (only and body_fields.get(tag, b"-") not in only):
            continue
        derived_value = values.get(source_value, values.get(b"*")) if values else source_value
        if derived_value is not None:
            body_fields[tag] = derived_value
    return list(body_fields.items())


def _sort_entry(body_fields: list[tuple[bytes, bytes]], members: list[bytes]) -> None:
    """Sort the fields of a group into the order of `members`, in place. The group must have exactly one entry."""
    indexes = [index for index, (tag, _) in enumerate(body_fields) if tag in members]
    entry = slice(indexes[0], indexes[-1] + 1)
    body_fields[entry] = sorted(body_fields[entry], key=lambda field: members.index(field[0]))


def _as_news(msg_type: bytes, header: list[bytes], body_fields: list[bytes]) -> bytes:
    """Build a News(B) body with an unsupported message's fields in Text(58). Header fields stay in the header."""
    headline = b"148=MsgType %b, which this version of FIX has not" % msg_type
    return b"".join(field + SOH for field in (*header, headline, b"33=1", b"58=" + b" ".join(body_fields)))


@cache
def translation_to(wire_format: WireFormat) -> Translation | None:
    """Return the translation to a wire format; None for the canonical format."""
    return None if wire_format == CANONICAL else Translation(wire_format)


def translate_message(wire_format: WireFormat, msg_type: bytes, body: bytes) -> tuple[bytes, bytes]:
    """Translate a message from the canonical format, strict FIX 4.4, to a wire format."""
    translation = translation_to(wire_format)
    return (msg_type, body) if translation is None else translation.translate(msg_type, body)
