"""Runs `ordinal` commands and venues in forks of one process, because imports would take most of their time.

`command_client` starts this program, and sends it the requests.
"""

import atexit
import gc
import importlib
import json
import os
import select
import signal
import socket
import struct
import sys
from pathlib import Path

_PRELOADED = (
    "ordinal.cli.app",
    "ordinal.cli.ledger_target",
    "aiohttp",
    "ordinal.dropcopy.booking.queries",
    "ordinal.dropcopy.config",
    "ordinal.dropcopy.service",
    "sqlalchemy.dialects.postgresql",
    "sqlalchemy.dialects.sqlite",
    "psycopg",
    "exchange.streams.jetstream.client",
    "exchange.streams.jetstream.history",
    "rich.progress",
)
_SUPERVISORS = {"run", "run-cluster", "demo", "game"}
"""The commands that start the processes of a venue."""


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


def _wait_for_request(listener: socket.socket) -> socket.socket:
    """Fork for each request, and return its connection in the fork. Exit when the test process closes our input."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # leaves no zombies
    with listener:
        while sys.stdin not in select.select([listener, sys.stdin], [], [])[0]:
            connection, _ = listener.accept()
            if os.fork() == 0:
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                return connection
            connection.close()
    sys.exit()


def _prepare_command(connection: socket.socket) -> None:
    """Read a request, and fork again. The parent reports the pid and the exit code, and the child returns."""
    with connection, connection.makefile() as request:
        standard_streams = socket.recv_fds(connection, 1, 3)[1]
        sys.argv, directory, timeout_s, variables = json.load(request)
        if pid := os.fork():
            for descriptor in standard_streams:  # or the reader of a pipe would not see its end
                os.close(descriptor)
            connection.sendall(struct.pack("q", pid))
            connection.sendall(struct.pack("q", os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])))
            os._exit(0)
    for target, descriptor in enumerate(standard_streams):
        os.dup2(descriptor, target)
        os.close(descriptor)
    os.chdir(directory)
    os.environ.update(variables)
    signal.alarm(timeout_s)


def _serve(listener: socket.socket, failed_starts: Path) -> None:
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
        _prepare_command(_wait_for_request(listener))
        if _SUPERVISORS.intersection(sys.argv[1:2]):
            forked_venue.run_supervisor()
        else:
            console_script.main()
    except SystemExit as request:
        exit_code = request.code or 0
        raise


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])), Path(sys.argv[2]))
