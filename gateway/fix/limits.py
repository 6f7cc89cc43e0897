"""The limits of a FIX connection and session: each with a name, a default and a consequence (architecture, rule 15)."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits on FIX peers."""

    message_bytes: int = 65_536
    """Maximum frame size, from `8=` to the last SOH. A longer frame cannot be skipped safely and causes a Logout."""

    garbled_messages: int = 10
    """Maximum garbled frames ignored per connection. One more causes a Logout."""

    logon_buffer_bytes: int = 1_048_576
    """Maximum bytes buffered after a Logon during authentication. More closes the connection."""

    gap_queue_messages: int = 1_000
    """Maximum messages queued during a sequence gap. Others are dropped and requested again when the gap closes."""

    gap_queue_bytes: int = 1_048_576
    """Maximum bytes queued during a sequence gap. Further messages are dropped and requested again."""

    resend_requests: int = 16
    """Maximum ResendRequests queued after the one being served. One more closes the connection."""

    logon_timeout_s: int = 5
    """Timeout from connect to a complete Logon, and again from authentication to the reply. Closes the connection."""

    probe_after_s: int = 5
    """Idle time after which a connection gets a TestRequest if another connection tries to log on to its session."""

    sending_time_skew_s: int = 120
    """Maximum offset of SendingTime(52) from the local clock. More causes Reject 373=10 and a Logout."""

    heart_bt_int_max_s: int = 300
    """Maximum HeartBtInt(108). A Logon with a higher value is rejected with a Logout."""


DEFAULT_LIMITS = Limits()
