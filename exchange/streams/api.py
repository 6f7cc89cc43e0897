"""The interface between a stream engine and the rest of the venue (decision 43).

An engine merges the streams of a partition into one sequence by the positional rule, and stores that sequence. From
`select_engine`, a running process gets a `StreamClient`, and a tool gets a `History`. The tests in
`tests/exchange/streams/contract` specify both interfaces.

Records that are not yet durable can be lost when an epoch ends. JetStream delivers only durable records, so it has only
one epoch, even across a leader election, and it treats all read levels alike.

An engine may add streams of its own to a partition, so readers must ignore streams that they do not know.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from enum import Enum, StrEnum, auto
from typing import NamedTuple, Protocol

import msgspec

from exchange.records.positions import End, Epoch, Position, Record, StreamEnd, StreamPosition, skip_lost
from exchange.runtime.times import LogTimeNs, MonotonicSeconds

NEXT_TOKEN = 0
"""Passed to `StreamClient.claim` instead of a fencing token, to have the engine issue the next one."""
_RETRY_S = 0.02


# --- read levels: how durable a record must be before a reader receives it (architecture, vocabulary)

SEQUENCED = 0
"""The level that a record reaches as soon as the appender has assigned its position (the live edge)."""
COMMITTED_1 = 1
"""The level of a record that is synced to the sequencer's own disk.

In general, level k means that k committers have synced the record, including the sequencer's own committer.
"""
DURABLE = 255
"""A reader's alias for the venue's configured `settle_level`."""


def level_name(level: int) -> str:
    """Return `sequenced` or `committed:K`."""
    return f"committed:{level}" if level else "sequenced"


def parse_level(text: str, committers: int) -> int:
    """Parse `sequenced` or `committed:K`, where K is from 1 to `committers`. Raises ValueError for any other text."""
    levels = {level_name(level): level for level in range(committers + 1)}
    if text not in levels:
        raise ValueError(f"{text!r} is none of {', '.join(levels)}")
    return levels[text]


# --- values

UNPLACED = Position(-1)
"""The `position` of a run whose partition position is unknown. A reader with `Detail.PAYLOADS` may get such runs."""


class Detail(Enum):
    """How much a subscriber that names its streams needs to know about the rest of the partition.

    With less detail, the engine can avoid reading the other streams.
    """

    LEVEL = auto()
    """Each record with its partition position, and an `on_level` call whenever any stream of the partition grows."""
    POSITIONS = auto()
    """Each record with its partition position. The end that `on_level` gives may lag behind the partition's."""
    PAYLOADS = auto()
    """Only the records of each stream, in order.

    A run's `position` may be UNPLACED, and its sequencing time may be wrong by several seconds.
    """


class ReadRun(msgspec.Struct, frozen=True, gc=False):
    """Consecutive records of one stream. The first is at partition position `position` and stream position `first`."""

    stream: str
    position: Position
    first: StreamPosition
    event_time: LogTimeNs
    sequencing_time: LogTimeNs
    payloads: list[bytes]

    def slice(self, start: int, stop: int | None = None) -> ReadRun:
        """Return the part of the run that has `payloads[start:stop]`."""
        position, first = Position(self.position + start), StreamPosition(self.first + start)
        return ReadRun(self.stream, position, first, self.event_time, self.sequencing_time, self.payloads[start:stop])

    def record_at(self, index: int) -> Record:
        """Return the record that has `payloads[index]`."""
        position, first = Position(self.position + index), StreamPosition(self.first + index)
        return Record(position, self.stream, first, self.event_time, self.sequencing_time, self.payloads[index])

    def records(self) -> Iterator[Record]:
        """Iterate over the records."""
        return map(self.record_at, range(len(self.payloads)))


class StreamBatch(NamedTuple):
    """Consecutive payloads of a stream. `is_last` is set if they reach its current end."""

    payloads: list[bytes]
    is_last: bool


class StreamSample(NamedTuple):
    """A recent record of a stream. `end` is the record's stream position plus one."""

    end: StreamEnd
    payload: bytes


class PartitionState(NamedTuple):
    """The sequenced and durable ends of a running partition, and of its streams by name."""

    epoch: Epoch
    end: End
    durable: End
    stream_ends: Mapping[str, StreamEnd]
    durable_stream_ends: Mapping[str, StreamEnd]


class StoredPartition(NamedTuple):
    """A partition in a `History`: its last epoch, its end, the ends of its streams by name, and its lost ranges.

    `last_time` is the sequencing time of the partition's last record. `fencing_tokens` has the latest token of each
    stream that has ever been claimed.
    """

    epoch: Epoch
    end: End
    stream_ends: Mapping[str, StreamEnd]
    lost_ranges: tuple[tuple[End, Position], ...] = ()
    last_time: LogTimeNs = LogTimeNs(0)
    fencing_tokens: Mapping[str, int] = {}

    def split(self, first: int, end: int, size: int) -> Iterator[tuple[Position, End]]:
        """Split the positions from `first` to `end` into ranges of at most `size` positions.

        No range starts inside a lost range, but a range may extend into one.
        """
        while (first := skip_lost(self.lost_ranges, first)) < end:
            yield Position(first), End(min(first + size, end))
            first += size


class ClaimRejectReason(StrEnum):
    """The reason that a claim to a stream was rejected."""

    HELD = "held"
    """Another live process owns the stream and has not released it."""
    RETURNING = "returning"
    """The engine does not know yet whether the owner is alive. Retry later."""
    FENCED = "fenced"
    """The stream has since been claimed with a higher fencing token."""
    TAGGED = "tagged"
    """The stream is written by decoder replicas and cannot be owned."""


# --- errors


class StreamClientError(Exception):
    """The engine rejected a request that this process depends on. The message is one line."""


class ClaimRejectedError(Exception):
    """A claim to a stream was rejected for `reject_reason`."""

    def __init__(self, reject_reason: ClaimRejectReason, reason: str) -> None:
        super().__init__(reason)
        self.reject_reason = reject_reason


class ForeignRecordsError(AssertionError):
    """A stream that should have a single writer has more records than that writer has staged.

    Another process must therefore have written to it.
    """


class ReadGapError(Exception):
    """Records arrived out of sequence, so the reader must stop (architecture, rule 13)."""


class LogError(Exception):
    """The log is unusable. The one-line message says where the problem is.

    `retryable` means that a restart may succeed without operator action.
    """

    def __init__(self, reason: str, retryable: bool = False) -> None:
        super().__init__(reason)
        self.retryable = retryable


class LogChangedError(LogError):
    """The log no longer matches the previous backup: a backed-up message is missing from it, or differs."""


class LogNotFoundError(LogError):
    """The venue has no log, usually because it has never run."""


class HistoryRemovedError(LogError):
    """Retention has removed the requested records."""


class RecordsLostError(HistoryRemovedError):
    """Records of a stream are damaged and the operator has accepted their loss. Resume at stream position `end`."""

    def __init__(self, reason: str, end: int) -> None:
        super().__init__(reason)
        self.end = end


def is_unexpected(error: Exception) -> bool:
    """Return whether an error is a bug, which needs a traceback, rather than an expected failure of the engine."""
    return not isinstance(error, ClaimRejectedError | ForeignRecordsError | LogError | ReadGapError | StreamClientError)


# --- writing


class Publication(Protocol):
    """Writes one stream. Keeps records until they are durable, and resends them if needed (architecture, rule 4).

    The attributes are read-only for callers. An engine's subclass implements `wait_for_progress`, and inherits the
    other waiting methods from this class.
    """

    __slots__ = ()

    partition: str
    name: str
    next: StreamPosition
    """The position of the next record to be staged."""
    end: StreamEnd
    """The stream's last known end, which includes the records of other replicas."""
    durable: StreamEnd
    retained_bytes: int
    """The bytes of the staged records that are not durable yet. The engine sets no limit, so the caller must."""
    is_open: bool
    """Whether the engine currently accepts records of this publication."""
    lost: bool
    """Whether another writer has claimed the stream. Staged records are then discarded."""

    def stage(self, payloads: Sequence[bytes], event_time: LogTimeNs | None = None) -> None:
        """Queue records at `next`, to be sent by the end of this loop iteration. `event_time` defaults to now.

        Records at positions that the stream already has are absorbed. Records that would leave a gap fail the client.
        """

    def restart(self, position: StreamPosition) -> None:
        """Discard the staged records and continue at `position`, after a decoder has resumed from a checkpoint."""

    def continue_from(self, position: StreamPosition) -> None:
        """Discard the staged records and continue at `position`. Only for streams of identical records, such as ticks.

        A new epoch can lose the stream's last records, so that resending later ones would leave a gap. Once this method
        has been called, the engine drops such staged records instead of resending them. That is the only difference
        from `restart`.
        """

    async def wait_for_progress(self) -> None:
        """Wait until this publication may have opened, lost its stream, or seen its `end` or `durable` advance.

        The progress of the client's other publications can end the wait too, so call this in a loop.
        """

    async def wait_open(self) -> None:
        """Wait until the publication is open."""
        while not self.is_open:
            await self.wait_for_progress()

    async def wait_until_durable(self) -> None:
        """Wait until all records staged so far are durable.

        Raises ClaimRejectedError if another writer has claimed the stream. It is then unknown whether the records were
        stored.
        """
        end = self.next
        while self.durable < end and not self.lost:
            await self.wait_for_progress()
        if self.lost:
            reason = f"{self.partition} {self.name} has been claimed by another owner"
            raise ClaimRejectedError(ClaimRejectReason.FENCED, reason)

    async def drain(self) -> None:
        """Wait until every record is durable, including those staged meanwhile. Return early if `lost` becomes true."""
        while self.durable < self.next and not self.lost:
            await self.wait_for_progress()


class ExclusivePublication(Publication, Protocol):
    """A publication that is its stream's only writer, until the stream is claimed with a higher `fencing_token`.

    The code that claimed this publication sets its `on_*` callbacks.
    """

    fencing_token: int
    appended: StreamEnd
    """The end of the sequenced records. It is kept up to date only if `claim` was called with `acknowledged=True`."""
    on_appended: Callable[[], None] | None
    on_lost: Callable[[], None] | None
    on_wanted: Callable[[], None] | None
    """Called when another process has claimed the stream with `is_wanted`, and that claim was rejected."""
    on_resumed: Callable[[ExclusivePublication], None] | None
    """Called after a reconnect, with this publication as its argument.

    The callback must not keep its own reference to the publication, because that would be a reference cycle.
    """

    def release(self) -> None:
        """Allow other processes to claim the stream. Until one of them does, this publication can still write."""


# --- reading


class SubscriptionHandler(Protocol):
    """Receives a subscription's events.

    Its methods are never called from within `subscribe`. If one of them raises an exception, the client fails.
    """

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Handle a new or renewed subscription. `ends` are the current ends of the subscribed streams."""

    def on_truncated(self, cut: Position) -> Position | None:
        """Rewind the reader, because a new epoch has lost records that the subscription had already read.

        `cut` is the position of the first lost record. Return the position to resume at, which is at most `cut`, or
        None for the partition's current end (architecture, rule 5).
        """

    def on_records(self, run: ReadRun) -> None:
        """Handle the next records, in position order."""

    def on_level(self, end: End) -> None:
        """Handle the news that the partition has reached `end` at the subscribed level.

        This is also called after a batch of records.
        """


class Subscription(Protocol):
    """A reader's progress through a partition. It lasts until the client is closed."""

    @property
    def end(self) -> End:
        """One more than the last position that was delivered or filtered out, as of the latest `on_level`."""


Progress = Callable[[str, int, int], None]
"""A callback that reports progress: the current step (such as a partition's name), the amount done and the total."""


def ignore_progress(step: str, done: int, total: int) -> None:
    """Do nothing. This is the `Progress` callback of a caller that does not show progress."""


class History(Protocol):
    """A fixed view of a venue's stored records, for tools.

    The partitions may be captured at slightly different times. The view can therefore have a report, but lack the order
    that caused it, which is in another partition. `refresh` adds such missing causes. The last records of a running
    venue may not be durable yet.

    All calls block. Reads stop at the view's ends, and raise LogError or a subclass for unreadable records. Reading a
    range of an unknown partition raises KeyError.
    """

    @property
    def partitions(self) -> Mapping[str, StoredPartition]:
        """The partitions by name."""

    def refresh(self) -> None:
        """Extend the view to the log's current ends. After an epoch change, open a new history instead."""

    def records(self, partition: str, first: Position = Position(0), end: End | None = None) -> Iterator[Record]:
        """Yield a partition's records from `first` to `end`."""

    def stream_records(
        self, partition: str, stream: str, first: StreamPosition = StreamPosition(0)
    ) -> Iterator[Record]:
        """Yield a stream's records from `first`, or nothing if the stream does not exist."""

    def runs(self, partition: str, first: Position, end: End, wants: Callable[[str], bool]) -> Iterator[ReadRun]:
        """Yield the records from `first` to `end` of the streams that `wants` selects, batched for a fast replay."""

    def search(self, partition: str, first: Position, end: End, patterns: Collection[bytes]) -> Iterator[Record]:
        """Yield the records from `first` to `end` whose payload contains any of `patterns`.

        A pattern that the caller adds while iterating applies from the next record.
        """


# --- the client


class StreamClient(Protocol):
    """A process's connection to one or more partitions. Publications and subscriptions survive reconnects."""

    failed: asyncio.Future[None]
    """Completes with the first error that is fatal to the process, such as a denied publication or subscription."""

    @property
    def connected(self) -> bool:
        """Whether the engine is reachable and has confirmed every subscription."""

    @property
    def reason(self) -> str:
        """The reason that the client is disconnected, or "" if it is connected."""

    def start(self) -> None:
        """Connect, and reconnect whenever the connection is lost."""

    async def close(self) -> None:
        """Send the staged records, release all streams and disconnect permanently."""

    def fail(self, error: Exception) -> None:
        """Complete `failed` with an error and abort the connection."""

    def publication(self, partition: str, stream: str, tag: str | None, from_end: bool = False) -> Publication:
        """Return this client's publication of a stream. The publication opens in the background.

        Replicas share a stream by giving a replica `tag`. An untagged publication opens only when the stream has no
        other live writer.

        The publication starts at position 0. With `from_end`, it starts at the stream's end, and the caller must wait
        for it to open before staging records.
        """

    async def claim(
        self,
        partition: str,
        stream: str,
        fencing_token: int = NEXT_TOKEN,
        acknowledged: bool = False,
        is_wanted: bool = False,
        preempts: bool = False,
    ) -> ExclusivePublication:
        """Take ownership of a stream, to write from its end. The claim and all earlier records are durable on return.

        A claim with NEXT_TOKEN is rejected while another live process holds the stream, unless `preempts` is set. A
        claim with an explicit, higher token always preempts the holder. `is_wanted` notifies the holder of a rejected
        claim, through its `on_wanted`. `acknowledged` keeps the publication's `appended` up to date.

        Waits while the engine is unreachable. Raises ClaimRejectedError.
        """

    def subscribe(
        self,
        partition: str,
        handler: SubscriptionHandler,
        level: int,
        first: Position | None,
        streams: tuple[str, ...] | None = None,
        wants: Callable[[str], bool] | None = None,
        interval_ms: int = 0,
        replica_group: str = "",
        detail: Detail = Detail.LEVEL,
    ) -> Subscription:
        """Deliver a partition's records as they reach `level`, from `first` or, if it is None, the current end.

        `streams` selects streams by name. None selects all, and requires read access to the whole partition. `wants`
        narrows the selection, for a reader that cannot list the names in advance. `detail` applies only together with
        `streams`.

        With `interval_ms`, new records arrive in at most one batch per interval. This is for readers that no order
        waits for. Without the interval, a busy market would wake them for every order (decision 53). The first record
        in an interval is delivered at once, and later ones wait for the next interval. A backlog is still delivered at
        full speed.

        Subscribers that give the same `replica_group` publish the same output, so only one of them is needed promptly.
        The engine may serve the others in batches (decision 62).
        """

    def leave_replica_group(self, handler: SubscriptionHandler) -> None:
        """Take a handler's subscriptions out of their replica groups. The subscriptions still receive records.

        The handler can then never be chosen as the lead replica, so no order waits for it.
        """

    async def read_stream(
        self, partition: str, stream: str, first: StreamPosition, max_records: int | None = None
    ) -> StreamBatch:
        """Return a batch of sequenced records that starts at `first`. It is empty if `first` is not written yet.

        `max_records` is a soft limit. Raises:

        - ConnectionError if the engine is unreachable.
        - LogError or a subclass if the record at `first` is unreadable.
        - ReadGapError if the records arrive out of sequence.
        - StreamClientError if access is denied.
        """

    async def sample_stream(self, partition: str, stream: str) -> StreamSample | None:
        """Return the latest record that has been written to a stream, without subscribing to its partition.

        Use this only to measure the writer's progress. The record may not be durable yet, or may be a duplicate of an
        older one. None means that no sample is available now.

        Raises like `read_stream`. Denied access does not fail the client.
        """

    async def state(self, partition: str, streams: tuple[str, ...] | None = None) -> PartitionState:
        """Return the ends of a partition and of those `streams` that exist.

        The process must be allowed to read or write each stream. `streams=None` selects all the streams for which that
        is true. Raises ConnectionError if the engine is unreachable, and StreamClientError if access is denied.
        """

    async def poll_ends(self, partition: str, streams: tuple[str, ...]) -> Mapping[str, StreamEnd]:
        """Return the durable ends of those `streams` that have records, for a caller that polls every few seconds.

        This can be cheaper than `state`, because the engine need not read the partition's other streams. In exchange,
        the ends may lag. Raises like `state`.
        """

    def epoch(self, partition: str) -> Epoch | None:
        """Return a partition's current epoch, or None while disconnected."""


async def retry_until_connected[Result](call: Callable[[], Awaitable[Result]]) -> Result:
    """Return the result of a request, retrying for as long as the engine is unreachable."""
    while True:
        try:
            return await call()
        except ConnectionError:
            await asyncio.sleep(_RETRY_S)


def find_interval_end(now_s: MonotonicSeconds, interval_ms: int) -> MonotonicSeconds:
    """Return the time at which the current delivery interval ends, in seconds of the event loop's clock.

    Intervals end at multiples of their length, such as 50, 100 and 150 ms. A process with several subscriptions is thus
    woken once for all of them.
    """
    # Round, because a timer can fire just before its interval ends. With truncation, its callback would get the end of
    # that same interval again, instead of the next.
    now_ms = round(now_s * 1000)
    return (now_ms // interval_ms + 1) * interval_ms / 1000
