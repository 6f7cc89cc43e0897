"""Journals a session's outbound messages before they are sent (architecture, sessions: journal)."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence

import msgspec

from exchange.records.platform.session_journal import StateChangeReason
from exchange.streams.api import ExclusivePublication, StreamClient
from gateway.fix.session.session import Session
from gateway.sessions.journal import SessionJournal


class _UnsettledBatch(msgspec.Struct, frozen=True, gc=False):
    """Inbound messages staged for a stream: their sequence index, first MsgSeqNum and end position."""

    sequence_index: int
    first_seq_num: int
    writer: ExclusivePublication
    end: int


class MessageStore:
    """Writes one session's journal, and holds its output until the journal records are sequenced.

    The owner stops reading the socket while `held_bytes` exceeds `outbound_bytes`. `feed_names` maps the stream numbers
    in `Session.send_applications` to user stream names.
    """

    def __init__(
        self,
        fix: Session,
        journal: SessionJournal,
        client: StreamClient,
        writer: ExclusivePublication,
        feed_names: Sequence[str],
    ) -> None:
        self.journal = journal
        self.client = client
        self.writer = writer
        self.held_bytes = 0
        """The output added since the store was last empty."""
        self.empty = asyncio.Event()
        self.empty.set()
        self.processing_from: int | None = None
        """The first inbound MsgSeqNum being processed. If processing fails, the member must resend from there."""
        self._fix = fix
        self._feed_names = feed_names
        self._held: deque[tuple[int, bytes]] = deque()
        """Pairs of (journal end that must be sequenced first, output)."""
        self._is_state_due = False
        self._update_state: Callable[[], None] | None = None
        self._unsettled_out: deque[tuple[int, int]] = deque()
        """Pairs of (journal end, next outbound MsgSeqNum)."""
        self._settled_out = fix.next_out
        self._unsettled_in: deque[_UnsettledBatch] = deque()

    # --- outbound messages

    def store_output(self) -> None:
        """Journal the session's new output, and hold it for `pop_sendable`."""
        data = self._fix.data_to_send()
        self.record_sent()
        if data:
            self._held.append((self.writer.next, data))
            self.held_bytes += len(data)
            self.empty.clear()

    def pop_sendable(self) -> bytes:
        """Remove and return the output whose journal records are sequenced."""
        held, appended, ready = self._held, self.writer.appended, []
        while held and held[0][0] <= appended:
            ready.append(held.popleft()[1])
        if not held:
            self.held_bytes = 0
            self.empty.set()
        return b"".join(ready)

    def record_sent(self) -> None:
        """Journal the sequence numbers used since the last call, followed by the state if that is due."""
        fix, journal = self._fix, self.journal
        used = fix.drain_sent()
        if not used and not journal.state.settled_inbound_seq_num and fix.next_in > 1:
            self._is_state_due = True  # the first message after a venue-side reset, which must not be announced again
        if not used and not self._is_state_due:
            return
        self.update_settled_inbound()
        payloads = journal.record_used(used, self._feed_names)
        journal.acknowledge(fix.acked_seq_num)
        if self._is_state_due:
            if self._update_state is not None:
                self._update_state()
            self._is_state_due, self._update_state = False, None
            payloads.append(journal.record_state(StateChangeReason.UPDATED))
        self._unsettled_out.append((journal.position, fix.next_out))
        self.writer.stage(payloads)

    @property
    def unsettled_seq_nums(self) -> int:
        """The count of used outbound sequence numbers whose journal records are not settled."""
        while self._unsettled_out and self._unsettled_out[0][0] <= self.writer.settled:
            _, self._settled_out = self._unsettled_out.popleft()
        return self._fix.next_out - self._settled_out

    # --- inbound messages

    def on_published(self, sequence_index: int, first_seq_num: int, writer: ExclusivePublication) -> None:
        """Count the inbound messages from MsgSeqNum `first_seq_num` as unsettled until `writer` has settled them."""
        self._unsettled_in.append(_UnsettledBatch(sequence_index, first_seq_num, writer, writer.next))

    def update_settled_inbound(self) -> None:
        """Recompute the MsgSeqNum up to which all inbound messages are settled."""
        unsettled = self._unsettled_in
        while unsettled and (
            unsettled[0].end <= unsettled[0].writer.settled or unsettled[0].sequence_index < self._fix.sequence_index
        ):
            unsettled.popleft()
        expected = unsettled[0].first_seq_num if unsettled else self._fix.next_in
        if self.processing_from is not None:
            expected = min(expected, self.processing_from)
        self.journal.state.settled_inbound_seq_num = expected - 1

    # --- session state

    def request_state(self, update: Callable[[], None] | None = None) -> None:
        """Journal the state directly after the messages sent so far.

        `update` is called in between, to make changes that are valid only once those messages are in the journal.
        """
        self._is_state_due, self._update_state = True, update

    def close(self) -> None:
        """Give up the journal, so that any gateway can acquire the session."""
        self._update_state = None
        self.writer.release()
