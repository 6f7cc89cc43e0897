"""The partitions and processes of a config without `[process.NAME]` tables (decision 126)."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from exchange.records.partitions import CLEARING, PartitionKind
from exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION, DEFAULT_USER_PARTITION
from exchange.streams.address import JETSTREAM
from ordinal.config.errors import ConfigErrors
from ordinal.config.tables import DEFAULT_PORT_BASE
from ordinal.config.venue import PROJECTION, REPLICA_TAGS

PORT_OFFSETS = {"order_entry": 1, "drop_copy": 2, "market_data": 3, "ledger": 70, "http": 80, "public": 81}
"""The distance of each port from the port base."""

_PROCESSES: dict[str, dict[str, str]] = {
    "standard": {},
    "parallel": {},
    "low-latency": dict.fromkeys(("sequencer", "gateway-1", "matcher-a"), "order-path"),
    "single": dict.fromkeys(("sequencer", "gateway-1", "matcher-a", "clearing-a", "services"), "venue"),
}
"""By layout, the process of each group of roles. A group that is not listed has a process of its own name."""
_SECOND_DISK_PROCESS = "committer-2"
_REFERENCES = (
    ("instrument", "partition", PartitionKind.SYMBOL),
    ("session", "home_partition", PartitionKind.SYMBOL),
    ("participant", "user_partition", PartitionKind.USER),
)
"""The array tables that name a partition, with the key and the kind of partition."""


class _Group(NamedTuple):
    roles: list[str]
    ports: list[str]


def add_layout(text: dict[str, Any], errors: ConfigErrors) -> dict[str, Any]:
    """Return a parsed config with the tables of its `venue.layout`, unless it has process tables or uses JetStream.

    `text` is not yet validated. Invalid values are kept or skipped, so that validation reports each at its own key.
    """
    venue, declared = _as_table(text.get("venue")), text.get("partition", {})
    is_cluster = venue.get("engine") == JETSTREAM
    if "process" in text or is_cluster:
        if "layout" in venue:
            remedy = "a cluster needs them, so remove it" if is_cluster else "remove it, or them"
            errors.add("venue.layout", f"unused, as [process.NAME] tables place the roles; {remedy}")
        return text
    if not isinstance(declared, dict):
        return text
    layout = str(venue.get("layout")) if str(venue.get("layout")) in _PROCESSES else "standard"
    home = _PROCESSES[layout].get("sequencer", "sequencer")
    names = (DEFAULT_SYMBOL_PARTITION, DEFAULT_USER_PARTITION, *declared, *_list_named_partitions(text))
    all_names = [*names, CLEARING] if text.get("asset") else names
    tables = {name: declared.get(name, {}) for name in all_names}
    partitions = {name: {"home": home} | it if isinstance(it, dict) else it for name, it in tables.items()}
    base = venue.get("port_base")
    if not isinstance(base, int) or not 1 <= base <= 65535 - max(PORT_OFFSETS.values()):
        base = DEFAULT_PORT_BASE
    has_public_port = bool(venue.get("public_host") or venue.get("public_url"))
    groups = _list_groups(partitions, _as_table(text.get(PROJECTION)), layout, has_public_port)
    processes: dict[str, Any] = {}
    for group, (roles, ports) in groups.items():
        table = processes.setdefault(_PROCESSES[layout].get(group, group), {"runs": []})
        table["runs"] += [role for role in roles if role not in table["runs"]]
        table |= {f"{port}_port": base + PORT_OFFSETS[port] for port in ports}
    return text | {"partition": partitions, "process": processes}


def add_second_disk(text: dict[str, Any], errors: ConfigErrors) -> dict[str, Any]:
    """Return a parsed config with the committer of its `durability.second_disk`, which by default settles every record.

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
) -> dict[str, _Group]:
    """Return the groups of roles that a layout places in processes.

    No order waits for the `clearing` and `transactor` groups or for `services`. They work in long batches, and so have
    processes of their own wherever latency matters (architecture, rule 16).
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
    tags = REPLICA_TAGS[:1] if layout == "single" else REPLICA_TAGS
    gateways = len(symbol) if is_parallel else 1
    return {
        "sequencer": _Group(["sequencer"], []),
        **{f"{name}-{tag}": _Group([f"{role}:{tag}" for role in pairs[name]], []) for name in pairs for tag in tags},
        **{f"gateway-{number + 1}": _Group(["gateway"], ["order_entry", "drop_copy"]) for number in range(gateways)},
        "services": services,
    }


def _list_matching_roles(partitions: Sequence[str]) -> list[str]:
    return [f"{kind}:{name}" for kind in ("matcher", "partitioner", "clock") for name in partitions]
