"""A slow, simple reference matcher, written from docs/reference/rules.md. It keeps all orders in one list.

It recomputes by scanning instead of keeping indexes. It shares only the record classes and enumerations with the real
matcher, and assumes well-formed input. This module has the requests, the calendar and the sessions; the other rules
are in the modules `oracle_*`.
"""

from bisect import insort
from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from itertools import groupby
from typing import Any

from msgspec import structs

from exchange.records.platform.venue_time import MAX_CLOCK_STEP_NS
from exchange.records.trading.credit import (
    BlockOrders,
    BudgetInstruction,
    PositionConverted,
    RecallBudget,
    RevokeBudget,
)
from exchange.records.trading.entities import Participant, parse_decimal
from exchange.records.trading.moved_orders import ClOrdIdsMoved, LastPriceMoved, PositionsMoved
from exchange.records.trading.operator_commands import (
    AmendTrade,
    CancelOnBehalf,
    CloseOut,
    InstrumentHalted,
    InstrumentResumed,
    KillScope,
    KillSwitchSet,
    PhaseSet,
    ResetBudgets,
)
from exchange.records.trading.order_entry import (
    CancelOrder,
    ChangeRequest,
    DisconnectCompleted,
    InvalidCancel,
    InvalidOrder,
    InvalidReplace,
    MassCancel,
    MassStatusRequest,
    NewOrder,
    OrderAttributes,
    PossDupRequest,
    RefusedReplace,
    ReplaceOrder,
    ScopedStatusRequest,
    SessionConnected,
    SessionDisconnected,
    StatusRequest,
)
from exchange.records.trading.phases import TradingPhase, ZoneOffsets
from exchange.records.trading.reference_data import (
    AccountSet,
    CalendarSet,
    InstrumentDelisted,
    InstrumentSet,
    LimitSet,
    ParticipantSet,
    ResultAnnounced,
    ResultWithdrawn,
    SafeModeSet,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import (
    AuctionIndicated,
    CancelReason,
    CancelRejected,
    ConnectionStateReported,
    ContractSettled,
    KillSwitchChanged,
    ListingChanged,
    MassCanceled,
    MassStatusReported,
    OrderAccepted,
    OrderDisplayed,
    OrderExpired,
    OrderListed,
    OrderRejected,
    OrderReplaced,
    OrderRestated,
    OrderRestricted,
    OrderRetreated,
    OrderStatus,
    PositionSettled,
    ReplaceRejected,
    Requester,
    StatusUnknown,
    Trade,
    TradeAmended,
)
from tests.exchange.matching.oracle_acceptance import (
    find_new_terms,
    validate_combination,
    validate_numbers,
    validate_phase,
    validate_replace_terms,
    validate_terms,
)
from tests.exchange.matching.oracle_amendments import SlowAmendments
from tests.exchange.matching.oracle_auctions import SlowAuctions
from tests.exchange.matching.oracle_books import (
    ANY_TEXT,
    BUY,
    EXPIRED,
    GOOD_TILL_CANCEL,
    GOOD_TILL_DATE,
    LIMIT,
    MARKET,
    MARKET_TO_LIMIT,
    NO_TERMS,
    PENDING_NEW,
    SECOND,
    SELL,
    STOP,
    STOP_LIMIT,
    UNSOLICITED,
    MovedTrade,
    Place,
    SlowInstrument,
    SlowOrder,
    UsedIds,
    book_of,
    end_event,
    first_time_at,
    sign,
    state_entry_ends,
    to_ticks,
)
from tests.exchange.matching.oracle_credit import EXACT, MAX_WAIT, MUST_WAIT, SlowAccount
from tests.exchange.matching.oracle_limits import largest_peak
from tests.exchange.matching.oracle_trading import has_reached

ELSEWHERE = -2
"""The position of an order that was entered in another partition."""
GATEWAY_TIMEOUT_TICKS = 30
MAX_TRACKED_CONNECTIONS = 16
ADMISSION_REJECTS = (RejectReason.THROTTLED, RejectReason.NOT_ENTITLED, RejectReason.GATE_CLOSED)
GATEWAY_REFUSALS = (RejectReason.STALE_ORDER, RejectReason.GATE_CLOSED, RejectReason.THROTTLED)
REFUSALS = (
    *GATEWAY_REFUSALS,
    RejectReason.LATE_ORDER,
    RejectReason.CLOCK_NOT_ACCEPTED,
    RejectReason.CREDIT_UNAVAILABLE,
)
STATES_AND_LIMITS = (
    RejectReason.KILL_SWITCH, RejectReason.SAFE_MODE, RejectReason.UNITS_CHANGED, RejectReason.QUANTITY_TOO_LARGE,
    RejectReason.INSTRUMENT_HALTED, RejectReason.MARKET_CLOSED, RejectReason.WRONG_PHASE,
    RejectReason.PRICE_OUTSIDE_BAND, RejectReason.STOP_PRICE_REACHED, RejectReason.POST_ONLY_WOULD_TRADE,
    RejectReason.NOTIONAL_TOO_SMALL, RejectReason.NOTIONAL_TOO_LARGE, RejectReason.POSITION_LIMIT,
    RejectReason.INSUFFICIENT_CREDIT, RejectReason.INVALID_EXPIRY,
)  # fmt: skip
"""Those for which the replace of a live order can be rejected."""
UNIT_REJECTS = (
    RejectReason.PRICE_OFF_TICK,
    RejectReason.QUANTITY_OFF_LOT,
    RejectReason.INVALID_STOP_PRICE,
    RejectReason.INVALID_MAX_FLOOR,
)
FREELY_WORDED = (
    RejectReason.CONTRACT_CLOSED,
    RejectReason.UNSUPPORTED_ORDER_TYPE,
    RejectReason.UNSUPPORTED_TIME_IN_FORCE,
    RejectReason.UNSUPPORTED_TERM,
    RejectReason.CREDIT_UNAVAILABLE,
    RejectReason.NOTIONAL_TOO_SMALL,
    RejectReason.PRICE_ABOVE_MAXIMUM,
    RejectReason.POSITION_LIMIT,
    *(reason for reason in RejectReason if RejectReason.INVALID_EXPIRY <= reason <= RejectReason.TOO_MANY_OPEN_ORDERS),
)
"""The rejects whose detail the rules do not specify."""


@dataclass
class SlowConnection:
    """One connection of a session. `connected_at` and `disconnected_at` are tick counts."""

    participant: str
    session: str
    position: int
    connected_at: int
    record: SessionConnected
    heartbeats: int
    """The number of gateway heartbeats up to the connect."""
    disconnected_at: int | None = None
    is_over: bool = False


class SlowMatcher(SlowAuctions, SlowAmendments):
    """The reference matcher for one symbol partition."""

    def __init__(self) -> None:
        super().__init__()
        self.kill_switches: list[tuple[KillScope, str]] = []
        self.announced: set[str] = set()
        self.arrivals: dict[str, LastPriceMoved] = {}
        """The prices with which the next listing of a symbol arrives from another partition."""
        self.sender = "", ""
        """The participant and session of the current request."""
        self.zone = ZoneOffsets("UTC")
        self.carried: tuple[int, int] | None = None
        """The date that was in progress at the last change of the calendar, and its end."""
        self.day_end: int | None = None
        self.days_ended_until = 0
        self.overdue_day_end: int | None = None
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
        """Apply one input and return its tape records, except the budget reports."""
        self.position, self.event_time, self.now = position, event_time, now
        self.days_ended_until = self.days_ended_until or now
        self.trade_number = self.stops_executed = self.refills = 0
        due = self.apply_deadlines() if stream.startswith("orders/") else []
        tape = assign_ordinals(state_entry_ends(self.add_late_acks(due + self.dispatch(stream, request))))
        self.ordinals |= {(position, record.number): record.ordinal for record in tape if isinstance(record, Trade)}
        return tape

    def dispatch(self, stream: str, request: Any) -> list[Any]:
        if isinstance(request, PositionConverted):
            amounts = request.position, request.price, request.payment, request.quote
            return [*self.apply_deadlines(), PositionSettled(*self.head(), request.account, request.asset, *amounts)]
        if stream == "credit":
            return self.apply_deadlines() + self.on_instruction(request)
        if isinstance(request, ParticipantSet):
            return self.on_participant(request.participant)
        if isinstance(request, CalendarSet):
            tape = self.apply_deadlines() + self.set_schedule(request.schedule)
            self.on_reference_data(request)
            return tape
        if isinstance(request, InstrumentSet | InstrumentDelisted):
            symbol = request.instrument.symbol if isinstance(request, InstrumentSet) else None
            return self.follow_closing(symbol) + self.on_listing(request) + self.follow_closing(symbol)
        if isinstance(request, ResultAnnounced):
            self.announced.add(request.symbol)
            return self.follow_closing(request.symbol)
        if isinstance(request, ResultWithdrawn):
            return self.withdraw_result(request.symbol)
        if isinstance(request, SafeModeSet):
            return self.set_safe_mode(request.active)
        if isinstance(request, ClOrdIdsMoved):
            self.on_moved_ids(request)
            return []
        if isinstance(request, LastPriceMoved):
            self.arrivals[request.symbol] = request
            return []
        if isinstance(request, PositionsMoved):
            self.on_moved_positions(request)
            return []
        if stream == "refdata":
            self.on_reference_data(request)
            return []
        if stream == "clock":
            return self.tick()
        if isinstance(request, ResetBudgets):
            return self.reset_budgets(request.participant)
        if stream == "operator" or stream.startswith("emergency/"):
            return self.apply_command(request)
        if stream == "epochs":
            self.ticks_before_epoch = self.ticks
            for instrument in self.instruments.values():
                if instrument.due_phase is not None and (duration_s := instrument.options.volatility_auction_s):
                    end = min(self.now + duration_s * SECOND, self.last_auction_end(instrument))
                    instrument.ends_at = max(instrument.ends_at, end)
            return []
        if stream.startswith("gateways/"):
            self.on_gateway_alive(stream.split("/")[1], request.instance_id)
            return []
        _, participant, session = stream.split("/")
        self.sender = participant, session
        match request:
            case NewOrder() | ReplaceOrder() if self.is_late(participant, request):
                detail = f"delay {(self.now - self.event_time) // 10**6} ms, limit {self.stall_timeout_ms} ms"
                reject = self.reject_order if isinstance(request, NewOrder) else self.reject_request
                if self.event_time > self.now:
                    return reject(participant, session, request, RejectReason.CLOCK_NOT_ACCEPTED, "")
                return reject(participant, session, request, RejectReason.LATE_ORDER, detail)
            case NewOrder():
                return self.enter(participant, session, request)
            case CancelOrder():
                return self.cancel(participant, session, request)
            case ReplaceOrder():
                return self.replace(participant, session, request)
            case StatusRequest():
                return [self.report_status(participant, session, request)]
            case MassCancel() | MassStatusRequest():
                return self.on_mass_request(participant, session, request)
            case ScopedStatusRequest():
                return self.on_scoped_request(participant, stream, request)
            case PossDupRequest():
                return self.on_poss_dup(participant, session, stream, request)
            case SessionConnected() | SessionDisconnected() | DisconnectCompleted():
                return self.on_connection_record(participant, session, request)
            case InvalidOrder():
                reject_reason, detail = self.choose_reject_reason(participant, request)
                return self.reject_order(participant, session, request, reject_reason, detail)
            case InvalidCancel() | InvalidReplace():
                reject_reason, detail = self.choose_reject_reason(participant, request)
                return self.reject_request(participant, session, request, reject_reason, detail)
        raise AssertionError(request)

    def is_late(self, participant: str, request: Any) -> bool:
        """Return whether a request was sequenced too late, or by a clock that is far behind its gateway's."""
        if not isinstance(request, NewOrder | ReplaceOrder):
            return False
        is_new = participant in self.used and not self.is_duplicate(participant, request.cl_ord_id)
        longest = float("inf") if self.stall_timeout_ms is None else self.stall_timeout_ms * 10**6
        return is_new and not -MAX_CLOCK_STEP_NS <= self.now - self.event_time <= longest

    # Reference data, ticks, the operator

    def on_listing(self, record: InstrumentSet | InstrumentDelisted) -> list[Any]:
        symbol = record.symbol if isinstance(record, InstrumentDelisted) else record.instrument.symbol
        old = self.instruments.get(symbol)
        is_listed = old is not None and not old.delisted
        if isinstance(record, InstrumentDelisted) and not is_listed:
            reason = RejectReason.INSTRUMENT_DELISTED if old else RejectReason.UNKNOWN_SYMBOL
            return [self.reject_command(reason, symbol)]
        if isinstance(record, InstrumentDelisted):
            self.announced.discard(symbol)
            old.has_ended = False
            tape = self.cancel_all(symbol, CancelReason.INSTRUMENT_MOVED if record.moved_to else CancelReason.DELISTED)
            tape.append(self.publish_phase(old, TradingPhase.DELISTED))
            if record.settlement_price is not None:
                for participant in self.used:
                    self.positions[symbol, participant].clear()
                tape.append(ContractSettled(*self.head(), symbol, parse_decimal(record.settlement_price)))
            return tape
        listing, self.quote_scales[symbol] = record.instrument, record.quote_scale
        assets = listing.base_asset, listing.quote_asset
        new = SlowInstrument(symbol, listing.units, listing.max_order_qty, listing, TradingPhase.HALTED)
        tape = []
        if old is None and not record.halted:
            self.instruments[symbol] = new
            published = self.publish_phase(new, self.scheduled_phase)
            return [] if new.phase == TradingPhase.CONTINUOUS else [published]
        if is_listed and (old.units, old.options.base_asset, old.options.quote_asset) == (new.units, *assets):
            new = replace(old, max_order_qty=listing.max_order_qty, options=listing, held_band=None)
            new.band_trades = old.band_trades if old.options.price_band_bps else []
            self.follow_reference_price(new, old.options.reference_price)
            if listing.cash_settled and listing.description != old.options.description:
                tape = self.cancel_all(symbol, CancelReason.DESCRIPTION_CHANGED)
        else:
            if is_listed:
                tape = [] if old.halted else [self.publish_phase(old, TradingPhase.HALTED)]
                tape += self.cancel_all(symbol, CancelReason.INSTRUMENT_CHANGED)
            self.carry_prices(old, new)
        new.changed_at = self.position
        self.instruments[symbol], new.has_ended = new, is_listed and old.has_ended
        if is_listed and old.options.fee_rates != listing.fee_rates:
            self.estimate_again(self.all_live(symbol))
        settings = listing.units, listing.max_order_qty, listing.price_band_bps
        return [*tape, ListingChanged(*self.head(), symbol, new.phase, *settings, *assets, listing.min_value)]

    def follow_reference_price(self, new: SlowInstrument, old_price: str | Fraction | None) -> None:
        if new.options.reference_ticks is None:
            new.reference_trades = list(new.trades)
        elif old_price is None or new.options.reference_ticks != to_ticks(Fraction(old_price), new.units):
            new.reference_trades, new.band_trades = [], []
            self.reached["new reference price"] += bool(new.trades)

    def carry_prices(self, old: SlowInstrument | None, new: SlowInstrument) -> None:
        """Give an instrument with new units, or one that is listed again, the trades that it has had in its assets."""
        assets = new.options.base_asset, new.options.quote_asset
        if moved := self.arrivals.pop(new.symbol, None):
            if moved.assets == assets:
                new.trades = [MovedTrade(Fraction(int(moved.price), EXACT))] if moved.price else []
                new.reference_trades = [] if moved.awaits_trade else list(new.trades)
                self.follow_reference_price(new, moved.reference_price and Fraction(int(moved.reference_price), EXACT))
                self.reached["last price moves in"] += bool(new.trades)
        elif old is not None and (old.options.base_asset, old.options.quote_asset) == assets:
            new.trades, new.reference_trades = old.trades, old.reference_trades
            self.follow_reference_price(new, old.options.reference_price)
            self.reached["last price in a new tick"] += new.last_price != old.last_price

    def is_over(self, symbol: str | None, time: int) -> bool:
        """Return whether a listed instrument may not trade at a time."""
        instrument = self.instruments.get(symbol)
        if instrument is None or instrument.delisted:
            return False
        closes_at = instrument.options.closing_time
        return symbol in self.announced or (closes_at is not None and closes_at <= time)

    def withdraw_result(self, symbol: str) -> list[Any]:
        self.announced.discard(symbol)
        tape, instrument = self.follow_closing(symbol), self.instruments.get(symbol)
        if instrument is None or instrument.delisted or instrument.has_ended or instrument.halted:
            return tape
        return [*tape, self.publish_phase(instrument, TradingPhase.HALTED)]

    def follow_closing(self, symbol: str | None) -> list[Any]:
        instrument = self.instruments.get(symbol)
        if instrument is None or instrument.has_ended == self.is_over(symbol, self.now):
            return []
        instrument.has_ended = not instrument.has_ended
        phase = TradingPhase.CLOSED if instrument.has_ended else TradingPhase.HALTED
        return [*self.cancel_all(symbol, CancelReason.CONTRACT_CLOSED), self.publish_phase(instrument, phase)]

    def cancel_all(self, symbol: str, reason: CancelReason) -> list[Any]:
        return [self.mark_canceled(order, UNSOLICITED, reason) for order in self.all_live(symbol)]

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
        used.since_move = 0 if self.remembered_order_days else None

    def on_reference_data(self, added: Any) -> None:
        match added:
            case LimitSet(name="remembered_trades"):
                self.set_trade_window(added.value)
            case AccountSet() if all(account != added.account.name for account, _ in self.accounts):
                self.accounts.append((added.account.name, added.account.participant))
            case LimitSet(name="remembered_orders"):
                self.remembered_orders = added.value
            case LimitSet(name="remembered_order_days"):
                self.remembered_order_days = added.value
            case LimitSet(name="stall_timeout_ms"):
                self.stall_timeout_ms = added.value
            case LimitSet(name="tick_interval_ms", value=100 | 200 | 500 | 1000):
                self.tick_interval_ms = added.value
            case CalendarSet():
                self.overdue_day_end = self.day_ended_at()
                today, old_end = self.today()
                self.day_end, self.zone, self.days_ended_until = added.calendar.day_end_s, added.zone, self.now
                new_end = self.end_of(today)
                self.carried = None if added.initial else (today, new_end if new_end > self.now else old_end)

    def end_of(self, date: int) -> int:
        """Return the first time at which the local clocks have reached a date's day end."""
        return first_time_at(self.zone, date * 86_400 + (self.day_end or 86_400))

    def list_day_ends(self, time: int) -> list[tuple[int, int]]:
        """Return the dates around a time, each with its end."""
        dates = range(time // (86_400 * SECOND) - 3, time // (86_400 * SECOND) + 4)
        ends = [(date, self.end_of(date)) for date in dates]
        if self.carried is None:
            return ends
        return [self.carried, *(each for each in ends if each[1] > self.carried[1])]

    def today(self) -> tuple[int, int]:
        return next((date, end) for date, end in self.list_day_ends(self.now) if end > self.now)

    def day_ended_at(self) -> int | None:
        """Return the first end of day that has passed since the last expiry, or since `day_end` was set."""
        if self.overdue_day_end is not None:
            return self.overdue_day_end
        end = next(end for _, end in self.list_day_ends(self.days_ended_until) if end > self.days_ended_until)
        return end if end <= self.now else None

    def is_day_over(self) -> bool:
        return self.day_ended_at() is not None

    def trade_date(self) -> int:
        """Return the current trading day as the number YYYYMMDD."""
        day = self.today()[0]
        return int(f"{datetime(1970, 1, 1) + timedelta(day):%Y%m%d}")

    def apply_deadlines(self) -> list[Any]:
        tape = end_event([self.expire(order) for order in self.orders if order.leaves and self.has_expired(order)])
        for symbol in sorted(self.instruments):
            tape += self.follow_closing(symbol)
        if self.is_day_over():
            tape += self.end_day()
        return tape + self.advance_phases()

    def tick(self) -> list[Any]:
        tape = self.apply_deadlines() + self.cancel_disconnected()
        for participant in self.checked:
            tape += self.release(participant)
        for instrument in self.instruments.values():
            tape += self.execute_stops(instrument)
        if self.remembered_order_days and self.scheduled_phase != TradingPhase.CLOSED:
            self.forget_old_ids(self.trade_date())
        return tape + self.publish_indications()

    def has_expired(self, order: SlowOrder) -> bool:
        terms = NO_TERMS if order.place == Place.PARKED else order.terms  # a parked order is validated again instead
        if terms.expire_date:
            return terms.expire_date < self.trade_date() and not self.is_day_over()
        return 0 < terms.expire_time <= self.now

    def expires_in_auction(self, order: SlowOrder, end: int) -> bool:
        if self.is_over(order.symbol, end):
            return True
        if order.terms.expire_time:
            return order.terms.expire_time <= end
        end = min([end, *(time for time, _ in self.list_transitions() if time > self.now)])
        if order.terms.expire_date:
            day = next(date for date, day_end in self.list_day_ends(end) if day_end > end)
            return order.terms.expire_date < int(f"{datetime(1970, 1, 1) + timedelta(day):%Y%m%d}")
        return order.time_in_force != GOOD_TILL_CANCEL and self.today()[1] <= end

    def last_auction_end(self, instrument: SlowInstrument) -> float:
        ends = [instrument.options.closing_time, self.today()[1]]
        return min(filter(None, ends), default=float("inf")) - 2 * self.tick_interval_ms * 10**6

    def expire(self, order: SlowOrder) -> OrderExpired:
        self.end_order(order, EXPIRED)
        return OrderExpired(*self.report(order))

    def end_day(self) -> list[Any]:
        self.overdue_day_end, self.days_ended_until = None, self.now
        orders = [order for symbol in self.instruments for order in self.all_live(symbol)]
        tape = [
            self.expire(order)
            for order in orders
            if order.time_in_force not in (GOOD_TILL_CANCEL, GOOD_TILL_DATE) or self.has_expired(order)
        ]
        carried = [
            order for order in orders if order.leaves and order.place != Place.PARKED and self.day_end is not None
        ]
        return end_event(tape) + [OrderRestated(*self.report(order)) for order in carried]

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
        return [*tape, KillSwitchChanged(*self.head(), *switch, command.active, len(orders))]

    def set_safe_mode(self, active: bool) -> list[Any]:
        tape = [] if active else self.apply_deadlines()
        self.is_in_safe_mode = active
        return tape if active else tape + self.catch_up() + self.advance_phases()

    def apply_command(self, command: Any) -> list[Any]:
        match command:
            case KillSwitchSet():
                return self.set_kill_switch(command)
            case PhaseSet(phase=phase) if phase != TradingPhase.CLOSED and self.is_over(command.symbol, self.now):
                return [self.reject_command(RejectReason.CONTRACT_CLOSED)]
            case InstrumentResumed() if self.is_over(command.symbol, self.now):
                return [self.reject_command(RejectReason.CONTRACT_CLOSED)]
            case PhaseSet():
                is_listed = command.symbol in self.instruments and not self.instruments[command.symbol].delisted
                return (self.apply_deadlines() if is_listed or command.symbol is None else []) + self.set_phase(command)
            case CloseOut():
                return self.apply_deadlines() + self.close_out(command)
            case AmendTrade():
                return self.amend_trade(command)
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
                due = self.apply_deadlines()
                if halted:
                    return [*due, self.publish_phase(instrument, TradingPhase.HALTED)]
                return due + self.obey([instrument], self.scheduled_phase)
            case CancelOnBehalf():
                matches = [order for order in self.orders if order.position == command.order_position]
                if not matches or not self.is_remembered(matches[0]):
                    return [self.reject_command(RejectReason.UNKNOWN_ORDER, str(command.order_position))]
                if matches[0].leaves == 0:
                    return [self.reject_command(RejectReason.ORDER_ENDED, str(command.order_position))]
                return [self.mark_canceled(matches[0], UNSOLICITED, CancelReason.OPERATOR)]
        return []  # SessionReset is handled by gateways

    # Credit

    def on_participant(self, participant: Participant) -> list[Any]:
        name = participant.name
        tape = self.apply_deadlines() if name in self.checked else []
        self.used.setdefault(name, UsedIds())
        self.limits[name] = participant
        if participant.credit_check:
            self.checked.setdefault(name, SlowAccount(self.position))
            self.estimate_again([order for order in self.orders if order.participant == name])
            return tape
        tape += self.cancel_each(
            [*filter(self.is_collateralized, self.open_orders(name))], CancelReason.CREDIT_CHECK_ENDED
        )
        self.checked.pop(name, None)
        return tape + self.release(name)

    def on_instruction(self, instruction: BudgetInstruction) -> list[Any]:
        if isinstance(instruction, RecallBudget):
            self.on_recall(instruction.account, instruction.asset)
        elif instruction.account in self.checked and instruction.request >= self.checked[instruction.account].since:
            if isinstance(instruction, BlockOrders):
                account = self.checked[instruction.account]
                account.blocked_through, account.granted_since_block = instruction.request, set()
                return self.on_block(instruction.account) + self.release(instruction.account, instruction.request)
            if isinstance(instruction, RevokeBudget):
                self.on_revocation(instruction)
                return self.release(instruction.account)
            return self.on_grant(instruction) + self.release(instruction.account)
        return []

    def reset_budgets(self, participant: str) -> list[Any]:
        if participant not in self.used:
            return [self.reject_command(RejectReason.UNKNOWN_PARTICIPANT)]
        if participant not in self.checked:
            return []
        tape = self.on_block(participant, CancelReason.BUDGETS_SUSPENDED) + self.release(participant, is_reset=True)
        del self.checked[participant]
        self.checked[participant] = SlowAccount(self.position)
        return tape

    def close_out(self, command: CloseOut) -> list[Any]:
        self.sender = command.participant, command.session
        if (reason := next(self.validate_close_out(command), None)) is not None:
            return [self.reject_command(reason)]
        order = self.draft_close_out(command)
        self.add_order(order)
        tape = [OrderAccepted(*self.report(order), 0, 0), *self.place_order(order)]
        self.on_recall(order.participant, self.spent_asset(order))
        return tape + self.execute_stops(self.instruments[order.symbol])

    def draft_close_out(self, command: CloseOut) -> SlowOrder:
        listing = self.instruments[command.symbol].options
        price, lots = (
            Fraction(command.price) / Fraction(listing.tick),
            Fraction(command.quantity) / Fraction(listing.lot),
        )
        attributes = OrderAttributes(
            command.account,
            command.symbol,
            command.side,
            order_type=2,
            time_in_force=3,
            quantity=int(lots),
            price=int(price),
        )
        cl_ord_id = f"CLOSE-OUT-{listing.partition}-{self.position}"
        return self.draft_order(
            NewOrder(
                sequence_index=0,
                msg_seq_num=0,
                route=b"",
                cl_ord_id=cl_ord_id,
                attributes=attributes,
                units=listing.units,
            )
        )

    def validate_close_out(self, command: CloseOut) -> Iterator[RejectReason]:
        """Check a command whose price and quantity are whole ticks and lots."""
        name, instrument = command.participant, self.instruments[command.symbol]
        if (KillScope.VENUE, "") in self.kill_switches:
            yield RejectReason.KILL_SWITCH
        if self.is_in_safe_mode:
            yield RejectReason.SAFE_MODE
        if name not in self.checked:
            yield RejectReason.CREDIT_CHECK_REQUIRED
        if self.stall_timeout_ms is not None and self.now - command.read_at > self.stall_timeout_ms * 10**6:
            yield RejectReason.LATE_ORDER
        for trade in self.trades:
            is_own = any(order.participant == name for order in trade.orders)
            latest = (trade.amended_by or trade.record.cause) if is_own else trade.record.cause
            if (is_own or trade.has_left) and latest >= command.read_end:
                yield RejectReason.STALE_ORDER
        if self.checked[name].granted_since_block or self.open_orders(name):
            yield RejectReason.STALE_ORDER
        if instrument.delisted:
            yield RejectReason.UNKNOWN_SYMBOL
        order = self.draft_close_out(command)
        yield from self.validate_max_price(order)
        yield from validate_numbers(order.price, order.quantity, instrument.max_order_qty)
        if instrument.has_ended:
            yield RejectReason.CONTRACT_CLOSED
        yield from validate_phase(order, instrument.phase)
        yield from self.validate_prices(order)
        released = Fraction()
        if self.is_collateralized(order):
            if Fraction(command.quantity) > sign(order.side) * self.position_in(order.symbol, name):
                yield RejectReason.POSITION_LIMIT
            released = self.collateral(order.symbol, -Fraction(command.quantity))
        if order.side == BUY and self.cost(order, order.price, order.quantity) - released > Fraction(command.cash):
            yield RejectReason.INSUFFICIENT_CREDIT

    def release(self, participant: str, blocked_through: int = -1, is_reset: bool = False) -> list[Any]:
        """Handle a participant's parked requests again, until one stays parked."""
        limit = min(MAX_WAIT, (self.stall_timeout_ms or 5000) * 10**6)
        tape = self.release_stops(participant, limit)
        while waiting := self.parked_of(participant):
            parked = waiting[0]
            self.parked.remove(parked)
            self.orders = [order for order in self.orders if order.position != parked.position]
            self.sender = participant, parked.session
            request, is_order = parked.request, isinstance(parked.request, NewOrder)
            is_blocked = parked.position <= blocked_through
            if 0 <= self.now - parked.time < limit and not (is_blocked or is_reset or self.is_in_safe_mode):
                self.released = parked
                tape += (self.enter if is_order else self.replace)(*self.sender, request)
                self.released = None
            else:
                reason = RejectReason.INSUFFICIENT_CREDIT if is_blocked else RejectReason.CREDIT_UNAVAILABLE
                reason = RejectReason.SAFE_MODE if self.is_in_safe_mode else reason
                reason = next(self.validate_ids(participant, request.cl_ord_id), reason)
                reject = self.reject_order if is_order else self.reject_request
                self.released = parked
                tape += reject(*self.sender, request, reason, ANY_TEXT)
                self.released = None
            if parked in self.parked:
                break
            self.reached["released order" if is_order else "released replace"] += 1
        return tape

    # ClOrdIDs and order lookup

    def is_duplicate(self, participant: str, cl_ord_id: str) -> bool:
        live = [order.cl_ord_id for order in self.orders if order.participant == participant and order.leaves > 0]
        return cl_ord_id in (*live, *dict(self.used[participant].all()), *self.parked_replaces(participant))

    def find_order(self, participant: str, cl_ord_id: str, order_position: int | None) -> SlowOrder | None:
        """Find a live or remembered order by position, or by a current, superseded or parked ClOrdID."""
        if participant not in self.used:
            return None
        known = [order for order in self.orders if order.participant == participant and self.is_remembered(order)]
        if self.released is not None:
            known = [order for order in known if order.position == self.released.order_position]
        if order_position is None:
            for order in known:
                if order.leaves and order.cl_ord_id == cl_ord_id:
                    return order
            order_position = (dict(self.used[participant].all()) | self.parked_replaces(participant)).get(cl_ord_id)
        return next((order for order in known if order.position == order_position), None)

    def resolve(self, participant: str, request: ChangeRequest) -> int | None:
        """Return the OrderID that a request has, or for which the ClOrdID of a rejected replace stands."""
        if request.order_position is not None or participant not in self.used:
            return request.order_position
        if self.find_order(participant, request.orig_cl_ord_id, None) is not None:
            return None
        return self.used[participant].rejected_replaces.get(request.orig_cl_ord_id)

    def find_target(self, participant: str, request: ChangeRequest) -> SlowOrder | None:
        return self.find_order(participant, request.orig_cl_ord_id, self.resolve(participant, request))

    # Orders

    def draft_order(self, request: NewOrder) -> SlowOrder:
        """Return the order that a request for a known instrument would create."""
        units = self.instruments[request.attributes.symbol].units
        attributes = structs.asdict(request.attributes)
        position = self.position if self.released is None else self.released.position
        order = SlowOrder(*self.sender, request.route, position, request.cl_ord_id, **attributes, units=units)
        if order.order_type in (MARKET, STOP, MARKET_TO_LIMIT):
            order.price = None
        if order.order_type == MARKET_TO_LIMIT:
            order.price = self.find_first_price(order)
        self.set_bound(order)
        return order

    def set_bound(self, order: SlowOrder) -> None:
        if order.order_type == STOP:
            order.stop_bound = self.protect(order, order.terms.stop_price)
        elif order.order_type == MARKET and self.waits(order):
            order.book_price = order.book_price or self.price_bound(order)

    def enter(self, participant: str, session: str, request: NewOrder) -> list[Any]:
        reject_reason = next(self.validate_order(participant, request), None)
        if reject_reason == MUST_WAIT and self.park(participant, session, request, self.position):
            order = self.draft_order(request)
            order.place, order.options = Place.PARKED, structs.replace(order.terms, status=PENDING_NEW)
            self.add_order(order)
            return []
        if reject_reason is not None:
            detail = self.detail(participant, request, reject_reason)
            return self.reject_order(participant, session, request, reject_reason, detail)
        order = self.draft_order(request)
        self.add_order(order)
        accepted = OrderAccepted(*self.report(order), request.sequence_index, request.msg_seq_num)
        return [accepted, *self.place_order(order), *self.execute_stops(self.instruments[order.symbol])]

    def add_order(self, order: SlowOrder) -> None:
        insort(self.orders, order, key=lambda each: each.position)

    # Cancel, replace and status requests

    def cancel(self, participant: str, session: str, request: CancelOrder) -> list[Any]:
        reject_reason = next(self.validate_request(participant, request), None)
        if reject_reason is not None:
            detail = self.detail(participant, request, reject_reason)
            return self.reject_request(participant, session, request, reject_reason, detail)
        order = self.find_target(participant, request)
        self.reached["cancel by a rejected replace"] += self.resolve(participant, request) != request.order_position
        self.use(participant, request.cl_ord_id, order.position)
        if session == order.session:
            order.route = request.route
        order.cancel_id = request.cl_ord_id
        requester = Requester(session, request.sequence_index, request.msg_seq_num, request.cl_ord_id)
        return [self.mark_canceled(order, requester, CancelReason.REQUESTED)]

    def draft_replacement(self, order: SlowOrder, request: ReplaceOrder) -> SlowOrder:
        """Return a copy of the order with the changes of a replace."""
        names = ("time_in_force", "quantity", "price")
        new = replace(order, **{name: getattr(request, name) for name in names if getattr(request, name) is not None})
        given = {name: value for name, value in structs.asdict(find_new_terms(request, order)).items() if value}
        terms = order.terms
        if new.time_in_force != GOOD_TILL_DATE or given.keys() & {"expire_time", "expire_date"}:
            terms = structs.replace(terms, expire_time=0, expire_date=0)
        terms = structs.replace(terms, **given)
        new.options = None if terms == NO_TERMS else terms
        new.side, new.quantity = request.side, max(new.quantity, order.cum_qty)
        if order.price is None:
            new.price = None
        if self.loses_priority(order, new):
            self.set_bound(new)
        return new

    def replace(self, participant: str, session: str, request: ReplaceOrder) -> list[Any]:
        reject_reason = next(self.validate_request(participant, request), None)
        order = self.find_target(participant, request)
        if reject_reason == MUST_WAIT and self.park(participant, session, request, order.position):
            return [] if self.released else self.retreat(order, request)
        if reject_reason is not None:
            detail = self.detail(participant, request, reject_reason)
            return self.reject_request(participant, session, request, reject_reason, detail)
        old, new = replace(order), self.draft_replacement(order, request)
        self.reached["replace by a rejected replace"] += self.resolve(participant, request) != request.order_position
        loses_priority = self.loses_priority(order, new)
        self.use(participant, old.cl_ord_id, order.position)
        vars(order).update(vars(new), cl_ord_id=request.cl_ord_id, was_replaced=True)
        if session == order.session:
            order.route = request.route
        requester = Requester(session, request.sequence_index, request.msg_seq_num, request.cl_ord_id)
        tape: list[Any] = [OrderReplaced(*self.report(order), requester, old.cl_ord_id, not loses_priority)]
        if order.leaves == 0:
            self.use(participant, order.cl_ord_id, order.position)
        elif loses_priority:
            tape += self.place_order(order)
        elif order.place == Place.BOOK:
            order.peak = min(old.displayed, order.terms.max_floor)
        if not loses_priority:
            tape.append(self.end_entry(order))
        return tape + self.execute_stops(self.instruments[order.symbol])

    def overrule(self, order: SlowOrder, request: ReplaceOrder, terms: Any) -> dict[str, int]:
        """Return the limit and the total of a replace that must wait, where they are stricter than `terms`."""
        is_named = book_of(order) == book_of(request) and self.identifies(request, order)
        if not is_named or request.units != order.units or self.is_wrong_in_itself(request, order):
            return {}
        price = request.price if order.order_type in (LIMIT, MARKET_TO_LIMIT) else None
        is_larger = None not in (request.quantity, terms.quantity) and terms.quantity > request.quantity
        is_bolder = None not in (price, terms.price) and sign(order.side) * (price - terms.price) > 0
        return ({"quantity": request.quantity} if is_larger else {}) | ({"price": price} if is_bolder else {})

    def list_waiting(self, order: SlowOrder) -> list[tuple[Any, Any]]:
        """Return the requests for an order that wait, each with its terms."""
        waiting = [it for it in self.parked_of(order.participant) if it.order_position == order.position]
        return [(it, getattr(it.request, "attributes", it.request)) for it in waiting]

    def retreat(self, order: SlowOrder, request: ReplaceOrder) -> list[Any]:
        """Apply the stricter limit and the lower total of a replace that has begun to wait."""
        for parked, terms in self.list_waiting(order):
            bound = structs.replace(terms, **self.overrule(order, request, terms))
            self.reached["earlier request is bound"] += bound != terms
            parked.request = bound if terms is parked.request else structs.replace(parked.request, attributes=bound)
        if order.place == Place.PARKED or not (changes := self.overrule(order, request, order)):
            return []
        if changes.get("quantity", order.quantity) <= order.cum_qty:
            return self.cancel_each([order], CancelReason.REPLACE_REFUSED)
        vars(order).update(changes, was_replaced=True)
        if "price" in changes:
            self.move(order, order.place)
            order.peak = order.terms.max_floor
        return [OrderRetreated(*self.report(order), display=order.display, ends_event=True)]

    def loses_priority(self, order: SlowOrder, new: SlowOrder) -> bool:
        if new.leaves == 0:
            return False
        shows_more = 0 < order.terms.max_floor < new.terms.max_floor
        is_repriced = (new.price, new.terms.stop_price) != (order.price, order.terms.stop_price)
        return is_repriced or shows_more or new.quantity > order.quantity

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
        response = self.dispatch(stream, request.request)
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
            query = StatusRequest(
                request.sequence_index,
                request.msg_seq_num,
                request.route,
                request_id=None,
                cl_ord_id=request.cl_ord_id,
                order_position=None,
                symbol=order.symbol,
                side=order.side,
            )
            return [self.report_status(participant, session, query)]
        is_admission_reject = getattr(request, "reject_reason", None) in ADMISSION_REJECTS
        if is_admission_reject or participant not in self.used or is_known or self.is_late(participant, request):
            return self.dispatch(stream, request)
        if self.is_stale(participant, session, poss_dup):
            if is_order:
                return self.reject_order(participant, session, request, RejectReason.STALE_ORDER, "")
            return self.reject_request(participant, session, request, RejectReason.STALE_ORDER, "")
        return self.dispatch(stream, request)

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
        orders = []
        for symbol in self.instruments:
            for side in (BUY, SELL):
                orders += sorted(self.queue(symbol, side), key=lambda order: (sign(side) * order.limit, order.position))
            orders += self.outside_book(symbol)
        return orders

    def on_mass_request(self, participant: str, session: str, request: MassCancel | MassStatusRequest) -> list[Any]:
        reject_reason, detail = next(self.validate_mass_request(participant, request), (None, ""))
        cancels = isinstance(request, MassCancel)
        if cancels:
            self.use_for_rejected(participant, request.request_id, reject_reason)
        requester = Requester(session, request.sequence_index, request.msg_seq_num, request.request_id)
        tape: list[Any] = []
        if reject_reason is None:
            for order in self.live_in_order():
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
        instances = [each for each, _ in groupby(each for name, each, _ in self.heartbeats if name == gateway)]
        if instances[-2:-1] != [instance_id]:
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
                    self.connections.append(
                        SlowConnection(participant, session, self.position, self.ticks, record, len(self.heartbeats))
                    )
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
        before = [each for each in self.heartbeats[: connection.heartbeats] if each[0] == gateway]
        since = [
            max(ticks, connection.connected_at)
            for name, other, ticks in [before[-1], *self.heartbeats[connection.heartbeats :]]
            if name == gateway and other != instance_id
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
                    and (good_till_cancel or order.time_in_force not in (GOOD_TILL_CANCEL, GOOD_TILL_DATE))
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
        canceled_for, good_till_cancel = self.canceled_for.get((participant, session), (0, False))
        return ConnectionStateReported(
            *self.head(),
            participant,
            session,
            route=b"",
            fencing_token=latest.record.fencing_token if latest else 0,
            canceled_for=canceled_for,
            good_till_cancel=good_till_cancel,
        )

    # Reject reasons, in the order of precedence given in docs/reference/rules.md

    def validate_ids(self, participant: str, cl_ord_id: str) -> Iterator[RejectReason]:
        if participant not in self.used:
            yield RejectReason.UNKNOWN_PARTICIPANT
        if self.is_duplicate(participant, cl_ord_id):
            yield RejectReason.DUPLICATE_CL_ORD_ID

    def validate_listing(self, request: NewOrder | ReplaceOrder, symbol: str) -> Iterator[RejectReason]:
        instrument = self.instruments[symbol]
        if instrument.delisted:
            yield RejectReason.INSTRUMENT_DELISTED
        if request.units != instrument.units:
            yield RejectReason.UNITS_CHANGED

    def validate_order(self, participant: str, request: NewOrder) -> Iterator[RejectReason]:
        yield from self.validate_ids(participant, request.cl_ord_id)
        if self.find_kill_switch(*self.sender):
            yield RejectReason.KILL_SWITCH
        if self.is_in_safe_mode:
            yield RejectReason.SAFE_MODE
        order = request.attributes
        if order.symbol not in self.instruments:
            yield RejectReason.UNKNOWN_SYMBOL
        yield from self.validate_listing(request, order.symbol)
        instrument = self.instruments[order.symbol]
        yield from validate_terms(order, instrument.max_order_qty)
        draft = self.draft_order(request)
        yield from validate_combination(draft, draft.terms, self.now, self.trade_date)
        yield from self.validate_max_price(draft)
        if self.is_account_unknown(participant, order.account):
            yield RejectReason.UNKNOWN_ACCOUNT
        if instrument.has_ended:
            yield RejectReason.CONTRACT_CLOSED
        yield from validate_phase(draft, instrument.phase)
        yield from self.validate_prices(draft)
        yield from self.validate_minimum(draft, draft.quantity)
        yield from self.validate_limits(draft, is_counted=self.released is None or draft.order_type == MARKET)
        yield from self.validate_position(draft, draft.quantity)
        yield from self.validate_credit(draft)

    def validate_prices(self, order: SlowOrder) -> Iterator[RejectReason]:
        """Check an order that enters the market against the band, the last trade and the opposite side."""
        instrument = self.instruments[order.symbol]
        if order.order_type in (STOP, STOP_LIMIT):
            last_price = instrument.last_price if instrument.phase == TradingPhase.CONTINUOUS else None
            if last_price and has_reached(last_price, order.side, order.terms.stop_price):
                yield RejectReason.STOP_PRICE_REACHED
        elif order.price is not None:
            took_its_price = order.order_type == MARKET_TO_LIMIT and order.place == Place.INCOMING
            if instrument.rejects_price(order.side, order.price) and not took_its_price:
                self.reached["outside the wide band"] += instrument.is_band_wide
                yield RejectReason.PRICE_OUTSIDE_BAND
            makers = self.opposite(order)
            if instrument.options.volatility_auction_s:
                makers = [maker for maker in makers if not self.is_through_band(maker)]
            if order.terms.post_only and any(it.price and order.accepts_price(it.price) for it in makers):
                if instrument.phase == TradingPhase.CONTINUOUS:
                    yield RejectReason.POST_ONLY_WOULD_TRADE
                self.reached["post-only order crosses in an auction"] += 1
        elif order.order_type == MARKET_TO_LIMIT:
            yield RejectReason.NO_OPPOSITE_ORDERS

    def is_account_unknown(self, participant: str, account: str | None) -> bool:
        owners = [owner for name, owner in self.accounts if name == account]
        if account is None or participant in owners:
            return False
        return bool(owners) or participant in [owner for _, owner in self.accounts]

    def validate_request(self, participant: str, request: CancelOrder | ReplaceOrder) -> Iterator[RejectReason]:
        yield from self.validate_ids(participant, request.cl_ord_id)
        if isinstance(request, ReplaceOrder) and self.find_kill_switch(*self.sender):
            yield RejectReason.KILL_SWITCH
        if isinstance(request, ReplaceOrder) and self.is_in_safe_mode:
            yield RejectReason.SAFE_MODE
        order = self.find_target(participant, request)
        awaited = [parked.order_position for parked in self.parked_of(participant) if self.released is None]
        if isinstance(request, ReplaceOrder) and order is not None and order.position in awaited:
            if any(
                self.overrule(order, request, it) for it in (order, *(terms for _, terms in self.list_waiting(order)))
            ):
                yield from self.validate_new_terms(order, request)
            yield MUST_WAIT
        if isinstance(request, ReplaceOrder) and request.symbol in self.instruments:
            instrument = self.instruments[request.symbol]
            yield from self.validate_listing(request, request.symbol)
            yield from validate_replace_terms(request, order, instrument.max_order_qty)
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
        current_ids = order.cl_ord_id, *(self.parked_replaces(participant) if isinstance(request, CancelOrder) else ())
        if self.resolve(participant, request) is None and request.orig_cl_ord_id not in current_ids:
            yield RejectReason.SUPERSEDED_CL_ORD_ID
        if isinstance(request, ReplaceOrder):
            yield from self.validate_new_terms(order, request)
            if self.loses_priority(order, new := self.draft_replacement(order, request)):
                yield from self.validate_credit(new, order)

    def validate_new_terms(self, order: SlowOrder, request: ReplaceOrder) -> Iterator[RejectReason]:
        new = self.draft_replacement(order, request)
        yield from self.validate_replacement(order, request)
        if self.loses_priority(order, new):
            yield from validate_phase(new, self.instruments[order.symbol].phase)
            yield from self.validate_prices(new)
            yield from self.validate_minimum(new, new.quantity - order.quantity)
            yield from self.validate_limits(new, is_counted=False)
            yield from self.validate_position(new, new.quantity - order.quantity)
        elif new.leaves > 0 and (new.quantity < order.quantity or largest_peak(new) < largest_peak(order)):
            yield from self.validate_minimum(new, new.quantity - order.quantity)

    def validate_replacement(
        self, order: SlowOrder, request: ReplaceOrder, may_have_expired: bool = False
    ) -> Iterator[RejectReason]:
        new, named = self.draft_replacement(order, request), find_new_terms(request, order)
        if may_have_expired:
            named = structs.replace(named, expire_time=0, expire_date=0)
        if new.terms.min_qty and order.order_type not in (STOP, STOP_LIMIT):
            yield RejectReason.UNSUPPORTED_TERM
        yield from validate_combination(new, named, self.now, self.trade_date)
        yield from self.validate_max_price(new)

    def choose_reject_reason(
        self, participant: str, request: InvalidOrder | InvalidCancel | InvalidReplace
    ) -> tuple[RejectReason, str]:
        if request.reject_reason in ADMISSION_REJECTS:
            return RejectReason(request.reject_reason), request.detail
        if participant not in self.used:
            return RejectReason.UNKNOWN_PARTICIPANT, ""
        if self.is_duplicate(participant, request.cl_ord_id):
            return RejectReason.DUPLICATE_CL_ORD_ID, ""
        if request.reject_reason == RejectReason.STALE_ORDER:
            return RejectReason(request.reject_reason), request.detail
        if not isinstance(request, InvalidCancel) and (switch := self.find_kill_switch(*self.sender)):
            return RejectReason.KILL_SWITCH, switch
        if not isinstance(request, InvalidCancel) and self.is_in_safe_mode:
            return RejectReason.SAFE_MODE, ""
        is_off_unit = request.reject_reason in UNIT_REJECTS
        if is_off_unit and request.symbol in self.instruments and self.instruments[request.symbol].delisted:
            return RejectReason.INSTRUMENT_DELISTED, ""
        return RejectReason(request.reject_reason), request.detail

    def detail(self, participant: str, request: Any, reject_reason: RejectReason) -> str:
        request = getattr(request, "attributes", request)
        if reject_reason in FREELY_WORDED:
            return ANY_TEXT
        if reject_reason == RejectReason.INSUFFICIENT_CREDIT:
            return self.shortfall
        if reject_reason == RejectReason.UNITS_CHANGED:
            tick, tick_decimals, lot, lot_decimals = self.instruments[request.symbol].units
            return f"tick size {Decimal(tick).scaleb(-tick_decimals)}, lot size {Decimal(lot).scaleb(-lot_decimals)}"
        if reject_reason == RejectReason.KILL_SWITCH:
            return str(self.find_kill_switch(*self.sender))
        if reject_reason == RejectReason.UNKNOWN_ACCOUNT:
            return str(request.account)
        if reject_reason in (RejectReason.ORDER_MISMATCH, RejectReason.SUPERSEDED_CL_ORD_ID):
            order = self.find_target(participant, request)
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
            low, high = instrument.band[0], instrument.band[-1]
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
    ) -> list[Any]:
        self.use_for_rejected(participant, request.cl_ord_id, reject_reason)
        order = getattr(request, "attributes", request)
        units = attributes = None
        if isinstance(request, NewOrder) and order.symbol in self.instruments:
            units, attributes = request.units, order
        rejected = OrderRejected(
            *self.head(), participant, session, request.route, request.sequence_index, request.msg_seq_num,
            request.cl_ord_id, order.account, order.symbol, order.side, attributes, units, reject_reason, detail,
            getattr(request, "amounts", b""), parked_at=self.released and self.released.position,
        )  # fmt: skip
        return [rejected]

    def reject_request(
        self, participant: str, session: str, request: ChangeRequest, reject_reason: RejectReason, detail: str
    ) -> list[Any]:
        order = self.find_target(participant, request)
        response = (
            participant, session, request.route, request.sequence_index, request.msg_seq_num, request.cl_ord_id,
            request.orig_cl_ord_id, order.position if order else None, order.state if order else None,
            order.account if order else None, reject_reason, detail,
        )  # fmt: skip
        is_named = order is not None and book_of(order) == book_of(request)
        is_named = is_named and not self.is_duplicate(participant, request.cl_ord_id)
        terms = request.terms if isinstance(request, RefusedReplace) else request
        is_refused = is_named and reject_reason in (*REFUSALS, *STATES_AND_LIMITS) and self.identifies(terms, order)
        if is_refused and reject_reason not in REFUSALS and self.is_wrong_in_itself(terms, order):
            self.reached["state that hides a fault"] += 1
            is_refused = False
        self.use_for_rejected(participant, request.cl_ord_id, reject_reason)
        if isinstance(request, CancelOrder | InvalidCancel):
            return [CancelRejected(*self.head(), *response)]
        tape = [ReplaceRejected(*self.head(), *response)]
        if is_named:
            self.used[participant].rejected_replaces[request.cl_ord_id] = order.position
        if is_refused:
            self.reached[f"refused with {reject_reason.name}"] += 1
            tape += self.restrict(order, terms)
            tape += self.refuse_earlier_replaces(order)
        return tape

    # Refused replaces

    def identifies(self, request: ChangeRequest, order: SlowOrder) -> bool:
        """Return whether a request names a live order by no superseded ClOrdID, and with no other account."""
        current_ids = order.cl_ord_id, *self.parked_replaces(order.participant)
        is_current = self.resolve(order.participant, request) is not None or request.orig_cl_ord_id in current_ids
        return order.leaves > 0 and is_current and getattr(request, "account", None) in (None, order.account)

    def is_wrong_in_itself(self, request: ChangeRequest, order: SlowOrder) -> bool:
        if not isinstance(request, ReplaceOrder):
            return True
        if request.units != order.units:
            return False
        if any(validate_replace_terms(request, order, 2**64)):
            return True
        return any(self.validate_replacement(order, request, may_have_expired=True))

    def restrict(self, order: SlowOrder, request: ReplaceOrder | InvalidReplace) -> list[Any]:
        """Cancel or lower the order of a refused replace."""
        is_converted = isinstance(request, ReplaceOrder) and request.units == order.units
        total = request.quantity if is_converted and request.quantity is not None else order.quantity
        is_stop = order.order_type in (STOP, STOP_LIMIT)
        if total <= order.cum_qty:
            return self.cancel_refused(order, "filled total")
        if not is_stop and not is_converted:
            return self.cancel_refused(order, "unknown terms")
        wanted = order if is_stop else self.draft_replacement(order, request)
        if order.price and sign(order.side) * (wanted.price - order.price) > 0:
            return self.cancel_refused(order, "price")
        if self.expiry_of(wanted) < self.expiry_of(order):
            return self.cancel_refused(order, "expiry")
        if total >= order.quantity:
            self.reached["refusal that changes nothing"] += 1
            return []
        if order.place == Place.PARKED:
            return self.cancel_refused(order, "waiting order")
        if not is_stop and self.is_too_small(replace(order, quantity=total)):
            return self.cancel_refused(order, "minimum")
        self.reached["lowered stop" if is_stop else "lowered order"] += 1
        order.quantity, order.was_replaced = total, True
        return [OrderRestricted(*self.report(order), display=order.display, ends_event=True)]

    def cancel_refused(self, order: SlowOrder, cause: str) -> list[Any]:
        self.reached[f"refusal cancels: {cause}"] += 1
        return self.cancel_each([order], CancelReason.REPLACE_REFUSED)

    def expiry_of(self, order: SlowOrder) -> float:
        if order.terms.expire_time:
            return order.terms.expire_time
        if order.terms.expire_date:
            date = (datetime.strptime(str(order.terms.expire_date), "%Y%m%d") - datetime(1970, 1, 1)).days
            today, end = self.today()  # a changed `day_end` may not apply to it
            return 0 if date < today else end if date == today else self.end_of(date)
        lasts = order.time_in_force in (GOOD_TILL_CANCEL, GOOD_TILL_DATE)
        return float("inf") if lasts else self.today()[1]

    def refuse_earlier_replaces(self, order: SlowOrder) -> list[Any]:
        if self.released is not None:
            return []  # a request is released only when none is earlier
        tape = []
        for parked in self.parked_of(order.participant):
            if isinstance(parked.request, ReplaceOrder) and parked.order_position == order.position:
                self.reached["earlier replace refused"] += 1
                self.parked.remove(parked)
                self.released, sender = parked, (parked.participant, parked.session)
                tape += self.reject_request(*sender, parked.request, RejectReason.CREDIT_UNAVAILABLE, ANY_TEXT)
                self.released = None
        return tape


def describe_switch(scope: KillScope, name: str) -> str:
    return {KillScope.SESSION: f"session {name}", KillScope.PARTICIPANT: f"participant {name}"}.get(scope, "the venue")


def assign_ordinals(tape: list[Any]) -> list[Any]:
    """Number the reports of one cause. A trade counts as two reports."""
    counts = (Trade | TradeAmended, 2), (OrderDisplayed | AuctionIndicated, 0), (object, 1)
    reports = [next(count for kind, count in counts if isinstance(record, kind)) for record in tape]
    return [structs.replace(record, ordinal=sum(reports[:at])) for at, record in enumerate(tape)]
