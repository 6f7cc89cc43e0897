"""Counts and logs the connections that a process's HTTP ports close to protect themselves."""

import time
from enum import Enum

from exchange.fairness.allowance import Allowance
from exchange.runtime.times import MonotonicNs
from exchange.telemetry.log import logger

_LINE_NS = 10_000_000_000
_BURST_LINES = 5

log = logger()


class Disconnect(Enum):
    """A reason to close a connection. The lower-case name is the metric's label, and the value is the log event."""

    EVICTED = "HTTP connection evicted"
    WEBSOCKET_EVICTED = "WebSocket evicted"
    SLOW_WEBSOCKET = "slow WebSocket client disconnected"
    COSTLY_WEBSOCKET = "costly WebSocket client disconnected"
    SLOW_READER = "slow HTTP client disconnected"
    TLS_FAILED = "TLS handshake failed"


class LimitedLog:
    """A rate-limited warning, for an event that any peer can cause. The first few are logged, then one every 10 s."""

    def __init__(self, event: str) -> None:
        self._event = event
        self._lines = Allowance(1, _LINE_NS, (_BURST_LINES - 1) * _LINE_NS)

    def warn(self, **values: object) -> None:
        """Log the event with these values, unless it has been logged too often."""
        now = MonotonicNs(time.monotonic_ns())
        if not self._lines.wait_ns(now):
            self._lines.charge(1, now)
            log.warning(self._event, **values)


class Disconnects:
    """Counts all disconnects by metric label, in `counts`. Each kind is also logged, with a rate limit."""

    def __init__(self) -> None:
        self.counts = {kind.name.lower(): 0 for kind in Disconnect}
        self._logs = {kind: LimitedLog(kind.value) for kind in Disconnect}

    def add(self, kind: Disconnect, **values: object) -> None:
        """Record a disconnect. `values` are for the log."""
        self.counts[kind.name.lower()] += 1
        self._logs[kind].warn(**values, total=self.counts[kind.name.lower()])
