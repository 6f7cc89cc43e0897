"""Masks the credentials in a connection's input, even if it is garbled or a socket read ends inside a field."""

import re

from gateway.fix.dictionary.tags import CREDENTIAL_TAGS, DATA_TAGS, Tag

_MASK = b"*"
_LENGTH_TAGS = {data: length for length, data in DATA_TAGS.items() if data in CREDENTIAL_TAGS}
"""The length tag of each credential that is a data field, such as RawData(96). Data fields may contain SOH."""
_LENGTH = re.compile(rb"(?P<length_tag>\d+)=0*(?P<bytes>\d{1,9})\D(?P<data_tag>\d+)=\Z")
_CONTEXT_BYTES = 32
"""The number of bytes that are kept from the previous input, in case a socket read ends near a credential's tag.

It is enough for a length field and the tag after it.
"""
_FIELD_START = re.compile(rb"\x01\d{1,6}=")
_TRAILER = re.compile(rb"\x0110=(\d{3})\x01")
_LOOKAHEAD_BYTES = 7
"""The number of bytes that are held back at the end of the input, because they may begin a tag or the trailer.

It is one less than the longest match of `_FIELD_START` and `_TRAILER`.
"""


def _compile_secret() -> re.Pattern[bytes]:
    """Build a pattern that matches the `=` after a credential's tag.

    No delimiter is required before the tag, because garbled input may lack it. But a two-digit tag must not match the
    end of a longer tag, such as the 89 in NextExpectedMsgSeqNum(789). So a two-digit tag does not match after a digit
    from 1 to 9. The exception is when that digit ends the credential's own length field, as in `95=896=`, where the SOH
    before RawData(96) is missing.
    """
    tags = sorted(CREDENTIAL_TAGS)
    endings = [b"(?<=%b=)" % tag if len(tag) > 2 else b"(?<=%b=)(?<![1-9]%b=)" % (tag, tag) for tag in tags]
    endings += [
        rb"(?<=%b=\d{%d}%b=)" % (_LENGTH_TAGS[tag], digits, tag)
        for tag in tags
        if len(tag) == 2
        for digits in (1, 2, 3)
    ]
    # For speed, the pattern first tests only the last two digits of the tag, which rules out nearly all other fields.
    # For Password(554) it tests all three digits, because 54 would also match Side(54), which is in every order.
    filter_ = b"|".join(sorted({tag[-2:] for tag in tags if tag != Tag.PASSWORD}))
    return re.compile(b"=(?<=(?:.(?:%b)|%b)=)(?:%b)" % (filter_, Tag.PASSWORD, b"|".join(endings)), re.DOTALL)


_SECRET = _compile_secret()


class Redactor:
    """Replaces each byte of a credential with `*`. The output does not depend on how the input is split.

    Masking changes the sum of the message's bytes, so CheckSum(10) is changed by the same amount. A valid message thus
    stays valid, a garbled one stays garbled, and the CheckSum reveals nothing about the credential.
    """

    __slots__ = ("_context", "_data_bytes", "_end", "_held", "_sum_change")

    def __init__(self) -> None:
        self._context = b"\x01"
        """The last bytes that have been processed."""
        self._held = b""
        """Input that cannot be processed until more arrives."""
        self._end: re.Pattern[bytes] | None = None
        """The pattern that marks the end of the credential being masked; None outside a credential."""
        self._data_bytes: int | None = None
        """The number of bytes still to mask in a data field, according to its length field; None if not applicable."""
        self._sum_change: int | None = None
        """The amount by which masking has changed the current message's checksum; None if nothing is masked in it."""

    def redact(self, data: bytes) -> bytes:
        """Return the redacted input. In a message with a credential, the last few bytes may wait for the next call."""
        at = len(self._context)
        text = self._context + self._held + data
        if self._sum_change is None and _SECRET.search(text, at) is None:
            self._context = text[-_CONTEXT_BYTES:]
            return data
        output = bytearray()
        is_waiting = False
        while not is_waiting:
            at, is_waiting = (self._copy if self._end is None else self._mask)(text, at, output)
        self._context, self._held = text[max(0, at - _CONTEXT_BYTES) : at], text[at:]
        return bytes(output)

    def finish(self) -> bytes:
        """Return the bytes that are still held back when the connection ends, all masked."""
        return _MASK * len(self._held)

    def _copy(self, text: bytes, at: int, output: bytearray) -> tuple[int, bool]:
        """Copy input up to the next credential, or through a CheckSum that must be adjusted.

        Return the new offset, and whether more input is needed to continue.
        """
        secret = _SECRET.search(text, at)
        end = len(text) if secret is None else secret.end()
        if self._sum_change is not None:
            if trailer := _TRAILER.search(text, at, end):
                total = int(trailer[1])
                total = (total + self._sum_change) % 256 if total < 256 else total
                output += b"%b%03d\x01" % (text[at : trailer.start(1)], total)
                self._sum_change = None
                return trailer.end(), False
            if secret is None:
                end = max(at, end - _LOOKAHEAD_BYTES)
        output += text[at:end]
        if secret is not None:
            self._begin_secret(text[max(0, end - _CONTEXT_BYTES) : end])
        return end, secret is None

    def _begin_secret(self, before: bytes) -> None:
        """Start masking a credential, and decide how to find its end. `before` is the input that precedes its value.

        An ordinary field ends where the next field starts. A data field may contain SOH, so its length field gives its
        end. If the length field is missing, everything up to the CheckSum is masked.
        """
        self._sum_change = self._sum_change or 0
        self._end = _TRAILER if before[:-1].endswith(tuple(_LENGTH_TAGS)) else _FIELD_START
        length = _LENGTH.search(before)
        if length is not None and _LENGTH_TAGS.get(length["data_tag"]) == length["length_tag"]:
            self._data_bytes = int(length["bytes"])

    def _mask(self, text: bytes, at: int, output: bytearray) -> tuple[int, bool]:
        """Mask the next part of a credential. Return the new offset, and whether more input is needed to continue."""
        assert self._end is not None and self._sum_change is not None
        if self._data_bytes is not None:
            end = min(len(text), at + self._data_bytes)
            self._data_bytes -= end - at
            is_waiting = len(text) - end <= _LOOKAHEAD_BYTES
            if not is_waiting:
                self._data_bytes = None
                # A field must follow the data. If none does, the length was wrong, and masking continues.
                if _FIELD_START.match(text, end):
                    self._end = None
        elif found := self._end.search(text, at):
            end, is_waiting, self._end = found.start(), False, None
        else:
            end, is_waiting = max(at, len(text) - _LOOKAHEAD_BYTES), True
        output += _MASK * (end - at)
        self._sum_change += _MASK[0] * (end - at) - sum(text[at:end])
        return end, is_waiting
