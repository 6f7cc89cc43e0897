"""Handles the commands of the `operator` stream."""

from ordinal.exchange.matching.executor import Executor
from ordinal.exchange.matching.handlers.phases import PhaseHandler
from ordinal.exchange.matching.market import Market
from ordinal.exchange.matching.tape_writer import TapeWriter
from ordinal.exchange.records.platform.epochs import RecordsLost
from ordinal.exchange.records.trading.cancel_reasons import CancelReason
from ordinal.exchange.records.trading.operator_commands import (
    CancelOnBehalf,
    InstrumentHalted,
    InstrumentResumed,
    KillSwitchSet,
    OperatorCommand,
    PhaseSet,
)
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.exchange.records.trading.trade_tape import TradingPhase


class OperatorHandler:
    """Applies operator commands and writes each outcome to the tape."""

    def __init__(self, market: Market, tape: TapeWriter, executor: Executor, phases: PhaseHandler) -> None:
        self._market = market
        self._tape = tape
        self._executor = executor
        self._phases = phases

    def on_command(self, command: OperatorCommand) -> None:
        """Apply or reject a command. A command for the gateways has no output."""
        match command:
            case InstrumentHalted() | InstrumentResumed() | PhaseSet():
                self._change_phase(command)
            case CancelOnBehalf():
                self._cancel(command.order_position)
            case KillSwitchSet():
                self._set_kill_switch(command)
            case RecordsLost():
                self._close_after_loss()

    def _close_after_loss(self) -> None:
        """Halt every instrument and cancel every order, because the lost records may have filled or canceled it."""
        self._market.connections.lost_at = self._tape.now
        for instrument in self._market.instruments.values():
            if instrument.phase not in (TradingPhase.HALTED, TradingPhase.DELISTED):
                instrument.enter_phase(TradingPhase.HALTED)
                self._tape.write_phase(instrument)
        for order in list(self._market.live_orders()):
            self._executor.cancel(order, CancelReason.DATA_LOST, ends_event=True)

    def _change_phase(self, command: InstrumentHalted | InstrumentResumed | PhaseSet) -> None:
        symbol = command.symbol
        if symbol is None:
            assert isinstance(command, PhaseSet)
            self._phases.on_command(command, None)
        elif (instrument := self._market.instruments.get(symbol)) is None:
            self._tape.write_command_rejected(RejectReason.UNKNOWN_SYMBOL, symbol)
        elif instrument.phase is TradingPhase.DELISTED:
            self._tape.write_command_rejected(RejectReason.INSTRUMENT_DELISTED, symbol)
        elif isinstance(command, PhaseSet):
            self._phases.on_command(command, instrument)
        elif isinstance(command, InstrumentHalted):
            if instrument.phase is TradingPhase.HALTED:
                self._tape.write_command_rejected(RejectReason.NOTHING_TO_DO, f"{symbol} is halted already")
            else:
                self._phases.halt(instrument)
        elif instrument.phase is TradingPhase.HALTED:
            self._phases.resume(instrument)
        else:
            self._tape.write_command_rejected(RejectReason.NOTHING_TO_DO, f"{symbol} is not halted")

    def _set_kill_switch(self, command: KillSwitchSet) -> None:
        switches = self._market.kill_switches
        if (command.target in switches) == command.active:
            state = "is active already" if command.active else "is not active"
            detail = f"the kill switch of {command.target} {state}"
            self._tape.write_command_rejected(RejectReason.NOTHING_TO_DO, detail)
        elif command.active:
            switches[command.target] = command
            orders = self._market.sort_for_reporting(
                order
                for ids in self._market.participants.values()
                for order in ids.live_positions.values()
                if command.covers(order.participant, order.session)
            )
            for order in orders:
                self._executor.cancel(order, CancelReason.KILL_SWITCH)
            self._tape.write_kill_switch(command, len(orders))
        else:
            del switches[command.target]
            self._tape.write_kill_switch(command, 0)

    def _cancel(self, order_position: int) -> None:
        reason = RejectReason.UNKNOWN_ORDER
        for ids in self._market.participants.values():
            order = ids.live_positions.get(order_position)
            if order is not None:
                self._executor.cancel(order, CancelReason.OPERATOR, ends_event=True)
                return
            if ids.find_terminal_record(order_position) is not None:
                reason = RejectReason.ORDER_ENDED
        self._tape.write_command_rejected(reason, str(order_position))
