"""After a start has failed, `ordinal status` says why, until a later start succeeds."""

import json
import os
import re
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from exchange.hosting import pending_commands
from ordinal.cli.app import run_command
from ordinal.errors import CheckFailedError
from ordinal.monitor.failed_start import list_failed_starts, record_failed_start
from ordinal.supervisor.node import lock_data_dir
from tests.kit.configs import CLUSTER
from tests.kit.disks import small_file_system
from tests.kit.operations import edit_config
from tests.kit.own_data import create_venue, read_refusal, start_venue, write_venue
from tests.kit.ports import free_port_base
from tests.kit.program import ordinal

Run = Callable[..., tuple[int, list[str]]]
FAILED = "the last start failed at TIME:"


def hide_time(text: str) -> list[str]:
    return re.sub(r"\S+Z, \d+ (s|min) ago", "TIME", text).splitlines()


@pytest.fixture
def spare(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (directory := tmp_path / "spare").mkdir()
    monkeypatch.setattr(pending_commands, "SPARE_DIRECTORY", directory)
    return directory


@pytest.fixture
def run(tmp_path: Path, spare: Path, capsys: pytest.CaptureFixture[str]) -> Run:
    def run(command: str, *options: str, config: Path = tmp_path / "venue.toml") -> tuple[int, list[str]]:
        code = run_command([command, str(config), "--data", str(tmp_path / "data"), *options])
        printed = capsys.readouterr()
        return code, hide_time(printed.out + printed.err)

    return run


def fail_start(config: Path, data: Path | None, error: Exception, node: str | None = None) -> None:
    with pytest.raises(type(error)), record_failed_start(config, data, node):
        raise error


def list_errors(config: Path, data: Path | None) -> list[tuple[str | None, str]]:
    return [(failure.node, *failure.error) for failure in list_failed_starts(config, data)]


def test_missing_first_disk_is_explained_and_its_mount_point_stays_empty(tmp_path: Path, run: Run) -> None:
    config = write_venue(tmp_path)
    (data := tmp_path / "data").mkdir()
    assert run("run")[0] == 1
    code, lines = run("status")
    assert (code, lines[:3]) == (
        3,
        [
            FAILED,
            f"  {data}: has no log of {config}, and a start alone does not create one",
            "  If the venue has run before, mount its disk or correct the data directory",
        ],
    )
    assert list(data.iterdir()) == []


def test_invalid_config_is_explained_once(tmp_path: Path, run: Run) -> None:
    edit_config(write_venue(tmp_path), ("segment_blocks", "segment_bloks"))
    _, (error,) = run("run")
    code, lines = run("status")
    assert (code, lines[:2], error in lines) == (2, [FAILED, f"  {error}"], False)


def test_second_start_of_a_running_venue_is_no_failure(tmp_path: Path, spare: Path) -> None:
    with lock_data_dir(tmp_path / "data"):
        fail_start(CLUSTER, tmp_path / "data", CheckFailedError("in use"))
    assert list_errors(CLUSTER, tmp_path / "data") == []


@pytest.mark.parametrize("directory", ["data", "data/run"])
def test_error_is_replaced_by_the_next_one_and_ends_with_an_orderly_stop(
    tmp_path: Path, spare: Path, directory: str
) -> None:
    data = tmp_path / "data"
    fail_start(CLUSTER, data, CheckFailedError("first"))
    (tmp_path / directory).mkdir(parents=True)
    fail_start(CLUSTER, data, KeyError("bug"))
    with record_failed_start(CLUSTER, data):
        assert list_errors(CLUSTER, data) == [(None, "KeyError: 'bug'")]
    assert (list_errors(CLUSTER, data), list(spare.iterdir())) == ([], [])


def test_each_node_has_its_own_error(tmp_path: Path, spare: Path) -> None:
    config = write_venue(tmp_path)
    for node in ("n1", "n2"):
        (tmp_path / "data/venue" / node / "run").mkdir(parents=True)
        fail_start(config, None, CheckFailedError(f"error of {node}"), node)
    with record_failed_start(config, None, "n1"):
        pass
    assert list_errors(config, None) == [("n2", "error of n2")]


def test_node_is_explained_while_the_cluster_is_unreachable(tmp_path: Path, run: Run) -> None:
    fail_start(CLUSTER, tmp_path / "data", CheckFailedError("no quorum"), "n2")
    code, lines = run("status", "--port-base", str(free_port_base((41, 42, 43))), config=CLUSTER)
    assert (code, lines[-3:-1]) == (3, ["the last start of node n2 failed at TIME:", "  no quorum"])


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_spare_file_of_a_stranger_is_ignored(tmp_path: Path, spare: Path) -> None:
    fail_start(CLUSTER, tmp_path / "data", CheckFailedError("run this command"))
    (file,) = spare.iterdir()
    os.chown(file, 54_321, -1)
    assert list_errors(CLUSTER, tmp_path / "data") == []


@pytest.mark.long
def test_full_disk_is_explained(tmp_path: Path, spare: Path) -> None:
    with small_file_system(tmp_path / "data", 1) as data:
        (data / "run").mkdir()
        (data / "ballast").write_bytes(bytes(1 << 20))
        fail_start(CLUSTER, data, CheckFailedError("no space"))
        assert list_errors(CLUSTER, data) == [(None, "no space")]


@pytest.mark.long
@pytest.mark.usefixtures("real_starts")  # forks would not use /var/tmp
def test_unmounted_second_disk_and_used_port_are_explained_until_the_venue_opens(scratch: Path) -> None:
    folder = scratch / "venue"
    config = create_venue(folder, disks=2)
    edit_config(config, ("[limits]", "[limits]\ncrashes_per_minute = 1"))
    target = (str(config), "--data", str(folder / "data"))
    with start_venue(folder):
        pass
    (folder / "second").rename(folder / "unmounted")
    _, refusal = read_refusal(folder)
    status = ordinal("status", *target)
    assert "mount the second disk" in refusal
    assert (status.returncode, hide_time(status.stdout)[:3]) == (
        1,
        ["health: failed, the venue is not running", FAILED, f"  {refusal}"],
    )
    (folder / "unmounted").rename(folder / "second")
    base = free_port_base((1,))
    with socket.create_server(("127.0.0.1", base + 1)):
        ordinal("run", *target, "--port-base", str(base))
    assert "address already in use" in ordinal("status", *target).stdout
    with start_venue(folder):
        assert json.loads(ordinal("status", *target, "--json").stdout)["failed_starts"] == []
