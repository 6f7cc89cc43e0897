"""An instrument's price band and the end time of its auction, as the tape and market data state them (decision 277).

The ordinary band moves with every trade, but no record is written for such a move. Instead, a Band contains the band's
width around the last trade price. The matcher computes the new limits from that width, and the readers of its records
do the same, with the same function.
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
    """Any price outside the band. This is the ordinary band."""
    THROUGH = 2
    """Only a bid above the band or an offer below it. This is the wide band."""
    NOTHING = 3
    """No price is rejected. A price outside the band starts or extends a volatility auction instead of trading."""


class Band(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """The lowest and the highest price within a price band, in the ticks of `units`.

    If `follows_bps` is set, each later trade moves the band to that many basis points around the trade's price. No
    record is written for such a move. `max_price` is set for a collateralized contract, and `highest` never exceeds it.
    """

    units: ValidUnits
    lowest: int
    highest: int
    rejects: BandRejects
    follows_bps: int | None
    max_price: int | None

    def follow(self, price: int) -> Band:
        """Return the band after a trade at a price in ticks."""
        if self.follows_bps is None:
            return self
        lowest, highest = find_limits(price, self.follows_bps)
        return structs.replace(self, lowest=lowest, highest=min(highest, self.max_price or MAX_INT))


class AuctionEnd(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """The time at which an auction with a time limit is due to end.

    `is_extended` means that the auction has been extended once, and cannot be extended again.
    """

    time: UtcNs
    is_extended: bool


def find_limits(center: int, width_bps: int, factor: int = 1) -> tuple[int, int]:
    """Return the lowest and the highest price of a band around `center`. All prices are in ticks.

    The band extends `factor` times `width_bps` to each side. The results are limited to the range from 1 to MAX_INT.
    """
    width = center * width_bps // BASIS_POINTS or 1  # at least one tick, so that a low price can move
    lowest, highest = center - factor * width, center + factor * width
    return lowest if lowest > 1 else 1, highest if highest < MAX_INT else MAX_INT
