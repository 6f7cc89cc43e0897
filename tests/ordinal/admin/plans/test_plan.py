"""The planner, and the records that a partition lacks."""

import tomllib
from dataclasses import replace
from typing import Annotated, Any
from unittest.mock import patch

import pytest
from msgspec import structs

from exchange.records.codec import encode
from exchange.records.ledger.operations import DefineAsset
from exchange.records.tables import InvalidKeysError, list_keys, read_table
from exchange.records.trading.additions import Since
from exchange.records.trading.entities import Account, Asset, Calendar, Instrument, Token, TradingHours
from exchange.records.trading.reference_data import (
    InstrumentDelisted,
    LimitSet,
    SessionDisabled,
    SessionRemoved,
    decode_reference_data,
)
from exchange.records.trading.rules import Rules
from exchange.reference.venue_state import VenueState
from ordinal.admin.plans.plan import Plan, Wanted, find_missing_ledger_records, find_missing_records, plan_changes
from ordinal.config import entity_checks
from ordinal.config.entity_checks import Entities
from tests.kit.configs import demo_venue
from tests.kit.records import instrument_set, participant_set, session_set

NOW = 1_800_000_000
DEMO = demo_venue(clearing=True)
ISIN = {"isin": "GB00BH4HKS39"}


class Log:
    """The demo venue's state, and that of its symbol partitions."""

    def __init__(self) -> None:
        self.state, self.facts, self.now = VenueState(), DEMO.facts, NOW
        self.folds = {name: VenueState() for name in DEMO.symbol_partitions}
        self.apply(Wanted(DEMO.entities, DEMO.password_hashes))
        self.reconcile()

    def apply(self, wanted: Wanted) -> Plan:
        plan = plan_changes(self.state, wanted, self.facts, self.now, "ana", "ticket 7")
        for record in plan.records:
            self.state.apply(decode_reference_data(encode(record)))
        return plan

    def change(self, hashes: dict[str, str] | None = None, **entities: Any) -> list[str]:
        """Apply entities, and return the changes as text."""
        return [*map(str, self.apply(Wanted(Entities(**entities), hashes or {}, hashes or {})).changes)]

    def problems(self, wanted: Wanted | None = None, **entities: Any) -> list[str]:
        with pytest.raises(InvalidKeysError) as caught:
            self.apply(wanted or Wanted(Entities(**entities)))
        return str(caught.value).splitlines()

    def reconcile(self) -> dict[str, list[Any]]:
        missing = {name: find_missing_records(self.state, name, fold) for name, fold in self.folds.items()}
        for name, records in missing.items():
            for record in records:
                self.folds[name].apply(decode_reference_data(encode(record)))
            assert find_missing_records(self.state, name, self.folds[name]) == []
        return missing

    def instrument(self, symbol: str, **changes: Any) -> Any:
        return structs.replace(self.state.last_settings[symbol], **changes)

    def session(self, name: str, **changes: Any) -> Any:
        return structs.replace(self.state.sessions[name].session, **changes)


@pytest.fixture
def log() -> Log:
    return Log()


def instrument(symbol: str, *arguments: Any, **keys: Any) -> Any:
    return instrument_set(symbol, *arguments, **keys).instrument


def test_config_and_dump_change_nothing_once_applied(log: Log) -> None:
    assert log.apply(Wanted(DEMO.entities, DEMO.password_hashes)) == Plan()
    assert log.apply(Wanted(Entities.of(log.state))) == Plan()


def test_new_partition_gets_calendar_and_participants_before_instruments_and_sessions(log: Log) -> None:
    records = find_missing_records(log.state, "sym-1", VenueState())
    kinds = [*dict.fromkeys(type(record).__name__ for record in records)]
    assert kinds == ["CalendarSet", "ParticipantSet", "InstrumentSet", "SessionSet"]
    assert records[0].initial  # type: ignore[union-attr]
    assert {(record.who, record.why) for record in records} == {("ana", "ticket 7")}


def test_only_new_units_interrupt_trading(log: Log) -> None:
    changed = log.instrument("ALFA", tick="0.05", price_band="2.5"), log.instrument("BETA", name="Bêta")
    plan = log.apply(Wanted(Entities(instruments=changed)))
    assert [*map(str, plan.changes)] == [
        'instrument[ALFA].tick: "0.01" -> "0.05"',
        'instrument[ALFA].price_band: none -> "2.5"',
        'instrument[BETA].name: none -> "Bêta"',
    ]
    assert plan.interruptions == [("ALFA", "sym-1", plan.changes[:1])]


def test_moved_instrument_starts_halted_even_if_it_changes_before_it_arrives(log: Log) -> None:
    log.change(instruments=(log.instrument("ALFA", partition="sym-2"),))
    log.change(instruments=(log.instrument("ALFA", largest_order="5"),))
    missing = log.reconcile()
    assert missing["sym-1"] == [InstrumentDelisted("ALFA", "ana", "ticket 7", moved_to="sym-2")]
    assert [(each.instrument.largest_order, each.halted) for each in missing["sym-2"]] == [("5", True)]


def test_delisted_instrument_returns_halted_with_the_same_assets(log: Log) -> None:
    assert [each.symbol for each in log.apply(Wanted(delisted=("ALFA",))).interruptions] == ["ALFA"]
    assert log.reconcile() == {"sym-1": [InstrumentDelisted("ALFA", "ana", "ticket 7")], "sym-2": []}
    assert log.problems(instruments=(log.instrument("ALFA", quote="EUR"),)) == [
        'instrument[ALFA].quote: changed to "EUR"; must keep the published value "USD", '
        "so add an instrument with a new symbol"
    ]
    assert log.change(instruments=(log.instrument("ALFA"),)) == ["instrument[ALFA] listed again, halted"]


def test_contract_is_its_own_asset_and_ends_with_one_price(log: Log) -> None:
    rain = instrument("RAIN", cash_settled=True)
    assert log.change(instruments=(rain,)) == ["asset[RAIN] added", "instrument[RAIN] added"]
    assert log.problems(instruments=(instrument("SUN", base="RAIN"),)) == [
        'instrument[SUN].base: "RAIN" is a cash-settled contract; allowed: any other asset'
    ]
    assert log.problems(instruments=(instrument("USD", quote="EUR", cash_settled=True),)) == [
        "instrument[USD].cash_settled: the asset USD exists already, and a contract needs its own; choose a new symbol"
    ]
    for wanted, message in (
        (Wanted(delisted=("RAIN",)), "end it with `instrument settle`"),
        (Wanted(settled={"ALFA": "1"}), "is not cash_settled"),
    ):
        with pytest.raises(InvalidKeysError, match=message):
            log.apply(wanted)
    assert [len(log.apply(Wanted(settled={"RAIN": price})).records) for price in ("1", "1.0")] == [1, 0]
    assert log.problems(instruments=(rain,)) == ["instrument[RAIN]: was settled; add a contract with a new symbol"]


def test_settlement_is_published_again_only_on_request(log: Log) -> None:
    log.change(instruments=(instrument("RAIN", cash_settled=True),))
    log.reconcile()
    published = []
    for price, again in (("1", True), ("1", False), ("1.0", True), ("1", True)):
        log.apply(Wanted(settled={"RAIN": price}, settles_again=again))
        published.append([(it.settlement_price, it.repeats) for records in log.reconcile().values() for it in records])
    assert published == [[("1", 0)], [], [("1", 1)], [("1", 2)]]


def test_only_a_named_maker_may_be_subsidized(log: Log) -> None:
    def member(**rates: dict[str, str]) -> tuple[Any]:
        return (participant_set("X", **rates).participant,)

    def list_keys(**entities: Any) -> list[str]:
        return [line.partition(": ")[0] for line in log.problems(**entities)]

    assert log.problems(instruments=(instrument("SUN", maker_fee="-0.2", taker_fee="0.1"),)) == [
        "instrument[SUN].maker_fee: a maker rate of -0.2 % and a taker rate of 0.1 % add up to less than zero, "
        "so trades would drain @fees; lower the rebate, or give it to named participants in their maker_fees"
    ]
    log.change(instruments=(instrument("SUN", maker_fee="-0.1", taker_fee="0.1"),))
    assert list_keys(participants=member(taker_fees={"*": "0.05"})) == ["participant[X].taker_fees"]
    assert list_keys(participants=member(maker_fees={"SUN": "-0.3"})) == ["participant[X].maker_fees"]
    log.change(participants=member(maker_fees={"SUN": "-0.3"}, taker_fees={"SUN": "0.3", "*": "0"}))
    assert list_keys(instruments=(instrument("FOG", maker_fee="-0.1", taker_fee="0.1"),)) == [
        "participant[X].taker_fees"
    ]


def test_fee_is_not_waived_for_the_maker_of_a_taker_that_gets_a_rebate(log: Log) -> None:
    log.change(instruments=(instrument("SUN", maker_fee="0.2", taker_fee="-0.1"),))
    waived = participant_set("X", maker_fees={"SUN": "0"}, taker_fees={"SUN": "0"}).participant
    assert log.problems(participants=(waived,)) == [
        "participant[X].maker_fees: a maker rate of 0 % and a taker rate of -0.1 % add up to less than zero, so trades "
        "would drain @fees; raise its rate for SUN, or give that instrument's rebate only to named participants"
    ]


def test_tables_of_a_participant_name_known_symbols_and_assets(log: Log) -> None:
    tables = {"taker_fees": {"*": "1", "NONE": "0"}, "credit_lines": {"GBP": 1, "USD": "0.001", "ALFA": 5}}
    assert [
        line.partition("; ")[0] for line in log.problems(participants=(participant_set("X", **tables).participant,))
    ] == [
        'participant[X].taker_fees: "NONE" is not allowed',
        'participant[X].credit_lines: "GBP" is not allowed',
        'participant[X].credit_lines.USD: "0.001" is not allowed',
    ]


def test_every_unchangeable_key_and_bad_reference_is_reported(log: Log) -> None:
    log.change(accounts=(Account(name="A1", participant="ACME"),))
    problems = log.problems(
        assets=(Asset(name="USD", scale=7),),
        participants=(participant_set("ACME", "user-2", opening_balances={"USD": 1}).participant,),
        accounts=(Account(name="A1", participant="BOLT"), Account(name="A2", participant="NOBODY")),
        sessions=(log.session("ACME-1", participant="BOLT"), session_set("ACME-9", home_partition="sym-9").session),
    )
    assert [line.partition(":")[0] for line in problems] == [
        "account[A2].participant", "session[ACME-9].home_partition", "asset[USD].scale",
        "participant[ACME].user_partition", "participant[ACME].opening_balances", "account[A1].participant",
        "session[ACME-1].participant", "session[ACME-9].password",
    ]  # fmt: skip


def test_identifier_names_one_listed_instrument(log: Log) -> None:
    log.change(instruments=(instrument("VOD", identifiers=ISIN),))
    assert log.problems(instruments=(instrument("VOD2", identifiers=ISIN),)) == [
        'instrument[VOD2].identifiers.isin: "GB00BH4HKS39" already identifies VOD; must be unique'
    ]
    log.change(instruments=(instrument("VOD2", identifiers=ISIN), instrument("VOD")))
    assert log.state.identifiers == {("isin", "GB00BH4HKS39"): "VOD2"}
    log.apply(Wanted(delisted=("VOD2",)))
    assert log.change(instruments=(instrument("VOD", identifiers=ISIN),))


def test_assets_get_the_scale_of_the_ledger_or_of_their_finest_lot(log: Log) -> None:
    held = VenueState(find_missing_ledger_records(log.state, VenueState()))
    log.facts = replace(log.facts, booked_scales={"GOLD": 1})
    assert log.problems(instruments=(instrument("GOLD", (1, 2, 1, 2)),)) == [
        "instrument[GOLD].lot: 2 decimals are finer than asset GOLD; allowed: at most 1, the scale of the asset"
    ]
    log.change(instruments=(instrument("GOLD"), instrument("XRP/CHF", (1, 2, 1, 3)), instrument("XRP/USD")))
    expected = [DefineAsset("GOLD", 1), DefineAsset("XRP", 3), DefineAsset("CHF", 2)]
    assert find_missing_ledger_records(log.state, held) == expected
    log.facts = replace(log.facts, ledger_assets=len(log.state.assets))
    assert log.problems(instruments=(instrument("ZINC"),))[0].startswith("limits.ledger_assets: ")


def test_limits_go_to_the_partitions_whose_decoders_need_them(log: Log) -> None:
    held = VenueState(find_missing_ledger_records(log.state, VenueState()))
    log.apply(Wanted(limits={"records_per_s": 1, "remembered_trades": 2, "open_holds": 3}))
    assert [each.name for each in log.reconcile()["sym-2"]] == ["records_per_s", "remembered_trades"]
    assert find_missing_ledger_records(log.state, held) == [
        LimitSet("remembered_trades", 2, "ana", "ticket 7"),
        LimitSet("open_holds", 3, "ana", "ticket 7"),
    ]


def test_stale_hash_undoes_neither_a_new_password_nor_a_revocation(log: Log) -> None:
    sessions, tokens = (log.session("ACME-1"),), (Token(name="ops", role="treasury"),)
    assert log.change({"ACME-1": "new"}, sessions=sessions) == ["session[ACME-1].password changed"]
    assert log.change(dict(DEMO.password_hashes), sessions=sessions) == []
    assert log.change({"ops": "first"}, tokens=tokens) == ["token[ops] added"]
    log.apply(Wanted(revoked_tokens=("ops",)))
    assert log.change({"ops": "first"}, tokens=tokens) == []
    assert log.change({"ops": "second"}, tokens=tokens) == ["token[ops] added"]


def test_upsert_leaves_a_session_disabled_and_removal_does_not(log: Log) -> None:
    log.state.apply(SessionDisabled("ACME-1", True))
    log.change(sessions=(log.session("ACME-1", throttle=True),))
    assert log.reconcile()["sym-1"][-1] == SessionDisabled("ACME-1", True)
    log.apply(Wanted(removed_sessions=("ACME-1",)))
    log.change({"ACME-1": "new"}, sessions=(session_set("ACME-1", home_partition="sym-2").session,))
    missing = log.reconcile()
    assert missing["sym-1"] == [SessionRemoved("ACME-1", "ana", "ticket 7")]
    assert [type(each).__name__ for each in missing["sym-2"]] == ["SessionSet"]


def test_session_in_a_drop_copy_scope_cannot_be_removed(log: Log) -> None:
    copy = log.session("ACME-DC", scope_sessions=("BOLT-1",))
    assert log.apply(Wanted(Entities(sessions=(copy,)))).records[0].session_owners == ("BOLT",)  # type: ignore[union-attr]
    assert log.problems(Wanted(removed_sessions=("BOLT-1",))) == [
        "session[BOLT-1]: is in the scope_sessions of ACME-DC; take it out of those first, or disable it"
    ]
    log.apply(Wanted(removed_sessions=("BOLT-1", "ACME-DC")))


def test_calendar_changes_have_the_keys_of_the_config_and_offsets_are_renewed(log: Log) -> None:
    hours = {"continuous": "09:30", "close": "16:00", "holidays": ["2027-01-01"]}
    calendar = Calendar(day_end="17:00", time_zone="America/New_York", schedule=read_table(TradingHours, hours))
    assert log.change(calendar=calendar) == [
        'venue.day_end: "00:00" -> "17:00"',
        'venue.time_zone: "UTC" -> "America/New_York"',
        'schedule.continuous: none -> "09:30"',
        'schedule.close: none -> "16:00"',
        'schedule.weekdays: none -> ["Mon", "Tue", "Wed", "Thu", "Fri"]',
        'schedule.holidays: none -> ["2027-01-01"]',
    ]
    (record,) = log.reconcile()["sym-2"]
    assert (record.initial, record.schedule.continuous, record.schedule.holidays) == (False, 34_200, (20270101,))
    log.now += 9 * 365 * 86_400
    assert log.change(calendar=calendar) == []
    log.now += 2 * 365 * 86_400
    assert log.change(calendar=calendar) == ["venue.time_zone renewed from the time zone database"]
    assert log.problems(calendar=structs.replace(calendar, day_end="16:00")) == [
        'venue.day_end: "16:00" would give the closing trades the next trade date; '
        'allowed: a time after schedule.close ("16:00")'
    ]


def test_reason_must_fit_in_a_record(log: Log) -> None:
    with pytest.raises(InvalidKeysError, match=r"why: makes a record \d+ bytes too long"):
        plan_changes(log.state, Wanted(delisted=("ALFA",)), log.facts, NOW, "ana", "x" * 70_000)


def test_a_member_token_has_a_session_for_each_monitor() -> None:
    log, token = Log(), Token(name="desk", role="trader", participant="ACME")

    def list_sessions() -> list[str]:
        log.reconcile()
        return [name for name in log.folds["sym-1"].sessions if "@" in name]

    assert (log.change({"desk": "1"}, tokens=(token,)), list_sessions()) == (["token[desk] added"], ["desk@monitor"])
    log.facts = replace(log.facts, monitors=("monitor", "second"))
    assert (log.change(tokens=(token,)), list_sessions()) == ([], ["desk@monitor", "desk@second"])
    assert Entities.of(log.state).sessions == DEMO.sessions

    session = log.state.sessions["desk@monitor"].session
    problems = log.problems(tokens=(structs.replace(token, role="viewer", participant="NONE"),), sessions=(session,))
    assert [line.partition(":")[0] for line in problems] == [
        "token[desk].participant", "session[desk@monitor].comp_id", "token[desk].participant", "token[desk].role",
    ]  # fmt: skip
    log.apply(Wanted(revoked_tokens=("desk",)))
    assert list_sessions() == []


def test_closing_time_is_one_instant_however_it_is_written() -> None:
    texts = "2027-03-01T17:00:00Z", "2027-03-01T18:30:00+01:30", '"2027-03-01t12:00:00.0000009-05:00"'
    times = [instrument("RAIN", **tomllib.loads(f"closes_at = {text}")).closing_time for text in texts]
    assert times == [1_803_920_400 * 10**9] * 3
    for text in ("2027-03-01T17:00:00", "2027-03-01", '"2027-02-30T17:00:00Z"', '"9999-03-01T17:00:00Z"'):
        with pytest.raises(InvalidKeysError, match="is not allowed; allowed: an RFC 3339 time with its offset"):
            instrument("RAIN", **tomllib.loads(f"closes_at = {text}"))


def test_new_keys_and_values_wait_for_their_rules_and_old_values_do_not(
    log: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    gates = {
        "max_position": Since(Rules.RELEASE_2_0),
        "price_protection": Since(Rules.RELEASE_2_0, only=lambda value: value.endswith("%")),
    }
    keys = list_keys(Instrument)
    for name, gate in gates.items():
        monkeypatch.setitem(keys, name, keys[name]._replace(annotation=Annotated[keys[name].annotation, gate]))
    instruments = (
        instrument("RAIN", price_protection="5%", max_position=9),
        instrument("SNOW", price_protection="0.05"),
    )
    requirement = "needs the rules of release 2.0; complete the upgrade first (`ordinal status` lists the steps)"
    assert log.problems(instruments=instruments) == [
        f"instrument[RAIN].price_protection: {requirement}",
        f"instrument[RAIN].max_position: {requirement}",
    ]
    log.apply(Wanted(Entities(instruments=instruments), rules=Rules.RELEASE_2_0))
    assert log.state.last_settings["RAIN"].price_protection == "5%"


def test_onboarding_token_never_shares_references(log: Log) -> None:
    wanted = Wanted(Entities(tokens=(Token(name="page", role="onboarding"),)), token_hashes={"page": "0" * 64})
    assert [*map(str, log.apply(wanted).changes)] == ["token[page] added"]
    with pytest.raises(InvalidKeysError, match='shared_references: not allowed with role "onboarding"'):
        Token(name="page", role="onboarding", shared_references=True)


def test_announced_result_fixes_the_closing_time_and_precedes_a_move(log: Log) -> None:
    def change(**keys: Any) -> Wanted:
        return Wanted(Entities(instruments=(instrument("RAIN", cash_settled=True, **keys),)))

    past, announcement = "2020-01-01T00:00:00Z", Wanted(settled={"RAIN": "1"}, settles_at=NOW * 10**9)
    assert [log.apply(wanted).notes for wanted in (change(closes_at=past), change())] == [
        ["RAIN is closed and has no orders, because its closes_at has passed"],
        ["RAIN had closed, and is now halted; `instrument resume` reopens it"],
    ]
    assert [*map(str, log.apply(announcement).changes)] == [
        "instrument[RAIN] announced at 1, to be paid at 2027-01-15T08:00:00.000000Z"
    ]
    assert log.problems(change(closes_at=past))[0].endswith("because the result has been announced")
    log.reconcile()
    log.apply(change(partition="sym-2"))
    assert [type(record).__name__ for record in log.reconcile()["sym-2"]] == ["ResultAnnounced", "InstrumentSet"]
    log.apply(Wanted(settled={"RAIN": "0"}))
    assert log.state.announced == {}
    assert log.problems(announcement)[0].startswith("instrument[RAIN]: was settled at 0, which is final")


def test_full_user_partition_refuses_only_new_participants(log: Log) -> None:
    log.facts = replace(log.facts, symbol_partitions=tuple(f"sym-{number}" for number in range(1, 100)))
    log.change(participants=tuple(participant_set(f"M{number}").participant for number in range(948)))
    assert log.problems(participants=(participant_set("MORE").participant,)) == [
        "participant: partition user-1 would need 95100 streams; allowed: 95000 (member_streams); "
        "give new participants another user_partition"
    ]
    log.state.apply(participant_set("MORE"))  # as an earlier release allowed
    others = participant_set("MORE", max_open_orders=5).participant, participant_set("DUNE", "user-2").participant
    assert len(log.change(participants=others)) == 2


def test_full_session_partition_refuses_only_new_names(log: Log) -> None:
    old, new = (Token(name=name, role="trader", participant="ACME") for name in ("old", "new"))
    log.change({"old": "a" * 64}, tokens=(old,))
    log.state.session_owners |= {f"revoked-{number}@monitor": "ACME" for number in range(95_000)}
    (problem,) = log.problems(Wanted(Entities(tokens=(new,)), token_hashes={"new": "b" * 64}))
    assert problem.endswith("(member_streams); reuse the names of removed sessions and revoked tokens")
    reused = structs.replace(new, name="revoked-1")
    assert log.change({"revoked-1": "b" * 64}, tokens=(reused,)) == ["token[revoked-1] added"]
    log.facts = replace(log.facts, monitors=("monitor", "second"))
    log.change(tokens=(old,))
    assert "old@second" in log.state.sessions


def test_tokens_of_a_credentials_file_are_indexed_once(log: Log) -> None:
    hashes = {f"t{number}": f"{number:064x}" for number in range(50)}
    tokens = tuple(Token(name=name, role="viewer") for name in hashes)
    log.change(hashes, tokens=tokens)
    with patch.object(log.state, "index_tokens", wraps=log.state.index_tokens) as index:
        assert log.change(hashes, tokens=tokens) == []
    assert index.call_count == 1


def test_equal_rates_of_many_participants_are_checked_once(log: Log) -> None:
    def count_parsed_rates(names: str) -> int:
        with patch.object(entity_checks, "parse_rate", wraps=entity_checks.parse_rate) as parse:
            log.change(participants=tuple(participant_set(it, taker_fees={"*": "0.1"}).participant for it in names))
        return parse.call_count

    assert count_parsed_rates("A") == count_parsed_rates("BCDEFG") == 8
