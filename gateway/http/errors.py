"""The error codes of the ledger API."""

from ordinal.gateway.ledger_schemas.responses import Outcome

HTTP_STATUSES = {
    "malformed_http": 400,
    "malformed_json": 400,
    "invalid_request": 400,
    "invalid_amount": 400,
    "invalid_name": 400,
    "invalid_function": 400,
    "unauthorized": 401,
    "forbidden": 403,
    "not_found": 404,
    "unknown_account": 404,
    "unknown_asset": 404,
    "unknown_transaction": 404,
    "unknown_function": 404,
    "method_not_allowed": 405,
    "request_timeout": 408,
    "reference_conflict": 409,
    "not_final": 409,
    "history_removed": 410,
    "too_large": 413,
    "overloaded": 429,
    "history_damaged": 500,
    "internal_error": 500,
    "not_ready": 503,
    "outcome_unknown": 504,
}
"""The HTTP status of each code."""

TEMPORARY_CODES = ("unreachable", "not_ready", "overloaded", "request_timeout", "outcome_unknown")
"""The errors after which the same request may succeed."""

REJECTED = 422
"""The HTTP status of an operation that the ledger recorded as rejected. The code is the transaction's status."""


class ApiError(Exception):
    """A failed request. The server raises it to send an error response, and the client raises it on receiving one.

    `code` is a key of HTTP_STATUSES, or `unreachable` if the client could not connect. If the ledger recorded a reject,
    `code` is its status and `outcome` has the details.
    """

    def __init__(self, code: str, message: str, outcome: Outcome | None = None) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code
        self.message = message
        self.outcome = outcome

    @property
    def http_status(self) -> int:
        """The status of the response that carries this error."""
        if self.outcome is not None and self.code != "reference_conflict":
            return REJECTED
        return HTTP_STATUSES.get(self.code, 500)
