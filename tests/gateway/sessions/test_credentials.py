"""Password checks do not delay trading."""

import os
import subprocess
import sys
import threading

from ordinal.gateway.sessions.credentials import Authenticator


def test_password_threads_run_at_lower_priority() -> None:
    check = Authenticator(500, 30)
    nice = check.executor.submit(lambda: os.getpriority(os.PRIO_PROCESS, threading.get_native_id())).result()
    check.close()
    assert nice > os.getpriority(os.PRIO_PROCESS, threading.get_native_id())


def test_password_threads_start_in_a_process_of_the_lowest_priority() -> None:
    """Only root may raise a priority, so an attempt would fail every Logon of a venue that runs under `nice`."""
    program = (
        "import os; from ordinal.gateway.sessions.credentials import Authenticator; os.nice(19); "
        "print(Authenticator(500, 30).executor.submit(os.nice, 0).result())"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "19\n"
