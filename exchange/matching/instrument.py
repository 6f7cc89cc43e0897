"""The matcher's state for one instrument, with its price band and price protection (docs/reference/rules.md)."""

from collections.abc import Iterator
from itertools import chain
from typing import NamedTuple

import msgspec

from ordinal.exchange.matching.order_book import Book, BookSide, Order, WaitingOrders
from ordinal.exchange.matching.order_types import AT_THE_CLOSE, STOP
from ordinal.exchange.records.amounts import to_exact
from ordinal.exchange.records.codec import MAX_INT
from ordinal.exchange.records.trading.entities import DEFAULT_QUOTE_ASSET, DEFAULT_QUOTE_SCALE, Instrument, Units
from ordinal.exchange.records.trading.order_entry import BOOK_SIDES, OrderAttributes, Side
from ordinal.exchange.records.trading.phases import TradingPhase
from ordinal.exchange.records.trading.terms import NO_TERMS
from ordinal.runtime.times import UtcNs

_BUY = int(Side.BUY)
_SELL = int(Side.SELL)

BASIS_POINTS = 10_000
"""100%, in basis points."""

NO_RATES = 0, 0


class AuctionPrice(NamedTuple):
    """A price in ticks, with the lots that trade there and the lots left over: positive to buy, negative to sell."""

    price: int
    volume: int
    surplus: int


class Starter(msgspec.Struct, array_like=True, gc=False):
    """The order that caused a volatility auction on the trading day `date`, which is a number YYYYMMDD."""

    participant: str
    position: int
    date: int
    met_own_order: bool
    """Whether the order that it met was the same participant's."""
    was_replaced: bool = False


class Auction(msgspec.Struct, gc=False):
    """An auction in progress. `end` is its time limit, and `indicated` its last published price."""

    end: UtcNs | None = None
    indicated: AuctionPrice | None = None
    starter: Starter | None = None


class TradedInstrument:
    """One instrument of the partition with its book."""

    __slots__ = (
        "auction",
        "band_center",
        "band_start",
        "barred",
        "base_asset",
        "book",
        "fee_rates",
        "has_auction_orders",
        "has_ended",
        "has_stops",
        "has_symmetric_fees",
        "highest_price",
        "last_trade_price",
        "lot_quantity",
        "lowest_price",
        "max_order_qty",
        "max_position",
        "max_price",
        "min_notional",
        "open_interest",
        "phase",
        "price_band",
        "prices_start",
        "protection",
        "protection_bps",
        "quote_asset",
        "quote_scale",
        "reference_price",
        "sides",
        "symbol",
        "terms",
        "units",
        "volatility_auction_s",
        "waiting",
    )

    def __init__(self, symbol: str, units: Units, max_order_qty: int, price_band: int | None) -> None:
        self.symbol = symbol
        self.base_asset, self.quote_asset = symbol, DEFAULT_QUOTE_ASSET
        self.quote_scale = DEFAULT_QUOTE_SCALE
        self.fee_rates = NO_RATES
        """The maker's and the taker's rate, unless a participant has its own."""
        self.has_symmetric_fees = False
        self.units = units
        self.max_order_qty = max_order_qty
        """In lots."""
        self.lot_quantity = find_lot_quantity(units)
        """One lot, as an exact quantity."""
        self.max_position: int | None = None
        """In lots."""
        self.max_price: int | None = None
        """In ticks. None unless this is a collateralized contract."""
        self.terms = NO_TERMS
        self.open_interest: str | None = None
        """As last published, in decimal text. None if it is not known, or if this is no contract."""
        self.has_ended = False
        """Whether the terms forbid trading. The instrument then has no orders, and is closed or halted."""
        self.price_band = price_band
        """In basis points of the last trade price; None for no band."""
        self.band_center: int | None
        """In ticks. None if there is no band, or no trade since listing or resumption."""
        self.last_trade_price: int | None = None
        """In ticks. None until the first trade since the instrument was listed or its units or assets changed."""
        self.prices_start = 0
        """The position from which trades count for `last_trade_price`."""
        self.band_start: int
        """The position from which trades count for `band_center`."""
        self.protection: int | None = None
        """The distance of price protection, in ticks."""
        self.protection_bps: int | None = None
        """Or that distance in basis points: of `max_price` if there is one, and else of the order's starting price."""
        self.reference_price: int | None = None
        """The configured reference price, in ticks."""
        self.volatility_auction_s: int | None = None
        self.barred: dict[str, int] = {}
        """The trading day, as YYYYMMDD, on which a participant may start no further volatility auction."""
        self.min_notional: tuple[int, int] | None = None
        """In the quote asset, as (mantissa, decimals)."""
        self.waiting = WaitingOrders()
        self.has_stops = False
        """False only if no stop has yet to execute. Derived, for speed."""
        self.lowest_price: int
        self.highest_price: int
        """The lowest and the highest limit price that the band allows now, in ticks."""
        self.lift_band(0)
        self.phase = TradingPhase.CONTINUOUS
        self.auction: Auction | None = None
        """None unless the phase is an auction."""
        self.has_auction_orders = False
        """False only if the book holds no market, at-the-opening or at-the-close order. Derived, for speed."""
        self.book = book = Book()
        sides = {_BUY: (book.bids, book.asks), _SELL: (book.asks, book.bids)}
        self.sides = {side: sides[book_side] for side, book_side in BOOK_SIDES.items()}
        """Maps an order's side to (the book side it rests on, the book side it matches against)."""

    @property
    def queues(self) -> tuple[BookSide, ...]:
        """Every place in which a live order can be: the two sides of the book, and the queues outside it."""
        return self.book.bids, self.book.asks, *self.waiting.queues

    def orders(self) -> Iterator[Order]:
        """Iterate over all live orders: the bids and the asks in price-time priority, then the others by OrderID."""
        return chain(self.book.orders(), self.waiting.orders())

    def apply_listing(self, listing: Instrument, position: int) -> None:
        """Take the settings of the listing at a position. Before a change of units, empty the book and clear prices."""
        self.units, self.max_order_qty = listing.units, listing.max_order_qty
        self.lot_quantity = find_lot_quantity(self.units)
        self.max_price, self.max_position = listing.max_price_ticks, listing.max_position_lots
        self.base_asset, self.quote_asset = listing.base_asset, listing.quote_asset
        self.min_notional, self.fee_rates = listing.min_value, listing.fee_rates
        self.protection, self.reference_price = listing.protection_ticks, listing.reference_ticks
        self.protection_bps, self.has_symmetric_fees = listing.protection_bps, listing.fee_basis == "symmetric"
        self.book.bids.is_changed = True  # the reference price affects the indicative price
        self.price_band, self.volatility_auction_s = listing.price_band_bps, listing.volatility_auction_s
        if self.price_band is None or self.band_center is None:
            self.lift_band(position)
        else:
            self.move_band(self.band_center)

    def enter_phase(self, phase: TradingPhase, end: UtcNs | None = None) -> None:
        """Change the trading phase, but no order. `end` is the time limit of an auction."""
        self.phase = phase
        self.auction = Auction(end) if phase.is_auction else None
        self.has_auction_orders |= phase in (TradingPhase.OPENING_AUCTION, TradingPhase.CLOSING_AUCTION)
        self.book.bids.is_changed = True  # a new auction has published no indicative price

    def move_band(self, price: int) -> None:
        """Center the price band on the last trade price."""
        assert self.price_band is not None
        width = price * self.price_band // BASIS_POINTS or 1  # at least one tick, so that a low price can move
        self.band_center = price
        self.lowest_price = max(1, price - width)
        self.highest_price = min(MAX_INT, price + width)

    def is_through_band(self, order: Order) -> bool:
        """Return whether an order is a bid above the band or an offer below it."""
        price = order.attributes.price
        if price is None:
            return False
        return price > self.highest_price if order.attributes.side is Side.BUY else price < self.lowest_price

    def restate_last_trade(self, cause: int, price: int | None) -> None:
        """Set the prices that follow from the last trade that stands, given its cause and its price, or None."""
        self.last_trade_price = price if cause >= self.prices_start else None
        if price is not None and self.price_band is not None and cause >= self.band_start:
            self.move_band(price)
        else:
            self.lift_band(self.band_start)
        self.book.bids.is_changed = True  # the last trade price affects the indicative price

    def clear_prices(self, position: int) -> None:
        """Disregard the trades before a position, so that there is no last trade price and no band."""
        self.last_trade_price, self.prices_start = None, position
        self.lift_band(position)

    def lift_band(self, position: int) -> None:
        """Allow any price until there is a trade at or after a position."""
        self.band_center, self.band_start = None, position
        self.lowest_price = 1
        self.highest_price = MAX_INT


def find_lot_quantity(units: Units) -> int:
    """Return one lot as an exact quantity."""
    _, _, lot_mantissa, lot_decimals = units
    return to_exact(lot_mantissa, lot_decimals)


def find_price_bound(attributes: OrderAttributes, instrument: TradedInstrument) -> int | None:
    """Return the bound in ticks of a market or stop order that enters now, or None if it has none.

    A triggered stop gets no new bound. It keeps the one, if any, at which it has reserved credit.
    """
    side, options = attributes.side, attributes.options
    if options is not None and options.stop_price:
        return _protect(options.stop_price, side, instrument) if attributes.order_type == STOP else None
    meets_book = instrument.phase is TradingPhase.CONTINUOUS and attributes.time_in_force != AT_THE_CLOSE
    _, opposite = instrument.sides[side]
    start = opposite.best() if meets_book else None
    # The best price may be that of a lone, absurd order. One small trade can move the reference price. So the one that
    # is better for the order counts, and neither alone can loosen the bound.
    if instrument.protection_bps is not None and (reference := _find_reference(instrument)):
        start = (min if side is Side.BUY else max)(start or reference, reference)
    return _protect(start, side, instrument)


def find_market_limit(attributes: OrderAttributes, instrument: TradedInstrument) -> int | None:
    """Return the best opposite price in ticks, or None if there is none within the order's price bound."""
    _, opposite = instrument.sides[attributes.side]
    best = opposite.best()
    return best if best is not None and opposite.is_within(best, find_price_bound(attributes, instrument)) else None


def _find_reference(instrument: TradedInstrument) -> int:
    """Return the reference price in ticks, or else the middle of a contract's prices, or else 0."""
    return instrument.last_trade_price or instrument.reference_price or (instrument.max_price or 0) // 2


def _protect(price: int | None, side: Side, instrument: TradedInstrument) -> int | None:
    if price is None:
        return None
    distance = instrument.protection
    if instrument.protection_bps is not None:
        distance = (instrument.max_price or price) * instrument.protection_bps // BASIS_POINTS or 1
    if distance is None:
        return None
    if side is Side.BUY:
        return min(instrument.max_price or MAX_INT, price + distance)
    return max(1, price - distance)
