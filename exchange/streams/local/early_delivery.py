"""Decides when a subscription with a delivery interval is served before its timer. Sans-I/O."""

from collections import defaultdict

from ordinal.exchange.records.partitions import find_reported_partition
from ordinal.exchange.streams.local.appender import Appender
from ordinal.exchange.streams.local.subscription import ServedSubscription, serve


class EarlyDeliveries:
    """Serves the first event after a quiet interval as soon as its reports are on their way to the members.

    A partition is quiet while it causes no reports, so clock ticks, heartbeats and market data do not count. Its
    readers become due when the next reports are sequenced. They are served after the next journal append is
    acknowledged, because a gateway sends reports at that moment.
    """

    def __init__(self) -> None:
        self._quiet: defaultdict[str | None, dict[ServedSubscription, bool]] = defaultdict(dict)
        """By partition: the subscriptions with no report in their current interval, and whether the last had none."""
        self.due: dict[ServedSubscription, None] = {}

    def start_interval(self, subscription: ServedSubscription) -> None:
        """Note that the timer is serving a subscription."""
        quiet = self._quiet[subscription.appender.name]
        quiet[subscription] = subscription in quiet
        self.due.pop(subscription, None)

    def remove(self, subscription: ServedSubscription) -> None:
        """Forget a subscription that has ended."""
        self._quiet[subscription.appender.name].pop(subscription, None)
        self.due.pop(subscription, None)

    def on_sequenced(self, user_partition: Appender, streams: frozenset[int]) -> None:
        """Note that a block of a user partition, with these streams, is sequenced."""
        for number in streams:
            partition = find_reported_partition(user_partition.streams[number].name)
            for subscription, was_quiet in self._quiet.pop(partition, {}).items():
                if was_quiet:
                    self.due[subscription] = None

    def serve(self) -> None:
        """Send the subscriptions that are due their blocks, in one write for each connection."""
        due, self.due = self.due, {}
        serve(due)
