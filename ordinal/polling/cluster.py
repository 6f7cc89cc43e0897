"""Interprets the polls of a JetStream venue's supervisors and indexers (decision 74). Sans-I/O."""

from collections.abc import Iterator, Mapping

from msgspec import Struct

from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.exchange.hosting.status_client import name_supervisor
from ordinal.exchange.telemetry.status import Check, IndexerStatus, LogDamage, StoreStatus
from ordinal.polling.status_poller import NOT_POLLED, PollResult, select_statuses

NO_LEADER = "cannot reach a leader: an election is in progress, or a quorum of NATS servers is out of reach"
NO_INDEXER = "no indexer responds"
_RUNBOOK = "docs/operators/cluster.md"


class NodeRow(Struct, frozen=True):
    """A node of a cluster. `running` says whether its supervisor responds."""

    name: str
    running: bool
    processes: tuple[str, ...]


def list_nodes(config: ProcessConfig, polled: Mapping[str, PollResult]) -> list[NodeRow]:
    """Return a row for each node, and none on the local engine."""
    return [
        NodeRow(name, polled[name_supervisor(name)].status is not None, node.processes)
        for name, node in config.nodes.items()
    ]


def list_supervisors(config: ProcessConfig) -> list[str]:
    """Return the names under which the venue's supervisors are polled."""
    return [name_supervisor(name) for name in config.nodes] or [name_supervisor(None)]


def list_indexers(config: ProcessConfig) -> list[str]:
    """Return the names of the indexers, that of the process's own node first."""
    return [config.nodes[name].indexer for name in sorted(config.nodes, key=lambda name: name != config.node)]


def select_indexer(config: ProcessConfig, polled: Mapping[str, PollResult]) -> IndexerStatus | None:
    """Return the one view of the partitions that a process reports, or None if no indexer responds.

    A ready indexer on its own node is used even if it reaches no leader, because that node then cannot trade.
    """
    statuses = (polled.get(name, NOT_POLLED).status for name in list_indexers(config))
    own = None if config.node is None else config.nodes[config.node].indexer
    return min(
        (status for status in statuses if isinstance(status, IndexerStatus)),
        key=lambda status: (not status.ready, status.name != own, len(list_leaderless(status))),
        default=None,
    )


def list_leaderless(status: IndexerStatus) -> list[str]:
    """Return the partitions whose leader an indexer cannot reach."""
    return [name for name, replication in status.replication.items() if replication.leader is None]


def list_stores(polled: Mapping[str, PollResult]) -> list[StoreStatus]:
    """Return the store of each server whose node's indexer responds."""
    return [status.store for status in select_statuses(polled, IndexerStatus).values() if status.store is not None]


def list_damage(polled: Mapping[str, PollResult]) -> list[LogDamage]:
    """Return what any indexer has found, once for each partition and server."""
    indexers = select_statuses(polled, IndexerStatus).values()
    return list({(it.partition, it.server): it for status in indexers for it in status.damage}.values())


def explain_no_leader(polled: Mapping[str, PollResult]) -> str:
    """Return the reason of a partition that has no leader."""
    full = [store.server for store in list_stores(polled) if store.is_stopped or not store.free_bytes]
    return f"has no leader: the store is full on {', '.join(full)}" if full else NO_LEADER


def check_stores(polled: Mapping[str, PollResult]) -> Iterator[Check]:
    """Yield a failing check for each NATS server whose store is short of space or damaged."""
    reasons = {store.server: [reason] for store in list_stores(polled) if (reason := _describe_space(store))}
    for damage in list_damage(polled):
        if damage.server is not None:
            reasons.setdefault(damage.server, []).append(
                f"its copy of {damage.partition} is damaged at message {damage.sequence}, which another server has: "
                f"replace this server's store ({_RUNBOOK}, A damaged store)"
            )
    for server in sorted(reasons):
        yield Check(f"server {server}", True, True, False, 0.0, "; ".join(reasons[server]))


def _describe_space(store: StoreStatus) -> str:
    if store.is_stopped:
        remedy = f"free space, and it resumes ({_RUNBOOK}, A full disk)"
        return f"has stopped storing, because the disk is full or has failed: {store.free_bytes} bytes free; {remedy}"
    if not store.free_bytes_low:
        return ""
    space = "its max_file_store" if store.is_limited else "the disk"
    return f"{space} is {'nearly full' if store.free_bytes else 'full'}: {store.free_bytes} bytes free"


def check_lost_messages(polled: Mapping[str, PollResult]) -> list[Check]:
    """Return a failing check for each partition with a message that no server has."""
    remedy = f"restore the logs from a backup ({_RUNBOOK}, A damaged store)"
    return [
        Check(f"{it.partition} log", True, True, False, 0.0, f"no server has message {it.sequence}: {remedy}")
        for it in list_damage(polled)
        if it.server is None
    ]
