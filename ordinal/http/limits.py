"""The limits of the HTTP servers (architecture, rule 15)."""

from dataclasses import dataclass
from typing import NamedTuple

HTTP_PROGRESS_BYTES = 8_192
"""What a client must send of a body, or read of a response, in each timeout. A trickle would hold memory for days."""


class ListenerLimits(NamedTuple):
    """The number of open connections, the time that a client may keep one waiting, and the size of one header."""

    connections: int
    timeout_ms: int
    header_bytes: int
    connections_key: str = "http_connections"
    """The setting for `connections`, which the log names."""


class RequestLimits(NamedTuple):
    """The size of one body, that of a token's unfinished requests and responses, and the time without progress."""

    body_bytes: int
    token_bytes: int
    timeout_ms: int


@dataclass(frozen=True, slots=True)
class HttpLimits:
    """The limits of the monitor's port: the memory and time that anonymous clients can take."""

    http_connections: int = 2_048
    """Open connections, including WebSockets, of each port. One more evicts another."""
    http_client_timeout_ms: int = 10_000
    """Time for a client to complete a TLS handshake, send its next headers, or transfer HTTP_PROGRESS_BYTES."""
    websocket_connections: int = 768
    """Open WebSockets. A further one evicts one without a token or of a client that has more, or is rejected."""
    websocket_subscriptions: int = 50
    """Subscriptions of one connection. A further one is rejected."""
    websocket_buffer_bytes: int = 1024 * 1024
    """Unsent messages of one connection above which it must not lose ground for `http_client_timeout_ms`."""
    console_queries: int = 2
    """Order traces and replays that the console runs at once, each in its own process. Further ones wait."""
    console_query_timeout_ms: int = 30_000
    """Time for such a query, including its wait."""
