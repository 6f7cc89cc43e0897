"""The operator's connection to the sequencers.

Operator streams have a single writer, so concurrent commands are serialized. Publishing waits until the records are
durable and, for a matcher command, until the matcher's response is durable too.

A token can be revoked while its command waits for a lock, a query or a stream. The peer therefore checks the authority
of a command just before it sends the first record. The remaining records follow in any case, because half a command,
such as a decoder that is suspended but not activated, could stop the venue (decision 251).
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from pathlib import Path

from exchange.hosting.engine import select_engine
from exchange.hosting.status_client import StatusClient, open_status_client
from exchange.records.positions import End, Epoch, Position, StreamEnd, StreamPosition
from exchange.records.trading import trade_tape
from exchange.records.trading.operator_commands import is_command_stream
from exchange.records.trading.trade_tape import CancelReason
from exchange.runtime.reasons import reason_of
from exchange.runtime.remedies import format_command
from exchange.runtime.tasks import limit_time
from exchange.runtime.times import MILLISECOND_NS, LogTimeNs
from exchange.streams.api import (
    DURABLE,
    NEXT_TOKEN,
    ClaimRejectedError,
    ClaimRejectReason,
    ForeignRecordsError,
    PartitionState,
    Publication,
    ReadRun,
    StreamBatch,
    StreamClient,
    StreamClientError,
    retry_until_connected,
)
from ordinal.config.process_plan import OPERATOR, peer_config
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, UnreachableError
from ordinal.history.venue_log import name_venue

TIMEOUT_S = 10.0
"""The timeout for a step of an operator command that makes no progress.

Within this time, the step also waits for a reconnection or a leader election.
"""
_POLL_S = 0.01
_STATUS_POLL_S = 0.02
_FIRST_POLL_S = 0.001
"""The first interval between polls, which then doubles. It is short: a local sequencer usually needs only one fsync."""
_PATIENCE_S = 0.5
"""How long a command waits for a stream that is in use before it tries a spare one."""
_BATCH_RECORDS = 64
"""The number of records that are published at a time, so that orders can pass between the batches."""


def _is_response(record: trade_tape.TapePayload) -> bool:
    """Return whether a tape record that a command has caused is the matcher's response to that command.

    Two kinds of record can come before the response: the cancels of a kill switch, and the acceptance of a parked order
    that the command then cancels.
    """
    if isinstance(record, trade_tape.OrderAccepted):
        return False
    return not (isinstance(record, trade_tape.OrderCanceled) and record.reason is CancelReason.KILL_SWITCH)


def explain_rejection(record: trade_tape.TapePayload | None) -> str:
    """Return why the matcher has rejected a command, or "" if this record is no reject."""
    if isinstance(record, trade_tape.CommandRejected):
        return f"{record.reject_reason.name} ({record.detail})"
    return "the matcher cannot decode the command" if isinstance(record, trade_tape.InputRejected) else ""


_ResponseTest = Callable[[trade_tape.TapePayload], bool]
Authorize = Callable[[], object]
"""Raises ApiError if a command's author may no longer give it."""


class Authority:
    """The permission to run one command. Without `authorize`, the venue itself is acting, and nothing is checked."""

    def __init__(self, authorize: Authorize | None = None) -> None:
        self._authorize = authorize

    def exercise(self) -> None:
        """Raise ApiError if the author has lost the permission. Once a call has passed, later calls check nothing."""
        if self._authorize is not None:
            self._authorize()
            self._authorize = None


class Confirmation:
    """Collects the positions of a command's records, and the matcher's response. Subscribe it before publishing."""

    def __init__(
        self,
        writer: Publication,
        payloads: Sequence[bytes],
        await_matcher: bool,
        is_response: _ResponseTest = _is_response,
    ) -> None:
        self.reading = False
        self.positions: list[Position] = []
        """Partition positions of the durable records, in order."""
        self.response: trade_tape.TapePayload | None = None
        """The matcher's response: the first tape record that the command has caused and that passes `is_response`."""
        self.earlier_runs = 0
        """The number of tape runs that have arrived before the response.

        It grows while the matcher works off a backlog, and so serves as a sign of progress for the timeout.
        """
        self._partition = writer.partition
        self._stream = writer.name
        self._payloads = payloads
        self._next = writer.next
        self._end = writer.next + len(payloads)
        self._await_matcher = await_matcher
        self._is_response = is_response

    @property
    def durable(self) -> bool:
        """Whether all records are durable."""
        return self._next == self._end

    @property
    def done(self) -> bool:
        """Whether all records are durable and the matcher has responded, if a response is expected."""
        return self.durable and (self.response is not None or not self._await_matcher)

    @property
    def location(self) -> str:
        """The partition and the position of the first record, as text."""
        return f"{self._partition} position {self.positions[0]}"

    @property
    def rejection(self) -> str | None:
        """Why and where the matcher has rejected the command, if it has."""
        return f"rejected: {reason}: {self.location}" if (reason := explain_rejection(self.response)) else None

    def has_reached(self, end: int) -> bool:
        """Return whether the records are durable up to a stream position."""
        return self._next >= end

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Mark the subscription as active, so that it is safe to publish."""
        self.reading = True

    def on_truncated(self, cut: Position) -> Position:
        """Restart at `cut`, because the subscription began beyond it. Durable records are never truncated."""
        return cut

    def on_records(self, run: ReadRun) -> None:
        """Collect the positions of the published records, then the response that follows them."""
        if run.stream == self._stream:
            for offset, payload in enumerate(run.payloads):
                # A command that has taken over the stream writes other records at the same positions.
                if run.first + offset == self._next < self._end and payload == self._payloads[len(self.positions)]:
                    self.positions.append(Position(run.position + offset))
                    self._next = StreamPosition(self._next + 1)
        elif run.stream == trade_tape.STREAM and self.positions and self.response is None:
            records = list(map(trade_tape.decode_tape, run.payloads))
            self.earlier_runs += any(record.cause <= self.positions[0] for record in records)
            responses = (record for record in records if record.cause == self.positions[0])
            self.response = next(filter(self._is_response, responses), None)

    def on_level(self, end: End) -> None:
        """Ignore level updates."""


class _RunReader:
    """Passes the runs of a subscription to a function, in partition order."""

    def __init__(self, take_run: Callable[[ReadRun], None]) -> None:
        self._take_run = take_run

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        pass

    def on_truncated(self, cut: Position) -> Position:
        return cut

    def on_records(self, run: ReadRun) -> None:
        self._take_run(run)

    def on_level(self, end: End) -> None:
        pass


class OperatorPeer:
    """Stream clients connected as the operator. Call `open` on a stream before publishing to it."""

    statuses: StatusClient
    """The client for the statuses of processes. Only `operator_peer` sets it, which emergency commands do not use."""

    def __init__(self, venue: Venue, data_dir: Path, authority: Authority | None = None) -> None:
        self.authority = authority or Authority()
        """The permission for the current command. Replace it before the peer publishes another command."""
        self.venue = venue
        self.data_dir = data_dir
        self.config = peer_config(venue, data_dir, OPERATOR)
        self._engine = "the sequencer" if venue.jetstream is None else "the NATS cluster"
        self._clients = select_engine(self.config).connect()
        self._started: list[StreamClient] = []
        self._writers: dict[tuple[str, str], Publication] = {}

    def start(self, partitions: Iterable[str]) -> None:
        """Start to connect to the sequencers of these partitions."""
        self._started = list(dict.fromkeys(map(self.client, partitions)))
        for client in self._started:
            client.start()

    async def wait_connected(self) -> None:
        """Wait for the connections that `start` has begun. Raises TimeoutError."""
        for client in self._started:
            await _wait_connected(client)

    async def close(self) -> None:
        """Disconnect, which releases the streams to other writers."""
        for client in self._started:
            await client.close()

    @contextmanager
    def convert_errors(self, subject: object) -> Iterator[None]:
        """Turn the failures of a client into command errors that start with `subject`."""
        try:
            yield
        except (ConnectionError, TimeoutError) as error:
            reason = self._started[0].reason or reason_of(error)
            raise UnreachableError(f"{subject}: {self._engine} is not responding ({reason})") from error
        except StreamClientError as error:
            raise CheckFailedError(f"{subject}: {error}") from error
        except ForeignRecordsError as error:
            problem = "another command, or a start of the venue, has taken over while this command was disconnected"
            remedy = f"check `{format_command('status')}` before you repeat it"
            raise CheckFailedError(f"{subject}: {problem}; {remedy}") from error

    async def open(self, partition: str, stream: str, spares: Iterable[str] = ()) -> str:
        """Become the exclusive writer of a stream, or else of one of `spares`, and return its name.

        Raises UnreachableError if other operators hold them for too long.
        """
        if (partition, stream) in self._writers:
            return stream
        client = self._clients[partition]
        writers = [client.publication(partition, stream, None, from_end=True)]

        def is_open() -> bool:
            return any(writer.is_open for writer in writers)

        try:
            for spare in spares:
                await _wait_until(lambda: is_open() or client.epoch(partition) is not None, client)
                with suppress(TimeoutError):
                    await asyncio.wait_for(_wait_until(is_open, client), _PATIENCE_S)
                    break
                writers.append(client.publication(partition, spare, None, from_end=True))
            await _wait_until(is_open, client)
        except TimeoutError:
            if not client.connected:
                raise
            raise self._busy_error(partition) from None
        opened = next(writer for writer in writers if writer.is_open)
        self._writers[partition, opened.name] = opened
        return opened.name

    async def claim(self, partition: str, stream: str) -> None:
        """Claim a stream, which fences its earlier writers. Raise UnreachableError if another holds it for too long.

        On a cluster, the engine takes the stream from an owner that has disconnected, or has been silent for
        `owner_grace_ms`. One unanswered probe proves nothing. The owner may be busy. Or it may have disconnected during
        the probe, and another command may own the stream by now.

        The local engine waits for an owner only after a restart of the sequencer. A claim of this peer never waits for
        that, because every start of the venue makes such a claim.
        """
        is_local, token = self.venue.jetstream is None, NEXT_TOKEN
        try:
            async with limit_time(TIMEOUT_S):
                while (partition, stream) not in self._writers:
                    try:
                        claim = partial(self._clients[partition].claim, partition, stream, token, is_wanted=True)
                        self._writers[partition, stream] = await retry_until_connected(claim)
                    except ClaimRejectedError as error:
                        # A higher fencing token preempts the owner. That is safe even if the owner is alive, because
                        # its further writes are rejected.
                        preempts = is_local and error.reject_reason is ClaimRejectReason.RETURNING
                        token = time.time_ns() // MILLISECOND_NS if preempts else NEXT_TOKEN
                        await asyncio.sleep(_POLL_S)
        except TimeoutError:
            raise self._busy_error(partition) from None

    def check_claim(self, partition: str, stream: str) -> None:
        """Raise UnreachableError if another writer has taken a claimed stream."""
        if self._writers[partition, stream].lost:
            raise UnreachableError(f"{partition}: another operator's command has taken over the stream {stream}")

    def client(self, partition: str) -> StreamClient:
        """Return the client of a partition."""
        return self._clients[partition]

    async def read(self, partition: str, stream: str) -> list[bytes]:
        """Return every payload of a stream. Raise UnreachableError if the sequencer does not respond."""
        _, records = await self.read_from(partition, stream, 0)
        return records

    async def read_from(self, partition: str, stream: str, first: int) -> tuple[Epoch | None, list[bytes]]:
        """Return a partition's epoch, and a stream's payloads from `first`. Raises as `read` does."""
        collected: list[bytes] = []
        last = False
        while not last:
            payloads, last = await self.read_batch(partition, stream, first + len(collected))
            collected += payloads
        return self._clients[partition].epoch(partition), collected

    async def read_batch(self, partition: str, stream: str, first: int, max_records: int | None = None) -> StreamBatch:
        """Return some payloads of a stream from `first`. `max_records` is a soft limit. Raises as `read` does."""
        read = partial(self._clients[partition].read_stream, partition, stream, StreamPosition(first), max_records)
        async with self._limit_time(partition):
            return await retry_until_connected(read)

    async def read_commands(
        self, partition: str, first: Position = Position(0), is_selected: Callable[[str], bool] = is_command_stream
    ) -> dict[int, bytes]:
        """Return the payloads of the command streams, or of others, by position and in order, from `first` on."""
        payloads: dict[int, bytes] = {}

        def take_run(run: ReadRun) -> None:
            if is_selected(run.stream):
                payloads.update(enumerate(run.payloads, run.position))

        state = await self.fetch_state(partition, None)
        if ends := {stream: end for stream, end in state.stream_ends.items() if is_selected(stream) and end}:
            client = self._clients[partition]
            reading = client.subscribe(partition, _RunReader(take_run), DURABLE, first, tuple(ends))
            async with self._limit_time(partition, lambda: reading.end):
                await _wait_until(
                    lambda: len(payloads) >= sum(ends.values()) or reading.end >= state.end, client, lambda: reading.end
                )
        return payloads

    async def read_times(self, partition: str, stream: str, positions: Collection[int]) -> dict[int, LogTimeNs]:
        """Return the sequencing times of the records at these stream positions. Raises as `read` does.

        A plain read returns only payloads. This therefore subscribes, and reads the stream from its start.
        """
        times: dict[int, LogTimeNs] = {}

        def take_run(run: ReadRun) -> None:
            if run.stream == stream:
                in_run = range(run.first, run.first + len(run.payloads))
                times.update((position, run.sequencing_time) for position in in_run if position in positions)

        client = self._clients[partition]
        reading = client.subscribe(partition, _RunReader(take_run), DURABLE, Position(0), (stream,))
        async with self._limit_time(partition, lambda: reading.end):
            await _wait_until(lambda: len(times) == len(positions), client, lambda: reading.end)
        return times

    async def stream_ends(self, partition: str) -> Mapping[str, int]:
        """Return the end of each stream of a partition. Raise UnreachableError if the sequencer does not respond."""
        return (await self.fetch_state(partition, None)).stream_ends

    async def partition_end(self, partition: str) -> End:
        """Return a partition's sequenced end. Raise UnreachableError if the sequencer does not respond."""
        return (await self.fetch_state(partition, ())).end

    async def fetch_state(self, partition: str, streams: tuple[str, ...] | None) -> PartitionState:
        """Return the ends of a partition and of these streams, or of all. Raises as `partition_end` does."""
        async with self._limit_time(partition):
            return await retry_until_connected(partial(self._clients[partition].state, partition, streams))

    def end(self, partition: str, stream: str) -> int:
        """Return the end of an open stream, including the records that this peer has published."""
        return self._writers[partition, stream].next

    def durable_end(self, partition: str, stream: str) -> int:
        """Return the durable end of an open stream."""
        return self._writers[partition, stream].durable

    async def publish(
        self,
        partition: str,
        stream: str,
        payloads: Sequence[bytes],
        await_matcher: bool = False,
        repeatable: bool = False,
        is_response: _ResponseTest = _is_response,
    ) -> Confirmation:
        """Publish records and wait until they are durable.

        With `await_matcher`, also wait for the matcher's response to the first record.

        Before anything is sent, this raises UnreachableError if the sequencer stops responding, and ApiError if the
        command has lost its authority. After that, it raises CheckFailedError on a timeout. The message says how far
        the records got and, unless they are `repeatable`, warns the operator against publishing them twice.
        """
        client, writer = self._clients[partition], self._writers[partition, stream]
        confirmation = Confirmation(writer, payloads, await_matcher, is_response)
        if not payloads:
            return confirmation
        streams = (stream, trade_tape.STREAM) if await_matcher else (stream,)
        client.subscribe(partition, confirmation, DURABLE, None, streams)
        async with self._limit_time(partition):
            # After a reconnection, wait until the stream is open again, which shows whether another command has written
            # to it. If our records were staged earlier, the other command's records would be mistaken for ours.
            await _wait_until(lambda: confirmation.reading and (writer.is_open or writer.lost), client)
        self.authority.exercise()
        try:
            for first in range(0, len(payloads), _BATCH_RECORDS):
                writer.stage(list(payloads[first : first + _BATCH_RECORDS]))
                await _wait_until(lambda: confirmation.has_reached(writer.next) or writer.lost, client)
            await _wait_until(lambda: confirmation.done or writer.lost, client, lambda: confirmation.earlier_runs)
            if writer.lost:
                raise ForeignRecordsError(
                    "another operator's command has taken over the stream, so this one may be lost"
                )
        except (TimeoutError, StreamClientError, ForeignRecordsError) as error:
            raise CheckFailedError(self._describe_incomplete(writer, confirmation, error, repeatable)) from error
        return confirmation

    def _busy_error(self, partition: str) -> UnreachableError:
        why = f"timed out after {TIMEOUT_S:g} s waiting for another operator's command or for {self._engine}"
        return UnreachableError(f"{partition}: {why}; nothing was published")

    @asynccontextmanager
    async def _limit_time(self, partition: str, progress: Callable[[], object] = lambda: None) -> AsyncIterator[None]:
        try:
            async with limit_time(TIMEOUT_S, progress):
                yield
        except TimeoutError:
            text = f"{self._engine} did not respond within {TIMEOUT_S:g} s; nothing was published there"
            raise UnreachableError(f"{partition}: {text}") from None

    def _describe_incomplete(
        self, writer: Publication, confirmation: Confirmation, error: Exception, repeatable: bool
    ) -> str:
        partition, tail = writer.partition, format_command("tail", writer.partition)
        if confirmation.durable and isinstance(error, TimeoutError):
            position = confirmation.positions[0]
            advice = "" if repeatable else f". Do not repeat it; check {tail} --stream tape --from {position}"
            return (
                f"{confirmation.location}: published, but no matcher responded in {TIMEOUT_S:g} s. It will "
                f"be applied when one runs{advice}"
            )
        why = f"not durable in {TIMEOUT_S:g} s" if isinstance(error, TimeoutError) else str(error)
        advice = "" if repeatable else f". Before repeating it, check {tail} --stream {writer.name}"
        return f"{partition}: published, but {why}{advice}"


@asynccontextmanager
async def operator_peer(
    venue: Venue, data_dir: Path, *partitions: str, authorize: Authorize | None = None
) -> AsyncIterator[OperatorPeer]:
    """Connect as the operator, by default to all partitions. Raise UnreachableError if a sequencer is silent."""
    peer = OperatorPeer(venue, data_dir, Authority(authorize))
    async with open_status_client(peer.config) as peer.statuses:
        try:
            with peer.convert_errors(name_venue(venue, data_dir)):
                peer.start(partitions or (home.name for home in peer.config.partitions))
                await peer.wait_connected()
                yield peer
        finally:
            await peer.close()


async def repeat_until_timeout(extra_s: float = 0) -> AsyncIterator[None]:
    """Yield once for each attempt of a polling loop, with a backoff, until TIMEOUT_S plus `extra_s` have passed."""
    deadline = time.monotonic() + TIMEOUT_S + extra_s
    interval_s = _FIRST_POLL_S
    while time.monotonic() < deadline:
        yield
        await asyncio.sleep(interval_s)
        interval_s = min(2 * interval_s, _STATUS_POLL_S)


async def _wait_connected(client: StreamClient) -> None:
    await _wait_until(lambda: client.connected, client)


async def _wait_until(
    reached: Callable[[], bool], client: StreamClient, progress: Callable[[], object] = lambda: None
) -> None:
    """Wait until `reached` returns True.

    Raises the client's error if it fails, and TimeoutError if the value of `progress` stays the same for TIMEOUT_S.
    """
    interval_s = _FIRST_POLL_S
    async with limit_time(TIMEOUT_S, progress):
        while not reached():
            await asyncio.wait((client.failed,), timeout=interval_s)
            interval_s = min(2 * interval_s, _POLL_S)
            if client.failed.done():
                client.failed.result()
