"""jspurefix, a FIX engine for Node.js, trades and subscribes with its stock dictionary and the documented settings."""

import asyncio
import json
import os
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from ordinal.client.sandbox import call_sandbox
from ordinal.testing import TemporaryVenue
from ordinal.testing.messages import ReceivedMessage
from tests.kit.configs import write_demo
from tests.kit.running_venue import running_venue
from tests.kit.waiting import DEADLINE_S
from tests.processes.stock_jspurefix import NODE_ENVIRONMENT, read_settings, require_jspurefix

Json = dict[str, Any]


class NodeMember:
    """A running member.js."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process

    def send(self, msg_type: str, body: Json) -> None:
        self._process.stdin.write(json.dumps([msg_type, body]).encode() + b"\n")

    async def receive(self, *expected: str) -> tuple[str, Json]:
        """Return the next message, which must have one of the expected types."""
        msg_type, body = json.loads(await asyncio.wait_for(self._process.stdout.readline(), DEADLINE_S))
        assert msg_type in expected, body
        return msg_type, body

    async def request(self, msg_type: str, cl_ord_id: str, side: str, quantity: int, **fields: object) -> list[Json]:
        """Send an order request for ALFA, and return the messages up to its first reply."""
        order = {"Instrument": {"Symbol": "ALFA"}, "Side": side, "OrderQtyData": {"OrderQty": quantity}}
        self.send(msg_type, {"ClOrdID": cl_ord_id, "TransactTime": datetime.now(UTC).isoformat(), **order, **fields})
        replies = [(await self.receive("8", "9"))[1]]
        while replies[-1]["ClOrdID"] != cl_ord_id:
            replies.append((await self.receive("8", "9"))[1])
        return replies


@asynccontextmanager
async def log_on(directory: Path, port: int, session: str, **changes: object) -> AsyncIterator[NodeMember]:
    settings = directory / f"{session}.json"
    settings.write_text(json.dumps(json.loads(read_settings(port, session)) | changes))
    process = await asyncio.create_subprocess_exec(
        "node", Path(__file__).with_name("jspurefix") / "member.js", settings,
        stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, limit=2**20, cwd=directory,
        env=os.environ | NODE_ENVIRONMENT,
    )  # fmt: skip
    try:
        member = NodeMember(process)
        await member.receive("ready")
        yield member
        process.stdin.close()
        output = await asyncio.wait_for(process.stdout.read(), DEADLINE_S)
        assert (output.splitlines(), await process.wait()) == ([b'["stopped",null]'], 0)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


async def trade_randomly(member: NodeMember) -> list[Json]:
    """Enter, replace and cancel orders. Return the reports."""
    generator, reports = random.Random(20), []
    for number in range(200):
        side, quantity = generator.choice("12"), generator.randint(1, 50)
        price = (generator.randint(990, 1002) if side == "1" else generator.randint(998, 1010)) / 100
        reports += await member.request("D", f"N{number}", side, quantity, OrdType="2", Price=price)
        if number % 5 == 0:
            reports += await member.request("F", f"C{number}", side, quantity, OrigClOrdID=f"N{number}")
        elif number % 5 == 1:
            terms = {"OrigClOrdID": f"N{number}", "OrdType": "2", "Price": price}
            reports += await member.request("G", f"R{number}", side, quantity + 7, **terms)
    return reports


async def rebuild_book(subscriber: NodeMember, snapshot: Json, last_price: float) -> tuple[Json, int]:
    """Apply market data until a bid at `last_price` arrives. Return the book and the quantity traded."""
    sides: dict[str, dict[float, Json]] = {"0": {}, "1": {}}
    traded, groups = 0, [snapshot.get("MDFullGrp") or {}]
    while last_price not in sides["0"]:
        group = groups.pop() if groups else (await subscriber.receive("X"))[1]["MDIncGrp"]
        for entry in group.get("NoMDEntries") or ():
            price = entry["MDEntryPx"]
            if entry["MDEntryType"] == "2":
                traded += entry["MDEntrySize"]
            elif entry.get("MDUpdateAction") == "2":
                del sides[entry["MDEntryType"]][price]
            else:
                level = {"price": f"{price:.2f}", "quantity": str(entry["MDEntrySize"])}
                sides[entry["MDEntryType"]][price] = level | {"orders": entry["NumberOfOrders"]}
    bids, asks = ([levels[price] for price in sorted(levels)] for levels in sides.values())
    return {"bids": bids[::-1], "asks": asks}, traded


@pytest.mark.long
@pytest.mark.soak
async def test_jspurefix_keeps_its_store_across_resets_and_sandboxes(tmp_path: Path) -> None:
    require_jspurefix()

    async def trade(venue: TemporaryVenue) -> None:
        store = {"type": "file", "directory": "store"}
        async with log_on(tmp_path, venue.order_entry_port, "OMS", store=store, ResetSeqNumFlag=False) as trader:
            await trader.request("D", "SAME", "1", 10, OrdType="2", Price=2.5)

    def list_replies(venue: TemporaryVenue) -> list[str]:
        entries = call_sandbox(venue.url, "GET", "/messages", search="Logon")["messages"]
        return [ReceivedMessage(it)[34] for it in entries if it["kind"] == "out"]

    with TemporaryVenue() as venue:
        await trade(venue)
        venue.reset()
        await trade(venue)
        assert (list_replies(venue), venue.list_received("2")) == (["4"], [])
        venue.set_sequence_numbers("OMS", next_out=500)
        await trade(venue)
    with TemporaryVenue() as venue:
        with pytest.raises(AssertionError):  # this engine disconnects without a Logout
            await trade(venue)
        await trade(venue)
        low, high = map(int, list_replies(venue))
        assert (low < 500, high - low) == (True, 1_000)


@pytest.mark.long
async def test_jspurefix_trades_and_rebuilds_the_book(tmp_path: Path) -> None:
    require_jspurefix()
    config = write_demo(
        tmp_path, append="\n[limits]\nstall_timeout_ms = 120_000\nmarket_data_stale_ms = 120_000\n", market_data=True
    )
    with running_venue(tmp_path / "data", config) as venue:
        async with (
            log_on(tmp_path, venue.order_entry_port, "ACME-2") as trader,
            log_on(tmp_path, venue.market_data_port, "ACME-MD") as subscriber,
        ):
            (accepted,) = await trader.request("D", "first", "1", 10, OrdType="2", Price=2.5)
            assert (accepted["ExecType"], accepted["Price"], accepted["LeavesQty"]) == ("0", 2.5, 10)
            request = {"MDReqID": "M1", "SubscriptionRequestType": "1", "MarketDepth": 0, "MDUpdateType": 1}
            entry_types = {"MDReqGrp": {"NoMDEntryTypes": [{"MDEntryType": each} for each in "012"]}}
            symbols = {"InstrmtMDReqGrp": {"NoRelatedSym": [{"Instrument": {"Symbol": "ALFA"}}]}}
            subscriber.send("V", request | entry_types | symbols)
            _, snapshot = await subscriber.receive("W")
            reports = await trade_randomly(trader)
            reports += await trader.request("D", "last", "1", 1, OrdType="2", Price=1)
            book, traded = await rebuild_book(subscriber, snapshot, last_price=1)
        assert {report.get("ExecType") for report in reports} == {"0", "4", "5", "F", None}
        assert 2 * traded == sum(report["LastQty"] for report in reports if report.get("ExecType") == "F")
        printed = venue.report("book", "ALFA")
        assert book == {"bids": printed["bids"], "asks": printed["asks"]}
        assert min(len(book["bids"]), len(book["asks"])) > 5
