"""Keeps the WebSocket open whose end makes the venue cancel a token's orders."""

import asyncio
from contextlib import AsyncExitStack, suppress

import aiohttp
import msgspec

from ordinal.api import member_messages as messages
from ordinal.api.errors import ApiError
from ordinal.client.http import NotSentError
from ordinal.client.local_book import Connect
from ordinal.runtime.reasons import reason_of
from ordinal.runtime.tasks import log_failure, spawn

_decode_reply = msgspec.json.Decoder(messages.Authenticated | messages.RequestError).decode


class DisconnectWatch:
    """A WebSocket with cancel on disconnect. Once it is lost, the token has no orders to protect until its next one."""

    def __init__(self, open_socket: Connect, token: str) -> None:
        self._open_socket = open_socket
        self._token = token
        self._opening = asyncio.Lock()
        self._reading: asyncio.Task[None] | None = None

    async def connect(self) -> None:
        """Return once the WebSocket is open. Raises NotSentError if it cannot be reached, and otherwise ApiError."""
        async with self._opening:
            if self._reading is None or self._reading.done():
                self._reading = spawn(_answer_pings(await self._authenticate()), log_failure)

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


async def _answer_pings(socket: aiohttp.ClientWebSocketResponse) -> None:
    """Read until the connection ends. aiohttp answers a ping only while a task reads."""
    with suppress(OSError, aiohttp.ClientError):
        async with socket:
            async for _ in socket:
                pass
