"""Health checks. Connected, caught up and current are evaluated separately (architecture, rule 12). Sans-I/O.

The input is the status of each process. The output is one check per partition, decoder replica and gateway.

A reply to a poll shows only that a process is up, not that it works. So the checks are based on positions. A reader is
*caught up* if it has reached a recent position of its source. It is *current* if its position keeps advancing, as it
must with every clock tick.

The states of a decoder's two replicas are compared too. Both take checkpoints at the same positions, so different
digests at one position mean that one replica is wrong.
"""

import math
import shlex
from collections import deque
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from exchange.hosting.decoders import DECODERS
from exchange.hosting.engine import select_engine
from exchange.hosting.local_storage import locate_sequencer
from exchange.hosting.polling import (
    NO_INDEXER,
    NOT_POLLED,
    PollResult,
    check_lost_messages,
    check_stores,
    explain_no_leader,
    list_statuses,
    list_stores,
    select_indexer,
    select_statuses,
)
from exchange.hosting.process_config import AUDITOR, INDEXER, ProcessConfig, Role, SupervisionLimits
from exchange.hosting.releases import explain_downgrades, explain_old_processes
from exchange.hosting.status_client import NODE, name_supervisor
from exchange.ledger.limits import LedgerLimits
from exchange.records.ledger.names import TRANSACTOR
from exchange.records.partitions import CLEARING, COMMAND, PartitionKind, Ticks, select_by_ticks
from exchange.records.trading import market_data
from exchange.records.trading.rules import FIRST_RULES, Rules
from exchange.runtime.operating_system import read_host_memory_bytes
from exchange.runtime.remedies import format_command
from exchange.runtime.times import SECOND_NS, LogTimeNs, MonotonicSeconds
from exchange.streams.limits import StreamLimits
from exchange.streams.venue_time import TOLERANCE_NS, VenueClock
from exchange.telemetry.problems import Code, Condition, Finding, Problem
from exchange.telemetry.status import (
    CommitterStatus,
    DecoderHostStatus,
    DecoderStatus,
    GatewayStatus,
    HostStatus,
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
from ordinal.monitor.assessment import Assessment, ProblemKey, Stage, select_keys
from ordinal.monitor.capacity import check_capacity, check_memory
from ordinal.monitor.market_state import list_blocked_by_band

CLOCK_CHECK = "venue time"
"""The name of the check that exists while venue time disagrees with a system clock."""
_ELECTION_S = 15.0
"""The longest that a leader election should take. After that, the partition's last leader is named as a suspect."""
_LOST_SERVER = (Code.NODE_DOWN, Code.STORE_FAULT)
_MISMATCHES = (Code.REPLICAS_DIFFER, Code.AUDIT_MISMATCH)
_Pairs = Mapping[tuple[str, str | None], Sequence[Finding]]
"""The checks of the replicas of each decoder or clock, by kind and partition."""


class ReplicaStates:
    """Compares the state digests of the two replicas of each decoder, and keeps the first difference.

    A replica's latest digests are kept even while it is down.
    """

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
"""How long an order must have waited in a gateway's input for the gateway to count as overloaded.

It is longer than the wait in a short burst, and well below the default of `stale_after_s`.
"""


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
        self._log_free_bytes = config.limits.select(StreamLimits).log_free_bytes
        self._host_memory_bytes = read_host_memory_bytes()
        self.member_streams: Mapping[str, int] = {}
        """By partition, the number of streams that the participants and sessions can need. The monitor sets it."""
        self.rules = FIRST_RULES
        """The rules that the venue follows. The monitor sets them."""
        self._trackers: dict[str, _PositionTracker] = {}
        self._states = ReplicaStates()
        self._behind_since: dict[str, dict[str, float]] = {}
        """By partition and follower (a NATS server), the time at which the follower fell behind."""
        self._leaders: dict[str, str] = {}
        """The last known leader of each partition."""
        self._servers: set[str] = set()
        """The NATS servers that are known to store a partition. A node need not have one."""
        assert config.monitor is not None
        self._config = config
        self._homes = {home.name: home.sequencer for home in config.partitions}
        self._without_ticks = dict.fromkeys(select_by_ticks(self._homes, Ticks.NONE), math.inf)
        """By partition that gets no clock ticks: the time until which a lack of progress is not a problem."""
        self._optional = {AUDITOR, *(spec.kind for spec in DECODERS if not spec.required)}
        self._has_market = bool(PartitionKind.SYMBOL.select(self._homes))
        self._clearing_kinds = {spec.kind for spec in DECODERS if spec.output_patterns(CLEARING)}
        if self._has_market:
            self._optional |= self._clearing_kinds
        self._monitor = config.monitor
        self._replicas = config.monitor.list_readers()
        self._committers = {name: committer.sequencer for name, committer in config.committers.items()}
        self._durable_level = f"committed:{config.settle_level}"
        self._ledgers = config.monitor.list_running("ledger")
        self._gateways = config.monitor.list_running("gateway")
        self._supervisors = {
            process: name_supervisor(name) for name, node in config.nodes.items() for process in node.processes
        }

    def assess(
        self, polled: Mapping[str, PollResult], now: MonotonicSeconds, without_participants: Iterable[str] = ()
    ) -> Assessment:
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
        ledgers = {name: self._check_ledger(name, polled, node, can_execute, now) for name in self._ledgers}
        committers = {name: self._check_committer(name, polled, node, now) for name in self._committers}
        damaged = {name: _log_damage(name, polled) for name in (*self._config.sequencers, *self._committers)}
        lost = check_lost_messages(polled)
        disks = self._check_disks(polled, partitions, committers, now)
        checks = (*check_stores(polled), *disks, *lost, *self._check_nodes(polled, node), *partitions.values())
        checks += (*(check for _, check in replicas), *gateways.values(), *ledgers.values(), *committers.values())
        clock, certificates = _check_clock(polled), _check_certificates(polled, self._supervisors)
        checks += tuple(filter(None, (*damaged.values(), clock, _check_budgets(polled), *certificates.values())))
        checks += (*_check_scrubs(polled), *_check_installations(polled, self.rules), *_check_bands(polled))
        checks += (*_check_retention(polled), *_check_indexes(polled), *_check_checkpoints(polled))
        checks += tuple(check_capacity(list_statuses(polled, LedgerStatus), self._ledger_limits, self.member_streams))
        checks += tuple(check_memory(self._list_resident_bytes(polled), self._host_memory_bytes))
        statuses = select_statuses(polled, GatewayStatus)
        # If a gateway does not answer, its ports are unknown, so assume that it serves order entry.
        order_entry = {
            name: it for name, it in gateways.items() if name not in statuses or _takes_orders(statuses[name])
        }
        servers = order_entry if self._has_market else ledgers
        is_reachable, unreachable = _check_access(servers, certificates)
        needed = self._select_needed(partitions)
        pairs = _group_pairs(replicas)
        needed_pairs = [
            it for (kind, partition), it in pairs.items() if kind not in self._optional and partition in needed
        ]
        holdups = {
            Stage.STORAGE: self._find_storage_holdup(polled, partitions, checks, now),
            Stage.COMMITTERS: self._find_committer_holdup(committers),
            Stage.LOG: _select_log_problems(partitions.values()),
            Stage.DECODERS: _find_pair_holdup(needed_pairs, Condition.ALL),
            Stage.VENUE_TIME: select_keys(filter(None, [clock])),
            Stage.CLOCK_TICKS: select_keys(needed.values(), Condition.ALIVE),
            Stage.GATEWAYS: unreachable,
            Stage.MARKET_DATA: _find_pair_holdup(_select_pairs(pairs, [market_data.DECODER]), Condition.ALL),
            Stage.CLEARING: _find_pair_holdup(_select_pairs(pairs, self._clearing_kinds), Condition.ALL),
        }
        # Only the first stopped stage is ranked as stopping trading. The later stages stop as a result. Including them
        # would make an unrelated problem there, such as a lost standby, look like part of the outage.
        stopping = (
            _select_log_problems(needed.values())
            or _find_pair_holdup(needed_pairs, Condition.ALIVE)
            or holdups[Stage.CLOCK_TICKS]
            or unreachable
        )
        # Damage in a committer's log only costs redundancy. In a sequencer's log it can lock members out.
        fatal = select_keys(filter(None, (*lost, *(damaged[name] for name in self._config.sequencers), clock)))
        fatal |= {(subject, code) for subject, code in select_keys(checks) if code in _MISMATCHES}
        states = tuple(self._states.differences.values())
        is_failed = bool(stopping or fatal or states) or not is_reachable or _has_mismatch(polled)
        return Assessment(checks, is_failed, holdups, stopping, fatal, states)

    def _select_needed(self, partitions: Mapping[str, Finding]) -> dict[str, Finding]:
        """Return the partitions that an order needs. Clearing is not one: the ledger can catch up from the tape."""
        return {name: check for name, check in partitions.items() if name != CLEARING or not self._has_market}

    def _find_storage_holdup(
        self,
        polled: Mapping[str, PollResult],
        partitions: Mapping[str, Finding],
        checks: Iterable[Finding],
        now: MonotonicSeconds,
    ) -> set[ProblemKey]:
        """Return the problems of the sequencers that cannot store records, or of the nodes whose loss ends a quorum."""
        if not select_engine(self._config).is_clustered:
            return _select_log_problems(
                check
                for name, check in partitions.items()
                if not check.has(Code.NOT_SETTLING) or self._is_own_disk_behind(name, now)
            )
        if not any(check.has(Code.NO_LEADER) for check in partitions.values()):
            return set()
        if select_indexer(self._config, polled) is None:
            indexers = {node.indexer for node in self._config.nodes.values()}
            return select_keys(check for check in checks if check.name in indexers)
        full = {name_supervisor(store.server) for store in list_stores(polled) if not store.free_bytes}
        servers = {name_supervisor(name) for name in self._servers or self._config.nodes}
        lost = {
            (subject, code)
            for subject, code in select_keys(checks)
            if subject in servers and (code in _LOST_SERVER or (code is Code.DISK_LOW and subject in full))
        }
        lost_nodes = {subject for subject, _ in lost}
        return lost if 2 * len(lost_nodes) >= len(servers) else set()

    def _find_committer_holdup(self, committers: Mapping[str, Finding]) -> set[ProblemKey]:
        """Return the committers' problems, for each sequencer with too few healthy committers for durability."""
        holdup = set()
        for sequencer in self._config.sequencers:
            own = [check for name, check in committers.items() if self._committers[name] == sequencer]
            if 1 + sum(check.meets(Condition.ALL) for check in own) < self._config.settle_level:
                holdup |= select_keys(own, Condition.ALL)
        return holdup

    def _is_own_disk_behind(self, partition: str, now: MonotonicSeconds) -> bool:
        """Return whether the sequencer's own disk has stopped syncing the records of a partition."""
        synced = self._tracker(f"{partition} synced")
        return synced.stale(now) and synced.end < self._tracker(partition).earlier_end

    def _check_partition(
        self, name: str, polled: Mapping[str, PollResult], node: Mapping[str, str], now: MonotonicSeconds
    ) -> Finding:
        sequencer = self._homes[name]
        status = find_part(polled[sequencer].status, SequencerStatus)
        tracker = self._tracker(name)
        if status is None:
            outage = self._find_outage(sequencer, "sequencer", polled, node)
            return Finding(name, (outage or _lack(sequencer, f"{sequencer} is not a sequencer"),), tracker.age_s(now))
        levels = next((partition.levels for partition in status.partitions if partition.name == name), {})
        tracker.observe(levels.get("sequenced", -1), now)
        durable = self._tracker(f"{name} {self._durable_level}")
        durable.observe(levels.get(self._durable_level, 0), now)
        self._tracker(f"{name} synced").observe(levels.get("committed:1", 0), now)
        caught_up = durable.end >= tracker.earlier_end
        log = status.log
        problems = []
        if log.failed is not None:
            code = Code.DISK_FULL if log.free_bytes_low else Code.DISK_FAILED
            problems.append(Problem(code, f"the log failed: {log.failed}", subject=sequencer))
        else:
            problems += self._check_ticks(name, now)
            if not caught_up and durable.stale(now):
                text = f"nothing became durable for {durable.age_s(now):.1f} s"
                problems.append(Problem(Code.NOT_SETTLING, text, subject=sequencer))
        if not caught_up:
            text = f"{self._durable_level} {durable.end} of {tracker.end}"
            problems.append(Problem(Code.LAGGING, text, Condition.CAUGHT_UP, sequencer))
        if log.free_bytes_low:
            text = f"the disk is nearly full: {log.free_bytes} bytes free"
            problems.append(Problem(Code.DISK_LOW, text, Condition.NONE, sequencer))
        return Finding(name, (*problems, *_differences(status, name)), tracker.age_s(now))

    def _list_resident_bytes(self, polled: Mapping[str, PollResult]) -> dict[str, int]:
        """Return the memory of each process on the monitor's own host."""
        node = self._config.nodes.get(self._config.node or "")
        return {
            name: result.status.rss_bytes
            for name, result in polled.items()
            if result.status is not None and (node is None or name in node.processes)
        }

    def _check_disks(
        self,
        polled: Mapping[str, PollResult],
        partitions: Mapping[str, Finding],
        committers: Mapping[str, Finding],
        now: MonotonicSeconds,
    ) -> Iterator[Finding]:
        """Yield a finding for each stalled disk: its sequencer or committer makes no progress, and is in disk I/O."""
        directories = {name: self._config.committers[name].directory for name, it in committers.items() if not it.alive}
        # A poll can catch a sequencer in a normal fsync. So suspect its disk only if it is unreachable or has stopped
        # syncing, and not if it merely lacks input or waits for another committer.
        blocked = (
            name
            for name, it in partitions.items()
            if not it.meets(Condition.CONNECTED) or (it.has(Code.NOT_SETTLING) and self._is_own_disk_behind(name, now))
        )
        for sequencer in (self._homes[name] for name in blocked):
            directories[sequencer] = str(locate_sequencer(Path(self._config.data_dir), sequencer, self._homes[COMMAND]))
        for supervisor in select_statuses(polled, NodeStatus).values():
            for name in sorted(directories.keys() & supervisor.disk_waits):
                runbook = "docs/venue/storage.md, Recover from a stalled disk"
                text = f"the disk of {directories[name]} has stalled ({runbook})"
                yield Finding(f"{name} disk", (Problem(Code.DISK_STALLED, text, subject=name),))

    def _check_ticks(self, partition: str, now: MonotonicSeconds) -> list[Problem]:
        """Return a problem if a partition has stopped advancing although it should get clock ticks."""
        tracker = self._tracker(partition)
        if now <= self._without_ticks.get(partition, -math.inf) or not tracker.stale(now):
            return []
        text = f"nothing was sequenced for {tracker.age_s(now):.1f} s: no clock ticks reach it"
        return [Problem(Code.NO_CLOCK_TICKS, text, subject=self._homes[partition])]

    def _check_replicated_partition(
        self, name: str, polled: Mapping[str, PollResult], now: MonotonicSeconds
    ) -> Finding:
        """Check a partition on JetStream, where every sequenced record is durable."""
        tracker, indexer = self._tracker(name), select_indexer(self._config, polled)
        replication = None if indexer is None else indexer.replication.get(name)
        if indexer is None or replication is None or replication.leader is None:
            suspect = self._leaders.get(name) if tracker.age_s(now) > _ELECTION_S else None
            text = NO_INDEXER if indexer is None else explain_no_leader(polled, suspect)
            return Finding(name, (Problem(Code.NO_LEADER, text, Condition.ALL, self._homes[name]),), tracker.age_s(now))
        self._leaders[name] = replication.leader
        self._servers |= {replication.leader, *replication.followers}
        tracker.observe(next((row.levels["sequenced"] for row in indexer.partitions if row.name == name), -1), now)
        # Under load, a healthy follower is often a few messages behind.
        self._behind_since[name] = behind = {
            server: self._behind_since.get(name, {}).get(server, now)
            for server, has_caught_up in replication.followers.items()
            if not has_caught_up
        }
        lagging = (
            Problem(Code.FOLLOWER_LAGGING, f"follower {it} has not caught up", Condition.CAUGHT_UP, name_supervisor(it))
            for it, since in behind.items()
            if now - since > self._stale_after_s
        )
        problems = (*self._check_ticks(name, now), *lagging, *_differences(indexer, name))
        return Finding(name, problems, tracker.age_s(now))

    def _check_nodes(self, polled: Mapping[str, PollResult], node: Mapping[str, str]) -> Iterator[Finding]:
        """Check the supervisor of one host, or the supervisor and the indexer of each node of a cluster."""
        # On one host, processes can also run without a supervisor. So a silent supervisor is a problem only if it has
        # answered before and has not exited.
        own = polled.get(NODE, NOT_POLLED)
        if own.answered_at is not None and own.status is None and not own.is_stopped:
            text = f"`ordinal run` {own.reason}, so it restarts no process; resume it, or restart the venue"
            yield Finding("supervisor", (Problem(Code.PROCESS_DOWN, text, Condition.ALL),))
        for name, entry in self._config.nodes.items():
            supervisor = name_supervisor(name)
            reason = polled[supervisor].reason
            yield Finding(supervisor, (Problem(Code.NODE_DOWN, reason, Condition.ALL),) if reason else ())
            outage = self._find_outage(entry.indexer, INDEXER, polled, node)
            yield Finding(entry.indexer, () if outage is None else (outage,))

    def _check_replica(
        self, process: str, role: Role, polled: Mapping[str, PollResult], node: Mapping[str, str], now: MonotonicSeconds
    ) -> Finding:
        name = str(role)
        tracker = self._tracker(name)
        outage = self._find_outage(process, role.service, polled, node)
        decoder = find_decoder_status(polled[process].status, role)
        if outage or decoder is None:
            return Finding(name, (outage or _lack(process, f"{process} does not host this role"),), tracker.age_s(now))
        assert role.partition is not None
        tracker.observe(decoder.position, now)
        partition, pair = self._tracker(role.partition), f"{role.kind}:{role.partition}"
        if decoder.stopped:  # a poison record stops both replicas
            problem = Problem(Code.DECODER_STOPPED, decoder.stopped, Condition.PROGRESS, pair)
            return Finding(name, (problem,), tracker.age_s(now))
        problems = []
        if decoder.difference:
            problems.append(Problem(Code.AUDIT_MISMATCH, decoder.difference, Condition.NONE))
        if states := self._states.differences.get((role.kind, role.partition)):
            problems.append(Problem(Code.REPLICAS_DIFFER, str(states), Condition.NONE, role.partition))
        required_end = partition.earlier_end if role.kind != "clock" else 0
        problems += _check_progress(name if decoder.difference else process, tracker, required_end, partition, now)
        return Finding(name, tuple(problems), tracker.age_s(now))

    def _check_committer(
        self, process: str, polled: Mapping[str, PollResult], node: Mapping[str, str], now: MonotonicSeconds
    ) -> Finding:
        """Check an extra committer against the log it replicates, using the byte offsets its sequencer reports."""
        name, sequencer = self._monitor.name_check(process, "committer"), self._committers[process]
        tracker, source = self._tracker(name), self._tracker(f"{sequencer} log")
        status = find_part(polled[sequencer].status, SequencerStatus)
        link = None if status is None else status.committers.get(process)
        if outage := self._find_outage(process, "committer", polled, node):
            problems = [outage]
        elif link is None or not link.connected:
            unknown = f"{sequencer} does not report this committer"
            text = unknown if link is None else f"not connected to {sequencer}: {link.reason}"
            # If the sequencer does not answer, there is no evidence that the committer is at fault.
            code = Code.DISCONNECTED if status is None else Code.COMMITTER_FAILING
            problems = [Problem(code, text, Condition.ALL, process)]
        else:
            source.observe(link.end, now)
            tracker.observe(link.position, now)
            progress = _check_progress(process, tracker, source.earlier_end, source, now)
            # Unlike a reader of the log, a committer that is stuck can be the reason why the log has stopped.
            problems = [replace(problem, code=Code.COMMITTER_FAILING) for problem in progress]
        own = find_part(polled[process].status, CommitterStatus)
        if own is not None and own.follower.free_bytes < self._log_free_bytes:
            # A committer disconnects after a failed write, so a lost connection means that the disk is full. A
            # committer that is only behind may just be waiting for its sequencer.
            has_failed = status is not None and (link is None or not link.connected)
            code, state = (Code.DISK_FULL, "full") if has_failed else (Code.DISK_LOW, "nearly full")
            text = f"the disk is {state}: {own.follower.free_bytes} bytes free"
            problems.append(Problem(code, text, Condition.NONE, process))
        if own is not None and own.shares_disk:
            text = f"{self._config.committers[process].directory} is on the file system of the first disk"
            problems.append(Problem(Code.DISK_SHARED, text, Condition.NONE, process))
        return Finding(name, tuple(problems), tracker.age_s(now))

    def _check_gateway(
        self, process: str, polled: Mapping[str, PollResult], node: Mapping[str, str], now: MonotonicSeconds
    ) -> Finding:
        name = self._monitor.name_check(process, "gateway")
        outage = self._find_outage(process, "gateway", polled, node)
        status = find_part(polled[process].status, GatewayStatus)
        if outage or status is None:
            readings = [tracker for key, tracker in self._trackers.items() if key.startswith(f"{name} ")]
            age_s = max((tracker.age_s(now) for tracker in readings), default=0.0)
            return Finding(name, (outage or _lack(process, f"{name} is not a gateway"),), age_s)
        problems: list[Problem] = []
        age_s = 0.0
        for partition, reading in status.user_partitions.items():
            tracker, source = self._tracker(f"{name} {partition}"), self._tracker(partition)
            tracker.observe(reading.position, now)
            age_s = max(age_s, tracker.age_s(now))
            progress = _check_progress(process, tracker, source.earlier_end, source, now)
            problems += (replace(problem, text=f"{partition} {problem.text}") for problem in progress)
        return Finding(name, (*problems, *_list_port_problems(status)), age_s)

    def _check_ledger(
        self,
        process: str,
        polled: Mapping[str, PollResult],
        node: Mapping[str, str],
        can_execute: bool,
        now: MonotonicSeconds,
    ) -> Finding:
        """Check that a ledger service follows the clearing partition, and that its operations are executed."""
        name, status = self._monitor.name_check(process, "ledger"), find_part(polled[process].status, LedgerStatus)
        tracker, source = self._tracker(f"{name} {CLEARING}"), self._tracker(CLEARING)
        if status is None or not all(link.connected for link in status.sequencers.values()):
            outage = self._find_outage(process, "ledger", polled, node)
            return Finding(name, (outage or _lack(process, f"{name} is not a ledger service"),), tracker.age_s(now))
        tracker.observe(status.position, now)
        if not status.ready:
            problem = Problem(Code.STARTING, status.reason, Condition.PROGRESS, process)
            return Finding(name, (problem,), tracker.age_s(now))
        problems = _check_progress(process, tracker, source.earlier_end, source, now)
        if not can_execute:
            problems.append(Problem(Code.LEDGER_STALLED, "no transactor is working"))
        if (waited_s := status.in_flight_age_ns / SECOND_NS) > self._stale_after_s:
            problems.append(Problem(Code.LEDGER_STALLED, f"an operation has been in flight for {waited_s:.1f} s"))
        return Finding(name, tuple(problems), tracker.age_s(now))

    def _find_outage(
        self, process: str, service: str, polled: Mapping[str, PollResult], node: Mapping[str, str]
    ) -> Problem | None:
        """Return why a service of a process counts as disconnected, or None if it is connected."""
        status = polled[process].status
        if status is None:
            text = node.get(process) or f"{process} {polled[process].reason}"
            if (supervisor := self._supervisors.get(process)) and polled[supervisor].status is None:
                return Problem(Code.NODE_DOWN, text, Condition.ALL, supervisor)
            return Problem(Code.PROCESS_DOWN, text, Condition.ALL, process)
        if isinstance(status, HostStatus):
            if service in status.failures:
                failure = status.failures[service]
                state = "has failed" if failure.is_final else "is restarting"
                text = f"the {service} service of {process} {state}: {failure.reason}"
                return Problem(Code.SERVICE_FAILED, text, Condition.ALL, f"{process} {service}")
            status = status.services.get(service) or ProcessStatus(ready=False)
        for sequencer, link in status.sequencers.items():
            if not link.connected:
                text = f"not connected to {sequencer}: {link.reason}"
                # The processes of a node share its NATS server.
                return Problem(Code.DISCONNECTED, text, Condition.ALL, self._supervisors.get(process, process))
        return None if status.ready else Problem(Code.STARTING, f"{process} is starting", Condition.ALL, process)

    def _tracker(self, name: str) -> _PositionTracker:
        if name not in self._trackers:
            self._trackers[name] = _PositionTracker(self._stale_after_s)
        return self._trackers[name]


def _lack(process: str, text: str) -> Problem:
    """Return the problem of a process that responds, but is not running one of its configured roles."""
    return Problem(Code.SERVICE_FAILED, text, Condition.ALL, process)


def _takes_orders(status: GatewayStatus) -> bool:
    return "order_entry" in status.purposes


def _check_access(servers: Mapping[str, Finding], certificates: Mapping[str, Finding]) -> tuple[bool, set[ProblemKey]]:
    """Return whether clients can use any of these processes, and if not, the problems that keep them out."""
    invalid = {name: it for name, it in certificates.items() if name in servers and it.has(Code.CERTIFICATE_INVALID)}
    if any(check.alive and name not in invalid for name, check in servers.items()):
        return True, set()
    refused = {(subject, code) for subject, code in select_keys(invalid.values()) if code is Code.CERTIFICATE_INVALID}
    return False, refused | select_keys(servers.values(), Condition.ALIVE)


def _select_log_problems(partitions: Iterable[Finding]) -> set[ProblemKey]:
    """Return the problems that keep these partitions from storing records. Missing clock ticks do not count."""
    stopped = select_keys(partitions, Condition.ALIVE)
    return {(subject, code) for subject, code in stopped if code is not Code.NO_CLOCK_TICKS}


def _group_pairs(replicas: Iterable[tuple[Role, Finding]]) -> _Pairs:
    pairs: dict[tuple[str, str | None], list[Finding]] = {}
    for role, check in replicas:
        pairs.setdefault((role.kind, role.partition), []).append(check)
    return pairs


def _select_pairs(pairs: _Pairs, kinds: Container[str]) -> list[Sequence[Finding]]:
    return [pair for (kind, _), pair in pairs.items() if kind in kinds]


def _find_pair_holdup(pairs: Iterable[Sequence[Finding]], conditions: Condition) -> set[ProblemKey]:
    """Return the problems of the pairs in which no replica meets these conditions."""
    failing = (pair for pair in pairs if not any(check.meets(conditions) for check in pair))
    return select_keys((check for pair in failing for check in pair), conditions)


def _check_progress(
    subject: str, tracker: _PositionTracker, required_end: int, source: _PositionTracker, now: MonotonicSeconds
) -> list[Problem]:
    """Check that a reader of `source` has reached `required_end` and advances while the source does."""
    problems = []
    caught_up = tracker.end >= required_end
    # A reader that has caught up with a stalled source is healthy. The source has its own check.
    if tracker.stale(now) and not (source.stale(now) and caught_up):
        text = f"position {tracker.end} has not moved for {tracker.age_s(now):.1f} s"
        problems.append(Problem(Code.STUCK, text, Condition.CURRENT, subject))
    if not caught_up:
        problems.append(Problem(Code.LAGGING, f"position {tracker.end} of {source.end}", Condition.CAUGHT_UP, subject))
    return problems


def _list_port_problems(status: GatewayStatus) -> Iterator[Problem]:
    """Yield the problems of a running gateway that affect its clients."""
    for partition in status.stalled_partitions:
        yield Problem(Code.ORDERS_STALLED, f"{partition} is stalled: orders are rejected")
    for partition in status.stale_market_data:
        yield Problem(Code.MARKET_DATA_STALE, f"{partition} has stale market data", Condition.NONE)
    for port in status.full_ports:
        text = f"port {port} accepts no connections: raise RLIMIT_NOFILE or limits.connections"
        yield Problem(Code.PORT_FULL, text, Condition.NONE)
    if status.input_wait_ms >= _OVERLOADED_MS:
        text = f"order entry is overloaded: orders wait {status.input_wait_ms // 1000} s for their turn"
        yield Problem(Code.OVERLOADED, text, Condition.NONE)
    if status.unmeasured_drop_copies:
        text = 'a drop copy cannot be measured, so it raises no alert: see the log line "drop copy cannot be measured"'
        yield Problem(Code.DROP_COPY_UNMEASURED, text, Condition.NONE)


def _log_damage(process: str, polled: Mapping[str, PollResult]) -> Finding | None:
    """Return a failing check that names the damaged files in a process's log, if there are any."""
    status = polled[process].status
    logs = (find_part(status, SequencerStatus), find_part(status, CommitterStatus))
    damage = [file for log in logs if log is not None for file in log.damage]
    if not damage:
        return None
    remedy = "restore the file or accept the loss (docs/venue/storage.md, Damaged segments)"
    return Finding.from_fault(f"{process} log", Code.LOG_DAMAGED, _join_reasons([*damage, remedy]))


def _check_scrubs(polled: Mapping[str, PollResult]) -> Iterator[Finding]:
    """Yield a failing check for each process whose scrub, the background scan of its log for damage, has stopped."""
    for process, result in polled.items():
        logs = (find_part(result.status, SequencerStatus), find_part(result.status, CommitterStatus))
        if failure := _join_reasons(log.scrub_failure for log in logs if log is not None):
            reason = f"the log is no longer checked for damage: {failure}; restart {process}"
            yield Finding.from_fault(f"{process} scrub", Code.SCRUB_STOPPED, reason)


def _check_installations(polled: Mapping[str, PollResult], rules: Rules) -> Iterator[Finding]:
    """Yield a check that names the processes that are too old, or whose files have been replaced or removed."""
    statuses = select_statuses(polled, ProcessStatus)
    hosts = {name: result.status for name, result in polled.items()}
    if problem := explain_old_processes(hosts) or explain_downgrades(hosts, rules):
        yield Finding.from_fault("installation", Code.WRONG_RELEASE, problem)
    elif changes := {name: status.changed_files for name, status in statuses.items() if status.changed_files}:
        problem = f"the files of {', '.join(changes)} have changed since their start ({next(iter(changes.values()))})"
        remedy = "restart them, or install their release again (docs/venue/upgrade.md, Install the release)"
        yield Finding.from_fault("installation", Code.FILES_CHANGED, f"{problem}; {remedy}")


def _check_retention(polled: Mapping[str, PollResult]) -> Iterator[Finding]:
    """Yield a failing check for each sequencer or indexer that cannot archive or remove old history."""
    for process, status in select_statuses(polled, SequencerStatus).items():
        if status.retention is not None and status.retention.failure:
            reason = f"retention has stopped at {status.retention.failure}"
            yield Finding.from_fault(f"{process} retention", Code.RETENTION_FAILING, reason)
    for process, indexer in select_statuses(polled, IndexerStatus).items():
        if indexer.retention_failure:
            reason = f"retention keeps failing: {indexer.retention_failure}"
            yield Finding.from_fault(f"{process} retention", Code.RETENTION_FAILING, reason)


def _check_indexes(polled: Mapping[str, PollResult]) -> Iterator[Finding]:
    """Yield a failing check for each process that keeps failing to store a log's catalog, index or excerpts."""
    for process, result in polled.items():
        status = find_part(result.status, SequencerStatus) or find_part(result.status, IndexerStatus)
        if status is not None and status.index_failure:
            reason = f"the log's index cannot be updated, so starts get slower: {status.index_failure}"
            yield Finding.from_fault(f"{process} index", Code.INDEX_FAILING, reason)


def _check_checkpoints(polled: Mapping[str, PollResult]) -> Iterator[Finding]:
    """Yield a failing check for each process with a replica whose checkpoints keep failing."""
    for process, host in select_statuses(polled, DecoderHostStatus).items():
        reason = _join_reasons(
            f"the checkpoints of {replica.kind} {replica.partition} keep failing: {replica.checkpoint.failure}"
            for replica in host.decoders
            if replica.checkpoint is not None and replica.checkpoint.failure
        )
        if reason:
            yield Finding.from_fault(f"{process} checkpoints", Code.CHECKPOINTS_FAILING, reason)


def _check_budgets(polled: Mapping[str, PollResult]) -> Finding | None:
    """Return a check that names the participants whose budgets are suspended, if there are any."""
    replicas = (decoder for host in list_statuses(polled, DecoderHostStatus) for decoder in host.decoders)
    suspended = sorted({name for replica in replicas if replica.trading for name in replica.trading.suspended})
    if not suspended:
        return None
    names = ", ".join(suspended)
    problem = f"the orders of {names} are rejected, because a record about their credit was quarantined"
    remedy = format_command("admin", f"reset-budgets {suspended[0]}")
    return Finding.from_fault("budgets", Code.BUDGETS_SUSPENDED, f"{problem}: {remedy}")


def _check_bands(polled: Mapping[str, PollResult]) -> Iterator[Finding]:
    """Yield a check if a price band blocks several participants from trading.

    One participant's mispriced orders must not be able to affect the venue's health.
    """
    blocked = list_blocked_by_band(list_statuses(polled, DecoderHostStatus))
    if symbols := [symbol for symbol, participants in blocked.items() if participants > 1]:
        others = f" and {len(symbols) - 1} more" if len(symbols) > 1 else ""
        problem = f"nothing trades in {symbols[0]}{others}, because the price band rejects most orders"
        symbol = shlex.quote(symbols[0])
        # Without the halt and the auction, the first order would trade against the quotes at the old price.
        commands = (
            format_command("admin", f"instrument halt {symbol}"),
            format_command("admin", f"instrument change {symbol} --set reference_price=PRICE"),
            format_command("admin", f"phase reopening-auction {symbol} --for 60"),
        )
        remedy = " && ".join(commands)
        reason = f"{problem}; if the price has really moved (docs/venue/markets.md), run {remedy}"
        yield Finding.from_fault("price bands", Code.BAND_BLOCKS_TRADING, reason)


def _check_certificates(polled: Mapping[str, PollResult], nodes: Mapping[str, str]) -> dict[str, Finding]:
    """Return a finding for each process whose certificate needs attention.

    In a cluster, `nodes` gives each process's node. The processes of a host use the same certificate files, so their
    problems share a subject and raise only one alert.
    """
    findings = {}
    for process, result in polled.items():
        services = result.status.services.values() if isinstance(result.status, HostStatus) else [result.status]
        texts = {code: text for it in services if it is not None for code, text in it.certificate_problems.items()}
        if texts:
            # A later release may have a code that this one does not know.
            codes = {code: Code.__members__.get(code, Code.CERTIFICATE_NOT_LOADED) for code in texts}
            subject = f"{nodes[process]} certificate" if process in nodes else "certificate"
            problems = tuple(Problem(codes[code], text, subject=subject) for code, text in texts.items())
            findings[process] = Finding(f"{process} certificate", problems)
    return findings


def _check_clock(polled: Mapping[str, PollResult]) -> Finding | None:
    """Return a failing check if venue time disagrees with a system clock in any partition."""
    sequencers = select_statuses(polled, SequencerStatus).values()
    reasons = [read_clock(partition).explain() for status in sequencers for partition in status.partitions]
    for name, status in select_statuses(polled, IndexerStatus).items():
        reasons += (_explain_cluster_clock(name, status, partition) for partition in status.partitions)
    reason = next(filter(None, reasons), None)
    return None if reason is None else Finding.from_fault(CLOCK_CHECK, Code.CLOCK_WRONG, reason)


def _explain_cluster_clock(indexer: str, status: IndexerStatus, partition: PartitionStatus) -> str:
    """Return how a partition's time disagrees with the clock of its leader or of an indexer's host, or ""."""
    leader = status.replication[partition.name].leader
    source = f"{partition.name}, whose leader is NATS server {leader}" if leader else partition.name
    if reason := read_clock(partition).explain():
        # A gateway detects a stall by comparing the times of two partitions, so a wrong clock can look like a stall
        # (decision 94).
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


def _differences(status: SequencerStatus | IndexerStatus, partition: str) -> list[Problem]:
    """Describe where replicas wrote different bytes at one position. The engine cannot tell which is wrong."""
    return [
        Problem(Code.REPLICAS_DIFFER, f"replicas differ at {entry.stream} {entry.stream_position}", Condition.NONE)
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
