"""Handles the requests about one order: new orders, cancels, cancel/replaces and status requests.

Checks follow the reject precedence of docs/reference/rules.md: if several fail, the first is reported. Add a new limit
on orders to order_limits.py, so that it applies to both new orders and replaces.
"""

from typing import NamedTuple

from msgspec import structs

from exchange.matching.budgets import Credit, ParkedRequest
from exchange.matching.cl_ord_ids import ClOrdIds, ResolvedOrder, is_moved_order, resolve_order
from exchange.matching.executor import Executor
from exchange.matching.handlers.credit import MUST_WAIT, CreditHandler, Wait
from exchange.matching.handlers.stops import StopHandler
from exchange.matching.instrument import TradedInstrument, find_market_limit
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market, OrderSource
from exchange.matching.order_book import Order
from exchange.matching.order_limits import OrderLimits
from exchange.matching.order_types import (
    DAY,
    GOOD_TILL_CANCEL,
    GOOD_TILL_DATE,
    IMMEDIATE_OR_CANCEL,
    LIMIT,
    LIMIT_TYPES,
    MARKET,
    MARKET_TO_LIMIT,
    STOP,
    STOP_LIMIT,
    STOP_TYPES,
)
from exchange.matching.order_validation import (
    NO_OPTIONS,
    build_reject,
    check_min_notional,
    validate_listing,
    validate_order_attributes,
    validate_replace_attributes,
)
from exchange.matching.quotas import ORDER_RECORDS, Work
from exchange.matching.refused_replaces import count_allowed_lots
from exchange.matching.tape_writer import TapeWriter
from exchange.matching.volatility import note_replace
from exchange.matching.waiting_replaces import retreat, takes_risk_away
from exchange.records.platform.venue_time import MAX_CLOCK_STEP_NS
from exchange.records.trading.credit import BlockOrders
from exchange.records.trading.order_entry import (
    ANY_SYMBOL,
    NO_ORDER,
    CancelOrder,
    ChangeRequest,
    InvalidCancel,
    InvalidOrder,
    InvalidReplace,
    InvalidRequest,
    NewOrder,
    OrderAttributes,
    OrderOptions,
    PossDupRequest,
    RefusedReplace,
    ReplaceOrder,
    StatusRequest,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import (
    ADMISSION_REJECTS,
    REJECT_CATEGORIES,
    UNIT_REJECTS,
    Reject,
    RejectCategory,
    RejectReason,
)
from exchange.records.trading.trade_tape import CancelReason, Requester
from exchange.runtime.times import MILLISECOND_NS, UtcNs

_ORDERS = Work.ORDERS
_MIN_DELAY_NS = -MAX_CLOCK_STEP_NS
_REQUESTED = CancelReason.REQUESTED
_CONTINUOUS = TradingPhase.CONTINUOUS
_DELISTED = TradingPhase.DELISTED
_SAFE_MODE = Reject(RejectReason.SAFE_MODE)
_OVERTAKEN = Reject(RejectReason.CREDIT_UNAVAILABLE, "a later replace was refused while this one waited for funds")
_PLAIN_TIMES_IN_FORCE = frozenset({DAY, GOOD_TILL_CANCEL, IMMEDIATE_OR_CANCEL})

_TYPES_BEFORE_TRIGGER = {MARKET: STOP, LIMIT: STOP_LIMIT}


class OrdersInScope(NamedTuple):
    """The orders visible to a drop-copy session: those with one of these accounts or from one of these sessions."""

    accounts: frozenset[str]
    sessions: frozenset[str]

    def includes(self, order: Order) -> bool:
        """Return whether the order is in scope."""
        return order.session in self.sessions or order.attributes.account in self.accounts


class OrderHandler:
    """Validates and carries out the requests that enter, change or ask about one order.

    Several methods share these parameters:

    - `delay_ns` is the time from the gateway's receipt of the request to its sequencing.
    - `stale` is true for a resent request that is too old to execute.
    - `parked` is given when a request is handled again after it has waited for funds.
    """

    def __init__(
        self,
        market: Market,
        tape: TapeWriter,
        live: LiveOrders,
        executor: Executor,
        stops: StopHandler,
        credit: CreditHandler,
    ) -> None:
        self._market = market
        self._tape = tape
        self._live = live
        self._executor = executor
        self._stops = stops
        self._credit = credit
        self._limits = OrderLimits(market, tape)

    def on_new_order(
        self,
        source: OrderSource,
        request: NewOrder,
        delay_ns: int,
        stale: bool = False,
        parked: ParkedRequest | None = None,
    ) -> None:
        """Accept and execute a new order, park it until it has funds, or reject it."""
        attributes = request.attributes
        instrument = self._market.instruments.get(attributes.symbol)
        reject = None if parked else self._validate_request(source, request.cl_ord_id, delay_ns, stale)
        if reject is not None or instrument is None:
            self._reject_order(source, request, reject or Reject(RejectReason.UNKNOWN_SYMBOL), parked)
            return

        order_type, quantity, price = attributes.order_type, attributes.quantity, attributes.price
        is_plain = _is_plain(attributes, instrument)
        if not is_plain and order_type not in LIMIT_TYPES:
            price = find_market_limit(attributes, instrument) if order_type == MARKET_TO_LIMIT else None
            attributes = structs.replace(attributes, price=price)
        if request.units != instrument.units or instrument.phase is _DELISTED:
            reason = validate_listing(request, instrument)
        else:
            reason = validate_order_attributes(order_type, attributes.time_in_force, price, quantity, instrument)
        if reason is not None:
            self._reject_order(source, request, build_reject(reason, instrument, quantity, price), parked)
            return

        if reject := self._limits.check(source, request, attributes, instrument, is_plain, parked):
            self._reject_order(source, request, reject, parked)
            return
        position = self._tape.cause if parked is None else parked.position
        order = Order(source.participant, source.session, request.route, position, request.cl_ord_id, attributes)
        if source.participant in self._market.credit and not self._admit_on_credit(source, request, order, parked):
            return
        if is_plain:
            self._executor.enter_plain(instrument, order, request)
        else:
            self._tape.write_accepted(order, request)
            self._executor.execute(order)
        if instrument.must_run_stops:
            self._stops.run(instrument)

    def on_cancel(self, source: OrderSource, request: CancelOrder) -> None:
        """Cancel an order, or reject the request. A cancel is never rejected as late or stale."""
        target = resolve_order(source.ids, request.orig_cl_ord_id, request.order_position)
        if target is None:
            request, target = _follow_rejected_replace(source.ids, request)
        elif source.ids is not None and request.orig_cl_ord_id in source.ids.parked_replaces:
            # The cancel's OrigClOrdID belongs to a replace that still waits for funds, so it is not the order's current
            # ClOrdID, and validation would reject it. Identify the order by its position instead.
            request = structs.replace(request, order_position=target.order.position)
        reject = self._validate_request(source, request.cl_ord_id, is_cancel=True) or _validate_target(request, target)
        if reject is not None:
            self._reject_change(source, request, target, reject)
            return
        assert source.ids is not None and target is not None
        order = target.order
        source.ids.remember(request.cl_ord_id, order.position, None, self._market.remembered_orders)
        self._live.cancel(order, _REQUESTED, _accept_change(source, request, order), ends_event=True)

    def on_replace(
        self,
        source: OrderSource,
        request: ReplaceOrder,
        delay_ns: int,
        stale: bool = False,
        parked: ParkedRequest | None = None,
    ) -> None:
        """Execute a cancel/replace, park it until it has funds, or reject it."""
        target = resolve_order(source.ids, request.orig_cl_ord_id, request.order_position)
        if target is None:
            request, target = _follow_rejected_replace(source.ids, request)
        if parked is not None and target is not None and target.order.position != parked.order_position:
            target = None  # the original order has been forgotten, and a newer order has reused its ClOrdID
        obstacle: Reject | Wait | None
        obstacle = self._validate_request(source, request.cl_ord_id, delay_ns, stale, is_charged=parked is not None)
        if obstacle is None and parked is None and source.participant in self._market.credit:
            obstacle = MUST_WAIT if target is not None and self._has_parked_request(target.order) else None
        if obstacle is None:
            obstacle = self._try_replace(source, request, target, parked.position if parked else self._tape.cause)
        if obstacle is MUST_WAIT:
            assert target is not None
            if parked is None:
                obstacle = self._begin_wait(source, request, target)
            else:
                obstacle = self._credit.park(source.participant, parked)
        if obstacle is not None:
            self._reject_change(source, request, target, obstacle, parked)

    def release(self, participant: str, credit: Credit, block: BlockOrders | None = None) -> None:
        """Retry a participant's parked stops, and then its parked requests.

        Each of the two queues is retried oldest first, until an entry still has to wait.

        `block` is given if the ledger has blocked the participant's account. The parked requests that it covers are
        then rejected. In safe mode, or if the budgets are suspended, all parked requests are rejected.
        """
        self._stops.release(participant, credit)
        ids = self._market.participants[participant]
        while credit.parked:
            parked = credit.unpark(next(iter(credit.parked)))
            source, request = OrderSource(participant, parked.session, ids), parked.request
            if isinstance(request, NewOrder):
                self._live.unpark(ids.live_positions[parked.position])
            if (
                reject := _SAFE_MODE
                if self._market.is_in_safe_mode
                else self._credit.check_release(credit, parked, block)
            ):
                self.reject(source, request, reject, parked)
            elif isinstance(request, NewOrder):
                self.on_new_order(source, request, 0, parked=parked)
            else:
                self.on_replace(source, request, 0, parked=parked)
            if parked.position in credit.parked:
                return

    def on_invalid(self, source: OrderSource, request: InvalidOrder | InvalidRequest, stale: bool = False) -> None:
        """Reject a request with the reason that the gateway found.

        A reason of higher precedence replaces it, unless the gateway did not admit the request.
        """
        reject = Reject(request.reject_reason, request.detail)
        if reject.reason not in ADMISSION_REJECTS:
            instrument = self._market.instruments.get(request.symbol)
            if instrument is not None and instrument.phase is TradingPhase.DELISTED and reject.reason in UNIT_REJECTS:
                reject = Reject(RejectReason.INSTRUMENT_DELISTED)
            is_cancel = isinstance(request, InvalidCancel)
            # If the gateway found the request stale, validate it as stale here too. Otherwise a kill switch or safe
            # mode would replace the reason STALE_ORDER, which has higher precedence.
            if self._market.rules.refused_replace_reduces_order:
                stale = stale or reject.reason is RejectReason.STALE_ORDER
            reject = self._validate_request(source, request.cl_ord_id, stale=stale, is_cancel=is_cancel) or reject
        if isinstance(request, InvalidOrder):
            self._reject_order(source, request, reject)
        else:
            self._reject_change(source, request, _find_target(source.ids, request), reject)

    def reject(
        self,
        source: OrderSource,
        request: NewOrder | ChangeRequest,
        reject: Reject,
        parked: ParkedRequest | None = None,
    ) -> None:
        """Reject a request without executing it. An unknown participant or a duplicate ClOrdID overrides `reject`."""
        reject = self._validate_request(source, request.cl_ord_id, is_cancel=True) or reject
        if isinstance(request, NewOrder):
            self._reject_order(source, request, reject, parked)
        else:
            self._reject_change(source, request, _find_target(source.ids, request), reject, parked)

    def on_status(self, source: OrderSource, request: StatusRequest, scope: OrdersInScope | None = None) -> None:
        """Report an order's status, without consuming a ClOrdID. An order outside `scope` is reported as unknown."""
        target = resolve_order(source.ids, request.cl_ord_id, request.order_position)
        by_order_id = request.order_position is not None  # OrderID is sufficient: symbol and side are ignored
        is_lookup = request.order_position == NO_ORDER and request.symbol == ANY_SYMBOL
        if source.ids is None:
            self._tape.write_status_unknown(source, request, RejectReason.UNKNOWN_PARTICIPANT)
        elif is_lookup and scope is None and self._market.rules.looks_up_cl_ord_ids:
            self._look_up(source, source.ids, request)
        elif not by_order_id and request.symbol not in self._market.instruments:
            self._tape.write_status_unknown(source, request, RejectReason.UNKNOWN_SYMBOL)
        elif target is None and not by_order_id and scope is None and is_moved_order(source.ids, request.cl_ord_id):
            self._tape.write_status_unknown(source, request, RejectReason.ORDER_MOVED)
        elif target is None or (scope is not None and not scope.includes(target.order)):
            self._tape.write_status_unknown(source, request, RejectReason.UNKNOWN_ORDER)
        elif not by_order_id and not target.matches(request.symbol, request.side):
            self._tape.write_status_unknown(source, request, RejectReason.ORDER_MISMATCH)
        else:
            self._tape.write_status(source, request, target)

    def _look_up(self, source: OrderSource, ids: ClOrdIds, request: StatusRequest) -> None:
        """Answer a status request that gives only a ClOrdID (decision 250).

        If no order has that ID, the reason in the reply tells three cases apart:
        - DUPLICATE_CL_ORD_ID: another kind of request, or a rejected order, has used the ID.
        - UNKNOWN_ORDER: the ID may have been used and forgotten.
        - UNUSED_CL_ORD_ID: the ID was never used.
        """
        if (target := resolve_order(ids, request.cl_ord_id, None)) is not None:
            self._tape.write_status(source, request, target)
        elif ids.is_used(request.cl_ord_id):
            self._tape.write_status_unknown(source, request, RejectReason.DUPLICATE_CL_ORD_ID)
        elif ids.has_forgotten:
            self._tape.write_status_unknown(source, request, RejectReason.UNKNOWN_ORDER)
        else:
            self._tape.write_status_unknown(source, request, RejectReason.UNUSED_CL_ORD_ID)

    def on_poss_dup(self, source: OrderSource, poss_dup: PossDupRequest, delay_ns: int) -> None:
        """Execute a resent order or cancel/replace at most once, and only if it is not stale."""
        request = poss_dup.request
        canceled_at = self._market.connections.canceled_at(source.participant, source.session)
        stale = _is_stale(poss_dup, self._tape.now, canceled_at)
        is_known = poss_dup.poss_resend and resolve_order(source.ids, request.cl_ord_id, None) is not None
        if is_known and isinstance(request, NewOrder | InvalidOrder):
            # The order is already known, so report its status and do not enter it again (FIX 4.4 vol. 2, PossResend).
            self.on_status(source, _build_status_request(request))
        elif isinstance(request, NewOrder):
            self.on_new_order(source, request, delay_ns, stale)
        elif isinstance(request, ReplaceOrder):
            self.on_replace(source, request, delay_ns, stale)
        else:
            self.on_invalid(source, request, stale)

    def _admit_on_credit(
        self, source: OrderSource, request: NewOrder, order: Order, parked: ParkedRequest | None
    ) -> bool:
        """Return True if a valid new order has its funds. Otherwise park or reject it, and return False."""
        obstacle = self._credit.check(source.participant, order.attributes, order.position)
        if obstacle is MUST_WAIT:
            parked = parked or self._build_parked(source, request, order.position)
            if reject := self._credit.park(source.participant, parked, order):
                self._reject_order(source, request, reject)
        elif obstacle is not None:
            self._reject_order(source, request, obstacle, parked)
        return obstacle is None

    def _try_replace(
        self, source: OrderSource, request: ReplaceOrder, target: ResolvedOrder | None, position: int
    ) -> Reject | Wait | None:
        """Try to execute a cancel/replace that was sequenced at `position`.

        Return None if it was executed, a Reject if it must be rejected, or MUST_WAIT if it must wait for funds.
        """
        if target is not None:
            request = _drop_repeats(request, target.order.attributes)
        if reject := self._validate_replace(request, target) or _validate_target(request, target, request.account):
            return reject
        assert target is not None
        order, instrument = target.order, self._market.instruments[request.symbol]
        attributes = _merge_attributes(order, request)
        is_plain, keeps_priority = _is_plain(attributes, instrument), order.keeps_priority(attributes)
        obstacle: Reject | Wait | None
        obstacle = self._limits.check(source, request, attributes, instrument, is_plain, None, order, keeps_priority)
        if obstacle is None and order.participant in self._market.credit:
            obstacle = self._credit.check(order.participant, attributes, position, order)
        if obstacle is None:
            self._executor.replace(order, attributes, _accept_change(source, request, order), is_plain, keeps_priority)
            if instrument.must_run_stops:
                self._stops.run(instrument)
        return obstacle

    def _begin_wait(self, source: OrderSource, request: ReplaceOrder, target: ResolvedOrder) -> Reject | None:
        """Park a cancel/replace that has just arrived, and apply its retreat. Or return why it must be rejected."""
        market, order = self._market, target.order
        retreats = (
            market.rules.waiting_replace_retreats
            and self._is_valid_change(source, request, target)
            and takes_risk_away(market.credit[order.participant], order, request)
        )
        # A replace behind an earlier request for its order is checked only after the wait. But its terms are about to
        # apply, and must not take the order outside the band.
        if retreats and self._has_parked_request(order):
            terms, instrument = _drop_repeats(request, order.attributes), market.instruments[request.symbol]
            attributes = _merge_attributes(order, terms)
            is_plain, stays = _is_plain(attributes, instrument), order.keeps_priority(attributes)
            if reject := self._limits.check(source, terms, attributes, instrument, is_plain, None, order, stays):
                return reject
        reject = self._credit.park(source.participant, self._build_parked(source, request, order.position))
        if reject is None and retreats:
            retreat(market, self._live, self._tape, order, request)
        return reject

    def _is_valid_change(self, source: OrderSource, request: ReplaceOrder, target: ResolvedOrder) -> bool:
        """Return whether a cancel/replace identifies a live order, and is valid in itself.

        One that waits behind an earlier request for its order has had none of these checks yet.
        """
        assert source.ids is not None
        if not target.matches(request.symbol, request.side) or not _could_change(source.ids, request, target.order):
            return False
        is_current = request.units == self._market.instruments[request.symbol].units
        return is_current and self._is_valid_in_itself(request, target)

    def _build_parked(
        self, source: OrderSource, request: NewOrder | ReplaceOrder, order_position: int
    ) -> ParkedRequest:
        return ParkedRequest(self._tape.cause, self._tape.now, source.session, request, order_position)

    def _has_parked_request(self, order: Order) -> bool:
        """Return whether an order, or a cancel/replace of it, waits for funds.

        A further replace must then wait too, because its checks depend on the outcome of the parked request.
        """
        replaced = self._market.participants[order.participant].parked_replaces.values()
        return order.position in self._market.credit[order.participant].parked or order.position in replaced

    def _validate_request(
        self,
        source: OrderSource,
        cl_ord_id: str,
        delay_ns: int = 0,
        stale: bool = False,
        is_cancel: bool = False,
        is_charged: bool = False,
    ) -> Reject | None:
        if source.ids is None:
            return Reject(RejectReason.UNKNOWN_PARTICIPANT)
        if source.ids.is_used(cl_ord_id):
            return Reject(RejectReason.DUPLICATE_CL_ORD_ID)
        market, is_free = self._market, is_cancel or is_charged
        if not is_free and (reject := market.quotas.admit(source.participant, _ORDERS, ORDER_RECORDS, self._tape.now)):
            return reject
        limit = market.stall_timeout_ns
        if delay_ns > limit:
            return Reject(
                RejectReason.LATE_ORDER, f"delay {delay_ns // MILLISECOND_NS} ms, limit {limit // MILLISECOND_NS} ms"
            )
        if delay_ns < _MIN_DELAY_NS:
            return Reject(RejectReason.CLOCK_NOT_ACCEPTED)
        if stale:
            return Reject(RejectReason.STALE_ORDER)
        if market.kill_switches and not is_cancel and (switch := market.find_kill_switch(source)):
            return Reject(RejectReason.KILL_SWITCH, switch.target)
        if market.is_in_safe_mode and not is_cancel:
            return _SAFE_MODE
        return None

    def _validate_replace(self, request: ReplaceOrder, target: ResolvedOrder | None) -> Reject | None:
        instrument = self._market.instruments.get(request.symbol)
        if instrument is None:
            return None  # no order can have an unknown symbol, so `_validate_target` will reject the request
        quantity, price = request.quantity, None if request.order_type in (MARKET, STOP) else request.price
        current = None if target is None else target.order.attributes
        reason = validate_listing(request, instrument) or validate_replace_attributes(
            request.order_type, request.time_in_force, price, quantity, instrument, current
        )
        if reason is RejectReason.QUANTITY_TOO_LARGE and self._market.rules.oversized_order_can_be_reduced:
            assert quantity is not None
            if current is not None and quantity < current.quantity:
                # Accept a reduction even if it is still above `largest_order`, which may have been lowered since the
                # order was entered. No other fault is missed here, because the quantity is checked last.
                return None
        return None if reason is None else build_reject(reason, instrument, quantity, price)

    def _reject_order(
        self, source: OrderSource, request: NewOrder | InvalidOrder, reject: Reject, parked: ParkedRequest | None = None
    ) -> None:
        self._market.consume_cl_ord_id(source, request.cl_ord_id, reject)
        self._tape.write_order_rejected(source, request, reject, None if parked is None else parked.position)

    def _reject_change(
        self,
        source: OrderSource,
        request: ChangeRequest,
        target: ResolvedOrder | None,
        reject: Reject,
        parked: ParkedRequest | None = None,
    ) -> None:
        """Reject a cancel or a cancel/replace.

        A cancel/replace may be rejected through no fault of its own, for example as stale, throttled or outside the
        band. It may then still reduce or cancel its order. refused_replaces.py explains when and why.
        """
        ids = source.ids
        # A replace with a duplicate ClOrdID must leave its order unchanged. Look the ClOrdID up here, because a request
        # that the gateway did not admit is rejected without the check for duplicates.
        is_duplicate = reject.reason is RejectReason.DUPLICATE_CL_ORD_ID or (ids and ids.is_used(request.cl_ord_id))
        self._market.consume_cl_ord_id(source, request.cl_ord_id, reject)
        self._tape.write_change_rejected(source, request, target, reject)
        if ids is None or target is None or is_duplicate or not self._market.rules.refused_replace_reduces_order:
            return
        if not isinstance(request, ReplaceOrder | InvalidReplace) or not target.matches(request.symbol, request.side):
            return
        order = target.order
        if _could_change(ids, request, order) and self._is_refusal(reject, request, target):
            self._reduce_or_cancel(order, request)
            # Reject the order's parked replaces too, but only if this replace has just arrived. If it was parked
            # itself, the earlier ones were released before it, and any that remain are later ones.
            if parked is None or parked.position == self._tape.cause:
                self._refuse_parked_replaces(order)
        ids.remember_rejected_replace(request.cl_ord_id, order.position)

    def _is_refusal(self, reject: Reject, request: ReplaceOrder | InvalidReplace, target: ResolvedOrder) -> bool:
        """Return whether a cancel/replace was rejected through no fault of its own.

        That is always so if the reason is a delay or the venue's load. If the reason is the market's state or a limit,
        the replace must also be valid in itself, and the rule `refuses_replace_for_state` must apply.
        """
        category = REJECT_CATEGORIES[reject.reason]
        if category is not RejectCategory.STATE:
            return category is RejectCategory.LOAD
        if not self._market.rules.refuses_replace_for_state or (terms := _find_terms(request)) is None:
            return False
        # A replace that is also invalid in itself must leave its order unchanged. Some rejects, such as that for safe
        # mode, are decided before the replace's price, quantity and options are validated, so validate them now.
        return self._is_valid_in_itself(terms, target)

    def _is_valid_in_itself(self, terms: ReplaceOrder, target: ResolvedOrder) -> bool:
        instrument, terms = self._market.instruments[terms.symbol], _drop_repeats(terms, target.order.attributes)
        fault = self._validate_replace(terms, target)
        if fault is not None and REJECT_CATEGORIES[fault.reason] is RejectCategory.REQUEST:
            return False
        if terms.units != instrument.units:
            return True  # the tick or lot size has changed, so the terms cannot be checked against the order
        return self._limits.check_terms(terms, _merge_attributes(target.order, terms), instrument) is None

    def _reduce_or_cancel(self, order: Order, refused: ReplaceOrder | InvalidReplace) -> None:
        """Reduce or cancel a live order after a refused cancel/replace, as refused_replaces.py explains."""
        market, instrument = self._market, self._market.instruments[order.attributes.symbol]
        terms, wanted = _find_terms(refused), None
        if terms is not None and terms.units == instrument.units:
            wanted = _merge_attributes(order, _drop_repeats(terms, order.attributes))
        lots = count_allowed_lots(order, wanted, market.day, self._tape.now)
        if lots == order.leaves:
            return
        reduced = structs.replace(order.attributes, quantity=order.cum_qty + lots)
        is_too_small = reduced.order_type not in STOP_TYPES and check_min_notional(reduced, instrument) is not None
        # An order that waits for funds has not been acknowledged, so it cannot be reported as reduced. Cancel it.
        if not lots or is_too_small or market.is_parked(order):
            self._live.cancel(order, CancelReason.REPLACE_REFUSED, ends_event=True)
            return
        if instrument.auction is not None:
            note_replace(instrument.auction, order)
        self._live.reduce(order, order.leaves - lots)
        self._tape.write_restricted(order)

    def _refuse_parked_replaces(self, order: Order) -> None:
        """Reject an order's earlier cancel/replaces that wait for funds.

        A later replace has just been refused, and may have reduced the order. Executing an earlier one could undo that.
        """
        credit, ids = self._market.credit.get(order.participant), self._market.participants[order.participant]
        if credit is None or order.position not in ids.parked_replaces.values():
            return
        for parked in list(credit.parked.values()):
            if parked.order_position == order.position and isinstance(parked.request, ReplaceOrder):
                credit.unpark(parked.position)
                self.reject(OrderSource(order.participant, parked.session, ids), parked.request, _OVERTAKEN, parked)


def _is_plain(attributes: OrderAttributes, instrument: TradedInstrument) -> bool:
    """Return whether an order can take the shortcuts in validation and execution. They only save time."""
    return (
        attributes.options is None
        and attributes.order_type == LIMIT
        and attributes.time_in_force in _PLAIN_TIMES_IN_FORCE
        and instrument.phase is _CONTINUOUS
    )


def _find_target(ids: ClOrdIds | None, request: ChangeRequest) -> ResolvedOrder | None:
    target = resolve_order(ids, request.orig_cl_ord_id, request.order_position)
    if target is None:
        _, target = _follow_rejected_replace(ids, request)
    return target


def _follow_rejected_replace[Change: ChangeRequest](
    ids: ClOrdIds | None, request: Change
) -> tuple[Change, ResolvedOrder | None]:
    """Find the order that a request means if its OrigClOrdID is the ClOrdID of a rejected cancel/replace.

    A member may refer to its latest replace before it learns of the reject (FIX 4.4 vol. 4, order state change
    matrices).

    Return the request with the order's OrderID filled in, and the order. If the request has an OrderID already, or
    names no rejected replace, return the unchanged request and None.
    """
    position = None if ids is None else ids.rejected_replaces.get(request.orig_cl_ord_id)
    if position is None or request.order_position is not None:
        return request, None
    return structs.replace(request, order_position=position), resolve_order(ids, "", position)


def _could_change(ids: ClOrdIds, request: ReplaceOrder | InvalidReplace, order: Order) -> bool:
    """Return whether a rejected cancel/replace identifies a live order correctly.

    A refused replace may reduce or cancel only an order that it could have changed if it had been accepted.
    """
    terms, named = _find_terms(request), request.orig_cl_ord_id
    if order.position not in ids.live_positions or (terms and terms.account not in (None, order.attributes.account)):
        return False
    is_unaccepted_replace = order.position in (ids.parked_replaces.get(named), ids.rejected_replaces.get(named))
    return request.order_position is not None or named == order.cl_ord_id or is_unaccepted_replace


def _find_terms(request: ReplaceOrder | InvalidReplace) -> ReplaceOrder | None:
    """Return what a cancel/replace has asked for, or None if the gateway could not convert it."""
    if isinstance(request, RefusedReplace):
        return request.terms
    return request if isinstance(request, ReplaceOrder) else None


def _validate_target(
    request: CancelOrder | ReplaceOrder, target: ResolvedOrder | None, account: str | None = None
) -> Reject | None:
    """Return why the order cannot be canceled or replaced, or None. `account` is None if the request omits it."""
    if target is None:
        return Reject(RejectReason.UNKNOWN_ORDER)
    attributes = target.order.attributes
    if not target.matches(request.symbol, request.side) or account not in (None, attributes.account):
        account_text = "no account" if attributes.account is None else f"account {attributes.account}"
        detail = f"the order has symbol {attributes.symbol}, side {attributes.side}, {account_text}"
        return Reject(RejectReason.ORDER_MISMATCH, detail)
    if target.terminal_status is not None:
        return Reject(RejectReason.ORDER_ENDED)
    if request.order_position is None and request.orig_cl_ord_id != target.order.cl_ord_id:
        return Reject(RejectReason.SUPERSEDED_CL_ORD_ID, f"use {target.order.cl_ord_id}")
    return None


def _merge_attributes(order: Order, request: ReplaceOrder) -> OrderAttributes:
    """Return an order's attributes after a cancel/replace. The order keeps the values that the request omits."""
    current, options = order.attributes, request.options
    time_in_force = current.time_in_force if request.time_in_force is None else request.time_in_force
    if options is not None or current.options is not None:
        options = _merge_options(current.options, options, time_in_force)
    return structs.replace(
        current,
        side=request.side,
        time_in_force=time_in_force,
        # Fills cannot be undone, so the new total is at least CumQty (docs/reference/rules.md, cancel/replace).
        quantity=current.quantity if request.quantity is None else max(request.quantity, order.cum_qty),
        price=current.price if request.price is None or current.price is None else request.price,
        options=options,
    )


def _accept_change(source: OrderSource, request: ChangeRequest, order: Order) -> Requester:
    """Store the reply route of a valid cancel or cancel/replace in its order, and return the requester to report.

    A report carries only one reply route: the one for the session that entered the order. So a request from another
    session leaves the route unchanged.
    """
    if source.session == order.session:
        order.route = request.route
    return Requester(source.session, request.sequence_index, request.msg_seq_num, request.cl_ord_id)


def _drop_repeats(request: ReplaceOrder, current: OrderAttributes) -> ReplaceOrder:
    """Return a cancel/replace without the quantity, time in force and options that only repeat its order's.

    Clients resend the whole order to change one field, and the other fields must not be checked as new instructions.

    A client may also state an equivalent order type: limit for a market-to-limit order, or the original type of a
    triggered stop. The result then has the order's current type instead.
    """
    order_type, named, kept = request.order_type, request.options, current.options or NO_OPTIONS
    is_original_type = kept.stop_price and order_type == _TYPES_BEFORE_TRIGGER.get(current.order_type)
    if is_original_type or (order_type, current.order_type) == (LIMIT, MARKET_TO_LIMIT):
        order_type = current.order_type
    if named is not None:
        changes = {field: value for field, value in structs.asdict(named).items() if value != getattr(kept, field)}
        named = OrderOptions(**changes)
    return structs.replace(
        request,
        order_type=order_type,
        time_in_force=None if request.time_in_force == current.time_in_force else request.time_in_force,
        quantity=None if request.quantity == current.quantity else request.quantity,
        options=named,
    )


def _merge_options(current: OrderOptions | None, named: OrderOptions | None, time_in_force: int) -> OrderOptions | None:
    """Return an order's options after a cancel/replace.

    The order keeps the options that the request omits, except for an expiry that no longer applies.
    """
    if current is None:
        return None if named == NO_OPTIONS else named
    changes = {field: value for field, value in structs.asdict(named or NO_OPTIONS).items() if value}
    if time_in_force != GOOD_TILL_DATE or "expire_time" in changes or "expire_date" in changes:
        current = structs.replace(current, expire_time=0, expire_date=0)
    merged = structs.replace(current, **changes)
    return None if merged == NO_OPTIONS else merged


def _build_status_request(order: NewOrder | InvalidOrder) -> StatusRequest:
    echoed = order.attributes if isinstance(order, NewOrder) else order
    return StatusRequest(
        order.sequence_index, order.msg_seq_num, order.route, None, order.cl_ord_id, None, echoed.symbol, echoed.side
    )


def _is_stale(poss_dup: PossDupRequest, now: UtcNs, canceled_at: UtcNs) -> bool:
    """Return whether a request was first sent too long ago, or before a cancel on disconnect.

    An old request must not execute when a FIX engine resends it automatically: the market may have moved, or the member
    may consider its orders canceled. A request's age is its SendingTime minus its OrigSendingTime, so it depends only
    on the member's clock (FIX 4.4 vol. 2, OrigSendingTime).

    `canceled_at` is the time of the session's last cancel on disconnect, or 0. `now` is the sequencing time, used to
    correct for a member clock that runs ahead of the venue's.
    """
    if poss_dup.orig_sending_time is None:
        return False
    if 0 < poss_dup.stale_after < poss_dup.sending_time - poss_dup.orig_sending_time:
        return True
    clock_lead = max(0, poss_dup.sending_time - now)
    return canceled_at > 0 and poss_dup.orig_sending_time - clock_lead <= canceled_at
