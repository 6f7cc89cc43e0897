"""The member API of a sandbox (decision 132). It is the production member API, with these differences:

- A token or a symbol is created when a request first names it.
- A token's FIX session goes through the proxy, so that the rules and the message log see its requests.
- IDs and cursors carry the run's suffix (see `run_ids`).
- Faults can delay events, or close a token's connections.
"""

import asyncio
import re
import socket
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from aiohttp import web
from aiohttp.typedefs import Handler

from exchange.records.tables import read_table
from exchange.records.trading import trade_tape as tape
from exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION, find_token_name, name_token_session
from exchange.records.trading.ids import find_run_suffix
from exchange.records.trading.user_stream import decode_user_stream
from exchange.streams.api import StreamClient, StreamClientError
from ordinal.api.errors import ApiError
from ordinal.api.member_messages import START
from ordinal.config.venue import Venue
from ordinal.errors import CommandError
from ordinal.http.search import Search
from ordinal.http.sites import check_fetch_site
from ordinal.http.tokens import DEMO_MEMBERS, hash_token, read_secret
from ordinal.monitor.monitor import Monitor
from ordinal.sandbox.members.token_relay import TokenRelay, open_symbols
from ordinal.sandbox.proxy.faults import Fault
from ordinal.sandbox.proxy.proxy import Proxy
from ordinal.sandbox.rules.rules import Step
from ordinal.sandbox.rules.steps import FIX_ONLY, StepError, explain_fix_only
from ordinal.sandbox.wire import from_wire_text
from ordinal.web.member_api.gateways import Gateways, Link
from ordinal.web.member_api.members import Members, TokenAccess
from ordinal.web.member_api.reports import MemberReports, Positions, ReportStream, UserPartitionReader
from ordinal.web.member_api.routes import DEMO_TOKENS_ROUTE
from ordinal.web.public_api.source import MarketDataSource

MAX_DELAYED_EVENTS = 100_000
"""The most reports of one participant that faults can hold back. Beyond that, the oldest is released early."""
_WAIT_S = 2.0
"""The timeout for a request's wait until earlier steps, their events or a new instrument become visible."""
_POLL_S = 0.002
_NOT_FOR_MEMBERS = re.compile(r"(?!/api/v1/)|/api/v1/(admin|operator|sandbox|sign-in)\b")


class _Request(NamedTuple):
    token: str
    is_change: bool
    deadline: asyncio.Timeout


class SandboxMembers(Members):
    """The member tokens of one run of the venue. Set `proxy` before the first request."""

    proxy: Proxy

    def __init__(
        self, monitor: Monitor, source: MarketDataSource, venue: Venue, connect: Callable[[], dict[str, StreamClient]]
    ) -> None:
        super().__init__(monitor, venue, connect)
        self.gateways = _ProxyGateway(venue.comp_id, monitor.config.name, self)
        self._source = source
        self._requests: dict[asyncio.BaseTransport, _Request] = {}
        """The members' HTTP requests that have no response yet, by connection."""
        source.open_symbol, source.run_suffix = self._open_symbol, find_run_suffix(venue.name)

    def is_token(self, name: str) -> bool:
        """Return whether a member token has this name."""
        record = self._monitor.entities.tokens.get(name)
        return record is not None and record.token.participant is not None

    async def admit(self, secret: str) -> None:
        """Create the token with this secret if it is new. Raises ApiError."""
        if secret and hash_token(secret) not in (self._monitor.tokens or {}):
            try:
                await asyncio.shield(self.proxy.first_use.open_token(secret))
            except CommandError as error:
                raise ApiError("not_ready", f"the token was not created: {error}") from error

    async def serve(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Serve any request on the sandbox's HTTP port.

        For a member's request, first create the token if it is new. A GET also waits until it would see the earlier
        steps.
        """
        authorization = request.headers.get("Authorization", "")
        if request.path == "/api/v1/statement":
            raise ApiError(
                "not_found", "the sandbox has no ledger, and so no statement; use the fills and the balances"
            )
        if request.path == DEMO_TOKENS_ROUTE.path:  # the console's order ticket offers these tokens
            for secret in DEMO_MEMBERS:
                await self.admit(secret)
        if _NOT_FOR_MEMBERS.match(request.path) or not authorization.lower().startswith("bearer "):
            return await handler(request)
        check_fetch_site(request.headers)
        await self.admit(secret := read_secret(authorization))
        token, transport = (self._monitor.tokens or {}).get(hash_token(secret)), request.transport
        if token is None or token.participant is None or transport is None or "Upgrade" in request.headers:
            return await handler(request)
        if request.method == "GET":
            await self._catch_up(self.open(token, secret))
        try:
            async with asyncio.timeout(None) as deadline:
                self._requests[transport] = _Request(token.name, request.method != "GET", deadline)
                return await handler(request)
        except TimeoutError:
            raise ApiError(
                "conflict", "the sandbox was reset before it answered, and has forgotten the request"
            ) from None
        finally:
            del self._requests[transport]

    def fail_unanswered(self) -> None:
        """Fail the HTTP requests that a rule has left unanswered, before a reset.

        If their connections were just closed, the clients would retry them, and the retries would reach the next test.
        """
        tokens = {*map(find_token_name, self.proxy.driver.list_waiting_sessions())}
        for request in self._requests.values():
            if request.is_change and request.token in tokens:
                request.deadline.reschedule(0)

    async def _catch_up(self, access: TokenAccess) -> None:
        """Wait until the token's requests have had their undelayed steps, and all reports so far have been received."""
        driver, reports = self.proxy.driver, access.reports
        assert isinstance(reports, _FaultyReports)
        with suppress(TimeoutError, StreamClientError, ConnectionError):  # a reset can stop the venue meanwhile
            async with asyncio.timeout(_WAIT_S):
                await reports.load()
                await driver.wait_until_idle(name_token_session(access.token.name, self._monitor.config.name))
                latest = driver.last_events.get(access.token.participant or "", (0, 0))
                await reports.wait_until(lambda: reports.received >= latest)

    async def _open_symbol(self, request: object) -> None:
        """Create the instrument that a public request names, and wait until market data shows its HOUSE orders."""
        symbol: str = getattr(request, "symbol", None) or ""
        if isinstance(request, Search) and request.limit == 1:  # this is how clients look up one instrument
            symbol = request.search or ""
        with suppress(TimeoutError):
            async with asyncio.timeout(_WAIT_S):
                while not self._source.is_loaded:  # noqa: ASYNC110 - the first request can follow a reset at once
                    await asyncio.sleep(_POLL_S)
                if symbol in self._monitor.entities.delisted or not await open_symbols(self.proxy, [symbol]):
                    return
                since = self.proxy.driver.orders.house.changed_at.get(symbol, 0)
                while (shown := self._source.get_market().instruments.get(symbol)) is None or shown.time < since:  # noqa: ASYNC110
                    await asyncio.sleep(_POLL_S)

    def _create_reports(self, participant: str, reader: UserPartitionReader) -> MemberReports:
        return _FaultyReports(participant, reader, self)

    # --- faults

    async def inject(self, token: str, step: Step) -> None:
        """See Tokens."""
        if step.do in FIX_ONLY:
            raise StepError(explain_fix_only(step.do))
        for access in self._find_accesses(token):
            await self._catch_up(access)
        if step.do == "delay":
            self.proxy.find_faults(token).add(read_table(Fault, {"fault": step.do, "seconds": step.seconds}))
        else:
            self.disconnect(token, step.text and from_wire_text(step.text))

    def disconnect(self, token: str, text: str | None = None) -> None:
        """Close a token's WebSockets, and the connections of its requests that have no reply yet."""
        for access in self._find_accesses(token):
            for close in list(access.sockets):
                close(ApiError("not_ready", text or "the sandbox has closed the connection; reconnect"))
        for transport in [it for it, request in self._requests.items() if request.token == token]:
            transport.close()

    def _find_accesses(self, token: str) -> list[TokenAccess]:
        return [access for access in self._accesses.values() if access.token.name == token]


class _ProxyGateway(Gateways):
    """Connects each token's FIX session to the proxy. It probes no gateway, because the only one is in this process."""

    def __init__(self, comp_id: str, monitor: str, members: SandboxMembers) -> None:
        super().__init__(comp_id, monitor, ())
        self._members = members

    async def connect(self, failures: int = 0) -> Link:
        proxy = self._members.proxy
        if not proxy.gateway.ports["order_entry"].hop.is_open:
            raise ConnectionError("the sandbox is stopping")
        own, other = socket.socketpair()
        proxy.connections.add(TokenRelay(proxy, other, self._monitor))
        reader, writer = await asyncio.open_unix_connection(sock=own)
        return Link(reader, writer, lambda: None)


class _FaultyReports(MemberReports):
    """A participant's reports, with fault injection. No response or event shows a delayed report before it is due."""

    def __init__(self, participant: str, reader: UserPartitionReader, members: SandboxMembers) -> None:
        super().__init__(participant, [DEFAULT_SYMBOL_PARTITION], reader, members.proxy.ids.suffix)
        self.received = (0, 0)
        """The cause and the ordinal of the latest report, even if that is still delayed."""
        self._members = members
        self._delayed: deque[tuple[float, bytes, str | None]] = deque()
        """The records that are held back, each as (due time, payload, token to disconnect when it is released)."""
        self._timer: asyncio.TimerHandle | None = None

    def parse_cursor(self, cursor: str) -> Positions:
        """See MemberReports. A cursor from before a reset continues with the first event after the reset."""
        if cursor.startswith(f"{DEFAULT_SYMBOL_PARTITION}.") and cursor.partition(":")[0] not in self.streams:
            cursor = START
        return super().parse_cursor(cursor)

    async def wait_until_current(self) -> None:
        """Do nothing: `SandboxMembers.serve` has already waited for all reports, except those that a fault delays."""

    def extend(self, stream: ReportStream, first: int, payloads: list[bytes]) -> None:
        """See MemberReports."""
        if stream is self.news:
            super().extend(stream, first, payloads)
            return
        proxy, now = self._members.proxy, asyncio.get_running_loop().time()
        if first > (end := stream.end + len(self._delayed)):
            return
        for payload in payloads[end - first :]:
            record, due, disconnected = decode_user_stream(payload), now, None
            if isinstance(record, tape.Report):
                self.received = record.cause, record.ordinal
                token = find_token_name(record.session) if self._is_loaded and _is_event(record) else None
                if token in proxy.faults:
                    _, delay_s, faults = proxy.faults[token].count_event()
                    due, disconnected = now + delay_s, token if "disconnect" in faults else None
                    for fault in faults:
                        proxy.add_event(record.session, f"fault {fault}: event {stream.end + len(self._delayed) + 1}")
            self._delayed.append((due, payload, disconnected))
        self._release(stream)

    def _release(self, stream: ReportStream) -> None:
        loop, delayed, payloads = asyncio.get_running_loop(), self._delayed, []
        while delayed and (delayed[0][0] <= loop.time() or len(delayed) > MAX_DELAYED_EVENTS):
            _, payload, disconnected = delayed.popleft()
            payloads.append(payload)
            if disconnected is not None:
                self._members.disconnect(disconnected)
        super().extend(stream, stream.end, payloads)
        if self._timer is not None:
            self._timer.cancel()
        self._timer = loop.call_at(delayed[0][0], self._release, stream) if delayed else None


def _is_event(record: tape.Report) -> bool:
    """Return whether a report becomes an event for the client. Other reports answer the member API's own requests."""
    is_about_order = isinstance(record, tape.OrderReport | tape.OrderRejected | tape.RequestRejected)
    return is_about_order and not isinstance(record, tape.StatusReport)
