"""A credit-checked participant in a running venue, from its deposit to its withdrawal."""

import asyncio
from itertools import count
from pathlib import Path

import pytest

from ordinal.client.ledger import connect
from tests.kit.configs import write_demo
from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.operations import admin
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S

CHECK_CRUX = ('name = "CRUX"\n', 'name = "CRUX"\ncredit_check = true\n')
INSUFFICIENT = "INSUFFICIENT_CREDIT: the order exceeds the participant's free funds"
NUMBERS = count(1)
SYM_3 = """
[partition.sym-3]
home = "sequencer"

[process.market-3]
runs = ["matcher:sym-3:a", "partitioner:sym-3:a", "clock:sym-3:a", "clearer:sym-3:a"]

[[instrument]]
symbol = "HOTL"
partition = "sym-3"
tick = "0.01"
lot = "1"
largest_order = 1000
"""


async def order(member: FixClient, terms: str) -> str:
    """Send an order and return its first report."""
    cl_ord_id = f"C{next(NUMBERS)}"
    await member.order(cl_ord_id, terms)
    return (await member.until(f"|11={cl_ord_id}|"))[-1]


async def order_after_restart(member: FixClient, terms: str) -> None:
    """Send an order until the ledger is back, and check that it is accepted."""
    async with asyncio.timeout(DEADLINE_S):
        while "CREDIT_UNAVAILABLE" in (report := await order(member, terms)):
            pass
    assert "|150=0|" in report


async def check_contract(venue: RunningVenue, crux: FixClient, bolt: FixClient) -> None:
    """CRUX sells a contract short within its line, and keeps the proceeds when it settles at 0."""
    terms = "--tick", "0.01", "--lot", "1", "--largest-order", "100", "--cash-settled", "--taker-fee", "1"
    venue.output("admin", "instrument", "add", "RAIN", *terms)
    assert venue.run("ledger", "deposit", "CRUX", "1", "RAIN").returncode == 1
    venue.output("admin", "participant", "change", "CRUX", "--set", "credit_lines.RAIN=10")
    await order(bolt, "buy 20 RAIN 0.40")
    assert "(required 11 RAIN, available 10 RAIN)" in await order(crux, "sell 11 RAIN 0.40")
    assert "|150=0|" in await order(crux, "sell 10 RAIN 0.40")
    for price, code in (("0", 0), ("0.00", 0), ("1", 2)):
        assert admin(venue, "instrument", "settle", "RAIN", "--price", price, "--confirm")[0] == code
    assert "|58=DELISTED" in (await bolt.until("|150=4|"))[-1]
    assert admin(venue, "instrument", "add", "RAIN", *terms)[0] == 2
    async with connect(venue.data / "run" / "ledger.ledger") as ledger, asyncio.timeout(DEADLINE_S):
        while True:
            balances = (await ledger.get_balances("CRUX")).balances
            if (balances["RAIN"].total, balances["USD"].total) == ("0", "903.96"):  # after the fee
                break
            await asyncio.sleep(0.05)
    venue.output("ledger", "withdraw", "CRUX", "3.96", "USD")


@pytest.mark.long
async def test_participant_trades_within_its_funds_and_withdraws_the_rest(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_demo(tmp_path, CHECK_CRUX, clearing=True)) as venue:
        crux, bolt = await venue.logged_on("CRUX-1"), await venue.logged_on("BOLT-1")
        assert "(required 10.00 USD, available 0.00 USD)" in await order(crux, "buy 1 ALFA 10.00")
        venue.output("ledger", "deposit", "CRUX", "1000", "USD")
        report = await order(crux, "buy 101 ALFA 10.00")
        assert values([report], 103) + values([report], 58) == [
            "3", f"{INSUFFICIENT} (required 1010.00 USD, available 1000.00 USD)",
        ]  # fmt: skip

        await order(bolt, "sell 200 ALFA 10.00")
        await crux.send(crux.frame("D", f"11=M|55=ALFA|54=1|60={utc_now()}|38=200|40=1|"))
        reports = await crux.until("|150=4|")
        assert (values(reports, 150), values(reports, 14)) == (["0", "F", "4"], ["0", "100", "100"])
        await order(bolt, "buy 100 ALFA 9.50")
        for name in ("clearing-a", "clearing-b", "matcher-a"):
            venue.kill(name)
        await order_after_restart(crux, "sell 100 ALFA 9.50")

    with running_venue(tmp_path / "data", write_demo(tmp_path, CHECK_CRUX, append=SYM_3, clearing=True)) as venue:
        crux, bolt = await venue.logged_on("CRUX-1"), await venue.logged_on("BOLT-1")
        await order_after_restart(crux, "buy 90 HOTL 10.00")  # needs the proceeds

        refused = venue.run("ledger", "withdraw", "CRUX", "51", "USD")
        assert (refused.returncode, "1.00 USD too low; cancel open orders" in refused.stdout + refused.stderr) == (
            1,
            True,
        )
        venue.output("ledger", "withdraw", "CRUX", "50", "USD")
        assert venue.output("ledger", "balance", "CRUX").splitlines()[-1].split()[:5] == [
            "USD", "900.00", "0.00", "900.00", "0.00",
        ]  # fmt: skip
        await check_contract(venue, crux, bolt)

        add = ("participant", "add", "DUNE", "--user-partition", "user-1")
        assert admin(venue, *add, "--credit-check")[0] == 0
        assert admin(venue, *add)[0] == 2
        async with connect(venue.data / "run" / "ledger.ledger") as ledger:
            alerts = (await ledger.list_alerts()).items
            assert {alert.account for transaction in alerts for alert in transaction.alerts} == {"BOLT"}
        for member in (crux, bolt):
            await member.log_off()
    assert "sym-3 credit: " in venue.output("audit")
