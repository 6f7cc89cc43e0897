"""What a run of the benchmarks measures."""

from dataclasses import dataclass

STANDARD, QUICKFIX, SYNCED_QUICKFIX = "standard", "quickfix", "quickfix-synced"
LAYOUTS = STANDARD, "low-latency", "single"
TARGETS = *LAYOUTS, QUICKFIX, SYNCED_QUICKFIX
"""The layouts as they ship, with market data and clearing, and the peer without and with a durable store."""


@dataclass(frozen=True, slots=True)
class Options:
    """The defaults give the published figures. Without `targets`, `rates` or `dimensions`, a part uses its own."""

    baseline: str = ""
    targets: tuple[str, ...] = ()
    rates: tuple[int, ...] = ()
    rounds: int = 5
    scale: float = 1.0
    dimensions: tuple[str, ...] = ()

    def resize(self, count: int, least: int = 1) -> int:
        """Return a part's number of orders, members or seconds at this run's scale."""
        return max(least, round(count * self.scale))
