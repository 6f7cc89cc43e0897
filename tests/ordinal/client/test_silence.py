"""The clients on connections that fall silent or lag, and with a venue that is only busy."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from datetime import UTC, datetime

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from ordinal import ApiError, AsyncClient
from ordinal.client import Deposit, connect, connect_admin
from ordinal.client.http import HttpRequest, open_client
from ordinal.client.local_book import HeartbeatClock
from ordinal.http.connections import error_response
from tests.kit.narrow_link import NarrowLink, narrow_link
from tests.kit.waiting import DEADLINE_S

SUCCESS = {"canceled": 0, "transaction": 1, "status": "ok", "instruments": [], "tokens": []}


@pytest.fixture(autouse=True)
def repeat_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.client.member.REPEAT_AFTER_S", 0.05)
    monkeypatch.setattr("ordinal.client.ledger.REPEAT_AFTER_S", 0.05)


@asynccontextmanager
async def serve(
    handle: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]],
) -> AsyncIterator[tuple[str, NarrowLink]]:
    async with asyncio.timeout(DEADLINE_S), RawTestServer(handle) as server, narrow_link(server.port, 1e9, 0) as link:
        yield f"http://127.0.0.1:{link.port}", link


async def test_requests_get_through_after_the_network_has_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.client.http._SILENCE_S", 0.5)

    async def succeed(_: web.BaseRequest) -> web.Response:
        return web.json_response(SUCCESS)

    async with (
        serve(succeed) as (url, link),
        AsyncClient(url) as member,
        connect(url) as ledger,
        connect_admin(url) as admin,
    ):
        for _ in range(2):
            assert await asyncio.gather(member.cancel_all(), member.list_instruments()) == [0, []]
            assert (await ledger.submit(Deposit("ACME", "1", "USD"))).status == "ok"
            assert not (await admin.list_tokens()).tokens
            link.change_network()


async def test_response_that_stalls_is_requested_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.client.http._SILENCE_S", 0.2)
    responses = [web.Response(body=b"{", headers={"Content-Length": "9"})]

    async def stall_once(_: web.BaseRequest) -> web.Response:
        return responses.pop() if responses else web.json_response(SUCCESS)

    async with serve(stall_once) as (url, _), AsyncClient(url) as client:
        assert await client.list_instruments() == []


@pytest.mark.parametrize(
    ("first", "repeat", "expected"),
    [
        (7, 0, 7),
        (2, 5, 7),
        (7, "forbidden", 7),
        ("overloaded", 7, 7),
        ("forbidden", "forbidden", "forbidden"),
        ("outcome_unknown", "forbidden", "outcome_unknown"),
        ("not_ready", "outcome_unknown", "outcome_unknown"),
    ],
)
async def test_busy_venue_answers_both_attempts(first: int | str, repeat: int | str, expected: int | str) -> None:
    """A number is that of the canceled orders. Any further attempt finds the token revoked."""
    has_repeat, answers = asyncio.Event(), {True: first, False: repeat}

    async def answer_late(request: web.BaseRequest) -> web.Response:
        answer = answers.pop(request.keep_alive, "forbidden")
        if not answers:
            has_repeat.set()
        await has_repeat.wait()
        return (
            error_response(ApiError(answer, "")) if isinstance(answer, str) else web.json_response({"canceled": answer})
        )

    async with serve(answer_late) as (url, _), AsyncClient(url) as client:
        (outcome,) = await asyncio.gather(client.cancel_all(), return_exceptions=True)
    assert getattr(outcome, "code", outcome) == expected


def answer_in_turn(
    first: web.Response | None, repeat: web.Response | None
) -> Callable[[web.BaseRequest], Awaitable[web.Response]]:
    """Return a handler that answers the first attempt well after the repeat. None stands for silence."""
    has_repeat = asyncio.Event()

    async def answer(request: web.BaseRequest) -> web.Response:
        if request.keep_alive:
            await has_repeat.wait()
            await asyncio.sleep(0.4)
        has_repeat.set()
        response = first if request.keep_alive else repeat
        return await asyncio.Future() if response is None else response

    return answer


@pytest.mark.long
@pytest.mark.parametrize(
    ("method", "first", "repeat", "expected"),
    [
        ("GET", 200, 503, 200),
        ("POST", 200, 503, 200),
        ("POST", 200, 429, 200),
        ("POST", 200, None, 200),
        ("GET", 404, 503, 404),
        ("GET", None, 404, 404),
    ],
)
async def test_better_response_counts(
    method: str, first: int | None, repeat: int | None, expected: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ordinal.client.http._SILENCE_S", 2 * DEADLINE_S)
    responses = [None if status is None else web.Response(status=status) for status in (first, repeat)]
    async with serve(answer_in_turn(*responses)) as (url, _), open_client("", None) as client:
        assert (await client.send(HttpRequest(method, url, b"", 0.05))).status == expected


@pytest.mark.long
async def test_reject_gets_through_although_the_first_attempt_is_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.client.http._SILENCE_S", 2 * DEADLINE_S)

    async def reject(request: web.BaseRequest) -> web.Response:
        return await asyncio.Future() if request.keep_alive else error_response(ApiError("unknown_order", ""))

    async with serve(reject) as (url, _), AsyncClient(url) as client:
        with pytest.raises(ApiError, match=r"^unknown_order"):
            await client.cancel("sym-1:1")


async def test_cancel_all_waits_for_a_first_attempt_that_the_venue_has_delayed() -> None:
    answer = answer_in_turn(web.json_response({"canceled": 5}), web.json_response({"canceled": 0}))
    async with serve(answer) as (url, _), AsyncClient(url) as client:
        assert await client.cancel_all() == 5


@pytest.mark.parametrize(
    ("sent", "arrived", "delays"),
    [
        ((0, 1, 2, 3), (50, 53, 56, 56), [0, 2, 4, 3]),
        ((0, 9, 10), (50, 59, 60), [0, 0, 0]),
        ((3_600, 1, 2, 7_200), (50, 51, 52, 53), [0, 0, 0, 0]),
        ((0, 100_000), (0, 100_020), [0, 0]),
    ],
    ids=["a queue", "a pause of the venue", "steps of its clock", "drift"],
)
def test_only_a_queue_delays_heartbeats(sent: tuple[int, ...], arrived: tuple[int, ...], delays: list[int]) -> None:
    times = [datetime.fromtimestamp(each, UTC) for each in sent]
    assert [round(delay) for delay in map(HeartbeatClock().measure_delay, times, arrived, strict=True)] == delays


@pytest.mark.parametrize("why", ["", "x" * 20_000], ids=["short", "long"])
async def test_operators_change_is_not_repeated_if_its_connection_is_lost(why: str) -> None:
    """The venue may have made the change. A repeat would hide that behind its own error, such as `unreachable`."""
    methods: list[str] = []

    async def handle(request: web.BaseRequest) -> web.Response:
        await request.read()
        methods.append(request.method)
        request.transport.close()
        return web.Response()

    async with RawTestServer(handle) as server, connect_admin(str(server.make_url(""))) as admin:
        with pytest.raises(ApiError) as raised:
            await admin.add_participant("DUNE", {}, why)
    assert (raised.value.code, methods) == ("outcome_unknown", ["PUT"])


async def test_members_cancel_has_an_unknown_outcome_if_the_venue_dies_after_reading_it() -> None:
    async def die(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        server.close()
        writer.close()

    server = await asyncio.start_server(die, "127.0.0.1", 0)
    async with AsyncClient(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", timeout_s=2) as member:
        with pytest.raises(ApiError) as raised:
            await member.cancel_all()
    assert raised.value.code == "outcome_unknown"


@pytest.mark.parametrize("why", ["x", "x" * 20_000], ids=["short", "long"])
async def test_operators_change_follows_a_redirect(why: str) -> None:
    async def handle(request: web.BaseRequest) -> web.Response:
        body = await request.json()
        if request.path != "/moved":
            return web.Response(status=308, headers={"Location": "/moved"})
        return web.json_response({"message": body["why"], "changes": []})

    async with RawTestServer(handle) as server, connect_admin(str(server.make_url(""))) as admin:
        assert (await admin.add_participant("DUNE", {}, why)).message == why
