"""Runs `ordinal dropcopy` processes, and observes them through commands and HTTP."""

import json
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from pyarrow import parquet

from tests.kit.command_client import Fork
from tests.kit.ports import free_port
from tests.kit.program import ordinal, start_ordinal
from tests.kit.running_venue import http
from tests.kit.waiting import DEADLINE_S


class Deployment:
    """One config and its database. Commands run in `directory`; pytest shows their logs after a failure."""

    sources: Path | None = None
    """Another checkout, from which commands and processes start from now on."""

    def __init__(self, directory: Path, config: str, database_url: str | None, venue_port: int) -> None:
        self.directory, self.http_port = directory, free_port()
        (directory / "dropcopy.toml").write_text(config)
        self._arguments = ["dropcopy.toml", *(["--db", database_url] if database_url else [])]
        connect, serve = ["--connect", f"127.0.0.1:{venue_port}"], ["--http", f"127.0.0.1:{self.http_port}"]
        self._options = {"run": connect + serve, "record": connect, "consume": serve}
        self._processes: dict[str, Fork | subprocess.Popen] = {}

    def __enter__(self) -> Deployment:
        return self

    def __exit__(self, *_: object) -> None:
        for name in list(self._processes):
            self.stop(name)

    def start(self, name: str = "run") -> None:
        arguments = *self._arguments, *self._options[name]
        self._processes[name] = start_ordinal("dropcopy", name, *arguments, cwd=self.directory, sources=self.sources)

    def stop(self, name: str = "run", number: int = signal.SIGKILL) -> int:
        self._processes[name].send_signal(number)
        self._processes[name].wait(DEADLINE_S)
        return self._processes.pop(name).returncode

    @contextmanager
    def paused(self, name: str) -> Iterator[None]:
        """Suspend a process with SIGSTOP."""
        self._processes[name].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._processes[name].send_signal(signal.SIGCONT)

    def command(self, name: str, *options: str, exit_code: int = 0) -> str:
        done = ordinal("dropcopy", name, *self._arguments, *options, cwd=self.directory, sources=self.sources)
        assert done.returncode == exit_code, done.stdout + done.stderr
        return done.stdout

    def positions(self) -> list[dict]:
        return json.loads(self.command("positions", "--json"))

    def fills(self) -> list[dict]:
        return json.loads(self.command("fills", "--json", "--limit", "1000000"))

    def health(self) -> dict:
        status, body = http(self.http_port, "/health/ready")
        return json.loads(body) if status else {}

    def codes(self) -> dict[str, str | None]:
        return {check["name"]: check["code"] for check in self.health().get("checks", ())}

    def http_statuses(self) -> list[int]:
        return [http(self.http_port, path)[0] for path in ("/health/ready", "/order-gate")]

    def copied(self, column: str) -> list:
        """Return a column of the reporting copy."""
        files = sorted((self.directory / "copy").glob("*.parquet"))
        return [value for file in files for value in parquet.ParquetFile(file).read([column])[column].to_pylist()]

    def wait_for(self, observe: Callable[[], object], expected: object = True) -> None:
        """Poll until `observe` returns `expected`. Fail at once if a process has exited."""
        deadline = time.monotonic() + DEADLINE_S
        while (actual := observe()) != expected:
            assert [name for name, process in self._processes.items() if process.poll() is not None] == []
            assert time.monotonic() < deadline, f"{actual} != {expected}; health: {self.health()}"
            time.sleep(0.03)

    def wait_until_healthy(self) -> None:
        self.wait_for(lambda: self.health().get("status"), "ok")
