"""The orders that each trading phase accepts (docs/members/rules.md, accepted orders)."""

from collections.abc import Mapping

from ordinal.exchange.records.trading.order_entry import OrderAttributes, OrderType, TimeInForce
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.exchange.records.trading.trade_tape import TradingPhase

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


def validate_phase(attributes: OrderAttributes, phase: TradingPhase) -> RejectReason | None:
    """Return why the phase does not accept an otherwise valid order, or None."""
    if phase not in ACCEPTED:
        return RejectReason.MARKET_CLOSED if phase is TradingPhase.CLOSED else RejectReason.INSTRUMENT_HALTED
    if attributes.time_in_force not in ACCEPTED[phase][attributes.order_type]:
        return RejectReason.WRONG_PHASE
    options = attributes.options
    if phase is not TradingPhase.CONTINUOUS and options is not None and (options.min_qty or options.post_only):
        return RejectReason.WRONG_PHASE
    return None
