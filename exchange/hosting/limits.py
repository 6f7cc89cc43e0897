"""The venue's `[limits]` table, and the limits of process supervision (architecture, rule 15)."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TypeVar

import msgspec

_Group = TypeVar("_Group")


@dataclass(frozen=True, slots=True)
class LimitTable:
    """Every `[limits]` key with its value. Read it with `select`.

    Each component declares its limits as a dataclass in its own package. The table has no field per group because
    this package cannot import the gateway.
    """

    values: Mapping[str, int]

    def select(self, group: type[_Group]) -> _Group:
        """Build a group of limits, such as StreamLimits, from the keys that match its fields."""
        return msgspec.convert(self.values, group)


@dataclass(frozen=True, slots=True)
class SupervisionLimits:
    """Limits on restarting, stopping and monitoring processes."""

    crashes_per_minute: int = 5
    """Crashes within a minute after which a process is marked failed and no longer restarted."""
    hang_timeout_s: int = 15
    """Time without a status reply after which the supervisor kills and restarts a process."""
    cluster_wait_s: int = 60
    """Time for which a starting node waits for its NATS cluster before it exits."""
    stop_grace_ms: int = 10_000
    """Time for an orderly shutdown before a process is killed. A decoder may use half for its final checkpoint."""
    stale_after_ms: int = 2_000
    """Time for which a log position may stand still or lag before health reports it."""
