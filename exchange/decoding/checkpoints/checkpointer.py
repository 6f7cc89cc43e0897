"""Writes the checkpoints of one decoder replica and loads them at start-up.

A checkpoint is written in three steps:

1. The replica takes a cut between two input records.
2. The snapshot is encoded and published to the state partition. Kinds of decoder with a large state encode it in a
   child process.
3. Once the snapshot and the cut are durable, the checkpoint record goes to the command partition.

A checkpoint therefore never refers to data that a crash could lose (architecture, rule 6). Only one is in progress at a
time, and a cut that falls due meanwhile is skipped.

A replica can run without checkpoints, so a failure never stops it. Lasting failures degrade health, because restarts
get slower and retention waits.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from hashlib import sha256
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import exchange
from exchange.decoding.checkpoints.compression import Compressed
from exchange.decoding.checkpoints.forked_encoding import ChildFailedError
from exchange.decoding.checkpoints.restore import SnapshotReader, read_recent_checkpoints
from exchange.decoding.checkpoints.stored_snapshot import (
    EncodedPart,
    Reusable,
    StoredPart,
    build_outputs_part,
    contents_records,
    digest_of,
    encode_part,
    read_cut,
    split_into_records,
)
from exchange.decoding.decoder import Decoder, Part
from exchange.decoding.runner import Cut
from exchange.records.codec import encode
from exchange.records.partitions import COMMAND, STATE
from exchange.records.platform.checkpoints import (
    CHECKPOINTS_KEPT,
    LISTED_OUTPUTS,
    Checkpoint,
    OutputEnd,
    checkpoint_stream,
    snapshot_stream,
)
from exchange.records.positions import End
from exchange.runtime.files import find_in_tree
from exchange.runtime.reasons import kind_and_reason, reason_of
from exchange.runtime.tasks import log_failure, spawn, start_awaited
from exchange.runtime.times import MonotonicSeconds
from exchange.streams.api import StreamClient, retry_until_connected
from exchange.telemetry.failure_streak import FailureStreak
from exchange.telemetry.log import logger
from exchange.telemetry.status import CheckpointStatus

_MAX_BYTES_NOT_DURABLE = 512 * 1024
"""The most snapshot bytes that may be waiting for a sync before publishing pauses.

Orders are synced to the same disk, so a large burst of snapshot data would delay them.
"""
_POLL_INTERVAL_S = 0.02
_RETRY_S = 0.25
_MAX_REUSE = 64
"""The most consecutive checkpoints that may share one stored copy of a snapshot part.

While a copy is in use, retention cannot remove it, or anything written after it. This limit bounds that delay.
"""
_STREAMS_PER_REQUEST = 256
"""The most streams whose ends one request asks for. A request for all members' streams would stall the sequencer."""
_OVERDUE_S = 300
"""The seconds after which an unfinished checkpoint degrades health. No other checkpoint can start meanwhile."""
_DIGESTS_KEPT = 16

Encode = Callable[[Iterable[Part], Reusable], Awaitable[Sequence[EncodedPart]]]


def encode_in_process(parts: Iterable[Part], reusable: Reusable) -> asyncio.Future[list[EncodedPart]]:
    """Encode like `encode_in_child`, but in this process, for a state so small that a fork would be slower."""
    encoded: asyncio.Future[list[EncodedPart]] = asyncio.get_running_loop().create_future()
    encoded.set_result([encode_part(part, reusable) for part in parts])
    return encoded


def digest_sources(root: Path) -> str:
    """Return the SHA-256, in hex, of the relative paths and contents of all Python files under `root`."""
    digest = sha256()
    for path in find_in_tree(root, "[!.]*.py"):  # editors leave hidden lock files that cannot be read
        source = path.read_bytes()
        digest.update(f"{path.relative_to(root).as_posix()} {len(source)}\n".encode())
        digest.update(source)
    return digest.hexdigest()


SOURCE_DIGEST = digest_sources(Path(exchange.__file__).parent)
"""The digest of the installed source code. Activations and checkpoints record it, for information only.

It is computed on import, because an upgrade may replace the files while the process runs.
"""


class ResumePoint(NamedTuple):
    """A cut and the compressed snapshot parts at that cut. No parts means the initial state."""

    cut: Cut
    parts: Mapping[str, Compressed]


FROM_START = ResumePoint(Cut(End(0), {}), {})


class Checkpointer:
    """One replica's checkpoints. The replica rewinds to `latest` if a sequencer crash loses input that it has read.

    At most `max_reuse` consecutive checkpoints share an unchanged part. The next checkpoint writes a full snapshot.
    """

    def __init__(
        self,
        kind: str,
        partition: str,
        tag: str,
        clients: Mapping[str, StreamClient],
        max_reuse: int,
        encode: Encode,
    ) -> None:
        self._kind = kind
        self._partition = partition
        self._tag = tag
        self._clients = clients
        self._encode = encode
        self._checkpoints = clients[COMMAND].publication(
            COMMAND, checkpoint_stream(kind, partition, tag), None, from_end=True
        )
        self._snapshots = clients[STATE].publication(STATE, snapshot_stream(kind, partition, tag), None, from_end=True)
        self._stored: dict[str, StoredPart] = {}
        self._partition_ends: dict[str, int] = {}
        """By output partition: a durable end that includes all the output of the checkpoint `latest`."""
        self._started_at: MonotonicSeconds = 0.0
        self._task: asyncio.Task[None] | None = None
        self._abandoned = 0
        self._child_failures = 0
        self._failures = FailureStreak()
        self._full_snapshot_every = max(1, min(max_reuse, _MAX_REUSE))
        self._digests: dict[int, str] = {}
        self._log = logger(decoder=kind, partition=partition, tag=tag)
        self.latest = FROM_START

    # --- loading

    async def open(self, version: str, since: End, resume: Callable[[ResumePoint], None]) -> None:
        """Resume from the latest usable checkpoint, or from the start of the partition if there is none.

        A checkpoint is unusable if it fails verification, or if `resume` raises ValueError because the snapshot has
        another version's format.

        The replica prefers its own checkpoints, so that the state of a faulty replica does not spread. The exception is
        a change of version. `since` is the input position at which this `version` took over. If only the other replica
        has a checkpoint that reaches `since`, this replica uses that checkpoint, because it must continue from the
        previous version's final state.

        The digests of this version's earlier checkpoints are reloaded too, for comparison with the other replica.
        """
        while True:
            await self._checkpoints.wait_open()
            await self._snapshots.wait_open()
            try:
                await self._resume_from_best(version, since, resume)
                return
            except ConnectionError as error:
                # A retry is safe. A checkpoint refers only to durable records, which survive a restart of the
                # sequencer.
                self._log.warning("checkpoint read failed, retrying", reason=reason_of(error))
                # Pause before the retry. On JetStream the read fails without waiting, so this loop would otherwise
                # block the event loop.
                await asyncio.sleep(_RETRY_S)

    async def _resume_from_best(self, version: str, since: End, resume: Callable[[ResumePoint], None]) -> None:
        own = await self._read_recent(self._checkpoints.name, self._checkpoints.next)
        for record in own:
            if record.version == version:
                self._record_digest(record.input_end, record.digest)
        found = own + await self._read_recent_of_other_replicas()
        found.sort(key=lambda record: (min(record.input_end, since), self._is_own(record), record.input_end))
        # Limit the attempts per replica, and not in total, so that the other replica's checkpoints are tried too. One
        # replica's checkpoints share parts, so a single damaged record can make all of them unusable.
        tried = Counter[str]()
        for record in reversed(found):
            if tried[record.tag] == CHECKPOINTS_KEPT:
                continue
            tried[record.tag] += 1
            try:
                resume(await self._load(record, version))
                return
            except ValueError as error:
                self._log.warning("checkpoint rejected", position=record.input_end, reason=reason_of(error))
        self.latest, self._stored = FROM_START, {}
        resume(FROM_START)

    def _is_own(self, record: Checkpoint) -> bool:
        return record.tag == self._tag

    async def _read_recent_of_other_replicas(self) -> list[Checkpoint]:
        state = await self._clients[COMMAND].state(COMMAND)
        pair = checkpoint_stream(self._kind, self._partition, "")
        replicas = [
            (name, end)
            for name, end in state.stream_ends.items()
            if name.startswith(pair) and name != self._checkpoints.name
        ]
        return [record for name, end in replicas for record in await self._read_recent(name, end)]

    async def _read_recent(self, name: str, end: int) -> list[Checkpoint]:
        return await read_recent_checkpoints(self._clients[COMMAND], name, end, _DIGESTS_KEPT, self._log)

    async def _load(self, record: Checkpoint, version: str) -> ResumePoint:
        stream = snapshot_stream(record.decoder, record.partition, record.tag)
        contents, parts = await SnapshotReader(self._clients[STATE], stream).read_parts(record)
        self.latest = ResumePoint(read_cut(record, parts), parts)
        for output in record.outputs:
            self._partition_ends[output.partition] = max(
                output.partition_end, self._partition_ends.get(output.partition, 0)
            )
        # Later checkpoints may reuse the loaded parts only if this replica and this version wrote them. Another version
        # may encode a part differently, and the other replica's parts are in another snapshot stream.
        is_reusable = self._is_own(record) and record.version == version
        self._stored = {part.name: part for part in contents} if is_reusable else {}
        return self.latest

    # --- writing

    def take(self, cut: Cut, decoder: Decoder) -> None:
        """Start a checkpoint of the decoder, which is now at `cut`. Do nothing if one is in progress."""
        if self._task is not None:
            return
        is_full = self._checkpoints.next % self._full_snapshot_every == 0
        reusable = Reusable({} if is_full else self._stored, self.latest.parts)
        try:
            encoding = start_awaited(self._encode(decoder.snapshot(), reusable))
        except Exception as error:
            self._note_failure(cut, error)
            return
        self._started_at = asyncio.get_running_loop().time()
        self._task = spawn(self._complete(cut, decoder.version, encoding, reusable), log_failure)
        # Cancel the encoding when the task ends. A task that is cancelled before it starts never awaits the encoding,
        # which would then keep running.
        self._task.add_done_callback(lambda _: encoding.cancel())

    async def finish(self, cut: Cut, decoder: Decoder) -> None:
        """Take a final checkpoint at `cut`, and return once it is published or has failed.

        First wait for any checkpoint in progress. Take none if `latest` then already reaches `cut`, or if `abandon` was
        called meanwhile. If the child process fails, retry once, because there will be no later checkpoint.
        """
        abandoned = self._abandoned
        await self._wait_until_idle()
        for _ in range(2):
            failures = self._child_failures
            if abandoned == self._abandoned and cut.end > self.latest.cut.end:
                self.take(cut, decoder)
                await self._wait_until_idle()
            if failures == self._child_failures:
                return

    async def _wait_until_idle(self) -> None:
        while self._task is not None and not self._task.done():
            await asyncio.wait((self._task,))

    def abandon(self) -> None:
        """Cancel the checkpoint in progress.

        A rewind must do this, because the checkpoint may cover input that a crash has lost (architecture, epochs).
        """
        self._abandoned += 1
        if self._task is not None:
            self._task.cancel()
            self._task = None

    async def _complete(
        self, cut: Cut, version: str, encoding: Awaitable[Sequence[EncodedPart]], reusable: Reusable
    ) -> None:
        try:
            await self._publish(cut, version, await encoding, reusable)
        except Exception as error:
            self._note_failure(cut, error)
        else:
            self._failures.clear()
        self._task = None

    def _note_failure(self, cut: Cut, error: Exception) -> None:
        if isinstance(error, ChildFailedError):
            self._child_failures += 1
        if isinstance(error, ChildFailedError | ConnectionError):
            self._failures.add(reason_of(error))
            self._log.warning("checkpoint failed", position=cut.end, reason=self._failures.reason)
        else:
            # An unexpected error will probably recur at the next checkpoint, so have health report it at once.
            self._failures.add(kind_and_reason(error), is_lasting=True)
            self._log.error("checkpoint failed", position=cut.end, reason=self._failures.reason, exc_info=error)

    async def _publish(self, cut: Cut, version: str, parts: Sequence[EncodedPart], reusable: Reusable) -> None:
        if unlisted := dict(islice(cut.emitted.items(), LISTED_OUTPUTS, None)):
            parts = [*parts, encode_part(build_outputs_part(unlisted), reusable)]
        stored: dict[str, StoredPart] = {}
        data: dict[str, Compressed] = {}
        for part in parts:
            stored[part.name], data[part.name] = await self._store(part, reusable)
        contents = contents_records(list(stored.values()))
        contents_position = self._snapshots.next
        self._snapshots.stage(contents)
        await self._snapshots.wait_until_durable()
        await self._wait_until_durable(cut)
        outputs = [
            OutputEnd(partition, stream, end, self._partition_ends[partition])
            for (partition, stream), end in islice(cut.emitted.items(), LISTED_OUTPUTS)
        ]
        digest = digest_of(stored.values())
        first_part_position = min(part.at for part in stored.values())
        record = Checkpoint(
            decoder=self._kind,
            partition=self._partition,
            tag=self._tag,
            version=version,
            source_digest=SOURCE_DIGEST,
            input_end=cut.end,
            outputs=outputs,
            first_part_position=first_part_position,
            contents_position=contents_position,
            contents_pieces=len(contents),
            digest=digest,
        )
        self._checkpoints.stage([encode(record)])
        self.latest, self._stored = ResumePoint(cut, data), stored
        self._record_digest(cut.end, digest)

    async def _store(self, part: EncodedPart, reusable: Reusable) -> tuple[StoredPart, Compressed]:
        """Publish a part or its changes, unless it is already stored. Pause if too many bytes are not yet durable."""
        if part.data is None:
            return reusable.stored[part.name], reusable.data[part.name]
        at, records = self._snapshots.next, split_into_records(part.name, part.data)
        self._snapshots.stage(records)
        if self._snapshots.retained_bytes > _MAX_BYTES_NOT_DURABLE:
            await self._snapshots.wait_until_durable()
        if not part.is_changes:
            return StoredPart(part.name, part.digest, at, len(records)), Compressed(part.data)
        base = reusable.stored[part.name]
        changes_bytes = base.changes_bytes + len(part.data)
        stored = StoredPart(part.name, part.digest, base.at, base.pieces, at, len(records), changes_bytes)
        return stored, Compressed(reusable.data[part.name].base, part.data)

    async def _wait_until_durable(self, cut: Cut) -> None:
        """Wait until the cut's input and outputs are durable, and note the ends of the output partitions."""
        await self._durable_end(self._partition, cut.end, {})
        # Ask only about the streams that have grown since the last checkpoint. The other streams are already durable.
        # Asking about them could even fail, because a config change may have revoked this replica's access.
        grown: dict[str, list[tuple[str, int]]] = {}
        for (partition, stream), end in cut.emitted.items():
            if end != self.latest.cut.emitted.get((partition, stream)):
                grown.setdefault(partition, []).append((stream, end))
        for partition, ends in grown.items():
            for first in range(0, len(ends), _STREAMS_PER_REQUEST):
                some = dict(ends[first : first + _STREAMS_PER_REQUEST])
                self._partition_ends[partition] = await self._durable_end(partition, End(0), some)

    async def _durable_end(self, partition: str, minimum: End, ends: Mapping[str, int]) -> End:
        """Wait until a partition is durable up to `minimum`, and its streams up to `ends`. Return its durable end."""
        while True:
            # Retry a request that times out or loses its connection. With many members, a checkpoint makes dozens of
            # these requests, and one failure must not waste the whole snapshot.
            state = await retry_until_connected(partial(self._clients[partition].state, partition, tuple(ends)))
            reached = state.durable_stream_ends
            if state.durable >= minimum and all(reached.get(name, 0) >= end for name, end in ends.items()):
                return state.durable
            await asyncio.sleep(_POLL_INTERVAL_S)

    def _record_digest(self, end: int, digest: bytes) -> None:
        self._digests[end] = digest.hex()
        if len(self._digests) > _DIGESTS_KEPT:
            del self._digests[next(iter(self._digests))]

    def status(self, longest_pause_ns: int) -> CheckpointStatus:
        """Return the checkpoint status, with the longest pause that the driver has measured."""
        failure = self._failures.lasting_reason
        if self._task is not None and self._task.get_loop().time() - self._started_at > _OVERDUE_S:
            failure = f"the latest has not been stored after {_OVERDUE_S} s"
        return CheckpointStatus(
            self.latest.cut.end, dict(self._digests), longest_pause_ns, self._child_failures, failure
        )
