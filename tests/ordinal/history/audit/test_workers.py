"""Worker processes give the outcome of a sequential loop."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from exchange.streams.api import RecordsLostError
from ordinal.errors import CheckFailedError
from ordinal.history.audit import workers
from ordinal.history.audit.workers import MIN_RECORDS, Progress, run_tasks
from tests.kit.macos import needs_linux
from tests.kit.waiting import DEADLINE_S
from tests.ordinal.history.audit.worker_tasks import plan_tasks
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.long

Run = Callable[..., list[tuple[str, int]]]
ORPHANING_PARENT = """
import pathlib
from ordinal.history.audit.workers import MIN_RECORDS, run_tasks
from tests.ordinal.history.audit.worker_tasks import plan_tasks
run_tasks(plan_tasks(pathlib.Path(), "a", "orphan"), lambda *_: None, 2, MIN_RECORDS)
"""


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Return a function that has workers `act` on its arguments."""
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.delattr(os, "fork")

    def run(
        *names: str, progress: Progress = lambda *_: None, jobs: int = 2, longest: tuple[str, ...] = ()
    ) -> list[tuple[str, int]]:
        return list(run_tasks(plan_tasks(tmp_path, *names), progress, jobs, MIN_RECORDS, longest).values())

    return run


def test_results_are_in_order_and_progress_reaches_the_parent(run: Run) -> None:
    reports: list[tuple[str, int, int]] = []
    results = run("c", "disconnect", "b", progress=lambda *report: reports.append(report))
    assert results == [("c", os.getpid()), ("disconnect", os.getpid()), ("b", os.getpid())]
    assert sorted(reports) == [("b", 1, 2), ("c", 1, 2), ("disconnect", 1, 2)]


@pytest.mark.parametrize(("jobs", "records"), [(1, MIN_RECORDS), (2, MIN_RECORDS - 1)])
def test_one_job_or_a_small_log_needs_no_worker(tmp_path: Path, jobs: int, records: int) -> None:
    results = run_tasks(plan_tasks(tmp_path, "a", "b"), lambda *_: None, jobs, records)
    assert results == {"a": ("a", os.getppid()), "b": ("b", os.getppid())}


def test_error_of_the_first_partition_is_raised_and_other_workers_are_stopped(run: Run, tmp_path: Path) -> None:
    with pytest.raises(RecordsLostError) as caught:
        run("lose late", "lose", "sleep", jobs=3)  # the first fails once the third has begun
    assert (str(caught.value), caught.value.end) == ("lost late", 7)
    assert not Path("/proc", (tmp_path / "marker").read_text()).exists()


def test_longest_tasks_begin_first_and_an_error_drops_the_later_tasks(run: Run) -> None:
    begun: set[str] = set()
    with pytest.raises(RecordsLostError):
        run("a", "lose", "b", "sleep", longest=("sleep", "lose", "b"), progress=lambda name, *_: begun.add(name))
    assert begun - {"sleep"} == {"lose", "a"}


@pytest.mark.parametrize(
    ("name", "reason"),
    [("SIGKILL", "-9; if it ran out of memory, reduce --jobs"), ("SIGTERM", "-15; repeat the audit")],
)
def test_killed_worker_fails_the_audit(run: Run, name: str, reason: str) -> None:
    with pytest.raises(CheckFailedError) as caught:
        run(f"signal {name}", "b")
    assert caught.value.lines == (f"signal {name}: the audit's worker process exited with code {reason}",)


def test_stopped_worker_is_replaced(
    run: Run, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(workers, "_IDLE_S", 0.5)
    assert run("stop once", "b") == [("stop once", os.getpid()), ("b", os.getpid())]
    notice = "stop once: the audit's worker process was stopped for 0.5 s; killed it, starting another\n"
    assert capsys.readouterr().err == notice


@pytest.mark.parametrize(
    ("partition", "limit", "problem"),
    [("sleep", "_IDLE_S", "did no work for 0.5 s"), ("spin", "_OVERDUE_S", "was still busy after 1 s")],
)
@needs_linux
def test_second_stuck_worker_fails_the_audit(
    run: Run, monkeypatch: pytest.MonkeyPatch, partition: str, limit: str, problem: str
) -> None:
    monkeypatch.setattr(workers, limit, 0.5)
    with pytest.raises(CheckFailedError) as caught:
        run(partition, "b")
    remedy = "and was the second to be killed; --jobs 1 audits without workers"
    assert caught.value.lines == (f"{partition}: the audit's worker process {problem}, {remedy}",)


@pytest.mark.usefixtures("run")
def test_worker_ends_with_its_parent() -> None:
    # This returns at the end of the output, which the workers have inherited.
    done = subprocess.run(
        [sys.executable, "-c", ORPHANING_PARENT], capture_output=True, timeout=DEADLINE_S, check=False
    )
    assert done.returncode == -9
