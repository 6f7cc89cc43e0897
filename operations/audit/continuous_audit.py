"""An audit that goes on while the venue runs, from the latest checkpoints on.

It reads the log that the sequencer writes, as `ordinal audit` does, and learns from the sequencer's facts how far that
is settled: so it costs whoever trades nothing but a look at the same disk.
"""

import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import MappingProxyType
from typing import NamedTuple

import uvloop

from exchange.records.partitions import COMMAND, VENUE_PARTITIONS
from exchange.records.platform.decoder_commands import STREAM as DECISIONS
from exchange.records.positions import End, StreamEnd
from exchange.streams.levels import level_name
from exchange.streams.local.storage.log_reader import LoadedLog, LogReader, load_log, load_more
from exchange.streams.log_error import LogError
from exchange.symbol_partition.projection import ProjectionEntry
from exchange.telemetry.status import ProcessStatus
from operations.audit.replay import (
    AuditedStream,
    DifferenceError,
    NotComparableError,
    PartitionAudit,
    Progress,
    outcome_of,
)
from operations.config.venue import Venue, symbol_partitions_of
from operations.errors import CheckFailedError, UnreachableError
from operations.history.venue_log import VenueLog, check_partition, log_directories, sequencer_status

INTERVAL_S = 0.5
_PATIENCE_S = 10
"""How long a sequencer may be away: one that died is started again within 5 s."""


class Settled(NamedTuple):
    """How far every partition of a sequencer is settled at one moment, and the epochs that this lies in."""

    ends: Mapping[str, End]
    epochs: Mapping[str, int]


def settled_of(first: ProcessStatus, second: ProcessStatus, settle_level: int) -> Settled:
    """What the sequencers said of their partitions, asked twice.

    They do not answer at one moment. So what members were told counts as far as it had come at the first answers, and
    what caused that, maybe at another sequencer, as far as the second ones.
    """
    level = level_name(settle_level)
    earlier, later = (
        {entry["name"]: End(entry["levels"][level]) for entry in status["partitions"]} for status in (first, second)
    )
    ends = earlier | {name: later[name] for name in symbol_partitions_of(later)}
    return Settled(ends, {entry["name"]: entry["epoch"] for entry in second["partitions"]})


class ContinuousAudit:
    """Audits `partitions`, each until it has a difference: `differences` has the first of each.

    `stopped` says of those that cannot be compared why, until the operator decides something new about decoders. With
    `only_active` that is so where another version than the installed one is active: an auditor must not take
    what that one makes for wrong. Without, the installed version is compared with whatever was published.
    """

    def __init__(
        self,
        data_dir: Path,
        partitions: Sequence[str],
        symbol_partitions: Sequence[str],
        only_active: bool = False,
        projections: Mapping[str, ProjectionEntry] = MappingProxyType({}),
    ) -> None:
        self._projections = projections
        self._data_dir = data_dir
        self._partitions = partitions
        self._symbol_partitions = symbol_partitions
        self._loaded: dict[Path, LoadedLog] = {}
        self.settled = Settled({}, {})
        self.audits: dict[str, PartitionAudit] = {}
        self.differences: dict[str, DifferenceError] = {}
        self.stopped: dict[str, str] = {}
        self.decided = StreamEnd(0)
        """How many decisions about decoders were known at the last comparison."""
        self._only_active = only_active

    def go_on(self, settled: Settled, progress: Progress) -> None:
        """Compare all that is settled by now. Blocks for as long as that takes.

        Raises LogError when the log is damaged, and whatever `progress` raises to end it.
        """
        log = self._read_on(settled)
        self.settled = settled
        self._obey_decisions(log)
        for partition in self._partitions:
            if partition in self.differences or partition in self.stopped or partition not in log.partitions:
                continue
            if partition not in self.audits:
                self.audits[partition] = PartitionAudit(
                    log, partition, self._symbol_partitions, from_checkpoint=True, projections=self._projections
                )
            try:
                if self._only_active:
                    self.audits[partition].check_active()
                self.audits[partition].go_on(log, settled.ends, progress)
            except DifferenceError as difference:
                self.differences[partition] = difference
            except NotComparableError as error:
                self.stopped[partition] = error.lines[0]

    def _obey_decisions(self, log: VenueLog) -> None:
        """What was decided holds for decoders that are made from now on: begin again at the latest checkpoints."""
        stream = log.partitions[COMMAND].stream(DECISIONS) if COMMAND in log.partitions else None
        decided = StreamEnd(0) if stream is None else stream.end
        if decided > self.decided:
            self.decided = decided
            self.audits.clear()
            self.stopped.clear()

    def _read_on(self, settled: Settled) -> VenueLog:
        """The logs as they stand. The start of a new epoch may have cut what was written and not settled."""
        goes_on = settled.epochs == self.settled.epochs
        for directory in log_directories(self._data_dir):
            loaded = self._loaded.get(directory)
            if loaded is not None and goes_on:
                try:
                    load_more(directory, loaded)
                    continue
                except LogError:
                    pass  # a block that was just being written can look damaged: it is looked at once more
            self._loaded[directory] = load_log(directory)
        return VenueLog(map(LogReader, self._loaded.values()))


async def _asked_twice(venue: Venue, data_dir: Path) -> tuple[ProcessStatus, ProcessStatus] | None:
    """What the sequencers say, and then again; None as long as one does not answer."""
    try:
        first, second = [await sequencer_status(venue, data_dir) for _ in range(2)]
    except UnreachableError:
        return None
    return None if first is None or second is None else (first, second)


def follow_audit(
    venue: Venue, data_dir: Path, only: str | None, progress: Progress
) -> tuple[list[AuditedStream], dict[str, End]]:
    """Audit one partition of a running venue, or all, until Ctrl-C.

    How each stream has fared by then, and up to which end of each partition there is no difference.

    Raises DifferenceError at the first difference, UnreachableError when the venue does not run.
    """
    if only is not None:
        check_partition(venue, only)
    partitions = [name for name in venue.partitions if name not in VENUE_PARTITIONS and only in (None, name)]
    audit = ContinuousAudit(data_dir, partitions, venue.symbol_partitions, projections=venue.projections)
    answered = -float(_PATIENCE_S)
    try:
        while True:
            status = uvloop.run(_asked_twice(venue, data_dir))
            if status is not None:
                audit.go_on(settled_of(*status, venue.settle_level), progress)
                answered = time.monotonic()
            elif time.monotonic() - answered > _PATIENCE_S:
                raise UnreachableError(f"{data_dir}: the venue does not run, so there is nothing to follow")
            for difference in audit.differences.values():
                raise difference
            for reason in audit.stopped.values():
                raise CheckFailedError(reason)
            time.sleep(INTERVAL_S)
    except KeyboardInterrupt:  # Ctrl-C is how following ends
        return outcome_of(audit.audits.values()), {name: found.proved for name, found in audit.audits.items()}
