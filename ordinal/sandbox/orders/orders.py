"""Tracks the requests and orders of a sandbox's clients, from the records of its symbol partition. Sans-I/O."""

import heapq
from collections.abc import Iterator

from exchange.matching.order_types import TIMES_IN_FORCE
from exchange.partitioners.user_partitioner import split_tape_record
from exchange.records.codec import MAX_INT
from exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION
from exchange.records.trading.ids import split_order_id
from exchange.records.trading.order_entry import (
    BOOK_SIDES,
    SIDE_CODES,
    CancelOrder,
    HeldRequest,
    MassCancel,
    MassRequest,
    NewOrder,
    ReplaceOrder,
    StatusRequest,
    unwrap,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import ADMISSION_REJECTS
from exchange.records.trading.scripts import COUNTERPARTY, EndOrder, ReleaseRequest, ScriptStep, SendMessage
from exchange.records.trading.trade_tape import (
    ConnectionStateReported,
    InstrumentStateChanged,
    ListingChanged,
    OrderCanceled,
    OrderRejected,
    OrderReplaced,
    OrderReport,
    RequestRejected,
    StatusReport,
    TapeRecord,
)
from exchange.records.trading.user_stream import Fill, FillAmended
from exchange.runtime.times import UtcNs
from gateway.fix.codec.fields import Fields
from gateway.fix.dictionary.tags import (
    BUSINESS_MESSAGE_REJECT,
    EXECUTION_REPORT,
    NEW_ORDER_CROSS,
    NEW_ORDER_LIST,
    ORDER_MASS_CANCEL_REPORT,
    REJECT,
    Tag,
)
from gateway.messages.dictionary.echo import PATCH_TAG
from ordinal.sandbox.groups import split_group
from ordinal.sandbox.orders.holdings import Holdings
from ordinal.sandbox.orders.instruments import Instruments, describe, may_mean
from ordinal.sandbox.orders.order import IDENTIFIER_TAGS, Order
from ordinal.sandbox.orders.quotes import HouseBook
from ordinal.sandbox.orders.state_machine import apply_replace, read_order
from ordinal.sandbox.patches import apply_patch, decode_patch
from ordinal.sandbox.release_1_1 import find_old_message
from ordinal.sandbox.rules.requests import Address, Request, read_request
from ordinal.sandbox.rules.rules import ACCEPT
from ordinal.sandbox.wire import Frame, index_fields, split_fields, to_fix_4_4

_BUYING_SIDES = (b"1", b"3", b"B")
"""The values of Side(54) that buy: buy, buy minus, and "as defined" for a multileg order."""
_ENDED_ORDERS = 10_000
"""The minimum number of ended orders that are kept, so that steps can still refer to them."""
_MASS_REQUESTS = 1_000
"""The number of recent mass requests that are remembered, so that a resend of their reports has the right totals."""
_REFUSED_REPLACES = 10_000
"""The number of recent refused replaces whose ClOrdIDs can still be used to refer to their orders."""


class ClientOrders:
    """All clients' orders and unanswered requests, built from the requests, the steps and the trade tape.

    `unanswered` is keyed by the request's position, and `orders` by `Order.key`. Both are in order of arrival.
    """

    def __init__(self, instruments: Instruments) -> None:
        self._instruments = instruments
        self.house = HouseBook()
        self.holdings = Holdings()
        self.unanswered: dict[int, Request] = {}
        self.orders: dict[str, Order] = {}
        self.fix_only_count = 0
        self.latest_entered: Order | None = None
        """The order that was last entered in the matcher. A record can refer to it as LATEST_ORDER."""
        self._by_position: dict[int, Order] = {}
        self._by_cl_ord_id: dict[tuple[str, str], Order] = {}
        self._by_refused_id: dict[tuple[str, str], Order] = {}
        """Orders by the ClOrdID of a refused replace. That ClOrdID stays unused, but a later request may name it."""
        self._by_order_id: dict[tuple[str, bytes], Order] = {}
        """Orders by an OrderID(37) that the venue did not assign. If several get the same ID, the latest wins."""
        self._expiries: list[tuple[int, str]] = []
        """A heap of the times at which FIX-only orders expire, with their keys. A replace can make an item obsolete."""
        self._has_corrections = False
        """Whether any order has overridden IDs or was taken over, so that the venue's reports may need correcting."""
        self._undecided: dict[int, Request | SendMessage] = {}
        """The replaces and takeovers whose outcome is not on the tape yet, by the position of their step."""
        self._missed_totals: dict[tuple[str, bytes], int] = {}
        """By the session and ID of a mass request, the number of its orders that the matcher has missed."""
        self._mass_cancel_ids: dict[tuple[str, str], None] = {}
        """The participant and the ClOrdID of the latest mass cancels."""
        self._capacity = 2 * _ENDED_ORDERS
        self._canceled_for: dict[str, int] = {}
        """By session, the fencing token of its last cancel on disconnect."""
        self._phases: dict[str, TradingPhase] = {}
        self._max_quantities: dict[str, int] = {}

    def list_orders(self, request: Request) -> list[Order]:
        """Return the orders that a request is about. Only a list or a cross has several."""
        return [self.orders[key] for key in request.order_keys if key in self.orders]

    # --- requests

    def on_request(self, position: int, stream: str, record: HeldRequest) -> Request:
        """Add a request of an order stream, and find or create the orders that it is about."""
        request = read_request(position, stream, record)
        if request.needs_answer:
            self.unanswered[position] = request
        subject = request.subject
        if isinstance(subject, NewOrder | ReplaceOrder):
            terms = subject.attributes if isinstance(subject, NewOrder) else subject
            request.exceeds_limits = (terms.quantity or 0) > self._max_quantities.get(terms.symbol, MAX_INT)
        if request.is_refused_replace:
            self._add_refused_replace(request)
        if request.is_refused or self._is_resent_by_token(request):
            return request
        if request.kind == "order":
            self._add_orders(request)
        elif isinstance(subject, MassRequest):
            if isinstance(subject, MassCancel) and subject.reject_reason is None:
                self._add_mass_cancel_id(request)
        elif (order := self._find_order(request)) is not None:
            request.order_keys = (order.key,)
            self._use_symbol_of_order(request, order)
            if request.kind in ("cancel", "replace"):
                order.changes.append(request)
                self._add_cl_ord_id(request, request.cl_ord_id, order)
        elif request.kind == "other" and (list_id := request.fields.get(Tag.LIST_ID)):
            listed = (it for it in self._list_earlier(request) if it.entry.fields.get(Tag.LIST_ID) == list_id)
            request.order_keys = tuple(order.key for order in listed)
        if len(self._by_cl_ord_id) + len(self._by_order_id) + len(self.orders) > 2 * self._capacity:
            self._forget_ended()
        return request

    def _add_refused_replace(self, request: Request) -> None:
        key = request.participant, request.cl_ord_id
        if key in self._by_cl_ord_id or (order := self._find_order(request)) is None:
            return
        request.order_keys, self._by_refused_id[key] = (order.key,), order
        if len(self._by_refused_id) > _REFUSED_REPLACES:
            del self._by_refused_id[next(iter(self._by_refused_id))]

    def _is_resent_by_token(self, request: Request) -> bool:
        """Return whether a request is the member API's retry of an order or a replace. A retry runs no rule of its own.

        If the original request has no answer yet, its answer will be addressed to the retry. Otherwise the matcher
        answers the retry.
        """
        if not request.is_from_token or request.kind not in ("order", "replace"):
            return False
        known = self._by_cl_ord_id.get((request.participant, request.cl_ord_id))
        if known is None or known.in_matcher is None:
            return False
        request.steps, identity = (ACCEPT,), (request.session, request.kind, request.cl_ord_id)
        for first in (known.entry, *known.changes):
            if not first.is_answered and (first.session, first.kind, first.cl_ord_id) == identity:
                first.change(sequence_index=request.subject.sequence_index, msg_seq_num=request.subject.msg_seq_num)
                self._take_answered(request.position)
        return True

    def _add_orders(self, request: Request) -> None:
        subject, may_be_fix_only = request.subject, bool(request.message) and not request.is_from_token
        known = self._by_cl_ord_id.get((request.participant, request.cl_ord_id))
        if may_be_fix_only and known is not None and request.fields.get(Tag.POSS_RESEND) == b"Y":
            request.ask_for_status()  # FIX 4.4 vol. 2, PossResend
            request.order_keys = (known.key,)
            return
        if isinstance(subject, NewOrder) and (not may_be_fix_only or _is_representable(request, subject)):
            orders = [Order.for_matcher(request, subject)]
        else:
            orders = [*_split_orders(request)] if may_be_fix_only else []
            self.fix_only_count += len(orders)
        request.order_keys = tuple(order.key for order in orders)
        for order in orders:
            self.orders[order.key] = order
            self._add_cl_ord_id(request, order.state.cl_ord_id, order)

    def _add_cl_ord_id(self, request: Request, cl_ord_id: str, order: Order) -> None:
        key = request.participant, cl_ord_id
        if (known := self._by_cl_ord_id.get(key)) is None:
            self._by_cl_ord_id[key] = order
        elif known.in_matcher is None or not request.is_from_token:  # the member API repeats a cancel on purpose
            request.is_duplicate = True

    def _add_mass_cancel_id(self, request: Request) -> None:
        key = request.participant, request.cl_ord_id
        request.is_duplicate, self._mass_cancel_ids[key] = key in self._mass_cancel_ids, None
        if len(self._mass_cancel_ids) > _MASS_REQUESTS:
            del self._mass_cancel_ids[next(iter(self._mass_cancel_ids))]

    def _find_order(self, request: Request) -> Order | None:
        """Find a request's order by an OrderID(37) of the venue, or else by its ClOrdID, or by any other OrderID."""
        participant, order_id = request.participant, request.fields.get(Tag.ORDER_ID, b"")
        is_change = request.kind in ("cancel", "replace")
        cl_ord_id = getattr(request.subject, "orig_cl_ord_id", "") if is_change else request.cl_ord_id
        found = (
            (self._find_by_own_id(order_id) if order_id else None)
            or self._by_cl_ord_id.get((participant, cl_ord_id))
            or self._by_order_id.get((participant, order_id))
            or (self._by_refused_id.get((participant, cl_ord_id)) if is_change else None)
        )
        if found is None or found.entry.participant != participant:
            return None
        return None if request.is_from_token and found.in_matcher is None else found

    def find_sent(self, sender: Address, cl_ord_id: str) -> Order | None:
        """Return the order for which a session has used a ClOrdID."""
        order = self._by_cl_ord_id.get((sender.participant, cl_ord_id))
        return order if order is not None and order.entry.session == sender.session else None

    def _find_by_own_id(self, order_id: bytes) -> Order | None:
        partition, position = split_order_id(order_id.decode("latin-1"))
        return self._by_position.get(position) if partition == DEFAULT_SYMBOL_PARTITION else None

    def _list_earlier(self, request: Request) -> Iterator[Order]:
        """Yield the orders that a request's participant has sent before it."""
        for order in self.orders.values():
            if order.entry.participant == request.participant and order.entry.position < request.position:
                yield order

    # --- steps

    def on_published(self, step: ScriptStep, order: Order | None) -> bool:
        """Apply the effects of a just-published record that depend neither on its position nor on the matcher.

        Return False if more remains, which `on_step` applies when the record is read back from the log.
        """
        if order is not None:
            order.steps_under_way += 1
        if isinstance(step, SendMessage):
            if step.order_position is None:
                self._on_message(step)
            return step.order_position is None
        if isinstance(step, ReleaseRequest):
            self._mark_answered(self.unanswered.get(step.held or -1))
            if isinstance(unwrap(step.request), NewOrder) and not step.is_rejected:
                self.latest_entered = order
                if order is not None and order.in_matcher is not None:
                    order.in_matcher.is_in_book = _enters_book(step)
        return not isinstance(step, ReleaseRequest)

    def on_step(self, position: int, step: ScriptStep) -> None:
        """Apply a script record that was read from the log. A new order learns its position here."""
        step = self._convert_old_step(step)
        if isinstance(step, SendMessage):
            if step.order_position is None:
                self._on_message(step)
            else:
                self._undecided[position] = step
        elif isinstance(step, ReleaseRequest) and (request := self._take_answered(step.held)) is not None:
            if request.kind == "replace":
                self._undecided[position] = request
            elif request.kind == "order":
                for order in self.list_orders(request):
                    self._on_entry(position, step, order)

    def _on_entry(self, position: int, step: ReleaseRequest, order: Order) -> None:
        if order.in_matcher is not None and isinstance(unwrap(step.request), NewOrder):
            order.on_entered(position, _enters_book(step))
            self._by_position[position] = order
        else:
            self._discard(order)

    def _convert_old_step(self, step: ScriptStep) -> ScriptStep:
        """Convert a step of release 1.1 that contains a message to a SendMessage. Return any other step as it is."""
        if isinstance(step, SendMessage) or not (message := find_old_message(step.overrides)):
            return step
        if isinstance(step, ReleaseRequest) and isinstance(step.request, CancelOrder):
            is_report = split_fields(message)[0][1] == EXECUTION_REPORT
            answered, key = step.held, step.request.orig_cl_ord_id if is_report else None
        elif isinstance(step, EndOrder) and (order := self._by_position.get(step.order_position or -1)):
            cl_ord_id = dict(split_fields(message)).get(Tag.CL_ORD_ID)
            named = (it.position for it in order.changes if it.fields.get(Tag.CL_ORD_ID) == cl_ord_id)
            answered, key = next(named, None), order.key
        else:
            return step
        return SendMessage(
            participant=step.participant,
            order_position=step.order_position,
            overrides=step.overrides,
            status=None,
            session="",
            route=b"",
            message=message,
            is_verbatim=True,
            is_copied=True,
            held=answered,
            order_key=key,
        )

    def _mark_answered(self, request: Request | None) -> None:
        if request is not None and not request.is_answered:
            request.is_answered = True
            for order in self.list_orders(request):
                order.on_answered(request)

    def _take_answered(self, position: int | None) -> Request | None:
        request = None if position is None else self.unanswered.pop(position, None)
        self._mark_answered(request)
        return request

    def _discard(self, order: Order) -> None:
        """End an order that the venue or a Reject(3) has refused, and leave its ClOrdID unused."""
        order.discard()
        if self._by_cl_ord_id.get(key := (order.entry.participant, order.state.cl_ord_id)) is order:
            del self._by_cl_ord_id[key]

    def _on_message(self, step: SendMessage) -> None:
        answered, order = self._take_answered(step.held), self.orders.get(step.order_key or "")
        if order is not None:
            if order.in_matcher is not None:
                self.fix_only_count, self._has_corrections = self.fix_only_count + 1, True
            scheduled_expiry = -1 if order.in_matcher is not None or not order.order_id else order.expire_time
            order.on_message(index_fields(to_fix_4_4(split_fields(step.message))) | _list_ids(step.overrides), answered)
            if order.expire_time not in (-1, scheduled_expiry):
                heapq.heappush(self._expiries, (order.expire_time, order.key))
            self._by_order_id[order.entry.participant, order.order_id] = order
            self._take_answered(order.entry.position)
        elif answered is not None and answered.kind == "order":
            for order in self.list_orders(answered):
                self._discard(order)
        elif answered is not None and split_fields(step.message)[0][1] in (REJECT, BUSINESS_MESSAGE_REJECT):
            self._forget_cl_ord_id(answered)

    def _forget_cl_ord_id(self, refused: Request) -> None:
        if refused.kind in ("cancel", "replace") and refused.order_keys and not refused.is_duplicate:
            self._by_cl_ord_id.pop((refused.participant, refused.cl_ord_id), None)

    # --- the tape

    def on_tape_record(self, record: TapeRecord) -> None:
        """Update the orders that a record reports, or the settings of their instrument."""
        undecided = self._undecided.pop(record.cause, None)
        if isinstance(record, InstrumentStateChanged):
            self._phases[record.symbol] = record.phase
        elif isinstance(record, ListingChanged):
            self._max_quantities[record.symbol] = record.max_order_qty
        elif isinstance(record, OrderCanceled) and isinstance(undecided, SendMessage):
            self._on_message(undecided)
        for report in split_tape_record(record):
            if report.participant == COUNTERPARTY:
                self.house.on_report(report)
                continue
            if isinstance(report, Fill | FillAmended):
                self.holdings.book(report)
            if isinstance(report, OrderReport) and not isinstance(report, StatusReport):
                if (order := self._by_position.get(report.order_position)) is not None:
                    self._on_order_report(order, report, undecided)
            elif isinstance(report, OrderRejected | RequestRejected) and report.reject_reason in ADMISSION_REJECTS:
                if (order := self._by_position.get(report.cause)) is not None:
                    self._discard(order)
                # A replace that the gateway has refused never took its ClOrdID, so there is nothing to forget.
                elif isinstance(undecided, Request) and not undecided.is_refused:
                    self._forget_cl_ord_id(undecided)

    def _on_order_report(self, order: Order, report: OrderReport, undecided: Request | SendMessage | None) -> None:
        matched, options = order.in_matcher, report.attributes.options
        if matched is not None and options is not None and options.overrides and (ids := _list_ids(options.overrides)):
            matched.overridden_ids[report.cause], self._has_corrections = ids, True
            self._by_order_id[order.entry.participant, order.order_id] = order
        if matched is not None and isinstance(report, OrderReplaced) and isinstance(undecided, Request):
            matched.message = apply_replace(matched.read_state(order.state), undecided).message
        order.on_report(report)

    def adapt_report(self, session: str, frame: Frame) -> Frame:
        """Correct a message of the venue: insert the IDs that steps have set, and add missed orders to mass totals."""
        changes: Fields = {}
        if self._has_corrections and (order := self._find_by_own_id(frame.find(Tag.ORDER_ID))):
            changes = order.list_corrections(frame)
        if self._missed_totals:
            is_cancel = frame.msg_type == ORDER_MASS_CANCEL_REPORT
            id_tag = Tag.CL_ORD_ID if is_cancel else Tag.MASS_STATUS_REQ_ID
            tag = Tag.TOTAL_AFFECTED_ORDERS if is_cancel else Tag.TOT_NUM_REPORTS
            if (total := frame.find(tag)).isdigit():
                changes[tag] = b"%d" % (int(total) + self._missed_totals.get((session, frame.find(id_tag)), 0))
        if not changes:
            return frame
        return Frame(frame.begin_string, apply_patch([*frame.fields], [[field] for field in changes.items()]))

    # --- instruments

    def get_phase(self, symbol: str) -> TradingPhase:
        """Return the trading phase of an instrument."""
        return self._phases.get(symbol, TradingPhase.CONTINUOUS)

    def find_quote(self, fields: Fields) -> int | None:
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

    def _use_symbol_of_order(self, request: Request, order: Order) -> None:
        """Give a request the venue symbol of its order, if the request's description fits that instrument.

        If several instruments fit, the proxy may have chosen a different one.
        """
        if order.in_matcher is not None and isinstance(request.subject, CancelOrder | ReplaceOrder | StatusRequest):
            symbol = order.in_matcher.attributes.symbol
            if request.symbol != symbol and symbol in self._list_fitting(request):
                request.change(symbol=symbol)

    # --- events of many orders

    def select_missed(self, request: Request, mass: MassRequest) -> list[Order]:
        """Return the open orders of a mass request that the matcher will miss, and add them to the request's total.

        The matcher misses FIX-only orders, and orders that have no report yet. If several instruments share the
        request's symbol, it also misses the orders in all but one of them.
        """
        if mass.reject_reason is not None or (isinstance(mass, MassCancel) and self._is_used_in_matcher(request)):
            return []
        named = None if mass.symbol is None else describe(request.terms)
        symbols = {mass.symbol, *self._list_fitting(request)}
        sides = [SIDE_CODES[side] for side, book_side in BOOK_SIDES.items() if mass.side in (side, book_side)]

        def is_missed(order: Order) -> bool:
            if order.in_matcher is None:
                return not named or may_mean(named, describe(order.state.terms))
            symbol = order.in_matcher.attributes.symbol
            return not order.entry.is_answered if mass.symbol in (None, symbol) else symbol in symbols

        selected = [
            order
            for order in self._list_earlier(request)
            if is_missed(order)
            and order.state.is_open
            and (mass.whole_participant or order.entry.session == request.session)
            and (mass.side is None or order.state.find(Tag.SIDE) in sides)
        ]
        if selected or self._missed_totals:
            self._missed_totals[request.session, mass.request_id.encode("latin-1")] = len(selected)
            if len(self._missed_totals) > _MASS_REQUESTS:
                del self._missed_totals[next(iter(self._missed_totals))]
        return selected

    def _is_used_in_matcher(self, request: Request) -> bool:
        """Return whether the matcher will reject a mass cancel because its ClOrdID is a duplicate."""
        order = self._by_cl_ord_id.get((request.participant, request.cl_ord_id))
        return request.is_duplicate or (order is not None and order.in_matcher is not None and order.entry.is_answered)

    def take_expired(self, now: UtcNs) -> Iterator[Order]:
        """Yield each FIX-only order whose ExpireTime(126) has come."""
        while self._expiries and self._expiries[0][0] <= now:
            expire_time, key = heapq.heappop(self._expiries)
            if (order := self.orders.get(key)) is not None and order.expire_time == expire_time:
                yield order

    def on_connection_state(self, report: ConnectionStateReported) -> list[Order]:
        """If the report shows a new cancel on disconnect, return the affected orders that the matcher did not have."""
        if report.canceled_for == self._canceled_for.get(report.session, 0):
            return []
        self._canceled_for[report.session] = report.canceled_for
        return [
            order
            for order in self.orders.values()
            if order.entry.session == report.session
            and order.entry.position < report.cause
            and ((matched := order.in_matcher) is None or matched.position is None or matched.position > report.cause)
            and (report.good_till_cancel or not order.state.is_overnight)
        ]

    def _forget_ended(self) -> None:
        """Drop all but the latest ended orders, and the IDs that no current order or request uses."""
        for order in [it for it in self.orders.values() if not it.is_open and not it.changes][:-_ENDED_ORDERS]:
            del self.orders[order.key]
        orders = self.orders.values()
        self.fix_only_count = sum(order.in_matcher is None for order in orders)
        self._expiries = sorted(
            {(time, key) for time, key in self._expiries if key in self.orders and self.orders[key].expire_time == time}
        )
        self._by_position = {key: it for key, it in self._by_position.items() if it.key in self.orders}
        self._by_cl_ord_id = {
            (owner, cl_ord_id): it
            for (owner, cl_ord_id), it in self._by_cl_ord_id.items()
            if it.key in self.orders
            and (cl_ord_id == it.cl_ord_id or any(cl_ord_id == change.cl_ord_id for change in it.changes))
        }
        self._by_order_id = {
            (owner, order_id): it
            for (owner, order_id), it in self._by_order_id.items()
            if it.key in self.orders and order_id == it.order_id
        }
        self._capacity = max(2 * _ENDED_ORDERS, len(self._by_cl_ord_id) + len(self._by_order_id) + len(orders))


def _split_orders(request: Request) -> Iterator[Order]:
    """Yield the FIX-only orders of a request: one for each entry of a list or side of a cross, and otherwise one."""
    count = {NEW_ORDER_LIST: Tag.NO_ORDERS, NEW_ORDER_CROSS: Tag.NO_SIDES}.get(request.msg_type)
    entries, shared = split_group(request.terms, count, count == Tag.NO_ORDERS) if count else ([[]], [*request.terms])
    for number, entry in enumerate(entries, 1):
        own = dict(entry)
        terms = [*entry, *(field for field in shared if field[0] not in own)]
        if cl_ord_id := dict(reversed(terms)).get(Tag.CL_ORD_ID):
            key = f"{request.key}-{number}" if count else request.key
            yield Order(key, request, read_order(cl_ord_id.decode("latin-1"), terms))


def _is_representable(request: Request, order: NewOrder) -> bool:
    terms = order.attributes
    return not request.exceeds_limits and terms.time_in_force in TIMES_IN_FORCE[terms.order_type]


def _enters_book(step: ReleaseRequest) -> bool:
    order = unwrap(step.request)
    options = order.attributes.options if isinstance(order, NewOrder) else None
    return not step.is_rejected and (options is None or not options.is_scripted)


def _list_ids(overrides: bytes) -> Fields:
    """Return the IDENTIFIER_TAGS that a step sets."""
    patch = decode_patch(dict(split_fields(overrides)).get(PATCH_TAG, b""))
    return {tag: value for (tag, value), *_ in patch if tag in IDENTIFIER_TAGS and value}
