"""Which ClOrdIDs a participant has used: those of live orders, and the latest of those that have ended.

Ids are a participant's own, whatever session uses them. They are remembered for orders that ended, for orders that
were rejected, for requests that are no orders, and for what an order was called before it was replaced: so that a second
use is seen (FIX 4.4 vol. 1, ClOrdID(11) is unique) and a late cancel gets the order's true state.
"""

from collections.abc import Iterator, Mapping, Reversible, Sequence
from itertools import compress, islice, repeat
from typing import Any

from exchange.decoding.snapshot import Part
from exchange.records.codec import decode, encode
from exchange.records.trading.order_entry import NO_ORDER
from exchange.symbol_partition.book.order_book import Order

REMEMBERED_ORDERS = 100_000
"""How many ids at least are remembered per participant; the limit `remembered_orders`."""

PAGE = 512
"""Ids in a page of a snapshot. Another number is another snapshot format."""


class Generation:
    """Some of the remembered ids, in the order in which they came to be remembered. Nothing in it ever changes.

    `number` counts the participant's generations.
    """

    __slots__ = ("_in_pages", "ended", "number", "pages", "positions")

    def __init__(self, number: int) -> None:
        self.number = number
        self.positions: dict[str, int] = {}
        """ClOrdID to order position, NO_ORDER for a rejected order or request and for a mass cancel."""
        self.ended: dict[int, bytes] = {}
        """Order position to the tape record that ended the order, as it was published."""
        self.pages: list[bytes] = []
        """All but the latest of both, as snapshots have it."""
        self._in_pages = 0

    def close_page(self) -> None:
        """Encode what is in no page yet.

        Now, while the processor has it at hand: a snapshot's process would have to fetch each object from memory, and
        to copy the memory around it, which costs several times as much.
        """
        self.pages.append(encode(self._latest()))
        self._in_pages = len(self.positions)

    def parts(self, participant: str) -> Iterator[Part]:
        """The pages."""
        for page, data in enumerate(self.pages):
            yield Part(f"{participant}/{self.number}/{page}", True, data.__bytes__)

    def state(self) -> tuple[Any, ...]:
        """What is in no page."""
        return self.number, len(self.pages), self._latest()

    def restore(self, participant: str, state: tuple[Any, ...], parts: Mapping[str, bytes]) -> None:
        """Take what `state` and `parts` gave."""
        self.number, pages, latest = state
        self.pages = [parts[f"{participant}/{self.number}/{page}"] for page in range(pages)]
        for page in self.pages:
            self._add(*decode(page))
        self._in_pages = len(self.positions)
        self._add(*latest)

    def _latest(self) -> tuple[Sequence[Any], ...]:
        """The ids that are in no page, their positions, and the records that ended those orders."""
        count = len(self.positions) - self._in_pages
        positions = _last(self.positions.values(), count)
        # An order has one ID per replace and cancel. Store its record only with the first of them in the page.
        records = dict(zip(positions, map(self.ended.get, positions), strict=True))
        return _last(self.positions, count), positions, [*map(records.pop, positions, repeat(None))]

    def _add(self, ids: Sequence[str], positions: Sequence[int], records: Sequence[bytes | None]) -> None:
        self.positions.update(zip(ids, positions, strict=True))
        self.ended.update(zip(compress(positions, records), filter(None, records), strict=True))


def _last(entries: Reversible[Any], count: int) -> list[Any]:
    last = [*islice(reversed(entries), count)]
    last.reverse()
    return last


class ClOrdIds:
    """The ids of one participant.

    Remembered ids stand in two generations. When the younger holds the limit N, it becomes the older and the one that
    was older is forgotten: N to 2N ids are remembered at the cost of one insertion each. The memory of a forgotten
    generation is freed entry by entry, since all of it at once would hold up the matcher for tens of milliseconds.
    """

    __slots__ = ("_forgotten", "live", "live_positions", "older", "younger")

    def __init__(self) -> None:
        self.live: dict[str, Order] = {}
        self.live_positions: dict[int, Order] = {}
        self.younger = Generation(1)
        self.older = Generation(0)
        self._forgotten = Generation(0)

    def knows(self, cl_ord_id: str) -> bool:
        """Whether an order or request of that id is live or remembered."""
        return cl_ord_id in self.live or cl_ord_id in self.younger.positions or cl_ord_id in self.older.positions

    def rest(self, cl_ord_id: str, order_position: int, order: Order) -> None:
        """An order has come to rest under an id that is not known yet."""
        self.live[cl_ord_id] = self.live_positions[order_position] = order

    def supersede(self, cl_ord_id: str, replacement: str, order_position: int, order: Order, limit: int) -> None:
        """A live order has a new id, not known yet; the former one is remembered. `limit` as for `remember`."""
        del self.live[cl_ord_id]
        self.live[replacement] = order
        self.remember(cl_ord_id, order_position, None, limit)

    def end(self, cl_ord_id: str, order_position: int, ended: bytes, limit: int) -> None:
        """A live order has ended; `ended` and `limit` as for `remember`."""
        del self.live[cl_ord_id]
        del self.live_positions[order_position]
        self.remember(cl_ord_id, order_position, ended, limit)

    def remember(self, cl_ord_id: str, order_position: int, ended: bytes | None, limit: int) -> None:
        """Remember an id that is not known. `limit` is N.

        `ended` is the tape record that ended its order; None when the id names no order, or one that lives on.
        """
        younger = self.younger
        younger.positions[cl_ord_id] = order_position
        if ended is not None:
            younger.ended[order_position] = ended
        forgotten = self._forgotten
        if forgotten.positions:
            forgotten.positions.popitem()
            if forgotten.ended:
                forgotten.ended.popitem()
        remembered = len(younger.positions)
        if not remembered % PAGE or remembered >= limit:
            self._close_page(remembered >= limit)

    def _close_page(self, full: bool) -> None:
        """Close a page of the younger generation, which becomes the older one when it is full."""
        self.younger.close_page()
        if self._forgotten.pages:
            self._forgotten.pages.pop()
        if full:
            self._forgotten = self.older
            self.older = self.younger
            self.younger = Generation(self.older.number + 1)

    def position_of(self, cl_ord_id: str) -> int:
        """The position of the remembered order that has or had this id, NO_ORDER when there is none."""
        for generation in (self.younger, self.older):
            position = generation.positions.get(cl_ord_id)
            if position is not None:
                return position
        return NO_ORDER

    def ended_order(self, order_position: int) -> bytes | None:
        """The tape record that ended the remembered order of a position."""
        return self.younger.ended.get(order_position) or self.older.ended.get(order_position)
