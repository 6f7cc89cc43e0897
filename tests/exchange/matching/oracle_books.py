"""The reference matcher's state: instruments, one list of all orders, trades and ClOrdIDs."""

from collections import Counter
from dataclasses import dataclass, field
from enum import Enum
from fractions import Fraction
from itertools import pairwise
from math import floor
from typing import Any
from unittest.mock import ANY

from msgspec import structs

from exchange.records.trading.entities import Instrument, Units
from exchange.records.trading.order_entry import OrderAttributes, OrderOptions
from exchange.records.trading.phases import TradingPhase, ZoneOffsets
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import (
    CancelReason,
    CommandRejected,
    InstrumentStateChanged,
    OrderCanceled,
    OrderChange,
    OrderDisplayed,
    Requester,
    Trade,
    TradeHalf,
)

BUY, SELL = 1, 2
MARKET, LIMIT, STOP, STOP_LIMIT, MARKET_TO_LIMIT = 1, 2, 3, 4, 20
DAY, GOOD_TILL_CANCEL, AT_THE_OPENING, IMMEDIATE_OR_CANCEL, FILL_OR_KILL = range(5)
GOOD_TILL_DATE, AT_THE_CLOSE = 6, 7
NEW, PARTLY_FILLED, FILLED, CANCELED, PENDING_NEW, EXPIRED = 0, 1, 2, 4, 10, 12
SECOND = 1_000_000_000
UNSOLICITED = None
NO_TERMS = OrderOptions()
NO_INDICATION = None, 0, 0
AUCTIONS = (
    TradingPhase.OPENING_AUCTION,
    TradingPhase.REOPENING_AUCTION,
    TradingPhase.CLOSING_AUCTION,
    TradingPhase.VOLATILITY_AUCTION,
)
ANY_TEXT: Any = ANY
"""The detail of a reject whose wording is not compared."""


class Place(Enum):
    """Where a live order is."""

    INCOMING = 1
    BOOK = 2
    AUCTION_QUEUE = 3
    AWAITING_CLOSE = 4
    AWAITING_TRIGGER = 5
    TRIGGERED = 6
    PARKED = 7
    PARKED_STOP = 8


@dataclass
class SlowInstrument:
    symbol: str
    units: Units
    max_order_qty: int
    options: Instrument
    phase: TradingPhase
    trades: list[SlowTrade | MovedTrade] = field(default_factory=list)
    reference_trades: list[SlowTrade | MovedTrade] = field(default_factory=list)
    """The trades that have set the reference price since the operator last did."""
    band_trades: list[SlowTrade] = field(default_factory=list)
    """Those of them since the last halt, or the addition of the band."""
    changed_at: int = 0
    """The position at which it was last changed or resumed."""
    held_band: range | None = None
    """The band that an order found, while the stops that follow from it have yet to execute."""
    ends_at: int | None = None
    due_phase: TradingPhase | None = None
    """The phase that follows an extended auction."""
    indication: tuple[int | None, int, int] = NO_INDICATION
    starter: tuple[SlowOrder, SlowOrder, int] | None = None
    """The order that caused the volatility auction, the order that it met, and the trading day."""
    has_ended: bool = False

    @property
    def halted(self) -> bool:
        return self.phase == TradingPhase.HALTED

    @property
    def delisted(self) -> bool:
        return self.phase == TradingPhase.DELISTED

    @property
    def max_price(self) -> int | None:
        """The most that a collateralized contract pays, in ticks."""
        return self.options.max_price and int(Fraction(self.options.max_price) / Fraction(self.options.tick))

    @property
    def last_price(self) -> int | None:
        return to_ticks(last_price_of(self.trades), self.units)

    @property
    def reference_price(self) -> int | None:
        return to_ticks(last_price_of(self.reference_trades), self.units) or self.options.reference_ticks

    def band_of(self, widths: int) -> range | None:
        """Return the prices within a multiple of the ordinary distance from the reference price."""
        center = self.reference_price
        if self.options.price_band_bps is None or center is None:
            return None
        distance = max(1, center * self.options.price_band_bps // 10_000)
        lowest = max(1, center - widths * distance, (center - distance) // widths)
        return range(lowest, min(2**63 - 1, center + widths * distance) + 1)

    @property
    def wide_band(self) -> range | None:
        return self.band_of(4)

    @property
    def is_band_wide(self) -> bool:
        return self.phase != TradingPhase.CONTINUOUS or last_price_of(self.band_trades) is None

    @property
    def band(self) -> range | None:
        return self.held_band or (self.wide_band if self.is_band_wide else self.band_of(1))

    def rejects_price(self, side: int, price: int) -> bool:
        """Return whether the price band excludes a limit price."""
        if self.options.volatility_auction_s or self.band is None:
            return False
        return is_through(self.band, side, price) if self.is_band_wide else price not in self.band

    def add_trade(self, trade: SlowTrade) -> None:
        self.trades.append(trade)
        confirming = self.band_of(1) if trade.orders[0].position < self.changed_at else self.wide_band
        is_far = confirming is not None and trade.price not in confirming
        if last_price_of(self.reference_trades):
            counted = [trade]
        elif trade.record.is_auction or not is_far:
            counted = [it for it in self.trades if isinstance(it, SlowTrade) and it.record.cause == trade.record.cause]
        else:
            counted = []
        self.reference_trades += counted
        self.band_trades += counted


def last_price_of(trades: list[SlowTrade | MovedTrade]) -> Fraction | None:
    return next((trade.exact_price for trade in reversed(trades) if trade.lots), None)


def to_ticks(price: Fraction | None, units: Units) -> int | None:
    """Return the nearest valid price."""
    return price and min(max(1, floor(price / Fraction(units[0], 10 ** units[1]) + Fraction(1, 2))), 2**63 - 1)


def is_through(band: range, side: int, price: int) -> bool:
    """Return whether a price is that of a bid above a band, or of an offer below it."""
    return price > band[-1] if side == BUY else price < band[0]


@dataclass(eq=False)
class SlowOrder:
    """An order and its fills. A lower `priority` is earlier. `peak` is what is left of an iceberg's peak."""

    participant: str
    session: str
    route: bytes
    position: int
    cl_ord_id: str
    account: str | None
    symbol: str
    side: int
    order_type: int
    time_in_force: int
    quantity: int
    price: int | None
    options: OrderOptions | None
    units: Units
    priority: int = 0
    place: Place = Place.INCOMING
    parked_since: tuple[int, int] | None = None
    """The position and time at which a stop was parked, until it has been released."""
    peak: int = 0
    book_price: int | None = None
    """The price bound with which a market order has joined an auction."""
    stop_bound: int | None = None
    """The bound that price protection gave to a stop order when it was entered or replaced."""
    entry_bound: int | None = None
    """The price bound with which it last traded as the incoming order."""
    estimate: int = 0
    """The price at which it reserves credit if it has neither a limit nor a bound."""
    fills: list[tuple[int, int]] = field(default_factory=list)
    terminal_status: int | None = None
    cancel_id: str | None = None
    was_replaced: bool = False
    """Whether it was replaced since it last caused a volatility auction."""
    last_report: tuple[TradeHalf, int] | None = None
    """The order and its status in its last fill, bust or correction."""

    @property
    def terms(self) -> OrderOptions:
        return self.options or NO_TERMS

    @property
    def limit(self) -> int | None:
        return self.price or self.book_price

    @property
    def cum_qty(self) -> int:
        return sum(lots for _, lots in self.fills)

    @property
    def notional(self) -> int | str:
        total = sum(price * lots for price, lots in self.fills)
        return total if total < 2**64 else str(total)

    @property
    def leaves(self) -> int:
        return self.quantity - self.cum_qty if self.terminal_status is None else 0

    @property
    def displayed(self) -> int:
        return min(self.peak, self.leaves) if self.terms.max_floor else self.leaves

    @property
    def state(self) -> int:
        if self.terminal_status is not None:
            return self.terminal_status
        if self.leaves == 0:
            return FILLED
        if self.place == Place.PARKED:
            return PENDING_NEW
        return PARTLY_FILLED if self.cum_qty else NEW

    @property
    def display(self) -> tuple[int, int] | None:
        return (self.limit, self.displayed) if self.leaves and self.place == Place.BOOK else None

    def accepts_price(self, price: int, limit: int | None = None) -> bool:
        """Return whether `price` is within the order's limit price or, if it has none, within `limit`."""
        limit = self.limit or limit
        return limit is None or (price <= limit if self.side == BUY else price >= limit)

    def identity(self) -> tuple[Any, ...]:
        """Return the fields from participant to attributes, which all reports on an order share."""
        attributes = OrderAttributes(*(getattr(self, name) for name in OrderAttributes.__struct_fields__))
        return self.participant, self.session, self.route, self.position, self.cl_ord_id, attributes

    def half(self) -> TradeHalf:
        return TradeHalf(*self.identity(), self.cum_qty, self.leaves, self.notional)


@dataclass
class EntryEnd:
    """Stands on the tape for an order that has come to rest, until `state_entry_ends` replaces it."""

    head: tuple[int, int, int]
    order: SlowOrder
    display: tuple[int, int] | None


def state_entry_ends(records: list[Any]) -> list[Any]:
    """Merge each EntryEnd into the preceding record of its order and event, or else make it an OrderDisplayed."""
    tape: list[Any] = []
    for record in records:
        if not isinstance(record, EntryEnd):
            tape.append(record)
            continue
        last, order = tape[-1], record.order
        if isinstance(last, Trade) and last.taker.order_position == order.position:
            tape[-1] = structs.replace(last, taker_display=record.display, ends_event=True)
        elif isinstance(last, OrderChange) and last.order_position == order.position:
            tape[-1] = structs.replace(last, display=record.display, ends_event=True)
        elif record.display is not None:
            tape.append(OrderDisplayed(*record.head, order.position, order.symbol, order.side, *record.display))
        elif isinstance(last, OrderChange):
            tape[-1] = structs.replace(last, ends_event=True)
    return tape


def end_event(tape: list[Any]) -> list[Any]:
    """Mark the last record, if there is one, as the end of its event."""
    return tape[:-1] + [structs.replace(last, ends_event=True) for last in tape[-1:]]


@dataclass
class SlowTrade:
    """A trade with its current price and quantity. `amended_by` is the position of its last correction."""

    record: Trade
    orders: tuple[SlowOrder, SlowOrder]
    price: int
    lots: int
    amended_by: int | None = None
    has_left: bool = False
    """Whether the trade has left the window."""

    @property
    def key(self) -> tuple[int, int]:
        return self.record.cause, self.record.number

    @property
    def exact_price(self) -> Fraction:
        return Fraction(self.price * self.record.units[0], 10 ** self.record.units[1])


@dataclass
class MovedTrade:
    """The last trade in the partition from which an instrument has come."""

    exact_price: Fraction
    lots: int = 1


@dataclass
class UsedIds:
    """A participant's remembered ids, each with the position of the order that had it, if any."""

    older: list[tuple[str, int | None]] = field(default_factory=list)
    younger: list[tuple[str, int | None]] = field(default_factory=list)

    moved: list[tuple[str, int | None]] = field(default_factory=list)
    """The entries that came from another partition. They keep no order in memory."""
    moved_in: int = 0
    """The number of those in `younger`."""
    copied: set[int] = field(default_factory=set)
    """The positions of the ended orders that have stayed in `older` when old ids were forgotten."""
    first_day: int | None = None
    """The counted day on which a tick first saw `younger`."""
    since_move: int | None = None
    """The number of ids since the last move, while that pauses aging."""
    rejected_replaces: dict[str, int] = field(default_factory=dict)
    """The position of the order that each rejected replace named."""

    def all(self) -> list[tuple[str, int | None]]:
        return self.older + self.younger


class SlowBooks:
    """The state that all rules share, and the changes to it that they have in common."""

    def __init__(self) -> None:
        self.instruments: dict[str, SlowInstrument] = {}
        self.used: dict[str, UsedIds] = {}
        self.orders: list[SlowOrder] = []
        self.remembered_orders = 100_000
        self.remembered_order_days: int | None = None
        self.counted_dates: list[int] = []
        self.position = self.event_time = self.now = 0
        self.last_priority = 0
        self.trade_number = 0
        self.trades: list[SlowTrade] = []
        self.remembered_trades = 100_000
        self.ordinals: dict[tuple[int, int], int] = {}
        """The ordinal of each trade."""
        self.reached: Counter[str] = Counter()
        """How often each rule applied that leaves no record of its own on the tape."""

    def head(self) -> tuple[int, int, int]:
        """Return the leading fields of a tape record. `assign_ordinals` sets the ordinal later."""
        return self.position, 0, self.now

    def report(self, order: SlowOrder) -> tuple[Any, ...]:
        """Return the leading fields of an OrderReport."""
        return *self.head(), *order.identity(), order.units, order.cum_qty, order.leaves, order.notional

    def reject_command(self, reject_reason: RejectReason, detail: str = ANY_TEXT) -> CommandRejected:
        return CommandRejected(*self.head(), reject_reason, detail)

    def use(self, participant: str, cl_ord_id: str, order_position: int | None = None) -> None:
        """Remember a ClOrdID. Each full generation of N evicts the previous one."""
        used = self.used[participant]
        used.younger.append((cl_ord_id, order_position))
        if used.since_move is not None:
            used.since_move += 1
        if len(used.younger) - used.moved_in >= self.remembered_orders:
            used.older, used.younger, used.moved_in, used.first_day = used.younger, [], 0, None
            used.copied = set()

    def forget_old_ids(self, date: int) -> None:
        """Apply `remembered_order_days`. The programs have so few participants that each tick examines them all."""
        if self.counted_dates[-1:] != [date]:
            self.counted_dates.append(date)
        today = sum(earlier < later for earlier, later in pairwise(self.counted_dates))
        kept = min(1_000, self.remembered_orders)
        for used in self.used.values():
            if used.since_move is not None and min(used.since_move, len(used.all())) >= kept:
                used.since_move = None
            if used.since_move is not None or len(used.all()) <= kept:
                used.first_day = None
            elif used.first_day is None:
                used.first_day = today
            elif today - used.first_day > self.remembered_order_days:
                if len(used.younger) >= kept:
                    used.older, used.copied = used.younger, set()
                else:
                    latest = dict(used.all()[-kept:])
                    ended = {it.position for it in self.orders if not it.leaves and self.is_remembered(it)}
                    used.older, used.copied = list(latest.items()), ended & set(latest.values())
                    used.moved += used.older  # only `copied` says which of their orders are kept
                used.younger, used.moved_in, used.first_day = [], 0, today
                self.reached["old ids forgotten"] += 1

    def is_remembered(self, order: SlowOrder) -> bool:
        used = self.used[order.participant]
        if order.position in used.copied:
            return True
        return order.leaves > 0 or any(
            entry == (order.cl_ord_id, order.position) and not any(entry is moved for moved in used.moved)
            for entry in used.all()
        )

    def live(self, symbol: str, *places: Place) -> list[SlowOrder]:
        """Return an instrument's live orders in some places, by OrderID."""
        return [order for order in self.orders if order.place in places and order.symbol == symbol and order.leaves]

    def queue(self, symbol: str, side: int) -> list[SlowOrder]:
        """Return one side of the book in price-time priority."""
        resting = [order for order in self.live(symbol, Place.BOOK) if book_of(order) == (symbol, side)]
        return sorted(resting, key=lambda order: (sign(side) * order.limit, order.priority))

    def opposite(self, order: SlowOrder) -> list[SlowOrder]:
        return self.queue(order.symbol, SELL if order.side == BUY else BUY)

    def outside_book(self, symbol: str) -> list[SlowOrder]:
        return self.live(symbol, *(place for place in Place if place != Place.BOOK))

    def all_live(self, symbol: str) -> list[SlowOrder]:
        return self.queue(symbol, BUY) + self.queue(symbol, SELL) + self.outside_book(symbol)

    def move(self, order: SlowOrder, place: Place) -> None:
        """Put an order behind all others in a place."""
        self.last_priority += 1
        order.place, order.priority = place, self.last_priority

    def end_entry(self, order: SlowOrder) -> EntryEnd:
        return EntryEnd(self.head(), order, order.display)

    def end_order(self, order: SlowOrder, status: int) -> None:
        order.terminal_status = status
        self.use(order.participant, order.cl_ord_id, order.position)

    def mark_canceled(self, order: SlowOrder, requester: Requester | None, reason: CancelReason) -> OrderCanceled:
        self.end_order(order, CANCELED)
        is_alone = reason in (CancelReason.REQUESTED, CancelReason.OPERATOR)
        return OrderCanceled(
            *self.report(order), requester, reason, ends_event=is_alone or order.place == Place.INCOMING
        )

    def fill(self, maker: SlowOrder, taker: SlowOrder, price: int, lots: int, is_auction: bool = False) -> Trade:
        instrument = self.instruments[maker.symbol]
        for order in (maker, taker):
            order.fills.append((price, lots))
            order.last_report = order.half(), order.state
        self.trade_number += 1
        record = Trade(
            *self.head(), self.trade_number, instrument.units, price, lots, maker.half(), taker.half(), is_auction
        )
        trade = SlowTrade(record, (maker, taker), price, lots)
        self.trades.append(trade)
        instrument.add_trade(trade)
        self.reached["trade that leaves the reference price"] += trade not in instrument.reference_trades[-1:]
        self.set_trade_window(self.remembered_trades)
        return record

    def set_trade_window(self, length: int) -> None:
        self.remembered_trades = length
        for trade in self.trades[:-length]:
            trade.has_left = True

    def publish_phase(
        self, instrument: SlowInstrument, phase: TradingPhase, duration_s: int = 0
    ) -> InstrumentStateChanged:
        instrument.phase, instrument.indication, instrument.starter = phase, NO_INDICATION, None
        instrument.held_band = instrument.due_phase = None
        instrument.ends_at = self.now + duration_s * SECOND if duration_s else None
        return InstrumentStateChanged(*self.head(), instrument.symbol, phase)


def book_of(order: Any) -> tuple[str, int]:
    """Return the symbol and the book side of an order or request: short sales (5 and 6) are sells."""
    return order.symbol, SELL if order.side in (5, 6) else order.side


def sign(side: int) -> int:
    """Return the multiplier that sorts better prices first."""
    return -1 if side == BUY else 1


def first_time_at(zone: ZoneOffsets, local: int) -> int:
    """Return the first time, in nanoseconds UTC, at which a zone's clocks have reached `local` seconds."""
    periods = [(0, zone.first_offset), *zone.transitions]

    def clock(time: int) -> int:
        return time + [offset for since, offset in periods if since <= time][-1]

    candidates = [time for since, offset in periods for time in (since, local - offset)]
    return min(time for time in candidates if clock(time) >= local) * SECOND
