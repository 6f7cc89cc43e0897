"""Records are formatted with the field names of their kind and their stored values."""

import json

from exchange.records.codec import encode
from exchange.records.kinds import Kind
from exchange.records.platform.session_journal import AdministrativeRun, MessagesSent, StoredRun
from exchange.records.positions import Nanoseconds, Position, StreamPosition
from exchange.records.record import Record
from exchange.records.registry import SCHEMAS
from exchange.records.trading.operator_commands import InstrumentHalted
from exchange.records.trading.order_entry import OrderType, Side, TimeInForce, new_order, poss_dup_request
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.routes import with_route
from exchange.records.trading.trade_tape import OrderRejected, OrderStatus, Trade, TradeHalf
from operations.history.record_text import describe_payload, payload_text, record_to_json, record_to_line

TIME = Nanoseconds(1_700_000_000_123_456_789)


def record(stream: str, payload: bytes) -> Record:
    return Record(Position(12), stream, StreamPosition(3), Nanoseconds(TIME - 1), TIME, payload)


ORDER = record(
    "orders/ACME/ACME-1",
    encode(new_order(1, 2, "C1", None, "ALFA", Side.BUY, OrderType.LIMIT, TimeInForce.DAY, 100, 10_050)),
)


def test_json_has_times_in_integer_nanoseconds() -> None:
    assert record_to_json(ORDER) == {
        "position": 12,
        "stream": "orders/ACME/ACME-1",
        "stream_position": 3,
        "kind": "new_order",
        "event_time": TIME - 1,
        "sequencing_time": TIME,
        "payload": {
            "sequence_index": 1, "msg_seq_num": 2, "cl_ord_id": "C1", "account": None, "symbol": "ALFA", "side": 1,
            "order_type": 2, "time_in_force": 0, "quantity": 100, "price": 10_050,
        },
    }  # fmt: skip


def test_text_line_has_the_same_values_as_json() -> None:
    assert record_to_line(ORDER) == (
        "        12  2023-11-14T22:13:20.123456Z  orders/ACME/ACME-1[3]        new_order        "
        "sequence_index=1 msg_seq_num=2 cl_ord_id=C1 account=- symbol=ALFA side=BUY order_type=LIMIT time_in_force=DAY "
        "quantity=100 price=10050"
    )


def test_json_shows_nested_bytes_in_hex() -> None:
    made = encode(MessagesSent(7, TIME, 3, [StoredRun(b"j", b"45=3\x01"), AdministrativeRun(1)]))
    payload = json.loads(json.dumps(record_to_json(record("ACME-1", made))))["payload"]
    assert payload == {
        "first_seq_num": 7,
        "sending_time": TIME,
        "settled_inbound_seq_num": 3,
        "runs": [{"msg_type": "6a", "body": "34353d3301"}, {"count": 1}],
    }


def test_a_tick_is_the_empty_payload() -> None:
    assert record_to_line(record("clock", b"")) == (
        "        12  2023-11-14T22:13:20.123456Z  clock[3]                     tick"
    )


def test_both_halves_of_a_trade_are_named() -> None:
    half = TradeHalf("ACME", "ACME-1", 5, "C1", None, 1, 2, 0, 100, 10_050, 100, 0, 1_005_000)
    text = payload_text(encode(Trade(Kind.TRADE, 7, 1, TIME, 1, "ALFA", (1, 2, 1, 0), 10_050, 100, half, half)))
    assert text.startswith("trade cause=7 ordinal=1 ")
    assert text.count("{participant=ACME session=ACME-1 order_position=5 cl_ord_id=C1 ") == 2


def test_reply_routing_fields_are_shown_as_fix_text() -> None:
    routed = record("orders/ACME/ACME-1", with_route(ORDER.payload, b"57=DESK\x01128=FIRM\x01"))
    assert record_to_line(routed) == record_to_line(ORDER) + " route=57=DESK|128=FIRM|"
    half = TradeHalf("ACME", "ACME-1", 5, "C1", None, 1, 2, 0, 100, 10_050, 100, 0, 1_005_000)
    trade = Trade(Kind.TRADE, 7, 1, TIME, 1, "ALFA", (1, 2, 1, 0), 10_050, 100, half, half)
    text = payload_text(encode((*trade[:-1], (*half, b"57=DESK\x01"))))
    assert text.endswith(
        "notional=1005000} taker={" + payload_text(encode(trade)).rpartition("taker={")[2][:-1] + " route=57=DESK|}"
    )


def test_poss_dup_request_shows_the_nested_request() -> None:
    request = tuple(new_order(1, 2, "C1", None, "ALFA", Side.BUY, OrderType.LIMIT, TimeInForce.DAY, 100, 10_050))
    again = poss_dup_request(None, "ALFA", 3, 4, 5, True, request)
    head = (
        "poss_dup_request sequence_index=1 msg_seq_num=2 cl_ord_id=C1 account=- symbol=ALFA orig_sending_time=3 "
        "sending_time=4 "
    )
    assert payload_text(encode(again)) == (
        f"{head}stale_after=5 poss_resend=True request={{kind=new_order sequence_index=1 msg_seq_num=2 cl_ord_id=C1 "
        "account=- symbol=ALFA side=BUY order_type=LIMIT time_in_force=DAY quantity=100 price=10050}"
    )
    for unknown, shown in (((), ""), ((99, 1), "99,1"), ((60, 1), "60,1")):
        damaged = payload_text(encode(again._replace(request=unknown)))
        assert damaged == f"{head}stale_after=5 poss_resend=True request={shown}"


def test_unknown_payload_is_shown_in_hex() -> None:
    assert payload_text(b"\x93\x01") == "unreadable bytes=9301"
    assert payload_text(encode((99, 1))) == "unreadable bytes=926301"
    assert payload_text(encode((int(Kind.FILL), 1))) == "unreadable bytes=923c01"


def test_enums_are_shown_by_name_and_unknown_values_as_numbers() -> None:
    rejected = OrderRejected(
        Kind.ORDER_REJECTED, 41, 0, 1_767_603_600_123_456_789, "ACME", "CL1", 7, 2, "A1", None, "ABC", None, 7,
        None, None, None, None, RejectReason.PRICE_OFF_TICK, "9.901",
    )  # fmt: skip
    assert payload_text(encode(rejected)) == (
        "order_rejected cause=41 ordinal=0 transact_time=1767603600123456789 participant=ACME session=CL1 "
        "sequence_index=7 msg_seq_num=2 cl_ord_id=A1 account=- symbol=ABC units=- side=7 order_type=- "
        "time_in_force=- quantity=- price=- reject_reason=PRICE_OFF_TICK detail=9.901"
    )


STATUS = OrderStatus(
    Kind.ORDER_STATUS, 7, 0, TIME, "ACME", "ACME-1", 1, 2, None, 5, "C1", None, "ALFA", (1, 2, 1, 0), Side.SELL,
    OrderType.MARKET, TimeInForce.FILL_OR_KILL, 9, None, 4, 5, 40, 1,
)  # fmt: skip


def test_terminal_control_characters_are_escaped() -> None:
    halted = encode(InstrumentHalted("ALFA", "ops", "4.00\x1b[D9 \x9b2J caf\u00e9 \u202e"))
    assert payload_text(halted) == r"instrument_halted symbol=ALFA who=ops why=4.00\x1b[D9 \x9b2J café \u202e"
    assert record_to_line(record("operator", halted)).endswith(r" why=4.00\x1b[D9 \x9b2J café \u202e")


def test_every_kind_has_field_names() -> None:
    assert payload_text(encode(InstrumentHalted("ALFA", "ops", "news"))) == (
        "instrument_halted symbol=ALFA who=ops why=news"
    )
    assert payload_text(encode(STATUS)).endswith(
        " side=SELL order_type=MARKET time_in_force=FILL_OR_KILL quantity=9 price=- cumulative=4 leaves=5 notional=40 "
        "ord_status=PARTLY_FILLED"
    )
    for kind in set(Kind) - {Kind.TICK, *SCHEMAS}:
        # Each kind is readable when the field count matches its class.
        payloads = [encode((int(kind), *range(count))) for count in range(1, 30)]
        assert {describe_payload(payload)[0] for payload in payloads} == {"unreadable", kind.name.lower()}
