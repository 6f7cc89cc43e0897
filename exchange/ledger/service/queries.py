"""Queries of committed state and history. A running service and a stopped venue's log use the same class."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Container, Mapping
from contextlib import suppress
from typing import NamedTuple

from exchange.ledger.holdings import Holding
from exchange.ledger.service.errors import (
    HistoryUnavailableError,
    InvalidRequestError,
    LedgerError,
    NotFoundError,
    OverloadedError,
    PositionLostError,
    UnavailableError,
)
from exchange.ledger.service.limits import LedgerServiceLimits
from exchange.ledger.service.view import clearing_end, restore_stored_view
from exchange.ledger.state import Account, LedgerState, hash_reference
from exchange.records.amounts import round_up, to_exact
from exchange.records.ledger.names import TRADES_PREFIX, TRANSACTIONS
from exchange.records.ledger.transactions import FunctionChanged, Hold, Transaction, decode_transaction
from exchange.records.partitions import CLEARING
from exchange.records.positions import StreamPosition, skip_lost
from exchange.runtime.fair_queue import PacedQueue
from exchange.runtime.times import SECOND_NS, MonotonicNs, MonotonicSeconds, UtcNs
from exchange.streams.api import History, HistoryRemovedError, LogError, ReadGapError, StreamClient

_MAX_CHARGE_NS = 20_000_000
"""The longest time for which one read of the log is charged against the limit `ledger_read_percent`.

That limit bounds the time for which reads keep the sequencer busy. A read that takes longer than _MAX_CHARGE_NS has
spent most of its time waiting in a queue, and waiting is no work for the sequencer.
"""

ReadPayloads = Callable[[StreamPosition], Awaitable[list[bytes]]]
"""Reads the `transactions` stream from a durable position. Returns consecutive payloads, or raises LogError.

The result has at least one payload.
"""

PAGE_BYTES = 1024 * 1024
PAGE_S = 2.0
"""The time limit for reading one page of transactions. A page ends early at this limit, or at PAGE_BYTES."""

_SCANNED_KEYS = 2_000
"""The number of keys that a listing scans before it yields to the event loop."""

ValueKey = tuple[str, str, int]
"""The (account, asset, key) of a value in a function's state."""

LEDGER_PAGE_SIZE = 1_000
"""The largest `limit` of a paged query."""


class PacedReader:
    """Reads old transactions from the sequencer, slowly enough not to delay the orders on the sequencer's event loop.

    Token holders take turns, and each turn reads one block. After each read, the reader pauses for a time that is
    proportional to the read's duration. So an order waits for at most one read.
    """

    def __init__(
        self, client: StreamClient, limits: LedgerServiceLimits, clock: Callable[[], MonotonicSeconds]
    ) -> None:
        self._client = client
        self._limits = limits
        self.turns = PacedQueue(limits.ledger_read_percent, lambda: MonotonicNs(round(clock() * SECOND_NS)))
        self.reads = 0

    async def read(self, holder: str, first: StreamPosition) -> list[bytes]:
        """Return the payloads from `first` to the end of its block. Raises OverloadedError and UnavailableError."""
        if (waiting := self.turns.count(holder)) >= self._limits.ledger_waiting_requests:
            problem = f"{waiting} queries of {holder} are reading the log (ledger_waiting_requests)"
            raise OverloadedError(f"{problem}; retry later")
        try:
            async with (
                asyncio.timeout(self._limits.ledger_timeout_ms / 1000),
                self.turns.take_turn(holder, _MAX_CHARGE_NS),
            ):
                self.reads += 1
                return (await self._client.read_stream(CLEARING, TRANSACTIONS, first, max_records=1)).payloads
        except (ConnectionError, TimeoutError) as error:
            raise UnavailableError("the sequencer did not answer a read of the log; retry later") from error


class BackwardCursor:
    """Fetches committed transactions in descending order of id, for one request. It keeps the last block read."""

    def __init__(self, state: LedgerState, read: ReadPayloads) -> None:
        self._state = state
        self._read = read
        self._first = 0
        self._payloads: list[bytes] = []
        self.fetched_bytes = 0

    async def fetch(self, transaction_id: int) -> Transaction:
        """Return a transaction that the state has applied. Raises HistoryUnavailableError and the reader's errors."""
        position = self._state.find_position(transaction_id)
        assert position is not None
        if 0 < self._first - position < len(self._payloads):
            # The wanted transaction lies shortly before the cached block, so prefetch the transactions that precede it.
            # Ignore errors, because the prefetch may hit an unreadable block even if the wanted transaction is
            # readable. `_load` below then reads that transaction directly.
            with suppress(LogError, ReadGapError):
                await self._read_behind(position)
        if not self._has(position):
            try:
                await self._load(position)
            except (LogError, ReadGapError) as error:
                is_removed = isinstance(error, HistoryRemovedError)
                raise HistoryUnavailableError(f"transaction {transaction_id}", is_removed) from error
        payload = self._payloads[position - self._first]
        self.fetched_bytes += len(payload)
        return decode_transaction(payload)

    async def _read_behind(self, position: int) -> None:
        """Load `position` together with the transactions just before it, which the next fetches are likely to need.

        A read goes forwards, but the cursor moves backwards. If each read began at the wanted position, the history of
        a busy account would take one read per transaction.
        """
        await self._load(max(0, position - len(self._payloads)))
        if not self._has(position):
            await self._load(self._first + len(self._payloads))

    async def _load(self, first: int) -> None:
        self._first, self._payloads = first, await self._read(StreamPosition(first))

    def _has(self, position: int) -> bool:
        return 0 <= position - self._first < len(self._payloads)


class Balance(NamedTuple):
    """A balance in minor units.

    Three parts of `total` are not available: `held` for holds, `reserved` for the open orders of a credit-checked
    participant, and `collateral` for short positions.
    """

    total: int
    held: int
    reserved: int = 0
    credit_line: int = 0
    net_deposits: int = 0
    """The part of `total` that does not come from trading."""
    collateral: int = 0

    @property
    def available(self) -> int:
        """The total minus `held`, `reserved` and `collateral`. It is negative while a credit line is in use."""
        return self.total - self.held - self.reserved - self.collateral


class QueryPage[Item, Cursor](NamedTuple):
    """One page of a result.

    To get the next page, pass `next` as the query's argument `after` or `start`. On the last page, `next` is None.
    """

    items: list[Item]
    next: Cursor | None


class LedgerQueries:
    """Answers queries from the view's state and the log.

    Most queries raise NotFoundError for an account, function or transaction that does not exist. A paged query raises
    InvalidRequestError for a bad page argument. Queries that return transactions read the log. They can also raise
    HistoryUnavailableError, PositionLostError and the errors of `read`.

    A long scan of the state is split into slices. For each slice, the token holder `holder` waits for a turn in
    `turns`.
    """

    def __init__(
        self, state: LedgerState, read: ReadPayloads, turns: PacedQueue | None = None, holder: str = ""
    ) -> None:
        self._turns = turns
        self._holder = holder
        self._state = state
        self._read = read

    @property
    def last_id(self) -> int:
        """The id of the last transaction that queries reflect."""
        return self._state.last_id

    @property
    def scales(self) -> Mapping[str, int]:
        """The number of decimal places of each asset."""
        return self._state.assets

    @property
    def alert_counts(self) -> dict[str, int]:
        """The number of alerts ever raised, by reason."""
        return self._state.count_alerts()

    @property
    def reversed_by(self) -> Mapping[int, int]:
        """For each reversed transaction that the ledger remembers, the id of the transaction that reversed it."""
        return self._state.reversals.reversed_by

    @property
    def frozen(self) -> Container[str]:
        """The frozen accounts."""
        return self._state.frozen

    @property
    def trades_noted_since(self) -> UtcNs | None:
        """The time from which `last_trades` and `amendments` cover every trade, or None if they are not tracked."""
        return self._state.trades_noted_since

    def last_trades(self) -> dict[str, tuple[int, int]]:
        """Return the latest booked trade of each symbol partition, identified by its fields `cause` and `number`."""
        return {source.removeprefix(TRADES_PREFIX): trade for source, trade in self._state.last_trades.items()}

    def amendments(self, account: str) -> dict[str, int]:
        """Count an account's busts and corrections in each symbol partition, since that partition's latest trade."""
        by_source = self._state.amendments.items()
        return {source.removeprefix(TRADES_PREFIX): it[account] for source, it in by_source if account in it}

    def has_account(self, account: str) -> bool:
        """Return whether an account is open."""
        return account in self._state.accounts

    def is_participant(self, account: str) -> bool:
        """Return whether an account is that of a participant."""
        return account in self._state.credit_lines

    def is_settled_contract(self, asset: str) -> bool:
        """Return whether an asset is a contract that has been settled."""
        contract = self._state.contracts.get(asset)
        return contract is not None and contract.settlement is not None

    def balances(self, account: str) -> dict[str, Balance]:
        """Return an account's balances, for each asset in which it has ever had an entry or has a credit line."""
        state, stored, balances = self._state, self._require_account(account), {}
        collateral = state.sum_collateral(account)
        for asset in sorted(stored.balances.keys() | state.credit_lines.get(account, {}).keys()):
            total, held = stored.balances.get(asset, (0, 0))
            exact = sum(max(0, min(int(it.reserved), int(it.amount))) for it in state.list_budgets(account, asset))
            reserved, line = round_up(exact, to_exact(1, state.assets[asset])), state.find_credit_line(account, asset)
            locked, net_deposits = collateral.get(asset, 0), int(stored.net_deposits.get(asset, 0))
            balances[asset] = Balance(
                total=int(total),
                held=int(held) - locked,
                reserved=reserved,
                credit_line=line,
                net_deposits=net_deposits,
                collateral=locked,
            )
        return balances

    def holdings(self, account: str) -> Mapping[str, Holding]:
        """Return an account's trades by base asset."""
        return self._state.holdings.get(account, {})

    def last_transaction(self, account: str) -> int:
        """Return the id of an account's latest transaction with an entry, or 0."""
        return self._require_account(account).last_id

    def overdrafts(self, account: str) -> dict[str, int]:
        """Return by how many minor units a credit-checked participant exceeds its credit line, by asset."""
        return self._state.find_overdrafts(account)

    async def overdrawn(self, after: str = "", limit: int = 100) -> QueryPage[tuple[str, int], str]:
        """Return the overdrawn participants in order of name, each with the id of the transaction that overdrew it."""
        page = await self._select(self._state.overdrawn, after, limit)
        return QueryPage([(account, self._state.overdrawn[account]) for account in page.items], page.next)

    def budgets(self, account: str) -> dict[str, dict[str, int]]:
        """Return an account's credit budgets by asset and then by symbol partition, rounded down to minor units."""
        self._require_account(account)
        budgets: dict[str, dict[str, int]] = {}
        for partition, by_asset in sorted(self._state.budgets.get(account, {}).items()):
            for asset, budget in by_asset.items():
                budgets.setdefault(asset, {})[partition] = int(budget.amount) // to_exact(1, self._state.assets[asset])
        return dict(sorted(budgets.items()))

    async def accounts(self, after: str = "", limit: int = 100, search: str = "") -> QueryPage[str, str]:
        """Return the account names that contain `search`, ignoring case. They are in ascending order."""
        wanted = search.casefold()
        return await self._select(self._state.accounts, after, limit, lambda name: wanted in name.casefold())

    async def holds(self, account: str | None = None, after: str = "", limit: int = 100) -> QueryPage[Hold, str]:
        """Return the open holds, ordered by name. If `account` is given, it must be a hold's source or target."""
        holds = self._state.holds
        if account is not None:
            self._require_account(account)

        def is_wanted(name: str) -> bool:
            return name in holds and account in (None, holds[name].source, holds[name].target)

        page = await self._select(holds, after, limit, is_wanted)
        return QueryPage([holds[name] for name in page.items], page.next)

    def functions(self) -> list[FunctionChanged]:
        """Return the latest version of each function, ordered by name. A removed function has no digest."""
        return [function for _, function in sorted(self._state.functions.items())]

    async def function_state(
        self, name: str, after: ValueKey | None = None, limit: int = 100
    ) -> QueryPage[tuple[ValueKey, int], ValueKey]:
        """Return a function's keys and values in ascending order of key. This also works for a removed function."""
        if name not in self._state.functions:
            raise NotFoundError("function", name)
        values = self._state.values.get(name, {})
        page = await self._select(values, after, limit)
        return QueryPage([(key, int(values[key])) for key in page.items], page.next)

    async def transaction(self, transaction_id: int) -> Transaction:
        """Return a committed transaction, whatever its status."""
        if self._state.find_position(transaction_id) is None:
            raise NotFoundError("transaction", transaction_id)
        return await BackwardCursor(self._state, self._read).fetch(transaction_id)

    async def history(self, account: str, start: int | None = None, limit: int = 100) -> QueryPage[Transaction, int]:
        """Return the transactions with an entry for an account, newest first.

        A page can have fewer than `limit` items even if it is not the last.
        """

        def previous(transaction: Transaction) -> int | None:
            return next((entry.previous for entry in transaction.entries if entry.account == account), None)

        return await self._follow(self._require_account(account).last_id, previous, start, limit)

    async def find(self, reference: str, start: int | None = None, limit: int = 100) -> QueryPage[Transaction, int]:
        """Return each submitter's first transaction with `reference`, newest first.

        A page can be empty although more pages follow.
        """
        self._check_limit(limit)
        head = self._state.last_uses.get(hash_reference(reference), 0)
        page = await self._follow(head, lambda each: each.previous_use, start, LEDGER_PAGE_SIZE)
        found = [each for each in page.items if each.reference == reference]
        return QueryPage(found[:limit], found[limit].id if len(found) > limit else page.next)

    async def alerts(self, start: int | None = None, limit: int = 100) -> QueryPage[Transaction, int]:
        """Return the transactions with alerts, newest first.

        A page can have fewer than `limit` items even if it is not the last.
        """
        return await self._follow(self._state.last_alert, lambda each: each.details.previous_alert, start, limit)

    async def _follow(
        self, head: int, previous: Callable[[Transaction], int | None], start: int | None, limit: int
    ) -> QueryPage[Transaction, int]:
        """Return a page of a linked list of transactions, newest first. The list starts at the id `head`.

        `previous` takes a transaction, and returns the id of the next older one in the list, or 0 if there is none. It
        returns None if the given transaction is not in the list.
        """
        self._check_limit(limit)
        if start is not None and skip_lost(self._state.lost_ids, start) > start:
            problem = f"cursor: transaction {start} was lost in a restore or an accepted loss"
            raise PositionLostError(f"{problem}; discard the pages that you have read, and start without a cursor")
        invalid_start = f"start: transaction {start} is not in this list; use the `next` of the previous page"
        if start is not None and (start > head or self._state.find_position(start) is None):
            raise InvalidRequestError(invalid_start)
        now = asyncio.get_running_loop().time
        cursor, deadline, next_id = BackwardCursor(self._state, self._read), now() + PAGE_S, start or head
        found: list[Transaction] = []
        while next_id and len(found) < limit and cursor.fetched_bytes < PAGE_BYTES and now() < deadline:
            try:
                transaction = await cursor.fetch(next_id)
            except LedgerError:
                if found:
                    break  # return the transactions read so far; the request for the next page will get the error
                raise
            if (earlier := previous(transaction)) is None:
                raise InvalidRequestError(invalid_start)
            found.append(transaction)
            next_id = earlier
        return QueryPage(found, next_id or None)

    async def _select[Key: (str, ValueKey)](
        self, keys: Collection[Key], after: Key | None, limit: int, is_wanted: Callable[[Key], bool] = bool
    ) -> QueryPage[Key, Key]:
        """Return the next page of `keys` in ascending order, by scanning all of them.

        A sorted index would avoid the scan, but would slow down every update, and listings are rare. The scan yields to
        the event loop between slices, so the state can change meanwhile. Keys that were deleted during the scan are
        left out of the page.
        """
        self._check_limit(limit)
        found: list[Key] = []

        def scan(some: list[Key]) -> None:
            found.extend([key for key in some if (after is None or key > after) and is_wanted(key)])
            found.sort()
            del found[limit + 1 :]

        if self._turns is None:
            scan(list(keys))
        else:
            await self._turns.map_slices(self._holder, scan, keys, _SCANNED_KEYS)
        items = [key for key in found[:limit] if key in keys]
        return QueryPage(items, found[limit - 1] if len(found) > limit else None)

    def _check_limit(self, limit: int) -> None:
        if not 1 <= limit <= LEDGER_PAGE_SIZE:
            raise InvalidRequestError(f"limit: {limit} is not allowed; allowed: 1 to {LEDGER_PAGE_SIZE}")

    def _require_account(self, name: str) -> Account:
        if name not in self._state.accounts:
            raise NotFoundError("account", name)
        return self._state.accounts[name]


def open_stored_queries(history: History) -> LedgerQueries:
    """Return the queries over a stopped venue's log. Raises HistoryUnavailableError.

    The queries read the log synchronously, and so block the event loop.
    """

    async def read(first: StreamPosition) -> list[bytes]:
        return [next(history.stream_records(CLEARING, TRANSACTIONS, first)).payload]

    try:
        view, records = restore_stored_view(history, clearing_end(history))
        for record in records:
            view.append(record.stream_position, (record.payload,))
    except LogError as error:
        raise HistoryUnavailableError("the ledger's latest state", isinstance(error, HistoryRemovedError)) from error
    return LedgerQueries(view.state, read)
