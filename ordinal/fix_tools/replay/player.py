"""Converts recorded events to FIX requests, and counts the venue's responses. Sans-I/O."""

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from gateway.fix.codec.fields import Fields
from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, EXECUTION_REPORT, REJECT, Tag
from ordinal.fix_tools.replay.formats import CancelEvent, Event, NewEvent, ReplaceEvent, Row, Skip
from ordinal.fix_tools.requests import (
    TERMINAL_STATUSES,
    Cancel,
    CancelAll,
    FixSide,
    NewOrderSingle,
    OrderStatusRequest,
    Replace,
    Request,
    read_reject_code,
    read_text,
)

WINDOW = 500
"""The maximum number of unanswered requests. It is below the default `throttle_breaches`, to avoid a ban."""
SESSION_REJECT = "SESSION_REJECT"
"""The reason under which a Reject(3) is counted."""
_NOT_OPEN = "order not open"
_NOT_OPEN_CODES = ("ORDER_ENDED", "UNKNOWN_ORDER")


class RejectedRow(NamedTuple):
    """The line of a rejected row, and the venue's Text(58)."""

    line: int
    text: str


@dataclass(slots=True)
class Summary:
    """What a replay has done. `orders`, `replaces` and `cancels` count the requests that the venue accepted."""

    rows: int = 0
    orders: int = 0
    replaces: int = 0
    cancels: int = 0
    trades: int = 0
    rejects: Counter[str] = field(default_factory=Counter)
    first_rejects: dict[str, RejectedRow] = field(default_factory=dict)
    skipped: Counter[str] = field(default_factory=Counter)


@dataclass(slots=True)
class _OpenOrder:
    order_id: str
    cl_ord_id: str
    symbol: str
    side: FixSide
    is_replacing: bool = False


class _Pending(NamedTuple):
    request: Request
    line: int
    order: _OpenOrder | None
    completes: str


class Player:
    """Plays rows in order. `prefix` makes the ClOrdIDs unique across runs. Memory grows only with the open orders."""

    def __init__(self, prefix: str) -> None:
        self.summary = Summary()
        self.line = 0
        """The line of the last row played."""
        self._prefix = f"{prefix}-"
        self._last_id = 0
        self._requests: list[Request] = []
        self._pending: dict[str, _Pending] = {}
        self._by_order_id: dict[str, _OpenOrder] = {}
        self._by_cl_ord_id: dict[str, _OpenOrder] = {}
        self._last_orders: dict[str, _OpenOrder] = {}
        """The latest accepted order, by symbol."""
        self._last_trades: dict[bytes, bytes] = {}
        """The SecondaryExecID(527) of the latest trade, by symbol."""

    @property
    def unanswered(self) -> int:
        """The number of requests without a response."""
        return len(self._pending)

    def can_play(self, event: Event) -> bool:
        """Return whether the window has room, and the order's ClOrdID does not depend on a pending replace."""
        order = self._by_order_id.get(event.order_id) if isinstance(event, ReplaceEvent | CancelEvent) else None
        return len(self._pending) < WINDOW and not (order and order.is_replacing)

    def play(self, row: Row) -> None:
        """Queue the request for a row, or count the row as skipped."""
        self.summary.rows += 1
        self.line, event = row.line, row.event
        if isinstance(event, Skip):
            self.summary.skipped[event.reason] += 1
        elif isinstance(event, NewEvent):
            self._submit(event)
        elif (order := self._by_order_id.get(event.order_id)) is None:
            self.summary.skipped[_NOT_OPEN] += 1
        elif isinstance(event, ReplaceEvent):
            order.is_replacing = True
            self._queue(
                Replace(self._next_id(), order.cl_ord_id, order.symbol, order.side, event.quantity, event.price), order
            )
        else:
            self._cancel(order)

    def cancel_all(self) -> None:
        """Queue a mass cancel of the session's orders."""
        self._queue(CancelAll(self._next_id()))

    def request_statuses(self) -> None:
        """Queue a status request per symbol. Its response follows the fills of all earlier requests."""
        for order in self._last_orders.values():
            self._queue(OrderStatusRequest(self._next_id(), order.cl_ord_id, order.symbol, order.side))

    def take_requests(self) -> list[Request]:
        """Return the queued requests, and empty the queue."""
        requests, self._requests = self._requests, []
        return requests

    def on_message(self, fields: Fields) -> None:
        """Apply a message from the venue, which may queue a request. Reports of other runs are ignored."""
        # Only BusinessRejectReason(380) Other is about one request. The rest say that the port takes no such message.
        msg_type, reason = fields[Tag.MSG_TYPE], fields.get(Tag.BUSINESS_REJECT_REASON)
        if msg_type == REJECT or (msg_type == BUSINESS_MESSAGE_REJECT and reason != b"0"):
            self._count_reject(SESSION_REJECT, self.line, fields)
            return
        cl_ord_id = (
            read_text(fields, Tag.ORD_STATUS_REQ_ID)
            or read_text(fields, Tag.BUSINESS_REJECT_REF_ID)
            or read_text(fields, Tag.CL_ORD_ID)
        )
        if not cl_ord_id.startswith(self._prefix):
            return
        exec_type, pending = fields.get(Tag.EXEC_TYPE), self._pending.get(cl_ord_id)
        # Both sides of a trade may be ours. Their reports are consecutive, and have the same SecondaryExecID(527).
        if exec_type == b"F" and self._last_trades.get(fields[Tag.SYMBOL]) != fields[Tag.SECONDARY_EXEC_ID]:
            self._last_trades[fields[Tag.SYMBOL]] = fields[Tag.SECONDARY_EXEC_ID]
            self.summary.trades += 1
        if pending is not None:
            self._on_response(pending, fields)
        order = pending.order if pending else self._by_cl_ord_id.get(cl_ord_id)
        if order is not None and fields.get(Tag.ORD_STATUS) in TERMINAL_STATUSES:
            self._forget(order)

    def _on_response(self, pending: _Pending, fields: Fields) -> None:
        request, order, exec_type = pending.request, pending.order, fields.get(Tag.EXEC_TYPE)
        if order is None:
            if isinstance(request, CancelAll) and fields.get(Tag.MASS_CANCEL_RESPONSE) != b"7":
                self._count_reject(read_reject_code(fields), pending.line, fields)
        elif fields[Tag.MSG_TYPE] != EXECUTION_REPORT or exec_type == b"8":
            if (code := read_reject_code(fields)) in _NOT_OPEN_CODES:
                self.summary.skipped[_NOT_OPEN] += 1  # as if the order's last report had arrived before the row
            else:
                self._count_reject(code, pending.line, fields)
            if isinstance(request, NewOrderSingle):
                self._forget(order)
        elif isinstance(request, Replace):
            self.summary.replaces += 1
            self._by_cl_ord_id.pop(order.cl_ord_id, None)
            order.cl_ord_id = request.cl_ord_id
            self._by_cl_ord_id[order.cl_ord_id] = order
        elif isinstance(request, Cancel):
            self.summary.cancels += 1
        else:
            if exec_type == b"0":
                self.summary.orders += 1
            self._last_orders[order.symbol] = order
            if pending.completes and fields[Tag.ORD_STATUS] not in TERMINAL_STATUSES:
                return  # the IOC order stays pending until its last report
        del self._pending[request.cl_ord_id]
        if order is not None and isinstance(request, Replace):
            order.is_replacing = False
        # If the IOC order met another order first, the recorded one would stay in the book forever.
        if (leftover := self._by_order_id.get(pending.completes)) is not None:
            self._cancel(leftover)

    def _submit(self, event: NewEvent) -> None:
        order = _OpenOrder(event.order_id, self._next_id(), event.symbol, event.side)
        self._by_cl_ord_id[order.cl_ord_id] = order
        if event.order_id:
            self._by_order_id[event.order_id] = order
        request = NewOrderSingle(
            order.cl_ord_id, order.symbol, order.side, event.quantity, event.price, event.time_in_force
        )
        self._queue(request, order, event.completes)

    def _cancel(self, order: _OpenOrder) -> None:
        self._queue(Cancel(self._next_id(), order.cl_ord_id, order.symbol, order.side), order)

    def _queue(self, request: Request, order: _OpenOrder | None = None, completes: str = "") -> None:
        self._requests.append(request)
        self._pending[request.cl_ord_id] = _Pending(request, self.line, order, completes)

    def _forget(self, order: _OpenOrder) -> None:
        self._by_cl_ord_id.pop(order.cl_ord_id, None)
        if self._by_order_id.get(order.order_id) is order:
            del self._by_order_id[order.order_id]

    def _count_reject(self, code: str, line: int, fields: Fields) -> None:
        self.summary.rejects[code] += 1
        self.summary.first_rejects.setdefault(code, RejectedRow(line, read_text(fields, Tag.TEXT)))

    def _next_id(self) -> str:
        self._last_id += 1
        return f"{self._prefix}{self._last_id}"
