"""Third-party FIX engines trade with each other, in every FIX version, while their connections are broken.

Each must receive every report in the log exactly once, and their open orders together must equal the venue's books.
"""

import asyncio
import json
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import pytest

from gateway.fix.dictionary.tags import Version
from tests.kit.engines import AsyncFix, Engine, FixCore, QuickFix, Report
from tests.kit.load.fix_text import PASSWORD
from tests.kit.load.layout import VenueLayout
from tests.kit.members import ReportBody
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S
from tests.processes.cut_line import Proxy
from tests.processes.logged_reports import expected_reports, reports_in
from tests.soak import scale_for_ci, soak_after

CUTS = scale_for_ci(20)
REQUESTS_BETWEEN = 260
"""Requests between disconnects. With responses and fills, each turn exceeds 500 messages excluding resends."""
STATE = (11, 37, 39, 38, 14, 151, 44, 54, 55)
"""The order-state tags of an ExecutionReport that are the same in every FIX version."""
LIVE = ("0", "1")


class Member:
    """Trades through one engine. `received` maps each ExecID(17) to the reported order state."""

    def __init__(self, engine: Engine, comp_id: str, symbols: Sequence[str], proxy: Proxy) -> None:
        self.engine, self.comp_id, self.proxy = engine, comp_id, proxy
        engine.on_report = self.on_report
        self.received: dict[str, tuple[str, ...]] = {}
        self.orders: dict[str, Report] = {}
        self.unanswered: dict[str, str] = {}
        self.duplicates: list[Report] = []
        self._requests = 0
        self._symbols = symbols
        self.rng = random.Random(comp_id)

    def on_report(self, report: Report) -> None:
        """Record a report."""
        self.unanswered.pop(report.get(11, ""), None)
        if report[35] != "8":
            return
        if report[17] in self.received:
            self.duplicates.append(report)
        self.received[report[17]] = tuple(report.get(tag, "") for tag in STATE)
        self.orders[report[37]] = report

    async def send_request(self) -> None:
        """Send one random request, usually a new order, as soon as the engine accepts it."""
        self._requests += 1
        cl_ord_id = f"{self.comp_id}-{self._requests}"
        fields = {11: cl_ord_id, 60: datetime.now(UTC).strftime("%Y%m%d-%H:%M:%S.%f")[:-3]}
        attributes = {38: str(self.rng.randrange(1, 20)), 40: "2", 44: f"10.{self.rng.randrange(10):02}", 21: "1"}
        live = [order for order in list(self.orders.values())[-20:] if order[39] in LIVE]
        draw = self.rng.random()
        if draw < 0.6 or not live:
            msg_type = "D"
            fields |= attributes | {55: self.rng.choice(self._symbols), 54: self.rng.choice("12")}
            fields[59] = self.rng.choice("01134")
        else:
            order = self.rng.choice(live)
            msg_type = "F" if draw < 0.8 else "G"
            fields |= {41: order[11], 55: order[55], 54: order[54], 38: order[38]} | (
                attributes if msg_type == "G" else {}
            )
        self.unanswered[cl_ord_id] = msg_type
        while True:
            if await self.engine.send(msg_type, fields):
                return
            await asyncio.sleep(0.01)

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait up to DEADLINE_S for a condition."""
        loop = asyncio.get_running_loop()
        end = loop.time() + DEADLINE_S
        while not condition():
            if loop.time() > end:
                waiting = len(self.unanswered), next(iter(self.unanswered), "")
                pytest.fail(f"{self.engine}: unanswered {waiting}, rejected {self.rejected()[:3]}")
            await asyncio.sleep(0.01)

    def rejected(self) -> list[str]:
        """Return every Reject and BusinessMessageReject sent by either side."""
        return [text for msg_type, text in self.proxy.messages() if msg_type in ("3", "j")]

    async def trade(self) -> None:
        """Send requests in rounds, and break the connection during every round but the last.

        Every second break, including the last, first waits for all responses, so that both sides then have a sequence
        gap. The other breaks may interrupt a resend.
        """
        for turn in range(CUTS + 1):
            cut_at = self.rng.randrange(10, REQUESTS_BETWEEN) if turn < CUTS else -1
            lost_from = cut_at - self.rng.randrange(1, 10)
            await self.until(lambda: self.engine.logons > self.proxy.cuts and self.engine.is_logged_on)
            for number in range(REQUESTS_BETWEEN):
                if number == cut_at - 10:
                    if turn % 2:
                        await self.until(lambda: not self.unanswered)
                    self.proxy.drop_responses()
                if number == lost_from:
                    self.proxy.drop_requests()
                if number == cut_at:
                    self.proxy.cut()
                await self.send_request()
                if number % 5 == 0:
                    await asyncio.sleep(0.01)
        await self.until(lambda: self.engine.is_logged_on and not self.unanswered)


def book_from_engines(members: Sequence[Member], symbol: str) -> dict[str, dict[str, tuple[int, int]]]:
    """Return the book according to the engines: (quantity, order count) by side and price."""
    sides: dict[str, dict[str, tuple[int, int]]] = {"bids": {}, "asks": {}}
    for order in (order for member in members for order in member.orders.values()):
        if order[55] == symbol and order[39] in LIVE:
            side = sides["bids" if order[54] == "1" else "asks"]
            quantity, number = side.get(order[44], (0, 0))
            side[order[44]] = quantity + int(order[151]), number + 1
    return sides


def book_from_venue(config: Path, data: Path, symbol: str) -> dict[str, dict[str, tuple[int, int]]]:
    """Return the book according to `ordinal book`, in the same form."""
    done = ordinal("book", str(config), symbol, "--data", str(data), "--json")
    assert done.returncode == 0, done
    book = json.loads(done.stdout)
    return {
        side: {level["price"]: (int(Decimal(level["quantity"])), level["orders"]) for level in book[side]}
        for side in ("bids", "asks")
    }


@asynccontextmanager
async def members_of(
    venue: RunningVenue, layout: VenueLayout, engines: Sequence[Engine], scratch: Path
) -> AsyncIterator[list[Member]]:
    """Yield a started member for each engine, and stop them on exit."""
    members = []
    try:
        for engine, comp_id in zip(engines, layout.order_entry, strict=True):
            proxy = Proxy(venue.host, venue.order_entry_port)
            member = Member(engine, comp_id, list(layout.symbols), proxy)
            await engine.start(comp_id, PASSWORD, await proxy.open(), scratch)
            members.append(member)
        # Not earlier: loading a dictionary blocks the loop for seconds, so another engine's Logon would be overdue.
        for member in members:
            member.proxy.start_forwarding()
        yield members
    finally:
        for member in members:
            await member.engine.stop()
            await member.proxy.close()


def states_in(streams: Mapping[str, Sequence[ReportBody]]) -> dict[str, tuple[str, ...]]:
    """Return the order state in each of a member's ExecutionReports, by ExecID(17)."""
    expected = (dict(report) for stream in streams.values() for report in stream)
    return {
        report[b"17"].decode(): tuple(report.get(b"%d" % tag, b"").decode() for tag in STATE)
        for report in expected
        if report[b"35"] == b"8"
    }


async def assert_in_sync(member: Member, expected: dict[str, tuple[str, ...]]) -> None:
    """Assert that the member received each expected report once, with no reject or Logout from either side."""
    await member.until(lambda: len(member.received) >= len(expected))
    traffic = member.proxy.messages()
    types = Counter(msg_type for msg_type, _ in traffic)
    new = sum("|43=Y|" not in text for _, text in traffic)
    print(f"{member.engine}: {new} messages, {len(traffic) - new} resent, {member.proxy.cuts} cuts, {dict(types)}")
    assert member.rejected() == []
    accepted_logons = sum(msg_type == "A" and "|49=ORDINAL|" in text for msg_type, text in traffic)
    assert (accepted_logons, types["5"]) == (CUTS + 1, 0)
    assert (member.received, member.duplicates) == (expected, [])
    assert (new >= 500 * CUTS, member.proxy.cuts) == (True, CUTS)


ONE_OF_EACH = (QuickFix, Version.FIX_5_0_SP2), (FixCore, Version.FIX_4_2), (AsyncFix, Version.FIX_4_4)
OTHER_VERSIONS = (QuickFix, Version.FIX_4_2), (QuickFix, Version.FIX_4_4), (FixCore, Version.FIX_5_0_SP2)


@pytest.mark.long
@pytest.mark.parametrize("clients", soak_after(1, [ONE_OF_EACH, ONE_OF_EACH + OTHER_VERSIONS]), ids=len)
async def test_third_party_engines_stay_in_sync_across_disconnects(
    scratch: Path, clients: Sequence[tuple[type[Engine], Version]]
) -> None:
    engines = [engine(version) for engine, version in clients]
    layout = VenueLayout(participants=len(engines), sessions_each=1, gateways=1)
    config = layout.write(scratch)
    with running_venue(scratch / "data", config) as venue:
        async with members_of(venue, layout, engines, scratch) as members:
            async with asyncio.TaskGroup() as group:
                for member in members:
                    group.create_task(member.trade())
            print("disconnects:", Counter((it["session"], it["reason"]) for it in venue.poll_events("disconnected")))
            reports = await asyncio.to_thread(reports_in, venue.data, ("user-1", "user-2"))
            for member in members:
                await assert_in_sync(member, states_in(expected_reports(member.comp_id, reports)))
            for symbol in layout.symbols:
                assert book_from_engines(members, symbol) == book_from_venue(config, venue.data, symbol)
    # An engine may reconnect before a busy gateway has seen the cut. That Logon gets no reply, and is repeated.
    assert [it for it in venue.events("logon rejected") if "ALREADY_LOGGED_ON" not in it["reason"]] == []
