"""Publishes config entries that are missing from the `refdata` streams, and rejects changes to published entries.

Published entries are immutable: orders were validated against them, and a replay must give the same result. An entry
that the operator added at run time may be absent from the config, or be added to it later unchanged. Sessions do not
affect order validation, so they can be added to and removed from the config. A session added by command is managed by
the config once it appears there.
"""

import asyncio
import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TypeGuard

import msgspec

from exchange.records.codec import encode
from exchange.records.trading.clock import BASE_TICK_MS
from exchange.records.trading.reference_data import (
    CONFIG,
    STALL_TIMEOUT_MS,
    STREAM,
    TICK_INTERVAL_MS,
    AccountAdded,
    CalendarSet,
    DayEndSet,
    DropCopyScopeSet,
    InstrumentAdded,
    LimitSet,
    ListingUpdate,
    ParticipantAdded,
    RefdataRecord,
    ReferenceData,
    ResetScheduleSet,
    SessionAdded,
    SessionRemoved,
    decode_reference_data,
)
from exchange.symbol_partition.limits import MatcherLimits
from exchange.telemetry.log import logger
from operations.admin.ledger_reference_data import (
    find_missing_assets,
    missing_limits,
    publish_ledger_records,
    read_ledger_records,
)
from operations.admin.operator_peer import operator_peer
from operations.config.checks import CREDIT_NEEDS_RISK_DECODER
from operations.config.drop_copy_scopes import missing_scopes
from operations.config.tables import format_quantity, percent_text, time_of_day_text
from operations.config.venue import Venue
from operations.errors import ConfigError
from operations.history.record_text import price_text, quantity_text

log = logger()


def configured_entries(venue: Venue, partition: str) -> list[ReferenceData]:
    """Return the config's entries for a symbol partition's `refdata` stream, in publishing order."""
    limits = [LimitSet("remembered_orders", venue.limits.select(MatcherLimits).remembered_orders)]
    day_ends = [] if venue.day_end is None else [DayEndSet(venue.day_end)]
    instruments = [instrument.to_record() for instrument in venue.instruments if instrument.partition == partition]
    participants = [
        ParticipantAdded(entry.name, entry.user_partition, options=entry.options) for entry in venue.participants
    ]
    accounts = [AccountAdded(entry.name, entry.participant) for entry in venue.accounts]
    return [*limits, *day_ends, *instruments, *participants, *accounts]


def configured_sessions(venue: Venue, partition: str) -> list[ReferenceData]:
    """Return the configured sessions with this home partition as SessionAdded records, for comparison only.

    Gateways get these sessions from the config, which keeps their password hashes out of the log.
    """
    return [
        SessionAdded(
            entry.comp_id, entry.participant, entry.purpose, venue.password_hashes[entry.comp_id], CONFIG, "",
            entry.options,
        )
        for entry in venue.sessions
        if entry.home_partition == partition
    ]  # fmt: skip


def missing_entries(venue: Venue, partition: str, published: Iterable[ReferenceData]) -> list[RefdataRecord]:
    """Return the config entries that are not in `published`. Raise ConfigError if an entry differs.

    A session that was added by command and is now in the config gets a SessionRemoved record, so that only the config's
    password is valid.
    """
    entries = configured_entries(venue, partition) + configured_sessions(venue, partition)
    configured = {config_key(entry): entry for entry in entries}
    existing = {config_key(entry): entry for entry in published}
    errors = [
        conflict for entry in existing.values() for conflict in _find_conflicts(venue, partition, configured, entry)
    ]
    if errors:
        raise ConfigError(f"{venue.file}: {conflict}" for conflict in errors)
    sessions = [entry for key, entry in existing.items() if isinstance(entry, SessionAdded) and key in configured]
    return [
        *(entry for key, entry in configured.items() if key not in existing and not isinstance(entry, SessionAdded)),
        *(SessionRemoved(entry.session, CONFIG, "") for entry in sessions),
    ]


def _find_conflicts(
    venue: Venue, partition: str, configured: Mapping[str, ReferenceData], entry: ReferenceData
) -> list[str]:
    """Return the conflicts between the config and `entry`, which was published in `partition`."""
    key = config_key(entry)
    if key in configured:
        return _differences(configured[key], entry)
    homes = {f"instrument[{i.symbol}]": ("partition", i.partition) for i in venue.instruments}
    homes |= {f"session[{s.comp_id}]": ("home_partition", s.home_partition) for s in venue.sessions}
    if key in homes:
        name, home = homes[key]
        return [f'{key}.{name}: changed to "{home}"; must keep the published value "{partition}"']
    if venue.echoes and isinstance(entry, InstrumentAdded):
        # An echo venue checks no passwords, so any client would receive the participants' pending reports.
        return [f"{key}: is listed in this data directory; use a separate one for --echo"]
    if entry.who == CONFIG:
        return [f"{key}: missing; restore it as published in {partition}: {entry_text(entry)}"]
    if isinstance(entry, ParticipantAdded) and entry.user_partition not in venue.partitions:
        return [f"partition.{entry.user_partition}: missing; restore it, because {key} is assigned to it"]
    if isinstance(entry, ParticipantAdded) and entry.options.credit_check and not venue.supports_credit:
        return [f"{key}.credit_check: {CREDIT_NEEDS_RISK_DECODER}"]
    return []


def config_key(entry: RefdataRecord) -> str:
    """Return an entry's config key: `instrument[ALFA]`, `participant[ACME]`, `limits.remembered_orders`."""
    if isinstance(entry, InstrumentAdded | ListingUpdate):
        return f"instrument[{entry.symbol}]"
    if isinstance(entry, ParticipantAdded):
        return f"participant[{entry.participant}]"
    if isinstance(entry, SessionAdded | SessionRemoved | DropCopyScopeSet):
        return f"session[{entry.session}]"
    if isinstance(entry, ResetScheduleSet):
        return f'venue.session_reset = "{entry.schedule}"'
    if isinstance(entry, AccountAdded):
        return f"account[{entry.account}]"
    return "venue.day_end" if isinstance(entry, DayEndSet | CalendarSet) else f"limits.{entry.name}"


def entry_text(entry: ReferenceData) -> str:
    """Format an entry's values in config syntax."""
    values = {path.rpartition(".")[2]: value for path, value in _values(entry).items()}
    return ", ".join(f"{name} = {value}" for name, value in values.items() if value != _ABSENT)


def _differences(configured: ReferenceData, published: ReferenceData) -> list[str]:
    now, before = _values(configured), _values(published)
    return [
        f"{path}: changed to {now[path]}; must keep the published value {before[path]}"
        + (", so add a participant with a new name" if path.endswith(".credit_check") else "")
        for path in now
        if now[path] != before[path]
    ]


_CHANGEABLE_LIMITS = (STALL_TIMEOUT_MS, TICK_INTERVAL_MS)
_ABSENT = "none"


def _values(entry: ReferenceData) -> dict[str, str]:
    """Map each config key of an entry to its value in config syntax.

    A session's password is left out, because it may change with the credentials file.
    """
    key = config_key(entry)
    if isinstance(entry, InstrumentAdded):
        band = entry.options.price_band_bps
        return {
            f"{key}.tick": f'"{price_text(1, entry.units)}"',
            f"{key}.lot": f'"{quantity_text(1, entry.units)}"',
            f"{key}.largest_order": format_quantity(entry.max_order_qty, entry.units),
            f"{key}.price_band": _ABSENT if band is None else f'"{percent_text(band)}"',
            f"{key}.base": f'"{entry.base_asset}"',
            f"{key}.quote": f'"{entry.quote_asset}"',
        }
    if isinstance(entry, ParticipantAdded):
        return {
            f"{key}.user_partition": f'"{entry.user_partition}"',
            f"{key}.credit_check": json.dumps(entry.options.credit_check),
        }
    if isinstance(entry, SessionAdded):
        options = {
            name: _ABSENT if value is None else json.dumps(value)
            for name, value in msgspec.structs.asdict(entry.options).items()
        }
        named = {"participant": json.dumps(entry.participant), "purpose": json.dumps(entry.purpose)}
        return {f"{key}.{name}": value for name, value in (named | options).items()}
    if isinstance(entry, AccountAdded):
        return {f"{key}.participant": f'"{entry.participant}"'}
    return {key: f'"{time_of_day_text(entry.time_of_day)}"' if isinstance(entry, DayEndSet) else str(entry.value)}


def read_entries(venue: Venue, partition: str, payloads: Sequence[bytes]) -> list[ReferenceData]:
    """Decode a `refdata` stream, leaving out removed sessions and the settings that a later record may change.

    Raises ConfigError for a record that this version cannot read.
    """
    entries: list[ReferenceData] = []
    sessions: dict[str, ReferenceData] = {}
    for payload in payloads:
        entry = _decode_entry(venue, partition, payload)
        if isinstance(entry, SessionAdded):
            sessions[entry.session] = entry
        elif isinstance(entry, SessionRemoved):
            sessions.pop(entry.session, None)
        elif isinstance(entry, ReferenceData) and not _is_changeable(entry):
            entries.append(entry)
    return [*entries, *sessions.values()]


def _decode_entry(venue: Venue, partition: str, payload: bytes) -> RefdataRecord:
    entry = decode_reference_data(payload)
    if entry is None:
        # A later version or an unknown writer produced this record, so its effect on trading is unknown.
        raise ConfigError(f"{venue.file}: {partition} holds reference data that this version cannot read")
    return entry


async def publish_reference_data(venue: Venue, data_dir: Path) -> None:
    """Publish the missing reference data to the ledger and every symbol partition, and wait until it is settled.

    All partitions are checked before anything is published. Raises ConfigError if an entry was changed, and
    UnreachableError if the sequencer does not respond.
    """
    async with operator_peer(venue, data_dir) as peer:
        # Open before reading, so that no other writer can append in between.
        for partition in venue.symbol_partitions:
            await peer.open(partition, STREAM)
        recorded = {partition: await peer.read(partition, STREAM) for partition in venue.symbol_partitions}
        missing = missing_records(venue, recorded)
        ledger = await read_ledger_records(venue, peer)
        market = (decode_reference_data(payload) for payloads in recorded.values() for payload in payloads)
        assets = await find_missing_assets(venue, data_dir, ledger, market)
        await publish_ledger_records(peer, [*missing_limits(venue, ledger), *assets])
        await asyncio.gather(
            *(peer.publish(partition, STREAM, [*map(encode, entries)]) for partition, entries in missing.items())
        )
        for partition, entries in missing.items():
            end = peer.end(partition, STREAM)
            log.info("reference data published", partition=partition, records=len(entries), end=end)


def missing_records(venue: Venue, recorded: Mapping[str, Sequence[bytes]]) -> dict[str, list[RefdataRecord]]:
    """Return the records to publish to each `refdata` stream, given its current payloads by partition.

    Raises ConfigError as `missing_entries` does.
    """
    published = {partition: read_entries(venue, partition, payloads) for partition, payloads in recorded.items()}
    return {
        partition: [
            *missing,
            *missing_scopes(venue, partition, recorded[partition]),
            *_missing_schedule(venue, recorded[partition]),
            *_missing_limits(venue, recorded[partition]),
        ]
        for partition, missing in missing_at_start(venue, published).items()
    }


def _missing_schedule(venue: Venue, payloads: Iterable[bytes]) -> list[ResetScheduleSet]:
    """Return the record that sets the configured session reset schedule, unless it is already in force."""
    recorded = [entry.schedule for entry in map(decode_reference_data, payloads) if isinstance(entry, ResetScheduleSet)]
    return [] if ["", *recorded][-1] == venue.session_reset else [ResetScheduleSet(venue.session_reset)]


def _missing_limits(venue: Venue, payloads: Iterable[bytes]) -> list[LimitSet]:
    """Return the records that set the changeable limits, except for values that are already in force."""
    in_force = {TICK_INTERVAL_MS: BASE_TICK_MS}
    in_force |= {entry.name: entry.value for entry in map(decode_reference_data, payloads) if _is_changeable(entry)}
    configured = venue.limits.values
    return [LimitSet(name, configured[name]) for name in _CHANGEABLE_LIMITS if in_force.get(name) != configured[name]]


def _is_changeable(entry: RefdataRecord | None) -> TypeGuard[LimitSet]:
    return isinstance(entry, LimitSet) and entry.name in _CHANGEABLE_LIMITS


def missing_at_start(venue: Venue, published: Mapping[str, Sequence[ReferenceData]]) -> dict[str, list[RefdataRecord]]:
    """Return each symbol partition's missing entries: config entries, and participants of other partitions.

    Raises ConfigError as `missing_entries` does.
    """
    everywhere = [entry for entries in published.values() for entry in entries]
    participants = {config_key(entry): entry for entry in everywhere if isinstance(entry, ParticipantAdded)}
    missing: dict[str, list[RefdataRecord]] = {}
    for partition, entries in published.items():
        existing = {config_key(entry) for entry in entries}
        # Participants added before this partition existed would otherwise get no reports from it.
        elsewhere = [entry for key, entry in participants.items() if key not in existing]
        missing[partition] = [*missing_entries(venue, partition, [*entries, *elsewhere]), *elsewhere]
    return missing
