"""CPU and memory of processes from /proc."""

import os
from collections.abc import Mapping
from pathlib import Path

_TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def cpu_microseconds(pid: int) -> int:
    """Return the user and system time of a process and its exited children, or 0 if it does not exist."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return 0
    return sum(map(int, fields[11:15])) * 1_000_000 // _TICKS_PER_SECOND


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
