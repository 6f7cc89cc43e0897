"""CPU and memory of processes from /proc."""

import os
import re
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

_TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def cpu_microseconds(pid: int) -> int:
    """Return the user and system time of a process and its exited children, or 0 if it does not exist."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        # The ID that clock_getcpuclockid(3) returns. It counts nanoseconds, whereas /proc counts clock ticks.
        own_ns = time.clock_gettime_ns(~pid << 3 | 2)
    except OSError:
        return 0
    return own_ns // 1000 + sum(map(int, fields[13:15])) * 1_000_000 // _TICKS_PER_SECOND


def read_counters(pid: int) -> Counter[str]:
    """Return a process's CPU time, voluntary context switches, and calls of the read(2) and write(2) families."""
    io = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    counters = Counter(cpu_us=cpu_microseconds(pid), reads=int(io["syscr"]), writes=int(io["syscw"]))
    for status in Path(f"/proc/{pid}/task").glob("*/status"):
        with suppress(OSError):  # the thread has exited
            counters["wake_ups"] += int(re.search(r"\nvoluntary_ctxt_switches:\s+(\d+)", status.read_text())[1])
    return counters


def resident_bytes(pid: int) -> int:
    """Return the RSS of a process, or 0 if it does not exist."""
    try:
        return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * _PAGE_BYTES
    except OSError:
        return 0


def cpu_of(processes: Mapping[str, int]) -> dict[str, int]:
    """Return cumulative CPU microseconds by process name."""
    return {name: cpu_microseconds(pid) for name, pid in processes.items()}


def resident_mib(processes: Mapping[str, int]) -> dict[str, float]:
    """Return RSS in MiB by process name."""
    return {name: round(resident_bytes(pid) / 2**20, 1) for name, pid in processes.items()}


def read_steal_ticks() -> tuple[int, int]:
    """Return the CPU time that the hypervisor has withheld from this machine, and all CPU time, in clock ticks."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]
    return ticks[7], sum(ticks)
