"""Operator decisions about decoders (quarantine, activation, suspension), read from a log or followed live."""

import asyncio
from collections.abc import Callable, Iterable
from itertools import pairwise
from typing import NamedTuple

from exchange.records.partitions import COMMAND
from exchange.records.platform.decoder_commands import (
    STREAM,
    Decision,
    DecoderSuspended,
    FirstReleaseRetired,
    PairDecision,
    PositionQuarantined,
    decode_decision,
)
from exchange.records.positions import End, Position, StreamEnd
from exchange.streams.api import History, ReadRun, StreamClient


class VersionRange(NamedTuple):
    """The input that one decoder version processes: from position `first` to the start of the next range."""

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
        """The input position from which the most recently activated version applies, or 0 if there is none."""
        return self.version_ranges[-1].first if self.version_ranges else End(0)

    @property
    def version(self) -> str | None:
        """The active version, or None if there is none."""
        return self.version_ranges[-1].version if self.version_ranges and not self.suspended else None

    def version_at(self, position: int) -> str | None:
        """Return the version that processed an input position, or None if none had been activated by then."""
        return next((entry.version for entry in reversed(self.version_ranges) if entry.first <= position), None)

    def could_reach(self, version: str, end: int) -> bool:
        """Return whether `version` could have applied the input up to `end` before another version replaced it.

        This is always true for the most recently activated version, and for any version if there has been no
        activation.
        """
        ranges = self.version_ranges
        if not ranges or ranges[-1].version == version:
            return True
        return any(entry.version == version and end <= following.first for entry, following in pairwise(ranges))


NO_DECISIONS = Decisions()


def decisions_about(kind: str, partition: str, history: Iterable[Decision]) -> Decisions:
    """Combine, in order, the decisions that apply to one kind of decoder and one partition."""
    quarantined: set[int] = set()
    version_ranges: list[VersionRange] = []
    suspended = False
    for decision in history:
        if isinstance(decision, FirstReleaseRetired) or (decision.decoder, decision.partition) != (kind, partition):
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


class DecisionsReader:
    """Reads the operator's decisions from the command partition, and follows new ones.

    Once `read` has returned, `history` has the durable decisions in order. `on_decision` is called for each later one.
    """

    def __init__(self, client: StreamClient, settle_level: int, on_decision: Callable[[PairDecision], None]) -> None:
        self._client = client
        self._level = settle_level
        self._on_decision = on_decision
        self._target_end = StreamEnd(0)
        self._caught_up = asyncio.Event()
        self.history: list[Decision] = []

    async def read(self) -> None:
        """Read all existing decisions, continuing across sequencer reconnects."""
        self._client.subscribe(COMMAND, self, self._level, Position(0), (STREAM,))
        await self._caught_up.wait()

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Note how many decisions the stream has now. `read` returns once all of those have been delivered."""
        self._target_end = ends.get(STREAM, StreamEnd(0))
        self._check_caught_up()

    def on_truncated(self, cut: Position) -> Position:
        """Resume at the truncation point. Durable decisions always survive a new epoch."""
        return cut

    def on_records(self, run: ReadRun) -> None:
        """Store durable decisions, skipping any that a new epoch delivers again."""
        if run.stream != STREAM:
            return  # skip the log's own records, which assign numbers to stream names
        for payload in run.payloads[max(0, len(self.history) - run.first) :]:
            decision = decode_decision(payload)
            self.history.append(decision)
            if self._caught_up.is_set() and not isinstance(decision, FirstReleaseRetired):
                self._on_decision(decision)

    def on_level(self, end: End) -> None:
        """Check after each batch of blocks whether the reader has caught up."""
        self._check_caught_up()

    def _check_caught_up(self) -> None:
        if len(self.history) >= self._target_end:
            self._caught_up.set()
