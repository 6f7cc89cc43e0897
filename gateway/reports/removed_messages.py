"""What is sent again in place of messages that retention has removed. Pure."""

from gateway.messages.news import Lost, history_removed_news


class RemovedMessages:
    """Consecutive numbers that cannot be sent again, first sent at `sending_time`.

    Of those to `end` it is not even known what they were used for.
    """

    def __init__(self, begin: int, sending_time: int, end: int = 0) -> None:
        self._begin = begin
        self._end = end or begin
        self._sending_time = sending_time
        self._places: dict[str, tuple[int, int]] = {}

    def add(self, msg_seq_num: int, stream: str, position: int) -> None:
        """One more: it was made from the record at a position of a user stream."""
        self._end = msg_seq_num
        first, _ = self._places.get(stream, (position, position))
        self._places[stream] = first, position

    def message(self) -> tuple[int, int, bytes, bytes]:
        """(MsgSeqNum, first sending time, MsgType, body) of the News that takes the first of the numbers."""
        lost = [Lost(stream, *places) for stream, places in self._places.items()]
        return self._begin, self._sending_time, *history_removed_news(self._begin, self._end, lost)
