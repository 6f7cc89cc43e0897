"""A slow, simple reference matcher, written from docs/members/rules.md. It keeps all orders in one list.

It recomputes by scanning instead of keeping indexes. It shares only the record classes and enumerations with the real
matcher, and assumes well-formed input.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

from msgspec import structs

from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.connection_state import DisconnectCompleted, SessionConnected, SessionDisconnected
from exchange.records.trading.moved_orders import ClOrdIdsMoved
from exchange.records.trading.operator_commands import (
    CancelOnBehalf,
    InstrumentHalted,
    InstrumentResumed,
    KillScope,
    KillSwitchSet,
)
from exchange.records.trading.order_entry import (
    CancelOrder,
    ChangeRequest,
    InvalidCancel,
    InvalidOrder,
    InvalidReplace,
    MassCancel,
    MassStatusRequest,
    NewOrder,
    OrderAttributes,
    OrderOptions,
    PossDupRequest,
    ReplaceOrder,
    ScopedStatusRequest,
    StatusRequest,
)
from exchange.records.trading.reference_data import (
    AccountAdded,
    CalendarSet,
    DayEndSet,
    InstrumentAdded,
    InstrumentChanged,
    InstrumentDelisted,
    LimitSet,
    Listing,
    ParticipantAdded,
    Units,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import (
    CancelRejected,
    CommandRejected,
    ConnectionStateReported,
    InstrumentStateChanged,
    KillSwitchChanged,
    ListingChanged,
    MassCanceled,
    MassStatusReported,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderListed,
    OrderRejected,
    OrderReplaced,
    OrderRestated,
    OrderStatus,
    ReplaceRejected,
    Requester,
    StatusUnknown,
    Trade,
    TradeHalf,
    TradingPhase,
)
from exchange.records.trading.zone_offsets import ZoneOffsets

BUY, SELL = 1, 2
MARKET, LIMIT = 1, 2
DAY, GOOD_TILL_CANCEL, IMMEDIATE_OR_CANCEL, FILL_OR_KILL = 0, 1, 3, 4
NEW, PARTLY_FILLED, FILLED, CANCELED, EXPIRED = 0, 1, 2, 4, 12
SECOND = 1_000_000_000
UNSOLICITED = None
ELSEWHERE = -2
"""The position of an order that was entered in another partition."""
FILL_OR_KILL_LEVELS = 1_000
GATEWAY_TIMEOUT_TICKS = 30
MAX_TRACKED_CONNECTIONS = 16
ADMISSION_REJECTS = (RejectReason.THROTTLED, RejectReason.NOT_ENTITLED, RejectReason.GATE_CLOSED)


@dataclass
class SlowInstrument:
    symbol: str
    units: Units
    max_order_qty: int
    price_band: int | None
    first_units: Units
    delisted: bool = False
    halted: bool = False
    last_price: int | None = None

    def is_outside_band(self, price: int) -> bool:
        if self.price_band is None or self.last_price is None:
            return False
        return abs(price - self.last_price) > max(1, self.last_price * self.price_band // 10_000)


@dataclass
class SlowOrder:
    """An order and its fills. `priority` is the position of the input that set its time priority."""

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
    priority: int
    units: Units
    fills: list[tuple[int, int]] = field(default_factory=list)
    terminal_status: int | None = None
    cancel_id: str | None = None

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
    def state(self) -> int:
        if self.terminal_status is not None:
            return self.terminal_status
        if self.leaves == 0:
            return FILLED
        return PARTLY_FILLED if self.fills else NEW

    def accepts_price(self, price: int) -> bool:
        """Return whether the order may trade at `price`."""
        if self.price is None:
            return True
        return price <= self.price if self.side == BUY else price >= self.price

    def identity(self) -> tuple[Any, ...]:
        """Return the fields from participant to attributes, which all reports on an order share."""
        attributes = OrderAttributes(*(getattr(self, name) for name in OrderAttributes.__struct_fields__))
        return self.participant, self.session, self.route, self.position, self.cl_ord_id, attributes

    def half(self) -> TradeHalf:
        return TradeHalf(*self.identity(), self.cum_qty, self.leaves, self.notional)


@dataclass
class SlowConnection:
    """One connection of a session. `connected_at` and `disconnected_at` are tick counts."""

    participant: str
    session: str
    position: int
    connected_at: int
    record: SessionConnected
    disconnected_at: int | None = None
    is_over: bool = False


@dataclass
class UsedIds:
    """A participant's remembered ids, each with the position of the order that had it, if any."""

    older: list[tuple[str, int | None]] = field(default_factory=list)
    younger: list[tuple[str, int | None]] = field(default_factory=list)

    moved: list[tuple[str, int | None]] = field(default_factory=list)
    """The entries that came from another partition. They keep no order in memory."""
    moved_in: int = 0
    """The number of those in `younger`."""

    def all(self) -> list[tuple[str, int | None]]:
        return self.older + self.younger


class SlowMatcher:
    """The reference matcher for one symbol partition."""

    def __init__(self) -> None:
        self.instruments: dict[str, SlowInstrument] = {}
        self.used: dict[str, UsedIds] = {}
        self.orders: list[SlowOrder] = []
        self.remembered_orders = 100_000
        self.kill_switches: list[tuple[KillScope, str]] = []
        self.sender = "", ""
        """The participant and session of the current request."""
        self.zone = ZoneOffsets("UTC")
        self.carried: tuple[int, int] | None = None
        """The date that was in progress at the last change of the calendar, and its end."""
        self.day_end: int | None = None
        self.days_ended_until = 0
        self.day_is_over = False
        self.position = self.event_time = self.now = 0
        self.stall_timeout_ms: int | None = None
        self.ticks = self.ticks_before_epoch = 0
        self.tick_interval_ms = 100
        self.sessions: list[tuple[str, str]] = []
        """(participant, session), in the order of their first connection record."""
        self.accounts: list[tuple[str, str]] = []
        """(account, participant) pairs."""
        self.connections: list[SlowConnection] = []
        self.heartbeats: list[tuple[str, int, int]] = []
        """(gateway, instance ID, tick count) of each heartbeat, except those from superseded instances."""
        self.canceled_for: dict[tuple[str, str], tuple[int, bool]] = {}
        self.canceled_at: list[tuple[str, str, int]] = []
        """(participant, session, time) of each cancel on disconnect."""

    def apply(self, position: int, event_time: int, now: int, stream: str, request: Any) -> list[Any]:
        """Apply one input and return its tape records."""
        self.position, self.event_time, self.now = position, event_time, now
        if isinstance(request, Listing | InstrumentDelisted):
            return assign_ordinals(self.on_listing(request))
        if isinstance(request, ClOrdIdsMoved):
            self.on_moved_ids(request)
            return []
        if stream == "refdata":
            self.on_reference_data(request)
            return []
        if stream == "clock":
            return assign_ordinals(self.tick() + self.cancel_disconnected())
        if stream == "operator":
            return self.apply_command(request)
        if stream == "epochs":
            self.ticks_before_epoch = self.ticks
            return []
        if stream.startswith("gateways/"):
            self.on_gateway_alive(stream.split("/")[1], request.instance_id)
            return []
        _, participant, session = stream.split("/")
        self.sender = participant, session
        match request:
            case NewOrder() | ReplaceOrder() if self.is_late(participant, request):
                detail = f"delay {(now - event_time) // 10**6} ms, limit {self.stall_timeout_ms} ms"
                reject = self.reject_order if isinstance(request, NewOrder) else self.reject_request
                return [reject(participant, session, request, RejectReason.LATE_ORDER, detail)]
            case NewOrder():
                return assign_ordinals(self.enter(participant, session, request))
            case CancelOrder():
                return self.cancel(participant, session, request)
            case ReplaceOrder():
                return assign_ordinals(self.replace(participant, session, request))
            case StatusRequest():
                return [self.report_status(participant, session, request)]
            case MassCancel() | MassStatusRequest():
                return assign_ordinals(self.on_mass_request(participant, session, request))
            case ScopedStatusRequest():
                return self.on_scoped_request(participant, stream, request)
            case PossDupRequest():
                return self.on_poss_dup(participant, session, stream, request)
            case SessionConnected() | SessionDisconnected() | DisconnectCompleted():
                return assign_ordinals(self.on_connection_record(participant, session, request))
            case InvalidOrder():
                reject_reason, detail = self.choose_reject_reason(participant, request)
                return [self.reject_order(participant, session, request, reject_reason, detail)]
            case InvalidCancel() | InvalidReplace():
                reject_reason, detail = self.choose_reject_reason(participant, request)
                return [self.reject_request(participant, session, request, reject_reason, detail)]
        raise AssertionError(request)

    def is_late(self, participant: str, request: Any) -> bool:
        if self.stall_timeout_ms is None or not isinstance(request, NewOrder | ReplaceOrder):
            return False
        is_new = participant in self.used and not self.is_duplicate(participant, request.cl_ord_id)
        return is_new and self.now - self.event_time > self.stall_timeout_ms * 10**6

    def head(self) -> tuple[int, int, int]:
        """Return the leading fields of a tape record. `assign_ordinals` sets the ordinal later."""
        return self.position, 0, self.now

    def report(self, order: SlowOrder) -> tuple[Any, ...]:
        """Return the leading fields of an OrderReport."""
        return *self.head(), *order.identity(), order.units, order.cum_qty, order.leaves, order.notional

    # Reference data, ticks, the operator

    def on_listing(self, record: Listing | InstrumentDelisted) -> list[Any]:
        symbol, old = record.symbol, self.instruments.get(record.symbol)
        is_listed = old is not None and not old.delisted
        if isinstance(record, InstrumentChanged | InstrumentDelisted) and not is_listed:
            reason = RejectReason.INSTRUMENT_DELISTED if old else RejectReason.UNKNOWN_SYMBOL
            return [self.reject_command(reason, symbol)]
        if isinstance(record, InstrumentDelisted):
            old.delisted, old.halted = True, False
            tape = self.cancel_all(symbol, CancelReason.INSTRUMENT_MOVED if record.moved_to else CancelReason.DELISTED)
            return [*tape, InstrumentStateChanged(*self.head(), symbol, TradingPhase.DELISTED)]
        if is_listed and not isinstance(record, InstrumentChanged):
            reject = self.reject_command(RejectReason.NOTHING_TO_DO, f"{symbol} is listed already")
            return [] if isinstance(record, InstrumentAdded) else [reject]
        settings = record.units, record.max_order_qty, record.options.price_band_bps
        new = self.instruments[symbol] = SlowInstrument(symbol, *settings, old.first_units if old else record.units)
        if old is None and isinstance(record, InstrumentAdded):
            return []
        tape, new.halted = [], True
        if is_listed and old.units == new.units:
            new.halted, new.last_price = old.halted, None if old.price_band is None else old.last_price
        elif is_listed:
            tape = [] if old.halted else [InstrumentStateChanged(*self.head(), symbol, TradingPhase.HALTED)]
            tape += self.cancel_all(symbol, CancelReason.INSTRUMENT_CHANGED)
        phase = TradingPhase.HALTED if new.halted else TradingPhase.CONTINUOUS
        return [*tape, ListingChanged(*self.head(), symbol, phase, *settings, symbol, "USD")]

    def cancel_all(self, symbol: str, reason: CancelReason) -> list[Any]:
        orders = self.queue(symbol, BUY) + self.queue(symbol, SELL)
        return [self.mark_canceled(order, UNSOLICITED, reason) for order in orders]

    def on_moved_ids(self, record: ClOrdIdsMoved) -> None:
        used = self.used[record.participant]
        live = [order.cl_ord_id for order in self.orders if order.participant == record.participant and order.leaves]
        for cl_ord_id in record.orders + record.others:
            if cl_ord_id not in live and cl_ord_id not in dict(used.younger):
                position = dict(used.older).get(cl_ord_id)
                if position is None and cl_ord_id in record.orders:
                    position = ELSEWHERE
                used.younger.append((cl_ord_id, position))
                used.moved.append(used.younger[-1])
                used.moved_in += 1

    def on_reference_data(self, added: Any) -> None:
        match added:
            case ParticipantAdded() if added.participant not in self.used:
                self.used[added.participant] = UsedIds()
            case AccountAdded() if all(account != added.account for account, _ in self.accounts):
                self.accounts.append((added.account, added.participant))
            case LimitSet(name="remembered_orders"):
                self.remembered_orders = added.value
            case LimitSet(name="stall_timeout_ms"):
                self.stall_timeout_ms = added.value
            case LimitSet(name="tick_interval_ms", value=100 | 200 | 500 | 1000):
                self.tick_interval_ms = added.value
            case DayEndSet():
                self.day_is_over = self.is_day_over()  # an end of day that has already passed still applies
                self.day_end, self.days_ended_until = added.time_of_day, self.now
                self.zone, self.carried = ZoneOffsets("UTC"), None
            case CalendarSet():
                self.day_is_over = self.is_day_over()
                today, old_end = self.today()
                self.day_end, self.zone, self.days_ended_until = added.time_of_day, added.zone, self.now
                new_end = self.end_of(today)
                self.carried = None if added.initial else (today, new_end if new_end > self.now else old_end)

    def end_of(self, date: int) -> int:
        """Return the first time at which the local clocks have reached a date's day end."""
        local = date * 86_400 + (self.day_end or 86_400)
        periods = [(0, self.zone.first_offset), *self.zone.transitions]

        def clock(time: int) -> int:
            return time + [offset for since, offset in periods if since <= time][-1]

        candidates = [time for since, offset in periods for time in (since, local - offset)]
        return min(time for time in candidates if clock(time) >= local) * SECOND

    def list_day_ends(self) -> list[tuple[int, int]]:
        """Return the dates around the current time, each with its end."""
        dates = range(self.now // (86_400 * SECOND) - 3, self.now // (86_400 * SECOND) + 4)
        ends = [(date, self.end_of(date)) for date in dates]
        if self.carried is None:
            return ends
        return [self.carried, *(each for each in ends if each[1] > self.carried[1])]

    def today(self) -> tuple[int, int]:
        return next((date, end) for date, end in self.list_day_ends() if end > self.now)

    def is_day_over(self) -> bool:
        """Return whether an end of day has passed since the last expiry, or since `day_end` was set."""
        if self.day_is_over or self.day_end is None:
            return self.day_is_over
        return any(self.days_ended_until < end <= self.now for _, end in self.list_day_ends())

    def tick(self) -> list[Any]:
        if not self.is_day_over():
            return []
        self.day_is_over, self.days_ended_until = False, self.now
        tape = []
        for symbol in self.instruments:
            for side in (BUY, SELL):
                for order in self.queue(symbol, side):
                    if order.time_in_force == DAY:
                        order.terminal_status = EXPIRED
                        self.use(order.participant, order.cl_ord_id, order.position)
                        tape.append(OrderExpired(*self.report(order)))
        carried_over = [
            order for symbol in self.instruments for side in (BUY, SELL) for order in self.queue(symbol, side)
        ]
        return tape + [OrderRestated(*self.report(order)) for order in carried_over]

    def find_kill_switch(self, participant: str, session: str) -> str | None:
        """Describe the oldest active switch that covers a session."""
        own = (KillScope.VENUE, ""), (KillScope.PARTICIPANT, participant), (KillScope.SESSION, session)
        return next((describe_switch(*switch) for switch in self.kill_switches if switch in own), None)

    def set_kill_switch(self, command: KillSwitchSet) -> list[Any]:
        switch = command.scope, command.name
        if (switch in self.kill_switches) == command.active:
            state = "is active already" if command.active else "is not active"
            detail = f"the kill switch of {describe_switch(*switch)} {state}"
            return [self.reject_command(RejectReason.NOTHING_TO_DO, detail)]
        (self.kill_switches.append if command.active else self.kill_switches.remove)(switch)
        orders = [order for order in self.live_in_order() if self.find_kill_switch(order.participant, order.session)]
        tape = [self.mark_canceled(order, UNSOLICITED, CancelReason.KILL_SWITCH) for order in orders]
        return assign_ordinals([*tape, KillSwitchChanged(*self.head(), *switch, command.active, len(orders))])

    def apply_command(self, command: Any) -> list[Any]:
        match command:
            case KillSwitchSet():
                return self.set_kill_switch(command)
            case InstrumentHalted() | InstrumentResumed():
                instrument = self.instruments.get(command.symbol)
                halted = isinstance(command, InstrumentHalted)
                if instrument is None:
                    return [self.reject_command(RejectReason.UNKNOWN_SYMBOL, command.symbol)]
                if instrument.delisted:
                    return [self.reject_command(RejectReason.INSTRUMENT_DELISTED, command.symbol)]
                if instrument.halted == halted:
                    state = "is halted already" if halted else "is not halted"
                    return [self.reject_command(RejectReason.NOTHING_TO_DO, f"{command.symbol} {state}")]
                instrument.halted = halted
                if not halted:
                    instrument.last_price = None
                head = self.head()
                return [
                    InstrumentStateChanged(
                        *head, command.symbol, TradingPhase.HALTED if halted else TradingPhase.CONTINUOUS
                    )
                ]
            case CancelOnBehalf():
                matches = [order for order in self.orders if order.position == command.order_position]
                if not matches or not self.is_remembered(matches[0]):
                    return [self.reject_command(RejectReason.UNKNOWN_ORDER, str(command.order_position))]
                if matches[0].leaves == 0:
                    return [self.reject_command(RejectReason.ORDER_ENDED, str(command.order_position))]
                return [self.mark_canceled(matches[0], UNSOLICITED, CancelReason.OPERATOR)]
        return []  # SessionReset is handled by gateways

    def reject_command(self, reject_reason: RejectReason, detail: str) -> CommandRejected:
        return CommandRejected(*self.head(), reject_reason, detail)

    # ClOrdIDs and order lookup

    def use(self, participant: str, cl_ord_id: str, order_position: int | None = None) -> None:
        """Remember a ClOrdID. Each full generation of N evicts the previous one."""
        used = self.used[participant]
        used.younger.append((cl_ord_id, order_position))
        if len(used.younger) - used.moved_in >= self.remembered_orders:
            used.older, used.younger, used.moved_in = used.younger, [], 0

    def is_remembered(self, order: SlowOrder) -> bool:
        used = self.used[order.participant]
        own = [entry for entry in used.all() if not any(entry is moved for moved in used.moved)]
        return order.leaves > 0 or (order.cl_ord_id, order.position) in own

    def is_duplicate(self, participant: str, cl_ord_id: str) -> bool:
        live = [order.cl_ord_id for order in self.orders if order.participant == participant and order.leaves > 0]
        return cl_ord_id in live or cl_ord_id in [used for used, _ in self.used[participant].all()]

    def find_order(self, participant: str, cl_ord_id: str, order_position: int | None) -> SlowOrder | None:
        """Find a live or remembered order by position, current ClOrdID or superseded ClOrdID."""
        if participant not in self.used:
            return None
        known = [order for order in self.orders if order.participant == participant and self.is_remembered(order)]
        if order_position is None:
            for order in known:
                if order.cl_ord_id == cl_ord_id:
                    return order
            order_position = dict(self.used[participant].all()).get(cl_ord_id)
        return next((order for order in known if order.position == order_position), None)

    # Orders

    def queue(self, symbol: str, side: int) -> list[SlowOrder]:
        """Return the live orders in price-time priority."""
        resting = [order for order in self.orders if book_of(order) == (symbol, side) and order.leaves > 0]
        return sorted(resting, key=lambda order: (sign(side) * (order.price or 0), order.priority))

    def enter(self, participant: str, session: str, request: NewOrder) -> list[Any]:
        reject_reason = next(self.validate_order(participant, request), None)
        if reject_reason is not None:
            return [
                self.reject_order(
                    participant, session, request, reject_reason, self.detail(participant, request, reject_reason)
                )
            ]
        attributes = structs.asdict(request.attributes) | {"units": self.instruments[request.attributes.symbol].units}
        order = SlowOrder(
            participant, session, request.route, self.position, request.cl_ord_id, **attributes, priority=self.position
        )
        if order.order_type == MARKET:
            order.price = None
        tape: list[Any] = [OrderAccepted(*self.report(order), request.sequence_index, request.msg_seq_num)]
        makers = self.queue(order.symbol, SELL if order.side == BUY else BUY)
        near = list(dict.fromkeys(maker.price for maker in makers))[:FILL_OR_KILL_LEVELS]
        available = sum(
            maker.leaves for maker in makers if maker.price in near and order.accepts_price(maker.price or 0)
        )
        minimum = order.options.min_qty if order.options else 0
        if available >= (order.quantity if order.time_in_force == FILL_OR_KILL else minimum):
            tape += self.trade(order)
        self.orders.append(order)
        if order.leaves == 0:
            self.use(participant, order.cl_ord_id, order.position)
        elif order.time_in_force == FILL_OR_KILL:
            tape.append(self.mark_canceled(order, UNSOLICITED, CancelReason.FILL_OR_KILL))
        elif available < minimum:
            tape.append(self.mark_canceled(order, UNSOLICITED, CancelReason.MIN_QTY_NOT_MET))
        elif order.order_type == MARKET:
            tape.append(self.mark_canceled(order, UNSOLICITED, CancelReason.MARKET_REMAINDER))
        elif order.time_in_force == IMMEDIATE_OR_CANCEL:
            tape.append(self.mark_canceled(order, UNSOLICITED, CancelReason.IMMEDIATE_REMAINDER))
        return tape

    def trade(self, taker: SlowOrder) -> list[Any]:
        """Match the taker against the best opposite order until it is filled or no longer crosses."""
        instrument = self.instruments[taker.symbol]
        tape: list[Any] = []
        while taker.leaves > 0:
            makers = self.queue(taker.symbol, SELL if taker.side == BUY else BUY)
            if not makers or not taker.accepts_price(makers[0].price or 0):
                break
            maker = makers[0]
            price = maker.price or 0
            lots = min(maker.leaves, taker.leaves)
            maker.fills.append((price, lots))
            taker.fills.append((price, lots))
            instrument.last_price = price
            if maker.leaves == 0:
                self.use(maker.participant, maker.cl_ord_id, maker.position)
            tape.append(
                Trade(
                    *self.head(), len(tape) + 1, instrument.units, price, lots, maker.half(),
                    taker.half(),
                )
            )  # fmt: skip
        return tape

    def mark_canceled(self, order: SlowOrder, requester: Requester | None, reason: CancelReason) -> OrderCanceled:
        order.terminal_status = CANCELED
        self.use(order.participant, order.cl_ord_id, order.position)
        return OrderCanceled(*self.report(order), requester, reason)

    # Cancel, replace and status requests

    def cancel(self, participant: str, session: str, request: CancelOrder) -> list[Any]:
        reject_reason = next(self.validate_request(participant, request), None)
        if reject_reason is not None:
            return [
                self.reject_request(
                    participant, session, request, reject_reason, self.detail(participant, request, reject_reason)
                )
            ]
        order = self.find_order(participant, request.orig_cl_ord_id, request.order_position)
        assert order is not None
        self.use(participant, request.cl_ord_id, order.position)
        if session == order.session:
            order.route = request.route
        order.cancel_id = request.cl_ord_id
        requester = Requester(session, request.sequence_index, request.msg_seq_num, request.cl_ord_id)
        return [self.mark_canceled(order, requester, CancelReason.REQUESTED)]

    def replace(self, participant: str, session: str, request: ReplaceOrder) -> list[Any]:
        order = self.find_order(participant, request.orig_cl_ord_id, request.order_position)
        as_sent = request
        if order is not None and order.leaves and order.symbol == request.symbol:
            omitted = [name for name in ("price", "quantity") if getattr(request, name) is None]
            request = structs.replace(request, **{name: getattr(order, name) for name in omitted})
        reasons = self.validate_request(participant, request)
        # An order keeps its quantity even if the largest order has since been lowered.
        exempt = RejectReason.QUANTITY_TOO_LARGE if as_sent.quantity is None else None
        reject_reason = next((reason for reason in reasons if reason is not exempt), None)
        if reject_reason is not None:
            return [
                self.reject_request(
                    participant, session, request, reject_reason, self.detail(participant, as_sent, reject_reason)
                )
            ]
        assert order is not None
        loses_priority = self.loses_priority(order, request)
        former_id = order.cl_ord_id
        self.use(participant, former_id, order.position)
        order.cl_ord_id = request.cl_ord_id
        order.quantity = max(request.quantity, order.cum_qty)
        order.price = request.price
        order.side = request.side
        order.options = request.options or order.options
        if session == order.session:
            order.route = request.route
        requester = Requester(session, request.sequence_index, request.msg_seq_num, request.cl_ord_id)
        if request.time_in_force is not None:
            order.time_in_force = request.time_in_force
        tape: list[Any] = [OrderReplaced(*self.report(order), requester, former_id, not loses_priority)]
        if loses_priority:
            order.priority = self.position
            tape += self.trade(order)
        if order.leaves == 0:
            self.use(participant, order.cl_ord_id, order.position)
        return tape

    def loses_priority(self, order: SlowOrder, request: ReplaceOrder) -> bool:
        if request.quantity <= order.cum_qty:
            return False
        return request.price != order.price or request.quantity > order.quantity

    def report_status(self, participant: str, session: str, request: StatusRequest) -> OrderStatus | StatusUnknown:
        order = self.find_order(participant, request.cl_ord_id, request.order_position)
        by_order_id = request.order_position is not None
        if participant not in self.used:
            reject_reason = RejectReason.UNKNOWN_PARTICIPANT
        elif request.symbol not in self.instruments and not by_order_id:
            reject_reason = RejectReason.UNKNOWN_SYMBOL
        elif order is None:
            is_moved = not by_order_id and dict(self.used[participant].all()).get(request.cl_ord_id) == ELSEWHERE
            reject_reason = RejectReason.ORDER_MOVED if is_moved else RejectReason.UNKNOWN_ORDER
        elif book_of(order) != book_of(request) and not by_order_id:
            reject_reason = RejectReason.ORDER_MISMATCH
        else:
            status = self.status_of(order, session, request)
            return (
                structs.replace(status, cl_ord_id=request.cl_ord_id) if request.cl_ord_id == order.cancel_id else status
            )
        return StatusUnknown(
            *self.head(), participant, session, request.route, request.sequence_index, request.msg_seq_num,
            request.request_id, request.cl_ord_id, request.symbol, request.side, reject_reason,
        )  # fmt: skip

    def on_scoped_request(self, participant: str, stream: str, request: ScopedStatusRequest) -> list[Any]:
        """Process a status request with the participant's out-of-scope orders hidden."""
        all_orders = self.orders
        self.orders = [
            order
            for order in all_orders
            if order.participant != participant
            or order.session in request.sessions
            or order.account in request.accounts
        ]
        response = self.apply(self.position, self.event_time, self.now, stream, request.request)
        self.orders = all_orders
        if getattr(response[0], "reject_reason", None) is RejectReason.ORDER_MOVED:  # it may be out of scope
            return [structs.replace(response[0], reject_reason=RejectReason.UNKNOWN_ORDER)]
        return response

    # Possible duplicates

    def on_poss_dup(self, participant: str, session: str, stream: str, poss_dup: PossDupRequest) -> list[Any]:
        request = poss_dup.request
        is_order = isinstance(request, NewOrder | InvalidOrder)
        is_known = participant in self.used and self.is_duplicate(participant, request.cl_ord_id)
        if is_order and poss_dup.poss_resend and self.find_order(participant, request.cl_ord_id, None) is not None:
            order = getattr(request, "attributes", request)
            lookup = (request.cl_ord_id, None, order.symbol, order.side)
            query = StatusRequest(request.sequence_index, request.msg_seq_num, request.route, None, *lookup)
            return [self.report_status(participant, session, query)]
        is_admission_reject = getattr(request, "reject_reason", None) in ADMISSION_REJECTS
        if is_admission_reject or participant not in self.used or is_known or self.is_late(participant, request):
            return self.apply(self.position, self.event_time, self.now, stream, request)
        if self.is_stale(participant, session, poss_dup):
            if is_order:
                return [self.reject_order(participant, session, request, RejectReason.STALE_ORDER, "")]
            return [self.reject_request(participant, session, request, RejectReason.STALE_ORDER, "")]
        return self.apply(self.position, self.event_time, self.now, stream, request)

    def is_stale(self, participant: str, session: str, poss_dup: PossDupRequest) -> bool:
        if poss_dup.orig_sending_time is None:
            return False
        age = poss_dup.sending_time - poss_dup.orig_sending_time
        by_our_clock = poss_dup.orig_sending_time if poss_dup.sending_time <= self.now else self.now - age
        canceled = [at for *of, at in self.canceled_at if of == [participant, session]]
        return 0 < poss_dup.stale_after < age or any(by_our_clock <= at for at in canceled[-1:])

    def status_of(self, order: SlowOrder, session: str, request: StatusRequest | MassStatusRequest) -> OrderStatus:
        status = OrderStatus(
            *self.report(order), request.sequence_index, request.msg_seq_num, request.request_id, order.state
        )
        return structs.replace(status, session=session, route=request.route)

    # Mass requests

    def live_in_order(self) -> list[SlowOrder]:
        """Return the live orders by instrument, bids before asks, best price first, then by order position."""
        return [
            order
            for symbol in self.instruments
            for side in (BUY, SELL)
            for order in sorted(
                self.queue(symbol, side), key=lambda order: (sign(side) * (order.price or 0), order.position)
            )
        ]

    def on_mass_request(self, participant: str, session: str, request: MassCancel | MassStatusRequest) -> list[Any]:
        reject_reason, detail = next(self.validate_mass_request(participant, request), (None, ""))
        cancels = isinstance(request, MassCancel)
        if cancels:
            self.use_for_rejected(participant, request.request_id, reject_reason)
        requester = Requester(session, request.sequence_index, request.msg_seq_num, request.request_id)
        tape: list[Any] = []
        for order in self.live_in_order() if reject_reason is None else []:
            if (
                order.participant == participant
                and (request.whole_participant or order.session == session)
                and request.symbol in (None, order.symbol)
                and (request.side in (None, order.side) or (request.side == SELL and order.side != BUY))
            ):
                if cancels:
                    tape.append(self.mark_canceled(order, requester, CancelReason.MASS_CANCEL))
                else:
                    status = self.status_of(order, session, request)
                    tape.append(OrderListed(*structs.astuple(status)))
        response = (
            participant, session, request.route, request.sequence_index, request.msg_seq_num, request.request_id,
            request.scope, request.symbol, request.side, request.whole_participant, request.targets, len(tape),
            reject_reason, detail,
        )  # fmt: skip
        if cancels:
            return [*tape, MassCanceled(*self.head(), *response)]
        return [*tape, MassStatusReported(*self.head(), *response)]

    def validate_mass_request(
        self, participant: str, request: MassCancel | MassStatusRequest
    ) -> Iterator[tuple[RejectReason, str]]:
        found = None if request.reject_reason is None else RejectReason(request.reject_reason)
        if found in ADMISSION_REJECTS:
            yield found, request.detail
        if participant not in self.used:
            yield RejectReason.UNKNOWN_PARTICIPANT, ""
        if isinstance(request, MassCancel) and self.is_duplicate(participant, request.request_id):
            yield RejectReason.DUPLICATE_CL_ORD_ID, ""
        if found is not None:
            yield found, request.detail
        if request.symbol is not None and request.symbol not in self.instruments:
            yield RejectReason.UNKNOWN_SYMBOL, request.symbol

    # Cancel on disconnect

    def on_gateway_alive(self, gateway: str, instance_id: int) -> None:
        if all(instance_id >= former for name, former, _ in self.heartbeats if name == gateway):
            self.heartbeats.append((gateway, instance_id, self.ticks))

    def latest(self, participant: str, session: str) -> SlowConnection | None:
        own = [
            connection
            for connection in self.connections
            if (connection.participant, connection.session) == (participant, session)
        ]
        return own[-1] if own else None

    def on_connection_record(
        self, participant: str, session: str, record: SessionConnected | SessionDisconnected | DisconnectCompleted
    ) -> list[Any]:
        if (participant, session) not in self.sessions:
            self.sessions.append((participant, session))
        latest = self.latest(participant, session)
        fencing_token = 0 if latest is None else latest.record.fencing_token
        canceled_for = self.canceled_for.get((participant, session), (0, False))[0]
        match record:
            case SessionConnected():
                self.on_gateway_alive(record.gateway, record.instance_id)
                if record.fencing_token > max(fencing_token, canceled_for):
                    self.connections.append(SlowConnection(participant, session, self.position, self.ticks, record))
            case SessionDisconnected() if latest is not None and record.fencing_token == fencing_token:
                if not record.cancels:
                    latest.is_over = True
                elif latest.disconnected_at is None:
                    latest.disconnected_at = self.ticks
            case DisconnectCompleted() if record.fencing_token > canceled_for:
                disconnect = participant, session, record.fencing_token, record.good_till_cancel
                return self.cancel_for([disconnect], min(self.event_time, self.now))
        return [self.report_connection_state(participant, session)]

    def disconnected_since(self, connection: SlowConnection) -> int | None:
        """Return the tick count at which the session disconnected or its gateway failed, or None."""
        gateway, instance_id = connection.record.gateway, connection.record.instance_id
        since = [
            max(ticks, connection.connected_at)
            for name, other, ticks in self.heartbeats
            if name == gateway and other > instance_id
        ]
        since += [] if connection.disconnected_at is None else [connection.disconnected_at]
        if since:
            return min(since)
        last_heartbeat = max(ticks for name, _, ticks in self.heartbeats if name == gateway)
        deadline = max(last_heartbeat, self.ticks_before_epoch) + GATEWAY_TIMEOUT_TICKS
        return deadline if self.ticks > deadline else None

    def cancel_disconnected(self) -> list[Any]:
        self.ticks += self.tick_interval_ms // 100
        due = []
        for participant, session in self.sessions:
            connection = self.latest(participant, session)
            if connection is None:
                continue
            _, _, fencing_token, _, _, cancels, grace, good_till_cancel = structs.astuple(connection.record)
            since = self.disconnected_since(connection)
            if not cancels or connection.is_over or since is None:
                continue
            if self.ticks - max(since, self.ticks_before_epoch) > grace:
                due.append((participant, session, fencing_token, good_till_cancel))
        return self.cancel_for(due, self.now)

    def cancel_for(self, disconnects: list[tuple[str, str, int, bool]], requested_at: int) -> list[Any]:
        """Cancel the orders entered on connections up to each fencing token, and report each connection state."""
        tape: list[Any] = []
        for order in self.live_in_order():
            for participant, session, fencing_token, good_till_cancel in disconnects:
                later = [
                    connection.position
                    for connection in self.connections
                    if (connection.participant, connection.session) == (participant, session)
                    and connection.record.fencing_token > fencing_token
                ]
                if (
                    (order.participant, order.session) == (participant, session)
                    and len(later) <= MAX_TRACKED_CONNECTIONS
                    and all(order.position < position for position in later)
                    and (good_till_cancel or order.time_in_force != GOOD_TILL_CANCEL)
                ):
                    tape.append(self.mark_canceled(order, UNSOLICITED, CancelReason.CANCEL_ON_DISCONNECT))
        for participant, session, fencing_token, good_till_cancel in disconnects:
            self.canceled_at.append((participant, session, requested_at))
            self.canceled_for[participant, session] = fencing_token, good_till_cancel
            latest = self.latest(participant, session)
            if latest is not None and latest.record.fencing_token <= fencing_token:
                latest.is_over = True
            tape.append(self.report_connection_state(participant, session))
        return tape

    def report_connection_state(self, participant: str, session: str) -> ConnectionStateReported:
        latest = self.latest(participant, session)
        return ConnectionStateReported(
            *self.head(), participant, session, b"",
            latest.record.fencing_token if latest else 0, *self.canceled_for.get((participant, session), (0, False)),
        )  # fmt: skip

    # Reject reasons, in the order of precedence given in docs/members/rules.md

    def validate_ids(self, participant: str, cl_ord_id: str) -> Iterator[RejectReason]:
        if participant not in self.used:
            yield RejectReason.UNKNOWN_PARTICIPANT
        if self.is_duplicate(participant, cl_ord_id):
            yield RejectReason.DUPLICATE_CL_ORD_ID

    def validate_price_and_quantity(
        self, instrument: SlowInstrument, order_type: int, price: int | None, quantity: int | None
    ) -> Iterator[RejectReason]:
        if order_type == LIMIT and price is not None and not 0 < price < 2**63:
            yield RejectReason.PRICE_MALFORMED
        if quantity is not None and quantity < 1:
            yield RejectReason.QUANTITY_MALFORMED
        if quantity is not None and quantity > instrument.max_order_qty:
            yield RejectReason.QUANTITY_TOO_LARGE

    def validate_listing(self, request: NewOrder | ReplaceOrder, symbol: str) -> Iterator[RejectReason]:
        instrument = self.instruments[symbol]
        if instrument.delisted:
            yield RejectReason.INSTRUMENT_DELISTED
        if getattr(request, "units", instrument.first_units) != instrument.units:
            yield RejectReason.UNITS_CHANGED

    def validate_order(self, participant: str, request: NewOrder) -> Iterator[RejectReason]:
        yield from self.validate_ids(participant, request.cl_ord_id)
        if self.find_kill_switch(*self.sender):
            yield RejectReason.KILL_SWITCH
        order = request.attributes
        if order.symbol not in self.instruments:
            yield RejectReason.UNKNOWN_SYMBOL
        yield from self.validate_listing(request, order.symbol)
        if order.order_type not in (MARKET, LIMIT):
            yield RejectReason.UNSUPPORTED_ORDER_TYPE
        if order.time_in_force not in (DAY, GOOD_TILL_CANCEL, IMMEDIATE_OR_CANCEL, FILL_OR_KILL):
            yield RejectReason.UNSUPPORTED_TIME_IN_FORCE
        instrument = self.instruments[order.symbol]
        if order.order_type == LIMIT and order.price is None:
            yield RejectReason.PRICE_MISSING
        yield from self.validate_price_and_quantity(instrument, order.order_type, order.price, order.quantity)
        if self.is_account_unknown(participant, order.account):
            yield RejectReason.UNKNOWN_ACCOUNT
        if instrument.halted:
            yield RejectReason.INSTRUMENT_HALTED
        if order.order_type == LIMIT and instrument.is_outside_band(order.price or 0):
            yield RejectReason.PRICE_OUTSIDE_BAND

    def is_account_unknown(self, participant: str, account: str | None) -> bool:
        owners = [owner for name, owner in self.accounts if name == account]
        if account is None or participant in owners:
            return False
        return bool(owners) or participant in [owner for _, owner in self.accounts]

    def validate_request(self, participant: str, request: CancelOrder | ReplaceOrder) -> Iterator[RejectReason]:
        yield from self.validate_ids(participant, request.cl_ord_id)
        if isinstance(request, ReplaceOrder) and self.find_kill_switch(*self.sender):
            yield RejectReason.KILL_SWITCH
        if isinstance(request, ReplaceOrder) and request.symbol in self.instruments:
            instrument = self.instruments[request.symbol]
            yield from self.validate_listing(request, request.symbol)
            if request.order_type != LIMIT:
                yield RejectReason.UNSUPPORTED_ORDER_TYPE
            if request.time_in_force not in (None, DAY, GOOD_TILL_CANCEL):
                yield RejectReason.UNSUPPORTED_TIME_IN_FORCE
            yield from self.validate_price_and_quantity(instrument, LIMIT, request.price, request.quantity)
        order = self.find_order(participant, request.orig_cl_ord_id, request.order_position)
        if order is None:
            yield RejectReason.UNKNOWN_ORDER
            return
        instrument = self.instruments[order.symbol]
        if book_of(order) != book_of(request):
            yield RejectReason.ORDER_MISMATCH
        if isinstance(request, ReplaceOrder) and request.account not in (None, order.account):
            yield RejectReason.ORDER_MISMATCH
        if order.leaves == 0:
            yield RejectReason.ORDER_ENDED
        if request.order_position is None and request.orig_cl_ord_id != order.cl_ord_id:
            yield RejectReason.SUPERSEDED_CL_ORD_ID
        if isinstance(request, ReplaceOrder) and self.loses_priority(order, request):
            if instrument.halted:
                yield RejectReason.INSTRUMENT_HALTED
            if instrument.is_outside_band(request.price or 0):
                yield RejectReason.PRICE_OUTSIDE_BAND

    def choose_reject_reason(
        self, participant: str, request: InvalidOrder | InvalidCancel | InvalidReplace
    ) -> tuple[RejectReason, str]:
        if request.reject_reason in ADMISSION_REJECTS:
            return RejectReason(request.reject_reason), request.detail
        if participant not in self.used:
            return RejectReason.UNKNOWN_PARTICIPANT, ""
        if self.is_duplicate(participant, request.cl_ord_id):
            return RejectReason.DUPLICATE_CL_ORD_ID, ""
        if not isinstance(request, InvalidCancel) and (switch := self.find_kill_switch(*self.sender)):
            return RejectReason.KILL_SWITCH, switch
        is_off_unit = request.reject_reason in (RejectReason.PRICE_OFF_TICK, RejectReason.QUANTITY_OFF_LOT)
        if is_off_unit and request.symbol in self.instruments and self.instruments[request.symbol].delisted:
            return RejectReason.INSTRUMENT_DELISTED, ""
        return RejectReason(request.reject_reason), request.detail

    def detail(self, participant: str, request: Any, reject_reason: RejectReason) -> str:
        request = getattr(request, "attributes", request)
        if reject_reason == RejectReason.UNITS_CHANGED:
            tick, tick_decimals, lot, lot_decimals = self.instruments[request.symbol].units
            return f"tick size {Decimal(tick).scaleb(-tick_decimals)}, lot size {Decimal(lot).scaleb(-lot_decimals)}"
        if reject_reason == RejectReason.KILL_SWITCH:
            return str(self.find_kill_switch(*self.sender))
        if reject_reason == RejectReason.UNKNOWN_ACCOUNT:
            return str(request.account)
        if reject_reason in (RejectReason.ORDER_MISMATCH, RejectReason.SUPERSEDED_CL_ORD_ID):
            order = self.find_order(participant, request.orig_cl_ord_id, request.order_position)
            assert order is not None
            if reject_reason == RejectReason.SUPERSEDED_CL_ORD_ID:
                return f"use {order.cl_ord_id}"
            account = "no account" if order.account is None else f"account {order.account}"
            return f"the order has symbol {order.symbol}, side {order.side}, {account}"
        if reject_reason not in (RejectReason.QUANTITY_TOO_LARGE, RejectReason.PRICE_OUTSIDE_BAND):
            return ""
        instrument = self.instruments[request.symbol]
        value, low, high, unit = request.price, 1, 2**63 - 1, instrument.units[:2]
        if reject_reason == RejectReason.QUANTITY_TOO_LARGE:
            value, high, unit = request.quantity, instrument.max_order_qty, instrument.units[2:]
        else:
            last = instrument.last_price
            width = max(1, last * instrument.price_band // 10_000)
            low, high = max(low, last - width), min(high, last + width)
        texts = ["unchanged" if n is None else f"{Decimal(f'{n * unit[0]}e-{unit[1]}'):f}" for n in (value, low, high)]
        return "{}; allowed: {} to {}".format(*texts)

    def use_for_rejected(self, participant: str, cl_ord_id: str, reject_reason: RejectReason | None) -> None:
        if reject_reason not in (
            RejectReason.UNKNOWN_PARTICIPANT,
            RejectReason.DUPLICATE_CL_ORD_ID,
            *ADMISSION_REJECTS,
        ):
            self.use(participant, cl_ord_id)

    def reject_order(
        self, participant: str, session: str, request: NewOrder | InvalidOrder, reject_reason: RejectReason, detail: str
    ) -> OrderRejected:
        self.use_for_rejected(participant, request.cl_ord_id, reject_reason)
        order = getattr(request, "attributes", request)
        units = attributes = None
        if isinstance(request, NewOrder) and order.symbol in self.instruments:
            units, attributes = getattr(request, "units", self.instruments[order.symbol].first_units), order
        return OrderRejected(
            *self.head(), participant, session, request.route, request.sequence_index, request.msg_seq_num,
            request.cl_ord_id, order.account, order.symbol, order.side, attributes, units, reject_reason, detail,
        )  # fmt: skip

    def reject_request(
        self, participant: str, session: str, request: ChangeRequest, reject_reason: RejectReason, detail: str
    ) -> CancelRejected | ReplaceRejected:
        order = self.find_order(participant, request.orig_cl_ord_id, request.order_position)
        response = (
            participant, session, request.route, request.sequence_index, request.msg_seq_num, request.cl_ord_id,
            request.orig_cl_ord_id, order.position if order else None, order.state if order else None,
            order.account if order else None, reject_reason, detail,
        )  # fmt: skip
        self.use_for_rejected(participant, request.cl_ord_id, reject_reason)
        if isinstance(request, CancelOrder | InvalidCancel):
            return CancelRejected(*self.head(), *response)
        return ReplaceRejected(*self.head(), *response)


def book_of(order: SlowOrder | CancelOrder | ReplaceOrder | StatusRequest) -> tuple[str, int]:
    """Return the symbol and the side of its book: short sales (5 and 6) are sells."""
    return order.symbol, SELL if order.side in (5, 6) else order.side


def describe_switch(scope: KillScope, name: str) -> str:
    return {KillScope.SESSION: f"session {name}", KillScope.PARTICIPANT: f"participant {name}"}.get(scope, "the venue")


def sign(side: int) -> int:
    """Return the multiplier that sorts better prices first."""
    return -1 if side == BUY else 1


def assign_ordinals(tape: list[Any]) -> list[Any]:
    """Number the reports of one cause. A trade counts as two reports."""
    reports = [2 if isinstance(record, Trade) else 1 for record in tape]
    return [structs.replace(record, ordinal=sum(reports[:at])) for at, record in enumerate(tape)]
