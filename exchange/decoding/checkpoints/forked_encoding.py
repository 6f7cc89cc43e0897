"""Encodes a decoder's state in a forked child. This is the only fork that is not followed by exec (decision 179).

The child sees the parent's memory as of the fork, so encoding a large state does not stall the decoder.

The parent's other threads do not exist in the child. A lock that one of them held at the fork stays locked for ever. So
a part's `encode` may only compute from the decoder's state. It must not log, import, do I/O, take a lock or use
wasmtime.
"""

import asyncio
import gc
import os
import signal
import warnings
from collections.abc import Iterable
from contextlib import suppress
from typing import NoReturn

import msgpack

from exchange.decoding.checkpoints.stored_snapshot import NO_REUSE, EncodedPart, Reusable, encode_part
from exchange.decoding.decoder import Part
from exchange.runtime.child_watch import CHECK_INTERVAL_S, ChildWatch
from exchange.runtime.operating_system import close_descriptors, die_with_parent
from exchange.runtime.reasons import system_reason_of
from exchange.telemetry.log import logger

log = logger()

_IDLE_S = 2.0
"""The seconds after which an idle child counts as stuck. A healthy child waits for nothing but its pipe.

The value is low so that a shutdown has time to retry a stuck final checkpoint within `stop_grace_ms`.
"""
_overdue_s = 60.0
"""The timeout for a busy child, in seconds. It doubles each time it expires, so that a slow child can finish."""
_READ_BYTES = 256 * 1024
_REAP_INTERVAL_S = 0.02
_NICENESS = 3
"""The increase of the child's nice value, which gives it about half the CPU share of its parent.

With a much lower share, the child would starve on a saturated machine.
"""


class ChildFailedError(Exception):
    """The child process could not be started, exited before writing the whole snapshot, or was stuck."""


def encode_in_child(parts: Iterable[Part], reusable: Reusable = NO_REUSE) -> asyncio.Future[list[EncodedPart]]:
    """Fork now and return a future for the parts, in order.

    The future raises ChildFailedError if the child does not finish. Cancelling it kills the child.
    """
    try:
        return _Child(*_fork(parts, reusable)).complete
    except OSError as error:
        failed: asyncio.Future[list[EncodedPart]] = asyncio.get_running_loop().create_future()
        failed.set_exception(ChildFailedError(f"the snapshot process could not start: {system_reason_of(error)}"))
        return failed


def _fork(parts: Iterable[Part], reusable: Reusable) -> tuple[int, int]:
    """Start the child. Return its process ID and the read end of its pipe."""
    parent, was_collecting = os.getpid(), gc.isenabled()
    read_fd, write_fd = os.pipe()
    # Disable garbage collection and block signals before the fork. The child must never run the parent's signal
    # handlers, or the finalizers of the parent's garbage.
    gc.disable()
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        with warnings.catch_warnings():
            # Silence the warning that a fork can deadlock on another thread's lock. This child takes no such lock.
            warnings.filterwarnings("ignore", r".* is multi-threaded, use of fork\(\)", DeprecationWarning)
            child = os.fork()
            if child == 0:
                _encode_and_exit(parts, reusable, write_fd, parent)
    except OSError:
        os.close(read_fd)
        raise
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        if was_collecting:
            gc.enable()
        os.close(write_fd)
    return child, read_fd


def _encode_and_exit(parts: Iterable[Part], reusable: Reusable, write_fd: int, parent: int) -> NoReturn:
    """Run the child process. It must never return to the parent's event loop."""
    code = 1
    try:
        # If the parent is already dead, this call has no effect. The child then exits when its write to the pipe fails.
        die_with_parent(parent)
        # Close the inherited descriptors. Otherwise the parent's connections, ports and locks would stay open in this
        # child after the parent has closed them.
        close_descriptors(keep=write_fd)
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, (signal.SIGTERM, signal.SIGINT))
        os.nice(_NICENESS)
        packer = msgpack.Packer()
        with os.fdopen(write_fd, "wb", _READ_BYTES) as pipe:
            for part in parts:
                pipe.write(packer.pack(encode_part(part, reusable)))
            pipe.write(packer.pack(None))
        code = 0
    finally:
        os._exit(code)


class _Child:
    """Reads the encoded parts from a child's pipe. Kills the child as soon as `complete` is done, for any reason."""

    def __init__(self, pid: int, read_fd: int) -> None:
        self._pid = pid
        self._read_fd = read_fd
        self._loop = asyncio.get_running_loop()
        self._unpacker = msgpack.Unpacker(use_list=False, max_buffer_size=0)
        self._parts: list[EncodedPart] = []
        self._watch = ChildWatch(pid, _IDLE_S, _overdue_s)
        self._timer = self._loop.call_later(CHECK_INTERVAL_S, self._check)
        self.complete: asyncio.Future[list[EncodedPart]] = self._loop.create_future()
        self.complete.add_done_callback(self._close)
        os.set_blocking(read_fd, False)
        self._loop.add_reader(read_fd, self._on_readable)

    def _on_readable(self) -> None:
        if self.complete.done():
            return
        data = os.read(self._read_fd, _READ_BYTES)
        if not data:
            self.complete.set_exception(ChildFailedError("the snapshot process exited before finishing"))
            return
        self._watch.on_output()
        self._unpacker.feed(data)
        for fields in self._unpacker:
            if fields is None:
                self.complete.set_result(self._parts)
            else:
                self._parts.append(EncodedPart(*fields))

    def _check(self) -> None:
        global _overdue_s  # noqa: PLW0603 - all decoders share one timeout, because they run on the same machine
        if self.complete.done():
            return
        problem = self._watch.check()
        if problem is None:
            self._timer = self._loop.call_later(CHECK_INTERVAL_S, self._check)
            return
        if self._watch.is_overdue:
            _overdue_s *= 2
        reason = f"the snapshot process {problem}"
        log.warning("stuck child killed", pid=self._pid, reason=reason)
        self.complete.set_exception(ChildFailedError(reason))

    def _close(self, _: object) -> None:
        self._timer.cancel()
        self._loop.remove_reader(self._read_fd)
        os.close(self._read_fd)
        with suppress(ProcessLookupError):
            os.kill(self._pid, signal.SIGKILL)
        _reap(self._loop, self._pid)


def _reap(loop: asyncio.AbstractEventLoop, pid: int) -> None:
    """Reap a killed child. Poll instead of blocking, because a large process takes a while to exit."""
    with suppress(ChildProcessError):
        if os.waitpid(pid, os.WNOHANG)[0] == 0:
            loop.call_later(_REAP_INTERVAL_S, _reap, loop, pid)
