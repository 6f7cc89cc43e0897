"""A venue from `ordinal init`, with no further settings, guards its members' orders."""

import tomllib
from contextlib import suppress
from datetime import timedelta

import pytest

from ordinal import ApiError, Client
from ordinal.cli.app import run_command
from tests.golden.releases.sandbox_sample import running_sandbox
from tests.kit.configs import replace_once
from tests.kit.fake_clock import FakeClock, needs_libfaketime
from tests.kit.fix_client import utc_now, values
from tests.kit.joining import format_url
from tests.kit.running_venue import running_venue
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.long


async def send(client, name, terms, symbol="BTC/USD"):
    await client.send(client.frame("D", f"11={name}|55={symbol}|60={utc_now()}|{terms}|"))


async def test_orders_are_guarded(tmp_path):
    assert run_command(["init", str(tmp_path)]) == 0
    config = tmp_path / "venue.toml"
    config.write_text(replace_once(config.read_text(), ("# layout =", "layout =")) + "[partition.sym-2]\n")
    passwords = tomllib.loads((tmp_path / "passwords.toml").read_text())["passwords"]
    with running_venue(tmp_path / "data/venue", config) as venue:
        acme, bolt = [await venue.logged_on(name, passwords[name]) for name in ("ACME-1", "BOLT-1")]
        await acme.order("OFFER", "sell 2 BTC/USD 60000")
        await acme.order("OWN", "buy 1 BTC/USD 60000")
        assert values(await acme.until("|58=SELF_TRADE"), 11)[-1] == "OWN"
        await bolt.order("BID", "buy 1 BTC/USD 60000")
        await bolt.until("|150=F|")

        venue.output("admin", "instrument", "halt", "BTC/USD")
        venue.output("admin", "instrument", "change", "BTC/USD", "--set", "tick=0.50", "--set", "partition=sym-2")
        venue.output("admin", "instrument", "resume", "BTC/USD")
        await bolt.order("ABSURD", "buy 1 BTC/USD 0.50")
        await bolt.until("|150=0|")
        await send(acme, "MARKET", "54=2|38=1|40=1")
        assert values(await acme.until("|58=MARKET_REMAINDER"), 14)[-1] == "0"

        await acme.order("MISTYPED", "sell 1 BTC/USD 600.00")
        await acme.until("|11=MISTYPED|")
        await bolt.order("TAKER", "buy 1 BTC/USD 60000")
        await bolt.until("|11=TAKER|")
        await acme.cancel("UNDO", "MISTYPED", "sell", "BTC/USD")
        assert values(await acme.until("|11=UNDO|"), 150) == ["4"]

        venue.output("admin", "instrument", "add", "BTC", "--tick", "1", "--lot", "1", "--largest-order", "9")
        await send(bolt, "YEN", "54=1|38=1|40=2|44=100|15=JPY", "BTC")
        assert values(await bolt.until("|11=YEN|"), 58)[-1].endswith("(Currency(15)=JPY; omit it or send USD)")


@needs_libfaketime
def test_midnight_ends_no_order_in_a_sandbox(tmp_path):
    (tmp_path / "rules.toml").write_text('[[rule]]\nsteps = ["accept"]\n')
    clock = FakeClock(tmp_path)
    with clock.installed(), running_sandbox(tmp_path, tmp_path) as sandbox, Client(format_url(sandbox), "BOT") as bot:

        def enter_order():
            """Return the time of a new order. The venue rejects orders until it has accepted the new time."""
            with suppress(ApiError):
                return bot.buy("ALFA", 1, 9).time
            return first.time

        first = bot.buy("ALFA", 1, 10)
        clock.set_shift(timedelta(days=1))
        later = first.time + timedelta(hours=23)
        wait_until(enter_order, lambda time: time > later)
        assert bot.get_order(first.order_id).status == "new"
