"""The targets and loads of part `latency`, and the selection that one run measures."""

from dataclasses import dataclass

TARGETS = CURRENT, BASELINE, DEMO, QUICKFIX = "current", "baseline", "demo", "quickfix"
LONE, SATURATED = "one at a time", "saturated"
"""The closed-loop loads. The others are named by their rate."""
CLIENT, LOG = "load client", "log"
"""Entries next to the target's processes in a table of counters."""


@dataclass(frozen=True, slots=True)
class Options:
    """`baseline` is a commit, or empty. The demo runs only with the first number of `sessions`."""

    baseline: str
    targets: list[str]
    rates: list[int]
    sessions: list[int]
    rounds: int
