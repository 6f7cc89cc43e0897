"""A small old venue beside a young one. Only counts are compared, because times vary."""

from pathlib import Path

import pytest

from bench.age import comparison, queries
from bench.age.generator import DIMENSIONS, Age, generate
from bench.age.trading import generate_trading
from bench.options import Options
from tests.kit.fake_clock import needs_libfaketime
from tests.kit.macos import needs_linux
from tests.kit.program import forked_commands, ordinal

pytestmark = [needs_libfaketime, needs_linux]
OLD = Age(days=100, segments=500, members=10, layout="single")
SEARCH_INDEXES = 20
"""Two binary searches among the old venue's segments. A cost for each day or each segment is far higher."""
ORDERS_PER_DAY = 2_000
SEARCH_RECORDS = 4 * ORDERS_PER_DAY
"""Allowed beyond twice the young venue's count, for binary searches. Reading all days takes five times that count."""


@pytest.mark.long
@pytest.mark.soak
async def test_no_event_loads_an_index_for_each_day_or_segment(tmp_path: Path) -> None:
    async def measure(name: str, age: Age) -> dict[str, int]:
        # A backup does not read through the sequencer, which counts the indexes. The next test covers it.
        events = [event for event in comparison.EVENTS if event is not comparison.back_up]
        costs = await comparison.measure_events(await generate(tmp_path / name, age), events)
        return {event: cost.indexes_loaded for event, cost in costs.items()}

    young, old = await measure("young", OLD.young), await measure("old", OLD)
    assert young["A start"] > 0
    assert {event: count for event, count in old.items() if count > young[event] + SEARCH_INDEXES} == {}
    audit = ordinal("audit", str(tmp_path / "old/venue.toml"), "--data", str(tmp_path / "old/data"))
    assert audit.returncode == 0, audit.stdout + audit.stderr


@pytest.mark.long
@pytest.mark.soak
async def test_no_query_reads_the_records_of_every_day(tmp_path: Path) -> None:
    probe_dir = queries.install_probe(tmp_path / "probe")

    async def measure(days: int) -> dict[str, int]:
        traded = await generate_trading(tmp_path / str(days), days, ORDERS_PER_DAY)
        return {query: cost.records for query, cost in (await queries.measure_queries(traded, probe_dir)).items()}

    with forked_commands(probe_dir):
        young, old = await measure(days=1), await measure(days=5)
    assert young["Export of the first day"] > ORDERS_PER_DAY
    grown = {query: (young[query], count) for query, count in old.items() if count > 2 * young[query] + SEARCH_RECORDS}
    assert grown == {}


@pytest.mark.soak
@pytest.mark.parametrize("dimension", DIMENSIONS)
def test_each_dimension_restarts_its_replicas_without_a_reject(tmp_path: Path, dimension: str) -> None:
    (table,) = comparison.measure(Options(scale=0.1, dimensions=(dimension,)), tmp_path)
    assert table.rows[0][0] == "A start"
