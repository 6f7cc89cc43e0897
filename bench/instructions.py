"""Part `instructions`: the machine instructions per order, which repeat so closely that they show a slow drift.

valgrind counts them while bench/simulated_orders.py sends a fixed program to a venue in simulated time.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from bench.machine import ROOT
from bench.options import LAYOUTS, STANDARD, Options
from bench.venues import check_out
from docs.generators.figures import Table
from tests.kit.releases import RELEASE_1_1_0, RELEASE_1_2_0, RELEASE_1_3_0

RELEASES = {"1.1.0": RELEASE_1_1_0, "1.2.0": RELEASE_1_2_0, "1.3.0": RELEASE_1_3_0}
"""The commits that are compared with this tree, unless the run has a baseline."""
_LOADS = (("One order at a time", "lone", 50), ("Batches of 40 orders", "batched", 250))
"""Each row's label, and the load and the number of rounds for simulated_orders.py."""
_PROGRAM = Path(__file__).with_name("simulated_orders.py")
_VALGRIND = ("valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no", "--toggle-collect=ffi_call")


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return a table for each layout, by default only for `standard`."""
    if not shutil.which("valgrind"):
        return [Table("Not measured: valgrind is missing", ["Measure"], [])]
    commits = {options.baseline: options.baseline} if options.baseline else RELEASES
    trees = [check_out(commit, scratch / str(number)) for number, commit in enumerate(commits.values())]
    columns = ["Measure", *commits, "This commit", f"Change since {[*commits][-1]}"]
    tables = []
    for layout in filter(LAYOUTS.__contains__, options.targets or (STANDARD,)):
        rows = []
        for label, load, rounds in _LOADS:
            counts = [count_per_order(tree, layout, load, options.resize(rounds), scratch) for tree in (*trees, ROOT)]
            rows.append([label, *counts, f"{100 * (counts[-1] / counts[-2] - 1):+.1f} %"])
        tables.append(Table(f"Instructions per order in the layout `{layout}`", columns, rows))
    return tables


def count_per_order(tree: Path, layout: str, load: str, rounds: int, scratch: Path) -> int:
    """Return the instructions per order of a source tree. Raises RuntimeError if the program fails."""
    profile, pipe = scratch / "callgrind.out", subprocess.PIPE
    command = [*_VALGRIND, f"--callgrind-out-file={profile}", sys.executable, "-P", _PROGRAM, layout, load, str(rounds)]
    variables = os.environ | {"PYTHONPATH": str(tree), "PYTHONHASHSEED": "0"}
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, cwd=tree, env=variables) as program:
        if orders := program.stdout.readline():
            subprocess.run(["vgdb", f"--pid={program.pid}", "instrumentation on"], capture_output=True, check=True)
            program.communicate("\n")
    if program.returncode:
        raise RuntimeError(f"{_PROGRAM.name} failed in {tree}, which must be release 1.1.0 or later")
    (total,) = map(int, re.findall(r"^totals: (\d+)", profile.read_text(), re.MULTILINE))
    if not total:
        raise RuntimeError(f"valgrind counted nothing; use a Python whose ctypes loads libffi, unlike {sys.executable}")
    return total // int(orders)
