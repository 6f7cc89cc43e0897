"""No client, console or documented proxy gives up on a query before the venue does."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from datetime import date
from functools import partial
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from exchange.ledger.service.limits import LedgerServiceLimits
from ordinal.api.errors import ApiError
from ordinal.api.time_limits import MEMBER_QUERY_TIMEOUT_S, PAGE_TIMEOUT_S, QUERY_TIMEOUT_S
from ordinal.client import connect, connect_admin
from ordinal.client.member import AsyncClient
from tests.tidy.sources import ROOT

LEDGER_S = LedgerServiceLimits().ledger_timeout_ms / 1000
CASES = {
    "list": (connect_admin, lambda it: it.list_commands(), QUERY_TIMEOUT_S),
    "checked command": (connect_admin, lambda it: it.delist("ALFA"), QUERY_TIMEOUT_S),
    "page": (connect_admin, lambda it: anext(it.follow("sym-1", patience_s=0)), PAGE_TIMEOUT_S),
    "ledger statement": (connect, lambda it: it.get_statement(date(2026, 1, 1)), QUERY_TIMEOUT_S),
    "history, with the short timeout of a monitor": (
        partial(connect, timeout_s=2),
        lambda it: it.list_history("ACME"),
        LEDGER_S,
    ),
    "accounts, with that timeout": (partial(connect, timeout_s=2), lambda it: it.list_accounts(), LEDGER_S),
    "overdrawn, with that timeout": (partial(connect, timeout_s=2), lambda it: it.list_overdrawn(), LEDGER_S),
    "member statement": (AsyncClient, lambda it: it.get_statement(), MEMBER_QUERY_TIMEOUT_S),
    "trades": (AsyncClient, lambda it: it.list_trades("ALFA"), MEMBER_QUERY_TIMEOUT_S),
    "candles": (AsyncClient, lambda it: it.list_candles("ALFA"), MEMBER_QUERY_TIMEOUT_S),
}


class SkippingLoop(asyncio.SelectorEventLoop):
    """Its clock almost stands still, except when the test skips time."""

    skipped_s = 0.0

    def time(self) -> float:
        return super().time() / 100 + self.skipped_s


@pytest.mark.parametrize(("open_client", "call", "limit_s"), CASES.values(), ids=CASES)
def test_client_gets_the_answer_that_comes_at_the_time_limit(
    open_client: Callable[[str, str], Any], call: Callable[[Any], Awaitable[object]], limit_s: float
) -> None:
    loop = SkippingLoop()

    async def answer_late(request: web.BaseRequest) -> web.Response:
        for _ in range(100):  # the clients would take one long step for a pause of their own
            loop.skipped_s += (limit_s + float(request.query.get("wait_s", 0))) / 100
            await asyncio.sleep(0)
        return web.json_response({"code": "query_timeout", "message": "from the venue"}, status=504)

    async def ask() -> None:
        async with RawTestServer(answer_late) as server, open_client(str(server.make_url("")), "token") as client:
            await call(client)

    with asyncio.Runner(loop_factory=lambda: loop) as runner, pytest.raises(ApiError, match="from the venue"):
        runner.run(ask())


@pytest.mark.parametrize(
    ("file", "pattern", "limit_s"),
    [
        ("ordinal/web/console/static/api.js", r"const TIMEOUT_MS = (\d+)_?000;", MEMBER_QUERY_TIMEOUT_S),
        ("docs/venue/https-address.md", r"proxy_read_timeout (\d+)s;", QUERY_TIMEOUT_S),
    ],
)
def test_console_and_proxy_wait_longer_than_the_venue(file: str, pattern: str, limit_s: int) -> None:
    (seconds,) = re.findall(pattern, (ROOT / file).read_text())
    assert int(seconds) > limit_s
