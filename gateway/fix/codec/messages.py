"""Parsed inbound application messages, and the type of an outbound one."""

from typing import NamedTuple

from gateway.fix.codec.fields import Fields


class ApplicationMessage(NamedTuple):
    """An in-sequence application message of a supported type, with its required tags present.

    It carries its own `sequence_index`, because a sequence reset may follow in the same read.
    """

    msg_seq_num: int
    msg_type: bytes
    fields: Fields
    sequence_index: int


class RoutedMessage(ApplicationMessage):
    """A message with routing fields, which its replies must reverse; see gateway.fix.codec.routing."""

    __slots__ = ()


class SlowPathRequest(ApplicationMessage):
    """A message that the session's policy has flagged for further checks. Its layout is never learned.

    Handling it as an ordinary message would skip those checks.
    """

    __slots__ = ()


Message = tuple[bytes, bytes]
"""The MsgType and body of an outbound message."""
