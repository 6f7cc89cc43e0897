"""The store of pending commands, on disks that are full, broken or stalled."""

import errno
import fcntl
import os
import stat
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from exchange.hosting import pending_commands
from exchange.hosting.pending_commands import NotKeptError, PendingCommand, PendingCommands
from exchange.records.trading.operator_commands import InstrumentHalted, KillScope
from tests.kit.disks import small_file_system
from tests.kit.records import kill_switch_set

KILL = PendingCommand(kill_switch_set(KillScope.PARTICIPANT, "ACME", who="user:ana", why="runaway"), "sym-1", 1)
HALT = PendingCommand(InstrumentHalted("ALFA", "user:ana", ""), None, 2)


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> PendingCommands:
    for name in ("data/run", "spare"):
        (tmp_path / name).mkdir(parents=True)
    monkeypatch.setattr(pending_commands, "SPARE_DIRECTORY", tmp_path / "spare")
    store = PendingCommands(tmp_path / "data")
    store.reserve()
    return store


def fail_syncs(monkeypatch: pytest.MonkeyPatch, *paths: Path) -> None:
    def sync(descriptor: int) -> None:
        if any(path.exists() and os.path.samestat(path.stat(), os.fstat(descriptor)) for path in paths):
            raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(pending_commands, "sync_file", sync)


def hurry(monkeypatch: pytest.MonkeyPatch, path: Path) -> None:
    call = pending_commands.call_with_timeout

    async def call_briefly(function: partial[object]) -> object:
        return await call(function, 0.01 if path in function.args else 60)

    monkeypatch.setattr(pending_commands, "call_with_timeout", call_briefly)


def join_stalled_threads() -> None:
    for thread in threading.enumerate():
        if thread.name == "pending-commands":
            thread.join()


async def test_repeat_keeps_the_first_command_and_a_start_keeps_all(store: PendingCommands) -> None:
    assert await store.add([HALT, KILL]) == []
    await store.add([PendingCommand(KILL.command, "sym-1", 9)])
    store.reserve()
    assert store.read() == [KILL, HALT]
    assert stat.S_IMODE(store.path.stat().st_mode) == 0o600
    assert await store.remove(lambda it: it == KILL) == [KILL]
    assert store.read() == [HALT]


async def test_full_disk_has_room(store: PendingCommands, tmp_path: Path) -> None:
    with small_file_system(tmp_path / "small", 1) as directory:
        store = PendingCommands(directory)
        store.reserve()
        with pytest.raises(OSError, match="No space left"):
            (directory / "filler").write_bytes(bytes(2**20))
        assert (await store.add([KILL, HALT]), store.read()) == ([], [KILL, HALT])
        assert await store.remove(lambda _: True) == [KILL, HALT]


async def test_torn_write_harms_no_other_command(store: PendingCommands) -> None:
    await store.add([KILL, HALT])
    store.path.write_bytes(store.path.read_bytes().replace(b"runaway", bytes(7)))
    assert store.read() == [HALT]


async def test_long_reason_is_cut(store: PendingCommands) -> None:
    await store.add([PendingCommand(InstrumentHalted("ALFA", "ana", "雨" * 20_000), None, 2)])
    assert store.read()[0].command == InstrumentHalted("ALFA", "ana", "雨" * 319)


async def test_failed_sync_uses_the_spare_file(store: PendingCommands, monkeypatch: pytest.MonkeyPatch) -> None:
    empty = store.path.read_bytes()
    fail_syncs(monkeypatch, store.path)
    assert await store.add([KILL]) == [f"{store.path}: Input/output error"]
    assert store.read() == [KILL]
    store.path.write_bytes(empty)  # a reboot loses what was not synced
    assert store.read() == [KILL]
    assert (await store.remove(lambda _: True), store.read()) == ([KILL], [])


async def test_stalled_disk_uses_the_spare_file(store: PendingCommands, monkeypatch: pytest.MonkeyPatch) -> None:
    hurry(monkeypatch, store.path)
    with store.path.open("rb") as stalled_writer:
        fcntl.flock(stalled_writer, fcntl.LOCK_EX)
        assert await store.add([KILL]) == [f"{store.path}: the disk did not respond in 0.01 s"]
        assert store.read() == [KILL]
        with pytest.raises(TimeoutError):  # the stalled write may still complete
            await store.remove(lambda _: True)


async def test_change_that_has_timed_out_undoes_no_later_one(
    store: PendingCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    await store.add([HALT])
    hurry(monkeypatch, store.path)
    with store.path.open("rb") as stalled_writer:
        fcntl.flock(stalled_writer, fcntl.LOCK_EX)
        await store.add([KILL])
        with pytest.raises(TimeoutError):
            await store.remove(lambda it: it == HALT)
        store.spare_path.unlink()  # as an `unkill` that gets the lock first
    join_stalled_threads()
    assert store.read() == [HALT]


async def test_hard_link_does_not_hide_the_spare_file(store: PendingCommands, tmp_path: Path) -> None:
    store.path.unlink()
    store.path.mkdir()
    await store.add([KILL])
    store.path.rmdir()
    (tmp_path / "link").hardlink_to(store.spare_path)
    assert store.read() == [KILL]


@pytest.mark.parametrize(("user", "number"), [(12345, errno.EACCES), (0, errno.EIO), (12345, None)])
async def test_command_is_not_kept_in_a_file_that_the_venue_would_ignore(
    store: PendingCommands, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, user: int, number: int | None
) -> None:
    find_status = Path.stat

    def fail_for_run_directory(path: Path, *, follow_symlinks: bool = True) -> os.stat_result:
        if path.name == "run" and number:
            raise OSError(number, os.strerror(number))
        return find_status(path, follow_symlinks=follow_symlinks)

    fail_syncs(monkeypatch, store.path)
    monkeypatch.setattr(Path, "stat", fail_for_run_directory)
    monkeypatch.setattr(os, "geteuid", lambda: user)
    with pytest.raises(NotKeptError, match="run the command as the venue's user"):
        await store.add([KILL])
    assert not list((tmp_path / "spare").iterdir())


async def test_command_is_not_kept_if_both_files_fail(store: PendingCommands, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_syncs(monkeypatch, store.path, store.spare_path)
    with pytest.raises(NotKeptError) as raised:
        await store.add([KILL])
    assert str(raised.value) == f"{store.path}: Input/output error; {store.spare_path}: Input/output error"


def give_away(path: Path) -> None:
    if os.geteuid():
        pytest.skip("only root can give a file to another user")
    os.chown(path, 12345, -1)


async def test_root_gives_the_file_to_the_owner_of_a_directory_without_a_start(tmp_path: Path) -> None:
    give_away(tmp_path)
    store = PendingCommands(tmp_path)
    await store.add([KILL])
    assert store.path.stat().st_uid == 12345


def replace_by_link(path: Path) -> None:
    path.symlink_to(path.rename(path.with_name("target")))


@pytest.mark.parametrize("forge", [give_away, replace_by_link, lambda path: path.chmod(0o777)])
async def test_spare_file_that_another_user_could_write_is_ignored(
    store: PendingCommands, forge: Callable[[Path], None]
) -> None:
    await store.add([KILL])
    store.spare_path.parent.mkdir(0o700, exist_ok=True)
    store.path.rename(store.spare_path)
    assert store.read() == [KILL]
    forge(store.spare_path.parent)
    assert store.read() == []
    store.path.mkdir()
    with pytest.raises(NotKeptError):
        await store.add([HALT])
