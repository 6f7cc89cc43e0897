"""Small runs of the market data benchmarks, which raise if a book is wrong or a trade is missing."""

from pathlib import Path

import pytest

from bench import market_data, quiet_market
from bench.options import Options


@pytest.mark.long
@pytest.mark.soak
def test_subscribers_have_correct_books_under_load(tmp_path: Path) -> None:
    tables = market_data.measure(Options(rates=(500,), rounds=1, scale=0.05), tmp_path)
    assert [table.columns[1] for table in tables] == ["standard"] * 3 + ["cluster"] * 3
    assert [row[0] for row in tables[0].rows[2:]] == [
        "500 requests/s, 10 subscribers, FIX",
        "500 requests/s, 10 subscribers, WebSocket",
    ]


@pytest.mark.long
@pytest.mark.soak
def test_each_order_on_a_quiet_market_has_a_report_and_both_updates(tmp_path: Path) -> None:
    table, worst = quiet_market.measure(Options(targets=("single",), rounds=1, scale=0.1), tmp_path)
    assert (table.columns, len(table.rows)) == (["Measure", "single"], 6)
    assert worst.rows == table.rows
