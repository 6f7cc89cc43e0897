"""A start that has to copy the log waits while the copy advances, and shows how far it is."""

import asyncio
import shutil
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from exchange.hosting.process_config import LimitTable
from exchange.hosting.run_committer import run_committer
from exchange.hosting.run_sequencer import run_sequencer
from exchange.hosting.service import Process, Service
from exchange.runtime import tasks
from exchange.streams.local.storage.disk import DISK, Disk
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import plan_processes
from tests.kit.configs import write_demo
from tests.kit.disks import DeferredDisk
from tests.kit.logs import write_log
from tests.kit.waiting import until

pytestmark = pytest.mark.long

COMMITTER = '\n[process.committer-2]\nruns = ["committer"]\ndirectory = "disk-2"\n'
Events = Sequence[Mapping[str, Any]]


class SlowDisk(Disk):
    """Writes 6 MB a second."""

    @staticmethod
    def write(descriptor: int, pieces: Any, /) -> int:
        time.sleep(sum(map(len, pieces)) / 6e6)
        return Disk.write(descriptor, pieces)


async def start(directory: Path, second_disk: Disk, wait_s: int) -> tuple[int, Events]:
    """Start a sequencer that needs a second disk, and stop it once it serves. Return its exit code and the events."""
    venue = load_venue(write_demo(directory, ("settle_level = 1", "settle_level = 2"), append=COMMITTER))
    plan = plan_processes(venue, directory / "data")
    config = replace(plan["sequencer"], limits=LimitTable({**venue.limits.values, "committer_wait_s": wait_s}))
    Path(config.run_dir).mkdir(parents=True, exist_ok=True)
    committer, sequencer = Service(Process(plan["committer-2"])), Service(Process(config))
    with capture_logs() as events:
        async with asyncio.TaskGroup() as group:
            group.create_task(run_committer(plan["committer-2"], committer, second_disk))
            await until(lambda: committer.status is not None)
            running = group.create_task(run_sequencer(config, sequencer))
            await until(lambda: sequencer.status is not None or running.done())
            sequencer.request_stop()
            committer.request_stop()
    return running.result(), events


def list_quarters(events: Events, name: str) -> set[int]:
    """Return the quarters of a copy in which its progress was logged."""
    return {min(3, event["percent"] // 25) for event in events if event["event"] == name}


async def test_copy_in_either_direction_may_outlast_the_wait_and_shows_its_progress(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks, "FIRST_WAIT_REPORT_S", 0.001)
    monkeypatch.setattr(tasks, "LONGEST_WAIT_REPORT_GAP_S", 0.001)
    await write_log(tmp_path / "data", [("state", "filler", None, [bytes(200_000)] * 140)])
    code, events = await start(tmp_path, SlowDisk(), wait_s=3)
    assert (code, list_quarters(events, "copying log to committer")) == (0, {0, 1, 2, 3})

    shutil.rmtree(tmp_path / "data/log")
    code, events = await start(tmp_path, DISK, wait_s=30)
    assert (code, list_quarters(events, "copying log from committer")) == (0, {0, 1, 2, 3})


async def test_copy_that_has_stopped_ends_the_start_with_a_remedy(tmp_path: Path) -> None:
    await write_log(tmp_path / "data", [("state", "filler", None, [bytes(200_000)])])
    code, events = await start(tmp_path, DeferredDisk(), wait_s=1)
    (reason,) = (event["reason"] for event in events if event["log_level"] == "error")
    assert (code, reason.startswith("committer-2 has 0 of ")) == (1, True)
    assert reason.endswith(
        " bytes, and has synced no more for 1 s (connected); check its disk and its errors, "
        "or lower durability.settle_level to start without it"
    )
