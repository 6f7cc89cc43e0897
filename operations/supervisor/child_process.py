"""A child process that can be awaited without polling."""

import asyncio
import ctypes
import os
import signal
import subprocess
import sys
from pathlib import Path

from exchange.hosting.parent_death import SUPERVISOR_PID

_PIDFD_OPEN = 434
"""The system call number on x86-64, ARM and RISC-V."""
_libc = ctypes.CDLL(None, use_errno=True)


def command_line(module: str, config: Path) -> list[str]:
    """Return the command that runs `module` with its config file. `-P` keeps the working directory off sys.path."""
    return [sys.executable, "-P", "-m", module, str(config)]


class ChildProcess:
    """A running child. It inherits stdout and stderr, and must call `exit_with_supervisor` to die with its parent."""

    def __init__(self, command: list[str], discard_stdout: bool = False) -> None:
        """Start the process. Raise OSError on failure."""
        # Importing aiohttp loads the system's CA certificates, 2 MiB. A venue trusts only the CAs in its config.
        environment = os.environ | {SUPERVISOR_PID: str(os.getpid()), "SSL_CERT_FILE": os.devnull}
        # With a separate process group, Ctrl-C reaches only the parent, which stops its children in order.
        stdout = subprocess.DEVNULL if discard_stdout else None
        self._process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=stdout, env=environment, process_group=0
        )
        self.pid = self._process.pid

    async def exited(self) -> int:
        """Wait for the process to exit. Return its exit code, or the negated number of the signal that killed it."""
        loop, over = asyncio.get_running_loop(), asyncio.Event()
        try:
            watched = pidfd_open(self.pid)
        except ProcessLookupError:  # already reaped, for example by terminate()
            return self._process.wait()
        loop.add_reader(watched, over.set)
        try:
            await over.wait()
        finally:
            loop.remove_reader(watched)
            os.close(watched)
        return self._process.wait()

    def terminate(self) -> None:
        """Request a graceful shutdown (SIGTERM)."""
        self._process.terminate()

    def kill(self) -> None:
        """Kill the process (SIGKILL)."""
        self._process.kill()


def pidfd_open(pid: int) -> int:
    """Open a descriptor that becomes readable when the process exits. Raise ProcessLookupError for an unknown pid.

    Python builds that also target old systems, such as conda's, lack os.pidfd_open.
    """
    descriptor = int(_libc.syscall(_PIDFD_OPEN, pid, 0))
    if descriptor < 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
    return descriptor


def describe_exit(code: int) -> str:
    """Format an exit status: `exit code 1`, `signal SIGKILL`."""
    if code >= 0:
        return f"exit code {code}"
    try:
        return f"signal {signal.Signals(-code).name}"
    except ValueError:
        return f"signal {-code}"
