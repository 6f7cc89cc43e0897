"""Opens the source and the destination of a move from their configs, on either engine."""

import time
from dataclasses import replace
from pathlib import Path

from exchange.copying.local_move import LocalCopy, LocalSource, SequencerPlace
from exchange.hosting.process_config import INDEXER
from exchange.hosting.second_disk import is_same_disk
from exchange.record_text import printable
from exchange.streams.address import JetStreamAddress
from exchange.streams.limits import StreamLimits
from exchange.streams.moving import LogCopy, LogSource
from ordinal.config.deployment import Deployment
from ordinal.config.process_plan import (
    RESTORER,
    committer_dir,
    is_this_host,
    list_committer_dirs,
    list_sequencer_dirs,
    nats_password,
    sequencer_dir,
)


def open_source(old: Deployment) -> LogSource:
    """Return the logs that a venue leaves. Nothing is read yet."""
    if old.venue.jetstream is None:
        return LocalSource(old.data_dir, _list_sequencers(old))
    from exchange.copying.cluster_move import ClusterSource

    indexer = old.venue.processes_running(INDEXER)[0].name
    return ClusterSource(_find_address(old, indexer), indexer)


def open_copy(new: Deployment) -> LogCopy:
    """Return the logs in which a venue will continue. Nothing is read or written yet."""
    limits = new.venue.limits.select(StreamLimits)
    if new.venue.jetstream is None:
        return LocalCopy(new.data_dir, _list_sequencers(new), limits, new.venue.id, time.time_ns())
    from exchange.copying.cluster_move import ClusterCopy

    return ClusterCopy(_find_address(new, RESTORER), RESTORER, limits.record_bytes)


def describe_destination(new: Deployment) -> str:
    """Return the new config and its location, as shown to an operator who tries to use the retired log."""
    cluster = new.venue.jetstream
    place = f"data in {new.data_dir.resolve()}" if cluster is None else f"generation {cluster.generation}"
    return printable(f"{new.venue.file.resolve()} ({place})")


def list_directories(deployment: Deployment) -> list[Path]:
    """Return the directories on this host in which a venue keeps its logs, as far as its config tells."""
    venue, data_dir = deployment.venue, deployment.data_dir
    return [data_dir, *list_sequencer_dirs(venue, data_dir), *list_committer_dirs(venue, data_dir)]


def list_shared_directories(old: Deployment, new: Deployment) -> list[Path]:
    """Return the old venue's directories that may share a disk with the copy. Raises OSError."""
    if new.venue.jetstream is None:
        return [it for it in list_directories(old) if any(is_same_disk(it, other) for other in list_directories(new))]
    # The config does not say where a NATS server keeps its store, so assume that it may be on any local disk.
    has_server_here = any(is_this_host(node.host) for node in new.venue.server_nodes.values())
    return list_directories(old) if has_server_here else []


def _list_sequencers(deployment: Deployment) -> list[SequencerPlace]:
    venue, data_dir = deployment.venue, deployment.data_dir
    places = []
    for name in (process.name for process in venue.processes_running("sequencer")):
        partitions = tuple(partition for partition, table in venue.partitions.items() if table.home == name)
        own = (it for it in venue.processes_running("committer") if venue.replicated_sequencer(it) == name)
        committers = {it.name: committer_dir(data_dir, it) for it in own}
        places.append(SequencerPlace(sequencer_dir(venue, data_dir, name), partitions, committers))
    return places


def _find_address(deployment: Deployment, user: str) -> JetStreamAddress:
    address = deployment.observer.jetstream
    assert address is not None
    return replace(address, password=nats_password(deployment.venue, user))
