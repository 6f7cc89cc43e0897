"""Keeps a long-running process from blocking when nobody reads its stdout or stderr.

A write to a full pipe, to a terminal after Ctrl-S or to a stalled disk blocks indefinitely, and would stop the event
loop. O_NONBLOCK does not help: it has no effect on a file, and it would change the stream for the shell and for every
other process that shares it. So a dedicated thread does the writing, and all other code puts its lines in that thread's
queue. If the queue is full or the write fails, lines are dropped and counted.

A command that prints a result does not use this module, because none of its output may be dropped.
"""

import atexit
import io
import os
import select
import signal
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from exchange.runtime.journald import STDERR, JournaldStream

OUTPUT_QUEUE_BYTES = 1024 * 1024
"""The capacity of each stream's queue, in bytes. While the queue is full, new lines are dropped."""
_HANDOVER_S = 0.002
"""How long `write` waits for the thread to write a line, in seconds, if the queue was empty.

While the reader keeps up, a line is therefore normally written before `write` returns, and survives a crash.
"""
_EXIT_S = 1.0
"""The longest time for which an exiting process waits for its queued lines, in seconds.

It counts from the start of the write in progress, so a stream that has long been blocked does not delay the exit.
"""


class OutputQueue(io.RawIOBase):
    """Queues lines, and writes them to a descriptor on a thread.

    When output flows again after lines were dropped, the thread calls `on_dropped` with their number.
    """

    def __init__(self, descriptor: int, on_dropped: Callable[[int], object]) -> None:
        self.dropped_lines = 0
        self._descriptor = descriptor
        self._on_dropped = on_dropped
        self._reported_lines = 0
        self._queue: deque[bytes] = deque()
        """The queued output, oldest first. An entry stays in the queue while the thread writes it."""
        self._queued_bytes = 0
        self._write_began = 0.0
        self._changed = threading.Condition()  # its lock is reentrant: a finalizer or a signal handler may print
        self._is_finished = False
        threading.Thread(target=self._write_forever, name="output", daemon=True).start()

    def fileno(self) -> int:
        """Return the descriptor."""
        return self._descriptor

    def isatty(self) -> bool:
        """Return whether the descriptor is a terminal."""
        return os.isatty(self._descriptor)

    def writable(self) -> bool:
        """Return True."""
        return True

    def write(self, data: Any) -> int:
        """Queue lines, or drop them if the queue is full.

        The thread writes them in one system call, so that the lines of several processes do not interleave.
        """
        lines = bytes(data)
        # If the process is exiting, bypass the queue. Drop the lines if earlier ones are still queued, or if the write
        # would block. Do not take the lock, because the writer thread may have held it when the interpreter ended that
        # thread.
        if self._is_finished:
            if not self._queue and select.select([], [self._descriptor], [], 0)[1]:
                _write_all(self._descriptor, lines)
            return len(lines)
        with self._changed:
            if self._queued_bytes >= OUTPUT_QUEUE_BYTES:
                self.dropped_lines += lines.count(b"\n")
                return len(lines)
            self._queue.append(lines)
            self._queued_bytes += len(lines)
            if len(self._queue) == 1:
                self._write_began = time.monotonic()
                self._changed.notify_all()
                self._changed.wait_for(lambda: not self._queue, _HANDOVER_S)
        return len(lines)

    def finish(self) -> None:
        """Wait briefly for the queued lines. Call this when the process exits."""
        with self._changed:
            self._changed.wait_for(lambda: not self._queue, self._write_began + _EXIT_S - time.monotonic())
            self._is_finished = True

    def _write_forever(self) -> None:
        # Block SIGTTOU. With `stty tostop`, that signal would suspend a background process as soon as it wrote to the
        # terminal.
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTTOU])
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._queue)
                lines = self._queue[0]
            is_written = _write_all(self._descriptor, lines)
            with self._changed:
                self._queued_bytes -= len(lines)
                if not is_written:
                    self.dropped_lines += lines.count(b"\n")
                has_room = is_written and self._queued_bytes < OUTPUT_QUEUE_BYTES // 2
                unreported = self.dropped_lines - self._reported_lines if has_room else 0
                self._reported_lines += unreported
            # Report the dropped lines before removing this entry. `finish` returns once the queue is empty, and must
            # wait for the warning too.
            if unreported:
                self._on_dropped(unreported)
            with self._changed:
                self._queue.popleft()
                self._write_began = time.monotonic()
                self._changed.notify_all()


def _write_all(descriptor: int, data: bytes) -> bool:
    """Write all of `data`. Return False on an error, such as a full disk, which must not stop the process."""
    while data:
        try:
            data = data[os.write(descriptor, data) :]
        except BlockingIOError:  # another process has set O_NONBLOCK
            select.select([], [descriptor], [])
        except OSError:
            return False
    return True


_queues: dict[int, OutputQueue] = {}


def queue_output(on_dropped: Callable[[int], object]) -> None:
    """Put a queue behind `sys.stdout` and `sys.stderr`, which `print`, `logging`, warnings and tracebacks all use.

    A stream that has been replaced already, as in a program that embeds this one, is left alone.
    """
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        is_for_journald = isinstance(stream, JournaldStream) and stream.fileno() not in _queues
        if is_for_journald or (stream is not None and stream is getattr(sys, f"__{name}__")):
            with suppress(OSError):
                stream.flush()
            queue = _queues[stream.fileno()] = OutputQueue(stream.fileno(), on_dropped)
            atexit.register(queue.finish)
            if is_for_journald:
                setattr(sys, name, JournaldStream(queue, stream.encoding))
            else:
                setattr(sys, name, io.TextIOWrapper(queue, stream.encoding, "backslashreplace", line_buffering=True))


def write_stderr(lines: bytes) -> None:
    """Write whole lines to stderr, through its queue if it has one. Never raises."""
    if STDERR in _queues:
        _queues[STDERR].write(lines)
    else:
        _write_all(STDERR, lines)


def count_dropped_lines() -> int:
    """Return the number of lines that this process has dropped."""
    return sum(queue.dropped_lines for queue in _queues.values())
