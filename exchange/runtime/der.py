"""Reads the DER encoding of certificates and revocation lists (RFC 5280).

The `cryptography` package could decode them. But importing it would slow the start of gateways and sequencers and add
to their memory, and it rejects some certificates that OpenSSL accepts. Malformed input raises ValueError or IndexError.
"""

VERSION_TAG, EXTENSIONS_TAG = 0xA0, 0xA3
"""The tags of a certificate's optional fields."""

Field = tuple[int, bytes]
"""A value's tag and content."""


def split_der(data: bytes) -> list[Field]:
    """Split a sequence of DER values."""
    values, at = [], 0
    while at < len(data):
        tag, length, start = data[at], data[at + 1], at + 2
        if length & 0x80:  # long form: the low 7 bits give the size of the length field
            start += length & 0x7F
            length = int.from_bytes(data[at + 2 : start])
        at = start + length
        values.append((tag, data[start:at]))
    return values


def read_signed_fields(signed: bytes) -> list[Field]:
    """Return the fields of a certificate or a revocation list that its signature covers."""
    return split_der(split_der(split_der(signed)[0][1])[0][1])


def read_extension(extensions: bytes | None, identifier: bytes) -> list[Field]:
    """Return the items of the extension with this object identifier, whose value is a sequence, or else []."""
    if not extensions:
        return []
    for _, extension in split_der(split_der(extensions)[0][1]):
        (_, found), *_, (_, value) = split_der(extension)
        if found == identifier:
            return split_der(split_der(value)[0][1])
    return []
