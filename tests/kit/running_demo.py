"""Runs the demo venue in a subprocess with `ordinal run`."""

import asyncio
import compileall
import json
import os
import re
import select
import shutil
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any

from ordinal.exchange.hosting.engine import open_local_history
from ordinal.exchange.record_text import describe_payload
from ordinal.exchange.records.ledger.transactions import Transaction, decode_transaction
from ordinal.exchange.telemetry.status_socket import read_status
from tests.kit.configs import CLUSTER_PORT_OFFSETS, DEMO
from tests.kit.load.config import PORT_OFFSETS
from tests.kit.ports import free_port_base
from tests.tidy.sources import PACKAGES

ROOT = Path(__file__).parents[2]
DEADLINE_S = 60
ORDINAL = str(Path(sys.executable).with_name("ordinal"))
_LAST_LINE = "Ctrl-C stops it\n"


def checkout(directory: Path, *changes: tuple[str, str, str]) -> Path:
    """Copy the sources to `directory` and apply (file, old, new) patches. Pass the result as `sources`."""
    for package in PACKAGES:
        shutil.copytree(
            ROOT / package, directory / package, symlinks=True, ignore=shutil.ignore_patterns("__pycache__")
        )
    for name, old, new in changes:
        file = directory / name
        text = file.read_text()
        assert text.count(old) == 1, f"{name} has {old!r} {text.count(old)} times"
        file.write_text(text.replace(old, new))
    compileall.compile_dir(directory, quiet=1)  # compile once instead of in every process
    return directory


def environment(sources: Path | None) -> dict[str, str]:
    """Return the environment for running the checkout `sources`, or this source tree if it is None."""
    return {**os.environ} if sources is None else os.environ | {"PYTHONPATH": str(sources)}


class RunningVenue:
    """An `ordinal run` process that logs to a file next to its data. `sources` selects another checkout.

    A JetStream venue is started with `ordinal run-cluster`.
    """

    def __init__(self, data: Path, config: Path = DEMO, sources: Path | None = None, *options: str) -> None:
        self.data = data
        self.config = config
        is_cluster = 'engine = "jetstream"' in config.read_text()
        self.port_base = free_port_base(CLUSTER_PORT_OFFSETS if is_cluster else PORT_OFFSETS)
        self.printed = ""
        self.log = data.with_name(f"{data.name}.log")
        with self.log.open("ab") as log:
            run = "run-cluster" if is_cluster else "run"
            command = [ORDINAL, run, str(config), "--data", str(data), "--port-base", str(self.port_base), *options]
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, env=environment(sources))

    def wait_until_open(self) -> str:
        """Wait for the complete start-up banner and return it."""
        assert self.process.stdout is not None
        text = ""
        while not text.endswith(_LAST_LINE):
            ready, _, _ = select.select([self.process.stdout], [], [], DEADLINE_S)
            assert ready, f"not open within {DEADLINE_S} s"
            piece = os.read(self.process.stdout.fileno(), 65536).decode()
            assert piece, f"ended with {self.process.wait()}:\n{self.log.read_text()}"
            text += piece
        return text

    def stop(self, number: int = signal.SIGTERM) -> int:
        """Stop the venue with a signal and return its exit code."""
        self.process.send_signal(number)
        return self.process.wait(DEADLINE_S)

    def events(self) -> list[dict[str, Any]]:
        """Return the logged events."""
        return [json.loads(line) for line in self.log.read_text().splitlines() if line.startswith("{")]

    def processes(self) -> dict[str, dict[str, Any]]:
        """Return the supervisor's status of each process, by name."""
        # Use a thread, because an async test already has a running loop.
        with ThreadPoolExecutor(1) as thread:
            status = thread.submit(asyncio.run, read_status(self.data / "run" / "node.sock")).result()
        return {process["name"]: process for process in json.loads(status)["processes"]}

    def pids(self) -> dict[str, int]:
        """Return each process's pid, by name."""
        return {name: process["pid"] for name, process in self.processes().items()}


@contextmanager
def running_demo(data: Path, config: Path = DEMO, sources: Path | None = None, *options: str) -> Iterator[RunningVenue]:
    """Start a venue and wait until it is open. Stop it on exit unless the test already has."""
    venue = RunningVenue(data, config, sources, *options)
    try:
        venue.printed = venue.wait_until_open()
        yield venue
    finally:
        if venue.process.poll() is None:
            venue.stop()
        assert venue.process.stdout is not None
        venue.process.stdout.close()


def ordinal(*arguments: str, stdin: str | None = None, sources: Path | None = None) -> subprocess.CompletedProcess[str]:
    """Run `ordinal` to completion."""
    return subprocess.run(
        [ORDINAL, *arguments], input=stdin, capture_output=True, text=True, timeout=DEADLINE_S, check=False,
        env=environment(sources),
    )  # fmt: skip


def http(port: int, path: str) -> tuple[int, str]:
    """Return the monitor's HTTP status and body. The status is 0 if it is not listening."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=DEADLINE_S) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


def wait_for(read: Callable[[], object], expected: object) -> None:
    """Poll until `read` returns the expected value."""
    deadline = time.monotonic() + DEADLINE_S
    while (found := read()) != expected:
        assert time.monotonic() < deadline, found
        time.sleep(0.1)


def wait_until_healthy(port: int) -> None:
    """Poll the monitor until health is ok. It needs a few rounds to see positions advance."""
    deadline = time.monotonic() + DEADLINE_S
    status, answer = http(port, "/health/ready")
    while status != 200 or json.loads(answer)["status"] != "ok":
        assert time.monotonic() < deadline, answer
        time.sleep(0.05)
        status, answer = http(port, "/health/ready")


async def is_ready(venue: RunningVenue, name: str) -> bool:
    try:
        return json.loads(await read_status(venue.data / "run" / f"{name}.sock"))["ready"]
    except (OSError, ValueError):
        return False


def run_admin(venue: RunningVenue, *arguments: str, stdin: str | None = None) -> CompletedProcess[str]:
    return ordinal("admin", str(venue.config), *arguments, "--data", str(venue.data), "--by", "ana", stdin=stdin)


def admin(venue: RunningVenue, *arguments: str, stdin: str | None = None) -> tuple[int, str]:
    """Run an admin command. Return its exit code and output, with positions replaced by N."""
    done = run_admin(venue, *arguments, stdin=stdin)
    return done.returncode, re.sub(r"position \d+", "position N", done.stdout + done.stderr)


def records(venue: RunningVenue, partition: str, stream: str) -> list[tuple[int, str, dict[str, Any]]]:
    """Return the position, kind and fields of each record in a stream."""
    found = (record for record in open_local_history(venue.data).records(partition) if record.stream == stream)
    return [(record.position, *describe_payload(record.payload)) for record in found]


def read_transactions(venue: RunningVenue) -> list[Transaction]:
    records = open_local_history(venue.data).stream_records("clearing", "transactions")
    return [decode_transaction(record.payload) for record in records]


def read_totals(venue: RunningVenue) -> dict[str, int | str]:
    """Return ACME's totals in minor units."""
    entries = (entry for transaction in read_transactions(venue) for entry in transaction.entries)
    return {entry.asset: entry.total for entry in entries if entry.account == "ACME"}


def run_tool(venue: RunningVenue, command: str, *arguments: str) -> str:
    done = ordinal(command, str(venue.config), *arguments, "--data", str(venue.data))
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
