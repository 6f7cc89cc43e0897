"""What came through more than its session is answered the same way, and so is what the order does later."""

from typing import Any

from exchange.records.codec import decode, encode
from exchange.records.kinds import Kind
from exchange.records.trading.operator_commands import cancel_on_behalf
from exchange.records.trading.order_entry import (
    cancel_order,
    mass_cancel,
    mass_status_request,
    new_order,
    replace_order,
    sent_again,
    status_request,
)
from exchange.records.trading.reference_data import day_end_set
from exchange.records.trading.routes import kind_of, split_route, with_route
from exchange.records.trading.trade_tape import OrderAccepted, Trade, TradeHalf
from tests.exchange.symbol_partition.tape import BUY, DAY, EPOCH, GTC, IOC, LIMIT, SELL, UNITS, SymbolPartition, time_of

DESK, FIRM, NONE = b"57=DESK\x01", b"128=FIRM\x01129=NORTH\x01", b""
ALL = (7, None, None, False, ("sym-1",))


class RoutedPartition(SymbolPartition):
    """Requests with a way back; what they cause as (kind, way), of a trade with the ways of both its halves."""

    def ask(self, session: str, make: Any, *fields: Any, route: bytes = NONE) -> list[tuple[Any, ...]]:
        """Sequence the request that `make` makes of its fields behind the MsgSeqNum."""
        payload = encode(make(EPOCH, self.next_position, *fields))
        if route:
            payload = with_route(payload, route)
        drafts = self.put_bytes(f"orders/{session.split('-')[0]}/{session}", payload)
        return [_ways_of(decode(draft.payload)) for draft in drafts]

    def enter(
        self, session: str, cl_ord_id: str, side: int, quantity: int, route: bytes = NONE, time_in_force: int = GTC
    ) -> list[tuple[Any, ...]]:
        """An order at 9.90."""
        terms = (cl_ord_id, None, "ALFA", side, LIMIT, time_in_force, quantity, 990)
        return self.ask(session, new_order, *terms, route=route)

    def replace_it(self, session: str, cl_ord_id: str, orig: str, quantity: int, route: bytes) -> list[tuple[Any, ...]]:
        """A bid's new quantity."""
        terms = (cl_ord_id, orig, None, None, "ALFA", BUY, LIMIT, None, quantity, 990)
        return self.ask(session, replace_order, *terms, route=route)


def _ways_of(fields: tuple[Any, ...]) -> tuple[Any, ...]:
    fields, route = split_route(fields)
    if fields[0] != Kind.TRADE:
        return fields[0], route
    return (Kind.TRADE, *(split_route(half)[1] for half in fields[-2:]))


def test_a_route_stands_behind_all_that_a_record_says() -> None:
    partition = SymbolPartition()
    bid = encode(new_order(EPOCH, 5, "A1", None, "ALFA", BUY, LIMIT, DAY, 10, 990))
    offer = encode(new_order(EPOCH, 6, "B1", None, "ALFA", SELL, LIMIT, DAY, 4, 990))
    (accepted,) = partition.put_bytes("orders/ACME/ACME-1", with_route(bid, DESK))
    _, trade = partition.put_bytes("orders/BOLT/BOLT-1", offer)
    expected = OrderAccepted(
        Kind.ORDER_ACCEPTED, 5, 0, time_of(5), "ACME", "ACME-1", EPOCH, 5, 5, "A1", None, "ALFA", UNITS, BUY, LIMIT,
        DAY, 10, 990,
    )  # fmt: skip
    assert accepted.payload == encode((*expected, DESK))
    maker = TradeHalf("ACME", "ACME-1", 5, "A1", None, BUY, LIMIT, DAY, 10, 990, 4, 6, 3960)
    taker = TradeHalf("BOLT", "BOLT-1", 6, "B1", None, SELL, LIMIT, DAY, 4, 990, 4, 0, 3960)
    told = Trade(Kind.TRADE, 6, 1, time_of(6), 1, "ALFA", UNITS, 990, 4, maker, taker)
    assert trade.payload == encode((*told[:-2], (*maker, DESK), taker))


def test_an_order_s_trades_and_its_end_go_the_way_of_its_latest_message() -> None:
    partition = RoutedPartition()
    assert partition.enter("ACME-1", "A1", BUY, 10, DESK) == [(Kind.ORDER_ACCEPTED, DESK)]
    assert partition.enter("BOLT-1", "B1", SELL, 1) == [(Kind.ORDER_ACCEPTED, NONE), (Kind.TRADE, DESK, NONE)]
    assert partition.replace_it("ACME-1", "A2", "A1", 9, FIRM) == [(Kind.ORDER_REPLACED, FIRM)]
    partition.restart()
    assert partition.enter("BOLT-1", "B2", SELL, 1, DESK) == [(Kind.ORDER_ACCEPTED, DESK), (Kind.TRADE, FIRM, DESK)]
    assert partition.replace_it("ACME-1", "A3", "A2", 8, NONE) == [(Kind.ORDER_REPLACED, NONE)]
    assert partition.enter("BOLT-1", "B3", SELL, 1) == [(Kind.ORDER_ACCEPTED, NONE), (Kind.TRADE, NONE, NONE)]
    assert partition.replace_it("ACME-1", "A4", "A3", 7, DESK) == [(Kind.ORDER_REPLACED, DESK)]
    (canceled,) = partition.put_bytes("operator", encode(cancel_on_behalf(5, "jane", "by phone")))
    assert _ways_of(decode(canceled.payload)) == (Kind.ORDER_CANCELED, DESK)


def test_an_answer_goes_the_way_of_its_request_and_not_of_the_order() -> None:
    partition = RoutedPartition()
    partition.enter("ACME-1", "A1", BUY, 10, DESK)
    about = ("A1", None, "ALFA", BUY)
    assert partition.ask("ACME-1", status_request, None, *about, route=FIRM) == [(Kind.ORDER_STATUS, FIRM)]
    assert partition.ask("ACME-1", status_request, None, *about) == [(Kind.ORDER_STATUS, NONE)]
    assert partition.ask("ACME-1", status_request, None, "X", None, "ALFA", BUY, route=FIRM) == [
        (Kind.STATUS_UNKNOWN, FIRM)
    ]
    assert partition.ask("ACME-1", cancel_order, "C1", "X", None, "ALFA", BUY, route=FIRM) == [
        (Kind.CANCEL_REJECTED, FIRM)
    ]
    assert partition.replace_it("ACME-1", "R1", "X", 5, FIRM) == [(Kind.REPLACE_REJECTED, FIRM)]
    assert partition.enter("ACME-1", "A1", BUY, 10, FIRM) == [(Kind.ORDER_REJECTED, FIRM)]
    assert partition.ask("ACME-1", cancel_order, "C2", *about, route=FIRM) == [(Kind.ORDER_CANCELED, FIRM)]


def test_another_session_s_request_is_told_the_order_s_own_way() -> None:
    partition = RoutedPartition()
    partition.enter("ACME-1", "A1", BUY, 10, DESK)
    partition.enter("ACME-1", "A2", BUY, 10, DESK)
    assert partition.replace_it("ACME-2", "R1", "A1", 5, FIRM) == [(Kind.ORDER_REPLACED, DESK)]
    assert partition.ask("ACME-2", cancel_order, "C1", "R1", None, "ALFA", BUY, route=FIRM) == [
        (Kind.ORDER_CANCELED, DESK)
    ]


def test_a_list_goes_the_way_of_its_request_and_orders_that_are_canceled_each_its_own() -> None:
    partition = RoutedPartition()
    partition.enter("ACME-1", "A1", BUY, 10, DESK)
    partition.enter("ACME-1", "A2", BUY, 10)
    assert partition.ask("ACME-1", mass_status_request, "Q1", *ALL, route=FIRM) == [
        (Kind.ORDER_LISTED, FIRM), (Kind.ORDER_LISTED, FIRM), (Kind.MASS_STATUS_REPORTED, FIRM),
    ]  # fmt: skip
    assert partition.ask("ACME-1", mass_status_request, "Q2", *ALL) == [
        (Kind.ORDER_LISTED, NONE), (Kind.ORDER_LISTED, NONE), (Kind.MASS_STATUS_REPORTED, NONE),
    ]  # fmt: skip
    assert partition.ask("ACME-1", mass_cancel, "M1", *ALL, route=FIRM) == [
        (Kind.ORDER_CANCELED, DESK), (Kind.ORDER_CANCELED, NONE), (Kind.MASS_CANCELED, FIRM),
    ]  # fmt: skip


def test_a_day_s_end_is_told_the_orders_ways() -> None:
    partition = RoutedPartition()
    partition.put("refdata", day_end_set(0))
    partition.enter("ACME-1", "A1", BUY, 10, DESK, DAY)
    partition.enter("ACME-1", "A2", BUY, 10, FIRM)
    partition.passed += 86_400_000_000_000
    *drafts, _heartbeat = partition.put_bytes("clock", b"")
    assert [_ways_of(decode(draft.payload)) for draft in drafts] == [
        (Kind.ORDER_EXPIRED, DESK), (Kind.ORDER_RESTATED, FIRM),
    ]  # fmt: skip


def test_what_is_sent_again_and_what_is_quarantined_keep_their_way() -> None:
    partition = RoutedPartition()
    order = new_order(EPOCH, 5, "A1", None, "ALFA", BUY, LIMIT, DAY, 10, 990)
    payload = with_route(encode(sent_again(None, "ALFA", None, 2, 0, True, tuple(order))), DESK)
    (accepted,) = partition.put_bytes("orders/ACME/ACME-1", payload)
    assert _ways_of(decode(accepted.payload)) == (Kind.ORDER_ACCEPTED, DESK)
    ((_, reject_reason),) = partition.matcher.reject_quarantined(6, "orders/ACME/ACME-1", 1, 0, 0, payload)
    assert _ways_of(decode(reject_reason)) == (Kind.ORDER_REJECTED, DESK)


def test_a_matcher_forgets_the_ways_of_orders_that_have_ended() -> None:
    partition = RoutedPartition()
    state = partition.matcher.snapshot
    for number in range(3):
        partition.enter("ACME-1", f"A{number}", BUY, 2, DESK)
    partition.enter("BOLT-1", "B1", SELL, 3)
    partition.ask("ACME-1", cancel_order, "C1", "A1", None, "ALFA", BUY)
    partition.replace_it("ACME-1", "R1", "A2", 1, FIRM)
    assert decode(next(iter(state())).encode())[-2] == ((7, FIRM),)
    partition.enter("BOLT-1", "B2", SELL, 1)
    assert partition.enter("ACME-1", "I1", BUY, 1, DESK, IOC) == [
        (Kind.ORDER_ACCEPTED, DESK),
        (Kind.ORDER_CANCELED, DESK),
    ]
    partition.enter("BOLT-1", "B3", SELL, 2)
    assert partition.enter("ACME-1", "F1", BUY, 1, DESK) == [(Kind.ORDER_ACCEPTED, DESK), (Kind.TRADE, NONE, DESK)]
    partition.ask("ACME-1", new_order, "A4", None, "ALFA", BUY, LIMIT, DAY, 1, 980, route=DESK)
    assert partition.replace_it("ACME-1", "R4", "A4", 1, FIRM) == [
        (Kind.ORDER_REPLACED, FIRM),
        (Kind.TRADE, NONE, FIRM),
    ]
    assert decode(next(iter(state())).encode())[-2] == ()


def test_a_route_is_added_to_the_bytes_as_if_it_had_been_a_field_all_along() -> None:
    for count in range(1, 40):
        fields = (41, *range(count), None, "x")
        payload = with_route(encode(fields), DESK)
        assert payload == encode((*fields, DESK))
        assert kind_of(payload) == 41
