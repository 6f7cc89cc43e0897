"""The child process of a query of the log."""

import os
from pathlib import Path

import pytest

from ordinal.api.errors import ApiError
from ordinal.gateway.http.child_query import ChildQueries


@pytest.fixture
def queries(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ChildQueries:
    """Queries that are Python expressions."""
    (tmp_path / "evaluate.py").write_text("import json, os, sys; print(eval(json.load(sys.stdin)))")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    return ChildQueries("evaluate", tmp_path / "unused.json")


async def test_query_has_a_low_priority(queries: ChildQueries) -> None:
    assert int(await queries.run("ana", "os.nice(0)")) == max(10, os.nice(0))


async def test_caller_of_a_killed_query_is_told_to_retry(queries: ChildQueries) -> None:
    with pytest.raises(ApiError, match="the query exited with code -9; retry, or see the log of the venue"):
        await queries.run("ana", "os.kill(os.getpid(), 9)")
