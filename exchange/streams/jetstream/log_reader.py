"""Reads a partition's log with NATS direct gets, which any server that stores the log can answer (decision 70).

Before retention removes any messages, it publishes a *floor*: the point in the log below which it will remove them. A
reader that finds a message missing checks the floor, to tell a removed message from a lost one.

A request that filters by subject can be expensive. A server keeps a log in many files, and for each subject it knows
only the first and the last file that contain it. To find the next message on a subject, the server reads every file up
to that message. For a batch on a subject, it also counts all later matches, which can mean reading half of the log. The
server stores no new message meanwhile. So a request filters by subject only if the answer, or the end of the log, is at
most `NatsLogReader.reach` messages away.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from functools import lru_cache, partial
from typing import NamedTuple

import msgspec
import zstandard
from nats.aio.msg import Msg

from exchange.runtime.reasons import reason_of
from exchange.runtime.times import SECOND_NS, LogTimeNs, UtcNs
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import HistoryRemovedError, LogError
from exchange.streams.jetstream.connection import Connection, status_of
from exchange.streams.jetstream.fold import PartitionFold, StreamFold, copy_fold, decode_index_entry
from exchange.streams.jetstream.log_info import INFO_API, LEASE_S, LogInfo
from exchange.streams.jetstream.messages import (
    FORMAT,
    ORIGINAL_TIME,
    RESTORED_FORMAT,
    NatsLogEntry,
    decode_attempt,
)
from exchange.streams.jetstream.parts import decode_head, is_index_entry, join_parts
from exchange.streams.jetstream.subjects import DIRECT_GET_API, is_permanent_stream
from exchange.streams.moving import INCOMPLETE_COPY, decode_note, explain_retired
from exchange.streams.venue_id import explain_other_venue
from exchange.telemetry.log import logger

BATCH_MESSAGES, BATCH_BYTES = 1024, 1024 * 1024
"""The size limits of one read from a server, in messages and in bytes. The read stops as soon as either is reached."""
MESSAGES_PER_REQUEST = 4
"""The relative cost of a request: fetching one message alone costs as much as fetching this many in a batch.

A reader that needs scattered messages uses this to choose between one request for each, and one batch that also
contains the messages in between.
"""
_REACH_BYTES, _REACH_MESSAGES = 32 * 1024 * 1024, 65_536
"""The maximum stretch of a log, in bytes and in messages, that one request may make a server scan."""
_STEP_FACTOR = 8
"""The growth factor of the step size when a reader searches the log for an index entry.

The search goes backwards from the end of its range in growing steps. Once it has gone too far, it bisects.
"""
_ANY_SUBJECT = ">"
"""The subject filter that matches every message.

For each batch request, a server counts all messages that match the filter. That is cheap with this filter. With any
other filter, the server has to read the log.
"""
STORED_OVERHEAD_BYTES = 80
"""The bytes that a NATS server stores with each message, for its subject and header."""
_SAMPLE_TIMEOUT_S, _SAMPLES_PER_ROUND, _SAMPLE_ROUNDS = 1.0, 4, 10
"""The limits for reading the same messages from every server.

A read cannot be addressed to a particular server. So the reader sends several reads at once, and repeats this until
each server has answered. The values are the timeout of one read, the reads sent at once, and the maximum repetitions.
"""
_INFO_TIMEOUT_S, _READ_TIMEOUT_S = 1.0, 3.0
_READ_SENDS = 12
"""The number of times that an unanswered read is sent before the reader gives up.

NATS routes each send to a random server. That server may be on a host that has failed, if the cluster has not noticed
the failure yet. After a recent lost read, `ResendPolicy` can add three quick sends to this number.
"""
_LAG_RETRY_S, _LAG_RETRIES = 0.01, 100
"""The retry interval in seconds, and the maximum retries, when a server lacks a message that is known to exist.

This is normal for a moment, because a follower stores a message shortly after the leader has announced it.
"""
_FLOOR_RETRIES = 20
_CACHED_SUBJECTS = 4096
RESTORING = "ordinal.restoring"
"""The key in a log's metadata that is set while a restore or a move is filling the log.

Its value identifies the backup that is being restored, or the move.
"""
MOVING, MOVED = "ordinal.moving", "ordinal.moved"
"""The keys in a log's metadata that say that the venue is moving, or has moved. Their value is an encoded MoveNote.

MOVING is set on the new log while it is being filled. MOVED is set on the old log.
"""
FORMAT_KEY = "ordinal.format"
log = logger()


class LogMissingError(ConnectionError):
    """The cluster has no JetStream stream for a partition. An indexer may be about to create it."""


class NothingFoundError(ConnectionError):
    """The servers that answered have no message at or after a sequence number."""


VENUE_ID = "ordinal.venue_id"
"""The key in a log's metadata that holds the venue ID.

If a venue gets its ID after its logs were created, the key is set only on the command partition's log.
"""


def log_metadata(address: JetStreamAddress, partition: str) -> dict[str, str]:
    """Return the metadata that identifies a JetStream stream as the log of a partition."""
    log_format = RESTORED_FORMAT if address.generation else FORMAT
    return {"ordinal.venue": address.venue, "ordinal.partition": partition, FORMAT_KEY: log_format}


class StreamCursor(NamedTuple):
    """A point from which one stream can be read: a log sequence number, and the stream's state after that message."""

    sequence: int
    state: StreamFold


class Floor(msgspec.Struct, array_like=True, frozen=True):
    """The point in a log below which retention removes messages. All messages from `fold.sequence` on are kept.

    `fold` is the partition's state at that point. Its `placements` locate all earlier records that are never removed,
    such as reference data. The older index entries had that information, but retention removes them.

    Retention also keeps the latest records of each session journal, even below the floor. For each journal that has
    such records below the floor, `tails` gives the point at which they begin.
    """

    fold: PartitionFold
    tails: dict[str, StreamCursor] = {}

    def cursor_of(self, stream: str) -> StreamCursor:
        """Return the earliest point from which a stream can still be read after retention has applied this floor."""
        if is_permanent_stream(stream):
            return StreamCursor(0, StreamFold())
        return self.tails.get(stream) or cursor_in(self.fold, stream)

    def removed_error(self) -> HistoryRemovedError:
        """Build the error for an attempt to read records that retention has removed."""
        return HistoryRemovedError(f"{self.fold.partition}: retention has removed the records before {self.fold.end}")


def cursor_in(fold: PartitionFold, stream: str) -> StreamCursor:
    """Return the sequence number that `fold` has reached, together with one stream's state at that point."""
    return StreamCursor(fold.sequence, fold.streams.get(stream, StreamFold()))


def encode_floor(floor: Floor) -> bytes:
    """Encode a floor as a message."""
    return zstandard.ZstdCompressor(write_checksum=True).compress(msgspec.msgpack.encode(floor))


def decode_floor(data: bytes) -> Floor | None:
    """Decode a floor, or return None if it is malformed."""
    try:
        return msgspec.msgpack.decode(zstandard.decompress(data), type=Floor)
    except zstandard.ZstdError, msgspec.DecodeError:
        return None


class NatsLogReader:
    """Reads the log of one partition. All methods raise ConnectionError if the cluster does not answer."""

    def __init__(self, connection: Connection, partition: str) -> None:
        self.partition = partition
        self.name = connection.subjects.log_name(partition)
        self.subject_of = lru_cache(_CACHED_SUBJECTS)(partial(connection.subjects.stream, partition))
        """A cached function that maps a stream's name to its NATS subject."""
        self.floor_sequence = 0
        """The sequence number of the message that holds `floor`, or 0 if no floor has been fetched."""
        self.floor = Floor(PartitionFold(partition))
        """The point below which retention removes messages, as of the last `fetch_floor`."""
        self.reach = _REACH_MESSAGES
        """The maximum number of messages that a request with a subject filter may make a server scan.

        A scan must be short, because the server cannot store new messages until it ends. `fetch_info` lowers this limit
        if the log's messages are large.
        """
        self._connection = connection
        self._index_subject = connection.subjects.index(partition)
        self._floor_subject = connection.subjects.floor(partition)
        self._get_subject = f"{DIRECT_GET_API}.{self.name}"
        self._reported_servers: set[str] = set()

    async def fetch_info(self, timeout_s: float = _INFO_TIMEOUT_S) -> LogInfo:
        """Ask the leader for the log's state.

        Raises LogError if the JetStream stream is not this partition's log, and LogMissingError if it does not exist.
        Raises ConnectionError while a restore or a move is filling the log, except in the process that makes the move.
        """
        info = await self.fetch_info_while_restoring(timeout_s)
        if MOVING in info.config["metadata"]:
            if not self._connection.address.is_moving:
                raise ConnectionError(f"JetStream stream {self.name} {INCOMPLETE_COPY}")
        elif RESTORING in info.config["metadata"]:
            raise ConnectionError(f"the restore of {self.partition} is not complete; if it has stopped, repeat it")
        return info

    async def fetch_info_while_restoring(self, timeout_s: float = _INFO_TIMEOUT_S) -> LogInfo:
        """Like `fetch_info`, but also accept a log that a restore or a move is still filling."""
        try:
            reply = await self._connection.request(f"{INFO_API}.{self.name}", b"", timeout_s)
        except ConnectionError as error:
            raise ConnectionError(self._connection.reason or f"{self.partition} has no reachable leader") from error
        info = msgspec.json.decode(reply, type=LogInfo)
        if not info.shows_quorum:
            self._connection.doubt_server()
        if info.is_missing:
            raise LogMissingError(f"JetStream stream {self.name} does not exist")
        if not info.is_from_leader:
            raise ConnectionError(f"{self.partition} has no reachable leader")
        self._check_identity(info.config.get("metadata", {}))
        if info.state.bytes:
            self.reach = min(_REACH_MESSAGES, 1 + _REACH_BYTES * info.state.messages // info.state.bytes)
        return info

    def _check_identity(self, metadata: Mapping[str, str]) -> None:
        """Raise LogError if `metadata` shows a log of another venue, partition or format.

        A log that a move has retired is refused too, except in the process that makes the move.
        """
        required = log_metadata(self._connection.address, self.partition)
        if MOVED in metadata:
            if not self._connection.address.is_moving:
                raise LogError(f"JetStream stream {self.name} {explain_retired(decode_note(metadata[MOVED]))}")
            # Do not check the format of a retired log. The move has overwritten the format key on purpose, so that
            # earlier releases, which do not know the MOVED key, refuse the log too.
            del required[FORMAT_KEY]
        for key, expected in required.items():
            if (found := metadata.get(key)) != expected:
                raise LogError(
                    f"JetStream stream {self.name} is not a log of this venue and release: metadata {key} is "
                    f"{found!r}, not {expected!r}; use another venue.name or another cluster"
                )
        # Compare the venue ID only if this process's config has one. A new ID is rolled out one node at a time, so some
        # configs may still lack it. The indexer's `check_venue_id` is stricter.
        configured, stored = self._connection.address.venue_id, metadata.get(VENUE_ID, "")
        if configured and (problem := explain_other_venue(f"JetStream stream {self.name}", configured, stored)):
            raise LogError(problem)

    def check_current(self, info: LogInfo) -> None:
        """Raise ConnectionError if `info` may be stale, because it comes from a leader that has lost its quorum.

        A new leader may then have committed further messages.
        """
        if info.is_leader_isolated(LEASE_S):
            raise ConnectionError(f"{self.partition} has no reachable leader")

    def parse(self, message: Msg) -> NatsLogEntry:
        """Decode a log message, either as the leader has republished it, or as a server has returned it for a read."""
        headers = message.headers
        assert headers is not None
        subject = headers.get("Nats-Subject")
        is_index = subject == self._index_subject
        attempt = None if is_index else decode_attempt(message.data)
        # Treat the message as malformed if the stream named inside it does not match its NATS subject. The server
        # checks write permission only by subject. Without this check, a writer could use a permitted subject to change
        # a stream that it may not write.
        if attempt is not None and (attempt.partition != self.partition or self.subject_of(attempt.stream) != subject):
            attempt = None
        is_malformed = attempt is None and not is_index and subject != self._floor_subject
        original = headers.get(ORIGINAL_TIME, "") if self._connection.address.generation else ""
        time = LogTimeNs(int(original)) if original.isdecimal() else parse_time(headers["Nats-Time-Stamp"])
        size = len(message.data)
        if is_index:
            is_index, head = is_index_entry(message.data), decode_head(message.data)
            size = size if head is None else head.size
        return NatsLogEntry(int(headers["Nats-Sequence"]), time, size, attempt, is_index, is_malformed)

    async def _get(self, **request: int | str) -> list[Msg]:
        """Send a NATS direct get, and return the log messages in the reply. The closing status message is left out."""
        is_last = _ends_batch if "batch" in request else (lambda _: True)
        subject, payload = self._get_subject, partial(_encode_get, request)
        try:
            replies = await self._connection.request_many(subject, payload, _READ_TIMEOUT_S, is_last, _READ_SENDS)
        except ConnectionError as error:
            raise ConnectionError(f"{self.partition} cannot be read: {reason_of(error)}") from error
        status = status_of(replies[-1])
        if status not in ("", "204", "404"):
            raise ConnectionError(f"{self.partition} cannot be read: status {status}")
        if "batch" in request:
            self._check_batch(replies)
        return replies[:-1] if status else replies

    def _check_batch(self, replies: Sequence[Msg]) -> None:
        """Raise ConnectionError if part of a batch was dropped in transit.

        A header of each reply has the sequence number of the reply before it, so a dropped reply breaks the chain.
        """
        sequences = ["0", *((reply.headers or {}).get("Nats-Sequence") for reply in replies[:-1])]
        if [(reply.headers or {}).get("Nats-Last-Sequence", "0") for reply in replies] != sequences:
            raise ConnectionError(f"{self.partition} cannot be read: a batch is incomplete")

    async def sample(
        self, first: int, subject: str | None, count: int, max_bytes: int = BATCH_BYTES
    ) -> tuple[str, list[NatsLogEntry]]:
        """Read a batch from one random server. Return that server's name, and the messages that it has returned.

        The batch starts at sequence number `first`. It can be incomplete, because a server silently skips a damaged
        message. It can also be empty, because a server does not reply if it cannot read the file with the batch's first
        message.
        """
        request = {"seq": first, "next_by_subj": subject or _ANY_SUBJECT, "batch": count, "max_bytes": max_bytes}
        payload = msgspec.json.encode(request)
        server, replies = await self._connection.request_traced(
            self._get_subject, payload, _SAMPLE_TIMEOUT_S, _ends_batch
        )
        if replies:
            self._check_batch(replies)
        return server, [self.parse(message) for message in replies[:-1]]

    async def _sample_all(self, first: int, subject: str | None, count: int) -> dict[str, list[NatsLogEntry]]:
        """Ask every running server for the same batch, and return the batches by server name.

        Suppose that several servers are running, and that a message is malformed on only one of them. That copy of the
        message is then damaged, and is left out of the server's batch. A server cannot detect all damage itself. Its
        checksum does not cover the stored length of a message's subject, and a wrong length makes the message look
        malformed.
        """
        running = 1 + (await self.fetch_info()).count_active_followers(LEASE_S)
        batches: dict[str, list[NatsLogEntry]] = {}

        async def add_sample() -> None:
            with suppress(ConnectionError):
                server, entries = await self.sample(first, subject, count)
                batches[server] = entries or batches.get(server, [])

        for _ in range(_SAMPLE_ROUNDS):
            await asyncio.gather(*(add_sample() for _ in range(_SAMPLES_PER_ROUND)))
            if len(batches) >= running:
                break
        malformed = Counter(entry.sequence for batch in batches.values() for entry in batch if entry.is_malformed)
        damaged = {sequence for sequence, count in malformed.items() if count < min(2, running)}
        return {
            server: [entry for entry in batch if not (entry.is_malformed and entry.sequence in damaged)]
            for server, batch in batches.items()
        }

    async def fetch_copies(self, sequence: int) -> dict[str, NatsLogEntry | None]:
        """Fetch one message from every server that answers, and return the copies by server name.

        The value is None for a server that lacks the message, or whose copy is damaged.
        """
        batches = await self._sample_all(sequence, None, 1)
        return {
            server: next((it for it in batch if it.sequence == sequence), None) for server, batch in batches.items()
        }

    async def fetch_merged(
        self, first: int, subject: str | None = None, count: int = BATCH_MESSAGES
    ) -> list[NatsLogEntry]:
        """Read a batch from every running server and merge the results, in case one server lacks a message.

        The servers' batches can end at different messages. The result ends at the earliest of these.
        """
        batches = {server: batch for server, batch in (await self._sample_all(first, subject, count)).items() if batch}
        if not batches:
            return await self.fetch(first, subject, count)
        merged = {entry.sequence: entry for batch in batches.values() for entry in batch}
        last = min(batch[-1].sequence for batch in batches.values())
        sequences = {sequence for sequence in merged if sequence <= last}
        for server, batch in batches.items():
            if skipped := sequences - {entry.sequence for entry in batch}:
                self._report_lacking(server, min(skipped))
        return [merged[sequence] for sequence in sorted(sequences)]

    def _report_lacking(self, server: str, sequence: int) -> None:
        """Warn that a server lacks a message. Warn only once per server, because one lost file loses many messages."""
        if server not in self._reported_servers:
            self._reported_servers.add(server)
            log.warning("server lacks a message", partition=self.partition, server=server, sequence=sequence)

    async def fetch(self, first: int, subject: str | None = None, count: int = BATCH_MESSAGES) -> list[NatsLogEntry]:
        """Return up to `count` entries, starting at the sequence number `first`.

        If `subject` is given, return only entries on that subject. The result is not checked for missing messages.

        The caller must know that at least one such entry exists. Raises NothingFoundError if the servers return none,
        or LogError if the log has lost messages.
        """
        batch = {"batch": count} if count > 1 else {}
        for _ in range(_LAG_RETRIES):
            if found := await self._get(seq=first, next_by_subj=subject or _ANY_SUBJECT, **batch):
                return [self.parse(message) for message in found]
            await asyncio.sleep(_LAG_RETRY_S)
        await self.check_complete(await self.fetch_info())
        raise NothingFoundError(f"{self.partition} cannot be read: the server lacks the messages from {first} on")

    async def fetch_next(self, sequence: int, last: int) -> list[NatsLogEntry]:
        """Return the next batch of messages after `sequence`, with none missing, and none beyond `last`.

        The caller must know that message `last` exists. Raises HistoryRemovedError if retention has removed the next
        message, or another LogError if no server has it (architecture, rule 13).
        """
        entries = await self.fetch(sequence + 1, count=min(BATCH_MESSAGES, last - sequence))
        for index, entry in enumerate(entries):
            if entry.sequence != sequence + 1 + index or entry.is_malformed:
                return entries[:index] or [await self.fetch_skipped(sequence + 1, max(sequence + 2, entry.sequence))]
        return entries

    async def fetch_skipped(self, first: int, end: int, *, is_permanent: bool = False) -> NatsLogEntry:
        """Ask all servers for the message `first`, because one server's reply lacked it.

        That reply skipped the messages from `first` to `end - 1`. `end` is used only in the text of an error. Set
        `is_permanent` if retention never removes the message. The retention floor is then not checked.

        If no server returns the message, this raises HistoryRemovedError if retention has removed it, ConnectionError
        if some servers did not answer, and LogError otherwise.
        """
        copies = await self.fetch_copies(first)
        if intact := next((entry for entry in copies.values() if entry is not None), None):
            for server, entry in copies.items():
                if entry is None:
                    self._report_lacking(server, first)
            return intact
        if not is_permanent and first < (floor := await self._fetch_floor_above(first)).fold.sequence:
            raise floor.removed_error()
        if len(copies) < self._connection.address.replicas:
            raise ConnectionError(
                f"{self.partition} cannot be read: message {first} is on none of the servers that answer "
                f"({', '.join(sorted(copies))}); start the others"
            )
        raise self.missing_error(first, end)

    async def find_first(self, subject: str, first: int = 1) -> int | None:
        """Return the sequence number of the oldest message on a subject from `first` on, if there is one."""
        found = await self._get(seq=first, next_by_subj=subject)
        return _sequence_of(found[0]) if found else None

    async def find_last(self, subject: str) -> int | None:
        """Return the sequence number of the newest message on a subject, if there is one."""
        found = await self._get(last_by_subj=subject)
        return _sequence_of(found[0]) if found else None

    async def fetch_content(self, sequence: int) -> bytes:
        """Return the bytes of one message, or b"" if the server that answers lacks it."""
        found = await self._get(seq=sequence)
        return found[0].data if found else b""

    async def _join(self, message: Msg) -> bytes:
        """Return the content of an index entry or a floor. If it was stored in several parts, fetch and join them.

        A part that the servers lack is left out. The caller notices that, because the result then fails to decode.
        """
        head = decode_head(message.data)
        return message.data if head is None else join_parts([await self._fetch_part(it) for it in head.sequences])

    async def _fetch_part(self, sequence: int) -> bytes:
        for _ in range(_LAG_RETRIES):
            if part := await self.fetch_content(sequence):
                return part
            await asyncio.sleep(_LAG_RETRY_S)
        return b""

    async def fetch_floor(self) -> Floor:
        """Fetch the log's floor, the point below which retention removes messages. Do not modify the result.

        If retention has never published a floor for this log, the result is a floor at sequence number 0.
        """
        for message in await self._get(last_by_subj=self._floor_subject):
            if (sequence := _sequence_of(message)) > self.floor_sequence:
                floor = decode_floor(await self._join(message))
                if floor is None:
                    raise LogError(f"JetStream stream {self.name}: message {sequence} is not a valid floor")
                if sequence > self.floor_sequence:  # another task may have fetched a newer floor meanwhile
                    self.floor, self.floor_sequence = floor, sequence
        return self.floor

    async def _fetch_floor_above(self, sequence: int) -> Floor:
        """Fetch the retention floor, to see whether it explains why the message at `sequence` is missing.

        A lagging server may return an old floor, so retry briefly while the floor is not above `sequence`. Return the
        latest floor either way.
        """
        for _ in range(_FLOOR_RETRIES):
            if (await self.fetch_floor()).fold.sequence > sequence:
                break
            await asyncio.sleep(_LAG_RETRY_S)
        return self.floor

    def missing_error(self, first: int, end: int) -> LogError:
        """Build the error for lost messages: those from `first` to `end - 1` are gone, but not because of retention."""
        return LogError(
            f"JetStream stream {self.name} is truncated: messages {first} to {end - 1} are missing; "
            "restore it from a backup"
        )

    async def check_complete(self, info: LogInfo) -> None:
        """Raise LogError if `info` shows that messages have been lost, as opposed to removed by retention.

        This checks that the oldest message that retention keeps is still on some server. If the log has only one
        replica, it also checks the number of messages.

        `info` describes only the leader's copy of the log. `NatsScrubber` checks the other servers' copies in the
        background.
        """
        state = info.state
        if state.messages == state.last_seq:
            return
        fold = (await self._fetch_floor_above(state.last_seq - state.messages)).fold
        complete_from = max(1, fold.sequence)
        oldest = fold.placements[0].sequence if fold.placements else complete_from
        if state.first_seq > oldest:
            await self.fetch_skipped(oldest, state.first_seq, is_permanent=bool(fold.placements))
        if self._connection.address.replicas == 1 and state.last_seq - state.messages >= complete_from:
            raise LogError(
                f"JetStream stream {self.name} is truncated: {state.last_seq - state.messages} of its "
                f"{state.last_seq} messages are missing; restore it from a backup"
            )

    async def verify(self, sequence: int, time: LogTimeNs) -> None:
        """Check that the log still has the message at `sequence`, with the timestamp `time`. Raise LogError if not.

        If `sequence` is 0, nothing is checked.
        """
        if not sequence:
            return
        (entry,) = await self.fetch_next(sequence - 1, sequence)
        if entry.time != time:
            raise LogError(
                f"JetStream stream {self.name} has been replaced: message {sequence} has changed; "
                "restore it from a backup"
            )

    async def find_fold(
        self, accepts: Callable[[PartitionFold], bool] = lambda _: True, after: int = 0, before: int | None = None
    ) -> PartitionFold:
        """Return the partition's state (its fold) from the last index entry for which `accepts` is true.

        `accepts` must be true up to some point in the log, and false after that point. For example, the test `fold.end
        <= position` finds the fold from which to read `position`. Raises HistoryRemovedError if that point is below the
        retention floor. Otherwise, if no index entry qualifies, return the fold at the floor.

        Only the entries between the sequence numbers `after` and `before` are searched. The search starts at the upper
        end, and its cost is logarithmic in the distance that it has to go back.
        """
        floor = await self.fetch_floor()
        if floor.fold.sequence and not accepts(floor.fold):
            raise floor.removed_error()
        best = await self._search_index(accepts, max(after, floor.fold.sequence) + 1, before)
        return best if best is not None and best.sequence >= floor.fold.sequence else copy_fold(floor.fold)

    async def _search_index(
        self, accepts: Callable[[PartitionFold], bool], low: int, high: int | None
    ) -> PartitionFold | None:
        """Search the index entries for the latest fold that satisfies `accepts`. Return None if there is none.

        `low` and `high` are the sequence numbers to search between. If `high` is None, search up to the log's end. Each
        iteration examines the first index entry at or after the sequence number `probe`. If that entry is accepted, the
        search continues above the entry. Otherwise it continues below `probe`.
        """
        best: PartitionFold | None = None
        entry: Msg | None = None
        if high is None:
            entry = next(iter(await self._get(last_by_subj=self._index_subject)), None)
            high = 0 if entry is None else _sequence_of(entry)
        probe, step = high, min(BATCH_MESSAGES, self.reach)
        while low <= high:
            if entry is not None and (fold := await self._decode_entry(entry)) is not None and accepts(fold):
                low = _sequence_of(entry) + 1
                # Compare the folds, because a later entry can hold an older fold if its indexer was slow.
                if best is None or fold.sequence >= best.sequence:
                    best = fold
            else:
                high = probe - 1
            # If an entry has been accepted and the last lookup found no entry, `best` is probably the answer. So look
            # next from `low` instead of bisecting. If that lookup finds nothing either, the whole remaining range is
            # empty, and the search ends.
            is_close = entry is None and best is not None
            probe = low if is_close else max((low + high) // 2, high - step)
            step *= _STEP_FACTOR
            entry = await self._get_entry(probe, high) if low <= high else None
        return best

    async def find_next_fold(self, sequence: int) -> PartitionFold | None:
        """Return the fold of the first index entry at or after `sequence`, or None if it is missing or malformed."""
        entry = await self._get_entry(sequence)
        return None if entry is None else await self._decode_entry(entry)

    async def _get_entry(self, first: int, last: int | None = None) -> Msg | None:
        """Return the first index entry at or after the sequence number `first`, or None if there is none.

        If `last` is given, the search stops after that sequence number. The index subject also carries other messages,
        which are skipped: excerpts, and the parts of split messages.
        """
        while found := await self._get(seq=first, next_by_subj=self._index_subject):
            if last is not None and _sequence_of(found[0]) > last:
                break
            if is_index_entry(found[0].data):
                return found[0]
            first = _sequence_of(found[0]) + 1
        return None

    async def _decode_entry(self, message: Msg) -> PartitionFold | None:
        fold = decode_index_entry(await self._join(message))
        return fold if fold is not None and fold.partition == self.partition else None


def _encode_get(request: dict[str, int | str], divisor: int) -> bytes:
    """Encode a read request. If it asks for a batch, make the batch `divisor` times smaller."""
    if "batch" in request:
        count = max(2, int(request["batch"]) // divisor)
        request = request | {"batch": count, "max_bytes": BATCH_BYTES // divisor}
    return msgspec.json.encode(request)


def _ends_batch(reply: Msg) -> bool:
    return bool(status_of(reply))


def _sequence_of(message: Msg) -> int:
    assert message.headers is not None
    return int(message.headers["Nats-Sequence"])


def parse_time(text: str) -> LogTimeNs:
    """Parse a UTC time in RFC 3339 format, with up to nine decimals."""
    return LogTimeNs(_parse_seconds(text[:19]) + int(text[20:-1].ljust(9, "0")))


@lru_cache(16)
def _parse_seconds(text: str) -> UtcNs:
    return int(datetime.fromisoformat(f"{text}Z").timestamp()) * SECOND_NS
