"""The parameter `settled`, with which a client keeps the contracts of past years out of a list."""

from collections.abc import Set

from exchange.reference.venue_state import VenueState
from ordinal.api.public_messages import RECENT_SETTLEMENTS, Settled


def select_omitted(venue: VenueState | None, settled: Settled) -> Set[str]:
    """Return the symbols of the contracts that a list leaves out. A contract's asset has the same name."""
    if venue is None or settled == "all":
        return frozenset()
    symbols = venue.list_settled()
    return frozenset(symbols[:-RECENT_SETTLEMENTS] if settled == "recent" else symbols)
