"""Sends resends and the report backlog to a session that is not live.

Each connection has at most one replay task. The task is cancelled when the connection closes. Records are read in
batches at the speed of the socket, so a large replay uses bounded memory and does not block other sessions.
"""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Protocol

from exchange.records.platform.session_journal import (
    AdministrativeRun,
    JournalRange,
    ReportRun,
    StateChangeReason,
    StoredRun,
)
from exchange.runtime.pacer import Pacer
from exchange.runtime.times import Instant, UtcNs
from exchange.streams.api import LogError
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, POSS_RESEND, REJECT
from gateway.fix.reject_reasons import Reason
from gateway.fix.session.events import ResendRange
from gateway.fix.session.session import Session
from gateway.messages.application_sequencing import NOT_RESENT_AFTER_RESET
from gateway.messages.dictionary.translation import translate_message
from gateway.messages.dictionary.wire_format import WireFormat, select_resend_format
from gateway.messages.news import LostRange, history_removed_news, journal_lost_news
from gateway.messages.rejects import GatewayRejectReason
from gateway.messages.trade_capture import is_subscription_ack
from gateway.messages.venue_session import wire_format_of
from gateway.sessions.journal_reader import MissingRun, SentRun, read_runs_between, read_runs_from
from gateway.sessions.message_store import MessageStore

log = logger()

_NOT_REQUEUED = NOT_RESENT_AFTER_RESET | {REJECT, BUSINESS_MESSAGE_REJECT}
"""The MsgTypes that are not sent again after a sequence reset.

They include rejects, because a reject's RefSeqNum(45) would identify a different message after the reset.
"""
_RECORDS_PER_BATCH = 100
"""The most records that a session replays at once, before it checks its socket and the pacer again."""


class ReportSource(Protocol):
    """Provides a session's reports, which are rendered from user streams. The journal stores only their positions."""

    def has_backlog(self) -> bool:
        """Return whether a session that is not live has unsent reports."""

    def has_requeued(self) -> bool:
        """Return whether any requeued reports are still unsent.

        They must go out before the other requeued messages, whose bodies are stored in the journal. Such a message, for
        example a mass cancel report, may summarize the reports.
        """

    async def send_backlog(self) -> bool:
        """Send the next batch of the backlog. Return False, without waiting, if there is nothing to do now."""

    async def go_live(self) -> bool:
        """Start live delivery at once and return True. If that is not possible yet, wait briefly and return False."""

    def suspend(self) -> None:
        """Stop live delivery and save the read positions."""

    async def render_resend(self, run: ReportRun, position: int, dialect: str) -> Message | None:
        """Render a report as it was first sent, but omit any PossResend(97). Return None if its record was removed."""


class _ReplayedSession(Protocol):
    """The part of OwnedSession that a replay uses."""

    name: str
    fix: Session
    batch_size: int
    active: bool
    live: bool

    def flush(self) -> None: ...

    def queue_logout(self, reason: Reason, now: Instant) -> None: ...

    async def drained(self) -> None: ...


def batch_size(unsettled_seq_nums: int) -> int:
    """Return how many new messages a replay may send at once, given the limit `unsettled_seq_nums`."""
    return max(1, min(_RECORDS_PER_BATCH, unsettled_seq_nums // 4))


def _is_requeued(run: StoredRun) -> bool:
    """Return whether a stored message is sent again after a reset.

    The acknowledgement of a subscription is not, because a reset ends every subscription.
    """
    return run.msg_type not in _NOT_REQUEUED and not is_subscription_ack(run.msg_type, run.body)


class _RemovedMessages:
    """A range of messages that cannot be resent, because retention has removed their records. One News replaces them.

    The range starts at MsgSeqNum `begin`, which was first sent at `sending_time`. If the journal records are missing,
    pass the range's last MsgSeqNum as `end`. If only the records in the user streams are missing, call `add` for each
    message instead.
    """

    def __init__(self, begin: int, sending_time: UtcNs, end: int = 0) -> None:
        self._begin = begin
        self._end = end or begin
        self._sending_time = sending_time
        self._ranges: dict[str, tuple[int, int]] = {}

    def add(self, msg_seq_num: int, stream: str, position: int) -> None:
        """Extend the range by a message that was rendered from the record at `position` of a user stream."""
        self._end = msg_seq_num
        first, _ = self._ranges.get(stream, (position, position))
        self._ranges[stream] = first, position

    def message(self) -> tuple[int, int, bytes, bytes]:
        """Return (MsgSeqNum, original sending time, MsgType, body) of the News. It uses the range's first number."""
        lost = [LostRange(stream, *bounds) for stream, bounds in self._ranges.items()]
        return self._begin, self._sending_time, *history_removed_news(self._begin, self._end, lost)


class Replayer:
    """Sends one session's resends, requeued messages and backlog, until the session can go live."""

    def __init__(
        self, owned: _ReplayedSession, store: MessageStore, reports: ReportSource | None, pacer: Pacer
    ) -> None:
        self._owned = owned
        self._store = store
        self._journal = store.journal
        self._reports = reports
        self._pacer = pacer

    async def run(self) -> None:
        """Send any requested resends, requeued messages and backlog, and then switch to live delivery.

        If the log cannot be read, log the client out instead.
        """
        try:
            await self._pacer.meter(self._catch_up())
        except LogError as error:
            log.warning("reports cannot be read", session=self._owned.name, reason=str(error))
            self._owned.queue_logout(GatewayRejectReason.REPORTS_UNREADABLE.format(), instant())
            self._owned.flush()

    async def _catch_up(self) -> None:
        fix, state, reports = self._owned.fix, self._journal.state, self._reports
        while True:
            await self._owned.drained()
            request = fix.next_resend()
            if request is not None:
                await self._resend(request)
            elif not fix.established:
                return
            elif state.requeued_range is not None and (reports is None or not reports.has_requeued()):
                await self._send_requeued(state.requeued_range)
            elif reports is None or not await reports.send_backlog():
                if self._owned.active and (reports is None or await reports.go_live()):
                    self._owned.live = True
                    return
                continue
            await self._finish_batch()

    async def _finish_batch(self) -> None:
        """Send the batch, then pause if replays have used up their share of the loop."""
        self._owned.flush()
        await self._pacer.pause()

    # --- resend requests

    async def _resend(self, request: ResendRange) -> None:
        """Resend a range of sequence numbers from the journal."""
        owned, sequence_index = self._owned, self._journal.state.sequence_index
        runs = read_runs_from(self._store.client, owned.name, self._journal.position, sequence_index, request.begin)
        sent = 0
        async with aclosing(self._messages_of(runs, request)) as messages:
            async for wire_format, (msg_seq_num, sending_time, msg_type, body) in messages:
                message = translate_message(wire_format or wire_format_of(owned.fix), msg_type, body)
                if not owned.fix.resend(request.generation, msg_seq_num, sending_time, *message, instant()):
                    return
                sent += 1
                if sent % _RECORDS_PER_BATCH == 0:
                    await self._finish_batch()
                    await self._owned.drained()
        owned.fix.end_resend(request.generation, instant())

    async def _messages_of(
        self, runs: AsyncIterator[SentRun], request: ResendRange
    ) -> AsyncGenerator[tuple[WireFormat | None, tuple[int, int, bytes, bytes]]]:
        """Yield (wire format, (MsgSeqNum, original sending time, MsgType, body)) for each message to resend.

        A range of removed messages is replaced by one News with the range's first sequence number. Its wire format is
        None, because it was never sent before.
        """
        lost: _RemovedMessages | None = None
        current_format = wire_format_of(self._owned.fix)
        async for first, sending_time, run, original_format in runs:
            if first > request.end:
                break
            wire_format = select_resend_format(original_format, current_format)
            if isinstance(run, MissingRun):
                lost = _RemovedMessages(first, sending_time, min(first + run.count - 1, request.end))
            if isinstance(run, MissingRun | AdministrativeRun):
                continue
            for msg_seq_num in range(max(first, request.begin), min(first + run.count, request.end + 1)):
                if isinstance(run, ReportRun):
                    position = run.positions[msg_seq_num - first]
                    retained = await self._render_retained(run, position, wire_format.dialect)
                    if retained is None:
                        lost = lost or _RemovedMessages(msg_seq_num, sending_time)
                        lost.add(msg_seq_num, run.stream, position)
                        continue
                else:
                    retained = run.msg_type, run.body
                if lost is not None:
                    yield None, lost.message()
                    lost = None
                yield wire_format, (msg_seq_num, sending_time, *retained)
        if lost is not None:
            yield None, lost.message()

    async def _render_retained(self, run: ReportRun, position: int, dialect: str) -> Message | None:
        """Render a report as it was first sent. Return None if its record was removed."""
        report = None if self._reports is None else await self._reports.render_resend(run, position, dialect)
        if report is None or not run.poss_resend:
            return report
        msg_type, body = report
        return msg_type, POSS_RESEND + body

    # --- requeued messages

    async def _send_requeued(self, requeued: JournalRange) -> None:
        """Send the stored messages in a journal range under new sequence numbers."""
        fix, state = self._owned.fix, self._journal.state
        sent = 0
        runs = read_runs_between(self._store.client, self._owned.name, requeued.first, requeued.end)
        async for run, following in runs:
            if state.requeued_range != requeued or not fix.established:
                return  # another reset extended the range, or the session ended
            if isinstance(run, MissingRun):
                fix.send_stored(*journal_lost_news(), instant())
            elif isinstance(run, StoredRun) and _is_requeued(run):
                fix.send_stored(run.msg_type, POSS_RESEND + run.body.removeprefix(POSS_RESEND), instant())
            else:
                continue
            sent += 1
            if sent % self._owned.batch_size == 0:
                # Journal the messages before any state record that counts them as sent.
                self._owned.flush()
                state.requeued_range = requeued = JournalRange(following, requeued.end)
                await self._finish_batch()
                await self._owned.drained()
                # Serve any resend request before continuing. A client that waits for a resend does not process new
                # messages, but only queues them.
                while (request := fix.next_resend()) is not None:
                    await self._resend(request)
        if state.requeued_range == requeued:
            state.requeued_range = None
            self._owned.flush()  # journal the messages before the state record
            if fix.established:
                # Journal that nothing is requeued any more. Otherwise the next owner would send the messages again.
                self._store.write_state(StateChangeReason.UPDATED)
