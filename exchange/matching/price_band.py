"""An instrument's reference price, and the price band around it (docs/reference/rules.md).

The band stops a mistyped price, or "fat finger", from trading. To do that it must know what the instrument is worth.
That is the **reference price**. Price protection and auctions measure from it too.

The reference price is normally the last trade price. News can make that price out of date, so the operator can set
`reference_price` instead. The operator's price applies until a trade near it **confirms** it, and the last trade price
then takes over again. If any trade could confirm it, a trade with a forgotten order at the old price would undo the
operator's change. If the confirming trade is busted, the operator's price applies again.

The less the reference price can be trusted, the wider the band must be. The band has three states:

- It is **ordinary** while trades keep the reference price current. It has the width `price_band`, and each trade moves
  it.
- It is **wide** when the market may have moved without a trade: in an auction, and until the first trade after a
  listing, a halt or a new `reference_price`. It allows a normal jump in price, but still stops a mistyped price.
- It is **held** while an order and the stops that it triggers execute, if the instrument has volatility auctions. In
  such an instrument, the band limits trades instead of rejecting orders. If every trade moved the band at once, a
  cascade of small steps could go any distance without an auction. So the band stays put until the last stop has
  executed.

An instrument without `price_band` has a band that stays wide and allows any price. All prices are in ticks.
"""

from enum import Enum, auto

from exchange.matching.order_book import Order
from exchange.records.codec import MAX_INT
from exchange.records.trading.bands import AuctionEnd, Band, find_limits
from exchange.records.trading.order_entry import Side
from exchange.records.trading.rules import Rules

WIDE_BAND_FACTOR = 4
"""The width of the wide band, as a multiple of the ordinary one."""

ANY_PRICE = 1, MAX_INT
"""The lowest and the highest price where there is no band."""

PublishedBand = tuple[Band | None, AuctionEnd | None]


class Confirmation(Enum):
    """Whether a trade has confirmed the operator's price."""

    NOT_NEEDED = auto()
    """There is nothing to confirm, and any trade sets the reference price.

    The operator has set no price, or did so before the rule `operator_price_moves_band` applied.
    """
    AWAITED = auto()
    """No trade has confirmed the operator's price yet, so that price is the reference price."""
    RECEIVED = auto()
    """A trade has confirmed the operator's price, so the last trade price is the reference price again."""


class BandState(Enum):
    """Which limits a price band has now. The module's docstring explains the states."""

    ORDINARY = auto()
    WIDE = auto()
    HELD = auto()


# Looking up an enum's member is slow, and every trade needs these.
AWAITED = Confirmation.AWAITED
ORDINARY, WIDE, HELD = BandState.ORDINARY, BandState.WIDE, BandState.HELD


class ReferencePrice:
    """The last trade price, the operator's price, and the state that says which of the two is the reference price."""

    __slots__ = (
        "confirmation",
        "confirmed_at",
        "departures",
        "earlier_ticks",
        "last_trade_price",
        "operator_price",
        "start",
    )

    def __init__(self) -> None:
        self.last_trade_price: int | None = None
        """The price of the last trade, in ticks.

        It is None until the first trade in the instrument's current assets. After a change of the tick size, it is the
        nearest multiple of the new one.
        """
        self.start = 0
        """The log position from which trades count for `last_trade_price`.

        After a bust, the price falls back to an earlier trade, but never to one before this position.
        """
        self.earlier_ticks: list[tuple[int, int]] = []
        """For each change of the tick size since `start`: its log position, and the exact tick size until then."""
        self.departures = 0
        """How often the instrument has left this or another partition. It tells whose last price is the latest."""
        self.operator_price: int | None = None
        """The price that the operator has set as the instrument's `reference_price`, in ticks."""
        self.confirmation = Confirmation.NOT_NEEDED
        self.confirmed_at = 0
        """The log position of the confirming trade's cause. It has a meaning only while `confirmation` is RECEIVED."""

    @property
    def price(self) -> int | None:
        """The reference price, or None if there is neither a trade nor an operator's price."""
        if self.confirmation is AWAITED:
            return self.operator_price
        return self.last_trade_price or self.operator_price

    def set_operator_price(self, price: int | None, rules: Rules) -> None:
        """Store the `reference_price` that the operator has set.

        Under the rule `operator_price_moves_band`, a new price is the reference price until a trade confirms it.
        """
        if price != self.operator_price and rules.operator_price_moves_band:
            self.confirmation = Confirmation.NOT_NEEDED if price is None else AWAITED
        self.operator_price = price

    def find_tick(self, position: int, current: int) -> int:
        """Return the exact tick size that applied at a log position from `start` on."""
        return next((tick for until, tick in self.earlier_ticks if position < until), current)

    def confirm(self, position: int) -> None:
        """Note that a trade has confirmed the operator's price. `position` is the log position of its cause."""
        self.confirmation, self.confirmed_at = Confirmation.RECEIVED, position

    def restate_last_trade(self, position: int, price: int | None) -> None:
        """Reset the last trade price after a bust or a correction.

        `position` and `price` are the cause and the price of the last trade that is not busted. `price` is None if
        there is no such trade. If that trade precedes the confirming trade, the operator's price awaits confirmation
        again.
        """
        self.last_trade_price = price
        if self.confirmation is Confirmation.RECEIVED and position < self.confirmed_at:
            self.confirmation = AWAITED

    def clear(self, position: int) -> None:
        """Forget the operator's price, and the trades before the log `position`."""
        self.last_trade_price, self.start, self.earlier_ticks = None, position, []
        self.operator_price, self.confirmation = None, Confirmation.NOT_NEEDED


class PriceBand:
    """The prices from `lowest` to `highest`, which an instrument allows now.

    The limits are cached, because every order is compared with them. Call `update` after changing anything that they
    depend on, such as the reference price or the phase.
    """

    __slots__ = (
        "_reference",
        "_symbol",
        "center",
        "changed_symbols",
        "has_volatility_auctions",
        "highest",
        "is_in_auction",
        "lowest",
        "must_republish",
        "published",
        "rules",
        "start",
        "state",
        "width_bps",
    )

    def __init__(self, symbol: str, reference: ReferencePrice, width_bps: int | None, rules: Rules) -> None:
        self._symbol = symbol
        self._reference = reference
        self.rules = rules
        self.width_bps = width_bps
        """The width of the ordinary band on each side, in basis points of the reference price.

        It is None if the instrument has no band.
        """
        self.has_volatility_auctions = False
        """Whether the band limits trade prices instead of rejecting orders. That is so with volatility auctions."""
        self.is_in_auction = False
        self.center: int | None = None
        """The trade price on which the ordinary band is centered. None keeps the band wide until the next trade."""
        self.start = 0
        """The log position from which trades count for `center`. `widen` sets it."""
        self.state = WIDE
        self.lowest, self.highest = ANY_PRICE
        self.published: PublishedBand = None, None
        """The band and the auction's end time as last published.

        Snapshots omit them, because between inputs they equal the current values (public_bands.py).
        """
        self.must_republish = False
        self.changed_symbols: dict[str, None] = {}
        """The set of symbols whose bands may have changed. This band adds its own symbol to it.

        Once the instrument is added to a market, this is `Market.changed_bands`.
        """

    def rejects(self, price: int, side: Side) -> bool:
        """Return whether the band rejects a limit price."""
        if self.has_volatility_auctions:
            return False
        if self.state is WIDE:  # the wide band rejects only a bid that is too high or an offer that is too low
            return price > self.highest if side is Side.BUY else price < self.lowest
        return not self.is_in_auction and not self.lowest <= price <= self.highest

    def is_crossed_by(self, order: Order) -> bool:
        """Return whether an order is through the band: a bid above it, or an offer below it."""
        price = order.attributes.price
        if price is None:
            return False
        return price > self.highest if order.attributes.side is Side.BUY else price < self.lowest

    def find_wide_limits(self) -> tuple[int, int]:
        """Return the lowest and the highest price of the wide band, whether or not it applies now."""
        reference = self._reference.price
        if reference is None or self.width_bps is None or not self.rules.has_wide_band:
            return ANY_PRICE
        lowest, highest = find_limits(reference, self.width_bps, WIDE_BAND_FACTOR)
        # Keep the lower limit well above zero. With a `price_band` of 25 % or more, the wide band would reach 100 %
        # below the reference price, and accept an offer at one tick.
        ordinary_lowest, _ = find_limits(reference, self.width_bps)
        return max(lowest, ordinary_lowest // WIDE_BAND_FACTOR), highest

    def is_in_wide_limits(self, price: int) -> bool:
        """Return whether a price is within the wide band, whether or not that applies now."""
        lowest, highest = self.find_wide_limits()
        return lowest <= price <= highest

    def is_confirmed_by(self, maker: Order) -> bool:
        """Return whether a trade with a resting order confirms the operator's price."""
        operator_price = self._reference.operator_price
        assert operator_price is not None
        if self.width_bps is None or maker.position > self.start:
            return self.is_in_wide_limits(maker.price)
        # The resting order was entered before the band became wide, so it may be a forgotten order at an outdated
        # price. Apply a stricter test: its price must be within an ordinary band around the operator's price.
        lowest, highest = find_limits(operator_price, self.width_bps)
        return lowest <= maker.price <= highest

    def set_width(self, width_bps: int | None, position: int) -> None:
        """Set the band's width from a listing's `price_band`. `position` is the log position of that listing.

        Call `ReferencePrice.set_operator_price` first.
        """
        self.width_bps = width_bps
        if width_bps is None or self.center is None or self._reference.confirmation is AWAITED:
            self.widen(position)
        else:
            self.update()

    def follow_trade(self, price: int) -> None:
        """Center the band on a trade in continuous trading. For an auction, call `follow_uncross` instead.

        Do nothing while the operator's price awaits confirmation.

        With volatility auctions and the rule `holds_band_during_stops`, the band becomes HELD. Its limits then move
        only after the triggered stops have executed.
        """
        if self.width_bps is None or self._reference.confirmation is AWAITED:
            return
        self.center = price
        if self.has_volatility_auctions and self.rules.holds_band_during_stops:
            self.state = HELD
            self.changed_symbols[self._symbol] = None
            return
        self.lowest, self.highest = find_limits(price, self.width_bps)
        # Publish the band only when it changes from wide to ordinary. From then on, readers of the tape move it with
        # each trade themselves.
        if self.state is WIDE:
            self.state = ORDINARY
            self.changed_symbols[self._symbol] = None

    def follow_uncross(self, price: int) -> None:
        """Center the band on an auction price, which must be the reference price already."""
        self.center = None if self.width_bps is None else price
        self.update()

    def restate_last_trade(self, position: int, price: int | None) -> None:
        """Reset the band after a bust or a correction.

        Call `ReferencePrice.restate_last_trade` first, with the same arguments.
        """
        counts = self.width_bps is not None and self._reference.confirmation is not AWAITED and position >= self.start
        self.center = price if counts else None
        self.update()
        self.republish()

    def widen(self, position: int) -> None:
        """Make the band wide until there is a trade at or after the log `position`."""
        self.center, self.start = None, position
        self.update()

    def update(self) -> None:
        """Recompute the state and the limits from `center`, the reference price and the phase.

        The new state is WIDE or ORDINARY, so a band that was held is free to move again.
        """
        self.changed_symbols[self._symbol] = None
        if self.center is None or self.width_bps is None or (self.is_in_auction and self.rules.has_wide_band):
            self.state = WIDE
            self.lowest, self.highest = self.find_wide_limits()
        else:
            self.state = ORDINARY
            self.lowest, self.highest = find_limits(self.center, self.width_bps)

    def republish(self) -> None:
        """Have the band published even if it seems unchanged.

        Readers of the tape center the band on the latest trade. That is wrong after a bust, a correction or a scripted
        fill.
        """
        if self.width_bps is not None:
            self.must_republish = True
            self.changed_symbols[self._symbol] = None
