"""Runs a command and maps its errors to messages and exit codes."""

import errno
import os
import sys

import typer

from exchange.streams.api import LogError
from exchange.telemetry.reasons import system_reason_of
from operations.errors import CommandError, UnreachableError
from operations.history.record_text import printable

_PARSER_USAGE_ERROR: type[Exception] = typer.BadParameter.__mro__[2]
"""The parser's base class for usage errors, which typer does not export."""


def invoke(app: typer.Typer, arguments: list[str]) -> int:
    """Run a command of `app` and return the exit code. User errors are printed without a traceback."""
    try:
        # typer returns the code of an Exit instead of raising it, and turns Ctrl-C into Exit(130).
        return 1 if app(arguments, standalone_mode=False) else 0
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


def discard_stdout() -> None:
    """Redirect stdout to /dev/null, so that flushing its buffer at exit does not fail again."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
