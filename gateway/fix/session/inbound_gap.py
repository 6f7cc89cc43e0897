"""Messages that came ahead of their turn, and what has been asked for (FIX 4.4 vol. 2, message recovery)."""

from typing import NamedTuple

from gateway.fix.codec.fields import FieldFault, Fields

_OF_ONE_SENDING = frozenset((b"9", b"10", b"43", b"52", b"97", b"122"))
"""What differs when the same message is sent once more."""


class QueuedMessage(NamedTuple):
    """A message kept for its turn. `served`: it was answered when it came, and only its number is still to pass."""

    parsed: Fields | FieldFault
    served: bool

    @property
    def fields(self) -> Fields:
        """Also of a message that has a fault."""
        return self.parsed.fields if isinstance(self.parsed, FieldFault) else self.parsed

    @property
    def size(self) -> int:
        """Bytes that its fields had on their way."""
        return 2 * len(self.fields) + sum(map(len, self.fields)) + sum(map(len, self.fields.values()))


class InboundGap:
    """The numbers missing before the highest one seen, on one connection."""

    __slots__ = (
        "_asked_from",
        "_came_early",
        "_kept",
        "_kept_bytes",
        "_parked",
        "_parked_bytes",
        "_reached",
        "_taken",
        "asked_in",
        "asked_until",
        "highest",
        "may_be_mended",
        "progress_at",
    )

    def __init__(self, kept: int, kept_bytes: int) -> None:
        self._kept = kept
        self._kept_bytes = kept_bytes
        self._parked_bytes = 0
        self._parked: dict[int, QueuedMessage] = {}
        self._taken: dict[int, int] = {}
        self._reached = 0
        self._asked_from = self._came_early = 0
        self.asked_until = 0
        """Last missing number of the outstanding ResendRequest; 0 when none is outstanding."""
        self.asked_in = 0
        """MsgSeqNum(34) of that request; 0 when the peer may have passed over it, or was sent none."""
        self.highest = 0
        """Highest number seen ahead of its turn; 0 when there is none."""
        self.may_be_mended = False
        """Whether the peer is not asked yet: the gap is behind a garbled message, which it may send again unasked."""
        self.progress_at = 0
        """When the request went out, or a number last arrived while it was outstanding (monotonic nanoseconds)."""

    def park(self, msg_seq_num: int, message: QueuedMessage) -> None:
        """Keep a message for its turn; when a limit is reached it is dropped, and will be asked for again."""
        if not self.highest:
            self._taken.clear()
        self.highest = self._came_early = max(self.highest, msg_seq_num)
        if msg_seq_num in self._parked or len(self._parked) >= self._kept:
            return
        size = message.size
        if self._parked_bytes + size <= self._kept_bytes:
            self._parked[msg_seq_num] = message
            self._parked_bytes += size

    def take(self, msg_seq_num: int) -> QueuedMessage | None:
        """The message whose turn has come, if it is kept."""
        message = self._parked.pop(msg_seq_num, None)
        if message is not None:
            self._parked_bytes -= message.size
            if len(self._taken) < self._kept:
                self._taken[msg_seq_num] = _digest(message.fields)
        return message

    def passed(self, expected: int, now: int) -> None:
        """The next expected number has moved on, or stands still. `now` in monotonic nanoseconds."""
        if expected > self._reached:
            self._reached = expected
            self.progress_at = now
        if expected > self.highest:
            self._parked.clear()
            self._parked_bytes = 0
            self.highest = 0
        if expected > self.asked_until:
            self.asked_until = 0

    def jumped(self, expected: int) -> None:
        """The next expected number has jumped over parked ones: a gap fill or a reset covers them."""
        for msg_seq_num in [number for number in self._parked if number < expected]:
            self._parked_bytes -= self._parked.pop(msg_seq_num).size  # never acted on: it has not been taken

    def ask_from(self, expected: int, now: int) -> bool:
        """Whether a ResendRequest from `expected` is due: one is outstanding at a time.

        `now` in monotonic nanoseconds.
        """
        if self.highest < expected or self.asked_until:
            return False
        self.asked_until = min(self._parked, default=self.highest + 1) - 1
        self._asked_from = self._asked_from or expected
        self.progress_at = now
        return True

    def is_covered_again(self, msg_seq_num: int) -> bool:
        """Whether the peer was asked for this number though it had come ahead of its turn.

        A ResendRequest asks for all up to the last message, and so for those that are kept, too.
        """
        return self._asked_from <= msg_seq_num <= self._came_early

    def came_the_same(self, msg_seq_num: int, fields: Fields) -> bool:
        """Whether this very message had come ahead of its turn, in the last gap."""
        return self._taken.get(msg_seq_num) == _digest(fields)


def _digest(fields: Fields) -> int:
    return hash(frozenset(field for field in fields.items() if field[0] not in _OF_ONE_SENDING))
