"""A cause that can pass is retried: by the host, by the supervisor and by systemd."""

import asyncio
import configparser
import errno
import os
import signal
import socket
from pathlib import Path

import pytest

from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.service import Service
from exchange.telemetry.status import DecoderHostStatus
from ordinal.cli.app import run_command
from ordinal.config.process_plan import plan_processes
from ordinal.supervisor import restarts
from ordinal.supervisor.crash_count import CrashCount
from ordinal.supervisor.host import Host
from tests.kit.configs import CLUSTER, DEMO, demo_venue, write_demo
from tests.kit.fix_client import trade_once
from tests.kit.ports import list_cluster_port_options
from tests.kit.program import checkout
from tests.kit.running_venue import running_venue
from tests.kit.waiting import until, wait_until
from tests.tidy.sources import ROOT

AWAIT_ADDRESS = "start again once this host has that address, or correct it"


def test_the_unit_restarts_after_every_failure_without_a_limit() -> None:
    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.read(ROOT / "config" / "systemd" / "ordinal.service")
    keys = {key: value for section in unit.values() for key, value in section.items()}
    assert {key: value for key, value in keys.items() if key.startswith(("restart", "startlimit"))} == {
        "startlimitintervalsec": "0",
        "restart": "on-failure",
        "restartsec": "10",
    }


@pytest.mark.parametrize("command", [["run", str(DEMO)], ["run", str(CLUSTER), "--node", "n1"]], ids=["local", "node"])
@pytest.mark.parametrize(
    ("error", "remedy"),
    [
        (OSError(errno.EADDRNOTAVAIL, "Reason"), AWAIT_ADDRESS),
        (socket.gaierror(socket.EAI_AGAIN, "Reason"), AWAIT_ADDRESS),
        (socket.gaierror(socket.EAI_NONAME, "Reason"), AWAIT_ADDRESS),
        (OSError(errno.ENFILE, "Reason"), "start again once this host has the resources"),
    ],
    ids=["no address", "no name server", "unknown name", "no descriptors"],
)
def test_an_address_that_is_not_there_yet_is_no_usage_error(
    command: list[str],
    error: OSError,
    remedy: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    real_bind, ports = socket.socket.bind, list_cluster_port_options()

    def bind(probe: socket.socket, address: str) -> None:
        if probe.family != socket.AF_UNIX:
            raise error
        real_bind(probe, address)

    monkeypatch.setattr(socket.socket, "bind", bind)
    assert run_command([*command, "--data", str(tmp_path), *ports]) == 1
    lines = capsys.readouterr().err.splitlines()
    assert {line.partition(" on 127.0.0.1: ")[2] for line in lines} == {f"reason; {remedy}"}


@pytest.mark.parametrize(
    "command",
    [["run", str(DEMO)], ["run", str(CLUSTER), "--node", "n1"], ["process", str(DEMO), "sequencer"]],
    ids=["local", "node", "process"],
)
@pytest.mark.parametrize(
    ("number", "exit_code", "remedy"),
    [
        (errno.ENOSPC, 1, "free or repair the disk or the host, and start again"),
        (errno.EIO, 1, "free or repair the disk or the host, and start again"),
        (errno.EACCES, 2, "choose a writable directory"),
    ],
    ids=["full", "broken", "forbidden"],
)
def test_a_full_or_broken_disk_is_no_usage_error(
    command: list[str],
    number: int,
    exit_code: int,
    remedy: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise OSError(number, "Reason")

    ports = list_cluster_port_options()
    monkeypatch.setattr(Path, "mkdir", fail)
    assert run_command([*command, "--data", str(tmp_path / "data"), *ports]) == exit_code
    assert capsys.readouterr().err == f"--data {tmp_path / 'data'}: Reason; {remedy}\n"


async def test_a_failed_service_is_retried_and_stays_failed_until_it_is_ready(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(restarts, "FIRST_DELAY_S", 0)
    monkeypatch.setattr(restarts, "FAILED_DELAY_S", 0)
    attempts, gateway = 0, DecoderHostStatus(ready=False, decoders=[])

    async def run_gateway(_: ProcessConfig, service: Service) -> int:
        nonlocal attempts
        attempts += 1
        service.report(lambda: gateway)
        if attempts < 8:
            return 1
        await service.stop_requested
        return 0

    async def run_other(_: ProcessConfig, service: Service) -> int:
        await service.stop_requested
        return 0

    def list_failures() -> dict[str, bool]:
        return {name: failure.is_final for name, failure in host.status().failures.items()}

    config = plan_processes(demo_venue(layout="single"), tmp_path)["venue"]
    config.status_path.parent.mkdir()
    bodies = dict.fromkeys(config.services, run_other) | {"gateway": run_gateway}
    host = Host(config, bodies, crashes=CrashCount(tmp_path / "crashes"))
    running = asyncio.create_task(host.run())
    await until(lambda: attempts == 8)
    assert (list_failures(), host.status().crashes) == ({"gateway": True}, 7)
    gateway.ready = True
    assert list_failures() == {}
    gateway.ready = False  # as when it loses its sequencer
    assert list_failures() == {}
    host.stop()
    assert await running == 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("layout", "process", "reason"),
    [
        ("standard", "gateway-1", "gateway-1 is failed: exit code 1"),
        ("single", "venue", "the gateway service of venue has failed: "),
    ],
    ids=["process", "service"],
)
async def test_a_gateway_returns_by_itself_once_its_port_is_free(
    layout: str, process: str, reason: str, tmp_path: Path
) -> None:
    quick_retries = ("ordinal/supervisor/restarts.py", "FAILED_DELAY_S = 60.0", "FAILED_DELAY_S = 1.0")
    sources = checkout(tmp_path / "sources", quick_retries)
    config = write_demo(tmp_path, append="[limits]\ncrashes_per_minute = 2\n", layout=layout)
    with running_venue(tmp_path / "data", config, sources) as venue:
        pid = venue.pids()[process]
        venue.process.send_signal(signal.SIGSTOP)  # so that the restart cannot take the port first
        try:
            os.kill(pid, signal.SIGKILL)
            squatter = wait_until(lambda: try_listening(venue.host, venue.order_entry_port))
        finally:
            venue.process.send_signal(signal.SIGCONT)
        with squatter:
            venue.wait_for_events("service crashed", 4)
            wait_until(lambda: venue.http("/health/ready")[1], lambda document: reason in document)
        venue.wait_until_healthy()
        await trade_once(await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1"), 1, "ALFA")


def try_listening(host: str, port: int) -> socket.socket | None:
    try:
        return socket.create_server((host, port))
    except OSError:
        return None
