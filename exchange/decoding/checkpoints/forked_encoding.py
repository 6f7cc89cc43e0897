"""Encodes a snapshot in a forked child process, so that a large state does not stall its decoder.

The child sees the parent's memory as of the fork. It encodes the parts, writes them to a pipe and exits.
"""

import asyncio
import os
import signal
from collections.abc import Container, Iterable

import msgpack

from ordinal.exchange.decoding.checkpoints.stored_snapshot import EncodedPart, encode_part
from ordinal.exchange.decoding.decoder import Part

_READ_BYTES = 256 * 1024
_NICENESS = 3
"""Gives the child half the CPU share of a trading process. With much less it would starve on a saturated machine."""


class ChildFailedError(Exception):
    """The child process exited before writing the whole snapshot."""


def encode_in_child(parts: Iterable[Part], known: Container[str]) -> "asyncio.Future[list[EncodedPart]]":
    """Fork now and return a future for the parts, in order. Immutable parts in `known` are not encoded.

    The future raises ChildFailedError if the child does not finish.
    """
    read_fd, write_fd = os.pipe()
    child = os.fork()
    if child == 0:
        _encode_and_exit(parts, known, write_fd)
    os.close(write_fd)
    return _PipeReader(child, read_fd).complete


def encode_in_process(parts: Iterable[Part], known: Container[str]) -> "asyncio.Future[list[EncodedPart]]":
    """Encode like `encode_in_child`, but in this process, for a state so small that a fork would be slower."""
    encoded: asyncio.Future[list[EncodedPart]] = asyncio.get_running_loop().create_future()
    encoded.set_result([encode_part(part, known) for part in parts])
    return encoded


def _encode_and_exit(parts: Iterable[Part], known: Container[str], write_fd: int) -> None:
    """Run the child process. It must never return to the parent's event loop."""
    code = 1
    try:
        _close_all_but(write_fd)
        signal.set_wakeup_fd(-1)  # or a signal to the child would wake the parent
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        os.nice(_NICENESS)
        packer = msgpack.Packer()
        with os.fdopen(write_fd, "wb", _READ_BYTES) as pipe:
            for part in parts:
                pipe.write(packer.pack(encode_part(part, known)))
            pipe.write(packer.pack(None))
        code = 0
    finally:
        os._exit(code)


def _close_all_but(write_fd: int) -> None:
    """Close the inherited sockets and the read end of the pipe.

    Otherwise a killed parent would still look connected to the sequencer, and the child would block on the pipe
    forever.
    """
    os.closerange(3, write_fd)
    os.closerange(write_fd + 1, os.sysconf("SC_OPEN_MAX"))


class _PipeReader:
    """Reads the encoded parts from the child's pipe."""

    def __init__(self, child: int, read_fd: int) -> None:
        self._child = child
        self._read_fd = read_fd
        self._loop = asyncio.get_running_loop()
        self._unpacker = msgpack.Unpacker(use_list=False, max_buffer_size=0)
        self._parts: list[EncodedPart] = []
        self._saw_terminator = False
        self.complete: asyncio.Future[list[EncodedPart]] = self._loop.create_future()
        os.set_blocking(read_fd, False)
        self._loop.add_reader(read_fd, self._on_readable)

    def _on_readable(self) -> None:
        data = os.read(self._read_fd, _READ_BYTES)
        if not data:
            self._on_eof()
            return
        self._unpacker.feed(data)
        for fields in self._unpacker:
            if fields is None:
                self._saw_terminator = True
            else:
                self._parts.append(EncodedPart(*fields))

    def _on_eof(self) -> None:
        self._loop.remove_reader(self._read_fd)
        os.close(self._read_fd)
        os.waitpid(self._child, 0)  # the child has closed the pipe, so it is about to exit
        if self.complete.done():
            return  # the caller cancelled
        if self._saw_terminator:
            self.complete.set_result(self._parts)
        else:
            self.complete.set_exception(ChildFailedError("the snapshot process exited before finishing"))
