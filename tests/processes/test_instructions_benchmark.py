"""The count of instructions per order, and its program."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from bench import instructions
from bench.machine import ROOT
from bench.options import Options
from tests.kit.waiting import DEADLINE_S


@pytest.mark.long
@pytest.mark.parametrize("is_real", [False, True])
def test_the_program_gets_its_reports_and_has_its_trades_booked(is_real: bool) -> None:
    arguments = instructions.Load("batched", 10, is_real).list_arguments("standard")
    command = [sys.executable, "-P", "bench/simulated_orders.py", *arguments]
    variables = os.environ | {"PYTHONPATH": str(ROOT)}
    assert subprocess.check_output(command, input=b"\n", cwd=ROOT, env=variables, timeout=DEADLINE_S) == b"80\n"


@pytest.mark.soak
@pytest.mark.skipif(not shutil.which("valgrind"), reason="valgrind is missing")
@pytest.mark.parametrize("pace", ["lone", "batched"])
def test_the_count_repeats_within_one_percent(tmp_path: Path, pace: str) -> None:
    load = instructions.Load(pace, 20, is_real=True)
    first, second = (instructions.count_per_order(ROOT, "standard", load, tmp_path) for _ in range(2))
    assert first == pytest.approx(second, rel=0.01)


def test_without_valgrind_the_table_says_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    (table,) = instructions.measure(Options(), tmp_path)
    assert table.title == "Not measured: valgrind is missing"
