"""A start or a reload plans the records that bring the published reference data in line with the config."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from ordinal.admin.plan import Move, Plan, plan_reference_data
from ordinal.admin.published import PublishedData, decode_records
from ordinal.admin.reference_data import plan_start
from ordinal.config.drop_copy_scopes import missing_scopes
from ordinal.config.loader import load_venue
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError
from ordinal.exchange.hosting.process_config import LimitTable
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.trading.reference_data import (
    CONFIG,
    AccountAdded,
    CalendarSet,
    DropCopyScopeSet,
    InstrumentAdded,
    InstrumentChanged,
    InstrumentDelisted,
    InstrumentOptions,
    InstrumentRelisted,
    LimitSet,
    ParticipantAdded,
    ParticipantLimitsSet,
    ParticipantOptions,
    RefdataRecord,
    ResetScheduleSet,
    SessionAdded,
    SessionConfigured,
    SessionOptions,
    SessionRemoved,
)
from tests.kit.configs import demo_venue, write_demo
from tests.kit.operations import add_credentials
from tests.kit.records import SYM_1_REFDATA

HASHES = demo_venue().password_hashes
EPSI = InstrumentAdded("EPSI", (5, 2, 1, 0), 1_000, "ana", "listed", options=InstrumentOptions(250))
DUNE = ParticipantAdded("DUNE", "user-2", "ana", "joined")
DUNE_1 = SessionAdded("DUNE-1", "DUNE", "order_entry", "$argon2id$", "ana", "")
EPSI_TEXT = """
[[instrument]]
symbol = "EPSI"
partition = "sym-1"
tick = "0.05"
lot = "1"
largest_order = 1000
price_band = "2.5"
"""


FIRST_START = plan_start(demo_venue(), PublishedData({"sym-1": [], "sym-2": []})).records
NOTHING: dict[str, list[RefdataRecord]] = {"sym-1": [], "sym-2": []}
DUNE_TEXT = '\n[[participant]]\nname = "DUNE"\nuser_partition = "user-2"\n'
ALFA_TEXT = '[[instrument]]\nsymbol = "ALFA"\npartition = "sym-1"\ntick = "0.01"\nlot = "1"\nlargest_order = 1000000\n'
MOVE_ALFA = 'symbol = "ALFA"\npartition = "sym-1"', 'symbol = "ALFA"\npartition = "sym-2"'
CENTS = (1, 2, 1, 0)


def published(*sym_1: RefdataRecord, sym_2: Sequence[RefdataRecord] = ()) -> PublishedData:
    """Return the demo's reference data, followed by the given records."""
    return PublishedData({"sym-1": [*FIRST_START["sym-1"], *sym_1], "sym-2": [*FIRST_START["sym-2"], *sym_2]})


def plan_reload(venue: Venue, data: PublishedData) -> Plan:
    return plan_reference_data(venue, data, 1_800_000_000, "ana", "ticket 7")


def test_first_start_publishes_all_config_entries() -> None:
    assert FIRST_START["sym-1"][:7] == SYM_1_REFDATA
    assert FIRST_START["sym-2"][7:13] == [
        DropCopyScopeSet("BOLT-DC", ("BOLT",), (), ()),
        LimitSet("stall_timeout_ms", 3_000),
        LimitSet("remembered_trades", 100_000),
        LimitSet("max_open_orders", 2_000),
        LimitSet("records_per_s", 5_000),
        SessionConfigured("BOLT-1", "BOLT", "order_entry"),
    ]


def test_configured_passwords_are_not_published() -> None:
    assert not any(b"argon2" in encode(record) for records in FIRST_START.values() for record in records)


def test_a_second_start_publishes_no_reference_data() -> None:
    assert plan_start(demo_venue(), published()).records == NOTHING


@pytest.mark.parametrize("count", [1, 2, 5, 12])
def test_interrupted_start_publishes_the_rest(count: int) -> None:
    data = PublishedData({"sym-1": FIRST_START["sym-1"][:count], "sym-2": []})
    assert plan_start(demo_venue(), data).records == FIRST_START | {"sym-1": FIRST_START["sym-1"][count:]}


def test_config_additions_are_published(tmp_path: Path) -> None:
    plan = plan_start(load_venue(write_demo(tmp_path, append=DUNE_TEXT)), published())
    assert plan.records == {name: [ParticipantAdded("DUNE", "user-2")] for name in ("sym-1", "sym-2")}


@pytest.mark.parametrize(
    ("name", "error"),
    [
        ("ACME", "changed to false; must keep the published value true, so add a participant with a new name"),
        ("DUNE", "true requires partition.clearing"),
    ],
)
def test_credit_check_and_its_risk_decoder_cannot_be_removed(name: str, error: str) -> None:
    participant = ParticipantAdded(name, "user-1", "jane", "", ParticipantOptions(credit_check=True))
    with pytest.raises(ConfigError, match=f"credit_check: {error}"):
        plan_start(demo_venue(), PublishedData({"sym-1": [participant], "sym-2": []}))


@pytest.mark.parametrize("append", ["", DUNE_TEXT], ids=["added by command", "moved to the config"])
def test_new_partition_gets_the_original_record_of_every_participant(tmp_path: Path, append: str) -> None:
    data = PublishedData({"sym-1": [*FIRST_START["sym-1"], EPSI, DUNE, DUNE_1], "sym-2": []})
    plan = plan_start(load_venue(write_demo(tmp_path, append=append)), data)
    assert plan.records == {"sym-1": [], "sym-2": [*FIRST_START["sym-2"][:7], DUNE, *FIRST_START["sym-2"][7:]]}


DUNE_1_TEXT = """
[[participant]]
name = "DUNE"
user_partition = "user-2"

[[session]]
comp_id = "DUNE-1"
participant = "DUNE"
purpose = "order_entry"
home_partition = "sym-1"
"""


def with_dune_1(directory: Path) -> Path:
    """Write the demo config with DUNE-1, using a different password from the one it was added with."""
    file = write_demo(directory, append=DUNE_1_TEXT)
    add_credentials(directory, f'DUNE-1 = "{HASHES["ACME-1"]}"\n')
    return file


def test_session_moved_to_the_config_uses_the_configured_password(tmp_path: Path) -> None:
    plan = plan_start(load_venue(with_dune_1(tmp_path)), published(DUNE, DUNE_1, sym_2=[DUNE]))
    assert (plan.records, plan.takeovers) == (NOTHING, {"sym-1": [SessionConfigured("DUNE-1", "DUNE", "order_entry")]})


def test_removed_session_is_omitted_until_added_again() -> None:
    removed, again = SessionRemoved("DUNE-1", "ana", ""), msgspec.structs.replace(DUNE_1, password_hash="$argon2id$2")
    assert "DUNE-1" not in published(DUNE, DUNE_1, removed).sessions
    assert published(DUNE, DUNE_1, removed, again).sessions["DUNE-1"] == ("sym-1", again)


def test_start_records_changed_and_removed_sessions(tmp_path: Path) -> None:
    venue = load_venue(write_demo(tmp_path, ('comp_id = "ACME-2"', 'comp_id = "ACME-2"\nthrottle = true')))
    plan = plan_start(venue, published(SessionConfigured("ACME-3", "ACME", "order_entry")))
    changed = SessionConfigured("ACME-2", "ACME", "order_entry", options=SessionOptions(throttle=True))
    assert plan.records == {"sym-1": [SessionRemoved("ACME-3"), changed], "sym-2": []}


def rejected(file: Path, *added: RefdataRecord) -> list[str]:
    with pytest.raises(ConfigError) as caught:
        plan_start(load_venue(file), published(*added))
    return [line.replace(f"{file.parent}/", "") for line in caught.value.lines]


def test_start_rejects_market_changes_unless_they_are_deferred(tmp_path: Path) -> None:
    file = write_demo(
        tmp_path,
        ('day_end = "00:00"', 'day_end = "22:30"'),
        ('tick = "0.01"\nlot = "1"', 'tick = "0.05"\nlot = "1"\nprice_band = "7.50"'),
        MOVE_ALFA,
    )
    remedy = "; restore it, or start with --defer-changes, then run: ordinal admin venue.toml reload"
    assert rejected(file) == [
        f'venue.toml: venue.day_end: changed to "22:30", but the published value is "00:00"{remedy}',
        f'venue.toml: instrument[ALFA].partition: changed to "sym-2", but the published value is "sym-1"{remedy}',
        f'venue.toml: instrument[ALFA].tick: changed to "0.05", but the published value is "0.01"{remedy}',
        f'venue.toml: instrument[ALFA].price_band: changed to "7.5", but the published value is none{remedy}',
    ]
    deferred = plan_start(load_venue(file), published(), defer_changes=True)
    assert (deferred.records, deferred.moves) == (NOTHING, [])


def test_settings_that_can_never_change_are_rejected_together(tmp_path: Path) -> None:
    file = write_demo(
        tmp_path,
        ('symbol = "ALFA"', 'symbol = "ALFA"\nbase = "A"'),
        ('name = "BOLT"\nuser_partition = "user-2"', 'name = "BOLT"\nuser_partition = "user-1"'),
        append='[[account]]\nname = "HOUSE"\nparticipant = "ACME"\n',
    )
    assert rejected(file, AccountAdded("HOUSE", "BOLT")) == [
        'venue.toml: instrument[ALFA].base: changed to "A"; must keep the published value "ALFA", '
        "so add an instrument with a new symbol",
        'venue.toml: participant[BOLT].user_partition: changed to "user-1"; must keep the published value "user-2"',
        'venue.toml: account[HOUSE].participant: changed to "ACME"; must keep the published value "BOLT"',
    ]


def test_session_keeps_its_participant_and_home_until_it_is_removed(tmp_path: Path) -> None:
    file = with_dune_1(tmp_path)
    before = SessionConfigured("DUNE-1", "ACME", "order_entry")
    with pytest.raises(ConfigError) as caught:
        plan_start(load_venue(file), published(sym_2=[before]))
    remedy = ", or remove the session first and then add it again"
    assert caught.value.lines == (
        f'{file}: session[DUNE-1].participant: changed to "DUNE"; must keep the published value "ACME"{remedy}',
        f'{file}: session[DUNE-1].home_partition: changed to "sym-1"; must keep the published value "sym-2"{remedy}',
    )
    plan = plan_start(load_venue(file), published(sym_2=[before, SessionRemoved("DUNE-1")]))
    assert plan.records["sym-1"][-1] == SessionConfigured("DUNE-1", "DUNE", "order_entry")


def test_removing_a_published_entry_is_rejected(tmp_path: Path) -> None:
    assert rejected(write_demo(tmp_path, (ALFA_TEXT, "")), ParticipantAdded("DUNE", "user-2")) == [
        'venue.toml: instrument[ALFA]: missing; restore it as published: partition = "sym-1", tick = "0.01", '
        'lot = "1", largest_order = 1000000, base = "ALFA", quote = "USD"; it can be removed after `instrument delist`',
        'venue.toml: participant[DUNE]: missing; restore it as published: user_partition = "user-2", '
        "credit_check = false",
    ]


def test_operator_entries_may_be_absent_from_the_config(tmp_path: Path) -> None:
    data = published(EPSI, DUNE, DUNE_1, sym_2=[DUNE])
    assert plan_start(demo_venue(), data).records == NOTHING
    assert plan_start(load_venue(write_demo(tmp_path, append=EPSI_TEXT)), data).records == NOTHING


def test_price_band_changes_without_a_halt(tmp_path: Path) -> None:
    plan = plan_reload(load_venue(write_demo(tmp_path, append=EPSI_TEXT.replace("2.5", "3"))), published(EPSI))
    changed = InstrumentChanged("EPSI", (5, 2, 1, 0), 1_000, "ana", "ticket 7", InstrumentOptions(300))
    assert (plan.records["sym-1"], plan.interruptions) == ([changed], [])
    assert [*map(str, plan.market_changes)] == ['instrument[EPSI].price_band: "2.5" -> "3"']


def test_price_settings_are_published_in_ticks_of_the_new_size(tmp_path: Path) -> None:
    text = EPSI_TEXT + 'price_protection = "0.50"\nreference_price = "20"\nvolatility_auction_s = 30\n'
    text += 'min_notional = "2.50"\n'
    plan = plan_reload(load_venue(write_demo(tmp_path, append=text)), published(EPSI))
    assert plan.listings["EPSI"].options == InstrumentOptions(250, None, None, 10, 400, 30, (250, 2))
    assert [*map(str, plan.market_changes)] == [
        'instrument[EPSI].price_protection: none -> "0.50"',
        'instrument[EPSI].reference_price: none -> "20.00"',
        "instrument[EPSI].volatility_auction_s: none -> 30",
        'instrument[EPSI].min_notional: none -> "2.50"',
    ]
    venue = load_venue(write_demo(tmp_path, append=text.replace("0.05", "0.25")))
    plan = plan_reload(venue, published(EPSI, *plan.records["sym-1"]))
    assert plan.listings["EPSI"].options == InstrumentOptions(250, None, None, 2, 80, 30, (250, 2))
    assert [*map(str, plan.market_changes)] == ['instrument[EPSI].tick: "0.05" -> "0.25"']


def test_participant_limits_are_published_changed_and_removed(tmp_path: Path) -> None:
    def venue_with(keys: str) -> Venue:
        return load_venue(write_demo(tmp_path, append=DUNE_TEXT + keys))

    venue = venue_with('max_notional = "2500.5"\nmax_open_orders = 3\n')
    records: list[RefdataRecord] = [ParticipantLimitsSet("DUNE", (25_005, 1), 3), ParticipantAdded("DUNE", "user-2")]
    assert plan_start(venue, published()).records == {"sym-1": records, "sym-2": records}
    data = published(*records, sym_2=records)
    assert plan_start(venue, data).records == NOTHING
    plan = plan_reload(venue_with("max_notional = 100\n"), data)
    assert plan.records == {name: [ParticipantLimitsSet("DUNE", (100, 0), None, "ana", "ticket 7")] for name in NOTHING}
    assert [*map(str, plan.other_changes)] == [
        'participant[DUNE].max_notional: "2500.5" -> "100"',
        "participant[DUNE].max_open_orders: 3 -> none",
    ]


def test_limits_of_a_participant_added_by_command_reach_every_partition() -> None:
    limits = ParticipantLimitsSet("DUNE", None, 3, "ana", "joined")
    assert plan_start(demo_venue(), published(limits, DUNE)).records == {"sym-1": [], "sym-2": [limits, DUNE]}


def test_reload_changes_the_day_end_in_every_partition(tmp_path: Path) -> None:
    venue = load_venue(write_demo(tmp_path, ('day_end = "00:00"', 'day_end = "17:00"')))
    plan = plan_reload(venue, published())
    assert [*map(str, plan.market_changes)] == ['venue.day_end: "00:00" -> "17:00"']
    changed = published(*plan.records["sym-1"], sym_2=plan.records["sym-2"])
    calendars = [record for record in changed.find(CalendarSet) if not record.initial]
    assert [(record.time_of_day, record.who) for record in calendars] == [(61_200, "ana")] * 2
    assert plan_reload(venue, changed).records == NOTHING


def test_delisted_instrument_is_not_listed_again_from_the_config(tmp_path: Path) -> None:
    data = published(InstrumentDelisted("ALFA", "ana"))
    for replacements, delisted in (([], ["ALFA"]), ([MOVE_ALFA], ["ALFA"]), ([(ALFA_TEXT, "")], [])):
        venue = load_venue(write_demo(tmp_path, *replacements))
        for plan in (plan_start(venue, data), plan_reload(venue, data)):
            assert (plan.records, plan.moves, plan.delisted) == (NOTHING, [], delisted)


def test_interrupted_move_allows_a_start_and_is_completed_by_a_reload(tmp_path: Path) -> None:
    venue = load_venue(write_demo(tmp_path, MOVE_ALFA))
    delisting = InstrumentDelisted("ALFA", "ana", "ticket 7", "sym-2")
    listing = InstrumentRelisted("ALFA", CENTS, 1_000_000, "config", "reload by ana: ticket 7")
    assert plan_reload(venue, published()).moves == [Move("sym-1", "sym-2", delisting, listing)]
    start = plan_start(venue, published(delisting))
    assert (start.records, start.moves) == (NOTHING, [])
    assert plan_reload(venue, published(delisting)).moves == [Move(None, "sym-2", delisting, listing)]
    assert plan_reload(venue, published(delisting, sym_2=[listing])).moves == []
    delisted_later = plan_reload(venue, published(delisting, sym_2=[listing, InstrumentDelisted("ALFA", "ana")]))
    assert (delisted_later.moves, delisted_later.delisted) == ([], ["ALFA"])


def test_partition_of_an_added_participant_must_stay_in_the_config(tmp_path: Path) -> None:
    assert rejected(write_demo(tmp_path), ParticipantAdded("DUNE", "user-3", "ana"), DUNE_1) == [
        "venue.toml: partition.user-3: missing; restore it, because participant[DUNE] is assigned to it",
    ]


def test_reference_data_of_a_later_version_is_rejected() -> None:
    venue = demo_venue()
    with pytest.raises(ConfigError) as caught:
        decode_records(venue, "sym-1", [*map(encode, SYM_1_REFDATA), encode((39, "halt"))])
    assert caught.value.lines == (f"{venue.file}: sym-1 holds reference data that this version cannot read",)


def test_changed_drop_copy_scope_is_published() -> None:
    venue = demo_venue()
    acme = DropCopyScopeSet("ACME-DC", ("ACME",), (), (), CONFIG, "")
    crux = DropCopyScopeSet("CRUX-DC", ("CRUX",), (), (), CONFIG, "")
    assert missing_scopes(venue, "sym-1", []) == [acme, crux]
    other = DropCopyScopeSet("ACME-DC", ("ACME", "BOLT"), (), (), "ada", "")
    assert missing_scopes(venue, "sym-1", [acme, crux]) == []
    assert missing_scopes(venue, "sym-1", [acme, crux, other]) == [acme]


def test_changed_reset_schedule_is_published() -> None:
    without, daily = demo_venue(), replace(demo_venue(), session_reset="daily 17:00 UTC")
    schedule = ResetScheduleSet("daily 17:00 UTC")
    assert plan_start(daily, published()).records == {"sym-1": [schedule], "sym-2": [schedule]}
    assert plan_start(daily, published(schedule)).records == {"sym-1": [], "sym-2": [schedule]}
    assert plan_start(without, published(schedule)).records == {"sym-1": [ResetScheduleSet("")], "sym-2": []}


@pytest.mark.parametrize(
    ("name", "value"), [("stall_timeout_ms", 900), ("tick_interval_ms", 1000), ("remembered_orders", 5)]
)
def test_a_changed_limit_is_published(name: str, value: int) -> None:
    venue = demo_venue()
    changed = replace(venue, limits=LimitTable({**venue.limits.values, name: value}))
    assert plan_start(changed, published()).records["sym-1"] == [LimitSet(name, value)]
    data = published(LimitSet(name, value))
    assert plan_start(changed, data).records["sym-1"] == []
    assert plan_start(venue, data).records["sym-1"] == [LimitSet(name, venue.limits.values[name])]
