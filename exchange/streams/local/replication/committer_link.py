"""The sequencer's connection to an extra committer: replicates the log and tracks the committer's progress."""

import asyncio
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Protocol, cast

from exchange.records.positions import End
from exchange.runtime.operating_system import unix_address
from exchange.runtime.reasons import reason_of, system_reason_of
from exchange.runtime.tasks import spawn
from exchange.streams.api import LogError
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.wire import (
    LOG_BATCH_BYTES,
    PROTOCOL_VERSION,
    FrameSplitter,
    FrameType,
    ProtocolError,
    control_frame,
    log_frame,
    typed_fields,
)
from exchange.streams.local.storage.log_table import LogState, SequencerStart, explain_conflict, shared_end
from exchange.telemetry.log import logger
from exchange.telemetry.status import CommitterLinkStatus

_FIRST_RETRY_S = 0.02
_MAX_RETRY_S = 0.5
_LINGER_S = 0.5
DISAGREEING_LOGS = "docs/venue/troubleshooting.md, Two logs that disagree"
log = logger()


def report_copy(event: str, committer: str, copied_bytes: int, total_bytes: int) -> None:
    """Report the progress of copying the log to or from a committer, while start-up waits for the copy."""
    percent = 100 * copied_bytes // total_bytes
    log.info(event, committer=committer, percent=percent, copied_bytes=copied_bytes, total_bytes=total_bytes)


class LogSource(Protocol):
    """The part of the sequencer that replication uses."""

    @property
    def log_state(self) -> LogState:
        """A summary of the sequencer's log: its end offset, and the sequencer starts that it contains."""

    def blocks_from(self, offset: int, size: int) -> list[bytes]:
        """Return about `size` bytes of whole blocks, starting at a log offset."""

    def on_committer_synced(self, partitions: Iterable[int]) -> None:
        """Advance the commit levels of the partitions with these numbers."""


class CommitterLink(asyncio.Protocol):
    """A connection to one committer. Between `start` and `close`, it reconnects automatically.

    `log_state` describes the committer's log at the time of connecting, and is None while disconnected.

    `end` is the log offset up to which the committer has synced. `ends` has the position up to which it has synced each
    partition, by partition number. Both keep their values after a disconnect, because the data is still on the
    committer's disk.
    """

    def __init__(self, name: str, path: Path, limits: StreamLimits) -> None:
        self.name = name
        self.log_state: LogState | None = None
        self.end = 0
        self.ends: dict[int, End] = {}
        self.reason = "not connected yet"
        self.on_change: Callable[[], object] = lambda: None
        self._path = path
        self._limits = limits
        self._loop = asyncio.get_running_loop()
        self._sequencer: LogSource | None = None
        self._transport: asyncio.Transport | None = None
        self._lost: asyncio.Future[None] = self._loop.create_future()
        self._splitter = FrameSplitter(limits.frame_bytes)
        self._reply: asyncio.Future[bytes] = self._loop.create_future()
        self._next: int | None = None
        self._paused = False
        self._followed = False
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Connect, and stay connected."""
        self._task = spawn(self._stay_connected())

    async def close(self) -> None:
        """Send buffered data, then disconnect permanently."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))
        if self._transport is not None:
            self._transport.close()
            await asyncio.wait((self._lost,), timeout=_LINGER_S)

    async def _stay_connected(self) -> None:
        retry_s = _FIRST_RETRY_S
        while True:
            try:
                self._lost = self._loop.create_future()
                with unix_address(self._path) as address:
                    await self._loop.create_unix_connection(lambda: self, address)
                await asyncio.shield(self._lost)
                retry_s = _FIRST_RETRY_S if self._followed else _MAX_RETRY_S
            except OSError as error:
                self._set_disconnected(system_reason_of(error))
            await asyncio.sleep(retry_s)
            retry_s = min(retry_s * 2, _MAX_RETRY_S)

    def _set_disconnected(self, reason: str) -> None:
        if reason != self.reason:
            log.warning("committer disconnected", committer=self.name, reason=reason)
        self.reason = reason

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=self._limits.reader_buffer_bytes)
        self._splitter = FrameSplitter(self._limits.frame_bytes)
        self._paused = self._followed = False

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        self.log_state = self._next = None
        if not self._reply.done():
            self._reply.set_exception(ConnectionError(f"{self.name} is disconnected"))
            self._reply.exception()  # avoids asyncio's "never retrieved" warning
        if not self._lost.done():
            self._lost.set_result(None)
        if not self.reason:
            self._set_disconnected("connection lost")
        self.on_change()

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        self.send_blocks()

    def data_received(self, data: bytes) -> None:
        try:
            for kind, body in self._splitter.feed(data):
                if kind == FrameType.SYNCED:
                    self._on_synced(body)
                elif kind == FrameType.LOG_STATE:
                    self._on_log_state(body)
                elif kind == FrameType.LOG:
                    self._reply.set_result(body)
                else:
                    raise ProtocolError(f"frame type {kind} is not a valid committer reply")
        except ProtocolError as error:
            self._reject(reason_of(error))

    def _reject(self, reason: str) -> None:
        self._set_disconnected(reason)
        if self._transport is not None:
            self._transport.abort()

    def _on_log_state(self, body: bytes) -> None:
        version, starts, end, complete, sequencer_synced, venue_id = typed_fields(body, int, tuple, int, bool, int, str)
        if version != PROTOCOL_VERSION:
            raise ProtocolError(f"protocol version {version} is not {PROTOCOL_VERSION}")
        known_starts = tuple(SequencerStart(*start) for start in starts)
        self.log_state = LogState(known_starts, end, complete, sequencer_synced, venue_id)
        self.on_change()
        if self._sequencer is not None:
            self._follow(self._sequencer, self.log_state)

    async def read(self, offset: int) -> bytes:
        """Fetch a batch of the committer's blocks, starting at a log offset. Raises ConnectionError on disconnect."""
        if self._transport is None:
            raise ConnectionError(f"{self.name} is disconnected")
        self._reply = self._loop.create_future()
        self._transport.write(control_frame(FrameType.READ_LOG, offset))
        return await self._reply

    def follow(self, sequencer: LogSource) -> None:
        """Replicate this sequencer's log to the committer, now and after every reconnect."""
        self._sequencer = sequencer
        if self.log_state is not None:
            self._follow(sequencer, self.log_state)

    def _follow(self, sequencer: LogSource, log_state: LogState) -> None:
        """Resume replication at the last offset that both logs share. The committer truncates anything after it.

        Disconnects instead if the truncation could destroy the only copy of durable records.
        """
        own = sequencer.log_state
        if conflict := explain_conflict(own, log_state):
            self._reject(f"its log {conflict}; keep it, and act now, or the next start refuses ({DISAGREEING_LOGS})")
            return
        self._next = shared_end(own, log_state)
        # Forget how far the committer had synced each partition, because its disk may have been replaced. Its next
        # SYNCED frame gives the current ends.
        self.ends = {}
        self._followed = True
        self.reason = ""
        log.info(
            "replication started", committer=self.name, log_offset=self._next, stale_bytes=log_state.end - self._next
        )
        assert self._transport is not None
        self._transport.write(control_frame(FrameType.FOLLOW, self._next, own.end))
        self.send_blocks()

    def send_blocks(self) -> None:
        """Send the next batch of blocks unless the socket is full. Any further batch follows in the next iteration."""
        if self._next is None or self._paused or self._transport is None:
            return
        assert self._sequencer is not None
        try:
            blocks = self._sequencer.blocks_from(self._next, LOG_BATCH_BYTES)
        except (LogError, OSError) as error:
            # The sequencer cannot read this part of its log. Disconnect only this committer, and keep trading.
            self._reject(reason_of(error))
            return
        if blocks:
            data = b"".join(blocks)
            self._next += len(data)
            self._transport.write(log_frame(FrameType.BLOCKS, data))
            if len(data) >= LOG_BATCH_BYTES:
                self._loop.call_soon(self.send_blocks)

    def _on_synced(self, body: bytes) -> None:
        self.end, rows = typed_fields(body, int, tuple)
        self.ends.update(rows)
        if self._sequencer is not None:
            self._sequencer.on_committer_synced(number for number, _ in rows)

    def status(self, log_end: int) -> CommitterLinkStatus:
        """Return the connection state and the committer's progress through a log of `log_end` bytes."""
        return CommitterLinkStatus(connected=self._next is not None, reason=self.reason, position=self.end, end=log_end)
