"""Partition names, and the built-in partitions that every venue has (architecture, streams)."""

import re

COMMAND = "command"
"""Holds control records: epochs, checkpoints, quarantines and activations."""

STATE = "state"
"""Holds decoder snapshots, which keeps bulk data out of the trading partitions."""

SESSION = "session"
"""Holds the FIX session journals, which map sequence numbers to messages."""

VENUE_PARTITIONS = (COMMAND, STATE, SESSION)
"""The built-in partitions. They have no clock ticks and may be idle for hours."""

_SYMBOL_PARTITION = re.compile(r"sym-[1-9][0-9]{0,3}")


def is_symbol_partition(name: str) -> bool:
    """Return whether `name` is a symbol partition, which matches orders and has clock ticks."""
    return _SYMBOL_PARTITION.fullmatch(name) is not None
