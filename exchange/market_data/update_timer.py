"""Decides when the next market data update is published: at once, unless the load demands a pause (decision 57).

An update costs time for each subscriber. If every change were sent at once, many subscribers of a busy market would
take the CPU from the orders. The timer therefore measures how long each update takes, and keeps all of them within
UPDATE_PERCENT of the time. The changes that arrive during a pause are conflated into the next update.

It measures elapsed time, and not CPU time. On a machine without a free core, the feed thus backs off further, and the
orders win.

Time that was not used is saved up to a limit. The few updates that follow a trade thus all leave at once, and one
update that happens to be slow causes no pause.
"""

import asyncio
import time
from collections.abc import Callable

from exchange.runtime.times import MonotonicSeconds

UPDATE_PERCENT = 20
"""The share of the time for sending updates. Beyond it, they are conflated, so that orders and commands get by."""
_SAVED_S = 0.1
"""The longest past period whose unused share can still be spent."""
_LONGEST_PAUSE_S = 1.0
"""The longest pause that the share can cause."""


class UpdateTimer:
    """Calls `publish` after each request, at most once per `interval_ms`.

    `publish` returns the time at which it began to send, or None if there was nothing to send. What it does before that
    does not count as the update's cost, because a pause would not make it any cheaper.
    """

    def __init__(self, publish: Callable[[], MonotonicSeconds | None], interval_ms: int) -> None:
        self._publish = publish
        self._interval_s = interval_ms / 1000
        self._timer: asyncio.TimerHandle | None = None
        self._published_s: MonotonicSeconds = -self._interval_s
        self._tasks_began_s: MonotonicSeconds = 0.0
        self._paid_until_s: MonotonicSeconds = 0.0
        """The time at which the updates so far have taken exactly their share."""

    def request(self) -> None:
        """Publish as soon as the interval and the share allow, but not before the caller has returned."""
        if self._timer is None:
            delay_s = max(self._published_s + self._interval_s, self._paid_until_s) - time.monotonic()
            self._timer = asyncio.get_running_loop().call_later(max(delay_s, 0), self.publish_now)

    def publish_now(self) -> None:
        """Publish without waiting."""
        self.cancel()
        # The tasks that `publish` wakes to write to their sockets run between the two callbacks. Their time counts too.
        loop = asyncio.get_running_loop()
        loop.call_soon(self._note_tasks_began)
        if (began_s := self._publish()) is not None:
            self._published_s = began_s
            loop.call_soon(self._charge, began_s, time.monotonic() - began_s)

    def cancel(self) -> None:
        """Withdraw the request, if there is one."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _note_tasks_began(self) -> None:
        self._tasks_began_s = time.monotonic()

    def _charge(self, began_s: MonotonicSeconds, publish_s: float) -> None:
        cost_s = publish_s + time.monotonic() - self._tasks_began_s
        paid_until_s = max(self._paid_until_s, began_s - _SAVED_S) + cost_s * 100 / UPDATE_PERCENT
        self._paid_until_s = min(paid_until_s, began_s + _LONGEST_PAUSE_S)
        if self._timer is not None:  # it was set without this cost
            self.cancel()
            self.request()
