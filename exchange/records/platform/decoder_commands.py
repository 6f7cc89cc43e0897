"""Records of the command partition's `operator` stream: operator commands for decoders.

Replicas, auditors and replay tools all apply them identically (architecture, decoders).
"""

from typing import NamedTuple

from exchange.records.kinds import Kind

STREAM = "operator"


class PositionQuarantined(NamedTuple):
    """Marks a poison record at `position` of `partition`. Decoders of kind `decoder` reject it unprocessed."""

    kind: int
    decoder: str
    partition: str
    position: int
    who: str
    why: str


class DecoderActivated(NamedTuple):
    """From input `position` of `partition` on, `version` writes the output of decoders of kind `decoder`."""

    kind: int
    decoder: str
    partition: str
    position: int
    version: str
    source_digest: str
    """Provenance only: identifies the code of the process that activated the version."""
    who: str
    why: str


class DecoderSuspended(NamedTuple):
    """Stops the replicas of `decoder` in `partition` at their current positions until a version is activated."""

    kind: int
    decoder: str
    partition: str
    who: str
    why: str


def position_quarantined(decoder: str, partition: str, position: int, who: str, why: str) -> PositionQuarantined:
    """Build a PositionQuarantined record."""
    return PositionQuarantined(Kind.POSITION_QUARANTINED, decoder, partition, position, who, why)


def decoder_activated(
    decoder: str, partition: str, position: int, version: str, source_digest: str, who: str, why: str
) -> DecoderActivated:
    """Build a DecoderActivated record."""
    return DecoderActivated(Kind.DECODER_ACTIVATED, decoder, partition, position, version, source_digest, who, why)


def decoder_suspended(decoder: str, partition: str, who: str, why: str) -> DecoderSuspended:
    """Build a DecoderSuspended record."""
    return DecoderSuspended(Kind.DECODER_SUSPENDED, decoder, partition, who, why)
