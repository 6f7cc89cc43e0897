"""Tracks the ClOrdIDs that a participant has used, and finds the order that a request refers to.

ClOrdIDs are unique per participant, across its sessions. The matcher keeps the ClOrdID of every live order. It also
keeps a bounded **history** of other ClOrdIDs: those of terminal orders, rejected orders and other requests, and those
that a cancel/replace has superseded. With the history, it detects duplicates (FIX 4.4 vol. 1, ClOrdID(11) is unique),
and reports an order's final status in response to a late cancel.

Lookup is by OrderID(37) if present, otherwise by ClOrdID. Any session of a participant may act on any of that
participant's orders (architecture, sessions).
"""

from collections.abc import Iterable, Iterator, Mapping, Reversible
from itertools import compress, islice, repeat
from typing import NamedTuple

import msgspec

from exchange.decoding.decoder import Part
from exchange.matching.order_book import Order
from exchange.records.trading.entities import Units
from exchange.records.trading.order_entry import BOOK_SIDES, NO_ORDER, OrdStatus
from exchange.records.trading.trade_tape import (
    CancelReason,
    Notional,
    OrderCanceled,
    OrderExpired,
    OrderReplaced,
    OrderReport,
    Trade,
    TradeAmended,
    TradeHalf,
    decode_tape,
)

REMEMBERED_ORDERS = 100_000
"""The default of the limit `remembered_orders`.

At least this many of a participant's latest ClOrdIDs are remembered, until they expire by age (id_aging.py).
"""

MOVED_ORDER = -2
"""Stored in place of an order position if the order was entered in another partition, before its instrument moved."""

RECENT_REJECTED_REPLACES = 100
"""How many of a participant's latest rejected replaces are remembered, even if their orders have ended.

A later request can use the ClOrdID of a remembered replace to refer to the order.
"""

PAGE = 512
"""The number of ClOrdIDs in a full page. A page is an immutable part of a snapshot.

Changing this number changes the snapshot format.
"""

OrderGroup = tuple[str, str, int]
"""The session, symbol and side of an order. A mass request selects orders by these three fields."""


class AmendedTotals(NamedTuple):
    """The totals and status of a terminal order after a bust or correction. They override its terminal record."""

    cum_qty: int
    notional: Notional
    ord_status: OrdStatus


class ClOrdIdPage(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """Consecutive entries of a Generation, as parallel lists."""

    cl_ord_ids: list[str]
    positions: list[int]
    terminal_records: list[bytes | None]


class GenerationSnapshot(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """A Generation without the content of its closed pages, which are separate snapshot parts."""

    number: int
    closed_pages: int
    unpaged: ClOrdIdPage
    reopened: dict[int, bytes]


class Generation:
    """An append-only batch of remembered ClOrdIDs, in insertion order.

    A participant's history consists of two generations (see ClOrdIds). Each new generation gets a higher `number`.
    """

    __slots__ = ("_paged_count", "adopted", "amended", "number", "pages", "positions", "reopened", "terminal_records")

    def __init__(self, number: int) -> None:
        self.number = number
        self.positions: dict[str, int] = {}
        """Maps ClOrdID to order position. The ID of a rejected request or of a mass cancel maps to NO_ORDER."""
        self.terminal_records: dict[int, bytes] = {}
        """Maps order position to the encoded tape record that made the order terminal."""
        self.amended: dict[int, AmendedTotals] = {}
        """The totals of the terminal orders that have had a bust or correction, by order position.

        Snapshots store them outside the pages, because a page never changes.
        """
        self.reopened: dict[int, None] = {}
        """The positions of the terminal orders that a sandbox has made live again.

        A page may hold an outdated terminal record for such an order, so snapshots store the latest one separately.
        """
        self.pages: list[bytes] = []
        """The encoded snapshot pages. They hold all but the newest entries of `positions` and `terminal_records`."""
        self.adopted = 0
        """The number of entries that came from other partitions. They do not count towards `remembered_orders`."""
        self._paged_count = 0

    def close_page(self) -> None:
        """Encode the entries that are not yet in a page.

        The matcher encodes each page as soon as it is full, while the entries are still in the CPU cache. Leaving that
        to the forked child that writes a snapshot would be several times slower, because of cache misses and
        copy-on-write.
        """
        page = msgspec.msgpack.encode(self._unpaged_entries())
        self.pages.append(bytes(memoryview(page)))  # the copy drops the encoder's spare capacity
        self._paged_count = len(self.positions)

    def parts(self, participant: str) -> Iterator[Part]:
        """Yield one snapshot part per page."""
        for page, data in enumerate(self.pages):
            yield Part(f"{participant}/{self.number}/{page}", immutable=True, encode=data.__bytes__)

    def state(self) -> GenerationSnapshot:
        """Return the state for a snapshot, except for the closed pages, which `parts` yields."""
        reopened = {position: self.terminal_records[position] for position in self.reopened}
        return GenerationSnapshot(self.number, len(self.pages), self._unpaged_entries(), reopened)

    def restore(self, participant: str, state: GenerationSnapshot, parts: Mapping[str, bytes]) -> None:
        """Restore from the results of `state` and `parts`."""
        self.number = state.number
        self.pages = [parts[f"{participant}/{self.number}/{page}"] for page in range(state.closed_pages)]
        for page in self.pages:
            self._add(msgspec.msgpack.decode(page, type=ClOrdIdPage))
        self._paged_count = len(self.positions)
        self._add(state.unpaged)
        self.terminal_records |= state.reopened
        self.reopened = dict.fromkeys(state.reopened)

    def _unpaged_entries(self) -> ClOrdIdPage:
        """Return the unpaged ClOrdIDs, their order positions and their terminal records."""
        count = len(self.positions) - self._paged_count
        positions = _last(self.positions.values(), count)
        # Each replace or cancel gives an order another ClOrdID, so an order can appear several times in a page. Store
        # its terminal record only with the first of its IDs, and None with the others.
        records = dict(zip(positions, map(self.terminal_records.get, positions), strict=True))
        return ClOrdIdPage(_last(self.positions, count), positions, [*map(records.pop, positions, repeat(None))])

    def _add(self, page: ClOrdIdPage) -> None:
        positions, records = page.positions, page.terminal_records
        self.positions.update(zip(page.cl_ord_ids, positions, strict=True))
        self.terminal_records.update(zip(compress(positions, records), filter(None, records), strict=True))


def _last[Entry](entries: Reversible[Entry], count: int) -> list[Entry]:
    last = [*islice(reversed(entries), count)]
    last.reverse()
    return last


def _group_of(order: Order) -> OrderGroup:
    return order.session, order.attributes.symbol, order.attributes.side


class ClOrdIds:
    """The ClOrdIDs of one participant: those of its live orders, and its history.

    The history has two generations, and new IDs go into the younger one. When that holds N IDs (the limit
    `remembered_orders`), it becomes the older generation, and the previous older one is evicted. The history thus keeps
    between N and 2N IDs, and each ID costs only one dict insertion. `id_aging.py` also evicts by age.

    An evicted generation is freed one entry at a time, because freeing it at once would stall the matcher for tens of
    milliseconds.
    """

    __slots__ = (
        "_evicted",
        "_groups",
        "live",
        "live_positions",
        "older",
        "parked_replaces",
        "rejected_replaces",
        "younger",
    )

    def __init__(self) -> None:
        self.live: dict[str, Order] = {}
        self.live_positions: dict[int, Order] = {}
        self.parked_replaces: dict[str, int] = {}
        """Maps the ClOrdID of each replace that waits for funds to its order's position. `Credit` maintains it."""
        self.rejected_replaces: dict[str, int] = {}
        """Maps the ClOrdID of each remembered rejected replace to its order's position, oldest first.

        This is separate from the history, where every ID counts as used. Some of these IDs must stay free: if the
        gateway did not admit a replace, the member may use its ClOrdID again.
        """
        self.younger = Generation(1)
        self.older = Generation(0)
        self._evicted = Generation(0)
        self._groups: dict[OrderGroup, dict[int, Order]] | None = None

    def is_used(self, cl_ord_id: str) -> bool:
        """Return whether a ClOrdID belongs to a live order or a parked request, or is in the history."""
        return (
            cl_ord_id in self.live
            or cl_ord_id in self.younger.positions
            or cl_ord_id in self.older.positions
            or cl_ord_id in self.parked_replaces
        )

    def add_live(self, order: Order) -> None:
        """Register a live order. Its ClOrdID must be unused."""
        self.live[order.cl_ord_id] = self.live_positions[order.position] = order
        if self._groups is not None:
            self._groups.setdefault(_group_of(order), {})[order.position] = order

    def remove_live(self, order: Order) -> None:
        """Unregister a live order. Its ClOrdID, symbol and side must not have changed since `add_live`."""
        del self.live[order.cl_ord_id]
        del self.live_positions[order.position]
        if self._groups is not None:
            group = _group_of(order)
            del self._groups[group][order.position]
            if not self._groups[group]:
                del self._groups[group]

    def retire(self, order: Order, terminal_record: bytes | None, limit: int) -> None:
        """Unregister an order that is terminal or being replaced, and `remember` its ClOrdID."""
        self.remove_live(order)
        self.remember(order.cl_ord_id, order.position, terminal_record, limit)

    def group_live_orders(self) -> Mapping[OrderGroup, Mapping[int, Order]]:
        """Return the live orders by OrderGroup and then by position, in no defined order.

        A mass cancel is never throttled, so it must be cheap. With this index, it visits only the orders that it
        cancels. The index is built at the first call, so a participant that never needs it costs nothing extra.
        """
        if self._groups is None:
            self._groups = {}
            for order in self.live_positions.values():
                self._groups.setdefault(_group_of(order), {})[order.position] = order
        return self._groups

    def remember(self, cl_ord_id: str, order_position: int, terminal_record: bytes | None, limit: int) -> None:
        """Add a new ClOrdID to the history. `limit` is the generation size N.

        `terminal_record` is the tape record that made the order terminal, or None if there is no order or it is still
        live.
        """
        younger = self.younger
        younger.positions[cl_ord_id] = order_position
        if terminal_record is not None:
            younger.terminal_records[order_position] = terminal_record
        evicted = self._evicted
        if evicted.positions:
            evicted.positions.popitem()
            if evicted.terminal_records:
                evicted.terminal_records.popitem()
        remembered = len(younger.positions)
        if not remembered % PAGE or remembered - younger.adopted >= limit:
            self._close_page(remembered - younger.adopted >= limit)

    def remember_rejected_replace(self, cl_ord_id: str, order_position: int) -> None:
        """Remember the ClOrdID of a rejected replace, so that a later request can refer to the order by it.

        The member may have sent a cancel with this ID as OrigClOrdID before it saw the reject. That cancel can arrive
        after any number of other requests. So pruning keeps the latest rejected replace of each live order, however
        old, as well as the last RECENT_REJECTED_REPLACES entries.
        """
        rejected = self.rejected_replaces
        rejected.pop(cl_ord_id, None)
        rejected[cl_ord_id] = order_position
        if len(rejected) > 2 * (len(self.live) + RECENT_REJECTED_REPLACES):
            latest = {position: name for name, position in rejected.items() if position in self.live_positions}
            kept = {*latest.values(), *_last(rejected, RECENT_REJECTED_REPLACES)}
            self.rejected_replaces = {name: position for name, position in rejected.items() if name in kept}

    def adopt(self, cl_ord_ids: Iterable[str], order_position: int) -> None:
        """Add the ClOrdIDs that a moved instrument brings from another partition. This evicts nothing.

        `order_position` is MOVED_ORDER or NO_ORDER. The IDs go into the younger generation, as if they had just been
        used. An ID that already identifies an order in this partition goes on identifying that order.
        """
        younger = self.younger
        for cl_ord_id in cl_ord_ids:
            if cl_ord_id not in self.live and cl_ord_id not in younger.positions:
                known = self.older.positions.get(cl_ord_id, NO_ORDER)
                younger.positions[cl_ord_id] = order_position if known == NO_ORDER else known
                younger.adopted += 1
                if not len(younger.positions) % PAGE:
                    younger.close_page()

    def _close_page(self, full: bool) -> None:
        """Encode the younger generation's newest entries as a page.

        If `full` is true, also evict the older generation. The younger one takes its place, and a new one begins.
        """
        self.younger.close_page()
        if self._evicted.pages:
            self._evicted.pages.pop()
        if full:
            self._evicted = self.older
            self.older = self.younger
            self.younger = Generation(self.older.number + 1)

    def evict_older(self, kept: int) -> tuple[Generation, Generation]:
        """Evict the older generation early, and start a new younger one. The latest `kept` IDs are not forgotten.

        Return the generations that are no longer needed, for the caller to free in steps.
        """
        unneeded = self._evicted, self.older
        remaining = self.younger if len(self.younger.positions) >= kept else self._copy_latest(kept)
        remaining.close_page()
        self._evicted, self.older, self.younger = Generation(0), remaining, Generation(remaining.number + 1)
        return unneeded

    def _copy_latest(self, count: int) -> Generation:
        """Return a new generation with the latest `count` IDs of the two current generations."""
        # Give the copy a new generation number. The number is part of the name of each snapshot page, and a name must
        # never be reused for different content.
        latest = Generation(self.younger.number + 1)
        latest.positions.update(_last(self.older.positions.items(), count - len(self.younger.positions)))
        latest.positions.update(self.younger.positions)
        for position in latest.positions.values():
            if record := self.find_terminal_record(position):
                latest.terminal_records[position] = record
            if totals := self.find_amended_totals(position):
                latest.amended[position] = totals
        return latest

    @property
    def has_forgotten(self) -> bool:
        """Whether any ClOrdID has been evicted. That is so once generation 1, which has the first IDs, is gone."""
        return self.older.number > 1

    def position_of(self, cl_ord_id: str) -> int:
        """Return the position of the order that a ClOrdID in the history refers to.

        Return MOVED_ORDER if that order was entered in another partition. Return NO_ORDER if the ClOrdID refers to no
        order, or is not in the history.
        """
        for generation in (self.younger, self.older):
            position = generation.positions.get(cl_ord_id)
            if position is not None:
                return position
        return NO_ORDER

    def amend_terminal_order(self, order_position: int, totals: AmendedTotals) -> None:
        """Override the totals of a terminal order for as long as it is remembered."""
        for generation in (self.younger, self.older):
            if order_position in generation.terminal_records:
                generation.amended[order_position] = totals

    def reopen(self, order_position: int) -> None:
        """Note that a remembered terminal order is about to be live again, and will get a new terminal record."""
        for generation in (self.younger, self.older):
            generation.amended.pop(order_position, None)
        if order_position in self.younger.terminal_records:
            self.younger.reopened[order_position] = None

    def find_amended_totals(self, order_position: int) -> AmendedTotals | None:
        """Return the totals of a remembered terminal order if they were amended after it ended."""
        return self.younger.amended.get(order_position) or self.older.amended.get(order_position)

    def find_terminal_record(self, order_position: int) -> bytes | None:
        """Return the tape record that made a remembered order terminal, or None."""
        return self.younger.terminal_records.get(order_position) or self.older.terminal_records.get(order_position)


class ResolvedOrder(msgspec.Struct, frozen=True):
    """A live order, or a terminal one rebuilt from its last tape record. `terminal_status` is None if it is live."""

    order: Order
    terminal_status: OrdStatus | None = None
    terminal_units: Units | None = None
    """The units of a terminal order, which can differ from the instrument's current ones."""

    @property
    def ord_status(self) -> OrdStatus:
        """The order's current OrdStatus(39)."""
        if self.terminal_status is not None:
            return self.terminal_status
        if (options := self.order.attributes.options) is not None and options.status is not None:
            return options.status
        return OrdStatus.NEW if self.order.leaves == self.order.attributes.quantity else OrdStatus.PARTLY_FILLED

    def matches(self, symbol: str, side: int) -> bool:
        """Return whether a request's Symbol(55) and Side(54) fit the order.

        The sell sides are interchangeable (FIX 4.4 vol. 4, OrderCancelReplaceRequest). An unsupported side never fits.
        """
        attributes = self.order.attributes
        return attributes.symbol == symbol and BOOK_SIDES[attributes.side] == BOOK_SIDES.get(side)


def resolve_order(ids: ClOrdIds | None, cl_ord_id: str, order_position: int | None) -> ResolvedOrder | None:
    """Find a live or remembered order, by `order_position` if that is given, and otherwise by `cl_ord_id`.

    The ClOrdID may be the order's current one, an earlier one, or that of a replace that waits for funds.
    """
    if ids is None:
        return None
    if order_position is None:
        order = ids.live.get(cl_ord_id)
        if order is not None:
            return ResolvedOrder(order)
        order_position = ids.parked_replaces.get(cl_ord_id) or ids.position_of(cl_ord_id)
    order = ids.live_positions.get(order_position)
    if order is not None:
        return ResolvedOrder(order)
    payload = ids.find_terminal_record(order_position)
    if payload is None:
        return None
    target = _resolve_terminal_order(payload, order_position, cl_ord_id)
    if totals := ids.find_amended_totals(order_position):
        order = target.order
        order.leaves, order.notional = order.attributes.quantity - totals.cum_qty, int(totals.notional)
        return ResolvedOrder(order, totals.ord_status, target.terminal_units)
    return target


def resolve_last_report(record: Trade | TradeAmended, order_position: int) -> ResolvedOrder:
    """Rebuild a terminal order from the record of its last trade, bust or correction.

    If the record shows an open quantity, the order ended later in some other way, and is reported as canceled.
    """
    is_maker = record.maker.order_position == order_position
    half, status = record.maker if is_maker else record.taker, OrdStatus.FILLED
    if isinstance(record, TradeAmended):
        status = record.maker_status if is_maker else record.taker_status
    return ResolvedOrder(_rebuild_order(half), OrdStatus.CANCELED if half.leaves_qty else status, record.units)


def list_cl_ord_ids(ids: ClOrdIds, symbol: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return two lists of remembered ClOrdIDs, each oldest first.

    The first has the IDs of orders in `symbol`. It also has every ID that is stored as MOVED_ORDER, because the symbol
    of such an order is not known. The second has the IDs that identify no order, such as those of rejected requests.
    """
    orders, others = list[str](), list[str]()
    for cl_ord_id, position in (ids.older.positions | ids.younger.positions).items():
        target = resolve_order(ids, cl_ord_id, position)
        if target is None:
            (orders if position == MOVED_ORDER else others).append(cl_ord_id)
        elif target.order.attributes.symbol == symbol:
            orders.append(cl_ord_id)
    return tuple(orders), tuple(others)


def is_moved_order(ids: ClOrdIds, cl_ord_id: str) -> bool:
    """Return whether a ClOrdID identifies an order that was entered before its instrument moved to this partition."""
    return ids.position_of(cl_ord_id) == MOVED_ORDER


def _resolve_terminal_order(payload: bytes, order_position: int, cl_ord_id: str) -> ResolvedOrder:
    match record := decode_tape(payload):
        case Trade():
            return resolve_last_report(record, order_position)
        case OrderCanceled(requester=requester):
            order = _rebuild_order(record)
            # If the client asks by the ClOrdID of the cancel request, reply with that ID, as the cancel's report did.
            if record.reason is CancelReason.REQUESTED and requester is not None and requester.cl_ord_id == cl_ord_id:
                order.cl_ord_id = cl_ord_id
            return ResolvedOrder(order, OrdStatus.CANCELED, record.units)
        case OrderExpired():
            return ResolvedOrder(_rebuild_order(record), OrdStatus.EXPIRED, record.units)
    assert isinstance(record, OrderReplaced)  # a replace ended the order by lowering its quantity to CumQty
    return ResolvedOrder(_rebuild_order(record), OrdStatus.FILLED, record.units)


def _rebuild_order(last: OrderReport | TradeHalf) -> Order:
    order = Order(last.participant, last.session, last.route, last.order_position, last.cl_ord_id, last.attributes)
    order.leaves -= last.cum_qty
    order.notional = int(last.notional)
    if last.attributes.options is not None:
        order.set_overrides(b"", None)
    return order
