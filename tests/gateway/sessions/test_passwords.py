"""Password changes at Logon, and the limit on failed logons."""

import asyncio
from contextlib import closing

import pytest

from exchange.fairness import failed_logons
from exchange.fairness.failed_logons import FailedLogons
from exchange.records.platform.passwords import decode_password
from gateway.sessions import credentials
from gateway.sessions.credentials import Authenticator, Passwords, hashed_password
from tests.kit.fix_client import FixClient, values
from tests.kit.in_process_venue import PASSWORD_HASH, Venue, venue
from tests.kit.macos import needs_linux
from tests.kit.waiting import until

ACCEPTED = "35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|"
WRONG = "|58=LOGON_REJECTED: credentials do not match|"
NOT_ALLOWED = "PASSWORD_CHANGE_NOT_ALLOWED: the session may not change its password with NewPassword(925)"
TOO_MANY = "TOO_MANY_FAILED_LOGONS: this address exceeded the limit `failed_logons`; the password was not checked"


async def answer(running: Venue, body: str, comp_id: str = "ACME-1", address: str = "127.0.0.1") -> str:
    """Return the reply to a Logon with 141=Y, or an empty string. Log out again if it succeeds."""
    client = await FixClient.connect(running.port, comp_id, address=address)
    await client.log_on(f"98=0|141=Y|{body}")
    first = await client.first_frame()
    if first.startswith("35=A|"):
        await client.log_off()
    client.close()
    await running.released(comp_id)
    return first


def changes(running: Venue, comp_id: str = "ACME-1") -> list[str]:
    """Return the session of each recorded password change."""
    stream = f"passwords/{comp_id}"
    found = [decode_password(record.payload) for record in running.durable("session") if record.stream == stream]
    assert all(change.password_hash.startswith("$argon2id$") for change in found)
    return [change.session for change in found]


async def test_password_change_is_immediate_and_survives_a_restart() -> None:
    async with venue() as running:
        await running.configure("ACME-1", password_change=True)
        assert await answer(running, "108=30|554=demo|925=fresh-one|") == ACCEPTED
        assert (await answer(running, "108=30|554=demo|")).endswith(WRONG)
        assert await answer(running, "108=30|554=fresh-one|925=latest-one|") == ACCEPTED
        await running.stop_gateway()
        await running.start_gateway()
        assert (await answer(running, "108=30|554=demo|")).endswith(WRONG)
        assert await answer(running, "108=30|554=fresh-one|") == ""
        assert await answer(running, "108=30|554=latest-one|") == ACCEPTED
        assert changes(running) == ["ACME-1"] * 2


async def test_changed_password_lasts_until_the_operator_sets_another() -> None:
    async with venue() as running:
        await running.configure("ACME-1", password_change=True)
        assert await answer(running, "108=30|554=demo|925=fresh-one|") == ACCEPTED
        await running.configure("ACME-1", throttle=True)
        assert await answer(running, "108=30|554=fresh-one|") == ACCEPTED
        await running.configure("ACME-1", password_hash=hashed_password("operator's"))
        assert (await answer(running, "108=30|554=fresh-one|")).endswith(WRONG)
        assert await answer(running, "108=30|554=operator's|") == ACCEPTED
        await running.configure("ACME-1", password_hash=PASSWORD_HASH, participant="BOLT")
        await until(lambda: "ACME-1" in running.fix_port().registry.sessions)
        assert (await answer(running, "108=30|554=fresh-one|")).endswith(WRONG)


async def test_password_reverts_when_its_stream_is_lost() -> None:
    async with venue() as running, venue() as without:
        passwords, entry = Passwords(running.gateway._clients["session"]), running.session().entry
        await passwords.change(entry, "given", "chosen")
        assert await passwords.find_hash(entry, "given") == "chosen"
        passwords._client = without.gateway._clients["session"]
        assert await passwords.find_hash(entry, "given") == "given"


async def test_mid_session_password_change_is_rejected() -> None:
    async with venue() as running:
        await running.configure("ACME-1", password_change=True)
        acme = await running.logged_on()
        acme.number = 1
        await acme.send(acme.frame("A", "98=0|108=30|141=Y|554=demo|925=fresh-one|"))
        assert values(await acme.until_closed(), 58) == [f"{NOT_ALLOWED} (connect again to change it)"]
        assert changes(running) == []


async def test_a_rejected_logon_changes_no_password() -> None:
    async with venue() as running:
        reply_text = await answer(running, "108=30|554=demo|925=fresh-one|")
        assert reply_text == f"35=5|49=ORDINAL|56=ACME-1|34=1|52=T|58={NOT_ALLOWED}|"
        await running.configure("ACME-1", password_change=True)
        reply_text = await answer(running, "108=30|554=demo|925=seven-b|")
        assert "|58=PASSWORD_TOO_SHORT: NewPassword(925) needs at least 8 bytes|" in reply_text
        reply_text = await answer(running, "108=999|554=demo|925=fresh-one|")
        assert "|58=INVALID_LOGON_OPTION: " in reply_text
        await answer(running, "108=30|554=WRONG|925=fresh-one|")
        assert (await answer(running, "108=30|554=demo|")).startswith("35=A|")
        assert changes(running) == []


@needs_linux
async def test_password_guessing_is_blocked_without_locking_out_the_member(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failed_logons, "FAILED_LOGONS_S", 10**12)  # no window ends during the test
    async with venue(failed_logons=3) as running:
        for _ in range(4):
            await answer(running, "108=30|554=WRONG|", address="127.0.0.2")
        reasons = [entry.reason for entry in running.gateway.status().rejected_logons]
        assert reasons == ["LOGON_REJECTED: credentials do not match (Password(554) is wrong)"] * 3 + [TOO_MANY]
        assert await answer(running, "108=30|554=demo|", address="127.0.0.2") == ""
        assert (await answer(running, "108=30|554=demo|", "BOLT-1", "127.0.0.2")).startswith("35=A|")
        assert (await answer(running, "108=30|554=demo|")).startswith("35=A|")
        # The member's Logon has not made the password available for guessing.
        assert await answer(running, "108=30|554=demo|", address="127.0.0.2") == ""
        for _ in range(4):
            await answer(running, "108=30|554=WRONG|")
        assert running.gateway.status().rejected_logons[-1].reason == TOO_MANY
        assert (await answer(running, "108=30|554=demo|")).startswith("35=A|")


@pytest.mark.parametrize(("password", "is_delayed"), [(b"p" * 23, True), (b"p" * 24, False)])
async def test_guesser_at_the_members_address_cannot_try_short_passwords_quickly(
    password: bytes, is_delayed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(failed_logons, "FAILED_LOGONS_S", 10**12)  # no window ends during the test
    monkeypatch.setattr(credentials, "SHORT_PASSWORD_CHECKS_PER_S", 1e-6)
    password_hash = hashed_password(password)

    async def is_accepted_at_once(guess: bytes) -> bool:
        """Disconnect without waiting, as a guesser would."""
        check = asyncio.create_task(authenticator.verify("ACME-1", password_hash, None, guess, "::1", lambda: None))
        await asyncio.sleep(0)
        check.cancel()
        return await asyncio.gather(check, return_exceptions=True) == [None]

    with closing(Authenticator(500, 3)) as authenticator:
        await authenticator.verify("ACME-1", password_hash, None, password, "::1", lambda: None)
        guesses = (b"a", b"b", password, b"c", password)
        assert [await is_accepted_at_once(it) for it in guesses] == [False, False, True, False, not is_delayed]


@pytest.mark.parametrize(
    ("address", "is_the_same"),
    [("2001:db8::7", True), ("2001:db8::ffff:7", True), ("2001:db8:0:1::7", False), ("10.1.2.3", False), ("", False)],
)
def test_failed_logons_are_counted_by_address_session_and_window(address: str, is_the_same: bool) -> None:
    failed = FailedLogons(2)
    for _ in range(2):
        assert not failed.is_too_many("2001:db8::7", "ACME-1", 61.0)
        failed.count("2001:db8::7", "ACME-1")
    assert failed.is_too_many(address, "ACME-1", 119.9) is is_the_same
    assert not failed.is_too_many(address, "ACME-2", 119.9)
    assert not failed.is_too_many(address, "ACME-1", 120.0)
