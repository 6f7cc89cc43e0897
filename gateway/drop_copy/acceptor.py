"""The FIX port of drop copies: whom it serves, and what such a session may ask."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from exchange.hosting.process_config import SessionEntry
from exchange.records.codec import decode
from exchange.records.platform.session_journal import StateChangeReason
from exchange.records.positions import Nanoseconds
from exchange.records.trading.order_entry import order_stream
from exchange.records.trading.reject_reasons import RejectReason
from exchange.streams.local.client import ClaimRejectedError, StreamClient
from exchange.streams.local.stream_writer import OwnedWriter
from exchange.streams.log_error import LogError
from gateway.clock import instant
from gateway.drop_copy.application_replay import ask_for_messages
from gateway.drop_copy.dispatcher import AnyReplay, DropCopyDispatcher, DropCopyReplayer
from gateway.drop_copy.encoder import APPLICATION_TYPES, asked_participant, question_about, rejected
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.drop_copy.trade_replay import Replay, ask_for_trades
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.tags import (
    APPLICATION_MESSAGE_REQUEST,
    APPLICATION_MSG_TYPES,
    BUSINESS_MESSAGE_REJECT,
    ORDER_MASS_STATUS_REQUEST,
    TRADE_CAPTURE_REPORT_REQUEST,
)
from gateway.fix.dictionary.version import Version
from gateway.fix.instant import Instant
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.events import Event, LoggedOn
from gateway.order_entry.converter import SessionReject
from gateway.reports.dispatcher import ReportDispatcher
from gateway.reports.replayer import Replayer
from gateway.sessions.acquirer import SessionAcquirer
from gateway.sessions.context import Connection, OwnedSession, SessionContext
from gateway.sessions.journal import JournalState
from gateway.sessions.journal_reader import read_records
from gateway.transport.acceptor import Acceptor
from gateway.transport.fix_connection import FixConnection

TAKEN_TYPES = APPLICATION_MSG_TYPES[Version.FIX_4_4] - {BUSINESS_MESSAGE_REJECT}
"""All are looked at, to be rejected as what they are: a session says of most that nobody supports them."""

_REQUEST_IDS = {TRADE_CAPTURE_REPORT_REQUEST: b"568", APPLICATION_MESSAGE_REQUEST: b"1346"}
"""Requests for what was, and the tag of the id that their answers repeat."""


class _Question(NamedTuple):
    """A request for the status of a participant's orders, to be written to each of `targets`, symbol partitions.

    It is named by its session epoch and MsgSeqNum.
    """

    name: tuple[int, int]
    targets: tuple[str, ...]
    participant: str
    payload: bytes


class DropCopySessionAcquirer(SessionAcquirer):
    """Takes drop copies over: they have no order streams, but for those of questions, from the first question on."""

    async def _orders_of(
        self, entry: SessionEntry, fencing_token: int, partitions: Sequence[str]
    ) -> dict[str, OwnedWriter]:
        return {}

    def _was_of_another(self, entry: SessionEntry, standing: JournalState) -> bool:
        """What it may be told is a matter of its scopes."""
        return False

    def _types_taken(self, entry: SessionEntry) -> frozenset[bytes]:
        is_extended = entry.options.dialect == Dialect.EXTENDED
        return TAKEN_TYPES | {APPLICATION_MESSAGE_REQUEST} if is_extended else TAKEN_TYPES


class DropCopyAcceptor(Acceptor):
    """Everything that the connections of the drop-copy port share: `shared` as for any Acceptor.

    `scopes_of` gives the scopes of a session, `dispatcher_of` what reads the user partition of a participant.
    """

    def __init__(
        self,
        *shared: Any,
        scopes_of: Callable[[SessionEntry], ScopeHistory],
        dispatcher_of: Callable[[str], ReportDispatcher | None],
    ) -> None:
        super().__init__(*shared)
        self._scopes_of = scopes_of
        self._dispatcher_of = dispatcher_of
        self._copies: dict[str, DropCopyDispatcher] = {}
        """By session, of those that have been here."""

    def connection(self) -> FixConnection:
        """See Acceptor."""
        return DropCopyConnection(self)

    async def _take(self, session: SessionContext, begin_string: str, is_wanted: bool) -> OwnedSession:
        owned = await super()._take(session, begin_string, is_wanted)
        scopes = self._scopes_of(session.entry)
        if scopes.latest.projections:
            session.in_flight = 0  # nobody looks for answers to an earlier connection's questions
        self._copies[session.name] = DropCopyDispatcher(session, scopes, self._dispatcher_of)
        return owned

    def is_owed(self, session: SessionContext, owned: OwnedSession) -> bool:
        """See Acceptor."""
        copies = self._copies[session.name]
        is_behind = any(map(copies.is_behind, copies.feeds()))
        return owned.fix.lacks_receipt or owned.journal.standing.made is not None or is_behind

    def present(self, session: SessionContext) -> dict[str, int]:
        """A drop copy is owed everything since it was set up, whether anybody has ever logged on or not."""
        return {}

    def serving(self, session: SessionContext) -> DropCopyDispatcher:
        """See Acceptor."""
        return self._copies[session.name]

    def catching_up(self, session: SessionContext, connection: Connection) -> Replayer:
        """See Acceptor."""
        return DropCopyReplayer(
            self.serving(session), session, connection, self.dispatchers[session.user_partition], self.journal_client,
            self.levels, self.limits.unsettled_numbers, self.pacer,
        )  # fmt: skip

    def scopes_changed(self) -> None:
        """Reference data has other scopes, or more user partitions are read: drop copies go by that from here on."""
        for session in self.sessions.values():
            if session.owned is None or session.name not in self._copies:
                continue
            copies = self.serving(session)
            copies.suspend(session)
            copies.sent.scopes = self._scopes_of(session.entry)
            if session.connection is not None:
                session.connection.serve()


class DropCopyConnection(FixConnection):
    """A connection on the drop-copy port."""

    _acceptor: DropCopyAcceptor

    def __init__(self, acceptor: DropCopyAcceptor) -> None:
        super().__init__(acceptor)
        self._beat: asyncio.TimerHandle | None = None
        self._asking: asyncio.Task[None] | None = None
        self._questions: deque[_Question] = deque()
        """What has not been written yet."""
        self._asked: dict[OwnedWriter, tuple[int, int]] = {}
        """The last question that an order stream had when it was claimed, of those in `Ownership.orders`."""

    def _act(self, session: SessionContext, owned: OwnedSession, events: list[Event], now: Instant) -> None:
        for event in events:
            if isinstance(event, ApplicationMessage):
                self._take_request(session, owned, event, now)
            else:
                self._session_event(session, owned, event)

    def _session_event(self, session: SessionContext, owned: OwnedSession, event: Event) -> None:
        super()._session_event(session, owned, event)
        if isinstance(event, LoggedOn):
            self._beat_later(session)

    def _journal(self, owned: OwnedSession) -> None:
        super()._journal(owned)
        if self._session is not None and self._acceptor.serving(self._session).sent.take_state_due():
            self._acceptor.journal_client.stage(owned.journal_writer, [owned.journal.say(StateChangeReason.KEPT)])

    def _let_go(self, reason: str) -> None:
        if self._beat is not None:
            self._beat.cancel()
            self._beat = None
        if self._asking is not None:
            self._asking.cancel()
        super()._let_go(reason)

    # --- what is asked

    def _take_request(
        self, session: SessionContext, owned: OwnedSession, asked: ApplicationMessage, now: Instant
    ) -> None:
        if asked.msg_type not in APPLICATION_TYPES:
            self._reject_request(owned, asked, SessionRejectReason.NOT_ON_A_DROP_COPY, now)
        elif asked.msg_type in _REQUEST_IDS:
            self._take_replay_request(session, owned, asked, now)
        else:
            self._take_question(session, owned, asked, now)

    def _take_replay_request(
        self, session: SessionContext, owned: OwnedSession, asked: ApplicationMessage, now: Instant
    ) -> None:
        id_tag, longest = _REQUEST_IDS[asked.msg_type], self._acceptor.limits.identifier_bytes
        if len(asked.fields[id_tag]) > longest:
            detail = f"longer than {longest} bytes"
            self._reject(session, owned, asked, SessionReject(SessionRejectReason.VALUE_INCORRECT, id_tag, detail), now)
            return
        copies = self._acceptor.serving(session)
        answer = self._replay(copies, asked)
        if not isinstance(answer, Replay):
            owned.fix.send_stored(*answer, now)
            return
        copies.begin_replay(answer, now)
        if copies.replay is answer:
            copies.suspend(session)
            self.serve()

    def _replay(self, copies: DropCopyDispatcher, asked: ApplicationMessage) -> AnyReplay | Message:
        scopes, under_way = copies.sent.scopes, copies.replay is not None
        if asked.msg_type == APPLICATION_MESSAGE_REQUEST:
            return ask_for_messages(asked, scopes, copies.sent_ends(), under_way)
        return ask_for_trades(asked.fields, scopes, copies.told_ends(), under_way, copies.sent.dialect)

    def _reject_request(
        self, owned: OwnedSession, asked: ApplicationMessage, reject_reason: SessionRejectReason, now: Instant
    ) -> None:
        owned.fix.rejections[reject_reason.name] += 1
        owned.fix.send_stored(*rejected(asked, reject_reason), now)

    def _take_question(
        self, session: SessionContext, owned: OwnedSession, asked: ApplicationMessage, now: Instant
    ) -> None:
        """OrderStatusRequest(H) or OrderMassStatusRequest(AF): matchers answer them from their books."""
        scope = self._acceptor.serving(session).sent.scopes.latest
        participant = asked_participant(asked.fields, scope)
        if isinstance(participant, SessionRejectReason):
            self._reject_request(owned, asked, participant, now)
            return
        home, order_entry = session.entry.home_partition, self._acceptor.order_entry
        routed = (
            self._list_orders(session, asked, now)
            if asked.msg_type == ORDER_MASS_STATUS_REQUEST
            else order_entry.convert(home, asked)
        )
        if isinstance(routed, SessionReject):
            self._reject(session, owned, asked, routed, now)
            return
        partitions, payload = routed
        targets = (partitions,) if isinstance(partitions, str) else partitions
        payload = question_about(participant, scope, asked, payload)
        name = asked.session_epoch, asked.msg_seq_num
        self._questions.append(_Question(name, targets, participant, payload))
        self._acceptor.requests += 1
        if "questions" not in self._held:
            self.hold("questions")
            self._asking = self._acceptor.run(self, self._ask(session, owned))

    def _list_orders(
        self, session: SessionContext, asked: ApplicationMessage, now: Instant
    ) -> tuple[tuple[str, ...], bytes] | SessionReject:
        questions = self._acceptor.serving(session).sent.questions
        reject_reason: RejectReason | None = RejectReason.THROTTLED
        if questions.being_listed(now.monotonic) < self._acceptor.limits.mass_status_requests:
            questions.list_asked_for((asked.session_epoch, asked.msg_seq_num), now.monotonic)
            reject_reason = None
        return self._acceptor.order_entry.convert_mass_request(
            session.entry.home_partition, asked, whole_participant=True, reject_reason=reject_reason
        )

    async def _ask(self, session: SessionContext, owned: OwnedSession) -> None:
        """Write questions into order streams, which are claimed for the first of them.

        A gateway that dies before has not asked. What another one has asked everywhere before it died is not asked
        again: the answer stands in what the session is sent anyway. Not so where it has read projections.
        """
        copies = self._acceptor.serving(session)
        with suppress(ClaimRejectedError):  # another gateway has the session by now
            while self._questions:
                question = self._questions[0]
                writers = [await self._order_stream(session, owned, question, target) for target in question.targets]
                self._questions.popleft()
                if not copies.sent.scopes.had_projections and all(
                    question.name <= self._asked[writer] for writer in writers
                ):
                    copies.sent.questions.list_not_asked_for(question.name)
                    continue
                for writer in writers:
                    client = self._acceptor.clients[writer.partition]
                    client.stage(writer, [question.payload], Nanoseconds(instant().wall))
                session.in_flight += 1  # only now: what was never written is never answered
                copies.asks(question.name, question.participant)
                if not session.live:
                    self.serve()
        self.release("questions")

    async def _order_stream(
        self, session: SessionContext, owned: OwnedSession, question: _Question, target: str
    ) -> OwnedWriter:
        key = f"{target}/{question.participant}"
        if key not in owned.orders:
            client, stream = self._acceptor.clients[target], order_stream(question.participant, session.name)
            writer = await client.own(target, stream, owned.journal_writer.fencing_token)
            self._asked[writer] = await _last_asked(client, writer)
            owned.orders[key] = writer
        return owned.orders[key]

    # --- the beacon

    def _beat_later(self, session: SessionContext) -> None:
        if self._beat is not None:
            self._beat.cancel()
        if session.entry.options.beacon_s:
            self._beat = self._loop.call_later(session.entry.options.beacon_s, self._send_beacon, session)

    def _send_beacon(self, session: SessionContext) -> None:
        """Only when the client reads: else it would be late, which is what its absence says."""
        self._beat_later(session)
        if session.owned is not None and not self._held and self._writable.is_set():
            self._acceptor.serving(session).send_beacon(instant())
            self.write_out()


async def _last_asked(client: StreamClient, writer: OwnedWriter) -> tuple[int, int]:
    """The session epoch and MsgSeqNum of an order stream's last record; (0, 0) where there is none."""
    end = int(writer.next)
    with suppress(LogError):  # removed, or spoilt by the disk
        async for payload in read_records(client, writer.partition, writer.name, max(0, end - 1), end):
            _, session_epoch, number, *_ = decode(payload)
            return session_epoch, number
    return 0, 0
