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
import traceback
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

_PRELOADED = (
    "ordinal.cli.console_script",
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
            exit_code = ours.recv(1)
            for output in outputs:
                output.seek(0)
            stdout, stderr = (output.read() for output in outputs)
        assert exit_code, f"{command} was killed, or took more than {timeout_s} s: {stdout}{stderr}"
        return subprocess.CompletedProcess(command, exit_code[0], stdout, stderr)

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
    return variables, Path("/proc/thread-self/ns/net").resolve().name


def _serve(requests: socket.socket) -> None:
    """Fork for each request, until the test process closes the socket."""
    for module in _PRELOADED:
        importlib.import_module(module)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # leaves no zombies
    while descriptors := socket.recv_fds(requests, 1, 4)[1]:
        if os.fork() == 0:
            try:
                requests.close()
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                _run_command(*descriptors)
            finally:
                os._exit(0)
        for descriptor in descriptors:
            os.close(descriptor)


def _run_command(connection: int, *standard_streams: int) -> None:
    """Read a request from `connection`, run the console script, and reply with the exit code."""
    for target, descriptor in enumerate(standard_streams):
        os.dup2(descriptor, target)
        os.close(descriptor)
    with open(connection, "rb", closefd=False) as request:
        sys.argv, directory, timeout_s = json.load(request)
    os.chdir(directory)
    signal.alarm(timeout_s)
    exit_code = 1
    try:
        sys.modules["ordinal.cli.console_script"].main()
    except SystemExit as exited:
        exit_code = exited.code
    except BaseException:
        traceback.print_exc()
    sys.stdout.flush()
    sys.stderr.flush()
    os.write(connection, bytes([exit_code]))


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))
