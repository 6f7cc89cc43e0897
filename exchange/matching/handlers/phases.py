"""Changes trading phases: by the schedule, by operator command, and at an auction's time limit (decision 95).

This module also expires orders and closes contracts, because all these deadlines must be applied in a fixed order.

In safe mode, orders expire and contracts close as usual. Scheduled transitions and the time limits of auctions wait, as
they do in an outage.
"""

from exchange.matching.auctions import (
    cancel_collected,
    is_crossed,
    is_price_outside_wide_band,
    prepare_uncross,
    uncross,
)
from exchange.matching.executor import Executor
from exchange.matching.handlers.stops import StopHandler
from exchange.matching.instrument import TradedInstrument
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import AppliedSchedule, Market
from exchange.matching.max_notional import count_excess
from exchange.matching.order_types import AT_THE_CLOSE, AT_THE_OPENING
from exchange.matching.tape_writer import TapeWriter
from exchange.matching.volatility import extend_auction
from exchange.records.trading.operator_commands import PhaseSet
from exchange.records.trading.phases import Schedule, TradingPhase
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import CancelReason
from exchange.reference.trading_calendar import find_period
from exchange.runtime.times import SECOND_NS, UtcNs

_SUSPENDED = (TradingPhase.HALTED, TradingPhase.DELISTED)


class PhaseHandler:
    """Applies the phase rules of docs/reference/rules.md."""

    def __init__(
        self, market: Market, tape: TapeWriter, live: LiveOrders, executor: Executor, stops: StopHandler
    ) -> None:
        self._market = market
        self._tape = tape
        self._live = live
        self._executor = executor
        self._stops = stops

    def on_schedule(self, schedule: Schedule | None) -> None:
        """Set or remove the schedule. A phase that the operator has set stays, unless the scheduled phase changes."""
        self.apply_deadlines()
        market = self._market
        previous = market.scheduled_phase
        market.schedule = None if schedule is None else AppliedSchedule(schedule, find_period(schedule, self._tape.now))
        market.note_auction_ends()
        if market.scheduled_phase is not previous:
            self._enter_scheduled_phase(self._list_active())

    def set_safe_mode(self, active: bool) -> None:
        """Enter or leave safe mode.

        On entering, overdue deadlines are not applied, so that an overdue auction does not uncross. On leaving, the
        scheduled transitions and auction time limits that fell due in safe mode are applied.
        """
        market = self._market
        if active:
            market.is_in_safe_mode = True
            return
        # Catch up with the schedule while safe mode is still on, so that its transitions are only noted as missed. Each
        # instrument then goes straight to the current phase, and skips any that have passed.
        self.apply_deadlines()
        market.is_in_safe_mode = False
        missed, market.missed_transitions = market.missed_transitions, {}
        self._enter_scheduled_phase([each for each in self._list_active() if each.symbol in missed])
        self.apply_deadlines()

    def set_back(self, step_ns: int) -> None:
        """Adjust to venue time being set back by `step_ns` nanoseconds. Auctions keep the time that they had left."""
        for instrument in self._market.instruments.values():
            if instrument.auction is not None and instrument.auction.end is not None:
                instrument.auction.end = max(self._tape.now, instrument.auction.end - step_ns)
            self.follow_terms(instrument)
        self._market.note_auction_ends()
        if self._market.schedule is not None:
            self.on_schedule(self._market.schedule.hours)

    def on_command(self, command: PhaseSet, named: TradedInstrument | None) -> None:
        """Apply or reject a command. `named` is the command's instrument, or None if it is for all instruments."""
        self.apply_deadlines()
        phase = command.phase
        instruments = [
            each
            for each in (self._list_active() if named is None else [named])
            if each.phase is not phase
            or command.duration_s
            or _find_time_limit(each) is not None
            or each.symbol in self._market.missed_transitions
        ]
        if not instruments:
            subject = "every instrument that is not halted" if named is None else named.symbol
            self._tape.write_command_rejected(RejectReason.NOTHING_TO_DO, f"{subject} is in this phase already")
        end = self._tape.now + command.duration_s * SECOND_NS if command.duration_s else None
        self._change_on_command(instruments, phase, end)

    def halt(self, instrument: TradedInstrument, was_pending: bool) -> None:
        """Halt a listed instrument, after applying the deadlines that are due.

        `was_pending` means that the operator gave the halt during an outage. The deadlines are then not applied first,
        because an auction whose time ran out in the outage would uncross before the halt.
        """
        if not was_pending:
            self.apply_deadlines()
        self._change(instrument, TradingPhase.HALTED)

    def resume(self, instrument: TradedInstrument) -> None:
        """Take a halted instrument to the scheduled phase."""
        self.apply_deadlines()
        self._change_on_command([instrument], self._market.scheduled_phase)

    def follow_terms(self, instrument: TradedInstrument) -> None:
        """End trading in a contract whose closing time has passed, or whose result has been announced.

        An auction in progress gets no uncross, because its trades would be later than the closing time (decision 95).
        If trading had ended and the terms allow it again, the contract is halted until the operator resumes it.
        """
        has_ended = instrument.phase is not TradingPhase.DELISTED and instrument.terms.forbids_trading(self._tape.now)
        was_changed, instrument.has_ended = has_ended != instrument.has_ended, has_ended
        self._market.track_closing_time(instrument)
        if was_changed and instrument.phase is not TradingPhase.DELISTED:
            for order in list(instrument.orders()):
                self._live.cancel(order, CancelReason.CONTRACT_CLOSED)
            instrument.enter_phase(TradingPhase.CLOSED if has_ended else TradingPhase.HALTED)
            self._tape.write_phase(instrument)

    def apply_deadlines(self) -> None:
        """Apply everything that is due at the current record. Call this before anything that can trade.

        Orders expire and contracts close before phases change. An uncross thus fills no order after its expiry, or
        after its contract's closing time.
        """
        market, now = self._market, self._tape.now
        self._live.expire_good_till_date(now)
        if market.closing_times and min(market.closing_times.values()) <= now:
            for symbol in sorted(symbol for symbol, time in market.closing_times.items() if time <= now):
                self.follow_terms(market.instruments[symbol])
        if market.day.roll_over(now):
            self._live.end_day()
        self._apply_due_changes(now)
        market.next_deadline = market.find_next_deadline(now)

    def _apply_due_changes(self, now: UtcNs) -> None:
        """Apply the scheduled transition if one is due. Then end the auctions whose time limit has passed.

        In safe mode, the transition is only noted as missed, and no auction ends.
        """
        market = self._market
        if market.schedule is not None and market.schedule.period.end <= now:
            schedule = market.schedule.hours
            market.schedule = AppliedSchedule(schedule, find_period(schedule, now))
            self._enter_scheduled_phase(self._list_active())
        if market.is_in_safe_mode:
            return
        for instrument in market.instruments.values():
            if (end := _find_time_limit(instrument)) is not None and end <= now:
                self._change(instrument, _find_next_phase(instrument))

    def _change_on_command(
        self, instruments: list[TradedInstrument], phase: TradingPhase, end: UtcNs | None = None
    ) -> None:
        """Change the phase of the instruments. In safe mode, reject the whole command if any uncross would trade."""
        if self._market.is_in_safe_mode:
            for instrument in instruments:
                if _needs_uncross(instrument, phase) and is_crossed(instrument):
                    detail = f"the uncross of {instrument.symbol} would trade; leave safe mode first"
                    self._tape.write_command_rejected(RejectReason.SAFE_MODE, detail)
                    return
        for instrument in instruments:
            self._market.missed_transitions.pop(instrument.symbol, None)
            self._change(instrument, phase, end)

    def _change(self, instrument: TradedInstrument, phase: TradingPhase, end: UtcNs | None = None) -> None:
        """Move an instrument to a phase, and uncross its book first if that phase requires it.

        If the auction price is outside the wide band, the auction may be extended instead. `end` is the time limit of a
        new auction.
        """
        price = None
        if instrument.phase is TradingPhase.HALTED:
            instrument.band.widen(self._tape.cause)
        if _needs_uncross(instrument, phase):
            outcome = prepare_uncross(self._market, instrument, self._live)
            must_extend = instrument.volatility_auction_s and is_price_outside_wide_band(instrument)
            if must_extend and extend_auction(self._market, instrument, phase, self._tape):
                self._stops.run(instrument)  # triggered stops that waited through a halt now join the auction
                return
            uncross(self._market, instrument, outcome, self._live, self._executor)
            price = None if outcome is None else outcome.price
        elif phase.is_auction:
            is_closing = phase is TradingPhase.CLOSING_AUCTION
            cancel_collected(instrument, AT_THE_OPENING if is_closing else AT_THE_CLOSE, self._live)
        instrument.enter_phase(phase, end)
        self._tape.write_phase(instrument)
        if price is not None:
            instrument.follow_uncross(price, self._tape.cause)
        waiting = instrument.waiting
        if phase is TradingPhase.CLOSING_AUCTION:
            while (order := waiting.at_the_close.first()) is not None:
                if self._live.cap(order, count_excess(self._market, order)):
                    self._executor.join_closing_auction(instrument, order)
        if phase is TradingPhase.CONTINUOUS:
            # Stop-limit orders that were triggered in the auction skipped the band check. Cancel those that still rest
            # at extreme prices.
            self._stops.cancel_through_wide_band(instrument)
        if instrument.must_run_stops:
            if price is not None:
                waiting.trigger(price)
            self._stops.run(instrument)
            if phase is TradingPhase.CONTINUOUS:
                # The stops that waited through a halt have just executed, also without a band check. So check again.
                self._stops.cancel_through_wide_band(instrument)

    def _enter_scheduled_phase(self, instruments: list[TradedInstrument]) -> None:
        phase = self._market.scheduled_phase
        self._market.note_auction_ends()
        for instrument in instruments:
            if self._market.is_in_safe_mode:
                self._market.missed_transitions[instrument.symbol] = None
            elif instrument.phase is not phase:
                self._change(instrument, phase)
            elif instrument.auction is not None:
                instrument.auction.end = instrument.auction.next_phase = None

    def _list_active(self) -> list[TradedInstrument]:
        return [it for it in self._market.instruments.values() if it.phase not in _SUSPENDED and not it.has_ended]


def _needs_uncross(instrument: TradedInstrument, phase: TradingPhase) -> bool:
    return phase is TradingPhase.CONTINUOUS or (phase is TradingPhase.CLOSED and instrument.phase.is_auction)


def _find_next_phase(instrument: TradedInstrument) -> TradingPhase:
    """Return the phase that follows an auction at its time limit."""
    if instrument.auction is not None and instrument.auction.next_phase is not None:
        return instrument.auction.next_phase
    return TradingPhase.CLOSED if instrument.phase is TradingPhase.CLOSING_AUCTION else TradingPhase.CONTINUOUS


def _find_time_limit(instrument: TradedInstrument) -> UtcNs | None:
    return None if instrument.auction is None else instrument.auction.end
