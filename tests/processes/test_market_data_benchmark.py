"""A small run of the market data benchmark, which raises if a book is wrong or a trade is missing."""

from pathlib import Path

import pytest

from bench import market_data
from bench.options import Options


@pytest.mark.long
def test_subscribers_have_correct_books_under_load(tmp_path: Path) -> None:
    (table,) = market_data.measure(Options(rounds=1, scale=0.1), tmp_path)
    assert [row[0] for row in table.rows[2:]] == ["Trade to subscriber, FIX", "Trade to subscriber, WebSocket"]
