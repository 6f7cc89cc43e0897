"""Pruning keeps every row that a consumer may still need."""

import pytest

from ordinal.dropcopy.consumers.retention import prune
from ordinal.dropcopy.database.log import read_log
from tests.ordinal.dropcopy.rig import append, ignore_progress, make_config, set_watermarks


@pytest.mark.parametrize(
    ("watermarks", "reporting", "before", "expected"),
    [
        ({"trades": 6}, None, 99, (5, 6, "the newest row")),
        ({"trades": 5, "other": 4}, None, 99, (3, 4, "the watermark of other")),
        ({"trades": 6}, None, 30, (2, 3, "the retention period")),
        ({}, None, 99, (0, 1, "the watermark of trades")),
        ({"trades": 6}, {"directory": "unused"}, 99, (0, 1, "the watermark of reporting")),
    ],
)
def test_prune_stops_at_the_first_limit(database, monkeypatch, watermarks, reporting, before, expected):
    monkeypatch.setattr("ordinal.dropcopy.consumers.retention.BATCH_ROWS", 2)
    for now in (10, 20, 30, 15, 40, 50):  # the clock steps back once
        append(database, b"35=0", now=now)
    set_watermarks(database, **watermarks)
    assert prune(database, make_config(reporting=reporting), before, ignore_progress) == expected
    with database.read() as connection:
        assert [row.position for row in read_log(connection, 1, 6)] == list(range(expected[1], 7))


def test_empty_log_can_be_pruned(database):
    assert prune(database, make_config(), 99, ignore_progress).rows == 0
