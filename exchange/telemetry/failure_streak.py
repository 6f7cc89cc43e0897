"""Distinguishes background work that keeps failing from work that a short outage has interrupted."""

_LASTING_FAILURES = 3


class FailureStreak:
    """Counts the consecutive failures of a recurring job. `reason` explains the latest failure, or is "" if none."""

    def __init__(self) -> None:
        self.reason = ""
        self._count = 0

    def add(self, reason: str, *, is_lasting: bool = False) -> None:
        """Note a failure. Set `is_lasting` if another attempt is unlikely to help."""
        self.reason = reason
        self._count += _LASTING_FAILURES if is_lasting else 1

    def clear(self) -> None:
        """Note a success."""
        self.reason, self._count = "", 0

    @property
    def lasting_reason(self) -> str:
        """The reason that health reports: that of the latest failure, or "" if the failures are not lasting.

        They are lasting after three in a row, or after one that was added with `is_lasting`.
        """
        return self.reason if self._count >= _LASTING_FAILURES else ""
