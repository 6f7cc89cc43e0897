"""Volatility auctions: an order that could trade outside the price band starts an auction instead."""

from exchange.records.codec import MAX_INT
from exchange.records.trading.phases import TradingPhase
from exchange.symbol_partition.book.instrument import Instrument
from exchange.symbol_partition.book.order_book import BookSide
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


def interrupt_if_crossing(instrument: Instrument, opposite: BookSide, limit: int | None, tape: TapeWriter) -> None:
    """Start a volatility auction if only the band has kept an order with this limit from trading further."""
    best = opposite.best()
    if best is not None and (limit is None or opposite.sign * best >= opposite.sign * limit):
        assert instrument.volatility_auction_s is not None
        end = min(tape.now + instrument.volatility_auction_s * SECOND, MAX_INT)
        instrument.enter_phase(TradingPhase.VOLATILITY_AUCTION, end)
        tape.write_phase(instrument)
