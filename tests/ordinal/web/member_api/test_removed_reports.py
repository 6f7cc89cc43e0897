"""Retention keeps whole chunks of the log, so a member's oldest reports may remain while later ones are removed."""

import asyncio
from contextlib import nullcontext

import pytest

from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.segment import SegmentBytes, write_archive
from ordinal.web.member_api.fills import read_fills
from ordinal.web.member_api.reports import MemberReports, UserPartitionReader
from tests.exchange.streams.local.storage.bit_rot import locate
from tests.kit.fix_client import FixClient
from tests.kit.in_process_venue import venue
from tests.kit.waiting import DEADLINE_S


async def enter(client: FixClient, cl_ord_id: str, terms: str) -> None:
    await client.order(cl_ord_id, terms)
    await client.until(f"|11={cl_ord_id}|")


@pytest.mark.parametrize("batch_records", [1, 256])
async def test_reports_are_loaded_from_after_a_gap(batch_records: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.web.member_api.reports.BATCH_RECORDS", batch_records)
    async with venue(segment_blocks=100, recent_bytes=1) as running, asyncio.timeout(DEADLINE_S):
        acme, crux = await running.logged_on(), await running.logged_on("CRUX-1")
        await enter(acme, "FILLED-IN-THE-GAP", "buy 10 ALFA 9.90")
        for number in range(40):
            await enter(crux, f"C{number}", "sell 10 ALFA 9.90")
        await enter(acme, "LATEST", "buy 1000 ALFA 9.90")
        await acme.until("|14=390|")
        log = running.sequencer.log.reader
        segment, (path, gap) = log.segments[0], locate(log, "user-1", "sym-1/ACME", 1)
        assert path == segment.path
        write_archive(DISK, SegmentBytes(DISK, path), segment.archive_path, [(0, gap - 64)])
        path.unlink()

        reports = MemberReports("ACME", ["sym-1"], UserPartitionReader("user-1", running.start_client("projector")))
        await reports.load()
        fills = await read_fills(reports, reports.ends, None, 100, lambda _: None, nullcontext)
        assert [order.cl_ord_id for order in reports.streams["sym-1"].open.values()] == ["LATEST"]
        assert ([fill.client_order_id for fill in fills.fills], fills.next) == (["LATEST"] * 39, None)
        assert fills.history_removed
