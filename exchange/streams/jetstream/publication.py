"""The writer's side of a stream: buffers each record until it has appeared in the log (architecture, rule 4)."""

import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol

from exchange.records.positions import StreamEnd, StreamPosition
from exchange.runtime.times import LogTimeNs, MonotonicSeconds
from exchange.streams.api import (
    ExclusivePublication,
    Publication,
    ReadRun,
    StreamClientError,
)
from exchange.streams.jetstream.fold import StreamFold
from exchange.streams.jetstream.messages import Append

MESSAGE_BYTES = 256 * 1024
"""The size limit, in bytes, for packing several records into one NATS message.

It is well below the server's default `max_payload` of 1 MiB.
"""
_RECORD_OVERHEAD_BYTES, _RUN_OVERHEAD_BYTES = 5, 16
_RUN_RECORDS = 4096
"""The maximum number of records in one run. A reader processes a whole run in one call, so this bounds that call."""
_UNCOMPARED_BYTES = 256 * 1024
"""The size limit, in bytes, of the buffer that lets a lagging replica check its output.

When the other replica is ahead, its records are buffered until this replica has computed the same positions and can
compare the two. Above the limit, the oldest records are dropped without being compared.
"""


class _Run(NamedTuple):
    first: int
    end: int
    event_time: LogTimeNs
    payloads: list[bytes]
    size: int
    staged_at: MonotonicSeconds


class Sender(Protocol):
    """Sends the records of a partition's publications to the log. Publications do no I/O themselves."""

    record_bytes: int

    def schedule(self, publication: JetStreamPublication) -> None:
        """Send a publication's unsent records soon."""

    def report_difference(self, publication: JetStreamPublication, position: int) -> None:
        """Report that the stream's record at `position` differs from the one that this replica has computed."""

    def fail(self, error: Exception) -> None:
        """Stop this process's stream client with a fatal error."""

    async def wait_for_progress(self) -> None:
        """Wait until any publication is opened, loses its stream to another owner, or has more durable records."""


class JetStreamPublication(Publication):
    """Writes one stream on JetStream, and buffers each record until it is durable.

    It implements both `Publication` and `ExclusivePublication`. With a replica `tag`, it shares the stream with the
    other replica. Without one, it has claimed the stream, and writes with the `fencing_token` of that claim.

    `end`, `appended` and `durable` are always equal, because on JetStream a record is durable as soon as it is visible.
    """

    def __init__(self, sender: Sender, partition: str, name: str, tag: str | None, from_end: bool) -> None:
        self.partition = partition
        self.name = name
        self.tag = tag
        self.next = StreamPosition(0)
        self.end = self.appended = self.durable = StreamEnd(0)
        self.retained_bytes = 0
        self.fencing_token = 0
        self.is_open = False
        self.is_standby = False
        """Whether the other replica appended the stream's last record."""
        self.is_released = False
        self.lost = False
        self.on_appended: Callable[[], None] | None = None
        self.on_lost: Callable[[], None] | None = None
        self.on_wanted: Callable[[], None] | None = None
        self.on_resumed: Callable[[ExclusivePublication], None] | None = None
        """The callback for a reconnect. It is never called on JetStream, where a reconnect loses no record or claim."""
        self._sender = sender
        self.starts_at_end = from_end
        self._identical_records = False
        self._retained: deque[_Run] = deque()
        self._unsent: deque[_Run] = deque()
        self._uncompared: deque[tuple[ReadRun, int]] = deque()
        self._uncompared_bytes = 0
        self._has_differed = False

    # --- the writer's interface

    def stage(self, payloads: Sequence[bytes], event_time: LogTimeNs | None = None) -> None:
        """Queue the stream's next records for sending. Do nothing if a newer claim has taken the stream.

        Records at positions that the stream already has are not appended again. They are sent only if they share a run
        with a new record.
        """
        assert not self.starts_at_end, "staged before the end was known"
        if self.lost or not payloads:
            return
        first, self.next = self.next, StreamPosition(self.next + len(payloads))
        if self._uncompared:
            self._compare_staged(first, payloads)
        if self.next > self.end:
            self._retain(first, list(payloads), LogTimeNs(time.time_ns()) if event_time is None else event_time)
            self._sender.schedule(self)

    def _retain(self, first: int, payloads: list[bytes], event_time: LogTimeNs) -> None:
        count = len(payloads)
        size = sum(map(len, payloads)) + count * _RECORD_OVERHEAD_BYTES + _RUN_OVERHEAD_BYTES
        if count > _RUN_RECORDS or (count > 1 and size > min(MESSAGE_BYTES, self._sender.record_bytes)):
            self._retain(first, payloads[: count // 2], event_time)
            self._retain(first + count // 2, payloads[count // 2 :], event_time)
        elif len(payloads[0]) > self._sender.record_bytes:
            reason = f"a record of {len(payloads[0])} bytes exceeds record_bytes = {self._sender.record_bytes}"
            self._sender.fail(StreamClientError(f"{self.partition} {self.name}: {reason}"))
        elif first + count > self.end:
            run = _Run(first, first + count, event_time, payloads, size, time.monotonic())
            self._retained.append(run)
            self._unsent.append(run)
            self.retained_bytes += size

    def restart(self, position: StreamPosition) -> None:
        """Discard the staged records and continue at `position`."""
        self.next = position
        self._retained.clear()
        self._unsent.clear()
        self.retained_bytes = 0

    def continue_from(self, position: StreamPosition) -> None:
        """Discard the staged records and continue at `position`.

        Call this only for a stream whose records are all identical, such as clock ticks. After this call, `rewind`
        drops staged records that would leave a gap, instead of resending them.
        """
        self.restart(position)
        self._identical_records = True

    async def wait_for_progress(self) -> None:
        """Wait until any publication of the partition may have made progress."""
        await self._sender.wait_for_progress()

    def release(self) -> None:
        """Allow other processes to claim the stream, once the records that are already staged have become durable."""
        self.is_released = True

    # --- the engine's interface

    def open(self, state: StreamFold) -> None:
        """Start sending. The caller must have seen in the log that this process may write the stream."""
        self.is_open, self.fencing_token = True, state.fencing_token
        if self.starts_at_end:
            self.starts_at_end, self.next = False, StreamPosition(state.end)
        self.advance(state, ())
        self._sender.schedule(self)

    def advance(self, state: StreamFold, appended: Sequence[ReadRun]) -> None:
        """Move to the stream's new end, and drop the buffered records that have thus become durable.

        `appended` has the records that the stream has just gained. If the other replica wrote them, they are compared
        with this replica's own output.
        """
        self.end = self.appended = self.durable = end = state.end
        self.is_standby = state.lead_tag not in (None, self.tag)
        if self.is_standby:
            for run in appended:
                self._compare_appended(run)
        while self._retained and self._retained[0].end <= end:
            self.retained_bytes -= self._retained.popleft().size
        while self._unsent and self._unsent[0].end <= end:
            self._unsent.popleft()

    def mark_lost(self) -> None:
        """Note that a newer claim has taken the stream from this publication, and discard the staged records."""
        self.lost, self.is_open = True, False
        self.restart(self.next)

    @property
    def unsent_since(self) -> MonotonicSeconds | None:
        """The monotonic time at which the oldest unsent record was staged.

        It is None if there is no unsent record, or if the publication is not open.
        """
        return self._unsent[0].staged_at if self._unsent and self.is_open else None

    @property
    def gap_at(self) -> int | None:
        """The position of the oldest buffered record, if the writer has skipped positions before it. Otherwise None.

        For example, if the stream ends at 10 and the oldest buffered record is at 12, this is 12.
        """
        return self._retained[0].first if self._retained and self._retained[0].first > self.end else None

    def summarize_unsent(self) -> tuple[bytes, bytes, int] | None:
        """Return a cheap fingerprint of the unsent records, or None if there are none.

        The caller uses it to find streams that are about to send the same records.
        """
        if not self._unsent:
            return None
        return self._unsent[0].payloads[0], self._unsent[-1].payloads[-1], self.retained_bytes

    def take_message(self) -> Append:
        """Take as many unsent runs as fit in MESSAGE_BYTES, but at least one, and return them as one message."""
        first, size = self._unsent[0].first, 0
        runs: list[tuple[LogTimeNs, list[bytes]]] = []
        while self._unsent and (not runs or size + self._unsent[0].size <= MESSAGE_BYTES):
            run = self._unsent.popleft()
            runs.append((run.event_time, run.payloads))
            size += run.size
        return Append(self.partition, self.name, StreamPosition(first), self.fencing_token, self.tag, runs)

    def is_durable_below(self, end: int) -> bool:
        """Return whether all staged records before the stream position `end` are durable."""
        return not self._retained or self._retained[0].first >= end

    def rewind(self) -> None:
        """Mark all buffered records as unsent again, because a message may have been lost."""
        if self._identical_records and self.gap_at is not None:
            # The writer is a clock, and its tick is at a position beyond the stream's end, so the tick cannot be
            # appended. Drop the tick instead of resending it. Nothing is lost, because all ticks are identical and
            # another will follow.
            self.restart(self.next)
        self._unsent = self._retained.copy()

    # --- comparing replicas

    def _compare_appended(self, run: ReadRun) -> None:
        end = run.first + len(run.payloads)
        for staged in self._retained:
            if staged.first >= end:
                break
            self._compare(staged.first, staged.payloads, run)
        if end > self.next:
            size = sum(map(len, run.payloads)) + len(run.payloads) * _RUN_OVERHEAD_BYTES
            self._uncompared.append((run, size))
            self._uncompared_bytes += size
            while self._uncompared_bytes > _UNCOMPARED_BYTES:
                self._uncompared_bytes -= self._uncompared.popleft()[1]

    def _compare_staged(self, first: int, payloads: Sequence[bytes]) -> None:
        while self._uncompared and (run := self._uncompared[0][0]).first < self.next:
            self._compare(first, payloads, run)
            if run.first + len(run.payloads) > self.next:
                break
            self._uncompared_bytes -= self._uncompared.popleft()[1]

    def _compare(self, first: int, payloads: Sequence[bytes], appended: ReadRun) -> None:
        start = max(first, appended.first)
        count = min(first + len(payloads), appended.first + len(appended.payloads)) - start
        if count <= 0 or self._has_differed:
            return
        ours, theirs = payloads[start - first :][:count], appended.payloads[start - appended.first :][:count]
        if list(ours) != theirs:
            self._has_differed = True
            self._sender.report_difference(self, start + next(i for i in range(count) if ours[i] != theirs[i]))
