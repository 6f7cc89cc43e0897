"""The application on the market data port. It connects the feed to each session's FixSubscriber (decision 58)."""

import asyncio
import random
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from exchange.fairness.allowance import BYTES_PER_MESSAGE
from exchange.market_data.backlog import SharedOutput
from exchange.market_data.conflating_queue import ConflatingQueue, find_heavy_clients
from exchange.market_data.feed import MarketDataFeed
from exchange.market_data.update_timer import UpdateTimer
from exchange.market_data.updates import InstrumentUpdate
from exchange.records.platform.session_journal import ReportRun
from exchange.runtime.tasks import spawn
from exchange.runtime.times import MILLISECOND_NS, SECOND_NS, Instant, MonotonicSeconds
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.fix.codec.messages import ROUTING_TAGS, ApplicationMessage, Message
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.events import LoggedOn
from gateway.limits import GatewayLimits
from gateway.market_data.encoder import MarketDataEncoder
from gateway.market_data.requests import REQUEST_ID_TAGS, RequestRejectedError
from gateway.market_data.subscriber import FixSubscriber, SharedMarket, render_reject
from gateway.messages.dictionary.wire_format import WireFormat
from gateway.messages.venue_session import wire_format_of
from gateway.operator_reader import OperatorReader
from gateway.order_entry.converter import IDENTIFIER_BYTES
from gateway.sessions.acquirer import SessionProfile
from gateway.sessions.context import SessionContext
from gateway.sessions.handler import ConnectionEnd, SessionHandler
from gateway.sessions.owned_session import OwnedSession

MARKET_DATA_BEHIND_S = 5
"""The seconds for which a client may keep falling behind because it does not read fast enough.

This is the limit on `Backlog.lost_s`, which counts down again while the client catches up. Above the limit, if the
client's updates are also late, the backlog is discarded and the client gets new snapshots.
"""
_LOAD_WAIT_S = 2.0
"""How long a gateway waits for the feed to load before it opens anyway. Unloaded partitions are reported as stale."""
_LOAD_POLL_S = 0.01
_ENVELOPE_BYTES = 512
"""The part of `message_bytes` reserved for the header, the trailer and the fields outside the entries."""
_BATCH_BYTES = 65_536
"""The most bytes of updates or snapshots that are sent to a session at once. The rest waits in its backlog."""
_MIN_WINDOW_BYTES = 4_096

log = logger()


class MarketDataApplication:
    """Serves a feed to FIX sessions. `references` has the reference data of each symbol partition.

    `failed` gets the error if the feed cannot be loaded.
    """

    def __init__(self, feed: MarketDataFeed, references: Mapping[str, OperatorReader], limits: GatewayLimits) -> None:
        self.limits = limits
        self.market = SharedMarket(feed.instruments, feed.markets)
        self.handlers: dict[SessionContext, MarketDataHandler] = {}
        """The sessions that are logged on."""
        self.conflations = 0
        """The number of times that a session has fallen behind."""
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._feed = feed
        self._references = references
        self._refdata_records = 0
        self._encoders: dict[WireFormat, MarketDataEncoder] = {}
        self._output = SharedOutput()
        self._next_count_ns = 0
        self._loading: dict[str, asyncio.Task[None]] = {}
        self._logged_stale: list[str] = []
        self._start_ends_ns = 0
        """The monotonic time from which stale partitions are logged. Staleness is normal during a start."""
        self._refresh_timer = UpdateTimer(self._send_refreshes, interval_ms=0)
        """The timer that paces full refreshes. They are slow to build, so they have a timer of their own.

        On the feed's timer, they would delay the incremental updates.
        """
        self._heavy_queue = ConflatingQueue(self._publish_to_heavy_clients)
        feed.listeners.append(self._publish)

    @property
    def subscription_count(self) -> int:
        """The number of subscriptions over all sessions."""
        return sum(handler.subscriber.subscription_count for handler in self.handlers.values())

    def profile(self, session: SessionContext) -> SessionProfile:
        """See Application."""
        return SessionProfile(frozenset(REQUEST_ID_TAGS), sends_ahead=True)

    def validate_logon(self, session: SessionContext, now: Instant) -> None:
        """Accept every Logon."""

    async def open_session(self, session: SessionContext, owned: OwnedSession) -> SessionHandler:
        """See Application. There is nothing to recover, because subscriptions end with their connection."""
        wire_format, limits = wire_format_of(owned.fix), self.limits
        if wire_format not in self._encoders:
            echoed_bytes = (1 + len(ROUTING_TAGS)) * IDENTIFIER_BYTES  # the request ID and the routing fields
            entries_bytes = limits.message_bytes - echoed_bytes - _ENVELOPE_BYTES
            self._encoders[wire_format] = MarketDataEncoder(wire_format, entries_bytes, self._output)
        return MarketDataHandler(self, session, owned, self._encoders[wire_format])

    async def follow(self, partitions: Iterable[str]) -> None:
        """Load the market data of new partitions, and wait until it is current.

        After a restart, a partition becomes current only with its next clock tick. The wait has a timeout, so that
        market data never keeps a gateway from opening.
        """
        started_ns = instant().monotonic
        self._start_ends_ns = started_ns + self._feed.limits.market_data_stale_ms * MILLISECOND_NS
        for partition in partitions:
            if partition not in self._loading:
                self._loading[partition] = spawn(self._feed.follow((partition,)), self._fail)
        deadline_ns = started_ns + _LOAD_WAIT_S * SECOND_NS
        while self._list_stale(now := instant()) and now.monotonic < deadline_ns:  # noqa: ASYNC110
            await asyncio.sleep(_LOAD_POLL_S)
        self.check_staleness(now)

    def _fail(self, error: Exception) -> None:
        if not self.failed.done():
            self.failed.set_exception(error)

    def update_listed(self) -> None:
        """Update the listed symbols if there is new reference data."""
        if (records := sum(reader.end for reader in self._references.values())) != self._refdata_records:
            self._refdata_records = records
            readers = self._references.items()
            self.market.listed = {symbol: partition for partition, reader in readers for symbol in reader.instruments}

    def check_staleness(self, now: Instant) -> None:
        """Tell clients which partitions have become stale or current, and check for slow clients. Call this often."""
        if now.monotonic >= self._next_count_ns:
            self._next_count_ns = now.monotonic + SECOND_NS
            for handler in self.handlers.values():
                handler.check_progress()
        # Each update clears the caches too, but a quiet market has no updates. Without this call, cached snapshots
        # would pile up.
        self._clear_caches()
        self.update_listed()
        stale = self._list_stale(now)
        if stale != self._logged_stale and now.monotonic >= self._start_ends_ns:
            self._logged_stale = stale
            if stale:
                log.error("market data is stale", partitions=stale, limit="market_data_stale_ms")
            else:
                log.info("market data is current")
        if stale != self.market.stale:
            self.market.stale = stale
            for handler in self.handlers.values():
                handler.schedule_pending()

    def _list_stale(self, now: Instant) -> list[str]:
        loading = self._loading.keys() - self._feed.markets.keys()
        return sorted({*self._feed.stale_partitions(now.wall, now.monotonic), *loading})

    def _publish(self, updates: Mapping[str, InstrumentUpdate]) -> None:
        if not self._heavy_queue.is_empty or self._assign_heavy_clients():
            self._heavy_queue.add(updates)
        self._clear_caches()
        now = instant()
        for handler in self._shuffle_handlers():
            handler.on_updates(updates, now)
            if handler.subscriber.changed_views:
                self._refresh_timer.request()

    def _assign_heavy_clients(self) -> bool:
        """Move heavy clients' incremental subscriptions to the conflating queue. Return whether any client is heavy.

        A client here is a participant, with all its sessions. It is heavy if it has more than HEAVY_CLIENT_PERCENT of
        the port's subscriptions, because it could then delay the feed for the others. See `find_heavy_clients`.
        """
        counts: dict[str, int] = defaultdict(int)
        for session, handler in self.handlers.items():
            counts[session.entry.participant] += handler.subscriber.subscription_count
        heavy = find_heavy_clients(counts)
        for session, handler in self.handlers.items():
            handler.subscriber.assign_to_queue(session.entry.participant in heavy)
        return bool(heavy)

    def _publish_to_heavy_clients(self, updates: Mapping[str, InstrumentUpdate]) -> None:
        self._clear_caches()
        now = instant()
        for handler in self._shuffle_handlers():
            if handler.subscriber.queued_views:
                handler.on_updates(updates, now, is_from_queue=True)

    def _send_refreshes(self) -> MonotonicSeconds:
        began_s = instant().monotonic / SECOND_NS
        for handler in self._shuffle_handlers():
            handler.subscriber.schedule_refreshes()
            handler.schedule_pending()
        return began_s

    def _shuffle_handlers(self) -> list[MarketDataHandler]:
        """Return the handlers in a random order, so that no session always learns of a trade first."""
        handlers = list(self.handlers.values())
        random.shuffle(handlers)
        return handlers

    def _clear_caches(self) -> None:
        for encoder in self._encoders.values():
            encoder.clear()

    def close(self) -> None:
        """Stop following the feed."""
        self._feed.close()
        self._refresh_timer.cancel()
        self._heavy_queue.clear()
        for task in self._loading.values():
            task.cancel()


class MarketDataHandler(SessionHandler):
    """Serves one market data session. Market data is never resent: a ResendRequest for it gets a gap fill."""

    sends_order_reports = False

    def __init__(
        self,
        application: MarketDataApplication,
        session: SessionContext,
        owned: OwnedSession,
        encoder: MarketDataEncoder,
    ) -> None:
        self.subscriber = FixSubscriber(application.market, encoder, application.limits)
        self.reports = self._backlog = _SnapshotBacklog(self.subscriber, owned)
        self._application = application
        self._session = session
        self._owned = owned

    def on_logon(self, event: LoggedOn, now: Instant) -> None:
        self.subscriber.clear()
        connection = self._owned.connection
        # Start counting from the bytes that the client has read so far. That is 0 on a new socket, but not after a
        # Logon that resets the sequence numbers in mid-session.
        _, self.subscriber.backlog.taken_bytes = connection.count_output()
        if connection.transport is not None:
            # Let the transport buffer almost nothing. Once the kernel's buffer is full, updates must wait in the
            # backlog, where they can still be conflated (decision 263).
            connection.transport.set_write_buffer_limits(high=1)
        self._application.handlers[self._session] = self

    def on_messages(self, messages: Sequence[ApplicationMessage], now: Instant) -> None:
        self._application.update_listed()
        room_bytes = min(_BATCH_BYTES, self._owned.room_bytes)
        for message in messages:
            _send(self._owned, self._answer(message, now), now)
            self._backlog.is_answering = True
            room_bytes = self._backlog.send(room_bytes, now)
        self.schedule_pending()

    def _answer(self, message: ApplicationMessage, now: Instant) -> list[Message]:
        for tag in (REQUEST_ID_TAGS[message.msg_type], *sorted(ROUTING_TAGS.intersection(message.fields))):
            if len(message.fields[tag]) > IDENTIFIER_BYTES:
                detail = f"over {IDENTIFIER_BYTES} bytes"
                self._owned.reject(message, SessionRejectReason.VALUE_INCORRECT, tag, detail, now)
                return []
        try:
            return self.subscriber.on_request(message, now.wall)
        except RequestRejectedError as error:
            self._owned.fix.rejections[error.reason.code.name] += 1
            return [render_reject(message, error.reason)]

    def on_resend_request(self) -> None:
        self.subscriber.on_gap_fill()
        self._backlog.is_answering = True

    def on_updates(self, updates: Mapping[str, InstrumentUpdate], now: Instant, is_from_queue: bool = False) -> None:
        """Send the feed's updates in one write.

        The write is limited to _BATCH_BYTES and to the session's `room_bytes`. The remaining updates go to the backlog.
        `is_from_queue` means that the updates come from the conflating queue of heavy clients.
        """
        owned, subscriber = self._owned, self.subscriber
        if not owned.fix.established:
            return
        try:
            messages = subscriber.on_updates(updates, min(owned.room_bytes, _BATCH_BYTES), now.wall, is_from_queue)
            if subscriber.backlog.is_overrun:
                self._conflate("market_data_backlog_bytes")
            if messages:
                _send(owned, messages, now)
                owned.flush()
            self.schedule_pending()
        except Exception as error:  # Fail only this connection. The other sessions must still get this update.
            owned.connection.failed(error)

    def check_progress(self) -> None:
        """Warn the client if its updates are late, and conflate them if it is too slow. Call this every second."""
        subscriber, backlog, connection = self.subscriber, self.subscriber.backlog, self._owned.connection
        is_full = not connection.writable.is_set()
        # Count a full socket against the client only if the next message is an update. While a long snapshot is being
        # sent, updates pile up behind it even if the client reads fast.
        backlog.count_second(is_full and subscriber.is_update_next, *connection.count_output())
        if backlog.is_overrun:
            self._conflate("market_data_backlog_bytes")
        elif backlog.is_late and backlog.lost_s > MARKET_DATA_BEHIND_S:
            self._conflate("market_data_behind_s")
        subscriber.check_lateness()
        subscriber.send_bands()
        self.schedule_pending()

    def _conflate(self, limit: str) -> None:
        if self.subscriber.notice is None:
            self._application.conflations += 1
            log.warning("market data conflated", session=self._owned.name, limit=limit)
        self.subscriber.conflate()

    def schedule_pending(self) -> None:
        """Have the session send its pending messages as a backlog, as fast as the client reads them."""
        if self.subscriber.has_pending:
            self._owned.catch_up()

    def on_logout(self, end: ConnectionEnd) -> None:
        if self._application.handlers.get(self._session) is self:
            del self._application.handlers[self._session]
        self.subscriber.clear()


class _SnapshotBacklog:
    """The ReportSource of a market data session. Its backlog is the pending updates, snapshots and notices."""

    def __init__(self, subscriber: FixSubscriber, owned: OwnedSession) -> None:
        self.is_answering = False
        """Whether the client may have caused the pending snapshots, by a market data request or a ResendRequest.

        Only then are the snapshots charged to its allowance.
        """
        self._subscriber = subscriber
        self._owned = owned

    def _find_backlog_room(self) -> int:
        """Return how many bytes of the backlog may be sent now.

        Messages should stay in the backlog for as long as possible. Once the session has taken a message, the message
        cannot be conflated, and a notice cannot overtake it. So the output that the session holds for its journal is
        limited to about half of what the client reads in a second. For a fast client, this limit grows during a burst.
        """
        owned, backlog = self._owned, self._subscriber.backlog
        _, taken_bytes = owned.connection.count_output()
        window_bytes = _MIN_WINDOW_BYTES + max(backlog.bytes_per_s, taken_bytes - backlog.taken_bytes) // 2
        return min(window_bytes - owned.held_bytes, _BATCH_BYTES)

    def send(self, room_bytes: int, now: Instant) -> int:
        """Send pending messages until they fill `room_bytes`. Return the room that is left.

        The result is negative if the last messages exceeded the room.
        """
        while room_bytes > 0 and self._subscriber.has_pending:
            is_update = self._subscriber.is_update_next
            messages = self._subscriber.pop_pending(now.wall)
            _send(self._owned, messages, now)
            size = sum(len(body) for _, body in messages)
            # Charge a requested snapshot by its size, because one short request can ask for a very deep book.
            if self.is_answering and not is_update:
                self._owned.connection.charge(size // BYTES_PER_MESSAGE)
            room_bytes -= size
        self.is_answering = self.is_answering and self._subscriber.has_pending
        return room_bytes

    def has_backlog(self) -> bool:
        return self._subscriber.has_pending

    def has_requeued(self) -> bool:
        return False

    async def send_backlog(self) -> bool:
        room_bytes = self._find_backlog_room()
        return self.send(room_bytes, instant()) < room_bytes

    async def go_live(self) -> bool:
        if not self._subscriber.has_pending:
            return True
        # Messages are still pending, so `send_backlog` must have run out of room: too much output is waiting for the
        # journal. Wait until some of that output has been released.
        await self._owned.wait_for_release()
        return False

    def suspend(self) -> None:
        """Do nothing: updates continue, even if snapshots are pending."""

    async def render_resend(self, run: ReportRun, position: int, dialect: str) -> None:
        """Return None: the journal of a market data session has no reports."""


def _send(owned: OwnedSession, messages: Iterable[Message], now: Instant) -> None:
    for msg_type, body in messages:
        owned.fix.send_transient(msg_type, body, now)
