"""The config's `settle_level` reaches the sequencer."""

import asyncio
from pathlib import Path

from exchange.hosting.run_committer import run_committer
from exchange.hosting.run_sequencer import run_sequencer
from exchange.hosting.service import Process, Service
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import plan_processes
from tests.kit.configs import write_demo
from tests.kit.local_streams import open_log
from tests.kit.waiting import until

COMMITTER = '\n[process.committer-2]\nruns = ["committer"]\ndirectory = "disk-2"\n'


async def test_sequencer_begins_its_epoch_at_the_configured_settle_level(tmp_path: Path) -> None:
    venue = load_venue(write_demo(tmp_path, ("settle_level = 1", "settle_level = 2"), append=COMMITTER))
    plan = plan_processes(venue, tmp_path / "data")
    Path(plan["sequencer"].run_dir).mkdir(parents=True, exist_ok=True)
    committer, sequencer = (Service(Process(plan[name])) for name in ("committer-2", "sequencer"))
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(run_committer(plan["committer-2"], committer))
        tasks.create_task(run_sequencer(plan["sequencer"], sequencer))
        await until(lambda: sequencer.status is not None)
        sequencer.request_stop()
        committer.request_stop()
    assert [start.settle_level for start in open_log(tmp_path / "data").table.starts] == [2]
