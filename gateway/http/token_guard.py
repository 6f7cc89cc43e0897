"""Serves routes to the holders of tokens, and limits the memory and time that each token's requests can take."""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from aiohttp import HttpVersion11, web
from aiohttp.http import HttpProcessingError

from ordinal.exchange.hosting.process_config import TokenEntry
from ordinal.gateway.http.application import list_parameters, send_result
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.limits import RequestLimits
from ordinal.gateway.http.routes import Route
from ordinal.gateway.http.tokens import check_account, check_permission


class TokenGuard:
    """Checks a token's permission, reads the body and calls the route. `create_context` gives the handler's context."""

    def __init__(self, create_context: Callable[[TokenEntry, web.Request], object], limits: RequestLimits) -> None:
        self._create_context = create_context
        self._limits = limits
        self._buffered_bytes: Counter[str] = Counter()

    async def serve(self, route: Route, request: web.Request, token: TokenEntry) -> web.StreamResponse:
        """Answer a request of an authenticated token. Raises ApiError."""
        assert route.permission is not None
        check_permission(token, route.permission)
        if not route.scoped:
            check_account(token, None)
        if self._buffered_bytes[token.name] >= self._limits.token_bytes:
            raise ApiError("overloaded", f"token {token.name} has too many unfinished requests; retry later")
        size = 0
        if request.body_exists:
            size = request.content_length or self._limits.body_bytes  # a chunked body may be as large as the limit
        self.check_size(size)
        with self._count_bytes(token, size):
            body = await self._read_body(request)
            result = await route.call(self._create_context(token, request), list_parameters(request), body)
            del body  # it is no longer counted
        with self._count_bytes(token, len(result) if isinstance(result, bytes) else 0):
            return await send_result(request, result, self._limits.timeout_ms)

    def check_size(self, size: int) -> None:
        """Raise ApiError if a body of this many bytes is too large."""
        if size > (limit := self._limits.body_bytes):
            raise ApiError("too_large", f"the request body exceeds {limit} bytes; send smaller batches")

    @contextmanager
    def _count_bytes(self, token: TokenEntry, size: int) -> Iterator[None]:
        self._buffered_bytes[token.name] += size
        try:
            yield
        finally:
            self._buffered_bytes[token.name] -= size

    async def _read_body(self, request: web.Request) -> bytes:
        body = bytearray()
        timeout_s = self._limits.timeout_ms / 1000
        try:
            async with asyncio.timeout(timeout_s):
                if request.version == HttpVersion11 and request.headers.get("Expect", "").lower() == "100-continue":
                    await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
                while chunk := await request.content.readany():
                    body += chunk
                    self.check_size(len(body))
        except TimeoutError as error:
            raise ApiError("request_timeout", f"the body did not arrive within {timeout_s:g} s") from error
        except (OSError, HttpProcessingError, web.RequestPayloadError) as error:
            raise ApiError("malformed_http", "the request body is incomplete or wrongly framed") from error
        return bytes(body)
