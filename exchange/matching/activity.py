"""Counts a matcher's orders and trades for monitoring (decision 84)."""

from collections import defaultdict
from decimal import Decimal

from ordinal.exchange.records.trading.reference_data import Units


class Activity:
    """Counts by symbol since the matcher was created or restored. They affect neither its output nor its snapshot."""

    def __init__(self) -> None:
        self.orders: defaultdict[str, int] = defaultdict(int)
        """Accepted new orders."""
        self.trades: defaultdict[str, int] = defaultdict(int)
        self.lots: defaultdict[tuple[str, Units], int] = defaultdict(int)
        """Traded lots, by symbol and by the units at the time of the trade."""

    def sum_volumes(self) -> dict[str, Decimal]:
        """Return the traded quantity by symbol, in the unit of OrderQty(38)."""
        volumes: dict[str, Decimal] = {}
        for (symbol, (_, _, mantissa, decimals)), lots in self.lots.items():
            volumes[symbol] = volumes.get(symbol, 0) + Decimal(lots * mantissa).scaleb(-decimals)
        return volumes
