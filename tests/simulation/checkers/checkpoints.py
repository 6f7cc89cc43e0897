"""Checks that a checkpoint refers only to positions that were durable when it was published.

All partitions share one log, and each block header records how much of the log was synced when the block was sealed.
Every position in a checkpoint must lie below that offset.

The derivation checker covers the checkpointed state, through the output of decoders restored from it.
"""

from exchange.records.partitions import COMMAND, STATE
from exchange.records.platform.checkpoints import STREAMS, decode_checkpoint
from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first checkpoint that refers to a position that was not durable."""
    state = {(record.stream, record.stream_position): record.position for record in evidence.records[STATE]}
    for record in evidence.records[COMMAND]:
        if not record.stream.startswith(STREAMS):
            continue
        checkpoint = decode_checkpoint(record.payload)
        _, synced = evidence.extents[COMMAND][record.position]
        contents = state[f"{checkpoint.decoder}/{checkpoint.partition}/{checkpoint.tag}", checkpoint.contents_position]
        outputs = [(output.partition, output.partition_end) for output in checkpoint.outputs]
        for partition, end in [(checkpoint.partition, checkpoint.input_end), *outputs, (STATE, contents + 1)]:
            block_end, _ = evidence.extents[partition][end - 1] if end else (0, 0)
            assert block_end <= synced, (
                f"{record.stream} {record.stream_position} refers to {partition} {end}, which was not durable"
            )
