"""Health, metrics and the pipeline of a cluster, as the monitor of one node sees them."""

from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace

from exchange.hosting.polling import PollResult
from exchange.telemetry.status import (
    ChildStatus,
    DecoderHostStatus,
    DiskStall,
    Health,
    IndexerStatus,
    LedgerIndexes,
    LedgerStatus,
    LogDamage,
    MonitorStatus,
    NodeStatus,
    PartitionStatus,
    ProcessState,
    ProcessStatus,
    ReplicaDifference,
    ReplicationStatus,
    SlowCause,
    SlowServer,
    StallResponse,
    StoreStatus,
)
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import plan_processes
from ordinal.monitor.health import HealthEvaluator
from ordinal.monitor.metrics import VenueCollector
from ordinal.monitor.pipeline import PipelineObserver
from tests.kit.configs import SEPARATE_CLUSTER
from tests.ordinal.monitor.demo_status import decoder_status, process_status

VENUE = load_venue(SEPARATE_CLUSTER)
PLAN = plan_processes(VENUE, Path("/nowhere"))
Polled = dict[str, PollResult]
Fault = Callable[[Polled], None]


def healthy_status(name: str, end: int) -> ProcessStatus:
    process = VENUE.processes[name]
    if "indexer" in process.services:
        return IndexerStatus(
            partitions=[
                PartitionStatus(partition, 1, {"sequenced": end, "committed:1": end}) for partition in VENUE.partitions
            ],
            appended={"sym-1": {"tape": {"a": 5}}},
            absorbed={},
            replica_differences=[],
            replication={
                partition: ReplicationStatus("n1", {"n2": True, "n3": True}, 100 * end)
                for partition in VENUE.partitions
            },
            ready=True,
        )
    if "decoders" in process.services:
        return DecoderHostStatus([decoder_status(role, end) for role in process.roles], ready=True)
    if "ledger" in process.services:
        return LedgerStatus(
            reason="",
            indexes=LedgerIndexes(1, 1, 1),
            position=end,
            in_flight=0,
            in_flight_age_ns=0,
            waiting_requests=0,
            accounts=0,
            holds=0,
            transactions={},
            alerts={},
            failed_submissions={},
            log_reads=0,
            ready=True,
        )
    return (
        process_status("gateway-1", end)
        if "gateway" in process.services
        else MonitorStatus(Health("ok", ()), ready=True)
    )


class Watch:
    """Feeds one monitor a round of polls per second, with ten clock ticks in each."""

    def __init__(self, monitor: str = "monitor-1") -> None:
        self._config = PLAN[monitor]
        self._evaluator, self._observer = HealthEvaluator(self._config), PipelineObserver(self._config)
        self._second = 0
        self.advance()

    def advance(self, *faults: Fault, seconds: int = 4) -> Watch:
        for _ in range(seconds):
            self._second += 1
            statuses = {name: healthy_status(name, 10 * self._second) for name in VENUE.processes}
            for name, node in self._config.nodes.items():
                children = [
                    ChildStatus(child, pid=1, state=ProcessState.RUNNING, deaths=0, last_death=None)
                    for child in node.processes
                ]
                statuses[f"node {name}"] = NodeStatus(children, ready=True)
            self._polled = {
                name: PollResult(replace(status, name=name, now=self._second * 10**9), "", self._second)
                for name, status in statuses.items()
            }
            for fault in faults:
                fault(self._polled)
            self.health = self._evaluator.assess(self._polled, self._second).summarize()
            self.pipeline = self._observer.observe(self._polled, self.health, datetime.now(UTC))
        return self

    def scrape(self, metric: str, **labels: str) -> list[tuple[object, ...]]:
        """Return the other labels and the value of each sample that has `labels`."""
        collector = VenueCollector(self._config)
        collector.observe(self._polled, self.health)
        return [
            (*(value for key, value in sample.labels.items() if key not in labels), sample.value)
            for family in collector.collect()
            for sample in family.samples
            if sample.name == f"ordinal_{metric}" and labels.items() <= sample.labels.items()
        ]


def lose(node: str) -> Fault:
    def apply(polled: Polled) -> None:
        polled[f"node {node}"] = PollResult(None, "does not respond", None)
        for name in PLAN["monitor-1"].nodes[node].processes:
            polled[name] = PollResult(None, f"is on node {node}, which does not respond", None)

    return apply


def stop(process: str) -> Fault:
    return lambda polled: polled.update({process: PollResult(None, "is not running", None)})


def replicate(indexer: str, leader: str | None, **followers: bool) -> Fault:
    """Change what one indexer reports about sym-1."""
    return lambda polled: polled[indexer].status.replication.update({"sym-1": ReplicationStatus(leader, followers, 0)})


def test_healthy_cluster_has_a_check_per_node_and_indexer_and_none_per_monitor() -> None:
    watch = Watch()
    assert (watch.health.status, watch.pipeline.problems) == ("ok", {})
    assert [check.name for check in watch.health.checks if ":" not in check.name] == [
        *("node n1", "indexer-n1", "node n2", "indexer-n2", "node n3", "indexer-n3"),
        *("sym-1", "sym-2", "user-1", "user-2", "clearing", "command", "state", "session"),
        *("gateway-1", "gateway-2", "ledger-1", "ledger-2"),
    ]


def test_majority_is_degraded_and_names_whichever_node_is_lost() -> None:
    for monitor, node in (("monitor-2", "n1"), ("monitor-3", "n2"), ("monitor-1", "n3")):
        watch = Watch(monitor).advance(lose(node))
        assert watch.health.status == "degraded"
        assert watch.pipeline.problems[f"node {node}"] == "does not respond"
    assert watch.pipeline.problems["matcher:sym-1:b"] == "matcher-b is on node n3, which does not respond"
    assert [(row.name, row.running) for row in watch.pipeline.nodes] == [("n1", True), ("n2", True), ("n3", False)]
    assert watch.scrape("node_up") == [("n1", 1), ("n2", 1), ("n3", 0)]
    assert "matcher-b does not respond; processing continues in matcher-a" in [
        event.message for event in watch.pipeline.events
    ]
    assert watch.advance().health.status == "ok"


def test_majority_fails_without_the_other_replica_or_gateway() -> None:
    assert Watch().advance(lose("n3"), stop("matcher-a")).health.status == "failed"
    assert Watch().advance(lose("n2"), stop("gateway-1")).health.status == "failed"


def test_only_the_node_that_reaches_no_leader_fails() -> None:
    watch = Watch("monitor-2").advance(replicate("indexer-n2", None), seconds=1)
    assert (watch.health.status, watch.pipeline.problems) == (
        "failed",
        {"sym-1": "cannot reach a leader: an election is in progress, or a quorum of NATS servers is out of reach"},
    )
    assert watch.scrape("partition_has_leader", partition="sym-1") == [(0,)]
    assert (watch.pipeline.leaders["sym-1"], watch.pipeline.leaders["sym-2"]) == (None, "n1")
    assert Watch("monitor-1").advance(replicate("indexer-n2", None)).health.status == "ok"


def test_follower_degrades_its_partition_only_if_it_stays_behind() -> None:
    behind = replicate("indexer-n1", "n1", n2=True, n3=False)
    watch = Watch().advance(behind, seconds=3).advance(seconds=1).advance(behind, seconds=3)
    assert watch.health.status == "ok"
    watch.advance(behind, seconds=1)
    assert (watch.health.status, watch.pipeline.problems) == ("degraded", {"sym-1": "follower n3 has not caught up"})
    assert watch.scrape("partition_follower_caught_up", partition="sym-1") == [("n2", 1), ("n3", 0)]
    assert watch.scrape("partition_leader", partition="sym-1") == [("n1", 1)]


def report(indexer: str, **fields: object) -> Fault:
    """Change fields of one indexer's status."""
    return lambda polled: polled.update({indexer: PollResult(replace(polled[indexer].status, **fields), "", 0)})


def test_store_that_nears_its_limit_degrades_health_on_every_node() -> None:
    watch = Watch().advance(
        report(
            "indexer-n2",
            store=StoreStatus(server="n2", free_bytes=4096, free_bytes_low=True, is_limited=True, is_stopped=False),
        )
    )
    assert (watch.health.status, watch.pipeline.problems) == (
        "degraded",
        {"server n2": "its max_file_store is nearly full: 4096 bytes free"},
    )
    assert watch.scrape("log_free_bytes") == [("n2", 4096)]


@pytest.mark.parametrize(
    ("response", "advice"),
    [
        ("suspended", "the server is suspended until the disk works again, so that the others go on without it"),
        ("needed", "the server keeps running, because the others are not known to be a quorum without it"),
        ("out_of_reach", "its node cannot suspend the server: kill it, so that the others go on without it"),
    ],
)
def test_stalled_disk_is_named_on_every_node(response: str, advice: str) -> None:
    stall = report("indexer-n2", stall=DiskStall("n2", "/data/nats", StallResponse(response)))
    watch = Watch().advance(stall)
    reason = f"the disk of /data/nats on node n2 has stalled; {advice} (docs/venue/cluster.md, A stalled disk)"
    assert (watch.health.status, watch.pipeline.problems) == ("degraded", {"server n2": reason})
    assert watch.scrape("server_store_fault") == [("n2", "stalled", 1)]
    watch.advance(stall, replicate("indexer-n1", None))
    assert watch.health.status == "failed"
    assert watch.pipeline.problems["sym-1"] == "has no leader: the disk has stalled on n2"


@pytest.mark.parametrize(
    ("slow", "reason"),
    [
        (
            SlowServer("n3", SlowCause.ROUND_TRIP, 61, 2),
            "a round trip to its server takes 61 ms, against 2 ms for the others; "
            "the server hands over its leaderships",
        ),
        (
            SlowServer("n3", SlowCause.SYNC, 200, 4),
            "a sync of its disk takes 200 ms, against 4 ms for the others; the server hands over its leaderships",
        ),
        (
            SlowServer("n3", SlowCause.CONGESTION, response=StallResponse.SUSPENDED),
            "its link to the other nodes cannot carry the traffic; "
            "the server is suspended until the link works again, so that the others go on without it",
        ),
    ],
)
def test_slow_node_is_named_once_from_the_reports_of_the_others(slow: SlowServer, reason: str) -> None:
    watch = Watch().advance(report("indexer-n1", slow_servers=[slow]), report("indexer-n2", slow_servers=[slow]))
    assert watch.health.status == "degraded"
    assert watch.pipeline.problems == {"server n3": f"node n3 is slow: {reason} (docs/venue/cluster.md, A slow node)"}


def test_overdue_election_points_to_the_disk_of_the_last_leader() -> None:
    watch = Watch().advance(replicate("indexer-n1", "nats-7")).advance(replicate("indexer-n1", None), seconds=15)
    assert "disk" not in watch.pipeline.problems["sym-1"]
    watch.advance(replicate("indexer-n1", None), seconds=1)
    assert watch.pipeline.problems["sym-1"].endswith(
        "; if the servers run, check whether the disk of its last leader, nats-7, has stalled "
        "(docs/venue/cluster.md, A stalled disk)"
    )


def test_restore_is_advised_only_for_a_message_that_no_server_has() -> None:
    runbook = "(docs/venue/cluster.md, A damaged store)"
    watch = Watch().advance(report("indexer-n2", damage=[LogDamage("sym-1", "n3", 7)]))
    advice = "its copy of sym-1 is damaged at message 7, which another server has: replace this server's store"
    assert (watch.health.status, watch.pipeline.problems) == ("degraded", {"server n3": f"{advice} {runbook}"})
    assert watch.scrape("server_store_fault") == [("n3", "damaged", 1)]
    watch.advance(report("indexer-n2", damage=[LogDamage("sym-1", None, 7)]))
    assert (watch.health.status, watch.pipeline.problems) == (
        "failed",
        {"sym-1 log": f"no server has message 7: restore the logs from a backup {runbook}"},
    )


def test_any_one_indexer_is_enough() -> None:
    watch = Watch().advance(stop("indexer-n1"), stop("indexer-n2"))
    assert (watch.health.status, watch.pipeline.problems) == (
        "degraded",
        {"indexer-n1": "indexer-n1 is not running", "indexer-n2": "indexer-n2 is not running"},
    )
    assert watch.scrape("position", partition="sym-1") == [("sequenced", 80), ("committed:1", 80)]
    assert watch.scrape("records_appended_total") == []
    watch.advance(stop("indexer-n1"), stop("indexer-n2"), stop("indexer-n3"), seconds=1)
    assert (watch.health.status, watch.pipeline.problems["sym-1"]) == ("failed", "no indexer responds")


def test_records_are_counted_once() -> None:
    watch = Watch()
    assert watch.scrape("records_appended_total") == [("sym-1", "matcher", "a", 5)]
    assert watch.scrape("position", partition="sym-1") == [("sequenced", 40), ("committed:1", 40)]
    assert sorted(name for name, _ in watch.scrape("process_up")) == sorted(VENUE.processes)


def test_replica_difference_fails_health() -> None:
    def differ(polled: Polled) -> None:
        polled["indexer-n1"].status.replica_differences.append(ReplicaDifference("sym-1", "tape", 7))

    watch = Watch().advance(differ)
    assert (watch.health.status, watch.pipeline.problems) == ("failed", {"sym-1": "replicas differ at tape 7"})


def stamp(partition: str, venue_time_s: int, leader_time_s: int, host_times_s: tuple[int, int, int]) -> Fault:
    """Set one partition's clock in every indexer, and the time of each indexer's host."""

    def fault(polled: Polled) -> None:
        for number, host_time_s in enumerate(host_times_s, 1):
            status = polled[f"indexer-n{number}"].status
            status.now = host_time_s * 10**9
            entry = next(each for each in status.partitions if each.name == partition)
            entry.venue_time, entry.system_time = venue_time_s * 10**9, leader_time_s * 10**9

    return fault


def read_clock_reason(fault: Fault) -> str:
    health = Watch().advance(fault).health
    assert health.status == "failed"
    return next(check.reason for check in health.checks if check.name == "venue time")


def test_a_host_whose_clock_is_behind_a_leader_is_named() -> None:
    assert read_clock_reason(stamp("sym-1", 700, 700, (700, 100, 700))) == (
        "the system clock of the host of indexer-n2 is 600 s behind the latest timestamp of sym-1, whose leader is "
        "NATS server n1; synchronize the clocks of the hosts"
    )


def test_a_partition_whose_time_differs_from_the_others_is_named_with_the_effect() -> None:
    reason = read_clock_reason(stamp("user-1", 700, 100, (100, 100, 100)))
    assert reason.startswith(
        "user-1, whose leader is NATS server n1: gateways may reject new orders as in a stall, "
        "because venue time 1970-01-01T00:11:40Z is 0:10:00 ahead"
    )
    assert reason.endswith("run: ordinal admin accept-clock --why TEXT")
