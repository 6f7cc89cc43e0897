"""The latency benchmark's overload rule, and a small run, which raises if a report or a drop copy is missing."""

from dataclasses import replace
from pathlib import Path

import pytest

from bench import latency, rounds
from bench.options import Options
from bench.synced_store import make_synchronous
from tests.kit.load.report_check import ReportError
from tests.kit.quickfix_binding import needs_quickfix

MS = 1_000_000


@pytest.mark.parametrize(
    ("latencies_ms", "overloaded"),
    [
        pytest.param([200] * 1000, False, id="slow but steady"),
        pytest.param([min(number, 200) for number in range(1000)], False, id="rises, then steady"),
        pytest.param([1] * 900 + [400] * 100, False, id="one stall"),
        pytest.param([1300 - number for number in range(1000)], True, id="one late batch"),
        pytest.param([number // 5 for number in range(1000)], True, id="growing backlog"),
    ],
)
def test_overload_is_a_growing_or_large_backlog(latencies_ms: list[int], overloaded: bool) -> None:
    answers = [(due * MS, (due + ms) * MS) for due, ms in enumerate(latencies_ms)]
    assert rounds.is_overloaded(answers) == overloaded


def test_one_pause_decides_only_the_worst_round() -> None:
    samples = [ms * MS for ms in [1] * 99 + [3] + [2] * 90 + [500] * 10 + [4] * 99 + [7]]
    result = rounds.Rounds(delays=rounds.split_into_rounds(samples, 3))
    assert [result.describe_latency(share) for share in (0.5, 0.99)] == [2, 7]
    assert [result.describe_latency(share, max) for share in (0.5, 0.99)] == [4, 500]


@pytest.mark.long
@needs_quickfix
@pytest.mark.soak
def test_small_run_measures_the_venue_and_quickfix(tmp_path: Path) -> None:
    options = Options(targets=("standard", "quickfix"), rates=(200, 2_000), rounds=1, scale=0.02)
    tables = latency.measure(options, tmp_path)
    assert tables[0].columns == ["Measure", "standard", "QuickFIX"]
    assert [(len(table.rows), len(table.points)) for table in tables] == [(7, 0), (3, 4), (6, 0), (6, 0)]


SYNCED = Options(targets=("quickfix-synced",), rates=(2_000,), rounds=1, scale=0.02)


@pytest.mark.long
@pytest.mark.soak
@needs_quickfix
def test_quickfix_syncs_in_a_synchronous_directory(tmp_path: Path) -> None:
    if not make_synchronous(tmp_path):
        pytest.skip("chattr +S does not work in the temporary directory")
    assert latency.measure(SYNCED, tmp_path)[0].columns == ["Measure", "QuickFIX, synced"]


@pytest.mark.long
@pytest.mark.soak
@needs_quickfix
def test_a_store_that_is_not_synced_fails_the_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.targets.make_synchronous", lambda _: True)
    with pytest.raises(ReportError, match="has not synced each report"):
        latency.measure(replace(SYNCED, scale=0.5), tmp_path)
