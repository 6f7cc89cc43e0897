"""Renders an order-entry session's reports, its participant's news and the responses to its mass requests."""

import asyncio
from functools import partial

from exchange.records.codec import encode
from exchange.records.platform.session_journal import ReportRun
from exchange.records.trading.entities import Session, find_token_name
from exchange.records.trading.news import NewsDelivered, name_mailbox
from exchange.records.trading.order_entry import MassScope, MassStatusRequest
from exchange.records.trading.trade_tape import ConnectionStateReported, MassStatusReported, Report
from exchange.records.trading.user_stream import UserStreamPayload
from exchange.runtime.times import SECOND_NS, Instant
from gateway.clock import instant
from gateway.fix.codec.messages import Message
from gateway.messages.execution_report import render
from gateway.messages.news import operator_news
from gateway.messages.value_texts import TradeDates
from gateway.order_entry.order_streams import OrderStreams
from gateway.sessions.context import SessionContext
from gateway.sessions.delivery.dispatcher import (
    ControlRecord,
    Records,
    ReportBatch,
    ReportDispatcher,
    ReportStream,
    render_reports,
)
from gateway.sessions.delivery.report_delivery import ReportDelivery
from gateway.sessions.owned_session import OwnedSession

_ORDER_LIST_INTERVAL_NS = SECOND_NS
"""The least time between two lists of a session's live orders.

A session can be configured to get such a list at each Logon. The matcher never throttles the requests for it, so only
this interval limits the records that repeated Logons can cause.
"""


def list_recipients(session: Session) -> tuple[str, ...]:
    """Return the names under which a dispatcher keeps an order-entry session's streams.

    The user streams are under the participant's name, such as `ACME`. The news stream is under the name of the
    participant's mailbox, such as `ACME/news`.
    """
    if find_token_name(session.comp_id) is not None:  # the member API reads the news itself
        return (session.participant,)
    return session.participant, name_mailbox(session.participant)


class OrderReports:
    """The ReportRenderer of an order-entry session."""

    def __init__(self, session: SessionContext, owned: OwnedSession, orders: OrderStreams, dates: TradeDates) -> None:
        self.is_order_list_due = False
        """Whether the list of live orders for the current Logon has yet to be requested."""
        self._session = session
        self._owned = owned
        self._orders = orders
        self._mass_requests = orders.mass_requests
        self._dates = dates
        self._recipients = list_recipients(session.entry)

    def participants(self) -> tuple[str, ...]:
        """See ReportRenderer."""
        return self._recipients

    def is_held(self, stream: ReportStream) -> bool:
        """Return whether a stream's reports must wait until the Logon's list of live orders is complete.

        They wait once the stream's own symbol partition has listed its orders, while other partitions have not.
        """
        return self._mass_requests.awaits_order_list and self._mass_requests.has_listed(stream.symbol_partition_name)

    def awaits_responses(self) -> bool:
        """Return whether the Logon's list of live orders has been requested, and is neither complete nor timed out."""
        return self._mass_requests.awaits_order_list

    # --- reports

    def subscribe(self, delivery: ReportDelivery, dispatcher: ReportDispatcher, participant: str) -> None:
        """See ReportRenderer."""
        dispatcher.subscribe_order_entry(participant, delivery, partial(self._on_control_record, delivery))

    def render_backlog(
        self, delivery: ReportDelivery, stream: ReportStream, first: int, records: Records, unsent: int
    ) -> int:
        """See ReportRenderer. `unsent` is not needed, because for order entry it always equals `first`."""
        records = self._truncate_at_order_list(records)
        for _, output in render_reports(stream, records, first, {self._session.name: delivery}, [None] * len(records)):
            if isinstance(output, ReportBatch):
                delivery.send_reports(stream, output, instant())
            else:
                self._on_control_record(delivery, stream, output, instant())
        return len(records)

    def _truncate_at_order_list(self, records: Records) -> Records:
        """Cut `records` off after this partition's part of the Logon's list of live orders.

        This applies only while the list is incomplete. The dropped records are read again once every partition has
        listed its orders, or the request for the list has timed out.
        """
        if self._mass_requests.awaits_order_list:
            for index, record in enumerate(records, 1):
                if isinstance(record, MassStatusReported) and record.scope == MassScope.AT_LOGON:
                    return records[:index]
        return records

    def render_resend(self, run: ReportRun, position: int, record: UserStreamPayload, dialect: str) -> Message:
        """See ReportRenderer. Order-entry reports do not depend on the dialect."""
        if isinstance(record, NewsDelivered):
            return operator_news(record, self._session.entry.participant)
        assert isinstance(record, Report)
        return render(record, run.stream.partition("/")[0], self._session.name, dates=self._dates)

    # --- mass requests

    async def send_requested(self, delivery: ReportDelivery, is_idle: bool) -> bool:
        """Request the Logon's list of live orders, if it is due and no backlog can be sent (`is_idle`).

        If the previous list was requested too recently, only wait for the interval to pass. A later call then sends the
        request. Return True after a request or a wait.
        """
        if not (is_idle and self.is_order_list_due):
            return False
        if (wait_ns := self._session.next_order_list_at - instant().monotonic) > 0:
            await asyncio.sleep(wait_ns / SECOND_NS)
        else:
            self._request_order_list()
        return True

    def _request_order_list(self) -> None:
        """Send a mass status request for the session's live orders to every symbol partition."""
        self.is_order_list_due = False
        self._session.next_order_list_at = instant().monotonic + _ORDER_LIST_INTERVAL_NS
        index, number = self._orders.last_received
        request = MassStatusRequest(
            sequence_index=index,
            msg_seq_num=number,
            route=b"",
            request_id=f"LOGON-{index}-{self._owned.fencing_token}",
            scope=MassScope.AT_LOGON,
            symbol=None,
            side=None,
            whole_participant=False,
            targets=tuple(self._orders.writers),
        )
        self._mass_requests.track_logon_request(request, instant().monotonic)
        self._orders.broadcast(encode(request))

    def _on_control_record(
        self, delivery: ReportDelivery, stream: ReportStream, control: ControlRecord, now: Instant
    ) -> None:
        """Handle a user stream record that updates the connection state or a mass request."""
        position, record = control
        if isinstance(record, ConnectionStateReported):
            self._orders.on_connection_state(stream.symbol_partition_name, record)
            return
        if delivery.is_requeued(stream.name, position):
            # The record was already processed before a sequence reset. The response that it led to is requeued as a
            # stored message, so do not build it again.
            return
        response = self._mass_requests.on_record(stream.symbol_partition_name, record, now.monotonic)
        if response is not None:
            delivery.send_summary(stream, record.cause, response, now)
        # Save the read cursor and the open mass requests in the same state record. Otherwise the next owner could count
        # this partition's response twice, or not at all.
        delivery.mark_consumed(stream.name, position)
        delivery.save_state(self._orders.save_mass_requests)

    def send_partial_responses(self, delivery: ReportDelivery, now: Instant) -> None:
        """Send one partial response for each mass request that has timed out."""
        # While the session catches up, the partitions' responses may be waiting in its backlog. So restart the timeouts
        # instead of letting them expire.
        if delivery.is_catching_up():
            self._mass_requests.restart_timeouts(now.monotonic)
        for response in self._mass_requests.overdue(now.monotonic):
            self._owned.fix.send_stored(*response, now)
            delivery.save_state(self._orders.save_mass_requests)
