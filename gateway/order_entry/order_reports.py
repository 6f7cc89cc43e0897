"""Sends an order-entry session its reports and the responses to its mass requests.

The backlog is a set of read positions in the participant's streams, so pending reports use no memory (architecture,
sessions).
"""

import asyncio
from collections.abc import Sequence

from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.platform.session_journal import ReportRun
from ordinal.exchange.records.trading.order_entry import MassScope, MassStatusRequest
from ordinal.exchange.records.trading.trade_tape import ConnectionStateReported, MassStatusReported, Report
from ordinal.exchange.records.trading.user_feed import decode_user_feed
from ordinal.exchange.streams.api import HistoryRemovedError
from ordinal.gateway.clock import instant
from ordinal.gateway.fix.codec.messages import Message
from ordinal.gateway.fix.dictionary.tags import POSS_RESEND
from ordinal.gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from ordinal.gateway.messages.execution_report import render
from ordinal.gateway.order_entry.order_streams import OrderStreams
from ordinal.gateway.sessions.context import SessionContext
from ordinal.gateway.sessions.delivery.dispatcher import (
    Batch,
    ControlRecord,
    Feed,
    Records,
    ReportDispatcher,
    render_reports,
    send_reports,
)
from ordinal.gateway.sessions.delivery.feed_reader import FeedReader, wait_for_progress
from ordinal.gateway.sessions.delivery.levels import Levels

_ORDER_LIST_INTERVAL_NS = NANOSECONDS_PER_SECOND
"""The least time between the lists of two Logons. The matcher never throttles these, so this bounds their records."""


class OrderReports:
    """The ReportSource of an order-entry session."""

    def __init__(
        self, session: SessionContext, orders: OrderStreams, dispatcher: ReportDispatcher, levels: Levels
    ) -> None:
        self.is_order_list_due = False
        """True until the list of live orders that follows a Logon has been requested."""
        self._session = session
        self._orders = orders
        self._owned = orders.owned
        self._state = orders.owned.journal.state
        self._mass_requests = orders.mass_requests
        self._dispatcher = dispatcher
        self._reader = FeedReader(orders.owned, session.level, levels, lambda _: dispatcher)
        self._control_record_ends: dict[str, int] = {}

    def _feeds(self) -> Sequence[Feed]:
        return self._dispatcher.feeds(self._session.entry.participant)

    def has_backlog(self) -> bool:
        """See ReportSource."""
        return any(self._state.read.get(feed.name, 0) < feed.end for feed in self._feeds())

    def has_requeued(self) -> bool:
        """See ReportSource."""
        return self._reader.has_requeued(self._feeds())

    async def go_live(self) -> bool:
        """See ReportSource."""
        if self._mass_requests.awaits_order_list or not self._reader.can_go_live(self._feeds()):
            await wait_for_progress(self._dispatcher)
            return False
        self._reader.clear()
        self._dispatcher.go_live(self._session, self.on_control_record)
        return True

    def suspend(self) -> None:
        """See ReportSource."""
        self._dispatcher.suspend(self._session)
        self._state.read |= {feed.name: feed.end for feed in self._feeds()}

    async def render_resend(self, run: ReportRun, position: int, dialect: str) -> Message | None:
        """See ReportSource. Order-entry reports do not depend on the dialect."""
        payload = await self._reader.read_sent(run.stream, position)
        if payload is None:
            return None
        report = decode_user_feed(payload)
        assert isinstance(report, Report)
        return render(report, run.stream.partition("/")[0], self._session.name, dates=self._dispatcher.dates)

    async def send_backlog(self) -> bool:
        """See ReportSource. The list of live orders is requested once the backlog is empty."""
        feed = self._next_backlog_feed()
        if feed is not None:
            try:
                await self._send_batch(feed)
            except HistoryRemovedError:  # removed or lost reports must not lock the session out
                await self._reader.skip_missing(feed.name, self._state.read.get(feed.name, 0))
        elif not self.is_order_list_due:
            return False
        elif (wait_ns := self._session.next_order_list_at - instant().monotonic) > 0:
            await asyncio.sleep(wait_ns / NANOSECONDS_PER_SECOND)
        else:
            self._request_order_list()
        self._session.check_in_flight()
        return True

    def _next_backlog_feed(self) -> Feed | None:
        for feed in self._feeds():
            if self._mass_requests.awaits_order_list and self._mass_requests.has_listed(feed.symbol_partition_name):
                continue  # its later reports wait until the other partitions have listed their orders
            if self._state.read.get(feed.name, 0) < feed.end and self._reader.is_committed(feed):
                return feed
        return None

    async def _send_batch(self, feed: Feed) -> None:
        first = self._state.read.get(feed.name, 0)
        payloads = await self._reader.read_batch(feed, first)
        if payloads is None:
            return
        records = self._truncate_at_order_list([decode_user_feed(payload) for payload in payloads])
        for batch in render_reports(feed, records, first, {self._session.name: self._session}, [None] * len(records)):
            if isinstance(batch, Batch):
                send_reports(feed, batch, instant())
            else:
                self.on_control_record(feed, batch, instant())
        # Journal the reports before any state record that counts them as sent.
        self._owned.flush()
        self._state.read[feed.name] = first + len(records)

    def _truncate_at_order_list(self, records: Records) -> Records:
        """Truncate the records at the end of the Logon's order list, while that list is incomplete."""
        if self._mass_requests.awaits_order_list:
            for index, record in enumerate(records, 1):
                if isinstance(record, MassStatusReported) and record.scope == MassScope.AT_LOGON:
                    return records[:index]
        return records

    # --- mass requests

    def _request_order_list(self) -> None:
        """Send a mass status request for the session's live orders to every symbol partition."""
        self.is_order_list_due = False
        self._session.next_order_list_at = instant().monotonic + _ORDER_LIST_INTERVAL_NS
        index, number = self._orders.last_received
        request_id = f"LOGON-{index}-{self._owned.store.writer.fencing_token}"
        targets = tuple(self._orders.writers)
        request = MassStatusRequest(index, number, b"", request_id, MassScope.AT_LOGON, None, None, False, targets)
        self._mass_requests.track_logon_request(request, instant().monotonic)
        self._session.in_flight += len(targets)
        self._orders.broadcast(encode(request))

    def on_control_record(self, feed: Feed, control: ControlRecord, now: Instant) -> None:
        """Handle a user stream record that updates the connection state or a mass request."""
        _, position, record = control
        symbol_partition = feed.symbol_partition_name
        if isinstance(record, ConnectionStateReported):
            self._orders.on_connection_state(symbol_partition, record)
            return
        if position < self._state.poss_resend_below_position.get(feed.name, 0):
            return  # counted before a reset, which requeues the original response
        answer = self._mass_requests.on_record(symbol_partition, record, now.monotonic)
        if answer is not None:
            msg_type, body = answer
            is_poss_resend = record.cause < self._state.poss_resend_below_cause.get(symbol_partition, 0)
            self._owned.fix.send_stored(msg_type, POSS_RESEND + body if is_poss_resend else body, now)
        self._control_record_ends[feed.name] = position + 1
        self._owned.store.request_state(self._save_progress)

    def send_partial_responses(self, now: Instant) -> None:
        """Send one partial response for each mass request that has timed out."""
        for answer in self._mass_requests.overdue(now.monotonic):
            self._owned.fix.send_stored(*answer, now)
            self._owned.store.request_state(self._save_progress)

    def _save_progress(self) -> None:
        """Update the journal state, so that the next owner counts each partition's response exactly once."""
        for feed, end in self._control_record_ends.items():
            self._state.read[feed] = max(end, self._state.read.get(feed, 0))
        self._control_record_ends.clear()
        self._orders.save_mass_requests()
