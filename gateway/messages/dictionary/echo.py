"""Echoed fields: the fields of an order, such as Parties(453), that the venue repeats unchanged in its reports.

The gateway puts them in the order's options as encoded FIX fields, and the matcher copies them to each report without
reading them. The alternatives are worse. A typed field in the order record would need a schema change for each new tag,
and a lookup table in the gateway would be lost at a failover.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from gateway.fix.codec.fields import Fields, encode_fields, group_entries
from gateway.fix.dictionary.tags import LAST_FIX_4_4_TAG, Tag, Version
from gateway.messages.dictionary.field_table import expand_ranges
from gateway.messages.dictionary.message_table import HEADER, messages, parts, walk_tags
from gateway.messages.dictionary.wire_format import Dialect

ECHO_BYTES: Final = 512
"""Maximum size of an order's echoed fields, with their tags. An order with more is rejected as UNSUPPORTED_TERM."""

STANDARD_ECHO_TAGS: Final = (Tag.SECONDARY_CL_ORD_ID, Tag.NO_PARTY_IDS, Tag.SELF_MATCH_PREVENTION_ID)
"""The tags that are echoed for every session."""
_MEMBERS: Final = {Tag.NO_PARTY_IDS: b"448 447 452 2376 802".split(), b"802": b"523 803".split()}
"""The tags of each echoed group, by count tag. They are in the standard order, which some engines require."""

REPORT_TAGS: Final = frozenset(
    b"%d" % tag
    for version in Version
    for message in messages(version, Dialect.EXTENDED)
    if message.msg_type in ("8", "9")
    for tag in walk_tags(message.parts + parts(HEADER, version))
).difference(STANDARD_ECHO_TAGS, *_MEMBERS.values())
"""The tags that the venue itself writes in an ExecutionReport or OrderCancelReject.

Any other tag in one of these messages is an echoed field.
"""

ECHOED_TERMS: Final = (Tag.EXEC_INST, Tag.ORD_TYPE, Tag.TIME_IN_FORCE, Tag.MAX_FLOOR)
"""The order terms for which a sandbox may echo the client's value, instead of reporting the venue's own value."""

_ORDER_ONLY_TAGS = """
23 67-70 73 78-81 100 114 117 121 140 160 203 204 336 352 353 386 390 391 394 401 414 415 433 467 524 525 538 539 545
550 552 563 586 625 640 659 661 670-675 736 756-760 765-767 804-807 893 948-954 962 1069 1080 1081 1116-1122 1133 1367
1377 1378 1385 1690 1829 2388 2401 2493-2514 2829 2953
"""
NOT_IN_REPORTS: Final = frozenset(expand_ranges(_ORDER_ONLY_TAGS.split()))
"""The standard tags that cannot be echoed, because they are valid in an order but not in an ExecutionReport.

This includes the tags of list, cross and multileg orders.
"""

_NOT_IN_FIX_4_4: Final = re.compile(
    rb"\x01(?:2362=|2376=|447=(?![1-9A-I]\x01)|452=(?!(?!23\x01)(?:[1-9]|[12]\d|3[0-8])\x01)"
    rb"|803=(?!(?:[1-9]|1\d|2[0-6])\x01))[^\x01]*"
)
_LAST_FIX_4_2_TAG, _FIRST_CUSTOM_TAG, _LAST_CUSTOM_TAG = 446, 5_000, 39_999

PATCH_TAG: Final = b"%d" % _LAST_CUSTOM_TAG
"""A private tag that tells a sandbox's proxy which fields of a report to change. See ordinal.sandbox.patches."""

_LAST_QUICKFIXN_TAGS: Final = {
    Version.FIX_4_2: _LAST_FIX_4_2_TAG,
    Version.FIX_4_4: LAST_FIX_4_4_TAG,
    Version.FIX_5_0_SP2: 1_621,
}
"""The highest tag in QuickFIX/n's dictionary for each FIX version.

Its dictionary for FIX 5.0 SP2 lacks the later extension packs.
"""
_QUICKFIXN_PARTY_VALUES: Final = {
    version: {
        b"447": frozenset(b"1 2 3 4 5 6 7 8 9 A B C D E F G H I".split()),
        b"452": frozenset(expand_ranges(["1-22", roles])),
        b"803": frozenset(expand_ranges([sub_id_types])),
    }
    for version, roles, sub_id_types in ((Version.FIX_4_4, "24-38", "1-26"), (Version.FIX_5_0_SP2, "24-85", "1-33"))
}
"""The values that QuickFIX/n accepts in PartyIDSource(447), PartyRole(452) and PartySubIDType(803), by version."""


def encode_echo(fields: Fields, tags: Iterable[bytes]) -> bytes:
    """Encode the fields to echo from an order or a replace. `tags` selects them."""
    return encode_fields(*_list_fields(fields, tags))


def _list_fields(fields: Fields, tags: Iterable[bytes]) -> Iterator[tuple[bytes, bytes | int | None]]:
    for tag in tags:
        if tag not in _MEMBERS:
            yield tag, fields.get(tag)
        elif entries := group_entries(fields, tag):
            yield tag, len(entries)
            for entry in entries:
                yield from _list_fields(entry, _MEMBERS[tag])


def restrict_to_fix_4_4(body: bytes) -> bytes:
    """Remove from a report the echoed standard fields whose tag or value a stock FIX 4.4 dictionary lacks.

    A drop-copy client's engine would reject the whole report for such a field. If the field were kept, a member could
    add it to its orders to hide its fills from another firm's drop copy.
    """
    return _NOT_IN_FIX_4_4.sub(b"", body)


def is_allowed_in_fix_4_2(tag: bytes) -> bool:
    """Return whether a tag is allowed in FIX 4.2, as either a standard or a user-defined tag."""
    return not _LAST_FIX_4_2_TAG < int(tag) < _FIRST_CUSTOM_TAG


def is_accepted_by_quickfixn(version: Version, tag: bytes, value: bytes, is_copy: bool) -> bool:
    """Return whether QuickFIX/n accepts an echoed field. One unknown tag or value makes it reject the whole report.

    `is_copy` means that the report is a drop copy. A user-defined tag counts as accepted by the session that sent it,
    which can be expected to know the tag. In a drop copy, the only accepted user-defined tag is PATCH_TAG.
    """
    number = int(tag)
    if _FIRST_CUSTOM_TAG <= number <= _LAST_CUSTOM_TAG:
        return not is_copy or tag == PATCH_TAG
    if number > _LAST_QUICKFIXN_TAGS[version]:
        return False
    values = _QUICKFIXN_PARTY_VALUES.get(version, {}).get(tag)
    return values is None or value in values
