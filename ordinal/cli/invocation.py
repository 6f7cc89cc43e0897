"""Runs a command: supplies its default config, and maps its errors to messages and exit codes."""

import errno
import os
import shlex
import sys
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

import typer
from typer.core import TyperGroup, TyperOption

from exchange.record_text import printable
from exchange.runtime.files import path_exists
from exchange.runtime.journald import Priority, add_priority
from exchange.runtime.reasons import system_reason_of
from exchange.runtime.remedies import CommandTarget, find_program, set_command_target
from exchange.streams.api import HistoryRemovedError, LogError
from ordinal.config.location import find_config
from ordinal.errors import CommandError, PortsInUseError, UnreachableError

_VALIDATOR_PREFIX = "Value error, "
"""What typer's validator puts before the reason for an invalid value."""
_FILE_REMEDIES = {
    errno.EACCES: "run the command as the venue's user, and give that user all of the venue's files",
    errno.EROFS: "mount the disk for writing",
}


class RootGroup(TyperGroup):
    """The `ordinal` command. `Any` stands for the parser's contexts and commands, which typer does not export."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the options before the subcommand. Any help is printed here or later."""
        _hide_flag_types(self, ctx)
        return super().parse_args(ctx, args)

    def resolve_command(self, ctx: Any, args: list[str]) -> tuple[str | None, Any, list[str]]:
        """Find the subcommand, and insert the default config if its other arguments would take the place of CONFIG.

        The parser's own default is not enough, because it would take the SYMBOL of `book SYMBOL` for the config.
        """
        name, command, rest = super().resolve_command(ctx, args)
        if command is not None and _needs_config_inserted(command, rest):
            rest = [str(find_config()), *rest]
        return name, command, rest


def _hide_flag_types(command: Any, context: Any) -> None:
    """Remove `<bool>` from the help of every flag, where it suggests that the flag takes a value."""
    for parameter in command.get_params(context):
        if isinstance(parameter, TyperOption) and parameter.is_flag:
            parameter.metavar = ""
    if isinstance(command, TyperGroup):
        for subcommand in command.commands.values():
            _hide_flag_types(subcommand, context)


def _needs_config_inserted(command: Any, arguments: list[str]) -> bool:
    """Return whether the command takes the venue's config, and its first argument is something else."""
    names = [parameter.name for parameter in command.params if parameter.param_type_name == "argument"]
    words = _drop_options(command, arguments)
    if "config" not in names or not words or words[0].endswith(".toml"):
        return False
    is_path = os.sep in words[0] or path_exists(Path(words[0]))
    if isinstance(command, TyperGroup):
        return words[0] in command.commands or not is_path
    if command.name == "audit":  # its other argument is optional, so their number does not tell
        return not is_path
    return len(words) < len(names)


def _drop_options(command: Any, arguments: list[str]) -> list[str]:
    """Return the arguments without the command's options and their values."""
    options = (it for it in command.params if isinstance(it, TyperOption) and not it.is_flag)
    with_value = {spelling for option in options for spelling in option.opts}
    kept, words = [], iter(arguments)
    for word in words:
        if word in with_value:
            next(words, None)
        elif not word.startswith("-"):
            kept.append(word)
    return kept


def invoke_alone(command: Callable[..., None], arguments: list[str]) -> int:
    """Run `ordinal` with only this command, which the first argument must name, and return the exit code."""
    app = typer.Typer(name="ordinal", cls=RootGroup, pretty_exceptions_enable=False)
    app.callback()(lambda: None)  # without a callback, typer would make the only command the program itself
    app.command()(command)
    return invoke(app, arguments)


@cache
def build_parser(app: typer.Typer) -> Any:
    """Return the parser of `app`. Calling `app` would build it for every command, which takes a tenth of a second."""
    return typer.main.get_command(app)


def invoke(app: typer.Typer, arguments: list[str]) -> int:
    """Run a command of `app` and return the exit code. User errors are printed without a traceback."""
    try:
        # typer returns the code of an Exit instead of raising it, and turns Ctrl-C into Exit(130).
        return 1 if build_parser(app)(arguments, standalone_mode=False) else 0
    except CommandError as error:
        for line in error.lines:
            _print_error(printable(line))
        if isinstance(error, PortsInUseError) and error.free_base is not None:
            command = _format_with_port_base(arguments, error.free_base)
            _print_error(printable(f"To use free ports, run: {command}"))
        return error.exit_code
    except HistoryRemovedError as error:
        remedy = "choose a later range, or pass a backup to --data"
        _print_error(f"part of this range is no longer in the log: {error}; {remedy}")
        return 1
    except LogError as error:  # damaged history, or a cluster that has lost its quorum
        _print_error(str(error))
        return UnreachableError.exit_code if error.retryable else 1
    except typer.TyperException as error:
        # The message is empty if no command was given; typer has then printed the help.
        if message := error.format_message():
            _print_error(f"ordinal: {message.replace(_VALIDATOR_PREFIX, '')}")
        return 2
    except KeyboardInterrupt, typer.Abort:
        return 1
    except OSError as error:
        if error.errno == errno.ENOSPC:
            _print_error(f"ordinal: write failed: {system_reason_of(error)}")
            discard_stdout()
        elif error.errno in _FILE_REMEDIES and error.filename:
            _print_error(printable(f"{error.filename}: {system_reason_of(error)}; {_FILE_REMEDIES[error.errno]}"))
        else:
            raise
        return 1
    finally:
        set_command_target(CommandTarget())


def _print_error(text: str) -> None:
    print(add_priority(text, Priority.ERROR), file=sys.stderr)


def _format_with_port_base(arguments: list[str], port_base: int) -> str:
    """Return the shell command that has these arguments, but another port base."""
    kept, words = [], iter(arguments)
    for word in words:
        if word == "--port-base":
            next(words)
        elif not word.startswith("--port-base="):
            kept.append(word)
    return f"{find_program()} {shlex.join(kept)} --port-base {port_base}"


def discard_stdout() -> None:
    """Redirect stdout to /dev/null, so that flushing its buffer at exit does not fail again."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
