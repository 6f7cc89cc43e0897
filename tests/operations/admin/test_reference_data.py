"""Missing reference data is published, and published entries cannot change."""

from dataclasses import replace
from pathlib import Path

import msgpack
import msgspec
import pytest

from exchange.hosting.limits import LimitTable
from exchange.records.codec import encode
from exchange.records.trading.reference_data import (
    CONFIG,
    DayEndSet,
    DropCopyScopeSet,
    InstrumentAdded,
    InstrumentOptions,
    LimitSet,
    ParticipantAdded,
    ParticipantOptions,
    ReferenceData,
    ResetScheduleSet,
    SessionAdded,
    SessionRemoved,
    decode_reference_data,
)
from operations.admin.reference_data import (
    configured_entries,
    missing_at_start,
    missing_entries,
    missing_records,
    read_entries,
)
from operations.config.drop_copy_scopes import missing_scopes
from operations.config.loader import load_venue
from operations.errors import ConfigError
from tests.operations.venues import CONFIGS, demo_venue, write_demo

HASHES = demo_venue().password_hashes
SYM_1: list[ReferenceData] = [
    LimitSet("remembered_orders", 100_000),
    DayEndSet(0),
    InstrumentAdded("ALFA", (1, 2, 1, 0), 1_000_000),
    InstrumentAdded("BETA", (1, 2, 1, 0), 1_000_000),
    ParticipantAdded("ACME", "user-1"),
    ParticipantAdded("BOLT", "user-2"),
    ParticipantAdded("CRUX", "user-1"),
]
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


def test_first_start_publishes_all_config_entries() -> None:
    assert missing_entries(demo_venue(), "sym-1", []) == SYM_1
    assert configured_entries(demo_venue(), "sym-1") == SYM_1


def test_a_second_start_publishes_no_reference_data() -> None:
    assert missing_entries(demo_venue(), "sym-1", SYM_1) == []


def test_interrupted_start_publishes_the_rest() -> None:
    assert missing_entries(demo_venue(), "sym-1", SYM_1[:2]) == SYM_1[2:]


def test_config_additions_are_published(tmp_path: Path) -> None:
    file = write_demo(tmp_path, append='\n[[participant]]\nname = "DUNE"\nuser_partition = "user-2"\n')
    assert missing_entries(load_venue(file), "sym-1", SYM_1) == [ParticipantAdded("DUNE", "user-2")]


@pytest.mark.parametrize(
    ("name", "error"),
    [
        ("ACME", "changed to false; must keep the published value true, so add a participant with a new name"),
        ("DUNE", "true requires partition.clearing"),
    ],
)
def test_credit_check_and_its_risk_decoder_cannot_be_removed(name: str, error: str) -> None:
    published = ParticipantAdded(name, "user-1", "jane", "", ParticipantOptions(credit_check=True))
    with pytest.raises(ConfigError, match=f"credit_check: {error}"):
        missing_entries(demo_venue(), "sym-1", [published])


def test_new_partition_gets_every_known_participant() -> None:
    published = {"sym-1": [*SYM_1, EPSI, DUNE, DUNE_1], "sym-2": []}
    missing = missing_at_start(demo_venue(), published)
    assert missing == {"sym-1": [], "sym-2": [*configured_entries(demo_venue(), "sym-2"), DUNE]}


def test_participant_moved_to_the_config_keeps_its_original_record(tmp_path: Path) -> None:
    file = write_demo(tmp_path, append='\n[[participant]]\nname = "DUNE"\nuser_partition = "user-2"\n')
    missing = missing_at_start(load_venue(file), {"sym-1": [*SYM_1, DUNE], "sym-2": []})
    assert missing == {"sym-1": [], "sym-2": [*configured_entries(demo_venue(), "sym-2"), DUNE]}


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
    with (directory / "demo.credentials.toml").open("a") as credentials:
        credentials.write(f'DUNE-1 = "{HASHES["ACME-1"]}"\n')
    return file


def test_session_moved_to_the_config_uses_the_configured_password(tmp_path: Path) -> None:
    venue = load_venue(with_dune_1(tmp_path))
    removed = SessionRemoved("DUNE-1", "config", "")
    assert missing_entries(venue, "sym-1", [*SYM_1, DUNE, DUNE_1]) == [removed]
    sym_2 = configured_entries(demo_venue(), "sym-2")
    assert missing_at_start(venue, {"sym-1": [*SYM_1, DUNE, DUNE_1], "sym-2": sym_2})["sym-1"] == [removed]


def test_removed_session_is_omitted_until_added_again() -> None:
    removed, again = SessionRemoved("DUNE-1", "ana", ""), msgspec.structs.replace(DUNE_1, password_hash="$argon2id$2")
    for records, expected in (([DUNE, DUNE_1, removed], [DUNE]), ([DUNE, DUNE_1, removed, again], [DUNE, again])):
        assert read_entries(demo_venue(), "sym-1", [*map(encode, records)]) == expected


def rejected(file: Path, *added: ReferenceData) -> list[str]:
    with pytest.raises(ConfigError) as caught:
        missing_entries(load_venue(file), "sym-1", [*SYM_1, *added])
    return [line.replace(f"{file.parent}/", "") for line in caught.value.lines]


def test_a_changed_entry_is_rejected_naming_the_key(tmp_path: Path) -> None:
    file = write_demo(
        tmp_path,
        ('day_end = "00:00"', 'day_end = "22:30"'),
        ('tick = "0.01"\nlot = "1"', 'tick = "0.05"\nlot = "10"\nprice_band = "7.50"'),
        ('name = "BOLT"\nuser_partition = "user-2"', 'name = "BOLT"\nuser_partition = "user-1"'),
        append="[limits]\nremembered_orders = 5\n",
    )
    assert rejected(file) == [
        "venue.toml: limits.remembered_orders: changed to 5; must keep the published value 100000",
        'venue.toml: venue.day_end: changed to "22:30"; must keep the published value "00:00"',
        'venue.toml: instrument[ALFA].tick: changed to "0.05"; must keep the published value "0.01"',
        'venue.toml: instrument[ALFA].lot: changed to "10"; must keep the published value "1"',
        'venue.toml: instrument[ALFA].price_band: changed to "7.5"; must keep the published value none',
        'venue.toml: participant[BOLT].user_partition: changed to "user-1"; must keep the published value "user-2"',
    ]


def test_session_moved_to_the_config_must_be_unchanged(tmp_path: Path) -> None:
    file = with_dune_1(tmp_path)
    changed = 'comp_id = "DUNE-1"\nparticipant = "ACME"\nthrottle = true\n'
    file.write_text(file.read_text().replace('comp_id = "DUNE-1"\nparticipant = "DUNE"\n', changed))
    assert rejected(file, DUNE, DUNE_1) == [
        'venue.toml: session[DUNE-1].participant: changed to "ACME"; must keep the published value "DUNE"',
        "venue.toml: session[DUNE-1].throttle: changed to true; must keep the published value false",
    ]
    file.write_text(
        file.read_text().replace(
            f'{changed}purpose = "order_entry"\nhome_partition = "sym-1"',
            f'{changed}purpose = "order_entry"\nhome_partition = "sym-2"',
        )
    )
    assert rejected(file, DUNE, DUNE_1) == [
        'venue.toml: session[DUNE-1].home_partition: changed to "sym-2"; must keep the published value "sym-1"',
    ]


def test_removing_a_published_entry_is_rejected(tmp_path: Path) -> None:
    file = write_demo(
        tmp_path,
        ('day_end = "00:00"', ""),
        (
            '[[instrument]]\nsymbol = "ALFA"\npartition = "sym-1"\ntick = "0.01"\nlot = "1"\nlargest_order = 1000000\n',
            "",
        ),
    )
    assert rejected(file) == [
        'venue.toml: venue.day_end: missing; restore it as published in sym-1: day_end = "00:00"',
        "venue.toml: instrument[ALFA]: missing; restore it as published in sym-1: "
        'tick = "0.01", lot = "1", largest_order = 1000000, base = "ALFA", quote = "USD"',
    ]


def test_an_entry_moved_to_another_partition_is_rejected(tmp_path: Path) -> None:
    file = write_demo(
        tmp_path,
        ('symbol = "ALFA"\npartition = "sym-1"', 'symbol = "ALFA"\npartition = "sym-2"'),
        append=EPSI_TEXT.replace("sym-1", "sym-2"),
    )
    assert rejected(file, EPSI) == [
        'venue.toml: instrument[ALFA].partition: changed to "sym-2"; must keep the published value "sym-1"',
        'venue.toml: instrument[EPSI].partition: changed to "sym-2"; must keep the published value "sym-1"',
    ]


def test_operator_entries_may_be_absent_from_the_config_but_not_changed(tmp_path: Path) -> None:
    published = [*SYM_1, EPSI, DUNE, DUNE_1]
    assert missing_entries(demo_venue(), "sym-1", published) == []
    assert missing_entries(load_venue(write_demo(tmp_path, append=EPSI_TEXT)), "sym-1", published) == []
    changed = write_demo(tmp_path, append=EPSI_TEXT.replace("2.5", "3"))
    assert rejected(changed, EPSI, DUNE) == [
        'venue.toml: instrument[EPSI].price_band: changed to "3"; must keep the published value "2.5"'
    ]


def test_partition_of_an_added_participant_must_stay_in_the_config(tmp_path: Path) -> None:
    assert rejected(write_demo(tmp_path), ParticipantAdded("DUNE", "user-3", "ana"), DUNE_1) == [
        "venue.toml: partition.user-3: missing; restore it, because participant[DUNE] is assigned to it",
    ]


def test_echo_venue_rejects_the_data_of_a_trading_venue() -> None:
    file = CONFIGS / "certification.toml"
    with pytest.raises(ConfigError) as rejected:
        missing_entries(load_venue(file), "sym-1", [EPSI])
    why = "is listed in this data directory; use a separate one for --echo"
    assert rejected.value.lines == (f"{file}: instrument[EPSI]: {why}",)


def test_reference_data_of_a_later_version_is_rejected(tmp_path: Path) -> None:
    venue = demo_venue()
    with pytest.raises(ConfigError) as caught:
        read_entries(venue, "sym-1", [*map(encode, SYM_1), encode((39, "halt"))])
    assert caught.value.lines == (f"{venue.file}: sym-1 holds reference data that this version cannot read",)


def test_changed_drop_copy_scope_is_published() -> None:
    venue = demo_venue()
    acme = DropCopyScopeSet("ACME-DC", ("ACME",), (), (), CONFIG, "")
    crux = DropCopyScopeSet("CRUX-DC", ("CRUX",), (), (), CONFIG, "")
    assert missing_scopes(venue, "sym-1", []) == [acme, crux]
    other = DropCopyScopeSet("ACME-DC", ("ACME", "BOLT"), (), (), "ada", "")
    assert missing_scopes(venue, "sym-1", [*map(encode, (acme, crux))]) == []
    assert missing_scopes(venue, "sym-1", [*map(encode, (acme, crux, other))]) == [acme]


def test_changed_reset_schedule_is_published(tmp_path: Path) -> None:
    without, daily = demo_venue(), replace(demo_venue(), session_reset="daily 17:00 UTC")
    recorded = {name: [*map(encode, configured_entries(without, name))] for name in ("sym-1", "sym-2")}
    recorded["sym-1"] += map(encode, missing_scopes(without, "sym-1", []))
    recorded["sym-2"] += map(encode, missing_scopes(without, "sym-2", []))
    for payloads in recorded.values():
        payloads.append(encode(LimitSet("stall_timeout_ms", 3_000)))
    assert missing_records(without, recorded) == {"sym-1": [], "sym-2": []}
    schedule = ResetScheduleSet("daily 17:00 UTC")
    assert missing_records(daily, recorded) == {"sym-1": [schedule], "sym-2": [schedule]}
    recorded["sym-1"].append(encode(schedule))
    assert missing_records(daily, recorded) == {"sym-1": [], "sym-2": [schedule]}
    assert missing_records(without, recorded) == {"sym-1": [ResetScheduleSet("")], "sym-2": []}


@pytest.mark.parametrize(("name", "value"), [("stall_timeout_ms", 900), ("tick_interval_ms", 1000)])
def test_a_changed_limit_is_published(name: str, value: int) -> None:
    venue = demo_venue()
    published = {"sym-1": [*map(encode, missing_records(venue, {"sym-1": []})["sym-1"])]}
    changed = replace(venue, limits=LimitTable({**venue.limits.values, name: value}))
    assert missing_records(changed, published) == {"sym-1": [LimitSet(name, value)]}
    published["sym-1"].append(encode(LimitSet(name, value)))
    assert missing_records(changed, published) == {"sym-1": []}
    assert missing_records(venue, published) == {"sym-1": [LimitSet(name, venue.limits.values[name])]}


def test_drop_copy_of_projections_gets_their_combined_scope(tmp_path: Path) -> None:
    text = """
[projection.desk]
partition = "user-1"
scope_participants = ["CRUX"]
scope_accounts = ["HOUSE"]

[projection.bolts]
partition = "user-2"
scope_sessions = ["BOLT-1"]

[[account]]
name = "HOUSE"
participant = "ACME"

[process.projector]
runs = ["projection:desk:a", "projection:bolts:a"]
"""
    named = 'comp_id = "ACME-DC"', 'comp_id = "ACME-DC"\nscope_projections = ["desk", "bolts"]'
    (scope, _) = missing_scopes(load_venue(write_demo(tmp_path, named, append=text)), "sym-1", [])
    read = (("desk", "ACME"), ("desk", "CRUX"), ("bolts", "BOLT"))
    assert scope == DropCopyScopeSet(
        "ACME-DC", ("CRUX",), (("HOUSE", "ACME"),), (("BOLT-1", "BOLT"),), CONFIG, "", read
    )
    assert decode_reference_data(encode(scope)) == scope
    assert decode_reference_data(msgpack.packb(msgpack.unpackb(encode(scope))[:7])) == msgspec.structs.replace(
        scope, projections=()
    )
