"""Tracks the journal records whose messages the member has not acknowledged. Sans-I/O."""

from array import array
from bisect import bisect_right
from collections.abc import Mapping

MAX_UNACKED_RECORDS = 8_192
"""At this many records, the older half is merged into the next. A reset may then resend more than necessary."""


class UnackedRecords:
    """The last MsgSeqNum of each record, oldest first, with the journal and user stream positions that follow it.

    A busy session fills this between two acknowledgements, so it uses arrays: an object per record takes ten times the
    memory.
    """

    def __init__(self) -> None:
        self.seq_nums = array("Q")
        self._positions = array("Q")
        self._ends: dict[str, tuple[array[int], array[int]]] = {}
        """By user stream: the last MsgSeqNum of each record that has its reports, and the stream's end after them."""

    def append(self, seq_num: int, position: int, ends: Mapping[str, int]) -> None:
        """Add a record. `position` is the next journal position, and `ends` has the user streams that it advances."""
        if len(self.seq_nums) >= MAX_UNACKED_RECORDS:
            self._merge_oldest(MAX_UNACKED_RECORDS // 2)
        self.seq_nums.append(seq_num)
        self._positions.append(position)
        for stream in ends:
            if stream not in self._ends:
                self._ends[stream] = array("Q"), array("Q")
            seq_nums, stream_ends = self._ends[stream]
            seq_nums.append(seq_num)
            stream_ends.append(ends[stream])

    def _merge_oldest(self, count: int) -> None:
        del self.seq_nums[:count], self._positions[:count]
        for seq_nums, ends in self._ends.values():
            superseded = max(0, bisect_right(seq_nums, self.seq_nums[0]) - 1)
            del seq_nums[:superseded], ends[:superseded]

    def merge_newest(self) -> None:
        """Merge the newest record into the next one to be added."""
        del self.seq_nums[-1], self._positions[-1]

    def pop_acked(self, acked_seq_num: int) -> tuple[int, int, dict[str, int]]:
        """Remove the records up to a MsgSeqNum, which must cover the oldest. Return them merged, as for `append`."""
        count = bisect_right(self.seq_nums, acked_seq_num)
        seq_num, position = self.seq_nums[count - 1], self._positions[count - 1]
        del self.seq_nums[:count], self._positions[:count]
        acked_ends: dict[str, int] = {}
        for stream, (seq_nums, ends) in self._ends.items():
            if count := bisect_right(seq_nums, seq_num):
                acked_ends[stream] = ends[count - 1]
                del seq_nums[:count], ends[:count]
        return seq_num, position, acked_ends
