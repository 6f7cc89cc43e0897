"""A checkpoint names only what was settled when it was named.

The log has one order for all partitions, and a block says how much of the log was on disk when it was sealed: what a
checkpoint names must lie below what was on disk then.

Does not check that the state in a checkpoint is right: whoever starts from it goes on from there, and is derived again.
"""

from exchange.records.codec import decode
from exchange.records.partitions import COMMAND, STATE
from exchange.records.platform.checkpoints import STREAMS, Checkpoint
from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """AssertionError for the first checkpoint that names what could still be lost."""
    state = {(record.stream, record.stream_position): record.position for record in evidence.records[STATE]}
    for record in evidence.records[COMMAND]:
        if not record.stream.startswith(STREAMS):
            continue
        named = Checkpoint(*decode(record.payload))
        _, synced = evidence.extents[COMMAND][record.position]
        contents = state[f"{named.decoder}/{named.partition}/{named.tag}", named.contents_at]
        for partition, end in [*((place[0], place[3]) for place in named.cut), (STATE, contents + 1)]:
            reach, _ = evidence.extents[partition][end - 1] if end else (0, 0)
            assert reach <= synced, (
                f"{record.stream} {record.stream_position} names {partition} {end}, not settled then"
            )
