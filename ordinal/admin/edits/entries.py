"""Gives the venue's files and its plan log one form, so that they can be compared key by key. Sans-I/O.

An *entry* is an entity, a password hash, the calendar or the instrument defaults. Its key is the one that errors use:
`participant[ACME]`, `passwords.ACME-1`, `venue` or `instrument_defaults`.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

import msgspec

from exchange.records.tables import InvalidKeysError, Problem, Table, list_keys, read_table
from exchange.records.trading import reference_data as records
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
)
from exchange.records.trading.plans import decode_plan_record
from exchange.reference.venue_state import PlanBuffer, VenueState
from ordinal.api.admin_messages import ApplyConfig, Keys

PASSWORDS, CALENDAR, DEFAULTS = "passwords", "venue", "instrument_defaults"
ARRAYS: Mapping[str, type[Table]] = {
    it.__name__.lower(): it for it in (Asset, Instrument, Participant, Account, Session)
}
"""The kinds of entry that a config has as arrays of tables."""
HASH = "sha256"
"""The setting with the hash of a token. A password's entry has its hash under the same name."""
EXISTS = ""
"""A setting that every entry has, so that adding and deleting an entry are changes like any other."""
KEPT_IF_OMITTED = ("credit_check", "shared_references")
"""The keys whose default applies only to a new entity. To omit one is therefore not the same as to set it to false."""

_MODELS: Mapping[str, type[Table]] = {**ARRAYS, "token": Token, CALENDAR: Calendar, DEFAULTS: InstrumentDefaults}
_ENTRY_KEY = re.compile(r"(\w+)(?:\[(.*?)].*|\.(.*))?", re.DOTALL)

Settings = dict[str, Any]
"""An entry's values as JSON, without defaults. Each item of a map is a setting, such as `credit_lines.USD`.

It is empty if there is no such entry.
"""


class Version(NamedTuple):
    """An entry's settings after the plan that ends at `position`. That plan is from the files, or else a command."""

    position: int
    is_from_files: bool
    settings: Settings


def split_key(key: str) -> tuple[str, str]:
    """Return the kind and the name in the key of an entry, or of one of its settings."""
    match = _ENTRY_KEY.fullmatch(key)
    return (key, "") if match is None else (match[1], match[2] or match[3] or "")


def list_tables(files: ApplyConfig) -> dict[str, Keys]:
    """Return each entry's table as the files have it. Raises InvalidKeysError for a name that is used twice."""
    tables = {CALENDAR: files.calendar or {}, DEFAULTS: files.instrument_defaults or {}}
    for kind, model in ARRAYS.items():
        for table in getattr(files, kind):
            if tables.setdefault(key := f"{kind}[{table[NAME_KEYS[model]]}]", table) is not table:
                raise InvalidKeysError([Problem(f"{key}.{NAME_KEYS[model]}", "defined twice; must be unique")])
    tables |= {f"token[{name}]": table | {"name": name} for name, table in (files.tokens or {}).items()}
    return tables | {f"{PASSWORDS}.{name}": {HASH: text} for name, text in files.password_hashes.items()}


def read_settings(key: str, table: Keys) -> Settings:
    """Return the settings of a valid table."""
    kind, _ = split_key(key)
    settings = {EXISTS: True}
    if kind != PASSWORDS:
        settings = _flatten(read_table(_MODELS[kind], {name: it for name, it in table.items() if name != HASH}))
    settings = {name: value for name, value in settings.items() if name not in KEPT_IF_OMITTED}
    return settings | {name: table[name] for name in (HASH, *KEPT_IF_OMITTED) if name in table}


def _flatten(entity: Table) -> Settings:
    keys, settings = list_keys(type(entity)), {EXISTS: True}
    for name, value in msgspec.json.decode(msgspec.json.encode(entity)).items():
        settings |= {f"{name}.{item}": it for item, it in value.items()} if keys[name].is_map else {name: value}
    return settings | {name: getattr(entity, name) for name in KEPT_IF_OMITTED if name in keys}


def override(table: Keys, settings: Settings) -> Keys:
    """Return a table with other values for these settings. None removes one."""
    table = dict(table)
    for setting, value in settings.items():
        name, _, item = setting.partition(".")
        if item:
            table[name] = {key: it for key, it in (table.get(name, {}) | {item: value}).items() if it is not None}
        else:
            table[name] = value
    return {name: value for name, value in table.items() if value is not None}


class _Held(NamedTuple):
    """What a record says of an entry. It has ended if it has neither an entity nor a hash."""

    key: str
    entity: Table | None = None
    hash: str | None = None

    @property
    def settings(self) -> Settings:
        settings = {} if self.entity is None else _flatten(self.entity)
        return settings if self.hash is None else settings | {EXISTS: True, HASH: self.hash}


def _describe(record: records.RefdataRecord) -> Iterator[_Held]:
    match record:
        case records.InstrumentSet(it) | records.ParticipantSet(it) | records.AccountSet(it) | records.AssetSet(it):
            yield _Held(f"{type(it).__name__.lower()}[{getattr(it, NAME_KEYS[type(it)])}]", it)
        case records.SessionSet(session, password_hash) if find_token_name(session.comp_id) is None:
            yield _Held(f"session[{session.comp_id}]", session)
            yield _Held(f"{PASSWORDS}.{session.comp_id}", hash=password_hash)
        case records.TokenSet(token, token_hash):
            yield _Held(f"token[{token.name}]", token, token_hash)
        case records.CalendarSet(calendar):
            yield _Held(CALENDAR, calendar)
        case records.InstrumentDefaultsSet(defaults):
            yield _Held(DEFAULTS, defaults)
        case records.InstrumentDelisted(symbol):
            yield _Held(f"instrument[{symbol}]")
        case records.SessionRemoved(comp_id):
            yield from (_Held(f"session[{comp_id}]"), _Held(f"{PASSWORDS}.{comp_id}"))
        case records.TokenRevoked(name):
            yield _Held(f"token[{name}]")


def list_current(state: VenueState, keys: Collection[str]) -> dict[str, Settings]:
    """Return the settings of those entries that the venue has."""
    latest: list[records.RefdataRecord] = [state.calendar, records.InstrumentDefaultsSet(state.instrument_defaults)]
    for kind in (*ARRAYS, "token"):
        latest += getattr(state, f"{kind}s").values()
    return {it.key: it.settings for record in latest for it in _describe(record) if it.key in keys}


def trace_versions(plan_log: Iterable[bytes], keys: Iterable[str]) -> dict[str, list[Version]]:
    """Return every version of these entries, oldest first. `plan_log` has the payloads of that whole stream."""
    versions: dict[str, list[Version]] = {key: [] for key in keys}
    buffer = PlanBuffer()
    for position, payload in enumerate(plan_log):
        plan = buffer.add(decoded) if (decoded := decode_plan_record(payload)) is not None else []
        is_apply = bool(plan) and isinstance(plan[-1], records.ConfigApplied)
        for record in plan:
            for held in (it for it in _describe(record) if it.key in versions):
                versions[held.key].append(Version(position, is_apply or record.who == records.CONFIG, held.settings))
    return versions
