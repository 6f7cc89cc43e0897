"""Password checks neither starve nor delay trading."""

import asyncio
import os
import subprocess
import sys
import threading
from contextlib import closing, suppress

import pytest

from exchange.runtime.operating_system import USES_LINUX_CALLS
from gateway.sessions.credentials import Authenticator, HashingPool, WrongCredentialsError, hashed_password
from tests.kit.macos import needs_linux


async def list_priorities(attempts: list[tuple[str, bool]]) -> list[str]:
    """Return the priority of each check, given its address and whether its password is valid. All arrive at once."""
    priorities, own = {}, os.nice(0)

    def check(number: str) -> bool:
        is_low = threading.current_thread().name.startswith("guesses")  # under `nice`, both have the same niceness
        assert os.nice(0) == (max(10, own) if is_low and USES_LINUX_CALLS else own)
        priorities[int(number)] = "low" if is_low else "normal"
        return attempts[int(number)][1]

    with closing(HashingPool()) as pool:
        await asyncio.gather(*(pool.run(site, check, str(number)) for number, (site, _) in enumerate(attempts)))
    return [priorities[number] for number in range(len(attempts))]


async def test_valid_passwords_keep_the_normal_priority_beside_a_guesser() -> None:
    attempts = [("guesser", False)] * 50 + [("member", True)] * 50
    assert await list_priorities(attempts) == ["normal"] * 3 + ["low"] * 47 + ["normal"] * 50


async def test_many_addresses_share_one_budget_of_guesses() -> None:
    assert await list_priorities([(f"guesser {n}", False) for n in range(50)]) == ["normal"] * 30 + ["low"] * 20


async def test_budget_of_guesses_is_renewed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gateway.sessions.credentials.FAILED_LOGONS_S", 0)
    assert await list_priorities([("guesser", False)] * 5) == ["normal"] * 5


@needs_linux
def test_password_threads_start_in_a_process_of_the_lowest_priority() -> None:
    """Only root may raise a priority, so an attempt would fail every Logon of a venue that runs under `nice`."""
    program = (
        "import os; from gateway.sessions.credentials import HashingPool; os.nice(39); "
        "print(HashingPool()._background.submit(os.nice, 0).result())"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "19\n"


async def test_first_logon_overtakes_the_guesses_of_another_address() -> None:
    password_hash, checked = hashed_password("right"), []

    async def log_on(password: bytes, address: str) -> None:
        with suppress(WrongCredentialsError):
            await authenticator.verify(
                "ACME-1", password_hash, None, password, address, lambda: checked.append(password)
            )

    with closing(Authenticator(500, 30)) as authenticator:
        await asyncio.gather(*(log_on(b"wrong", "10.0.0.1") for _ in range(3)), log_on(b"right", "10.0.0.2"))
    assert checked == [b"wrong", b"right", b"wrong", b"wrong"]
