"""Encodes outbound frames (FIX 4.4 vol. 2, standard header and trailer)."""

from collections.abc import Iterable
from functools import lru_cache
from zlib import adler32

from ordinal.gateway.fix.codec.fields import timestamp_text
from ordinal.gateway.fix.codec.framing import ASCII_CHUNK_BYTES, TRAILERS, checksum
from ordinal.gateway.fix.dictionary.tags import SEQUENCE_RESET
from ordinal.gateway.fix.instant import MICROSECONDS

_PREFIX_CACHE_SIZE = 4_096
_PREFIXES: dict[bytes, dict[int, tuple[bytes, int]]] = {}
"""Tags 8 and 9, and the sum of their bytes, by BeginString and body length.

Sessions share them, because market data has thousands of lengths.
"""


class FrameEncoder:
    """Encodes the frames of one session direction. `header` is encoded fields that follow the CompIDs."""

    __slots__ = ("_begin_string", "_decimals", "_prefixes", "_template")

    def __init__(
        self,
        begin_string: bytes,
        sender_comp_id: bytes,
        target_comp_id: bytes,
        decimals: int = MICROSECONDS,
        header: bytes = b"",
    ) -> None:
        self._begin_string = begin_string
        self._decimals = decimals
        self._prefixes = _PREFIXES.setdefault(begin_string, {})
        identity = b"49=%b\x0156=%b\x01%b" % (sender_comp_id, target_comp_id, header)
        self._template = b"35=%b\x01" + identity.replace(b"%", b"%%") + b"34=%d\x0152=%b\x01%b"

    def add_frames(
        self, out: list[bytes], msg_seq_num: int, sending_time: int, messages: Iterable[tuple[bytes, bytes]]
    ) -> None:
        """Encode (MsgType, body) pairs, numbered from `msg_seq_num`, and append the chunks to `out`.

        `sending_time` is in nanoseconds UTC. A body is everything after tag 52. It may start with header fields (43,
        122, 97), because FIX allows any header order after MsgType(35).
        """
        template, prefixes, time = self._template, self._prefixes, _format_time(sending_time, self._decimals)
        for msg_type, body in messages:
            text = template % (msg_type, msg_seq_num, time, body)
            length = len(text)
            prefix, total = prefixes.get(length) or self._build_prefix(length)
            total += adler32(text, 0) if length <= ASCII_CHUNK_BYTES and text.isascii() else checksum(text)
            out += (prefix, text, TRAILERS[total & 0xFF])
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
        header = b"43=Y\x01122=%b\x01" % _format_time(min(original_sending_time, sending_time), self._decimals)
        return self.frame(msg_type, msg_seq_num, sending_time, header + body)

    def gap_fill(self, begin: int, new_seq_no: int, sending_time: int) -> bytes:
        """Encode a SequenceReset-GapFill for [begin, new_seq_no), with MsgSeqNum `begin` (FIX 4.4 vol. 2)."""
        return self.encode_resend(SEQUENCE_RESET, begin, sending_time, b"123=Y\x0136=%d\x01" % new_seq_no, sending_time)

    def format_time(self, nanoseconds: int) -> bytes:
        """Return a time in nanoseconds UTC as it appears in SendingTime(52)."""
        return _format_time(nanoseconds, self._decimals)

    def _build_prefix(self, length: int) -> tuple[bytes, int]:
        if len(self._prefixes) >= _PREFIX_CACHE_SIZE:
            self._prefixes.clear()
        prefix = b"8=%b\x019=%d\x01" % (self._begin_string, length)
        self._prefixes[length] = prefix, checksum(prefix)
        return self._prefixes[length]


@lru_cache(maxsize=4)  # all sessions that get reports of one block share its sending time
def _format_time(nanoseconds: int, decimals: int) -> bytes:
    text = timestamp_text(nanoseconds)
    return text if decimals == MICROSECONDS else text[: decimals - MICROSECONDS].rstrip(b".")
