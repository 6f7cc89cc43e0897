"""The writer's side of a stream: retains published records until they are settled. Sans-I/O.

In a new epoch it republishes from the surviving end (architecture, rule 4), so an appender failure loses nothing as
long as the writers survive.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol

from ordinal.exchange.records.positions import StreamEnd, StreamPosition
from ordinal.exchange.streams.api import (
    ExclusivePublication,
    ForeignRecordsError,
    Publication,
)
from ordinal.exchange.streams.local.protocol.block import Run, make_run, split_run, tail_of_run
from ordinal.times import LogTimeNs, UtcNs

_RUN_RECORDS = 4096
"""Maximum records per run, because a reader handles a whole run in one call."""


class LostRecordsError(AssertionError):
    """A stream ends below the settled end reported to this writer: the log has lost settled records."""


class WriterConnection(Protocol):
    """The connection that performs a writer's I/O."""

    wall_clock: Callable[[], UtcNs]
    run_bytes: int
    """Maximum encoded size of a run of several records, so that it fits in a frame."""

    def schedule_flush(self, writer: "StreamWriter", size: int) -> None:
        """Send the writer's unsent runs, which have grown by `size` bytes, by the end of this event loop iteration."""

    def send_yield(self, writer: "OwnedWriter") -> None:
        """Send all unsent runs, then a YIELD for the writer's stream."""

    async def wait_for_progress(self) -> None:
        """Wait until any writer is opened or lost, or its ends advance."""


class StreamWriter(Publication):
    """The local engine's `Publication`: stages records as runs and tracks the runs to send.

    With `from_end`, the writer starts at the end found on first open and cannot stage before then. If it is untagged,
    it must be the only writer from that point. Runs staged before the stream is open get their stream number when sent.
    """

    __slots__ = (
        "_connection",
        "_from_end",
        "_identical_records",
        "_retained",
        "_sole_writer",
        "_unsent",
        "end",
        "is_open",
        "lost",
        "name",
        "next",
        "number",
        "partition",
        "retained_bytes",
        "settled",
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
        self.settled = StreamEnd(0)
        self.retained_bytes = 0
        self._retained: deque[Run] = deque()
        self._unsent: list[Run] = []

    @property
    def retained(self) -> int:
        """The number of records retained until they are settled."""
        return self.next - self._retained[0].first if self._retained else 0

    @property
    def starts_at_end(self) -> bool:
        """Whether the next open determines this writer's start position."""
        return self._from_end

    def continue_from(self, position: StreamPosition) -> None:
        """Discard staged records and continue at `position`. For clocks, whose records are all identical."""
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
        """Stage the next records. A batch below the settled end would be absorbed and is not sent."""
        assert not self._from_end, "staged before the end was known"
        if len(payloads) > _RUN_RECORDS:
            for start in range(0, len(payloads), _RUN_RECORDS):
                self.stage(payloads[start : start + _RUN_RECORDS], event_time)
            return
        first = self.next
        self.next = StreamPosition(first + len(payloads))
        if self.next <= self.settled or not payloads:
            return
        if event_time is None:
            event_time = LogTimeNs(self._connection.wall_clock())
        whole = make_run(self.number or 0, first, event_time, payloads)
        max_bytes = self._connection.run_bytes
        for run in (whole,) if len(whole.data) <= max_bytes else split_run(whole, max_bytes):
            self._retained.append(run)
            self._unsent.append(run)
            self.retained_bytes += len(run.data)
        self._connection.schedule_flush(self, len(whole.data))

    async def wait_for_progress(self) -> None:
        """Wait for the connection's next progress."""
        await self._connection.wait_for_progress()

    def take_unsent(self) -> list[Run]:
        """Dequeue the runs to send. Returns none while the stream is not open."""
        if self.number is None or not self._unsent:
            return []
        unsent, self._unsent = self._unsent, []
        return unsent

    def opened(self, number: int, end: StreamEnd, settled: StreamEnd) -> None:
        """Mark the stream open and queue all retained records from `end` for sending.

        Raises LostRecordsError if `end` is below the settled end, and ForeignRecordsError if it is beyond the position
        of the stream's only writer.
        """
        if end < self.settled:
            raise LostRecordsError(f"{self.partition} {self.name} ends at {end}, below the settled end {self.settled}")
        if self._sole_writer and end > self.next:
            raise ForeignRecordsError(
                f"{self.partition} {self.name} ends at {end}, beyond its only writer's position {self.next}"
            )
        self.number, self.is_open = number, True
        if self._identical_records and self._retained and self._retained[0].first > end:
            self._retained.clear()  # resending would leave a gap, and any later record replaces a lost one
            self.retained_bytes = 0
        if self._from_end:
            self._from_end = False
            self._sole_writer = self.tag is None
            self.next = StreamPosition(end)
        self.update_ends(end, settled)
        self._unsent = [_trim_below(run, end) for run in self._retained if run.end > end]

    def closed(self) -> None:
        """Mark the stream closed after a disconnect. Staged records are kept for the next connection."""
        self.number, self.is_open = None, False

    def update_ends(self, end: StreamEnd, settled: StreamEnd) -> None:
        """Update the stream's ends and release the settled runs."""
        self.end = end
        self.settled = settled
        while self._retained and self._retained[0].end <= settled:
            self.retained_bytes -= len(self._retained.popleft().data)


class OwnedWriter(StreamWriter):
    """The local engine's `ExclusivePublication`. Once it is lost, the new owner must recover unsettled records."""

    __slots__ = (
        "acknowledged", "appended", "fencing_token", "on_appended", "on_lost", "on_resumed", "on_wanted", "yielded",
    )  # fmt: skip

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

    def opened(self, number: int, end: StreamEnd, settled: StreamEnd) -> None:
        """Mark the stream open, or lost if an end beyond this writer's position shows that it had another owner."""
        try:
            super().opened(number, end, settled)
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

    def stage(self, payloads: Sequence[bytes], event_time: LogTimeNs | None = None) -> None:
        """Stage the next records, unless the stream is lost."""
        if not self.lost:
            super().stage(payloads, event_time)

    def take_unsent(self) -> list[Run]:
        """Dequeue the runs to send. Returns none once the stream is lost."""
        return [] if self.lost else super().take_unsent()


def _trim_below(run: Run, end: StreamEnd) -> Run:
    return tail_of_run(run, end - run.first) if run.first < end else run
