"""Fills log segments with reports, and removes them as retention does."""

from collections.abc import Sequence
from itertools import pairwise

from exchange.records.partitions import SESSION
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.segment import Segment, SegmentBytes, read_blocks, write_archive
from tests.kit.fix_client import FixClient
from tests.kit.in_process_venue import Venue


def remove(segments: Sequence[Segment]) -> None:
    """Remove log segments as retention does."""
    for segment in segments:
        write_archive(DISK, SegmentBytes(DISK, segment.path), segment.archive_path, keep=())
        segment.path.unlink()


def closed_segments(running: Venue) -> dict[Segment, set[str]]:
    """Map each closed segment except the first to the partitions that have blocks in it."""
    reader = running.sequencer.log.reader
    names = {table.number: name for name, table in reader.partitions.items()}
    return {
        segment: {
            names[header.partition]
            for _, header, _ in read_blocks(DISK, segment, segment.base, following.base)
            if header.record_count
        }
        for segment, following in pairwise(reader.segments[1:])
        if segment.index_path.exists()
    }


def report_only_segments(running: Venue) -> list[Segment]:
    """Return the closed segments that have ACME reports and no journal records."""
    return [
        segment
        for segment, partitions in closed_segments(running).items()
        if "user-1" in partitions and SESSION not in partitions
    ]


async def reports_in_closed_segments(running: Venue, client: FixClient) -> list[str]:
    """Generate reports until some are evicted from memory and in segments without journal records."""
    reports: list[str] = []
    while not report_only_segments(running) or running.sequencer.appenders["user-1"].recent.first < 100:
        sent = range(len(reports), len(reports) + 40)
        await client.send(b"".join(client.order_frame(f"A{n}", "buy 10 ALFA 9.90") for n in sent))
        reports += await client.frames(40)
    return reports
