"""A second `ordinal run` on the same data directory resumes with the same state."""

from pathlib import Path

import pytest

from tests.kit.configs import SINGLE, write_demo
from tests.kit.program import assert_audit_passes
from tests.kit.running_venue import running_venue
from tests.kit.stock_quickfix import StockClient

pytestmark = pytest.mark.long

DEMO = Path(__file__).parents[2] / "config" / "demo.toml"
RESTING = {11: "rest", 55: "GAMA", 54: "1", 38: "7", 40: "2", 44: "9.99", 59: "1"}


async def test_resting_order_survives_restart(scratch: Path) -> None:
    data = scratch / "data"
    with running_venue(data, SINGLE) as venue, StockClient(scratch, venue.order_entry_port, "ACME-1") as acme:
        acme.send("D", RESTING)
        accepted = acme.report()
    with (
        running_venue(data, SINGLE) as venue,
        StockClient(scratch, venue.order_entry_port, "ACME-1") as acme,
        StockClient(scratch, venue.order_entry_port, "BOLT-1") as bolt,
    ):
        bolt.send("D", {11: "hit", 55: "GAMA", 54: "2", 38: "3", 40: "2", 44: "9.99", 59: "3"})
        filled = acme.report()
        acme.send("D", RESTING)
        duplicate = acme.report()
        acme.send("F", {11: "cxl", 41: "rest", 55: "GAMA", 54: "1"})
        canceled = acme.report()
    assert_audit_passes(DEMO, data)
    assert (accepted[150], accepted[151], accepted[11]) == ("0", "7", "rest")
    assert (filled[37], filled[150], filled[39], filled[14], filled[151]) == (accepted[37], "F", "1", "3", "4")
    assert (duplicate[150], duplicate[103], duplicate[58].split(":")[0]) == ("8", "6", "DUPLICATE_CL_ORD_ID")
    assert (canceled[37], canceled[150], canceled[39], canceled[14], canceled[151]) == (
        accepted[37],
        "4",
        "4",
        "3",
        "0",
    )


async def test_sequencer_kill_in_second_run_restarts_no_other_process(scratch: Path) -> None:
    """A reader's position may be in an epoch of the first run, which must not force a rewind."""
    data = scratch / "data"
    # On a busy host, a restart could otherwise close the gate, which rejects the next order.
    config = write_demo(scratch, append="\n[limits]\nstall_timeout_ms = 120_000\n")
    with running_venue(data, config) as venue:
        venue.stop()
    with running_venue(data, config) as venue:
        before = await venue.processes()
        with StockClient(scratch, venue.order_entry_port, "ACME-1") as acme:
            for number in range(3):
                venue.kill("sequencer")
                acme.send("D", RESTING | {11: f"rest-{number}"})
                report = acme.report()
                assert (report[150], report[11]) == ("0", f"rest-{number}")
        after = await venue.processes()
    assert_audit_passes(config, data)
    assert {name for name, pid in after.items() if pid != before[name]} == {"sequencer"}
