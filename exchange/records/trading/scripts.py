"""Records of a symbol partition's `script` stream: the steps with which a sandbox answers requests (decision 132).

Only `ordinal sandbox` may write this stream. Its gateway wraps each request in a HeldRequest, which the matcher
ignores. Every step has at least one record on the tape.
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
"""As a step's `order_position`: the order that the latest step has entered, whose position the writer cannot know yet.

That step is a ReleaseRequest of a NewOrder without `is_rejected`. If the matcher has rejected it, there is no order.
"""

_Positive = Annotated[int, msgspec.Meta(gt=0, le=MAX_INT)]


class OrderStep(Payload, frozen=True):
    """The base of the steps about the order at `order_position`, which is None if there is no such order yet.

    `overrides` applies to this step's report, and `status` until the order's next step. See OrderOptions for both.
    """

    participant: str
    order_position: int | None
    overrides: bytes
    status: OrdStatus | None


class ReleaseRequest(OrderStep, frozen=True, tag=Kind.RELEASE_REQUEST.value):
    """Executes a request of `session` or, with `is_rejected`, rejects it. `held` is the position of its HeldRequest.

    A new order has its overrides and its status in its own options.
    """

    session: str
    held: int | None
    request: MemberRequest
    is_rejected: bool = False


class FillOrder(OrderStep, frozen=True, tag=Kind.FILL_ORDER.value):
    """Trades `quantity` lots at `price` ticks with COUNTERPARTY. Only a late fill applies to an ended order."""

    quantity: _Positive
    price: _Positive
    is_late: bool = False


class EndOrder(OrderStep, frozen=True, tag=Kind.END_ORDER.value):
    """Ends a live order with `status`, such as CANCELED or EXPIRED."""


class RestateOrder(OrderStep, frozen=True, tag=Kind.RESTATE_ORDER.value):
    """Reports a live order. A scripted one can get a new total `quantity` in lots and a new `price` in ticks."""

    quantity: _Positive | None = None
    price: _Positive | None = None


class AmendFill(OrderStep, frozen=True, tag=Kind.AMEND_FILL.value):
    """Busts or corrects one of the order's trades, as an operator would. The reports take no `overrides`."""

    amendment: AmendTrade


class SendMessage(OrderStep, frozen=True, tag=Kind.SEND_MESSAGE.value):
    """Sends a FIX message to `session`, in its place among the reports. See ScriptedMessage for the fields.

    With an `order_position`, the sandbox takes over that live order: the matcher first cancels it, without a report.
    The last two fields are for the sandbox alone. `held` is the position of the HeldRequest that the message answers,
    and `order_key` names the order that it reports.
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
