"""References, the deduplication window, and the size of the state."""

import gc
import tracemalloc
from itertools import groupby
from typing import Any

import pytest
from msgspec.structs import replace

from exchange.ledger.transactor.transactor import Transactor
from exchange.records.codec import encode
from exchange.records.ledger.operations import (
    Chain,
    Deposit,
    PlaceHold,
    PostHold,
    Reversal,
    Submission,
    SubmissionOptions,
    SubmissionWithOptions,
    Transfer,
    Withdrawal,
)
from exchange.records.ledger.transactions import Status, Transaction
from exchange.records.platform.venue_time import ClockAccepted
from exchange.records.trading.credit import BudgetRequested
from exchange.records.trading.rules import RULES, Rules
from tests.kit.clearing_partition import OPERATIONS, SECOND, START_TIME, TRADE, TRADES, ClearingPartition, funded

PAY = Transfer("A", "B", "USD", 100)


def outcome(transaction: Transaction) -> tuple[Status, int | None, Status | None]:
    return transaction.status, transaction.details.first_id, transaction.details.first_status


def count_until_forgotten(partition: ClearingPartition, reference: str) -> int:
    """Return the number of other operations after which a repeat of PAY is executed again."""
    for count in range(1, 100):
        partition.submit(Deposit("A", "USD", 1), f"other-{count}")
        if partition.submit(PAY, reference).status is Status.OK:
            return count
    raise AssertionError("the reference is never forgotten")


def send(partition: ClearingPartition, reference: str, submitter: str = "shop", **options: Any) -> Status:
    """Submit PAY with options, a second after the previous record."""
    partition.now += SECOND
    record = SubmissionWithOptions(PAY, reference, submitter, options=SubmissionOptions(**options))
    return partition.put(OPERATIONS, record)[0].status


def flood(partition: ClearingPartition, count: int = 10) -> None:
    """Submit new operations under another token, one a second, and restart."""
    for _ in range(count):
        assert send(partition, f"flood-{partition.now}", "other", created_at=partition.now + SECOND) is Status.OK
    partition.restart()


@pytest.fixture
def small() -> ClearingPartition:
    """A partition with a window of four operations."""
    partition = funded(A=10**6, B=0)
    partition.set_limit("deduplication_window", 4)
    return partition


def test_only_executed_operations_move_the_window(small: ClearingPartition) -> None:
    small.submit(
        Chain(
            tuple(
                PlaceHold(f"h{number}", source="A", target="B", asset="USD", amount=1, timeout_s=1)
                for number in range(20)
            )
        )
    )
    small.submit(Withdrawal("A", "USD", 100), "wire-7")
    assert len(small.tick(1)) == 20
    for number in range(20):
        small.trade()
        small.put(TRADES, BudgetRequested("B", "USD", number, 0))
        small.set_limit("open_holds", 1000)
        small.put(OPERATIONS, b"malformed")
        assert small.submit(PAY, "wire-7").status is Status.REFERENCE_CONFLICT
        assert small.submit(Withdrawal("A", "USD", 100), "wire-7").status is Status.DUPLICATE
        assert send(small, "early", created_at=2 * small.now) is Status.CREATED_IN_FUTURE
    assert small.submit(PlaceHold("h0", source="A", target="B", asset="USD", amount=1)).status is Status.HOLD_EXISTS


def test_retry_with_another_time_is_a_duplicate(small: ClearingPartition) -> None:
    times = small.now, small.now + SECOND, 0, 2 * small.now, None
    assert [send(small, "T1", created_at=time).name for time in times] == ["OK", *["DUPLICATE"] * 4]


@pytest.mark.parametrize("lead_s", [-3600, 0, 30, 60])
def test_retry_is_never_executed_whatever_the_clock_of_its_submitter(small: ClearingPartition, lead_s: int) -> None:
    created_at = small.now + lead_s * SECOND
    assert send(small, "T1", created_at=created_at) is Status.OK
    statuses = []
    for _ in range(40):
        flood(small, 1)
        statuses.append(send(small, "T1", created_at=created_at).name)
    assert [name for name, _ in groupby(statuses)] == ["DUPLICATE", "TOO_OLD"]


def test_operation_is_too_old_only_once_a_reference_is_forgotten() -> None:
    partition = funded(A=10**6, B=0)
    partition.set_limit("deduplication_window", 1)
    for operation in (PlaceHold("h", source="A", target="B", asset="USD", amount=1), PostHold("h"), PAY, PAY):
        partition.submit(operation)
    assert [send(partition, f"T{number}", created_at=0).name for number in range(3)] == ["OK", "OK", "TOO_OLD"]


def test_reject_for_its_time_does_not_use_the_reference(small: ClearingPartition) -> None:
    flood(small)
    for created_at, status in ((0, "TOO_OLD"), (small.now + 70 * SECOND, "CREATED_IN_FUTURE")):
        assert (send(small, "T1", created_at=created_at).name, small.transactions[-1].previous_use) == (status, None)
    assert send(small, "T1", created_at=small.now) is Status.OK


def test_lower_limit_makes_a_retry_too_old() -> None:
    partition = funded(A=10**6, B=0)
    send(partition, "T1", created_at=START_TIME)
    flood(partition)
    partition.set_limit("deduplication_window", 1)
    flood(partition, 2)
    assert send(partition, "T1", created_at=START_TIME) is Status.TOO_OLD


def test_batch_may_be_longer_than_the_window(small: ClearingPartition) -> None:
    created_at = small.now
    for expected in ("OK", "TOO_OLD"):
        statuses = [send(small, f"T{n}", created_at=created_at, has_more=n < 8).name for n in range(9)]
        assert (statuses[0], set(statuses) - {"DUPLICATE"}) == (expected, {expected})


@pytest.mark.parametrize("step_back_s", [30, 86_400])
def test_setting_time_back_neither_pays_again_nor_stops_payments(small: ClearingPartition, step_back_s: int) -> None:
    small.now += step_back_s * SECOND
    times = {}
    for reference in ("forgotten", "remembered"):
        flood(small)
        times[reference] = small.now
        assert send(small, reference, created_at=small.now) is Status.OK
    previous_time, small.now = small.now, small.now - step_back_s * SECOND
    small.put("_time", ClockAccepted(previous_time, "ada", ""))
    for _ in range(3):
        assert Status.OK not in [send(small, reference, created_at=time) for reference, time in times.items()]
        small.now += 60 * SECOND
        flood(small)


@pytest.mark.parametrize("trades", range(8))
def test_new_rules_keep_a_remembered_reference_for_a_whole_window(trades: int) -> None:
    partition = funded(Rules.RELEASE_1_0, A=10**6, B=0)
    partition.set_limit("deduplication_window", 8)
    partition.submit(PAY, "T1")
    for _ in range(trades):
        partition.trade()
    partition.set_limit(RULES, Rules.RELEASE_1_1)
    partition.restart()
    assert 8 <= count_until_forgotten(partition, "T1") <= 16


@pytest.mark.parametrize(("trades", "status"), [(0, Status.OK), (50, Status.TOO_OLD)])
def test_new_rules_allow_for_what_the_old_ones_forgot(trades: int, status: Status) -> None:
    partition = funded(Rules.RELEASE_1_0, A=10**6, B=0)
    partition.set_limit("deduplication_window", 20)
    partition.submit(PAY, "T1")
    for _ in range(trades):
        partition.trade()
    partition.set_limit(RULES, Rules.RELEASE_1_1)
    assert send(partition, "T2", created_at=START_TIME) is status


def test_tokens_that_opt_in_share_references_with_unix_users() -> None:
    partition = funded(A=10**6, B=0)
    for reference, first, repeat in (("T1", "old", "new"), ("T2", "old", "user:ana"), ("T3", "user:ana", "new")):
        statuses = [send(partition, reference, name, shared=":" not in name).name for name in (first, repeat)]
        assert [*statuses, send(partition, reference, "private").name] == ["OK", "DUPLICATE", "OK"]


@pytest.mark.parametrize("shared", [False, True])
def test_retry_is_a_duplicate_after_its_token_starts_or_stops_sharing(small: ClearingPartition, shared: bool) -> None:
    assert [send(small, "T1", shared=each).name for each in (shared, not shared)] == ["OK", "DUPLICATE"]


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
            partition.submit(Deposit("A", "USD", 1))
        partition.submit(PAY, "T1")
        assert size <= count_until_forgotten(partition, "T1") <= 2 * size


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
    monkeypatch.setattr("exchange.ledger.state.REFERENCE_BUCKETS", 4)


@pytest.mark.usefixtures("few_buckets")
def test_snapshot_rewrites_only_the_open_page_of_the_window() -> None:
    transactor = funded(A=10**9, B=0).transactor
    for number in range(2 * 8192):
        transactor.apply(0, OPERATIONS, number, 0, 0, encode(Submission(PAY, str(number))))
    assert [part.name for part in transactor.snapshot() if part.immutable] == ["window/8192", "window/16384"]
    assert sum(len(part.encode()) for part in transactor.snapshot() if not part.immutable) < 800


def test_snapshot_without_a_page_is_rejected() -> None:
    partition = funded(A=1000, B=0)
    partition.set_limit("deduplication_window", 1)
    partition.submit(PAY, "T1")
    parts = {part.name: part.encode() for part in partition.transactor.snapshot() if not part.immutable}
    with pytest.raises(ValueError, match="truncated"):
        Transactor("clearing").restore(parts)


@pytest.mark.long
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
            hold = PlaceHold(f"h{number}", source="A", target="B", asset="USD", amount=100, timeout_s=86_400)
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
