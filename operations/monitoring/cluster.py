"""Interprets the polls of a JetStream venue's supervisors and indexers (decision 74). Sans-I/O."""

from collections.abc import Mapping

from msgspec import Struct

from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.status_client import name_supervisor
from exchange.telemetry.status import IndexerStatus
from operations.monitoring.status_poller import NOT_POLLED, PollResult

NO_LEADER = "cannot reach a leader: an election is in progress, or a quorum of NATS servers is out of reach"
NO_INDEXER = "no indexer responds"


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
