"""Runs `ordinal` so that a venue's processes share one import: `python forked_venue.py run CONFIG`.

This program imports every service, and forks idle spares before it becomes the supervisor. When the supervisor starts
a process, a spare takes its place. A spare is a real child, so the supervisor watches, signals and reaps it as usual.
The command server does the same without the imports.

Forks share their modules and their hash seed, and so could hide a missing import or a replica that depends on that
seed. Tests with the fixture `real_starts` therefore start every process as in production.
"""

import gc
import importlib
import json
import os
import runpy
import signal
import subprocess
import sys
import tomllib
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any, TextIO

_MAX_SPARES = 16
"""More than the processes of most tests. Any further ones run the real command."""
_COMMAND_LINE = "ordinal.cli.console_script"
_ENTRY_MODULES = (_COMMAND_LINE, "ordinal.supervisor.host", "ordinal.fix_tools.bots.run_bots", "ordinal.game.server")
_PRELOADED = (
    "ordinal.cli.venue_command",
    "exchange.ledger.risk",
    "exchange.ledger.transactor.transactor",
    "exchange.market_data.decoder",
    "exchange.matching.matcher",
)


class Spare:
    """A fork that waits for its command. It has the methods of Popen that a supervisor uses."""

    def __init__(self, pid: int, requests: TextIO) -> None:
        self.pid = pid
        self.requests = requests
        self.returncode: int | None = None

    def poll(self, options: int = os.WNOHANG) -> int | None:
        if self.returncode is None:
            pid, status = os.waitpid(self.pid, options)
            self.returncode = os.waitstatus_to_exitcode(status) if pid else None
        return self.returncode

    def wait(self) -> int | None:
        return self.poll(options=0)

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def import_services() -> None:
    """Import what the processes of a venue need, in this release or an earlier one."""
    for module in (*_PRELOADED, *importlib.import_module("ordinal.supervisor.host")._BODIES.values()):
        importlib.import_module(module)


def run_supervisor() -> None:
    """Fork the spares, and run the command line in this process."""
    spares: list[Spare] = []
    for _ in range(_count_spares()):
        reader, writer = os.pipe()
        spares.append(Spare(os.fork(), os.fdopen(writer, "w")))
        if spares[-1].pid == 0:
            for spare in spares:
                spare.requests.close()
            _run_spare(reader)
        os.close(reader)
    _start_children_in(spares)
    importlib.import_module(_COMMAND_LINE).main()


def _count_spares() -> int:
    """Return how many processes the command may start. Unused forks would be much of a small venue's start."""
    with suppress(IndexError, OSError, ValueError):
        config = tomllib.loads(Path(sys.argv[2]).read_text())
        if "node" not in config and (config.get("venue", {}).get("layout") == "single" or "process" in config):
            return len(config.get("process", ())) + 3  # for that of the layout, the bots, or restarts
    return _MAX_SPARES


def _start_children_in(spares: list[Spare]) -> None:
    started: list[list[str]] = []

    def start(command: list[str], **options: Any) -> Spare | subprocess.Popen[bytes]:
        modules = [word for word in command if word in _ENTRY_MODULES]
        may_have_changed = command in started and "PYTHONPATH" in os.environ  # a test can edit its own checkout
        if not modules or not spares or may_have_changed:
            return subprocess.Popen(command, **options)
        started.append(command)
        spare = spares.pop()
        os.setpgid(spare.pid, spare.pid)
        with spare.requests:
            arguments = command[command.index(modules[0]) :]
            json.dump([arguments, options["env"], options["stdout"] == subprocess.DEVNULL], spare.requests)
        return spare

    child_process = importlib.import_module("ordinal.supervisor.child_process")
    child_process.subprocess = SimpleNamespace(Popen=start, DEVNULL=subprocess.DEVNULL)


def _run_spare(reader: int) -> None:
    """Wait for a command, run it and exit. An unused spare exits with its supervisor."""
    with os.fdopen(reader) as requests:
        request = requests.read()
    if not request:
        os._exit(0)
    sys.argv, environment, discards_stdout = json.loads(request)
    os.environ.update(environment)
    if discards_stdout:
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    if sys.argv[0] == _COMMAND_LINE:  # a node of `run-cluster`, which is a supervisor itself
        importlib.import_module("exchange.hosting.termination").exit_with_supervisor()
        run_supervisor()
    sys.modules.pop(sys.argv[0], None)  # runpy warns about a module that has been imported
    runpy.run_module(sys.argv[0], run_name="__main__")
    sys.exit()


if __name__ == "__main__":
    gc.disable()
    import_services()
    gc.freeze()
    gc.enable()
    run_supervisor()
