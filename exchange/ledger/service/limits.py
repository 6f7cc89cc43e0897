"""The limits of the ledger service, each with a default and a consequence (architecture, rule 15)."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class LedgerServiceLimits:
    """The limits of one ledger service process. None of them affects the outcome of an operation."""

    ledger_batch_operations: int = 10_000
    """Operations in one request. A larger request is rejected."""
    ledger_in_flight_operations: int = 20_000
    """Submitted operations whose transactions are not committed yet. At the limit, further requests wait."""
    ledger_in_flight_bytes: int = 8 * 1024 * 1024
    """Total encoded size of the operations in flight. At the limit, further requests wait.

    A request that exceeds the limit on its own is rejected.
    """
    ledger_waiting_requests: int = 64
    """Requests of one token holder that may wait to submit. Further ones are rejected.

    The same limit applies separately to the holder's requests that wait to read the log.
    """
    ledger_timeout_ms: int = 10_000
    """Timeout for a request to reach its wait level. It also applies to each read of the log."""
    ledger_read_percent: int = 20
    """Share of the time that queries may take for reads of the log and long scans of the state. Further ones wait."""


@dataclass(frozen=True, slots=True)
class LedgerApiLimits:
    """Limits on the memory and time that HTTP clients can take."""

    ledger_connections: int = 1_024
    """Open connections on the TCP port. At the limit, a new connection evicts another.

    The same limit applies separately to the Unix socket.
    """
    ledger_request_bytes: int = 2 * 1024 * 1024
    """Size of a request body."""
    ledger_token_bytes: int = 16 * 1024 * 1024
    """Total size of one token's unfinished requests and responses. At the limit, its further requests are rejected.

    The token's reads do not count against its submissions.
    """
    ledger_client_timeout_ms: int = 10_000
    """Time for a client to complete a TLS handshake, send its next headers, or transfer the next part of a body."""
