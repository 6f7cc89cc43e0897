"""A member that keeps to no rule, beside one that does: whatever it sends is read, rejected by rule, or closes by rule.

Never is there an unhandled exception, memory or time without bound, or an effect on the other session. Everything that
reads, judges and answers is the product's own: this file only drives it, as a gateway does.
"""

import gc
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from signal import ITIMER_VIRTUAL, SIGVTALRM, setitimer, signal
from time import process_time
from traceback import format_exc
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Final

from exchange.hosting.process_config import SessionEntry
from exchange.records.codec import decode_fields
from exchange.records.kinds import Kind
from exchange.symbol_partition.drop_copy_scope import Scope
from gateway.drop_copy.acceptor import TAKEN_TYPES
from gateway.drop_copy.application_replay import ask_for_messages
from gateway.drop_copy.dispatcher import AnyReplay
from gateway.drop_copy.encoder import rejected
from gateway.drop_copy.trade_replay import Replay, ask_for_trades
from gateway.fix.codec.fields import FieldFault, split_fields
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.tags import APPLICATION_MESSAGE_REQUEST, TRADE_CAPTURE_REPORT_REQUEST
from gateway.fix.dictionary.version import Version
from gateway.fix.dictionary.wire_format import rendering_of
from gateway.fix.instant import Instant
from gateway.fix.limits import Limits
from gateway.fix.reject_reasons import SessionRejectReason, code_of
from gateway.fix.session.events import Event, ResetReceived
from gateway.fix.session.session import Numbers, Session, UnidentifiedConnection
from gateway.messages.order_rejects import CODES
from gateway.order_entry.admission import admit
from gateway.order_entry.converter import APPLICATION_TYPES, MASS_REQUEST_TYPES, OrderEntry, SessionReject
from gateway.sessions.context import SessionContext
from gateway.sessions.throttle import Throttle
from tests.fuzzing.frames import Member
from tests.gateway.fix.wire import ORDER, Venue, at, from_client, from_venue, stamp, text
from tests.gateway.order_entry.test_converter import Reference

FRAMES: Final = 200
"""Of one trial."""
MOST_BYTES: Final = 600_000
"""Memory that hangs on a session: twice what its limits let it take."""
LIMITS: Final = Limits(
    parked_messages=100, parked_bytes=20_000, held_bytes=100_000, resend_requests=1, throttle_burst=5,
    throttle_orders=20, throttle_breaches=5,
)  # fmt: skip
"""Smaller ones than a venue has, so that they are reached."""
RULES: Final = frozenset((*CODES, "Logouts exchanged", f"more than {LIMITS.held_bytes} bytes behind a Logon"))
"""Why a connection may be closed."""
ORDER_TYPES: Final = APPLICATION_TYPES | MASS_REQUEST_TYPES
_SCOPE: Final = Scope(frozenset({"ACME"}))
_REPORT: Final = b"37=1\x0117=E\x01150=0\x0139=0\x0155=ABC\x0154=1\x01151=10\x0114=0\x016=0\x01"
_PAUSES: Final = (*(0,) * 20, 0.001, 0.5, 7, 40)


class Trial:
    """One seed: a session in one of the versions, and the frames that come to it, each by its index."""

    def __init__(self, seed: int) -> None:
        self._seed = seed
        random = Random(seed)
        version = random.choice(tuple(Version))
        self.member = Member(version, "CL1", "XCHG", "ABC", wordy=random.random() < 0.03)
        self._session = Session(
            b"XCHG",
            b"CL1",
            random.choice((ORDER_TYPES, ORDER_TYPES, TAKEN_TYPES | {APPLICATION_MESSAGE_REQUEST})),
            random.choice((Numbers(), Numbers(epoch=2))),
            LIMITS,
            wire_format=rendering_of(version.begin_string, random.choice(tuple(Dialect)).value, None),
        )
        self._served = SessionContext(SessionEntry("CL1", "ACME", "", "sym-1", ""), "user-1", throttle=Throttle(LIMITS))
        self._connection: UnidentifiedConnection | None = None
        self._logon_waits = False
        self._number = 1
        self._seconds = 0.0
        self._done = 0
        """Events acted on, and bytes written."""
        self._entry = OrderEntry({"sym-1": Reference(ABC=(1, 2, 1, 0))})
        self._other = Venue()
        self._other.log_on()

    def frame(self, index: int) -> tuple[bytes, Instant]:
        """The next frame, and when it comes. The last fifty come behind one that was lost."""
        random = Random(self._seed << 32 | index)
        self._seconds += random.choice(_PAUSES)
        now, time = at(self._seconds), stamp(self._seconds)
        self._pass_time(now, random.random())
        if self._connection is not None or random.random() < 0.05:
            lost = index % 50 if index >= FRAMES - 50 else 0
            return self.member.anything(random, self._number + lost, time), now
        number, reset = random.choice(((self._session.next_in, ""), (1, "141=Y|"), (self._session.next_in + 1, "")))
        more = random.choice(("", "", f"789={self._session.next_out}|", "789=1|", "8013=Y|", "464=Y|"))
        logon = self.member.body("A", f"98=0|108=30|1137=9|{reset}{more}", number, time)
        return self.member.spoilt(random, logon), now

    def _pass_time(self, now: Instant, chance: float) -> None:
        """What is due is done; a member hangs up now and then, and mostly when Logouts have been exchanged."""
        session, connection = self._session, self._connection
        if connection is None:
            return
        deadline = session.next_deadline if session.connected else connection.next_deadline
        if deadline is not None and deadline <= now.monotonic:
            self._act(session.on_time(now), now)
            connection.on_time(now)
        if chance > 0.99:
            session.logout(SessionRejectReason.VENUE_STOPS.text(), now)
        elif chance > 0.98:
            session.probe(now)
        elif chance > 0.5:
            self._serve_resends(now)
        ends = 0.01 if session.established or self._logon_waits else 0.3
        if chance < ends or session.close_expected or connection.close_expected:
            self._hang_up()

    def _serve_resends(self, now: Instant) -> None:
        session = self._session
        while asked := session.next_resend():
            session.send_again(asked.generation, asked.begin, now.wall, b"8", _REPORT, now)
            session.end_resend(asked.generation, now)

    def _hang_up(self) -> None:
        self._session.disconnected()
        self._connection, self._logon_waits = None, False
        self._number = self._session.next_in

    def send(self, frame: bytes, now: Instant, passwords_wait: bool = False) -> str:
        """What becomes of a frame. With `passwords_wait` a Logon is answered only when more has come behind it."""
        session = self._session
        if self._connection is None:
            self._connection = UnidentifiedConnection(LIMITS, now)
        before = self._rejected(), self._numbers()
        reason = ""
        if session.connected:
            self._act(session.receive(frame, now), now)
        else:
            reason = self._knock(self._connection, frame, now)
        if self._logon_waits and not passwords_wait:
            self._logon_waits = False
            self._act(session.accept_logon(now), now)
            self._act(session.receive(b"", now), now)
        self._number = self._number + 1 if self._logon_waits else session.next_in
        fate = self._fate(frame, reason or session.close_reason, before)
        if fate == "closed":
            self._hang_up()
        return fate

    def _knock(self, connection: UnidentifiedConnection, frame: bytes, now: Instant) -> str:
        """Until somebody has logged on. Why the connection is to be closed, or nothing."""
        logon = connection.receive(frame, now)
        if logon is None:
            return connection.close_reason
        if (logon.sender_comp_id, logon.target_comp_id) != (b"CL1", b"XCHG"):
            return "UNKNOWN_SENDER_COMP_ID"
        if logon.begin_string != self.member.begin_string:
            return "VERSION_CHANGED"
        self._session.connect(connection, logon, now)
        self._logon_waits = True
        return ""

    def _act(self, events: Sequence[Event], now: Instant) -> None:
        session = self._session
        for event in events:
            if isinstance(event, ResetReceived):
                self._logon_waits = True
            elif isinstance(event, ApplicationMessage):
                self._answer(event, now)
        session.take_used()
        self._done += len(events) + len(session.data_to_send())

    def _answer(self, message: ApplicationMessage, now: Instant) -> None:
        if message.msg_type in ORDER_TYPES:
            self._enter(message, now)
            return
        answer: AnyReplay | Message
        if message.msg_type == TRADE_CAPTURE_REPORT_REQUEST:
            answer = ask_for_trades(message.fields, _SCOPE, {}, False)
        elif message.msg_type == APPLICATION_MESSAGE_REQUEST:
            answer = ask_for_messages(message, _SCOPE, {}, False)
        else:
            answer = rejected(message, SessionRejectReason.NOT_ON_A_DROP_COPY)
        for said in answer.start() if isinstance(answer, Replay) else [answer]:
            self._session.send_stored(*said, now)

    def _enter(self, order: ApplicationMessage, now: Instant) -> None:
        session = self._session
        outcome, too_much = admit(self._entry, self._served, order, session.asked_until, now.monotonic, True)
        if isinstance(outcome, SessionReject):
            session.reject(order.msg_seq_num, order.fields, outcome.reject_reason, outcome.tag, outcome.detail, now)
        else:
            session.send_applications(0, (order.msg_seq_num,), ((b"8", _REPORT),), now)
        if too_much:
            session.logout(SessionRejectReason.TOO_MANY_BREACHES.text(LIMITS.throttle_breaches), now)

    # What must hold.

    def _rejected(self) -> int:
        assert self._connection is not None
        return self._connection.framing.garbled + self._session.rejections.total()

    def _numbers(self) -> tuple[int, int, int]:
        return self._session.epoch, self._session.next_in, self._done

    def _fate(self, frame: bytes, reason: str, before: tuple[int, tuple[int, int, int]]) -> str:
        session, connection = self._session, self._connection
        assert connection is not None
        assert set(session.rejections) <= RULES, f"rejected by no rule: {session.rejections}"
        if reason:
            assert code_of(reason) in RULES, f"closed by no rule: {reason}"
            return "closed"
        if self._rejected() != before[0]:
            return "rejected"
        if self._numbers() != before[1]:
            return "read"
        if self._logon_waits or connection.framing.unread_bytes or session._gap.highest:
            return "awaits more"
        is_passed_over = b"\x0143=Y\x01" in frame or b"\x0135=4\x01" in frame or not session.established
        is_known = is_passed_over or connection.framing._in_garbage or self._came_early(frame)
        assert is_known, "nothing has become of it"
        return "passed over"

    def _came_early(self, frame: bytes) -> bool:
        """Whether this very message had come ahead of its turn, and is sent again as if it had been lost."""
        parsed = split_fields(frame[frame.index(b"\x0135=") + 1 : -len(b"10=000|")])
        fields = parsed.fields if isinstance(parsed, FieldFault) else parsed
        return self._session._gap.came_the_same(int(fields[b"34"]), fields)

    def check(self) -> int:
        """The other member is served as if it were alone. How many bytes the session holds."""
        other = self._other.session
        number, answer = other.next_in, from_venue("0", other.next_out, "112=here|")
        (order,) = self._other.feed(from_client("D", number, ORDER) + from_client("1", number + 1, "112=here|"))
        assert isinstance(order, ApplicationMessage)
        converted = self._entry.convert("sym-1", order)
        assert not isinstance(converted, SessionReject)
        assert decode_fields(converted[1]) == (Kind.NEW_ORDER, 1, number, "A1", None, "ABC", 1, 2, 0, 10, 990)
        assert self._other.take() == [text(answer)]
        held = held_bytes(self._session)
        assert held < MOST_BYTES, f"the session holds {held} bytes"
        return held


_SHARED: Final = (type, ModuleType, FunctionType, BuiltinFunctionType)
"""These do not grow with what a member says."""


def held_bytes(root: object) -> int:
    """Memory of everything that can be reached from an object, each thing once."""
    seen: set[int] = set()
    waiting, total = [root], 0
    while waiting:
        thing = waiting.pop()
        if id(thing) not in seen and not isinstance(thing, _SHARED):
            seen.add(id(thing))
            total += sys.getsizeof(thing)
            waiting += gc.get_referents(thing)
    return total


@dataclass
class Outcome:
    """What became of the frames of a trial, the most time of the processor that one took, and the bytes held behind."""

    seed: int
    fates: Counter[str] = field(default_factory=Counter)
    frames: list[bytes] = field(default_factory=list)
    slowest_s: float = 0
    held: int = 0
    failure: str = ""
    most_s: float = 0

    def __str__(self) -> str:
        frames = "".join(f"  {frame[:1_000]!r}, {len(frame)} bytes\n" for frame in self.frames)
        return f"seed {self.seed}: {self.failure}{frames}  again: make fuzz FRAMES={FRAMES} SEED={self.seed}"


def play(seed: int, indices: Sequence[int] = range(FRAMES), most_s: float = 0) -> Outcome:
    """Send these frames of a seed. Never raises. `most_s` is the processor's time that one may take; 0: any."""
    outcome = Outcome(seed, most_s=most_s)
    handled = signal(SIGVTALRM, _take_too_long)
    try:
        trial = Trial(seed)
        for index in indices:
            frame, now = trial.frame(index)
            outcome.frames.append(frame)
            setitimer(ITIMER_VIRTUAL, most_s)
            began = process_time()
            outcome.fates[trial.send(frame, now, passwords_wait=index % 4 == 0)] += 1
            outcome.slowest_s = max(outcome.slowest_s, process_time() - began)
        outcome.held = trial.check()
    except Exception:
        outcome.failure = format_exc()
    finally:
        setitimer(ITIMER_VIRTUAL, 0)
        signal(SIGVTALRM, handled)
    return outcome


def _take_too_long(*_: object) -> None:
    raise TimeoutError("a frame takes too long")


def smallest(outcome: Outcome) -> Outcome:
    """The same failure with as few frames as will do."""
    indices = list(range(FRAMES))
    size = FRAMES // 2
    while size:
        for begin in range(len(indices) // size * size, -1, -size):
            fewer = play(outcome.seed, indices[:begin] + indices[begin + size :], outcome.most_s)
            if fewer.failure:
                outcome = fewer
                del indices[begin : begin + size]
        size //= 2
    return outcome
