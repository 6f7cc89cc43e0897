"""A client of the public API that validates every message against the OpenAPI document."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from decimal import Decimal
from functools import cache
from typing import Any

import aiohttp
from jsonschema import Draft202012Validator

from ordinal.admin.service import ADMIN_ROUTES
from ordinal.web.openapi import build_document
from ordinal.web.sign_in import SIGN_IN_ROUTE
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import DEADLINE_S

Json = dict[str, Any]
DOCUMENT: Json = json.loads(json.dumps(build_document((*ADMIN_ROUTES, SIGN_IN_ROUTE))))


@cache
def _validator(reference: str) -> Draft202012Validator:
    schemas = {
        name: schema | ({"additionalProperties": False} if "properties" in schema else {})
        for name, schema in DOCUMENT["components"]["schemas"].items()
    }
    root = {"$ref": reference, "components": {"schemas": schemas}}
    return Draft202012Validator(root, format_checker=Draft202012Validator.FORMAT_CHECKER)


def check_schema(name: str, value: object) -> None:
    """Validate a value against one of the document's schemas."""
    _validator(f"#/components/schemas/{name}").validate(value)


class RebuiltBook:
    """A book built from a snapshot and its updates. Checks the feed's guarantees after every change."""

    def __init__(self, snapshot: Json, depth: int) -> None:
        assert snapshot["type"] == "snapshot", snapshot
        self.latest = snapshot
        self.trades = list(snapshot["trades"])
        self._depth = depth
        self._sides = {
            side: {Decimal(level["price"]): level for level in snapshot[key]}
            for side, key in (("buy", "bids"), ("sell", "asks"))
        }

    def apply(self, update: Json) -> None:
        assert update["previous_book_sequence"] == self.latest["book_sequence"] <= update["book_sequence"]
        if update["book_sequence"] == self.latest["book_sequence"]:
            assert (len(self.latest["trades"] + self.latest["amended_trades"]), update["changes"]) == (500, [])
        bids, asks = self._sides.values()
        for change in update["changes"]:
            levels, price = self._sides[change["side"]], Decimal(change["price"])
            assert (levels.pop(price, None) is None) == (change["action"] == "new")
            if change["action"] != "delete":
                assert Decimal(change["quantity"]) > 0
                levels[price] = {key: change[key] for key in ("price", "quantity", "orders")}
            assert not self._depth or len(levels) <= self._depth
            assert not (bids and asks) or max(bids) < min(asks)
        self.latest = update
        self.trades += update["trades"]

    def list_levels(self) -> Json:
        """Return the sides in the form of `ordinal book --json`."""
        bids, asks = ([levels[price] for price in sorted(levels)] for levels in self._sides.values())
        return {"bids": bids[::-1], "asks": asks}


class Stream:
    """A WebSocket connection."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self.socket = socket
        self._sequence = 0

    async def receive(self, heartbeats: bool = False) -> Json:
        """Return the next message without its sequence number, which is checked."""
        async with asyncio.timeout(DEADLINE_S):
            while True:
                message = await self.socket.receive_json()
                _validator("#/components/schemas/ServerMessage").validate(message)
                self._sequence += 1
                assert message.pop("sequence") == self._sequence
                if heartbeats or message["type"] != "heartbeat":
                    return message

    async def request(self, kind: str, symbol: str, **options: object) -> Json:
        """Send a message, and return the next one that is not an update."""
        await self.socket.send_json({"type": kind, "symbol": symbol, **options})
        while (reply := await self.receive())["type"] == "update":
            pass
        return reply

    async def subscribe(self, symbol: str, depth: int, **options: bool) -> RebuiltBook:
        return RebuiltBook(await self.request("subscribe", symbol, depth=depth, **options), depth)

    async def wait_closed(self) -> tuple[int, str]:
        """Skip all messages, and return the close code and reason."""
        async with asyncio.timeout(DEADLINE_S):
            while (message := await self.socket.receive()).type is aiohttp.WSMsgType.TEXT:
                pass
        return message.data, message.extra


class ApiClient:
    """`session` has the monitor's address as its base URL."""

    def __init__(self, session: aiohttp.ClientSession) -> None:
        self.session = session
        self.sockets: list[aiohttp.ClientWebSocketResponse] = []

    async def get(self, name: str, **query: str | int) -> tuple[int, Json]:
        """Request /api/v1/NAME, and return the status and the body."""
        async with self.session.get(f"/api/v1/{name}", params=query) as response:
            body = await response.json()
        described = DOCUMENT["paths"][f"/api/v1/{name}"]["get"]["responses"][str(response.status)]
        if "$ref" in described:
            described = DOCUMENT["components"]["responses"][described["$ref"].rpartition("/")[2]]
            assert body["code"] in described["description"]
        _validator(described["content"]["application/json"]["schema"]["$ref"]).validate(body)
        return response.status, body

    async def wait_for(self, name: str, condition: Callable[[Json], object] = bool, **query: str | int) -> Json:
        """Poll until a successful response meets the condition, and return it."""
        async with asyncio.timeout(DEADLINE_S):
            while True:
                status, body = await self.get(name, **query)
                if status == 200 and condition(body):
                    return body
                await asyncio.sleep(0.02)

    async def connect(self, **options: Any) -> Stream:
        self.sockets.append(await self.session.ws_connect("/api/v1/stream", **options))
        return Stream(self.sockets[-1])


@asynccontextmanager
async def open_api(venue: RunningVenue, **connector: Any) -> AsyncIterator[ApiClient]:
    """Yield a client of a running venue."""
    url = f"http://127.0.0.1:{venue.http_port}"
    async with aiohttp.ClientSession(url, connector=aiohttp.TCPConnector(**connector)) as session:
        client = ApiClient(session)
        try:
            yield client
        finally:
            for socket in client.sockets:
                await socket.close()
