"""Runs a member's requests about orders, so that each can be retried (decision 138)."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from decimal import Decimal
from functools import partial
from typing import NamedTuple, TypeVar

from ordinal.client.member_messages import Amendment, NewOrder, Order
from ordinal.exchange.records.trading import trade_tape as tape
from ordinal.exchange.records.trading.ids import format_order_id, split_order_id
from ordinal.exchange.records.trading.order_entry import NO_ORDER, OrderAttributes
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.gateway.fix.codec.messages import Message
from ordinal.gateway.http.errors import ApiError
from ordinal.monitor.member_api import requests
from ordinal.monitor.member_api.presenter import OrderState, derive_status, explain_reject, present_order
from ordinal.monitor.member_api.reports import MEMBER_HISTORY, FoundOrder, MemberReports, is_pending
from ordinal.monitor.member_api.token_session import Responses, TokenSession

MEMBER_REQUEST_TIMEOUT_S = 10
"""Time for which a request waits for the venue."""
_LIST_RETRY_S = 0.25
_PARKED_S = 7
"""Longer than a request can wait for funds."""

_Result = TypeVar("_Result")


class Attempt(NamedTuple):
    """An order or replace that was sent. It is kept until its outcome is known."""

    terms: object
    responses: asyncio.Future[Responses]


class _Terms(NamedTuple):
    """An order's terms, in the groups that a reject repeats or omits."""

    identity: tuple[object, ...]
    amounts: tuple[Decimal | None, ...]
    handling: tuple[object, ...]


class _ChangeInDoubt(NamedTuple):
    """A change that may have been sent. `remedy` says how to learn its outcome."""

    remedy: str


class OrderDesk:
    """Serves one request, which `run` limits in time. `attempts` are the participant's, by ClOrdID.

    The methods raise ApiError. For a reject by the venue, its code is the reason, such as INSTRUMENT_HALTED.
    """

    def __init__(self, reports: MemberReports, session: TokenSession, attempts: dict[str, Attempt]) -> None:
        self.reports = reports
        self._session = session
        self._attempts = attempts
        self._change_in_doubt: _ChangeInDoubt | None = None

    async def run(self, work: Callable[[], Awaitable[_Result]]) -> _Result:
        """Load the participant's reports, and return the result of `work`."""
        try:
            async with asyncio.timeout(MEMBER_REQUEST_TIMEOUT_S):
                await self.reports.load()
                if not self.reports.reader.client.connected:
                    raise ApiError("not_ready", "the venue's log cannot be reached; retry, or see /health/ready")
                return await work()
        except TimeoutError:
            problem = self._session.problem or f"the venue did not respond within {MEMBER_REQUEST_TIMEOUT_S} s"
        except ApiError as error:
            if self._change_in_doubt is None or error.code not in ("not_ready", "overloaded", "forbidden"):
                raise
            problem = error.message
        if self._change_in_doubt is not None:
            raise ApiError("outcome_unknown", f"{problem}. The outcome is unknown: {self._change_in_doubt.remedy}")
        raise ApiError("not_ready", f"{problem}. This request has changed nothing; retry, or see /health/ready")

    async def enter(self, order: NewOrder) -> Order:
        """Enter an order unless its ID has been used for the same terms, and return its current state."""
        _check_prices(order)
        cl_ord_id = order.client_order_id
        partition, outcome = await self._execute_once(
            cl_ord_id, order.symbol, _list_terms(order), lambda: requests.encode_order(order, time.time_ns())
        )
        if type(outcome) is tape.OrderReplaced or not isinstance(outcome, OrderState):
            raise _build_conflict(cl_ord_id)
        first = present_order(partition, outcome)
        if not _has_terms(first, order):
            raise _build_conflict(cl_ord_id)
        if isinstance(outcome, tape.OrderRejected):
            raise _build_reject(outcome, first.order_id)
        latest = self.reports.streams[partition].find_order(outcome.order_position)
        return first if latest is None or latest == outcome else present_order(partition, latest)

    async def replace(self, order_id: str, new: Amendment) -> Order:
        """Change an order unless the amendment's ID has been used for the same change, and return the order."""
        amounts = _parse_amounts(new.quantity, new.price, new.stop_price)
        if amounts == (None, None, None):
            raise ApiError("invalid_request", "nothing to change; give quantity, price or stop_price")
        if amounts[2] == 0:  # in FIX it means that there is no stop price, so the rest would be executed
            raise ApiError("invalid_request", f"stop_price: {new.stop_price} is not a price; omit it, or give one")
        cl_ord_id = new.client_order_id or requests.generate_id()
        attributes = _require_attributes(await self.find(order_id))
        partition, outcome = await self._execute_once(
            cl_ord_id,
            attributes.symbol,
            (order_id, amounts),
            lambda: requests.encode_replace(cl_ord_id, order_id, attributes, new, time.time_ns()),
        )
        if isinstance(outcome, tape.ReplaceRejected):
            if outcome.order_position is None or format_order_id(partition, outcome.order_position) == order_id:
                raise _build_reject(outcome, order_id)
        elif isinstance(outcome, tape.OrderReport) and type(outcome) is not tape.OrderAccepted:
            replaced = present_order(partition, outcome)
            if replaced.order_id == order_id and _has_amounts(replaced, new):
                return present_order(*(self.reports.find_order(order_id) or (partition, outcome)))
        raise _build_conflict(cl_ord_id)

    async def cancel(self, order_id: str) -> Order:
        """Cancel an order unless it has been canceled, and return it."""
        found = await self.find(order_id)
        while derive_status(found.record) != "canceled":
            message = requests.encode_cancel(order_id, _require_attributes(found), time.time_ns())
            responses = await self._send(message, f"repeat the request, or GET /api/v1/orders/{order_id}")
            found = self.reports.find_order(order_id) or found
            for _, response in responses:
                if isinstance(response, tape.CancelRejected) and derive_status(found.record) != "canceled":
                    raise _build_reject(response, order_id)
        return present_order(*found)

    async def cancel_all(self, symbol: str | None, side: str | None) -> int:
        """Cancel the participant's open orders, whichever session entered them, and return their number."""
        responses: Responses = []
        while not responses:
            message = requests.encode_mass_cancel(symbol, side, time.time_ns())
            responses = await self._send(message, "repeat the request, or GET /api/v1/orders")
        count = 0
        for _, response in responses:
            assert isinstance(response, tape.MassCanceled)
            if response.reject_reason is not None:
                raise _build_reject(response, None)
            count += response.orders
        return count

    async def find(self, order_id: str) -> FoundOrder:
        """Return one of the participant's orders. The matcher is asked for one that has not changed recently."""
        partition, position = split_order_id(order_id)
        while (found := self.reports.find_order(order_id)) is None:
            is_possible = partition in self.reports.streams and position != NO_ORDER
            responses = await self._send(requests.encode_status_request(order_id)) if is_possible else []
            if responses and isinstance(status := responses[0][1], tape.OrderStatus):
                return self.reports.find_order(order_id) or FoundOrder(partition, status)
            if responses or not is_possible:
                raise ApiError("unknown_order", f"no order {order_id}; GET /api/v1/orders lists the open ones")
        return found

    def list_by_client_order_id(self, cl_ord_id: str) -> list[FoundOrder]:
        """Return the order of each partition that has, or recently had, a ClOrdID. Call `complete_list` first."""
        return [
            FoundOrder(partition, stream.find_order(outcome.order_position) or outcome)
            for partition, stream in self.reports.streams.items()
            if isinstance(outcome := stream.find_outcome(cl_ord_id), OrderState)
        ]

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
        """Wait until `reports` has all that a symbol partition has reported so far. A new response follows that."""
        while not await self._send(requests.encode_status_request(format_order_id(partition, 0))):
            pass  # the connection was lost

    async def _send(self, message: Message, remedy: str = "") -> Responses:
        await self._session.wait_until_ready()
        responses = self._session.send(message)
        if remedy:  # only a change has one
            self._change_in_doubt = _ChangeInDoubt(remedy)
        return await asyncio.shield(responses)

    async def _execute_once(
        self, cl_ord_id: str, symbol: str, terms: object, encode: Callable[[], Message]
    ) -> tuple[str, tape.Report]:
        """Return the first outcome of a ClOrdID with its symbol partition, and send the request if there is none."""
        attempts, remedy = self._attempts, f"repeat the request, or GET /api/v1/orders?client_order_id={cl_ord_id}"
        outcome: tuple[str, tape.Report] | None = self.reports.find_outcome(cl_ord_id, symbol)
        while outcome is None:
            if cl_ord_id in attempts:
                self._change_in_doubt = _ChangeInDoubt(remedy)
            await self._session.wait_until_ready()
            if (outcome := self.reports.find_outcome(cl_ord_id, symbol)) is not None:
                break
            attempt = attempts.get(cl_ord_id)
            if attempt is not None and attempt.terms != terms:
                raise _build_conflict(cl_ord_id)
            if attempt is None or attempt.responses.done():
                attempt = attempts[cl_ord_id] = Attempt(terms, self._session.send(encode()))
                if len(attempts) > MEMBER_HISTORY:
                    del attempts[next(iter(attempts))]
            self._change_in_doubt = _ChangeInDoubt(remedy)
            for partition, response in await asyncio.shield(attempt.responses):
                find_first = partial(self.reports.streams[partition].find_outcome, cl_ord_id)
                await self._wait_if_parked(response, find_first)
                outcome = partition, find_first() or response
        attempts.pop(cl_ord_id, None)
        if getattr(outcome[1], "reject_reason", None) is RejectReason.DUPLICATE_CL_ORD_ID:
            raise _build_conflict(cl_ord_id)
        return outcome

    async def _wait_if_parked(self, response: tape.Report, is_known: Callable[[], object]) -> None:
        """Wait for the first outcome, if the response to a retry means that the request may be parked."""
        if is_pending(response):
            await self.reports.wait_until(is_known)
        elif type(response) is tape.ReplaceRejected and response.reject_reason is RejectReason.DUPLICATE_CL_ORD_ID:
            with suppress(TimeoutError):
                await asyncio.wait_for(self.reports.wait_until(is_known), _PARKED_S)


def _check_prices(order: NewOrder) -> None:
    """Raise ApiError unless an order has exactly the prices of its type. A forgotten price is no market order."""
    for name, price, types in (
        ("price", order.price, ("limit", "stop_limit")),
        ("stop_price", order.stop_price, ("stop", "stop_limit")),
    ):
        if price is None and order.type in types:
            raise ApiError("invalid_request", f"{name}: missing; give one, or a `type` other than {order.type}")
        if price is not None and order.type not in types:
            raise ApiError("invalid_request", f"{name}: not allowed with type {order.type}; omit it")


def _parse_amounts(*amounts: str | Decimal | None) -> tuple[Decimal | None, ...]:
    return tuple([None if amount is None else Decimal(amount) for amount in amounts])


def _list_terms(order: NewOrder | Order) -> _Terms:
    return _Terms(
        identity=(order.symbol, order.side, order.account),
        amounts=_parse_amounts(order.quantity, order.price, order.stop_price),
        handling=(order.type, order.time_in_force, order.post_only),
    )


def _has_terms(first: Order, order: NewOrder) -> bool:
    """Return whether an order's first report fits a request. A reject may repeat only some of the terms."""
    reported, requested = _list_terms(first), _list_terms(order)
    if first.quantity is None:
        return reported.identity == requested.identity
    if first.type is None:
        return reported.identity == requested.identity and reported.amounts == requested.amounts
    return reported == requested


def _has_amounts(replaced: Order, new: Amendment) -> bool:
    """Return whether the report of a replace fits an amendment. The venue raises a total to the filled quantity."""
    quantity = new.quantity and max(Decimal(new.quantity), Decimal(replaced.filled_quantity))
    wanted = _parse_amounts(quantity, new.price, new.stop_price)
    reported = _parse_amounts(replaced.quantity, replaced.price, replaced.stop_price)
    return all(amount in (None, actual) for amount, actual in zip(wanted, reported, strict=True))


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
    return ApiError(*explain_reject(record), {"order_id": order_id})
