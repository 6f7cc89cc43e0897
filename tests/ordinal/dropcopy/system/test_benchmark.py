"""The ingestion benchmark, which raises unless each fill is booked once, and health fails until the resend ends."""

import pytest

from bench import ingestion
from bench.options import Options


@pytest.mark.long
@pytest.mark.usefixtures("postgres")
@pytest.mark.parametrize("messages", [4800, pytest.param(570_000, marks=pytest.mark.soak)])
def test_resend_books_each_fill_once_and_is_not_ready_until_it_ends(messages, scratch):
    (table,) = ingestion.measure(Options(rounds=1, scale=messages / ingestion.MESSAGES), scratch)
    print(*table.rows, sep="\n")
    assert table.columns == ["Measure", "SQLite", "PostgreSQL"]
    assert max(next(row[1:] for row in table.rows if row[0] == "Peak memory, MiB")) < 190
