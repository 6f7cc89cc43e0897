"""The errors of every HTTP API: a stable code and a message."""

from typing import Any

import msgspec

HTTP_STATUSES = {
    "malformed_http": 400,
    "malformed_json": 400,
    "invalid_request": 400,
    "invalid_amount": 400,
    "invalid_name": 400,
    "invalid_function": 400,
    "unauthorized": 401,
    "forbidden": 403,
    "forbidden_host": 403,
    "forbidden_origin": 403,
    "not_found": 404,
    "unknown_account": 404,
    "unknown_asset": 404,
    "unknown_transaction": 404,
    "unknown_function": 404,
    "unknown_symbol": 404,
    "unknown_order": 404,
    "market_data_disabled": 404,
    "method_not_allowed": 405,
    "request_timeout": 408,
    "reference_conflict": 409,
    "not_final": 409,
    "safe_mode": 409,
    "conflict": 409,
    "confirmation_required": 409,
    "overdraft_not_allowed": 409,
    "history_removed": 410,
    "position_lost": 410,
    "projection_ended": 410,
    "already_exists": 412,
    "too_large": 413,
    "rejected": 422,
    "overloaded": 429,
    "history_damaged": 500,
    "internal_error": 500,
    "not_ready": 503,
    "outcome_unknown": 504,
    "query_timeout": 504,
}
"""The HTTP status of each code."""

TEMPORARY_CODES = ("unreachable", "not_ready", "overloaded", "request_timeout", "outcome_unknown")
"""The errors after which the same request may succeed."""

REJECTED = 422
"""The HTTP status of a request that was recorded as rejected. The code is the reason."""


class Error(msgspec.Struct, frozen=True):
    """A failed request."""

    code: str
    message: str


class ApiError(Exception):
    """A failed request. Programs test its `code`, and `message` is for people.

    `code` is one of the API's error codes, or `unreachable` if the client could not connect. After `outcome_unknown`,
    the request may have been executed. If the request was recorded as rejected, `code` is the reason and `outcome` has
    the details, in its API's schema: the ledger's is Outcome.

    The server raises it to send an error response, and the client raises it on receiving one.
    """

    def __init__(self, code: str, message: str, outcome: Any = None) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code
        self.message = message
        self.outcome = outcome

    def __reduce__(self) -> tuple[type[ApiError], tuple[str, str, Any]]:
        """Let the error be pickled, to pass from one process to another."""
        return type(self), (self.code, self.message, self.outcome)

    @property
    def http_status(self) -> int:
        """The status of the response that carries this error."""
        if self.outcome is not None and self.code != "reference_conflict":
            return REJECTED
        return HTTP_STATUSES.get(self.code, 500)

    def encode(self) -> bytes:
        """Return the JSON body of that response."""
        details = {} if self.outcome is None else {"outcome": self.outcome}
        return msgspec.json.encode({"code": self.code, "message": self.message, **details})
