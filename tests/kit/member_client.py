"""A client of the member API that sends plain JSON, and validates all that it receives against the OpenAPI document."""

import asyncio
import re
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp

from tests.kit.operations import administer
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import DEADLINE_S
from tests.ordinal.web.public_api.api_client import DOCUMENT, Json, check_schema


def build_order(side: str = "buy", quantity: str = "10", price: str | None = "10.00", **more: object) -> Json:
    """Return an order in ALFA with a new ID."""
    order = {"client_order_id": uuid.uuid4().hex, "symbol": "ALFA", "side": side, "quantity": quantity, "price": price}
    return order | more


def add_token(venue: RunningVenue, name: str, participant: str, role: str = "trader") -> str:
    """Create a member token, and return its secret."""
    return administer(venue, "token", "add", name, "--role", role, "--participant", participant).split()[-1]


class MemberStream:
    """A private WebSocket. `first` is the reply to its `authenticate`."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self.socket = socket
        self.first: Json = {}

    async def receive(self, *skipped: str) -> Json:
        """Return the next message that is neither a heartbeat nor of a skipped type."""
        async with asyncio.timeout(DEADLINE_S):
            while True:
                message: Json = await self.socket.receive_json()
                check_schema("VenueMessage", message)
                if message["type"] not in ("heartbeat", *skipped):
                    return message

    async def request(self, kind: str, **fields: object) -> Json:
        """Send a request, and return the next message that is not an event."""
        await self.socket.send_json({"type": kind, "request_id": "r1", **fields})
        return await self.receive("event")


class MemberClient:
    """Uses one token."""

    def __init__(self, session: aiohttp.ClientSession, token: str) -> None:
        self.session = session
        self._token = token

    async def call(self, method: str, path: str, body: object = None, **query: Any) -> tuple[int, Json]:
        """Request /api/v1/PATH, and return the status and the body."""
        headers = {"Authorization": f"Bearer {self._token}"}
        async with self.session.request(method, f"/api/v1/{path}", json=body, params=query, headers=headers) as reply:
            result = await reply.json()
        if reply.ok:
            described = DOCUMENT["paths"]["/api/v1/" + re.sub("/.+", "/{order_id}", path)][method.lower()]
            schema = described["responses"]["200"]["content"]["application/json"]["schema"]
            check_schema(schema["$ref"].rpartition("/")[2], result)
        return reply.status, result

    async def expect(self, method: str, path: str, body: object = None, **query: Any) -> Json:
        """Return the body of a request that must succeed."""
        status, result = await self.call(method, path, body, **query)
        assert status == 200, result
        return result

    async def fail(self, method: str, path: str, body: object = None, **query: Any) -> tuple[int, str]:
        """Return the status and the code of a request that must fail."""
        status, result = await self.call(method, path, body, **query)
        assert status != 200, result
        return status, result["code"]

    async def enter(self, *terms: Any, **more: Any) -> Json:
        """Enter an order of `build_order`, which must be accepted."""
        return await self.expect("POST", "orders", build_order(*terms, **more))

    @asynccontextmanager
    async def open_stream(self, **fields: object) -> AsyncIterator[MemberStream]:
        """Connect, and send `authenticate`."""
        async with self.session.ws_connect("/api/v1/member/stream") as socket:
            stream = MemberStream(socket)
            await socket.send_json({"type": "authenticate", "token": self._token, **fields})
            stream.first = await stream.receive()
            yield stream


@asynccontextmanager
async def open_member(venue: RunningVenue, token: str, port: int = 0) -> AsyncIterator[MemberClient]:
    """Yield a client of a running venue."""
    async with aiohttp.ClientSession(f"http://{venue.host}:{port or venue.http_port}") as session:
        yield MemberClient(session, token)
