"""Shared by the `ordinal` commands: common parameters, password input and console output."""

import sys
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console

from operations.errors import UsageError

Config = Annotated[Path, typer.Argument(metavar="CONFIG", help="The venue's config, such as config/demo.toml.")]
Data = Annotated[Path | None, typer.Option("--data", help="Data directory. Default: ./data/<name of the config>.")]


def console() -> Console:
    """Return a console for tables. In a pipe it is wide enough that no column is truncated."""
    # Without emoji=False, rich would replace the ":X:" in a symbol such as "A:X:B".
    return Console(width=None if sys.stdout.isatty() else 200, emoji=False)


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
