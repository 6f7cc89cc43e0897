"""A small run of the ingestion benchmark, which raises unless each fill is booked exactly once."""

import pytest

from bench import ingestion
from bench.options import Options


@pytest.mark.long
@pytest.mark.usefixtures("postgres")
def test_resend_books_each_fill_once(tmp_path):
    (table,) = ingestion.measure(Options(rounds=1, scale=0.08), tmp_path)
    assert table.columns == ["Measure", "SQLite", "PostgreSQL"]
    assert max(next(row[1:] for row in table.rows if row[0] == "Peak memory, MiB")) < 190
