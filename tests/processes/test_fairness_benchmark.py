"""A short run of the fairness benchmark: the default limits stop a mass status flood, and reject no other member."""

from pathlib import Path

import pytest

from bench import fairness
from bench.options import Options


@pytest.mark.long
def test_only_the_offender_is_rejected(tmp_path: Path) -> None:
    behaviour = "Floods mass status requests for its maximum of open orders"
    (table,) = fairness.measure(Options(scale=0.3), tmp_path, [behaviour])
    figures = dict(zip(table.columns, *table.rows, strict=True))
    assert (figures["Others' rejects"], figures["Its main reject"]) == ("0", "THROTTLED")
