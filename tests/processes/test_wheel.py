"""The installed wheel runs a venue, and works beside a project whose packages are named like this repository's."""

import asyncio
import os
import signal
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.kit.configs import DISTANT_DAY_END, write_cluster, write_demo
from tests.kit.fix_client import FixClient, summarize_reports
from tests.kit.ports import PORT_OFFSETS, free_port_base
from tests.kit.running_venue import RunningVenue
from tests.kit.stock_quickfix import StockClient
from tests.kit.waiting import DEADLINE_S, POLL_S
from tests.processes.wheel import TIMEOUT_S, build_wheel
from tests.soak import soak_after

pytestmark = pytest.mark.long

EPSI = {"tick": "0.01", "lot": "1", "largest_order": 1000}
LIMITS = "\n[limits]\nstall_timeout_ms = 120_000\n"
OWN_TESTS = """
import exchange, gateway
from ordinal.testing import TemporaryVenue


def test_fixture_and_client(ordinal_venue):
    assert isinstance(ordinal_venue, TemporaryVenue)
    assert ordinal_venue.open_client("FIRM").buy("BTC/USD", 1, 60010).status == "filled"
    assert "no difference" in ordinal_venue.run_command("audit")
    assert [exchange.OWNER, gateway.OWNER] == ["firm", "firm"]
"""


@pytest.fixture(scope="module")
def site_packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install the wheel in a new environment, which borrows this one's dependencies but not its editable install."""
    root = tmp_path_factory.mktemp("wheel")
    wheel = build_wheel(root / "dist")
    venv.create(root / "venv", symlinks=True)
    install = ["--python", root / "venv/bin/python", "install", "--quiet", "--no-deps", "--no-index", wheel]
    subprocess.run([sys.executable, "-m", "pip", *install], check=True, timeout=TIMEOUT_S)
    (site,) = root.glob("venv/lib/*/site-packages")
    (site / "dependencies.pth").write_text(sysconfig.get_path("purelib"))  # its own .pth files are not read
    return site


def program(site_packages: Path, name: str) -> Path:
    return site_packages.parents[2] / "bin" / name


def run(directory: Path, *command: str | Path, **variables: str) -> str:
    """Run a command, which must succeed, and return its output."""
    done = subprocess.run(
        command,
        cwd=directory,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def write_own_modules(directory: Path) -> None:
    """Write a project whose modules are named like the core's packages."""
    (directory / "gateway").mkdir()
    for name in ("exchange.py", "gateway/__init__.py"):
        (directory / name).write_text('OWNER = "firm"\n')


def test_wheel_installs_three_packages(site_packages: Path) -> None:
    installed = sorted(path.name for path in site_packages.iterdir() if path.suffix not in (".dist-info", ".pth"))
    assert installed == ["exchange", "gateway", "ordinal"]


def test_project_keeps_its_modules_and_uses_the_fixture(site_packages: Path, tmp_path: Path) -> None:
    write_own_modules(tmp_path)
    (tmp_path / "test_firm.py").write_text(OWN_TESTS)
    command = [program(site_packages, "python"), "-m", "pytest", "-q", f"--basetemp={tmp_path / 'runs'}"]
    assert "1 passed" in run(tmp_path, *command, PYTHONPATH=str(tmp_path))


def test_stock_quickfix_gets_a_fill_from_the_sandbox(site_packages: Path, tmp_path: Path) -> None:
    port_base = free_port_base(PORT_OFFSETS)
    command = [program(site_packages, "ordinal"), "sandbox", "--port-base", str(port_base)]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as sandbox:
        try:
            assert "Ctrl-C stops it\n" in sandbox.stdout
            own = {"TargetCompID": "BROKER", "ValidateUserDefinedFields": "N"}
            with StockClient(tmp_path, port_base + 1, "MY-OMS", password="", extra=own) as client:
                client.send("D", {11: "A1", 55: "VOD LN", 54: "1", 38: "100", 40: "2", 44: "72.5", 9001: "my-algo"})
                _, fill = client.report(), client.report()
        finally:
            sandbox.send_signal(signal.SIGINT)
    assert [fill[tag] for tag in (55, 39, 32, 31, 9001)] == ["VOD LN", "2", "100", "72.5", "my-algo"]
    assert (client.rejected, sandbox.returncode) == ([], 0)


@pytest.mark.soak
def test_demo_runs_beside_modules_that_are_named_like_the_core(site_packages: Path, tmp_path: Path) -> None:
    ordinal, directory, log = program(site_packages, "ordinal"), tmp_path / "firm", tmp_path / "venue.log"
    directory.mkdir()
    write_own_modules(directory)
    command = [ordinal, "demo", "--port-base", str(free_port_base(PORT_OFFSETS))]
    with (
        log.open("w") as errors,
        subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE, stderr=errors, text=True) as demo,
    ):
        try:
            assert "Ctrl-C stops it\n" in demo.stdout, log.read_text()
            assert "ALFA" in run(directory, ordinal, "book", "venue.toml", "ALFA")
            run(directory, ordinal, "audit", "venue.toml")
            run(directory, ordinal, "ledger", "venue.toml", "function", "register", "fee", "functions/tiered_fee.wat")
        finally:
            demo.send_signal(signal.SIGINT)
    assert demo.returncode == 0, log.read_text()
    files = ["data", "demo.credentials.toml", "dropcopy.toml", "exchange.py", "functions", "gateway", "venue.toml"]
    assert sorted(path.name for path in directory.iterdir()) == files


async def request(url: str, method: str, body: object = None, key: str = "") -> Any:
    """Send a request, which must succeed, and return the response."""
    headers = {"Authorization": "Bearer demo"} | ({"Idempotency-Key": key} if key else {})
    async with aiohttp.request(method, url, json=body, headers=headers) as response:
        assert response.status == 200, await response.text()
        return await response.json()


async def send_order(client: FixClient, cl_ord_id: str, terms: str, reports: int = 1) -> list[tuple[str, str]]:
    await client.order(cl_ord_id, terms)
    return summarize_reports(await client.frames(reports))


@pytest.mark.parametrize("engine", soak_after(1, ["local", "jetstream"]))
async def test_venue_is_operated_over_http(site_packages: Path, tmp_path: Path, engine: str) -> None:
    write: Callable[..., Path] = (
        write_cluster if engine == "jetstream" else partial(write_demo, clearing=True, layout="single")
    )
    config, ordinal = write(tmp_path, DISTANT_DAY_END, append=LIMITS), str(program(site_packages, "ordinal"))
    path = f"PATH={Path(sys.executable).parent}:{os.environ['PATH']}"  # for the NATS server
    with RunningVenue(tmp_path / "data", config, program=("env", path, ordinal)) as venue:
        venue.wait_for_banner()
        api = f"http://{venue.host}:{venue.http_port}/api/v1/admin"
        await request(f"{api}/instruments/EPSI", "PUT", EPSI)
        await request(f"{api}/participants/DUNE", "PUT", {"credit_check": True})
        await request(f"{api}/sessions/DUNE-1", "PUT", {"participant": "DUNE", "password": "secret"})
        dune, acme = await venue.logged_on("DUNE-1", "secret"), await venue.logged_on("ACME-1")
        assert await send_order(dune, "D0", "buy 10 EPSI 9.91") == [("8", "INSUFFICIENT_CREDIT")]
        deposit = {"type": "deposit", "account": "DUNE", "amount": "1000", "asset": "USD"}
        await request(f"{venue.ledger_url}/v1/operations", "POST", {"reference": "wire-1", "operation": deposit})
        async with asyncio.timeout(DEADLINE_S):  # the funds take a moment to reach the matcher
            while await send_order(dune, f"D{dune.number}", "buy 10 EPSI 9.91") != [("0", "")]:  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
        assert await send_order(acme, "A1", "sell 4 EPSI 9.91", 2) == [("0", ""), ("F", "")]
        assert summarize_reports(await dune.frames(1)) == [("F", "")]
        balances = f"{venue.ledger_url}/v1/accounts/DUNE/balances"
        async with asyncio.timeout(DEADLINE_S):
            while "EPSI" not in (held := (await request(balances, "GET"))["balances"]):  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
        assert (held["EPSI"]["total"], held["USD"]["total"]) == ("4", "960.36")

        halted = await request(f"{api}/instruments/EPSI/halt", "POST", key="halt-1")
        await request(f"{api}/instruments/EPSI", "PUT", EPSI | {"tick": "0.05"})
        await request(f"{api}/instruments/EPSI/resume", "POST")
        assert summarize_reports(await dune.frames(1)) == [("4", "INSTRUMENT_CHANGED")]
        assert await send_order(dune, "OFF", "buy 10 EPSI 9.91") == [("8", "PRICE_OFF_TICK")]
        assert await send_order(dune, "ON", "buy 10 EPSI 9.95") == [("0", "")]
        await request(f"{api}/participants/DUNE/kill", "POST", {"why": "runaway"})
        assert summarize_reports(await dune.frames(1)) == [("4", "KILL_SWITCH")]
        assert await send_order(dune, "LATE", "buy 10 EPSI 9.95") == [("8", "KILL_SWITCH")]

        options = "--data", str(venue.data), "--port-base", str(venue.port_base)
        dump = run(tmp_path, ordinal, "config", "dump", config, *options)
        assert '"DUNE-1"' in dump and "argon2" not in dump
        config.write_text(dump)
        assert run(tmp_path, ordinal, "apply", config, "--prune", *options).startswith("nothing to change")
        if engine == "jetstream":
            with lost_first_node(venue):
                await check_second_node(venue, halted)


@contextmanager
def lost_first_node(venue: RunningVenue) -> Iterator[None]:
    """Kill n1's NATS server, supervisor and processes, and keep them from being restarted."""
    names = ("nats-n1", "matcher-a", "gateway-1", "ledger-1", "monitor-1", "indexer-n1", "n1")
    pids = [venue.wait_for_events("process started", child=name)[-1]["pid"] for name in names]
    venue.process.send_signal(signal.SIGSTOP)
    try:
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        yield
    finally:
        venue.process.send_signal(signal.SIGCONT)


async def check_second_node(venue: RunningVenue, halted: object) -> None:
    api = f"http://{venue.host}:{venue.http_port + 1}/api/v1/admin"
    assert await request(f"{api}/instruments/EPSI/halt", "POST", key="halt-1") == halted
    await request(f"{api}/participants/ECHO", "PUT", {})
    await request(f"{api}/sessions/ECHO-1", "PUT", {"participant": "ECHO", "password": "secret"})
    echo = await venue.logged_on("ECHO-1", "secret", port=venue.order_entry_port + 10)
    assert await send_order(echo, "E1", "buy 10 EPSI 9.95") == [("0", "")]  # so the halt was not repeated
    await request(f"{api}/participants/ECHO/kill", "POST")
    assert summarize_reports(await echo.frames(1)) == [("4", "KILL_SWITCH")]
