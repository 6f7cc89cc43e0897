"""The limits of the HTTP servers (architecture, rule 15)."""

from dataclasses import dataclass
from typing import NamedTuple


class ListenerLimits(NamedTuple):
    """The number of open connections, the time that a client may keep one waiting, and the size of one header."""

    connections: int
    timeout_ms: int
    header_bytes: int


class RequestLimits(NamedTuple):
    """The size of one body, that of a token's unfinished requests and responses, and the time to transfer a body."""

    body_bytes: int
    token_bytes: int
    timeout_ms: int


@dataclass(frozen=True, slots=True)
class HttpLimits:
    """The `[limits]` keys of the monitor's port: the memory and time that anonymous clients can take."""

    http_connections: int = 1_024
    """Open connections, including WebSockets. Further ones wait to be accepted."""
    http_client_timeout_ms: int = 10_000
    """Time for a client to complete a TLS handshake, send its next headers, or resume reading."""
    http_response_bytes: int = 32 * 1024 * 1024
    """Size of the unsent market data responses at which further REST requests are rejected."""
    websocket_connections: int = 256
    """Open WebSockets. A further upgrade is rejected."""
    websocket_subscriptions: int = 50
    """Subscriptions of one connection. A further one is rejected."""
    websocket_message_bytes: int = 1_024
    """Size of a client's message. A larger one closes the connection."""
    websocket_messages_per_s: int = 100
    """Messages and pings from one client in a second. More close the connection."""
    websocket_buffer_bytes: int = 1024 * 1024
    """Unsent messages of one connection, not counting one snapshot. More close the connection."""
    console_queries: int = 2
    """Order traces and replays that the console runs at once, each in its own process. A further one is rejected."""
    console_query_timeout_ms: int = 30_000
    """Time after which such a process is killed."""
