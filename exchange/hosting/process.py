"""How a role becomes a process: config, logs, loop, facts socket, signals, exit code."""

import asyncio
import ctypes
import gc
import resource
import signal
import sys
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

import uvloop

from exchange.hosting.hangup import handle_hangup
from exchange.hosting.process_config import ProcessConfig, load_process_config
from exchange.streams.limits import StreamLimits
from exchange.streams.local.client import StreamClient
from exchange.streams.local.storage.disk import Disk
from exchange.streams.log_error import LogError
from exchange.telemetry.log import last_error, logger, set_up_logging
from exchange.telemetry.reasons import reason_of
from exchange.telemetry.status import ProcessStatus, serve_status

log = logger()

_LOOK_S = 0.25
"""How often a process looks whether its config has grown."""
_FREE_BYTES, _APART_BYTES = 16 * 1024 * 1024, 1024 * 1024
"""What malloc(3) keeps free at the end of its heap, and from what size on a block lies by itself and goes at once."""
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3
"""Numbers of malloc.h."""
STARTS_AGAIN = 75
"""Exit code of a process that has to begin anew: nothing has failed."""
STAYS_DOWN = 78
"""Exit code of a process that would end the same way again, until somebody has mended what it says."""


class Stop:
    """What ends a process: a signal, or something it cannot survive."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self.requested: asyncio.Future[None] = self._loop.create_future()
        for number in (signal.SIGTERM, signal.SIGINT):
            self._loop.add_signal_handler(number, self._request)
        handle_hangup(self._request)

    def _request(self) -> None:
        if not self.requested.done():
            self.requested.set_result(None)

    def fail(self, error: Exception) -> None:
        """Something has happened that the process cannot survive."""
        if not self.requested.done():
            self.requested.set_exception(error)

    async def or_room(self, disk: Disk, directory: Path, least_bytes: int) -> None:
        """Return on a signal, or once so much can be written where a log lies: until then no start would come far."""
        while disk.free_bytes(directory) < least_bytes and not self.requested.done():
            await asyncio.wait((self.requested,), timeout=1.0)

    async def wait(self, failures: Iterable[asyncio.Future[None]], start: asyncio.Future[Any] | None = None) -> None:
        """Return on a signal; raise when one of the failures has happened first, or `start` has failed."""
        if start is not None:
            await asyncio.wait((self.requested, start, *failures), return_when=asyncio.FIRST_COMPLETED)
            if start.done():
                start.result()
        await asyncio.wait((self.requested, *failures), return_when=asyncio.FIRST_COMPLETED)
        for failure in (self.requested, *failures):
            if failure.done():
                failure.result()


Body = Callable[[ProcessConfig, Stop], Awaitable[int]]


def run_process(body: Body) -> None:
    """Run one process to its end. The only argument is the path of its config, written by `ordinal`."""
    if len(sys.argv) != 2:
        sys.exit(f"usage: python -m {body.__module__} PROCESS_CONFIG.json")
    try:
        config = load_process_config(Path(sys.argv[1]))
    except (OSError, ValueError, KeyError, TypeError) as error:
        sys.exit(f"{sys.argv[1]}: not a process config: {reason_of(error)}")
    set_up_logging(config.name)
    _keep_freed_memory()
    _raise_descriptor_limit()
    # A committer's thread must not wait for the loop's thread longer than a group of records takes.
    sys.setswitchinterval(0.0005)
    code = uvloop.run(_to_its_end(body, config))
    if code not in (0, STARTS_AGAIN):
        _leave_reason(config.reason_path)
    gc.freeze()  # the interpreter would look through everything for garbage on its way out
    sys.exit(code)


async def _to_its_end(body: Body, config: ProcessConfig) -> int:
    try:
        return await body(config, Stop())
    except Exception:
        log.exception("process failed")
        return 1


def _leave_reason(path: Path) -> None:
    """For the supervisor, who tells the user: the log has it too, among much else."""
    with suppress(OSError):
        path.touch(0o600)
        path.write_text(last_error())


def code_of_log_error(error: LogError | OSError) -> int:
    """The exit code of a process that cannot use its log: a disk may have room again, damage stays."""
    return STAYS_DOWN if isinstance(error, LogError) and not error.may_pass else 1


def _keep_freed_memory() -> None:
    """What one batch of records has needed the next one needs, too: have malloc(3) keep it in between.

    By itself it gives most of that back to the system at once, and getting it anew took a gateway 7 % of its time.
    """
    libc = ctypes.CDLL(None)
    if hasattr(libc, "mallopt"):  # glibc's
        libc.mallopt(_M_MMAP_THRESHOLD, _APART_BYTES)
        libc.mallopt(_M_TRIM_THRESHOLD, _FREE_BYTES)


def _raise_descriptor_limit() -> None:
    """Raise RLIMIT_NOFILE to its hard limit: the usual soft limit of 1,024 is too low for two full FIX ports."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError, OSError):  # some sandboxes forbid it
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def freeze_memory() -> None:
    """Leave what start-up made to no collector, and collect no more: hot processes make no reference cycles."""
    gc.collect()
    gc.freeze()
    gc.disable()


def stream_limits(config: ProcessConfig) -> StreamLimits:
    """The limits of streams out of all the limits of the venue."""
    names = StreamLimits.__dataclass_fields__
    return StreamLimits(**{name: value for name, value in config.limits.items() if name in names})


def stream_clients(config: ProcessConfig) -> dict[str, StreamClient]:
    """A client for every partition: one connection per sequencer, shared by the partitions homed on it."""
    limits = stream_limits(config)
    by_sequencer = {name: StreamClient(address, config.name, limits) for name, address in config.sequencers.items()}
    return {home.name: by_sequencer[home.sequencer] for home in config.partitions}


def sequencer_status(config: ProcessConfig, clients: dict[str, StreamClient]) -> ProcessStatus:
    """Whether each sequencer is connected, and why not."""
    return {
        home.sequencer: {"connected": clients[home.name].connected, "reason": clients[home.name].reason}
        for home in config.partitions
    }


def add_partitions(clients: dict[str, StreamClient], config: ProcessConfig) -> None:
    """Clients for partitions that the config has gained, each that of the others on its sequencer."""
    by_sequencer = {home.sequencer: clients[home.name] for home in config.partitions if home.name in clients}
    for home in config.partitions:
        clients.setdefault(home.name, by_sequencer[home.sequencer])


Grow = Callable[[ProcessConfig], Awaitable[None]]
"""Goes on as a process that was started with this config would, and disturbs nothing that goes on."""


async def serve(
    config: ProcessConfig, status: Callable[[], ProcessStatus], stop: Stop | None = None, grow: Grow | None = None
) -> "Served":
    """Answer on the process's facts socket; with `grow` also follow the process's config, which may grow."""
    served = Served(config)
    served.server = await serve_status(config.status_path, config.name, lambda: {"config": served.digest} | status())
    if stop is not None and grow is not None:
        served.following = asyncio.ensure_future(served.follow(stop, grow))
    return served


class Served:
    """What `serve` has begun, until it is closed. `config` is the one that the process goes by, `digest` its digest.

    Made once: with hundreds of sessions it takes milliseconds, in which a gateway would do nothing else.
    """

    server: asyncio.Server
    following: asyncio.Future[None] | None = None

    def __init__(self, config: ProcessConfig) -> None:
        self.config, self.digest = config, config.digest

    async def follow(self, stop: Stop, grow: Grow) -> None:
        """Look at the file again and again: it is written anew when the venue grows. What goes wrong ends the process.

        So nobody has to be told of it: a process that starts meanwhile reads the same file. Who has taken the file away
        has told nothing new.
        """
        read: int | None = 0
        while True:
            await asyncio.sleep(_LOOK_S)
            try:
                written = _written(self.config.path)
                if written == read:
                    continue
                read = written
                if written is None:
                    log.warning("config is gone", path=str(self.config.path))
                    continue
                told = load_process_config(self.config.path)
                if told != self.config:
                    log.info("config has grown")
                    await grow(told)
                    self.config, self.digest = told, told.digest
            except Exception as error:
                stop.fail(error)
                return

    def close(self) -> None:
        """Answer no more."""
        self.server.close()
        if self.following is not None:
            self.following.cancel()


def _written(path: Path) -> int | None:
    """When a file was last written; None: it is not there."""
    with suppress(FileNotFoundError):
        return path.stat().st_mtime_ns
    return None
