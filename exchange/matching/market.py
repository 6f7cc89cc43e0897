"""The state of a matcher, which its handlers share."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from heapq import heappop, heappush
from operator import attrgetter
from typing import NamedTuple

import msgspec

from exchange.matching.cl_ord_ids import REMEMBERED_ORDERS, ClOrdIds
from exchange.matching.connection_tracker import ConnectionTracker
from exchange.matching.fee_rates import FeeRates
from exchange.matching.funds import Funds
from exchange.matching.id_aging import IdAging
from exchange.matching.instrument import TradedInstrument
from exchange.matching.open_lots import OpenLots
from exchange.matching.order_book import BookLevel, Order, OrderQueue
from exchange.matching.order_types import OVERNIGHT
from exchange.matching.positions import Positions
from exchange.matching.quotas import Quotas
from exchange.matching.shared_values import create_sharer
from exchange.matching.trade_history import TradeHistory
from exchange.matching.trading_day import TradingDay
from exchange.records.codec import MAX_INT
from exchange.records.trading import reference_data
from exchange.records.trading.clock import TICK_INTERVALS_MS
from exchange.records.trading.entities import Participant, ParticipantLimits
from exchange.records.trading.moved_orders import LastPriceMoved
from exchange.records.trading.operator_commands import KillSwitchSet
from exchange.records.trading.order_entry import NO_ORDER, OrderAttributes, SelfTradeMode
from exchange.records.trading.phases import Schedule, TradingPhase
from exchange.records.trading.reference_data import (
    AccountSet,
    CalendarSet,
    LimitSet,
    ParticipantSet,
    RefdataRecord,
    ResultAnnounced,
)
from exchange.records.trading.reject_reasons import Reject
from exchange.records.trading.rules import FIRST_RULES, RULES, find_rules
from exchange.records.trading.trade_tape import CancelReason
from exchange.reference.trading_calendar import ScheduledPhase
from exchange.runtime.times import MILLISECOND_NS, UtcNs

_MIN_CAPACITY = 1_024

_Entry = tuple[int, int, str]
"""(expiry, order position, participant)."""


_ORDER_ID = attrgetter("position")


class Accounts:
    """The registered values of Account(1), and their owners.

    A participant with registered accounts may use only those. Any other participant may use any unregistered account.
    """

    __slots__ = ("_participants_with_accounts", "owners")

    def __init__(self) -> None:
        self.owners: dict[str, str] = {}
        """Maps account to participant, in creation order. If it is empty, every account is allowed."""
        self._participants_with_accounts: dict[str, None] = {}

    def add(self, account: str, participant: str) -> None:
        """Register an account. An existing account keeps its owner."""
        if self.owners.setdefault(account, participant) == participant:
            self._participants_with_accounts[participant] = None

    def allows(self, participant: str, account: str) -> bool:
        """Return whether the participant may use the account."""
        owner = self.owners.get(account)
        return participant not in self._participants_with_accounts if owner is None else owner == participant


class Expiries:
    """A heap of the live GTD orders, by expiry. It is derived from the live orders, so snapshots omit it.

    `field` names the expiry in OrderOptions: `expire_time` or `expire_date`.

    An entry is not removed when its order ends or is replaced, because that would slow down every order. Outdated
    entries are dropped whenever the heap has doubled in size.
    """

    def __init__(self, participants: Mapping[str, ClOrdIds], field: str) -> None:
        self._participants = participants
        self._field = field
        self._heap: list[_Entry] = []
        self._capacity = _MIN_CAPACITY

    def __len__(self) -> int:
        return len(self._heap)

    @property
    def earliest(self) -> int | None:
        """The earliest expiry in the heap, or None if it is empty. Its order may have ended already."""
        if not self._heap:
            return None
        expiry, _, _ = self._heap[0]
        return expiry

    def add(self, order: Order, expiry: int) -> None:
        """Add a live order whose field has the value `expiry`."""
        heappush(self._heap, (expiry, order.position, order.participant))
        if len(self._heap) > self._capacity:
            self._heap = sorted({entry for entry in self._heap if self._find_order(entry) is not None})
            self._capacity = max(_MIN_CAPACITY, 2 * len(self._heap))

    def pop_due(self, latest: int) -> dict[int, Order]:
        """Pop the entries whose expiry is at most `latest`, and return their live orders, keyed by position."""
        due = {}
        while (expiry := self.earliest) is not None and expiry <= latest:
            if (order := self._find_order(heappop(self._heap))) is not None:
                due[order.position] = order
        return due

    def _find_order(self, entry: _Entry) -> Order | None:
        expiry, position, participant = entry
        order = self._participants[participant].live_positions.get(position)
        return order if order is not None and getattr(order.attributes.options, self._field, 0) == expiry else None


class AppliedSchedule(NamedTuple):
    """The schedule, with the period that was last applied."""

    hours: Schedule
    period: ScheduledPhase


class OrderSource(msgspec.Struct, frozen=True):
    """The participant and session of an order stream. `ids` is None if the participant is not in the reference data."""

    participant: str
    session: str
    ids: ClOrdIds | None


def _share_symbol(instruments: Mapping[str, TradedInstrument], attributes: OrderAttributes) -> OrderAttributes:
    return msgspec.structs.replace(attributes, symbol=instruments[attributes.symbol].symbol)


class Market:
    """Everything that a matcher remembers between input records.

    `snapshot.py` must save every attribute that affects the output and cannot be derived from the others.
    """

    def __init__(self) -> None:
        self.rules = FIRST_RULES
        self.rules_number: int = FIRST_RULES
        """The value of the last rules record, which snapshots store. `rules` is derived from it."""
        self.instruments: dict[str, TradedInstrument] = {}
        """The instruments by symbol, in creation order, including the delisted ones."""
        self.participants: dict[str, ClOrdIds] = {}
        """Each participant's orders and used ClOrdIDs. The participants are in creation order."""
        self.announced: dict[str, ResultAnnounced] = {}
        """The contract results that have been announced but not paid, by symbol.

        A symbol here need not be in `instruments` yet. When a contract moves to this partition, its result arrives
        before its listing.
        """
        self.closing_times: dict[str, UtcNs] = {}
        """The contracts' future closing times, by symbol. They are derived from the terms, so snapshots omit them."""
        self.changed_bands: dict[str, None] = {}
        """The symbols whose band or auction end the current input may have changed. It is empty between inputs."""
        self.fees = FeeRates()
        self.positions = Positions()
        self.open_lots: dict[str, OpenLots] = {}
        """Running sums over the open orders, by symbol, for the instruments whose checks need them.

        They are derived from the orders, so snapshots omit them.
        """
        self.funds = Funds(self.instruments, self.fees, self.positions)
        self.credit = self.funds.credit
        """The budgets and parked requests of each credit-checked participant."""
        self.kill_switches: dict[str, KillSwitchSet] = {}
        """The active kill switches by target, oldest first. Each value is the command that activated the switch."""
        self.is_in_safe_mode = False
        self.missed_transitions: dict[str, None] = {}
        """The symbols that are to enter the scheduled phase when safe mode ends."""
        self.limits: dict[str, ParticipantLimits] = {}
        """The order limits of each participant that has any of its own."""
        self.self_trade_modes: dict[str, SelfTradeMode] = {}
        """The mode of each participant for which the operator has set `self_trade_prevention`."""
        self.expire_times = Expiries(self.participants, "expire_time")
        self.expire_dates = Expiries(self.participants, "expire_date")
        self.accounts = Accounts()
        self.trades = TradeHistory()
        self.moved_prices: dict[str, LastPriceMoved] = {}
        """By symbol, the last price in the partition that the instrument has left most recently, other than this."""
        self.day = TradingDay()
        self.keeps_day_orders = False
        self.lasting_orders: dict[int, None] = {}
        """The positions of the orders that midnight spares, because they were entered when it ended no order."""
        self.schedule: AppliedSchedule | None = None
        self.connections = ConnectionTracker()
        self.quotas = Quotas()
        self.latest_released = NO_ORDER
        """The position of the latest order that a sandbox's step has entered. `LATEST_ORDER` in a step means this."""
        self.max_open_orders = MAX_INT
        """The venue's limit on open orders. It applies to each participant that has no such limit of its own."""
        self.remembered_orders = REMEMBERED_ORDERS
        self.id_aging = IdAging(self.participants)
        self.stall_timeout_ns = MAX_INT
        self.next_deadline: UtcNs = 0
        """A lower bound for the next deadline, such as an expiry. Snapshots omit it, which costs one needless check."""
        self.is_large = False
        """Whether the partition had at least LARGE_ORDERS live orders at the last clock tick.

        If so, new orders with equal attributes share one OrderAttributes object, to save memory (shared_values.py).
        That changes no output, so snapshots omit the flag.
        """
        self._creation_numbers: dict[str, int] = {}
        """The index of each symbol in `instruments`, as of the last `sort_for_reporting`."""
        self._share = create_sharer(partial(_share_symbol, self.instruments))

    @property
    def scheduled_phase(self) -> TradingPhase:
        """The phase that the schedule last selected. Without a schedule, it is continuous trading."""
        return TradingPhase.CONTINUOUS if self.schedule is None else self.schedule.period.phase

    def add_instrument(self, instrument: TradedInstrument) -> None:
        """Add an instrument. A relisted one keeps its place in the order of creation."""
        self.instruments[instrument.symbol] = instrument
        instrument.band.changed_symbols = self.changed_bands

    def set_rules(self, number: int) -> None:
        """Switch the market and its instruments to the rules that `number`, the value of a rules record, selects."""
        self.rules_number, self.rules = number, find_rules(number)
        for instrument in self.instruments.values():
            instrument.set_rules(self.rules)

    def find_last_trade(self, instrument: TradedInstrument) -> tuple[int, int | None]:
        """Return the cause and the exact price of an instrument's last trade that is not busted.

        The cause is 0 if the trade was in another partition. The price is None if there is no such trade.
        """
        reference, trade = instrument.reference, self.trades.find_last_price(instrument.symbol)
        if trade is not None and trade.cause >= reference.start:
            return trade.cause, trade.price * reference.find_tick(trade.cause, instrument.tick)
        moved = self.moved_prices.get(instrument.symbol)
        if moved is not None and moved.price is not None and moved.assets == instrument.assets:
            return 0, int(moved.price)
        return 0, None

    def restate_last_trade(self, instrument: TradedInstrument) -> None:
        """Find an instrument's last trade price again, after a bust, a correction, or a change of its listing."""
        instrument.restate_last_trade(*self.find_last_trade(instrument))

    def note_auction_ends(self) -> None:
        """Note that the end time of any running auction may have changed.

        `changed_bands` tracks the ends of auctions as well as bands, so `publish_bands` will publish any change.
        """
        self.changed_bands.update((it.symbol, None) for it in self.instruments.values() if it.auction is not None)

    def apply_reference_data(self, record: RefdataRecord | None, now: UtcNs) -> None:
        """Apply a `refdata` record that was sequenced at `now`.

        This method handles participants, accounts, the calendar, the rules and most limits. It ignores None and any
        other record, such as a listing.
        """
        match record:
            case ParticipantSet():
                self._set_participant(record.participant)
            case AccountSet():
                self.accounts.add(record.account.name, record.account.participant)
            case CalendarSet():
                self.day.set(record, now)
            case LimitSet() if record.name == RULES:
                self.set_rules(record.value)
                self._set_default_day_end(now)
            case LimitSet(name=reference_data.KEEPS_DAY_ORDERS):
                self.keeps_day_orders = True
                self._set_default_day_end(now)
            case LimitSet(name=reference_data.REMEMBERED_ORDERS):
                self.remembered_orders = record.value
            case LimitSet(name=reference_data.REMEMBERED_ORDER_DAYS):
                self.id_aging.set_limit(record.value)
            case LimitSet(name=reference_data.MAX_OPEN_ORDERS):
                self.max_open_orders = record.value
            case LimitSet(name=reference_data.RECORDS_PER_S):
                # Start all quotas afresh. A quota stores its usage as the time that it needs to refill, and that time
                # is wrong at the new rate.
                self.quotas = Quotas(record.value)
            case LimitSet(name=reference_data.STALL_TIMEOUT_MS):
                self.stall_timeout_ns = min(record.value * MILLISECOND_NS, MAX_INT)
            case LimitSet(name=reference_data.TICK_INTERVAL_MS) if record.value in TICK_INTERVALS_MS:
                self.connections.tick_interval_ms = record.value

    def _set_default_day_end(self, now: UtcNs) -> None:
        has_default_end = self.rules.day_orders_end_at_midnight and not self.keeps_day_orders
        if has_default_end and self.day.next_end is None:
            day_orders = (it for it in self.live_orders() if it.attributes.time_in_force not in OVERNIGHT)
            self.lasting_orders = {order.position: None for order in day_orders}
        self.day.set_default_end(has_default_end, now)

    def _set_participant(self, participant: Participant) -> None:
        name = participant.name
        if name not in self.participants:
            self.participants[name] = ClOrdIds()
        if participant.limits == ParticipantLimits():
            self.limits.pop(name, None)
        else:
            self.limits[name] = participant.limits
        if participant.self_trade_prevention is None or participant.self_trade_prevention == "off":
            self.self_trade_modes.pop(name, None)
        else:
            self.self_trade_modes[name] = SelfTradeMode[participant.self_trade_prevention.upper()]

    def find_source(self, stream: str) -> OrderSource | None:
        """Parse a stream name of the form `orders/<participant>/<session>`. Return None for any other form."""
        match stream.split("/"):
            case ["orders", participant, session] if participant and session:
                return OrderSource(participant, session, self.participants.get(participant))
        return None

    def find_kill_switch(self, source: OrderSource) -> KillSwitchSet | None:
        """Return the oldest active kill switch that covers a session."""
        switches = self.kill_switches.values()
        return next((each for each in switches if each.covers(source.participant, source.session)), None)

    def consume_cl_ord_id(self, source: OrderSource, cl_ord_id: str, reject: Reject | None) -> None:
        """Mark the ClOrdID of a mass cancel, or of a rejected request, as used.

        `reject` is None for an accepted mass cancel. Nothing is marked if the request was rejected as a duplicate, or
        if the gateway did not admit it.
        """
        if source.ids is not None and (reject is None or reject.consumes_cl_ord_id):
            source.ids.remember(cl_ord_id, NO_ORDER, None, self.remembered_orders)

    def is_parked(self, order: Order) -> bool:
        """Return whether a live order is a new one that waits for funds, and so has had no report yet.

        Return False for a triggered stop that waits for funds.
        """
        return order.level.side is self.instruments[order.attributes.symbol].waiting.parked

    def count_open_lots(self, instrument: TradedInstrument) -> None:
        """Start or stop the running count of an instrument's open lots, according to its current settings.

        The count is kept permanently only for the two checks that every order may need:
        - `max_position`.
        - The exemption from `min_notional` for an order that closes a position in a contract.

        Other checks need the count only occasionally, and start it with `find_open_lots`.
        """
        if instrument.max_position is None and (instrument.max_price is None or instrument.min_notional is None):
            self.open_lots.pop(instrument.symbol, None)
        else:
            self.find_open_lots(instrument)

    def find_open_lots(self, instrument: TradedInstrument) -> OpenLots:
        """Return the open lots of an instrument. If they are not being counted yet, start by reading all its orders."""
        if instrument.symbol not in self.open_lots:
            self.open_lots[instrument.symbol] = OpenLots(it for it in instrument.orders() if not self.is_parked(it))
        return self.open_lots[instrument.symbol]

    def recount(self, order: Order) -> None:
        """Update the sums in OpenLots after a live order's total quantity, queue or reservation has changed.

        For a change of its open quantity, use `LiveOrders.set_open_quantity`.
        """
        if (open_lots := self.open_lots.get(order.attributes.symbol)) is not None:
            open_lots.set(order, order.leaves)

    def explain_unfunded(self, order: Order) -> CancelReason:
        """Return the reason for canceling a market order that its budget does not cover.

        The reason is INSUFFICIENT_CREDIT if the ledger has reported that the account has no more free funds. That
        report must be from after the order arrived or was triggered. Otherwise the matcher knows only that this
        partition's budget is short, and the reason is INSUFFICIENT_CREDIT_IN_PARTITION.

        Without the rule `names_partition_shortfall`, the reason is always INSUFFICIENT_CREDIT.
        """
        stop = self.credit[order.participant].parked_stops.get(order.position)
        since = order.position if stop is None else stop.position
        is_refused = self.funds.find_budget(order.participant, order.attributes).refused_through >= since
        if is_refused or not self.rules.names_partition_shortfall:
            return CancelReason.INSUFFICIENT_CREDIT
        return CancelReason.INSUFFICIENT_CREDIT_IN_PARTITION

    def share_values(self, order: Order) -> None:
        """Save memory by replacing a live order's attributes with an equal object that other orders use too."""
        order.attributes = attributes = self._share(order.attributes)
        if order.price == attributes.price:
            order.price = attributes.price
        if order.leaves == attributes.quantity:
            order.leaves = attributes.quantity

    def track_expiry(self, order: Order) -> None:
        """Register the expiry, if any, of a live order that is new or was replaced."""
        options = order.attributes.options
        if options is not None and options.expire_time:
            self.expire_times.add(order, options.expire_time)
            self.add_deadline(options.expire_time)
        elif options is not None and options.expire_date:
            self.expire_dates.add(order, options.expire_date)

    def track_closing_time(self, instrument: TradedInstrument) -> None:
        """Register an instrument's closing time, or forget it if trading has ended."""
        closes_at = instrument.terms.closes_at
        if closes_at is None or instrument.has_ended or instrument.phase is TradingPhase.DELISTED:
            self.closing_times.pop(instrument.symbol, None)
        else:
            self.closing_times[instrument.symbol] = closes_at
            self.add_deadline(closes_at)

    def add_deadline(self, time: UtcNs) -> None:
        """Note a new expiry or time limit."""
        self.next_deadline = min(self.next_deadline, time)

    def find_next_deadline(self, now: UtcNs) -> UtcNs:
        """Return the time of the next expiry, day end, scheduled transition, auction end or closing time.

        The caller must already have applied everything that is due at `now`.
        """
        times = [self.day.find_end(now), self.day.next_end, self.expire_times.earliest, *self.closing_times.values()]
        if self.schedule is not None:
            times.append(self.schedule.period.end)
        if not self.is_in_safe_mode:
            times += (each.auction.end for each in self.instruments.values() if each.auction is not None)
        return min(time for time in times if time is not None)

    def pop_expired_orders(self, now: UtcNs) -> list[Order]:
        """Return the GTD orders that are due at `now`, by OrderID."""
        due = self.expire_times.pop_due(now)
        # Include the orders with a past ExpireDate, unless the end of the trading day is due. In that case
        # `LiveOrders.end_day` is about to expire them, together with the Day orders.
        if self.day.next_end is None or now < self.day.next_end:
            due |= self.pop_past_dates(now)
        return sorted(due.values(), key=_ORDER_ID)

    def pop_past_dates(self, now: UtcNs) -> dict[int, Order]:
        """Pop and return the GTD orders whose ExpireDate precedes the trading day at `now`, keyed by position."""
        return self.expire_dates.pop_due(self.day.find_date(now) - 1) if self.expire_dates else {}

    def live_orders(self) -> Iterator[Order]:
        """Yield all live orders, by instrument and then in the order of `TradedInstrument.orders`."""
        for instrument in self.instruments.values():
            yield from instrument.orders()

    def sort_for_reporting(self, orders: Iterable[Order]) -> list[Order]:
        """Sort live orders by instrument, then bids before asks, then best price first, then OrderID.

        Orders outside the book follow their instrument's asks, by OrderID. The last key is OrderID and not time
        priority, because finding an order's priority means walking all the orders at its price.
        """
        if len(self._creation_numbers) != len(self.instruments):
            self._creation_numbers = {symbol: number for number, symbol in enumerate(self.instruments)}
        by_level: defaultdict[BookLevel, list[Order]] = defaultdict(list)
        for order in orders:
            by_level[order.level].append(order)
        groups: defaultdict[tuple[int, ...], list[Order]] = defaultdict(list)
        for level, members in by_level.items():
            sign = level.side.sign
            rank = (2,) if isinstance(level.side, OrderQueue) else (-sign, -sign * level.price)
            groups[self._creation_numbers[level.next.attributes.symbol], *rank] += members
        return [order for key in sorted(groups) for order in sorted(groups[key], key=_ORDER_ID)]
