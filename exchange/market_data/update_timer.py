"""Decides when the next market data update is published: at once, unless the load demands a pause (decision 57).

An update costs time for each subscriber. If every change were sent at once, many subscribers of a busy market would
take the CPU from the orders. The timer therefore measures how long each update takes. It adds pauses, so that the
updates together take at most UPDATE_PERCENT of the time. The changes that arrive during a pause are conflated into the
next update.

The timer measures elapsed time, and not CPU time. On a machine without a free core, updates take longer, so the feed
pauses for longer and leaves the CPU to the orders.

Time that was not used is saved up to a limit. The few updates that follow a trade thus all leave at once, and one
update that happens to be slow causes no pause.
"""

import asyncio
import time
from collections.abc import Callable

from exchange.runtime.times import MonotonicSeconds

UPDATE_PERCENT = 20
"""The share of time that sending updates may take. Conflation keeps the rest free for orders and commands."""
_SAVED_S = 0.1
"""The most idle time that counts in favour of later updates.

After a quiet period, a burst of updates can take about UPDATE_PERCENT of this time before it must pause.
"""
_LONGEST_PAUSE_S = 1.0
"""The longest pause before an update, however long the earlier ones took."""


class UpdateTimer:
    """Calls `publish` after each request, at most once per `interval_ms`.

    `publish` returns the time at which it began to send, or None if there was nothing to send. Its work before that
    time does not count as the update's cost, because conflation would not reduce that work.
    """

    def __init__(self, publish: Callable[[], MonotonicSeconds | None], interval_ms: int) -> None:
        self._publish = publish
        self._interval_s = interval_ms / 1000
        self._timer: asyncio.TimerHandle | None = None
        self._published_s: MonotonicSeconds = -self._interval_s
        self._tasks_began_s: MonotonicSeconds = 0.0
        self._paid_until_s: MonotonicSeconds = 0.0
        """The time at which the cost of the updates so far is back within UPDATE_PERCENT of the elapsed time.

        The next update waits until then. The wait is capped at _LONGEST_PAUSE_S.
        """

    def request(self) -> None:
        """Schedule a call of `publish` for the earliest time that `interval_ms` and UPDATE_PERCENT allow.

        The call always comes from the event loop, and never from within this method.
        """
        if self._timer is None:
            delay_s = max(self._published_s + self._interval_s, self._paid_until_s) - time.monotonic()
            self._timer = asyncio.get_running_loop().call_later(max(delay_s, 0), self.publish_now)

    def publish_now(self) -> None:
        """Publish without waiting."""
        self.cancel()
        # `publish` wakes the tasks that write to the sockets, and their run time counts towards the update's cost. To
        # measure it, schedule `_note_tasks_began` before those tasks and `_charge` after them. The event loop runs all
        # three in that order.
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
        if self._timer is not None:  # a request is waiting, so reschedule it with this cost included
            self.cancel()
            self.request()
