"""Why a log cannot be used, or some of it cannot be read."""


class LogError(Exception):
    """A log that cannot be used, in one line that names the place.

    `may_pass`: a later start may find it usable without anybody's doing.
    """

    def __init__(self, reason: str, may_pass: bool = False) -> None:
        super().__init__(reason)
        self.may_pass = may_pass


class HistoryRemovedError(LogError):
    """What stood here was removed by retention."""


class RecordsLostError(HistoryRemovedError):
    """Records of a stream are damaged and the operator has accepted their loss. Resume at stream position `end`."""

    def __init__(self, reason: str, end: int) -> None:
        super().__init__(reason)
        self.end = end
