"""A test that hangs fails, wherever it waits."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.tidy.sources import ROOT

pytestmark = pytest.mark.long
HUNG_TESTS = """
import asyncio, contextlib, threading, pytest, uvloop

async def wait_for_ever():
    await asyncio.Event().wait()

@pytest.fixture
def server():
    yield
    threading.Event().wait()

def test_on_uvloop():
    uvloop.run(wait_for_ever())

def test_failure_with_hung_teardown(server):
    assert False

def test_that_catches_its_failure_and_leaves_a_thread():
    threading.Thread(target=threading.Event().wait).start()
    while True:
        with contextlib.suppress(SystemExit):
            threading.Event().wait()
"""


def test_hung_test_fails_and_the_next_one_runs(tmp_path: Path) -> None:
    (file := tmp_path / "test_hung.py").write_text(HUNG_TESTS)
    command = [sys.executable, "-um", "pytest", "-p", "tests.kit.time_limit", "--time-limit", "2", file]
    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    hung = re.findall(r"^E .*HungTest: (\w+) has not ended within 2 s", output, re.MULTILINE)
    assert sorted(hung) == ["test_failure_with_hung_teardown", "test_on_uvloop"]
    assert "in wait_for_ever\n    await asyncio.Event().wait()" in output
    assert "KeyboardInterrupt: test_that_catches_its_failure_and_leaves_a_thread has not ended" in output
