"""`durability.second_disk` adds a disk to any layout, and only the accepted directory is used as that disk."""

import shutil
from pathlib import Path

import pytest

from exchange.hosting.second_disk import accept_disk, explain_unknown_disk
from ordinal.cli.app import run_command
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import plan_processes
from ordinal.errors import CheckFailedError, ConfigError
from ordinal.supervisor.data_directory import prepare_start
from tests.kit.configs import set_trial, write_cluster, write_demo
from tests.kit.operations import edit_config
from tests.kit.own_data import write_venue

KEY = ("settle_level = 1", 'second_disk = "/second/venue"')


@pytest.mark.parametrize("layout", ["standard", "parallel", "low-latency", "single"])
def test_key_adds_a_disk_that_must_sync_every_record(tmp_path: Path, layout: str) -> None:
    venue = load_venue(write_demo(tmp_path, KEY, layout=layout))
    (sequencer,) = venue.processes_running("sequencer")
    config = plan_processes(venue, tmp_path)[sequencer.name]
    assert config.settle_level == 2
    assert [(it.directory, it.sequencer) for it in config.committers.values()] == [("/second/venue", sequencer.name)]


@pytest.mark.parametrize(
    ("tables", "problem"),
    [
        ('[process.committer-2]\nruns = ["committer"]\ndirectory = "x"\n', r"with \[process.committer-2\]"),
        ('[process.other]\nruns = ["sequencer"]\n', "with several sequencers"),
    ],
)
def test_key_does_not_guess_between_process_tables(tmp_path: Path, tables: str, problem: str) -> None:
    config = write_venue(tmp_path)
    edit_config(config, KEY, append=tables)
    with pytest.raises(ConfigError, match=f"durability.second_disk: not allowed {problem}"):
        load_venue(config)


def test_cluster_has_no_second_disk(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="second_disk: unused, as a cluster"):
        load_venue(write_cluster(tmp_path, append=f"[durability]\n{KEY[1]}\n"))


def test_disk_is_refused_once_another_has_taken_its_place(tmp_path: Path) -> None:
    data, first, second = tmp_path / "data", tmp_path / "first", tmp_path / "second"
    (first / "log").mkdir(parents=True)
    (first / "log/segment-00000002.log").touch()
    assert explain_unknown_disk(data, "c", first) == ""
    accept_disk(data, "c", first)
    shutil.copytree(data, tmp_path / "snapshot")
    assert explain_unknown_disk(data, "c", second) == "has no copy of the log"
    accept_disk(data, "c", second)
    assert explain_unknown_disk(data, "c", first) == "is not the disk that the venue has last used"
    # The snapshot is also what a crash between the two files leaves.
    assert [explain_unknown_disk(tmp_path / name, "c", second) for name in ("data", "snapshot", "lost")] == [""] * 3


def test_fill_disk_never_permits_an_empty_venue(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    config, data = write_venue(tmp_path, disks=2), tmp_path / "data"
    assert run_command(["admin", str(config), "fill-disk", "--data", str(data)]) == 2
    assert "no log to copy, so nothing was changed" in capsys.readouterr().err
    with pytest.raises(CheckFailedError):
        prepare_start(load_venue(config), data)


def test_fill_disk_refuses_a_bare_mount_point(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    config, data = set_trial(write_venue(tmp_path, disks=2), False), tmp_path / "data"
    data.mkdir()
    (data / "has-run").touch()
    assert run_command(["admin", str(config), "fill-disk", "--data", str(data)]) == 2
    assert f"this second disk is on the file system of {data}" in capsys.readouterr().err
    assert list(tmp_path.rglob("disk-number*")) == []


def test_create_leaves_a_lost_first_disk_to_fill_disk(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    config, data = write_venue(tmp_path, disks=2), tmp_path / "data"
    (tmp_path / "second/log").mkdir(parents=True)
    (tmp_path / "second/log/segment-00000002.log").touch()
    assert run_command(["create", str(config), "--data", str(data)]) == 2
    refusal = capsys.readouterr().err
    assert refusal.startswith(f"{tmp_path}/second: has a copy of a log, so nothing was changed; ")
    assert " fill-disk" in refusal
    with pytest.raises(CheckFailedError):
        prepare_start(load_venue(config), data)


def test_fill_disk_leaves_another_venues_disk_alone(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    config, data = write_venue(tmp_path, disks=2), tmp_path / "data"
    for directory in (data, tmp_path / "second/log"):
        directory.mkdir(parents=True)
    (tmp_path / "second/log/venue-id").write_text("production\n")
    assert run_command(["admin", str(config), "fill-disk", "--data", str(data)]) == 2
    assert 'belongs to the venue "production"' in capsys.readouterr().err
    assert list(tmp_path.rglob("disk-number*")) == []
