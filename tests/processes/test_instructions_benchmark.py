"""The instruction benchmark's counters, on a process that is cheaper than a venue."""

import subprocess
import sys
from pathlib import Path

import pytest

from bench import instructions
from bench.options import Options

COUNTER = "import sys\nfor line in sys.stdin: print(sum(range(int(line))), flush=True)"


@pytest.mark.long
async def test_count_grows_with_the_work_between_its_start_and_end() -> None:
    if (tool := instructions.find_tool()) is None:
        pytest.skip("perf cannot count instructions, and valgrind is missing")
    command, pipe = [*tool.wrapper, sys.executable, "-S", "-c", COUNTER], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, bufsize=1) as child:  # noqa: ASYNC220
        assert child.stdin is not None and child.stdout is not None
        child.stdin.write("1\n")
        child.stdout.readline()
        totals = []
        for numbers in (200_000, 100_000):
            async with tool.count({"child": child.pid}) as counts:
                child.stdin.write(f"{numbers}\n")
                child.stdout.readline()
            totals.append(counts["child"])
    assert totals[0] / totals[1] == pytest.approx(2, rel=0.05)


def test_without_a_tool_the_table_says_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    (table,) = instructions.measure(Options(), tmp_path)
    assert table.title == "Not measured: perf cannot count instructions here, and valgrind is missing"
