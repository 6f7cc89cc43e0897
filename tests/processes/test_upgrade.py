"""Upgrades a venue that the previous release itself runs, with the commands of docs/venue/rolling-upgrade.md.

The tests take that release from the git history. tests/golden/releases/ opens the data of all earlier ones.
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
from exchange.records.trading.rules import LATEST_RULES
from tests.kit.configs import CLEARING_DEMO, CLUSTER, DISTANT_DAY_END, remove_accept_clock, replace_once
from tests.kit.fix_client import FixClient, values
from tests.kit.guide import Guide
from tests.kit.operations import edit_config
from tests.kit.program import checkout, environment, forked_commands, ordinal
from tests.kit.releases import RELEASE_2_0_0, extract_release
from tests.kit.running_venue import RunningVenue, call, running_venue
from tests.kit.waiting import wait_for, wait_until
from tests.ordinal.dropcopy.conftest import postgres  # noqa: F401 - a fixture
from tests.processes.orders import CONTRACT, fill, rest
from tests.processes.upgrade_members import FLOW_INSTRUMENTS, check_books, start_ingestion, trading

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
EXAMPLE = "matcher sym-1 --version 19"
"""The decoder that the guide activates."""


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Return a directory with the sources and configs of the previous release."""
    extract_release(RELEASE_2_0_0, directory := tmp_path_factory.mktemp("old"))
    with forked_commands(directory):
        yield directory


@pytest.fixture(scope="module")
def new(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Return this release with later rules and a later matcher, so that an upgrade to it always has every step."""
    after_rules = "\n    @property\n    def release("
    directory = checkout(
        tmp_path_factory.mktemp("new"),
        ("exchange/records/trading/rules.py", after_rules, f"    RELEASE_9_9 = {LATEST_RULES + 1}\n{after_rules}"),
        ("exchange/matching/matcher.py", f"\nVERSION = {VERSION}\n", f"\nVERSION = {VERSION + 1}\n"),
    )
    with forked_commands(directory):
        yield directory


def write_config(old: Path, directory: Path, shipped: Path = CLEARING_DEMO, append: str = "") -> Path:
    """Write a real venue's config of the old release with fees, which the upgrade leaves as it is."""
    text = replace_once(
        remove_accept_clock((old / "config" / shipped.name).read_text()),
        DISTANT_DAY_END,
        *((f'symbol = "{it}"\n', f'symbol = "{it}"\ntaker_fee = "1"\n') for it in ("ALFA", "BETA")),
    )
    credentials = shipped.with_suffix(".credentials.toml").name
    (directory / credentials).write_text((old / "config" / credentials).read_text())
    (directory / "venue.toml").write_text(text + append)
    return directory / "venue.toml"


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
    tokens: dict[str, str]
    withdrawal: int
    """The id of its transaction."""


async def write_history(venue: RunningVenue, sources: Path) -> History:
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

    for client in (dune, bolt):
        await client.heartbeat("JOURNALED")  # a killed gateway could otherwise ask for the last order again
    audit, _ = BACK_UP.splitlines()
    follow(venue, audit if "jetstream" in venue.config.read_text() else BACK_UP, sources)
    return History(dune, bolt, tokens, paid["transaction"])


async def continue_history(venue: RunningVenue, history: History, new: Path) -> None:
    """Check that the members continue where they were."""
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
    await fill(dune, "SMALL-2", "buy 3 BETA 0.49")  # 0.0147 and the carried fee make 0.02
    wait_for_totals(venue, treasury, USD="1423.53", ALFA="-70", BETA="5", GAMA="10")

    run(venue, "admin", "news", "Hello", "--to", "DUNE", sources=new)  # the access tables may still be the old ones
    await dune.until("|148=Hello|")

    venue.assert_no_role_failed()
    venue.assert_no_events("checkpoint rejected")
    assert "clearing: the records below" in follow(venue, CHECK, new)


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


@pytest.mark.soak
@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGKILL], ids=["stopped", "killed"])
async def test_upgrade_with_downtime(old: Path, new: Path, tmp_path: Path, stop: signal.Signals) -> None:
    config, data = write_config(old, tmp_path), tmp_path / "data"
    with running_venue(data, config, old) as venue:
        history = await write_history(venue, old)
        processes = [Path(f"/proc/{pid}/cwd") for pid in venue.pids().values()]
        venue.stop(stop)
        wait_until(lambda: not any(process.exists() for process in processes))

    with running_venue(data, config, new) as venue:
        venue.wait_for_events("venue open", 2)
        events = [it["event"] for it in venue.poll_events() if it["event"] in ("rules adopted", "venue open")]
        assert events == ["venue open", "rules adopted", "venue open"]
        await continue_history(venue, history, new)

    downgrade = ordinal("run", str(config), "--data", str(data), "--port-base", str(venue.port_base), sources=old)
    assert downgrade.returncode == 1
    assert "command holds reference data that this version cannot read" in downgrade.stderr

    data.rename(tmp_path / "upgraded")
    follow(venue, GO_BACK, old)
    with running_venue(data, config, old) as venue:
        wait_for_totals(venue, history.tokens["treasury"], USD="1295.02", ALFA="-40", BETA="2")
    follow(venue, CHECK, new)  # the digests must serve the next attempt too


def wait_for_next_step(venue: RunningVenue, done: str = "") -> str:
    """Wait until no check but `rules` fails. Return the step that it lists after `done`, or "" if none is left."""

    def read() -> str | None:
        reasons = {check["name"]: check["reason"] for check in venue.health().get("checks", ()) if check["reason"]}
        steps = reasons.get("rules", "").partition(" follow once you ")[2].split(", ")
        # Health can still list the start of a process that has just been restarted.
        if reasons.keys() == {"rules"} and steps[0].startswith(("restart ", "activate ")) and done not in steps:
            return steps[0]
        return "" if done and venue.health()["status"] == "ok" else None

    return wait_until(read, lambda step: step is not None)


def begin_upgrade(venue: RunningVenue, new: Path) -> str:
    """Install the new release, restart the monitor, and return the first step."""
    install(venue.config.parent, new)
    restart_process(venue, "services")
    return wait_for_next_step(venue)


def take_step(venue: RunningVenue, step: str, new: Path, activate: str = ACTIVATE) -> None:
    """Do a step that health lists."""
    action, _, subject = step.partition(" ")
    if action == "restart":
        restart_process(venue, subject)
    else:
        follow(venue, replace_once(activate, (EXAMPLE, subject)), new)


def activate_all(venue: RunningVenue, new: Path, activate: str = ACTIVATE) -> None:
    """Activate the decoders that health lists. One command can activate several."""
    while step := next((it for it in read_missing_steps(venue).split(", ") if it.startswith("activate ")), None):
        take_step(venue, step, new, activate)
        wait_until(partial(read_missing_steps, venue), lambda steps, done=step: done not in steps)


async def test_upgrade_during_trading(old: Path, new: Path, tmp_path: Path) -> None:
    config = write_config(old, tmp_path, append=FLOW_INSTRUMENTS)
    with running_venue(tmp_path / "data", config, install(tmp_path, old)) as venue:
        history = await write_history(venue, old)
        with trading(venue, old, nodes=1) as flow:
            steps = [begin_upgrade(venue, new)]
            while steps[-1]:
                flow.wait_for_trades()
                take_step(venue, steps[-1], new)
                steps.append(wait_for_next_step(venue, done=steps[-1]))
            flow.wait_for_trades()
        assert steps[:2] == ["restart gateway-1", f"activate matcher sym-1 --version {VERSION + 1}"]
        await continue_history(venue, history, new)
    assert [event["release"] for event in venue.events("rules adopted")] == ["9.9"]


@pytest.mark.soak
async def test_going_back_before_the_activation_loses_nothing(old: Path, new: Path, tmp_path: Path) -> None:
    config, data = write_config(old, tmp_path, append=FLOW_INSTRUMENTS), tmp_path / "data"
    with running_venue(data, config, install(tmp_path, old)) as venue:
        history = await write_history(venue, old)
        with trading(venue, old, nodes=1) as flow:
            begin_upgrade(venue, new)
            for release, names in ((new, ["sequencer", "gateway-1"]), (old, ["sequencer", "gateway-1", "services"])):
                install(tmp_path, release)
                for name in names:
                    wait_for_next_step(venue)
                    flow.wait_for_trades()
                    restart_process(venue, name)
            venue.wait_until_healthy()
            flow.wait_for_trades()
        venue.assert_no_role_failed()
        venue.assert_no_events("checkpoint rejected", "rules adopted")
    follow(venue, CHECK, old)
    with running_venue(data, config, new) as venue:
        await continue_history(venue, history, new)


@pytest.mark.soak
@pytest.mark.parametrize("layout", ["standard", "low-latency"])
async def test_going_back_after_the_activation_needs_only_a_stop(
    old: Path, new: Path, tmp_path: Path, layout: str
) -> None:
    config, data = write_config(old, tmp_path, append=FLOW_INSTRUMENTS), tmp_path / "data"
    edit_config(config, ("[venue]\n", f'[venue]\nlayout = "{layout}"\n'))
    with running_venue(data, config, install(tmp_path, old)) as venue:
        history = await write_history(venue, old)
        with trading(venue, old, nodes=1) as flow:
            step = begin_upgrade(venue, new)
            while step.startswith("restart "):
                take_step(venue, step, new)
                step = wait_for_next_step(venue, done=step)
            take_step(venue, step, new)
            assert wait_for_next_step(venue, done=step), "the last step would end the upgrade"
            flow.wait_for_trades()
    with running_venue(data, config, old) as venue:
        venue.wait_until_healthy()
    follow(venue, CHECK, old)
    with running_venue(data, config, new) as venue:
        await continue_history(venue, history, new)


@pytest.mark.soak
def test_crash_does_not_complete_the_upgrade_and_a_late_downgrade_is_named(
    old: Path, new: Path, tmp_path: Path
) -> None:
    with running_venue(tmp_path / "data", write_config(old, tmp_path), install(tmp_path, old)) as venue:
        begin_upgrade(venue, new)
        activate_all(venue, new)
        for step in read_missing_steps(venue).split(", ")[1:]:
            take_step(venue, step, new)
        wait_for(lambda: read_missing_steps(venue), "restart gateway-1")

        install(tmp_path, old)
        last = venue.pids()["gateway-1"]
        venue.process.send_signal(signal.SIGSTOP)  # so that the process stays down until the monitor has seen that
        try:
            os.kill(last, signal.SIGKILL)
            wait_for(lambda: read_missing_steps(venue), "start gateway-1")
        finally:
            venue.process.send_signal(signal.SIGCONT)
        wait_for(lambda: read_missing_steps(venue), "restart gateway-1")

        install(tmp_path, new)
        restart_process(venue, "gateway-1")
        venue.wait_until_healthy()
        install(tmp_path, old)
        restart_process(venue, "gateway-1")
        problem = "the venue has the rules of release 9.9, but an earlier release runs in gateway-1; "
        assert wait_until(venue.health, lambda health: problem in str(health))["status"] != "ok"


@pytest.mark.soak
async def test_cluster_is_upgraded_node_by_node_while_it_trades(old: Path, new: Path, tmp_path: Path) -> None:
    config = write_config(old, tmp_path, CLUSTER, FLOW_INSTRUMENTS)
    with running_venue(tmp_path / "data", config, install(tmp_path, old)) as venue:
        history, nodes = await write_history(venue, old), list_nodes(venue)
        with trading(venue, old, nodes=3) as flow:
            install(tmp_path, new)
            nodes["n1"] = restart_node(venue, nodes["n1"])
            wait_until(lambda: "restart gateway-2" in read_missing_steps(venue))
            flow.wait_for_trades()

            install(tmp_path, old)  # until the activation, the operator can go back
            nodes["n1"] = restart_node(venue, nodes["n1"])
            venue.wait_until_healthy()
            flow.wait_for_trades()
            install(tmp_path, new)
            restart_node(venue, nodes["n1"])
            wait_until(lambda: "activate matcher sym-1" in read_missing_steps(venue))
            activate_all(venue, new)
            wait_for_next_step(venue)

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
        await continue_history(venue, history, new)


@pytest.mark.soak
async def test_upgrade_goes_on_after_the_only_running_matcher_is_lost(old: Path, new: Path, tmp_path: Path) -> None:
    def activate(*options: str) -> tuple[int, str]:
        arguments = *matcher.split(), "--why", "release", "--port-base", str(venue.port_base), *options
        done = venue.run("admin", *arguments, sources=new)
        return done.returncode, done.stderr

    config, matcher = write_config(old, tmp_path, CLUSTER), f"activate matcher sym-1 --version {VERSION + 1}"
    with running_venue(tmp_path / "data", config, install(tmp_path, old)) as venue:
        history, nodes = await write_history(venue, old), list_nodes(venue)
        install(tmp_path, new)
        restart_node(venue, nodes["n1"])
        wait_until(lambda: matcher in read_missing_steps(venue))
        trade_with_acme(venue, "GAMA", 1, "25.00")  # only the old matcher on n3 publishes this trade

        venue.process.send_signal(signal.SIGSTOP)  # or `run-cluster` would start n3 again
        try:
            os.kill(nodes["n3"], signal.SIGKILL)
            wait_for(lambda: venue.health()["status"], "failed")
            status, error = activate()
            assert status == 3
            assert f"{matcher} --lost-node n3 --why TEXT" in error
            reachable = "--lost-node: n2 is not lost, as it can be reached; omit the option\n"
            assert activate("--lost-node", "n2") == (2, reachable)
            assert activate("--lost-node", "n4") == (2, "--lost-node: n4 is not a node; allowed: n1, n2, n3\n")

            activate_all(venue, new, ACTIVATE_WITHOUT_N3)
            trade_with_acme(venue, "GAMA", 2, "25.00")
            wait_for(lambda: [fill["quantity"] for fill in list_acme_fills(venue)], ["2", "1"])
            wait_for(lambda: venue.health()["status"], "degraded")
            assert "start or reconnect node n3" in read_missing_steps(venue)
        finally:
            venue.process.send_signal(signal.SIGCONT)
        restart_node(venue, nodes["n2"])
        await continue_history(venue, history, new)


@pytest.mark.soak
async def test_cluster_is_upgraded_with_a_stop(old: Path, new: Path, tmp_path: Path) -> None:
    config, data = write_config(old, tmp_path, CLUSTER), tmp_path / "data"
    with running_venue(data, config, old) as venue:
        history = await write_history(venue, old)
    with running_venue(data, config, new) as venue:
        wait_until(lambda: "activate matcher sym-1" in read_missing_steps(venue))
        follow(venue, ALL_NODES, new)
        await continue_history(venue, history, new)


@pytest.mark.soak
def test_ingestion_books_each_fill_once_across_both_upgrades(old: Path, tmp_path: Path, postgres) -> None:  # noqa: F811
    config, data = write_config(old, tmp_path, append=CONTRACT), tmp_path / "data"
    with ExitStack() as stack:
        venue = stack.enter_context(running_venue(data, config, old))
        databases = {"STAYS-OLD": None, "SQLITE": None, "POSTGRES": postgres.create_schema()}
        members = [stack.enter_context(start_ingestion(venue, old, *each)) for each in databases.items()]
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


def test_clients_of_the_previous_release_work_with_this_one(old: Path, tmp_path: Path) -> None:
    config = write_config(old, tmp_path)
    edit_config(config, ("[venue]\n", '[venue]\nlayout = "single"\ntrial = true\nrequire_credit_check = false\n'))
    with running_venue(tmp_path / "data", config) as venue:
        venue.wait_until_healthy()
        program = Path(__file__).with_name("previous_clients.py")
        command = [sys.executable, "-P", str(program), f"http://{venue.host}:{venue.http_port}", venue.ledger_url]
        done = subprocess.run(command, env=environment(old), capture_output=True, text=True, check=False)
        assert (done.returncode, done.stdout) == (0, "[]\n"), done.stderr
