"""Publishes price bands and the ends of auctions on the tape (decision 277).

Any code that may change a band or an auction's end adds the symbol to `Market.changed_bands`. The changes are published
at the end of the same input record, so readers always know the values that apply to the next input. Between inputs, the
published values thus equal the current ones, and a snapshot need not store them.
"""

from exchange.matching.instrument import TradedInstrument
from exchange.matching.market import Market
from exchange.matching.order_types import ACCEPTED
from exchange.matching.price_band import ORDINARY, WIDE, PublishedBand
from exchange.matching.tape_writer import TapeWriter
from exchange.records.codec import MAX_INT
from exchange.records.trading.bands import AuctionEnd, Band, BandRejects


def publish_bands(market: Market, tape: TapeWriter) -> None:
    """Write a BandSet for each instrument whose band or auction end has changed.

    A band in the state ORDINARY moves with each trade. Such a move needs no record, because readers derive it from the
    trade.
    """
    # Sort the symbols, so that all replicas write the same output. A replica that has restored a snapshot may have
    # added them in another order.
    for symbol in sorted(market.changed_bands):
        instrument = market.instruments[symbol]
        band, current = instrument.band, describe_band(market, instrument)
        if band.must_republish or current != band.published:
            band.published, band.must_republish = current, False
            if market.rules.publishes_band:
                public, auction_end = current
                tape.write_band(symbol, public and public.follow(band.center or 0), auction_end)
    market.changed_bands.clear()


def describe_band(market: Market, instrument: TradedInstrument) -> PublishedBand:
    """Return the band and the auction end to publish.

    For a band in the state ORDINARY, both limits are returned as 0. Each trade moves such a band, and that must not
    count as a change to publish. `publish_bands` fills in the limits.
    """
    if not market.rules.publishes_band or instrument.phase not in ACCEPTED:
        return None, None
    auction_end = None if instrument.auction is None else _find_auction_end(market, instrument)
    band, units, max_price = instrument.band, instrument.units, instrument.max_price
    if band.width_bps is None or (band.state is WIDE and instrument.reference.price is None):
        return None, auction_end
    rejects = BandRejects.THROUGH if band.state is WIDE else BandRejects.OUTSIDE
    if band.has_volatility_auctions:
        rejects = BandRejects.NOTHING
    if band.state is ORDINARY:
        return Band(units, 0, 0, rejects, band.width_bps, max_price), auction_end
    highest = min(band.highest, max_price or MAX_INT)
    return Band(units, band.lowest, highest, rejects, None, max_price), auction_end


def _find_auction_end(market: Market, instrument: TradedInstrument) -> AuctionEnd | None:
    auction = instrument.auction
    if auction is None or auction.end is None:
        return None
    # A scheduled transition or the contract's closing time can end the auction before its time limit. Publish the
    # earliest of these three times, so that members do not count on time that they do not have.
    transition = MAX_INT if market.schedule is None else market.schedule.period.end
    time = min(auction.end, transition, instrument.terms.closes_at or MAX_INT)
    return AuctionEnd(time, is_extended=auction.is_extended)
