"""A child is awaited without polling, and is killed when its parent exits for any reason."""

import fcntl
import os
import select
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from exchange.runtime.operating_system import open_pidfd
from ordinal.supervisor.child_process import ChildProcess, command_line, describe_exit
from tests.kit.macos import needs_linux
from tests.kit.waiting import until


async def test_the_exit_of_a_child_is_awaited() -> None:
    child = ChildProcess([sys.executable, "-c", "raise SystemExit(7)"])
    assert await child.exited() == 7


async def test_child_is_awaited_without_os_pidfd_open(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    child = ChildProcess([sys.executable, "-c", "raise SystemExit(7)"])
    assert [await child.exited(), await child.exited()] == [7, 7], "also after it was reaped"


async def test_killed_child_reports_its_signal() -> None:
    child = ChildProcess([sys.executable, "-c", "import time; time.sleep(60)"])
    child.kill()
    assert describe_exit(await child.exited()) == "signal SIGKILL"


def test_exit_status_is_formatted() -> None:
    assert [describe_exit(code) for code in (0, 1, -signal.SIGTERM, -99)] == [
        "exit code 0", "exit code 1", "signal SIGTERM", "signal 99",
    ]  # fmt: skip


def test_nothing_is_imported_from_the_working_directory() -> None:
    assert command_line("exchange.hosting.run_sequencer", Path("run/s.json")) == [
        sys.executable, "-P", "-m", "exchange.hosting.run_sequencer", "run/s.json",
    ]  # fmt: skip


PARENT = """
import sys, time
from ordinal.supervisor.child_process import ChildProcess
child = ChildProcess([sys.executable, "-c", sys.argv[1]])
time.sleep(60)
"""
CHILD = """
import os, time
from exchange.hosting.termination import exit_with_supervisor
parent = os.getppid()
if {started}:
    exit_with_supervisor()
print(os.getpid(), flush=True)
while os.getppid() == parent:
    time.sleep(0.01)
if not {started}:
    exit_with_supervisor()
time.sleep(60)
"""


@pytest.mark.parametrize("started", [True, False], ids=["running", "starting"])
@pytest.mark.parametrize("portable", ["0", "1"], ids=["linux", "portable"])
@needs_linux
def test_a_child_dies_with_a_parent_that_is_killed(started: bool, portable: str) -> None:
    command = [sys.executable, "-c", PARENT, CHILD.format(started=started)]
    parent = subprocess.Popen(
        command, stdout=subprocess.PIPE, text=True, env=os.environ | {"ORDINAL_PORTABLE": portable}
    )
    assert parent.stdout is not None
    child = open_pidfd(int(parent.stdout.readline()))
    parent.kill()
    parent.wait()
    parent.stdout.close()
    os.set_blocking(child, False)
    # A grandchild cannot be waited for, but its pidfd becomes readable when it exits.
    assert select.select([child], [], [], 30)[0] == [child]
    os.close(child)


async def test_fork_of_an_exited_child_does_not_keep_its_lock(tmp_path: Path) -> None:
    program = "import fcntl, os, sys, time\n"
    program += "fcntl.flock(file := open(sys.argv[1]), fcntl.LOCK_EX); os.fork() or time.sleep(90)"
    with (tmp_path / "lock").open("w") as lock:
        assert await ChildProcess([sys.executable, "-c", program, lock.name]).exited() == 0

        def is_free() -> bool:
            with suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return True
            return False

        await until(is_free)
