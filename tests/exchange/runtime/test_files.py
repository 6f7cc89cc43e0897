"""New directories and files survive a power failure, and only their owner can read those with secrets."""

import errno
import fcntl
import io
import os
import stat
import tempfile
from collections.abc import Iterator
from contextlib import closing, redirect_stdout
from pathlib import Path

import pytest

from exchange.runtime.files import write_private_file
from exchange.streams.limits import StreamLimits
from exchange.streams.local.storage.log import Log
from ordinal.cli.app import run_command
from ordinal.config.demo_credentials import warn_of_readable_secrets
from ordinal.config.loader import load_venue
from ordinal.dropcopy.database.store import Database
from ordinal.supervisor.node import lock_data_dir
from tests.kit.configs import CONFIGS, write_cluster, write_demo
from tests.kit.ports import list_cluster_port_options
from tests.kit.running_venue import running_venue
from tests.ordinal.history.reporting.market import Market


class Syncs:
    """Observes the syncs of this process, and remembers the entries that each directory had at its last one."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._entries: dict[int, list[str]] = {}
        fsync = os.fsync

        def observe(descriptor: int) -> None:
            fsync(descriptor)
            if stat.S_ISDIR((status := os.fstat(descriptor)).st_mode):
                self._entries[status.st_ino] = os.listdir(descriptor)

        monkeypatch.setattr(os, "fsync", observe)
        monkeypatch.delattr(fcntl, "F_FULLFSYNC", raising=False)

    def list_losable(self, root: Path) -> list[str]:
        """Return the paths below `root` that a power failure could remove, except for locks, which need not last."""
        paths = (path for path in root.rglob("*") if not path.name.endswith("lock") and path.name != "run")
        losable = (path for path in paths if path.name not in self._entries.get(path.parent.stat().st_ino, ()))
        return sorted(str(path.relative_to(root)) for path in losable)


@pytest.fixture
def syncs(monkeypatch: pytest.MonkeyPatch) -> Syncs:
    return Syncs(monkeypatch)


@pytest.fixture
def public() -> Iterator[Path]:
    """Yield a directory that every user can enter, unlike `tmp_path`, while new files are readable by all."""
    previous = os.umask(0o022)
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(name)
    os.umask(previous)


def read_mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def run(*arguments: object) -> None:
    assert run_command(list(map(str, arguments))) == 0


@pytest.mark.parametrize("existing", ["", "a/b", "a/b/log"])
def test_a_new_log_is_durable_whoever_created_its_directories(tmp_path: Path, syncs: Syncs, existing: str) -> None:
    (tmp_path / existing).mkdir(parents=True, exist_ok=True)
    Log(tmp_path / "a" / "b", StreamLimits(), lambda *_: None, lambda _: None).close()
    assert (tmp_path / "a/b/log/segment-00000001.log").exists()
    assert syncs.list_losable(tmp_path) == []


@pytest.mark.parametrize(
    ("refusal", "expected"), [(0, ["full", "full"]), (errno.ENOTSUP, ["plain", "plain"]), (errno.EIO, ["failed"])]
)
def test_macos_flushes_the_drive_unless_the_file_system_cannot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, refusal: int, expected: list[str]
) -> None:
    def sync_fully(*_: int) -> None:
        if refusal:
            raise OSError(refusal, os.strerror(refusal))
        done.append("full")

    done: list[str] = []
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", sync_fully)
    monkeypatch.setattr(os, "fsync", lambda _: done.append("plain"))
    try:
        write_private_file(tmp_path / "file", "text")
    except OSError:
        done.append("failed")
    assert done == expected


def test_a_new_data_directory_is_durable_and_private(public: Path, syncs: Syncs) -> None:
    with lock_data_dir(public / "data" / "venue"):
        assert (syncs.list_losable(public), read_mode(public / "data" / "venue")) == ([], 0o700)


def test_the_files_of_a_new_venue_and_a_new_node_are_durable(tmp_path: Path, syncs: Syncs) -> None:
    new = tmp_path / "new"
    run("init", new / "a" / "venue")
    node = ("--node", "n1", "--data", new / "b" / "n1", *list_cluster_port_options())
    run("nats-config", write_cluster(tmp_path / "config"), *node)
    assert syncs.list_losable(new) == []


async def test_an_export_is_durable(tmp_path_factory: pytest.TempPathFactory, syncs: Syncs) -> None:
    market = Market(tmp_path_factory.mktemp("market"))
    async with market.running():
        await market.order("ACME-1", "A1", "BUY 1 ALFA 990")
    root = tmp_path_factory.mktemp("exports")
    market.out = root / "a" / "b"
    await market.report("export")
    assert syncs.list_losable(root) == []


def test_the_directory_of_a_drop_copy_database_is_durable(tmp_path: Path, syncs: Syncs) -> None:
    with closing(Database(f"sqlite:///{tmp_path}/a/b/books.db")) as database:
        database.create("ACME-DC->ORDINAL")
    assert syncs.list_losable(tmp_path) == ["a/b/books.db"]  # SQLite syncs this entry itself


@pytest.mark.parametrize("options", [[], ["--participant", "ACME"], ["--format", "parquet"]])
async def test_an_export_is_private(tmp_path: Path, public: Path, options: list[str]) -> None:
    market = Market(tmp_path)
    async with market.running():
        await market.order("ACME-1", "A1", "BUY 1 ALFA 990")
    market.out = public
    await market.report("export", *options)
    assert set(map(read_mode, public.iterdir())) == {0o600}


def test_a_new_drop_copy_database_is_private_and_an_existing_one_keeps_its_mode(public: Path) -> None:
    with closing(Database(f"sqlite:///{public}/books.db")) as database:
        database.create("ACME-DC->ORDINAL")
        assert [read_mode(public / name) for name in ("books.db", "books.db-wal")] == [0o600, 0o600]
        (public / "books.db").chmod(0o640)
        database.create("ACME-DC->ORDINAL")
        assert read_mode(public / "books.db") == 0o640


def test_a_private_file_replaces_a_readable_one(public: Path, syncs: Syncs) -> None:
    (public / "secret").write_text("old")
    write_private_file(public / "secret", "new")
    assert [(path.read_text(), read_mode(path)) for path in public.iterdir()] == [("new", 0o600)]
    assert syncs.list_losable(public) == []


@pytest.mark.long
def test_a_venue_leaves_no_secret_readable(public: Path, syncs: Syncs, monkeypatch: pytest.MonkeyPatch) -> None:
    config, data = (
        write_demo(public / "config", bots=True, clearing=True, market_data=True, layout="single"),
        public / "data",
    )

    def redirect(*arguments: object) -> int:
        """Run a command with its output in a new file, and return the file's mode."""
        (output := public / "output").unlink(missing_ok=True)
        with output.open("w") as file, redirect_stdout(file):
            run(*arguments)
        return read_mode(output)

    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"a-long-password\n")))
    assert redirect("hash-password") == 0o600
    with running_venue(data, config):
        assert redirect("admin", config, "token", "add-members", "--data", data) == 0o600
        assert redirect("admin", config, "token", "add", "desk", "--json", "--data", data) == 0o600
        assert redirect("tail", config, "command", "--raw", "--data", data) == 0o600
        assert redirect("config", "dump", config, "--data", data) == 0o600
        assert redirect("admin", config, "token", "list", "--data", data) == 0o644
    copies = public / "copies"
    run("backup", config, copies / "a" / "backup", "--data", data)
    run("restore", config, copies / "a" / "backup", "--data", copies / "b" / "data", "--why", "a test")
    assert syncs.list_losable(copies) == []
    files = [path for root in (data, copies) for path in root.rglob("*") if path.is_file() and path.stat().st_size]
    assert set(map(read_mode, files)) == {0o600}


def test_readable_credentials_cause_a_warning_unless_they_are_published(
    public: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def warn(config: Path) -> str:
        warn_of_readable_secrets(load_venue(config))
        return capsys.readouterr().err

    assert warn(write_demo(public / "demo", clearing=True)) + warn(write_cluster(public / "cluster")) == ""
    run("init", public)
    config, credentials = public / "venue.toml", public / "venue.credentials.toml"
    credentials.chmod(0o640)
    assert warn(config) == ""
    credentials.chmod(0o644)
    assert warn(config) == (
        f"warning: {credentials}: has credentials, and every user can read it (mode 0644); "
        f"run chmod 600 {credentials}\n"
    )
    public.chmod(0o750)
    assert warn(config) == ""


def test_other_readable_passwords_cause_a_warning(public: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def is_warned(*arguments: object) -> bool:
        run_command(list(map(str, arguments)))
        return "every user can read it" in capsys.readouterr().err

    sessions, ingestion = public / "sessions.csv", public / "dropcopy.toml"
    sessions.write_text("comp_id,participant,password\nACME-9,ACME,a-long-password\n")
    assert is_warned("apply", write_demo(public), "--csv", sessions)
    ingestion.write_text(text := (CONFIGS / "dropcopy.toml").read_text())
    assert not is_warned("dropcopy", "status", ingestion)
    ingestion.write_text(text.replace('password = "demo"', 'password = "a-long-password"'))
    assert is_warned("dropcopy", "status", ingestion)
