"""The `ordinal admin CONFIG ...` commands, which parse arguments and call the operator API."""

import json
import tomllib
from collections.abc import Awaitable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
import typer
from msgspec import structs

from exchange.records.tables import InvalidKeysError, Table, list_keys, read_table
from exchange.records.trading.entities import (
    DEFAULT_SYMBOL_PARTITION,
    DEFAULT_USER_PARTITION,
    MAX_SETTLEMENT_DELAY_S,
    FeeBasis,
    Instrument,
    Participant,
    Session,
    Token,
)
from exchange.records.trading.operator_commands import MAX_AUCTION_S
from exchange.runtime.files import make_output_private
from ordinal.admin.attribution import build_attribution
from ordinal.admin.maintenance.disks import fill_disks
from ordinal.admin.maintenance.loss import accept_loss, check_local_engine
from ordinal.api.admin_messages import (
    DEFAULT_MAX_JOINED,
    MAX_JOINED,
    Activate,
    AlsoRevoke,
    CloseOutOrder,
    CorrectTrade,
    InstrumentList,
    Joining,
    JoiningResult,
    MemberTokens,
    OpenOrders,
    Participants,
    PastCommands,
    PastNews,
    Quarantine,
    Ranking,
    Result,
    Sessions,
    SetPhase,
    Tokens,
    Valuation,
)
from ordinal.api.errors import ApiError
from ordinal.cli import completion
from ordinal.cli.admin_target import AdminTarget, AllowOverdraft, By, Confirm, Why, api_command
from ordinal.cli.parameters import All, Config, Data, PortBase, read_password
from ordinal.cli.venue_user import become_venue_user, check_new_disk
from ordinal.client.admin import AdminClient
from ordinal.config.loader import load_venue
from ordinal.config.ports import PURPOSES
from ordinal.config.process_plan import default_data_dir
from ordinal.errors import UsageError
from ordinal.http.search import Search
from ordinal.supervisor.data_directory import prepare_data_dir

Symbol = Annotated[str, typer.Argument(metavar="SYMBOL", help="Such as ALFA.", autocompletion=completion.symbols)]
CompId = Annotated[
    str,
    typer.Argument(
        metavar="COMP_ID", help="SenderCompID of the session, such as ACME-1.", autocompletion=completion.sessions
    ),
]
TradeId = Annotated[str, typer.Argument(metavar="TRADE_ID", help="SecondaryExecID(527), such as sym-1-1234-T1.")]
Scope = Annotated[
    Literal["session", "participant", "venue"], typer.Argument(metavar="SCOPE", help="session, participant or venue.")
]
ScopeName = Annotated[str, typer.Argument(metavar="NAME", help="The session or participant.", show_default=False)]

_Assignments = Annotated[
    list[str] | None, typer.Option("--set", metavar="KEY=VALUE", help="A config key. Text needs no quotes. Repeatable.")
]
_MayNarrow = Annotated[bool, typer.Option("--confirm", help="Proceed although a drop copy then gets fewer reports.")]
_Removals = Annotated[
    list[str] | None, typer.Option("--unset", metavar="KEY", help="A key to reset to its default. Repeatable.")
]
_Members = Annotated[list[str] | None, typer.Argument(metavar="PARTICIPANT", help="Default: all.")]
_PrivateBy = Annotated[str, typer.Option("--by", metavar="NAME", help="A name to add to the author. It is not public.")]
_PublicWhy = Annotated[str, typer.Option("--why", metavar="TEXT", help="The reason, which members and the public see.")]
_Limit = Annotated[int, typer.Option(min=1, max=10_000, help="The most to list.")]
_EITHER_SPELLING = {"token_normalize_func": lambda word: word.replace("_", "-")}
"""Status and the HTTP API spell the phases with underscores."""

admin_app = typer.Typer(no_args_is_help=True)
_instrument = typer.Typer(name="instrument", help="List, add, change, halt, resume, delist and settle instruments.")
_participant = typer.Typer(name="participant", help="List, add and change participants.")
_token = typer.Typer(name="token", help="List, add and revoke the tokens of the APIs and the console.")
_session = typer.Typer(
    name="session", help="List, add, change, remove, disable, enable and reset FIX sessions; change passwords."
)
_joining = typer.Typer(name="joining", help="Open, close and show joining with a code.")
for _group in (_instrument, _participant, _joining, _token, _session):
    admin_app.add_typer(_group, no_args_is_help=True)


@admin_app.callback()
def admin(context: typer.Context, config: Config) -> None:
    """Administer a running venue. Each command is recorded with its author, time and reason.

    Example: ordinal admin config/demo.toml instrument halt ALFA --why "news pending"
    """
    context.obj = config


@api_command(_instrument, "add", "ETH/USD --tick 0.01 --lot 0.001 --largest-order 500")
async def add_instrument(
    admin: AdminClient,
    symbol: Annotated[str, typer.Argument(metavar="SYMBOL", help="The new symbol, such as EPSI.")],
    tick: Annotated[str, typer.Option(help="Smallest price step, such as 0.01.")],
    lot: Annotated[str, typer.Option(help="Smallest quantity step, such as 1.")],
    largest_order: Annotated[str, typer.Option(help="Largest order quantity, in the units of OrderQty(38).")],
    partition: Annotated[str, typer.Option(help="The symbol partition it trades in.")] = DEFAULT_SYMBOL_PARTITION,
    price_band: Annotated[str | None, typer.Option(help="Percent around the reference price. Default: none.")] = None,
    price_protection: Annotated[str | None, typer.Option(help="Range of market and stop orders: 0.50, 5%.")] = None,
    reference_price: Annotated[str | None, typer.Option(help="Reference price until the first trade.")] = None,
    volatility_auction_s: Annotated[int | None, typer.Option(help="Length of an auction at the price band.")] = None,
    min_notional: Annotated[str | None, typer.Option(help="Smallest value of an order, in the quote asset.")] = None,
    base: Annotated[str | None, typer.Option(help="The asset that the seller delivers: BTC for BTC/USD.")] = None,
    name: Annotated[str | None, typer.Option(help="The instrument's full name.")] = None,
    quote: Annotated[str | None, typer.Option(help="The asset that the buyer pays: USD for BTC/USD.")] = None,
    maker_fee: Annotated[
        str | None, typer.Option(help="Percent of a resting order's fill; negative: a rebate.")
    ] = None,
    taker_fee: Annotated[str | None, typer.Option(help="Percent of an incoming order's fill.")] = None,
    fee_basis: Annotated[FeeBasis | None, typer.Option(help="What a contract's fee rates apply to.")] = None,
    cash_settled: Annotated[bool, typer.Option("--cash-settled", help="A contract that ends with `settle`.")] = False,
    max_price: Annotated[
        str | None, typer.Option(help="The most that a contract can pay. Sellers then give collateral.")
    ] = None,
    max_position: Annotated[str | None, typer.Option(help="Largest long or short position of a member.")] = None,
    description: Annotated[str | None, typer.Option(help="Text for members, such as what decides the result.")] = None,
    closes_at: Annotated[str | None, typer.Option(help="When trading ends, such as 2027-03-01T17:00:00Z.")] = None,
    min_settlement_delay_s: Annotated[
        int | None, typer.Option(help="Shortest time from the announcement of a result to its payment.")
    ] = None,
    confirm: Confirm = False,
    why: Why = "",
) -> Result:
    """Add an instrument in the scheduled phase. A delisted instrument is listed again, halted.

    A new instrument gets the venue's instrument_defaults for the options that you omit.
    """
    table = {
        "symbol": symbol,
        "partition": partition,
        "tick": tick,
        "lot": lot,
        "largest_order": largest_order,
        "price_band": price_band,
        "base": base,
        "quote": quote,
        "price_protection": price_protection,
        "reference_price": reference_price,
        "volatility_auction_s": volatility_auction_s,
        "min_notional": min_notional,
        "name": name,
        "maker_fee": maker_fee,
        "taker_fee": taker_fee,
        "cash_settled": cash_settled,
        "max_price": max_price,
        "max_position": max_position,
        "description": description,
        "closes_at": closes_at,
        "min_settlement_delay_s": min_settlement_delay_s,
        "fee_basis": fee_basis,
    }
    instrument = _read_table(Instrument, f"instrument[{symbol}]", table)
    is_delisted = symbol in (await admin.list_instruments()).delisted
    return await admin.set_instrument(instrument, why, only_new=not is_delisted, confirm=confirm)


@api_command(_instrument, "change", "ALFA --set largest_order=5000 --unset price_band")
async def change_instrument(
    admin: AdminClient,
    symbol: Symbol,
    options: _Assignments = None,
    unset: _Removals = None,
    confirm: Annotated[
        bool, typer.Option("--confirm", help="Reword a contract although it has positions or open orders.")
    ] = False,
    why: Why = "",
) -> Result:
    """Change some of an instrument's keys, and keep the others. A new tick, lot or partition needs a halt.

    After news, `--set reference_price=PRICE` moves the price band to that price.
    """
    patch, replaced = _build_patch(Instrument, options or (), unset or ())
    return await admin.change_instrument(symbol, patch, why, replaced, confirm)


@api_command(_instrument, "halt", 'ALFA --why "news pending"', is_direct=True)
async def halt_instrument(admin: AdminClient, symbol: Symbol, why: _PublicWhy = "", by: _PrivateBy = "") -> Result:
    """Halt an instrument. New orders are rejected until it is resumed; resting orders can still be canceled.

    A contract's announced result is withdrawn.

    Needs no valid config, only the data directory. On a single host, a halt that cannot be sequenced stays pending.
    """
    return await _send_emergency_command(admin.halt(symbol, why, by))


@api_command(_instrument, "resume", "ALFA")
async def resume_instrument(admin: AdminClient, symbol: Symbol, why: Why = "") -> Result:
    """Resume a halted instrument, in the scheduled phase. Removes a pending halt, even while the venue is down."""
    return await admin.resume(symbol, why)


@api_command(_instrument, "delist", 'ALFA --why "merged"')
async def delist_instrument(admin: AdminClient, symbol: Symbol, why: Why = "") -> Result:
    """Delist a halted instrument and cancel its orders. Only `instrument add` lists it again."""
    return await admin.delist(symbol, why)


@api_command(_instrument, "settle", 'RAIN --price 1 --after 3600 --why "it rained"')
async def settle_instrument(
    admin: AdminClient,
    symbol: Symbol,
    price: Annotated[str, typer.Option(help="The final value of one unit, in the quote asset. May be 0.")],
    after_s: Annotated[
        int,
        typer.Option(
            "--after",
            metavar="SECONDS",
            min=0,
            max=MAX_SETTLEMENT_DELAY_S,
            help="Announce now, and pay this much later. Default: the contract's min_settlement_delay_s.",
        ),
    ] = 0,
    why: Why = "",
    again: Annotated[bool, typer.Option("--again", help="Repeat a settlement whose record was quarantined.")] = False,
    allow_overdraft: AllowOverdraft = False,
    confirm: Annotated[
        bool, typer.Option("--confirm", help="Pay within a minute, although the contract is open or had a result.")
    ] = False,
) -> Result:
    """End a cash-settled instrument: cancel its orders, convert every position to cash, and delist it for good.

    With a delay, trading ends and members see the result at once. Until it is paid, another `settle` replaces it.
    """
    return await admin.settle(symbol, price, why, again, allow_overdraft, after_s, confirm)


@api_command(_instrument, "withdraw-result", 'RAIN --why "wrong contract"')
async def withdraw_result(admin: AdminClient, symbol: Symbol, why: Why = "") -> Result:
    """Withdraw an announced result before it is paid. The contract is halted until you resume it, or stays closed."""
    return await admin.withdraw_result(symbol, why)


@api_command(admin_app, "phase", "reopening-auction ALFA --for 60", context_settings=_EITHER_SPELLING)
async def set_phase(
    admin: AdminClient,
    phase: Annotated[
        Literal["closed", "opening-auction", "continuous", "reopening-auction", "closing-auction"],
        typer.Argument(metavar="PHASE", help="closed, continuous, or opening-, reopening- or closing-auction."),
    ],
    symbols: Annotated[
        list[str] | None,
        typer.Argument(metavar="SYMBOL", help="Default: all that are not halted.", autocompletion=completion.symbols),
    ] = None,
    duration_s: Annotated[
        int | None,
        typer.Option("--for", metavar="SECONDS", min=1, max=MAX_AUCTION_S, help="End the auction after this time."),
    ] = None,
    why: Why = "",
) -> Result:
    """Set the trading phase until the next scheduled transition. Naming a halted instrument ends its halt."""
    request = {"phase": phase.replace("-", "_"), "symbols": symbols or (), "duration_s": duration_s or 0, "why": why}
    return await admin.set_phase(msgspec.convert(request, SetPhase))


@api_command(_participant, "add", "DUNE --user-partition user-2")
async def add_participant(
    admin: AdminClient,
    name: Annotated[str, typer.Argument(metavar="NAME", help="Such as DUNE.")],
    user_partition: Annotated[str, typer.Option(help="Where its reports are sequenced.")] = DEFAULT_USER_PARTITION,
    credit_check: Annotated[
        bool | None, typer.Option(help="Limit its orders to its ledger funds. Default: the venue's, on with a ledger.")
    ] = None,
    max_notional: Annotated[str | None, typer.Option(help="Largest value of an order, in its quote asset.")] = None,
    max_open_orders: Annotated[int | None, typer.Option(help="Most open orders in each symbol partition.")] = None,
    self_trade_prevention: Annotated[
        str | None,
        typer.Option(help="cancel_newest, cancel_oldest, cancel_both, decrement or off. Default: the venue's."),
    ] = None,
    options: _Assignments = None,
    confirm: Confirm = False,
    why: Why = "",
) -> Result:
    """Add a participant. Add its sessions afterwards."""
    table = {
        "name": name,
        "user_partition": user_partition,
        "max_notional": max_notional,
        "max_open_orders": max_open_orders,
        "self_trade_prevention": self_trade_prevention,
        **({} if credit_check is None else {"credit_check": credit_check}),
    } | _parse_assignments(Participant, options or ())
    _read_table(Participant, f"participant[{name}]", table)
    return await admin.add_participant(name, table | ({"confirm": True} if confirm else {}), why)


@api_command(_participant, "change", "DUNE --set credit_check=true --set credit_lines.ALFA=100")
async def change_participant(
    admin: AdminClient,
    name: Annotated[str, typer.Argument(metavar="NAME", help="Such as DUNE.")],
    options: _Assignments = None,
    unset: _Removals = None,
    allow_overdraft: AllowOverdraft = False,
    why: Why = "",
) -> Result:
    """Change some of a participant's keys, and keep the others."""
    patch, replaced = _build_patch(Participant, options or (), unset or ())
    patch |= {"allow_overdraft": True} if allow_overdraft else {}
    return await admin.change_participant(name, patch, why, replaced)


@api_command(_session, "add", "DUNE-1 --participant DUNE --set cancel_on_disconnect=true")
async def add_session(
    admin: AdminClient,
    comp_id: Annotated[str, typer.Argument(metavar="COMP_ID", help="SenderCompID of the new session, such as DUNE-1.")],
    participant: Annotated[str, typer.Option(help="The participant that owns the session.")],
    home_partition: Annotated[
        str, typer.Option(help="Partition that rejects its unknown symbols.")
    ] = DEFAULT_SYMBOL_PARTITION,
    purpose: Annotated[str, typer.Option(help=f"{' or '.join(PURPOSES)}.")] = "order_entry",
    options: _Assignments = None,
    confirm: Confirm = False,
    why: Why = "",
) -> Result:
    """Add a FIX session. Prompts for the password or reads it from a pipe, and stores only its argon2 hash."""
    table = {"comp_id": comp_id, "participant": participant, "purpose": purpose, "home_partition": home_partition}
    table |= _parse_assignments(Session, options or ())
    session = _read_table(Session, f"session[{comp_id}]", table)
    password = read_password("session add", f"Password for {comp_id}")
    return await admin.set_session(session, password, why, only_new=True, confirm=confirm)


@api_command(_session, "change", "ACME-1 --set cancel_on_disconnect=true")
async def change_session(
    admin: AdminClient,
    comp_id: CompId,
    options: _Assignments = None,
    unset: _Removals = None,
    confirm: _MayNarrow = False,
    why: Why = "",
) -> Result:
    """Change some of a FIX session's keys, and keep the others. A restriction applies at once."""
    patch, replaced = _build_patch(Session, options or (), unset or ())
    return await admin.change_session(comp_id, patch, why, replaced, confirm)


def _build_patch(
    model: type[Table], assignments: Sequence[str], removals: Sequence[str]
) -> tuple[dict[str, Any], list[str]]:
    """Return the merge patch of `--set` and `--unset`, and the maps that `KEY={...}` replaces as a whole."""
    if not assignments and not removals:
        raise UsageError("--set: missing; give at least one --set KEY=VALUE or --unset KEY")
    patch = _parse_assignments(model, assignments)
    whole = [key for it in assignments if not _sets_entry(it) for key in _parse_assignments(model, [it])]
    replaced = [key for key in dict.fromkeys(whole) if isinstance(patch[key], dict)]
    for removal in removals:
        key, _, entry = removal.partition(".")
        table, name = (patch.setdefault(key, {}), entry.strip("\"'")) if entry else (patch, key)
        if not isinstance(table, dict) or table.get(name) is not None:
            raise UsageError(f"--unset {removal}: {key} is in another --set or --unset; give only one of them")
        table[name] = None
    return patch, replaced


def _sets_entry(assignment: str) -> bool:
    return "." in assignment.partition("=")[0]


def _parse_assignments(model: type[Table], assignments: Iterable[str]) -> dict[str, Any]:
    """Return the table of the `--set` values, which are lines of TOML. `KEY.NAME=VALUE` sets one entry of a map."""
    options: dict[str, Any] = {}
    for assignment in assignments:
        try:
            for key, value in tomllib.loads(_quote_text(model, assignment), parse_float=str).items():
                is_entry = _sets_entry(assignment) and isinstance(options.get(key), dict)
                options[key] = options[key] | value if is_entry else value
        except tomllib.TOMLDecodeError as error:
            message = (
                f"--set: {assignment} is not valid TOML; expected KEY=VALUE, with quotes around the strings of a list"
            )
            raise UsageError(message) from error
    return options


def _quote_text(model: type[Table], assignment: str) -> str:
    """Put quotes around a value that must be text and has none, as after a shell has removed them."""
    name, _, value = (part.strip() for part in assignment.partition("="))
    key = list_keys(model).get(name.partition(".")[0])
    if key is None or key.is_list or key.accepts_date_time or not value or value[0] in "\"'{":
        return assignment
    is_text = _sets_entry(assignment) if key.is_map or key.nested else key.has_text
    is_integer = key.accepts_integer and value.replace("_", "").isdecimal()
    return f"{name}={json.dumps(value, ensure_ascii=False)}" if is_text and not is_integer else assignment


@api_command(_session, "remove", 'DUNE-1 --why "password lost"')
async def remove_session(admin: AdminClient, comp_id: CompId, confirm: _MayNarrow = False, why: Why = "") -> Result:
    """Remove a FIX session. A connected client is logged out.

    Its orders stay in the book. The session can be added again with a new password.
    """
    return await admin.control_session(comp_id, "remove", why, confirm)


@api_command(_session, "disable", 'ACME-1 --why "fees unpaid"')
async def disable_session(admin: AdminClient, comp_id: CompId, why: Why = "") -> Result:
    """Log out a FIX session, and reject its Logons until it is enabled.

    Only cancel on disconnect cancels its orders.
    """
    return await admin.control_session(comp_id, "disable", why)


@api_command(_session, "enable", "ACME-1")
async def enable_session(admin: AdminClient, comp_id: CompId, why: Why = "") -> Result:
    """Allow a disabled FIX session to log on again."""
    return await admin.control_session(comp_id, "enable", why)


@api_command(_session, "password", 'ACME-1 --why "forgotten"')
async def change_password(admin: AdminClient, comp_id: CompId, why: Why = "") -> Result:
    """Change a FIX session's password, and log its client out. Prompts for the password or reads it from a pipe."""
    return await admin.change_password(comp_id, read_password("session password", f"New password for {comp_id}"), why)


@api_command(_session, "reset", 'ACME-1 --why "client lost its store"')
async def reset_session(admin: AdminClient, comp_id: CompId, why: Why = "") -> Result:
    """Reset both sequence numbers of a FIX session to 1. A connected client is logged out first."""
    return await admin.control_session(comp_id, "reset", why)


@api_command(admin_app, "cancel", 'sym-1-1234 --why "requested by phone"')
async def cancel(
    admin: AdminClient,
    order_id: Annotated[str, typer.Argument(metavar="ORDER_ID", help="OrderID(37), such as sym-1-1234.")],
    why: Why = "",
) -> Result:
    """Cancel an order on behalf of its member."""
    return await admin.cancel(order_id, why)


@api_command(admin_app, "bust", 'sym-1-1234-T1 --why "off-market price"')
async def bust(admin: AdminClient, trade_id: TradeId, why: Why = "", allow_overdraft: AllowOverdraft = False) -> Result:
    """Bust a trade. The ledger reverses it, and no quantity returns to the book. A bust is final."""
    return await admin.bust(trade_id, why, allow_overdraft)


@api_command(admin_app, "correct", 'sym-1-1234-T1 --price 10.05 --why "agreed by both members"')
async def correct(
    admin: AdminClient,
    trade_id: TradeId,
    price: Annotated[str | None, typer.Option(help="The new price. Default: unchanged.")] = None,
    quantity: Annotated[str | None, typer.Option(help="The new, lower quantity. Default: unchanged.")] = None,
    confirm: Annotated[bool, typer.Option("--confirm", help="Allow a price far from the trade's.")] = False,
    why: Why = "",
    allow_overdraft: AllowOverdraft = False,
) -> Result:
    """Correct the price of a trade, or lower its quantity."""
    body = CorrectTrade(price=price, quantity=quantity, confirm=confirm, why=why, allow_overdraft=allow_overdraft)
    return await admin.correct(trade_id, body)


@api_command(admin_app, "close-out", 'DUNE ALFA --price 9.50 --why "chargeback of deposit 57"')
async def close_out(
    admin: AdminClient,
    participant: Annotated[str, typer.Argument(metavar="PARTICIPANT", help="An overdrawn member.")],
    symbol: Annotated[str, typer.Argument(metavar="SYMBOL", help="The instrument in which to close its position.")],
    price: Annotated[str, typer.Option(help="The limit: the lowest price of a sale, or the highest of a buy.")],
    quantity: Annotated[str | None, typer.Option(help="Default: the position, up to largest_order.")] = None,
    why: Why = "",
) -> Result:
    """Sell an overdrawn member's long position, or buy its short position back, with an IOC order."""
    return await admin.close_out(participant, CloseOutOrder(symbol=symbol, price=price, quantity=quantity, why=why))


@api_command(admin_app, "kill", 'participant ACME --why "runaway algorithm"', is_direct=True)
async def kill(admin: AdminClient, scope: Scope, name: ScopeName = "", why: Why = "") -> Result:
    """Cancel all orders of a session, a participant or the venue, and reject its new orders and replaces.

    The kill switch stays active until `unkill`. Repeating the command is safe. Needs no valid config, only the data
    directory. On a single host, a switch that cannot be sequenced stays pending.
    """
    _check_scope(scope, name)
    return await _send_emergency_command(admin.set_kill_switch(scope, name, active=True, why=why))


@api_command(admin_app, "unkill", 'participant ACME --why "algorithm stopped"', is_direct=True)
async def unkill(admin: AdminClient, scope: Scope, name: ScopeName = "", why: Why = "") -> Result:
    """Lift a kill switch. Other switches stay active, and canceled orders are not restored.

    Removes a pending switch, even while the venue is down.
    """
    _check_scope(scope, name)
    return await admin.set_kill_switch(scope, name, active=False, why=why)


@api_command(admin_app, "quarantine", 'sym-1 1234 --why "crashes matchers, see the log"')
async def quarantine_position(
    admin: AdminClient,
    partition: Annotated[str, typer.Argument(metavar="PARTITION", help="A symbol partition, such as sym-1.")],
    position: Annotated[int, typer.Argument(metavar="POSITION", min=0, help="Record position reported by health.")],
    why: Why,
    decoder: Annotated[str, typer.Option(help="The kind of decoder that crashes.")] = "matcher",
) -> Result:
    """Skip a poison record that crashes both replicas of a decoder."""
    return await admin.quarantine(Quarantine(partition=partition, position=position, decoder=decoder, why=why))


@api_command(admin_app, "reset-budgets", 'DUNE --why "a grant was quarantined"')
async def reset_budgets(
    admin: AdminClient,
    participant: Annotated[str, typer.Argument(metavar="PARTICIPANT", help="The participant that health names.")],
    why: Why = "",
) -> Result:
    """Start a participant's credit budgets afresh after a quarantine. Its open orders are canceled."""
    return await admin.reset_budgets(participant, why)


@api_command(admin_app, "activate", 'matcher sym-1 --version 2 --why "release 12"', is_direct=True)
async def activate_version(
    admin: AdminClient,
    kind: Annotated[str, typer.Argument(metavar="KIND", help="A decoder kind, such as matcher.")],
    partition: Annotated[str, typer.Argument(metavar="PARTITION", help="The symbol partition that it reads.")],
    version: Annotated[str, typer.Option(help="The installed version, as shown by `ordinal status --all`.")],
    why: Why,
    lost_node: Annotated[
        str | None, typer.Option(metavar="NODE", help="Go on without this node. Make sure first that its host is off.")
    ] = None,
) -> Result:
    """Switch both replicas of a decoder to the installed version, at the same position."""
    activation = Activate(decoder=kind, partition=partition, version=version, why=why, lost_node=lost_node)
    return await admin.activate(activation)


@api_command(admin_app, "accept-clock", '--why "the venue was off for a month"')
async def accept_system_clock(admin: AdminClient, why: Why) -> Result:
    """Declare the system clock correct, and set venue time to it, forwards or backwards.

    Use this when health reports that they disagree. Check the clock first: orders that expire cannot be brought back.
    """
    return await admin.accept_clock(why)


@admin_app.command("leave-safe-mode")
def leave_safe_mode(
    context: typer.Context,
    why: Why = "",
    confirm: Annotated[bool, typer.Option("--confirm", help="Restart the delay of each overdue result.")] = False,
    data: Data = None,
    port_base: PortBase = None,
    by: By = None,
    url: Annotated[str | None, typer.Option("--url", hidden=True)] = None,
) -> None:
    """End safe mode. Orders trade, results are paid and tokens work again. Halts and kill switches stay.

    First review what `ordinal status --all` lists. This works only on a host of the venue.

    Example: ordinal admin config/demo.toml leave-safe-mode --why "tokens checked"
    """
    AdminTarget(context.obj, data, port_base, url).leave_safe_mode(build_attribution(by, why), confirm)


@admin_app.command("accept-loss")
def accept_loss_of_log(
    context: typer.Context,
    why: Why,
    data: Data = None,
    by: By = None,
) -> None:
    """Accept the loss of the log or of its latest records, and start from the longest log that remains.

    Use this when the sequencer refuses to start. Also use it, before any start, when the data directory has gone back
    to a snapshot. The next start has the effects of a restore: it cancels every order, reuses no OrderID or ExecID, and
    opens in safe mode.

    Example: ordinal admin config/demo.toml accept-loss --why "log disk failed"
    """
    config: Path = context.obj
    attribution = build_attribution(by, why)
    check_new_disk(config, data)
    become_venue_user(config, data)
    print(accept_loss(load_venue(config), data or default_data_dir(config), attribution))


@admin_app.command("fill-disk")
def fill_disk(context: typer.Context, data: Data = None) -> None:
    """Let the venue copy its log to a new or replaced disk, from the disk that has it. Mount both first.

    A venue fills no empty directory unasked, because it may be a disk that is not mounted. Unlike
    ordinal create, this command never lets a venue start without its log.

    Example: ordinal admin config/demo.toml fill-disk
    """
    config: Path = context.obj
    attribution = build_attribution(None, "recovered from the second disk")
    check_new_disk(config, data)
    become_venue_user(config, data)
    venue = load_venue(config)
    check_local_engine(venue, "fill-disk")
    data_dir = prepare_data_dir(venue, data)
    print(*fill_disks(venue, data_dir, attribution), sep="\n")


@api_command(
    admin_app,
    "accept-damage",
    'data/demo/log/segment-00000002.log --why "no backup"',
    is_direct=True,
    writes_files=True,
)
async def accept_damage(
    admin: AdminClient,
    file: Annotated[Path, typer.Argument(metavar="FILE", help="The damaged segment, as health names it.")],
    why: Why,
) -> Result:
    """Accept the loss of the damaged records in a log segment that cannot be restored.

    Sessions skip the lost reports and receive a News message that lists them.
    """
    return await admin.accept_damage(str(file.absolute()), why)


@api_command(_token, "add", "desk --role market_operator")
async def add_token(
    admin: AdminClient,
    name: Annotated[str, typer.Argument(metavar="NAME", help="Recorded as the author of its commands.")],
    role: Annotated[
        str, typer.Option(help="viewer, market_operator, treasury, onboarding, administrator or trader.")
    ] = "viewer",
    account: Annotated[
        list[str] | None, typer.Option(help="Limit a viewer to this ledger account. Repeatable.")
    ] = None,
    participant: Annotated[
        str | None, typer.Option(help="Make it a member token of this participant: a trader, or a read-only viewer.")
    ] = None,
    shared_references: Annotated[
        bool | None,
        typer.Option(
            "--shared-references/--own-references",
            help="Whether it has the ledger references of the command line. Default: if it can move funds.",
        ),
    ] = None,
    why: Why = "",
) -> Result:
    """Create a token, and print its secret, which is shown only once."""
    make_output_private()
    keys = {"name": name, "role": role, "accounts": account, "participant": participant}
    token = _read_table(Token, f"token[{name}]", keys | {"shared_references": bool(shared_references)})
    result = await admin.set_token(token, why, only_new=True, own_references=shared_references is False)
    return structs.replace(
        result, message=f"{result.message}: {result.secret or 'its secret was shown the first time'}"
    )


@api_command(_token, "add-members", "CRUX")
async def add_member_tokens(admin: AdminClient, participants: _Members = None, why: Why = "") -> MemberTokens:
    """Create a trader's token for each participant that has none, and print the secrets as CSV, only once."""
    make_output_private()
    return await admin.add_member_tokens(participants or (), why)


@api_command(_token, "revoke", 'desk --why "laptop lost"')
async def revoke_token(
    admin: AdminClient,
    name: Annotated[str, typer.Argument(metavar="NAME", help="Such as desk.")],
    why: Why = "",
    also_revoke: Annotated[
        AlsoRevoke | None,
        typer.Option(metavar="WHICH", help="Which tokens that it has created or changed go too: staff, all or none."),
    ] = None,
) -> Result:
    """Revoke a token at once. If staff tokens descend from it, list them and fail, unless --also-revoke is given."""
    return await admin.revoke_token(name, why, also_revoke)


@api_command(_token, "list", "--json")
async def list_tokens(admin: AdminClient) -> Tokens:
    """List the tokens that are not revoked, with who created each, and when."""
    return await admin.list_tokens()


@api_command(_instrument, "list", "--json")
async def list_instruments(admin: AdminClient) -> InstrumentList:
    """List the instruments."""
    return await admin.list_instruments()


@api_command(_participant, "list", "--json")
async def list_participants(admin: AdminClient) -> Participants:
    """List the participants."""
    return await admin.list_participants()


@api_command(_session, "list", "--json")
async def list_sessions(admin: AdminClient) -> Sessions:
    """List the FIX sessions with their stored sequence numbers."""
    return await admin.list_sessions()


@api_command(admin_app, "orders", "--participant ACME")
async def list_orders(
    admin: AdminClient,
    participant: Annotated[str, typer.Option(help="Only those of this participant.", show_default=False)] = "",
    symbol: Annotated[str, typer.Option(help="Only those in this instrument.", show_default=False)] = "",
    limit: _Limit = 1_000,
    is_all: All = False,
) -> OpenOrders:
    """List the open orders."""
    return await admin.list_orders(participant, symbol, None if is_all else limit)


@api_command(admin_app, "commands", "--limit 10")
async def list_commands(admin: AdminClient, limit: _Limit = 100) -> PastCommands:
    """List the latest commands with their authors, newest first."""
    return await admin.list_commands(limit)


@api_command(admin_app, "news", '"Harvest report" --text "Yields are 5% lower." --to ACME', has_key=True)
async def publish_news(
    admin: AdminClient,
    headline: Annotated[str, typer.Argument(metavar="HEADLINE", help="One line.")],
    text: Annotated[str, typer.Option("--text", metavar="TEXT", help="Plain text, which may have several lines.")] = "",
    participants: Annotated[
        list[str] | None, typer.Option("--to", metavar="PARTICIPANT", help="A recipient. Repeatable. Default: all.")
    ] = None,
) -> Result:
    """Send a news item to some participants, or to all and to the public. It cannot be changed or withdrawn."""
    return await admin.publish_news(headline, text, participants or None)


@api_command(admin_app, "past-news", "--limit 10")
async def list_news(
    admin: AdminClient, limit: Annotated[int, typer.Option(min=1, max=1_000, help="The most to list.")] = 100
) -> PastNews:
    """List the latest news items with their authors and recipients, newest first."""
    return await admin.list_news(limit)


@api_command(admin_app, "valuation", "ACME")
async def show_valuation(
    admin: AdminClient, participant: Annotated[str, typer.Argument(metavar="PARTICIPANT", help="Such as ACME.")]
) -> Valuation:
    """Show a member's positions at the current marks, with its equity and PnL."""
    return await admin.get_valuation(participant)


@api_command(admin_app, "ranking", "--limit 10")
async def show_ranking(
    admin: AdminClient,
    search: Annotated[str, typer.Option(help="Only members with this in their names.", show_default=False)] = "",
    offset: Annotated[int, typer.Option(min=0, help="The number of members to skip.")] = 0,
    limit: _Limit = 100,
    is_all: All = False,
) -> Ranking:
    """List the members by PnL, highest first."""
    return await admin.get_ranking(search, offset, Search().limit if is_all else limit)


@api_command(admin_app, "leaderboard", "show ACME BOLT")
async def set_leaderboard(
    admin: AdminClient,
    action: Annotated[Literal["show", "hide"], typer.Argument(metavar="ACTION", help="show or hide.")],
    participants: _Members = None,
    why: Why = "",
) -> Result:
    """Show or hide members on the public leaderboard, which has their names, ranks and PnL."""
    return await admin.set_leaderboard(action == "show", participants or (), why)


@api_command(_joining, "open", "--set opening_balances.USD=1000 --max-participants 40")
async def open_joining(
    admin: AdminClient,
    code: Annotated[
        str | None, typer.Option(help="6 to 32 letters and digits. Default: the one in use, or a random one.")
    ] = None,
    max_participants: Annotated[
        int, typer.Option(min=1, max=MAX_JOINED, help="The most that may join, including those who have joined before.")
    ] = DEFAULT_MAX_JOINED,
    options: _Assignments = None,
    confirm: Confirm = False,
    why: Why = "",
) -> JoiningResult:
    """Let anyone who has the code become a participant with a trader's token, and print the code.

    Each gets the keys of --set, and a credit check if the venue has a ledger.
    """
    return await admin.open_joining(
        _parse_assignments(Participant, options or ()), code, max_participants, why, confirm
    )


@api_command(_joining, "close")
async def close_joining(admin: AdminClient, why: Why = "") -> Result:
    """Admit nobody else. Those who have joined keep their tokens."""
    return await admin.close_joining(why)


@api_command(_joining, "show", "--json")
async def show_joining(admin: AdminClient) -> Joining:
    """Show whether joining is open, with its code and the places that are taken."""
    return await admin.get_joining()


async def _send_emergency_command(request: Awaitable[Result]) -> Result:
    """Return the response to a kill switch or a halt. Only the venue's host can make one pending, not `--url`."""
    try:
        return await request
    except ApiError as error:
        if error.code != "unreachable":
            raise
        advice = "NOT KEPT: with --url, nothing is pending. Run the command on the venue's host, without --url"
        raise ApiError(error.code, f"{error.message}\n{advice}") from error


def _check_scope(scope: str, name: str) -> None:
    if scope == "venue" and name:
        raise UsageError(f'NAME: "{name}" is not allowed; the scope venue takes no name')
    if scope != "venue" and not name:
        raise UsageError(f"NAME: missing; name the {scope}")


def _read_table[TableT: Table](model: type[TableT], key: str, table: Mapping[str, object]) -> TableT:
    """Read a command's arguments as the config table `key`. Raise UsageError if they are invalid."""
    try:
        return read_table(model, table)
    except InvalidKeysError as error:
        raise UsageError(f"{key}.{problem.key}: {problem.message}" for problem in error.problems) from error
