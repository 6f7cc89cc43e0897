"""What a session tells its driver, in the order in which it happened."""

from dataclasses import dataclass, field
from typing import NamedTuple

from gateway.fix.codec.fields import Fields
from gateway.fix.codec.messages import ApplicationMessage


class LogonReceived(NamedTuple):
    """The first message of an accepted connection. The driver finds the session and checks the credentials.

    `begin_string` says in which version it speaks. `username` is 553 and `password` 554, or None. Neither may reach a
    log.
    """

    begin_string: bytes
    sender_comp_id: bytes
    target_comp_id: bytes
    username: bytes | None
    password: bytes | None
    msg_seq_num: int
    reset_seq_num: bool
    fields: Fields


class LoggedOn(NamedTuple):
    """The session is established. `reset` says that both numberings began again at 1 under the new `epoch`.

    A reset takes the numbers of messages that the peer has not proven to have: those behind `proven` in the numbering
    before are owed under new numbers, with PossResend(97)=Y.
    """

    epoch: int
    reset: bool
    heart_bt_int: int
    proven: int


class ResetReceived(NamedTuple):
    """The peer wants to begin both numberings again in mid-session, with a Logon that `accept_logon` answers.

    Until then nothing that it sends is read: the driver first deals with what came under the old numbers.
    """


class LoggedOut(NamedTuple):
    """Logouts have been exchanged, or the peer rejected our Logon. `text` is the peer's 58, empty when absent."""

    text: bytes


class ResendRequested(NamedTuple):
    """The peer asks for numbers again: serve what `next_resend` gives until it gives nothing."""

    begin: int
    end: int


class ResendRange(NamedTuple):
    """Numbers to cover for the peer, both ends included.

    `generation` names the connection and numbering that asked; under a later one nothing of it is sent.
    """

    generation: int
    begin: int
    end: int


class ExpectedNumberMoved(NamedTuple):
    """The peer's SequenceReset in reset mode moved the next expected number. To be audited."""

    previous: int
    expected: int


@dataclass(frozen=True, slots=True)
class MessageRejected:
    """We answered a message with Reject(3). `tag` is RefTagID(371) or None, `reason` SessionRejectReason(373).

    `fields` is the rejected message. It may contain a password: log it only through `printable_value`.
    """

    msg_seq_num: int
    msg_type: bytes
    reason: int
    tag: bytes | None
    text: str
    fields: Fields = field(default_factory=dict, repr=False, compare=False)


class RejectReceived(NamedTuple):
    """The peer answered a message of ours with Reject(3)."""

    msg_seq_num: int
    fields: Fields


Event = (
    ApplicationMessage
    | ResetReceived
    | LoggedOn
    | LoggedOut
    | ResendRequested
    | ExpectedNumberMoved
    | MessageRejected
    | RejectReceived
)
