"""One WebSocket connection: its send queue, its limits and its closing handshake."""

import asyncio
import socket
import struct
import time
from collections.abc import Iterator
from contextlib import suppress

from aiohttp import WSCloseCode, WSMsgType, web

from exchange.market_data.backlog import MARKET_DATA_BACKLOG_BYTES, SharedOutput
from exchange.records.trading.entities import Token
from exchange.runtime.operating_system import set_send_timeout
from exchange.runtime.pacer import Pacer
from exchange.runtime.tasks import start_awaited
from exchange.telemetry.log import logger
from ordinal.api.errors import ApiError
from ordinal.http.connections import MeteredWebSocket, get_connection, get_share, renew_connection
from ordinal.http.disconnects import Disconnect, Disconnects
from ordinal.http.limits import HTTP_PROGRESS_BYTES, HttpLimits
from ordinal.http.tokens import SUBPROTOCOL, name_holder
from ordinal.web.public_api.subscriptions import Frame, WebSocketSubscriber, parse_message
from ordinal.web.public_api.whole_books import WholeBooks

WEBSOCKET_MESSAGE_BYTES = 1_024
"""The largest size of a client's message. A larger message closes the connection."""
WEBSOCKET_MESSAGES_PER_S = 100
"""The most messages and pings that one client may send in a second. More close the connection."""
log = logger()

SLOW_CONSUMER = 4000
"""The close code for a client that keeps falling behind, or has stopped reading."""

_SLOW_CLOSE_S = 300
"""The close timeout for a slow consumer. It is long, because the client must first read the data before the close."""

_SOCKET_BUFFER_BYTES = 64 * 1024
"""The size of the socket's send buffer.

It also limits the bytes that are sent but not acknowledged, which could otherwise pile up in a router or a client.
"""
_UNPACED_BYTES = 16 * 1024
"""The largest backlog that is sent without pacing.

A larger backlog is a burst. The bursts of all connections together get only a limited share of the loop's time.
"""


class WebSocketConnection:
    """Serves one client. The feed never waits for it: its messages wait in a backlog."""

    def __init__(
        self,
        request: web.Request,
        token: Token | None,
        books: WholeBooks,
        limits: HttpLimits,
        disconnects: Disconnects,
        output: SharedOutput,
        pacer: Pacer,
    ) -> None:
        self._pacer = pacer
        self.address = request.remote or ""
        self.holder = None if token is None else name_holder(token)
        self._client = self.holder or self.address
        self._token = token
        self._disconnects = disconnects
        self._request = request
        self._books = books
        self._share = get_share(request)
        self._limits = limits
        self._timeout_s = limits.http_client_timeout_ms / 1000
        # Compression is off, because every update would be compressed again for each connection. `max_msg_size` has 1
        # added, because aiohttp rejects a message of exactly that size.
        self._socket = MeteredWebSocket(
            timeout=_SLOW_CLOSE_S,
            protocols=[SUBPROTOCOL],
            autoping=False,
            compress=False,
            max_msg_size=WEBSOCKET_MESSAGE_BYTES + 1,
            writer_limit=_SOCKET_BUFFER_BYTES,
        )
        self._is_building_reply = False
        """Whether a queued snapshot is still being built (`whole_books.py`). Nothing is sent meanwhile."""
        self._has_messages = asyncio.Event()
        self._reply_sent = asyncio.Event()
        self._closing: asyncio.Future[tuple[int, str]] = asyncio.get_running_loop().create_future()
        self.subscriber = WebSocketSubscriber(output, self._on_queued, limits.websocket_subscriptions, self._client)

    def check_handshake(self) -> None:
        """Raise ApiError if the request is not a WebSocket handshake."""
        with suppress(ValueError):  # aiohttp fails on a header that is not ASCII
            if self._socket.can_prepare(self._request).ok:
                return
        raise ApiError("invalid_request", "this path needs a WebSocket handshake; use a WebSocket client")

    async def serve(self) -> web.StreamResponse:
        """Upgrade the request, and serve it until either side closes."""
        renew_connection(self._request, is_protected=True, token=self._token)
        transport = self._request.transport
        if transport is None or transport.is_closing():
            return web.Response()
        try:
            with suppress(OSError):  # includes TimeoutError
                accepted = transport.get_extra_info("socket")
                accepted.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SOCKET_BUFFER_BYTES)
                # Keep unsent updates in the backlog and not in the transport, so that heartbeats can overtake them.
                transport.set_write_buffer_limits(high=1)
                # Turn off the send timeout, with which the kernel would drop a slow client without a close code.
                set_send_timeout(accepted, 0)
                await self._socket.prepare(self._request)
                code, reason = await self._exchange_messages()
                # Close without a drain. Cancelling the writer task has also cancelled aiohttp's drain future.
                async with asyncio.timeout(_SLOW_CLOSE_S if code == SLOW_CONSUMER else self._timeout_s):
                    await self._socket.close(code=code, message=reason.encode(), drain=False)
        finally:
            if transport.get_write_buffer_size():
                transport.abort()
        return self._socket if self._socket.prepared else web.Response()

    def close(self, code: int, reason: str) -> None:
        """Discard the queued messages, and close with a code and a reason of at most 123 bytes."""
        if not self._closing.done():
            self._closing.set_result((code, reason))
            self.subscriber.clear()

    def evict(self) -> None:
        """Close the connection to make room for that of another client."""
        self._disconnects.add(Disconnect.WEBSOCKET_EVICTED, peer=self.address)
        if self._closing.done() and self._request.transport is not None:
            self._request.transport.abort()
        self.close(WSCloseCode.TRY_AGAIN_LATER, "the venue is full, and this token or address has the most connections")

    def close_as_costly(self) -> None:
        """Close the connection because WEBSOCKET_UPDATE_WORK ran out before it got an update."""
        self._disconnects.add(Disconnect.COSTLY_WEBSOCKET, peer=self.address, limit="websocket_update_work")
        self.close(WSCloseCode.TRY_AGAIN_LATER, "the venue is busy; subscribe to fewer symbols, or to a smaller depth")

    async def _exchange_messages(self) -> tuple[int, str]:
        """Run until the connection must close, and return the close code and reason."""
        # Only the reader's CPU time is charged to the client. The writer's work is caused by trading, not by the
        # client, and `send_updates` limits it.
        tasks = (start_awaited(self._share.meter(self._read())), start_awaited(self._write()))
        try:
            await asyncio.wait((self._closing, *tasks), return_when=asyncio.FIRST_COMPLETED)
        finally:
            self.close(WSCloseCode.OK, "")
            for task in tasks:
                task.cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
        for result in results:
            if isinstance(result, Exception) and not isinstance(result, OSError):
                log.error("WebSocket failed", exc_info=result)
                return WSCloseCode.INTERNAL_ERROR, "internal error; see the log of the venue"
        return self._closing.result()

    async def _read(self) -> None:
        limit, second_end, count = WEBSOCKET_MESSAGES_PER_S, 0.0, 0
        async for message in self._socket:
            if (now := time.monotonic()) >= second_end:
                second_end, count = now + 1, 0
            count += 1
            if count > limit:
                self.close(WSCloseCode.POLICY_VIOLATION, f"more than {limit} messages in a second; send fewer")
            elif message.type is WSMsgType.BINARY:
                self.close(WSCloseCode.UNSUPPORTED_DATA, "binary message; send JSON as text")
            elif message.type is WSMsgType.PING:
                await self._socket.pong(message.data)
            elif message.type is WSMsgType.TEXT:
                await self._answer(message.data)
            if self._closing.done():
                return

    async def _answer(self, text: str) -> None:
        """Reply to a message, and wait until the reply is written, so that the queue holds at most one snapshot."""
        if self._closing.done():  # the feed may have ended
            return
        request = parse_message(text)
        async with self._books.open_market(request, self._client, self._share) as market:
            encode_reply = self.subscriber.handle(request, market)
            self.subscriber.backlog.add(self._note_reply_sent(), 0)
            self._is_building_reply = True
        encode_reply()  # encode in this task, whose CPU time is charged to the client
        self._is_building_reply = False
        self._has_messages.set()
        self._reply_sent.clear()
        await self._reply_sent.wait()

    def _note_reply_sent(self) -> Iterator[Frame]:
        self._reply_sent.set()
        yield from ()

    def _on_queued(self) -> None:
        if self._closing.done():
            self.subscriber.clear()
        elif self.subscriber.backlog.is_overrun:
            self._close_as_slow(f"more than {MARKET_DATA_BACKLOG_BYTES} bytes behind the feed")
        else:
            self._has_messages.set()

    def check_progress(self) -> None:
        """Close the connection if the client has kept falling behind for too long. Call this every second."""
        backlog, limit = self.subscriber.backlog, self._limits.websocket_buffer_bytes
        connection = get_connection(self._request)
        taken_bytes = connection.count_taken_bytes()
        is_stuck = taken_bytes - backlog.taken_bytes < HTTP_PROGRESS_BYTES / self._timeout_s
        is_far_behind = backlog.unsent_bytes > limit
        is_blocked = (is_stuck or is_far_behind) and connection.is_output_blocked()
        backlog.count_second(is_blocked, connection.written_bytes, taken_bytes)
        if backlog.lost_s > self._timeout_s and not self._closing.done():
            waited = f"a message has waited for {self._timeout_s:g} s"
            self._close_as_slow(f"more than {limit} bytes unsent" if is_far_behind else waited)

    def _close_as_slow(self, reason: str) -> None:
        self._disconnects.add(Disconnect.SLOW_WEBSOCKET, peer=self.address, reason=reason)
        self.close(SLOW_CONSUMER, f"slow consumer: {reason}; read faster or subscribe to less")

    async def _write(self) -> None:
        backlog = self.subscriber.backlog
        while await self._has_messages.wait():
            self._has_messages.clear()
            while self.subscriber.has_pending and not self._is_building_reply:
                if backlog.unsent_bytes > _UNPACED_BYTES:
                    await self._pacer.meter(self._write_paced())
                else:
                    await self._write_next()

    async def _write_paced(self) -> None:
        await self._pacer.pause()
        backlog = self.subscriber.backlog
        rest_bytes = backlog.unsent_bytes - _UNPACED_BYTES
        while backlog and backlog.unsent_bytes > rest_bytes and not self._is_building_reply:
            await self._write_next()

    async def _write_next(self) -> None:
        if (frame := self.subscriber.pop()) is not None:
            await self._write_frame(frame)

    async def _write_frame(self, frame: Frame) -> None:
        """Write a frame, and wait until the kernel has it.

        The header is built here, because aiohttp cannot write a fragmented message (RFC 6455, section 5.4).
        """
        transport, size = self._request.transport, len(frame.data)
        if transport is None or self._socket.closed:
            raise ConnectionResetError
        flags = (0x80 if frame.is_last else 0) | (WSMsgType.TEXT if frame.is_first else WSMsgType.CONTINUATION)
        if size < 126:
            header = struct.pack("!BB", flags, size)
        else:
            header = struct.pack("!BBH", flags, 126, size) if size < 2**16 else struct.pack("!BBQ", flags, 127, size)
        transport.write(header + frame.data)
        await self._request.writer.drain()
