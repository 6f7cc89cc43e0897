"""The indexer: creates and checks a venue's logs, appends their index entries and reports their state."""

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec
from nats.aio.msg import Msg

from exchange.runtime.reasons import reason_of
from exchange.runtime.times import MonotonicSeconds
from exchange.streams.address import JETSTREAM, JetStreamAddress
from exchange.streams.api import COMMITTED_1, SEQUENCED, LogError, ReadRun, level_name, retry_until_connected
from exchange.streams.jetstream.catch_up import RETRY_S
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.excerpts import has_expired_excerpts, needs_excerpts, update_excerpts
from exchange.streams.jetstream.fold import EPOCH, encode_index_entry, is_index_entry_due
from exchange.streams.jetstream.log_admin import (
    SuspectedLogError,
    check_server,
    check_venue_id,
    fit_in_message,
    prepare_logs,
    store_in_index,
)
from exchange.streams.jetstream.log_reader import STORED_OVERHEAD_BYTES
from exchange.streams.jetstream.messages import Append, Difference, NatsLogEntry
from exchange.streams.jetstream.retainer import NatsRetainer
from exchange.streams.jetstream.server_guard import ServerGuard
from exchange.streams.jetstream.store_checks import NatsScrubber, StoreWatcher
from exchange.streams.jetstream.summaries import ROUND_S, Summary, SummaryMerger, assign_indexers
from exchange.streams.jetstream.tailer import LogTailer
from exchange.streams.limits import StreamLimits
from exchange.streams.record_counts import StreamCounts
from exchange.streams.retention import Retention
from exchange.streams.venue_time import TOLERANCE_NS
from exchange.telemetry.failure_streak import FailureStreak
from exchange.telemetry.log import logger
from exchange.telemetry.status import (
    IndexerStatus,
    LinkStatus,
    PartitionStatus,
    ReplicaDifference,
    ReplicationStatus,
    StoreStatus,
)

_POLL_S = 0.1
"""The time without news from a log's leader after which the indexer polls the log.

The connection checks for such silence twice a second. This value is shorter, so every check polls all logs.
"""
_CHECK_S, _SUSPECT_S = 5.0, 3.0
"""The interval between checks of the logs, and how long a SuspectedLogError must persist before it is raised."""
_SHORTENED_S = 30.0
"""How long a log may seem to end before a message that this indexer has read. After that, the indexer fails.

The delay allows for a deposed leader, which reports an outdated end until it steps down.
"""
_IDLE_S = 3600.0
"""The interval at which an idle log gets an index entry.

If a log had no message for a long time, the fold would mistake the next message's timestamp for a jump of the leader's
clock.
"""
_EXCERPT_RETRY_S = 30.0
"""The interval between attempts to store excerpts. Each attempt also appends an index entry."""
_SUMMARIES = "summaries"
"""The last token of the subject on which an indexer receives summaries.

The subject is built with `Subjects.owner`, with this token in place of the instance. Every NATS user may already
publish on those subjects, so summaries need no permission of their own.
"""
_Result = TypeVar("_Result")
log = logger()


class _IndexedPartition:
    """Tails one partition, counts its records and appends its index entries, unless its tailer is paused."""

    def __init__(self, connection: Connection, name: str) -> None:
        self.tailer = LogTailer(connection, name, self, _POLL_S)
        self.appended, self.absorbed = StreamCounts(name), StreamCounts(name)
        self.differences: dict[str, int] = {}
        """The first position at which replicas differed, by stream."""
        self.merger: SummaryMerger | None = None
        """Merges the summaries from other indexers. It is None if the partition is assigned to this indexer."""
        self._series = secrets.token_hex(8)
        self.entry_failures, self.excerpt_failures = FailureStreak(), FailureStreak()
        self._retry_excerpts_at: MonotonicSeconds = 0.0
        self._connection = connection
        self._shortened_at: MonotonicSeconds | None = None
        self._messages = self._bytes = self._index_bytes = 0
        """The messages and bytes that the log has gained since the last index entry, and that entry's size."""
        self._active_at = time.monotonic()
        self._clock_agreed = True
        self._is_entry_due = asyncio.Event()

    def on_entry(self, entry: NatsLogEntry, runs: Sequence[ReadRun]) -> None:
        self._active_at = time.monotonic()
        if entry.is_index:
            self._messages, self._bytes, self._index_bytes = 0, 0, entry.size
            return
        self._messages += 1
        self._bytes += entry.size + STORED_OVERHEAD_BYTES
        attempt = entry.attempt
        if isinstance(attempt, Difference):
            self.differences.setdefault(attempt.stream, attempt.position)
        elif isinstance(attempt, Append):
            state = self.tailer.fold.streams[attempt.stream]
            appended = sum(len(run.payloads) for run in runs)
            if appended:
                self.appended.add(attempt.stream, attempt.tag or "", appended)
            if appended < attempt.count and attempt.fencing_token == state.fencing_token and attempt.first <= state.end:
                self.absorbed.add(attempt.stream, attempt.tag or "", attempt.count - appended)

    def on_batch_end(self) -> None:
        fold, info = self.tailer.fold, self.tailer.info
        is_due = is_index_entry_due(self._messages, self._bytes, self._index_bytes)
        # Write an entry only if the fold has reached the log's end. Otherwise another indexer's entry may be among the
        # messages that are still unread.
        if is_due and info is not None and fold.sequence >= info.state.last_seq:
            self._is_entry_due.set()

    def check_clock(self, now: MonotonicSeconds, accepts_clock: bool) -> None:
        """Log when venue time starts or stops agreeing with the leader's clock, and give an idle log an index entry."""
        clock = self.tailer.fold.clock
        # While the leader's clock looks wrong, give an idle log an index entry every few seconds. The fold sees that
        # clock only in the timestamps of new messages, so it could not otherwise notice a correction.
        is_plausible = clock.agrees and clock.reading <= time.time_ns() + TOLERANCE_NS
        if now - self._active_at > (_IDLE_S if is_plausible else _CHECK_S / 2) and self._connection.connected:
            self._is_entry_due.set()
        if clock.agrees != self._clock_agreed:
            self._clock_agreed = clock.agrees
            if clock.agrees:
                log.info("clock agrees", partition=self.tailer.fold.partition)
            elif accepts_clock:  # not an error, because this venue accepts clock steps without an operator
                log.info("clock stepped", partition=self.tailer.fold.partition)
            else:
                log.error("clock disagrees", partition=self.tailer.fold.partition, reason=clock.explain())

    def check_excerpts(self, now: MonotonicSeconds) -> None:
        """Schedule a rewrite of the excerpts if the last attempt failed, or if retention is about to remove them."""
        is_retry_due = self.excerpt_failures.reason and now >= self._retry_excerpts_at
        if is_retry_due or has_expired_excerpts(self.tailer.fold, self.tailer.log.floor.fold):
            self._is_entry_due.set()

    async def index_forever(self) -> None:
        """Append an index entry whenever one is due. The tailer must be open."""
        reader = self.tailer.log
        if needs_excerpts(await retry_until_connected(reader.find_fold), reader.floor.fold):
            self._is_entry_due.set()  # excerpts are missing after a restore, or if an earlier release indexed the log
        while True:
            await self._is_entry_due.wait()
            if self.tailer.is_paused:  # a paused tailer's fold is out of date, so write no entry
                self._is_entry_due.clear()
                continue
            await self._update_excerpts()
            try:
                await self._append_index_entry()
            except ConnectionError as error:
                log.warning("index entry not stored", partition=reader.partition, reason=reason_of(error))
                self.entry_failures.add(reason_of(error))
                await asyncio.sleep(_CHECK_S)
            else:
                self.entry_failures.clear()
                self._is_entry_due.clear()

    async def _update_excerpts(self) -> None:
        """Try once to store the excerpts. They are only a cache, so a failure must not prevent the index entry."""
        fold = self.tailer.fold
        try:
            await update_excerpts(self._connection, self.tailer.log, fold)
        except (LogError, ConnectionError) as error:
            log.warning("excerpts not stored", partition=fold.partition, reason=reason_of(error))
            self.excerpt_failures.add(reason_of(error))
            self._retry_excerpts_at = time.monotonic() + _EXCERPT_RETRY_S
            if has_expired_excerpts(fold, self.tailer.log.floor.fold):
                fold.excerpts = []
        else:
            self.excerpt_failures.clear()
            fold.trim_placements()

    async def _append_index_entry(self) -> None:
        connection, fold = self._connection, self.tailer.fold
        entry = encode_index_entry(fold)
        self._messages, self._bytes, self._index_bytes = 0, 0, len(entry)
        message = await fit_in_message(connection, fold.partition, entry)
        await store_in_index(connection, fold.partition, message)

    def check_end(self, now: MonotonicSeconds) -> None:
        """Raise LogError if the log has lost its last messages, as when an old backup has been restored."""
        info, sequence = self.tailer.info, self.tailer.fold.sequence
        if info is None or info.state.last_seq >= sequence:
            self._shortened_at = None
        elif self._shortened_at is None:
            self._shortened_at = now
        elif now > self._shortened_at + _SHORTENED_S:
            raise self.tailer.log.missing_error(info.state.last_seq + 1, sequence + 1)

    async def stand_by_forever(self) -> None:
        """Read the partition only while no other indexer sends recent summaries of it. The tailer must be open."""
        tailer = self.tailer
        merger = self.merger = SummaryMerger(self.summarize_own())
        while True:
            await asyncio.sleep(ROUND_S)
            merger.add(self.summarize_own())
            if merger.is_read_elsewhere:
                tailer.pause()
                self.entry_failures.clear()
                self.excerpt_failures.clear()
            elif tailer.is_paused:
                await self._take_over()
            merger.start_round(None if tailer.info is None else tailer.info.state.last_seq)

    async def _take_over(self) -> None:
        try:
            await self.tailer.resume()
        except ConnectionError as error:
            self.entry_failures.add(reason_of(error))
        else:
            self.entry_failures.clear()
            self._series = secrets.token_hex(8)
            log.info("indexing taken over", partition=self.tailer.log.partition)

    def summarize(self) -> Summary:
        """Return the partition's summary, merged from this indexer's own reading and the other indexers' summaries."""
        return self.summarize_own() if self.merger is None else self.merger.summarize()

    def summarize_own(self) -> Summary:
        """Return a summary of what this indexer has read itself."""
        return Summary(
            indexer=self._connection.process,
            series=self._series,
            sequence=self.tailer.fold.sequence,
            partition=self._describe_fold(),
            appended=self.appended.status(),
            absorbed=self.absorbed.status(),
            differences=self.differences,
        )

    def _describe_fold(self) -> PartitionStatus:
        fold = self.tailer.fold
        levels: dict[str, int] = {level_name(SEQUENCED): fold.end, level_name(COMMITTED_1): fold.end}
        return PartitionStatus(
            fold.partition, EPOCH, levels, len(fold.streams), fold.sequencing_time, fold.clock.time, fold.clock.reading
        )

    def replication(self) -> ReplicationStatus:
        info = self.tailer.info
        if info is None or not self._connection.connected:
            return ReplicationStatus(None, {}, 0)
        if info.cluster is None:
            return ReplicationStatus(JETSTREAM, {}, info.state.bytes)
        followers = {follower.name: follower.current for follower in info.cluster.followers}
        return ReplicationStatus(info.cluster.leader, followers, info.state.bytes)


class Indexer:
    """Maintains the logs of a venue. `failed` completes with a LogError if a log or a server is unusable."""

    def __init__(
        self,
        address: JetStreamAddress,
        process: str,
        limits: StreamLimits,
        retention: Retention,
        accepts_clock: bool = False,
        may_be_new: bool = True,
        on_logs_ready: Callable[[str], None] = lambda _: None,
    ) -> None:
        """`on_logs_ready` is called before any other process may use the logs.

        Its argument is the venue ID that is derived from the creation time of the command partition's log.
        """
        self._may_be_new = may_be_new
        self._on_logs_ready = on_logs_ready
        self.is_ready = False
        """Whether the logs exist, and have been checked and read."""
        self._limits = limits
        self._accepts_clock = accepts_clock
        self._connection = Connection(address, process)
        self._partitions: dict[str, _IndexedPartition] = {}
        self._tailers: dict[str, LogTailer] = {}
        self._retainer = NatsRetainer(self._connection, self._tailers, retention)
        self._scrubber: NatsScrubber | None = None
        self._watcher: StoreWatcher | None = None
        self._guard: ServerGuard | None = None
        self._reason = "the logs are not checked yet"
        self.failed = self._connection.failed

    def start(self, partitions: Sequence[str], indexers: Collection[str] = ()) -> None:
        """Connect, open `partitions`, and keep checking all logs. The venue's `indexers` share the reading."""
        self._connection.start()
        self._connection.spawn(self._run(partitions, {self._connection.process, *indexers}))

    def watch_store(self, server: str, directory: Path, config: Path, name_indexer: Callable[[str], str]) -> None:
        """Watch the node's own server, whose config file is `config`, and act if it is full, stalled or slow.

        `name_indexer` returns the name of the indexer on a server's node.
        """
        self._watcher = StoreWatcher(self._connection, server, directory, self._limits.log_free_bytes)
        self._guard = ServerGuard(self._connection, self._tailers, self._watcher, config, name_indexer)
        self._connection.spawn(self._watcher.run())
        self._guard.start()

    async def close(self) -> None:
        """Disconnect."""
        await self._connection.close()

    async def _run(self, partitions: Sequence[str], indexers: set[str]) -> None:
        await self._open(partitions)
        self.is_ready = True
        log.info("logs ready", partitions=len(partitions))
        self._scrubber = NatsScrubber(self._connection, self._tailers, self._limits.scrub_bytes_per_s)
        for work in (self._retainer.run(), self._scrubber.read_forever(), self._scrubber.review_forever()):
            self._connection.spawn(work)
        for partition in self._partitions.values():
            self._connection.spawn(partition.index_forever())
        self._share_reading(indexers)
        while True:
            await asyncio.sleep(_CHECK_S)
            await self._retry(partial(prepare_logs, self._connection, partitions, may_be_new=False))
            for partition in self._partitions.values():
                partition.check_end(time.monotonic())
                if not partition.tailer.is_paused:
                    partition.check_clock(time.monotonic(), self._accepts_clock)
                    partition.check_excerpts(time.monotonic())

    def _share_reading(self, indexers: set[str]) -> None:
        """Divide the reading of the partitions among the indexers.

        This indexer reads the partitions that are assigned to it, and sends their summaries to the indexers that do not
        read them. For every other partition, it stands by in case the summaries stop arriving.
        """
        connection, wanted = self._connection, dict[str, list[_IndexedPartition]]()
        for name, assigned in assign_indexers(self._partitions, indexers).items():
            if connection.process in assigned:
                for indexer in indexers - assigned:
                    wanted.setdefault(indexer, []).append(self._partitions[name])
            else:
                connection.spawn(self._partitions[name].stand_by_forever())
        connection.on_beat += [partial(self._send_summaries, *each) for each in wanted.items()]
        connection.subscribe(connection.subjects.owner(connection.process, _SUMMARIES), self._on_summaries)

    def _send_summaries(self, indexer: str, partitions: Sequence[_IndexedPartition]) -> None:
        message = msgspec.msgpack.encode([partition.summarize_own() for partition in partitions])
        if len(message) <= self._connection.max_payload:  # without summaries, `indexer` reads the logs itself
            self._connection.publish(self._connection.subjects.owner(indexer, _SUMMARIES), message)

    async def _on_summaries(self, message: Msg) -> None:
        with suppress(msgspec.DecodeError, UnicodeDecodeError):
            for summary in msgspec.msgpack.decode(message.data, type=list[Summary]):
                # Ignore the summary of a partition that is unknown here, or that is assigned to this indexer. Indexers
                # can disagree about the assignments while a new config is being rolled out.
                partition = self._partitions.get(summary.partition.name)
                if partition is not None and partition.merger is not None:
                    partition.merger.add(summary)

    async def _open(self, partitions: Sequence[str]) -> None:
        """Create the logs of new partitions, and wait until each has been read to its end. Raises LogError."""
        check_id = partial(check_venue_id, self._connection)
        await self._retry(check_id)  # check the ID first, so that another venue's config creates no logs
        await self._retry(partial(prepare_logs, self._connection, partitions, self._may_be_new))
        self._on_logs_ready(await self._retry(check_id))  # check again, in case the logs did not exist before
        for name in partitions:
            self._partitions[name] = _IndexedPartition(self._connection, name)
            self._tailers[name] = self._partitions[name].tailer
        for name in partitions:
            while not self._tailers[name].is_open:
                await self._tailers[name].known.wait_for_change()

    async def _retry(self, check: Callable[[], Awaitable[_Result]]) -> _Result:
        """Check the server, run `check` and return its result. Retry after transient errors. Raises LogError."""
        loop, suspected_at = asyncio.get_running_loop(), None
        while True:
            try:
                await check_server(self._connection, self._limits.record_bytes)
                result = await check()
            except SuspectedLogError as error:
                self._reason, suspected_at = reason_of(error), suspected_at or loop.time()
                if self._store is not None and self._store.is_stopped:
                    self._reason, suspected_at = f"the disk of NATS server {self._store.server} is full", None
                elif loop.time() > suspected_at + _SUSPECT_S:
                    raise
            except ConnectionError as error:
                self._reason, suspected_at = reason_of(error), None
            else:
                self._reason = ""
                return result
            await asyncio.sleep(RETRY_S)

    @property
    def _store(self) -> StoreStatus | None:
        return None if self._watcher is None else self._watcher.status

    def status(self) -> IndexerStatus:
        """Return the document for the status socket."""
        reasons = (tailer.reason for tailer in self._tailers.values())
        reason = self._connection.reason or next(filter(None, reasons), "" if self.is_ready else self._reason)
        opened = {name: partition for name, partition in self._partitions.items() if partition.tailer.is_open}
        summaries = {name: partition.summarize() for name, partition in opened.items()}
        return IndexerStatus(
            ready=self.is_ready,
            sequencers={JETSTREAM: LinkStatus(not reason, reason)},
            partitions=[summary.partition for summary in summaries.values()],
            appended={name: summary.appended for name, summary in summaries.items()},
            absorbed={name: summary.absorbed for name, summary in summaries.items()},
            replica_differences=[
                ReplicaDifference(name, stream, position)
                for name, summary in summaries.items()
                for stream, position in summary.differences.items()
            ],
            replication={name: partition.replication() for name, partition in opened.items()},
            damage=[] if self._scrubber is None else self._scrubber.list_damage(),
            store=self._store,
            stall=None if self._guard is None else self._guard.stall,
            slow_servers=[] if self._guard is None else self._guard.list_slow_servers(),
            index_failure="; ".join(
                f"{name}: {failure}"
                for name, partition in opened.items()
                if (failure := partition.entry_failures.lasting_reason or partition.excerpt_failures.lasting_reason)
            ),
            retention_failure=self._retainer.failures.lasting_reason,
        )
