"""`ordinal sandbox` and its subcommands. The console script loads them without the others, for a quick start."""

import gc
import json
import sys
import tempfile
import time
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Annotated, Any
from urllib.parse import quote

import typer
import uvloop

from exchange.record_text import printable
from exchange.runtime.reasons import system_reason_of
from exchange.runtime.remedies import CommandTarget, set_command_target
from gateway.messages.dictionary.wire_format import Dialect
from ordinal.api.errors import ApiError
from ordinal.cli.invocation import RootGroup, invoke
from ordinal.cli.parameters import All, Json, console, print_notice
from ordinal.client.sandbox import call_sandbox
from ordinal.config.layouts import PORT_OFFSETS
from ordinal.config.tables import DEFAULT_PORT_BASE
from ordinal.errors import CheckFailedError, UnreachableError, UsageError

_FOLLOW_S = 0.2
_LOOPBACK = "127.0.0.1"
_YOUNG_OBJECTS = 50_000
"""The new objects after which garbage is collected. A burst of orders has fewer in flight."""

sandbox_app = typer.Typer(invoke_without_command=True)

_PortBase = Annotated[
    int | None,
    typer.Option("--port-base", min=0, max=65_000, help="With 9100, port 9001 becomes 9101. 0 takes free ports."),
]
_Url = Annotated[str | None, typer.Option(help="The HTTP address of a sandbox on another host.")]
_Order = Annotated[str, typer.Argument(metavar="ORDER", help="The order's ClOrdID(11), OrderID(37) or id.")]
_Reason = Annotated[int | None, typer.Option(help="The value of the FIX reason field, such as OrdRejReason(103).")]
_Fill = Annotated[int | None, typer.Option(min=1, help="The number of the fill, from 1. Default: the last.")]
_Text = Annotated[str | None, typer.Option(help="Text(58).")]


@sandbox_app.callback()
def sandbox(
    context: typer.Context,
    port_base: _PortBase = None,
    rules: Annotated[Path | None, typer.Option(help="A TOML file of rules. Default: the example rules.")] = None,
    data: Annotated[Path | None, typer.Option(help="Keep the log in this directory. Default: a temporary one.")] = None,
    host: Annotated[
        str | None, typer.Option(help="Listen on this address. Anyone who reaches it controls the sandbox.")
    ] = None,
    dialect: Annotated[
        Dialect | None,
        typer.Option(help="The sessions' dialect. QuickFIX/J needs quickfixj, QuickFIX/n quickfixn. Default: strict."),
    ] = None,
    tls: Annotated[
        bool, typer.Option("--tls", help="Require TLS on the FIX ports, with a generated certificate.")
    ] = False,
) -> None:
    """Run a counterparty for FIX clients and bots. It accepts any client and symbol, and answers as its rules dictate.

    The subcommands control a running sandbox.

    Example: ordinal sandbox --rules rules.toml
    """
    if context.invoked_subcommand is None:
        port_base = DEFAULT_PORT_BASE if port_base is None else port_base
        _run(port_base, rules, data, host or _LOOPBACK, dialect or Dialect.STRICT, tls)
    elif tls or (port_base, rules, data, host, dialect) != (None,) * 5:
        raise UsageError(f"sandbox {context.invoked_subcommand}: put its options after it; see its --help")


def _run(
    port_base: int, rules_file: Path | None, data: Path | None, host: str, dialect: Dialect, has_tls: bool
) -> None:
    # Imported here, so that the other commands do not load the whole venue.
    from exchange.hosting.termination import exit_with_supervisor
    from exchange.telemetry.log import hide_routine_events, set_up_server_logging
    from ordinal.cli.venue_command import print_banner
    from ordinal.sandbox.proxy.tls import AUTHORITY_NAME
    from ordinal.sandbox.rules.rules import InvalidRulesError, Rules, load_example
    from ordinal.sandbox.server import Sandbox
    from ordinal.sandbox.venue import CONFIG_NAME

    exit_with_supervisor()  # such as a test's process
    try:
        rules = Rules(load_example() if rules_file is None else _read_file(rules_file))
    except InvalidRulesError as error:
        raise UsageError(f"{rules_file}: {line}" for line in str(error).splitlines()) from error
    hide_routine_events(is_hidden=True)
    set_up_server_logging("sandbox")
    # By default, the requests in flight would count as long-lived, and keep causing scans of all remembered orders.
    # The older generations get low thresholds, because only a full collection frees the venue that a reset replaces.
    gc.freeze()
    gc.set_threshold(_YOUNG_OBJECTS, 1, 1)
    with ExitStack() as stack:
        directory = (data or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ordinal-")))).absolute()
        set_command_target(CommandTarget(printable(str(directory / CONFIG_NAME))))

        def announce(ports: Mapping[str, int]) -> None:
            lines = [*_describe(host, ports, rules_file, directory, is_temporary=data is None)]
            if has_tls:
                lines.append(f"  TLS              required on the FIX ports; trust {directory / AUTHORITY_NAME}")
            print_banner("the sandbox", lines)

        async def run() -> None:
            await Sandbox(directory, host, port_base, rules, dialect.value, has_tls).run(announce)

        uvloop.run(run())


def _describe(
    host: str, ports: Mapping[str, int], rules_file: Path | None, directory: Path, is_temporary: bool
) -> list[str]:
    at = {name: f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for name, port in ports.items()}
    rules = "every order is filled, except those for the symbols PARTIAL, REJECT, SLOW and BUST"
    return [
        f"  FIX order entry  {at['order_entry']}  (FIX 4.2, 4.4 or 5.0 SP2; any CompIDs, password and symbol)",
        f"  FIX drop copy    {at['drop_copy']}  (the reports of all clients)",
        f"  FIX market data  {at['market_data']}  (also served on the order-entry port)",
        f"  member API       http://{at['http']}  (any token)",
        f"  console          http://{at['http']}/#/sandbox",
        f"  health           http://{at['http']}/health/ready",  # a TestExchange of any release waits for this URL
        f"  rules            {rules_file or rules}",
        f"  config           {directory / 'sandbox.toml'}{'  (deleted at the end)' if is_temporary else ''}",
    ]


def _read_file(file: Path) -> str:
    try:
        return file.read_text(encoding="utf-8", errors="replace")
    except OSError as error:
        raise UsageError(f"{file}: {system_reason_of(error).lower()}; allowed: a readable file") from error


def _call(url: str | None, port_base: int | None, method: str, path: str, body: object = None, **query: object) -> Any:
    url = url or f"http://{_LOOPBACK}:{(port_base or DEFAULT_PORT_BASE) + PORT_OFFSETS['http']}"
    try:
        return call_sandbox(url, method, path, body, **query)
    except ApiError as error:
        if error.code == "unreachable":
            raise UnreachableError(f"{error.message}; start it, or give its --port-base or --url") from error
        kind = UsageError if error.code in ("invalid_request", "not_found") else CheckFailedError
        raise kind(error.message.splitlines()) from error


@sandbox_app.command()
def orders(is_all: All = False, port_base: _PortBase = None, url: _Url = None, as_json: Json = False) -> None:
    """List the clients' open orders.

    Example: ordinal sandbox orders
    """
    from rich.table import Table
    from rich.text import Text

    listed = _call(url, port_base, "GET", "/orders", limit=10**9 if is_all else None)
    if (shown := len(listed["orders"])) < listed["total"]:
        print_notice(f"only {shown} of {listed['total']} orders are shown; pass --all")
    if as_json:
        print(json.dumps(listed))
        return
    keys = ("id", "session", "cl_ord_id", "symbol", "side", "quantity", "price", "filled_quantity", "status")
    table = Table(*keys, "unanswered", box=None, pad_edge=False)
    for order in listed["orders"]:
        cells = (*(order[key] or "-" for key in keys), " ".join(order["requests"]) or "-")
        table.add_row(*(Text(printable(cell)) for cell in cells))
    console().print(table)


def _run_step(url: str | None, port_base: int | None, order: str, action: str, **keys: object) -> None:
    body = {key: value for key, value in keys.items() if value is not None}
    after = _call(url, port_base, "POST", f"/orders/{quote(order, safe='')}/{action}", body)
    print(printable("{cl_ord_id}: {status}, {filled_quantity} of {quantity} filled".format(**after)))


@sandbox_app.command()
def accept(order: _Order, port_base: _PortBase = None, url: _Url = None) -> None:
    """Acknowledge an order, or else accept its oldest unanswered cancel or replace.

    Example: ordinal sandbox accept A1
    """
    _run_step(url, port_base, order, "accept")


@sandbox_app.command()
def fill(
    order: _Order,
    quantity: Annotated[str | None, typer.Option(help="A quantity, or a share such as 50%. Default: the rest.")] = None,
    price: Annotated[str | None, typer.Option(help="Default: the order's limit, or the market price.")] = None,
    port_base: _PortBase = None,
    url: _Url = None,
) -> None:
    """Fill an order.

    Example: ordinal sandbox fill A1 --quantity 30 --price 10.5
    """
    _run_step(url, port_base, order, "fill", quantity=quantity, price=price)


@sandbox_app.command()
def reject(
    order: _Order, reason: _Reason = None, text: _Text = None, port_base: _PortBase = None, url: _Url = None
) -> None:
    """Reject an order's oldest unanswered request, or else the order itself.

    Example: ordinal sandbox reject A1 --reason 3 --text "Over the limit"
    """
    _run_step(url, port_base, order, "reject", reason=reason, text=text)


@sandbox_app.command()
def cancel(order: _Order, text: _Text = None, port_base: _PortBase = None, url: _Url = None) -> None:
    """Cancel an order, without a request from its client.

    Example: ordinal sandbox cancel A1
    """
    _run_step(url, port_base, order, "cancel", text=text)


@sandbox_app.command()
def bust(order: _Order, fill: _Fill = None, port_base: _PortBase = None, url: _Url = None) -> None:
    """Bust a fill of an order.

    Example: ordinal sandbox bust A1
    """
    _run_step(url, port_base, order, "bust", fill=fill)


@sandbox_app.command()
def correct(
    order: _Order,
    fill: _Fill = None,
    quantity: Annotated[str | None, typer.Option(help="A lower quantity.")] = None,
    price: Annotated[str | None, typer.Option(help="Another price.")] = None,
    port_base: _PortBase = None,
    url: _Url = None,
) -> None:
    """Correct the price or the quantity of a fill of an order.

    Example: ordinal sandbox correct A1 --price 10.4
    """
    _run_step(url, port_base, order, "correct", fill=fill, quantity=quantity, price=price)


@sandbox_app.command("quote")
def quote_symbol(
    symbol: Annotated[
        str | None, typer.Argument(metavar="SYMBOL", help="Qualifiers may follow it: 'ES|167=FUT|200=202703'.")
    ] = None,
    bid: Annotated[str | None, typer.Option(help="The price at which a market order sells.")] = None,
    ask: Annotated[str | None, typer.Option(help="The price at which a market order buys.")] = None,
    withdraw: Annotated[bool, typer.Option("--withdraw", help="Remove the quote.")] = False,
    port_base: _PortBase = None,
    url: _Url = None,
) -> None:
    """Set, move or withdraw a quote, which feeds market data and prices market orders. Without SYMBOL, list them.

    Example: ordinal sandbox quote EUR/USD --bid 1.0830 --ask 1.0832
    """
    prices = {key: value for key, value in (("bid", bid), ("ask", ask)) if value is not None}
    if symbol is None and not prices and not withdraw:
        quotes = _call(url, port_base, "GET", "/quotes")["quotes"]
    elif symbol is not None and bool(prices) != withdraw:
        quotes = [
            _call(url, port_base, "DELETE" if withdraw else "PUT", f"/quotes/{quote(symbol, safe='')}", prices or None)
        ]
    else:
        raise UsageError("sandbox quote: give a SYMBOL, and either its --bid and --ask, or --withdraw")
    for each in quotes:
        print(printable(f"{each['symbol']}: bid {each['bid'] or 'none'}, ask {each['ask'] or 'none'}"))


@sandbox_app.command()
def send(
    session: Annotated[str, typer.Argument(metavar="SESSION", help="The session's name in the message log.")],
    message: Annotated[str, typer.Argument(metavar="MESSAGE", help="Its fields, or - for the standard input.")],
    port_base: _PortBase = None,
    url: _Url = None,
) -> None:
    """Send any message to a client, or the lines of a FIX log. The sandbox writes the header and the trailer.

    Example: ordinal sandbox send OMS "35=B|148=Closing early|33=1|58=At noon"
    """
    data = sys.stdin.buffer.read() if message == "-" else message.encode(errors="surrogateescape")
    try:
        text = data.decode()
    except UnicodeDecodeError as error:
        raise UsageError(
            f"MESSAGE: byte {error.start} is not UTF-8; convert the text, for example with iconv"
        ) from error
    print(_call(url, port_base, "POST", f"/sessions/{quote(session, safe='')}/send", {"message": text})["message"])


@sandbox_app.command()
def messages(
    session: Annotated[str | None, typer.Argument(metavar="SESSION", help="Default: all sessions.")] = None,
    last: Annotated[int, typer.Option(min=1, max=1_000, metavar="N", help="Show the last N entries.")] = 100,
    is_all: All = False,
    follow: Annotated[bool, typer.Option(help="Keep printing new messages.")] = False,
    port_base: _PortBase = None,
    url: _Url = None,
    as_json: Json = False,
) -> None:
    """Show the messages to and from the clients, with the names of their fields.

    Example: ordinal sandbox messages --follow
    """
    after, is_first = 0 if is_all else None, True
    while True:
        limit = last if after is None else 1_000
        page = _call(url, port_base, "GET", "/messages", session=session, after=after, limit=limit)
        if after is None and page.get("omitted"):
            print_notice(f"{page['omitted']} older entries are left out; pass --all")
        elif is_first and page.get("has_dropped"):
            print_notice("older entries have been dropped, because the sandbox's message log is full")
        is_first, has_later = False, after is not None and page.get("omitted")
        for entry in page["messages"]:
            print(json.dumps(entry) if as_json else entry["line"], flush=True)
            after = entry["number"]
        if not has_later:
            if not follow:
                return
            time.sleep(_FOLLOW_S)


@sandbox_app.command()
def rules(
    file: Annotated[Path | None, typer.Argument(metavar="FILE", help="The new rules, in TOML.")] = None,
    defaults: Annotated[bool, typer.Option("--defaults", help="Print the rules that apply after yours.")] = False,
    port_base: _PortBase = None,
    url: _Url = None,
) -> None:
    """Print the rules in force, or replace them with a file. If it is invalid, the old rules stay.

    Example: ordinal sandbox rules rules.toml
    """
    if file is None:
        sys.stdout.write(_call(url, port_base, "GET", "/rules")["defaults" if defaults else "text"])
        return
    if defaults:
        raise UsageError("--defaults: the default rules cannot be replaced; omit it, and your rules precede them")
    text = _read_file(file)
    try:
        print(_call(url, port_base, "PUT", "/rules", text.encode())["message"])
    except UsageError as error:
        raise UsageError(f"{file}: {line}" for line in error.lines) from error


@sandbox_app.command()
def numbers(
    session: Annotated[str, typer.Argument(metavar="SESSION", help="Its name in the message log.")],
    next_in: Annotated[
        int | None, typer.Option(min=1, help="The MsgSeqNum(34) that the client must send next.")
    ] = None,
    next_out: Annotated[int | None, typer.Option(min=1, help="The MsgSeqNum(34) that the client gets next.")] = None,
    port_base: _PortBase = None,
    url: _Url = None,
    as_json: Json = False,
) -> None:
    """Show or set the sequence numbers of a session. No SequenceReset is sent, and the client need not be logged on.

    Example: ordinal sandbox numbers OMS --next-out 500
    """
    path, body = f"/sessions/{quote(session, safe='')}/numbers", {"next_in": next_in, "next_out": next_out}
    now = _call(url, port_base, "PUT", path, body) if next_in or next_out else _call(url, port_base, "GET", path)
    texts = (f"{key} {now.get(key) or 'follows from its first Logon'}" for key in body)
    print(json.dumps(now) if as_json else printable(f"{session}: {', '.join(texts)}"))


@sandbox_app.command()
def reset(
    keep_sessions: Annotated[
        bool, typer.Option("--keep-sessions", help="Leave the clients connected, with their sequence numbers.")
    ] = False,
    port_base: _PortBase = None,
    url: _Url = None,
) -> None:
    """Forget all orders, and return to the rules of the start. By default, all clients are disconnected.

    Example: ordinal sandbox reset --keep-sessions
    """
    print(_call(url, port_base, "POST", "/reset", {"keep_sessions": True} if keep_sessions else None)["message"])


@sandbox_app.command()
def restart(port_base: _PortBase = None, url: _Url = None) -> None:
    """Stop the venue, and start it again with its orders, fills and rules. All clients must connect again.

    Example: ordinal sandbox restart
    """
    print(_call(url, port_base, "POST", "/restart")["message"])


def run_command(arguments: list[str]) -> int:
    """Run `ordinal`, whose first argument must be `sandbox`, and return the exit code."""
    app = typer.Typer(name="ordinal", cls=RootGroup, pretty_exceptions_enable=False)
    app.add_typer(sandbox_app, name="sandbox")
    return invoke(app, arguments)
