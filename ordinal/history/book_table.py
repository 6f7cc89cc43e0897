"""Formats an order book for a terminal."""

from collections.abc import Iterable
from itertools import zip_longest

from msgspec import Struct
from rich.table import Table
from rich.text import Text

from ordinal.exchange.record_text import printable


class PriceLevel(Struct, frozen=True):
    """One price level: price and total quantity as decimal text, and the number of orders."""

    price: str
    quantity: str
    orders: int


def build_book_table(title: str, bids: Iterable[PriceLevel], asks: Iterable[PriceLevel]) -> Table:
    """Return a table with bids on the left and asks on the right. Give both best first."""
    table = Table(title=Text(printable(title), "table.title"), title_justify="left", box=None, pad_edge=False)
    for heading, style in (("orders", "green"), ("quantity", "green"), ("bid", "bold green")):
        table.add_column(heading, style=style, justify="right")
    for heading, style in (("ask", "bold red"), ("quantity", "red"), ("orders", "red")):
        table.add_column(heading, style=style, justify="right")
    left = [(str(level.orders), level.quantity, level.price) for level in bids] or [("", "", "no bids")]
    right = [(level.price, level.quantity, str(level.orders)) for level in asks] or [("no asks", "", "")]
    for bid, ask in zip_longest(left, right, fillvalue=("", "", "")):
        table.add_row(*(Text(printable(cell)) for cell in bid + ask))
    return table
