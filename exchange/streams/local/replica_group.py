"""Selects which replica of a decoder receives its input without delay (decision 62). Sans-I/O."""

from ordinal.exchange.streams.local.subscription import Subscription


class ReplicaGroup:
    """The subscriptions of one decoder's replicas to one partition.

    The `lead` is served at once. The others are standbys, which are served with each progress update.
    """

    def __init__(self, lead: Subscription) -> None:
        self.lead = lead
        self.members = [lead]
        """Sorted by process, so that the groups of a pair of processes select the same lead."""
        self._publish_counts = {lead: lead.subscriber.publish_count}
        """For each member, its connection's PUBLISH count when it joined or its last turn ended."""

    def add(self, subscription: Subscription) -> None:
        """Add a standby."""
        self.members = sorted([*self.members, subscription], key=lambda member: member.subscriber.process or "")
        self._publish_counts[subscription] = subscription.subscriber.publish_count

    def remove(self, subscription: Subscription) -> None:
        """Remove a member. If it was the lead, a remaining standby replaces it."""
        self.members.remove(subscription)
        del self._publish_counts[subscription]
        if subscription is self.lead and self.members:
            self.lead = self.members[0]

    def start_turn(self, turn: int) -> None:
        """Give the lead to the member whose turn it is, unless it has published nothing as a standby.

        Such a replica may be hung or replaying history, and would delay every order.
        """
        member = self.members[turn % len(self.members)]
        if member is not self.lead and member.subscriber.publish_count > self._publish_counts[member]:
            self._publish_counts[self.lead] = self.lead.subscriber.publish_count
            self.lead = member
