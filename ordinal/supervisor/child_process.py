"""A child process that can be awaited."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from exchange.hosting.termination import STOP_GATEWAY, SUPERVISOR_PID
from exchange.runtime.operating_system import wait_for_exit

HOST_MODULE = "ordinal.supervisor.host"
"""The module that every venue process runs."""
_SCRIPT = Path(sys.argv[0]).absolute()
_FIRST_SCRIPT = Path(os.path.realpath(_SCRIPT))


def command_line(module: str, config: Path) -> list[str]:
    """Return the command that runs `module` with its config file. `-P` keeps the working directory off sys.path."""
    return [sys.executable, "-P", "-m", module, str(config)]


def find_interpreter() -> str:
    """Return the Python interpreter for a new child process. Normally this is the supervisor's own.

    An upgrade installs the new release into a second environment, and then points the `ordinal` symlink at it. If that
    has happened, return the interpreter of the new environment. The returned path does not go through the symlink, so a
    later upgrade does not change the files of a running child.
    """
    script = Path(os.path.realpath(_SCRIPT))
    python = script.with_name("python")
    has_moved = script != _FIRST_SCRIPT and script.name == "ordinal" and os.access(python, os.X_OK)
    return str(python) if has_moved else sys.executable


class ChildProcess:
    """A running child. It inherits stdout and stderr, and must call `exit_with_supervisor` to die with its parent."""

    def __init__(self, command: list[str], discard_stdout: bool = False) -> None:
        """Start the process. Raise OSError on failure."""
        if command[0] == sys.executable:
            python = find_interpreter()
            command = [python if word == sys.executable else word for word in command]
        # SSL_CERT_FILE keeps aiohttp from loading the system's CA certificates, which take 2 MiB. A venue does not need
        # them, because it trusts only the CAs in its config.
        environment = os.environ | {SUPERVISOR_PID: str(os.getpid()), "SSL_CERT_FILE": os.devnull}
        # With a separate process group, Ctrl-C reaches only the parent, which stops its children in order.
        stdout = subprocess.DEVNULL if discard_stdout else None
        self._process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=stdout, env=environment, process_group=0
        )
        self.pid = self._process.pid

    async def exited(self) -> int:
        """Wait for the process to exit. Return its exit code, or the negated number of the signal that killed it."""
        code = await wait_for_exit(self._process)
        # Kill any forks that the process has left. A fork that was suspended right after it was created still holds the
        # process's ports and locks (decision 179).
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.pid, signal.SIGKILL)
        return code

    def terminate(self) -> None:
        """Request a graceful shutdown (SIGTERM)."""
        self._process.terminate()

    def stop_gateway(self) -> None:
        """Request a graceful shutdown of the gateway alone."""
        self._process.send_signal(STOP_GATEWAY)

    def kill(self) -> None:
        """Kill the process (SIGKILL)."""
        self._process.kill()


def describe_exit(code: int) -> str:
    """Format an exit status: `exit code 1`, `signal SIGKILL`."""
    if code >= 0:
        return f"exit code {code}"
    try:
        return f"signal {signal.Signals(-code).name}"
    except ValueError:
        return f"signal {-code}"
