"""An extra committer: a copy of the sequencer's log on another disk, written by the same code, synced and told of."""

from __future__ import annotations

import asyncio
from collections import deque
from pathlib import Path
from typing import cast

from exchange.records.positions import End
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.block import DamagedBlockError, split_blocks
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
from exchange.streams.local.storage.committer import Committed, write_file
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log import FILLING, Log, cut_dead_tail
from exchange.streams.log_error import LogError
from exchange.telemetry.log import logger
from exchange.telemetry.status import ProcessStatus

log = logger()


class LogFollower:
    """Owns the directory; follows whichever sequencer connected last. `failed` ends with what stopped its disk."""

    def __init__(self, data_dir: Path, limits: StreamLimits, disk: Disk = DISK) -> None:
        self.limits = limits
        self._data_dir = data_dir
        self._disk = disk
        self._loop = asyncio.get_running_loop()
        self.failed: asyncio.Future[None] = self._loop.create_future()
        self._leader: Leader | None = None
        self._unsynced: deque[tuple[int, int, End]] = deque()
        self._goal = 0
        self._open()

    def _open(self) -> None:
        self.log = Log(self._data_dir, self.limits, self._loop.call_soon_threadsafe, self._on_committed, self._disk)
        if self.log.torn is not None:
            log.warning("torn tail cut", segment=str(self.log.torn.segment.path), log_offset=self.log.torn.offset)

    @property
    def _idle(self) -> bool:
        return self.log.synced == self.log.end

    def led_by(self, leader: Leader | None) -> None:
        """A sequencer has connected, in place of any before it, or there is none."""
        if self._leader is not None:
            self._leader.close()
        self._leader = leader
        if leader is not None and self.failed.done():
            leader.close()
        elif leader is not None and self._idle:
            leader.tell_held(self.log)

    def follow(self, offset: int, goal: int) -> None:
        """Go on at that log offset, cutting what lies behind it.

        A copy that begins empty may lack what it once held, and is no witness of what was settled, until it has `goal`.
        """
        assert self._idle, "a sequencer is told of this log, and leads it, only when all of it is synced"
        if offset < self.log.end:
            log.warning("dead tail cut", log_offset=offset, dead_bytes=self.log.end - offset)
            self.log.close()
            cut_dead_tail(self._disk, self.log.directory, offset)
            self._open()
        self._goal = goal
        if self.log.end == 0:
            write_file(self._disk, self.log.directory / FILLING, b"")
            self._disk.sync_directory(self.log.directory)
        ends = [(table.number, table.end) for table in self.log.reader.table.partitions.values()]
        self._tell(ends)

    def append(self, blocks: bytes) -> None:
        """Write what comes next in the log."""
        for header, block, runs in split_blocks(blocks):
            self.log.append(block, header, runs)
            if runs:
                self._unsynced.append((self.log.end, header.partition, header.end))
        self.log.commit()
        if self._leader is not None and self.log.unsynced > self.limits.unsettled_tail_bytes:
            self._leader.hold(True)

    def _on_committed(self, outcome: Committed | OSError) -> None:
        if isinstance(outcome, OSError):
            self.fail(outcome)
            return
        ends: dict[int, End] = {}
        while self._unsynced and self._unsynced[0][0] <= self.log.synced:
            _, partition, end = self._unsynced.popleft()
            ends[partition] = end
        self._tell(list(ends.items()))
        if self._leader is not None:
            self._leader.hold(False)
            if not self._leader.told and self._idle:
                self._leader.tell_held(self.log)

    def fail(self, error: OSError) -> None:
        """The disk has failed: nothing more is said of what it holds."""
        if not self.failed.done():
            self.failed.set_exception(error)
        self.led_by(None)

    def _tell(self, ends: list[tuple[int, End]]) -> None:
        if 0 < self._goal <= self.log.synced:
            self._goal = 0
            self._disk.remove(self.log.directory / FILLING)
            self._disk.sync_directory(self.log.directory)
        if self._leader is not None and self._leader.told:
            self._leader.send(control_frame(FrameType.SYNCED, self.log.synced, ends))

    @property
    def free_bytes(self) -> int:
        """Free disk where the copy lies."""
        return self._disk.free_bytes(self.log.directory)

    def close(self) -> None:
        """Write and sync what has arrived; release the directory."""
        if self._leader is not None:
            self._leader.close()
        if not self.failed.done():
            self.log.close()

    def status(self) -> ProcessStatus:
        """What the facts socket answers."""
        return {
            "ready": True,
            "damage": [str(damage) for damage in self.log.reader.damage.values()],
            "copy": {
                "led": self._leader is not None,
                "position": self.log.synced,
                "free_bytes": self.free_bytes,
            },
        }


class Leader(asyncio.Protocol):
    """A sequencer at the other end of a Unix socket that only this user can open."""

    def __init__(self, copy: LogFollower) -> None:
        self._copy = copy
        self._splitter = FrameSplitter(copy.limits.frame_bytes)
        self._transport: asyncio.Transport | None = None
        self.told = False
        """Whether it has been told what this committer holds; nothing else is said to it before."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._copy.led_by(self)

    def connection_lost(self, error: Exception | None) -> None:
        if self._transport is not None:
            self._transport = None
            self._copy.led_by(None)

    def data_received(self, data: bytes) -> None:
        if self._transport is None:
            return
        try:
            for kind, body in self._splitter.feed(data):
                self._obey(kind, body)
        except (ProtocolError, DamagedBlockError, LogError) as error:
            log.warning("sequencer rejected", reason=str(error))
            self._transport.abort()
        except OSError as error:
            self._copy.fail(error)

    def _obey(self, kind: int, body: bytes) -> None:
        if kind == FrameType.BLOCKS:
            self._copy.append(body)
        elif kind == FrameType.FOLLOW:
            self._copy.follow(*typed_fields(body, int, int))
        elif kind == FrameType.READ_LOG:
            (offset,) = typed_fields(body, int)
            self.send(log_frame(FrameType.LOG, b"".join(self._copy.log.reader.copied(offset, LOG_SHARE_BYTES))))
        else:
            raise ProtocolError(f"frame type {kind} is nothing that a committer does")

    def tell_held(self, held_log: Log) -> None:
        """Say what this committer has on disk."""
        self.told = True
        held = held_log.held
        self.send(control_frame(FrameType.HOLDS, PROTOCOL_VERSION, held.starts, held.end, held.whole))

    def hold(self, held: bool) -> None:
        """Read no more while the disk is behind, or read again."""
        if self._transport is not None and held == self._transport.is_reading():
            (self._transport.pause_reading if held else self._transport.resume_reading)()

    def send(self, frame: bytes) -> None:
        """Write a frame, if the sequencer is still there."""
        if self._transport is not None:
            self._transport.write(frame)

    def close(self) -> None:
        """Hear no more of this sequencer."""
        if self._transport is not None:
            transport, self._transport = self._transport, None
            transport.close()
