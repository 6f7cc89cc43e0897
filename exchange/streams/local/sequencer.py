"""The sequencer: the appenders of the partitions homed here, one shared log, and the peers that publish and read.

A turn of the loop takes what arrived from every peer, then seals at most a few blocks, sends them to the readers at the
live edge and has them written and synced, on the spot or by the committer's thread (decision 10). When a group is on
disk, what it holds is settled and goes to the readers of COMMITTED.
"""

import asyncio
import statistics
import time
from collections import deque
from collections.abc import Callable, Container, Iterable, Sequence
from itertools import takewhile

from exchange.records.codec import encode
from exchange.records.partitions import COMMAND
from exchange.records.platform import epochs
from exchange.records.positions import End, Nanoseconds, StreamPosition
from exchange.streams.access import AccessTable
from exchange.streams.levels import SEQUENCED, level_name
from exchange.streams.limits import StreamLimits
from exchange.streams.local.appender import Appender, SealedBlock
from exchange.streams.local.epoch_records import epoch_payloads
from exchange.streams.local.ownership import Returns, is_settled
from exchange.streams.local.protocol.block import make_run
from exchange.streams.local.protocol.wire import FrameType
from exchange.streams.local.replication.accepted_loss import AcceptedLoss
from exchange.streams.local.replication.committer_link import CommitterLink
from exchange.streams.local.sequencer_peer import Claim, Peer
from exchange.streams.local.storage.committer import Committed
from exchange.streams.local.storage.lineage import Held
from exchange.streams.local.storage.log import Log
from exchange.streams.local.subscription import Subscription
from exchange.telemetry.log import logger
from exchange.telemetry.status import ProcessStatus

_SYNCS_REMEMBERED = 1024
log = logger()


class Sequencer:
    """Owns everything that assigns positions on this node, and the log, which has been repaired.

    `committers` are the extra ones. Only they may be served before `begun`: until then an epoch could be begun again
    under its number after the loss of this disk. `ticking` are the partitions in which decoders count ticks.
    """

    def __init__(
        self,
        repaired: Log,
        partitions: tuple[str, ...],
        access: AccessTable,
        limits: StreamLimits,
        secret: str | None,
        wall_clock: Callable[[], int] = time.time_ns,
        committers: Sequence[CommitterLink] = (),
        settle_level: int = 1,
        loss: AcceptedLoss | None = None,
        ticking: Container[str] = (),
    ) -> None:
        self.access = access
        self.limits = limits
        self.secret = secret
        self._loop = asyncio.get_running_loop()
        self._wall_clock = wall_clock
        self.log = repaired
        self.log.committed = self._on_committed
        least_epoch = 1 if loss is None else loss.least_epoch
        self.log.begin_epochs(partitions, Nanoseconds(wall_clock()), settle_level, least_epoch)
        self.settle_level = settle_level
        self._committers = committers
        self._levels = range(1, len(committers) + 2)
        self._now = max(table.sequencing_time for table in self.log.reader.partitions.values())
        self.peers: dict[Peer, None] = {}
        self.rejected_peers = 0
        self.rejected_requests = 0
        self.failed: str | None = None
        self.stopped: asyncio.Future[int] = self._loop.create_future()
        self._unsynced: deque[tuple[int, Appender, SealedBlock]] = deque()
        self._unsettled: deque[tuple[int, Appender, SealedBlock]] = deque()
        self._settled = self.log.end
        self._start: int | None = None
        self.begun: asyncio.Future[None] = self._loop.create_future()
        self.appenders: dict[str, Appender] = {}
        self.by_number: dict[int, Appender] = {}
        self._readers: dict[tuple[int, int], list[Subscription]] = {}
        self._committed_readers: dict[int, list[list[Subscription]]] = {}
        for name in partitions:
            self._add_appender(name)
        self._sealed: dict[Appender, None] = {}
        self._flush_due = False
        self._awaited = False
        self._progress_due = False
        self._claims: list[Claim] = []
        self._returns = Returns(limits.owner_return_ms / 1000)
        self._acknowledging: dict[Peer, None] = {}
        self._full = False
        self._sync_ns: deque[int] = deque(maxlen=_SYNCS_REMEMBERED)
        self._report_start()
        self._record_start(loss, ticking)
        self._start = self.log.end
        self._see_begun()
        for committer in committers:
            committer.follow(self)

    def _add_appender(self, name: str) -> Appender:
        table, limits = self.log.reader.partitions[name], self.limits
        appender = Appender(table, limits.recent_bytes, limits.streams_per_partition, len(self._levels))
        self._readers |= {(appender.number, level): [] for level in (SEQUENCED, *self._levels)}
        self._committed_readers[appender.number] = [self._readers[appender.number, level] for level in self._levels]
        self.appenders[name] = self.by_number[appender.number] = appender
        return appender

    def _report_start(self) -> None:
        if self.log.torn is not None:
            log.warning("torn tail cut", segment=str(self.log.torn.segment.path), log_offset=self.log.torn.offset)
        for appender in self.appenders.values():
            log.info("epoch begins", partition=appender.name, epoch=appender.epoch, position=appender.end)

    def _record_start(self, loss: AcceptedLoss | None, ticking: Container[str]) -> None:
        """Write down where the epochs begin, before anything of them in the log, so that no reader has one without."""
        command = self.appenders.get(COMMAND)
        if command is not None:
            self._record_epochs(command, loss)
        for name, appender in self.appenders.items():
            if name in ticking and appender.end:
                # Whoever counts ticks there must know from where on: while nobody appended, none came.
                self._say(appender, self.now(), encode(epochs.epoch_began(name, appender.epoch, appender.end, ())))
        self._awaited = True
        self.flush()

    def _record_epochs(self, command: Appender, loss: AcceptedLoss | None) -> None:
        payloads = epoch_payloads(self.appenders.values(), self.limits.record_bytes)
        runs = [(self.now(), payload) for payload in payloads]
        if loss is not None:
            runs.append((loss.at, encode(epochs.loss_accepted(loss.who, loss.why))))
        for event_time, payload in runs:
            self._say(command, event_time, payload)

    def _say(self, appender: Appender, event_time: Nanoseconds, payload: bytes) -> None:
        """A record of the sequencer's own."""
        stream = appender.bind(epochs.STREAM, self.now(), always=True)
        assert stream is not None
        appender.publish(stream, None, make_run(0, StreamPosition(stream.end), event_time, [payload]))
        self.appended(appender)

    async def begin(self, partitions: Iterable[str], access: AccessTable) -> None:
        """Partitions begin while the others go on. Over once that is settled; from then on `access` holds.

        Those that have begun already stay as they are.
        """
        begun = [self._begin(name) for name in partitions if name not in self.appenders]
        if begun:
            command = self.appenders.get(COMMAND)
            if command is not None:
                for payload in epoch_payloads(begun, self.limits.record_bytes):
                    self._say(command, self.now(), payload)
            self.flush()
            self.begun, self._start = self._loop.create_future(), self.log.end
            self._awaited = True
            self._commit()
            if not self.begun.done():  # it may be on disk already
                self._see_begun()
            await self.begun
        self.access = access
        for peer in self.peers:
            peer.tell_partitions(FrameType.BEGUN)

    def _begin(self, name: str) -> Appender:
        self.flush()  # what is open lies before it in the log
        block, header = self.log.begin_partition(name)
        appender = self._add_appender(name)
        self._unsynced.append((self.log.end, appender, SealedBlock(block, header, [])))
        log.info("partition begins", partition=name, epoch=appender.epoch)
        return appender

    def _see_begun(self) -> None:
        """The epochs have begun once as many committers as settle a record hold what this start has written."""
        start = self._start
        if start is None or self._settled < start:
            return
        if 1 + sum(committer.end >= start for committer in self._committers) >= self.settle_level:
            self.begun.set_result(None)

    @property
    def held(self) -> Held:
        """This log as committers compare theirs with it."""
        return Held(tuple(self.log.reader.table.starts), self.log.end)

    @property
    def committed(self) -> int:
        """The log offset up to which every committer has synced."""
        return min([self.log.synced, *(committer.end for committer in self._committers)])

    def blocks_from(self, offset: int, size: int) -> list[bytes]:
        """What a committer is to write next: blocks from that log offset on, `size` bytes or a little more."""
        if offset < self.log.synced:
            return self.log.reader.copied(offset, size)
        waiting = [block for _, _, (block, *_) in takewhile(lambda entry: entry[0] > offset, reversed(self._unsynced))]
        blocks: list[bytes] = []
        while waiting and size > 0:
            blocks.append(waiting.pop())
            size -= len(blocks[-1])
        return blocks

    def now(self) -> Nanoseconds:
        """The wall clock, which never goes backwards inside the log, whatever the machine's does."""
        self._now = Nanoseconds(max(self._now, self._wall_clock()))
        return self._now

    def appended(self, appender: Appender) -> None:
        """Something was appended: it is sealed at the end of this turn, or at once when the block is full."""
        if appender.open_size >= self.limits.block_bytes:
            self._seal(appender)
        if not self._flush_due:
            self._flush_due = True
            self._loop.call_soon(self.flush)

    def flush(self) -> None:
        """Seal what is open, start it on its way to disk, and send it to the readers at the live edge."""
        self._flush_due = False
        if self.failed is not None:
            return
        for appender in self.appenders.values():
            if appender.open_size:
                self._seal(appender)
        sealed, self._sealed = self._sealed, {}
        self.log.write()  # first of all: what a reader has then outlives this process, and nobody must go back
        if self.failed is not None:
            return
        if self._acknowledging:
            acknowledging, self._acknowledging = self._acknowledging, {}
            for peer in acknowledging:
                peer.tell_appended()
        if not self.log.prompt:
            self._feed_committers()
            self.log.submit()
        for appender in sealed:
            self._deliver(appender, SEQUENCED)
        # Readers at the live edge have it by now, and work while the disk does.
        if sealed:
            self._commit()
        self._hold_publishers()

    def _commit(self) -> None:
        """To disk with what somebody waits for; what nobody waits for may go with it, or with the next progress.

        An order waits for its tape in that way: whom it concerns reads it at the live edge.
        """
        if self._awaited or not self.log.prompt:
            self._awaited = False
            self._feed_committers()
            self.log.commit()
        else:
            self.progress_soon()

    def _feed_committers(self) -> None:
        """They write and sync while the sequencer's own disk does."""
        for committer in self._committers:
            committer.feed()

    def _seal(self, appender: Appender) -> None:
        sealed = appender.seal(self.now(), self.log.synced)
        if sealed is not None:
            self.log.append(sealed.block, sealed.header, sealed.runs)
            self._unsynced.append((self.log.end, appender, sealed))
            self._sealed[appender] = None
            self._awaited = self._awaited or self._is_awaited(appender, sealed)

    def _is_awaited(self, appender: Appender, sealed: SealedBlock) -> bool:
        streams = frozenset([run.stream for run in sealed.runs])
        for readers in self._committed_readers[appender.number]:
            for reader in readers:
                if reader.concerned_by(streams):
                    return True
        return False

    def acknowledges(self, peer: Peer) -> None:
        """A peer is to be told the ends of its acknowledged streams once this turn's blocks are written."""
        self._acknowledging[peer] = None

    def returned(self, process: str) -> None:
        """A process has claimed again all streams that it has."""
        self._returns.returned(process, self._loop.time())

    def others_return(self, process: str, partition: str, stream: str) -> bool:
        """Whether the owner of a stream may be another process, which this start has yet to see."""
        return self._returns.awaits(self.access.writers(partition, stream) - {process}, self._loop.time())

    def claimed(self, made: Claim) -> None:
        """Somebody has claimed a stream, and is answered when that is settled: at once, if it was there before."""
        self._claims.append(made)
        self._awaited = True
        self._answer_claims()

    def _answer_claims(self) -> None:
        claims, self._claims = self._claims, []
        for made in claims:
            if is_settled(made.appender, made.stream):
                made.peer.answer_claim(made)
            else:
                self._claims.append(made)

    def subscribed(self, subscription: Subscription) -> None:
        """A reader is to be sent what passes its level from now on."""
        self._readers[subscription.appender.number, subscription.level].append(subscription)

    def unsubscribed(self, subscription: Subscription) -> None:
        """That reader is gone."""
        self._readers[subscription.appender.number, subscription.level].remove(subscription)

    def _deliver(self, appender: Appender, level: int) -> None:
        readers = self._readers[appender.number, level]
        # Whoever is served first answers first, so the order turns round each time and the replicas of a pair take turns.
        readers.reverse()
        for subscription in tuple(readers):
            subscription.peer.deliver(subscription)

    def _on_committed(self, outcome: Committed | OSError) -> None:
        if isinstance(outcome, OSError):
            if self.failed is None:  # the writes behind a failed sync may have told it before
                self._fail(outcome)
            return
        self._sync_ns.append(outcome.sync_ns)
        synced: dict[Appender, End] = {}
        while self._unsynced and self._unsynced[0][0] <= self.log.synced:
            block = self._unsynced.popleft()
            self._unsettled.append(block)
            synced[block[1]] = block[2].header.end
        self._raise_levels(synced)

    def committer_moved(self, partitions: Iterable[int]) -> None:
        """An extra committer has synced more of these partitions, by number."""
        appenders = [self.by_number[number] for number in partitions if number in self.by_number]
        self._raise_levels({appender: appender.committed[0] for appender in appenders})

    def _raise_levels(self, synced: dict[Appender, End]) -> None:
        """The sequencer's own committer has come so far in these partitions, and the others as they have said."""
        moved: list[tuple[Appender, int]] = []
        others: list[End] = []
        for appender, own in synced.items():
            if self._committers:
                others = [committer.ends.get(appender.number, End(0)) for committer in self._committers]
            moved += [(appender, level) for level in appender.commit(own, others)]
        self._settle()
        if self._claims:
            self._answer_claims()
        if not self.begun.done():
            self._see_begun()
        for appender, level in moved:
            self._deliver(appender, level)
            appender.release()
        self.progress_soon()
        self._hold_publishers()

    def _settle(self) -> None:
        """Blocks settle in the order of the log, since that is how every committer writes them."""
        place = self.settle_level - 1
        while self._unsettled and self._unsettled[0][2].header.end <= self._unsettled[0][1].committed[place]:
            self._settled, appender, sealed = self._unsettled.popleft()
            appender.settle(sealed)
            for run in sealed.runs:
                for writer in appender.streams[run.stream].writers.values():
                    assert isinstance(writer, Peer)
                    writer.progressed(appender, run.stream)

    @property
    def _unsettled_bytes(self) -> int:
        return self.log.end - self._settled

    def _hold_publishers(self) -> None:
        """At the limit of the unsettled tail publishers are not read; from half of it on they are again."""
        if not self._full and self._unsettled_bytes > self.limits.unsettled_tail_bytes:
            self._full = True
            log.warning("publishers held", limit="unsettled_tail_bytes", unsettled=self._unsettled_bytes)
        elif self._full and self._unsettled_bytes <= self.limits.unsettled_tail_bytes // 2:
            self._full = False
            log.info("publishers released", unsettled=self._unsettled_bytes)
        else:
            return
        for peer in self.peers:
            peer.hold(self._full)

    @property
    def holding(self) -> bool:
        """Whether publishers are not read at present."""
        return self._full or self.failed is not None

    def progress_soon(self) -> None:
        """Ends and levels are told at most every `level_interval_ms`, and what nobody waits for is committed before."""
        if not self._progress_due:
            self._progress_due = True
            self._loop.call_later(self.limits.level_interval_ms / 1000, self._tell_progress)

    def _tell_progress(self) -> None:
        self._progress_due = False
        if self.failed is None:
            self._feed_committers()
            self.log.commit()
        for peer in self.peers:
            peer.tell_progress()

    def _fail(self, error: OSError) -> None:
        """The log takes no more: stop appending, loudly, and stay to answer readers and facts until there is room."""
        self.failed = _reason(error)
        log.error("log failed, appending stopped", reason=self.failed, unsettled=self._unsettled_bytes)
        for peer in self.peers:
            peer.hold(True)
        self._wait_for_room()

    def _wait_for_room(self) -> None:
        """With room again the process ends, to be started afresh: only a repair from disk says what is durable.

        Where the directory itself is gone there is nothing to wait for.
        """
        free_bytes, gone = self._room()
        if gone is not None or free_bytes >= self.limits.log_free_bytes:
            if not self.stopped.done():
                self.stopped.set_result(1)
        else:
            self._loop.call_later(1.0, self._wait_for_room)

    def _room(self) -> tuple[int, str | None]:
        """Free disk where the log lies, and why it cannot be told: somebody has taken the directory away."""
        try:
            return self.log.reader.disk.free_bytes(self.log.directory), None
        except OSError as error:
            return 0, _reason(error)

    def peer_rejected(self, reason: str, process: str | None) -> None:
        """A peer broke the protocol or its rights: counted and logged, nobody else notices."""
        self.rejected_peers += 1
        log.warning("peer rejected", peer=process, reason=reason)

    def close(self) -> None:
        """Tell the peers, write and sync what is left, release the directory."""
        self.flush()
        self._feed_committers()
        for peer in list(self.peers):
            peer.close()
        if self.failed is None:
            self.log.close()

    def status(self) -> ProcessStatus:
        """What the facts socket answers."""
        syncs = sorted(self._sync_ns)
        free_bytes, gone = self._room()
        return {
            "ready": True,
            "partitions": [_partition_status(appender) for appender in self.appenders.values()],
            "fills": {name: _by_tag(appender, "filled") for name, appender in self.appenders.items()},
            "absorbed": {name: _by_tag(appender, "absorbed") for name, appender in self.appenders.items()},
            "replica_differences": [
                {"partition": appender.name, "stream": stream.name, "stream_position": stream.differing_at}
                for appender in self.appenders.values()
                for stream in appender.streams
                if stream.differing_at is not None
            ],
            "log": {
                "segments": len(self.log.reader.segments),
                "bytes": self.log.end,
                "unsettled_bytes": self._unsettled_bytes,
                "free_bytes": free_bytes,
                "free_bytes_low": gone is None and free_bytes < self.limits.log_free_bytes,
                "sync_us_p50": statistics.median(syncs) // 1000 if syncs else 0,
                "failed": self.failed or gone,
            },
            "damage": [str(damage) for damage in self.log.reader.damage.values()],
            "committers": {committer.name: committer.status(self.log.end) for committer in self._committers},
            "rejected_peers": self.rejected_peers,
            "rejected_requests": self.rejected_requests,
            "connections": len(self.peers),
        }


def _reason(error: OSError) -> str:
    return f"{error.strerror} ({error.filename or 'log'})"


def _partition_status(appender: Appender) -> ProcessStatus:
    levels: dict[str, End] = {level_name(SEQUENCED): appender.sequenced}
    levels |= {level_name(level): end for level, end in enumerate(appender.committed, 1)}
    return {
        "name": appender.name,
        "epoch": appender.epoch,
        "levels": levels,
        "streams": len(appender.streams),
        "last_append": appender.sequencing_time,
    }


def _by_tag(appender: Appender, what: str) -> dict[str, dict[str, int]]:
    return {stream.name: dict(getattr(stream, what)) for stream in appender.streams if getattr(stream, what)}
