"""Runs a request at most once per idempotency key, on whichever node it arrives (decision 124)."""

import asyncio
import hashlib
import re
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace

import msgspec

from exchange.records.authors import remove_comment
from exchange.records.codec import encode
from exchange.records.partitions import COMMAND
from exchange.records.trading.plans import REQUESTS, RequestEnded, RequestStarted, decode_request
from exchange.runtime.fair_queue import FairQueue
from exchange.runtime.tasks import start_awaited
from gateway.sessions.credentials import hashed_password
from ordinal.admin.context import Context
from ordinal.admin.operator_peer import TIMEOUT_S, OperatorPeer
from ordinal.api.admin_messages import KEY_HEADER, AdminCall, Result
from ordinal.api.errors import ApiError
from ordinal.errors import CommandError, UnreachableError

_KEY = re.compile(r"[!-~]{1,128}")
_REMEMBERED_REQUESTS = 10_000
_STORED_CHARACTERS = 2_000
_FINAL_CODES = ("rejected", "outcome_unknown", "internal_error")
"""The error codes with which a request may have been recorded in the log. A retry gets the same error again.

A request that fails with any other code has changed nothing, or has only revoked a token. So its key is freed, and a
retry runs.
"""
_URGENT_S = 1.0
"""An urgent command's timeout for storing its key, and again for storing its outcome."""

_Run = Callable[[], Awaitable[bytes]]


class RequestJournal:
    """Stores the idempotency keys of the latest requests, and their outcomes, in a stream of the command partition.

    The stream is claimed only while a record is written, and not while a request runs.
    """

    def __init__(self) -> None:
        self._end = 0
        self._requests: dict[tuple[str, str], tuple[str, RequestEnded | None]] = {}
        """The digest and the outcome of each request, by author and key."""
        self._queue = FairQueue()

    async def run_once(self, context: Context, call: AdminCall, run: _Run, is_urgent: bool = False) -> bytes:
        """Return the response of `run`, or the stored response of the first request with this key. Raises ApiError.

        An urgent command only stops trading, so running it twice is safer than not running it. It is skipped only if
        the first request is known to have succeeded or been rejected. If the stream does not respond promptly, the
        outcomes that have already been read decide.
        """
        # Keys are kept per verified author, so that a colleague can retry a command through sudo as the same user.
        context = replace(context, who=remove_comment(context.who))
        who, key = context.who, call.idempotency_key
        starting = start_awaited(self._start(context, call, is_urgent))
        try:
            await asyncio.wait((starting,), timeout=_URGENT_S if is_urgent else None)
            is_bypassed = is_urgent and (not starting.done() or isinstance(starting.exception(), CommandError))
            if not is_bypassed and (first_response := starting.result()) is not None:
                return first_response
            if is_bypassed and (known := self._requests.get((who, key))) is not None and _is_definite(known[1]):
                return _replay(await _digest(context, call), *known)

            async def store(code: str, text: str | None) -> None:
                if starting.done() and starting.exception() is None and starting.result() is None:
                    timeout_s = _URGENT_S if is_urgent else TIMEOUT_S
                    await self._store(context, RequestEnded(who, key, code, text), timeout_s)

            try:
                response = await run()
            except ApiError as error:
                await store(error.code, error.message[:_STORED_CHARACTERS] if error.code in _FINAL_CODES else None)
                raise
            await store("", _shorten(response))
            return response
        finally:
            starting.cancel()
            await asyncio.gather(starting, return_exceptions=True)

    async def read_ahead(self, peer: OperatorPeer) -> None:
        """Read the keys that other nodes of a cluster have stored, without claiming the stream. Raises CommandError.

        When a node fails, its clients retry on another node. The stream may have no leader just then, so that node
        should know their keys already.
        """
        known_end, end = self._end, (await peer.stream_ends(COMMAND)).get(REQUESTS, 0)
        if end > known_end:
            first = max(known_end, end - 2 * _REMEMBERED_REQUESTS)
            _, payloads = await peer.read_from(COMMAND, REQUESTS, first)
            if self._end == known_end:  # otherwise a request has applied these records meanwhile
                self._apply(payloads, first + len(payloads))

    async def _start(self, context: Context, call: AdminCall, is_urgent: bool) -> bytes | None:
        """Store a new key and return None, or return the response of an earlier request with that key.

        None is also returned if an urgent command should run again. Raises ApiError or CommandError.
        """
        who, key = context.who, call.idempotency_key
        digest = await _digest(context, call)
        try:
            async with self._queue.take_turn(context.who), context.connect(COMMAND) as peer:
                await self._claim(peer)
                if (who, key) not in self._requests:
                    await peer.publish(COMMAND, REQUESTS, [encode(RequestStarted(who, key, digest))])
                    return None
                first_digest, outcome = self._requests[who, key]
        except CommandError as error:
            outcome_text = "this attempt has not run, although an earlier one with this key may have"
            raise UnreachableError(f"{KEY_HEADER}: cannot be stored, so {outcome_text}: {error}") from error
        if is_urgent and not _is_definite(outcome) and digest == first_digest:
            return None
        return _replay(digest, first_digest, outcome)

    async def _claim(self, peer: OperatorPeer) -> None:
        """Claim the stream and read its new records. After a claim they are durable, so no crash can lose them."""
        await peer.claim(COMMAND, REQUESTS)
        end = peer.end(COMMAND, REQUESTS)
        _, payloads = await peer.read_from(COMMAND, REQUESTS, min(end, max(self._end, end - 2 * _REMEMBERED_REQUESTS)))
        self._apply(payloads, end)

    def _apply(self, payloads: list[bytes], end: int) -> None:
        self._end = end
        for record in map(decode_request, payloads):
            name = record.who, record.key
            if isinstance(record, RequestStarted):
                self._requests[name] = record.digest, None
            elif record.text is None:
                self._requests.pop(name, None)
            elif name in self._requests:
                self._requests[name] = self._requests[name][0], record
        self._forget_oldest()

    def _forget_oldest(self) -> None:
        """Evict the oldest keys of the author who has the most, so that no author can displace the keys of others."""
        if (excess := len(self._requests) - _REMEMBERED_REQUESTS) > 0:
            keys: dict[str, deque[str]] = defaultdict(deque)
            for who, key in self._requests:
                keys[who].append(key)
            for _ in range(excess):
                who = max(keys, key=lambda each: len(keys[each]))
                del self._requests[who, keys[who].popleft()]

    async def _store(self, context: Context, outcome: RequestEnded, timeout_s: float) -> None:
        # Store the outcome even if the token has lost its role meanwhile. It may get the role back, and retry.
        context = replace(context, authorize=lambda: None)
        # If this fails, the client still gets the outcome. Only a retry will not find it.
        with suppress(CommandError, TimeoutError):
            async with asyncio.timeout(timeout_s), self._queue.take_turn(context.who), context.connect(COMMAND) as peer:
                await peer.claim(COMMAND, REQUESTS)
                await peer.publish(COMMAND, REQUESTS, [encode(outcome)])


def check_key(key: str) -> None:
    """Raise ApiError unless an idempotency key is valid."""
    if not _KEY.fullmatch(key):
        raise ApiError("invalid_request", f"{KEY_HEADER}: not allowed; allowed: 1 to 128 ASCII characters, no spaces")


def _is_definite(outcome: RequestEnded | None) -> bool:
    return outcome is not None and outcome.code in ("", "rejected")


async def _digest(context: Context, call: AdminCall) -> str:
    """Return a hash that identifies a request.

    A request that may contain a password gets a slow hash. With a fast one, a reader of the log could guess the
    password by brute force.
    """
    try:
        body = msgspec.json.encode(msgspec.json.decode(call.body or b"{}"), order="sorted")
    except msgspec.DecodeError, UnicodeError, RecursionError:
        body = call.body  # the route rejects it
    request = ascii((call.path, sorted(call.parameters.items()))).encode() + body
    # Only these requests hash their method. All others must keep the digests that release 1.0 has stored.
    if call.method == "PATCH" or call.creates_only:
        request = f"{call.method} {call.creates_only} ".encode() + request
    if b"password" in body:
        salt = hashlib.sha256(f"{context.who} {call.idempotency_key}".encode()).digest()
        request = (await context.run_hash(hashed_password, request, salt)).encode()
    return hashlib.sha256(request).hexdigest()


def _shorten(response: bytes) -> str:
    """Return the part of a response to store: without any secret, and short enough to fit in a record."""
    result = msgspec.json.decode(response, type=Result)
    changes = result.changes if sum(map(len, result.changes)) <= _STORED_CHARACTERS else []
    return msgspec.json.encode(Result(result.message[-_STORED_CHARACTERS:], changes)).decode()


def _replay(digest: str, first_digest: str, outcome: RequestEnded | None) -> bytes:
    if digest != first_digest:
        raise ApiError("conflict", f"{KEY_HEADER}: already used for a different request; choose a new key")
    if outcome is None or outcome.text is None:
        remedy = "retry, or check the past commands and use a new key"
        raise ApiError("outcome_unknown", f"the first request with this key is running or was interrupted; {remedy}")
    if outcome.code:
        raise ApiError(outcome.code, outcome.text)
    return outcome.text.encode()
