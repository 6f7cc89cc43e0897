"""FIX engines that others have made trade with each other, in every version, while their connections are cut.

In the end each has been told what the log says, once, and their live orders together are the venue's books.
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

from bench.fix_text import PASSWORD
from bench.network_config import Network
from bench.venue_process import VenueProcess, venue_on
from gateway.fix.dictionary.version import Version
from tests.operations.running_demo import ordinal
from tests.processes.cut_line import Line
from tests.processes.engines import AsyncFix, Engine, FixCore, QuickFix, Report
from tests.processes.logged_reports import reports_in, told_to
from tests.processes.members import Told

DEADLINE_S = 60
CUTS = 20
REQUESTS_BETWEEN = 260
"""With their answers and fills they make more than 10,000 messages, without what is sent again."""
STATE = (11, 37, 39, 38, 14, 151, 44, 54, 55)
"""What an ExecutionReport says of an order, in every version alike."""
LIVE = ("0", "1")


class Member:
    """Who trades with an engine. `heard` has the state of the order in each ExecutionReport, by ExecID(17)."""

    def __init__(self, engine: Engine, comp_id: str, symbols: Sequence[str], line: Line) -> None:
        self.engine, self.comp_id, self.line = engine, comp_id, line
        engine.hear = self.hear
        self.heard: dict[str, tuple[str, ...]] = {}
        self.orders: dict[str, Report] = {}
        self.unanswered: dict[str, str] = {}
        self.twice: list[Report] = []
        self._requests = 0
        self._symbols = symbols
        self.choice = random.Random(comp_id)

    def hear(self, report: Report) -> None:
        """Note a report."""
        self.unanswered.pop(report.get(11, ""), None)
        if report[35] != "8":
            return
        if report[17] in self.heard:
            self.twice.append(report)
        self.heard[report[17]] = tuple(report.get(tag, "") for tag in STATE)
        self.orders[report[37]] = report

    async def ask(self) -> None:
        """One request, mostly an order, as soon as the engine takes it."""
        self._requests += 1
        cl_ord_id = f"{self.comp_id}-{self._requests}"
        fields = {11: cl_ord_id, 60: datetime.now(UTC).strftime("%Y%m%d-%H:%M:%S.%f")[:-3]}
        terms = {38: str(self.choice.randrange(1, 20)), 40: "2", 44: f"10.{self.choice.randrange(10):02}", 21: "1"}
        live = [order for order in list(self.orders.values())[-20:] if order[39] in LIVE]
        draw = self.choice.random()
        if draw < 0.6 or not live:
            msg_type = "D"
            fields |= terms | {55: self.choice.choice(self._symbols), 54: self.choice.choice("12")}
            fields[59] = self.choice.choice("01134")
        else:
            order = self.choice.choice(live)
            msg_type = "F" if draw < 0.8 else "G"
            fields |= {41: order[11], 55: order[55], 54: order[54], 38: order[38]} | (terms if msg_type == "G" else {})
        self.unanswered[cl_ord_id] = msg_type
        while True:
            if await self.engine.send(msg_type, fields):
                return
            await asyncio.sleep(0.01)

    async def until(self, holds: Callable[[], bool]) -> None:
        """Wait, for DEADLINE_S at most."""
        loop = asyncio.get_running_loop()
        end = loop.time() + DEADLINE_S
        while not holds():
            if loop.time() > end:
                waiting = len(self.unanswered), next(iter(self.unanswered), "")
                pytest.fail(f"{self.engine}: unanswered {waiting}, rejected {self.rejected()[:3]}")
            await asyncio.sleep(0.01)

    def rejected(self) -> list[str]:
        """Each Reject and BusinessMessageReject of either end."""
        return [text for msg_type, text in self.line.messages() if msg_type in ("3", "j")]

    async def trade(self) -> None:
        """Ask, and have the connection cut in the middle of each turn but the last.

        Every other cut, and so the last, comes when all has been answered before: then both ends lack messages. The
        others may come while messages are sent again.
        """
        for turn in range(CUTS + 1):
            cut_at = self.choice.randrange(10, REQUESTS_BETWEEN) if turn < CUTS else -1
            lost_from = cut_at - self.choice.randrange(1, 10)
            await self.until(lambda: self.engine.logons > self.line.cuts and self.engine.is_logged_on)
            for number in range(REQUESTS_BETWEEN):
                if number == cut_at - 10:
                    if turn % 2:
                        await self.until(lambda: not self.unanswered)
                    self.line.lose_answers()
                if number == lost_from:
                    self.line.lose_requests()
                if number == cut_at:
                    self.line.cut()
                await self.ask()
                if number % 5 == 0:
                    await asyncio.sleep(0.01)
        await self.until(lambda: self.engine.is_logged_on and not self.unanswered)


def books_of(members: Sequence[Member], symbol: str) -> dict[str, dict[str, tuple[int, int]]]:
    """Live orders as the engines know them: quantity and number by price."""
    sides: dict[str, dict[str, tuple[int, int]]] = {"bids": {}, "asks": {}}
    for order in (order for member in members for order in member.orders.values()):
        if order[55] == symbol and order[39] in LIVE:
            side = sides["bids" if order[54] == "1" else "asks"]
            quantity, number = side.get(order[44], (0, 0))
            side[order[44]] = quantity + int(order[151]), number + 1
    return sides


def book_of(config: Path, data: Path, symbol: str) -> dict[str, dict[str, tuple[int, int]]]:
    """The same as the venue says it."""
    done = ordinal("book", str(config), symbol, "--data", str(data), "--json")
    assert done.returncode == 0, done
    book = json.loads(done.stdout)
    return {
        side: {level["price"]: (int(Decimal(level["quantity"])), level["orders"]) for level in book[side]}
        for side in ("bids", "asks")
    }


@asynccontextmanager
async def members_of(
    venue: VenueProcess, network: Network, engines: Sequence[Engine], scratch: Path
) -> AsyncIterator[list[Member]]:
    """A member for each engine, which connects until the end."""
    members = []
    try:
        for engine, comp_id in zip(engines, network.order_entry, strict=True):
            line = Line(venue.host, venue.order_entry_port)
            member = Member(engine, comp_id, list(network.symbols), line)
            await engine.start(comp_id, PASSWORD, await line.open(), scratch)
            members.append(member)
        yield members
    finally:
        for member in members:
            await member.engine.stop()
            await member.line.close()


def states_in(streams: Mapping[str, Sequence[Told]]) -> dict[str, tuple[str, ...]]:
    """The state of the order in each ExecutionReport of a member, by ExecID(17)."""
    told = (dict(report) for stream in streams.values() for report in stream)
    return {
        report[b"17"].decode(): tuple(report.get(b"%d" % tag, b"").decode() for tag in STATE)
        for report in told
        if report[b"35"] == b"8"
    }


async def assert_in_step(member: Member, told: dict[str, tuple[str, ...]]) -> None:
    """It has been told what it must have been told, each once, and neither end has rejected a message or said Logout."""
    await member.until(lambda: len(member.heard) >= len(told))
    said = member.line.messages()
    types = Counter(msg_type for msg_type, _ in said)
    new = sum("|43=Y|" not in text for _, text in said)
    print(f"{member.engine}: {new} messages, {len(said) - new} sent again, {member.line.cuts} cuts, {dict(types)}")
    assert member.rejected() == []
    assert (types["A"], types["5"]) == (2 * (CUTS + 1), 0)
    assert (member.heard, member.twice) == (told, [])
    assert (new >= 10_000, member.line.cuts) == (True, CUTS)


@pytest.mark.long
async def test_engines_of_others_stay_in_step_while_their_connections_are_cut(scratch: Path) -> None:
    engines = [
        *map(QuickFix, Version),
        FixCore(Version.FIX_4_2),
        FixCore(Version.FIX_5_0_SP2),
        AsyncFix(Version.FIX_4_4),
    ]
    network = Network(participants=len(engines), sessions_each=1, gateways=1)
    config = network.write(scratch)
    with venue_on(scratch / "data", scratch / "venue.log", config) as venue:
        await venue.wait_until_open()
        async with members_of(venue, network, engines, scratch) as members:
            async with asyncio.TaskGroup() as group:
                for member in members:
                    group.create_task(member.trade())
            reports = await asyncio.to_thread(reports_in, venue.data, ("user-1", "user-2"))
            for member in members:
                await assert_in_step(member, states_in(told_to(member.comp_id, reports)))
            for symbol in network.symbols:
                assert books_of(members, symbol) == book_of(config, venue.data, symbol)
