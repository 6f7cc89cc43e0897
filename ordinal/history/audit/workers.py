"""Audits partitions in parallel, each in a forked worker process (decision 66)."""

import multiprocessing
import os
import pickle
import signal
from collections import deque
from collections.abc import Callable, Sequence
from io import BytesIO
from multiprocessing.connection import Connection, wait
from typing import Any, TypeVar

from ordinal.errors import CheckFailedError, CommandError
from ordinal.exchange.operating_system import die_with_parent
from ordinal.exchange.streams.api import LogError

Progress = Callable[[str, int, int], None]
"""Called with the partition, the number of records compared or skipped, and the total."""

_Result = TypeVar("_Result")
_PROGRESS, _RETURNED, _RAISED = range(3)
_CONTEXT = multiprocessing.get_context("fork")
"""A forked worker inherits the loaded log, so all workers see the same ends."""


def map_partitions(
    task: Callable[[str, Progress], _Result], partitions: Sequence[str], progress: Progress, jobs: int
) -> list[_Result]:
    """Return the result of `task` for each partition, using at most `jobs` processes at a time.

    As in a sequential loop, the error raised is that of the first partition in the list that fails. Workers are used
    even for one job, because their exit frees each partition's decoders.
    """
    queued = deque(partitions)
    running: dict[Connection, _Worker] = {}
    outcomes: dict[str, tuple[int, Any]] = {}
    results = []
    try:
        for partition in partitions:
            while partition not in outcomes:
                while queued and len(running) < jobs:
                    worker = _Worker(task, queued.popleft())
                    running[worker.connection] = worker
                ready = wait(running)
                for worker in [worker for connection, worker in running.items() if connection in ready]:
                    kind, value = worker.receive()
                    if kind == _PROGRESS:
                        progress(*value)
                    else:
                        outcomes[worker.partition] = kind, value
                        running.pop(worker.connection).stop()
            kind, value = outcomes[partition]
            if kind == _RAISED:
                raise value
            results.append(value)
    finally:
        for worker in running.values():
            worker.stop()
    return results


class _Worker:
    """A process that runs the task for one partition, and sends its progress and then its outcome through a pipe."""

    def __init__(self, task: Callable[[str, Progress], object], partition: str) -> None:
        self.partition = partition
        self.connection, self._sender = _CONTEXT.Pipe(duplex=False)
        self._process = _CONTEXT.Process(target=self._run, args=(task, os.getpid()))
        with self._sender:
            self._process.start()

    def receive(self) -> tuple[int, Any]:
        """Return the kind and the value of the next message."""
        try:
            kind, value = self.connection.recv()
        except (EOFError, OSError):
            self._process.join()
            reason = f"{self.partition}: the audit's worker process exited with code {self._process.exitcode}"
            is_killed = self._process.exitcode == -signal.SIGKILL
            remedy = "if it ran out of memory, reduce --jobs" if is_killed else "repeat the audit"
            return _RAISED, CheckFailedError(f"{reason}; {remedy}")
        return kind, value

    def stop(self) -> None:
        """Kill the process, which has nothing to clean up."""
        self._process.kill()
        self._process.join()
        self.connection.close()

    def _run(self, task: Callable[[str, Progress], object], parent: int) -> None:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent handles Ctrl-C
        die_with_parent(parent)  # SIGPIPE must stay ignored, because a NATS server can close its connection
        self.connection.close()
        try:
            self._send(_RETURNED, task(self.partition, lambda *report: self._send(_PROGRESS, report)))
        except (CommandError, LogError) as error:
            self._send(_RAISED, error)

    def _send(self, kind: int, value: object) -> None:
        message = BytesIO()
        _ErrorPickler(message).dump((kind, value))
        self._sender.send_bytes(message.getvalue())


class _ErrorPickler(pickle.Pickler):
    """Copies an exception's attributes. By default, pickle calls its constructor with only the message."""

    def reducer_override(self, value: object) -> Any:
        if isinstance(value, Exception):
            return Exception.__new__, (type(value), *value.args), vars(value)
        return NotImplemented
