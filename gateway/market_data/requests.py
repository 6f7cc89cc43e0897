"""Parses and validates the requests of the market data port. Sans-I/O."""

from collections.abc import Collection, Mapping
from enum import StrEnum
from typing import Final, NamedTuple

from gateway.fix.codec.fields import Fields, group_entries, parse_unsigned, printable_value
from gateway.fix.dictionary.tags import (
    MARKET_DATA_REQUEST,
    SECURITY_LIST_REQUEST,
    SECURITY_STATUS_REQUEST,
    TRADING_SESSION_STATUS_REQUEST,
    Tag,
)
from gateway.fix.reject_reasons import Reason
from gateway.messages.dictionary.inbound import ZERO
from gateway.messages.rejects import GatewayRejectReason

REQUEST_ID_TAGS: Final = {
    MARKET_DATA_REQUEST: Tag.MD_REQ_ID,
    SECURITY_STATUS_REQUEST: Tag.SECURITY_STATUS_REQ_ID,
    SECURITY_LIST_REQUEST: Tag.SECURITY_REQ_ID,
    TRADING_SESSION_STATUS_REQUEST: Tag.TRAD_SES_REQ_ID,
}
"""The tag that identifies a request, by MsgType."""
TRADING_SESSION_ID: Final = b"1"
"""TradingSessionID(336) of the only trading session: the day."""

UNSUPPORTED_TAGS: Final = (
    Tag.OPEN_CLOSE_SETTL_FLAG,
    Tag.NO_TRADING_SESSIONS,
    Tag.SCOPE,
    Tag.APPL_QUEUE_MAX,
    Tag.APPL_QUEUE_ACTION,
    Tag.MD_QUOTE_TYPE,
    Tag.NO_MARKET_SEGMENTS,
    Tag.FAST_MARKET_INDICATOR,
)
"""The filters and instructions that the venue does not support. A MarketDataRequest with one of them is rejected."""
_QUALIFIER_TAGS: Final = (
    Tag.SETTL_DATE,
    Tag.SYMBOL_SFX,
    Tag.MATURITY_MONTH_YEAR,
    Tag.PUT_OR_CALL,
    Tag.STRIKE_PRICE,
    Tag.MATURITY_DAY,
    Tag.MD_ENTRY_SIZE,
    Tag.TRADING_SESSION_ID,
    Tag.MATURITY_DATE,
    Tag.NO_LEGS,
    Tag.NO_UNDERLYINGS,
)
"""The tags that narrow a symbol down, for example to one maturity, size or trading session.

The venue has only one book for each symbol, so it rejects a request that has one of these tags. See
`validate_instrument` for the exceptions.
"""


class RequestType(StrEnum):
    """SubscriptionRequestType(263)."""

    SNAPSHOT = "0"
    SUBSCRIBE = "1"
    UNSUBSCRIBE = "2"


class EntryType(StrEnum):
    """MDEntryType(269)."""

    BID = "0"
    OFFER = "1"
    TRADE = "2"
    OPEN = "4"
    CLOSE = "5"
    SETTLEMENT = "6"
    HIGH = "7"
    LOW = "8"
    IMBALANCE = "A"
    VOLUME = "B"
    OPEN_INTEREST = "C"
    AUCTION_PRICE = "Q"


class View(NamedTuple):
    """The part of an instrument's market data that a subscriber receives. `depth` counts levels, and 0 selects all."""

    depth: int
    entry_types: frozenset[EntryType]


class MarketDataRequest(NamedTuple):
    """The terms of a MarketDataRequest. Without `is_incremental`, each update is a full refresh."""

    symbols: tuple[str, ...]
    view: View
    is_incremental: bool


class RequestRejectedError(Exception):
    """A request is rejected as a whole, for `reason`."""

    def __init__(self, reason: Reason) -> None:
        super().__init__(reason.text)
        self.reason = reason


def parse_request_type(msg_type: bytes, fields: Fields) -> RequestType:
    """Return a request's SubscriptionRequestType(263). Raises RequestRejectedError if it is missing.

    Only a SecurityListRequest may omit the tag, and then asks for a snapshot.
    """
    value = fields.get(Tag.SUBSCRIPTION_REQUEST_TYPE, b"0" if msg_type == SECURITY_LIST_REQUEST else None)
    if value is None:
        raise _invalid(GatewayRejectReason.MD_REQUEST_TYPE_MISSING, fields, Tag.SUBSCRIPTION_REQUEST_TYPE, "0 1 2")
    return RequestType(value.decode())  # the FIX engine has rejected any other value


def parse_book_request(
    fields: Fields, listed: Collection[str], entry_types: Mapping[bytes, EntryType], max_depth: int
) -> MarketDataRequest:
    """Parse a MarketDataRequest for a snapshot or a subscription. Raises RequestRejectedError.

    `listed` has the venue's symbols, and `entry_types` the types that the session's FIX version defines.
    """
    entries = group_entries(fields, Tag.NO_RELATED_SYM) or ({},)
    symbols = tuple(dict.fromkeys(parse_symbol(entry, listed) for entry in entries))
    depth = parse_unsigned(fields.get(Tag.MARKET_DEPTH, b""), 9)
    if not 0 <= depth <= max_depth:
        raise _invalid(GatewayRejectReason.MD_UNSUPPORTED_DEPTH, fields, Tag.MARKET_DEPTH, f"0 to {max_depth}")
    update_type = fields.get(Tag.MD_UPDATE_TYPE, b"1")
    if update_type not in (b"0", b"1"):
        raise _invalid(GatewayRejectReason.MD_UNSUPPORTED_UPDATE_TYPE, fields, Tag.MD_UPDATE_TYPE, "0 1")
    if fields.get(Tag.AGGREGATED_BOOK, b"Y") != b"Y":
        raise _invalid(GatewayRejectReason.MD_UNSUPPORTED_AGGREGATION, fields, Tag.AGGREGATED_BOOK, "Y")
    # Accept MDBookType 1 (top of book) and 2 (price depth) alike. Only MarketDepth(264) sets the number of levels.
    if fields.get(Tag.MD_BOOK_TYPE, b"2") not in (b"1", b"2"):
        raise _unsupported(Tag.MD_BOOK_TYPE)
    wanted = set()
    for entry in group_entries(fields, Tag.NO_MD_ENTRY_TYPES) or ({},):
        if entry.get(Tag.MD_ENTRY_TYPE) not in entry_types:
            raise _invalid(
                GatewayRejectReason.MD_UNSUPPORTED_ENTRY_TYPE, entry, Tag.MD_ENTRY_TYPE, " ".join(entry_types.values())
            )
        wanted.add(entry_types[entry[Tag.MD_ENTRY_TYPE]])
    for tag in UNSUPPORTED_TAGS:
        if tag in fields:
            raise _unsupported(tag)
    for entry in entries:
        validate_instrument(entry)
    return MarketDataRequest(symbols, View(depth, frozenset(wanted)), update_type == b"1")


def validate_instrument(fields: Fields) -> None:
    """Raise RequestRejectedError if the fields have one of _QUALIFIER_TAGS.

    Two values are allowed: zero in any of these tags, and the venue's own ID in TradingSessionID(336).
    """
    for tag in _QUALIFIER_TAGS:
        is_own_session = tag == Tag.TRADING_SESSION_ID and fields.get(tag) == TRADING_SESSION_ID
        if tag in fields and not ZERO.fullmatch(fields[tag]) and not is_own_session:
            raise _unsupported(tag)


def validate_session_request(fields: Fields) -> None:
    """Raise RequestRejectedError if a TradingSessionStatusRequest selects anything but the venue's trading session."""
    if fields.get(Tag.TRADING_SESSION_ID, TRADING_SESSION_ID) != TRADING_SESSION_ID:
        raise _unsupported(Tag.TRADING_SESSION_ID)
    for tag in (Tag.TRADING_SESSION_SUB_ID, Tag.MARKET_SEGMENT_ID, Tag.MARKET_ID):
        if tag in fields:
            raise _unsupported(tag)


def parse_symbol(fields: Fields, listed: Collection[str]) -> str:
    """Return the Symbol(55) of a message or group entry. Raises RequestRejectedError unless it is in `listed`."""
    symbol = fields.get(Tag.SYMBOL, b"").decode("latin-1")
    if symbol not in listed:
        detail = printable_value(fields, Tag.SYMBOL) or "absent"
        raise RequestRejectedError(GatewayRejectReason.MD_UNKNOWN_SYMBOL.format(detail=detail))
    return symbol


def _unsupported(tag: bytes) -> RequestRejectedError:
    return RequestRejectedError(GatewayRejectReason.MD_UNSUPPORTED_TAG.format(detail=f"omit tag {tag.decode()}"))


def _invalid(code: GatewayRejectReason, fields: Fields, tag: bytes, allowed: str) -> RequestRejectedError:
    return RequestRejectedError(code.format(detail=f"{printable_value(fields, tag) or 'absent'}; allowed: {allowed}"))
