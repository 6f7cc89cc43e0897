"""The matcher's state for one instrument, with its price band and price protection (docs/reference/rules.md).

The band, price protection and auctions all measure from one **reference price**. That is the last trade price, unless
the operator has set `reference_price` since. The operator's price lasts until a trade confirms it, so that a trade with
a forgotten order at the old price does not undo it.

The band has two widths. The **ordinary band** applies while trades keep the reference price current. The **wide band**
applies when the market may have moved without a trade: in an auction, and until the first trade after a listing, a halt
or a new `reference_price`. It lets an ordinary gap pass, but still stops a mistyped price.

With volatility auctions, the band limits trades. It is then **held** while an order and the stops that it triggers
execute. If each of their trades moved it, a cascade of small steps could go any distance without an auction.

Under the rules before release 1.5, the wide band allows any price, and the band is never held.
"""

from collections.abc import Iterator
from itertools import chain
from typing import NamedTuple

import msgspec

from exchange.matching.order_book import Book, BookSide, Order, WaitingOrders
from exchange.matching.order_types import AT_THE_CLOSE, STOP
from exchange.records.amounts import to_exact
from exchange.records.codec import MAX_INT
from exchange.records.trading.bands import BASIS_POINTS, AuctionEnd, Band, find_limits
from exchange.records.trading.entities import DEFAULT_QUOTE_ASSET, DEFAULT_QUOTE_SCALE, Instrument, Units
from exchange.records.trading.order_entry import BOOK_SIDES, OrderAttributes, Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.rules import LATEST_RULES, Rules
from exchange.records.trading.terms import NO_TERMS
from exchange.runtime.times import UtcNs

_BUY = int(Side.BUY)
_SELL = int(Side.SELL)

WIDE_BAND_FACTOR = 4
"""The width of the wide band, as a multiple of the ordinary one."""

ANY_PRICE = 1, MAX_INT
"""The lowest and the highest price, in ticks, where there is no band."""

NO_RATES = 0, 0

PublishedBand = tuple[Band | None, AuctionEnd | None]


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
    next_phase: TradingPhase | None = None
    """The phase that follows if the auction has been extended, and otherwise None."""


class TradedInstrument:
    """One instrument of the partition with its book."""

    __slots__ = (
        "auction",
        "band_center",
        "band_start",
        "barred",
        "base_asset",
        "book",
        "changed_bands",
        "confirmed_at",
        "fee_rates",
        "has_auction_orders",
        "has_ended",
        "has_symmetric_fees",
        "highest_price",
        "is_band_held",
        "last_trade_price",
        "lot_quantity",
        "lowest_price",
        "max_order_qty",
        "max_position",
        "max_price",
        "min_notional",
        "must_run_stops",
        "open_interest",
        "operator_price",
        "phase",
        "price_band",
        "prices_start",
        "protection",
        "protection_bps",
        "published_band",
        "quote_asset",
        "quote_scale",
        "rules",
        "sides",
        "symbol",
        "terms",
        "tick_value",
        "units",
        "volatility_auction_s",
        "waiting",
    )

    def __init__(
        self, symbol: str, units: Units, max_order_qty: int, price_band: int | None, rules: int = LATEST_RULES
    ) -> None:
        self.symbol = symbol
        self.rules = rules
        """Those of the market."""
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
        self.tick_value = find_tick_value(units)
        """What one lot costs at a price of one tick, as an exact amount."""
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
        """In basis points of the reference price; None for no band."""
        self.band_center: int | None = None
        """The last trade price if the ordinary band follows it. None if there is no band, or only the wide one."""
        self.last_trade_price: int | None = None
        """In ticks. None until the first trade since the instrument was listed or its units or assets changed."""
        self.prices_start = 0
        """The position from which trades count for `last_trade_price`."""
        self.band_start = 0
        """The position from which trades count for `band_center`."""
        self.protection: int | None = None
        """The distance of price protection, in ticks."""
        self.protection_bps: int | None = None
        """Or that distance in basis points: of `max_price` if there is one, and else of the order's starting price."""
        self.operator_price: int | None = None
        """The instrument's key `reference_price`, in ticks."""
        self.confirmed_at: int | None = 0
        """The position of the trade that confirmed `operator_price`, or None until then. 0 if none has to."""
        self.volatility_auction_s: int | None = None
        self.barred: dict[str, int] = {}
        """The trading day, as YYYYMMDD, on which a participant may start no further volatility auction."""
        self.min_notional: tuple[int, int] | None = None
        """In the quote asset, as (mantissa, decimals)."""
        self.waiting = WaitingOrders()
        self.must_run_stops = False
        """False only if no stop has yet to execute, and the band is not held for any. Derived, for speed."""
        self.lowest_price, self.highest_price = ANY_PRICE
        """The band that applies now, in ticks."""
        self.is_band_held = False
        self.published_band: PublishedBand | None = None, None
        """The last published band and auction end, or None to publish them again. Derived; see `public_bands.py`."""
        self.changed_bands: dict[str, None] = {}
        """That of the market, once the instrument is in one."""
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

    @property
    def reference_price(self) -> int | None:
        """The reference price in ticks, or None if there is neither a trade nor an operator's price."""
        if self.confirmed_at is None:
            return self.operator_price
        return self.last_trade_price or self.operator_price

    @property
    def is_band_wide(self) -> bool:
        """Whether the wide band applies in place of the ordinary one."""
        return self.band_center is None or (self.auction is not None and self.rules >= Rules.RELEASE_1_5)

    def orders(self) -> Iterator[Order]:
        """Iterate over all live orders: the bids and the asks in price-time priority, then the others by OrderID."""
        return chain(self.book.orders(), self.waiting.orders())

    def apply_listing(self, listing: Instrument, position: int) -> None:
        """Take the settings of the listing at a position. Before a change of units, empty the book and clear prices."""
        if listing.reference_ticks != self.operator_price and self.rules >= Rules.RELEASE_1_5:
            self.confirmed_at = 0 if listing.reference_ticks is None else None
        self.units, self.max_order_qty = listing.units, listing.max_order_qty
        self.lot_quantity, self.tick_value = find_lot_quantity(self.units), find_tick_value(self.units)
        self.max_price, self.max_position = listing.max_price_ticks, listing.max_position_lots
        self.base_asset, self.quote_asset = listing.base_asset, listing.quote_asset
        self.min_notional, self.fee_rates = listing.min_value, listing.fee_rates
        self.protection, self.operator_price = listing.protection_ticks, listing.reference_ticks
        self.protection_bps, self.has_symmetric_fees = listing.protection_bps, listing.fee_basis == "symmetric"
        self.book.bids.is_changed = True  # the reference price affects the indicative price
        self.price_band, self.volatility_auction_s = listing.price_band_bps, listing.volatility_auction_s
        if self.price_band is None or self.band_center is None or self.confirmed_at is None:
            self.widen_band(position)
        else:
            self.update_band()

    def enter_phase(self, phase: TradingPhase, end: UtcNs | None = None) -> None:
        """Change the trading phase, but no order. `end` is the time limit of an auction."""
        self.phase = phase
        self.auction = Auction(end) if phase.is_auction else None
        self.has_auction_orders |= phase in (TradingPhase.OPENING_AUCTION, TradingPhase.CLOSING_AUCTION)
        self.book.bids.is_changed = True  # a new auction has published no indicative price
        self.update_band()

    def move_band(self, price: int) -> None:
        """Let the band follow a trade in continuous trading: now or, if it is held, once the stops have executed."""
        if self.confirmed_at is None:
            return
        if self.band_center is None:
            self.changed_bands[self.symbol] = None  # it is no longer wide
        self.band_center = price
        if self.volatility_auction_s and self.rules >= Rules.RELEASE_1_5:
            self.is_band_held = self.must_run_stops = True
            self.changed_bands[self.symbol] = None
        elif self.price_band is not None:
            self.lowest_price, self.highest_price = find_limits(price, self.price_band)

    def republish_band(self) -> None:
        """Have the band published even if it is unchanged, because readers would derive it from the wrong trade."""
        if self.price_band is not None:
            self.published_band = None
            self.changed_bands[self.symbol] = None

    def is_confirmed_by(self, maker: Order) -> bool:
        """Return whether a trade with a resting order confirms the operator's price."""
        assert self.operator_price is not None
        if self.price_band is None or maker.position > self.band_start:
            return self.is_in_wide_band(maker.price)
        lowest, highest = find_limits(self.operator_price, self.price_band)  # it may have been priced before the news
        return lowest <= maker.price <= highest

    def follow_uncross(self, price: int, position: int) -> None:
        """Make an auction price the reference price."""
        self.last_trade_price = price
        if self.confirmed_at is None:
            self.confirmed_at = position
        self.band_center = None if self.price_band is None else price
        self.update_band()

    def update_band(self) -> None:
        """Compute the band from the reference price and the phase. It is no longer held."""
        self.is_band_held = False
        self.changed_bands[self.symbol] = None
        if self.band_center is None or self.price_band is None or self.is_band_wide:
            self.lowest_price, self.highest_price = self.find_wide_band()
        else:
            self.lowest_price, self.highest_price = find_limits(self.band_center, self.price_band)

    def find_wide_band(self) -> tuple[int, int]:
        """Return the lowest and the highest price of the wide band, in ticks, whether or not it applies now."""
        reference = self.reference_price
        if reference is None or self.price_band is None or self.rules < Rules.RELEASE_1_5:
            return ANY_PRICE
        lowest, highest = find_limits(reference, self.price_band, WIDE_BAND_FACTOR)
        # Without this floor, a band of 25 % or more would let an offer at one tick pass.
        ordinary_lowest, _ = find_limits(reference, self.price_band)
        return max(lowest, ordinary_lowest // WIDE_BAND_FACTOR), highest

    def is_in_wide_band(self, price: int) -> bool:
        """Return whether a price in ticks is within the wide band."""
        lowest, highest = self.find_wide_band()
        return lowest <= price <= highest

    def rejects_price(self, price: int, side: Side) -> bool:
        """Return whether the band rejects a limit price in ticks."""
        if self.volatility_auction_s:
            return False
        if self.is_band_wide:  # only a price that can cost its owner money
            return price > self.highest_price if side is Side.BUY else price < self.lowest_price
        return self.auction is None and not self.lowest_price <= price <= self.highest_price

    def is_through_band(self, order: Order) -> bool:
        """Return whether an order is a bid above the band or an offer below it."""
        price = order.attributes.price
        if price is None:
            return False
        return price > self.highest_price if order.attributes.side is Side.BUY else price < self.lowest_price

    def restate_last_trade(self, cause: int, price: int | None) -> None:
        """Set the prices that follow from the last trade that stands, given its cause and its price, or None."""
        self.last_trade_price = price if cause >= self.prices_start else None
        if self.confirmed_at is not None and cause < self.confirmed_at:  # no trade that has confirmed it stands
            self.confirmed_at = None
        has_ordinary_band = self.price_band is not None and self.confirmed_at is not None and cause >= self.band_start
        self.band_center = price if has_ordinary_band else None
        self.update_band()
        self.republish_band()
        self.book.bids.is_changed = True  # the last trade price affects the indicative price

    def clear_prices(self, position: int) -> None:
        """Forget the reference price and the trades before a position. The caller must then apply a listing."""
        self.last_trade_price, self.prices_start = None, position
        self.operator_price, self.confirmed_at = None, 0
        self.widen_band(position)

    def widen_band(self, position: int) -> None:
        """Apply the wide band until there is a trade at or after a position."""
        self.band_center, self.band_start = None, position
        self.update_band()


def find_lot_quantity(units: Units) -> int:
    """Return one lot as an exact quantity."""
    _, _, lot_mantissa, lot_decimals = units
    return to_exact(lot_mantissa, lot_decimals)


def find_tick_value(units: Units) -> int:
    """Return the exact cost of one lot at a price of one tick."""
    tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = units
    return to_exact(tick_mantissa * lot_mantissa, tick_decimals + lot_decimals)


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
    return instrument.reference_price or (instrument.max_price or 0) // 2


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
