"""Encodes outbound frames (FIX 4.4 vol. 2, standard header and trailer)."""

from collections.abc import Iterable
from typing import NamedTuple
from zlib import adler32

from gateway.fix.codec.fields import timestamp_text
from gateway.fix.codec.framing import CHECKSUM_CHUNK_BYTES, TRAILERS, checksum
from gateway.fix.dictionary.tags import SEQUENCE_RESET
from gateway.fix.instant import MICROSECONDS

_PREFIX_CACHE_SIZE = 4_096


class _Summed(NamedTuple):
    """A part that many frames share, and the sum of its bytes."""

    text: bytes
    total: int


_PREFIXES: dict[bytes, dict[int, _Summed]] = {}
"""Tags 8 and 9 by BeginString and body length. Sessions share them, because market data has thousands of lengths."""


class FrameEncoder:
    """Encodes the frames of one session direction, caching shared header parts and their checksums."""

    __slots__ = ("_begin_string", "_comp_ids", "_decimals", "_heads", "_prefixes", "_sending_time", "_sent")

    def __init__(
        self, begin_string: bytes, sender_comp_id: bytes, target_comp_id: bytes, decimals: int = MICROSECONDS
    ) -> None:
        self._begin_string = begin_string
        self._decimals = decimals
        self._comp_ids = b"\x0149=%b\x0156=%b\x0134=" % (sender_comp_id, target_comp_id)
        self._prefixes = _PREFIXES.setdefault(begin_string, {})
        self._heads: dict[bytes, _Summed] = {}
        self._sending_time = -1
        self._sent = _Summed(b"", 0)

    def add_frames(
        self, out: list[bytes], msg_seq_num: int, sending_time: int, messages: Iterable[tuple[bytes, bytes]]
    ) -> None:
        """Encode (MsgType, body) pairs, numbered from `msg_seq_num`, and append the chunks to `out`.

        `sending_time` is in nanoseconds UTC. A body is everything after tag 52. It may start with header fields (43,
        122, 97), because FIX allows any header order after MsgType(35).
        """
        if sending_time != self._sending_time:
            self._sending_time = sending_time
            self._sent = _summed(b"\x0152=%b\x01" % self._time(sending_time))
        sent, sent_total = self._sent
        prefixes, heads, sent_size = self._prefixes, self._heads, len(sent)
        sent_total -= 1  # cancels the 1 that adler32(number) adds below
        for msg_type, body in messages:
            head, head_total = heads.get(msg_type) or self._head(msg_type)
            number = b"%d" % msg_seq_num
            size = len(body)
            length = len(head) + len(number) + sent_size + size
            begin, begin_total = prefixes.get(length) or self._begin(length)
            # The sum of a frame is the sum of its parts.
            body_total = adler32(body) - 1 if size <= CHECKSUM_CHUNK_BYTES else checksum(body)
            total = begin_total + head_total + sent_total + body_total + adler32(number)
            out += (begin, head, number, sent, body, TRAILERS[total & 0xFF])
            msg_seq_num += 1

    def frame(self, msg_type: bytes, msg_seq_num: int, sending_time: int, body: bytes) -> bytes:
        """Encode one frame; see `add_frames`."""
        pieces: list[bytes] = []
        self.add_frames(pieces, msg_seq_num, sending_time, ((msg_type, body),))
        return b"".join(pieces)

    def encode_resend(
        self, msg_type: bytes, msg_seq_num: int, sending_time: int, body: bytes, original_sending_time: int
    ) -> bytes:
        """Encode a resend with PossDupFlag(43)=Y and OrigSendingTime(122) (FIX 4.4 vol. 2, possible duplicates)."""
        # Engines reject an OrigSendingTime after SendingTime, which a clock step or a failover could produce.
        header = b"43=Y\x01122=%b\x01" % self._time(min(original_sending_time, sending_time))
        return self.frame(msg_type, msg_seq_num, sending_time, header + body)

    def gap_fill(self, begin: int, new_seq_no: int, sending_time: int) -> bytes:
        """Encode a SequenceReset-GapFill for [begin, new_seq_no), with MsgSeqNum `begin` (FIX 4.4 vol. 2)."""
        return self.encode_resend(SEQUENCE_RESET, begin, sending_time, b"123=Y\x0136=%d\x01" % new_seq_no, sending_time)

    def _time(self, nanoseconds: int) -> bytes:
        text = timestamp_text(nanoseconds)
        return text if self._decimals == MICROSECONDS else text[: self._decimals - MICROSECONDS].rstrip(b".")

    def _head(self, msg_type: bytes) -> _Summed:
        head = self._heads[msg_type] = _summed(b"35=%b%b" % (msg_type, self._comp_ids))
        return head

    def _begin(self, length: int) -> _Summed:
        if len(self._prefixes) >= _PREFIX_CACHE_SIZE:
            self._prefixes.clear()
        begin = self._prefixes[length] = _summed(b"8=%b\x019=%d\x01" % (self._begin_string, length))
        return begin


def _summed(text: bytes) -> _Summed:
    return _Summed(text, checksum(text))
