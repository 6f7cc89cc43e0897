"""Explains why a frame is garbled: which field is wrong, what its value is, and what the value should be.

The texts are for the operator's log. A password may be anywhere in a garbled frame, so the texts quote nothing from the
input except numbers and a wrong delimiter.
"""

import re

from gateway.fix.codec.fields import SOH
from gateway.fix.dictionary.tags import CREDENTIAL_TAGS, DATA_TAGS, Tag

TLS_HANDSHAKE = b"\x16\x03"
"""The first bytes that a TLS client sends."""

_EXAMINED_BYTES = 2_048
"""The maximum number of bytes that are examined to explain one garbled frame.

This bounds the CPU time that a peer can use. One socket read can contain `8=FIX` many times, and each may start a
garbled frame. Without a limit, each explanation could scan the rest of the input.
"""
_START = re.compile(rb"8=FIXT?\.\d\.\d([^=\x01]{1,6}|\x01)9=")
"""Matches the start of a frame, up to `9=`. The capture group is the delimiter that the sender uses, right or wrong."""
_HEAD = re.compile(rb"8=FIX[^\x01]{0,13}\x019=([^\x01]*)\x01?")
_TRAILER = re.compile(rb"\x0110=([^\x01]*)")
_NUMBER = re.compile(rb"-?\d{1,20}")
_DATA_LENGTH = re.compile(rb"\x01(?:%b)=" % b"|".join(DATA_TAGS))
_SECRET = re.compile(rb"(?<!\x01\d)(?<!\x01\d\d)(?:%b)=([^\x01]*)" % b"|".join(CREDENTIAL_TAGS - {Tag.USERNAME}))
"""Matches a secret field, such as Password(554), and captures its value.

No delimiter is required before the tag, because a garbled frame may lack it. But the lookbehinds keep the end of a
longer tag from matching. For example, tag 789 is not taken for Signature(89).
"""


def has_trailer(data: bytes) -> bool:
    """Return whether the frame at the start of `data` already has a CheckSum(10), even with a wrong delimiter.

    If so, the sender considers the frame complete, whatever BodyLength(9) says. The result is False if the input has a
    FIX data field, such as RawData(96), because that field's value could contain `10=`.
    """
    if (start := _START.match(data)) is None:
        return False
    delimiter = start[1]
    frame, _, _ = data.partition(delimiter + b"8=FIX")
    _, _, after_tag = data[: len(frame) + len(delimiter)].partition(delimiter + b"10=")
    return (delimiter in after_tag or len(after_tag) > 3) and not _DATA_LENGTH.search(data)


def explain_garbled(data: bytes, public_password: bytes | None = None) -> str:
    """Return the first fault of the garbled frame at the start of `data`. Other frames may follow it.

    If the frame has a password, the text withholds the correct CheckSum, which would give a clue to the password. A
    password that equals `public_password` is not secret, and is exempt from this.
    """
    data, is_cut = data[:_EXAMINED_BYTES], len(data) > _EXAMINED_BYTES
    if data.startswith(TLS_HANDSHAKE):
        return "the client begins a TLS handshake, but this port expects plain FIX"
    if not data.startswith(b"8=FIX"):
        return "the input does not begin with 8=FIX"
    if (start := _START.match(data)) and start[1] != SOH:
        return f"the delimiter is {start[1].decode('latin-1')!a}, but must be SOH, the byte 0x01"
    if (head := _HEAD.match(data)) is None:
        return "BeginString(8) must be followed by SOH, the byte 0x01, and BodyLength(9)"
    length = int(head[1]) if head[1].isdigit() and _NUMBER.fullmatch(head[1]) else None
    trailer = _find_trailer(data, head.end(), length)
    if is_cut and (trailer is None or trailer.end() == len(data)):
        return f"BodyLength(9), MsgType(35) or CheckSum(10) is wrong in input of more than {_EXAMINED_BYTES} bytes"
    if trailer is None:
        rest = "" if length is None else ", but no CheckSum(10) follows that many bytes"
        return f"BodyLength(9) is {_show(head[1])}{rest}"
    body_end = trailer.start() + 1
    if length != body_end - head.end():
        return f"BodyLength(9) is {_show(head[1])}, but must be {body_end - head.end()}"
    if not data.startswith(b"35=", head.end()):
        return "MsgType(35) must be the third field"
    return _explain_checksum(data[:body_end], trailer[1], public_password)


def _find_trailer(data: bytes, body_at: int, length: int | None) -> re.Match[bytes] | None:
    """Find CheckSum(10) at the offset that BodyLength(9) gives. Failing that, find the first `10=` in the frame."""
    if length is not None and length < len(data) and (trailer := _TRAILER.match(data, body_at + length - 1)):
        return trailer
    next_frame_at = data.find(SOH + b"8=FIX", body_at - 1) + 1
    return _TRAILER.search(data, body_at - 1, next_frame_at or len(data))


def _explain_checksum(summed: bytes, value: bytes, public_password: bytes | None) -> str:
    right = sum(summed) % 256
    if value[:3] == b"%03d" % right:
        return "CheckSum(10) must end with SOH, the byte 0x01, after its three digits"
    if all(secret == public_password for secret in _SECRET.findall(summed)):
        return f"CheckSum(10) is {_show(value)}, but must be {right:03}"
    # The frame has a password, so withhold the correct CheckSum. The message log has all the rest of the frame, so a
    # reader could work out the sum of the password's bytes. Do not say by how much the CheckSum is wrong either. A
    # wrong CheckSum is often a placeholder such as 000, so the difference would reveal the correct one.
    if len(value) != 3 or not value.isdigit() or int(value) > 255:
        return "CheckSum(10) must have three digits, from 000 to 255"
    return "CheckSum(10) must be the sum of all bytes before 10=, modulo 256; it is hidden in a message with a password"


def _show(value: bytes) -> str:
    return value.decode() if _NUMBER.fullmatch(value) else "not a number"
