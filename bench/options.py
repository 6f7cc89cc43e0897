"""What a run of the benchmarks measures."""

from dataclasses import dataclass

STANDARD, LOW_LATENCY, SINGLE, FULL, QUICKFIX = "standard", "low-latency", "single", "full", "quickfix"
TARGETS = STANDARD, LOW_LATENCY, SINGLE, FULL, QUICKFIX
"""The three layouts with only the order path, `standard` with market data and clearing, and the peer."""


@dataclass(frozen=True, slots=True)
class Options:
    """The defaults give the published figures. Without `targets` or `rates`, a part uses its own."""

    baseline: str = ""
    targets: tuple[str, ...] = ()
    rates: tuple[int, ...] = ()
    rounds: int = 5
    scale: float = 1.0

    def resize(self, count: int, least: int = 1) -> int:
        """Return a part's number of orders, members or seconds at this run's scale."""
        return max(least, round(count * self.scale))
