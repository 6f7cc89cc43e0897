"""Slows down the guessing of tokens, without locking out valid tokens from the same address (decision 171).

An address is *limited* once it has sent `failed_logons` wrong tokens within a short time. Two things then change:

- The response to each wrong token is delayed.
- Short tokens, which could be guessed, wait in a queue and are checked at a fixed rate. A short token that has already
  been accepted from this address is exempt.

Generated tokens are too long to guess, so they are always checked at once.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import NamedTuple
from weakref import WeakValueDictionary

from exchange.fairness.eviction import site_of
from exchange.fairness.failed_logons import FAILED_LOGONS_S, FailedLogons
from exchange.runtime.times import MonotonicSeconds
from ordinal.api.errors import ApiError
from ordinal.http.disconnects import LimitedLog
from ordinal.http.tokens import DEMO, DEMO_MEMBERS, hash_token

WRONG_TOKEN_DELAY_MS = 1_000
"""The delay of the response to a wrong token from a limited address."""
SHORT_TOKEN_CHARACTERS = 32
"""The length below which a token counts as short, and thus as guessable. A generated token has 51 characters."""
SHORT_TOKEN_CHECKS_PER_S = 10
"""The number of short tokens that are checked per second for one limited address."""
SHORT_TOKEN_QUEUE = 2_048
"""The most requests, of all addresses together, that may wait for the check of a short token. More are rejected."""
_REMEMBERED = 4_096
_NO_SESSION = ""
"""The session name that is passed to `FailedLogons`. It is constant, so an address's wrong tokens count together."""


def is_guessable(secret: str) -> bool:
    """Return whether a secret is short enough to be guessed. The demo's secrets are public, so they do not count."""
    return len(secret) < SHORT_TOKEN_CHARACTERS and secret not in (DEMO, *DEMO_MEMBERS)


class _Waiter(NamedTuple):
    secret_hash: str
    arrival: MonotonicSeconds
    is_connected: Callable[[], bool]
    turn: asyncio.Future[bool]


class _CheckQueue:
    """The requests of one address that wait for the check of a short secret.

    One secret is checked at a time, and all requests with that secret are released together. The next secret is the one
    whose requests have the longest total wait. So a class of students who all send one join code overtakes any number
    of single guesses. A guesser could also repeat a guess, but would learn nothing more from it.
    """

    def __init__(self) -> None:
        self._waiters: list[_Waiter] = []

    async def wait(self, secret_hash: str, is_connected: Callable[[], bool]) -> bool:
        """Wait until this secret may be checked, and return True. Return False if the client disconnects first."""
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
    """Counts, logs and rate-limits the wrong secrets that the clients of one server send.

    `count` is their total number. `kind` is the word for a secret in the log, such as "token".
    """

    def __init__(self, max_failures: int, kind: str = "token") -> None:
        self.count = 0
        self._max_failures = max_failures
        self._failed = FailedLogons(max_failures)
        self._queues: WeakValueDictionary[str | int, _CheckQueue] = WeakValueDictionary()
        self._waiting = 0
        self._verified: dict[tuple[str | int, str], None] = {}
        """The pairs of an address and the hash of a short secret that was accepted from it, least recent first."""
        self._wrong_log = LimitedLog(f"wrong {kind}")
        self._limit_log = LimitedLog(f"too many wrong {kind}s")

    @asynccontextmanager
    async def attempt(
        self, secret: str, address: str, path: str, is_connected: Callable[[], bool]
    ) -> AsyncIterator[None]:
        """Wrap the block that checks `secret`. If the address is limited, first wait until the check is allowed.

        The block must check the secret before it awaits anything, and raise `unauthorized` if the secret is wrong.
        """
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
            # Do not answer `overloaded`. Clients retry after that error, and would keep their own address limited.
            raise ApiError("unauthorized", f"{error.message}; {self._describe_limit()}") from None
        if key is not None:
            self._remember(key)

    def is_verified(self, secret: str, address: str) -> bool:
        """Return whether a short secret has been accepted from an address before, and so is exempt from the queue."""
        return (site_of(address), hash_token(secret)) in self._verified

    def vouch(self, secret: str, address: str) -> None:
        """Exempt a valid secret from an address's queue in advance, so that even its first use does not wait."""
        self._remember((site_of(address), hash_token(secret)))

    def _is_limited(self, address: str) -> bool:
        return self._failed.is_too_many(address, _NO_SESSION, time.monotonic())

    def _describe_limit(self) -> str:
        return f"this address has sent {self._max_failures} wrong tokens within {FAILED_LOGONS_S} s (failed_logons)"

    async def _wait_for_check(self, site: str | int, secret_hash: str, is_connected: Callable[[], bool]) -> None:
        """Wait until a short secret may be checked. Raise ApiError if the queue is full or the client has gone.

        Correct secrets must wait too. Otherwise a guesser would know that a guess is wrong as soon as it is delayed.
        """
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
