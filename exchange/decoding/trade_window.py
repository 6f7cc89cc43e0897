"""A bounded window of a symbol partition's latest trades, which decoders keep for busts and corrections.

Each trade is an *entry*: bytes that only the decoder that stored them can interpret. Entries are grouped in pages. A
full page is *closed*, and becomes an immutable snapshot part, so later snapshots need not write it again.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping
from itertools import chain

import msgspec

from exchange.decoding.decoder import Part

REMEMBERED_TRADES = 100_000
"""The default of the limit `remembered_trades`."""

PAGE = 512
"""Entries per snapshot page. Changing it changes the snapshot format."""

TradeKey = tuple[int, int]
"""The key of a trade: the position of its cause, and the trade's number among the trades with that cause.

A later trade has a higher key.
"""


class TradePage(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """Consecutive entries, oldest first, and the symbol of each."""

    symbols: list[str] = []
    entries: list[bytes] = []

    def newest_first(self) -> Iterator[tuple[str, bytes]]:
        """Iterate over the entries as (symbol, entry), newest first."""
        return zip(reversed(self.symbols), reversed(self.entries), strict=True)


_decode_page = msgspec.msgpack.Decoder(TradePage).decode


class WindowSnapshot(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """A TradeWindow without the content of its closed pages."""

    limit: int
    earliest_start: int
    first_page: int
    closed_pages: int
    unpaged: TradePage


class TradeWindow:
    """The last `limit` entries, in the order of their keys.

    Each entry has an index, counted from 0 for the first one ever added. Old entries are dropped a page at a time, and
    passed to `on_drop`. At least one entry from before the window stays stored, so that the caller can tell a trade
    that is too old from one that never existed (`last_forgotten`).
    """

    __slots__ = ("_earliest_start", "_first_page", "_name", "_on_drop", "_pages", "_read_key", "_unpaged", "limit")

    def __init__(
        self, name: str, read_key: Callable[[bytes], TradeKey], on_drop: Callable[[TradePage], None] | None = None
    ) -> None:
        self._name = name
        self._read_key = read_key
        self._on_drop = on_drop
        self.limit = REMEMBERED_TRADES
        self._earliest_start = 0
        """The index at which the window started when the limit was last changed.

        The window never starts before this index, so raising the limit does not bring back entries that have left it.
        """
        self._first_page = 0
        self._pages: list[bytes] = []
        self._unpaged = TradePage()

    def add(self, symbol: str, entry: bytes) -> None:
        """Append an entry. Its key must be higher than all earlier keys."""
        unpaged = self._unpaged
        unpaged.symbols.append(symbol)
        unpaged.entries.append(entry)
        if len(unpaged.entries) == PAGE:
            page = msgspec.msgpack.encode(unpaged)
            self._pages.append(bytes(memoryview(page)))  # copy it, because the encoder over-allocates its result
            self._unpaged = TradePage()
            self._drop_pages()

    def set_limit(self, limit: int) -> None:
        """Change the size of the window. A higher limit does not bring back entries that are already outside it."""
        self._earliest_start, self.limit = self._start, limit
        self._drop_pages()

    @property
    def last_forgotten(self) -> TradeKey | None:
        """The key of the newest entry that has left the window, if any."""
        return self._key_at(self._start - 1) if self._start else None

    def find(self, key: TradeKey) -> bytes | None:
        """Return the entry that has this key, or None if there is none in the window."""
        index = bisect_left(range(self._end), key, self._start, key=self._key_at)
        return self._entry_at(index) if index < self._end and self._key_at(index) == key else None

    def search(self, fragment: bytes) -> Iterator[bytes]:
        """Yield the stored entries that contain `fragment`, newest first. Some may be older than the window."""
        yield from (entry for entry in reversed(self._unpaged.entries) if fragment in entry)
        for page in reversed(self._pages):
            if fragment in page:
                yield from (entry for entry in reversed(_decode_page(page).entries) if fragment in entry)

    def newest_first(self) -> Iterator[tuple[str, bytes]]:
        """Iterate over the stored entries as (symbol, entry), newest first. Some may be older than the window."""
        pages = chain([self._unpaged], map(_decode_page, reversed(self._pages)))
        return chain.from_iterable(page.newest_first() for page in pages)

    def select(self, symbol: str) -> Iterator[bytes]:
        """Iterate over the stored entries of an instrument, newest first. Some may be older than the window."""
        return (entry for own_symbol, entry in self.newest_first() if own_symbol == symbol)

    def state(self) -> WindowSnapshot:
        """Return the snapshot state that is not in a page."""
        return WindowSnapshot(self.limit, self._earliest_start, self._first_page, len(self._pages), self._unpaged)

    def parts(self) -> Iterator[Part]:
        """Yield one snapshot part per closed page."""
        for number, page in enumerate(self._pages, self._first_page):
            yield Part(f"{self._name}/{number}", immutable=True, encode=page.__bytes__)

    def restore(self, state: WindowSnapshot, parts: Mapping[str, bytes]) -> None:
        """Restore from the results of `state` and `parts`."""
        self.limit, self._earliest_start, self._first_page = state.limit, state.earliest_start, state.first_page
        self._pages = [parts[f"{self._name}/{state.first_page + page}"] for page in range(state.closed_pages)]
        self._unpaged = state.unpaged

    @property
    def _start(self) -> int:
        return max(self._earliest_start, self._end - self.limit)

    @property
    def _end(self) -> int:
        return (self._first_page + len(self._pages)) * PAGE + len(self._unpaged.entries)

    def _drop_pages(self) -> None:
        while self._first_page < (self._start - 1) // PAGE:
            page = self._pages.pop(0)
            self._first_page += 1
            if self._on_drop is not None:
                self._on_drop(_decode_page(page))

    def _entry_at(self, index: int) -> bytes:
        page, offset = divmod(index - self._first_page * PAGE, PAGE)
        return (_decode_page(self._pages[page]) if page < len(self._pages) else self._unpaged).entries[offset]

    def _key_at(self, index: int) -> TradeKey:
        return self._read_key(self._entry_at(index))
