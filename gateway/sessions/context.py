"""One FIX session as this gateway serves it: its numbers and journal while it is here, and what it is owed.

Reports owed to a session that is not served live are read positions in its participant's streams, not a queue: nothing
owed sits in memory (architecture, sessions).
"""

import asyncio
from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from exchange.hosting.process_config import SessionEntry
from exchange.records.codec import encode
from exchange.records.kinds import Kind
from exchange.records.platform.session_journal import StateChangeReason
from exchange.records.trading.order_entry import MassScope, mass_status_request
from exchange.streams.local.stream_writer import OwnedWriter
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.fix.instant import Instant
from gateway.fix.session.session import Session
from gateway.sessions.connection_state import ConnectionEnd, SessionConnectionState
from gateway.sessions.journal import SessionJournal
from gateway.sessions.mass_requests import MassRequests
from gateway.sessions.throttle import Throttle


class Connection(Protocol):
    """The socket of a session, as far as delivery needs it."""

    def write_out(self) -> None:
        """Send what the FIX session has rendered, and close if it says so."""

    def check_in_flight(self) -> None:
        """Stop or go on reading the client, by how many of its orders are unanswered."""

    def serve(self) -> None:
        """Have what is owed sent, and then what arrives."""

    def ask_for_orders(self) -> None:
        """Have the session's live orders listed, as is due after its Logon."""

    async def drained(self) -> None:
        """Wait until the socket takes more."""

    def probe(self) -> None:
        """Find out whether the client is still there, if it has been silent: another connection wants the session."""

    def abort(self) -> None:
        """End the connection with whatever is unsent."""

    def log_out(self, text: str, end: ConnectionEnd) -> None:
        """Say Logout if the session is established, else just close; `end` is what that is to its orders."""


class Serving(Protocol):
    """Whoever sends a session what arrives for it."""

    def suspend(self, session: "SessionContext") -> None:
        """From here on the session is not served live; what comes is owed as read positions."""


class _Unsettled(NamedTuple):
    """Records staged for an order stream: their numbering, the first of their MsgSeqNums, and where they end."""

    session_epoch: int
    first_number: int
    writer: OwnedWriter
    end: int


class OwnedSession:
    """What a gateway has of a session from the claim to its journal on until it yields it.

    `presence` is there for a session whose orders go when it is disconnected.

    `sequenced` are the inbound numbers behind the journal's mark that stand in order streams already: sent again by the
    member, they are passed over.

    `acting_from` is the first of the inbound numbers that are being acted on, None while none is. What an error of ours
    leaves there is no more than received: the member is asked to send it again.

    `orders_due`: the last Logon is to be followed by the state of the session's live orders, which nobody has asked for
    yet.
    """

    __slots__ = (
        "_said_in_part", "_settled_out", "_taken_in", "_unjournalled", "_unsettled", "acting_from", "fix", "journal",
        "journal_writer", "mass_requests", "orders", "orders_due", "presence", "sequenced",
    )  # fmt: skip

    def __init__(
        self,
        fix: Session,
        journal: SessionJournal,
        journal_writer: OwnedWriter,
        orders: dict[str, OwnedWriter],
        sequenced: set[int],
        mass_requests: MassRequests,
    ) -> None:
        self.fix = fix
        self.journal = journal
        self.journal_writer = journal_writer
        self.orders = orders
        self.sequenced = sequenced
        self.mass_requests = mass_requests
        self.presence: SessionConnectionState | None = None
        self.acting_from: int | None = None
        self.orders_due = False
        self._taken_in: dict[str, int] = {}
        self._said_in_part = False
        self._unjournalled: deque[tuple[int, int]] = deque()
        self._settled_out = fix.next_out
        self._unsettled: deque[_Unsettled] = deque()

    @property
    def last_received(self) -> tuple[int, int]:
        """The numbering and the last number of what the member has sent: what records of our own carry."""
        return self.fix.epoch, max(self.fix.next_in - 1, *self.sequenced, 0) if self.sequenced else self.fix.next_in - 1

    def published(self, session_epoch: int, first_number: int, writer: OwnedWriter) -> None:
        """Messages from this number on were staged for an order stream."""
        self._unsettled.append(_Unsettled(session_epoch, first_number, writer, writer.next))

    def use_numbers(self, feeds: Sequence[str]) -> list[bytes]:
        """The journal's records of the outbound numbers used since last asked, with the inbound mark."""
        used = self.fix.take_used()
        # The first word under a numbering that began without the member: nobody is to tell it of the reset again.
        is_first_word = not used and not self.journal.standing.mark and self.fix.next_in > 1
        if not used and not self._taken_in and not is_first_word:
            return []
        self.move_mark()
        payloads = self.journal.use(used, feeds)
        self.journal.prove(self.fix.proven)
        if self._taken_in or self._said_in_part or is_first_word:
            payloads.append(self._say_what_was_taken_in())
        self._unjournalled.append((self.journal.place, self.fix.next_out))
        return payloads

    @property
    def unsettled_numbers(self) -> int:
        """How many outbound numbers are used that the journal's disk may still lose."""
        while self._unjournalled and self._unjournalled[0][0] <= self.journal_writer.settled:
            _, self._settled_out = self._unjournalled.popleft()
        return self.fix.next_out - self._settled_out

    def take_in(self, feed: str, position: int, symbol_partition: str, fields: tuple[Any, ...], now: Instant) -> None:
        """A record of a user stream that is no report: what it means for this session, and what follows from it.

        Its own reports have been numbered before.
        """
        if fields[0] == Kind.CONNECTION_STATE_REPORTED:
            if self.presence is not None:
                self.presence.told(symbol_partition, fields)
            return
        if position < self.journal.standing.repeated.get(feed, 0):
            return  # counted before a reset, which sends the answer again as it was
        answer = self.mass_requests.take(symbol_partition, fields, now.monotonic)
        if answer is not None:
            msg_type, body = answer
            is_doubtful = fields[1] < self.journal.standing.doubtful.get(symbol_partition, 0)
            self.fix.send_stored(msg_type, POSS_RESEND + body if is_doubtful else body, now)
        self._taken_in[feed] = position + 1

    def ask_for_orders(self, now: Instant) -> bytes:
        """What each symbol partition is to be asked for the session's live orders."""
        self.orders_due = False
        epoch, number = self.last_received
        request_id = f"LOGON-{epoch}-{self.journal_writer.fencing_token}"
        targets = tuple(self.orders)
        request = mass_status_request(epoch, number, request_id, MassScope.AT_LOGON, None, None, False, targets)
        self.mass_requests.ask_at_logon(request, now.monotonic)
        return encode(request)

    def answer_in_part(self, now: Instant) -> None:
        """Say of mass requests that have waited too long what is known by now, once."""
        for answer in self.mass_requests.overdue(now.monotonic):
            self.fix.send_stored(*answer, now)
            self._said_in_part = True

    def _say_what_was_taken_in(self) -> bytes:
        """Whoever takes the session over must not count an answer twice, nor miss one."""
        standing = self.journal.standing
        for feed, end in self._taken_in.items():
            standing.read[feed] = max(end, standing.read.get(feed, 0))
        self._taken_in.clear()
        self._said_in_part = False
        standing.mass_requests = self.mass_requests.state()
        _, standing.asked = self.last_received
        return self.journal.say(StateChangeReason.KEPT)

    @property
    def next_deadline(self) -> int | None:
        """When something is due, in monotonic nanoseconds."""
        deadlines = [due for due in (self.fix.next_deadline, self.mass_requests.next_deadline()) if due is not None]
        return min(deadlines, default=None)

    def move_mark(self) -> None:
        """Say up to which number all that came in is settled."""
        unsettled = self._unsettled
        while unsettled and (
            unsettled[0].end <= unsettled[0].writer.settled or unsettled[0].session_epoch < self.fix.epoch
        ):
            unsettled.popleft()
        expected = unsettled[0].first_number if unsettled else self.fix.next_in
        if self.acting_from is not None:
            expected = min(expected, self.acting_from)
        self.journal.standing.mark = expected - 1


@dataclass(slots=True, eq=False)
class SessionContext:
    """`live` says whether reports go out as they arrive; otherwise the journal's standing says what was not sent yet.

    `owned` is None while the session is not here. `leaving` is done when this gateway has yielded it, which it last had
    as `fencing_token`; (next_in, next_out) were then `last_numbers`.
    `in_flight` counts the orders and requests that this gateway has published and not read the answer of, over all
    connections and numberings: neither logging on again nor a reset makes room for more.
    `rejections` counts the requests that matchers rejected, by code; what the FIX session rejects it counts itself.
    `announced_reset` is the last that the client was told of beforehand, in seconds UTC.
    `authentication_failed` is set by a Logon with invalid credentials and cleared by a successful Logon.
    Logons take a `turn` each: one that is rejected has the session while its Logout takes a number.
    `throttle` counts over all connections, too. `level`: so many committers must hold what a report tells of, where
    that is more than the venue settles at.
    """

    entry: SessionEntry
    user_partition: str
    owned: OwnedSession | None = None
    leaving: asyncio.Task[None] | None = None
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
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    @property
    def default_account(self) -> bytes | None:
        """Account(1) of orders that have none."""
        account = self.entry.options.default_account
        return None if account is None else account.encode("latin-1")

    @property
    def name(self) -> str:
        """The SenderCompID of the member's end, by which records name the session."""
        return self.entry.comp_id

    @property
    def numbers(self) -> tuple[int | None, int | None]:
        """(next_in, next_out), as this gateway last knew them."""
        if self.owned is not None:
            return self.owned.fix.next_in, self.owned.fix.next_out
        return self.last_numbers or (None, None)

    def repeated_below(self, stream: str) -> int:
        """Below this position of a user stream everything was sent before, under numbers that a reset has taken."""
        assert self.owned is not None
        return self.owned.journal.standing.repeated.get(stream, 0)

    def answered(self) -> None:
        """A request of this session has its answer."""
        if self.in_flight:
            self.in_flight -= 1
