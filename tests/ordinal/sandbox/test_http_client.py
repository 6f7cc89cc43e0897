"""How the sandbox's HTTP client treats errors, whatever their messages say."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from ordinal.api.errors import ApiError
from ordinal.client.sandbox import PREFIX, call_sandbox
from ordinal.http.connections import error_response


async def test_request_that_met_a_reset_is_repeated() -> None:
    responses = [error_response(ApiError("not_ready", "any words")), web.json_response({"orders": []})]

    async def serve(_: web.Request) -> web.Response:
        return responses.pop(0)

    application = web.Application()
    application.router.add_get(f"{PREFIX}/orders", serve)
    async with TestServer(application) as server:
        assert await asyncio.to_thread(call_sandbox, str(server.make_url("")), "GET", "/orders") == {"orders": []}


async def test_venue_without_the_routes_is_not_a_sandbox() -> None:
    async def serve(_: web.Request) -> web.Response:
        return error_response(ApiError("not_found", "any words"))

    application = web.Application()
    application.router.add_get("/{path:.*}", serve)
    async with TestServer(application) as server:
        with pytest.raises(ApiError, match="is not a sandbox"):
            await asyncio.to_thread(call_sandbox, str(server.make_url("")), "GET", "/orders")
