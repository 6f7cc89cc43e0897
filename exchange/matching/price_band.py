"""An instrument's reference price, and the price band around it (docs/reference/rules.md).

The band stops a mistyped price, or "fat finger", from trading. To do that it must know what the instrument is worth.
That is the **reference price**, from which price protection and auctions measure too.

The reference price is normally the last trade price. After news that price is out of date, so the operator can set
`reference_price` instead. The operator's price lasts until a trade **confirms** it. If any trade could end it, a trade
with a forgotten order at the old price would undo it. A bust of the confirming trade brings it back.

How far a price may be from the reference price depends on how much that can be trusted. The band has three states:

- It is **ordinary** while trades keep the reference price current. It has the width `price_band`, and each trade moves
  it.
- It is **wide** when the market may have moved without a trade: in an auction, and until the first trade after a
  listing, a halt or a new `reference_price`. It lets an ordinary gap pass, but still stops a mistyped price.
- It is **held** while an order and the stops that it triggers execute, if the instrument has volatility auctions. The
  band then limits trades instead of rejecting orders. If each of those trades moved it, a cascade of small steps could
  go any distance without an auction. So it keeps its limits until the last stop has executed.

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
    """There is no such price, or it was set before the rule `operator_price_moves_band`. Any trade overrides it."""
    AWAITED = auto()
    """The operator's price is the reference price, whatever has traded."""
    RECEIVED = auto()
    """The last trade price is the reference price again."""


class BandState(Enum):
    """Which limits a price band has now. The module's docstring explains the states."""

    ORDINARY = auto()
    WIDE = auto()
    HELD = auto()


# Looking up an enum's member is slow, and every trade needs these.
AWAITED = Confirmation.AWAITED
ORDINARY, WIDE, HELD = BandState.ORDINARY, BandState.WIDE, BandState.HELD


class ReferencePrice:
    """The last trade price and the operator's price, and which of them counts."""

    __slots__ = ("confirmation", "confirmed_at", "last_trade_price", "operator_price", "start")

    def __init__(self) -> None:
        self.last_trade_price: int | None = None
        """None until the first trade since the instrument was listed or its units or assets changed."""
        self.start = 0
        """The position from which trades count for `last_trade_price`."""
        self.operator_price: int | None = None
        """The instrument's key `reference_price`."""
        self.confirmation = Confirmation.NOT_NEEDED
        self.confirmed_at = 0
        """The position of the confirming trade. It has a meaning only while the confirmation is RECEIVED."""

    @property
    def price(self) -> int | None:
        """The reference price, or None if there is neither a trade nor an operator's price."""
        if self.confirmation is AWAITED:
            return self.operator_price
        return self.last_trade_price or self.operator_price

    def set_operator_price(self, price: int | None, rules: Rules) -> None:
        """Take the key `reference_price` of a listing. Only a changed price needs a new confirmation."""
        if price != self.operator_price and rules.operator_price_moves_band:
            self.confirmation = Confirmation.NOT_NEEDED if price is None else AWAITED
        self.operator_price = price

    def confirm(self, position: int) -> None:
        """Note that the trade at a position has confirmed the operator's price."""
        self.confirmation, self.confirmed_at = Confirmation.RECEIVED, position

    def restate_last_trade(self, position: int, price: int | None) -> None:
        """Go back to the last trade that stands after a bust or a correction. `price` is None if there is none."""
        self.last_trade_price = price if position >= self.start else None
        if self.confirmation is Confirmation.RECEIVED and position < self.confirmed_at:
            self.confirmation = AWAITED

    def clear(self, position: int) -> None:
        """Forget the operator's price, and the trades before a position."""
        self.last_trade_price, self.start = None, position
        self.operator_price, self.confirmation = None, Confirmation.NOT_NEEDED


class PriceBand:
    """The prices from `lowest` to `highest`, which an instrument allows now.

    They are stored because every order is compared with them. So whoever changes what they follow from must `update`.
    """

    __slots__ = (
        "_reference",
        "_symbol",
        "center",
        "changed_symbols",
        "highest",
        "is_in_auction",
        "limits_trades",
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
        """That of the ordinary band, in basis points of the reference price. None if the instrument has no band."""
        self.limits_trades = False
        """Whether the instrument has volatility auctions, so that the band rejects no order."""
        self.is_in_auction = False
        self.center: int | None = None
        """The trade price that the ordinary band follows. None while the band must stay wide until a trade."""
        self.start = 0
        """The position from which trades count for `center`."""
        self.state = WIDE
        self.lowest, self.highest = ANY_PRICE
        self.published: PublishedBand = None, None
        """The last published band and auction end. Derived; see `public_bands.py`."""
        self.must_republish = False
        self.changed_symbols: dict[str, None] = {}
        """`Market.changed_bands`, once the instrument is in a market."""

    def rejects(self, price: int, side: Side) -> bool:
        """Return whether the band rejects a limit price."""
        if self.limits_trades:
            return False
        if self.state is WIDE:  # only a price that can cost its owner money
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
        # Without this minimum, a band of 25 % or more would let an offer at one tick pass.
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
        lowest, highest = find_limits(operator_price, self.width_bps)  # it may have been priced before the news
        return lowest <= maker.price <= highest

    def set_width(self, width_bps: int | None, position: int) -> None:
        """Take the key `price_band` of the listing at a position, after the reference price has taken its key."""
        self.width_bps = width_bps
        if width_bps is None or self.center is None or self._reference.confirmation is AWAITED:
            self.widen(position)
        else:
            self.update()

    def follow_trade(self, price: int) -> None:
        """Move the band to a trade in continuous trading, or hold it until the stops have executed."""
        if self.width_bps is None or self._reference.confirmation is AWAITED:
            return
        self.center = price
        if self.limits_trades and self.rules.holds_band_during_stops:
            self.state = HELD
            self.changed_symbols[self._symbol] = None
            return
        self.lowest, self.highest = find_limits(price, self.width_bps)
        if self.state is WIDE:  # readers can derive only the moves of a band that is ordinary already
            self.state = ORDINARY
            self.changed_symbols[self._symbol] = None

    def follow_uncross(self, price: int) -> None:
        """Center the band on an auction price, which must be the reference price already."""
        self.center = None if self.width_bps is None else price
        self.update()

    def restate_last_trade(self, position: int, price: int | None) -> None:
        """Follow `ReferencePrice.restate_last_trade`, which must have been called with the same arguments."""
        counts = self.width_bps is not None and self._reference.confirmation is not AWAITED and position >= self.start
        self.center = price if counts else None
        self.update()
        self.republish()

    def widen(self, position: int) -> None:
        """Make the band wide until there is a trade at or after a position."""
        self.center, self.start = None, position
        self.update()

    def update(self) -> None:
        """Compute the state and the limits from the reference price and the phase. This releases a held band."""
        self.changed_symbols[self._symbol] = None
        if self.center is None or self.width_bps is None or (self.is_in_auction and self.rules.has_wide_band):
            self.state = WIDE
            self.lowest, self.highest = self.find_wide_limits()
        else:
            self.state = ORDINARY
            self.lowest, self.highest = find_limits(self.center, self.width_bps)

    def republish(self) -> None:
        """Have the band published even if it is unchanged, because readers would derive it from the wrong trade."""
        if self.width_bps is not None:
            self.must_republish = True
            self.changed_symbols[self._symbol] = None
