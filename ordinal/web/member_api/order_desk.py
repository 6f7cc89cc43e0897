"""Executes a member's order requests so that each is idempotent, and can safely be retried (decision 138).

The ClOrdID is the idempotency key of an order or a replace. Its *outcome* is the report that used it up: an accept, a
replace or a reject. If the outcome is already known, a request with the same terms is a retry and is answered from it.
A request with other terms is a conflict. If no outcome is known, the request is sent over the token's FIX session, and
sent again if that connection is lost. The matcher recognizes the duplicate.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

from exchange.records.trading import trade_tape as tape
from exchange.records.trading.ids import format_order_id, split_order_id
from exchange.records.trading.order_entry import NO_ORDER, OrderAttributes
from exchange.records.trading.reject_reasons import (
    ADMISSION_REJECTS,
    REJECT_CATEGORIES,
    Reject,
    RejectCategory,
    RejectReason,
)
from exchange.runtime.times import MonotonicSeconds
from gateway.fix.codec.messages import Message
from ordinal.api.errors import ApiError
from ordinal.api.member_messages import Amendment, NewOrder, Order
from ordinal.web.member_api import requests
from ordinal.web.member_api.old_orders import find_last_report
from ordinal.web.member_api.order_terms import (
    check_amendment,
    check_change,
    check_order,
    has_change,
    has_terms,
    list_changes,
    list_terms,
)
from ordinal.web.member_api.presenter import OrderState, derive_status, explain_reject, present_order
from ordinal.web.member_api.reports import MEMBER_HISTORY, FoundOrder, MemberReports, ReportStream, is_pending
from ordinal.web.member_api.token_session import Responses, TokenSession

MEMBER_REQUEST_TIMEOUT_S = 10
"""The timeout of a request. Also the age above which an order or replace is too stale to be executed."""
_LIST_RETRY_S = 0.25
_PARKED_S = 7
"""The seconds to wait for the outcome of a parked request. A request never waits this long for its credit budget."""
_REFUSAL_WAIT_S = 1
"""The seconds to spend on looking up an order after a refused replace, which may have reduced or canceled it.

It is short, so that a busy venue does not delay the reject for long.
"""


class Attempt(NamedTuple):
    """An order or replace that was sent. It is kept until its outcome is known."""

    terms: object
    responses: asyncio.Future[Responses]
    is_resend: bool
    """Whether an earlier attempt lost its connection. That earlier attempt may have been executed."""


class Lookup(NamedTuple):
    """The result of a lookup by ClOrdID.

    `is_used` says that some request is known to have used the ID. `is_incomplete` says that an order with the ID may
    have existed, but has been forgotten.
    """

    orders: list[FoundOrder]
    is_used: bool
    is_incomplete: bool = False


class _Outcome(NamedTuple):
    """The report that decides a request. `is_own` is false if it answered an earlier request with the same ClOrdID."""

    partition: str
    record: tape.Report
    is_own: bool


class _ChangeInDoubt(NamedTuple):
    """Marks a request that may have been executed. `remedy` tells the member how to find out its outcome."""

    remedy: str


class OrderDesk:
    """Serves one request of a member. Call the other methods inside `run`, which applies the timeout.

    `attempts` has the participant's unresolved orders and replaces, by ClOrdID. `charge` adds the cost of a log search
    to the token's rate limit. `arrived_s` is the earliest time at which the request can have arrived.

    The methods raise ApiError. If the venue rejects a request, the error code is the reject reason, such as
    INSTRUMENT_HALTED.
    """

    def __init__(
        self,
        reports: MemberReports,
        session: TokenSession,
        attempts: dict[str, Attempt],
        charge: Callable[[int], None],
        arrived_s: MonotonicSeconds | None = None,
    ) -> None:
        self._arrived_s = arrived_s
        self.reports = reports
        self._session = session
        self._attempts = attempts
        self._charge = charge
        self._change_in_doubt: _ChangeInDoubt | None = None
        self._timeout: asyncio.Timeout | None = None

    async def run[Result](self, work: Callable[[], Awaitable[Result]], is_read: bool = False) -> Result:
        """Load the participant's reports, and return the result of `work`, all within MEMBER_REQUEST_TIMEOUT_S.

        With `is_read`, first wait until the cache has every report that exists.
        """
        self._timeout = asyncio.timeout(MEMBER_REQUEST_TIMEOUT_S)
        try:
            async with self._timeout:
                await self.reports.load()
                if not self.reports.reader.client.connected:
                    raise ApiError("not_ready", "the venue's log cannot be reached; retry, or see /health/ready")
                if is_read:
                    await self.reports.wait_until_current()
                return await work()
        except TimeoutError:
            problem = self._session.problem or f"the venue did not respond within {MEMBER_REQUEST_TIMEOUT_S} s"
        except ApiError as error:
            if self._change_in_doubt is None or error.code not in ("not_ready", "overloaded", "forbidden"):
                raise
            problem = error.message
        finally:
            self._timeout = None
        if self._change_in_doubt is not None:
            raise ApiError("outcome_unknown", f"{problem}. The outcome is unknown: {self._change_in_doubt.remedy}")
        raise ApiError("not_ready", f"{problem}. This request has changed nothing; retry, or see /health/ready")

    def stop_timeout(self) -> None:
        """Cancel the timeout of `run`. The caller must have a timeout of its own."""
        if self._timeout is not None:
            self._timeout.reschedule(None)

    async def enter(self, order: NewOrder) -> Order:
        """Enter an order, and return its state after any immediate fills. A retry returns its current state."""
        check_order(order)
        cl_ord_id, terms = order.client_order_id, list_terms(order)
        outcome = await self._execute_once(cl_ord_id, order.symbol, terms, partial(self._encode_order, order))
        partition, record, is_own = outcome
        if type(record) is tape.OrderReplaced or not isinstance(record, OrderState):
            raise _build_conflict(cl_ord_id)
        if not is_own and not self._is_retry(outcome, cl_ord_id, terms, has_terms(partition, record, order)):
            raise _build_conflict(cl_ord_id)
        if isinstance(record, tape.OrderRejected):
            raise _build_reject(record, format_order_id(partition, record.order_position))
        return await self._present_result(partition, record, is_own)

    async def replace(self, order_id: str, new: Amendment) -> Order:
        """Change an order, and return its state after any immediate fills. A retry returns its current state."""
        check_amendment(new)
        cl_ord_id, terms = new.client_order_id or requests.generate_id(), (order_id, list_changes(new))
        attributes = _require_attributes(await self.find(order_id))
        check_change(new, attributes)
        encode = partial(self._encode_replace, cl_ord_id, order_id, attributes, new)
        outcome = await self._execute_once(cl_ord_id, attributes.symbol, terms, encode)
        partition, record, is_own = outcome
        if type(record) is tape.OrderAccepted or not isinstance(record, tape.ReplaceRejected | tape.OrderReport):
            raise _build_conflict(cl_ord_id)
        if not is_own and not self._is_retry(outcome, cl_ord_id, terms, has_change(partition, record, order_id, new)):
            raise _build_conflict(cl_ord_id)
        if not isinstance(record, tape.ReplaceRejected):
            return await self._present_result(partition, record, is_own)
        if REJECT_CATEGORIES[record.reject_reason] is RejectCategory.REQUEST:
            raise _build_reject(record, order_id)
        raise await self._explain_refusal(partition, record, order_id, attributes.quantity)

    async def _explain_refusal(
        self, partition: str, reject: tape.ReplaceRejected, order_id: str, old_lots: int
    ) -> ApiError:
        """Return the error for a refused replace, which says what is left of the order.

        `old_lots` is the order's total quantity before the replace.
        """
        code, message = explain_reject(reject)
        self.stop_timeout()  # the outcome is known
        try:
            async with asyncio.timeout(_REFUSAL_WAIT_S):
                await self.catch_up(partition)  # the order's report may come in a later batch than the reject
                found = await self.find(order_id)
        except TimeoutError, ApiError:
            message += ". The order may have been reduced or canceled instead, so check it first"
            return ApiError(code, message, {"order_id": order_id})
        order = present_order(*found)
        if order.reason == tape.CancelReason.REPLACE_REFUSED.name:
            message += ". The order was canceled, so that it cannot trade on its old terms"
        elif isinstance(found.record, tape.OrderRejected) or not found.record.leaves_qty:
            message += ". The order is no longer open"
        elif isinstance(found.record, tape.OrderRestricted) or found.record.attributes.quantity < old_lots:
            message += f". A refused replace has reduced the order, and its open quantity is now {order.open_quantity}"
        return ApiError(code, message, {"order_id": order_id, "order": order})

    async def cancel(self, order_id: str) -> Order:
        """Cancel an order, unless it is canceled already, and return it. Its `reason` says what canceled it."""
        found = await self.find(order_id)
        while derive_status(found.record) != "canceled":
            message = requests.encode_cancel(order_id, _require_attributes(found), time.time_ns())
            responses = await self._send(message, f"repeat the request, or GET /api/v1/orders/{order_id}")
            found = self.reports.find_order(order_id) or found
            for partition, response in responses:
                if isinstance(response, tape.OrderCanceled):
                    return present_order(partition, response)
                assert isinstance(response, tape.CancelRejected)
                if derive_status(found.record) != "canceled":
                    raise _build_reject(response, order_id)
        return present_order(*found)

    async def cancel_all(self, symbol: str | None, side: str | None) -> int:
        """Cancel the participant's open orders, whichever session entered them, and return their number."""
        responses: Responses = []
        cl_ord_ids: list[str] = []
        while not responses:  # an attempt whose connection was lost may have canceled orders too
            cl_ord_ids.append(requests.generate_id())
            message = requests.encode_mass_cancel(cl_ord_ids[-1], symbol, side, time.time_ns())
            responses = await self._send(message, "repeat the request, or GET /api/v1/orders")
        for _, response in responses:
            assert isinstance(response, tape.MassCanceled)
            if response.reject_reason is not None:
                raise _build_reject(response, None)
        return sum(stream.mass_cancels.get(each, 0) for stream in self.reports.streams.values() for each in cl_ord_ids)

    async def find(self, order_id: str) -> FoundOrder:
        """Return one of the participant's orders. If it is not in the cache, ask the matcher for its status."""
        partition, position = split_order_id(order_id)
        while (found := self.reports.find_order(order_id)) is None:
            is_possible = partition in self.reports.streams and position != NO_ORDER
            responses = await self._send(requests.encode_status_request(order_id)) if is_possible else []
            if responses and isinstance(status := responses[0][1], tape.OrderStatus):
                return await self._complete(self.reports.find_order(order_id) or FoundOrder(partition, status))
            if responses and not self.reports.streams[partition].has_all_orders:
                problem = f"order {order_id} does not exist, or has ended and is no longer remembered"
                raise ApiError("unknown_order", f"{problem}; GET /api/v1/fills lists any fills")
            if responses or not is_possible:
                raise ApiError("unknown_order", f"no order {order_id}; GET /api/v1/orders lists the open ones")
        return await self._complete(found)

    async def _complete(self, found: FoundOrder) -> FoundOrder:
        """Return a terminal order's last report in place of a status report, if it can be found (`old_orders.py`)."""
        partition, status = found
        if not isinstance(status, tape.StatusReport) or status.leaves_qty:
            return found
        stream = self.reports.streams[partition]
        if last_report := await find_last_report(self.reports, stream, status, self._charge):
            stream.replace_status(status, last_report)
        return FoundOrder(partition, stream.find_order(status.order_position) or status)

    async def look_up(self, cl_ord_id: str) -> Lookup:
        """Find the orders that have or had a ClOrdID, at most one per partition. On a cache miss, ask the matcher."""
        results = [await self._look_up_in(stream, cl_ord_id) for stream in self.reports.streams.values()]
        orders = [await self._complete(order) for result in results for order in result.orders]
        return Lookup(orders, any(it.is_used for it in results), any(it.is_incomplete for it in results))

    async def _look_up_in(self, stream: ReportStream, cl_ord_id: str) -> Lookup:
        outcome = stream.find_outcome(cl_ord_id)
        if isinstance(outcome, OrderState) and (latest := stream.find_order(outcome.order_position)) is not None:
            return Lookup([FoundOrder(stream.partition, latest)], is_used=True)
        if stream.has_all_requests or isinstance(outcome, tape.ReplaceRejected):
            return Lookup([], is_used=outcome is not None)
        while not (responses := await self._send(requests.encode_lookup(stream.partition, cl_ord_id))):
            pass  # the connection was lost
        _, status = responses[0]
        if is_pending(status):
            return Lookup([], is_used=False)  # it has no outcome yet
        if isinstance(status, tape.OrderStatus):
            latest = stream.find_order(status.order_position) or status
            return Lookup([FoundOrder(stream.partition, latest)], is_used=True)
        if isinstance(rejected := stream.find_outcome(cl_ord_id), tape.OrderRejected):  # it may have just arrived
            return Lookup([FoundOrder(stream.partition, rejected)], is_used=True)
        assert isinstance(status, tape.StatusUnknown)
        is_used = outcome is not None or status.reject_reason is RejectReason.DUPLICATE_CL_ORD_ID
        return Lookup([], is_used, is_incomplete=status.reject_reason is not RejectReason.UNUSED_CL_ORD_ID)

    async def complete_list(self) -> None:
        """Make sure that `reports` has every open order."""
        streams = self.reports.streams
        while not all(stream.is_listed for stream in streams.values()):
            await self._session.wait_until_ready()  # a Logon requests the list
            try:
                async with asyncio.timeout(_LIST_RETRY_S):
                    await self.reports.wait_until(lambda: all(stream.is_listed for stream in streams.values()))
            except TimeoutError:  # that request may have been throttled
                for partition, response in await self._send(requests.encode_list_request(requests.generate_id())):
                    assert isinstance(response, tape.MassStatusReported)
                    streams[partition].is_listed |= response.reject_reason is None

    async def catch_up(self, partition: str) -> None:
        """Wait until `reports` has everything that a symbol partition has reported so far.

        This sends a dummy status request. Its response follows all earlier reports in the user stream.
        """
        while not await self._send(requests.encode_status_request(format_order_id(partition, 0))):
            pass  # the connection was lost

    def _encode_order(self, order: NewOrder) -> Message:
        """Encode an order just before it is sent.

        Raise ApiError if it has waited too long, or if it requires cancel on disconnect and that is off by now.
        """
        if self._is_late():
            problem = f"the venue was busy, and the request may have waited for over {MEMBER_REQUEST_TIMEOUT_S} s"
            raise ApiError("not_ready", f"{problem}, so it was not sent; retry if you still want it")
        if order.require_cancel_on_disconnect and not self._session.cancels_on_disconnect:
            problem = "require_cancel_on_disconnect: the token has no WebSocket with cancel_on_disconnect"
            raise ApiError("not_ready", f"{problem} at this monitor; open one, and retry")
        return requests.encode_order(order, time.time_ns())

    def _encode_replace(self, cl_ord_id: str, order_id: str, order: OrderAttributes, new: Amendment) -> Message:
        """Encode a replace just before it is sent, and mark it as stale if it is late.

        A late replace is not dropped. The matcher must see it, so that the order cannot keep trading on its old terms.
        """
        message = requests.encode_replace(cl_ord_id, order_id, order, new, time.time_ns())
        return requests.mark_stale(message, time.time_ns()) if self._is_late() else message

    async def _send(self, message: Message, remedy: str = "") -> Responses:
        await self._session.wait_until_ready()
        responses = self._session.send(message)
        if remedy:  # only a request that changes something has a remedy
            self._change_in_doubt = _ChangeInDoubt(remedy)
        return await asyncio.shield(responses)

    async def _execute_once(
        self, cl_ord_id: str, symbol: str, terms: object, encode: Callable[[], Message]
    ) -> _Outcome:
        """Return the outcome of a ClOrdID. If none is known yet, send the request, and resend it until there is one."""
        attempts, remedy = self._attempts, f"repeat the request, or GET /api/v1/orders?client_order_id={cl_ord_id}"
        while (known := self.reports.find_outcome(cl_ord_id, symbol)) is None:
            if cl_ord_id in attempts:
                self._change_in_doubt = _ChangeInDoubt(remedy)
            if not self._session.is_ready:
                await self._session.wait_until_ready()
                continue  # the outcome may have arrived meanwhile
            attempt = attempts.get(cl_ord_id)
            if attempt is not None and attempt.terms != terms:
                raise _build_conflict(cl_ord_id)
            if attempt is None or attempt.responses.done():
                attempt = attempts[cl_ord_id] = Attempt(terms, self._session.send(encode()), attempt is not None)
                attempt.responses.add_done_callback(partial(self._end_attempt, cl_ord_id, attempt))
                if len(attempts) > MEMBER_HISTORY:
                    del attempts[next(iter(attempts))]
            self._change_in_doubt = _ChangeInDoubt(remedy)
            for partition, response in await asyncio.shield(attempt.responses):
                return await self._interpret(cl_ord_id, attempt, partition, response)
        attempts.pop(cl_ord_id, None)
        return _Outcome(*known, is_own=False)

    def _is_late(self) -> bool:
        """Return whether the request may have waited too long in the monitor.

        The gateway cannot check this, because it measures an order's age only from when the monitor sends it.
        """
        return self._arrived_s is not None and time.monotonic() - self._arrived_s > MEMBER_REQUEST_TIMEOUT_S

    def _end_attempt(self, cl_ord_id: str, attempt: Attempt, done: asyncio.Future[Responses]) -> None:
        """Forget a finished attempt, unless the fate of its ClOrdID is still in doubt.

        This is a callback of the attempt's future, so it runs even if the member's request has timed out.
        """
        is_resolved = done.exception() is not None and not attempt.is_resend
        if not done.exception():
            for partition, response in done.result():
                if uses_id := _uses_id(response):
                    self.reports.streams[partition].note_terms(cl_ord_id, attempt.terms)
                is_resolved = uses_id or not attempt.is_resend
        if is_resolved and self._attempts.get(cl_ord_id) is attempt:
            del self._attempts[cl_ord_id]

    async def _interpret(self, cl_ord_id: str, attempt: Attempt, partition: str, response: tape.Report) -> _Outcome:
        """Return the outcome for a response. If the ClOrdID was a duplicate, find the outcome of its first use."""
        reason = getattr(response, "reject_reason", None)
        if _uses_id(response) or (reason in ADMISSION_REJECTS and not attempt.is_resend):
            return _Outcome(partition, response, is_own=True)
        find_first = partial(self.reports.streams[partition].find_outcome, cl_ord_id)
        if is_pending(response):
            await self.reports.wait_until(find_first)
        elif type(response) is tape.ReplaceRejected and reason is RejectReason.DUPLICATE_CL_ORD_ID:
            try:  # the first request may be parked
                await asyncio.wait_for(self.reports.wait_until(find_first), _PARKED_S)
            except TimeoutError:
                # times out if the partition is stalled, which must not be reported as a conflict
                await self.catch_up(partition)
        first = find_first()
        # The gateway rejected the resend at admission. The earlier attempt may still have been executed.
        if first is None and reason in ADMISSION_REJECTS:
            raise ApiError("not_ready", f"the request was sent again after a lost connection, and got {reason.name}")
        self._attempts.pop(cl_ord_id, None)
        if first is None and not isinstance(response, tape.OrderStatus):
            raise _build_conflict(cl_ord_id)
        return _Outcome(partition, first or response, is_own=False)

    def _is_retry(self, outcome: _Outcome, cl_ord_id: str, terms: object, fits_record: bool) -> bool:
        """Return whether a request has the same terms as the earlier request that got `outcome`.

        The earlier terms are known only if this monitor sent them. Otherwise the result is `fits_record`, which says
        whether the request matches the outcome's report.
        """
        is_same = self.reports.streams[outcome.partition].compare_terms(cl_ord_id, terms)
        return fits_record if is_same is None else is_same

    async def _present_result(self, partition: str, record: tape.OrderReport, is_own: bool) -> Order:
        """Return the order's state right after the request and its immediate fills. A retry gets the current state."""
        stream = self.reports.streams[partition]
        if not is_own:
            # Look the order up. `record` may show it as open, although it has since ended and left the cache.
            return present_order(*await self.find(format_order_id(partition, record.order_position)))
        assert isinstance(record, tape.OrderChange)
        if record.ends_event:
            return present_order(partition, record)
        if (result := stream.find_result(record)).leaves_qty:  # the rest of the event may come in a later batch
            await self.catch_up(partition)
            result = stream.find_result(record)
        return present_order(partition, result)


def _uses_id(response: tape.Report) -> bool:
    """Return whether a response has used up its ClOrdID. Status reports and some rejects do not."""
    if type(response) is tape.OrderRejected or type(response) is tape.ReplaceRejected:
        return Reject(response.reject_reason).consumes_cl_ord_id
    return type(response) is tape.OrderAccepted or type(response) is tape.OrderReplaced


def _require_attributes(found: FoundOrder) -> OrderAttributes:
    if isinstance(found.record, tape.OrderRejected):
        order_id = format_order_id(found.partition, found.record.order_position)
        raise ApiError(RejectReason.ORDER_ENDED.name, "the order was rejected", {"order_id": order_id})
    return found.record.attributes


def _build_conflict(cl_ord_id: str) -> ApiError:
    problem = f"client_order_id: {cl_ord_id} was used for another request"
    return ApiError("conflict", f"{problem}; repeat that request unchanged, or choose a new ID")


def _build_reject(
    record: tape.OrderRejected | tape.RequestRejected | tape.MassResponse, order_id: str | None
) -> ApiError:
    code, message = explain_reject(record)
    return ApiError(code, message, {"order_id": order_id})
