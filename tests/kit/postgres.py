"""A private PostgreSQL server from Debian's package."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

import psycopg

from tests.kit.servers import check_server_allowed

BINARIES = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=Path("/missing/initdb")).parent
# PostgreSQL refuses to run as root.
_USER = {"user": "postgres", "group": "postgres", "extra_groups": []} if os.geteuid() == 0 else {}


class PostgresServer:
    """A context manager. `fsync=False` is faster, and still loses nothing when processes are killed."""

    def __init__(self, fsync: bool = False, settings: tuple[str, ...] = ()) -> None:
        check_server_allowed("PostgreSQL")
        self.directory = Path(tempfile.mkdtemp(prefix="ordinal-pg-"))
        self._sockets = tempfile.mkdtemp(prefix="ordinal-pg-", dir="/tmp")  # TMPDIR can be too long for a socket
        self.url = f"postgresql://postgres@/postgres?host={self._sockets}"
        self._settings = (f"--fsync={fsync}", *settings)
        self._schemas = 0
        self._process: subprocess.Popen | None = None

    def __enter__(self) -> PostgresServer:
        if _USER:
            shutil.chown(self.directory, "postgres")
            shutil.chown(self._sockets, "postgres")
        command = [
            BINARIES / "initdb",
            "-D",
            "data",
            "-U",
            "postgres",
            "-A",
            "trust",
            "-E",
            "UTF8",
            "--no-locale",
            "-N",
        ]
        subprocess.run(command, cwd=self.directory, check=True, stdout=subprocess.DEVNULL, **_USER)
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.start()  # only an orderly exit frees the shared memory of a killed server
        self._process.send_signal(signal.SIGQUIT)
        self._process.wait()
        shutil.rmtree(self.directory)
        shutil.rmtree(self._sockets)

    def start(self) -> None:
        """Start the server unless it is running, and wait until it accepts connections."""
        command = [BINARIES / "postgres", "-D", "data", "-h", "", "-k", self._sockets, *self._settings]
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            # A new server exits while backends of a killed one remain.
            if self._process is None or self._process.poll() is not None:
                with (self.directory / "log").open("a") as log:
                    self._process = subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log, **_USER)
            with contextlib.suppress(psycopg.OperationalError), psycopg.connect(self.url):
                return
            time.sleep(0.05)
        raise TimeoutError((self.directory / "log").read_text())

    def kill(self) -> None:
        """Send SIGKILL to the server and all its backends."""
        self._process.send_signal(signal.SIGSTOP)
        for stat in Path("/proc").glob("[0-9]*/stat"):
            with contextlib.suppress(OSError, IndexError):
                if int(stat.read_text().rpartition(")")[2].split()[1]) == self._process.pid:
                    os.kill(int(stat.parent.name), signal.SIGKILL)
        self._process.kill()
        self._process.wait()

    def create_schema(self) -> str:
        """Return the URL of a new, empty schema."""
        self.start()
        self._schemas += 1
        with psycopg.connect(self.url) as connection:
            connection.execute(f"CREATE SCHEMA test{self._schemas}")
        return f"{self.url}&options=-csearch_path%3Dtest{self._schemas}"
