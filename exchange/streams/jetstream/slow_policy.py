"""Decides whether a node's own NATS server is much slower than the others (decision 268). Sans-I/O.

Raft replaces a leader only if it is silent. A slow leader stays, and every order waits for it. Once per round, each
node therefore compares its own server with the others on two measures: the round-trip time from another server, and the
time that the disk takes to sync.

A server is **slow** if even its best recent time is far above what a majority of the servers achieve in their bad
rounds. The best time is used because load makes only some rounds slow, whereas distance or a standing queue makes every
round slow. The measure is relative, so no server is slow if all are equally far apart or equally busy. A single good
round does not clear a slow server. A slow server hands over its leaderships, and continues as a follower.

A handover is not enough if the server's link cannot carry even a follower's traffic. The leaders' heartbeats then wait
in a growing queue, so the server calls an election, again and again. Such a link is **congested**, and
`stall_policy.py` suspends the server as for a stalled disk. A link counts as congested only if the server's answers are
overdue and a test transfer over the link also fails. A server that is merely starting or busy answers late too, but its
link passes the test, so it is left to catch up. The test works while the server is suspended. It thus shows when the
suspension can end, without a trial resume, which would cost an election.

A leader has the most traffic. So it is the first server to look slow even if the narrow link is a follower's, or if all
links are narrow. A handover would not help then, because the next leader would look just as slow. A node therefore
blames its own link only while a link between two other nodes passes a stricter test.

A link has two ends, so a node measures its server from two neighbours. If only one link is bad, the servers at both of
its ends hand over their leaderships. Neither is suspended, because two followers do not need to reach each other.

Finally, the routes between the servers can be **jammed** although test transfers pass, for example by a rate limit on
each TCP connection. The server then answers its own node promptly, but both neighbours late. It is suspended in this
case too. Only a trial resume can show that the jam is over.
"""

import math
from collections import deque
from collections.abc import Collection
from statistics import median_high

_WINDOW_ROUNDS = 10
_LATEST_ROUNDS = 3
"""The number of consecutive good rounds after which a fault counts as over."""
_OUTLIERS = 2
"""The number of the other servers' worst rounds in the window that are ignored as outliers."""
_MARGIN_S, _FACTOR = 0.02, 3
"""The threshold for slowness. A server is slow if its time exceeds `_MARGIN_S + _FACTOR * the majority's time`."""
_NOISE_S = 0.25
"""The seconds of a server's median time that load alone may explain.

If the median is still far too high after subtracting this, the server is slow even though it has had some good rounds.
"""
_JAMMED_ROUNDS, _JAM_WINDOW_ROUNDS = 6, 15
"""Routes count as jammed if they have looked jammed in _JAMMED_ROUNDS of the last _JAM_WINDOW_ROUNDS rounds.

A link that is cut completely also looks jammed at first, but for fewer than _JAMMED_ROUNDS rounds.
"""
_OVERDUE_ROUNDS = 3
"""A link can count as congested only if its server was overdue in this many of the last _WINDOW_ROUNDS rounds."""
_FAILED_TRANSFERS, _PASSED_TRANSFERS = 2, 3
"""The consecutive failed test transfers that mark a link as congested, and the consecutive passes that clear it."""
_CONFIRMING_TRANSFERS = _LATEST_ROUNDS + 1
"""How many test transfers in a row two other nodes must pass before this node is blamed for its slow round trips.

When a fault of the whole network ends, the other nodes pass their transfers at once. But this node's server still looks
slow for _LATEST_ROUNDS rounds, and would be blamed wrongly. There is at most one transfer per round, so this many
transfers outlast that period.
"""


def find_majority_time(others_s: Collection[float]) -> float:
    """Return the time within which the other servers alone make up a majority, or infinity if they are too few.

    For example, a majority of five servers is three. The result is then the third-fastest of the four times in
    `others_s`.
    """
    majority = (len(others_s) + 1) // 2 + 1
    return sorted(others_s)[majority - 1] if majority <= len(others_s) else math.inf


def _is_far_above(own_s: float, majority_s: float) -> bool:
    return own_s > _MARGIN_S + _FACTOR * majority_s


class Comparison:
    """Compares the node's own server with the majority, by their recent times for one operation, such as a sync.

    Times are in seconds. A time is infinite if it is overdue or unknown.
    """

    def __init__(self) -> None:
        self.is_slow = False
        self._own = deque([0.0] * _WINDOW_ROUNDS, _WINDOW_ROUNDS)
        self._majority = deque([math.inf] * _WINDOW_ROUNDS, _WINDOW_ROUNDS)

    def observe(self, own_s: float, others_s: Collection[float]) -> None:
        """Record one round: the time of the node's own server, and that of each other server."""
        self._own.append(own_s)
        self._majority.append(find_majority_time(others_s))
        if self.is_slow:
            self.is_slow = _is_far_above(min(self.own_s, self._worst_of_latest_s), self.majority_s)
        else:
            # Find the part of the server's time that load cannot explain. It is the best recent time, or the median
            # minus _NOISE_S if that is higher. For example, ten rounds of 60 ms give 60 ms. Two good rounds and then
            # eight of 500 ms give 250 ms.
            certain_s = max(min(self._own), min(self.own_s, self._worst_of_latest_s) - _NOISE_S)
            self.is_slow = _is_far_above(certain_s, sorted(self._majority)[-1 - _OUTLIERS])

    @property
    def own_s(self) -> float:
        """The median time of the node's own server."""
        return median_high(self._own)

    @property
    def majority_s(self) -> float:
        """The time that a majority of the servers achieves without the node's own, as a median of the recent rounds."""
        return median_high(self._majority)

    @property
    def is_in_time(self) -> bool:
        """Whether the node's own server has answered in time in each of the last _LATEST_ROUNDS rounds."""
        return math.isfinite(self._worst_of_latest_s)

    def count_overdue(self) -> int:
        """Count the recent rounds in which the node's own server was overdue, but a majority was in time.

        Return 0 once the server answers in time again.
        """
        if self.is_in_time:
            return 0
        rounds = zip(self._own, self._majority, strict=True)
        return sum(math.isinf(own_s) and math.isfinite(majority_s) for own_s, majority_s in rounds)

    @property
    def is_overdue(self) -> bool:
        """Whether the node's own server was overdue in the latest round, and a majority was not."""
        return math.isinf(self._own[-1]) and math.isfinite(self._majority[-1])

    @property
    def _worst_of_latest_s(self) -> float:
        return max(list(self._own)[-_LATEST_ROUNDS:])


class LinkPolicy:
    """Judges a node's link to one neighbour, by the round trips from there and by test transfers."""

    def __init__(self) -> None:
        self.round_trips = Comparison()
        self.is_congested = False
        self.has_failed = False
        """Whether the latest transfer over this link has failed."""
        self._passed = self._failed_alone = self._others_passed = 0
        """The numbers of consecutive test transfers with the same result:

        - `_passed`: this link passed.
        - `_failed_alone`: this link failed, while the link between two other nodes passed.
        - `_others_passed`: the link between two other nodes passed.
        """

    @property
    def needs_transfers(self) -> bool:
        """Whether the link is suspect, and so must be tested. A healthy link is spared the test traffic."""
        return self.is_congested or self.awaits_confirmation or self.round_trips.count_overdue() > 0

    @property
    def awaits_confirmation(self) -> bool:
        """Whether the round trips are slow, but the other nodes have not yet shown that their link is better."""
        return self.round_trips.is_slow and not self.has_slow_round_trips

    @property
    def is_overdue_alone(self) -> bool:
        """Whether the server is overdue, although the link between two other nodes has passed its test transfer."""
        return self.round_trips.is_overdue and self._others_passed > 0

    @property
    def is_cleared(self) -> bool:
        """Whether the latest transfers have shown that the link is not congested."""
        return self._passed >= _PASSED_TRANSFERS

    @property
    def has_slow_round_trips(self) -> bool:
        """Whether the round trips are slow, and test transfers have confirmed that the other nodes' link is better."""
        return self.round_trips.is_slow and self._others_passed >= _CONFIRMING_TRANSFERS

    @property
    def should_hand_over(self) -> bool:
        """Whether the server should give up its leaderships.

        If the server is overdue, one failed transfer is enough. The handover is then urgent, because the link's queue
        keeps growing for as long as the server leads.
        """
        return self.has_slow_round_trips or (self._failed_alone > 0 and self.round_trips.count_overdue() > 0)

    def observe_round_trips(self, own_s: float, others_s: Collection[float]) -> None:
        """Record one round, as `Comparison.observe` does."""
        self.round_trips.observe(own_s, others_s)
        self._judge()

    def observe_transfers(self, has_passed: bool, have_others_passed: bool) -> None:
        """Record two simultaneous transfers: over this node's link, and between two other nodes."""
        self.has_failed = not has_passed
        self._passed = self._passed + 1 if has_passed else 0
        self._failed_alone = self._failed_alone + 1 if have_others_passed and not has_passed else 0
        self._others_passed = self._others_passed + 1 if have_others_passed else 0
        self._judge()

    def forget_transfers(self) -> None:
        """Forget this link's test results, so that it is tested afresh when it next becomes suspect."""
        self.has_failed, self._passed = False, 0

    def _judge(self) -> None:
        if self.round_trips.is_in_time:
            self.is_congested = False
            self._failed_alone = 0
            if not self.round_trips.is_slow:
                self._others_passed = 0
        elif self.is_cleared:
            self.is_congested = False
        elif self._failed_alone >= _FAILED_TRANSFERS and self.round_trips.count_overdue() >= _OVERDUE_ROUNDS:
            self.is_congested = True


class NetworkPolicy:
    """Judges a node by its links. Call `observe_round` once per round, and test every link while `needs_transfers`."""

    def __init__(self, links: Collection[LinkPolicy]) -> None:
        self.is_congested = False
        self._links = links
        self._jammed = deque[bool](maxlen=_JAM_WINDOW_ROUNDS)

    @property
    def needs_transfers(self) -> bool:
        """Whether any link is suspect, and so must be tested."""
        return any(link.needs_transfers for link in self._links)

    @property
    def should_hand_over(self) -> bool:
        """Whether the server should give up its leaderships, because of any of its links."""
        return any(link.should_hand_over for link in self._links)

    @property
    def is_jammed(self) -> bool:
        """Whether the server's routes have recently been unable to carry their traffic."""
        return sum(self._jammed) >= _JAMMED_ROUNDS

    def observe_round(self, is_only_delayed: bool) -> None:
        """Update the verdicts at the end of a round.

        `is_only_delayed` means that the server answers its own node promptly, and still answers a neighbour, however
        late.
        """
        links = self._links
        self._jammed.append(is_only_delayed and all(link.is_overdue_alone for link in links))
        if any(link.is_cleared for link in links) or not any(link.is_congested for link in links):
            self.is_congested = False
        elif all(link.has_failed for link in links):
            self.is_congested = True
        if not self.needs_transfers:
            for link in links:
                link.forget_transfers()
