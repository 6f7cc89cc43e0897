"""One order of a client, and the matcher's view of it. Sans-I/O.

An order goes to the matcher whenever the matcher can represent its terms, so that market data, the audit and the
operator's commands agree with the reports. Any other order is *FIX-only*: the sandbox writes its reports itself. If a
step needs something that the matcher cannot represent, the sandbox removes the order from the matcher. After this
*takeover*, the order is FIX-only.

Steps update an order's state optimistically, without waiting for the matcher. The matcher can still overrule them. For
example, it may reject the order during a halt, and then ignore the steps that follow. So whenever none of an order's
steps is in flight, the order's state is read again from the reports on the trade tape.
"""

from dataclasses import dataclass, field

from msgspec.structs import replace

from exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION, Units
from exchange.records.trading.ids import format_exec_id, format_order_id, split_exec_id
from exchange.records.trading.order_entry import NewOrder, OrderAttributes, OrdStatus, TimeInForce
from exchange.records.trading.trade_tape import CancelReason, OrderCanceled, OrderExpired, OrderReport
from exchange.records.trading.user_stream import Fill, FillAmended
from gateway.fix.codec.fields import Fields, parse_timestamp
from gateway.fix.dictionary.tags import EXECUTION_REPORT, Tag
from ordinal.sandbox.orders.amounts import format_amount, measure_units
from ordinal.sandbox.orders.state_machine import ExecType, Execution, OrderState, Stage, apply_report
from ordinal.sandbox.rules.requests import Request
from ordinal.sandbox.wire import Frame

ORDER_ID_TAGS = (Tag.ORDER_ID, Tag.SECONDARY_ORDER_ID)
IDENTIFIER_TAGS = (*ORDER_ID_TAGS, Tag.EXEC_ID)
"""The ID tags. If a step sets one, the sandbox remembers the value for later reports and requests."""
_STAGES = {None: Stage.LIVE, OrdStatus.PENDING_NEW: Stage.PENDING, OrdStatus.DONE_FOR_DAY: Stage.DONE_FOR_DAY}
"""The stage of a matcher's order, by the status that a step has set. A pending cancel or replace reveals no stage."""


@dataclass(slots=True, eq=False)
class MatcherOrder:
    """The matcher's view of an order, as read from the log. `position` is set once its entry step is sequenced."""

    attributes: OrderAttributes
    units: Units
    message: bytes
    """The order's FIX fields, as in `OrderState.message`."""
    position: int | None = None
    is_in_book: bool = False
    """Whether a `match` step has put it in the real book, where other orders can trade with it."""
    report: OrderReport | None = None
    """The latest report."""
    ending: OrdStatus | None = None
    fills: list[Fill | FillAmended] = field(default_factory=list)
    """The latest report of each of its trades, oldest trade first."""
    overridden_ids: dict[int, Fields] = field(default_factory=dict)
    """By the position of a step, the IDENTIFIER_TAGS that it has set."""

    def on_report(self, report: OrderReport) -> None:
        """Apply a report of an event."""
        self.report, self.attributes = report, report.attributes
        if isinstance(report, Fill):
            self.fills.append(report)
        elif isinstance(report, FillAmended):
            self.fills[self.find_trade(report)] = report
            if not report.leaves_qty and report.ord_status is not OrdStatus.FILLED:
                self.ending = report.ord_status
        elif isinstance(report, OrderExpired):
            self.ending = OrdStatus.EXPIRED
        elif isinstance(report, OrderCanceled):
            self.ending = (
                self._find_status() if report.reason is CancelReason.SCRIPTED else None
            ) or OrdStatus.CANCELED

    def _find_status(self) -> OrdStatus | None:
        return None if self.attributes.options is None else self.attributes.options.status

    def find_trade(self, amended: FillAmended) -> int:
        """Return the index of the fill that a bust or correction refers to."""
        return [*map(identify_trade, self.fills)].index(identify_trade(amended))

    def read_state(self, planned: OrderState) -> OrderState:
        """Return the order's state according to the tape. Pending requests are not on it, and come from `planned`."""
        tick, lot = measure_units(self.units)
        quantity, price = self.attributes.quantity * lot, self.attributes.price and self.attributes.price * tick
        if (report := self.report) is None:
            return OrderState(planned.cl_ord_id, self.message, quantity, price, lot, ending=OrdStatus.REJECTED)
        hidden_stage = Stage.LIVE if planned.stage is Stage.RECEIVED else planned.stage
        return OrderState(
            report.cl_ord_id,
            self.message,
            quantity,
            price,
            lot,
            stage=_STAGES.get(self._find_status(), hidden_stage),
            ending=self.ending,
            pending=planned.pending,
            fills=tuple(map(self.read_execution, self.fills)),
            cum_qty=report.cum_qty * lot,
            notional=int(report.notional) * tick * lot,
        )

    def read_execution(self, fill: Fill | FillAmended) -> Execution:
        """Return a fill's quantity, price and ExecID as of one report."""
        tick, lot = measure_units(fill.units)
        lots, ticks = (fill.last_qty, fill.last_px) if isinstance(fill, Fill) else (fill.quantity, fill.price)
        return Execution(lots * lot, ticks * tick, self.find_exec_id(fill.cause, fill.ordinal))

    def find_ids(self, cause: int | None = None) -> Fields:
        """Return the OrderID(37) and any SecondaryOrderID(198), as of the position `cause` or by default now."""
        if self.position is None:
            return {}
        ids = {Tag.ORDER_ID: format_order_id(DEFAULT_SYMBOL_PARTITION, self.position).encode()}
        for position, overridden in self.overridden_ids.items():
            if cause is None or position <= cause:
                ids |= {tag: overridden[tag] for tag in ORDER_ID_TAGS if tag in overridden}
        return ids

    def find_exec_id(self, cause: int, ordinal: int) -> bytes:
        """Return the ExecID(17) of one of its reports, as the client knows it."""
        own = format_exec_id(DEFAULT_SYMBOL_PARTITION, cause, ordinal).encode()
        return self.overridden_ids.get(cause, {}).get(Tag.EXEC_ID, own)


class Order:
    """A client's order, entered by the request `entry`. `key` is its ID in the sandbox's API."""

    __slots__ = (
        "_identifiers",
        "_is_stale",
        "_late_amendments",
        "_state",
        "_taken_over",
        "awaits_decision",
        "changes",
        "entry",
        "in_matcher",
        "key",
        "route",
        "steps_under_way",
    )

    def __init__(self, key: str, entry: Request, state: OrderState, in_matcher: MatcherOrder | None = None) -> None:
        self.key, self.entry, self.route = key, entry, entry.route
        self.in_matcher = in_matcher
        """The matcher's view of the order. None for a FIX-only order."""
        self.changes: list[Request] = []
        """The unanswered cancels and replaces, oldest first."""
        self.steps_under_way = 0
        """The number of its published records whose reports have not been read yet."""
        self.awaits_decision = False
        """Whether a record under way is a cancel or a replace, which the matcher may reject even for an open order."""
        self._state, self._is_stale = state, False
        self._identifiers: Fields = {}
        self._taken_over: MatcherOrder | None = None
        self._late_amendments: dict[int, Fields] | None = None
        """The corrected fields for the report of each operator's bust or correction since the takeover, by cause."""

    @classmethod
    def for_matcher(cls, entry: Request, record: NewOrder) -> Order:
        """Return an order that the matcher can represent."""
        terms, (tick, lot) = record.attributes, measure_units(record.units)
        state = OrderState(
            record.cl_ord_id, entry.message, terms.quantity * lot, terms.price and terms.price * tick, lot
        )
        return cls(entry.key, entry, state, MatcherOrder(terms, record.units, entry.message))

    @property
    def state(self) -> OrderState:
        """The state after the steps so far."""
        if self._is_stale and not self.steps_under_way and self.in_matcher is not None:
            self._state, self._is_stale = self.in_matcher.read_state(self._state), False
        return self._state

    @state.setter
    def state(self, state: OrderState) -> None:
        self._state = state

    @property
    def is_open(self) -> bool:
        """The same as `state.is_open`, but without the cost of rebuilding the state from the tape."""
        report = self._find_newer_report()
        return self.state.is_open if report is None else report.leaves_qty > 0

    @property
    def cl_ord_id(self) -> str:
        """The same as `state.cl_ord_id`, but without the cost of rebuilding the state from the tape."""
        return (self._find_newer_report() or self._state).cl_ord_id

    def _find_newer_report(self) -> OrderReport | None:
        return self.in_matcher.report if self.in_matcher and self._is_stale and not self.steps_under_way else None

    @property
    def identifiers(self) -> Fields:
        """Its OrderID(37) and any SecondaryOrderID(198), as the client knows them. Empty until its first report."""
        return self._identifiers if self.in_matcher is None else self.in_matcher.find_ids()

    @property
    def order_id(self) -> bytes:
        """OrderID(37), or nothing."""
        return self.identifiers.get(Tag.ORDER_ID, b"")

    @property
    def expire_time(self) -> int:
        """ExpireTime(126) in nanoseconds for a GTD order, and otherwise -1."""
        is_dated = self._state.find(Tag.TIME_IN_FORCE) == b"%d" % TimeInForce.GOOD_TILL_DATE
        return parse_timestamp(self._state.find(Tag.EXPIRE_TIME)) if is_dated else -1

    def on_answered(self, request: Request) -> None:
        """Note that a request about the order has its answer."""
        if request in self.changes:
            self.changes.remove(request)
            self._state = self._state.without(request)

    def on_entered(self, position: int, is_in_book: bool) -> None:
        """Note the position of the step that gives the order to the matcher."""
        assert self.in_matcher is not None
        self.in_matcher.position, self.in_matcher.is_in_book, self._is_stale = position, is_in_book, True

    def on_step_finished(self) -> None:
        """Note that the reports of a published record have been read."""
        self.steps_under_way -= 1
        self.awaits_decision &= self.steps_under_way > 0
        self._is_stale = True

    def on_report(self, report: OrderReport) -> None:
        """Apply one of the matcher's reports. After a takeover, only an operator's bust or correction counts."""
        if self.in_matcher is not None:
            self.in_matcher.on_report(report)
            self._is_stale = True
        elif self._taken_over is not None and isinstance(report, FillAmended):
            reference = self._state.fills[self._taken_over.find_trade(report)].exec_id
            new = self._taken_over.read_execution(report)
            amendment = {
                Tag.EXEC_TYPE: (ExecType.CORRECTION if new.quantity else ExecType.BUST).value,
                Tag.EXEC_ID: new.exec_id,
                Tag.EXEC_REF_ID: reference,
                Tag.LAST_QTY: format_amount(new.quantity),
                Tag.LAST_PX: format_amount(new.price),
            }
            self._state = apply_report(self._state, amendment, None)
            corrected = self._describe() | {Tag.EXEC_REF_ID: reference}
            self._late_amendments = (self._late_amendments or {}) | {report.cause: corrected}

    def take_over(self) -> None:
        """Make the order FIX-only, in the state in which the matcher has last reported it."""
        if (matched := self.in_matcher) is not None and matched.report is not None:
            self._state, self._identifiers = matched.read_state(self._state), matched.find_ids()
            self.route, self._taken_over = matched.report.route, matched
        self.in_matcher = None

    def on_message(self, report: Fields, answered: Request | None) -> None:
        """Apply an ExecutionReport in FIX 4.4 that the sandbox has written. The order is FIX-only from then on."""
        self.take_over()
        cl_ord_id = report.get(Tag.CL_ORD_ID, b"").decode("latin-1")
        named = next((change for change in self.changes if change.cl_ord_id == cl_ord_id), None)
        request = named if answered in (None, self.entry) else answered
        self._state = apply_report(self._state, report, request)
        reported = {tag: report[tag] for tag in ORDER_ID_TAGS if report.get(tag)}
        self._identifiers = {Tag.ORDER_ID: b"NONE"} | self._identifiers | reported
        if answered is not None:
            self.route = answered.route

    def discard(self) -> None:
        """End an order that was refused without an ExecutionReport, for example by a Reject(3)."""
        self.in_matcher, self._state = None, replace(self._state, ending=OrdStatus.REJECTED)

    def list_corrections(self, frame: Frame) -> Fields:
        """Return the fields to correct in the venue's message about the order, after overridden IDs or a takeover."""
        if (matched := self.in_matcher or self._taken_over) is None:
            return {}
        exec_id = split_exec_id(frame.find(Tag.EXEC_ID).decode("latin-1"))
        _, cause, ordinal = exec_id or (None, None, 0)
        changes = matched.find_ids(cause)
        if reference := split_exec_id(frame.find(Tag.EXEC_REF_ID).decode("latin-1")):
            _, referenced_cause, referenced_ordinal = reference
            changes[Tag.EXEC_REF_ID] = matched.find_exec_id(referenced_cause, referenced_ordinal)
        if cause is not None:  # needed for a TradeCaptureReport, which carries no patch
            changes[Tag.EXEC_ID] = matched.find_exec_id(cause, ordinal)
        if frame.msg_type == EXECUTION_REPORT and self.in_matcher is None:
            if cause is not None:
                changes |= (self._late_amendments or {}).get(cause, {})
            # A drop copy's status request was answered by the matcher, to which the takeover was a cancel.
            elif frame.find(Tag.ORD_STATUS) == b"%X" % OrdStatus.CANCELED:
                changes |= self._describe()
            # In FIX 4.2, the ExecType of a status report repeats OrdStatus.
            if Tag.ORD_STATUS in changes and frame.find(Tag.EXEC_TYPE) == ExecType.CANCELED:
                changes[Tag.EXEC_TYPE] = changes[Tag.ORD_STATUS]
        return changes

    def _describe(self) -> Fields:
        """Return the true values of the fields that the matcher's reports get wrong after a takeover."""
        state, terms = self._state, dict(reversed(self._state.terms))
        current = {tag: terms.get(tag, b"") for tag in (Tag.SIDE, Tag.ORDER_QTY, Tag.ORD_TYPE, Tag.PRICE)}
        return self._identifiers | {Tag.CL_ORD_ID: state.cl_ord_id.encode("latin-1")} | current | state.describe()


def identify_trade(fill: Fill | FillAmended) -> tuple[int, int]:
    """Return the cause and the number of a fill's trade."""
    return fill.cause if isinstance(fill, Fill) else fill.trade_cause, fill.trade_number
