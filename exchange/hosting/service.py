"""What a process gives to each of its services, and the exit codes that they return (decision 126).

A service runs one role, such as the gateway. The replicas and clocks of a process are one service, and so are its
auditors.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from exchange.hosting.engine import select_engine
from exchange.hosting.process_config import ProcessConfig
from exchange.streams.api import LogError, StreamClient
from exchange.streams.local.memory import MemoryServer
from exchange.streams.local.storage.disk import Disk
from exchange.telemetry.status import LinkStatus, ServiceStatus

if TYPE_CHECKING:
    from exchange.decoding.driver import DecoderDriver

EXIT_RESTART = 75
"""Exit code that requests a restart of the process. It does not indicate a failure."""
EXIT_NO_RESTART = 78
"""Exit code that tells the supervisor not to restart the process: its log is damaged, lost or wrong for the config.

A restart could open a log that the operator is still repairing, or accept a replacement log without the operator's
consent. The supervisor restarts a process after every other failure.
"""


class Process:
    """What the services of one process share."""

    def __init__(self, config: ProcessConfig) -> None:
        self.config = config
        self.memory = MemoryServer() if "sequencer" in config.services and len(config.services) > 1 else None
        """The in-memory transport to the process's own sequencer.

        It is None unless the process runs both a sequencer and another service.
        """
        self.has_status = asyncio.Event()
        """Set once any service can be asked for its status."""
        self.replicas: tuple[DecoderDriver, ...] = ()
        """The decoder replicas that the process is running."""


class Service:
    """One run of a service, from its start until it stops or fails."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self.stop_requested: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.status: Callable[[], ServiceStatus] | None = None
        self._started = 0

    def report(self, status: Callable[[], ServiceStatus]) -> None:
        """Make `status` the source of this service's part of the process's status document."""
        self.status, self._started = status, time.time_ns()
        self.process.has_status.set()

    def describe(self) -> ServiceStatus:
        """Return the service's status, adding the process's name and pid, the start time and the current time."""
        assert self.status is not None
        name = self.process.config.name
        return replace(self.status(), name=name, pid=os.getpid(), started=self._started, now=time.time_ns())

    def connect(self) -> dict[str, StreamClient]:
        """Create the stream clients, by partition, without starting them. Several partitions may share one client."""
        return select_engine(self.process.config).connect(self.process.memory)

    def request_stop(self) -> None:
        """Ask the service to shut down in order."""
        if not self.stop_requested.done():
            self.stop_requested.set_result(None)

    async def wait_for_free_space(self, disk: Disk, directory: Path, least_bytes: int) -> None:
        """Wait until `directory` has `least_bytes` free, or a stop is requested.

        A service calls this before it exits on a full disk. If it exited at once, it would be restarted and fail again.
        """
        while disk.free_bytes(directory) < least_bytes and not self.stop_requested.done():
            await asyncio.wait((self.stop_requested,), timeout=1.0)

    async def wait(self, failures: Iterable[asyncio.Future[None]], start: asyncio.Future[Any] | None = None) -> None:
        """Wait until a stop is requested, or one of `failures` is done.

        If one of `failures` has an error, raise it. If `start` fails during the wait, raise its error.
        """
        if start is not None:
            await asyncio.wait((self.stop_requested, start, *failures), return_when=asyncio.FIRST_COMPLETED)
            if start.done():
                start.result()
        await asyncio.wait((self.stop_requested, *failures), return_when=asyncio.FIRST_COMPLETED)
        for failure in failures:
            if failure.done():
                failure.result()


Body = Callable[[ProcessConfig, Service], Awaitable[int]]
"""The main function of a service. It releases its ports and connections, and then returns an exit code."""


def exit_code_for(error: LogError | OSError) -> int:
    """Return the exit code for an unusable log.

    A permanent LogError, such as damage, gives EXIT_NO_RESTART. Any other error, such as a full disk, may pass. It
    gives 1, so that the process is restarted.
    """
    return EXIT_NO_RESTART if isinstance(error, LogError) and not error.retryable else 1


def sequencer_status(config: ProcessConfig, clients: dict[str, StreamClient]) -> dict[str, LinkStatus]:
    """Return each sequencer's connection state, with the reason if it is disconnected."""
    by_sequencer = {home.sequencer: clients[home.name] for home in config.partitions}
    return {name: LinkStatus(connected=each.connected, reason=each.reason) for name, each in by_sequencer.items()}
