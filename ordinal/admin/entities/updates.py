"""Turns the tables of a request into entities. A table replaces an entity, or is a merge patch of it.

A patch is merged while the plan log is claimed, so that concurrent changes cannot overwrite each other. Replacements
are needed too, because a config file must be able to remove a key, and TOML has no null.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Any, cast

import msgspec
from msgspec import UNSET

from exchange.records.tables import LISTED_PROBLEMS, InvalidKeysError, Problem, Table, merge_patch, read_table
from exchange.records.trading.entities import (
    NAME_KEYS,
    Account,
    Asset,
    Calendar,
    Instrument,
    InstrumentDefaults,
    Participant,
    Session,
)
from exchange.reference.venue_state import VenueState
from ordinal.admin.entities.risk_controls import find_loosened
from ordinal.admin.plans.plan import format_setting
from ordinal.api.admin_messages import Apply, Keys
from ordinal.config.entity_checks import Entities, VenueFacts, add_participant_defaults
from ordinal.config.instrument_defaults import add_defaults, select_defaults

_REMEDY = "state its value, or repeat the command with `confirm` (--confirm)"
_VALUE_REMEDY = "keep the venue's value, or repeat the command with `confirm` (--confirm)"


def find_entity(state: VenueState, model: type[Table], name: object) -> Table | None:
    """Return the entity of this kind and name, which may be a delisted instrument."""
    if not isinstance(name, str):
        return None
    if model is Instrument:
        return state.last_settings.get(name)
    table = model.__name__.lower()
    record = getattr(state, f"{table}s").get(name)
    return None if record is None else getattr(record, table)


class UpdateReader:
    """Turns tables into entities. Use it while holding the claim of the plan log, so that no other change intervenes.

    While it reads, it collects:

    - `problems`: the invalid keys.
    - `loosened`: the risk controls that the tables loosen by omitting a key.
    - `loosened_by_value`: the risk controls that they loosen with an explicit value.
    - `dropped_lines`: for each credit-checked participant, the assets whose credit lines it loses by omission.
    - `notes`: messages that tell which defaults new instruments have received.
    """

    def __init__(self, state: VenueState, facts: VenueFacts) -> None:
        self._state = state
        self._facts = facts
        self._instrument_defaults = state.instrument_defaults
        self.notes: list[str] = []
        self.problems: list[Problem] = []
        self.loosened: list[Problem] = []
        self.loosened_by_value: list[Problem] = []
        self.dropped_lines: dict[str, list[str]] = {}

    def read_all(self, body: Apply) -> Entities:
        """Return the entities of an apply. Raises InvalidKeysError."""
        defaults = body.instrument_defaults
        entities = Entities(
            instrument_defaults=None if defaults is UNSET else self.read_instrument_defaults(defaults, body.merge),
            calendar=None if body.calendar is None else self.read_calendar(body.calendar, body.merge),
            instruments=self.read(Instrument, body.instrument, body.merge),
            participants=self.read(Participant, body.participant, body.merge),
            accounts=self.read(Account, body.account, body.merge),
            sessions=self.read(Session, body.session, body.merge),
            assets=self.read(Asset, body.asset, body.merge),
        )
        if self.problems:
            raise InvalidKeysError(self.problems)
        self.ignore_loosened(self._state.delisted)
        return entities

    def read[TableT: Table](
        self, model: type[TableT], tables: Iterable[Keys], merges: bool = False
    ) -> tuple[TableT, ...]:
        """Return the valid entities. With `merges`, each table is a merge patch of the entity that has its name."""
        entities = []
        for number, table in enumerate(tables, 1):
            if len(self.problems) > LISTED_PROBLEMS:
                break
            name = table.get(NAME_KEYS[model], number)
            key, old = f"{model.__name__.lower()}[{str(name)[:64]}]", find_entity(self._state, model, name)
            if (entity := self.read_one(model, key, old, table, merges)) is not None:
                entities.append(entity)
        return tuple(entities)

    def read_one[TableT: Table](
        self, model: type[TableT], key: str, old: Table | None, table: Keys, merges: bool = False
    ) -> TableT | None:
        """Return the entity that replaces `old`. If it is invalid, return None and add its problems under `key`."""
        try:
            return self._read(model, key, old, table, merges)
        except InvalidKeysError as error:
            self.problems += (Problem(f"{key}.{each.key}", each.message) for each in error.problems)
            return None

    def read_calendar(self, table: Keys, merges: bool) -> Calendar | None:
        """Return the calendar if it is valid. Problems have the keys of a config file, in [venue] and [schedule]."""
        calendar = self.read_one(Calendar, "venue", self._state.calendar.calendar, table, merges)
        for problems in (self.problems, self.loosened, self.loosened_by_value):
            problems[:] = [it._replace(key=it.key.replace("venue.schedule", "schedule", 1)) for it in problems]
        return calendar

    def read_instrument_defaults(self, table: Keys, merges: bool) -> InstrumentDefaults | None:
        """Return the defaults if they are valid. They apply to the instruments that are read afterwards."""
        defaults = self.read_one(InstrumentDefaults, "instrument_defaults", self._instrument_defaults, table, merges)
        self._instrument_defaults = defaults or self._instrument_defaults
        return defaults

    def _add_defaults(self, key: str, old: Instrument | None, new: Instrument, table: Keys) -> Instrument:
        selected = select_defaults(self._instrument_defaults, new, old, table)
        if old is None and selected:
            values = ", ".join(f"{name} = {format_setting(value)}" for name, value in selected.items())
            self.notes.append(f"{new.symbol} has the venue's defaults: {values}")
        for name, value in selected.items():
            if old is not None and (before := getattr(old, name)) != value:
                change = f"from {format_setting(before)} to the venue's default {format_setting(value)}"
                self.loosened.append(
                    Problem(f"{key}.{name}", f"omitted, which would change it {change}; {_REMEDY}", is_conflict=True)
                )
        return add_defaults(new, selected)

    def _read[TableT: Table](
        self, model: type[TableT], key: str, old: Table | None, table: Keys, merges: bool
    ) -> TableT:
        values = merge_patch(model, {} if old is None else msgspec.to_builtins(old), table) if merges else table
        if model is Participant:
            facts = self._facts
            values = add_participant_defaults(values, facts.requires_credit_check, facts.self_trade_prevention)
            if facts.checks_new_members:  # an omitted key must not turn an existing member's check on or off
                values.setdefault("credit_check", old.credit_check if isinstance(old, Participant) else True)
        new, first = read_table(model, values), len(self.loosened)
        if isinstance(new, Instrument) and isinstance(old, Instrument | None):
            new = cast(TableT, self._add_defaults(key, old, new, table))
        if old is not None and old != new:
            stated = _omit_nulls(table) if merges else table
            for path, before, after in find_loosened(old, new, self._state):
                name = ".".join((key, *path))
                change = f"would loosen it from {format_setting(before)} to {format_setting(after)}"
                if _is_stated(stated, path):
                    self.loosened_by_value.append(Problem(name, f"this {change}; {_VALUE_REMEDY}", is_conflict=True))
                # `_add_defaults` has already reported the keys that the venue's default replaces.
                elif all(it.key != name for it in self.loosened[first:]):
                    self.loosened.append(Problem(name, f"omitted, which {change}; {_REMEDY}", is_conflict=True))
            if isinstance(old, Participant) and isinstance(new, Participant) and stated.get("credit_lines") != {}:
                dropped = [asset for asset in old.credit_lines if asset not in new.credit_lines]
                if dropped and new.credit_check:
                    self.dropped_lines[new.name] = dropped
        return new

    def ignore_loosened(self, symbols: Collection[str]) -> None:
        """Forget what the tables of these instruments loosen, because they will not be applied."""
        keys = tuple(f"instrument[{symbol}]." for symbol in symbols)
        for problems in (self.loosened, self.loosened_by_value):
            problems[:] = [it for it in problems if not it.key.startswith(keys)]


def _omit_nulls(patch: Mapping[str, Any]) -> Keys:
    """Return a patch without its nulls. A null comes from an empty CSV cell, and so may be an oversight."""
    given = {key: value for key, value in patch.items() if value is not None}
    return given | ({"schedule": _omit_nulls(given["schedule"])} if "schedule" in given else {})


def _is_stated(table: Keys, path: tuple[str, ...]) -> bool:
    """Return whether a table explicitly sets the key at `path`. An empty map counts as setting all its entries."""
    name, *inner = path
    if name not in table or not inner:
        return name in table
    return inner[0] in table[name] if table[name] else name != "schedule"
