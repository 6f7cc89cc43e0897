"""Checks that no committed answer is lost or changed, and that no ledger operation is executed twice.

Each input record has one transaction, in the order of its stream, except that a submission may overtake those that it
does not depend on. A repeated reference names its first outcome. A request that failed with a promise that nothing was
submitted has no transaction. Provisional answers promise nothing and are not checked.
"""

from collections import Counter

from exchange.records.ledger.names import EXTERNAL
from exchange.records.ledger.operations import Chain, Forced, Operation, Reversal, decode_submission
from exchange.records.ledger.trades import ConvertPositions, TradeExecuted
from exchange.records.ledger.transactions import OWN_SOURCE, Status, Transaction
from exchange.records.partitions import CLEARING
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.ledger_clients import LedgerUser


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first lost, changed or repeated transaction."""
    transactions = evidence.transactions
    for user in evidence.ledger_users:
        for submission, answer in user.answers:
            assert transactions[answer.id - 1 : answer.id] == [answer], f"committed answer lost or changed: {answer}"
            assert _without_legs(answer.operation) == submission.operation, f"{submission}: answered with {answer}"
        own = [transaction for transaction in transactions if transaction.submitter == user.name]
        excess = Counter(transaction.reference for transaction in own) - user.attempts
        assert not excess, f"{user.name}: more transactions than requests for {excess}"
        _check_references(own)
        _check_reversals(user, own, transactions)
    _check_inputs(evidence)
    _check_overtaking(transactions)


def _check_inputs(evidence: Evidence) -> None:
    streams = ("operations/", "trades/", "refdata")
    inputs = [record for record in evidence.records[CLEARING] if record.stream.startswith(streams)]
    outputs = [transaction for transaction in evidence.transactions if transaction.source not in ("clock", OWN_SOURCE)]
    assert len(inputs) == len(outputs), f"{len(inputs)} input records have {len(outputs)} transactions"
    inputs.sort(key=lambda record: record.stream)
    outputs.sort(key=lambda each: (each.source, each.source_position if each.submitter else 0))
    for record, transaction in zip(inputs, outputs, strict=True):
        source, delay = (transaction.source, transaction.source_position), transaction.time - record.sequencing_time
        assert source == (record.stream, record.stream_position), f"{record}: {transaction}"
        assert delay == 0 or (delay > 0 and transaction.submitter), f"{record} has another time: {transaction}"
        if transaction.submitter:
            assert transaction.operation == decode_submission(record.payload).operation, f"{record}: {transaction}"


def _check_overtaking(transactions: list[Transaction]) -> None:
    """Check that the submissions of a stream that changed an account, or used a reference, kept their order."""
    latest: dict[tuple[str, ...], Transaction] = {}
    for transaction in (each for each in transactions if each.submitter):
        accounts = [(entry.account,) for entry in transaction.entries if entry.account != EXTERNAL]
        for subject in (*accounts, (transaction.submitter, transaction.reference)):
            earlier = latest.get((transaction.source, *subject), transaction)
            assert earlier.source_position <= transaction.source_position, f"{earlier} overtook {transaction}"
            latest[transaction.source, *subject] = transaction


def _check_references(own: list[Transaction]) -> None:
    first_uses: dict[str, Transaction] = {}
    for transaction in own:
        first = first_uses.setdefault(transaction.reference, transaction)
        if first is transaction:
            assert first.status not in (Status.DUPLICATE, Status.REFERENCE_CONFLICT), f"never executed: {first}"
            continue
        is_retry = _without_legs(first.operation) == _without_legs(transaction.operation)
        expected = Status.DUPLICATE if is_retry else Status.REFERENCE_CONFLICT, first.id, first.status
        found = transaction.status, transaction.details.first_id, transaction.details.first_status
        assert found == expected, f"the reference of transaction {first.id} was used again by {transaction}"


def _check_reversals(user: LedgerUser, own: list[Transaction], transactions: list[Transaction]) -> None:
    """Check that the service found each original that the submitter knew to be committed."""
    for transaction in own:
        match transaction.operation:
            case Reversal(original_id, ()) if original_id <= user.known_at_submission[transaction.reference]:
                original = transactions[original_id - 1]
                moved = any(entry.amount for entry in original.entries)
                assert not moved or isinstance(original.operation, TradeExecuted | ConvertPositions), (
                    f"no legs: {transaction}"
                )


def _without_legs(operation: Operation) -> Operation:
    if isinstance(operation, Chain):
        return Chain(tuple(map(_without_legs, operation.operations)))
    if isinstance(operation, Forced):
        return Forced(_without_legs(operation.operation))
    return Reversal(operation.transaction) if isinstance(operation, Reversal) else operation
