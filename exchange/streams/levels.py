"""Read levels: how durable a record must be before a reader receives it (architecture, vocabulary)."""

SEQUENCED = 0
"""The live edge: everything the appender has assigned a position to."""

COMMITTED_1 = 1
"""Synced to the sequencer's own disk. Level k means synced by k committers, always including the sequencer's."""

SETTLED = 255
"""A reader's alias for the venue's configured `settle_level`."""


def level_name(level: int) -> str:
    """Return `sequenced` or `committed:K`."""
    return f"committed:{level}" if level else "sequenced"


def parse_level(text: str, committers: int) -> int:
    """Parse a level name for a venue with that many committers. Raises ValueError if there is no such level."""
    levels = {level_name(level): level for level in range(committers + 1)}
    if text not in levels:
        raise ValueError(f"{text!r} is none of {', '.join(levels)}")
    return levels[text]
