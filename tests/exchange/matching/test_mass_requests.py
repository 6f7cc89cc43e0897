"""Mass cancel and mass status requests, and their tape records."""

from exchange.records.trading.order_entry import InvalidOrder, MassCancel, MassStatusRequest, OrderAttributes
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import (
    CancelReason,
    MassCanceled,
    MassStatusReported,
    OrderCanceled,
    OrderListed,
    OrderRejected,
    Requester,
)
from tests.kit.records import UNITS
from tests.kit.symbol_partition import (
    BUY,
    DAY,
    GTC,
    LIMIT,
    SELL,
    SEQ_INDEX,
    TARGETS,
    MassRequestPartition,
    SymbolPartition,
    outcomes,
    time_of,
)


def with_orders() -> MassRequestPartition:
    """Enter orders at positions 5 to 11. A1 is replaced by A6, which queues after B1 and A3 at 990."""
    partition = MassRequestPartition()
    partition.order("ACME-1", "A1", BUY, 10, 980)
    partition.order("BOLT-1", "B1", BUY, 3, 990)
    partition.order("ACME-1", "A2", SELL, 5, 1000, symbol="BETA", time_in_force=GTC)
    partition.order("ACME-1", "A3", BUY, 5, 990, time_in_force=GTC)
    partition.order("ACME-2", "A4", SELL, 5, 1010)
    partition.order("ACME-1", "A5", SELL, 5, 1005)
    partition.replace("ACME-1", "A6", "A1", BUY, 10, 990)
    return partition


def test_mass_cancel_reports_each_order_then_the_count() -> None:
    partition = with_orders()
    requester = ("ACME-1", SEQ_INDEX, 12, "M1")
    assert partition.send(MassCancel, "ACME-1", "M1", symbol="ALFA", side=BUY) == [
        OrderCanceled(
            12, 0, time_of(12), "ACME", "ACME-1", b"", 5, "A6", OrderAttributes(None, "ALFA", BUY, LIMIT, DAY, 10, 990),
            UNITS, 0, 0, 0, Requester(*requester), CancelReason.MASS_CANCEL,
        ),
        OrderCanceled(
            12, 1, time_of(12), "ACME", "ACME-1", b"", 8, "A3", OrderAttributes(None, "ALFA", BUY, LIMIT, GTC, 5, 990),
            UNITS, 0, 0, 0, Requester(*requester), CancelReason.MASS_CANCEL,
        ),
        MassCanceled(
            12, 2, time_of(12), "ACME", "ACME-1", b"", SEQ_INDEX, 12, "M1", 1, "ALFA", BUY, False, TARGETS, 2, None, ""
        ),
    ]  # fmt: skip
    assert partition.book() == ([("B1", 990, 3)], [("A5", 1005, 5), ("A4", 1010, 5)])


def test_mass_cancel_covers_the_session_or_the_participant() -> None:
    assert with_orders().canceled("ACME-1", "M1") == ["A6", "A3", "A5", "A2"]
    assert with_orders().canceled("ACME-2", "M1") == ["A4"]
    assert with_orders().canceled("ACME-2", "M1", whole_participant=True) == ["A6", "A3", "A5", "A4", "A2"]
    partition = with_orders()
    partition.halt()
    assert partition.canceled("ACME-1", "M1", symbol="ALFA", side=SELL) == ["A5"]
    assert partition.canceled("ACME-1", "M2", symbol="ALFA", side=SELL) == []


def test_mass_cancel_consumes_its_cl_ord_id() -> None:
    partition = with_orders()
    partition.canceled("ACME-2", "M1")
    rejected = MassCanceled(
        13, 0, time_of(13), "ACME", "ACME-1", b"", SEQ_INDEX, 13, "M1", 7, None, None, False, TARGETS, 0,
        RejectReason.DUPLICATE_CL_ORD_ID, "",
    )  # fmt: skip
    assert partition.send(MassCancel, "ACME-1", "M1") == [rejected]
    assert partition.order("ACME-1", "M1", BUY, 1, 900)[0].reject_reason == RejectReason.DUPLICATE_CL_ORD_ID


def test_reject_reasons_follow_precedence() -> None:
    partition = with_orders()
    scope = RejectReason.UNSUPPORTED_SCOPE
    for session, request_id, reject_reason, expected in (
        ("NOBODY-1", "A3", scope, RejectReason.UNKNOWN_PARTICIPANT),
        ("ACME-1", "A3", scope, RejectReason.DUPLICATE_CL_ORD_ID),
        ("ACME-1", "M1", scope, scope),
        ("ACME-1", "M2", None, RejectReason.UNKNOWN_SYMBOL),
        ("ACME-1", "M2", None, RejectReason.DUPLICATE_CL_ORD_ID),
    ):
        (response,) = partition.send(MassCancel, session, request_id, symbol="NONE", reject_reason=reject_reason)
        assert (response.reject_reason, response.orders) == (expected, 0)


def test_mass_status_lists_live_orders() -> None:
    partition = with_orders()
    partition.order("CRUX-1", "C1", SELL, 4, 990)
    listed, *others, response = partition.send(MassStatusRequest, "ACME-1", "A3", symbol="ALFA")
    assert listed == OrderListed(
        13, 0, time_of(13), "ACME", "ACME-1", b"", 5, "A6", OrderAttributes(None, "ALFA", BUY, LIMIT, DAY, 10, 990),
        UNITS, 0, 10, 0, SEQ_INDEX, 13, "A3", 0,
    )  # fmt: skip
    assert [(order.cl_ord_id, order.cum_qty, order.leaves_qty, order.ord_status) for order in others] == [
        ("A3", 1, 4, 1),
        ("A5", 0, 5, 0),
    ]
    assert response == MassStatusReported(
        13, 3, time_of(13), "ACME", "ACME-1", b"", SEQ_INDEX, 13, "A3", 1, "ALFA", None, False, TARGETS, 3, None, ""
    )  # fmt: skip
    assert outcomes(partition.send(MassStatusRequest, "CRUX-2", "Q")) == ["MassStatusReported"]


def test_admission_reject_takes_precedence_and_consumes_no_cl_ord_id() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 980)
    for cl_ord_id in ("A1", "A2"):
        position = partition.next_position
        throttled = InvalidOrder(SEQ_INDEX, position, b"", cl_ord_id, None, "ALFA", BUY, RejectReason.THROTTLED, "")
        assert partition.put("orders/ACME/ACME-1", throttled) == [
            OrderRejected(
                position, 0, time_of(position), "ACME", "ACME-1", b"", SEQ_INDEX, position, cl_ord_id, None, "ALFA",
                BUY, None, None, RejectReason.THROTTLED, "",
            )
        ]  # fmt: skip
    assert outcomes(partition.order("ACME-1", "A2", BUY, 10, 980)) == ["OrderAccepted"]
