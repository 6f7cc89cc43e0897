"""Wrong tokens are logged, counted and limited, and valid ones keep working."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import aiohttp
import pytest
from structlog.testing import capture_logs

from exchange.fairness import failed_logons
from exchange.records.trading.entities import Token
from ordinal.api.schemas import Request
from ordinal.http import wrong_tokens
from ordinal.http.application import Defences, TokenGuard, create_application
from ordinal.http.limits import ListenerLimits, RequestLimits
from ordinal.http.listener import HttpListener, bind_tcp
from ordinal.http.routes import Route
from ordinal.http.sites import Site
from ordinal.http.tokens import authenticate, generate_token, hash_token
from ordinal.http.wrong_tokens import WrongTokens
from tests.kit.macos import needs_linux
from tests.kit.waiting import until

GENERATED = generate_token()
TOKENS = {hash_token(it): Token(name="desk", role="market_operator") for it in (GENERATED, "demo", "short", "other")}


async def kill(context: None, parameters: Request) -> str:
    return "killed"


class Server:
    """Allows an address three wrong tokens. `arrived` counts the requests that have reached the guard."""

    def __init__(self, stack: AsyncExitStack) -> None:
        self._stack = stack
        self.wrong_tokens = WrongTokens(3)
        self.arrived = 0
        application = create_application("/openapi.json", dict, 10_000, Defences(Site(()), self.wrong_tokens, bool))
        application.middlewares.append(aiohttp.web.middleware(lambda request, handler: self._count(handler(request))))
        TokenGuard(lambda *_: None, RequestLimits(1, 1_000_000, 10_000)).add_routes(
            application,
            [Route("POST", "/kill", kill, "market_operator")],
            lambda request: authenticate(TOKENS, request.headers.get("Authorization", "")),
        )
        limits = ListenerLimits(100, 10_000, 1_000)
        listening = bind_tcp("127.0.0.1", 0, limits)
        self._url = f"http://127.0.0.1:{listening.getsockname()[1]}/kill"
        stack.push_async_callback(HttpListener(listening, application, limits).close)

    def _count(self, response: object) -> object:
        self.arrived += 1
        return response

    async def send(self, secret: str, source: str = "127.0.0.1") -> int:
        headers = {"Authorization": f"Bearer {secret}"} if secret else {}
        async with (
            aiohttp.ClientSession(connector=aiohttp.TCPConnector(local_addr=(source, 0))) as session,
            session.post(self._url, headers=headers) as response,
        ):
            return response.status

    async def start(self, secret: str) -> asyncio.Task[int]:
        """Send a request, and return once it has arrived."""
        arrived, task = self.arrived, asyncio.create_task(self.send(secret))
        self._stack.callback(task.cancel)
        await until(lambda: self.arrived > arrived)
        return task

    async def reach_limit(self) -> None:
        assert [await self.send(f"guess-{n}") for n in range(3)] == [401] * 3


@pytest.fixture
async def server(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Server]:
    monkeypatch.setattr(failed_logons, "FAILED_LOGONS_S", 10**12)  # no window ends during a test
    monkeypatch.setattr(wrong_tokens, "WRONG_TOKEN_DELAY_MS", 0)
    async with AsyncExitStack() as stack:
        yield Server(stack)


async def test_wrong_tokens_are_counted_and_a_few_are_logged_without_their_secrets(server: Server) -> None:
    with capture_logs() as lines:
        statuses = [await server.send(secret) for secret in ["", "", "", "", *[GENERATED + "x"] * 20]]
    assert (statuses, server.wrong_tokens.count) == ([401] * 24, 20)
    wrong = {"event": "wrong token", "log_level": "warning", "peer": "127.0.0.1", "path": "/kill"}
    limited = {"event": "too many wrong tokens", "log_level": "warning", "peer": "127.0.0.1", "limit": 3, "total": 3}
    assert lines[:6] == [*(wrong | {"total": n} for n in (1, 2, 3)), limited, *(wrong | {"total": n} for n in (4, 5))]
    assert len(lines) < 10


@needs_linux
async def test_beyond_the_limit_only_the_responses_to_wrong_tokens_are_held_back(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(wrong_tokens, "WRONG_TOKEN_DELAY_MS", 10**9)
    await server.reach_limit()
    guess = await server.start(generate_token())
    assert [await server.send(secret) for secret in (GENERATED, "demo", "short")] == [200] * 3
    assert await server.send("guess", source="127.0.0.2") == 401
    assert not guess.done()


@needs_linux
async def test_beyond_the_limit_guesses_wait_to_be_checked_and_tokens_in_use_do_not(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(wrong_tokens, "SHORT_TOKEN_CHECKS_PER_S", 1e-6)
    monkeypatch.setattr(wrong_tokens, "SHORT_TOKEN_QUEUE", 2)
    assert (await server.send("short"), await server.send("other", source="127.0.0.2")) == (200, 200)
    await server.reach_limit()
    guesses = [await server.start(secret) for secret in ("guess", "other")]
    assert await server.send("third") == 429
    assert [await server.send(secret) for secret in (GENERATED, "demo", "short")] == [200] * 3
    assert await server.send("other", source="127.0.0.3") == 200
    # The right guess looks like the wrong one, and neither has been checked.
    assert ([guess.done() for guess in guesses], server.wrong_tokens.count) == ([False, False], 3)


async def test_a_secret_that_is_vouched_for_passes_the_guesses_of_its_address() -> None:
    limiter, checked = WrongTokens(0), []
    limiter.vouch("class", "10.0.0.1")
    limiter.vouch("elsewhere", "10.0.0.2")

    async def attempt(secret: str) -> None:
        async with limiter.attempt(secret, "10.0.0.1", "/join", lambda: True):
            checked.append(secret)

    await asyncio.gather(*map(attempt, ("guess", "elsewhere", "class")))
    assert checked == ["class", "guess", "elsewhere"]


async def test_requests_with_one_secret_share_a_check_and_pass_single_guesses() -> None:
    limiter, checked = WrongTokens(0), []

    async def attempt(secret: str) -> None:
        async with limiter.attempt(secret, "10.0.0.1", "/join", lambda: True):
            checked.append(secret)

    tasks = [asyncio.create_task(attempt(it)) for it in (*(f"guess-{n}" for n in range(20)), *["class"] * 20)]
    await tasks[-1]
    assert checked[:20] == ["class"] * 20
    for task in tasks:
        task.cancel()
