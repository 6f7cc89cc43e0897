"""The deduplication window: the references and closed holds of recent transactions."""

import struct
from collections import deque
from collections.abc import Iterator, Mapping
from functools import partial
from hashlib import blake2s
from typing import NamedTuple
from zlib import crc32

import msgspec

from ordinal.exchange.decoding.decoder import Part
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.ledger.operations import Chain, Forced, Operation, Reversal
from ordinal.exchange.records.ledger.transactions import Status

PAGE_TRANSACTIONS = 8_192

_SHARDS = 64
"""Python rebuilds a dict as keys are added and deleted. One large dict would cause pauses and memory peaks."""
_OPEN_PART = "window"
_PAGE_PART = "window/{}"
_DIGEST_BYTES = 8
"""Two different operations under one reference are mistaken for duplicates with a probability of 2**-64."""
_FIRST_USE = struct.Struct(f"<QB{_DIGEST_BYTES}s")


class FirstUse(NamedTuple):
    """The transaction that first used a reference."""

    id: int
    status: Status
    is_same_operation: bool


class _Page(NamedTuple):
    last_id: int
    keys: list[bytes]


class DeduplicationWindow:
    """Remembers each reference and closed hold for N to 2N later transactions, where N is `deduplication_window`.

    Keys are grouped into pages of consecutive transactions. A closed page never changes, so it is written to one
    snapshot only, and it is dropped as a whole. Keys and values are packed, because there may be millions.
    """

    def __init__(self) -> None:
        self._shards: list[dict[bytes, bytes]] = [{} for _ in range(_SHARDS)]
        self._pages: deque[_Page] = deque()
        self._open_keys: list[bytes] = []
        self._opened_after = 0

    def find_reference(self, key: bytes, operation: Operation) -> FirstUse | None:
        """Return the first use of a reference, if it is remembered. `key` is the encoded (submitter, reference)."""
        found = self._shards[crc32(key) % _SHARDS].get(key)
        if found is None:
            return None
        first_id, status, digest = _FIRST_USE.unpack(found)
        return FirstUse(first_id, Status(status), _digest(operation).startswith(digest))

    def add_reference(self, key: bytes, operation: Operation, transaction_id: int, status: Status) -> None:
        """Remember the outcome of an operation with an unused reference."""
        self._shards[crc32(key) % _SHARDS][key] = _FIRST_USE.pack(transaction_id, status, _digest(operation))
        self._open_keys.append(key)

    def find_closed_hold(self, name: str) -> Status | None:
        """Return how a hold was closed, if it is remembered."""
        key = encode((name,))
        found = self._shards[crc32(key) % _SHARDS].get(key)
        return None if found is None else Status(found[0])

    def add_closed_hold(self, name: str, outcome: Status) -> None:
        """Remember how a hold was closed."""
        key = encode((name,))
        self._shards[crc32(key) % _SHARDS][key] = bytes((outcome,))
        self._open_keys.append(key)

    def advance(self, last_id: int, size: int) -> None:
        """Move the window past the first `last_id` transactions; lost ids do not count. `size` is N."""
        length = last_id - self._opened_after
        # A key outlives N by up to two pages, so a page may span only half of N.
        if length < PAGE_TRANSACTIONS and 2 * length < size:
            return
        if self._open_keys:
            self._pages.append(_Page(last_id, self._open_keys))
        self._open_keys, self._opened_after = [], last_id
        while self._pages and self._pages[0].last_id <= last_id - size:
            for key in self._pages.popleft().keys:
                del self._shards[crc32(key) % _SHARDS][key]

    def snapshot(self) -> Iterator[Part]:
        """Yield one immutable part for each closed page, and then the open page."""
        for page in self._pages:
            yield Part(_PAGE_PART.format(page.last_id), True, partial(self._encode_page, page.keys))
        closed = [page.last_id for page in self._pages]
        yield Part(_OPEN_PART, False, lambda: encode((closed, self._opened_after, self._encode_page(self._open_keys))))

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore a new window from a snapshot. Raises ValueError if it has another format."""
        closed, self._opened_after, open_page = msgspec.msgpack.decode(
            parts.get(_OPEN_PART, b""), type=tuple[list[int], int, bytes]
        )
        for last_id in closed:
            self._pages.append(_Page(last_id, self._restore_page(parts.get(_PAGE_PART.format(last_id), b""))))
        self._open_keys = self._restore_page(open_page)

    def _encode_page(self, keys: list[bytes]) -> bytes:
        return encode((keys, [self._shards[crc32(key) % _SHARDS][key] for key in keys]))

    def _restore_page(self, data: bytes) -> list[bytes]:
        keys, values = msgspec.msgpack.decode(data, type=tuple[list[bytes], list[bytes]])
        for key, value in zip(keys, values, strict=True):
            self._shards[crc32(key) % _SHARDS][key] = value
        return keys


def _digest(operation: Operation) -> bytes:
    """Return a digest of what the submitter chose, which excludes the legs of a reversal."""
    if type(operation) is Chain:
        return blake2s(b"".join(map(_digest, operation.operations))).digest()
    if type(operation) is Forced:
        return blake2s(b"forced" + _digest(operation.operation)).digest()
    return blake2s(encode(Reversal(operation.transaction) if type(operation) is Reversal else operation)).digest()
