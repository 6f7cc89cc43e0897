"""`ordinal backup NEW --previous FOLDER` on a bad night, and on the night after it."""

import os
import shutil
import time
from pathlib import Path
from typing import Any

import pytest

from exchange.hosting.engine import open_local_history
from exchange.hosting.last_backup import load_backup_time
from exchange.streams.api import HistoryRemovedError
from exchange.streams.retention import REMOVE
from ordinal.backup import commands
from ordinal.backup.manifest import hash_files
from ordinal.config.loader import load_venue
from tests.kit.configs import write_cluster, write_demo
from tests.kit.disks import small_file_system
from tests.kit.ports import CLUSTER_PORT_OFFSETS, free_port_base
from tests.ordinal.backup.days import DATA, apply_retention, run_day
from tests.ordinal.backup.nights import Operator, edit_manifest, rot

pytestmark = pytest.mark.long

FOLDER, MIB = Path("backups"), 1024 * 1024


def list_names(directory: Path = FOLDER) -> list[str]:
    return sorted(entry.name for entry in directory.iterdir())


def test_stray_files_are_ignored(operator: Operator) -> None:
    for name in (".DS_Store", "2/.DS_Store", "2/log/Thumbs.db", "2/log/._segment-00000001.log", "2/config/notes.txt"):
        (FOLDER / name).write_text("stray")
    (FOLDER / "lost+found").mkdir()
    (FOLDER / "broken").symlink_to("nowhere")
    (FOLDER / "2/latest").symlink_to("../1")
    assert "it continues the audit of backups/2," in operator.back_up(3)
    operator.run("audit backups/2")
    operator.restore(2)
    assert hash_files(Path("restored/log")) == hash_files(FOLDER / "3/log")


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("manifest.json", None),
        ("manifest.json", b'{"last_time": 1\xff'),
        ("audit.json", b"{}"),
        ("ordinal-backup", None),
        ("log/segment-00000002.log", None),
        ("log/segment-00000009.log", b""),
    ],
)
def test_unusable_backup_is_passed_over_and_kept(operator: Operator, name: str, content: bytes | None) -> None:
    (FOLDER / "2" / name).unlink(missing_ok=True)
    if content is not None:
        (FOLDER / "2" / name).write_bytes(content)
    before = hash_files(FOLDER / "2")
    output = operator.back_up(3)
    assert "it continues the audit of backups/1," in output
    assert "skipped backups/2" in output
    assert hash_files(FOLDER / "2") == before


def test_newest_backup_does_not_depend_on_names_or_file_times(operator: Operator) -> None:
    shutil.copytree(FOLDER / "1", FOLDER / "z", copy_function=shutil.copy)
    assert "it continues the audit of backups/2," in operator.back_up(3)


def test_backup_of_another_venue_is_passed_over(operator: Operator) -> None:
    edit_manifest(FOLDER / "2", venue="other")
    assert "it continues the audit of backups/1," in operator.back_up(3)


def test_job_continues_the_backup_that_was_restored(operator: Operator) -> None:
    shutil.rmtree(DATA)
    operator.run("restore backups/1 --data data")
    run_day()
    assert "it continues the audit of backups/1," in operator.back_up(3)


def test_job_may_run_between_a_restore_and_the_first_start(operator: Operator) -> None:
    shutil.rmtree(DATA)
    operator.run("restore backups/1 --data data")
    assert "it continues the audit of backups/1," in operator.back_up(3)
    run_day()
    assert "NOT PROVED" not in operator.back_up(4)


def test_log_that_has_gone_back_unannounced_is_not_proved(operator: Operator) -> None:
    shutil.rmtree(DATA)
    shutil.copytree(FOLDER / "1/log", DATA / "log")
    run_day()
    line = "NOT PROVED: the venue's log does not continue backups/2, and has recorded no loss since"
    assert (line in operator.back_up(3, exit_code=4), line in operator.back_up(4)) == (True, True)


def test_failed_audit_is_not_retried_with_another_backup(operator: Operator) -> None:
    run_day(("sym-1", "market-data", b"forged"))
    recorded = load_backup_time(DATA)
    output = operator.back_up(3, exit_code=1)
    assert (output.count("differs from"), "skipped" in output) == (1, False)
    assert (list_names(), load_backup_time(DATA)) == (["1", "2"], recorded)


def test_mistyped_folder_is_refused(operator: Operator) -> None:
    assert "bakups: not a backup" in operator.run("backup backups/3 --previous bakups --data data", 2)


@pytest.mark.parametrize("target", ["data/sequencers/new", "data/log/new"])
def test_backup_is_not_written_among_the_logs(operator: Operator, target: str) -> None:
    assert "which is the venue's" in operator.run(f"backup {target} --data data", 2)


def test_ctrl_c_leaves_only_what_the_backup_did_not_write(operator: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(backup: Path, _: object) -> None:
        (backup / "notes.txt").touch()
        raise KeyboardInterrupt

    monkeypatch.setattr(commands, "complete_backup", interrupt)
    operator.back_up(3, exit_code=1)
    assert list_names(FOLDER / "3") == ["notes.txt"]


@pytest.mark.parametrize("killed", ["4", "yesterday"])
def test_killed_backup_is_removed_but_not_a_running_one(
    operator: Operator, monkeypatch: pytest.MonkeyPatch, killed: str
) -> None:
    complete = commands.complete_backup

    def overlap(backup: Path, manifest: Any) -> None:
        monkeypatch.setattr(commands, "complete_backup", complete)
        shutil.copytree(backup, FOLDER / killed)  # the same files, without their lock
        assert "unless that is still running" in operator.back_up(3, exit_code=2)
        operator.back_up(4)
        complete(backup, manifest)

    monkeypatch.setattr(commands, "complete_backup", overlap)
    operator.back_up(3)
    assert list_names() == ["1", "2", "3", "4"]
    operator.run("audit backups/3")


@pytest.mark.parametrize("user", ["sequencer", "committer", "none"])
def test_backup_leaves_the_venue_its_free_space(
    operator: Operator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, user: str
) -> None:
    run_day(*[("session", "filler", os.urandom(MIB // 16))] * 48)
    committer = f'[process.committer-2]\nruns = ["committer"]\ndirectory = "{tmp_path}/disk/committer"\n'
    write_demo(tmp_path, append=f"{committer}[limits]\nlog_free_bytes = {16 * MIB}\n")
    with small_file_system(tmp_path / "disk", 2 if user == "none" else 22) as disk:
        if user != "none":
            shutil.copytree(DATA / "log", disk / user / "log")
        before, at_failure, remove = list_names(disk), [], shutil.rmtree
        with monkeypatch.context() as patch:
            patch.setattr(
                shutil,
                "rmtree",
                lambda it, dir_fd: (at_failure.append(shutil.disk_usage(disk).free), remove(it, dir_fd=dir_fd)),
            )
            output = operator.run(f"backup disk/new --data {disk / user if user == 'sequencer' else DATA}", 1)
        assert list_names(disk) == before
    if user == "none":
        assert output == "disk/new: No space left on device\ndisk/new: no backup was taken\n"
    else:
        assert output.startswith("disk/new: would leave less than limits.log_free_bytes (16777216)")
        assert min(at_failure) > 16 * MIB


def test_time_is_recorded_if_possible(operator: Operator) -> None:
    if os.geteuid() == 0:
        os.chown(DATA, 1, -1)
    before = time.time_ns()
    operator.back_up(3)
    assert before < load_backup_time(DATA) < time.time_ns()
    assert (DATA / "last-backup").stat().st_uid == DATA.stat().st_uid
    (DATA / "last-backup").unlink()
    (DATA / "last-backup").mkdir()
    assert "warning: data: Is a directory; the backup is complete" in operator.back_up(4)


async def test_time_of_a_stopped_cluster_is_recorded_only_on_this_host(tmp_path: Path) -> None:
    venue = load_venue(write_cluster(tmp_path), free_port_base(CLUSTER_PORT_OFFSETS))
    problems = await commands.record_backup_time(venue, tmp_path, 7)
    assert problems == [f"node n{it}: is down or cannot write to its data directory" for it in (1, 2, 3)]
    (tmp_path / "n2/run").mkdir(parents=True)
    assert (await commands.record_backup_time(venue, tmp_path, 7), load_backup_time(tmp_path / "n2")) == ([], 7)


@pytest.mark.parametrize("previous", ["", "--previous other"])
def test_full_backup_with_a_new_not_proved_exits_with_4(operator: Operator, previous: str) -> None:
    run_day()
    apply_retention(REMOVE, 2)
    line = "NOT PROVED: the audit of other/1 began at the latest checkpoints"
    assert line in operator.run(f"backup other/1 {previous} --data data", 4)
    assert line in operator.run("backup other/2 --previous other --data data")


def test_backups_that_the_help_says_to_keep_have_every_record(operator: Operator) -> None:
    assert "keep the first one, and then one at least every history_s" in " ".join(
        operator.run("backup --help").split()
    )
    for day in range(3, 6):
        run_day()
        apply_retention(REMOVE, day - 2)  # history_s is two days
        operator.back_up(day)

    def has_record(backup: str, position: int) -> bool:
        try:
            return bool(next(open_local_history(FOLDER / backup).stream_records("sym-1", "tape", position), None))
        except HistoryRemovedError:
            return False

    counts = [sum(any(has_record(backup, it) for backup in kept) for it in range(20)) for kept in ("135", "15")]
    assert counts == [20, 12]


@pytest.mark.parametrize("name", ["parity/log/segment-00000002.log.xor", "audit.json", "manifest.json"])
def test_damage_does_not_hide_that_the_log_has_gone_back(operator: Operator, name: str) -> None:
    shutil.rmtree(DATA)
    shutil.copytree(FOLDER / "1/log", DATA / "log")
    (FOLDER / "2" / name).unlink()
    if name == "manifest.json":
        (FOLDER / "2" / name).write_text("damaged")
    assert "NOT PROVED: the venue's log does not continue backups/2," in operator.back_up(3, exit_code=4)
    operator.back_up(4)


def test_damaged_checksum_is_not_inherited(operator: Operator) -> None:
    manifest, checksum = FOLDER / "2/manifest.json", hash_files(FOLDER / "2")["log/segment-00000001.log"]
    rot(manifest, manifest.read_text().index(checksum))
    output = operator.back_up(3)
    assert "does not match" not in operator.restore(3)
    assert "skipped backups/2/manifest.json: damaged" in output


@pytest.mark.parametrize("name", ["manifest.json", "config/venue.toml", "log/segment-00000009.log"])
def test_fifo_is_not_opened(operator: Operator, name: str) -> None:
    (FOLDER / "2" / name).unlink(missing_ok=True)
    os.mkfifo(FOLDER / "2" / name)
    assert "it continues the audit of backups/1," in operator.back_up(3)
    operator.restore(2, exit_code=1)


@pytest.mark.parametrize("name", ["log", "ordinal-backup"])
def test_manifest_that_omits_a_needed_file_is_passed_over(operator: Operator, name: str) -> None:
    (FOLDER / "2" / name).rename("moved")
    edit_manifest(FOLDER / "2", files=hash_files(FOLDER / "2"))
    assert "it continues the audit of backups/1," in operator.back_up(3)


def test_damaged_live_segment_has_a_remedy(operator: Operator) -> None:
    name = "log/segment-00000001.log"
    rot(DATA / name, -1)
    output = operator.back_up(3, exit_code=1)
    assert output.startswith(f"data/{name}: damaged at log offset")
    assert "docs/venue/troubleshooting.md, If the job keeps failing" in output
    shutil.copy(FOLDER / "2" / name, DATA / name)
    operator.back_up(4)


def test_disk_that_is_not_mounted_is_noticed(operator: Operator) -> None:
    Path("mnt").mkdir()
    Path("link").symlink_to("mnt/backups")
    for folder in ("mnt/ordinal/backups", "link"):
        assert "mount its disk" in operator.run(f"backup {folder}/3 --previous {folder} --data data", 2)
    assert list_names(Path("mnt")) == []
    outputs = [operator.run(f"backup mnt/{night} --previous mnt --data data") for night in (3, 4)]
    assert ["warning: mnt: has no backup, although" in output for output in outputs] == [True, False]


@pytest.mark.parametrize("directory", ["log", "parity/log"])
def test_links_leave_the_venue_its_free_space(
    operator: Operator, monkeypatch: pytest.MonkeyPatch, directory: str
) -> None:
    statvfs, link, links = os.statvfs, os.link, []

    def fill_disk(source: Path, target: Path) -> None:
        link(source, target)
        if target.parent == FOLDER / "3" / directory:
            links.append(target)
            fields = statvfs(FOLDER)
            monkeypatch.setattr(os, "statvfs", lambda _: os.statvfs_result((*fields[:4], 0, *fields[5:])))

    monkeypatch.setattr(os, "link", fill_disk)
    assert "would leave less than limits.log_free_bytes" in operator.back_up(3, exit_code=1)
    assert len(links) == 1
