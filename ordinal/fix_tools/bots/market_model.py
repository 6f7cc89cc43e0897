"""One instrument and its fair value, which all bots share. Sans-I/O."""

import math
from random import Random

from msgspec import Struct, structs

from exchange.record_text import price_text, quantity_text
from exchange.records.codec import MAX_INT
from exchange.records.trading.entities import Units

_POSITION_LIMIT_SIZES = 1000
_MAX_POSITION_SIZES = 50
_NOTIONAL_MARGIN = 1.1
"""The venue values a buy at the best offer if that is below its limit."""
_MIN_DEPTH = 14
_REVERSION_S = 1800
"""The time constant with which the fair value returns to the configured price."""
_IMPACT_SIZES = 20
"""A fill of this many typical sizes moves the fair value all the way to the fill's price."""
_PAUSE_S = 2.0
_ENDED_PAUSE_S = 15.0


class BotInstrument(Struct, frozen=True):
    """An instrument that the bots trade. Prices are in ticks and quantities in lots.

    `price` is the mean of the fair value, and `volatility` the standard deviation of its change in one second. `size`
    is the typical quantity of an order. `min_notional` is in the quote asset. `max_price` and `max_position` are the
    instrument's, if it has them.
    """

    symbol: str
    units: Units
    largest_order: int
    price: int
    volatility: float
    size: int
    min_notional: float = 0
    max_price: int | None = None
    max_position: int | None = None

    @property
    def position_limit(self) -> int:
        """The largest net position of one bot, long or short, in lots."""
        return min(_POSITION_LIMIT_SIZES * self.size, self.max_position or MAX_INT)

    @property
    def highest_price(self) -> int:
        """The highest price that the venue accepts."""
        return self.max_price or MAX_INT

    def limit_position(self, lots: int) -> BotInstrument:
        """Return the instrument with this `max_position`, and a size with which all of a maker's quotes fit in it."""
        return structs.replace(self, max_position=lots, size=max(1, min(self.size, lots // _MAX_POSITION_SIZES)))

    def find_smallest_order(self, price: int) -> int:
        """Return the fewest lots that an order at a positive price needs to reach `min_notional`."""
        lot_value = float(self.format_price(price)) * float(self.format_quantity(1))
        return max(1, math.ceil(_NOTIONAL_MARGIN * self.min_notional / lot_value))

    def convert(self, units: Units) -> BotInstrument:
        """Return the instrument with the same prices and quantities, rounded to other units."""
        other = structs.replace(self, units=units)
        return structs.replace(
            other,
            largest_order=max(
                1, int(float(self.format_quantity(self.largest_order)) / float(other.format_quantity(1)))
            ),
            price=max(2, other.parse_price(self.format_price(self.price))),
            volatility=self.volatility * float(self.format_price(1)) / float(other.format_price(1)),
            size=max(1, other.parse_quantity(self.format_quantity(self.size))),
            max_price=self.max_price and other.parse_price(self.format_price(self.max_price)),
            max_position=self.max_position and other.parse_quantity(self.format_quantity(self.max_position)),
        )

    def format_price(self, ticks: int) -> str:
        """Format a price as decimal text."""
        return price_text(ticks, self.units)

    def format_quantity(self, lots: int) -> str:
        """Format a quantity as decimal text."""
        return quantity_text(lots, self.units)

    def parse_price(self, text: str) -> int:
        """Convert a price from the venue to ticks."""
        tick, tick_decimals, _, _ = self.units
        return round(float(text) * 10**tick_decimals / tick)  # type: ignore[no-any-return]

    def parse_quantity(self, text: str) -> int:
        """Convert a quantity from the venue to lots."""
        _, _, lot, lot_decimals = self.units
        return round(float(text) * 10**lot_decimals / lot)  # type: ignore[no-any-return]


class MarketModel:
    """A fair value, in ticks, that follows a mean-reverting random walk and responds to fills and rejects."""

    def __init__(self, instrument: BotInstrument, seed: int, fair_value: float) -> None:
        self.instrument = instrument
        self.fair_value = fair_value
        self._random = Random(f"{seed}/{instrument.symbol}")
        self._pause_s = 0.0

    @property
    def depth(self) -> int:
        """The number of prices, on each side of the fair value, at which makers quote."""
        return round(_MIN_DEPTH * max(1.0, self.instrument.volatility))

    @property
    def is_paused(self) -> bool:
        """Whether the bots are waiting after a reject. The fair value stands still meanwhile."""
        return self._pause_s > 0

    def advance(self, elapsed_s: float) -> None:
        """Move the fair value by one random step, or count down the pause."""
        if self.is_paused:
            self._pause_s -= elapsed_s
            return
        reversion = (self.instrument.price - self.fair_value) * elapsed_s / _REVERSION_S
        noise = self._random.gauss(0, self.instrument.volatility * math.sqrt(elapsed_s))
        self.fair_value = min(max(2.0, self.fair_value + reversion + noise), self.instrument.highest_price - 2)

    def on_fill(self, price: int, lots: int) -> None:
        """Move toward the price of a fill, so that the bots yield to a large order instead of trading through it."""
        self.fair_value += (price - self.fair_value) * min(1.0, lots / (_IMPACT_SIZES * self.instrument.size))

    def on_band(self, lowest: int, highest: int) -> None:
        """Move far enough into the price band that quotes on both sides are accepted."""
        margin = min(2 * self.depth, (highest - lowest) / 2)
        self.fair_value = min(max(self.fair_value, lowest + margin), highest - margin)

    def on_units(self, units: Units) -> None:
        """Adopt the venue's new tick size or lot size."""
        old, self.instrument = self.instrument, self.instrument.convert(units)
        self.fair_value *= float(old.format_price(1)) / float(self.instrument.format_price(1))

    def on_largest_order(self, lots: int) -> None:
        """Adopt the venue's new limit."""
        self.instrument = structs.replace(self.instrument, largest_order=lots)

    def on_min_notional(self, value: float) -> None:
        """Adopt the venue's new minimum, in the quote asset."""
        self.instrument = structs.replace(self.instrument, min_notional=value)

    def on_max_position(self, lots: int) -> None:
        """Adopt the venue's limit."""
        self.instrument = self.instrument.limit_position(lots)

    def on_lack_of_cash(self) -> None:
        """Halve the size, and with it the position limit. The rejects of one round of orders count once."""
        if not self.is_paused:
            self.instrument = structs.replace(self.instrument, size=max(1, self.instrument.size // 2))

    def on_contract_end(self) -> None:
        """Pause for longer than usual. The end is mostly final, but the operator may postpone or move the contract."""
        self._pause_s = _ENDED_PAUSE_S

    def pause(self) -> None:
        """Stop trading briefly. The first orders after the pause show whether continuous trading has resumed."""
        self._pause_s = max(self._pause_s, _PAUSE_S)
