"""Keeps a port's latest rejects for its status, and logs them at a bounded rate."""

from collections import Counter, deque

from msgspec.structs import asdict

from exchange.runtime.times import SECOND_NS, MonotonicNs
from exchange.telemetry.log import logger
from exchange.telemetry.status import RejectedLogon

REJECT_LOG_LINES = 20
"""The most log lines per session and reject code in REJECT_LOG_WINDOW_S. All unknown sessions count as one session."""
REJECT_LOG_WINDOW_S = 10
_MAX_RECENT = 100
log = logger()


class RejectHistory:
    """Keeps the latest rejects of one kind, and logs each with the message `event`.

    The log's rate limit applies separately to each session and reject code, so that one flood does not hide other
    rejects.
    """

    def __init__(self, event: str) -> None:
        self.recent: deque[RejectedLogon] = deque(maxlen=_MAX_RECENT)
        self._event = event
        self._window_end = 0
        self._logged: Counter[tuple[str | None, str]] = Counter()
        self._omitted = 0

    def add(self, rejected: RejectedLogon, now: MonotonicNs, code: str = "") -> None:
        """Record and log a reject.

        Above the rate limit, the reject is not logged. The next log line counts it in its field `omitted_lines`.
        """
        self.recent.append(rejected)
        if now >= self._window_end:
            self._window_end = now + REJECT_LOG_WINDOW_S * SECOND_NS
            self._logged.clear()
        if self._logged[rejected.session, code] >= REJECT_LOG_LINES:
            self._omitted += 1
            return
        self._logged[rejected.session, code] += 1
        values = {key: value for key, value in asdict(rejected).items() if key != "time"}
        if self._omitted:
            values["omitted_lines"], self._omitted = self._omitted, 0
        log.warning(self._event, **values)
