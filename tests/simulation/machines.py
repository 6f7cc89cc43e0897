"""Simulated machines. Each has its own disk and wall clock, and a crash kills all of its processes."""

from pathlib import Path

from tests.simulation.disk import SimulatedDisk, Storage
from tests.simulation.world import SimulatedProcess, World

START_TIME_NS = 1_767_225_540_000_000_000
"""2025-12-31 23:59:00 UTC: a one-minute clock jump ends the day and expires Day orders."""


class Machine:
    """A host whose processes share one wall clock, which may be skewed or jump."""

    def __init__(self, world: World, name: str) -> None:
        self.name = name
        self.storage = Storage(world.rng)
        self.clock_error_ns = 0
        self.processes: dict[str, SimulatedProcess] = {}
        self._world = world
        self._locks: dict[Path, SimulatedProcess] = {}

    def time_ns(self) -> int:
        """Return the wall-clock time."""
        return START_TIME_NS + self._world.now + self.clock_error_ns

    def process(self, name: str) -> SimulatedProcess:
        """Create a new instance of the named process."""
        process = self.processes[name] = SimulatedProcess(self._world, name, self)
        return process

    def disk_of(self, process: SimulatedProcess) -> SimulatedDisk:
        """Return a process's view of the machine's disk."""
        return SimulatedDisk(self.storage, process, self._locks)

    def crash(self) -> None:
        """Simulate a power failure: kill every process, and lose or corrupt unsynced data."""
        for process in self.processes.values():
            process.die()
        self.storage.crash()
