"""`ordinal audit`: verifies the published output of every decoder by replaying its input (architecture, rule 7).

The replay's output is compared byte for byte with the log at the same stream positions, and its state with every
replica checkpoint that it passes. A full audit starts at position 0 and trusts no checkpoint. A quick or continuous
audit starts at the latest checkpoint. The venue may be running, so output that is not written yet is only counted. A
written record with no cause in the input is a mismatch.

The installed code replays the output of every version. Equal bytes prove a range, whichever version wrote it. A
mismatch in another version's output may be an intended change, so a full audit reports that range as not proved and
continues from the checkpoint at which the next version took over.
"""

from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from heapq import merge
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import msgspec

from exchange.clearing.service.recovery import restore_stored_view
from exchange.decoding.checkpoints.logged_checkpoints import LoggedCheckpoint, checkpoints_from, restore_nearest
from exchange.decoding.checkpoints.stored_snapshot import digest_of_state
from exchange.decoding.cut import Cut
from exchange.decoding.decisions import logged_decisions
from exchange.decoding.decoder import Decoder
from exchange.decoding.quarantine import under_quarantine
from exchange.decoding.rederive import Derived, rederive
from exchange.decoding.runner import DecoderCrashedError
from exchange.decoding.spec import DecoderSpec
from exchange.records.clearing.streams import TRANSACTIONS
from exchange.records.codec import encode
from exchange.records.partitions import CLEARING, COMMAND
from exchange.records.positions import End, Position, StreamPosition
from exchange.records.record import Record
from exchange.streams.api import History
from operations.audit.bookkeeping import BookkeepingAudit, BookkeepingError
from operations.config.venue import Venue
from operations.errors import CheckFailedError
from operations.history.record_text import RecordJson, describe_payload, payload_text, record_to_json
from operations.history.venue_log import check_partition, read_log

_REPORT_EVERY = 10_000


@dataclass(slots=True)
class AuditedStream:
    """The audit result for one stream: counts of matching records, and of derived records not yet written."""

    partition: str
    stream: str
    source: str
    first: int = 0
    """The first stream position compared."""
    equal: int = 0
    unwritten: int = 0
    other_versions: int = 0
    """The number of checkpoints skipped because another version, whose snapshot format may differ, wrote them."""


def format_audit_result(entry: AuditedStream) -> str:
    """Format the audit result for one stream."""
    begin = f" from {entry.first} on" if entry.first else ""
    unwritten = f", {entry.unwritten} not written yet" if entry.unwritten else ""
    others = f", {entry.other_versions} of other versions" if entry.other_versions else ""
    records = f"{entry.equal} records{begin} match the replay of {entry.source}{unwritten}{others}"
    if (entry.partition, entry.stream) == (CLEARING, TRANSACTIONS):
        records += "; ids are gapless, entries sum to zero and balances add up"
    return f"{entry.partition} {entry.stream}: {records}"


class DifferenceJson(RecordJson):
    """The `difference` of `ordinal audit --json`: the written record, and the derived `kind` and `payload`, if any."""

    partition: str
    source: str
    version: str | None
    derived: Mapping[str, object] | None


class DifferenceError(CheckFailedError):
    """A published record differs from the replay. `expected` describes what was due if no record was `derived`."""

    def __init__(
        self,
        found: Record,
        partition: str,
        source: str,
        derived: bytes | None,
        version: str | None,
        expected: str = "nothing: no input caused it",
    ) -> None:
        described = None if derived is None else dict(zip(("kind", "payload"), describe_payload(derived), strict=True))
        self.difference = DifferenceJson(
            **record_to_json(found), partition=partition, source=source, version=version, derived=described
        )
        derived_text = expected if derived is None else payload_text(derived)
        location = f"{partition} position {found.position}: {found.stream}[{found.stream_position}]"
        writer = "" if version is None else f" (written by version {version})"
        super().__init__(
            (
                f"{location} differs from {source}{writer}",
                f"  written: {payload_text(found.payload)}",
                f"  derived: {derived_text}",
            )
        )


class NotComparableError(CheckFailedError):
    """The installed decoder cannot replay the input: it crashed, or it is not the active version."""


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
"""Called with the partition, the number of records compared or skipped, and the total."""


def audit_venue(
    venue: Venue, data_dir: Path, only: str | None, progress: Progress, from_checkpoint: bool = False
) -> AuditReport:
    """Audit one partition or all. Raises DifferenceError at the first difference, and as `read_log` does."""
    if only is not None:
        check_partition(venue, only)
    log = read_log(data_dir)
    ends = log_ends(log)
    log.refresh()  # the causes of the records below `ends` may be in another sequencer's log (decision 22)
    audits = []
    for partition in venue.partitions if only is None else (only,):
        if partition not in ends or partition not in venue.audited_partitions:
            continue  # the partition is empty, or holds no decoder output
        audit = PartitionAudit(log, partition, venue.decoders.values(), venue.partitions, from_checkpoint)
        audit.advance(log, ends[partition], log_ends(log), progress)
        audits.append(audit)
    streams = collect_results(audits)
    return AuditReport(streams, list(dict.fromkeys(found for audit in audits for found in audit.unproved)))


def collect_results(audits: Iterable["PartitionAudit"]) -> list[AuditedStream]:
    """Return one result per stream. A decoder's checkpoints are verified once for each partition that it writes."""
    audited = [entry for audit in audits for entry in audit.results()]
    return list({(entry.partition, entry.stream): entry for entry in audited}.values())


def log_ends(log: History) -> Mapping[str, End]:
    """Return the end up to which each partition can be audited."""
    return {name: table.end for name, table in log.partitions.items()}


def published_input_end(log: History, spec: DecoderSpec, partition: str) -> End:
    """Return the end of the input that a pair's latest checkpoint or published output covers.

    Only later positions can be quarantined or given to another version. The installed decoder replays the input since
    the checkpoint. Raises DifferenceError if it does not reproduce the output, and NotComparableError if it crashes.
    """
    end = End(0)
    for target in log.partitions:
        if spec.output_patterns(target, partition):
            source = _Source(log, spec, partition, target, from_checkpoint=True)
            source.extend_input(log, log_ends(log).get(partition, End(0)))
            for record in source.read_output():
                source.prove(record)
            end = max(end, source.replays[-1].proved_input)
    return end


class _Source:
    """One decoder over one input partition: a replay from each checkpoint at which a version took over."""

    def __init__(self, log: History, spec: DecoderSpec, name: str, target: str, from_checkpoint: bool) -> None:
        self.spec = spec
        self.name = name
        self.target = target
        self.log = log
        self.input_end = End(0)
        make = partial(spec.factory, name)
        fresh = make()
        self.kind, self.version = fresh.kind, fresh.version
        self.decisions = logged_decisions(log, fresh.kind, name)
        self.is_strict = from_checkpoint
        """Whether another version's output must match too: upgrade checks compare the installed code with it."""
        self.states: dict[str, AuditedStream] = {}
        if from_checkpoint:
            starts = [log_ends(log).get(name, End(0))]
        else:
            starts = [End(0), *(version_range.first for version_range in self.decisions.version_ranges[1:])]
        self.replays: list[_Replay] = []
        following: Cut | None = None
        for start in reversed(starts):
            decoder, begin = restore_nearest(log, make, name, start)
            if following is None or begin.end < following.end:
                self.replays.insert(0, _Replay(self, decoder, begin, following))
                following = begin
        self.begin = self.replays[0].begin

    def writes(self, stream: str) -> bool:
        """Return whether a stream of the target partition is this decoder's output."""
        return self.spec.writes(self.target, stream, self.name)

    def read_output(self) -> Iterator[Record]:
        """Iterate over the published output that the starting checkpoint does not cover, by position."""
        names = self.log.partitions[self.target].stream_ends
        streams = (
            self.log.stream_records(self.target, name, StreamPosition(self.begin.emitted.get((self.target, name), 0)))
            for name in filter(self.writes, names)
        )
        return merge(*streams, key=lambda record: record.position)

    def extend_input(self, log: History, end: End) -> None:
        """Extend the input to `end`."""
        self.log, self.input_end = log, end

    def check_active(self) -> None:
        """Raise NotComparableError if the installed version was not active when the audit started."""
        if self.decisions.version != self.version:
            message = f"installed {self.kind} version {self.version} of {self.name} is not active"
            raise NotComparableError(f"{message}, {self.decisions.version or 'none'} is")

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
        self.proved_input = begin.end
        """One past the last input position with a proved output record."""
        self._emitted = dict(begin.emitted)
        self._derived: Iterator[Derived] = iter(())
        self._waiting: dict[str, deque[Derived]] = {}
        self._digest_cache: dict[str, bytes] = {}
        self.unproved: UnprovedRange | None = None

    @property
    def _end(self) -> End:
        return self._source.input_end if self._following is None else min(self._source.input_end, self._following.end)

    def prove(self, record: Record) -> bool:
        """Compare the next record of a stream. Return False if the range is unproved; raise DifferenceError."""
        derived = self._next_output(record.stream)
        if self.unproved is not None:
            return False
        if (
            derived is not None
            and derived.stream_position == record.stream_position
            and derived.payload == record.payload
        ):
            self.proved_input = max(self.proved_input, End(derived.cause + 1))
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

    def _next_output(self, stream: str) -> Derived | None:
        """Return the decoder's next record for `stream`, or None if the input is exhausted."""
        waiting = self._waiting.setdefault(stream, deque())
        while not waiting:
            if not self._derive_one():
                return None
        return waiting.popleft()

    def unwritten(self) -> dict[str, int]:
        """Replay to the end of the input, and return the number of derived but uncompared records per stream."""
        while self._derive_one():
            pass
        if self._following is not None:
            self._check_all_written(self._following)
        return {stream: len(waiting) for stream, waiting in self._waiting.items() if waiting}

    def _check_all_written(self, cut: Cut) -> None:
        """Fail if a derived record lies beyond the cut that closes the range: it will never be written."""
        for derived in chain.from_iterable(self._waiting.values()):
            if derived.stream_position >= cut.emitted.get((derived.partition, derived.stream), 0):
                location = f"{derived.partition} {derived.stream}[{derived.stream_position}]"
                self._fail(derived.cause, CheckFailedError(f"{location} is derived but was never written"))
                return

    def _derive_one(self) -> bool:
        if self.unproved is not None:
            return False
        try:
            derived = next(self._derived, None)
            if derived is None and self._read < self._end:
                records = self._source.log.records(self._source.name, Position(self._read), self._end)
                self._derived = rederive(
                    lambda: self._decoder, self._verify_checkpoints(records, self._read), self._emitted
                )
                self._read = self._end
                derived = next(self._derived, None)
        except DecoderCrashedError as crash:
            location = f"{self._source.name} position {crash.position} of {crash.stream}"
            self._fail(crash.position, NotComparableError(f"{self._decoder.kind} crashed by {location} ({crash})"))
            return False
        if derived is None:
            return False
        if derived.partition == self._source.target:
            self._waiting.setdefault(derived.stream, deque()).append(derived)
        return True

    def _verify_checkpoints(self, records: Iterable[Record], since: End) -> Iterator[Record]:
        """Yield the records unchanged, comparing the decoder's state at each replica checkpoint."""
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
        digest = digest_of_state(self._decoder.snapshot(), self._digest_cache)
        if digest != named.digest:
            raise DifferenceError(
                record, COMMAND, self._source.name, encode(msgspec.structs.replace(named, digest=digest)), named.version
            )
        entry.equal += 1


class PartitionAudit:
    """Compares the records of one partition with replays of the decoders that write to it.

    `decoders` and `partitions` are those of the whole venue. The verified range is `start` to `proved`.
    """

    def __init__(
        self,
        log: History,
        partition: str,
        decoders: Collection[DecoderSpec],
        partitions: Collection[str],
        from_checkpoint: bool,
    ) -> None:
        self._partition = partition
        self._decoders = decoders
        self._streams: dict[str, AuditedStream] = {}
        self._writers: dict[str, _Source | None] = {}
        self._sources = [
            _Source(log, spec, name, partition, from_checkpoint)
            for spec in decoders
            for name in filter(spec.reads, partitions)
            if spec.output_patterns(partition, name)
            and (spec.required or logged_decisions(log, spec.kind, name).version_ranges)
        ]
        for source in self._sources:
            optional = [output.pattern for output in source.spec.outputs if output.optional]
            for pattern in source.spec.output_patterns(partition, source.name):
                if "*" not in pattern and pattern not in optional:  # report it even if it is empty
                    self._result_for(pattern, source)
        self.start = min((self._first_output_position(log, source) for source in self._sources), default=Position(0))
        self.proved = End(self.start)
        self._bookkeeping = None
        if partition == CLEARING:
            view, _ = restore_stored_view(log, log.partitions[CLEARING].end if from_checkpoint else End(0))
            self._bookkeeping = BookkeepingAudit(view.state)

    @property
    def version(self) -> str:
        """The version of the first replaying decoder."""
        return self._sources[0].version if self._sources else ""

    def check_active(self) -> None:
        """Raise NotComparableError if any installed version was not active when the audit started."""
        for source in self._sources:
            source.check_active()

    def advance(self, log: History, end: End, input_ends: Mapping[str, End], progress: Progress) -> None:
        """Compare the records below `end`. Their causes must lie below `input_ends`, by partition.

        Raises DifferenceError at the first mismatch.
        """
        for source in self._sources:
            source.extend_input(log, input_ends.get(source.name, End(0)))
        for record in log.records(self._partition, Position(self.proved), end):
            if record.position % _REPORT_EVERY == 0:
                progress(self._partition, record.position, end)
            if record.stream not in self._writers:
                self._writers[record.stream] = self._find_writer(record)
            writer = self._writers[record.stream]
            if writer is not None and writer.prove(record):
                self._result_for(record.stream, writer).equal += 1
            self._check_bookkeeping(record)
            self.proved = End(record.position + 1)
        progress(self._partition, end, end)

    def _check_bookkeeping(self, record: Record) -> None:
        if self._bookkeeping is not None and record.stream == TRANSACTIONS:
            try:
                self._bookkeeping.check(record.stream_position, record.payload)
            except BookkeepingError as error:
                raise DifferenceError(record, CLEARING, "the bookkeeping rules", None, None, str(error)) from error

    def results(self) -> list[AuditedStream]:
        """Return the result for each stream, including checkpoint streams."""
        for source in self._sources:
            unwritten: Counter[str] = Counter()
            for replay in source.replays:
                unwritten.update(replay.unwritten())
            for stream, count in unwritten.items():
                self._result_for(stream, source).unwritten = count
        states = [entry for source in self._sources for entry in source.states.values()]
        return [*self._streams.values(), *states]

    @property
    def unproved(self) -> list[UnprovedRange]:
        """The ranges of other versions that were not reproduced. Complete once `results` has been called."""
        return [replay.unproved for source in self._sources for replay in source.replays if replay.unproved]

    def _first_output_position(self, log: History, source: _Source) -> Position:
        """Return the position of a source's first output that its starting checkpoint does not cover."""
        if source.begin.end == 0:
            return Position(0)
        first = next(source.read_output(), None)
        return Position(log.partitions[self._partition].end) if first is None else first.position

    def _find_writer(self, record: Record) -> _Source | None:
        """Return the source of a record's stream, or None if the stream is not decoder output.

        Raises DifferenceError for the output stream of a pair that the venue does not have.
        """
        writer = next((source for source in self._sources if source.writes(record.stream)), None)
        if writer is None and any(spec.writes(self._partition, record.stream) for spec in self._decoders):
            raise DifferenceError(record, self._partition, "the configured decoders", None, None)
        return writer

    def _result_for(self, stream: str, source: _Source) -> AuditedStream:
        """Return a stream's result, creating it if needed."""
        entry = self._streams.get(stream)
        if entry is None:
            begin = source.begin.emitted.get((self._partition, stream), 0)
            entry = self._streams[stream] = AuditedStream(self._partition, stream, source.name, begin)
        return entry
