"""The config of the bots' process, which `ordinal` derives from the venue's config."""

import math
from pathlib import Path

from msgspec import Struct, structs

from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.exchange.record_text import price_text, quantity_text
from ordinal.exchange.records.trading.reference_data import Units

_POSITION_LIMIT_SIZES = 1000
_NOTIONAL_MARGIN = 1.1
"""The venue values a buy at the best offer if that is below its limit."""


class BotInstrument(Struct, frozen=True):
    """An instrument that the bots trade. Prices are in ticks and quantities in lots.

    `price` is the mean of the fair value, and `volatility` the standard deviation of its change in one second. `size`
    is the typical quantity of an order. `min_notional` is in the quote asset.
    """

    symbol: str
    units: Units
    largest_order: int
    price: int
    volatility: float
    size: int
    base: str
    quote: str
    min_notional: float = 0

    @property
    def position_limit(self) -> int:
        """The largest net position of one bot, long or short, in lots."""
        return _POSITION_LIMIT_SIZES * self.size

    def find_smallest_order(self, price: int) -> int:
        """Return the fewest lots that an order at a positive price needs to reach `min_notional`."""
        lot_value = float(self.format_price(price)) * float(self.format_quantity(1))
        return max(1, math.ceil(_NOTIONAL_MARGIN * self.min_notional / lot_value))

    def convert(self, units: Units) -> "BotInstrument":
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
        )

    def format_price(self, ticks: int) -> str:
        """Format a price as decimal text."""
        return price_text(ticks, self.units)

    def format_quantity(self, lots: int) -> str:
        """Format a quantity as decimal text."""
        return quantity_text(lots, self.units)

    def parse_price(self, text: str) -> int:
        """Convert a price from the venue to ticks."""
        return round(float(text) * 10 ** self.units[1] / self.units[0])  # type: ignore[no-any-return]

    def parse_quantity(self, text: str) -> int:
        """Convert a quantity from the venue to lots."""
        return round(float(text) * 10 ** self.units[3] / self.units[2])  # type: ignore[no-any-return]


class BotPlan(Struct, frozen=True):
    """Everything that the bots' process needs.

    `makers` and `takers` are SenderCompIDs. `ledgers` names the ledger services, which are reached as `operator`.
    A bot tries the order-entry `addresses` in turn.
    """

    addresses: tuple[tuple[str, int], ...]
    target: str
    password: str
    seed: int
    makers: tuple[str, ...]
    takers: tuple[str, ...]
    participants: tuple[str, ...]
    instruments: tuple[BotInstrument, ...]
    ledgers: tuple[str, ...]
    operator: ProcessConfig
    status_socket: str
    state_file: str

    @property
    def status_path(self) -> Path:
        """The process's status socket."""
        return Path(self.status_socket)
