"""Reads the scripted messages in a sandbox log of release 1.1, which had no SendMessage record. Sans-I/O.

That release encoded a message and its patch in base64. It put them in the private field of a dummy reject, or of a
record that ended an order.
"""

import zlib
from base64 import b64decode

import msgspec

from gateway.messages.dictionary.echo import PATCH_TAG
from ordinal.sandbox.groups import Field
from ordinal.sandbox.wire import encode_all, split_fields

_decode = msgspec.msgpack.Decoder(tuple[list[Field], list[list[Field]]]).decode
_ZLIB_START = b"x"


def read_old_field(value: bytes) -> tuple[list[Field], list[list[Field]]]:
    """Return the message and the patch in a private field. Both are empty unless release 1.1 has written it."""
    if not value[:1].isalnum():
        return [], []
    data = b64decode(value)
    return _decode(zlib.decompress(data) if data.startswith(_ZLIB_START) else data)


def find_old_message(overrides: bytes) -> bytes:
    """Return the message in the overrides of a step, or nothing."""
    return encode_all(read_old_field(dict(split_fields(overrides)).get(PATCH_TAG, b""))[0]) if overrides else b""
