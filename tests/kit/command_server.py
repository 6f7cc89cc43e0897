"""Runs `ordinal` commands and venues in forks of one process, because imports would take most of their time."""

import atexit
import gc
import importlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import IO, Any

_PRELOADED = (
    "ordinal.cli.app",
    "ordinal.cli.ledger_target",
    "aiohttp",
    "ordinal.dropcopy.booking.queries",
    "ordinal.dropcopy.config",
    "exchange.streams.jetstream.client",
    "exchange.streams.jetstream.history",
    "rich.progress",
)
_NUMBER_BYTES = 16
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
        return int(self._connection.recv(_NUMBER_BYTES))


class CommandServer:
    """The handle of a server, which starts with the first command. Threads may share it."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self._surroundings = _describe_surroundings()
        self._lock = threading.Lock()
        self._requests: socket.socket | None = None
        self._stack = ExitStack()

    def is_usable(self) -> bool:
        """Return whether a fork would inherit the same as a new process. A test may have changed that."""
        return _describe_surroundings() == self._surroundings

    def run(self, command: Sequence[str], stdin: str, cwd: Path, timeout_s: int) -> subprocess.CompletedProcess[str]:
        """Run a command, like `subprocess.run` with captured text."""
        with ExitStack() as stack:
            source, *outputs = (stack.enter_context(tempfile.TemporaryFile("w+")) for _ in range(3))
            source.write(stdin)
            source.seek(0)
            exit_code = self._fork(command, [source, *outputs], cwd, timeout_s, is_venue=False).wait()
            for output in outputs:
                output.seek(0)
            stdout, stderr = (output.read() for output in outputs)
        if exit_code == -signal.SIGALRM:
            raise subprocess.TimeoutExpired(command, timeout_s, stdout, stderr)
        return subprocess.CompletedProcess(command, exit_code, stdout, stderr)

    def start_venue(self, command: Sequence[str], stdout: IO[bytes], stderr: IO[bytes]) -> Fork:
        """Start a supervisor whose processes are forks too, as with `forked_venue`."""
        with Path(os.devnull).open("rb") as stdin:
            return self._fork(command, [stdin, stdout, stderr], Path.cwd(), timeout_s=0, is_venue=True)

    def close(self) -> None:
        """Stop the server."""
        self._stack.close()

    def _fork(
        self, command: Sequence[str], streams: Sequence[IO[Any]], cwd: Path, timeout_s: int, is_venue: bool
    ) -> Fork:
        ours, theirs = socket.socketpair()
        with theirs:
            socket.send_fds(self._connect(), [b"!"], [it.fileno() for it in (theirs, *streams)])
        words = [os.fspath(word) for word in command]
        request = [words, str(cwd.absolute()), timeout_s, is_venue, os.environ.get(_FORWARDED_VARIABLE)]
        ours.sendall(json.dumps(request).encode())
        ours.shutdown(socket.SHUT_WR)
        return Fork(command, ours)

    def _connect(self) -> socket.socket:
        with self._lock:
            if self._requests is None:
                ours, theirs = socket.socketpair()
                with theirs:
                    failed_starts = self._stack.enter_context(tempfile.TemporaryDirectory(prefix="ordinal-"))
                    command = [sys.executable, "-P", __file__, str(theirs.fileno()), failed_starts]
                    streams = dict.fromkeys(("stdin", "stdout"), subprocess.DEVNULL)
                    server = subprocess.Popen(command, pass_fds=[theirs.fileno()], env=self._environment, **streams)
                    self._stack.enter_context(server)
                self._requests = self._stack.enter_context(ours)
            return self._requests


def redirect_failed_starts(directory: Path) -> None:
    """Make this process keep the errors of failed starts in `directory`, if they would go to /var/tmp.

    Only a later start with the same data directory removes such a file, so each run of the tests would leave dozens.
    """
    failed_start = importlib.import_module("ordinal.monitor.failed_start")
    locate_spare = failed_start._locate_spare

    def locate_redirected(data_dir: Path, user: int) -> Path:
        path = locate_spare(data_dir, user)
        return directory / path.name if path.parent == Path("/var/tmp") else path

    failed_start._locate_spare = locate_redirected


def _describe_surroundings() -> tuple[dict[str, str], str]:
    """Return the environment variables that a fork inherits from the server, and the network namespace."""
    ignored = "PYTEST_CURRENT_TEST", _FORWARDED_VARIABLE
    variables = {name: value for name, value in os.environ.items() if name not in ignored}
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


def _prepare_command(connection_descriptor: int, *standard_streams: int) -> bool:
    """Read a request, and fork again. The parent reports the pid and the exit code.

    The child returns to run the command, with whether that is a venue.
    """
    with socket.socket(fileno=connection_descriptor) as connection, connection.makefile() as request:
        sys.argv, directory, timeout_s, is_venue, token = json.load(request)
        if pid := os.fork():
            connection.sendall(b"%*d" % (_NUMBER_BYTES, pid))
            connection.sendall(b"%*d" % (_NUMBER_BYTES, os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])))
            os._exit(0)
    for target, descriptor in enumerate(standard_streams):
        os.dup2(descriptor, target)
        os.close(descriptor)
    os.chdir(directory)
    if token is not None:
        os.environ[_FORWARDED_VARIABLE] = token
    signal.alarm(timeout_s)
    return is_venue


def _serve(requests: socket.socket, failed_starts: Path) -> None:
    """Import the program, which may be an earlier release, and run each request in a fork."""
    exit_code: object = "unknown"

    @atexit.register  # the first to be registered runs last
    def skip_teardown() -> None:
        """Exit without freeing the modules, for which a fork would copy most of its memory."""
        if isinstance(exit_code, int):
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(exit_code)

    gc.disable()
    sys.path.append(str(Path(__file__).parents[2]))
    forked_venue = importlib.import_module("tests.kit.forked_venue")
    sys.path.pop()
    forked_venue.import_services()
    for module in _PRELOADED:
        importlib.import_module(module)
    redirect_failed_starts(failed_starts)
    # At the lowest priority, `move --prepare` would miss its deadline whenever other tests keep both cores busy.
    importlib.import_module("ordinal.backup.move")._NICENESS = 0
    sys.modules["ordinal.cli.invocation"].build_parser(sys.modules["ordinal.cli.app"].app)
    console_script = importlib.import_module("ordinal.cli.console_script")
    gc.freeze()
    gc.enable()
    try:
        if _prepare_command(*_wait_for_request(requests)):
            forked_venue.run_supervisor()
        else:
            console_script.main()
    except SystemExit as request:
        exit_code = request.code or 0
        raise


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])), Path(sys.argv[2]))
