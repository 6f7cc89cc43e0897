"""Clearing in a running venue: earlier trades, outages, operator commands and the inspection tools."""

import asyncio
from pathlib import Path

import pytest

from exchange.records.ledger.transactions import AlertReason
from exchange.streams.retention import REMOVE
from ordinal.admin.maintenance.activation import check_input_retained
from ordinal.api.ledger.operations import CallFunction, Chain, RegisterFunction
from ordinal.client.ledger import connect
from ordinal.errors import CheckFailedError
from tests.exchange.ledger.functions.modules import OK, build_module, call
from tests.exchange.streams.local.storage import sealed_log
from tests.kit.configs import LEDGER, demo_venue, write_demo
from tests.kit.fix_client import trade_once
from tests.kit.operations import admin, administer, apply, run_admin
from tests.kit.program import checkout
from tests.kit.running_venue import RunningVenue, read_totals, read_transactions, running_venue
from tests.kit.waiting import until_equal

SECOND_SEQUENCER = """
[process.sequencer-2]
runs = ["sequencer"]

[process.auditor-1]
runs = ["auditor:sym-1", "auditor:clearing"]
"""
SUSPENDED = (
    "the orders of ECHO are rejected, because a record about their credit was quarantined: "
    "ordinal admin {0.config} reset-budgets ECHO --data {0.data}"
)


@pytest.mark.long
async def test_ledger_added_by_a_restart_clears_earlier_and_later_trades(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_demo(tmp_path, layout="single")) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await trade_once(acme, bolt, 1, "ALFA")
        for member in (acme, bolt):
            await member.log_off()
    with running_venue(
        tmp_path / "data", write_demo(tmp_path, ("scale = 2", "scale = 4"), clearing=True, layout="single")
    ) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        add = ("instrument", "add", "X/EUR", "--partition", "sym-2", "--tick", "0.01", "--largest-order", "9999")
        problem = "3 decimals are finer than asset ALFA; allowed: at most 0, the scale of the asset"
        assert admin(venue, *add, "--lot", "0.001", "--base", "ALFA") == (2, f"instrument[X/EUR].lot: {problem}\n")
        assert admin(venue, *add, "--lot", "0.001", "--base", "X", "--quote", "EUR")[0] == 0
        await trade_once(bolt, acme, 2, "X/EUR")
        await until_equal(lambda: read_totals(venue), {"ALFA": -1, "USD": 99_000, "X": 1_000, "EUR": -990})
        for member in (acme, bolt):
            await member.log_off()
    booked = [transaction for transaction in read_transactions(venue) if transaction.entries][-1]
    trace = venue.output("trace", f"sym-2-{booked.operation.cause}")
    assert [row.split()[-2:] for row in trace.splitlines() if row.startswith("clearing")] == [
        [f"id={booked.id}", "status=OK"]
    ]


@pytest.mark.long
async def test_trading_continues_while_clearing_is_down(tmp_path: Path) -> None:
    moved = ('[partition.clearing]\nhome = "sequencer"', '[partition.clearing]\nhome = "sequencer-2"')
    with running_venue(tmp_path / "data", write_demo(tmp_path, moved, append=SECOND_SEQUENCER, clearing=True)) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        venue.wait_until_healthy()
        with venue.paused("clearing-a", "clearing-b"):
            await trade_once(acme, bolt, 1, "ALFA")
            await until_equal(lambda: count_disconnected_transactors(venue), 2)
            assert (venue.health()["status"], read_totals(venue)) == ("degraded", {})
        venue.kill("sequencer-2")
        await trade_once(acme, bolt, 2, "GAMA")
        await until_equal(lambda: read_totals(venue), {"ALFA": -1, "GAMA": -1, "USD": 1_980})
        assert "clearing trades/sym-2: 3 records match the replay of sym-2\n" in venue.output("audit")
        venue.wait_until_healthy()  # the auditor has found no difference
        metrics = venue.http("/metrics")[1]
        assert 'ordinal_decoder_position{decoder="transactor",partition="clearing",tag="b"}' in metrics
        for member in (acme, bolt):
            await member.log_off()


def count_disconnected_transactors(venue: RunningVenue) -> int:
    checks = venue.health()["checks"]
    return sum(check["name"].startswith("transactor") and not check["connected"] for check in checks)


@pytest.mark.long
async def test_ledger_runs_without_a_market(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", LEDGER) as venue:
        venue.wait_until_healthy()
        assert "transactor" in venue.output("status", "--all")
        assert "asset=BTC scale=8" in venue.output("tail", "clearing", "--stream", "transactions")
        assert f"clearing transactions: {len(read_transactions(venue))} records match" in venue.output("audit")
        assert apply(venue) == (0, "nothing to change: the venue already matches\n")
        with venue.paused("clearing-a", "clearing-b"):
            await until_equal(lambda: venue.health()["status"], "failed")


@pytest.mark.soak
async def test_long_batch_does_not_get_the_transactors_killed(tmp_path: Path) -> None:
    limits = "\n[limits]\nhang_timeout_s = 3\nledger_timeout_ms = 60000\n"
    slow = build_module(f"(drop {call('get_state', -1, -1, 0)})" * 128 + OK)
    with running_venue(tmp_path / "data", write_demo(tmp_path, append=limits, clearing=True)) as venue:
        async with connect(venue.ledger_url, "demo", timeout_s=60) as ledger:
            await ledger.submit(RegisterFunction("f", slow))
            batch = [Chain((CallFunction("f"),) * 30)] * 333  # just below ledger_batch_operations
            results = await asyncio.gather(*(ledger.submit_batch(batch) for _ in range(3)))
        assert {outcome.status for outcomes in results for outcome in outcomes} == {"ok"}
        venue.assert_no_events("process killed")


@pytest.mark.soak
@pytest.mark.parametrize(
    ("decoder", "file"),
    [
        ("clearer", "exchange/partitioners/clearing_partitioner.py"),
        ("transactor", "exchange/ledger/transactor/transactor.py"),
    ],
)
async def test_quarantined_trade_raises_an_alert(tmp_path: Path, decoder: str, file: str) -> None:
    """The trades precede the ledger, and the BETA trade crashes the decoder. A new version then takes over."""
    with running_venue(tmp_path / "data") as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await trade_once(acme, bolt, 1, "BETA")
        await trade_once(acme, bolt, 2, "ALFA")
    crashing = """    def apply(self, *record):
        assert not all(name in record[-1] for name in (b"BETA", b"ACME", b"BOLT"))
        return self.apply_unchecked(*record)

    def apply_unchecked("""
    sources = checkout(tmp_path / "crashing", (file, "    def apply(", crashing))
    config = write_demo(tmp_path, clearing=True, market_data=True, layout="standard")
    with running_venue(tmp_path / "data", config, sources) as venue:
        await until_equal(lambda: len(venue.poll_events("decoder crashed")), 2)
        crash = venue.wait_for_events("decoder crashed")[0]
        target = (crash["partition"], str(crash["position"]), "--decoder", decoder)
        code, printed = admin(venue, "quarantine", *target, "--why", "crashes")
        assert code == 0, printed
        await until_equal(lambda: read_totals(venue), {"ALFA": -1, "USD": 990})
        source = sources / file
        source.write_text(source.read_text().replace("\nVERSION = ", "\nVERSION = 99 or "))
        activate = ("activate", decoder, crash["partition"], "--version", "99", "--why", "release")
        done = run_admin(venue, *activate, sources=sources)
        assert done.returncode == 0, done.stderr
    reasons = [alert.reason for transaction in read_transactions(venue) for alert in transaction.details.alerts]
    assert reasons.count(AlertReason.NOT_BOOKED) == 1
    venue.output("audit")


@pytest.mark.long
@pytest.mark.parametrize(("decoder", "file"), [("risk", "ledger/risk.py"), ("matcher", "matching/matcher.py")])
async def test_quarantined_grant_suspends_its_member_until_a_reset(tmp_path: Path, decoder: str, file: str) -> None:
    """The first grant for ECHO crashes the decoder. Its amount is the order's 9.90 USD and half of the other funds."""
    crashing = """    def apply(self, *record):
        assert record[1] not in ("credit", "transactions") or b"ECHO" not in record[-1] or b"5495000" not in record[-1]
        return self.apply_unchecked(*record)

    def apply_unchecked("""
    sources = checkout(tmp_path / "crashing", (f"exchange/{file}", "    def apply(", crashing))
    with running_venue(tmp_path / "data", write_demo(tmp_path, clearing=True, layout="single"), sources) as venue:
        administer(venue, "participant", "add", "ECHO", "--credit-check")
        administer(venue, "session", "add", "ECHO-1", "--participant", "ECHO", stdin="password-of-echo\n")
        venue.output("ledger", "deposit", "ECHO", "100", "USD")
        echo = await venue.logged_on("ECHO-1", "password-of-echo")

        async def buy(cl_ord_id: str, lots: int) -> str:
            await echo.order(cl_ord_id, f"buy {lots} ALFA 9.90")
            return (await echo.until(f"|11={cl_ord_id}|"))[-1]

        await echo.order("A", "buy 1 ALFA 9.90")
        crash = venue.wait_for_events("decoder crashed")[0]
        target = crash["partition"], str(crash["position"]), "--decoder", decoder
        printed = administer(venue, "quarantine", *target, "--why", "crashes")
        remedy = f"ordinal admin {venue.config} reset-budgets ECHO --data {venue.data}"
        assert printed.endswith(f"ECHO is suspended until: {remedy}\n")
        await until_equal(lambda: list(filter(None, venue.reasons().values())), [SUSPENDED.format(venue)])
        assert venue.health()["status"] == "degraded"
        assert "the budgets are suspended" in await buy("B", 1)

        assert admin(venue, "reset-budgets", "ECHO") == (
            0,
            "budgets of ECHO reset: sym-1 position N, sym-2 position N\n",
        )
        assert "|150=0|" in await buy("C", 10)
        assert "required 9.90 USD, available 1.00 USD" in await buy("D", 1)
        venue.wait_until_healthy()


async def test_new_decoder_is_not_activated_if_its_input_was_removed(tmp_path: Path) -> None:
    await sealed_log.write(tmp_path)
    check_input_retained(demo_venue(clearing=True), tmp_path)
    await sealed_log.retain(tmp_path, REMOVE, sealed_log.SEALED)
    with pytest.raises(CheckFailedError, match=r"must read sym-1 from position 0, but .*segment-00000001\.archive"):
        check_input_retained(demo_venue(clearing=True), tmp_path)
