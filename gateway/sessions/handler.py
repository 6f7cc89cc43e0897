"""The callbacks through which an application serves one session."""

from collections.abc import Sequence
from enum import Enum

from exchange.runtime.times import DeadlineNs, Instant, MonotonicNs
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.session.events import LoggedOn, LogonReceived
from gateway.sessions.replayer import ReportSource


class ConnectionEnd(Enum):
    """How a connection ended."""

    LOST = "lost"
    """The socket failed, the client timed out, or the gateway dropped the client, such as one that reads too slowly."""
    LOGOUT = "logout"
    """The member sent a Logout."""
    RESET = "reset"
    """The venue logged the client out for a sequence reset, for example on schedule or at the operator's command."""
    STOP = "stop"
    """A planned shutdown of the venue or the gateway, or a change of settings that needs a new Logon."""


class SessionHandler:
    """An application's side of one acquired session. As in asyncio.Protocol, each callback does nothing by default.

    The callbacks are listed roughly in the order of their first call. If a session is acquired only to reject a Logon
    or to apply a reset, only `on_logout` and `wait_until_durable` are called. Output from `on_logon`, `on_messages` and
    `on_time` is flushed automatically.
    """

    reports: ReportSource | None = None
    """The source of messages rendered from user streams, or None if the application sends no such messages."""
    sends_order_reports = True
    """Whether the application reports orders or trades.

    If so, each reject from the client is classified, to see whether the client has missed a report.
    """
    cancels_on_logout = False
    """Whether even a Logout cancels the session's orders.

    If so, the Logout timeout is not extended for a client that reads slowly, because that would delay the cancel.
    """

    async def prepare_logon(self, logon: LogonReceived) -> None:
        """Do the work that must precede the reply to a valid Logon."""

    def on_settings_changed(self) -> None:
        """Follow the session's current `entry`. Also called once before the first `on_logon`."""

    def on_input_delayed(self, since: MonotonicNs) -> None:
        """Note that input has been waiting since `since`, either in the connection or for a MsgSeqNum gap to close."""

    def on_logon(self, event: LoggedOn, now: Instant) -> None:
        """Start serving the client. Also called after a sequence reset in mid-session."""

    def on_messages(self, messages: Sequence[ApplicationMessage], now: Instant) -> None:
        """Handle the valid application messages of one read, in sequence. A batch never spans a sequence reset."""

    def on_resend_request(self) -> None:
        """Note that the client has requested a resend. Transient messages are not resent, but replaced by gap fills."""

    def next_deadline(self) -> DeadlineNs | None:
        """Return when `on_time` is next due, or None."""
        return None

    def on_time(self, now: Instant) -> None:
        """Handle the deadlines that have passed, if any."""

    def on_logout(self, end: ConnectionEnd) -> None:
        """Stop serving the client, because the connection has ended, with or without a Logout. Called exactly once."""

    async def wait_until_durable(self) -> None:
        """Wait until the effects of all messages received are durable. Called before a reset and before a release."""
