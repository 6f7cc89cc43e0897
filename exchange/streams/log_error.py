"""Errors for a log that is unusable or partly unreadable."""


class LogError(Exception):
    """The log is unusable. The one-line message gives the location.

    `retryable` means that a restart may succeed without operator action.
    """

    def __init__(self, reason: str, retryable: bool = False) -> None:
        super().__init__(reason)
        self.retryable = retryable


class HistoryRemovedError(LogError):
    """Retention has removed the requested records."""


class RecordsLostError(HistoryRemovedError):
    """Records of a stream are damaged and the operator has accepted their loss. Resume at stream position `end`."""

    def __init__(self, reason: str, end: int) -> None:
        super().__init__(reason)
        self.end = end
