"""The matcher's state for one instrument, and the price protection of its market orders (docs/reference/rules.md)."""

from collections.abc import Iterator
from itertools import chain
from typing import NamedTuple

import msgspec

from exchange.matching.order_book import Book, BookSide, Order, WaitingOrders
from exchange.matching.order_types import AT_THE_CLOSE, STOP
from exchange.matching.price_band import AWAITED, Confirmation, PriceBand, ReferencePrice
from exchange.records.amounts import to_exact
from exchange.records.codec import MAX_INT
from exchange.records.trading.bands import BASIS_POINTS
from exchange.records.trading.entities import DEFAULT_QUOTE_ASSET, DEFAULT_QUOTE_SCALE, Instrument, Units
from exchange.records.trading.moved_orders import LastPriceMoved
from exchange.records.trading.order_entry import BOOK_SIDES, OrderAttributes, Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.rules import LATEST_RULES, Rules
from exchange.records.trading.terms import NO_TERMS
from exchange.runtime.times import UtcNs

_BUY = int(Side.BUY)
_SELL = int(Side.SELL)

NO_RATES = 0, 0


class AuctionPrice(NamedTuple):
    """The outcome of an uncross: the price in ticks, the lots that trade there, and the lots left over.

    `surplus` is positive if buys are left over, and negative if sells are.
    """

    price: int
    volume: int
    surplus: int


class Starter(msgspec.Struct, array_like=True, gc=False):
    """The order that caused a volatility auction on the trading day `date`, which is a number YYYYMMDD."""

    participant: str
    position: int
    date: int
    met_own_order: bool
    """Whether the incoming and the resting order that led to the auction belong to the same participant."""
    was_replaced: bool = False


class Auction(msgspec.Struct, gc=False):
    """An auction in progress. `end` is its time limit, and `indicated` its last published indicative price."""

    end: UtcNs | None = None
    indicated: AuctionPrice | None = None
    starter: Starter | None = None
    next_phase: TradingPhase | None = None
    """The phase to enter when the auction's extension ends, or None if the auction has not been extended."""

    @property
    def is_extended(self) -> bool:
        """Whether the uncross has been postponed, because its price was outside the wide band."""
        return self.next_phase is not None


class TradedInstrument:
    """One instrument of the partition with its book."""

    __slots__ = (
        "auction",
        "band",
        "barred",
        "base_asset",
        "book",
        "fee_rates",
        "has_auction_orders",
        "has_ended",
        "has_symmetric_fees",
        "lot_quantity",
        "max_order_qty",
        "max_position",
        "max_price",
        "min_notional",
        "must_run_stops",
        "open_interest",
        "phase",
        "protection",
        "protection_bps",
        "quote_asset",
        "quote_scale",
        "reference",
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
        self, symbol: str, units: Units, max_order_qty: int, price_band: int | None, rules: Rules = LATEST_RULES
    ) -> None:
        self.symbol = symbol
        self.rules = rules
        """The same rules as `Market.rules`."""
        self.base_asset, self.quote_asset = symbol, DEFAULT_QUOTE_ASSET
        self.quote_scale = DEFAULT_QUOTE_SCALE
        self.fee_rates = NO_RATES
        """The maker's and the taker's fee rate. A participant's own rates override them."""
        self.has_symmetric_fees = False
        self.units = units
        self.max_order_qty = max_order_qty
        """The largest quantity of an order (`largest_order`), in lots."""
        self.lot_quantity = find_lot_quantity(units)
        """The size of one lot, in units of 10**-36 of the base asset (see EXACT_DECIMALS)."""
        self.tick_value = find_tick_value(units)
        """What one lot costs at a price of one tick, in units of 10**-36 of the quote asset (see EXACT_DECIMALS)."""
        self.max_position: int | None = None
        """The limit on each participant's long or short position, in lots. None if there is no limit."""
        self.max_price: int | None = None
        """The most that a collateralized contract can pay, in ticks. None for any other instrument."""
        self.terms = NO_TERMS
        self.open_interest: str | None = None
        """The last published open interest, as decimal text. None if it is unknown, or if this is not a contract."""
        self.has_ended = False
        """Whether trading in the contract has ended, because of its closing time or an announced result.

        The instrument then has no orders, and is closed or halted.
        """
        self.reference = ReferencePrice()
        self.band = PriceBand(symbol, self.reference, price_band, rules)
        self.protection: int | None = None
        """How far a market or stop order may trade from its starting price, in ticks (`price_protection`).

        The starting price is the stop price, or for a market order the best opposite price. The value is None if there
        is no price protection, or if it is given as a percentage.
        """
        self.protection_bps: int | None = None
        """The distance of price protection in basis points, if it is given as a percentage.

        It is a share of `max_price` if the instrument has one, and otherwise of the order's starting price.
        """
        self.volatility_auction_s: int | None = None
        self.barred: dict[str, int] = {}
        """The participants that are barred from starting a volatility auction.

        Each value is the trading day on which the bar applies, as YYYYMMDD.
        """
        self.min_notional: tuple[int, int] | None = None
        """The smallest allowed value of an order, in the quote asset, as (mantissa, decimals)."""
        self.waiting = WaitingOrders()
        self.must_run_stops = False
        """Whether `StopHandler.run` may have work to do: executing stops, or letting a held price band move again.

        The flag only saves time. It may be True when there is no work, but never False when there is.
        """
        self.phase = TradingPhase.CONTINUOUS
        self.auction: Auction | None = None
        """None unless the phase is an auction."""
        self.has_auction_orders = False
        """Whether the book may hold a market, at-the-opening or at-the-close order.

        An uncross must cancel what is left of these orders. The flag only saves a scan of the book for them, so it may
        be True when there is none.
        """
        self.book = book = Book()
        sides = {_BUY: (book.bids, book.asks), _SELL: (book.asks, book.bids)}
        self.sides = {side: sides[book_side] for side, book_side in BOOK_SIDES.items()}
        """Maps an order's side to (the book side it rests on, the book side it matches against)."""

    @property
    def queues(self) -> tuple[BookSide, ...]:
        """Every place in which a live order can be: the two sides of the book, and the queues outside it."""
        return self.book.bids, self.book.asks, *self.waiting.queues

    @property
    def assets(self) -> tuple[str, str]:
        """The base asset and the quote asset."""
        return self.base_asset, self.quote_asset

    @property
    def tick(self) -> int:
        """The tick size, in units of 10**-36 of the quote asset (see EXACT_DECIMALS)."""
        return find_tick(self.units)

    def orders(self) -> Iterator[Order]:
        """Iterate over all live orders: the bids and the asks in price-time priority, then the others by OrderID."""
        return chain(self.book.orders(), self.waiting.orders())

    def apply_listing(self, listing: Instrument, position: int) -> None:
        """Apply the settings of a listing that was sequenced at `position`.

        If the tick size or lot size changes, the caller must first empty the book, and call `clear_prices` or
        `keep_prices`.
        """
        self.units, self.max_order_qty = listing.units, listing.max_order_qty
        self.lot_quantity, self.tick_value = find_lot_quantity(self.units), find_tick_value(self.units)
        self.max_price, self.max_position = listing.max_price_ticks, listing.max_position_lots
        self.base_asset, self.quote_asset = listing.base_asset, listing.quote_asset
        self.min_notional, self.fee_rates = listing.min_value, listing.fee_rates
        self.protection, self.protection_bps = listing.protection_ticks, listing.protection_bps
        self.has_symmetric_fees = listing.fee_basis == "symmetric"
        self.set_volatility_auctions(listing.volatility_auction_s)
        self.reference.set_operator_price(listing.reference_ticks, self.rules)
        self.band.set_width(listing.price_band_bps, position)
        self.book.bids.is_changed = True  # recompute the indicative price, which depends on the reference price

    def set_volatility_auctions(self, length_s: int | None) -> None:
        """Set the length of a volatility auction. None turns these auctions off, so that the band rejects orders."""
        self.volatility_auction_s, self.band.has_volatility_auctions = length_s, bool(length_s)

    def set_rules(self, rules: Rules) -> None:
        """Follow the market's new rules."""
        self.rules = self.band.rules = rules
        self.band.update()
        self.book.bids.is_changed = True  # recompute the indicative price, which depends on the band

    def enter_phase(self, phase: TradingPhase, end: UtcNs | None = None) -> None:
        """Change the trading phase, without touching any order. `end` is the time limit of an auction."""
        self.phase = phase
        self.auction = Auction(end) if phase.is_auction else None
        self.has_auction_orders |= phase in (TradingPhase.OPENING_AUCTION, TradingPhase.CLOSING_AUCTION)
        self.book.bids.is_changed = True  # so that a new auction publishes its first indicative price
        self.band.is_in_auction = phase.is_auction
        self.band.update()

    def follow_uncross(self, price: int, position: int) -> None:
        """Make an auction price the reference price. Any auction price confirms the operator's `reference_price`."""
        self.reference.last_trade_price = price
        if self.reference.confirmation is AWAITED:
            self.reference.confirm(position)
        self.band.follow_uncross(price)

    def restate_last_trade(self, cause: int, exact_price: int | None) -> None:
        """Set the last trade price and the band from the last trade that is not busted.

        `cause` is 0 if that trade was in another partition. `exact_price` is None if there is no such trade.
        """
        price = None if exact_price is None else round_to_ticks(exact_price, self.tick)
        self.reference.restate_last_trade(cause, price)
        self.band.restate_last_trade(cause, price)
        self.book.bids.is_changed = True  # recompute the indicative price, which depends on the last trade price

    def clear_prices(self, position: int) -> None:
        """Forget the reference price and the trades before the log `position`. The caller must then apply a listing."""
        self.reference.clear(position)
        self.band.widen(position)

    def keep_prices(self, units: Units, position: int) -> None:
        """Prepare the prices for other units from `position` on.

        The caller must then apply a listing with those units, and call `Market.restate_last_trade`.
        """
        reference, old, new = self.reference, self.tick, find_tick(units)
        if new != old:
            reference.earlier_ticks.append((position, old))
        if reference.operator_price is not None:  # so that the same `reference_price` does not count as a new one
            reference.operator_price = round_to_ticks(reference.operator_price * old, new)
        self.band.widen(position)

    def adopt_prices(self, moved: LastPriceMoved, units: Units, position: int) -> None:
        """Do the same with the prices that the instrument has had in another partition since it was last here."""
        self.clear_prices(position)
        self.reference.departures = moved.departures
        if moved.reference_price is not None:
            self.reference.operator_price = round_to_ticks(int(moved.reference_price), find_tick(units))
            self.reference.confirmation = AWAITED if moved.awaits_trade else Confirmation.NOT_NEEDED


def find_tick(units: Units) -> int:
    """Return one tick as an exact price."""
    tick_mantissa, tick_decimals, _, _ = units
    return to_exact(tick_mantissa, tick_decimals)


def round_to_ticks(exact_price: int, tick: int) -> int:
    """Return the valid price in ticks that is nearest to an exact price. Half a tick is rounded up."""
    return min(max(1, (2 * exact_price + tick) // (2 * tick)), MAX_INT)


def find_lot_quantity(units: Units) -> int:
    """Return one lot as an exact quantity."""
    _, _, lot_mantissa, lot_decimals = units
    return to_exact(lot_mantissa, lot_decimals)


def find_tick_value(units: Units) -> int:
    """Return the exact cost of one lot at a price of one tick."""
    tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = units
    return to_exact(tick_mantissa * lot_mantissa, tick_decimals + lot_decimals)


def find_price_bound(attributes: OrderAttributes, instrument: TradedInstrument) -> int | None:
    """Return the price bound in ticks of a market or stop order that enters now, or None if it has none.

    The price bound is the worst price at which price protection lets the order trade.

    For a triggered stop, return None. It keeps any bound that it got on entry, because it has reserved funds at that
    price.
    """
    side, options = attributes.side, attributes.options
    if options is not None and options.stop_price:
        return _protect(options.stop_price, side, instrument) if attributes.order_type == STOP else None
    meets_book = instrument.phase is TradingPhase.CONTINUOUS and attributes.time_in_force != AT_THE_CLOSE
    _, opposite = instrument.sides[side]
    start = opposite.best() if meets_book else None
    # If price protection is a percentage, measure the bound from the best opposite price or the reference price,
    # whichever gives the tighter bound. Neither is safe alone: a single absurd order can set the best price, and one
    # small trade can move the reference price.
    if instrument.protection_bps is not None and (reference := _find_reference(instrument)):
        start = (min if side is Side.BUY else max)(start or reference, reference)
    return _protect(start, side, instrument)


def find_market_limit(attributes: OrderAttributes, instrument: TradedInstrument) -> int | None:
    """Return the best opposite price in ticks, or None if there is none within the order's price bound."""
    _, opposite = instrument.sides[attributes.side]
    best = opposite.best()
    return best if best is not None and opposite.is_within(best, find_price_bound(attributes, instrument)) else None


def _find_reference(instrument: TradedInstrument) -> int:
    """Return the reference price in ticks. Without one, return half of `max_price`, or 0 if that is not set either."""
    return instrument.reference.price or (instrument.max_price or 0) // 2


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
