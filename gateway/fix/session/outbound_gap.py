"""Decides whether it is safe to send a Logout or a Reject(3), which depends on whether the peer may lack messages.

QuickFIX counts a Logout or a Reject as the message that it expects next, whatever the MsgSeqNum. QuickFIX/n does the
same with a Logout. Suppose that the peer has missed report 7, and then receives a Logout with MsgSeqNum 10. It counts
the Logout as message 7, and never asks for the report again (decision 28).

So neither message is sent to a peer that is known to be recovering a gap. If the peer only might have a gap, the
message is sent, and delivery is *in doubt*: the driver must later send the unacknowledged reports again.
"""

import re
from enum import Enum, auto

from gateway.fix.session.acknowledgements import AckTracker
from gateway.fix.session.sent_messages import Resends


def is_about_numbers(text: bytes) -> bool:
    """Return whether a Logout's Text(58) may be about a wrong sequence number. The wording differs between engines."""
    return re.search(rb"too low|seq.{0,20}num", text, re.IGNORECASE) is not None


class PeerPosition(Enum):
    """Whether the peer will have a sequence gap once it has read everything that we have written to its connection."""

    IN_SEQUENCE = auto()
    """The peer has all application messages."""
    UNKNOWN = auto()
    """The peer may lack application messages. If we send a Logout, the driver must repeat the unacknowledged ones."""
    BEHIND = auto()
    """The peer is recovering a gap. It must be sent neither a Logout nor a Reject."""


class OutboundGap:
    """Tracks which of our messages the peer may lack. Each connection and each sequence reset starts a new instance.

    `first_seq_num` is the connection's first outbound MsgSeqNum. `last_application` is the MsgSeqNum of the last
    application message that was sent before this connection.
    """

    def __init__(self, acks: AckTracker, resends: Resends, first_seq_num: int, last_application: int) -> None:
        self.has_peer_logged_out = False
        """Whether the peer has sent a Logout.

        A peer that finds a gap at Logon always sends its ResendRequest before a Logout. So a Logout with no earlier
        ResendRequest shows that the peer has no gap. Receiving an order would not show this, because another thread of
        the peer's program can send the order ahead of the ResendRequest.
        """
        self.peer_logout_covers = 0
        """The last MsgSeqNum that the peer's Logout is taken to acknowledge. It stays 0 without `trust_logout`."""
        self.has_unserved_request = False
        """Whether the peer sent a ResendRequest that will not be served, because the connection is ending.

        That happens if the request follows the exchange of Logouts, or has a wrong CompID or SendingTime.
        """
        self.may_be_miscounted = False
        """Whether we have sent a Logout or a Reject, which the peer could count in place of a missing message.

        Only then can `is_delivery_in_doubt` be true.
        """
        self._logout_seq_num = 0
        """The MsgSeqNum of our Logout; 0 until it is written."""
        self._acks = acks
        self._resends = resends
        self._first_seq_num = first_seq_num
        self._last_before_logon = last_application
        self._last_before_request = 0
        """The MsgSeqNum of our last application message when the peer's latest ResendRequest arrived."""
        self._requested_until = 0
        """The highest MsgSeqNum that the peer has requested; 0 if it has requested none."""
        self._has_request_crossed_logout = False
        """Whether a ResendRequest arrived after we sent our Logout. The peer then reads the Logout during its gap."""
        self._last_before_reject = 0
        """The MsgSeqNum of the last application message before our newest Reject; 0 if there is none."""
        self._withheld: tuple[int, int] | None = None
        """The first and last MsgSeqNum of the Rejects that are held back until the peer has filled its gap."""

    @property
    def position(self) -> PeerPosition:
        """Whether the peer will have a sequence gap when it reads our next message."""
        acked = self._acks.acked_seq_num
        # Some engines request a large gap in chunks. So expect another request if the requests so far have not reached
        # the last message that we sent before this connection. But a peer that has acknowledged this connection's Logon
        # has all earlier messages, and will not ask again.
        is_between_chunks = 0 < self._requested_until < self._last_before_logon and acked < self._first_seq_num
        if self._resends.active or is_between_chunks or self.has_unserved_request:
            return PeerPosition.BEHIND
        if self._requested_until:
            # While the peer had its gap, we may have sent messages beyond the range that it requested. Most engines
            # queue those messages, but some discard them and request them later.
            may_ask = max(acked, self._requested_until) < self._last_before_request
        else:
            may_ask = not self.has_peer_logged_out and acked < self._last_before_logon
        return PeerPosition.UNKNOWN if may_ask else PeerPosition.IN_SEQUENCE

    @property
    def is_delivery_in_doubt(self) -> bool:
        """Whether a disconnect now could lose a message, because the peer may count a Logout or Reject in its place."""
        if self._acks.acked_seq_num < self._last_before_reject:
            return True
        is_in_sequence = self.position is PeerPosition.IN_SEQUENCE and not self._has_request_crossed_logout
        return self._logout_seq_num > 0 and not is_in_sequence

    @property
    def trusted_seq_num(self) -> int:
        """The last MsgSeqNum that the peer probably has, judging by the exchange of Logouts; 0 if they show nothing."""
        is_recovering = self.position is PeerPosition.BEHIND or self._has_request_crossed_logout
        may_lack_earlier = max(self._acks.acked_seq_num, self._requested_until) < self._last_before_logon
        return 0 if is_recovering or may_lack_earlier else min(self._logout_seq_num, self.peer_logout_covers)

    def on_reset_requested(self) -> None:
        """Note that the peer's Logon resets the sequence numbers, so it is not waiting for any earlier message."""
        self._last_before_logon = self._last_before_request = 0

    def on_resend_request(self, end: int, last_application: int) -> None:
        """Note the peer's ResendRequest for the messages up to MsgSeqNum `end`."""
        self._requested_until = max(self._requested_until, end)
        self._last_before_request = last_application
        self._has_request_crossed_logout = self._logout_seq_num > 0

    def has_crossed_reject(self, begin: int) -> bool:
        """Return whether we sent a Reject while the peer had a gap that we did not know of yet.

        Call this when a ResendRequest reveals a gap. `begin` is the request's BeginSeqNo(7).
        """
        is_gap_at_logon = not self._requested_until and self._acks.acked_seq_num < self._last_before_logon
        return is_gap_at_logon and begin <= self._last_before_logon and self._last_before_reject > 0

    def on_logout_written(self, msg_seq_num: int) -> None:
        """Note that we have sent a Logout."""
        self.may_be_miscounted = True
        self._logout_seq_num = msg_seq_num

    def on_reject_written(self, msg_seq_num: int, last_application: int) -> None:
        """Note that we have sent a Reject.

        A Reject can make the peer lose an earlier message even if the peer has no gap. When QuickFIX disconnects, it
        discards its unprocessed input, but still adds one to its expected MsgSeqNum for each Reject in that input.
        After the next Logon, it therefore does not request the first message that it discarded.
        """
        self.may_be_miscounted = True
        self._last_before_reject = max(self._last_before_reject, min(last_application, msg_seq_num - 1))

    def withhold(self, msg_seq_num: int) -> None:
        """Note a Reject that has its MsgSeqNum but is held back, because the peer is recovering a gap."""
        self._withheld = self._withheld[0] if self._withheld else msg_seq_num, msg_seq_num

    def on_resend_ended(self) -> None:
        """Release the held-back Rejects if the peer's gap is now filled.

        Those that the peer has not requested are queued as an extra resend.
        """
        if self._withheld and self.position is not PeerPosition.BEHIND:
            (first, last), self._withheld = self._withheld, None
            if last > self._requested_until:
                self._resends.add(max(first, self._requested_until + 1), last)
