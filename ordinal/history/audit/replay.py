"""`ordinal audit`: verifies the published output of every decoder by replaying its input (architecture, rule 7).

The replay's output is compared byte for byte with the log at the same stream positions. Its state is compared with
every replica checkpoint that it passes. The venue may be running, so derived output that is not written yet is only
counted. A written record with no cause in the input is a mismatch.

A full audit starts at position 0 and trusts no checkpoint. A quick or continuous audit starts at the latest checkpoint.
A backup's audit may continue that of the previous backup (continuation.py).

The log may have been written by several decoder versions, but the audit has only the installed code:

- If the replay produces the same bytes, the range is proved, whichever version wrote it.
- A mismatch in another version's output may be an intended change. A full audit reports that range as not proved, and
  continues from the checkpoint at which the next version took over.
- The checkpoint of a takeover is compared too, by the replay that ends there. Another version may encode the same state
  differently. So if the digests differ, the installed code restores the snapshot, encodes it again, and compares once
  more.
- A state that still differs may also be an intended change, and is reported as not proved. The replay goes on, so that
  a differing state cannot hide a mismatch in later output.

A replay repeats the bugs of the code. So a matcher's invariants are checked too, at each checkpoint and at the end of
the input. A violation is reported, but does not end the audit (decision 272).
"""

from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache, partial
from heapq import merge
from itertools import chain, takewhile
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from exchange.decoding.checkpoints.restore import (
    LoggedCheckpoint,
    LoggedSnapshots,
    checkpoints_from,
    list_nearest,
    read_checkpoint,
    restore_first_usable,
    sort_checkpoints,
)
from exchange.decoding.checkpoints.stored_snapshot import decompress_parts, digest_of_state, read_cut
from exchange.decoding.decisions import logged_decisions
from exchange.decoding.decoder import Decoder, DecoderSpec
from exchange.decoding.runner import Cut, DecoderCrashedError, apply_run, under_quarantine
from exchange.ledger.service.view import restore_stored_view
from exchange.ledger.state import LedgerState
from exchange.matching.matcher import Matcher
from exchange.record_text import RecordJson, describe_payload, payload_text, record_to_json
from exchange.records.codec import encode
from exchange.records.ledger.names import TRANSACTIONS
from exchange.records.partitions import CLEARING, COMMAND
from exchange.records.positions import Destination, End, Outputs, Position, Record, StreamPosition
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import History, LogError, ReadRun
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError
from ordinal.history.audit.bookkeeping import BookkeepingAudit, BookkeepingError
from ordinal.history.audit.continuation import Anchor, AuditedState, JoinedHistory, PreviousAudit, name_pair
from ordinal.history.audit.digests import DigestPlan, DigestReport, DigestRequest
from ordinal.history.audit.recent_runs import RecentRuns
from ordinal.history.audit.workers import Progress, Task, run_tasks
from ordinal.history.venue_log import (
    check_configured,
    check_partition,
    check_symbol_partitions,
    observer_config,
    read_log,
)

_REPORT_EVERY = 10_000

_Derived = tuple[bytes, int]
"""An output payload, and the input position that caused it."""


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
    """The number of checkpoints of other versions that were not compared, or did not match."""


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
    """A published record differs from the replay. If no record was `derived`, `expected` says what should be there."""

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
    """A range of input, from `first` to `end` (exclusive), whose output the installed code does not reproduce.

    The output was written by `version`. If `is_checkpoint`, the output matches, and only a checkpoint differs.
    """

    decoder: str
    partition: str
    first: int
    end: int
    version: str
    reason: str
    is_checkpoint: bool = False

    def __str__(self) -> str:
        remedy = f"run ordinal audit from a release with {self.decoder} version {self.version}"
        # Do not suggest an older release. Before 1.3, the audit did not compare the checkpoint of a takeover.
        if self.is_checkpoint:
            remedy = f"no output explains that, so suspect tampering unless a release changed the {self.decoder} state"
        return f"NOT PROVED: {self.partition} positions {self.first} to {self.end - 1}: {self.reason}; {remedy}"


class Violation(NamedTuple):
    """The matcher's state breaks an invariant after the input below `end`.

    `first` is the position of the previous check, or else that at which the replay began.
    """

    partition: str
    first: int
    end: int
    reason: str

    def __str__(self) -> str:
        location = f"{self.partition} between positions {self.first} and {self.end}"
        remedy = "halt the affected instruments, and keep the log (docs/venue/auditing.md, Invariants)"
        return f"INVARIANT VIOLATED: {location}: {self.reason}; {remedy}"


class AuditReport(NamedTuple):
    """The result of an audit that found no difference in the output of the installed versions."""

    streams: list[AuditedStream]
    unproved: list[UnprovedRange]
    violations: list[Violation]
    state: AuditedState
    digests: DigestReport | None = None


class _Scope(NamedTuple):
    """The bounds of an audit whose log has fixed ends. A continuous audit has none, and uses `_OPEN_ENDED`.

    `command_end` is the end of the command partition. Every checkpoint below it must have its input and its snapshot in
    the log (architecture, rule 6). `previous` is the audit that this one continues, if any.
    """

    command_end: int = 0
    previous: PreviousAudit | None = None


_OPEN_ENDED = _Scope()


def audit_venue(
    venue: Venue,
    data_dir: Path,
    only: str | None,
    progress: Progress,
    from_checkpoint: bool = False,
    jobs: int = 1,
    request: DigestRequest | None = None,
    previous: PreviousAudit | None = None,
) -> AuditReport:
    """Audit one partition or all, with up to `jobs` processes. The outcome does not depend on `jobs`.

    With a `request`, the report has digests. With `previous`, the replays start where that audit has ended, so the log
    must continue the previous audit's log. Raises DifferenceError at the first difference, and the errors of
    DigestPlan.
    """
    if only is not None:
        check_partition(venue, only)
    plan = None if request is None else DigestPlan(venue, data_dir, only, request)
    log = read_log(observer_config(venue, data_dir)) if plan is None else plan.log
    # The config says which decoders to replay, so the output in a partition that it omits would go unchecked.
    with_records = [name for name, stored in log.partitions.items() if stored.end and only is None]
    check_configured(venue.file, venue.partitions, with_records)
    check_symbol_partitions(venue, log)
    ends = log_ends(log)
    # The logs of several sequencers are read one after the other. So the first pass may have found an effect in one
    # log, but not its cause in another. A second pass finds the cause of every record below `ends`.
    log.refresh()
    if previous is not None:
        log = JoinedHistory(previous, log)
    audit_group = partial(_audit_group, venue, log, ends, from_checkpoint, _Scope(ends.get(COMMAND, 0), previous))
    selected = [name for name in venue.partitions if name in ends and only in (None, name)]
    # Other partitions hold no decoder output.
    audited = [name for name in selected if name in venue.audited_partitions]
    users = [name for name in audited if name in venue.user_partitions]
    groups: dict[str, list[str]] = {}
    for name in audited:
        # The user partitions are audited together, because the same decoders write to all of them.
        group = users if name in users else [name]
        groups[", ".join(group)] = group
    tasks: dict[str, Task[Any]] = {} if plan is None else {**plan.tasks}
    tasks |= {key: partial(audit_group, group) for key, group in groups.items()}
    # Start the slowest tasks first. These are the largest partitions, except for the user partitions, whose records are
    # many but cheap to derive.
    longest = sorted(groups, key=lambda key: (groups[key] is users, -ends[groups[key][0]]))
    records = sum(_count_new(log, previous, name, ends[name]) for name in (audited if plan is None else selected))
    results = run_tasks(tasks, count_progress(log, previous, progress), jobs, records, longest)
    digests = None if plan is None else plan.combine(results[name] for name in plan.tasks)
    reports: dict[str, AuditReport] = {}
    for key in groups:
        if isinstance(results[key], Exception):
            raise results[key]
        reports |= results[key]
    streams = unique_results(entry for name in audited for entry in reports[name].streams)
    unproved = dict.fromkeys(entry for name in audited for entry in reports[name].unproved)
    violations = [entry for name in audited for entry in reports[name].violations]
    state = AuditedState()
    for report in reports.values():
        state.add(report.state)
    return AuditReport(streams, list(unproved), violations, state, digests)


def count_progress(log: History, previous: PreviousAudit | None, progress: Progress) -> Progress:
    """Wrap `progress` so that it takes positions, but reports counts of the records since the previous audit.

    That applies to the steps whose names begin with a partition.
    """

    def report(step: str, position: int, end: int) -> None:
        if (partition := step.split()[0]) in log.partitions:
            position, end = (_count_new(log, previous, partition, each) for each in (position, end))
        progress(step, position, end)

    return report


def _count_new(log: History, previous: PreviousAudit | None, partition: str, end: int) -> int:
    """Count the records below `end` that follow the previous audit. Lost ranges are huge, but have no records."""
    first = 0 if previous is None else previous.end_of(partition)
    skipped = sum(max(0, min(stop, end) - max(start, first)) for start, stop in log.partitions[partition].lost_ranges)
    return max(0, end - first - skipped)


def _audit_group(
    venue: Venue,
    log: History,
    ends: Mapping[str, End],
    from_checkpoint: bool,
    scope: _Scope,
    names: list[str],
    progress: Progress,
) -> dict[str, AuditReport] | CheckFailedError | LogError:
    """Audit partitions with one replay of each decoder that writes to them."""
    shared: _Sources = {}
    audits = {
        name: PartitionAudit(log, name, venue.decoders.values(), venue.partitions, from_checkpoint, shared, scope)
        for name in names
    }
    # Advance the partitions together, in time order. Otherwise a replay would have to buffer its output for one
    # partition while another is compared.
    for _ in merge(*(audit.step(log, ends[name], log_ends(log), progress) for name, audit in audits.items())):
        pass
    try:
        return {
            name: AuditReport(audit.results(), audit.unproved, audit.violations, audit.state)
            for name, audit in audits.items()
        }
    except (CheckFailedError, LogError) as error:
        return error  # The caller raises this last, because a difference in any partition's output takes precedence.


def unique_results(audited: Iterable[AuditedStream]) -> list[AuditedStream]:
    """Return one result per stream. A decoder's checkpoints are verified once for each partition that it writes."""
    return list({(entry.partition, entry.stream): entry for entry in audited}.values())


def log_ends(log: History) -> Mapping[str, End]:
    """Return the end up to which each partition can be audited."""
    return {name: table.end for name, table in log.partitions.items()}


def published_input_end(log: History, spec: DecoderSpec, partition: str, suspect: int = 0) -> End:
    """Return the end of the input that a decoder's latest checkpoint or published output covers.

    Only later positions can be quarantined or given to another version. To find that end, the installed decoder replays
    the input since the checkpoint. Raises DifferenceError if it does not reproduce the output, and NotComparableError
    if it crashes.

    `suspect` is the position of a record on which the decoder may hang. That record is applied only if the earlier
    records do not account for all of the output.
    """
    end = End(0)
    for target in log.partitions:
        if spec.output_patterns(target, partition):
            source = _Source(log, spec, partition, from_checkpoint=True)
            source.targets.add(target)
            source.suspect = suspect
            source.extend_input(log, log_ends(log).get(partition, End(0)))
            for record in source.read_output(log, target):
                source.prove(target, _run_of(record), 0)
            end = max(end, source.replays[-1].proved_input)
    return end


def _run_of(record: Record) -> ReadRun:
    return ReadRun(
        record.stream,
        record.position,
        record.stream_position,
        record.event_time,
        record.sequencing_time,
        [record.payload],
    )


def _anchor_at(checkpoint: LoggedCheckpoint | None) -> Anchor:
    if checkpoint is None:
        return Anchor()
    return Anchor(checkpoint.end, checkpoint.record.stream, checkpoint.record.stream_position)


class _Source:
    """The replays of one decoder over one input partition.

    One replay begins where the audit starts. A full audit has another for each *takeover*, which is the checkpoint at
    which a new decoder version took over.
    """

    def __init__(
        self, log: History, spec: DecoderSpec, name: str, from_checkpoint: bool, scope: _Scope = _OPEN_ENDED
    ) -> None:
        self.scope = scope
        self.spec = spec
        self.name = name
        self.targets: set[str] = set()
        """The partitions whose records are compared. Other output is discarded."""
        self.log = log
        self.input_end = End(0)
        self.suspect = 0
        """The position of a record that may hang the decoder.

        The run that contains it is split there, so that the earlier records can be applied without it.
        """
        self.recent: RecentRuns | None = None
        make = partial(spec.factory, name)
        fresh = make()
        self.kind, self.version, self.reads = fresh.kind, fresh.version, cache(fresh.reads)
        self.decisions = logged_decisions(log, fresh.kind, name)
        self.is_strict = from_checkpoint
        """Whether a mismatch in another version's output is an error too. Upgrade checks rely on that."""
        self.states: dict[str, AuditedStream] = {}
        self._converted: dict[bytes, bytes] = {}
        """Caches the last result of `convert_digest`, because the other replica's checkpoint has the same digest."""
        find_nearest = partial(list_nearest, log, self.kind, name)
        if scope.previous is not None:
            candidates = self._find_continuation(scope.previous)
        else:
            candidates = find_nearest(log_ends(log).get(name, End(0))) if from_checkpoint else ()
        starts = [restore_first_usable(log, make, candidates)]
        _, first_cut, _ = starts[0]
        takeovers = [] if from_checkpoint else [entry.first for entry in self.decisions.version_ranges[1:]]
        restored = (restore_first_usable(log, make, find_nearest(it)) for it in takeovers if it > first_cut.end)
        # Ignore a takeover checkpoint that is not after the first start. No replay would reach it, so its state would
        # be trusted without being verified.
        starts += ((decoder, cut, checkpoint) for decoder, cut, checkpoint in restored if cut.end > first_cut.end)
        self.replays: list[_Replay] = []
        following: Cut | None = None
        for decoder, begin, checkpoint in reversed(starts):
            if following is None or begin.end < following.end:
                is_foreign = checkpoint is not None and checkpoint.checkpoint_record.version != self.version
                start = self._copy(decoder) if is_foreign and not from_checkpoint else decoder
                self.replays.insert(0, _Replay(self, start, begin, following, _anchor_at(checkpoint)))
                following = begin
        self.begin = self.replays[0].begin

    def _copy(self, decoder: Decoder) -> Decoder:
        """Return a copy of a decoder, made through its snapshot.

        Only the snapshot is compared. Restoring a forged checkpoint could leave hidden state, which the copy does not
        have.
        """
        copy = self.spec.factory(self.name)
        copy.restore({part.name: part.encode() for part in decoder.snapshot()})
        return copy

    def convert_digest(self, checkpoint: LoggedCheckpoint) -> bytes | None:
        """Return the digest of a checkpoint's state in the installed format, or None if it cannot be restored.

        Raises LogError if the snapshot is removed or damaged.
        """
        named = checkpoint.checkpoint_record
        if named.digest not in self._converted:
            decoder, snapshots = self.spec.factory(self.name), LoggedSnapshots(self.log, checkpoint.snapshot_stream)
            try:
                decoder.restore(decompress_parts(snapshots.read_changed(named)))
            except ValueError, LookupError:
                return None
            self._converted = {named.digest: digest_of_state(decoder.snapshot(), {})}
        return self._converted[named.digest]

    def has_other_filter(self, version: str) -> bool:
        """Return whether `version` is this projection with another filter.

        The filter is part of a projection's state, so the checkpoints of such a version cannot match.
        """
        _, _, own_filter = self.version.partition("+")
        _, _, other_filter = version.partition("+")
        return own_filter not in ("", other_filter)

    def _find_continuation(self, previous: PreviousAudit) -> Iterable[LoggedCheckpoint]:
        """Return the checkpoints from which to continue the previous audit.

        Normally that is the anchor. If a new record refers to input before the anchor, it is an earlier checkpoint.
        """
        anchor = previous.state.anchors.get(name_pair(self.kind, self.name), Anchor())
        if not anchor.end:
            return ()
        earliest = min(previous.list_affected_positions(self.log, self.kind, self.name), default=anchor.end)
        if earliest < anchor.end:
            return list_nearest(previous.log, self.kind, self.name, End(earliest))
        return [read_checkpoint(previous.log, anchor.stream, anchor.stream_position)]

    def writes(self, target: str, stream: str) -> bool:
        """Return whether a stream of a partition is this decoder's output."""
        return self.spec.writes(target, stream, self.name)

    def read_output(self, log: History, target: str) -> Iterator[Record]:
        """Iterate over the published output that the starting checkpoint does not cover, by position."""
        names = log.partitions[target].stream_ends
        streams = (
            log.stream_records(target, name, StreamPosition(self.begin.emitted.get((target, name), 0)))
            for name in names
            if self.writes(target, name)
        )
        return merge(*streams, key=lambda record: record.position)

    def extend_input(self, log: History, end: End, recent: RecentRuns | None = None) -> None:
        """Extend the input to `end`. `recent` is the comparison's cache, if that reads the same partition."""
        self.log, self.input_end, self.recent = log, end, recent

    def read_input(self, first: Position, end: End) -> Iterator[ReadRun]:
        """Iterate over the decoder's input from `first` to `end`."""
        if self.recent is None:
            return self.log.runs(self.name, first, end, self.reads)
        return self.recent.follow(first, end, self.reads)

    def read_checkpoints(self, first: End) -> Iterator[LoggedCheckpoint]:
        """Iterate over the checkpoints at or above the input position `first`, ordered by cut."""
        if self.is_strict:  # this audit started at the latest checkpoint, and trusts all earlier ones
            return checkpoints_from(self.log, self.kind, self.name, first)
        audited = None if self.scope.previous is None else self.scope.previous.log
        return sort_checkpoints(self.log, audited, self.kind, self.name, first)

    def check_active(self) -> None:
        """Raise NotComparableError if the installed version was not active when the audit started."""
        if self.decisions.version != self.version:
            message = f"installed {self.kind} version {self.version} of {self.name} is not active"
            raise NotComparableError(f"{message}, {self.decisions.version or 'none'} is")

    def prove(self, target: str, run: ReadRun, start: int) -> int:
        """Compare output records from index `start` of a run, and return how many consecutive ones matched.

        The count may stop short of the run's end. It is 0 if the record at `start` precedes the first replay or lies in
        an unproved range.

        A mismatch raises an error only if it is at `start`. A later mismatch just ends the count, and is raised by the
        next call. Errors are thus raised in position order.
        """
        stop = len(run.payloads)
        for replay in reversed(self.replays):
            first = replay.begin.emitted.get((target, run.stream), 0) - run.first
            if first <= start:
                return replay.prove(target, run, start, stop)
            stop = min(stop, first)
        return 0


class _Replay:
    """A replay by the installed decoder, from the cut `begin` to the cut `following` or the end of the input."""

    def __init__(self, source: _Source, decoder: Decoder, begin: Cut, following: Cut | None, anchor: Anchor) -> None:
        self._source = source
        self._decoder = under_quarantine(decoder, source.decisions.quarantined)
        self.begin = begin
        self._following = following
        self._read = begin.end
        self.proved_input = begin.end
        """One past the last input position with a proved output record."""
        self._steps: Iterator[bool] = iter(())
        self._waiting: defaultdict[Destination, deque[_Derived]] = defaultdict(deque)
        """The derived records that are not compared yet, by stream."""
        self._next_outputs = Counter(begin.emitted)
        """The stream position of the first waiting record, by stream."""
        self._digest_cache: dict[str, bytes] = {}
        self._open_snapshots = cache(partial(LoggedSnapshots, source.log))
        self._is_last = following is None and source.scope.command_end > 0
        """Whether this is the last replay of a log with fixed ends. It must check all remaining checkpoints too."""
        self._has_started = False
        self.anchor = anchor
        """The last checkpoint that has matched in every respect, or else the one at `begin`."""
        self.unproved: UnprovedRange | None = None
        self.unproved_checkpoint: UnprovedRange | None = None
        self._matcher = decoder if isinstance(decoder, Matcher) else None
        self._checked_end: End | None = None
        """The position at which the invariants were last checked."""
        self.violation: Violation | None = None
        """The first violation of an invariant. Later ones are not kept, because they may follow from the first."""

    @property
    def _end(self) -> End:
        return self._source.input_end if self._following is None else min(self._source.input_end, self._following.end)

    def prove(self, target: str, run: ReadRun, start: int, stop: int) -> int:
        """Compare the records of a run from index `start` to `stop`; see `_Source.prove`."""
        stream, payloads = (target, run.stream), run.payloads
        waiting = self._waiting[stream]
        while not waiting and self._derive_more():
            pass
        if self.unproved is not None:
            return 0
        index, cause = start, 0
        if self._next_outputs[stream] == run.first + start:
            while index < stop and waiting:
                derived, _ = waiting[0]
                if derived != payloads[index]:
                    break
                _, cause = waiting.popleft()
                index += 1
        if index > start:
            self._next_outputs[stream] = run.first + index
            if cause >= self.proved_input:
                self.proved_input = End(cause + 1)
            return index - start
        source = self._source
        payload, cause = waiting[0] if waiting else (None, self._end - 1)
        version = source.decisions.version_at(cause)
        self._fail(cause, DifferenceError(run.record_at(start), target, source.name, payload, version))
        return 0

    def _fail(self, position: int, error: CheckFailedError) -> None:
        """Raise `error`, or mark the range as unproved if another version processed the input at `position`."""
        source = self._source
        version = source.decisions.version_at(position)
        if source.is_strict or version is None or version == source.version:
            raise error
        self.unproved = UnprovedRange(source.kind, source.name, self.begin.end, self._end, version, error.lines[0])
        self._waiting.clear()

    def unwritten(self, target: str) -> dict[str, int]:
        """Replay to the end of the input, and return the number of derived but uncompared records per stream."""
        while self._derive_more():
            pass
        if self._following is not None:
            self._check_all_written(self._following)
        return {stream: len(waiting) for (name, stream), waiting in self._waiting.items() if waiting and name == target}

    def _check_all_written(self, cut: Cut) -> None:
        """Fail if a derived record lies beyond the cut that closes the range: it will never be written."""
        for (target, stream), waiting in self._waiting.items():
            for stream_position, (_, cause) in enumerate(waiting, self._next_outputs[target, stream]):
                if stream_position >= cut.emitted.get((target, stream), 0):
                    location = f"{target} {stream}[{stream_position}]"
                    self._fail(cause, CheckFailedError(f"{location} is derived but was never written"))
                    return

    def _derive_more(self) -> bool:
        """Take the next step of the replay. Return False if the input is exhausted or the range is unproved."""
        if self.unproved is not None:
            return False
        if next(self._steps, False):
            return True
        if self._read >= self._end and (self._has_started or not self._is_last):
            return False
        self._has_started = True
        self._steps = self._replay(self._read, self._end)
        self._read = self._end
        return True

    def _replay(self, first: End, end: End) -> Iterator[bool]:
        """Apply the input from `first` to `end`, and compare the state at each replica checkpoint on the way.

        Yields True after each run, and before it reports a crash. The caller can then compare the output so far before
        any state is compared, so that the earliest fault is the one reported.
        """
        source = self._source
        checkpoints = source.read_checkpoints(first)
        runs = source.read_input(Position(first), end) if first < end else iter(())
        run = next(runs, None)
        due_below = source.scope.command_end if self._is_last else 0
        last = end if self._is_takeover(end) else end - 1
        passed = takewhile(lambda found: found.end <= last or found.record.position < due_below, checkpoints)
        try:
            for checkpoint in chain(passed, [None]):
                stop = end if checkpoint is None else checkpoint.end
                while run is not None and run.position < stop:
                    count = (source.suspect if run.position < source.suspect < stop else stop) - run.position
                    is_whole = count >= len(run.payloads)
                    self._apply(run if is_whole else run.slice(0, count))
                    yield True
                    run = next(runs, None) if is_whole else run.slice(count)
                if checkpoint is not None:
                    self._check(checkpoint)
                if checkpoint is not None or self._is_check_due(end):
                    self._check_invariants(stop)
        except DecoderCrashedError as crash:
            yield True
            location = f"{source.name} position {crash.position} of {crash.stream}"
            self._fail(crash.position, NotComparableError(f"{self._decoder.kind} crashed by {location} ({crash})"))

    def _apply(self, run: ReadRun) -> None:
        """Apply a run and queue its output to the targets. Raises DecoderCrashedError."""
        outputs: list[Outputs] = []
        try:
            apply_run(self._decoder, run, outputs)
        finally:
            last = waiting = None
            for cause, derived in enumerate(outputs, run.position):
                for destination, payload in derived:
                    if destination is not last:  # consecutive outputs usually share it
                        last = destination
                        target, _ = destination
                        waiting = self._waiting[destination] if target in self._source.targets else None
                    if waiting is not None:
                        waiting.append((payload, cause))

    def _is_check_due(self, end: End) -> bool:
        """Return whether to check the invariants at the end of the input so far.

        An audit with fixed ends always does. A continuous audit reaches the end of its input all the time, so it checks
        only once per checkpoint. It often passes a checkpoint's position before that checkpoint is published. It then
        does the missed check here.
        """
        if self._matcher is None:
            return False
        if self._source.scope is not _OPEN_ENDED:
            return True
        unchecked = next(self._source.read_checkpoints(End((self._checked_end or self.begin.end) + 1)), None)
        return unchecked is not None and unchecked.end <= end

    def _check_invariants(self, end: End) -> None:
        """Check the invariants at `end`, and keep any violation. Both replicas' checkpoints there share one check."""
        if self._matcher is None or self.violation is not None or end == self._checked_end:
            return
        if reason := self._matcher.find_violation():
            self.violation = Violation(self._source.name, self._checked_end or self.begin.end, end, reason)
        self._checked_end = end

    def _is_takeover(self, end: End) -> bool:
        return self._following is not None and end == self._following.end

    def _check(self, checkpoint: LoggedCheckpoint) -> None:
        """Compare a checkpoint at the replay's position, and count it."""
        source, record = self._source, checkpoint.record
        fresh = AuditedStream(COMMAND, record.stream, source.name, record.stream_position)
        entry = source.states.setdefault(record.stream, fresh)
        if checkpoint.end > self._end:
            raise self._reject(checkpoint, f"an input_end of at most {self._end}")
        version, is_equal = self._find_version(checkpoint), True
        if version == source.version:
            self._compare_state(checkpoint, converts=False)
        else:
            is_equal = self._compare_other_version(checkpoint, version)
        if checkpoint.end <= self.begin.end and self is not source.replays[0]:
            return  # the previous replay counts it
        if is_equal:
            entry.equal += 1
        else:
            entry.other_versions += 1

    def _find_version(self, checkpoint: LoggedCheckpoint) -> str:
        """Return the version that has computed a checkpoint's state."""
        source, label = self._source, checkpoint.checkpoint_record.version
        # Believe the checkpoint's version label only if that version could have run up to here. Otherwise a false label
        # would exempt a forged checkpoint from the comparison, although a replica would resume from it.
        if label != source.version and source.decisions.could_reach(label, checkpoint.end):
            return label
        # At a takeover, the new version may have saved the state, but the old version computed it.
        if self._is_takeover(checkpoint.end):
            return source.decisions.version_at(checkpoint.end - 1) or source.version
        return source.version

    def _compare_other_version(self, checkpoint: LoggedCheckpoint, version: str) -> bool:
        """Compare another version's checkpoint if possible, and return whether it matched. Keep the first mismatch."""
        source = self._source
        is_due = checkpoint.record.position < source.scope.command_end or self._is_takeover(checkpoint.end)
        if source.is_strict or not is_due or source.has_other_filter(version):
            return False
        try:
            self._compare_state(checkpoint, converts=True)
        except DifferenceError as error:
            self.unproved_checkpoint = self.unproved_checkpoint or UnprovedRange(
                source.kind, source.name, self.begin.end, self._end, version, error.lines[0], is_checkpoint=True
            )
            return False
        except LogError as error:
            if error.retryable:
                raise
            return False  # an unreadable snapshot is harmless, because no replay can start from it
        return True

    def _compare_state(self, checkpoint: LoggedCheckpoint, *, converts: bool) -> None:
        record, named = checkpoint
        digest = digest_of_state(self._decoder.snapshot(), self._digest_cache)
        if digest != named.digest and not (converts and digest == self._source.convert_digest(checkpoint)):
            raise DifferenceError(
                record, COMMAND, self._source.name, encode(msgspec.structs.replace(named, digest=digest)), named.version
            )
        if record.position < self._source.scope.command_end and (cut := self._read_cut(checkpoint)) is not None:
            self._compare_cut(checkpoint, cut)

    def _read_cut(self, checkpoint: LoggedCheckpoint) -> Cut | None:
        """Verify a checkpoint's snapshot, and return its cut. Return None if the snapshot is removed or damaged."""
        named = checkpoint.checkpoint_record
        try:
            return read_cut(named, self._open_snapshots(checkpoint.snapshot_stream).read_changed(named))
        except LogError as error:
            if error.retryable:
                raise
            return None
        except ValueError as error:
            raise self._reject(checkpoint, f"a snapshot with this digest, but: {reason_of(error)}") from error

    def _compare_cut(self, checkpoint: LoggedCheckpoint, cut: Cut) -> None:
        """Compare the ends of the output streams in a checkpoint's cut with those of the replay.

        The state digest does not cover them. A replay that starts at the cut skips all output below these ends, so a
        false end could hide forged records.
        """
        source, is_written = self._source, True
        for destination in sorted({*cut.emitted, *self._next_outputs, *self._waiting}):
            (target, stream), stated = destination, cut.emitted.get(destination, 0)
            derived = self._next_outputs[destination] + len(self._waiting.get(destination, ()))
            if target in source.targets and stated != derived:
                raise self._reject(checkpoint, f"an end of {derived} for {target} {stream}, not {stated}")
            stored = source.log.partitions.get(target)
            if stored is None or stated > stored.stream_ends.get(stream, 0):
                is_written = False
        if is_written and checkpoint.end >= self.anchor.end:
            self.anchor = _anchor_at(checkpoint)

    def _reject(self, checkpoint: LoggedCheckpoint, expected: str) -> DifferenceError:
        record, named = checkpoint
        return DifferenceError(record, COMMAND, self._source.name, None, named.version, expected)


_Sources = dict[tuple[str, str], _Source]
"""By the kind of decoder and its input partition."""


class PartitionAudit:
    """Compares the records of one partition with replays of the decoders that write to it.

    `decoders` and `partitions` are those of the whole venue. The verified range is `start` to `proved`.

    Audits that get the same `shared` dict share their replays, so that each decoder is replayed once. Create all of
    these audits before advancing any of them.
    """

    def __init__(
        self,
        log: History,
        partition: str,
        decoders: Collection[DecoderSpec],
        partitions: Collection[str],
        from_checkpoint: bool,
        shared: _Sources | None = None,
        scope: _Scope = _OPEN_ENDED,
    ) -> None:
        shared = {} if shared is None else shared
        self._partition = partition
        self._is_output = cache(lambda stream: any(spec.writes(partition, stream) for spec in decoders))
        self._streams: dict[str, AuditedStream] = {}
        self._writers: dict[str, _Source] = {}
        self._sources = [
            shared.get((spec.kind, name)) or _Source(log, spec, name, from_checkpoint, scope)
            for spec in decoders
            for name in filter(spec.reads, partitions)
            if spec.output_patterns(partition, name)
            and (spec.required or logged_decisions(log, spec.kind, name).version_ranges)
        ]
        for source in self._sources:
            shared[source.spec.kind, source.name] = source
            source.targets.add(partition)
            optional = [output.pattern for output in source.spec.outputs if output.optional]
            for pattern in source.spec.output_patterns(partition, source.name):
                if "*" not in pattern and pattern not in optional:  # report it even if it is empty
                    self._result_for(pattern, source)
        self._followers = [source for source in self._sources if source.name == partition and source.begin.end == 0]
        """The sources whose input is in the audited partition. They read it from the cache of recent runs.

        A source that starts at a checkpoint is not among them, because its input begins before the compared range.
        """
        self.start = self._find_start(log, scope.previous)
        self.proved = End(self.start)
        self._bookkeeping = None
        if partition == CLEARING and scope.previous is not None:
            self._bookkeeping = BookkeepingAudit(scope.previous.state.bookkeeping or LedgerState())
        elif partition == CLEARING:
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
        for _ in self.step(log, end, input_ends, progress):
            pass

    def step(self, log: History, end: End, input_ends: Mapping[str, End], progress: Progress) -> Iterator[LogTimeNs]:
        """Do what `advance` does, and yield the sequencing time of each run before comparing it."""
        recent = RecentRuns(log, self._partition)
        for source in self._sources:
            input_end = input_ends.get(source.name, End(0))
            source.extend_input(log, input_end, recent if source in self._followers else None)
        first, stop = Position(self.proved), min(end, log.partitions[self._partition].end)
        if first < stop:
            report_at: int = first
            for run in recent.read(first, stop, self._is_needed):
                if run.position >= report_at:
                    progress(self._partition, run.position, end)
                    report_at = run.position + _REPORT_EVERY
                if self._is_output(run.stream):
                    yield run.sequencing_time
                    self._compare(run)
            self.proved = stop
            # Unlike `runs`, `records` reads on to the next block, and so reports damage after the last record.
            list(log.records(self._partition, Position(stop - 1), stop))
        progress(self._partition, end, end)

    def _is_needed(self, stream: str) -> bool:
        return self._is_output(stream) or any(source.reads(stream) for source in self._followers)

    def _compare(self, run: ReadRun) -> None:
        """Compare a run of decoder output. After an error, `proved` is the position of the record that raised it."""
        self.proved = End(run.position)
        writer = self._writers.get(run.stream) or self._find_writer(run)
        start = 0
        while start < len(run.payloads):
            equal = writer.prove(self._partition, run, start)
            if equal:
                self._result_for(run.stream, writer).equal += equal
            stop = start + (equal or 1)
            if self._bookkeeping is not None and run.stream == TRANSACTIONS:
                self._check_bookkeeping(self._bookkeeping, run, range(start, stop))
            start = stop
            self.proved = End(run.position + stop)

    def _check_bookkeeping(self, bookkeeping: BookkeepingAudit, run: ReadRun, indexes: range) -> None:
        for index in indexes:
            try:
                bookkeeping.check(run.first + index, run.payloads[index])
            except BookkeepingError as error:
                record = run.record_at(index)
                self.proved = End(record.position)
                raise DifferenceError(record, CLEARING, "the bookkeeping rules", None, None, str(error)) from error

    def results(self) -> list[AuditedStream]:
        """Return the result for each stream, including checkpoint streams."""
        for source in self._sources:
            unwritten: Counter[str] = Counter()
            for replay in source.replays:
                unwritten.update(replay.unwritten(self._partition))
            for stream, count in unwritten.items():
                self._result_for(stream, source).unwritten = count
        states = [entry for source in self._sources for entry in source.states.values()]
        return [*self._streams.values(), *states]

    @property
    def unproved(self) -> list[UnprovedRange]:
        """The ranges of other versions that were not reproduced. Complete once `results` has been called."""
        replays = (replay for source in self._sources for replay in source.replays)
        return [found for replay in replays if (found := replay.unproved or replay.unproved_checkpoint)]

    @property
    def violations(self) -> list[Violation]:
        """The first violation of an invariant that each replay has found so far."""
        return [replay.violation for source in self._sources for replay in source.replays if replay.violation]

    @property
    def state(self) -> AuditedState:
        """The state from which a later audit can continue. Complete once `results` has been called."""
        anchors = {name_pair(source.kind, source.name): source.replays[-1].anchor for source in self._sources}
        return AuditedState(anchors, None if self._bookkeeping is None else self._bookkeeping.state)

    def _find_start(self, log: History, previous: PreviousAudit | None) -> Position:
        if previous is None:
            if not any(source.begin.end for source in self._sources):
                return Position(0)
            return min(self._first_output_position(log, source) for source in self._sources)
        # Start no later than the end of the previous audit, so that a new record is found even in a stream that no
        # decoder writes.
        end = previous.end_of(self._partition)
        return Position(
            min((self._first_output_position(previous.log, it) for it in self._sources if end), default=end)
        )

    def _first_output_position(self, log: History, source: _Source) -> Position:
        """Return the position of a source's first output that its starting checkpoint does not cover."""
        first = next(source.read_output(log, self._partition), None)
        return Position(log.partitions[self._partition].end) if first is None else first.position

    def _find_writer(self, run: ReadRun) -> _Source:
        """Return the source of an output stream. Raises DifferenceError if the venue does not have that pair."""
        writer = next((source for source in self._sources if source.writes(self._partition, run.stream)), None)
        if writer is None:
            raise DifferenceError(run.record_at(0), self._partition, "the configured decoders", None, None)
        self._writers[run.stream] = writer
        return writer

    def _result_for(self, stream: str, source: _Source) -> AuditedStream:
        """Return a stream's result, creating it if needed."""
        entry = self._streams.get(stream)
        if entry is None:
            begin = source.begin.emitted.get((self._partition, stream), 0)
            entry = self._streams[stream] = AuditedStream(self._partition, stream, source.name, begin)
        return entry
