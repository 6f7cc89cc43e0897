"""Part `instructions`: the machine instructions per order, which repeat so closely that they show a slow drift.

valgrind counts them while bench/simulated_orders.py sends a fixed program to a venue in simulated time.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from bench.machine import ROOT
from bench.options import LAYOUTS, STANDARD, Options
from bench.venues import REAL_INSTRUMENT, REAL_PARTICIPANT, check_out
from docs.generators.figures import Table
from tests.kit.releases import RELEASE_1_1_0, RELEASE_1_5_0

RELEASES = {"1.1.0": RELEASE_1_1_0, "1.5.0": RELEASE_1_5_0}
"""The commits that are compared with this tree, unless the run has a baseline: the earliest possible and the last."""
_PROGRAM = Path(__file__).with_name("simulated_orders.py")
_VALGRIND = ("valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no", "--toggle-collect=ffi_call")


class Load(NamedTuple):
    """A run of simulated_orders.py. If `counted` names a kind of decoder, only one replica's `apply` is counted."""

    pace: str
    rounds: int
    is_real: bool = False
    counted: str = ""

    def list_arguments(self, layout: str) -> list[str]:
        """Return the program's arguments."""
        terms = json.dumps((REAL_INSTRUMENT, REAL_PARTICIPANT)) if self.is_real else ""
        return [layout, self.pace, str(self.rounds), self.counted, terms]


_LOADS = {
    "Real venue, one order at a time": Load("lone", 50, is_real=True),
    "Real venue, batches of 40 orders": Load("batched", 250, is_real=True),
    "Of that, one matcher": Load("batched", 250, is_real=True, counted="matcher"),
    "Of that, one transactor": Load("batched", 250, is_real=True, counted="transactor"),
    "Bare venue, one order at a time": Load("lone", 50),
    "Bare venue, batches of 40 orders": Load("batched", 250),
}
"""By the label of its row. A decoder does the same work in every layout, so it is counted only in `standard`."""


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
        for label, load in _LOADS.items():
            if load.counted and layout != STANDARD:
                continue
            resized = load._replace(rounds=options.resize(load.rounds))
            counts = [count_per_order(tree, layout, resized, scratch) for tree in (*trees, ROOT)]
            rows.append([label, *counts, f"{100 * (counts[-1] / counts[-2] - 1):+.1f} %"])
        tables.append(Table(f"Instructions per order in the layout `{layout}`", columns, rows))
    return tables


def count_per_order(tree: Path, layout: str, load: Load, scratch: Path) -> int:
    """Return the instructions per order of a source tree. Raises RuntimeError if the program fails."""
    profile, pipe = scratch / "callgrind.out", subprocess.PIPE
    command = [*_VALGRIND, f"--callgrind-out-file={profile}", sys.executable, "-P", _PROGRAM]
    command += load.list_arguments(layout)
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
