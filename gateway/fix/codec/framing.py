"""Splits a byte stream into frames, and encodes outbound frames.

The end of a frame is found from BodyLength, and verified with CheckSum (FIX 4.4 vol. 2, message integrity).
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple
from zlib import adler32

from exchange.runtime.times import UtcNs
from gateway.fix.codec.fields import MICROSECOND_DECIMALS, SOH, timestamp_text
from gateway.fix.codec.garbled import explain_garbled, has_trailer
from gateway.fix.codec.layouts import Layout
from gateway.fix.dictionary.tags import SEQUENCE_RESET
from gateway.fix.reject_reasons import Reason, SessionRejectReason

_BEGIN = b"8=FIX"
_BEGIN_STRING_BYTES = 16
"""The maximum length of BeginString(8)."""
_PREFIX_CACHE_SIZE = 1_024
_INBOUND_PREFIXES: dict[bytes, dict[int, bytes]] = {}
"""A cache of encoded BeginString(8) and BodyLength(9) fields, by BeginString and frame size. Connections share it."""
_BODY_LENGTH_DIGITS = 20
"""The maximum length of BodyLength(9), including padding."""
_TRAILER_BYTES = 7
"""The length of the trailer, which is `10=nnn` and an SOH."""
_CHECKSUM_CHUNK_BYTES = 256
"""The most bytes that one call of adler32 can sum for `checksum`.

256 bytes sum to at most 65,280, which is below adler32's modulus of 65,521.
"""
_ASCII_CHUNK_BYTES = 515
"""The most bytes that one call of adler32 can sum if all are ASCII, as in nearly all FIX messages."""

TRAILERS = tuple(b"10=%03d\x01" % total for total in range(256))
"""The encoded CheckSum(10) field for each value from 0 to 255."""


def checksum(data: bytes) -> int:
    """Return the sum of all bytes modulo 256 (FIX 4.4 vol. 2, CheckSum).

    This uses adler32 for speed. The low 16 bits of its result are the sum of the bytes plus one, modulo 65,521. Long
    data is summed in chunks, so that no sum reaches that modulus.
    """
    if len(data) <= _CHECKSUM_CHUNK_BYTES or (len(data) <= _ASCII_CHUNK_BYTES and data.isascii()):
        return (adler32(data) - 1) & 0xFF
    total = 0
    for at in range(0, len(data), _CHECKSUM_CHUNK_BYTES):
        total += adler32(data[at : at + _CHECKSUM_CHUNK_BYTES]) - 1
    return total & 0xFF


class OtherBeginString(NamedTuple):
    """A valid frame whose FIX version differs from the connection's."""

    begin_string: bytes
    body: bytes


class _Candidate(NamedTuple):
    """An unverified frame: its BeginString and the start and end offsets of its body."""

    begin_string: bytes
    body_at: int
    end: int


class Framing:
    """The frame parser of one connection.

    `receive` buffers bytes, and `next_frame` returns the body of the next valid frame (from 35= to the SOH before 10=).
    Garbled input is counted in `garbled` and skipped up to the next `8=FIX`, so that no valid frame is lost.

    Parsing stops for good if a frame is longer than `message_bytes`, or if `garbled` exceeds `garbled_messages`.
    `failure` then has the reason. Frames and counts do not depend on how the input is split across reads.
    """

    __slots__ = (
        "_at",
        "_buffer",
        "_early_fault",
        "_frame_at",
        "_garbled_messages",
        "_in_garbage",
        "_message_bytes",
        "_missing_bytes",
        "_pending",
        "_pending_bytes",
        "_prefix",
        "_prefixes",
        "begin_string",
        "failure",
        "garbled",
        "garbled_frames",
        "on_garbled",
        "public_password",
    )

    def __init__(self, begin_string: bytes, message_bytes: int, garbled_messages: int) -> None:
        self.begin_string = begin_string
        self.garbled = 0
        self.garbled_frames: list[bytes] | None = None
        """An optional list that collects the bytes of each garbled frame, until too many of them stop the parser."""
        self.on_garbled: Callable[[str], None] | None = None
        """An optional callback for each garbled message. It receives an explanation of the fault, for the operator."""
        self.public_password: bytes | None = None
        """A password that is not secret, such as a demo's. `explain_garbled` need not protect it."""
        self._early_fault = ""
        """The fault of the incomplete frame, if `on_garbled` has already received it. This prevents a second report."""
        self.failure: Reason | None = None
        self._prefix = b"8=" + begin_string + b"\x019="
        self._message_bytes = message_bytes
        self._garbled_messages = garbled_messages
        self._prefixes = _INBOUND_PREFIXES.setdefault(begin_string, {})
        self._buffer = b""
        self._at = self._frame_at = 0
        self._pending: list[bytes] = []
        self._pending_bytes = 0
        self._missing_bytes = 0
        self._in_garbage = False

    def set_begin_string(self, begin_string: bytes) -> None:
        """Set the expected BeginString to that of the connection's Logon."""
        self.begin_string = begin_string
        self._prefix = b"8=" + begin_string + b"\x019="
        self._prefixes = _INBOUND_PREFIXES.setdefault(begin_string, {})

    @property
    def unread_bytes(self) -> int:
        """The number of buffered bytes not yet parsed."""
        return len(self._buffer) - self._at + self._pending_bytes

    @property
    def last_frame(self) -> bytes:
        """The whole frame whose body `next_frame` has just returned, from 8= to the SOH after CheckSum."""
        return self._buffer[self._frame_at : self._at]

    def receive(self, data: bytes) -> None:
        """Buffer bytes. `next_frame` joins the chunks later, once as many bytes have arrived as it is waiting for."""
        if not self.failure:
            self._pending.append(data)
            self._pending_bytes += len(data)

    def next_frame(self) -> bytes | OtherBeginString | None:
        """Return the body of the next valid frame; None if more bytes are needed or `failure` is set.

        A valid frame of another FIX version is returned as an OtherBeginString.
        """
        if self._pending_bytes and not self._join():
            return None
        # Fast path for a complete, valid frame.
        buffer = self._buffer
        at = self._at
        if at == len(buffer):
            return None
        if buffer.startswith(self._prefix, at):
            digits_at = at + len(self._prefix)
            body_at = buffer.find(SOH, digits_at, digits_at + 7) + 1
            if body_at and buffer[digits_at : body_at - 1].isdigit():
                end = body_at + int(buffer[digits_at : body_at - 1])
                frame_end = end + _TRAILER_BYTES
                if (
                    frame_end - at <= self._message_bytes
                    and buffer[end:frame_end] == TRAILERS[checksum(buffer[at:end])]
                    and buffer.startswith(b"35=", body_at)
                    and buffer[end - 1] == 1
                    and not self.failure
                ):
                    self._frame_at, self._at = at, frame_end
                    self._in_garbage = False
                    return buffer[body_at:end]
        return self._next_frame_slowly()

    def matched_frames(self, layouts: Sequence[Layout]) -> Iterator[tuple[Layout, re.Match[bytes]]]:
        """Consume and yield consecutive valid frames that match one of `layouts`.

        Call no other method while iterating. Afterwards, use `next_frame` for any frame that did not match.
        """
        if self.failure or (self._pending_bytes and not self._join()):
            return
        buffer, at, prefixes = self._buffer, self._at, self._prefixes
        while at < len(buffer):
            for layout in layouts:
                match = layout.match(buffer, at)
                if match is None:
                    continue
                end = match.end()
                size = end - at
                frame = buffer[at:end]
                total = adler32(frame) - 1 if size <= _CHECKSUM_CHUNK_BYTES else checksum(frame)
                if (
                    frame.startswith(prefixes.get(size) or self._build_prefix(size))
                    and buffer[end : end + _TRAILER_BYTES] == TRAILERS[total & 0xFF]
                    and size + _TRAILER_BYTES <= self._message_bytes
                ):
                    break
            else:
                return
            self._at = at = end + _TRAILER_BYTES
            self._in_garbage = False
            yield layout, match

    def _build_prefix(self, size: int) -> bytes:
        """Return the BeginString and BodyLength fields of a frame with `size` bytes before its trailer.

        The size includes the digits of BodyLength itself, so some sizes cannot occur. For such a size, return bytes
        that match no frame.
        """
        for digits in range(1, len(str(size)) + 1):
            begin = b"%b%d\x01" % (self._prefix, size - len(self._prefix) - digits - 1)
            if len(begin) == len(self._prefix) + digits + 1:
                if len(self._prefixes) >= _PREFIX_CACHE_SIZE:
                    self._prefixes.clear()
                self._prefixes[size] = begin
                return begin
        return b"\x00"

    def explain_unread(self) -> str:
        """Explain why the unparsed input does not begin with a valid frame."""
        return explain_garbled(b"".join((self._buffer[self._at :], *self._pending)), self.public_password)

    def count_garbled(self, fault: str) -> None:
        """Count a garbled message, detected here or by the field parser (a repeated MsgType, for example)."""
        if self.on_garbled is not None and fault != self._early_fault:
            self.on_garbled(fault)
        self._early_fault = ""
        self.garbled += 1
        if self.garbled > self._garbled_messages and not self.failure:
            self.failure = SessionRejectReason.TOO_MANY_GARBLED.format(self._garbled_messages)

    def _report_early_trailer(self) -> None:
        """Tell `on_garbled` if the incomplete frame already has a CheckSum, which means that BodyLength is too large.

        The parser would wait for the missing bytes, but the sender may never send any. So the fault is reported at
        once. The frame is counted as garbled only later, if more input arrives.
        """
        if self.on_garbled is not None and not self._early_fault and has_trailer(self._buffer[self._at :]):
            self._early_fault = self.explain_unread()
            self.on_garbled(self._early_fault)

    def _join(self) -> bool:
        """Join the pending chunks into the buffer. Return False if too few bytes have arrived."""
        if self._pending_bytes < self._missing_bytes:
            return False
        if self._at < len(self._buffer):
            self._pending.insert(0, self._buffer[self._at :])
        self._buffer = self._pending[0] if len(self._pending) == 1 else b"".join(self._pending)
        self._at = 0
        self._pending = []
        self._pending_bytes = 0
        self._missing_bytes = 0
        return True

    def _next_frame_slowly(self) -> bytes | OtherBeginString | None:
        while not self.failure and self._seek_frame_start():
            at = self._at
            candidate = self._read_start(at)
            if type(candidate) is _Candidate:
                begin_string, body_at, end = candidate
                frame_end = end + _TRAILER_BYTES
                if frame_end > len(self._buffer):
                    self._report_early_trailer()
                if frame_end - at > self._message_bytes:
                    self.failure = SessionRejectReason.MESSAGE_TOO_LONG.format(self._message_bytes)
                    break
                if frame_end > len(self._buffer):
                    self._missing_bytes = frame_end - len(self._buffer)
                    break
                if self._is_valid(at, body_at, end):
                    self._frame_at, self._at = at, frame_end
                    body = self._buffer[body_at:end]
                    return body if begin_string == self.begin_string else OtherBeginString(begin_string, body)
            elif candidate is None:
                self._missing_bytes = 1
                break
            # The frame is garbled. Resume the search at its second byte, and not at its end: its BodyLength may be
            # wrong, and could make us skip valid frames (FIX 4.4 vol. 2, garbled messages).
            self.count_garbled(self.explain_unread())
            self._at = at + 1
            self._in_garbage = True
            if self.garbled_frames is not None:
                following = self._buffer.find(SOH + _BEGIN, at) + 1
                self.garbled_frames.append(self._buffer[at : following or None])
        return None

    def _seek_frame_start(self) -> bool:
        """Skip to the next `8=FIX`. Return False if it has not arrived yet."""
        buffer = self._buffer
        begin = buffer.find(_BEGIN, self._at)
        if begin < 0:
            # Keep any last bytes that could be the beginning of `8=FIX`.
            begin = len(buffer) - next(
                n for n in range(len(_BEGIN) - 1, -1, -1) if buffer.endswith(_BEGIN[:n], self._at)
            )
            self._missing_bytes = 1
        if begin > self._at:
            if not self._in_garbage:
                self.count_garbled(self.explain_unread())
            self._in_garbage = True
            self._at = begin
        if self.failure or not buffer.startswith(_BEGIN, begin):
            return False
        self._in_garbage = False
        return True

    def _read_start(self, at: int) -> _Candidate | bool | None:
        """Parse BeginString and BodyLength at `8=FIX`. Return None if incomplete, or False if garbled."""
        buffer = self._buffer
        begin_string_at = at + 2
        begin_string_end = buffer.find(SOH, begin_string_at, begin_string_at + _BEGIN_STRING_BYTES + 1)
        if begin_string_end < 0:
            return None if len(buffer) - begin_string_at <= _BEGIN_STRING_BYTES else False
        tag = buffer[begin_string_end + 1 : begin_string_end + 3]
        if tag != b"9=":
            return None if len(tag) < 2 else False
        digits_at = begin_string_end + 3
        digits_end = buffer.find(SOH, digits_at, digits_at + _BODY_LENGTH_DIGITS + 1)
        if digits_end < 0:
            return None if len(buffer) - digits_at <= _BODY_LENGTH_DIGITS else False
        digits = buffer[digits_at:digits_end]
        if not digits.isdigit():
            return False
        body_at = digits_end + 1
        return _Candidate(buffer[begin_string_at:begin_string_end], body_at, body_at + int(digits))

    def _is_valid(self, at: int, body_at: int, end: int) -> bool:
        """Whether BodyLength and CheckSum are correct and MsgType is the third tag (FIX 4.4 vol. 2)."""
        buffer = self._buffer
        return (
            buffer.startswith(b"35=", body_at)
            and buffer[end - 1] == 1
            and buffer[end : end + _TRAILER_BYTES] == TRAILERS[checksum(buffer[at:end])]
        )


_SHARED_PREFIX_CACHE_SIZE = 4_096
_PREFIXES: dict[bytes, dict[int, tuple[bytes, int]]] = {}
"""A cache of encoded BeginString(8) and BodyLength(9) fields, with their checksum, by BeginString and body length.

Market data messages have thousands of different lengths, so the cache gets large. All sessions therefore share it.
"""


class FrameEncoder:
    """Encodes the frames that one side of a session sends.

    `header` holds extra header fields, already encoded. They are put after the CompIDs of every frame.
    """

    __slots__ = ("_begin_string", "_decimals", "_prefixes", "_template")

    def __init__(
        self,
        begin_string: bytes,
        sender_comp_id: bytes,
        target_comp_id: bytes,
        decimals: int = MICROSECOND_DECIMALS,
        header: bytes = b"",
    ) -> None:
        self._begin_string = begin_string
        self._decimals = decimals
        self._prefixes = _PREFIXES.setdefault(begin_string, {})
        identity = b"49=%b\x0156=%b\x01%b" % (sender_comp_id, target_comp_id, header)
        self._template = b"35=%b\x01" + identity.replace(b"%", b"%%") + b"34=%d\x0152=%b\x01%b"

    def add_frames(
        self, out: list[bytes], msg_seq_num: int, sending_time: UtcNs, messages: Iterable[tuple[bytes, bytes]]
    ) -> None:
        """Encode (MsgType, body) pairs, numbered from `msg_seq_num`, and append the chunks to `out`.

        A body is everything after SendingTime(52). It may start with header fields (43, 122, 97), because FIX allows
        any header order after MsgType(35).
        """
        template, prefixes, time = self._template, self._prefixes, _format_time(sending_time, self._decimals)
        for msg_type, body in messages:
            text = template % (msg_type, msg_seq_num, time, body)
            length = len(text)
            prefix, total = prefixes.get(length) or self._build_prefix(length)
            total += adler32(text, 0) if length <= _ASCII_CHUNK_BYTES and text.isascii() else checksum(text)
            out += (prefix, text, TRAILERS[total & 0xFF])
            msg_seq_num += 1

    def frame(self, msg_type: bytes, msg_seq_num: int, sending_time: UtcNs, body: bytes) -> bytes:
        """Encode one frame; see `add_frames`."""
        pieces: list[bytes] = []
        self.add_frames(pieces, msg_seq_num, sending_time, ((msg_type, body),))
        return b"".join(pieces)

    def encode_resend(
        self, msg_type: bytes, msg_seq_num: int, sending_time: UtcNs, body: bytes, original_sending_time: UtcNs
    ) -> bytes:
        """Encode a resend with PossDupFlag(43)=Y and OrigSendingTime(122) (FIX 4.4 vol. 2, possible duplicates)."""
        # Limit OrigSendingTime to SendingTime, because engines reject a later one. The original time can be later after
        # a clock step, or a failover to another host.
        header = b"43=Y\x01122=%b\x01" % _format_time(min(original_sending_time, sending_time), self._decimals)
        return self.frame(msg_type, msg_seq_num, sending_time, header + body)

    def gap_fill(self, begin: int, new_seq_no: int, sending_time: UtcNs) -> bytes:
        """Encode a SequenceReset-GapFill for [begin, new_seq_no), with MsgSeqNum `begin` (FIX 4.4 vol. 2)."""
        return self.encode_resend(SEQUENCE_RESET, begin, sending_time, b"123=Y\x0136=%d\x01" % new_seq_no, sending_time)

    def format_time(self, nanoseconds: UtcNs) -> bytes:
        """Return a time as it appears in SendingTime(52)."""
        return _format_time(nanoseconds, self._decimals)

    def _build_prefix(self, length: int) -> tuple[bytes, int]:
        if len(self._prefixes) >= _SHARED_PREFIX_CACHE_SIZE:
            self._prefixes.clear()
        prefix = b"8=%b\x019=%d\x01" % (self._begin_string, length)
        self._prefixes[length] = prefix, checksum(prefix)
        return self._prefixes[length]


# Cached, because all sessions use the same SendingTime for the reports from one block of the log.
@lru_cache(maxsize=4)
def _format_time(nanoseconds: UtcNs, decimals: int) -> bytes:
    text = timestamp_text(nanoseconds)
    return text if decimals == MICROSECOND_DECIMALS else text[: decimals - MICROSECOND_DECIMALS].rstrip(b".")
