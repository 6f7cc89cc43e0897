"""The JSON endpoints of the console. Docstrings appear in the OpenAPI document."""

from collections.abc import Container
from decimal import Decimal
from typing import NamedTuple, cast

from exchange.hosting.polling import group_rejected_logons, list_statuses, select_statuses
from exchange.record_text import printable, time_text
from exchange.records.trading.entities import TokenRole
from exchange.records.trading.reference_data import PaymentHeld
from exchange.telemetry.status import (
    OVERDUE_MS,
    DecoderHostStatus,
    GatewayStatus,
    RejectedLogon,
    SessionStatus,
    UnreadReports,
    count_rejected_reports,
    select_latest_sessions,
    select_unread,
)
from ordinal.admin.entities.roles import find_result_privilege
from ordinal.api.ledger.responses import OverdrawnAccount, Page
from ordinal.api.public_messages import Settled
from ordinal.api.schemas import Request
from ordinal.client.ledger import LedgerClient
from ordinal.http.child_query import QueryRunner
from ordinal.http.routes import ANYONE, Route
from ordinal.http.search import Search, SearchText
from ordinal.http.settled import select_omitted
from ordinal.monitor.idle_sessions import list_all_sessions
from ordinal.monitor.market_state import list_active_switches, select_markets
from ordinal.monitor.monitor import Monitor
from ordinal.monitor.pipeline import Pipeline
from ordinal.web.console.log_queries import BookQuery, MessagesQuery, OrdersQuery, TraceQuery
from ordinal.web.console.operator_responses import (
    AccountRow,
    InstrumentRow,
    InstrumentRows,
    KillSwitches,
    MessageList,
    OrderList,
    OwnRole,
    PastBook,
    RejectedLogonRow,
    SessionList,
    SessionRow,
    Trace,
    Unready,
)
from ordinal.web.console.query_child import answer_log_query
from ordinal.web.valuation import MonitorLedger, read_member_balances

_ACCOUNTS_PER_PAGE = 25
_ASSETS_PER_ACCOUNT = 12


class _BalancesQuery(Request, frozen=True):
    cursor: str = ""
    search: SearchText = ""
    asset: SearchText = ""
    settled: Settled = "all"


class _AccountQuery(Search, frozen=True, kw_only=True):
    account: str
    settled: Settled = "all"


class _OverdrawnQuery(Request, frozen=True):
    cursor: str = ""


class _UnreadyQuery(Request, frozen=True):
    asset: SearchText


class ConsoleContext(NamedTuple):
    """The context of the console's handlers. `holder` and `role` describe the token of the request."""

    monitor: Monitor
    ledger: MonitorLedger
    queries: QueryRunner
    holder: str = ""
    role: TokenRole = "viewer"


async def get_pipeline(context: ConsoleContext, parameters: Request) -> Pipeline:
    """Return the venue's stages with their rates, lag and health, and its recent events."""
    return context.monitor.pipeline


async def get_role(context: ConsoleContext, parameters: Request) -> OwnRole:
    """Return the token's role, so that the console offers only the commands that it may give."""
    return OwnRole(context.role)


async def list_sessions(context: ConsoleContext, parameters: Search) -> SessionList:
    """List the FIX sessions, rejected Logons and garbled messages. `search` matches a CompID or a participant."""
    gateways = select_statuses(context.monitor.polled, GatewayStatus).values()
    sessions = [record.session for record in context.monitor.entities.sessions.values()]
    best = select_latest_sessions(row for gateway in gateways for row in list_all_sessions(gateway, sessions))
    unread = select_unread(row for gateway in gateways for row in gateway.sessions)
    rejected_reports = count_rejected_reports(row for gateway in gateways for row in gateway.sessions)
    page, total = parameters.select((best[name] for name in sorted(best)), lambda it: (it.name, it.participant))
    return SessionList(
        [_present_session(row, unread.get(row.name), rejected_reports[row.name]) for row in page],
        _present_rejects([logon for gateway in gateways for logon in gateway.rejected_logons]),
        total,
        sum(row.connected for row in best.values()),
        _present_rejects([garbled for gateway in gateways for garbled in gateway.garbled_messages]),
    )


def _present_rejects(rejects: list[RejectedLogon]) -> list[RejectedLogonRow]:
    return [
        RejectedLogonRow(time_text(last.time), count, last.session and printable(last.session), printable(last.reason))
        for last, count in reversed(group_rejected_logons(rejects))
    ]


def _present_session(row: SessionStatus, unread: UnreadReports | None, rejected_reports: int) -> SessionRow:
    gateway = row.gateway if row.connected else None
    return SessionRow(
        name=row.name,
        participant=row.participant,
        purpose=row.purpose,
        gateway=gateway,
        next_in=row.next_in,
        next_out=row.next_out,
        in_flight=row.in_flight,
        disabled=row.disabled,
        unread_ms=None if unread is None else unread.age_ms,
        is_overdue=unread is not None and unread.age_ms > OVERDUE_MS,
        rejected_reports=rejected_reports,
    )


async def list_orders(context: ConsoleContext, parameters: OrdersQuery) -> OrderList:
    """List recently accepted orders."""
    return cast(OrderList, await context.queries.run(context.holder, answer_log_query, parameters))


async def trace_order(context: ConsoleContext, parameters: TraceQuery) -> Trace:
    """List the records that one order caused."""
    return cast(Trace, await context.queries.run(context.holder, answer_log_query, parameters))


async def replay_book(context: ConsoleContext, parameters: BookQuery) -> PastBook:
    """Return an order book as of a time or a log position."""
    return cast(PastBook, await context.queries.run(context.holder, answer_log_query, parameters))


async def list_messages(context: ConsoleContext, parameters: MessagesQuery) -> MessageList:
    """List a session's FIX messages, from the logs of the gateways on this node."""
    return cast(MessageList, await context.queries.run(context.holder, answer_log_query, parameters))


async def list_phases(context: ConsoleContext, parameters: Search) -> InstrumentRows:
    """List the instruments with their trading phases, as the matchers last reported them."""
    markets = select_markets(list_statuses(context.monitor.polled, DecoderHostStatus))
    phases = {partition: market.trading.phases for partition, market in markets.items() if market.trading}
    instruments = (record.instrument for record in context.monitor.entities.instruments.values())
    page, total = parameters.select(instruments, lambda it: (it.symbol, it.name or ""))
    rows = []
    for it in page:
        phase = phases.get(it.partition, {}).get(it.symbol, "unknown")
        closes_at = None if it.closing_time is None else time_text(it.closing_time)
        found = context.monitor.entities.announced.get(it.symbol)
        settles_at = None if found is None or isinstance(found, PaymentHeld) else time_text(found.settles_at)
        privilege = find_result_privilege(context.monitor.entities, it.symbol)
        row = InstrumentRow(
            symbol=it.symbol,
            name=it.name,
            description=it.description,
            partition=it.partition,
            cash_settled=it.cash_settled,
            status=phase.lower(),
            quote=it.quote_asset,
            max_price=it.max_price,
            closes_at=closes_at,
            min_settlement_delay_s=it.min_settlement_delay_s or 0,
            announced_price=None if found is None else found.price,
            settles_at=settles_at,
            settling_role="administrator" if privilege else "market_operator",
        )
        rows.append(row)
    return InstrumentRows(rows, total, context.monitor.entities.instrument_defaults)


async def list_unready(context: ConsoleContext, parameters: _UnreadyQuery) -> Unready:
    """List the participants without a credit check, and those with neither a free balance nor a line in `asset`."""
    members = {name: it.participant for name, it in sorted(context.monitor.entities.participants.items())}

    async def has_cash(ledger: LedgerClient, name: str) -> bool:
        cash = (await read_member_balances(ledger, name)).balances.get(parameters.asset)
        return cash is not None and Decimal(cash.available) > -Decimal(cash.credit_line)

    async def read(ledger: LedgerClient) -> list[str]:
        return [name for name in members if not await has_cash(ledger, name)]

    unchecked = [name for name, it in members.items() if not it.credit_check]
    return Unready(len(members), unchecked, await context.ledger.read(read))


async def list_kill_switches(context: ConsoleContext, parameters: Request) -> KillSwitches:
    """List the kill switches that are active in any partition."""
    hosts = list_statuses(context.monitor.polled, DecoderHostStatus)
    switches = {(switch.scope, switch.name): switch for switch in list_active_switches(hosts)}
    return KillSwitches([switch for _, switch in sorted(switches.items())])


async def list_balances(context: ConsoleContext, parameters: _BalancesQuery) -> Page[AccountRow]:
    """List the ledger's accounts with their first 12 assets. Each is read separately, so a page is not a snapshot."""
    assets = Search(search=parameters.asset, limit=_ASSETS_PER_ACCOUNT)
    omitted = select_omitted(context.monitor.entities, parameters.settled)

    async def read_page(ledger: LedgerClient) -> Page[AccountRow]:
        page = await ledger.list_accounts(parameters.cursor, _ACCOUNTS_PER_PAGE, parameters.search)
        return Page([await _read_account(ledger, account, assets, omitted) for account in page.items], page.next)

    return await context.ledger.read(read_page)


async def list_account_balances(context: ConsoleContext, parameters: _AccountQuery) -> AccountRow:
    """List the balances of one account. `search` matches an asset."""
    omitted = select_omitted(context.monitor.entities, parameters.settled)
    return await context.ledger.read(lambda ledger: _read_account(ledger, parameters.account, parameters, omitted))


async def list_overdrawn(context: ConsoleContext, parameters: _OverdrawnQuery) -> Page[OverdrawnAccount]:
    """List the credit-checked participants that are blocked because they are beyond a line."""
    return await context.ledger.read(lambda ledger: ledger.list_overdrawn(parameters.cursor))


async def _read_account(ledger: LedgerClient, account: str, assets: Search, omitted: Container[str]) -> AccountRow:
    found = await ledger.get_balances(account)
    shown = found.omit_empty(omitted).balances
    page, total = assets.select(shown.items(), lambda it: (it[0],))
    return AccountRow(account, dict(page), found.frozen, total, found.overdrawn, len(found.balances) - len(shown))


PIPELINE_ROUTE = Route("GET", "/api/v1/pipeline", get_pipeline, ANYONE)
CONSOLE_ROUTES = (
    Route("GET", "/api/v1/operator/role", get_role, "viewer"),
    Route("GET", "/api/v1/operator/sessions", list_sessions, "viewer"),
    Route("GET", "/api/v1/operator/orders", list_orders, "viewer"),
    Route("GET", "/api/v1/operator/trace", trace_order, "viewer"),
    Route("GET", "/api/v1/operator/book", replay_book, "viewer"),
    Route("GET", "/api/v1/operator/balances", list_balances, "viewer"),
    Route("GET", "/api/v1/operator/account", list_account_balances, "viewer"),
    Route("GET", "/api/v1/operator/overdrawn", list_overdrawn, "viewer"),
    Route("GET", "/api/v1/operator/messages", list_messages, "viewer"),
    Route("GET", "/api/v1/operator/instruments", list_phases, "viewer"),
    Route("GET", "/api/v1/operator/unready", list_unready, "viewer"),
    Route("GET", "/api/v1/operator/kill-switches", list_kill_switches, "viewer"),
)
