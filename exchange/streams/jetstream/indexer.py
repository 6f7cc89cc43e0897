"""The indexer: creates and checks a venue's JetStream logs, reports their state, and appends their index entries.

An index entry is a saved copy of a partition's state (its fold). It lets a reader start in the middle of the log.
"""

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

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
"""The seconds without a message from a log's leader after which the indexer polls the leader for the log's end.

This timeout is checked only every half second, and has always expired by then. So in effect every log is polled twice a
second.
"""
_CHECK_S, _SUSPECT_S = 5.0, 3.0
"""The seconds between two checks of the logs, and the seconds for which a SuspectedLogError is retried."""
_SHORTENED_S = 30.0
"""The grace period, in seconds, before the indexer fails because a log has lost its last messages.

The sign of such a loss is that the leader reports a last sequence number below one that the indexer has already read.
But a leader that has been replaced reports an outdated number too, until it steps down.
"""
_IDLE_S = 3600.0
"""The seconds without any new message after which the indexer appends an index entry to a log anyway.

Readers derive venue time from the timestamps of a log's messages. They would mistake a very long pause between two
messages for a jump of the leader's clock.
"""
_EXCERPT_RETRY_S = 30.0
"""The seconds to wait before retrying a failed write of excerpts (cached copies of commands and reference data).

Each retry also appends an index entry.
"""
_SUMMARIES = "summaries"
"""The last token of the NATS subject on which indexers send each other summaries of their partitions' status.

The subject is built with `Subjects.owner`, with this token in place of the instance ID. Every NATS user may already
publish on the `owner` subjects, so summaries need no permission of their own.
"""
log = logger()


class _IndexedPartition:
    """The indexer's work on one partition: reads the log, counts its records and appends its index entries.

    This work pauses if the partition is assigned to other indexers, for as long as they keep up with the log.
    """

    def __init__(self, connection: Connection, name: str) -> None:
        self.tailer = LogTailer(connection, name, self, _POLL_S)
        self.appended, self.absorbed = StreamCounts(name), StreamCounts(name)
        self.differences: dict[str, int] = {}
        """For each stream whose two replicas have computed different records, the position of the first difference."""
        self.merger: SummaryMerger | None = None
        """Merges the summaries of the partition's status that other indexers send.

        It is None if the partition is assigned to this indexer, which then always reads the log itself.
        """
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
        # Write an index entry only after reading to the log's end. Another indexer may have just written one, and that
        # entry would be among the unread messages.
        if is_due and info is not None and fold.sequence >= info.state.last_seq:
            self._is_entry_due.set()

    def check_clock(self, now: MonotonicSeconds, accepts_clock: bool) -> None:
        """Request an index entry if the log has been idle, so that readers get a fresh timestamp from the leader.

        Also report when venue time starts or stops differing from the leader's clock.
        """
        clock = self.tailer.fold.clock
        # While the leader's clock looks wrong, write an index entry to an idle log every few seconds instead of every
        # hour. Readers see that clock only in the timestamps of new messages. Without a new message, they would not
        # notice that the clock has been corrected.
        is_plausible = clock.agrees and clock.reading <= time.time_ns() + TOLERANCE_NS
        if now - self._active_at > (_IDLE_S if is_plausible else _CHECK_S / 2) and self._connection.connected:
            self._is_entry_due.set()
        if clock.agrees != self._clock_agreed:
            self._clock_agreed = clock.agrees
            if clock.agrees:
                log.info("clock agrees", partition=self.tailer.fold.partition)
            elif accepts_clock:  # not an error: this venue is configured to accept clock steps automatically
                log.info("clock stepped", partition=self.tailer.fold.partition)
            else:
                log.error("clock disagrees", partition=self.tailer.fold.partition, reason=clock.explain())

    def check_excerpts(self, now: MonotonicSeconds) -> None:
        """Request a rewrite of the excerpts if one is due. They are cached copies of commands and reference data.

        A rewrite is due _EXCERPT_RETRY_S after a failed write, or when retention is about to remove an excerpt. The
        method actually requests an index entry, because the excerpts are written just before each index entry.
        """
        is_retry_due = self.excerpt_failures.reason and now >= self._retry_excerpts_at
        if is_retry_due or has_expired_excerpts(self.tailer.fold, self.tailer.log.floor.fold):
            self._is_entry_due.set()

    async def index_forever(self) -> None:
        """Append an index entry whenever one is due. Call this only after the log has been read to its end."""
        reader = self.tailer.log
        if needs_excerpts(await retry_until_connected(reader.find_fold), reader.floor.fold):
            # Write an index entry at once, because that also writes the excerpts (cached copies of commands and
            # reference data). They are missing after a restore, or if an earlier release indexed the log.
            self._is_entry_due.set()
        while True:
            await self._is_entry_due.wait()
            if self.tailer.is_paused:  # another indexer is reading the log, so this indexer's fold is out of date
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
        """Try once to store the excerpts, which are cached copies of the partition's commands and reference data.

        A failure is logged and not raised. Readers can do without the cache, so the caller still writes its index
        entry.
        """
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
        """Raise LogError if the log has lost its last messages, as when an old backup has been restored.

        The error is raised only once the leader has reported too short a log for _SHORTENED_S. Call this regularly.
        """
        info, sequence = self.tailer.info, self.tailer.fold.sequence
        if info is None or info.state.last_seq >= sequence:
            self._shortened_at = None
        elif self._shortened_at is None:
            self._shortened_at = now
        elif now > self._shortened_at + _SHORTENED_S:
            raise self.tailer.log.missing_error(info.state.last_seq + 1, sequence + 1)

    async def stand_by_forever(self) -> None:
        """Stand by for the indexers to which this partition is assigned.

        While their summaries show that they keep up with the log, this indexer does not read it. Otherwise this indexer
        takes over the reading and indexing. Call this only after the log has been read to its end.
        """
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
        """Return the partition's status, based on this indexer's own reading and on other indexers' reports."""
        return self.summarize_own() if self.merger is None else self.merger.summarize()

    def summarize_own(self) -> Summary:
        """Return the partition's status, based only on the messages that this indexer has read itself."""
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
    """Creates, checks and indexes a venue's JetStream logs, and applies retention to them.

    The future `failed` completes with a LogError if a log or a server is unusable.
    """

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
        """Create the indexer. It does not connect until `start`.

        `on_logs_ready` is called once the logs exist, and before `is_ready` becomes true. Its argument is a venue ID,
        derived from the time at which the command partition's log was created.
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
        """Connect to NATS, create any new logs of `partitions`, and keep indexing and checking the logs.

        `indexers` names all of the venue's indexers. The partitions are divided among them for reading.
        """
        self._connection.start()
        self._connection.spawn(self._run(partitions, {self._connection.process, *indexers}))

    def watch_store(self, server: str, directory: Path, config: Path, name_indexer: Callable[[str], str]) -> None:
        """Monitor this node's NATS server, and intervene if its disk is stalled or the server is slow.

        Also re-enable JetStream on the server once a full disk has room again.

        `directory` is the server's store, and `config` is its config file. `name_indexer` maps a server's name to the
        name of the indexer on the same node.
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

        Each partition is assigned to a few indexers, which read its log. Twice a second, they send a summary of its
        status to the remaining indexers. Those read the log only if the summaries stop arriving or fall behind.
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
        # Drop a message that is too large to send. That is safe: if `indexer` gets no summaries, it reads the logs
        # itself.
        if len(message) <= self._connection.max_payload:
            self._connection.publish(self._connection.subjects.owner(indexer, _SUMMARIES), message)

    async def _on_summaries(self, message: Msg) -> None:
        with suppress(msgspec.DecodeError, UnicodeDecodeError):
            for summary in msgspec.msgpack.decode(message.data, type=list[Summary]):
                # Ignore the summary if the partition is unknown here, or is assigned to this indexer. Such a summary
                # can arrive during the rollout of a new config, when the indexers disagree about who reads which
                # partition.
                partition = self._partitions.get(summary.partition.name)
                if partition is not None and partition.merger is not None:
                    partition.merger.add(summary)

    async def _open(self, partitions: Sequence[str]) -> None:
        """Create the logs of new partitions, and wait until every log has been read to its end. Raises LogError."""
        check_id = partial(check_venue_id, self._connection)
        await self._retry(check_id)  # check the venue ID first, so as not to add logs to another venue's cluster
        await self._retry(partial(prepare_logs, self._connection, partitions, self._may_be_new))
        # Check the venue ID again. If the logs have only just been created, the first check had nothing to compare.
        self._on_logs_ready(await self._retry(check_id))
        for name in partitions:
            self._partitions[name] = _IndexedPartition(self._connection, name)
            self._tailers[name] = self._partitions[name].tailer
        for name in partitions:
            while not self._tailers[name].is_open:
                await self._tailers[name].known.wait_for_change()

    async def _retry[Result](self, check: Callable[[], Awaitable[Result]]) -> Result:
        """Check that the NATS server is usable, and then return the result of `check`. Raises LogError.

        Both steps are retried after a transient error.
        """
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
        """Return the indexer's status, which the process reports on its status socket."""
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
