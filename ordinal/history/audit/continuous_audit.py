"""Audits a running venue continuously, starting from the latest checkpoints.

Like `ordinal audit`, it reads the stored history directly. It asks the sequencers only for their durable ends. So it
affects the order path only by reading from the same disk.
"""

import math
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import uvloop

from exchange.decoding.decoder import DecoderSpec
from exchange.hosting.engine import select_engine
from exchange.hosting.process_config import ProcessConfig
from exchange.records.partitions import COMMAND
from exchange.records.platform.decoder_commands import STREAM as DECISIONS
from exchange.records.positions import End, StreamEnd
from exchange.streams.api import History, level_name
from exchange.telemetry.status import PartitionStatus
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, UnreachableError
from ordinal.history.audit.replay import (
    AuditedStream,
    DifferenceError,
    NotComparableError,
    PartitionAudit,
    Violation,
    log_ends,
    unique_results,
)
from ordinal.history.audit.workers import Progress
from ordinal.history.venue_log import (
    check_partition,
    explain_silence,
    fetch_partitions,
    observer_config,
)

INTERVAL_S = 0.5


class DurableEnds(NamedTuple):
    """The durable end and the epoch of every partition."""

    ends: Mapping[str, End]
    input_ends: Mapping[str, End]
    """The durable ends from a later poll. The input below them includes the cause of every record below `ends`."""
    epochs: Mapping[str, int]


def merge_durable_ends(
    first: Sequence[PartitionStatus], second: Sequence[PartitionStatus], settle_level: int
) -> DurableEnds:
    """Combine two consecutive polls of the sequencers into consistent ends.

    Sequencers respond at different times, so one poll may include a report but not its cause on another sequencer. The
    audit therefore compares output up to the first poll, and replays input up to the second. That includes every cause,
    even if two partitions feed each other.
    """
    level = level_name(settle_level)
    earlier, later = ({entry.name: End(entry.levels[level]) for entry in status} for status in (first, second))
    return DurableEnds(earlier, later, {entry.name: entry.epoch for entry in second})


class ContinuousAudit:
    """Audits each partition in `audited` until its first mismatch, which is kept in `differences`.

    `stopped` has the reason for each partition that cannot be audited. The audit tries again after the operator's next
    decision about a decoder.

    With `only_active`, a partition is also stopped if its active decoder version is not the installed one, so that
    another version's output is not reported as wrong. Otherwise all published output is compared with the installed
    version.
    """

    def __init__(
        self,
        config: ProcessConfig,
        audited: Sequence[str],
        decoders: Collection[DecoderSpec],
        partitions: Collection[str],
        only_active: bool = False,
    ) -> None:
        self._engine = select_engine(config)
        self._audited = audited
        self._decoders = decoders
        self._partitions = partitions
        self._history: History | None = None
        self.durable = DurableEnds({}, {}, {})
        self.audits: dict[str, PartitionAudit] = {}
        self.differences: dict[str, DifferenceError] = {}
        self.violations: dict[str, Violation] = {}
        """The first violation of an invariant in each partition. Unlike a mismatch, it does not end the audit."""
        self.stopped: dict[str, str] = {}
        self.decision_count = StreamEnd(0)
        """The number of decoder decisions known at the last comparison."""
        self._only_active = only_active

    def advance(self, durable: DurableEnds, progress: Progress) -> None:
        """Compare all records up to the durable ends. This call blocks.

        Raises LogError if the log is damaged. `progress` may raise an exception to abort.
        """
        log = self._refresh_log(durable)
        self.durable = durable
        self._apply_decisions(log)
        # In a cluster, an indexer's status may include an effect but not yet its cause. The history there has only
        # durable records and was read after the status, so use its ends for the input.
        input_ends = log_ends(log) if self._engine.stores_only_durable else durable.input_ends
        for partition in self._audited:
            if partition in self.differences or partition in self.stopped or partition not in log.partitions:
                continue
            if partition not in self.audits:
                self.audits[partition] = PartitionAudit(
                    log, partition, self._decoders, self._partitions, from_checkpoint=True
                )
            try:
                if self._only_active:
                    self.audits[partition].check_active()
                self.audits[partition].advance(log, durable.ends[partition], input_ends, progress)
            except DifferenceError as difference:
                self.differences[partition] = difference
            except NotComparableError as error:
                self.stopped[partition] = error.lines[0]
            for violation in self.audits[partition].violations:
                self.violations.setdefault(partition, violation)

    def describe_fault(self, partition: str) -> str | None:
        """Return one line about a partition's mismatch, or else about its violation of an invariant, or None."""
        if partition in self.differences:
            return self.differences[partition].lines[0]
        return str(self.violations[partition]) if partition in self.violations else None

    def _apply_decisions(self, log: History) -> None:
        """Restart from the latest checkpoints if the operator has made a new decision, such as a quarantine.

        A replay reads the decisions only when it is created.
        """
        stream_ends = log.partitions[COMMAND].stream_ends if COMMAND in log.partitions else {}
        decision_count = stream_ends.get(DECISIONS, StreamEnd(0))
        if decision_count > self.decision_count:
            self.decision_count = decision_count
            self.audits.clear()
            self.stopped.clear()

    def _refresh_log(self, durable: DurableEnds) -> History:
        """Extend the history. Reopen it after an epoch change, which may have truncated records not yet durable."""
        if self._history is not None and durable.epochs == self.durable.epochs:
            self._history.refresh()
        else:
            self._history = self._engine.open_history()
        return self._history


async def _poll_twice(
    venue: Venue, data_dir: Path
) -> tuple[Sequence[PartitionStatus], Sequence[PartitionStatus]] | None:
    """Poll the sequencers twice. Return None if any of them does not respond."""
    try:
        first, second = [await fetch_partitions(venue, data_dir) for _ in range(2)]
    except UnreachableError:
        return None
    return None if first is None or second is None else (first, second)


def follow_audit(
    venue: Venue, data_dir: Path, only: str | None, progress: Progress
) -> tuple[list[AuditedStream], dict[str, End], list[Violation]]:
    """Audit one or all partitions of a running venue until Ctrl-C, or until an invariant is violated.

    Returns the result for each stream, the verified end of each partition, and the violations. Raises DifferenceError
    at the first mismatch, and UnreachableError if the venue is not running.
    """
    if only is not None:
        check_partition(venue, only)
    audited = [name for name in venue.audited_partitions if only in (None, name)]
    config = observer_config(venue, data_dir)
    audit = ContinuousAudit(config, audited, venue.decoders.values(), venue.partitions)
    last_response = -math.inf
    with suppress(KeyboardInterrupt):  # the normal way to end --follow
        while True:
            status = uvloop.run(_poll_twice(venue, data_dir))
            if status is not None:
                audit.advance(merge_durable_ends(*status, venue.settle_level), progress)
                last_response = time.monotonic()
            elif time.monotonic() - last_response > select_engine(config).failover_s:
                raise UnreachableError(f"{uvloop.run(explain_silence(venue, data_dir))}, so there is nothing to follow")
            for difference in audit.differences.values():
                raise difference
            if audit.violations:
                break
            for reason in audit.stopped.values():
                raise CheckFailedError(reason)
            time.sleep(INTERVAL_S)
    results = unique_results(entry for found in audit.audits.values() for entry in found.results())
    for name, found in audit.audits.items():  # `results` has finished each replay, which may have found more violations
        for violation in found.violations:
            audit.violations.setdefault(name, violation)
    return results, {name: found.proved for name, found in audit.audits.items()}, list(audit.violations.values())
