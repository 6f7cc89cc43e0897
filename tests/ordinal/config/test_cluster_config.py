"""The config of a JetStream venue: its validation, its process plan and its NATS users."""

from pathlib import Path

import pytest

from ordinal.config.loader import load_venue
from ordinal.config.nats_config import format_server_config, user_permissions
from ordinal.config.process_plan import peer_config, plan_processes
from ordinal.errors import ConfigError
from ordinal.supervisor.node import write_process_config
from tests.kit.configs import (
    CLEARING_DEMO,
    CLUSTER,
    EXTERNAL_SERVERS,
    NO_SERVERS,
    SEPARATE_CLUSTER,
    format_node,
    write_cluster,
)
from tests.ordinal.config.errors import config_errors


def cluster_errors(directory: Path, *replacements: tuple[str, str], append: str = "") -> list[str]:
    with pytest.raises(ConfigError) as caught:
        load_venue(write_cluster(directory, *replacements, append=append), plain_tcp=False)
    return [line.removeprefix(f"{directory}/venue.toml: ") for line in caught.value.lines]


def test_cluster_has_the_market_of_the_demo() -> None:
    cluster, demo = load_venue(CLUSTER), load_venue(CLEARING_DEMO)
    for name in ("instruments", "participants", "sessions", "assets", "bots", "bot_instruments", "password_hashes"):
        assert getattr(cluster, name) == getattr(demo, name), name
    assert sorted(cluster.decoder_pairs) == sorted(demo.decoder_pairs)


def test_a_node_runs_its_own_processes_and_prefers_its_own_server(tmp_path: Path) -> None:
    venue = load_venue(
        write_cluster(tmp_path, ('"127.0.0.1"\nnats_port = 9042', '"127.0.0.2"\nnats_port = 9042')), 7000
    )
    plan = plan_processes(venue, tmp_path, "n2")
    assert list(plan) == ["indexer-n2", "clearing-a", "gateway-2", "monitor-2"]
    config = plan["gateway-2"]
    assert config.gateway is not None
    assert config.jetstream is not None
    assert (config.gateway.host, config.gateway.ports["order_entry"], config.sequencers) == ("127.0.0.2", 7011, {})
    assert config.jetstream.servers == ("nats://127.0.0.2:7042", "nats://127.0.0.1:7041", "nats://127.0.0.1:7043")


def test_each_user_partition_is_assigned_to_the_gateways_of_three_nodes(tmp_path: Path) -> None:
    def list_read_on_demand(*added_nodes: str) -> dict[str, tuple[str, ...]]:
        tables = "".join(format_node(name, index) for index, name in enumerate(added_nodes, 3))
        plan = plan_processes(load_venue(write_cluster(tmp_path, append=tables)), tmp_path)
        return {name: config.gateway.read_on_demand for name, config in plan.items() if config.gateway is not None}

    assert list_read_on_demand("n4") == {"gateway-1": (), "gateway-2": (), "gateway-n4": ()}
    assert list_read_on_demand("n4", "n5", "n6") == {
        "gateway-1": ("user-2",),
        "gateway-2": (),
        "gateway-n4": (),
        "gateway-n5": ("user-1",),
        "gateway-n6": ("user-1", "user-2"),
    }


def test_a_command_prefers_the_server_of_its_data_directory_or_else_of_its_host(tmp_path: Path) -> None:
    elsewhere = ('"127.0.0.1"\nnats_port = 9041', '"192.0.2.1"\nnats_port = 9041')
    venue = load_venue(write_cluster(tmp_path, elsewhere), 7000, plain_tcp=True)
    for config in plan_processes(venue, tmp_path / "data" / "n3", "n3").values():
        write_process_config(config)

    def list_ports(data: str) -> list[str]:
        return [url[-4:] for url in peer_config(venue, tmp_path / data, "operator").jetstream.servers]

    assert list_ports("data/n3") == list_ports("data") == ["7043", "7041", "7042"]
    assert list_ports("unused") == ["7042", "7041", "7043"]


def test_each_process_gets_only_its_own_password(tmp_path: Path) -> None:
    venue = load_venue(CLUSTER)
    configs = [*plan_processes(venue, tmp_path).values(), peer_config(venue, tmp_path, "operator")]
    passwords = {config.name: str(config.jetstream and config.jetstream.password) for config in configs}
    for config in configs:
        text = config.to_json()
        assert [name for name, password in passwords.items() if password in text] == [config.name]
        assert venue.secrets["jetstream"] not in text


def test_external_cluster_replaces_the_servers_of_the_nodes(tmp_path: Path) -> None:
    venue = load_venue(write_cluster(tmp_path, *NO_SERVERS, append=EXTERNAL_SERVERS), 7000)
    address = peer_config(venue, tmp_path, "observer").jetstream
    assert address is not None
    assert (address.servers, address.replicas) == (("nats://127.0.0.1:4222",), 3)


def test_users_may_write_only_their_own_streams() -> None:
    def writes(user: str) -> list[str]:
        published = user_permissions(load_venue(SEPARATE_CLUSTER))[user].publish
        return [subject.removeprefix("ordinal.cluster.log.") for subject in published if ".log." in subject]

    assert writes("observer") == writes("monitor-1") == []
    assert [subject for subject in writes("gateway-1") if subject.startswith("sym-1")] == [
        "sym-1.data.gateways.>",
        "sym-1.data.orders.>",
    ]
    assert [subject for subject in writes("operator") if subject.startswith(("sym-1", "session"))] == [
        "session.permanent._time",
        "sym-1.data.moved-orders",
        "sym-1.permanent._time",
        "sym-1.permanent.emergency.operator",
        "sym-1.permanent.emergency.operator.>",
        "sym-1.permanent.operator",
        "sym-1.permanent.refdata",
    ]
    assert {subject.rpartition(".")[2] for subject in writes("indexer-n1")} == {"index", "floor"}


def test_servers_sync_every_write() -> None:
    assert '"sync_interval": "always"' in format_server_config(load_venue(CLUSTER), "n1", Path("/store"))


@pytest.mark.parametrize(
    ("replacements", "append", "expected"),
    [
        ([('matcher-b]\nnode = "n3"', 'matcher-b]\nnode = "n1"')], "", [
            "process.matcher-b.node: n1 also runs the other replica of matcher:sym-1, in matcher-a; "
            "choose another node",
        ]),
        ([('node = "n1"\n', "")], "", ["process.matcher-a.node: missing; allowed: n1, n2, n3"]),
        ([('node = "n1"', 'node = "n9"')], "", ['process.matcher-a.node: "n9" is not allowed; allowed: n1, n2, n3']),
        ([], '[process.log]\nnode = "n1"\nruns = ["sequencer"]', [
            "process.log.runs: sequencer is not allowed on JetStream; remove the process",
        ]),
        ([("process.monitor-1", "process.indexer-n1")], "", [
            "process.indexer-n1: invalid name; indexer-NODE is reserved for each node's indexer",
        ]),
        ([("[partition.sym-1]", '[partition.sym-1]\nhome = "n1"')], "", [
            "partition.sym-1.home: unused on JetStream, where the NATS servers store every partition; remove it",
        ]),
        ([('comp_id = "ACME-1"', 'comp_id = "ACME-1"\ncommitted = 1')], "", [
            "session[ACME-1].committed: unused on JetStream, which has one durability level; remove it",
        ]),
        ([], '[durability]\nsettle_level = 1\nhistory = "archive"', [
            "durability.settle_level: unused on JetStream, where a record is durable once a quorum of NATS servers "
            "has stored it; remove it",
            'durability.history: "archive" is not allowed on JetStream; allowed: "keep" or "remove"',
        ]),
        (NO_SERVERS[:1], "", [
            "jetstream.replicas: 3, but 2 nodes have a nats_port; add servers, set jetstream.servers, "
            "or use fewer replicas",
        ]),
        ([("route_port = 9051\n", "")], "", [
            "node.n1.route_port: missing; allowed: a port, 1 to 65535, for the other NATS servers",
        ]),
        ([*NO_SERVERS[1:], ("route_port = 9051\n", "")], EXTERNAL_SERVERS, [
            "node.n1.nats_port: unused, as jetstream.servers names an external cluster; remove it",
        ]),
        ([("[venue]\n", '[venue]\nlayout = "parallel"\n')], "", [
            "venue.layout: unused, as [process.NAME] tables place the roles; remove it, or them",
        ]),
        ([("nats_port = 9042", "nats_port = 9041")], "", [
            "node.n2.nats_port: 9041 is used by node n1; choose another port",
        ]),
        ([("order_entry_port = 9011", "order_entry_port = 9041")], "", [
            "process.gateway-2.order_entry_port: 9041 is used by node n1; choose another port",
        ]),
        ([('host = "127.0.0.1"', 'host = "10.0.0.1"')], "", [
            'node.n1.host: "10.0.0.1" is not allowed with plain TCP; allowed: a loopback address such as 127.0.0.1, '
            "a table [tls], or venue.plain_tcp = true (--plain-tcp)",
            'node.n1.host: "10.0.0.1" is not allowed with plain TCP to NATS; allowed: a loopback address such as '
            "127.0.0.1, jetstream.authorities, or venue.plain_tcp = true",
        ]),
        ([], '[jetstream]\nkey = "nats.key"', [
            "jetstream.key: unused; requires jetstream.authorities, and no jetstream.servers",
        ]),
        ([], '[jetstream]\nauthorities = "none.pem"', [
            "jetstream.authorities: No such file or directory; allowed: a file of PEM certificates",
        ]),
    ],
)  # fmt: skip
def test_each_error_names_the_key_and_the_remedy(
    tmp_path: Path, replacements: list[tuple[str, str]], append: str, expected: list[str]
) -> None:
    assert cluster_errors(tmp_path, *replacements, append=f"\n{append}") == expected


def test_cluster_needs_a_secret(tmp_path: Path) -> None:
    credentials = CLEARING_DEMO.with_suffix(".credentials.toml")
    assert cluster_errors(tmp_path, ("cluster.credentials.toml", str(credentials))) == [
        f"{credentials}: secrets.jetstream: missing; allowed: 32 or more random characters (openssl rand -hex 32)"
    ]


def test_local_engine_rejects_nodes_and_needs_homes(tmp_path: Path) -> None:
    changes = ('runs = ["monitor"]', 'runs = ["monitor"]\nnode = "n1"'), ('home = "sequencer"', "")
    assert config_errors(tmp_path, *changes, append='\n[node.n1]\nhost = "127.0.0.1"\n') == [
        'venue.toml: node: unused; requires venue.engine = "jetstream"',
        'venue.toml: process.monitor.node: unused; requires venue.engine = "jetstream"',
        "venue.toml: partition.sym-1.home: missing; allowed: the name of the process that runs the sequencer",
    ]
