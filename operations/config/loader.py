"""The venue's config: two TOML files, validated whole before anything starts.

`load_venue` returns a Venue or raises ConfigError, whose lines each name the file, the key and what is allowed. A key
that nothing reads is rejected: a misspelled one would otherwise leave its default in force.
"""

import re
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

import argon2
from pydantic import ValidationError

from exchange.hosting.process_config import Role
from exchange.records.partitions import VENUE_PARTITIONS
from exchange.streams.tls import TlsEntry, server_context
from exchange.symbol_partition.projection import kind_of_projection
from exchange.telemetry.reasons import reason_of, system_reason_of
from operations.config.checks import (
    check_durability,
    check_echoing,
    check_limits,
    check_names,
    check_plain_tcp,
    check_projected_scopes,
    check_projections,
    check_roles,
    check_session_reset,
    check_streams_tls,
)
from operations.config.limits import DEFAULTS
from operations.config.tables import (
    AccountTable,
    CredentialsTables,
    DurabilityTable,
    InstrumentTable,
    ParticipantTable,
    PartitionTable,
    ProcessTable,
    ProjectionTable,
    SessionTable,
    Table,
    TlsTable,
    VenueTable,
    shown,
)
from operations.config.venue import (
    AUDITOR,
    DECODER_KINDS,
    FAMILIES,
    MEMBERS_OF_A_PAIR,
    PORT_KEYS,
    PROJECTION,
    Process,
    Venue,
    family_of,
)
from operations.errors import ConfigError, ConfigFaults

RESERVED_PROCESS_NAMES = ("node", "observer", "operator")
_PROCESS_NAME = re.compile(r"[a-z][a-z0-9-]{0,31}")


def load_venue(file: Path, port_base: int | None = None, host: str | None = None, plain_tcp: bool = True) -> Venue:
    """The venue of `file` and its credentials file, with every port moved from its `port_base` to the one given.

    `host` replaces the address that ports listen on. Whoever opens them says whether that may be any without TLS:
    `plain_tcp`. Raises ConfigError.
    """
    text = _parse(file)
    faults = ConfigFaults(file)
    venue = _read_tables(text, faults)
    faults.raise_if_any()
    assert venue is not None  # a table that could not be read is a fault
    venue = replace(venue, host=host or venue.host)
    check_plain_tcp(venue, plain_tcp or text["venue"].get("plain_tcp", False), faults)
    check_names(venue, faults)
    check_projected_scopes(venue, faults)
    check_roles(venue, faults)
    check_durability(venue, faults)
    check_limits(venue, faults)
    check_session_reset(venue, faults)
    check_streams_tls(venue, faults)
    check_echoing(venue, faults)
    credentials = text["venue"].get("credentials")
    if not credentials and not venue.echoes:
        faults.add("venue.credentials", f"missing; allowed: {VenueTable.model_fields['credentials'].description}")
    faults.raise_if_any()
    venue = _with_credentials(venue, file.parent / credentials if credentials else None)
    return _moved(_with_own_partitions(venue), port_base)


def _with_own_partitions(venue: Venue) -> Venue:
    home = PartitionTable(home=venue.of_family("sequencer")[0].name)
    own = {name: home for name in VENUE_PARTITIONS if name not in venue.partitions}
    return replace(venue, partitions={**venue.partitions, **own})


def _parse(file: Path) -> dict[str, Any]:
    try:
        return tomllib.loads(file.read_text())
    except OSError as error:
        raise ConfigError([f"{file}: {system_reason_of(error).lower()}; allowed: a readable file"]) from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise ConfigError([f"{file}: not TOML: {reason_of(error)}"]) from error


_TABLES = (
    "venue", "durability", "limits", "partition", "process", "instrument", "participant", "account", "session",
    "projection", "tls",
)  # fmt: skip
_Model = TypeVar("_Model", bound=Table)


def _read_tables(text: Mapping[str, Any], faults: ConfigFaults) -> Venue | None:
    for key in text:
        if key not in _TABLES:
            faults.add(key, f"no such table; allowed: {', '.join(_TABLES)}")
    venue = read_table(VenueTable, text.get("venue", {}), "venue", faults)
    durability = read_table(DurabilityTable, text.get("durability", {}), "durability", faults)
    tls = _read_tls(text["tls"], faults) if "tls" in text else None
    partitions = _read_named(PartitionTable, text, "partition", faults)
    processes = _read_named(ProcessTable, text, "process", faults)
    instruments = _read_array(InstrumentTable, text, "instrument", "symbol", faults)
    participants = _read_array(ParticipantTable, text, "participant", "name", faults)
    accounts = _read_array(AccountTable, text, "account", "name", faults)
    sessions = _read_array(SessionTable, text, "session", "comp_id", faults)
    limits = _read_limits(text.get("limits", {}), faults)
    projections = _read_named(ProjectionTable, text, "projection", faults) if "projection" in text else {}
    check_projections(projections, faults)
    parsed = {name: _parse_process(name, table, projections, faults) for name, table in processes.items()}
    if venue is None or durability is None or faults.lines:
        return None
    owners = (
        {account.name: account.participant for account in accounts},
        {it.comp_id: it.participant for it in sessions},
    )
    return Venue(
        file=Path(faults.file),
        name=venue.name,
        comp_id=venue.comp_id,
        host=venue.host,
        port_base=venue.port_base,
        day_end=venue.day_end_s,
        partitions=partitions,
        processes={name: process for name, process in parsed.items() if process is not None},
        instruments=instruments,
        participants=participants,
        sessions=sessions,
        settle_level=durability.settle_level,
        history=durability.history,
        limits=limits,
        password_hashes={},
        secrets={},
        projections={name: table.entry(*owners) for name, table in projections.items()},
        accounts=accounts,
        session_reset=venue.session_reset,
        tls=tls,
    )


def _read_tls(text: object, faults: ConfigFaults) -> TlsEntry | None:
    """The files are tried here: a gateway that could not read them would fail again and again."""
    table = read_table(TlsTable, text, "tls", faults)
    if table is None:
        return None
    directory = Path(faults.file).parent.resolve()
    files = {key: str(directory / name) for key, name in table.model_dump(exclude_none=True).items()}
    entry = TlsEntry(**files)
    try:
        server_context(entry)
        server_context(replace(entry, client_authorities=entry.operator_authorities))
    except OSError as error:
        faults.add("tls", f"{system_reason_of(error)}; allowed: PEM files, and the key of the certificate")
    return entry


def read_table(model: type[_Model], table: object, key: str, faults: ConfigFaults) -> _Model | None:
    """One table, or None with a fault for each key that is not as `model` says."""
    if not isinstance(table, dict):
        faults.add(key, f"not a table; allowed: [{key}]")
        return None
    try:
        return model.model_validate(table)
    except ValidationError as error:
        for fault in error.errors():
            field = str(fault["loc"][0])
            faults.add(f"{key}.{field}", _describe(model, field, fault["type"], fault["input"]))
        return None


def _describe(model: type[Table], field: str, fault: str, value: object) -> str:
    if fault == "extra_forbidden":
        return f"no such key; allowed: {', '.join(model.model_fields)}"
    allowed = model.model_fields[field].description
    what = "missing" if fault == "missing" else f"{shown(value)} is not allowed"
    return f"{what}; allowed: {allowed}"


def _read_named(model: type[_Model], text: Mapping[str, Any], key: str, faults: ConfigFaults) -> dict[str, _Model]:
    tables = text.get(key)
    if not isinstance(tables, dict) or not tables:
        faults.add(key, f"missing; allowed: at least one [{key}.NAME]")
        return {}
    read = {name: read_table(model, table, f"{key}.{name}", faults) for name, table in tables.items()}
    return {name: table for name, table in read.items() if table is not None}


def _read_array(
    model: type[_Model], text: Mapping[str, Any], key: str, naming: str, faults: ConfigFaults
) -> tuple[_Model, ...]:
    tables = text.get(key, [])
    if not isinstance(tables, list):
        faults.add(key, f"not an array of tables; allowed: [[{key}]]")
        return ()
    read = []
    for number, table in enumerate(tables, 1):
        name = table.get(naming, number) if isinstance(table, dict) else number
        read.append(read_table(model, table, f"{key}[{name}]", faults))
    return tuple(table for table in read if table is not None)


def _read_limits(table: object, faults: ConfigFaults) -> dict[str, int]:
    if not isinstance(table, dict):
        faults.add("limits", "not a table; allowed: [limits]")
        return {}
    for key, value in table.items():
        if key not in DEFAULTS:
            faults.add(f"limits.{key}", f"no such key; allowed: {', '.join(DEFAULTS)}")
        elif type(value) is not int or not 1 <= value < 2**53:
            faults.add(f"limits.{key}", f"{shown(value)} is not allowed; allowed: a whole number from 1")
    return DEFAULTS | {key: value for key, value in table.items() if key in DEFAULTS}


def _parse_process(
    name: str, table: ProcessTable, projections: Mapping[str, ProjectionTable], faults: ConfigFaults
) -> Process | None:
    key = f"process.{name}"
    if not _PROCESS_NAME.fullmatch(name) or name in RESERVED_PROCESS_NAMES:
        faults.add(key, f"no such name; allowed: 1 to 32 of a-z 0-9 -, none of {', '.join(RESERVED_PROCESS_NAMES)}")
    roles = []
    for text in table.runs:
        role = _parse_role(text, projections)
        if role is None:
            kinds = (
                "sequencer, committer, gateway, monitor, auditor:P, or matcher:P:T, partitioner:P:T, clock:P:T, "
                "projection:NAME:T"
            )
            faults.add(f"{key}.runs", f"{shown(text)} is no role; allowed: {kinds} with T = a or b")
        else:
            roles.append(role)
    families = sorted({family_of(role.kind) for role in roles})
    if len(families) > 1:
        faults.add(f"{key}.runs", f"{' and '.join(families)} in one process; allowed: roles of one family")
    if len(families) != 1:
        return None
    for port_key, owner in PORT_KEYS.items():
        if getattr(table, port_key) is not None and families[0] != owner:
            faults.add(f"{key}.{port_key}", f"nothing reads it; allowed: in a process that runs {owner}")
    if table.directory is None and families[0] == "committer":
        faults.add(f"{key}.directory", f"missing; allowed: {ProcessTable.model_fields['directory'].description}")
    for committer_key in ("directory", "copies"):
        if getattr(table, committer_key) is not None and families[0] != "committer":
            faults.add(f"{key}.{committer_key}", "nothing reads it; allowed: in a process that runs committer")
    return Process(
        name, families[0], tuple(roles), table.order_entry_port, table.http_port, table.streams_port,
        table.reach_sequencer, table.directory, table.drop_copy_port,
        table.copies,
    )  # fmt: skip


def _parse_role(text: str, projections: Mapping[str, ProjectionTable]) -> Role | None:
    """A projection's role is that of a decoder of its own kind, on the partition that it reads."""
    try:
        role = Role.parse(text)
    except ValueError:
        return None
    if role.kind == PROJECTION:
        table = projections.get(str(role.partition))
        if table is None or role.tag not in MEMBERS_OF_A_PAIR:
            return None
        return Role(kind_of_projection(str(role.partition)), table.partition, role.tag)
    if role.kind not in FAMILIES or (role.tag is not None) != (role.kind in DECODER_KINDS):
        return None
    if (role.partition is not None) != (role.kind in (*DECODER_KINDS, AUDITOR)):
        return None
    return role if role.tag is None or role.tag in MEMBERS_OF_A_PAIR else None


def _with_credentials(venue: Venue, file: Path | None) -> Venue:
    faults = ConfigFaults(file or venue.file)
    text = {} if file is None else _parse(file)
    credentials = CredentialsTables(passwords={})
    for key, value in text.items():
        if key not in CredentialsTables.model_fields:
            faults.add(key, f"no such table; allowed: {', '.join(CredentialsTables.model_fields)}")
        elif not isinstance(value, dict) or not all(isinstance(item, str) for item in value.values()):
            faults.add(key, f"not allowed; allowed: {CredentialsTables.model_fields[key].description}")
        else:
            credentials = credentials.model_copy(update={key: value})
    sessions = [] if venue.echoes else [session.comp_id for session in venue.sessions]
    listeners = [process.name for process in venue.of_family("sequencer") if process.streams_port is not None]
    _check_owners("passwords", credentials.passwords, sessions, "a session", faults)
    _check_owners("secrets", credentials.secrets, listeners, "a process with a streams_port", faults)
    for name, text_hash in credentials.passwords.items():
        if not _is_argon2(text_hash):
            faults.add(f"passwords.{name}", "not an argon2 hash; allowed: what ordinal hash-password prints")
    for name, secret in credentials.secrets.items():
        if len(secret) < 32:
            faults.add(f"secrets.{name}", f"{len(secret)} characters; allowed: 32 or more")
    faults.raise_if_any()
    # No password has an empty hash.
    hashes = {session.comp_id: "" for session in venue.sessions} | credentials.passwords
    return replace(venue, password_hashes=hashes, secrets=dict(credentials.secrets))


def _check_owners(
    table: str, entries: Mapping[str, str], owners: Iterable[str], what: str, faults: ConfigFaults
) -> None:
    expected = list(owners)
    for name in entries:
        if name not in expected:
            faults.add(f"{table}.{name}", f"nothing reads it; allowed: the name of {what}")
    for name in expected:
        if name not in entries:
            faults.add(f"{table}.{name}", f"missing; allowed: {CredentialsTables.model_fields[table].description}")


def _is_argon2(text: str) -> bool:
    try:
        argon2.extract_parameters(text)
    except argon2.exceptions.InvalidHashError:
        return False
    return True


def _moved(venue: Venue, port_base: int | None) -> Venue:
    base = venue.port_base if port_base is None else port_base
    faults = ConfigFaults(venue.file)
    processes = {}
    for name, process in venue.processes.items():
        ports: dict[str, int | None] = {}
        for key in PORT_KEYS:
            configured = getattr(process, key)
            ports[key] = None if configured is None else configured - venue.port_base + base
            if configured is not None and not 1 <= configured - venue.port_base + base <= 65535:
                faults.add(f"process.{name}.{key}", f"{ports[key]} with --port-base {base}; allowed: 1 to 65535")
        processes[name] = replace(process, **ports)  # type: ignore[arg-type]  # the keys are fields by PORT_KEYS
    faults.raise_if_any()
    return replace(venue, processes=processes, port_base=base)
