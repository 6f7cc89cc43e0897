"""The public form of an instrument's price band, and of the end of its auction (decision 277).

The ordinary band moves with every trade. Records therefore state its rule once, and the matcher and its readers
compute the limits with the same function.
"""

from enum import IntEnum

import msgspec
from msgspec import structs

from exchange.records.codec import MAX_INT
from exchange.records.trading.reference_data import ValidUnits
from exchange.runtime.times import UtcNs

BASIS_POINTS = 10_000
"""100%, in basis points."""


class BandRejects(IntEnum):
    """The limit prices that a band rejects."""

    OUTSIDE = 1
    """Any price outside it. This is the ordinary band."""
    THROUGH = 2
    """A bid above it and an offer below it. This is the wide band."""
    NOTHING = 3
    """The instrument has volatility auctions. A trade outside the band starts an auction, or extends one."""


class Band(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """The lowest and the highest price within a price band, in the ticks of `units`.

    With `follows_bps`, each later trade moves the band to that many basis points around its price, without a record.
    `highest` never exceeds `max_price`, which is that of a collateralized contract.
    """

    units: ValidUnits
    lowest: int
    highest: int
    rejects: BandRejects
    follows_bps: int | None
    max_price: int | None

    def follow(self, price: int) -> "Band":
        """Return the band after a trade at a price in ticks."""
        if self.follows_bps is None:
            return self
        lowest, highest = find_limits(price, self.follows_bps)
        return structs.replace(self, lowest=lowest, highest=min(highest, self.max_price or MAX_INT))


class AuctionEnd(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """When an auction with a time limit is due to end. One that `is_extended` cannot be extended again."""

    time: UtcNs
    is_extended: bool


def find_limits(center: int, width_bps: int, factor: int = 1) -> tuple[int, int]:
    """Return the lowest and the highest price that are `factor` times a band's width from its center, in ticks."""
    width = center * width_bps // BASIS_POINTS or 1  # at least one tick, so that a low price can move
    lowest, highest = center - factor * width, center + factor * width
    return lowest if lowest > 1 else 1, highest if highest < MAX_INT else MAX_INT
