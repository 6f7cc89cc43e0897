"""Decoding and validation of `refdata` records."""

from typing import Any

import pytest

from exchange.records.codec import encode
from exchange.records.trading.reference_data import (
    SessionOptions,
    account_added,
    day_end_set,
    drop_copy_scope_set,
    instrument_added,
    limit_set,
    participant_added,
    reset_schedule_set,
    session_added,
    session_removed,
)
from exchange.symbol_partition.order_rules import MAX_INT, MAX_PAYLOAD_BYTES
from exchange.symbol_partition.reference_data import decode_reference_data

WELL_FORMED = [
    instrument_added("ALFA", (5, 2, 1, 0), 1_000_000),
    instrument_added("X", (MAX_INT, 18, 1, 18), MAX_INT),
    participant_added("ACME", "user-1"),
    limit_set("remembered_orders", 1),
    instrument_added("BETA", (5, 2, 1, 0), 1_000_000, 1000, "jane", "listing"),
    day_end_set(86_399, "jane", "summer"),
    session_added("ACME-3", "ACME", "order_entry", "$argon2id$...", "jane", "ticket 7"),
    session_added(
        "ACME-DC", "ACME", "drop_copy", "$argon2id$...", "jane", "",
        SessionOptions(3, scope_participants=("ACME", "BOLT"), scope_accounts=("A",), feed_heartbeat_s=9,
        dialect="extended"),
    ),
    session_removed("ACME-3", "jane", "ticket 8"),
    account_added("A-17", "ACME", "jane", "ticket 9"),
    drop_copy_scope_set("ACME-DC", ("ACME",), (("B-1", "BETA"),), (("BETA-1", "BETA"),), "jane", "ticket 10"),
    reset_schedule_set("daily 17:00 America/New_York", "jane", "ticket 11"),
]  # fmt: skip
OPTIONAL = {"InstrumentAdded": {4}}
"""Fields that may be None, by class."""


@pytest.mark.parametrize("record", WELL_FORMED)
def test_well_formed_record_round_trips(record: Any) -> None:
    decoded = decode_reference_data(encode(record))
    assert decoded == record
    assert type(decoded) is type(record)


def test_older_session_record_gets_defaults_for_newer_options() -> None:
    added = session_added("ACME-3", "ACME", "order_entry", "$argon2id$...", "jane", "", SessionOptions(2, True))
    assert decode_reference_data(encode((*added[:4], added.options[:-1], *added[5:]))) == added


@pytest.mark.parametrize("record", WELL_FORMED)
def test_wrong_field_type_is_ignored(record: Any) -> None:
    for at in range(1, len(record)):
        for other in (None, True, 1.0, b"x", {}, -1):
            if other is None and at in OPTIONAL.get(type(record).__name__, ()):
                continue
            assert decode_reference_data(encode((*record[:at], other, *record[at + 1 :]))) is None
    needed = len(record) - len(record._field_defaults)
    assert decode_reference_data(encode(record[: needed - 1])) is None
    assert decode_reference_data(encode((*record, 1))) is None


@pytest.mark.parametrize(
    "record",
    [
        instrument_added("", (1, 2, 1, 0), 1),
        instrument_added("ALFA", (0, 2, 1, 0), 1),
        instrument_added("ALFA", (1, 2, 0, 0), 1),
        instrument_added("ALFA", (1, 19, 1, 0), 1),
        instrument_added("ALFA", (1, 2, 1, 19), 1),
        instrument_added("ALFA", (1, -1, 1, 0), 1),
        instrument_added("ALFA", (1, 2, 1), 1),  # type: ignore[arg-type]
        instrument_added("ALFA", (1, 2, 1, True), 1),
        instrument_added("ALFA", (1, 2, 1, 0), 0),
        instrument_added("ALFA", (1, 2, 1, 0), MAX_INT + 1),
        instrument_added("A" * MAX_PAYLOAD_BYTES, (1, 2, 1, 0), 1),
        participant_added("", "user-1"),
        participant_added("ACME", ""),
        participant_added("AC/ME", "user-1"),
        instrument_added("ALFA", (1, 2, 1, 0), 1, 0),
        instrument_added("ALFA", (1, 2, 1, 0), 1, MAX_INT + 1),
        day_end_set(86_400),
        session_added("AC/ME-3", "ACME", "order_entry", "hash", "", ""),
        session_added("ACME-3", "AC/ME", "order_entry", "hash", "", ""),
        session_added("ACME-3", "ACME", "order_entry", "", "", ""),
        session_added("ACME-3", "ACME", "order_entry", "hash", "", "", SessionOptions("2")),  # type: ignore[arg-type]
        session_added("ACME-3", "ACME", "drop_copy", "hash", "", "", SessionOptions(scope_accounts=(1,))),  # type: ignore[arg-type]
        session_added("ACME-3", "ACME", "drop_copy", "hash", "", "", (*SessionOptions(), "")),  # type: ignore[arg-type]
        session_added("ACME-3", "ACME", "drop_copy", "hash", "", "", SessionOptions(dialect=None)),  # type: ignore[arg-type]
        session_removed("", "jane", ""),
        account_added("", "ACME"),
        account_added("A-17", ""),
        drop_copy_scope_set("", ("ACME",), (), (), "", ""),
        drop_copy_scope_set("ACME-DC", (1,), (), (), "", ""),  # type: ignore[arg-type]
        drop_copy_scope_set("ACME-DC", (), ("A-17",), (), "", ""),  # type: ignore[arg-type]
        drop_copy_scope_set("ACME-DC", (), (), (("ACME-1", 1),), "", ""),  # type: ignore[arg-type]
        drop_copy_scope_set("ACME-DC", (), (), (), "", "", (("desk", 1),)),  # type: ignore[arg-type]
        limit_set("remembered_orders", 0),
        limit_set("remembered_orders", MAX_INT + 1),
        (99, 1),
    ],
)
def test_invalid_record_is_ignored(record: Any) -> None:
    assert decode_reference_data(encode(record)) is None


@pytest.mark.parametrize("payload", [b"", b"\xc1", b"\x14", b"\x92\x14"])
def test_malformed_payload_is_ignored(payload: bytes) -> None:
    assert decode_reference_data(payload) is None
