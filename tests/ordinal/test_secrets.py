"""Passwords and RawData never appear in files or output, whether their message is accepted or rejected."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from gateway.sessions.credentials import hashed_password
from tests.kit.configs import write_demo
from tests.kit.fix_client import FixClient, framed, utc_now
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue

pytestmark = pytest.mark.long

MARK = "S3CRET"
"""The prefix of every secret in these tests."""
SECRETS = f"95=10|96={MARK}|1=x|554={MARK}-right|"
"""The RawData(96) value contains a field separator."""
LOGON = f"98=0|108=30|141=Y|{SECRETS}"


def is_marked(text: str | bytes) -> bool:
    """Return whether `text` contains a secret, in clear text or in hex."""
    data = text.encode() if isinstance(text, str) else text
    return any(mark in data.lower() for mark in (MARK.lower().encode(), MARK.encode().hex().encode()))


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    """Run the demo venue, in which ACME-1 has a marked password and may change it."""
    directory = tmp_path_factory.mktemp("secrets")
    config = write_demo(directory, ('comp_id = "ACME-1"', 'comp_id = "ACME-1"\npassword_change = true'))
    credentials = directory / "demo.credentials.toml"
    credentials.write_text(
        credentials.read_text().replace('\nACME-1 = "', f'\nACME-1 = "{hashed_password(f"{MARK}-right")}" # ')
    )
    with running_venue(directory / "data", config) as running:
        yield running


def message(msg_type: str, number: int, body: str, sender: str = "ACME-1") -> bytes:
    return framed(f"35={msg_type}|49={sender}|56=ORDINAL|34={number}|52={utc_now()}|{body}")


async def run_session(port: int, logon: bytes, *then: bytes) -> str:
    """Send `logon` and, if it is accepted, the other messages and a Logout. Return everything received."""
    client = await FixClient.connect(port)
    await client.send(logon)
    if (await client.first_frame()).startswith("35=A|"):
        await client.send(b"".join(then) + message("5", len(then) + 2, ""))
    return "".join(await client.until_closed())


async def provoke_rejected_logons(port: int) -> list[str]:
    """Send a Logon for each reject reason that depends on its content, and return the responses."""
    return [
        await run_session(port, message("A", 1, f"98=0|108=30|554={MARK}-wrong|")),
        await run_session(port, message("A", 1, LOGON, "NOBODY")),
        await run_session(port, message("A", 1, f"98=0|108=30|554={MARK}|554={MARK}|")),
        await run_session(port, message("A", 1, f"98=0|108=999|554={MARK}-right|925={MARK}|")),
        await run_session(port, message("D", 1, SECRETS)),
        await run_session(port, b"".join([message("A", 1, LOGON).replace(b"\x0110=", b"\x0110=9")] * 11)),  # garbled
    ]


async def provoke_rejects(port: int) -> str:
    """Log on with a password change, then send invalid messages. Most get a reject with Text(58)."""
    order = f"55=ALFA|54=1|60={utc_now()}|38=1|40=2|"
    return await run_session(
        port,
        message("A", 1, f"{LOGON}925={MARK}-new|"),
        message("D", 2, f"11=A|{order}44=9.9|{SECRETS}"),
        message("D", 3, f"11=B|{order}44=9.9.9|"),
        message("A", 4, f"98=0|108=30|{SECRETS}"),
        message("0", 5, f"554={MARK}|554={MARK}|"),
        message("B", 6, f"148=news|33=1|58=text|{SECRETS}"),
        message("ZZ", 7, SECRETS),
        message("0", 8, f"925={MARK}|"),
    )


def collect_output(venue: RunningVenue) -> list[str]:
    """Return the output of the commands and the monitor, and the venue's log."""
    data = ("--data", str(venue.data))
    printed = [ordinal("status", str(venue.config), *data, *form).stdout for form in ((), ("--json",))]
    for partition in ("sym-1", "user-1", "session"):
        printed += [ordinal("tail", str(venue.config), partition, *data, *form).stdout for form in ((), ("--json",))]
    for session in ("ACME-1", "_unidentified"):
        printed += [ordinal("messages", str(venue.config), session, *data, "--json").stdout]
    printed += [venue.http(path)[1] for path in ("/", "/metrics")]
    assert all(printed)
    return [*printed, venue.log.read_text()]


async def test_passwords_and_raw_data_reach_no_file_and_no_output(venue: RunningVenue) -> None:
    responses = await provoke_rejected_logons(venue.order_entry_port)
    responses += await provoke_rejected_logons(venue.drop_copy_port)
    assert [answer for answer in responses if answer.startswith("35=A|")] == []
    responses.append(await provoke_rejects(venue.order_entry_port))
    assert responses[-1].startswith("35=A|") and "|373=" in responses[-1]
    printed = collect_output(venue)
    assert any("password_set" in text for text in printed)
    assert [text for text in (*responses, *printed) if is_marked(text) or "$argon2" in text] == []
    files = [path for path in venue.data.rglob("*") if path.is_file()]
    assert [path for path in files if is_marked(path.read_bytes())] == []


def test_fix_commands_print_no_secrets(venue: RunningVenue, tmp_path: Path) -> None:
    address = f"127.0.0.1:{venue.order_entry_port}"
    (tmp_path / "a.fix").write_text(f"iCONNECT\nI35=A|98=0|108=30|{SECRETS}\nE35=A|554={MARK}|\n")
    (tmp_path / "b.fix").write_text(f"iCONNECT\nE35=A|{SECRETS}\n")
    record = tmp_path / "record.json"
    play = ("certify", address, "--script", str(tmp_path), "--session", "ACME-1", "--password", MARK, "--wait", "0.5")
    played = ordinal(*play, "--record", str(record), "--no-check-orders")
    checked = ordinal(*play)
    typed = [ordinal("client", address, "--session", "ACME-1", "--password", f"{MARK}{end}") for end in ("", "-new")]
    assert (played.returncode, record.exists()) == (1, True)
    outputs = [played.stdout, played.stderr, record.read_text(), *(done.stdout + done.stderr for done in typed)]
    assert [text for text in (*outputs, checked.stderr) if is_marked(text)] == []


async def test_messages_command_shows_a_message_exchanged_a_moment_ago(venue: RunningVenue) -> None:
    logon = message("A", 1, "98=0|108=30|141=Y|554=demo|", "BOLT-1")
    client = await FixClient.connect(venue.order_entry_port, "BOLT-1", 2)
    await client.send(logon)
    await client.order("late-1", "buy ten ALFA 9.90")
    await client.until("35=3|")
    command = ("messages", str(venue.config), "--data", str(venue.data))
    found = ordinal(*command, "BOLT-1", "--grep", "late-1")
    assert [line.split()[1:4] for line in found.stdout.splitlines()] == [
        ["gateway-1", "in", "NewOrderSingle(D)"],
        ["gateway-1", "out", "Reject(3)"],
    ]
    missing, unknown = ordinal(*command, "BOLT-1", "--grep", "late-2"), ordinal(*command, "../BOLT-1")
    assert (missing.returncode, missing.stderr) == (1, "BOLT-1: no logged message contains late-2\n")
    assert (unknown.returncode, "no session ../BOLT-1; allowed: ACME-1, " in unknown.stderr) == (2, True)
    client.close()
