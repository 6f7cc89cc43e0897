"""An instrument as the matcher keeps it."""

from exchange.records.trading.order_entry import BOOK_SIDES, Side
from exchange.records.trading.reference_data import Units
from exchange.symbol_partition.book.order_book import Book
from exchange.symbol_partition.order_rules import LARGEST_INT

_BUY = int(Side.BUY)
_SELL = int(Side.SELL)

WHOLE_BAND = 10_000
"""A price band of the whole price, in hundredths of a percent."""


class Instrument:
    """One instrument of the partition with its book."""

    __slots__ = (
        "book", "halted", "highest_price", "largest_order", "last_price", "lowest_price",
        "price_band", "sides", "symbol", "units",
    )  # fmt: skip

    def __init__(self, symbol: str, units: Units, largest_order: int, price_band: int | None) -> None:
        self.symbol = symbol
        self.units = units
        self.largest_order = largest_order
        """In lots."""
        self.price_band = price_band
        """In hundredths of a percent of the last trade's price; None for no band."""
        self.last_price: int | None
        """Of the last trade since the instrument was resumed, in ticks; None before it, and where there is no band."""
        self.lowest_price: int
        self.highest_price: int
        """The lowest and the highest limit price that the band allows now, in ticks."""
        self.lift_band()
        self.halted = False
        self.book = book = Book(symbol)
        sides = {_BUY: (book.bids, book.asks), _SELL: (book.asks, book.bids)}
        self.sides = {side: sides[book_side] for side, book_side in BOOK_SIDES.items()}
        """By an order's side: where it rests, and what it trades against."""

    def move_band(self, price: int) -> None:
        """The last trade was at `price`: inside is what differs from it by no more than the band's share."""
        assert self.price_band is not None
        width = price * self.price_band // WHOLE_BAND or 1  # or a price of few ticks could never move again
        self.last_price = price
        self.lowest_price = max(1, price - width)
        self.highest_price = min(LARGEST_INT, price + width)

    def lift_band(self) -> None:
        """Any price is inside until the next trade."""
        self.last_price = None
        self.lowest_price = 1
        self.highest_price = LARGEST_INT
