"""Payload bytes: msgpack arrays of ints, strings, bytes, bools, None, nested arrays and maps (architecture, rule 8).

The first field is the kind. Records have no floats: a decimal number is a scaled integer, which `decimal_text` formats.
"""

from collections.abc import Callable, Sequence

import msgspec

from exchange.records.kinds import Kind

MAX_INT = 2**63 - 1
"""The largest integer in a record, except in a Notional. The limit lets readers use signed 64-bit integers."""

MAX_SCALE = 18
"""The maximum number of decimal places. 10**18 is the largest power of ten below MAX_INT."""

MAX_PAYLOAD_BYTES = 65_536
"""The maximum size of an input payload. A larger payload is rejected without being decoded.

This also bounds every text field. The limit leaves room for a drop-copy scope with thousands of accounts.
"""


DECODE_ERRORS = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
"""The exceptions that a typed decoder raises for a malformed payload."""


class Payload(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """The base of all record schemas. A record is encoded as an array: its kind, then its fields in declared order.

    A schema declares its kind as the msgspec tag: `class NewOrder(Request, tag=Kind.NEW_ORDER.value)`.
    """

    @property
    def kind(self) -> Kind:
        """The record's kind, for display and lookups.

        Do not dispatch on it. Dispatch on the record's class, because mypy can check that.
        """
        tag = self.__struct_config__.tag
        assert isinstance(tag, int)
        return Kind(tag)


class Options(msgspec.Struct, frozen=True, gc=False, omit_defaults=True, forbid_unknown_fields=True):
    """The base of a record's optional settings. They are encoded as a map that omits the fields with default values.

    A new field can therefore be added safely: old records stay readable, and a record that does not set the field keeps
    the same bytes. Field names and defaults are part of the stored format and must never change.
    """


def try_decode[Record](decoder: Callable[[bytes], Record], payload: bytes) -> Record | None:
    """Decode an untrusted payload. Return None if it is malformed or exceeds MAX_PAYLOAD_BYTES."""
    if len(payload) > MAX_PAYLOAD_BYTES:
        return None
    try:
        return decoder(payload)
    except DECODE_ERRORS:
        return None


encode: Callable[[Payload | Sequence[object]], bytes] = msgspec.msgpack.Encoder().encode
"""Encode a record as canonical bytes. There is no wrapper function, because this runs for every record."""


def encode_prefix(schema: type[Payload]) -> bytes:
    """Return the bytes with which every record of a schema begins.

    A reader can use this prefix to recognize those records without decoding them.
    """
    fields = len(schema.__struct_fields__)
    return encode([schema.__struct_config__.tag, *[None] * fields])[:-fields]


def decimal_text(value: int, decimals: int) -> bytes:
    """Format value / 10**decimals, keeping trailing zeros: (1005, 2) is 10.05 and (1000, 2) is 10.00."""
    if not decimals:
        return b"%d" % value
    whole, fraction = divmod(abs(value), 10**decimals)
    return b"%b%d.%0*d" % (b"-" if value < 0 else b"", whole, decimals, fraction)
