"""`ordinal audit`: what the copies of every decoder published, proved by deriving it again (architecture, rule 7).

A decoder reads its input from the log, and what it emits is compared byte for byte with what the log holds at the same
stream positions. It begins at position 0, where nothing has to be believed; or at the latest checkpoint, for a quick
look and for an audit that goes on while the venue runs. On its way it compares its state with every checkpoint of any
copy. The end of the log is a moment of a running venue: input whose consequences are not written yet is counted, not
judged. A record that no input caused is a difference.

The installed code replays the output of every version. Equal bytes prove a range, whichever version wrote it. A
mismatch in another version's output may be an intended change, so a full audit reports that range as not proved and
continues from the checkpoint at which the next version took over.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path
from types import MappingProxyType
from typing import Any, NamedTuple

from exchange.decoding.checkpoints.logged_checkpoints import LoggedCheckpoint, checkpoints_from, restore_nearest
from exchange.decoding.checkpoints.stored_snapshot import digest_of_state
from exchange.decoding.cut import Cut
from exchange.decoding.decisions import logged_decisions
from exchange.decoding.decoder import Decoder
from exchange.decoding.quarantine import under_quarantine
from exchange.decoding.rederive import Derived, rederive
from exchange.decoding.runner import DecoderCrashedError
from exchange.records.codec import encode
from exchange.records.partitions import COMMAND, VENUE_PARTITIONS
from exchange.records.platform.projection import STREAMS as PROJECTIONS
from exchange.records.platform.projection import projection_stream, scope_projection_of
from exchange.records.positions import End, Position, StreamEnd, StreamPosition
from exchange.records.record import Record
from exchange.records.trading.heartbeat import STREAM as HEARTBEAT
from exchange.records.trading.trade_tape import STREAM as TAPE
from exchange.streams.local.storage.log_reader import RecordLog
from exchange.symbol_partition.matching.matcher import Matcher
from exchange.symbol_partition.projection import ProjectionEntry, make_projection
from exchange.symbol_partition.user_partitioner import UserPartitioner
from operations.config.venue import Venue
from operations.errors import CheckFailedError
from operations.history.record_text import describe_payload, payload_text, record_to_json
from operations.history.venue_log import VenueLog, check_partition, read_log

_REPORT_EVERY = 10_000


@dataclass(slots=True)
class AuditedStream:
    """How one stream fared: records that are equal, and derived ones that nobody has written yet."""

    partition: str
    stream: str
    source: str
    first: int = 0
    """The stream position from which on it was compared."""
    equal: int = 0
    unwritten: int = 0
    other_versions: int = 0
    """Checkpoints whose states have another spelling: nothing can be said of them."""


def audited_line(entry: AuditedStream) -> str:
    """How a stream fared, for a human."""
    begin = f" from {entry.first} on" if entry.first else ""
    unwritten = f", {entry.unwritten} not written yet" if entry.unwritten else ""
    others = f", {entry.other_versions} of other versions" if entry.other_versions else ""
    records = f"{entry.equal} records{begin} equal what {entry.source} derives{unwritten}{others}"
    return f"{entry.partition} {entry.stream}: {records}"


class DifferenceError(CheckFailedError):
    """The first record that is not what its input says it must be."""

    def __init__(self, found: Record, partition: str, source: str, derived: bytes | None, version: str | None) -> None:
        self._found = record_to_json(found) | {"partition": partition, "source": source, "version": version}
        self._derived = (
            None if derived is None else dict(zip(("kind", "payload"), describe_payload(derived), strict=True))
        )
        said = "nothing: no input caused it" if derived is None else payload_text(derived)
        place = f"{partition} position {found.position}: {found.stream}[{found.stream_position}]"
        writer = "" if version is None else f" (written by version {version})"
        super().__init__(
            (
                f"{place} differs from {source}{writer}",
                f"  written: {payload_text(found.payload)}",
                f"  derived: {said}",
            )
        )

    def to_json(self) -> dict[str, Any]:
        """What `--json` prints: the record as `tail` does, and what was derived in its place, if anything was."""
        return {"difference": self._found | {"derived": self._derived}}


class NotComparableError(CheckFailedError):
    """The installed decoder cannot say what the input means."""


class UnprovedRange(NamedTuple):
    """Input from `first` to `end` (exclusive) for which the installed code does not reproduce `version`'s output."""

    decoder: str
    partition: str
    first: int
    end: int
    version: str
    reason: str

    def __str__(self) -> str:
        return (
            f"NOT PROVED: {self.partition} positions {self.first} to {self.end - 1}: {self.reason}; "
            f"run ordinal audit from a release with {self.decoder} version {self.version}"
        )


class AuditReport(NamedTuple):
    """The result of an audit that found no difference in the output of the installed versions."""

    streams: list[AuditedStream]
    unproved: list[UnprovedRange]


Progress = Callable[[str, int, int], None]
"""Told the partition, how many of its records have been compared or passed over, and how many it has."""


def audit_venue(
    venue: Venue, data_dir: Path, only: str | None, progress: Progress, from_checkpoint: bool = False
) -> AuditReport:
    """Audit one partition or all. Raises DifferenceError at the first difference, and as `read_log` does."""
    if only is not None:
        check_partition(venue, only)
    log = read_log(data_dir)
    audits = []
    for partition in venue.partitions if only is None else (only,):
        if partition not in log.partitions or partition in VENUE_PARTITIONS:
            continue  # nothing was ever sequenced in it, or nothing that a decoder publishes for others
        audit = PartitionAudit(log, partition, venue.symbol_partitions, from_checkpoint, venue.projections)
        audit.go_on(log, log_ends(log), progress)
        audits.append(audit)
    streams = outcome_of(audits)
    return AuditReport(streams, list(dict.fromkeys(found for audit in audits for found in audit.unproved)))


def outcome_of(audits: Iterable["PartitionAudit"]) -> list[AuditedStream]:
    """How each stream has fared, each once: audits of two user partitions pass checkpoints of the same partitioners."""
    audited = [entry for audit in audits for entry in audit.outcome()]
    return list({(entry.partition, entry.stream): entry for entry in audited}.values())


def log_ends(log: RecordLog) -> Mapping[str, End]:
    """All that is written, and can be compared."""
    if isinstance(log, VenueLog):
        return log.ends
    return {name: table.end for name, table in log.partitions.items()}


def _symbol_partition_of(stream: str) -> str | None:
    """`sym-1` of `sym-1/ACME`: who derives it. The stream that binds names to numbers is the appender's own."""
    source, slash, _ = stream.partition("/")
    return source if slash else None


class _Source:
    """One decoder over one input partition: a replay from each checkpoint at which a version took over."""

    def __init__(
        self, log: RecordLog, name: str, target: str, make: Callable[[], Decoder], from_checkpoint: bool
    ) -> None:
        self.name = name
        self.target = target
        self.log = log
        self.input_end = End(0)
        fresh = make()
        self.kind, self.version = fresh.kind, fresh.version
        self.decisions = logged_decisions(log, fresh.kind, name)
        self.is_strict = from_checkpoint
        """Whether another version's output must match too: upgrade checks compare the installed code with it."""
        self.states: dict[str, AuditedStream] = {}
        if from_checkpoint:
            starts = [log_ends(log).get(name, End(0))]
        else:
            starts = [End(0), *(stretch.first for stretch in self.decisions.stretches[1:])]
        self.replays: list[_Replay] = []
        following: Cut | None = None
        for start in reversed(starts):
            decoder, begin = restore_nearest(log, make, name, start)
            if following is None or begin.end < following.end:
                self.replays.insert(0, _Replay(self, decoder, begin, following))
                following = begin
        self.begin = self.replays[0].begin

    def read_on(self, log: RecordLog, end: End) -> None:
        """The input goes on, up to `end`."""
        self.log, self.input_end = log, end

    def check_active(self) -> None:
        """NotComparableError when another version than the installed one was active as it began."""
        if self.decisions.version != self.version:
            what = f"installed {self.kind} version {self.version} of {self.name} is not active"
            raise NotComparableError(f"{what}, {self.decisions.version or 'none'} is")

    def prove(self, record: Record) -> bool:
        """Compare an output record. Return False if it precedes the first replay or lies in an unproved range."""
        for replay in reversed(self.replays):
            if record.stream_position >= replay.begin.emitted.get((self.target, record.stream), 0):
                return replay.prove(record)
        return False


class _Replay:
    """The installed decoder over the input from the cut `begin` to the cut `following`, or to the end of the input."""

    def __init__(self, source: _Source, decoder: Decoder, begin: Cut, following: Cut | None) -> None:
        self._source = source
        self._decoder = under_quarantine(decoder, source.decisions.quarantined)
        self.begin = begin
        self._following = following
        self._read = begin.end
        self._emitted = dict(begin.emitted)
        self._derived: Iterator[Derived] = iter(())
        self._waiting: dict[str, deque[Derived]] = {}
        self._lasting: dict[str, bytes] = {}
        self.unproved: UnprovedRange | None = None

    @property
    def _end(self) -> End:
        return self._source.input_end if self._following is None else min(self._source.input_end, self._following.end)

    def prove(self, record: Record) -> bool:
        """Compare the next record of a stream. Return False if the range is unproved; raise DifferenceError."""
        derived = self._next_of(record.stream)
        if self.unproved is not None:
            return False
        if (
            derived is not None
            and derived.stream_position == record.stream_position
            and derived.payload == record.payload
        ):
            return True
        source = self._source
        cause, payload = (self._end - 1, None) if derived is None else (derived.cause, derived.payload)
        self._fail(
            cause, DifferenceError(record, source.target, source.name, payload, source.decisions.version_at(cause))
        )
        return False

    def _fail(self, position: int, error: CheckFailedError) -> None:
        """Raise `error`, or mark the range as unproved if another version processed the input at `position`."""
        source = self._source
        version = source.decisions.version_at(position)
        if source.is_strict or version is None or version == source.version:
            raise error
        self.unproved = UnprovedRange(source.kind, source.name, self.begin.end, self._end, version, error.lines[0])
        self._waiting.clear()

    def _next_of(self, stream: str) -> Derived | None:
        """The next record that the decoder emits to `stream`; None when its input causes no more."""
        waiting = self._waiting.setdefault(stream, deque())
        while not waiting:
            if not self._derive_one():
                return None
        return waiting.popleft()

    def unwritten(self) -> dict[str, int]:
        """Derive to the end of the input; how many records of each stream were not asked for."""
        while self._derive_one():
            pass
        if self._following is not None:
            self._check_all_written(self._following)
        return {stream: len(waiting) for stream, waiting in self._waiting.items() if waiting}

    def _check_all_written(self, cut: Cut) -> None:
        """Fail if a derived record lies beyond the cut that closes the range: it will never be written."""
        for derived in chain.from_iterable(self._waiting.values()):
            if derived.stream_position >= cut.emitted.get((derived.partition, derived.stream), 0):
                place = f"{derived.partition} {derived.stream}[{derived.stream_position}]"
                self._fail(derived.cause, CheckFailedError(f"{place} is derived but was never written"))
                return

    def _derive_one(self) -> bool:
        if self.unproved is not None:
            return False
        try:
            derived = next(self._derived, None)
            if derived is None and self._read < self._end:
                records = self._source.log.records(self._source.name, Position(self._read), self._end)
                self._derived = rederive(
                    lambda: self._decoder, self._past_checkpoints(records, self._read), self._emitted
                )
                self._read = self._end
                derived = next(self._derived, None)
        except DecoderCrashedError as crash:
            place = f"{self._source.name} position {crash.position} of {crash.stream}"
            self._fail(crash.position, NotComparableError(f"{self._decoder.kind} crashed by {place} ({crash})"))
            return False
        if derived is None:
            return False
        if derived.partition == self._source.target:
            self._waiting.setdefault(derived.stream, deque()).append(derived)
        return True

    def _past_checkpoints(self, records: Iterable[Record], since: End) -> Iterator[Record]:
        """The records as they are; wherever a copy took a checkpoint, its state is compared first."""
        checkpoints = checkpoints_from(self._source.log, self._decoder.kind, self._source.name, since)
        following = next(checkpoints, None)
        for record in records:
            while following is not None and following.end <= record.position:
                self._compare_state(following)
                following = next(checkpoints, None)
            yield record

    def _compare_state(self, checkpoint: LoggedCheckpoint) -> None:
        record, named = checkpoint
        fresh = AuditedStream(COMMAND, record.stream, self._source.name, record.stream_position)
        entry = self._source.states.setdefault(record.stream, fresh)
        if named.version != self._decoder.version:
            entry.other_versions += 1
            return
        digest = digest_of_state(self._decoder.snapshot(), self._lasting)
        if digest != named.digest:
            raise DifferenceError(
                record, COMMAND, self._source.name, encode(named._replace(digest=digest)), named.version
            )
        entry.equal += 1


class PartitionAudit:
    """The records of one partition, each against the decoder that must have emitted it.

    A symbol partition holds what its matcher makes of it, a user partition what partitioners make of all
    `symbol_partitions`; both may hold what `projections` make of either. `proved` is the end of what has been compared,
    `begun` that of what came before.
    """

    def __init__(
        self,
        log: RecordLog,
        partition: str,
        symbol_partitions: Sequence[str],
        from_checkpoint: bool,
        projections: Mapping[str, ProjectionEntry] = MappingProxyType({}),
    ) -> None:
        self._partition = partition
        self._streams: dict[str, AuditedStream] = {}
        self._is_tape = partition in symbol_partitions
        self._sources = {
            name: _Source(
                log, name, partition, partial(Matcher if self._is_tape else UserPartitioner, name), from_checkpoint
            )
            for name in ((partition,) if self._is_tape else symbol_partitions)
        }
        for name, entry in projections.items():
            if entry.into == partition and entry.partition in log.partitions:
                make = partial(make_projection, name, entry)
                source = _Source(log, entry.partition, partition, make, from_checkpoint)
                self._sources[projection_stream(entry.partition, name)] = source
        if self._is_tape:
            self._expect(TAPE, partition)
        self.begun = min(self._first_effect(log, name) for name in self._sources)
        self.proved = End(self.begun)

    @property
    def version(self) -> str:
        """The version of the decoder that derives."""
        return next(iter(self._sources.values())).version

    def check_active(self) -> None:
        """NotComparableError when others than the installed versions were active as it began."""
        for source in self._sources.values():
            source.check_active()

    def go_on(self, log: RecordLog, ends: Mapping[str, End], progress: Progress) -> None:
        """Compare what is written by now, up to the `ends` of partitions, which must be of one moment.

        Raises DifferenceError at the first difference.
        """
        end = ends[self._partition]
        for source in self._sources.values():
            source.read_on(log, ends.get(source.name, End(0)))
        for record in log.records(self._partition, Position(self.proved), end):
            if record.position % _REPORT_EVERY == 0:
                progress(self._partition, record.position, end)
            name = self._source_of(record.stream)
            if name is not None:
                self._compare(record, self._sources.get(name), name)
            self.proved = End(record.position + 1)
        progress(self._partition, end, end)

    def outcome(self) -> list[AuditedStream]:
        """How each stream has fared, that of checkpoints included."""
        for name, source in self._sources.items():
            unwritten: Counter[str] = Counter()
            for replay in source.replays:
                unwritten.update(replay.unwritten())
            for stream, count in unwritten.items():
                self._expect(stream, name).unwritten = count
        states = [entry for source in self._sources.values() for entry in source.states.values()]
        return [*self._streams.values(), *states]

    @property
    def unproved(self) -> list[UnprovedRange]:
        """The ranges of other versions that were not reproduced. Complete once `outcome` has been called."""
        return [replay.unproved for source in self._sources.values() for replay in source.replays if replay.unproved]

    def _first_effect(self, log: RecordLog, name: str) -> Position:
        """Where to begin reading: at the first record of a source that its checkpoint does not account for."""
        begin, table = self._sources[name].begin, log.partitions[self._partition]
        if begin.end == 0:
            return Position(0)
        first = Position(table.end)
        for stream in table.streams.values():
            if self._source_of(stream.name) == name:
                emitted = begin.emitted.get((self._partition, stream.name), StreamEnd(0))
                following = next(log.stream_records(self._partition, stream.name, StreamPosition(emitted)), None)
                first = first if following is None else min(first, following.position)
        return first

    def _source_of(self, stream: str) -> str | None:
        """Which source derives a stream; None for one that no decoder writes, or a projection of an earlier config."""
        if stream.startswith(PROJECTIONS):
            return stream if stream in self._sources else None
        if self._is_tape:
            return self._partition if stream in (TAPE, HEARTBEAT) else None
        scoped = scope_projection_of(stream)
        if scoped is not None:
            return self._source_of(projection_stream(self._partition, scoped))
        return _symbol_partition_of(stream)

    def _compare(self, record: Record, source: _Source | None, name: str) -> None:
        if source is None:
            raise DifferenceError(record, self._partition, name, None, None)
        if source.prove(record):
            self._expect(record.stream, name).equal += 1

    def _expect(self, stream: str, source: str) -> AuditedStream:
        """The account of a stream, begun if need be."""
        entry = self._streams.get(stream)
        if entry is None:
            begin = self._sources[source].begin.emitted.get((self._partition, stream), 0)
            entry = self._streams[stream] = AuditedStream(self._partition, stream, self._sources[source].name, begin)
        return entry
