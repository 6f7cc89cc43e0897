"""Links, markers and manifests that would lead a backup to change files that are not its own."""

import os
import shutil
from pathlib import Path

import pytest

from ordinal.backup import commands
from ordinal.backup.manifest import hash_files
from ordinal.backup.parity import compute_parity
from tests.ordinal.backup.days import DATA
from tests.ordinal.backup.nights import Operator, edit_manifest, rot

pytestmark = pytest.mark.long

NEWEST, SEGMENT = Path("backups/2"), "log/segment-00000001.log"


@pytest.mark.parametrize("name", ["x/keys", f"parity/{SEGMENT}.xor"])
def test_repair_does_not_follow_a_linked_directory(operator: Operator, name: str) -> None:
    for directory in ("x", "parity/x"):
        (NEWEST / directory).mkdir()
    (NEWEST / "x/keys").write_text("planted")
    (NEWEST / "parity/x/keys.xor").write_bytes(compute_parity(NEWEST / "x/keys"))
    edit_manifest(NEWEST, files=hash_files(NEWEST))
    file = NEWEST / name
    file.parent.symlink_to(file.parent.rename("outside").absolute())
    file.unlink()
    file.write_text("secret")
    operator.back_up(3)
    assert Path("outside", file.name).read_bytes() == b"secret"


@pytest.mark.parametrize("owner", ["venue", "other user"])
def test_repair_leaves_the_files_of_others(operator: Operator, monkeypatch: pytest.MonkeyPatch, owner: str) -> None:
    file = NEWEST / SEGMENT
    rot(file, 3)
    file.touch()
    if owner == "venue":
        (DATA / "log/other-name").hardlink_to(file)
    else:
        monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    before = file.read_bytes()
    assert "so this is a full backup" in operator.back_up(3)
    assert file.read_bytes() == before


def test_cleanup_stays_in_a_directory_that_was_swapped(operator: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    def swap(backup: Path, _: object) -> None:
        backup.rename("moved")
        backup.symlink_to(DATA.absolute())
        raise KeyboardInterrupt

    before = hash_files(DATA)
    monkeypatch.setattr(commands, "complete_backup", swap)
    operator.back_up(3, exit_code=1)
    assert (hash_files(DATA), hash_files(Path("moved"))) == (before, {})


@pytest.mark.parametrize("directory", [DATA, Path("other-venue")], ids=str)
def test_data_directory_is_not_taken_for_a_killed_backup(operator: Operator, directory: Path) -> None:
    shutil.copytree(DATA / "log", "other-venue/log")
    Path("other-venue/run").mkdir()
    for name in ("ordinal-backup", "manifest.json.new"):
        (directory / name).write_text("\n")
    before = hash_files(directory)
    assert "is a data directory" in operator.run(f"backup {directory} --data data", 2)
    operator.run("backup new --previous . --data data")
    assert hash_files(directory) == before


def test_backup_cannot_take_a_name_that_the_venue_uses(operator: Operator) -> None:
    for name in ("ordinal-backup", "restoring", "restoring/1", "jetstream-engine", "safe-mode.json"):
        assert "allowed: a directory in data/backups" in operator.run(f"backup data/{name} --data data", 2)
    operator.run("backup data/backups/1 --data data")


def test_directory_is_not_a_marker(operator: Operator) -> None:
    for name in ("data/restoring", "backups/ordinal-backup", "backups/manifest.json"):
        Path(name).mkdir()
    assert "it continues the audit of backups/2," in operator.back_up(3)
