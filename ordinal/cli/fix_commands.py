"""The FIX client commands of `ordinal`. They need no config or data directory."""

import getpass
import math
import ssl
import time
from pathlib import Path
from typing import Annotated

import typer
import uvloop
from rich.console import RenderableType

from exchange.record_text import printable
from exchange.runtime.reasons import system_reason_of
from exchange.streams.tls import client_context
from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.message_table import Port
from gateway.messages.dictionary.wire_format import Dialect
from ordinal.api.addresses import is_loopback
from ordinal.cli.parameters import PlainPassword, console, progress_bars
from ordinal.config.loader import load_venue
from ordinal.config.location import find_config
from ordinal.config.process_plan import join_address
from ordinal.errors import CheckFailedError, ConfigError, UsageError
from ordinal.fix_tools.certify import Certification, TranscriptResult, play_all, render_record
from ordinal.fix_tools.fix_terminal import run_terminal
from ordinal.fix_tools.quickfix_dictionary import quickfix_dictionaries
from ordinal.fix_tools.replay.formats import SYMBOL, SYMBOL_TEXT
from ordinal.fix_tools.replay.playback import Playback
from ordinal.fix_tools.replay.player import Player
from ordinal.fix_tools.replay.recording import open_recording
from ordinal.fix_tools.session import LogonSettings, check_private

Authorities = Annotated[
    Path | None, typer.Option("--tls", metavar="FILE", help="Connect by TLS, trusting the certificates in this file.")
]
Certificate = Annotated[
    Path | None, typer.Option("--certificate", metavar="FILE", help="With --tls: the client certificate and key.")
]

_MIN_SPEED = 0.001


def client(
    address: Annotated[str, typer.Argument(metavar="HOST:PORT", help="One of the venue's FIX ports.")],
    session: Annotated[str, typer.Option(help="SenderCompID of the session, such as ACME-1.")],
    password: Annotated[str | None, typer.Option(help="Password. Prompted for if omitted.")] = None,
    target: Annotated[str, typer.Option(help="TargetCompID: the venue.")] = "ORDINAL",
    tls: Authorities = None,
    certificate: Certificate = None,
    plain_tcp: PlainPassword = False,
    http_port: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=65535,
            help="Port of the REST API, for `book` on an order-entry session. Default: that of the default config, if "
            "it has HOST:PORT.",
        ),
    ] = None,
) -> None:
    """Trade from a terminal: log on, buy, sell, replace, cancel, watch the reports, and see the book.

    Example: ordinal client 127.0.0.1:9001 --session ACME-1 --password demo
    """
    host, port = parse_address(address)
    context = parse_tls(tls, certificate)
    if password != "":
        check_private(host, port, context, plain_tcp)
    if password is None:
        password = getpass.getpass(f"Password for {session}: ")
    http_port = http_port or _find_http_port(host, port)
    api_url = None if http_port is None else f"{'https' if tls else 'http'}://{join_address(host, http_port)}"
    logon = LogonSettings(host, port, session, target, password, context)
    out = console()

    def show(renderable: RenderableType) -> None:
        out.print(renderable, highlight=False, markup=False, soft_wrap=True)

    uvloop.run(run_terminal(logon, api_url, show))


def _find_http_port(host: str, port: int) -> int | None:
    """Return the HTTP port of the node that has this FIX address in the default config, or None if there is none."""
    try:
        venue = load_venue(find_config())
    except ConfigError:  # members have no config
        return None
    for gateway in venue.processes_running("gateway"):
        listen_host = venue.listen_host(gateway)
        is_same_host = host == listen_host or (is_loopback(host) and is_loopback(listen_host))
        if is_same_host and port in gateway.ports.values():
            monitors = (it for it in venue.processes_running("monitor") if it.node == gateway.node)
            return next((monitor.ports["http"] for monitor in monitors), None)
    return None


def certify(
    address: Annotated[str, typer.Argument(metavar="HOST:PORT", help="Address to connect to, or to --listen on.")],
    script: Annotated[Path, typer.Option(help="A transcript, or a directory with *.fix or *.def.")],
    session: Annotated[str, typer.Option(help="Our SenderCompID, such as ACME-1.")],
    target: Annotated[str, typer.Option(help="Our TargetCompID.")] = "ORDINAL",
    password: Annotated[str, typer.Option(help="Value of <PASSWORD>. If empty, its tag is omitted.")] = "",
    symbol: Annotated[str, typer.Option(help="Value of <SYMBOL>.")] = "ALFA",
    version: Annotated[str, typer.Option(help="The FIX version: the value of <VERSION>.")] = "FIX.4.4",
    listen: Annotated[bool, typer.Option("--listen", help="Wait for an initiator instead of connecting.")] = False,
    any_text: Annotated[bool, typer.Option("--any-text", help="Accept any value in Text(58).")] = False,
    wait: Annotated[float, typer.Option(help="Timeout for each expected event, in seconds.")] = 10.0,
    record: Annotated[Path | None, typer.Option(help="Write the results to this file as JSON.")] = None,
    check_orders: Annotated[bool, typer.Option(help="Abort if a session has open orders.")] = True,
    tls: Authorities = None,
    certificate: Certificate = None,
    plain_tcp: PlainPassword = False,
) -> None:
    """Play FIX transcripts against an acceptor or an initiator, and report which pass.

    Example: ordinal certify 127.0.0.1:9001 --script config/conformance/order-entry --session ACME-1 --password demo
    """
    host, port = parse_address(address)
    if listen and tls is not None:
        raise UsageError(f"--tls {tls}: cannot be used with --listen")
    names = {"SENDER": session, "TARGET": target, "PASSWORD": password, "VERSION": version, "SYMBOL": symbol}
    certification = Certification(
        host,
        port,
        names,
        listen=listen,
        any_text=any_text,
        wait_s=wait,
        tls=parse_tls(tls, certificate),
        plain_tcp=plain_tcp,
        check_orders=check_orders,
    )
    started = time.time_ns()
    outcomes = uvloop.run(_print_outcomes(certification, script))
    if record is not None:
        _write(record, render_record(certification, outcomes, started, time.time_ns()), "--record")
    failed = sum(bool(outcome.failure) for outcome in outcomes)
    if failed:
        raise CheckFailedError(f"{failed} of {len(outcomes)} transcripts failed")


def _write(file: Path, text: str, option: str) -> None:
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    except OSError as error:
        raise UsageError(f"{option} {file}: {system_reason_of(error)}; choose a writable path") from error


async def _print_outcomes(certification: Certification, script: Path) -> list[TranscriptResult]:
    outcomes = []
    async for outcome in play_all(certification, script):
        outcomes.append(outcome)
        print(f"{outcome.name}: {printable(outcome.failure) or 'PASS'}", flush=True)
    return outcomes


def dictionary(
    version: Annotated[Version, typer.Option(help="The session's FIX version.")] = Version.FIX_4_4,
    dialect: Annotated[Dialect, typer.Option(help="The session's configured dialect.")] = Dialect.STRICT,
    gateway: Annotated[Port, typer.Option(help="The port that the session uses.")] = Port.ORDER_ENTRY,
    directory: Annotated[Path | None, typer.Option(help="Write to this directory, with standard names.")] = None,
) -> None:
    """Print a QuickFIX data dictionary of the messages that the venue sends and accepts.

    FIX.5.0SP2 has two, FIXT11.xml and FIX50SP2.xml, which are written with --directory.

    Example: ordinal dictionary --version FIX.4.4 --gateway drop_copy > ORDINAL44.xml
    """
    dictionaries = quickfix_dictionaries(version, dialect, gateway)
    if directory is None and len(dictionaries) > 1:
        raise UsageError(f"--version {version}: requires --directory, because it has {' and '.join(dictionaries)}")
    for name, text in dictionaries.items():
        if directory is None:
            print(text, end="")
        else:
            _write(directory / name, text, "--directory")


def parse_address(address: str) -> tuple[str, int]:
    """Split HOST:PORT. Raise UsageError if it is invalid."""
    host, _, port = address.rpartition(":")
    if not (host and port.isdecimal() and 1 <= int(port) <= 65535):
        raise UsageError(f"{address} is not allowed; allowed: HOST:PORT, such as 127.0.0.1:9001")
    return host, int(port)


def parse_tls(authorities: Path | None, certificate: Path | None) -> ssl.SSLContext | None:
    """Return the TLS client context, or None for plain TCP. Raise UsageError for invalid options."""
    if authorities is None:
        if certificate is not None:
            raise UsageError(f"--certificate {certificate}: requires --tls")
        return None
    try:
        return client_context(authorities, certificate)
    except OSError as error:
        allowed = "PEM files; the --certificate file must include its key"
        raise UsageError(f"--tls: {system_reason_of(error)}; allowed: {allowed}") from error


def replay(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="A LOBSTER message file or an order CSV; - is stdin.")],
    connect: Annotated[str, typer.Option(metavar="HOST:PORT", help="The order-entry port.")] = "127.0.0.1:9001",
    session: Annotated[str, typer.Option(help="SenderCompID of the session.")] = "CRUX-2",
    password: Annotated[str, typer.Option(envvar="ORDINAL_PASSWORD", help="The session's password.")] = "demo",
    target: Annotated[str, typer.Option(help="TargetCompID: the venue.")] = "ORDINAL",
    symbol: Annotated[str | None, typer.Option(help="Use this symbol instead of those in the file.")] = None,
    speed: Annotated[str, typer.Option(help="A multiple of the recorded speed, or max.")] = "1",
    cancel_open: Annotated[bool, typer.Option("--cancel-open", help="First cancel the session's open orders.")] = False,
    tls: Authorities = None,
    certificate: Certificate = None,
    plain_tcp: PlainPassword = False,
) -> None:
    """Play recorded order flow through FIX to a running venue, and print a summary.

    The whole file is validated first. The defaults fit the demo venue. Orders that are open at the end stay open.

    Example: ordinal replay config/replay-example.csv --speed 2
    """
    logon = LogonSettings(*parse_address(connect), session, target, password, parse_tls(tls, certificate))
    if password:
        check_private(logon.host, logon.port, logon.tls, plain_tcp)
    factor = _parse_speed(speed)
    if symbol is not None and not SYMBOL.fullmatch(symbol):
        raise UsageError(f"--symbol {symbol!r} is not allowed; allowed: {SYMBOL_TEXT}")
    with open_recording(file, symbol) as recording:
        with progress_bars() as progress:
            rows = recording.validate(progress)
        playback = Playback(recording, logon, factor)
        try:
            with progress_bars() as progress:
                uvloop.run(playback.run(cancel_open, lambda played: progress("replaying", played, rows)))
        except KeyboardInterrupt:
            raise CheckFailedError(f"{file}: interrupted after line {playback.player.line}") from None
        finally:
            if playback.player.summary.rows:
                _print_summary(playback.player, rows)


def _parse_speed(text: str) -> float:
    try:
        speed = math.inf if text == "max" else float(text)
    except ValueError:
        speed = 0
    if not speed >= _MIN_SPEED:
        raise UsageError(f"--speed {text} is not allowed; allowed: a factor from {_MIN_SPEED}, such as 10, or max")
    return speed


def _print_summary(player: Player, rows: int) -> None:
    summary = player.summary
    lines = [
        ("rows", summary.rows, "" if summary.rows == rows else f"of {rows}"),
        ("orders", summary.orders, ""),
        ("replaces", summary.replaces, ""),
        ("cancels", summary.cancels, ""),
        ("trades", summary.trades, ""),
        ("rejects", summary.rejects.total(), ""),
    ]
    for code, count in summary.rejects.most_common():
        first = summary.first_rejects[code]
        lines.append(("", count, f"first at line {first.line}: {printable(first.text)}"))
    lines.append(("skipped", summary.skipped.total(), ""))
    lines += [("", count, reason) for reason, count in sorted(summary.skipped.items())]
    if player.unanswered:
        lines.append(("unanswered", player.unanswered, "the venue may have processed them"))
    for name, count, note in lines:
        print(f"{name:<10} {count:>9}  {note}".rstrip())
