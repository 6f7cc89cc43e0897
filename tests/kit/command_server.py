"""Runs `ordinal` commands in forks of one process, because most commands spend most of their time on imports."""

import importlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from ordinal.cli import console_script
from ordinal.cli.invocation import build_parser

_PRELOADED = (
    "ordinal.cli.app",
    "ordinal.cli.ledger_target",
    "aiohttp",
    "ordinal.dropcopy.booking.queries",
    "ordinal.dropcopy.config",
    "rich.progress",
)


class CommandServer:
    """The handle of a server, which starts with the first command. Threads may share it."""

    def __init__(self) -> None:
        self._surroundings = _describe_surroundings()
        self._lock = threading.Lock()
        self._requests: socket.socket | None = None
        self._stack = ExitStack()

    def is_usable(self) -> bool:
        """Return whether a fork would inherit the same as a new process. A test may have changed that."""
        return _describe_surroundings() == self._surroundings

    def run(self, command: Sequence[str], stdin: str, cwd: Path, timeout_s: int) -> subprocess.CompletedProcess[str]:
        """Run a command, like `subprocess.run` with captured text."""
        request = json.dumps([[os.fspath(word) for word in command], str(cwd.absolute()), timeout_s]).encode()
        with ExitStack() as stack:
            source, *outputs = (stack.enter_context(tempfile.TemporaryFile("w+")) for _ in range(3))
            source.write(stdin)
            source.seek(0)
            ours, theirs = map(stack.enter_context, socket.socketpair())
            socket.send_fds(self._connect(), [b"!"], [it.fileno() for it in (theirs, source, *outputs)])
            theirs.close()
            ours.sendall(request)
            ours.shutdown(socket.SHUT_WR)
            exit_code = int(ours.recv(16))
            for output in outputs:
                output.seek(0)
            stdout, stderr = (output.read() for output in outputs)
        if exit_code == -signal.SIGALRM:
            raise subprocess.TimeoutExpired(command, timeout_s, stdout, stderr)
        return subprocess.CompletedProcess(command, exit_code, stdout, stderr)

    def close(self) -> None:
        """Stop the server."""
        self._stack.close()

    def _connect(self) -> socket.socket:
        with self._lock:
            if self._requests is None:
                ours, theirs = socket.socketpair()
                with theirs:
                    command = [sys.executable, "-P", __file__, str(theirs.fileno())]
                    streams = dict.fromkeys(("stdin", "stdout"), subprocess.DEVNULL)
                    self._stack.enter_context(subprocess.Popen(command, pass_fds=[theirs.fileno()], **streams))
                self._requests = self._stack.enter_context(ours)
            return self._requests


def _describe_surroundings() -> tuple[dict[str, str], str]:
    """Return the environment variables and the network namespace."""
    variables = {name: value for name, value in os.environ.items() if name != "PYTEST_CURRENT_TEST"}
    return variables, Path("/proc/thread-self/ns/net").resolve().name  # a constant on a system without /proc


def _wait_for_request(requests: socket.socket) -> list[int]:
    """Fork for each request, and return its descriptors in the fork. Exit when the test process closes the socket."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # leaves no zombies
    with requests:
        while descriptors := socket.recv_fds(requests, 1, 4)[1]:
            if os.fork() == 0:
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                return descriptors
            for descriptor in descriptors:
                os.close(descriptor)
    sys.exit()


def _prepare_command(connection_descriptor: int, *standard_streams: int) -> None:
    """Read a request, and fork again. The child returns to run the command, and the parent reports its exit code."""
    with socket.socket(fileno=connection_descriptor) as connection, connection.makefile() as request:
        sys.argv, directory, timeout_s = json.load(request)
        if pid := os.fork():
            connection.sendall(b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
            os._exit(0)
    for target, descriptor in enumerate(standard_streams):
        os.dup2(descriptor, target)
        os.close(descriptor)
    os.chdir(directory)
    signal.alarm(timeout_s)


if __name__ == "__main__":
    for module in _PRELOADED:
        importlib.import_module(module)
    build_parser(sys.modules["ordinal.cli.app"].app)
    _prepare_command(*_wait_for_request(socket.socket(fileno=int(sys.argv[1]))))
    console_script.main()
