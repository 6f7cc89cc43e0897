"""Keeps the WebSocket open whose end makes the venue cancel a token's orders."""

import asyncio
from contextlib import AsyncExitStack, suppress

import aiohttp
import msgspec

from ordinal.api import member_messages as messages
from ordinal.api.errors import ApiError
from ordinal.client.http import NotSentError
from ordinal.client.local_book import Connect
from ordinal.client.runtime import log_failure, reason_of, spawn

_SILENCE_S = 5
"""The venue sends a ping every second."""
_decode_reply = msgspec.json.Decoder(messages.Authenticated | messages.RequestError).decode


class DisconnectWatch:
    """A WebSocket with cancel on disconnect. Once it is lost, the token has no orders to protect until its next one.

    Silence alone does not end it: the venue may only be busy, and closing it would cancel the orders.
    """

    def __init__(self, open_socket: Connect, token: str) -> None:
        self._open_socket = open_socket
        self._token = token
        self._opening = asyncio.Lock()
        self._reading: asyncio.Task[None] | None = None
        self._is_silent = False
        self._is_in_doubt = False

    async def connect(self) -> None:
        """Return once the WebSocket is open. Raises NotSentError if it cannot be reached, and otherwise ApiError."""
        async with self._opening:
            if self._reading is None or self._reading.done():
                self._reading = spawn(self._answer_pings(await self._authenticate()), log_failure)

    def on_not_ready(self) -> None:
        """Note a `not_ready`. A venue that answers a request while the WebSocket stays silent has lost the latter."""
        self._is_in_doubt = self._is_silent

    async def close(self) -> None:
        """Close the WebSocket."""
        if self._reading is not None:
            self._reading.cancel()
            await asyncio.wait([self._reading])

    async def _authenticate(self) -> aiohttp.ClientWebSocketResponse:
        hello = messages.Authenticate(self._token, cancel_on_disconnect=True)
        try:
            async with AsyncExitStack() as stack:
                socket = await stack.enter_async_context(await self._open_socket())
                await socket.send_str(msgspec.json.encode(hello).decode())
                frame = await socket.receive()
                if frame.type is not aiohttp.WSMsgType.TEXT:
                    raise NotSentError("the WebSocket for cancel_on_disconnect was closed")
                if isinstance(reply := _decode_reply(frame.data), messages.RequestError):
                    raise ApiError(reply.code, reply.message)
                stack.pop_all()
                return socket
        except (OSError, aiohttp.ClientError) as error:  # includes TimeoutError
            raise NotSentError(f"no WebSocket for cancel_on_disconnect: {reason_of(error)}") from error

    async def _answer_pings(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        """Read until the connection ends. aiohttp answers a ping only while a task reads."""
        self._is_silent = self._is_in_doubt = False
        with suppress(OSError, aiohttp.ClientError):
            async with socket:
                while not socket.closed:
                    try:
                        await socket.receive(_SILENCE_S)
                        self._is_silent = self._is_in_doubt = False
                    except TimeoutError:
                        if self._is_in_doubt:
                            return
                        self._is_silent = True
