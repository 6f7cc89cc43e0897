"""The worst price at which an order without a limit price may trade (docs/members/rules.md, price protection)."""

from ordinal.exchange.matching.book.instrument import Instrument
from ordinal.exchange.matching.order_rules import AT_THE_CLOSE, STOP
from ordinal.exchange.records.codec import MAX_INT
from ordinal.exchange.records.trading.order_entry import OrderAttributes, Side
from ordinal.exchange.records.trading.trade_tape import TradingPhase


def find_price_bound(attributes: OrderAttributes, instrument: Instrument, is_credit_checked: bool) -> int | None:
    """Return the bound in ticks of a market or stop order that enters now, or None if it has none."""
    side = attributes.side
    if attributes.order_type == STOP:
        assert attributes.options is not None
        return _protect(attributes.options.stop_price, side, instrument)
    if instrument.phase is not TradingPhase.CONTINUOUS or attributes.time_in_force == AT_THE_CLOSE:
        return None
    bound = _protect(instrument.sides[side][1].best(), side, instrument)
    edge = instrument.band_limit(side) if is_credit_checked else None
    if bound is None or edge is None:
        return bound or edge
    return min(bound, edge) if side is Side.BUY else max(bound, edge)


def _protect(price: int | None, side: Side, instrument: Instrument) -> int | None:
    if price is None or instrument.protection is None:
        return None
    return min(MAX_INT, price + instrument.protection) if side is Side.BUY else max(1, price - instrument.protection)
