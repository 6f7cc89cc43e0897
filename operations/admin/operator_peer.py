"""The operator as a peer of the sequencer: its streams have one writer, so of two commands the second waits.

What is published is followed until it is settled and, where a matcher must answer, until the answer is settled too.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from exchange.hosting.process import stream_clients
from exchange.records.codec import decode_fields
from exchange.records.partitions import SESSION
from exchange.records.positions import End, Position, StreamEnd, StreamPosition
from exchange.records.trading import trade_tape
from exchange.streams.levels import SETTLED
from exchange.streams.local.client import StreamClient, StreamClientError
from exchange.streams.local.protocol.block_reader import BlockReader, ReadRun
from exchange.streams.local.stream_writer import ForeignRecordsError, StreamWriter
from gateway.sessions.passwords import claim_passwords
from operations.config.process_plan import OPERATOR, peer_config
from operations.config.venue import Venue
from operations.errors import CheckFailedError, UnreachableError

PATIENCE_S = 10.0
"""How long the operator waits for anybody before saying so."""
_POLL_S = 0.01


class Publication:
    """Reads the partition from before the records on: where they came to stand, and what the matcher said."""

    def __init__(self, writer: StreamWriter, count: int, asks_matcher: bool) -> None:
        self.level = SETTLED
        self.streams: tuple[str, ...] | None = (writer.name, trade_tape.STREAM) if asks_matcher else (writer.name,)
        self.block_reader = BlockReader(writer.partition, None)
        self.reading = False
        self.positions: list[Position] = []
        """Of the settled records, in order."""
        self.answer: tuple[Any, ...] | None = None
        """The fields of the tape record that the first of them caused."""
        self._stream = writer.name
        self._next = writer.next
        self._end = writer.next + count
        self._asks_matcher = asks_matcher

    @property
    def settled(self) -> bool:
        """Whether every record is."""
        return self._next == self._end

    @property
    def done(self) -> bool:
        """Whether everything is settled, and answered where an answer is due."""
        return self.settled and (self.answer is not None or not self._asks_matcher)

    def subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """From here on nothing is missed."""
        self.reading = True

    def cut(self, cut: Position) -> None:
        """Reading began behind what survived; nothing settled was ever cut."""
        self.block_reader = BlockReader(self.block_reader.partition, cut)

    def received(self, run: ReadRun) -> None:
        """Find the records, then the answer behind them."""
        if run.stream == self._stream:
            for offset in range(len(run.payloads)):
                if run.first + offset == self._next < self._end:
                    self.positions.append(Position(run.position + offset))
                    self._next = StreamPosition(self._next + 1)
        elif run.stream == trade_tape.STREAM and self.positions and self.answer is None:
            answers = (fields for fields in map(decode_fields, run.payloads) if fields[1] == self.positions[0])
            self.answer = next(answers, None)

    def level_passed(self, end: End) -> None:
        """How far the partition has come does not matter here."""


class OperatorPeer:
    """Connected as the operator; `open` a stream before publishing to it."""

    def __init__(self, venue: Venue, data_dir: Path) -> None:
        self._venue = venue
        self._clients = stream_clients(peer_config(venue, data_dir, OPERATOR))
        self._writers: dict[tuple[str, str], StreamWriter] = {}

    @property
    def distinct_clients(self) -> list[StreamClient]:
        """One for each sequencer."""
        return list(dict.fromkeys(self._clients.values()))

    async def connect(self) -> None:
        """Connect to every sequencer."""
        for client in self.distinct_clients:
            client.start()
        for client in self.distinct_clients:
            await _until(lambda client=client: client.connected, client)  # type: ignore[misc]

    async def close(self) -> None:
        """Let others write."""
        for client in self.distinct_clients:
            await client.close()

    async def open(self, partition: str, stream: str) -> None:
        """Be the only writer of a stream from here on. UnreachableError when another operator stays it for long."""
        client = self._clients[partition]
        writer = self._writers[partition, stream] = client.writer(partition, stream, None, from_end=True)
        try:
            await _until(lambda: writer.number is not None, client)
        except TimeoutError:
            if not client.connected:
                raise
            why = f"in {PATIENCE_S:g} s another operator's command has not ended, or the sequencer has not answered"
            raise UnreachableError(f"{partition}: {why}; nothing was published") from None

    async def claim_passwords(self, session: str) -> str:
        """Be the only one who gives a session another password; the stream. UnreachableError as above."""
        try:
            async with asyncio.timeout(PATIENCE_S):
                writer = await claim_passwords(self._clients[SESSION], session)
        except TimeoutError:
            raise _unanswered(SESSION) from None
        self._writers[SESSION, writer.name] = writer
        return writer.name

    async def read(self, partition: str, stream: str) -> list[bytes]:
        """Every payload of a stream. UnreachableError when the sequencer does not answer."""
        held: list[bytes] = []
        last = False
        while not last:
            try:
                async with asyncio.timeout(PATIENCE_S):
                    runs, last = await self._clients[partition].read_stream(
                        partition, stream, StreamPosition(len(held))
                    )
            except TimeoutError:
                raise _unanswered(partition) from None
            held += [payload for _, payloads in runs for payload in payloads]
        return held

    def end(self, partition: str, stream: str) -> int:
        """The end of an open stream with what was published."""
        return self._writers[partition, stream].next

    async def publish(
        self, partition: str, stream: str, payloads: Sequence[bytes], asks_matcher: bool = False
    ) -> Publication:
        """Publish records and wait until they are settled; with `asks_matcher`, until the first one is answered.

        CheckFailedError when that takes too long. It says how far they came, so that nobody publishes them twice.
        UnreachableError when the sequencer does not answer before anything was sent.
        """
        client, writer = self._clients[partition], self._writers[partition, stream]
        publication = Publication(writer, len(payloads), asks_matcher)
        if not payloads:
            return publication
        client.subscribe(publication)
        try:
            await _until(lambda: publication.reading, client)
        except TimeoutError:
            raise _unanswered(partition) from None
        try:
            client.stage(writer, list(payloads))
            await _until(lambda: publication.done, client)
        except (TimeoutError, StreamClientError, ForeignRecordsError) as error:
            raise CheckFailedError(self._unfinished(writer, publication, error)) from error
        return publication

    def _unfinished(self, writer: StreamWriter, publication: Publication, error: Exception) -> str:
        partition, tail = writer.partition, f"ordinal tail {self._venue.file} {writer.partition}"
        if publication.settled:
            position = publication.positions[0]
            return (
                f"{partition} position {position}: published, and no matcher has answered in {PATIENCE_S:g} s. It will "
                f"be obeyed when one runs: do not repeat it, but look at {tail} --stream tape --from {position}"
            )
        why = f"not settled in {PATIENCE_S:g} s" if isinstance(error, TimeoutError) else str(error)
        return f"{partition}: published, and {why}. Before repeating it look at {tail} --stream {writer.name}"


@asynccontextmanager
async def operator_peer(venue: Venue, data_dir: Path) -> AsyncIterator[OperatorPeer]:
    """Be the operator for a while. UnreachableError when the sequencer does not answer."""
    peer = OperatorPeer(venue, data_dir)
    try:
        await peer.connect()
        yield peer
    except (ConnectionError, TimeoutError) as error:
        reason = next(iter(peer.distinct_clients)).reason
        raise UnreachableError(f"{data_dir}: the sequencer does not answer ({reason})") from error
    except StreamClientError as error:
        raise CheckFailedError(f"{data_dir}: {error}") from error
    finally:
        await peer.close()


def _unanswered(partition: str) -> UnreachableError:
    text = f"the sequencer has not answered in {PATIENCE_S:g} s; nothing was published there"
    return UnreachableError(f"{partition}: {text}")


async def _until(reached: Callable[[], bool], client: StreamClient) -> None:
    """Wait for what a client is told by its sequencer; raises what the client dies of, or TimeoutError."""
    async with asyncio.timeout(PATIENCE_S):
        while not reached():
            await asyncio.wait((client.failed,), timeout=_POLL_S)
            if client.failed.done():
                client.failed.result()
