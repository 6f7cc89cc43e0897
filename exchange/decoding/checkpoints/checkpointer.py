"""Writes the checkpoints of one decoder replica and loads them at start-up.

A candidate cut is taken at an input boundary. A child process encodes the snapshot, which is published to the state
partition. The checkpoint record goes to the command partition only when everything it references is settled
(architecture, rule 6), so it never references data that a failure could lose. Only one checkpoint is in progress at a
time; a cut that falls due meanwhile is skipped.
"""

import asyncio
from collections.abc import Awaitable, Callable, Container, Iterable, Mapping, Sequence
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from ordinal import exchange
from ordinal.api.tasks import spawn, start_awaited
from ordinal.exchange.decoding.checkpoints.forked_encoding import ChildFailedError
from ordinal.exchange.decoding.checkpoints.restore import SnapshotReader, read_recent_checkpoints
from ordinal.exchange.decoding.checkpoints.stored_snapshot import (
    EncodedPart,
    StoredPart,
    contents_records,
    digest_of,
    encode_part,
    split_into_records,
)
from ordinal.exchange.decoding.decoder import Decoder, Part
from ordinal.exchange.decoding.runner import Cut, cut_of
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.partitions import COMMAND, STATE
from ordinal.exchange.records.platform.checkpoints import (
    CHECKPOINTS_KEPT,
    Checkpoint,
    OutputEnd,
    checkpoint_stream,
    snapshot_stream,
)
from ordinal.exchange.records.positions import Destination, End, StreamEnd
from ordinal.exchange.streams.api import StreamClient
from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.telemetry.reasons import reason_of
from ordinal.exchange.telemetry.status import CheckpointStatus

_MAX_UNSETTLED_BYTES = 512 * 1024
"""Publishing waits when more snapshot bytes than this are unsettled, because orders share the disk."""
_POLL_INTERVAL_S = 0.02
_MAX_REUSE = 64
"""The most checkpoints that share an immutable part. Until it is written again, it pins all later history."""
_MIN_SHARED_BYTES = 2_048
"""Any other part is shared in the same way while it is unchanged, unless it is too small to be worth that."""
_REPORTED_FAILURES = 3
"""This many failed checkpoints in a row degrade health. The next checkpoint makes up for a single one."""
_DIGESTS_KEPT = 16

Encode = Callable[[Iterable[Part], Container[str]], Awaitable[Sequence[EncodedPart]]]


def encode_in_process(parts: Iterable[Part], known: Container[str]) -> "asyncio.Future[list[EncodedPart]]":
    """Encode like `encode_in_child`, but in this process, for a state so small that a fork would be slower."""
    encoded: asyncio.Future[list[EncodedPart]] = asyncio.get_running_loop().create_future()
    encoded.set_result([encode_part(part, known) for part in parts])
    return encoded


def digest_sources(root: Path) -> str:
    """Return the SHA-256, in hex, of the relative paths and contents of all Python files under `root`."""
    digest = sha256()
    for path in sorted(root.rglob("[!.]*.py")):  # editors leave hidden lock files that cannot be read
        source = path.read_bytes()
        digest.update(f"{path.relative_to(root).as_posix()} {len(source)}\n".encode())
        digest.update(source)
    return digest.hexdigest()


SOURCE_DIGEST = digest_sources(Path(exchange.__file__).parent)
"""The digest of the installed source code, recorded in activations and checkpoints as provenance only.

It is computed on import, because an upgrade may replace the files while the process runs.
"""


class ResumePoint(NamedTuple):
    """A cut and the compressed snapshot parts at that cut. No parts means the initial state."""

    cut: Cut
    parts: Mapping[str, bytes]


FROM_START = ResumePoint(Cut(End(0), {}), {})


class Checkpointer:
    """One replica's checkpoints. The replica rewinds to `latest` if it has read past the end of an epoch.

    At most `max_reuse` consecutive checkpoints share an unchanged part. The next one writes a full snapshot.
    """

    def __init__(
        self,
        kind: str,
        partition: str,
        tag: str,
        clients: Mapping[str, StreamClient],
        max_reuse: int,
        encode: Encode,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._on_failure = on_failure
        self._replica = (kind, partition, tag)
        self._clients = clients
        self._encode = encode
        self._checkpoints = clients[COMMAND].publication(
            COMMAND, checkpoint_stream(*self._replica), None, from_end=True
        )
        self._snapshots = clients[STATE].publication(STATE, snapshot_stream(*self._replica), None, from_end=True)
        self._stored: dict[str, StoredPart] = {}
        self._resumed_outputs: Sequence[OutputEnd] = ()
        self._task: asyncio.Task[None] | None = None
        self._abandoned = 0
        self._child_failures = 0
        self._failures_in_a_row = 0
        self._last_failure = ""
        self._full_snapshot_every = max(1, min(max_reuse, _MAX_REUSE))
        self._digests: dict[int, str] = {}
        self._log = logger(decoder=kind, partition=partition, tag=tag)
        self.latest = FROM_START

    # --- loading

    async def open(self, version: str, since: End, resume: Callable[[ResumePoint], None]) -> None:
        """Resume from the latest usable checkpoint, or from the start of the partition if there is none.

        A checkpoint is rejected if it fails verification or `resume` raises ValueError (another version's format). The
        replica prefers its own checkpoints, so that a faulty replica's state does not spread. The exception is a
        version change at `since`: the previous version's final state is taken from whichever replica reached it.

        The digests of this `version`'s earlier checkpoints are reloaded, for comparison with the other replica.
        """
        while True:
            await self._checkpoints.wait_open()
            await self._snapshots.wait_open()
            try:
                await self._resume_from_best(version, since, resume)
                return
            except ConnectionError as error:
                # A checkpoint references only settled records, so the next epoch has them too.
                self._log.warning("checkpoint read failed, retrying", reason=reason_of(error))

    async def _resume_from_best(self, version: str, since: End, resume: Callable[[ResumePoint], None]) -> None:
        own = await self._read_recent(self._checkpoints.name, self._checkpoints.next)
        for record in own:
            if record.version == version:
                self._record_digest(cut_of(record).end, record.digest)
        found = own + await self._read_recent_of_other_replicas()
        found.sort(key=lambda record: (min(cut_of(record).end, since), self._is_own(record), cut_of(record).end))
        for record in found[: -1 - CHECKPOINTS_KEPT : -1]:
            try:
                resume(await self._load(record, version))
                return
            except ValueError as error:
                self._log.warning("checkpoint rejected", position=cut_of(record).end, reason=reason_of(error))
        self.latest, self._stored = FROM_START, {}
        resume(FROM_START)

    def _is_own(self, record: Checkpoint) -> bool:
        return record.tag == self._replica[2]

    async def _read_recent_of_other_replicas(self) -> list[Checkpoint]:
        state = await self._clients[COMMAND].state(COMMAND)
        pair = checkpoint_stream(*self._replica[:2], "")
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
        self.latest = ResumePoint(cut_of(record), parts)
        self._resumed_outputs = record.outputs
        # Reuse only our own parts: another version may encode differently, and another replica has its own stream.
        is_reusable = self._is_own(record) and record.version == version
        self._stored = {part.name: part for part in contents} if is_reusable else {}
        return self.latest

    # --- writing

    def take(self, cut: Cut, decoder: Decoder) -> None:
        """Start a checkpoint of the decoder, which is now at `cut`. Do nothing if one is in progress."""
        if self._task is not None:
            return
        is_full = self._checkpoints.next % self._full_snapshot_every == 0
        encoding = start_awaited(self._encode(decoder.snapshot(), {} if is_full else self._stored))
        # An unexpected error fails the replica: without new checkpoints, restarts would keep getting slower.
        self._task = spawn(self._publish(cut, decoder.version, encoding, is_full), self._on_failure)
        self._task.add_done_callback(lambda _: encoding.cancel())  # the task may be cancelled before it starts

    async def finish(self, cut: Cut, decoder: Decoder) -> None:
        """Take a final checkpoint at `cut`, after any in progress. Return once it is published or has failed.

        If its child process fails, one more is started, because no later checkpoint will make up for it.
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
        """Cancel the checkpoint in progress on a rewind: its cut may include lost records (architecture, epochs)."""
        self._abandoned += 1
        if self._task is not None:
            self._task.cancel()
            self._task = None

    async def _publish(self, cut: Cut, version: str, encoding: Awaitable[Sequence[EncodedPart]], is_full: bool) -> None:
        try:
            parts = await encoding
            stored = [await self._store(part, is_full) for part in parts]
            contents = contents_records(stored)
            contents_position = self._snapshots.next
            self._snapshots.stage(contents)
            await self._snapshots.wait_settled()
            outputs = await self._settled_outputs(cut)
        except (ChildFailedError, ConnectionError) as error:
            if isinstance(error, ChildFailedError):
                self._child_failures += 1
            self._failures_in_a_row += 1
            self._last_failure = reason_of(error)
            self._log.warning("checkpoint failed", position=cut.end, reason=self._last_failure)
        else:
            self._failures_in_a_row = 0
            digest = digest_of(stored)
            first_part_position = min(part.at for part in stored)
            record = Checkpoint(
                *self._replica,
                version,
                SOURCE_DIGEST,
                cut.end,
                outputs,
                first_part_position,
                contents_position,
                len(contents),
                digest,
            )
            self._checkpoints.stage([encode(record)])
            previous = self.latest.parts
            data = {part.name: previous[part.name] if part.data is None else part.data for part in parts}
            self.latest = ResumePoint(cut, data)
            self._stored = {part.name: part for part in stored}
            self._record_digest(cut.end, digest)
        self._task = None

    async def _store(self, part: EncodedPart, is_full: bool) -> StoredPart:
        """Publish a part unless it is already in the stream. Wait if too many bytes are unsettled."""
        if part.data is None:
            return self._stored[part.name]
        earlier = None if is_full else self._stored.get(part.name)
        if earlier is not None and earlier.digest == part.digest and len(part.data) >= _MIN_SHARED_BYTES:
            return earlier
        at, records = self._snapshots.next, split_into_records(part.name, part.data)
        self._snapshots.stage(records)
        if self._snapshots.retained_bytes > _MAX_UNSETTLED_BYTES:
            await self._snapshots.wait_settled()
        return StoredPart(part.name, part.digest, at, len(records))

    async def _settled_outputs(self, cut: Cut) -> list[OutputEnd]:
        """Wait until the cut's input and outputs are settled. Return the ends of each output."""
        # An output that has not grown since the start is settled, and a config change may have revoked access to it.
        known = {(entry.partition, entry.stream, entry.stream_end): entry for entry in self._resumed_outputs}
        streams: dict[str, list[str]] = {self._replica[1]: []}
        for (partition, stream), end in cut.emitted.items():
            if (partition, stream, end) not in known:
                streams.setdefault(partition, []).append(stream)
        settled_ends = {}
        for partition, names in streams.items():
            minimum = cut.end if partition == self._replica[1] else End(0)
            ends = {(partition, name): StreamEnd(cut.emitted[partition, name]) for name in names}
            settled = await self._settled_end(partition, minimum, ends)
            settled_ends[partition] = settled
        return [
            known.get((*destination, end)) or OutputEnd(*destination, end, settled_ends[destination[0]])
            for destination, end in cut.emitted.items()
        ]

    async def _settled_end(self, partition: str, minimum: End, ends: Mapping[Destination, StreamEnd]) -> End:
        """Wait for a settled partition end that is at least `minimum` and covers all the stream `ends`. Return it."""
        names = tuple(stream for _, stream in ends)
        while True:
            state = await self._clients[partition].state(partition, names)
            reached = state.settled_stream_ends
            if state.settled >= minimum and all(reached.get(name, 0) >= end for (_, name), end in ends.items()):
                return state.settled
            await asyncio.sleep(_POLL_INTERVAL_S)

    def _record_digest(self, end: End, digest: bytes) -> None:
        self._digests[end] = digest.hex()
        if len(self._digests) > _DIGESTS_KEPT:
            del self._digests[next(iter(self._digests))]

    def status(self, longest_pause_ns: int) -> CheckpointStatus:
        """Return the checkpoint status, with the longest pause that the driver has measured."""
        failure = self._last_failure if self._failures_in_a_row >= _REPORTED_FAILURES else ""
        return CheckpointStatus(
            self.latest.cut.end, dict(self._digests), longest_pause_ns, self._child_failures, failure
        )
