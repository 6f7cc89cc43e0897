"""The session faults that the proxy applies to the venue's messages (decision 132). Sans-I/O."""

from collections.abc import Iterator
from typing import Annotated, Literal, NamedTuple

from msgspec import Meta

from exchange.records.tables import Problem, Table, not_allowed
from gateway.fix.codec.framing import TRAILERS, checksum
from gateway.fix.dictionary.tags import ADMIN_MSG_TYPES, Tag
from ordinal.sandbox.rules.rules import FAULT_ACTIONS, MAX_DELAY_S, Seconds
from ordinal.sandbox.rules.steps import StepError
from ordinal.sandbox.wire import Frame

MAX_PENDING_FAULTS = 1_000
"""Maximum faults per session that have not occurred yet."""


class Fault(Table, frozen=True, kw_only=True):
    """Affects the `nth` application message to a client from now on, once.

    `delay_all` instead delays every one until it is replaced, and `reject` rejects the client's `nth` order.
    """

    fault: Literal["skip", "duplicate", "garble", "delay", "disconnect", "delay_all", "reject"]
    nth: Annotated[int, Meta(ge=1, description="an integer from 1")] = 1
    seconds: Seconds = "0"

    def find_problems(self) -> Iterator[Problem]:
        if float(self.seconds) > (MAX_DELAY_S if self.fault.startswith("delay") else 0):
            yield not_allowed("seconds", self.seconds, f"0 to {MAX_DELAY_S} for a delay")


class Outcome(NamedTuple):
    """The result of applying faults to one message: the frames to send, their delay, and the faults that fired."""

    frames: list[bytes]
    delay_s: float
    faults: list[str]


class FaultScript:
    """The faults of one session, across its connections. A fault counts messages from the time that it is added."""

    def __init__(self) -> None:
        self._delay_s = 0.0
        self._pending: list[tuple[Fault, int]] = []

    @property
    def pending(self) -> list[Fault]:
        """The faults that have not occurred yet."""
        return [fault for fault, _ in self._pending]

    def add(self, fault: Fault) -> None:
        """Schedule a fault. Raises StepError if too many are pending."""
        if fault.fault == "delay_all":
            self._delay_s = float(fault.seconds)
        elif len(self._pending) < MAX_PENDING_FAULTS:
            self._pending.append((fault, fault.nth))
        else:
            raise StepError(f"the session has {MAX_PENDING_FAULTS} pending faults; reset the sandbox")

    def count_order(self) -> bool:
        """Count an order of the client, and return whether it is to be rejected."""
        return bool(self._count(("reject",)))

    def count_event(self) -> Outcome:
        """Count an event of the member API, and return the faults that are due. The outcome has no frames."""
        due = self._count(("delay", "disconnect"))
        return Outcome([], self._delay_s + sum(float(fault.seconds) for fault in due), [fault.fault for fault in due])

    def apply(self, frame: Frame) -> Outcome:
        """Count a message from the venue, and apply the faults that are due. A resent one is not counted."""
        data = frame.encode()
        if frame.msg_type in ADMIN_MSG_TYPES or not (self._pending or self._delay_s):
            return Outcome([data], 0, [])
        due = [] if frame.find(Tag.POSS_DUP_FLAG) == b"Y" else self._count(FAULT_ACTIONS)
        names, frames = [fault.fault for fault in due], [data]
        if "skip" in names or "disconnect" in names:
            frames = []
        elif "garble" in names:
            body = data[: -len(TRAILERS[0])]
            frames = [body + TRAILERS[(checksum(body) + 1) % len(TRAILERS)]]
        if "duplicate" in names:
            frames.append(_mark_duplicate(frame).encode())
        return Outcome(frames, self._delay_s + sum(float(fault.seconds) for fault in due), list(names))

    def _count(self, names: tuple[str, ...]) -> list[Fault]:
        counted = [(fault, left - 1 if fault.fault in names else left) for fault, left in self._pending]
        self._pending = [(fault, left) for fault, left in counted if left]
        return [fault for fault, left in counted if not left]


def _mark_duplicate(frame: Frame) -> Frame:
    """Return a copy with PossDupFlag(43)=Y. Without the flag, a client would log out for the low MsgSeqNum."""
    resent = (Tag.POSS_DUP_FLAG, b"Y"), (Tag.ORIG_SENDING_TIME, frame.find(Tag.SENDING_TIME))
    return Frame(frame.begin_string, [frame.fields[0], *resent, *frame.fields[1:]])
