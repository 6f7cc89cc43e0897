"""Serves `POST /api/v1/join` to anyone, on the monitor's HTTP ports."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import NamedTuple

from aiohttp import web

from exchange.records.tables import InvalidKeysError
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import log_failure, spawn
from exchange.streams.api import ForeignRecordsError, LogError
from exchange.telemetry.log import logger
from ordinal.admin.entities.joining import WRONG_CODE, Applicant, Places, check_code, find_earlier_join, normalize_code
from ordinal.admin.operator_peer import repeat_until_timeout
from ordinal.admin.plans.display_names import normalize_name
from ordinal.admin.service import OperatorService
from ordinal.api.errors import ApiError
from ordinal.api.member_messages import JOIN_PATH, Join, Joined
from ordinal.api.schemas import Request
from ordinal.errors import CommandError, UnreachableError
from ordinal.http.application import add_open_routes, list_parameters, read_body, send_result, to_api_error
from ordinal.http.connections import IS_INVITED, renew_connection
from ordinal.http.routes import ANYONE, Route
from ordinal.http.tokens import derive_token, generate_token, hash_token
from ordinal.monitor.monitor import Monitor
from ordinal.web.valuation import MonitorLedger

log = logger()

JOIN_BODY_BYTES = 4_096
JOIN_QUEUE = 1_024
"""The most join requests with a correct code that may wait at one monitor. A further one is rejected."""
_JOINS_PER_PLAN = 50
"""The most joins in one plan. Building a plan blocks the event loop, which may also carry orders."""
_PAUSE_S = 0.05
"""The pause between two plans. An operator command that is waiting to write to the plan log can get in meanwhile."""
_LEDGER_WAIT_S = 2
_WAITING_JOIN = re.compile(rb'POST %b .*?"code": ?"([ -~]{1,64}?)"' % JOIN_PATH.encode(), re.DOTALL)

_BUSY = "Too many people are trying to join. Try again in a moment."
_NOT_READY = "The venue cannot add you right now. Try again in a moment."
_REMEDIES = {"retry_key`": "allowed: 32 to 128 random ASCII characters, without spaces"}


class _Waiting(NamedTuple):
    """A queued join. `outcome` gets the name of the new participant, or the error."""

    applicant: Applicant
    outcome: asyncio.Future[str | ApiError]


class JoinApi:
    """Serves join requests. It first checks each against the monitor's own state, and queues those that pass.

    The queued joins are admitted in batches, with one plan for each batch.
    """

    def __init__(self, monitor: Monitor, operator: OperatorService, ledger: MonitorLedger, timeout_ms: int) -> None:
        self._monitor = monitor
        self._operator = operator
        self._ledger = ledger
        self._timeout_ms = timeout_ms
        self._waiting: dict[str, _Waiting] = {}
        """The queued joins by token hash, in order of arrival. A join stays here until it has its outcome."""
        self._admitting: asyncio.Task[None] | None = None

    def add_to(self, application: web.Application) -> None:
        """Add the route to an application."""
        add_open_routes(application, [JOIN_ROUTE], self._serve)
        application[IS_INVITED] = self._is_invited
        application.on_cleanup.append(self._stop)

    def _is_invited(self, waiting: bytes, address: str) -> bool:
        """Return whether an unparsed request has a join code that has already been accepted from its address.

        The code is not compared with the real one, because that would let a client test guesses without a rate limit.
        """
        match = _WAITING_JOIN.match(waiting)
        return match is not None and self._monitor.wrong_codes.is_verified(normalize_code(match[1].decode()), address)

    async def _serve(self, route: Route, request: web.Request) -> web.StreamResponse:
        body = await read_body(request, JOIN_BODY_BYTES, self._timeout_ms)
        result = await route.call(partial(self._join, request), list_parameters(request), body)
        return await send_result(request, result, self._timeout_ms)

    async def _join(self, request: web.Request, body: Join) -> Joined:
        if self._monitor.tokens is None:
            raise ApiError("not_ready", _NOT_READY)
        try:
            name = normalize_name(body.name)
        except ValueError as error:
            raise ApiError("invalid_request", reason_of(error)) from error
        token = generate_token() if body.retry_key is None else derive_token(f"{body.retry_key} {name}")
        applicant = Applicant(normalize_code(body.code), name, hash_token(token))
        if not (is_repeated := self._is_repeated(applicant)):
            await self._check_code(request, applicant.code)
        renew_connection(request, is_protected=True)  # a flood from the same address must not evict it
        participant = await self._find_participant(applicant)
        self._monitor.on_member_seen(participant, request.remote or "")
        if not is_repeated:
            log.info("member joined", participant=participant, peer=request.remote)
        return Joined(participant, token)

    def _is_repeated(self, applicant: Applicant) -> bool:
        """Return whether a join is a retry. A retry needs no valid code, because joining may have been closed since."""
        return applicant.token_hash in self._waiting or applicant.token_hash in self._monitor.entities.token_hashes

    async def _check_code(self, request: web.Request, code: str) -> None:
        if self._monitor.entities.joining is None:  # joining is closed, so reject without counting a wrong guess
            check_code(self._monitor.entities, code)
        attempt = self._monitor.wrong_codes.attempt
        try:
            async with attempt(code, request.remote or "", JOIN_PATH, lambda: request.transport is not None):
                check_code(self._monitor.entities, code)
        except ApiError as error:  # replace the rate limiter's messages, which are written for programmers
            texts = {"unauthorized": WRONG_CODE, "overloaded": _BUSY}
            raise ApiError(error.code, texts.get(error.code, error.message)) from None

    async def _find_participant(self, applicant: Applicant) -> str:
        """Queue a join, and return its new participant. A retry gets that of its first attempt. Raises ApiError."""
        if applicant.token_hash not in self._waiting:
            if (earlier := find_earlier_join(self._monitor.entities, applicant.token_hash)) is not None:
                return earlier
            self._enqueue(applicant)
        outcome = await asyncio.shield(self._waiting[applicant.token_hash].outcome)
        if isinstance(outcome, ApiError):
            raise ApiError(outcome.code, outcome.message)
        return outcome

    def _enqueue(self, applicant: Applicant) -> None:
        Places(self._monitor.entities).check(applicant.name)
        if len(self._waiting) >= JOIN_QUEUE:
            raise ApiError("overloaded", _BUSY)
        self._waiting[applicant.token_hash] = _Waiting(applicant, asyncio.get_running_loop().create_future())
        if self._admitting is None or self._admitting.done():
            self._admitting = spawn(self._admit_all(), log_failure)

    async def _admit_all(self) -> None:
        while batch := list(islice(self._waiting.values(), _JOINS_PER_PLAN)):
            try:
                outcomes = await self._operator.admit([it.applicant for it in batch])
                await self._wait_for_ledger([it for it in outcomes if isinstance(it, str)])
            except Exception as error:  # every waiting request needs an outcome
                outcomes = [_explain_failure(error)] * len(batch)
            for (applicant, future), outcome in zip(batch, outcomes, strict=True):
                del self._waiting[applicant.token_hash]
                future.set_result(outcome)
            await asyncio.sleep(_PAUSE_S)

    async def _wait_for_ledger(self, participants: list[str]) -> None:
        """Wait briefly until ledger queries show the opening balances. Orders can use the funds even before that."""
        with suppress(ApiError, TimeoutError):
            async with asyncio.timeout(_LEDGER_WAIT_S):
                async for _ in repeat_until_timeout():
                    if not participants or await self._ledger.has_account(participants[-1]):
                        return

    async def _stop(self, _: web.Application) -> None:
        if self._admitting is not None:
            self._admitting.cancel()
            await asyncio.wait([self._admitting])


def _explain_failure(error: Exception) -> ApiError:
    """Return the error for a failed batch of joins. The details go to the log, and not to the anonymous clients."""
    if not isinstance(error, CommandError | ForeignRecordsError | InvalidKeysError | LogError):
        return to_api_error(error, JOIN_PATH)
    log.warning("joins failed", reason=reason_of(error))
    if isinstance(error, InvalidKeysError):
        return ApiError("forbidden", "The settings for joining are out of date. Ask the organizer to open it again.")
    return ApiError("not_ready" if isinstance(error, UnreachableError) else "outcome_unknown", _NOT_READY)


async def join(admit: Callable[[Join], Awaitable[Joined]], parameters: Request, body: Join) -> Joined:
    """Become a participant, while the operator has opened joining. The token can trade at once.

    The message of an error can be shown as it is to the person who joins.
    """
    return await admit(body)


JOIN_ROUTE = Route("POST", JOIN_PATH, join, ANYONE, remedies=_REMEDIES)
