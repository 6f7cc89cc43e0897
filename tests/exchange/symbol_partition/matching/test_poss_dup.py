"""Orders that come again: once, not long after, and not when the member takes its orders for canceled."""

from typing import Any

import pytest

from exchange.records.trading.connection_state import disconnect_completed, session_gone, session_present
from exchange.records.trading.order_entry import (
    new_order,
    replace_order,
    sent_again,
    unacceptable_order,
    unacceptable_replace,
)
from exchange.records.trading.reject_reasons import REFUSED_AT_THE_GATE, Refusal
from exchange.records.trading.trade_tape import OrderRefused, OrderStatus
from tests.exchange.symbol_partition.tape import BUY, DAY, EPOCH, LIMIT, SELL, SymbolPartition, outcomes

SECOND = 1_000_000_000


class Resending(SymbolPartition):
    """ACME-1 has entered A1, and sends things again that it was to have sent `age` nanoseconds before."""

    def __init__(self) -> None:
        super().__init__()
        self.order("ACME-1", "A1", BUY, 10, 990)

    def again(
        self,
        request: Any,
        age: int | None = 0,
        may_be_known: bool = False,
        stale_after: int = 30 * SECOND,
        ahead: int = 0,
    ) -> list[Any]:
        """`ahead` is what the member's clock is ahead of the venue's."""
        now = self.now + ahead
        first_sent = None if age is None else now - age
        record = sent_again(None, "ALFA", first_sent, now, stale_after, may_be_known, tuple(request))
        return self.put("orders/ACME/ACME-1", record)

    def an_order(self, cl_ord_id: str, price: int = 980) -> Any:
        return new_order(EPOCH, self.next_position, cl_ord_id, None, "ALFA", BUY, LIMIT, DAY, 10, price)

    def a_replacement(self, cl_ord_id: str) -> Any:
        return replace_order(EPOCH, self.next_position, cl_ord_id, "A1", None, None, "ALFA", BUY, LIMIT, None, 10, 985)


def refusals(records: list[Any]) -> list[Refusal]:
    return [Refusal(record.refusal) for record in records]


def test_a_request_that_comes_again_too_late_is_refused_and_a_younger_one_is_done() -> None:
    partition = Resending()
    for make in (partition.an_order, partition.a_replacement):
        assert refusals(partition.again(make("X1" + make.__name__), 30 * SECOND + 1)) == [Refusal.STALE_ORDER]
    assert partition.book() == ([("A1", 990, 10)], [])
    assert outcomes(partition.again(partition.an_order("A2"), 30 * SECOND)) == ["OrderAccepted"]
    assert outcomes(partition.again(partition.a_replacement("A3"), 30 * SECOND)) == ["OrderReplaced"]
    assert outcomes(partition.again(partition.an_order("A4"), 9_999 * SECOND, stale_after=0)) == ["OrderAccepted"]


@pytest.mark.parametrize(("ahead", "behind"), [(0, 0), (5 * SECOND, 0), (0, 1)])
def test_what_was_sent_before_a_cancel_on_disconnect_does_not_come_alive_behind_it(ahead: int, behind: int) -> None:
    partition = Resending()
    partition.put("orders/ACME/ACME-1", session_present(EPOCH, 4, 1, "gateway-1", 1, True, 0))
    partition.put("orders/ACME/ACME-1", session_gone(EPOCH, 4, 1, True))
    canceled_at = partition.now
    assert outcomes(partition.tick()) == ["OrderCanceled", "PresenceTold"]
    partition.restart()
    partition.passed += SECOND

    def since_cancel() -> int:
        return partition.now - canceled_at

    assert refusals(partition.again(partition.an_order("X1"), since_cancel() + behind, ahead=ahead)) == [
        Refusal.STALE_ORDER
    ]
    later = partition.again(partition.an_order("A2"), since_cancel() - 1, ahead=ahead)
    other = partition.put("orders/ACME/ACME-2", sent_again(None, "ALFA", 1, 2, 0, False, partition.an_order("A3")))
    assert (outcomes(later), outcomes(other)) == (["OrderAccepted"], ["OrderAccepted"])
    assert outcomes(partition.again(partition.an_order("A4"), None, may_be_known=True)) == ["OrderAccepted"]


def test_a_cancel_that_reaches_a_partition_late_concerns_nothing_that_was_sent_since_it_was_asked_for() -> None:
    partition = Resending()
    partition.put("orders/ACME/ACME-1", session_present(EPOCH, 4, 2, "gateway-1", 1, True, 0))
    partition.delay = 60 * SECOND
    asked_for_at = partition.now - partition.delay
    completed = partition.put("orders/ACME/ACME-1", disconnect_completed(EPOCH, 4, 1, False))
    assert outcomes(completed) == ["OrderCanceled", "PresenceTold"]
    partition.restart()
    later = partition.again(partition.an_order("A2"), partition.now - asked_for_at - 1, stale_after=0)
    before = partition.again(partition.an_order("A3"), partition.now - asked_for_at, stale_after=0)
    assert (outcomes(later), refusals(before)) == (["OrderAccepted"], [Refusal.STALE_ORDER])


def test_an_order_that_may_be_known_is_told_of_if_it_is_and_else_entered() -> None:
    partition = Resending()
    partition.order("BOLT-1", "B1", SELL, 4, 990)
    (status,) = partition.again(partition.an_order("A1", 990), 99 * SECOND, may_be_known=True)
    assert isinstance(status, OrderStatus)
    assert (status.cl_ord_id, status.order_state, status.cumulative, status.leaves) == ("A1", 1, 4, 6)
    assert (status.session_epoch, status.msg_seq_num, status.request_id) == (EPOCH, partition.next_position - 1, None)
    assert outcomes(partition.again(partition.an_order("A2"), None, may_be_known=True)) == ["OrderAccepted"]
    assert refusals(partition.again(partition.an_order("A1"))) == [Refusal.DUPLICATE_CL_ORD_ID]
    assert partition.book()[0] == [("A1", 990, 6), ("A2", 980, 10)]


def test_an_id_that_was_used_for_no_order_is_a_duplicate_also_when_it_may_be_known() -> None:
    partition = Resending()
    partition.order("ACME-1", "X1", BUY, 0, 990)
    partition.cancel("ACME-1", "X2", "ELSE", BUY)
    for cl_ord_id in ("X1", "X2"):
        (refused,) = partition.again(partition.an_order(cl_ord_id), 99 * SECOND, may_be_known=True)
        assert isinstance(refused, OrderRefused)
        assert (refused.cl_ord_id, refused.refusal) == (cl_ord_id, Refusal.DUPLICATE_CL_ORD_ID)
    assert partition.book() == ([("A1", 990, 10)], [])


@pytest.mark.parametrize("refusal", sorted(REFUSED_AT_THE_GATE))
def test_what_is_not_let_through_is_told_of_if_it_is_known_and_else_uses_no_id(refusal: Refusal) -> None:
    partition = Resending()
    partition.order("ACME-1", "X1", BUY, 0, 990)

    def held_back(cl_ord_id: str) -> Any:
        return unacceptable_order(EPOCH, partition.next_position, cl_ord_id, None, "ALFA", BUY, refusal, "")

    (status,) = partition.again(held_back("A1"), 99 * SECOND, may_be_known=True)
    assert isinstance(status, OrderStatus)
    assert (status.cl_ord_id, status.order_state, status.leaves) == ("A1", 0, 10)
    for cl_ord_id, may_be_known in (("A1", False), ("X1", True), ("A2", True), ("A2", False)):
        assert refusals(partition.again(held_back(cl_ord_id), 99 * SECOND, may_be_known)) == [refusal]
    replacement = unacceptable_replace(EPOCH, partition.next_position, "A2", "A1", None, "ALFA", BUY, refusal, "")
    assert refusals(partition.again(replacement, 99 * SECOND)) == [refusal]
    assert outcomes(partition.order("ACME-1", "A2", BUY, 10, 980)) == ["OrderAccepted"]


@pytest.mark.parametrize(
    "changes",
    [
        {"first_sent": -1},
        {"sent_again": None},
        {"stale_after": -1},
        {"sent_again": 2**63},
        {"may_be_known": 1},
        {"request": ()},
        {"request": ({},)},
        {"request": ("D",)},
        {"request": (11, 1, 2, "C1", "A1", None, "ALFA", BUY)},
        {"request": (10, 1, 2, "A9", None, "ALFA", BUY, LIMIT, DAY, 10)},
    ],
)
def test_what_no_gateway_writes_is_refused_as_such(changes: dict[str, Any]) -> None:
    partition = Resending()
    record = sent_again(None, "ALFA", 1, 2, 0, False, tuple(partition.an_order("A9")))._replace(**changes)
    assert outcomes(partition.put("orders/ACME/ACME-1", record)) == ["InputRefused"]
