"""Enters the operator's IOC order for an overdrawn participant (docs/internals/credit.md, close-outs).

Only the ledger knows whether a participant is overdrawn, and what it holds. The operator service reads the balances
from the ledger before it sends the command. The matcher checks that they are still valid: they were read recently, the
account is blocked in this partition, and the participant has not traded since.

The order then trades like a member's order, so the phase, the band and the venue's kill switch apply to it. Controls on
the member itself do not apply: its own kill switch, its limits and its empty budgets.
"""

from fractions import Fraction

from exchange.matching.executor import Executor
from exchange.matching.handlers.credit import CreditHandler
from exchange.matching.handlers.stops import StopHandler
from exchange.matching.instrument import TradedInstrument
from exchange.matching.market import Market
from exchange.matching.order_book import Order
from exchange.matching.order_types import IMMEDIATE_OR_CANCEL, LIMIT
from exchange.matching.order_validation import (
    build_reject,
    check_max_price,
    validate_against_market,
    validate_order_attributes,
)
from exchange.matching.tape_writer import TapeWriter
from exchange.records.amounts import round_up, to_exact
from exchange.records.codec import MAX_INT, decimal_text
from exchange.records.trading.ids import format_order_id
from exchange.records.trading.operator_commands import CloseOut, KillScope
from exchange.records.trading.order_entry import NewOrder, OrderAttributes, Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import Reject, RejectReason

_REPEAT = "repeat the command"


class CloseOutHandler:
    """Executes a CloseOut, or writes a CommandRejected. The participant gets reports only if the order is accepted."""

    def __init__(
        self,
        partition: str,
        market: Market,
        tape: TapeWriter,
        executor: Executor,
        stops: StopHandler,
        credit: CreditHandler,
    ) -> None:
        self._partition = partition
        self._market = market
        self._tape = tape
        self._executor = executor
        self._stops = stops
        self._credit = credit

    def on_command(self, command: CloseOut) -> None:
        """Apply or reject a command."""
        if reject := self._check_venue() or self._check_reading(command) or self._try_order(command):
            self._tape.write_command_rejected(reject.reason, reject.detail)

    def _check_venue(self) -> Reject | None:
        if any(switch.scope is KillScope.VENUE for switch in self._market.kill_switches.values()):
            return Reject(RejectReason.KILL_SWITCH, "the venue's kill switch is active")
        if self._market.is_in_safe_mode:
            return Reject(RejectReason.SAFE_MODE, "nothing trades in safe mode")
        return None

    def _check_reading(self, command: CloseOut) -> Reject | None:
        """Return a reject if the balances that the operator service read from the ledger may be out of date.

        Also return a reject if the participant is not credit-checked, or if its budgets are suspended.
        """
        market, name = self._market, command.participant
        credit = market.credit.get(name)
        if credit is None:
            return Reject(RejectReason.CREDIT_CHECK_REQUIRED, f"{name} is not credit-checked")
        if credit.is_suspended:
            return Reject(RejectReason.CREDIT_UNAVAILABLE, f"the budgets of {name} are suspended; reset them first")
        if self._tape.now - command.read_at > market.stall_timeout_ns:
            return Reject(RejectReason.LATE_ORDER, f"the balances were read too long ago; {_REPEAT}")
        if market.trades.has_changed(name, since=command.read_end):
            return Reject(RejectReason.STALE_ORDER, f"{name} may have traded since its balances were read; {_REPEAT}")
        orders = market.participants[name].live_positions.values()
        if credit.granted_since_block or not all(map(market.is_parked, orders)):
            problem = f"{name} is no longer overdrawn, or the risk decoder has yet to deliver its block"
            return Reject(RejectReason.STALE_ORDER, f"{problem}; {_REPEAT}")
        return None

    def _try_order(self, command: CloseOut) -> Reject | None:
        instrument = self._market.instruments.get(command.symbol)
        if instrument is None or instrument.phase is TradingPhase.DELISTED:
            return Reject(RejectReason.UNKNOWN_SYMBOL, f"{self._partition} does not list {command.symbol}")
        attributes = _convert(command, instrument)
        if isinstance(attributes, Reject):
            return attributes
        reject = (
            _check_order(attributes, instrument)
            or self._check_position(command.participant, attributes, instrument)
            or self._check_cost(command, attributes, instrument)
        )
        if reject is None:
            self._execute(command, attributes, instrument)
        return reject

    def _check_position(self, name: str, attributes: OrderAttributes, instrument: TradedInstrument) -> Reject | None:
        """Return a reject if an order in a collateralized contract is larger than the position that it should close.

        The excess would open a new position without collateral. In other instruments, only the ledger knows what the
        participant holds, so the matcher cannot make this check.
        """
        if instrument.max_price is None:
            return None
        position = self._market.positions.net[instrument.symbol].get(name, 0)
        if attributes.quantity * instrument.lot_quantity <= (-position if attributes.side is Side.BUY else position):
            return None
        return Reject(RejectReason.POSITION_LIMIT, f"the order exceeds the position of {name} in {self._partition}")

    def _check_cost(
        self, command: CloseOut, attributes: OrderAttributes, instrument: TradedInstrument
    ) -> Reject | None:
        """Return a reject if a buy could cost more cash than is available. A sale's proceeds always cover its fee."""
        if attributes.side is not Side.BUY:
            return None
        funds, name, price = self._market.funds, command.participant, attributes.price or 0
        if instrument.max_price is None:
            cost = funds.find_cost(name, attributes, price, attributes.quantity)
        else:  # the buy releases collateral, so only the cost beyond that needs cash
            cost = funds.collateral.find_claim(name, attributes, price, attributes.quantity).at_max
        if cost <= Fraction(command.cash) * to_exact(1, 0):
            return None
        scale, asset = instrument.quote_scale, instrument.quote_asset
        required = decimal_text(round_up(cost, to_exact(1, scale)), scale).decode()
        problem = f"it could add to the debt: required {required} {asset}, available {command.cash} {asset}"
        return Reject(RejectReason.INSUFFICIENT_CREDIT, f"{problem}; lower the price or the quantity")

    def _execute(self, command: CloseOut, attributes: OrderAttributes, instrument: TradedInstrument) -> None:
        name, position = command.participant, self._tape.cause
        cl_ord_id = f"CLOSE-OUT-{format_order_id(self._partition, position)}"
        # Make the ClOrdID unique. The member could have used it on purpose, to have the close-out fail as a duplicate.
        while self._market.participants[name].is_used(cl_ord_id):
            cl_ord_id += "+"
        order = Order(name, command.session, b"", position, cl_ord_id, attributes)
        with self._credit.bypass_budget(name, attributes):
            self._tape.write_accepted(order, NewOrder(0, 0, b"", cl_ord_id, attributes, instrument.units))
            self._executor.execute(order)
        if instrument.must_run_stops:
            self._stops.run(instrument)


def _convert(command: CloseOut, instrument: TradedInstrument) -> OrderAttributes | Reject:
    """Return the order in ticks and lots."""
    tick, tick_decimals, lot, lot_decimals = instrument.units
    price = Fraction(command.price) * Fraction(10**tick_decimals, tick)
    lots = Fraction(command.quantity) * Fraction(10**lot_decimals, lot)
    if price % 1 or not 0 < price <= MAX_INT:
        allowed = f"a positive multiple of the tick size {decimal_text(tick, tick_decimals).decode()}"
        return Reject(RejectReason.PRICE_OFF_TICK, f"price {command.price}; allowed: {allowed}")
    if lots % 1 or not 0 < lots <= MAX_INT:
        allowed = f"a positive multiple of the lot size {decimal_text(lot, lot_decimals).decode()}"
        return Reject(RejectReason.QUANTITY_OFF_LOT, f"quantity {command.quantity}; allowed: {allowed}")
    return OrderAttributes(
        command.account, command.symbol, command.side, LIMIT, IMMEDIATE_OR_CANCEL, int(lots), int(price)
    )


def _check_order(attributes: OrderAttributes, instrument: TradedInstrument) -> Reject | None:
    price, lots = attributes.price, attributes.quantity
    if instrument.max_price is not None and (reject := check_max_price(attributes, instrument)):
        return reject
    reason = validate_order_attributes(LIMIT, IMMEDIATE_OR_CANCEL, price, lots, instrument)
    if (reason := reason or validate_against_market(attributes, instrument)) is None:
        return None
    detail = build_reject(reason, instrument, lots, price).detail
    return Reject(reason, detail or f"{instrument.symbol} is not in continuous trading")
