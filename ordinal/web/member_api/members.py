"""Opens a member token's FIX session and report cache on first use, and closes them when it is idle or revoked."""

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from exchange.fairness.allowance import Allowance
from exchange.records.trading.entities import Token, name_token_session
from exchange.runtime.reasons import kind_and_reason
from exchange.runtime.tasks import log_failure, spawn, watch
from exchange.runtime.times import SECOND_NS, MonotonicNs, MonotonicSeconds
from exchange.streams.api import StreamClient, is_unexpected
from exchange.telemetry.log import logger
from ordinal.api.errors import ApiError
from ordinal.api.member_messages import MemberIdentity
from ordinal.config.venue import Venue
from ordinal.http.tokens import hash_token
from ordinal.monitor.monitor import Monitor
from ordinal.web.member_api.gateways import locate_gateways
from ordinal.web.member_api.news import PublicNews
from ordinal.web.member_api.order_desk import Attempt, OrderDesk
from ordinal.web.member_api.reports import MemberReports, UserPartitionReader
from ordinal.web.member_api.token_session import TokenSession

log = logger()

MEMBER_REQUESTS_PER_S = 1_000
"""The rate limit of one token at one monitor, in requests per second. Further requests are rejected."""
MEMBER_IDLE_S = 300
"""Time without a request or a WebSocket after which a token's session is logged off."""
_STOPPED = ApiError("not_ready", "the event stream has stopped; reconnect with the last cursor")


def present_member(token: Token) -> MemberIdentity:
    """Describe a member token. Raises ApiError for any other token."""
    if token.participant is None:
        problem = f'token {token.name} is not a member token; in the console, enter it as the "Operator token"'
        remedy = "`ordinal admin token add NAME --role trader --participant NAME` creates a token that can trade"
        raise ApiError("forbidden", f"{problem}. {remedy}")
    return MemberIdentity(token.name, token.participant, token.role == "trader")


class TokenAccess:
    """The state of a member token that is in use. `sockets` has one function per open WebSocket, which closes it."""

    def __init__(
        self, token: Token, reports: MemberReports, session: TokenSession, attempts: dict[str, Attempt]
    ) -> None:
        self.token = token
        self.reports = reports
        self.session = session
        self.sockets: set[Callable[[ApiError], None]] = set()
        self._last_used = MonotonicNs(time.monotonic_ns())
        self._attempts = attempts
        self._allowance = Allowance(MEMBER_REQUESTS_PER_S, burst_ns=SECOND_NS)

    def is_idle(self) -> bool:
        """Return whether the token has no WebSocket, and has made no request for MEMBER_IDLE_S."""
        return not self.sockets and time.monotonic_ns() - self._last_used > MEMBER_IDLE_S * SECOND_NS

    def open_desk(self, cost: int = 1, arrived_s: MonotonicSeconds | None = None) -> OrderDesk:
        """Charge `cost` requests to the rate limit, and return a desk for one request. Raises ApiError at the limit.

        `arrived_s` is the earliest time at which the request can have arrived. It is required if the request can enter
        or replace an order.
        """
        now = self._last_used = MonotonicNs(time.monotonic_ns())
        if self._allowance.wait_ns(now):
            limit = f"more than {MEMBER_REQUESTS_PER_S} requests in a second"
            raise ApiError("overloaded", f"token {self.token.name} has made {limit}; retry later")
        self._allowance.charge(cost, now)
        return OrderDesk(self.reports, self.session, self._attempts, self.charge, arrived_s)

    def charge(self, cost: int) -> None:
        """Charge `cost` more requests to the rate limit, for extra work that a request has caused."""
        self._allowance.charge(cost, MonotonicNs(time.monotonic_ns()))


class Members:
    """The member tokens that are in use. While there is none, the monitor reads no user partition."""

    def __init__(self, monitor: Monitor, venue: Venue, connect: Callable[[], dict[str, StreamClient]]) -> None:
        self._monitor = monitor
        self._venue = venue
        self._connect = connect
        self.gateways = locate_gateways(venue, monitor)
        self.public_news = PublicNews(venue, connect)
        self._accesses: dict[str, TokenAccess] = {}
        """By the hash of the token's secret."""
        self._readers: dict[str, UserPartitionReader] = {}
        self._attempts: WeakKeyDictionary[MemberReports, dict[str, Attempt]] = WeakKeyDictionary()
        self._closing: set[asyncio.Task[Any]] = set()
        monitor.on_tokens.append(self._close_revoked)

    def open(self, token: Token, secret: str) -> TokenAccess:
        """Return the access of an authenticated token. Raises ApiError if it is not a member's."""
        token_hash = hash_token(secret)
        if token_hash not in self._accesses:
            reports = self._open_reports(present_member(token).participant)
            comp_id = name_token_session(token.name, self._monitor.config.name)
            session = TokenSession(
                comp_id, token_hash, self.gateways, reports, lambda: comp_id in self._monitor.entities.disabled
            )
            self._accesses[token_hash] = TokenAccess(token, reports, session, self._attempts.setdefault(reports, {}))
        return self._accesses[token_hash]

    async def admit(self, secret: str) -> None:
        """Do nothing. A sandbox overrides this to create a token for a WebSocket's secret, before that is checked."""

    async def run(self) -> None:
        """Close idle tokens periodically. When cancelled, close all tokens."""
        try:
            while True:
                await asyncio.sleep(MEMBER_IDLE_S / 10)
                self._close(lambda _, access: access.is_idle(), _STOPPED)
        finally:
            self._close(lambda _, __: True, _STOPPED)
            await asyncio.gather(*self._closing, self.public_news.close(), return_exceptions=True)

    def _open_reports(self, participant: str) -> MemberReports:
        partition = self._monitor.entities.participants[participant].participant.user_partition
        if partition not in self._readers:
            reader = self._readers[partition] = UserPartitionReader(partition, self._connect()[partition])
            watch(reader.client.failed, partial(self._on_failure, reader))
            reader.client.start()
        members = self._readers[partition].members
        if participant not in members:
            members[participant] = self._create_reports(participant, self._readers[partition])
        return members[participant]

    def _create_reports(self, participant: str, reader: UserPartitionReader) -> MemberReports:
        return MemberReports(participant, self._venue.symbol_partitions, reader)

    def _on_failure(self, reader: UserPartitionReader, error: Exception) -> None:
        reason = kind_and_reason(error)
        traceback = error if is_unexpected(error) else None
        log.error("cannot follow a user partition", partition=reader.partition, reason=reason, exc_info=traceback)
        self._close(lambda _, access: access.reports.reader is reader, _STOPPED)

    def _close_revoked(self) -> None:
        tokens = self._monitor.tokens or {}
        error = ApiError("unauthorized", "the token was revoked")
        self._close(lambda token_hash, access: tokens.get(token_hash) != access.token, error)

    def _close(self, is_selected: Callable[[str, TokenAccess], bool], error: ApiError) -> None:
        """Close the selected tokens. Then stop following the participants and user partitions that no token needs."""
        ending = []
        for token_hash in [each for each, access in self._accesses.items() if is_selected(each, access)]:
            access = self._accesses.pop(token_hash)
            ending.append(access.session.close())
            for close in list(access.sockets):
                close(error)
        needed = {access.token.participant for access in self._accesses.values()}
        for partition, reader in list(self._readers.items()):
            reader.members = {name: reports for name, reports in reader.members.items() if name in needed}
            if not reader.members:
                ending.append(spawn(self._readers.pop(partition).client.close(), log_failure))
        for task in filter(None, ending):
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)
