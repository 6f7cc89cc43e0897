"""Copies a cluster's logs to the files of a backup, and from there into an empty cluster (decision 227).

A restore marks each log as incomplete in its metadata, until all logs are complete. No process reads a marked log. Each
message is published with the sequence number that it must follow, so the server rejects a duplicate or a gap. An
interrupted restore can thus be run again, and continues where each log ends. A move fills a cluster in the same way.
"""

import asyncio
import copy
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import closing
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TypeVar

from msgspec.structs import replace

from exchange.records.partitions import COMMAND
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import start_awaited
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import (
    LogChangedError,
    LogError,
    LogNotFoundError,
    Progress,
    ignore_progress,
)
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.cut import READINGS, Writers, find_crossing, select_ends
from exchange.streams.jetstream.log_admin import (
    SuspectedLogError,
    add_created_partitions,
    build_log_config,
    check_server,
    configure_log,
    delete_log,
    list_created_partitions,
)
from exchange.streams.jetstream.log_info import LogInfo, decode_api_error
from exchange.streams.jetstream.log_reader import (
    FORMAT_KEY,
    MOVED,
    RESTORING,
    Floor,
    LogMissingError,
    NatsLogReader,
    log_metadata,
)
from exchange.streams.jetstream.messages import ORIGINAL_TIME, Attempt, NatsLogEntry, encode_attempt
from exchange.streams.jetstream.parts import ENVELOPE_BYTES, PART
from exchange.streams.jetstream.saved_file import Batch, MessageKind, Origin, SavedFile, SavedMessage
from exchange.streams.jetstream.saved_log import CreateFile, SavedLog, SavedLogWriter
from exchange.streams.moving import MoveNote, encode_note

_RETRY_S, _CUT_S, _PUBLISH_TIMEOUT_S = 0.1, 30.0, 10.0
_WINDOW_MESSAGES, _WINDOW_BYTES = 1024, 256 * 1024
"""The size of a window: a restore publishes this many messages or bytes, and then waits for an acknowledgement."""
_MAX_IN_FLIGHT = 2
"""The most batches or windows in flight at once, over all logs.

With more, the data would delay pings on a slow link for so long that the connection would seem dead.
"""
RECHECK_PARTS, RECHECK_BATCHES = 30, 256
"""How much of the previous backup each backup compares with the cluster, per log.

It compares 1/RECHECK_PARTS of the saved messages, but at most RECHECK_BATCHES batches.
"""
_Result = TypeVar("_Result")


class LogsExistError(LogError):
    """The cluster has logs that a restore must not change."""


class Transfer:
    """A base class for work on all logs. It retries each request for `wait_s`, which must outlast a leader election."""

    def __init__(
        self, connection: Connection, partitions: Iterable[str], wait_s: float, progress: Progress = ignore_progress
    ) -> None:
        self._progress = progress
        self._connection = connection
        self._logs = {name: NatsLogReader(connection, name) for name in partitions}
        self._wait_s = wait_s
        self._in_flight = asyncio.Semaphore(_MAX_IN_FLIGHT)

    async def _transfer(self, request: Callable[[], Awaitable[_Result]]) -> _Result:
        """Like `_retry`, for a request that moves many messages. At most _MAX_IN_FLIGHT of these run at once."""
        async with self._in_flight:
            return await self._retry(request)

    async def _retry(self, request: Callable[[], Awaitable[_Result]]) -> _Result:
        """Return the result of a request. Raises LogError, which is `retryable` if the cluster is unavailable."""
        connection, loop = self._connection, asyncio.get_running_loop()
        deadline = loop.time() + self._wait_s
        while not connection.failed.done():
            try:
                return await request()
            except (ConnectionError, SuspectedLogError) as error:
                if (connection.is_cluster_unreachable and not connection.generation) or loop.time() > deadline:
                    raise LogError(connection.reason or reason_of(error), retryable=True) from None
            await asyncio.sleep(_RETRY_S)
        raise LogError(str(connection.failed.exception()))

    async def find_logs(self) -> dict[str, LogInfo | None]:
        """Return the info of each partition's log, even if it is incomplete, or None if absent. Raises LogError."""
        return await self._for_each_log(lambda log: self._retry(partial(_find_log, log)))

    async def _for_each_log(self, work: Callable[[NatsLogReader], Awaitable[_Result]]) -> dict[str, _Result]:
        """Work on all logs concurrently. The first error ends the rest."""
        tasks = [start_awaited(work(log)) for log in self._logs.values()]
        try:
            return dict(zip(self._logs, await asyncio.gather(*tasks), strict=True))
        finally:
            for task in tasks:
                task.cancel()


class LogSaver(Transfer):
    """Saves the logs of a running or stopped venue. It only reads, and needs only a quorum of the servers."""

    async def list_partitions(self) -> set[str]:
        """Return the partitions that have logs. Raises LogNotFoundError or another LogError."""

        async def fetch_info() -> LogInfo:
            try:
                return await self._logs[COMMAND].fetch_info()
            except LogMissingError:
                raise LogNotFoundError(f"the NATS cluster has no logs of venue {venue}") from None

        venue = self._connection.address.venue
        return list_created_partitions(await self._retry(fetch_info))

    async def save(self, create_file: CreateFile, writers: Writers, previous: Mapping[str, SavedLog]) -> list[Path]:
        """Save each partition's log up to a consistent cut.

        Files of the `previous` backup that are still valid are not written again. Return their paths, so that the
        caller can add them to the new backup. Raises LogChangedError, another LogError or OSError.
        """
        # Fetch the floors before taking the cut. Retention raises a floor only after a newer checkpoint or journal
        # state has made the older records unnecessary. The backup needs that checkpoint or state, and only a cut that
        # is taken afterwards is sure to include it.
        floors = await self._for_each_log(lambda log: self._retry(log.fetch_floor))
        ends = await self._find_cut(writers)
        # Save all logs concurrently. Otherwise retention could purge one log while the others are being saved.
        kept = await self._for_each_log(
            lambda log: self._save_log(
                log, floors[log.partition], ends[log.partition], create_file, previous.get(log.partition)
            )
        )
        return list(chain.from_iterable(kept.values()))

    async def _find_cut(self, writers: Writers) -> dict[str, int]:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _CUT_S
        while True:
            readings = [await self._for_each_log(self._fetch_end) for _ in range(READINGS)]
            stored = await self._for_each_log(partial(self._fetch_between, readings[0], readings[-1]))
            crossing = find_crossing(readings, chain.from_iterable(stored.values()), writers)
            if not crossing:
                return select_ends(readings)
            if loop.time() > deadline:
                remedy = "try again on one of the nodes, or while the venue is quiet or stopped"
                raise LogError(f"no consistent cut in {_CUT_S:g} s, because {crossing} is too busy; {remedy}")

    async def _fetch_end(self, log: NatsLogReader) -> int:
        async def fetch() -> int:
            info = await log.fetch_info()
            log.check_current(info)
            return info.state.last_seq

        return await self._retry(fetch)

    async def _fetch_between(
        self, before: Mapping[str, int], after: Mapping[str, int], log: NatsLogReader
    ) -> list[NatsLogEntry]:
        return await self._fetch_range(log, before[log.partition], after[log.partition])

    async def _fetch_range(self, log: NatsLogReader, first: int, last: int) -> list[NatsLogEntry]:
        """Return the entries after `first`, up to `last`."""
        entries: list[NatsLogEntry] = []
        while first + len(entries) < last:
            entries += await self._transfer(partial(log.fetch_next, first + len(entries), last))
        return entries

    async def _save_log(
        self, log: NatsLogReader, floor: Floor, last: int, create_file: CreateFile, previous: SavedLog | None
    ) -> list[Path]:
        origin = Origin(self._connection.address.generation, floor.fold.sequence, last)
        with closing(SavedLogWriter(log.partition, create_file)) as writer:
            if previous is None or previous.origin is None or not origin.continues(previous.origin):
                writer.begin(floor, await self._fetch_spared(log, floor))
                await self._copy(log, origin.floor, last, writer)
                writer.finish(origin)
                return []
            if last < previous.origin.last:
                raise LogChangedError(f"{previous.files[-1].path}: the venue's log lacks message {last + 1}")
            kept = writer.resume(previous)
            await self._copy(log, previous.origin.last, last, writer)
            writer.finish(replace(origin, rechecked=await self._recheck(log, previous, previous.origin)))
            return kept

    async def _copy(self, log: NatsLogReader, first: int, last: int, writer: SavedLogWriter) -> None:
        sequence = first
        while sequence < last:
            for entry in await self._transfer(partial(log.fetch_next, sequence, last)):
                writer.add(entry)
                sequence = entry.sequence
            self._progress(f"copying {log.partition}", sequence - first, last - first)

    async def _recheck(self, log: NatsLogReader, saved: SavedLog, origin: Origin) -> int:
        """Compare part of the previous backup with the cluster: its last batch, and some of its older batches.

        The older batches start where the previous backup's comparison stopped. Return the sequence number at which this
        comparison stopped, or 0 if the next backup must start from the beginning.
        """
        if not saved.length:
            return 0
        await self._compare(log, *saved.locate(saved.length), origin)
        sequence = origin.rechecked
        for _ in range(RECHECK_BATCHES):
            file, batch = saved.locate(sequence + 1)
            if batch.last == saved.length:
                return 0
            await self._compare(log, file, batch, origin)
            sequence = batch.last
            if (sequence - origin.rechecked) * RECHECK_PARTS >= saved.length:
                break
        return sequence

    async def _compare(self, log: NatsLogReader, file: SavedFile, batch: Batch, origin: Origin) -> None:
        """Raise LogChangedError if the attempts in a saved batch differ from those in the cluster.

        Only attempts are compared, because a backup rewrites all other messages.
        """
        saved = [entry for entry in map(SavedMessage.parse, file.read(batch)) if entry.attempt is not None]
        if not saved or not batch.original:
            return
        first = batch.original - 1
        try:
            entries = await self._fetch_range(log, first, min(origin.last, first + batch.count))
        except LogError as error:
            if error.retryable:
                raise
            # Skip the comparison. Either retention has just removed these messages, or the cluster has lost one. Even a
            # loss must not fail the backup, because the backups then hold the only copy of the message.
            return
        found = ((entry.time, entry.attempt) for entry in entries if entry.attempt is not None)
        for entry in saved:
            if (entry.time, entry.attempt) != next(found, None):
                raise LogChangedError(f"{file.path}: the venue's log differs at message {entry.sequence}")

    async def _fetch_spared(self, log: NatsLogReader, floor: Floor) -> list[NatsLogEntry]:
        """Return the attempts that retention keeps below the floor, in order.

        Below the floor, a gap in the sequence numbers does not show whether a message was lost or removed. So this
        applies the attempts, and raises LogError unless each stream reaches the state that the floor records for it.
        """
        cursors = {stream: floor.cursor_of(stream) for stream in floor.fold.streams}
        behind = {name: copy.copy(it.state) for name, it in cursors.items() if it.state != floor.fold.streams[name]}
        sequence, spared = min((cursors[stream].sequence for stream in behind), default=0), []
        while behind and sequence < floor.fold.sequence:
            for entry in await self._transfer(partial(log.fetch_merged, sequence + 1)):
                sequence, attempt = entry.sequence, entry.attempt
                if attempt is None or (stream := attempt.stream) not in behind:
                    continue
                if cursors[stream].sequence < sequence <= floor.fold.sequence:
                    behind[stream].apply(attempt)
                    spared.append(entry)
            behind = {name: state for name, state in behind.items() if state != floor.fold.streams[name]}
        if behind:
            raise LogError(
                f"{log.partition} {min(behind)}: records were removed during the backup or are lost; try again"
            )
        return spared


class LogRestorer(Transfer):
    """Creates and fills the logs of a generation. Creating a log needs as many running servers as it has replicas."""

    async def begin(self, backup_id: str, now: LogTimeNs, record_bytes: int) -> LogTimeNs:
        """Create the logs and mark them as being restored. Return the time at which the restore began.

        If an interrupted restore of the same backup is found, continue it, and return its original start time. Raises
        LogsExistError if the cluster has any other logs of this generation, and LogError for other failures.
        """
        await self.check_server(record_bytes)
        found = await self.find_logs()
        if not any(found.values()):
            await self.mark("CREATE", COMMAND, {RESTORING: f"{backup_id} {now}"})
            found[COMMAND] = await self._retry(self._logs[COMMAND].fetch_info_while_restoring)
        command = found[COMMAND]
        mark: str = "" if command is None else command.config["metadata"].get(RESTORING, "")
        if not mark.startswith(f"{backup_id} "):
            raise LogsExistError("has a partial restore of another backup" if mark else "already has logs")
        for name, info in found.items():
            if info is None:
                await self.mark("CREATE", name, {RESTORING: mark})
        return LogTimeNs(int(mark.removeprefix(f"{backup_id} ")))

    async def check_server(self, record_bytes: int) -> None:
        """Raise LogError unless the servers can store records of this size."""
        await self._retry(partial(check_server, self._connection, record_bytes))

    async def mark(self, action: str, partition: str, marks: Mapping[str, str]) -> None:
        """CREATE or UPDATE a log, with `marks` in its metadata to keep readers out until `finish`. Raises LogError."""
        config = build_log_config(self._connection.address, partition)
        metadata = log_metadata(self._connection.address, partition) | dict(marks)
        # Turn off republishing while the log is marked. A process checks the marks only when it asks for the log's
        # info, so they would not keep it from applying republished messages.
        marked = config | {"metadata": metadata, "republish": None}
        await self._retry(partial(configure_log, self._connection, action, self._logs[partition], marked))

    async def delete(self, partition: str) -> None:
        """Delete a log that is only partly filled, if it exists. Raises LogError."""
        await self._retry(partial(delete_log, self._connection, self._logs[partition]))

    async def store(self, messages: Mapping[str, Sequence[SavedMessage]]) -> None:
        """Append the next messages to each partition's log. Raises LogError, also if they do not continue that log."""
        await self._for_each_log(lambda log: self._store(log, messages.get(log.partition, ())))

    async def _store(self, log: NatsLogReader, messages: Sequence[SavedMessage]) -> None:
        if not messages:
            return
        start = messages[0].sequence - 1
        if (await self._retry(log.fetch_info_while_restoring)).state.last_seq != start:
            raise LogError(f"JetStream stream {log.name} is being written by another command; wait until that ends")

        async def store_next() -> bool:
            end = (await log.fetch_info_while_restoring()).state.last_seq
            return await self._store_window(log, messages[end - start :])

        while await self._transfer(store_next):
            pass

    async def fill(self, saved: Mapping[str, SavedLog], added: Mapping[str, Sequence[Attempt]]) -> None:
        """Store each partition's saved log, if it has one, and then the `added` attempts. Raises LogError, OSError."""
        await self._for_each_log(lambda log: self._fill(log, saved.get(log.partition), added[log.partition]))

    async def _fill(self, log: NatsLogReader, saved: SavedLog | None, added: Sequence[Attempt]) -> None:
        length = 0 if saved is None else saved.length
        following = [
            SavedMessage(sequence, LogTimeNs(0), MessageKind.ATTEMPT, encode_attempt(attempt))
            for sequence, attempt in enumerate(added, length + 1)
        ]

        async def store_next() -> bool:
            end = (await log.fetch_info_while_restoring()).state.last_seq
            self._progress(f"restoring {log.partition}", end, length + len(following))
            batches = saved.read_batches(end) if saved is not None and end < length else [following[end - length :]]
            return await self._store_window(log, chain.from_iterable(batches))

        while await self._transfer(store_next):
            pass

    async def _store_window(self, log: NatsLogReader, messages: Iterable[SavedMessage]) -> bool:
        """Store one window of `messages`, and return whether there were any. Raises ConnectionError."""
        window: list[tuple[str, bytes, dict[str, str]]] = []
        size = 0
        for message in messages:
            headers = {"Nats-Expected-Last-Sequence": str(message.sequence - 1)}
            if message.time:
                headers[ORIGINAL_TIME] = str(message.time)
            data = message.data
            if message.kind == MessageKind.INDEX and len(data) + ENVELOPE_BYTES // 2 > self._connection.max_payload:
                # Release 1.2 saved index entries of any size. Replace an oversized one with an empty placeholder,
                # because readers can use an earlier entry.
                data = PART
            window.append((self._find_subject(log, message), data, headers))
            size += len(data)
            if len(window) >= _WINDOW_MESSAGES or size >= _WINDOW_BYTES:
                break
        if not window:
            return False
        for subject, data, headers in window[:-1]:
            self._connection.publish(subject, data, headers=headers)
        subject, data, headers = window[-1]
        if error := decode_api_error(await self._connection.request(subject, data, _PUBLISH_TIMEOUT_S, headers)):
            raise ConnectionError(f"cannot write to JetStream stream {log.name}: {error.description}")
        return True

    def _find_subject(self, log: NatsLogReader, message: SavedMessage) -> str:
        subjects = self._connection.subjects
        if (attempt := message.parse().attempt) is not None:
            return log.subject_of(attempt.stream)
        return subjects.floor(log.partition) if message.kind == MessageKind.FLOOR else subjects.index(log.partition)

    async def finish(self) -> None:
        """Remove the marks from all logs, so that processes can read them.

        The command partition comes last. If the restore is interrupted, a rerun recognizes it by that partition's mark.
        """
        for name in sorted(self._logs, key=lambda name: name == COMMAND):
            config = build_log_config(self._connection.address, name)
            if name == COMMAND:
                config = add_created_partitions(LogInfo(config), self._logs)
            await self._retry(partial(configure_log, self._connection, "UPDATE", self._logs[name], config))


class LogRetirer(Transfer):
    """Retires the old logs after a move (decision 275). It needs an indexer's permissions, and a quorum of servers."""

    async def retire(self, note: MoveNote) -> None:
        """Make the logs read-only with JetStream's setting `sealed`, and note the move in them. Raises LogError."""
        # Retire the command partition first. No venue starts without it, so that one request retires the whole venue.
        for name in sorted(self._logs, key=lambda name: name != COMMAND):
            await self._retry(partial(self._retire, self._logs[name], note))

    async def _retire(self, log: NatsLogReader, note: MoveNote) -> None:
        info = await _find_log(log)
        if info is not None and MOVED not in info.config["metadata"]:
            marks = {MOVED: encode_note(note), FORMAT_KEY: f"moved to {note.destination}"}
            retired = info.config | {"metadata": info.config["metadata"] | marks, "sealed": True}
            await configure_log(self._connection, "UPDATE", log, retired)


async def _find_log(log: NatsLogReader) -> LogInfo | None:
    try:
        return await log.fetch_info_while_restoring()
    except LogMissingError:
        return None
