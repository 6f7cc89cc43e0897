"""After a staged theft, the commands of SECURITY.md find the address, the changes and the surviving tokens."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.kit.configs import write_demo
from tests.kit.guide import Guide, Terminal
from tests.kit.macos import needs_linux
from tests.kit.operations import USER, administer
from tests.kit.running_venue import RunningVenue, running_venue

pytestmark = [pytest.mark.long, needs_linux]  # for the thief's address

GUIDE = Guide("SECURITY.md")
REVOKE, SEARCH, SEARCH_ADDRESS, LIST_CHANGES, LIST_TOKENS = GUIDE.take("If a token is stolen")
LOCK_OUT, FIND_LOGONS, LET_IN = GUIDE.take("If a FIX password is stolen")
THIEF = "127.0.0.66"


@pytest.fixture
def venue(tmp_path: Path) -> Iterator[RunningVenue]:
    data = tmp_path / "data"
    config = write_demo(
        tmp_path, ("[venue]\n", f'[venue]\ndata_dir = "{data}"\n'), clearing=True, funded=True, layout="single"
    )
    with running_venue(data, config) as running:
        yield running


@pytest.fixture
def terminal(venue: RunningVenue, tmp_path: Path) -> Terminal:
    """That of Ana, who has used sudo. Its `journalctl` prints the venue's log."""
    terminal = Terminal(tmp_path)
    terminal.save("journalctl", f"#!/bin/sh\ncat {shlex.quote(str(venue.log))}\n")
    (tmp_path / "journalctl").chmod(0o755)
    terminal.environment["PATH"] = f"{tmp_path}:{terminal.environment['PATH']}"
    terminal.environment |= {"ORDINAL_CONFIG": str(venue.config), "SUDO_USER": "ana"}
    return terminal


async def send(secret: str, method: str, url: str, body: object = None) -> Any:
    """Make a request from the thief's address, and return the response."""
    async with (
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(local_addr=(THIEF, 0))) as session,
        session.request(method, url, json=body, headers={"Authorization": f"Bearer {secret}"}) as response,
    ):
        return await response.json()


def select(output: str, *keys: str) -> list[tuple[object, ...]]:
    return [tuple(line.get(key) for key in keys) for line in map(json.loads, output.splitlines())]


async def test_steps_for_a_stolen_token(venue: RunningVenue, terminal: Terminal) -> None:
    stolen = administer(venue, "token", "add", "ops", "--role", "administrator").split()[-1]
    api, ledger = f"http://{venue.host}:{venue.http_port}/api/v1/admin", f"{venue.ledger_url}/v1/operations"
    transfer = {"type": "transfer", "source": "ACME", "target": "BOLT", "amount": "50000", "asset": "USD"}
    await send(stolen, "GET", f"{api}/orders")
    backup = (await send(stolen, "PUT", f"{api}/tokens/backup", {"role": "administrator"}))["secret"]
    await send(backup, "PUT", f"{api}/tokens/metrics", {"role": "treasury"})
    await send(stolen, "POST", f"{api}/sessions/ACME-1/password", {"password": "the-thiefs-password"})
    moved = (await send(stolen, "POST", ledger, {"operation": transfer}))["transaction"]
    await send(stolen, "POST", ledger, {"operation": transfer | {"amount": "999999999999"}})

    printed, *_ = GUIDE.take("If a token is stolen", "text")
    assert terminal.run(REVOKE) == printed
    assert (await send(stolen, "GET", f"{api}/orders"))["code"] == "unauthorized"
    venue.wait_for_events("revoked token used")

    terminal.environment["NAME"] = "ops"
    summary = "type=transfer source=ACME target=BOLT amount={} asset=USD"
    assert select(terminal.run(SEARCH), "event", "peer", "path", "request") == [
        ("token used from new address", THIEF, "/api/v1/admin/orders", None),
        ("change made", THIEF, "/api/v1/admin/tokens/backup", "role=administrator"),
        ("change made", THIEF, "/api/v1/admin/sessions/ACME-1/password", None),
        ("token used from new address", THIEF, "/v1/operations", None),
        ("change made", THIEF, "/v1/operations", summary.format(50000)),
        ("change failed", THIEF, "/v1/operations", summary.format(999999999999)),
        ("revoked token used", THIEF, "/api/v1/admin/orders", None),
    ]
    from_address = select(terminal.run(SEARCH_ADDRESS.replace("203.0.113.9", THIEF)), "who")
    assert {who for (who,) in from_address if who} == {"token:ops", "token:backup"}
    password, token, transaction, reject = terminal.run(LIST_CHANGES).splitlines()
    assert ("ACME-1" in password, "backup" in token, "INSUFFICIENT_FUNDS" in reject) == (True, True, True)
    assert f" id={moved} " in transaction

    terminal.run(f"ordinal ledger reverse {moved}")
    reversal = json.loads(terminal.run(f"ordinal ledger transaction {moved + 2} --json"))
    assert reversal["submitter"] == f"{USER} (sudo ana)"
    news = "ordinal admin news Reversed --key theft"  # a colleague's repeat is not published again
    assert terminal.run(news) == terminal.run(f"SUDO_USER=bo {news}")
    venue.wait_for_events("change made", who=f"{USER} (sudo ana)", path="/api/v1/admin/tokens/ops/revoke")
    assert (await send(backup, "GET", f"{api}/orders"))["code"] == "unauthorized"
    assert 'created_by="token:' not in terminal.run(LIST_TOKENS)
    assert [it for it in (stolen, backup, "the-thiefs-password") if it in venue.log.read_text()] == []


async def test_steps_for_a_stolen_fix_password(venue: RunningVenue, terminal: Terminal) -> None:
    thief = await venue.logged_on("ACME-1")
    venue.wait_for_events("logged on", session="ACME-1")
    terminal.run(LOCK_OUT)
    assert "35=5|" in (await thief.frames(1))[0]
    venue.wait_for_events("disconnected", session="ACME-1")  # the thief does not answer the Logout
    (kill, disable) = json.loads(terminal.run("ordinal admin commands --limit 2 --json"))["commands"]
    assert (kill["who"], disable["who"]) == (f"{USER} (sudo ana)",) * 2

    terminal.environment["SESSION"] = "ACME-1"
    logon, *messages = terminal.run(FIND_LOGONS).splitlines()
    assert json.loads(logon)["peer"].startswith("127.0.0.1")
    assert any("Logon" in line for line in messages)
    terminal.run(f"echo a-new-password | {LET_IN}")
    await venue.logged_on("ACME-1", "a-new-password")


def test_every_command_of_the_page_is_tested() -> None:
    assert GUIDE.list_untested() == []
