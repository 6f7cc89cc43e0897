"""The venue as a graph of stages with rates, lag and health, for the console. Sans-I/O.

It lists recent exits and restarts too, because health alone does not show a restart between two polls.
The document is public, so it names no participant, session or order.
"""

from collections import deque
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Literal, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from exchange.hosting.decoders import decoder_specs
from exchange.hosting.polling import (
    NOT_POLLED,
    NodeRow,
    PollResult,
    list_indexers,
    list_nodes,
    list_statuses,
    select_indexer,
    select_statuses,
)
from exchange.hosting.process_config import CLOCK, ProcessConfig, Role
from exchange.hosting.status_client import NODE, name_supervisor
from exchange.records.partitions import PartitionKind
from exchange.runtime.times import SECOND_NS, UtcNs
from exchange.telemetry.status import (
    FAILED,
    OK,
    DecoderHostStatus,
    GatewayStatus,
    Health,
    IndexerStatus,
    LedgerStatus,
    NodeStatus,
    ProcessState,
    ProcessStatus,
    SequencerStatus,
    find_part,
)
from ordinal.monitor import safe_mode
from ordinal.monitor.health import find_decoder_status, read_clock
from ordinal.monitor.market_state import list_active_switches

KEPT_EVENTS = 50
Severity = Literal["info", "warning", "error"]
StopReason = Literal["stalled", "clock_not_accepted", "kill_switch", "safe_mode"]

_RATE_SAMPLES = 5
"""The number of polls over which a rate is averaged."""
_NO_ROLE = Role("")
_STAGES = {PartitionKind.SYMBOL: "symbol", PartitionKind.USER: "user", PartitionKind.CLEARING: "clearing"}
"""The id of the stage that holds the partitions of each kind."""


class Event(Struct, frozen=True):
    """A change that the monitor observed at `time`. `process` is null for a change of the venue's health."""

    time: datetime
    severity: Severity
    process: str | None
    message: str


class ProcessRow(Struct, frozen=True):
    """A process. Without a supervisor, `restarts` counts only those that this monitor has seen."""

    name: str
    running: bool
    restarts: int
    last_exit: str | None


class EventLog:
    """Derives events, such as exits and restarts, by comparing successive polls. `events` are newest first."""

    def __init__(self) -> None:
        self.events: deque[Event] = deque(maxlen=KEPT_EVENTS)
        self.processes: dict[str, ProcessRow] = {}
        self._started: dict[str, UtcNs] = {}
        self._down: set[str] = set()
        self._children: dict[str, list[str]] = {}
        """The processes that each supervisor last listed."""
        self._health = ""

    def observe(self, config: ProcessConfig, polled: Mapping[str, PollResult], health: Health, now: datetime) -> None:
        """Record the events of one round. `config` is the monitor's."""
        assert config.monitor is not None
        roles = config.monitor.roles
        placement = {name_supervisor(name): node.processes for name, node in config.nodes.items()}
        for row in self._list_processes(polled, placement or {NODE: list(roles)}):
            name, before = row.name, self.processes.get(row.name, row)
            self.processes[name] = row
            has_exited = row.restarts > before.restarts
            if name not in self._down and (has_exited or (before.running and not row.running)):
                self._down.add(name)
                what = "exited" if has_exited else "does not respond"
                cause = f" with {row.last_exit}" if has_exited and row.last_exit else ""
                self._add(now, "warning", name, f"{name} {what}{cause}{_name_survivors(name, health, roles)}")
            if name in self._down and row.running:
                self._down.remove(name)
                self._add(now, "info", name, f"{name} is running again")
        if health.status != self._health and (self._health or health.status != FAILED):  # a venue starts as failed
            severity: Severity
            if health.status == OK:
                severity = "info"
            elif health.status == FAILED:
                severity = "error"
            else:
                severity = "warning"
            self._add(now, severity, None, f"health is {health.status}")
            self._health = health.status

    def _list_processes(
        self, polled: Mapping[str, PollResult], placement: Mapping[str, Sequence[str]]
    ) -> Iterator[ProcessRow]:
        """Yield a row for each process. `placement` has the configured processes of each supervisor."""
        for supervisor, configured in placement.items():
            status = polled[supervisor].status
            if isinstance(status, NodeStatus):
                self._children[supervisor] = [child.name for child in status.processes]
                for child in status.processes:
                    yield ProcessRow(child.name, child.state is ProcessState.RUNNING, child.deaths, child.last_death)
            else:
                for name in self._children.get(supervisor, configured):
                    yield self._describe_unsupervised(name, polled.get(name, NOT_POLLED))

    def _describe_unsupervised(self, name: str, result: PollResult) -> ProcessRow:
        """Return the row of a process whose supervisor does not answer. A new start time counts as a restart."""
        restarts = self.processes[name].restarts if name in self.processes else 0
        if result.status is not None:
            if self._started.get(name, result.status.started) != result.status.started:
                restarts += 1
            self._started[name] = result.status.started
        return ProcessRow(name, result.status is not None, restarts, None)

    def _add(self, now: datetime, severity: Severity, process: str | None, message: str) -> None:
        self.events.appendleft(Event(now, severity, process, message))


def _name_survivors(process: str, health: Health, roles: Mapping[str, tuple[str, ...]]) -> str:
    """Return a message suffix that names the processes whose replicas continue the work of `process`, or ""."""
    alive = {check.name for check in health.checks if check.alive}
    pairs = {(role.kind, role.partition) for role in map(Role.parse, roles.get(process, ())) if role.tag}
    survivors = [
        other
        for other, texts in roles.items()
        if other != process
        and any(str(role) in alive and (role.kind, role.partition) in pairs for role in map(Role.parse, texts))
    ]
    return f"; processing continues in {', '.join(survivors)}" if survivors else ""


class Component(Struct, frozen=True):
    """A partition, replica or process. `name` is that of its health check, and `reason` is empty if it is healthy.

    `rate` is per second, and counts records, FIX messages (gateways), transactions (ledger services) or log bytes
    (sequencers, committers and indexers). `lag` counts what is not yet durable, applied, answered or synced. Either is
    null if it is unknown or does not apply.
    """

    name: str
    process: str
    partition: str | None
    tag: str | None
    state: Literal["ok", "degraded", "down"]
    reason: str
    rate: float | None
    lag: int | None


class Stage(Struct, frozen=True):
    """The components of one kind. `inputs` and `outputs` are the ids of the stages that they read and write."""

    id: str
    inputs: list[str]
    outputs: list[str]
    components: list[Component]


class Pipeline(Struct, frozen=True, omit_defaults=True):
    """The state of the venue at the latest poll. `problems` has the reason of every failing health check, by name.

    `stopped` has the symbol partitions that reject new orders, whatever an instrument's phase, with the reason.
    Only a cluster has `nodes` and `leaders`: by partition, the NATS server that leads it, or null if none is reachable.
    """

    venue: str
    time: datetime
    health: str
    problems: dict[str, str]
    stages: list[Stage]
    processes: list[ProcessRow]
    events: list[Event]
    nodes: list[NodeRow] = []
    leaders: dict[str, str | None] = {}
    stopped: dict[str, StopReason] = {}


class _Reader(NamedTuple):
    """A replica, clock or auditor. `name` is that of its health check. `stage` has no components yet."""

    name: str
    process: str
    role: Role
    stage: Stage


def _place_readers(config: ProcessConfig) -> Iterator[_Reader]:
    """Yield each reader with its stage. The stage's id is `KIND:INPUT`, such as `matcher:symbol`."""
    assert config.monitor is not None
    specs = decoder_specs(config.projections)
    for process, role in config.monitor.list_readers():
        source, spec = _find_stage(str(role.partition)), specs.get(role.kind)
        targets = [
            _find_stage(home.name)
            for home in config.partitions
            if spec is not None and spec.output_patterns(home.name, role.partition or "")
        ]
        inputs, outputs = ([], [source]) if role.kind == CLOCK else ([source], list(dict.fromkeys(targets)))
        yield _Reader(str(role), process, role, Stage(f"{role.kind}:{source}", inputs, outputs, []))


class PipelineObserver:
    """Derives the Pipeline from successive polls. `config` is the monitor's."""

    def __init__(self, config: ProcessConfig) -> None:
        self._config = config
        self._readers = list(_place_readers(config))
        self._events = EventLog()
        self._samples: dict[Hashable, deque[tuple[UtcNs, int]]] = {}

    def observe(self, polled: Mapping[str, PollResult], health: Health, now: datetime) -> Pipeline:
        """Return the document for one round of polls."""
        config = self._config
        self._events.observe(config, polled, health, now)
        builder = _StageBuilder(config, self._readers, polled, health, self._samples)
        stages, self._samples = builder.build(), builder.samples
        problems = {check.name: check.reason for check in health.checks if check.reason}
        processes, events = list(self._events.processes.values()), list(self._events.events)
        indexer, nodes = select_indexer(config, polled), list_nodes(config, polled)
        leaders = {} if indexer is None else {name: row.leader for name, row in indexer.replication.items()}
        return Pipeline(
            venue=config.venue,
            time=now,
            health=health.status,
            problems=problems,
            stages=stages,
            processes=processes,
            events=events,
            nodes=nodes,
            leaders=leaders,
            stopped=_find_stopped(config, polled, is_in_safe_mode=safe_mode.CHECK in problems),
        )


def _find_stopped(
    config: ProcessConfig, polled: Mapping[str, PollResult], *, is_in_safe_mode: bool
) -> dict[str, StopReason]:
    """Return the symbol partitions that reject every new order, each with the reason.

    If several reasons apply, choose the one that an order's reject would state.
    """
    # A gateway notices a stall only through the user partitions that it reads. In a large cluster, it may read none.
    gateways = [
        it for it in list_statuses(polled, GatewayStatus) if "order_entry" in it.purposes and it.user_partitions
    ]
    clocks = [it for status in list_statuses(polled, SequencerStatus) for it in status.partitions]
    clocks += (it for status in list_statuses(polled, IndexerStatus) for it in status.partitions)
    switches = list_active_switches(list_statuses(polled, DecoderHostStatus))
    stopped: dict[str, StopReason] = {}
    for partition in PartitionKind.SYMBOL.select(home.name for home in config.partitions):
        if gateways and all(partition in it.stalled_partitions for it in gateways):
            stopped[partition] = "stalled"
        elif any(it.name == partition and read_clock(it).is_behind for it in clocks):
            stopped[partition] = "clock_not_accepted"
        elif any(it.partition == partition and it.scope == "venue" for it in switches):
            stopped[partition] = "kill_switch"
        elif is_in_safe_mode:
            stopped[partition] = "safe_mode"
    return stopped


class _StageBuilder:
    """Builds the stages for one round of polls.

    Rates are computed from recent (wall time, count) samples of each component. The argument `samples` has those of the
    previous round. The attribute `samples` gets only the series that this round uses, so the series of a session that
    has disconnected is dropped.
    """

    def __init__(
        self,
        config: ProcessConfig,
        readers: Sequence[_Reader],
        polled: Mapping[str, PollResult],
        health: Health,
        samples: dict[Hashable, deque[tuple[UtcNs, int]]],
    ) -> None:
        assert config.monitor is not None
        self._config = config
        self._monitor = config.monitor
        self._readers = readers
        self._polled = polled
        self._checks = {check.name: check for check in health.checks}
        self._earlier_samples = samples
        self.samples: dict[Hashable, deque[tuple[UtcNs, int]]] = {}
        self._sequencers = select_statuses(polled, SequencerStatus)
        self._indexer = select_indexer(config, polled)

    def build(self) -> list[Stage]:
        gateways, ledgers = self._monitor.list_running("gateway"), self._monitor.list_running("ledger")
        stages = [
            Stage("gateway", [], ["symbol"], [self._describe_gateway(name, inbound=True) for name in gateways]),
            *(Stage(name, [], [], list(self._describe_partitions(kind))) for kind, name in _STAGES.items()),
            *self._build_decoder_stages(),
            Stage("reports", ["user"], [], [self._describe_gateway(name, inbound=False) for name in gateways]),
            Stage("ledger", ["clearing"], ["clearing"], list(map(self._describe_ledger, ledgers))),
            Stage("log", [], [], list(self._describe_logs())),
        ]
        ids = {stage.id for stage in stages if stage.components}
        return [
            replace(
                stage,
                inputs=[it for it in stage.inputs if it in ids],
                outputs=[it for it in stage.outputs if it in ids],
            )
            for stage in stages
            if stage.components
        ]

    def _build_decoder_stages(self) -> Iterable[Stage]:
        stages: dict[str, Stage] = {}
        for name, process, role, stage in self._readers:
            if stage.id not in stages:
                stages[stage.id] = replace(stage, components=[])
            status = self._polled[process].status
            decoder = find_decoder_status(status, role)
            lag = None if decoder is None or role.kind == CLOCK else max(0, decoder.input_end - decoder.position)
            rate = self._measure_rate(name, status, decoder.position if decoder else None)
            stages[stage.id].components.append(self._describe(name, process, rate, lag, role))
        return stages.values()

    def _describe_partitions(self, kind: PartitionKind) -> Iterator[Component]:
        for home in self._config.partitions:
            if PartitionKind.of(home.name) is kind:
                status = self._indexer or self._sequencers.get(home.sequencer)
                levels = next((row.levels for row in status.partitions if row.name == home.name), {}) if status else {}
                end = levels.get("sequenced")
                lag = None if end is None else end - levels.get(f"committed:{self._config.settle_level}", 0)
                yield self._describe(home.name, home.sequencer, self._measure_rate(home.name, status, end), lag)

    def _describe_gateway(self, process: str, inbound: bool) -> Component:
        """Describe a gateway. Its message rate is summed per session, as each one's MsgSeqNum may be reset."""
        name = self._monitor.name_check(process, "gateway")
        status = find_part(self._polled[process].status, GatewayStatus)
        if status is None:
            return self._describe(name, process, None, None)
        rate = 0.0
        for row in status.sessions:
            key = name, row.name, inbound
            if row.connected:
                rate += self._measure_rate(key, status, row.next_in if inbound else row.next_out) or 0
        in_flight = sum(row.in_flight for row in status.sessions) if inbound else None
        return self._describe(name, process, round(rate, 1), in_flight)

    def _describe_ledger(self, process: str) -> Component:
        name = self._monitor.name_check(process, "ledger")
        status = find_part(self._polled[process].status, LedgerStatus)
        if status is None:
            return self._describe(name, process, None, None)
        return self._describe(name, process, self._measure_rate(name, status, status.indexes.commit), status.in_flight)

    def _describe_logs(self) -> Iterator[Component]:
        for name in self._config.sequencers:
            status = self._sequencers.get(name)
            check = self._checks.get(f"{name} log")
            reason = check.reason if check else ""
            if status is None:
                reason = f"{name} {self._polled[name].reason or 'is starting'}"
            rate = self._measure_rate(name, status, status.log.bytes if status else None)
            yield Component(
                name=name,
                process=name,
                partition=None,
                tag=None,
                state="down" if reason else "ok",
                reason=reason,
                rate=rate,
                lag=None,
            )
        for process, committer in self._config.committers.items():
            name, status = self._monitor.name_check(process, "committer"), self._sequencers.get(committer.sequencer)
            link = status.committers.get(process) if status else None
            rate = self._measure_rate(name, status, link.position if link else None)
            yield self._describe(name, process, rate, max(0, link.end - link.position) if link else None)
        for name in list_indexers(self._config):
            indexer = find_part(self._polled[name].status, IndexerStatus)
            logs = () if indexer is None else indexer.replication.values()
            size = sum(row.bytes for row in logs) if logs else None
            yield self._describe(name, name, self._measure_rate(name, indexer, size), None)

    def _describe(
        self, name: str, process: str, rate: float | None, lag: int | None, role: Role = _NO_ROLE
    ) -> Component:
        check = self._checks[name]
        state: Literal["ok", "degraded", "down"]
        if not check.alive:
            state = "down"
        elif check.reason:
            state = "degraded"
        else:
            state = "ok"
        return Component(name, process, role.partition, role.tag, state, check.reason, rate, lag)

    def _measure_rate(self, key: Hashable, status: ProcessStatus | None, count: int | None) -> float | None:
        """Return the growth of `count` per second. A count that decreases, as after a restart, begins a new series."""
        samples = self.samples[key] = self._earlier_samples.get(key) or deque(maxlen=_RATE_SAMPLES)
        if count is None or (samples and count < samples[-1][1]):
            samples.clear()
        if status is None or count is None:
            return None
        if not samples or status.now != samples[-1][0]:
            samples.append((status.now, count))
        first_time, first_count = samples[0]
        return (
            round((count - first_count) * SECOND_NS / (status.now - first_time), 1) if status.now > first_time else None
        )


def _find_stage(partition: str) -> str:
    kind = PartitionKind.of(partition)
    return _STAGES.get(kind, "log") if kind else "log"
