"""Decoding and validation of `refdata` records."""

from typing import Any

import msgpack
import msgspec
import pytest

from ordinal.exchange.records.codec import MAX_INT, MAX_PAYLOAD_BYTES, encode
from ordinal.exchange.records.trading.reference_data import (
    AccountAdded,
    DropCopyScopeSet,
    InstrumentAdded,
    InstrumentOptions,
    LimitSet,
    ParticipantAdded,
    ParticipantOptions,
    ResetScheduleSet,
    SessionAdded,
    SessionOptions,
    SessionRemoved,
    decode_reference_data,
)
from tests.kit.records import day_end_at

WELL_FORMED = [
    InstrumentAdded("ALFA", (5, 2, 1, 0), 1_000_000),
    InstrumentAdded("X", (MAX_INT, 18, 1, 18), MAX_INT),
    ParticipantAdded("ACME", "user-1"),
    LimitSet("remembered_orders", 1),
    InstrumentAdded("BETA", (5, 2, 1, 0), 1_000_000, "jane", "listing", options=InstrumentOptions(1000)),
    SessionAdded("ACME-3", "ACME", "order_entry", "$argon2id$...", "jane", "ticket 7"),
    SessionAdded(
        "ACME-DC", "ACME", "drop_copy", "$argon2id$...", "jane", "",
        SessionOptions(3, scope_participants=("ACME", "BOLT"), scope_accounts=("A",), feed_heartbeat_s=9,
        dialect="extended"),
    ),
    SessionRemoved("ACME-3", "jane", "ticket 8"),
    AccountAdded("A-17", "ACME", "jane", "ticket 9"),
    DropCopyScopeSet("ACME-DC", ("ACME",), (("B-1", "BETA"),), (("BETA-1", "BETA"),), "jane", "ticket 10"),
    ResetScheduleSet("daily 17:00 America/New_York", "jane", "ticket 11"),
]  # fmt: skip


@pytest.mark.parametrize("record", WELL_FORMED)
def test_well_formed_record_round_trips(record: Any) -> None:
    decoded = decode_reference_data(encode(record))
    assert decoded == record
    assert type(decoded) is type(record)


def test_calendar_round_trips() -> None:
    assert decode_reference_data(encode(day_end_at(86_399))) == day_end_at(86_399)


def test_only_options_that_are_set_are_stored() -> None:
    added = SessionAdded("ACME-3", "ACME", "order_entry", "hash", "jane", "", SessionOptions(committed=2))
    assert msgpack.unpackb(encode(added)) == [24, "ACME-3", "ACME", "order_entry", "hash", "jane", "", {"committed": 2}]
    assert msgpack.unpackb(encode(WELL_FORMED[0])) == [20, "ALFA", [5, 2, 1, 0], 1_000_000, "config", "", {}]


def test_new_option_keeps_old_records_readable_and_unchanged() -> None:
    class LaterOptions(ParticipantOptions, frozen=True):
        credit_limit: int | None = None

    class LaterRecord(ParticipantAdded, frozen=True, tag=21):
        options: LaterOptions = LaterOptions()

    old = encode(ParticipantAdded("ACME", "user-1"))
    assert msgspec.msgpack.decode(old, type=LaterRecord) == LaterRecord("ACME", "user-1")
    assert encode(LaterRecord("ACME", "user-1")) == old
    assert decode_reference_data(encode(LaterRecord("ACME", "user-1", options=LaterOptions(5)))) is None


@pytest.mark.parametrize("record", WELL_FORMED)
def test_wrong_field_type_is_ignored(record: Any) -> None:
    fields = msgpack.unpackb(encode(record))
    for at in range(1, len(fields)):
        for other in (None, True, 1.0, b"x", {"x": 1}, -1):
            assert decode_reference_data(msgpack.packb((*fields[:at], other, *fields[at + 1 :]))) is None
    needed = len(fields) - len(record.__struct_defaults__)
    assert decode_reference_data(msgpack.packb(fields[: needed - 1])) is None
    assert decode_reference_data(msgpack.packb((*fields, 1))) is None


@pytest.mark.parametrize(
    "record",
    [
        InstrumentAdded("", (1, 2, 1, 0), 1),
        InstrumentAdded("ALFA", (0, 2, 1, 0), 1),
        InstrumentAdded("ALFA", (1, 2, 0, 0), 1),
        InstrumentAdded("ALFA", (1, 19, 1, 0), 1),
        InstrumentAdded("ALFA", (1, 2, 1, 19), 1),
        InstrumentAdded("ALFA", (1, -1, 1, 0), 1),
        InstrumentAdded("ALFA", (1, 2, 1), 1),  # type: ignore[arg-type]
        InstrumentAdded("ALFA", (1, 2, 1, True), 1),
        InstrumentAdded("ALFA", (1, 2, 1, 0), 0),
        InstrumentAdded("ALFA", (1, 2, 1, 0), MAX_INT + 1),
        InstrumentAdded("A" * MAX_PAYLOAD_BYTES, (1, 2, 1, 0), 1),
        ParticipantAdded("", "user-1"),
        ParticipantAdded("ACME", ""),
        ParticipantAdded("AC/ME", "user-1"),
        InstrumentAdded("ALFA", (1, 2, 1, 0), 1, options=InstrumentOptions(0)),
        InstrumentAdded("ALFA", (1, 2, 1, 0), 1, options=InstrumentOptions(MAX_INT + 1)),
        day_end_at(86_400),
        SessionAdded("AC/ME-3", "ACME", "order_entry", "hash", "", ""),
        SessionAdded("ACME-3", "AC/ME", "order_entry", "hash", "", ""),
        SessionAdded("ACME-3", "ACME", "order_entry", "", "", ""),
        SessionAdded("ACME-3", "ACME", "order_entry", "hash", "", "", SessionOptions("2")),  # type: ignore[arg-type]
        SessionAdded("ACME-3", "ACME", "drop_copy", "hash", "", "", SessionOptions(scope_accounts=(1,))),  # type: ignore[arg-type]
        SessionAdded("ACME-3", "ACME", "drop_copy", "hash", "", "", {"unknown": ""}),  # type: ignore[arg-type]
        SessionAdded("ACME-3", "ACME", "drop_copy", "hash", "", "", SessionOptions(dialect=None)),  # type: ignore[arg-type]
        SessionRemoved("", "jane", ""),
        AccountAdded("", "ACME"),
        AccountAdded("A-17", ""),
        DropCopyScopeSet("", ("ACME",), (), (), "", ""),
        DropCopyScopeSet("ACME-DC", (1,), (), (), "", ""),  # type: ignore[arg-type]
        DropCopyScopeSet("ACME-DC", (), ("A-17",), (), "", ""),  # type: ignore[arg-type]
        DropCopyScopeSet("ACME-DC", (), (), (("ACME-1", 1),), "", ""),  # type: ignore[arg-type]
        LimitSet("remembered_orders", 0),
        LimitSet("remembered_orders", MAX_INT + 1),
        (99, 1),
    ],
)
def test_invalid_record_is_ignored(record: Any) -> None:
    assert decode_reference_data(encode(record)) is None


@pytest.mark.parametrize("payload", [b"", b"\xc1", b"\x14", b"\x92\x14"])
def test_malformed_payload_is_ignored(payload: bytes) -> None:
    assert decode_reference_data(payload) is None
