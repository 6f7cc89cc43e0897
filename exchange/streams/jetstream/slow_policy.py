"""Decides whether a node's own NATS server is much slower than the others (decision 268). Sans-I/O.

Raft replaces only a leader that is silent. A slow leader stays, and every order waits for it. Once per *round* of one
second, each node therefore compares its own server with the others on two measures: the round-trip time from another
server, and the time that the disk takes to sync.

A server is **slow** if even its best recent time is far above what a majority of the servers achieve in their bad
rounds. The best time is used because load makes only some rounds slow, whereas distance or a standing queue makes every
round slow. The measure is relative, so no server is slow if all are equally far apart or equally busy. A single good
round does not clear a slow server. A slow server hands over its leaderships, and continues as a follower.

A handover is not enough if the server's link cannot carry even a follower's traffic. The leaders' heartbeats then wait
in a growing queue, so the server calls an election, again and again. Such a link is **congested**, and
`stall_policy.py` suspends the server as for a stalled disk. A link counts as congested only if the server's answers
time out and a bandwidth test of the link, called a *transfer*, also fails. A server that is merely starting or busy
answers late too, but its link passes the test, so it is left to catch up. The test works while the server is suspended.
It thus shows when the suspension can end, without a trial resume, which would cost an election.

A leader has the most traffic. So it is the first server to look slow, even if it is a follower's link that lacks
bandwidth, or if all links do. A handover would not help then, because the next leader would look just as slow. A node
therefore blames its own link only while a link between two other nodes passes a stricter bandwidth test.

A link has two ends, so a node measures its server from two other servers, its *neighbours*. If only one link is bad,
the servers at both of its ends hand over their leaderships. Neither is suspended, because two followers do not need to
reach each other.

Finally, the connections between the servers, which NATS calls *routes*, can be **jammed** although bandwidth tests
pass. One cause is a rate limit on each TCP connection. The server then answers its own node promptly, but its answers
reach both neighbours late. It is suspended in this case too. Only a trial resume can show that the jam is over.
"""

import math
from collections import deque
from collections.abc import Collection
from statistics import median_high

_WINDOW_ROUNDS = 10
_LATEST_ROUNDS = 3
"""The number of good rounds in a row after which a fault counts as over. A round lasts one second."""
_OUTLIERS = 2
"""The number of the other servers' worst recent rounds that are ignored as outliers.

To decide whether this node's server has become slow, its time is compared with the worst remaining round.
"""
_MARGIN_S, _FACTOR = 0.02, 3
"""The threshold above which a server's round-trip time or disk sync time counts as slow.

The threshold is `_MARGIN_S + _FACTOR * t`, where `t` is the time that a majority of the servers achieve. For example,
if they take 10 ms, a server is slow above 50 ms.
"""
_NOISE_S = 0.25
"""The maximum delay, in seconds, that ordinary load is assumed to add to a server's median time.

This amount is subtracted from the median. If the remainder is still far above the other servers' time, the server
counts as slow, even if a few of its measurements were fast.
"""
_JAMMED_ROUNDS, _JAM_WINDOW_ROUNDS = 6, 15
"""The threshold for a jam: its signs must appear in _JAMMED_ROUNDS of the last _JAM_WINDOW_ROUNDS rounds.

In a jam, the connections between NATS servers are backed up, although the network passes its bandwidth tests. A
complete network outage shows the same signs at first, but for fewer than _JAMMED_ROUNDS rounds.
"""
_OVERDUE_ROUNDS = 3
"""The minimum number of rounds with a late answer from the server, before its network link can count as congested.

Only the last _WINDOW_ROUNDS rounds are counted.
"""
_FAILED_TRANSFERS, _PASSED_TRANSFERS = 2, 3
"""The numbers of consecutive bandwidth tests that decide whether a link is congested.

A link must fail _FAILED_TRANSFERS tests before it can count as congested. It recovers once it has passed
_PASSED_TRANSFERS tests.
"""
_CONFIRMING_TRANSFERS = _LATEST_ROUNDS + 1
"""The number of bandwidth tests in a row that two other nodes must pass, to show that only this node is slow.

The number is chosen for the moment when a fault of the whole network ends. The other nodes then pass their tests at
once, but this node's server still counts as slow for _LATEST_ROUNDS more rounds. At most one test runs per round. So
requiring one test more than that keeps this node from being blamed by mistake.
"""


def find_majority_time(others_s: Collection[float]) -> float:
    """Return how long it takes for a majority of the cluster to answer, without the help of this node's server.

    `others_s` has the time of each other server. For example, a majority of five servers is three, so the result is the
    third-fastest of the four other servers. The result is infinite if the others are too few for a majority.
    """
    majority = (len(others_s) + 1) // 2 + 1
    return sorted(others_s)[majority - 1] if majority <= len(others_s) else math.inf


def _is_far_above(own_s: float, majority_s: float) -> bool:
    return own_s > _MARGIN_S + _FACTOR * majority_s


class Comparison:
    """Decides whether this node's server is much slower than most servers at one operation, such as a disk sync.

    It keeps the times of the last _WINDOW_ROUNDS rounds of measurement, in seconds. A time is infinite if the
    measurement timed out or is missing.
    """

    def __init__(self) -> None:
        self.is_slow = False
        self._own = deque([0.0] * _WINDOW_ROUNDS, _WINDOW_ROUNDS)
        self._majority = deque([math.inf] * _WINDOW_ROUNDS, _WINDOW_ROUNDS)

    def observe(self, own_s: float, others_s: Collection[float]) -> None:
        """Record one measurement of this node's server and of each other server, and update `is_slow`."""
        self._own.append(own_s)
        self._majority.append(find_majority_time(others_s))
        if self.is_slow:
            self.is_slow = _is_far_above(min(self.own_s, self._worst_of_latest_s), self.majority_s)
        else:
            # Use a low estimate of the server's time, so that a burst of load does not make it count as slow. Start
            # from its median time. If its last _LATEST_ROUNDS times were all lower, it has recovered, so start from the
            # worst of those instead. Then subtract _NOISE_S, but do not go below its best recent time. For example, two
            # fast times and then eight of 500 ms give 500 - 250 = 250 ms. Ten times of 60 ms give 60 ms.
            certain_s = max(min(self._own), min(self.own_s, self._worst_of_latest_s) - _NOISE_S)
            self.is_slow = _is_far_above(certain_s, sorted(self._majority)[-1 - _OUTLIERS])

    @property
    def own_s(self) -> float:
        """The median of the recent times of this node's server."""
        return median_high(self._own)

    @property
    def majority_s(self) -> float:
        """The typical time until enough of the other servers have answered to form a majority of the whole cluster.

        It is the median of the recent results of `find_majority_time`.
        """
        return median_high(self._majority)

    @property
    def is_in_time(self) -> bool:
        """Whether the node's own server has answered in time in each of the last _LATEST_ROUNDS rounds."""
        return math.isfinite(self._worst_of_latest_s)

    def count_overdue(self) -> int:
        """Count the recent measurements in which this node's server timed out, although a majority answered in time.

        Return 0 if the server has recovered, which means that its last _LATEST_ROUNDS answers were in time.
        """
        if self.is_in_time:
            return 0
        rounds = zip(self._own, self._majority, strict=True)
        return sum(math.isinf(own_s) and math.isfinite(majority_s) for own_s, majority_s in rounds)

    @property
    def is_overdue(self) -> bool:
        """Whether this node's server timed out in the latest measurement, although a majority answered in time."""
        return math.isinf(self._own[-1]) and math.isfinite(self._majority[-1])

    @property
    def _worst_of_latest_s(self) -> float:
        return max(list(self._own)[-_LATEST_ROUNDS:])


class LinkPolicy:
    """Decides whether the network link between this node and one other node is slow or congested.

    It uses two kinds of evidence: the round-trip times from the other node's server to each server, and bandwidth tests
    over the link, which are called *transfers*.
    """

    def __init__(self) -> None:
        self.round_trips = Comparison()
        self.is_congested = False
        self.has_failed = False
        """Whether the latest bandwidth test of this link has failed."""
        self._passed = self._failed_alone = self._others_passed = 0
        """The current streaks of bandwidth test results. Each counts the consecutive tests in which:

        - `_passed`: this link passed.
        - `_failed_alone`: this link failed, while the link between two other nodes passed.
        - `_others_passed`: the link between two other nodes passed.
        """

    @property
    def needs_transfers(self) -> bool:
        """Whether the link shows signs of trouble, and so needs bandwidth tests. A healthy link is not tested."""
        return self.is_congested or self.awaits_confirmation or self.round_trips.count_overdue() > 0

    @property
    def awaits_confirmation(self) -> bool:
        """Whether round trips are slow, but tests have not yet ruled out that the whole network is slow."""
        return self.round_trips.is_slow and not self.has_slow_round_trips

    @property
    def is_overdue_alone(self) -> bool:
        """Whether the latest round trip timed out for this node's server, while the rest of the network works.

        The rest works if a majority of the servers answered in time, and the link between two other nodes passed its
        last bandwidth test.
        """
        return self.round_trips.is_overdue and self._others_passed > 0

    @property
    def is_cleared(self) -> bool:
        """Whether the link has passed enough bandwidth tests in a row to show that it is not congested."""
        return self._passed >= _PASSED_TRANSFERS

    @property
    def has_slow_round_trips(self) -> bool:
        """Whether round trips are slow, and bandwidth tests between two other nodes show that the fault is local."""
        return self.round_trips.is_slow and self._others_passed >= _CONFIRMING_TRANSFERS

    @property
    def should_hand_over(self) -> bool:
        """Whether this node's server should give up its leaderships, because this link is slow.

        Normally, round trips must be slow while two other nodes pass several bandwidth tests in a row.

        If the server's answers are timing out, one test is enough: this link fails it, while the other two nodes pass.
        The handover is then urgent, because the backlog on the link keeps growing for as long as the server leads.
        """
        return self.has_slow_round_trips or (self._failed_alone > 0 and self.round_trips.count_overdue() > 0)

    def observe_round_trips(self, own_s: float, others_s: Collection[float]) -> None:
        """Record the round-trip times to this node's server and to each other server, and update `is_congested`."""
        self.round_trips.observe(own_s, others_s)
        self._judge()

    def observe_transfers(self, has_passed: bool, have_others_passed: bool) -> None:
        """Record the results of two simultaneous bandwidth tests: of this link, and of one between two other nodes."""
        self.has_failed = not has_passed
        self._passed = self._passed + 1 if has_passed else 0
        self._failed_alone = self._failed_alone + 1 if have_others_passed and not has_passed else 0
        self._others_passed = self._others_passed + 1 if have_others_passed else 0
        self._judge()

    def forget_transfers(self) -> None:
        """Forget this link's bandwidth test results, so that stale results do not count at the next sign of trouble."""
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
    """Decides whether this node has a network fault, from the state of its links to the other nodes.

    Call `observe_round` after each round of measurements. While `needs_transfers` is true, run bandwidth tests on every
    link.
    """

    def __init__(self, links: Collection[LinkPolicy]) -> None:
        self.is_congested = False
        self._links = links
        self._jammed = deque[bool](maxlen=_JAM_WINDOW_ROUNDS)

    @property
    def needs_transfers(self) -> bool:
        """Whether any link shows signs of trouble, so that the links need bandwidth tests."""
        return any(link.needs_transfers for link in self._links)

    @property
    def should_hand_over(self) -> bool:
        """Whether this node's server should give up its leaderships, because one of its links is slow."""
        return any(link.should_hand_over for link in self._links)

    @property
    def is_jammed(self) -> bool:
        """Whether this node's server is jammed: its connections to the other NATS servers are backed up.

        The signs of a jam must have appeared in at least _JAMMED_ROUNDS of the last _JAM_WINDOW_ROUNDS rounds.
        """
        return sum(self._jammed) >= _JAMMED_ROUNDS

    def observe_round(self, is_only_delayed: bool) -> None:
        """Update `is_jammed` and `is_congested` after a round of measurements.

        `is_only_delayed` says that the server is neither down nor cut off: it answers its own node promptly, and its
        answers still reach another node, however late.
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
