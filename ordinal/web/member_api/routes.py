"""The REST routes of the member API. Docstrings appear in the OpenAPI document."""

from collections.abc import Callable
from functools import partial
from itertools import chain
from typing import Annotated, Literal, NamedTuple

from msgspec import Meta
from msgspec.structs import asdict

from exchange.records.trading.entities import Token
from exchange.runtime.fair_queue import PacedQueue
from ordinal.api.admin_messages import Valuation
from ordinal.api.ledger.responses import Balances, Booked
from ordinal.api.member_messages import (
    REMEDIES,
    Amendment,
    CanceledOrders,
    Cursor,
    DemoToken,
    DemoTokens,
    Fills,
    Identifier,
    MemberState,
    NewOrder,
    Order,
    Orders,
    Statement,
    SymbolText,
)
from ordinal.api.public_messages import Settled, Side
from ordinal.api.schemas import Request
from ordinal.http.routes import ANYONE, Route, encode_slice
from ordinal.http.tokens import DEMO, DEMO_MEMBERS, Tokens, hash_token, name_holder
from ordinal.web.member_api.booking import is_booked
from ordinal.web.member_api.fills import read_fills
from ordinal.web.member_api.members import present_member
from ordinal.web.member_api.order_desk import OrderDesk
from ordinal.web.member_api.presenter import OrderState, present_order
from ordinal.web.member_api.reports import BATCH_RECORDS, format_cursor
from ordinal.web.member_api.statement import StatementQuery, StatementReader
from ordinal.web.valuation import Valuer

READ_COST = 20
"""The cost of a request for a list, in requests, for the token's rate limit."""
_BALANCES_COST = 5
"""The cost of a request for balances or positions. It is lower, because a bot may read them before each order."""
_ENTRIES_PER_REQUEST = 2
"""The number of statement entries that cost as much as one request."""


class Context(NamedTuple):
    """The context of one request of a member token. `charge` adds a cost, in requests, to the token's rate limit."""

    token: Token
    desk: OrderDesk
    valuer: Valuer
    statements: StatementReader
    charge: Callable[[int], None]
    turns: PacedQueue
    """The queue that paces long work, such as encoding a long list in slices."""

    @property
    def holder(self) -> str:
        """The name of the token holder, under which the request waits in shared queues."""
        return name_holder(self.token)

    async def read_balances(self) -> Booked:
        """Return the participant's balances, once the ledger has booked all the trades that were reported."""
        # Wait only for the trades reported so far. Otherwise a member that trades all the time would get no answer.
        reported = {partition: stream.trades for partition, stream in self.desk.reports.streams.items()}
        return await self.valuer.read_balances(present_member(self.token).participant, partial(is_booked, reported))


class _ById(Request, frozen=True):
    order_id: Identifier


class _OrdersQuery(Request, frozen=True):
    symbol: SymbolText | None = None
    status: Annotated[Literal["open", "all"], Meta(description="`all` adds the recently ended orders.")] = "open"
    client_order_id: Identifier | None = None


class _CancelQuery(Request, frozen=True):
    symbol: SymbolText | None = None
    side: Side | None = None


class _BalancesQuery(Request, frozen=True):
    settled: Settled = "all"


class _FillsQuery(Request, frozen=True):
    symbol: SymbolText | None = None
    limit: Annotated[int, Meta(ge=1, le=1_000, description="The largest number of fills.")] = 100
    cursor: Cursor | None = None


async def get_member(context: Context, parameters: Request) -> MemberState:
    """Return the token's participant, whether the token may trade, and the current cursor of the event stream."""
    member = present_member(context.token)
    display_name = context.valuer.find_display_name(member.participant)
    cursor, loss = format_cursor(context.desk.reports.ends), context.desk.reports.reader.latest_loss
    return MemberState(**asdict(member), cursor=cursor, display_name=display_name, data_loss=loss)


async def enter_order(context: Context, parameters: Request, body: NewOrder) -> Order:
    """Enter an order, and return its state after any immediate fills.

    A retry with the same `client_order_id` and terms enters no second order. It returns the first one, or its reject.
    """
    return await context.desk.enter(body)


async def list_own_orders(context: Context, parameters: _OrdersQuery) -> Orders:
    """List the participant's open orders, including those of its FIX sessions.

    With `client_order_id`, list the order that has or had that ID, whatever its status, for as long as the venue
    remembers it. `incomplete` is set if older orders may be missing.
    """
    desk, orders = context.desk, list[Order]()
    await desk.complete_list()
    cursor = format_cursor(desk.reports.ends)

    def present(partition: str, records: list[OrderState]) -> list[Order]:
        presented = (present_order(partition, record) for record in records)
        return encode_slice([it for it in presented if parameters.symbol in (None, it.symbol)])

    found: list[tuple[str, list[OrderState]]]
    lookup = None
    if parameters.client_order_id is not None:
        lookup = await desk.look_up(parameters.client_order_id)
        found = [(it.partition, [it.record]) for it in lookup.orders]
    else:
        found = [
            (partition, [*stream.open.values(), *(stream.list_ended() if parameters.status == "all" else ())])
            for partition, stream in desk.reports.streams.items()
        ]
    for partition, records in found:
        slices = await context.turns.map_slices(context.holder, partial(present, partition), records, BATCH_RECORDS)
        orders += chain.from_iterable(slices)
    if lookup is not None:
        return Orders(orders, cursor, incomplete=lookup.is_incomplete and not orders, id_used=lookup.is_used)
    has_all = parameters.status == "open" or all(stream.has_all_orders for stream in desk.reports.streams.values())
    return Orders(orders, cursor, incomplete=not has_all)


async def get_order(context: Context, parameters: _ById) -> Order:
    """Return one of the participant's orders."""
    return present_order(*await context.desk.find(parameters.order_id))


async def replace_order(context: Context, parameters: _ById, body: Amendment) -> Order:
    """Change an order's quantity, prices or instructions."""
    return await context.desk.replace(parameters.order_id, body)


async def cancel_own_order(context: Context, parameters: _ById) -> Order:
    """Cancel an order. This also succeeds if it has been canceled already."""
    return await context.desk.cancel(parameters.order_id)


async def cancel_own_orders(context: Context, parameters: _CancelQuery) -> CanceledOrders:
    """Cancel the participant's open orders, including those of its FIX sessions."""
    return CanceledOrders(await context.desk.cancel_all(parameters.symbol, parameters.side))


async def list_fills(context: Context, parameters: _FillsQuery) -> Fills:
    """List the participant's fills, corrections and busts, newest first."""
    reports = context.desk.reports
    ends = reports.ends if parameters.cursor is None else reports.parse_cursor(parameters.cursor)
    take_turn = partial(context.turns.take_turn, context.holder)
    return await read_fills(reports, ends, parameters.symbol, parameters.limit, context.charge, take_turn)


async def get_own_balances(context: Context, parameters: _BalancesQuery) -> Balances:
    """Return the participant's balances. They include every fill that was reported before this request."""
    return (await context.read_balances()).balances.omit_empty(context.valuer.select_omitted(parameters.settled))


async def get_own_positions(context: Context, parameters: _BalancesQuery) -> Valuation:
    """Return the participant's positions at the current marks, with its equity and PnL.

    They include every fill that was reported before this request.
    """
    return context.valuer.value(await context.read_balances(), parameters.settled)


async def get_own_statement(context: Context, parameters: StatementQuery) -> Statement:
    """List the changes of the participant's balances in a range of trading days, newest first, between two balances."""
    participant = present_member(context.token).participant
    # A statement has its own, longer timeout. It may need a replay of the log, which runs at a low priority.
    context.desk.stop_timeout()
    statement = await context.statements.read(participant, parameters, context.read_balances)
    context.charge(len(statement.entries) // _ENTRIES_PER_REQUEST)
    return statement


async def list_demo_tokens(tokens: Tokens, parameters: Request) -> DemoTokens:
    """List the venue's tokens that have one of the demo's published secrets."""
    found = ((secret, tokens.get(hash_token(secret))) for secret in DEMO_MEMBERS)
    members = [DemoToken(secret, token.participant) for secret, token in found if token and token.participant]
    return DemoTokens(members, DEMO if hash_token(DEMO) in tokens else None)


MEMBER_ROUTES = (
    Route("GET", "/api/v1/member", get_member, "viewer", scoped=True),
    # In safe mode the matcher rejects an order or a replace, and records that as it does for FIX.
    Route("POST", "/api/v1/orders", enter_order, "trader", scoped=True, remedies=REMEDIES, in_safe_mode=True),
    Route("GET", "/api/v1/orders", list_own_orders, "viewer", scoped=True),
    Route("DELETE", "/api/v1/orders", cancel_own_orders, "trader", scoped=True, in_safe_mode=True),
    Route("GET", "/api/v1/orders/{order_id}", get_order, "viewer", scoped=True),
    Route(
        "PATCH", "/api/v1/orders/{order_id}", replace_order, "trader", scoped=True, remedies=REMEDIES, in_safe_mode=True
    ),
    Route("DELETE", "/api/v1/orders/{order_id}", cancel_own_order, "trader", scoped=True, in_safe_mode=True),
    Route("GET", "/api/v1/fills", list_fills, "viewer", scoped=True),
    Route("GET", "/api/v1/balances", get_own_balances, "viewer", scoped=True),
    Route("GET", "/api/v1/positions", get_own_positions, "viewer", scoped=True),
    Route("GET", "/api/v1/statement", get_own_statement, "viewer", scoped=True),
)
DEMO_TOKENS_ROUTE = Route("GET", "/api/v1/demo-tokens", list_demo_tokens, ANYONE)

COSTS = {
    list_own_orders: READ_COST,
    list_fills: READ_COST,
    get_own_statement: READ_COST,
    get_own_balances: _BALANCES_COST,
    get_own_positions: _BALANCES_COST,
}
"""The cost of each handler for the rate limit, in requests. Any other handler costs 1."""
