"""Parses a message body into {tag: value}.

The fast path splits on delimiters. Data fields, groups, repeated tags and empty values need the slow path, which reads
field by field and reports violations. Both paths give the same result for any message that the fast path accepts.
"""

import re
from collections.abc import Mapping

from gateway.fix.codec.fields import SOH, Fields, FieldViolation, Group, parse_unsigned
from gateway.fix.dictionary.data_dictionary import DataDictionary, GroupDefinition
from gateway.fix.dictionary.tags import Tag
from gateway.fix.reject_reasons import SessionRejectReason

_TEXT = bytes(byte for byte in range(256) if byte not in b"=\x01")
_DELIMITERS = b"=\x01"
_FRAMING_TAGS = (Tag.BEGIN_STRING, Tag.BODY_LENGTH, Tag.MSG_TYPE)
_MAX_VIOLATIONS = 64
"""The number of invalid fields after which parsing stops. An invalid field costs more CPU time than a valid one."""
_TAG_DIGITS = 9
"""The maximum length of a tag. FIX engines store tags and RefTagID(371) in 32 bits."""
_VALID_TAGS = re.compile(rb"(?:[1-9]\d{0,%d}+\x01)*+" % (_TAG_DIGITS - 1))
_VALID_FIELD = re.compile(rb"\x01([1-9]\d{0,%d})=([^\x01]+)" % (_TAG_DIGITS - 1))


def split_fields(body: bytes, dictionary: DataDictionary) -> Fields | FieldViolation:
    """Parse a frame's body, which starts at 35= and ends with SOH.

    Never raises: an invalid message yields a FieldViolation (FIX 4.4 vol. 2, Reject).
    """
    parts = body.replace(b"=", SOH).split(SOH)
    part = iter(parts)
    fields = dict(zip(part, part))  # noqa: B905 (pairs each tag with its value; an empty part is left over)
    if (
        # The pairing above is correct only if = and SOH strictly alternate.
        body.translate(None, _TEXT) == _DELIMITERS * len(fields)
        and all(fields.values())
        and (dictionary.simple_tags.issuperset(fields) or _has_only_plain_tags(fields, dictionary))
    ):
        return fields
    return _read_fields(body, dictionary) if dictionary.messages else _read_fields_leniently(body, dictionary)


def _has_only_plain_tags(fields: Fields, dictionary: DataDictionary) -> bool:
    """Return whether the fast path may accept tags that the dictionary does not know.

    It may if all of these hold:
    - The dictionary has no message definitions.
    - The message has a MsgType(35).
    - Each tag is a valid number, and starts neither a group nor a data field.
    """
    return (
        not dictionary.messages
        and Tag.MSG_TYPE in fields
        and fields.keys().isdisjoint(dictionary.groups.keys())
        and fields.keys().isdisjoint(dictionary.data_tags.keys())
        and _VALID_TAGS.fullmatch(SOH.join(fields) + SOH) is not None
    )


class _InvalidFieldError(Exception):  # internal control flow; callers get a FieldViolation
    def __init__(self, reject_reason: SessionRejectReason | None, tag: bytes, detail: str = "") -> None:
        super().__init__(tag)
        self.reject_reason = reject_reason
        self.tag = tag
        self.detail = detail


def _read_fields(body: bytes, dictionary: DataDictionary) -> Fields | FieldViolation:
    """Parse field by field (the slow path), reading data fields by length and groups by count."""
    fields: Fields = {}
    violation: FieldViolation | None = None
    violations = at = 0
    message = dictionary.messages.get(body[len(b"35=") : body.find(SOH)])
    groups, data_tags = dictionary.groups if message is None else message.groups, dictionary.data_tags
    while at < len(body) and violations < _MAX_VIOLATIONS:
        try:
            at = _add_field(body, at, fields, groups, data_tags)
        except _InvalidFieldError as error:
            # Keep the first violation, but go on parsing to find MsgSeqNum(34), which the Reject needs. A later
            # violation that makes the message garbled replaces the first. The exception is a first violation in the
            # length of a data field. The "fields" after a wrong length may really be the contents of the data field, so
            # their violations mean nothing.
            found = FieldViolation(error.reject_reason, error.tag, error.detail, fields)
            if violation is None or (error.reject_reason is None and violation.tag not in data_tags):
                violation = found
            at = body.find(SOH, at) + 1 or len(body)
            violations += 1
    return fields if violation is None else violation


def _read_fields_leniently(body: bytes, dictionary: DataDictionary) -> Fields | FieldViolation:
    """Parse without message definitions, keeping the first value of each tag.

    Repeated tags and malformed fields are not errors here. A repeated tag may belong to a group that the dictionary
    does not define, and a malformed field may be part of an undefined data field.
    """
    pairs = _VALID_FIELD.findall(SOH + body)
    fields: Fields = dict(pairs)
    has_group = not fields.keys().isdisjoint(dictionary.groups)
    if Tag.MSG_TYPE in fields and not has_group and dictionary.data_tags.keys().isdisjoint(fields):
        fields.update(reversed(pairs))
        return fields
    fields, at = {}, 0
    while at < len(body):
        try:
            tag, value, end = _read_field(body, at)
            if tag in dictionary.groups:
                value, end = _read_group(body, end, tag, value, dictionary.groups[tag], dictionary.data_tags)
            fields.setdefault(tag, value)
            if tag in dictionary.data_tags:
                data_tag, data, end = _read_data(body, end, tag, value, dictionary.data_tags[tag])
                fields.setdefault(data_tag, data)
            at = end
        except _InvalidFieldError:
            at = body.find(SOH, at) + 1 or len(body)
    if Tag.MSG_TYPE not in fields:
        return FieldViolation(SessionRejectReason.TAG_WITHOUT_VALUE, Tag.MSG_TYPE, "", fields)
    return fields


def _add_field(
    body: bytes, at: int, fields: Fields, groups: Mapping[bytes, GroupDefinition], data_tags: Mapping[bytes, bytes]
) -> int:
    """Add the field at offset `at`, with its data field or group. Return the offset of the next field."""
    tag, value, at = _read_field(body, at)
    if tag in fields or tag == Tag.BEGIN_STRING or tag == Tag.BODY_LENGTH:
        # A second BeginString, BodyLength or MsgType garbles the message (FIX 4.4 vol. 2, message integrity).
        raise _InvalidFieldError(None if tag in _FRAMING_TAGS else SessionRejectReason.TAG_REPEATED, tag)
    fields[tag] = value
    if tag == Tag.CHECK_SUM:
        raise _InvalidFieldError(SessionRejectReason.TAG_OUT_OF_ORDER, tag)
    if tag in data_tags:
        data_tag, data, at = _read_data(body, at, tag, value, data_tags[tag])
        if data_tag in fields:
            raise _InvalidFieldError(SessionRejectReason.TAG_REPEATED, data_tag)
        fields[data_tag] = data
    elif tag in groups:
        fields[tag], at = _read_group(body, at, tag, value, groups[tag], data_tags)
    return at


def _read_field(body: bytes, at: int) -> tuple[bytes, bytes, int]:
    """Return (tag, value, offset of the next field). Raises _InvalidFieldError; the caller then skips the field."""
    end = body.find(SOH, at)
    if end < 0:
        end = len(body)
    tag, equals, value = body[at:end].partition(b"=")
    if not equals or not tag.isdigit() or tag[0] == 0x30 or len(tag) > _TAG_DIGITS:
        raise _InvalidFieldError(SessionRejectReason.INVALID_TAG_NUMBER, tag if _fits_ref_tag_id(tag) else b"")
    if not value:
        raise _InvalidFieldError(SessionRejectReason.TAG_WITHOUT_VALUE, tag)
    return tag, value, end + 1


def _fits_ref_tag_id(tag: bytes) -> bool:
    """Whether an invalid tag is a number that fits in RefTagID(371)."""
    return tag.removeprefix(b"-").isdigit() and len(tag) <= _TAG_DIGITS


def _read_data(body: bytes, at: int, length_tag: bytes, length: bytes, data_tag: bytes) -> tuple[bytes, bytes, int]:
    """Read the data field after a length field: exactly `length` bytes, then SOH (FIX 4.4 vol. 1, data)."""
    expected = data_tag + b"="
    if not body.startswith(expected, at):
        raise _InvalidFieldError(SessionRejectReason.TAG_OUT_OF_ORDER, length_tag, "its data field does not follow")
    begin = at + len(expected)
    end = begin + parse_unsigned(length, 9)
    if end < begin or body[end : end + 1] != SOH:
        raise _InvalidFieldError(SessionRejectReason.INCORRECT_DATA_FORMAT, length_tag, "not the length of the data")
    return data_tag, body[begin:end], end + 1


def _read_group(
    body: bytes, at: int, count_tag: bytes, count: bytes, definition: GroupDefinition, data_tags: Mapping[bytes, bytes]
) -> tuple[Group, int]:
    """Return a group and its end offset.

    The delimiter tag starts a new entry, and so does a tag that the current entry already has. If `requires_delimiter`
    is set, an entry that starts with any tag but the delimiter is an error.
    """
    delimiter, members, groups, requires_delimiter = definition
    expected = parse_unsigned(count, 5)
    if expected < 0:
        raise _InvalidFieldError(SessionRejectReason.INCORRECT_DATA_FORMAT, count_tag, "not a whole number")
    begin = at - len(count) - 1
    entries: list[Fields] = []
    while at < len(body) and body[at : body.find(b"=", at)] in members:
        tag, value, at = _read_field(body, at)
        if tag == delimiter or not entries or tag in entries[-1]:
            if requires_delimiter and tag != delimiter:
                raise _InvalidFieldError(SessionRejectReason.GROUP_FIELDS_OUT_OF_ORDER, tag)
            entries.append({})
        entry = entries[-1]
        entry[tag] = value
        if tag in groups:
            entry[tag], at = _read_group(body, at, tag, value, groups[tag], data_tags)
        elif tag in data_tags:
            data_tag, data, at = _read_data(body, at, tag, value, data_tags[tag])
            entry[data_tag] = data
    if len(entries) != expected:
        raise _InvalidFieldError(SessionRejectReason.GROUP_COUNT_MISMATCH, count_tag)
    group = Group(body[begin:at])
    group.entries = entries
    return group, at
