"""A short run of the member API's benchmark."""

from pathlib import Path

import pytest

from bench import member_api
from bench.options import Options


@pytest.mark.long
@pytest.mark.soak
def test_members_trade_beside_one_that_never_reads(tmp_path: Path) -> None:
    assert [len(table.rows) for table in member_api.measure(Options(scale=0.05), tmp_path)] == [2, 2, 3]
