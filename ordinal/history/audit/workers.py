"""Audits partitions in parallel, in worker processes (decision 66).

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
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from io import BytesIO
from typing import Any, TypeVar

import msgpack

from ordinal.errors import CheckFailedError, CommandError
from ordinal.exchange.child_watch import CHECK_INTERVAL_S, ChildWatch
from ordinal.exchange.hosting.termination import SUPERVISOR_PID, exit_with_supervisor
from ordinal.exchange.streams.api import LogError
from ordinal.exchange.telemetry.log import set_up_logging

Progress = Callable[[str, int, int], None]
"""Called with the partition, the number of records compared or skipped, and the total."""

MIN_RECORDS = 50_000
"""A log with fewer records is audited without workers, whose start would take about as long as the audit."""
_IDLE_S = 30.0
"""How long a worker may be asleep or stopped. It outlasts the retries of a read from NATS."""
_OVERDUE_S = 600.0
"""How long a busy worker may report no progress. The second worker of a partition has twice as long."""
_READ_BYTES = 64 * 1024
_Result = TypeVar("_Result")
_PROGRESS, _RETURNED, _RAISED = range(3)


def map_partitions(
    task: Callable[[str, Progress], _Result], partitions: Sequence[str], progress: Progress, jobs: int, records: int
) -> list[_Result]:
    """Return the result of `task` for each partition of a log with `records` records, using at most `jobs` processes.

    The task is pickled, together with the loaded log that it refers to, so all workers see the same ends. As in a
    sequential loop, the error raised is that of the first partition in the list that fails.
    """
    if records < MIN_RECORDS:
        return [task(partition, progress) for partition in partitions]
    if jobs == 1 or len(partitions) == 1:
        return [_run_task(task, partition, progress) for partition in partitions]
    pool = _Pool(pickle.dumps(task), partitions, progress, jobs)
    try:
        return [pool.wait_for(partition) for partition in partitions]
    finally:
        pool.close()


def _run_task(task: Callable[[str, Progress], _Result], partition: str, progress: Progress) -> _Result:
    result = task(partition, progress)
    gc.collect()  # frees this partition's decoders before those of the next are built
    return result


class _Pool:
    """Hands the partitions to at most `jobs` workers, in order. The partition of a stuck worker is tried once more."""

    def __init__(self, task: bytes, partitions: Sequence[str], progress: Progress, jobs: int) -> None:
        self._task = task
        self._queued = deque(partitions)
        self._progress = progress
        self._jobs = jobs
        self._workers: list[_Worker] = []
        self._retried: set[str] = set()
        self._outcomes: dict[str, tuple[int, Any]] = {}
        self._check_due_s = time.monotonic() + CHECK_INTERVAL_S

    def wait_for(self, partition: str) -> Any:
        """Run the workers until a partition is done. Return its result, or raise its error."""
        while partition not in self._outcomes:
            while self._queued and len(self._workers) < self._jobs:
                self._workers.append(_Worker(self._task))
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
        kind, value = self._outcomes[partition]
        if kind == _RAISED:
            raise value
        return value

    def close(self) -> None:
        """Stop all workers."""
        for worker in list(self._workers):
            self._remove(worker)

    def _assign(self, worker: "_Worker") -> None:
        """Give a worker the next partition, or stop it if there is none."""
        if self._queued:
            partition = self._queued.popleft()
            worker.begin(partition, _OVERDUE_S * (2 if partition in self._retried else 1))
        else:
            self._remove(worker)

    def _remove(self, worker: "_Worker") -> int:
        self._workers.remove(worker)
        return worker.stop()

    def _serve(self, worker: "_Worker") -> None:
        try:
            messages = worker.exchange()
        except EOFError:
            code = self._remove(worker)
            remedy = "if it ran out of memory, reduce --jobs" if code == -signal.SIGKILL else "repeat the audit"
            self._fail(worker.partition, f"exited with code {code}; {remedy}")
            return
        for kind, value in messages:
            if kind == _PROGRESS:
                self._progress(*value)
            else:
                self._outcomes[worker.partition] = kind, value
                self._assign(worker)

    def _check(self, worker: "_Worker") -> None:
        partition, problem = worker.partition, worker.watch.check()
        if problem is None:
            return
        self._remove(worker)
        if partition in self._retried:
            self._fail(partition, f"{problem}, and was the second to be killed; --jobs 1 audits without workers")
        else:
            print(f"{partition}: the audit's worker process {problem}; killed it, starting another", file=sys.stderr)
            self._retried.add(partition)
            self._queued.appendleft(partition)

    def _fail(self, partition: str, reason: str) -> None:
        self._outcomes[partition] = _RAISED, CheckFailedError(f"{partition}: the audit's worker process {reason}")


class _Worker:
    """A process that is sent the task and then one partition at a time. It replies with progress and an outcome.

    The socket never blocks, because the process could be stuck in the middle of a message.
    """

    partition: str
    watch: ChildWatch

    def __init__(self, task: bytes) -> None:
        self.socket, theirs = socket.socketpair()
        self.socket.setblocking(False)
        self.unsent = bytearray(msgpack.packb(task))
        self._unpacker = msgpack.Unpacker(max_buffer_size=0)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", __name__],
                stdin=theirs.fileno(),
                env=os.environ | {SUPERVISOR_PID: str(os.getpid())},
                start_new_session=True,  # the parent handles Ctrl-C
            )

    def begin(self, partition: str, overdue_s: float) -> None:
        """Queue the request for a partition."""
        self.partition, self._overdue_s = partition, overdue_s
        self.unsent += msgpack.packb(partition)
        self._restart_watch()

    def _restart_watch(self) -> None:
        self.watch = ChildWatch(self._process.pid, _IDLE_S, self._overdue_s)

    def exchange(self) -> list[tuple[int, Any]]:
        """Send what the socket takes, and return the kind and value of each new message. Raises EOFError."""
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
    """Copies an exception's attributes. By default, pickle calls its constructor with only the message."""

    def reducer_override(self, value: object) -> Any:
        if isinstance(value, Exception):
            return Exception.__new__, (type(value), *value.args), vars(value)
        return NotImplemented


def _work() -> None:
    """Run a worker. Its standard input is the socket, which stays open until the exit code is decided."""
    exit_with_supervisor()
    set_up_logging("ordinal", "critical")
    with socket.socket(fileno=os.dup(0)) as parent:

        def send(kind: int, value: object) -> None:
            message = BytesIO()
            _ErrorPickler(message).dump((kind, value))
            parent.sendall(msgpack.packb(message.getvalue()))

        requests: Iterator[Any] = msgpack.Unpacker(parent.makefile("rb", buffering=0), max_buffer_size=0)
        task = pickle.loads(next(requests))
        gc.freeze()  # or every collection would scan the modules and the log's index
        for partition in requests:
            try:
                send(_RETURNED, _run_task(task, partition, lambda *report: send(_PROGRESS, report)))
            except (CommandError, LogError) as error:
                send(_RAISED, error)


if __name__ == "__main__":
    _work()
