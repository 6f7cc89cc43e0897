"""The ledger service.

It serves the ledger API over TCP, on the operator's Unix socket and, in a cluster, over NATS.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import AsyncExitStack, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import msgspec
from aiohttp import web
from msgspec.structs import replace

from exchange.hosting.engine import Relay, select_engine
from exchange.hosting.process_config import LedgerServiceEntry, ProcessConfig, SupervisionLimits
from exchange.hosting.safe_mode_request import has_request
from exchange.hosting.service import Service, sequencer_status
from exchange.ledger.service.limits import LedgerApiLimits, LedgerServiceLimits
from exchange.ledger.service.service import LedgerService
from exchange.records.partitions import CLEARING, COMMAND, STATE
from exchange.records.trading.entities import Token
from exchange.runtime.tasks import start_awaited
from exchange.streams.certificate import Certificate
from exchange.telemetry.log import logger
from exchange.telemetry.status import LedgerStatus
from gateway.limits import GatewayLimits
from gateway.plan_log_reader import PlanLogReader
from ordinal.api.errors import ApiError
from ordinal.api.ledger.calls import LedgerCall, RelayedReply
from ordinal.api.ledger.responses import Error
from ordinal.http.application import (
    Defences,
    Identify,
    TokenGuard,
    create_application,
    identify_unix_user,
    reauthorize,
    to_api_error,
)
from ordinal.http.disconnects import Disconnects
from ordinal.http.limits import ListenerLimits, RequestLimits
from ordinal.http.listener import HttpListener, bind_tcp, bind_unix
from ordinal.http.proxies import Proxies
from ordinal.http.request_notes import TRAIL
from ordinal.http.routes import CsvFile, Route
from ordinal.http.sites import Site, list_hosts
from ordinal.http.tokens import Tokens, authenticate
from ordinal.http.trail import Action, Caller, Trail
from ordinal.http.wrong_tokens import WrongTokens
from ordinal.web.ledger_api.routes import ROUTES, Context, answer_call, build_document, convert_ledger_errors
from ordinal.web.ledger_api.statement_job import StatementBuilder

_HEADER_BYTES = 2048
_TOKEN = web.RequestKey("token", Token)

log = logger()


class ApiServer:
    """Serves the API of one ledger service. `config_path` is its process config, which locates the log."""

    def __init__(
        self, service: LedgerService, config_path: Path, limits: LedgerApiLimits, wrong_tokens: WrongTokens
    ) -> None:
        self._service = service
        self._statements = StatementBuilder(config_path)
        timeout_ms = limits.ledger_client_timeout_ms
        self._limits = ListenerLimits(limits.ledger_connections, timeout_ms, _HEADER_BYTES, "ledger_connections")
        request_limits = RequestLimits(limits.ledger_request_bytes, limits.ledger_token_bytes, timeout_ms)
        self._guard = TokenGuard(lambda token, request: (token, request), request_limits, self._call)
        self._tokens: Tokens | None = None
        self._token_names: Mapping[str, str] = {}
        self._trail = Trail(lambda: self._tokens, lambda: self._token_names)
        self._listeners: list[HttpListener] = []
        self.disconnects = Disconnects()
        self.wrong_tokens = wrong_tokens
        self.certificate = Certificate(None)
        """The TLS certificate of the TCP port. `listen_tcp` sets it."""

    def set_tokens(self, tokens: Tokens, names: Mapping[str, str] | None = None) -> None:
        """Replace the valid tokens. The change applies from the next request, even on open connections.

        `names` maps the hash of every token, even a revoked one, to its name. The token trail uses it.
        """
        self._tokens, self._token_names = tokens, names or {}

    def listen_tcp(self, entry: LedgerServiceEntry, is_in_safe_mode: Callable[[], bool]) -> int:
        """Serve clients that have a token, and return the port. Raise OSError if it cannot be bound."""
        site = Site(list_hosts((entry.host, *entry.http_hosts), entry.tls), entry.cors_origins)
        listening = bind_tcp(entry.host, entry.port, self._limits)
        defences = Defences(site, self.wrong_tokens, is_in_safe_mode, Proxies(entry.trusted_proxies))
        application = self._create_application(self._authenticate, defences)
        application.on_response_prepare.append(_close_if_anonymous)
        self.certificate = Certificate(entry.tls)
        context = self.certificate.create_context()
        listener = HttpListener(listening, application, self._limits, context, self.disconnects, lambda: self._tokens)
        self._listeners.append(listener)
        return int(listening.getsockname()[1])

    def listen_unix(self, path: Path) -> None:
        """Serve the operator, without a token, on a socket with mode 0600."""
        application = self._create_application(identify_unix_user, None)
        self._listeners.append(HttpListener(bind_unix(path), application, self._limits, None, self.disconnects))

    def listen_relay(self, relay: Relay, name: str) -> None:
        """Serve the operator, without a token, over NATS. The server's permissions restrict who may ask."""
        for method in ("GET", "POST"):
            relay.serve(relay.subjects.ledger(name, method), partial(self._answer, method))

    async def close(self) -> None:
        """Close all sockets, and end the child processes."""
        await asyncio.gather(*(listener.close() for listener in self._listeners))
        await self._statements.close()
        self._trail.log_counts()

    def _authenticate(self, request: web.Request) -> Token:
        token = request[_TOKEN] = authenticate(self._tokens, request.headers.get("Authorization", ""))
        return token

    def _create_application(self, identify: Identify, defences: Defences | None) -> web.Application:
        application = create_application("/openapi.json", build_document, self._limits.timeout_ms, defences)
        application[TRAIL] = self._trail
        self._guard.add_routes(application, ROUTES, identify, allow_head=False)
        return application

    async def _call(
        self, route: Route, caller: tuple[Token, web.Request], parameters: Iterable[tuple[str, str]], body: bytes
    ) -> bytes | CsvFile:
        token, request = caller
        if "Idempotency-Key" in request.headers:
            raise ApiError("invalid_request", "the header Idempotency-Key is not supported; use the field `reference`")
        context = Context(token, self._service, self._statements)
        if _TOKEN in request:  # a client of the Unix socket has no token that could be revoked
            context = context._replace(authorize=partial(reauthorize, route, request, self._authenticate, token))
        with convert_ledger_errors():
            self._service.check_ready()  # the service answers nothing until it has caught up
            return await route.call(context, parameters, body)

    async def _answer(self, method: str, message: bytes) -> bytes:
        try:
            call = msgspec.msgpack.decode(message, type=LedgerCall)
            reply = RelayedReply(await self._run_relayed(method, call))
        except Exception as error:
            failure = to_api_error(error, "")
            reply = RelayedReply(error=Error(failure.code, failure.message, failure.outcome))
        return msgspec.msgpack.encode(reply)

    async def _run_relayed(self, method: str, call: LedgerCall) -> bytes:
        caller, action = Caller(call.who), Action(method, method, call.path, call.body)
        try:
            self._guard.check_size(len(call.body))
            token = Token(name=call.who, role="administrator")
            with convert_ledger_errors():  # the service answers nothing until it has caught up
                self._service.check_ready()
            response = await answer_call(Context(token, self._service), method, call)
        except ApiError as error:
            self._trail.add_failure(caller, action, error.code)
            raise
        self._trail.add_success(caller, action, response)
        return response


async def _close_if_anonymous(request: web.Request, response: web.StreamResponse) -> None:
    """Close the connection after the response if the request had no valid token, so that it does not occupy a slot."""
    if _TOKEN not in request:
        response.force_close()
        response.headers["Connection"] = "close"


async def run_ledger(config: ProcessConfig, service: Service) -> int:
    """Run the ledger service until stopped. Return the exit code: 1 if the port cannot be bound."""
    assert config.ledger is not None
    clients = service.connect()
    connections = dict.fromkeys(clients[partition] for partition in (CLEARING, COMMAND, STATE))
    # uvloop's clock counts milliseconds, which is too coarse to pace reads.
    ledger = LedgerService(clients, config.name, config.limits.select(LedgerServiceLimits), time.monotonic)
    wrong_tokens = WrongTokens(config.limits.select(GatewayLimits).failed_logons)
    api = ApiServer(ledger, config.path, config.limits.select(LedgerApiLimits), wrong_tokens)
    plan_log = PlanLogReader(clients[COMMAND], lambda state: api.set_tokens(state.index_tokens(), state.token_hashes))
    home = next(partition.sequencer for partition in config.partitions if partition.name == CLEARING)

    def status() -> LedgerStatus:
        sequencers = {home: sequencer_status(config, clients)[home]}
        own = ledger.status()
        if own.ready and not plan_log.caught_up.is_set():
            own = replace(own, ready=False, reason="reading the tokens")
        own = replace(own, http_disconnects=api.disconnects.counts, wrong_tokens=wrong_tokens.count)
        problems = api.certificate.list_problems(datetime.now(UTC))
        return replace(own, sequencers=sequencers, plan_log=plan_log.end, certificate_problems=problems)

    async with AsyncExitStack() as stack:
        for client in connections:
            client.start()
            stack.push_async_callback(client.close)
        stack.push_async_callback(api.close)
        try:
            api.listen_tcp(config.ledger, lambda: plan_log.is_in_safe_mode or has_request(config.data_dir))
        except OSError as error:
            log.error("cannot listen on port", port=config.ledger.port, reason=error.strerror)
            return 1
        stack.enter_context(api.certificate.following())
        api.listen_unix(Path(config.run_dir) / f"{config.name}.ledger")
        relay = await stack.enter_async_context(select_engine(config).open_relay(wait_s=0))
        if relay is not None:
            api.listen_relay(relay, config.name)
        service.report(status)
        stack.callback(ledger.close)
        starting = start_awaited(ledger.start())
        stack.callback(starting.cancel)
        await service.wait([client.failed for client in connections], starting)
        grace_s = config.limits.select(SupervisionLimits).stop_grace_ms / 1000
        with suppress(TimeoutError):
            await asyncio.wait_for(ledger.drain(), grace_s / 4)
    return 0
