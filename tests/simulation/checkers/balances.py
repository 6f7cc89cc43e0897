"""Checks every transaction against a reference ledger, and the ledger service's view against both.

Ids are gapless and each transaction sums to zero. After each one, all balances equal the trade tape plus the accepted
operations. Trades are taken from the tape, not from the clearing partitioner's output, so each must be booked once.

The budgets never exceed the funds for longer than one input record, and nothing is refused for funds that a recall
could have freed. A balance that falls beyond its line raises an alert. A settlement converts each position once.
"""

from collections import Counter, deque
from fractions import Fraction

from exchange.records.ledger.operations import Chain, Reversal
from exchange.records.ledger.trades import ConvertPositions, SettleContract, TradeExecuted
from exchange.records.ledger.transactions import OWN_SOURCE, Status, Transaction
from exchange.records.partitions import CLEARING
from exchange.records.trading.credit import BudgetRequested, BudgetReturned, GrantBudget, RevokeBudget
from exchange.records.trading.trade_tape import ContractSettled, Trade, TradeAmended
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.reference_ledger import SETTLEMENT, Key, SlowLedger
from tests.simulation.ledger_clients import HISTORY_LIMIT, Reading
from tests.simulation.world import SECOND

_Balances = dict[Key, tuple[int, int]]
_Cleared = Trade | TradeAmended | ContractSettled
_MAX_RECALL_NS = 2 * SECOND


def check(evidence: Evidence) -> None:
    """Raise AssertionError at the first difference."""
    bookings = _Bookings(evidence)
    slow, headrooms = bookings.slow, {}
    written: _Balances = {}
    for expected_id, transaction in enumerate(evidence.transactions, 1):
        assert transaction.id == expected_id, f"transaction {expected_id} has id {transaction.id}"
        _add_entries(written, transaction)
        was_checked = set(slow.checked)
        if transaction.source != OWN_SOURCE:
            _check_budgets_are_covered(slow, transaction.id)
        if transaction.status not in (Status.DUPLICATE, Status.REFERENCE_CONFLICT):  # see the submissions checker
            bookings.apply(transaction)
        for key in {*written, *slow.totals}:
            found, expected = written.get(key, (0, 0)), (slow.totals[key], slow.held[key])
            assert found == expected, f"balance of {key} is {found}, expected {expected}, after {transaction}"
        before, headrooms = headrooms, slow.find_headrooms()
        before = {key: headroom for key, headroom in before.items() if key[0] not in slow.checked - was_checked}
        overdrawn = sorted(key for key, headroom in headrooms.items() if headroom < min(0, before.get(key, 0)))
        if isinstance(transaction.operation, TradeExecuted):  # a position in a settled contract is converted at once
            overdrawn = [key for key in overdrawn if slow.contracts.get(key[1]) is None]
            if (symbol := transaction.operation.symbol) in slow.max_prices and slow.contracts[symbol] is not None:
                overdrawn = [
                    (account, asset)
                    for account, asset in overdrawn
                    if account not in slow.checked or asset in slow.list_overdrafts(account)
                ]
        alerted = sorted((alert.account, alert.asset) for alert in transaction.details.alerts)
        assert alerted == overdrawn, f"expected alerts for {overdrawn}: {transaction}"
    assert not any(bookings.unbooked.values()), f"trades not booked: {bookings.unbooked}"
    _check_budgets_are_covered(slow, len(evidence.transactions) + 1)
    _check_settlements(slow)
    last_tick = max((record.sequencing_time for record in evidence.stream(CLEARING, "clock")), default=0)
    assert all(deadline > last_tick for _, deadline in slow.holds.values()), f"a hold did not expire: {slow.holds}"
    _check_view(evidence, slow, written)
    for user in evidence.ledger_users:
        for reading in user.readings:
            _check_reading(reading, evidence.transactions)


class _Bookings:
    """Gives the reference ledger the cause of each transaction."""

    def __init__(self, evidence: Evidence) -> None:
        self.slow = SlowLedger()
        self.unbooked = {
            partition: deque(record for _, record in evidence.tape(partition) if isinstance(record, _Cleared))
            for partition in evidence.symbol_partitions()
        }
        self._evidence = evidence
        self._requests: dict[tuple[str, str, str, int], deque[tuple[int, Fraction | None]]] = {}
        """The time and the amount of the open requests, by account, asset, partition and cause."""
        self._recalled_at: Counter[tuple[str, str, str]] = Counter()

    def apply(self, transaction: Transaction) -> None:
        slow, now = self.slow, transaction.time
        operation, partition = transaction.operation, transaction.source.removeprefix("trades/")
        match operation:
            case TradeExecuted() | SettleContract():
                assert self.unbooked[partition], f"not on the tape: {transaction}"
                operation = self.unbooked[partition].popleft()
                assert transaction.trade_id == _format_trade_id(partition, operation), f"out of order: {transaction}"
            case ConvertPositions(asset):
                accounts = (entry.account for entry in transaction.entries if entry.asset == asset)
                slow.convert(asset, (account for account in accounts if account != SETTLEMENT))
            case BudgetRequested(account, asset, request, amount):
                wanted = None if amount is None else slow.read_exact(asset, amount)
                self._requests.setdefault((account, asset, partition, request), deque()).append((now, wanted))
            case BudgetReturned(account, asset, amount):
                if operation.recall:
                    self._recalled_at[account, asset, partition] = now
                self._raise_requests((account, asset, partition), slow.read_exact(asset, amount) if amount else 0)
        accepted = slow.apply(transaction.id, now, partition, operation)
        assert accepted == (transaction.status is Status.OK), f"wrong outcome: {transaction}"
        # Each balance is recalled once, and an order can take it while an operation waits for its next balance.
        if slow.lacking is not None and not isinstance(operation, Chain | Reversal):
            self._check_recalled(slow.lacking, self._evidence.find_input(transaction).sequencing_time, transaction)
        for effect in transaction.details.effects:
            if isinstance(effect, GrantBudget):
                self._grant(effect, transaction)
            elif isinstance(effect, RevokeBudget):
                slow.revoke(effect, transaction.id)

    def _grant(self, grant: GrantBudget, transaction: Transaction) -> None:
        key = grant.account, grant.asset
        requests = self._requests.get((*key, grant.partition, grant.request))
        assert requests, f"a grant without a request: {transaction}"
        since, wanted = requests.popleft()
        if grant.is_short:
            self._check_recalled(key, since, transaction, grant.partition)
        self.slow.grant(grant, wanted)

    def _raise_requests(self, budget: tuple[str, str, str], returned: Fraction | int) -> None:
        """A request that still waits also needs what its partition has returned since."""
        for key, waiting in self._requests.items():
            if key[:3] == budget:
                self._requests[key] = deque((time, None if it is None else it + returned) for time, it in waiting)

    def _check_recalled(self, key: Key, since: int, refusal: Transaction, requester: str = "") -> None:
        for partition in self.unbooked:
            if partition != requester and self.slow.budgets.get((*key, partition), 0) > 0:
                has_waited = self._recalled_at[*key, partition] >= since or refusal.time - since >= _MAX_RECALL_NS
                assert has_waited, f"refused without a recall of {key} from {partition}: {refusal}"


def _check_budgets_are_covered(slow: SlowLedger, next_id: int) -> None:
    for key in {budget[:2] for budget, amount in slow.budgets.items() if amount > 0}:
        assert slow.find_spare(key) >= 0, f"the budgets of {key} exceed its funds before transaction {next_id}"


def _check_settlements(slow: SlowLedger) -> None:
    for (account, asset), total in slow.totals.items():
        assert not total or slow.contracts.get(asset) is None, f"{total} {asset} of {account} were not converted"
        assert account != SETTLEMENT or not (total or slow.rests[account, asset]), f"{account} ends with {asset}"


def _format_trade_id(partition: str, record: _Cleared) -> str | None:
    if isinstance(record, ContractSettled):
        return None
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
        (account, asset, partition): slow.read_exact(asset, budget.amount)
        for account, partitions in view.budgets.items()
        for partition, assets in partitions.items()
        for asset, budget in assets.items()
    }
    fee_state = view.values.get("trade_fee", {})
    rests = {key: slow.read_exact(key[1], rest) for key, rest in view.remainders.items()}
    volumes, fee_rests = (Counter({key[0]: it for key, it in fee_state.items() if key[2] == n}) for n in (0, 1))
    alerts = Counter(alert.reason for transaction in evidence.transactions for alert in transaction.details.alerts)
    for found, expected in (
        (view.last_id, len(evidence.transactions)),
        (balances, written),
        (view.holds.keys(), slow.holds.keys()),
        (budgets, slow.budgets),
        (rests, {key: rest for key, rest in slow.rests.items() if rest}),
        (volumes, slow.volumes),
        (fee_rests, slow.fee_rests),
        (view.alert_counts, alerts),
        (set(view.overdrawn), set(filter(slow.is_overdrawn, slow.checked))),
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
    expected |= {asset: (0, 0) for asset in balances if asset not in expected}  # these have only a credit line
    assert balances == expected, f"the view had {balances} for {account} at {index}, expected {expected}"
    assert 1 <= len(history) <= HISTORY_LIMIT, f"the view had a page of {len(history)} for {account} at {index}"
    assert history == own[::-1][: len(history)], f"the view had another history for {account} at {index}: {history}"
