"""Records of the command partition's `operator` stream: what the operator decided about decoders.

Every copy, every auditor and every tool that derives anything honours them alike (architecture, decoders).
"""

from typing import NamedTuple

from exchange.records.kinds import Kind

STREAM = "operator"


class PositionQuarantined(NamedTuple):
    """The record at `position` of `partition` crashes decoders of kind `decoder`: they reject it unread."""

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
    """Copies of kind `decoder` end where they stand, and none goes on in `partition` until a version is activated."""

    kind: int
    decoder: str
    partition: str
    who: str
    why: str


def position_quarantined(decoder: str, partition: str, position: int, who: str, why: str) -> PositionQuarantined:
    """A PositionQuarantined with its kind filled in."""
    return PositionQuarantined(Kind.POSITION_QUARANTINED, decoder, partition, position, who, why)


def decoder_activated(
    decoder: str, partition: str, position: int, version: str, source_digest: str, who: str, why: str
) -> DecoderActivated:
    """A DecoderActivated with its kind filled in."""
    return DecoderActivated(Kind.DECODER_ACTIVATED, decoder, partition, position, version, source_digest, who, why)


def decoder_suspended(decoder: str, partition: str, who: str, why: str) -> DecoderSuspended:
    """A DecoderSuspended with its kind filled in."""
    return DecoderSuspended(Kind.DECODER_SUSPENDED, decoder, partition, who, why)
