"""Checks that replicas of a decoder have byte-identical state at the same position.

Compares the snapshots of the replicas running at the end, and the digests of all checkpoints with the same cut.

Replicas with the same error pass. The derivation and books checkers detect those.
"""

from exchange.records.partitions import COMMAND
from exchange.records.platform.checkpoints import STREAMS, decode_checkpoint
from tests.kit.decoders import encode_snapshot
from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first replica whose state differs from another's."""
    snapshots: dict[tuple[str, str, int], bytes] = {}
    for partition, position, decoder in evidence.decoders:
        key = (decoder.kind, partition, position)
        snapshot = encode_snapshot(decoder.snapshot())
        assert snapshots.setdefault(key, snapshot) == snapshot, f"replicas of {key} differ"
    digests: dict[tuple[str, str, int], bytes] = {}
    for record in evidence.records[COMMAND]:
        if record.stream.startswith(STREAMS):
            checkpoint = decode_checkpoint(record.payload)
            key = (checkpoint.decoder, checkpoint.partition, checkpoint.input_end)
            assert digests.setdefault(key, checkpoint.digest) == checkpoint.digest, f"checkpoints of {key} differ"
