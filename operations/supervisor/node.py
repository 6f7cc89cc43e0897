"""`ordinal run`: every process of the venue on this node, started in order, watched, stopped in order."""

import asyncio
import fcntl
import os
import signal
import socket
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from exchange.hosting.hangup import handle_hangup
from exchange.hosting.process_config import ProcessConfig, load_process_config
from exchange.telemetry.log import logger
from exchange.telemetry.reasons import system_reason_of
from exchange.telemetry.status import serve_status
from operations.admin.activation import activate_installed
from operations.admin.reference_data import publish_reference_data
from operations.config.process_plan import entry_module, plan_processes, process_of, run_dir, start_rank, stop_rank
from operations.config.venue import PORT_KEYS, Venue
from operations.errors import CheckFailedError, ConfigFaults, UsageError
from operations.supervisor.child_process import command_line
from operations.supervisor.restarts import RestartPolicy
from operations.supervisor.supervision import State, SupervisedProcess

NODE = "node"
"""The name of the supervisor's facts socket."""
_GAINED = "gained-processes"
"""The file that names processes which were added since the start, one a line."""
_LOOK_S = 0.25
"""How often the supervisor looks into it."""


async def run_venue(venue: Venue, data_dir: Path, announce: Callable[[Venue], None]) -> None:
    """Run the venue until SIGTERM, SIGINT or SIGHUP; `announce` is called once every process is ready.

    Raises UsageError when another venue runs in `data_dir`, a port is taken or the reference data was changed,
    CheckFailedError when a process fails before the venue is open. Whatever happens, what was started has been stopped
    on return.
    """
    plan = plan_processes(venue, data_dir)
    with locked(data_dir):
        check_ports_free(venue)
        (run_dir(data_dir) / _GAINED).unlink(missing_ok=True)
        for config in plan.values():
            write_process_config(config)
        await _Node(venue, data_dir, plan).run(announce)


@contextmanager
def locked(data_dir: Path) -> Iterator[None]:
    """Hold the data directory, made if need be: one venue in each. UsageError when another holds it."""
    directory = run_dir(data_dir)
    try:
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        lock = os.open(directory / "node.lock", os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        raise UsageError(f"--data {data_dir}: {error.strerror}; allowed: a directory that can be written") from error
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        os.close(lock)
        raise UsageError(f"--data {data_dir}: a venue runs in it; allowed: a directory of its own") from error
    try:
        yield
    finally:
        os.close(lock)


def check_ports_free(venue: Venue, own: Container[int] = ()) -> None:
    """UsageError when a port is taken. Gateways share ports, so two venues would share theirs unnoticed.

    `own` are those that this venue has taken itself.
    """
    faults = ConfigFaults(venue.file)
    for process in venue.processes.values():
        for key in PORT_KEYS:
            port = getattr(process, key)
            if port is None or port in own:
                continue
            with socket.socket() as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                try:
                    probe.bind((venue.host, port))
                except OSError as error:
                    what = f"{port} on {venue.host}: {system_reason_of(error).lower()}"
                    faults.add(f"process.{process.name}.{key}", f"{what}; allowed: a free port (--port-base moves all)")
    faults.raise_if_any()


def write_process_config(config: ProcessConfig) -> Path:
    """Write the file that the process reads; mode 0600, since a gateway's holds password hashes."""
    path = config.path
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    fresh = path.with_suffix(".json.new")
    fresh.unlink(missing_ok=True)
    with os.fdopen(os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
        file.write(config.to_json())
    fresh.replace(path)  # a process that reads at this moment sees the whole of one of them
    return path


def start_processes(data_dir: Path, names: Iterable[str]) -> None:
    """Have the supervisor of a running venue start processes that it does not know; their configs are written."""
    path = run_dir(data_dir) / _GAINED
    fresh = path.with_suffix(".new")
    fresh.write_text("".join(f"{name}\n" for name in dict.fromkeys([*gained_processes(data_dir), *names])))
    fresh.replace(path)


def gained_processes(data_dir: Path) -> list[str]:
    """The names of processes that the venue has gained since it was started."""
    path = run_dir(data_dir) / _GAINED
    return path.read_text().split() if path.exists() else []


class _Node:
    """The venue's processes and the order among them."""

    def __init__(self, venue: Venue, data_dir: Path, plan: dict[str, ProcessConfig]) -> None:
        self._venue = venue
        self._data_dir = data_dir
        self._log = logger(venue=venue.name)
        self._known = dict(venue.processes)
        self._processes = {name: self._supervised(config) for name, config in plan.items()}
        self._lives: list[asyncio.Task[None]] = []
        self._told_to_stop = asyncio.Event()
        self._hurry = asyncio.Event()

    def _supervised(self, config: ProcessConfig) -> SupervisedProcess:
        command = command_line(entry_module(self._known[config.name]), config.path)
        policy = RestartPolicy(self._venue.limits["deaths_per_minute"])
        hang_timeout_s = self._venue.limits["hang_timeout_s"]
        return SupervisedProcess(config.name, command, config.status_path, config.reason_path, policy, hang_timeout_s)

    async def run(self, announce: Callable[[Venue], None]) -> None:
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_signal)
        # Never counts as a second signal: both the shell and the kernel send SIGHUP when a terminal closes.
        handle_hangup(self._told_to_stop.set)
        path = run_dir(self._data_dir) / f"{NODE}.sock"
        server = await serve_status(path, NODE, lambda: self._status)
        opening = asyncio.ensure_future(self._open(announce))
        stopping = asyncio.ensure_future(self._told_to_stop.wait())
        growing: asyncio.Future[None] | None = None
        try:
            await asyncio.wait((opening, stopping), return_when=asyncio.FIRST_COMPLETED)
            if opening.done():
                opening.result()
                growing = asyncio.ensure_future(self._grow())
                await asyncio.wait((growing, stopping), return_when=asyncio.FIRST_COMPLETED)
                if growing.done():
                    growing.result()
        finally:
            if growing is not None:
                growing.cancel()
            opening.cancel()
            stopping.cancel()
            await self._stop()
            server.close()
            path.unlink(missing_ok=True)

    @property
    def _status(self) -> dict[str, Any]:
        return {"ready": True, "processes": [process.status for process in self._processes.values()]}

    def _on_signal(self) -> None:
        if self._told_to_stop.is_set():
            self._hurry.set()  # told twice: do not wait for anybody
        self._told_to_stop.set()

    async def _open(self, announce: Callable[[Venue], None]) -> None:
        for group in self._ranked(start_rank):
            await asyncio.gather(*(self._start(process) for process in group))
            if self._venue.processes[group[0].name].family == "sequencer":
                await publish_reference_data(self._venue, self._data_dir)
                await activate_installed(self._venue, self._data_dir)
        self._log.info("venue open", data=str(self._data_dir))
        announce(self._venue)

    async def _grow(self) -> None:
        """Start the processes that the venue gains while it runs, in the order of a start."""
        while True:
            await asyncio.sleep(_LOOK_S)
            gained = [name for name in gained_processes(self._data_dir) if name not in self._processes]
            for name in gained:
                told = load_process_config(run_dir(self._data_dir) / f"{name}.json")
                self._known[name] = process_of(told)
                self._processes[name] = self._supervised(told)
            for group in self._ranked(start_rank):
                starting = (self._start(process) for process in group if process.name in gained)
                for outcome in await asyncio.gather(*starting, return_exceptions=True):
                    if isinstance(outcome, CheckFailedError):
                        self._log.error("process failed", reason=str(outcome))  # the venue trades on without it
                    elif outcome is not None:
                        raise outcome

    async def _start(self, process: SupervisedProcess) -> None:
        self._lives.append(asyncio.ensure_future(process.keep_running()))
        if self._known[process.name].family == "committer":
            return  # the sequencer waits for as many of them as it needs, and trades without the others
        ready = asyncio.ensure_future(process.became_ready.wait())
        gave_up = asyncio.ensure_future(process.gave_up.wait())
        try:
            await asyncio.wait((ready, gave_up), return_when=asyncio.FIRST_COMPLETED)
        finally:
            ready.cancel()
            gave_up.cancel()
        if process.gave_up.is_set():
            why = process.reason or process.last_death
            raise CheckFailedError(f"{process.name}: failed before the venue was open: {why}")

    async def _stop(self) -> None:
        grace_s = self._venue.limits["stop_grace_ms"] / 1000
        self._log.info("venue stopping")
        for group in self._ranked(stop_rank):
            started = [process for process in group if process.state is not State.WAITING]
            await asyncio.gather(*(process.stop(grace_s, self._hurry) for process in started))
        await asyncio.gather(*self._lives)
        self._log.info("venue stopped")

    def _ranked(self, rank: Callable[..., int]) -> list[list[SupervisedProcess]]:
        """Groups of equal rank, lowest first."""
        ranks = {name: rank(self._known[name]) for name in self._processes}
        return [
            [process for name, process in self._processes.items() if ranks[name] == number]
            for number in sorted(set(ranks.values()))
        ]
