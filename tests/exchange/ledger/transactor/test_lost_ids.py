"""After an accepted loss, the ledger skips the transaction ids that the lost records can have used."""

import pytest

from exchange.ledger.service.errors import NotFoundError
from exchange.ledger.service.queries import LedgerQueries
from exchange.ledger.service.view import LedgerView
from exchange.ledger.state import LedgerState
from exchange.records.codec import encode
from exchange.records.ledger.operations import Deposit, Leg, Reversal
from exchange.records.ledger.transactions import Status
from ordinal.history.audit.bookkeeping import BookkeepingAudit
from tests.kit.clearing_partition import ClearingPartition, funded
from tests.kit.records import records_lost


@pytest.fixture
def partition() -> ClearingPartition:
    """Return a ledger with the transactions 1 to 4, 10**9, 10**9 + 1, 10**12 and 10**12 + 1."""
    partition = funded(alice=5)
    partition.submit(Deposit("alice", "USD", 1), "first")
    for next_id in (10**9, 10**12):
        partition.put("operator", records_lost(next_id=next_id))
        partition.restart()
        partition.submit(Deposit("alice", "USD", 1))
    return partition


def test_lost_id_cannot_be_reversed_and_references_are_remembered(partition: ClearingPartition) -> None:
    assert partition.submit(Reversal(5, (Leg("alice", "USD", 1),))).status is Status.UNKNOWN_TRANSACTION
    assert partition.submit(Deposit("alice", "USD", 1), "first").status is Status.DUPLICATE


async def test_queries_and_the_audit_follow_the_ids(partition: ClearingPartition) -> None:
    payloads, view, audit = list(map(encode, partition.transactions)), LedgerView(), BookkeepingAudit(LedgerState())
    view.append(0, payloads[:6])
    view.append(4, payloads[4:])
    for position, payload in enumerate(payloads):
        audit.check(position, payload)

    async def read(first: int) -> list[bytes]:
        return payloads[first:]

    queries = LedgerQueries(view.state, read)
    assert [each.id for each in (await queries.history("alice")).items] == [10**12 + 1, 10**9 + 1, 4, 3]
    assert [view.state.find_last_id(end) for end in (4, 5, 6, 7, 9)] == [4, 10**9, 10**9 + 1, 10**12, 10**12 + 2]
    for lost in (5, 10**9 - 1, 10**9 + 2):
        with pytest.raises(NotFoundError):
            await queries.transaction(lost)


def test_position_of_an_id_skips_the_lost_ones(partition: ClearingPartition) -> None:
    state = partition.transactor.ledger.state
    assert [state.find_position(each) for each in (0, 1, 4, 5, 10**9, 10**12)] == [None, 0, 3, None, 4, 6]
