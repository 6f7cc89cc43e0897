"""A short run of the fairness benchmark: a flood is rejected, and no order of another member is."""

from pathlib import Path

import pytest

from bench import fairness
from bench.options import Options


@pytest.mark.long
def test_only_the_offender_is_rejected(tmp_path: Path) -> None:
    behaviour = "Floods cancels of unknown orders"  # unlike THROTTLED, its reject does not need a fast machine
    (table,) = fairness.measure(Options(scale=0.3), tmp_path, [behaviour])
    figures = dict(zip(table.columns, *table.rows, strict=True))
    assert (figures["Others' rejects"], figures["Its main reject"]) == ("0", "UNKNOWN_ORDER")
