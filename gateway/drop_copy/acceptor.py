"""The drop-copy FIX port: its sessions and the requests that they may send."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from exchange.hosting.process_config import SessionEntry
from exchange.records.codec import encode
from exchange.records.platform.session_journal import StateChangeReason
from exchange.records.positions import Nanoseconds
from exchange.records.trading.order_entry import MassRequest, MassStatusRequest, StatusRequest, order_stream
from exchange.records.trading.order_stream import decode_order_stream, unwrap
from exchange.records.trading.reject_reasons import RejectReason
from exchange.streams.api import ClaimRejectedError, ExclusivePublication, LogError, StreamClient
from gateway.clock import instant
from gateway.drop_copy.application_replay import create_application_replay
from gateway.drop_copy.dispatcher import AnyReplay, DropCopyDispatcher, DropCopyReplayer
from gateway.drop_copy.encoder import APPLICATION_TYPES, build_business_reject, resolve_participant, restrict_to_scope
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.drop_copy.trade_replay import Replay, create_trade_replay
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.tags import (
    APPLICATION_MESSAGE_REQUEST,
    APPLICATION_MSG_TYPES,
    BUSINESS_MESSAGE_REJECT,
    ORDER_MASS_STATUS_REQUEST,
    TRADE_CAPTURE_REPORT_REQUEST,
)
from gateway.fix.dictionary.version import Version
from gateway.fix.instant import Instant
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.events import Event, LoggedOn
from gateway.messages.gateway_rejects import GatewayRejectReason
from gateway.order_entry.converter import SessionReject
from gateway.reports.dispatcher import ReportDispatcher
from gateway.reports.replayer import Replayer
from gateway.sessions.acquirer import SessionAcquirer
from gateway.sessions.context import Connection, OwnedSession, SessionContext
from gateway.sessions.journal import JournalState
from gateway.sessions.journal_reader import read_records
from gateway.transport.acceptor import Acceptor
from gateway.transport.fix_connection import FixConnection

RECEIVED_TYPES = APPLICATION_MSG_TYPES[Version.FIX_4_4] - {BUSINESS_MESSAGE_REJECT}
"""Types passed up by the session layer. Most then get a drop-copy reject instead of a generic "unsupported"."""

_REQUEST_IDS = {TRADE_CAPTURE_REPORT_REQUEST: b"568", APPLICATION_MESSAGE_REQUEST: b"1346"}
"""The request ID tag of each replay request type. Responses echo the ID."""


class _StatusRequest(NamedTuple):
    """A status request for a participant's orders, to publish to each symbol partition in `targets`.

    `key` is its sequence index and MsgSeqNum.
    """

    key: tuple[int, int]
    targets: tuple[str, ...]
    participant: str
    payload: bytes


class DropCopySessionAcquirer(SessionAcquirer):
    """Acquires drop-copy sessions. They claim order streams only on demand, for status requests."""

    async def _claim_order_writers(
        self, entry: SessionEntry, fencing_token: int, partitions: Sequence[str]
    ) -> dict[str, ExclusivePublication]:
        return {}

    def _has_changed_participant(self, entry: SessionEntry, state: JournalState) -> bool:
        """Return False: scopes, not the participant, determine which reports a drop-copy session receives."""
        return False

    def _accepted_types(self, entry: SessionEntry) -> frozenset[bytes]:
        is_extended = entry.options.dialect == Dialect.EXTENDED
        return RECEIVED_TYPES | {APPLICATION_MESSAGE_REQUEST} if is_extended else RECEIVED_TYPES


class DropCopyAcceptor(Acceptor):
    """State shared by the connections of the drop-copy port. `shared` are the arguments of Acceptor.

    `scopes_of` returns a session's scopes. `dispatcher_of` returns the reader of a participant's user partition.
    """

    def __init__(
        self,
        *shared: Any,
        scopes_of: Callable[[SessionEntry], ScopeHistory],
        dispatcher_of: Callable[[str], ReportDispatcher | None],
    ) -> None:
        super().__init__(*shared)
        self._scopes_of = scopes_of
        self._dispatcher_of = dispatcher_of
        self._drop_copies: dict[str, DropCopyDispatcher] = {}
        """The dispatcher of each session that this gateway has acquired."""

    def connection(self) -> FixConnection:
        """See Acceptor."""
        return DropCopyConnection(self)

    async def _acquire_once(self, session: SessionContext, begin_string: str, is_wanted: bool) -> OwnedSession:
        owned = await super()._acquire_once(session, begin_string, is_wanted)
        scopes = self._scopes_of(session.entry)
        if scopes.latest.projections:
            session.in_flight = 0  # the previous connection's status requests are dropped
        self._drop_copies[session.name] = DropCopyDispatcher(session, scopes, self._dispatcher_of)
        return owned

    def has_unacked_reports(self, session: SessionContext, owned: OwnedSession) -> bool:
        """See Acceptor."""
        drop_copy = self._drop_copies[session.name]
        is_behind = any(map(drop_copy.is_behind, drop_copy.feeds()))
        return owned.fix.has_unacked_messages or owned.journal.state.requeued_range is not None or is_behind

    def start_positions(self, session: SessionContext) -> dict[str, int]:
        """Return no start positions: the backlog starts when the session is created, not at its first logon."""
        return {}

    def get_dispatcher(self, session: SessionContext) -> DropCopyDispatcher:
        """See Acceptor."""
        return self._drop_copies[session.name]

    def create_replayer(self, session: SessionContext, connection: Connection) -> Replayer:
        """See Acceptor."""
        return DropCopyReplayer(
            self.get_dispatcher(session), session, connection, self.dispatchers[session.user_partition],
            self.journal_client, self.levels, self.limits.unsettled_seq_nums, self.pacer,
        )  # fmt: skip

    def scopes_changed(self) -> None:
        """Refresh each session's scopes after reference data changes or a user partition is added."""
        for session in self.sessions.values():
            if session.owned is None or session.name not in self._drop_copies:
                continue
            drop_copy = self.get_dispatcher(session)
            drop_copy.suspend(session)
            drop_copy.feed_state.scopes = self._scopes_of(session.entry)
            if session.connection is not None:
                session.connection.serve()


class DropCopyConnection(FixConnection):
    """A connection on the drop-copy port."""

    _acceptor: DropCopyAcceptor

    def __init__(self, acceptor: DropCopyAcceptor) -> None:
        super().__init__(acceptor)
        self._feed_heartbeat_timer: asyncio.TimerHandle | None = None
        self._publish_task: asyncio.Task[None] | None = None
        self._status_requests: deque[_StatusRequest] = deque()
        """Status requests not yet published."""
        self._last_published: dict[ExclusivePublication, tuple[int, int]] = {}
        """For each stream in `OwnedSession.orders`, the key of its last request when it was claimed."""

    def _handle_events(self, session: SessionContext, owned: OwnedSession, events: list[Event], now: Instant) -> None:
        for event in events:
            if isinstance(event, ApplicationMessage):
                self._on_request(session, owned, event, now)
            else:
                self._on_session_event(session, owned, event)

    def _on_session_event(self, session: SessionContext, owned: OwnedSession, event: Event) -> None:
        super()._on_session_event(session, owned, event)
        if isinstance(event, LoggedOn):
            self._schedule_feed_heartbeat(session)

    def _journal(self, owned: OwnedSession) -> None:
        super()._journal(owned)
        if self._session is not None and self._acceptor.get_dispatcher(self._session).feed_state.pop_state_due():
            owned.journal_writer.stage([owned.journal.record_state(StateChangeReason.UPDATED)])

    def _detach(self, reason: str) -> None:
        if self._feed_heartbeat_timer is not None:
            self._feed_heartbeat_timer.cancel()
            self._feed_heartbeat_timer = None
        if self._publish_task is not None:
            self._publish_task.cancel()
        super()._detach(reason)

    # --- requests

    def _on_request(
        self, session: SessionContext, owned: OwnedSession, message: ApplicationMessage, now: Instant
    ) -> None:
        if message.msg_type not in APPLICATION_TYPES:
            self._reject_request(owned, message, GatewayRejectReason.NOT_ON_A_DROP_COPY, now)
        elif message.msg_type in _REQUEST_IDS:
            self._on_replay_request(session, owned, message, now)
        else:
            self._on_status_request(session, owned, message, now)

    def _on_replay_request(
        self, session: SessionContext, owned: OwnedSession, message: ApplicationMessage, now: Instant
    ) -> None:
        id_tag, max_bytes = _REQUEST_IDS[message.msg_type], self._acceptor.limits.identifier_bytes
        if len(message.fields[id_tag]) > max_bytes:
            detail = f"longer than {max_bytes} bytes"
            self._reject(
                session, owned, message, SessionReject(SessionRejectReason.VALUE_INCORRECT, id_tag, detail), now
            )
            return
        drop_copy = self._acceptor.get_dispatcher(session)
        response = self._create_replay(drop_copy, message)
        if not isinstance(response, Replay):
            owned.fix.send_stored(*response, now)
            return
        drop_copy.begin_replay(response, now)
        if drop_copy.replay is response:
            drop_copy.suspend(session)
            self.serve()

    def _create_replay(self, drop_copy: DropCopyDispatcher, message: ApplicationMessage) -> AnyReplay | Message:
        scopes, in_progress = drop_copy.feed_state.scopes, drop_copy.replay is not None
        if message.msg_type == APPLICATION_MESSAGE_REQUEST:
            return create_application_replay(message, scopes, drop_copy.sent_ends(), in_progress)
        return create_trade_replay(
            message.fields, scopes, drop_copy.replayable_ends(), in_progress, drop_copy.feed_state.dialect
        )

    def _reject_request(
        self, owned: OwnedSession, message: ApplicationMessage, reject_reason: GatewayRejectReason, now: Instant
    ) -> None:
        owned.fix.rejections[reject_reason.name] += 1
        owned.fix.send_stored(*build_business_reject(message, reject_reason), now)

    def _on_status_request(
        self, session: SessionContext, owned: OwnedSession, message: ApplicationMessage, now: Instant
    ) -> None:
        """Queue an OrderStatusRequest(H) or OrderMassStatusRequest(AF) for the matchers."""
        scope = self._acceptor.get_dispatcher(session).feed_state.scopes.latest
        participant = resolve_participant(message.fields, scope)
        if isinstance(participant, GatewayRejectReason):
            self._reject_request(owned, message, participant, now)
            return
        home, order_entry = session.entry.home_partition, self._acceptor.order_entry
        routed = (
            self._convert_mass_status(session, message, now)
            if message.msg_type == ORDER_MASS_STATUS_REQUEST
            else order_entry.convert(home, message)
        )
        if isinstance(routed, SessionReject):
            self._reject(session, owned, message, routed, now)
            return
        partitions, request = routed
        assert isinstance(request, StatusRequest | MassStatusRequest)
        targets = (partitions,) if isinstance(partitions, str) else partitions
        payload = encode(restrict_to_scope(participant, scope, request))
        key = message.sequence_index, message.msg_seq_num
        self._status_requests.append(_StatusRequest(key, targets, participant, payload))
        self._acceptor.requests += 1
        if "status_requests" not in self._pause_reasons:
            self.pause_reading("status_requests")
            self._publish_task = self._acceptor.run(self, self._publish_status_requests(session, owned))

    def _convert_mass_status(
        self, session: SessionContext, message: ApplicationMessage, now: Instant
    ) -> tuple[tuple[str, ...], MassRequest] | SessionReject:
        mass_status = self._acceptor.get_dispatcher(session).feed_state.mass_status
        reject_reason: RejectReason | None = RejectReason.THROTTLED
        if mass_status.count_status_requests(now.monotonic) < self._acceptor.limits.mass_status_requests:
            mass_status.add_status_request((message.sequence_index, message.msg_seq_num), now.monotonic)
            reject_reason = None
        return self._acceptor.order_entry.convert_mass_request(
            session.entry.home_partition, message, whole_participant=True, reject_reason=reject_reason
        )

    async def _publish_status_requests(self, session: SessionContext, owned: OwnedSession) -> None:
        """Publish the queued status requests, claiming each order stream on first use.

        A request is lost if the gateway fails before publishing it. One that a previous gateway published to all its
        targets is skipped, because the response is in the session's backlog, unless the session has read projections.
        """
        drop_copy = self._acceptor.get_dispatcher(session)
        with suppress(ClaimRejectedError):  # another gateway now owns the session
            while self._status_requests:
                request = self._status_requests[0]
                writers = [await self._order_stream(session, owned, request, target) for target in request.targets]
                self._status_requests.popleft()
                if not drop_copy.feed_state.scopes.had_projections and all(
                    request.key <= self._last_published[writer] for writer in writers
                ):
                    drop_copy.feed_state.mass_status.discard_status_request(request.key)
                    continue
                for writer in writers:
                    writer.stage([request.payload], Nanoseconds(instant().wall))
                session.in_flight += 1  # count it only now: an unpublished request gets no response
                drop_copy.on_status_request(request.key, request.participant)
                if not session.live:
                    self.serve()
        self.resume_reading("status_requests")

    async def _order_stream(
        self, session: SessionContext, owned: OwnedSession, request: _StatusRequest, target: str
    ) -> ExclusivePublication:
        key = f"{target}/{request.participant}"
        if key not in owned.orders:
            client, stream = self._acceptor.clients[target], order_stream(request.participant, session.name)
            writer = await client.claim(target, stream, owned.journal_writer.fencing_token)
            self._last_published[writer] = await _read_last_request_key(client, writer)
            owned.orders[key] = writer
        return owned.orders[key]

    # --- feed heartbeat

    def _schedule_feed_heartbeat(self, session: SessionContext) -> None:
        if self._feed_heartbeat_timer is not None:
            self._feed_heartbeat_timer.cancel()
        if session.entry.options.feed_heartbeat_s:
            self._feed_heartbeat_timer = self._loop.call_later(
                session.entry.options.feed_heartbeat_s, self._send_feed_heartbeat, session
            )

    def _send_feed_heartbeat(self, session: SessionContext) -> None:
        """Send a feed heartbeat unless the client is not reading: a missing heartbeat signals a delayed feed."""
        self._schedule_feed_heartbeat(session)
        if session.owned is not None and not self._pause_reasons and self._writable.is_set():
            self._acceptor.get_dispatcher(session).send_feed_heartbeat(instant())
            self.flush()


async def _read_last_request_key(client: StreamClient, writer: ExclusivePublication) -> tuple[int, int]:
    """Return the sequence index and MsgSeqNum of an order stream's last record, or (0, 0) if there is none."""
    end = int(writer.next)
    with suppress(LogError):  # removed or corrupt
        async for payload in read_records(client, writer.partition, writer.name, max(0, end - 1), end):
            request = unwrap(decode_order_stream(payload))
            return request.sequence_index, request.msg_seq_num
    return 0, 0
