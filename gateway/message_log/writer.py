"""Buffers the traffic of a gateway's connections, and writes it to the message logs on a thread."""

import asyncio
import errno
import shutil
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import count, islice
from pathlib import Path

from exchange.runtime.reasons import kind_and_reason, reason_of
from exchange.runtime.tasks import log_failure, spawn
from exchange.runtime.times import DeadlineNs, UtcNs
from exchange.telemetry.log import logger
from gateway.clock import instant, wall_time
from gateway.message_log.files import (
    HEADER,
    UNIDENTIFIED,
    ChunkKind,
    RotatingLog,
    log_directory,
    logs_directory,
)
from gateway.message_log.redaction import Redactor

_WRITE_INTERVAL_S = 0.1
_LOGS_PER_WRITE, _WRITES_PER_ROUND = 16, 10
"""The usual number of logs in one batch, and the number of batches within which every log must be written.

A batch takes the logs that have waited longest: up to 16 of them, or about a tenth of all logs if that is more. No log
then waits for more than about a second. Batches are kept small because each log costs four system calls, and after each
call the thread takes the GIL from the event loop.
"""
_URGENT_QUEUE_SHARE = 8
"""The divisor of the queue's limit that gives the threshold for urgent writing.

With 8, writing is urgent once the queue is more than an eighth full. A batch then takes all logs.
"""
_IN, _OUT = int(ChunkKind.IN), int(ChunkKind.OUT)
_CLOSE_TIMEOUT_S = 2.0
_WARNING_INTERVAL_NS = 60_000_000_000
_MAX_UNAUTHENTICATED_BYTES = 4_096
"""The maximum input that is logged for a connection that never authenticates. This bounds the time spent masking."""
_MAX_HELD_BYTES = 65_536
"""The maximum input that is kept in memory before a connection names its session. Further input is not logged."""
MESSAGE_LOG_MARKET_DATA_BYTES = 16_777_216
"""Maximum size of the log of a market data session. The oldest files are deleted."""
log = logger()


@dataclass(frozen=True, slots=True)
class MessageLogLimits:
    """Limits on the disk space and memory that one gateway uses for its message logs."""

    message_log_bytes: int = 268_435_456
    """Maximum size of the log of an order-entry or drop-copy session. The oldest files are deleted."""

    message_log_logon_bytes: int = 4_194_304
    """Maximum size of each log of unauthenticated connections. The oldest files are deleted."""

    message_log_queue_bytes: int = 33_554_432
    """Maximum data that waits for the disk. Further data is dropped, and the loss is counted and logged."""

    message_log_free_bytes: int = 268_435_456
    """Free disk space that is reserved for the sequenced log.

    With less free space, data for the message logs is dropped. The loss is counted and logged.
    """


class MessageLog:
    """The message logs of one gateway. A slow, full or failing disk loses data but never blocks the event loop."""

    def __init__(self, data_dir: Path, gateway: str, limits: MessageLogLimits) -> None:
        self.queued_bytes = 0
        """The total number of bytes that have been queued for the disk since the start."""
        self.processed_bytes = 0
        """The value of `queued_bytes` up to which the thread has written all data, or has dropped it after an error."""
        self.dropped_bytes = 0
        self._data_dir = data_dir
        self._directory = logs_directory(data_dir) / gateway
        self._limits = limits
        self._logs: dict[Path, RotatingLog] = {}
        self._queue: dict[RotatingLog, list[bytes]] = {}
        """The queued headers and data of each log. Lists avoid the repeated copying of a growing buffer."""
        self._waiting_from: dict[RotatingLog, int] = {}
        """The value of `queued_bytes` at which each queued log began to wait. The longest-waiting log is first."""
        self._is_closing = False
        self._connection_ids = count(wall_time())  # starting from the time keeps the IDs unique across restarts
        self._thread = ThreadPoolExecutor(1, "message-log")
        self._writing: asyncio.Task[None] | None = None
        self._next_warning: DeadlineNs = 0

    def open_connection(self, peer: str) -> ConnectionLog:
        """Return the log of a new connection from the address `peer`."""
        return ConnectionLog(self, next(self._connection_ids), peer)

    def select_log(self, session: str, purpose: str | None) -> RotatingLog:
        """Return a session's log. With a `purpose` of None, return its separate log for unauthenticated connections."""
        limits = self._limits
        sizes = {None: limits.message_log_logon_bytes, "market_data": MESSAGE_LOG_MARKET_DATA_BYTES}
        directory = log_directory(self._directory, session, is_authenticated=purpose is not None)
        if directory not in self._logs:
            self._logs[directory] = RotatingLog(directory, sizes.get(purpose, limits.message_log_bytes))
        return self._logs[directory]

    def enqueue(self, target: RotatingLog, header: bytes, data: bytes) -> None:
        """Queue a chunk for a log, or drop it if the queue is full."""
        size = len(header) + len(data)
        if self.queued_bytes + size - self.processed_bytes > self._limits.message_log_queue_bytes:
            self._count_dropped(size, "the queue exceeds message_log_queue_bytes")
            return
        chunks = self._queue.get(target)
        if chunks is None:
            chunks = self._queue[target] = []
            self._waiting_from[target] = self.queued_bytes
            if self._writing is None:
                self._writing = spawn(self._write_queue(), log_failure)
        chunks += header, data
        self.queued_bytes += size

    async def close(self) -> None:
        """Flush the queue, but give up after a timeout if the disk does not respond."""
        self._is_closing = True
        if self._writing is not None:
            await asyncio.wait([self._writing], timeout=_CLOSE_TIMEOUT_S)
        if self._writing is not None:
            self._writing.cancel()
        self._thread.shutdown(wait=False)

    async def _write_queue(self) -> None:
        while self._queue:
            await asyncio.sleep(_WRITE_INTERVAL_S)
            batch = self._take_batch()
            end = next(iter(self._waiting_from.values()), self.queued_bytes)
            try:
                failures = await asyncio.get_running_loop().run_in_executor(self._thread, self._write, batch)
            # A failure, such as a thread that cannot be started, must not stop trading. Drop the batch instead.
            except Exception as error:
                log_failure(error)
                failures = [(sum(map(len, chunks)), kind_and_reason(error)) for chunks in batch.values()]
            self.processed_bytes = end
            for size, reason in failures:
                self._count_dropped(size, reason)
        self._writing = None

    def _take_batch(self) -> dict[RotatingLog, list[bytes]]:
        """Remove the logs for the next write from the queue."""
        is_urgent = (
            self.queued_bytes - self.processed_bytes
        ) * _URGENT_QUEUE_SHARE > self._limits.message_log_queue_bytes
        count = max(_LOGS_PER_WRITE, len(self._logs) // _WRITES_PER_ROUND + 1)
        targets = list(islice(self._queue, None if is_urgent or self._is_closing else count))
        for target in targets:
            del self._waiting_from[target]
        return {target: self._queue.pop(target) for target in targets}

    def _write(self, batch: dict[RotatingLog, list[bytes]]) -> list[tuple[int, str]]:
        """Write a batch, on the thread. Return the size of each part that was not written, and the reason."""
        try:
            if shutil.disk_usage(self._data_dir).free < self._limits.message_log_free_bytes:
                raise OSError(errno.ENOSPC, "free disk space is below message_log_free_bytes")
        except OSError as error:
            return [(sum(len(part) for parts in batch.values() for part in parts), reason_of(error))]
        failures = []
        for target, parts in batch.items():
            chunks = b"".join(parts)
            try:
                target.append(chunks)
            except OSError as error:
                failures.append((len(chunks), reason_of(error)))
        batch.clear()
        return failures

    def _count_dropped(self, size: int, reason: str) -> None:
        self.dropped_bytes += size
        if (now := instant().monotonic) >= self._next_warning:
            self._next_warning = now + _WARNING_INTERVAL_NS
            log.warning("message log incomplete", reason=reason, dropped_bytes=self.dropped_bytes)


class ConnectionLog:
    """Logs one connection.

    The right log is known only once the connection authenticates or closes. Until then, the traffic is held in memory.
    """

    def __init__(self, logs: MessageLog, connection_id: int, peer: str) -> None:
        self.session = UNIDENTIFIED
        """The name of the connection's session. The caller sets it once a Logon names a known session."""
        self._logs = logs
        self._id = connection_id
        self._redactor = Redactor()
        self._target: RotatingLog | None = None
        self._held = [(ChunkKind.EVENT, wall_time(), f"connected from {peer}".encode())]
        self._held_bytes = 0
        self._is_truncated = False
        """Whether input has been omitted. Later input is then omitted too, because it could start inside a password."""

    def add_input(self, data: bytes) -> None:
        """Log received bytes, without their credentials."""
        if self._is_truncated:
            return
        if self._target is not None:
            data = self._redactor.redact(data)
            self._logs.enqueue(self._target, HEADER.pack(_IN, wall_time(), self._id, len(data)), data)
        # Keep the input in memory until its log is known. The limit applies only until a Logon has named a session.
        # After that the input cannot grow much, because the gateway stops reading until it has checked the credentials.
        elif self._held_bytes < _MAX_HELD_BYTES or self.session != UNIDENTIFIED:
            self._held.append((ChunkKind.IN, wall_time(), data))
            self._held_bytes += HEADER.size + len(data)
        else:
            self._is_truncated = True

    def add_output(self, data: bytes) -> None:
        """Log sent bytes. The venue sends no credentials."""
        if self._target is None:
            self._held.append((ChunkKind.OUT, wall_time(), data))
        else:
            self._logs.enqueue(self._target, HEADER.pack(_OUT, wall_time(), self._id, len(data)), data)

    def authenticate(self, purpose: str) -> None:
        """Note that the connection has authenticated, and send its held and future traffic to its session's log.

        `purpose` is the kind of session, such as "market_data". It selects the log's size limit.
        """
        self._release(purpose, self._held_bytes)

    def close(self, reason: str) -> None:
        """Log the end of the connection. A connection that sent nothing, such as a port probe, is not logged."""
        if not self._held_bytes:
            return
        if self._target is None:
            self._release(None, _MAX_UNAUTHENTICATED_BYTES)
        if rest := self._redactor.finish():
            self._enqueue(ChunkKind.IN, wall_time(), rest)
        self._enqueue(ChunkKind.EVENT, wall_time(), f"disconnected: {reason}".encode(errors="replace"))

    def _release(self, purpose: str | None, input_bytes: int) -> None:
        """Select the log, and queue the held chunks with at most `input_bytes` of input."""
        self._target = self._logs.select_log(self.session, purpose)
        for kind, time, data in self._held:
            if kind is not ChunkKind.IN:
                self._enqueue(kind, time, data)
                continue
            if input_bytes > 0:
                self._enqueue(kind, time, self._redactor.redact(data[:input_bytes]))
            input_bytes -= len(data)
        self._held.clear()
        if self._is_truncated or input_bytes < 0:
            self._enqueue(ChunkKind.EVENT, wall_time(), b"further input is not logged: too much before a Logon")

    def _enqueue(self, kind: ChunkKind, time: UtcNs, data: bytes) -> None:
        assert self._target is not None
        self._logs.enqueue(self._target, HEADER.pack(kind, time, self._id, len(data)), data)
