"""Resent orders execute at most once, and are rejected if they are stale or predate a cancel on disconnect."""

from typing import Any

import pytest
from msgspec import structs

from exchange.records.platform.venue_time import ClockAccepted
from exchange.records.trading.order_entry import (
    DisconnectCompleted,
    SessionDisconnected,
)
from exchange.records.trading.reject_reasons import ADMISSION_REJECTS, RejectReason
from exchange.records.trading.trade_tape import OrderRejected, OrderStatus
from tests.kit.records import (
    UNITS,
    invalid_order,
    invalid_replace,
    new_order,
    poss_dup_request,
    records_lost,
    replace_order,
    session_connected,
)
from tests.kit.symbol_partition import BUY, DAY, LIMIT, SELL, SEQ_INDEX, SymbolPartition, outcomes

SECOND = 1_000_000_000


class ResendPartition(SymbolPartition):
    """A partition in which ACME-1 has entered A1, with helpers to resend requests."""

    def __init__(self) -> None:
        super().__init__()
        self.order("ACME-1", "A1", BUY, 10, 990)

    def resend(
        self,
        request: Any,
        age: int | None = 0,
        poss_resend: bool = False,
        stale_after: int = 30 * SECOND,
        ahead: int = 0,
    ) -> list[Any]:
        """Resend a request first sent `age` nanoseconds ago. `ahead` is the member clock's lead over the venue's."""
        now = self.now + ahead
        orig_sending_time = None if age is None else now - age
        record = poss_dup_request(
            request,
            orig_sending_time=orig_sending_time,
            sending_time=now,
            stale_after=stale_after,
            poss_resend=poss_resend,
        )
        return self.put("orders/ACME/ACME-1", record)

    def make_order(self, cl_ord_id: str, price: int = 980) -> Any:
        return new_order(
            cl_ord_id, BUY, quantity=10, price=price, sequence_index=SEQ_INDEX, msg_seq_num=self.next_position
        )

    def make_replace(self, cl_ord_id: str) -> Any:
        return replace_order(
            cl_ord_id,
            orig_cl_ord_id="A1",
            quantity=10,
            price=995,
            sequence_index=SEQ_INDEX,
            msg_seq_num=self.next_position,
        )


def rejections(records: list[Any]) -> list[RejectReason]:
    return [RejectReason(record.reject_reason) for record in records]


def test_resent_request_is_rejected_only_if_stale() -> None:
    partition = ResendPartition()
    for make in (partition.make_order, partition.make_replace):
        assert rejections(partition.resend(make("X1" + make.__name__), 30 * SECOND + 1)) == [RejectReason.STALE_ORDER]
    assert partition.book() == ([("A1", 990, 10)], [])
    assert outcomes(partition.resend(partition.make_order("A2"), 30 * SECOND)) == ["OrderAccepted"]
    assert outcomes(partition.resend(partition.make_replace("A3"), 30 * SECOND)) == ["OrderReplaced"]
    assert outcomes(partition.resend(partition.make_order("A4"), 9_999 * SECOND, stale_after=0)) == ["OrderAccepted"]


@pytest.mark.parametrize(("ahead", "extra_age"), [(0, 0), (5 * SECOND, 0), (0, 1)])
def test_order_first_sent_before_cancel_on_disconnect_is_stale(ahead: int, extra_age: int) -> None:
    partition = ResendPartition()
    partition.put("orders/ACME/ACME-1", session_connected(cancels=True, sequence_index=SEQ_INDEX, msg_seq_num=4))
    partition.put("orders/ACME/ACME-1", SessionDisconnected(SEQ_INDEX, 4, 1, True))
    canceled_at = partition.now
    assert outcomes(partition.tick()) == ["OrderCanceled", "ConnectionStateReported"]
    partition.restart()
    partition.time_offset += SECOND

    def since_cancel() -> int:
        return partition.now - canceled_at

    assert rejections(partition.resend(partition.make_order("X1"), since_cancel() + extra_age, ahead=ahead)) == [
        RejectReason.STALE_ORDER
    ]
    later = partition.resend(partition.make_order("A2"), since_cancel() - 1, ahead=ahead)
    other = partition.put(
        "orders/ACME/ACME-2", poss_dup_request(partition.make_order("A3"), orig_sending_time=1, sending_time=2)
    )
    assert (outcomes(later), outcomes(other)) == (["OrderAccepted"], ["OrderAccepted"])
    assert outcomes(partition.resend(partition.make_order("A4"), None, poss_resend=True)) == ["OrderAccepted"]


def test_delayed_disconnect_completion_does_not_make_later_orders_stale() -> None:
    partition = ResendPartition()
    partition.put(
        "orders/ACME/ACME-1", session_connected(fencing_token=2, cancels=True, sequence_index=SEQ_INDEX, msg_seq_num=4)
    )
    partition.delay = 60 * SECOND
    requested_at = partition.now - partition.delay
    completed = partition.put("orders/ACME/ACME-1", DisconnectCompleted(SEQ_INDEX, 4, 1, False))
    assert outcomes(completed) == ["OrderCanceled", "ConnectionStateReported"]
    partition.restart()
    later = partition.resend(partition.make_order("A2"), partition.now - requested_at - 1, stale_after=0)
    before = partition.resend(partition.make_order("A3"), partition.now - requested_at, stale_after=0)
    assert (outcomes(later), rejections(before)) == (["OrderAccepted"], [RejectReason.STALE_ORDER])


def test_poss_resend_returns_status_of_a_known_order_and_enters_a_new_one() -> None:
    partition = ResendPartition()
    partition.order("BOLT-1", "B1", SELL, 4, 990)
    (status,) = partition.resend(partition.make_order("A1", 990), 99 * SECOND, poss_resend=True)
    assert isinstance(status, OrderStatus)
    assert (status.cl_ord_id, status.ord_status, status.cum_qty, status.leaves_qty) == ("A1", 1, 4, 6)
    assert (status.sequence_index, status.msg_seq_num, status.request_id) == (
        SEQ_INDEX,
        partition.next_position - 1,
        None,
    )
    assert outcomes(partition.resend(partition.make_order("A2"), None, poss_resend=True)) == ["OrderAccepted"]
    assert rejections(partition.resend(partition.make_order("A1"))) == [RejectReason.DUPLICATE_CL_ORD_ID]
    assert partition.book()[0] == [("A1", 990, 6), ("A2", 980, 10)]


def test_poss_resend_of_a_rejected_cl_ord_id_is_a_duplicate() -> None:
    partition = ResendPartition()
    partition.order("ACME-1", "X1", BUY, 0, 990)
    partition.cancel("ACME-1", "X2", "ELSE", BUY)
    for cl_ord_id in ("X1", "X2"):
        (rejected,) = partition.resend(partition.make_order(cl_ord_id), 99 * SECOND, poss_resend=True)
        assert isinstance(rejected, OrderRejected)
        assert (rejected.cl_ord_id, rejected.reject_reason) == (cl_ord_id, RejectReason.DUPLICATE_CL_ORD_ID)
    assert partition.book() == ([("A1", 990, 10)], [])


@pytest.mark.parametrize("reject_reason", sorted(ADMISSION_REJECTS))
def test_unadmitted_resend_returns_status_if_known_and_consumes_no_cl_ord_id(reject_reason: RejectReason) -> None:
    partition = ResendPartition()
    partition.order("ACME-1", "X1", BUY, 0, 990)

    def make_unadmitted(cl_ord_id: str) -> Any:
        return invalid_order(cl_ord_id, reject_reason, sequence_index=SEQ_INDEX, msg_seq_num=partition.next_position)

    (status,) = partition.resend(make_unadmitted("A1"), 99 * SECOND, poss_resend=True)
    assert isinstance(status, OrderStatus)
    assert (status.cl_ord_id, status.ord_status, status.leaves_qty) == ("A1", 0, 10)
    for cl_ord_id, poss_resend in (("A1", False), ("X1", True), ("A2", True), ("A2", False)):
        assert rejections(partition.resend(make_unadmitted(cl_ord_id), 99 * SECOND, poss_resend)) == [reject_reason]
    replacement = invalid_replace(
        "A2", reject_reason, orig_cl_ord_id="A1", sequence_index=SEQ_INDEX, msg_seq_num=partition.next_position
    )
    assert partition.resend(replacement, 99 * SECOND)[0].reject_reason == reject_reason
    assert outcomes(partition.order("ACME-1", "A2", BUY, 10, 980)) == ["OrderAccepted"]


@pytest.mark.parametrize(
    "changes",
    [
        {"orig_sending_time": -1},
        {"sending_time": None},
        {"stale_after": -1},
        {"sending_time": 2**63},
        {"poss_resend": 1},
        {"request": ()},
        {"request": ({},)},
        {"request": ("D",)},
        {"request": (11, 1, 2, b"", "C1", "A1", None, "ALFA", BUY)},
        {"request": (10, 1, 2, b"", "A9", (None, "ALFA", BUY, LIMIT, DAY, 10), UNITS)},
    ],
)
def test_malformed_poss_dup_request_is_rejected(changes: dict[str, Any]) -> None:
    partition = ResendPartition()
    record = structs.replace(
        poss_dup_request(partition.make_order("A9"), orig_sending_time=1, sending_time=2), **changes
    )
    assert outcomes(partition.put("orders/ACME/ACME-1", record)) == ["InputRejected"]


def test_accepted_loss_halts_cancels_and_makes_earlier_orders_stale() -> None:
    partition = ResendPartition()
    partition.halt("BETA")
    lost_at = partition.now
    closed = partition.put("operator", records_lost())
    assert outcomes(closed) == ["InstrumentStateChanged", "OrderCanceled"]
    assert (closed[0].symbol, closed[0].phase.name, closed[1].ends_event) == ("ALFA", "HALTED", True)
    partition.restart()
    partition.resume()
    partition.time_offset += SECOND
    assert rejections(partition.resend(partition.make_order("X1"), partition.now - lost_at)) == [
        RejectReason.STALE_ORDER
    ]
    assert outcomes(partition.resend(partition.make_order("A2"), partition.now - lost_at - 1)) == ["OrderAccepted"]


def test_cancel_while_time_was_ahead_does_not_make_later_orders_stale() -> None:
    partition = ResendPartition()
    partition.time_offset = 600 * SECOND
    partition.put("orders/ACME/ACME-1", DisconnectCompleted(SEQ_INDEX, 4, 1, False))
    partition.put("operator", records_lost())
    partition.resume()
    previous_time, partition.time_offset = partition.now, 0
    partition.put("_time", ClockAccepted(previous_time, "ada", ""))
    partition.time_offset = SECOND
    assert outcomes(partition.resend(partition.make_order("A2"))) == ["OrderAccepted"]
