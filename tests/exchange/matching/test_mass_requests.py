"""Mass cancel and mass status requests, and their tape records."""

from exchange.records.trading.order_entry import MassCancel, MassStatusRequest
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
from tests.kit.records import UNITS, invalid_order, order_attributes
from tests.kit.symbol_partition import (
    BUY,
    GTC,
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
            cause=12,
            ordinal=0,
            transact_time=time_of(12),
            participant="ACME",
            session="ACME-1",
            route=b"",
            order_position=5,
            cl_ord_id="A6",
            attributes=order_attributes(BUY, quantity=10, price=990),
            units=UNITS,
            cum_qty=0,
            leaves_qty=0,
            notional=0,
            requester=Requester(*requester),
            reason=CancelReason.MASS_CANCEL,
        ),
        OrderCanceled(
            cause=12,
            ordinal=1,
            transact_time=time_of(12),
            participant="ACME",
            session="ACME-1",
            route=b"",
            order_position=8,
            cl_ord_id="A3",
            attributes=order_attributes(BUY, quantity=5, price=990, time_in_force=GTC),
            units=UNITS,
            cum_qty=0,
            leaves_qty=0,
            notional=0,
            requester=Requester(*requester),
            reason=CancelReason.MASS_CANCEL,
        ),
        MassCanceled(
            cause=12,
            ordinal=2,
            transact_time=time_of(12),
            participant="ACME",
            session="ACME-1",
            route=b"",
            sequence_index=SEQ_INDEX,
            msg_seq_num=12,
            request_id="M1",
            scope=1,
            symbol="ALFA",
            side=BUY,
            whole_participant=False,
            targets=TARGETS,
            orders=2,
            reject_reason=None,
            detail="",
        ),
    ]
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
        cause=13,
        ordinal=0,
        transact_time=time_of(13),
        participant="ACME",
        session="ACME-1",
        route=b"",
        sequence_index=SEQ_INDEX,
        msg_seq_num=13,
        request_id="M1",
        scope=7,
        symbol=None,
        side=None,
        whole_participant=False,
        targets=TARGETS,
        orders=0,
        reject_reason=RejectReason.DUPLICATE_CL_ORD_ID,
        detail="",
    )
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
        cause=13,
        ordinal=0,
        transact_time=time_of(13),
        participant="ACME",
        session="ACME-1",
        route=b"",
        order_position=5,
        cl_ord_id="A6",
        attributes=order_attributes(BUY, quantity=10, price=990),
        units=UNITS,
        cum_qty=0,
        leaves_qty=10,
        notional=0,
        sequence_index=SEQ_INDEX,
        msg_seq_num=13,
        request_id="A3",
        ord_status=0,
    )
    assert [(order.cl_ord_id, order.cum_qty, order.leaves_qty, order.ord_status) for order in others] == [
        ("A3", 1, 4, 1),
        ("A5", 0, 5, 0),
    ]
    assert response == MassStatusReported(
        cause=13,
        ordinal=3,
        transact_time=time_of(13),
        participant="ACME",
        session="ACME-1",
        route=b"",
        sequence_index=SEQ_INDEX,
        msg_seq_num=13,
        request_id="A3",
        scope=1,
        symbol="ALFA",
        side=None,
        whole_participant=False,
        targets=TARGETS,
        orders=3,
        reject_reason=None,
        detail="",
    )
    assert outcomes(partition.send(MassStatusRequest, "CRUX-2", "Q")) == ["MassStatusReported"]


def test_admission_reject_takes_precedence_and_consumes_no_cl_ord_id() -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 980)
    for cl_ord_id in ("A1", "A2"):
        position = partition.next_position
        throttled = invalid_order(cl_ord_id, RejectReason.THROTTLED, sequence_index=SEQ_INDEX, msg_seq_num=position)
        assert partition.put("orders/ACME/ACME-1", throttled) == [
            OrderRejected(
                cause=position,
                ordinal=0,
                transact_time=time_of(position),
                participant="ACME",
                session="ACME-1",
                route=b"",
                sequence_index=SEQ_INDEX,
                msg_seq_num=position,
                cl_ord_id=cl_ord_id,
                account=None,
                symbol="ALFA",
                side=BUY,
                attributes=None,
                units=None,
                reject_reason=RejectReason.THROTTLED,
                detail="",
            )
        ]
    assert outcomes(partition.order("ACME-1", "A2", BUY, 10, 980)) == ["OrderAccepted"]
