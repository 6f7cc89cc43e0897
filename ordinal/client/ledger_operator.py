"""The operator's access to the ledger services: on their Unix sockets or, in a cluster, over NATS."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AsyncExitStack
from pathlib import Path

import msgspec

from exchange.hosting.engine import MessageTooLargeError, Relay, select_engine
from exchange.hosting.process_config import ProcessConfig
from exchange.runtime.reasons import reason_of
from ordinal.api.errors import ApiError
from ordinal.api.ledger.calls import LedgerCall, RelayedReply
from ordinal.api.ledger.responses import Balances
from ordinal.api.operator_users import name_own_user
from ordinal.client.http import HttpClient
from ordinal.client.ledger import HttpTransport, LedgerClient, RetryingTransport
from ordinal.client.operator_http import open_http

_PROBE_TIMEOUT_S = 2


async def call_ledger[Result](
    config: ProcessConfig,
    services: Iterable[str],
    request: Callable[[LedgerClient], Awaitable[Result]],
    timeout_s: float,
) -> Result:
    """Run `request` against the first of `services` that responds. Raises ApiError, `unreachable` if none does."""
    connections = LedgerConnections(config, services, timeout_s)
    try:
        return await connections.call(request)
    finally:
        await connections.close()


async def find_balances(ledger: LedgerClient, account: str) -> Balances | None:
    """Return an account's balances, or None if the ledger has not opened it. Raises ApiError."""
    try:
        return await ledger.get_balances(account)
    except ApiError as error:
        if error.code != "unknown_account":
            raise
        return None


class LedgerConnections:
    """Keeps the connections to the ledger services from one request to the next. They are opened on first use."""

    def __init__(self, config: ProcessConfig, services: Iterable[str], timeout_s: float) -> None:
        self._config = config
        self._services = list(services)
        """The one that has responded last is the first, so that a lost node does not delay every request."""
        self._timeout_s = timeout_s
        self._stack = AsyncExitStack()
        self._opening = asyncio.Lock()
        self._relay: Relay | None = None
        self._sessions: dict[str, tuple[HttpClient, str]] = {}

    async def call[Result](self, request: Callable[[LedgerClient], Awaitable[Result]]) -> Result:
        """Run `request` against the first service that responds. Raises ApiError, `unreachable` if none does."""
        failure = ApiError("unreachable", "the config has no ledger service")
        for name in tuple(self._services):
            try:
                result = await request(LedgerClient((await self._create_transport(name)).send))
            except ApiError as error:
                if error.code != "unreachable":
                    raise
                failure = error
            else:
                self._services.sort(key=lambda each: each != name)
                return result
        raise failure

    async def close(self) -> None:
        """Close the connections."""
        await self._stack.aclose()

    async def _create_transport(self, service: str) -> RetryingTransport:
        """Return a transport for one request. A new one does not retry a service that is down."""
        async with self._opening:
            if (engine := select_engine(self._config)).is_clustered:
                self._relay = self._relay or await self._stack.enter_async_context(engine.open_relay())
                assert self._relay is not None
                return _RelayTransport(self._relay, service, self._timeout_s)
            if service not in self._sessions:
                path = Path(self._config.run_dir) / f"{service}.ledger"
                self._sessions[service] = await self._stack.enter_async_context(open_http(path, "", None))
        if len(self._services) > 1:  # a hung service accepts a submission too, whose outcome would then be unknown
            await HttpTransport(*self._sessions[service], _PROBE_TIMEOUT_S).send(LedgerCall("/v1/status"))
        return HttpTransport(*self._sessions[service], self._timeout_s)


class _RelayTransport(RetryingTransport):
    def __init__(self, relay: Relay, service: str, timeout_s: float) -> None:
        super().__init__(timeout_s)
        self._relay = relay
        self._service = service

    async def _send_once(self, call: LedgerCall, timeout_s: float) -> bytes:
        if not self._has_connected and (call.body or timeout_s > _PROBE_TIMEOUT_S):
            # Otherwise a submission to a lost node would wait for the whole timeout, and its outcome would be unknown.
            await self._request(LedgerCall("/v1/status"), _PROBE_TIMEOUT_S)
            self._has_connected = True
        reply = await self._request(call, timeout_s)
        self._has_connected = True
        if reply.error is not None:
            raise ApiError(reply.error.code, reply.error.message, reply.error.outcome)
        return reply.content

    async def _request(self, call: LedgerCall, timeout_s: float) -> RelayedReply:
        subject = self._relay.subjects.ledger(self._service, call.method)
        request = msgspec.msgpack.encode(msgspec.structs.replace(call, who=name_own_user()))
        try:
            return msgspec.msgpack.decode(await self._relay.request(subject, request, timeout_s), type=RelayedReply)
        except MessageTooLargeError as error:
            raise ApiError("too_large", f"{reason_of(error)}; use the HTTP API") from error
        except ConnectionError as error:
            code = "outcome_unknown" if call.body else "unreachable"
            raise ApiError(code, f"{self._service}: {reason_of(error)}") from error
