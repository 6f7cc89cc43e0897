"""A small run of the ingestion benchmark."""

import pytest

from bench import ingestion
from bench.latency.options import Options


@pytest.mark.long
@pytest.mark.usefixtures("postgres")
def test_resend_books_each_fill_once(tmp_path):
    results = ingestion.measure(Options("", [], [], [], 1), tmp_path, messages=5000, history_rows=(2000,))
    for result in results.values():
        faults = ("fills missing", "fills booked twice", "net positions changed by duplicates")
        assert [result["resend"][name] for name in faults] == [0, 0, 0]
        assert result["resend"]["peak RSS, MB"] < 200
    assert [table.row_count for table in ingestion.tables(results)] == [8, 4]
