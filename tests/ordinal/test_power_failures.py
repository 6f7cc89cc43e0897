"""The files that a command reports as written survive a power failure, and one that interrupts it leaves no trap."""

import asyncio
from pathlib import Path

import pytest

from exchange.hosting import pending_commands
from exchange.hosting.pending_commands import PendingCommand, PendingCommands
from exchange.hosting.safe_mode_request import SafeModeRequest, remove_request, save_request
from exchange.records.trading.operator_commands import KillScope
from exchange.runtime.files import write_private_file
from ordinal.cli.app import run_command
from ordinal.supervisor.data_directory import BACKUP_MARKER, RESTORE_MARKER
from tests.kit.configs import write_demo
from tests.kit.drive import list_lost, read_files, watched_drive, write_files
from tests.kit.logs import write_derived_log
from tests.kit.records import kill_switch_set
from tests.ordinal.history.reporting.market import Market

KILL = PendingCommand(kill_switch_set(KillScope.PARTICIPANT, "ACME", who="user:ana", why="runaway"), "sym-1", 1)
SEGMENT = "log/segment-00000001.log"


def run(*arguments: object) -> None:
    assert run_command(list(map(str, arguments))) == 0


@pytest.fixture
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An empty directory to watch, apart from `tmp_path`."""
    return tmp_path_factory.mktemp("drive")


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The config of a stopped venue, whose data directory is `tmp_path / "data"`."""
    monkeypatch.setattr("ordinal.backup.commands.count_usable_cpus", lambda: 1)
    asyncio.run(write_derived_log(tmp_path / "data", []))
    return write_demo(tmp_path)


def test_private_file_is_old_or_new_and_then_new(root: Path) -> None:
    (root / "secret").write_text("old")
    with watched_drive(root) as drive:
        write_private_file(root / "secret", "new")
        *during, after = drive.fail_at_each_sync()
    assert {files["secret"] for remains in during for files in remains} == {b"old", b"new"}
    assert after.synced_names == {"secret": b"new"}


@pytest.mark.parametrize("place", ["reserved file", "new file", "spare file"])
async def test_kill_switch_is_durable_once_it_is_kept_and_so_is_its_removal(
    root: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, place: str
) -> None:
    monkeypatch.setattr(pending_commands, "SPARE_DIRECTORY", root)
    store = PendingCommands(root / "missing" if place == "spare file" else root)
    if place == "reserved file":
        store.reserve()
    file = store.spare_path if place == "spare file" else store.path
    with watched_drive(root) as drive:
        await store.add([KILL])
        kept = drive.fail_now().synced_names
        await store.remove(lambda _: True)
        removed = drive.fail_now().synced_names
    directory = file.parent.relative_to(root)
    assert PendingCommands(write_files(kept, tmp_path / "kept") / directory).read() == [KILL]
    assert PendingCommands(write_files(removed, tmp_path / "removed") / directory).read() == []


def test_safe_mode_is_requested_and_left_durably(root: Path) -> None:
    with watched_drive(root) as drive:
        save_request(root, SafeModeRequest("ana", "restored"))
        assert drive.fail_now().synced_names == {"safe-mode.json": b'{"who":"ana","why":"restored"}'}
        remove_request(root)
        assert drive.fail_now().synced_names == {}


def test_backup_is_marked_before_it_has_a_log_and_whole_before_it_has_a_manifest(
    root: Path, tmp_path: Path, config: Path
) -> None:
    with watched_drive(root) as drive:
        run("backup", config, root, "--data", tmp_path / "data")
        moments = drive.fail_at_each_sync()
    backup = read_files(root)
    assert {SEGMENT, "manifest.json"} < backup.keys()
    assert list_lost(backup, moments[-1].synced_names) == []
    for synced, current in moments:
        if SEGMENT in current:
            assert BACKUP_MARKER in synced
        if "manifest.json" in current:
            assert list_lost(backup, current) == []
            assert list_lost(backup, synced) in ([], ["manifest.json"])


def test_restore_is_marked_as_interrupted_until_it_is_durable(root: Path, tmp_path: Path, config: Path) -> None:
    run("backup", config, tmp_path / "backup", "--data", tmp_path / "data")
    with watched_drive(root) as drive:
        run("restore", config, tmp_path / "backup", "--data", root, "--why", "it burnt")
        moments = drive.fail_at_each_sync()
    restored = {name: contents for name, contents in read_files(root).items() if not name.endswith("lock")}
    assert {SEGMENT, "safe-mode.json"} < restored.keys()
    assert RESTORE_MARKER not in moments[-1].synced_names
    for synced, current in moments:
        is_marked = RESTORE_MARKER in synced and RESTORE_MARKER in current
        if SEGMENT in current and not is_marked:
            assert list_lost(restored, synced) == []


def test_new_venue_keeps_its_config_and_its_passwords(root: Path) -> None:
    with watched_drive(root) as drive:
        run("init", root)
        remains = drive.fail_now().synced_names
    assert "venue.credentials.toml" in remains
    assert list_lost(read_files(root), remains) == []


async def test_export_keeps_its_rows(root: Path, tmp_path: Path) -> None:
    market = Market(tmp_path)
    async with market.running():
        await market.order("ACME-1", "A1", "BUY 1 ALFA 990")
    market.out = root
    with watched_drive(root) as drive:
        await market.report("export")
        remains = drive.fail_now().synced_names
    assert b"A1" in b"".join(remains.values())
    assert list_lost(read_files(root), remains) == []
