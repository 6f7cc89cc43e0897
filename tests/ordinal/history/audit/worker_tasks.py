"""A task for the audit's workers, which must be able to import it."""

import os
import signal
import socket
from contextlib import suppress
from functools import partial
from pathlib import Path

from exchange.streams.api import RecordsLostError
from ordinal.history.audit.workers import Progress, Task


def plan_tasks(directory: Path, *names: str) -> dict[str, Task[tuple[str, int]]]:
    """Return a task for each name, which does what the name says."""
    return {name: partial(act, directory, name) for name in names}


def act(directory: Path, partition: str, progress: Progress) -> tuple[str, int]:
    """Do what the partition's name says, and return the name and the parent's process ID."""
    progress(partition, 1, 2)
    marker = directory / "marker"
    match partition.split():
        case ["signal", name]:
            os.kill(os.getpid(), signal.Signals[name])
        case ["stop", "once"] if not marker.exists():
            marker.touch()
            os.kill(os.getpid(), signal.SIGSTOP)
        case ["sleep"]:
            marker.write_text(str(os.getpid()))
            signal.pause()
        case ["spin"]:
            while True:
                pass
        case ["lose", "late"]:
            while not (marker.exists() and marker.read_text()):
                os.sched_yield()
            raise RecordsLostError("lost late", 7)
        case ["lose"]:
            raise RecordsLostError("lost", 8)
        case ["disconnect"]:
            own, server = socket.socketpair()
            server.close()
            with own, suppress(BrokenPipeError):
                own.send(b"PING")
        case ["orphan"]:
            os.kill(os.getppid(), signal.SIGKILL)
            signal.pause()
    return partition, os.getppid()
