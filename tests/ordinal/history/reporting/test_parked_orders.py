"""The tools follow an order that waits for funds, and so gets its first report under a later cause."""

import json
from pathlib import Path

from exchange.hosting.engine import open_local_history
from exchange.records.amounts import pack_amount, to_exact
from exchange.records.codec import encode
from exchange.records.trading import operator_commands
from exchange.records.trading.credit import CREDIT, GrantBudget
from exchange.records.trading.operator_commands import KillScope
from exchange.records.trading.order_entry import TimeInForce
from exchange.records.trading.trade_tape import KillSwitchChanged
from ordinal.admin.operator_peer import Confirmation
from tests.kit.records import cancel_order, grant_budget, kill_switch_set, participant_set
from tests.ordinal.history.reporting.market import Market

CHECKED = participant_set("ACME", credit_check=True)


async def export_orders(market: Market, *options: str) -> list[str]:
    """Return the event, OrderID, ExecID and ClOrdID of each row."""
    lines = Path((await market.report("export", *options))["orders"]["path"]).read_text().splitlines()
    return [" ".join(line.split(",")[column] for column in (4, 7, 8, 9)) for line in lines[1:]]


async def trace_tape(market: Market, identifier: str) -> list[str]:
    """Return the kind and the ExecID of each record in a trace."""
    code, stdout, stderr = await market.run("trace", identifier, "--json")
    assert code == 0, stderr
    return [f"{entry['kind']} {entry['exec_id']}" for entry in map(json.loads, stdout.splitlines())]


def grant(request: int, dollars: int) -> GrantBudget:
    return grant_budget("ACME", amount=pack_amount(to_exact(dollars, 0)), request=request, is_short=True)


async def test_orders_that_one_grant_releases_keep_their_order_ids(market: Market) -> None:
    async with market.running():
        await market.send("sym-1", "refdata", CHECKED)
        await market.order("ACME-1", "large", "BUY 100 ALFA 1000")
        await market.order("ACME-1", "small", "BUY 1 ALFA 1000")
        await market.order("ACME-1", "larger", "BUY 200 ALFA 1000")
        await market.order("ACME-1", "canceled", "BUY 1 ALFA 1000")
        await market.request(
            "ACME-1", "ALFA", cancel_order("C", orig_cl_ord_id="canceled", sequence_index=0, msg_seq_num=9)
        )
        await market.send("sym-1", CREDIT, grant(99, 50))
    assert await export_orders(market) == [
        "ACCEPTED sym-1-12 sym-1-13-0 canceled",
        "CANCELED sym-1-12 sym-1-13-1 C",
        "REJECTED sym-1-7 sym-1-17-0 large",
        "ACCEPTED sym-1-10 sym-1-17-1 small",
        "REJECTED sym-1-11 sym-1-17-2 larger",
    ]
    assert await trace_tape(market, "sym-1-17-2") == ["new_order None", "order_rejected sym-1-17-2"]
    assert await trace_tape(market, "small") == ["new_order None", "order_accepted sym-1-17-1"]
    assert await trace_tape(market, "canceled") == [
        "new_order None", "cancel_order None", "order_accepted sym-1-13-0", "order_canceled sym-1-13-1",
    ]  # fmt: skip


async def test_a_kill_switch_that_cancels_a_parked_order_is_confirmed(market: Market) -> None:
    async with market.running():
        await market.send("sym-1", "refdata", CHECKED)
        await market.order("ACME-1", "A1", "BUY 1 ALFA 1000")
        command = kill_switch_set(KillScope.PARTICIPANT, "ACME", who="ada")
        writer = await market.open_writer("sym-1", operator_commands.STREAM)
        confirmation = Confirmation(writer, [encode(command)], await_matcher=True)
        await market.send("sym-1", operator_commands.STREAM, command)
    history = open_local_history(market.data)
    for run in history.runs("sym-1", 0, history.partitions["sym-1"].end, lambda stream: True):
        confirmation.on_records(run)
    assert isinstance(confirmation.response, KillSwitchChanged)
    assert confirmation.response.orders == 1


async def test_a_parked_order_that_expires_belongs_to_the_day_that_ends(market: Market) -> None:
    async with market.running():
        await market.send("sym-1", "refdata", CHECKED)
        market.set_time("2030-01-01T21:59:59")
        await market.order("ACME-1", "day", "BUY 1 ALFA 1000")
        await market.order("ACME-1", "gtc", "BUY 1 ALFA 1000", TimeInForce.GOOD_TILL_CANCEL)
        market.set_time("2030-01-01T22:00:00")
        await market.send("sym-1", CREDIT, grant(99, 50))
        await market.tick("2030-01-01T22:00:01")
    days = [await export_orders(market, "--day", day) for day in ("2030-01-01", "2030-01-02")]
    assert [[row.split()[::3] for row in rows] for rows in days] == [
        [["ACCEPTED", "day"], ["EXPIRED", "day"]],
        [["ACCEPTED", "gtc"]],
    ]
