"""Decides whether a client's Reject(3) or BusinessMessageReject(j) means that the client has missed a report.

For most messages, RefMsgType(372) gives the answer. News(B) is the exception. A News that affects a member's books
counts as a report. Examples are the News of a settlement, or of the end of a subscription. Other News does not count.

To tell them apart, the gateway looks up RefSeqNum(45) in the journal, which also works after a reconnect or a failover.
A News counts as a report if a resend would repeat it, unless it is an announcement by the operator.

If in doubt, the message counts as a report, because a false alert does less harm than a missing one.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import aclosing, suppress
from typing import NamedTuple

from exchange.records.platform.session_journal import AdministrativeRun, ReportRun
from exchange.records.trading.news import MAILBOX_SUFFIX
from exchange.runtime.pacer import Pacer
from exchange.runtime.tasks import log_failure, spawn
from exchange.streams.api import LogError
from gateway.fix.codec.fields import Fields, parse_seq_num
from gateway.fix.dictionary.tags import (
    EXECUTION_REPORT,
    NEWS,
    ORDER_CANCEL_REJECT,
    ORDER_MASS_CANCEL_REPORT,
    TRADE_CAPTURE_REPORT,
    Tag,
)
from gateway.fix.session.session import Session
from gateway.sessions.journal_reader import read_runs_from
from gateway.sessions.message_store import MessageStore

_REPORT_TYPES = frozenset({EXECUTION_REPORT, ORDER_CANCEL_REJECT, ORDER_MASS_CANCEL_REPORT, TRADE_CAPTURE_REPORT})
_REMEMBERED_HEARTBEATS = 64
_MAX_LOOKUPS = 1_000
_LOOKUP_TIMEOUT_S = 60
"""The timeout for the whole queue of journal lookups. It also limits how long they continue after a disconnect."""


class _MessageId(NamedTuple):
    sequence_index: int
    msg_seq_num: int


class RejectClassifier:
    """Classifies the rejects that arrive on one connection."""

    def __init__(self, fix: Session, store: MessageStore, pacer: Pacer) -> None:
        self._fix = fix
        self._store = store
        self._pacer = pacer
        self._heartbeats: deque[_MessageId] = deque(maxlen=_REMEMBERED_HEARTBEATS)
        self._lookups: deque[_MessageId] = deque()
        self.task: asyncio.Task[None] | None = None
        """The task that does the queued journal lookups, if any.

        If it is canceled, each News that is still queued counts as a rejected report.
        """

    @property
    def is_busy(self) -> bool:
        """Whether a rejected News has yet to be classified."""
        return self.task is not None

    def note_feed_heartbeat(self) -> None:
        """Remember that the last message sent is a feed heartbeat, so that a reject of it needs no journal lookup."""
        self._heartbeats.append(_MessageId(self._fix.sequence_index, self._fix.next_out - 1))

    def classify(self, reject: Fields, count_report: Callable[[], None]) -> None:
        """Call `count_report` if the rejected message was a report, or if its type cannot be determined.

        A News usually needs a journal lookup, so the call then comes later, from `task`.
        """
        message = _MessageId(self._fix.sequence_index, parse_seq_num(reject, Tag.REF_SEQ_NUM))
        msg_type = reject.get(Tag.REF_MSG_TYPE)  # optional in a Reject(3)
        if msg_type in _REPORT_TYPES:
            count_report()
        elif msg_type not in (NEWS, None) or message in self._heartbeats:
            return
        elif msg_type is None or message.msg_seq_num <= 0 or len(self._lookups) == _MAX_LOOKUPS:
            count_report()
        else:
            self._lookups.append(message)
            # Use `spawn` instead of `connection.run`, so that the lookup continues if the client disconnects right
            # after its reject.
            if not self.is_busy:
                self.task = spawn(self._run(count_report), log_failure)

    async def _run(self, count_report: Callable[[], None]) -> None:
        try:
            with suppress(TimeoutError, LogError):
                async with asyncio.timeout(_LOOKUP_TIMEOUT_S):
                    await self._pacer.meter(self._look_up(count_report))
        finally:
            for _ in self._lookups:
                count_report()
            self._lookups.clear()
            self.task = None

    async def _look_up(self, count_report: Callable[[], None]) -> None:
        while self._lookups:
            await self._pacer.pause()
            if await self._affects_books(self._lookups[0]):
                count_report()
            self._lookups.popleft()

    async def _affects_books(self, news: _MessageId) -> bool:
        store = self._store
        async with aclosing(read_runs_from(store.client, store.writer.name, store.journal.position, *news)) as runs:
            sent = await anext(runs, None)
        if sent is None or sent.first > news.msg_seq_num:
            return True
        if isinstance(sent.run, ReportRun):
            return not sent.run.stream.endswith(MAILBOX_SUFFIX)
        return not isinstance(sent.run, AdministrativeRun)
