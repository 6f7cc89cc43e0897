"""Passwords are checked beside the trading, not before it."""

import os
import threading

from gateway.sessions.credentials import Authenticator, LogonLimits


def test_whoever_trades_goes_before_whoever_logs_on() -> None:
    check = Authenticator(2, 500, LogonLimits())
    nice = check.executor.submit(lambda: os.getpriority(os.PRIO_PROCESS, threading.get_native_id())).result()
    check.close()
    assert nice > os.getpriority(os.PRIO_PROCESS, threading.get_native_id())
