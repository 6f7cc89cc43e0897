"""The ledger's HTTP server: authenticates requests, limits their size and duration, and sends coded errors."""

import asyncio
import socket
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import msgspec
from aiohttp import HttpVersion11, web
from aiohttp.http import HttpProcessingError

from ordinal.exchange.hosting.process_config import TokenEntry
from ordinal.exchange.hosting.relay import Relay
from ordinal.exchange.ledger.service.errors import LedgerError
from ordinal.exchange.ledger.service.limits import LedgerApiLimits
from ordinal.exchange.ledger.service.service import LedgerService
from ordinal.exchange.streams.tls import TlsEntry, server_context
from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.unix_sockets import unix_address
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.listener import BACKLOG, HttpListener, ListenerLimits, bind_tcp, error_response
from ordinal.gateway.http.tokens import OPERATOR_TOKEN, authenticate, check_account, check_permission
from ordinal.gateway.ledger_api.dispatch import call_route, call_target, find_route
from ordinal.gateway.ledger_api.openapi import build_openapi
from ordinal.gateway.ledger_api.relayed import RelayedReply, RelayedRequest
from ordinal.gateway.ledger_api.routes import Context, Route
from ordinal.gateway.ledger_api.statement_job import CsvFile, StatementBuilder
from ordinal.gateway.ledger_schemas.responses import Error

log = logger()

_HEADER_BYTES = 2048
_CHUNK_BYTES = 64 * 1024


def _to_api_error(error: Exception, path: str) -> ApiError:
    """Convert the exception that is being handled, and log it if it is unexpected."""
    if isinstance(error, ApiError):
        return error
    if isinstance(error, LedgerError):
        return ApiError(error.code, str(error))
    log.exception("ledger request failed", path=path)
    return ApiError("internal_error", "the request failed; see the log of the venue")


class ApiServer:
    """Serves the API of one ledger service. `config_path` is its process config, which locates the log."""

    def __init__(self, service: LedgerService, config_path: Path, limits: LedgerApiLimits) -> None:
        self._service = service
        self._statements = StatementBuilder(config_path)
        self._limits = limits
        self._listener_limits = ListenerLimits(
            limits.ledger_connections, limits.ledger_client_timeout_ms, _HEADER_BYTES
        )
        self._timeout_s = limits.ledger_client_timeout_ms / 1000
        self._tokens: dict[str, TokenEntry] = {}
        self._buffered_bytes: Counter[str] = Counter()
        self._listeners: list[HttpListener] = []
        self._openapi = b""

    def set_tokens(self, tokens: Iterable[TokenEntry]) -> None:
        """Replace the valid tokens. The change applies to the next request, also on open connections."""
        self._tokens = {token.sha256: token for token in tokens}

    def listen_tcp(self, host: str, port: int, tls: TlsEntry | None = None) -> int:
        """Serve clients that have a token, and return the port. Raise OSError if it cannot be bound."""
        listening = bind_tcp(host, port, self._listener_limits)
        self._listen(listening, None, tls)
        return int(listening.getsockname()[1])

    def listen_unix(self, path: Path) -> None:
        """Serve the operator, without a token, on a socket with mode 0600."""
        path.unlink(missing_ok=True)
        listening = socket.socket(socket.AF_UNIX)
        with unix_address(path) as address:
            listening.bind(address)
        path.chmod(0o600)  # before listen(), so that nobody else can connect in between
        listening.listen(BACKLOG)
        self._listen(listening, OPERATOR_TOKEN, None)

    def listen_relay(self, relay: Relay, name: str) -> None:
        """Serve the operator, without a token, over NATS. The server's permissions restrict who may ask."""
        for method in ("GET", "POST"):
            relay.serve(relay.subjects.ledger(name, method), partial(self._answer, method))

    async def _answer(self, method: str, message: bytes) -> bytes:
        try:
            request = msgspec.json.decode(message, type=RelayedRequest)
            body = request.body.encode()
            self._check_size(len(body))
            context = Context(OPERATOR_TOKEN, self._service.queries, self._service)
            reply = RelayedReply((await call_target(context, method, request.target, body)).decode())
        except Exception as error:
            failure = _to_api_error(error, "")
            reply = RelayedReply(error=Error(failure.code, failure.message, failure.outcome))
        return msgspec.json.encode(reply)

    async def close(self) -> None:
        """Close all sockets."""
        await asyncio.gather(*(listener.close() for listener in self._listeners))

    def _listen(self, listening: socket.socket, identity: TokenEntry | None, tls: TlsEntry | None) -> None:
        server = web.Server(partial(self._handle, identity))
        context = None if tls is None else server_context(tls)
        self._listeners.append(HttpListener(listening, server, self._listener_limits, context))

    async def _handle(self, token: TokenEntry | None, request: web.BaseRequest) -> web.StreamResponse:
        try:
            if request.path == "/openapi.json" and request.method == "GET":
                self._openapi = self._openapi or msgspec.json.encode(build_openapi(self._service.page_size))
                response = web.Response(body=self._openapi, content_type="application/json")
            else:
                route, path_values = find_route(request.rel_url.parts)
                if request.method != route.method:
                    response = error_response(ApiError("method_not_allowed", f"use {route.method} for {route.path}"))
                    response.headers["Allow"] = route.method
                else:
                    token = token or authenticate(self._tokens, request.headers.get("Authorization", ""))
                    return await self._serve(request, route, [*path_values, *request.query.items()], token)
        except Exception as error:
            response = error_response(_to_api_error(error, request.path))
        if token is None:
            response.force_close()  # only a client with a token may keep one of the connections
        return await self._send(request, response)

    async def _serve(
        self, request: web.BaseRequest, route: Route, parameters: list[tuple[str, str]], token: TokenEntry
    ) -> web.StreamResponse:
        check_permission(token, route.permission)
        if not route.scoped:
            check_account(token, None)
        if "Idempotency-Key" in request.headers:
            raise ApiError("invalid_request", "the header Idempotency-Key is not supported; use the field `reference`")
        if self._buffered_bytes[token.name] >= self._limits.ledger_token_bytes:
            raise ApiError("overloaded", f"token {token.name} has too many unfinished requests; retry later")
        size = (request.content_length or self._limits.ledger_request_bytes) if request.body_exists else 0
        self._check_size(size)
        with self._count_bytes(token, size):
            body = await self._read_body(request)
            context = Context(token, self._service.queries, self._service, self._statements)
            result = await call_route(route, context, parameters, body)
            del body  # it is no longer counted
        if isinstance(result, CsvFile):
            with result.file:
                response = web.StreamResponse(headers={"Content-Type": "text/csv; charset=utf-8"})
                return await self._send(request, response, iter(partial(result.file.read, _CHUNK_BYTES), b""))
        with self._count_bytes(token, len(result)):
            return await self._send(request, web.Response(body=result, content_type="application/json"))

    @contextmanager
    def _count_bytes(self, token: TokenEntry, size: int) -> Iterator[None]:
        self._buffered_bytes[token.name] += size
        try:
            yield
        finally:
            self._buffered_bytes[token.name] -= size

    def _check_size(self, size: int) -> None:
        if size > (limit := self._limits.ledger_request_bytes):
            raise ApiError("too_large", f"the request body exceeds {limit} bytes; send smaller batches")

    async def _read_body(self, request: web.BaseRequest) -> bytes:
        body = bytearray()
        try:
            async with asyncio.timeout(self._timeout_s):
                if request.version == HttpVersion11 and request.headers.get("Expect", "").lower() == "100-continue":
                    await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
                while chunk := await request.content.readany():
                    body += chunk
                    self._check_size(len(body))
        except TimeoutError as error:
            raise ApiError("request_timeout", f"the body did not arrive within {self._timeout_s:g} s") from error
        except (OSError, HttpProcessingError, web.RequestPayloadError) as error:
            raise ApiError("malformed_http", "the request body is incomplete or wrongly framed") from error
        return bytes(body)

    async def _send(
        self, request: web.BaseRequest, response: web.StreamResponse, chunks: Iterable[bytes] = ()
    ) -> web.StreamResponse:
        """Write a response, and disconnect a client that reads it too slowly."""
        try:
            await response.prepare(request)
            for chunk in chunks:
                await asyncio.wait_for(response.write(chunk), self._timeout_s)
            async with asyncio.timeout(self._timeout_s):
                await response.write_eof()
        except OSError:  # includes TimeoutError
            if request.transport is not None:
                request.transport.abort()
        return response
