"""Partition kinds, and the built-in partitions that every venue has (architecture, streams)."""

import re
from collections.abc import Iterable
from enum import Enum
from functools import lru_cache

COMMAND = "command"
"""Holds control records: epochs, checkpoints, quarantines and activations."""

STATE = "state"
"""Holds decoder snapshots, which keeps bulk data out of the trading partitions."""

SESSION = "session"
"""Holds the FIX session journals, which map sequence numbers to messages."""

CLEARING = "clearing"
"""Holds the ledger's operations and transactions. A venue has it only if the config declares it."""

ALL_PARTICIPANTS = "*"
"""Used in place of a participant's name, for a stream that a whole user partition shares: `sym-1/*`."""

VENUE_PARTITIONS = (COMMAND, STATE, SESSION)
"""The built-in partitions. They have no clock ticks and may be idle for hours."""


class Ticks(Enum):
    """How clock ticks reach a partition. Health expects a partition with ticks to advance even without trading."""

    CLOCK = "from its own clock pair"
    FORWARDED = "as heartbeats from a decoder of another partition"
    NONE = "not at all"


class PartitionKind(Enum):
    """The kinds of partition. A partition's name determines its kind, and only this class interprets the name.

    `naming` lists the allowed names, in which N is a number from 1 to 9999.
    """

    SYMBOL = ("sym-N",), Ticks.CLOCK
    USER = ("user-N",), Ticks.FORWARDED
    CLEARING = (CLEARING,), Ticks.CLOCK
    BUILT_IN = VENUE_PARTITIONS, Ticks.NONE

    def __init__(self, naming: tuple[str, ...], ticks: Ticks) -> None:
        self.naming = naming
        self.ticks = ticks
        self._pattern = re.compile("|".join(naming).replace("N", "[1-9][0-9]{0,3}"))

    @classmethod
    @lru_cache(maxsize=1024)  # cached, because each status poll looks up every partition many times
    def of(cls, partition: str) -> PartitionKind | None:
        """Return the kind of a partition, or None if the name is invalid."""
        return next((kind for kind in cls if kind._pattern.fullmatch(partition)), None)

    def select(self, partitions: Iterable[str]) -> tuple[str, ...]:
        """Return the partitions of this kind, in the given order."""
        return tuple(filter(self._pattern.fullmatch, partitions))


def has_consumers(partition: str) -> bool:
    """Return whether external consumers may read a partition. If so, they may have stored positions that refer to it.

    The built-in partitions are closed to consumers, because they hold tokens, passwords, FIX messages and snapshots.
    """
    return PartitionKind.of(partition) not in (None, PartitionKind.BUILT_IN)


def select_by_ticks(partitions: Iterable[str], ticks: Ticks) -> tuple[str, ...]:
    """Return the partitions that receive clock ticks in the way given by `ticks`. Their order is kept."""
    return tuple(name for name in partitions if (kind := PartitionKind.of(name)) is not None and kind.ticks is ticks)
