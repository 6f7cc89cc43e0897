"""The application on the order-entry port. Orders are published once per read, not once per message."""

from collections.abc import Mapping, Sequence
from weakref import WeakKeyDictionary

from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.trading.order_entry import (
    HeldRequest,
    MassCancel,
    MassStatusRequest,
    MemberRequest,
    OrderStreamPayload,
)
from ordinal.exchange.streams.api import StreamClient
from ordinal.exchange.telemetry.histogram import Histogram
from ordinal.exchange.telemetry.log import logger
from ordinal.gateway.fix.codec.fields import encode_tags, parse_timestamp
from ordinal.gateway.fix.codec.messages import ApplicationMessage
from ordinal.gateway.fix.dictionary.tags import NEW_ORDER_SINGLE, ORDER_MASS_STATUS_REQUEST, ORDER_STATUS_REQUEST, Tag
from ordinal.gateway.fix.reject_reasons import Reason
from ordinal.gateway.fix.session.events import LoggedOn, LogonReceived
from ordinal.gateway.limits import GatewayLimits
from ordinal.gateway.messages.dictionary.echo import STANDARD_ECHO_TAGS
from ordinal.gateway.messages.rejects import GatewayRejectReason
from ordinal.gateway.order_entry.admission import RoutedRequest, StallGate, Throttle, admit
from ordinal.gateway.order_entry.cancel_on_disconnect import CancelOnDisconnect
from ordinal.gateway.order_entry.converter import (
    MASS_REQUEST_TYPES,
    SINGLE_REQUEST_TYPES,
    RequestConverter,
    SessionReject,
    add_echo,
)
from ordinal.gateway.order_entry.field_parsers import list_default_fields
from ordinal.gateway.order_entry.order_reports import OrderReports, list_recipients
from ordinal.gateway.order_entry.order_streams import OrderStreams
from ordinal.gateway.sessions.acquirer import SessionProfile
from ordinal.gateway.sessions.context import SessionContext
from ordinal.gateway.sessions.delivery.dispatcher import ReportDispatcher
from ordinal.gateway.sessions.delivery.feed_reader import CommitLevels, FeedReader
from ordinal.gateway.sessions.delivery.report_delivery import ReportDelivery
from ordinal.gateway.sessions.handler import ConnectionEnd, SessionHandler
from ordinal.gateway.sessions.order_latency import LatencyTracker
from ordinal.gateway.sessions.owned_session import OwnedSession
from ordinal.gateway.transport.allowance import BULK_COST
from ordinal.runtime.times import DeadlineNs, Instant, LogTimeNs, MonotonicNs

log = logger()

_STATUS_REQUEST_TYPES = frozenset((ORDER_STATUS_REQUEST, ORDER_MASS_STATUS_REQUEST))


class OrderEntryApplication:
    """Order entry for one gateway. `clients` is keyed by partition and `dispatchers` by user partition."""

    def __init__(
        self,
        gateway: str,
        clients: Mapping[str, StreamClient],
        symbol_partitions: tuple[str, ...],
        dispatchers: Mapping[str, ReportDispatcher],
        converter: RequestConverter,
        levels: CommitLevels,
        limits: GatewayLimits,
    ) -> None:
        self.converter = converter
        self.limits = limits
        self.cancel_on_disconnect = CancelOnDisconnect(gateway, clients)
        self.handlers: dict[SessionContext, OrderEntryHandler] = {}
        self.throttles: WeakKeyDictionary[SessionContext, Throttle] = WeakKeyDictionary()
        """A throttle outlasts connections, and ends when its session is removed."""
        self.holds_requests = False
        """Only a sandbox sets this. Its proxy puts each request's original message in XmlData(213)."""
        self.requests = 0
        """The number of orders and order requests published."""
        self.order_latency = Histogram()
        self._clients = clients
        self._symbol_partitions = symbol_partitions
        self._dispatchers = dispatchers
        self._levels = levels

    def profile(self, session: SessionContext) -> SessionProfile:
        """See Application. A new session starts at the ends of its user streams and its news stream."""
        dispatcher = self._dispatchers[session.user_partition]
        feeds = [feed for name in list_recipients(session.entry) for feed in dispatcher.feeds(name)]
        types = _STATUS_REQUEST_TYPES if session.entry.read_only else SINGLE_REQUEST_TYPES | MASS_REQUEST_TYPES
        return SessionProfile(types, {feed.name: feed.end for feed in feeds})

    def validate_logon(self, session: SessionContext, now: Instant) -> Reason | None:
        """Reject a session that is banned for throttle breaches."""
        throttle = self.throttles.get(session) if session.entry.throttle else None
        if throttle is not None and (left_s := throttle.ban_left_s(now.monotonic)):
            return GatewayRejectReason.BANNED_FOR_BREACHES.format(left_s)
        return None

    async def open_session(self, session: SessionContext, owned: OwnedSession) -> SessionHandler:
        """See Application."""
        orders = OrderStreams(session.entry, owned, self._clients, self.limits.mass_timeout_s)
        await orders.claim(self._symbol_partitions)
        await orders.recover()
        if not session.entry.throttle:
            self.throttles.pop(session, None)
        elif session not in self.throttles:
            self.throttles[session] = Throttle(self.limits)
        dispatcher = self._dispatchers[session.user_partition]
        self.handlers[session] = OrderEntryHandler(self, session, owned, orders, dispatcher, self._levels)
        return self.handlers[session]

    def check_stalls(self, timeout_ms: int, election_ms: int, now: Instant) -> None:
        """Notify clients of stalls, and disconnect those that are blocked. Call this every STALL_CHECK_MS."""
        for handler in list(self.handlers.values()):
            handler.check_stalls(timeout_ms, election_ms, now)


class OrderEntryHandler(SessionHandler):
    """Admits one session's requests and publishes them to its order streams."""

    reports: ReportDelivery

    def __init__(
        self,
        application: OrderEntryApplication,
        session: SessionContext,
        owned: OwnedSession,
        orders: OrderStreams,
        dispatcher: ReportDispatcher,
        levels: CommitLevels,
    ) -> None:
        self.orders = orders
        self._renderer = OrderReports(session, owned, orders, dispatcher.dates)
        reader = FeedReader(dispatcher, lambda _: dispatcher, session.level, levels)
        self.reports = ReportDelivery(session, owned, reader, self._renderer)
        self._application = application
        self._session = session
        self._owned = owned
        self._dispatcher = dispatcher
        self._throttle = application.throttles.get(session)
        self._gate = StallGate(dispatcher.stalls)
        self._default_fields: list[tuple[bytes, bytes]] = []
        self._echo_tags = (*STANDARD_ECHO_TAGS, *encode_tags(session.entry.echo_tags))
        self._latency = self._owned.latency = LatencyTracker(application.order_latency, session.max_in_flight)

    async def prepare_logon(self, logon: LogonReceived) -> None:
        await self._application.cancel_on_disconnect.begin(self._session, self.orders, logon.fields, self._dispatcher)

    def on_logon(self, event: LoggedOn, now: Instant) -> None:
        if event.reset:
            self.orders.sequenced.clear()
        self._renderer.is_order_list_due = self._session.entry.orders_at_logon
        self._default_fields = list_default_fields(self._session.entry)
        self._session.check_in_flight()

    def next_deadline(self) -> DeadlineNs | None:
        return self.orders.mass_requests.next_deadline()

    def on_time(self, now: Instant) -> None:
        self._renderer.send_partial_responses(self.reports, now)

    def on_logout(self, end: ConnectionEnd) -> None:
        del self._application.handlers[self._session]
        self._application.cancel_on_disconnect.end(self.orders, end)

    async def wait_settled(self) -> None:
        for writer in self.orders.writers.values():
            await writer.drain()

    # --- requests

    def on_messages(self, messages: Sequence[ApplicationMessage], now: Instant) -> None:
        session, sequenced, defaults = self._session, self.orders.sequenced, self._default_fields
        convert, home = self._application.converter.convert, session.entry.home_partition
        echo_tags, holds_requests = self._echo_tags, self._application.holds_requests
        is_stalled = self._gate.is_closed(now.monotonic)
        is_unrestricted = self._throttle is None and not is_stalled
        staged: dict[str, tuple[ApplicationMessage, list[bytes]]] = {}
        for message in messages:
            if sequenced and message.msg_seq_num in sequenced:
                continue  # deduplicate before admission, which might now give a different result
            if defaults and message.msg_type == NEW_ORDER_SINGLE:
                for tag, value in defaults:
                    message.fields.setdefault(tag, value)
            outcome: tuple[str | tuple[str, ...], OrderStreamPayload] | SessionReject
            # The exact type excludes SlowPathRequest, whose extra fields only `admit` handles.
            if is_unrestricted and type(message) is ApplicationMessage and message.msg_type in SINGLE_REQUEST_TYPES:
                outcome = convert(home, message)
            else:
                outcome = self._admit(message, now)
            if isinstance(outcome, SessionReject):
                self._owned.reject(message, outcome.reject_reason, outcome.tag, outcome.detail, now)
                continue
            targets, request = outcome
            if not message.fields.keys().isdisjoint(echo_tags):
                request = add_echo(targets if isinstance(targets, str) else targets[0], request, message, echo_tags)
            payload = encode(_hold(request, message) if holds_requests else request)
            partitions = (targets,) if isinstance(targets, str) else targets
            for partition in partitions:
                if partition in staged:
                    staged[partition][1].append(payload)
                else:
                    staged[partition] = message, [payload]
        for partition, (first, payloads) in staged.items():
            self._publish(partition, first, payloads, now)
        if not is_stalled:  # the queue of a stalled partition must not slow the orders for the others
            session.charge_if_queued(len(messages))
        session.check_in_flight()

    def _admit(self, message: ApplicationMessage, now: Instant) -> RoutedRequest | SessionReject:
        fix, limits, mass_requests = self._owned.fix, self._application.limits, self.orders.mass_requests
        fields, age = message.fields, None
        if fields.get(Tag.POSS_DUP_FLAG) == b"Y":  # it may have waited in the client's engine during a stall
            age = parse_timestamp(fields[Tag.SENDING_TIME]) - parse_timestamp(fields[Tag.ORIG_SENDING_TIME])
        stalled = self._gate.closed_partitions(now.monotonic, age)
        converter, entry = self._application.converter, self._session.entry
        outcome, must_log_out = admit(
            converter, entry, self._throttle, message, fix.requested_until, now.monotonic, stalled, self._echo_tags
        )
        if message.msg_type in MASS_REQUEST_TYPES and not isinstance(outcome, SessionReject):
            _, request = outcome
            assert isinstance(request, MassCancel | MassStatusRequest)
            mass_requests.track(request, now.monotonic)
            self._owned.connection.charge(BULK_COST)
        if must_log_out:
            self._owned.end = ConnectionEnd.LOST
            fix.logout(GatewayRejectReason.TOO_MANY_BREACHES.format(limits.throttle_breaches), now)
        return outcome

    def _publish(self, partition: str, first: ApplicationMessage, payloads: list[bytes], now: Instant) -> None:
        self._session.in_flight += len(payloads)
        self._application.requests += len(payloads)
        writer = self.orders.writers[partition]
        writer.stage(payloads, LogTimeNs(self._dispatcher.stalls.receive_time(partition, now.wall)))
        self._owned.on_published(first.sequence_index, first.msg_seq_num, writer)
        self._latency.on_published(partition, (first.sequence_index, first.msg_seq_num), now.monotonic)

    # --- stalled partitions

    def on_input_delayed(self, since: MonotonicNs) -> None:
        self._gate.on_input_delayed(since)

    def check_stalls(self, timeout_ms: int, election_ms: int, now: Instant) -> None:
        """Announce partitions that have stalled or recovered, and disconnect the client if the connection is blocked.

        A connection is blocked if its journal cannot be written, so that no News can be sent, or if it has reached
        `in_flight_orders`, so that unread orders would appear new after the stall and trade. A connection that is still
        being read has no unread orders, so it may wait `election_ms` for its journal.
        """
        owned = self._owned
        if not owned.active or not owned.fix.established:
            return
        if news := self._gate.check(owned.is_input_delayed, now.monotonic):
            for message in news:
                owned.fix.send_transient(*message, now)
            owned.flush()
        blocked_on = None
        if self._session.is_waiting_for_responses:
            blocked_on = "in_flight_orders", self._session.in_flight
        elif owned.awaited_journal_position is not None:
            blocked_on = "session journal", owned.awaited_journal_position
        allowed_ms = 0 if owned.connection.is_paused else election_ms
        has_timed_out = self._gate.check_blocked(blocked_on, timeout_ms, allowed_ms)
        if has_timed_out and blocked_on is not None:
            log.error("client disconnected because the venue is stalled", session=owned.name, blocked_on=blocked_on[0])
            owned.connection.abort()


def _hold(request: OrderStreamPayload, message: ApplicationMessage) -> HeldRequest:
    assert isinstance(request, MemberRequest)
    return HeldRequest(request, message.fields.get(Tag.XML_DATA, b""))
