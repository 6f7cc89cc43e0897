"""Decides which tags an order, a replace or a mass request may carry. Sans-I/O.

A tag is accepted if the venue acts on it, if it is informational, or if its value asks for the default behavior. Any
other tag causes a business-level reject (docs/decisions/0031-tags-are-accepted-from-an-allow-list.md). The check runs
once per learned layout (gateway.fix.codec.layouts), not once per order.
"""

import re
from collections.abc import Mapping
from typing import Final

from gateway.fix.codec.fields import MAX_ECHO_BYTES, SOH, Fields
from gateway.fix.codec.messages import ApplicationMessage, RoutedMessage, SlowPathRequest
from gateway.fix.codec.routing import ROUTING_TAGS
from gateway.fix.dictionary.tags import (
    GROUPS,
    HEADER_TAGS,
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_MASS_CANCEL_REQUEST,
    ORDER_MASS_STATUS_REQUEST,
)

_ORDERS = (NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST)
CHECKED_TYPES: Final = frozenset((*_ORDERS, ORDER_MASS_CANCEL_REQUEST, ORDER_MASS_STATUS_REQUEST))
"""Cancels and status requests are not checked: they identify one order, and no standard tag changes their effect."""

_ANNOTATIONS = HEADER_TAGS.union(
    b"58 60 354 355 376 453 526 1028 2351 2352 2404".split(),
    b"377 481 1029 1030 1031 1032 1688 1724 1725 1726 2102 2525 2593 2882 2883 2884".split(),
)
"""Text, TransactTime, Parties, SecondaryClOrdID, compliance data and regulatory flags."""
_INSTRUMENT = frozenset(b"22 48 55 106 107 167 207 348 349 350 351 454 460 461 470 471 472 762 1151 1300".split())
"""Symbol(55), which alone identifies the instrument, and tags that describe the instrument."""
_MASS_REQUEST_TAGS = _ANNOTATIONS.union(b"11 54 530 584 585".split())
ORDER_TAGS: Final = _ANNOTATIONS.union(
    _INSTRUMENT,
    b"1 11 15 37 38 40 41 44 54 59".split(),  # read by gateway.order_entry.converter
    b"21 100 1133 2704".split(),  # routing to the venue
    b"66 75 140 229 583 586 768 797 2422 2829".split(),  # the client's own references and timestamps
    b"47 76 109 204 522 528 529 581 582 660 1815".split(),  # capacity and identity
    b"12 13 479 497 635 1233 1238 2639 2897 2922".split(),  # commissions and currency code sources
    b"70 77 78 81 203 427 439 440 494 513 589 590 591 1816".split(),  # the client's post-trade booking
)
"""Tags that an order or a replace may carry with any value."""

UNSUPPORTED_INSTRUCTIONS: Final[Mapping[bytes, str]] = {
    b"18": "ExecInst",
    b"99": "StopPx",
    b"110": "MinQty",
    b"111": "MaxFloor",
    b"126": "ExpireTime",
    b"152": "CashOrderQty",
    b"168": "EffectiveTime",
    b"210": "MaxShow",
    b"211": "PegOffsetValue",
    b"388": "DiscretionInst",
    b"389": "DiscretionOffsetValue",
    b"423": "PriceType",
    b"432": "ExpireDate",
    b"516": "OrderPercent",
    b"835": "PegMoveType",
    b"836": "PegOffsetType",
    b"837": "PegLimitType",
    b"838": "PegRoundDirection",
    b"840": "PegScope",
    b"841": "DiscretionMoveType",
    b"842": "DiscretionOffsetType",
    b"843": "DiscretionLimitType",
    b"844": "DiscretionRoundDirection",
    b"846": "DiscretionScope",
    b"847": "TargetStrategy",
    b"848": "TargetStrategyParameters",
    b"849": "ParticipationRate",
    b"957": "NoStrategyParameters",
    b"1082": "SecondaryDisplayQty",
    b"1083": "DisplayWhen",
    b"1084": "DisplayMethod",
    b"1085": "DisplayLowQty",
    b"1086": "DisplayHighQty",
    b"1087": "DisplayMinIncr",
    b"1088": "RefreshQty",
    b"1089": "MatchIncrement",
    b"1090": "MaxPriceLevels",
    b"1092": "PriceProtectionScope",
    b"1094": "PegPriceType",
    b"1096": "PegSecurityIDSource",
    b"1097": "PegSecurityID",
    b"1098": "PegSymbol",
    b"1099": "PegSecurityDesc",
    b"1100": "TriggerType",
    b"1101": "TriggerAction",
    b"1102": "TriggerPrice",
    b"1103": "TriggerSymbol",
    b"1104": "TriggerSecurityID",
    b"1105": "TriggerSecurityIDSource",
    b"1106": "TriggerSecurityDesc",
    b"1107": "TriggerPriceType",
    b"1108": "TriggerPriceTypeScope",
    b"1109": "TriggerPriceDirection",
    b"1110": "TriggerNewPrice",
    b"1111": "TriggerOrderType",
    b"1112": "TriggerNewQty",
    b"1113": "TriggerTradingSessionID",
    b"1114": "TriggerTradingSessionSubID",
    b"1138": "DisplayQty",
    b"1608": "InitialDisplayQty",
    b"1624": "NoMatchInst",
    b"1628": "TriggerScope",
    b"1629": "ExposureDuration",
    b"1803": "AuctionType",
    b"1805": "AuctionInstruction",
    b"1822": "MinQtyMethod",
    b"2362": "SelfMatchPreventionID",
    b"2676": "MaximumPriceDeviation",
    b"2964": "SelfMatchPreventionInstruction",
}
"""Execution instructions that the venue does not offer. A session's `ignored_tags` cannot exempt them."""

TAG_NAMES: Final[Mapping[bytes, str]] = {
    **UNSUPPORTED_INSTRUCTIONS,
    b"1": "Account",
    b"55": "Symbol",
    b"63": "SettlType",
    b"64": "SettlDate",
    b"65": "SymbolSfx",
    b"114": "LocateReqd",
    b"120": "SettlCurrency",
    b"121": "ForexReq",
    b"200": "MaturityMonthYear",
    b"201": "PutOrCall",
    b"202": "StrikePrice",
    b"336": "TradingSessionID",
    b"386": "NoTradingSessions",
    b"541": "MaturityDate",
    b"544": "CashMargin",
    b"775": "BookingType",
    b"854": "QtyType",
    b"1091": "PreTradeAnonymity",
}
"""Names for reject texts. Any other tag is identified by its number."""

_DEFAULT_VALUES: Mapping[bytes, tuple[bytes, ...]] = {
    b"18": (b"1", b"5"),  # not held and held, which are instructions to a broker
    b"55": (b"[N/A]",),  # no symbol, in a request for all orders
    b"63": (b"0",),  # regular settlement
    b"99": (b"0",),
    b"110": (b"0",),
    b"114": (b"N",),
    b"121": (b"N",),
    b"423": (b"2",),  # price per unit
    b"544": (b"1",),  # cash
    b"775": (b"0",),  # regular booking
    b"854": (b"0", b"1"),  # units and contracts, which are equal without a contract multiplier
    b"1091": (b"Y",),
}
"""Values that ask for what the venue does anyway."""

VALUE_DEPENDENT_TAGS: Final = frozenset((*_DEFAULT_VALUES.keys() - ORDER_TAGS, b"43", b"97"))
"""Tags whose value determines whether an order can use the fast path."""

ZERO: Final = re.compile(rb"0++(?:\.0*+)?")
"""Many clients send zero in a numeric field that does not apply."""


def application_message(
    msg_seq_num: int, msg_type: bytes, fields: Fields, sequence_index: int, ignored: frozenset[bytes] = frozenset()
) -> ApplicationMessage:
    """Return the event for a message that was read field by field. `ignored` is the session's `ignored_tags`.

    A mass request is always a SlowPathRequest, so its layout is never learned: its allowed tags depend on its scope.
    """
    if msg_type in CHECKED_TYPES:
        checked = fields
        if ignored:
            exempt = ignored.difference(_allowed_tags(msg_type, fields), UNSUPPORTED_INSTRUCTIONS)
            checked = {tag: value for tag, value in fields.items() if tag not in exempt}
        is_resent = fields.get(b"43", b"N") != b"N" or fields.get(b"97", b"N") != b"N"
        if is_resent or msg_type not in _ORDERS or describe_unsupported_field(msg_type, checked):
            return SlowPathRequest(msg_seq_num, msg_type, checked, sequence_index)
    event = ApplicationMessage if ROUTING_TAGS.isdisjoint(fields) else RoutedMessage
    return event(msg_seq_num, msg_type, fields, sequence_index)


def describe_unsupported_field(msg_type: bytes, fields: Fields) -> bytes | None:
    """Describe the first unsupported field and the remedy, as in `MaxFloor(111)=5; omit it`. None if there is none."""
    allowed = _allowed_tags(msg_type, fields)
    if allowed.issuperset(fields):
        return None
    for tag, text in fields.items():
        if tag in allowed:
            continue
        value = text.partition(SOH)[0]
        defaults = _DEFAULT_VALUES.get(tag, ())
        if ZERO.fullmatch(value) and (tag in GROUPS or b"0" in defaults):
            continue
        if not all(item in defaults for item in value.split(b" ")):
            name = b"%b(%b)" % (TAG_NAMES[tag].encode(), tag) if tag in TAG_NAMES else b"tag " + tag
            alternative = b" or send " + b" or ".join(defaults) if defaults else b""
            return b"%b=%b; omit it%b" % (name, value[:MAX_ECHO_BYTES], alternative)
    return None


def _allowed_tags(msg_type: bytes, fields: Fields) -> frozenset[bytes]:
    if msg_type in _ORDERS:
        return ORDER_TAGS
    # In a request for all orders, an instrument tag would be a filter that the venue does not apply.
    scope = fields[b"530" if msg_type == ORDER_MASS_CANCEL_REQUEST else b"585"]
    return _MASS_REQUEST_TAGS | _INSTRUMENT if scope == b"1" else _MASS_REQUEST_TAGS
