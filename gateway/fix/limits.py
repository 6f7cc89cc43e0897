"""The limits of a FIX connection and session: each with a name, a default and a consequence (architecture, rule 15)."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits on FIX peers. Each field name is a key in the `[limits]` section of the config."""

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

    garbled_wait_ms: int = 200
    """Time to wait for the peer to resend a garbled message unprompted, before a ResendRequest is sent."""

    resend_retry_s: int = 1
    """Time without progress before the venue repeats a ResendRequest that its own gap fill has skipped.

    This happens when both sides have gaps: some engines drop a queued request that a gap fill skips. The limit also
    applies when the peer should resend in response to NextExpectedMsgSeqNum(789).
    """

    resend_timeout_s: int = 30
    """Time without progress after the venue's ResendRequest before the connection is closed."""

    logon_timeout_s: int = 5
    """Timeout from connect to a complete Logon, and again from authentication to the reply. Closes the connection."""

    logout_timeout_s: int = 2
    """Time to wait for a Logout reply, or for the peer to disconnect after ours, before the connection is closed."""

    probe_after_s: int = 5
    """Idle time after which a connection gets a TestRequest if another connection tries to log on to its session."""

    probe_timeout_s: int = 2
    """Timeout for that TestRequest. The idle connection is then closed, so that the next Logon succeeds."""

    sending_time_skew_s: int = 120
    """Maximum offset of SendingTime(52) from the venue's clock. More causes Reject 373=10 and a Logout."""

    heart_bt_int_min_s: int = 1
    """Minimum HeartBtInt(108). A Logon with a lower value is rejected with a Logout."""

    heart_bt_int_max_s: int = 300
    """Maximum HeartBtInt(108). A Logon with a higher value is rejected with a Logout."""

    identifier_bytes: int = 64
    """Maximum length of an identifier. A longer one causes Reject 373=5.

    Applies to ClOrdID(11), OrigClOrdID(41), OrderID(37), OrdStatusReqID(790), Account(1) and Symbol(55); to routing
    fields such as SenderSubID(50) and OnBehalfOfCompID(115); and to TradeRequestID(568) and ApplReqID(1346).
    """

    unsettled_seq_nums: int = 10_000
    """Maximum outbound sequence numbers used but not yet settled in the journal. Further reports wait for the disk.

    This many are skipped on failover if both the gateway and the unsettled journal records were lost.
    """

    connections: int = 1_000
    """Maximum connections per gateway port, including TLS handshakes. One more evicts an unauthenticated one."""

    pending_connections: int = 500
    """Maximum unauthenticated connections per address and port. One more closes the oldest, which is logged."""

    connections_per_s: int = 1_000
    """Maximum new connections per address per second. Further ones are closed immediately and logged."""

    credential_checks: int = 2
    """Maximum concurrent password checks, at most one per session. Further Logons are queued."""

    credential_queue: int = 500
    """Maximum sessions undergoing or awaiting a password check. Further ones are closed and logged, and may retry."""

    outbound_bytes: int = 4_194_304
    """Maximum bytes buffered for a slow peer. Above it, sending pauses until the peer reads."""

    replay_loop_percent: int = 80
    """Share of a gateway's event loop for all catch-up, resends and replays together. Above it they pause."""

    mass_timeout_s: int = 5
    """Time that a mass cancel or mass status request waits for all partitions before a partial reply is sent."""

    mass_status_requests: int = 5
    """Maximum concurrent mass status requests per session. Further ones are rejected as THROTTLED."""

    disconnect_outcome_timeout_s: int = 2
    """Time that a Logon waits for partitions to agree on the last disconnect. Unresponsive ones follow the others."""

    throttle_orders: int = 100_000
    """Maximum orders and replaces per session per throttle_window_ms. Further ones are rejected as THROTTLED."""

    throttle_window_ms: int = 1_000
    """Length of the window for `throttle_orders`."""

    throttle_burst: int = 100_000
    """Maximum burst of orders and replaces. Further ones are rejected as THROTTLED."""

    throttle_mass_requests: int = 10
    """Maximum mass cancel and mass status requests per throttle_window_ms. Others are THROTTLED, without a Logout."""

    throttle_breaches: int = 1_000
    """Maximum THROTTLED orders without a pause of throttle_window_ms between them. One more causes a Logout."""

    throttle_ban_s: int = 10
    """Time for which a session's Logons are rejected after it exceeds `throttle_breaches`."""


DEFAULT_LIMITS = Limits()
