"""The peer's ResendRequests on their way to full cover (FIX 4.4 vol. 2, Resend Request)."""

from collections import deque
from typing import NamedTuple


class GapFill(NamedTuple):
    """Numbers [begin, following) that are not sent again."""

    begin: int
    following: int


class Resends:
    """Ranges to cover, one after the other: what is sent again in order, everything between as gap fills."""

    __slots__ = ("_ranges",)

    def __init__(self) -> None:
        self._ranges: deque[tuple[int, int]] = deque()

    @property
    def active(self) -> bool:
        """Whether a range is not covered yet."""
        return bool(self._ranges)

    @property
    def waiting(self) -> int:
        """How many ranges wait behind the one being covered."""
        return max(0, len(self._ranges) - 1)

    @property
    def asked(self) -> tuple[int, int] | None:
        """What is left of the range being covered: its first and last number."""
        return self._ranges[0] if self._ranges else None

    def clear(self) -> None:
        """Nobody waits any more: the connection is gone, or the numbers began again."""
        self._ranges.clear()

    def add(self, begin: int, end: int) -> None:
        """One more range, both ends included and used."""
        self._ranges.append((begin, end))

    def before(self, msg_seq_num: int) -> GapFill | None:
        """The gap fill that must precede this message, if any: it is covered with it."""
        begin, end = self._ranges[0] if self._ranges else (1, 0)
        if not begin <= msg_seq_num <= end:
            raise ValueError(f"message {msg_seq_num} is not the next one to send again")
        self._ranges[0] = (msg_seq_num + 1, end)
        return GapFill(begin, msg_seq_num) if begin < msg_seq_num else None

    def finish(self) -> GapFill | None:
        """Nothing more of this range is sent again: the gap fill over its rest, if there is one."""
        begin, end = self._ranges.popleft()
        return GapFill(begin, end + 1) if begin <= end else None
