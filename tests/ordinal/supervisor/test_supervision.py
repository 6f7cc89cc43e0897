"""Supervision of one process: readiness, restarts, the crash limit and hang detection."""

import asyncio
import os
import signal
import sys
import textwrap
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest
from msgspec import to_builtins

from exchange.telemetry.status import ProcessState, ProcessStatus
from exchange.telemetry.status_socket import serve_status
from ordinal.supervisor import restarts
from ordinal.supervisor.restarts import RestartPolicy
from ordinal.supervisor.supervision import SupervisedProcess
from tests.kit.waiting import until

pytestmark = pytest.mark.long

STATUS_SERVER = """
    import asyncio, signal, sys
    from pathlib import Path
    from exchange.telemetry.status import ProcessStatus
    from exchange.telemetry.status_socket import serve_status

    async def main():
        server = await serve_status(Path(sys.argv[1]), "child", lambda: ProcessStatus(ready=True))
        stop = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
        await stop.wait()

    asyncio.run(main())
"""
IGNORES_SIGTERM = STATUS_SERVER.replace("stop.set", "lambda: None")


def supervised(socket: Path, program: str, crashes_per_minute: int = 5, hang_s: float = 60) -> SupervisedProcess:
    command = [sys.executable, "-c", textwrap.dedent(program), str(socket)]
    policy = RestartPolicy(crashes_per_minute)
    return SupervisedProcess("child", command, socket, socket.with_suffix(".reason"), policy, hang_s)


@asynccontextmanager
async def after_failure(process: SupervisedProcess) -> AsyncIterator[None]:
    """Supervise a process, enter once it has failed, and stop it at the end."""
    task = asyncio.ensure_future(process.keep_running())
    try:
        await until(process.failed.is_set)
        yield
    finally:
        await process.stop(30, asyncio.Event())
        await task


async def test_process_is_running_once_ready_and_stops_on_request(tmp_path: Path) -> None:
    process = supervised(tmp_path / "s.sock", STATUS_SERVER)
    assert process.state is ProcessState.WAITING
    task = asyncio.ensure_future(process.keep_running())
    await until(lambda: process.state is ProcessState.RUNNING)
    await process.stop(30, asyncio.Event())
    await task
    assert to_builtins(process.status) == {
        "name": "child",
        "pid": None,
        "state": "stopped",
        "deaths": 0,
        "last_death": None,
        "last_error": "",
        "roles": (),
    }


async def test_process_fails_at_the_crash_limit(tmp_path: Path) -> None:
    process = supervised(tmp_path / "s.sock", "raise SystemExit(3)", crashes_per_minute=3)
    async with after_failure(process):
        assert to_builtins(process.status) == {
            "name": "child",
            "pid": None,
            "state": "failed",
            "deaths": 3,
            "last_death": "exit code 3",
            "last_error": "",
            "roles": (),
        }


async def test_a_failed_process_is_retried_and_stays_failed_until_it_is_ready(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(restarts, "FAILED_DELAY_S", 0.01)
    repaired = tmp_path / "repaired"
    program = program_with(f"os.path.exists('{repaired}') or sys.exit(3)", BEFORE_LISTENING)
    process = supervised(tmp_path / "s.sock", program, crashes_per_minute=1)
    async with after_failure(process):
        await until(lambda: process.deaths >= 2 and process.status.pid)
        assert process.state == "failed"
        repaired.touch()
        await until(lambda: process.state == "running")
        assert not process.failed.is_set()


async def test_a_long_start_of_a_failed_process_is_not_a_hang(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restarts, "FAILED_DELAY_S", 0.01)
    statement = f"""if not Path('{tmp_path}/ran').exists():
            Path('{tmp_path}/ran').touch()
            os._exit(3)
        t = time.time()
        while time.time() < t + 2: pass"""
    process = supervised(tmp_path / "s.sock", program_with(statement, BEFORE_READY), crashes_per_minute=1, hang_s=1)
    async with after_failure(process):
        await until(lambda: process.deaths > 1 or process.state == "running")
        assert process.deaths == 1


async def test_a_failed_process_is_not_retried_beside_a_substitute(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(restarts, "FAILED_DELAY_S", 0.01)
    process = supervised(tmp_path / "s.sock", "raise SystemExit(3)", crashes_per_minute=1)
    polls_after_failure = []

    def answer() -> ProcessStatus:
        if process.failed.is_set():
            polls_after_failure.append(process.status)
        return ProcessStatus(ready=True)

    with closing(await serve_status(tmp_path / "s.sock", "child", answer)) as substitute:
        async with after_failure(process):
            await until(lambda: len(polls_after_failure) >= 5)
            assert {(status.pid, status.deaths) for status in polls_after_failure} == {(None, 1)}
            substitute.close()
            await until(lambda: process.deaths > 1)


async def test_an_unusable_log_fails_the_process_for_good_with_its_reason(tmp_path: Path) -> None:
    program = """
        import sys
        from pathlib import Path
        Path(sys.argv[1]).with_suffix(".reason").write_text("log cannot be used: it is damaged")
        raise SystemExit(78)
    """
    process = supervised(tmp_path / "s.sock", program)
    await process.keep_running()
    assert process.failed.is_set()
    assert process.reason == "log cannot be used: it is damaged"
    assert to_builtins(process.status) == {
        "name": "child", "pid": None, "state": "failed", "deaths": 1, "last_death": "exit code 78", "roles": (),
        "last_error": "log cannot be used: it is damaged",
    }  # fmt: skip


async def test_forced_stop_kills_a_process_that_ignores_sigterm(tmp_path: Path) -> None:
    process = supervised(tmp_path / "s.sock", IGNORES_SIGTERM)
    task = asyncio.ensure_future(process.keep_running())
    await until(lambda: process.state is ProcessState.RUNNING)
    force = asyncio.Event()
    stopping = asyncio.ensure_future(process.stop(3600, force))
    force.set()
    await stopping
    await task
    assert process.state is ProcessState.STOPPED


async def test_a_process_waiting_for_its_restart_stops_at_once(tmp_path: Path) -> None:
    process = supervised(tmp_path / "s.sock", "raise SystemExit(3)")
    task = asyncio.ensure_future(process.keep_running())
    async with asyncio.timeout(60):
        while process.state is not ProcessState.RESTARTING:  # noqa: ASYNC110 - no event signals this state
            await asyncio.sleep(0)
    await process.stop(30, asyncio.Event())
    await task
    assert process.state is ProcessState.STOPPED


BEFORE_LISTENING, BEFORE_READY = "server = await", "stop = asyncio.Event()"


def program_with(statement: str, before: str) -> str:
    return "    import os, time" + STATUS_SERVER.replace(before, f"{statement}\n        {before}")


@pytest.mark.parametrize(
    ("statement", "before"),
    [("os.kill(os.getpid(), signal.SIGSTOP)", BEFORE_LISTENING), ("time.sleep(3_600)", BEFORE_READY)],
)
async def test_a_process_that_hangs_during_its_start_is_killed(tmp_path: Path, statement: str, before: str) -> None:
    process = supervised(tmp_path / "s.sock", program_with(statement, before), crashes_per_minute=1, hang_s=0.5)
    async with after_failure(process):
        assert (process.last_death, process.state) == ("signal SIGKILL", ProcessState.FAILED)


async def test_a_process_in_an_endless_loop_is_restarted(tmp_path: Path) -> None:
    program = program_with("signal.signal(signal.SIGUSR1, lambda *_: any(iter(int, 1)))", BEFORE_LISTENING)
    process = supervised(tmp_path / "s.sock", program, hang_s=1)
    task = asyncio.ensure_future(process.keep_running())
    await until(lambda: process.state is ProcessState.RUNNING)
    os.kill(process.status.pid, signal.SIGUSR1)
    await until(lambda: process.deaths and process.state is ProcessState.RUNNING)
    assert process.last_death == "signal SIGKILL"
    await process.stop(30, asyncio.Event())
    await task


@pytest.mark.parametrize(
    ("statement", "before"),
    [
        pytest.param("await asyncio.sleep(2)", BEFORE_LISTENING, id="waiting for a peer"),
        pytest.param("t = time.time()\n        while time.time() < t + 2: pass", BEFORE_READY, id="restoring"),
    ],
)
async def test_a_long_start_is_not_a_hang(tmp_path: Path, statement: str, before: str) -> None:
    process = supervised(tmp_path / "s.sock", program_with(statement, before), hang_s=1)
    task = asyncio.ensure_future(process.keep_running())
    await until(lambda: process.deaths or process.state is ProcessState.RUNNING)
    await process.stop(30, asyncio.Event())
    await task
    assert process.deaths == 0


async def test_a_pause_of_both_supervisor_and_process_is_not_a_hang(tmp_path: Path) -> None:
    process = supervised(tmp_path / "s.sock", STATUS_SERVER, hang_s=1)
    task = asyncio.ensure_future(process.keep_running())
    await until(lambda: process.state is ProcessState.RUNNING)
    pid = process.status.pid
    os.kill(pid, signal.SIGSTOP)
    time.sleep(1.5)  # noqa: ASYNC251 - pauses the supervisor
    await asyncio.sleep(0.25)  # the supervisor resumes first
    os.kill(pid, signal.SIGCONT)
    await asyncio.sleep(0.25)
    await process.stop(30, asyncio.Event())
    await task
    assert process.deaths == 0


async def test_unreadable_reason_does_not_end_the_supervision(tmp_path: Path) -> None:
    (tmp_path / "p.reason").mkdir()
    process = supervised(tmp_path / "p.sock", "raise SystemExit(1)", crashes_per_minute=2)
    async with after_failure(process):
        assert (process.deaths, process.reason) == (2, "")
