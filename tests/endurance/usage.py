"""Samples what a venue's processes and files use, and finds what grows."""

import os
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from statistics import median_low
from typing import NamedTuple

MIB = 2**20


class Measure(NamedTuple):
    """A quantity that counts as flat if it ends at no more than `factor` times its early value, plus `slack`."""

    name: str
    factor: float | None
    """None if the quantity is only shown."""
    slack: float = 0


MEMORY = Measure("memory (MiB)", 1.1, 3)
"""The slack covers windows that fill slowly, such as the candles and the member API's history."""
DESCRIPTORS = Measure("descriptors", 1, 2)
RESTART_CPU = Measure("restart (CPU s)", 1.5, 0.3)
RESTART_TIME = Measure("restart (s)", None)
"""It depends on the machine's load, so its CPU time is asserted instead."""
DISK = Measure("disk (MiB)", 1.5, 3)
"""It rises and falls with the segments and the message logs."""
REMAINDER = Measure("removed segments (MiB)", None)
"""The part of DISK that is permanent."""


class Usage:
    """The samples of a run in consecutive windows. The first window is the warm-up, and the second the early one."""

    def __init__(self, windows: int) -> None:
        self.window = 0
        self._samples: dict[tuple[Measure, str], list[list[float]]] = defaultdict(lambda: [[] for _ in range(windows)])
        self._lives: dict[tuple[Measure, str, int], list[float]] = defaultdict(list)
        """The samples of each pid. A kill frees what has leaked, so the windows alone would not show a leak."""

    def add(self, measure: Measure, subject: str, value: float) -> None:
        """Add a sample to the current window."""
        self._samples[measure, subject][self.window].append(value)

    def sample_processes(self, pids: Mapping[str, int]) -> None:
        """Add the memory and the descriptors of each process."""
        for name, pid in pids.items():
            for measure, value in ((MEMORY, _read_memory_mib(pid)), (DESCRIPTORS, _count_descriptors(pid))):
                self.add(measure, name, value)
                if self.window:
                    self._lives[measure, name, pid].append(value)

    def sample_files(self, data: Path) -> None:
        """Add the size of the data directory, and of what remains of the removed segments in it."""
        removed = {archive.stem for archive in (data / "log").glob("*.archive")}
        sizes = {DISK: 0, REMAINDER: 0}
        for path in data.rglob("*"):
            with suppress(FileNotFoundError):  # retention or rotation has deleted it
                size = path.stat().st_size if path.is_file() else 0
                sizes[DISK] += size
                sizes[REMAINDER] += size if path.stem in removed else 0
        for measure, size in sizes.items():
            self.add(measure, "data", size / MIB)

    def format_table(self) -> str:
        """Return each window's median so far and, for a process, its largest rise between two kills."""
        rises: dict[tuple[Measure, str], float] = defaultdict(float)
        for measure, name, first, last in self._list_lives():
            rises[measure, name] = max(rises[measure, name], last - first)
        lines = [f"{'':36}" + "".join(f"{f'window {it + 1}':>10}" for it in range(self.window + 1)) + f"{'rise':>10}"]
        for key, windows in sorted(self._samples.items(), key=lambda item: (item[0][0].name, item[0][1])):
            values = [median_low(window) for window in windows if window] + ([rises[key]] if key in rises else [])
            lines.append(f"{key[0].name:24}{key[1]:12}" + "".join(f"{value:10.2f}" for value in values))
        return "\n".join(lines)

    def find_growth(self) -> list[str]:
        """Describe what has grown from the early window to the last, or during the life of one process."""
        changes = [(*key, median_low(it[1]), median_low(it[-1])) for key, it in self._samples.items()]
        return [
            f"{subject}: {measure.name} grew from {early:.2f} to {late:.2f}"
            for measure, subject, early, late in (*changes, *self._list_lives())
            if measure.factor is not None and late > measure.factor * early + measure.slack
        ]

    def _list_lives(self) -> Iterator[tuple[Measure, str, float, float]]:
        """Yield the lowest value in each half of a life, which excludes peaks. A life's first sample is its warm-up."""
        for (measure, name, _), (_, *values) in self._lives.items():
            if half := len(values) // 2:
                yield measure, name, min(values[:half]), min(values[half:])


def _read_memory_mib(pid: int) -> float:
    """Return a process's anonymous memory. Unlike mapped files, it does not shrink when the machine needs memory."""
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return sum(int(status[key].removesuffix("kB")) for key in ("RssAnon", "VmSwap")) / 1024


def _count_descriptors(pid: int) -> int:
    return len(list(Path(f"/proc/{pid}/fd").iterdir()))


def read_cpu_s(pid: int) -> float:
    """Return the CPU time that a process has used."""
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")
