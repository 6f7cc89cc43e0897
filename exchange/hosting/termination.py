"""Ends a process when its supervisor exits or its terminal closes, so that no part of a venue is left running."""

import asyncio
import errno
import os
import signal
import sys
from collections.abc import Callable

from exchange.runtime.operating_system import die_with_parent
from exchange.telemetry.log import hide_routine_events

SUPERVISOR_PID = "ORDINAL_SUPERVISOR_PID"
"""The environment variable with the supervisor's process ID. A supervisor or the pytest fixture sets it for a child."""
STOP_GATEWAY = signal.SIGURG
"""The signal that tells a process to stop only its gateway.

SIGURG is ignored by default, so it does no harm if it arrives before the process has installed its handler.
"""
_POLL_S = 0.25


def exit_with_supervisor() -> None:
    """Have this process killed when its supervisor exits. Do nothing if it has no supervisor.

    The child arranges this itself, after it has started. The supervisor cannot do it between fork and exec. The
    supervisor has threads, so Python code could deadlock after the fork.
    """
    supervisor = os.environ.pop(SUPERVISOR_PID, None)
    if supervisor is not None:
        hide_routine_events(is_hidden=True)  # the supervisor reports the start, so the child need not
        die_with_parent(int(supervisor))
        if os.getppid() != int(supervisor):
            sys.exit(f"the supervisor, pid {supervisor}, exited while this process was starting")


def handle_stop_signals(callback: Callable[[], None]) -> None:
    """Call `callback` on SIGTERM, SIGINT and a hangup."""
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, callback)
    handle_hangup(callback)


def handle_hangup(callback: Callable[[], None]) -> None:
    """Call `callback`, possibly more than once, on SIGHUP or when the terminal closes. Does nothing under nohup(1)."""
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        return
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGHUP, callback)

    def poll_terminal() -> None:
        if _has_terminal():
            loop.call_later(_POLL_S, poll_terminal)
        else:
            callback()

    # When a terminal closes, the kernel sends SIGHUP only to the session leader. An interactive shell forwards the
    # signal to its jobs, but `make` does not (`ssh -t HOST make run`). So if this process is in the leader's process
    # group, it polls the terminal instead of relying on the signal. A job of an interactive shell is in a group of its
    # own and does not poll, so it can still outlive the terminal after `disown`.
    if os.getpgrp() == os.getsid(0) and _has_terminal():
        poll_terminal()


def _has_terminal() -> bool:
    """Return whether the process has a controlling terminal."""
    try:
        os.close(os.open(os.ctermid(), os.O_RDONLY | os.O_NONBLOCK))
    except OSError as error:
        return error.errno in (errno.EMFILE, errno.ENFILE)  # running out of descriptors is not a hangup
    return True
