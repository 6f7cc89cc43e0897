"""Orders that come again: once, not long after, and not when the member takes its orders for canceled."""

from typing import Any

import pytest

from exchange.records.trading.connection_state import disconnect_completed, session_connected, session_disconnected
from exchange.records.trading.order_entry import (
    invalid_order,
    invalid_replace,
    new_order,
    replace_order,
    sent_again,
)
from exchange.records.trading.reject_reasons import REJECTED_AT_THE_GATE, RejectReason
from exchange.records.trading.trade_tape import OrderRejected, OrderStatus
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


def rejections(records: list[Any]) -> list[RejectReason]:
    return [RejectReason(record.reject_reason) for record in records]


def test_a_request_that_comes_again_too_late_is_rejected_and_a_younger_one_is_done() -> None:
    partition = Resending()
    for make in (partition.an_order, partition.a_replacement):
        assert rejections(partition.again(make("X1" + make.__name__), 30 * SECOND + 1)) == [RejectReason.STALE_ORDER]
    assert partition.book() == ([("A1", 990, 10)], [])
    assert outcomes(partition.again(partition.an_order("A2"), 30 * SECOND)) == ["OrderAccepted"]
    assert outcomes(partition.again(partition.a_replacement("A3"), 30 * SECOND)) == ["OrderReplaced"]
    assert outcomes(partition.again(partition.an_order("A4"), 9_999 * SECOND, stale_after=0)) == ["OrderAccepted"]


@pytest.mark.parametrize(("ahead", "behind"), [(0, 0), (5 * SECOND, 0), (0, 1)])
def test_what_was_sent_before_a_cancel_on_disconnect_does_not_come_alive_behind_it(ahead: int, behind: int) -> None:
    partition = Resending()
    partition.put("orders/ACME/ACME-1", session_connected(EPOCH, 4, 1, "gateway-1", 1, True, 0))
    partition.put("orders/ACME/ACME-1", session_disconnected(EPOCH, 4, 1, True))
    canceled_at = partition.now
    assert outcomes(partition.tick()) == ["OrderCanceled", "ConnectionStateReported"]
    partition.restart()
    partition.passed += SECOND

    def since_cancel() -> int:
        return partition.now - canceled_at

    assert rejections(partition.again(partition.an_order("X1"), since_cancel() + behind, ahead=ahead)) == [
        RejectReason.STALE_ORDER
    ]
    later = partition.again(partition.an_order("A2"), since_cancel() - 1, ahead=ahead)
    other = partition.put("orders/ACME/ACME-2", sent_again(None, "ALFA", 1, 2, 0, False, partition.an_order("A3")))
    assert (outcomes(later), outcomes(other)) == (["OrderAccepted"], ["OrderAccepted"])
    assert outcomes(partition.again(partition.an_order("A4"), None, may_be_known=True)) == ["OrderAccepted"]


def test_a_cancel_that_reaches_a_partition_late_concerns_nothing_that_was_sent_since_it_was_asked_for() -> None:
    partition = Resending()
    partition.put("orders/ACME/ACME-1", session_connected(EPOCH, 4, 2, "gateway-1", 1, True, 0))
    partition.delay = 60 * SECOND
    asked_for_at = partition.now - partition.delay
    completed = partition.put("orders/ACME/ACME-1", disconnect_completed(EPOCH, 4, 1, False))
    assert outcomes(completed) == ["OrderCanceled", "ConnectionStateReported"]
    partition.restart()
    later = partition.again(partition.an_order("A2"), partition.now - asked_for_at - 1, stale_after=0)
    before = partition.again(partition.an_order("A3"), partition.now - asked_for_at, stale_after=0)
    assert (outcomes(later), rejections(before)) == (["OrderAccepted"], [RejectReason.STALE_ORDER])


def test_an_order_that_may_be_known_is_told_of_if_it_is_and_else_entered() -> None:
    partition = Resending()
    partition.order("BOLT-1", "B1", SELL, 4, 990)
    (status,) = partition.again(partition.an_order("A1", 990), 99 * SECOND, may_be_known=True)
    assert isinstance(status, OrderStatus)
    assert (status.cl_ord_id, status.ord_status, status.cumulative, status.leaves) == ("A1", 1, 4, 6)
    assert (status.session_epoch, status.msg_seq_num, status.request_id) == (EPOCH, partition.next_position - 1, None)
    assert outcomes(partition.again(partition.an_order("A2"), None, may_be_known=True)) == ["OrderAccepted"]
    assert rejections(partition.again(partition.an_order("A1"))) == [RejectReason.DUPLICATE_CL_ORD_ID]
    assert partition.book()[0] == [("A1", 990, 6), ("A2", 980, 10)]


def test_an_id_that_was_used_for_no_order_is_a_duplicate_also_when_it_may_be_known() -> None:
    partition = Resending()
    partition.order("ACME-1", "X1", BUY, 0, 990)
    partition.cancel("ACME-1", "X2", "ELSE", BUY)
    for cl_ord_id in ("X1", "X2"):
        (rejected,) = partition.again(partition.an_order(cl_ord_id), 99 * SECOND, may_be_known=True)
        assert isinstance(rejected, OrderRejected)
        assert (rejected.cl_ord_id, rejected.reject_reason) == (cl_ord_id, RejectReason.DUPLICATE_CL_ORD_ID)
    assert partition.book() == ([("A1", 990, 10)], [])


@pytest.mark.parametrize("reject_reason", sorted(REJECTED_AT_THE_GATE))
def test_what_is_not_let_through_is_told_of_if_it_is_known_and_else_uses_no_id(reject_reason: RejectReason) -> None:
    partition = Resending()
    partition.order("ACME-1", "X1", BUY, 0, 990)

    def held_back(cl_ord_id: str) -> Any:
        return invalid_order(EPOCH, partition.next_position, cl_ord_id, None, "ALFA", BUY, reject_reason, "")

    (status,) = partition.again(held_back("A1"), 99 * SECOND, may_be_known=True)
    assert isinstance(status, OrderStatus)
    assert (status.cl_ord_id, status.ord_status, status.leaves) == ("A1", 0, 10)
    for cl_ord_id, may_be_known in (("A1", False), ("X1", True), ("A2", True), ("A2", False)):
        assert rejections(partition.again(held_back(cl_ord_id), 99 * SECOND, may_be_known)) == [reject_reason]
    replacement = invalid_replace(EPOCH, partition.next_position, "A2", "A1", None, "ALFA", BUY, reject_reason, "")
    assert rejections(partition.again(replacement, 99 * SECOND)) == [reject_reason]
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
def test_what_no_gateway_writes_is_rejected_as_such(changes: dict[str, Any]) -> None:
    partition = Resending()
    record = sent_again(None, "ALFA", 1, 2, 0, False, tuple(partition.an_order("A9")))._replace(**changes)
    assert outcomes(partition.put("orders/ACME/ACME-1", record)) == ["InputRejected"]
