"""Chooses the `ordinal` command that runs a test's sandbox.

A full Ordinal runs its own code. The client's wheel has no server, so it runs the command on PATH, which belongs to
another Python environment. In both cases, the packages of the tested project must stay out of the sandbox.
"""

import os
import re
import shutil
import subprocess
import sys
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

from ordinal.client.runtime import reason_of
from ordinal.core_check import find_hiding_file
from ordinal.errors import CheckFailedError

DEADLINE_S = 120
"""The time in which a command must end, and a sandbox must start or stop."""
_GUIDE = "docs/testing/test-exchange.md, Install"


class Command(NamedTuple):
    """The words with which an `ordinal` command line begins, and the environment variables that it overrides.

    It does not keep the other variables, because pytest prints the arguments in a traceback, and some are secrets.
    """

    words: tuple[str, ...]
    overrides: dict[str, str]

    def build_environment(self) -> dict[str, str]:
        """Return all environment variables of the command."""
        return os.environ | self.overrides


class _Release(NamedTuple):
    major: int
    minor: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}"


def find_command(directory: Path) -> Command:
    """Return the command to run in `directory`. Raises CheckFailedError if it is missing or incompatible."""
    has_server = find_spec("ordinal.cli") is not None
    return _build_own_command(directory) if has_server else _find_command_on_path(directory)


def _build_own_command(directory: Path) -> Command:
    """Return this Python's own Ordinal, without the entries of PYTHONPATH that hide the core.

    The other entries stay, because Ordinal itself may come from one.
    """
    entries = filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))
    kept = [entry for entry in entries if not find_hiding_file([str(directory / entry)])]
    return Command((sys.executable, "-P", "-m", "ordinal.cli.console_script"), {"PYTHONPATH": os.pathsep.join(kept)})


def _find_command_on_path(directory: Path) -> Command:
    needed = _parse_release(version("ordinal-client"))
    program = shutil.which("ordinal")
    if program is None:
        problem = "the sandbox needs the command `ordinal`, which is not on PATH"
        raise CheckFailedError(f"{problem}; {_advise_installation(needed)}")
    # The command has its own Python, so the settings of this one do not apply. An empty variable counts as unset.
    command = Command((str(Path(program).absolute()),), {"PYTHONPATH": "", "PYTHONHOME": ""})
    _check_release(command, directory, needed)
    return command


def _check_release(command: Command, directory: Path, needed: _Release) -> None:
    """Accept the client's release, and later ones with its major version, whose API has only gained features."""
    (program,) = command.words
    output = _ask_version(command, directory)
    named = re.search(r"^ordinal (\d+\.\d+\S*)$", output, re.MULTILINE)
    if named is None:
        problem = f"`{program} --version` names no release of Ordinal"
        raise CheckFailedError(f"{problem}; {_advise_installation(needed)}. Its output ends with:\n{output[-2000:]}")
    found = _parse_release(named[1])
    problem = f"{program} is release {found}, which does not work with the client of release {needed}"
    if found < needed:
        raise CheckFailedError(f"{problem}; {_advise_installation(needed)}")
    if found.major != needed.major:
        raise CheckFailedError(f"{problem}; install the wheel that `ordinal client-wheel` writes ({_GUIDE})")


def _ask_version(command: Command, directory: Path) -> str:
    """Return all output of `--version`, or the reason why it has none."""
    try:
        return subprocess.run(
            [*command.words, "--version"],
            cwd=directory,
            env=command.build_environment(),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            timeout=DEADLINE_S,
            check=False,
        ).stdout
    except (OSError, subprocess.TimeoutExpired) as error:  # as when the command's interpreter has been removed
        return reason_of(error)


def _parse_release(full_version: str) -> _Release:
    major, minor = re.findall(r"\d+", full_version)[:2]
    return _Release(int(major), int(minor))


def _advise_installation(release: _Release) -> str:
    return f"install Ordinal {release} in an environment of its own, and put its command on PATH ({_GUIDE})"
