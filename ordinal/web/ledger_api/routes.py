"""The routes of the ledger API. Docstrings appear in the OpenAPI document."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import date
from typing import Annotated, Literal, NamedTuple

import msgspec

from exchange.ledger.service.errors import LedgerError, NotFoundError
from exchange.ledger.service.pipeline import WaitLevel
from exchange.ledger.service.queries import LEDGER_PAGE_SIZE, LedgerQueries
from exchange.ledger.service.service import LedgerService
from exchange.records.codec import DECODE_ERRORS
from exchange.records.positions import End
from exchange.records.trading.entities import Token
from ordinal.api.errors import REJECTED, ApiError
from ordinal.api.ledger import responses
from ordinal.api.ledger.calls import LedgerCall
from ordinal.api.ledger.operations import REMEDIES, Batch, FreezeAccount, Name, Submission, TransactionId, Wait
from ordinal.api.ledger.presenter import Presenter, present_outcome, present_value, sees_reference
from ordinal.api.ledger.responses import Outcome, Page, Transaction
from ordinal.api.schemas import Request
from ordinal.client.ledger import LedgerClient
from ordinal.http.openapi import Audience, Json, build_openapi, describe_codes
from ordinal.http.routes import CsvFile, Route
from ordinal.http.search import SearchText
from ordinal.http.tokens import check_account, name_holder
from ordinal.web.ledger_api.converter import convert_batch
from ordinal.web.ledger_api.repeats import submit_at_most_once
from ordinal.web.ledger_api.statement_job import StatementBuilder, StatementJob

_AccountFilter = Annotated[str, msgspec.Meta(description="An account, or empty for all.")]


class Context(NamedTuple):
    """The context of a handler: the caller's token and the ledger.

    For a stopped venue, `ledger` only answers queries from the log, and `statements` is None.
    """

    token: Token
    ledger: LedgerService | LedgerQueries
    statements: StatementBuilder | None = None
    authorize: Callable[[], object] = lambda: None
    """Checks the token again after a wait. It raises ApiError if the token has lost the right to make the request."""

    @property
    def service(self) -> LedgerService | None:
        """The service, or None if the venue is stopped."""
        return self.ledger if isinstance(self.ledger, LedgerService) else None

    @property
    def queries(self) -> LedgerQueries:
        """The caller's queries. They are opened only on use, so that a submission does not wait for the view."""
        if isinstance(self.ledger, LedgerService):
            return self.ledger.open_queries(name_holder(self.token))
        return self.ledger

    @property
    def presenter(self) -> Presenter:
        """The presenter that converts the ledger's records to the JSON that this caller may see."""
        queries = self.queries
        return Presenter(queries.scales, queries.reversed_by, self.token)


class _Submit(Request, frozen=True):
    wait: Wait = "readable"


class _Account(Request, frozen=True):
    account: Name


class _Balances(_Account, frozen=True):
    settled: Annotated[Literal["all", "none"], msgspec.Meta(description="The settled contracts to include.")] = "all"


class _Id(Request, frozen=True):
    id: TransactionId


class _Statement(Request, frozen=True):
    day: date
    account: _AccountFilter = ""
    final: bool = False


class _Paging(Request, frozen=True, kw_only=True):
    cursor: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]*$", description="The `next` of the previous page.")] = ""
    limit: Annotated[int, msgspec.Meta(ge=1, description="The largest number of items.")] = 100

    def decode_cursor[Cursor](self, schema: type[Cursor]) -> Cursor | None:
        try:
            return msgspec.msgpack.decode(bytes.fromhex(self.cursor), type=schema) if self.cursor else None
        except (ValueError, *DECODE_ERRORS) as error:
            raise ApiError("invalid_request", "cursor: invalid; use the `next` of the previous page") from error


class _History(_Paging, frozen=True):
    account: Name


class _Accounts(_Paging, frozen=True, kw_only=True):
    search: SearchText = ""


class _Reference(_Paging, frozen=True):
    reference: Name


class _Holds(_Paging, frozen=True):
    account: _AccountFilter = ""


class _State(_Paging, frozen=True):
    name: Name


def _encode_cursor(cursor: object) -> str | None:
    return None if cursor is None else msgspec.msgpack.encode(cursor).hex()


async def submit(context: Context, parameters: _Submit, body: Submission) -> Outcome:
    """Execute one operation.

    A reject is an error response that contains the outcome.
    """
    [outcome] = await submit_batch(context, parameters, [body])
    if outcome.status != "ok":
        raise ApiError(outcome.status, outcome.explain() or "the operation was rejected", outcome)
    return outcome


async def submit_batch(context: Context, parameters: _Submit, body: Batch) -> list[Outcome]:
    """Execute independent operations in order.

    If one is invalid, none is submitted. Otherwise each has its own outcome, which may be a reject.
    """
    service, token = context.service, context.token
    assert service is not None
    if token.role == "onboarding":
        await _check_only_freezes_a_member(context, body)

    async def send(batch: list[Submission]) -> list[Outcome]:
        records, wait = await convert_batch(batch, token, service.scales), WaitLevel(parameters.wait)
        with convert_ledger_errors():
            transactions, provisional = await service.submit(records, wait, name_holder(token), context.authorize)
        return [present_outcome(transaction, provisional) for transaction in transactions]

    ledger = LedgerClient(lambda call: answer_call(context, "GET", call))
    return await submit_at_most_once(service, ledger, token, body, send)


async def _check_only_freezes_a_member(context: Context, batch: Batch) -> None:
    """Raise ApiError unless a request freezes exactly one participant's account. This limits the role onboarding.

    Freezing any other kind of account could stop payouts.

    The account must not be frozen already, unless the request is a retry. Otherwise the token could submit any number
    of freezes, and push the references of deposits out of the deduplication window.
    """
    operation = batch[0].operation if len(batch) == 1 else None
    if not isinstance(operation, FreezeAccount) or not context.queries.is_participant(operation.account):
        problem = f"token {context.token.name} has the role onboarding"
        raise ApiError("forbidden", f"{problem}, which may only freeze participants' accounts, one in each request")
    if operation.account in context.queries.frozen:
        reference = batch[0].reference
        uses = (await context.queries.find(reference, None, limit=10)).items if reference else []
        if not any(sees_reference(context.token, each) for each in uses):
            raise ApiError("conflict", f"account {operation.account!a} is frozen already; nothing needs to be done")


async def get_balances(context: Context, parameters: _Balances) -> responses.Balances:
    """Return an account's balances."""
    check_account(context.token, parameters.account)
    account, queries, presenter = parameters.account, context.queries, context.presenter
    balances = presenter.present_balances(queries.balances(account))
    overdrawn = presenter.present_amounts(queries.overdrafts(account))
    found = responses.Balances(account, balances, account in queries.frozen, overdrawn)
    return (
        found if parameters.settled == "all" else found.omit_empty(set(filter(queries.is_settled_contract, balances)))
    )


async def get_booked(context: Context, parameters: _Account) -> responses.Booked:
    """Return an account's balances with the latest trades that they include. An unknown account has no balances."""
    account, queries = parameters.account, context.queries
    is_open = queries.has_account(account)
    balances = await get_balances(context, _Balances(account)) if is_open else responses.Balances(account, {})
    last_trades = {partition: responses.TradeNumber(*trade) for partition, trade in queries.last_trades().items()}
    holdings = {asset: context.presenter.present_holding(asset, it) for asset, it in queries.holdings(account).items()}
    amendments, last_id = queries.amendments(account), queries.last_transaction(account) if is_open else 0
    return responses.Booked(balances, last_trades, amendments, queries.trades_noted_since, holdings, last_id)


async def list_overdrawn(context: Context, parameters: _Paging) -> Page[responses.OverdrawnAccount]:
    """List the credit-checked participants that are blocked because they are beyond a line."""
    queries, presenter = context.queries, context.presenter
    page = await queries.overdrawn(parameters.decode_cursor(str) or "", parameters.limit)
    items = [
        responses.OverdrawnAccount(account, since, presenter.present_amounts(queries.overdrafts(account)))
        for account, since in page.items
    ]
    return Page(items, _encode_cursor(page.next))


async def list_budgets(context: Context, parameters: _Account) -> list[responses.Budgets]:
    """List an account's credit budgets. Only a credit-checked participant has any."""
    check_account(context.token, parameters.account)
    return [
        responses.Budgets(asset, {name: context.presenter.format_amount(it, asset) for name, it in partitions.items()})
        for asset, partitions in context.queries.budgets(parameters.account).items()
    ]


async def list_history(context: Context, parameters: _History) -> Page[Transaction]:
    """List the transactions with an entry for an account, newest first."""
    check_account(context.token, parameters.account)
    page = await context.queries.history(parameters.account, parameters.decode_cursor(int), parameters.limit)
    return Page(list(map(context.presenter.present_transaction, page.items)), _encode_cursor(page.next))


async def get_transaction(context: Context, parameters: _Id) -> Transaction:
    """Return a committed transaction, whatever its status."""
    transaction = context.presenter.present_transaction(await context.queries.transaction(parameters.id))
    if context.token.readable_accounts is not None and not transaction.entries:
        raise NotFoundError("transaction", parameters.id)
    return transaction


async def find_transactions(context: Context, parameters: _Reference) -> Page[Transaction]:
    """List the first uses of a reference, newest first: the token's own, or every submitter's for an administrator.

    A token with `shared_references` also finds those of the shared set. An empty page need not be the last.
    """
    page = await context.queries.find(parameters.reference, parameters.decode_cursor(int), parameters.limit)
    visible = (each for each in page.items if sees_reference(context.token, each))
    return Page(list(map(context.presenter.present_transaction, visible)), _encode_cursor(page.next))


async def get_statement(context: Context, parameters: _Statement) -> CsvFile:
    """Return the statement of a trading day.

    With `final`, the request fails if transactions may still be added to the day.
    """
    token, account = context.token, parameters.account or None
    check_account(token, account)
    assert context.service is not None and context.statements is not None
    durable = End(context.service.status().position)
    return await context.statements.build(StatementJob(parameters.day, account, durable, token, parameters.final))


async def list_assets(context: Context, parameters: Request) -> list[responses.Asset]:
    """List the assets."""
    return [responses.Asset(*asset) for asset in sorted(context.queries.scales.items())]


async def list_accounts(context: Context, parameters: _Accounts) -> Page[str]:
    """List the account names."""
    page = await context.queries.accounts(parameters.decode_cursor(str) or "", parameters.limit, parameters.search)
    return Page(page.items, _encode_cursor(page.next))


async def list_holds(context: Context, parameters: _Holds) -> Page[responses.Hold]:
    """List the open holds, or those with `account` as source or target."""
    page = await context.queries.holds(
        parameters.account or None, parameters.decode_cursor(str) or "", parameters.limit
    )
    return Page(list(map(context.presenter.present_hold, page.items)), _encode_cursor(page.next))


async def list_alerts(context: Context, parameters: _Paging) -> Page[Transaction]:
    """List the transactions with alerts, newest first."""
    page = await context.queries.alerts(parameters.decode_cursor(int), parameters.limit)
    return Page(list(map(context.presenter.present_transaction, page.items)), _encode_cursor(page.next))


async def list_functions(context: Context, parameters: Request) -> list[responses.Function]:
    """List the latest version of each function."""
    functions = context.queries.functions()
    return [responses.Function(it.name, it.version, it.digest.hex() if it.digest else None) for it in functions]


async def list_function_state(context: Context, parameters: _State) -> Page[responses.FunctionValue]:
    """List a function's key-value state."""
    after = parameters.decode_cursor(tuple[str, str, int])
    page = await context.queries.function_state(parameters.name, after, parameters.limit)
    return Page([present_value(*key, value) for key, value in page.items], _encode_cursor(page.next))


async def get_status(context: Context, parameters: Request) -> responses.Status:
    """Return the pipeline's indexes and the alert counts."""
    index, alerts = context.queries.last_id, context.queries.alert_counts
    if context.service is None:
        return responses.Status(index, index, index, alerts)
    indexes = context.service.indexes
    return responses.Status(indexes.compute, indexes.commit, indexes.snapshot, alerts)


ROUTES = (
    Route("POST", "/v1/operations", submit, "treasury", remedies=REMEDIES, for_onboarding=True),
    Route("POST", "/v1/batches", submit_batch, "treasury", remedies=REMEDIES, for_onboarding=True),
    Route("GET", "/v1/accounts", list_accounts, "viewer"),
    Route("GET", "/v1/accounts/{account}/balances", get_balances, "viewer", scoped=True),
    Route("GET", "/v1/accounts/{account}/booked", get_booked, "viewer"),
    Route("GET", "/v1/accounts/{account}/budgets", list_budgets, "viewer", scoped=True),
    Route("GET", "/v1/accounts/{account}/history", list_history, "viewer", scoped=True),
    Route("GET", "/v1/transactions", find_transactions, "treasury"),
    Route("GET", "/v1/transactions/{id}", get_transaction, "viewer", scoped=True),
    Route("GET", "/v1/statements/{day}", get_statement, "viewer", scoped=True),
    Route("GET", "/v1/assets", list_assets, "viewer", scoped=True),
    Route("GET", "/v1/holds", list_holds, "viewer"),
    Route("GET", "/v1/overdrawn", list_overdrawn, "viewer"),
    Route("GET", "/v1/alerts", list_alerts, "viewer"),
    Route("GET", "/v1/functions", list_functions, "viewer"),
    Route("GET", "/v1/functions/{name}/state", list_function_state, "viewer"),
    Route("GET", "/v1/status", get_status, "viewer"),
)

ERROR_CODES = (
    "malformed_http",
    "malformed_json",
    "invalid_request",
    "invalid_amount",
    "invalid_name",
    "invalid_function",
    "unauthorized",
    "forbidden",
    "forbidden_host",
    "forbidden_origin",
    "not_found",
    "unknown_account",
    "unknown_asset",
    "unknown_transaction",
    "unknown_function",
    "method_not_allowed",
    "request_timeout",
    "reference_conflict",
    "not_final",
    "safe_mode",
    "history_removed",
    "position_lost",
    "too_large",
    "overloaded",
    "history_damaged",
    "internal_error",
    "not_ready",
    "outcome_unknown",
    "query_timeout",
)

_JSON_ROUTES = {(route.method, route.path): route for route in ROUTES if route.response is not CsvFile}


async def answer_call(context: Context, method: str, call: LedgerCall) -> bytes:
    """Return the JSON response to a request that did not arrive over HTTP. Raises ApiError."""
    route = _JSON_ROUTES.get((method, call.path))
    if route is None:
        raise ApiError("method_not_allowed", f"{method} {call.path} is not served here; use the HTTP API")
    with convert_ledger_errors():
        response = await route.call(context, call.parameters.items(), call.body)
    assert isinstance(response, bytes)
    return response


@contextmanager
def convert_ledger_errors() -> Iterator[None]:
    """Raise each LedgerError as an ApiError."""
    try:
        yield
    except LedgerError as error:
        raise ApiError(error.code, str(error)) from error


def build_document() -> Json:
    """Return the OpenAPI document."""
    statuses = describe_codes(ERROR_CODES)
    statuses[REJECTED] = "The ledger recorded a reject. The code is the transaction's status."
    audience = Audience("ledger", "Accounts and transactions, for back offices and operators.", ("/",))
    document = build_openapi("Ordinal ledger", ROUTES, [audience], responses.Error, statuses)
    for route in ROUTES:
        for parameter in document["paths"][route.path][route.method.lower()]["parameters"]:
            if parameter["name"] == "limit":
                parameter["schema"]["maximum"] = LEDGER_PAGE_SIZE
    return document
