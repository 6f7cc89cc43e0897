"""The deduplication window: the references and closed holds of recent operations (decision 159).

The ledger recognizes a retry by its reference, but cannot remember every reference for ever. The window collects the
references of consecutive operations in *pages*, and forgets the oldest page once enough operations have followed it.

A very late retry must still not be executed twice. So the window also keeps a time called the *horizon*, up to which
references may have been forgotten. If the window does not have an operation's reference, `created_at` decides:

- After the horizon: the operation is certainly new.
- At or before the horizon: the operation may be a retry, and is rejected.
- Not given: the operation is executed as a new one. The ledger API supplies a time (`ledger_api/repeats.py`).
"""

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
"""How long a page is kept at least after it was closed, if a request is unfinished (see `count_operation`)."""

_SHARDS = 64
"""The number of dicts over which the keys are spread.

Python rebuilds a dict from time to time as keys are added and deleted. With one large dict, that would cause long
pauses and memory peaks.
"""
_OPEN_PART = "window"
_PAGE_PART = "window/{}"
_TIMES_PART = "window-times"
_DIGEST_BYTES = 8
"""The length of the digest that identifies an operation.

If a reference is reused for a different operation, the chance that the two digests match is 2**-64. The second
operation would then be mistaken for a retry.
"""
_FIRST_USE = struct.Struct(f"<QB{_DIGEST_BYTES}s")
"""The value that is stored for a reference: the id, status and operation digest of its first transaction.

If the submission had a `created_at`, that time is appended.
"""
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
    """The part of the window's state that is used only under the rule `deduplicates_by_operations`."""

    count: int = 0
    """The operation counter, by which the age of pages is measured. Each executed operation adds one."""
    first_count: int = 0
    """The value of `count` when the rule `deduplicates_by_operations` took effect.

    The age of any page that existed by then is measured from this value.
    """
    horizon: UtcNs | None = None
    closed_at: dict[int, UtcNs] = {}
    """The time at which each page was closed. The key is the page's `end`, the value of `count` at that time."""


class DeduplicationWindow:
    """Remembers each reference and closed hold until at least `deduplication_window` more operations have executed.

    A key is normally forgotten within twice that number. `count_operation` and `_drop_page` describe the exceptions.

    Keys are grouped into pages of consecutive operations. A closed page never changes, so only one snapshot has to
    write it. A page is dropped as a whole. Keys and values are packed, because there may be millions.
    """

    def __init__(self) -> None:
        self._shards: list[dict[bytes, bytes]] = [{} for _ in range(_SHARDS)]
        self._pages: deque[_Page] = deque()
        self._open_keys: list[bytes] = []
        self._opened_after = 0
        self._times = _Times()

    @property
    def horizon(self) -> UtcNs | None:
        """The time up to which references may have been forgotten.

        Any reference that was created or first used after this time is still remembered. The horizon is None if no
        reference has been forgotten, and also before the rule `deduplicates_by_operations`.
        """
        return self._times.horizon

    def find_reference(self, keys: Iterable[bytes], operation: Operation) -> FirstUse | None:
        """Return the first use of a reference, or None if it is not remembered.

        `keys` has each encoded (owner, reference) under which the reference may be stored.
        """
        for key in keys:
            if found := self._shards[crc32(key) % _SHARDS].get(key):
                first_id, status, digest = _FIRST_USE.unpack_from(found)
                return FirstUse(first_id, Status(status), _digest(operation).startswith(digest))
        return None

    def add_reference(
        self, keys: Iterable[bytes], operation: Operation, transaction_id: int, status: Status, created_at: UtcNs | None
    ) -> None:
        """Remember the first use of a reference, and its outcome. It is stored under each of `keys`."""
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
        """Count an executed operation, and drop the pages that are more than `size` operations old.

        `is_busy` says that a request is unfinished: more of its operations follow, or submissions are waiting. A page
        is then kept until `_BUSY_NS` after it was closed. Without that, a batch that is longer than the window would
        push out its own first references. The horizon would move past the batch's `created_at`, and the rest of the
        batch would be rejected as too old.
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
        """Drop the pages that are more than `size` transactions old. `count` is the number of transactions so far.

        This is used only before the rule `deduplicates_by_operations`. Under those earlier rules, the window's size
        counts transactions of every kind, including trades.
        """
        if self._close_page(count, size):
            while self._pages and self._pages[0].end <= count - size:
                for key in self._pages.popleft().keys:
                    del self._shards[crc32(key) % _SHARDS][key]

    def start_counting_operations(self, count: int, now: UtcNs, size: int, known_uses: Collection[int]) -> None:
        """Switch from counting transactions to counting operations, after `count` transactions.

        Everything that is remembered now is kept for another `size` operations. The earlier rules kept no horizon. So
        if any reference may have been forgotten, the horizon is set to `now`.

        `known_uses` helps to tell whether a reference has been forgotten. It has the ids of some of the transactions
        that used a new reference, and is empty only if no reference was ever used.
        """
        keys = chain(*(page.keys for page in self._pages), self._open_keys)
        values = (self._shards[crc32(key) % _SHARDS][key] for key in keys)
        oldest = next((_FIRST_USE.unpack_from(each)[0] for each in values if len(each) >= _FIRST_USE.size), None)
        may_have_forgotten = known_uses and (count > size or oldest is None or min(known_uses) < oldest)
        closed_at = {page.end: now for page in self._pages}
        self._times = _Times(count, count, now if may_have_forgotten else None, closed_at)

    def accept_clock(self, now: UtcNs) -> None:
        """Lower the stored times if venue time was set back to `now`.

        Otherwise the horizon could lie in the future, and new operations would be rejected as too old.
        """
        times = self._times
        times.closed_at = {end: min(time, now) for end, time in times.closed_at.items()}
        # Lower the horizon to the latest `created_at` that is now allowed. A retry with a later `created_at` still
        # cannot execute twice, because it is rejected as created in the future.
        if times.horizon is not None:
            times.horizon = min(times.horizon, now + MAX_CLOCK_LEAD_S * SECOND_NS)

    def _close_page(self, count: int, size: int) -> bool:
        """Close the open page and start a new one, if the open page is full. Return whether it was full."""
        length = count - self._opened_after
        # A page is full after PAGE_OPERATIONS operations, or after half of `size` if that is less. Keys are dropped by
        # whole pages, so a key can outlive the window by up to two pages. With pages of at most half of `size`, no key
        # is kept for more than twice `size`.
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
                # Move this reference to the open page instead of forgetting it. The submitter's clock was ahead, so its
                # `created_at` is after the new horizon. A retry would thus not be rejected as too old, and would
                # execute again if the reference were forgotten.
                self._open_keys.append(key)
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
        if _TIMES_PART in parts:  # a snapshot from release 1.0 lacks this part
            self._times = msgspec.msgpack.decode(parts[_TIMES_PART], type=_Times)

    def _encode_page(self, keys: list[bytes]) -> bytes:
        return encode((keys, [self._shards[crc32(key) % _SHARDS][key] for key in keys]))

    def _restore_page(self, data: bytes) -> list[bytes]:
        keys, values = msgspec.msgpack.decode(data, type=tuple[list[bytes], list[bytes]])
        for key, value in zip(keys, values, strict=True):
            self._shards[crc32(key) % _SHARDS][key] = value
        return keys


def _digest(operation: Operation) -> bytes:
    """Return a digest of an operation as it was submitted, without the legs that the service adds to a reversal."""
    if type(operation) is Chain:
        return blake2s(b"".join(map(_digest, operation.operations))).digest()
    if type(operation) is Forced:
        return blake2s(b"forced" + _digest(operation.operation)).digest()
    return blake2s(encode(Reversal(operation.transaction) if type(operation) is Reversal else operation)).digest()
