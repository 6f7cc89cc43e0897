"""Builds the News that replaces, in a resend, messages removed by retention. Sans-I/O."""

from ordinal.gateway.messages.news import LostRange, history_removed_news


class RemovedMessages:
    """A range of sequence numbers that cannot be resent, first sent at `sending_time`.

    If `end` is given, the journal records up to that sequence number are missing too.
    """

    def __init__(self, begin: int, sending_time: int, end: int = 0) -> None:
        self._begin = begin
        self._end = end or begin
        self._sending_time = sending_time
        self._ranges: dict[str, tuple[int, int]] = {}

    def add(self, msg_seq_num: int, stream: str, position: int) -> None:
        """Extend the range by a message that was rendered from the record at `position` of a user stream."""
        self._end = msg_seq_num
        first, _ = self._ranges.get(stream, (position, position))
        self._ranges[stream] = first, position

    def message(self) -> tuple[int, int, bytes, bytes]:
        """Return (MsgSeqNum, original sending time, MsgType, body) of the News. It uses the range's first number."""
        lost = [LostRange(stream, *bounds) for stream, bounds in self._ranges.items()]
        return self._begin, self._sending_time, *history_removed_news(self._begin, self._end, lost)
