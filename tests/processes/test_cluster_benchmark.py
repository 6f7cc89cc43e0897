"""Small runs of the cluster's benchmarks, which raise if a report is missing or trading does not resume."""

from pathlib import Path

import pytest

from bench.cluster import comparison, failover, scale
from bench.options import Options

SMALL = Options(rounds=1, scale=0.02)


@pytest.mark.long
@pytest.mark.soak
def test_small_run_compares_the_engines(tmp_path: Path) -> None:
    assert [len(table.rows) for table in comparison.measure(SMALL, tmp_path)] == [11, 3, 6]


@pytest.mark.long
@pytest.mark.soak
def test_trading_resumes_after_a_leader_is_killed(tmp_path: Path) -> None:
    (table,) = failover.measure(SMALL, tmp_path)
    ((_, led, _),) = table.rows
    assert "sym-1" in led


@pytest.mark.long
@pytest.mark.soak
def test_small_run_counts_the_work_of_three_and_six_nodes(tmp_path: Path) -> None:
    tables = scale.measure(SMALL, tmp_path)
    assert [len(table.rows) for table in tables] == [29, 29, 29, 25, 36, 31]
    assert all(few > 0 and many > 0 for _, few, many, _ in tables[-1].rows[:7])
    cpu_times = [row for table in tables for row in table.rows if row[0].endswith("CPU µs")]
    assert [label for label, few, many, _ in cpu_times if few <= 0 or many <= 0] == []
