"""The uncross and the indicative price of one instrument (docs/members/rules.md, auctions)."""

from ordinal.exchange.matching.auction_price import AuctionPrice, Interest, find_auction_price
from ordinal.exchange.matching.book.instrument import Instrument
from ordinal.exchange.matching.book.order_book import BookSide, Order
from ordinal.exchange.matching.executor import Executor
from ordinal.exchange.matching.market import Market
from ordinal.exchange.matching.order_rules import AT_THE_CLOSE, AT_THE_OPENING, MARKET
from ordinal.exchange.matching.tape_writer import TapeWriter
from ordinal.exchange.matching.volatility import update_bars
from ordinal.exchange.records.trading.cancel_reasons import CancelReason


def uncross(market: Market, instrument: Instrument, executor: Executor) -> int | None:
    """Execute the collected orders and cancel those that cannot rest. Return the price, or None if nothing traded."""
    book, waiting = instrument.book, instrument.waiting
    outcome, has_two_parties = _find_outcome(instrument), False
    if outcome is not None:
        price, volume, _ = outcome
        while volume:
            buy = waiting.market_buys.first() or book.bids.first()
            sell = waiting.market_sells.first() or book.asks.first()
            assert buy is not None and sell is not None
            lots = min(buy.leaves, sell.leaves)
            executor.trade_in_auction(instrument, buy, sell, price, lots)
            has_two_parties |= buy.participant != sell.participant
            volume -= lots
    update_bars(market, instrument, has_two_parties)
    for order in _list_collected(instrument):
        executor.cancel(order, CancelReason.AUCTION_REMAINDER)
    instrument.has_auction_orders = False
    return None if outcome is None else outcome.price


def cancel_collected(instrument: Instrument, time_in_force: int, executor: Executor) -> None:
    """Cancel the at-the-opening or at-the-close orders that were collected for an auction that had no uncross."""
    for order in _list_collected(instrument):
        if order.attributes.time_in_force == time_in_force:
            executor.cancel(order, CancelReason.AUCTION_REMAINDER)


def indicate(instrument: Instrument, tape: TapeWriter) -> None:
    """Publish the indicative price of an instrument in an auction, if it has changed."""
    auction, waiting = instrument.auction, instrument.waiting
    sides = instrument.book.bids, instrument.book.asks, waiting.market_buys, waiting.market_sells
    if auction is None or not any(side.is_changed for side in sides):
        return
    for side in sides:
        side.is_changed = False
    if (outcome := _find_outcome(instrument)) != auction.indicated:
        auction.indicated = outcome
        tape.write_indicated(instrument.symbol, outcome)


def _find_outcome(instrument: Instrument) -> AuctionPrice | None:
    book, waiting = instrument.book, instrument.waiting
    market_buys, market_sells = _count_lots(waiting.market_buys), _count_lots(waiting.market_sells)
    # A level beyond the best opposite price has no volume, unless the opposite side has market orders.
    bids = _collect_levels(book.bids, book.asks.best(), market_sells > 0)
    asks = _collect_levels(book.asks, book.bids.best(), market_buys > 0)
    reference = instrument.last_trade_price or instrument.reference_price
    return find_auction_price(Interest(market_buys, bids), Interest(market_sells, asks), reference)


def _collect_levels(side: BookSide, best_opposite: int | None, takes_all: bool) -> dict[int, int]:
    """Return the lots by price, of all levels or of those that cross the opposite side."""
    levels = {}
    for level in side.levels():
        if not takes_all and (best_opposite is None or side.sign * level.price < side.sign * best_opposite):
            break
        levels[level.price] = level.lots
    return levels


def _count_lots(side: BookSide) -> int:
    return sum(level.lots for level in side.levels())


def _list_collected(instrument: Instrument) -> list[Order]:
    """Return the orders that last only for the auction: those in the book, then the market orders outside it."""
    in_book = [
        order
        for order in (instrument.book.orders() if instrument.has_auction_orders else ())
        if order.attributes.order_type == MARKET or order.attributes.time_in_force in (AT_THE_OPENING, AT_THE_CLOSE)
    ]
    outside = [*instrument.waiting.market_buys.orders(), *instrument.waiting.market_sells.orders()]
    return in_book + sorted(outside, key=lambda order: order.position)
