"""Decoding and validation of `refdata` records."""

from typing import Any

import msgpack
import pytest

from exchange.record_text import payload_text
from exchange.records.codec import MAX_INT, MAX_PAYLOAD_BYTES, encode
from exchange.records.trading.entities import Asset, InstrumentDefaults, Token
from exchange.records.trading.phases import UTC, Schedule
from exchange.records.trading.reference_data import (
    AssetSet,
    ConfigApplied,
    InstrumentDefaultsSet,
    JoiningClosed,
    JoiningOpened,
    LimitSet,
    ParticipantJoined,
    RulesSet,
    SessionDisabled,
    SessionRemoved,
    TokenRevoked,
    TokenSet,
    decode_reference_data,
)
from exchange.records.trading.rules import Rules
from tests.kit.records import account_set, calendar_set, instrument_set, participant_set, session_set

ALFA = instrument_set("ALFA", name="Alfa plc", identifiers={"isin": "GB00BH4HKS39"})
COPY = session_set("ACME-DC", "$argon2id$secret", purpose="drop_copy", scope_sessions=["BOLT-1"])
TOKEN = TokenSet(Token(name="ops", role="treasury"), "5ec2e7")
CALENDAR = calendar_set(
    86_399,
    schedule=Schedule(
        opening_auction=None,
        continuous=100,
        closing_auction=None,
        close=200,
        zone=UTC,
        weekdays=(0, 6),
        holidays=(20270101,),
    ),
)
WELL_FORMED = [
    ALFA, COPY, TOKEN, CALENDAR, participant_set("ACME"), account_set("A-17", "ACME"), LimitSet("remembered_orders", 1),
    AssetSet(Asset(name="USD", scale=2)), SessionRemoved("ACME-3", "jane", "ticket 8"), SessionDisabled("ACME-3", True),
    TokenRevoked("ops"), RulesSet(Rules.RELEASE_1_1), JoiningClosed(), ParticipantJoined("ACME"),
    JoiningOpened(participant_set("joining").participant, "K7M2QX", 200),
    InstrumentDefaultsSet(InstrumentDefaults(price_protection="5%")), ConfigApplied("user:ana"),
]  # fmt: skip


@pytest.mark.parametrize("record", WELL_FORMED)
def test_well_formed_record_round_trips(record: Any) -> None:
    assert decode_reference_data(encode(record)) == record


def test_only_keys_that_differ_from_their_defaults_are_stored() -> None:
    record = session_set("ACME-3", committed=2, dialect="STRICT".lower(), addresses=[])
    stored = {"comp_id": "ACME-3", "participant": "ACME", "committed": 2}
    assert msgpack.unpackb(encode(record)) == [24, stored, "hash", [], [], "config", ""]


def test_text_shows_no_hash() -> None:
    assert payload_text(encode(TOKEN)) == "token_set token={name=ops role=treasury} token_hash=*** who=config why="
    assert " password_hash=*** " in payload_text(encode(COPY))


@pytest.mark.parametrize("record", WELL_FORMED)
def test_wrong_field_type_is_ignored(record: Any) -> None:
    fields = msgpack.unpackb(encode(record))
    for at in range(1, len(fields)):
        for other in (None, 1.0, b"x", {"x": 1}, -1):
            assert decode_reference_data(msgpack.packb((*fields[:at], other, *fields[at + 1 :]))) is None
    assert decode_reference_data(msgpack.packb((*fields, 1))) is None


@pytest.mark.parametrize(
    ("record", "keys"),
    [
        (ALFA, {"symbol": ""}),
        (ALFA, {"symbol": "ALFA\n"}),
        (ALFA, {"tick": "0.00"}),
        (ALFA, {"lot": "3"}),
        (ALFA, {"largest_order": str(MAX_INT + 1)}),
        (ALFA, {"volatility_auction_s": 5}),
        (ALFA, {"identifiers": {"isin": "x"}}),
        (participant_set("ACME"), {"name": "AC/ME"}),
        (participant_set("ACME"), {"max_notional": "9" * 19}),
        (COPY, {"unknown": ""}),
        (COPY, {"addresses": ["nowhere"]}),
        (COPY, {"scope_sessions": ["BOLT-1", "NO-OWNER"]}),
        (CALENDAR, {"day_end": "24:00"}),
        (CALENDAR, {"schedule": {"continuous": "10:00", "close": "09:00"}}),
        (TOKEN, {"accounts": ["ACME"]}),
    ],
)
def test_record_with_an_invalid_entity_is_ignored(record: Any, keys: dict[str, object]) -> None:
    kind, entity, *others = msgpack.unpackb(encode(record))
    assert decode_reference_data(msgpack.packb((kind, entity | keys, *others))) is None


@pytest.mark.parametrize(
    "payload",
    [b"", b"\xc1", b"\x14", b"\x92\x14", encode(LimitSet("x", 0)), encode(LimitSet("x" * MAX_PAYLOAD_BYTES, 1))],
    ids=range(6),
)
def test_malformed_payload_is_ignored(payload: bytes) -> None:
    assert decode_reference_data(payload) is None
