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
"""The errors of a request that may have been recorded. Any other has changed nothing."""
_URGENT_S = 1.0
"""How long an urgent command waits for its key, and then for its outcome, to be stored."""

_Run = Callable[[], Awaitable[bytes]]


class RequestJournal:
    """The latest requests that had a key. Its stream is held only to write a record, not while a request runs."""

    def __init__(self) -> None:
        self._end = 0
        self._requests: dict[tuple[str, str], tuple[str, RequestEnded | None]] = {}
        """The digest and the outcome of each request, by author and key."""
        self._queue = FairQueue()

    async def run_once(self, context: Context, call: AdminCall, run: _Run, is_urgent: bool = False) -> bytes:
        """Return the response of `run`, or that of the first request with the same key. Raises ApiError.

        An urgent command only stops trading, so running it twice is safer than not running it. It runs unless the
        journal promptly shows a definite outcome, or has shown one before.
        """
        context = replace(context, who=remove_comment(context.who))  # a colleague who uses sudo may repeat a command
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
        """Read what other nodes of a cluster have stored, without a claim. Raises CommandError.

        A client retries on another node when its own has failed, and the journal may then have no leader for a while.
        """
        known_end, end = self._end, (await peer.stream_ends(COMMAND)).get(REQUESTS, 0)
        if end > known_end:
            first = max(known_end, end - 2 * _REMEMBERED_REQUESTS)
            _, payloads = await peer.read_from(COMMAND, REQUESTS, first)
            if self._end == known_end:  # otherwise a request has read them meanwhile
                self._apply(payloads, first + len(payloads))

    async def _start(self, context: Context, call: AdminCall, is_urgent: bool) -> bytes | None:
        """Return the response of an earlier request with the key, or store the key. Raises ApiError or CommandError."""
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
            raise UnreachableError(f"{KEY_HEADER}: cannot be stored, so the request has not run: {error}") from error
        if is_urgent and not _is_definite(outcome) and digest == first_digest:
            return None
        return _replay(digest, first_digest, outcome)

    async def _claim(self, peer: OperatorPeer) -> None:
        """Own the stream and read its new records. All of them are durable, so a later epoch has them too."""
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
        """Make room at the expense of the author with the most keys, so that it cannot displace those of others."""
        if (excess := len(self._requests) - _REMEMBERED_REQUESTS) > 0:
            keys: dict[str, deque[str]] = defaultdict(deque)
            for who, key in self._requests:
                keys[who].append(key)
            for _ in range(excess):
                who = max(keys, key=lambda each: len(keys[each]))
                del self._requests[who, keys[who].popleft()]

    async def _store(self, context: Context, outcome: RequestEnded, timeout_s: float) -> None:
        context = replace(context, authorize=lambda: None)  # a token that has lost its role may get it back, and retry
        with suppress(CommandError, TimeoutError):  # the client still gets the outcome; only a retry will not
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
    """Identify a request. One that may have a password gets a slow hash, because a fast one would allow guessing it."""
    try:
        body = msgspec.json.encode(msgspec.json.decode(call.body or b"{}"), order="sorted")
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        body = call.body  # the route rejects it
    request = ascii((call.path, sorted(call.parameters.items()))).encode() + body
    if call.method == "PATCH" or call.creates_only:  # the digests of other requests are those that 1.0 has stored
        request = f"{call.method} {call.creates_only} ".encode() + request
    if b"password" in body:
        salt = hashlib.sha256(f"{context.who} {call.idempotency_key}".encode()).digest()
        request = (await context.run_hash(hashed_password, request, salt)).encode()
    return hashlib.sha256(request).hexdigest()


def _shorten(response: bytes) -> str:
    """Return what is stored of a response: no secret, and no more than fits in a record."""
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
