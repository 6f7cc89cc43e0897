"""The `ledger` role: its config, permissions and failover between two processes."""

import json
from pathlib import Path

import pytest

from ordinal.api.ledger.operations import Deposit, OpenAccount
from ordinal.client.ledger import connect
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import access_table
from ordinal.errors import UsageError
from tests.kit.configs import LEDGER, demo_venue, write_demo
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import until_equal

SECOND_LEDGER = '\n[process.ledger-2]\nruns = ["ledger"]\nledger_port = 9001\n'


def test_the_role_needs_a_clearing_partition(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"process\.ledger-2\.runs: ledger needs a clearing partition"):
        load_venue(write_demo(tmp_path, append=SECOND_LEDGER))


def test_the_service_writes_only_its_own_stream() -> None:
    rows = [row for row in access_table(demo_venue(clearing=True)) if row.process == "ledger"]
    assert [(row.partition, row.reads, row.writes) for row in rows] == [
        ("clearing", ("transactions",), ("operations/ledger",)),
        ("command", ("checkpoints/transactor/clearing/*", "venue"), ()),
        ("state", ("transactor/clearing/*",), ()),
    ]


def has_restarted(venue: RunningVenue) -> bool:
    process = venue.children()["ledger"]
    return (process.deaths, process.state) == (1, "running")


@pytest.mark.long
async def test_a_retry_fails_over_to_a_second_service(tmp_path: Path) -> None:
    config = tmp_path / "ledger.toml"
    config.write_text(LEDGER.read_text().replace('credentials = "', f'credentials = "{LEDGER.parent}/') + SECOND_LEDGER)
    deposit = Deposit(account="alice", asset="USD", amount="1.50")
    with running_venue(tmp_path / "data", config) as venue:
        assert f"  ledger           http://127.0.0.1:{venue.port_base + 70}\n" in venue.printed
        async with connect(venue.data / "run" / "ledger.ledger") as ledger:
            await ledger.submit(OpenAccount(account="alice"))
            first = await ledger.submit(deposit, "d-1")
        venue.kill("ledger")
        async with connect(venue.data / "run" / "ledger-2.ledger") as ledger:
            retry = await ledger.submit(deposit, "d-1")
        assert (retry.transaction, retry.status, retry.duplicate) == (first.transaction, "ok", True)
        await until_equal(lambda: has_restarted(venue), True)
        venue.wait_until_healthy()
        indexes = dict.fromkeys(("compute", "commit", "snapshot"), first.transaction + 1)
        assert [row["indexes"] for row in json.loads(venue.output("status", "--json"))["ledgers"]] == [indexes] * 2
        sample = 'ordinal_ledger_transactions_total{process="ledger-2",status="duplicate"} 1.0'
        await until_equal(lambda: sample in venue.http("/metrics")[1], True)
        with venue.paused("ledger"):
            done = ordinal("ledger", str(config), "freeze", "alice", "--data", str(venue.data))
        assert (done.returncode, done.stderr) == (0, "")
