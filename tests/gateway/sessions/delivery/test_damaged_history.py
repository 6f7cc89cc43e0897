"""Sessions whose reports or journal records are in damaged blocks."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NoReturn

import pytest

from exchange.hosting.local_storage import find_unaccepted_damage
from exchange.streams.local.storage.damage import Damage, verify_segment
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.scrubber import Scrubber
from exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE, SegmentBytes, read_blocks, write_archive
from tests.exchange.streams.local.storage.bit_rot import flip_bit, locate
from tests.kit.fix_client import FixClient, values
from tests.kit.in_process_venue import Venue, venue
from tests.kit.waiting import until

ORDERS = ["A0", "A1", "A2", "A3", "A4"]


@asynccontextmanager
async def sealed_reports() -> AsyncIterator[tuple[Venue, FixClient]]:
    """ACME-1 has disconnected with five unacknowledged reports, each in its own block of a sealed segment."""
    async with venue(segment_blocks=100, recent_bytes=1) as running:
        client = await running.logged_on()
        for name in ORDERS:
            await client.order(name, "buy 10 ALFA 9.90")
            await client.frames(1)
        client.vanish()
        await running.released()
        await running.fix_port().registry.wait_released()
        other = await running.logged_on("CRUX-1")
        for number in range(40):
            await other.order(f"C{number}", "buy 10 ALFA 9.90")
            await other.frames(1)
        yield running, client


def damage(running: Venue, partition: str, stream: str, position: int) -> None:
    flip_bit(*locate(running.sequencer.log.reader, partition, stream, position))


def accept(running: Venue) -> None:
    find_unaccepted_damage(running.directory, running.sequencer.log.reader.segments[0].path).accept()


def summarize(frames: list[str]) -> list[str]:
    """Return the ClOrdID of each report and the text of each News."""
    return [value for frame in frames for value in values([frame], 11) or values([frame], 58)]


@pytest.mark.parametrize("comp_id", ["ACME-1", "ACME-DC"])
async def test_only_accepted_damage_is_skipped_and_each_gap_is_announced(comp_id: str) -> None:
    async with sealed_reports() as (running, _):
        damage(running, "user-1", "sym-1/ACME", 1)
        accept(running)
        damage(running, "user-1", "sym-1/ACME", 4)
        client = await running.logged_on(comp_id)
        assert "REPORTS_UNREADABLE" in (await client.until("35=5|"))[-1]
        client.vanish()
        await running.released(comp_id)
        (reported,) = running.sequencer.status().damage
        assert "segment-00000001.log: damaged at log offset" in reported
        accept(running)
        client = await running.logged_on(comp_id)
        received = summarize(await client.until("5 to 5"))
        # The News of the first Logon was not acknowledged either, so it may be repeated.
        assert list(dict.fromkeys(received)) == ["A0", "sym-1/ACME 2 to 2", "A2", "A3", "sym-1/ACME 5 to 5"]


@pytest.mark.parametrize(
    ("record", "news"),
    [
        (("user-1", "sym-1/ACME", 2), "MsgSeqNum 4 to 4; sym-1/ACME 3 to 3"),
        (("session", "ACME-1", -4), "MsgSeqNum 4 to 4"),
    ],
)
async def test_a_resend_replaces_only_the_lost_message(record: tuple[str, str, int], news: str) -> None:
    async with sealed_reports() as (running, before):
        damage(running, *record)
        accept(running)
        client = await running.reconnect(before, 7)
        await client.send(client.frame("2", "7=2|16=6|"))
        assert summarize(await client.until("|11=A4|")) == ["A0", "A1", news, "A3", "A4"]


async def test_damage_to_another_stream_is_reported_and_stops_neither_gateway_nor_session() -> None:
    async with sealed_reports() as (running, _):
        damage(running, "sym-1", "tape", 2)
        await running.restart_gateway()
        client = await running.logged_on()
        assert summarize(await client.frames(5)) == ORDERS
        assert len(running.sequencer.status().damage) == 1


@pytest.mark.parametrize("positions", [(-1,), (0, -1)], ids=["last state", "every state"])
async def test_accepted_loss_of_the_journal_tail_resets_the_session(positions: tuple[int, ...]) -> None:
    async with sealed_reports() as (running, before):
        for position in positions:
            damage(running, "session", "ACME-1", position)
        client = await running.logging_on(number=before.number)
        assert await client.until_closed() == []
        assert len(running.sequencer.status().damage) == 1
        accept(running)
        client = await running.logged_on()
        frames = await client.until("|148=HISTORY_REMOVED|")
        await client.order("new", "buy 10 ALFA 9.90")
        frames += await client.until("|11=new|")
        assert values([frame for frame in frames if "|97=Y|" in frame], 11) == ORDERS
        assert set(values(frames, 58)) == {"messages from before the sequence reset may be missing"}


@pytest.mark.parametrize("fault", ["block", "header", "truncated", "deleted", "archive"])
async def test_the_scrub_finds_damage_and_clears_it_after_a_restore(
    fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("exchange.streams.local.storage.scrubber._INTERVAL_S", 0.01)
    async with sealed_reports() as (running, _):
        reader = running.sequencer.log.reader
        segment = reader.segments[0]
        backup = segment.path.read_bytes()
        if fault == "archive":
            write_archive(DISK, SegmentBytes(DISK, segment.path), segment.archive_path, [(0, len(backup))])
            flip_bit(segment.archive_path, 0)
        if fault in ("archive", "deleted"):
            segment.path.unlink()
        elif fault == "truncated":
            os.truncate(segment.path, SEGMENT_HEADER_SIZE)
        else:
            flip_bit(segment.path, 0 if fault == "header" else 1_000)
        scrubbing = asyncio.create_task(Scrubber(lambda: reader, 10_000_000).run())
        await until(lambda: list(reader.damage) == [segment])
        segment.path.write_bytes(backup)
        await until(lambda: not reader.damage)
        scrubbing.cancel()
        client = await running.logged_on()
        assert summarize(await client.frames(5)) == ORDERS


async def test_a_scrub_that_stops_says_why() -> None:
    def fail() -> NoReturn:
        raise ValueError("bad index")

    scrubber = Scrubber(fail, 1)
    await scrubber.run()
    assert scrubber.failure == "ValueError: bad index"


async def test_history_removed_by_retention_is_not_damage() -> None:
    async with sealed_reports() as (running, _):
        segment, following = running.sequencer.log.reader.segments[:2]
        blocks = list(read_blocks(DISK, segment, segment.base, following.base))
        kept = [blocks[3], blocks[5], blocks[6], blocks[20]]
        ranges = [(SEGMENT_HEADER_SIZE + offset, SEGMENT_HEADER_SIZE + offset + len(data)) for offset, _, data in kept]
        write_archive(DISK, SegmentBytes(DISK, segment.path), segment.archive_path, [(0, SEGMENT_HEADER_SIZE), *ranges])
        segment.path.unlink()
        assert list(verify_segment(DISK, segment, segment.base, following.base)) == kept


async def test_header_that_ends_in_removed_history_is_not_damage() -> None:
    async with sealed_reports() as (running, _):
        segment, following = running.sequencer.log.reader.segments[:2]
        offset = list(read_blocks(DISK, segment, segment.base))[10][0]
        within_header = SEGMENT_HEADER_SIZE + offset - segment.base + 1
        write_archive(DISK, SegmentBytes(DISK, segment.path), segment.archive_path, [(0, within_header)])
        segment.path.unlink()
        found = list(verify_segment(DISK, segment, segment.base, following.base))
        assert ([each for each in found if isinstance(each, Damage)], len(found)) == ([], 10)
