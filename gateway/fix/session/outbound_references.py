"""Maps outbound sequence numbers to message references (architecture, sessions)."""

from array import array
from collections.abc import Sequence
from typing import NamedTuple

ADMINISTRATIVE = -1
"""The stream value for an administrative message, which is never resent (FIX 4.4 vol. 2, Resend Request)."""


class OutboundReference(NamedTuple):
    """An application message's MsgSeqNum, record location and original sending time (nanoseconds UTC)."""

    msg_seq_num: int
    stream: int
    position: int
    sending_time: int


class OutboundReferences:
    """References for the latest `capacity` outbound messages, 28 bytes each. They are added in sequence, from 1."""

    __slots__ = (
        "_capacity",
        "_first",
        "_last_application",
        "_last_applications",
        "_positions",
        "_sending_times",
        "_streams",
    )

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self.clear()

    def clear(self) -> None:
        """Discard all references after a sequence reset."""
        self._first = 1
        self._streams = array("i")
        self._positions = array("q")
        self._sending_times = array("q")
        self._last_application = 0
        self._last_applications = array("q")

    def add(self, stream: int, position: int, sending_time: int) -> None:
        """Add the reference for the next MsgSeqNum. Pass ADMINISTRATIVE as `stream` for an administrative message."""
        self._streams.append(stream)
        self._positions.append(position)
        self._sending_times.append(sending_time)
        if stream != ADMINISTRATIVE:
            self._last_application = self._first + len(self._streams) - 1
        self._last_applications.append(self._last_application)
        if len(self._streams) >= 2 * self._capacity:
            self._drop_oldest()

    def add_applications(self, stream: int, positions: Sequence[int], sending_time: int) -> None:
        """Add references for consecutive application messages that share a stream and a sending time."""
        first = self.last + 1
        count = len(positions)
        self._last_application = first + count - 1
        self._streams.extend((stream,) * count)
        self._positions.extend(positions)
        self._sending_times.extend((sending_time,) * count)
        self._last_applications.extend(range(first, first + count))
        if len(self._streams) >= 2 * self._capacity:
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        # Dropping half at a time keeps the amortized cost of an addition constant.
        surplus = len(self._streams) - self._capacity
        del self._streams[:surplus]
        del self._positions[:surplus]
        del self._sending_times[:surplus]
        del self._last_applications[:surplus]
        self._first += surplus

    @property
    def last(self) -> int:
        """The latest MsgSeqNum; 0 if there is none."""
        return self._first + len(self._streams) - 1

    @property
    def oldest(self) -> int:
        """The oldest retained MsgSeqNum."""
        return max(self._first, self.last - self._capacity + 1)

    def last_application(self, begin: int, end: int) -> int:
        """Return the MsgSeqNum of the last retained application message in [begin, end]; 0 if there is none."""
        if end < self._first:
            return 0
        last = self._last_applications[end - self._first]
        return last if last >= max(begin, self._first) else 0

    def at(self, msg_seq_num: int) -> OutboundReference | None:
        """Return the reference for a retained MsgSeqNum; None for an administrative message."""
        index = msg_seq_num - self._first
        stream = self._streams[index]
        if stream == ADMINISTRATIVE:
            return None
        return OutboundReference(msg_seq_num, stream, self._positions[index], self._sending_times[index])
