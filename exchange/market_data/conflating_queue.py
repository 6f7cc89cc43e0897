"""Lets some subscribers get the feed's updates at a pace of their own (decision 57).

The feed pauses between updates, and the pauses grow with the cost of sending. One client with hundreds of subscriptions
could thus delay the feed for everybody. That client would still learn of trades early, from its own fills. Such a
*heavy* client is therefore served from a queue. The queue collects the feed's updates, and sends them merged whenever
its own `UpdateTimer` allows.

A subscriber can apply a merged update only if it has received every earlier update, and none of those that were merged.
A subscription may therefore enter or leave the queue only while the queue is empty. Until the queue is empty, a new
subscription gets its updates directly from the feed.
"""

import asyncio
import time
from collections.abc import Callable, Mapping

from exchange.market_data.update_timer import UpdateTimer
from exchange.market_data.updates import InstrumentUpdate
from exchange.runtime.times import MonotonicSeconds

HEAVY_CLIENT_PERCENT = 25
"""The percentage of a port's subscriptions above which a client is heavy."""


def find_heavy_clients[Client](subscriptions: Mapping[Client, int]) -> set[Client]:
    """Return the heavy clients, given each client's number of subscriptions.

    If all clients are heavy, return none, because there is no other client to protect.
    """
    total = sum(subscriptions.values())
    heavy = {client for client, count in subscriptions.items() if count * 100 > total * HEAVY_CLIENT_PERCENT}
    return heavy if sum(subscriptions[client] for client in heavy) < total else set()


class ConflatingQueue:
    """Collects updates, and calls `send` with one for each symbol, at most once per `interval_ms`."""

    def __init__(self, send: Callable[[Mapping[str, InstrumentUpdate]], None], interval_ms: int = 0) -> None:
        self._send = send
        self._timer = UpdateTimer(self._publish, interval_ms)
        self._pending: dict[str, list[InstrumentUpdate]] = {}

    @property
    def is_empty(self) -> bool:
        """Whether the queue has sent all the updates that it was given."""
        return not self._pending

    def add(self, updates: Mapping[str, InstrumentUpdate]) -> None:
        """Queue the feed's latest updates. While the queue is not empty, the caller must pass it every update."""
        for symbol, update in updates.items():
            self._pending.setdefault(symbol, []).append(update)
        # Request the update only in the next iteration of the event loop. The feed's direct subscribers are then served
        # first, and the feed's timer does not count this queue's work as the feed's cost.
        asyncio.get_running_loop().call_soon(self._timer.request)

    def clear(self) -> None:
        """Discard the updates."""
        self._timer.cancel()
        self._pending.clear()

    def _publish(self) -> MonotonicSeconds | None:
        if self.is_empty:
            return None
        pending, self._pending = self._pending, {}
        merged = {symbol: first.merge(later) for symbol, (first, *later) in pending.items()}
        began_s = time.monotonic()
        self._send(merged)
        return began_s
