"""A short run of the payout benchmark."""

from pathlib import Path

import pytest

from bench.ledger import payouts
from bench.options import Options


@pytest.mark.long
@pytest.mark.soak
def test_members_with_budgets_are_paid(tmp_path: Path) -> None:
    assert [len(table.rows) for table in payouts.measure(Options(rounds=1, scale=0.02), tmp_path)] == [2]
