"""Delivers one session's reports from the user streams, live or as backlog (architecture, sessions: delivery).

The gateway may fail at any moment. Even so, no report may be lost, and a repeated report must be marked as a possible
duplicate. Three rules ensure this, and only this module applies them:

1. The read cursor gives each stream's first unsent position. A backlog is only that position, so it uses no memory.
2. Messages are journalled before the cursor passes their records, because any state record may save the cursor.
3. A resend, a reset or a logout may intervene during any await. Records that were read meanwhile are discarded.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import groupby
from typing import Protocol

from exchange.records.platform.session_journal import ReportRun
from exchange.records.trading.user_stream import UserStreamPayload, decode_user_stream
from exchange.runtime.times import Instant, UtcNs
from exchange.streams.api import HistoryRemovedError
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.messages.news import LostRange, never_sent_news
from gateway.sessions.context import SessionContext
from gateway.sessions.delivery.backlog_reader import BacklogReader
from gateway.sessions.delivery.dispatcher import Records, ReportBatch, ReportDispatcher, ReportStream
from gateway.sessions.owned_session import OwnedSession

log = logger()


class ReportRenderer(Protocol):
    """An application's part in delivery: it selects the records for a session, and turns them into messages.

    It is passed its delivery and must not keep it, because gateways do not collect reference cycles.
    """

    def participants(self) -> Sequence[str]:
        """Return the participants whose user streams the session reads, in the order in which to catch up."""

    def is_held(self, stream: ReportStream) -> bool:
        """Return whether a stream's backlog must wait for the other streams."""

    def awaits_responses(self) -> bool:
        """Return whether the session must stay in backlog mode, because it awaits responses from symbol partitions.

        An example is the list of the session's live orders that follows a Logon.
        """

    def subscribe(self, delivery: ReportDelivery, dispatcher: ReportDispatcher, participant: str) -> None:
        """Add the session to a participant's live readers."""

    def render_backlog(
        self, delivery: ReportDelivery, stream: ReportStream, first: int, records: Records, unsent: int
    ) -> int:
        """Send the messages for `records`, which start at position `first`. Return how many records were processed.

        The records below position `unsent` have been sent before, and must not be sent again.
        """

    def render_resend(self, run: ReportRun, position: int, record: UserStreamPayload, dialect: str) -> Message:
        """Render a record as it was first sent, without PossResend(97)."""

    async def send_requested(self, delivery: ReportDelivery, is_idle: bool) -> bool:
        """Do the next step of any work besides the backlog. Return whether there was such work.

        An example of such work is a replay that a drop-copy client has requested. This method is called after each
        batch of the backlog. It is also called, with `is_idle` set, when no backlog can be sent.
        """


class StreamProgress(Protocol):
    """The progress of a renderer that must process each record once, even if its report has been sent already."""

    def end(self, stream: str) -> int | None:
        """Return the end up to which a stream has been processed, or None if it has not been started."""

    def reads_since(self, stream: str) -> UtcNs:
        """Return the time at which to start a stream."""

    def start_at(self, stream: str, first: int) -> None:
        """Start a stream at position `first`."""

    def skip_to(self, stream: str, end: int) -> None:
        """Skip the missing records below `end`."""


class ReportDelivery:
    """The ReportSource of an order-entry or drop-copy session.

    A session that requires a commit level above the venue's `settle_level` never goes live. It gets all reports as
    backlog. Each report waits only until its cause has reached that level in its own symbol partition.
    """

    def __init__(
        self,
        session: SessionContext,
        owned: OwnedSession,
        reader: BacklogReader,
        renderer: ReportRenderer,
        progress: StreamProgress | None = None,
    ) -> None:
        self.session = session
        self._owned = owned
        self._fix = owned.fix
        self._store = owned.store
        self._state = owned.journal.state
        self._cursor = owned.journal.state.read
        self._reader = reader
        self._renderer = renderer
        self._progress = progress
        self._subscriptions: list[tuple[ReportDispatcher, str]] = []
        """The dispatcher and participant of each live subscription."""
        self._unsaved_ends: dict[str, int] = {}
        """By user stream: the position to which the cursor moves when `save_state` next has a state record written."""

    # --- the session's progress

    def streams(self) -> list[ReportStream]:
        """Return every stream that the session reads."""
        return [
            stream for participant in self._renderer.participants() for stream in self._reader.streams_of(participant)
        ]

    def has_backlog(self) -> bool:
        """See ReportSource."""
        return any(map(self._is_behind, self.streams()))

    def has_requeued(self) -> bool:
        """See ReportSource."""
        requeued = self._state.poss_resend_below_position
        return any(
            self._cursor.end(stream.name) < min(requeued.get(stream.name, 0), stream.end) for stream in self.streams()
        )

    def is_requeued(self, stream: str, position: int) -> bool:
        """Return whether the record at a position is requeued: it was delivered before, and is being sent again."""
        return position < self._state.poss_resend_below_position.get(stream, 0)

    def is_current(self) -> bool:
        """Return whether the session has been sent everything so far. That can be true even if it is not live."""
        if self._owned.live:
            return True
        return self._may_send() and self._state.requeued_range is None and not self.has_backlog()

    def is_catching_up(self) -> bool:
        """Return whether a resend or a backlog is in progress, even if it is waiting for the client to read."""
        return not self._owned.live and (self._fix.resending or any(map(self._has_sendable, self.streams())))

    def count_backlog(self) -> int:
        """Return the number of user stream records that the session has not processed or sent yet."""
        if self._owned.live:
            return 0
        return sum(max(0, stream.end - self._next_position(stream.name)) for stream in self.streams())

    def delivered_end(self, stream: str) -> int:
        """Return the end up to which a user stream has been sent or processed."""
        return max(self._processed_end(stream), self._cursor.end(stream))

    def _next_position(self, stream: str) -> int:
        return min(self._processed_end(stream), self._cursor.end(stream))

    def _processed_end(self, stream: str) -> int:
        if self._progress is None:
            return self._cursor.end(stream)
        return self._progress.end(stream) or 0

    def _is_behind(self, stream: ReportStream) -> bool:
        return self._next_position(stream.name) < stream.end

    def _may_send(self) -> bool:
        return self._fix.established and not self._fix.resending

    # --- live delivery

    async def go_live(self) -> bool:
        """See ReportSource."""
        if self._renderer.awaits_responses() or self._reader.level is not None or self._is_ahead():
            await self._reader.wait_for_progress()
            return False
        self._reader.clear()
        for participant in self._renderer.participants():
            dispatcher = self._reader.dispatcher_of(participant)
            if dispatcher is not None:
                self._renderer.subscribe(self, dispatcher, participant)
                self._subscriptions.append((dispatcher, participant))
        return True

    def _is_ahead(self) -> bool:
        """Return whether the session was sent records that this gateway has yet to receive.

        That happens after a failover or a new epoch. Live delivery would send those records again as new.
        """
        ends = {stream.name: stream.end for stream in self.streams()}
        return any(end > ends.get(name, 0) for name, end in self._cursor.to_dict().items())

    def suspend(self) -> None:
        """See ReportSource."""
        for dispatcher, participant in self._subscriptions:
            dispatcher.unsubscribe(participant, self.session)
            for stream in dispatcher.streams(participant):
                self._cursor.advance(stream.name, stream.end)
        self._subscriptions.clear()

    # --- sending

    def send_reports(self, stream: ReportStream, batch: ReportBatch, now: Instant) -> None:
        """Send reports under new sequence numbers. Possible duplicates carry PossResend(97)=Y."""
        fix, state, latency = self._fix, self._state, self._owned.latency
        if batch.new_orders and latency is not None:
            latency.on_reported(stream.symbol_partition_name, batch.new_orders, self._store.writer.next)
        positions, messages, causes = batch.positions, batch.messages, batch.causes
        position_end = state.poss_resend_below_position.get(stream.name, 0)
        cause_end = state.poss_resend_below_cause.get(stream.symbol_partition_name, 0)
        if positions[0] >= position_end and causes[0] >= cause_end:
            fix.send_applications(stream.number, positions, messages, now)
            return
        flags = [each < position_end or cause < cause_end for each, cause in zip(positions, causes, strict=True)]
        for is_poss_resend, group in groupby(range(len(flags)), flags.__getitem__):
            indexes = list(group)
            prefix = POSS_RESEND if is_poss_resend else b""
            fix.send_applications(
                stream.number,
                [positions[index] for index in indexes],
                [(messages[index][0], prefix + messages[index][1]) for index in indexes],
                now,
                is_poss_resend,
            )
        if positions[-1] >= position_end:
            state.poss_resend_below_position.pop(stream.name, None)

    def send_summary(self, stream: ReportStream, cause: int, message: Message, now: Instant) -> None:
        """Send a message that was built from several records.

        `stream` and `cause` are those of the last of these records. Call `save_state` afterwards, or the next owner
        would build the message again.
        """
        msg_type, body = message
        if cause < self._state.poss_resend_below_cause.get(stream.symbol_partition_name, 0):
            body = POSS_RESEND + body.removeprefix(POSS_RESEND)
        self._fix.send_stored(msg_type, body, now)

    def mark_consumed(self, stream: str, position: int) -> None:
        """Have the next `save_state` move the cursor past a record that changed the application's state."""
        self._unsaved_ends[stream] = position + 1

    def save_state(self, update: Callable[[], None] | None = None) -> None:
        """Have the next flush journal the cursor and the application's state, after the messages sent so far.

        `update` is called just before that state record is written.
        """
        self._store.request_state(partial(self._prepare_state, update))

    def _prepare_state(self, update: Callable[[], None] | None) -> None:
        for stream, end in self._unsaved_ends.items():
            self._cursor.advance(stream, end)
        self._unsaved_ends.clear()
        if update is not None:
            update()

    def _flush_and_advance(self, stream: str, end: int) -> None:
        self._owned.flush()
        self._cursor.advance(stream, end)

    # --- the backlog and resends

    async def send_backlog(self) -> bool:
        """See ReportSource."""
        stream = next(filter(self._has_sendable, self.streams()), None)
        if stream is not None:
            try:
                await self._send_batch(stream)
            except HistoryRemovedError:
                # Skip the removed or lost reports. Otherwise the backlog would fail here after every Logon.
                await self._skip_missing(stream.name)
        elif not await self._renderer.send_requested(self, is_idle=True):
            return False
        return True

    def _has_sendable(self, stream: ReportStream) -> bool:
        return not self._renderer.is_held(stream) and self._is_behind(stream) and self._reader.is_committed(stream)

    async def _send_batch(self, stream: ReportStream) -> None:
        """Send the next records of a stream's backlog. Raises HistoryRemovedError if they were removed or lost."""
        if self._progress is not None:
            await self._start_stream(stream, self._progress)
        first, unsent = self._next_position(stream.name), self._cursor.end(stream.name)
        if first == stream.end:
            return
        # Read no further than `stream.end`. The dispatcher has yet to receive the later records. If they were sent now,
        # it would send them again once the session is live.
        count = min(stream.end - first, self._owned.batch_size)
        payloads = await self._reader.read(stream.name, first, count)
        if self._was_interrupted(stream.name, unsent):
            return
        records = self._reader.committed_prefix(stream, [decode_user_stream(payload) for payload in payloads])
        used = self._renderer.render_backlog(self, stream, first, records, unsent)
        self._flush_and_advance(stream.name, first + used)
        await self._renderer.send_requested(self, is_idle=False)

    async def _start_stream(self, stream: ReportStream, progress: StreamProgress) -> None:
        """Give the renderer and the cursor a position in a stream that is new to them."""
        first = progress.end(stream.name)
        if first is None:
            first = await self._reader.find_time(stream, progress.reads_since(stream.name), self._owned.batch_size)
            progress.start_at(stream.name, first)
            # Treat the earlier records as acknowledged. A sequence reset rewinds the cursor to the acknowledged
            # position, which would otherwise be 0.
            self._state.acked_read.setdefault(stream.name, first)
        self._cursor.start_at(stream.name, first)

    async def _skip_missing(self, stream: str) -> None:
        """Skip the removed or lost records at a stream's next position. A News lists those that were never sent."""
        unsent = self._cursor.end(stream)
        retained = await self._reader.find_first_retained(stream, self._next_position(stream))
        if self._was_interrupted(stream, unsent):
            return
        if retained > unsent:
            log.warning("reports skipped", session=self.session.name, stream=stream, first=unsent, end=retained)
            self._fix.send_stored(*never_sent_news(LostRange(stream, unsent, retained - 1)), instant())
            self._flush_and_advance(stream, retained)
        if self._progress is not None:
            self._progress.skip_to(stream, retained)

    def _was_interrupted(self, stream: str, unsent: int) -> bool:
        """Return whether a resend, a logout or a reset has intervened since the cursor was at `unsent`."""
        return not self._may_send() or self._cursor.end(stream) != unsent

    async def render_resend(self, run: ReportRun, position: int, dialect: str) -> Message | None:
        """See ReportSource."""
        # Flush the messages resent so far before reading from the log. The read blocks while the sequencer is down, and
        # they should not wait for it.
        payload = await self._reader.read_sent(run.stream, position, before_waiting=self._owned.flush)
        if payload is None:
            return None
        return self._renderer.render_resend(run, position, decode_user_stream(payload), dialect)

    async def replay(
        self, stream: str, first: int, count: int, on_payloads: Callable[[list[bytes] | None], None]
    ) -> None:
        """Read up to `count` payloads for a client's request for history, and pass them to `on_payloads`.

        `on_payloads` gets None if the records were removed. It is not called if a resend or a logout has begun during
        the read. The cursor does not move.
        """
        try:
            payloads = await self._reader.read(stream, first, count, for_replay=True)
        except HistoryRemovedError:
            payloads = None
        if self._may_send():
            on_payloads(payloads)
