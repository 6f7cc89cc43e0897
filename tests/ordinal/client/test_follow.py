"""`AdminClient.follow` retries what can pass, at its position, and raises everything else."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec
import pytest
from aiohttp import web

from ordinal.api.admin_messages import AdminCall, RecordPage
from ordinal.client import AdminClient, ApiError, admin, connect_admin
from tests.ordinal.web.applications import serve


def page(positions: list[int], following: int) -> RecordPage:
    return RecordPage([{"position": position} for position in positions], following, 99, 1000 + following)


def script(*replies: RecordPage | str) -> tuple[AdminClient, list[tuple[str, str | None]]]:
    """Return a client that gets these pages and error codes, and the position and time of each of its requests."""
    remaining, asked = iter(replies), []

    async def send(call: AdminCall) -> bytes:
        asked.append((call.parameters["from"], call.parameters.get("last_time")))
        if isinstance(reply := next(remaining), str):
            raise ApiError(reply, "no")
        return msgspec.json.encode(reply)

    return AdminClient(send), asked


async def read_until_error(client: AdminClient, patience_s: float = 60) -> tuple[list[int], str]:
    positions = []
    try:
        async for record in client.follow("sym-1", "tape", 3, patience_s=patience_s):
            positions.append(record["position"])  # noqa: PERF401 - the records before the error count
    except ApiError as error:
        return positions, error.code
    raise AssertionError


@pytest.fixture(autouse=True)
def retry_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admin, "_FIRST_RETRY_S", 0)


@pytest.mark.parametrize(
    "code", ["history_removed", "position_lost", "projection_ended", "unauthorized", "forbidden", "not_found"]
)
async def test_outage_is_retried_at_the_same_position_and_a_lasting_error_is_raised(code: str) -> None:
    client, asked = script(page([4], 5), "unreachable", "not_ready", page([], 8), "overloaded", page([9], 10), code)
    assert await read_until_error(client) == ([4, 9], code)
    assert asked == [("3", None), *[("5", "1005")] * 3, *[("8", "1008")] * 2, ("10", "1010")]


async def test_outage_is_raised_once_patience_has_run_out() -> None:
    assert await read_until_error(script("not_ready")[0], patience_s=0) == ([], "not_ready")


async def test_invalid_url_is_not_retried() -> None:
    async with connect_admin("nowhere", "demo") as client:
        assert await read_until_error(client, patience_s=10**6) == ([], "unreachable")


@asynccontextmanager
async def serve_error(code: str) -> AsyncIterator[str]:
    async def fail(request: web.Request) -> web.Response:
        return web.json_response({"code": code, "message": "no"}, status=ApiError(code, "").http_status)

    application = web.Application()
    application.router.add_get("/{path:.*}", fail)
    async with serve(application) as session:
        yield str(session._base_url)


async def test_client_turns_to_the_node_that_can_serve_it() -> None:
    async with serve_error("not_ready") as stopped:
        pass
    async with (
        serve_error("not_ready") as cut_off,
        serve_error("position_lost") as working,
        connect_admin([stopped, cut_off, working], "demo") as client,
    ):
        assert await read_until_error(client) == ([], "position_lost")
