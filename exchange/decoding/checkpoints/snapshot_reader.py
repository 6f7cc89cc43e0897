"""Reads one replica's checkpoints and snapshots through a stream client."""

from collections.abc import Callable, Container, Mapping
from typing import TypeVar

from ordinal.exchange.decoding.checkpoints.stored_snapshot import (
    StoredPart,
    UnusableSnapshotError,
    decompress_parts,
    read_contents,
    read_part,
)
from ordinal.exchange.decoding.cut import Cut, cut_of
from ordinal.exchange.records.partitions import COMMAND, STATE
from ordinal.exchange.records.platform.checkpoints import (
    CHECKPOINTS_KEPT,
    Checkpoint,
    checkpoint_stream,
    decode_checkpoint,
    snapshot_stream,
)
from ordinal.exchange.records.positions import End, StreamPosition
from ordinal.exchange.streams.api import LogError, ReadGapError, StreamClient
from ordinal.exchange.telemetry.log import Logger, logger
from ordinal.exchange.telemetry.reasons import reason_of

_State = TypeVar("_State")


async def restore_latest_part(
    clients: Mapping[str, StreamClient], kind: str, partition: str, part: str, restore: Callable[[bytes], _State]
) -> tuple[_State | None, Cut]:
    """Pass one part of a decoder's latest usable checkpoint to `restore`. Return its result and the checkpoint's cut.

    If `restore` raises ValueError, the previous checkpoint of either replica is tried. Without a usable one, the result
    is None and the initial cut. Raises ConnectionError if a sequencer is unreachable.
    """
    log = logger()
    checkpoints: list[Checkpoint] = []
    for stream, end in (await clients[COMMAND].state(COMMAND)).stream_ends.items():
        if stream.startswith(checkpoint_stream(kind, partition, "")):
            checkpoints += await read_recent_checkpoints(clients[COMMAND], stream, end, CHECKPOINTS_KEPT, log)
    for checkpoint in sorted(checkpoints, key=lambda checkpoint: -checkpoint.input_end):
        reader = SnapshotReader(clients[STATE], snapshot_stream(kind, partition, checkpoint.tag))
        try:
            _, parts = await reader.read_parts(checkpoint, only=(part,))
            return restore(decompress_parts(parts)[part]), cut_of(checkpoint)
        except ValueError as error:
            log.warning("checkpoint rejected", position=checkpoint.input_end, reason=reason_of(error))
    return None, Cut(End(0), {})


async def read_recent_checkpoints(
    client: StreamClient, name: str, end: int, count: int, log: Logger
) -> list[Checkpoint]:
    """Return the last `count` checkpoints of a replica's stream, oldest first."""
    found: list[Checkpoint] = []
    position = StreamPosition(max(0, end - count))
    while position < end:
        try:
            payloads, _ = await client.read_stream(COMMAND, name, position)
        except LogError as error:
            # This record or an adjacent one is corrupt. Later checkpoints may be intact.
            log.warning("checkpoint rejected", checkpoint=position, reason=reason_of(error))
            position = StreamPosition(position + 1)
            continue
        if not payloads:
            break
        found += [decode_checkpoint(payload) for payload in payloads]
        position = StreamPosition(position + len(payloads))
    return found


class SnapshotReader:
    """A buffered reader. Parts published together are adjacent, so one read often covers several."""

    def __init__(self, client: StreamClient, stream: str) -> None:
        self._client = client
        self._stream = stream
        self._first = 0
        self._payloads: list[bytes] = []

    async def read_parts(
        self, checkpoint: Checkpoint, only: Container[str] | None = None
    ) -> tuple[list[StoredPart], Mapping[str, bytes]]:
        """Return a checkpoint's table of contents and its verified, compressed parts: all, or `only` those named.

        Raises UnusableSnapshotError and the errors of `read_stream`.
        """
        contents = read_contents(
            checkpoint,
            await self._read_records(StreamPosition(checkpoint.contents_position), checkpoint.contents_pieces),
        )
        return contents, {
            part.name: read_part(part, await self._read_records(part.at, part.pieces))
            for part in contents
            if only is None or part.name in only
        }

    async def _read_records(self, at: StreamPosition, count: int) -> list[bytes]:
        if not self._first <= at < self._first + len(self._payloads):
            self._first, self._payloads = at, []
        while self._first + len(self._payloads) < at + count:
            next_position = StreamPosition(self._first + len(self._payloads))
            try:
                payloads, _ = await self._client.read_stream(STATE, self._stream, next_position)
            except (LogError, ReadGapError) as error:
                raise UnusableSnapshotError(str(error)) from error
            if not payloads:
                raise UnusableSnapshotError(f"{STATE} {self._stream} has no position {next_position}")
            self._payloads += payloads
        start = at - self._first
        return self._payloads[start : start + count]
