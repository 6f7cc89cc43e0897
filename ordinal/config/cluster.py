"""Validation of the keys that depend on the engine: nodes, NATS servers and the placement of processes."""

import re
from collections.abc import Mapping
from typing import Any

from exchange.hosting.process_config import INDEXER
from exchange.records.tables import format_value, list_keys
from exchange.streams.address import JETSTREAM
from ordinal.api.addresses import is_loopback
from ordinal.config.entity_checks import check_one_of
from ordinal.config.errors import ConfigErrors
from ordinal.config.ports import NODE_PORTS
from ordinal.config.tables import NodeTable, PartitionTable
from ordinal.config.venue import Venue

_NODE_NAME = re.compile(r"[a-z][a-z0-9-]{0,23}")
_LOCAL_KEYS = {
    "venue.host": "ports listen on the host of their [node.NAME]",
    "durability.settle_level": "a record is durable once a quorum of NATS servers has stored it",
    "partition.*.home": "the NATS servers store every partition",
    "process.*.sequencer_transport": "processes connect to the NATS servers",
}
"""The keys that only the local engine reads, each with the reason why JetStream does not need it."""


def check_engine_keys(text: Mapping[str, Any], errors: ConfigErrors) -> None:
    """Reject the keys of the engine that the venue does not use. The tables of `text` must be valid."""
    if text.get("venue", {}).get("engine") != JETSTREAM:
        tables = [name for name in (JETSTREAM, "node") if name in text]
        for key in (*tables, *_find_keys(text, "process.*.node")):
            errors.add(key, f'unused; requires venue.engine = "{JETSTREAM}"')
        for name, table in text["partition"].items():
            if "home" not in table:
                allowed = list_keys(PartitionTable)["home"].allowed
                errors.add(f"partition.{name}.home", f"missing; allowed: {allowed}")
        return
    for pattern, reason in _LOCAL_KEYS.items():
        for key in _find_keys(text, pattern):
            errors.add(key, f"unused on JetStream, where {reason}; remove it")
    if text.get("durability", {}).get("history") == "archive":
        errors.add("durability.history", '"archive" is not allowed on JetStream; allowed: "keep" or "remove"')
    for name, table in text["process"].items():
        for role in sorted({"sequencer", "committer"}.intersection(table["runs"])):
            errors.add(f"process.{name}.runs", f"{role} is not allowed on JetStream; remove the process")
        if name.startswith(f"{INDEXER}-"):
            errors.add(f"process.{name}", f"invalid name; {INDEXER}-NODE is reserved for each node's indexer")
        if "node" not in table:
            errors.add(f"process.{name}.node", f"missing; allowed: {', '.join(text['node'])}")


def _find_keys(text: Mapping[str, Any], pattern: str) -> list[str]:
    """Return the keys of `text` that match `TABLE.KEY` or `TABLE.*.KEY`."""
    table, *wildcard, key = pattern.split(".")
    if not wildcard:
        return [pattern] if key in text.get(table, {}) else []
    return [f"{table}.{name}.{key}" for name, keys in text[table].items() if key in keys]


def check_cluster(venue: Venue, errors: ConfigErrors) -> None:
    """Check a JetStream venue's nodes and servers, and that the replicas of a pair run on different nodes."""
    if venue.jetstream is None:
        return
    for name, node in venue.nodes.items():
        if not _NODE_NAME.fullmatch(name):
            errors.add(f"node.{name}", "invalid name; allowed: 1 to 24 of a-z 0-9 -, starting with a letter")
        for key in NODE_PORTS:
            if venue.jetstream.servers and key in node.ports:
                errors.add(f"node.{name}.{key}", "unused, as jetstream.servers names an external cluster; remove it")
            elif not venue.jetstream.servers and node.ports and key not in node.ports:
                errors.add(f"node.{name}.{key}", f"missing; allowed: {list_keys(NodeTable)[key].allowed}")
    if not venue.jetstream.servers and len(venue.server_nodes) < venue.jetstream.replicas:
        message = f"{venue.jetstream.replicas}, but {len(venue.server_nodes)} nodes have a nats_port"
        errors.add("jetstream.replicas", f"{message}; add servers, set jetstream.servers, or use fewer replicas")
    placed: dict[tuple[str, str | None, str | None], str] = {}
    for process in venue.processes.values():
        key = f"process.{process.name}.node"
        errors.extend(check_one_of(key, str(process.node), venue.nodes))
        for role in (role for role in process.roles if role.tag is not None):
            other = placed.setdefault((role.kind, role.partition, process.node), process.name)
            if other != process.name:
                message = f"{process.node} also runs the other replica of {role.kind}:{role.partition}, in {other}"
                errors.add(key, f"{message}; choose another node")
                break


def check_cluster_tls(venue: Venue, plain_tcp: bool, errors: ConfigErrors) -> None:
    """Check the TLS keys of `[jetstream]`. Reject plain TCP to a non-loopback server unless `plain_tcp` allows it."""
    settings = venue.jetstream
    if settings is None:
        return
    for key in ("certificate", "key"):
        needed = settings.authorities is not None and not settings.servers
        if needed and getattr(settings, key) is None:
            errors.add(f"jetstream.{key}", f"missing; allowed: {list_keys(type(settings))[key].allowed}")
        elif not needed and getattr(settings, key) is not None:
            errors.add(f"jetstream.{key}", "unused; requires jetstream.authorities, and no jetstream.servers")
    if settings.authorities is not None or plain_tcp:
        return
    hosts = {f"node.{name}.host": [node.host, venue.host or node.host] for name, node in venue.server_nodes.items()}
    hosts["jetstream.servers"] = [url.removeprefix("nats://").rpartition(":")[0] for url in settings.servers]
    for key, names in hosts.items():
        if exposed := [name for name in names if not is_loopback(name.strip("[]"))]:
            others = "a loopback address such as 127.0.0.1, jetstream.authorities, or venue.plain_tcp = true"
            errors.add(key, f"{format_value(exposed[0])} is not allowed with plain TCP to NATS; allowed: {others}")
