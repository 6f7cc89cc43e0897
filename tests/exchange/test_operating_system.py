"""The Linux system calls and their portable fallbacks behave alike, and no other module makes those calls."""

import os
import re
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from ordinal.exchange import operating_system
from ordinal.exchange.operating_system import ProcessActivity
from tests.tidy.sources import PACKAGES, ROOT

LINUX_ONLY = re.compile(
    r"\.prctl\(|\.syscall\(|os\.(pidfd_open|fdatasync|sched_\w+|O_PATH|O_TMPFILE|posix_fallocate|copy_file_range)"
    r"|socket\.(SO_PEERCRED|TCP_USER_TIMEOUT)|\"/proc"
)


@pytest.fixture(params=["linux", "portable"], autouse=True)
def platform(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "portable":
        monkeypatch.setattr(operating_system, "USES_LINUX_CALLS", False)
        monkeypatch.setattr(operating_system, "_libc", None)
        for name in ("fdatasync", "sched_getaffinity", "O_PATH"):
            monkeypatch.delattr(os, name)
        for name in ("SO_PEERCRED", "TCP_USER_TIMEOUT"):
            monkeypatch.delattr(socket, name)


def test_only_one_module_makes_linux_only_calls() -> None:
    files = [file for package in PACKAGES for file in (ROOT / package).rglob("*.py")]
    callers = [str(file.relative_to(ROOT)) for file in files if LINUX_ONLY.search(file.read_text())]
    assert callers == ["exchange/operating_system.py"]


def test_sync_reports_failure(tmp_path: Path) -> None:
    with (tmp_path / "file").open("wb") as file:
        operating_system.sync_data(file.fileno())
    left, right = socket.socketpair()
    with left, right, pytest.raises(OSError, match="Invalid argument"):
        operating_system.sync_data(left.fileno())


def test_alias_of_a_long_directory_is_short_and_temporary(tmp_path: Path) -> None:
    directory = tmp_path / ("d" * 200)
    directory.mkdir()
    with operating_system.alias_directory(directory) as alias:
        assert len(alias) < 32
        Path(alias, "file").write_text("text")
    assert (directory / "file").read_text() == "text"
    assert not Path(alias, "file").exists()


def test_peer_of_the_same_user_is_trusted() -> None:
    left, right = socket.socketpair()
    with left, right:
        assert operating_system.is_trusted_peer(left)


async def test_child_is_seen_suspended_and_exited() -> None:
    child = subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE)  # noqa: ASYNC220
    with child:
        assert not operating_system.read_activity(child.pid).is_suspended
        child.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, child.pid, os.WSTOPPED)  # noqa: ASYNC222
        is_suspended = operating_system.read_activity(child.pid).is_suspended
        child.kill()
        assert is_suspended
        assert [await operating_system.wait_for_exit(child) for _ in range(2)] == [-9, -9]
    assert operating_system.read_activity(child.pid) == ProcessActivity(False, 0.0)


def test_own_process_is_measured() -> None:
    assert 2**20 < operating_system.read_resident_bytes() < 2**36
    assert operating_system.read_activity(os.getpid()).cpu_s > 0
    assert 1 <= operating_system.count_usable_cpus() <= (os.cpu_count() or 1)
