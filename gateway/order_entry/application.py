"""The application on the order-entry port. It publishes the orders of each socket read as one batch per partition."""

from collections.abc import Mapping, Sequence
from weakref import WeakKeyDictionary

import msgspec

from exchange.fairness.allowance import BULK_COST
from exchange.records.codec import encode
from exchange.records.trading.order_entry import (
    HeldRequest,
    MassCancel,
    MassStatusRequest,
    MemberRequest,
    OrderStreamPayload,
)
from exchange.runtime.times import SECOND_NS, DeadlineNs, Instant, LogTimeNs, MonotonicNs
from exchange.streams.api import StreamClient
from exchange.telemetry.histogram import Histogram
from exchange.telemetry.log import logger
from gateway.fix.codec.fields import encode_tags
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.tags import NEW_ORDER_SINGLE, ORDER_MASS_STATUS_REQUEST, ORDER_STATUS_REQUEST, Tag
from gateway.fix.reject_reasons import Reason
from gateway.fix.session.events import LoggedOn, LogonReceived
from gateway.limits import GatewayLimits
from gateway.messages.dictionary.echo import STANDARD_ECHO_TAGS
from gateway.messages.rejects import GatewayRejectReason
from gateway.order_entry.admission import (
    CutOffDetector,
    Delay,
    RoutedRequest,
    StallGate,
    Throttle,
    admit,
    find_resend_age,
)
from gateway.order_entry.cancel_on_disconnect import CancelOnDisconnect
from gateway.order_entry.converter import (
    MASS_REQUEST_TYPES,
    SINGLE_REQUEST_TYPES,
    RequestConverter,
    SessionReject,
    add_echo,
)
from gateway.order_entry.field_parsers import list_default_fields
from gateway.order_entry.order_reports import OrderReports, list_recipients
from gateway.order_entry.order_streams import OrderStreams
from gateway.sessions.acquirer import SessionProfile
from gateway.sessions.context import SessionContext
from gateway.sessions.delivery.backlog_reader import BacklogReader, CommitLevels
from gateway.sessions.delivery.dispatcher import ReportDispatcher
from gateway.sessions.delivery.report_delivery import ReportDelivery
from gateway.sessions.handler import ConnectionEnd, SessionHandler
from gateway.sessions.order_latency import LatencyTracker
from gateway.sessions.owned_session import LONGEST_QUEUE_S, OwnedSession
from gateway.transport.held_input import PauseReason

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
        """Each session's throttle. It outlasts connections, and is dropped when the session is removed."""
        self.holds_requests = False
        """Whether requests are published as held requests, which only a sandbox does.

        The sandbox's proxy then puts each request's original message in XmlData(213).
        """
        self.requests = 0
        """The number of orders and order requests published."""
        self.order_latency = Histogram()
        self._clients = clients
        self._symbol_partitions = symbol_partitions
        self._dispatchers = dispatchers
        self._levels = levels
        self._journal_ends: dict[str, int] = {}
        """The sequenced end of each session's journal at the previous `check_stalls`, to detect progress."""

    def profile(self, session: SessionContext) -> SessionProfile:
        """See Application. A new session starts at the ends of its user streams and its news stream."""
        dispatcher = self._dispatchers[session.user_partition]
        streams = [stream for name in list_recipients(session.entry) for stream in dispatcher.streams(name)]
        types = _STATUS_REQUEST_TYPES if session.entry.read_only else SINGLE_REQUEST_TYPES | MASS_REQUEST_TYPES
        return SessionProfile(types, {stream.name: stream.end for stream in streams})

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
        dispatcher = self._dispatchers[session.user_partition]
        self.handlers[session] = OrderEntryHandler(self, session, owned, orders, dispatcher, self._levels)
        return self.handlers[session]

    def measure_wait_ns(self, now: MonotonicNs) -> int:
        """Return the age of the oldest input that waits because the gateway is busy, or 0."""
        return max((handler.measure_wait_ns(now) for handler in self.handlers.values()), default=0)

    def check_stalls(self, cut_off: CutOffDetector, interval_ms: int, now: Instant) -> None:
        """Notify clients of stalls, and check their input queues. Call this every `interval_ms`.

        If `cut_off` finds that no session journal can be written, disconnect the clients whose output waits for one.
        """
        for handler in list(self.handlers.values()):
            handler.announce_stalls(now)
            handler.check_queue(now)
        sessions = [session.owned for session in self.handlers if session.owned is not None]
        # Find the sessions whose output waits for the journal. Include those that have logged out, because they stay
        # connected until their last output is journalled.
        waiting = [owned for owned in sessions if owned.active and owned.is_awaiting_journal]
        before, self._journal_ends = self._journal_ends, {owned.name: owned.journalled_end for owned in sessions}
        has_progressed = any(end > before.get(name, end) for name, end in self._journal_ends.items())
        if cut_off.check(bool(waiting), has_progressed, interval_ms):
            for owned in waiting:
                log.error("client disconnected because its session's journal cannot be written", session=owned.name)
                owned.connection.abort()


class _Staged(msgspec.Struct, gc=False):
    """The requests from one socket read that go to one partition. `mass_requests` counts the mass requests in them."""

    first: ApplicationMessage
    last: ApplicationMessage
    payloads: list[bytes]
    mass_requests: int = 0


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
        self.cancels_on_logout = session.entry.cancel_on_logout or session.is_of_token
        self._renderer = OrderReports(session, owned, orders, dispatcher.dates)
        reader = BacklogReader(dispatcher, lambda _: dispatcher, session.level, levels)
        self.reports = ReportDelivery(session, owned, reader, self._renderer)
        self._application = application
        self._session = session
        self._owned = owned
        self._dispatcher = dispatcher
        self._throttle: Throttle | None = None
        self._gate = StallGate(dispatcher.stalls)
        self._default_fields: list[tuple[bytes, bytes]] = []
        self._echo_tags = (*STANDARD_ECHO_TAGS, *encode_tags(session.entry.echo_tags))
        in_flight_orders = application.limits.in_flight_orders
        self._latency = self._owned.latency = LatencyTracker(application.order_latency, in_flight_orders)
        self._stale_after_ns = 0

    def on_settings_changed(self) -> None:
        application, session = self._application, self._session
        if not session.entry.throttle:
            application.throttles.pop(session, None)
        elif session not in application.throttles:
            application.throttles[session] = Throttle(application.limits)
        self._throttle = application.throttles.get(session)
        self._default_fields = list_default_fields(session.entry)
        self._stale_after_ns = session.entry.stale_after_s * SECOND_NS
        if self._stale_after_ns and not application.holds_requests:
            self._owned.fix.check_clock_above(self._stale_after_ns // 2)

    async def prepare_logon(self, logon: LogonReceived) -> None:
        await self._application.cancel_on_disconnect.begin(self._session, self.orders, logon.fields, self._dispatcher)

    def on_logon(self, event: LoggedOn, now: Instant) -> None:
        if event.reset:
            self.orders.sequenced.clear()
        self._renderer.is_order_list_due = self._session.entry.orders_at_logon
        self._dispatcher.logged_on(self._session.entry.participant)[self._session.name] = self._session
        self._session.check_in_flight()

    def next_deadline(self) -> DeadlineNs | None:
        return self.orders.mass_requests.next_deadline()

    def on_time(self, now: Instant) -> None:
        self._renderer.send_partial_responses(self.reports, now)

    def on_logout(self, end: ConnectionEnd) -> None:
        del self._application.handlers[self._session]
        self._dispatcher.logged_on(self._session.entry.participant).pop(self._session.name, None)
        self._application.cancel_on_disconnect.end(self.orders, end)

    async def wait_until_durable(self) -> None:
        for writer in self.orders.writers.values():
            await writer.drain()

    # --- requests

    def on_messages(self, messages: Sequence[ApplicationMessage], now: Instant) -> None:
        session, sequenced, defaults = self._session, self.orders.sequenced, self._default_fields
        convert, home = self._application.converter.convert, session.entry.home_partition
        echo_tags, holds_requests = self._echo_tags, self._application.holds_requests
        is_unrestricted = self._throttle is None and not self._gate.is_closed(now.monotonic)
        staged: dict[str, _Staged] = {}
        sending_time, delay_ns, is_plain = b"", 0, is_unrestricted
        for message in messages:
            if sequenced and message.msg_seq_num in sequenced:
                # Skip a resend that a previous owner has already published. Do so before the admission checks, whose
                # result could differ from the first time.
                continue
            # Measure the delay once per distinct SendingTime(52). A sandbox (`holds_requests`) does not measure it,
            # because its client may be stopped in a debugger or have a simulated clock.
            if message.fields[Tag.SENDING_TIME] != sending_time and not holds_requests:
                sending_time = message.fields[Tag.SENDING_TIME]
                delay_ns = self._owned.fix.measure_delay(sending_time, now)
                is_plain = is_unrestricted and not 0 < self._stale_after_ns < delay_ns
            if defaults and message.msg_type == NEW_ORDER_SINGLE:
                for tag, value in defaults:
                    message.fields.setdefault(tag, value)
            outcome: tuple[str | tuple[str, ...], OrderStreamPayload] | SessionReject
            # Convert directly if no admission check can fail. Test with `type`, not `isinstance`, to leave out the
            # subclasses SlowPathRequest and RoutedMessage. Only `admit` handles their extra FIX fields.
            if is_plain and type(message) is ApplicationMessage and message.msg_type in SINGLE_REQUEST_TYPES:
                outcome = convert(home, message)
            else:
                outcome = self._admit(message, delay_ns, now)
            if isinstance(outcome, SessionReject):
                self._owned.reject(message, outcome.reject_reason, outcome.tag, outcome.detail, now)
                continue
            targets, request = outcome
            if not message.fields.keys().isdisjoint(echo_tags):
                request = add_echo(targets if isinstance(targets, str) else targets[0], request, message, echo_tags)
            payload = encode(_hold(request, message) if holds_requests else request)
            partitions = (targets,) if isinstance(targets, str) else targets
            for partition in partitions:
                if (batch := staged.get(partition)) is None:
                    batch = staged[partition] = _Staged(message, message, [])
                batch.last = message
                batch.payloads.append(payload)
                if message.msg_type in MASS_REQUEST_TYPES:
                    batch.mass_requests += 1
        for partition, batch in staged.items():
            self._publish(partition, batch, now)
        # Tell the gate that the input sent up to the last of these messages is processed. That does not hold during a
        # MsgSeqNum gap, because older messages may still be waiting for the gap to be filled.
        if self._gate.delayed_since is not None and not self._owned.fix.has_inbound_gap:
            self._gate.on_input_processed(MonotonicNs(now.monotonic - delay_ns))
        session.check_in_flight()

    def _admit(self, message: ApplicationMessage, delay_ns: int, now: Instant) -> RoutedRequest | SessionReject:
        fix, limits, mass_requests = self._owned.fix, self._application.limits, self.orders.mass_requests
        # Count a resend's age as waiting time. The order may have been queued in the client's engine throughout a
        # stall, and must then be rejected like one that waited in the gateway.
        stalled = self._gate.closed_partitions(now.monotonic, find_resend_age(message))
        held_ns = now.monotonic - (self._owned.connection.held_input.since or now.monotonic)
        delay = Delay(delay_ns, min(delay_ns, held_ns))
        converter, entry, echo_tags = self._application.converter, self._session.entry, self._echo_tags
        outcome, must_log_out = admit(
            converter, entry, self._throttle, message, fix.requested_until, now.monotonic, stalled, echo_tags, delay
        )
        if message.msg_type in MASS_REQUEST_TYPES and not isinstance(outcome, SessionReject):
            _, request = outcome
            assert isinstance(request, MassCancel | MassStatusRequest)
            mass_requests.track(request, now.monotonic)
            self._owned.connection.charge(BULK_COST)
            self._limit_mass_requests()
        if must_log_out:
            reason = GatewayRejectReason.TOO_MANY_BREACHES.format(limits.throttle_breaches)
            self._owned.queue_logout(reason, now, ConnectionEnd.LOST)
        return outcome

    def _publish(self, partition: str, batch: _Staged, now: Instant) -> None:
        session, first, payloads = self._session, batch.first, batch.payloads
        last = batch.last.sequence_index, batch.last.msg_seq_num
        cost = len(payloads) + batch.mass_requests * BULK_COST
        session.on_published(partition, session.entry.participant, last, len(payloads), cost, now.monotonic)
        self._application.requests += len(payloads)
        writer = self.orders.writers[partition]
        writer.stage(payloads, LogTimeNs(self._dispatcher.stalls.receive_time(partition, now.wall)))
        self._owned.on_published(first.sequence_index, first.msg_seq_num, writer)
        self._latency.on_published(partition, (first.sequence_index, first.msg_seq_num), now.monotonic)

    # --- stalled partitions

    def on_input_delayed(self, since: MonotonicNs) -> None:
        self._gate.on_input_delayed(since)

    def measure_wait_ns(self, now: MonotonicNs) -> int:
        """Estimate how long the session's next message has waited because the gateway is busy.

        Return 0 if no input waits, or if the input is paused for another reason.
        """
        connection = self._owned.connection
        return now - (self._gate.delayed_since or now) if connection.is_waiting_for_turn else 0

    def check_queue(self, now: Instant) -> None:
        """Pause or resume the input as needed, and log the client out if its input has been queued for too long.

        The Logout has two conditions. Input has waited for more than LONGEST_QUEUE_S, and so much is queued that the
        socket is no longer read. The gateway then cannot see whether the client has died.
        """
        owned, waited_ns = self._owned, now.monotonic - (self._gate.delayed_since or now.monotonic)
        if not owned.active or not owned.fix.established:
            return
        self._session.check_in_flight()  # check again, because a stall can change the intake's `session_limit`
        if owned.connection.held_input.is_paused:
            self._limit_mass_requests()
        if owned.connection.is_socket_paused and waited_ns > LONGEST_QUEUE_S * SECOND_NS:
            self._session.log_out(GatewayRejectReason.QUEUE_TOO_LONG.format(LONGEST_QUEUE_S), ConnectionEnd.LOST)

    def _limit_mass_requests(self) -> None:
        """Pause the input while too many mass requests are open and the client is behind with its reports.

        Each open request uses memory until its response is sent.
        """
        connection, limit = self._owned.connection, self._application.limits.in_flight_orders
        if self.orders.mass_requests.count_open() >= limit and self.reports.is_catching_up():
            connection.pause_processing(PauseReason.MASS_REQUESTS)
        else:
            connection.resume_processing(PauseReason.MASS_REQUESTS)

    def announce_stalls(self, now: Instant) -> None:
        """Announce partitions that have stalled or recovered. Call this at each check for stalls."""
        owned = self._owned
        if not owned.active or not owned.fix.established:
            return
        if owned.connection.held_input.since is not None:
            self._gate.on_input_delayed(owned.connection.held_input.since)
        if news := self._gate.check(owned.is_input_delayed, now.monotonic):
            for message in news:
                owned.fix.send_transient(*message, now)
            owned.flush()


def _hold(request: OrderStreamPayload, message: ApplicationMessage) -> HeldRequest:
    assert isinstance(request, MemberRequest)
    return HeldRequest(request, message.fields.get(Tag.XML_DATA, b""))
