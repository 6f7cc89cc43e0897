"""Compares the config with the published reference data, and plans the records that make them agree (decision 80).

An entry that a command added may be absent from the config, or be added to it later. Planning does no I/O.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec

from ordinal.admin.day_end import build_calendar_record, find_calendar_changes
from ordinal.admin.published import PublishedData
from ordinal.admin.schedule import build_schedule, find_schedule_changes, is_in_force
from ordinal.config.checks import CREDIT_NEEDS_RISK_DECODER
from ordinal.config.drop_copy_scopes import missing_scopes
from ordinal.config.tables import InstrumentTable, SessionTable, format_quantity, percent_text
from ordinal.config.venue import Venue
from ordinal.errors import ConfigErrors
from ordinal.exchange.record_text import price_text, quantity_text
from ordinal.exchange.records.codec import decimal_text
from ordinal.exchange.records.trading.clock import BASE_TICK_MS
from ordinal.exchange.records.trading.reference_data import (
    CONFIG,
    MAX_OPEN_ORDERS,
    RECORDS_PER_S,
    REMEMBERED_TRADES,
    STALL_TIMEOUT_MS,
    TICK_INTERVAL_MS,
    AccountAdded,
    CalendarSet,
    InstrumentChanged,
    InstrumentDelisted,
    InstrumentRelisted,
    LimitSet,
    Listing,
    ParticipantAdded,
    ParticipantLimitsSet,
    RefdataRecord,
    ResetScheduleSet,
    ScheduleSet,
    SessionAdded,
    SessionConfigured,
    SessionRemoved,
)

REMEMBERED_ORDERS = "remembered_orders"
_ABSENT = "none"
_NEED_HALT = ("partition", "tick", "lot")


class Change(NamedTuple):
    """A setting with its published and its configured value, both in config syntax."""

    key: str
    old: str
    new: str

    def __str__(self) -> str:
        return f"{self.key}: {self.old} -> {self.new}"


class Interruption(NamedTuple):
    """The changes to one instrument that need a halt and cancel its orders in `partition`."""

    symbol: str
    partition: str
    changes: list[Change]


class Move(NamedTuple):
    """Moves an instrument to `target`. `source` is None if an interrupted reload has already delisted it."""

    source: str | None
    target: str
    delisting: InstrumentDelisted
    listing: InstrumentRelisted


@dataclass(slots=True)
class Plan:
    """The records to publish, by symbol partition and in order, and a description of their effect."""

    records: dict[str, list[RefdataRecord]]
    takeovers: dict[str, list[RefdataRecord]] = field(default_factory=dict)
    """Records that hand a session added by command over to the config. Gateways need its new password first."""
    moves: list[Move] = field(default_factory=list)
    added: list[str] = field(default_factory=list)
    """The config keys of the new entries."""
    market_changes: list[Change] = field(default_factory=list)
    """Changes to instruments, the trading day and the schedule, which only a reload publishes."""
    interruptions: list[Interruption] = field(default_factory=list)
    other_changes: list[Change] = field(default_factory=list)
    """Changes to sessions, limits and the reset schedule, which a start also publishes."""
    removed_sessions: list[str] = field(default_factory=list)
    delisted: list[str] = field(default_factory=list)
    """The symbols that are in the config, but stay delisted."""
    listings: dict[str, Listing] = field(default_factory=dict)
    """The settings of every listed instrument once the plan is applied."""


def plan_reference_data(
    venue: Venue, published: PublishedData, now: int, who: str = CONFIG, why: str = "", changes_market: bool = True
) -> Plan:
    """Plan the records that bring the log in line with the config. Raise ConfigError for every change that cannot be.

    Without `changes_market`, the plan describes changes to instruments and the trading day but has no records for them.
    `now` is in seconds UTC.
    """
    return _Planner(venue, published, who, why, changes_market).build(now)


class _Planner:
    def __init__(self, venue: Venue, published: PublishedData, who: str, why: str, changes_market: bool) -> None:
        self._venue = venue
        self._published = published
        self._changed_by = who, why
        # An addition's author stays CONFIG, which marks the entry as one that the config must keep.
        self._added_by = CONFIG, why if who == CONFIG else f"reload by {who}" + (f": {why}" if why else "")
        self._changes_market = changes_market
        self._errors = ConfigErrors(venue.file)
        self._plan = Plan({partition: [] for partition in published.records})

    def build(self, now: int) -> Plan:
        self._plan_limit(REMEMBERED_ORDERS)
        self._plan_day_end(now)
        self._plan_schedule(now)  # before the instruments, which would otherwise start in continuous trading
        self._plan_instruments()
        self._plan_participant_limits()  # first, so that a new participant is never without its limits
        self._plan_participants()
        self._plan_accounts()
        for partition, records in self._published.records.items():
            scopes = missing_scopes(self._venue, partition, records, *self._changed_by)
            self._plan.records[partition] += scopes
        self._plan_reset_schedule()
        self._plan_limit(STALL_TIMEOUT_MS)
        self._plan_limit(REMEMBERED_TRADES)
        self._plan_limit(MAX_OPEN_ORDERS)
        self._plan_limit(RECORDS_PER_S)
        self._plan_limit(TICK_INTERVAL_MS, BASE_TICK_MS)
        self._plan_sessions()
        self._errors.raise_if_any()
        return self._plan

    def _reject(self, change: Change, remedy: str = "") -> None:
        self._errors.add(change.key, f"changed to {change.new}; must keep the published value {change.old}{remedy}")

    def _reject_missing(self, key: str, values: Mapping[str, str], remedy: str = "") -> None:
        text = ", ".join(f"{name} = {value}" for name, value in values.items() if value != _ABSENT)
        self._errors.add(key, f"missing; restore it as published: {text}{remedy}")

    def _note(self, changes: list[Change], partition: str, change: Change) -> None:
        """Describe a venue-wide change once. A new partition only receives the values that are in force."""
        if self._published.records[partition] and change not in changes:
            changes.append(change)

    # --- venue-wide settings

    def _plan_limit(self, name: str, default: int | None = None) -> None:
        value = self._venue.limits.values[name]
        for partition, records in self._published.records.items():
            values = [record.value for record in records if isinstance(record, LimitSet) and record.name == name]
            if (old := [default, *values][-1]) != value:
                self._plan.records[partition].append(LimitSet(name, value, *self._changed_by))
                self._note(self._plan.other_changes, partition, Change(f"limits.{name}", _format(old), str(value)))

    def _plan_reset_schedule(self) -> None:
        schedule = self._venue.session_reset
        for partition, records in self._published.records.items():
            old = ["", *(record.schedule for record in records if isinstance(record, ResetScheduleSet))][-1]
            if old != schedule:
                self._plan.records[partition].append(ResetScheduleSet(schedule, *self._changed_by))
                change = Change("venue.session_reset", _format(old), _format(schedule))
                self._note(self._plan.other_changes, partition, change)

    def _plan_day_end(self, now: int) -> None:
        for partition, records in self._published.records.items():
            is_new = not any(isinstance(record, Listing | CalendarSet) for record in records)
            changes = [] if is_new else find_calendar_changes(self._venue, records)
            for change in changes:
                self._note(self._plan.market_changes, partition, Change(*change))
            if self._changes_market or not changes:
                record = build_calendar_record(self._venue, records, now, *self._changed_by)
                self._plan.records[partition] += [] if record is None else [record]
                if record is not None and not changes and not is_new:
                    change = Change("venue.time_zone", "the published offsets", "those of the time zone database")
                    self._note(self._plan.other_changes, partition, change)

    def _plan_schedule(self, now: int) -> None:
        """Plan the schedule. A start publishes a partition's first one and renews its offsets, but changes none."""
        schedule = build_schedule(self._venue, now)
        for partition, records in self._published.records.items():
            earlier = [record.schedule for record in records if isinstance(record, ScheduleSet)]
            old = earlier[-1] if earlier else None
            if is_in_force(old, schedule, now):
                continue
            changes = find_schedule_changes(old, schedule)
            for change in changes:
                self._note(
                    self._plan.market_changes if earlier else self._plan.other_changes, partition, Change(*change)
                )
            is_renewal = not changes and old is not None and old.zone.name == self._venue.time_zone
            if self._changes_market or not earlier or is_renewal:
                self._plan.records[partition].append(ScheduleSet(schedule, *self._changed_by))

    # --- instruments

    def _plan_instruments(self) -> None:
        configured = {table.symbol for table in self._venue.instruments}
        for symbol, (partition, listing) in self._published.instruments.items():
            self._plan.listings[symbol] = listing
            if symbol not in configured and self._published.is_listed_by_config(symbol):
                remedy = "; it can be removed after `instrument delist`"
                self._reject_missing(f"instrument[{symbol}]", _instrument_values(partition, listing), remedy)
        for table in self._venue.instruments:
            if table.symbol in self._published.instruments or self._published.is_moving(table.symbol):
                self._plan_instrument_change(table)
            elif self._published.last_listing(table.symbol) is not None:
                self._plan.delisted.append(table.symbol)
            else:
                record = self._plan.listings[table.symbol] = table.to_record(*self._added_by)
                self._plan.records[table.partition].append(record)
                self._plan.added.append(f"instrument[{table.symbol}]")

    def _plan_instrument_change(self, table: InstrumentTable) -> None:
        symbol, new = table.symbol, table.to_record()
        source, old = self._published.instruments.get(symbol) or (None, self._published.last_listing(symbol) or new)
        before, after = _instrument_values(source, old), _instrument_values(table.partition, new)
        changes = _compare(f"instrument[{symbol}]", before, after)
        for name in ("base", "quote"):
            if name in changes:
                self._reject(changes[name], ", so add an instrument with a new symbol")
        if not changes or (source is None and not self._changes_market):  # an interrupted move must not prevent a start
            return
        self._plan.market_changes += changes.values()
        if not self._changes_market:
            return
        self._plan.listings[symbol] = new
        if source is not None and (halting := [changes[name] for name in _NEED_HALT if name in changes]):
            self._plan.interruptions.append(Interruption(symbol, source, halting))
        settings = symbol, new.units, new.max_order_qty
        if source == table.partition:
            self._plan.records[source].append(InstrumentChanged(*settings, *self._changed_by, new.options))
        else:
            delisting = InstrumentDelisted(symbol, *self._changed_by, moved_to=table.partition)
            listing = InstrumentRelisted(*settings, *self._added_by, new.options)
            self._plan.moves.append(Move(source, table.partition, delisting, listing))

    # --- participants and accounts

    def _plan_participants(self) -> None:
        entries = {
            table.name: ParticipantAdded(table.name, table.user_partition, *self._added_by, table.options)
            for table in self._venue.participants
        }
        published = {record.participant: record for record in self._published.find(ParticipantAdded)}
        for name, record in published.items():
            key = f"participant[{name}]"
            if name in entries:
                changes = _compare(key, _participant_values(record), _participant_values(entries[name]))
                for setting, change in changes.items():
                    self._reject(change, ", so add a participant with a new name" if setting == "credit_check" else "")
            elif record.who == CONFIG:
                self._reject_missing(key, _participant_values(record))
            elif record.user_partition not in self._venue.partitions:
                text = f"missing; restore it, because {key} is assigned to it"
                self._errors.add(f"partition.{record.user_partition}", text)
            elif record.options.credit_check and not self._venue.supports_credit:
                self._errors.add(f"{key}.credit_check", CREDIT_NEEDS_RISK_DECODER)
        self._plan.added += (f"participant[{name}]" for name in entries if name not in published)
        # Participants added before a partition existed would otherwise get no reports from it.
        entries |= published
        for partition, records in self._published.records.items():
            existing = {record.participant for record in records if isinstance(record, ParticipantAdded)}
            self._plan.records[partition] += (entry for name, entry in entries.items() if name not in existing)

    def _plan_participant_limits(self) -> None:
        # A participant that is not in the config keeps its limits, also in a new partition.
        limits = {record.participant: record for record in self._published.find(ParticipantLimitsSet)}
        limits |= {table.name: table.to_limits(*self._changed_by) for table in self._venue.participants}
        for partition, records in self._published.records.items():
            published = {record.participant: record for record in records if isinstance(record, ParticipantLimitsSet)}
            existing = {record.participant for record in records if isinstance(record, ParticipantAdded)}
            for name, new in limits.items():
                old = published.get(name, ParticipantLimitsSet(name, None, None))
                changes = _compare(f"participant[{name}]", _limit_values(old), _limit_values(new))
                self._plan.records[partition] += [new] if changes else []
                for change in changes.values() if name in existing else ():
                    self._note(self._plan.other_changes, partition, change)

    def _plan_accounts(self) -> None:
        owners = {table.name: table.participant for table in self._venue.accounts}
        published = {record.account: record.participant for record in self._published.find(AccountAdded)}
        for name, owner in published.items():
            if name not in owners:
                self._reject_missing(f"account[{name}]", {"participant": _format(owner)})
            elif owners[name] != owner:
                self._reject(Change(f"account[{name}].participant", _format(owner), _format(owners[name])))
        self._plan.added += (f"account[{name}]" for name in owners if name not in published)
        for partition, records in self._published.records.items():
            existing = {record.account for record in records if isinstance(record, AccountAdded)}
            self._plan.records[partition] += (
                AccountAdded(name, owner, *self._added_by) for name, owner in owners.items() if name not in existing
            )

    # --- sessions

    def _plan_sessions(self) -> None:
        configured = {table.comp_id for table in self._venue.sessions}
        for name, (partition, record) in self._published.sessions.items():
            if isinstance(record, SessionConfigured) and name not in configured:
                self._plan.records[partition].append(SessionRemoved(name, *self._changed_by))
                self._plan.removed_sessions.append(name)
        for table in self._venue.sessions:
            self._plan_session(table)

    def _plan_session(self, table: SessionTable) -> None:
        key, home = f"session[{table.comp_id}]", table.home_partition
        new = SessionConfigured(table.comp_id, table.participant, table.purpose, *self._changed_by, table.options)
        partition, old = self._published.sessions.get(table.comp_id, (home, None))
        changes = _compare(key, _session_values(partition, old or new), _session_values(home, new))
        for name in ("participant", "purpose", "home_partition"):
            if name in changes:
                self._reject(changes[name], ", or remove the session first and then add it again")
        self._plan.other_changes += changes.values()
        if not isinstance(old, SessionConfigured):
            self._plan.added.append(key)
        if isinstance(old, SessionAdded):
            self._plan.takeovers.setdefault(home, []).append(new)
        elif old is None or changes:
            self._plan.records[home].append(new)


def _compare(key: str, old: Mapping[str, str], new: Mapping[str, str]) -> dict[str, Change]:
    """Return the settings of the config table `key` that differ, by name."""
    return {name: Change(f"{key}.{name}", old[name], new[name]) for name in new if old[name] != new[name]}


def _format(value: object) -> str:
    return _ABSENT if value is None else json.dumps(value)


def _instrument_values(partition: str | None, listing: Listing) -> dict[str, str]:
    options, units = listing.options, listing.units
    band = options.price_band_bps
    return {
        "partition": _format(partition),
        "tick": _format(price_text(1, listing.units)),
        "lot": _format(quantity_text(1, listing.units)),
        "largest_order": format_quantity(listing.max_order_qty, listing.units),
        "price_band": _format(None if band is None else percent_text(band)),
        "price_protection": _format(options.protection_ticks and price_text(options.protection_ticks, units)),
        "reference_price": _format(options.reference_price and price_text(options.reference_price, units)),
        "volatility_auction_s": _format(options.volatility_auction_s),
        "min_notional": _format(options.min_notional and decimal_text(*options.min_notional).decode()),
        "base": _format(listing.base_asset),
        "quote": _format(listing.quote_asset),
    }


def _participant_values(record: ParticipantAdded) -> dict[str, str]:
    return {"user_partition": _format(record.user_partition), "credit_check": _format(record.options.credit_check)}


def _limit_values(record: ParticipantLimitsSet) -> dict[str, str]:
    notional = None if record.max_notional is None else decimal_text(*record.max_notional).decode()
    return {"max_notional": _format(notional), "max_open_orders": _format(record.max_open_orders)}


def _session_values(home: str, record: SessionAdded | SessionConfigured) -> dict[str, str]:
    named = {"participant": record.participant, "purpose": record.purpose, "home_partition": home}
    return {name: _format(value) for name, value in (named | msgspec.structs.asdict(record.options)).items()}
