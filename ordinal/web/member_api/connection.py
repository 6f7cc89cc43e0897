"""One WebSocket of the member API. It sends a participant's events, and answers the member's requests.

There is no send queue. The backlog is only a read position in each user stream, so a slow reader takes the memory of at
most one batch.
"""

import asyncio
import socket
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

import msgspec
from aiohttp import WSCloseCode, WSMsgType, web

from exchange.records.trading.news import NewsDelivered
from exchange.records.trading.user_stream import NotDelivered, UserStreamPayload, decode_user_stream
from exchange.runtime.fair_queue import PacedQueue
from exchange.runtime.tasks import limit_time, start_awaited
from exchange.runtime.times import MonotonicSeconds
from exchange.streams.api import HistoryRemovedError
from ordinal.api import member_messages as messages
from ordinal.api.errors import TEMPORARY_CODES, ApiError
from ordinal.api.member_messages import REMEDIES, Authenticate, Identifier, OrderRequest, RequestError
from ordinal.http.application import attempt_secret, to_api_error
from ordinal.http.connections import MeteredWebSocket, gather_output, get_connection, get_share, renew_connection
from ordinal.http.request_notes import note_failure
from ordinal.http.schemas import decode_body
from ordinal.http.tokens import check_role, name_holder
from ordinal.web.member_api.members import TokenAccess, present_member
from ordinal.web.member_api.order_desk import OrderDesk
from ordinal.web.member_api.presenter import present_event, present_loss, present_news
from ordinal.web.member_api.reports import BATCH_RECORDS, Positions, ReportStream, format_cursor

MEMBER_MESSAGE_BYTES = 4_096
"""The largest size of a request's body, or of a WebSocket message from the client."""
MEMBER_SOCKETS = 16
"""The most open WebSockets of one token. A further one is rejected."""
MEMBER_SOCKET_REQUESTS = 100
"""The most unanswered requests of one WebSocket. At this limit the monitor stops reading from the socket."""
HEARTBEAT_S = 5
MEMBER_SILENCE_S = 5
"""Time without a message or a pong after which a WebSocket with cancel on disconnect counts as lost."""
_PING_INTERVAL_S = 1
_BYTES_PER_PING = 8_192
"""The bytes of output after which a WebSocket with cancel on disconnect gets an extra ping.

A burst can take minutes on a slow link. A ping behind the burst would be answered too late, so pings are mixed in.
"""
_KEPT_PINGS = 4_096
_CURSOR_WAIT_S = 3
"""The seconds to wait for this monitor to catch up with a client's cursor, which may come from another monitor.

After that, a round trip to the matcher shows whether the cursor is really ahead of the events.
"""
_CONNECT_COST = 20
"""The cost of a new WebSocket for the rate limit, in requests. It is high because a cursor can cause a log read."""
_TURN_RECORDS = 32
"""The most events that are sent in one turn. They take about a millisecond."""
_BUFFER_BYTES = 64 * 1024
_CLOSE_S = 2
_OVERLOAD_PAUSE_S = 0.1

_encode = msgspec.json.Encoder().encode


class _Envelope(msgspec.Struct):
    request_id: Identifier


class MemberConnection:
    """Serves one client's WebSocket.

    The first message has the token. Its secret is passed to `admit`, which is `Members.admit`. Then `authenticate`
    returns the token's access, or raises ApiError.
    """

    _access: TokenAccess
    _positions: Positions
    """The positions after the last event that was sent."""

    def __init__(
        self,
        request: web.Request,
        authenticate: Callable[[Authenticate], TokenAccess],
        admit: Callable[[str], Awaitable[None]],
        turns: PacedQueue,
        timeout_ms: int,
    ) -> None:
        self._request = request
        self._share = get_share(request)
        self._connection = get_connection(request)
        self._authenticate = authenticate
        self._admit = admit
        self._turns = turns
        self._timeout_s = timeout_ms / 1000
        # Add 1 to `max_msg_size`, because aiohttp rejects a message of exactly that size.
        self._socket = MeteredWebSocket(
            timeout=_CLOSE_S,
            compress=False,
            max_msg_size=MEMBER_MESSAGE_BYTES + 1,
            writer_limit=_BUFFER_BYTES,
            autoping=False,
        )
        self._tasks: set[asyncio.Future[None]] = set()
        self._slots = asyncio.Semaphore(MEMBER_SOCKET_REQUESTS)
        self._silent_s = 0
        self._is_watched = False
        """Whether the connection has cancel on disconnect."""
        self._is_waiting_for_slot = False
        self._pings: deque[MonotonicSeconds] = deque(maxlen=_KEPT_PINGS)
        """When the latest unanswered pings were sent."""
        self._ping_count = 0
        self._bytes_since_ping = 0
        self._arrived_s = self._connection.arrived_s
        """The earliest time at which the next request can have arrived. It is used to detect stale orders."""
        self._ended: asyncio.Future[ApiError | None] = asyncio.get_running_loop().create_future()

    async def serve(self) -> web.StreamResponse:
        """Upgrade the request, and serve it until either side closes. Raises ApiError if it is no handshake."""
        is_handshake, transport = False, self._request.transport
        with suppress(ValueError):  # aiohttp fails on a header that is not ASCII
            is_handshake = self._socket.can_prepare(self._request).ok
        if not is_handshake or self._request.query:
            raise ApiError("invalid_request", "this path needs a WebSocket handshake without parameters")
        if transport is None or transport.is_closing():
            return web.Response()
        try:
            with suppress(OSError):  # includes TimeoutError
                transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
                await self._socket.prepare(self._request)
                if (error := await self._run()) is not None:
                    note_failure(self._request, error)
                async with asyncio.timeout(_CLOSE_S):
                    await self._close(error, can_write=not transport.get_write_buffer_size())
        finally:
            if transport.get_write_buffer_size():
                transport.abort()
        return self._socket if self._socket.prepared else web.Response()

    async def _run(self) -> ApiError | None:
        try:
            self._start(self._read())
            return await self._ended
        finally:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _close(self, error: ApiError | None, can_write: bool) -> None:
        if not can_write:
            return
        code = WSCloseCode.OK
        if error is not None and not self._socket.closed:
            await self._send(RequestError(None, error.code, error.message))
            code = WSCloseCode.TRY_AGAIN_LATER if error.code in TEMPORARY_CODES else WSCloseCode.POLICY_VIOLATION
        await self._socket.close(code=code, drain=False)

    def _end(self, error: ApiError | None) -> None:
        if not self._ended.done():
            self._ended.set_result(error)

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        task = start_awaited(self._share.meter(work))  # `_on_task_done` reads the result
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)

    def _on_task_done(self, task: asyncio.Future[None]) -> None:
        self._tasks.discard(task)
        try:
            task.result()
        except asyncio.CancelledError, OSError:
            self._end(None)
        except Exception as error:
            self._end(to_api_error(error, messages.STREAM_PATH))

    async def _send(self, message: messages.VenueMessage) -> None:
        await self._send_frame(_encode(message))

    async def _send_frame(self, frame: bytes) -> None:
        await self._socket.send_frame(frame, WSMsgType.TEXT)
        self._bytes_since_ping += len(frame)
        if self._is_watched and self._bytes_since_ping >= _BYTES_PER_PING:
            await self._ping()

    # --- requests

    async def _read(self) -> None:
        try:
            async with limit_time(self._timeout_s):
                first = await self._socket.receive()
        except TimeoutError:
            raise ApiError("request_timeout", f"no `authenticate` message within {self._timeout_s:g} s") from None
        hello = _decode(first.data, Authenticate) if first.type is WSMsgType.TEXT else None
        if hello is None:
            raise ApiError("invalid_request", "the first message must be `authenticate`, with a token and any cursor")
        await self._admit(hello.token.strip())
        async with attempt_secret(self._request, hello.token.strip()):
            access = self._access = self._authenticate(hello)
        if len(access.sockets) >= MEMBER_SOCKETS:
            raise ApiError("overloaded", f"token {access.token.name} has {MEMBER_SOCKETS} WebSockets; close one")
        access.sockets.add(self._end)
        with ExitStack() as stack:
            stack.callback(access.sockets.discard, self._end)
            renew_connection(self._request, is_protected=True, token=access.token)
            desk = access.open_desk(_CONNECT_COST)
            self._positions = await desk.run(partial(_find_start, desk, hello.cursor))
            if hello.cancel_on_disconnect:
                stack.enter_context(access.session.cancel_on_disconnect())
                await desk.run(access.session.wait_until_ready)
                self._is_watched = True
                self._start(self._watch_for_silence())
            await self._acknowledge(hello)
            self._start(self._send_pings())
            self._start(self._send_events())
            self._start(self._send_heartbeats())
            await self._read_requests()
            self._end(None)

    async def _acknowledge(self, hello: Authenticate) -> None:
        """Answer the first message. A client that reads from the start also gets the news item of each data loss."""
        member, cursor = msgspec.structs.asdict(present_member(self._access.token)), format_cursor(self._positions)
        reader = self._access.reports.reader
        await self._send(
            messages.Authenticated(
                **member,
                cursor=cursor,
                cancel_on_disconnect=hello.cancel_on_disconnect,
                data_loss=reader.latest_loss or msgspec.UNSET,
            )
        )
        if hello.cursor == messages.START:
            for loss in reader.losses:
                await self._send(messages.NewsEvent(**msgspec.structs.asdict(present_loss(loss)), cursor=cursor))

    async def _read_requests(self) -> None:
        while True:
            idle_since_s = None if self._has_unread_input() else time.monotonic()
            if (message := await anext(self._socket, None)) is None:
                return
            if idle_since_s is not None:
                self._arrived_s = max(idle_since_s, self._connection.arrived_s)
            self._silent_s = 0
            if message.type is WSMsgType.TEXT:
                self._is_waiting_for_slot = True
                await self._slots.acquire()
                self._is_waiting_for_slot = False
                self._start(self._answer(message.data, self._arrived_s))
            elif message.type is WSMsgType.BINARY:
                raise ApiError("invalid_request", "binary message; send JSON as text")
            elif not (message.type is WSMsgType.PONG and self._on_pong(message.data)):
                self._access.open_desk()  # counts towards the rate limit
                if message.type is WSMsgType.PING:
                    await self._socket.pong(message.data)

    def _has_unread_input(self) -> bool:
        """Return whether the client has sent input that the monitor has not started to process."""
        socket = self._socket
        return (
            self._is_waiting_for_slot
            or socket.is_delaying
            or socket.has_messages
            or self._connection.has_waiting_input()
        )

    async def _answer(self, text: str, arrived_s: MonotonicSeconds) -> None:
        reply: messages.VenueMessage
        try:
            desk = self._access.open_desk(1, arrived_s)
            request: OrderRequest = decode_body(text.encode(), OrderRequest, REMEDIES)  # type: ignore[arg-type]
            check_role(self._access.token, "trader")
            reply = await desk.run(partial(_execute, desk, request))
        except ApiError as error:
            if (envelope := _decode(text, _Envelope)) is None:
                raise
            note_failure(self._request, error)
            reply = RequestError(envelope.request_id, error.code, error.message, (error.outcome or {}).get("order"))
            # Delay the reply. A flood then fills all request slots, and the rest of it stays unread in the socket.
            if error.code == "overloaded":
                await asyncio.sleep(_OVERLOAD_PAUSE_S)
        await self._send(reply)
        self._slots.release()

    # --- pings

    async def _send_pings(self) -> None:
        """Ping the client every second if it has cancel on disconnect, or if its requests are waiting.

        In the second case, the pong helps to estimate how long the requests have waited (see `_on_pong`).
        """
        while True:
            await asyncio.sleep(_PING_INTERVAL_S)
            if self._is_watched or self._has_unread_input():
                await self._ping()

    async def _ping(self) -> None:
        self._ping_count += 1
        self._bytes_since_ping = 0
        self._pings.append(time.monotonic())
        await self._socket.ping(self._ping_count.to_bytes(8))

    def _on_pong(self, data: bytes) -> bool:
        """Handle a pong, and return whether it answers one of this connection's pings.

        The client sent all later input after it got that ping, so `_arrived_s` advances to the time of the ping. A
        client may answer only the latest of several pings.
        """
        later_pings = self._ping_count - int.from_bytes(data)
        if not 0 <= later_pings < len(self._pings):
            return False
        while len(self._pings) > later_pings:
            self._arrived_s = max(self._arrived_s, self._pings.popleft())
        return True

    async def _watch_for_silence(self) -> None:
        """Raise ApiError, which ends the connection, once the client has been silent for MEMBER_SILENCE_S.

        The client is not blamed for the venue's delays. Silence is counted in sleeps and not by the clock, so a long
        pause of the monitor counts as one second. A second in which the client's input waits for the venue does not
        count at all, unless the client has also stopped reading.
        """
        while self._silent_s < MEMBER_SILENCE_S:
            positions = dict(self._positions)
            await asyncio.sleep(_PING_INTERVAL_S)
            if not self._has_unread_input() or (positions == self._positions and self._connection.is_output_blocked()):
                self._silent_s += _PING_INTERVAL_S
        problem = f"no message or pong for {MEMBER_SILENCE_S} s, so cancel_on_disconnect applies"
        raise ApiError("request_timeout", f"{problem}; keep reading the WebSocket, so that its pings are answered")

    # --- events

    async def _send_heartbeats(self) -> None:
        was_connected = True
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            is_connected = self._access.reports.reader.client.connected
            # check twice, because a monitor needs a moment to reconnect after a pause
            if not (is_connected or was_connected):
                raise ApiError("not_ready", "the venue's log cannot be reached; reconnect with the last cursor")
            was_connected = is_connected
            renew_connection(self._request, is_protected=True, token=self._access.token)
            await self._send(messages.StreamHeartbeat(format_cursor(self._positions)))

    async def _send_events(self) -> None:
        reports, changed = self._access.reports, asyncio.Event()
        reports.readers.add(changed)
        try:
            while True:
                changed.clear()
                behind = [name for name, it in reports.event_streams.items() if self._positions[name] < it.end]
                for name in behind:
                    await self._send_batch(name, reports.event_streams[name])
                if not behind:
                    await changed.wait()
        finally:
            reports.readers.discard(changed)

    async def _send_batch(self, partition: str, stream: ReportStream) -> None:
        first = self._positions[partition]
        try:
            payloads = await self._access.reports.read(stream, first, min(stream.end, first + BATCH_RECORDS))
        except HistoryRemovedError:
            problem = "cursor: the venue no longer has the events that follow it"
            raise ApiError("history_removed", f"{problem}; start again from GET /api/v1/orders") from None
        for offset in range(0, len(payloads), _TURN_RECORDS):
            if offset:
                await asyncio.sleep(0)
            # Wait for a turn. Otherwise one member with many sockets could use up the CPU time that all tokens share,
            # including the operator's.
            await self._share.wait_for_turn()
            encode = partial(
                _encode_events, partition, payloads[offset : offset + _TURN_RECORDS], dict(self._positions)
            )
            if len(payloads) == BATCH_RECORDS:  # a full batch means a backlog, whose encoding is paced
                async with self._turns.take_turn(name_holder(self._access.token)):
                    frames = encode()
            else:
                frames = encode()
            gather_output(self._request)  # one system call for the events, and usually for the request's reply too
            for frame in frames:
                self._positions[partition] += 1
                if frame is not None:
                    await self._send_frame(frame)


async def _find_start(desk: OrderDesk, cursor: str | None) -> Positions:
    """Return the positions from which to send events: those of the cursor, or else the current ends.

    A cursor can be ahead of this monitor just because the monitor lags. It is therefore rejected only after the monitor
    has caught up with the matcher. If that takes too long, `desk` times out with an error that can be retried.
    """
    reports = desk.reports
    positions = reports.ends if cursor is None else reports.parse_cursor(cursor)
    with suppress(TimeoutError):
        async with asyncio.timeout(_CURSOR_WAIT_S):
            await reports.wait_until(lambda: all(positions[name] <= end for name, end in reports.ends.items()))
    for partition, stream in reports.event_streams.items():
        if positions[partition] > stream.end:
            await desk.catch_up(stream.partition)
        if positions[partition] > stream.end:
            problem = f"cursor: {cursor} is ahead of the participant's events, which end at {partition}:{stream.end}"
            raise ApiError("conflict", f"{problem}; start again from GET /api/v1/orders")
    return positions


def _encode_events(partition: str, payloads: list[bytes], positions: Positions) -> list[bytes | None]:
    """Encode the records that follow `positions`, and advance it. A record that is not an event gives None."""
    frames = []
    for record in map(decode_user_stream, payloads):
        positions[partition] += 1
        event = _present_record(partition, record, format_cursor(positions))
        frames.append(None if event is None else _encode(event))
    return frames


def _present_record(partition: str, record: UserStreamPayload, cursor: str) -> messages.VenueMessage | None:
    if type(record) is NotDelivered:
        return messages.EventWithheld(cursor)
    if type(record) is NewsDelivered:
        return messages.NewsEvent(**msgspec.structs.asdict(present_news(record)), cursor=cursor)
    return present_event(partition, record, cursor)


def _decode[Schema](text: str, schema: type[Schema]) -> Schema | None:
    """Decode a message, or return None. The decoding error is dropped, because its text could quote a token."""
    try:
        return decode_body(text.encode(), schema, {})
    except ApiError:
        return None


async def _execute(desk: OrderDesk, request: OrderRequest) -> messages.VenueMessage:
    if isinstance(request, messages.EnterOrder):
        order = await desk.enter(request.order)
    elif isinstance(request, messages.ReplaceOrder):
        order = await desk.replace(request.order_id, request.amendment)
    elif isinstance(request, messages.CancelOrder):
        order = await desk.cancel(request.order_id)
    else:
        return messages.CancelResult(await desk.cancel_all(request.symbol, request.side), request.request_id)
    return messages.OrderResult(request.request_id, order)
