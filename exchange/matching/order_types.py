"""The order types and times in force, and the phases that accept them (docs/reference/rules.md, accepted orders)."""

from collections.abc import Mapping

from exchange.records.trading.order_entry import (
    OrderAttributes,
    OrderType,
    TimeInForce,
)
from exchange.records.trading.phases import TradingPhase

# Module globals, because looking up an enum member on its class is slow.
MARKET = int(OrderType.MARKET)
LIMIT = int(OrderType.LIMIT)
STOP = int(OrderType.STOP)
STOP_LIMIT = int(OrderType.STOP_LIMIT)
MARKET_TO_LIMIT = int(OrderType.MARKET_TO_LIMIT)
DAY = int(TimeInForce.DAY)
GOOD_TILL_CANCEL = int(TimeInForce.GOOD_TILL_CANCEL)
IMMEDIATE_OR_CANCEL = int(TimeInForce.IMMEDIATE_OR_CANCEL)
FILL_OR_KILL = int(TimeInForce.FILL_OR_KILL)
GOOD_TILL_DATE = int(TimeInForce.GOOD_TILL_DATE)
AT_THE_OPENING = int(TimeInForce.AT_THE_OPENING)
AT_THE_CLOSE = int(TimeInForce.AT_THE_CLOSE)

LIMIT_TYPES = (LIMIT, STOP_LIMIT)
STOP_TYPES = (STOP, STOP_LIMIT)
OVERNIGHT = (GOOD_TILL_CANCEL, GOOD_TILL_DATE)
"""The times in force that outlast the trading day."""

RESTING = frozenset({TimeInForce.DAY, TimeInForce.GOOD_TILL_CANCEL, TimeInForce.GOOD_TILL_DATE})
IMMEDIATE = frozenset({TimeInForce.IMMEDIATE_OR_CANCEL, TimeInForce.FILL_OR_KILL})
_OPENING = frozenset({TimeInForce.AT_THE_OPENING})
_CLOSE = frozenset({TimeInForce.AT_THE_CLOSE})

_Row = Mapping[int, frozenset[int]]

_AUCTION: _Row = {
    OrderType.MARKET: RESTING | _CLOSE,
    OrderType.LIMIT: RESTING | _CLOSE,
    OrderType.STOP: RESTING,
    OrderType.STOP_LIMIT: RESTING,
    OrderType.MARKET_TO_LIMIT: frozenset(),
}

ACCEPTED: Mapping[TradingPhase, _Row] = {
    TradingPhase.CONTINUOUS: {
        OrderType.MARKET: RESTING | IMMEDIATE | _CLOSE,
        OrderType.LIMIT: RESTING | IMMEDIATE | _CLOSE,
        OrderType.STOP: RESTING | IMMEDIATE,
        OrderType.STOP_LIMIT: RESTING | IMMEDIATE,
        OrderType.MARKET_TO_LIMIT: RESTING | IMMEDIATE,
    },
    TradingPhase.OPENING_AUCTION: {
        **_AUCTION,
        OrderType.MARKET: RESTING | _OPENING | _CLOSE,
        OrderType.LIMIT: RESTING | _OPENING | _CLOSE,
    },
    TradingPhase.REOPENING_AUCTION: _AUCTION,
    TradingPhase.VOLATILITY_AUCTION: _AUCTION,
    TradingPhase.CLOSING_AUCTION: _AUCTION,
}
"""The accepted times in force, by phase and order type. The other phases accept no orders."""

TIMES_IN_FORCE: _Row = {
    int(order_type): frozenset(int(each) for row in ACCEPTED.values() for each in row[order_type])
    for order_type in OrderType
}
"""The times in force that at least one phase accepts, by order type."""


def find_minimum(attributes: OrderAttributes) -> int:
    """Return how many lots an order must trade on entry in order to trade at all.

    For a FOK order, that is its whole quantity. For any other order, it is its MinQty, or 0 if it has none.
    """
    if attributes.time_in_force == FILL_OR_KILL:
        return attributes.quantity
    return 0 if attributes.options is None else attributes.options.min_qty
