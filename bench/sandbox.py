"""Part `sandbox`: the time until `ordinal sandbox` is ready, its memory, and the time of the pytest fixture's reset."""

import subprocess
import time
from pathlib import Path
from statistics import median

from bench.machine import read_resident_mib
from bench.options import Options
from docs.generators.figures import Table
from ordinal.testing import TemporaryVenue
from tests.kit.program import ORDINAL


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the median of each measure."""
    starts, resets = [_start_sandbox() for _ in range(options.rounds)], []
    with TemporaryVenue() as venue:
        for _ in range(options.rounds):
            start = time.perf_counter()
            venue.reset()
            resets.append(time.perf_counter() - start)
    ready_s, resident_mib = map(median, zip(*starts, strict=True))
    rows = [
        ["`ordinal sandbox` is ready, s", ready_s],
        ["Memory when ready, MiB", resident_mib],
        ["Reset between tests, with the default book, s", median(resets)],
    ]
    return [Table(f"{options.rounds} starts and resets", ["Measure", "Median"], rows)]


def _start_sandbox() -> tuple[float, float]:
    start, command = time.perf_counter(), [ORDINAL, "sandbox", "--port-base", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
        try:
            next(line for line in process.stdout if "/health/ready" in line)
            return time.perf_counter() - start, read_resident_mib([process.pid])
        finally:
            process.terminate()
