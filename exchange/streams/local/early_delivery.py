"""Decides when a subscription with a delivery interval is served before its timer. Sans-I/O."""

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
        self.quiet: dict[ServedSubscription, bool] = {}
        """The subscriptions without a report in their current interval, and whether the one before had none either."""
        self.due: dict[ServedSubscription, None] = {}

    def start_interval(self, subscription: ServedSubscription) -> None:
        """Note that the timer is serving a subscription."""
        self.quiet[subscription] = subscription in self.quiet
        self.due.pop(subscription, None)

    def remove(self, subscription: ServedSubscription) -> None:
        """Forget a subscription that has ended."""
        self.quiet.pop(subscription, None)
        self.due.pop(subscription, None)

    def on_sequenced(self, user_partition: Appender, streams: frozenset[int]) -> None:
        """Note that a block of a user partition, with these streams, is sequenced."""
        reported = {find_reported_partition(user_partition.streams[number].name) for number in streams}
        for subscription in [each for each in self.quiet if each.appender.name in reported]:
            if self.quiet.pop(subscription):
                self.due[subscription] = None

    def serve(self) -> None:
        """Send the subscriptions that are due their blocks, in one write for each connection."""
        due, self.due = self.due, {}
        serve(due)
