"""`ordinal apply` and `ordinal config dump`: from a file to the venue, and back."""

import csv
import json
import os
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from exchange.records.tables import InvalidKeysError, Table, list_keys, read_row
from exchange.records.trading.entities import Account, Instrument, Participant, Session
from exchange.runtime.files import make_output_private, path_exists, warn_if_readable
from exchange.runtime.reasons import reason_of
from exchange.streams.venue_id import explain_other_venue
from ordinal.admin.attribution import build_attribution
from ordinal.api.admin_messages import Apply, ApplyConfig, Keys, Result
from ordinal.api.errors import ApiError
from ordinal.cli.admin_target import AdminTarget, AllowOverdraft, By, Confirm, Url, Why, print_response
from ordinal.cli.parameters import Config, Data, Json, PortBase
from ordinal.client.admin import AdminClient
from ordinal.config.deployment import load_deployment, resolve_deployment
from ordinal.config.errors import ConfigErrors
from ordinal.config.loader import (
    JETSTREAM_FILES,
    TABLES,
    apply_venue_defaults,
    check_not_world_writable,
    load_venue,
    locate_credentials,
    parse_toml,
)
from ordinal.config.process_plan import default_data_dir
from ordinal.config.proxy import ProxySettings
from ordinal.config.tables import TlsTable, VenueTable
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, ConfigError, UsageError
from ordinal.history.venue_log import check_own_log
from ordinal.supervisor.data_directory import check_cluster_logs

_ENTITY_TABLES = ("asset", "instrument_defaults", "instrument", "participant", "account", "session")
_CALENDAR_KEYS = ("day_end", "time_zone", "session_reset")
_CSV_TABLES: Mapping[str, type[Table]] = {
    "symbol": Instrument,
    "comp_id": Session,
    "participant": Account,
    "name": Participant,
}
"""What a CSV file holds: the table of the first of these columns that it has."""
_START_TABLES = {
    "partition": "partitions",
    "process": "processes",
    "node": "nodes",
    "projection": "projections",
    **{name: name for name in ("limits", "tls", "jetstream")},
}
"""The tables that only a start reads, with their attributes of Venue."""
_START_KEYS = {
    **{f"venue.{key}": key for key in ("name", "comp_id", "http_hosts", "cors_origins", "public_host", "message_log")},
    **{f"venue.{key}": key for key in ("id", "require_credit_check", "self_trade_prevention", *ProxySettings._fields)},
    "venue.trial": "trial",
    **{f"durability.{key}": key for key in ("settle_level", "history")},
}
"""Likewise for single keys. `host`, `port_base` and `plain_tcp` are absent, because options override them."""
_BARE_KEY = re.compile(r"[A-Za-z0-9_-]+")

config_app = typer.Typer(no_args_is_help=True, help="Show the venue's config.")


def apply(
    config: Config,
    files: Annotated[
        list[Path] | None,
        typer.Option("--csv", metavar="FILE", help="Import this file instead of applying CONFIG. Repeatable."),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Check and show the changes, but apply none.")] = False,
    prune: Annotated[
        bool, typer.Option("--prune", help="Also revert commands, and remove all that CONFIG lacks, if possible.")
    ] = False,
    only_new: Annotated[
        bool, typer.Option("--only-new", help="Only add, as for a sign-up: apply nothing if a name is taken.")
    ] = False,
    confirm: Confirm = False,
    allow_overdraft: AllowOverdraft = False,
    why: Why = "",
    data: Data = None,
    port_base: PortBase = None,
    url: Url = None,
    as_json: Json = False,
    by: By = None,
) -> None:
    """Apply the edits of the config and its credentials file to the running venue, including deletions.

    If any change is invalid, none is applied. A new tick, lot or partition needs a halt, and cancels the orders. What a
    command has changed stays, unless you have edited the same key. Ports, processes and limits need a restart.

    A file with only some entities removes nothing. Its tables replace all settings of their entities, whereas a CSV
    file keeps those for which it has no column.

    Example: ordinal apply config/demo.toml --dry-run
    """
    if files and prune:
        raise UsageError("--prune: not allowed with --csv, which has only some of the entities")
    values = _read_csv_files(files) if files else _read_config(config, prune)
    if not files and url is None:
        _check_venue_id(config, data)
    source = ", ".join(map(str, files or [config]))
    values |= {"dry_run": dry_run, "prune": prune, "only_new": only_new, "why": build_attribution(by, why).why}
    values |= {"confirm": confirm, "allow_overdraft": allow_overdraft}
    own = {} if files or only_new else _read_own_files(config, data, url)
    try:
        request, edits = msgspec.convert(values, Apply), msgspec.convert(values | own, ApplyConfig) if own else None
    except msgspec.ValidationError as error:
        raise ConfigError(f"{source}: {reason_of(error)}") from error
    changed: list[str] | None = [] if files else None
    start_errors: Sequence[str] = ()
    if own and not url:  # any other file has only entities, and is not meant for a start
        try:
            changed = _compare_with_start(config, data)
        except ConfigError as error:
            start_errors = error.lines
    if changed:
        print(f"{config}: {', '.join(changed)}: changed, but applied only by a restart", file=sys.stderr)
    target = AdminTarget(config, data, port_base, url)
    print_response(target.run(lambda admin: _send(admin, request, edits), source=source), as_json)
    if start_errors:  # only now, because the service has reported any invalid entity
        print("warning: a start would refuse this config:", *start_errors, sep="\n", file=sys.stderr)
    elif changed is None and (skipped := _list_start_tables(config, is_own=bool(own))):
        print(f"{config}: {', '.join(skipped)}: not applied, because only a start reads these", file=sys.stderr)
    elif changed and not own["is_copy"]:
        raise typer.Exit(CheckFailedError.exit_code)


async def _send(admin: AdminClient, request: Apply, edits: ApplyConfig | None) -> Result:
    if edits is not None:
        try:
            return await admin.apply_config(edits)
        except ApiError as error:
            if error.code != "not_found":  # during an upgrade, the monitor may be of release 2.0, which lacks the route
                raise
    return await admin.apply(request)


def _read_own_files(config: Path, data: Path | None, url: str | None) -> Keys:
    """Return what an ApplyConfig has beyond an Apply. It is empty if the file cannot be the venue's whole config."""
    text, running = parse_toml(config), None if url else load_deployment(data or default_data_dir(config))
    if running is not None and os.path.realpath(running.venue.file) == os.path.realpath(config):
        is_copy = False
    elif "venue" in text:
        is_copy = bool(url or running)
    else:
        return {}
    credentials_file = locate_credentials(config, text.get("venue", {}))
    if path_exists(credentials_file):
        return {"is_copy": is_copy, "tokens": parse_toml(credentials_file).get("tokens", {})}
    return {"is_copy": is_copy, "tokens": None if is_copy else {}}


def _check_venue_id(config: Path, data: Path | None) -> None:
    """Raise ConfigError if the config is another venue's. A file without `[venue]` has only entities, and fits any."""
    settings, running = parse_toml(config).get("venue"), load_deployment(data or default_data_dir(config))
    if settings is None or running is None:
        return
    venue = replace(running.venue, file=config, id=str(settings.get("id", "")))
    if venue.jetstream is None:
        check_own_log(venue, running.data_dir)
    elif problem := explain_other_venue(str(running.data_dir), venue.id, running.venue.id):
        raise ConfigError(f"{config}: {problem}")


def _compare_with_start(config: Path, data: Path | None) -> list[str] | None:
    """Return the changed settings that only a restart applies, or None if there has been no start.

    Raises ConfigError if the config is invalid, or does not fit a cluster's logs.
    """
    data_dir = data or default_data_dir(config)
    if (running := load_deployment(data_dir)) is None:
        return None
    venue = load_venue(config, running.venue.port_base)
    check_cluster_logs(venue, data_dir)
    # What the file does not set may have come from an option of the start.
    proxy = ProxySettings(
        venue.public_url or running.venue.public_url, venue.trusted_proxies or running.venue.trusted_proxies
    )
    venue = resolve_deployment(load_venue(config, running.venue.port_base, proxy=proxy), running.data_dir).venue
    settings = _START_TABLES | _START_KEYS
    venue, started = _resolve_files(venue), _resolve_files(running.venue)
    changed = [key for key, name in settings.items() if getattr(venue, name) != getattr(started, name)]
    if venue.checks_new_members != started.checks_new_members and "venue.require_credit_check" not in changed:
        changed.append("venue.require_credit_check")
    if venue.accept_clock not in (None, bool(started.accept_clock)):  # `ordinal demo` sets it if the file does not
        changed.append("venue.accept_clock")
    return changed


def _resolve_files(venue: Venue) -> Venue:
    """Follow the links in the paths of the PEM files, which depend on the name by which the config was given."""

    def resolve(table: object, keys: Iterable[str]) -> dict[str, str]:
        return {key: os.path.realpath(path) for key in keys if (path := getattr(table, key)) is not None}

    tls, jetstream = venue.tls, venue.jetstream
    if tls is not None:
        tls = replace(tls, **resolve(tls, list_keys(TlsTable)))
    if jetstream is not None:
        jetstream = msgspec.structs.replace(jetstream, **resolve(jetstream, JETSTREAM_FILES))
    return replace(venue, tls=tls, jetstream=jetstream)


def _list_start_tables(config: Path, is_own: bool) -> list[str]:
    """Return the tables of a config and its credentials file that only a start reads."""
    text = parse_toml(config)
    credentials_file = locate_credentials(config, text.get("venue", {}))
    names = list(text)
    if path_exists(credentials_file):
        names += parse_toml(credentials_file)
    applied = (*_ENTITY_TABLES, "venue", "schedule", "passwords", *(["tokens"] if is_own else []))
    return [name for name in names if name not in applied]


def _read_config(config: Path, prune: bool) -> Keys:
    """Return the body of an apply. The service validates the entities, so that they may refer to those that it has."""
    if config.suffix.lower() == ".csv":
        raise UsageError(f"{config}: not a config; import a CSV file with --csv {config}")
    # The file's defaults count even if the venue was started without them.
    text, errors = apply_venue_defaults(parse_toml(config)), ConfigErrors(config)
    settings = text.get("venue", {})
    if not isinstance(settings, dict):
        raise ConfigError(f"{config}: venue: not a table; allowed: [venue]")
    for name in (name for name in text if name not in TABLES):
        errors.add(name, f"no such table; allowed: {', '.join(TABLES)}")
    for key in (key for key in settings if key not in (*list_keys(VenueTable), *_CALENDAR_KEYS)):
        errors.add(f"venue.{key}", f"no such key; allowed: {', '.join(list_keys(VenueTable))}")
    credentials_file = locate_credentials(config, settings)
    check_not_world_writable(credentials_file, errors)
    credentials = parse_toml(credentials_file) if path_exists(credentials_file) else {}
    errors.raise_if_any()
    calendar = {key: settings[key] for key in _CALENDAR_KEYS if key in settings}
    values = {name: text[name] for name in _ENTITY_TABLES if name in text}
    if prune or "venue" in text or "schedule" in text:  # a file with only some entities leaves the calendar alone
        values["calendar"] = calendar | ({"schedule": text["schedule"]} if "schedule" in text else {})
    return values | {"password_hashes": credentials.get("passwords", {})}


def _read_csv_files(files: list[Path]) -> Keys:
    """Return the body of an apply. The columns are the keys of a table, and a session's may include `password`."""
    values: Keys = {"merge": True}
    problems: list[str] = []
    for file in files:
        for number, model, cells in _read_rows(file):
            password = cells.pop("password", "") if model is Session else ""
            try:
                patch = read_row(model, cells)
            except InvalidKeysError as error:
                problems += (f"{file}: line {number}: {it.key}: {it.message}" for it in error.problems)
                continue
            table = patch | ({"password": password} if password else {})
            values.setdefault(model.__name__.lower(), []).append(table)
    if problems:
        raise ConfigError(problems)
    return values


def _read_rows(file: Path) -> Iterator[tuple[int, type[Table], dict[str, str]]]:
    try:
        with file.open(newline="", encoding="utf-8-sig") as lines:
            rows = csv.reader(lines)
            columns = [name.strip() for name in next(rows, [])]
            model = next((model for column, model in _CSV_TABLES.items() if column in columns), None)
            if model is None or len(set(columns)) < len(columns):
                needed = "distinct column names separated by commas, with one of symbol, comp_id and name"
                raise ConfigError(f"{file}: line 1: needs {needed}")
            if "password" in columns:
                warn_if_readable(file, "passwords")
            for row in filter(None, rows):
                if len(row) != len(columns):
                    raise ConfigError(f"{file}: line {rows.line_num}: {len(row)} cells; allowed: {len(columns)}")
                yield rows.line_num, model, dict(zip(columns, row, strict=True))
    except (OSError, UnicodeError, csv.Error) as error:
        raise ConfigError(f"{file}: {reason_of(error)}; allowed: a readable CSV file in UTF-8") from error


@config_app.command()
def dump(config: Config, data: Data = None, port_base: PortBase = None, url: Url = None, as_json: Json = False) -> None:
    """Print CONFIG with the running venue's entities in place of its own. It has no comments or hashes.

    Its only password is `bots.password`. With --url, --json or an unreadable CONFIG, print only the entities.

    Example: ordinal config dump config/demo.toml
    """
    entities = AdminTarget(config, data, port_base, url).run(lambda admin: admin.dump_config())
    if as_json:
        print_response(entities, as_json)
        return
    try:
        text = {} if url else parse_toml(config)
    except ConfigError:
        text = {}
    if not text and not url:
        remedy = "write to another file, because `> CONFIG` empties it before it is read"
        print(f"{config}: empty or unreadable, so the output has only the entities; {remedy}", file=sys.stderr)
    held = msgspec.to_builtins(entities)
    calendar = held.pop("calendar")
    schedule = calendar.pop("schedule", None)
    settings = text.get("venue")
    settings = (
        {key: it for key, it in settings.items() if key not in _CALENDAR_KEYS} if isinstance(settings, dict) else {}
    )
    deployment = {name: it for name, it in text.items() if name not in (*_ENTITY_TABLES, "venue", "schedule")}
    tables = {"venue": settings | calendar, **({"schedule": schedule} if schedule else {}), **deployment}
    tables |= {name: [*it] if isinstance(it, tuple) else it for name in _ENTITY_TABLES if (it := held.get(name))}
    if "bots" in tables:
        make_output_private()
    print("\n".join(_format_table("", tables)).strip())


def _format_table(path: str, table: Mapping[str, Any]) -> Iterator[str]:
    """Yield the lines of a TOML table, with a header for each table inside it."""
    nested = {key: it for key, it in table.items() if isinstance(it, dict) or _is_array_of_tables(it)}
    for key, value in table.items():
        if key not in nested:
            yield f"{_format_key(key)} = {_format_value(value)}"
    for key, value in nested.items():
        name = f"{path}{_format_key(key)}"
        items = value if isinstance(value, list) else [value]
        for each in items:
            yield from ("", f"[[{name}]]" if isinstance(value, list) else f"[{name}]")
            yield from _format_table(f"{name}.", each)


def _is_array_of_tables(value: object) -> bool:
    return isinstance(value, list) and bool(value) and all(isinstance(each, dict) for each in value)


def _format_key(key: str) -> str:
    return key if _BARE_KEY.fullmatch(key) else _format_value(key)


def _format_value(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, default=str)
