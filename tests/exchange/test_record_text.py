"""Records are formatted with the field names of their kind and their stored values."""

import json
from typing import get_args

import pytest

from exchange.record_text import describe_payload, payload_text, record_to_json, record_to_line
from exchange.records.codec import encode
from exchange.records.kinds import Kind
from exchange.records.platform.session_journal import AdministrativeRun, MessagesSent, StoredRun
from exchange.records.positions import Position, Record, StreamPosition
from exchange.records.registry import AnyRecord
from exchange.records.trading.operator_commands import InstrumentHalted
from exchange.records.trading.order_entry import (
    OrderOptions,
    OrderType,
    SelfTradeMode,
    Side,
    TimeInForce,
)
from exchange.records.trading.reference_data import ResultAnnounced
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import OrderRejected, OrderStatus, Trade, TradeHalf
from exchange.runtime.times import LogTimeNs
from ordinal.api.admin_messages import PastCommand, PastCommands
from ordinal.cli.admin_target import print_response
from ordinal.history.trace import TraceEntry
from tests.kit.records import amend, new_order, order_attributes, poss_dup_request

TIME = LogTimeNs(1_700_000_000_123_456_789)


def record(stream: str, payload: bytes) -> Record:
    return Record(Position(12), stream, StreamPosition(3), LogTimeNs(TIME - 1), TIME, payload)


NEW_ORDER = new_order("C1", Side.BUY, quantity=100, price=10_050, msg_seq_num=2)
ORDER = record("orders/ACME/ACME-1", encode(NEW_ORDER))
ORDER_TEXT = (
    "sequence_index=1 msg_seq_num=2 route= cl_ord_id=C1 attributes={account=- symbol=ALFA side=BUY order_type=LIMIT "
    "time_in_force=DAY quantity=100 price=10050 options=-} units=1,2,1,0"
)
HALF = TradeHalf(
    "ACME",
    session="ACME-1",
    route=b"",
    order_position=5,
    cl_ord_id="C1",
    attributes=NEW_ORDER.attributes,
    cum_qty=100,
    leaves_qty=0,
    notional=1_005_000,
)
TRADE = Trade(
    cause=7,
    ordinal=1,
    transact_time=TIME,
    number=1,
    units=(1, 2, 1, 0),
    price=10_050,
    quantity=100,
    maker=HALF,
    taker=HALF,
)


def test_order_options_are_shown_only_if_set() -> None:
    options = OrderOptions(stop_price=10_000, expire_time=TIME, self_trade_mode=SelfTradeMode.DECREMENT)
    assert payload_text(encode(amend(NEW_ORDER, options=options))).endswith(
        " options={stop_price=10000 expire_time=2023-11-14T22:13:20.123456Z self_trade_mode=DECREMENT}} units=1,2,1,0"
    )


def test_payment_time_is_a_date_except_in_json(capsys: pytest.CaptureFixture[str]) -> None:
    payload = encode(ResultAnnounced("RAIN", "1", TIME))
    assert " settles_at=2023-11-14T22:13:20.123456Z " in payload_text(payload)
    kind, details = describe_payload(payload)
    commands = PastCommands(
        [PastCommand(time="now", partition="command", position=7, kind=kind, who="ops", why="", details=details)], False
    )
    print_response(commands, as_json=False)
    print_response(commands, as_json=True)
    text, as_json = capsys.readouterr().out.splitlines()
    assert '"settles_at":"2023-11-14T22:13:20.123456Z"' in text
    assert '"settles_at":1700000000123456789' in as_json


def test_trace_shows_order_options_in_the_units_of_the_instrument() -> None:
    order = amend(NEW_ORDER, options=OrderOptions(stop_price=10_000, max_floor=5, post_only=True))
    texts = TraceEntry("sym-1", record=ORDER, kind="new_order", exec_id=None, request=None, subject=order).describe(
        (1, 2, 1, 1)
    )
    assert [*texts.items()][-3:] == [("stop_price", "100.00"), ("max_floor", "0.5"), ("post_only", "True")]


def test_json_has_times_in_integer_nanoseconds() -> None:
    assert record_to_json(ORDER) == {
        "position": 12,
        "stream": "orders/ACME/ACME-1",
        "stream_position": 3,
        "kind": "new_order",
        "event_time": TIME - 1,
        "sequencing_time": TIME,
        "payload": {
            "sequence_index": 1, "msg_seq_num": 2, "route": "", "cl_ord_id": "C1",
            "attributes": {
                "account": None, "symbol": "ALFA", "side": 1, "order_type": 2, "time_in_force": 0, "quantity": 100,
                "price": 10_050, "options": None,
            },
            "units": (1, 2, 1, 0),
        },
    }  # fmt: skip


def test_text_line_has_the_same_values_as_json() -> None:
    assert record_to_line(ORDER) == (
        "        12  2023-11-14T22:13:20.123456Z  orders/ACME/ACME-1[3]        new_order        " + ORDER_TEXT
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
    text = payload_text(encode(TRADE))
    assert text.startswith("trade cause=7 ordinal=1 ")
    assert text.count("{participant=ACME session=ACME-1 route= order_position=5 cl_ord_id=C1 ") == 2


def test_reply_routing_fields_are_shown_as_fix_text() -> None:
    routed = amend(NEW_ORDER, route=b"57=DESK\x01128=FIRM\x01")
    assert " route=57=DESK|128=FIRM| " in payload_text(encode(routed))
    trade = amend(TRADE, taker=amend(HALF, route=b"57=DESK\x01"))
    assert " taker={participant=ACME session=ACME-1 route=57=DESK| " in payload_text(encode(trade))


def test_poss_dup_request_shows_the_nested_request() -> None:
    again = poss_dup_request(NEW_ORDER, orig_sending_time=3, sending_time=4, stale_after=5, poss_resend=True)
    assert payload_text(encode(again)) == (
        "poss_dup_request orig_sending_time=3 sending_time=4 stale_after=5 poss_resend=True "
        f"request={{kind=new_order {ORDER_TEXT}}}"
    )
    for unknown, shown in (((), "90"), ((99, 1), "926301"), ((60, 1), "923c01")):
        assert payload_text(encode(amend(again, request=unknown))) == f"unreadable bytes=9609030405c3{shown}"


def test_unknown_payload_is_shown_in_hex() -> None:
    assert payload_text(b"\x93\x01") == "unreadable bytes=9301"
    assert payload_text(encode((99, 1))) == "unreadable bytes=926301"
    assert payload_text(encode((int(Kind.FILL), 1))) == "unreadable bytes=923c01"


def test_enums_are_shown_by_name_and_unknown_values_as_numbers() -> None:
    rejected = OrderRejected(
        cause=41,
        ordinal=0,
        transact_time=1_767_603_600_123_456_789,
        participant="ACME",
        session="CL1",
        route=b"",
        sequence_index=7,
        msg_seq_num=2,
        cl_ord_id="A1",
        account=None,
        symbol="ABC",
        side=7,
        attributes=None,
        units=None,
        reject_reason=RejectReason.PRICE_OFF_TICK,
        detail="9.901",
    )
    assert payload_text(encode(rejected)) == (
        "order_rejected cause=41 ordinal=0 transact_time=1767603600123456789 participant=ACME session=CL1 route= "
        "sequence_index=7 msg_seq_num=2 cl_ord_id=A1 account=- symbol=ABC side=7 attributes=- units=- "
        "reject_reason=PRICE_OFF_TICK detail=9.901 amounts= parked_at=-"
    )


MARKET = order_attributes(Side.SELL, quantity=9, order_type=OrderType.MARKET, time_in_force=TimeInForce.FILL_OR_KILL)
STATUS = OrderStatus(
    cause=7,
    ordinal=0,
    transact_time=TIME,
    participant="ACME",
    session="ACME-1",
    route=b"",
    order_position=5,
    cl_ord_id="C1",
    attributes=MARKET,
    units=(1, 2, 1, 0),
    cum_qty=4,
    leaves_qty=5,
    notional=40,
    sequence_index=1,
    msg_seq_num=2,
    request_id=None,
    ord_status=1,
)


def test_terminal_control_characters_are_escaped() -> None:
    halted = encode(InstrumentHalted("ALFA", "ops", "4.00\x1b[D9 \x9b2J caf\u00e9 \u202e"))
    assert payload_text(halted) == r"instrument_halted symbol=ALFA who=ops why=4.00\x1b[D9 \x9b2J café \u202e"
    assert record_to_line(record("operator", halted)).endswith(r" why=4.00\x1b[D9 \x9b2J café \u202e")


def test_every_kind_has_field_names() -> None:
    assert payload_text(encode(InstrumentHalted("ALFA", "ops", "news"))) == (
        "instrument_halted symbol=ALFA who=ops why=news"
    )
    assert payload_text(encode(STATUS)).endswith(
        " side=SELL order_type=MARKET time_in_force=FILL_OR_KILL quantity=9 price=- options=-} units=1,2,1,0 "
        "cum_qty=4 leaves_qty=5 notional=40 sequence_index=1 msg_seq_num=2 request_id=- ord_status=PARTLY_FILLED"
    )
    kinds = sorted(schema.__struct_config__.tag for schema in get_args(AnyRecord))
    assert kinds == sorted(set(Kind) - {Kind.TICK}), "every kind needs exactly one schema in the registry"
