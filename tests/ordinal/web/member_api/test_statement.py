"""A member's statement, from a log that a real sequencer and transactor wrote over several days."""

import asyncio
import pickle
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any, cast

import msgspec
import pytest
from msgspec.structs import astuple, replace
from structlog.testing import capture_logs

from exchange.hosting.engine import open_local_history
from exchange.ledger.service.view import clearing_end
from exchange.records.ledger.operations import (
    Chain,
    DefineAsset,
    Deposit,
    PlaceHold,
    PostHold,
    ReleaseHold,
    Reversal,
    Submission,
    Transfer,
    Withdrawal,
)
from exchange.records.ledger.trades import SettleContract, TradeBusted, TradeCorrected
from exchange.records.trading.entities import Calendar, Token
from exchange.records.trading.phases import ZoneOffsets
from exchange.records.trading.reference_data import CalendarSet, LimitSet
from exchange.reference.published_calendar import PublishedCalendar
from exchange.reference.trading_calendar import TradingCalendar
from ordinal.api.errors import ApiError
from ordinal.api.member_messages import Statement
from ordinal.client.ledger import LedgerClient
from ordinal.web.console.log_queries import BalancesQuery, CalendarQuery
from ordinal.web.ledger_api.routes import Context, answer_call, convert_ledger_errors
from ordinal.web.ledger_api.statements import find_past_balances
from ordinal.web.member_api.statement import CalendarVersion, StatementQuery, StatementReader
from tests.exchange.ledger.service.harness import LedgerVenue, funded_venue, transfers
from tests.kit.clearing_partition import TRADE
from tests.kit.records import instrument_set
from tests.kit.waiting import DEADLINE_S

TOKYO = CalendarSet(calendar=Calendar(time_zone="Asia/Tokyo"), zone=ZoneOffsets("Asia/Tokyo", 9 * 3600))


def to_ns(time: datetime) -> int:
    return int(time.timestamp()) * 10**9 + time.microsecond * 1000


class Statements:
    """A StatementReader whose ledger and replays are in this process."""

    def __init__(self, venue: LedgerVenue) -> None:
        self.venue = venue
        self.replays = self.calendar_reads = 0
        self.version, self.days = CalendarVersion(TOKYO, 0), TradingCalendar()
        self.days.apply(replace(TOKYO, initial=True), 0)
        self.restart()

    def restart(self) -> None:
        self._reader = StatementReader(cast(Any, self), cast(Any, self), lambda: self.version)

    def set_day(self, day: int, offset_ns: int = 0) -> None:
        """Go to the start of a day of January 2100 in Tokyo."""
        self.venue.wall_time = to_ns(datetime(2100, 1, day, tzinfo=UTC)) - 9 * 3600 * 10**9 + offset_ns

    async def read(self, request: Callable[[LedgerClient], Awaitable[Any]]) -> Any:
        context = Context(Token(name="monitor", role="administrator"), self.venue.service.open_queries("test"))
        return await request(LedgerClient(partial(answer_call, context, "GET")))

    async def run(self, holder: str, answer: object, query: BalancesQuery | CalendarQuery) -> Any:
        if isinstance(query, CalendarQuery):
            self.calendar_reads += 1
            return pickle.loads(pickle.dumps(PublishedCalendar(self.days)))
        self.replays += 1
        log = open_local_history(self.venue.directory)
        with convert_ledger_errors():
            time_ns = query.time and to_ns(query.time)
            return find_past_balances(log, query.account, clearing_end(log), time_ns, query.transaction)

    async def get(self, first: int = 0, last: int = 0, account: str = "alice", **more: Any) -> Statement:
        """Return a page, which must add up."""
        await self.venue.submit(Withdrawal("bob", "USD", 10**12))  # a reject, which waits for the earlier records
        query = StatementQuery(*(date(2100, 1, day) if day else None for day in (first, last)), **more)
        booked = partial(self.read, lambda ledger: ledger.get_booked(account))
        page = msgspec.json.decode(msgspec.json.encode(await self._reader.read(account, query, booked)), type=Statement)
        for asset in page.opening.keys() | page.closing.keys():
            change = sum((it.amount for it in page.entries if it.asset == asset), Decimal(0))
            assert page.opening[asset] + change == page.closing[asset]
        return page


def summarize(page: Statement) -> str:
    return " ".join(map(str, (page.opening["USD"], [str(it.amount) for it in page.entries], page.closing["USD"])))


@pytest.fixture
async def statements(tmp_path: Path) -> AsyncIterator[Statements]:
    """Alice has deposited 100.00 USD before 2100."""
    async with funded_venue(tmp_path, to_ns(datetime(2099, 12, 30, tzinfo=UTC)), segment_bytes=3 * 2**20) as venue:
        await venue.adopt_latest_rules()
        yield Statements(venue)


async def test_statement_has_every_kind_of_change_and_no_other_account(statements: Statements) -> None:
    statements.set_day(2)
    venue, trade = statements.venue, replace(TRADE, buyer="alice", seller="bob", base="RAIN", symbol="RAIN")
    trade = replace(trade, buyer_fee=7, seller_fee=9, fee_decimals=2)
    await venue.publish(
        "refdata", LimitSet("remembered_trades", 10), DefineAsset("RAIN", 0), instrument_set("RAIN", cash_settled=True)
    )
    [paid] = (await venue.service.submit([Submission(Withdrawal("alice", "USD", 100), memo="wire 7")])).transactions
    await venue.service.submit([Submission(Transfer("alice", "bob", "USD", 200), "bob-1", "bob", memo="for bob")])
    await venue.submit(
        PlaceHold("bob1", source="alice", target="bob", asset="USD", amount=50),
        PlaceHold("bob2", source="alice", target="bob", asset="USD", amount=60),
    )
    await venue.submit(ReleaseHold("bob1"), PostHold("bob2"), Reversal(paid.id))
    await venue.submit(Chain((Deposit("alice", "USD", 500), Transfer("alice", "bob", "USD", 5))))
    second = replace(trade, cause=8, buyer_fee=0)
    corrected = TradeCorrected(*astuple(replace(second, quantity=1)))
    await venue.publish(
        "trades/sym-1", trade, TradeBusted(*astuple(trade)), second, corrected, SettleContract("RAIN", 20, 0)
    )
    await venue.publish("clock", TRADE)
    page = await statements.get(2)
    assert [f"{it.kind} {it.amount} {it.asset} {it.balance} {it.locked}" for it in reversed(page.entries)] == [
        "withdrawal -1.00 USD 99.00 0.00", "transfer -2.00 USD 97.00 0.00",
        "hold 0.00 USD 97.00 0.50", "hold 0.00 USD 97.00 1.10", "release 0.00 USD 97.00 0.60",
        "transfer -0.60 USD 96.40 0.00", "reversal 1.00 USD 97.40 0.00",
        "deposit 5.00 USD 102.40 0.00", "transfer -0.05 USD 102.35 0.00",
        "trade 3 RAIN 3 0", "trade -31.50 USD 70.85 0.00", "fee -0.07 USD 70.78 0.00",
        "bust -3 RAIN 0 0", "bust 31.50 USD 102.28 0.00", "fee 0.07 USD 102.35 0.00",
        "trade 3 RAIN 3 0", "trade -31.50 USD 70.85 0.00",
        "correction -3 RAIN 0 0", "correction 31.50 USD 102.35 0.00",
        "correction 1 RAIN 1 0", "correction -10.50 USD 91.85 0.00",
        "settlement -1 RAIN 0 0", "settlement 20.00 USD 111.85 0.00",
    ]  # fmt: skip
    assert (page.opening, statements.replays) == ({"RAIN": 0, "USD": 100}, 0)
    assert ({it.memo for it in page.entries}, {it.reverses for it in page.entries}) == (
        {None, "wire 7"},
        {None, paid.id},
    )
    assert {(it.symbol, it.trade_id) for it in page.entries if it.kind in ("fee", "settlement")} == {
        ("RAIN", "sym-1-7-T1"), ("RAIN", None),
    }  # fmt: skip
    assert b"bob" not in msgspec.json.encode(page)


async def test_changed_day_end_moves_no_entry_to_another_day(statements: Statements) -> None:
    hour_ns, at_nine = 3600 * 10**9, replace(TOKYO, calendar=Calendar(time_zone="Asia/Tokyo", day_end="09:00"))
    for day, cents in ((2, 1), (3, 2)):
        statements.set_day(day, 12 * hour_ns)
        await statements.venue.service.submit(transfers(cents))
    statements.version = CalendarVersion(at_nine, 0)
    assert summarize(await statements.get(3, 3)) == "99.99 ['-0.02'] 99.97"
    statements.days.apply(at_nine, statements.venue.wall_time)  # the partition gets the change after the plan log
    statements.set_day(4, 12 * hour_ns)
    await statements.venue.service.submit(transfers(4))
    assert [summarize(await statements.get(day, day)) for day in (2, 3, 4, 5)] == [
        "100.00 ['-0.01'] 99.99", "99.99 ['-0.02'] 99.97", "99.97 [] 99.97", "99.97 ['-0.04'] 99.93",
    ]  # fmt: skip
    assert statements.calendar_reads == 2

    statements.days.set_back(to_ns(datetime(2100, 1, 1, tzinfo=UTC)))
    statements.version = CalendarVersion(at_nine, 1)
    assert (await statements.get(3)).start == datetime(2100, 1, 2, tzinfo=UTC)


async def test_days_are_those_of_the_venues_time_zone(statements: Statements) -> None:
    for day, offset_ns, cents in ((2, 0, 1), (3, -1000, 2), (3, 0, 4), (5, 0, 8)):
        statements.set_day(day, offset_ns)
        await statements.venue.service.submit(transfers(cents))
        await statements.venue.checkpoint()
    page = await statements.get(2, 2)
    assert (page.start, page.end) == (datetime(2100, 1, 1, 15, tzinfo=UTC), datetime(2100, 1, 2, 15, tzinfo=UTC))
    assert summarize(page) == "100.00 ['-0.02', '-0.01'] 99.97"
    assert summarize(await statements.get(3, 9)) == "99.97 ['-0.08', '-0.04'] 99.85"
    assert summarize(await statements.get(4, 4)) == "99.93 [] 99.93"
    assert summarize(await statements.get(0, 1)) == "0.00 ['100.00'] 100.00"
    assert (await statements.get(account="new")).closing == {}


async def test_pages_join_while_the_balance_changes_and_after_a_restart(statements: Statements) -> None:
    statements.set_day(2)
    await statements.venue.service.submit(transfers(1, 2, 3, 4, 5))
    first = await statements.get(2, limit=2)
    await statements.venue.service.submit(transfers(6))
    await statements.venue.checkpoint()
    second = await statements.get(2, limit=2, cursor=first.next)
    assert statements.replays == 0
    statements.restart()
    third = await statements.get(2, limit=2, cursor=second.next)
    assert [*map(summarize, (first, second, third)), third.next] == [
        "99.94 ['-0.05', '-0.04'] 99.85", "99.99 ['-0.03', '-0.02'] 99.94", "100.00 ['-0.01'] 99.99", None,
    ]  # fmt: skip
    with pytest.raises(ApiError, match="cursor: 4 is not valid"):
        await statements.get(account="bob", cursor="4")  # alice's deposit


async def test_only_a_range_that_may_lack_entries_reports_removed_history(statements: Statements) -> None:
    venue = statements.venue
    for number in range(10):
        statements.set_day(1 if number < 4 else 2)
        if number == 3:  # retention keeps the start of a segment
            await venue.submit(Deposit("alice", "USD", 100))
        await venue.service.submit([Submission(Deposit("bob", "USD", 1), submitter="x" * 128)] * 1_000)
    await venue.checkpoint()
    statements.set_day(3)
    await venue.service.submit(transfers(1))
    await venue.stop_sequencer()
    venue.retain("remove")
    for start in (venue.start_sequencer, venue.start_transactor, venue.start_service):
        await start()
    for first_day, is_removed in ((3, False), (1, True), (0, True)):
        page = await statements.get(first_day)
        last = await statements.get(first_day, cursor=page.next)
        assert (summarize(page), summarize(last)) == ("101.00 ['-0.01'] 100.99", "101.00 [] 101.00")
        assert (last.next, last.history_removed) == (None, is_removed)
    with pytest.raises(ApiError, match="the history of those days has been removed"):
        await statements.get(1, 1)


async def test_replay_that_never_gets_a_turn_ends_with_advice_for_a_member(
    statements: Statements, monkeypatch: pytest.MonkeyPatch
) -> None:
    statements.set_day(2)
    await statements.venue.submit(Deposit("alice", "USD", 1))
    monkeypatch.setattr("ordinal.web.member_api.statement.MEMBER_QUERY_TIMEOUT_S", 0.05)
    monkeypatch.setattr(statements, "run", lambda *_: asyncio.Future())
    with capture_logs() as events, pytest.raises(ApiError) as raised:
        await asyncio.wait_for(statements.get(last=1), DEADLINE_S)
    remedy = "retry later, or ask for a range that ends today, which is faster"
    assert str(raised.value) == f"query_timeout: the statement took over 0.05 s; {remedy}"
    assert [it["account"] for it in events if it["event"] == "statement timed out"] == ["alice"]
