"""Handles the steps with which a sandbox answers requests and changes orders (decision 132)."""

from msgspec import structs

from exchange.matching.cl_ord_ids import AmendedTotals, ResolvedOrder, resolve_order
from exchange.matching.executor import Executor
from exchange.matching.handlers.mass_requests import MassRequestHandler
from exchange.matching.handlers.operator_commands import AmendmentHandler
from exchange.matching.handlers.orders import OrderHandler
from exchange.matching.instrument import find_lot_quantity
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market, OrderSource
from exchange.matching.order_book import Order
from exchange.matching.order_types import IMMEDIATE_OR_CANCEL, LIMIT
from exchange.matching.order_validation import explain_end
from exchange.matching.tape_writer import TapeWriter
from exchange.records.trading.order_entry import (
    BOOK_SIDES,
    CancelOrder,
    ChangeRequest,
    MassCancel,
    MassStatusRequest,
    MemberRequest,
    NewOrder,
    OrderAttributes,
    OrdStatus,
    PossDupRequest,
    ReplaceOrder,
    Side,
    StatusRequest,
    unwrap,
)
from exchange.records.trading.reject_reasons import Reject, RejectReason
from exchange.records.trading.scripts import (
    COUNTERPARTY,
    LATEST_ORDER,
    AmendFill,
    FillOrder,
    OrderStep,
    ReleaseRequest,
    RestateOrder,
    SendMessage,
)
from exchange.records.trading.trade_tape import CancelReason, pack_notional


class ScriptHandler:
    """Applies a sandbox's steps, using the same handlers and executor as ordinary requests."""

    def __init__(
        self,
        market: Market,
        tape: TapeWriter,
        live: LiveOrders,
        executor: Executor,
        orders: OrderHandler,
        mass_requests: MassRequestHandler,
        amendments: AmendmentHandler,
    ) -> None:
        self._market = market
        self._tape = tape
        self._live = live
        self._executor = executor
        self._orders = orders
        self._mass_requests = mass_requests
        self._amendments = amendments

    def on_step(self, step: OrderStep) -> None:
        """Apply a step, or write a CommandRejected."""
        ids = self._market.participants.get(step.participant)
        position = self._tape.cause if step.order_position is None else step.order_position
        if position == LATEST_ORDER:
            position = self._market.latest_released
        target = None if self._is_parked(step.participant, position) else resolve_order(ids, "", position)
        if target is not None:
            target.order.set_overrides(step.overrides, step.status)
        if isinstance(step, ReleaseRequest):
            self._release(OrderSource(step.participant, step.session, ids), step)
        elif isinstance(step, AmendFill):
            self._amendments.on_command(step.amendment, step.status)
        elif isinstance(step, SendMessage) and step.order_position is None:
            self._tape.write_scripted_message(step)
        elif reject := self._try_change(step, target):
            self._tape.write_command_rejected(reject.reason, reject.detail)
        order = None if ids is None else ids.live_positions.get(position)
        if order is not None and not self._is_parked(step.participant, position):
            order.set_overrides(b"", step.status)

    def _is_parked(self, participant: str, position: int) -> bool:
        """Return whether an order waits for funds. It has not been accepted, so a script cannot change it."""
        return participant in self._market.credit and position in self._market.credit[participant].parked

    def _release(self, source: OrderSource, step: ReleaseRequest) -> None:
        request = unwrap(step.request)
        if step.is_rejected and isinstance(request, NewOrder | ChangeRequest):
            self._orders.reject(source, request, Reject(RejectReason.SCRIPTED, step.overrides.decode("latin-1")))
            return
        if isinstance(request, NewOrder) and self._market.rules.scripts_know_latest_order:
            self._market.latest_released = self._tape.cause
        self._execute(source, step.request)

    def _execute(self, source: OrderSource, request: MemberRequest) -> None:
        match request:
            case NewOrder():
                self._orders.on_new_order(source, request, delay_ns=0)
            case CancelOrder():
                self._orders.on_cancel(source, request)
            case ReplaceOrder():
                self._orders.on_replace(source, request, delay_ns=0)
            case StatusRequest():
                self._orders.on_status(source, request)
            case PossDupRequest():
                self._orders.on_poss_dup(source, request, delay_ns=0)
            case MassCancel():
                self._mass_requests.on_cancel(source, request)
            case MassStatusRequest():
                self._mass_requests.on_status(source, request)
            case _:
                self._orders.on_invalid(source, request)

    def _try_change(self, step: OrderStep, target: ResolvedOrder | None) -> Reject | None:
        if target is None:
            return Reject(RejectReason.UNKNOWN_ORDER)
        if target.terminal_status is not None and not (isinstance(step, FillOrder) and step.is_late):
            return Reject(RejectReason.ORDER_ENDED)
        if isinstance(step, FillOrder):
            return self._try_fill(step, target)
        if isinstance(step, RestateOrder):
            return self._try_restate(step, target.order)
        if isinstance(step, SendMessage):
            self._live.cancel(target.order, CancelReason.TAKEN_OVER, ends_event=True)
            self._tape.write_scripted_message(step)
        else:
            self._end(target.order, step.status or OrdStatus.CANCELED)
        return None

    def _try_fill(self, step: FillOrder, target: ResolvedOrder) -> Reject | None:
        order = target.order
        if COUNTERPARTY not in self._market.participants:
            return Reject(RejectReason.UNKNOWN_PARTICIPANT, COUNTERPARTY)
        if (instrument := self._market.instruments[order.attributes.symbol]).has_ended:
            return Reject(RejectReason.CONTRACT_CLOSED, explain_end(instrument))
        if step.quantity > order.leaves:
            return Reject(RejectReason.QUANTITY_TOO_LARGE, "the fill exceeds the unfilled quantity")
        side = Side.SELL if BOOK_SIDES[order.attributes.side] == Side.BUY else Side.BUY
        terms = OrderAttributes(
            None, order.attributes.symbol, side, LIMIT, IMMEDIATE_OR_CANCEL, step.quantity, step.price
        )
        other = Order(COUNTERPARTY, COUNTERPARTY, b"", self._tape.cause, f"FILL-{self._tape.cause}", terms)
        other.leaves, other.notional = 0, step.price * step.quantity
        # Readers of the tape move the band with every trade, but a scripted fill does not move it. Publish the band
        # again to correct them.
        self._market.instruments[terms.symbol].band.republish()
        if target.terminal_status is None:
            self._executor.trade_with(order, other)
            return None
        assert target.terminal_units is not None
        order.leaves -= step.quantity
        order.notional += other.notional
        self._tape.write_late_trade(order, other, target.terminal_units)
        quantity = step.quantity * find_lot_quantity(target.terminal_units)
        self._market.positions.add(terms.symbol, order.participant, order.attributes.side, quantity, self._tape.cause)
        self._market.positions.add(terms.symbol, COUNTERPARTY, side, quantity, self._tape.cause)
        self._amend_totals(order, target.terminal_status)
        return None

    def _try_restate(self, step: RestateOrder, order: Order) -> Reject | None:
        if step.quantity is not None or step.price is not None:
            attributes = order.attributes
            quantity = step.quantity or attributes.quantity
            if not order.is_scripted or (step.price and attributes.price is None):
                return Reject(RejectReason.UNSUPPORTED_TERM, "the order is in the book, or has no price to change")
            if quantity <= order.cum_qty:
                return Reject(RejectReason.QUANTITY_MALFORMED, "the new quantity must exceed the filled quantity")
            self._live.revise(
                order, structs.replace(attributes, quantity=quantity, price=step.price or attributes.price)
            )
        self._tape.write_restated(order)
        return None

    def _end(self, order: Order, status: OrdStatus) -> None:
        if status is OrdStatus.EXPIRED:
            self._live.expire([order])
            return
        self._live.cancel(order, CancelReason.SCRIPTED, ends_event=True)
        if status is not OrdStatus.CANCELED:
            self._amend_totals(order, status)

    def _amend_totals(self, order: Order, status: OrdStatus) -> None:
        """Store a terminal order's current totals and `status`, so that status requests report them."""
        totals = AmendedTotals(order.cum_qty, pack_notional(order.notional), status)
        self._market.participants[order.participant].amend_terminal_order(order.position, totals)
