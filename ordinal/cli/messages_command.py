"""`ordinal messages`: shows a session's FIX message log."""

import json
import sys
from collections import deque
from collections.abc import Iterable
from typing import Annotated

import typer
import uvloop

from ordinal.cli import completion
from ordinal.cli.parameters import Config, Data, Json, PortBase
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import default_data_dir
from ordinal.errors import CheckFailedError, UsageError
from ordinal.exchange.telemetry.reasons import system_reason_of
from ordinal.gateway.message_log.files import LogEntry, read_session
from ordinal.history.messages import entry_to_json, find_gateway_logs, format_entry, search_messages


def messages(
    config: Config,
    session: Annotated[
        str,
        typer.Argument(
            metavar="SESSION",
            help="A CompID, or _unidentified for the connections that named no known session.",
            autocompletion=completion.sessions,
        ),
    ],
    grep: Annotated[
        str | None,
        typer.Option(
            metavar="TEXT", help="Show only messages that contain TEXT, such as a ClOrdID, and their rejects."
        ),
    ] = None,
    last: Annotated[int | None, typer.Option(min=1, metavar="N", help="Show only the last N lines.")] = None,
    raw: Annotated[bool, typer.Option("--raw", help="Show tag numbers, with | for SOH.")] = False,
    as_json: Json = False,
    data: Data = None,
    port_base: PortBase = None,
) -> None:
    """Show the FIX messages of a session in both directions, including rejected and garbled input.

    Works on a running venue and on a stopped one. Exits with 1 if --grep finds nothing.

    Example: ordinal messages config/demo.toml ACME-1 --grep order-17
    """
    if raw and as_json:
        raise UsageError("--raw: not allowed with --json, whose `text` is the raw message")
    venue = load_venue(config, port_base)
    directories, notices = uvloop.run(find_gateway_logs(venue, data or default_data_dir(config), session))
    for notice in notices:
        print(notice, file=sys.stderr)
    is_empty = True
    try:
        entries: Iterable[LogEntry] = read_session(directories, session)
        if grep is not None:
            entries = search_messages(entries, grep)
        for entry in entries if last is None else deque(entries, last):
            print(json.dumps(entry_to_json(entry)) if as_json else format_entry(entry, raw))
            is_empty = False
    except OSError as error:
        if error.filename is None:  # writing the output failed
            raise
        raise CheckFailedError(f"{error.filename}: {system_reason_of(error)}") from error
    if is_empty and grep is not None:
        raise CheckFailedError(f"{session}: no logged message contains {grep}")
    if is_empty:
        print(f"{session}: no messages have been logged", file=sys.stderr)
