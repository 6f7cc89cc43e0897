"""Checks every transaction against a reference ledger, and the ledger service's view against both.

Ids are gapless and each transaction sums to zero. After each one, all balances equal the trade tape plus the accepted
operations. Trades are taken from the tape, not from the clearing partitioner's output, so each must be booked once.
"""

from collections import Counter, deque

from ordinal.exchange.records.ledger.trades import TradeExecuted
from ordinal.exchange.records.ledger.transactions import Status, Transaction
from ordinal.exchange.records.partitions import CLEARING
from ordinal.exchange.records.trading.trade_tape import Trade, TradeAmended
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.reference_ledger import SlowLedger
from tests.simulation.ledger_clients import HISTORY_LIMIT, Reading

_Balances = dict[tuple[str, str], tuple[int, int]]


def check(evidence: Evidence) -> None:
    """Raise AssertionError at the first difference."""
    slow = SlowLedger()
    written: _Balances = {}
    unbooked = {
        partition: deque(trade for _, trade in evidence.tape(partition) if isinstance(trade, Trade | TradeAmended))
        for partition in evidence.symbol_partitions()
    }
    for expected_id, transaction in enumerate(evidence.transactions, 1):
        assert transaction.id == expected_id, f"transaction {expected_id} has id {transaction.id}"
        _add_entries(written, transaction)
        operation, partition = transaction.operation, transaction.source.removeprefix("trades/")
        if isinstance(operation, TradeExecuted):
            assert unbooked[partition], f"not on the tape: {transaction}"
            operation = unbooked[partition].popleft()
            assert transaction.trade_id == _format_trade_id(partition, operation), f"out of order: {transaction}"
        if transaction.status not in (Status.DUPLICATE, Status.REFERENCE_CONFLICT):  # see the submissions checker
            accepted = slow.apply(transaction.id, transaction.time, partition, operation)
            assert accepted == (transaction.status is Status.OK), f"wrong outcome: {transaction}"
        for key in (*written, *slow.totals):
            found, expected = written.get(key, (0, 0)), (slow.totals[key], slow.held[key])
            assert found == expected, f"balance of {key} is {found}, expected {expected}, after {transaction}"
    assert not any(unbooked.values()), f"trades not booked: {unbooked}"
    last_tick = max((record.sequencing_time for record in evidence.stream(CLEARING, "clock")), default=0)
    assert all(deadline > last_tick for _, deadline in slow.holds.values()), f"a hold did not expire: {slow.holds}"
    _check_view(evidence, slow, written)
    for user in evidence.ledger_users:
        for reading in user.readings:
            _check_reading(reading, evidence.transactions)


def _format_trade_id(partition: str, record: Trade | TradeAmended) -> str:
    if isinstance(record, Trade):
        return f"{partition}-{record.cause}-T{record.number}"
    return f"{partition}-{record.trade_cause}-T{record.trade_number}"


def _add_entries(balances: _Balances, transaction: Transaction) -> None:
    sums: Counter[str] = Counter()
    for entry in transaction.entries:
        sums[entry.asset] += entry.amount
        before, _ = balances.get((entry.account, entry.asset), (0, 0))
        assert entry.total == before + entry.amount, f"transaction {transaction.id}: {entry} follows total {before}"
        balances[entry.account, entry.asset] = entry.total, entry.held
    assert not any(sums.values()), f"entries do not sum to zero: {transaction}"


def _check_view(evidence: Evidence, slow: SlowLedger, written: _Balances) -> None:
    view = evidence.view
    balances = {
        (name, asset): each for name, account in view.accounts.items() for asset, each in account.balances.items()
    }
    budgets = {
        (account, asset, partition): amount
        for account, assets in view.credit.items()
        for asset, credit in assets.items()
        for partition, amount in credit.budgets.items()
    }
    fee_state = view.values.get("trade_fee", {})
    volumes, rests = (Counter({key[0]: it for key, it in fee_state.items() if key[2] == n}) for n in (0, 1))
    alerts = Counter(alert.reason for transaction in evidence.transactions for alert in transaction.details.alerts)
    for found, expected in (
        (view.last_id, len(evidence.transactions)),
        (balances, written),
        (view.holds.keys(), slow.holds.keys()),
        (budgets, slow.budgets),
        (volumes, slow.volumes),
        (rests, slow.fee_rests),
        (view.alert_counts, alerts),
    ):
        assert found == expected, f"the view has {found}, expected {expected}"


def _check_reading(reading: Reading, transactions: list[Transaction]) -> None:
    """Check a query's result, which must still be true after any later crash."""
    known_index, index, account, balances, history = reading
    assert index >= known_index, f"the view went back from transaction {known_index} to {index}"
    assert index <= len(transactions), f"the view had the lost transaction {index}"
    own = [each for each in transactions[:index] if any(entry.account == account for entry in each.entries)]
    entries = [entry for each in own for entry in each.entries if entry.account == account]
    expected = {entry.asset: (entry.total, entry.held) for entry in entries}
    assert balances == expected, f"the view had {balances} for {account} at {index}, expected {expected}"
    assert 1 <= len(history) <= HISTORY_LIMIT, f"the view had a page of {len(history)} for {account} at {index}"
    assert history == own[::-1][: len(history)], f"the view had another history for {account} at {index}: {history}"
