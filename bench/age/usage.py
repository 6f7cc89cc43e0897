"""What all processes of a running venue use, including any NATS servers. Reads Linux's /proc."""

from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import psutil

from bench.age.cluster import is_cluster
from bench.machine import read_cpu_us, read_resident_mib
from exchange.streams.local.storage.log_reader import load_log, log_directory
from exchange.telemetry.status import HostStatus, SequencerStatus
from exchange.telemetry.status_socket import fetch_status
from tests.kit.running_venue import RunningVenue


class Cost(NamedTuple):
    """What one event has cost. `memory_mib` is the resident memory after it."""

    cpu_s: float
    read_mb: float
    memory_mib: float
    indexes_loaded: int
    logged_kb: float


class Usage(NamedTuple):
    """The totals since a venue was started. They include its processes that have exited."""

    cpu_us: int
    read_bytes: int
    """From files and sockets, whether or not the page cache had them."""
    memory_mib: float
    indexes_loaded: dict[int, int]
    """By the pid of each sequencer, because its count starts again with its process."""
    log_bytes: int

    def subtract(self, before: Usage) -> Cost:
        """Return the cost of what has happened since `before`."""
        return Cost(
            cpu_s=(self.cpu_us - before.cpu_us) / 1e6,
            read_mb=(self.read_bytes - before.read_bytes) / 1e6,
            memory_mib=self.memory_mib,
            indexes_loaded=sum(count - before.indexes_loaded.get(pid, 0) for pid, count in self.indexes_loaded.items()),
            logged_kb=(self.log_bytes - before.log_bytes) / 1e3,
        )


def read_stopped_usage(data: Path) -> Usage:
    """Return the totals of a venue that is about to start."""
    return Usage(0, 0, 0, {}, 0 if is_cluster(data) else load_log(log_directory(data)).end)


async def read_usage(venue: RunningVenue) -> Usage:
    """Return the totals of a running venue."""
    logs = {
        host.pid: service.log
        for host in await fetch_hosts(venue)
        for service in host.services.values()
        if isinstance(service, SequencerStatus)
    }
    cpu_us, read_bytes, memory_mib = 0, 0, 0.0
    for process in list_processes(venue):
        with suppress(OSError, psutil.Error):  # a checkpoint's child has exited, and its parent will count it
            cpu_us += read_cpu_us({"": process.pid})[""]
            read_bytes += process.io_counters().read_chars
            memory_mib += read_resident_mib([process.pid])
    indexes_loaded = {pid: log.indexes_loaded for pid, log in logs.items()}
    return Usage(cpu_us, read_bytes, memory_mib, indexes_loaded, sum(log.bytes for log in logs.values()))


def list_processes(venue: RunningVenue) -> list[psutil.Process]:
    """Return the supervisor, and then all its descendants."""
    supervisor = psutil.Process(venue.process.pid)
    return [supervisor, *supervisor.children(recursive=True)]


async def fetch_hosts(venue: RunningVenue) -> list[HostStatus]:
    """Return the status of each supervised process."""
    statuses = [await fetch_status(venue.data / "run" / f"{name}.sock") for name in await venue.processes()]
    return [status for status in statuses if isinstance(status, HostStatus)]
