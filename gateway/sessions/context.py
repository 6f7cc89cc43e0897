"""A gateway's state for one FIX session: sequence numbers, journal and report backlog.

The backlog is a set of read positions in the participant's streams, so pending reports use no memory (architecture,
sessions).
"""

import asyncio
from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from exchange.hosting.process_config import SessionEntry
from exchange.records.codec import encode
from exchange.records.platform.session_journal import StateChangeReason
from exchange.records.trading.order_entry import MassScope, MassStatusRequest
from exchange.records.trading.trade_tape import ConnectionStateReported, MassCanceled, MassStatusReported
from exchange.streams.api import ExclusivePublication
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.fix.instant import Instant
from gateway.fix.reject_reasons import Reason
from gateway.fix.session.session import Session
from gateway.sessions.connection_state import ConnectionEnd, SessionConnectionState
from gateway.sessions.journal import SessionJournal
from gateway.sessions.mass_requests import MassRequests
from gateway.sessions.throttle import Throttle


class Connection(Protocol):
    """The operations on a session's connection that report delivery needs."""

    def flush(self) -> None:
        """Send the FIX session's output, and close the connection if the session requires it."""

    def check_in_flight(self) -> None:
        """Pause or resume reading, depending on the number of unanswered requests."""

    def serve(self) -> None:
        """Start sending the backlog, followed by live reports."""

    def request_order_list(self) -> None:
        """Request the list of live orders that follows a Logon."""

    async def drained(self) -> None:
        """Wait until the connection can accept more output."""

    def probe(self) -> None:
        """Check whether an idle client is alive, because another connection wants the session."""

    def abort(self) -> None:
        """Close the connection and discard unsent data."""

    def log_out(self, reason: Reason, end: ConnectionEnd) -> None:
        """Send a Logout if the session is established, otherwise close. `end` determines cancel on disconnect."""


class LiveDispatcher(Protocol):
    """Delivers live reports to sessions."""

    def suspend(self, session: "SessionContext") -> None:
        """Stop live delivery to the session. Later reports become its backlog."""


class _UnsettledBatch(NamedTuple):
    """A batch staged for an order stream: its sequence index, first MsgSeqNum and end position."""

    sequence_index: int
    first_number: int
    writer: ExclusivePublication
    end: int


class OwnedSession:
    """The state that a gateway holds from acquiring a session until releasing it.

    `connection_state` is set for sessions that use cancel on disconnect.

    `sequenced` holds the inbound MsgSeqNums above `settled_inbound_seq_num` that are already in order streams. They are
    skipped if the member resends them.

    `processing_from` is the first inbound MsgSeqNum being processed, or None. If processing fails, these messages do
    not count as settled, so the member is asked to resend them.

    `orders_due` is true until the list of live orders that follows a Logon has been requested.
    """

    __slots__ = (
        "_control_record_ends",
        "_sent_partial_response",
        "_settled_out",
        "_unjournalled",
        "_unsettled",
        "connection_state",
        "fix",
        "journal",
        "journal_writer",
        "mass_requests",
        "orders",
        "orders_due",
        "processing_from",
        "sequenced",
    )  # fmt: skip

    def __init__(
        self,
        fix: Session,
        journal: SessionJournal,
        journal_writer: ExclusivePublication,
        orders: dict[str, ExclusivePublication],
        sequenced: set[int],
        mass_requests: MassRequests,
    ) -> None:
        self.fix = fix
        self.journal = journal
        self.journal_writer = journal_writer
        self.orders = orders
        self.sequenced = sequenced
        self.mass_requests = mass_requests
        self.connection_state: SessionConnectionState | None = None
        self.processing_from: int | None = None
        self.orders_due = False
        self._control_record_ends: dict[str, int] = {}
        self._sent_partial_response = False
        self._unjournalled: deque[tuple[int, int]] = deque()
        self._settled_out = fix.next_out
        self._unsettled: deque[_UnsettledBatch] = deque()

    @property
    def last_received(self) -> tuple[int, int]:
        """The sequence index and MsgSeqNum of the last inbound message. Gateway-generated records carry these."""
        return self.fix.sequence_index, max(
            self.fix.next_in - 1, *self.sequenced, 0
        ) if self.sequenced else self.fix.next_in - 1

    def on_published(self, sequence_index: int, first_number: int, writer: ExclusivePublication) -> None:
        """Track a batch staged for an order stream, starting at MsgSeqNum `first_number`."""
        self._unsettled.append(_UnsettledBatch(sequence_index, first_number, writer, writer.next))

    def journal_used_numbers(self, feeds: Sequence[str]) -> list[bytes]:
        """Return journal records for the sequence numbers used since the last call, and for inbound progress."""
        used = self.fix.drain_sent()
        # Journal the first inbound message after a venue-side reset, so the reset is not announced again.
        is_first_inbound = not used and not self.journal.state.settled_inbound_seq_num and self.fix.next_in > 1
        if not used and not self._control_record_ends and not is_first_inbound:
            return []
        self.update_settled_inbound()
        payloads = self.journal.record_used(used, feeds)
        self.journal.acknowledge(self.fix.acked_seq_num)
        if self._control_record_ends or self._sent_partial_response or is_first_inbound:
            payloads.append(self._record_progress())
        self._unjournalled.append((self.journal.position, self.fix.next_out))
        return payloads

    @property
    def unsettled_seq_nums(self) -> int:
        """The count of used outbound sequence numbers whose journal records are not settled."""
        while self._unjournalled and self._unjournalled[0][0] <= self.journal_writer.settled:
            _, self._settled_out = self._unjournalled.popleft()
        return self.fix.next_out - self._settled_out

    def on_control_record(
        self,
        feed: str,
        position: int,
        symbol_partition: str,
        report: MassCanceled | MassStatusReported | ConnectionStateReported,
        now: Instant,
    ) -> None:
        """Handle a user stream record that updates the connection state or a mass request.

        The reports that precede it must already have sequence numbers.
        """
        if isinstance(report, ConnectionStateReported):
            if self.connection_state is not None:
                self.connection_state.on_report(symbol_partition, report)
            return
        if position < self.journal.state.poss_resend_below_position.get(feed, 0):
            return  # counted before a reset, which requeues the original response
        answer = self.mass_requests.on_record(symbol_partition, report, now.monotonic)
        if answer is not None:
            msg_type, body = answer
            is_poss_resend = report.cause < self.journal.state.poss_resend_below_cause.get(symbol_partition, 0)
            self.fix.send_stored(msg_type, POSS_RESEND + body if is_poss_resend else body, now)
        self._control_record_ends[feed] = position + 1

    def request_order_list(self, now: Instant) -> bytes:
        """Return the mass status request for the session's live orders, to be sent to every symbol partition."""
        self.orders_due = False
        epoch, number = self.last_received
        request_id = f"LOGON-{epoch}-{self.journal_writer.fencing_token}"
        targets = tuple(self.orders)
        request = MassStatusRequest(epoch, number, b"", request_id, MassScope.AT_LOGON, None, None, False, targets)
        self.mass_requests.track_logon_request(request, now.monotonic)
        return encode(request)

    def send_partial_responses(self, now: Instant) -> None:
        """Send one partial response for each mass request that has timed out."""
        for answer in self.mass_requests.overdue(now.monotonic):
            self.fix.send_stored(*answer, now)
            self._sent_partial_response = True

    def _record_progress(self) -> bytes:
        """Return a state record, so that the next owner counts each partition's response exactly once."""
        state = self.journal.state
        for feed, end in self._control_record_ends.items():
            state.read[feed] = max(end, state.read.get(feed, 0))
        self._control_record_ends.clear()
        self._sent_partial_response = False
        state.mass_requests = self.mass_requests.state()
        _, state.mass_requests_seq_num = self.last_received
        return self.journal.record_state(StateChangeReason.UPDATED)

    @property
    def next_deadline(self) -> int | None:
        """The next timer deadline, in monotonic nanoseconds."""
        deadlines = [due for due in (self.fix.next_deadline, self.mass_requests.next_deadline()) if due is not None]
        return min(deadlines, default=None)

    def update_settled_inbound(self) -> None:
        """Recompute the MsgSeqNum up to which all inbound messages are settled."""
        unsettled = self._unsettled
        while unsettled and (
            unsettled[0].end <= unsettled[0].writer.settled or unsettled[0].sequence_index < self.fix.sequence_index
        ):
            unsettled.popleft()
        expected = unsettled[0].first_number if unsettled else self.fix.next_in
        if self.processing_from is not None:
            expected = min(expected, self.processing_from)
        self.journal.state.settled_inbound_seq_num = expected - 1


@dataclass(slots=True, eq=False)
class SessionContext:
    """A configured session, whether or not this gateway currently owns it.

    `live`: reports are sent as they arrive. Otherwise the journal state defines the backlog.
    `owned`: None unless this gateway owns the session.
    `releasing`: the task that releases it. `fencing_token` and `last_numbers`, which is (next_in, next_out), are from
    the last time this gateway owned it.
    `in_flight`: published requests whose responses have not been read. Neither a new logon nor a reset clears it.
    `rejections`: matcher rejects by code. The FIX session counts its own rejects.
    `announced_reset`: the last reset announced to the client in advance, in seconds UTC.
    `authentication_failed`: set by a Logon with invalid credentials and cleared by a successful Logon.
    `logon_lock`: serializes Logons, because a rejected one also owns the session while its Logout is journalled.
    `throttle`: shared by all connections of the session.
    `level`: how many committers must hold a report's cause, if that is above the venue's settle level.
    """

    entry: SessionEntry
    user_partition: str
    owned: OwnedSession | None = None
    releasing: asyncio.Task[None] | None = None
    fencing_token: int = 0
    last_numbers: tuple[int, int] | None = None
    connection: Connection | None = None
    live: bool = False
    throttle: Throttle | None = None
    level: int | None = None
    in_flight: int = 0
    rejections: Counter[str] = field(default_factory=Counter)
    announced_reset: int = 0
    authentication_failed: bool = False
    logon_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    @property
    def default_account(self) -> bytes | None:
        """Account(1) of orders that have none."""
        account = self.entry.options.default_account
        return None if account is None else account.encode("latin-1")

    @property
    def name(self) -> str:
        """The member's SenderCompID, which identifies the session in records."""
        return self.entry.comp_id

    @property
    def numbers(self) -> tuple[int | None, int | None]:
        """(next_in, next_out), as this gateway last knew them."""
        if self.owned is not None:
            return self.owned.fix.next_in, self.owned.fix.next_out
        return self.last_numbers or (None, None)

    def poss_resend_end(self, stream: str) -> int:
        """Return the user stream position below which reports were already sent before a reset."""
        assert self.owned is not None
        return self.owned.journal.state.poss_resend_below_position.get(stream, 0)

    def on_response(self) -> None:
        """Record that one in-flight request has been answered."""
        if self.in_flight:
            self.in_flight -= 1
