"""An asynchronous client for the ledger API. The operations are in `ordinal.client`."""

import asyncio
import ssl
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Literal

import msgspec
from msgspec.structs import replace

from exchange.ledger.service.limits import LedgerServiceLimits
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import limit_time
from ordinal.api.addresses import check_scheme
from ordinal.api.errors import TEMPORARY_CODES, ApiError
from ordinal.api.ledger.calls import LedgerCall
from ordinal.api.ledger.operations import (
    Operation,
    Submission,
    Wait,
    add_references,
    generate_reference,
)
from ordinal.api.ledger.responses import (
    Asset,
    Balances,
    Booked,
    Budgets,
    Error,
    Function,
    FunctionValue,
    Hold,
    Outcome,
    OverdrawnAccount,
    Page,
    Status,
    Transaction,
)
from ordinal.api.time_limits import QUERY_TIMEOUT_S
from ordinal.client.http import REPEAT_AFTER_S, HttpClient, HttpRequest, NotSentError, format_target
from ordinal.client.operator_http import open_http

Transport = Callable[[LedgerCall], Awaitable[bytes]]
"""Returns the response to a call, or raises ApiError."""

_FIRST_DELAY_S = 0.05
_MAX_DELAY_S = 1.0
_TURN_S = LedgerServiceLimits().ledger_timeout_ms / 1000
_READING_S = {
    "/v1/statements/{day}": QUERY_TIMEOUT_S,
    "/v1/accounts/{account}/history": _TURN_S,
    "/v1/accounts": _TURN_S,
    "/v1/overdrawn": _TURN_S,
}
"""The time for the service to read its log, or to wait behind such reads. It is added to the client's timeout."""


class LedgerClient:
    """Submits operations and queries. Create it with `connect`. Tasks may share one client.

    Every method raises ApiError if its request fails. Amounts are decimal text, such as "10.50".
    """

    def __init__(self, transport: Transport) -> None:
        self._send = transport

    async def submit(
        self,
        operation: Operation,
        reference: str | None = None,
        wait: Wait = "readable",
        memo: str = "",
        created_at: datetime | None = None,
    ) -> Outcome:
        """Execute one operation. A reject raises ApiError with the status as its code.

        Without a `reference`, the client generates one for its own retries. Pass one to be able to repeat the call
        after `outcome_unknown` or a crash. `created_at` is the time of the first attempt with that reference. Without
        it, a ledger that has forgotten old references first searches its log, which is slow.
        """
        if reference is None:
            reference, created_at = generate_reference(), created_at or datetime.now(UTC)
        return await self._post(Outcome, "/v1/operations", wait, Submission(operation, reference, memo, created_at))

    async def submit_batch(
        self, batch: Iterable[Submission | Operation], wait: Wait = "readable", created_at: datetime | None = None
    ) -> list[Outcome]:
        """Execute independent operations in order. Rejects do not raise: check the `status` of each outcome.

        An item without a time of its own gets `created_at`, as in `submit`.
        """
        items, now = [it if isinstance(it, Submission) else Submission(it) for it in batch], datetime.now(UTC)
        # Only a reference that is generated here is known to be new.
        timed = (
            replace(it, created_at=it.created_at or created_at or (now if it.reference is None else None))
            for it in items
        )
        submissions = add_references(timed, generate_reference())
        return await self._post(list[Outcome], "/v1/batches", wait, submissions)

    async def get_balances(self, account: str, *, settled: Literal["all", "none"] = "all") -> Balances:
        """Return an account's balances. `settled="none"` leaves out the empty ones of settled contracts."""
        return await self._get(Balances, "/v1/accounts/{account}/balances", account=account, settled=settled)

    async def get_booked(self, account: str) -> Booked:
        """Return an account's balances with the latest trades that they include."""
        return await self._get(Booked, "/v1/accounts/{account}/booked", account=account)

    async def get_transaction(self, transaction: int) -> Transaction:
        """Return a committed transaction."""
        return await self._get(Transaction, "/v1/transactions/{id}", id=transaction)

    async def find_transactions(self, reference: str) -> list[Transaction]:
        """Return the first uses of a reference that the token may see, newest first. An administrator sees all.

        Raises ApiError `history_removed` if there is none in the history that retention has kept.
        """
        found: list[Transaction] = []
        cursor: str | None = ""
        while cursor is not None:
            try:
                page = await self.list_uses(reference, cursor)
            except ApiError as error:
                if found and error.code == "history_removed":  # the search always goes on to the oldest candidate
                    break
                raise
            found += page.items
            cursor = page.next
        return found

    async def list_uses(self, reference: str, cursor: str = "") -> Page[Transaction]:
        """Return a page of `find_transactions`. An empty page need not be the last."""
        return await self._get(Page[Transaction], "/v1/transactions", reference=reference, cursor=cursor)

    async def get_status(self) -> Status:
        """Return the pipeline's indexes and the alert counts."""
        return await self._get(Status, "/v1/status")

    async def get_statement(self, day: date, account: str = "", final: bool = False) -> str:
        """Return the CSV statement of a trading day for one account or all. With `final`, fail if it may change."""
        parameters = {"day": str(day), "account": account, "final": str(final).lower()}
        return (await self._send(LedgerCall("/v1/statements/{day}", parameters))).decode()

    async def list_history(self, account: str, cursor: str = "", limit: int = 100) -> Page[Transaction]:
        """Return a page of an account's transactions, newest first. `cursor` is the previous page's `next`."""
        return await self._get(
            Page[Transaction], "/v1/accounts/{account}/history", account=account, cursor=cursor, limit=limit
        )

    async def list_alerts(self, cursor: str = "", limit: int = 100) -> Page[Transaction]:
        """Return a page of the transactions that have alerts, newest first."""
        return await self._get(Page[Transaction], "/v1/alerts", cursor=cursor, limit=limit)

    async def list_overdrawn(self, cursor: str = "", limit: int = 100) -> Page[OverdrawnAccount]:
        """Return a page of the credit-checked participants that are blocked because they are beyond a line."""
        return await self._get(Page[OverdrawnAccount], "/v1/overdrawn", cursor=cursor, limit=limit)

    async def list_accounts(self, cursor: str = "", limit: int = 100, search: str = "") -> Page[str]:
        """Return a page of the account names that contain `search`."""
        return await self._get(Page[str], "/v1/accounts", cursor=cursor, limit=limit, search=search)

    async def list_holds(self, account: str = "", cursor: str = "", limit: int = 100) -> Page[Hold]:
        """Return a page of the open holds of one account or of all."""
        return await self._get(Page[Hold], "/v1/holds", account=account, cursor=cursor, limit=limit)

    async def list_budgets(self, account: str) -> list[Budgets]:
        """Return an account's credit budgets in each asset."""
        return await self._get(list[Budgets], "/v1/accounts/{account}/budgets", account=account)

    async def list_assets(self) -> list[Asset]:
        """Return the assets and their scales."""
        return await self._get(list[Asset], "/v1/assets")

    async def list_functions(self) -> list[Function]:
        """Return the latest version of each function."""
        return await self._get(list[Function], "/v1/functions")

    async def list_function_state(self, name: str, cursor: str = "", limit: int = 100) -> Page[FunctionValue]:
        """Return a page of a function's key-value state."""
        return await self._get(Page[FunctionValue], "/v1/functions/{name}/state", name=name, cursor=cursor, limit=limit)

    async def _post[Response](self, schema: type[Response], path: str, wait: Wait, body: object) -> Response:
        response = await self._send(LedgerCall(path, {"wait": wait}, msgspec.json.encode(body)))
        return msgspec.json.decode(response, type=schema)

    async def _get[Response](self, schema: type[Response], path: str, **parameters: str | int) -> Response:
        call = LedgerCall(path, {name: str(value) for name, value in parameters.items()})
        return msgspec.json.decode(await self._send(call), type=schema)


@asynccontextmanager
async def connect(
    address: str | Path, token: str = "", tls: ssl.SSLContext | None = None, timeout_s: float = 30
) -> AsyncIterator[LedgerClient]:
    """Yield a client for a URL such as `https://host:9070`, or for the path of the operator's Unix socket.

        async with connect("http://127.0.0.1:9070", "demo") as ledger:
            await ledger.submit(Transfer("ACME", "BOLT", "10.50", "USD"), reference="invoice-17")

    `tls` replaces the system's certificate authorities. A request is retried for up to `timeout_s` seconds while the
    service is restarting or overloaded. If the very first connection fails, the request fails at once. A statement or a
    history also gets the time for which the service may read its log. A long transfer takes as long as it progresses.
    """
    check_scheme(str(address), tls)
    async with open_http(address, token, tls) as (http, url):
        yield LedgerClient(HttpTransport(http, url, timeout_s).send)


class RetryingTransport(ABC):
    """Retries requests. That is safe because every submission has a reference."""

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._has_connected = False

    async def send(self, call: LedgerCall) -> bytes:
        """Send a request, as a Transport."""
        deadline, delay_s = time.monotonic() + self._timeout_s, _FIRST_DELAY_S
        unknown: ApiError | None = None
        while True:
            try:
                return await self._send_once(call, deadline - time.monotonic() + _READING_S.get(call.path, 0))
            except ApiError as error:
                is_temporary = error.code in TEMPORARY_CODES and self._has_connected
                if not is_temporary or time.monotonic() + delay_s >= deadline:
                    if unknown is not None and error.outcome is None:
                        raise unknown from error  # this error would suggest that nothing was executed
                    raise
                if error.code == "outcome_unknown":
                    unknown = error
            await asyncio.sleep(delay_s)
            delay_s = min(2 * delay_s, _MAX_DELAY_S)

    @abstractmethod
    async def _send_once(self, call: LedgerCall, timeout_s: float) -> bytes:
        """Make one attempt, and set `_has_connected` if it reaches the service."""


class HttpTransport(RetryingTransport):
    """Sends requests over HTTP."""

    def __init__(self, http: HttpClient, url: str, timeout_s: float) -> None:
        super().__init__(timeout_s)
        self._http = http
        self._url = url

    async def _send_once(self, call: LedgerCall, timeout_s: float) -> bytes:
        url = self._url + format_target(call.path, call.parameters)
        request = HttpRequest(call.method, url, call.body, REPEAT_AFTER_S + _READING_S.get(call.path, 0))
        try:
            async with limit_time(timeout_s, request.get_progress):
                status, content = await self._http.send(request)
            self._has_connected = True
            if status == 200:
                return content
            failure = msgspec.json.decode(content, type=Error)
        except NotSentError as error:
            raise ApiError("unreachable", reason_of(error)) from error
        except (OSError, msgspec.DecodeError) as error:  # a proxy's error page is not JSON
            self._has_connected = True
            code = "outcome_unknown" if call.body else "unreachable"
            raise ApiError(code, f"no valid response: {reason_of(error)}") from error
        raise ApiError(failure.code, failure.message, failure.outcome)
