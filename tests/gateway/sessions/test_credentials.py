"""Password checks do not delay trading."""

import asyncio
import os
import subprocess
import sys
import threading
from contextlib import closing

from ordinal.gateway.sessions.credentials import Authenticator, hashed_password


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


async def test_first_logon_overtakes_the_guesses_of_another_address() -> None:
    password_hash, checked = hashed_password("right"), []

    async def log_on(password: bytes, address: str) -> None:
        await authenticator.verify("ACME-1", password_hash, None, password, address, lambda: checked.append(password))

    with closing(Authenticator(500, 30)) as authenticator:
        await asyncio.gather(*(log_on(b"wrong", "10.0.0.1") for _ in range(3)), log_on(b"right", "10.0.0.2"))
    assert checked == [b"wrong", b"right", b"wrong", b"wrong"]
