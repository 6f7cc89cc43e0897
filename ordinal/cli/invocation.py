"""Runs a command and maps its errors to messages and exit codes."""

import errno
import os
import sys
from pathlib import Path

import typer

from ordinal.errors import CommandError, UnreachableError
from ordinal.exchange.record_text import printable
from ordinal.exchange.streams.api import LogError
from ordinal.exchange.telemetry.reasons import system_reason_of

CONFIG_VARIABLE = "ORDINAL_CONFIG"

_PARSER_USAGE_ERROR: type[Exception] = typer.BadParameter.__mro__[2]
"""The parser's base class for usage errors, which typer does not export."""


def invoke(app: typer.Typer, arguments: list[str]) -> int:
    """Run a command of `app` and return the exit code. User errors are printed without a traceback."""
    try:
        # typer returns the code of an Exit instead of raising it, and turns Ctrl-C into Exit(130).
        return 1 if app(_insert_config(app, arguments), standalone_mode=False) else 0
    except CommandError as error:
        for line in error.lines:
            print(printable(line), file=sys.stderr)
        return error.exit_code
    except LogError as error:  # damaged or removed history, or a cluster that has lost its quorum
        print(error, file=sys.stderr)
        return UnreachableError.exit_code if error.retryable else 1
    except _PARSER_USAGE_ERROR as error:
        # The message is empty if no command was given; typer has then printed the help.
        if message := error.format_message():  # type: ignore[attr-defined]
            print(f"ordinal: {message}", file=sys.stderr)
        return 2
    except (KeyboardInterrupt, typer.Abort):
        return 1
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        print(f"ordinal: write failed: {system_reason_of(error)}", file=sys.stderr)
        discard_stdout()
        return 1


def _insert_config(app: typer.Typer, arguments: list[str]) -> list[str]:
    """Insert the path in ORDINAL_CONFIG if the command takes the venue's config and its first argument is not one.

    The parser's own `envvar` cannot do this, because it would take the SYMBOL of `book SYMBOL` for the config.
    """
    config = os.environ.get(CONFIG_VARIABLE)
    if not config or not arguments:
        return arguments
    name, *rest = arguments
    command = getattr(typer.main.get_command(app), "commands", {}).get(name)
    if command is None or not any(it.name == "config" and it.param_type_name == "argument" for it in command.params):
        return arguments
    options = (it for it in command.params if it.param_type_name == "option" and not it.is_flag)
    with_value = {spelling for option in options for spelling in option.opts}
    words = iter(rest)
    for word in words:
        if word in with_value:
            next(words, None)
        elif not word.startswith("-"):
            is_backup = name == "audit" and Path(word).is_dir()
            return arguments if word.endswith(".toml") or is_backup else [name, config, *rest]
    return arguments if hasattr(command, "commands") else [name, config, *rest]  # a bare group shows its help


def discard_stdout() -> None:
    """Redirect stdout to /dev/null, so that flushing its buffer at exit does not fail again."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
