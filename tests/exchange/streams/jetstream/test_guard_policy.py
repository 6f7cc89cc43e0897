"""What the guards of three nodes do about their NATS servers, in simulated time. The server n1 begins as the leader."""

import math
import random
from dataclasses import dataclass, field

import msgspec
import pytest

from exchange.streams.jetstream import guard_events as events
from exchange.streams.jetstream.guard_policy import GuardPolicy
from exchange.streams.jetstream.log_info import LogInfo
from exchange.telemetry.status import DiskStall, SlowCause, SlowServer, StallResponse

SERVERS = ("n1", "n2", "n3")
PARTITION = "sym-1"
OVERDUE = math.inf


def list_others(server: str) -> list[str]:
    return [other for other in SERVERS if other != server]


def list_checks(server: str) -> list[events.Observation]:
    return [*map(events.LinkTestDue, list_others(server)), events.HandOverDue()]


@dataclass
class Node:
    """A guard, and the conditions that it measures. Its links are named after the servers to which they lead."""

    name: str
    guard: GuardPolicy
    sync_s: float | None = 0.002
    """None while the disk is stalled."""
    delay_s: float = 0.001
    """The time that the server adds to a round trip from another server."""
    has_bandwidth: bool = True
    is_current: bool = True
    can_be_signalled: bool = True
    is_suspended: bool = False
    heard_at: float = -math.inf
    paused_until: dict[events.Observation, float] = field(default_factory=dict)


class Cluster:
    """Performs the actions of the guards at once, and lists their effects on the servers."""

    def __init__(self) -> None:
        self.nodes = {it: Node(it, GuardPolicy(it, "/store", [PARTITION], list_others(it))) for it in SERVERS}
        self.n1, self.n2, self.n3 = self.nodes.values()
        self.leader = "n1"
        self.now = 0.0
        self.transfers = 0
        self._effects: list[str] = []
        self._began_at = 0.0
        assert self.run(15) == []

    def run(self, seconds: int) -> list[str]:
        """Return the effects of the next seconds, each with the second in which it occurs."""
        self._effects, self._began_at = [], self.now
        for _ in range(seconds):
            self.now += 1
            for node in self.nodes.values():
                self.step(node, events.RoundEnded(node.sync_s, {PARTITION: self._describe_log()}, node.heard_at, False))
                for due in list_checks(node.name):
                    if node.paused_until.get(due, 0.0) <= self.now:
                        self.step(node, due)
        return self._effects

    def step(self, node: Node, first: events.Observation) -> None:
        """Give a guard an observation, and then the results of its actions."""
        observations = [first]
        while observations:
            for action in node.guard.step(observations.pop(0), self.now):
                if isinstance(action, events.Pause):
                    node.paused_until[first] = self.now + action.seconds
                else:
                    observations += self._perform(node, action)

    def _perform(self, node: Node, action: events.Action) -> list[events.Observation]:
        match action:
            case events.Measure(servers):
                return self._measure(node, servers)
            case events.AskSoundness(servers):
                return [events.SoundnessAnswered({it for it in servers if self.nodes[it].guard.is_sound})]
            case events.Suspend():
                self._set_suspended(node, node.is_suspended or node.can_be_signalled)
                return [events.SuspensionTried(node.can_be_signalled)]
            case events.Resume() if node.can_be_signalled:
                self._set_suspended(node, False)
                return [events.Resumed()]
            case events.SendBulletin(bulletin, servers):
                for server in servers:
                    self.step(self.nodes[server], bulletin)
            case events.ProbeLink(link, neighbour):
                self.transfers += 1
                others = all(self.nodes[it].has_bandwidth for it in list_others(node.name))
                own = node.has_bandwidth and self.nodes[link].has_bandwidth
                return [events.LinkTested(link, own, neighbour is not None and others)]
            case events.ListLeaderships():
                return [events.LeadershipsListed([PARTITION] if self.leader == node.name else [])]
            case events.HandOver(successors) if successors:
                self._note(f"{node.name} hands over to {' or '.join(successors[PARTITION])}")
                self.leader = successors[PARTITION][0]
        return []

    def _measure(self, node: Node, servers: list[str]) -> list[events.Observation]:
        results: list[events.Observation] = [events.HomeChecked(not node.is_suspended)]
        for link in list_others(node.name):
            seconds = {it: self._time_round_trip(link, it) for it in servers}
            results.append(events.RoundTripsMeasured(link, seconds))
        if not node.is_suspended:
            node.heard_at = self.now
        return results

    def _time_round_trip(self, origin: str, target: str) -> float:
        ends = self.nodes[origin], self.nodes[target]
        if any(end.is_suspended for end in ends):
            return OVERDUE
        return 0.0 if origin == target else sum(end.delay_s for end in ends)

    def _set_suspended(self, node: Node, is_suspended: bool) -> None:
        if is_suspended != node.is_suspended:
            node.is_suspended = is_suspended
            self._note(f"{node.name} is {'suspended' if is_suspended else 'resumed'}")
        if is_suspended and self.leader == node.name:
            self.leader = list_others(node.name)[0]

    def _describe_log(self) -> LogInfo:
        followers = [self.nodes[it] for it in list_others(self.leader)]
        replicas = [
            {"name": it.name, "current": it.is_current and not it.is_suspended, "active": 1} for it in followers
        ]
        return msgspec.convert({"cluster": {"leader": self.leader, "replicas": replicas}}, LogInfo)

    def _note(self, effect: str) -> None:
        self._effects.append(f"{self.now - self._began_at:.0f} s: {effect}")


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


def test_server_is_suspended_while_its_disk_is_stalled_and_resumed_after_ten_prompt_syncs(cluster: Cluster) -> None:
    cluster.n1.sync_s = None
    assert cluster.run(30) == ["4 s: n1 is suspended"]
    assert cluster.n1.guard.stall == DiskStall("n1", "/store", StallResponse.SUSPENDED)

    cluster.n1.sync_s = 0.002
    assert cluster.run(30) == ["11 s: n1 is resumed"]
    assert cluster.n1.guard.slowness is None
    assert cluster.n1.guard.stall is None


def test_stalled_server_keeps_running_until_a_lagging_follower_has_caught_up(cluster: Cluster) -> None:
    cluster.n2.sync_s, cluster.n3.is_current = None, False
    assert cluster.run(30) == []
    assert cluster.n2.guard.stall == DiskStall("n2", "/store", StallResponse.NEEDED)

    cluster.n3.is_current = True
    assert cluster.run(5) == ["1 s: n2 is suspended"]


def test_suspended_server_is_resumed_when_the_others_need_it(cluster: Cluster) -> None:
    cluster.n1.sync_s = None
    cluster.run(10)
    cluster.n3.sync_s = None
    assert cluster.run(30) == ["11 s: n1 is resumed"]
    assert cluster.n1.guard.stall == DiskStall("n1", "/store", StallResponse.NEEDED)


def test_server_that_cannot_be_signalled_is_reported_and_tried_again(cluster: Cluster) -> None:
    cluster.n2.sync_s, cluster.n2.can_be_signalled = None, False
    assert cluster.run(10) == []
    assert cluster.n2.guard.stall == DiskStall("n2", "/store", StallResponse.OUT_OF_REACH)

    cluster.n2.can_be_signalled = True
    assert cluster.run(5) == ["1 s: n2 is suspended"]


def test_suspended_server_is_resumed_although_its_process_is_not_found_at_first(cluster: Cluster) -> None:
    cluster.n1.sync_s = None
    assert cluster.run(10) == ["4 s: n1 is suspended"]
    cluster.n1.sync_s, cluster.n1.can_be_signalled = 0.002, False
    assert cluster.run(20) == []

    cluster.n1.can_be_signalled = True
    assert cluster.run(5) == ["1 s: n1 is resumed"]
    assert cluster.n1.guard.step(events.Stopped(), cluster.now) == []


def test_leader_with_a_slow_disk_hands_over_and_every_node_reports_it(cluster: Cluster) -> None:
    cluster.n1.sync_s = 0.1
    assert cluster.run(60) == ["10 s: n1 hands over to n2 or n3"]
    for node in cluster.nodes.values():
        assert node.guard.list_slow_servers(cluster.now) == [SlowServer("n1", SlowCause.SYNC, 100, 2)]
    assert cluster.n2.guard.list_slow_servers(cluster.now + 10) == []  # the bulletin has expired


def test_distant_leader_hands_over(cluster: Cluster) -> None:
    cluster.n1.delay_s = 0.099
    assert cluster.run(60) == ["13 s: n1 hands over to n2 or n3"]
    assert cluster.n1.guard.slowness == SlowServer("n1", SlowCause.ROUND_TRIP, 100, 2)


def test_slow_leader_does_not_hand_over_to_a_server_that_lags_behind_another(cluster: Cluster) -> None:
    cluster.n1.sync_s = 0.1
    cluster.run(9)
    lagging = events.Bulletin(
        server="n2",
        sent_at=cluster.now + 5,
        sync_s=0.002,
        is_stalled=False,
        hands_over=False,
        lags_behind={"n3"},
        slowness=None,
    )
    cluster.step(cluster.n1, lagging)  # it is dated ahead, so that the next bulletins of n2 count as older copies
    assert cluster.run(1) == ["1 s: n1 hands over to n3"]


def test_server_behind_a_congested_link_is_suspended_until_transfers_pass(cluster: Cluster) -> None:
    cluster.n1.delay_s, cluster.n1.has_bandwidth = OVERDUE, False
    assert cluster.run(60) == ["1 s: n1 hands over to n2 or n3", "4 s: n1 is suspended"]
    assert cluster.n1.guard.slowness == SlowServer("n1", SlowCause.CONGESTION, response=StallResponse.SUSPENDED)
    assert cluster.n1.guard.stall is None

    cluster.n1.delay_s, cluster.n1.has_bandwidth = 0.001, True
    assert cluster.run(60) == ["13 s: n1 is resumed"]
    assert cluster.n1.guard.slowness is None


def test_server_with_jammed_routes_is_suspended_and_resumed_on_trial(cluster: Cluster) -> None:
    cluster.n3.delay_s = OVERDUE
    assert cluster.run(10) == ["7 s: n3 is suspended"]
    assert cluster.n3.guard.slowness == SlowServer("n3", SlowCause.ROUTES, response=StallResponse.SUSPENDED)

    cluster.n3.delay_s = 0.001
    assert cluster.run(60) == ["17 s: n3 is resumed"]


def test_occasional_slow_sync_does_not_keep_a_server_suspended_after_a_long_jam(cluster: Cluster) -> None:
    cluster.n3.delay_s = OVERDUE
    assert cluster.run(200)[-1].endswith("n3 is suspended")
    cluster.n3.delay_s = 0.001
    for second in range(400):
        cluster.n3.sync_s = None if second % 30 == 0 else 0.002
        cluster.run(1)
    assert not cluster.n3.is_suspended


@pytest.mark.parametrize(
    ("sync_s", "delay_s", "has_bandwidth"),
    [(None, 0.001, True), (0.5, 0.001, True), (0.002, 0.2, True), (0.002, OVERDUE, False)],
    ids=["stalled disks", "slow disks", "long distances", "congested links"],
)
def test_fault_of_all_servers_at_once_changes_nothing(
    cluster: Cluster, sync_s: float | None, delay_s: float, has_bandwidth: bool
) -> None:
    for node in cluster.nodes.values():
        node.sync_s, node.delay_s, node.has_bandwidth = sync_s, delay_s, has_bandwidth
    assert cluster.run(60) == []


def test_busy_host_is_left_alone(cluster: Cluster) -> None:
    draw = random.Random(1)
    for second in range(600):
        cluster.n1.sync_s = None if second % 60 < 3 else draw.choice([0.002, 0.01, 0.02, 0.2])
        cluster.n1.delay_s = OVERDUE if second % 45 < 2 else draw.choice([0.001, 0.005, 0.01, 0.1])
        cluster.n2.is_current = draw.random() < 0.8
        assert cluster.run(1) == []
        assert (cluster.n1.guard.stall, cluster.n2.guard.list_slow_servers(cluster.now)) == (None, [])


def test_healthy_links_carry_no_transfers(cluster: Cluster) -> None:
    cluster.run(60)
    assert cluster.transfers == 0


def test_guard_that_stops_resumes_only_a_server_that_it_has_suspended(cluster: Cluster) -> None:
    cluster.n1.sync_s = None
    assert cluster.run(5) == ["4 s: n1 is suspended"]
    assert cluster.n1.guard.step(events.Stopped(), cluster.now) == [events.Resume()]
    assert cluster.n2.guard.step(events.Stopped(), cluster.now) == []


def test_new_guard_resumes_the_server_and_suspends_it_only_once_it_knows_the_logs() -> None:
    guard = GuardPolicy("n1", "/store", [PARTITION], links=["n2", "n3"])
    assert guard.step(events.Started(), 0.0) == [events.Resume()]
    stalled = events.RoundEnded(sync_s=None, logs={}, heard_at=-math.inf, reaches_only_further_servers=False)
    for now in (1.0, 2.0, 3.0, 4.0):
        guard.step(stalled, now)
    assert events.Suspend() not in guard.step(events.SoundnessAnswered({"n2", "n3"}), 4.0)
    assert guard.list_unknown_groups() == [PARTITION]

    guard.step(events.GroupFound(PARTITION, set(SERVERS)), 4.5)
    assert guard.step(stalled, 5.0) == [events.Measure(["n1", "n2", "n3"]), events.AskSoundness(["n2", "n3"])]
    assert guard.step(events.SoundnessAnswered({"n2", "n3"}), 5.0) == [events.Suspend()]
