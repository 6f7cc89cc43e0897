"""The stored layout of requests, and the validation that their schemas perform."""

from typing import Any

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from exchange.records.codec import MAX_INT, MAX_PAYLOAD_BYTES, encode, try_decode
from exchange.records.trading.order_entry import decode_order_stream, is_request, unwrap
from exchange.records.trading.reject_reasons import RejectReason

ATTRIBUTES = ("HOUSE", "ALFA", 1, 2, 0, 10, 990, None)
ORDER = (10, 1, 2, b"", "A1", ATTRIBUTES, (1, 2, 1, 0))
CANCEL = (11, 1, 2, b"", "C1", "A1", 5, "ALFA", 1)
BAD_ORDER = (12, 1, 2, b"", "A1", "HOUSE", "ALFA", 1, 3, "why", b"")
BAD_CANCEL = (13, 1, 2, b"", "C1", "A1", 5, "ALFA", 1, 3, "why")
REPLACE = (14, 1, 2, b"", "G1", "A1", 5, "ALFA", "HOUSE", 1, 2, 0, 10, 990, (1, 2, 1, 0), {})
BAD_REPLACE = (15, 1, 2, b"", "G1", "A1", 5, "ALFA", 1, 3, "why")
STATUS = (16, 1, 2, b"", "Q1", "A1", 5, "ALFA", 1)
each_request = pytest.mark.parametrize(
    ("fields", "optional"),
    [
        (ORDER, set()),
        (CANCEL, {6}),
        (BAD_ORDER, {5}),
        (BAD_CANCEL, {6}),
        (REPLACE, {6, 8, 11, 12, 13, 15}),
        (BAD_REPLACE, {6}),
        (STATUS, {4, 6}),
    ],
)


def is_valid(fields: tuple[Any, ...]) -> bool:
    return try_decode(decode_order_stream, msgpack.packb(fields)) is not None


def altered(fields: tuple[Any, ...], at: int, value: object) -> tuple[Any, ...]:
    return (*fields[:at], value, *fields[at + 1 :])


@each_request
def test_well_formed_request_passes(fields: tuple[Any, ...], optional: set[int]) -> None:
    request = decode_order_stream(msgpack.packb(fields))
    assert encode(request) == msgpack.packb(fields)
    assert is_request(unwrap(request))
    assert {at for at in range(len(fields)) if is_valid(altered(fields, at, None))} == optional


@each_request
def test_wrong_field_type_fails(fields: tuple[Any, ...], optional: set[int]) -> None:
    for at, value in enumerate(fields):
        for other in (True, 1.0, b"x", (1,), {}, 1, "1"):
            assert type(other) is type(value) or not is_valid(altered(fields, at, other)), (at, other)


@each_request
def test_no_required_field_may_be_missing_and_none_added(fields: tuple[Any, ...], optional: set[int]) -> None:
    with_default = [len(fields) - 1] if fields in (REPLACE, BAD_ORDER) else []
    assert [at for at in range(len(fields)) if is_valid(fields[:at])] == with_default
    assert not is_valid((*fields, 1))
    assert not is_valid((*fields, None))


@each_request
def test_sequence_index_and_msg_seq_num_fit_64_bits(fields: tuple[Any, ...], optional: set[int]) -> None:
    for at in (1, 2):
        for value, fits in ((0, True), (MAX_INT, True), (-1, False), (MAX_INT + 1, False)):
            assert is_valid(altered(fields, at, value)) is fits


_HOSTILE = st.sampled_from(
    (
        None, True, False, 0, 1, 2, 3, 10, 1000, -1, MAX_INT, MAX_INT + 1, -(2**63), 0.0, 1.0, 2.0, 10.0,
        "", "A1", b"A1", (), (1,), {}, {1: 2},
    )
)  # fmt: skip


@given(st.dictionaries(st.integers(0, 6), _HOSTILE, max_size=4))
def test_attributes_pass_exactly_when_types_and_ranges_are_valid(changes: dict[int, Any]) -> None:
    fields = tuple(changes.get(at, field) for at, field in enumerate(ATTRIBUTES))
    proper = all(
        type(field) is type(ATTRIBUTES[at]) or (field is None and at in (0, 6)) for at, field in changes.items()
    )
    assert is_valid(altered(ORDER, 5, fields)) is (proper and fields[2] in (1, 2, 5, 6))


def test_unknown_order_option_is_not_ignored() -> None:
    assert not is_valid(altered(ORDER, 5, altered(ATTRIBUTES, 7, {"unknown": 1})))


def test_a_side_is_buy_or_sell() -> None:
    assert [side for side in range(-1, 9) if is_valid(altered(CANCEL, 8, side))] == [1, 2, 5, 6]
    assert [side for side in range(-1, 9) if is_valid(altered(ORDER, 5, altered(ATTRIBUTES, 2, side)))] == [1, 2, 5, 6]


@pytest.mark.parametrize("fields", [BAD_ORDER, BAD_CANCEL])
def test_reject_reason_must_be_a_known_code(fields: tuple[Any, ...]) -> None:
    assert [code for code in range(-1, 256) if is_valid(altered(fields, fields.index("why") - 1, code))] == sorted(
        RejectReason
    )


@pytest.mark.parametrize("payload", [b"", b"\xc1", b"\x90", b"\x0a", b"\x81\x01\x02", b"\x92\x0a", b"\x92\x0a\x01\x01"])
def test_malformed_payload_is_not_decoded(payload: bytes) -> None:
    assert try_decode(decode_order_stream, payload) is None


def test_oversized_payload_is_not_decoded() -> None:
    longest = altered(CANCEL, 3, b"x" * (MAX_PAYLOAD_BYTES - 20))
    assert len(msgpack.packb(longest)) == MAX_PAYLOAD_BYTES
    assert is_valid(longest)
    assert not is_valid(altered(longest, 4, "C12"))
