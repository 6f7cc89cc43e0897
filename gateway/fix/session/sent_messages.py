"""Records what a session has sent under each MsgSeqNum, and which ranges the peer has asked it to resend.

The driver stores each SentEntry, so that it can serve resends (architecture, sessions).
"""

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from exchange.runtime.times import UtcNs


class ReportsSent(msgspec.Struct, frozen=True, gc=False):
    """Reports that were rendered from records of one stream, and numbered consecutively from `msg_seq_num`.

    `stream` and `positions` tell the driver where to find the records again. The session does not interpret them.
    `poss_resend` means that the messages carried PossResend(97)=Y. `replayed` means that the peer had asked for a
    replay of these records.
    """

    msg_seq_num: int
    sending_time: UtcNs
    stream: int
    positions: Sequence[int]
    poss_resend: bool
    replayed: bool = False


class StoredMessageSent(NamedTuple):
    """A message that cannot be rendered again from a record, such as a Reject. Its bytes must be stored for resends."""

    msg_seq_num: int
    sending_time: UtcNs
    msg_type: bytes
    body: bytes


class AdministrativeSent(NamedTuple):
    """A message that is gap-filled instead of resent (FIX 4.4 vol. 2, Resend Request)."""

    msg_seq_num: int
    sending_time: UtcNs


class SeqNumsReset(NamedTuple):
    """Both sequence numbers were reset to 1. `acked_seq_num` is the peer's last acknowledgement before the reset."""

    sequence_index: int
    acked_seq_num: int


SentEntry = ReportsSent | StoredMessageSent | AdministrativeSent | SeqNumsReset


class GapFill(NamedTuple):
    """The sequence numbers [begin, new_seq_no), which are skipped instead of resent."""

    begin: int
    new_seq_no: int


class Resends:
    """The ranges of the peer's ResendRequests. Messages are resent in order, with gap fills between them."""

    __slots__ = ("_open_end", "_ranges")

    def __init__(self) -> None:
        self._ranges: deque[tuple[int, int]] = deque()
        self._open_end = 0
        """The last MsgSeqNum of the newest range if its request had EndSeqNo(16)=0, and otherwise 0."""

    @property
    def active(self) -> bool:
        """Whether any range is incomplete."""
        return bool(self._ranges)

    @property
    def waiting(self) -> int:
        """The number of ranges queued after the current one."""
        return max(0, len(self._ranges) - 1)

    @property
    def current(self) -> tuple[int, int] | None:
        """The first and last MsgSeqNum remaining in the current range."""
        return self._ranges[0] if self._ranges else None

    def clear(self) -> None:
        """Discard all ranges after a disconnect or a sequence reset."""
        self._ranges.clear()

    def add(self, begin: int, end: int, open_ended: bool = False) -> None:
        """Queue an inclusive range of sequence numbers that have been sent. `open_ended` means EndSeqNo(16)=0."""
        self._ranges.append((begin, end))
        self._open_end = end if open_ended else 0

    def on_resend_request_sent(self, msg_seq_num: int) -> None:
        """Note that we have sent a ResendRequest, so that the resend in progress can gap-fill its MsgSeqNum too.

        This applies only if our request directly follows a range that the peer requested with EndSeqNo(16)=0. It works
        around QuickFIX: when QuickFIX has a gap itself, it answers our ResendRequest but does not count that MsgSeqNum
        as received. If our resend stopped short of that number, QuickFIX could wait for it forever.
        """
        if self._open_end == msg_seq_num - 1:
            self._open_end = msg_seq_num

    def advance_past(self, msg_seq_num: int) -> GapFill | None:
        """Advance past `msg_seq_num`, and return the gap fill that must precede the message, if any.

        Raises ValueError if the number is not in the remainder of the current range.
        """
        begin, end = self._ranges[0] if self._ranges else (1, 0)
        if not begin <= msg_seq_num <= end:
            raise ValueError(f"message {msg_seq_num} is not the next one to resend")
        self._ranges[0] = (msg_seq_num + 1, end)
        return GapFill(begin, msg_seq_num) if begin < msg_seq_num else None

    def finish(self) -> GapFill | None:
        """Complete the current range, and return the gap fill for its remainder, if any."""
        begin, end = self._ranges.popleft()
        if not self._ranges:
            end = max(end, self._open_end)
        return GapFill(begin, end + 1) if begin <= end else None
