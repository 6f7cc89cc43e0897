"""The sequencer: drives the appenders of its partitions and their shared log, and decides when peers are served.

In each event loop iteration, the sequencer appends the input of all peers, and seals (closes) the resulting blocks. It
writes them to the log and sends them to the readers at the live edge. The blocks are then synced as a group, on the
event loop or on the committer thread (decision 10). Once enough disks have synced a group, its records are durable, and
go to the readers that wait for a commit level.
"""

import asyncio
import statistics
import time
from collections import deque
from collections.abc import Callable, Container, Iterable, Sequence
from functools import partial
from operator import attrgetter
from typing import Protocol

from exchange.records.codec import encode
from exchange.records.partitions import COMMAND, PartitionKind
from exchange.records.platform import epochs
from exchange.records.positions import End, StreamPosition
from exchange.runtime.times import MICROSECOND_NS, LogTimeNs, UtcNs
from exchange.streams.access import AccessTable
from exchange.streams.api import COMMITTED_1, ClaimRejectReason, level_name
from exchange.streams.limits import StreamLimits
from exchange.streams.local.appender import Appender, SealedBlock, epoch_payloads
from exchange.streams.local.memory import MemoryServer
from exchange.streams.local.ownership import PendingClaim, ReconnectTracker
from exchange.streams.local.protocol.block import Run
from exchange.streams.local.replication.committer_link import CommitterLink
from exchange.streams.local.replication.repair import AcceptedLoss, first_unused_id
from exchange.streams.local.storage.committer import Committed
from exchange.streams.local.storage.log import Log
from exchange.streams.local.storage.log_table import LogState
from exchange.streams.local.subscription import (
    SubscriberConnection,
    SubscriptionTable,
    serve,
)
from exchange.streams.venue_time import VenueClock
from exchange.telemetry.histogram import Histogram
from exchange.telemetry.log import logger
from exchange.telemetry.status import LogStatus, PartitionStatus, ReplicaDifference, SequencerStatus

_SYNC_SAMPLES = 1024
_UPDATES_PER_TURN = 10
"""The number of progress updates after which the two replicas of a decoder swap the roles of lead and standby.

A swap briefly delays orders, because the new lead must first process its last batch. So swaps are kept rare.
"""
_is_in_memory = attrgetter("subscriber.is_in_memory")
log = logger()


class ClientConnection(SubscriberConnection, Protocol):
    """The calls that the sequencer makes on a connected client."""

    def queue_appended(self) -> None:
        """Queue an acknowledgement of the appends that have just been written."""

    def send_progress(self) -> None:
        """Send a progress update: any blocks not sent yet, and the stream ends and levels that have advanced."""

    def set_reading_paused(self, paused: bool) -> None:
        """Pause or resume reading from a publisher."""

    def close(self) -> None:
        """Send buffered data and disconnect."""


class Sequencer:
    """Owns this node's appenders and its log, which has been through start-up repair.

    Serve no client before the future `begun` completes. Until then the new epoch is not durable. If a client saw its
    number and this disk were then lost, the next start could use the same number again.

    - `committers` are the extra committers.
    - `ticking` lists the partitions whose decoders count clock ticks.
    - `memory` serves the clients in this process, if there are any. Flushes are then scheduled on its queue instead of
      the event loop.
    """

    before_publish: Callable[[], None] | None = None
    """A hook that runs before a peer's records are appended. It may put records ahead of them with `append_record`."""
    accepts_clock = False
    """Whether the venue accepts clock steps without an operator. A step is then not logged as an error."""

    def __init__(
        self,
        repaired: Log,
        partitions: tuple[str, ...],
        access: AccessTable,
        limits: StreamLimits,
        secret: str | None,
        wall_clock: Callable[[], UtcNs] = time.time_ns,
        committers: Sequence[CommitterLink] = (),
        settle_level: int = 1,
        loss: AcceptedLoss | None = None,
        ticking: Container[str] = (),
        memory: MemoryServer | None = None,
    ) -> None:
        self.access = access
        self.limits = limits
        self.secret = secret
        self._loop = asyncio.get_running_loop()
        self._memory = memory
        self._call_soon: Callable[[Callable[[], None]], object] = (memory or self._loop).call_soon
        self._scheduled_flush = self.flush if memory is None else partial(self.flush, may_defer_write=True)
        self._wall_clock = wall_clock
        self.log = repaired
        self.log.committed = self._on_committed
        started = LogTimeNs(wall_clock())
        tables = self.log.reader.partitions.values()
        self._unused_id = 0 if loss is None else first_unused_id(max(started, loss.at), tables)
        self.log.begin_epochs(partitions, started, settle_level, 1 if loss is None else loss.min_epoch, self._unused_id)
        self.settle_level = settle_level
        self._committers = committers
        # Start venue time after the latest sequencing time of any partition. Otherwise a new record could get an
        # earlier time than an old record of another partition, and a merge would put the two in the wrong order.
        last_time = max(self.log.reader.partitions[name].sequencing_time for name in partitions)
        self._clock = VenueClock(LogTimeNs(last_time + 1)) if last_time else VenueClock()
        self._clocks: dict[Appender, VenueClock] = {}
        """Each partition's clock. That is `_clock`, except while `accept_clock` replaces them one by one."""
        self._clock_agreed = True
        self.peers: dict[ClientConnection, None] = {}
        self.rejected_peers = 0
        self.rejected_requests = 0
        self.failed: str | None = None
        self.stopped: asyncio.Future[int] = self._loop.create_future()
        self._unsynced: deque[tuple[int, Appender, SealedBlock]] = deque()
        self._blocks_not_durable: deque[tuple[int, Appender, SealedBlock]] = deque()
        self._durable = self.log.end
        self._start: int | None = None
        self.begun: asyncio.Future[None] = self._loop.create_future()
        self.appenders: dict[str, Appender] = {}
        self.by_number: dict[int, Appender] = {}
        self.subscriptions = SubscriptionTable()
        self._progress_updates = 0
        for name in partitions:
            appender = self._add_appender(name)
            log.info("epoch started", partition=name, epoch=appender.epoch, position=appender.end)
        self._flush_due = False
        self._awaited = False  # whether a reader or a claim waits for the next commit
        self._progress_due = False
        self._claims: list[PendingClaim] = []
        self._reconnects = ReconnectTracker(limits.owner_grace_ms / 1000)
        self._acknowledging: dict[ClientConnection, None] = {}
        """The peers whose appends must be acknowledged once this iteration's blocks are written."""
        self._full = False
        self._sync_ns: deque[int] = deque(maxlen=_SYNC_SAMPLES)
        self._sync_times = Histogram()
        self._record_start(loss, ticking)
        self._start = self.log.end
        self._check_begun()
        for committer in committers:
            committer.follow(self)

    def _add_appender(self, name: str) -> Appender:
        table, limits = self.log.reader.partitions[name], self.limits
        appender = Appender(table, limits.recent_bytes, limits.streams_per_partition, 1 + len(self._committers))
        self.appenders[name] = self.by_number[appender.number] = appender
        self._clocks[appender] = self._clock
        return appender

    def _record_start(self, loss: AcceptedLoss | None, ticking: Container[str]) -> None:
        """Append the start-up records. They come first, so that readers see EpochBegan before any client's record."""
        self._record_epochs(loss)
        user_partitions = PartitionKind.USER.select(self.appenders)
        for name, appender in self.appenders.items():
            if (name in ticking or name in user_partitions) and loss is not None:
                self._record_loss(appender, loss)
            if name in ticking and appender.end:
                # No clock ticks were appended while the sequencer was down. Append an EpochBegan, so that the decoders
                # that count ticks learn of the outage.
                self.append_record(
                    appender, self.now(), encode(epochs.EpochBegan(name, appender.epoch, appender.end, ()))
                )
        self._awaited = True
        self.flush()

    def _record_epochs(self, loss: AcceptedLoss | None) -> None:
        """Record the new epochs and any accepted loss in the command partition, if this sequencer hosts it."""
        command = self.appenders.get(COMMAND)
        if command is None:
            return
        for payload in epoch_payloads(self.appenders.values(), self.limits.record_bytes):
            self.append_record(command, self.now(), payload)
        if loss is not None:
            self.append_record(command, loss.at, encode(epochs.LossAccepted(loss.who, loss.why)))

    def _record_loss(self, appender: Appender, loss: AcceptedLoss) -> None:
        """Append a partition's RecordsLost, followed in a user partition by a LossAccepted.

        This runs before any client is served, so no order of the new epoch can precede the records.
        """
        table = self.log.reader.partitions[appender.name]
        first, next_id = next(
            ((start, end) for start, end in table.lost_ranges if End(end) == table.end),
            (table.end, self._unused_id),
        )
        lost = epochs.RecordsLost(loss.who, loss.why, first, table.sequencing_time, next_id)
        for record in epochs.list_loss_records(appender.name, lost):
            self.append_record(appender, loss.at, encode(record), epochs.LOSS_STREAM)

    def append_record(
        self, appender: Appender, event_time: LogTimeNs, payload: bytes, stream_name: str = epochs.STREAM
    ) -> None:
        """Append one of the sequencer's own records."""
        stream = appender.bind(stream_name, self.now(), ignore_limit=True)
        assert stream is not None
        appender.publish(stream, None, Run(0, StreamPosition(stream.end), event_time, [payload]))
        self.schedule_flush(appender)

    def _check_begun(self) -> None:
        """Complete `begun` once `settle_level` committers have synced the start-up records."""
        start = self._start
        if start is None or self._durable < start:
            return
        if 1 + sum(committer.end >= start for committer in self._committers) >= self.settle_level:
            self.begun.set_result(None)

    @property
    def log_state(self) -> LogState:
        """The state of this log, for comparison with a committer's."""
        return LogState(tuple(self.log.reader.table.starts), self.log.end)

    @property
    def durable(self) -> int:
        """The log offset up to which every record is durable."""
        return self._durable

    @property
    def committed(self) -> int:
        """The log offset up to which every committer has synced."""
        return min([self.log.synced, *(committer.end for committer in self._committers)])

    def blocks_from(self, offset: int, size: int) -> list[bytes]:
        """Return about `size` bytes of whole blocks for replication, starting at a log offset."""
        if offset < self.log.synced:
            return self.log.reader.read_raw_blocks(offset, size)
        waiting = []
        for end, _, sealed in reversed(self._unsynced):
            if end <= offset:
                break
            waiting.append(sealed.block)
        blocks: list[bytes] = []
        while waiting and size > 0:
            blocks.append(waiting.pop())
            size -= len(blocks[-1])
        return blocks

    def now(self) -> LogTimeNs:
        """Return venue time."""
        return self._clock.advance(self._wall_clock())

    def accept_clock(self, appender: Appender) -> None:
        """Reset a partition's venue time to the system clock. The partition's next record must be a ClockAccepted.

        If the shared `_clock` differs from the system clock, it is replaced by a new one. Each other partition keeps
        the old clock until this method is called for it too.
        """
        self._seal(appender)
        if self.now() != self._clock.reading:
            self._clock = VenueClock()
        self._clocks[appender] = self._clock

    def _report_clock(self) -> None:
        if self._clock.agrees == self._clock_agreed:
            return
        self._clock_agreed = self._clock.agrees
        if self._clock_agreed:
            log.info("clock agrees")
        elif self.accepts_clock:
            log.info("clock stepped")
        else:
            log.error("clock disagrees", reason=self._clock.explain())

    def schedule_flush(self, appender: Appender, acknowledge: ClientConnection | None = None) -> None:
        """Schedule a flush at the end of this iteration, and seal the block now if it is full.

        `acknowledge` is a peer that waits for its appends to be written.
        """
        if acknowledge is not None:
            self._acknowledging[acknowledge] = None
        if appender.open_size >= self.limits.block_bytes:
            self._seal(appender)
        if not self._flush_due:
            self._flush_due = True
            self._call_soon(self._scheduled_flush)

    def flush(self, may_defer_write: bool = False) -> None:
        """Seal the open blocks, write them and send them to readers at the live edge.

        Blocks are written before another process sees them. If the sequencer's process is killed, the blocks then
        survive, and no reader has to rewind. The exception is after a segment is sealed: the committer thread then
        writes the blocks, and readers may see them first (see `Log.write`).

        Readers in the sequencer's own process would die with it, so they never need to wait for the write. If they are
        the only ones waiting, `may_defer_write` lets them be served first. The write follows at the latest when the
        MemoryServer's queue is empty. An order and the records that it causes then share one write.
        """
        self._flush_due = False
        if self.failed is not None:
            return
        for appender in self.appenders.values():
            if appender.open_size:
                self._seal(appender)
        readers, self.subscriptions.at_live_edge = self.subscriptions.at_live_edge, {}
        if self._memory is not None:
            if may_defer_write and not self._awaited and not self._acknowledging and all(map(_is_in_memory, readers)):
                self._memory.on_empty = self.flush
                serve(readers)
                return
            self._memory.on_empty = None
        self.log.write()
        if self.failed is not None:
            return
        acknowledged, self._acknowledging = self._acknowledging, {}
        for peer in acknowledged:
            peer.queue_appended()
        if readers:
            serve(readers)
        for peer in acknowledged:
            peer.write_queued()
        # Sync only after delivering the blocks, so that readers at the live edge work in parallel with the disk. If no
        # reader or claim is waiting for these blocks to commit, leave them for a later sync. For example, an order's
        # block stays unsynced until the matcher's output arrives, and one sync then covers both.
        if self._awaited and self._unsynced:
            self._commit()

    def _commit(self) -> None:
        self._awaited = False
        if self._committers:
            self._send_to_committers()
        self.log.commit()

    def _send_to_committers(self) -> None:
        """Send new blocks to the extra committers, which sync in parallel with the local disk."""
        for committer in self._committers:
            committer.send_blocks()

    def _seal(self, appender: Appender) -> None:
        sealed = appender.seal(self._clocks[appender].advance(self._wall_clock()), self.log.synced)
        if sealed is None:
            return
        self.log.append(sealed.block, sealed.header, sealed.runs)
        self._unsynced.append((self.log.end, appender, sealed))
        if self.subscriptions.announce(appender, sealed):
            self._awaited = True
        if not self._progress_due:
            self._schedule_progress()
        if self.log.end - self._durable > self.limits.unsettled_tail_bytes and not self._full:
            log.warning("publishers paused", limit="unsettled_tail_bytes", unsettled=self._bytes_not_durable)
            self._set_full(is_full=True)

    def mark_reconnected(self, process: str) -> None:
        """Record that a process has reclaimed all its streams."""
        self._reconnects.mark_reconnected(process, self._loop.time())

    def owner_may_reconnect(self, process: str, partition: str, stream: str) -> bool:
        """Return whether the sequencer, since its start, still waits for another writer of a stream to reconnect.

        Any process but `process` that is allowed to write the stream counts, because it may be the previous owner. The
        wait ends with the grace period of `ReconnectTracker`.
        """
        return self._reconnects.is_waiting_for(self.access.writers(partition, stream) - {process}, self._loop.time())

    def add_claim(self, claim: PendingClaim) -> None:
        """Queue a claim, and reply once its record is durable. A repeated claim may be answered at once."""
        self._claims.append(claim)
        self._awaited = True
        self._reply_to_claims()

    def _reply_to_claims(self) -> None:
        claims, self._claims = self._claims, []
        for claim in claims:
            if claim.is_durable:
                claim.reply()
            else:
                self._claims.append(claim)

    def _on_committed(self, outcome: Committed | OSError) -> None:
        if isinstance(outcome, OSError):
            # Fail only once. A write that followed the failed sync may have reported the same error already.
            if self.failed is None:
                self._fail(outcome)
            return
        self._sync_ns.append(outcome.sync_ns)
        self._sync_times.observe(outcome.sync_ns)
        synced: dict[Appender, None] = {}
        while self._unsynced and self._unsynced[0][0] <= self.log.synced:
            _, appender, sealed = block = self._unsynced.popleft()
            self._blocks_not_durable.append(block)
            appender.levels[COMMITTED_1] = sealed.end
            synced[appender] = None
        # Writers learn from a progress update that their records are durable. If no update is scheduled, the last one
        # went out before this sync ended, so send another at once.
        if not self._progress_due:
            self._progress_due = True
            self._loop.call_soon(self._send_progress)
        self._advance_levels(synced)

    def on_committer_synced(self, partitions: Iterable[int]) -> None:
        """Advance the commit levels of the partitions with these numbers, after an extra committer has synced them."""
        self._advance_levels([self.by_number[number] for number in partitions if number in self.by_number])

    def _advance_levels(self, synced: Iterable[Appender]) -> None:
        """Advance the commit levels of the partitions just synced, then answer claims and deliver to readers."""
        if self._committers:
            for appender in synced:
                appender.raise_levels([committer.ends.get(appender.number, End(0)) for committer in self._committers])
        self._advance_durable_end()
        if self._claims:
            self._reply_to_claims()
        if not self.begun.done():
            self._check_begun()
        self.subscriptions.serve_committed()
        if not self._progress_due:
            self._schedule_progress()
        if self._full and self._bytes_not_durable <= self.limits.unsettled_tail_bytes // 2:
            log.info("publishers resumed", unsettled=self._bytes_not_durable)
            self._set_full(is_full=False)

    def _advance_durable_end(self) -> None:
        """Mark blocks as durable in log order, the order in which every committer writes them."""
        while self._blocks_not_durable:
            log_end, appender, sealed = self._blocks_not_durable[0]
            if sealed.end > appender.levels[self.settle_level]:
                break
            self._blocks_not_durable.popleft()
            self._durable = log_end
            appender.mark_durable(sealed)

    @property
    def _bytes_not_durable(self) -> int:
        return self.log.end - self._durable

    def _set_full(self, is_full: bool) -> None:
        """Pause or resume the publishers, to keep the bytes that are not yet durable within their limit."""
        self._full = is_full
        for peer in self.peers:
            peer.set_reading_paused(is_full)

    @property
    def publishers_paused(self) -> bool:
        """Whether reading from publishers is paused."""
        return self._full or self.failed is not None

    def _schedule_progress(self) -> None:
        """Schedule a progress update after `level_interval_ms`. The update also syncs any pending blocks."""
        self._progress_due = True
        self._loop.call_later(self.limits.level_interval_ms / 1000, self._send_progress)

    def _send_progress(self) -> None:
        """Do the work that no order waits for: sync the rest of the log, serve standbys and notify writers."""
        if self.failed is None:
            self._commit()
        # Clear the flag only after the commit. An inline commit that found it clear would schedule another update.
        self._progress_due = False
        self._progress_updates += 1
        self._report_clock()
        self.subscriptions.start_turn(self._progress_updates // _UPDATES_PER_TURN)
        progressed = [appender for appender in self.appenders.values() if appender.progressed]
        for appender in progressed:
            appender.report_progress()
        for peer in self.peers:
            peer.send_progress()
        for appender in progressed:
            appender.release_blocks()

    def _fail(self, error: OSError) -> None:
        """Stop appending after a log failure. Serve readers and status until the disk has free space, then exit."""
        self.failed = _reason(error)
        log.error("log failed, appending stopped", reason=self.failed, unsettled=self._bytes_not_durable)
        for peer in self.peers:
            peer.set_reading_paused(True)
        self._exit_when_space_is_free()

    def _exit_when_space_is_free(self) -> None:
        """Stop the process once at least `log_free_bytes` are free on the disk, so that the supervisor restarts it.

        The restart is needed because, after a failed write, only start-up repair can determine what is durable. If the
        free space cannot be read, for example because the log directory is missing, this stops the process at once.
        """
        free_bytes, disk_error = self._check_free_space()
        if disk_error is not None or free_bytes >= self.limits.log_free_bytes:
            if not self.stopped.done():
                self.stopped.set_result(1)
        else:
            self._loop.call_later(1.0, self._exit_when_space_is_free)

    def _check_free_space(self) -> tuple[int, str | None]:
        """Return (free bytes, None), or (0, reason) if the log directory is unavailable."""
        try:
            return self.log.reader.disk.free_bytes(self.log.directory), None
        except OSError as error:
            return 0, _reason(error)

    def add_peer(self, peer: ClientConnection) -> None:
        """Add a connection to those that receive progress updates."""
        self.peers[peer] = None

    def remove_peer(self, peer: ClientConnection) -> None:
        """Forget a connection that has closed."""
        self.peers.pop(peer, None)

    def request_rejected(self, code: str, reason: str, process: str | None) -> None:
        """Count and log a request that was answered with FAILED."""
        self.rejected_requests += 1
        # Do not log HELD and RETURNING. They are routine, and the claimant retries fifty times a second.
        if code not in (ClaimRejectReason.HELD, ClaimRejectReason.RETURNING):
            log.warning("request rejected", peer=process, code=code, reason=reason)

    def peer_rejected(self, reason: str, process: str | None) -> None:
        """Count and log a peer's protocol or access violation. Other peers are unaffected."""
        self.rejected_peers += 1
        log.warning("peer rejected", peer=process, reason=reason)

    def close(self) -> None:
        """Disconnect the peers. Unless the log has failed, write and sync its remaining blocks and unlock it."""
        self.flush()
        self._send_to_committers()
        for peer in list(self.peers):
            peer.close()
        if self.failed is None:
            self.log.close()

    def status(self) -> SequencerStatus:
        """Return the document for the status socket."""
        # Advance the clocks here. An idle sequencer does not read the system clock, so the status would show old times.
        for clock in self._clocks.values():
            clock.advance(self._wall_clock())
        syncs = sorted(self._sync_ns)
        free_bytes, disk_error = self._check_free_space()
        return SequencerStatus(
            ready=True,
            partitions=[_partition_status(appender, clock) for appender, clock in self._clocks.items()],
            appended={name: appender.appended.status() for name, appender in self.appenders.items()},
            absorbed={name: appender.absorbed.status() for name, appender in self.appenders.items()},
            replica_differences=[
                ReplicaDifference(partition=appender.name, stream=stream.name, stream_position=stream.differing_at)
                for appender in self.appenders.values()
                for stream in appender.streams
                if stream.differing_at is not None
            ],
            log=LogStatus(
                segments=len(self.log.reader.segments),
                bytes=self.log.end,
                unsettled_bytes=self._bytes_not_durable,
                free_bytes=free_bytes,
                free_bytes_low=disk_error is None and free_bytes < self.limits.log_free_bytes,
                sync_us_p50=int(statistics.median(syncs)) // MICROSECOND_NS if syncs else 0,
                failed=self.failed or disk_error,
                sync_times=self._sync_times,
                indexes_loaded=self.log.reader.indexes_loaded,
            ),
            damage=[str(damage) for damage in self.log.reader.damage.values()],
            committers={committer.name: committer.status(self.log.end) for committer in self._committers},
            rejected_peers=self.rejected_peers,
            rejected_requests=self.rejected_requests,
            connections=len(self.peers),
        )


def _reason(error: OSError) -> str:
    return f"{error.strerror} ({error.filename or 'log'})"


def _partition_status(appender: Appender, clock: VenueClock) -> PartitionStatus:
    return PartitionStatus(
        name=appender.name,
        epoch=appender.epoch,
        levels={level_name(level): end for level, end in enumerate(appender.levels)},
        streams=len(appender.streams),
        last_append=appender.sequencing_time,
        venue_time=clock.time,
        system_time=clock.reading,
    )
