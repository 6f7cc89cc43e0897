"""Notification that the process's terminal has been closed."""

import asyncio
import errno
import os
import signal
from collections.abc import Callable

_POLL_S = 0.25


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

    # The kernel signals only the session leader. An interactive shell forwards SIGHUP to its jobs, but make as the
    # leader (`ssh -t HOST make run`) just waits for its child. Jobs of a shell are not polled, so `disown` works.
    if os.getpgrp() == os.getsid(0) and _has_terminal():
        poll_terminal()


def _has_terminal() -> bool:
    """Return whether the process has a controlling terminal."""
    try:
        os.close(os.open(os.ctermid(), os.O_RDONLY | os.O_NONBLOCK))
    except OSError as error:
        return error.errno in (errno.EMFILE, errno.ENFILE)  # running out of descriptors is not a hangup
    return True
