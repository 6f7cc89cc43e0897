"""Each fault that health can report, as the statuses that it causes, with the consequences that follow from it."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from exchange.hosting.safe_mode_request import SafeModeRequest, save_request
from exchange.hosting.status_client import name_supervisor
from exchange.records.trading.reference_data import ResultAnnounced
from exchange.records.trading.rules import LATEST_RULES
from exchange.telemetry import status as documents
from exchange.telemetry.status import HostStatus, LinkStatus, NodeStatus, PartitionStatus
from ordinal.config.venue import Venue
from ordinal.monitor.monitor import Monitor
from ordinal.monitor.unapplied_edits import UnappliedEdits
from tests.kit.records import trading_status
from tests.ordinal.monitor.demo_status import decoder_status, process_status, sequencer_status

_TIME = 10**18
FROZEN_END = 10
"""The position of whatever has stopped."""


def _describe_service(venue: Venue, process: str, service: str, end: int) -> Any:
    levels = {"sequenced": end, "committed:1": end, "committed:2": end}
    partitions = [PartitionStatus(it, 1, dict(levels), venue_time=_TIME, system_time=_TIME) for it in venue.partitions]
    match service:
        case "sequencer":
            status = sequencer_status(end)
            status.partitions = partitions
            status.committers = {"committer-2": documents.CommitterLinkStatus(True, "", end, end)}
            return status
        case "indexer":
            replication = {
                it: documents.ReplicationStatus("n1", {"n2": True, "n3": True}, 0) for it in venue.partitions
            }
            return documents.IndexerStatus(
                partitions=partitions,
                appended={},
                absorbed={},
                replica_differences=[],
                replication=replication,
                ready=True,
                name=process,
                now=_TIME,
            )
        case "committer":
            return documents.CommitterStatus([], documents.FollowerStatus(True, end, 10**10), ready=True)
        case "decoders" | "auditor":
            roles = [role for role in venue.processes[process].roles if role.service == service]
            return documents.DecoderHostStatus([decoder_status(role, end) for role in roles], ready=True)
        case "ledger":
            indexes = documents.LedgerIndexes(1, 1, 1)
            return documents.LedgerStatus(
                reason="",
                indexes=indexes,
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
    return process_status("gateway-1" if service == "gateway" else "monitor", end)


@dataclass
class Round:
    """The statuses of one poll, which are healthy until a fault changes them. A process without one is down."""

    venue: Venue
    monitor: Monitor
    end: int
    hosts: dict[str, Any] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for name, process in self.venue.processes.items():
            services = {it: _describe_service(self.venue, name, it, self.end) for it in process.services}
            self.hosts[name] = HostStatus(services, ready=True, known_rules=LATEST_RULES, crashes=0)
        self.hosts |= {name_supervisor(node): NodeStatus([], ready=True) for node in self.venue.nodes or [None]}

    def __getitem__(self, process: str) -> Any:
        """Return the status of a process's first service."""
        return next(iter(self.hosts[process].services.values()))

    def list_services(self, *kinds: str) -> Iterator[Any]:
        hosts = (host for host in self.hosts.values() if isinstance(host, HostStatus))
        return (status for host in hosts for kind, status in host.services.items() if kind in kinds)


Inject = Callable[[Round], object]


def change(select: Callable[[Round], Any] | str, **values: object) -> Inject:
    """Return a fault that sets fields of a process's first service, or of what `select` returns."""

    def inject(polled: Round) -> None:
        for name, value in values.items():
            setattr(polled[select] if isinstance(select, str) else select(polled), name, value)

    return inject


def change_replicas(process: str, **values: object) -> Inject:
    return lambda polled: [change(lambda _, it=it: it, **values)(polled) for it in polled[process].decoders]


def change_first_replica(process: str, **values: object) -> Inject:
    return change(lambda polled: polled[process].decoders[0], **values)


def change_log(**values: object) -> Inject:
    return change(lambda polled: polled["sequencer"].log, **values)


def change_monitor(**values: object) -> Inject:
    return change(lambda polled: polled.monitor, **values)


def report_certificate(code: str) -> Inject:
    def inject(polled: Round) -> None:
        for status in polled.list_services("gateway", "ledger", "monitor"):
            status.certificate_problems = status.certificate_problems | {code: "see the certificate"}

    return inject


def stop(*processes: str) -> Inject:
    return lambda polled: [polled.hosts.pop(name) for name in processes]


def suspend(process: str) -> Inject:
    return lambda polled: polled.hosts.update({process: None})


def stall_orders(polled: Round) -> None:
    """What the gateways and the monitor report once reports no longer arrive."""
    for gateway in polled.list_services("gateway"):
        gateway.stalled_partitions = gateway.stale_market_data = ["sym-1", "sym-2"]
        gateway.input_wait_ms = 20_000
    lose_member_api(polled)


def lose_member_api(polled: Round) -> None:
    change_monitor(_has_member_tokens=True, describe_member_outage=lambda: "no gateway takes orders")(polled)


def stop_log(*levels: str) -> Inject:
    def inject(polled: Round) -> None:
        for partition in polled["sequencer"].partitions:
            partition.levels |= dict.fromkeys(levels, FROZEN_END)
        for ledger in polled.list_services("ledger"):
            ledger.in_flight_age_ns = 10**10
        stall_orders(polled)

    return inject


def disconnect_all(polled: Round) -> None:
    for status in polled.list_services("decoders", "auditor", "gateway", "ledger"):
        status.sequencers = {"sequencer": LinkStatus(False, "connection lost")}
    lose_member_api(polled)


def lose_node(polled: Round) -> None:
    stop("node n3", *(name for name, it in polled.venue.processes.items() if it.node == "n3"))(polled)
    delay_follower(polled)


def delay_follower(polled: Round) -> None:
    for replication in polled["indexer-n1"].replication.values():
        replication.followers["n3"] = False


def lose_leaders(polled: Round) -> None:
    for replication in polled["indexer-n1"].replication.values():
        replication.leader = None
    stall_orders(polled)


def lose_quorum(polled: Round) -> None:
    stop("node n2", *(name for name, it in polled.venue.processes.items() if it.node == "n2"))(polled)
    lose_node(polled)
    lose_leaders(polled)


def stop_role(kind: str) -> Inject:
    """Return a fault that stops both replicas of each decoder of one kind."""

    def inject(polled: Round) -> None:
        for replica in (it for host in polled.list_services("decoders") for it in host.decoders if it.kind == kind):
            replica.stopped = "poison record"

    return inject


def keep_earlier_rules(polled: Round) -> None:
    type(polled.monitor).has_earlier_rules = True


def hold_edit(polled: Round) -> None:
    polled.monitor.unapplied_edits = UnappliedEdits(1, 0)


class Fault(NamedTuple):
    """The health that the `steps` lead to, and its causes in their order."""

    status: str
    causes: tuple[str, ...]
    steps: tuple[Inject, ...]


def degraded(cause: str, *steps: Inject) -> Fault:
    return Fault("degraded", (cause,), steps)


def failed(causes: str, *steps: Inject) -> Fault:
    return Fault("failed", tuple(causes.split(", ")), steps)


STOP_APPENDING = stop_log("sequenced", "committed:1", "committed:2")
STOP_SECOND_SYNC = stop_log("committed:2")
_FULL = {"free_bytes": 0, "free_bytes_low": True}
_SUSPENDED = trading_status(suspended=["ACME"])
_BLOCKED = trading_status(blocked_by_band={"ALFA": 2})
_COMMITTER_BEHIND = change(lambda it: it["sequencer"].committers["committer-2"], position=FROZEN_END)
FILL_FIRST_DISK = (change_log(failed="No space left on device", **_FULL), STOP_APPENDING, _COMMITTER_BEHIND)
FAIL_RETENTION = change(lambda it: it["sequencer"].retention, failure="denied")
_ON_DISK = change(lambda it: it.hosts["node"], disk_waits=["sequencer"])

ON_ONE_HOST = (
    degraded("matcher-a PROCESS_DOWN", stop("matcher-a")),
    degraded("supervisor PROCESS_DOWN", suspend("node")),
    degraded("matcher-a PROCESS_DOWN", stop("node"), suspend("matcher-a")),  # a venue needs no supervisor
    failed("matcher-a PROCESS_DOWN, matcher-b PROCESS_DOWN", stop("matcher-a", "matcher-b"), stall_orders),
    failed("sequencer PROCESS_DOWN", disconnect_all, stop("sequencer")),
    failed("gateway-1 PROCESS_DOWN", stop("gateway-1"), lose_member_api),
    degraded(
        "ledger ledger SERVICE_FAILED",
        change(lambda it: it.hosts["ledger"], services={}, failures={"ledger": documents.ServiceFailure("bug", True)}),
    ),
    degraded("matcher-a STARTING", change("matcher-a", ready=False)),
    degraded("matcher-a DISCONNECTED", change("matcher-a", sequencers={"sequencer": LinkStatus(False, "lost")})),
    degraded("matcher-a STUCK", change_replicas("matcher-a", position=FROZEN_END)),
    failed(
        "matcher-a STUCK, matcher-b STUCK",
        *(change_replicas(name, position=FROZEN_END) for name in ("matcher-a", "matcher-b")),
        stall_orders,
    ),
    degraded("matcher-a LAGGING", lambda it: change_replicas("matcher-a", position=it.end // 4)(it)),
    failed(
        "matcher-a LAGGING, matcher-b LAGGING",
        lambda it: [change_replicas(name, position=it.end // 4)(it) for name in ("matcher-a", "matcher-b")],
        stall_orders,
    ),
    degraded("memory MEMORY_LOW", change(lambda it: it.hosts["matcher-a"], rss_bytes=1 << 50)),
    degraded("capacity CAPACITY_LOW", change("ledger", assets=9_999)),
    degraded("installation WRONG_RELEASE", change(lambda it: it.hosts["matcher-a"], known_rules=3)),
    degraded("installation FILES_CHANGED", change(lambda it: it.hosts["matcher-a"], changed_files="a.py is gone")),
    degraded("rules UPGRADE_INCOMPLETE", keep_earlier_rules),
    degraded("config EDITS_NOT_APPLIED", hold_edit),
    degraded("sequencer DISK_LOW", change_log(free_bytes=1024, free_bytes_low=True)),
    failed("sequencer DISK_FULL", *FILL_FIRST_DISK),
    failed("sequencer DISK_FULL", *FILL_FIRST_DISK, FAIL_RETENTION, change("sequencer", index_failure="no space")),
    failed("sequencer DISK_FULL, committer-2 PROCESS_DOWN", *FILL_FIRST_DISK, stop("committer-2")),
    failed("sequencer DISK_FULL, matcher-a PROCESS_DOWN", *FILL_FIRST_DISK, stop("matcher-a")),
    failed(
        "sequencer DISK_FULL, committer-2 DISK_LOW",
        *FILL_FIRST_DISK,
        change(lambda it: it["committer-2"].follower, free_bytes=1024),
    ),
    failed("sequencer DISK_FAILED", change_log(failed="Input/output error"), STOP_APPENDING, _COMMITTER_BEHIND),
    failed("sequencer DISK_STALLED", stop_log("committed:1", "committed:2"), _ON_DISK),
    failed("sequencer DISK_STALLED", stall_orders, stop("sequencer"), _ON_DISK),
    failed("sequencer NOT_SETTLING", stop_log("committed:1", "committed:2")),
    failed("committer-2 PROCESS_DOWN", stop("committer-2"), STOP_SECOND_SYNC),
    failed("committer-2 PROCESS_DOWN", stop("committer-2"), STOP_SECOND_SYNC, _ON_DISK),  # seen in a normal sync
    failed("committer-2 COMMITTER_FAILING", _COMMITTER_BEHIND, STOP_SECOND_SYNC),
    failed(
        "committer-2 DISK_STALLED",
        _COMMITTER_BEHIND,
        STOP_SECOND_SYNC,
        change(lambda it: it.hosts["node"], disk_waits=["committer-2", "sequencer"]),
    ),
    degraded(
        "committer-2 COMMITTER_FAILING",
        change(lambda it: it["sequencer"].committers["committer-2"], connected=False, reason="lost"),
    ),
    degraded("committer-2 COMMITTER_FAILING", _COMMITTER_BEHIND),
    failed("sequencer NO_CLOCK_TICKS", STOP_APPENDING),
    failed("venue time CLOCK_WRONG", change(lambda it: it["sequencer"].partitions[0], system_time=_TIME // 2)),
    failed(
        "venue time CLOCK_WRONG",
        change(lambda it: it["sequencer"].partitions[0], system_time=_TIME // 2),
        STOP_APPENDING,
    ),
    failed("sequencer log LOG_DAMAGED", change("sequencer", damage=["segment 2"])),
    degraded("committer-2 DISK_SHARED", change("committer-2", shares_disk=True)),
    degraded("committer-2 DISK_LOW", change(lambda it: it["committer-2"].follower, free_bytes=1024)),
    degraded(
        "committer-2 DISK_FULL",
        change(lambda it: it["committer-2"].follower, free_bytes=0),
        change(lambda it: it["sequencer"].committers["committer-2"], connected=False, reason="lost"),
    ),
    degraded("committer-2 log LOG_DAMAGED", change("committer-2", damage=["segment 2"])),
    degraded("sequencer scrub SCRUB_STOPPED", change("sequencer", scrub_failure="bug")),
    degraded("sequencer retention RETENTION_FAILING", FAIL_RETENTION),
    degraded("sequencer index INDEX_FAILING", change("sequencer", index_failure="denied")),
    failed(
        "matcher:sym-1 DECODER_STOPPED",
        *(change_first_replica(name, stopped="poison record") for name in ("matcher-a", "matcher-b")),
        stall_orders,
    ),
    degraded(
        "matcher-a checkpoints CHECKPOINTS_FAILING",
        change_replicas(
            "matcher-a",
            checkpoint=documents.CheckpointStatus(
                end=10, digests={}, longest_pause_ns=0, child_failures=3, failure="out of memory"
            ),
        ),
    ),
    failed(
        "sym-1 REPLICAS_DIFFER",
        change("sequencer", replica_differences=[documents.ReplicaDifference("sym-1", "tape", 7)]),
    ),
    failed(
        "sym-1 REPLICAS_DIFFER",
        *(
            change_first_replica(name, checkpoint=documents.CheckpointStatus(10, {10: name}, 0))
            for name in ("matcher-a", "matcher-b")
        ),
    ),
    failed("auditor:sym-1 AUDIT_MISMATCH", change_replicas("auditor-1", difference="tape[1]", position=FROZEN_END)),
    degraded("budgets BUDGETS_SUSPENDED", change_first_replica("matcher-a", trading=_SUSPENDED)),
    degraded("price bands BAND_BLOCKS_TRADING", change_first_replica("matcher-a", trading=_BLOCKED)),
    failed("gateway-1 ORDERS_STALLED", change("gateway-1", stalled_partitions=["sym-1", "sym-2"]), lose_member_api),
    degraded("gateway-1 OVERLOADED", change("gateway-1", input_wait_ms=10_000)),
    degraded("gateway-1 PORT_FULL", change("gateway-1", full_ports=[9001, 9002])),
    degraded("gateway-1 MARKET_DATA_STALE", change("gateway-1", stale_market_data=["sym-1", "sym-2"])),
    degraded("gateway-1 DROP_COPY_UNMEASURED", change("gateway-1", unmeasured_drop_copies=1)),
    degraded("ledger LEDGER_STALLED", change("ledger", in_flight_age_ns=10**10)),
    degraded("transactor:clearing DECODER_STOPPED", stop_role("transactor")),
    failed("member API MEMBER_API_DOWN", lose_member_api),
    degraded("public API PUBLIC_FEED_FAILED", change_monitor(describe_feed_failure=lambda: "bug")),
    failed("tokens TOKENS_UNREAD", change_monitor(tokens=None)),
    degraded("tokens TOKENS_UNREAD", change_monitor(_plan_log_failure="access denied")),
    degraded("certificate CERTIFICATE_EXPIRING", report_certificate("CERTIFICATE_EXPIRING")),
    failed("certificate CERTIFICATE_INVALID", report_certificate("CERTIFICATE_INVALID")),
    degraded("certificate CERTIFICATE_NOT_LOADED", report_certificate("CERTIFICATE_NOT_LOADED")),
    degraded(
        "safe mode SAFE_MODE", lambda it: save_request(Path(it.monitor.config.data_dir), SafeModeRequest("ann", "test"))
    ),
    degraded("settlements PAYMENT_OVERDUE", lambda it: it.monitor.entities.apply(ResultAnnounced("RAIN", "1", 1))),
)
IN_A_CLUSTER = (
    degraded("node n3 NODE_DOWN", lose_node),
    degraded("node n3 FOLLOWER_LAGGING", delay_follower),
    degraded(
        "node n3 NODE_SLOW",
        change("indexer-n1", slow_servers=[documents.SlowServer("n3", documents.SlowCause.SYNC, 90, 2)]),
        delay_follower,
    ),
    degraded(
        "node n3 STORE_FAULT",
        change(
            "indexer-n3",
            store=documents.StoreStatus(
                server="n3", free_bytes=10**10, free_bytes_low=False, is_limited=False, is_stopped=True
            ),
        ),
        delay_follower,
    ),
    failed("jetstream NO_LEADER", lose_leaders),
    failed("node n2 NODE_DOWN, node n3 NODE_DOWN", lose_quorum),
)
