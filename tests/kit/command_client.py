"""Starts `command_server`, and runs commands in its forks. As a program, it stands in for `ordinal` in a shell.

It imports only the standard library, so that the stand-in starts at once.
"""

import json
import os
import shlex
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

_FORWARDED_VARIABLE = "ORDINAL_TOKEN"
"""Each fork gets its present value, which is safe because no module reads it on import."""


class Fork:
    """A running command. It has the methods of Popen that tests use, although it is not their child."""

    def __init__(self, command: Sequence[str], connection: socket.socket) -> None:
        self._command = command
        self._connection = connection
        self.pid = self._receive_number()
        self.returncode: int | None = None

    def wait(self, timeout: float | None = None) -> int:
        if self.returncode is None:
            self._connection.settimeout(timeout)
            try:
                self.returncode = self._receive_number()
            except TimeoutError, BlockingIOError:
                raise subprocess.TimeoutExpired(self._command, timeout) from None
            self._connection.close()
        return self.returncode

    def poll(self) -> int | None:
        with suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):  # its exit code is on the way
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def _receive_number(self) -> int:
        (number,) = struct.unpack("q", self._connection.recv(8))
        return number


class CommandServer:
    """The handle of a server, which starts with the first command. Threads may share it."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self._surroundings = _describe_surroundings()
        self._lock = threading.Lock()
        self._address: Path | None = None
        self._stack = ExitStack()

    def is_usable(self) -> bool:
        """Return whether a fork would inherit the same as a new process. A test may have changed that."""
        return _describe_surroundings() == self._surroundings

    def run(
        self, command: Sequence[str], stdin: str, cwd: Path, timeout_s: int, variables: Mapping[str, str]
    ) -> subprocess.CompletedProcess[str]:
        """Run a command with further environment variables, like `subprocess.run` with captured text."""
        with ExitStack() as stack:
            source, *outputs = (stack.enter_context(tempfile.TemporaryFile("w+")) for _ in range(3))
            source.write(stdin)
            source.seek(0)
            streams = [it.fileno() for it in (source, *outputs)]
            exit_code = _request_fork(self._start(), command, streams, cwd, variables, timeout_s).wait()
            for output in outputs:
                output.seek(0)
            stdout, stderr = (output.read() for output in outputs)
        if exit_code == -signal.SIGALRM:
            raise subprocess.TimeoutExpired(command, timeout_s, stdout, stderr)
        return subprocess.CompletedProcess(command, exit_code, stdout, stderr)

    def start(self, command: Sequence[str], cwd: Path, stdout: int = 1, stderr: int = 2) -> Fork:
        """Start a command that writes to these descriptors. The processes of a venue are forks too."""
        with Path(os.devnull).open("rb") as stdin:
            return _request_fork(self._start(), command, [stdin.fileno(), stdout, stderr], cwd, {})

    def write_stand_in(self, program: str) -> Path:
        """Return a directory with an `ordinal` that runs in a fork. `program` is the path of the real one."""
        address = self._start()
        command = shlex.join([sys.executable, "-IS", __file__, str(address), program])
        script = address.with_name("ordinal")
        if not script.exists():
            script.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
            script.chmod(0o700)
        return script.parent

    def close(self) -> None:
        """Stop the server."""
        self._stack.close()

    def _start(self) -> Path:
        """Start the server unless it runs, and return its address."""
        with self._lock:
            if self._address is None:
                # TMPDIR may be too long for the address of a socket.
                directory = self._stack.enter_context(tempfile.TemporaryDirectory(prefix="ordinal-", dir="/tmp"))
                self._address = Path(directory, "requests")
                with socket.create_server(str(self._address), family=socket.AF_UNIX) as listener:
                    program = Path(__file__).with_name("command_server.py")
                    command = [sys.executable, "-P", program, str(listener.fileno()), directory]
                    streams = {"stdin": subprocess.PIPE, "stdout": subprocess.DEVNULL}
                    server = subprocess.Popen(command, pass_fds=[listener.fileno()], env=self._environment, **streams)
                    self._stack.enter_context(server)
            return self._address


def _describe_surroundings() -> tuple[dict[str, str], str]:
    """Return the environment variables that a fork inherits from the server, and the network namespace."""
    ignored = "PYTEST_CURRENT_TEST", _FORWARDED_VARIABLE
    variables = {name: value for name, value in os.environ.items() if name not in ignored}
    return variables, Path("/proc/thread-self/ns/net").resolve().name  # a constant on a system without /proc


def _request_fork(
    address: Path,
    command: Sequence[str],
    streams: Sequence[int],
    cwd: Path,
    variables: Mapping[str, str],
    timeout_s: int = 0,
) -> Fork:
    """Start a command with these standard streams. It has the server's environment, updated with `variables`."""
    forwarded = {name: value for name, value in os.environ.items() if name == _FORWARDED_VARIABLE}
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(str(address))
    socket.send_fds(connection, [b"!"], streams)
    words = [os.fspath(word) for word in command]
    connection.sendall(json.dumps([words, str(cwd.absolute()), timeout_s, {**forwarded, **variables}]).encode())
    connection.shutdown(socket.SHUT_WR)
    return Fork(command, connection)


def _stand_in(address: str, *command: str) -> int:
    """Run a command as if it were this process."""
    # The commands that an error recommends depend on whether `ordinal` on PATH is the real one.
    path = os.environ["PATH"].replace(f"{Path(address).parent}{os.pathsep}", "")
    fork = _request_fork(Path(address), command, (0, 1, 2), Path.cwd(), os.environ | {"PATH": path})
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: os.kill(fork.pid, number))
    return fork.wait()


if __name__ == "__main__":
    sys.exit(_stand_in(*sys.argv[1:]))
