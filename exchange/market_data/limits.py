"""The limits of the market data feed (architecture, rule 15). Keys of `[limits]` in the config."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class MarketDataLimits:
    """Each name gives its unit."""

    conflation_ms: int = 100
    """Minimum interval between updates. Changes to a price level within it are netted. Every trade is sent."""
    market_data_stale_ms: int = 5_000
    """Age of a partition's latest market data record at which subscribers are notified that its books are stale."""
