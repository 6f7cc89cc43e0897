"""What outbound numbers were used for: whoever remembers it can send the same again (architecture, sessions)."""

from collections.abc import Sequence
from typing import NamedTuple


class ReportsSent(NamedTuple):
    """Messages made from records of one stream, numbered without a gap from `msg_seq_num` on.

    `stream` and `positions` are numbers of the driver's choosing. `repeated`: they carried PossResend(97)=Y.
    `replayed`: the peer had asked for these records. `sending_time` in nanoseconds UTC.
    """

    msg_seq_num: int
    sending_time: int
    stream: int
    positions: Sequence[int]
    repeated: bool
    replayed: bool = False


class MessageMade(NamedTuple):
    """A message that stands in no record, such as a Reject: only its bytes can be sent again."""

    msg_seq_num: int
    sending_time: int
    msg_type: bytes
    body: bytes


class AdministrativeSent(NamedTuple):
    """A message that is never sent again (FIX 4.4 vol. 2, Resend Request)."""

    msg_seq_num: int
    sending_time: int


class NumberingBegan(NamedTuple):
    """Both numberings have begun again at 1, under a new epoch. The peer had proven to have all up to `proven`."""

    epoch: int
    proven: int


UsedNumbers = ReportsSent | MessageMade | AdministrativeSent | NumberingBegan
