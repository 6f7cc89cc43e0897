"""`ordinal run-cluster` and `ordinal run --node` with real servers."""

import re
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from shlex import quote

import pytest

from ordinal.config.loader import load_venue
from ordinal.supervisor.nats_server import write_server_config
from tests.kit.configs import CLUSTER, write_cluster
from tests.kit.nats_cluster import running_server
from tests.kit.ports import CLUSTER_PORT_OFFSETS, free_port_base
from tests.kit.program import ordinal, select_venue_program
from tests.kit.running_venue import running_venue, wait_until_healthy
from tests.kit.waiting import DEADLINE_S


def trade(port: int, session: str, commands: str) -> list[str]:
    done = ordinal("client", f"127.0.0.1:{port}", "--session", session, "--password", "demo", stdin=commands)
    assert done.returncode == 0, done.stderr
    return [re.sub(r", (Order|Exec)ID .*", "", line) for line in done.stdout.splitlines()[1:]]


@pytest.mark.long
@pytest.mark.soak
def test_trial_trades_across_nodes_and_stops_in_order(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", CLUSTER, None, "--bots") as venue:
        base = venue.port_base
        gateways = re.findall(r"FIX order entry +(\S+)", venue.printed)
        assert gateways == [f"127.0.0.1:{base + it}" for it in (1, 11, 21)]
        pids = re.findall(r"pid (\d+)", venue.printed)
        assert len(pids) == 6
        assert "history          NEW VENUE" in venue.printed
        wait_until_healthy(base + 82)
        assert trade(base + 1, "ACME-1", "sell ALFA 100 @ 10.50\n") == ["#1 accepted: sell 100 ALFA @ 10.50 day"]
        # The second order keeps the client connected until the fill has arrived.
        assert trade(base + 11, "BOLT-1", "buy ALFA 40 @ 10.50\nbuy ALFA 1 @ 1\n") == [
            "#1 accepted: buy 40 ALFA @ 10.50 day",
            "#1 traded: buy 40 ALFA @ 10.50, 0 left, average 10.50",
            "#2 accepted: buy 1 ALFA @ 1.00 day",
        ]
        assert venue.stop(signal.SIGINT) == 0
    stopped = [
        event for event in venue.events() if (event["process"], event["event"]) == ("cluster", "process stopped")
    ]
    assert [event["child"] for event in stopped] == ["bots", "n2", "n1", "n3", "nats-n1", "nats-n2", "nats-n3"]
    assert {event["how"] for event in venue.events("process stopped")} == {"exit code 0"}
    assert [pid for pid in pids if Path(f"/proc/{pid}").exists()] == []
    published = venue.events("reference data published")
    assert sorted(bool(event["records"]) for event in published) == [False, False, True]
    assert sorted(event["new"] for event in venue.events("venue open")) == [False, False, True]


def test_trial_starts_nothing_if_a_server_port_is_taken(tmp_path: Path) -> None:
    base = free_port_base(CLUSTER_PORT_OFFSETS)
    with socket.create_server(("127.0.0.1", base + 42)):
        done = ordinal("run-cluster", str(CLUSTER), "--data", str(tmp_path), "--port-base", str(base))
    assert (done.returncode, done.stderr.rpartition(" ")[0]) == (
        2,
        f"{CLUSTER}: node.n2.nats_port: {base + 42} on 127.0.0.1: address already in use; "
        "choose a free port\n"
        f"To use free ports, run: ordinal run-cluster {quote(str(CLUSTER))} --data {quote(str(tmp_path))} --port-base",
    )


def start_error(config: Path, base: int, data: Path) -> tuple[int, list[str]]:
    """Run node n1 until it exits. Return its exit code, and what it printed besides its log."""
    done = ordinal("run", str(config), "--node", "n1", "--data", str(data), "--port-base", str(base))
    return done.returncode, [line for line in done.stderr.splitlines() if not line.startswith("{")]


@pytest.mark.long
def test_node_gives_up_on_an_unreachable_cluster(tmp_path: Path) -> None:
    """The reason comes from the indexer, so the wait must outlast its start on a busy host."""
    config, base = write_cluster(tmp_path, append="[limits]\ncluster_wait_s = 15"), free_port_base(CLUSTER_PORT_OFFSETS)
    servers = ", ".join(f"nats://127.0.0.1:{base + offset} (connection refused)" for offset in (41, 42, 43))
    assert start_error(config, base, tmp_path / "data") == (
        3,
        [
            f"{config}: the NATS cluster is unavailable after 15 s (cluster_wait_s): no NATS server is reachable: "
            f"{servers}; start its servers"
        ],
    )


def node_server(config: Path, base: int, node: str, data: Path) -> AbstractContextManager[subprocess.Popen[bytes]]:
    return running_server(write_server_config(load_venue(config, base), node, data / node))


@pytest.mark.long
def test_node_with_another_secret_is_rejected(tmp_path: Path) -> None:
    config, base = write_cluster(tmp_path), free_port_base(CLUSTER_PORT_OFFSETS)
    with node_server(config, base, "n1", tmp_path):
        credentials = tmp_path / "cluster.credentials.toml"
        credentials.write_text(credentials.read_text().replace("public-secret", "another-secret"))
        code, (line,) = start_error(config, base, tmp_path / "n1")
    assert code == 1
    assert f"nats://127.0.0.1:{base + 41} rejected this process" in line


@contextmanager
def running_node(base: int, node: str, data: Path, config: Path = CLUSTER) -> Iterator[None]:
    """Run a node from when it is open, and check that it stops cleanly."""
    command = [*select_venue_program(), "run", str(config), "--node", node]
    command += ["--data", str(data / node), "--port-base", str(base)]
    log = data / f"{node}.log"
    with (
        log.open("a") as errors,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, text=True) as process,
    ):
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == f"node {node} of cluster is open\n", log.read_text()
            yield
        finally:
            process.terminate()
        assert process.wait(DEADLINE_S) == 0


@pytest.mark.long
def test_each_node_starts_and_stops_alone_even_with_a_server_down(tmp_path: Path) -> None:
    base = free_port_base(CLUSTER_PORT_OFFSETS)
    with ExitStack() as stack:
        servers = [stack.enter_context(node_server(CLUSTER, base, node, tmp_path)) for node in ("n1", "n2", "n3")]
        with running_node(base, "n2", tmp_path):  # has no matcher
            servers[0].kill()
        for node in ("n1", "n3"):  # n1 lacks its server
            with running_node(base, node, tmp_path):
                pass


GATEWAY_3 = """
[process.gateway-3]
node = "n3"
runs = ["gateway"]
order_entry_port = 9021
"""
SYM_3 = """
[partition.sym-3]

[process.market-3]
node = "n3"
runs = ["matcher:sym-3:a", "partitioner:sym-3:a", "clock:sym-3:a", "clearer:sym-3:a", "marketdata:sym-3:a"]

[[instrument]]
symbol = "HOTL"
partition = "sym-3"
tick = "0.01"
lot = "1"
largest_order = 1000
"""


@pytest.mark.long
@pytest.mark.soak
def test_restarts_add_a_process_and_a_partition(tmp_path: Path) -> None:
    """Follow "Change the config" in docs/venue/cluster.md."""
    config, base = write_cluster(tmp_path), free_port_base(CLUSTER_PORT_OFFSETS)
    with ExitStack() as stack:
        servers = {it: stack.enter_context(node_server(config, base, it, tmp_path)) for it in ("n1", "n2", "n3")}
        nodes = {name: stack.enter_context(ExitStack()) for name in servers}

        def change_config(added: str) -> None:
            write_cluster(tmp_path, append=added)
            for name, server in servers.items():
                write_server_config(load_venue(config, base), name, tmp_path / name)
                server.send_signal(signal.SIGHUP)

        def restart_each_node() -> None:
            for name, node in nodes.items():
                node.close()
                node.enter_context(running_node(base, name, tmp_path, config))

        restart_each_node()
        change_config(GATEWAY_3)
        restart_each_node()
        wait_until_healthy(base + 82)
        assert trade(base + 21, "ACME-1", "sell ALFA 1 @ 10\n") == ["#1 accepted: sell 1 ALFA @ 10.00 day"]

        for node in nodes.values():
            node.close()
        change_config(GATEWAY_3 + SYM_3)
        restart_each_node()
        wait_until_healthy(base + 82)
        applied = ordinal("apply", str(config), "--data", str(tmp_path / "n1"), "--port-base", str(base))
        assert applied.returncode == 0, applied.stderr
        assert trade(base + 21, "BOLT-1", "sell HOTL 1 @ 10\n") == ["#1 accepted: sell 1 HOTL @ 10.00 day"]
