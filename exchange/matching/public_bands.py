"""Publishes price bands and the ends of auctions on the tape (decision 277).

Whatever may change them adds its symbol to `Market.changed_bands`. They are published at the end of the same input, so
readers always know those that apply to the next one. A snapshot therefore need not store what has been published.
"""

from exchange.matching.instrument import PublishedBand, TradedInstrument
from exchange.matching.market import Market
from exchange.matching.order_types import ACCEPTED
from exchange.matching.tape_writer import TapeWriter
from exchange.records.codec import MAX_INT
from exchange.records.trading.bands import AuctionEnd, Band, BandRejects
from exchange.records.trading.rules import Rules


def publish_bands(market: Market, tape: TapeWriter) -> None:
    """Write a BandSet for each instrument whose band or auction end its readers could not derive."""
    for symbol in sorted(market.changed_bands):  # the order in which they were added can depend on a restore
        instrument = market.instruments[symbol]
        current = describe_band(market, instrument)
        if current != instrument.published_band:
            instrument.published_band = current
            if market.rules >= Rules.RELEASE_2_0:
                band, auction_end = current
                tape.write_band(symbol, band and band.follow(instrument.band_center or 0), auction_end)
    market.changed_bands.clear()


def describe_band(market: Market, instrument: TradedInstrument) -> PublishedBand:
    """Return the band and the auction end to publish.

    A band that follows trades has the limits 0 here, so that a trade alone does not count as a change.
    """
    if market.rules < Rules.RELEASE_2_0 or instrument.phase not in ACCEPTED:
        return None, None
    auction_end = None if instrument.auction is None else _find_auction_end(market, instrument)
    if instrument.price_band is None or (instrument.is_band_wide and instrument.reference_price is None):
        return None, auction_end
    is_wide, units, max_price = instrument.is_band_wide, instrument.units, instrument.max_price
    rejects = BandRejects.THROUGH if is_wide else BandRejects.OUTSIDE
    if instrument.volatility_auction_s:
        rejects = BandRejects.NOTHING
    if not is_wide and not instrument.is_band_held:
        return Band(units, 0, 0, rejects, instrument.price_band, max_price), auction_end
    highest = min(instrument.highest_price, max_price or MAX_INT)
    return Band(units, instrument.lowest_price, highest, rejects, None, max_price), auction_end


def _find_auction_end(market: Market, instrument: TradedInstrument) -> AuctionEnd | None:
    auction = instrument.auction
    if auction is None or auction.end is None:
        return None
    # A member that waited for the time limit would be too late if one of these ended the auction first.
    transition = MAX_INT if market.schedule is None else market.schedule.period.end
    time = min(auction.end, transition, instrument.terms.closes_at or MAX_INT)
    return AuctionEnd(time, is_extended=auction.next_phase is not None)
