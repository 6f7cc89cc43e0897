"""Shared by the `ordinal` commands: common parameters, password input and console output."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from exchange.runtime.remedies import get_command_target, set_command_target
from ordinal.config.location import CONFIG_VARIABLE, DEFAULT_CONFIG, find_config
from ordinal.errors import UsageError

if TYPE_CHECKING:  # the functions import rich themselves, because the supervisor does not need it
    from rich.console import Console


# The commands that a command recommends repeat its own config, data directory and port base.


def _note_config(config: Path) -> Path:
    if config != find_config():
        set_command_target(replace(get_command_target(), config=str(config)))
    return config


def _note_data(data: Path | None) -> Path | None:
    set_command_target(replace(get_command_target(), data=None if data is None else str(data)))
    return data


def _note_port_base(port_base: int | None) -> int | None:
    set_command_target(replace(get_command_target(), port_base=port_base))
    return port_base


Config = Annotated[
    Path,
    typer.Argument(
        metavar="CONFIG",
        help=f"The venue's config. Default: {CONFIG_VARIABLE}, or else ./{DEFAULT_CONFIG}.",
        default_factory=find_config,
        show_default=False,
        callback=_note_config,
    ),
]
"""The parameter must be named `config`, so that `RootGroup` can insert the default before other arguments."""
Data = Annotated[
    Path | None,
    typer.Option(
        "--data",
        help="Data directory. Default: venue.data_dir, or else data/NAME next to NAME.toml or next to config/.",
        callback=_note_data,
    ),
]
PortBase = Annotated[
    int | None,
    typer.Option(
        "--port-base", help="The venue's port base: with 9100, port 9001 becomes 9101.", callback=_note_port_base
    ),
]
Host = Annotated[str | None, typer.Option("--host", help="Listen address. Overrides the config.")]
PlainTcp = Annotated[
    bool, typer.Option("--plain-tcp", help="Allow ports without TLS to listen on a non-loopback address.")
]
PlainPassword = Annotated[
    bool, typer.Option("--plain-tcp", help="Allow sending the password without TLS to a non-loopback address.")
]
PublicUrl = Annotated[
    str | None,
    typer.Option("--public-url", metavar="URL", help="The address at which clients reach it through a reverse proxy."),
]
TrustedProxies = Annotated[
    list[str] | None,
    typer.Option(
        "--trusted-proxy",
        metavar="ADDRESS",
        help="Believe the X-Forwarded-For of the proxy at this address, or in this network. Repeatable.",
    ),
]
AllowDemoCredentials = Annotated[
    bool,
    typer.Option(
        "--allow-demo-credentials",
        help="Allow the published demo passwords, token and secret on a non-loopback address.",
    ),
]
Node = Annotated[str | None, typer.Option("--node", metavar="NAME", help="A node of a JetStream venue, such as n1.")]
Bots = Annotated[bool, typer.Option("--bots", help="Also start the config's trading bots.")]
SafeMode = Annotated[
    bool, typer.Option("--safe-mode", help="Let nothing trade or be paid until `ordinal admin leave-safe-mode`.")
]
All = Annotated[bool, typer.Option("--all", help="Show everything, whatever the limit.")]
Json = Annotated[bool, typer.Option("--json", help="Machine-readable output.")]


def print_notice(text: str) -> None:
    """Say on stderr what a command has left out, after what it has printed so far."""
    sys.stdout.flush()
    print(text, file=sys.stderr)


def console() -> Console:
    """Return a console for tables. In a pipe it is wide enough that no column is truncated."""
    from rich.console import Console

    # Without emoji=False, rich would replace the ":X:" in a symbol such as "A:X:B".
    return Console(width=None if sys.stdout.isatty() else 200, emoji=False)


@contextmanager
def progress_bars(follow_notice: str = "") -> Iterator[Callable[[str, int, int], None]]:
    """Show a progress bar per name if stderr is a terminal.

    `follow_notice` is printed once when the first bar is full, for commands that keep running.
    """
    from rich.console import Console
    from rich.progress import Progress, TaskID

    with Progress(console=Console(stderr=True), transient=True, disable=not sys.stderr.isatty()) as bars:
        tasks: dict[str, TaskID] = {}

        def progress(name: str, done: int, total: int) -> None:
            nonlocal follow_notice
            if name not in tasks:
                tasks[name] = bars.add_task(name, total=total)
            bars.update(tasks[name], completed=done, total=total)
            if done == total and follow_notice and not bars.disable:
                bars.print(follow_notice)
                follow_notice = ""

        yield progress


def read_password(command: str, prompt: str) -> str:
    """Read a new password: prompt twice on a terminal, or read one line from a pipe.

    Raises UsageError, naming `command`, if the line is empty or not UTF-8.
    """
    if sys.stdin.isatty():
        return str(typer.prompt(prompt, hide_input=True, confirmation_prompt="Repeat password", err=True))
    try:
        password = sys.stdin.readline().rstrip("\n")
        password.encode()  # in the C locale, invalid bytes are read as surrogates
    except UnicodeError:
        password = ""
    if not password:
        raise UsageError(f"{command}: no password; allowed: one line of at least one character, in UTF-8")
    return password
