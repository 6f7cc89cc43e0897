"""Hides the venue's requests for an acknowledgement from a transcript. Sans-I/O.

The venue sends such a TestRequest about a second after a report, so a transcript cannot know at which step it arrives.
Skipping it is not enough, because it also takes a sequence number. The transcript therefore counts the venue's
messages without these requests, and each number is translated on its way in or out.
"""

import re
from bisect import bisect_left
from collections.abc import Callable

from gateway.fix.dictionary.tags import Tag
from gateway.fix.session.acknowledgements import ACK_REQUEST_PREFIX
from ordinal.fix_tools.transcript import values_by_tag

_RECEIVED_NUMBER = re.compile(r"\|(34|36)=([0-9]{1,18})(?=\|)")
"""MsgSeqNum and NewSeqNo."""
_SENT_NUMBER = re.compile(r"\|(7|16|45|369|789)=([0-9]{1,18})(?=\|)")
"""BeginSeqNo, EndSeqNo, RefSeqNum, LastMsgSeqNumProcessed and NextExpectedMsgSeqNum."""


class SkippedRequests:
    """The requests that one session has skipped since its last sequence reset. Messages have `|` for SOH."""

    def __init__(self) -> None:
        self._seq_nums: list[int] = []

    def translate_received(self, message: str, expects_request: bool) -> str | None:
        """Return a message of the venue with the transcript's numbers, or None if the transcript must not see it."""
        values = values_by_tag(message)
        msg_seq_num, test_req_id = values.get(Tag.MSG_SEQ_NUM, ""), values.get(Tag.TEST_REQ_ID, "")
        if msg_seq_num == "1" and values.get(Tag.MSG_TYPE) == "A":
            self._seq_nums.clear()
        is_request = values.get(Tag.MSG_TYPE) == "1" and test_req_id.startswith(ACK_REQUEST_PREFIX.decode())
        if is_request and msg_seq_num.isdecimal() and not expects_request:
            self._seq_nums.append(int(msg_seq_num))
            return None
        if not self._seq_nums:
            return message
        translated = _replace_numbers(_RECEIVED_NUMBER, message, self._to_transcript)
        values = values_by_tag(translated)
        is_gap_fill = values.get(Tag.GAP_FILL_FLAG) == "Y"
        fills_only_requests = is_gap_fill and values.get(Tag.NEW_SEQ_NO) == values.get(Tag.MSG_SEQ_NUM)
        return None if fills_only_requests else translated

    def translate_sent(self, message: str) -> str:
        """Return a message of the transcript with the venue's numbers."""
        return _replace_numbers(_SENT_NUMBER, message, self._to_venue) if self._seq_nums else message

    def _to_transcript(self, number: int) -> int:
        return number - bisect_left(self._seq_nums, number)

    def _to_venue(self, number: int) -> int:
        for skipped in self._seq_nums:
            if skipped <= number:
                number += 1
        return number


def _replace_numbers(fields: re.Pattern[str], message: str, translate: Callable[[int], int]) -> str:
    return fields.sub(lambda field: f"|{field[1]}={translate(int(field[2]))}", message)
