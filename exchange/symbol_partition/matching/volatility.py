"""Volatility auctions: an order that could trade outside the price band starts an auction instead (decision 95)."""

from exchange.records.codec import MAX_INT
from exchange.records.trading.phases import TradingPhase
from exchange.symbol_partition.book.instrument import Instrument, Starter
from exchange.symbol_partition.book.order_book import BookSide, Order
from exchange.symbol_partition.matching.market import Market
from exchange.symbol_partition.matching.tape_writer import TapeWriter

SECOND = 1_000_000_000
"""One second, in nanoseconds."""


def restrict_to_band(instrument: Instrument, opposite: BookSide, limit: int | None) -> int:
    """Return a limit in ticks, no better than `limit`, with which an order trades only within the price band."""
    best, lowest, highest = opposite.best(), instrument.lowest_price, instrument.highest_price
    is_buy = opposite is instrument.book.asks
    if best is not None and not lowest <= best <= highest:
        return 0 if is_buy else MAX_INT + 1  # no order has such a price
    return min(limit or highest, highest) if is_buy else max(limit or lowest, lowest)


def may_start_auction(market: Market, instrument: Instrument, order: Order, now: int) -> bool:
    """Return whether an order would outlast an auction that starts now, and its participant is not barred."""
    options = order.attributes.options
    if options is not None and 0 < options.expire_time <= _find_end(instrument, now):
        return False
    return instrument.barred.get(order.participant) != market.day.find_date(now)


def start_auction(market: Market, instrument: Instrument, order: Order, maker: Order, tape: TapeWriter) -> None:
    """Start a volatility auction, because only the band has kept `order` from trading with `maker`."""
    end = _find_end(instrument, tape.now)
    instrument.enter_phase(TradingPhase.VOLATILITY_AUCTION, end)
    assert instrument.auction is not None
    date, met_own_order = market.day.find_date(tape.now), maker.participant == order.participant
    instrument.auction.starter = Starter(order.participant, order.cl_ord_id, date, met_own_order)
    market.add_deadline(end)
    tape.write_phase(instrument)


def update_bars(market: Market, instrument: Instrument, has_two_parties: bool) -> None:
    """After the trades of an uncross, lift all bars, or bar the participant that interrupted trading for nothing.

    `has_two_parties` is whether any of the trades was between different participants.
    """
    starter = None if instrument.auction is None else instrument.auction.starter
    if has_two_parties:
        instrument.barred.clear()
    elif starter is not None:
        has_stayed = starter.cl_ord_id in market.participants[starter.participant].live
        if starter.met_own_order or not has_stayed:  # otherwise the other side withdrew
            instrument.barred[starter.participant] = starter.date


def _find_end(instrument: Instrument, now: int) -> int:
    assert instrument.volatility_auction_s is not None
    return min(now + instrument.volatility_auction_s * SECOND, MAX_INT)
