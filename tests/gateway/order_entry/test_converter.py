"""Conversion of requests to records. Reject cases are listed in order of precedence."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from exchange.records.codec import encode
from exchange.records.kinds import Kind
from exchange.records.trading.order_entry import (
    NO_ORDER,
    OrderStreamPayload,
    OrderType,
    PossDupRequest,
    Request,
    Side,
    StatusRequest,
    TimeInForce,
    decode_order_stream,
)
from exchange.records.trading.reject_reasons import RejectReason
from gateway.fix.codec.messages import ApplicationMessage, SlowPathRequest
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.order_entry.converter import RequestConverter, SessionReject
from tests.gateway.order_entry.requests import CANCEL, ENTERED, FIELDS, ORDER, REPLACE, SECOND, STATUS, Reference
from tests.kit.records import (
    UNITS,
    cancel_order,
    instrument_set,
    invalid_cancel,
    invalid_order,
    invalid_replace,
    new_order,
    replace_order,
    status_request,
)
from tests.kit.wire import NINE_O_CLOCK

ALL_UNITS = {"ALFA": UNITS, "BETA": (5, 2, 1, 1), "GAMA": (1, 0, 10, 0)}
ENTRY = RequestConverter(
    {"sym-1": Reference(ALFA=UNITS, BETA=ALL_UNITS["BETA"]), "sym-2": Reference(GAMA=ALL_UNITS["GAMA"])}
)
NUMBERS = "; allowed: above 0, at most 18 digits"
SEQ_NUMS = {"sequence_index": 7, "msg_seq_num": 5}
"""The sequence numbers of every message in these tests."""


def convert(
    msg_type: str, fields: dict[str, str], entry: RequestConverter = ENTRY
) -> tuple[str, OrderStreamPayload] | SessionReject:
    parsed = {tag.encode(): value.encode("latin-1") for tag, value in fields.items()}
    outcome = entry.convert("sym-9", ApplicationMessage(5, msg_type.encode(), parsed, 7))
    if isinstance(outcome, SessionReject):
        return outcome
    partition, request = outcome
    return partition, decode_order_stream(encode(request))


def without(tag: str) -> dict[str, str]:
    return {name: value for name, value in ORDER.items() if name != tag}


@pytest.mark.parametrize(
    ("changes", "partition", "record"),
    [
        ({}, "sym-1", new_order("A1", Side.BUY, quantity=10, price=990, **SEQ_NUMS)),
        ({"1": "acc"}, "sym-1", new_order("A1", Side.BUY, quantity=10, price=990, account="acc", **SEQ_NUMS)),
        (
            {"54": "2", "59": "1"},
            "sym-1",
            new_order("A1", Side.SELL, quantity=10, price=990, time_in_force=TimeInForce.GOOD_TILL_CANCEL, **SEQ_NUMS),
        ),
        ({"59": "0"}, "sym-1", new_order("A1", Side.BUY, quantity=10, price=990, **SEQ_NUMS)),
        (
            {"59": "3", "44": "9.9"},
            "sym-1",
            new_order(
                "A1", Side.BUY, quantity=10, price=990, time_in_force=TimeInForce.IMMEDIATE_OR_CANCEL, **SEQ_NUMS
            ),
        ),
        (
            {"59": "4"},
            "sym-1",
            new_order("A1", Side.BUY, quantity=10, price=990, time_in_force=TimeInForce.FILL_OR_KILL, **SEQ_NUMS),
        ),
        (
            {"40": "1", "44": "0"},
            "sym-1",
            new_order("A1", Side.BUY, quantity=10, order_type=OrderType.MARKET, **SEQ_NUMS),
        ),
        (
            {"40": "1", "44": "0.00"},
            "sym-1",
            new_order("A1", Side.BUY, quantity=10, order_type=OrderType.MARKET, **SEQ_NUMS),
        ),
        (
            {"55": "BETA", "44": "9.95", "38": "2.5"},
            "sym-1",
            new_order("A1", Side.BUY, quantity=25, price=199, symbol="BETA", units=ALL_UNITS["BETA"], **SEQ_NUMS),
        ),
        (
            {"55": "GAMA", "44": "7", "38": "30"},
            "sym-2",
            new_order("A1", Side.BUY, quantity=3, price=7, symbol="GAMA", units=ALL_UNITS["GAMA"], **SEQ_NUMS),
        ),
        (
            {"11": "l\x92\xe9", "1": "\xe2\x82\xac"},
            "sym-1",
            new_order("l\x92\xe9", Side.BUY, quantity=10, price=990, account="\xe2\x82\xac", **SEQ_NUMS),
        ),
    ],
)
def test_an_order_goes_to_its_symbols_partition_in_ticks_and_lots(
    changes: dict[str, str], partition: str, record: Request
) -> None:
    assert convert("D", ORDER | changes) == (partition, record)


@pytest.mark.parametrize(
    ("fields", "reject_reason", "detail"),
    [
        (ORDER | {"55": "OMEGA", "40": "3"}, RejectReason.UNKNOWN_SYMBOL, "OMEGA"),
        (ORDER | {"55": "alfa"}, RejectReason.UNKNOWN_SYMBOL, "alfa; ALFA is one"),
        (ORDER | {"40": "6", "59": "5"}, RejectReason.UNSUPPORTED_ORDER_TYPE, "6; allowed: 1, 2, 3, 4, K, 5, B"),
        (ORDER | {"40": "P"}, RejectReason.UNSUPPORTED_ORDER_TYPE, "P; allowed: 1, 2, 3, 4, K, 5, B"),
        (without("44") | {"59": "5"}, RejectReason.UNSUPPORTED_TIME_IN_FORCE, "5; allowed: 0, 1, 2, 3, 4, 6, 7"),
        (
            ORDER | {"40": "1", "59": "8", "38": "x"},
            RejectReason.UNSUPPORTED_TIME_IN_FORCE,
            "8; allowed: 0, 1, 2, 3, 4, 6, 7",
        ),
        (without("44") | {"38": "x"}, RejectReason.PRICE_MISSING, ""),
        (ORDER | {"44": "1_000", "38": "x"}, RejectReason.PRICE_MALFORMED, "1_000" + NUMBERS),
        (ORDER | {"44": "-9.90"}, RejectReason.PRICE_MALFORMED, "-9.90" + NUMBERS),
        (ORDER | {"44": "0.00"}, RejectReason.PRICE_MALFORMED, "0.00" + NUMBERS),
        (ORDER | {"44": "1" * 100}, RejectReason.PRICE_MALFORMED, "1" * 64 + NUMBERS),
        (ORDER | {"44": "9.901", "38": "x"}, RejectReason.PRICE_OFF_TICK, "9.901; tick size 0.01"),
        (ORDER | {"55": "BETA", "44": "9.91"}, RejectReason.PRICE_OFF_TICK, "9.91; tick size 0.05"),
        (without("38"), RejectReason.QUANTITY_MISSING, ""),
        (ORDER | {"38": "1E3"}, RejectReason.QUANTITY_MALFORMED, "1E3" + NUMBERS),
        (ORDER | {"38": "0"}, RejectReason.QUANTITY_MALFORMED, "0" + NUMBERS),
        (ORDER | {"38": "-10"}, RejectReason.QUANTITY_MALFORMED, "-10" + NUMBERS),
        (ORDER | {"38": "10.5"}, RejectReason.QUANTITY_OFF_LOT, "10.5; lot size 1"),
        (ORDER | {"55": "GAMA", "44": "7", "38": "15"}, RejectReason.QUANTITY_OFF_LOT, "15; lot size 10"),
        (without("44") | {"40": "1", "38": "10.5"}, RejectReason.QUANTITY_OFF_LOT, "10.5; lot size 1"),
    ],
)
def test_invalid_order_goes_to_the_home_partition(
    fields: dict[str, str], reject_reason: RejectReason, detail: str
) -> None:
    partition, record = convert("D", fields | {"1": "acc"})
    assert partition == "sym-9"
    assert replace(record, amounts=b"") == invalid_order(
        "A1", reject_reason, detail=detail, symbol=fields["55"], account="acc", **SEQ_NUMS
    )


@pytest.mark.parametrize(
    ("changes", "amounts"),
    [
        ({"44": "9.901", "99": "-1"}, b"38=10\x0144=9.901\x0199=-1\x01"),
        ({"44": "1" * 100}, b"38=10\x01"),
        ({"38": "1E3"}, b"44=9.90\x01"),
    ],
)
def test_invalid_order_keeps_the_amounts_that_an_engine_can_parse(changes: dict[str, str], amounts: bytes) -> None:
    assert convert("D", ORDER | changes)[1].amounts == amounts


@pytest.mark.parametrize(
    ("changes", "partition", "position"),
    [
        ({}, "sym-1", None),
        ({"37": "sym-1-41"}, "sym-1", 41),
        ({"37": "sym-1-0"}, "sym-1", 0),
        ({"55": "GAMA"}, "sym-2", None),
        ({"55": "GAMA", "37": "sym-2-41"}, "sym-2", 41),
        ({"37": "sym-2-41"}, "sym-2", 41),
        ({"37": "sym-2-x"}, "sym-2", -1),
        ({"37": "sym-7-41"}, "sym-1", -1),
        ({"37": "NONE"}, "sym-1", -1),
    ],
)
def test_cancel_is_routed_by_order_id_and_otherwise_by_symbol(
    changes: dict[str, str], partition: str, position: int | None
) -> None:
    fields = CANCEL | changes
    assert convert("F", fields) == (
        partition,
        cancel_order(
            "C1", orig_cl_ord_id="A1", order_position=position, symbol=fields["55"], side=Side.SELL, **SEQ_NUMS
        ),
    )


def test_cancel_of_an_unknown_symbol_is_routed_by_order_id_or_to_the_home_partition() -> None:
    for order_id, partition, position in (
        ("sym-9-41", "sym-9", 41),
        ("sym-7-41", "sym-9", -1),
        ("sym-1-41", "sym-1", 41),
    ):
        assert convert("F", CANCEL | {"55": "\xd6MEGA", "37": order_id}) == (
            partition,
            invalid_cancel(
                "C1",
                RejectReason.UNKNOWN_SYMBOL,
                orig_cl_ord_id="A1",
                detail="\xd6MEGA",
                order_position=position,
                symbol="\xd6MEGA",
                side=Side.SELL,
                **SEQ_NUMS,
            ),
        )


@pytest.mark.parametrize(
    ("changes", "partition", "record"),
    [
        ({}, "sym-1", replace_order("C1", orig_cl_ord_id="A1", quantity=10, price=990, **SEQ_NUMS)),
        (
            {"1": "acc", "59": "0", "37": "sym-1-41"},
            "sym-1",
            replace_order(
                "C1",
                orig_cl_ord_id="A1",
                order_position=41,
                quantity=10,
                price=990,
                time_in_force=TimeInForce.DAY,
                account="acc",
                **SEQ_NUMS,
            ),
        ),
        (
            {"55": "GAMA", "44": "7", "38": "30", "59": "1"},
            "sym-2",
            replace_order(
                "C1",
                orig_cl_ord_id="A1",
                symbol="GAMA",
                quantity=3,
                price=7,
                time_in_force=TimeInForce.GOOD_TILL_CANCEL,
                units=ALL_UNITS["GAMA"],
                **SEQ_NUMS,
            ),
        ),
        (
            {"37": "sym-7-41"},
            "sym-1",
            replace_order("C1", orig_cl_ord_id="A1", order_position=NO_ORDER, quantity=10, price=990, **SEQ_NUMS),
        ),
    ],
)
def test_replace_is_routed_like_a_cancel_and_leaves_omitted_fields_unset(
    changes: dict[str, str], partition: str, record: Request
) -> None:
    assert convert("G", REPLACE | changes) == (partition, record)


def test_replace_names_its_units_if_its_order_id_is_from_another_partition() -> None:
    replace = replace_order("C1", orig_cl_ord_id="A1", order_position=41, quantity=10, price=990, **SEQ_NUMS)
    assert convert("G", REPLACE | {"37": "sym-2-41"}) == ("sym-2", replace)


@pytest.mark.parametrize(
    ("changes", "partition", "reject_reason", "detail"),
    [
        ({"55": "OMEGA", "40": "1"}, "sym-9", RejectReason.UNKNOWN_SYMBOL, "OMEGA"),
        ({"40": "P", "38": "x"}, "sym-1", RejectReason.UNSUPPORTED_ORDER_TYPE, "P; allowed: 1, 2, 3, 4, K, 5, B"),
        ({"59": "3", "44": "x"}, "sym-1", RejectReason.UNSUPPORTED_TIME_IN_FORCE, "3; allowed: 0, 1, 2, 6, 7"),
        ({"59": "4"}, "sym-1", RejectReason.UNSUPPORTED_TIME_IN_FORCE, "4; allowed: 0, 1, 2, 6, 7"),
        ({"44": "9.901", "38": "x"}, "sym-1", RejectReason.PRICE_OFF_TICK, "9.901; tick size 0.01"),
        ({"55": "GAMA", "44": "7", "38": "15"}, "sym-2", RejectReason.QUANTITY_OFF_LOT, "15; lot size 10"),
    ],
)
def test_invalid_replace_goes_to_the_partition_of_its_order(
    changes: dict[str, str], partition: str, reject_reason: RejectReason, detail: str
) -> None:
    fields = REPLACE | changes
    for order_id, where, position in (({}, partition, None), ({"37": "sym-1-41"}, "sym-1", 41)):
        record = invalid_replace(
            "C1",
            reject_reason,
            orig_cl_ord_id="A1",
            detail=detail,
            order_position=position,
            symbol=fields["55"],
            **SEQ_NUMS,
        )
        assert convert("G", fields | order_id) == (where, record)


@pytest.mark.parametrize(
    ("changes", "partition", "record"),
    [
        ({}, "sym-1", status_request("A1", **SEQ_NUMS)),
        (
            {"790": "Q1", "37": "sym-1-41"},
            "sym-1",
            status_request("A1", request_id="Q1", order_position=41, **SEQ_NUMS),
        ),
        ({"55": "GAMA", "54": "2"}, "sym-2", status_request("A1", symbol="GAMA", side=Side.SELL, **SEQ_NUMS)),
        (
            {"55": "OMEGA", "37": "sym-9-41"},
            "sym-9",
            status_request("A1", order_position=41, symbol="OMEGA", **SEQ_NUMS),
        ),
        (
            {"55": "OMEGA", "37": "sym-1-41"},
            "sym-1",
            status_request("A1", order_position=41, symbol="OMEGA", **SEQ_NUMS),
        ),
        ({"55": "GAMA", "37": "sym-1-41"}, "sym-1", status_request("A1", order_position=41, symbol="GAMA", **SEQ_NUMS)),
    ],
)
def test_status_request_is_routed_like_a_cancel(changes: dict[str, str], partition: str, record: Request) -> None:
    assert convert("H", STATUS | changes) == (partition, record)


@pytest.mark.parametrize("msg_type", ["F", "G"])
def test_request_needs_orig_cl_ord_id_or_order_id(msg_type: str) -> None:
    fields = {tag: value for tag, value in FIELDS[msg_type].items() if tag != "41"}
    assert convert(msg_type, fields) == SessionReject(SessionRejectReason.REQUIRED_TAG_MISSING, b"41", "")
    outcome = convert(msg_type, fields | {"37": "sym-1-41"})
    assert not isinstance(outcome, SessionReject)
    _, request = outcome
    assert (request.cl_ord_id, request.orig_cl_ord_id, request.order_position) == ("C1", "", 41)


@pytest.mark.parametrize("side", ["0", "Z", "11", "01"])
@pytest.mark.parametrize("msg_type", FIELDS)
def test_invalid_side_gets_a_session_reject(msg_type: str, side: str) -> None:
    fields = FIELDS[msg_type] | {"54": side, "55": "OMEGA"}
    reject = SessionReject(SessionRejectReason.VALUE_INCORRECT, b"54", "Side must be 1, 2, 5 or 6")
    assert convert(msg_type, fields) == reject


@pytest.mark.parametrize(
    ("msg_type", "tag"),
    [
        *(("D", tag) for tag in ("11", "1", "55")),
        *(("F", tag) for tag in ("11", "41", "55", "37")),
        *(("G", tag) for tag in ("11", "41", "55", "37", "1")),
        *(("H", tag) for tag in ("11", "55", "37", "790")),
    ],
)
def test_identifier_length_is_limited(msg_type: str, tag: str) -> None:
    fields = FIELDS[msg_type]
    assert not isinstance(convert(msg_type, fields | {tag: "x" * 64}), SessionReject)
    assert convert(msg_type, fields | {tag: "x" * 65}) == SessionReject(
        SessionRejectReason.VALUE_INCORRECT, tag.encode(), "longer than 64 bytes"
    )


@pytest.mark.parametrize(
    ("order_id", "position"),
    [
        (None, None), (b"sym-1-7", 7), (b"sym-1-0", 0), (b"sym-1-07", -1), (b"sym-1-", -1), (b"sym-1-x", -1),
        (b"sym-1--7", -1), (b"sym-1-1_0", -1), (b"sym-11-7", -1), (b"7", -1), (b"", -1), (b"NONE", -1), (b"\xff-7", -1),
        (b"sym-1-9999999999999999999", -1),
    ],
)  # fmt: skip
def test_order_id_is_parsed_to_a_position(order_id: bytes | None, position: int | None) -> None:
    fields = {b"11": b"B", b"41": b"A", b"54": b"1", b"55": b"ALFA"} | ({} if order_id is None else {b"37": order_id})
    outcome = RequestConverter({"sym-1": Reference()}).convert("sym-1", ApplicationMessage(2, b"H", fields, 0))
    assert not isinstance(outcome, SessionReject) and isinstance(outcome[1], StatusRequest)
    assert outcome[1].order_position == position


def test_new_instrument_is_found_and_unknown_symbols_are_not_cached() -> None:
    reference = Reference()
    entry = RequestConverter({"sym-1": reference})
    for number in range(100):
        assert convert("D", ORDER | {"55": f"S{number}"}, entry) != convert("D", ORDER)
    assert entry._listings == {}
    reference.state.apply(instrument_set("ALFA", (1, 2, 1, 0), 1_000))
    assert convert("D", ORDER, entry) == convert("D", ORDER)


AGAIN = {"43": "Y", "122": "20260105-08:59:58.500", "52": "20260105-09:00:00"}


def convert_slow_path(msg_type: str, fields: dict[str, str]) -> tuple[str, OrderStreamPayload] | SessionReject:
    parsed = {tag.encode(): value.encode("latin-1") for tag, value in fields.items()}
    outcome = ENTRY.convert_slow_path("sym-9", SlowPathRequest(5, msg_type.encode(), parsed, 7), 30)
    return outcome if isinstance(outcome, SessionReject) else (outcome[0], decode_order_stream(encode(outcome[1])))


@pytest.mark.parametrize(
    ("msg_type", "changes", "partition", "times", "request_"),
    [
        ("D", AGAIN, "sym-1", (NINE_O_CLOCK - 3 * SECOND // 2, NINE_O_CLOCK, 30 * SECOND, False), ENTERED),
        ("D", {"97": "Y", "52": "20260105-09:00:00"}, "sym-1", (None, NINE_O_CLOCK, 30 * SECOND, True), ENTERED),
        (
            "D",
            AGAIN | {"97": "Y", "44": "9.901"},
            "sym-9",
            (NINE_O_CLOCK - 3 * SECOND // 2, NINE_O_CLOCK, 30 * SECOND, True),
            invalid_order(
                "A1",
                RejectReason.PRICE_OFF_TICK,
                detail="9.901; tick size 0.01",
                amounts=b"38=10\x0144=9.901\x01",
                **SEQ_NUMS,
            ),
        ),
        (
            "G",
            AGAIN | {"97": "Y"},
            "sym-1",
            (NINE_O_CLOCK - 3 * SECOND // 2, NINE_O_CLOCK, 30 * SECOND, False),
            replace_order("C1", orig_cl_ord_id="A1", quantity=10, price=990, **SEQ_NUMS),
        ),
    ],
)
def test_resent_request_is_routed_normally_and_carries_its_sending_times(
    msg_type: str, changes: dict[str, str], partition: str, times: tuple[Any, ...], request_: Request
) -> None:
    fields = FIELDS[msg_type] | changes
    record = PossDupRequest(*times, request_)
    assert convert_slow_path(msg_type, fields) == (partition, record)


@pytest.mark.parametrize(
    ("changes", "reject_reason", "detail"),
    [
        ({}, RejectReason.UNSUPPORTED_TERM, "MaxShow(210)=9.50; omit it"),
        ({"44": "x", "38": "x"}, RejectReason.UNSUPPORTED_TERM, "MaxShow(210)=9.50; omit it"),
        ({"40": "P"}, RejectReason.UNSUPPORTED_ORDER_TYPE, "P; allowed: 1, 2, 3, 4, K, 5, B"),
        ({"59": "5"}, RejectReason.UNSUPPORTED_TIME_IN_FORCE, "5; allowed: 0, 1, 2, 3, 4, 6, 7"),
        ({"55": "OMEGA"}, RejectReason.UNKNOWN_SYMBOL, "OMEGA"),
        ({"210": "9" * 100}, RejectReason.UNSUPPORTED_TERM, "MaxShow(210)=" + "9" * 64 + "; omit it"),
    ],
)
def test_unsupported_field_is_checked_after_order_type_and_time_in_force(
    changes: dict[str, str], reject_reason: RejectReason, detail: str
) -> None:
    assert convert("D", ORDER) == convert_slow_path("D", ORDER), "this also populates the caches"
    fields = ORDER | {"210": "9.50"} | changes
    partition, record = convert_slow_path("D", fields)
    assert partition == "sym-9"
    assert replace(record, amounts=b"") == invalid_order(
        "A1", reject_reason, detail=detail, symbol=fields["55"], **SEQ_NUMS
    )


def test_the_quantity_of_a_currency_pair_must_be_in_its_base_currency() -> None:
    entry = RequestConverter({"sym-1": Reference(**{"EUR/USD": (1, 2, 1, 0)})})
    order = ORDER | {"55": "EUR/USD"}
    assert convert("D", order | {"15": "EUR"}, entry) == convert("D", order, entry)
    record = invalid_order(
        "A1",
        RejectReason.UNSUPPORTED_TERM,
        detail="Currency(15)=USD; omit it or send EUR",
        symbol="EUR/USD",
        amounts=b"38=10\x0144=9.90\x01",
        **SEQ_NUMS,
    )
    assert convert("D", order | {"15": "USD"}, entry) == ("sym-9", record)


def test_other_message_type_raises_value_error() -> None:
    with pytest.raises(ValueError, match="is not an order entry message"):
        convert("V", ORDER)


@given(
    st.dictionaries(st.sampled_from(["1", "11", "37", "38", "40", "41", "44", "54", "55", "59"]), st.text(
        st.characters(max_codepoint=255, exclude_characters="\x01"), min_size=1, max_size=70)),
    st.sampled_from("DFGH"),
)  # fmt: skip
def test_any_values_give_a_record_or_a_reject(changes: dict[str, str], msg_type: str) -> None:
    outcome = convert(msg_type, FIELDS[msg_type] | changes)
    if not isinstance(outcome, SessionReject):
        partition, record = outcome
        assert (record.kind, record.sequence_index, record.msg_seq_num) in ((kind, 7, 5) for kind in KINDS[msg_type])
        known = (changes.get("55") or "ALFA") in ("ALFA", "BETA", "GAMA")
        assert (partition == "sym-9") == (not known or record.kind is Kind.INVALID_ORDER)


KINDS = {
    "D": (Kind.NEW_ORDER, Kind.INVALID_ORDER),
    "F": (Kind.CANCEL_ORDER, Kind.INVALID_CANCEL),
    "G": (Kind.REPLACE_ORDER, Kind.INVALID_REPLACE),
    "H": (Kind.STATUS_REQUEST,),
}


@pytest.mark.parametrize(
    ("has_ledger", "symbol", "currency", "detail"),
    [
        (True, "ALFA", "JPY", "Currency(15)=JPY; omit it or send USD"),
        (True, "ALFA", "USD", None),
        (False, "ALFA", "JPY", None),
        (True, "EUR/USD", "USD", "Currency(15)=USD; omit it or send EUR"),
        (True, "EUR/USD", "EUR", None),
    ],
)
@pytest.mark.parametrize("msg_type", ["D", "G"])
def test_venue_with_a_ledger_rejects_another_currency(msg_type, has_ledger, symbol, currency, detail):
    entry = RequestConverter({"sym-1": Reference(**{symbol: (1, 2, 1, 0)})}, has_ledger)
    _, record = convert(msg_type, FIELDS[msg_type] | {"55": symbol, "15": currency}, entry)
    assert getattr(record, "detail", None) == detail
