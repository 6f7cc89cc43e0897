"""The `[limits]` keys of decoder processes, each with a default and a consequence (architecture, rule 15)."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class CheckpointLimits:
    """Checkpoint intervals. Whichever is reached first applies, which bounds the replay after a restart."""

    checkpoint_records: int = 200_000
    """Input positions between checkpoints. A higher value means fewer snapshots but longer restarts."""
    checkpoint_s: int = 600
    """Seconds of sequencing time between two checkpoints."""
