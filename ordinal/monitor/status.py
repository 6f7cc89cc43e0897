"""`ordinal status`: poll each process once and combine the results."""

from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Literal

from msgspec import Struct
from msgspec.structs import asdict, astuple, replace
from rich.console import Console
from rich.table import Table
from rich.text import Text

from exchange.hosting.engine import select_engine
from exchange.hosting.last_backup import load_backup_time
from exchange.hosting.polling import (
    NOT_POLLED,
    PollResult,
    StatusPoller,
    group_rejected_logons,
    list_nodes,
    list_statuses,
    list_supervisors,
    select_indexer,
    select_statuses,
)
from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.status_client import name_supervisor
from exchange.record_text import printable, time_text
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.rules import LATEST_RULES, Rules
from exchange.runtime.times import UtcNs
from exchange.streams.api import History
from exchange.telemetry.problems import Code
from exchange.telemetry.status import (
    DEGRADED,
    FAILED,
    OK,
    AnnouncedResult,
    Cause,
    Check,
    ChildStatus,
    DecoderHostStatus,
    GatewayStatus,
    HaltedInstrument,
    Health,
    HostStatus,
    IndexerStatus,
    KillSwitchStatus,
    LedgerIndexes,
    LedgerStatus,
    MonitorStatus,
    NodeStatus,
    PartitionStatus,
    ProcessState,
    ProcessStatus,
    RejectedLogon,
    ReplicationStatus,
    SafeModeStatus,
    SequencerStatus,
    SessionStatus,
    count_rejected_reports,
    describe_disk_stall,
    select_latest_sessions,
    select_unread,
)
from ordinal.config.deployment import Deployment
from ordinal.config.venue import Process
from ordinal.errors import CommandError, UnreachableError
from ordinal.history.venue_log import connect_status, read_entities, read_log
from ordinal.monitor.failed_start import FailedStart
from ordinal.monitor.idle_sessions import list_all_sessions
from ordinal.monitor.market_state import MarketState, list_active_switches, list_blocked_by_band, select_markets
from ordinal.monitor.pending_rows import PendingRow, list_pending_commands

_Table = tuple[str, Sequence[str], Sequence[Sequence[object]]]
"""The title, column headings and rows of a table."""


class UnsupervisedProcess(Struct):
    """A process of a venue that is stopped or runs without a supervisor, so no exit history is known."""

    name: str
    pid: int | None
    state: ProcessState | Literal["unknown"]
    """`unknown` if the process hangs, or if its node does not answer.

    A silent node may only be cut off from the network, and still run its processes.
    """
    roles: tuple[str, ...]


class DecoderRow(Struct):
    """A decoder replica or an auditor. `name` is its kind; the other fields are those of DecoderStatus."""

    name: str
    tag: str | None
    partition: str
    position: int
    input_end: int
    rewinds: int
    version: str


class ClockRow(Struct):
    """A clock replica. It reads no partition, so it has a tick count and no lag."""

    tag: str | None
    partition: str
    ticks: int


class SessionSummary(Struct):
    """The public fields of a SessionStatus."""

    gateway: str
    name: str
    participant: str
    connected: bool
    next_in: int | None
    next_out: int | None
    in_flight: int
    disabled: bool = False
    unread_ms: int | None = None
    """For a drop copy: the age of the oldest report that its client is not known to have received."""
    rejected_reports: int = 0
    """The number of reports that its client has rejected since the gateways started."""


class LedgerRow(Struct):
    """The public fields of a LedgerStatus."""

    name: str
    indexes: LedgerIndexes
    in_flight: int
    accounts: int
    alerts: dict[str, int]


class RetentionRow(Struct):
    """A sequencer's name, and the policy and progress of its retention."""

    sequencer: str
    history: str
    free_point: int
    segments: int


class UnknownHealth(Struct, kw_only=True):
    """Stands in for Health when no monitor responds."""

    status: str = FAILED
    checks: tuple[Check, ...] = ()
    causes: tuple[Cause, ...] = ()
    reason: str


class PhaseRow(Struct, frozen=True, order=True):
    """An instrument that is closed or in an auction. `phase` is the lowercase name of its TradingPhase."""

    partition: str
    symbol: str
    phase: str


class VenueStatus(Struct):
    """The output of `ordinal status --json`. Units are as in exchange.telemetry.status."""

    processes: Sequence[ChildStatus | UnsupervisedProcess]
    partitions: list[PartitionStatus]
    decoders: list[DecoderRow]
    installed_versions: dict[str, str]
    clocks: list[ClockRow]
    sessions: list[SessionSummary]
    halted: list[HaltedInstrument]
    history: list[RetentionRow]
    rejected_logons: list[RejectedLogon]
    health: Health | UnknownHealth
    ledgers: list[LedgerRow] = []
    kill_switches: list[KillSwitchStatus] = []
    phases: list[PhaseRow] = []
    pending_commands: list[PendingRow] = []
    safe_mode: SafeModeStatus | None = None
    announced_results: list[AnnouncedResult] = []
    venue_id: str | None = None
    """None if the config has none."""
    releases: dict[str, str] = {}
    """The release of each process that responds, such as `1.5`."""
    last_backup: UtcNs | None = None
    failed_starts: list[FailedStart] = []
    """The last start on this host, if it has failed. There can be one for each node."""
    blocked_by_band: list[str] = []
    """The instruments in which the price band blocks trading."""


class NodeSummary(Struct):
    """A node: whether its supervisor responds, and the health that its monitor reports, if one responds."""

    name: str
    host: str
    running: bool
    health: str | None
    processes: tuple[str, ...]


class ClusterStatus(VenueStatus, kw_only=True):
    """The status of a venue on JetStream. `replication` is by partition."""

    nodes: list[NodeSummary]
    replication: dict[str, ReplicationStatus]


async def venue_status(deployment: Deployment) -> VenueStatus:
    """Return the status document, from the log if the venue is stopped. Raises UnreachableError if it has no log."""
    config = deployment.observer
    async with connect_status(config) as client:
        poller = StatusPoller(client, (*deployment.venue.processes, *list_supervisors(config)))
        await poller.poll_once()
    indexer = select_indexer(config, poller.latest)
    if not select_engine(config).is_clustered:
        pending = list_pending_commands(deployment.data_dir)
        try:
            return replace(_combine(deployment, config, poller.latest, indexer), pending_commands=pending)
        except CommandError as error:  # the log is lost or damaged
            raise type(error)([*error.lines, *(f"pending: {row}" for row in pending)]) from error
    status = _combine(deployment, config, poller.latest, indexer)
    monitors = select_statuses(poller.latest, MonitorStatus)
    health = {deployment.venue.processes[name].node: monitor.health.status for name, monitor in monitors.items()}
    nodes = [
        NodeSummary(row.name, deployment.venue.nodes[row.name].host, row.running, health.get(row.name), row.processes)
        for row in list_nodes(config, poller.latest)
    ]
    return ClusterStatus(**asdict(status), nodes=nodes, replication={} if indexer is None else indexer.replication)


def _combine(
    deployment: Deployment, config: ProcessConfig, polled: Mapping[str, PollResult], indexer: IndexerStatus | None
) -> VenueStatus:
    any_running = bool(select_statuses(polled, ProcessStatus))
    sequencers = select_statuses(polled, SequencerStatus)
    hosts, gateways = list_statuses(polled, DecoderHostStatus), list_statuses(polled, GatewayStatus)
    partitions = [partition for status in sequencers.values() for partition in status.partitions]
    partitions += [] if indexer is None else indexer.partitions
    roles = [role for host in hosts for role in host.decoders]
    markets = select_markets(hosts)
    halted = [instrument for market in markets.values() for instrument in market.halted]
    sessions = _list_sessions(config, gateways)
    latest = select_latest_sessions(sessions)
    unread = select_unread(sessions)
    rejected_reports = count_rejected_reports(sessions)
    monitors = list_statuses(polled, MonitorStatus)
    newest_monitor = max(monitors, key=lambda monitor: monitor.plan_log, default=None)
    # The local file has the time even if the venue is stopped. The monitors have it even if this host runs no node of
    # the cluster.
    last_backup = max([load_backup_time(deployment.data_dir), *(monitor.last_backup for monitor in monitors)])
    return VenueStatus(
        last_backup=last_backup or None,
        venue_id=deployment.venue.id or None,
        releases={name: _name_release(it) for name, it in select_statuses(polled, HostStatus).items()},
        processes=_processes(deployment, polled),
        partitions=partitions or _partitions_of_log(_log(config, any_running)),
        decoders=[
            DecoderRow(role.kind, role.tag, role.partition, role.position, role.input_end, role.rewinds, role.version)
            for role in roles
            if role.kind != "clock"
        ],
        installed_versions=_list_installed_versions(deployment),
        clocks=[ClockRow(role.tag, role.partition, role.position) for role in roles if role.kind == "clock"],
        sessions=[
            SessionSummary(
                gateway=row.gateway,
                name=row.name,
                participant=row.participant,
                connected=row.connected,
                next_in=latest[row.name].next_in,
                next_out=latest[row.name].next_out,
                in_flight=row.in_flight,
                disabled=row.disabled,
                unread_ms=unread[row.name].age_ms if row.name in unread else None,
                rejected_reports=rejected_reports[row.name],
            )
            for row in sessions
        ],
        blocked_by_band=list(list_blocked_by_band(hosts)),
        halted=sorted(halted, key=lambda instrument: (instrument.partition, instrument.symbol)),
        phases=_list_phases(markets),
        safe_mode=newest_monitor.safe_mode if newest_monitor else None,
        announced_results=newest_monitor.announced_results if newest_monitor else [],
        kill_switches=sorted(list_active_switches(hosts), key=astuple),
        history=[
            RetentionRow(name, retention.history, retention.free_point, retention.segments)
            for name, status in sequencers.items()
            if (retention := status.retention) is not None
        ],
        rejected_logons=[logon for gateway in gateways for logon in gateway.rejected_logons],
        health=_health(deployment, polled) if any_running else UnknownHealth(reason=_explain_silence(polled)),
        ledgers=[
            LedgerRow(name, ledger.indexes, ledger.in_flight, ledger.accounts, ledger.alerts)
            for name, ledger in select_statuses(polled, LedgerStatus).items()
        ],
    )


def _name_release(host: HostStatus) -> str:
    """Return a process's minor release, which follows from the latest rules that it knows (decision 273)."""
    return Rules(host.known_rules).release if host.known_rules <= LATEST_RULES else f"after {LATEST_RULES.release}"


def _list_sessions(config: ProcessConfig, gateways: Sequence[GatewayStatus]) -> list[SessionStatus]:
    """Return the sessions of every gateway. In a large venue the idle ones come from the log, if it can be read."""
    if any(gateway.unlisted_sessions and gateway.ready for gateway in gateways):
        with suppress(CommandError):  # the rest of the status says what is wrong with the log
            sessions = read_entities(config).sessions
            return [row for gateway in gateways for row in list_all_sessions(gateway, sessions)]
    return [row for gateway in gateways for row in gateway.sessions]


def _explain_silence(polled: Mapping[str, PollResult]) -> str:
    """Return the reason to show if no process has responded. A hung or unreachable venue may still be running."""
    is_stopped = all(result.is_stopped for result in polled.values())
    return "the venue is not running" if is_stopped else "no process responds"


def _list_installed_versions(deployment: Deployment) -> dict[str, str]:
    specs = deployment.venue.decoders
    return {kind: specs[kind].factory(partition).version for kind, partition in deployment.venue.decoder_pairs}


def _log(config: ProcessConfig, any_running: bool) -> History | None:
    if any_running and select_engine(config).is_clustered:
        # The indexers report no partitions, so they are waiting for a quorum. Reading the log would block too.
        return None
    try:
        return read_log(config)
    except UnreachableError:
        if any_running:
            return None
        raise


def _list_phases(markets: Mapping[str, MarketState]) -> list[PhaseRow]:
    """Return the instruments that are closed or in an auction."""
    trading = {partition: market.trading for partition, market in markets.items() if market.trading}
    return sorted(
        PhaseRow(partition, symbol, name.lower())
        for partition, status in trading.items()
        for symbol, name in status.phases.items()
        if TradingPhase[name] is TradingPhase.CLOSED or TradingPhase[name].is_auction
    )


def _processes(deployment: Deployment, polled: Mapping[str, PollResult]) -> Sequence[ChildStatus | UnsupervisedProcess]:
    rows: list[ChildStatus | UnsupervisedProcess] = []
    processes = deployment.venue.processes.values()
    for node in dict.fromkeys(process.node for process in processes):
        supervisor = polled[name_supervisor(node)].status
        if isinstance(supervisor, NodeStatus):
            rows += supervisor.processes
        else:
            rows += [_unsupervised(it, polled[it.name]) for it in processes if it.node == node]
    return rows


def _unsupervised(process: Process, result: PollResult) -> UnsupervisedProcess:
    roles, status = tuple(map(str, process.roles)), result.status
    if status is None:
        is_stopped = result.is_stopped and process.node is None
        return UnsupervisedProcess(process.name, None, ProcessState.STOPPED if is_stopped else "unknown", roles)
    state = ProcessState.RUNNING if status.ready else ProcessState.STARTING
    return UnsupervisedProcess(process.name, status.pid, state, roles)


def _partitions_of_log(log: History | None) -> list[PartitionStatus]:
    if log is None:
        return []
    return [
        PartitionStatus(name, table.epoch, {"sequenced": table.end, "committed:1": table.end})
        for name, table in log.partitions.items()
    ]


def _health(deployment: Deployment, polled: Mapping[str, PollResult]) -> Health | UnknownHealth:
    """Return the best health that any monitor reports, because a cluster trades if any of its nodes does.

    This command cannot evaluate health itself, because a single poll does not show whether positions advance.
    """
    results = [monitor.health for monitor in select_statuses(polled, MonitorStatus).values()]
    if results:
        return min(results, key=lambda health: (OK, DEGRADED, FAILED).index(health.status))
    monitors = [polled[monitor.name] for monitor in deployment.venue.processes_running("monitor")]
    reasons = ["does not answer" if result.record else result.reason for result in monitors]
    reason = f"the monitor {next(filter(None, reversed(reasons)), 'is not running')}"
    is_open = all(supervisor.open for supervisor in select_statuses(polled, NodeStatus).values())
    if not is_open:
        reason = "the venue is starting or stopping"
    busy = [f"{name} {result.reason}" for name, result in polled.items() if result.record]
    waiting = [name for node in select_statuses(polled, NodeStatus).values() for name in node.disk_waits]
    stalls = [describe_disk_stall(name) for name in waiting if polled.get(name, NOT_POLLED).status is None]
    causes = tuple(_list_outages(deployment, polled, waiting)) if is_open else ()
    return UnknownHealth(reason="; ".join([reason, *stalls, *busy]), causes=causes)


def _list_outages(deployment: Deployment, polled: Mapping[str, PollResult], on_disk: Container[str]) -> Iterator[Cause]:
    """Yield the causes that one poll can show without a monitor: the processes and services that are down."""
    for name in deployment.venue.processes:
        status = polled[name].status
        if status is None and name in on_disk:
            yield Cause(name, Code.DISK_STALLED.value, reason=describe_disk_stall(name))
        elif status is None:
            yield Cause(name, Code.PROCESS_DOWN.value, reason=f"{name} {polled[name].reason}")
        elif isinstance(status, HostStatus):
            for service, failure in status.failures.items():
                yield Cause(f"{name} {service}", Code.SERVICE_FAILED.value, reason=failure.reason)


def print_tables(status: VenueStatus, console: Console) -> None:
    """Print the tables of `ordinal status --all`."""
    for title, columns, rows in _list_tables(status):
        if rows:
            table = Table(*columns, box=None, pad_edge=False)
            for row in rows:
                # Wrap in Text so that client-supplied strings are not interpreted as markup.
                table.add_row(*(Text("-" if cell is None else printable(str(cell))) for cell in row))
            console.print(title, style="italic")  # as a table's own title it would wrap at the table's width
            console.print(table)


def _list_cluster_tables(status: ClusterStatus) -> list[_Table]:
    nodes = [
        (row.name, row.host, "running" if row.running else "unreachable", row.health, ", ".join(row.processes))
        for row in status.nodes
    ]
    leaders = [
        (name, row.leader, ", ".join(it if row.followers[it] else f"{it} (behind)" for it in row.followers), row.bytes)
        for name, row in status.replication.items()
    ]
    return [
        ("nodes", ("name", "host", "state", "health", "processes"), nodes),
        ("replication", ("partition", "leader", "followers", "bytes"), leaders),
    ]


def _select_session_rows(sessions: Sequence[SessionSummary]) -> Iterator[SessionSummary]:
    """Yield a session's row for each gateway that it is connected to. A disconnected session gets a single row."""
    by_name: dict[str, list[SessionSummary]] = {}
    for row in sessions:
        by_name.setdefault(row.name, []).append(row)
    for rows in by_name.values():
        yield from [row for row in rows if row.connected] or [max(rows, key=lambda row: row.in_flight)]


def _list_tables(status: VenueStatus) -> list[_Table]:
    processes = [
        (
            row.name,
            row.pid,
            row.state,
            status.releases.get(row.name),
            *((row.deaths, row.last_death) if isinstance(row, ChildStatus) else (None, None)),
            " ".join(dict.fromkeys(role.partition(":")[0] for role in row.roles)),
        )
        for row in status.processes
    ]
    levels = status.partitions[0].levels if status.partitions else ()
    partitions = [(row.name, row.epoch, *map(row.levels.get, levels)) for row in status.partitions]
    decoders = [
        (row.name, row.partition, row.tag, row.position, max(0, row.input_end - row.position), row.version)
        for row in status.decoders
    ]
    sessions = [
        (row.name, row.gateway, "disabled" if row.disabled else row.connected, row.next_in, row.next_out, row.in_flight)
        for row in _select_session_rows(status.sessions)
    ]
    ledgers = [
        (row.name, *astuple(row.indexes), row.in_flight, row.accounts, sum(row.alerts.values()))
        for row in status.ledgers
    ]
    retention = [(row.sequencer, row.history, row.segments) for row in status.history]
    rejected = [
        (time_text(logon.time), times, logon.session, logon.reason)
        for logon, times in group_rejected_logons(status.rejected_logons)
    ]
    pending = [
        (row.command, row.scope, row.name, " ".join(row.partitions) or None, row.age, row.who, row.why)
        for row in status.pending_commands
    ]
    results = [
        (row.symbol, row.price, "held" if row.is_held else time_text(row.settles_at), row.who)
        for row in status.announced_results
    ]
    return [
        ("pending commands", ("command", "scope", "name", "partitions", "age", "by", "why"), pending),
        ("announced results", ("symbol", "price", "payment", "by"), results),
        *(_list_cluster_tables(status) if isinstance(status, ClusterStatus) else ()),
        ("processes", ("name", "pid", "state", "release", "deaths", "last death", "roles"), processes),
        ("partitions", ("name", "epoch", *levels), partitions),
        ("decoders", ("name", "partition", "tag", "position", "lag", "version"), decoders),
        ("installed versions", ("decoder", "version"), list(status.installed_versions.items())),
        ("clocks", ("partition", "tag", "ticks"), [(row.partition, row.tag, row.ticks) for row in status.clocks]),
        ("sessions", ("name", "gateway", "connected", "next in", "next out", "in flight"), sessions),
        ("ledger", ("name", "compute", "commit", "snapshot", "in flight", "accounts", "alerts"), ledgers),
        ("retention", ("sequencer", "history", "segments"), retention),
        ("halted instruments", ("symbol", "partition"), [(row.symbol, row.partition) for row in status.halted]),
        ("phases", ("symbol", "partition", "phase"), [(it.symbol, it.partition, it.phase) for it in status.phases]),
        ("kill switches", ("scope", "name", "partition", "by", "why"), list(map(astuple, status.kill_switches))),
        ("rejected logons", ("last", "times", "session", "reason"), rejected),
    ]
