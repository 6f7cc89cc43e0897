"""Every command against a cluster, as from another host: none can see a node's data directory."""

import asyncio
import csv
import gc
import io
import json
import os
import re
import shlex
import signal
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from exchange.records.codec import encode
from exchange.records.partitions import COMMAND
from exchange.records.trading import plans
from exchange.streams.jetstream.client import Ownership
from exchange.telemetry.log import structlog
from ordinal.admin.operator_peer import operator_peer
from ordinal.cli.app import run_command
from ordinal.client import connect_admin
from ordinal.client.ledger import connect
from ordinal.config.loader import load_venue
from ordinal.errors import CheckFailedError
from tests.kit.configs import CLUSTER, write_cluster
from tests.kit.ports import free_port_base
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, http, running_venue
from tests.kit.waiting import until, wait_for
from tests.ordinal.history.audit.outsider import digest_export
from tests.ordinal.web.console.traded_venue import trade

pytestmark = pytest.mark.long

AUDITOR = '[process.auditor]\nnode = "n3"\nruns = ["auditor:sym-1", "auditor:user-1", "auditor:clearing"]\n'
PARTITIONS = ["sym-1", "sym-2", "user-1", "user-2", "clearing", "command", "state", "session"]
Run = Callable[..., str]


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("cluster")
    with running_venue(directory / "data", write_cluster(directory, append=AUDITOR)) as venue:
        venue.wait_until_healthy()
        yield venue


@pytest.fixture(scope="module")
def order_ids(venue: RunningVenue) -> list[str]:
    """Trade as `traded_venue` does."""
    return asyncio.run(trade(venue))


@pytest.fixture
def run(venue: RunningVenue, order_ids: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Iterator[Run]:
    """Return a function that runs a command and checks its exit code. It returns stdout, or stderr after a failure."""
    empty = tmp_path / "empty"
    empty.mkdir()

    def run(line: str, code: int = 0) -> str:
        command, *arguments = shlex.split(line)
        options = ["--data", str(empty), "--port-base", str(venue.port_base)]
        with structlog.testing.capture_logs():
            returned = run_command([command, str(venue.config), *arguments, *options])
        out, err = capsys.readouterr()
        assert returned == code, out + err
        return err if code else out

    yield run
    assert {path.name for path in empty.rglob("*")} <= {"run", "applied-config"}


def mask(text: str) -> str:
    """Hide log positions, which depend on the number of clock ticks."""
    return re.sub(r"position \d+", "position N", text)


def get(venue: RunningVenue, path: str, monitor: int = 1) -> Any:
    status, body = http(venue.port_base + 79 + monitor, path)
    assert status == 200, body
    return json.loads(body)


def test_status_shows_nodes_and_leaders(run: Run) -> None:
    wait_for(lambda: [node["health"] for node in json.loads(run("status --json"))["nodes"]], ["ok"] * 3)
    status = json.loads(run("status --json"))
    assert [row["name"] for row in status["partitions"]] == PARTITIONS
    assert [row["state"] for row in status["processes"]] == ["running"] * 15
    assert [sorted([row["leader"], *row["followers"]]) for row in status["replication"].values()] == [
        ["n1", "n2", "n3"]
    ] * 8
    expected = {
        "n2 127.0.0.1 running ok indexer-n2, clearing-a, gateway-2, monitor-2",
        "partition leader followers bytes",
    }
    # On a busy host, a node may lag for a moment at any time.
    wait_for(lambda: expected - {" ".join(line.split()) for line in run("status --all").splitlines()}, set())


def test_book_and_trace(run: Run, order_ids: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patched:
        patched.delattr("ordinal.history.book.replay_matcher")
        book = json.loads(run("book BETA --json"))
    assert (book["bids"], book["asks"]) == (
        [{"price": "9.90", "quantity": "60", "orders": 1}, {"price": "9.80", "quantity": "1500", "orders": 2}],
        [{"price": "10.10", "quantity": "70", "orders": 1}],
    )
    before = json.loads(run(f"book BETA --json --as-of {order_ids[1].rpartition('-')[2]}"))
    assert (before["bids"], before["asks"]) == ([{"price": "9.90", "quantity": "100", "orders": 1}], [])
    wait_for(lambda: "clearing" in run(f"trace {order_ids[-1]}"), True)
    assert {json.loads(line)["partition"] for line in run(f"trace {order_ids[-1]} --json").splitlines()} == {
        *("sym-1", "user-2", "clearing")
    }


@pytest.mark.parametrize("options", ["", "--last 6", "--level sequenced"])
def test_tail(run: Run, options: str) -> None:
    kinds = [json.loads(line)["kind"] for line in run(f"tail sym-1 --stream tape --json {options}").splitlines()]
    assert kinds[-6:] == ["order_accepted"] * 5 + ["trade"]


def test_tail_follows(run: Run) -> None:
    end = json.loads(run("tail sym-2 --last 1 --json"))["position"] + 2
    lines = run(f"tail sym-2 --follow --to {end} --json").splitlines()
    assert [json.loads(line)["position"] for line in lines] == list(range(end))


@pytest.mark.usefixtures("order_ids")
def test_audit(venue: RunningVenue, tmp_path: Path) -> None:
    done = ordinal("audit", str(venue.config), "--json", "--data", str(tmp_path), "--port-base", str(venue.port_base))
    assert (done.returncode, done.stderr) == (0, "")
    report = json.loads(done.stdout)
    assert (report["difference"], report["not_proved"]) == (None, [])
    equal = {(row["partition"], row["stream"]): row["equal"] for row in report["streams"]}
    assert (equal["user-1", "sym-1/ACME"], equal["user-2", "sym-1/BOLT"]) == (4, 3)
    digests = {digest["partition"]: digest for digest in report["digests"]}
    assert ({"sym-1", "command", "session", "state"} - digests.keys(), report["no_digest"]) == (set(), [])
    options = ("--raw", "--to", str(digests["sym-1"]["end"]), "--port-base", str(venue.port_base))
    assert (
        digest_export("sym-1", ordinal("tail", str(venue.config), "sym-1", *options).stdout)
        == digests["sym-1"]["value"]
    )


def test_auditor_verifies_the_trade(run: Run, order_ids: list[str]) -> None:
    def has_passed() -> list[bool]:
        rows = json.loads(run("status --json"))["decoders"]
        position = int(order_ids[-1].rpartition("-")[2])
        return [row["position"] > position for row in rows if (row["name"], row["partition"]) == ("auditor", "sym-1")]

    wait_for(has_passed, [True])


def test_export_and_surveillance(run: Run, tmp_path: Path) -> None:
    run(f"export --out {tmp_path}/out")
    (trades,) = tmp_path.glob("out/trades-*.csv")
    rows = list(csv.DictReader(trades.read_text().splitlines()))
    assert [(row["symbol"], row["price"], row["quantity"]) for row in rows] == [("BETA", "9.90", "40")]
    assert run("surveillance").splitlines()[0] == "Self-trades: 0"


def test_kill_switch(run: Run) -> None:
    assert run("admin kill session CRUX-2").startswith("kill switch of session CRUX-2 active, canceled orders: 0\n")
    assert run("admin unkill session CRUX-2").startswith("kill switch of session CRUX-2 lifted\n")


def test_ledger(run: Run, venue: RunningVenue) -> None:
    assert re.fullmatch(r"transaction \d+: ok\n", run("ledger deposit CRUX 12.50 USD --ref first"))
    assert json.loads(run("ledger balance CRUX --json"))["balances"]["USD"]["total"] == "12.50"
    assert run("ledger balance NOBODY", 1) == "unknown_account: account 'NOBODY' does not exist\n"
    rejected = run("ledger withdraw CRUX 13 USD", 1)
    assert rejected.endswith(": insufficient_funds: the available balance of CRUX is 0.50 USD too low\n")
    statement = run("ledger statement CRUX")
    assert [row["amount"] for row in csv.DictReader(statement.splitlines()) if row["reference"] == "first"] == ["12.50"]

    async def download() -> str:
        async with connect(f"http://127.0.0.1:{venue.port_base + 71}", "demo") as ledger:
            return await ledger.get_statement(datetime.now(UTC).date(), "CRUX")

    wait_for(lambda: asyncio.run(download()), statement)


def test_console_on_a_node_without_a_ledger_or_matcher(venue: RunningVenue, order_ids: list[str]) -> None:
    pipeline = get(venue, "/api/v1/pipeline", 2)
    assert [(node["name"], node["running"]) for node in pipeline["nodes"]] == [(f"n{n}", True) for n in (1, 2, 3)]
    assert list(pipeline["leaders"]) == PARTITIONS
    assert [row["order_id"] for row in get(venue, "/api/v1/operator/orders", 2)["orders"]] == order_ids[::-1]
    assert get(venue, "/api/v1/operator/book?symbol=BETA", 2)["asks"] == [
        {"price": "10.10", "quantity": "70", "orders": 1}
    ]
    assert "ACME" in [row["account"] for row in get(venue, "/api/v1/operator/balances", 2)["items"]]
    assert 'ordinal_process_up{process="matcher-b"} 1.0' in http(venue.port_base + 81, "/metrics")[1].splitlines()


@pytest.mark.usefixtures("order_ids")
async def test_monitor_lists_entities_and_orders(venue: RunningVenue, order_ids: list[str]) -> None:
    async with connect_admin(f"http://127.0.0.1:{venue.port_base + 81}", "demo") as admin:
        assert (await admin.get_participant("ACME")).name == "ACME"
        assert [order.open_quantity for order in (await admin.list_orders(symbol="BETA")).orders][-1:] == ["70"]


def test_trading_metrics_and_healthcheck(venue: RunningVenue) -> None:
    expected = {
        'ordinal_orders_total{partition="sym-1",symbol="BETA"} 5.0',
        'ordinal_trades_total{partition="sym-1",symbol="BETA"} 1.0',
        'ordinal_volume_total{partition="sym-1",symbol="BETA"} 40.0',
        'ordinal_resting_orders{partition="sym-1"} 4.0',
        'ordinal_order_latency_seconds_count{gateway="gateway-1"} 5.0',
    }
    wait_for(lambda: expected - set(venue.http("/metrics")[1].splitlines()), set())
    wait_for(lambda: ordinal("health", str(venue.data / "n2")).returncode, 0)


def test_admin(run: Run, venue: RunningVenue, order_ids: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    for line, expected in (
        ("instrument halt ALFA --why test", "ALFA halted: sym-1 position N"),
        ("instrument resume ALFA", "ALFA resumed: sym-1 position N"),
        (
            "instrument add EPSI --partition sym-2 --tick 0.01 --lot 1 --largest-order 9",
            "EPSI added: clearing position N, sym-2 position N",
        ),
        (
            "participant add DUNE --user-partition user-2",
            "DUNE added: clearing position N, sym-1 position N, sym-2 position N",
        ),
        ("session add DUNE-1 --participant DUNE", "DUNE-1 added: sym-1 position N"),
        ("session password DUNE-1 --why test", "DUNE-1 password changed: sym-1 position N"),
        ("session reset BOLT-1 --why test", "BOLT-1 sequence numbers reset to 1: sym-2 position N"),
        ("session remove DUNE-1 --why test", "DUNE-1 removed: sym-1 position N"),
        (f"cancel {order_ids[1]} --why test", f"{order_ids[1]} canceled: sym-1 position N"),
    ):
        monkeypatch.setattr("sys.stdin", io.StringIO("secret\n"))
        assert mask(run(f"admin {line}")) == f"{expected}\n"
    assert mask(run(f"admin quarantine sym-1 {order_ids[0].rpartition('-')[2]} --why test", 2)) == (
        "sym-1 position N: matcher:sym-1:a is running at position N; "
        "allowed: the position at which every matcher is paused\n"
    )


async def test_claim_leaves_the_plan_log_to_a_command_that_misses_a_probe(
    venue: RunningVenue, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    probes: list[bytes] = []

    async def miss_first_probe(_: Ownership, request: bytes) -> bytes:
        probes.append(request)
        await asyncio.sleep(3600 if len(probes) == 1 else 0)
        return b"held"

    monkeypatch.setattr(Ownership, "_answer_probe", miss_first_probe)
    config = load_venue(venue.config, port_base=venue.port_base)
    connect_peer = partial(operator_peer, config, tmp_path)
    async with connect_peer() as waiting, asyncio.TaskGroup() as tasks, connect_peer() as command:
        await command.claim(COMMAND, plans.STREAM)
        claim = tasks.create_task(waiting.claim(COMMAND, plans.STREAM))
        await until(lambda: len(probes) > 2 or claim.done())
        assert not claim.done()


async def test_claim_takes_the_plan_log_from_a_command_that_stays_silent(
    venue: RunningVenue, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def hang(_: Ownership, request: bytes) -> bytes:
        return await asyncio.sleep(3600, b"held")

    monkeypatch.setattr(Ownership, "_answer_probe", hang)
    connect_peer = partial(operator_peer, load_venue(venue.config, port_base=venue.port_base), tmp_path)
    async with connect_peer() as hung, connect_peer() as command:
        await hung.claim(COMMAND, plans.STREAM)
        await command.claim(COMMAND, plans.STREAM)
        with pytest.raises(CheckFailedError, match="another operator's command has taken over the stream"):
            await hung.publish(COMMAND, plans.STREAM, [encode(plans.NoticesSent())])


def test_apply_changes_reference_data(run: Run, venue: RunningVenue) -> None:
    before = venue.config.read_text()
    throttled = before.replace('comp_id = "ACME-2"', 'comp_id = "ACME-2"\nthrottle = true')
    changed = throttled.replace(
        '"GAMA"\npartition = "sym-2"\ntick = "0.01"', '"GAMA"\npartition = "sym-2"\ntick = "0.05"'
    )
    venue.config.write_text(changed)
    run("admin instrument halt GAMA")
    assert mask(run("apply")).splitlines() == [
        'instrument[GAMA].tick: "0.01" -> "0.05"',
        "session[ACME-2].throttle: false -> true",
        "instrument[GAMA]: cancels its resting orders",
        "published: sym-1 position N, sym-2 position N",
    ]
    run("admin instrument resume GAMA")
    assert run("apply") == "nothing to change: the venue already matches\n"


@pytest.mark.usefixtures("order_ids")
def test_messages_are_read_on_the_node_of_their_gateway(
    run: Run, venue: RunningVenue, capsys: pytest.CaptureFixture[str]
) -> None:
    assert "gateway-1 keeps its message log on node n1; run this command there" in run("messages ACME-1", 3)
    assert run_command(["messages", str(venue.config), "ACME-1", "--data", str(venue.data), "--grep", "Logon"]) == 0
    out, err = capsys.readouterr()
    assert (out.split()[2:4], err) == (["in", "Logon(A)"], "")


def test_commands_work_after_a_node_is_lost(run: Run, venue: RunningVenue) -> None:
    """Runs last. n1 has the server, the indexer, the ledger service and the monitor that commands try first."""
    gc.collect()  # the connection of an earlier command would log the loss of its server
    for name in ("nats-n1", "n1"):
        os.kill(venue.wait_for_events("process started", child=name)[-1]["pid"], signal.SIGKILL)

    def read_health() -> tuple[str, set[str]]:
        pipeline = get(venue, "/api/v1/pipeline", 2)
        return pipeline["health"], {pipeline["problems"].get(name) for name in PARTITIONS}

    # All partitions, because one that n1 has led may still have its election ahead.
    wait_for(read_health, ("degraded", {"follower n1 has not caught up"}))
    assert run("status").splitlines()[:2] == ["health: degraded", "  node n1 reports NODE_DOWN: does not respond"]
    states = {row["name"]: row["state"] for row in json.loads(run("status --json"))["processes"]}
    assert (states["matcher-a"], states["matcher-b"]) == ("unknown", "running")
    assert json.loads(run("book BETA --json"))["asks"] == [{"price": "10.10", "quantity": "70", "orders": 1}]
    assert mask(run("admin instrument halt GAMA --why test")) == "GAMA halted: sym-2 position N\n"
    assert re.fullmatch(r"transaction \d+: ok\n", run("ledger deposit BOLT 1 USD"))


@pytest.mark.parametrize("command", [["accept-loss"], ["accept-damage", "segment.log"]])
def test_repairs_of_log_files_are_rejected(command: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command(["admin", str(CLUSTER), *command, "--why", "test"]) == 2
    assert capsys.readouterr().err == (
        f"{command[0]}: applies only to the local engine, but {CLUSTER} uses JetStream; "
        "replace the node whose store is lost or damaged (docs/venue/cluster.md, Replace a node)\n"
    )


@pytest.mark.parametrize("line", ["status", "book ALFA", "audit", "admin instrument resume ALFA", "ledger assets"])
def test_unreachable_cluster_is_one_line(line: str, tmp_path: Path) -> None:
    base = free_port_base((41, 42, 43))
    command, *arguments = line.split()
    done = ordinal(command, str(CLUSTER), *arguments, "--port-base", str(base), "--data", str(tmp_path))
    servers = ", ".join(f"nats://127.0.0.1:{base + offset} (connection refused)" for offset in (41, 42, 43))
    assert (done.returncode, done.stdout, done.stderr) == (
        3,
        "",
        f"no NATS server is reachable: {servers}\n",
    )
