"""Copies a cluster's logs to the files of a backup, and from there into an empty cluster (decision 227).

A restore flags each log as incomplete in its metadata, until all logs are complete. The venue's processes refuse a
flagged log. The restore publishes each message together with the log's expected last sequence number, so the server
rejects a duplicate or a gap. An interrupted restore can thus be run again, and continues where each log ends. A move
fills a cluster in the same way.
"""

import asyncio
import copy
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import closing
from functools import partial
from itertools import chain
from pathlib import Path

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
"""The size, in messages and in bytes, at which a restore stops publishing to a log and waits for an acknowledgement.

Reaching either limit is enough.
"""
_MAX_IN_FLIGHT = 2
"""The maximum number of bulk reads or writes in flight at once, over all logs.

With more, the data would delay pings on a slow link for so long that the connection would seem dead.
"""
RECHECK_PARTS, RECHECK_BATCHES = 30, 256
"""The limits on how much old data an incremental backup verifies against the cluster, per log.

Each backup compares 1/RECHECK_PARTS of the previously saved messages, but at most RECHECK_BATCHES batches.
"""


class LogsExistError(LogError):
    """The cluster has logs that a restore must not change."""


class Transfer:
    """The base class for saving, restoring or retiring all of a venue's logs.

    It retries each failed request for up to `wait_s`, which must be longer than a leader election takes.
    """

    def __init__(
        self, connection: Connection, partitions: Iterable[str], wait_s: float, progress: Progress = ignore_progress
    ) -> None:
        self._progress = progress
        self._connection = connection
        self._logs = {name: NatsLogReader(connection, name) for name in partitions}
        self._wait_s = wait_s
        self._in_flight = asyncio.Semaphore(_MAX_IN_FLIGHT)

    async def _transfer[Result](self, request: Callable[[], Awaitable[Result]]) -> Result:
        """Run a bulk read or write with retries. First wait until fewer than _MAX_IN_FLIGHT others are running."""
        async with self._in_flight:
            return await self._retry(request)

    async def _retry[Result](self, request: Callable[[], Awaitable[Result]]) -> Result:
        """Run a request, and retry it after transient errors for up to `wait_s`.

        Raises LogError. Its `retryable` flag is set if the cluster was unavailable. If this process has tried to
        connect and has never reached the cluster, the error is raised without a retry.
        """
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
        """Return the state of each partition's log, or None for a log that does not exist. Raises LogError.

        This includes logs that a restore or a move is still filling.
        """
        return await self._for_each_log(lambda log: self._retry(partial(_find_log, log)))

    async def _for_each_log[Result](self, work: Callable[[NatsLogReader], Awaitable[Result]]) -> dict[str, Result]:
        """Run `work` on all logs concurrently, and return its results by partition. An error cancels the rest."""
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
        """Save each partition's log up to a consistent cut, so that the backup has no record without its cause.

        Files of the `previous` backup that are still valid are not written again. Return their paths, so that the
        caller can add them to the new backup. Raises LogChangedError, another LogError or OSError.
        """
        # Choose where each saved log starts (its retention floor) before choosing where it ends (the cut). Retention
        # raises a floor only after a newer checkpoint or journal state has replaced the older records. The backup must
        # include that checkpoint or state. Choosing the cut last ensures that it does.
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
        """Return the log's messages after sequence number `first`, up to and including `last`."""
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
        """Check that the previous backup still matches the cluster, by comparing some of its batches of messages.

        The last batch is always compared. The other batches are covered a few at a time, so this continues where the
        previous backup's check stopped. Return the sequence number at which the next backup must continue, or 0 to
        start over.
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
        """Raise LogChangedError if a saved batch of messages differs from the same messages in the cluster.

        Only the writers' messages (attempts) are compared, because a backup rewrites all others, such as index entries.
        Nothing is compared if `batch.original` is 0, or if the cluster lacks any of the messages.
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
            # The cluster lacks some of these messages, so skip the comparison. Either retention has just removed them,
            # or they are lost. Even a loss must not fail the backup, because the backups then hold the only copy of
            # those messages.
            return
        found = ((entry.time, entry.attempt) for entry in entries if entry.attempt is not None)
        for entry in saved:
            if (entry.time, entry.attempt) != next(found, None):
                raise LogChangedError(f"{file.path}: the venue's log differs at message {entry.sequence}")

    async def _fetch_spared(self, log: NatsLogReader, floor: Floor) -> list[NatsLogEntry]:
        """Return, in log order, the old messages that retention keeps below the floor, such as reference data.

        Retention has removed the messages around them, so a missing sequence number does not reveal a loss. To detect a
        loss, this replays the messages of each stream. It raises LogError unless every stream ends in the state that is
        recorded in `floor`.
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
    """Creates a cluster's logs and fills them, for a restore or a move.

    A quorum is not enough to create a log. As many servers must be running as the log has replicas.
    """

    async def begin(self, backup_id: str, now: LogTimeNs, record_bytes: int) -> LogTimeNs:
        """Create the logs, and flag them as being restored. Return the time at which the restore began.

        If the cluster has an interrupted restore of the same backup, continue that restore, and return its original
        start time. Raises LogsExistError if the venue already has any other logs in this cluster, and LogError for
        other failures.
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
        """Raise LogError if the connected server has JetStream disabled, or cannot take a record of `record_bytes`."""
        await self._retry(partial(check_server, self._connection, record_bytes))

    async def mark(self, action: str, partition: str, marks: Mapping[str, str]) -> None:
        """Create or update a log, and flag it as incomplete. Raises LogError.

        `action` is "CREATE" or "UPDATE". `marks` are the flags to put in the log's metadata. Readers refuse the log
        until `finish` removes them.
        """
        config = build_log_config(self._connection.address, partition)
        metadata = log_metadata(self._connection.address, partition) | dict(marks)
        # Stop the server from republishing the log's messages to subscribers until the log is complete. The metadata
        # flags are not enough. A process sees them only when it asks for the log's state, so it would still apply the
        # messages that are pushed to it.
        marked = config | {"metadata": metadata, "republish": None}
        await self._retry(partial(configure_log, self._connection, action, self._logs[partition], marked))

    async def delete(self, partition: str) -> None:
        """Delete a partition's log, if it exists. Raises LogError.

        This is meant for a partly filled log, but does not check that the log is incomplete.
        """
        await self._retry(partial(delete_log, self._connection, self._logs[partition]))

    async def store(self, messages: Mapping[str, Sequence[SavedMessage]]) -> None:
        """Append messages to each partition's log. Raises LogError.

        The sequence numbers of the messages must continue from the log's current end.
        """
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
        """Copy each partition's backup, if any, into its log. Then append the partition's new messages from `added`.

        Raises LogError or OSError.
        """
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
        """Publish as many of `messages` as may be in flight at once, and wait for the last one's acknowledgement.

        Return False if `messages` is empty. Raises ConnectionError.
        """
        window: list[tuple[str, bytes, dict[str, str]]] = []
        size = 0
        for message in messages:
            headers = {"Nats-Expected-Last-Sequence": str(message.sequence - 1)}
            if message.time:
                headers[ORIGINAL_TIME] = str(message.time)
            data = message.data
            if message.kind == MessageKind.INDEX and len(data) + ENVELOPE_BYTES // 2 > self._connection.max_payload:
                # This index entry is too large to publish, which can happen in a backup from release 1.2. Publish an
                # empty placeholder instead, to keep the sequence numbers. Readers then start from an earlier index
                # entry.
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
        """Remove the "incomplete" flags from the metadata of all logs, so that processes can read the logs.

        The command partition comes last, because a rerun recognizes an interrupted restore by that partition's flag.
        """
        for name in sorted(self._logs, key=lambda name: name == COMMAND):
            config = build_log_config(self._connection.address, name)
            if name == COMMAND:
                config = add_created_partitions(LogInfo(config), self._logs)
            await self._retry(partial(configure_log, self._connection, "UPDATE", self._logs[name], config))


class LogRetirer(Transfer):
    """Permanently disables the logs that a venue has moved away from (decision 275).

    It needs the NATS permissions of an indexer, and a quorum of running servers.
    """

    async def retire(self, note: MoveNote) -> None:
        """Make the logs read-only (`sealed` in JetStream), and store `note` in their metadata. Raises LogError."""
        # Retire the command partition first. A venue cannot start without that partition, so the very first request
        # disables the whole venue.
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
