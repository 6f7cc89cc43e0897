"""The passwords of FIX sessions: their verification with argon2 in a small thread pool, and their changes."""

import asyncio
import hmac
import re
import secrets
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from hashlib import sha256
from ipaddress import IPv6Address, ip_address, ip_network

from argon2 import PasswordHasher
from argon2.exceptions import InvalidHashError, VerificationError

from exchange.fairness.eviction import site_of
from exchange.fairness.failed_logons import FAILED_LOGONS_S, FailedLogons
from exchange.records.codec import encode
from exchange.records.partitions import SESSION
from exchange.records.platform.passwords import PasswordSet, decode_password, password_stream
from exchange.records.trading.entities import Session
from exchange.runtime.fair_queue import FairQueue
from exchange.runtime.operating_system import set_thread_niceness
from exchange.streams.api import ClaimRejectedError, ExclusivePublication, StreamClient, retry_until_connected
from gateway.messages.rejects import GatewayRejectReason
from gateway.sessions.journal_reader import read_records

_hasher = PasswordHasher(time_cost=2, memory_cost=19 * 1024, parallelism=1)
"""Hashes new passwords with 19 MiB and two passes, which a gateway can afford for each Logon.

An existing hash is verified with the parameters that are stored in it.
"""
_HASH = re.compile(
    r"\$argon2(?:id|i|d)(?:\$v=1[69])?\$(m=([0-9]{1,10}),t=([0-9]{1,10}),p=([0-9]{1,10}))"
    r"\$[A-Za-z0-9+/]{11,128}\$[A-Za-z0-9+/]{6,256}"
)
# Limits on the argon2 parameters of a password hash. Anyone who knows a CompID can make a gateway verify that session's
# hash, so an expensive hash would allow a denial of service.
_MAX_MEMORY_KIB = 128 * 1024
_MAX_PASSES = 10
_MAX_LANES = 16
_MIN_LANE_KIB = 8
_NICE = 10
CREDENTIAL_CHECKS = 2
"""The most password checks that run at once at each thread priority. Further Logons are queued."""
PRIORITY_GUESSES = 30
"""The number of wrong passwords that a port hashes at normal priority in FAILED_LOGONS_S. The rest get low priority."""
PRIORITY_GUESSES_PER_ADDRESS = 3
SHORT_PASSWORD_BYTES = 24
"""The length below which a password counts as guessable. `ordinal init` generates passwords of exactly this length."""
SHORT_PASSWORD_CHECKS_PER_S = 10
"""The most checks per second of short passwords from a known address, once it has reached the limit `failed_logons`.

An address is *known* once it has sent the session's valid password. A known address is slowed down to this rate instead
of being blocked.
"""
_KNOWN_ADDRESSES = 64
"""The most addresses per session that are remembered as having sent the valid password."""
_CLAIM_RETRY_S = 0.02
TOKEN_HASH_PREFIX = "$sha256$"
"""The prefix that marks a `password_hash` as the hash of a member token.

Each member token has a FIX session. That session's `password_hash` is this prefix, followed by the token's hash.
"""


class WrongCredentialsError(Exception):
    """The username or the password is wrong. The message says which, and is only for the operator."""


class NotCheckedError(Exception):
    """A Logon is refused because of a limit on password checks. `reject_reason` says which limit."""

    def __init__(self, reject_reason: GatewayRejectReason) -> None:
        super().__init__(reject_reason.name)
        self.reject_reason = reject_reason


def hashed_password(password: str | bytes, salt: bytes | None = None) -> str:
    """Return the argon2id hash of a password. The default salt is random."""
    return _hasher.hash(password, salt=salt)


def find_hash_problem(text: str) -> str:
    """Return what is wrong with a password hash, or an empty string if nothing is.

    It must be an argon2 hash, with parameters that a gateway can afford to verify.
    """
    remedy = "create one with ordinal hash-password"
    if (match := _HASH.fullmatch(text)) is None:
        return f"not an argon2 hash; {remedy}"
    memory_kib, passes, lanes = map(int, match.group(2, 3, 4))
    if (
        1 <= lanes <= _MAX_LANES
        and 1 <= passes <= _MAX_PASSES
        and _MIN_LANE_KIB * lanes <= memory_kib <= _MAX_MEMORY_KIB
    ):
        return ""
    allowed = f"a hash with at most m={_MAX_MEMORY_KIB},t={_MAX_PASSES},p={_MAX_LANES}"
    return f"{match[1]} is not allowed; allowed: {allowed}; {remedy}"


def is_address_allowed(address: str, networks: Sequence[str]) -> bool:
    """Return whether `address` is in `networks` (Session.addresses). An empty list allows any address."""
    if not networks:
        return True
    peer = ip_address(address)
    if isinstance(peer, IPv6Address) and peer.ipv4_mapped is not None:  # an IPv4 client on a dual-stack port
        peer = peer.ipv4_mapped
    return any(peer in ip_network(network) for network in networks)


@dataclass(slots=True)
class _ValidPassword:
    """A cache of a session's last valid password, as an HMAC digest that is much faster to check than argon2."""

    password_hash: str
    digest: bytes
    addresses: dict[str | int, asyncio.Lock] = field(default_factory=dict)
    """The addresses that have sent this password, oldest first.

    Each has a lock, so that an address that is being slowed down cannot wait out several delays in parallel.
    """


class HashingPool:
    """Hashes passwords in threads, so that Logons do not starve on a busy host, and guesses do not delay orders.

    A member cannot be told from a guesser until the password has been hashed. So the pool has a small budget of hashes
    at normal priority, and each address may use only a part of it. Every such hash is charged to the budget, and the
    charge is refunded if the password is valid. Hashes beyond the budget run in separate low-priority threads (decision
    255). The budget is renewed every FAILED_LOGONS_S.
    """

    def __init__(self) -> None:
        self.executor = ThreadPoolExecutor(CREDENTIAL_CHECKS, "credentials")
        self._background = ThreadPoolExecutor(CREDENTIAL_CHECKS, "guesses", set_thread_niceness, (_NICE,))
        self._slots = asyncio.Semaphore(CREDENTIAL_CHECKS)
        self._background_slots = asyncio.Semaphore(CREDENTIAL_CHECKS)
        self._charges: Counter[str | int] = Counter()
        self._renewal_s = 0.0
        self.pending = 0
        """The number of hashes that are running or queued."""

    async def run[Outcome](self, site: str | int, work: Callable[..., Outcome], *arguments: str | bytes) -> Outcome:
        """Run `work` in a thread, and return its result.

        A run at normal priority is charged to the address `site`. The charge is refunded if the result is True, which
        means that the password was valid.
        """
        loop = asyncio.get_running_loop()
        self.pending += 1
        try:
            async with self._slots:
                if loop.time() >= self._renewal_s:
                    self._charges, self._renewal_s = Counter(), loop.time() + FAILED_LOGONS_S
                charges = self._charges
                if charges[site] < PRIORITY_GUESSES_PER_ADDRESS and charges.total() < PRIORITY_GUESSES:
                    # Charge before hashing. A guesser could otherwise avoid the charge by disconnecting, which cancels
                    # this task.
                    charges[site] += 1
                    outcome = await loop.run_in_executor(self.executor, work, *arguments)
                    if outcome is True:
                        charges[site] -= 1
                    return outcome
            async with self._background_slots:
                return await loop.run_in_executor(self._background, work, *arguments)
        finally:
            self.pending -= 1

    def close(self) -> None:
        """Shut down the threads."""
        self.executor.shutdown(wait=False)
        self._background.shutdown(wait=False)


class Authenticator:
    """Verifies passwords, and limits guessing without locking out members (decision 171).

    A check takes tens of milliseconds, and at most `max_pending` checks run or wait. Each session runs one check at a
    time, so an attack on one session does not delay the others. Within a session, addresses take turns, so the member
    does not queue behind all the guesses from another address.

    Wrong passwords are counted by address and session, in periods of FAILED_LOGONS_S. After `max_failures` of them, the
    address is blocked from that session for the rest of the period.

    An address that has sent the valid password before is never blocked, so that an attacker at the member's own address
    cannot lock out the member. Its passwords are compared with a cached digest, without argon2. After `max_failures`,
    its checks of short passwords are slowed down.
    """

    def __init__(self, max_pending: int, max_failures: int) -> None:
        self.pool = HashingPool()
        self._max_pending = max_pending
        self._failed = FailedLogons(max_failures)
        self._session_queues: dict[str, FairQueue] = {}
        self._key = secrets.token_bytes(32)
        self._valid: dict[str, _ValidPassword] = {}

    async def verify(
        self,
        name: str,
        password_hash: str,
        username: bytes | None,
        password: bytes | None,
        address: str,
        queued: Callable[[], None],
    ) -> None:
        """Check the Username(553) and Password(554) of a Logon from `address`.

        The username must be absent or equal the SenderCompID. `queued` is called when the check enters a queue.

        Raises WrongCredentialsError if either field is invalid. Raises NotCheckedError if the thread pool's queue is
        full or the address has failed too often.
        """
        # The password is checked in every case, so that timing does not reveal which field is wrong.
        is_correct = await self._is_password_correct(name, password_hash, password or b"", address, queued)
        if password is None:
            raise WrongCredentialsError("Password(554) is missing")
        if username not in (None, name.encode("latin-1")):
            raise WrongCredentialsError("Username(553) is not the SenderCompID")
        if not is_correct:
            raise WrongCredentialsError("Password(554) is wrong")

    async def _is_password_correct(
        self, name: str, password_hash: str, password: bytes, address: str, queued: Callable[[], None]
    ) -> bool:
        site = site_of(address)
        valid = self._valid.get(name)
        if valid is not None and valid.password_hash == password_hash and site in valid.addresses:
            was_limited = self._is_limited(address, name)
            if was_limited and len(password) < SHORT_PASSWORD_BYTES:
                # Wait before comparing, not only after a mismatch. Otherwise a guesser would take the lack of an
                # immediate reply as a no, and would not have to wait.
                queued()
                async with valid.addresses[site]:
                    await asyncio.sleep(1 / SHORT_PASSWORD_CHECKS_PER_S)
            if hmac.compare_digest(valid.digest, self._digest(password)):
                return True
            if was_limited:
                raise NotCheckedError(GatewayRejectReason.TOO_MANY_FAILED_LOGONS)
        else:
            async with self._session_queues.setdefault(name, FairQueue()).take_turn(str(site)):
                if self._is_limited(address, name):
                    raise NotCheckedError(GatewayRejectReason.TOO_MANY_FAILED_LOGONS)
                if self.pool.pending >= self._max_pending:
                    raise NotCheckedError(GatewayRejectReason.TOO_MANY_LOGONS)
                queued()
                if await self.pool.run(site, verify_password, password_hash, password):
                    self._remember(name, password_hash, password, site)
                    return True
        self._failed.count(address, name)
        return False

    async def hash_new_password(self, password: bytes) -> str:
        """Hash a new password in the thread pool."""
        return await self.pool.run("new passwords", hashed_password, password)

    def _is_limited(self, address: str, name: str) -> bool:
        return self._failed.is_too_many(address, name, asyncio.get_running_loop().time())

    def _digest(self, password: bytes) -> bytes:
        return hmac.digest(self._key, password, "sha256")

    def _remember(self, name: str, password_hash: str, password: bytes, site: str | int) -> None:
        valid = self._valid.get(name)
        if valid is None or valid.password_hash != password_hash:
            valid = self._valid[name] = _ValidPassword(password_hash, self._digest(password))
        valid.addresses.setdefault(site, asyncio.Lock())
        if len(valid.addresses) > _KNOWN_ADDRESSES:
            del valid.addresses[next(iter(valid.addresses))]

    def close(self) -> None:
        """Shut down the thread pool."""
        self.pool.close()


def verify_password(password_hash: str, password: bytes) -> bool:
    """Return whether a password has this hash. This takes tens of milliseconds."""
    try:
        return _hasher.verify(password_hash, password)
    except VerificationError, InvalidHashError:
        return False


def _fingerprint(entry: Session, password_hash: str) -> str:
    """Return an opaque fingerprint that covers both the session's participant and the operator's password hash."""
    return sha256(f"{entry.participant} {password_hash}".encode()).hexdigest()[:16]


class Passwords:
    """Reads and writes the passwords that members have chosen, which override those set by the operator.

    They are looked up at every Logon. `client` is connected to the session partition.
    """

    def __init__(self, client: StreamClient) -> None:
        self._client = client
        self._known: dict[str, tuple[tuple[int, int], PasswordSet | None]] = {}
        """A cache of each session's password stream: its (epoch, end) when it was last read, and its last record."""

    async def find_hash(self, entry: Session, operator_hash: str) -> str:
        """Return the session's current password hash: the member's own if it has set one, otherwise `operator_hash`.

        The member's hash is ignored if the operator has since changed the session's password or participant. If the
        sequencer is down, this retries until it is back.
        """
        changed = await self._last(entry.comp_id)
        if changed is None or changed.replaces != _fingerprint(entry, operator_hash):
            return operator_hash
        return changed.password_hash

    async def _last(self, session: str) -> PasswordSet | None:
        stream = password_stream(session)
        state = await retry_until_connected(lambda: self._client.state(SESSION, (stream,)))
        end = state.stream_ends.get(stream, 0)
        version = state.epoch, end
        known, changed = self._known.get(session, (None, None))
        # Read the record only if the stream has changed, so that unauthenticated Logons cannot cause disk reads.
        if known != version:
            changed = None  # stays None if the stream is empty, as it may be after the loss of a disk
            async for payload in read_records(self._client, SESSION, stream, max(0, end - 1), end):
                changed = decode_password(payload)
            self._known[session] = version, changed
        return changed

    async def change(self, entry: Session, operator_hash: str, password_hash: str) -> None:
        """Store a password chosen by the member. The change is effective and durable when this returns."""
        writer = await _claim_passwords(self._client, entry.comp_id)
        try:
            record = PasswordSet(entry.comp_id, password_hash, _fingerprint(entry, operator_hash))
            writer.stage([encode(record)])
            await writer.wait_until_durable()
        finally:
            writer.release()


async def _claim_passwords(client: StreamClient, session: str) -> ExclusivePublication:
    """Claim a session's password stream, retrying until it is free or its owner is dead. Writers hold it briefly."""
    while True:
        try:
            return await client.claim(SESSION, password_stream(session), is_wanted=True)
        except ClaimRejectedError:
            await asyncio.sleep(_CLAIM_RETRY_S)
