"""Volatility auctions: an order that could trade outside the price band starts an auction instead (decision 95).

An auction stops continuous trading for everyone. So an order may start one only if it can stay until the uncross. The
order can still be canceled, because the kill switch and cancel on disconnect must always work. A member could abuse
this by starting an auction and then withdrawing its order. Such a member can be **barred** from starting another one in
that instrument on that day (see `update_bars`).

An instrument with volatility auctions accepts any limit price, so an auction can reach a price far outside the band.
That is either news or a mistake, and only the members know which. The auction is therefore extended, to let them
respond. It is extended only once, so that a real move gets through and no member can keep the market from opening.
"""

from exchange.matching.instrument import Auction, Starter, TradedInstrument
from exchange.matching.market import Market
from exchange.matching.order_book import ABOVE_ALL_PRICES, BELOW_ALL_PRICES, BookSide, Order
from exchange.matching.order_types import OVERNIGHT
from exchange.matching.tape_writer import TapeWriter
from exchange.records.codec import MAX_INT
from exchange.records.trading.phases import TradingPhase
from exchange.runtime.times import MILLISECOND_NS, SECOND_NS, UtcNs


def restrict_to_band(instrument: TradedInstrument, opposite: BookSide, limit: int | None) -> int:
    """Return `limit`, in ticks, tightened so that an order trades only within the price band.

    If the best opposite price is outside the band, return a limit that matches nothing.
    """
    best, lowest, highest = opposite.best(), instrument.band.lowest, instrument.band.highest
    is_buy = opposite is instrument.book.asks
    if best is not None and not lowest <= best <= highest:
        return BELOW_ALL_PRICES if is_buy else ABOVE_ALL_PRICES
    return min(limit or highest, highest) if is_buy else max(limit or lowest, lowest)


def is_barred(market: Market, instrument: TradedInstrument, order: Order, now: UtcNs) -> bool:
    """Return whether the order's participant is barred from starting a volatility auction in the instrument today."""
    date = instrument.barred.get(order.participant)
    return date is not None and date == market.day.find_date(now)


def may_start_auction(market: Market, instrument: TradedInstrument, order: Order, now: UtcNs) -> bool:
    """Return whether an order may start a volatility auction.

    Its participant must not be barred, and the order must not expire before the uncross.
    """
    return not is_barred(market, instrument, order, now) and _outlasts_auction(market, instrument, order, now)


def start_auction(market: Market, instrument: TradedInstrument, order: Order, maker: Order, tape: TapeWriter) -> None:
    """Start a volatility auction. Call this when `order` would have traded with `maker` if there were no band."""
    end = _find_end(instrument, tape.now)
    date, met_own_order = market.day.find_date(tape.now), maker.participant == order.participant
    # Record which order is to blame for the auction. Normally that is the incoming order. But blame the resting order
    # if it is priced through the band, because then even a normally priced order starts an auction.
    cause = maker if instrument.band.is_crossed_by(maker) else order
    instrument.enter_phase(TradingPhase.VOLATILITY_AUCTION, end)
    assert instrument.auction is not None
    instrument.auction.starter = Starter(cause.participant, cause.position, date, met_own_order)
    market.add_deadline(end)
    tape.write_phase(instrument)


def extend_auction(market: Market, instrument: TradedInstrument, next_phase: TradingPhase, tape: TapeWriter) -> bool:
    """Extend an auction, and so postpone its uncross and the change to `next_phase`. Return whether it was extended.

    If no auction is in progress, start a volatility auction. Do nothing if the auction has been extended before, or if
    no time is left for an extension.
    """
    auction, end = instrument.auction or Auction(), _find_extension_end(market, instrument, tape.now)
    if auction.is_extended or end <= tape.now:
        return False
    # If an auction is in progress, such as the opening auction, stay in its phase. The phase decides what happens to
    # at-the-opening and at-the-close orders. If no auction is in progress, start a volatility auction.
    instrument.enter_phase(instrument.phase if instrument.phase.is_auction else TradingPhase.VOLATILITY_AUCTION, end)
    instrument.auction = Auction(end, starter=auction.starter, next_phase=next_phase)
    market.add_deadline(end)
    tape.write_phase(instrument)
    return True


def restart_extensions(market: Market, now: UtcNs) -> None:
    """Restart the time of each extended auction after an outage, because members could not respond during it."""
    for instrument in market.instruments.values():
        auction = instrument.auction
        if auction is not None and auction.is_extended and instrument.volatility_auction_s:
            auction.end = max(auction.end or 0, _find_extension_end(market, instrument, now))
    market.note_auction_ends()


def _find_extension_end(market: Market, instrument: TradedInstrument, now: UtcNs) -> UtcNs:
    # End the extension at least two clock ticks before the day end and the contract's closing time. If the same tick
    # ended both the auction and the day, the orders would expire first, and miss the uncross.
    margin_ns = 2 * market.connections.tick_interval_ms * MILLISECOND_NS
    deadlines = market.day.next_end, instrument.terms.closes_at
    return min([_find_end(instrument, now), *(it - margin_ns for it in deadlines if it is not None)])


def note_replace(auction: Auction, order: Order) -> None:
    """Note if a replace changes the order that caused the auction. `update_bars` treats that as a withdrawal."""
    if auction.starter and auction.starter.position == order.position:
        auction.starter.was_replaced = True


def update_bars(market: Market, instrument: TradedInstrument, has_two_parties: bool) -> None:
    """Update the barred participants after the trades of an uncross.

    `has_two_parties` says whether any trade was between different participants. If so, all the instrument's bars are
    lifted. If not, the auction was pointless. The participant that caused it is then barred if its order is no longer
    live or was replaced, or if the order on the other side was also its own.
    """
    if has_two_parties:
        instrument.barred.clear()
    elif instrument.auction is not None and (starter := instrument.auction.starter) is not None:
        is_live = starter.position in market.participants[starter.participant].live_positions
        # If none of these holds, the participant is not to blame: the other side must have withdrawn.
        if starter.met_own_order or starter.was_replaced or not is_live:
            instrument.barred[starter.participant] = starter.date


def _outlasts_auction(market: Market, instrument: TradedInstrument, order: Order, now: UtcNs) -> bool:
    """Return whether an order would stay live until the uncross of a volatility auction that starts now."""
    options, end = order.attributes.options, _find_end(instrument, now)
    if instrument.terms.forbids_trading(end):  # the closing time cancels every order, without an uncross
        return False
    if options is not None and options.expire_time:
        return end < options.expire_time
    # A scheduled transition, such as the close, may end the auction sooner. The order need only last until then.
    if market.schedule is not None:
        end = min(end, market.schedule.period.end)
    if options is not None and options.expire_date:
        return market.day.find_date(end) <= options.expire_date
    return order.attributes.time_in_force in OVERNIGHT or market.day.next_end is None or end < market.day.next_end


def _find_end(instrument: TradedInstrument, now: UtcNs) -> UtcNs:
    assert instrument.volatility_auction_s is not None
    return min(now + instrument.volatility_auction_s * SECOND_NS, MAX_INT)
