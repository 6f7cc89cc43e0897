"""The terms of an instrument that market data publishes in addition to its definition (decision 184)."""

from exchange.records.codec import Options
from exchange.records.trading.entities import Instrument
from exchange.runtime.times import UtcNs


class Terms(Options, frozen=True):
    """An instrument's description, its limits, and the state of its settlement. Prices and quantities are decimal text.

    `announced_price` will be paid at `settles_at`, unless the operator replaces or withdraws it. While the payment is
    held, `settles_at` is None. After the payment, both are None, and `settlement_price` is the price that was paid.
    """

    cash_settled: bool = False
    description: str | None = None
    max_price: str | None = None
    max_position: str | None = None
    closes_at: UtcNs | None = None
    announced_price: str | None = None
    settles_at: UtcNs | None = None
    settlement_price: str | None = None

    def forbids_trading(self, now: UtcNs) -> bool:
        """Return whether the closing time has come, or a result is announced but not paid yet."""
        return self.announced_price is not None or (self.closes_at is not None and self.closes_at <= now)


NO_TERMS = Terms()


def read_terms(listing: Instrument) -> Terms:
    """Return the terms that an instrument's settings give it."""
    return Terms(
        cash_settled=listing.cash_settled,
        description=listing.description,
        max_price=listing.max_price,
        max_position=listing.max_position,
        closes_at=listing.closing_time,
    )
