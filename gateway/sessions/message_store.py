"""Journals a session's outbound messages before they are sent (architecture, sessions: journal).

Market data is the exception. It is never resent, so after a failover the next owner only has to avoid reusing its
sequence numbers. Journalling every update for every subscriber would fill the log and delay orders. A market data
session therefore *sends ahead*: it sends first, and journals in batches. This is safe as long as it is ahead by fewer
sequence numbers than the next owner skips after a failure (decision 58).
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence

from exchange.records.platform.session_journal import StateChangeReason
from exchange.streams.api import ExclusivePublication, StreamClient
from gateway.fix.session.session import Session
from gateway.sessions.journal import SessionJournal

_RECORD_MESSAGES = 500
"""The number of sent messages at which a market data session journals them, in one batch.

If half of `max_ahead` is less, that number applies instead.
"""


class MessageStore:
    """Writes one session's journal, and holds its output until the journal records are sequenced.

    `journal_lag.py` decides what pauses if `held_bytes` grows. `stream_names` maps the stream numbers in
    `Session.send_applications` to user stream names.

    If `max_ahead` is above 0, the session sends ahead: its output is held only if more than `max_ahead` sequence
    numbers wait to become durable. `max_ahead` is 0 for a session that sends reports.
    """

    def __init__(
        self,
        fix: Session,
        journal: SessionJournal,
        client: StreamClient,
        writer: ExclusivePublication,
        stream_names: Sequence[str],
        max_ahead: int = 0,
    ) -> None:
        self.max_ahead = max_ahead
        self.journal = journal
        self.client = client
        self.writer = writer
        self.held_bytes = 0
        """The size of the output that waits for its journal records."""
        self.processing_from: int | None = None
        """The first inbound MsgSeqNum being processed. If processing fails, the member must resend from there."""
        self._fix = fix
        self._progress = fix.progress
        self._stream_names = stream_names
        self._held: deque[tuple[int, bytes]] = deque()
        """The output that waits for the journal, as (journal end, bytes).

        The bytes may be sent once the journal is sequenced up to that end.
        """
        self._released: asyncio.Event | None = None
        """Set when some held output is released. It is None unless a task waits in `wait_for_release`."""
        self._is_state_due = False
        self._update_state: Callable[[], None] | None = None
        self._pending_out: deque[tuple[int, int]] = deque()
        """The journal writes that may not be durable yet.

        Each is (the journal's end after the write, the next outbound MsgSeqNum after the write).
        """
        self._durable_out = fix.next_out
        self._pending_in: deque[tuple[int, int, ExclusivePublication, int]] = deque()
        """The published batches of inbound messages that may not be durable yet.

        Each is (sequence index, first MsgSeqNum, writer of the order stream, the stream's end after the batch).
        """

    # --- outbound messages

    def store_output(self) -> bool:
        """Journal the session's new output, and hold it for `pop_sendable`. Return whether any output is sendable.

        If the session may send ahead, the output is journalled only when a batch is due, and does not wait for that.
        """
        data, held = self._fix.data_to_send(), self._held
        if self.max_ahead and self.count_not_durable() <= self.max_ahead:
            awaited_end = 0
            if self._is_record_due():
                self.record_sent()
        else:
            self.record_sent()
            awaited_end = self.writer.next
        if data:
            held.append((awaited_end, data))
            self.held_bytes += len(data)
        return held[0][0] <= self.writer.appended if held else False

    def _is_record_due(self) -> bool:
        """Return whether a session that sends ahead should journal its messages now."""
        # Journal the inbound MsgSeqNum as soon as it changes. Otherwise, after a failover, the next owner would ask for
        # messages that were already processed. The client would then resend its subscription requests, and subscribe
        # twice.
        state = self.journal.state
        has_new_input = self._progress.next_in != state.settled_inbound_seq_num + 1
        if has_new_input or self._is_state_due or self._fix.sequence_index != state.sequence_index:
            return True
        # Output is held once more than `max_ahead` MsgSeqNums wait to become durable. So journal at half that number at
        # the latest. The record then has time to become durable before the limit is reached.
        return len(self._progress.sent) >= min(_RECORD_MESSAGES, self.max_ahead // 2)

    def pop_sendable(self) -> bytes:
        """Remove and return the output whose journal records are sequenced."""
        held, appended, ready = self._held, self.writer.appended, []
        while held and held[0][0] <= appended:
            ready.append(held.popleft()[1])
        data = b"".join(ready)
        self.held_bytes -= len(data)
        if self._released is not None and ready:
            self._released.set()
            self._released = None
        return data

    async def wait_for_release(self) -> None:
        """Wait until some of the held output is released. Return at once if none is held.

        Do not call this in a loop until `held_bytes` is 0. A busy session may always have some output held.
        """
        if self._held:
            self._released = self._released or asyncio.Event()
            await self._released.wait()

    def record_sent(self) -> None:
        """Journal the sequence numbers used since the last call, followed by the state if that is due."""
        fix, progress, journal = self._fix, self._progress, self.journal
        if journal.state.old_logons_from and journal.state.old_logons_from != fix.numbers.old_logons_from:
            # After the venue has reset the sequence numbers, `old_logons_from` rises if the client logs on with its old
            # numbers, and becomes 0 once it uses the new ones. Journal each change, because the next owner needs the
            # value to tell which numbers a Logon uses.
            self._is_state_due = True
        if not progress.sent and not self._is_state_due:
            return
        self.update_durable_inbound()
        payloads = journal.record_used(fix.drain_sent(), self._stream_names)
        journal.acknowledge(fix.acked_seq_num)
        if self._is_state_due:
            if self._update_state is not None:
                self._update_state()
            self._is_state_due, self._update_state = False, None
            journal.state.old_logons_from = fix.numbers.old_logons_from
            payloads.append(journal.record_state(StateChangeReason.UPDATED))
        self._pending_out.append((journal.position, progress.next_out))
        self.writer.stage(payloads)

    def count_not_durable(self) -> int:
        """Return the count of used outbound sequence numbers whose journal records are not durable."""
        pending = self._pending_out
        while pending and pending[0][0] <= self.writer.durable:
            _, self._durable_out = pending.popleft()
        return self._progress.next_out - self._durable_out

    # --- inbound messages

    def on_published(self, sequence_index: int, first_seq_num: int, writer: ExclusivePublication) -> None:
        """Track the inbound messages from `first_seq_num` on, just published to `writer`, until they are durable."""
        self._pending_in.append((sequence_index, first_seq_num, writer, writer.next))

    def update_durable_inbound(self) -> None:
        """Recompute the MsgSeqNum up to which all inbound messages are durable."""
        pending, expected = self._pending_in, self._progress.next_in
        while pending:
            sequence_index, first_seq_num, writer, end = pending[0]
            if end > writer.durable and sequence_index >= self._fix.sequence_index:
                expected = first_seq_num
                break
            pending.popleft()
        if self.processing_from is not None:
            expected = min(expected, self.processing_from)
        self.journal.state.settled_inbound_seq_num = expected - 1

    # --- session state

    def request_state(self, update: Callable[[], None] | None = None) -> None:
        """Have the next `record_sent` journal the state, directly after the messages sent so far.

        `update` is called after those messages are journalled and before the state is. Use it for changes that are
        valid only once the messages are in the journal.
        """
        self._is_state_due, self._update_state = True, update or self._update_state

    def write_state(self, reason: StateChangeReason) -> None:
        """Journal the state now. The caller must first journal every message that the state counts as sent."""
        self.writer.stage([self.journal.record_state(reason)])

    def close(self) -> None:
        """Give up the journal, so that any gateway can acquire the session."""
        self._update_state = None
        self.writer.release()
