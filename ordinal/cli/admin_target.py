"""Connects a command to the operator API, and gives every such command the same options and output."""

import inspect
import os
import shutil
import ssl
import sys
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer
import uvloop

from exchange.record_text import TIME_FIELDS, printable, value_text
from exchange.runtime.reasons import reason_of, system_reason_of
from exchange.runtime.remedies import format_command
from exchange.streams.tls import client_context
from exchange.telemetry.log import set_up_logging
from ordinal.admin.attribution import Attribution, build_attribution
from ordinal.admin.controls.pending import is_pending_halt
from ordinal.admin.service import OperatorService
from ordinal.api.addresses import check_scheme
from ordinal.api.admin_messages import (
    PREFIX,
    AdminCall,
    Joining,
    JoiningResult,
    MemberTokens,
    OpenOrders,
    PastCommand,
    PastCommands,
    Ranking,
    Result,
    TokenResult,
    Valuation,
)
from ordinal.api.errors import ApiError
from ordinal.api.operator_users import name_own_user
from ordinal.cli.deployment_target import find_deployment
from ordinal.cli.ledger_output import hide_unused_collateral, print_rows
from ordinal.cli.parameters import Data, Json, PortBase, print_notice
from ordinal.cli.terminal_table import format_table
from ordinal.cli.venue_user import become_venue_user
from ordinal.client.admin import AdminClient, connect_admin
from ordinal.config.deployment import admin_socket
from ordinal.errors import CheckFailedError, CommandError, UnreachableError, UsageError
from ordinal.history.venue_log import explain_stop, name_venue

TOKEN_VARIABLE = "ORDINAL_TOKEN"
_AUTHORITIES_VARIABLE = "ORDINAL_AUTHORITIES"
_CERTIFICATE_VARIABLE = "ORDINAL_CERTIFICATE"
_PROBE_S, _LONG_PROBE_S = 1.0, 10.0
"""How long a monitor may take to show that it responds, if this process can run the command instead and if not."""

By = Annotated[
    str | None, typer.Option("--by", metavar="NAME", help="A name to add to the reason. It is only a comment.")
]
Why = Annotated[str, typer.Option("--why", metavar="TEXT", help="Reason to record with the command.")]
Url = Annotated[
    str | None, typer.Option("--url", metavar="URL", help=f"The venue's HTTP port. Needs a token in {TOKEN_VARIABLE}.")
]
Confirm = Annotated[
    bool,
    typer.Option(
        "--confirm",
        help="Proceed although this loosens a risk control, narrows a drop copy, reuses a name or rewords a contract.",
    ),
]
AllowOverdraft = Annotated[
    bool, typer.Option("--allow-overdraft", help="Proceed even if this may overdraw a credit-checked member.")
]
_Key = Annotated[str, typer.Option("--key", metavar="KEY", help="An idempotency key, which makes repeating safe.")]

_Command = Callable[..., Coroutine[Any, Any, msgspec.Struct]]
_ERRORS: dict[str, type[CommandError]] = {
    "unreachable": UnreachableError,
    "not_ready": UnreachableError,
    "overloaded": UnreachableError,
    "rejected": CheckFailedError,
    "outcome_unknown": CheckFailedError,
    "internal_error": CheckFailedError,
    "history_removed": CheckFailedError,
    "history_damaged": CheckFailedError,
    "position_lost": CheckFailedError,
    "projection_ended": CheckFailedError,
}
"""Any other code is a UsageError."""
_INPUT_ERRORS = ("invalid_request", "conflict", "confirmation_required")


@dataclass(frozen=True, slots=True)
class AdminTarget:
    """The venue at `url`, or else the one that was started from `config` or in `data`."""

    config: Path
    data: Path | None = None
    port_base: int | None = None
    url: str | None = None

    def run[Response](
        self,
        request: Callable[[AdminClient], Coroutine[Any, Any, Response]],
        is_direct: bool = False,
        source: str = "",
    ) -> Response:
        """Return the response to a request. Raises CommandError; `source` is put before each problem of its input.

        Without a URL, this process runs the request itself if `is_direct`, or if no operator service responds.
        """
        set_up_logging("admin", "critical")
        try:
            return uvloop.run(self._run(request, is_direct))
        except ApiError as error:
            prefix = f"{source}: " if source and error.code in _INPUT_ERRORS else ""
            raise _ERRORS.get(error.code, UsageError)(prefix + it for it in error.message.split("\n")) from error
        except UnicodeEncodeError as error:
            raise UsageError(f"{error.object!a}: invalid encoding; use UTF-8") from error

    def leave_safe_mode(self, attribution: Attribution, confirm: bool) -> None:
        """End safe mode from this process, and print the outcome. Raises CommandError."""
        if self.url is not None:
            remedy = "run the command on a host of the venue, without --url"
            raise UsageError(f"--url: not allowed, because no token or HTTP route can end safe mode; {remedy}")
        set_up_logging("admin", "critical")
        deployment = find_deployment(self.config, self.data, self.port_base)
        venue, data_dir = deployment.venue, deployment.data_dir

        async def leave() -> list[str]:
            if reason := await explain_stop(venue, data_dir):
                raise UnreachableError(f"{name_venue(venue, data_dir)}: {reason}; nothing was published")
            return await OperatorService(deployment).leave_safe_mode(attribution.who, attribution.why, confirm)

        print(*map(printable, uvloop.run(leave())), sep="\n")

    async def _run[Response](
        self, request: Callable[[AdminClient], Coroutine[Any, Any, Response]], is_direct: bool
    ) -> Response:
        if self.url is None:
            return await request(AdminClient(partial(self._send_locally, is_direct)))
        if not self.url.lower().startswith(("http://", "https://")):
            raise UsageError(f"--url {self.url}: not an HTTP URL; allowed: such as http://127.0.0.1:9080")
        token = os.environ.get(TOKEN_VARIABLE, "").strip()
        if not (token.isascii() and token.isprintable() and token):
            raise UsageError(f"--url: needs a token; set {TOKEN_VARIABLE}")
        tls = _load_tls(self.url)
        try:
            check_scheme(self.url, tls)
        except ValueError as error:
            remedy = f"or unset {_AUTHORITIES_VARIABLE} and {_CERTIFICATE_VARIABLE}"
            raise UsageError(f"--url: {reason_of(error)}, {remedy}") from error
        async with connect_admin(self.url, token, tls) as admin:
            return await request(admin)

    async def _send_locally(self, is_direct: bool, call: AdminCall) -> bytes:
        deployment = find_deployment(self.config, self.data, self.port_base)
        venue, data_dir = deployment.venue, deployment.data_dir
        if not is_direct:
            needs_monitor = not call.path.startswith(PREFIX)  # for its market data
            for monitor in venue.processes_running("monitor"):
                socket = admin_socket(data_dir, monitor.name)
                try:
                    if await _is_responsive(socket, _LONG_PROBE_S if needs_monitor else _PROBE_S):
                        async with connect_admin(socket) as admin:
                            return await admin.send(call)
                except ApiError as error:
                    if error.code != "unreachable":
                        raise
            if needs_monitor:
                raise UnreachableError(
                    f"{name_venue(venue, data_dir)}: no monitor responds; see {format_command('status')}"
                )
            removes_halt = call.path.endswith("/resume") and is_pending_halt(data_dir, call.parameters["symbol"])
            if not removes_halt and (reason := await explain_stop(venue, data_dir)):
                raise UnreachableError(f"{name_venue(venue, data_dir)}: {reason}; nothing was published")
        return await OperatorService(deployment).call(name_own_user(), call)


async def _is_responsive(socket: Path, timeout_s: float) -> bool:
    """Return whether a monitor answers. A hung one accepts a command too, whose outcome would then be unknown."""
    try:
        async with connect_admin(socket, timeout_s=timeout_s) as admin:
            await admin.send(AdminCall("GET", f"{PREFIX}/", {}))  # no route has this path, so it costs nothing
    except ApiError as error:
        return error.code != "unreachable"
    return True


def _load_tls(url: str) -> ssl.SSLContext | None:
    """Return the context of the TLS variables. Without them, an `https` URL gets the system's CAs."""
    files = [os.environ.get(name) for name in (_AUTHORITIES_VARIABLE, _CERTIFICATE_VARIABLE)]
    if not any(files) and not url.lower().startswith("https://"):
        return None
    try:
        return client_context(*(Path(file) if file else None for file in files))
    except OSError as error:
        problem = f"{_AUTHORITIES_VARIABLE}, {_CERTIFICATE_VARIABLE}: {system_reason_of(error)}"
        raise UsageError(f"{problem}; allowed: PEM files, and the certificate's must include its key") from error


def print_response(response: msgspec.Struct, as_json: bool) -> None:
    """Print a response as JSON, or else its message or its list."""
    if as_json:
        print(msgspec.json.encode(response).decode())
    elif isinstance(response, MemberTokens):
        print("participant,token", *map(",".join, response.secrets.items()), sep="\n")  # neither needs quotes
        print(printable(response.message), file=sys.stderr)
    elif isinstance(response, Result):
        if isinstance(response, TokenResult) and response.warning:
            print(printable(response.warning), file=sys.stderr)
        print(*map(printable, response.message.split("\n")), sep="\n")
        if isinstance(response, JoiningResult) and response.code:
            print(f"join code: {response.code}")
    elif isinstance(response, Joining):
        print(_describe_joining(response))
    elif isinstance(response, Ranking):
        has_names = any(member.display_name for member in response.members)  # JSON omits the column of those without
        print_rows(response.members if has_names else msgspec.to_builtins(response.members))
        print(f"{len(response.members)} of {response.total} members; amounts in {response.currency}")
    elif isinstance(response, Valuation):
        rows = hide_unused_collateral([*response.positions, *response.closed_positions])
        omitted = ("available", "quote", "unrealized_pnl", "realized_pnl")
        print_rows(({key: row[key] for key in row if key not in omitted} for row in rows), empty="no positions")
        print(f"equity {response.equity}, net deposits {response.net_deposits}, PnL {response.pnl} {response.currency}")
    else:
        _print_list(response)
    if omission := _describe_omission(response):
        print_notice(omission)


def _print_list(response: msgspec.Struct) -> None:
    """Print the list in a response's first field: a table on a terminal, and for a script one line for each item."""
    items = msgspec.structs.astuple(response)[0]
    if isinstance(response, PastCommands):
        items = list(map(_format_times, response.commands))
    if sys.stdout.isatty():
        print(*format_table(items, shutil.get_terminal_size().columns), sep="\n")
        return
    for item in msgspec.to_builtins(items):
        shown = {key: value for key, value in item.items() if value not in (None, "", (), [], {}, False)}
        print(printable(" ".join(f"{key}={msgspec.json.encode(value).decode()}" for key, value in shown.items())))


def _format_times(command: PastCommand) -> PastCommand:
    times = {name: value_text(name, command.details[name]) for name in TIME_FIELDS if name in command.details}
    return msgspec.structs.replace(command, details=command.details | times)


def _describe_joining(joining: Joining) -> str:
    if not joining.is_open:
        return f"joining is closed; places taken: {joining.joined}"
    keys = (
        f"{key}={msgspec.json.encode(value).decode()}" for key, value in (joining.participant or {}).items() if value
    )
    places = f"{joining.joined} of {joining.max_participants}"
    return f"joining is open; places taken: {places}\njoin code: {joining.code}\nnew participants: {' '.join(keys)}"


def _describe_omission(response: msgspec.Struct) -> str | None:
    """Return what a list has left out because of its limit, and how to get it."""
    if isinstance(response, OpenOrders) and len(response.orders) < response.total:
        return f"only {len(response.orders)} of {response.total} open orders are shown; pass --all"
    if isinstance(response, Ranking) and len(response.members) < response.total:
        return f"only {len(response.members)} of {response.total} members are shown; pass --all, and no --offset"
    if isinstance(response, PastCommands) and response.has_more:
        remedy = "raise --limit, or read them all with ordinal tail"
        return f"only the latest {len(response.commands)} commands are shown; {remedy}"
    return None


def _add_options(
    context: typer.Context,
    *,
    data: Data = None,
    port_base: PortBase = None,
    url: Url = None,
    as_json: Json = False,
    by: By = None,
    key: _Key = "",
) -> None:
    """Declares the parameters that `api_command` adds."""


def api_command(
    app: typer.Typer,
    name: str,
    example: str = "",
    is_direct: bool = False,
    has_key: bool = False,
    writes_files: bool = False,
    **settings: Any,
) -> Callable[[_Command], None]:
    """Register a coroutine function as a command. It takes an AdminClient and then its own parameters.

    One that has a parameter `why` also gets `--key` and, unless it has its own, `--by`. One with `has_key` gets only
    `--key`. `example` has the arguments that its help shows. `is_direct` is that of `AdminTarget.run`.
    `writes_files` says that a direct command writes into the data directory.
    """

    def register(function: _Command) -> None:
        own_parameters = inspect.signature(function).parameters
        has_why = "why" in own_parameters
        adds_by = has_why and "by" not in own_parameters

        def command(context: typer.Context, as_json: bool, key: str = "", **own: Any) -> None:
            target = AdminTarget(context.obj, own.pop("data"), own.pop("port_base"), own.pop("url"))
            if writes_files and target.url is None:
                become_venue_user(target.config, target.data)
            if adds_by:
                own["why"] = build_attribution(own.pop("by"), own["why"]).why
            print_response(target.run(lambda admin: function(admin.with_key(key), **own), is_direct), as_json)

        _, *parameters = own_parameters.values()
        context, *options = inspect.signature(_add_options).parameters.values()
        if not adds_by:
            options = [each for each in options if each.name != "by"]
        if not has_why and not has_key:
            options = [each for each in options if each.name != "key"]
        signature = inspect.Signature([context, *parameters, *options])
        command.__dict__["__signature__"] = signature
        command.__annotations__ = {each.name: each.annotation for each in signature.parameters.values()}
        words = " ".join(filter(None, (app.info.name, name, example)))
        command.__doc__ = f"{inspect.getdoc(function)}\n\nExample: ordinal admin config/demo.toml {words}"
        app.command(name, **settings)(command)

    return register
