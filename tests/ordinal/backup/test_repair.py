"""Damage in the files that the backups of a chain share."""

import errno
import os
from pathlib import Path

import pytest

from exchange.copying.local_backup import hash_file
from exchange.hosting.local_storage import find_unaccepted_damage
from exchange.streams.retention import ARCHIVE, REMOVE
from ordinal.backup.manifest import hash_files
from tests.ordinal.backup.days import apply_retention, run_day
from tests.ordinal.backup.nights import Operator, remove_parity, rot

OLDER, NEWER = Path("backups/1"), Path("backups/2")
SEGMENT, INDEX = "log/segment-00000001.log", "log/segment-00000001.index"
RESTORED = Path("restored")


@pytest.mark.parametrize("history", [ARCHIVE, REMOVE])
def test_flipped_bit_in_any_file_loses_nothing(operator: Operator, history: str) -> None:
    run_day()
    apply_retention(history, 2)
    operator.back_up(3)
    backup = Path("backups/3")
    intact, log = hash_files(backup), hash_files(backup / "log")
    for name in intact.keys() - {"ordinal-backup"}:
        file = backup / name
        for offset in (0, file.stat().st_size // 2, -1) if name.startswith("log") else (0,):
            rot(file, offset)
            assert f"{file}: does not match its checksum" in operator.restore(3)
            assert hash_files(RESTORED / "log") == log
            rot(file, offset)
    assert hash_files(backup) == intact


def test_unreadable_sector_loses_nothing(operator: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    file, pread, error = NEWER / SEGMENT, os.pread, OSError(errno.EIO, "Input/output error")

    def read(descriptor: int, size: int, offset: int) -> bytes:
        if os.fstat(descriptor).st_ino == file.stat().st_ino and offset <= 300 < offset + size:
            raise error
        return pread(descriptor, size, offset)

    def hash_readable(path: Path) -> str:
        if path == file:
            raise error
        return hash_file(path)

    monkeypatch.setattr(os, "pread", read)
    monkeypatch.setattr("ordinal.backup.manifest.hash_file", hash_readable)
    assert f"{file}: Input/output error; restored from its parity" in operator.restore(2)
    assert (RESTORED / SEGMENT).read_bytes() == Path("data", SEGMENT).read_bytes()


@pytest.mark.long
def test_indexes_are_rebuilt_without_parity(operator: Operator) -> None:
    remove_parity(NEWER)
    log = hash_files(NEWER / "log")
    rot(NEWER / INDEX, 40)
    (NEWER / "log/segment-00000002.index").unlink()
    assert "ordinal restore repairs what it can" in operator.run("audit backups/2", 1)
    assert operator.restore(2).count("rebuilt from its segment") == 2
    assert hash_files(RESTORED / "log") == log


@pytest.mark.long
@pytest.mark.parametrize("fault", ["two stripes", "truncated"])
def test_old_records_beyond_repair_can_be_accepted(operator: Operator, fault: str) -> None:
    run_day()
    operator.back_up(3)
    name = "log/segment-00000002.log"
    file = NEWER / name
    if fault == "truncated":
        remove_parity(Path("backups/3"))
        os.truncate(file, file.stat().st_size - 10)
    else:
        rot(file, file.read_bytes().index(b"ALFA"), -1)
    assert f"accept-damage restored/{name} --why TEXT" in operator.restore(3, exit_code=4)
    assert list(RESTORED.glob("log/*.lost-*")) == []
    find_unaccepted_damage(RESTORED, RESTORED / name).accept()
    operator.run("audit --data restored --from-checkpoint")


@pytest.mark.long
@pytest.mark.parametrize("part", ["reference data", "binding", "header", "newest segment", "index of removed records"])
def test_damage_that_would_fail_the_start_is_refused(operator: Operator, part: str) -> None:
    run_day()
    apply_retention(REMOVE, 2 if part.startswith("index") else 0)
    operator.back_up(3)
    remove_parity(Path("backups/3"))
    name, offset = {
        "reference data": (SEGMENT, (OLDER / SEGMENT).read_bytes().index(b"ALFA")),
        "binding": (SEGMENT, (OLDER / SEGMENT).read_bytes().index(b"orders/ACME")),
        "header": (SEGMENT, 0),
        "newest segment": ("log/segment-00000004.log", -1),
        "index of removed records": ("log/segment-00000002.index", 40),
    }[part]
    rot(Path("backups/3", name), offset)
    first, second = operator.restore(3, exit_code=1).splitlines()
    assert first.startswith(f"backups/3/{name}: does not match its checksum; put an intact copy of the file there")
    assert second.startswith(f"a venue could not start with this damage: backups/3/{name}: ")
    assert not RESTORED.exists()


@pytest.mark.long
@pytest.mark.parametrize("name", [SEGMENT, INDEX, f"parity/{SEGMENT}.xor"])
def test_daily_job_repairs_the_whole_chain(operator: Operator, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    monkeypatch.setattr("ordinal.backup.chain.CHECK_EVERY", 1)
    rot(OLDER / name, 3)
    output = operator.back_up(3)
    assert f"{NEWER / name}: does not match its checksum; repaired it" in output
    assert "it continues the audit of backups/2," in output
    for number in (1, 2, 3):
        operator.run(f"audit backups/{number}")


@pytest.mark.long
def test_audit_says_how_to_have_its_finding_repaired(operator: Operator) -> None:
    rot(NEWER / SEGMENT, -1)
    assert "if you touch the file" in operator.run("audit backups/2", 1)
    (NEWER / SEGMENT).touch()
    operator.back_up(3)
    operator.run("audit backups/2")


@pytest.mark.long
def test_daily_job_leaves_a_chain_that_it_cannot_repair(operator: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.backup.chain.CHECK_EVERY", 1)
    rot(OLDER / SEGMENT, 30, -1)
    output = operator.back_up(3)
    assert (output.count("skipped"), "so this is a full backup" in output) == (1, True)
    operator.run("audit backups/3")
    assert "it continues the audit of backups/3," in operator.back_up(4)


@pytest.mark.long
@pytest.mark.parametrize("is_damaged", [False, True])
def test_chain_of_release_1_3_gets_the_parity_of_intact_files(operator: Operator, is_damaged: bool) -> None:
    remove_parity(OLDER, NEWER)
    if is_damaged:
        rot(OLDER / SEGMENT, -1)
    assert ("so this is a full backup" in operator.back_up(3)) == is_damaged
    rot(Path("backups/3", SEGMENT), 0)
    assert "restored from its parity" in operator.restore(3)


@pytest.mark.long
@pytest.mark.parametrize("may_repair", [True, False])
def test_missing_parity_does_not_end_a_chain(
    operator: Operator, monkeypatch: pytest.MonkeyPatch, may_repair: bool
) -> None:
    (NEWER / "parity").rename("moved")
    if not may_repair:
        monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    assert "it continues the audit of backups/2," in operator.back_up(3)
    assert hash_files(Path("backups/3/parity")) == hash_files(Path("moved"))
    operator.run("audit backups/2", 0 if may_repair else 1)
