"""Stateless validation: one case per reject reason and per kind of malformed payload."""

from dataclasses import dataclass
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from exchange.records.codec import MAX_INT, MAX_PAYLOAD_BYTES, encode
from exchange.records.trading.order_entry import (
    cancel_order,
    invalid_cancel,
    invalid_order,
    invalid_replace,
    new_order,
    replace_order,
    status_request,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.symbol_partition.order_rules import (
    decode_input,
    is_cancel_order,
    is_invalid_order,
    is_invalid_request,
    is_new_order,
    is_replace_order,
    is_status_request,
    validate_market_state,
    validate_order_attributes,
    validate_replace_attributes,
)

ORDER = decode_input(encode(new_order(1, 2, "A1", "HOUSE", "ALFA", 1, 2, 0, 10, 990)))
CANCEL = decode_input(encode(cancel_order(1, 2, "C1", "A1", 5, "ALFA", 1)))
BAD_ORDER = decode_input(encode(invalid_order(1, 2, "A1", "HOUSE", "ALFA", 1, RejectReason.UNKNOWN_SYMBOL, "why")))
BAD_CANCEL = decode_input(encode(invalid_cancel(1, 2, "C1", "A1", 5, "ALFA", 1, RejectReason.UNKNOWN_SYMBOL, "why")))
REPLACE = decode_input(encode(replace_order(1, 2, "G1", "A1", 5, "HOUSE", "ALFA", 1, 2, 0, 10, 990)))
STATUS = decode_input(encode(status_request(1, 2, "Q1", "A1", 5, "ALFA", 1)))
BAD_REPLACE = decode_input(encode(invalid_replace(1, 2, "G1", "A1", 5, "ALFA", 1, RejectReason.UNKNOWN_SYMBOL, "why")))
CHECKS = [
    (ORDER, is_new_order, {4, 10}),
    (CANCEL, is_cancel_order, {5}),
    (BAD_ORDER, is_invalid_order, {4}),
    (BAD_CANCEL, is_invalid_request, {5}),
    (REPLACE, is_replace_order, {5, 6, 10, 11, 12}),
    (STATUS, is_status_request, {3, 5}),
    (BAD_REPLACE, is_invalid_request, {5}),
]


@dataclass
class Limits:
    largest_order: int = 100
    halted: bool = False
    lowest_price: int = 900
    highest_price: int = 1100


@pytest.mark.parametrize(
    ("order_type", "time_in_force", "price", "quantity", "reject_reason"),
    [
        (3, 2, None, 0, RejectReason.UNSUPPORTED_ORDER_TYPE),
        (0, 0, 990, 10, RejectReason.UNSUPPORTED_ORDER_TYPE),
        (2, 2, None, 0, RejectReason.UNSUPPORTED_TIME_IN_FORCE),
        (1, 5, None, 0, RejectReason.UNSUPPORTED_TIME_IN_FORCE),
        (2, 0, None, 0, RejectReason.PRICE_MISSING),
        (2, 0, 0, 0, RejectReason.PRICE_MALFORMED),
        (2, 0, -5, 0, RejectReason.PRICE_MALFORMED),
        (2, 0, 2**63, 101, RejectReason.PRICE_MALFORMED),
        (2, 0, 5000, 0, RejectReason.QUANTITY_MALFORMED),
        (1, 0, None, -1, RejectReason.QUANTITY_MALFORMED),
        (1, 0, None, 101, RejectReason.QUANTITY_TOO_LARGE),
        (2, 3, 1, 101, RejectReason.QUANTITY_TOO_LARGE),
        (2, 3, 5000, 100, None),
        (2, 1, 1, 1, None),
        (2, 0, 990, 10, None),
        (1, 0, None, 1, None),
        (1, 3, 9999, 1, None),
        (2, 4, 990, 10, None),
        (1, 4, None, 10, None),
    ],
)
def test_order_reject_reasons_follow_precedence(
    order_type: int, time_in_force: int, price: int | None, quantity: int, reject_reason: RejectReason | None
) -> None:
    assert validate_order_attributes(order_type, time_in_force, price, quantity, Limits()) is reject_reason


@pytest.mark.parametrize(
    ("order_type", "time_in_force", "price", "quantity", "reject_reason"),
    [
        (1, 9, None, 0, RejectReason.UNSUPPORTED_ORDER_TYPE),
        (2, 3, None, 0, RejectReason.UNSUPPORTED_TIME_IN_FORCE),
        (2, 4, None, 0, RejectReason.UNSUPPORTED_TIME_IN_FORCE),
        (2, None, None, 0, RejectReason.QUANTITY_MALFORMED),
        (2, 0, 0, 0, RejectReason.PRICE_MALFORMED),
        (2, 1, 5000, 0, RejectReason.QUANTITY_MALFORMED),
        (2, None, 5000, 101, RejectReason.QUANTITY_TOO_LARGE),
        (2, None, 5000, 100, None),
        (2, 0, 1, 1, None),
        (2, 1, 1, 1, None),
    ],
)
def test_replace_must_be_valid_for_a_resting_order(
    order_type: int, time_in_force: int | None, price: int | None, quantity: int, reject_reason: RejectReason | None
) -> None:
    assert validate_replace_attributes(order_type, time_in_force, price, quantity, Limits()) is reject_reason


@pytest.mark.parametrize(
    ("price", "halted", "reject_reason"),
    [
        (899, False, RejectReason.PRICE_OUTSIDE_BAND),
        (900, False, None),
        (1100, False, None),
        (1101, False, RejectReason.PRICE_OUTSIDE_BAND),
        (None, False, None),
        (899, True, RejectReason.INSTRUMENT_HALTED),
        (1000, True, RejectReason.INSTRUMENT_HALTED),
        (None, True, RejectReason.INSTRUMENT_HALTED),
    ],
)
def test_halt_precedes_price_band_and_market_orders_skip_the_band(
    price: int | None, halted: bool, reject_reason: RejectReason | None
) -> None:
    assert validate_market_state(price, Limits(halted=halted)) is reject_reason


@pytest.mark.parametrize(("fields", "check", "optional"), CHECKS)
def test_well_formed_record_passes(fields: tuple[Any, ...], check: Any, optional: set[int]) -> None:
    assert check(fields)
    for at in optional:
        assert check((*fields[:at], None, *fields[at + 1 :]))


@pytest.mark.parametrize(("fields", "check", "optional"), CHECKS)
def test_wrong_field_type_fails(fields: tuple[Any, ...], check: Any, optional: set[int]) -> None:
    for at, value in enumerate(fields):
        wrong = [True, 1.0, b"x", (1,), {}] + ([1] if isinstance(value, str) else ["1"])
        if at not in optional:
            wrong.append(None)
        for other in wrong:
            assert not check((*fields[:at], other, *fields[at + 1 :])), (at, other)


@pytest.mark.parametrize(("fields", "check", "optional"), CHECKS)
def test_no_field_may_be_missing_or_added(fields: tuple[Any, ...], check: Any, optional: set[int]) -> None:
    for at in range(len(fields)):
        assert not check(fields[:at])
    assert not check((*fields, 1))
    assert not check((*fields, None))


@pytest.mark.parametrize(("fields", "check", "optional"), CHECKS)
def test_sequence_index_and_msg_seq_num_fit_64_bits(fields: tuple[Any, ...], check: Any, optional: set[int]) -> None:
    for at in (1, 2):
        for value, fits in ((0, True), (MAX_INT, True), (-1, False), (MAX_INT + 1, False)):
            assert check((*fields[:at], value, *fields[at + 1 :])) is fits


_HOSTILE = st.sampled_from(
    (
        None, True, False, 0, 1, 2, 3, 10, 1000, -1, MAX_INT, MAX_INT + 1, -(2**63), 0.0, 1.0, 2.0, 10.0,
        "", "A1", b"A1", (), (1,), {}, {1: 2},
    )
)  # fmt: skip


@given(st.dictionaries(st.integers(0, 10), _HOSTILE, max_size=4))
def test_order_passes_exactly_when_types_and_ranges_are_valid(changes: dict[int, Any]) -> None:
    fields = tuple(changes.get(at, field) for at, field in enumerate(ORDER))
    expected = (int, int, int, str, str, str, int, int, int, int, int)
    proper = all(
        type(field) is wanted or (field is None and at in (4, 10))
        for at, (field, wanted) in enumerate(zip(fields, expected, strict=True))
    )
    assert is_new_order(fields) is (
        proper and 0 <= fields[1] <= MAX_INT and 0 <= fields[2] <= MAX_INT and fields[6] in (1, 2, 5, 6)
    )


@pytest.mark.parametrize(("fields", "check", "at"), [(ORDER, is_new_order, 6), (CANCEL, is_cancel_order, 7)])
def test_a_side_is_buy_or_sell(fields: tuple[Any, ...], check: Any, at: int) -> None:
    passed = [side for side in range(-1, 9) if check((*fields[:at], side, *fields[at + 1 :]))]
    assert passed == [1, 2, 5, 6]


@pytest.mark.parametrize(("fields", "check"), [(BAD_ORDER, is_invalid_order), (BAD_CANCEL, is_invalid_request)])
def test_reject_reason_must_be_a_known_code(fields: tuple[Any, ...], check: Any) -> None:
    passed = [reject_reason for reject_reason in range(-1, 100) if check((*fields[:-2], reject_reason, fields[-1]))]
    assert passed == sorted(int(reject_reason) for reject_reason in RejectReason)


@pytest.mark.parametrize("payload", [b"", b"\xc1", b"\x90", b"\x0a", b"\x81\x01\x02", b"\x92\x0a", b"\x92\x0a\x01\x01"])
def test_malformed_payload_decodes_to_kind_zero(payload: bytes) -> None:
    assert decode_input(payload) == (0,)


def test_oversized_payload_is_not_decoded() -> None:
    longest = encode((10, b"x" * (MAX_PAYLOAD_BYTES - 5)))
    assert len(longest) == MAX_PAYLOAD_BYTES
    assert decode_input(longest)[0] == 10
    assert decode_input(encode((10, b"x" * (MAX_PAYLOAD_BYTES - 4)))) == (0,)
