"""A small run of the benchmark for many cores, which raises if a report or a drop copy is missing."""

from pathlib import Path

import pytest

from bench import cores
from bench.options import Options


@pytest.mark.long
@pytest.mark.soak
def test_small_run_measures_each_kind_of_process(tmp_path: Path) -> None:
    (table,) = cores.measure(Options(rounds=1, scale=0.02), tmp_path)
    assert table.columns == ["Measure", "standard", "parallel, 1 partition", "parallel, 4 partitions"]
    empty = [
        (row[0], column) for row in table.rows for column, cell in zip(table.columns, row, strict=True) if not cell
    ]
    assert empty == [("Busiest transactor process, CPU µs per order", "standard")]
