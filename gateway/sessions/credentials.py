"""Passwords of FIX sessions: argon2 hashes, made and checked in threads, a few at a time."""

import asyncio
import hmac
import os
import secrets
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from ipaddress import IPv6Address, ip_address, ip_network
from typing import TypeVar

from argon2 import PasswordHasher
from argon2.exceptions import InvalidHashError, VerificationError

from exchange.hosting.process_config import SessionEntry
from gateway.fix.reject_reasons import SessionRejectReason

_hasher = PasswordHasher(time_cost=2, memory_cost=19 * 1024, parallelism=1)
"""At a cost that suits a gateway: 19 MiB and two passes. Hashes say themselves what checking them costs."""
_NICE = 10
_Outcome = TypeVar("_Outcome")


@dataclass(frozen=True, slots=True)
class LogonLimits:
    """How often a password may be guessed. The name of a field is its key in `[limits]` of the config."""

    failed_logons: int = 30
    """Wrong passwords that one address may send for one session in each failed_logons_s. More: not checked."""

    failed_logons_s: int = 60
    """The time for `failed_logons`."""

    new_password_bytes: int = 8
    """Fewest bytes of a NewPassword(925). Fewer: the Logon is rejected."""


class NotCheckedError(Exception):
    """The password was not looked at; `reject_reason` says why."""

    def __init__(self, reject_reason: SessionRejectReason) -> None:
        super().__init__(reject_reason.name)
        self.reject_reason = reject_reason


def hashed_password(password: str | bytes) -> str:
    """The argon2id hash of a password."""
    return _hasher.hash(password)


def may_come_from(address: str, networks: Sequence[str]) -> bool:
    """Whether a session with these SessionOptions.addresses may be served at an address."""
    if not networks:
        return True
    peer = ip_address(address)
    if isinstance(peer, IPv6Address) and peer.ipv4_mapped is not None:  # of a port that takes both
        peer = peer.ipv4_mapped
    return any(peer in ip_network(network) for network in networks)


class FailedLogons:
    """Counts wrong passwords by the address that they came from and the session that they were for.

    By both, so that a stranger who guesses keeps no member out who comes from elsewhere.
    """

    def __init__(self, limits: LogonLimits) -> None:
        self._limits = limits
        self._window = 0
        self._failed: Counter[tuple[str | int, str]] = Counter()

    def is_too_many(self, address: str, session: str, now_s: float) -> bool:
        """Whether no more passwords for the session are to be checked from there. `now_s` is monotonic."""
        window = int(now_s // self._limits.failed_logons_s)
        if window > self._window:
            self._window = window
            self._failed.clear()
        return self._failed[site_of(address), session] >= self._limits.failed_logons

    def count(self, address: str, session: str) -> None:
        """One more was wrong."""
        self._failed[site_of(address), session] += 1


def site_of(address: str) -> str | int:
    """Whoever has one address of IPv6 has the 2**64 beside it."""
    try:
        peer = IPv6Address(address)
    except ValueError:
        return address
    return address if peer.ipv4_mapped is not None else int(peer) >> 64


class Authenticator:
    """At most `threads` checks run at once, and one for a session: each costs tens of milliseconds by design of argon2.

    So guesses at one session's password keep no other session waiting; at most `most` sessions are checked or wait. The
    password that held last is remembered as a keyed digest, and holds at once: guesses at a session do not keep its own
    member out either, though they come from the same address.
    """

    def __init__(self, threads: int, most: int, limits: LogonLimits) -> None:
        self.executor = ThreadPoolExecutor(threads, "credentials", _step_back)
        self._turns = asyncio.Semaphore(threads)
        self._most = most
        self.limits = limits
        self._failed = FailedLogons(limits)
        self._waiting = 0
        self._of_session: dict[str, asyncio.Lock] = {}
        self._key = secrets.token_bytes(32)
        self._held: dict[str, bytes] = {}

    async def find_fault(
        self,
        entry: SessionEntry,
        username: bytes | None,
        password: bytes | None,
        address: str,
        queued: Callable[[], None],
    ) -> str:
        """Check Username(553), which is absent or the SenderCompID, and Password(554), sent from `address`.

        Return what is wrong, for the operator only, or an empty string if the credentials are valid.
        What is wrong does not show in the time it takes: an absent password is checked like any other. `queued` is
        called once it waits for nothing but our own threads. Raises NotCheckedError when too many do, or when too many
        were wrong from there.
        """
        name = entry.comp_id
        fault = ""
        if password is None:
            fault = "Password(554) is missing"
        elif username not in (None, name.encode("latin-1")):
            fault = "Username(553) is not the SenderCompID"
        digest = hmac.digest(self._key, entry.password_hash.encode() + b"\0" + (password or b""), "sha256")
        if not self._held_before(name, digest):
            async with self._of_session.setdefault(name, asyncio.Lock()):
                if not self._held_before(name, digest):
                    if self._failed.is_too_many(address, name, asyncio.get_running_loop().time()):
                        raise NotCheckedError(SessionRejectReason.TOO_MANY_FAILED_LOGONS)
                    if self._waiting >= self._most:
                        raise NotCheckedError(SessionRejectReason.TOO_MANY_LOGONS)
                    queued()
                    if not await self._in_turn(_verify, entry.password_hash, password or b""):
                        self._failed.count(address, name)
                        return fault or "Password(554) is wrong"
                    self._held[name] = digest
        return fault

    async def hashed(self, password: bytes) -> str:
        """The hash of a new password."""
        return await self._in_turn(hashed_password, password)

    def _held_before(self, name: str, digest: bytes) -> bool:
        return hmac.compare_digest(self._held.get(name, b""), digest)

    async def _in_turn(self, work: Callable[..., _Outcome], *arguments: str | bytes) -> _Outcome:
        self._waiting += 1
        try:
            async with self._turns:
                return await asyncio.get_running_loop().run_in_executor(self.executor, work, *arguments)
        finally:
            self._waiting -= 1

    def close(self) -> None:
        """Let the threads go."""
        self.executor.shutdown(wait=False)


def _step_back() -> None:
    """The loop's thread and the venue's other processes go first: a storm of logons must not hold up whoever trades."""
    os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), _NICE)


def _verify(password_hash: str, password: bytes) -> bool:
    try:
        return _hasher.verify(password_hash, password)
    except (VerificationError, InvalidHashError):
        return False
