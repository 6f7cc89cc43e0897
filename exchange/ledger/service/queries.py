"""Queries of committed state and history. A running service and a stopped venue's log use the same class."""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from heapq import nsmallest
from typing import Generic, NamedTuple, TypeVar

from ordinal.exchange.ledger.service.errors import (
    HistoryUnavailableError,
    InvalidRequestError,
    LedgerError,
    NotFoundError,
)
from ordinal.exchange.ledger.service.limits import LedgerServiceLimits
from ordinal.exchange.ledger.service.reader import BackwardCursor, ReadPayloads
from ordinal.exchange.ledger.service.recovery import clearing_end, restore_stored_view
from ordinal.exchange.ledger.state import Account, AssetCredit, LedgerState
from ordinal.exchange.records.ledger.functions import FunctionChanged
from ordinal.exchange.records.ledger.streams import TRANSACTIONS
from ordinal.exchange.records.ledger.transactions import Hold, Transaction
from ordinal.exchange.records.partitions import CLEARING
from ordinal.exchange.records.positions import StreamPosition
from ordinal.exchange.streams.api import History, HistoryRemovedError, LogError

PAGE_BYTES = 1024 * 1024
PAGE_S = 2.0
"""A page of transactions ends early once its records reach PAGE_BYTES, or reading them has taken this long."""

ValueKey = tuple[str, str, int]
"""The (account, asset, key) of a value in a function's state."""

_Item = TypeVar("_Item")
_Cursor = TypeVar("_Cursor")
_Key = TypeVar("_Key", str, ValueKey)


class Balance(NamedTuple):
    """A balance in minor units. `held` is the part of `total` that is reserved."""

    total: int
    held: int


class Page(NamedTuple, Generic[_Item, _Cursor]):
    """Part of a result. `next` is the `after` or `start` of the next page, or None if this is the last."""

    items: list[_Item]
    next: _Cursor | None


class LedgerQueries:
    """Answers queries from the view's state and the log.

    Each query raises NotFoundError if its subject does not exist, and InvalidRequestError for a bad page argument.
    The asynchronous ones read the log, and can also raise HistoryUnavailableError and the errors of `read`.
    """

    def __init__(self, state: LedgerState, read: ReadPayloads, limits: LedgerServiceLimits) -> None:
        self._state = state
        self._read = read
        self._limits = limits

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

    def balances(self, account: str) -> dict[str, Balance]:
        """Return an account's balance in each asset in which it has had an entry, ordered by asset."""
        balances = sorted(self._require_account(account).balances.items())
        return {asset: Balance(int(total), int(held)) for asset, (total, held) in balances}

    def budgets(self, account: str) -> dict[str, AssetCredit]:
        """Return an account's credit budgets, ordered by asset. Only a credit-checked participant has any."""
        self._require_account(account)
        return dict(sorted(self._state.credit.get(account, {}).items()))

    def accounts(self, after: str = "", limit: int = 100) -> Page[str, str]:
        """Return account names in ascending order."""
        return self._select(self._state.accounts, after, limit)

    def holds(self, account: str | None = None, after: str = "", limit: int = 100) -> Page[Hold, str]:
        """Return open holds by name: all of them, or those with `account` as source or target."""
        holds = self._state.holds
        names: Iterable[str] = holds
        if account is not None:
            self._require_account(account)
            names = (hold.name for hold in holds.values() if account in (hold.source, hold.target))
        page = self._select(names, after, limit)
        return Page([holds[name] for name in page.items], page.next)

    def functions(self) -> list[FunctionChanged]:
        """Return the latest version of each function, ordered by name. A removed function has no digest."""
        return [function for _, function in sorted(self._state.functions.items())]

    def function_state(
        self, name: str, after: ValueKey | None = None, limit: int = 100
    ) -> Page[tuple[ValueKey, int], ValueKey]:
        """Return a function's keys and values in ascending order of key. They outlive the function's removal."""
        if name not in self._state.functions:
            raise NotFoundError("function", name)
        values = self._state.values.get(name, {})
        page = self._select(values, after, limit)
        return Page([(key, int(values[key])) for key in page.items], page.next)

    async def transaction(self, transaction_id: int) -> Transaction:
        """Return a committed transaction, whatever its status."""
        if self._state.find_position(transaction_id) is None:
            raise NotFoundError("transaction", transaction_id)
        return await BackwardCursor(self._state, self._read).fetch(transaction_id)

    async def history(self, account: str, start: int | None = None, limit: int = 100) -> Page[Transaction, int]:
        """Return the transactions with an entry for an account, newest first. A short page need not be the last."""

        def previous(transaction: Transaction) -> int | None:
            return next((entry.previous for entry in transaction.entries if entry.account == account), None)

        return await self._follow(self._require_account(account).last_id, previous, start, limit)

    async def alerts(self, start: int | None = None, limit: int = 100) -> Page[Transaction, int]:
        """Return the transactions with alerts, newest first. A short page need not be the last."""
        return await self._follow(self._state.last_alert, lambda each: each.details.previous_alert, start, limit)

    async def _follow(
        self, head: int, previous: Callable[[Transaction], int | None], start: int | None, limit: int
    ) -> Page[Transaction, int]:
        """Follow a list of back pointers that ends with 0. `previous` returns None for a transaction outside it."""
        self._check_limit(limit)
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
                    break  # return what is readable; the next page reports the error
                raise
            if (earlier := previous(transaction)) is None:
                raise InvalidRequestError(invalid_start)
            found.append(transaction)
            next_id = earlier
        return Page(found, next_id or None)

    def _select(self, keys: Iterable[_Key], after: _Key | None, limit: int) -> Page[_Key, _Key]:
        """Scan for the next keys. Listings are rare, so a sorted index would not repay its cost in every update."""
        self._check_limit(limit)
        found = nsmallest(limit + 1, keys if after is None else (key for key in keys if key > after))
        return Page(found[:limit], found[limit - 1] if len(found) > limit else None)

    def _check_limit(self, limit: int) -> None:
        if not 1 <= limit <= self._limits.ledger_page_size:
            raise InvalidRequestError(f"limit: {limit} is not allowed; allowed: 1 to {self._limits.ledger_page_size}")

    def _require_account(self, name: str) -> Account:
        if name not in self._state.accounts:
            raise NotFoundError("account", name)
        return self._state.accounts[name]


def open_stored_queries(history: History, limits: LedgerServiceLimits) -> LedgerQueries:
    """Return the queries over a stopped venue's log. All reads block. Raises HistoryUnavailableError."""

    async def read(first: StreamPosition) -> list[bytes]:
        return [next(history.stream_records(CLEARING, TRANSACTIONS, first)).payload]

    try:
        view, records = restore_stored_view(history, clearing_end(history))
        for record in records:
            view.apply(record.stream_position, (record.payload,))
    except LogError as error:
        raise HistoryUnavailableError("the ledger's latest state", isinstance(error, HistoryRemovedError)) from error
    return LedgerQueries(view.state, read, limits)
