"""A member's statement: its ledger entries over a range of trading days, between two balances.

A page starts from the account's balances after one transaction, and follows the ledger's history back from there.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, NamedTuple, cast

import msgspec
from msgspec import Meta

from exchange.record_text import to_datetime
from exchange.records.amounts import EXACT
from exchange.records.ledger.names import RESERVED_ACCOUNTS
from exchange.records.trading.reference_data import CalendarSet
from exchange.reference.published_calendar import PublishedCalendar
from exchange.runtime.fair_queue import FairQueue
from exchange.runtime.patterns import matching
from exchange.telemetry.log import logger
from ordinal.api.errors import ApiError
from ordinal.api.ledger.responses import Booked, Entry, Transaction
from ordinal.api.member_messages import STATEMENT_TRANSACTIONS, EntryKind, Statement, StatementEntry
from ordinal.api.schemas import Request
from ordinal.api.time_limits import MEMBER_QUERY_TIMEOUT_S
from ordinal.http.child_query import QUERIES_PER_HOLDER, QueryRunner
from ordinal.web.console.log_queries import BalancesQuery, CalendarQuery
from ordinal.web.console.query_child import answer_log_query
from ordinal.web.ledger_api.statements import PastBalances
from ordinal.web.member_api.presenter import as_number
from ordinal.web.valuation import MonitorLedger

STATEMENT_READS = 2
"""The most pages that are read from the ledger at once. Members take turns at these slots."""
REMEMBERED_PAGES = 256
"""The number of pages whose opening balances are cached.

They are the closing balances of the next, older page, which then needs no replay of the log.
"""
_YEARS = range(1971, 2200)

_KINDS: dict[object, EntryKind] = {
    "trade_executed": "trade",
    "trade_busted": "bust",
    "trade_corrected": "correction",
    "convert_positions": "settlement",
    "participant_set": "deposit",  # opening balances
    "deposit": "deposit",
    "withdrawal": "withdrawal",
    "transfer": "transfer",
    "post_hold": "transfer",
    "place_hold": "hold",
    "release_hold": "release",
    "expire_hold": "release",
    "reversal": "reversal",
}

log = logger()


class StatementQuery(Request, frozen=True):
    """The parameters of GET /api/v1/statement."""

    first_day: (
        Annotated[date, Meta(description="The first trading day. By default, the range has no start.")] | None
    ) = None
    last_day: Annotated[date, Meta(description="The last trading day. By default, the range ends now.")] | None = None
    limit: Annotated[int, Meta(ge=1, le=STATEMENT_TRANSACTIONS, description="The largest number of transactions.")] = (
        100
    )
    cursor: Annotated[str, matching("[1-9][0-9]{0,17}", "The `next` of the previous page.")] | None = None

    def __post_init__(self) -> None:
        for name, day in (("first_day", self.first_day), ("last_day", self.last_day)):
            if day is not None and day.year not in _YEARS:
                raise ValueError(f"{name}: {day} is not allowed; allowed: the years {_YEARS[0]} to {_YEARS[-1]}")
        if self.first_day and self.last_day and self.first_day > self.last_day:
            raise ValueError(f"first_day: {self.first_day} is after last_day, {self.last_day}; swap them")


class _Page(NamedTuple):
    """A page of an account's transactions, newest first. `previous` is the id of the next older one, or 0 if none."""

    transactions: list[Transaction]
    previous: int


class CalendarVersion(NamedTuple):
    """The cache key of the trading calendar: the plan log's latest calendar, and how often venue time was set back."""

    record: CalendarSet
    steps_back: int


class StatementReader:
    """Reads pages from the ledger. `replay` finds past balances and the trading calendar in a child process."""

    def __init__(self, ledger: MonitorLedger, replay: QueryRunner, get_version: Callable[[], CalendarVersion]) -> None:
        self._get_version = get_version
        self._calendar: tuple[CalendarVersion, PublishedCalendar] | None = None
        self._calendar_lock = asyncio.Lock()
        self._ledger = ledger
        self._replay = replay
        self._turns = FairQueue(STATEMENT_READS)
        self._remembered: dict[tuple[str, int], Mapping[str, str]] = {}
        """The cached total balances after a transaction, by account and transaction id. Oldest entry first."""

    async def read(
        self, account: str, query: StatementQuery, read_booked: Callable[[], Awaitable[Booked]]
    ) -> Statement:
        """Return one page within MEMBER_QUERY_TIMEOUT_S. Raises ApiError."""
        try:
            async with asyncio.timeout(MEMBER_QUERY_TIMEOUT_S):
                return await self._build_statement(account, query, read_booked)
        except TimeoutError as error:
            log.warning("statement timed out", account=account)
            remedy = "retry later"
            if query.last_day is not None:
                remedy += ", or ask for a range that ends today, which is faster"
            raise ApiError("query_timeout", f"the statement took over {MEMBER_QUERY_TIMEOUT_S} s; {remedy}") from error

    async def _build_statement(
        self, account: str, query: StatementQuery, read_booked: Callable[[], Awaitable[Booked]]
    ) -> Statement:
        start, end = await self._find_range(account, query)
        if query.cursor is None:
            closing, page = await self._read_first_page(account, end, query.limit, await read_booked())
        else:
            closing, page = await self._read_later_page(account, int(query.cursor), query.limit)
        count = next((n for n, it in enumerate(page.transactions) if start and it.time < start), len(page.transactions))
        previous = page.previous if count == len(page.transactions) else 0
        is_removed = bool(previous) and not page.transactions
        if is_removed:
            is_removed, previous = start is None or not await self._is_before(account, previous, start), 0
        entries = [entry for it in page.transactions[:count] for entry in present_entries(account, it)]
        opening = dict(closing)
        for entry in entries:
            opening[entry.asset] = f"{EXACT.subtract(Decimal(entry.balance), Decimal(entry.amount)):f}"
        if previous:
            self._remembered[account, previous] = opening
            if len(self._remembered) > REMEMBERED_PAGES:
                del self._remembered[next(iter(self._remembered))]
        balances = ({asset: as_number(total) for asset, total in sorted(it.items())} for it in (opening, closing))
        next_cursor = str(previous) if previous else None
        time_zone = self._get_version().record.zone.name
        return Statement(
            start=start,
            end=end,
            time_zone=time_zone,
            opening=next(balances),
            entries=entries,
            closing=next(balances),
            next=next_cursor,
            history_removed=is_removed,
        )

    async def _find_range(self, account: str, query: StatementQuery) -> tuple[datetime | None, datetime | None]:
        if query.first_day is None and query.last_day is None:
            return None, None
        async with self._calendar_lock:  # so that the members who ask at once share one child process
            calendar = await self._read_calendar(account)
        start = None if query.first_day is None else to_datetime(calendar.find_span(query.first_day)[0])
        end = None if query.last_day is None else to_datetime(calendar.find_span(query.last_day)[1])
        return start, end

    async def _read_calendar(self, account: str) -> PublishedCalendar:
        """Return the trading calendar with all its changes. It is read from the log, and cached until it changes.

        The monitor's copy of the plan log is not enough, because it does not say when a change reached the partitions.
        """
        version = self._get_version()
        if self._calendar is not None:
            known, calendar = self._calendar
            # Compare the records by identity too. The operator may have changed the calendar and then changed it back.
            if known.record is version.record and known == version and calendar.days.follows(version.record):
                return calendar
        calendar = cast(PublishedCalendar, await self._replay.run(account, answer_log_query, CalendarQuery()))
        self._calendar = version, calendar
        return calendar

    async def _read_first_page(
        self, account: str, end: datetime | None, limit: int, booked: Booked
    ) -> tuple[Mapping[str, str], _Page]:
        """Return the total balances at the time `end`, and the page of transactions before it.

        The current balances are used if the account has no transaction since `end`. Otherwise the log is replayed.
        """
        if booked.last_transaction is not None:
            page = await self._read_page(account, booked.last_transaction, limit)
            if end is None or not booked.last_transaction or (page.transactions and page.transactions[0].time < end):
                return {asset: it.total for asset, it in booked.balances.balances.items()}, page
        past = await self._find_past(BalancesQuery(account, end))
        return past.totals, await self._read_page(account, past.last_transaction, limit)

    async def _read_later_page(self, account: str, newest: int, limit: int) -> tuple[Mapping[str, str], _Page]:
        try:
            page = await self._read_page(account, newest, limit)
        except ApiError as error:
            if error.code != "invalid_request":
                raise
            raise ApiError(error.code, f"cursor: {newest} is not valid; use the `next` of the previous page") from error
        if (totals := self._remembered.get((account, newest))) is None:
            if not page.transactions:
                raise ApiError(
                    "history_removed", "retention has removed this page; ask the operator for its statements"
                )
            totals = (await self._find_past(BalancesQuery(account, page.transactions[0].time, newest))).totals
        return totals, page

    async def _read_page(self, account: str, newest: int, limit: int) -> _Page:
        """Return a page that goes back from the transaction `newest`. It is empty if retention has removed `newest`."""
        if not newest:
            return _Page([], 0)
        if self._turns.count(account) >= QUERIES_PER_HOLDER:
            problem = f"{account} has {QUERIES_PER_HOLDER} unfinished requests for statements"
            raise ApiError("overloaded", f"{problem}; retry when one has been answered")
        cursor = msgspec.msgpack.encode(newest).hex()  # the ledger API's cursor is the encoded transaction id
        try:
            async with self._turns.take_turn(account):
                page = await self._ledger.read(lambda ledger: ledger.list_history(account, cursor, limit))
        except ApiError as error:
            if error.code != "history_removed":
                raise
            return _Page([], newest)
        return _Page(page.items, msgspec.msgpack.decode(bytes.fromhex(page.next), type=int) if page.next else 0)

    async def _is_before(self, account: str, transaction: int, time: datetime) -> bool:
        """Return whether a transaction that retention has removed is known to be from before `time`."""
        try:
            return (await self._find_past(BalancesQuery(account, time))).last_transaction >= transaction
        except ApiError as error:
            if error.code != "history_removed":
                raise
            return False

    async def _find_past(self, query: BalancesQuery) -> PastBalances:
        return cast(PastBalances, await self._replay.run(query.account, answer_log_query, query))


def present_entries(account: str, transaction: Transaction) -> list[StatementEntry]:
    """Return an account's entries, last first. Only fields that cannot identify another account are copied."""
    operation = transaction.operation
    symbol = operation["asset"] if operation["type"] == "convert_positions" else operation.get("symbol")
    price = operation.get("price")
    # Show the memo only if no other member is involved. The memo of a transfer or a hold often names the other side.
    is_external = operation["type"] in ("deposit", "withdrawal", "reversal") and all(
        entry.account in (account, *RESERVED_ACCOUNTS) for entry in transaction.entries
    )
    return [
        StatementEntry(
            transaction=transaction.id,
            time=transaction.time,
            kind=_classify(entry, operation),
            asset=entry.asset,
            amount=as_number(entry.amount),
            balance=as_number(entry.total),
            locked=as_number(entry.held),
            symbol=None if symbol is None else str(symbol),
            price=None if price is None else as_number(str(price)),
            trade_id=str(operation["trade_id"]) if "trade_id" in operation else None,
            memo=transaction.memo if is_external else None,
            reverses=transaction.reverses[0] if operation["type"] == "reversal" else None,
        )
        for entry in reversed(transaction.entries)
        if entry.account == account
    ]


def _classify(entry: Entry, operation: Mapping[str, object]) -> EntryKind:
    if entry.fee:
        return "fee"
    steps = operation.get("operations")
    if isinstance(steps, list):
        is_credit = not entry.amount.startswith("-")
        for step in steps:  # a chain does not say which step made an entry, so look for a step that matches it
            is_same = (step.get("asset"), step.get("amount")) == (entry.asset, entry.amount.removeprefix("-"))
            holder = step.get("account") or step.get("target" if is_credit else "source")
            if (
                is_same
                and holder == entry.account
                and step["type"] in ("transfer", "deposit" if is_credit else "withdrawal")
            ):
                return _KINDS[step["type"]]
    return _KINDS.get(operation["type"], "other")
