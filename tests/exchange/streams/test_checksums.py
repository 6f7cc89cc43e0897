"""The checksum in front of index files, hints, the durable mark and pending commands."""

import pytest

from exchange.streams.checksums import add_checksum, strip_checksum

STORED = b"\x26\x39\xf4\xcb123456789"


def test_stored_format_is_stable() -> None:
    assert add_checksum(b"123456789") == STORED
    assert strip_checksum(STORED) == b"123456789"


@pytest.mark.parametrize("data", [b"", bytes(3), STORED[:4], STORED[:-1], STORED + b"\0", STORED.replace(b"5", b"6")])
def test_torn_or_damaged_bytes_have_no_body(data: bytes) -> None:
    assert strip_checksum(data) is None
