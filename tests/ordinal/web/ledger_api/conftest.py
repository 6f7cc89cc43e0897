"""A ledger with an HTTP server, in the test's event loop."""

import asyncio
import json
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from exchange.hosting.process_config import LedgerServiceEntry
from exchange.ledger.service.limits import LedgerApiLimits
from exchange.records.trading.entities import Token
from exchange.streams.tls import TlsEntry
from ordinal.client.ledger import LedgerClient, connect
from ordinal.history.venue_log import observer_config
from ordinal.http.tokens import hash_token
from ordinal.http.wrong_tokens import WrongTokens
from ordinal.supervisor.node import write_process_config
from ordinal.web.ledger_api.run_ledger import ApiServer
from tests.exchange.ledger.service.harness import LedgerVenue, funded_venue
from tests.kit.configs import demo_venue

TOKENS = {
    hash_token(token.name): token
    for token in (
        Token(name="read", role="viewer"),
        Token(name="desk", role="market_operator"),
        Token(name="write", role="treasury"),
        Token(name="bank", role="treasury", shared_references=True),
        Token(name="bank-2", role="treasury", shared_references=True),
        Token(name="page", role="onboarding"),
        Token(name="admin", role="administrator"),
        Token(name="bob", role="viewer", accounts=("bob",)),
        Token(name="bob-2", role="trader", participant="bob"),
    )
}


class Api:
    """After four transactions, alice has 100.00 USD and bob has nothing. Each token is its own name."""

    def __init__(self, venue: LedgerVenue, stack: AsyncExitStack) -> None:
        self.venue = venue
        self._stack = stack
        self._writers: list[asyncio.StreamWriter] = []
        """Kept, because newer versions of Python close the connection of a writer that is no longer referenced."""

    def start(self, port: int = 0, tls: TlsEntry | None = None, **limits: int) -> None:
        config_path = write_process_config(observer_config(demo_venue(), self.venue.directory))
        self.server = ApiServer(self.venue.service, config_path, LedgerApiLimits(**limits), WrongTokens(30))
        self._stack.push_async_callback(self.server.close)
        self.server.set_tokens(TOKENS)
        self.port = self.server.listen_tcp(LedgerServiceEntry("127.0.0.1", port, tls), bool)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}"

    async def connect(self, token: str = "admin", **options: Any) -> LedgerClient:
        return await self._stack.enter_async_context(connect(self.url, token, **options))

    async def request(self, path: str, body: object = None, token: str = "admin") -> tuple[int, Any]:
        """GET, or POST a body. Return the status and the JSON."""
        data = body if isinstance(body, bytes | None) else json.dumps(body)
        method, headers = "GET" if body is None else "POST", {"Authorization": f"Bearer {token}"}
        async with aiohttp.request(method, self.url + path, data=data, headers=headers) as response:
            return response.status, await response.json()

    async def fail(self, path: str, body: object = None, token: str = "admin") -> tuple[int, str]:
        status, error = await self.request(path, body, token)
        return status, error["code"]

    async def send(self, data: bytes, source: str = "127.0.0.1") -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port, local_addr=(source, 0))
        self._writers.append(writer)
        self._stack.callback(writer.transport.abort)
        writer.write(data)
        return reader, writer


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    # Venue time stands still, but must be close to the `created_at` that the clients send.
    async with funded_venue(tmp_path, time.time_ns()) as venue, AsyncExitStack() as stack:
        running = Api(venue, stack)
        running.start()
        yield running
