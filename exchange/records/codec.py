"""Payload bytes: msgpack arrays of ints, strings, bytes, bools, None and nested arrays (architecture, rule 8).

The first field is the kind.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import msgpack
import msgspec

from exchange.records.kinds import Kind


class MalformedPayloadError(ValueError):
    """A payload is not a valid record. Decoders catch this error and never propagate it."""


class Payload(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """The base of all record schemas. A record is encoded as an array: its kind, then its fields in declared order.

    A schema declares its kind as the msgspec tag: `class NewOrder(Request, tag=Kind.NEW_ORDER.value)`.
    """

    @property
    def kind(self) -> Kind:
        """The record's kind, for display and lookups. Dispatch on the class instead, which mypy can check."""
        tag = self.__struct_config__.tag
        assert isinstance(tag, int)
        return Kind(tag)


DECODE_ERRORS = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
"""The exceptions that a typed decoder raises for a malformed payload."""

encode: Callable[[Payload | Sequence[Any]], bytes] = msgspec.msgpack.Encoder().encode
"""Encode a record as canonical bytes. There is no wrapper function, because this runs for every record."""

Notional = int | str
"""The sum of price times quantity over an order's fills, in ticks times lots. Read it with `int()`.

MessagePack integers end at 2**64 - 1, so a larger notional is stored as decimal digits (docs/decisions/0033).
"""

# msgpack calls `default` only for a value that it cannot pack, and `int.__repr__` raises TypeError for other types.
encode_with_notional: Callable[[Sequence[Any]], bytes] = msgpack.Packer(autoreset=True, default=int.__repr__).pack
"""Encode like `encode`, for a record or snapshot with a `Notional` that may exceed 64 bits."""


decode: Callable[[bytes], tuple[Any, ...]] = partial(msgpack.unpackb, use_list=False)
"""Decode a trusted payload, written by a decoder. Raises ValueError or a subclass for invalid msgpack.

There is no wrapper function because it runs for every report. Use `decode_fields` for untrusted payloads.
"""


def decode_fields(payload: bytes) -> tuple[Any, ...]:
    """Decode a payload into its fields, kind first. An empty payload is a clock tick.

    Raises MalformedPayloadError unless the payload is one msgpack array of two or more fields, starting with an int.
    """
    if not payload:
        return (int(Kind.TICK),)
    try:
        fields = msgpack.unpackb(payload, use_list=False)
    except Exception as error:  # msgpack raises many exception types, including UnicodeDecodeError and size errors
        raise MalformedPayloadError(str(error) or type(error).__name__) from error
    if type(fields) is not tuple or len(fields) < 2 or type(fields[0]) is not int:
        raise MalformedPayloadError("expected an array that starts with a record kind")
    return fields
