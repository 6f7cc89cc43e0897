"""A short run of the benchmark of consumers."""

from pathlib import Path

import pytest

from bench import consumers
from bench.options import Options


@pytest.mark.long
@pytest.mark.soak
def test_halts_and_orders_succeed_beside_readers(tmp_path: Path) -> None:
    (table,) = consumers.measure(Options(scale=0.1), tmp_path, ["single"])
    assert [(readers, rate is not None) for readers, rate, *_ in table.rows] == [
        ("0", False),
        ("1", True),
        ("10", True),
    ]
