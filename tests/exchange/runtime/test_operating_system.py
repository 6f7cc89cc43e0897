"""The Linux system calls and their portable fallbacks behave alike."""

import errno
import os
import resource
import shutil
import signal
import socket
import subprocess
import sys
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from exchange.runtime import operating_system
from exchange.runtime.operating_system import ProcessActivity
from ordinal.http.listener import bind_unix
from tests.kit.macos import imitate_in_this_process, needs_linux
from tests.kit.macos.sitecustomize import imitate_macos
from tests.kit.waiting import wait_for


@pytest.fixture(params=["native", "macos", "missing names"])
def platform(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "macos":
        imitate_in_this_process(monkeypatch)
    elif request.param == "missing names":  # as in a Python for Linux that was built without them
        imitate_macos(partial(monkeypatch.setattr, raising=False), monkeypatch.delattr)


@pytest.mark.usefixtures("platform")
def test_sync_reports_failure(tmp_path: Path) -> None:
    with (tmp_path / "file").open("wb") as file:
        operating_system.sync_data(file.fileno())
        closed = file.fileno()
    with pytest.raises(OSError, match="Bad file descriptor"):
        operating_system.sync_data(closed)


@pytest.mark.parametrize(
    ("soft", "hard", "accepted", "expected"),
    [
        (1024, 524_288, 524_288, 524_288),
        (256, "infinite", 2**63, 1_048_576),  # macOS 11 and later
        (256, "infinite", 24_576, 10_240),  # earlier versions
        (20_000, "infinite", 24_576, 20_000),
        (256, 4096, 0, 256),  # a sandbox
    ],
)
def test_descriptor_limit_is_raised_to_a_finite_value(
    monkeypatch: pytest.MonkeyPatch, soft: int, hard: int | str, accepted: int, expected: int
) -> None:
    hard = resource.RLIM_INFINITY if hard == "infinite" else hard
    limits = [(soft, hard)]

    def set_limit(_: int, wanted: tuple[int, int]) -> None:
        if not 0 <= wanted[0] <= accepted:
            raise ValueError("current limit exceeds maximum limit")
        limits.append(wanted)

    monkeypatch.setattr(resource, "getrlimit", lambda _: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    operating_system.raise_descriptor_limit()
    assert limits[-1] == (expected, hard)


def test_only_the_range_of_open_descriptors_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    closed: list[tuple[int, int]] = []
    monkeypatch.setattr(os, "closerange", lambda *bounds: closed.append(bounds))
    monkeypatch.setattr(os, "listdir", lambda _: ["0", "1", "2", "100", "9", "20"])
    operating_system.close_descriptors(keep=9)
    assert closed == [(3, 9), (10, 101)]


@pytest.mark.parametrize(("used", "wanted"), [("0.0.0.0", "127.0.0.1"), ("127.0.0.1", "0.0.0.0")])
def test_port_in_use_on_an_overlapping_address_is_not_free(
    monkeypatch: pytest.MonkeyPatch, used: str, wanted: str
) -> None:
    def bind_like_macos(_: socket.socket, address: tuple[str, int]) -> None:
        if address == (used, 9001):
            raise OSError(errno.EADDRINUSE, "Address already in use")

    monkeypatch.setattr(operating_system, "USES_LINUX_CALLS", False)
    monkeypatch.setattr(socket.socket, "bind", bind_like_macos)
    operating_system.check_port_free(wanted, 9002)
    with pytest.raises(OSError, match="Address already in use"):
        operating_system.check_port_free(wanted, 9001)


@pytest.mark.usefixtures("platform")
def test_unix_socket_at_a_long_path_is_reached(tmp_path: Path) -> None:
    path = tmp_path / ("d" * 200) / "process.sock"
    path.parent.mkdir()
    with bind_unix(path), operating_system.connect_unix(path) as connection:
        assert (connection.getblocking(), operating_system.has_hung_up(connection)) == (False, False)


@pytest.mark.usefixtures("platform")
def test_alias_of_a_long_directory_is_short_and_temporary(tmp_path: Path) -> None:
    directory = tmp_path / ("d" * 200)
    directory.mkdir()
    with operating_system.alias_directory(directory) as alias:
        assert len(alias) < 32
        Path(alias, "file").write_text("text")
    assert (directory / "file").read_text() == "text"
    assert not Path(alias, "file").exists()


@needs_linux
def test_unsent_bytes_are_limited_although_python_lacks_the_name_of_the_option(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as sender:
        operating_system.limit_unsent_bytes(sender)
        sender.setblocking(False)
        assert sender.send(bytes(10_000_000)) < 500_000  # the peer's receive buffer takes a part too


@pytest.mark.usefixtures("platform")
def test_peer_of_the_same_user_is_trusted() -> None:
    left, right = socket.socketpair()
    with left, right:
        assert operating_system.is_trusted_peer(left)


@pytest.mark.usefixtures("platform")
async def test_child_is_seen_suspended_and_exited() -> None:
    child = subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE)  # noqa: ASYNC220
    with child:
        assert not operating_system.read_activity(child.pid).is_suspended
        child.send_signal(signal.SIGSTOP)
        os.waitpid(child.pid, os.WUNTRACED)  # noqa: ASYNC222
        is_suspended = operating_system.read_activity(child.pid).is_suspended
        child.kill()
        assert is_suspended
        assert [await operating_system.wait_for_exit(child) for _ in range(2)] == [-9, -9]
    assert operating_system.read_activity(child.pid) == ProcessActivity(False, 0.0)


@pytest.mark.usefixtures("platform")
def test_own_process_is_measured() -> None:
    assert 2**20 < operating_system.read_resident_bytes() < 2**36
    assert operating_system.read_activity(os.getpid()).cpu_s > 0
    assert 1 <= operating_system.count_usable_cpus() <= (os.cpu_count() or 1)


@needs_linux
@pytest.mark.parametrize("argument", ["n1/nats.conf", "--config={}/n1/nats.conf"])
def test_process_is_found_by_its_program_and_file_and_can_be_suspended(tmp_path: Path, argument: str) -> None:
    for node in ("n1", "n2"):
        (tmp_path / node).mkdir()
    (tmp_path / "server").symlink_to(shutil.which("sh"))
    command = [tmp_path / "server", "-c", "echo; read line", argument.format(tmp_path)]
    with subprocess.Popen(command, cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        try:
            server.stdout.readline()
            assert operating_system.find_process("server", tmp_path / "n2" / "nats.conf") is None
            assert operating_system.find_process("editor", tmp_path / "n1" / "nats.conf") is None
            assert operating_system.find_process("server", tmp_path / "n1" / "nats.conf") == server.pid
            assert operating_system.suspend_process(server.pid)
            wait_for(lambda: operating_system.read_activity(server.pid).is_suspended, True)
            operating_system.resume_process(server.pid)
            wait_for(lambda: operating_system.read_activity(server.pid).is_suspended, False)
        finally:
            server.kill()
    assert not operating_system.suspend_process(server.pid)


@pytest.mark.skipif(not operating_system.USES_LINUX_CALLS, reason="needs TCP_INFO")
@pytest.mark.parametrize(
    ("retransmits", "probes", "is_answering"), [(0, 0, True), (1, 1, True), (2, 0, False), (0, 2, False)]
)
def test_host_may_leave_one_packet_unanswered(retransmits: int, probes: int, is_answering: bool) -> None:
    connected = Mock(getsockopt=Mock(return_value=bytes((1, 0, retransmits, probes))))
    assert operating_system.is_host_answering(connected) is is_answering


@pytest.mark.usefixtures("platform")
def test_unix_socket_has_no_host_that_answers() -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        assert not operating_system.is_host_answering(ours)
