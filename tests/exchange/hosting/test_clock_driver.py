"""When clock replicas publish ticks, in simulated time."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import pytest

from exchange.hosting import clock_driver
from exchange.hosting.clock_driver import ClockDriver
from exchange.records.positions import StreamEnd
from exchange.streams.local.stream_writer import StreamWriter

MS = 1_000_000


class Connection:
    """A replica's connection to a sequencer that is unreachable during `outage_ms`. Waiting advances the time."""

    run_bytes = 1_000

    def __init__(self, end: int, outage_ms: range) -> None:
        self.now_ms, self._outage_ms = 300, outage_ms
        self.ticks: list[tuple[int, int]] = []
        """The time in milliseconds and the position of each tick."""
        self.finished = asyncio.Event()
        self._writer = StreamWriter(cast(Any, self), "sym-1", "clock", "a")
        self._writer.opened(1, StreamEnd(end), StreamEnd(end))

    def publication(self, *_: str) -> StreamWriter:
        return self._writer

    def wall_clock(self) -> int:
        return self.now_ms * MS

    def schedule_flush(self, writer: StreamWriter, size: int) -> None:
        self.ticks.append((self.now_ms, writer.next - 1))
        writer.update_ends(StreamEnd(writer.next), StreamEnd(writer.next))

    async def wait_for_progress(self) -> None:
        self.now_ms = self._outage_ms.stop
        self._writer.opened(1, self._writer.end, self._writer.end)

    async def sleep(self, seconds: float) -> None:
        self.now_ms += round(seconds * 1000)
        if self.now_ms in self._outage_ms:
            self._writer.closed()
        if self.now_ms > 4_500:
            self.finished.set()
            raise asyncio.CancelledError


@pytest.mark.parametrize(
    ("end", "outage_ms", "ticks"),
    [
        (7, range(0), [(1_002, 7), (2_002, 8), (3_002, 9), (4_002, 10)]),
        (7, range(1_900, 3_200), [(1_002, 7), (3_200, 8), (4_002, 9)]),
        (0, range(0), [(300, 0), (1_002, 1), (2_002, 2), (3_002, 3), (4_002, 4)]),
    ],
    ids=["restarted clock", "outage", "new venue"],
)
async def test_a_clock_ticks_at_once_only_after_an_outage_or_in_a_new_venue(
    end: int, outage_ms: range, ticks: list[tuple[int, int]], monkeypatch: pytest.MonkeyPatch
) -> None:
    connection = Connection(end, outage_ms)
    clock = SimpleNamespace(time_ns=connection.wall_clock, monotonic_ns=connection.wall_clock)
    monkeypatch.setattr(clock_driver, "time", clock)
    monkeypatch.setattr(asyncio, "sleep", connection.sleep)
    ClockDriver("sym-1", "a", cast(Any, connection), 1_000)
    await connection.finished.wait()
    assert connection.ticks == ticks
