"""A restored venue waits for its operator, with real processes."""

import json
import shutil
import time
from pathlib import Path

import pytest

from tests.kit.configs import DISTANT_DAY_END, write_cluster, write_demo
from tests.kit.guide import Guide
from tests.kit.operations import admin, administer
from tests.kit.running_venue import RunningVenue, call, read_totals, running_venue
from tests.kit.waiting import until_equal

pytestmark = pytest.mark.long

RAIN = '[[instrument]]\nsymbol = "RAIN"\ntick = "0.01"\nlot = "1"\nlargest_order = 9\ncash_settled = true\n'


def withdraw(venue: RunningVenue, token: str) -> tuple[int, str]:
    operation = {"type": "withdrawal", "account": "ACME", "asset": "USD", "amount": "1"}
    status, reply = call(f"{venue.ledger_url}/v1/operations", token, {"operation": operation})
    return status, reply.get("code", "")


async def check_members(venue: RunningVenue) -> None:
    acme = await venue.logged_on("ACME-1")
    await acme.until("|148=SAFE_MODE|")
    await acme.order("early", "sell 1 ALFA 10.00")
    assert "|58=SAFE_MODE: " in (await acme.until("|11=early|"))[-1]
    acme.close()


def book_what_was_lost(venue: RunningVenue) -> None:
    """Follow the guide. Each command fails unless the earlier ones have funded it."""
    for command in "".join(Guide("docs/venue/after-a-restore.md").take("Book lost trades and operations")).splitlines():
        venue.output(*command.split()[1:])
    for account, expected in (("ACME", {"ALFA": "0", "USD": "0.00"}), ("BOLT", {"ALFA": "10", "USD": "0.00"})):
        _, reply = call(f"{venue.ledger_url}/v1/accounts/{account}/balances", "demo")
        assert {asset: it["total"] for asset, it in reply["balances"].items()} == expected


async def test_restore_brings_back_a_stolen_token_and_a_wrong_result_and_neither_does_harm(tmp_path: Path) -> None:
    config = write_demo(tmp_path, DISTANT_DAY_END, append=RAIN, clearing=True, layout="single")
    data, backup = tmp_path / "venue", tmp_path / "backup"
    with running_venue(data, config) as venue:
        stolen = json.loads(administer(venue, "token", "add", "bank", "--role", "administrator", "--json"))["secret"]
        administer(venue, "instrument", "settle", "RAIN", "--price", "1", "--after", "3", "--confirm")
        due_at = time.monotonic() + 3
        (await venue.logged_on("ACME-1")).close()  # a session gets no news from before its first Logon
    venue.output("backup", str(backup))
    shutil.rmtree(data)
    venue.output("restore", str(backup), "--why", "it burnt")
    await until_equal(lambda: time.monotonic() > due_at, True)

    with running_venue(data, config) as venue:
        for shown in ("SAFE MODE ", "it burnt", "bank (administrator)", "RAIN at 1, due at ", " closed\n"):
            assert shown in venue.printed
        assert withdraw(venue, stolen) == (409, "safe_mode")
        administer(venue, "instrument", "resume", "ALFA")
        await check_members(venue)
        book_what_was_lost(venue)
    with running_venue(data, config) as venue:  # it survives a restart
        await until_equal(lambda: [name for name, reason in venue.reasons().items() if reason], ["safe mode"])
        assert (venue.http("/health/ready")[0], venue.health()["status"]) == (200, "degraded")
        assert "\nordinal_safe_mode 1.0\n" in venue.http("/metrics")[1]
        assert [it["symbol"] for it in venue.report("status")["safe_mode"]["results"]] == ["RAIN"]
        code, output = admin(venue, "leave-safe-mode", "--url", "http://127.0.0.1:1")
        assert (code, "no token or HTTP route can end safe mode" in output) == (2, True)
        code, output = admin(venue, "leave-safe-mode")
        assert (code, output.startswith("RAIN: the announced result 1 has been due since ")) == (2, True)

        venue.output("ledger", "deposit", "ACME", "5", "USD")
        administer(venue, "instrument", "settle", "RAIN", "--price", "0", "--after", "1", "--confirm")
        assert "RAIN will be paid at 0 " in administer(venue, "leave-safe-mode", "--confirm")
        assert withdraw(venue, stolen) == (200, "")  # the operator has not revoked it
        await until_equal(lambda: [it["symbol"] for it in venue.poll_events("announced result paid")], ["RAIN"])
        acme = await venue.logged_on("ACME-1")
        await acme.until("|148=SAFE_MODE_ENDED|")
        await acme.order("beta", "sell 1 BETA 10.00")
        assert "HALTED" in (await acme.until("|11=beta|"))[-1]
        await acme.order("sell", "sell 1 ALFA 10.00")
        await acme.order("buy", "buy 1 ALFA 10.00")
        await acme.until("|150=F|")
        venue.wait_until_healthy()
        assert read_totals(venue)["USD"] == 400
    with running_venue(data, config, None, "--safe-mode") as venue:
        assert "started with --safe-mode" in venue.printed
        assert withdraw(venue, stolen) == (409, "safe_mode")
    venue.output("audit")


@pytest.mark.soak
async def test_cluster_that_is_started_in_safe_mode_trades_once_the_operator_has_left_it(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_cluster(tmp_path), None, "--safe-mode") as venue:
        assert "started with --safe-mode" in venue.printed
        assert withdraw(venue, "demo") == (409, "safe_mode")
        acme = await venue.logged_on("ACME-1")
        await acme.order("early", "sell 1 ALFA 10.00")
        assert "|58=SAFE_MODE: " in (await acme.until("|11=early|"))[-1]
        assert administer(venue, "leave-safe-mode").startswith("safe mode left; ")
        await acme.until("|148=SAFE_MODE_ENDED|")
        await acme.order("late", "sell 1 ALFA 10.00")
        assert "|150=0|" in (await acme.until("|11=late|"))[-1]
