"""The application on the drop-copy port, and the requests that its sessions may send."""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from msgspec import structs

from exchange.fairness.allowance import BULK_COST
from exchange.records.codec import encode
from exchange.records.trading.entities import Session
from exchange.records.trading.order_entry import (
    MassRequest,
    MassStatusRequest,
    StatusRequest,
    decode_order_stream,
    order_stream,
    unwrap,
)
from exchange.reference.drop_copy_scope import ScopeHistory
from exchange.runtime.times import SECOND_NS, DeadlineNs, Instant, LogTimeNs
from exchange.streams.api import ClaimRejectedError, ExclusivePublication, LogError, StreamClient
from gateway.clock import instant
from gateway.drop_copy.encoder import (
    DROP_COPY_REQUEST_TYPES,
    build_business_reject,
    resolve_participant,
    restrict_to_scope,
)
from gateway.drop_copy.feed_state import DropCopyFeedState
from gateway.drop_copy.renderer import DropCopyRenderer
from gateway.drop_copy.trade_replay import Amendments
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.tags import (
    APPLICATION_MESSAGE_REQUEST,
    APPLICATION_MSG_TYPES,
    BUSINESS_MESSAGE_REJECT,
    ORDER_MASS_STATUS_REQUEST,
    TRADE_CAPTURE_REPORT_REQUEST,
    Tag,
    Version,
)
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.events import LoggedOn
from gateway.messages.dictionary.wire_format import Dialect
from gateway.messages.rejects import GatewayRejectReason
from gateway.order_entry.converter import IDENTIFIER_BYTES, RequestConverter, SessionReject
from gateway.sessions.acquirer import SessionProfile
from gateway.sessions.context import SessionContext
from gateway.sessions.delivery.backlog_reader import BacklogReader, CommitLevels
from gateway.sessions.delivery.dispatcher import ReportDispatcher
from gateway.sessions.delivery.report_delivery import ReportDelivery
from gateway.sessions.handler import ConnectionEnd, SessionHandler
from gateway.sessions.journal_reader import read_records
from gateway.sessions.owned_session import OwnedSession
from gateway.transport.held_input import PauseReason

RECEIVED_TYPES = APPLICATION_MSG_TYPES[Version.FIX_4_4] - {BUSINESS_MESSAGE_REJECT}
"""The MsgTypes that the FIX session passes to a drop copy's handler.

Most are not supported. They are passed on so that they get a specific reject, NOT_ON_A_DROP_COPY.
"""

ACK_INTERVAL_S = 20
"""The longest time from sending a report to asking the drop copy's client to acknowledge it.

If the session's HeartBtInt(108) is shorter, that is the limit instead.
"""

_REQUEST_IDS = {TRADE_CAPTURE_REPORT_REQUEST: Tag.TRADE_REQUEST_ID, APPLICATION_MESSAGE_REQUEST: Tag.APPL_REQ_ID}
"""The request ID tag of each replay request type. Responses echo the ID."""


class _StatusRequest(NamedTuple):
    """A status request for a participant's orders, to publish to each symbol partition in `targets`.

    `key` is its sequence index and MsgSeqNum. `cost` is the number of orders that it counts as in the intake.
    """

    key: tuple[int, int]
    targets: tuple[str, ...]
    participant: str
    payload: bytes
    cost: int


class DropCopyApplication:
    """Drop copy for one gateway. `clients` is keyed by partition and `dispatchers` by user partition.

    `scopes_of` returns a session's scopes. `dispatcher_of` returns the reader of a participant's user partition.
    """

    def __init__(
        self,
        clients: Mapping[str, StreamClient],
        dispatchers: Mapping[str, ReportDispatcher],
        converter: RequestConverter,
        levels: CommitLevels,
        scopes_of: Callable[[Session], ScopeHistory],
        dispatcher_of: Callable[[str], ReportDispatcher | None],
        amendments: Amendments,
    ) -> None:
        self.amendments = amendments
        self.clients = clients
        self.converter = converter
        self.handlers: dict[SessionContext, DropCopyHandler] = {}
        self._dispatchers = dispatchers
        self._levels = levels
        self._scopes_of = scopes_of
        self._dispatcher_of = dispatcher_of

    def profile(self, session: SessionContext) -> SessionProfile:
        """See Application. The profile has no `start_positions`, because the scopes decide where the backlog starts."""
        is_extended = Dialect(session.entry.dialect) is Dialect.EXTENDED
        accepted_types = RECEIVED_TYPES | {APPLICATION_MESSAGE_REQUEST} if is_extended else RECEIVED_TYPES
        return SessionProfile(accepted_types, ack_interval_s=ACK_INTERVAL_S)

    def validate_logon(self, session: SessionContext, now: Instant) -> None:
        """Accept every authenticated Logon."""

    async def open_session(self, session: SessionContext, owned: OwnedSession) -> SessionHandler:
        """See Application."""
        scopes = self._scopes_of(session.entry)
        home, options = self._dispatchers[session.user_partition], session.entry
        feed_state = DropCopyFeedState(
            session.name, scopes, options.feed_heartbeat_s > 0, owned.application_state, options.dialect, home.dates
        )
        # A session that has exchanged messages has had a Logon, even if the saved flag says otherwise. The last owner
        # may have died before it saved the flag.
        feed_state.client.has_logged_on |= not owned.is_fresh
        owned.set_state_encoder(feed_state.state)
        self.handlers[session] = DropCopyHandler(self, session, owned, self.create_reader(session), feed_state)
        return self.handlers[session]

    def create_reader(self, session: SessionContext) -> BacklogReader:
        """Return a reader of the user streams for a session."""
        return BacklogReader(
            self._dispatchers[session.user_partition], self._dispatcher_of, session.level, self._levels
        )

    def scopes_changed(self) -> None:
        """Refresh each session's scopes after reference data changes or a user partition is added."""
        for session, handler in self.handlers.items():
            handler.set_scopes(self._scopes_of(session.entry))


class DropCopyHandler(SessionHandler):
    """Answers one drop-copy session's requests and schedules its feed heartbeats."""

    reports: ReportDelivery

    def __init__(
        self,
        application: DropCopyApplication,
        session: SessionContext,
        owned: OwnedSession,
        reader: BacklogReader,
        feed_state: DropCopyFeedState,
    ) -> None:
        self._feed_state = feed_state
        self._renderer = DropCopyRenderer(session, owned, reader, feed_state, application.amendments)
        self.reports = ReportDelivery(session, owned, reader, self._renderer, progress=feed_state)
        self._application = application
        self._session = session
        self._owned = owned
        self._connection = owned.connection
        self._earlier_acked_ends = owned.receipts.acked_ends
        """By user stream: the end of the reports that the client had acknowledged before this connection."""
        self._feed_heartbeat_at: DeadlineNs | None = None
        self._status_requests: deque[_StatusRequest] = deque()
        """The status requests that wait to be published.

        The session's input is paused while any wait, so the queue holds at most the requests of one socket read.
        """
        self._writers: dict[str, ExclusivePublication] = {}
        """The order streams claimed for status requests, by `symbol partition/participant`."""
        self._last_published: dict[ExclusivePublication, tuple[int, int]] = {}
        """By order stream: the last request that earlier owners published to it, as (sequence index, MsgSeqNum)."""

    def set_scopes(self, scopes: ScopeHistory) -> None:
        """Apply new scopes, and catch up with the streams that they add."""
        self._owned.catch_up()
        self._feed_state.scopes = scopes

    def on_logon(self, event: LoggedOn, now: Instant) -> None:
        client = self._feed_state.client
        client.has_logged_on = True
        if client.has_logged_out:
            client.has_logged_out = False
            # Journal the cleared flag now. If the client and this gateway failed together, the journal would otherwise
            # still show that the client had logged out.
            self._owned.request_state()
        self._renderer.on_logon(self.reports, now)
        self._session.check_in_flight()
        self._schedule_feed_heartbeat(now)

    def on_logout(self, end: ConnectionEnd) -> None:
        del self._application.handlers[self._session]
        client, owned = self._feed_state.client, self._owned
        client.has_logged_out |= owned.has_received_logout
        acked_ends = owned.receipts.acked_ends
        if any(end > self._earlier_acked_ends.get(stream, 0) for stream, end in acked_ends.items()):
            client.unproved_logouts = 0
        if owned.fix.has_peer_left_in_order and acked_ends != owned.sent_ends:
            client.on_unproved_logout(owned.sent_ends)

    async def wait_until_durable(self) -> None:
        for writer in tuple(self._writers.values()):
            await writer.drain()

    # --- feed heartbeat

    def next_deadline(self) -> DeadlineNs | None:
        return self._feed_heartbeat_at

    def on_time(self, now: Instant) -> None:
        """Send a feed heartbeat if one is due.

        The heartbeat is skipped while the connection's output is backed up or its input is paused. The missing
        heartbeat then tells the client that its feed is delayed.
        """
        if self._feed_heartbeat_at is not None and self._feed_heartbeat_at <= now.monotonic:
            self._schedule_feed_heartbeat(now)
            if self._connection.writable.is_set() and not self._connection.held_input.is_paused:
                self._renderer.send_feed_heartbeat(self.reports, now)

    def _schedule_feed_heartbeat(self, now: Instant) -> None:
        if interval_s := self._session.entry.feed_heartbeat_s:
            self._feed_heartbeat_at = now.monotonic + interval_s * SECOND_NS

    # --- requests

    def on_messages(self, messages: Sequence[ApplicationMessage], now: Instant) -> None:
        for message in messages:
            self._on_request(message, now)

    def _on_request(self, message: ApplicationMessage, now: Instant) -> None:
        if message.msg_type not in DROP_COPY_REQUEST_TYPES:
            self._reject_request(message, GatewayRejectReason.NOT_ON_A_DROP_COPY, now)
        elif message.msg_type in _REQUEST_IDS:
            self._on_replay_request(message, now)
        else:
            self._on_status_request(message, now)

    def _on_replay_request(self, message: ApplicationMessage, now: Instant) -> None:
        id_tag = _REQUEST_IDS[message.msg_type]
        if len(message.fields[id_tag]) > IDENTIFIER_BYTES:
            detail = f"longer than {IDENTIFIER_BYTES} bytes"
            self._owned.reject(message, SessionRejectReason.VALUE_INCORRECT, id_tag, detail, now)
            return
        self._connection.charge(BULK_COST)
        self._renderer.on_replay_request(self.reports, message, now)

    def _reject_request(self, message: ApplicationMessage, reject_reason: GatewayRejectReason, now: Instant) -> None:
        self._owned.fix.rejections[reject_reason.name] += 1
        self._owned.fix.send_stored(*build_business_reject(message, reject_reason), now)

    def _on_status_request(self, message: ApplicationMessage, now: Instant) -> None:
        """Queue an OrderStatusRequest(H) or OrderMassStatusRequest(AF) for the matchers."""
        scope = self._feed_state.scopes.latest
        participant = resolve_participant(message.fields, scope)
        if isinstance(participant, GatewayRejectReason):
            self._reject_request(message, participant, now)
            return
        home, converter = self._session.entry.home_partition, self._application.converter
        routed = (
            self._convert_mass_status(message)
            if message.msg_type == ORDER_MASS_STATUS_REQUEST
            else converter.convert(home, message)
        )
        if isinstance(routed, SessionReject):
            self._owned.reject(message, routed.reject_reason, routed.tag, routed.detail, now)
            return
        partitions, request = routed
        assert isinstance(request, StatusRequest | MassStatusRequest)
        targets = (partitions,) if isinstance(partitions, str) else partitions
        payload = encode(restrict_to_scope(participant, scope, request))
        key = message.sequence_index, message.msg_seq_num
        cost = 1 + BULK_COST if isinstance(request, MassStatusRequest) else 1
        self._status_requests.append(_StatusRequest(key, targets, participant, payload, cost))
        if not self._connection.is_paused_for(PauseReason.STATUS_REQUESTS):
            self._connection.pause_processing(PauseReason.STATUS_REQUESTS)
            self._connection.run(self._publish_status_requests())

    def _convert_mass_status(self, message: ApplicationMessage) -> tuple[tuple[str, ...], MassRequest] | SessionReject:
        """Convert an OrderMassStatusRequest(AF).

        The request counts against the quota of this session's own participant, even if it asks for the orders of
        another participant.
        """
        self._connection.charge(BULK_COST)
        entry = self._session.entry
        routed = self._application.converter.convert_mass_request(entry.home_partition, message, whole_participant=True)
        if isinstance(routed, SessionReject):
            return routed
        targets, request = routed
        return targets, structs.replace(request, payer=entry.participant)

    async def _publish_status_requests(self) -> None:
        """Publish the queued status requests, claiming each order stream on first use.

        A request is lost if the gateway fails before publishing it. A resent request is skipped if a previous owner has
        already published it to all its targets, because the response is then in the session's backlog.
        """
        with suppress(ClaimRejectedError):  # another gateway now owns the session
            while self._status_requests:
                request = self._status_requests[0]
                writers = [await self._order_stream(request, target) for target in request.targets]
                self._status_requests.popleft()
                if all(request.key <= self._last_published[writer] for writer in writers):
                    continue
                now = instant()
                for writer in writers:
                    writer.stage([request.payload], LogTimeNs(now.wall))
                    self._session.on_published(
                        writer.partition, request.participant, request.key, 1, request.cost, now.monotonic
                    )
                self._session.check_in_flight()
        self._connection.resume_processing(PauseReason.STATUS_REQUESTS)

    async def _order_stream(self, request: _StatusRequest, target: str) -> ExclusivePublication:
        key = f"{target}/{request.participant}"
        if key not in self._writers:
            client, stream = self._application.clients[target], order_stream(request.participant, self._session.name)
            writer = await client.claim(target, stream, self._owned.fencing_token)
            self._last_published[writer] = await _read_last_request_key(client, writer)
            self._writers[key] = writer
        return self._writers[key]


async def _read_last_request_key(client: StreamClient, writer: ExclusivePublication) -> tuple[int, int]:
    """Return the sequence index and MsgSeqNum of an order stream's last record.

    Returns (0, 0) if the stream is empty, or if that record cannot be read.
    """
    end = int(writer.next)
    with suppress(LogError):  # removed or corrupt
        async for payload in read_records(client, writer.partition, writer.name, max(0, end - 1), end):
            request = unwrap(decode_order_stream(payload))
            return request.sequence_index, request.msg_seq_num
    return 0, 0
