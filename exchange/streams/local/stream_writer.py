"""The writer's side of a stream: retains published records until they are durable. Sans-I/O.

After a sequencer restart, the writer learns where its stream now ends, and republishes from there (architecture, rule
4). A sequencer failure therefore loses nothing, as long as the writers survive.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol

from exchange.records.positions import StreamEnd, StreamPosition
from exchange.runtime.times import LogTimeNs, UtcNs
from exchange.streams.api import (
    ExclusivePublication,
    ForeignRecordsError,
    Publication,
)
from exchange.streams.local.protocol.block import RECORD_OVERHEAD, RUN_OVERHEAD, Run

_RUN_RECORDS = 4096
"""The maximum number of records in a run. A reader handles a whole run in one call, so this keeps each call short."""


class LostRecordsError(AssertionError):
    """The log has lost durable records: a stream ends before the position that was acknowledged as durable."""


class WriterConnection(Protocol):
    """The connection that performs a writer's I/O."""

    wall_clock: Callable[[], UtcNs]
    run_bytes: int
    """The maximum encoded size of a run, chosen so that the run fits in a frame. A single record may exceed it."""

    def schedule_flush(self, writer: StreamWriter, size: int) -> None:
        """Send the writer's unsent runs, which have grown by `size` bytes, by the end of this event loop iteration."""

    def send_yield(self, writer: OwnedWriter) -> None:
        """Send all unsent runs, then a YIELD for the writer's stream."""

    async def wait_for_progress(self) -> None:
        """Wait until any writer opens, loses its stream, or sees its `end` or `durable` advance."""


class StreamWriter(Publication):
    """The local engine's `Publication`: stages records as runs and tracks the runs to send.

    With `from_end`, the writer starts wherever the stream ends when it is first opened, and cannot stage before then.
    If it also has no replica tag, no other process may write to the stream afterwards.

    Runs that are staged before the stream is open get their stream number when they are sent.
    """

    __slots__ = (
        "_connection",
        "_from_end",
        "_identical_records",
        "_retained",
        "_sole_writer",
        "_unsent",
        "durable",
        "end",
        "is_open",
        "lost",
        "name",
        "next",
        "number",
        "partition",
        "retained_bytes",
        "tag",
    )

    def __init__(
        self, connection: WriterConnection, partition: str, name: str, tag: str | None, from_end: bool = False
    ) -> None:
        self._connection = connection
        self._identical_records = False
        self._from_end = from_end
        self._sole_writer = False
        self.partition = partition
        self.name = name
        self.tag = tag
        self.number: int | None = None
        self.is_open = self.lost = False
        self.next = StreamPosition(0)
        self.end = StreamEnd(0)
        self.durable = StreamEnd(0)
        self.retained_bytes = 0
        self._retained: deque[tuple[int, int, Run]] = deque()
        """The runs that are not yet durable, oldest first, as (stream end, size in bytes, run)."""
        self._unsent: list[Run] = []

    @property
    def starts_at_end(self) -> bool:
        """Whether this writer has no position yet, and will start wherever the stream ends when it is opened."""
        return self._from_end

    def continue_from(self, position: StreamPosition) -> None:
        """Discard staged records and continue at `position`. Only for a stream of identical records, such as ticks."""
        self.restart()
        self._identical_records = True
        self.next = position

    def restart(self, position: StreamPosition = StreamPosition(0)) -> None:
        """Discard staged records and continue at `position`, after a decoder has rewound."""
        self.next = position
        self._retained.clear()
        self._unsent = []
        self.retained_bytes = 0

    def stage(self, payloads: Sequence[bytes], event_time: LogTimeNs | None = None) -> None:
        """Stage the next records, unless another owner has taken the stream.

        They are not sent if the stream already has durable records at all their positions, as during a decoder's
        replay.
        """
        if self.lost or not payloads:
            return
        assert not self._from_end, "staged before the end was known"
        connection, first, count = self._connection, self.next, len(payloads)
        if event_time is None:
            event_time = LogTimeNs(connection.wall_clock())
        size = RUN_OVERHEAD + RECORD_OVERHEAD * count + sum(map(len, payloads))
        if count > 1 and (count > _RUN_RECORDS or size > connection.run_bytes):
            self.stage(payloads[: count // 2], event_time)
            self.stage(payloads[count // 2 :], event_time)
            return
        end = self.next = StreamPosition(first + count)
        if end > self.durable:
            run = Run(self.number or 0, first, event_time, [*payloads])
            self._retained.append((end, size, run))
            self._unsent.append(run)
            self.retained_bytes += size
            connection.schedule_flush(self, size)

    async def wait_for_progress(self) -> None:
        """Wait until any writer on the connection opens, loses its stream, or sees its `end` or `durable` advance."""
        await self._connection.wait_for_progress()

    def take_unsent(self) -> list[Run]:
        """Dequeue the runs to send. Return an empty list if the stream is not open, or is lost to another owner."""
        if self.number is None or self.lost:
            return []
        unsent, self._unsent = self._unsent, []
        return unsent

    def opened(self, number: int, end: StreamEnd, durable: StreamEnd) -> None:
        """Mark the stream open, and queue the retained records from position `end` on for sending.

        Raises LostRecordsError if `end` is below the position that was acknowledged as durable. Raises
        ForeignRecordsError if this should be the only writer, but the stream ends beyond the last record that this
        writer has staged.
        """
        if end < self.durable:
            raise LostRecordsError(f"{self.partition} {self.name} ends at {end}, below the durable end {self.durable}")
        if self._sole_writer and end > self.next:
            raise ForeignRecordsError(
                f"{self.partition} {self.name} ends at {end}, beyond its only writer's position {self.next}"
            )
        self.number, self.is_open = number, True
        if self._identical_records and self._retained and self._retained[0][2].first > end:
            # The stream now ends before the first retained clock tick, so resending would leave a gap. Drop the
            # retained ticks. The next tick makes up for them.
            self._retained.clear()
            self.retained_bytes = 0
        if self._from_end:
            self._from_end = False
            self._sole_writer = self.tag is None
            self.next = StreamPosition(end)
        self.update_ends(end, durable)
        self._unsent = [_republish(run, number, end) for run_end, _, run in self._retained if run_end > end]

    def closed(self) -> None:
        """Mark the stream closed after a disconnect. Staged records are kept for the next connection."""
        self.number, self.is_open = None, False

    def update_ends(self, end: StreamEnd, durable: StreamEnd) -> None:
        """Update the stream's ends and release the durable runs."""
        self.end = end
        self.durable = durable
        retained = self._retained
        while retained and retained[0][0] <= durable:
            self.retained_bytes -= retained.popleft()[1]


class OwnedWriter(StreamWriter):
    """The local engine's `ExclusivePublication`.

    If the stream is lost to a new owner, the staged records are discarded, and recovering them is the new owner's job.
    """

    __slots__ = (
        "acknowledged",
        "appended",
        "fencing_token",
        "on_appended",
        "on_lost",
        "on_resumed",
        "on_wanted",
        "yielded",
    )

    def __init__(self, connection: WriterConnection, partition: str, name: str, acknowledged: bool) -> None:
        super().__init__(connection, partition, name, None, from_end=True)
        self.yielded = False
        self.acknowledged = acknowledged
        self.fencing_token = 0
        self.appended = StreamEnd(0)
        self.on_appended: Callable[[], None] | None = None
        self.on_lost: Callable[[], None] | None = None
        self.on_resumed: Callable[[ExclusivePublication], None] | None = None
        self.on_wanted: Callable[[], None] | None = None

    def opened(self, number: int, end: StreamEnd, durable: StreamEnd) -> None:
        """Mark the stream open, as `StreamWriter.opened` does.

        If a reopened stream ends beyond this writer's position, another owner has written to it, so mark it lost.
        """
        try:
            super().opened(number, end, durable)
        except ForeignRecordsError:
            self.mark_lost()
        self.appended = end

    def release(self) -> None:
        """Allow other processes to claim the stream."""
        self.yielded = True
        if self.number is not None and not self.lost:
            self._connection.send_yield(self)

    def mark_lost(self) -> None:
        """Mark the stream as lost to another owner and discard staged records."""
        if self.lost:
            return
        self.lost = True
        self.restart(self.next)
        if self.on_lost is not None:
            self.on_lost()


def _republish(run: Run, number: int, end: StreamEnd) -> Run:
    """Return the part of a run from stream position `end` on, with its stream number set to `number`."""
    skip = max(0, end - run.first)
    return Run(number, StreamPosition(run.first + skip), run.event_time, run.payloads[skip:])
