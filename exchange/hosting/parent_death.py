"""Ties a supervised process to its supervisor, so that a killed supervisor leaves no part of the venue running."""

import os
import sys

from ordinal.exchange.operating_system import die_with_parent
from ordinal.exchange.telemetry.log import hide_routine_events

SUPERVISOR_PID = "ORDINAL_SUPERVISOR_PID"
"""The environment variable in which a supervisor passes its process ID to a child."""


def exit_with_supervisor() -> None:
    """Have this process killed when its supervisor exits. Do nothing if it has no supervisor.

    The child makes this request itself: the supervisor has threads, so Python code between fork and exec can deadlock.
    """
    supervisor = os.environ.pop(SUPERVISOR_PID, None)
    if supervisor is not None:
        hide_routine_events(True)  # the supervisor reports the start
        die_with_parent(int(supervisor))
        if os.getppid() != int(supervisor):
            sys.exit(f"the supervisor, pid {supervisor}, exited while this process was starting")
