"""The machine and the commit of a run, and the CPU time and memory of processes. Reads Linux's /proc."""

import os
import platform
import re
import subprocess
import tempfile
import time
from collections.abc import Iterable, Mapping
from pathlib import Path

from docs.generators.figures import Machine, Run
from tests.kit.load.report_check import percentile

ROOT = Path(__file__).parents[1]
SYNCS, SYNC_BYTES = 1_000, 1_024
_TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def git(*arguments: str) -> str | None:
    """Return the output of a git command on this repository, or None if it fails."""
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    return None if done.returncode else done.stdout.strip()


def inspect_conditions(directory: Path, default_options: bool) -> Run:
    """Describe this machine, the disk of `directory` and the working tree."""
    model = re.search(r"model name\s*: (.+)", Path("/proc/cpuinfo").read_text())
    machine = Machine(
        cpu=model[1] if model else platform.machine(),
        cores=len(os.sched_getaffinity(0)),
        memory_gib=round(os.sysconf("SC_PHYS_PAGES") * _PAGE_BYTES / 2**30),
        python=platform.python_version(),
    )
    syncs = _time_syncs(directory)
    return Run(
        commit=git("rev-parse", "--short=8", "HEAD") or "unknown",
        dirty=git("status", "--porcelain", "--untracked-files=no") != "",
        date=time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        machine=machine,
        load_average=round(os.getloadavg()[0], 2),
        sync_p50_us=round(percentile(syncs, 0.5) / 1000),
        sync_p99_us=round(percentile(syncs, 0.99) / 1000),
        default_options=default_options,
    )


def _time_syncs(directory: Path) -> list[int]:
    """Return the nanoseconds of each append and fdatasync."""
    delays = []
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        for _ in range(SYNCS):
            start = time.perf_counter_ns()
            file.write(b"\x5a" * SYNC_BYTES)
            os.fdatasync(file.fileno())
            delays.append(time.perf_counter_ns() - start)
    return delays


def read_cpu_us(pids: Mapping[str, int]) -> dict[str, int]:
    """Return the user and system time of each process and its exited children, by name."""
    return {name: _read_cpu_us(pid) for name, pid in pids.items()}


def _read_cpu_us(pid: int) -> int:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    # The ID that clock_getcpuclockid(3) returns. It counts nanoseconds, whereas /proc counts clock ticks.
    own_ns = time.clock_gettime_ns(~pid << 3 | 2)
    return own_ns // 1000 + sum(map(int, fields[13:15])) * 1_000_000 // _TICKS_PER_SECOND


def read_resident_mib(pids: Iterable[int]) -> float:
    """Return the sum of the processes' RSS."""
    return sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in pids) * _PAGE_BYTES / 2**20


def read_steal_ticks() -> tuple[int, int]:
    """Return the CPU time that the hypervisor has withheld from this machine, and all CPU time, in clock ticks."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]
    return ticks[7], sum(ticks)
