"""The HTTP API of a sandbox. It needs no token. Docstrings appear in the OpenAPI document."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated, Any

from msgspec import Meta, Struct, field

from exchange.records.codec import DECODE_ERRORS
from exchange.records.tables import InvalidKeysError, Table, read_table
from exchange.records.trading.entities import Instrument, Name, Session, Symbol
from exchange.records.trading.order_entry import (
    Side,
)
from exchange.runtime.patterns import matching
from exchange.runtime.reasons import reason_of
from gateway.fix.dictionary.tags import Tag
from ordinal.api.admin_messages import Keys
from ordinal.api.errors import ApiError
from ordinal.api.sandbox_paths import PREFIX
from ordinal.api.schemas import Request
from ordinal.config.entity_checks import Entities
from ordinal.history.field_names import FIELD_NAMES
from ordinal.http.routes import ANYONE, Route
from ordinal.sandbox import house
from ordinal.sandbox.orders.amounts import format_amount
from ordinal.sandbox.orders.order import Order
from ordinal.sandbox.orders.state_machine import Stage
from ordinal.sandbox.proxy.faults import Fault
from ordinal.sandbox.proxy.numbers import Numbers
from ordinal.sandbox.proxy.wire_log import LoggedMessage, present_entry, selects
from ordinal.sandbox.rules.requests import Address
from ordinal.sandbox.rules.rules import (
    MAX_RULES_BYTES,
    Action,
    InvalidRulesError,
    Rules,
    Step,
    load_defaults,
    parse_json,
)
from ordinal.sandbox.rules.steps import FIX_ONLY, StepError, explain_fix_only
from ordinal.sandbox.rules.templates import parse_template
from ordinal.sandbox.run_ids import RunIds
from ordinal.sandbox.venue import SandboxVenue
from ordinal.sandbox.wire import decode_text, from_wire_text

_SIDE_NAMES = {f"{side:d}": side.name.lower() for side in Side}
_SeqNum = Annotated[int, Meta(ge=1, le=10**15)]
_Limit = Annotated[int, Meta(ge=1, le=1_000)]


@dataclass(frozen=True, slots=True)
class Context:
    """What a route handler needs: the running venue, the ports by purpose, and the functions that replace the venue.

    `authority` is the certificate that TLS clients must trust, or None without TLS.
    """

    venue: SandboxVenue
    ports: Mapping[str, int]
    reset: Callable[[Entities, Rules | None, bool], Awaitable[SandboxVenue]]
    restart: Callable[[], Awaitable[None]]
    authority: str | None


class Ports(Struct, frozen=True):
    """The sandbox's ports, by purpose: `order_entry`, `drop_copy`, `market_data` and `http`.

    If the FIX ports require TLS, `authority` is the certificate that a client must trust, in PEM.
    `field_names` lists the FIX fields that the message log shows by name.
    """

    ports: Mapping[str, int]
    authority: str | None
    field_names: list[str]


class Done(Struct, frozen=True):
    """What has been done."""

    message: str


class RulesText(Struct, frozen=True):
    """The rules in force, as they were given, and the rules for the messages that match none of them."""

    text: str
    defaults: str


class SandboxOrder(Struct, frozen=True):
    """A client's order. `order_id` is null, and `status` is `received`, until it has had an answer.

    `id` identifies it from the start. `requests` has the ClOrdIDs of its unanswered cancels and replaces.
    """

    id: str
    order_id: str | None
    cl_ord_id: str
    session: str
    symbol: str
    side: str
    quantity: str
    price: str | None
    filled_quantity: str
    status: str
    requests: list[str]


class SandboxOrders(Struct, frozen=True):
    """Open orders, oldest first. `total` counts all that are open."""

    orders: list[SandboxOrder]
    total: int


class SandboxFill(Struct, frozen=True):
    """A fill as it stands now. `id` identifies its order, and `fill` is its number in `bust` and `correct`."""

    id: str
    fill: int
    cl_ord_id: str
    session: str
    symbol: str
    side: str
    quantity: str
    price: str


class SandboxFills(Struct, frozen=True):
    """Fills that are not busted, those of the newest order first. `total` counts all of them."""

    fills: list[SandboxFill]
    total: int


class LoggedMessages(Struct, frozen=True):
    """Entries of the message log, oldest first.

    `omitted` counts the matching entries beyond `limit`. `has_dropped` is set once the log has dropped its oldest ones.
    """

    messages: list[LoggedMessage]
    omitted: int
    has_dropped: bool


class Quotes(Struct, frozen=True):
    """The instruments that have a price."""

    quotes: list[house.Quote]


class PendingFaults(Struct, frozen=True):
    """The faults of a session that have not occurred yet."""

    faults: list[Fault]


class BookOrders(Request, frozen=True):
    """GTC limit orders of the counterparty HOUSE, such as `sell 0.5 BTC/USD 60000`."""

    orders: Annotated[list[str], Meta(max_length=10_000)] = field(default_factory=list)


class Messages(Request, frozen=True):
    """A message such as `35=B|148=Hello`, or lines of a FIX log. The sandbox writes the header and the trailer."""

    message: Annotated[str, Meta(max_length=MAX_RULES_BYTES)]


class Reset(BookOrders, frozen=True):
    """What a sandbox starts with after a reset. By default that is the rules of its first start, and nothing else.

    `instrument` and `session` have tables of a venue's config, for settings that differ from those of a first use.
    With `keep_sessions`, the clients stay connected, with their sequence numbers and subscriptions.
    """

    keep_sessions: bool = False
    rules: str | None = None
    instrument: Annotated[list[Keys], Meta(max_length=1_000)] = field(default_factory=list)
    session: Annotated[list[Keys], Meta(max_length=100)] = field(default_factory=list)


class SequenceNumbers(Request, frozen=True):
    """The MsgSeqNum(34) that the sandbox expects next from a client, and the one that it sends next."""

    next_in: _SeqNum | None = None
    next_out: _SeqNum | None = None


class Deposit(Request, frozen=True):
    """An amount of an asset, such as `{"asset": "USD", "amount": "10000"}`."""

    asset: Symbol
    amount: Annotated[str, matching(r"-?[0-9]{1,19}(\.[0-9]{1,18})?", 'A decimal number in quotes, such as "10.25".')]


class _ByParticipant(Request, frozen=True):
    participant: Name


class _OrderQuery(Request, frozen=True):
    session: str = ""
    limit: Annotated[int, Meta(ge=1, le=10**9)] = 1_000


class _MessageQuery(Request, frozen=True):
    session: str = ""
    search: Annotated[str, Meta(max_length=128)] = ""
    after: int | None = None
    limit: _Limit = 200


class _StepOfOrder(Request, frozen=True):
    id: str
    do: Action


class _BySymbol(Request, frozen=True):
    symbol: str


class _BySession(Request, frozen=True):
    session: Name


async def get_sandbox(context: Context, parameters: Request) -> Ports:
    """Return the sandbox's ports, and what else a client needs to know of it."""
    return Ports(context.ports, context.authority, sorted(FIELD_NAMES.values()))


async def get_rules(context: Context, parameters: Request) -> RulesText:
    """Return the rules in force."""
    return RulesText(context.venue.driver.rules.text, load_defaults())


async def put_rules(context: Context, parameters: Request, body: bytes) -> Done:
    """Replace the rules with the body, which is TOML or JSON. If one is invalid, the old rules stay."""
    context.venue.driver.rules = _read_rules(body.decode(errors="replace"))
    return Done("the rules apply from the next request")


async def list_open_orders(context: Context, parameters: _OrderQuery) -> SandboxOrders:
    """List the clients' open orders, including those that have had no answer."""
    await context.venue.wait_until_idle()
    orders = context.venue.driver.orders.orders.values()
    selected = [order for order in orders if order.is_open and selects(parameters.session, order.entry.session)]
    return SandboxOrders(
        [_present_order(context.venue.proxy.ids, it) for it in selected[: parameters.limit]], len(selected)
    )


async def list_fills(context: Context, parameters: _OrderQuery) -> SandboxFills:
    """List the fills of the clients' orders that can be busted or corrected."""
    await context.venue.wait_until_idle()
    orders = reversed(context.venue.driver.orders.orders.values())
    fills = [
        (order, number)
        for order in orders
        if selects(parameters.session, order.entry.session)
        for number in range(len(order.state.fills), 0, -1)
        if order.state.fills[number - 1].quantity
    ]
    return SandboxFills(
        [_present_fill(context.venue.proxy.ids, *fill) for fill in fills[: parameters.limit]], len(fills)
    )


async def run_step(context: Context, parameters: _StepOfOrder, body: bytes) -> SandboxOrder:
    """Run a step, such as `fill`, `reject` or `cancel`, for an order. Return the order afterwards.

    `id` is the order's `id`, its OrderID(37) or its ClOrdID(11). The optional body is JSON with the step's other keys.
    """
    step = _read_table(Step, _read_json(body) | {"do": parameters.do}, "").to_wire()
    if float(step.after):
        raise ApiError("invalid_request", "after: only a rule's step can wait; omit it")
    await context.venue.wait_until_idle()
    order = _find_order(context.venue, parameters.id)
    try:
        await asyncio.shield(context.venue.driver.run_manual_step(order, step))
    except StepError as error:
        raise ApiError("conflict", f"{step.do} {order.cl_ord_id}: {error}") from error
    return _present_order(context.venue.proxy.ids, order)


async def send_messages(context: Context, parameters: _BySession, body: Messages) -> Done:
    """Send any message to a session. An order-entry client that is away gets it after its next Logon."""
    step = _read_table(Step, {"do": "send", "message": body.message}, "").to_wire()
    if parse_template(step.message or "").refers_to_request:
        raise ApiError(
            "invalid_request", "message: no request supplies its tags; write values, or use orders/ORDER/send"
        )
    _require_fix_client(context.venue, parameters.session, "send")
    await context.venue.wait_until_idle()
    if (session := context.venue.proxy.find_session(parameters.session)) is None:
        raise ApiError(
            "not_found", f"no session {parameters.session}; let it log on, and take its name from the message log"
        )
    count = await asyncio.shield(context.venue.driver.send(Address(session.entry.participant, session.name), step))
    outcome = "sent" if session.is_logged_on else "kept until the next Logon"
    return Done(f"{count} {'message' if count == 1 else 'messages'} {outcome}")


async def list_messages(context: Context, parameters: _MessageQuery) -> LoggedMessages:
    """List the latest entries of the message log or, with `after`, the first ones that have a higher number.

    `search` selects those with a text as it was sent, a field such as `ClOrdID=7`, or a name such as `Logon`.
    """
    log = context.venue.proxy.log
    entries = log.select(parameters.after or 0, parameters.session, parameters.search)
    page = entries[-parameters.limit :] if parameters.after is None else entries[: parameters.limit]
    return LoggedMessages([*map(present_entry, page)], len(entries) - len(page), log.has_dropped)


async def list_faults(context: Context, parameters: _BySession) -> PendingFaults:
    """List the faults of a session that have not occurred yet."""
    return PendingFaults(context.venue.proxy.find_faults(parameters.session).pending)


async def add_fault(context: Context, parameters: _BySession, body: bytes) -> PendingFaults:
    """Schedule a fault for a session, which need not have logged on yet. The body is JSON with the keys of a Fault."""
    fault = _read_table(Fault, _read_json(body), "")
    if fault.fault in FIX_ONLY:
        _require_fix_client(context.venue, parameters.session, f"the fault {fault.fault}")
    context.venue.proxy.find_faults(parameters.session).add(fault)
    return await list_faults(context, parameters)


async def get_numbers(context: Context, parameters: _BySession) -> SequenceNumbers:
    """Return the sequence numbers of a session. Before its first Logon, only those that are set exist."""
    await context.venue.wait_until_idle()
    return SequenceNumbers(*context.venue.proxy.get_numbers(parameters.session))


async def set_numbers(context: Context, parameters: _BySession, body: SequenceNumbers) -> SequenceNumbers:
    """Set either sequence number of a session, without telling its client. The session need not have logged on yet."""
    if body.next_in is None and body.next_out is None:
        raise ApiError("invalid_request", "next_in, next_out: both are missing; allowed: either or both, from 1")
    _require_fix_client(context.venue, parameters.session, "a sequence number")
    await context.venue.wait_until_idle()
    context.venue.proxy.set_numbers(parameters.session, Numbers(body.next_in, body.next_out))
    return SequenceNumbers(*context.venue.proxy.get_numbers(parameters.session))


async def enter_orders(context: Context, parameters: Request, body: BookOrders) -> Done:
    """Enter orders in the real book, where they appear in market data and meet the orders of a `match` step."""
    await house.enter_orders(context.venue, body.orders)
    return Done(f"{len(body.orders)} orders entered")


async def list_quotes(context: Context, parameters: Request) -> Quotes:
    """List the quotes."""
    return Quotes(house.list_quotes(context.venue))


async def set_quote(context: Context, parameters: _BySymbol, body: bytes) -> house.Quote:
    """Set or move a quote, which feeds market data and prices market orders. It replaces HOUSE's other orders there.

    Qualifiers may follow the symbol, as in `ES|167=FUT|200=202703`. The body is JSON with `bid` and `ask`.
    """
    return await house.set_quote(context.venue, parameters.symbol, _read_table(house.QuotePrices, _read_json(body), ""))


async def withdraw_quote(context: Context, parameters: _BySymbol) -> house.Quote:
    """Withdraw a quote, and any other orders of HOUSE in its instrument."""
    return await house.withdraw_quote(context.venue, parameters.symbol)


async def reset(context: Context, parameters: Request, body: Reset) -> Done:
    """Delete the log, and start again. Without `keep_sessions`, all clients are disconnected."""
    sessions = [{"dialect": context.venue.proxy.first_use.dialect, **it} for it in body.session]
    entities = Entities(
        instruments=tuple(_read_table(Instrument, it, f"instrument[{it.get('symbol')}].") for it in body.instrument),
        sessions=tuple(_read_table(Session, it, f"session[{it.get('comp_id')}].") for it in sessions),
    )
    house.check_orders(body.orders)
    venue = await context.reset(entities, None if body.rules is None else _read_rules(body.rules), body.keep_sessions)
    await house.enter_orders(venue, body.orders)
    return Done("the sandbox is reset")


async def restart(context: Context, parameters: Request) -> Done:
    """Stop the venue, and start it again with its orders, fills and rules. All clients must connect again."""
    await context.venue.wait_until_idle()
    await context.restart()
    return Done("the sandbox has restarted")


async def add_deposit(context: Context, parameters: _ByParticipant, body: Deposit) -> Done:
    """Add an amount to a participant's balance in the member API, or take a negative one off."""
    context.venue.valuer.deposit(parameters.participant, body.asset, Decimal(body.amount))
    return Done(f"{body.amount} {body.asset} deposited")


def _require_fix_client(venue: SandboxVenue, name: str, what: str) -> None:
    if venue.members.is_token(name) and venue.proxy.find_session(name) is None:
        raise ApiError("conflict", f"{name} is a member token: {explain_fix_only(what)}")


def _read_rules(text: str) -> Rules:
    try:
        return Rules(text)
    except InvalidRulesError as error:
        raise ApiError("invalid_request", str(error)) from error


def _read_json(body: bytes) -> dict[str, Any]:
    try:
        values = parse_json(body or b"{}")
    except DECODE_ERRORS as error:
        raise ApiError("malformed_json", reason_of(error)) from error
    if not isinstance(values, dict):
        raise ApiError("invalid_request", "the body is not a JSON object")
    return values


def _read_table[TableT: Table](model: type[TableT], values: Keys, prefix: str) -> TableT:
    try:
        return read_table(model, values)
    except InvalidKeysError as error:
        raise ApiError("invalid_request", "\n".join(prefix + line for line in str(error).splitlines())) from error


def _find_order(venue: SandboxVenue, identifier: str) -> Order:
    """Return the order with this ID, OrderID or ClOrdID. If several orders match, open ones take precedence."""
    orders, ids = venue.driver.orders.orders.values(), venue.proxy.ids
    found = [
        it
        for it in orders
        if identifier in (it.key + ids.suffix, _format_order_id(ids, it), from_wire_text(it.cl_ord_id))
    ]
    found = [order for order in found if order.is_open] or found[-1:]
    if not found:
        raise ApiError("not_found", f"no order has the id, OrderID or ClOrdID {identifier[:64]}; list the open orders")
    if len(found) > 1:
        listed = ", ".join(order.key + ids.suffix for order in found[:10])
        raise ApiError("conflict", f"{len(found)} open orders have the ClOrdID {identifier}; use an id: {listed}")
    return found[0]


def _format_order_id(ids: RunIds, order: Order) -> str | None:
    return ids.present(decode_text(order.order_id)) or None


def _present_order(ids: RunIds, order: Order) -> SandboxOrder:
    state = order.state
    if state.is_open:
        status = "received" if state.stage is Stage.RECEIVED else state.status.name.lower()
    else:
        status = "filled" if 0 < state.quantity == state.cum_qty else "ended"
    return SandboxOrder(
        id=order.key + ids.suffix,
        order_id=_format_order_id(ids, order),
        cl_ord_id=from_wire_text(state.cl_ord_id),
        session=order.entry.session,
        symbol=decode_text(state.find(Tag.SYMBOL)),
        side=_SIDE_NAMES.get(state.find(Tag.SIDE).decode("latin-1"), "other"),
        quantity=format_amount(state.quantity).decode(),
        price=None if state.price is None else format_amount(state.price).decode(),
        filled_quantity=format_amount(state.cum_qty).decode(),
        status=status,
        requests=[from_wire_text(change.cl_ord_id) for change in order.changes],
    )


def _present_fill(ids: RunIds, order: Order, number: int) -> SandboxFill:
    shown, fill = _present_order(ids, order), order.state.fills[number - 1]
    quantity, price = format_amount(fill.quantity).decode(), format_amount(fill.price).decode()
    return SandboxFill(shown.id, number, shown.cl_ord_id, shown.session, shown.symbol, shown.side, quantity, price)


ROUTES = (
    Route("GET", PREFIX, get_sandbox, ANYONE),
    Route("GET", f"{PREFIX}/rules", get_rules, ANYONE),
    Route("PUT", f"{PREFIX}/rules", put_rules, ANYONE),
    Route("GET", f"{PREFIX}/orders", list_open_orders, ANYONE),
    Route("POST", f"{PREFIX}/orders/{{id}}/{{do}}", run_step, ANYONE),
    Route("GET", f"{PREFIX}/fills", list_fills, ANYONE),
    Route("GET", f"{PREFIX}/messages", list_messages, ANYONE),
    Route("GET", f"{PREFIX}/sessions/{{session}}/faults", list_faults, ANYONE),
    Route("POST", f"{PREFIX}/sessions/{{session}}/faults", add_fault, ANYONE, table=Fault),
    Route("POST", f"{PREFIX}/sessions/{{session}}/send", send_messages, ANYONE),
    Route("GET", f"{PREFIX}/sessions/{{session}}/numbers", get_numbers, ANYONE),
    Route("PUT", f"{PREFIX}/sessions/{{session}}/numbers", set_numbers, ANYONE),
    Route("POST", f"{PREFIX}/book", enter_orders, ANYONE),
    Route("GET", f"{PREFIX}/quotes", list_quotes, ANYONE),
    Route("PUT", f"{PREFIX}/quotes/{{symbol}}", set_quote, ANYONE, table=house.QuotePrices),
    Route("DELETE", f"{PREFIX}/quotes/{{symbol}}", withdraw_quote, ANYONE),
    Route("POST", f"{PREFIX}/participants/{{participant}}/deposits", add_deposit, ANYONE),
    Route("POST", f"{PREFIX}/reset", reset, ANYONE),
    Route("POST", f"{PREFIX}/restart", restart, ANYONE),
)
