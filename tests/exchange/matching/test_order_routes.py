"""Reply routing fields on responses and on an order's later reports."""

from typing import Any

from exchange.records.codec import encode
from exchange.records.kinds import Kind
from exchange.records.trading.operator_commands import CancelOnBehalf
from exchange.records.trading.order_entry import (
    Request,
)
from exchange.records.trading.trade_tape import Trade, decode_tape
from tests.kit.records import (
    amend,
    cancel_order,
    day_end_at,
    mass_cancel,
    mass_status_request,
    new_order,
    poss_dup_request,
    replace_order,
    status_request,
)
from tests.kit.symbol_partition import BUY, DAY, GTC, IOC, SELL, SEQ_INDEX, SymbolPartition

DESK, FIRM, NONE = b"57=DESK\x01", b"128=FIRM\x01129=NORTH\x01", b""


class RoutedPartition(SymbolPartition):
    """Sends routed requests. Each output is (kind, route), or (kind, maker route, taker route) for a trade."""

    def send(self, session: str, request: Request) -> list[tuple[Any, ...]]:
        """Sequence a request, with its position as its MsgSeqNum."""
        payload = encode(amend(request, sequence_index=SEQ_INDEX, msg_seq_num=self.next_position))
        outputs = self.put_bytes(f"orders/{session.split('-')[0]}/{session}", payload)
        return [_routes_of(decode_tape(payload)) for _, payload in outputs]

    def enter(
        self, session: str, cl_ord_id: str, side: int, quantity: int, route: bytes = NONE, time_in_force: int = GTC
    ) -> list[tuple[Any, ...]]:
        """Enter an order at 9.90."""
        order = new_order(cl_ord_id, side, quantity=quantity, price=990, time_in_force=time_in_force, route=route)
        return self.send(session, order)

    def replace_bid(
        self, session: str, cl_ord_id: str, orig: str, quantity: int, route: bytes
    ) -> list[tuple[Any, ...]]:
        """Replace a bid with a new quantity."""
        replace = replace_order(cl_ord_id, orig_cl_ord_id=orig, quantity=quantity, price=990, route=route)
        return self.send(session, replace)


def _routes_of(record: Any) -> tuple[Any, ...]:
    if isinstance(record, Trade):
        return record.kind, record.maker.route, record.taker.route
    return record.kind, record.route


def test_unsolicited_reports_use_the_latest_route_of_the_order() -> None:
    partition = RoutedPartition()
    assert partition.enter("ACME-1", "A1", BUY, 10, DESK) == [(Kind.ORDER_ACCEPTED, DESK)]
    assert partition.enter("BOLT-1", "B1", SELL, 1) == [(Kind.ORDER_ACCEPTED, NONE), (Kind.TRADE, DESK, NONE)]
    assert partition.replace_bid("ACME-1", "A2", "A1", 9, FIRM) == [(Kind.ORDER_REPLACED, FIRM)]
    partition.restart()
    assert partition.enter("BOLT-1", "B2", SELL, 1, DESK) == [(Kind.ORDER_ACCEPTED, DESK), (Kind.TRADE, FIRM, DESK)]
    assert partition.replace_bid("ACME-1", "A3", "A2", 8, NONE) == [(Kind.ORDER_REPLACED, NONE)]
    assert partition.enter("BOLT-1", "B3", SELL, 1) == [(Kind.ORDER_ACCEPTED, NONE), (Kind.TRADE, NONE, NONE)]
    assert partition.replace_bid("ACME-1", "A4", "A3", 7, DESK) == [(Kind.ORDER_REPLACED, DESK)]
    ((_, canceled),) = partition.put_bytes("operator", encode(CancelOnBehalf(5, "jane", "by phone")))
    assert _routes_of(decode_tape(canceled)) == (Kind.ORDER_CANCELED, DESK)


def test_response_uses_the_request_route() -> None:
    partition = RoutedPartition()
    partition.enter("ACME-1", "A1", BUY, 10, DESK)
    assert partition.send("ACME-1", status_request("A1", route=FIRM)) == [(Kind.ORDER_STATUS, FIRM)]
    assert partition.send("ACME-1", status_request("A1")) == [(Kind.ORDER_STATUS, NONE)]
    assert partition.send("ACME-1", status_request("X", route=FIRM)) == [(Kind.STATUS_UNKNOWN, FIRM)]
    assert partition.send("ACME-1", cancel_order("C1", orig_cl_ord_id="X", route=FIRM)) == [
        (Kind.CANCEL_REJECTED, FIRM)
    ]
    assert partition.replace_bid("ACME-1", "R1", "X", 5, FIRM) == [(Kind.REPLACE_REJECTED, FIRM)]
    assert partition.enter("ACME-1", "A1", BUY, 10, FIRM) == [(Kind.ORDER_REJECTED, FIRM)]
    assert partition.send("ACME-1", cancel_order("C2", orig_cl_ord_id="A1", route=FIRM)) == [
        (Kind.ORDER_CANCELED, FIRM)
    ]


def test_change_by_another_session_uses_the_order_route() -> None:
    partition = RoutedPartition()
    partition.enter("ACME-1", "A1", BUY, 10, DESK)
    partition.enter("ACME-1", "A2", BUY, 10, DESK)
    assert partition.replace_bid("ACME-2", "R1", "A1", 5, FIRM) == [(Kind.ORDER_REPLACED, DESK)]
    assert partition.send("ACME-2", cancel_order("C1", orig_cl_ord_id="R1", route=FIRM)) == [
        (Kind.ORDER_CANCELED, DESK)
    ]


def test_mass_status_uses_the_request_route_and_mass_cancel_each_order_route() -> None:
    partition = RoutedPartition()
    partition.enter("ACME-1", "A1", BUY, 10, DESK)
    partition.enter("ACME-1", "A2", BUY, 10)
    assert partition.send("ACME-1", mass_status_request("Q1", route=FIRM)) == [
        (Kind.ORDER_LISTED, FIRM), (Kind.ORDER_LISTED, FIRM), (Kind.MASS_STATUS_REPORTED, FIRM),
    ]  # fmt: skip
    assert partition.send("ACME-1", mass_status_request("Q2")) == [
        (Kind.ORDER_LISTED, NONE), (Kind.ORDER_LISTED, NONE), (Kind.MASS_STATUS_REPORTED, NONE),
    ]  # fmt: skip
    assert partition.send("ACME-1", mass_cancel("M1", route=FIRM)) == [
        (Kind.ORDER_CANCELED, DESK), (Kind.ORDER_CANCELED, NONE), (Kind.MASS_CANCELED, FIRM),
    ]  # fmt: skip


def test_expiry_and_restatement_use_the_order_route() -> None:
    partition = RoutedPartition()
    partition.put("refdata", day_end_at(0))
    partition.enter("ACME-1", "A1", BUY, 10, DESK, DAY)
    partition.enter("ACME-1", "A2", BUY, 10, FIRM)
    partition.time_offset += 86_400_000_000_000
    *outputs, _heartbeat = partition.put_bytes("clock", b"")
    assert [_routes_of(decode_tape(payload)) for _, payload in outputs] == [
        (Kind.ORDER_EXPIRED, DESK), (Kind.ORDER_RESTATED, FIRM),
    ]  # fmt: skip


def test_resent_and_quarantined_requests_keep_their_route() -> None:
    partition = RoutedPartition()
    order = new_order("A1", BUY, quantity=10, price=990, route=DESK, sequence_index=SEQ_INDEX, msg_seq_num=5)
    payload = encode(poss_dup_request(order, sending_time=2, poss_resend=True))
    ((_, accepted),) = partition.put_bytes("orders/ACME/ACME-1", payload)
    assert _routes_of(decode_tape(accepted)) == (Kind.ORDER_ACCEPTED, DESK)
    ((_, reject),) = partition.matcher.reject_quarantined(6, "orders/ACME/ACME-1", 1, 0, 0, payload)
    assert _routes_of(decode_tape(reject)) == (Kind.ORDER_REJECTED, DESK)


def test_route_stays_with_an_order_until_it_is_terminal() -> None:
    partition = RoutedPartition()
    book = partition.matcher.instruments["ALFA"].book
    for number in range(3):
        partition.enter("ACME-1", f"A{number}", BUY, 2, DESK)
    partition.enter("BOLT-1", "B1", SELL, 3)
    partition.send("ACME-1", cancel_order("C1", orig_cl_ord_id="A1"))
    partition.replace_bid("ACME-1", "R1", "A2", 1, FIRM)
    assert [(order.position, order.route) for order in book.orders()] == [(7, FIRM)]
    partition.enter("BOLT-1", "B2", SELL, 1)
    assert partition.enter("ACME-1", "I1", BUY, 1, DESK, IOC) == [
        (Kind.ORDER_ACCEPTED, DESK),
        (Kind.ORDER_CANCELED, DESK),
    ]
    partition.enter("BOLT-1", "B3", SELL, 2)
    assert partition.enter("ACME-1", "F1", BUY, 1, DESK) == [(Kind.ORDER_ACCEPTED, DESK), (Kind.TRADE, NONE, DESK)]
    partition.send("ACME-1", new_order("A4", BUY, quantity=1, price=980, route=DESK))
    assert partition.replace_bid("ACME-1", "R4", "A4", 1, FIRM) == [
        (Kind.ORDER_REPLACED, FIRM),
        (Kind.TRADE, NONE, FIRM),
    ]
    assert [(order.position, order.route) for order in book.orders()] == []
