"""Audits partitions in parallel, in worker processes.

A worker is a new interpreter that runs this module, and not a fork, because a command may have threads (decision 179).
"""

import gc
import os
import pickle
import select
import signal
import socket
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from io import BytesIO
from typing import Any

import msgpack

from exchange.hosting.termination import SUPERVISOR_PID, exit_with_supervisor
from exchange.runtime.child_watch import CHECK_INTERVAL_S, ChildWatch
from exchange.streams.api import LogError
from exchange.streams.api import Progress as Progress
from exchange.telemetry.log import set_up_logging
from ordinal.errors import CheckFailedError, CommandError

type Task[Result] = Callable[[Progress], Result]

MIN_RECORDS = 50_000
"""The fewest records for which workers are used. For less, starting them takes about as long as the audit."""
_IDLE_S = 30.0
"""How long a worker may be asleep or suspended before it is killed. This is longer than the retries of a NATS read."""
_OVERDUE_S = 600.0
"""How long a busy worker may report no progress before it is killed. The retry of its task gets twice as long."""
_YOUNG_OBJECTS = 100_000
"""The garbage collector's threshold. It is high, because a replay makes many objects but hardly any cycles."""
_READ_BYTES = 64 * 1024
_PROGRESS, _RETURNED, _RAISED = range(3)


def run_tasks[Result](
    tasks: Mapping[str, Task[Result]], progress: Progress, jobs: int, records: int, longest: Sequence[str] = ()
) -> dict[str, Result]:
    """Run the tasks in at most `jobs` processes, and return their results by name.

    `records` is the size of the log. The tasks are pickled together with the loaded log, so all workers see the same
    ends. The `longest` tasks start first, so that the shorter ones fill the gaps at the end. If several tasks fail, the
    error of the first in `tasks` is raised, as in a sequential loop.
    """
    if records < MIN_RECORDS:
        return {name: task(progress) for name, task in tasks.items()}
    if jobs == 1 or len(tasks) == 1:
        return {name: _run_task(task, progress) for name, task in tasks.items()}
    pool = _Pool(pickle.dumps(tasks), list(tasks), longest, progress, jobs)
    try:
        return {name: pool.wait_for(name) for name in tasks}
    finally:
        pool.close()


def _run_task[Result](task: Task[Result], progress: Progress) -> Result:
    thresholds = gc.get_threshold()
    gc.set_threshold(_YOUNG_OBJECTS)
    try:
        return task(progress)
    finally:
        gc.set_threshold(*thresholds)
        gc.collect()  # frees this task's decoders before those of the next are built


class _Pool:
    """Hands the tasks to at most `jobs` workers. The task of a stuck worker is tried once more."""

    def __init__(self, tasks: bytes, names: list[str], longest: Sequence[str], progress: Progress, jobs: int) -> None:
        self._tasks = tasks
        self._names = names
        self._queued = deque(dict.fromkeys([*longest, *names]))
        self._progress = progress
        self._jobs = jobs
        self._workers: list[_Worker] = []
        self._retried: set[str] = set()
        self._outcomes: dict[str, tuple[int, Any]] = {}
        self._check_due_s = time.monotonic() + CHECK_INTERVAL_S

    def wait_for(self, name: str) -> Any:
        """Run the workers until a task is done. Return its result, or raise its error."""
        while name not in self._outcomes:
            while self._queued and len(self._workers) < self._jobs:
                self._workers.append(_Worker(self._tasks))
                self._assign(self._workers[-1])
            poller = select.poll()
            for worker in self._workers:
                poller.register(worker.socket, select.POLLIN | (select.POLLOUT if worker.unsent else 0))
            poller.poll(1000 * max(0.0, self._check_due_s - time.monotonic()))
            for worker in list(self._workers):
                self._serve(worker)
            if time.monotonic() >= self._check_due_s:
                self._check_due_s = time.monotonic() + CHECK_INTERVAL_S
                for worker in list(self._workers):
                    self._check(worker)
        kind, value = self._outcomes[name]
        if kind == _RAISED:
            raise value
        return value

    def close(self) -> None:
        """Stop all workers."""
        for worker in list(self._workers):
            self._remove(worker)

    def _assign(self, worker: _Worker) -> None:
        """Give a worker the next task, or stop it if there is none."""
        if self._queued:
            name = self._queued.popleft()
            worker.begin(name, _OVERDUE_S * (2 if name in self._retried else 1))
        else:
            self._remove(worker)

    def _remove(self, worker: _Worker) -> int:
        self._workers.remove(worker)
        return worker.stop()

    def _serve(self, worker: _Worker) -> None:
        try:
            messages = worker.exchange()
        except EOFError:
            code = self._remove(worker)
            remedy = "if it ran out of memory, reduce --jobs" if code == -signal.SIGKILL else "repeat the audit"
            self._fail(worker.task, f"exited with code {code}; {remedy}")
            return
        for kind, value in messages:
            if kind == _PROGRESS:
                self._progress(*value)
            else:
                self._finish(worker.task, kind, value)
                self._assign(worker)

    def _check(self, worker: _Worker) -> None:
        name, problem = worker.task, worker.watch.check()
        if problem is None:
            return
        self._remove(worker)
        if name in self._retried:
            self._fail(name, f"{problem}, and was the second to be killed; --jobs 1 audits without workers")
        else:
            print(f"{name}: the audit's worker process {problem}; killed it, starting another", file=sys.stderr)
            self._retried.add(name)
            self._queued.appendleft(name)

    def _fail(self, name: str, reason: str) -> None:
        self._finish(name, _RAISED, CheckFailedError(f"{name}: the audit's worker process {reason}"))

    def _finish(self, name: str, kind: int, value: object) -> None:
        self._outcomes[name] = kind, value
        if kind == _RAISED:  # a sequential loop would not get to the later tasks
            earlier = self._names[: self._names.index(name)]
            self._queued = deque(queued for queued in self._queued if queued in earlier)


class _Worker:
    """A worker process. It is sent all tasks first, and then the name of one task at a time to run.

    It replies with progress reports and the outcome. The socket is non-blocking, because the worker could hang in the
    middle of a message.
    """

    task: str
    watch: ChildWatch

    def __init__(self, tasks: bytes) -> None:
        self.socket, theirs = socket.socketpair()
        self.socket.setblocking(False)  # noqa: FBT003
        self.unsent = bytearray(msgpack.packb(tasks))
        self._unpacker = msgpack.Unpacker(max_buffer_size=0)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", __name__],
                stdin=theirs.fileno(),
                env=os.environ | {SUPERVISOR_PID: str(os.getpid())},
                start_new_session=True,  # the parent handles Ctrl-C
            )

    def begin(self, task: str, overdue_s: float) -> None:
        """Queue the request for a task."""
        self.task, self._overdue_s = task, overdue_s
        self.unsent += msgpack.packb(task)
        self._restart_watch()

    def _restart_watch(self) -> None:
        self.watch = ChildWatch(self._process.pid, _IDLE_S, self._overdue_s)

    def exchange(self) -> list[tuple[int, Any]]:
        """Send as much as the socket accepts, and return the kind and value of each new message. Raises EOFError."""
        if self.unsent:
            with suppress(BlockingIOError, ConnectionError):
                del self.unsent[: self.socket.send(self.unsent)]
        try:
            data = self.socket.recv(_READ_BYTES)
        except BlockingIOError:
            return []
        except ConnectionError:
            data = b""
        if not data:
            raise EOFError
        self._restart_watch()
        self._unpacker.feed(data)
        return [pickle.loads(message) for message in self._unpacker]

    def stop(self) -> int:
        """Kill the process, which has nothing to clean up, and return its exit code."""
        self._process.kill()
        self.socket.close()
        return self._process.wait()


class _ErrorPickler(pickle.Pickler):
    """Pickles an exception with its attributes. By default, pickle would call its constructor with only the message."""

    def reducer_override(self, value: object) -> Any:
        if isinstance(value, Exception):
            return Exception.__new__, (type(value), *value.args), vars(value)
        return NotImplemented


def _work() -> None:
    """Run a worker. Its standard input is the socket to the parent.

    The worker uses a duplicate of that descriptor, so the parent sees EOF only once the process has exited.
    """
    exit_with_supervisor()
    set_up_logging("ordinal", "critical")
    with socket.socket(fileno=os.dup(0)) as parent:

        def send(kind: int, value: object) -> None:
            message = BytesIO()
            _ErrorPickler(message).dump((kind, value))
            parent.sendall(msgpack.packb(message.getvalue()))

        requests: Iterator[Any] = msgpack.Unpacker(parent.makefile("rb", buffering=0), max_buffer_size=0)
        tasks = pickle.loads(next(requests))
        gc.freeze()  # or every collection would scan the modules and the log's index
        for name in requests:
            try:
                send(_RETURNED, _run_task(tasks[name], lambda *report: send(_PROGRESS, report)))
            except (CommandError, LogError) as error:
                send(_RAISED, error)


if __name__ == "__main__":
    _work()
