"""Decides when a node suspends its own NATS server because the server's disk has stalled (decision 226). Sans-I/O.

A leader whose disk has stalled can go on sending heartbeats while it stores nothing, so the other servers never replace
it. Once it is suspended, they elect another leader, as after any other loss of a server.

Once per round, each node syncs a small file beside its server's store. A sync is *prompt* if it returns within that
round. A node decides only about its own server. It suspends the server if a sync has not returned for several rounds,
and the other servers alone form a quorum. Another server counts towards that quorum only if its node reports that its
latest syncs were prompt. So two stalled nodes never rely on each other, and if all disks are slow, no server is
suspended.

Suspending and resuming can each cost an election. A server is therefore resumed only after its syncs have been prompt
for a *hold time*. The hold time doubles if the disk stalls again soon. The server is resumed sooner if the other
servers need it for a quorum.

A congested link or jammed routes (see `slow_policy.py`) are handled like a stalled disk, and no round counts as prompt
while they last. For these faults, the hold time can grow to a day. A single slow sync does not restart that wait.
Otherwise such a long wait might never end.

Time is counted in rounds, so that a pause of the process or of the machine does not look like a stall.
"""

from collections.abc import Collection, Iterable

ROUND_S = 1.0
_STALLED_ROUNDS = 4
"""The number of one-second rounds for which an fsync must hang before the disk counts as stalled."""
_SOUND_ROUNDS = 3
"""The number of consecutive fsyncs that must each return within a round before the disk counts as healthy."""
_FIRST_HOLD_ROUNDS, _LONGEST_HOLD_ROUNDS = 10, 320
"""The initial hold time, and the maximum hold time after a disk stall, in one-second rounds.

The hold time is how long the disk must stay healthy before a suspended server is resumed. It doubles with each repeated
suspension.
"""
_LONGEST_LINK_HOLD_ROUNDS = 86_400
"""The maximum hold time after a network fault, in rounds: one day.

The hold time is how long the network must stay healthy before a suspended server is resumed. The maximum is this high
because a network can pass every test and still be too slow for the server. Each resume then pauses trading until the
server is suspended again, so resumes must become rare.
"""
_FORGET_ROUNDS = 600
"""The minimum number of consecutive healthy rounds after which earlier suspensions are forgotten.

The hold time doubles with each suspension. Once they are forgotten, it starts again at _FIRST_HOLD_ROUNDS. The healthy
period must also last at least twice the current hold time.
"""
_NEEDED_ROUNDS = 10
"""The number of rounds without a quorum among the other servers, after which a suspended server is resumed early.

This period is longer than an election takes, so that an election alone does not cause a resume.
"""


def is_dispensable(server: str, groups: Collection[Collection[str]], sound: Iterable[str]) -> bool:
    """Return whether each log that `server` stores would have a quorum of healthy servers without `server`.

    `sound` names the healthy servers. `groups` has one item per log: the servers that store that log.

    Return False if `groups` or any of its items is empty, which means that the servers are not known.
    """
    others = set(sound) - {server}
    affected = [group for group in groups if server in group or not group]
    return bool(groups) and all(2 * len(others.intersection(group)) > len(group) for group in affected)


class StallPolicy:
    """Decides when to suspend this node's NATS server because of a disk or network fault, and when to resume it.

    Call `observe` once per round, which is ROUND_S seconds. Then call `decide` if `needs_decision` is true.
    """

    def __init__(self) -> None:
        self.is_stalled = False
        """Whether the disk counts as stalled. A stall ends once _SOUND_ROUNDS fsyncs in a row have returned in time."""
        self.suspends = False
        """Whether the server should be suspended now."""
        self.blames_link = False
        """Whether the latest fault was in the network, rather than in the disk."""
        self._is_congested = False
        self._waited_rounds = self._prompt_rounds = self._needed_rounds = 0
        self._hold_rounds = self._prompt_syncs = self._uncongested_rounds = 0

    @property
    def is_sound(self) -> bool:
        """Whether this node's disk and server are healthy, so that other nodes may count it towards a quorum."""
        return self._prompt_rounds >= _SOUND_ROUNDS and not self.suspends

    @property
    def needs_decision(self) -> bool:
        """Whether `decide` must be called in this round, because there is a fault or the server is suspended."""
        return self.suspends or self._is_congested or self._waited_rounds >= _STALLED_ROUNDS

    @property
    def _has_recovered(self) -> bool:
        disk_hold_rounds = min(self._hold_rounds, _FIRST_HOLD_ROUNDS if self.blames_link else _LONGEST_HOLD_ROUNDS)
        return self._uncongested_rounds >= self._hold_rounds and self._prompt_rounds >= disk_hold_rounds

    def observe(self, has_synced: bool, is_congested: bool = False) -> None:
        """Record the result of one round: whether the test fsync has returned, and whether the network is congested."""
        self._prompt_syncs = self._prompt_syncs + 1 if has_synced and not self._waited_rounds else 0
        self._prompt_rounds = self._prompt_rounds + 1 if self._prompt_syncs and not is_congested else 0
        self._waited_rounds = 0 if has_synced else self._waited_rounds + 1
        self._is_congested = is_congested
        self._uncongested_rounds = 0 if is_congested else self._uncongested_rounds + 1
        if self._waited_rounds >= _STALLED_ROUNDS:
            self.is_stalled = True
        elif self._prompt_syncs >= _SOUND_ROUNDS:
            self.is_stalled = False
        if self.is_stalled or is_congested:
            self.blames_link = not self.is_stalled
        if self._prompt_rounds >= max(_FORGET_ROUNDS, 2 * self._hold_rounds):
            self._hold_rounds = 0

    def decide(self, has_quorum_without: bool | None) -> None:
        """Decide whether to suspend or resume the server, and store the decision in `suspends`.

        `has_quorum_without` says whether the other servers form a quorum without this one. If they lack a quorum for
        _NEEDED_ROUNDS rounds, a suspended server is resumed to help them.

        Pass None if this node cannot reach any other server. Resuming its server would not help the others then, so the
        round does not count towards _NEEDED_ROUNDS.
        """
        if has_quorum_without is not None:
            self._needed_rounds = 0 if has_quorum_without else self._needed_rounds + 1
        if self.suspends:
            self.suspends = not self._has_recovered and self._needed_rounds < _NEEDED_ROUNDS
        elif has_quorum_without:
            self.suspends = True
            longest = _LONGEST_LINK_HOLD_ROUNDS if self.blames_link else _LONGEST_HOLD_ROUNDS
            self._hold_rounds = min(2 * self._hold_rounds or _FIRST_HOLD_ROUNDS, longest)
