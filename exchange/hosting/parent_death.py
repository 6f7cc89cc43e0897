"""Ties a supervised process to its supervisor, so that a killed supervisor leaves no part of the venue running."""

import ctypes
import os
import signal
import sys

SUPERVISOR_PID = "ORDINAL_SUPERVISOR_PID"
"""The environment variable in which a supervisor passes its process ID to a child."""
_PR_SET_PDEATHSIG = 1


def exit_with_supervisor() -> None:
    """Have the kernel kill this process when its supervisor exits. Do nothing if it has no supervisor.

    The child makes this request itself: the supervisor has threads, so Python code between fork and exec can deadlock.
    """
    supervisor = os.environ.pop(SUPERVISOR_PID, None)
    if supervisor is not None:
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != int(supervisor):
            sys.exit(f"the supervisor, pid {supervisor}, exited while this process was starting")
