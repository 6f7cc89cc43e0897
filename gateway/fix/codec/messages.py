"""Parsed inbound application messages, and the type of an outbound one."""

import msgspec

from ordinal.gateway.fix.codec.fields import Fields


class ApplicationMessage(msgspec.Struct, frozen=True, gc=False):
    """An in-sequence application message of a supported type, with its required tags present.

    It carries its own `sequence_index`, because a sequence reset may follow in the same read.
    """

    msg_seq_num: int
    msg_type: bytes
    fields: Fields
    sequence_index: int


class RoutedMessage(ApplicationMessage, frozen=True):
    """A message with routing fields, which its replies must reverse; see ordinal.gateway.fix.codec.routing."""


class SlowPathRequest(ApplicationMessage, frozen=True):
    """A message that the session's policy has flagged for further checks. Its layout is never learned.

    Handling it as an ordinary message would skip those checks.
    """


Message = tuple[bytes, bytes]
"""The MsgType and body of an outbound message."""
