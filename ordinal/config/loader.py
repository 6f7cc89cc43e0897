"""Loads the venue and credentials TOML files, and validates them before anything starts.

`load_venue` returns a Venue or raises ConfigError, in which each line names the file, the key and the allowed values.
Unused keys are rejected, because a misspelled key would otherwise silently leave the default in force. The files may
name entities that only the venue's log has, so such names are checked by `check_self_contained` at the first start.
"""

import os
import re
import stat
import tomllib
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from msgspec import structs

from exchange.hosting.decoders import DECODERS
from exchange.hosting.process_config import AUDITOR, CLOCK, INDEXER, Role, list_services, name_indexer
from exchange.records.partitions import VENUE_PARTITIONS
from exchange.records.platform.projection import kind_of_projection
from exchange.records.tables import InvalidKeysError, Table, format_value, list_keys, read_table
from exchange.records.trading.entities import (
    Account,
    Asset,
    Calendar,
    Instrument,
    InstrumentDefaults,
    Participant,
    Session,
    TradingHours,
)
from exchange.reference.venue_state import VenueState
from exchange.runtime.certificate_trust import create_verifying_context
from exchange.runtime.files import advise_private_mode, path_exists
from exchange.runtime.reasons import reason_of, system_reason_of
from exchange.streams.address import JETSTREAM
from exchange.streams.tls import TlsEntry, server_context
from gateway.sessions.credentials import find_hash_problem
from ordinal.config.checks import (
    check_bot_names,
    check_bots,
    check_durability,
    check_names,
    check_plain_tcp,
    check_projections,
    check_roles,
    check_streams_tls,
)
from ordinal.config.cluster import check_cluster, check_cluster_tls, check_engine_keys
from ordinal.config.entity_checks import add_participant_defaults, check_entities
from ordinal.config.errors import ConfigErrors
from ordinal.config.instrument_defaults import complete_instruments
from ordinal.config.layouts import add_layout, add_second_disk
from ordinal.config.limits import check_limits, read_limits
from ordinal.config.location import CONFIG_VARIABLE, DEFAULT_CONFIG
from ordinal.config.ports import PORTS
from ordinal.config.proxy import ProxySettings, read_proxy_keys
from ordinal.config.tables import (
    CREDENTIALS_TABLES,
    BotInstrumentTable,
    BotsTable,
    DurabilityTable,
    JetStreamTable,
    NodeTable,
    PartitionTable,
    ProcessSettings,
    ProcessTable,
    ProjectionTable,
    TlsTable,
    VenueTable,
)
from ordinal.config.token_tables import read_tokens
from ordinal.config.venue import BOTS, PROJECTION, REPLICA_TAGS, SERVICE_KINDS, Process, Venue
from ordinal.config_paths import AmbiguousPathError, Placement, locate, place_relative
from ordinal.errors import ConfigError

RESERVED_PROCESS_NAMES = ("node", "observer", "operator", BOTS)
JETSTREAM_FILES = ("authorities", "certificate", "key")
"""The keys of `[jetstream]` that name a file."""
_PAIR_KINDS = (*(spec.kind for spec in DECODERS), CLOCK)
_PROCESS_NAME = re.compile(r"[a-z][a-z0-9-]{0,31}")


def load_venue(
    file: Path,
    port_base: int | None = None,
    host: str | None = None,
    plain_tcp: bool = True,
    is_backup: bool = False,
    proxy: ProxySettings | None = None,
) -> Venue:
    """Load a config and its credentials file. Raise ConfigError if either is invalid.

    - `port_base` shifts every port, and `host` overrides the listen address.
    - `plain_tcp` allows a non-loopback address without TLS. Callers that open ports must pass it explicitly.
    - With `is_backup`, the credentials file is next to the config, and `jetstream.authorities` need not exist.
    - Any values that are set in `proxy` override the config's.
    """
    text = parse_toml(file)
    if proxy is not None and isinstance(settings := text.setdefault("venue", {}), dict):
        settings.update({key: value for key, value in proxy._asdict().items() if value})
    errors = ConfigErrors(file)
    text = add_second_disk(add_layout(text, errors), errors)
    venue = _read_tables(text, errors, is_backup)
    errors.raise_if_any()
    assert venue is not None  # an invalid table would have raised above
    check_engine_keys(text, errors)
    errors.raise_if_any()
    venue = replace(venue, host=host or venue.host)
    settings = text.get("venue", {})
    plain_tcp = plain_tcp or settings.get("plain_tcp", False)
    check_plain_tcp(venue, plain_tcp, errors)
    check_cluster_tls(venue, plain_tcp, errors)
    check_cluster(venue, errors)
    check_names(venue, errors)
    errors.extend(check_entities(VenueState(), venue.entities, venue.facts, is_partial=True))
    check_bots(venue, errors)
    check_roles(venue, errors)
    check_durability(venue, errors)
    check_limits(venue.limits, errors)
    credentials = _find_credentials(venue, settings, errors)
    if credentials is not None and is_backup:
        credentials = file.with_name(credentials.name)
    elif credentials is not None:
        check_not_world_writable(credentials, errors)
    errors.raise_if_any()
    return _shift_ports(_with_system_partitions(_with_credentials(venue, credentials)), port_base)


def check_self_contained(venue: Venue) -> None:
    """Raise ConfigError if the files name an entity that the config does not define.

    This applies to a new venue, whose log has no entities yet.
    """
    errors = ConfigErrors(venue.file)
    errors.extend(check_entities(VenueState(), venue.entities, venue.facts))
    if venue.bots is not None:
        errors.extend(check_bot_names(venue.bots, venue.bot_instruments, venue.entities))
    errors.raise_if_any()
    errors = ConfigErrors(venue.credentials_file or venue.file)
    # Check only for unused passwords here. The planner reports the sessions that lack one.
    sessions = [session.comp_id for session in venue.sessions if session.comp_id in venue.password_hashes]
    _check_owners("passwords", venue.password_hashes, sessions, "a session", errors)
    errors.raise_if_any()


def default_credentials_file(config: Path) -> Path:
    """Return the credentials file of a config that names none: `venue.credentials.toml` for `venue.toml`."""
    return config.with_name(f"{config.stem}.credentials.toml")


def locate_credentials(config: Path, settings: Mapping[str, Any]) -> Path:
    """Return the credentials file of a config with these `[venue]` settings. It need not exist. Raises ConfigError."""
    named = settings.get("credentials")
    place: Placement = (lambda file: file.parent / str(named)) if named else default_credentials_file
    return _locate(config, "venue.credentials", place)


def _locate(config: Path, key: str, place: Placement) -> Path:
    try:
        return locate(config, place)
    except AmbiguousPathError as error:
        raise ConfigError(f"{config}: {key}: {error}") from error


def _find_credentials(venue: Venue, settings: Mapping[str, Any], errors: ConfigErrors) -> Path | None:
    """Return the path of the credentials file, or None if there is none. Record an error if the venue needs one."""
    file = locate_credentials(venue.file, settings)
    if settings.get("credentials") or os.path.lexists(file):
        return file
    if venue.jetstream or venue.sessions:
        remedy = 'create it with a [passwords] table of SESSION = "HASH" lines (ordinal hash-password makes a hash)'
        errors.add("venue.credentials", f"missing, and there is no {file.name}; {remedy}")
    return None


def check_not_world_writable(credentials: Path, errors: ConfigErrors) -> None:
    """Record an error if any user could change the credentials file."""
    with suppress(OSError):  # reported when the file is read
        if (mode := stat.S_IMODE(credentials.stat().st_mode)) & stat.S_IWOTH:
            remedy = advise_private_mode(credentials)
            if mode == 0o777:  # a file system without Unix permissions shows this mode for every file
                remedy += ", or if that has no effect, move it to a local disk (in WSL, not under /mnt)"
            errors.add("venue.credentials", f"the file is world-writable (mode {mode:04o}); {remedy}")


def _with_system_partitions(venue: Venue) -> Venue:
    if venue.jetstream is not None:
        names = (*venue.partitions, *VENUE_PARTITIONS)
        return replace(venue, partitions=dict.fromkeys(names, PartitionTable(home=JETSTREAM)))
    home = PartitionTable(home=venue.processes_running("sequencer")[0].name)
    own = {name: home for name in VENUE_PARTITIONS if name not in venue.partitions}
    return replace(venue, partitions={**venue.partitions, **own})


_CHECKOUT_DEMO = Path("config/demo.toml")


def parse_toml(file: Path) -> dict[str, Any]:
    """Return the tables of a file. Raise ConfigError if it is unreadable or not TOML."""
    try:
        return tomllib.loads(file.read_text())
    except OSError as error:
        remedy = "allowed: a readable file"
        if file == DEFAULT_CONFIG and isinstance(error, FileNotFoundError):
            remedy = f"give the venue's config as CONFIG, set {CONFIG_VARIABLE}, or create a venue with ordinal init"
            if path_exists(_CHECKOUT_DEMO):
                remedy += f"; the config of `make run` is {_CHECKOUT_DEMO}"
        raise ConfigError([f"{file}: {system_reason_of(error).lower()}; {remedy}"]) from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise ConfigError([f"{file}: not TOML: {reason_of(error)}"]) from error


TABLES = (
    "venue",
    "durability",
    "limits",
    "partition",
    "process",
    "instrument",
    "participant",
    "account",
    "session",
    "projection",
    "tls",
    "asset",
    "bots",
    "jetstream",
    "node",
    "schedule",
    "instrument_defaults",
)


def _read_tables(text: Mapping[str, Any], errors: ConfigErrors, is_backup: bool) -> Venue | None:
    for key in text:
        if key not in TABLES:
            errors.add(key, f"no such table; allowed: {', '.join(TABLES)}")
    venue = _read_table(VenueTable, text.get("venue", {}), "venue", errors)
    durability = _read_table(DurabilityTable, text.get("durability", {}), "durability", errors)
    tls = _read_tls(text["tls"], errors) if "tls" in text else None
    schedule = _read_table(TradingHours, text["schedule"], "schedule", errors) if "schedule" in text else None
    partitions = _read_named(PartitionTable, text, "partition", errors)
    processes = _read_named(ProcessTable, text, "process", errors)
    instruments = _read_array(Instrument, text, "instrument", "symbol", errors)
    defaults = _read_instrument_defaults(text, instruments, errors)
    assets = _read_array(Asset, text, "asset", "name", errors)
    participants = _read_array(Participant, apply_venue_defaults(text), "participant", "name", errors)
    accounts = _read_array(Account, text, "account", "name", errors)
    sessions = _read_array(Session, text, "session", "comp_id", errors)
    bots, bot_instruments = _read_bots(text["bots"], errors) if "bots" in text else (None, ())
    limits = read_limits(text.get("limits", {}), errors)
    projections = _read_named(ProjectionTable, text, "projection", errors) if "projection" in text else {}
    check_projections(projections, errors)
    parsed = {name: _parse_process(name, table, projections, errors) for name, table in processes.items()}
    clustered = venue is not None and venue.engine == JETSTREAM
    jetstream = _read_jetstream(text.get(JETSTREAM, {}), errors, is_backup) if clustered else None
    nodes = _read_named(NodeTable, text, "node", errors) if clustered else {}
    if venue is None or durability is None or errors.lines:
        return None
    days = {key: text["venue"][key] for key in list_keys(Calendar) if key in text.get("venue", {})}
    calendar = structs.replace(read_table(Calendar, days), schedule=schedule)
    indexers = [Process(name_indexer(node), (Role(INDEXER),), {}, "unix", node=node) for node in nodes]
    proxy = read_proxy_keys(venue.public_url, venue.trusted_proxies, errors)
    read = Venue(
        file=Path(errors.file),
        name=venue.name,
        id=venue.id,
        needs_permit=bool(venue.id) or not venue.trial,
        trial=venue.trial,
        comp_id=venue.comp_id,
        host="" if clustered else venue.host,
        port_base=venue.port_base,
        calendar=calendar,
        partitions=partitions,
        processes={process.name: process for process in (*indexers, *parsed.values()) if process is not None},
        instruments=instruments,
        participants=participants,
        sessions=sessions,
        settle_level=durability.settle_level,
        history=durability.history,
        limits=limits,
        password_hashes={},
        secrets={},
        projections={name: table.entry for name, table in projections.items()},
        accounts=accounts,
        accept_clock=venue.accept_clock,
        message_log=venue.message_log,
        require_credit_check=bool(venue.require_credit_check),
        self_trade_prevention=venue.self_trade_prevention,
        instrument_defaults=defaults,
        tls=tls,
        assets=assets,
        http_hosts=venue.http_hosts,
        cors_origins=venue.cors_origins,
        public_host=venue.public_host,
        public_url=proxy.public_url,
        trusted_proxies=proxy.trusted_proxies,
        bots=bots,
        bot_instruments=bot_instruments,
        jetstream=jetstream,
        nodes=nodes,
    )
    return read if venue.require_credit_check else _add_credit_default(read, text, venue.require_credit_check is None)


def _add_credit_default(venue: Venue, text: Mapping[str, Any], is_wanted: bool) -> Venue:
    """Turn the credit check on for the participants that omit the key, if that `is_wanted` and the venue can check."""
    unstated = frozenset(it["name"] for it in text.get("participant", ()) if "credit_check" not in it)
    venue = replace(venue, unstated_checks=unstated)
    if not (is_wanted and venue.supports_credit):
        return venue
    checked = (structs.replace(it, credit_check=True) if it.name in unstated else it for it in venue.participants)
    return replace(venue, participants=tuple(checked), checks_new_members=True)


def _read_instrument_defaults(
    text: Mapping[str, Any], instruments: Iterable[Instrument], errors: ConfigErrors
) -> InstrumentDefaults | None:
    """Parse `[instrument_defaults]`, if the file has it, and check that its values fit the instruments."""
    key = "instrument_defaults"
    defaults = _read_table(InstrumentDefaults, text[key], key, errors) if key in text else None
    if defaults is not None:
        try:
            complete_instruments(instruments, defaults, {})
        except InvalidKeysError as error:
            errors.extend(error.problems)
    return defaults


def apply_venue_defaults(text: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a parsed config with the defaults from `[venue]` added to its participants. `text` may be invalid."""
    settings, tables = text.get("venue"), text.get("participant")
    if not isinstance(settings, dict) or not isinstance(tables, list):
        return text
    defaults = settings.get("require_credit_check") is True, settings.get("self_trade_prevention")
    participants = [add_participant_defaults(it, *defaults) if isinstance(it, dict) else it for it in tables]
    return {**text, "participant": participants}


def _read_jetstream(text: object, errors: ConfigErrors, is_backup: bool) -> JetStreamTable | None:
    """Parse `[jetstream]` and make its paths absolute. Only the hosts of the servers need `certificate` and `key`."""
    table = _read_table(JetStreamTable, text, JETSTREAM, errors)
    if table is None:
        return None
    table = structs.replace(table, **_locate_files(table, JETSTREAM, JETSTREAM_FILES, errors))
    if table.authorities is not None and not is_backup:
        try:
            create_verifying_context(table.authorities)
        except OSError as error:
            errors.add("jetstream.authorities", f"{system_reason_of(error)}; allowed: a file of PEM certificates")
    return table


def _read_bots(text: object, errors: ConfigErrors) -> tuple[BotsTable | None, tuple[BotInstrumentTable, ...]]:
    nested = {"bots.instrument": text.pop("instrument", [])} if isinstance(text, dict) else {}
    instruments = _read_array(BotInstrumentTable, nested, "bots.instrument", "symbol", errors)
    return _read_table(BotsTable, text, "bots", errors), instruments


def _read_tls(text: object, errors: ConfigErrors) -> TlsEntry | None:
    table = _read_table(TlsTable, text, "tls", errors)
    if table is None:
        return None
    return TlsEntry(**_locate_files(table, "tls", list_keys(TlsTable), errors))


def check_tls_files(venue: Venue) -> None:
    """Raise ConfigError unless the files of `[tls]` can be loaded, because a gateway would crash repeatedly.

    Only a start needs them. A backup, a restore or a repair must work on a host that lacks them.
    """
    if venue.tls is None:
        return
    errors = ConfigErrors(venue.file)
    try:
        server_context(venue.tls)
        server_context(replace(venue.tls, client_authorities=venue.tls.operator_authorities))
    except OSError as error:
        errors.add("tls", f"{system_reason_of(error)}; allowed: PEM files, and the key of the certificate")
    else:
        check_streams_tls(venue, errors)
    errors.raise_if_any()


def _read_table[Model: Table](model: type[Model], table: object, key: str, errors: ConfigErrors) -> Model | None:
    """Parse a table. If it does not match `model`, record an error per invalid key and return None."""
    if not isinstance(table, dict):
        errors.add(key, f"not a table; allowed: [{key}]")
        return None
    try:
        return read_table(model, table)
    except InvalidKeysError as error:
        for problem in error.problems:
            errors.add(f"{key}.{problem.key}", problem.message)
        return None


def _locate_files(table: Table, table_name: str, keys: Iterable[str], errors: ConfigErrors) -> dict[str, str]:
    """Return the absolute paths of those `keys` that are set. Raises ConfigError."""
    return {
        key: str(_locate(Path(errors.file), f"{table_name}.{key}", place_relative(name)))
        for key in keys
        if (name := getattr(table, key)) is not None
    }


def _read_named[Model: Table](
    model: type[Model], text: Mapping[str, Any], key: str, errors: ConfigErrors
) -> dict[str, Model]:
    tables = text.get(key)
    if not isinstance(tables, dict) or not tables:
        errors.add(key, f"missing; allowed: at least one [{key}.NAME]")
        return {}
    read = {name: _read_table(model, table, f"{key}.{name}", errors) for name, table in tables.items()}
    return {name: table for name, table in read.items() if table is not None}


def _read_array[Model: Table](
    model: type[Model], text: Mapping[str, Any], key: str, name_key: str, errors: ConfigErrors
) -> tuple[Model, ...]:
    tables = text.get(key, [])
    if not isinstance(tables, list):
        errors.add(key, f"not an array of tables; allowed: [[{key}]]")
        return ()
    read = []
    for number, table in enumerate(tables, 1):
        name = table.get(name_key, number) if isinstance(table, dict) else number
        read.append(_read_table(model, table, f"{key}[{name}]", errors))
    return tuple(table for table in read if table is not None)


def _parse_process(
    name: str, table: ProcessSettings, projections: Mapping[str, ProjectionTable], errors: ConfigErrors
) -> Process | None:
    key = f"process.{name}"
    if not _PROCESS_NAME.fullmatch(name) or name in RESERVED_PROCESS_NAMES:
        errors.add(key, f"invalid name; allowed: 1 to 32 of a-z 0-9 -, none of {', '.join(RESERVED_PROCESS_NAMES)}")
    roles = []
    for text in table.runs:
        role = _parse_role(text, projections)
        if role is None:
            pairs = ", ".join(f"{kind}:P:T" for kind in _PAIR_KINDS)
            kinds = f"{', '.join(SERVICE_KINDS)}, {AUDITOR}:P, or {pairs}, {PROJECTION}:NAME:T"
            errors.add(f"{key}.runs", f"{format_value(text)} is not a role; allowed: {kinds} with T = a or b")
        else:
            roles.append(role)
    if not roles:
        return None
    for repeated in sorted({text for text in table.runs if table.runs.count(text) > 1}):
        errors.add(f"{key}.runs", f"{repeated} is listed twice; list each role once")
    services = list_services(roles)
    for port in PORTS:
        if port.name in table.ports and port.role not in services:
            errors.add(f"{key}.{port.key}", f"unused; applies only to a process that runs {port.role}")
    if table.directory is None and "committer" in services:
        errors.add(f"{key}.directory", f"missing; allowed: {list_keys(ProcessTable)['directory'].allowed}")
    for committer_key in ("directory", "replicates"):
        if getattr(table, committer_key) is not None and "committer" not in services:
            errors.add(f"{key}.{committer_key}", "unused; applies only to a process that runs committer")
    return Process(
        name=name,
        roles=tuple(roles),
        ports=table.ports,
        sequencer_transport=table.sequencer_transport,
        directory=table.directory,
        replicates=table.replicates,
        node=table.node,
    )


def _parse_role(text: str, projections: Mapping[str, ProjectionTable]) -> Role | None:
    """Parse a role, or return None. A projection becomes a decoder role of its own kind on its input partition."""
    try:
        role = Role.parse(text)
    except ValueError:
        return None
    if role.kind == PROJECTION:
        table = projections.get(str(role.partition))
        if table is None or role.tag not in REPLICA_TAGS:
            return None
        return Role(kind_of_projection(str(role.partition)), table.partition, role.tag)
    if role.tag is not None:
        return role if role.kind in _PAIR_KINDS and role.tag in REPLICA_TAGS else None
    return role if role.kind in (SERVICE_KINDS if role.partition is None else (AUDITOR,)) else None


def _with_credentials(venue: Venue, file: Path | None) -> Venue:
    errors = ConfigErrors(file or venue.file)
    text = {} if file is None else parse_toml(file)
    credentials: dict[str, dict[str, str]] = {"passwords": {}, "secrets": {}}
    token_tables = text.pop("tokens", {})
    tokens = read_tokens(token_tables, errors)
    if tokens and not (venue.processes_running("ledger") or venue.processes_running("monitor")):
        errors.add("tokens", "unused; remove the tokens, or add a process that runs `ledger` or `monitor`")
    for key, value in text.items():
        if key not in CREDENTIALS_TABLES:
            errors.add(key, f"no such table; allowed: {', '.join(CREDENTIALS_TABLES)}")
        elif not isinstance(value, dict) or not all(isinstance(item, str) for item in value.values()):
            errors.add(key, f"not allowed; allowed: {CREDENTIALS_TABLES[key]}")
        else:
            credentials[key] = value
    passwords, secrets = credentials["passwords"], credentials["secrets"]
    listeners = [process.name for process in venue.processes_running("sequencer") if "streams" in process.ports]
    if venue.jetstream is not None and JETSTREAM not in secrets:
        errors.add(f"secrets.{JETSTREAM}", "missing; allowed: 32 or more random characters (openssl rand -hex 32)")
    else:
        # A venue on one host may have the cluster's secret too, so that the same file serves before and after a move.
        owners = [*listeners, JETSTREAM] if JETSTREAM in secrets else listeners
        _check_owners("secrets", secrets, owners, "a process with a streams_port", errors)
    for name, text_hash in passwords.items():
        if problem := find_hash_problem(text_hash):
            errors.add(f"passwords.{name}", problem)
    for name, secret in secrets.items():
        if len(secret) < 32:
            errors.add(f"secrets.{name}", f"{len(secret)} characters; allowed: 32 or more")
    errors.raise_if_any()
    unshared = tuple(name for name, keys in token_tables.items() if keys.get("shared_references") is False)
    venue = replace(venue, tokens=tokens, unshared_tokens=unshared)
    return replace(venue, password_hashes=passwords, secrets=secrets, credentials_file=file)


def _check_owners(
    table: str, entries: Mapping[str, str], owners: Iterable[str], message: str, errors: ConfigErrors
) -> None:
    expected = dict.fromkeys(owners)
    for name in entries:
        if name not in expected:
            errors.add(f"{table}.{name}", f"unused; not the name of {message}, so remove or correct it")
    for name in expected:
        if name not in entries:
            errors.add(f"{table}.{name}", f"missing; allowed: {CREDENTIALS_TABLES[table]}")


def _shift_ports(venue: Venue, port_base: int | None) -> Venue:
    base = venue.port_base if port_base is None else port_base
    errors = ConfigErrors(venue.file)
    processes = {}
    for name, process in venue.processes.items():
        ports = {port: number - venue.port_base + base for port, number in process.ports.items()}
        for port in PORTS:
            if port.name in ports and not 1 <= ports[port.name] <= 65535:
                errors.add(
                    f"process.{name}.{port.key}", f"{ports[port.name]} with --port-base {base}; allowed: 1 to 65535"
                )
        processes[name] = replace(process, ports=ports)
    nodes = {}
    for name, node in venue.nodes.items():
        ports = {key: number - venue.port_base + base for key, number in node.ports.items()}
        for key, number in ports.items():
            if not 1 <= number <= 65535:
                errors.add(f"node.{name}.{key}", f"{number} with --port-base {base}; allowed: 1 to 65535")
        nodes[name] = structs.replace(node, **ports)
    errors.raise_if_any()
    return replace(venue, processes=processes, nodes=nodes, port_base=base)
