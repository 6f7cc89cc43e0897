"""Polls the status of a venue's processes and the ends of its partitions, for the monitor and for commands.

A process that hangs does not delay the polls of the others. In a JetStream venue, the polls of
supervisors and indexers also describe the cluster.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from msgspec import Struct

from exchange.hosting.engine import MessageTooLargeError, select_engine
from exchange.hosting.process_config import ProcessConfig, name_indexer
from exchange.hosting.status_client import TIMEOUT_S, NodeUnreachableError, StatusClient, name_supervisor
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import start_awaited
from exchange.runtime.times import MonotonicSeconds
from exchange.streams.address import JETSTREAM
from exchange.telemetry.problems import Code, Finding, Problem
from exchange.telemetry.status import (
    DiskStall,
    IndexerStatus,
    LogDamage,
    PartitionStatus,
    ProcessStatus,
    RecordInProgress,
    RejectedLogon,
    SequencerStatus,
    SlowCause,
    SlowServer,
    StallResponse,
    StoreStatus,
    find_part,
    select_parts,
)

INTERVAL_S = 0.5

NO_LEADER = "cannot reach a leader: an election is in progress, or a quorum of NATS servers is out of reach"
NO_INDEXER = "no indexer responds"
_HEAD_START_S = 0.25
"""The seconds to wait for one indexer's reply before the next indexer is asked as well."""
_RUNBOOK = "docs/venue/cluster.md"
_STALL_RUNBOOK = f"({_RUNBOOK}, A stalled disk)"
_STALL_RESPONSES = {
    StallResponse.SUSPENDED: (
        "the server is suspended until the {part} works again, so that the others go on without it"
    ),
    StallResponse.NEEDED: "the server keeps running, because the others are not known to be a quorum without it",
    StallResponse.OUT_OF_REACH: "its node cannot suspend the server: kill it, so that the others go on without it",
}


@dataclass(frozen=True, slots=True)
class PollResult:
    """The latest poll result of one process. If the poll failed, `status` is None and `reason` explains why."""

    status: ProcessStatus | None
    reason: str
    answered_at: MonotonicSeconds | None
    """Time of the last reply, or None if there has been none."""
    is_stopped: bool = False
    """Whether the process is certainly not running. One that is hung or cut off may still run."""
    record: RecordInProgress | None = None
    """The log record that the process is busy applying, if that is why it does not answer."""


NOT_POLLED = PollResult(None, "not polled yet", None)


class StatusPoller:
    """Polls the named processes. `latest` holds the most recent result for each process."""

    def __init__(self, client: StatusClient, names: Iterable[str]) -> None:
        self.latest: dict[str, PollResult] = dict.fromkeys(names, NOT_POLLED)
        self._client = client
        self._late: dict[str, asyncio.Task[None]] = {}

    async def poll_forever(self) -> None:
        """Poll until cancelled."""
        nodes = {name: self._client.find_other_node(name) for name in self.latest}
        polls: list[Callable[[], Awaitable[None]]] = [partial(self._poll, it) for it in nodes if nodes[it] is None]
        async with asyncio.TaskGroup() as group:
            for node in dict.fromkeys(filter(None, nodes.values())):
                names = [name for name in nodes if nodes[name] == node]
                polls.append(partial(self._poll_node, node, names, group))
            # Spread the polls over the interval. If all processes built their status at once, orders would be delayed
            # by milliseconds.
            for number, poll in enumerate(polls):
                group.create_task(_repeat(poll, time.monotonic() + INTERVAL_S * number / len(polls)))

    async def poll_once(self) -> None:
        """Poll every process once."""
        await asyncio.gather(*(self._poll(name) for name in self.latest))

    async def _poll_node(self, node: str, names: Iterable[str], group: asyncio.TaskGroup) -> None:
        """Poll all processes of another node with one request.

        A process that does not reply in time is polled separately, with a longer timeout. It is left out of the shared
        request until that poll has ended.
        """
        due = [name for name in names if name not in self._late or self._late[name].done()]
        statuses = await self._client.fetch_prompt(node, due) if due else {}
        for name in due:
            if name in statuses:
                self.latest[name] = PollResult(statuses[name], "", time.monotonic())
            else:
                self._late[name] = group.create_task(self._poll(name))

    async def _poll(self, name: str) -> None:
        try:
            status = await self._client.fetch(name)
        except (OSError, ValueError) as error:
            record = await self._client.fetch_record(name) if isinstance(error, TimeoutError) else None
            reason = _reason(error) if record is None else record.explain()
            self.latest[name] = PollResult(None, reason, self.latest[name].answered_at, _is_stopped(error), record)
        else:
            self.latest[name] = PollResult(status, "", time.monotonic())


async def _repeat(poll: Callable[[], Awaitable[None]], first_due: MonotonicSeconds) -> None:
    while True:
        await poll()
        intervals = round((time.monotonic() - first_due) / INTERVAL_S) + 1
        await asyncio.sleep(first_due + intervals * INTERVAL_S - time.monotonic())


def select_statuses[Status: ProcessStatus](polled: Mapping[str, PollResult], kind: type[Status]) -> dict[str, Status]:
    """Return each process's status of the type `kind`, by process name. A process without one is left out."""
    return {name: part for name, result in polled.items() if (part := find_part(result.status, kind)) is not None}


def list_statuses[Status: ProcessStatus](polled: Mapping[str, PollResult], kind: type[Status]) -> list[Status]:
    """Return all documents of one kind. Unlike `select_statuses`, this can return several per process.

    For example, the decoders and the auditors of a process each have a DecoderHostStatus.
    """
    return [part for result in polled.values() for part in select_parts(result.status, kind)]


async def poll_statuses[Status: ProcessStatus](
    client: StatusClient, names: Iterable[str], kind: type[Status]
) -> dict[str, Status]:
    """Poll the named processes once. Return the status of type `kind` of each process that replies with one."""
    poller = StatusPoller(client, names)
    await poller.poll_once()
    return select_statuses(poller.latest, kind)


def _is_stopped(error: Exception) -> bool:
    return isinstance(error, FileNotFoundError | ConnectionError) and not isinstance(error, NodeUnreachableError)


def _reason(error: Exception) -> str:
    if isinstance(error, NodeUnreachableError):
        return str(error)
    if isinstance(error, MessageTooLargeError):
        return f"has too large a status: {error}; raise that limit"
    if isinstance(error, TimeoutError):
        return f"did not answer within {TIMEOUT_S:g} s"
    if _is_stopped(error):
        return "is not running"
    if isinstance(error, ValueError):
        return f"sent a malformed status document ({error}): check that all processes run the same release"
    return f"does not answer: {reason_of(error)}"


class NodeRow(Struct, frozen=True):
    """A node of a cluster. `running` says whether its supervisor responds."""

    name: str
    running: bool
    processes: tuple[str, ...]


def list_nodes(config: ProcessConfig, polled: Mapping[str, PollResult]) -> list[NodeRow]:
    """Return a row for each node of a cluster. On the local engine, the list is empty."""
    return [
        NodeRow(name, polled[name_supervisor(name)].status is not None, node.processes)
        for name, node in config.nodes.items()
    ]


def list_supervisors(config: ProcessConfig) -> list[str]:
    """Return the names under which the venue's supervisors are polled."""
    return [name_supervisor(name) for name in config.nodes] or [name_supervisor(None)]


def list_indexers(config: ProcessConfig) -> list[str]:
    """Return the names of the indexers. The indexer of this process's own node comes first."""
    return [config.nodes[name].indexer for name in sorted(config.nodes, key=lambda name: name != config.node)]


def select_indexer(config: ProcessConfig, polled: Mapping[str, PollResult]) -> IndexerStatus | None:
    """Choose the indexer that is to describe the partitions, and return its status. Return None if none responds.

    The indexer of this process's own node is preferred if it is ready, even if it reaches no leader. A node that
    reaches no leader cannot trade, and another node's indexer would hide that from the node's health.
    """
    statuses = (find_part(polled.get(name, NOT_POLLED).status, IndexerStatus) for name in list_indexers(config))
    own = None if config.node is None else config.nodes[config.node].indexer
    return min(
        (status for status in statuses if status is not None),
        key=lambda status: (not status.ready, status.name != own, len(list_leaderless(status))),
        default=None,
    )


def list_leaderless(status: IndexerStatus) -> list[str]:
    """Return the partitions whose leader an indexer cannot reach."""
    return [name for name, replication in status.replication.items() if replication.leader is None]


def list_stores(polled: Mapping[str, PollResult]) -> list[StoreStatus]:
    """Return the statuses of the NATS servers' stores. Each responding indexer reports the store on its own node."""
    return [status.store for status in select_statuses(polled, IndexerStatus).values() if status.store is not None]


def list_stalls(polled: Mapping[str, PollResult]) -> list[DiskStall]:
    """Return the stalled disks that the indexers report."""
    return [status.stall for status in select_statuses(polled, IndexerStatus).values() if status.stall is not None]


def list_slow_servers(polled: Mapping[str, PollResult]) -> list[SlowServer]:
    """Return the slow servers that any indexer knows of, each once."""
    indexers = select_statuses(polled, IndexerStatus).values()
    return list({slow.server: slow for status in indexers for slow in status.slow_servers}.values())


async def fetch_own_slowness(config: ProcessConfig) -> SlowServer | None:
    """Ask the indexer of a process's node whether that node is slow."""
    assert config.node is not None
    poller = StatusPoller(StatusClient(Path(config.run_dir)), [name_indexer(config.node)])
    await poller.poll_once()
    return next((slow for slow in list_slow_servers(poller.latest) if slow.server == config.node), None)


def list_damage(polled: Mapping[str, PollResult]) -> list[LogDamage]:
    """Return the log damage that the indexers report, with one entry for each pair of partition and server."""
    indexers = select_statuses(polled, IndexerStatus).values()
    return list({(it.partition, it.server): it for status in indexers for it in status.damage}.values())


def explain_no_leader(polled: Mapping[str, PollResult], suspect: str | None) -> str:
    """Explain why a partition has no leader.

    If the election is overdue, `suspect` is the server that last led the partition. Otherwise it is None.
    """
    full = [store.server for store in list_stores(polled) if store.is_stopped or not store.free_bytes]
    if full:
        return f"has no leader: the store is full on {', '.join(full)}"
    if stalled := [stall.server for stall in list_stalls(polled)]:
        return f"has no leader: the disk has stalled on {', '.join(stalled)}"
    if suspect is not None:
        remedy = f"if the servers run, check whether the disk of its last leader, {suspect}, has stalled"
        return f"{NO_LEADER}; {remedy} {_STALL_RUNBOOK}"
    return NO_LEADER


def check_stores(polled: Mapping[str, PollResult]) -> Iterator[Finding]:
    """Yield a finding for each NATS server that is slow, or whose store is short of space, stalled or damaged."""
    problems: dict[str, list[Problem]] = {}

    def add(server: str, code: Code, text: str) -> None:
        problems.setdefault(server, []).append(Problem(code, text, subject=name_supervisor(server)))

    for store in list_stores(polled):
        if text := _describe_space(store):
            add(store.server, Code.STORE_FAULT if store.is_stopped else Code.DISK_LOW, text)
    for stall in list_stalls(polled):
        problem = f"the disk of {stall.directory} on node {stall.server} has stalled"
        response = _STALL_RESPONSES[stall.response].format(part="disk")
        add(stall.server, Code.STORE_FAULT, f"{problem}; {response} {_STALL_RUNBOOK}")
    for slow in list_slow_servers(polled):
        add(slow.server, Code.NODE_SLOW, f"{_describe_slowness(slow)} ({_RUNBOOK}, A slow node)")
    for damage in list_damage(polled):
        if damage.server is not None:
            problem = f"its copy of {damage.partition} is damaged at message {damage.sequence}"
            remedy = f"replace this server's store ({_RUNBOOK}, A damaged store)"
            add(damage.server, Code.STORE_FAULT, f"{problem}, which another server has: {remedy}")
    for server in sorted(problems):
        yield Finding(f"server {server}", tuple(problems[server]))


def _describe_slowness(slow: SlowServer) -> str:
    if slow.cause is SlowCause.ROUTES and slow.response is StallResponse.SUSPENDED:
        problem = "its server's routes could not carry the traffic"
        return f"node {slow.server} was slow: {problem}; the server is suspended, and will be tried again"
    if slow.response is not None:
        response = _STALL_RESPONSES[slow.response].format(part="link")
        return f"node {slow.server} is slow: its link to the other nodes cannot carry the traffic; {response}"
    operation = "a sync of its disk" if slow.cause is SlowCause.SYNC else "a round trip to its server"
    times = f"takes {slow.own_ms} ms, against {slow.others_ms} ms for the others"
    return f"node {slow.server} is slow: {operation} {times}; the server hands over its leaderships"


def _describe_space(store: StoreStatus) -> str:
    if store.is_stopped:
        remedy = f"free space, and it resumes ({_RUNBOOK}, A full disk)"
        return f"has stopped storing, because the disk is full or has failed: {store.free_bytes} bytes free; {remedy}"
    if not store.free_bytes_low:
        return ""
    space = "its max_file_store" if store.is_limited else "the disk"
    return f"{space} is {'nearly full' if store.free_bytes else 'full'}: {store.free_bytes} bytes free"


def check_lost_messages(polled: Mapping[str, PollResult]) -> list[Finding]:
    """Return a finding for each partition with a message that no server has."""
    remedy = f"restore the logs from a backup ({_RUNBOOK}, A damaged store)"
    return [
        Finding.from_fault(f"{it.partition} log", Code.LOG_DAMAGED, f"no server has message {it.sequence}: {remedy}")
        for it in list_damage(polled)
        if it.server is None
    ]


class PartitionPoller:
    """Polls the status of all partitions on demand.

    `reasons` has an entry for each sequencer: why its last poll failed, or "" if the poll succeeded.
    """

    def __init__(self, client: StatusClient, config: ProcessConfig) -> None:
        self._client = client
        self._config = config
        self.reasons = dict.fromkeys((home.sequencer for home in config.partitions), "not polled yet")
        self.is_running = False
        """Whether any process responded to the last poll."""

    async def poll(self) -> list[PartitionStatus] | None:
        """Return the status of every partition, or None if any partition's status is unknown."""
        is_clustered = select_engine(self._config).is_clustered
        return await (self._poll_indexers() if is_clustered else self._poll_sequencers())

    async def _poll_sequencers(self) -> list[PartitionStatus] | None:
        poller = StatusPoller(self._client, self._config.sequencers)
        await poller.poll_once()
        statuses = select_statuses(poller.latest, SequencerStatus)
        self.reasons = {
            name: "" if name in statuses else polled.reason or "is starting" for name, polled in poller.latest.items()
        }
        self.is_running = bool(statuses)
        if len(statuses) < len(poller.latest):
            return None
        return [entry for status in statuses.values() for entry in status.partitions]

    async def _poll_indexers(self) -> list[PartitionStatus] | None:
        """Ask the indexers in turn, until one reports that it reaches every leader.

        If an indexer has not replied after _HEAD_START_S, the next one is asked in parallel.
        """
        reason, self.is_running = NO_INDEXER, False
        unasked = list_indexers(self._config)
        polls: set[asyncio.Future[dict[str, IndexerStatus]]] = set()
        try:
            while unasked or polls:
                if unasked:
                    polls.add(start_awaited(poll_statuses(self._client, (unasked.pop(0),), IndexerStatus)))
                timeout_s = _HEAD_START_S if unasked else None
                done, polls = await asyncio.wait(polls, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
                for status in (status for poll in done for status in poll.result().values()):
                    reason, self.is_running = NO_LEADER, True
                    if status.ready and status.sequencers[JETSTREAM].connected:
                        self.reasons = {JETSTREAM: ""}
                        return status.partitions
        finally:
            for poll in polls:
                poll.cancel()
        self.reasons = {JETSTREAM: reason}
        return None


def group_rejected_logons(rejected: Iterable[RejectedLogon]) -> list[tuple[RejectedLogon, int]]:
    """Group rejected logons by session and reason. Return the latest logon of each group, with the group's size.

    The group with the most recent logon comes last.
    """
    groups: dict[tuple[str | None, str], tuple[RejectedLogon, int]] = {}
    for logon in sorted(rejected, key=lambda logon: logon.time):
        key = logon.session, logon.reason
        _, count = groups.pop(key, (logon, 0))
        groups[key] = logon, count + 1
    return list(groups.values())
