"""Refuses a config that conflicts with a cluster's existing logs, before a NATS server runs with it (decision 274).

Within a cluster generation, the venue name, the number of replicas and the set of servers must not change. A node reads
the original values from its NATS store. If its store is empty, it asks the other servers.

This module loads the NATS client, so import it only for a cluster.
"""

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from pathlib import Path

import uvloop

from exchange.hosting.cluster_membership import (
    Membership,
    accepts_user,
    derive_server_id,
    fetch_membership,
    read_memberships,
)
from exchange.hosting.process_config import INDEXER, NATS_CONFIG, name_indexer
from exchange.runtime.files import find_paths
from exchange.streams.address import JetStreamAddress
from exchange.streams.moving import MOVE_GUIDE
from ordinal.config.deployment import load_deployment
from ordinal.config.process_plan import join_address, nats_password, nats_store_dir
from ordinal.config.tables import JetStreamTable
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError

_STORE_NAME = re.compile(r"nats(?:-([0-9]+))?")
_KEEP_NAMES = "restore the [node] tables: a replaced host keeps its node's name, and a further node has no NATS server"
_MOVE = (
    "To change the servers or the replicas, run `ordinal move OLD.toml --to NEW.toml` "
    f"with a new jetstream.generation ({MOVE_GUIDE})"
)


@dataclass(frozen=True, slots=True)
class _ServerConfig:
    """What a node's `nats.conf` says about the cluster, in any release. The file does not name the other servers."""

    name: str
    server_count: int
    nodes: tuple[str, ...]
    """All nodes, with or without a server."""


def check_cluster_unchanged(venue: Venue, data_dir: Path, node: str | None) -> None:
    """Raise ConfigError if a JetStream venue's config does not fit its logs. Nothing is written.

    `data_dir` is the directory of `node`. Without `node`, it may also be the one above the nodes' directories.
    """
    directories = {data_dir: node} if node is not None else {data_dir: None} | _find_node_dirs(venue, data_dir)
    for directory, owner in directories.items():
        _check_generation(venue, directory)
        store = nats_store_dir(venue, directory)
        written = _read_server_config(directory, store)
        if memberships := read_memberships(store):
            _check_store(venue, owner, store, memberships, written)
        elif node in venue.server_nodes and not _is_written_for(venue, node, written):
            uvloop.run(_check_new_server(venue, node, directory))


def _find_node_dirs(venue: Venue, parent: Path) -> dict[Path, str | None]:
    """Return the directory of each node under `parent`, with the node's name.

    If none of the config's nodes has run there, all may have been renamed. The old directories are then included too.
    """
    names = set(venue.nodes)
    configured = {path.parent.name for path in find_paths(parent, f"*/{NATS_CONFIG}")}
    if names.isdisjoint(configured):
        names |= configured
    return {parent / name: name for name in sorted(names)}


def _read_server_config(data_dir: Path, store: Path) -> _ServerConfig | None:
    """Return the config that was last written for the server of this store, if any. It may have been edited."""
    try:
        text = (data_dir / NATS_CONFIG).read_text(errors="replace")
    except OSError:
        return None
    name = re.search(r'"server_name": "(.+)"', text)
    if name is None or f'/{store.name}"' not in text:
        return None
    routes, nodes = re.findall("nats(?:-route)?://", text), re.findall(f'"{INDEXER}-(.+)"', text)
    return _ServerConfig(name[1], 1 + len(routes), tuple(nodes))


def _is_written_for(venue: Venue, node: str, written: _ServerConfig | None) -> bool:
    """Return whether a node's last `nats.conf` matches the config, as it does if only the store was emptied."""
    return written is not None and (written.name, written.server_count) == (node, len(venue.server_nodes))


def _check_generation(venue: Venue, data_dir: Path) -> None:
    """Raise ConfigError if the data directory has the logs of a later generation than the configured one.

    The older logs lack the later orders, so a venue on them would issue the same IDs again.
    """
    configured = _settings(venue).generation
    candidates = find_paths(data_dir, "nats*")
    stores = {int(match[1] or 0): it for it in candidates if (match := _STORE_NAME.fullmatch(it.name))}
    for generation, store in sorted(stores.items(), reverse=True):
        if generation > configured and any(it.is_complete for it in read_memberships(store).values()):
            problem = f"{configured}, but {store} has the logs of generation {generation}"
            remedy = f"set generation = {generation}, or a higher one to restore a backup"
            raise ConfigError(f"{venue.file}: jetstream.generation: {problem}; {remedy}")


def _check_store(
    venue: Venue, node: str | None, store: Path, memberships: dict[str, Membership], written: _ServerConfig | None
) -> None:
    """Check the config against a store that has logs. `node` is None if the store's node is not known."""
    settings = _settings(venue)
    if settings.servers and written is None:
        return  # the store is that of an external server
    if (membership := memberships.get(venue.name)) is None:
        name = min(memberships)
        problem = f'"{venue.name}", but {store} has the logs of the venue "{name}"'
        raise ConfigError(f'{venue.file}: venue.name: {problem}; set name = "{name}", or use another data directory')
    if written is not None and written.server_count == 1:
        # Release 1.5 allowed a server to leave its cluster and run alone. Only its logs are up to date then, so treat
        # it as a single server.
        membership = replace(membership, replicas=1, servers=frozenset())
    if membership.servers and written is not None and node not in (None, written.name):
        problem = f"{store} is the store of the server {written.name}"
        remedy = "keep that node's name, or correct --node or --data"
        raise ConfigError(f"{venue.file}: node.{node}: {problem}; {remedy}")
    problems = []
    if not _has_same_servers(venue.server_nodes, membership, written):
        known = (*venue.nodes, *(written.nodes if written else ()))
        problems.append(_explain_servers(venue, f"{store} belongs to {_describe_servers(membership, known)}"))
    elif node is not None and node not in venue.server_nodes:
        remedy = "give the node its server back, or if that store has long been out of use, move it away"
        problems.append(f"node.{node}: has no NATS server, but {store} has logs; {remedy}")
    if settings.replicas != membership.replicas and not _ran_with_fewer_replicas(venue, store.parent, membership):
        problems.append(_explain_replicas(venue, membership, f"the logs in {store}"))
    _raise_if_any(venue, problems)


def _has_same_servers(names: Collection[str], membership: Membership, written: _ServerConfig | None) -> bool:
    """Return whether these are the servers with which a store has run."""
    ids, joined = set(map(derive_server_id, names)), membership.servers
    if not joined:
        return len(names) == 1
    if ids == joined:
        return True
    # The sets may still differ for two harmless reasons:
    # - The store does not know a server that has not started yet.
    # - The store still knows a server that was renamed or removed under release 1.5, and may get its name back.
    # In both cases, the last `nats.conf` shows that the config adds no server.
    if written is None or written.server_count != len(names):
        return False
    known = {*map(derive_server_id, written.nodes), *membership.log_servers}
    has_left_earlier, has_yet_to_start = ids < joined, joined < ids
    return ids <= known and (has_left_earlier or has_yet_to_start)


def _ran_with_fewer_replicas(venue: Venue, data_dir: Path, membership: Membership) -> bool:
    """Return whether the config has fewer replicas than the logs, and the last start did too.

    Release 1.5 accepted a lower number, but applied it only to new logs.
    """
    started = _load_last_start(venue, data_dir)
    return started is not None and _settings(started).replicas == _settings(venue).replicas < membership.replicas


def _load_last_start(venue: Venue, data_dir: Path) -> Venue | None:
    """Return the config with which a node last started in this generation, if it has."""
    deployment = load_deployment(data_dir)
    if deployment is None or deployment.venue.jetstream is None:
        return None
    return deployment.venue if deployment.venue.jetstream.generation == _settings(venue).generation else None


async def _check_new_server(venue: Venue, node: str, data_dir: Path) -> None:
    """Check the config of a server with an empty store against the other running servers.

    This must happen before the server joins, because a cluster never forgets a server that has joined.
    """
    others = [name for name in venue.server_nodes if name != node]
    membership = await fetch_membership({name: _build_login(venue, name, name) for name in others})
    if membership is None:
        return
    problems = []
    if derive_server_id(node) not in membership.servers and not await _is_awaited(venue, node, data_dir, membership):
        servers = _describe_servers(membership, venue.nodes)
        problems.append(_explain_servers(venue, f"the running venue has its logs on {servers}"))
    if _settings(venue).replicas != membership.replicas:
        problems.append(_explain_replicas(venue, membership, "the logs of the running servers"))
    _raise_if_any(venue, problems)


async def _is_awaited(venue: Venue, node: str, data_dir: Path, membership: Membership) -> bool:
    """Return whether a server is an original member of the cluster that has just not started yet.

    That is the case if it replaces no other server, and the other servers already know its node.
    """
    if not membership.servers or not membership.servers <= set(map(derive_server_id, venue.server_nodes)):
        return False
    if (started := _load_last_start(venue, data_dir)) is not None and node not in started.server_nodes:
        return False  # the other servers know this node, but as one without a server
    others = [name for name in venue.server_nodes if name != node]
    return any([await accepts_user(*_build_login(venue, server, node)) for server in others])


def _build_login(venue: Venue, server: str, node: str) -> tuple[JetStreamAddress, str]:
    """Return the address and the user with which the indexer of `node` connects to one server."""
    table, user = venue.nodes[server], name_indexer(node)
    url = f"nats://{join_address(table.host, table.nats_port)}"
    return JetStreamAddress(venue.name, (url,), nats_password(venue, user), _settings(venue).authorities), user


def _describe_servers(membership: Membership, names: Iterable[str]) -> str:
    """Name the servers of a cluster, as far as they are among `names`."""
    if not membership.servers:
        return "a single server"
    named = sorted({name for name in names if derive_server_id(name) in membership.servers})
    if unnamed := len(membership.servers) - len(named):
        named.append(f"{unnamed} under another name")
    return f"the servers {', '.join(named)}"


def _explain_servers(venue: Venue, fact: str) -> str:
    if _settings(venue).servers:
        return f"jetstream.servers: names an external cluster, but {fact}; remove it, and restore the [node] tables"
    return f"node: the NATS servers would be {', '.join(venue.server_nodes)}, but {fact}; {_KEEP_NAMES}"


def _explain_replicas(venue: Venue, membership: Membership, logs: str) -> str:
    found = membership.replicas
    return f"jetstream.replicas: {_settings(venue).replicas}, but {logs} have {found}; set replicas = {found}"


def _raise_if_any(venue: Venue, problems: list[str]) -> None:
    if problems:
        raise ConfigError([*(f"{venue.file}: {problem}" for problem in problems), _MOVE])


def _settings(venue: Venue) -> JetStreamTable:
    assert venue.jetstream is not None
    return venue.jetstream
