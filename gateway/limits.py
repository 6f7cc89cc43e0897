"""The limits of a gateway (architecture, rule 15)."""

from dataclasses import dataclass

from gateway.fix.session.settings import Limits


@dataclass(frozen=True, slots=True)
class GatewayLimits(Limits):
    """The limits of the FIX sessions, and those that the venue adds for its ports and order flow."""

    unsettled_seq_nums: int = 10_000
    """Maximum outbound messages whose journal records are not yet durable. Further reports wait for the disk.

    The end of the journal may be lost when a gateway fails. The session's next gateway then skips this many sequence
    numbers, plus one, because any of them may have been used.
    """

    connections: int = 1_000
    """Maximum connections per gateway port, including those in a TLS handshake.

    At the limit, a new connection evicts an unauthenticated connection.
    """

    pending_connections: int = 500
    """Maximum unauthenticated connections per address and port. With one more, the oldest is closed and logged."""

    connections_per_s: int = 1_000
    """Maximum new connections per address per second. Further ones are closed immediately and logged."""

    failed_logons: int = 30
    """Maximum wrong passwords per address and session in a minute.

    Further Logons are closed without a password check. The exception is an address that has sent the valid password
    before: it can still log on.
    """

    credential_queue: int = 500
    """Maximum sessions with a running or queued password check.

    At the limit, a further Logon is logged and its connection is closed. The client may retry.
    """

    outbound_bytes: int = 4_194_304
    """Maximum output buffered for a slow peer. Above this, the gateway stops reading the peer's input."""

    mass_timeout_s: int = 5
    """Time that a mass cancel or mass status request waits for all partitions before a partial reply is sent."""

    throttle_orders: int = 1_000
    """Maximum orders and replaces per session per throttle_window_ms. Further ones are rejected as THROTTLED."""

    throttle_window_ms: int = 1_000
    """Length of the window for `throttle_orders`."""

    throttle_burst: int = 1_000
    """Maximum burst of orders and replaces. Further ones are rejected as THROTTLED."""

    throttle_breaches: int = 1_000
    """Maximum orders that may be rejected as THROTTLED before the session is logged out.

    The count restarts once `throttle_window_ms` has passed without such a reject.
    """

    messages_per_s: int = 5_000
    """Messages per second that a port reads from all sessions of one participant. Further ones wait in the socket."""

    in_flight_orders: int = 10_000
    """Maximum unanswered requests per session. The gateway then pauses the session's input until half are answered.

    An answer counts once it is in the log, even if the client has not read it.
    """

    market_data_subscriptions: int = 500
    """Maximum subscriptions per market data session, counting each symbol. Further ones are rejected with 281=2."""

    cpus_awake_ms: int = 0
    """How long all the host's CPUs are kept awake after the last order. A value below 100 disables this."""


DEFAULT_GATEWAY_LIMITS = GatewayLimits()
