"""The query parameter `settled`, which lets a client leave settled contracts out of a list."""

from collections.abc import Set

from exchange.reference.venue_state import VenueState
from ordinal.api.public_messages import RECENT_SETTLEMENTS, Settled


def select_omitted(venue: VenueState | None, settled: Settled) -> Set[str]:
    """Return the symbols of the settled contracts to leave out. They are also the names of the contracts' assets."""
    if venue is None or settled == "all":
        return frozenset()
    symbols = venue.list_settled()
    return frozenset(symbols[:-RECENT_SETTLEMENTS] if settled == "recent" else symbols)
