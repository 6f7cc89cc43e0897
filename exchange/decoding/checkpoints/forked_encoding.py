"""A snapshot encoded by a forked child, so that no state is large enough to stall its decoder.

The child has the parent's memory as it was at the fork, encodes what is asked for, writes it into a pipe and ends.
"""

import asyncio
import os
import signal
from collections.abc import Container, Iterable

import msgpack

from exchange.decoding.checkpoints.stored_snapshot import EncodedPart, encode_part
from exchange.decoding.snapshot import Part

_READ_BYTES = 256 * 1024
_NICENESS = 3
"""The child gets half the share of whoever trades. With much less, a machine at its limit would never see it end."""


class ChildFailedError(Exception):
    """The child ended without having said everything."""


def encode_in_child(parts: Iterable[Part], known: Container[str]) -> "asyncio.Future[list[EncodedPart]]":
    """Fork now; later: every part in order, encoded but for those that last and are `known`.

    The future ends with ChildFailedError when the child does not come to its end.
    """
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        _encode_and_end(parts, known, writing)
    os.close(writing)
    return _Answer(child, reading).complete


def encode_here(parts: Iterable[Part], known: Container[str]) -> "asyncio.Future[list[EncodedPart]]":
    """The same at once, for a state so small that a fork would take longer."""
    encoded: asyncio.Future[list[EncodedPart]] = asyncio.get_running_loop().create_future()
    encoded.set_result([encode_part(part, known) for part in parts])
    return encoded


def _encode_and_end(parts: Iterable[Part], known: Container[str], writing: int) -> None:
    """The child's whole life: it must never return into the parent's loop."""
    code = 1
    try:
        _close_all_but(writing)
        signal.set_wakeup_fd(-1)  # or a signal to the child would wake the parent
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        os.nice(_NICENESS)
        packer = msgpack.Packer()
        with os.fdopen(writing, "wb", _READ_BYTES) as pipe:
            for part in parts:
                pipe.write(packer.pack(encode_part(part, known)))
            pipe.write(packer.pack(None))
        code = 0
    finally:
        os._exit(code)


def _close_all_but(writing: int) -> None:
    """Let go of the parent's sockets and of the pipe's other end.

    Or a sequencer would take a parent that was killed for alive, and the child would wait for ever for a reader.
    """
    os.closerange(3, writing)
    os.closerange(writing + 1, os.sysconf("SC_OPEN_MAX"))


class _Answer:
    """What comes out of the child's pipe."""

    def __init__(self, child: int, reading: int) -> None:
        self._child = child
        self._reading = reading
        self._loop = asyncio.get_running_loop()
        self._unpacker = msgpack.Unpacker(use_list=False, max_buffer_size=0)
        self._parts: list[EncodedPart] = []
        self._whole = False
        self.complete: asyncio.Future[list[EncodedPart]] = self._loop.create_future()
        os.set_blocking(reading, False)
        self._loop.add_reader(reading, self._readable)

    def _readable(self) -> None:
        data = os.read(self._reading, _READ_BYTES)
        if not data:
            self._end()
            return
        self._unpacker.feed(data)
        for fields in self._unpacker:
            if fields is None:
                self._whole = True
            else:
                self._parts.append(EncodedPart(*fields))

    def _end(self) -> None:
        self._loop.remove_reader(self._reading)
        os.close(self._reading)
        os.waitpid(self._child, 0)  # it has closed its end of the pipe: there is nothing left for it to do but end
        if self.complete.done():
            return  # nobody waits any more
        if self._whole:
            self.complete.set_result(self._parts)
        else:
            self.complete.set_exception(ChildFailedError("the snapshot's process ended early"))
