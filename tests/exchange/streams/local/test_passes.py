"""One pass through the sequencer: who is served at once, and when the blocks are written (decision 10)."""

from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path

import pytest

from exchange.records.positions import Position
from exchange.streams.api import COMMITTED_1, SEQUENCED, ReadRun
from exchange.streams.limits import StreamLimits
from exchange.streams.local.client import LocalClient
from exchange.streams.local.memory import MemoryServer
from exchange.streams.local.sequencer_peer import Peer
from exchange.streams.local.storage.committer import Committer
from exchange.streams.local.storage.disk import Disk
from tests.kit.disks import HeldDisk
from tests.kit.local_streams import Recorder, address, client, sequencer, started
from tests.kit.waiting import until

NO_PROGRESS_UPDATES = StreamLimits(level_interval_ms=600_000)
ORDERS = "orders/A/1"


class WatchedDisk(Disk):
    """Keeps the bytes of each write. Writes fail once it is full."""

    def __init__(self) -> None:
        self.writes: list[bytes] = []
        self.is_full = False

    def write(self, descriptor: int, pieces: Sequence[bytes]) -> int:
        if self.is_full:
            raise OSError(28, "No space left on device")
        self.writes.append(b"".join(pieces))
        return super().write(descriptor, pieces)

    def list_writes(self, *payloads: bytes) -> list[list[bytes]]:
        """Return which of the payloads each write had, without the writes that had none."""
        found = ([payload for payload in payloads if payload in data] for data in self.writes)
        return [each for each in found if each]


class Responder(Recorder):
    """Calls `respond` for each run of orders."""

    def __init__(self, respond: Callable[[], None]) -> None:
        super().__init__(SEQUENCED, Position(0))
        self._respond = respond

    def on_records(self, run: ReadRun) -> None:
        super().on_records(run)
        if run.stream == ORDERS:
            self._respond()


def connect_in_memory(directory: Path, memory: MemoryServer) -> AbstractAsyncContextManager[LocalClient]:
    return started(LocalClient(address(directory), "writer", NO_PROGRESS_UPDATES, memory=memory))


@pytest.mark.parametrize(
    ("has_outside_reader", "writes"), [(False, [[b"<order>", b"<trade>"]]), (True, [[b"<order>"], [b"<trade>"]])]
)
async def test_the_blocks_of_one_turn_share_a_write_unless_another_process_reads_them(
    tmp_path: Path, has_outside_reader: bool, writes: list[list[bytes]]
) -> None:
    disk, memory = WatchedDisk(), MemoryServer()
    async with (
        sequencer(tmp_path, NO_PROGRESS_UPDATES, disk, memory=memory),
        connect_in_memory(tmp_path, memory) as inside,
        client(tmp_path, "observer") as outside,
    ):
        orders, tape = inside.publication("sym-1", ORDERS, None), inside.publication("sym-1", "tape", None)
        matcher = Responder(lambda: tape.stage([b"<trade>"])).subscribe(inside)
        Recorder(SEQUENCED, Position(0), (ORDERS if has_outside_reader else "other",)).subscribe(outside)
        await until(lambda: outside.connected and orders.is_open and tape.is_open)
        orders.stage([b"<order>"])
        await matcher.wait_for("tape", 1)
        assert disk.list_writes(b"<order>", b"<trade>") == writes


async def test_an_append_is_written_before_it_is_acknowledged_in_memory(tmp_path: Path) -> None:
    disk, memory = WatchedDisk(), MemoryServer()
    async with (
        sequencer(tmp_path, NO_PROGRESS_UPDATES, disk, memory=memory),
        connect_in_memory(tmp_path, memory) as inside,
    ):
        journal = await inside.claim("sym-1", ORDERS, acknowledged=True)
        seen = []
        journal.on_appended = lambda: seen.append(disk.list_writes(b"<sent>"))
        journal.stage([b"<sent>"])
        await until(lambda: seen)
        assert seen == [[[b"<sent>"]]]


@pytest.mark.parametrize("replica_group", ["", "matcher"])
async def test_a_block_whose_write_failed_is_not_sent_with_a_progress_update(
    tmp_path: Path, replica_group: str
) -> None:
    disk = WatchedDisk()
    async with (
        sequencer(tmp_path, NO_PROGRESS_UPDATES, disk) as running,
        client(tmp_path, "writer") as writer,
        client(tmp_path, "observer") as outside,
    ):
        orders = writer.publication("sym-1", ORDERS, None)
        reader = Recorder(SEQUENCED, Position(0)).subscribe(outside, replica_group=replica_group)
        orders.stage([b"written"])
        await reader.wait_for(ORDERS, 1)
        disk.is_full = True
        orders.stage([b"lost"])
        await until(lambda: running.failed)
        running._send_progress()
        await outside.state("sym-1")  # the reply follows whatever the update has sent
        assert reader.of(ORDERS) == [(0, b"written")]


async def test_only_the_readers_of_a_block_are_served_before_the_next_progress_update(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    served, queue_blocks = [], Peer.queue_blocks
    monkeypatch.setattr(Peer, "queue_blocks", lambda peer, it: served.append(it.streams) or queue_blocks(peer, it))
    async with sequencer(tmp_path, NO_PROGRESS_UPDATES) as running, client(tmp_path, "writer") as writer:
        orders = writer.publication("sym-1", ORDERS, None)
        wanting = Recorder(COMMITTED_1, Position(0), (ORDERS,)).subscribe(writer)
        other = Recorder(COMMITTED_1, Position(0), ("tape",)).subscribe(writer)
        await until(lambda: orders.is_open)
        orders.stage([b"x"])
        await wanting.wait_for(ORDERS, 1)
        served.clear()
        orders.stage([b"y"])
        await wanting.wait_for(ORDERS, 2)
        assert served == [{ORDERS}]
        running._send_progress()
        await until(lambda: other.subscription.end == 3)


async def test_a_reader_that_subscribes_during_a_sync_is_served_when_it_ends(tmp_path: Path) -> None:
    disk, limits = HeldDisk(), StreamLimits(level_interval_ms=600_000, inline_sync_bytes=0)
    async with sequencer(tmp_path, limits, disk) as running, client(tmp_path, "writer") as writer:
        orders = writer.publication("sym-1", ORDERS, None)
        early = Recorder(COMMITTED_1, Position(0)).subscribe(writer)
        await early.until(1)
        disk.hold()
        try:
            orders.stage([b"x"])
            await until(lambda: running.appenders["sym-1"].sequenced == 2)
            late = Recorder(COMMITTED_1, Position(0)).subscribe(writer)
            await until(lambda: writer.connected)
        finally:
            disk.release()
        assert await late.wait_for(ORDERS, 1) == [(0, b"x")]


async def test_a_block_that_nobody_waits_for_starts_no_sync_on_the_committer_thread(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    limits = StreamLimits(level_interval_ms=600_000, inline_sync_bytes=0)
    async with sequencer(tmp_path, limits) as running, client(tmp_path, "writer") as writer:
        orders, tape = writer.publication("sym-1", ORDERS, None), writer.publication("sym-1", "tape", None)
        matcher = Recorder(SEQUENCED, Position(0)).subscribe(writer)
        partitioner = Recorder(COMMITTED_1, Position(0), ("tape",)).subscribe(writer)
        await until(lambda: orders.is_open and tape.is_open and not running.log.unsynced)
        submitted = []
        submit = Committer.submit
        monkeypatch.setattr(Committer, "submit", lambda *arguments: submitted.append(submit(*arguments)))
        orders.stage([b"<order>"])
        await matcher.wait_for(ORDERS, 1)
        tape.stage([b"<trade>"])
        await partitioner.wait_for("tape", 1)
        assert len(submitted) == 1


async def test_a_writer_hears_of_a_sync_that_a_progress_update_started_without_waiting_for_the_next(
    tmp_path: Path,
) -> None:
    limits = StreamLimits(level_interval_ms=600_000, inline_sync_bytes=0)
    async with sequencer(tmp_path, limits) as running, client(tmp_path, "writer") as writer:
        orders = writer.publication("sym-1", ORDERS, None)
        orders.stage([b"x"])
        await until(lambda: running.appenders["sym-1"].sequenced == 2)
        running._send_progress()
        await until(lambda: orders.durable == 1)
