"""Reads the snapshots of one copy back from its stream in the state partition."""

from collections.abc import Mapping

from exchange.decoding.checkpoints.stored_snapshot import StoredPart, UnusableSnapshotError, read_contents, read_part
from exchange.records.partitions import STATE
from exchange.records.platform.checkpoints import Checkpoint
from exchange.records.positions import StreamPosition
from exchange.streams.local.client import StreamClient
from exchange.streams.log_error import LogError


class SnapshotReading:
    """Parts that were published together stand together, so what one request brings serves several of them."""

    def __init__(self, client: StreamClient, stream: str) -> None:
        self._client = client
        self._stream = stream
        self._first = 0
        self._payloads: list[bytes] = []

    async def parts_of(self, named: Checkpoint) -> tuple[list[StoredPart], Mapping[str, bytes]]:
        """Where the parts of a checkpoint's snapshot stand, and their compressed bytes, verified.

        Raises UnusableSnapshotError, and as `read_stream` does.
        """
        contents = read_contents(named, await self._records(StreamPosition(named.contents_at), named.contents_pieces))
        return contents, {part.name: read_part(part, await self._records(part.at, part.pieces)) for part in contents}

    async def _records(self, at: StreamPosition, count: int) -> list[bytes]:
        if not self._first <= at < self._first + len(self._payloads):
            self._first, self._payloads = at, []
        while self._first + len(self._payloads) < at + count:
            following = StreamPosition(self._first + len(self._payloads))
            try:
                runs, _ = await self._client.read_stream(STATE, self._stream, following)
            except LogError as error:
                raise UnusableSnapshotError(str(error)) from error
            if not runs or runs[0][0] != following:
                raise UnusableSnapshotError(f"{STATE} {self._stream} has no position {following}")
            for _, payloads in runs:
                self._payloads += payloads
        start = at - self._first
        return self._payloads[start : start + count]
