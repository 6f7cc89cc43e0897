"""A small run of the benchmark of booked orders, which raises if a trade is not booked."""

from pathlib import Path

import pytest

from bench import booking
from bench.options import Options
from exchange.hosting.engine import open_local_history
from exchange.records.ledger.transactions import decode_transaction


@pytest.mark.long
@pytest.mark.soak
def test_only_the_real_venue_has_fees_budgets_and_fractions(tmp_path: Path) -> None:
    (table,) = booking.measure(Options(targets=("single",), rounds=1, scale=0.02), tmp_path)
    assert table.columns == ["Measure", "Real venue", "Bare venue"]
    for name, is_real in (("singleRealvenue", True), ("singleBarevenue", False)):
        records = open_local_history(tmp_path / name / "data").stream_records("clearing", "transactions")
        trades = [it for record in records if (it := decode_transaction(record.payload)).trade_id]
        accounts = {entry.account for trade in trades for entry in trade.entries if entry.account.startswith("@")}
        effects = {type(effect).__name__ for trade in trades for effect in trade.details.effects}
        assert accounts | effects == ({"@fees", "@rounding", "BudgetChanged", "Remainder"} if is_real else set())
