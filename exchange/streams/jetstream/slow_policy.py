"""Decides whether a node's own NATS server is much slower than the others (decision 268). Sans-I/O.

Raft replaces only a leader that is silent. A slow one stays, and every order waits for it. Each node therefore compares
its own server with the others once per round, in two ways: how long a round trip from another server takes, and how
long its disk takes to sync.

A server becomes **slow** when even its best recent time is far above the bad times of a majority. Load makes some
rounds slow, but distance and a queue that never empties make all of them slow. And since the measure is relative, no
server is slow when all are equally far apart or equally busy. One good round does not end the finding.
A slow server hands over its leaderships, and goes on as a follower.

That is not enough if its link cannot carry the traffic. The leaders' heartbeats then wait in a growing queue, until the
server calls an election, and it does so again and again. Such a link is **congested**, and `stall_policy.py` treats it
like a stalled disk. Two findings must agree for that: the server's answers are overdue, and a test transfer over the
link fails. A server that is only starting or busy has a link that passes, so it is left to catch up. The transfer does
not need the server, so it also shows when a suspension can end, without the election that a trial would cost.

A leader has the most traffic. So it is the first to look slow when all links are narrow, or when that of a follower is,
and so would be its successor. A node therefore blames its own link only while one between two others passes
a stricter test.

A link has two ends, so a node looks at its server from two neighbours. If only one link is bad, both of its ends hand
over, and neither is suspended: as followers, they do not need each other.

Finally, the routes between the servers can be **jammed** although transfers pass, for example by a limit on each TCP
connection. The server then answers its own node promptly, and both neighbours late. It is suspended too, but only a
trial can show that this is over.
"""

import math
from collections import deque
from collections.abc import Collection
from statistics import median_high

_WINDOW_ROUNDS = 10
_LATEST_ROUNDS = 3
"""The good rounds in a row that show that a fault is over."""
_OUTLIERS = 2
"""The worst rounds of the other servers in the window, which do not count."""
_MARGIN_S, _FACTOR = 0.02, 3
"""A slow server takes this much longer than this multiple of the others' time."""
_NOISE_S = 0.25
"""Load may explain this much of a median. A server that is further behind is slow despite some good rounds."""
_JAMMED_ROUNDS, _JAM_WINDOW_ROUNDS = 6, 15
"""Routes are jammed if they look so in this many recent rounds. A clean cut does so for fewer."""
_OVERDUE_ROUNDS = 3
"""The rounds of the window in which a server behind a congested link has not answered in time."""
_FAILED_TRANSFERS, _PASSED_TRANSFERS = 2, 3
"""The results in a row with which a congestion begins and ends."""
_CONFIRMING_TRANSFERS = _LATEST_ROUNDS + 1
"""The others also pass when a fault of the whole network has just ended. At most one per round, these outlast that."""


def find_majority_time(others_s: Collection[float]) -> float:
    """Return the seconds within which enough of the other servers are done to be a majority of all servers."""
    majority = (len(others_s) + 1) // 2 + 1
    return sorted(others_s)[majority - 1] if majority <= len(others_s) else math.inf


def _is_far_above(own_s: float, majority_s: float) -> bool:
    return own_s > _MARGIN_S + _FACTOR * majority_s


class Comparison:
    """The recent times of one operation, in seconds. A time is infinite if it is overdue or unknown."""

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
            # Ten rounds of 60 ms prove a delay of 60 ms. Eight of 500 ms and two good ones prove 250 ms.
            certain_s = max(min(self._own), min(self.own_s, self._worst_of_latest_s) - _NOISE_S)
            self.is_slow = _is_far_above(certain_s, sorted(self._majority)[-1 - _OUTLIERS])

    @property
    def own_s(self) -> float:
        """The median time of the node's own server."""
        return median_high(self._own)

    @property
    def majority_s(self) -> float:
        """The median time of a majority."""
        return median_high(self._majority)

    @property
    def is_in_time(self) -> bool:
        """Whether the node's own server has been overdue in none of the latest rounds."""
        return math.isfinite(self._worst_of_latest_s)

    def count_overdue(self) -> int:
        """Return the rounds in which the node's own server was overdue and a majority was not, unless that is over."""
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
        """The latest transfers in a row with each outcome."""

    @property
    def needs_transfers(self) -> bool:
        """Whether the link is in doubt. Otherwise it is spared that traffic."""
        return self.is_congested or self.awaits_confirmation or self.round_trips.count_overdue() > 0

    @property
    def awaits_confirmation(self) -> bool:
        """Whether the round trips are slow, but the other nodes have not yet shown that their link is better."""
        return self.round_trips.is_slow and not self.has_slow_round_trips

    @property
    def is_overdue_alone(self) -> bool:
        """Whether the server is overdue, while the neighbour's link to a third node has room."""
        return self.round_trips.is_overdue and self._others_passed > 0

    @property
    def is_cleared(self) -> bool:
        """Whether the latest transfers have shown that the link is not congested."""
        return self._passed >= _PASSED_TRANSFERS

    @property
    def has_slow_round_trips(self) -> bool:
        """Whether the round trips are slow, and would not be for another leader."""
        return self.round_trips.is_slow and self._others_passed >= _CONFIRMING_TRANSFERS

    @property
    def should_hand_over(self) -> bool:
        """Whether the server should not lead. The first failed transfer counts, because the queue is still growing."""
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
        """Let the next doubt begin with a new test of this link."""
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
        """Whether any link is in doubt."""
        return any(link.needs_transfers for link in self._links)

    @property
    def should_hand_over(self) -> bool:
        """Whether the server should not lead."""
        return any(link.should_hand_over for link in self._links)

    @property
    def is_jammed(self) -> bool:
        """Whether the server's routes have recently been unable to carry their traffic."""
        return sum(self._jammed) >= _JAMMED_ROUNDS

    def observe_round(self, is_only_delayed: bool) -> None:
        """Record whether the server answers its own node in time, and a neighbour at all."""
        links = self._links
        self._jammed.append(is_only_delayed and all(link.is_overdue_alone for link in links))
        if any(link.is_cleared for link in links) or not any(link.is_congested for link in links):
            self.is_congested = False
        elif all(link.has_failed for link in links):
            self.is_congested = True
        if not self.needs_transfers:
            for link in links:
                link.forget_transfers()
