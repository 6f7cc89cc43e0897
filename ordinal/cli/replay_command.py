"""`ordinal replay`: plays recorded order flow to a running venue."""

import math
from pathlib import Path
from typing import Annotated

import typer
import uvloop

from ordinal.cli.fix_commands import Authorities, Certificate, parse_address, parse_tls
from ordinal.cli.parameters import progress_bars
from ordinal.errors import CheckFailedError, UsageError
from ordinal.exchange.record_text import printable
from ordinal.fix_tools.replay.events import SYMBOL, SYMBOL_TEXT
from ordinal.fix_tools.replay.playback import Playback
from ordinal.fix_tools.replay.player import Player
from ordinal.fix_tools.replay.recording import open_recording
from ordinal.fix_tools.session import LogonSettings

_MIN_SPEED = 0.001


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
) -> None:
    """Play recorded order flow through FIX to a running venue, and print a summary.

    The whole file is validated first. The defaults fit the demo venue. Orders that are open at the end stay open.

    Example: ordinal replay config/replay-example.csv --speed 2
    """
    logon = LogonSettings(*parse_address(connect), session, target, password, parse_tls(tls, certificate))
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
