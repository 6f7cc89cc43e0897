"""Short runs of the benchmarks of floods: a flood is rejected, and no order of another member is."""

from pathlib import Path

import pytest

from bench import fairness, floods, runaway, waits
from bench.options import Options


@pytest.mark.long
@pytest.mark.soak
def test_only_the_offender_is_rejected(tmp_path: Path) -> None:
    behaviour = "Floods cancels of unknown orders"  # unlike THROTTLED, its reject does not need a fast machine
    (table,) = fairness.measure(Options(scale=0.3), tmp_path, [behaviour])
    figures = dict(zip(table.columns, *table.rows, strict=True))
    assert (figures["Others' rejects"], figures["Its main reject"]) == ("0", "UNKNOWN_ORDER")


@pytest.mark.long
@pytest.mark.soak
def test_halt_cancel_order_and_health_succeed_beside_http_floods(tmp_path: Path) -> None:
    forms = ["One-byte chunks", "Empty WebSocket fragments"]
    (table,) = floods.measure(Options(scale=0.5), tmp_path, forms, [("single", False)])
    assert [row[0] for row in table.rows] == forms
    assert '"event": "busy peer slowed down", "peer": "127.0.0.1"' in (tmp_path / "flood-0" / "data.log").read_text()


@pytest.mark.long
@pytest.mark.soak
def test_lists_and_logons_succeed_under_full_order_flow(tmp_path: Path) -> None:
    (table,) = waits.measure(Options(scale=0.2), tmp_path)
    assert [row[0] for row in table.rows] == ["None", "Full"]


@pytest.mark.long
@pytest.mark.soak
def test_kill_switch_stops_a_runaway_bot(tmp_path: Path) -> None:
    (table,) = runaway.measure(Options(scale=0.2), tmp_path, ["single"])
    assert [row[0] for row in table.rows] == ["single"]
