"""The market data that waits for a subscriber, and the rules that tell when it is late or slow. Sans-I/O.

An update is encoded once, and each backlog only refers to it. A burst therefore takes the same memory however many
subscribers wait for it, and its size need not count against any of them (decision 260).
"""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Generic, TypeVar

MARKET_DATA_BACKLOG_BYTES = 256 * 1024 * 1024
"""Updates that a port may encode for all subscribers while one of them has yet to be sent an earlier update."""
MARKET_DATA_LATE_S = 2
"""Whole seconds for which an update may wait for a subscriber, which then gets a notice that its books are stale."""
TRADES_PER_MESSAGE = 500
"""An update with more trades has further messages, each of which is encoded when the first subscriber needs it."""
TRADE_BYTES = 128
"""What a trade counts as until it is encoded."""
_ENTRY_BYTES = 512
"""The memory for one subscriber's reference to an update."""

_Message = TypeVar("_Message")


@dataclass(slots=True)
class SharedOutput:
    """Counts the bytes that a port has encoded. Its backlogs hold only the latest MARKET_DATA_BACKLOG_BYTES of them."""

    end: int = 0


@dataclass(slots=True)
class _Entry(Generic[_Message]):
    messages: Iterator[_Message]
    unsent_bytes: int
    position: int
    """The end of the shared output when this was added."""


class _QueueAge:
    """Measures how long the head of a queue has waited, from the positions of its ends in each second."""

    def __init__(self) -> None:
        self._ends: deque[int] = deque(maxlen=MARKET_DATA_LATE_S)

    def count_second(self, start: int, end: int) -> int:
        """Return the wait in whole seconds, up to MARKET_DATA_LATE_S."""
        age_s = sum(earlier_end > start for earlier_end in self._ends)
        self._ends.append(end)
        return age_s


class Backlog(Generic[_Message]):
    """One subscriber's unsent updates, in order. `measure` returns the size of a message."""

    def __init__(self, output: SharedOutput, measure: Callable[[_Message], int]) -> None:
        self.unsent_bytes = 0
        self.lost_s = 0
        """The seconds in which the subscriber has lost ground by its own fault, less those in which it has gained."""
        self.is_late = False
        """Set once data has waited for MARKET_DATA_LATE_S, here and in the socket, until none waits for a second."""
        self.taken_bytes = 0
        """What the subscriber had taken from its socket at the latest `count_second`."""
        self.bytes_per_s = 0
        """The part of that which it took in the last second."""
        self.end = 0
        """The number of updates that have ever been added."""
        self._age, self._socket_age = _QueueAge(), _QueueAge()
        self._output = output
        self._measure = measure
        self._entries: deque[_Entry[_Message]] = deque()
        self._checked_bytes = 0

    def __bool__(self) -> bool:
        return bool(self._entries)

    @property
    def start(self) -> int:
        """The number of updates that have been sent or discarded."""
        return self.end - len(self._entries)

    @property
    def is_overrun(self) -> bool:
        """Whether the backlog holds more of the shared output than it may. The caller must then clear it."""
        return bool(self._entries) and self._output.end - self._entries[0].position > MARKET_DATA_BACKLOG_BYTES

    def add(self, messages: Iterator[_Message], size: int) -> None:
        """Append the messages of an update, which have about `size` bytes. Count them in the shared output first."""
        if self._entries:  # or the many subscribers that keep up would push out one that is still reading a burst
            self._output.end += _ENTRY_BYTES
        self._entries.append(_Entry(messages, size, self._output.end))
        self.unsent_bytes += size
        self.end += 1

    def pop(self) -> _Message | None:
        """Remove and return the next message, if there is one."""
        while self._entries:
            entry = self._entries[0]
            message = next(entry.messages, None)
            size = entry.unsent_bytes if message is None else min(self._measure(message), entry.unsent_bytes)
            entry.unsent_bytes -= size
            self.unsent_bytes -= size
            if message is not None:
                return message
            self._entries.popleft()
        return None

    def clear(self) -> None:
        """Discard all messages."""
        self._entries.clear()
        self.unsent_bytes = self.lost_s = self._checked_bytes = 0

    def count_second(self, is_blocked: bool, written_bytes: int, taken_bytes: int) -> None:
        """Update `lost_s` and `is_late`. `is_blocked` says that the subscriber has not read what it was sent.

        The byte counts are the totals of its socket. Call this from a timer, so that a pause of the process counts as
        one second. A burst also costs only one.
        """
        # With the socket's bytes, because a slow link takes several seconds for one long message.
        unsent_bytes = self.unsent_bytes + written_bytes - taken_bytes
        if is_blocked and unsent_bytes >= self._checked_bytes:
            self.lost_s += 1
        elif self.lost_s:
            self.lost_s -= 1
        self._checked_bytes = unsent_bytes
        self.bytes_per_s, self.taken_bytes = taken_bytes - self.taken_bytes, taken_bytes
        age_s = self._age.count_second(self.start, self.end) + self._socket_age.count_second(taken_bytes, written_bytes)
        self.is_late = age_s >= (1 if self.is_late else MARKET_DATA_LATE_S)
