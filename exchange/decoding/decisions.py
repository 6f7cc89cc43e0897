"""Operator decisions (quarantine, activation, suspension) for one kind of decoder on one partition."""

from collections.abc import Iterable
from typing import NamedTuple

from ordinal.exchange.records.partitions import COMMAND
from ordinal.exchange.records.platform.decoder_commands import (
    STREAM,
    Decision,
    DecoderSuspended,
    PositionQuarantined,
    decode_decision,
)
from ordinal.exchange.records.positions import End
from ordinal.exchange.streams.api import History


class VersionRange(NamedTuple):
    """`version` processes the input from position `first` to the start of the next range."""

    first: End
    version: str
    source_digest: str


class Decisions(NamedTuple):
    """The operator decisions that apply to one kind of decoder on one partition."""

    quarantined: frozenset[int] = frozenset()
    """Input positions that are rejected without being applied."""
    version_ranges: tuple[VersionRange, ...] = ()
    suspended: bool = False

    @property
    def since(self) -> End:
        """The input position at which the last version range starts."""
        return self.version_ranges[-1].first if self.version_ranges else End(0)

    @property
    def version(self) -> str | None:
        """The active version, or None if there is none."""
        return self.version_ranges[-1].version if self.version_ranges and not self.suspended else None

    def version_at(self, position: int) -> str | None:
        """Return the version that processed an input position, or None if none had been activated by then."""
        return next((entry.version for entry in reversed(self.version_ranges) if entry.first <= position), None)


NO_DECISIONS = Decisions()


def decisions_about(kind: str, partition: str, history: Iterable[Decision]) -> Decisions:
    """Combine, in order, the decisions that apply to one kind of decoder and one partition."""
    quarantined: set[int] = set()
    version_ranges: list[VersionRange] = []
    suspended = False
    for decision in history:
        if (decision.decoder, decision.partition) != (kind, partition):
            continue
        if isinstance(decision, PositionQuarantined):
            quarantined.add(decision.position)
        elif isinstance(decision, DecoderSuspended):
            suspended = True
        else:
            suspended = False
            if not version_ranges or version_ranges[-1].version != decision.version:
                version_ranges.append(VersionRange(End(decision.position), decision.version, decision.source_digest))
    return Decisions(frozenset(quarantined), tuple(version_ranges), suspended)


def logged_decisions(log: History, kind: str, partition: str) -> Decisions:
    """Read the decisions from a log, so that tools apply the same ones as the replicas."""
    payloads = (record.payload for record in log.stream_records(COMMAND, STREAM))
    return decisions_about(kind, partition, map(decode_decision, payloads))
