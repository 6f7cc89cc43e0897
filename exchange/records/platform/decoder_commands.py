"""Records of the command partition's `operator` stream: operator commands for decoders.

Replicas, auditors and replay tools all apply them identically (architecture, decoders).
"""

from collections.abc import Callable

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind

STREAM = "operator"


class PositionQuarantined(Payload, frozen=True, tag=Kind.POSITION_QUARANTINED.value):
    """Tells decoders to reject a poison record without processing it.

    The record is at `position` of `partition`. Only the decoders of kind `decoder` are affected.
    """

    decoder: str
    partition: str
    position: int
    who: str
    why: str


class DecoderActivated(Payload, frozen=True, tag=Kind.DECODER_ACTIVATED.value):
    """Selects the `version` of `decoder` that writes the output, from input `position` of `partition` on."""

    decoder: str
    partition: str
    position: int
    version: str
    source_digest: str
    """Identifies the code of the process that activated the version. It is only for information."""
    who: str
    why: str


class DecoderSuspended(Payload, frozen=True, tag=Kind.DECODER_SUSPENDED.value):
    """Stops the replicas of `decoder` in `partition` at their current positions until a version is activated."""

    decoder: str
    partition: str
    who: str
    why: str


class FirstReleaseRetired(Payload, frozen=True, tag=Kind.FIRST_RELEASE_RETIRED.value):
    """Has no effect, and is no longer written.

    Releases 1.1 to 2.0 wrote it when they upgraded a venue of release 1.0. That release cannot decode it, and so could
    not activate a decoder afterwards.
    """

    who: str
    why: str


PairDecision = PositionQuarantined | DecoderActivated | DecoderSuspended
"""A decision about the replicas of one decoder."""
Decision = PairDecision | FirstReleaseRetired
decode_decision: Callable[[bytes], Decision] = msgspec.msgpack.Decoder(Decision).decode
"""Decode a command. Raises one of DECODE_ERRORS for an unknown kind, because it is unsafe to ignore a command."""
