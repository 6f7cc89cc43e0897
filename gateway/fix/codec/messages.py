"""Parsed inbound application messages, and the type of an outbound one."""

from typing import NamedTuple

from gateway.fix.codec.fields import Fields


class ApplicationMessage(NamedTuple):
    """A message of one of the session's application types, in sequence, with its required tags present.

    `session_epoch` is the numbering that `msg_seq_num` belongs to: a reset may follow in the same read.
    """

    msg_seq_num: int
    msg_type: bytes
    fields: Fields
    session_epoch: int


class RoutedMessage(ApplicationMessage):
    """One that came through more than its session, as its answers are to go back; see gateway.fix.codec.routing."""

    __slots__ = ()


class SlowPathRequest(ApplicationMessage):
    """A request that needs further checks: a resent order, an order with an unsupported tag, or a mass request.

    See gateway.fix.codec.order_tags. Whoever takes it for a usual message takes what is left without that.
    """

    __slots__ = ()


Message = tuple[bytes, bytes]
"""MsgType and body, which the gateway sends as made by itself."""
