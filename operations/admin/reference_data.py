"""Reference data before trading: what the config has and the `refdata` streams lack is published; a change is rejected.

An entry that was published stays as it was: orders were judged by it, and a replay judges them again. What the operator
added at run time may be missing in the config, and may be added to it later as it is. Sessions judge no orders: the
config's come and go with it, and one that a command added is the config's own as soon as the config has it.
"""

import asyncio
import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TypeGuard

from exchange.records.codec import encode
from exchange.records.trading.reference_data import (
    CONFIG,
    STALL_TIMEOUT_MS,
    STREAM,
    AccountAdded,
    DayEndSet,
    DropCopyScopeSet,
    InstrumentAdded,
    LimitSet,
    ParticipantAdded,
    ResetScheduleSet,
    SessionAdded,
    SessionRemoved,
    account_added,
    day_end_set,
    instrument_added,
    limit_set,
    participant_added,
    reset_schedule_set,
    session_added,
    session_removed,
)
from exchange.symbol_partition.reference_data import Changeable, ReferenceData, decode_reference_data
from exchange.telemetry.log import logger
from operations.admin.operator_peer import operator_peer
from operations.config.drop_copy_scopes import missing_scopes
from operations.config.limits import REMEMBERED_ORDERS
from operations.config.tables import percent_text, time_of_day_text
from operations.config.venue import Venue
from operations.errors import ConfigError
from operations.history.record_text import price_text, quantity_text

log = logger()

News = ReferenceData | Changeable
"""What a `refdata` stream may be told."""


def configured_entries(venue: Venue, partition: str) -> list[ReferenceData]:
    """What the config says that the `refdata` stream of a symbol partition should hold, in publishing order."""
    limits = [limit_set(REMEMBERED_ORDERS, venue.limits[REMEMBERED_ORDERS])]
    day_ends = [] if venue.day_end is None else [day_end_set(venue.day_end)]
    instruments = [
        instrument_added(instrument.symbol, instrument.units, instrument.largest_order, instrument.band)
        for instrument in venue.instruments
        if instrument.partition == partition
    ]
    participants = [participant_added(entry.name, entry.user_partition) for entry in venue.participants]
    accounts = [account_added(entry.name, entry.participant) for entry in venue.accounts]
    return [*limits, *day_ends, *instruments, *participants, *accounts]


def configured_sessions(venue: Venue, partition: str) -> list[ReferenceData]:
    """The config's sessions whose home is a symbol partition, as a command would have added them.

    Gateways are told them by the config, which keeps their passwords out of the log.
    """
    return [
        session_added(
            entry.comp_id, entry.participant, entry.purpose, venue.password_hashes[entry.comp_id], CONFIG, "",
            entry.options,
        )
        for entry in venue.sessions
        if entry.home_partition == partition
    ]  # fmt: skip


def missing_entries(venue: Venue, partition: str, published: Iterable[ReferenceData]) -> list[News]:
    """What the config has and is not among the `published` entries. ConfigError when one differs.

    A session that a command added is removed, so that it has the config's password and no other.
    """
    entries = configured_entries(venue, partition) + configured_sessions(venue, partition)
    configured = {key_of(entry): entry for entry in entries}
    held = {key_of(entry): entry for entry in published}
    faults = [fault for entry in held.values() for fault in _faults(venue, partition, configured, entry)]
    if faults:
        raise ConfigError(f"{venue.file}: {fault}" for fault in faults)
    sessions = [entry for key, entry in held.items() if isinstance(entry, SessionAdded) and key in configured]
    return [
        *(entry for key, entry in configured.items() if key not in held and not isinstance(entry, SessionAdded)),
        *(session_removed(entry.session, CONFIG, "") for entry in sessions),
    ]


def _faults(venue: Venue, partition: str, configured: Mapping[str, ReferenceData], entry: ReferenceData) -> list[str]:
    """What is wrong with the config, now that `entry` was published in `partition`."""
    key = key_of(entry)
    if key in configured:
        return _differences(configured[key], entry)
    homes = {f"instrument[{i.symbol}]": ("partition", i.partition) for i in venue.instruments}
    homes |= {f"session[{s.comp_id}]": ("home_partition", s.home_partition) for s in venue.sessions}
    if key in homes:
        name, home = homes[key]
        return [f'{key}.{name}: changed to "{home}"; allowed: as published, "{partition}"']
    if venue.echoes and isinstance(entry, InstrumentAdded):
        # Whoever connects would be sent what participants are owed.
        return [f"{key}: has been traded here; allowed with --echo: a data directory of its own"]
    if entry.who == CONFIG:
        return [f"{key}: missing; allowed: what {partition} was told, {entry_text(entry)}"]
    if isinstance(entry, ParticipantAdded) and entry.user_partition not in venue.partitions:
        return [f"partition.{entry.user_partition}: missing; allowed: to keep it, as {key} is told there"]
    return []


def key_of(entry: News) -> str:
    """The config's own name for an entry: `instrument[ALFA]`, `participant[ACME]`, `limits.remembered_orders`."""
    if isinstance(entry, InstrumentAdded):
        return f"instrument[{entry.symbol}]"
    if isinstance(entry, ParticipantAdded):
        return f"participant[{entry.participant}]"
    if isinstance(entry, SessionAdded | SessionRemoved | DropCopyScopeSet):
        return f"session[{entry.session}]"
    if isinstance(entry, ResetScheduleSet):
        return f'venue.session_reset = "{entry.schedule}"'
    if isinstance(entry, AccountAdded):
        return f"account[{entry.account}]"
    return "venue.day_end" if isinstance(entry, DayEndSet) else f"limits.{entry.name}"


def entry_text(entry: ReferenceData) -> str:
    """The values of an entry in the config's own words."""
    values = {path.rpartition(".")[2]: value for path, value in _values(entry).items()}
    return ", ".join(f"{name} = {value}" for name, value in values.items() if value != _ABSENT)


def _differences(configured: ReferenceData, published: ReferenceData) -> list[str]:
    now, before = _values(configured), _values(published)
    return [
        f"{path}: changed to {now[path]}; allowed: as published, {before[path]}"
        for path in now
        if now[path] != before[path]
    ]


_ABSENT = "none"


def _values(entry: ReferenceData) -> dict[str, str]:
    """The path of every key that made the entry, and its value as the config writes it.

    A session's password is not among them: it may change with the credentials file.
    """
    key = key_of(entry)
    if isinstance(entry, InstrumentAdded):
        return {
            f"{key}.tick": f'"{price_text(1, entry.units)}"',
            f"{key}.lot": f'"{quantity_text(1, entry.units)}"',
            f"{key}.largest_order": str(entry.largest_order),
            f"{key}.price_band": _ABSENT if entry.price_band is None else f'"{percent_text(entry.price_band)}"',
        }
    if isinstance(entry, ParticipantAdded):
        return {f"{key}.user_partition": f'"{entry.user_partition}"'}
    if isinstance(entry, SessionAdded):
        options = {
            name: _ABSENT if value is None else json.dumps(value) for name, value in entry.options._asdict().items()
        }
        named = {"participant": json.dumps(entry.participant), "purpose": json.dumps(entry.purpose)}
        return {f"{key}.{name}": value for name, value in (named | options).items()}
    if isinstance(entry, AccountAdded):
        return {f"{key}.participant": f'"{entry.participant}"'}
    return {key: f'"{time_of_day_text(entry.time_of_day)}"' if isinstance(entry, DayEndSet) else str(entry.value)}


def read_entries(venue: Venue, partition: str, payloads: Sequence[bytes]) -> list[ReferenceData]:
    """The entries of a `refdata` stream except removed sessions and the settings that a later record may change.

    ConfigError when one is of a later version.
    """
    entries: list[ReferenceData] = []
    sessions: dict[str, ReferenceData] = {}
    for payload in payloads:
        entry = _entry(venue, partition, payload)
        if isinstance(entry, SessionAdded):
            sessions[entry.session] = entry
        elif isinstance(entry, SessionRemoved):
            sessions.pop(entry.session, None)
        elif not isinstance(entry, DropCopyScopeSet | ResetScheduleSet) and not _is_stall_timeout(entry):
            entries.append(entry)
    return [*entries, *sessions.values()]


def _entry(venue: Venue, partition: str, payload: bytes) -> News:
    entry = decode_reference_data(payload)
    if entry is None:
        # Written by a later version, or by nobody we know: what it means for trading cannot be judged here.
        raise ConfigError(f"{venue.file}: {partition} holds reference data that this version cannot read")
    return entry


async def publish_reference_data(venue: Venue, data_dir: Path) -> None:
    """Publish what every symbol partition lacks, and wait until it is settled.

    Everything is compared before anything is published. Raises ConfigError when an entry was changed,
    UnreachableError when the sequencer does not answer.
    """
    async with operator_peer(venue, data_dir) as peer:
        # Opened before they are read: as long as they are open nobody else can write to them.
        for partition in venue.symbol_partitions:
            await peer.open(partition, STREAM)
        told = {partition: await peer.read(partition, STREAM) for partition in venue.symbol_partitions}
        missing = missing_records(venue, told)
        await asyncio.gather(
            *(peer.publish(partition, STREAM, [*map(encode, entries)]) for partition, entries in missing.items())
        )
        for partition, entries in missing.items():
            end = peer.end(partition, STREAM)
            log.info("reference data published", partition=partition, records=len(entries), end=end)


def missing_records(venue: Venue, told: Mapping[str, Sequence[bytes]]) -> dict[str, list[News]]:
    """What the `refdata` streams, whose payloads these are, lack of the config.

    ConfigError as for `missing_entries`.
    """
    published = {partition: read_entries(venue, partition, payloads) for partition, payloads in told.items()}
    return {
        partition: [
            *missing,
            *missing_scopes(venue, partition, told[partition]),
            *_schedule(venue, told[partition]),
            *_missing_stall_timeout(venue, told[partition]),
        ]
        for partition, missing in missing_at_start(venue, published).items()
    }


def _schedule(venue: Venue, payloads: Iterable[bytes]) -> list[ResetScheduleSet]:
    """When sessions are reset, if a `refdata` stream was last told otherwise."""
    told = [entry.schedule for entry in map(decode_reference_data, payloads) if isinstance(entry, ResetScheduleSet)]
    return [] if ["", *told][-1] == venue.session_reset else [reset_schedule_set(venue.session_reset)]


def _missing_stall_timeout(venue: Venue, payloads: Iterable[bytes]) -> list[LimitSet]:
    """Return the record that sets the configured stall timeout, unless that value is already in force."""
    configured = venue.limits[STALL_TIMEOUT_MS]
    published = [entry.value for entry in map(decode_reference_data, payloads) if _is_stall_timeout(entry)]
    return [] if published[-1:] == [configured] else [limit_set(STALL_TIMEOUT_MS, configured)]


def _is_stall_timeout(entry: News | None) -> TypeGuard[LimitSet]:
    return isinstance(entry, LimitSet) and entry.name == STALL_TIMEOUT_MS


def missing_at_start(venue: Venue, published: Mapping[str, Sequence[ReferenceData]]) -> dict[str, list[News]]:
    """What each symbol partition lacks of the config, and of the participants that any other partition knows.

    ConfigError as for `missing_entries`.
    """
    everywhere = [entry for entries in published.values() for entry in entries]
    participants = {key_of(entry): entry for entry in everywhere if isinstance(entry, ParticipantAdded)}
    missing: dict[str, list[News]] = {}
    for partition, entries in published.items():
        held = {key_of(entry) for entry in entries}
        # Told before this partition was there: a participant that it does not know gets no answers from it.
        elsewhere = [entry for key, entry in participants.items() if key not in held]
        missing[partition] = [*missing_entries(venue, partition, [*entries, *elsewhere]), *elsewhere]
    return missing
