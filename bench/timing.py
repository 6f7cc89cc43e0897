"""Measures CPU time per call in interleaved rounds, so that drift in machine speed affects all callables equally.

Process CPU time is used instead of wall time, to exclude other load on the machine.
"""

import gc
import statistics
import time
from collections.abc import Callable, Mapping

ROUNDS = 9
ROUND_NS = 60_000_000
PROBE_CALLS = 200


def microseconds_per_call(calls: Mapping[str, Callable[[], object]]) -> dict[str, float]:
    """Return each callable's median microseconds per call, with garbage collection off."""
    counts = {name: max(1, int(ROUND_NS / _round(call, PROBE_CALLS))) for name, call in calls.items()}
    rounds: dict[str, list[float]] = {name: [] for name in calls}
    for _ in range(ROUNDS):
        for name, call in calls.items():
            rounds[name].append(_round(call, counts[name]))
    return {name: round(statistics.median(figures) / 1000, 2) for name, figures in rounds.items()}


def _round(call: Callable[[], object], calls: int) -> float:
    """Time one round and return nanoseconds per call."""
    numbers = range(calls)
    gc.collect()
    gc.disable()
    try:
        start = time.process_time_ns()
        for _ in numbers:
            call()
        return (time.process_time_ns() - start) / calls
    finally:
        gc.enable()
