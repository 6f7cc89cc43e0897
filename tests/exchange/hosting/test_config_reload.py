"""A process follows its config file: what it cannot follow ends it, saying why, and no file is no news."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from exchange.hosting.process import Stop
from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.run_sequencer import run_sequencer
from operations.audit.run_auditor import Auditor
from operations.config.loader import load_venue
from operations.config.process_plan import plan_processes
from operations.supervisor.node import write_process_config
from tests.operations.venues import demo_venue, write_demo


async def running_sequencer(data: Path, stop: Stop) -> tuple[ProcessConfig, "asyncio.Future[int]"]:
    config = plan_processes(demo_venue(), data)["sequencer"]
    write_process_config(config)
    running = asyncio.ensure_future(run_sequencer(config, stop))
    async with asyncio.timeout(30):
        while not config.status_path.exists():  # noqa: ASYNC110 - a socket announces itself by being there
            await asyncio.sleep(0.01)
    return config, running


async def test_a_sequencer_that_cannot_read_its_config_ends_with_the_reason(tmp_path: Path) -> None:
    config, running = await running_sequencer(tmp_path, Stop())
    config.path.write_text("{")
    with pytest.raises(json.JSONDecodeError):
        await asyncio.wait_for(running, 10)


async def test_a_process_whose_config_is_taken_away_goes_on_and_follows_the_next_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    said: asyncio.Queue[str] = asyncio.Queue()
    log = SimpleNamespace(warning=lambda event, **_: said.put_nowait(event), info=said.put_nowait)
    monkeypatch.setattr("exchange.hosting.process.log", log)
    stop = Stop()
    config, running = await running_sequencer(tmp_path, stop)
    config.path.unlink()
    assert await asyncio.wait_for(said.get(), 10) == "config is gone"
    write_process_config(replace(config, port_base=config.port_base + 100))
    assert await asyncio.wait_for(said.get(), 10) == "config has grown"
    stop.requested.set_result(None)
    assert await running == 0


async def test_an_auditor_that_cannot_follow_ends_with_the_reason(tmp_path: Path) -> None:
    file = write_demo(tmp_path, append='[process.auditor]\nruns = ["auditor:sym-1"]\n')
    stop = Stop()
    auditor = Auditor(plan_processes(load_venue(file), tmp_path)["auditor"], stop)
    stop.fail(ValueError("not a config"))
    with pytest.raises(ValueError, match="not a config"):
        await auditor.run()
