"""Describes the use of each outbound MsgSeqNum, so that the driver can serve resends (architecture, sessions)."""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec


class ReportsSent(msgspec.Struct, frozen=True, gc=False):
    """Messages rendered from records of one stream, numbered consecutively from `msg_seq_num`.

    The driver defines `stream` and `positions`. `poss_resend` means that the messages carried PossResend(97)=Y, and
    `replayed` that the peer requested these records. `sending_time` is in nanoseconds UTC.
    """

    msg_seq_num: int
    sending_time: int
    stream: int
    positions: Sequence[int]
    poss_resend: bool
    replayed: bool = False


class StoredMessageSent(NamedTuple):
    """A message without a source record, such as a Reject. Its bytes must be stored for a resend."""

    msg_seq_num: int
    sending_time: int
    msg_type: bytes
    body: bytes


class AdministrativeSent(NamedTuple):
    """A message that is gap-filled instead of resent (FIX 4.4 vol. 2, Resend Request)."""

    msg_seq_num: int
    sending_time: int


class SeqNumsReset(NamedTuple):
    """Both sequence numbers were reset to 1. `acked_seq_num` is the peer's last acknowledgement before the reset."""

    sequence_index: int
    acked_seq_num: int


SentEntry = ReportsSent | StoredMessageSent | AdministrativeSent | SeqNumsReset
