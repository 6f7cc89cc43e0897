"""The errors of the ledger service. A rejected operation is not an error, but a transaction with a status."""


class LedgerError(Exception):
    """A request failed. `code` identifies the kind of error, and does not change between releases.

    Nothing was submitted, unless this is an OutcomeUnknownError.
    """

    code: str


class InvalidRequestError(LedgerError):
    """An argument is outside its range."""

    code = "invalid_request"


class PositionLostError(LedgerError):
    """A query's cursor points to a transaction that was lost in a restore or an accepted data loss."""

    code = "position_lost"


class TooLargeError(LedgerError):
    """A batch or an operation exceeds a limit."""

    code = "too_large"


class NotFoundError(LedgerError):
    """A query names something that does not exist. The code says what it is, such as `unknown_account`."""

    def __init__(self, subject: str, name: str | int) -> None:
        super().__init__(f"{subject} {name!r} does not exist")
        self.code = f"unknown_{subject}"


class UnavailableError(LedgerError):
    """The service cannot handle the request now. Retry later.

    For example, it is disconnected, catching up or shutting down, or a read of the log has timed out.
    """

    code = "not_ready"


class OverloadedError(LedgerError):
    """A queue is full. Retry later."""

    code = "overloaded"


class OutcomeUnknownError(LedgerError):
    """The operations were submitted, but their outcome is unknown. They may have run already, or may still run."""

    code = "outcome_unknown"

    def __init__(self, reason: str) -> None:
        super().__init__(f"the outcome is unknown: {reason}; submit the same operations with the same references again")


class HistoryUnavailableError(LedgerError):
    """Transactions cannot be read from the log. The code is `history_removed` or `history_damaged`."""

    def __init__(self, subject: str, is_removed: bool) -> None:
        state = "has been removed from the log" if is_removed else "is in a damaged part of the log"
        super().__init__(f"{subject} {state}; the operator can restore the segment from a backup")
        self.code = "history_removed" if is_removed else "history_damaged"
