"""Handles the operator's commands: phases, halts, cancels, kill switches, busts and corrections."""

from fractions import Fraction

from msgspec import structs

from exchange.matching.cl_ord_ids import AmendedTotals, ResolvedOrder, resolve_last_report, resolve_order
from exchange.matching.fees import amend_carried
from exchange.matching.handlers.credit import CreditHandler
from exchange.matching.handlers.phases import PhaseHandler
from exchange.matching.instrument import TradedInstrument, find_lot_quantity
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market
from exchange.matching.order_validation import explain_end
from exchange.matching.tape_writer import TapeWriter
from exchange.records.codec import MAX_INT, decimal_text
from exchange.records.platform.epochs import RecordsLost
from exchange.records.trading.entities import Units
from exchange.records.trading.fees import compute_fee
from exchange.records.trading.ids import format_trade_id
from exchange.records.trading.operator_commands import (
    AmendTrade,
    CancelOnBehalf,
    InstrumentHalted,
    InstrumentResumed,
    KillScope,
    KillSwitchSet,
    OperatorCommand,
    PhaseSet,
)
from exchange.records.trading.order_entry import OrdStatus
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import Reject, RejectReason
from exchange.records.trading.trade_tape import CancelReason, Trade, TradeAmended, TradeHalf, pack_notional


class OperatorHandler:
    """Applies operator commands and writes each outcome to the tape."""

    def __init__(self, market: Market, tape: TapeWriter, live: LiveOrders, phases: PhaseHandler) -> None:
        self._market = market
        self._tape = tape
        self._live = live
        self._phases = phases

    def on_command(self, command: OperatorCommand, was_pending: bool) -> None:
        """Apply or reject a command. A command for the gateways has no output."""
        match command:
            case InstrumentHalted() | InstrumentResumed() | PhaseSet():
                self._change_phase(command, was_pending)
            case CancelOnBehalf():
                self._cancel(command.order_position)
            case KillSwitchSet():
                self._set_kill_switch(command)
            case RecordsLost():
                self._close_after_loss()

    def _close_after_loss(self) -> None:
        """Halt every instrument and cancel every order after a data loss.

        An order that looks live may have been filled or canceled in the lost records.
        """
        self._market.connections.lost_at = self._tape.now
        for instrument in self._market.instruments.values():
            if instrument.phase not in (TradingPhase.HALTED, TradingPhase.DELISTED):
                instrument.enter_phase(TradingPhase.HALTED)
                self._tape.write_phase(instrument)
        for order in list(self._market.live_orders()):
            self._live.cancel(order, CancelReason.DATA_LOST, ends_event=True)

    def _change_phase(self, command: InstrumentHalted | InstrumentResumed | PhaseSet, was_pending: bool) -> None:
        symbol = command.symbol
        if symbol is None:
            assert isinstance(command, PhaseSet)
            self._phases.on_command(command, None)
        elif (instrument := self._market.instruments.get(symbol)) is None:
            self._tape.write_command_rejected(RejectReason.UNKNOWN_SYMBOL, symbol)
        elif instrument.phase is TradingPhase.DELISTED:
            self._tape.write_command_rejected(RejectReason.INSTRUMENT_DELISTED, symbol)
        elif instrument.terms.forbids_trading(self._tape.now) and _allows_trading(command):
            remedy = "" if instrument.terms.announced_price else "; to reopen it, first postpone or remove closes_at"
            self._tape.write_command_rejected(RejectReason.CONTRACT_CLOSED, explain_end(instrument) + remedy)
        elif isinstance(command, PhaseSet):
            self._phases.on_command(command, instrument)
        elif isinstance(command, InstrumentHalted):
            if instrument.phase is TradingPhase.HALTED:
                self._tape.write_command_rejected(RejectReason.NOTHING_TO_DO, f"{symbol} is halted already")
            else:
                self._phases.halt(instrument, was_pending)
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
                for name, ids in self._market.participants.items()
                if command.scope is not KillScope.PARTICIPANT or name == command.name
                for order in ids.live_positions.values()
                if command.covers(order.participant, order.session)
            )
            for order in orders:
                self._live.cancel(order, CancelReason.KILL_SWITCH)
            self._tape.write_kill_switch(command, len(orders))
        else:
            del switches[command.target]
            self._tape.write_kill_switch(command, 0)

    def _cancel(self, order_position: int) -> None:
        reason = RejectReason.UNKNOWN_ORDER
        for ids in self._market.participants.values():
            order = ids.live_positions.get(order_position)
            if order is not None:
                self._live.cancel(order, CancelReason.OPERATOR, ends_event=True)
                return
            if ids.find_terminal_record(order_position) is not None:
                reason = RejectReason.ORDER_ENDED
        self._tape.write_command_rejected(reason, str(order_position))


def _allows_trading(command: InstrumentHalted | InstrumentResumed | PhaseSet) -> bool:
    if isinstance(command, PhaseSet):
        return command.phase is not TradingPhase.CLOSED
    return isinstance(command, InstrumentResumed)


class AmendmentHandler:
    """Applies busts and corrections. They change the totals of both orders, the positions and the last trade price.

    Books, budgets and stops do not change. In a collateralized contract, the reservations are recomputed for the new
    positions. Only a sandbox's scripted order gets the busted quantity back, as in the order state matrices of FIX 4.4.
    """

    def __init__(
        self, partition: str, market: Market, tape: TapeWriter, live: LiveOrders, credit: CreditHandler
    ) -> None:
        self._live = live
        self._credit = credit
        self._partition = partition
        self._market = market
        self._tape = tape

    def on_command(self, command: AmendTrade, scripted_status: OrdStatus | None = None) -> None:
        """Apply a bust or correction, and write a TradeAmended or a CommandRejected.

        If the busted quantity is returned to a sandbox's scripted order, that order gets the status `scripted_status`.
        """
        if reject := self._try_amend(command, scripted_status):
            self._tape.write_command_rejected(reject.reason, reject.detail)

    def _try_amend(self, command: AmendTrade, scripted_status: OrdStatus | None) -> Reject | None:
        history, key = self._market.trades, (command.trade_cause, command.trade_number)
        trade_id = format_trade_id(self._partition, command.trade_cause, command.trade_number)
        if history.is_too_old(key):
            return Reject(RejectReason.TRADE_TOO_OLD, f"{trade_id} precedes the window of remembered_trades")
        found = history.find(key)
        if found is None:
            return Reject(RejectReason.UNKNOWN_TRADE, f"no trade has the ID {trade_id}")
        trade, amendment = found
        latest = amendment or trade
        if not latest.quantity:
            return Reject(RejectReason.TRADE_BUSTED, f"{trade_id} is busted already")
        terms = _convert_terms(command, trade.units, latest.price, latest.quantity)
        if isinstance(terms, Reject):
            return terms
        if command.price is not None and (
            reject := _check_price(command.price, self._market.instruments[trade.symbol])
        ):
            return reject
        if terms == (latest.price, latest.quantity):
            return Reject(RejectReason.NOTHING_TO_DO, f"{trade_id} has this price and quantity already")
        price, quantity = terms
        self._amend(trade, latest, price, quantity, scripted_status)
        return None

    def _amend(
        self, trade: Trade, latest: Trade | TradeAmended, price: int, quantity: int, scripted_status: OrdStatus | None
    ) -> None:
        removed, notional_change = latest.quantity - quantity, price * quantity - latest.price * latest.quantity
        maker, maker_status = self._amend_order(trade.maker, removed, notional_change, scripted_status)
        taker, taker_status = self._amend_order(trade.taker, removed, notional_change, scripted_status)
        amended = TradeAmended(
            cause=self._tape.cause,
            ordinal=0,
            transact_time=self._tape.now,
            trade_cause=trade.cause,
            trade_number=trade.number,
            trade_time=trade.transact_time,
            ref_cause=latest.cause,
            ref_ordinal=latest.ordinal,
            is_auction=trade.is_auction,
            units=trade.units,
            old_price=latest.price,
            old_quantity=latest.quantity,
            price=price,
            quantity=quantity,
            maker=_add_fee(maker, latest.maker, price, quantity, trade.units),
            taker=_add_fee(taker, latest.taker, price, quantity, trade.units),
            maker_status=maker_status,
            taker_status=taker_status,
        )
        amend_carried(self._market, amended, (latest.maker, latest.taker))
        self._market.trades.add_amendment(amended)
        self._tape.write_trade_amended(amended)
        change = -removed * find_lot_quantity(trade.units)
        for half in (trade.maker, trade.taker):
            self._market.positions.add(trade.symbol, half.participant, half.attributes.side, change, trade.cause)
        # Recompute the reservations only after both positions have changed. In a self-trade the two changes cancel out,
        # and recomputing between them could request funds that are not needed.
        for half in (trade.maker, trade.taker):
            self._credit.follow_position(half.participant, trade.symbol)
        self._market.restate_last_trade(self._market.instruments[trade.symbol])

    def _amend_order(
        self, half: TradeHalf, removed: int, notional_change: int, scripted_status: OrdStatus | None
    ) -> tuple[TradeHalf, OrdStatus]:
        """Take `removed` lots from an order's fills. Return the order's new state."""
        ids, position = self._market.participants[half.participant], half.order_position
        target = resolve_order(ids, "", position) or self._resolve_forgotten(position)
        order, status = target.order, target.terminal_status
        cum_qty = order.cum_qty - removed
        order.notional += notional_change
        notional = pack_notional(order.notional)
        if removed and order.is_scripted and self._can_reopen(target):
            order.set_overrides(b"", scripted_status)
            self._live.revise(order, order.attributes, removed)
            leaves, status = order.leaves, ResolvedOrder(order).ord_status
        elif status is None:
            order.attributes = structs.replace(order.attributes, quantity=order.attributes.quantity - removed)
            self._market.recount(order)
            leaves, status = order.leaves, target.ord_status
        else:
            leaves, status = 0, OrdStatus.CANCELED if removed and status is OrdStatus.FILLED else status
            ids.amend_terminal_order(position, AmendedTotals(cum_qty, notional, status))
        state = TradeHalf(
            participant=order.participant,
            session=order.session,
            route=order.route,
            order_position=position,
            cl_ord_id=order.cl_ord_id,
            attributes=order.attributes,
            cum_qty=cum_qty,
            leaves_qty=leaves,
            notional=notional,
        )
        return state, status

    def _can_reopen(self, target: ResolvedOrder) -> bool:
        """Return whether a scripted order can take back busted lots.

        A live order can. So can a filled order that is still remembered, if its instrument still trades with the same
        units.
        """
        order, instrument = target.order, self._market.instruments[target.order.attributes.symbol]
        return target.terminal_status is None or (
            target.terminal_status is OrdStatus.FILLED
            and self._market.participants[order.participant].position_of(order.cl_ord_id) == order.position
            and target.terminal_units == instrument.units
            and instrument.phase is not TradingPhase.DELISTED
            and not instrument.has_ended
        )

    def _resolve_forgotten(self, order_position: int) -> ResolvedOrder:
        return resolve_last_report(self._market.trades.find_last_report(order_position), order_position)


def _add_fee(half: TradeHalf, latest: TradeHalf, price: int, lots: int, units: Units) -> TradeHalf:
    """Return one side of a bust or correction with its fee filled in.

    A correction has a new fee, at the rate of the original fill. A bust has the old fee, for the ledger to reverse.
    """
    if (fee := latest.fee) is None or not lots:
        return structs.replace(half, fee=fee)
    return structs.replace(half, fee=compute_fee(fee.rate, price, lots, units, fee.asset, fee.decimals))


def _check_price(price: str, instrument: TradedInstrument) -> Reject | None:
    """Return a reject if a correction's price is above the contract's `max_price`.

    The prices are compared as decimals and not in ticks, because the tick size may have changed since the trade.
    """
    tick, decimals, _, _ = instrument.units
    if instrument.max_price is None or Fraction(price) * 10**decimals <= instrument.max_price * tick:
        return None
    highest = decimal_text(instrument.max_price * tick, decimals).decode()
    return Reject(RejectReason.PRICE_ABOVE_MAXIMUM, f"price {price} is not allowed; allowed: up to max_price {highest}")


def _convert_terms(command: AmendTrade, units: Units, old_price: int, old_quantity: int) -> tuple[int, int] | Reject:
    """Return the corrected price in ticks and quantity in lots, or a reject if the command's values are invalid."""
    tick, tick_decimals, lot, lot_decimals = units
    price = old_price if command.price is None else Fraction(command.price) * Fraction(10**tick_decimals, tick)
    quantity = (
        old_quantity if command.quantity is None else Fraction(command.quantity) * Fraction(10**lot_decimals, lot)
    )
    if price % 1:
        return Reject(RejectReason.PRICE_OFF_TICK, f"price {command.price} is not a multiple of the trade's tick size")
    if command.price is not None and not (quantity and 0 < price <= MAX_INT):
        return Reject(RejectReason.PRICE_MALFORMED, f"price {command.price} is not allowed")
    if quantity % 1:
        detail = f"quantity {command.quantity} is not a multiple of the trade's lot size"
        return Reject(RejectReason.QUANTITY_OFF_LOT, detail)
    if quantity > old_quantity:
        detail = f"quantity {command.quantity} exceeds the trade's; a correction can only lower it"
        return Reject(RejectReason.QUANTITY_TOO_LARGE, detail)
    return int(price), int(quantity)
