"""The sequencer's connection to an extra committer: asks what it holds, sends it the log, hears how far it is."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Protocol, cast

from exchange.records.positions import End
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.wire import (
    LOG_SHARE_BYTES,
    PROTOCOL_VERSION,
    FrameSplitter,
    FrameType,
    ProtocolError,
    control_frame,
    log_frame,
    typed_fields,
)
from exchange.streams.local.storage.lineage import Held, Start, shared_end
from exchange.streams.log_error import LogError
from exchange.telemetry.log import logger
from exchange.telemetry.reasons import reason_of, system_reason_of
from exchange.telemetry.status import ProcessStatus
from exchange.unix_sockets import unix_address

_FIRST_RETRY_S = 0.02
_LAST_RETRY_S = 0.5
_LAST_WORDS_S = 0.5
log = logger()


class LogSource(Protocol):
    """The part of the sequencer that replication uses."""

    @property
    def held(self) -> Held:
        """The lineage and end offset of the sequencer's log."""

    def blocks_from(self, offset: int, size: int) -> list[bytes]:
        """Return about `size` bytes of whole blocks, starting at a log offset."""

    def committer_moved(self, partitions: Iterable[int]) -> None:
        """Advance the commit levels of the partitions with these numbers."""


class CommitterLink(asyncio.Protocol):
    """Connects, and connects again whenever the connection is lost, from `start` to `close`.

    `held` is what the committer had on disk when it connected, None while it is away. `end` and `ends` (by partition
    number) are how far it has synced what it follows; they stay when it goes away, as what it holds does.
    """

    def __init__(self, name: str, path: Path, limits: StreamLimits, moved: Callable[[], object] = lambda: None) -> None:
        self.name = name
        self.held: Held | None = None
        self.end = 0
        self.ends: dict[int, End] = {}
        self.reason = "not connected yet"
        self.moved = moved
        self._path = path
        self._limits = limits
        self._loop = asyncio.get_running_loop()
        self._sequencer: LogSource | None = None
        self._transport: asyncio.Transport | None = None
        self._lost: asyncio.Future[None] = self._loop.create_future()
        self._splitter = FrameSplitter(limits.frame_bytes)
        self._answer: asyncio.Future[bytes] = self._loop.create_future()
        self._next: int | None = None
        self._paused = False
        self._followed = False
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Connect, and stay connected."""
        self._task = self._loop.create_task(self._stay_connected())

    async def close(self) -> None:
        """Stay away. What was written still goes out."""
        if self._task is not None:
            self._task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._task
        if self._transport is not None:
            self._transport.close()
            await asyncio.wait((self._lost,), timeout=_LAST_WORDS_S)

    async def _stay_connected(self) -> None:
        retry_s = _FIRST_RETRY_S
        while True:
            try:
                self._lost = self._loop.create_future()
                with unix_address(self._path) as address:
                    await self._loop.create_unix_connection(lambda: self, address)
                await asyncio.shield(self._lost)
                retry_s = _FIRST_RETRY_S if self._followed else _LAST_RETRY_S
            except OSError as error:
                self._away(system_reason_of(error))
            await asyncio.sleep(retry_s)
            retry_s = min(retry_s * 2, _LAST_RETRY_S)

    def _away(self, reason: str) -> None:
        if reason != self.reason:
            log.warning("committer away", committer=self.name, reason=reason)
        self.reason = reason

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=self._limits.reader_buffer_bytes)
        self._splitter = FrameSplitter(self._limits.frame_bytes)
        self._paused = self._followed = False

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        self.held = self._next = None
        if not self._answer.done():
            self._answer.set_exception(ConnectionError(f"{self.name} is away"))
            self._answer.exception()  # heard of, whether or not anybody waits
        if not self._lost.done():
            self._lost.set_result(None)
        if not self.reason:
            self._away("connection lost")
        self.moved()

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        self.feed()

    def data_received(self, data: bytes) -> None:
        try:
            for kind, body in self._splitter.feed(data):
                if kind == FrameType.SYNCED:
                    self._synced(body)
                elif kind == FrameType.HOLDS:
                    self._holds(body)
                elif kind == FrameType.LOG:
                    self._answer.set_result(body)
                else:
                    raise ProtocolError(f"frame type {kind} is nothing that a committer says")
        except ProtocolError as error:
            self._reject(reason_of(error))

    def _reject(self, reason: str) -> None:
        self._away(reason)
        if self._transport is not None:
            self._transport.abort()

    def _holds(self, body: bytes) -> None:
        version, starts, end, whole = typed_fields(body, int, tuple, int, bool)
        if version != PROTOCOL_VERSION:
            raise ProtocolError(f"protocol version {version} is not {PROTOCOL_VERSION}")
        self.held = Held(tuple(Start(*start) for start in starts), end, whole)
        self.moved()
        if self._sequencer is not None:
            self._follow(self._sequencer, self.held)

    async def read(self, offset: int) -> bytes:
        """Some blocks of the committer's log, from the one at that log offset on. ConnectionError when it goes away."""
        if self._transport is None:
            raise ConnectionError(f"{self.name} is away")
        self._answer = self._loop.create_future()
        self._transport.write(control_frame(FrameType.READ_LOG, offset))
        return await self._answer

    def follow(self, sequencer: LogSource) -> None:
        """From now on, and after every connection, send the committer the log of this sequencer."""
        self._sequencer = sequencer
        if self.held is not None:
            self._follow(sequencer, self.held)

    def _follow(self, sequencer: LogSource, held: Held) -> None:
        """A tail that died with its epoch is cut. A start that this log does not know may have been of a newer one."""
        own = sequencer.held
        known = not held.starts or held.starts[-1] in own.starts
        if not known:
            self._reject("it holds what this log does not know: keep its directory, and give it an empty one")
            return
        self._next = shared_end(own, held)
        self.ends = {}  # told again, and its disk may be another
        self._followed = True
        self.reason = ""
        log.info("committer follows", committer=self.name, log_offset=self._next, dead_bytes=held.end - self._next)
        assert self._transport is not None
        self._transport.write(control_frame(FrameType.FOLLOW, self._next, own.end))
        self.feed()

    def feed(self) -> None:
        """Send what comes next in the log, as far as the socket takes it, and no more than a turn's share."""
        if self._next is None or self._paused or self._transport is None:
            return
        assert self._sequencer is not None
        try:
            blocks = self._sequencer.blocks_from(self._next, LOG_SHARE_BYTES)
        except (LogError, OSError) as error:
            # History that is damaged stops the committer that lacks it, and nobody else.
            self._reject(reason_of(error))
            return
        if blocks:
            data = b"".join(blocks)
            self._next += len(data)
            self._transport.write(log_frame(FrameType.BLOCKS, data))
            if len(data) >= LOG_SHARE_BYTES:
                self._loop.call_soon(self.feed)

    def _synced(self, body: bytes) -> None:
        self.end, rows = typed_fields(body, int, tuple)
        self.ends.update(rows)
        if self._sequencer is not None:
            self._sequencer.committer_moved(number for number, _ in rows)

    def status(self, log_end: int) -> ProcessStatus:
        """Whether it follows, and how far it has come in a log of `log_end` bytes."""
        return {"connected": self._next is not None, "reason": self.reason, "position": self.end, "end": log_end}
