"""The sequencer's state for its readers: what each one is sent, and which are served at once. Sans-I/O."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Protocol

from exchange.records.positions import End, Position
from exchange.streams.api import SEQUENCED, LogError
from exchange.streams.local.appender import Appender, DeliveryBlock, SealedBlock, Stream
from exchange.streams.local.protocol import replies
from exchange.streams.local.protocol.block import BINDING_NUMBER, BINDING_STREAM, filter_block
from exchange.streams.local.protocol.wire import Frame, FrameType, PassedBlock, block_frame, reply_frame
from exchange.streams.local.storage.log_reader import TURN_COST, LogReader

_NOT_PARSED = frozenset({BINDING_NUMBER})
"""A placeholder for `DeliveryBlock.streams` in a block that was read from the log.

Finding the block's real streams would require parsing it. The placeholder names only the binding stream, which every
reader wants. `next_frames` therefore sends the block as it is.
"""


class SubscriberConnection(Protocol):
    """The connection of a subscription."""

    process: str | None
    is_in_memory: bool
    """Whether the reader runs in the sequencer's process."""

    @property
    def publish_count(self) -> int:
        """The number of PUBLISH frames received on the connection."""

    def queue_blocks(self, subscription: ServedSubscription) -> bool:
        """Queue the subscription's next blocks. Return whether frames now wait for `write_queued`."""

    def write_queued(self) -> None:
        """Send the queued frames in one write."""


@dataclass(slots=True, eq=False)
class ServedSubscription:
    """The sequencer's side of a subscription. It delivers each block once, when the block reaches the reader's level.

    Recent blocks come from memory, and older ones from the log. Blocks with no selected records are skipped, and the
    next BLOCK or LEVELS frame tells the reader of the skipped positions.

    `next` is the next position to examine. `sent_position` is the position up to which the reader has been sent
    blocks or told of skipped ones. It lags behind `next` while the latest blocks have been skipped.
    """

    subscriber: SubscriberConnection
    number: int
    appender: Appender
    level: int
    next: Position
    streams: frozenset[str] | None
    sent_position: Position
    interval_ms: int
    """The delivery interval, or 0 to deliver each block as soon as it reaches the level."""
    replica_group: str = ""
    bindings_from: Position = Position(0)
    """The position from which the reader is sent binding records, which name the streams and their owners.

    It applies only to a reader that lists its streams, and whose list does not include the binding stream.
    """
    sent_level_end: End = End(0)
    deferred: bool = False
    """Whether `next_frames` has stopped early at a work limit. Delivery continues in the next event loop iteration."""
    awaits_interval: bool = False
    """Whether delivery is paused until the next delivery interval, because a batch was sent in this one."""
    _ignored: frozenset[int] = frozenset()
    _numbers: frozenset[int] = frozenset()
    _stream_count: int = 0
    _log_blocks: Iterator[DeliveryBlock] | None = field(default=None)

    def ignore(self, streams: frozenset[int]) -> None:
        """Ignore these streams, so that blocks containing nothing else are skipped.

        The binding stream is never ignored. The call has no effect on a reader that lists its streams.
        """
        self._ignored |= streams - {BINDING_NUMBER}

    def wants(self, stream: Stream) -> bool:
        """Return whether the reader needs the records of a stream."""
        if self.streams is None:
            return stream.number not in self._ignored
        return stream.name in self.streams or stream.number == BINDING_NUMBER

    def next_frames(self, log: LogReader, budget: int) -> list[Frame]:
        """Return the next frames, up to the end at the subscribed level. The caller must send them.

        Stops early, and sets `deferred`, after `budget` bytes of blocks or once reading the log has cost TURN_COST.
        """
        frames: list[Frame] = []
        appender = self.appender
        end = appender.levels[self.level]
        if self.next >= end:
            self.deferred = False
            return frames
        # A reader either lists the streams that it wants, or takes all but those that it has asked to ignore.
        wanted = None if self.streams is None else self._find_numbers(self.streams)
        is_unwanted = self._ignored.issuperset if wanted is None else wanted.isdisjoint
        last_cost = log.read_cost + TURN_COST
        while self.next < end and budget > 0:
            if self.next >= appender.recent.first:
                blocks, self._log_blocks = appender.recent.blocks_from(self.next), None
            elif (following := log.table.skip_lost(appender.number, self.next)) > self.next:
                blocks, self.next = [], following
            elif log.read_cost < last_cost:
                blocks = [self._next_log_block(log)]
            else:
                break
            # A level never ends inside a block. So the first block always fits below `end`, and the outer loop
            # advances.
            for block in blocks:
                if block.end > end or budget <= 0:
                    break
                self.next = Position(block.end)
                budget -= len(block.data)
                if is_unwanted(block.streams):
                    continue
                if wanted is not None and not block.streams <= wanted:
                    filtered = filter_block(block.data, wanted)
                    assert filtered is not None, "the block has a wanted stream"
                    frames.append(block_frame(self.number, self.sent_position, filtered))
                elif self.subscriber.is_in_memory and (sealed := appender.latest_blocks.get(block.end)):
                    frames.append(PassedBlock(self.number, self.sent_position, sealed.header, sealed.runs))
                else:
                    frames.append(block_frame(self.number, self.sent_position, block.data))
                self.sent_position = self.next
        self.deferred = self.next < end
        return frames

    def _next_log_block(self, log: LogReader) -> DeliveryBlock:
        block = None if self._log_blocks is None else next(self._log_blocks, None)
        # Start a new iterator if the last one is exhausted. An iterator stops where the log ended when it was created,
        # and the log may have grown since.
        if block is None:
            self._log_blocks = (
                self._from_log(log) if self.streams is None else self._streams_from_log(log, self.streams)
            )
            block = next(self._log_blocks, None)
            if block is None:
                raise LogError(f"{self.appender.name}: no block at {self.next} in the log")
        return block

    def _streams_from_log(self, log: LogReader, names: frozenset[str]) -> Iterator[DeliveryBlock]:
        """Yield the blocks of the named streams from the log.

        The read stops where the cache of recent blocks begins, or at the end of the reader's level if that comes first.
        A read that leaves out binding records stops at `bindings_from` at the latest. A final empty block advances the
        subscription to the position where the read has stopped.
        """
        stop = min(self.appender.recent.first, self.appender.levels[self.level])
        wanted = self._find_numbers(names)
        if self.next < self.bindings_from and BINDING_STREAM not in names:
            stop, wanted = min(stop, self.bindings_from), wanted - {BINDING_NUMBER}
        for step in log.blocks_of_streams(self.appender.number, wanted, self.next):
            if step is None:
                yield _skip_to(self.next)
                continue
            header, data = step
            if header.first >= stop:
                break
            filtered = filter_block(data, wanted)
            assert filtered is not None, "the block has a wanted stream"
            yield DeliveryBlock(filtered, header.end, _NOT_PARSED)
        yield _skip_to(stop)

    def _from_log(self, log: LogReader) -> Iterator[DeliveryBlock]:
        position: int = self.next
        for step in log.blocks(self.appender.number, self.next):
            if step is None:
                yield _skip_to(self.next)
                continue
            header, data = step
            # Raise if positions are missing from the log, other than a lost range. The reader could not detect this
            # itself, because it would assume that the sequencer had skipped them on purpose.
            if header.first > position and header.first > log.table.skip_lost(self.appender.number, position):
                raise LogError(f"{self.appender.name}: next block in the log is at {header.first}, expected {position}")
            position = header.end
            yield DeliveryBlock(data, header.end, _NOT_PARSED)

    def _find_numbers(self, names: frozenset[str]) -> frozenset[int]:
        streams = self.appender.streams
        if self._stream_count < len(streams):
            self._stream_count = len(streams)
            wanted = {stream.number for stream in streams if stream.name in names}
            self._numbers = frozenset(wanted | {BINDING_NUMBER})
        return self._numbers


def _skip_to(position: int) -> DeliveryBlock:
    """Return an empty block that moves the subscription to `position` without sending anything.

    If the subscription is already at `position`, the block only returns control to `next_frames`, which can then pause
    a long read.
    """
    return DeliveryBlock(b"", End(position), frozenset())


def take_level_updates(subscriptions: Iterable[ServedSubscription]) -> list[bytes]:
    """Return a LEVELS frame with the progress that a reader has not been told yet, or an empty list if there is none.

    A reader normally learns from its blocks how far it has read, and how far the partition has reached at its level. It
    needs this frame if it has not been sent the latest blocks, because its socket was full or they were all skipped.
    """
    updates: list[replies.LevelUpdate] = []
    for each in subscriptions:
        level_end = each.appender.levels[each.level]
        if level_end > max(each.next, each.sent_level_end) or each.next > each.sent_position:
            updates.append(replies.LevelUpdate(each.number, level_end, each.sent_position, each.next))
            each.sent_position, each.sent_level_end = each.next, level_end
    return [reply_frame(FrameType.LEVELS, replies.LevelUpdates(updates))] if updates else []


class ReplicaGroup:
    """The subscriptions of one decoder's replicas to one partition.

    The `lead` is served at once. The others are standbys, which are served with each progress update.
    """

    def __init__(self, lead: ServedSubscription) -> None:
        self.lead = lead
        self.members = [lead]
        """The subscriptions, sorted by process, so that all groups on the same two processes choose the same lead."""
        self._publish_counts = {lead: lead.subscriber.publish_count}
        """Each member's `publish_count` when it joined the group or last gave up the lead."""

    def add(self, subscription: ServedSubscription) -> None:
        """Add a standby."""
        self.members = sorted([*self.members, subscription], key=lambda member: member.subscriber.process or "")
        self._publish_counts[subscription] = subscription.subscriber.publish_count

    def remove(self, subscription: ServedSubscription) -> None:
        """Remove a member. If it was the lead, a remaining standby replaces it."""
        self.members.remove(subscription)
        del self._publish_counts[subscription]
        if subscription is self.lead and self.members:
            self.lead = self.members[0]

    def start_turn(self, turn: int) -> None:
        """Rotate the lead to the member whose turn it is.

        If a member runs in the sequencer's own process, every turn is that member's, because orders reach it without
        waking a process.

        The lead does not change if the chosen member has published nothing since it became a standby. Such a member may
        be hung or replaying history, and would delay every order.
        """
        member = self.members[turn % len(self.members)]
        member = next((each for each in self.members if each.subscriber.is_in_memory), member)
        if member is not self.lead and member.subscriber.publish_count > self._publish_counts[member]:
            self._publish_counts[self.lead] = self.lead.subscriber.publish_count
            self.lead = member


class SubscriptionTable:
    """Tracks all subscriptions, and decides which are served at once when a block is sealed or committed.

    A subscription is served at once if it reads one of the block's streams and is not a standby in a replica group. The
    rest are served with the sequencer's next periodic progress update. This choice affects only when a reader is
    served, and never what it receives, because `next_frames` examines every block.
    """

    def __init__(self) -> None:
        self._served: defaultdict[Appender, list[ServedSubscription]] = defaultdict(list)
        self._groups: dict[tuple[Appender, int, str], ReplicaGroup] = {}
        self._readers: defaultdict[Appender, dict[int, list[ServedSubscription]]] = defaultdict(dict)
        """A cache of each stream's readers, by appender and stream number. It leaves out standby replicas."""
        self.at_live_edge: dict[ServedSubscription, None] = {}
        """The subscriptions at level SEQUENCED that have a new block.

        The sequencer serves them, and then empties this dict.
        """
        self._awaiting_commit: dict[ServedSubscription, End] = {}
        """The subscriptions that wait for a block to be committed, each with the end of the last such block."""

    def add(self, subscription: ServedSubscription) -> None:
        """Start delivering to a subscription."""
        key = subscription.appender, subscription.level, subscription.replica_group
        if key in self._groups:
            self._groups[key].add(subscription)
            return
        if subscription.replica_group:
            self._groups[key] = ReplicaGroup(subscription)
        self._start_serving(subscription)

    def remove(self, subscription: ServedSubscription) -> None:
        """Stop delivering to a subscription. If it was the lead of a replica group, a standby takes its place."""
        key = subscription.appender, subscription.level, subscription.replica_group
        group = self._groups.get(key)
        if group is None or group.members == [subscription]:
            self._groups.pop(key, None)
            self._stop_serving(subscription)
            return
        lead = group.lead
        group.remove(subscription)
        if group.lead is not lead:
            self._stop_serving(lead)
            self._start_serving(group.lead)

    def is_standby(self, subscription: ServedSubscription) -> bool:
        """Return whether a subscription is in a replica group, and is not its lead."""
        group = self._groups.get((subscription.appender, subscription.level, subscription.replica_group))
        return group is not None and group.lead is not subscription

    def start_turn(self, turn: int) -> None:
        """Give the lead of each replica group to the member whose turn it is."""
        for group in self._groups.values():
            if len(group.members) > 1:
                lead = group.lead
                group.start_turn(turn)
                if group.lead is not lead:
                    self._stop_serving(lead)
                    self._start_serving(group.lead)

    def _start_serving(self, subscription: ServedSubscription) -> None:
        appender = subscription.appender
        self._served[appender].append(subscription)
        self._readers[appender].clear()
        # `announce` registers the subscription only for blocks that are sealed from now on. Earlier blocks may still
        # await their commit, so register it for those here.
        if subscription.level != SEQUENCED:
            self._awaiting_commit[subscription] = appender.sequenced

    def _stop_serving(self, subscription: ServedSubscription) -> None:
        self._served[subscription.appender].remove(subscription)
        self._readers[subscription.appender].clear()
        self.at_live_edge.pop(subscription, None)
        self._awaiting_commit.pop(subscription, None)

    def ignore(self, subscription: ServedSubscription, streams: frozenset[int]) -> None:
        """Have a subscription ignore these streams, so that blocks containing nothing else are skipped."""
        subscription.ignore(streams)
        self._readers[subscription.appender].clear()

    def announce(self, appender: Appender, sealed: SealedBlock) -> bool:
        """Note which subscriptions want a new block. Return whether any of them waits for the block to be committed."""
        readers, is_awaited = self._readers[appender], False
        for number in sealed.streams:
            if number not in readers:
                readers[number] = [each for each in self._served[appender] if each.wants(appender.streams[number])]
            for subscription in readers[number]:
                if subscription.level == SEQUENCED:
                    self.at_live_edge[subscription] = None
                else:
                    self._awaiting_commit[subscription] = sealed.end
                    is_awaited = True
        return is_awaited

    def serve_committed(self) -> None:
        """Serve the subscriptions that wait for a commit. Each gets the blocks that have reached its level."""
        awaiting = list(self._awaiting_commit)
        for subscription in awaiting:
            if subscription.appender.levels[subscription.level] >= self._awaiting_commit[subscription]:
                del self._awaiting_commit[subscription]
        serve(awaiting)

    def serve_replicas(self) -> None:
        """Send pending blocks to every member of every replica group, including the standbys."""
        serve([member for group in self._groups.values() for member in group.members])


def serve(subscriptions: Iterable[ServedSubscription]) -> None:
    """Send each subscription its pending blocks, in one write for each connection.

    Do not pass one of the SubscriptionTable's own collections, because a failed delivery would change it mid-iteration.
    """
    connections: dict[SubscriberConnection, None] = {}
    for subscription in subscriptions:
        if subscription.subscriber.queue_blocks(subscription):
            connections[subscription.subscriber] = None
    for connection in connections:
        connection.write_queued()
