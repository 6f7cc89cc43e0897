"""Config reload: an invalid config stops the process with the reason, and a missing file changes nothing."""

import asyncio
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from ordinal.config.loader import load_venue
from ordinal.config.process_plan import plan_processes
from ordinal.exchange.hosting.process import Stop
from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.exchange.hosting.run_sequencer import run_sequencer
from ordinal.exchange.hosting.status_client import StatusClient
from ordinal.exchange.telemetry.status_socket import read_status
from ordinal.history.audit.run_auditor import Auditor
from ordinal.supervisor.node import write_process_config
from tests.kit.configs import demo_venue, write_demo


async def running_sequencer(data: Path, stop: Stop) -> tuple[ProcessConfig, "asyncio.Future[int]"]:
    config = plan_processes(demo_venue(), data)["sequencer"]
    write_process_config(config)
    running = asyncio.ensure_future(run_sequencer(config, stop))
    async with asyncio.timeout(30):
        while not config.status_path.exists():  # noqa: ASYNC110 - there is no event for a new socket file
            await asyncio.sleep(0.01)
    return config, running


async def test_sequencer_exits_with_the_reason_on_invalid_config(tmp_path: Path) -> None:
    config, running = await running_sequencer(tmp_path, Stop())
    config.path.write_text("{")
    await read_status(config.status_path)
    with pytest.raises(msgspec.DecodeError, match="Input data was truncated"):
        await asyncio.wait_for(running, 10)


async def test_process_survives_a_missing_config_and_loads_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    events: asyncio.Queue[str] = asyncio.Queue()
    log = SimpleNamespace(warning=lambda event, **_: events.put_nowait(event), info=events.put_nowait)
    monkeypatch.setattr("ordinal.exchange.hosting.process.log", log)
    stop = Stop()
    config, running = await running_sequencer(tmp_path, stop)
    config.path.unlink()
    await read_status(config.status_path)
    assert await asyncio.wait_for(events.get(), 10) == "config file missing"
    write_process_config(replace(config, port_base=config.port_base + 100))
    await read_status(config.status_path)
    assert await asyncio.wait_for(events.get(), 10) == "config changed"
    stop.requested.set_result(None)
    assert await running == 0


async def test_auditor_exits_with_the_reason_when_reload_fails(tmp_path: Path) -> None:
    file = write_demo(tmp_path, append='[process.auditor]\nruns = ["auditor:sym-1"]\n')
    stop = Stop()
    auditor = Auditor(plan_processes(load_venue(file), tmp_path)["auditor"], stop, StatusClient(tmp_path / "run"))
    stop.fail(ValueError("not a config"))
    with pytest.raises(ValueError, match="not a config"):
        await auditor.run()
