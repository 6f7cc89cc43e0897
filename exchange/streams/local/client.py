"""The connection of a process to a sequencer: publishes from its writers, reads for its readers, and comes back.

After every (re)connection the order is: greeting and hello; every reader subscribes from where it stands and learns
whether it has read past the end of its epoch; only then are writers opened, told the surviving end, and what is not
settled published again (architecture, sessions: epochs). One write per loop turn, one publish frame per partition.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from typing import Any, Protocol, TypeVar, cast

from exchange.records.positions import End, Epoch, Nanoseconds, Position, StreamEnd, StreamPosition
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.address import SequencerAddress
from exchange.streams.local.protocol.block import HEADER_SIZE, Run, parse_header, parse_runs
from exchange.streams.local.protocol.block_reader import BlockReader, ReadRun
from exchange.streams.local.protocol.wire import (
    BLOCK_BODY,
    HISTORY_DAMAGED,
    HISTORY_LOST,
    HISTORY_REMOVED,
    ISSUE,
    PROTOCOL_VERSION,
    RECORDS_BODY,
    ClaimRejectReason,
    FrameSplitter,
    FrameType,
    ProtocolError,
    control_fields,
    control_frame,
    proof_of_secret,
    publish_frame,
)
from exchange.streams.local.stream_writer import OwnedWriter, StreamWriter
from exchange.streams.log_error import HistoryRemovedError, LogError, RecordsLostError
from exchange.streams.tls import streams_context
from exchange.telemetry.log import logger
from exchange.telemetry.reasons import kind_and_reason, reason_of
from exchange.unix_sockets import unix_address

_ANY_NUMBER = 2**32
_FIRST_RETRY_S = 0.02
_LAST_RETRY_S = 0.1
_REOPEN_S = 0.1
_LAST_WORDS_S = 2.0
_Answer = TypeVar("_Answer")
_Claimed = asyncio.Future[tuple[ClaimRejectReason, str] | None]
_CLAIM_REJECTIONS = frozenset(map(str, ClaimRejectReason))
log = logger()


class StreamClientError(Exception):
    """The sequencer rejected what this process cannot do without, in one line."""


class ClaimRejectedError(Exception):
    """A stream could not be taken over; `reject_reason` says why."""

    def __init__(self, reject_reason: ClaimRejectReason, reason: str) -> None:
        super().__init__(reason)
        self.reject_reason = reject_reason


class Reader(Protocol):
    """What reads a partition through a client. `block_reader` says where it stands."""

    level: int
    streams: tuple[str, ...] | None
    block_reader: BlockReader

    def subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Reading begins (again); `ends` are the streams' ends as the sequencer has them now."""

    def cut(self, cut: Position) -> None:
        """The epoch read in ended at `cut`, below what was read: set `block_reader` to where to go on from."""

    def received(self, run: ReadRun) -> None:
        """Records, in order."""

    def level_passed(self, end: End) -> None:
        """The level this reader waits for has reached `end`."""


class StreamClient(asyncio.Protocol):
    """One per process and sequencer. `failed` ends with the error that this process must die of."""

    def __init__(
        self,
        address: SequencerAddress,
        process: str,
        limits: StreamLimits,
        wall_clock: Callable[[], int] = time.time_ns,
    ) -> None:
        self._address = address
        self._process = process
        self._limits = limits
        self._wall_clock = wall_clock
        self._loop = asyncio.get_running_loop()
        self.failed: asyncio.Future[None] = self._loop.create_future()
        self._reason = "not connected yet"
        self.connections = 0
        self._closing = False
        self._transport: asyncio.Transport | None = None
        self._lost: asyncio.Future[None] | None = None
        self._splitter = FrameSplitter(limits.frame_bytes)
        self._partitions: dict[str, tuple[int, Epoch]] = {}
        self._writers: dict[tuple[str, str], StreamWriter] = {}
        self._open_writers: dict[tuple[int, int], StreamWriter] = {}
        self._readers: dict[int, Reader] = {}
        self._subscribing: set[int] = set()
        self._passing_over: dict[int, int] = {}
        self._waiting: dict[int, Callable[[FrameType, Any], None]] = {}
        self._opening: dict[tuple[str, str], asyncio.Future[None]] = {}
        self._progress_told: asyncio.Future[None] | None = None
        self._requests = 0
        self._flush_due = False
        self._dirty: dict[str, list[StreamWriter]] = {}
        self._task: asyncio.Task[None] | None = None
        self._handlers: dict[int, Callable[[bytes], None]] = {
            FrameType.BLOCK: self._block,
            FrameType.PROGRESS: self._progress,
            FrameType.LEVELS: self._levels,
            FrameType.RECORDS: self._records,
            FrameType.GREETING: self._greeting,
            FrameType.WELCOME: self._welcome,
            FrameType.BEGUN: self._begun,
            FrameType.OPENED: lambda body: self._answer(FrameType.OPENED, body),
            FrameType.SUBSCRIBED: lambda body: self._answer(FrameType.SUBSCRIBED, body),
            FrameType.STATE_IS: lambda body: self._answer(FrameType.STATE_IS, body),
            FrameType.FAILED: lambda body: self._answer(FrameType.FAILED, body),
            FrameType.OWNED: lambda body: self._answer(FrameType.OWNED, body),
            FrameType.APPENDED: self._appended,
            FrameType.DISPOSSESSED: self._dispossessed,
            FrameType.WANTED: self._wanted,
            FrameType.GAP: self._gap,
            FrameType.REJECTED: self._rejected,
        }

    # --- what the process asks for

    @property
    def connected(self) -> bool:
        """Whether the sequencer has welcomed this process and every reader is subscribed."""
        return bool(self._partitions) and not self._subscribing

    @property
    def reason(self) -> str:
        """Why it is not connected; empty when it is."""
        return "" if self.connected else self._reason or "the sequencer has yet to say where streams end"

    def start(self) -> None:
        """Connect, and connect again whenever the connection is lost."""
        self._task = self._loop.create_task(self._stay_connected())

    async def close(self) -> None:
        """Send what is staged, disconnect, stay away."""
        self._closing = True
        if self._task is not None:
            self._task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._task
        if self._transport is not None:
            self._flush()
            # Only half: the sequencer, writing to a socket that is gone, would not read our last words.
            with contextlib.suppress(RuntimeError):  # it may be gone itself, and uvloop not have told us yet
                if self._transport.can_write_eof():
                    self._transport.write_eof()
                else:  # TLS ends both ways at once, behind what was written
                    self._transport.close()
            if self._lost is not None:
                await asyncio.wait((self._lost,), timeout=_LAST_WORDS_S)
            if self._transport is not None:
                self._transport.abort()

    def writer(self, partition: str, stream: str, tag: str | None, from_end: bool = False) -> StreamWriter:
        """The writer of a stream, opened now or with the next connection, and again with every later one."""
        writer = self._writers.get((partition, stream))
        if writer is None:
            writer = self._writers[partition, stream] = StreamWriter(partition, stream, tag, from_end)
            if self.connected:
                self._open(writer)
        return writer

    async def opened(self, writer: StreamWriter) -> None:
        """Wait until the stream is open: its writer knows where to number on from, and the sequencer answers."""
        if writer.number is None:
            waiting = self._opening.setdefault((writer.partition, writer.name), self._loop.create_future())
            await asyncio.shield(waiting)

    async def own(
        self,
        partition: str,
        stream: str,
        fencing_token: int = ISSUE,
        acknowledged: bool = False,
        is_wanted: bool = False,
    ) -> OwnedWriter:
        """Take a stream over, and write on from its end: everything before is settled by then.

        One that somebody else has is told so if it `is_wanted`, and may find that it has no use for the stream.
        Outlives a sequencer. Raises ClaimRejectedError when somebody else has the stream. What is rejected for another
        reason ends the process, as with `writer`.
        """
        former = self._writers.get((partition, stream))
        if isinstance(former, OwnedWriter):
            await self.finished(former)
        writer = OwnedWriter(partition, stream, acknowledged)
        while True:
            if not self.connected:
                await asyncio.sleep(_FIRST_RETRY_S)
                continue
            answer: _Claimed = self._loop.create_future()
            self._claim(writer, fencing_token, answer, is_wanted)
            assert self._lost is not None
            try:
                await asyncio.wait((answer, self._lost), return_when=asyncio.FIRST_COMPLETED)
            except asyncio.CancelledError:
                answer.cancel()  # whoever abandons a claim gives it up
                raise
            if answer.done():
                rejected = answer.result()
                if rejected is not None:
                    raise ClaimRejectedError(*rejected)
                return writer

    async def finished(self, writer: OwnedWriter) -> None:
        """Wait until all that an owner has staged is settled, or the stream is lost.

        Until then it is published again if a sequencer dies: nobody may take the owner's place here before.
        """
        while writer.settled < writer.next and not writer.lost:
            await self._progress_made()

    def yield_stream(self, writer: OwnedWriter) -> None:
        """Let others claim a stream; what is staged is still written, unless somebody does."""
        writer.yielded = True
        if writer.number is not None and not writer.lost:
            self._flush()
            self._write_yield(writer)

    def stage(self, writer: StreamWriter, payloads: list[bytes], event_time: Nanoseconds | None = None) -> None:
        """Publish the next records of a stream at the end of this loop turn."""
        writer.stage(payloads, Nanoseconds(self._wall_clock()) if event_time is None else event_time)
        self._staged(writer)

    def _staged(self, writer: StreamWriter) -> None:
        self._dirty.setdefault(writer.partition, []).append(writer)
        if not self._flush_due:
            self._flush_due = True
            self._loop.call_soon(self._flush)

    async def settled(self, writer: StreamWriter) -> None:
        """Wait until everything that this writer has staged by now is settled.

        Raises ClaimRejectedError when the stream has another owner by now: then nobody here knows what became of it.
        """
        end = writer.next
        while writer.settled < end and not _is_lost(writer):
            await self._progress_made()
        if _is_lost(writer):
            raise ClaimRejectedError(
                ClaimRejectReason.FENCED, f"{writer.partition} {writer.name} has another owner by now"
            )

    async def _progress_made(self) -> None:
        if self._progress_told is None:
            self._progress_told = self._loop.create_future()
        await asyncio.shield(self._progress_told)

    def subscribe(self, reader: Reader) -> None:
        """Read a partition for ever, from where `reader.block_reader` stands."""
        number = self._request()
        self._readers[number] = reader
        if self._partitions:
            self._subscribe(number, reader)

    async def read_stream(
        self, partition: str, stream: str, first: StreamPosition, most: int = _ANY_NUMBER
    ) -> tuple[list[tuple[StreamPosition, list[bytes]]], bool]:
        """Some records of one stream from `first` on, and whether they reach its present end; `most` will do.

        ConnectionError when the sequencer is away; HistoryRemovedError when `first` was removed by retention, LogError
        when it is damaged, RecordsLostError once the operator has accepted the loss;
        StreamClientError when the sequencer rejects.
        """
        kind, body = await self._ask(FrameType.READ, partition, stream, first, most)
        if kind == FrameType.FAILED and body[1] == HISTORY_REMOVED:
            raise HistoryRemovedError(body[2])
        if kind == FrameType.FAILED and body[1] == HISTORY_DAMAGED:
            raise LogError(body[2])
        if kind == FrameType.FAILED and body[1] == HISTORY_LOST:
            raise RecordsLostError(body[2], body[3])
        if kind == FrameType.FAILED:
            raise StreamClientError(body[2])
        last, blocks = body
        return _runs_from(blocks, first), last

    async def state(
        self, partition: str, streams: tuple[str, ...] | None = None
    ) -> tuple[End, End, list[tuple[Epoch, Position]], list[tuple[int, str, int, int]]]:
        """(sequenced end, committed end, epochs, streams as (number, name, end, settled)) of a partition.

        With `streams`, of the streams those that are bound and named.
        """
        kind, fields = await self._ask(FrameType.STATE, partition, streams)
        if kind == FrameType.FAILED:
            raise StreamClientError(fields[2])
        _, sequenced, committed, epochs, rows = fields
        return sequenced, committed, epochs, rows

    async def _ask(self, kind: FrameType, *fields: Any) -> tuple[FrameType, Any]:
        if self._transport is None or not self._partitions:
            raise ConnectionError(self.reason)
        request = self._request()
        answer: asyncio.Future[tuple[FrameType, Any]] = self._loop.create_future()

        def answered(kind: FrameType, body: Any) -> None:
            if not answer.done():
                answer.set_result((kind, body))

        self._waiting[request] = answered
        self._transport.write(control_frame(kind, request, *fields))
        lost = self._lost
        assert lost is not None
        await asyncio.wait((answer, lost), return_when=asyncio.FIRST_COMPLETED)
        self._waiting.pop(request, None)
        if not answer.done():
            raise ConnectionError(self.reason or "connection lost")
        return answer.result()

    def epoch(self, partition: str) -> Epoch | None:
        """The present epoch of a partition; None while the sequencer is away."""
        return self._partitions[partition][1] if partition in self._partitions else None

    def _request(self) -> int:
        self._requests += 1
        return self._requests

    # --- the connection

    async def _stay_connected(self) -> None:
        retry_s, told = _FIRST_RETRY_S, ""
        while True:
            try:
                self._lost = self._loop.create_future()
                await self._connect()
                await asyncio.shield(self._lost)
                retry_s, told = _FIRST_RETRY_S, ""
            except (OSError, TimeoutError) as error:
                self._reason = kind_and_reason(error)
                if self._reason != told:
                    log.warning("sequencer not reached", reason=self._reason)
                    told = self._reason
            await asyncio.sleep(retry_s)
            retry_s = min(retry_s * 2, _LAST_RETRY_S)

    async def _connect(self) -> None:
        address = self._address
        if address.unix_path is not None:
            with unix_address(address.unix_path) as path:
                await self._loop.create_unix_connection(lambda: self, path)
        else:
            assert address.tcp_host is not None
            assert address.tcp_port is not None
            # Made anew each time: the files may have a new certificate by now.
            tls = None if address.tls is None else streams_context(address.tls, server_side=False)
            await self._loop.create_connection(lambda: self, address.tcp_host, address.tcp_port, ssl=tls)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast(asyncio.Transport, transport)
        self._transport = transport
        self._splitter = FrameSplitter(self._limits.frame_bytes)
        self.connections += 1

    def connection_lost(self, error: Exception | None) -> None:
        self._reason = f"connection lost: {reason_of(error)}" if error else "connection lost"
        if not self._closing:
            log.warning("sequencer lost", reason=self._reason)
        self._transport = None
        self._partitions = {}
        self._open_writers = {}
        self._subscribing = set()
        self._waiting = {}
        for writer in self._writers.values():
            writer.closed()
        if self._lost is not None and not self._lost.done():
            self._lost.set_result(None)

    def data_received(self, data: bytes) -> None:
        if self._closing:
            return
        try:
            for kind, body in self._splitter.feed(data):
                self._handlers[kind](body)
        except Exception as error:
            # A reader that cannot go on stops this process, loudly; its supervisor starts it afresh.
            self.fail(error)

    def fail(self, error: Exception) -> None:
        """Something this process cannot survive."""
        if not self.failed.done():
            self.failed.set_exception(error)
        if self._transport is not None:
            self._transport.abort()

    def _greeting(self, body: bytes) -> None:
        version, nonce = control_fields(body, 2)[:2]
        if version != PROTOCOL_VERSION:
            raise ProtocolError(f"the sequencer speaks protocol version {version}, not {PROTOCOL_VERSION}")
        secret = self._address.secret
        proof = None if secret is None else proof_of_secret(secret, nonce, self._process)
        assert self._transport is not None
        self._transport.write(control_frame(FrameType.HELLO, PROTOCOL_VERSION, self._process, proof))

    def _welcome(self, body: bytes) -> None:
        (rows,) = control_fields(body, 1)[:1]
        self._partitions = {name: (number, epoch) for name, number, epoch in rows}
        self._reason = ""
        log.info("sequencer connected", epochs={name: epoch for name, _, epoch in rows})
        for number, reader in self._readers.items():
            self._subscribe(number, reader)
        self._open_when_subscribed()

    def _begun(self, body: bytes) -> None:
        """More partitions have begun since the welcome; writers in them may be waiting for that."""
        (rows,) = control_fields(body, 1)[:1]
        before = self._partitions
        self._partitions = {name: (number, epoch) for name, number, epoch in rows}
        if self.connected:
            for writer in self._writers.values():
                if writer.partition not in before:
                    self._open(writer)

    def _rejected(self, body: bytes) -> None:
        raise StreamClientError(f"the sequencer rejected this process: {control_fields(body, 1)[0]}")

    def _answer(self, kind: FrameType, body: bytes) -> None:
        fields = control_fields(body, 2)
        answered = self._waiting.pop(fields[0], None)
        if answered is not None:
            answered(kind, fields)

    # --- reading

    def _subscribe(self, number: int, reader: Reader) -> None:
        assert self._transport is not None
        self._subscribing.add(number)
        self._waiting[number] = lambda kind, fields: self._subscribed(number, reader, kind, fields)
        place = reader.block_reader
        self._transport.write(
            control_frame(
                FrameType.SUBSCRIBE, number, place.partition, place.next, reader.level, reader.streams, place.epoch
            )
        )

    def _subscribed(self, number: int, reader: Reader, kind: FrameType, fields: Any) -> None:
        if kind == FrameType.FAILED:
            raise StreamClientError(fields[2])
        _, _, epoch, cut, start, streams = fields
        if cut is not None:
            log.warning("read past the end of an epoch", partition=reader.block_reader.partition, cut=cut)
            reader.cut(cut)
            reader.block_reader.epoch = epoch
            self._subscribe(number, reader)
            return
        reader.block_reader.subscribed(epoch, start, streams)
        reader.subscribed({name: end for _, name, end in streams})
        self._subscribing.discard(number)
        self._passing_over[number] = 0
        self._pass_over(number, reader.block_reader)
        self._open_when_subscribed()

    def _block(self, body: bytes) -> None:
        number, since = BLOCK_BODY.unpack_from(body)
        reader = self._readers[number]
        place = reader.block_reader
        for run in place.read(body[BLOCK_BODY.size :], since):
            reader.received(run)
        reader.level_passed(place.end)
        if len(place.unread) > self._passing_over[number]:
            self._pass_over(number, place)

    def _pass_over(self, number: int, place: BlockReader) -> None:
        """Say which streams are not read, so that this process need not wake up for blocks of nothing else."""
        unread = list(place.unread)[self._passing_over[number] :]
        self._passing_over[number] += len(unread)
        if unread and self._transport is not None:
            self._transport.write(control_frame(FrameType.PASS_OVER, number, unread))

    def _levels(self, body: bytes) -> None:
        (rows,) = control_fields(body, 1)[:1]
        for number, end, since, place in rows:
            reader = self._readers[number]
            reader.block_reader.passed_over(since, place)
            reader.level_passed(end)

    def _records(self, body: bytes) -> None:
        request, last = RECORDS_BODY.unpack_from(body)
        answered = self._waiting.pop(request, None)
        if answered is not None:
            answered(FrameType.RECORDS, (bool(last), body[RECORDS_BODY.size :]))

    # --- writing

    def _open_when_subscribed(self) -> None:
        if self.connected:
            for writer in self._writers.values():
                if writer.number is None:
                    self._open(writer)
            assert self._transport is not None
            self._transport.write(control_frame(FrameType.RETURNED))

    def _claim(self, writer: OwnedWriter, fencing_token: int, answer: _Claimed | None, is_wanted: bool = False) -> None:
        """Claim a stream; an answer that nobody waits for is that of an owner who comes back."""
        assert self._transport is not None
        request = self._request()
        self._waiting[request] = lambda kind, fields: self._claimed(writer, answer, kind, fields)
        fields = request, writer.partition, writer.name, fencing_token, writer.acknowledged, is_wanted
        self._transport.write(control_frame(FrameType.OWN, *fields))

    def _claimed(self, writer: OwnedWriter, answer: _Claimed | None, kind: FrameType, fields: Any) -> None:
        if kind == FrameType.FAILED:
            if fields[1] not in _CLAIM_REJECTIONS:
                raise StreamClientError(fields[2])
            if answer is None:
                self._lose(writer)
            elif not answer.done():
                answer.set_result((ClaimRejectReason(fields[1]), fields[2]))
            return
        _, number, _, end, settled, writer.fencing_token = fields
        self._writers[writer.partition, writer.name] = writer
        self._open_writers[self._partitions[writer.partition][0], number] = writer
        writer.opened(number, end, settled)
        if writer.yielded or (answer is not None and answer.cancelled()):
            self.yield_stream(writer)
        elif answer is not None:
            answer.set_result(None)
        self._staged(writer)
        if answer is None and writer.on_resumed is not None:
            writer.on_resumed(writer)
        self._tell_progress()

    def _lose(self, writer: OwnedWriter) -> None:
        log.warning("stream lost to another owner", partition=writer.partition, stream=writer.name)
        writer.lose()
        self._tell_progress()

    def _dispossessed(self, body: bytes) -> None:
        partition, number = control_fields(body, 2)[:2]
        writer = self._open_writers.get((partition, number))
        if isinstance(writer, OwnedWriter):
            self._lose(writer)

    def _wanted(self, body: bytes) -> None:
        partition, number = control_fields(body, 2)[:2]
        writer = self._open_writers.get((partition, number))
        if isinstance(writer, OwnedWriter) and writer.on_wanted is not None:
            writer.on_wanted()

    def _appended(self, body: bytes) -> None:
        partition, rows = control_fields(body, 2)[:2]
        for number, end in rows:
            writer = self._open_writers.get((partition, number))
            if isinstance(writer, OwnedWriter):
                writer.appended = end
                if writer.on_appended is not None:
                    writer.on_appended()

    def _write_yield(self, writer: OwnedWriter) -> None:
        assert self._transport is not None
        partition = self._partitions[writer.partition][0]
        self._transport.write(control_frame(FrameType.YIELD, partition, writer.number, writer.fencing_token))

    def _open(self, writer: StreamWriter) -> None:
        if self._transport is None or writer.partition not in self._partitions:
            return
        if isinstance(writer, OwnedWriter):
            if not writer.lost:
                self._claim(writer, writer.fencing_token, None)
            return
        request = self._request()
        self._waiting[request] = lambda kind, fields: self._opened(writer, kind, fields)
        self._transport.write(control_frame(FrameType.OPEN, request, writer.partition, writer.name, writer.tag))

    def _opened(self, writer: StreamWriter, kind: FrameType, fields: Any) -> None:
        if kind == FrameType.FAILED and fields[1] == "writer_alive":
            log.warning("stream not opened yet", partition=writer.partition, stream=writer.name, reason=fields[2])
            self._loop.call_later(_REOPEN_S, self._open, writer)
            return
        if kind == FrameType.FAILED:
            raise StreamClientError(fields[2])
        _, number, _, end, settled = fields
        if writer.numbers_on_from_end and settled < end:
            # What an earlier writer left there may still be lost, and this one would number on behind the gap.
            self._loop.call_later(_REOPEN_S, self._open, writer)
            return
        writer.opened(number, end, settled)
        self._open_writers[self._partitions[writer.partition][0], number] = writer
        self._staged(writer)
        self._tell_progress()
        waiting = self._opening.pop((writer.partition, writer.name), None)
        if waiting is not None:
            waiting.set_result(None)

    def _flush(self) -> None:
        self._flush_due = False
        if self._transport is None:
            self._dirty.clear()
            return
        frames = []
        for partition, writers in self._dirty.items():
            runs = [_numbered(run, writer) for writer in writers for run in writer.take_unsent()]
            if runs:
                number, epoch = self._partitions[partition]
                frames += publish_frames(number, epoch, runs, self._limits.frame_bytes)
        self._dirty.clear()
        if frames:
            self._transport.write(b"".join(frames))

    def _progress(self, body: bytes) -> None:
        partition, _, rows = control_fields(body, 3)[:3]
        for number, end, settled in rows:
            writer = self._open_writers.get((partition, number))
            if writer is not None:
                writer.progressed(end, settled)
        self._tell_progress()

    def _tell_progress(self) -> None:
        told, self._progress_told = self._progress_told, None
        if told is not None:
            told.set_result(None)

    def _gap(self, body: bytes) -> None:
        partition, number, first, end = control_fields(body, 4)[:4]
        raise StreamClientError(
            f"published at {first} beyond the end {end} of stream {number} of partition {partition}"
        )


async def persistently(ask: Callable[[], Awaitable[_Answer]]) -> _Answer:
    """The answer to a question that outlives a sequencer: it is asked again until somebody answers."""
    while True:
        try:
            return await ask()
        except ConnectionError:
            await asyncio.sleep(_FIRST_RETRY_S)


def _is_lost(writer: StreamWriter) -> bool:
    return isinstance(writer, OwnedWriter) and writer.lost


def _numbered(run: Run, writer: StreamWriter) -> bytes:
    assert writer.number is not None
    return run.data if run.stream == writer.number else writer.number.to_bytes(4, "little") + run.data[4:]


def publish_frames(partition: int, epoch: int, runs: list[bytes], frame_bytes: int) -> list[bytes]:
    """As few PUBLISH frames as hold the runs, each below half the limit unless one run alone is longer."""
    frames: list[bytes] = []
    gathered: list[bytes] = []
    size = 0
    for run in runs:
        if gathered and size + len(run) > frame_bytes // 2:
            frames.append(publish_frame(partition, epoch, gathered))
            gathered, size = [], 0
        gathered.append(run)
        size += len(run)
    frames.append(publish_frame(partition, epoch, gathered))
    return frames


def _runs_from(blocks: bytes, first: StreamPosition) -> list[tuple[StreamPosition, list[bytes]]]:
    runs, start = [], 0
    while start < len(blocks):
        header = parse_header(blocks, start)
        for run in parse_runs(blocks[start : start + header.size], HEADER_SIZE):
            skip = max(0, first - run.first)
            if skip < run.record_count:
                runs.append((StreamPosition(run.first + skip), run.payloads()[skip:]))
        start += header.size
    return runs
