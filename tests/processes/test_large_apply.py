"""Listing many instruments at once costs the trading members no order, with the default limits."""

import asyncio
from pathlib import Path

import pytest

from ordinal.client import Apply, connect_admin
from tests.kit.configs import write_demo
from tests.kit.load.client import LoadClient
from tests.kit.load.fix_text import PASSWORD
from tests.kit.load.order_program import seeded_program
from tests.kit.load.report_check import check_run
from tests.kit.running_venue import running_venue
from tests.kit.waiting import DEADLINE_S

TRADERS = ("ACME-1", "BOLT-1")
RATE = 200
KEYS = {"tick": "0.01", "lot": "1", "largest_order": 1000}
INSTRUMENTS = [{"symbol": f"S{number}", "partition": f"sym-{1 + number % 2}", **KEYS} for number in range(500)]


@pytest.mark.long
async def test_apply_rejects_no_order(tmp_path: Path) -> None:
    config = write_demo(tmp_path, append="\n[limits]\ntick_interval_ms = 1000\n", clearing=True, market_data=True)
    program = seeded_program(3 * RATE, len(TRADERS))
    with running_venue(tmp_path / "data", config) as venue:
        pids = venue.pids()
        async with connect_admin(f"http://{venue.host}:{venue.http_port}", "demo") as admin:
            for comp_id in TRADERS:
                await admin.change_password(comp_id, PASSWORD)
            client = await LoadClient.connect(venue.host, venue.order_entry_port, TRADERS, allows_stalls=True)
            try:
                client.load(program, 0)
                trading = client.run_rate(program.turns, RATE, DEADLINE_S)
                await asyncio.gather(trading, admin.apply(Apply(instrument=INSTRUMENTS)))
            finally:
                await client.close()
        assert check_run(client, program).rejected == 0
        assert venue.pids() == pids
