"""Health: connected, caught up and current are three facts, each judged for itself (architecture, rule 12). Pure.

What the processes say of themselves comes in, one verdict per partition, decoder copy and gateway goes out. A process
that answers proves only that it lives, so every verdict rests on positions: where they stand against where the venue
stood a moment ago, and whether they move while ticks come every 100 ms.
"""

import math
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

from exchange.hosting.process_config import ProcessConfig, Role
from exchange.records.partitions import VENUE_PARTITIONS
from exchange.telemetry.status import ProcessStatus
from operations.config.venue import AUDITOR
from operations.monitoring.replica_states import ReplicaStates, StateDifference
from operations.monitoring.status_poller import NEVER, Polled

OK, DEGRADED, FAILED = "ok", "degraded", "failed"
NODE = "node"
BEGINS_WITHIN_S = 30.0
"""So long a partition that a running venue gains may take to trade: until then what the venue had trades on."""


@dataclass(frozen=True, slots=True)
class Check:
    """One verdict. `age_s`: seconds since its position last moved. `reason` is empty when all is well."""

    name: str
    connected: bool
    caught_up: bool
    current: bool
    age_s: float
    reason: str

    @property
    def alive(self) -> bool:
        """Whether it does its work, late or not: what a pair needs one of."""
        return self.connected and self.current


@dataclass(frozen=True, slots=True)
class Health:
    """`ok`; `degraded`: redundancy or time is lost, trading goes on; `failed`: it does not."""

    status: str
    checks: tuple[Check, ...]
    state_differences: tuple[StateDifference, ...] = ()

    def to_json(self) -> dict[str, Any]:
        """What `/health/ready` answers."""
        return {
            "status": self.status,
            "checks": [asdict(check) for check in self.checks],
            "state_differences": [difference.to_json() for difference in self.state_differences],
        }


class _Track:
    """One position over time: when it last moved, and where it stood `stale_after_s` ago."""

    def __init__(self, stale_after_s: float) -> None:
        self._stale_after_s = stale_after_s
        self._past: deque[tuple[float, int]] = deque()
        self.end = -1
        self.moved_at: float | None = None

    def observe(self, end: int, now: float) -> None:
        if end != self.end:
            self.end, self.moved_at = end, now
        self._past.append((now, end))
        while len(self._past) > 1 and self._past[1][0] <= now - self._stale_after_s:
            self._past.popleft()

    def stale(self, now: float) -> bool:
        return self.moved_at is None or now - self.moved_at > self._stale_after_s

    @property
    def a_moment_ago(self) -> int:
        """Where it stood `stale_after_s` ago, or at the first observation since; 0 when it was seen but once.

        What was there at the first look may have come just then: whoever has yet to pass it is not behind.
        """
        return self._past[0][1] if len(self._past) > 1 else 0

    def age_s(self, now: float) -> float:
        return 0.0 if self.moved_at is None else round(now - self.moved_at, 3)


class HealthEvaluator:
    """Judges rounds of polled facts. `config` is the monitor's own: it names all that there should be."""

    def __init__(self, config: ProcessConfig) -> None:
        self._stale_after_s = config.limits["stale_after_ms"] / 1000
        self._tracks: dict[str, _Track] = {}
        self._states = ReplicaStates()
        self._homes: dict[str, str] = {}
        self._beginning: dict[str, float] = {}
        """By partition that was gained of late: until when it may take to trade."""
        self.expect(config)

    def expect(self, config: ProcessConfig) -> None:
        """From now on there should be what this config of the monitor names; what was seen until now counts."""
        assert config.monitor is not None
        if self._homes:
            gained = {home.name for home in config.partitions} - self._homes.keys()
            self._beginning |= dict.fromkeys(gained, math.inf)
        self._homes = {home.name: home.sequencer for home in config.partitions}
        self._without_ticks = {*VENUE_PARTITIONS, *config.monitor.without_participants}
        self._copies = [
            (process, Role.parse(role)) for process, roles in config.monitor.decoder_roles.items() for role in roles
        ]
        self._committers = {name: committer.sequencer for name, committer in config.committers.items()}
        self._settled = f"committed:{config.settle_level}"
        others = {*config.sequencers, *config.monitor.decoder_roles, *self._committers, config.name}
        self.gateways = [name for name in config.monitor.processes if name not in others]

    def judge(self, polled: Mapping[str, Polled], now: float) -> Health:
        """The verdict on a round; `now` in monotonic seconds. Rounds must come in order of time."""
        node = _node_reasons(polled.get(NODE, NEVER).status)
        partitions = {name: self._partition(name, polled, node, now) for name in self._homes}
        for process, role in self._copies:
            self._states.observe(role, decoder_fact(polled[process].status, role))
        copies = [(role, self._copy(process, role, polled, node, now)) for process, role in self._copies]
        gateways = [self._gateway(name, polled, node, now) for name in self.gateways]
        committers = [self._committer(name, polled, node, now) for name in self._committers]
        damaged = {name: _log_damage(name, polled) for name in (*self._homes.values(), *self._committers)}
        checks = (*partitions.values(), *(check for _, check in copies), *gateways, *committers)
        checks += tuple(filter(None, damaged.values()))
        states = tuple(self._states.differences.values())
        differing = bool(states) or any(_tells_of_difference(answer.status) for answer in polled.values())
        trading = self._trades(partitions, copies, now) and any(check.alive for check in gateways)
        # Damage in a committer's copy only costs redundancy. In a sequencer's log it can lock members out.
        if differing or not trading or any(damaged[name] for name in self._homes.values()):
            return Health(FAILED, checks, states)
        return Health(DEGRADED if any(check.reason for check in checks) else OK, checks, states)

    def _trades(self, partitions: Mapping[str, Check], copies: list[tuple[Role, Check]], now: float) -> bool:
        """Whether every partition is sequenced and has one of each pair, but for those that are only just beginning."""
        pairs: dict[tuple[str | None, str], list[Check]] = {}
        for role, check in copies:
            if role.kind != AUDITOR:  # the venue trades without it
                pairs.setdefault((role.partition, role.kind), []).append(check)
        idle = {name for name, check in partitions.items() if not check.alive}
        idle |= {str(partition) for (partition, _), pair in pairs.items() if not any(check.alive for check in pair)}
        self._beginning = {
            name: min(until, now + BEGINS_WITHIN_S) for name, until in self._beginning.items() if now < until
        }
        return idle <= self._beginning.keys()

    def _partition(self, name: str, polled: Mapping[str, Polled], node: Mapping[str, str], now: float) -> Check:
        sequencer = self._homes[name]
        status = polled[sequencer].status
        track = self._track(name)
        if status is None:
            return _lost(name, track, node.get(sequencer) or f"{sequencer} {polled[sequencer].reason}", now)
        levels = _partition_levels(status, name)
        track.observe(levels["sequenced"], now)
        settled = self._track(f"{name} {self._settled}")
        settled.observe(levels.get(self._settled, 0), now)
        caught_up = settled.end >= track.a_moment_ago
        settles = caught_up or not settled.stale(now)
        log = status["log"]
        failed = log.get("failed")
        sequences = name in self._without_ticks or not track.stale(now)
        current = failed is None and sequences and settles
        silence = f"nothing was sequenced for {track.age_s(now):.1f} s: no clock ticks reach it"
        reasons = [
            f"the log failed: {failed}" if failed else "",
            "" if sequences or failed else silence,
            "" if settles or failed else f"nothing was settled for {settled.age_s(now):.1f} s",
            "" if caught_up else f"{self._settled} {settled.end} of {track.end}",
            f"the disk is nearly full: {log['free_bytes']} bytes free" if log.get("free_bytes_low") else "",
            *_differences(status, name),
        ]
        return Check(name, True, caught_up, current, track.age_s(now), _joined(reasons))

    def _copy(
        self, process: str, role: Role, polled: Mapping[str, Polled], node: Mapping[str, str], now: float
    ) -> Check:
        name = str(role)
        track = self._track(name)
        lost = self._not_connected(process, polled, node)
        fact = decoder_fact(polled[process].status, role)
        if lost or fact is None:
            return _lost(name, track, lost or f"{process} does not run it", now)
        assert role.partition is not None
        track.observe(fact["position"], now)
        partition = self._track(role.partition)
        if fact.get("stopped"):
            return Check(name, True, False, False, track.age_s(now), fact["stopped"])
        ended = partition.a_moment_ago if role.kind != "clock" else 0
        moving = self._moving(name, track, ended, partition, now)
        states = self._states.differences.get((role.kind, role.partition))
        reasons = (fact.get("difference") or "", "" if states is None else str(states), moving.reason)
        return replace(moving, reason=_joined(reasons))

    def _committer(self, name: str, polled: Mapping[str, Polled], node: Mapping[str, str], now: float) -> Check:
        """An extra committer against the log that it copies, both in bytes, as its sequencer knows them."""
        sequencer = self._committers[name]
        track, source = self._track(name), self._track(f"{sequencer} log")
        link = (polled[sequencer].status or {}).get("committers", {}).get(name)
        lost = self._not_connected(name, polled, node) or ("" if link else f"{sequencer} does not know it")
        if lost or not link["connected"]:
            return _lost(name, track, lost or f"not connected to {sequencer}: {link['reason']}", now)
        source.observe(link["end"], now)
        track.observe(link["position"], now)
        return self._moving(name, track, source.a_moment_ago, source, now)

    def _gateway(self, name: str, polled: Mapping[str, Polled], node: Mapping[str, str], now: float) -> Check:
        lost = self._not_connected(name, polled, node)
        status = polled[name].status
        if lost or status is None:
            readings = [track for key, track in self._tracks.items() if key.startswith(f"{name} ")]
            return Check(name, False, False, False, max((track.age_s(now) for track in readings), default=0.0), lost)
        checks = []
        for partition, reading in status.get("user_partitions", {}).items():
            track = self._track(f"{name} {partition}")
            track.observe(reading["position"], now)
            source = self._track(partition)
            checks.append(self._moving(partition, track, source.a_moment_ago, source, now))
        stalled = [partition for partition in status.get("stalled_partitions", ()) if partition not in self._beginning]
        checks += [Check(partition, True, True, False, 0.0, "is stalled: orders are rejected") for partition in stalled]
        full = "accepts no connections: raise RLIMIT_NOFILE or limits.connections"
        checks += [Check(f"port {port}", True, True, True, 0.0, full) for port in status.get("full_ports", ())]
        return Check(
            name,
            True,
            all(check.caught_up for check in checks),
            all(check.current for check in checks),
            max((check.age_s for check in checks), default=0.0),
            _joined(f"{check.name} {check.reason}" for check in checks if check.reason),
        )

    def _moving(self, name: str, track: _Track, ended: int, source: _Track, now: float) -> Check:
        """A reader of `source` that should have passed `ended` by now, and that should move while the source does."""
        caught_up = track.end >= ended
        # A reader at the end of a source that stands still is not to blame; the source has a check of its own.
        current = not track.stale(now) or (source.stale(now) and caught_up)
        reasons = [
            "" if current else f"position {track.end} has not moved for {track.age_s(now):.1f} s",
            "" if caught_up else f"position {track.end} of {source.end}",
        ]
        return Check(name, True, caught_up, current, track.age_s(now), _joined(reasons))

    def _not_connected(self, process: str, polled: Mapping[str, Polled], node: Mapping[str, str]) -> str:
        """Why a process counts as not connected; empty when it is."""
        status = polled[process].status
        if status is None:
            return node.get(process) or f"{process} {polled[process].reason}"
        for sequencer, link in status.get("sequencers", {}).items():
            if not link["connected"]:
                return f"not connected to {sequencer}: {link['reason']}"
        return "" if status.get("ready") else f"{process} is starting"

    def _track(self, name: str) -> _Track:
        return self._tracks.setdefault(name, _Track(self._stale_after_s))


def _lost(name: str, track: _Track, reason: str, now: float) -> Check:
    return Check(name, False, False, False, track.age_s(now), reason)


def _log_damage(process: str, polled: Mapping[str, Polled]) -> Check | None:
    """Return a failing check that names the damaged files in a process's log, if there are any."""
    damage = (polled[process].status or {}).get("damage")
    if not damage:
        return None
    remedy = "restore the file or accept the loss (docs/operators/operations.md, Damaged segments)"
    return Check(f"{process} log", True, True, False, 0.0, _joined([*damage, remedy]))


def _joined(reasons: Iterable[str]) -> str:
    return "; ".join(reason for reason in reasons if reason)


def _partition_levels(status: ProcessStatus, name: str) -> dict[str, int]:
    for partition in status["partitions"]:
        if partition["name"] == name:
            levels: dict[str, int] = partition["levels"]
            return levels
    return {"sequenced": -1}


def decoder_fact(status: ProcessStatus | None, role: Role) -> ProcessStatus | None:
    """What a process says of one of its roles, None when it says nothing of it."""
    wanted = (role.kind, role.partition, role.tag)
    decoders: list[ProcessStatus] = [] if status is None else status.get("decoders", [])
    return next((fact for fact in decoders if (fact["kind"], fact["partition"], fact["tag"]) == wanted), None)


def _node_reasons(status: ProcessStatus | None) -> dict[str, str]:
    """What the supervisor knows of processes that do not run; nothing in containers, where there is none."""
    processes: list[ProcessStatus] = [] if status is None else status["processes"]
    return {
        process["name"]: f"{process['name']} is {process['state']}: {process['last_death']}"
        for process in processes
        if process["state"] in ("restarting", "failed")
    }


def _differences(sequencer: ProcessStatus, partition: str) -> list[str]:
    """Replicas that wrote different bytes at one position: one of them is wrong, and nobody can say which."""
    return [
        f"replicas differ at {entry['stream']} {entry['stream_position']}"
        for entry in sequencer["replica_differences"]
        if entry["partition"] == partition
    ]


def _tells_of_difference(status: ProcessStatus | None) -> bool:
    """Whether a sequencer has met replicas that differ, or an auditor what no input explains."""
    if status is None:
        return False
    return bool(status.get("replica_differences")) or any(copy.get("difference") for copy in status.get("decoders", []))
