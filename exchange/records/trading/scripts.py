"""Records of a symbol partition's `script` stream: the steps with which a sandbox answers requests (decision 132).

Only `ordinal sandbox` may write this stream. The sandbox's gateway wraps each request in a HeldRequest, which the
matcher ignores. For every step, the matcher writes at least one record to the tape.
"""

from collections.abc import Callable
from typing import Annotated

import msgspec

from exchange.records.codec import MAX_INT, Payload
from exchange.records.kinds import Kind
from exchange.records.trading.operator_commands import AmendTrade
from exchange.records.trading.order_entry import MemberRequest, OrdStatus, ReplyRoute

STREAM = "script"
COUNTERPARTY = "HOUSE"
"""The participant on the other side of every scripted fill. It has no session."""
LATEST_ORDER = -2
"""A value of a step's `order_position` that means the most recently released order.

The sandbox uses this value when it writes a step before it knows the order's position. The value refers to the NewOrder
that a ReleaseRequest last passed to the matcher. A ReleaseRequest with `is_rejected` does not count. If the matcher
itself rejected that NewOrder, the step finds no order.
"""

_Positive = Annotated[int, msgspec.Meta(gt=0, le=MAX_INT)]


class OrderStep(Payload, frozen=True):
    """The base of the steps that concern an order. `order_position` is None if the order does not exist yet.

    `overrides` has FIX fields that replace those of this step's report. `status` is the status that the order shows
    until its next step. Both work as in OrderOptions.
    """

    participant: str
    order_position: int | None
    overrides: bytes
    status: OrdStatus | None


class ReleaseRequest(OrderStep, frozen=True, tag=Kind.RELEASE_REQUEST.value):
    """Executes a held request of `session`, or rejects it if `is_rejected` is set.

    `held` is the position of the HeldRequest. Only a new order, a cancel or a replace can be rejected in this way. A
    new order that is executed takes the `overrides` and `status` of its reports from its own OrderOptions.
    """

    session: str
    held: int | None
    request: MemberRequest
    is_rejected: bool = False


class FillOrder(OrderStep, frozen=True, tag=Kind.FILL_ORDER.value):
    """Fills the order against COUNTERPARTY, with `quantity` lots at `price` ticks.

    An order that has ended can be filled only if `is_late` is set.
    """

    quantity: _Positive
    price: _Positive
    is_late: bool = False


class EndOrder(OrderStep, frozen=True, tag=Kind.END_ORDER.value):
    """Ends a live order with `status`, such as CANCELED or EXPIRED."""


class RestateOrder(OrderStep, frozen=True, tag=Kind.RESTATE_ORDER.value):
    """Sends a report of a live order.

    If the order has the option `is_scripted`, the step can also change the order's total `quantity` in lots and its
    `price` in ticks.
    """

    quantity: _Positive | None = None
    price: _Positive | None = None


class AmendFill(OrderStep, frozen=True, tag=Kind.AMEND_FILL.value):
    """Busts or corrects one of the order's trades, as an operator would. `overrides` does not apply to the reports."""

    amendment: AmendTrade


class SendMessage(OrderStep, frozen=True, tag=Kind.SEND_MESSAGE.value):
    """Sends a FIX message to `session`, in sequence with that session's reports. See ScriptedMessage for the fields.

    If `order_position` is set, that live order becomes a FIX-only order, whose reports the sandbox writes itself. The
    matcher first cancels the order, and no FIX session gets a report of that cancel.

    Only the sandbox reads the last two fields. `held` is the position of the HeldRequest that the message answers, and
    `order_key` names the order that the message reports.
    """

    session: str
    route: ReplyRoute
    message: bytes
    is_verbatim: bool
    is_copied: bool
    held: int | None
    order_key: str | None


ScriptStep = ReleaseRequest | FillOrder | EndOrder | RestateOrder | AmendFill | SendMessage

decode_script_step: Callable[[bytes], ScriptStep] = msgspec.msgpack.Decoder(ScriptStep).decode
"""Decode and validate a record of the stream. Raises one of DECODE_ERRORS if it is malformed."""
