"""`ordinal backup`, `ordinal restore` and the audit of a backup, on stored logs."""

import asyncio
import errno
import shutil
import stat
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest

from exchange.copying import local_backup
from exchange.hosting.engine import open_local_history
from exchange.streams.limits import StreamLimits
from exchange.streams.local.replication.repair import load_accepted_loss, open_own_log
from exchange.streams.retention import ARCHIVE, REMOVE
from exchange.telemetry.status import PartitionStatus
from ordinal.backup.manifest import hash_files
from ordinal.cli.app import run_command
from ordinal.config.loader import load_venue
from ordinal.errors import UnreachableError
from ordinal.supervisor.node import lock_data_dir
from tests.exchange.streams.local.storage import sealed_log
from tests.kit.configs import NO_SERVERS, write_cluster, write_demo
from tests.kit.local_streams import client, publish, sequencer, tape_of
from tests.kit.logs import write_derived_log
from tests.kit.operations import USER
from tests.ordinal.backup.nights import edit_manifest, remove_parity

Command = Callable[..., tuple[int, str]]
SEGMENT = "log/segment-00000001.log"
RESTORE = ("restore", "venue.toml", "backup", "--data", "restored", "--by", "ada", "--why", "it burnt")


@pytest.fixture
def ordinal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Command:
    """Write `venue.toml`, its `data` and a `backup`. Return a function that runs a command in their directory."""

    def run(*arguments: str) -> tuple[int, str]:
        code = run_command(list(arguments))
        return code, "".join(capsys.readouterr())

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("ordinal.backup.commands.count_usable_cpus", lambda: 1)
    write_demo(tmp_path)
    asyncio.run(write_derived_log(tmp_path / "data", []))
    with Path("data", SEGMENT).open("ab") as segment:
        segment.write(bytes(4096))  # as in a running venue
    code, output = run("backup", "venue.toml", "backup", "--data", "data")
    assert code == 0, output
    return run


def test_backup_is_private_and_has_no_preallocated_space(ordinal: Command) -> None:
    files = {str(path): stat.S_IMODE(path.stat().st_mode) for path in Path("backup").rglob("*") if path.is_file()}
    names = ("config/demo.credentials.toml", "config/venue.toml", SEGMENT, "manifest.json", "ordinal-backup")
    assert files == {
        f"backup/{name}": 0o600 for name in ("audit.json", "manifest.check", f"parity/{SEGMENT}.xor", *names)
    }
    assert Path("backup", SEGMENT).read_bytes() == Path("data", SEGMENT).read_bytes()[:-4096]
    assert ordinal("backup", "venue.toml", "backup", "--data", "data") == (
        2, "backup: not empty; allowed: a new or empty directory\n",
    )  # fmt: skip


def test_restore_changes_nothing_if_it_cannot_write_to_the_second_disk(ordinal: Command, tmp_path: Path) -> None:
    Path("second").symlink_to("unmounted/venue")
    write_demo(tmp_path, ("settle_level = 1", f'second_disk = "{tmp_path}/second"'))
    code, output = ordinal(*RESTORE)
    assert (code, Path("restored").exists()) == (2, False)
    assert "cannot write to this second disk: No such file or directory; mount the disk" in output
    assert output.endswith("To restore and trade without that disk, set durability.settle_level = 1\n")


def test_audit_needs_only_the_backup_and_does_not_change_it(ordinal: Command, tmp_path: Path) -> None:
    Path("secrets").mkdir()
    write_demo(tmp_path, ('"demo.credentials.toml"', f'"{tmp_path}/secrets/demo.credentials.toml"'))
    shutil.move("demo.credentials.toml", "secrets")
    assert ordinal("backup", "venue.toml", "alone", "--data", "data")[0] == 0
    for directory in ("secrets", "data"):
        shutil.rmtree(directory)
    before = hash_files(Path("alone"))
    code, output = ordinal("audit", "alone", "--jobs", "1")
    assert (code, output.splitlines()[-1].startswith("no difference in")) == (0, True)
    assert hash_files(Path("alone")) == before


@pytest.mark.parametrize(
    ("name", "content", "error"),
    [
        (SEGMENT, b"ORDINALS", f"backup/{SEGMENT}: does not match its checksum; "),
        (SEGMENT, None, f"backup/{SEGMENT}: missing; "),
        ("manifest.json", None, "backup: the backup is incomplete, because it has no manifest.json; use another"),
        ("manifest.json", b"{", "backup/manifest.json: damaged"),
        ("log/segment-00000002.log", b"", "backup/log/segment-00000002.log: not in the manifest; remove it"),
    ],
)
def test_damaged_backup_is_rejected(ordinal: Command, name: str, content: bytes | None, error: str) -> None:
    remove_parity(Path("backup"))
    Path("backup", name).unlink(missing_ok=True)
    if content is not None:
        Path("backup", name).write_bytes(content)
    for command in (("audit", "backup"), ("audit", "venue.toml", "--data", "backup"), RESTORE):
        code, output = ordinal(*command)
        assert (code, output[: len(error)]) == (1, error)
    assert not Path("restored").exists()


@pytest.mark.parametrize(
    ("key", "value", "error"),
    [
        ("partitions", {"sym-1": "."}, "partitions: command is in the log or in the manifest, but not in both"),
        ("config", "../venue.toml", "config: ../venue.toml is not among its files"),
        ("files", {SEGMENT: "", "../data/x": ""}, "files: ../data/x is outside the backup"),
        ("last_time", 1, "last_time: 1, but the log has "),
        ("has_all_history", False, "has_all_history: false, but the log has true"),
    ],
)
def test_manifest_must_describe_the_log(ordinal: Command, key: str, value: object, error: str) -> None:
    path = Path("backup/manifest.json")
    edit_manifest(path.parent, **{key: value})
    for command in (("audit", "backup"), RESTORE):
        code, output = ordinal(*command)
        assert (code, output.startswith(f"{path}: {error}")) == (1, True), output


def test_backup_that_fails_its_audit_is_removed(ordinal: Command) -> None:
    asyncio.run(write_derived_log(Path("forged"), [("user-1", "sym-2/ACME", "a", [b"no cause"])]))
    code, output = ordinal("backup", "venue.toml", "second", "--data", "forged")
    assert (code, output.splitlines()[-1]) == (1, "second: no backup was taken")
    assert not Path("second").exists()


@pytest.mark.parametrize(
    ("replies", "error"),
    [
        ([None, (1, 4), (1, 5)], ""),
        ([(1, 4), (2, 5)], "data: a sequencer restarted during the backup; try again"),
    ],
)
def test_backup_waits_until_its_records_are_durable(
    ordinal: Command, monkeypatch: pytest.MonkeyPatch, replies: list[tuple[int, int] | None], error: str
) -> None:
    first_epoch, end, *_ = open_local_history(Path("data")).partitions["sym-1"]
    assert end == 5
    pending = iter(replies)

    async def fetch_partitions(*_: object) -> list[PartitionStatus]:
        if (reply := next(pending)) is None:
            raise UnreachableError("sequencer does not respond")
        epoch, levels = first_epoch + reply[0] - 1, {"committed:1": reply[1]}
        return [PartitionStatus(name="sym-1", epoch=epoch, levels=levels, streams=1, last_append=0)]

    monkeypatch.setattr("ordinal.backup.commands.fetch_partitions", fetch_partitions)
    code, output = ordinal("backup", "venue.toml", "second", "--data", "data")
    assert (code, output.startswith(error), list(pending)) == (1 if error else 0, True, [])


def test_backup_is_loaded_without_its_tls_files(tmp_path: Path) -> None:
    config = write_demo(tmp_path, append='[tls]\ncertificate = "absent.crt"\nkey = "absent.key"\n')
    assert load_venue(config, is_backup=True).name == "demo"


def test_venue_does_not_run_in_a_backup(ordinal: Command) -> None:
    error = "is in a backup, and would issue ids again; use ordinal restore with another directory\n"
    assert ordinal("run", "venue.toml", "--data", "backup") == (2, f"--data backup: {error}")
    assert ordinal("run", "backup/config/venue.toml") == (2, f"--data {Path.cwd()}/backup/data/venue: {error}")


def test_backup_of_a_linked_config_has_the_credentials_from_beside_its_target(ordinal: Command, tmp_path: Path) -> None:
    write_demo(tmp_path / "real", ('credentials = "demo.credentials.toml"', ""))
    Path("real/demo.credentials.toml").rename("real/venue.credentials.toml")
    Path("link.toml").symlink_to("real/venue.toml")
    assert ordinal("restore", "link.toml", "backup")[0] == 0
    assert Path("data/link", SEGMENT).is_file()
    assert ordinal("backup", "link.toml", "second")[0] == 0
    assert sorted(file.name for file in Path("second/config").iterdir()) == ["link.credentials.toml", "link.toml"]


def test_restore_overwrites_no_log(ordinal: Command, tmp_path: Path) -> None:
    with lock_data_dir(Path("restored")):
        assert "in use by a running venue" in ordinal(*RESTORE)[1]
    assert ordinal("restore", "venue.toml", "backup", "--data", "data") == (
        2, "data/log: a log exists; move it away, or choose another --data\n",
    )  # fmt: skip
    write_demo(tmp_path, append=f'[process.committer-2]\nruns = ["committer"]\ndirectory = "{tmp_path}/data"\n')
    code, output = ordinal(*RESTORE)
    assert (code, output.partition(" (")[0]) == (
        2,
        f"{tmp_path}/data/log: a log exists; it may be newer than the backup",
    )


def test_restore_replaces_the_empty_log_of_a_failed_start(ordinal: Command) -> None:
    async def fail_to_start() -> None:
        open_own_log(Path("restored"), StreamLimits()).close()

    asyncio.run(fail_to_start())
    assert ordinal(*RESTORE)[0] == 0
    loss = load_accepted_loss(Path("restored"))
    assert loss is not None
    assert (loss.who, loss.why) == (USER, "it burnt (by ada)")


def test_interrupted_restore_must_be_repeated(ordinal: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    def fill_disk(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr("ordinal.backup.commands.save_accepted_losses", fill_disk)
        assert ordinal(*RESTORE)[0] == 1
    assert ordinal("run", "venue.toml", "--data", "restored") == (
        2, "--data restored: its restore was interrupted; repeat ordinal restore\n",
    )  # fmt: skip
    assert ordinal(*RESTORE)[0] == 0
    assert ordinal("audit", "venue.toml", "--data", "restored", "--jobs", "1")[0] == 0


def test_restore_checks_the_config_and_the_clock(
    ordinal: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_demo(tmp_path, ('name = "demo"', 'name = "other"'))
    assert ordinal(*RESTORE) == (2, 'venue.toml: venue.name: "other", but backup is a backup of "demo"\n')
    write_demo(tmp_path, ('tick = "0.01"', 'tick = "0.05"'))
    with monkeypatch.context() as patch:
        patch.setattr("ordinal.backup.commands.time", SimpleNamespace(time_ns=lambda: 1))
        assert "which is ahead of the clock" in ordinal(*RESTORE)[1]
    assert "venue.toml has changed since the backup; the earlier one is in backup/config\n" in ordinal(*RESTORE)[1]


def test_cluster_without_servers_leaves_no_backup(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    config = write_cluster(tmp_path, *NO_SERVERS, append='[jetstream]\nservers = ["nats://127.0.0.1:1"]\n')
    assert run_command(["backup", str(config), str(tmp_path / "backup")]) == 3
    assert "no NATS server is reachable" in capsys.readouterr().err
    assert not (tmp_path / "backup").exists()


@pytest.mark.parametrize("history", [ARCHIVE, REMOVE])
async def test_archives_are_copied(tmp_path: Path, history: str) -> None:
    data, copy = tmp_path / "data", tmp_path / "copy"
    await sealed_log.write(data)
    await sealed_log.retain(data, history, sealed_log.SEALED)
    local_backup.copy_logs(data, copy, lambda: 0)
    assert sealed_log.files(copy) == sealed_log.files(data)
    assert local_backup.verify_logs(copy)[1] == (history == ARCHIVE)


async def test_several_logs_are_cut_at_one_time(tmp_path: Path) -> None:
    data, later, copy = tmp_path / "data", tmp_path / "later", tmp_path / "copy"
    limits = StreamLimits(segment_blocks=2)

    async def append(directory: Path, time_ns: int, payload: bytes) -> None:
        async with sequencer(directory, limits, wall_clock=lambda: time_ns), client(directory, "writer") as writer:
            await publish(writer, payload)

    await append(data, 1_000, b"loaded")
    shutil.copytree(data / "log", data / "sequencers/two/log")
    shutil.copytree(data / "log", later / "log")
    await append(later, 2_000, b"before the cut")
    await append(later, 4_000, b"after the cut")

    def append_while_reading_the_clock() -> int:
        shutil.copytree(later / "log", data / "log", dirs_exist_ok=True)
        return 3_000

    local_backup.copy_logs(data, copy, append_while_reading_the_clock)
    assert (tape_of(copy), tape_of(copy / "sequencers/two")) == ([b"loaded", b"before the cut"], [b"loaded"])
