"""A follower gets the runs that the log would give it, and reads the log only for those that are not kept."""

from collections.abc import Callable, Iterator
from typing import cast

import pytest

from exchange.records.positions import End, Position
from exchange.streams.api import History, ReadRun
from ordinal.history.audit import recent_runs
from ordinal.history.audit.recent_runs import RecentRuns
from tests.kit.records import read_run

STREAMS = ("orders", "other", "tape", "orders", "tape", "orders")
"""The stream of each run. A run has two records."""


class Log:
    """Notes where each reader starts."""

    def __init__(self) -> None:
        self.starts: list[int] = []

    def runs(self, _: str, first: Position, end: End, wants: Callable[[str], bool]) -> Iterator[ReadRun]:
        self.starts.append(first)
        for position, stream in zip(range(0, 12, 2), STREAMS, strict=True):
            if first <= position < end and wants(stream):
                yield read_run(stream, [b"a", b"b"][: end - position], position=Position(position))


@pytest.mark.parametrize(
    ("max_bytes", "read_end", "end", "positions", "start"),
    [
        (10_000, 12, 12, [0, 1, 6, 7, 10, 11], 12),
        (10_000, 8, 12, [0, 1, 6, 7, 10, 11], 8),
        (10_000, 12, 7, [0, 1, 6], 6),
        (500, 12, 12, [0, 1, 6, 7, 10, 11], 0),
    ],
    ids=["kept", "ahead", "within a run", "too far behind"],
)
def test_follower_gets_each_record_once(
    monkeypatch: pytest.MonkeyPatch, max_bytes: int, read_end: End, end: End, positions: list[int], start: int
) -> None:
    monkeypatch.setattr(recent_runs, "MAX_BYTES", max_bytes)
    log = Log()
    recent = RecentRuns(cast(History, log), "sym-1")
    list(recent.read(Position(0), read_end, "other".__ne__))
    followed = recent.follow(Position(0), end, "orders".__eq__)
    assert [record.position for run in followed for record in run.records()] == positions
    assert log.starts == [0, start]
