"""References, the deduplication window, and the size of the state."""

import gc
import tracemalloc

import pytest
from msgspec.structs import replace

from ordinal.exchange.ledger.transactor.transactor import Transactor
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.ledger.operations import (
    Chain,
    Deposit,
    PlaceHold,
    PostHold,
    Reversal,
    Submission,
    Transfer,
    Withdrawal,
)
from ordinal.exchange.records.ledger.transactions import Status, Transaction
from tests.kit.clearing_partition import OPERATIONS, TRADE, TRADES, funded

PAY = Transfer("A", "B", "USD", 100)


def outcome(transaction: Transaction) -> tuple[Status, int | None, Status | None]:
    return transaction.status, transaction.details.first_id, transaction.details.first_status


def test_rejected_reference_stays_rejected_after_funds_arrive() -> None:
    partition = funded(A=50, B=0)
    partition.submit(PAY, "T1")
    partition.submit(Deposit("A", "USD", 100))
    partition.restart()
    assert outcome(partition.submit(PAY, "T1")) == (Status.DUPLICATE, 5, Status.INSUFFICIENT_FUNDS)
    assert partition.submit(PAY, "T2").status is Status.OK


def test_retries_through_several_services_are_booked_once() -> None:
    partition = funded(A=1000, B=0)
    answers = [partition.put(f"operations/ledger-{number % 10}", Submission(PAY, "T1"))[0] for number in range(50)]
    assert set(map(outcome, answers[1:])) == {(Status.DUPLICATE, 5, Status.OK)}
    assert partition.balance("B") == (100, 0)


def test_reference_with_other_content_is_a_conflict() -> None:
    partition = funded(A=1000, B=0)
    partition.submit(PAY, "T1")
    assert outcome(partition.submit(replace(PAY, amount=99), "T1")) == (Status.REFERENCE_CONFLICT, 5, Status.OK)
    assert outcome(partition.submit(PAY, "T1")) == (Status.DUPLICATE, 5, Status.OK)


def test_references_are_optional_and_belong_to_their_submitter() -> None:
    partition = funded(A=1000, B=0)
    for submitter, reference in (("a", "bc"), ("ab", "c"), ("b", "c"), ("a", ""), ("a", "")):
        assert partition.submit(PAY, reference, submitter).status is Status.OK


def test_unix_users_share_their_references() -> None:
    partition = funded(A=1000, B=0)
    statuses = [partition.submit(PAY, "wire-17", submitter).status for submitter in ("user:ana", "user", "user:bo")]
    assert statuses == [Status.OK, Status.OK, Status.DUPLICATE]


def test_retry_of_a_reversal_is_compared_without_its_legs() -> None:
    partition = funded(A=1000, B=0)
    partition.submit(Chain((partition.submit(PAY).reversal(),)), "R")
    assert partition.submit(Chain((Reversal(5),)), "R").status is Status.DUPLICATE
    assert partition.submit(Chain((Reversal(3),)), "R").status is Status.REFERENCE_CONFLICT


@pytest.mark.parametrize("size", [1, 2, 3, 7, 10])
def test_reference_is_remembered_for_one_to_two_windows(size: int) -> None:
    for offset in range(size):
        partition = funded(A=1000, B=0)
        partition.set_limit("deduplication_window", size)
        for _ in range(offset):
            partition.trade()
        partition.submit(PAY, "T1")
        assert [partition.submit(PAY, "T1").status for _ in range(2 * size + 1)].index(Status.OK) >= size


def test_quarantine_uses_an_id_and_the_reference() -> None:
    partition = funded(A=1000, B=0)
    (reject,) = partition.put(OPERATIONS, Submission(PAY, "T1", "operator"), quarantined=True)
    assert (reject.id, reject.status, reject.source_position, reject.reference) == (5, Status.QUARANTINED, 3, "T1")
    partition.restart()
    assert outcome(partition.submit(PAY, "T1")) == (Status.DUPLICATE, 5, Status.QUARANTINED)
    assert partition.submit(PAY, "T2").id == 7
    (retry,) = partition.put(OPERATIONS, Submission(PAY, "T2", "operator"), quarantined=True)
    assert outcome(retry) == (Status.DUPLICATE, 7, Status.OK)


@pytest.fixture
def few_buckets(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the index of references reach its fixed size at once."""
    monkeypatch.setattr("ordinal.exchange.ledger.state.REFERENCE_BUCKETS", 4)


@pytest.mark.usefixtures("few_buckets")
def test_snapshot_rewrites_only_the_open_page_of_the_window() -> None:
    transactor = funded(A=10**9, B=0).transactor
    for number in range(2 * 8192):
        transactor.apply(0, OPERATIONS, number, 0, 0, encode(Submission(PAY, str(number))))
    assert [part.name for part in transactor.snapshot() if part.immutable] == ["window/8192", "window/16384"]
    assert sum(len(part.encode()) for part in transactor.snapshot() if not part.immutable) < 700


def test_snapshot_without_a_page_is_rejected() -> None:
    partition = funded(A=1000, B=0)
    partition.set_limit("deduplication_window", 1)
    partition.submit(PAY, "T1")
    parts = {part.name: part.encode() for part in partition.transactor.snapshot() if not part.immutable}
    with pytest.raises(ValueError, match="truncated"):
        Transactor("clearing").restore(parts)


@pytest.mark.usefixtures("few_buckets")
def test_memory_does_not_grow_with_history_while_the_collector_is_off() -> None:
    partition = funded(A=10**9, B=0)
    partition.set_limit("deduplication_window", 20)
    partition.set_limit("remembered_reversals", 20)
    legs, transactor, sizes = partition.submit(PAY).reversal().legs, partition.transactor, []
    gc.disable()
    tracemalloc.start()
    try:
        for number in range(1, 1501):
            hold = PlaceHold(f"h{number}", "A", "B", "USD", 100, 86_400)
            steps = (hold, PostHold(hold.hold), Reversal(number, legs), Chain((PAY, Withdrawal("B", "USD", 10**9))))
            for step, operation in enumerate(steps):
                transactor.apply(0, OPERATIONS, 0, 0, 0, encode(Submission(operation, f"{number}.{step}")))
            transactor.apply(0, TRADES, 0, 0, 0, encode(TRADE))
            if number % 500 == 0:
                sizes.append(tracemalloc.get_traced_memory()[0])
    finally:
        tracemalloc.stop()
        gc.enable()
    assert sizes[-1] - sizes[0] < 8_000


def test_each_first_use_of_a_reference_points_to_the_previous_one() -> None:
    partition = funded(ACME=0)
    first, second = (partition.submit(Deposit("ACME", "USD", 1), "r", submitter) for submitter in ("ann", "bob"))
    assert (first.previous_use, second.previous_use) == (0, 3)
