"""Checks that no stop trades beyond its price protection, and that no order costs more than `max_notional`.

The cost of an order is counted from its last replace, and only if its participant has had no position since its entry
that the order could close. The reference matcher checks the rules for closing orders. Neither setting changes in a run.
"""

from collections import Counter
from fractions import Fraction

from exchange.records.trading.entities import Instrument
from exchange.records.trading.order_entry import OrderType, Side
from exchange.records.trading.trade_tape import OrderAccepted, OrderReplaced, Trade, TradeAmended, TradeHalf
from tests.simulation.checkers.close_outs import is_close_out
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.payments import CountedPositions, ListedTerms, read_quantity, read_value


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first fill that goes beyond an order's bound, its limit or its prevention."""
    for partition in evidence.symbol_partitions():
        terms, positions, costs = ListedTerms(), CountedPositions({}), Counter[int]()
        opening: dict[int, OrderAccepted] = {}
        for _, record in evidence.list_events(partition):
            terms.apply(record)
            if isinstance(record, OrderAccepted) and not is_close_out(record):
                opening[record.order_position] = record
            elif isinstance(record, OrderReplaced):
                del costs[record.order_position]
            elif isinstance(record, Trade | TradeAmended):
                opening = {key: order for key, order in opening.items() if not _can_close(order, positions)}
            if isinstance(record, TradeAmended):
                positions.add_amendment(record)
            elif isinstance(record, Trade):
                positions.add_trade(record)
                instrument = terms.instruments[record.symbol]
                if record.maker.participant == record.taker.participant:
                    mode = terms.participants[record.taker.participant].self_trade_prevention
                    assert mode in (None, "off"), f"self-trade despite {mode}: {record}"
                for half in (record.maker, record.taker):
                    _check_stop(instrument, record, half)
                    costs[half.order_position] += _find_cost(instrument, record, half)
                    limit = terms.participants[half.participant].max_notional
                    if limit is not None and half.order_position in opening:
                        assert costs[half.order_position] <= Fraction(limit), f"beyond max_notional: {record}"


def _can_close(order: OrderAccepted, positions: CountedPositions) -> bool:
    position = positions.net[order.participant, order.attributes.symbol]
    return position < 0 if order.attributes.side == Side.BUY else position > 0


def _find_cost(instrument: Instrument, trade: Trade, half: TradeHalf) -> Fraction:
    if half.attributes.side == Side.BUY:
        return read_value(trade)
    if instrument.max_price is None:
        return Fraction()
    return Fraction(instrument.max_price) * read_quantity(trade) - read_value(trade)


def _check_stop(instrument: Instrument, trade: Trade, half: TradeHalf) -> None:
    order, text, tick = half.attributes, instrument.price_protection, Fraction(instrument.tick)
    if text is None or order.order_type != OrderType.MARKET or order.options is None or not order.options.stop_price:
        return
    distance = Fraction(text.removesuffix("%"))
    if text.endswith("%"):
        distance = max(tick, distance / 100 * Fraction(instrument.max_price or order.options.stop_price * tick))
    slippage = (trade.price - order.options.stop_price) * tick * (1 if order.side == Side.BUY else -1)
    assert slippage <= distance, f"beyond the protection of a stop: {trade}"
