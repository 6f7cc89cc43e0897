"""The requests and orders of a sandbox's clients, as they follow from its symbol partition. Sans-I/O.

An order is of one of two kinds. The matcher has a ClientOrder, whose state here follows from the trade tape. Only the
sandbox has a KeptOrder (decision 194). A step can turn the first kind into the second, but never back. Code that has
held a ClientOrder across a step must therefore `follow` it.
"""

import heapq
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from fractions import Fraction

from msgspec.structs import replace

from ordinal.exchange.matching.order_types import RESTING, TIMES_IN_FORCE
from ordinal.exchange.partitioners.user_partitioner import split_tape_record
from ordinal.exchange.records.codec import MAX_INT
from ordinal.exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION, Units
from ordinal.exchange.records.trading.ids import format_exec_id, format_order_id, split_exec_id, split_order_id
from ordinal.exchange.records.trading.order_entry import (
    BOOK_SIDES,
    SIDE_CODES,
    CancelOrder,
    HeldRequest,
    MassCancel,
    MassRequest,
    MemberRequest,
    NewOrder,
    OrderAttributes,
    OrdStatus,
    PossDupRequest,
    ReplaceOrder,
    StatusRequest,
    TimeInForce,
    unwrap,
)
from ordinal.exchange.records.trading.phases import TradingPhase
from ordinal.exchange.records.trading.scripts import COUNTERPARTY, LATEST_ORDER, FillOrder, ReleaseRequest, ScriptStep
from ordinal.exchange.records.trading.trade_tape import (
    ConnectionStateReported,
    InstrumentStateChanged,
    ListingChanged,
    OrderReplaced,
    OrderReport,
    StatusReport,
    TapeRecord,
)
from ordinal.exchange.records.trading.user_feed import Fill, FillAmended
from ordinal.gateway.fix.codec.fields import Fields
from ordinal.gateway.fix.dictionary.tags import (
    EXECUTION_REPORT,
    LIST_CANCEL_REQUEST,
    ORDER_MASS_CANCEL_REPORT,
    Tag,
)
from ordinal.sandbox.envelope import Address, Envelope, apply_patch, read_envelope
from ordinal.sandbox.groups import Field
from ordinal.sandbox.orders.holdings import Holdings
from ordinal.sandbox.orders.instruments import Instruments, describe, may_mean
from ordinal.sandbox.orders.kept import (
    OVERNIGHT_CODES,
    KeptFill,
    KeptOrder,
    format_number,
    is_answer,
    list_orders,
    merge_terms,
    set_terms,
)
from ordinal.sandbox.orders.quotes import HouseBook
from ordinal.sandbox.rules.requests import Request, find_pending_status, read_request
from ordinal.sandbox.rules.rules import ACCEPT
from ordinal.sandbox.wire import Frame, index_fields, to_fix_4_4
from ordinal.times import UtcNs

_BUYING_SIDES = (b"1", b"3", b"B")
"""Buy, buy minus, and a multileg order as it is defined."""
_ENDED_ORDERS = 10_000
"""The least number of ended orders that steps can still refer to."""
_ORDER_ID_TAGS = (Tag.ORDER_ID, Tag.SECONDARY_ORDER_ID)
IDENTIFIER_TAGS = (*_ORDER_ID_TAGS, Tag.EXEC_ID)
"""The tags whose value is remembered if a step sets it."""
_MASS_REQUESTS = 1_000
"""The number of mass requests whose totals stay correct in a resend."""
_CANCELED = b"%X" % OrdStatus.CANCELED


@dataclass(slots=True, eq=False)
class ClientOrder:
    """An order that the matcher can represent. `position` and `report` are None until the matcher has it."""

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
    replaced_by: Request | None = None
    """Its last accepted replace."""
    overridden_ids: dict[int, dict[bytes, bytes]] = field(default_factory=dict)
    """By the position of a step, the IDENTIFIER_TAGS that it has set."""
    kept: KeptOrder | None = None
    """The order as the sandbox continues it, once a step has gone beyond what the matcher can represent."""
    late_amendments: dict[int, Fields] = field(default_factory=dict)
    """By its cause, the true state after each bust or correction that an operator has made since then."""

    @property
    def key(self) -> str:
        """Its ID in the sandbox's API."""
        return self.entry.key

    @property
    def terms(self) -> Sequence[Field]:
        """The fields of its latest version."""
        return self.entry.terms if self.replaced_by is None else merge_terms(self.entry.terms, self.replaced_by.terms)

    @property
    def order_id(self) -> bytes:
        """OrderID(37) as the client knows it, or nothing before its first report."""
        return self.find_ids().get(Tag.ORDER_ID, b"")

    @property
    def is_scripted(self) -> bool:
        """Whether it stays out of the real book, as far as is known."""
        options = self.attributes.options
        return self.report is None or (options is not None and options.is_scripted)

    def find_ids(self, cause: int | None = None) -> dict[bytes, bytes]:
        """Return its OrderID(37) and any SecondaryOrderID(198) in a report with a cause, or by default now."""
        if self.position is None:
            return {}
        ids = {Tag.ORDER_ID: format_order_id(DEFAULT_SYMBOL_PARTITION, self.position).encode()}
        for position, overridden in self.overridden_ids.items():
            if cause is None or position <= cause:
                ids |= {tag: overridden[tag] for tag in _ORDER_ID_TAGS if tag in overridden}
        return ids

    def find_exec_id(self, cause: int, ordinal: int) -> bytes:
        """Return the ExecID(17) of one of its reports, as the client knows it."""
        own = format_exec_id(DEFAULT_SYMBOL_PARTITION, cause, ordinal).encode()
        return self.overridden_ids.get(cause, {}).get(Tag.EXEC_ID, own)

    def fits(self, request: Request) -> bool:
        """Return whether the matcher can give the order the terms of a replace."""
        new, old = request.subject, self.attributes
        if not isinstance(new, ReplaceOrder) or request.exceeds_limits:
            return False
        is_auction_only = old.time_in_force in (TimeInForce.AT_THE_OPENING, TimeInForce.AT_THE_CLOSE)
        return (
            (new.order_type, new.units, BOOK_SIDES[new.side]) == (old.order_type, self.units, BOOK_SIDES[old.side])
            and new.account in (None, old.account)
            and (
                new.time_in_force in (None, old.time_in_force) or (new.time_in_force in RESTING and not is_auction_only)
            )
        )

    def convert(self) -> KeptOrder:
        """Return the order in its present state as one that the sandbox could keep. Both have the same `changes`."""
        tick, lot = self._measure_units()
        values = {Tag.ORDER_QTY: format_number(self.attributes.quantity * lot)}
        if self.attributes.price is not None:
            values[Tag.PRICE] = format_number(self.attributes.price * tick)
        route = self.entry.route if self.report is None else self.report.route
        kept = KeptOrder(self.key, self.entry, set_terms(self.terms, values), self.cl_ord_id, route, self.find_ids())
        for fill in self.fills:
            lots, ticks = (fill.last_qty, fill.last_px) if isinstance(fill, Fill) else (fill.quantity, fill.price)
            kept.fills.append(KeptFill(self.find_exec_id(fill.cause, fill.ordinal), lots * lot, ticks * tick))
        kept.changes, kept.cum_qty = self.changes, self.cum_qty * lot
        kept.notional = sum((fill.quantity * fill.price for fill in kept.fills), Fraction())
        kept.is_acknowledged = self.report is not None and self.is_acknowledged
        kept.is_done_for_day = self.is_done_for_day
        return kept

    def on_late_amendment(self, kept: KeptOrder, report: FillAmended) -> None:
        """Apply an operator's bust or correction of a fill from before the sandbox has kept the order."""
        tick, lot = self._measure_units()
        old = kept.fills[[*map(identify_trade, self.fills)].index(identify_trade(report))]
        amendment = {
            Tag.EXEC_TYPE: b"G" if report.quantity else b"H",
            Tag.EXEC_ID: self.find_exec_id(report.cause, report.ordinal),
            Tag.EXEC_REF_ID: old.exec_id,
            Tag.LAST_QTY: format_number(report.quantity * lot),
            Tag.LAST_PX: format_number(report.price * tick),
        }
        kept.on_report(amendment, None)
        self.late_amendments[report.cause] = _describe_kept(kept) | {Tag.EXEC_REF_ID: old.exec_id}

    def _measure_units(self) -> tuple[Fraction, Fraction]:
        """Return the tick size and the lot size."""
        tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = self.units
        return Fraction(tick_mantissa, 10**tick_decimals), Fraction(lot_mantissa, 10**lot_decimals)

    def list_corrections(self, frame: Frame) -> dict[bytes, bytes]:
        """Return the fields to change in one of the venue's messages about the order."""
        exec_id = split_exec_id(frame.find(Tag.EXEC_ID).decode("latin-1"))
        changes = self.find_ids(exec_id and exec_id[1])
        if reference := split_exec_id(frame.find(Tag.EXEC_REF_ID).decode("latin-1")):
            changes[Tag.EXEC_REF_ID] = self.find_exec_id(*reference[1:])
        if exec_id:  # a TradeCaptureReport has no envelope
            changes[Tag.EXEC_ID] = self.find_exec_id(*exec_id[1:])
        if frame.msg_type == EXECUTION_REPORT and self.kept is not None:
            if exec_id:
                changes |= self.late_amendments.get(exec_id[1], {})
            elif frame.find(Tag.ORD_STATUS) == _CANCELED:  # as the matcher has it, in the status for a drop copy
                changes |= _describe_kept(self.kept)
            if Tag.ORD_STATUS in changes and frame.find(Tag.EXEC_TYPE) == _CANCELED:  # FIX 4.2 repeats the status
                changes[Tag.EXEC_TYPE] = changes[Tag.ORD_STATUS]
        return changes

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
        if (pending := find_pending_status(self.changes, without)) is not None:
            return pending
        if self.is_done_for_day:
            return OrdStatus.DONE_FOR_DAY
        return None if self.is_acknowledged else OrdStatus.PENDING_NEW


Order = ClientOrder | KeptOrder


class ClientOrders:
    """The state that results from the held requests, the steps and the tape.

    `unanswered` and `orders` are by the position of the request, in order. `kept` is by the key of each order.
    """

    def __init__(self, instruments: Instruments) -> None:
        self._instruments = instruments
        self.house = HouseBook()
        self.holdings = Holdings()
        self.unanswered: dict[int, Request] = {}
        self.orders: dict[int, ClientOrder] = {}
        self.kept: dict[str, KeptOrder] = {}
        self._by_position: dict[int, ClientOrder] = {}
        self._by_cl_ord_id: dict[tuple[str, str], Order] = {}
        self._by_order_id: dict[tuple[str, bytes], Order] = {}
        """The orders whose OrderID(37) is not the venue's own. Several may have had one; the latest has it now."""
        self._expiries: list[tuple[int, str]] = []
        """A heap of the times at which kept orders expire, with their keys. A replace can make an item obsolete."""
        self._has_corrections = False
        """Whether the venue's reports of any order need other IDs, or the state that the sandbox has kept."""
        self._replaces: dict[int, Request] = {}
        """By the position of its step, each replace whose outcome is not known yet."""
        self._missed_totals: dict[tuple[str, bytes], int] = {}
        """By the session and ID of a mass request, the number of its orders that the matcher has missed."""
        self._mass_cancel_ids: dict[tuple[str, str], None] = {}
        """The participant and the ClOrdID of the latest mass cancels."""
        self._capacity = 2 * _ENDED_ORDERS
        self._canceled_for: dict[str, int] = {}
        """By session, the fencing token of its last cancel on disconnect."""
        self._phases: dict[str, TradingPhase] = {}
        self._max_quantities: dict[str, int] = {}

    def list_all(self) -> list[Order]:
        """Return the orders of both kinds, oldest first."""
        orders: list[Order] = [*self.orders.values(), *self.kept.values()]
        return sorted(orders, key=lambda order: order.entry.position)

    # --- requests

    def on_held(self, position: int, stream: str, held: HeldRequest) -> Request:
        """Add a request of an order stream, and find or create the orders that it is about."""
        request = read_request(position, stream, held)
        if not request.is_free:
            self.unanswered[position] = request
        subject = request.subject
        if isinstance(subject, NewOrder | ReplaceOrder):
            terms = subject.attributes if isinstance(subject, NewOrder) else subject
            request.exceeds_limits = (terms.quantity or 0) > self._max_quantities.get(terms.symbol, MAX_INT)
        if self._is_resent_by_token(request):
            return request
        if request.kind == "order":
            self._add_orders(request)
        elif request.msg_type == LIST_CANCEL_REQUEST:
            request.kept = [
                it for it in self._list_kept(request) if it.find(Tag.LIST_ID) == request.fields.get(Tag.LIST_ID)
            ]
        elif isinstance(subject, MassCancel) and subject.reject_reason is None:
            self._add_mass_cancel_id(request)
        elif not isinstance(subject, MassRequest) and (order := self._find_order(request)) is not None:
            _attach(request, order)
            if isinstance(order, ClientOrder):
                self._take_symbol(request, order)
            if request.kind in ("cancel", "replace"):
                order.changes.append(request)
                self._add_cl_ord_id(request, request.cl_ord_id, order)
        if len(self._by_cl_ord_id) + len(self._by_order_id) + len(self.orders) + len(self.kept) > 2 * self._capacity:
            self._forget_ended()
        return request

    def _is_resent_by_token(self, request: Request) -> bool:
        """Return whether the member API repeats an order or a replace, which must not get a rule of its own.

        If the first request has no answer yet, its answer will go to this one. Otherwise the matcher answers.
        """
        if not request.is_from_token or request.kind not in ("order", "replace"):
            return False
        known = self._by_cl_ord_id.get((request.participant, request.cl_ord_id))
        if not isinstance(known, ClientOrder) or known.kept is not None:
            return False
        request.steps, identity = (ACCEPT,), (request.session, request.kind, request.cl_ord_id)
        for first in (known.entry, *known.changes):
            if not first.is_answered and (first.session, first.kind, first.cl_ord_id) == identity:
                record, latest = first.record, request.subject
                aimed = replace(first.subject, sequence_index=latest.sequence_index, msg_seq_num=latest.msg_seq_num)
                assert isinstance(aimed, MemberRequest)
                first.record = replace(record, request=aimed) if isinstance(record, PossDupRequest) else aimed
                self._take_answered(request.position)
        return True

    def _add_orders(self, request: Request) -> None:
        subject = request.subject
        known = self._by_cl_ord_id.get((request.participant, request.cl_ord_id))
        may_keep = bool(request.message) and not request.is_from_token
        if (
            may_keep
            and known is not None
            and request.fields.get(Tag.POSS_RESEND) == b"Y"
            and isinstance(known := follow(known), KeptOrder)
        ):
            request.kind, request.kept = "status", [known]  # as the matcher answers a resend of its own orders
        elif isinstance(subject, NewOrder) and (not may_keep or _is_representable(request, subject.attributes)):
            request.order = ClientOrder(request, subject.attributes, subject.units, subject.cl_ord_id)
            self.orders[request.position] = request.order
            self._add_cl_ord_id(request, subject.cl_ord_id, request.order)
        elif may_keep and not request.is_refused:
            request.kept = [*list_orders(request)]
            for order in request.kept:
                self.kept[order.key] = order
                self._add_cl_ord_id(request, order.cl_ord_id, order)

    def _add_cl_ord_id(self, request: Request, cl_ord_id: str, order: Order) -> None:
        key = request.participant, cl_ord_id
        if (known := self._by_cl_ord_id.get(key)) is None:
            self._by_cl_ord_id[key] = order
        elif isinstance(follow(known), KeptOrder) or isinstance(order, KeptOrder):
            request.is_duplicate = True

    def _add_mass_cancel_id(self, request: Request) -> None:
        key = request.participant, request.cl_ord_id
        request.is_duplicate, self._mass_cancel_ids[key] = key in self._mass_cancel_ids, None
        if len(self._mass_cancel_ids) > _MASS_REQUESTS:
            del self._mass_cancel_ids[next(iter(self._mass_cancel_ids))]

    def _is_rejected_as_duplicate(self, request: Request) -> bool:
        """Return whether the matcher will reject a mass cancel for its ClOrdID."""
        order = self._by_cl_ord_id.get((request.participant, request.cl_ord_id))
        if isinstance(order, ClientOrder) and order.report is not None:
            return request.is_duplicate or request.cl_ord_id in (order.entry.cl_ord_id, order.cl_ord_id)
        return request.is_duplicate

    def _find_order(self, request: Request) -> Order | None:
        """Find a request's order by an OrderID(37) of the venue, or else by its ClOrdID, or by any other OrderID."""
        participant, fields = request.participant, request.fields
        order_id = fields.get(Tag.ORDER_ID, b"")
        if request.kind in ("cancel", "replace"):
            cl_ord_id = getattr(request.subject, "orig_cl_ord_id", "")
        else:
            cl_ord_id = request.cl_ord_id
        order = self._find_by_own_id(order_id) if order_id else None
        found = (
            order or self._by_cl_ord_id.get((participant, cl_ord_id)) or self._by_order_id.get((participant, order_id))
        )
        if found is None or found.entry.participant != participant:
            return None
        return None if request.is_from_token and isinstance(follow(found), KeptOrder) else follow(found)

    def find_sent(self, sender: Address, cl_ord_id: str) -> Order | None:
        """Return the order for which a session has used a ClOrdID."""
        order = self._by_cl_ord_id.get((sender.participant, cl_ord_id))
        return follow(order) if order is not None and order.entry.session == sender.session else None

    def _find_by_own_id(self, order_id: bytes) -> ClientOrder | None:
        partition, position = split_order_id(order_id.decode("latin-1"))
        return self._by_position.get(position) if partition == DEFAULT_SYMBOL_PARTITION else None

    # --- steps and their reports

    def on_answered(self, position: int | None) -> None:
        """Note that a request has its answer. The driver calls this as soon as it has published the step."""
        request = None if position is None else self.unanswered.get(position)
        if request is not None and not request.is_answered:
            request.is_answered = True
            order = request.first_order
            if order is not None and request in order.changes:
                order.changes.remove(request)

    def _take_answered(self, position: int | None) -> Request | None:
        self.on_answered(position)
        return None if position is None else self.unanswered.pop(position, None)

    def apply_kept_report(self, step: ReleaseRequest) -> bool:
        """If a step only carries the report of a kept order, apply it without waiting for the log, and return True."""
        order = self.kept.get(step.request.orig_cl_ord_id) if isinstance(step.request, CancelOrder) else None
        envelope = read_envelope(step.overrides) if order is not None and step.is_rejected else None
        if order is None or envelope is None or not envelope.message:
            return False
        self._on_kept_report(order, envelope, self._take_answered(step.held))
        return True

    def on_release(self, position: int, step: ReleaseRequest) -> None:
        """Note that a request's answer is in the log. A new order gets the step's position."""
        request = self._take_answered(step.held)
        envelope = read_envelope(step.overrides) if step.is_rejected else None
        if envelope is not None and envelope.message and isinstance(step.request, CancelOrder):
            key = step.request.orig_cl_ord_id
            if order := self.kept.get(key) or self._keep(key):
                self._on_kept_report(order, envelope, request)
                return
        if request is not None and request.kind == "replace":
            self._replaces[position] = request
        elif request is not None and request.kind == "order":
            if request.order is not None and isinstance(unwrap(step.request), NewOrder):
                request.order.position = position
                self._by_position[position] = request.order
            else:
                self._discard(request)

    def _discard(self, request: Request) -> None:
        """End the orders of a request that the venue or a Reject(3) has refused, and leave their ClOrdIDs unused."""
        orders: list[Order] = [*request.kept, *filter(None, [request.order])]
        for order in orders:
            if isinstance(order, KeptOrder):
                order.ending = OrdStatus.REJECTED
            if self._by_cl_ord_id.get((request.participant, order.cl_ord_id)) is order:
                del self._by_cl_ord_id[request.participant, order.cl_ord_id]

    def _keep(self, key: str) -> KeptOrder | None:
        """Let the sandbox continue one of the matcher's orders, if one has this key."""
        position = key.partition("-")[2]
        if not position.isdigit() or (order := self.orders.pop(int(position), None)) is None:
            return None
        order.kept = self.kept[order.key] = order.convert()
        self._has_corrections = True
        return order.kept

    def _on_kept_report(self, order: KeptOrder, envelope: Envelope, answered: Request | None) -> None:
        if envelope.message[0][1] == EXECUTION_REPORT:
            order.on_report(index_fields(to_fix_4_4(envelope.message)) | _list_ids(envelope), answered)
            if order.is_open and order.expire_time not in (-1, order.scheduled_expiry):
                order.scheduled_expiry = order.expire_time
                heapq.heappush(self._expiries, (order.expire_time, order.key))
            self._by_order_id[order.entry.participant, order.order_id] = order
            self._take_answered(order.entry.position)

    def on_tape_record(self, record: TapeRecord) -> None:
        """Update the orders that a record reports, or the settings of their instrument."""
        if isinstance(record, InstrumentStateChanged):
            self._phases[record.symbol] = record.phase
        elif isinstance(record, ListingChanged):
            self._max_quantities[record.symbol] = record.max_order_qty
        for report in split_tape_record(record):
            if report.participant == COUNTERPARTY:
                self.house.on_report(report)
            elif isinstance(report, Fill | FillAmended):
                self.holdings.book(report)
            if not isinstance(report, OrderReport) or isinstance(report, StatusReport):
                continue
            if (order := self._by_position.get(report.order_position)) is None:
                continue
            if order.kept is not None:
                if isinstance(report, FillAmended):
                    order.on_late_amendment(order.kept, report)
                continue
            options = report.attributes.options
            if options is not None and options.overrides and (envelope := read_envelope(options.overrides)):
                self._on_envelope(order, report.cause, envelope)
            order.report, order.attributes, order.cl_ord_id = report, report.attributes, report.cl_ord_id
            if isinstance(report, Fill):
                order.fills.append(report)
            elif isinstance(report, FillAmended):
                order.fills = [report if identify_trade(it) == identify_trade(report) else it for it in order.fills]
            elif isinstance(report, OrderReplaced):
                order.replaced_by = self._replaces.get(report.cause)
        self._replaces.pop(record.cause, None)

    def _on_envelope(self, order: ClientOrder, cause: int, envelope: Envelope) -> None:
        """Remember the IDs that a step has set, or take over an order whose end only carries another report."""
        if envelope.message and (kept := self._keep(order.key)):
            report = index_fields(to_fix_4_4(envelope.message))
            changes = sorted(order.changes, key=lambda it: it.fields.get(Tag.CL_ORD_ID) != report.get(Tag.CL_ORD_ID))
            answered = next((it for it in changes if is_answer(report, it, is_reported=True)), None)
            self._on_kept_report(kept, envelope, self._take_answered(answered.position if answered else None))
        elif ids := _list_ids(envelope):
            order.overridden_ids[cause], self._has_corrections = ids, True
            self._by_order_id[order.entry.participant, order.order_id] = order

    def adapt_report(self, session: str, frame: Frame) -> Frame:
        """Return a message of the venue with the IDs that steps have set, and with the kept orders in its totals."""
        changes: dict[bytes, bytes] = {}
        if self._has_corrections and (order := self._find_by_own_id(frame.find(Tag.ORDER_ID))):
            changes = order.list_corrections(frame)
        if self._missed_totals:
            is_cancel = frame.msg_type == ORDER_MASS_CANCEL_REPORT
            id_tag, tag = (
                (Tag.CL_ORD_ID, Tag.TOTAL_AFFECTED_ORDERS)
                if is_cancel
                else (Tag.MASS_STATUS_REQ_ID, Tag.TOT_NUM_REPORTS)
            )
            if (total := frame.find(tag)).isdigit():
                changes[tag] = b"%d" % (int(total) + self._missed_totals.get((session, frame.find(id_tag)), 0))
        if not changes:
            return frame
        return Frame(frame.begin_string, apply_patch([*frame.fields], [[field] for field in changes.items()]))

    # --- instruments

    def get_phase(self, symbol: str) -> TradingPhase:
        """Return the trading phase of an instrument."""
        return self._phases.get(symbol, TradingPhase.CONTINUOUS)

    def find_quote(self, fields: Fields) -> Fraction | None:
        """Return the quoted price at which an order with these fields can trade, if there is one."""
        named = describe(fields.items())
        if named is None:
            return None
        for symbol in self._instruments.list_price_sources(named):
            if (price := self.house.find_price(symbol, fields.get(Tag.SIDE) in _BUYING_SIDES)) is not None:
                return price
        return None

    def _list_fitting(self, request: Request) -> list[str]:
        """Return the venue's symbol for each instrument that a request can mean."""
        named = describe(request.terms)
        return [] if named is None else [listing.symbol for listing in self._instruments.list_fitting(named)]

    def _take_symbol(self, request: Request, order: ClientOrder) -> None:
        """Give a request the instrument of its order, if it can mean that. The proxy may have chosen another one."""
        subject, symbol = request.subject, order.attributes.symbol
        if not isinstance(subject, CancelOrder | ReplaceOrder | StatusRequest) or subject.symbol == symbol:
            return
        if symbol in self._list_fitting(request):
            record, aimed = request.record, replace(subject, symbol=symbol)
            request.record = replace(record, request=aimed) if isinstance(record, PossDupRequest) else aimed

    # --- requests about many orders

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
            and not held.kept
            and held.position < request.position
            and held.participant == request.participant
            and (cancel.whole_participant or held.session == request.session)
            and cancel.symbol in (None, order.attributes.symbol)
            and cancel.side in (None, order.attributes.side, BOOK_SIDES[order.attributes.side])
        ]

    def select_missed(self, request: Request) -> list[Order]:
        """Return the open orders of a mass request that the matcher will miss, and add them to its total.

        Those are the kept orders, and the orders in all but one of the instruments that share the request's symbol.
        """
        mass = request.subject
        if not isinstance(mass, MassRequest) or mass.reject_reason is not None:
            return []
        if isinstance(mass, MassCancel) and self._is_rejected_as_duplicate(request):
            return []
        named = None if mass.symbol is None else describe(request.terms)
        orders: list[Order] = [
            it for it in self._list_kept(request) if not named or may_mean(named, describe(it.terms))
        ]
        if others := {*self._list_fitting(request)} - {mass.symbol} if named else None:
            orders += (
                order
                for position, order in self.orders.items()
                if order.attributes.symbol in others
                and order.entry.participant == request.participant
                and position < request.position
            )
        sides = [SIDE_CODES[side] for side, book_side in BOOK_SIDES.items() if mass.side in (side, book_side)]
        selected = [
            order
            for order in orders
            if order.is_open
            and (mass.whole_participant or order.entry.session == request.session)
            and (mass.side is None or dict(order.terms).get(Tag.SIDE) in sides)
        ]
        if selected or self._missed_totals:
            self._missed_totals[request.session, mass.request_id.encode("latin-1")] = len(selected)
            if len(self._missed_totals) > _MASS_REQUESTS:
                del self._missed_totals[next(iter(self._missed_totals))]
        return selected

    def take_expired(self, now: UtcNs) -> Iterator[KeptOrder]:
        """Yield each kept order once whose ExpireTime(126) has come."""
        while self._expiries and self._expiries[0][0] <= now:
            expire_time, key = heapq.heappop(self._expiries)
            if (order := self.kept.get(key)) is not None and order.expire_time == expire_time:
                yield order

    def _list_kept(self, request: Request) -> Iterator[KeptOrder]:
        """Yield the kept orders that a request's participant has sent before it."""
        entered = ((order, order.entry) for order in self.kept.values())
        return (
            it
            for it, entry in entered
            if entry.participant == request.participant and entry.position < request.position
        )

    def on_connection_state(self, report: ConnectionStateReported) -> list[Order]:
        """If this reports a new cancel on disconnect, return the orders that the matcher did not have."""
        if report.canceled_for == self._canceled_for.get(report.session, 0):
            return []
        self._canceled_for[report.session] = report.canceled_for
        return [
            order
            for order in self.list_all()
            if order.entry.session == report.session
            and order.entry.position < report.cause
            and (isinstance(order, KeptOrder) or order.position is None or order.position > report.cause)
            and (report.good_till_cancel or dict(order.terms).get(Tag.TIME_IN_FORCE) not in OVERNIGHT_CODES)
        ]

    def _forget_ended(self) -> None:
        """Forget all but the latest ended orders, and the IDs that neither an order nor a request has now."""
        for order in [order for order in self.list_all() if not order.is_open][:-_ENDED_ORDERS]:
            if isinstance(order, KeptOrder):
                del self.kept[order.key]
            else:
                del self.orders[order.entry.position]
        orders = self.list_all()
        expiries = {(it, key) for it, key in self._expiries if key in self.kept and self.kept[key].expire_time == it}
        self._expiries = sorted(expiries)
        self._by_position = {order.position: order for order in self.orders.values() if order.position is not None}
        self._by_cl_ord_id = {(order.entry.participant, order.cl_ord_id): order for order in reversed(orders)}
        renamed = (order for order in orders if isinstance(order, KeptOrder) or order.overridden_ids)
        self._by_order_id = {(order.entry.participant, order.order_id): order for order in renamed if order.order_id}
        for order in orders:
            for change in order.changes:
                self._by_cl_ord_id.setdefault((change.participant, change.cl_ord_id), order)
        self._capacity = max(2 * _ENDED_ORDERS, len(self._by_cl_ord_id) + len(self._by_order_id) + len(orders))


def follow(order: Order) -> Order:
    """Return the kept order that has taken an order's place, or else the order itself."""
    return order.kept if isinstance(order, ClientOrder) and order.kept is not None else order


def as_kept(order: Order) -> KeptOrder:
    """Return an order of either kind with FIX fields and decimal amounts, to read its state."""
    return order if isinstance(order, KeptOrder) else order.convert()


def is_busted(fill: Fill | FillAmended | KeptFill) -> bool:
    """Return whether the latest report of a trade has busted it."""
    return not isinstance(fill, Fill) and fill.quantity == 0


def _describe_kept(order: KeptOrder) -> Fields:
    """Return the fields in which the matcher's reports of an order are wrong once the sandbox keeps it."""
    terms = {tag: order.find(tag) for tag in (Tag.SIDE, Tag.ORDER_QTY, Tag.ORD_TYPE, Tag.PRICE)}
    return order.identifiers | {Tag.CL_ORD_ID: order.cl_ord_id.encode("latin-1")} | terms | order.describe_state()


def _attach(request: Request, order: Order) -> None:
    if isinstance(order, KeptOrder):
        request.kept = [order]
    else:
        request.order = order


def _is_representable(request: Request, terms: OrderAttributes) -> bool:
    return not request.exceeds_limits and terms.time_in_force in TIMES_IN_FORCE[terms.order_type]


def _list_ids(envelope: Envelope) -> Fields:
    return {tag: value for (tag, value), *_ in envelope.patch if tag in IDENTIFIER_TAGS and value}


def _enters_script(step: ReleaseRequest) -> bool:
    options = step.request.attributes.options if isinstance(step.request, NewOrder) else None
    return options is not None and options.is_scripted


def identify_trade(fill: Fill | FillAmended) -> tuple[int, int]:
    """Return the cause and the number of a fill's trade."""
    return fill.cause if isinstance(fill, Fill) else fill.trade_cause, fill.trade_number
