"""Decides which tags the venue accepts from its members. Sans-I/O.

The data dictionaries decide at the session level. An order, a replace or a mass request must also pass an allow-list: a
tag is accepted if the venue acts on it, if it is informational, or if its value asks for the default behavior. Any
other tag causes a business-level reject (decision 31). That check runs
once per learned layout (gateway.fix.codec.layouts), not once per order.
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
"""The tags that FIX 4.2 and FIX 4.4 define for each request, and those of them that FIX 5.0 SP2 adds to V and e.

They pass session-level validation even if unsupported, and may then get a business-level reject. `*` stands for every
MsgType here except A and BW, which name no instrument.
"""

_RELATED_SYMBOL_TAGS: Final = """
15 63 64 205 218 220-222 271 336 537 555 662 663 668 699 711 761 788 869 870 898 913-919 965-971 996 997 1018 1049 1079
1146 1147 1151 1184-1186 1191-1200 1227 1242 1244 1435 1439 1449-1452 1457 1458 1478-1483 1500 1513 1524 1525 1527 1575
1577 1580 1581 1647 1678 1687 1697 1698 1716 1717 1739 1787 1866 1938-1970 1976 2001 2002 2140-2145 2210 2304 2353
2574-2579 2600-2603 2681 2685 2714-2716 2728-2732 2734-2738 2746 2752 2753 2879 2891 2897 2904-2907 2950 2952 2962 40019
40022 40040 40042 40046 40049 40090 40181 40204 40278 40921 40922 41087-41092 41094 41096 41106-41116 41118-41137 41140
41142-41152 41230 41232-41236 42296 42590-42597 42775 42777-42783
"""
"""The members of NoRelatedSym(146) in a MarketDataRequest of any version, other than those of `*`."""

_FIX_5_0_SP2: Final = b"9"
"""The only ApplVerID(1128) that the venue accepts."""
_UNCHECKED_TAGS: Final = (b"797", b"1347")
"""CopyMsgIndicator is ignored, and an invalid ApplReqType gets a business-level reject."""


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
        # The report must repeat the scope of a mass cancel, and FIX 4.4 defines only these.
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
"""Cancels and status requests are not checked: they identify one order, and no standard tag changes their effect."""

_ANNOTATIONS = HEADER_TAGS.union(
    b"58 60 354 355 376 453 526 1028 2351 2352 2404".split(),
    b"377 481 1029 1030 1031 1032 1688 1724 1725 1726 2102 2525 2593 2882 2883 2884".split(),
)
"""Text, TransactTime, Parties, SecondaryClOrdID, compliance data and regulatory flags."""
_INSTRUMENT = frozenset(b"22 48 55 106 107 167 207 348 349 350 351 454 460 461 470 471 472 762 1151 1300".split())
"""Symbol(55) and SecurityID(48) with its source, which identify the instrument, and tags that describe it."""
_MASS_REQUEST_TAGS = _ANNOTATIONS.union(b"11 54 530 584 585".split())
_SUPPORTED_TAGS = frozenset(
    b"%d" % part.tag
    for message in inbound_messages(Version.FIX_5_0_SP2, Dialect.EXTENDED)
    if message.msg_type.encode() in _ORDERS
    for part in message.parts
)
"""The order tags that the venue acts on, from the message table."""
BASIC_TAGS: Final = frozenset(b"1 11 37 38 40 41 44 54 55 59 60".split())
"""The tags that identify an order, and those of the attributes that every order has."""
OPTION_TAGS: Final = _SUPPORTED_TAGS - BASIC_TAGS - _INSTRUMENT - _ANNOTATIONS
"""The tags of OrderOptions. A tag that is added to the message table counts as one."""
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
"""Tags that an order or a replace may carry with any value."""

_INSTRUCTIONS: Final = frozenset(
    expand_ranges(
        """18 99 110 111 126 152 168 210 211 388 389 423 432 516 835-838 840-844 846-849 957 1082-1090 1092 1094
        1096-1114 1138 1608 1624 1628 1629 1803 1805 1822 2362 2676 2964""".split()  # noqa: SIM905
    )
)
"""Standard execution instructions. The venue either acts on one or rejects it: `ignored_tags` cannot exempt them."""

_DEFAULT_VALUES: Mapping[bytes, tuple[bytes, ...]] = {
    b"55": (b"[N/A]",),  # no symbol, in a request for all orders
    b"63": (b"0",),  # regular settlement
    b"114": (b"N",),
    b"121": (b"N",),
    b"423": (b"2",),  # price per unit
    b"544": (b"1",),  # cash
    b"775": (b"0",),  # regular booking
    b"854": (b"0", b"1"),  # units and contracts, which are equal without a contract multiplier
    b"1091": (b"Y",),
}
"""Values that ask for what the venue does anyway."""

VALUE_DEPENDENT_TAGS: Final = frozenset((*_DEFAULT_VALUES.keys() - ORDER_TAGS, Tag.POSS_DUP_FLAG, Tag.POSS_RESEND))
"""Tags whose value determines whether an order can use the fast path."""

ZERO: Final = re.compile(rb"0++(?:\.0*+)?")
"""Many clients send zero in a numeric field that does not apply."""

_KNOWN_TAGS: Final = ORDER_TAGS.union(_INSTRUCTIONS, _DEFAULT_VALUES)
_LAST_TAGS: Final = {b"FIX.4.2": 446, b"FIX.4.4": LAST_FIX_4_4_TAG, FIXT: 50_002}
_USER_DEFINED: Final = range(5_000, 40_000)
"""Tags reserved for agreement between counterparties (FIX 4.4 vol. 1, user defined fields)."""


def is_user_defined(tag: bytes) -> bool:
    """Return whether a tag, which may be malformed, is one that FIX leaves to the counterparties."""
    return parse_unsigned(tag, 9) in _USER_DEFINED


def validate_extra_tag(begin_string: bytes, msg_type: bytes, tag: bytes) -> SessionRejectReason | None:
    """Return the reject reason, if any, for a tag that this message lacks in both FIX 4.2 and FIX 4.4."""
    number = int(tag)
    is_extension = number in _USER_DEFINED or (number > LAST_FIX_4_4_TAG and tag in _KNOWN_TAGS)
    if is_extension and msg_type in _CHECKED_TYPES:
        return None  # clients send these in any version; the allow-list decides, and its reject has the ClOrdID
    if is_extension and tag in ORDER_TAGS and msg_type in (ORDER_CANCEL_REQUEST, ORDER_STATUS_REQUEST):
        return None  # a client that adds an informational tag to every request must be able to cancel its orders
    if number > _LAST_TAGS[begin_string] or number in _USER_DEFINED:
        return SessionRejectReason.INVALID_TAG_NUMBER
    if number <= LAST_FIX_4_4_TAG:
        return SessionRejectReason.TAG_NOT_DEFINED
    # FIXT has no such tags; messages of FIX 5.0 SP2 have them.
    return SessionRejectReason.INVALID_TAG_NUMBER if msg_type in ADMIN_MSG_TYPES else None


def application_message(
    msg_seq_num: int,
    msg_type: bytes,
    fields: Fields,
    sequence_index: int,
    ignored: frozenset[bytes] = frozenset(),
    echoed: Collection[bytes] = (),
) -> ApplicationMessage:
    """Return the event for a message that was read field by field.

    `echoed` has the session's `echo_tags`, and `ignored` has those and its `ignored_tags`.

    A mass request is always a SlowPathRequest, so its layout is never learned: its allowed tags depend on its scope.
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
    # In a request for all orders, an instrument tag would be a filter that the venue does not apply.
    scope = fields[Tag.MASS_CANCEL_REQUEST_TYPE if msg_type == ORDER_MASS_CANCEL_REQUEST else Tag.MASS_STATUS_REQ_TYPE]
    return _MASS_REQUEST_TAGS | _INSTRUMENT if scope == b"1" else _MASS_REQUEST_TAGS
