"""Decides whether the peer will read our next message in sequence, and so whether a Logout or a Reject is safe.

QuickFIX and QuickFIX/n count either message as the one that they expect next, whatever its MsgSeqNum. If they are
waiting for a report, they never ask for that report again (decision 28).
"""

import re
from enum import Enum, auto

from gateway.fix.session.acknowledgements import AckTracker
from gateway.fix.session.sent_messages import Resends


def is_about_numbers(text: bytes) -> bool:
    """Return whether the Text(58) of a Logout may be a complaint about a sequence number, in any engine's words."""
    return re.search(rb"too low|seq.{0,20}num", text, re.IGNORECASE) is not None


class PeerPosition(Enum):
    """Where the peer will be, once it has read everything that was written to its connection."""

    IN_SEQUENCE = auto()
    """It lacks no application message."""
    UNKNOWN = auto()
    """It may lack some. If it is sent a Logout, the driver must send the unacknowledged ones again."""
    BEHIND = auto()
    """It is recovering messages. It must be sent neither a Logout nor a Reject."""


class OutboundGap:
    """The messages that the peer may lack, on one connection and under one sequence index.

    `first_seq_num` is the connection's first outbound MsgSeqNum, and `last_application` is that of the last application
    message before it.
    """

    def __init__(self, acks: AckTracker, resends: Resends, first_seq_num: int, last_application: int) -> None:
        self.has_peer_logged_out = False
        """Whether the peer has sent a Logout. If it had found a gap at its Logon, it would have asked before that.

        No other message shows this, because another thread of its program can send an order before the ResendRequest.
        """
        self.peer_logout_covers = 0
        """The last MsgSeqNum that the peer appears to have, according to a trusted Logout; 0 without one."""
        self.has_unserved_request = False
        """Whether a ResendRequest came after the Logouts, or was rejected for its header. Both end the connection."""
        self.may_be_miscounted = False
        """Whether a Logout or a Reject has been written. Until then, delivery cannot be in doubt."""
        self._logout_seq_num = 0
        """The MsgSeqNum of our Logout; 0 until it is written."""
        self._acks = acks
        self._resends = resends
        self._first_seq_num = first_seq_num
        self._last_before_logon = last_application
        self._last_before_request = 0
        """The last application message at the time of the peer's latest ResendRequest."""
        self._requested_until = 0
        """The highest MsgSeqNum that the peer has requested; 0 if it has requested none."""
        self._has_request_crossed_logout = False
        """Whether a ResendRequest arrived after our Logout, which the peer will therefore read during a gap."""
        self._last_before_reject = 0
        """The last application message that precedes a written Reject."""
        self._withheld: tuple[int, int] | None = None
        """The first and last MsgSeqNum of the Rejects that were stored, but not written."""

    @property
    def position(self) -> PeerPosition:
        """Where the peer will be when it reads our next message."""
        acked = self._acks.acked_seq_num
        # A request that ends before the last report may be one of several chunks. Only an acknowledgement of this
        # connection's Logon shows that no further request will follow.
        is_between_chunks = 0 < self._requested_until < self._last_before_logon and acked < self._first_seq_num
        if self._resends.active or is_between_chunks or self.has_unserved_request:
            return PeerPosition.BEHIND
        if self._requested_until:
            # Most engines queue the messages that arrive during a gap, but some discard them and ask again.
            may_ask = max(acked, self._requested_until) < self._last_before_request
        else:
            may_ask = not self.has_peer_logged_out and acked < self._last_before_logon
        return PeerPosition.UNKNOWN if may_ask else PeerPosition.IN_SEQUENCE

    @property
    def is_delivery_in_doubt(self) -> bool:
        """Whether the peer may count a Logout or a Reject in place of a message, if the connection ends now."""
        if self._acks.acked_seq_num < self._last_before_reject:
            return True
        is_in_sequence = self.position is PeerPosition.IN_SEQUENCE and not self._has_request_crossed_logout
        return self._logout_seq_num > 0 and not is_in_sequence

    @property
    def trusted_seq_num(self) -> int:
        """The MsgSeqNum up to which an exchange of Logouts suggests, without proof, that the peer has everything."""
        is_recovering = self.position is PeerPosition.BEHIND or self._has_request_crossed_logout
        may_lack_earlier = max(self._acks.acked_seq_num, self._requested_until) < self._last_before_logon
        return 0 if is_recovering or may_lack_earlier else min(self._logout_seq_num, self.peer_logout_covers)

    def on_reset_requested(self) -> None:
        """Note that the peer has restarted its count, so that it waits for no earlier message."""
        self._last_before_logon = self._last_before_request = 0

    def on_resend_request(self, end: int, last_application: int) -> None:
        """Note a request for the messages up to MsgSeqNum `end`."""
        self._requested_until = max(self._requested_until, end)
        self._last_before_request = last_application
        self._has_request_crossed_logout = self._logout_seq_num > 0

    def has_crossed_reject(self, begin: int) -> bool:
        """Return whether a new request from MsgSeqNum `begin` shows that a Reject was written into the peer's gap."""
        is_gap_at_logon = not self._requested_until and self._acks.acked_seq_num < self._last_before_logon
        return is_gap_at_logon and begin <= self._last_before_logon and self._last_before_reject > 0

    def on_logout_written(self, msg_seq_num: int) -> None:
        """Note a Logout."""
        self.may_be_miscounted = True
        self._logout_seq_num = msg_seq_num

    def on_reject_written(self, msg_seq_num: int, last_application: int) -> None:
        """Note a Reject. When QuickFIX disconnects, it discards its unprocessed input, but counts the Rejects in it."""
        self.may_be_miscounted = True
        self._last_before_reject = max(self._last_before_reject, min(last_application, msg_seq_num - 1))

    def withhold(self, msg_seq_num: int) -> None:
        """Note a message that was not written, because the peer is behind."""
        self._withheld = self._withheld[0] if self._withheld else msg_seq_num, msg_seq_num

    def on_resend_ended(self) -> None:
        """Queue the withheld messages as a further resend, once the peer has all that precede them."""
        if self._withheld and self.position is not PeerPosition.BEHIND:
            (first, last), self._withheld = self._withheld, None
            if last > self._requested_until:
                self._resends.add(max(first, self._requested_until + 1), last)
