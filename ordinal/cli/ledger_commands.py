"""The `ordinal ledger CONFIG ...` commands.

A command only builds an operation or a query. `_command` adds the options that all of its kind share, and runs it.
"""

import inspect
import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
import typer
from msgspec.structs import replace

from exchange.ledger.service.queries import LEDGER_PAGE_SIZE
from exchange.records.codec import MAX_SCALE
from exchange.runtime.reasons import system_reason_of
from ordinal.api.errors import ApiError
from ordinal.api.ledger import operations as api
from ordinal.api.ledger import responses
from ordinal.api.ledger.responses import Page
from ordinal.cli import ledger_output as output
from ordinal.cli.parameters import All, Config, Data, Json, PortBase, print_notice
from ordinal.errors import CheckFailedError, UsageError
from ordinal.http.schemas import explain_error

if TYPE_CHECKING:
    from ordinal.cli.ledger_target import LedgerTarget
    from ordinal.client.ledger import LedgerClient


Account = Annotated[str, typer.Argument(metavar="ACCOUNT")]
AnyAccount = Annotated[str, typer.Argument(metavar="ACCOUNT", help="Default: all accounts.")]
Source = Annotated[str, typer.Argument(metavar="FROM", help="The account that pays.")]
Target = Annotated[str, typer.Argument(metavar="TO", help="The account that receives.")]
Amount = Annotated[str, typer.Argument(metavar="AMOUNT", help="Such as 10.50. It is never rounded.")]
Asset = Annotated[str, typer.Argument(metavar="ASSET", help="Such as USD.")]
Hold = Annotated[str, typer.Argument(metavar="HOLD", help="The name of the hold.")]
Name = Annotated[str, typer.Argument(metavar="NAME")]
Id = Annotated[int, typer.Argument(metavar="ID", min=1, help="A transaction id.")]
File = Annotated[Path, typer.Argument(metavar="FILE", help="A path, or - for standard input.")]
Cursor = Annotated[str, typer.Option(help="Continue after the page that printed this cursor.")]
Limit = Annotated[int, typer.Option(min=1, help="The largest number of items to show.")]
Ref = Annotated[str | None, typer.Option("--ref", help="Idempotency key: a repeat returns the first outcome.")]
CreatedAt = Annotated[
    str | None,
    typer.Option(metavar="TIME", help="When it was first submitted, in RFC 3339."),
]
Memo = Annotated[str, typer.Option(help="Text for the transaction and the statements.", show_default=False)]
Force = Annotated[bool, typer.Option("--force", help="Debit the account even if it is overdrawn or frozen.")]
Wait = Annotated[api.Wait, typer.Option(help="The level to wait for. A computed outcome is provisional.")]

ledger_app = typer.Typer(no_args_is_help=True)
_function = typer.Typer(no_args_is_help=True)
ledger_app.add_typer(_function, name="function", help="Register, call and inspect WebAssembly functions.")


@ledger_app.callback()
def ledger(context: typer.Context, config: Config) -> None:
    """Submit operations to the clearing ledger, and query it. Queries also work on a stopped venue.

    Example: ordinal ledger config/demo.toml balance ACME
    """
    context.obj = config


@dataclass(frozen=True)
class _Query[Result]:
    fetch: Callable[[LedgerClient], Awaitable[Result]]
    print_text: Callable[[Result], None]


def _open_target(context: typer.Context, data: Path | None, port_base: int | None) -> LedgerTarget:
    from ordinal.cli.ledger_target import LedgerTarget  # importing aiohttp would slow every other command

    return LedgerTarget(context.obj, data, port_base)


def _submit(
    request: api.Operation | list[api.Submission],
    *,
    context: typer.Context,
    ref: Ref = None,
    created_at: CreatedAt = None,
    memo: Memo = "",
    wait: Wait = "readable",
    as_json: Json = False,
    data: Data = None,
    port_base: PortBase = None,
) -> None:
    if ref == "":
        raise UsageError("--ref: empty; give a reference or omit the option")
    reference = ref or api.generate_reference()
    items = request if isinstance(request, list) else [api.Submission(request, reference)]
    is_repeatable = ref is not None or (isinstance(request, list) and any(item.reference for item in request))
    batch = [replace(item, memo=item.memo or memo) for item in items]
    time = None if created_at is None else _parse_time(created_at)
    outcomes = _open_target(context, data, port_base).submit(batch, wait, reference, time, is_repeatable)
    if as_json:
        output.print_json(outcomes if isinstance(request, list) else outcomes[0])
    else:
        output.print_outcomes(outcomes)
    if any(outcome.status != "ok" for outcome in outcomes):
        raise typer.Exit(1)


def _parse_time(text: str) -> datetime:
    try:
        time: datetime = msgspec.convert(text, Annotated[datetime, msgspec.Meta(tz=True)])
    except (msgspec.ValidationError, UnicodeError) as error:
        remedy = "allowed: a time with its zone, such as 2026-06-30T12:00:00Z"
        raise UsageError(f"--created-at: {text!a}; {remedy}") from error
    return time


def _show(
    query: _Query[object],
    *,
    context: typer.Context,
    as_json: Json = False,
    data: Data = None,
    port_base: PortBase = None,
) -> None:
    result = _open_target(context, data, port_base).query(query.fetch)
    (output.print_json if as_json else query.print_text)(result)
    if isinstance(result, Page) and result.next:
        remedy = f"pass --all or, for the next page, add --cursor {result.next}"
        print_notice(f"the list continues after these {len(result.items)}; {remedy}")


def _fetch_pages[Result](
    method: Callable[[LedgerClient], Callable[[str, int], Awaitable[Page[Result]]]],
    cursor: str,
    limit: int,
    is_all: bool,
) -> Callable[[LedgerClient], Awaitable[Page[Result]]]:
    """Return a query for the page at `cursor` or, if `is_all`, for all pages from there as one.

    `method` selects the client's method, which takes a cursor and a limit.
    """

    async def fetch_all(ledger: LedgerClient) -> Page[Result]:
        items: list[Result] = []
        following: str | None = cursor
        while following is not None:
            try:
                page = await method(ledger)(following, LEDGER_PAGE_SIZE)
            except ApiError as error:
                if not items or error.code != "history_removed":
                    raise
                print_notice(f"only the latest {len(items)} items are left: {error}")
                break
            items += page.items
            following = page.next
        return Page(items, None)

    return fetch_all if is_all else lambda ledger: method(ledger)(cursor, limit)


def _command(
    name: str, run: Callable[..., None], example: str = "", group: typer.Typer = ledger_app
) -> Callable[[Callable[..., object]], None]:
    """Register a command that has the parameters of the decorated function and the keyword parameters of `run`."""

    def register(build: Callable[..., object]) -> None:
        own = inspect.signature(build).parameters
        _, *shared = inspect.signature(run).parameters.values()

        def command(**arguments: object) -> None:
            request = build(**{key: arguments.pop(key) for key in own})
            run(request, **arguments)

        vars(command)["__signature__"] = inspect.Signature([*own.values(), *shared])
        command.__annotations__ = {}  # typer would prefer these to the signature
        words = f"{'function ' if group is _function else ''}{name} {example}"
        command.__doc__ = f"{inspect.getdoc(build)}\n\nExample: ordinal ledger config/demo.toml {words}"
        # A negative amount is then rejected as an amount, and not as an unknown option.
        settings = {"ignore_unknown_options": "amount" in own}
        panel = "Operations" if run is _submit else "Queries"
        group.command(name, context_settings=settings, rich_help_panel=panel)(command)

    return register


def _read_file(file: Path) -> bytes:
    try:
        return sys.stdin.buffer.read() if str(file) == "-" else file.read_bytes()
    except OSError as error:
        raise UsageError(f"{file}: {system_reason_of(error).lower()}; allowed: a readable file") from error


def _read_json[Result](file: Path, schema: type[Result]) -> Result:
    try:
        return msgspec.json.decode(_read_file(file), type=schema)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise UsageError(f"{file}: {explain_error(error, api.REMEDIES)}") from error


@_command("open", _submit, "alice")
def _open(account: Account) -> api.Operation:
    """Open an account."""
    return api.OpenAccount(account)


@_command("freeze", _submit, 'ACME --memo "court order 17"')
def _freeze(account: Account) -> api.Operation:
    """Reject the operations that would debit or credit an account. Its trades are still booked."""
    return api.FreezeAccount(account)


@_command("unfreeze", _submit, "ACME")
def _unfreeze(account: Account) -> api.Operation:
    """End the freeze of an account."""
    return api.UnfreezeAccount(account)


@_command("asset", _submit, "EUR 2")
def _asset(asset: Asset, scale: Annotated[int, typer.Argument(metavar="SCALE", min=0, max=MAX_SCALE)]) -> api.Operation:
    """Define an asset with SCALE decimal places."""
    return api.DefineAsset(asset, scale)


@_command("deposit", _submit, "ACME 1000 USD --ref wire-17")
def _deposit(account: Account, amount: Amount, asset: Asset) -> api.Operation:
    """Add funds to an account."""
    return api.Deposit(account, amount, asset)


@_command("withdraw", _submit, "ACME 50 USD")
def _withdraw(account: Account, amount: Amount, asset: Asset, force: Force = False) -> api.Operation:
    """Take funds out of an account."""
    return api.Withdrawal(account, amount, asset, force)


@_command("transfer", _submit, "ACME BOLT 10.50 USD")
def _transfer(source: Source, target: Target, amount: Amount, asset: Asset, force: Force = False) -> api.Operation:
    """Move funds between two accounts."""
    return api.Transfer(source, target, amount, asset, force)


@_command("hold", _submit, "h1 ACME BOLT 123 USD --timeout 3600")
def _hold(
    hold: Hold,
    source: Source,
    target: Target,
    amount: Amount,
    asset: Asset,
    timeout: Annotated[int | None, typer.Option(min=1, help="Seconds until it expires. Default: never.")] = None,
) -> api.Operation:
    """Reserve funds for a later transfer."""
    return api.PlaceHold(hold, source, target, amount, asset, timeout or 0)


@_command("post", _submit, "h1 100 USD")
def _post(
    hold: Hold,
    amount: Annotated[str | None, typer.Argument(metavar="AMOUNT", help="Default: the whole hold.")] = None,
    asset: Annotated[str | None, typer.Argument(metavar="ASSET", help="Required with AMOUNT.")] = None,
    force: Force = False,
) -> api.Operation:
    """Transfer all or part of a hold, and release the rest."""
    return api.PostHold(hold, amount, asset, force)


@_command("release", _submit, "h1")
def _release(hold: Hold) -> api.Operation:
    """Close a hold without a transfer."""
    return api.ReleaseHold(hold)


@_command("reverse", _submit, "42")
def _reverse(
    transaction: Id,
    force: Annotated[
        bool, typer.Option("--force", help="Reverse a deposit even if it has been spent or the account is frozen.")
    ] = False,
) -> api.Operation:
    """Book the opposite of a transaction."""
    return api.Reversal(transaction, force)


@_command("chain", _submit, "swap.json")
def _chain(file: File) -> api.Operation:
    """Execute a JSON array of operations as one transaction: all or none."""
    return api.Chain(tuple(_read_json(file, list[api.ChainableOperation])))


@_command("batch", _submit, "payroll.json --ref payroll-june")
def _batch(file: File) -> list[api.Submission]:
    """Execute a JSON array of {"operation", "reference", "memo", "created_at"} as independent transactions.

    An item without a reference gets REF/INDEX, and one without a memo or a time gets --memo or --created-at. A repeat
    submits only the items whose references are unused, and none if a reference was used for a different operation.
    """
    return _read_json(file, list[api.Submission])


@_command("register", _submit, "split config/functions/split_payment.wat", _function)
def _register(name: Name, file: File) -> api.Operation:
    """Register a .wasm or .wat file as the next version of a function."""
    return api.RegisterFunction(name, _read_file(file))


@_command("remove", _submit, "split", _function)
def _remove(name: Name) -> api.Operation:
    """Remove a function. Its state is kept."""
    return api.RemoveFunction(name)


@_command("call", _submit, "split --account ACME --account BOLT --account CRUX --asset USD 10000 250", _function)
def _call(
    name: Name,
    arguments: Annotated[
        list[str] | None,
        typer.Argument(metavar="INTEGER", help="Amounts are in minor units. Put -- before a negative number."),
    ] = None,
    account: Annotated[list[str] | None, typer.Option(help="An account that it may use. Repeatable.")] = None,
    asset: Annotated[list[str] | None, typer.Option(help="An asset that it may use. Repeatable.")] = None,
) -> api.Operation:
    """Call a function."""
    return api.CallFunction(name, tuple(account or ()), tuple(asset or ()), tuple(arguments or ()))


@_command("list", _show, group=_function)
def _functions() -> _Query[list[responses.Function]]:
    """List the latest version of each function. A removed function has no digest."""
    return _Query(lambda ledger: ledger.list_functions(), output.print_rows)


@_command("state", _show, "trade_fee", _function)
def _state(
    name: Name, cursor: Cursor = "", limit: Limit = 100, is_all: All = False
) -> _Query[Page[responses.FunctionValue]]:
    """List a function's key-value state."""
    return _Query(
        _fetch_pages(lambda ledger: partial(ledger.list_function_state, name), cursor, limit, is_all),
        lambda it: output.print_rows(it.items),
    )


@_command("balance", _show, "ACME --json")
def _balance(account: Account) -> _Query[responses.Balances]:
    """Show an account's balances."""
    return _Query(lambda ledger: ledger.get_balances(account), output.print_balances)


@_command("budgets", _show, "DUNE")
def _budgets(account: Account) -> _Query[list[responses.Budgets]]:
    """Show a credit-checked participant's budget in each symbol partition."""
    empty = "no budgets; a participant with credit_check gets them with its first orders"
    return _Query(lambda ledger: ledger.list_budgets(account), partial(output.print_rows, empty=empty))


@_command("transaction", _show, "42")
def _transaction(transaction: Id) -> _Query[responses.Transaction]:
    """Show a transaction."""
    return _Query(lambda ledger: ledger.get_transaction(transaction), output.print_transaction)


@_command("find", _show, "wire-17")
def _find(reference: Annotated[str, typer.Argument(metavar="REFERENCE")]) -> _Query[list[responses.Transaction]]:
    """Show the transaction that first used a reference. There can be one for each submitter."""

    async def fetch(ledger: LedgerClient) -> list[responses.Transaction]:
        if found := await ledger.find_transactions(reference):
            return found
        raise CheckFailedError(f"no committed transaction has the reference {reference!a}")

    return _Query(fetch, output.print_transactions)


@_command("history", _show, "ACME --limit 10")
def _history(
    account: Account, cursor: Cursor = "", limit: Limit = 100, is_all: All = False
) -> _Query[Page[responses.Transaction]]:
    """List an account's entries, newest first."""
    return _Query(
        _fetch_pages(lambda ledger: partial(ledger.list_history, account), cursor, limit, is_all),
        partial(output.print_history, account),
    )


@_command("accounts", _show)
def _accounts(cursor: Cursor = "", limit: Limit = 100, is_all: All = False) -> _Query[Page[str]]:
    """List the accounts."""
    return _Query(
        _fetch_pages(lambda ledger: ledger.list_accounts, cursor, limit, is_all),
        lambda page: output.print_rows({"account": name} for name in page.items),
    )


@_command("assets", _show)
def _assets() -> _Query[list[responses.Asset]]:
    """List the assets and their decimal places."""
    return _Query(lambda ledger: ledger.list_assets(), output.print_rows)


@_command("holds", _show, "ACME")
def _holds(
    account: AnyAccount = "", cursor: Cursor = "", limit: Limit = 100, is_all: All = False
) -> _Query[Page[responses.Hold]]:
    """List the open holds."""
    return _Query(
        _fetch_pages(lambda ledger: partial(ledger.list_holds, account), cursor, limit, is_all),
        lambda page: output.print_rows(page.items),
    )


@_command("overdrawn", _show)
def _overdrawn(
    cursor: Cursor = "", limit: Limit = 100, is_all: All = False
) -> _Query[Page[responses.OverdrawnAccount]]:
    """List the credit-checked participants that are blocked because they are beyond a line."""
    return _Query(
        _fetch_pages(lambda ledger: ledger.list_overdrawn, cursor, limit, is_all),
        output.print_overdrawn,
    )


@_command("alerts", _show)
def _alerts(cursor: Cursor = "", limit: Limit = 100, is_all: All = False) -> _Query[Page[responses.Transaction]]:
    """List the clearing alerts, such as overdrafts, newest first."""
    return _Query(
        _fetch_pages(lambda ledger: ledger.list_alerts, cursor, limit, is_all),
        output.print_alerts,
    )


@_command("status", _show)
def _status() -> _Query[responses.Status]:
    """Show the compute, commit and snapshot indexes, and the alert counts."""
    return _Query(lambda ledger: ledger.get_status(), output.print_status)


@ledger_app.command(rich_help_panel="Queries")
def statement(
    context: typer.Context,
    account: Annotated[str | None, typer.Argument(metavar="ACCOUNT", help="Default: all accounts.")] = None,
    day: Annotated[
        datetime | None, typer.Option(formats=["%Y-%m-%d"], metavar="YYYY-MM-DD", help="A trading day. Default: today.")
    ] = None,
    all_days: Annotated[bool, typer.Option("--all", help="Every trading day up to today, under one header.")] = False,
    data: Data = None,
    port_base: PortBase = None,
) -> None:
    """Print a daily statement as CSV.

    Example: ordinal ledger config/demo.toml statement ACME --day 2026-06-30
    """
    if all_days and day is not None:
        raise UsageError("--all: not allowed with --day, which selects one day; omit one")
    _open_target(context, data, port_base).print_statement(day.date() if day else None, account, all_days)
