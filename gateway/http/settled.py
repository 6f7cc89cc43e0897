"""The parameter `settled`, with which a client keeps the contracts of past years out of a list."""

from collections.abc import Set
from typing import Annotated, Literal

from msgspec import Meta

from ordinal.exchange.reference.venue_state import VenueState

RECENT_SETTLEMENTS = 10

Settled = Annotated[
    Literal["all", "recent", "none"],
    Meta(description=f"The settled contracts to include. `recent` means the {RECENT_SETTLEMENTS} latest to be paid."),
]


def select_omitted(venue: VenueState | None, settled: Settled) -> Set[str]:
    """Return the symbols of the contracts that a list leaves out. A contract's asset has the same name."""
    if venue is None or settled == "all":
        return frozenset()
    symbols = venue.list_settled()
    return frozenset(symbols[:-RECENT_SETTLEMENTS] if settled == "recent" else symbols)
