"""Moves a venue from or to a cluster: implements `LogSource` and `LogCopy` for JetStream (decision 275).

No node can start without the log of the command partition, so that log decides where the venue can run. In the source,
a move retires that log first. In the copy, it marks that log as complete last.

This module loads the NATS client, so import it only for a cluster.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace

from exchange.copying.cluster_backup import WAIT_S, connect
from exchange.copying.log_mover import read_runs
from exchange.records.partitions import COMMAND
from exchange.records.positions import End
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import LogTimeNs, UtcNs
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import LogError, LogNotFoundError, Progress
from exchange.streams.jetstream.history import JetStreamHistory
from exchange.streams.jetstream.log_admin import list_created_partitions
from exchange.streams.jetstream.log_builder import LogBuilder
from exchange.streams.jetstream.log_info import LogInfo
from exchange.streams.jetstream.log_reader import MOVED, MOVING, RESTORING
from exchange.streams.jetstream.log_transfer import LogRestorer, LogRetirer
from exchange.streams.jetstream.subjects import Subjects
from exchange.streams.moving import CopyTakenError, MoveNote, PartitionRun, RemovedPart, decode_note, encode_note


def _read_note(info: LogInfo | None, key: str) -> MoveNote | None:
    text = None if info is None else info.config["metadata"].get(key)
    return None if text is None else decode_note(text)


class ClusterSource:
    """The cluster that a venue leaves. `indexer` is a NATS user that may retire its logs. See `LogSource`."""

    def __init__(self, address: JetStreamAddress, indexer: str) -> None:
        self._address = replace(address, is_moving=True)
        self._indexer = indexer

    def open_history(self) -> JetStreamHistory:
        """Open the history, even if it is retired."""
        return JetStreamHistory(self._address, self._indexer, self._address.partitions)

    def load_note(self) -> MoveNote | None:
        """Return the note of the move that has retired the logs, or has begun to."""
        return _read_note(self._run(LogRetirer.find_logs)[COMMAND], MOVED)

    def check_logs(self) -> None:
        """Raise LogError if the cluster has no logs, or has a partition that the config does not list."""
        command = self._run(LogRetirer.find_logs)[COMMAND]
        if command is None:
            raise LogNotFoundError(f"the NATS cluster has no logs of venue {self._address.venue}")
        if unknown := list_created_partitions(command).difference(self._address.partitions):
            raise LogError(f"partition.{min(unknown)}: missing, but the cluster has it; add it to both configs")

    def hold(self) -> AbstractContextManager[None]:
        """Do nothing. A cluster's logs cannot be locked, only retired, and all their records are durable."""
        return nullcontext()

    def retire(self, note: MoveNote) -> None:
        """Make every log read-only by sealing its JetStream stream, and store the note in the log's metadata."""
        self._run(lambda retirer: retirer.retire(note))

    def _run[Result](self, work: Callable[[LogRetirer], Awaitable[Result]]) -> Result:
        async def run() -> Result:
            async with connect(self._address, self._indexer) as connection:
                return await work(LogRetirer(connection, self._address.partitions, WAIT_S))

        return asyncio.run(run())


class ClusterCopy:
    """The logs that a move creates in a cluster. `user` is the NATS login. `LogCopy` documents the methods."""

    def __init__(self, address: JetStreamAddress, user: str, record_bytes: int) -> None:
        self._address = replace(address, is_moving=True)
        self._user = user
        self._record_bytes = record_bytes
        self._marks: dict[str, str] = {}
        """The metadata that marks a log as an incomplete copy.

        It is empty until the command partition's log has been created with this metadata.
        """
        self._history: JetStreamHistory | None = None
        self._builders: dict[str, LogBuilder] = {}

    def check_servers(self) -> None:
        """Raise LogError unless each server can be reached, is in touch with a quorum, and can store the records."""

        async def check(server: str) -> None:
            async with connect(replace(self._address, servers=(server,)), self._user) as connection:
                try:
                    await LogRestorer(connection, (), WAIT_S).check_server(self._record_bytes)
                except LogError as error:
                    # Report this server's own connection failure, if there is one. The text of `error` would say that
                    # no server is reachable, although only this server was tried.
                    failure = connection.find_server_failure(server)
                    reason = reason_of(error) if failure is None else f"({failure})"
                    problem = f"the new cluster's server {server} cannot be used: {reason}"
                    raise LogError(problem, error.retryable) from error

        for server in self._address.servers:
            asyncio.run(check(server))

    def load_note(self) -> MoveNote | None:
        """Return the note of an incomplete copy, if there is one."""
        note = _read_note(self._run(LogRestorer.find_logs, [COMMAND])[COMMAND], MOVING)
        self._marks = {} if note is None else _build_marks(note)
        return note

    def find_log(self) -> str:
        """Return the name of a log that already exists in this cluster generation, or "" if there is none."""
        found = [name for name, info in self._run(LogRestorer.find_logs).items() if info is not None]
        return f"JetStream stream {Subjects(self._address.venue).log_name(found[0])}" if found else ""

    def save_note(self, note: MoveNote) -> None:
        """Store the note in the metadata of the command partition's log. For a new copy, this creates that log."""
        action, marks = "UPDATE" if self._marks else "CREATE", _build_marks(note)
        self._change(lambda restorer: restorer.mark(action, COMMAND, marks))
        self._marks = marks

    def begin(self, partitions: Sequence[str], removed: Mapping[str, RemovedPart], first_time: LogTimeNs) -> None:
        """Delete the logs, and create empty ones for `partitions`.

        The command partition's log is kept, because its metadata has the note that describes the move.

        `removed` describes the history that retention has removed. For each partition in it, store the state at the
        retention floor, and the older records that retention has spared.
        """

        async def create(restorer: LogRestorer) -> None:
            existing = await restorer.find_logs()
            for name in (name for name in existing if name != COMMAND):
                if existing[name] is not None:
                    await restorer.delete(name)
                if name in partitions:
                    await restorer.mark("CREATE", name, self._marks)

        self.close()
        self._change(create)
        builders = self._open_builders()
        for name, part in removed.items():
            builders[name].add_removed(part)
        self._store()

    def read(self) -> JetStreamHistory:
        """Return the history of all that is stored."""
        if self._history is None:
            self._history = JetStreamHistory(self._address, self._user, self._address.partitions)
        else:
            self._history.refresh()
        return self._history

    def append(self, runs: Sequence[PartitionRun]) -> None:
        """Append runs to the logs of their partitions."""
        builders = self._open_builders()
        for partition, run in runs:
            builders[partition].add_run(run)
        self._store()

    def check_intact(self, progress: Progress, checked_at: UtcNs | None) -> None:
        """Read every record. A server checks each message's checksum, and drops a damaged one, which leaves a gap."""
        if checked_at is not None:
            return
        history = self.read()
        floors = history.find_floors()
        for name, stored in history.partitions.items():
            for _, run in read_runs(history, name, floors[name].end if name in floors else End(0), stored.end):
                progress(f"checking {name}", run.position, stored.end)

    def complete(self, fencing_tokens: Mapping[str, Mapping[str, int]], last_time: LogTimeNs) -> None:
        """Store the fencing tokens, and remove the metadata that marks the logs as incomplete."""
        for name, builder in self._open_builders().items():
            builder.complete(fencing_tokens[name], last_time)
        self._store()
        self._change(LogRestorer.finish, self._builders)

    def close(self) -> None:
        """Disconnect."""
        self._history, self._builders = None, {}

    def _open_builders(self) -> dict[str, LogBuilder]:
        if not self._builders:
            history = self.read()
            self._builders = {name: LogBuilder(history.copy_fold(name)) for name in history.partitions}
        return self._builders

    def _store(self) -> None:
        messages = {name: builder.take_messages() for name, builder in self._builders.items()}
        self._change(lambda restorer: restorer.store(messages))

    def _change(self, work: Callable[[LogRestorer], Awaitable[None]], partitions: Iterable[str] = ()) -> None:
        """Run `work` like `_run`, but raise CopyTakenError if another `ordinal move` has taken over the copy.

        The other command may have completed the move, so a venue may already be running on these logs.
        """

        async def check_and_work(restorer: LogRestorer) -> None:
            command = (await restorer.find_logs())[COMMAND]
            found = None if command is None else command.config["metadata"].get(RESTORING, "")
            if found != self._marks.get(RESTORING):
                raise CopyTakenError("another command has taken over this move; let only one run at a time")
            await work(restorer)

        self._run(check_and_work, partitions)

    def _run[Result](self, work: Callable[[LogRestorer], Awaitable[Result]], partitions: Iterable[str] = ()) -> Result:
        """Run `work` on a new connection.

        No event loop runs between two calls, so a connection that stayed open would not answer the server's pings.
        """

        async def run() -> Result:
            async with connect(self._address, self._user) as connection:
                return await work(LogRestorer(connection, partitions or self._address.partitions, WAIT_S))

        return asyncio.run(run())


def _build_marks(note: MoveNote) -> dict[str, str]:
    """Return the metadata of an incomplete copy. To an earlier release, it looks like an incomplete restore."""
    return {MOVING: encode_note(note), RESTORING: f"move-{note.id}"}
