"""What commands of `ordinal` share: the venue they are for, a password asked for, and output for people."""

import sys
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console

from operations.errors import UsageError

Config = Annotated[Path, typer.Argument(metavar="CONFIG", help="The venue's config, such as config/demo.toml.")]
Data = Annotated[Path | None, typer.Option("--data", help="Data directory. Default: ./data/<name of the config>.")]


def console() -> Console:
    """Output for a human; in a pipe wide enough that no column is cut."""
    # Without emoji=False, rich would replace the ":X:" in a symbol such as "A:X:B".
    return Console(width=None if sys.stdout.isatty() else 200, emoji=False)


def read_password(command: str, prompt: str) -> str:
    """A new password: asked for twice on a terminal, or a line of a pipe.

    UsageError, naming the command, when the line is empty.
    """
    if sys.stdin.isatty():
        return str(typer.prompt(prompt, hide_input=True, confirmation_prompt="Once more", err=True))
    try:
        password = sys.stdin.readline().rstrip("\n")
        password.encode()  # where the locale is C, what is no text has been let through
    except UnicodeError:
        password = ""
    if not password:
        raise UsageError(f"{command}: no password; allowed: one line of at least one character, in UTF-8")
    return password
