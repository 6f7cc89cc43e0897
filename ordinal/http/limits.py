"""The limits of the HTTP servers (architecture, rule 15)."""

from dataclasses import dataclass
from typing import NamedTuple

HTTP_PROGRESS_BYTES = 8_192
"""The bytes of a body that a client must send, or of a response that it must read, within each timeout period.

Without this minimum, a client that trickles data could hold memory for days.
"""


class ListenerLimits(NamedTuple):
    """The limits of one port: its open connections, the timeout for an idle client, and the size of one header."""

    connections: int
    timeout_ms: int
    header_bytes: int
    connections_key: str = "http_connections"
    """The config key that sets `connections`. The log names it when a connection is evicted."""


class RequestLimits(NamedTuple):
    """The limits on requests with a token.

    `body_bytes` limits one request body, and `token_bytes` all unfinished requests and responses of one token.
    `timeout_ms` is how long a transfer may make no progress.
    """

    body_bytes: int
    token_bytes: int
    timeout_ms: int


@dataclass(frozen=True, slots=True)
class HttpLimits:
    """The limits of the monitor's port: the memory and time that anonymous clients can take."""

    http_connections: int = 2_048
    """The most open connections of each port, including WebSockets. A further connection evicts an existing one."""
    http_client_timeout_ms: int = 10_000
    """Time for a client to complete a TLS handshake, send its next headers, or transfer HTTP_PROGRESS_BYTES."""
    websocket_connections: int = 768
    """The most open market data WebSockets. A further one evicts another or is rejected (`public_api/places.py`)."""
    websocket_subscriptions: int = 50
    """The most subscriptions of one WebSocket. A further one is rejected."""
    websocket_buffer_bytes: int = 1024 * 1024
    """The bytes of unsent messages above which a WebSocket client counts as far behind.

    It is disconnected if its backlog then fails to shrink for `http_client_timeout_ms`.
    """
    console_queries: int = 2
    """The most console queries, such as order traces, that run at once. Each has its own process. Others wait."""
    console_query_timeout_ms: int = 30_000
    """The timeout for a console query, including its wait for a process."""
