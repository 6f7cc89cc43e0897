"""Computes the reference data records for a change of a venue.

A change has two steps. `plan_changes` compares the wanted entities with the venue's state, and returns the records to
commit to the plan log. `find_missing_records` then compares the plan log with one partition, and returns the records to
publish there. Both depend only on their arguments and on the time zone database.
"""

import json
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, fields
from decimal import Decimal
from functools import cached_property
from typing import NamedTuple

import msgspec
from msgspec import structs

from exchange.ledger.limits import LedgerLimits
from exchange.matching.limits import MatcherLimits
from exchange.record_text import time_text
from exchange.records.codec import MAX_PAYLOAD_BYTES, encode
from exchange.records.ledger.operations import DefineAsset, LedgerRefdata
from exchange.records.tables import InvalidKeysError, Problem, Table, not_allowed
from exchange.records.trading.additions import check_additions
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
    find_token_name,
    name_token_session,
)
from exchange.records.trading.reference_data import (
    CONFIG,
    KEEPS_DAY_ORDERS,
    REMEMBERED_TRADES,
    AccountSet,
    AssetSet,
    CalendarSet,
    InstrumentDefaultsSet,
    InstrumentDelisted,
    InstrumentSet,
    LimitSet,
    ParticipantSet,
    PaymentDelaySet,
    RefdataRecord,
    ResultAnnounced,
    ResultWithdrawn,
    RulesSet,
    SessionDisabled,
    SessionRemoved,
    SessionSet,
    TokenRevoked,
    TokenSet,
)
from exchange.records.trading.rules import FIRST_RULES, RULES, Rules
from exchange.reference.venue_state import DEFAULT_CALENDAR, SUBMITTER_ROLES, VenueState
from exchange.runtime.times import SECOND_NS, UtcNs, UtcSeconds
from gateway.sessions.credentials import TOKEN_HASH_PREFIX
from ordinal.admin.plans.display_names import check_display_names
from ordinal.admin.plans.wording import describe_effect, list_reworded
from ordinal.config.entity_checks import Entities, References, VenueFacts, check_entities, check_one_of, resolve_scales
from ordinal.config.stream_capacity import check_streams
from ordinal.config.time_zones import offsets_agree, resolve_future_offsets

_ABSENT = "none"
_NO_PASSWORD = "missing; a new session needs one, or its hash in [passwords] (ordinal hash-password makes one)"
_NEED_HALT = ("partition", "tick", "lot")
_MATCHER_LIMITS = frozenset((RULES, KEEPS_DAY_ORDERS, *(each.name for each in fields(MatcherLimits))))
_LEDGER_LIMITS = frozenset((RULES, REMEMBERED_TRADES, *(each.name for each in fields(LedgerLimits))))


@dataclass(frozen=True, slots=True)
class Wanted:
    """What to change. Anything that is not named stays as it is.

    `password_hashes` is keyed by session, and `token_hashes` by the name of a token in `entities`. A hash that was in
    use before is not applied again. A stale credentials file can therefore undo neither a new password nor a
    revocation.
    """

    entities: Entities = field(default_factory=Entities)
    password_hashes: Mapping[str, str] = field(default_factory=dict)
    token_hashes: Mapping[str, str] = field(default_factory=dict)
    limits: Mapping[str, int] = field(default_factory=dict)
    """The limits that decoders receive as records."""
    delisted: tuple[str, ...] = ()
    settled: Mapping[str, str] = field(default_factory=dict)
    """The settlement price of each contract that ends."""
    settles_at: UtcNs | None = None
    """If set, the prices in `settled` are only announced, and are to be paid at this time."""
    settlement_delay_s: int = 0
    """The delay from which `settles_at` was computed."""
    withdrawn_results: tuple[str, ...] = ()
    settles_again: bool = False
    """Whether to publish a settlement again if the contract is already settled."""
    removed_sessions: tuple[str, ...] = ()
    revoked_tokens: tuple[str, ...] = ()
    rules: Rules = FIRST_RULES
    """The rules to adopt, unless the venue has these or later ones."""


class Change(NamedTuple):
    """What happens to the entity or the setting `key`. `old` and `new` are a setting's values, in config syntax."""

    key: str
    action: str
    old: str | None = None
    new: str | None = None

    def __str__(self) -> str:
        return f"{self.key} {self.action}" if self.old is None else f"{self.key}: {self.old} -> {self.new}"


class Interruption(NamedTuple):
    """The changes that cancel the orders of an instrument in `partition`, and so require that it is halted."""

    symbol: str
    partition: str
    changes: list[Change]


@dataclass(slots=True)
class Plan:
    """The records to commit, in order, and what they change.

    The caller must check that the instruments in `interruptions` are halted.
    """

    records: list[RefdataRecord] = field(default_factory=list)
    changes: list[Change] = field(default_factory=list)
    interruptions: list[Interruption] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    """Consequences that the operator may not expect."""


def plan_changes(
    state: VenueState, wanted: Wanted, facts: VenueFacts, now: UtcSeconds, who: str = CONFIG, why: str = ""
) -> Plan:
    """Plan the records that change a whole venue's `state` as wanted. `now` is in seconds UTC.

    A delisted instrument among the wanted ones is listed again, halted. Raises InvalidKeysError with every problem.
    """
    problems = check_entities(state, wanted.entities, facts)
    planner = _Planner(state, wanted, facts, problems)
    plan = planner.build(now)
    problems += _check_readable(plan.records, max(state.rules, wanted.rules))
    problems += check_streams(state, plan.records, len(facts.symbol_partitions))
    plan.records = [structs.replace(record, who=who, why=why) for record in plan.records]
    if not problems and (excess := max(map(len, map(encode, plan.records)), default=0) - MAX_PAYLOAD_BYTES) > 0:
        problems.append(Problem("why", f"makes a record {excess} bytes too long; shorten the text"))
    if problems:
        raise InvalidKeysError(problems)
    return plan


def _check_readable(records: list[RefdataRecord], rules: Rules) -> Iterator[Problem]:
    """Yield a problem for each key in the records that is newer than `rules`. An older process could not read it."""
    for record in records:
        for name, entity in structs.asdict(record).items():
            if isinstance(entity, Table):
                name_key = NAME_KEYS.get(type(entity))
                path = name if name_key is None else f"{name}[{getattr(entity, name_key)}]"
                yield from check_additions(path, entity, rules)


class _Planner:
    """Builds one plan. Anything that prevents the plan is appended to `problems`."""

    def __init__(self, state: VenueState, wanted: Wanted, facts: VenueFacts, problems: list[Problem]) -> None:
        self._state = state
        self._wanted = wanted
        self._facts = facts
        self._problems = problems
        self._references = References(state, wanted.entities)
        self._scales = resolve_scales(state, wanted.entities, facts)
        self._plan = Plan()

    def build(self, now: UtcSeconds) -> Plan:
        wanted, entities = self._wanted, self._wanted.entities
        if wanted.rules > self._state.rules:
            self._set_rules(wanted.rules)
        for name, value in wanted.limits.items():
            self._set_limit(name, value)
        if entities.calendar is not None:
            self._set_calendar(entities.calendar, now)
        if self._facts.has_ledger:
            self._set_assets()
        if entities.instrument_defaults is not None:
            self._set_instrument_defaults(entities.instrument_defaults)
        for instrument in entities.instruments:
            self._set_instrument(instrument, now)
        if entities.participants:
            self._set_participants(entities.participants)
        for account in entities.accounts:
            self._set_account(account)
        for session in entities.sessions:
            self._set_session(session)
        named = {*wanted.removed_sessions, *(session.comp_id for session in entities.sessions)}
        for name in wanted.password_hashes:
            if name in self._state.sessions and name not in named and find_token_name(name) is None:
                self._set_session(self._state.sessions[name].session)
        for token in entities.tokens:
            self._set_token(token)
        self._end_entities()
        return self._plan

    def _end_entities(self) -> None:
        """Add the delistings, the results of contracts and the removals, which follow all settings."""
        wanted = self._wanted
        for symbol in wanted.delisted:
            self._delist(symbol)
        for symbol, price in wanted.settled.items():
            self._settle(symbol, price)
        for symbol in wanted.withdrawn_results:
            self._withdraw(symbol)
        if wanted.removed_sessions:
            self._remove_sessions()
        if wanted.revoked_tokens:
            self._revoke_tokens()

    def _revoke_tokens(self) -> None:
        sessions: dict[str | None, list[str]] = {}
        for comp_id in self._state.sessions:
            sessions.setdefault(find_token_name(comp_id), []).append(comp_id)
        for name in self._wanted.revoked_tokens:
            self._problems += check_one_of("token", name, self._state.tokens)
            self._add(TokenRevoked(name), [Change(f"token[{name}]", "revoked")])
            self._plan.records += map(SessionRemoved, sessions.get(name, ()))

    def _add(self, record: RefdataRecord, changes: list[Change]) -> None:
        """Add a record, unless it changes nothing."""
        if changes:
            self._plan.records.append(record)
            self._plan.changes += changes

    def _keep(self, key: str, old: object, new: object, remedy: str = "") -> None:
        """Reject a change of a setting that cannot change."""
        if old != new:
            message = f"changed to {format_setting(new)}; must keep the published value {format_setting(old)}{remedy}"
            self._problems.append(Problem(key, message, is_conflict=True))

    def _set_rules(self, rules: Rules) -> None:
        """Adopt new rules.

        The ledger tracks credit-checked participants only from the rule `blocks_accounts` on. When the venue adopts
        that rule, their records are therefore published again. A partition is sent only the records that differ from
        those it has, so such a plan needs a `why` that the earlier records did not have.
        """
        self._add(RulesSet(rules), [Change("rules", "changed", self._state.rules.release, rules.release)])
        if not self._state.rules.blocks_accounts:
            self._plan.records += (it for it in self._state.participants.values() if it.participant.credit_check)

    def _set_limit(self, name: str, value: int) -> None:
        old = self._state.limits.get(name)
        changes = _compare("limits", {name: None if old is None else old.value}, {name: value})
        self._add(LimitSet(name, value), changes)

    def _set_calendar(self, calendar: Calendar, now: UtcSeconds) -> None:
        old = self._state.calendar
        changes = _compare("venue", _list_settings(old.calendar), _list_settings(calendar))
        # The config file has the schedule in a table of its own.
        changes = [change._replace(key=change.key.replace("venue.schedule", "schedule")) for change in changes]
        try:
            zone = resolve_future_offsets(calendar.time_zone, now)
        except ValueError:  # check_entities has reported it
            return
        if not changes and not offsets_agree(old.zone, zone, now):
            changes = [Change("venue.time_zone", "renewed from the time zone database")]
        self._add(CalendarSet(calendar, zone), changes)

    def _set_assets(self) -> None:
        """Define the assets before their instruments, from which the ledger would otherwise infer the scales."""
        for asset in self._wanted.entities.assets:
            self._keep(f"asset[{asset.name}].scale", self._scales[asset.name], asset.scale, ", so put that back")
        for name, scale in self._scales.items():
            if name not in self._state.assets:
                self._add(AssetSet(Asset(name=name, scale=scale)), [Change(f"asset[{name}]", "added")])

    def _set_instrument_defaults(self, new: InstrumentDefaults) -> None:
        if changes := _describe("instrument_defaults", self._state.instrument_defaults, new):
            self._add(InstrumentDefaultsSet(new), changes)

    def _set_instrument(self, new: Instrument, now: UtcSeconds) -> None:
        key, old = f"instrument[{new.symbol}]", self._state.last_settings.get(new.symbol)
        record = InstrumentSet(new, quote_scale=self._scales[new.quote_asset])
        self._plan.notes += _describe_closing(old, new, now)
        if old is None:
            self._add(record, [Change(key, "added")])
            return
        if new.symbol in self._state.announced and old.closing_time != new.closing_time:
            self._keep(f"{key}.closes_at", old.closes_at, new.closes_at, ", because the result has been announced")
        if new.symbol in self._state.announced and old.min_settlement_delay_s != new.min_settlement_delay_s:
            self._plan.notes.append(f"the announced result of {new.symbol} keeps its time, until you announce it again")
        if _to_number(old.max_price) != _to_number(new.max_price):
            self._keep(f"{key}.max_price", old.max_price, new.max_price, ", so add a contract with a new symbol")
        self._keep(f"{key}.base", old.base_asset, new.base_asset, ", so add an instrument with a new symbol")
        self._keep(f"{key}.quote", old.quote_asset, new.quote_asset, ", so add an instrument with a new symbol")
        self._keep(
            f"{key}.cash_settled", old.cash_settled, new.cash_settled, ", so add an instrument with a new symbol"
        )
        listing, changes = self._state.instruments.get(new.symbol), _describe(key, old, new)
        if listing is None and old.cash_settled:
            self._problems.append(Problem(key, "was settled; add a contract with a new symbol", is_conflict=True))
            return
        if listing is None:
            self._add(structs.replace(record, halted=True), [Change(key, "listed again, halted"), *changes])
            return
        for name in list_reworded(old, new):
            self._plan.notes.append(f"{key}: the new {name} {describe_effect(name)}")
        # Keep `halted` from the earlier listing. A partition that has not received that listing yet gets only this
        # record, and must still start the instrument halted.
        self._add(structs.replace(record, halted=listing.halted or old.partition != new.partition), changes)
        halting = [change for change in changes if change.key.removeprefix(f"{key}.") in _NEED_HALT]
        # An announced result has closed the book already, and a halt would withdraw it.
        if halting and new.symbol not in self._state.announced:
            self._plan.interruptions.append(Interruption(new.symbol, old.partition, halting))

    def _delist(self, symbol: str) -> None:
        self._problems += check_one_of("instrument", symbol, self._state.instruments)
        listing = self._state.instruments.get(symbol)
        if listing is not None and listing.instrument.cash_settled:
            message = "is cash-settled, so its positions need a price; end it with `instrument settle`"
            self._problems.append(Problem(f"instrument[{symbol}]", message, is_conflict=True))
        elif listing is not None:
            changes = [Change(f"instrument[{symbol}]", "delisted")]
            self._add(InstrumentDelisted(symbol), changes)
            self._plan.interruptions.append(Interruption(symbol, listing.instrument.partition, changes))

    def _settle(self, symbol: str, price: str) -> None:
        key, delisted = f"instrument[{symbol}]", self._state.delisted.get(symbol)
        max_price = self._state.last_settings[symbol].max_price
        if max_price is not None and Decimal(price) > Decimal(max_price):
            self._problems.append(not_allowed("price", price, f"0 to {max_price}, the max_price of {symbol}"))
        elif not self._state.last_settings[symbol].cash_settled:
            self._problems.append(
                Problem(key, "is not cash_settled; end it with `instrument delist`", is_conflict=True)
            )
        elif delisted is None and self._wanted.settles_at is not None:
            self._announce(symbol, price, self._wanted.settles_at)
        elif delisted is None:
            self._add(InstrumentDelisted(symbol, settlement_price=price), [Change(key, f"settled at {price}")])
        elif Decimal(str(delisted.settlement_price)) != Decimal(price):
            message = f"was settled at {delisted.settlement_price}, which is final; correct it with ledger transfers"
            self._problems.append(Problem(key, message, is_conflict=True))
        elif self._wanted.settles_again:
            self._add(structs.replace(delisted, repeats=delisted.repeats + 1), [Change(key, "settled again")])

    def _announce(self, symbol: str, price: str, settles_at: UtcNs) -> None:
        if not self._facts.monitors:
            remedy = "add one, or settle at once, without a min_settlement_delay_s"
            message = f"needs a process with the role `monitor`, which makes the payment; {remedy}"
            self._problems.append(Problem("after_s", message, is_conflict=True))
        if self._wanted.settlement_delay_s:
            self._plan.records.append(PaymentDelaySet(symbol, self._wanted.settlement_delay_s))
        action = f"announced at {price}, to be paid at {time_text(settles_at)}"
        self._add(ResultAnnounced(symbol, price, settles_at), [Change(f"instrument[{symbol}]", action)])

    def _withdraw(self, symbol: str) -> None:
        key, state = f"instrument[{symbol}]", self._state
        if (result := state.announced.get(symbol)) is None:
            paid = state.delisted[symbol].settlement_price if symbol in state.delisted else None
            message = "has no announced result" if paid is None else f"was settled at {paid}, which is final"
            if symbol not in state.withdrawn:
                self._problems.append(Problem(key, message, is_conflict=True))
        else:
            changes = [Change(key, f"result {result.price} withdrawn")]
            self._add(ResultWithdrawn(symbol, result.price, result.settles_at), changes)

    def _set_participants(self, participants: tuple[Participant, ...]) -> None:
        renamed, problems = check_display_names(self._state, participants)
        self._problems += problems
        for new in participants:
            self._set_participant(structs.replace(new, display_name=renamed[new.name]) if new.name in renamed else new)

    def _set_participant(self, new: Participant) -> None:
        key, record = f"participant[{new.name}]", self._state.participants.get(new.name)
        old = None if record is None else record.participant
        if old is not None:
            self._keep(f"{key}.user_partition", old.user_partition, new.user_partition)
            # Opening balances are deposited only once, so a later change of the participant may omit them.
            new = new if new.opening_balances else structs.replace(new, opening_balances=old.opening_balances)
            remedy = "; use `ordinal ledger deposit`"
            self._keep(f"{key}.opening_balances", old.opening_balances, new.opening_balances, remedy)
        self._add(ParticipantSet(new), _describe(key, old, new))

    def _set_account(self, new: Account) -> None:
        key, record = f"account[{new.name}]", self._state.accounts.get(new.name)
        if record is None:
            self._add(AccountSet(new), [Change(key, "added")])
        else:
            self._keep(f"{key}.participant", record.account.participant, new.participant)

    def _set_session(self, new: Session) -> None:
        key, record = f"session[{new.comp_id}]", self._state.sessions.get(new.comp_id)
        password_hash = self._wanted.password_hashes.get(new.comp_id)
        changes = _describe(key, None if record is None else record.session, new)
        earlier_hashes = self._state.password_hashes.get(new.comp_id, [])
        if record is not None:
            for name in ("participant", "purpose", "home_partition"):
                remedy = ", or remove the session first and then add it again"
                self._keep(f"{key}.{name}", getattr(record.session, name), getattr(new, name), remedy)
            if password_hash is None or password_hash in earlier_hashes:
                password_hash = record.password_hash
            else:
                changes.append(Change(f"{key}.password", "changed"))
        last_owner = self._state.password_owners.get((new.comp_id, password_hash or ""))
        if password_hash is None:
            self._problems.append(Problem(f"{key}.password", _NO_PASSWORD))
        elif password_hash in earlier_hashes[:-1]:
            self._problems.append(
                Problem(f"{key}.password", "was replaced before the session's removal; set a new one")
            )
        elif record is None and last_owner not in (None, new.participant):
            message = "is that of the removed session, which another participant had; set a new one"
            self._problems.append(Problem(f"{key}.password", message, is_conflict=True))
        else:
            self._add(self._references.build_record(new, password_hash), changes)

    def _remove_sessions(self) -> None:
        removed = set(self._wanted.removed_sessions)
        for name in self._wanted.removed_sessions:
            self._problems += check_one_of("session", name, self._state.sessions)
            if (token := find_token_name(name)) is not None:
                self._problems.append(Problem(f"session[{name}]", f"belongs to a token; revoke token {token} instead"))
            self._add(SessionRemoved(name), [Change(f"session[{name}]", "removed")])
        sessions = {name: record.session for name, record in self._state.sessions.items() if name not in removed}
        for session in (sessions | {each.comp_id: each for each in self._wanted.entities.sessions}).values():
            for name in filter(removed.__contains__, session.scope_sessions):
                message = f"is in the scope_sessions of {session.comp_id}; take it out of those first, or disable it"
                self._problems.append(Problem(f"session[{name}]", message, is_conflict=True))

    @cached_property
    def _withdrawn_hashes(self) -> set[str]:
        """The hashes of the tokens' secrets that were revoked or replaced."""
        return self._state.token_hashes.keys() - self._state.index_tokens().keys()

    def _set_token(self, new: Token) -> None:
        key, record = f"token[{new.name}]", self._state.tokens.get(new.name)
        token_hash = self._wanted.token_hashes.get(new.name)
        changes = _describe(key, None if record is None else record.token, new)
        if record is not None and (record.token.participant or new.participant):
            remedy = ", so revoke the token and create another"
            self._keep(f"{key}.participant", record.token.participant, new.participant, remedy)
            self._keep(f"{key}.role", record.token.role, new.role, remedy)
        if token_hash is not None and token_hash not in self._withdrawn_hashes:
            if record is not None and record.token_hash != token_hash:
                changes.append(Change(f"{key}.secret", "changed"))
        elif record is not None:
            token_hash = record.token_hash
        else:
            if token_hash is None:  # otherwise the hash was revoked, and the token stays revoked
                self._problems.append(Problem(f"{key}.secret", "missing; a new token needs one"))
            return
        if record is None and new.name in self._state.submitters and new.role not in SUBMITTER_ROLES:
            message = "was the name of a token that could move funds, whose references it would see; choose a new name"
            self._problems.append(Problem(key, message, is_conflict=True))
        self._add(TokenSet(new, token_hash), changes)
        if new.participant is not None and self._facts.symbol_partitions:
            self._set_token_sessions(new, new.participant, TOKEN_HASH_PREFIX + token_hash)

    def _set_token_sessions(self, token: Token, participant: str, password_hash: str) -> None:
        """Give a member token one FIX session per monitor, because monitors cannot share a session (decision 138)."""
        for monitor in self._facts.monitors:
            comp_id = name_token_session(token.name, monitor)
            old = self._state.sessions.get(comp_id)
            session = Session(
                comp_id=comp_id,
                participant=participant,
                home_partition=self._facts.symbol_partitions[0] if old is None else old.session.home_partition,
                mass_cancel="participant",
                read_only=token.role != "trader",
            )
            if old is None or old.password_hash != password_hash:
                self._plan.records.append(SessionSet(session, password_hash))


def _describe_closing(old: Instrument | None, new: Instrument, now: UtcSeconds) -> list[str]:
    """Return a note if a new closing time closes the instrument at once, or ends its closure."""
    was_closed, is_closed = (
        it is not None and it.closing_time is not None and it.closing_time <= now * SECOND_NS for it in (old, new)
    )
    if was_closed == is_closed:
        return []
    if is_closed:
        return [f"{new.symbol} is closed and has no orders, because its closes_at has passed"]
    return [f"{new.symbol} had closed, and is now halted; `instrument resume` reopens it"]


def _to_number(text: str | None) -> Decimal | None:
    return None if text is None else Decimal(text)


def _describe(key: str, old: Table | None, new: Table) -> list[Change]:
    if old is None:
        return [Change(key, "added")]
    return [] if old == new else _compare(key, _list_settings(old), _list_settings(new))


def _list_settings(table: Table) -> dict[str, object]:
    """Return a table's values by key. Those of a nested table or a map have dotted keys."""
    settings: dict[str, object] = {}
    for name, value in structs.asdict(table).items():
        if isinstance(value, Table | dict):
            nested = value if isinstance(value, dict) else _list_settings(value)
            settings |= {f"{name}.{inner}": each for inner, each in nested.items()}
        else:
            settings[name] = value
    return settings


def _compare(key: str, old: Mapping[str, object], new: Mapping[str, object]) -> list[Change]:
    return [
        Change(f"{key}.{name}", "changed", format_setting(old.get(name)), format_setting(new.get(name)))
        for name in {**old, **new}
        if old.get(name) != new.get(name)
    ]


def format_setting(value: object) -> str:
    """Format a setting's value in config syntax."""
    return _ABSENT if value is None else json.dumps(msgspec.to_builtins(value), ensure_ascii=False)


def list_absent(state: VenueState, given: Entities) -> list[str]:
    """Return the keys of the venue's instruments, participants, accounts and sessions that `given` lacks.

    Participants that have joined with a code, and the sessions of tokens, are left out: no config is expected to have
    them.
    """
    tables = (
        ("instrument", state.instruments, {each.symbol for each in given.instruments}),
        ("participant", state.participants, {each.name for each in given.participants} | state.joined),
        ("account", state.accounts, {each.name for each in given.accounts}),
        (
            "session",
            [it for it in state.sessions if find_token_name(it) is None],
            {each.comp_id for each in given.sessions},
        ),
    )
    return [f"{table}[{name}]" for table, held, names in tables for name in held if name not in names]


# --- what a partition lacks


def name_entity(record: RefdataRecord | DefineAsset) -> str:
    """Return the name of the instrument, participant, account or session that a record is about, or else ""."""
    match record:
        case InstrumentSet(Instrument(symbol=name)) | InstrumentDelisted(name):
            return name
        case ResultAnnounced(name) | ResultWithdrawn(name):
            return name
        case ParticipantSet(Participant(name=name)) | AccountSet(Account(name=name)):
            return name
        case SessionSet(Session(comp_id=name)) | SessionRemoved(name) | SessionDisabled(name):
            return name
    return ""


def find_missing_records(
    venue: VenueState, partition: str, held: VenueState, names: Collection[str] | None = None
) -> list[RefdataRecord]:
    """Return the records that a symbol partition lacks, in the order in which to publish them.

    `venue` is the state of the plan log, and `held` is the state of the partition's own reference data. With `names`,
    only the instruments, participants, accounts and sessions with those names are compared.

    The caller must publish the ledger's missing records first. It must also hold back any InstrumentSet that is
    `halted` and not in `held.instruments`, because that instrument may be moving here. The old partition must delist it
    first. Then its ClOrdIDs must be copied, once this partition has all participants.
    """

    def select[Record: RefdataRecord](records: Mapping[str, Record]) -> Mapping[str, Record]:
        return records if names is None else {name: records[name] for name in names if name in records}

    listings = {name: it for name, it in select(venue.instruments).items() if it.instrument.partition == partition}
    sessions = {name: it for name, it in select(venue.sessions).items() if it.session.home_partition == partition}
    # The record that enters safe mode comes first, and the record that ends it comes last. A calendar or a participant
    # in between could otherwise make the matcher uncross an auction.
    records: list[RefdataRecord] = [venue.safe_mode] if venue.safe_mode and not held.safe_mode else []
    records += _find_missing_limits(venue, held, _MATCHER_LIMITS)
    if (venue.calendar.calendar, venue.calendar.zone) != (held.calendar.calendar, held.calendar.zone):
        is_initial = held.calendar is DEFAULT_CALENDAR and not held.last_settings
        records.append(structs.replace(venue.calendar, initial=is_initial))
    records += _find_different(select(venue.participants), held.participants)
    records += _find_different(select(venue.accounts), held.accounts)
    for symbol in select(held.instruments):
        if symbol in venue.delisted:
            records.append(venue.delisted[symbol])
        elif symbol in venue.instruments and symbol not in listings:
            move = venue.instruments[symbol]
            records.append(InstrumentDelisted(symbol, move.who, move.why, move.instrument.partition))
    for symbol, delisted in select(held.delisted).items():
        latest = venue.delisted.get(symbol, delisted)
        if latest.repeats > delisted.repeats and venue.last_settings[symbol].partition == partition:
            records.append(latest)
    # Publish a contract's result before its listing. Otherwise a contract that moves here would briefly be open.
    results = {symbol: venue.announced[symbol] for symbol in listings if symbol in venue.announced}
    records += _find_different(results, held.announced)
    records += _find_different({it: venue.withdrawn[it] for it in listings if it in venue.withdrawn}, held.withdrawn)
    records += _find_different(listings, held.instruments)
    records += (venue.removed.get(name, SessionRemoved(name)) for name in select(held.sessions) if name not in sessions)
    for name, session in sessions.items():
        if session != held.sessions.get(name):
            records.append(session)
        if (name in venue.disabled) != (name in held.disabled):
            records.append(venue.disabled.get(name, SessionDisabled(name, disabled=False)))
    if held.safe_mode and not venue.safe_mode:
        records.append(venue.safe_mode_end)
    return records


def find_missing_ledger_records(venue: VenueState, held: VenueState) -> list[LedgerRefdata]:
    """Return the records that the clearing partition lacks. `held` is its state, and `venue` that of the plan log."""
    assets = (DefineAsset(name, record.asset.scale) for name, record in venue.assets.items() if name not in held.assets)
    contracts = (
        InstrumentSet(instrument)
        for symbol, instrument in venue.last_settings.items()
        if instrument.cash_settled and symbol not in held.instruments
    )
    participants = _find_different(venue.participants, held.participants)
    return [*_find_missing_limits(venue, held, _LEDGER_LIMITS), *assets, *contracts, *participants]


def _find_missing_limits(venue: VenueState, held: VenueState, names: frozenset[str]) -> Iterator[LimitSet]:
    return (limit for limit in _find_different(venue.limits, held.limits) if limit.name in names)


def _find_different[Record: RefdataRecord](
    wanted: Mapping[str, Record], held: Mapping[str, Record]
) -> Iterator[Record]:
    return (record for name, record in wanted.items() if record != held.get(name))
