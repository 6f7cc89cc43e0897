"""Reads the books of a running venue."""

from exchange.hosting.engine import open_local_history
from ordinal.config.loader import load_venue
from ordinal.history.book import view_book
from tests.kit.running_venue import RunningVenue

Levels = list[tuple[str, int, int]]
"""Price, quantity and number of orders, best price first."""


def read_book(venue: RunningVenue, symbol: str) -> tuple[Levels, Levels]:
    """Return the bids and the asks, as `ordinal book` computes them."""
    view = view_book(load_venue(venue.config), open_local_history(venue.data), {}, symbol, None, lambda *_: None)
    bids, asks = ([(it.price, int(it.quantity), it.orders) for it in side] for side in (view.bids, view.asks))
    return bids, asks
