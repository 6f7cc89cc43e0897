"""Health checks. Connected, caught up and current are evaluated separately (architecture, rule 12). Sans-I/O.

The input is the status of each process; the output is one check per partition, decoder replica and gateway. A reply to
a poll shows only that a process is up, so checks are based on positions: whether a reader has reached a recent position
of its source, and whether it keeps advancing, as it must with every clock tick.

Both replicas take cuts at the same positions, so different digests at one position mean that one replica is wrong.
"""

import math
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from msgspec.structs import replace

from ordinal.exchange.hosting.decoders import DECODERS
from ordinal.exchange.hosting.engine import select_engine
from ordinal.exchange.hosting.local_storage import locate_sequencer
from ordinal.exchange.hosting.polling import (
    NO_INDEXER,
    PollResult,
    check_lost_messages,
    check_stores,
    explain_no_leader,
    list_statuses,
    select_indexer,
    select_statuses,
)
from ordinal.exchange.hosting.process_config import AUDITOR, INDEXER, ProcessConfig, Role, SupervisionLimits
from ordinal.exchange.hosting.releases import explain_downgrades, explain_old_processes
from ordinal.exchange.hosting.status_client import name_supervisor
from ordinal.exchange.ledger.limits import LedgerLimits
from ordinal.exchange.operating_system import read_host_memory_bytes
from ordinal.exchange.records.ledger.names import TRANSACTOR
from ordinal.exchange.records.partitions import CLEARING, COMMAND, PartitionKind, Ticks, select_by_ticks
from ordinal.exchange.records.trading.rules import Rules
from ordinal.exchange.streams.venue_time import TOLERANCE_NS, VenueClock
from ordinal.exchange.telemetry.status import (
    DEGRADED,
    FAILED,
    OK,
    Check,
    CommitterStatus,
    DecoderHostStatus,
    DecoderStatus,
    GatewayStatus,
    Health,
    HostStatus,
    HttpServerStatus,
    IndexerStatus,
    LedgerStatus,
    NodeStatus,
    PartitionStatus,
    ProcessState,
    ProcessStatus,
    SequencerStatus,
    StateDifference,
    find_part,
    select_parts,
)
from ordinal.monitor.capacity import check_capacity, check_memory
from ordinal.runtime.remedies import format_command
from ordinal.runtime.times import SECOND_NS, LogTimeNs, MonotonicSeconds

CLOCK_CHECK = "venue time"
"""The name of the check that exists while venue time disagrees with a system clock."""
_ELECTION_S = 15.0
"""A partition that has had no leader for longer than this is not just holding an election."""


class ReplicaStates:
    """Keeps each replica's latest digests, even while it is down, and the first difference found."""

    def __init__(self) -> None:
        self._reported: dict[tuple[str, str | None], dict[str | None, tuple[str, Mapping[int, str]]]] = {}
        self.differences: dict[tuple[str, str | None], StateDifference] = {}

    def observe(self, role: Role, status: DecoderStatus | None) -> None:
        """Record the digests in a replica's status, if it has any."""
        if status is None or status.checkpoint is None:
            return
        pair = (role.kind, role.partition)
        replicas = self._reported.setdefault(pair, {})
        replicas[role.tag] = (status.version, status.checkpoint.digests)
        if len(replicas) == 2:
            self._compare(pair, *replicas.values())

    def _compare(
        self, pair: tuple[str, str | None], one: tuple[str, Mapping[int, str]], other: tuple[str, Mapping[int, str]]
    ) -> None:
        (version, digests), (other_version, others) = one, other
        # Different versions may encode the same state differently.
        common = sorted(digests.keys() & others.keys()) if version == other_version else []
        differing = [end for end in common if digests[end] != others[end]]
        if not differing:
            self.differences.pop(pair, None)
        elif pair not in self.differences:
            equal_at = max((end for end in common if end < differing[0]), default=None)
            kind, partition = pair
            self.differences[pair] = StateDifference(kind, str(partition), differing[0], equal_at)


_OVERLOADED_MS = 10_000
"""A wait for a turn that is longer than a short rush causes, and well below the default of `stale_after_s`."""


class _PositionTracker:
    """Tracks one position over time: when it last changed, and its value `stale_after_s` ago."""

    def __init__(self, stale_after_s: float) -> None:
        self._stale_after_s = stale_after_s
        self._past: deque[tuple[float, int]] = deque()
        self.end = -1
        self.moved_at: MonotonicSeconds | None = None

    def observe(self, end: int, now: MonotonicSeconds) -> None:
        if end != self.end:
            self.end, self.moved_at = end, now
        self._past.append((now, end))
        while len(self._past) > 1 and self._past[1][0] <= now - self._stale_after_s:
            self._past.popleft()

    def stale(self, now: MonotonicSeconds) -> bool:
        return self.moved_at is None or now - self.moved_at > self._stale_after_s

    @property
    def earlier_end(self) -> int:
        """The position `stale_after_s` ago, or the oldest one observed; 0 if there is only one observation.

        Records seen by the first poll may have only just arrived, so a reader that lacks them is not lagging.
        """
        return self._past[0][1] if len(self._past) > 1 else 0

    def age_s(self, now: MonotonicSeconds) -> float:
        return 0.0 if self.moved_at is None else round(now - self.moved_at, 3)


class HealthEvaluator:
    """Evaluates rounds of poll results. `config` is the monitor's config, which lists the expected components."""

    def __init__(self, config: ProcessConfig) -> None:
        self._stale_after_s = config.limits.select(SupervisionLimits).stale_after_ms / 1000
        self._ledger_limits = config.limits.select(LedgerLimits)
        self._host_memory_bytes = read_host_memory_bytes()
        self.member_streams: Mapping[str, int] = {}
        """The streams that participants and sessions can need, by partition. The monitor sets it."""
        self.rules = Rules.RELEASE_1_0
        """The rules that the venue follows. The monitor sets them."""
        self._trackers: dict[str, _PositionTracker] = {}
        self._states = ReplicaStates()
        self._behind_since: dict[str, dict[str, float]] = {}
        """By partition and NATS server, the time since which a follower has not caught up."""
        self._leaders: dict[str, str] = {}
        """The last known leader of each partition."""
        assert config.monitor is not None
        self._config = config
        self._homes = {home.name: home.sequencer for home in config.partitions}
        self._without_ticks = dict.fromkeys(select_by_ticks(self._homes, Ticks.NONE), math.inf)
        """By partition, the time until which it need not advance."""
        self._optional = {AUDITOR, *(spec.kind for spec in DECODERS if not spec.required)}
        self._has_market = bool(PartitionKind.SYMBOL.select(self._homes))
        if self._has_market:
            self._optional |= {spec.kind for spec in DECODERS if spec.output_patterns(CLEARING)}
        self._monitor = config.monitor
        self._replicas = config.monitor.list_readers()
        self._committers = {name: committer.sequencer for name, committer in config.committers.items()}
        self._settled = f"committed:{config.settle_level}"
        self._ledgers = config.monitor.list_running("ledger")
        self._gateways = config.monitor.list_running("gateway")

    def evaluate(
        self, polled: Mapping[str, PollResult], now: MonotonicSeconds, without_participants: Iterable[str] = ()
    ) -> Health:
        """Evaluate one round. `now` must not decrease between calls.

        A user partition `without_participants` receives no clock ticks, and so does not advance.
        """
        self._without_ticks |= dict.fromkeys(without_participants, now + self._stale_after_s)
        node = _node_reasons(select_statuses(polled, NodeStatus).values())
        if not select_engine(self._config).is_clustered:
            partitions = {name: self._check_partition(name, polled, node, now) for name in self._homes}
        else:
            partitions = {name: self._check_replicated_partition(name, polled, now) for name in self._homes}
        for process, role in self._replicas:
            self._states.observe(role, find_decoder_status(polled[process].status, role))
        replicas = [(role, self._check_replica(process, role, polled, node, now)) for process, role in self._replicas]
        gateways = {name: self._check_gateway(name, polled, node, now) for name in self._gateways}
        can_execute = any(check.alive for role, check in replicas if role.kind == TRANSACTOR)
        ledgers = [self._check_ledger(name, polled, node, can_execute, now) for name in self._ledgers]
        committers = [self._check_committer(name, polled, node, now) for name in self._committers]
        damaged = {name: _log_damage(name, polled) for name in (*self._config.sequencers, *self._committers)}
        lost = check_lost_messages(polled)
        disks = self._check_disks(polled, partitions, dict(zip(self._committers, committers, strict=True)))
        checks = (*check_stores(polled), *disks, *lost, *self._check_nodes(polled, node), *partitions.values())
        checks += (*(check for _, check in replicas), *gateways.values(), *ledgers, *committers)
        clock = _check_clock(polled)
        checks += tuple(filter(None, (*damaged.values(), clock, _check_budgets(polled), *_check_certificates(polled))))
        checks += (*_check_scrubs(polled), *_check_installations(polled, self.rules))
        checks += (*_check_retention(polled), *_check_indexes(polled), *_check_checkpoints(polled))
        checks += tuple(check_capacity(list_statuses(polled, LedgerStatus), self._ledger_limits, self.member_streams))
        checks += tuple(check_memory(self._list_resident_bytes(polled), self._host_memory_bytes))
        states = tuple(self._states.differences.values())
        differing = bool(states) or _has_mismatch(polled)
        statuses = select_statuses(polled, GatewayStatus)
        order_entry = [name for name, status in statuses.items() if "order_entry" in status.purposes]
        servers = [check for name, check in gateways.items() if name in order_entry] if self._has_market else ledgers
        is_reachable = any(check.alive for check in servers)
        trading = self._is_trading(partitions, replicas) and is_reachable
        # Damage in a committer's log only costs redundancy. In a sequencer's log it can lock members out.
        if differing or lost or not trading or clock or any(damaged[name] for name in self._config.sequencers):
            return Health(FAILED, checks, states)
        return Health(DEGRADED if any(check.reason for check in checks) else OK, checks, states)

    def _is_trading(self, partitions: Mapping[str, Check], replicas: list[tuple[Role, Check]]) -> bool:
        """Whether every partition is sequencing and has a live replica of each pair."""
        pairs: dict[tuple[str | None, str], list[Check]] = {}
        for role, check in replicas:
            if role.kind not in self._optional:
                pairs.setdefault((role.partition, role.kind), []).append(check)
        idle = {name for name, check in partitions.items() if not check.alive}
        idle |= {str(partition) for (partition, _), pair in pairs.items() if not any(check.alive for check in pair)}
        if self._has_market:
            idle.discard(CLEARING)  # trading continues, and the ledger catches up from the tape
        return not idle

    def _check_partition(
        self, name: str, polled: Mapping[str, PollResult], node: Mapping[str, str], now: MonotonicSeconds
    ) -> Check:
        sequencer = self._homes[name]
        status = find_part(polled[sequencer].status, SequencerStatus)
        tracker = self._tracker(name)
        if status is None:
            reason = self._disconnect_reason(sequencer, "sequencer", polled, node) or f"{sequencer} is not a sequencer"
            return _disconnected_check(name, tracker, reason, now)
        levels = next((partition.levels for partition in status.partitions if partition.name == name), {})
        tracker.observe(levels.get("sequenced", -1), now)
        settled = self._tracker(f"{name} {self._settled}")
        settled.observe(levels.get(self._settled, 0), now)
        caught_up = settled.end >= tracker.earlier_end
        is_settling = caught_up or not settled.stale(now)
        log = status.log
        failed = log.failed
        is_sequencing = self._is_advancing(name, now)
        current = failed is None and is_sequencing and is_settling
        reasons = [
            f"the log failed: {failed}" if failed else "",
            "" if is_sequencing or failed else _describe_silence(tracker, now),
            "" if is_settling or failed else f"nothing was settled for {settled.age_s(now):.1f} s",
            "" if caught_up else f"{self._settled} {settled.end} of {tracker.end}",
            f"the disk is nearly full: {log.free_bytes} bytes free" if log.free_bytes_low else "",
            *_differences(status, name),
        ]
        return Check(
            name,
            connected=True,
            caught_up=caught_up,
            current=current,
            age_s=tracker.age_s(now),
            reason=_join_reasons(reasons),
        )

    def _list_resident_bytes(self, polled: Mapping[str, PollResult]) -> dict[str, int]:
        """Return the memory of each process on the monitor's own host."""
        node = self._config.nodes.get(self._config.node or "")
        return {
            name: result.status.rss_bytes
            for name, result in polled.items()
            if result.status is not None and (node is None or name in node.processes)
        }

    def _check_disks(
        self, polled: Mapping[str, PollResult], partitions: Mapping[str, Check], committers: Mapping[str, Check]
    ) -> Iterator[Check]:
        """Name the disk of each sequencer or committer that makes no progress, and is blocked on that disk."""
        directories = {name: self._config.committers[name].directory for name, it in committers.items() if not it.alive}
        # A silent partition that has settled all its records lacks input, which is no fault of the disk.
        for sequencer in (self._homes[name] for name, it in partitions.items() if not (it.alive or it.caught_up)):
            directories[sequencer] = str(locate_sequencer(Path(self._config.data_dir), sequencer, self._homes[COMMAND]))
        for supervisor in select_statuses(polled, NodeStatus).values():
            for name in sorted(directories.keys() & supervisor.disk_waits):
                runbook = "docs/venue/storage.md, Recover from a stalled disk"
                reason = f"the disk of {directories[name]} has stalled ({runbook})"
                yield Check.from_fault(f"{name} disk", reason)

    def _is_advancing(self, partition: str, now: MonotonicSeconds) -> bool:
        return now <= self._without_ticks.get(partition, -math.inf) or not self._tracker(partition).stale(now)

    def _check_replicated_partition(self, name: str, polled: Mapping[str, PollResult], now: MonotonicSeconds) -> Check:
        """Check a partition on JetStream, where every sequenced record is settled."""
        tracker, indexer = self._tracker(name), select_indexer(self._config, polled)
        if indexer is None:
            return _disconnected_check(name, tracker, NO_INDEXER, now)
        replication = indexer.replication.get(name)
        if replication is None or replication.leader is None:
            suspect = self._leaders.get(name) if tracker.age_s(now) > _ELECTION_S else None
            return _disconnected_check(name, tracker, explain_no_leader(polled, suspect), now)
        self._leaders[name] = replication.leader
        tracker.observe(next((row.levels["sequenced"] for row in indexer.partitions if row.name == name), -1), now)
        # Under load, a healthy follower is often a few messages behind.
        self._behind_since[name] = behind = {
            server: self._behind_since.get(name, {}).get(server, now)
            for server, has_caught_up in replication.followers.items()
            if not has_caught_up
        }
        lagging = [server for server, since in behind.items() if now - since > self._stale_after_s]
        current = self._is_advancing(name, now)
        reasons = [
            "" if current else _describe_silence(tracker, now),
            *(f"follower {server} has not caught up" for server in lagging),
            *_differences(indexer, name),
        ]
        return Check(
            name,
            connected=True,
            caught_up=not lagging,
            current=current,
            age_s=tracker.age_s(now),
            reason=_join_reasons(reasons),
        )

    def _check_nodes(self, polled: Mapping[str, PollResult], node: Mapping[str, str]) -> Iterator[Check]:
        """Check the supervisor and the indexer of each node of a cluster."""
        for name, entry in self._config.nodes.items():
            supervisor = name_supervisor(name)
            yield _connection_check(supervisor, polled[supervisor].reason)
            yield _connection_check(entry.indexer, self._disconnect_reason(entry.indexer, INDEXER, polled, node))

    def _check_replica(
        self, process: str, role: Role, polled: Mapping[str, PollResult], node: Mapping[str, str], now: MonotonicSeconds
    ) -> Check:
        name = str(role)
        tracker = self._tracker(name)
        down_reason = self._disconnect_reason(process, role.service, polled, node)
        decoder = find_decoder_status(polled[process].status, role)
        if down_reason or decoder is None:
            return _disconnected_check(name, tracker, down_reason or f"{process} does not host this role", now)
        assert role.partition is not None
        tracker.observe(decoder.position, now)
        partition = self._tracker(role.partition)
        if decoder.stopped:
            return Check(
                name, connected=True, caught_up=False, current=False, age_s=tracker.age_s(now), reason=decoder.stopped
            )
        required_end = partition.earlier_end if role.kind != "clock" else 0
        progress = self._check_progress(name, tracker, required_end, partition, now)
        states = self._states.differences.get((role.kind, role.partition))
        reasons = (decoder.difference or "", "" if states is None else str(states), progress.reason)
        return replace(progress, reason=_join_reasons(reasons))

    def _check_committer(
        self, process: str, polled: Mapping[str, PollResult], node: Mapping[str, str], now: MonotonicSeconds
    ) -> Check:
        """Check an extra committer against the log it replicates, using the byte offsets its sequencer reports."""
        name, sequencer = self._monitor.name_check(process, "committer"), self._committers[process]
        tracker, source = self._tracker(name), self._tracker(f"{sequencer} log")
        status = find_part(polled[sequencer].status, SequencerStatus)
        link = None if status is None else status.committers.get(process)
        down_reason = self._disconnect_reason(process, "committer", polled, node)
        if down_reason or link is None:
            return _disconnected_check(name, tracker, down_reason or f"{sequencer} does not report this committer", now)
        if not link.connected:
            return _disconnected_check(name, tracker, f"not connected to {sequencer}: {link.reason}", now)
        source.observe(link.end, now)
        tracker.observe(link.position, now)
        return self._check_progress(name, tracker, source.earlier_end, source, now)

    def _check_gateway(
        self, process: str, polled: Mapping[str, PollResult], node: Mapping[str, str], now: MonotonicSeconds
    ) -> Check:
        name = self._monitor.name_check(process, "gateway")
        down_reason = self._disconnect_reason(process, "gateway", polled, node)
        status = find_part(polled[process].status, GatewayStatus)
        if down_reason or status is None:
            readings = [tracker for key, tracker in self._trackers.items() if key.startswith(f"{name} ")]
            age_s = max((tracker.age_s(now) for tracker in readings), default=0.0)
            return Check(
                name,
                connected=False,
                caught_up=False,
                current=False,
                age_s=age_s,
                reason=down_reason or f"{name} is not a gateway",
            )
        checks = []
        for partition, reading in status.user_partitions.items():
            tracker = self._tracker(f"{name} {partition}")
            tracker.observe(reading.position, now)
            source = self._tracker(partition)
            checks.append(self._check_progress(partition, tracker, source.earlier_end, source, now))
        stalled = "is stalled: orders are rejected"
        checks += [Check.from_fault(partition, stalled) for partition in status.stalled_partitions]
        checks += [
            Check(each, connected=True, caught_up=True, current=True, age_s=0.0, reason="has stale market data")
            for each in status.stale_market_data
        ]
        full = "accepts no connections: raise RLIMIT_NOFILE or limits.connections"
        checks += [
            Check(f"port {port}", connected=True, caught_up=True, current=True, age_s=0.0, reason=full)
            for port in status.full_ports
        ]
        if status.input_wait_ms >= _OVERLOADED_MS:
            busy = f"is overloaded: orders wait {status.input_wait_ms // 1000} s for their turn"
            checks.append(Check("order entry", connected=True, caught_up=True, current=True, age_s=0.0, reason=busy))
        if status.unmeasured_drop_copies:
            unmeasured = 'cannot be measured, so it raises no alert: see the log line "drop copy cannot be measured"'
            checks.append(
                Check("a drop copy", connected=True, caught_up=True, current=True, age_s=0.0, reason=unmeasured)
            )
        return Check(
            name,
            connected=True,
            caught_up=all(check.caught_up for check in checks),
            current=all(check.current for check in checks),
            age_s=max((check.age_s for check in checks), default=0.0),
            reason=_join_reasons(f"{check.name} {check.reason}" for check in checks if check.reason),
        )

    def _check_ledger(
        self,
        process: str,
        polled: Mapping[str, PollResult],
        node: Mapping[str, str],
        can_execute: bool,
        now: MonotonicSeconds,
    ) -> Check:
        """Check that a ledger service follows the clearing partition, and that its operations are executed."""
        name, status = self._monitor.name_check(process, "ledger"), find_part(polled[process].status, LedgerStatus)
        tracker, source = self._tracker(f"{name} {CLEARING}"), self._tracker(CLEARING)
        if status is None or not all(link.connected for link in status.sequencers.values()):
            reason = self._disconnect_reason(process, "ledger", polled, node) or f"{name} is not a ledger service"
            return _disconnected_check(name, tracker, reason, now)
        tracker.observe(status.position, now)
        if not status.ready:
            return Check(
                name, connected=True, caught_up=False, current=False, age_s=tracker.age_s(now), reason=status.reason
            )
        progress = self._check_progress(name, tracker, source.earlier_end, source, now)
        waited_s = status.in_flight_age_ns / SECOND_NS
        stalls = [
            "" if can_execute else "no transactor is working",
            f"an operation has been in flight for {waited_s:.1f} s" if waited_s > self._stale_after_s else "",
        ]
        current = progress.current and not any(stalls)
        return replace(progress, current=current, reason=_join_reasons([progress.reason, *stalls]))

    def _check_progress(
        self, name: str, tracker: _PositionTracker, required_end: int, source: _PositionTracker, now: MonotonicSeconds
    ) -> Check:
        """Check that a reader of `source` has reached `required_end` and advances while the source does."""
        caught_up = tracker.end >= required_end
        # A reader that has caught up with a stalled source is healthy. The source has its own check.
        current = not tracker.stale(now) or (source.stale(now) and caught_up)
        reasons = [
            "" if current else f"position {tracker.end} has not moved for {tracker.age_s(now):.1f} s",
            "" if caught_up else f"position {tracker.end} of {source.end}",
        ]
        return Check(
            name,
            connected=True,
            caught_up=caught_up,
            current=current,
            age_s=tracker.age_s(now),
            reason=_join_reasons(reasons),
        )

    def _disconnect_reason(
        self, process: str, service: str, polled: Mapping[str, PollResult], node: Mapping[str, str]
    ) -> str:
        """Return why a service of a process counts as disconnected, or "" if it is connected."""
        status = polled[process].status
        if status is None:
            return node.get(process) or f"{process} {polled[process].reason}"
        if isinstance(status, HostStatus):
            if service in status.failures:
                failure = status.failures[service]
                state = "has failed" if failure.is_final else "is restarting"
                return f"the {service} service of {process} {state}: {failure.reason}"
            status = status.services.get(service) or ProcessStatus(ready=False)
        for sequencer, link in status.sequencers.items():
            if not link.connected:
                return f"not connected to {sequencer}: {link.reason}"
        return "" if status.ready else f"{process} is starting"

    def _tracker(self, name: str) -> _PositionTracker:
        if name not in self._trackers:
            self._trackers[name] = _PositionTracker(self._stale_after_s)
        return self._trackers[name]


def _disconnected_check(name: str, tracker: _PositionTracker, reason: str, now: MonotonicSeconds) -> Check:
    return Check(name, connected=False, caught_up=False, current=False, age_s=tracker.age_s(now), reason=reason)


def _connection_check(name: str, reason: str) -> Check:
    """Return the check of a component that has no position."""
    return Check(name=name, connected=not reason, caught_up=not reason, current=not reason, age_s=0.0, reason=reason)


def _describe_silence(tracker: _PositionTracker, now: MonotonicSeconds) -> str:
    return f"nothing was sequenced for {tracker.age_s(now):.1f} s: no clock ticks reach it"


def _log_damage(process: str, polled: Mapping[str, PollResult]) -> Check | None:
    """Return a failing check that names the damaged files in a process's log, if there are any."""
    status = polled[process].status
    logs = (find_part(status, SequencerStatus), find_part(status, CommitterStatus))
    damage = [file for log in logs if log is not None for file in log.damage]
    if not damage:
        return None
    remedy = "restore the file or accept the loss (docs/venue/storage.md, Damaged segments)"
    return Check.from_fault(f"{process} log", _join_reasons([*damage, remedy]))


def _check_scrubs(polled: Mapping[str, PollResult]) -> Iterator[Check]:
    """Yield a failing check for each process that no longer looks for damage in its log."""
    for process, result in polled.items():
        logs = (find_part(result.status, SequencerStatus), find_part(result.status, CommitterStatus))
        if failure := _join_reasons(log.scrub_failure for log in logs if log is not None):
            reason = f"the log is no longer checked for damage: {failure}; restart {process}"
            yield Check.from_fault(f"{process} scrub", reason)


def _check_installations(polled: Mapping[str, PollResult], rules: Rules) -> Iterator[Check]:
    """Yield a check that names the processes that are too old, or whose files have been replaced or removed."""
    statuses = select_statuses(polled, ProcessStatus)
    hosts = {name: result.status for name, result in polled.items()}
    if problem := explain_old_processes(hosts) or explain_downgrades(hosts, rules):
        yield Check.from_fault("installation", problem)
    elif changes := {name: status.changed_files for name, status in statuses.items() if status.changed_files}:
        problem = f"the files of {', '.join(changes)} have changed since their start ({next(iter(changes.values()))})"
        remedy = "restart them, or install their release again (docs/venue/upgrade.md, Install the release)"
        yield Check.from_fault("installation", f"{problem}; {remedy}")


def _check_retention(polled: Mapping[str, PollResult]) -> Iterator[Check]:
    """Yield a failing check for each sequencer or indexer that cannot archive or remove old history."""
    for process, status in select_statuses(polled, SequencerStatus).items():
        if status.retention is not None and status.retention.failure:
            reason = f"retention has stopped at {status.retention.failure}"
            yield Check.from_fault(f"{process} retention", reason)
    for process, indexer in select_statuses(polled, IndexerStatus).items():
        if indexer.retention_failure:
            reason = f"retention keeps failing: {indexer.retention_failure}"
            yield Check.from_fault(f"{process} retention", reason)


def _check_indexes(polled: Mapping[str, PollResult]) -> Iterator[Check]:
    """Yield a failing check for each process that keeps failing to store a log's catalog, index or excerpts."""
    for process, result in polled.items():
        status = find_part(result.status, SequencerStatus) or find_part(result.status, IndexerStatus)
        if status is not None and status.index_failure:
            reason = f"the log's index cannot be updated, so starts get slower: {status.index_failure}"
            yield Check.from_fault(f"{process} index", reason)


def _check_checkpoints(polled: Mapping[str, PollResult]) -> Iterator[Check]:
    """Yield a failing check for each process with a replica whose checkpoints keep failing."""
    for process, host in select_statuses(polled, DecoderHostStatus).items():
        reason = _join_reasons(
            f"the checkpoints of {replica.kind} {replica.partition} keep failing: {replica.checkpoint.failure}"
            for replica in host.decoders
            if replica.checkpoint is not None and replica.checkpoint.failure
        )
        if reason:
            yield Check.from_fault(f"{process} checkpoints", reason)


def _check_budgets(polled: Mapping[str, PollResult]) -> Check | None:
    """Return a check that names the participants whose budgets are suspended, if there are any."""
    replicas = (decoder for host in list_statuses(polled, DecoderHostStatus) for decoder in host.decoders)
    suspended = sorted({name for replica in replicas if replica.trading for name in replica.trading.suspended})
    if not suspended:
        return None
    names = ", ".join(suspended)
    problem = f"the orders of {names} are rejected, because a record about their credit was quarantined"
    remedy = format_command("admin", f"reset-budgets {suspended[0]}")
    return Check.from_fault("budgets", f"{problem}: {remedy}")


def _check_certificates(polled: Mapping[str, PollResult]) -> Iterator[Check]:
    """Yield a check for each process whose certificate needs renewal. The file may already have a newer one."""
    for process, result in polled.items():
        problems = [part.certificate_problem for part in select_parts(result.status, GatewayStatus)]
        problems += (part.certificate_problem for part in select_parts(result.status, HttpServerStatus))
        if reason := _join_reasons(dict.fromkeys(problems)):
            yield Check.from_fault(f"{process} certificate", reason)


def _check_clock(polled: Mapping[str, PollResult]) -> Check | None:
    """Return a failing check if venue time disagrees with a system clock in any partition."""
    sequencers = select_statuses(polled, SequencerStatus).values()
    reasons = [read_clock(partition).explain() for status in sequencers for partition in status.partitions]
    for name, status in select_statuses(polled, IndexerStatus).items():
        reasons += (_explain_cluster_clock(name, status, partition) for partition in status.partitions)
    reason = next(filter(None, reasons), None)
    return None if reason is None else Check.from_fault(CLOCK_CHECK, reason)


def _explain_cluster_clock(indexer: str, status: IndexerStatus, partition: PartitionStatus) -> str:
    """Return how a partition's time disagrees with the clock of its leader or of an indexer's host, or ""."""
    leader = status.replication[partition.name].leader
    source = f"{partition.name}, whose leader is NATS server {leader}" if leader else partition.name
    if reason := read_clock(partition).explain():
        # Stall detection compares the times of two partitions (decision 94).
        return f"{source}: gateways may reject new orders as in a stall, because {reason}"
    if (behind_ns := partition.system_time - status.now) > TOLERANCE_NS:
        problem = f"the system clock of the host of {indexer} is {behind_ns // SECOND_NS} s behind the latest timestamp"
        return f"{problem} of {source}; synchronize the clocks of the hosts"
    return ""


def read_clock(partition: PartitionStatus) -> VenueClock:
    """Return the state of a running partition's clock."""
    return VenueClock(LogTimeNs(partition.venue_time), LogTimeNs(partition.system_time))


def _join_reasons(reasons: Iterable[str]) -> str:
    return "; ".join(filter(None, reasons))


def find_decoder_status(status: ProcessStatus | None, role: Role) -> DecoderStatus | None:
    """Return the entry for one role in a process's status, or None if there is none."""
    for part in select_parts(status, DecoderHostStatus):
        for decoder in part.decoders:
            if decoder.partition == role.partition and decoder.kind == role.kind and decoder.tag == role.tag:
                return decoder
    return None


def _node_reasons(supervisors: Iterable[NodeStatus]) -> dict[str, str]:
    """Return the supervisor's reason for each process that is down. Empty without a supervisor."""
    return {
        process.name: f"{process.name} is {process.state}: {process.last_death}"
        for supervisor in supervisors
        for process in supervisor.processes
        if process.state in (ProcessState.RESTARTING, ProcessState.FAILED)
    }


def _differences(status: SequencerStatus | IndexerStatus, partition: str) -> list[str]:
    """Describe where replicas wrote different bytes at one position. The engine cannot tell which is wrong."""
    return [
        f"replicas differ at {entry.stream} {entry.stream_position}"
        for entry in status.replica_differences
        if entry.partition == partition
    ]


def _has_mismatch(polled: Mapping[str, PollResult]) -> bool:
    """Whether the engine reports a replica mismatch or an auditor reports an audit mismatch."""
    if any(role.difference for status in list_statuses(polled, DecoderHostStatus) for role in status.decoders):
        return True
    logs: list[SequencerStatus | IndexerStatus] = [
        *list_statuses(polled, SequencerStatus),
        *list_statuses(polled, IndexerStatus),
    ]
    return any(status.replica_differences for status in logs)
