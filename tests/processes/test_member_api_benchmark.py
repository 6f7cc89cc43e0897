"""A short run of the member API's benchmark."""

from pathlib import Path

import pytest

from bench import member_api


@pytest.mark.long
def test_members_trade_beside_one_that_never_reads(tmp_path: Path) -> None:
    result = member_api.measure(tmp_path, members=11, orders=50, unread_orders=2_000)
    assert [table.row_count for table in member_api.tables(result)] == [2, 6]
