"""An extra committer: replicates the sequencer's log to another disk, using the same `Log`, and acknowledges syncs."""

import asyncio
from collections import deque
from pathlib import Path
from typing import cast

from exchange.records.positions import End
from exchange.streams.api import LogError
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.block import DamagedBlockError, split_blocks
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
from exchange.streams.local.storage.committer import Committed
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log import Log, truncate_stale_tail
from exchange.telemetry.log import logger
from exchange.telemetry.status import CommitterStatus, FollowerStatus

UNSYNCED_BYTES = 2 * 1024 * 1024
"""The number of unsynced bytes above which the committer stops reading from the sequencer.

This keeps each sync short, which matters because the committer reports its progress only when a sync ends.
"""
log = logger()


class LogFollower:
    """Owns a log directory, and replicates into it the log of the sequencer that connected last.

    The future `failed` completes with an exception on a disk error.
    """

    def __init__(self, data_dir: Path, limits: StreamLimits, disk: Disk = DISK, venue_id: str = "") -> None:
        self.limits = limits
        self._venue_id = venue_id
        self._data_dir = data_dir
        self._disk = disk
        self._loop = asyncio.get_running_loop()
        self.failed: asyncio.Future[None] = self._loop.create_future()
        self._leader: LeaderConnection | None = None
        self._unsynced: deque[tuple[int, int, End]] = deque()
        self._target_offset = 0
        self._open()

    def _open(self) -> None:
        self.log = Log(self._data_dir, self.limits, self._loop.call_soon_threadsafe, self._on_committed, self._disk)

    @property
    def _idle(self) -> bool:
        return self.log.synced == self.log.end

    def set_leader(self, leader: LeaderConnection | None) -> None:
        """Replace the sequencer connection. None means disconnected."""
        if self._leader is not None:
            self._leader.close()
        self._leader = leader
        if leader is not None and self.failed.done():
            leader.close()
        elif leader is not None and self._idle:
            leader.send_log_state(self.log)

    def follow(self, offset: int, target_offset: int) -> None:
        """Resume replication at a log offset, truncating anything after it.

        A log that is empty or has lost segments may lack records that it once acknowledged. It is therefore marked
        incomplete until it has caught up to `target_offset`. Start-up repair does not count it towards a quorum
        meanwhile.
        """
        assert self._idle, "the log must be fully synced before replication starts"
        if offset < self.log.end:
            log.warning("stale tail truncated", log_offset=offset, stale_bytes=self.log.end - offset)
            self.log.close()
            truncate_stale_tail(self._disk, self.log.directory, offset)
            self._open()
        self._target_offset = target_offset
        # Store the venue's ID now, and not at start-up. Only the sequencer's FOLLOW request shows that this log belongs
        # to the venue.
        self.log.set_venue_id(self._venue_id)
        if self.log.end == 0 or not self.log.log_state.complete:
            self.log.mark_incomplete()
        ends = [(table.number, table.end) for table in self.log.reader.table.partitions.values()]
        self._acknowledge(ends)

    def append(self, blocks: bytes) -> None:
        """Append and commit the next blocks."""
        for header, block, runs in split_blocks(blocks):
            self.log.append(block, header, runs)
            if runs:
                self._unsynced.append((self.log.end, header.partition, header.end))
        self.log.commit()
        if self._leader is not None and self.log.unsynced > UNSYNCED_BYTES:
            self._leader.set_reading_paused(True)

    def _on_committed(self, outcome: Committed | OSError) -> None:
        if isinstance(outcome, OSError):
            self.fail(outcome)
            return
        ends: dict[int, End] = {}
        while self._unsynced and self._unsynced[0][0] <= self.log.synced:
            _, partition, end = self._unsynced.popleft()
            ends[partition] = end
        self._acknowledge(list(ends.items()))
        if self._leader is not None:
            self._leader.set_reading_paused(False)
            if not self._leader.state_sent and self._idle:
                self._leader.send_log_state(self.log)

    def fail(self, error: OSError) -> None:
        """Report a disk failure and disconnect, so that nothing more is acknowledged."""
        if not self.failed.done():
            self.failed.set_exception(error)
        self.set_leader(None)

    def _acknowledge(self, ends: list[tuple[int, End]]) -> None:
        if 0 < self._target_offset <= self.log.synced:
            self._target_offset = 0
            self.log.mark_complete()
        if self._leader is not None and self._leader.state_sent:
            self._leader.send(control_frame(FrameType.SYNCED, self.log.synced, ends))

    @property
    def free_bytes(self) -> int:
        """Free space on the log's file system."""
        return self._disk.free_bytes(self.log.directory)

    def close(self) -> None:
        """Disconnect. Unless the disk has failed, write and sync the received blocks and unlock the directory."""
        if self._leader is not None:
            self._leader.close()
        if not self.failed.done():
            self.log.close()

    def status(self) -> CommitterStatus:
        """Return the document for the status socket."""
        return CommitterStatus(
            ready=True,
            damage=[str(damage) for damage in self.log.reader.damage.values()],
            follower=FollowerStatus(
                connected=self._leader is not None,
                position=self.log.synced,
                free_bytes=self.free_bytes,
            ),
        )


class LeaderConnection(asyncio.Protocol):
    """A connection from a sequencer, on a Unix socket that only this user can open."""

    def __init__(self, follower: LogFollower) -> None:
        self._follower = follower
        self._splitter = FrameSplitter(follower.limits.frame_bytes)
        self._transport: asyncio.Transport | None = None
        self.state_sent = False
        """Whether the log state has been sent. It must be the first frame."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._follower.set_leader(self)

    def connection_lost(self, error: Exception | None) -> None:
        if self._transport is not None:
            self._transport = None
            self._follower.set_leader(None)

    def data_received(self, data: bytes) -> None:
        if self._transport is None:
            return
        try:
            for kind, body in self._splitter.feed(data):
                self._handle_frame(kind, body)
        except (ProtocolError, DamagedBlockError, LogError) as error:
            log.warning("sequencer rejected", reason=str(error))
            self._transport.abort()
        except OSError as error:
            self._follower.fail(error)

    def _handle_frame(self, kind: int, body: bytes) -> None:
        if kind == FrameType.BLOCKS:
            self._follower.append(body)
        elif kind == FrameType.FOLLOW:
            self._follower.follow(*typed_fields(body, int, int))
        elif kind == FrameType.READ_LOG:
            (offset,) = typed_fields(body, int)
            self.send(
                log_frame(FrameType.LOG, b"".join(self._follower.log.reader.read_raw_blocks(offset, LOG_BATCH_BYTES)))
            )
        else:
            raise ProtocolError(f"frame type {kind} is not a valid committer request")

    def send_log_state(self, local_log: Log) -> None:
        """Send the state of this committer's log."""
        self.state_sent = True
        self.send(control_frame(FrameType.LOG_STATE, PROTOCOL_VERSION, *local_log.log_state))

    def set_reading_paused(self, paused: bool) -> None:
        """Pause reading while the disk lags, or resume it."""
        if self._transport is not None and paused == self._transport.is_reading():
            (self._transport.pause_reading if paused else self._transport.resume_reading)()

    def send(self, frame: bytes) -> None:
        """Write a frame if the sequencer is still connected."""
        if self._transport is not None:
            self._transport.write(frame)

    def close(self) -> None:
        """Close the connection and ignore further input."""
        if self._transport is not None:
            transport, self._transport = self._transport, None
            transport.close()
