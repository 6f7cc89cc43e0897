"""The requests and orders of a sandbox's clients, as they follow from its symbol partition. Sans-I/O."""

from dataclasses import dataclass, field

from ordinal.exchange.matching.order_types import OVERNIGHT
from ordinal.exchange.partitioners.user_partitioner import split_tape_record
from ordinal.exchange.records.trading.entities import Units
from ordinal.exchange.records.trading.order_entry import (
    BOOK_SIDES,
    CancelOrder,
    HeldRequest,
    MassCancel,
    MemberRequest,
    NewOrder,
    OrderAttributes,
    OrdStatus,
    ReplaceOrder,
    SessionRecord,
    StatusRequest,
    unwrap,
)
from ordinal.exchange.records.trading.phases import TradingPhase
from ordinal.exchange.records.trading.scripts import LATEST_ORDER, FillOrder, ReleaseRequest, ScriptStep
from ordinal.exchange.records.trading.trade_tape import (
    ConnectionStateReported,
    InstrumentStateChanged,
    OrderReport,
    StatusReport,
    TapeRecord,
)
from ordinal.exchange.records.trading.user_feed import Fill, FillAmended

_ENDED_ORDERS = 10_000
"""The least number of ended orders that steps can still refer to."""


@dataclass(slots=True, eq=False)
class Request:
    """A client's request at a position. `message` is the original, and `is_pending` whether it was reported so."""

    position: int
    participant: str
    session: str
    record: MemberRequest
    message: bytes
    order: "ClientOrder | None" = None
    is_answered: bool = False
    is_pending: bool = False

    @property
    def subject(self) -> SessionRecord:
        """The record without the wrapper of a possible duplicate."""
        return unwrap(self.record)


@dataclass(slots=True, eq=False)
class ClientOrder:
    """An order from the time that it is received. `position` and `report` are None until the matcher has it."""

    entry: Request
    attributes: OrderAttributes
    units: Units
    cl_ord_id: str
    position: int | None = None
    report: OrderReport | None = None
    """The latest report."""
    fills: list[Fill | FillAmended] = field(default_factory=list)
    """The latest report of each of its trades, oldest trade first."""
    changes: list[Request] = field(default_factory=list)
    """The unanswered cancels and replaces, oldest first."""
    is_acknowledged: bool = True
    """False while the matcher has the order, but its last report has a pending status."""
    is_done_for_day: bool = False
    last_step: int = 0
    """The number of steps that the driver had published after its last one about this order."""
    assumed_leaves: int | None = None
    """The open lots once the steps under way have succeeded. It is set only while the first steps are planned."""

    @property
    def is_open(self) -> bool:
        """Whether the order awaits its first answer, or is live."""
        if self.assumed_leaves is not None:
            return self.assumed_leaves > 0
        return not self.entry.is_answered if self.report is None else self.report.leaves_qty > 0

    @property
    def cum_qty(self) -> int:
        """The filled lots."""
        if self.assumed_leaves is not None:
            return self.attributes.quantity - self.assumed_leaves
        return 0 if self.report is None else self.report.cum_qty

    def assume_success(self, step: ScriptStep) -> bool:
        """Continue as if a step had succeeded. Return False, and assume nothing, if only the matcher knows the result.

        If the matcher rejects the order after all, it also rejects the steps that follow, and they have no effect.
        """
        if isinstance(step, FillOrder) and self.assumed_leaves is not None:
            self.assumed_leaves -= step.quantity
        elif isinstance(step, ReleaseRequest) and step.held == self.entry.position and _enters_script(step):
            self.position, self.assumed_leaves = LATEST_ORDER, self.attributes.quantity
        else:
            self.drop_assumption()
        return self.assumed_leaves is not None

    def drop_assumption(self) -> None:
        """Return to what the log has shown."""
        if self.assumed_leaves is not None:
            self.position = self.assumed_leaves = None

    def find_status(self, without: Request | None = None) -> OrdStatus | None:
        """Return any status that takes precedence over the quantities, once the request `without` is answered."""
        pending = {type(change.subject) for change in self.changes if change.is_pending and change is not without}
        if pending:
            return OrdStatus.PENDING_CANCEL if CancelOrder in pending else OrdStatus.PENDING_REPLACE
        if self.is_done_for_day:
            return OrdStatus.DONE_FOR_DAY
        return None if self.is_acknowledged else OrdStatus.PENDING_NEW


class ClientOrders:
    """Folds held requests, releases and the tape. Both dictionaries are by the position of the request, in order."""

    def __init__(self) -> None:
        self.unanswered: dict[int, Request] = {}
        self.orders: dict[int, ClientOrder] = {}
        self._by_position: dict[int, ClientOrder] = {}
        self._by_cl_ord_id: dict[tuple[str, str], ClientOrder] = {}
        self._capacity = 2 * _ENDED_ORDERS
        self._canceled_for: dict[str, int] = {}
        """By session, the fencing token of its last cancel on disconnect."""
        self._phases: dict[str, TradingPhase] = {}

    def on_held(self, position: int, stream: str, held: HeldRequest) -> Request:
        """Add a request of an order stream, and find the order that it is about."""
        _, participant, session = stream.split("/")
        request = self.unanswered[position] = Request(position, participant, session, held.request, held.message)
        subject = request.subject
        if isinstance(subject, NewOrder):
            request.order = ClientOrder(request, subject.attributes, subject.units, subject.cl_ord_id)
            self.orders[position] = request.order
        elif isinstance(subject, CancelOrder | ReplaceOrder):
            request.order = self._find_order(participant, subject.orig_cl_ord_id, subject.order_position)
            if request.order is not None:
                request.order.changes.append(request)
        elif isinstance(subject, StatusRequest):
            request.order = self._find_order(participant, subject.cl_ord_id, subject.order_position)
        if request.order is not None and isinstance(subject, NewOrder | CancelOrder | ReplaceOrder):
            self._by_cl_ord_id.setdefault((participant, subject.cl_ord_id), request.order)
        if len(self._by_cl_ord_id) + len(self.orders) > 2 * self._capacity:
            self._forget_ended()
        return request

    def on_answered(self, step: ReleaseRequest) -> None:
        """Note that a request has its answer. The driver calls this as soon as it has published the step."""
        request = None if step.held is None else self.unanswered.get(step.held)
        if request is not None and not request.is_answered:
            request.is_answered = True
            if request.order is not None and request in request.order.changes:
                request.order.changes.remove(request)

    def on_release(self, position: int, step: ReleaseRequest) -> None:
        """Note that a request's answer is in the log. A new order gets the step's position."""
        self.on_answered(step)
        request = None if step.held is None else self.unanswered.pop(step.held, None)
        if request is not None and (order := request.order) is not None and request is order.entry:
            order.position = position
            self._by_position[position] = order

    def on_tape_record(self, record: TapeRecord) -> None:
        """Update the orders that a record reports, or the phase of their instrument."""
        if isinstance(record, InstrumentStateChanged):
            self._phases[record.symbol] = record.phase
        for report in split_tape_record(record):
            if not isinstance(report, OrderReport) or isinstance(report, StatusReport):
                continue
            if (order := self._by_position.get(report.order_position)) is None:
                continue
            order.report, order.attributes, order.cl_ord_id = report, report.attributes, report.cl_ord_id
            if isinstance(report, Fill):
                order.fills.append(report)
            elif isinstance(report, FillAmended):
                order.fills = [report if identify_trade(it) == identify_trade(report) else it for it in order.fills]

    def get_phase(self, order: ClientOrder) -> TradingPhase:
        """Return the trading phase of an order's instrument."""
        return self._phases.get(order.attributes.symbol, TradingPhase.CONTINUOUS)

    def list_held_for_mass_cancel(self, request: Request) -> list[Request]:
        """If a request is a mass cancel, return the earlier orders that it selects and the matcher does not have."""
        cancel = request.subject
        if not isinstance(cancel, MassCancel) or cancel.reject_reason is not None or request.is_answered:
            return []
        return [
            held
            for held in self.unanswered.values()
            if isinstance(order := held.subject, NewOrder)
            and not held.is_answered
            and held.position < request.position
            and held.participant == request.participant
            and (cancel.whole_participant or held.session == request.session)
            and cancel.symbol in (None, order.attributes.symbol)
            and cancel.side in (None, order.attributes.side, BOOK_SIDES[order.attributes.side])
        ]

    def on_connection_state(self, report: ConnectionStateReported) -> list[ClientOrder]:
        """If this reports a new cancel on disconnect, return the orders that it missed because they were still held."""
        if report.canceled_for == self._canceled_for.get(report.session, 0):
            return []
        self._canceled_for[report.session] = report.canceled_for
        return [
            order
            for order in self.orders.values()
            if order.entry.session == report.session
            and order.entry.position < report.cause
            and (order.position is None or order.position > report.cause)
            and (report.good_till_cancel or order.attributes.time_in_force not in OVERNIGHT)
        ]

    def _find_order(self, participant: str, cl_ord_id: str, position: int | None) -> ClientOrder | None:
        order = (
            self._by_cl_ord_id.get((participant, cl_ord_id)) if position is None else self._by_position.get(position)
        )
        return order if order is not None and order.entry.participant == participant else None

    def _forget_ended(self) -> None:
        """Forget all but the latest ended orders, and the ClOrdIDs that neither an order nor a request has now."""
        ended = [position for position, order in self.orders.items() if not order.is_open]
        for position in ended[:-_ENDED_ORDERS]:
            del self.orders[position]
        orders = self.orders.values()
        self._by_position = {order.position: order for order in orders if order.position is not None}
        self._by_cl_ord_id = {(order.entry.participant, order.cl_ord_id): order for order in reversed(orders)}
        for request in self.unanswered.values():
            if request.order is not None and isinstance(subject := request.subject, CancelOrder | ReplaceOrder):
                self._by_cl_ord_id.setdefault((request.participant, subject.cl_ord_id), request.order)
        self._capacity = max(2 * _ENDED_ORDERS, len(self._by_cl_ord_id) + len(self.orders))


def _enters_script(step: ReleaseRequest) -> bool:
    options = step.request.attributes.options if isinstance(step.request, NewOrder) else None
    return options is not None and options.is_scripted


def identify_trade(fill: Fill | FillAmended) -> tuple[int, int]:
    """Return the cause and the number of a fill's trade."""
    return fill.cause if isinstance(fill, Fill) else fill.trade_cause, fill.trade_number
