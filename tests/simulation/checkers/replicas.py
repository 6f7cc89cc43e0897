"""Copies of one decoder that stand at one position are in one state, byte for byte.

Looks at the copies that live at the end, and at every checkpoint that any copy ever named: those of one decoder with
one cut have one digest.

Does not prove that the state is right: copies that are wrong alike pass. Derivation and the book's checker see those.
"""

from exchange.decoding.snapshot import whole
from exchange.records.codec import decode
from exchange.records.partitions import COMMAND
from exchange.records.platform.checkpoints import STREAMS, Checkpoint
from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """AssertionError for the first copy whose state differs from another's."""
    snapshots: dict[tuple[str, str, int], bytes] = {}
    for partition, position, decoder in evidence.decoders:
        key = (decoder.kind, partition, position)
        snapshot = whole(decoder.snapshot())
        assert snapshots.setdefault(key, snapshot) == snapshot, f"copies of {key} differ"
    digests: dict[tuple[str, str, int], bytes] = {}
    for record in evidence.records[COMMAND]:
        if record.stream.startswith(STREAMS):
            named = Checkpoint(*decode(record.payload))
            key = (named.decoder, named.partition, named.cut[0][2])
            assert digests.setdefault(key, named.digest) == named.digest, f"checkpoints of {key} differ"
