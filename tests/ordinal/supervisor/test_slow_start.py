"""A start that makes no progress says what it waits for, or fails."""

import asyncio
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.service import Service
from exchange.runtime import tasks
from exchange.telemetry.status import DecoderHostStatus, LinkStatus, ServiceFailure
from ordinal.config.process_plan import plan_processes
from ordinal.errors import CheckFailedError
from ordinal.supervisor import host, slow_start, supervision
from ordinal.supervisor.node import run_venue
from ordinal.supervisor.slow_start import explain_unready
from ordinal.supervisor.start_lock import take_start_lock
from tests.kit.configs import demo_venue
from tests.kit.waiting import until


class IdleChild:
    """Takes the place of a process, which never opens its status socket."""

    pid = 2**22 + 1  # no process has it

    def __init__(self, _: list[str]) -> None:
        self._ended = asyncio.Event()
        self.terminate = self.kill = self._ended.set

    async def exited(self) -> int:
        await self._ended.wait()
        return 0


@pytest.fixture(autouse=True)
def without_processes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks, "FIRST_WAIT_REPORT_S", 0.01)
    monkeypatch.setattr(supervision, "ChildProcess", IdleChild)
    monkeypatch.setattr("ordinal.supervisor.node.check_ports_free", lambda *_, **__: None)
    monkeypatch.setattr("ordinal.supervisor.node.hide_routine_events", lambda is_hidden: None)
    monkeypatch.setattr(slow_start, "log", slow_start.logger())  # one that has not cached an earlier configuration
    monkeypatch.setattr(threading, "excepthook", threading.excepthook)


async def read_first_report(data_dir: Path) -> Mapping[str, Any]:
    with capture_logs() as events:
        starting = asyncio.create_task(run_venue(demo_venue(layout="single"), data_dir, print))
        await until(lambda: any(event["event"] == "still starting" for event in events))
        starting.cancel()
        await asyncio.wait([starting])
    return next(event for event in events if event["event"] == "still starting")


async def test_a_start_names_the_process_that_does_not_answer(tmp_path: Path) -> None:
    report = await read_first_report(tmp_path)
    assert report["waits_for"] == "the service sequencer of venue"
    assert report["reason"] == f"the process, pid 4194305, does not answer on {tmp_path}/run/venue.sock"


async def test_a_start_names_the_lock_that_another_process_holds(tmp_path: Path) -> None:
    (tmp_path / "run").mkdir()
    with await take_start_lock(tmp_path / "run"):
        report = await read_first_report(tmp_path)
    assert (report["waits_for"], report["reason"]) == (
        f"the lock {tmp_path}/run/start.lock",
        "another process holds it",
    )


async def test_a_start_fails_if_the_readiness_poll_does(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def read_status(_: Path) -> bytes:
        raise AttributeError("fault")

    monkeypatch.setattr(supervision, "read_status", read_status)
    with pytest.raises(
        CheckFailedError, match="the supervisor has stopped the venue: unexpected AttributeError: fault"
    ):
        await asyncio.wait_for(run_venue(demo_venue(layout="single"), tmp_path, print), 10)


async def test_a_start_fails_if_the_sequencer_fails_after_it_was_ready(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    published = asyncio.Event()

    async def publish_forever(*_: object, **__: object) -> None:
        published.set()
        await asyncio.Future()

    async def read_status(_: Path) -> bytes:
        return b'{"ready": true, "pid": %d, "services": {"sequencer": {"ready": true}}}' % IdleChild.pid

    async def exited(_: IdleChild) -> int:
        await published.wait()
        return 78

    monkeypatch.setattr("ordinal.supervisor.node.publish_reference_data", publish_forever)
    monkeypatch.setattr(supervision, "read_status", read_status)
    monkeypatch.setattr(IdleChild, "exited", exited)
    with pytest.raises(CheckFailedError, match="venue: failed before the venue was open: exit code 78"):
        await asyncio.wait_for(run_venue(demo_venue(layout="single"), tmp_path, print), 10)


def test_a_lost_connection_explains_a_wait_before_the_step_of_the_service_does() -> None:
    status = DecoderHostStatus(ready=False, decoders=[], reason="it is loading the checkpoints")
    assert explain_unready(status) == "it is loading the checkpoints"
    status.sequencers = {"sequencer": LinkStatus(False, "Connection refused")}
    assert explain_unready(status) == "it is not connected to sequencer: Connection refused"


async def test_a_service_whose_status_raises_counts_as_failed_and_is_logged_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read_status() -> DecoderHostStatus:
        raise AttributeError("fault")

    async def run_service(_: ProcessConfig, service: Service) -> int:
        service.report(read_status)
        await service.stop_requested
        return 0

    monkeypatch.setattr(host, "log", host.logger())
    config = plan_processes(demo_venue(), tmp_path)["matcher-a"]
    config.status_path.parent.mkdir()
    process = host.Host(config, {"decoders": run_service})
    with capture_logs() as events:
        running = asyncio.create_task(process.run())
        await until(config.status_path.exists)
        failures = [process.status().failures for _ in range(2)]
        process.stop()
        await running
    reason = "its status cannot be read: AttributeError: fault; see the log"
    assert failures == [{"decoders": ServiceFailure(reason, is_final=True)}] * 2
    assert [event["event"] for event in events] == ["status failed"]
