"""The application on a sandbox's order-entry port, which also serves market data."""

from collections.abc import Sequence
from itertools import groupby

from exchange.records.platform.session_journal import ReportRun
from exchange.runtime.times import DeadlineNs, Instant, MonotonicNs
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.reject_reasons import Reason
from gateway.fix.session.events import LoggedOn, LogonReceived
from gateway.market_data.requests import REQUEST_ID_TAGS
from gateway.sessions.acquirer import SessionProfile
from gateway.sessions.context import SessionContext
from gateway.sessions.handler import ConnectionEnd, SessionHandler
from gateway.sessions.owned_session import OwnedSession
from gateway.sessions.ports.registry import Application
from gateway.sessions.replayer import ReportSource


class CombinedApplication:
    """Combines the order-entry and market data applications for each session. See Application for the methods."""

    def __init__(self, orders: Application, market_data: Application) -> None:
        self._orders = orders
        self._market_data = market_data

    def profile(self, session: SessionContext) -> SessionProfile:
        profile = self._orders.profile(session)
        return profile._replace(accepted_types=profile.accepted_types.union(REQUEST_ID_TAGS))

    def validate_logon(self, session: SessionContext, now: Instant) -> Reason | None:
        return self._orders.validate_logon(session, now)

    async def open_session(self, session: SessionContext, owned: OwnedSession) -> SessionHandler:
        session.intake = None  # no limit on requests in flight: a rule may never answer them
        orders = await self._orders.open_session(session, owned)
        return _CombinedHandler(orders, await self._market_data.open_session(session, owned))


class _CombinedHandler(SessionHandler):
    """Passes each callback to the handlers that use it."""

    def __init__(self, orders: SessionHandler, market_data: SessionHandler) -> None:
        assert orders.reports is not None and market_data.reports is not None
        self.reports = _CombinedBacklog(orders.reports, market_data.reports)
        self._orders = orders
        self._market_data = market_data

    async def prepare_logon(self, logon: LogonReceived) -> None:
        await self._orders.prepare_logon(logon)

    def on_settings_changed(self) -> None:
        self._orders.on_settings_changed()

    def on_input_delayed(self, since: MonotonicNs) -> None:
        self._orders.on_input_delayed(since)

    def on_logon(self, event: LoggedOn, now: Instant) -> None:
        self._orders.on_logon(event, now)
        self._market_data.on_logon(event, now)

    def on_messages(self, messages: Sequence[ApplicationMessage], now: Instant) -> None:
        for is_market_data, group in groupby(messages, lambda message: message.msg_type in REQUEST_ID_TAGS):
            (self._market_data if is_market_data else self._orders).on_messages(list(group), now)

    def on_resend_request(self) -> None:
        self._market_data.on_resend_request()

    def next_deadline(self) -> DeadlineNs | None:
        return self._orders.next_deadline()

    def on_time(self, now: Instant) -> None:
        self._orders.on_time(now)

    def on_logout(self, end: ConnectionEnd) -> None:
        self._orders.on_logout(end)
        self._market_data.on_logout(end)

    async def wait_until_durable(self) -> None:
        await self._orders.wait_until_durable()


class _CombinedBacklog:
    """The ReportSource for both handlers. Execution reports go out before pending snapshots, which are not resent."""

    def __init__(self, reports: ReportSource, snapshots: ReportSource) -> None:
        self._reports = reports
        self._snapshots = snapshots

    def has_backlog(self) -> bool:
        return self._reports.has_backlog()

    def has_requeued(self) -> bool:
        return self._reports.has_requeued()

    async def send_backlog(self) -> bool:
        return await self._reports.send_backlog() or await self._snapshots.send_backlog()

    async def go_live(self) -> bool:
        return await self._reports.go_live()

    def suspend(self) -> None:
        self._reports.suspend()

    async def render_resend(self, run: ReportRun, position: int, dialect: str) -> Message | None:
        return await self._reports.render_resend(run, position, dialect)
