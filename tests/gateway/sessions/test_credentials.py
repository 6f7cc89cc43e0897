"""Password checks do not delay trading."""

import os
import threading

from ordinal.gateway.sessions.credentials import Authenticator


def test_password_threads_run_at_lower_priority() -> None:
    check = Authenticator(500, 30)
    nice = check.executor.submit(lambda: os.getpriority(os.PRIO_PROCESS, threading.get_native_id())).result()
    check.close()
    assert nice > os.getpriority(os.PRIO_PROCESS, threading.get_native_id())
