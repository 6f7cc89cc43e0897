"""The market data that waits to be sent to a subscriber, and the rules for late and slow subscribers. Sans-I/O.

An update is encoded once, and each subscriber's backlog only refers to it. A burst therefore takes the same memory
however many subscribers wait for it, so a large backlog alone is no reason to drop a subscriber (decision 260).

Two things count instead. A subscriber is *late* if its updates have waited for some seconds. It is *slow* if its
backlog keeps growing because it does not read.
"""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass

MARKET_DATA_BACKLOG_BYTES = 256 * 1024 * 1024
"""How far a subscriber may fall behind, in bytes.

The distance is the size of all that the port has encoded since the subscriber's oldest unsent update.
"""
MARKET_DATA_LATE_S = 2
"""The whole seconds that an update may wait. After that, the subscriber gets a notice that its books are stale."""
TRADES_PER_MESSAGE = 500
"""The most trades that an update encodes at once. More go into further messages, which are encoded on demand."""
TRADE_BYTES = 128
"""The estimated size of a trade that has not been encoded yet."""
_ENTRY_BYTES = 512
"""The memory for one subscriber's reference to an update."""


@dataclass(slots=True)
class SharedOutput:
    """Counts the bytes of all the updates that a port has encoded. Backlogs measure their lag against this count."""

    end: int = 0


@dataclass(slots=True)
class _Entry[Message]:
    messages: Iterator[Message]
    unsent_bytes: int
    position: int
    """The bytes that the port had encoded in total when this entry was added."""


class _QueueAge:
    """Measures how long the oldest item of a queue has waited, by noting the queue's end once a second."""

    def __init__(self) -> None:
        self._ends: deque[int] = deque(maxlen=MARKET_DATA_LATE_S)

    def count_second(self, start: int, end: int) -> int:
        """Note the queue's current range. Return the oldest item's wait in whole seconds, up to MARKET_DATA_LATE_S."""
        age_s = sum(earlier_end > start for earlier_end in self._ends)
        self._ends.append(end)
        return age_s


class Backlog[Message]:
    """One subscriber's unsent updates, in order. `measure` returns the size of a message."""

    def __init__(self, output: SharedOutput, measure: Callable[[Message], int]) -> None:
        self.unsent_bytes = 0
        self.lost_s = 0
        """The seconds for which the subscriber has been falling behind. Above a limit, the subscriber is slow.

        It rises by 1 in each second in which the subscriber does not read and its backlog does not shrink. In any other
        second it falls by 1, down to 0.
        """
        self.is_late = False
        """Whether the subscriber's data is late.

        It is set once data has waited for MARKET_DATA_LATE_S, in the backlog and the socket together. It is cleared
        once the wait is under a second.
        """
        self.taken_bytes = 0
        """The total bytes that the subscriber had read from its socket at the latest `count_second`."""
        self.bytes_per_s = 0
        """The bytes that the subscriber read during the second before the latest `count_second`."""
        self.end = 0
        """The number of updates that have ever been added."""
        self._age, self._socket_age = _QueueAge(), _QueueAge()
        self._output = output
        self._measure = measure
        self._entries: deque[_Entry[Message]] = deque()
        self._checked_bytes = 0

    def __bool__(self) -> bool:
        return bool(self._entries)

    @property
    def start(self) -> int:
        """The number of updates that have been sent or discarded."""
        return self.end - len(self._entries)

    @property
    def is_overrun(self) -> bool:
        """Whether the subscriber is over MARKET_DATA_BACKLOG_BYTES behind. The caller must then clear the backlog."""
        return bool(self._entries) and self._output.end - self._entries[0].position > MARKET_DATA_BACKLOG_BYTES

    def add(self, messages: Iterator[Message], size: int) -> None:
        """Append an update's messages, of about `size` bytes. The caller has added that size to `SharedOutput.end`."""
        # Add the entry's own memory to the shared count only if the entry has to wait behind others. Every subscriber's
        # lag is measured against that count. If the many subscribers that keep up added to it too, a subscriber that is
        # still reading a burst would soon exceed its limit.
        if self._entries:
            self._output.end += _ENTRY_BYTES
        self._entries.append(_Entry(messages, size, self._output.end))
        self.unsent_bytes += size
        self.end += 1

    def pop(self) -> Message | None:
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
        """Update `lost_s` and `is_late`. Call this once a second.

        `is_blocked` says that the subscriber has not read what it was sent. `written_bytes` is the total written to the
        socket, and `taken_bytes` is the total that the subscriber has read from it.

        Each call counts as one second, whatever the clock says. A long pause of this process is thus not blamed on the
        subscriber.
        """
        # Include the bytes that wait in the socket. A slow link takes several seconds for one long message. Without
        # these bytes, the backlog would not shrink in those seconds, although the subscriber is reading.
        unsent_bytes = self.unsent_bytes + written_bytes - taken_bytes
        if is_blocked and unsent_bytes >= self._checked_bytes:
            self.lost_s += 1
        elif self.lost_s:
            self.lost_s -= 1
        self._checked_bytes = unsent_bytes
        self.bytes_per_s, self.taken_bytes = taken_bytes - self.taken_bytes, taken_bytes
        age_s = self._age.count_second(self.start, self.end) + self._socket_age.count_second(taken_bytes, written_bytes)
        self.is_late = age_s >= (1 if self.is_late else MARKET_DATA_LATE_S)
