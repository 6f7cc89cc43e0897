"""The checkpoints of one copy of a decoder: taken while it runs, and found again when it starts.

A candidate cut is taken at an input boundary; its state is encoded by a child and published into the state partition.
Only when everything it names is settled is it named in the command partition (architecture, rule 6), so a checkpoint
never points at what a failure could take back. One candidate at a time: a cut that comes due meanwhile is passed over.
"""

import asyncio
from collections.abc import Awaitable, Callable, Container, Iterable, Mapping, Sequence
from typing import NamedTuple

from exchange.decoding.checkpoints.forked_encoding import ChildFailedError, encode_in_child
from exchange.decoding.checkpoints.snapshot_reader import SnapshotReading
from exchange.decoding.checkpoints.stored_snapshot import (
    EncodedPart,
    StoredPart,
    contents_records,
    digest_of,
    records_of,
)
from exchange.decoding.cut import Cut, cut_of
from exchange.decoding.decoder import Decoder
from exchange.decoding.snapshot import Part
from exchange.decoding.source_digest import SOURCE_DIGEST
from exchange.records.codec import decode, encode
from exchange.records.partitions import COMMAND, STATE
from exchange.records.platform.checkpoints import (
    CHECKPOINTS_KEPT,
    Checkpoint,
    Place,
    checkpoint,
    checkpoint_stream,
    snapshot_stream,
)
from exchange.records.positions import End, StreamEnd, StreamPosition
from exchange.records.record import Destination
from exchange.streams.local.client import StreamClient
from exchange.streams.log_error import LogError
from exchange.telemetry.log import logger
from exchange.telemetry.reasons import reason_of
from exchange.telemetry.status import ProcessStatus

_PORTION_BYTES = 512 * 1024
"""So much of a snapshot is settled before more is published: orders share the disk with it."""
_LOOK_S = 0.02
_WHOLE_EVERY = 64
"""So often lasting parts are written again, or one that never changes would keep all history since it was written."""
_DIGESTS_KEPT = 16

Encode = Callable[[Iterable[Part], Container[str]], Awaitable[Sequence[EncodedPart]]]


class Resumption(NamedTuple):
    """Where to go on from: a cut, and the compressed parts of the state that accounts for it; none as new."""

    cut: Cut
    parts: Mapping[str, bytes]


FROM_START = Resumption(Cut(End(0), {}), {})


class Checkpointer:
    """`latest` is where the copy goes back to when it has read past the end of an epoch."""

    def __init__(
        self, kind: str, partition: str, tag: str, clients: Mapping[str, StreamClient], encode: Encode = encode_in_child
    ) -> None:
        self._copy = (kind, partition, tag)
        self._clients = clients
        self._encode = encode
        self._names = clients[COMMAND].writer(COMMAND, checkpoint_stream(*self._copy), None, from_end=True)
        self._snapshots = clients[STATE].writer(STATE, snapshot_stream(*self._copy), None, from_end=True)
        self._stored: dict[str, StoredPart] = {}
        self._taking: asyncio.Task[None] | None = None
        self._abandoned = 0
        self._digests: dict[int, str] = {}
        self._log = logger(decoder=kind, partition=partition, tag=tag)
        self.latest = FROM_START

    # --- finding one

    async def open(self, version: str, since: End, resume: Callable[[Resumption], None]) -> None:
        """Resume from the latest checkpoint that can be used; where the partition begins when there is none.

        One is rejected when it does not verify, and when `resume` raises ValueError: another version has another format.

        It is this copy's own, so that a replica that is wrong stays alone with it. But where another version ends,
        at `since`, that version's state is needed, and whichever copy came so far has it.

        What the states of this `version` were is told as if the copy had never stopped, for its replica tells the same.
        """
        while True:
            await self._clients[COMMAND].opened(self._names)
            await self._clients[STATE].opened(self._snapshots)
            try:
                await self._find(version, since, resume)
                return
            except ConnectionError as error:
                # What a checkpoint names is settled: the next epoch has it, too.
                self._log.warning("checkpoint not read yet", reason=reason_of(error))

    async def _find(self, version: str, since: End, resume: Callable[[Resumption], None]) -> None:
        own = await self._newest(self._names.name, self._names.next)
        for named in own:
            if named.version == version:
                self._remember(cut_of(named).end, named.digest)
        found = own + await self._newest_of_replicas()
        found.sort(key=lambda named: (min(cut_of(named).end, since), self._is_own(named), cut_of(named).end))
        for named in found[: -1 - CHECKPOINTS_KEPT : -1]:
            try:
                resume(await self._load(named, version))
                return
            except ValueError as error:
                self._log.warning("checkpoint rejected", position=cut_of(named).end, reason=reason_of(error))
        self.latest, self._stored = FROM_START, {}
        resume(FROM_START)

    def _is_own(self, named: Checkpoint) -> bool:
        return named.tag == self._copy[2]

    async def _newest_of_replicas(self) -> list[Checkpoint]:
        *_, streams = await self._clients[COMMAND].state(COMMAND)
        pair = checkpoint_stream(*self._copy[:2], "")
        replicas = [(name, end) for _, name, end, _ in streams if name.startswith(pair) and name != self._names.name]
        return [named for name, end in replicas for named in await self._newest(name, end)]

    async def _newest(self, name: str, end: int) -> list[Checkpoint]:
        """The newest checkpoints of one copy, the latest last."""
        found: list[Checkpoint] = []
        position = StreamPosition(max(0, end - _DIGESTS_KEPT))
        while position < end:
            try:
                runs, _ = await self._clients[COMMAND].read_stream(COMMAND, name, position)
            except LogError as error:
                # The disk has spoiled this one, or what lies beside it: those behind it may be sound.
                self._log.warning("checkpoint rejected", checkpoint=position, reason=reason_of(error))
                position = StreamPosition(position + 1)
                continue
            if not runs:
                break
            found += [Checkpoint(*decode(payload)) for _, payloads in runs for payload in payloads]
            position = StreamPosition(runs[-1][0] + len(runs[-1][1]))
        return found

    async def _load(self, named: Checkpoint, version: str) -> Resumption:
        stream = snapshot_stream(named.decoder, named.partition, named.tag)
        contents, parts = await SnapshotReading(self._clients[STATE], stream).parts_of(named)
        self.latest = Resumption(cut_of(named), parts)
        # What another version has written may be spelled otherwise, and what a replica has written is in its own stream.
        is_known = self._is_own(named) and named.version == version
        self._stored = {part.name: part for part in contents} if is_known else {}
        return self.latest

    # --- taking one

    def take(self, cut: Cut, decoder: Decoder) -> None:
        """A candidate: the decoder stands at `cut` now. Passed over while another one is under way."""
        if self._taking is not None:
            return
        known = self._stored if self._names.next % _WHOLE_EVERY else {}
        encoding = self._encode(decoder.snapshot(), known)
        self._taking = asyncio.get_running_loop().create_task(self._publish(cut, decoder.version, encoding))
        self._taking.add_done_callback(self._ended)

    def _ended(self, taking: asyncio.Task[None]) -> None:
        """What nobody expected ends the process: a copy that takes no more checkpoints would restart ever slower."""
        error = None if taking.cancelled() else taking.exception()
        if isinstance(error, Exception):
            self._clients[STATE].fail(error)

    async def finish(self, cut: Cut, decoder: Decoder) -> None:
        """Take a last one at `cut`, behind one that is under way; over when it is named or has failed."""
        abandoned = self._abandoned
        await self._idle()
        if abandoned == self._abandoned and cut.end > self.latest.cut.end:
            self.take(cut, decoder)
            await self._idle()

    async def _idle(self) -> None:
        while self._taking is not None and not self._taking.done():
            await asyncio.wait((self._taking,))

    def abandon(self) -> None:
        """The decoder goes back: a cut of what did not survive must never be named (architecture, epochs)."""
        self._abandoned += 1
        if self._taking is not None:
            self._taking.cancel()
            self._taking = None

    async def _publish(self, cut: Cut, version: str, encoding: Awaitable[Sequence[EncodedPart]]) -> None:
        try:
            parts = await encoding
            stored = [await self._store(part) for part in parts]
            contents = contents_records(stored)
            contents_at = self._snapshots.next
            self._clients[STATE].stage(self._snapshots, contents)
            await self._clients[STATE].settled(self._snapshots)
            places = await self._settled_places(cut)
        except (ChildFailedError, ConnectionError) as error:
            self._log.warning("checkpoint not taken", position=cut.end, reason=reason_of(error))
        else:
            digest = digest_of(stored)
            parts_from = min(part.at for part in stored)
            named = checkpoint(
                *self._copy, version, SOURCE_DIGEST, places, parts_from, contents_at, len(contents), digest
            )
            self._clients[COMMAND].stage(self._names, [encode(named)])
            held = self.latest.parts
            data = {part.name: held[part.name] if part.data is None else part.data for part in parts}
            self.latest = Resumption(cut, data)
            self._stored = {part.name: part for part in stored}
            self._remember(cut.end, digest)
        self._taking = None

    async def _store(self, part: EncodedPart) -> StoredPart:
        """Publish a part unless it stands in the stream; wait when much is not settled yet."""
        if part.data is None:
            return self._stored[part.name]
        at, records = self._snapshots.next, records_of(part.name, part.data)
        self._clients[STATE].stage(self._snapshots, records)
        if self._snapshots.retained_bytes > _PORTION_BYTES:
            await self._clients[STATE].settled(self._snapshots)
        return StoredPart(part.name, part.digest, at, len(records))

    async def _settled_places(self, cut: Cut) -> list[Place]:
        """The cut on both axes, once all of it is settled: the input, then each output."""
        streams: dict[str, list[str]] = {self._copy[1]: []}
        for partition, stream in cut.emitted:
            streams.setdefault(partition, []).append(stream)
        places = {}
        for partition, names in streams.items():
            least = cut.end if partition == self._copy[1] else End(0)
            ends = {(partition, name): StreamEnd(cut.emitted[partition, name]) for name in names}
            settled = await self._settled_end(partition, least, ends)
            places[partition] = settled
        outputs = [Place(*destination, end, places[destination[0]]) for destination, end in cut.emitted.items()]
        return [Place(self._copy[1], None, cut.end, cut.end), *outputs]

    async def _settled_end(self, partition: str, least: End, ends: Mapping[Destination, StreamEnd]) -> End:
        """An end of the partition, from `least` on, that is settled and has all of `ends` below it."""
        names = tuple(stream for _, stream in ends)
        while True:
            _, settled, _, streams = await self._clients[partition].state(partition, names)
            reached = {(partition, name): end for _, name, _, end in streams}
            if settled >= least and all(reached.get(stream, 0) >= end for stream, end in ends.items()):
                return settled
            await asyncio.sleep(_LOOK_S)

    def _remember(self, end: End, digest: bytes) -> None:
        self._digests[end] = digest.hex()
        if len(self._digests) > _DIGESTS_KEPT:
            del self._digests[next(iter(self._digests))]

    def status(self) -> ProcessStatus:
        """The end of the latest checkpoint, and the digests of the newest states by the end they account for."""
        return {"checkpoint": self.latest.cut.end, "digests": list(self._digests.items())}
