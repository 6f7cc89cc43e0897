"""`ordinal health` maps the status of a venue or process to an exit code. tests/containers runs it on a venue."""

import asyncio
from collections.abc import Mapping
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from exchange.telemetry.status import (
    Cause,
    ChildStatus,
    Health,
    HostStatus,
    LinkStatus,
    MonitorStatus,
    NodeStatus,
    ProcessState,
    ProcessStatus,
    ServiceFailure,
)
from exchange.telemetry.status_socket import serve_status
from ordinal.cli.health_command import run_command

CHILDREN = [
    ChildStatus(name, pid=1, state=ProcessState.RUNNING, deaths=0, last_death=None) for name in ("matcher-a", "monitor")
]
OPEN = {"node": NodeStatus(CHILDREN, open=True, ready=True)}
READY = ProcessStatus(ready=True)
DISCONNECTED = ProcessStatus(ready=False, sequencers={"sequencer": LinkStatus(False, "connection refused")})
DEGRADED = HostStatus({"monitor": MonitorStatus(Health("degraded", ()), ready=True)}, ready=True)
CAUSE = Cause("sym-1", "NO_CLOCK_TICKS", 1, "ticks have stopped")
FAILED = HostStatus({"monitor": MonitorStatus(Health("failed", (), causes=(CAUSE,)), ready=True)}, ready=True)
FAILURE = "health is failed\nsym-1 reports NO_CLOCK_TICKS: ticks have stopped\n"
WITHOUT_LEDGER = HostStatus({}, {"ledger": ServiceFailure("port in use", is_final=True)}, ready=True)
NOT_READY = "matcher-a is not ready\nsequencer: connection refused\n"


@pytest.mark.parametrize(
    ("statuses", "name", "code", "printed"),
    [
        ({"matcher-a": READY}, "matcher-a", 0, "ok\n"),
        ({"matcher-a": DISCONNECTED}, "matcher-a", 1, NOT_READY),
        ({"monitor": FAILED}, "monitor", 1, FAILURE),
        ({"services": WITHOUT_LEDGER}, "services", 1, "services is not ready\nledger: port in use\n"),
        ({}, "matcher-a", 3, "matcher-a does not respond at DATA/run/matcher-a.sock: "),
        ({}, None, 3, "node does not respond at DATA/run/node.sock: "),
        ({"node": NodeStatus(CHILDREN, ready=True)}, None, 1, "DATA: the venue is starting or stopping\n"),
        (OPEN | {"monitor": DEGRADED}, None, 0, "degraded\n"),
        (OPEN | {"matcher-a": READY, "monitor": FAILED}, None, 1, FAILURE),
        (OPEN | {"matcher-a": READY}, None, 3, "monitor does not respond at DATA/run/monitor.sock: "),
        ({"node": NodeStatus(CHILDREN[:1], open=True, ready=True), "matcher-a": DISCONNECTED}, None, 1, NOT_READY),
    ],
)
async def test_exit_code_and_output(
    statuses: Mapping[str, ProcessStatus],
    name: str | None,
    code: int,
    printed: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("ordinal.cli.health_command._TIMEOUT_S", 60)
    (tmp_path / "run").mkdir()
    async with AsyncExitStack() as stack:
        for process, status in statuses.items():
            server = await serve_status(tmp_path / "run" / f"{process}.sock", process, lambda status=status: status)
            stack.callback(server.close)
        returned = await asyncio.to_thread(run_command, ["health", str(tmp_path), *([name] if name else [])])
    out, err = capsys.readouterr()
    assert (returned, (err if code else out).replace(str(tmp_path), "DATA")[: len(printed)]) == (code, printed)


def test_a_config_in_place_of_the_data_directory_is_explained(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    config = tmp_path / "venue.toml"
    config.touch()
    assert run_command(["health", str(config)]) == 3
    assert capsys.readouterr().err == f"{config}: is a file; name the data directory, or use `ordinal status`\n"
