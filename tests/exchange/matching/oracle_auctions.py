"""The reference matcher's trading phases, schedule and auctions. It tries every candidate price against every order."""

from datetime import date, timedelta
from typing import Any

from msgspec import structs

from exchange.records.trading.operator_commands import PhaseSet
from exchange.records.trading.phases import Schedule, TradingPhase
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import AuctionIndicated, CancelReason
from tests.exchange.matching.oracle_books import (
    AT_THE_CLOSE,
    AT_THE_OPENING,
    AUCTIONS,
    BUY,
    MARKET,
    NO_INDICATION,
    SECOND,
    SELL,
    UNSOLICITED,
    Place,
    SlowInstrument,
    SlowOrder,
    book_of,
    first_time_at,
    is_through,
)
from tests.exchange.matching.oracle_trading import SlowTrading

CLOSED, CONTINUOUS, HALTED = TradingPhase.CLOSED, TradingPhase.CONTINUOUS, TradingPhase.HALTED
CLOSING_AUCTION = TradingPhase.CLOSING_AUCTION


class SlowAuctions(SlowTrading):
    """Adds phases and auctions to continuous trading."""

    def __init__(self) -> None:
        super().__init__()
        self.schedule: Schedule | None = None
        self.scheduled_phase = CONTINUOUS
        self.scheduled_until = 0
        """The time up to which transitions have been applied."""
        self.behind_schedule: set[str] = set()
        """The symbols that have missed a transition in safe mode."""

    # The schedule

    def list_transitions(self) -> list[tuple[int, TradingPhase]]:
        """Return the scheduled transitions of the weeks around the current time."""
        schedule, today = self.schedule, self.now // (86_400 * SECOND)
        if schedule is None:
            return []
        times = schedule.opening_auction, schedule.continuous, schedule.closing_auction, schedule.close
        phases = TradingPhase.OPENING_AUCTION, CONTINUOUS, CLOSING_AUCTION, CLOSED
        days = {number: date(1970, 1, 1) + timedelta(number) for number in range(today - 9, today + 9)}
        return [
            (first_time_at(schedule.zone, number * 86_400 + time), phase)
            for number, day in days.items()
            if day.weekday() in schedule.weekdays and int(f"{day:%Y%m%d}") not in schedule.holidays
            for time, phase in zip(times, phases, strict=True)
            if time is not None
        ]

    def set_schedule(self, schedule: Schedule | None) -> list[Any]:
        self.schedule, self.scheduled_until = schedule, self.now
        passed = [phase for time, phase in self.list_transitions() if time <= self.now]
        phase = [CLOSED, *passed][-1] if schedule else CONTINUOUS
        return [] if phase == self.scheduled_phase else self.apply_transition(phase)

    def due_transition(self) -> tuple[int, TradingPhase] | None:
        due = [each for each in self.list_transitions() if self.scheduled_until < each[0] <= self.now]
        return due[-1] if due else None

    def apply_transition(self, phase: TradingPhase) -> list[Any]:
        self.scheduled_phase, self.scheduled_until = phase, self.now
        active = {name for name, it in self.instruments.items() if not (it.halted or it.delisted or it.has_ended)}
        self.behind_schedule |= active
        return [] if self.is_in_safe_mode else self.catch_up()

    def catch_up(self) -> list[Any]:
        tape, phase = [], self.scheduled_phase
        for instrument in [it for name, it in self.instruments.items() if name in self.behind_schedule]:
            if instrument.phase == phase:
                instrument.ends_at = None
            elif not instrument.halted and not instrument.delisted and not instrument.has_ended:
                tape += self.change_phase(instrument, phase)
        self.behind_schedule.clear()
        return tape

    def timed_out(self) -> list[SlowInstrument]:
        return [each for each in self.instruments.values() if each.ends_at is not None and each.ends_at <= self.now]

    def advance_phases(self) -> list[Any]:
        if transition := self.due_transition():
            return self.apply_transition(transition[1])
        tape = []
        for instrument in [] if self.is_in_safe_mode else self.timed_out():
            phase = CLOSED if instrument.phase == CLOSING_AUCTION else CONTINUOUS
            tape += self.change_phase(instrument, phase if instrument.due_phase is None else instrument.due_phase)
        return tape

    # Changes of phase

    def set_phase(self, command: PhaseSet) -> list[Any]:
        if command.symbol is None:
            instruments = [each for each in self.instruments.values() if not each.halted and not each.delisted]
            instruments = [each for each in instruments if not each.has_ended]
        elif command.symbol not in self.instruments:
            return [self.reject_command(RejectReason.UNKNOWN_SYMBOL, command.symbol)]
        elif self.instruments[command.symbol].delisted:
            return [self.reject_command(RejectReason.INSTRUMENT_DELISTED, command.symbol)]
        else:
            instruments = [self.instruments[command.symbol]]
        changed = [
            it
            for it in instruments
            if it.phase != command.phase
            or command.duration_s
            or it.ends_at is not None
            or it.symbol in self.behind_schedule
        ]
        return self.obey(changed, command.phase, command.duration_s) or [
            self.reject_command(RejectReason.NOTHING_TO_DO)
        ]

    def obey(self, instruments: list[SlowInstrument], phase: TradingPhase, duration_s: int = 0) -> list[Any]:
        """Change phases on the operator's command, unless that would trade in safe mode."""
        uncrossed = [it for it in instruments if phase == CONTINUOUS or (phase == CLOSED and it.phase in AUCTIONS)]
        if self.is_in_safe_mode and any(self.indicate(it)[0] for it in uncrossed):
            return [self.reject_command(RejectReason.SAFE_MODE)]
        self.behind_schedule -= {it.symbol for it in instruments}
        return [record for it in instruments for record in self.change_phase(it, phase, duration_s)]

    def change_phase(self, instrument: SlowInstrument, phase: TradingPhase, duration_s: int = 0) -> list[Any]:
        tape: list[Any] = []
        price = None
        if instrument.halted:
            instrument.band_trades, instrument.changed_at = [], self.position
        if phase == CONTINUOUS or (phase == CLOSED and instrument.phase in AUCTIONS):
            while (price := self.indicate(instrument)[0]) and (
                canceled := self.cancel_too_large(instrument, price)
                or self.cancel_unfunded(self.list_market_buys(instrument), price)
            ):
                tape += canceled
            if extension := self.extend(instrument, phase):
                return tape + extension
            tape += self.uncross(instrument)
            tape += self.cancel_remainders(instrument, (AT_THE_OPENING, AT_THE_CLOSE), MARKET)
        elif phase in AUCTIONS:
            tape += self.cancel_remainders(instrument, (AT_THE_OPENING if phase == CLOSING_AUCTION else AT_THE_CLOSE,))
        tape.append(self.publish_phase(instrument, phase, duration_s))
        if phase == CLOSING_AUCTION:
            for order in sorted(self.live(instrument.symbol, Place.AWAITING_CLOSE), key=lambda order: order.priority):
                tape += self.cap(order)
                tape += self.join_auction(order) if order.leaves else []
        if price is not None:
            self.trigger_stops(instrument, price)
        tape += self.cancel_stops_outside_band(instrument) + self.execute_stops(instrument)
        return tape + self.cancel_stops_outside_band(instrument)

    def cancel_stops_outside_band(self, instrument: SlowInstrument) -> list[Any]:
        """Cancel the stop-limit orders that rest through the wide band when continuous trading begins."""
        band = instrument.wide_band
        if instrument.phase != CONTINUOUS or instrument.options.volatility_auction_s or band is None:
            return []
        resting = self.queue(instrument.symbol, BUY) + self.queue(instrument.symbol, SELL)
        stops = [it for it in resting if it.terms.stop_price and is_through(band, it.side, it.limit)]
        self.reached["resting stop outside the band"] += len(stops)
        return self.cancel_each(stops, CancelReason.STOP_OUTSIDE_BAND)

    def last_auction_end(self, instrument: SlowInstrument) -> float:
        """Return the time by which an extension must end."""
        raise NotImplementedError

    def extend(self, instrument: SlowInstrument, due_phase: TradingPhase) -> list[Any]:
        """Extend an auction whose orders would set an extreme price. Return nothing if it is to be uncrossed."""
        duration_s, band = instrument.options.volatility_auction_s, instrument.wide_band
        price = self.indicate(instrument, moves_price=False)[0]
        if not (duration_s and band and price) or price in band:
            return []
        if instrument.due_phase is not None:
            self.reached["extension ends" if instrument in self.timed_out() else "extension cut short"] += 1
            return []
        end = min(self.now + duration_s * SECOND, self.last_auction_end(instrument))
        if end <= self.now:
            self.reached["no time for an extension"] += 1
            return []
        self.reached["shortened extension"] += end < self.now + duration_s * SECOND
        self.reached["extended auction" if instrument.phase in AUCTIONS else "auction instead of a resumption"] += 1
        self.reached["extended close"] += due_phase == CLOSED
        phase = instrument.phase if instrument.phase in AUCTIONS else TradingPhase.VOLATILITY_AUCTION
        starter, published = instrument.starter, self.publish_phase(instrument, phase)
        instrument.starter, instrument.ends_at, instrument.due_phase = starter, end, due_phase
        return [published, *self.execute_stops(instrument)]

    def cancel_remainders(
        self, instrument: SlowInstrument, times_in_force: tuple[int, ...], order_type: int | None = None
    ) -> list[Any]:
        symbol = instrument.symbol
        return [
            self.mark_canceled(order, UNSOLICITED, CancelReason.AUCTION_REMAINDER)
            for order in self.queue(symbol, BUY) + self.queue(symbol, SELL) + self.live(symbol, Place.AUCTION_QUEUE)
            if order.time_in_force in times_in_force or order.order_type == order_type
        ]

    # The auction

    def ranked(self, symbol: str, side: int) -> list[SlowOrder]:
        market = [order for order in self.live(symbol, Place.AUCTION_QUEUE) if book_of(order) == (symbol, side)]
        return sorted(market, key=lambda order: order.priority) + self.queue(symbol, side)

    def list_market_buys(self, instrument: SlowInstrument) -> list[SlowOrder]:
        return [order for order in self.ranked(instrument.symbol, BUY) if order.limit is None]

    def indicate(self, instrument: SlowInstrument, moves_price: bool = True) -> tuple[int | None, int, int]:
        """Return the auction price, the volume, and the demand less the supply."""
        buys, sells = self.ranked(instrument.symbol, BUY), self.ranked(instrument.symbol, SELL)

        def at(price: int) -> tuple[int, int, int]:
            demand, supply = (sum(o.leaves for o in side if o.accepts_price(price)) for side in (buys, sells))
            return price, min(demand, supply), demand - supply

        reference = instrument.reference_price
        limits = {order.limit for order in buys + sells} - {None}
        candidates = [at(price) for price in sorted(limits or {reference} - {None})]
        most = max((volume for _, volume, _ in candidates), default=0)
        if most == 0:
            return NO_INDICATION
        least = min(abs(surplus) for _, volume, surplus in candidates if volume == most)
        kept = [(price, surplus) for price, volume, surplus in candidates if (volume, abs(surplus)) == (most, least)]
        buyers_left = [price for price, surplus in kept if surplus > 0]
        sellers_left = [price for price, surplus in kept if surplus < 0]
        if buyers_left and not sellers_left:
            price = max(buyers_left)
        elif sellers_left and not buyers_left:
            price = min(sellers_left)
        else:
            low, high = (max(buyers_left), min(sellers_left)) if least else (kept[0][0], kept[-1][0])
            price = (low + high) // 2 if reference is None else sorted((low, reference, high))[1]
        if moves_price and instrument.wide_band and price not in instrument.wide_band:
            as_good = [each for each in (price, reference, *limits) if at(each)[1] == most]
            moved = min(as_good, key=lambda each: abs(each - reference))
            self.reached["auction price is moved"] += moved != price
            return at(moved)
        return at(price)

    def cancel_too_large(self, instrument: SlowInstrument, price: int) -> list[Any]:
        too_large = self.list_too_large(self.list_market_buys(instrument), price)
        return [self.mark_canceled(order, UNSOLICITED, CancelReason.NOTIONAL_TOO_LARGE) for order in too_large]

    def uncross(self, instrument: SlowInstrument) -> list[Any]:
        price, volume, _ = self.indicate(instrument)
        tape: list[Any] = []
        traded: list[SlowOrder] = []
        while volume:
            buy, sell = (self.ranked(instrument.symbol, side)[0] for side in (BUY, SELL))
            lots = min(buy.leaves, sell.leaves)
            trade = self.fill(buy, sell, price, lots, is_auction=True)
            for order in (buy, sell):
                order.peak = order.terms.max_floor
                if order.leaves == 0:
                    self.use(order.participant, order.cl_ord_id, order.position)
            tape.append(structs.replace(trade, maker_display=buy.display, taker_display=sell.display))
            traded += buy, sell
            volume -= lots
        if any(buy.participant != sell.participant for buy, sell in zip(traded[::2], traded[1::2], strict=True)):
            self.bars = {bar: day for bar, day in self.bars.items() if bar[0] != instrument.symbol}
            return tape
        if instrument.starter is not None:
            order, met, day = instrument.starter
            if met.participant == order.participant or not order.leaves or order.was_replaced:
                self.bars[instrument.symbol, order.participant] = day
        return tape

    def publish_indications(self) -> list[Any]:
        tape = []
        for instrument in self.instruments.values():
            if instrument.phase in AUCTIONS and instrument.indication != self.indicate(instrument):
                price, volume, surplus = instrument.indication = self.indicate(instrument)
                side = None if surplus == 0 else BUY if surplus > 0 else SELL
                tape.append(AuctionIndicated(*self.head(), instrument.symbol, price, volume, abs(surplus), side))
        return tape
