"""Daily statements as CSV, read from the log of a running or stopped venue.

The opening balances come from the last checkpoint before the day. Rows are written as transactions are read, so memory
depends on the number of accounts and not on the number of entries.
"""

import csv
from contextlib import suppress
from datetime import date, timedelta
from typing import NamedTuple, TextIO

from exchange.decoding.checkpoints.restore import checkpoints_from, restore_nearest
from exchange.ledger.service.errors import HistoryUnavailableError, NotFoundError
from exchange.ledger.service.view import LedgerView, clearing_end, restore_stored_view
from exchange.ledger.state import Account, LedgerState
from exchange.record_text import escape_cell, time_text
from exchange.records.amounts import Amount
from exchange.records.codec import decimal_text
from exchange.records.ledger.names import TRANSACTIONS, TRANSACTOR
from exchange.records.ledger.operations import Forced
from exchange.records.ledger.trades import TradeBusted, TradeCorrected
from exchange.records.ledger.transactions import Transaction, decode_transaction
from exchange.records.partitions import CLEARING
from exchange.records.positions import End, Position, StreamPosition
from exchange.records.trading.entities import Token
from exchange.reference.published_calendar import read_calendar
from exchange.runtime.times import UtcNs
from exchange.streams.api import History, HistoryRemovedError, LogError
from exchange.streams.venue_time import Timeline, find_by_time
from ordinal.api.ledger.presenter import sees_reference


class _Row(NamedTuple):
    """The columns of a statement."""

    date: str
    account: str
    asset: str
    type: str
    amount: str
    total: str
    held: str
    transaction: int | None = None
    time: str = ""
    operation: str = ""
    reference: str = ""
    memo: str = ""


class PastBalances(NamedTuple):
    """An account's total balances by asset at a past moment, and the id of its latest transaction until then, or 0."""

    totals: dict[str, str]
    last_transaction: int


def write_statement(
    history: History,
    day: date,
    out: TextIO,
    account: str | None = None,
    durable: End | None = None,
    reader: Token | None = None,
    has_header: bool = True,
) -> bool:
    """Write the statement of one account, or of all, for a trading day. Return whether it is final.

    A statement is final once the log shows that the transactor has passed the end of the day.

    For a running venue, `durable` is the clearing partition's durable end, taken before `history` was opened. If
    `reader` is given, the references that this token may not see are left out.

    Raises NotFoundError, before any output, if the account did not exist by the end of the day. Raises
    HistoryUnavailableError if the log cannot be read. No closing rows are written in that case.
    """
    end = clearing_end(history) if durable is None else min(durable, clearing_end(history))
    try:
        start_ns, end_ns = read_calendar(history).find_span(day)
        view, records = restore_stored_view(history, _count_records_before(history, start_ns, end))
        statement = _Statement(view.state, day, out, account, reader, has_header)
        next_day = _count_records_before(history, end_ns, end)
        checkpoint = next(checkpoints_from(history, TRANSACTOR, CLEARING, next_day), None) if next_day < end else None
        is_final = checkpoint is not None
        timeline = Timeline(history, CLEARING)
        for record in records:
            transaction = decode_transaction(record.payload)
            # Normally `transaction.time` is the earlier time. The sequencing time is earlier only if venue time was set
            # back between the two.
            time = timeline.correct(record.position, min(transaction.time, record.sequencing_time))
            if time >= end_ns or record.position >= end:
                is_final = time >= end_ns and next_day < end
                break
            if time >= start_ns:
                statement.add(transaction)
            else:
                view.state.apply(transaction)
    except LogError as error:
        raise HistoryUnavailableError(f"the history of {day}", isinstance(error, HistoryRemovedError)) from error
    statement.close()
    return is_final


def write_statements_until(history: History, last: date, out: TextIO, account: str | None, durable: End | None) -> bool:
    """Write the statements of all days up to `last` under one header. Returns and raises like `write_statement`.

    Raises HistoryRemovedError if the ledger's first record is no longer in the log.
    """
    day, has_header = last, True
    if clearing_end(history):
        first = next(history.records(CLEARING, Position(0)))
        day = read_calendar(history).find_day(
            Timeline(history, CLEARING).correct(first.position, first.sequencing_time)
        )
    while day < last:
        with suppress(NotFoundError):  # the account was opened on a later day
            write_statement(history, day, out, account, durable, has_header=has_header)
            has_header = False
        day += timedelta(days=1)
    return write_statement(history, last, out, account, durable, has_header=has_header)


def has_entries_before(history: History, day: date, account: str | None) -> bool:
    """Return whether an account has an entry before a trading day. None means any account. Raises LogError."""
    start_ns, _ = read_calendar(history).find_span(day)
    view, records = restore_stored_view(history, _count_records_before(history, start_ns, clearing_end(history)))
    if any(it.balances for name, it in view.state.accounts.items() if account in (None, name)):
        return True
    timeline = Timeline(history, CLEARING)
    for record in records:
        transaction = decode_transaction(record.payload)
        if timeline.correct(record.position, min(transaction.time, record.sequencing_time)) >= start_ns:
            break
        if any(account in (None, entry.account) for entry in transaction.entries):
            return True
    return False


def find_past_balances(
    history: History, account: str, durable: End, time_ns: UtcNs | None, transaction: int | None = None
) -> PastBalances:
    """Return an account's balances just before `time_ns`, or the latest if it is None. Raises HistoryUnavailableError.

    If `transaction` is given, return the balances just after that transaction. `time_ns` must then be its time.
    """
    end = min(durable, clearing_end(history))
    try:
        cut_end = end if time_ns is None else _count_records_before(history, time_ns, end)
        view, cut = restore_nearest(history, LedgerView, CLEARING, cut_end)
        # The checkpoint can be too new if venue time was set back after the transaction. Try earlier ones.
        while transaction is not None and view.state.last_id > transaction:
            view, cut = restore_nearest(history, LedgerView, CLEARING, End(cut.end - 1))
        state, timeline = view.state, Timeline(history, CLEARING)
        for record in history.stream_records(CLEARING, TRANSACTIONS, StreamPosition(state.count)):
            found = decode_transaction(record.payload)
            time = timeline.correct(record.position, min(found.time, record.sequencing_time))
            is_later = found.id > transaction if transaction else time_ns is not None and time >= time_ns
            if is_later or record.position >= end:
                break
            state.apply(found)
    except LogError as error:
        raise HistoryUnavailableError("the history of those days", isinstance(error, HistoryRemovedError)) from error
    stored = state.accounts.get(account, Account())
    totals = {asset: decimal_text(int(it), state.assets[asset]).decode() for asset, (it, _) in stored.balances.items()}
    return PastBalances(totals, stored.last_id)


def _count_records_before(history: History, time_ns: UtcNs, end: End) -> End:
    """Return the number of clearing records that were sequenced before a time. Raises LogError."""
    found = find_by_time(history, CLEARING, time_ns, end)
    if found:
        next(history.records(CLEARING, Position(found - 1)))  # raises if the time lies within removed history
    return End(found)


class _Statement:
    """Writes the opening balances, then the entries in order of id, then the closing balances."""

    def __init__(
        self, state: LedgerState, day: date, out: TextIO, account: str | None, reader: Token | None, has_header: bool
    ) -> None:
        self._state = state
        self._day = day.isoformat()
        self._writer = csv.writer(out)
        self._account = account
        self._reader = reader
        self._has_header = has_header
        self._is_open = False

    def add(self, transaction: Transaction) -> None:
        """Apply one of the day's transactions and write its entries."""
        entries = [(n, entry) for n, entry in enumerate(transaction.entries) if self._account in (None, entry.account)]
        if entries:
            self._open()
        accounts = self._state.accounts
        new_balances = dict.fromkeys(
            (entry.account, entry.asset)
            for _, entry in entries
            if entry.account not in accounts or entry.asset not in accounts[entry.account].balances
        )
        self._state.apply(transaction)
        for account, asset in new_balances:
            self._writer.writerow(self._build_row("opening", account, asset, 0, 0))
        for number, entry in entries:
            operation, reference = _describe_entry(transaction, number)
            if transaction.reference and self._reader is not None and not sees_reference(self._reader, transaction):
                reference = ""
            row = self._build_row("entry", entry.account, entry.asset, entry.total, entry.held)._replace(
                amount=self._format_amount(entry.amount, entry.asset),
                transaction=transaction.id,
                time=time_text(transaction.time),
                operation=operation,
                reference=escape_cell(reference),
                memo=escape_cell(transaction.details.memo),
            )
            self._writer.writerow(row)

    def close(self) -> None:
        """Write the closing balances."""
        if self._account is not None and self._account not in self._state.accounts:
            raise NotFoundError("account", self._account)
        self._open()
        self._write_balances("closing")

    def _open(self) -> None:
        if not self._is_open:
            self._is_open = True
            if self._has_header:
                self._writer.writerow(_Row._fields)
            self._write_balances("opening")

    def _write_balances(self, row_type: str) -> None:
        accounts = self._state.accounts
        selected = accounts if self._account is None else accounts.keys() & {self._account}
        for name in sorted(selected):
            for asset, (total, held) in sorted(accounts[name].balances.items()):
                self._writer.writerow(self._build_row(row_type, name, asset, total, held))

    def _build_row(self, row_type: str, account: str, asset: str, total: Amount, held: Amount) -> _Row:
        return _Row(
            date=self._day,
            account=escape_cell(account),
            asset=escape_cell(asset),
            type=row_type,
            amount="",
            total=self._format_amount(total, asset),
            held=self._format_amount(held, asset),
        )

    def _format_amount(self, amount: Amount, asset: str) -> str:
        return decimal_text(int(amount), self._state.assets[asset]).decode()


def _describe_entry(transaction: Transaction, number: int) -> tuple[str, str]:
    """Return the operation and the reference of an entry. The reference of a trade is its SecondaryExecID(527)."""
    operation = transaction.operation
    assert operation is not None, "a transaction with entries has an operation"
    if isinstance(operation, Forced):
        return f"forced_{operation.operation.kind.name.lower()}", transaction.reference
    if (trade_id := transaction.trade_id) is None:
        return operation.kind.name.lower(), transaction.reference
    if transaction.is_fee(number):
        return "fee", trade_id
    return operation.kind.name.lower() if isinstance(operation, TradeBusted | TradeCorrected) else "trade", trade_id
