"""Tells a stuck child process from a slow one (decision 179)."""

from exchange.runtime.operating_system import read_activity

CHECK_INTERVAL_S = 0.5
_IDLE_CPU_S = 0.005
"""A threshold in seconds. A sleeping or stopped child is idle if it has used less CPU time since the last check.

The threshold is above 0 because an idle child may still poll for its parent's exit.
"""


class ChildWatch:
    """Detects that a child process is stuck on one job. Call `check` every CHECK_INTERVAL_S seconds.

    The child is stuck in either of two cases:

    - It has been asleep or stopped for `idle_s` seconds, as in a deadlock. Waiting for a CPU or a disk does not count.
    - The job has taken `overdue_s` seconds, as in an endless loop.

    Time is measured by counting the checks. A pause of the parent or of the whole machine therefore counts as only one
    interval, however long it lasts.
    """

    def __init__(self, pid: int, idle_s: float, overdue_s: float) -> None:
        self._pid = pid
        self._idle_s = idle_s
        self._overdue_s = overdue_s
        self._cpu_s = 0.0
        self._checks = self._idle_checks = 0

    @property
    def is_overdue(self) -> bool:
        """Whether the work has taken `overdue_s` seconds."""
        return self._checks * CHECK_INTERVAL_S >= self._overdue_s

    def on_output(self) -> None:
        """Restart the idle count, because the child has written something. It may have been waiting on a full pipe."""
        self._idle_checks = 0

    def check(self) -> str | None:
        """Return what is wrong with the child, such as "was stopped for 2 s", or None if it is not stuck."""
        activity = read_activity(self._pid)
        is_idle = (activity.is_asleep or activity.is_suspended) and activity.cpu_s - self._cpu_s < _IDLE_CPU_S
        self._cpu_s = activity.cpu_s
        self._checks += 1
        self._idle_checks = self._idle_checks + 1 if is_idle else 0
        if self._idle_checks * CHECK_INTERVAL_S >= self._idle_s:
            return f"{'was stopped' if activity.is_suspended else 'did no work'} for {self._idle_s:g} s"
        return f"was still busy after {self._overdue_s:g} s" if self.is_overdue else None
