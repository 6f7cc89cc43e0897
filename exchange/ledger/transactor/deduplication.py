"""The deduplication window: the references and closed holds of recent operations (decision 159)."""

import struct
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import partial
from hashlib import blake2s
from itertools import chain
from typing import NamedTuple
from zlib import crc32

import msgspec

from exchange.decoding.decoder import Part
from exchange.records.codec import encode
from exchange.records.ledger.operations import MAX_CLOCK_LEAD_S, Chain, Forced, Operation, Reversal
from exchange.records.ledger.transactions import Status
from exchange.runtime.times import SECOND_NS, UtcNs

PAGE_OPERATIONS = 8_192

_BUSY_NS = 10 * SECOND_NS
"""How long a page is kept beyond the window for the sake of an unfinished request."""

_SHARDS = 64
"""Python rebuilds a dict as keys are added and deleted. One large dict would cause pauses and memory peaks."""
_OPEN_PART = "window"
_PAGE_PART = "window/{}"
_TIMES_PART = "window-times"
_DIGEST_BYTES = 8
"""Two different operations under one reference are mistaken for duplicates with a probability of 2**-64."""
_FIRST_USE = struct.Struct(f"<QB{_DIGEST_BYTES}s")
"""The value of a reference. Its `created_at` follows, if it has one."""
_TIME_BYTES = 8


class FirstUse(NamedTuple):
    """The transaction that first used a reference."""

    id: int
    status: Status
    is_same_operation: bool


class _Page(NamedTuple):
    end: int
    keys: list[bytes]


class _Times(msgspec.Struct, array_like=True):
    """What the window keeps from the rule `deduplicates_by_operations` on."""

    count: int = 0
    """The position of the window, which each executed operation advances."""
    first_count: int = 0
    """The position at which those rules began. The older pages count as closed there."""
    horizon: UtcNs | None = None
    closed_at: dict[int, UtcNs] = {}
    """By the end of a page."""


class DeduplicationWindow:
    """Remembers each reference and closed hold for N to 2N later operations, where N is `deduplication_window`.

    Keys are grouped into pages of consecutive operations. A closed page never changes, so it is written to one
    snapshot only, and it is dropped as a whole. Keys and values are packed, because there may be millions.
    """

    def __init__(self) -> None:
        self._shards: list[dict[bytes, bytes]] = [{} for _ in range(_SHARDS)]
        self._pages: deque[_Page] = deque()
        self._open_keys: list[bytes] = []
        self._opened_after = 0
        self._times = _Times()

    @property
    def horizon(self) -> UtcNs | None:
        """No forgotten reference was used or created after this time. None if none has been forgotten."""
        return self._times.horizon

    def find_reference(self, keys: Iterable[bytes], operation: Operation) -> FirstUse | None:
        """Return the first use of a reference, if it is remembered under one of the encoded (owner, reference)."""
        for key in keys:
            if found := self._shards[crc32(key) % _SHARDS].get(key):
                first_id, status, digest = _FIRST_USE.unpack_from(found)
                return FirstUse(first_id, Status(status), _digest(operation).startswith(digest))
        return None

    def add_reference(
        self, keys: Iterable[bytes], operation: Operation, transaction_id: int, status: Status, created_at: UtcNs | None
    ) -> None:
        """Remember the outcome of an operation with an unused reference."""
        value = _FIRST_USE.pack(transaction_id, status, _digest(operation))
        if created_at is not None:
            value += created_at.to_bytes(_TIME_BYTES)
        for key in keys:
            self._shards[crc32(key) % _SHARDS][key] = value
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

    def count_operation(self, now: UtcNs, size: int, is_busy: bool) -> None:
        """Move the window past an operation. `size` is N, and `is_busy` whether a request is unfinished.

        A batch that is longer than the window would otherwise make its own later operations too old.
        """
        times, pages = self._times, self._pages
        times.count += 1
        if self._close_page(times.count, size) and pages:
            times.closed_at.setdefault(pages[-1].end, now)
        window_start = times.count - size
        while pages and pages[0].end <= window_start and times.first_count <= window_start:
            if is_busy and now - times.closed_at[pages[0].end] < _BUSY_NS:
                return
            self._drop_page()

    def count_transactions(self, count: int, size: int) -> None:
        """Move the window past the first `count` transactions of any kind, as before `deduplicates_by_operations`."""
        if self._close_page(count, size):
            while self._pages and self._pages[0].end <= count - size:
                for key in self._pages.popleft().keys:
                    del self._shards[crc32(key) % _SHARDS][key]

    def start_counting_operations(self, count: int, now: UtcNs, size: int, known_uses: Collection[int]) -> None:
        """Count operations from now on, after `count` transactions. What is remembered stays for a whole window.

        The old window did not note what it forgot. `known_uses` has the ids of some first uses of references, if any.
        """
        keys = chain(*(page.keys for page in self._pages), self._open_keys)
        values = (self._shards[crc32(key) % _SHARDS][key] for key in keys)
        oldest = next((_FIRST_USE.unpack_from(each)[0] for each in values if len(each) >= _FIRST_USE.size), None)
        may_have_forgotten = known_uses and (count > size or oldest is None or min(known_uses) < oldest)
        closed_at = {page.end: now for page in self._pages}
        self._times = _Times(count, count, now if may_have_forgotten else None, closed_at)

    def accept_clock(self, now: UtcNs) -> None:
        """Follow venue time if it was set back, so that new operations are not too old until it has caught up."""
        times = self._times
        times.closed_at = {end: min(time, now) for end, time in times.closed_at.items()}
        if times.horizon is not None:  # a retry with any later time is rejected for being in the future
            times.horizon = min(times.horizon, now + MAX_CLOCK_LEAD_S * SECOND_NS)

    def _close_page(self, count: int, size: int) -> bool:
        """Start a new page if the open one is full, and return whether it was."""
        length = count - self._opened_after
        # A key outlives N by up to two pages, so a page may span only half of N.
        if length < PAGE_OPERATIONS and 2 * length < size:
            return False
        if self._open_keys:
            self._pages.append(_Page(count, self._open_keys))
        self._open_keys, self._opened_after = [], count
        return True

    def _drop_page(self) -> None:
        page, times = self._pages.popleft(), self._times
        horizon = max(times.closed_at.pop(page.end), times.horizon or 0)
        for key in page.keys:
            shard = self._shards[crc32(key) % _SHARDS]
            if int.from_bytes(shard[key][_FIRST_USE.size :]) > horizon:
                self._open_keys.append(key)  # its submitter's clock was ahead, so a retry would not be too old yet
            elif len(shard.pop(key)) >= _FIRST_USE.size:
                times.horizon = horizon

    def snapshot(self) -> Iterator[Part]:
        """Yield one immutable part for each closed page, and then the open page and the times."""
        for page in self._pages:
            yield Part(_PAGE_PART.format(page.end), immutable=True, encode=partial(self._encode_page, page.keys))
        closed = [page.end for page in self._pages]
        yield Part(
            _OPEN_PART,
            immutable=False,
            encode=lambda: encode((closed, self._opened_after, self._encode_page(self._open_keys))),
        )
        yield Part(_TIMES_PART, immutable=False, encode=lambda: msgspec.msgpack.encode(self._times))

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore a new window from a snapshot. Raises ValueError if it has another format."""
        closed, self._opened_after, open_page = msgspec.msgpack.decode(
            parts.get(_OPEN_PART, b""), type=tuple[list[int], int, bytes]
        )
        for end in closed:
            self._pages.append(_Page(end, self._restore_page(parts.get(_PAGE_PART.format(end), b""))))
        self._open_keys = self._restore_page(open_page)
        if _TIMES_PART in parts:  # release 1.0 did not write it
            self._times = msgspec.msgpack.decode(parts[_TIMES_PART], type=_Times)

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
