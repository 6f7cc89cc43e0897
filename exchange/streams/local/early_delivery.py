"""Decides when a subscription with a delivery interval is served before its timer. Sans-I/O."""

from collections import defaultdict

from exchange.records.partitions import ALL_PARTICIPANTS
from exchange.streams.local.appender import Appender
from exchange.streams.local.subscription import ServedSubscription, serve


class EarlyDeliveries:
    """Serves the first event after a quiet interval as soon as its reports are on their way to the members.

    A partition is quiet while it causes no reports, so clock ticks, heartbeats and market data do not count. Its
    readers become due when the next reports are sequenced. They are served once a journal of each participant with
    such a report has been appended to, because a gateway sends reports when that append is acknowledged.
    """

    def __init__(self) -> None:
        self._quiet: defaultdict[str, dict[ServedSubscription, bool]] = defaultdict(dict)
        """By partition: the subscriptions with no report in their current interval.

        The value is whether the previous interval had none either. Only then may the current one end early.
        """
        self.due: dict[ServedSubscription, set[str]] = {}
        """The subscriptions to serve early, each with the participants whose reports it still waits for."""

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
            partition, _, participant = user_partition.streams[number].name.partition("/")
            if participant == ALL_PARTICIPANTS:  # heartbeats
                continue
            for subscription, was_quiet in self._quiet.pop(partition, {}).items():
                if was_quiet:
                    self.due[subscription] = set()
            for subscription, participants in self.due.items():
                if subscription.appender.name == partition:
                    participants.add(participant)

    def on_journaled(self, participant: str) -> None:
        """Note an append to the journal of one of a participant's order-entry sessions."""
        for participants in self.due.values():
            participants.discard(participant)

    def serve(self) -> None:
        """Send their blocks to the subscriptions that are due and wait for no more reports."""
        ready = [subscription for subscription, participants in self.due.items() if not participants]
        for subscription in ready:
            del self.due[subscription]
        serve(ready)
