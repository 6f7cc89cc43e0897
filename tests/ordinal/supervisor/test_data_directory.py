"""The config determines the data directory. Each node has its own, and a directory belongs to one engine."""

import errno
import fcntl
import os
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from ordinal.cli.app import run_command
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import default_data_dir
from ordinal.errors import UsageError
from ordinal.supervisor.data_directory import make_run_dir, prepare_data_dir
from tests.kit.configs import CLUSTER, CONFIGS, DEMO, write_cluster, write_demo
from tests.kit.ports import CLUSTER_PORT_OFFSETS, PORT_OFFSETS, free_port_base
from tests.kit.program import ORDINAL, ordinal

REMEDY = "choose another directory, and to keep the venue, use ordinal move (docs/venue/move.md)"
USE_LOCAL_DISK = "choose a directory on a local disk, not a shared folder or network drive (in WSL, not under /mnt)"


@pytest.fixture(autouse=True)
def working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        ("venue.toml", "data/venue"),
        ("acme/other.toml", "acme/data/other"),
        ("acme/config/venue.toml", "acme/data/venue"),
        ("acme/config/../venue.toml", "acme/data/venue"),
        ("link.toml", "data/link"),
        ("linked/venue.toml", "acme/data/venue"),
    ],
)
def test_default_directory_follows_the_config(config: str, expected: str, tmp_path: Path) -> None:
    Path("acme/config").mkdir(parents=True)
    Path("link.toml").symlink_to("acme/venue.toml")
    Path("linked").symlink_to("acme/config")
    assert default_data_dir(Path(config)) == tmp_path / expected


def test_shipped_configs_keep_their_data_in_the_repository_root() -> None:
    assert default_data_dir(CONFIGS / "demo.toml") == CONFIGS.parent.resolve() / "data/demo"


@contextmanager
def run_until_open(*arguments: str, cwd: Path) -> Iterator[list[str]]:
    """Run a venue in the working directory `cwd`, and yield its banner's lines about the data."""
    with subprocess.Popen([ORDINAL, "run", *arguments], cwd=cwd, stdout=subprocess.PIPE, text=True) as process:
        try:
            banner = []
            for line in process.stdout:
                if line == "Ctrl-C stops it\n":
                    break
                banner.append(line.strip())
            yield banner[-2:]
        finally:
            process.terminate()


@pytest.mark.long
def test_venue_continues_from_any_working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    home, elsewhere = tmp_path / "home", tmp_path / "elsewhere"
    config = write_demo(home, layout="single")
    ports = ("--port-base", str(free_port_base(PORT_OFFSETS)))
    data = f"data             {home}/data/venue"
    with run_until_open("venue.toml", *ports, cwd=home) as banner:
        assert banner == [data, "history          NEW VENUE: no earlier log was found, so IDs start again"]
    elsewhere.mkdir()
    (elsewhere / "link.toml").symlink_to(config)
    monkeypatch.chdir(elsewhere)
    with run_until_open(str(config), *ports, cwd=elsewhere) as banner:
        assert banner == [data, "history          continued from the log in this directory"]
        assert run_command(["admin", "link.toml", "instrument", "halt", "ALFA", *ports]) == 0
    monkeypatch.setenv("ORDINAL_CONFIG", "../home/venue.toml")
    assert run_command(["book", "ALFA"]) == 0
    assert run_command(["export", "--out", "day"]) == 0
    assert sorted(path.name for path in elsewhere.iterdir()) == ["day", "link.toml"]


@pytest.mark.parametrize("command", ["run --node n1", "run-cluster", "process gateway-1", "nats-config --node n1"])
def test_local_data_is_rejected_after_the_config_changes_to_jetstream(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("data/venue/log").mkdir(parents=True)
    name, *options = command.split()
    assert run_command([name, str(write_cluster(Path())), *options]) == 2
    expected = f"data/venue: belongs to the local engine, but venue.toml uses jetstream; {REMEDY}\n"
    assert capsys.readouterr().err == f"--data {Path.cwd()}/{expected}"


@pytest.mark.parametrize("command", ["run", "process sequencer", "run --data data/venue/n1"])
def test_jetstream_data_is_rejected_after_the_config_changes_to_local(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster = load_venue(write_cluster(Path()), free_port_base(CLUSTER_PORT_OFFSETS))
    assert prepare_data_dir(cluster, None, "n1") == Path.cwd() / "data/venue/n1"
    name, *options = command.split()
    assert run_command([name, str(write_demo(Path())), *options]) == 2
    assert capsys.readouterr().err.endswith(f": belongs to the jetstream engine, but venue.toml uses local; {REMEDY}\n")


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["run", CLUSTER], "--node: missing; allowed: n1, n2, n3 (ordinal run-cluster starts them all)"),
        (["run", DEMO, "--node", "n1"], f"--node n1: {DEMO} uses the local engine, which has no nodes; omit --node"),
        (
            ["run-cluster", DEMO],
            f"{DEMO}: uses the local engine; start it with ordinal run, or use config/cluster.toml",
        ),
        (["nats-config", CLUSTER, "--node", "n9"], "--node n9: not a node with a nats_port; allowed: n1, n2, n3"),
    ],
    ids=["no node", "local node", "local trial", "unknown node"],
)
def test_wrong_use_is_one_line(arguments: list[object], expected: str) -> None:
    done = ordinal(*map(str, arguments))
    assert (done.returncode, done.stderr) == (2, f"{expected}\n")
    assert not Path("data").exists()


def fail_with(number: int) -> Callable[..., None]:
    def fail(*_: object) -> None:
        raise OSError(number, "Reason")

    return fail


@pytest.mark.parametrize(
    "command", [["run", str(DEMO)], ["process", str(DEMO), "sequencer"], ["game", "--host", "127.0.0.1"], ["sandbox"]]
)
def test_directory_without_unix_sockets_is_rejected(
    command: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(socket.socket, "bind", fail_with(errno.EOPNOTSUPP))
    monkeypatch.setattr(os, "execv", fail_with(errno.ENOEXEC))
    assert run_command([*command, "--data", str(tmp_path / "data")]) == 2
    problem = "its file system cannot hold a Unix socket (Reason)"
    assert capsys.readouterr().err == f"--data {tmp_path / 'data'}: {problem}; {USE_LOCAL_DISK}\n"


@pytest.mark.parametrize(
    ("owner", "name", "replacement", "problem"),
    [
        (fcntl, "flock", fail_with(errno.ENOLCK), "lock a file (Reason)"),
        (os, "fsync", fail_with(errno.EINVAL), "sync a directory (Reason)"),
        (Path, "chmod", fail_with(errno.EPERM), "keep files private (Reason)"),
        (Path, "chmod", lambda path, _: os.chmod(path, 0o777), "keep files private (mode 0600 becomes 0777)"),  # noqa: PTH101
    ],
)
def test_directory_without_locks_syncs_or_modes_is_rejected(
    owner: object, name: str, replacement: object, problem: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(fcntl, "F_FULLFSYNC", raising=False)
    monkeypatch.setattr(owner, name, replacement)
    with pytest.raises(UsageError) as raised:
        make_run_dir(Path("data"))
    assert str(raised.value) == f"--data data: its file system cannot {problem}; {USE_LOCAL_DISK}"
    assert list(Path("data/run").iterdir()) == []


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EIO, errno.ENFILE])
def test_temporary_error_is_not_blamed_on_the_file_system(number: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket.socket, "bind", fail_with(number))
    assert make_run_dir(Path("data")).is_dir()
