"""A cluster without process tables: the config of `ordinal init`, the engine and a table for each node."""

import shutil
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import pytest

from ordinal.cli.init_command import init
from ordinal.config.loader import load_venue
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError
from tests.kit.configs import CLUSTER, EXTERNAL_SERVERS, replace_once

Loader = Callable[..., Venue]
NAMES = ("paris", "n2", "zurich", "a1", "n10", "b")
"""Their order in the config differs from that of their names."""
HOSTS = tuple(f"10.0.0.{number}" for number in range(1, len(NAMES) + 1))
ONE_HOST = ("127.0.0.1",) * len(NAMES)
MORE_ROLES = """
[partition.user-7]

[[instrument]]
symbol = "HOTL"
partition = "sym-3"
tick = "0.01"
lot = "1"
largest_order = 1000

[projection.hotl]
partition = "sym-3"
records = "trade"
"""
GATEWAY = '[process.{}]\nnode = "a1"\nruns = ["gateway"]\norder_entry_port = 7001\n'


@pytest.fixture(scope="module")
def templates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("init")
    for template in ("spot", "prediction"):
        init(directory / template, template)
    return directory


@pytest.fixture
def load(templates: Path, tmp_path: Path) -> Loader:
    """Return a function that loads a config of `ordinal init` with a node on each of `hosts`, or else as it is."""

    def load_config(hosts: Sequence[str], keys: str = "", tables: str = "", template: str = "spot") -> Venue:
        shutil.copy(templates / template / "venue.credentials.toml", tmp_path)
        engine = 'engine = "jetstream"\n' if hosts else ""
        text = (templates / template / "venue.toml").read_text()
        text = replace_once(text, ("[venue]\n", f"[venue]\n{engine}{keys}\n"))
        text += "".join(f'[node.{name}]\nhost = "{host}"\n' for name, host in zip(NAMES, hosts, strict=False))
        (tmp_path / "venue.toml").write_text(text + tables)
        return load_venue(tmp_path / "venue.toml")

    return load_config


def list_services(venue: Venue, lost: str = "") -> set[object]:
    """Return the kinds of ports and roles that remain without one node."""
    processes = [process for process in venue.processes.values() if process.node != lost]
    return {it for one in processes for it in (*one.ports, *((role.kind, role.partition) for role in one.roles))}


def list_ports(venue: Venue, node: str) -> list[int]:
    ports = {port for it in venue.processes.values() if it.node == node for port in it.ports.values()}
    return sorted(ports.union(venue.nodes[node].ports.values()))


def list_processes(venue: Venue, node: str) -> list[str]:
    return [name for name, process in venue.processes.items() if process.node == node]


def test_each_host_has_the_ports_of_a_single_host_and_the_first_three_have_a_server(load: Loader) -> None:
    venue = load(HOSTS[:4])
    assert {node: list_processes(venue, node) for node in venue.nodes} == {
        "paris": ["indexer-paris", "matcher-a", "clearing-b", "gateway-1", "services-1"],
        "n2": ["indexer-n2", "clearing-a", "gateway-2", "services-2"],
        "zurich": ["indexer-zurich", "matcher-b", "gateway-3", "services-3"],
        "a1": ["indexer-a1", "gateway-4", "services-4"],
    }
    with_server, without = [9001, 9002, 9003, 9041, 9051, 9070, 9080], [9001, 9002, 9003, 9070, 9080]
    assert [list_ports(venue, node) for node in venue.nodes] == [with_server, with_server, with_server, without]


def test_nodes_on_one_host_take_the_next_free_ports(load: Loader) -> None:
    assert [list_ports(load_venue(CLUSTER, 7000), node) for node in ("n1", "n2", "n3")] == [
        [7001, 7002, 7003, 7041, 7051, 7070, 7080],
        [7011, 7012, 7013, 7042, 7052, 7071, 7081],
        [7021, 7022, 7023, 7043, 7053, 7072, 7082],
    ]
    venue = load(ONE_HOST[:5], 'public_host = "127.0.0.1"', "[jetstream]\nreplicas = 5")
    assert list_ports(venue, "n10") == [9045, 9055, 9061, 9062, 9063, 9074, 9088, 9089]


@pytest.mark.parametrize("template", ["spot", "prediction"])
@pytest.mark.parametrize("keys", ["", 'layout = "parallel"\npublic_url = "https://venue.example.com"'])
def test_cluster_has_the_partitions_roles_and_ports_of_one_host(load: Loader, template: str, keys: str) -> None:
    host, cluster = (load(hosts, keys, MORE_ROLES, template) for hosts in ((), HOSTS[:3]))
    assert list(cluster.partitions) == list(host.partitions)
    assert list_services(cluster) ^ list_services(host) == {("indexer", None), ("sequencer", None)}


@pytest.mark.parametrize("hosts", [HOSTS, ONE_HOST], ids=["separate", "shared"])
@pytest.mark.parametrize("layout", ["standard", "parallel"])
@pytest.mark.parametrize(
    ("servers", "fewest"),
    [("", 3), ("[jetstream]\nreplicas = 1", 1), ("[jetstream]\nreplicas = 5", 5), (EXTERNAL_SERVERS, 1)],
    ids=["three", "one", "five", "external"],
)
def test_added_node_changes_no_other_and_any_node_may_be_lost(
    load: Loader, hosts: Sequence[str], layout: str, servers: str, fewest: int
) -> None:
    keys = f'layout = "{layout}"\npublic_host = "0.0.0.0"'
    load_nodes = partial(load, keys=keys, tables=MORE_ROLES + servers)
    before = load_nodes(hosts[:fewest])
    for count in range(fewest + 1, len(hosts) + 1):
        venue = load_nodes(hosts[:count])
        assert {name: it for name, it in venue.processes.items() if it.node in before.nodes} == before.processes
        assert venue.server_nodes == before.server_nodes
        before = venue
    for count in range(max(fewest, 2), len(hosts) + 1):
        venue = load_nodes(hosts[:count])
        assert [node for node in venue.nodes if list_services(venue, node) != list_services(venue)] == []


def test_stated_ports_and_processes_change_only_themselves(load: Loader) -> None:
    auditor = '[process.auditor]\nnode = "n2"\nruns = ["auditor:sym-1"]\n'
    venue = load(HOSTS[:4], tables=f"nats_port = 4222\nroute_port = 6222\n{auditor}{GATEWAY.format('gateway-4')}")
    assert list_ports(venue, "a1") == [4222, 6222, 7001, 9003, 9070, 9080]
    assert list_processes(venue, "n2") == ["indexer-n2", "clearing-a", "gateway-2", "services-2", "auditor"]
    assert load(HOSTS[:3], tables="nats_port = 4222").nodes["zurich"].ports == {"nats_port": 4222, "route_port": 9051}


@pytest.mark.parametrize(
    ("count", "keys", "tables", "expected"),
    [
        (0, 'engine = "jetstream"', "", "node: missing; allowed: at least one [node.NAME]"),
        (2, "", "", "jetstream.replicas: 3 replicas need as many nodes, not 2; add [node.NAME] tables, or set fewer "
            "replicas; with 1, the venue does not survive the loss of a node"),
        (3, "", "[node.n4]", "node.n4.host: missing; allowed: the node's address or host name, in quotes"),
        (3, 'layout = "single"', "",
            'venue.layout: "single" is not allowed on JetStream; allowed: "standard" or "parallel"'),
        (3, 'host = "10.0.0.1"', "",
            "venue.host: unused on JetStream, where ports listen on the host of their [node.NAME]; remove it"),
        (3, 'public_host = "10.0.0.1"', "", 'venue.public_host: "10.0.0.1" is not allowed, as every node listens '
            'there; allowed: "0.0.0.0", "::" or a loopback address'),
        (3, "", '[durability]\nsecond_disk = "/second"',
            "durability.second_disk: unused, as a cluster keeps the log on several hosts; remove it"),
        (4, "", GATEWAY.format("gateway-3"),
            "process.gateway-3: the layout has this process on zurich; choose another name, or that node"),
    ],
)  # fmt: skip
def test_each_error_names_the_key_and_the_remedy(
    load: Loader, tmp_path: Path, count: int, keys: str, tables: str, expected: str
) -> None:
    with pytest.raises(ConfigError) as caught:
        load(HOSTS[:count], keys, tables)
    assert list(caught.value.lines) == [f"{tmp_path}/venue.toml: {expected}"]
