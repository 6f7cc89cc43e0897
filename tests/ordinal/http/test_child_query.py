"""The runner of queries of the log, with real child processes."""

import asyncio
import os
import signal
import time
from pathlib import Path

import msgspec
import pytest

from exchange.hosting.process_config import LimitTable, ProcessConfig
from exchange.runtime.times import SECOND_NS
from exchange.streams.api import LogError
from ordinal.api.errors import ApiError
from ordinal.http import child_query
from ordinal.http.child_query import QueryRunner
from tests.kit.waiting import DEADLINE_S, until
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.long

NICENESS_AT_IMPORT = os.nice(0)
niceness_at_loads: list[int] = []


def answer(_config: ProcessConfig, query: str) -> int:
    """Run in the child, and by default return its process ID."""
    errors = {
        "refuse": ApiError("not_found", "no order"),
        "be offline": LogError("no leader", retryable=True),
        "fail": KeyError(),
    }
    print(query)
    if query in errors:
        raise errors[query]
    if query == "die":
        os.kill(os.getpid(), signal.SIGKILL)
    if query == "hang":
        signal.pause()
    return os.nice(0) if query == "niceness" else os.getpid()


def load_code() -> None:
    niceness_at_loads.append(os.nice(0))


def list_nicenesses(_config: ProcessConfig, _query: None) -> list[int]:
    """Run in the child, and return its niceness at the import of this module, in `load_code`, and now."""
    return [NICENESS_AT_IMPORT, niceness_at_loads[0], os.nice(0)]


def is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PYTHONPATH", str(ROOT), prepend=os.pathsep)
    config = ProcessConfig(
        "monitor",
        venue="venue",
        data_dir=str(tmp_path),
        run_dir=str(tmp_path),
        roles=(),
        partitions=(),
        sequencers={},
        access=(),
        settle_level=1,
        history="keep",
        limits=LimitTable({}),
    )
    config.path.write_bytes(msgspec.json.encode(config))
    return config.path


@pytest.fixture
def runner(config: Path) -> QueryRunner:
    return QueryRunner(config, 600, is_background=False, slots=1)


async def test_only_background_queries_have_a_low_priority(config: Path, runner: QueryRunner) -> None:
    assert await runner.run("ana", answer, "niceness") == os.nice(0)
    assert await QueryRunner(config, 600, is_background=True).run("ana", answer, "niceness") == max(10, os.nice(0))


async def test_queries_of_staff_keep_a_raised_priority(runner: QueryRunner) -> None:
    usual = os.nice(0)
    try:
        os.setpriority(os.PRIO_PROCESS, 0, -5)
    except PermissionError:
        pytest.skip("only root may raise a priority")
    try:
        assert await runner.run("ana", answer, "niceness") == -5
    finally:
        os.setpriority(os.PRIO_PROCESS, 0, usual)


async def test_background_child_loads_its_code_at_normal_priority_unless_it_is_restarted_too_often(
    config: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(child_query, "_START_PERIOD_NS", 3_600 * SECOND_NS)
    runner = QueryRunner(config, 600, is_background=True, slots=1, load_code=load_code)
    normal, low = os.nice(0), max(10, os.nice(0))
    assert await runner.run("ana", list_nicenesses, None) == [normal, normal, low]
    with pytest.raises(ApiError, match="not_ready"):
        await runner.run("ana", answer, "die")
    assert await runner.run("ana", list_nicenesses, None) == [low, low, low]


async def test_one_child_answers_in_turn_and_outlives_errors(runner: QueryRunner) -> None:
    pid = await runner.run("ana", answer, "")
    for query, code in (("refuse", "not_found: no order"), ("be offline", "not_ready"), ("fail", "internal_error")):
        with pytest.raises(ApiError, match=code):
            await runner.run("ana", answer, query)
    assert await asyncio.gather(runner.run("ana", answer, ""), runner.run("ben", answer, "")) == [pid, pid]
    await runner.close()
    assert not is_running(pid)


async def test_child_that_hangs_or_dies_is_replaced(runner: QueryRunner) -> None:
    pid = await runner.run("ana", answer, "")
    with pytest.raises(ApiError, match="query_timeout: the query took over 600 s; retry later"):
        await asyncio.wait_for(runner.run("ana", answer, "hang", time.monotonic() - 600), DEADLINE_S)
    assert not is_running(pid)
    with pytest.raises(ApiError, match="not_ready: the process that reads the log did not answer; retry"):
        await runner.run("ana", answer, "die")
    assert is_running(await runner.run("ana", answer, ""))


async def test_time_limit_includes_the_wait_for_a_turn(runner: QueryRunner) -> None:
    pid = await runner.run("ana", answer, "")
    hanging = asyncio.create_task(runner.run("ana", answer, "hang"))
    await asyncio.sleep(0)
    with pytest.raises(ApiError, match="query_timeout"):
        await asyncio.wait_for(runner.run("ben", answer, "", time.monotonic() - 600), DEADLINE_S)
    assert is_running(pid)
    hanging.cancel()
    await asyncio.wait([hanging], timeout=DEADLINE_S)
    assert not is_running(pid)


async def test_waiting_holders_are_limited(runner: QueryRunner) -> None:
    queries = [asyncio.create_task(runner.run(f"address {n}", answer, "hang")) for n in range(513)]
    await asyncio.sleep(0)
    with pytest.raises(ApiError, match="overloaded: 512 clients are waiting for queries of the log; retry later"):
        await asyncio.wait_for(runner.run("ana", answer, ""), DEADLINE_S)
    assert not any(query.done() for query in queries)
    for query in queries:
        query.cancel()
    await asyncio.wait(queries, timeout=DEADLINE_S)


@pytest.mark.parametrize("limit", ["QUERY_IDLE_S", "QUERY_KEPT_BYTES"])
async def test_idle_or_large_child_ends(runner: QueryRunner, monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    monkeypatch.setattr(child_query, limit, 0)
    pid = await runner.run("ana", answer, "")
    await until(lambda: not is_running(pid))


def test_child_ends_with_the_event_loop(runner: QueryRunner) -> None:
    assert not is_running(asyncio.run(runner.run("ana", answer, "")))
