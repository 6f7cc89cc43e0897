"""Formats the commands that errors and health checks recommend, so that they work when they are pasted.

A command needs the config and options of its *target*: the venue or the ingester that this process works on. The
process sets the target once, when it sets up its logging. Any layer can then recommend a command without knowing a
path. Never put such a command in a record, or in a message to a member.
"""

import shlex
import shutil
import sys
from dataclasses import dataclass
from functools import cache
from importlib.util import find_spec
from pathlib import Path

from exchange.runtime.files import path_exists


@dataclass(frozen=True, slots=True)
class CommandTarget:
    """The config and the options with which a command reaches a venue or an ingester. None stands for the default."""

    config: str | None = None
    data: str | None = None
    port_base: int | None = None
    db: str | None = None


_target = CommandTarget()


def get_command_target() -> CommandTarget:
    """Return the target of the commands that this process recommends."""
    return _target


def set_command_target(target: CommandTarget) -> None:
    """Choose the target of the commands that this process recommends."""
    global _target  # noqa: PLW0603 - one process, one target
    _target = target


def format_command(command: str, arguments: str = "") -> str:
    """Return a shell command for this process's target. The config goes between `command` and `arguments`.

    The caller quotes any argument that needs it. Put the result at the end of a line or between backticks.
    """
    words = [find_program(), command, _target.config and shlex.quote(_target.config), arguments]
    for option, value in (("--data", _target.data), ("--port-base", _target.port_base), ("--db", _target.db)):
        if value is not None:
            words += [option, shlex.quote(str(value))]
    return " ".join(filter(None, words))


def format_install_remedy(package: str) -> str:
    """Return a text that says how to install the tested version of an optional package.

    The text ends with a command, so put it at the end of a line. The command names this process's Python, because the
    `pip` on PATH may belong to another environment.
    """
    python, arguments = shlex.quote(sys.executable), f"--constraint constraints.txt {shlex.quote(package)}"
    has_pip = find_spec("pip") is not None  # an environment that uv has created has no pip
    command = f"{python} -m pip install {arguments}" if has_pip else f"uv pip install {arguments} --python {python}"
    return f"in the directory of Ordinal's constraints.txt, run: {command}"


@cache
def find_program() -> str:
    """Return the word that runs this program in a shell: normally `ordinal`.

    Under `make run` or systemd, the script may not be on PATH. If it is beside this Python, return its quoted path.
    """
    script = Path(sys.executable).with_name("ordinal")
    return "ordinal" if shutil.which("ordinal") or not path_exists(script) else shlex.quote(str(script))
