"""A small run of the market data benchmark, which raises if a book is wrong or a trade is missing."""

from pathlib import Path

import pytest

from bench import market_data


@pytest.mark.long
def test_subscribers_have_correct_books_under_load(tmp_path: Path) -> None:
    result = market_data.measure(tmp_path, rounds=1, subscribers=5)
    assert [table.row_count for table in market_data.tables(result)] == [3, 2, 16, 3]
