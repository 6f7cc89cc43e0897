"""Records a port's rejected connections and Logons for the log, status and metrics."""

from collections import Counter, deque

from exchange.telemetry.log import logger
from exchange.telemetry.status import RejectedLogon
from gateway.clock import instant
from gateway.fix.reject_reasons import Reason

_MAX_RECENT = 100
log = logger()


class RejectedLogons:
    """The most recent rejects, and the counts of all rejects by code."""

    def __init__(self) -> None:
        self.recent: deque[RejectedLogon] = deque(maxlen=_MAX_RECENT)
        self.counts: Counter[str] = Counter()

    def add(self, session: str | None, reason: Reason) -> None:
        """Record a reject. `session` is None if the peer has not named a known session."""
        self.counts[reason.code.name] += 1
        self.recent.append(RejectedLogon(time=instant().wall, session=session, reason=reason.text))
        log.warning("logon rejected", session=session, reason=reason.text)
