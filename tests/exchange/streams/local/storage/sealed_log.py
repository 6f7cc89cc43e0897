"""A log with several sealed segments, and retention applied to it."""

import asyncio
import random
from pathlib import Path
from unittest.mock import patch

from exchange.records.positions import Record
from exchange.streams.limits import StreamLimits
from exchange.streams.local.storage.retainer import Retainer
from exchange.streams.local.storage.segment import CHUNK_BYTES
from exchange.streams.retention import Retention
from tests.kit.local_streams import client, open_log, sequencer
from tests.kit.waiting import until

LIMITS = StreamLimits(segment_bytes=3 * CHUNK_BYTES, recent_bytes=CHUNK_BYTES, level_interval_ms=1)
SEALED = 3
"""The number of segments that `write` seals. It also starts one more."""


async def write(data: Path) -> list[Record]:
    """Write orders, with one `tape` record in the middle of each segment. Return all records."""
    rng = random.Random(1)
    async with sequencer(data, LIMITS), client(data, "writer") as writer:
        orders = writer.publication("sym-1", "orders/A/1", None, from_end=True)
        rare = writer.publication("sym-1", "tape", "a")
        await orders.wait_open()
        for turn in range(40 * SEALED):
            orders.stage([rng.randbytes(CHUNK_BYTES // 150) for _ in range(12)])
            if turn % 40 == 20:
                rare.stage([b"%d" % turn])
            await orders.wait_until_durable()
    return read_all(data)


def read_all(data: Path) -> list[Record]:
    return list(open_log(data).records("sym-1"))


@patch("exchange.streams.local.storage.retainer.POLL_S", 0.001)
async def retain(data: Path, history: str, segments: int, checkpoints: tuple[str, ...] = ()) -> None:
    """Restart the sequencer and run retention until it has processed `segments` segments."""
    retention = Retention(history, 0, checkpoints, permanent=("tape",))
    async with sequencer(data, LIMITS) as running:
        retainer = Retainer(running.log, retention, lambda: running.committed, lambda: 2**62)
        running_retainer = asyncio.ensure_future(retainer.run())
        await until(lambda: retainer.status().segments == segments)
        for _ in range(5):  # check that it goes no further
            await asyncio.sleep(0.002)
        assert retainer.status().segments == segments
        running_retainer.cancel()


def files(data: Path) -> list[str]:
    return sorted(path.name for path in (data / "log").iterdir() if path.suffix in (".log", ".archive"))
