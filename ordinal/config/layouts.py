"""Generates the partition and process tables for a config that relies on `venue.layout` (decision 126)."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from exchange.records.ledger.names import TRANSACTOR
from exchange.records.partitions import CLEARING, PartitionKind
from exchange.records.tables import format_value
from exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION, DEFAULT_USER_PARTITION
from exchange.streams.address import JETSTREAM
from ordinal.api.addresses import is_loopback
from ordinal.config.errors import ConfigErrors
from ordinal.config.ports import NODE_PORTS, PURPOSES
from ordinal.config.tables import DEFAULT_PORT_BASE, MAX_PORT_BASE, JetStreamTable
from ordinal.config.venue import PROJECTION, REPLICA_TAGS

PORT_OFFSETS = {
    "order_entry": 1,
    "drop_copy": 2,
    "market_data": 3,
    "nats": 41,
    "route": 51,
    "ledger": 70,
    "http": 80,
    "public": 81,
}
"""The distance of each port from the port base."""
_FIX_PORT_STEP = 10
"""The distance between the FIX ports of two nodes on one host, which keeps each node's three ports together."""

_PROCESSES: dict[str, dict[str, str]] = {
    "standard": {},
    "parallel": {},
    "low-latency": dict.fromkeys(("sequencer", "gateway-1", "matcher-a"), "order-path"),
    "single": dict.fromkeys(("sequencer", "gateway-1", "matcher-a", "clearing-a", "services"), "venue"),
}
"""For each layout, the process in which each group of roles runs. An unlisted group gets a process named after it."""
_CLUSTER_LAYOUTS = ("standard", "parallel")
_SECOND_DISK_PROCESS = "committer-2"
_REFERENCES = (
    ("instrument", "partition", PartitionKind.SYMBOL),
    ("session", "home_partition", PartitionKind.SYMBOL),
    ("participant", "user_partition", PartitionKind.USER),
)
"""The config keys whose value is a partition, as (array table, key, kind of partition)."""
_ALL_ADDRESSES = ("0.0.0.0", "::")


class _Group(NamedTuple):
    roles: list[str]
    ports: list[str]


class _Groups(NamedTuple):
    """The groups of roles that a layout places in processes, by name. The roles of `pairs` lack their replica tag."""

    pairs: dict[str, list[str]]
    gateways: list[_Group]
    services: _Group


def add_layout(text: dict[str, Any], errors: ConfigErrors) -> dict[str, Any]:
    """Return a parsed config with the tables of its `venue.layout`, unless its own process tables place the roles.

    `text` is not yet validated. Invalid values are kept or skipped, so that validation reports each at its own key.
    """
    venue = _as_table(text.get("venue"))
    is_cluster = venue.get("engine") == JETSTREAM
    if _places_own_roles(text, is_cluster):
        if "layout" in venue:
            errors.add("venue.layout", "unused, as [process.NAME] tables place the roles; remove it, or them")
        return text
    if not isinstance(text.get("partition", {}), dict):
        return text
    layout = str(venue.get("layout")) if str(venue.get("layout")) in _PROCESSES else "standard"
    base = venue.get("port_base")
    if not isinstance(base, int) or not 1 <= base <= MAX_PORT_BASE:
        base = DEFAULT_PORT_BASE
    partitions = _list_partitions(text)
    has_public_port = bool(venue.get("public_host") or venue.get("public_url"))
    groups = _list_groups(partitions, _as_table(text.get(PROJECTION)), layout, has_public_port)
    if is_cluster:
        _check_cluster_keys(text, layout, errors)
        nodes, processes = _place_on_nodes(text, groups, base)
        processes = _add_own_processes(processes, text.get("process", {}), errors)
        return text | {"partition": partitions, "node": nodes, "process": processes}
    home = _PROCESSES[layout].get("sequencer", "sequencer")
    partitions = {name: {"home": home} | it if isinstance(it, dict) else it for name, it in partitions.items()}
    return text | {"partition": partitions, "process": _place_on_host(groups, layout, base)}


def _places_own_roles(text: Mapping[str, Any], is_cluster: bool) -> bool:
    """Return whether the config's process tables replace the layout.

    On one host, any process table does. In a cluster, they do only if they run a matcher or a transactor. Otherwise
    they are added to the layout's processes.
    """
    tables = text.get("process")
    if not is_cluster or not isinstance(tables, dict):
        return tables is not None
    kinds = {str(role).partition(":")[0] for table in tables.values() for role in _list_roles(table)}
    return "matcher" in kinds or TRANSACTOR in kinds


def _place_on_host(groups: _Groups, layout: str, base: int) -> dict[str, Any]:
    """Return the process tables of a venue on one host."""
    tags = REPLICA_TAGS[:1] if layout == "single" else REPLICA_TAGS
    named = {
        "sequencer": _Group(["sequencer"], []),
        **{f"{name}-{tag}": _Group(_tag_roles(it, tag), []) for name, it in groups.pairs.items() for tag in tags},
        **{f"gateway-{number}": gateway for number, gateway in enumerate(groups.gateways, 1)},
        "services": groups.services,
    }
    processes: dict[str, Any] = {}
    for group, (roles, ports) in named.items():
        table = processes.setdefault(_PROCESSES[layout].get(group, group), {"runs": []})
        table["runs"] += [role for role in roles if role not in table["runs"]]
        table |= {f"{port}_port": base + PORT_OFFSETS[port] for port in ports}
    return processes


class _HostPorts:
    """Assigns the ports on one host. The first node there gets the usual ports, and later nodes the next free ones."""

    def __init__(self, base: int) -> None:
        self._base = base
        self._taken: set[int] = set()

    def take(self, keys: Iterable[str]) -> dict[str, int]:
        """Return a free port for each of these keys, such as `http_port`."""
        ports = {}
        for key in keys:
            name = key.removesuffix("_port")
            port = self._base + PORT_OFFSETS[name]
            while port in self._taken:
                port += _FIX_PORT_STEP if name in PURPOSES else 1
            self._taken.add(port)
            ports[key] = port
        return ports


def _place_on_nodes(text: Mapping[str, Any], groups: _Groups, base: int) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the node and process tables of a cluster.

    A node's processes and ports depend only on the nodes listed before it. Appending a node therefore changes no
    existing node.
    """
    nodes, servers = dict(_as_table(text.get("node"))), _count_servers(text)
    names = list(nodes) or [""]  # validation then reports only the missing nodes
    processes: dict[str, Any] = {}
    for index, (name, roles) in enumerate(groups.pairs.items()):
        for tag, node in zip(REPLICA_TAGS, _choose_pair_nodes(names, servers, index), strict=False):
            processes[f"{name}-{tag}"] = {"node": node, "runs": _tag_roles(roles, tag)}
    hosts: dict[str, _HostPorts] = defaultdict(lambda: _HostPorts(base))
    for number, node in enumerate(names, 1):
        host = hosts[str(_as_table(nodes.get(node)).get("host"))]
        if number <= servers and isinstance(nodes.get(node), dict):
            nodes[node] = host.take(NODE_PORTS) | nodes[node]
        gateway_ports = host.take(f"{port}_port" for port in groups.gateways[0].ports)
        for count, gateway in enumerate(groups.gateways, 1):
            name = f"gateway-{number}" if count == 1 else f"gateway-{number}-{count}"
            processes[name] = {"node": node, "runs": gateway.roles} | gateway_ports
        service_ports = host.take(f"{port}_port" for port in groups.services.ports)
        processes[f"services-{number}"] = {"node": node, "runs": groups.services.roles} | service_ports
    return nodes, processes


def _add_own_processes(placed: dict[str, Any], own: dict[str, Any], errors: ConfigErrors) -> dict[str, Any]:
    """Merge the config's process tables into the layout's. A table replaces the layout's process of the same name."""
    for name, table in own.items():
        if name in placed and _as_table(table).get("node") not in (None, node := placed[name]["node"]):
            errors.add(f"process.{name}", f"the layout has this process on {node}; choose another name, or that node")
    return placed | own


def _count_servers(text: Mapping[str, Any]) -> int:
    """Return how many nodes get a NATS server: one for each replica of the log, unless the servers are external."""
    settings = _as_table(text.get(JETSTREAM))
    if settings.get("servers"):
        return 0
    replicas = settings.get("replicas")
    return replicas if isinstance(replicas, int) else JetStreamTable().replicas


def _choose_pair_nodes(nodes: Sequence[str], servers: int, index: int) -> Sequence[str]:
    """Return the nodes for replicas a and b of the pair with this index. A single node runs only replica a.

    The pairs are spread round-robin over the nodes that have a NATS server. An appended node never gets a server, so it
    moves no pair.
    """
    if not len(REPLICA_TAGS) <= servers <= len(nodes):
        return nodes[: len(REPLICA_TAGS)]
    return nodes[index % servers], nodes[(index - 1) % servers]


def _check_cluster_keys(text: Mapping[str, Any], layout: str, errors: ConfigErrors) -> None:
    """Reject the values that suit a single host, but not the layout of a cluster."""
    nodes, servers = _as_table(text.get("node")), _count_servers(text)
    if layout not in _CLUSTER_LAYOUTS:
        allowed = " or ".join(map(format_value, _CLUSTER_LAYOUTS))
        errors.add("venue.layout", f'"{layout}" is not allowed on JetStream; allowed: {allowed}')
    if 0 < len(nodes) < servers:
        remedy = "add [node.NAME] tables, or set fewer replicas; with 1, the venue does not survive the loss of a node"
        errors.add("jetstream.replicas", f"{servers} replicas need as many nodes, not {len(nodes)}; {remedy}")
    public_host = str(text["venue"].get("public_host", ""))
    hosts = {str(_as_table(table).get("host")) for table in nodes.values()}
    if public_host and len(hosts) > 1 and public_host not in _ALL_ADDRESSES and not is_loopback(public_host):
        problem = f"{format_value(public_host)} is not allowed, as every node listens there"
        errors.add("venue.public_host", f'{problem}; allowed: "0.0.0.0", "::" or a loopback address')


def add_second_disk(text: dict[str, Any], errors: ConfigErrors) -> dict[str, Any]:
    """Return a parsed config with a committer for `durability.second_disk`. By default, durability needs both disks.

    `text` has the tables of its layout, and is not yet validated.
    """
    durability, processes = _as_table(text.get("durability")), _as_table(text.get("process"))
    directory, key = durability.get("second_disk"), "durability.second_disk"
    if not directory or not isinstance(directory, str):
        return text
    if _as_table(text.get("venue")).get("engine") == JETSTREAM:
        errors.add(key, "unused, as a cluster keeps the log on several hosts; remove it")
    elif _SECOND_DISK_PROCESS in processes:
        errors.add(key, f"not allowed with [process.{_SECOND_DISK_PROCESS}]; remove one of them")
    elif sum("sequencer" in _list_roles(table) for table in processes.values()) > 1:
        errors.add(key, "not allowed with several sequencers; give each a process that runs committer")
    else:
        committer = {_SECOND_DISK_PROCESS: {"runs": ["committer"], "directory": directory}}
        return text | {"process": processes | committer, "durability": {"settle_level": 2} | durability}
    return text


def _list_roles(process: object) -> list[object]:
    roles = _as_table(process).get("runs")
    return roles if isinstance(roles, list) else []


def _as_table(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _list_partitions(text: Mapping[str, Any]) -> dict[str, Any]:
    """Return the partition tables. They do not depend on the engine, so that a log can move to the other one."""
    declared = text.get("partition", {})
    names = [DEFAULT_SYMBOL_PARTITION, DEFAULT_USER_PARTITION, *declared, *_list_named_partitions(text)]
    if text.get("asset"):
        names.append(CLEARING)
    return {name: declared.get(name, {}) for name in names}


def _list_named_partitions(text: Mapping[str, Any]) -> list[str]:
    """Return the partitions that entries name, in an order that does not depend on the order of the entries."""
    names: set[str] = set()
    for table, key, kind in _REFERENCES:
        entries = text[table] if isinstance(text.get(table), list) else []
        values = (_as_table(entry).get(key) for entry in entries)
        names.update(kind.select([value for value in values if isinstance(value, str)]))
    return sorted(names, key=lambda name: (len(name), name))


def _list_groups(
    partitions: Mapping[str, object], projections: Iterable[str], layout: str, has_public_port: bool
) -> _Groups:
    """Return the groups of roles that a layout places in processes.

    The groups `clearing`, `transactor` and `services` are off the order path, and work in long batches. Layouts for
    which latency matters therefore give them processes of their own (architecture, rule 16).
    """
    symbol = PartitionKind.SYMBOL.select(partitions)
    is_parallel = layout == "parallel"
    if is_parallel:
        pairs = {f"matcher-{name.removeprefix('sym-')}": _list_matching_roles([name]) for name in symbol}
    else:
        pairs = {"matcher": _list_matching_roles(symbol)}
    pairs["clearing"] = [f"marketdata:{name}" for name in symbol] + [f"{PROJECTION}:{name}" for name in projections]
    services = _Group(["gateway", "monitor"], ["market_data", "http"])
    if has_public_port:
        services.ports.append("public")
    if CLEARING in partitions:
        pairs["clearing"] += [f"clearer:{name}" for name in symbol]
        pairs.setdefault("transactor" if is_parallel else "clearing", []).append(f"transactor:{CLEARING}")
        pairs["clearing"] += [f"risk:{CLEARING}", f"clock:{CLEARING}"]
        services.roles.append("ledger")
        services.ports.append("ledger")
    gateway = _Group(["gateway"], ["order_entry", "drop_copy"])
    return _Groups(pairs, [gateway] * (len(symbol) if is_parallel else 1), services)


def _tag_roles(roles: Iterable[str], tag: str) -> list[str]:
    return [f"{role}:{tag}" for role in roles]


def _list_matching_roles(partitions: Sequence[str]) -> list[str]:
    return [f"{kind}:{name}" for kind in ("matcher", "partitioner", "clock") for name in partitions]
