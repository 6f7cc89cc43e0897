"""Upgrades a venue that an earlier release itself has written, with the commands of docs/venue/rolling-upgrade.md.

The tests take the releases from the git history. They upgrade 1.5.0 during trading, and every release with a stop.
"""

import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import psutil
import pytest

from exchange.matching.matcher import VERSION
from tests.kit.configs import CLUSTER
from tests.kit.fix_client import FixClient, values
from tests.kit.guide import Guide
from tests.kit.operations import edit_config
from tests.kit.program import environment, forked_commands, ordinal
from tests.kit.releases import (
    RELEASE_1_0_0,
    RELEASE_1_1_0,
    RELEASE_1_2_0,
    RELEASE_1_3_0,
    RELEASE_1_4_0,
    RELEASE_1_5_0,
    extract_release,
)
from tests.kit.running_venue import RunningVenue, call, records, running_venue
from tests.kit.waiting import wait_for, wait_until
from tests.ordinal.dropcopy.conftest import postgres  # noqa: F401 - a fixture
from tests.processes.old_venues import CONTRACT, fill, rest, write_config
from tests.processes.upgrade_members import FLOW_INSTRUMENTS, OrderFlow, check_books, start_ingestion, trading
from tests.soak import soak_after
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.long

GUIDE = Guide("docs/venue/rolling-upgrade.md")
BACK_UP, ALL_NODES, CHECK, GO_BACK = (
    GUIDE.take(heading)[0] for heading in ("Prepare", "Upgrade a stopped cluster", "Check the result", "Go back")
)
ACTIVATE = GUIDE.take("Activate a new decoder version")[0]
ACTIVATE_WITHOUT_N3 = GUIDE.take("Lose a host during the upgrade")[0]
WITHDRAWAL = {
    "reference": "wire-7",
    "operation": {"type": "withdrawal", "account": "DUNE", "amount": "100", "asset": "USD"},
}
TOO_OLD = "release 2.0 cannot run beside release 1.4, which runs in "


def provide_release(commit: str, matcher_version: int, directory: Path) -> Iterator[Path]:
    extract_release(commit, directory)
    probe = [sys.executable, "-P", "-c", "from ordinal.exchange.matching import matcher; print(matcher.VERSION)"]
    assert subprocess.check_output(probe, env=environment(directory), text=True) == f"{matcher_version}\n"
    with forked_commands(directory):
        yield directory


@pytest.fixture(scope="module")
def release_1_0(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Return a directory with the sources and configs of release 1.0.0."""
    yield from provide_release(RELEASE_1_0_0, 11, tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="module")
def release_1_1(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Return a directory with the sources and configs of release 1.1.0."""
    yield from provide_release(RELEASE_1_1_0, 12, tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="module")
def release_1_2(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Return a directory with the sources and configs of release 1.2.0."""
    yield from provide_release(RELEASE_1_2_0, 13, tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="module")
def release_1_3(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Return a directory with the sources and configs of release 1.3.0."""
    yield from provide_release(RELEASE_1_3_0, 15, tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="module")
def release_1_4(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Return a directory with the sources and configs of release 1.4.0."""
    yield from provide_release(RELEASE_1_4_0, 16, tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="module")
def release_1_5(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Return a directory with the sources and configs of release 1.5.0."""
    yield from provide_release(RELEASE_1_5_0, 17, tmp_path_factory.mktemp("release"))


def run(venue: RunningVenue, *arguments: str, sources: Path | None = None) -> str:
    """Run a command that finds a cluster's servers by its config, and so needs the ports."""
    return venue.output(*arguments, "--port-base", str(venue.port_base), sources=sources)


def follow(venue: RunningVenue, commands: str, sources: Path | None = None) -> str:
    """Run a block of the guide in the config's directory, and return its output."""
    outputs = []
    for line in commands.splitlines():
        command, _, file = line.partition(" > ")
        _, *arguments = shlex.split(command)
        arguments += ["--data", str(venue.data)]
        if arguments[0] not in ("backup", "restore"):
            arguments += ["--port-base", str(venue.port_base)]
        done = ordinal(*arguments, sources=sources, cwd=venue.config.parent)
        assert done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"
        if file:
            venue.config.with_name(file).write_text(done.stdout)
        outputs.append(done.stdout)
    return "".join(outputs)


def wait_for_totals(venue: RunningVenue, token: str, **totals: str) -> None:
    """Wait until DUNE has exactly these balances."""

    def read() -> dict[str, str]:
        _, reply = call(f"{venue.ledger_url}/v1/accounts/DUNE/balances", token)
        return {asset: balance["total"] for asset, balance in reply.get("balances", {}).items()}

    wait_until(read, lambda found: found == totals)


@dataclass
class History:
    """What the members and the operator have kept from the time of the old release."""

    dune: FixClient
    bolt: FixClient
    crux: FixClient
    has_debtor: bool
    """Whether CRUX is overdrawn and has an open order, which only release 1.0 allows."""
    tokens: dict[str, str]
    withdrawal: int
    """The id of its transaction."""


async def write_history(venue: RunningVenue, sources: Path, has_debtor: bool = False) -> History:
    """Leave DUNE with a short position on a line, a carried fee, and open orders with budgets in both partitions."""

    def admin(*arguments: str, stdin: str | None = None) -> str:
        return venue.output("admin", *arguments, stdin=stdin, sources=sources)

    admin("participant", "add", "DUNE", "--credit-check")
    admin("participant", "change", "DUNE", "--set", "credit_lines.ALFA=100")
    admin("session", "add", "DUNE-1", "--participant", "DUNE", stdin="demo\n")
    roles = {"treasury": ["treasury"], "revoked": ["treasury"], "member": ["trader", "--participant", "DUNE"]}
    tokens = {name: admin("token", "add", name, "--role", *role).split()[-1] for name, role in roles.items()}
    admin("token", "revoke", "revoked")
    run(venue, "ledger", "deposit", "DUNE", "1000", "USD", sources=sources)

    dune, bolt = await venue.logged_on("DUNE-1"), await venue.logged_on("BOLT-1")
    await rest(bolt, "BID", "buy 40 ALFA 10.00")
    await fill(dune, "SHORT", "sell 40 ALFA 10.00")
    await rest(bolt, "OFFER", "sell 100 BETA 0.49")
    await fill(dune, "SMALL-1", "buy 2 BETA 0.49")  # its fee of 0.0098 is carried
    assert "|150=0|" in await rest(dune, "OLD-SELL", "sell 30 ALFA 11.00")
    assert "|150=0|" in await rest(dune, "OLD-BUY", "buy 10 GAMA 20.00")
    _, paid = call(f"{venue.ledger_url}/v1/operations", tokens["treasury"], WITHDRAWAL)
    wait_for_totals(venue, tokens["treasury"], USD="1295.02", ALFA="-40", BETA="2")
    await bolt.until("|32=2|")

    crux = await venue.logged_on("CRUX-1")
    if has_debtor:  # CRUX sells more than it has, and is checked only afterwards
        await rest(crux, "TOO-MUCH", "sell 100005 DLTA 1.00")
        await fill(bolt, "ALL", "buy 100005 DLTA 1.00")
        admin("participant", "change", "CRUX", "--set", "credit_check=true")
        assert "|150=0|" in await rest(crux, "DEBTOR", "buy 1 GAMA 1.00")

    for client in (dune, bolt, crux):
        await client.heartbeat("JOURNALED")  # a killed gateway could otherwise ask for the last order again
    audit, _ = BACK_UP.splitlines()
    follow(venue, audit if "jetstream" in venue.config.read_text() else BACK_UP, sources)
    return History(dune, bolt, crux, has_debtor, tokens, paid["transaction"])


async def continue_history(venue: RunningVenue, history: History) -> None:
    """Check that the members continue where they were, and that the rules are those of this release."""
    venue.wait_until_healthy()
    treasury, operations = history.tokens["treasury"], f"{venue.ledger_url}/v1/operations"
    _, repeated = call(operations, treasury, WITHDRAWAL)
    assert (repeated["transaction"], repeated["status"], repeated["duplicate"]) == (history.withdrawal, "ok", True)
    assert call(operations, history.tokens["revoked"], WITHDRAWAL)[0] == 401
    orders = f"http://{venue.host}:{venue.http_port}/api/v1/orders"
    _, listed = wait_until(lambda: call(orders, history.tokens["member"]), lambda reply: reply[0] == 200)
    assert sorted(order["client_order_id"] for order in listed["orders"]) == ["OLD-BUY", "OLD-SELL"]

    dune, bolt = await venue.logged_on_again(history.dune), await venue.logged_on_again(history.bolt)
    assert "DUPLICATE" in await rest(dune, "SHORT", "sell 1 ALFA 12.00")
    assert "(required 31 ALFA, available 30 ALFA)" in await rest(dune, "BEYOND-THE-LINE", "sell 31 ALFA 12.00")
    await fill(bolt, "LIFT", "buy 30 ALFA 11.00")
    assert values(await dune.until("|39=2|"), 11) == ["OLD-SELL"]
    await fill(bolt, "HIT", "sell 10 GAMA 20.00")
    assert values(await dune.until("|39=2|"), 11) == ["OLD-BUY"]
    await fill(dune, "SMALL-2", "buy 3 BETA 0.49")  # 0.0147 and the carried fee make 0.02; release 1.0 charged 0.01
    wait_for_totals(venue, treasury, USD="1423.53", ALFA="-70", BETA="5", GAMA="10")

    crux = await venue.logged_on_again(history.crux)
    if history.has_debtor:
        assert values(await crux.until("|150=4|"), 11) == ["DEBTOR"]
        payout = {"type": "withdrawal", "account": "CRUX", "amount": "1", "asset": "USD"}
        _, refused = call(operations, treasury, {"reference": "wire-8", "operation": payout})
        assert refused["code"] == "account_overdrawn", refused

    run(venue, "admin", "news", "Hello", "--to", "CRUX")  # the access tables may still be those of the old release
    await crux.until("|148=Hello|")

    venue.assert_no_role_failed()
    venue.assert_no_events("checkpoint rejected")
    assert "clearing: the records below" in follow(venue, CHECK)


def install(directory: Path, sources: Path) -> Path:
    """Return a link to `sources`. A venue that runs from it loads them into each process that it starts from now on."""
    (directory / "next").symlink_to(sources)
    return (directory / "next").replace(directory / "installed")


def restart_process(venue: RunningVenue, name: str) -> None:
    """Stop a process, and wait until the supervisor has started it again."""
    pid = venue.pids()[name]
    os.kill(pid, signal.SIGTERM)
    wait_until(lambda: venue.children()[name], lambda child: child.pid != pid and child.state == "running")


def list_nodes(venue: RunningVenue) -> dict[str, int]:
    """Return the pid of each node's first supervisor."""
    return {name: int(pid) for name, pid in re.findall(r"node (n\d) +pid (\d+)", venue.printed)}


def restart_node(venue: RunningVenue, pid: int) -> int:
    """Stop a node's supervisor, and wait until `run-cluster` has started it again after its delay. Return its pid."""
    command = psutil.Process(pid).cmdline()
    started, opened = len(venue.poll_events("process started")), len(venue.poll_events("venue open"))
    os.kill(pid, signal.SIGTERM)
    venue.wait_for_events("process started", started + 1)
    venue.wait_for_events("venue open", opened + 1)
    return next(it.pid for it in psutil.Process(venue.process.pid).children() if it.cmdline() == command)


def read_missing_steps(venue: RunningVenue) -> str:
    """Return what health says that the new rules wait for, or "" if it says nothing."""
    _, health = venue.http("/health/ready")
    steps = re.search(r'the rules of release \S+ still apply; those of \S+ follow once you ([^"]+)', health)
    return steps[1] if steps else ""


def wait_until_only_rules_are_missing(venue: RunningVenue) -> None:
    def list_failing() -> list[str]:
        return [check["name"] for check in venue.health().get("checks", ()) if check["reason"]]

    wait_for(list_failing, ["rules"])


def check_member_api(venue: RunningVenue, history: History, port: int) -> None:
    """Check that a monitor reaches a gateway. It asks the matcher about an order that it does not know."""
    url = f"http://{venue.host}:{port}/api/v1/orders/sym-1-999999999"
    wait_until(lambda: call(url, history.tokens["member"])[1].get("code") == "unknown_order")


def trade_with_acme(venue: RunningVenue, symbol: str, quantity: int, price: str) -> None:
    """Let ACME buy from BOLT through the member API."""
    for token, side in (("bolt", "sell"), ("acme", "buy")):
        terms = {"symbol": symbol, "side": side, "quantity": str(quantity), "price": price}
        order = {"client_order_id": f"{symbol}-{quantity}", **terms}
        url = f"http://{venue.host}:{venue.http_port}/api/v1/orders"
        wait_until(partial(call, url, token, order), lambda reply: reply[0] in (200, 201))


def list_acme_fills(venue: RunningVenue) -> list[dict[str, str]]:
    """Return ACME's fills and busts, the latest first."""
    return call(f"http://{venue.host}:{venue.http_port}/api/v1/fills", "acme")[1]["fills"]


def test_every_command_of_the_guide_is_followed() -> None:
    assert GUIDE.list_untested() == []


@pytest.mark.parametrize(
    ("release", "stop"),
    [
        pytest.param("release_1_0", signal.SIGTERM, id="1.0 stopped", marks=pytest.mark.soak),
        pytest.param("release_1_0", signal.SIGKILL, id="1.0 killed"),
        pytest.param("release_1_1", signal.SIGTERM, id="1.1 stopped", marks=pytest.mark.soak),
        pytest.param("release_1_2", signal.SIGTERM, id="1.2 stopped", marks=pytest.mark.soak),
        pytest.param("release_1_3", signal.SIGTERM, id="1.3 stopped", marks=pytest.mark.soak),
        pytest.param("release_1_4", signal.SIGTERM, id="1.4 stopped", marks=pytest.mark.soak),
        pytest.param("release_1_5", signal.SIGTERM, id="1.5 stopped", marks=pytest.mark.soak),
        pytest.param("release_1_5", signal.SIGKILL, id="1.5 killed", marks=pytest.mark.soak),
    ],
)
async def test_upgrade_with_downtime(
    request: pytest.FixtureRequest, tmp_path: Path, release: str, stop: signal.Signals
) -> None:
    old_release = request.getfixturevalue(release)
    config, data = write_config(old_release, tmp_path), tmp_path / "data"
    with running_venue(data, config, old_release) as venue:
        history = await write_history(venue, old_release, has_debtor=release == "release_1_0")
        processes = [Path(f"/proc/{pid}/cwd") for pid in venue.pids().values()]
        venue.stop(stop)
        wait_until(lambda: not any(process.exists() for process in processes))

    with running_venue(data, config) as venue:
        venue.wait_for_events("venue open", 2)
        events = [it["event"] for it in venue.poll_events() if it["event"] in ("rules adopted", "venue open")]
        assert events == ["venue open", "rules adopted", "venue open"]
        await continue_history(venue, history)
        check_old_command_cannot_activate(venue, old_release)

    port_base = str(venue.port_base)
    downgrade = ordinal("run", str(config), "--data", str(data), "--port-base", port_base, sources=old_release)
    assert downgrade.returncode == 1
    assert "command holds reference data that this version cannot read" in downgrade.stderr
    venue.output("audit", "--verify", str(tmp_path / "digests.txt"))

    if release == "release_1_5":
        data.rename(tmp_path / "upgraded")
        follow(venue, GO_BACK, old_release)
        with running_venue(data, config, old_release) as venue:
            wait_for_totals(venue, history.tokens["treasury"], USD="1295.02", ALFA="-40", BETA="2")
        follow(venue, CHECK)  # the digests must serve the next attempt too


def check_old_command_cannot_activate(venue: RunningVenue, old_release: Path) -> None:
    decisions = records(venue, "command", "operator")
    for version in ("11", "12", "13"):
        arguments = "activate", "matcher", "sym-2", "--version", version, "--why", "x"
        assert venue.run("admin", *arguments, sources=old_release).returncode != 0
    assert records(venue, "command", "operator") == decisions


@pytest.mark.soak
def test_no_process_starts_beside_release_1_4(release_1_4: Path, tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_config(release_1_4, tmp_path), install(tmp_path, release_1_4)) as venue:
        install(tmp_path, ROOT)
        venue.kill("services")
        refusal, *_ = venue.wait_for_events("cannot start")
        assert refusal["reason"].startswith(TOO_OLD)
        remedy = "; stop the whole venue and start it with release 2.0, or first upgrade every process to release 1.5 "
        assert remedy in refusal["reason"]

        decisions = records(venue, "command", "operator")
        status, error = run_activate(venue, "matcher", "sym-1", "--version", str(VERSION), "--why", "release")
        assert (status, TOO_OLD in error) == (2, True), error
        operator = venue.run("process", "operator", "--port-base", str(venue.port_base))
        assert (operator.returncode, TOO_OLD in operator.stderr) == (2, True), operator.stderr
        assert records(venue, "command", "operator") == decisions


def begin_upgrade(venue: RunningVenue) -> None:
    """Install this release, and restart the monitor."""
    install(venue.config.parent, ROOT)
    restart_process(venue, "services")
    wait_until_only_rules_are_missing(venue)
    wait_until(lambda: "activate matcher sym-1 " in read_missing_steps(venue))


def activate_in_turn(venue: RunningVenue, commands: list[str], flow: OrderFlow) -> None:
    """Activate decoders while the old rules apply, and check that each mixture of releases trades."""
    for command in commands:
        wait_until_only_rules_are_missing(venue)
        flow.wait_for_trades()
        follow(venue, command)


def restart_in_turn(venue: RunningVenue, names: list[str], flow: OrderFlow) -> None:
    """Restart processes while the old rules apply, and check that each mixture of releases trades."""
    for name in names:
        wait_until_only_rules_are_missing(venue)
        flow.wait_for_trades()
        restart_process(venue, name)


async def test_upgrade_during_trading(release_1_0: Path, release_1_5: Path, tmp_path: Path) -> None:
    config = write_config(release_1_5, tmp_path, append=FLOW_INSTRUMENTS)
    with running_venue(tmp_path / "data", config, install(tmp_path, release_1_5)) as venue:
        history = await write_history(venue, release_1_5)
        with trading(venue, release_1_0, nodes=1) as flow:
            begin_upgrade(venue)
            assert read_missing_steps(venue).startswith("restart gateway-1, activate matcher sym-1 ")
            restart_in_turn(venue, ["gateway-1"], flow)
            activate_in_turn(venue, ACTIVATE.splitlines(), flow)
            venue.wait_until_healthy()
            flow.wait_for_trades()
        venue.wait_for_events("rules adopted")
        await continue_history(venue, history)
    assert [event["release"] for event in venue.events("rules adopted")] == ["2.0"]


@pytest.mark.soak
async def test_going_back_before_the_activation_loses_nothing(release_1_5: Path, tmp_path: Path) -> None:
    config, data = write_config(release_1_5, tmp_path, append=FLOW_INSTRUMENTS), tmp_path / "data"
    with running_venue(data, config, install(tmp_path, release_1_5)) as venue:
        history = await write_history(venue, release_1_5)
        with trading(venue, release_1_5, nodes=1) as flow:
            begin_upgrade(venue)
            names = ["sequencer", "gateway-1"]
            restart_in_turn(venue, names, flow)

            install(tmp_path, release_1_5)
            restart_in_turn(venue, [*names, "services"], flow)
            venue.wait_until_healthy()
            flow.wait_for_trades()
        venue.assert_no_role_failed()
        venue.assert_no_events("checkpoint rejected", "rules adopted")
    follow(venue, CHECK, release_1_5)
    with running_venue(data, config) as venue:
        await continue_history(venue, history)


@pytest.mark.soak
@pytest.mark.parametrize(("layout", "gateways"), [("standard", ["gateway-1"]), ("low-latency", [])])
async def test_going_back_after_the_activation_needs_only_a_stop(
    release_1_5: Path, tmp_path: Path, layout: str, gateways: list[str]
) -> None:
    config, data = write_config(release_1_5, tmp_path, append=FLOW_INSTRUMENTS), tmp_path / "data"
    edit_config(config, ("[venue]\n", f'[venue]\nlayout = "{layout}"\n'))
    with running_venue(data, config, install(tmp_path, release_1_5)) as venue:
        history = await write_history(venue, release_1_5)
        with trading(venue, release_1_5, nodes=1) as flow:
            begin_upgrade(venue)
            restart_in_turn(venue, gateways, flow)
            activate_in_turn(venue, ACTIVATE.splitlines()[:1], flow)  # the last activation would end the upgrade
            flow.wait_for_trades()
    with running_venue(data, config, release_1_5) as venue:
        venue.wait_until_healthy()
    follow(venue, CHECK, release_1_5)
    with running_venue(data, config) as venue:
        await continue_history(venue, history)


@pytest.mark.soak
def test_crash_does_not_complete_the_upgrade_and_a_late_downgrade_is_named(release_1_5: Path, tmp_path: Path) -> None:
    config = write_config(release_1_5, tmp_path)
    with running_venue(tmp_path / "data", config, install(tmp_path, release_1_5)) as venue:
        begin_upgrade(venue)
        follow(venue, ACTIVATE)
        wait_for(lambda: read_missing_steps(venue), "restart gateway-1")

        install(tmp_path, release_1_5)
        last = venue.pids()["gateway-1"]
        venue.process.send_signal(signal.SIGSTOP)  # so that the process stays down until the monitor has seen that
        try:
            os.kill(last, signal.SIGKILL)
            wait_for(lambda: read_missing_steps(venue), "start gateway-1")
        finally:
            venue.process.send_signal(signal.SIGCONT)
        wait_for(lambda: read_missing_steps(venue), "restart gateway-1")

        install(tmp_path, ROOT)
        restart_process(venue, "gateway-1")
        venue.wait_until_healthy()
        install(tmp_path, release_1_5)
        restart_process(venue, "gateway-1")
        problem = "the venue has the rules of release 2.0, but an earlier release runs in gateway-1; "
        assert wait_until(venue.health, lambda health: problem in str(health))["status"] != "ok"


@pytest.mark.soak
async def test_cluster_is_upgraded_node_by_node_while_it_trades(release_1_5: Path, tmp_path: Path) -> None:
    config = write_config(release_1_5, tmp_path, CLUSTER, FLOW_INSTRUMENTS)
    with running_venue(tmp_path / "data", config, install(tmp_path, release_1_5)) as venue:
        history, nodes = await write_history(venue, release_1_5), list_nodes(venue)
        with trading(venue, release_1_5, nodes=3) as flow:
            install(tmp_path, ROOT)
            nodes["n1"] = restart_node(venue, nodes["n1"])
            wait_until(lambda: "restart gateway-2" in read_missing_steps(venue))
            flow.wait_for_trades()

            install(tmp_path, release_1_5)  # until the activation, the operator can go back
            nodes["n1"] = restart_node(venue, nodes["n1"])
            venue.wait_until_healthy()
            flow.wait_for_trades()
            install(tmp_path, ROOT)
            restart_node(venue, nodes["n1"])
            follow(venue, ACTIVATE)
            wait_until_only_rules_are_missing(venue)

            restart_node(venue, nodes["n2"])
            wait_until(lambda: read_missing_steps(venue), lambda it: "monitor-3" in it and "monitor-2" not in it)
            check_member_api(venue, history, venue.http_port + 2)  # an old monitor and new gateways
            flow.wait_for_trades()

            os.kill(nodes["n3"], signal.SIGSTOP)  # its processes go on, but cannot be asked
            try:
                wait_for(lambda: read_missing_steps(venue), "start or reconnect node n3")
            finally:
                os.kill(nodes["n3"], signal.SIGCONT)
            restart_node(venue, nodes["n3"])
            venue.wait_until_healthy()
            flow.wait_for_trades()
        await continue_history(venue, history)


@pytest.mark.soak
async def test_upgrade_goes_on_after_the_only_running_matcher_is_lost(release_1_5: Path, tmp_path: Path) -> None:
    config = write_config(release_1_5, tmp_path, CLUSTER)
    with running_venue(tmp_path / "data", config, install(tmp_path, release_1_5)) as venue:
        history, nodes = await write_history(venue, release_1_5), list_nodes(venue)
        install(tmp_path, ROOT)
        restart_node(venue, nodes["n1"])
        wait_until(lambda: "activate matcher sym-1" in read_missing_steps(venue))
        trade_with_acme(venue, "GAMA", 1, "25.00")  # only the old matcher on n3 publishes this trade

        venue.process.send_signal(signal.SIGSTOP)  # or `run-cluster` would start n3 again
        try:
            os.kill(nodes["n3"], signal.SIGKILL)
            wait_for(lambda: venue.health()["status"], "failed")
            activate = partial(run_activate, venue, "matcher", "sym-1", "--version", str(VERSION), "--why", "release")
            status, error = activate()
            assert status == 3
            assert f"activate matcher sym-1 --version {VERSION} --lost-node n3 --why TEXT" in error
            reachable = "--lost-node: n2 is not lost, as it can be reached; omit the option\n"
            assert activate("--lost-node", "n2") == (2, reachable)
            assert activate("--lost-node", "n4") == (2, "--lost-node: n4 is not a node; allowed: n1, n2, n3\n")

            follow(venue, ACTIVATE_WITHOUT_N3)
            trade_with_acme(venue, "GAMA", 2, "25.00")
            wait_for(lambda: [fill["quantity"] for fill in list_acme_fills(venue)], ["2", "1"])
            wait_for(lambda: venue.health()["status"], "degraded")
            assert "start or reconnect node n3" in read_missing_steps(venue)
        finally:
            venue.process.send_signal(signal.SIGCONT)
        restart_node(venue, nodes["n2"])
        await continue_history(venue, history)


def run_activate(venue: RunningVenue, *arguments: str) -> tuple[int, str]:
    """Return the exit code and the error of an activation."""
    done = venue.run("admin", "activate", *arguments, "--port-base", str(venue.port_base))
    return done.returncode, done.stderr


@pytest.mark.soak
@pytest.mark.parametrize("release", ["1.0", "1.1", "1.2", "1.3", "1.4"])
async def test_older_cluster_is_upgraded_only_all_at_once(
    request: pytest.FixtureRequest, tmp_path: Path, release: str
) -> None:
    old_release = request.getfixturevalue(f"release_{release.replace('.', '_')}")
    config, data = write_config(old_release, tmp_path, CLUSTER), tmp_path / "data"
    with running_venue(data, config, old_release) as venue:
        history = await write_history(venue, old_release)
        pid = list_nodes(venue)["n1"]
        os.kill(pid, signal.SIGTERM)
        wait_until(lambda: not Path(f"/proc/{pid}/cwd").exists())
        options = "--node", "n1", "--data", str(data / "n1"), "--port-base", str(venue.port_base)
        refused = ordinal("run", str(config), *options)
        assert (refused.returncode, TOO_OLD.replace("1.4", release) in refused.stderr) == (2, True), refused.stderr
    await upgrade_stopped_cluster(data, config, history)


@pytest.mark.soak
async def test_cluster_of_the_previous_release_is_upgraded_with_a_stop(release_1_5: Path, tmp_path: Path) -> None:
    config, data = write_config(release_1_5, tmp_path, CLUSTER), tmp_path / "data"
    with running_venue(data, config, release_1_5) as venue:
        history = await write_history(venue, release_1_5)
    await upgrade_stopped_cluster(data, config, history)


async def upgrade_stopped_cluster(data: Path, config: Path, history: History) -> None:
    with running_venue(data, config) as venue:
        wait_until(lambda: "activate matcher sym-1" in read_missing_steps(venue))
        follow(venue, ALL_NODES)
        await continue_history(venue, history)


@pytest.mark.soak
def test_ingestion_books_each_fill_once_across_both_upgrades(release_1_0: Path, tmp_path: Path, postgres) -> None:  # noqa: F811
    config, data = write_config(release_1_0, tmp_path, append=CONTRACT), tmp_path / "data"
    with ExitStack() as stack:
        venue = stack.enter_context(running_venue(data, config, release_1_0))
        databases = {"STAYS-OLD": None, "SQLITE": None, "POSTGRES": postgres.create_schema()}
        members = [stack.enter_context(start_ingestion(venue, release_1_0, *each)) for each in databases.items()]
        _, on_sqlite, on_postgres = members
        for member in members:
            member.wait_until_healthy()
        for terms in (("ALFA", 1, "10.00"), ("ALFA", 2, "10.00"), ("RAIN", 100, "0.40")):
            trade_with_acme(venue, *terms)
        _, busted, _ = old_fills = list_acme_fills(venue)
        for member in members:
            member.wait_for(lambda it=member: old_fills[0]["exec_id"] in it.copied("exec_id"))
        on_sqlite.stop("run", signal.SIGTERM)
        on_postgres.stop("run", signal.SIGKILL)
        trade_with_acme(venue, "ALFA", 4, "10.00")  # both miss this report of the old venue

        on_sqlite.sources = on_postgres.sources = None
        on_sqlite.start()  # before the venue's upgrade
        on_sqlite.wait_until_healthy()
        venue.stop()
        venue = stack.enter_context(RunningVenue(data, config, port_base=venue.port_base))
        venue.wait_for_banner()
        trade_with_acme(venue, "ALFA", 8, "10.00")
        on_postgres.start()
        venue.output("admin", "news", "Hello")
        venue.output("admin", "bust", busted["trade_id"], "--why", "entered in error")
        venue.output("admin", "instrument", "settle", "RAIN", "--price", "1", "--confirm")
        venue.output("admin", "instrument", "halt", "BETA", "--why", "a public reason")
        trade_with_acme(venue, "ALFA", 16, "10.00")

        exec_ids = [fill["exec_id"] for fill in list_acme_fills(venue)]
        assert len(exec_ids) == 7
        fills = ["ALFA 1", "RAIN 100", "ALFA 4", "ALFA 8", "ALFA 16"]
        for member in members:
            check_books(member, exec_ids, fills, positions=["ALFA 29 0", "RAIN 0 60"])


@pytest.mark.parametrize("release", soak_after(1, [f"release_1_{minor}" for minor in range(6)]))
def test_old_clients_work_with_this_release(request: pytest.FixtureRequest, tmp_path: Path, release: str) -> None:
    old_release = request.getfixturevalue(release)
    with running_venue(tmp_path / "data", write_config(old_release, tmp_path)) as venue:
        venue.wait_until_healthy()
        program = Path(__file__).with_name("old_clients.py")
        command = [sys.executable, "-P", str(program), f"http://{venue.host}:{venue.http_port}", venue.ledger_url]
        done = subprocess.run(command, env=environment(old_release), capture_output=True, text=True, check=False)
        assert (done.returncode, done.stdout) == (0, "[]\n"), done.stderr
