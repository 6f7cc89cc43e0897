"""Decides which tags the venue accepts from its members. Sans-I/O.

There are two checks:
- The session validates every message against a data dictionary. A violation gets a Reject(3).
- An order, a replace or a mass request must also pass an allow-list. A tag is allowed if the venue acts on it, if it is
  only informational, or if its value asks for the default behavior. Any other tag gets a business-level reject
  (decision 31).

The parser learns the layouts (tag orders) that a client uses often (gateway.fix.codec.layouts). For such orders, the
allow-list is checked once per layout, and not once per order.
"""

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Final

from gateway.fix.codec.fields import MAX_ECHO_BYTES, SOH, Fields, parse_unsigned
from gateway.fix.codec.messages import ROUTING_TAGS, ApplicationMessage, RoutedMessage, SlowPathRequest
from gateway.fix.dictionary.data_dictionary import FIXT, DataDictionary, GroupDefinition, MessageDefinition
from gateway.fix.dictionary.tags import (
    ADMIN_MSG_TYPES,
    APPLICATION_MSG_TYPES,
    HEADER_TAGS,
    LAST_FIX_4_4_TAG,
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    ORDER_MASS_CANCEL_REQUEST,
    ORDER_MASS_STATUS_REQUEST,
    ORDER_STATUS_REQUEST,
    Tag,
    Version,
)
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.messages.dictionary.field_table import FIELDS, expand_ranges, split_rows
from gateway.messages.dictionary.group_table import GROUPS
from gateway.messages.dictionary.message_table import inbound_messages
from gateway.messages.dictionary.wire_format import Dialect

_STANDARD_TAGS: Final = """
* 22 48 54 55 65 106 107 167 200-202 206 207 223-228 231 239 240 255 348-351 454 460 461 470-472 541 543 667 691 762
  864 873-876 947
D 1 11-13 15 18 21 23 38 40 44 47 58-60 63 64 70 75-78 81 99 100 109-111 114 117 120 121 126 140 152 168 192 193 203-205
  210 211 218 220-222 229 232 235 236 354 355 376 377 386 388 389 423 427 432 439 440 453 468 469 479-481 494 497 513
  516 522 526 528 529 544 581-583 589-591 635 640 660 662 663 696-699 701 711 761 768 775 788 797 835-838 840-844
  846-849 854 898 913-919
F 1 11 37 38 41 58 60 66 76 100 109 152 205 354 355 376 377 453 468 469 516 526 581 583 586 660 711 788 898 913-919
G 1 11-13 15 18 21 37 38 40 41 44 47 58-60 63 64 66 70 75-78 99 100 109-111 114 120 121 126 152 168 192 193 203-205 210
  211 218 220-222 229 232 235 236 354 355 376 377 386 388 389 423 427 432 439 440 453 468 469 479-481 494 497 513 516
  522 526 528 529 544 581-583 586 589-591 635 640 660 662 663 696-699 701 711 761 768 775 788 835-838 840-844 846-849
  854 898 913-919
H 1 11 37 76 109 205 453 526 583 660 711 788 790 898 913-919
q 1 11 58 60 241-247 256 305-313 315-318 336 354 355 362-365 435 436 453 457 462 463 526 530 542 592-595 625 763 810
  877-879 882-887 941
AF 1 241-247 256 305-313 315-318 336 362-365 435 436 453 457 462 463 542 584 585 592-595 625 660 763 810 877-879
  882-887 941
AD 11 17 37 58 150 263 336 354 355 442 453 527 555 568 569 571 573 578-580 625 668 711 715 725 726 788 818 820 828-830
  855 869 870 880 898 913-919 943
V 286 386 453 546 547 812 815
e 15 205 336 555 625 668 711 788 869 870 898 913-919
x 15 58 336 354 355 555 625 668 711 788 869 870 898 913-919
BW 58 354 355 453
A 384
"""
"""The standard tags of each inbound MsgType in FIX 4.2 and FIX 4.4, one row per type.

These tags pass session-level validation even if the venue does not support them, and may then get a business-level
reject. The row `*` has the instrument tags, which apply to every type here except A and BW.

FIX 5.0 SP2 allows some further FIX 4.4 tags in the messages V and e. The rows V and e list those too.
"""

_RELATED_SYMBOL_TAGS: Final = """
15 63 64 205 218 220-222 271 336 537 555 662 663 668 699 711 761 788 869 870 898 913-919 965-971 996 997 1018 1049 1079
1146 1147 1151 1184-1186 1191-1200 1227 1242 1244 1435 1439 1449-1452 1457 1458 1478-1483 1500 1513 1524 1525 1527 1575
1577 1580 1581 1647 1678 1687 1697 1698 1716 1717 1739 1787 1866 1938-1970 1976 2001 2002 2140-2145 2210 2304 2353
2574-2579 2600-2603 2681 2685 2714-2716 2728-2732 2734-2738 2746 2752 2753 2879 2891 2897 2904-2907 2950 2952 2962 40019
40022 40040 40042 40046 40049 40090 40181 40204 40278 40921 40922 41087-41092 41094 41096 41106-41116 41118-41137 41140
41142-41152 41230 41232-41236 42296 42590-42597 42775 42777-42783
"""
"""The tags of a MarketDataRequest's NoRelatedSym(146) group, in any version.

The group also has the instrument tags, which are in row `*` of `_STANDARD_TAGS`.
"""

_FIX_5_0_SP2: Final = b"9"
"""The only ApplVerID(1128) that the venue accepts."""
_UNCHECKED_TAGS: Final = (b"797", b"1347")
"""Tags whose values skip session-level validation.

CopyMsgIndicator(797) is ignored, and an invalid ApplReqType(1347) gets a business-level reject instead.
"""


def _build_dictionary(version: Version) -> DataDictionary:
    standard = {msg_type: frozenset(expand_ranges(texts)) for msg_type, *texts in split_rows(_STANDARD_TAGS)}
    # NoRelatedSym has a different layout in each message type, so it is not among GROUPS.
    market_data_groups = GROUPS | {
        b"146": GroupDefinition(Tag.SYMBOL, standard["*"].union(expand_ranges(_RELATED_SYMBOL_TAGS.split())), GROUPS),
        b"267": GroupDefinition(b"269", frozenset((b"269",)), GROUPS),
    }
    messages = {}
    for message in inbound_messages(version, Dialect.EXTENDED):
        tags = frozenset(b"%d" % part.tag for part in message.parts).union(standard.get(message.msg_type, ()))
        if not message.is_admin and message.msg_type != "BW":
            tags |= standard["*"]
        required = tuple(b"%d" % part.tag for part in message.parts if part.required)
        groups = market_data_groups if message.msg_type == "V" else GROUPS
        messages[message.msg_type.encode()] = MessageDefinition(tags, required, groups)
    fields = FIELDS | {tag: replace(FIELDS[tag], type="STRING") for tag in _UNCHECKED_TAGS}
    if version is not Version.FIX_5_0_SP2:
        # Accept only the FIX 4.4 values of MassCancelRequestType(530). The OrderMassCancelReport repeats the value, and
        # a newer value would make that report invalid in the session's version.
        fields[Tag.MASS_CANCEL_REQUEST_TYPE] = replace(fields[Tag.MASS_CANCEL_REQUEST_TYPE], values=tuple("1234567"))
    return DataDictionary(
        begin_string=version.begin_string.encode(),
        appl_ver_id=_FIX_5_0_SP2,
        fields=fields,
        messages=messages,
        standard_types=APPLICATION_MSG_TYPES[version],
        groups=GROUPS,
    )


VENUE_DICTIONARIES: Final = {version.begin_string.encode(): _build_dictionary(version) for version in Version}
"""The dictionary of inbound messages for each BeginString(8)."""


_ORDERS = (NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST)
_CHECKED_TYPES: Final = frozenset((*_ORDERS, ORDER_MASS_CANCEL_REQUEST, ORDER_MASS_STATUS_REQUEST))
"""The MsgTypes that must pass the allow-list.

Cancels and status requests for a single order are exempt. They do no more than identify that order, and no standard tag
changes their effect.
"""

_ANNOTATIONS = HEADER_TAGS.union(
    b"58 60 354 355 376 453 526 1028 2351 2352 2404".split(),
    b"377 481 1029 1030 1031 1032 1688 1724 1725 1726 2102 2525 2593 2882 2883 2884".split(),
)
"""Header tags and informational tags.

The informational tags are Text, TransactTime, Parties, SecondaryClOrdID, and compliance and regulatory data.
"""
_INSTRUMENT = frozenset(b"22 48 55 106 107 167 207 348 349 350 351 454 460 461 470 471 472 762 1151 1300".split())
"""The tags that identify an instrument, such as Symbol(55) and SecurityID(48), or that only describe it."""
_MASS_REQUEST_TAGS = _ANNOTATIONS.union(b"11 54 530 584 585".split())
_SUPPORTED_TAGS = frozenset(
    b"%d" % part.tag
    for message in inbound_messages(Version.FIX_5_0_SP2, Dialect.EXTENDED)
    if message.msg_type.encode() in _ORDERS
    for part in message.parts
)
"""The order tags that the venue acts on, from the message table."""
BASIC_TAGS: Final = frozenset(b"1 11 37 38 40 41 44 54 55 59 60".split())
"""The tags of an order's IDs and basic attributes, such as side, quantity and price."""
OPTION_TAGS: Final = _SUPPORTED_TAGS - BASIC_TAGS - _INSTRUMENT - _ANNOTATIONS
"""The tags that map to OrderOptions: all supported order tags but the basic, instrument and informational ones."""
ORDER_TAGS: Final = _ANNOTATIONS.union(
    _INSTRUMENT,
    _SUPPORTED_TAGS,
    [b"15"],  # Currency
    b"21 100 1133 2704".split(),  # routing to the venue
    b"66 75 140 229 583 586 768 797 2422 2829".split(),  # the client's own references and timestamps
    b"47 76 109 204 522 528 529 581 582 660 1815".split(),  # capacity and identity
    b"12 13 479 497 635 1233 1238 2639 2897 2922".split(),  # commissions and currency code sources
    b"70 77 78 81 203 427 439 440 494 513 589 590 591 1816".split(),  # the client's post-trade booking
)
"""The tags that pass the allow-list in an order or a replace, whatever their value.

The converter may still reject the value of a tag that the venue acts on.
"""

_INSTRUCTIONS: Final = frozenset(
    expand_ranges(
        """18 99 110 111 126 152 168 210 211 388 389 423 432 516 835-838 840-844 846-849 957 1082-1090 1092 1094
        1096-1114 1138 1608 1624 1628 1629 1803 1805 1822 2362 2676 2964""".split()  # noqa: SIM905
    )
)
"""The standard tags that change how an order executes.

The venue either acts on such a tag or rejects the order. A session's `ignored_tags` cannot make it ignore one.
"""

_DEFAULT_VALUES: Mapping[bytes, tuple[bytes, ...]] = {
    b"55": (b"[N/A]",),  # Symbol: none, in a request for all orders
    b"63": (b"0",),  # SettlType: regular
    b"114": (b"N",),
    b"121": (b"N",),
    b"423": (b"2",),  # PriceType: per unit
    b"544": (b"1",),  # CashMargin: cash
    b"775": (b"0",),  # BookingType: regular
    b"854": (b"0", b"1"),  # QtyType: units or contracts, which are equal without a contract multiplier
    b"1091": (b"Y",),
}
"""For some unsupported tags, the values that are accepted because they ask for what the venue does anyway."""

VALUE_DEPENDENT_TAGS: Final = frozenset((*_DEFAULT_VALUES.keys() - ORDER_TAGS, Tag.POSS_DUP_FLAG, Tag.POSS_RESEND))
"""The tags whose value, and not just their presence, decides whether an order can use the fast path."""

ZERO: Final = re.compile(rb"0++(?:\.0*+)?")
"""Matches zero, such as `0` or `0.00`. Many clients send zero in a numeric field that does not apply."""

_KNOWN_TAGS: Final = ORDER_TAGS.union(_INSTRUCTIONS, _DEFAULT_VALUES)
_LAST_TAGS: Final = {b"FIX.4.2": 446, b"FIX.4.4": LAST_FIX_4_4_TAG, FIXT: 50_002}
_USER_DEFINED: Final = range(5_000, 40_000)
"""The tags that FIX leaves to its users, for user-defined fields."""


def is_user_defined(tag: bytes) -> bool:
    """Return whether a tag is in the user-defined range. A malformed tag is not."""
    return parse_unsigned(tag, 9) in _USER_DEFINED


def validate_extra_tag(begin_string: bytes, msg_type: bytes, tag: bytes) -> SessionRejectReason | None:
    """Check a tag that the venue's dictionary does not list for this MsgType.

    Return the reason for a Reject(3), or None if the tag passes session-level validation.
    """
    number = int(tag)
    is_extension = number in _USER_DEFINED or (number > LAST_FIX_4_4_TAG and tag in _KNOWN_TAGS)
    if is_extension and msg_type in _CHECKED_TYPES:
        # Clients send user-defined and FIX 5.0 tags in any version, so send no Reject(3). If the tag is unsupported,
        # the allow-list rejects the request later. That reject is more useful, because it has the ClOrdID.
        return None
    if is_extension and tag in ORDER_TAGS and msg_type in (ORDER_CANCEL_REQUEST, ORDER_STATUS_REQUEST):
        return None  # A client that adds an informational tag to every request must still be able to cancel its orders.
    if number > _LAST_TAGS[begin_string] or number in _USER_DEFINED:
        return SessionRejectReason.INVALID_TAG_NUMBER
    if number <= LAST_FIX_4_4_TAG:
        return SessionRejectReason.TAG_NOT_DEFINED
    # The tag is newer than FIX 4.4. A FIX 5.0 SP2 application message may have it, but an administrative one may not.
    return SessionRejectReason.INVALID_TAG_NUMBER if msg_type in ADMIN_MSG_TYPES else None


def application_message(
    msg_seq_num: int,
    msg_type: bytes,
    fields: Fields,
    sequence_index: int,
    ignored: frozenset[bytes] = frozenset(),
    echoed: Collection[bytes] = (),
) -> ApplicationMessage:
    """Return the event for a message that was parsed field by field.

    `echoed` is the session's `echo_tags`. `ignored` is the union of its `echo_tags` and `ignored_tags`.

    The result is a SlowPathRequest for an order or replace that is resent or has an unsupported field. It is also one
    for every mass request. The tags that a mass request may have depend on the value of its request type, so they
    cannot be checked once per layout.
    """
    if msg_type in _CHECKED_TYPES:
        checked = fields
        if ignored:
            exempt = ignored.difference(_allowed_tags(msg_type, fields, echoed), _INSTRUCTIONS)
            checked = {tag: value for tag, value in fields.items() if tag not in exempt}
        is_resent = fields.get(Tag.POSS_DUP_FLAG, b"N") != b"N" or fields.get(Tag.POSS_RESEND, b"N") != b"N"
        if is_resent or msg_type not in _ORDERS or describe_unsupported_field(msg_type, checked, echoed):
            return SlowPathRequest(msg_seq_num, msg_type, checked, sequence_index)
    event = ApplicationMessage if ROUTING_TAGS.isdisjoint(fields) else RoutedMessage
    return event(msg_seq_num, msg_type, fields, sequence_index)


def describe_unsupported_field(msg_type: bytes, fields: Fields, echoed: Collection[bytes] = ()) -> bytes | None:
    """Describe the first unsupported field and the remedy, as in `MaxShow(210)=5; omit it`. None if there is none."""
    allowed = _allowed_tags(msg_type, fields, echoed)
    if allowed.issuperset(fields):
        return None
    for tag, text in fields.items():
        if tag in allowed:
            continue
        value = text.partition(SOH)[0]
        defaults = _DEFAULT_VALUES.get(tag, ())
        if ZERO.fullmatch(value) and (tag in GROUPS or b"0" in defaults):
            continue
        if value not in defaults:
            name = b"%b(%b)" % (FIELDS[tag].name.encode(), tag) if tag in FIELDS else b"tag " + tag
            alternative = b" or send " + b" or ".join(defaults) if defaults else b""
            return b"%b=%b; omit it%b" % (name, value[:MAX_ECHO_BYTES], alternative)
    return None


def _allowed_tags(msg_type: bytes, fields: Fields, echoed: Collection[bytes]) -> frozenset[bytes]:
    if msg_type in _ORDERS:
        return ORDER_TAGS.union(echoed) if echoed else ORDER_TAGS
    # A mass request may have instrument tags only if it is for one security. If it is for all orders, the client would
    # expect those tags to act as a filter, and the venue does not filter by them.
    scope = fields[Tag.MASS_CANCEL_REQUEST_TYPE if msg_type == ORDER_MASS_CANCEL_REQUEST else Tag.MASS_STATUS_REQ_TYPE]
    return _MASS_REQUEST_TAGS | _INSTRUMENT if scope == b"1" else _MASS_REQUEST_TAGS
