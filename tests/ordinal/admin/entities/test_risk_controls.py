"""Which changes loosen a risk control."""

from pathlib import Path
from typing import Any

import pytest

from exchange.records.tables import Table, list_keys, read_table
from exchange.records.trading.entities import (
    NAME_KEYS,
    Account,
    Asset,
    Calendar,
    Instrument,
    InstrumentDefaults,
    Participant,
    Session,
    Token,
    TradingHours,
)
from exchange.records.trading.phases import UTC
from exchange.records.trading.reference_data import (
    CalendarSet,
    InstrumentSet,
    ParticipantSet,
    SessionSet,
    TokenSet,
)
from exchange.reference.venue_state import VenueState
from ordinal.admin.entities.risk_controls import CONTROLS, OWN_TERMS
from ordinal.admin.entities.updates import UpdateReader
from tests.kit.configs import demo_venue

FACTS = demo_venue(clearing=True).facts
TERMS = {"tick": "0.01", "lot": "1", "largest_order": 10}
REQUIRED: dict[type[Table], dict[str, Any]] = {
    Instrument: {"symbol": "X", **TERMS},
    Participant: {"name": "X"},
    Session: {"comp_id": "X", "participant": "A"},
    Token: {"name": "X", "role": "viewer"},
    Calendar: {},
}
HOURS = {"continuous": "09:00", "close": "17:00"}
DROP_COPY = {"purpose": "drop_copy"}
STRICT_SESSION = {
    "committed": 2, "cancel_on_disconnect": True, "cancel_good_till_cancel": True, "cancel_on_logout": True,
    "mass_cancel": "participant", "throttle": True, "default_account": "A1", "stale_after_s": 29,
    "self_trade_prevention": "cancel_both", "addresses": ["::1"], "versions": ["FIX.4.4"], "sequence_reset": False,
    "read_only": True,
}  # fmt: skip
STRICT_INSTRUMENT = {
    "price_band": "5", "price_protection": "1", "reference_price": "1", "volatility_auction_s": 5, "min_notional": "1",
    "maker_fee": "0.1", "taker_fee": "0.1",
}  # fmt: skip
OTHER_KEYS = {
    Instrument: (
        "symbol", "name", "identifiers", "partition", "tick", "lot", "base", "quote", "cash_settled",
        "max_price", "description",
    ),
    InstrumentDefaults: (),
    Participant: ("name", "user_partition", "opening_balances", "leaderboard", "display_name"),
    Session: (
        "comp_id", "participant", "purpose", "home_partition", "orders_at_logon", "dialect",
        "time_decimals", "ignored_tags", "echo_tags", "reset_notice_s",
    ),
    Token: ("name", "role", "participant"),
    Calendar: ("session_reset",),
    TradingHours: (),
    Account: ("name", "participant"),
    Asset: ("name", "scale"),
}  # fmt: skip
"""The keys that cannot change, or limit nothing."""


def find_loosened(model: type[Table], old: dict[str, Any], new: dict[str, Any], merges: bool = False) -> list[str]:
    """Return the keys that are loosened by omission."""
    return [problem.key.rpartition("].")[2] for problem in read(model, old, new, merges).loosened]


def read(model: type[Table], old: dict[str, Any], new: dict[str, Any], merges: bool = False) -> UpdateReader:
    """Read a change on a venue whose instrument ALFA has a taker rate of 0.1 %."""
    state = VenueState([InstrumentSet(read_table(Instrument, {"symbol": "ALFA", "taker_fee": "0.1", **TERMS}))])
    match read_table(model, REQUIRED[model] | old):
        case Instrument() as instrument:
            state.apply(InstrumentSet(instrument))
        case Participant() as participant:
            state.apply(ParticipantSet(participant))
        case Session() as it:
            state.apply(SessionSet(it, "hash", ("A",) * len(it.scope_accounts), ("A",) * len(it.scope_sessions)))
        case Token() as token:
            state.apply(TokenSet(token, "hash"))
        case Calendar() as calendar:
            state.apply(CalendarSet(calendar, UTC))
    reader = UpdateReader(state, FACTS)
    if model is Calendar:
        reader.read_calendar(new, merges)
    else:
        reader.read(model, [REQUIRED[model] | new], merges)
    assert reader.problems == []
    return reader


STRICT_AND_LOOSE: list[tuple[type[Table], dict[str, Any], list[tuple[str, Any, Any]]]] = [
    (Instrument, {"cash_settled": True, "max_price": "1", "price_band": "5"}, [
        ("largest_order", 9, 10), ("price_band", "9.5", "10"), ("price_protection", "9%", "10%"),
        ("price_protection", "0.05", None), ("max_position", 9, 10), ("min_notional", 10, 9),
        ("volatility_auction_s", 10, 9), ("min_settlement_delay_s", 60, 0), ("taker_fee", "0.2", "0.1"),
        ("maker_fee", "0.1", "0"), ("fee_basis", "value", "symmetric"),
        ("closes_at", "2199-01-01T02:00:00+02:00", "2199-01-01T01:00:00Z"),
    ]),
    (Participant, {"credit_check": True}, [
        ("credit_check", True, False), ("max_notional", 9, 10), ("max_open_orders", None, 2_001),
        ("credit_lines", {"USD": 0}, {"USD": 50_000}), ("credit_lines", {}, {"ALFA": 1}),
        ("taker_fees", {}, {"ALFA": "0.05"}), ("taker_fees", {}, {"*": "0"}), ("maker_fees", {"*": "1"}, {"*": "0.5"}),
    ]),
    (Session, {"cancel_on_disconnect": True}, [
        ("committed", 2, 1), ("cancel_on_disconnect", True, False), ("disconnect_grace_s", 0, 5),
        ("mass_cancel", "participant", "session"), ("throttle", True, False), ("stale_after_s", 60, 0),
        ("stale_after_s", 30, 31), ("addresses", ["10.1.0.0/16"], ["10.0.0.0/8"]), ("addresses", ["::1"], []),
        ("addresses", ["10.0.0.1"], ["::1", "10.0.0.1"]), ("versions", ["FIX.4.4"], ["FIX.4.2", "FIX.4.4"]),
        ("sequence_reset", False, True), ("password_change", False, True), ("read_only", True, False),
    ]),
    (Session, DROP_COPY, [("feed_heartbeat_s", 9, 10), ("occasional_reader", False, True)]),
    (Session, DROP_COPY, [(f"scope_{it}", ["A"], ["A", "B"]) for it in ("participants", "accounts", "sessions")]),
    (Calendar, {"day_end": "18:00"}, [
        ("schedule", HOURS, HOURS | {"close": "17:00:01"}), ("schedule", HOURS, HOURS | {"continuous": "08:00"}),
        ("schedule", HOURS | {"weekdays": ["Mon"]}, HOURS | {"weekdays": ["Mon", "Sun"]}),
        ("schedule", HOURS | {"holidays": ["2027-01-01"]}, HOURS | {"holidays": []}),
    ]),
]  # fmt: skip


@pytest.mark.parametrize(("model", "others", "cases"), STRICT_AND_LOOSE)
def test_stated_value_loosens_in_one_direction(model: type[Table], others: dict[str, Any], cases: list[Any]) -> None:
    for key, *values in cases:
        strict, loose = (others | {key: value} for value in values)
        assert [key in it.key for it in read(model, strict, loose).loosened_by_value] == [True], key
        assert read(model, loose, strict).loosened_by_value == [], key


@pytest.mark.parametrize("model", [*NAME_KEYS, Calendar, TradingHours, InstrumentDefaults])
def test_every_key_is_classified_and_every_control_is_documented(model: type[Table]) -> None:
    controls = [*CONTROLS.get(model, ()), *(OWN_TERMS if model is Participant else ())]
    assert sorted([*controls, *OTHER_KEYS[model]]) == sorted(list_keys(model))
    page = (Path(__file__).parents[4] / "docs/venue/reference-data.md").read_text()
    section = page.partition("## Risk controls")[2].partition("\n## ")[0]
    assert [key for key in controls if f"`{key}`" not in section and f"`[{key}]`" not in section] == []


@pytest.mark.parametrize(
    ("model", "controls", "others"),
    [
        (Instrument, STRICT_INSTRUMENT, {}),
        (
            Participant,
            {"credit_check": True, "max_notional": "5", "max_open_orders": 1_999, "self_trade_prevention": "decrement"},
            {},
        ),
        (Session, STRICT_SESSION, {}),
        (
            Session,
            {"scope_participants": ["B"], "scope_accounts": ["A1"], "scope_sessions": ["A-1"], "feed_heartbeat_s": 1},
            DROP_COPY,
        ),
        (Token, {"accounts": ["A"]}, {}),
        (Token, {"shared_references": True}, {}),
    ],
)
def test_omitted_controls_are_named(model: type[Table], controls: dict[str, Any], others: dict[str, Any]) -> None:
    assert find_loosened(model, controls | others, others) == list(controls)
    assert find_loosened(model, controls | others, dict.fromkeys(controls), merges=True) == list(controls)
    assert find_loosened(model, controls | others, {}, merges=True) == []
    stated = {name: list_keys(model)[name].default for name in controls}
    assert find_loosened(model, controls | others, stated | others) == []


@pytest.mark.parametrize(
    ("model", "old"),
    [
        (Instrument, {"name": "Ex", "maker_fee": "-0.1", "taker_fee": "0"}),
        (Participant, {"max_open_orders": 2_000, "credit_lines": {"USD": 5}, "leaderboard": True}),
        (Session, {"stale_after_s": 0, "disconnect_grace_s": 9, "password_change": True, "ignored_tags": [5001]}),
        (Session, {"stale_after_s": 31}),
        (Calendar, {"time_zone": "Asia/Tokyo", "session_reset": "daily 17:00 UTC"}),
    ],
)
def test_omission_that_tightens_or_limits_nothing_is_free(model: type[Table], old: dict[str, Any]) -> None:
    assert find_loosened(model, old, {}) == []


@pytest.mark.parametrize(
    ("old", "new", "loosened"),
    [
        ({"*": "0.2"}, None, ["taker_fees.*"]),
        ({"*": "0.2"}, {}, []),
        ({"*": "0.05"}, None, []),
        ({"ALFA": "0.1"}, None, []),
        ({"ALFA": "0.2"}, None, ["taker_fees.ALFA"]),
        ({"ALFA": "0.1"}, {"*": "0.05"}, ["taker_fees.ALFA"]),
        ({"ALFA": "0.2"}, {"ALFA": "0"}, []),
    ],
)
def test_own_rate_counts_if_the_participant_would_pay_less(old: Any, new: Any, loosened: list[str]) -> None:
    assert find_loosened(Participant, {"taker_fees": old}, {} if new is None else {"taker_fees": new}) == loosened


def test_calendar_has_the_keys_of_the_config() -> None:
    more = {"opening_auction": "08:00", "closing_auction": "16:00", "weekdays": ["Mon"], "holidays": ["2027-01-01"]}
    old = {"day_end": "18:00", "time_zone": "Asia/Tokyo", "schedule": HOURS | more}
    assert find_loosened(Calendar, old, {}) == ["venue.day_end", "venue.time_zone", "schedule"]
    assert find_loosened(Calendar, old, old | {"schedule": HOURS}) == [f"schedule.{key}" for key in more]
    assert find_loosened(Calendar, old, {"schedule": {"holidays": None}}, merges=True) == ["schedule.holidays"]
