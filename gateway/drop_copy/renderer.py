"""Renders a drop-copy session's messages: event copies, status responses, replays and subscription updates.

The session's user streams may be in several user partitions. The session's journal defines the order of messages across
streams (architecture, sessions: drop copy).
"""

from collections.abc import Sequence
from functools import partial

from exchange.records.platform.session_journal import ReportRun
from exchange.records.positions import StreamEnd
from exchange.records.trading.user_stream import UserStreamPayload, cause_of
from exchange.runtime.times import Instant
from gateway.clock import instant
from gateway.drop_copy.application_replay import ApplicationReplay, ReplayedCopies, create_application_replay
from gateway.drop_copy.feed_state import DropCopyFeedState
from gateway.drop_copy.trade_replay import (
    Amendments,
    HistoryReplay,
    ReadRequest,
    TradeReplay,
    create_trade_replay,
)
from gateway.drop_copy.trade_subscriptions import TradeSubscription
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.dictionary.tags import APPLICATION_MESSAGE_REQUEST, TRADE_CAPTURE_REPORT_REQUEST
from gateway.messages.news import RunningTotals, build_feed_heartbeat_news
from gateway.sessions.context import SessionContext
from gateway.sessions.delivery.backlog_reader import BacklogReader
from gateway.sessions.delivery.dispatcher import Records, ReportBatch, ReportDispatcher, ReportStream
from gateway.sessions.delivery.report_delivery import ReportDelivery
from gateway.sessions.owned_session import OwnedSession

AnyReplay = TradeReplay | ApplicationReplay


class DropCopyRenderer:
    """The ReportRenderer of a drop-copy session."""

    def __init__(
        self,
        session: SessionContext,
        owned: OwnedSession,
        reader: BacklogReader,
        feed_state: DropCopyFeedState,
        amendments: Amendments,
    ) -> None:
        self._amendments = amendments
        self._session = session
        self._owned = owned
        self._reader = reader
        self._feed_state = feed_state
        self._subscriptions = feed_state.subscriptions
        self._replay: AnyReplay | None = None
        """The replay in progress, if the client has requested one."""
        self._is_feed_heartbeat_due = False
        """Whether a feed heartbeat is waiting for the backlog to drain."""
        self._is_unused = not (feed_state.client.has_logged_on or owned.sent_ends)
        """Whether the session's feed has yet to begin.

        It is False if a client has logged on earlier, or once any drop copy or feed heartbeat has been sent.
        """

    def participants(self) -> list[str]:
        """See ReportRenderer."""
        return sorted(self._feed_state.scopes.owners())

    def is_held(self, stream: ReportStream) -> bool:
        """Return False: the streams do not wait for each other."""
        return False

    def awaits_responses(self) -> bool:
        """Return False: status responses arrive with the drop copies."""
        return False

    # --- drop copies

    def subscribe(self, delivery: ReportDelivery, dispatcher: ReportDispatcher, participant: str) -> None:
        """See ReportRenderer."""
        dispatcher.subscribe_drop_copy(participant, self._session, partial(self._send_copies, delivery))

    def render_backlog(
        self, delivery: ReportDelivery, stream: ReportStream, first: int, records: Records, unsent: int
    ) -> int:
        """See ReportRenderer."""
        self._send_copies(delivery, stream, first, records, [None] * len(records), instant(), unsent)
        return len(records)

    def _send_copies(
        self,
        delivery: ReportDelivery,
        stream: ReportStream,
        first: int,
        records: Records,
        reports: list[Message | None],
        now: Instant,
        unsent: int = 0,
    ) -> None:
        if self._is_unused:
            self._mark_beginning(stream, now)
        feed_state = self._feed_state
        for output in feed_state.on_records(stream.name, first, records, reports, unsent):
            if not isinstance(output, ReportBatch):
                # This is the response to a mass request. To decide whether to set PossResend(97), `send_summary` needs
                # the cause of the record that completed the response. That record is not known here. So pass the
                # earliest cause in `records`, which at worst sets the flag needlessly.
                delivery.send_summary(stream, cause_of(records[0]), output, now)
                delivery.save_state()
            elif output.positions:
                delivery.send_reports(stream, output, now)
        if self._subscriptions.active:
            self._send_updates(stream, first, records, now)

    def render_resend(self, run: ReportRun, position: int, record: UserStreamPayload, dialect: str) -> Message:
        """See ReportRenderer."""
        return self._feed_state.render_resend(run.stream, position, record, dialect, run.replayed)

    async def send_requested(self, delivery: ReportDelivery, is_idle: bool) -> bool:
        """Send any overdue feed heartbeat. Then advance a subscription and the replay by one read each, if needed.

        Return whether anything was read.
        """
        if self._is_feed_heartbeat_due:
            self.send_feed_heartbeat(delivery, instant())
            self._owned.flush()
        has_read = await self._read_for_subscription(delivery)
        replay = self._replay
        if replay is None:
            return has_read
        assert replay.next_read is not None
        await delivery.replay(*replay.next_read, partial(self._continue_replay, delivery, replay))
        return True

    # --- feed heartbeats

    def send_feed_heartbeat(self, delivery: ReportDelivery, now: Instant) -> None:
        """Send a feed heartbeat once the backlog is empty: it must not overtake the drop copies that it counts."""
        self._is_feed_heartbeat_due = not delivery.is_current()
        if not self._is_feed_heartbeat_due:
            self._is_unused = False
            self._owned.fix.send_transient(*self._build_feed_heartbeat(now), now)
            self._owned.rejects.note_feed_heartbeat()

    def _mark_beginning(self, stream: ReportStream, now: Instant) -> None:
        """Send a feed heartbeat with position 0 before the first drop copy of a FIX 4.2 session.

        This tells the client that the feed starts here, and that no other client has received earlier reports. The
        client has no other way to check that: the totals cover only one day, and FIX 4.2 has no trade replay.

        The heartbeat has no clock tick, because the feed is not current yet.
        """
        self._is_unused = False
        fix = self._owned.fix
        if self._session.entry.feed_heartbeat_s and fix.settings.dictionary.begin_string == b"FIX.4.2":
            fix.send_transient(*build_feed_heartbeat_news({stream.name: RunningTotals(stream.name)}, {}, now.wall), now)
            self._owned.rejects.note_feed_heartbeat()

    def _build_feed_heartbeat(self, now: Instant) -> Message:
        """Build a feed heartbeat. For each stream, it has the totals and the symbol partition's last clock tick."""
        last_ticks = {
            stream.name: dispatcher.last_ticks[stream.symbol_partition_name]
            for participant in self.participants()
            if (dispatcher := self._reader.dispatcher_of(participant)) is not None
            for stream in dispatcher.streams(participant)
            if stream.symbol_partition_name in dispatcher.last_ticks
        }
        can_replay = self._owned.fix.settings.dictionary.begin_string != b"FIX.4.2"
        return self._feed_state.feed_heartbeat(last_ticks, now.wall, can_replay)

    # --- replays

    def on_replay_request(self, delivery: ReportDelivery, message: ApplicationMessage, now: Instant) -> None:
        """Handle a TradeCaptureReportRequest(AD) or an ApplicationMessageRequest(BW).

        The request is answered at once if that needs no reads. Otherwise a replay or a subscription answers it later.
        """
        if message.msg_type == TRADE_CAPTURE_REPORT_REQUEST and self._subscriptions.is_addressed(message.fields):
            self._on_subscription_request(delivery, message, now)
            return
        response = self._create_replay(delivery, message)
        if not isinstance(response, HistoryReplay):
            self._owned.fix.send_stored(*response, now)
            return
        self._send_replayed(delivery, response.start(), now)
        if response.next_read is not None:
            self._replay = response
            self._owned.catch_up()

    def on_logon(self, delivery: ReportDelivery, now: Instant) -> None:
        """End the subscriptions, and any ApplicationReplay that a sequence reset has interrupted.

        An ApplicationReplay resends drop copies by ApplSeqNum. A reset does not requeue its unacknowledged messages, so
        the client could miss some of them if the replay continued. A TradeReplay does continue, because its
        unacknowledged messages are requeued.
        """
        if notices := self._subscriptions.end_all():
            self._send_replayed(delivery, notices, now)
            delivery.save_state()
        if isinstance(self._replay, ApplicationReplay):
            self._replay = None

    def _create_replay(self, delivery: ReportDelivery, message: ApplicationMessage) -> AnyReplay | Message:
        state, in_progress = self._feed_state, self._replay is not None
        if message.msg_type == APPLICATION_MESSAGE_REQUEST:
            return create_application_replay(message, state.scopes, _find_sent_ends(delivery), in_progress, state.dates)
        ends = self._find_snapshot_ends(delivery)
        return create_trade_replay(
            message.fields, state.scopes, ends, in_progress, state.dialect, state.dates, self._amendments
        )

    def _find_snapshot_ends(self, delivery: ReportDelivery) -> dict[str, StreamEnd]:
        # A session can require a higher commit level than the venue's `settle_level`. Then replay only the trades whose
        # drop copies were sent, because later trades may not have reached that level yet.
        if self._session.level is not None:
            return _find_sent_ends(delivery)
        return {stream.name: StreamEnd(stream.end) for stream in delivery.streams()}

    def _continue_replay(self, delivery: ReportDelivery, replay: AnyReplay, payloads: list[bytes] | None) -> None:
        if replay is not self._replay:  # a sequence reset ended the replay during the read
            return
        self._send_replayed(delivery, replay.on_records(payloads), instant())
        if replay.next_read is None:
            self._replay = None

    def _send_replayed(
        self, delivery: ReportDelivery, outputs: Sequence[Message | ReplayedCopies], now: Instant
    ) -> None:
        fix = self._owned.fix
        for output in outputs:
            if isinstance(output, ReplayedCopies):
                number = next(stream.number for stream in delivery.streams() if stream.name == output.stream)
                fix.send_applications(number, output.positions, output.messages, now, poss_resend=True, replayed=True)
            else:
                fix.send_stored(*output, now)

    # --- subscriptions to trades

    def _on_subscription_request(self, delivery: ReportDelivery, message: ApplicationMessage, now: Instant) -> None:
        ends = self._find_snapshot_ends(delivery)
        self._send_replayed(
            delivery,
            self._subscriptions.on_request(message.fields, self._feed_state.scopes, ends, self._amendments),
            now,
        )
        delivery.save_state()
        self._owned.catch_up()

    def _send_updates(self, stream: ReportStream, first: int, records: Records, now: Instant) -> None:
        """Send each subscription's trade updates for records whose drop copies have just been sent.

        If the session has no room for more output, stop. The subscriptions then read these records again later.
        """
        owned = self._owned
        for subscription in self._subscriptions.active.values():
            if not owned.room_bytes:
                if owned.live:
                    owned.connection.run(self._catch_up_later())
                return
            for update in subscription.on_records(stream.name, first, records, self._feed_state.scopes):
                owned.fix.send_stored(*update, now)

    async def _catch_up_later(self) -> None:
        """Switch the session from live delivery to reading its backlog.

        This runs as a task, so that the switch happens later. When the task is created, the dispatcher is iterating
        over its live sessions, and none may be removed during that loop.
        """
        self._owned.catch_up()

    async def _read_for_subscription(self, delivery: ReportDelivery) -> bool:
        """Send the next part of a snapshot or of delayed updates, and return whether there was one."""
        if not self._subscriptions.active:
            return False
        # Read only as far as the drop copies have been sent. Stop at `stream.end` if that is lower. It can be lower
        # after a failover, because the previous owner may have sent records that have not reached this gateway yet.
        ends = {
            stream.name: StreamEnd(min(stream.end, delivery.delivered_end(stream.name)))
            for stream in delivery.streams()
        }
        needed = self._subscriptions.find_read(ends, self._owned.batch_size)
        if needed is None:
            return False
        subscription, read = needed
        await delivery.replay(*read, partial(self._continue_subscription, delivery, subscription, read))
        self._owned.flush()
        return True

    def _continue_subscription(
        self, delivery: ReportDelivery, subscription: TradeSubscription, read: ReadRequest, payloads: list[bytes] | None
    ) -> None:
        messages = self._subscriptions.on_read(subscription, read, payloads, self._feed_state.scopes)
        self._send_replayed(delivery, messages, instant())


def _find_sent_ends(delivery: ReportDelivery) -> dict[str, StreamEnd]:
    """Return the end up to which the drop copies of each user stream have been sent."""
    return {stream.name: StreamEnd(delivery.delivered_end(stream.name)) for stream in delivery.streams()}
