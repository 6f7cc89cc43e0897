"""The reference matcher's continuous trading: order types, self-trade prevention, icebergs and stops."""

from itertools import takewhile
from typing import Any

from msgspec import structs

from exchange.records.trading.order_entry import SelfTradeMode
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.trade_tape import CancelReason, OrderReduced, OrderTriggered
from tests.exchange.matching.oracle_books import (
    AT_THE_CLOSE,
    AUCTIONS,
    BUY,
    FILL_OR_KILL,
    IMMEDIATE_OR_CANCEL,
    LIMIT,
    MARKET,
    SECOND,
    STOP,
    STOP_LIMIT,
    UNSOLICITED,
    Place,
    SlowInstrument,
    SlowOrder,
    book_of,
    is_through,
    last_price_of,
    sign,
)
from tests.exchange.matching.oracle_credit import SlowCredit

FILL_OR_KILL_LEVELS = 1_000
FILL_OR_KILL_ORDERS = 10_000
MAX_REFILLS = 100
MAX_STOPS_PER_RECORD = 1_000
ANY_PRICE = range(1, 2**63)
"""The band that is held for an order that has found no reference price."""


class SlowTrading(SlowCredit):
    """Adds matching to the books."""

    def __init__(self) -> None:
        super().__init__()
        self.is_in_safe_mode = False
        self.stops_executed = 0
        """The number of stops that the current input has executed."""
        self.refills = 0
        """The number of refills that the current input has caused."""
        self.bars: dict[tuple[str, str], int] = {}
        """By symbol and participant, the trading day on which it may start no volatility auction."""

    def trade_date(self) -> int:
        """Return the current trading day as the number YYYYMMDD."""
        raise NotImplementedError

    def place_order(self, order: SlowOrder) -> list[Any]:
        """Process an accepted order, or one that a replace has cost its priority."""
        instrument = self.instruments[order.symbol]
        self.estimate_again([order])
        if order.order_type in (STOP, STOP_LIMIT):
            self.move(order, Place.AWAITING_TRIGGER)
            return [self.end_entry(order)]
        if order.time_in_force == AT_THE_CLOSE and instrument.phase != TradingPhase.CLOSING_AUCTION:
            self.move(order, Place.AWAITING_CLOSE)
            return [self.end_entry(order)]
        if instrument.phase != TradingPhase.CONTINUOUS:
            return self.join_auction(order)
        return self.execute(order)

    def join_auction(self, order: SlowOrder) -> list[Any]:
        tape = self.prevent_in_auction(order, order.limit)
        return tape + (self.rest(order) if order.leaves else [])

    def prevent_in_auction(self, order: SlowOrder, limit: int | None) -> list[Any]:
        """Apply self-trade prevention to each order of its group that an order for an auction crosses."""
        others = [
            it for it in self.live(order.symbol, Place.BOOK, Place.AUCTION_QUEUE) if book_of(it) != book_of(order)
        ]
        crossed = [it for it in others if it.limit is None or order.accepts_price(it.limit, limit)]
        crossed.sort(key=lambda it: (it.limit is not None, sign(it.side) * (it.limit or 0), it.position))
        tape: list[Any] = []
        for maker in crossed if self.prevention_of(order) else ():
            if order.leaves and self.is_own(order, maker):
                self.reached[f"prevention in an auction, after {order.place.name}"] += 1
                if order.place == Place.AWAITING_CLOSE:
                    self.estimate_again([order])
                order.place = Place.INCOMING
                tape += self.prevent(order, maker)
        return tape

    def rest(self, order: SlowOrder, traded: int = 0) -> list[Any]:
        """Put an order at the back of its queue. `traded` is the quantity that it has just traded on entry."""
        if order.limit is None:
            self.move(order, Place.AUCTION_QUEUE)
            return [self.end_entry(order)]
        self.move(order, Place.BOOK)
        if peak := order.terms.max_floor:
            order.peak = peak - traded % peak
        return [self.end_entry(order)]

    def execute(self, order: SlowOrder) -> list[Any]:
        """Cancel the orders through the band that are in an incoming order's way, and then trade it."""
        instrument, bound, canceled = self.instruments[order.symbol], self.price_bound(order), []
        if instrument.options.volatility_auction_s and instrument.phase == TradingPhase.CONTINUOUS:
            instrument.held_band = instrument.band or ANY_PRICE
            makers = takewhile(lambda maker: self.gives_way(maker, order), self.reachable(order, bound, None))
            canceled = [self.mark_canceled(maker, UNSOLICITED, CancelReason.THROUGH_BAND) for maker in makers]
        return canceled + self.trade(order, bound)

    def gives_way(self, maker: SlowOrder, taker: SlowOrder) -> bool:
        """Return whether a resting order is canceled when `taker` reaches it."""
        if not self.is_through_band(maker):
            return False
        if taker.terms.post_only:
            return True
        if self.prevention_of(taker) and self.is_own(taker, maker):
            return False
        end = self.now + self.instruments[taker.symbol].options.volatility_auction_s * SECOND
        is_immediate = taker.time_in_force in (IMMEDIATE_OR_CANCEL, FILL_OR_KILL) or taker.terms.min_qty > 0
        return is_immediate or self.expires_in_auction(taker, end) or self.is_barred(taker) or self.is_barred(maker)

    def trade(self, order: SlowOrder, bound: int | None) -> list[Any]:
        """Match an incoming order, and rest or cancel its remainder."""
        instrument = self.instruments[order.symbol]
        band = instrument.band if instrument.options.volatility_auction_s else None
        order.place, order.entry_bound, filled_before = Place.INCOMING, bound, order.cum_qty
        is_fill_or_kill = order.time_in_force == FILL_OR_KILL
        minimum = order.leaves if is_fill_or_kill else min(order.terms.min_qty, order.leaves)
        in_auction = instrument.phase != TradingPhase.CONTINUOUS
        if minimum and (in_auction or not self.can_trade(order, bound, band, minimum)):
            reason = CancelReason.FILL_OR_KILL if is_fill_or_kill else CancelReason.MIN_QTY_NOT_MET
            return [self.mark_canceled(order, UNSOLICITED, reason)]
        can_join = not minimum and order.time_in_force != IMMEDIATE_OR_CANCEL
        if in_auction and not can_join:
            return [self.mark_canceled(order, UNSOLICITED, CancelReason.IMMEDIATE_REMAINDER)]
        tape = self.prevent_in_auction(order, bound) if in_auction else self.match(order, bound, band)
        if order.leaves and can_join and not in_auction and self.reachable(order, bound, None):
            tape += self.interrupt(order, bound)
        if order.leaves == 0:
            if order.terminal_status is None:
                self.use(order.participant, order.cl_ord_id, order.position)
            return tape
        if order.order_type == MARKET and instrument.phase != TradingPhase.CONTINUOUS:
            order.book_price = bound
            self.estimate_again([order])
            self.reached["market order joins" if bound is None else "bounded order joins"] += 1
        elif order.order_type == MARKET:
            self.reached["price bound"] += bool(self.opposite(order))
            return [*tape, self.mark_canceled(order, UNSOLICITED, CancelReason.MARKET_REMAINDER)]
        if order.time_in_force == IMMEDIATE_OR_CANCEL:
            return [*tape, self.mark_canceled(order, UNSOLICITED, CancelReason.IMMEDIATE_REMAINDER)]
        return tape + self.rest(order, order.cum_qty - filled_before)

    def can_trade(self, order: SlowOrder, bound: int | None, band: range | None, minimum: int) -> bool:
        """Return whether an order passes the check for FOK or MinQty."""
        if self.is_limited_by_funds(order) and self.is_collateralized(order):
            prices = [maker.price for maker in self.reachable(order, bound, band)]
            if not (covered := [price for price in prices if self.count_affordable(order, price) >= minimum]):
                return False
            bound = covered[-1]
        elif self.is_limited_by_funds(order) and self.prevention_of(order):
            bound = min(bound or 2**63, self.count_affordable(order, 1) // minimum)
        elif self.is_limited_by_funds(order):
            cost = self.sweep_cost(order, self.reachable(order, bound, band), minimum)
            if cost > self.unused(order.participant, self.spent_asset(order)):
                return False
        return self.count_tradable(order, bound, band) >= minimum

    def expires_in_auction(self, order: SlowOrder, end: int) -> bool:
        """Return whether an order would expire in an auction with a time limit of `end`."""
        raise NotImplementedError

    def interrupt(self, order: SlowOrder, bound: int | None) -> list[Any]:
        """Start a volatility auction for an order that the band has stopped, or cancel the order."""
        instrument, makers = self.instruments[order.symbol], self.reachable(order, bound, None)
        duration_s = instrument.options.volatility_auction_s
        if self.is_barred(order) or self.expires_in_auction(order, self.now + duration_s * SECOND):
            return [self.mark_canceled(order, UNSOLICITED, CancelReason.AUCTION_NOT_STARTED)]
        price, lots = (bound, order.leaves) if bound or self.is_collateralized(order) else (makers[0].price, 1)
        if self.is_limited_by_funds(order) and self.count_affordable(order, price) < lots:
            return [self.mark_canceled(order, UNSOLICITED, self.explain_unfunded(order))]
        tape = self.prevent_in_auction(order, bound)
        if order.leaves:
            self.reached["cascade starts an auction"] += order.terms.stop_price > 0 and makers[
                0
            ].price in instrument.band_of(1)
            cause, met = (makers[0], order) if self.is_through_band(makers[0]) else (order, makers[0])
            tape.append(self.publish_phase(instrument, TradingPhase.VOLATILITY_AUCTION, duration_s))
            instrument.starter, cause.was_replaced = (cause, met, self.trade_date()), False
        return tape

    def is_barred(self, order: SlowOrder) -> bool:
        return self.bars.get((order.symbol, order.participant)) == self.trade_date()

    def is_through_band(self, order: SlowOrder) -> bool:
        band = self.instruments[order.symbol].band
        return bool(band and order.price) and is_through(band, order.side, order.price)

    def reachable(self, order: SlowOrder, bound: int | None, band: range | None) -> list[SlowOrder]:
        """Return the opposite orders up to the first whose price the order may not trade at."""
        makers = []
        for maker in self.opposite(order):
            if not order.accepts_price(maker.price, bound) or (band is not None and maker.price not in band):
                break
            makers.append(maker)
        return makers

    def count_tradable(self, order: SlowOrder, bound: int | None, band: range | None) -> int:
        """Return the quantity that counts for FOK and MinQty."""
        makers = self.reachable(order, bound, band)
        prices = list(dict.fromkeys(maker.price for maker in makers))
        self.reached["level bound"] += len(prices) > FILL_OR_KILL_LEVELS
        makers = [maker for maker in makers if maker.price in prices[:FILL_OR_KILL_LEVELS]]
        mode = self.prevention_of(order)
        if mode is None:
            return sum(maker.leaves for maker in makers)
        own = [maker for maker in makers if self.is_own(order, maker)]
        self.reached["minimum with prevention"] += bool(own)
        self.reached["order bound"] += len(makers) > FILL_OR_KILL_ORDERS
        obstacles = makers[FILL_OR_KILL_ORDERS:] + ([] if mode == SelfTradeMode.CANCEL_OLDEST else own)
        end = min(map(makers.index, obstacles), default=len(makers))
        last_price = makers[end].price if obstacles else None
        ahead = [maker for maker in makers[:end] if maker not in own]
        return sum(maker.displayed if maker.price == last_price else maker.leaves for maker in ahead)

    def match(self, taker: SlowOrder, bound: int | None, band: range | None) -> list[Any]:
        tape: list[Any] = []
        while taker.leaves and (makers := self.reachable(taker, bound, None)):
            maker = makers[0]
            if self.prevention_of(taker) and self.is_own(taker, maker):
                tape += self.prevent(taker, maker)
                continue
            if band is not None and maker.price not in band:
                break
            lots = min(taker.leaves, maker.displayed if self.refills < MAX_REFILLS else maker.leaves)
            if self.is_limited_by_funds(taker) and not (lots := min(lots, self.count_affordable(taker, maker.price))):
                self.reached["funds used up" if taker.side == BUY else "a seller's funds used up"] += 1
                return [*tape, self.mark_canceled(taker, UNSOLICITED, self.explain_unfunded(taker))]
            self.reached["refill bound"] += lots > maker.displayed
            trade = self.fill(maker, taker, maker.price, lots)
            self.trigger_stops(self.instruments[maker.symbol], maker.price)
            maker.peak -= lots
            if maker.leaves == 0:
                self.use(maker.participant, maker.cl_ord_id, maker.position)
            elif maker.terms.max_floor and maker.peak <= 0:
                self.refills += 1
                self.reached["refill"] += 1
                self.rest(maker)
            tape.append(structs.replace(trade, maker_display=maker.display, ends_event=not taker.leaves))
        return tape

    def prevent(self, taker: SlowOrder, maker: SlowOrder) -> list[Any]:
        mode, lots = self.prevention_of(taker), min(taker.leaves, maker.leaves)
        self.reached[mode.name] += 1
        affected = {SelfTradeMode.CANCEL_NEWEST: [taker], SelfTradeMode.CANCEL_OLDEST: [maker]}
        tape: list[Any] = []
        for order in affected.get(mode, [maker, taker]):
            if mode != SelfTradeMode.DECREMENT or order.leaves == lots:
                tape.append(self.mark_canceled(order, UNSOLICITED, CancelReason.SELF_TRADE))
                continue
            order.quantity -= lots
            tape.append(OrderReduced(*self.report(order), display=order.display))
        return tape

    def trigger_stops(self, instrument: SlowInstrument, price: int) -> None:
        stops = [
            order
            for order in self.live(instrument.symbol, Place.AWAITING_TRIGGER)
            if has_reached(price, order.side, order.terms.stop_price)
        ]
        stops.sort(key=lambda order: (order.side != BUY, -sign(order.side) * order.terms.stop_price, order.priority))
        for order in stops:
            self.move(order, Place.TRIGGERED)

    def execute_stops(self, instrument: SlowInstrument) -> list[Any]:
        tape: list[Any] = []
        is_open = instrument.phase in (TradingPhase.CONTINUOUS, *AUCTIONS) and not self.is_in_safe_mode
        while is_open and (queued := self.live(instrument.symbol, Place.TRIGGERED)):
            if self.stops_executed >= MAX_STOPS_PER_RECORD:
                self.reached["stop bound"] += 1
                break
            order = min(queued, key=lambda order: order.priority)
            if self.must_park_stop(order, self.position):
                self.stops_executed += 1
                self.move(order, Place.PARKED_STOP)
                order.parked_since = self.position, self.now
            else:
                tape += self.execute_stop(instrument, order)
        if not self.live(instrument.symbol, Place.TRIGGERED, Place.PARKED_STOP):
            instrument.held_band = None
        elif instrument.held_band not in (None, instrument.band_of(1)):
            is_parked = bool(self.live(instrument.symbol, Place.PARKED_STOP))
            self.reached["band waits for funds" if is_parked else "band waits for a tick"] += 1
        return tape

    def execute_stop(self, instrument: SlowInstrument, order: SlowOrder) -> list[Any]:
        has_minimum = order.time_in_force == FILL_OR_KILL or order.terms.min_qty
        self.stops_executed += 20 if has_minimum and self.prevention_of(order) else 1
        tape = self.cap(order)
        if not order.leaves:
            return tape
        order.order_type = MARKET if order.order_type == STOP else LIMIT
        order.place = Place.INCOMING
        tape.append(OrderTriggered(*self.report(order)))
        follows_gap = instrument.is_band_wide and last_price_of(instrument.reference_trades) is not None
        is_checked = instrument.phase == TradingPhase.CONTINUOUS and not follows_gap
        if order.price is not None and is_checked and instrument.rejects_price(order.side, order.price):
            return [*tape, self.mark_canceled(order, UNSOLICITED, CancelReason.STOP_OUTSIDE_BAND)]
        return tape + self.execute(order)

    def release_stops(self, participant: str, max_wait: int) -> list[Any]:
        """Execute a participant's parked stops, until one stays parked."""
        tape: list[Any] = []
        while stops := self.parked_stops_of(participant):
            order, instrument = stops[0], self.instruments[stops[0].symbol]
            position, time = order.parked_since
            is_open = instrument.phase == TradingPhase.CONTINUOUS and not self.is_in_safe_mode
            if not is_open or self.stops_executed >= MAX_STOPS_PER_RECORD:
                self.move(order, Place.TRIGGERED)
            elif 0 <= self.now - time < max_wait and self.must_park_stop(order, position):
                break
            else:
                self.reached["released stop"] += 1
                tape += self.execute_stop(instrument, order)
            order.parked_since = None
            tape += self.execute_stops(instrument)
        return tape


def has_reached(price: int, side: int, stop_price: int) -> bool:
    return price >= stop_price if side == BUY else price <= stop_price
