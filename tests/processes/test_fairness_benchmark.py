"""A short run of the fairness benchmark: the default limits stop a mass status flood, and reject no other member."""

from pathlib import Path

import pytest

from bench import fairness


@pytest.mark.long
def test_only_the_offender_is_rejected(tmp_path: Path) -> None:
    result = fairness.measure(tmp_path, ["mass status flood"], seconds=3)
    assert result["mass status flood"]["rejected"] == 0
    assert list(result["mass status flood"]["offender_rejects"]) == ["THROTTLED"]
    assert [table.row_count for table in fairness.tables(result)] == [1]
