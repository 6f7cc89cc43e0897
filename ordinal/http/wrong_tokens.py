"""Logs, counts and limits wrong tokens, without letting them lock out a valid one (decision 171)."""

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import NamedTuple
from weakref import WeakValueDictionary

from exchange.runtime.times import MonotonicSeconds
from gateway.transport.eviction import site_of
from gateway.transport.failed_logons import FAILED_LOGONS_S, FailedLogons
from ordinal.api.errors import ApiError
from ordinal.http.disconnects import LimitedLog
from ordinal.http.tokens import DEMO, DEMO_MEMBERS, hash_token

WRONG_TOKEN_DELAY_MS = 1_000
"""How long an address that has exceeded `failed_logons` waits for the response to a wrong token."""
SHORT_TOKEN_CHARACTERS = 32
"""A token with fewer characters may be guessable. A generated one has 51."""
SHORT_TOKEN_CHECKS_PER_S = 10
"""Short tokens that are checked in a second for an address that has exceeded `failed_logons`."""
SHORT_TOKEN_QUEUE = 2_048
"""Requests of all addresses that wait for such a check. A further one is rejected unchecked."""
_REMEMBERED = 4_096
_NO_SESSION = ""
"""A wrong token names no session, so all those of an address count together."""


def is_guessable(secret: str) -> bool:
    """Return whether checks of a secret have to be limited: it is short, and not one of the published ones."""
    return len(secret) < SHORT_TOKEN_CHARACTERS and secret not in (DEMO, *DEMO_MEMBERS)


class _Waiter(NamedTuple):
    secret_hash: str
    arrival: MonotonicSeconds
    is_connected: Callable[[], bool]
    turn: asyncio.Future[bool]


class _CheckQueue:
    """The requests of one address that wait for a check.

    A turn goes to all requests with one secret: the one whose requests have together waited longest. A guesser gains
    nothing by repeating a guess, whereas a class with one join code passes any number of single guesses.
    """

    def __init__(self) -> None:
        self._waiters: list[_Waiter] = []

    async def wait(self, secret_hash: str, is_connected: Callable[[], bool]) -> bool:
        """Return True at the secret's turn, or False once the client has left."""
        if not self._waiters:
            self._schedule_turn()
        waiter = _Waiter(secret_hash, time.monotonic(), is_connected, asyncio.get_running_loop().create_future())
        self._waiters.append(waiter)
        return await waiter.turn

    def _schedule_turn(self) -> None:
        asyncio.get_running_loop().call_later(1 / SHORT_TOKEN_CHECKS_PER_S, self._give_turn)

    def _give_turn(self) -> None:
        now, waited = time.monotonic(), defaultdict[str, float](float)
        present = []
        for waiter in (it for it in self._waiters if not it.turn.cancelled()):
            if waiter.is_connected():
                present.append(waiter)
                waited[waiter.secret_hash] += now - waiter.arrival
            else:  # a client that has left delays nobody
                waiter.turn.set_result(False)
        chosen = max(waited, key=waited.__getitem__, default=None)
        for waiter in (it for it in present if it.secret_hash == chosen):
            waiter.turn.set_result(True)
        self._waiters = [it for it in present if it.secret_hash != chosen]
        if self._waiters:
            self._schedule_turn()


class WrongTokens:
    """Watches the secrets that one server's clients present. `count` is the number of wrong ones.

    `kind` is what the log calls them.
    """

    def __init__(self, max_failures: int, kind: str = "token") -> None:
        self.count = 0
        self._max_failures = max_failures
        self._failed = FailedLogons(max_failures)
        self._queues: WeakValueDictionary[str | int, _CheckQueue] = WeakValueDictionary()
        self._waiting = 0
        self._verified: dict[tuple[str | int, str], None] = {}
        """The addresses that have presented a valid short token, each with its hash, least recent first."""
        self._wrong_log = LimitedLog(f"wrong {kind}")
        self._limit_log = LimitedLog(f"too many wrong {kind}s")

    @asynccontextmanager
    async def attempt(
        self, secret: str, address: str, path: str, is_connected: Callable[[], bool]
    ) -> AsyncIterator[None]:
        """Admit a block that checks `secret` before it awaits anything, and raises `unauthorized` if it is wrong."""
        key = None
        if is_guessable(secret):
            key = site_of(address), hash_token(secret)
            if key not in self._verified and self._is_limited(address):
                await self._wait_for_check(*key, is_connected)
        try:
            yield
        except ApiError as error:
            if error.code != "unauthorized":
                raise
            was_limited = self._is_limited(address)
            self._record(address, path, was_limited)
            if not was_limited:
                raise
            await asyncio.sleep(WRONG_TOKEN_DELAY_MS / 1000)
            # Not `overloaded`: clients retry that, and would keep their own address at the limit.
            raise ApiError("unauthorized", f"{error.message}; {self._describe_limit()}") from None
        if key is not None:
            self._remember(key)

    def is_verified(self, secret: str, address: str) -> bool:
        """Return whether a short secret has been accepted from an address, so that its checks need no turn."""
        return (site_of(address), hash_token(secret)) in self._verified

    def vouch(self, secret: str, address: str) -> None:
        """Treat a valid secret as accepted from an address, so that its first user there waits behind no guesses."""
        self._remember((site_of(address), hash_token(secret)))

    def _is_limited(self, address: str) -> bool:
        return self._failed.is_too_many(address, _NO_SESSION, time.monotonic())

    def _describe_limit(self) -> str:
        return f"this address has sent {self._max_failures} wrong tokens within {FAILED_LOGONS_S} s (failed_logons)"

    async def _wait_for_check(self, site: str | int, secret_hash: str, is_connected: Callable[[], bool]) -> None:
        """Wait for a turn. If only wrong tokens were delayed, a guesser would learn the result without waiting."""
        if self._waiting < SHORT_TOKEN_QUEUE:
            self._waiting += 1
            try:
                if await self._queues.setdefault(site, _CheckQueue()).wait(secret_hash, is_connected):
                    return
            finally:
                self._waiting -= 1
        remedy = "retry later, or use a token from `ordinal admin token add`"
        raise ApiError("overloaded", f"the token was not checked, because {self._describe_limit()}; {remedy}")

    def _record(self, address: str, path: str, was_limited: bool) -> None:
        self.count += 1
        self._failed.count(address, _NO_SESSION)
        self._wrong_log.warn(peer=address, path=path, total=self.count)
        if not was_limited and self._is_limited(address):
            self._limit_log.warn(peer=address, limit=self._max_failures, total=self.count)

    def _remember(self, key: tuple[str | int, str]) -> None:
        self._verified.pop(key, None)
        self._verified[key] = None
        if len(self._verified) > _REMEMBERED:
            del self._verified[next(iter(self._verified))]
