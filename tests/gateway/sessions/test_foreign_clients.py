"""Clients that have no setting for a password, or that build their messages wrongly."""

import pytest

from gateway.sessions.credentials import hashed_password
from tests.kit.fix_client import values
from tests.kit.in_process_venue import Venue, rejected_logons
from tests.kit.waiting import until
from tests.kit.wire import soh

NO_PASSWORD = "98=0|108=30|141=Y|"
REJECTED = "LOGON_REJECTED: credentials do not match"
MISSING = f"{REJECTED} (Password(554) is missing)"


async def allow_demo_password(running: Venue) -> None:
    running.demo_password = "demo"
    await running.restart_gateway()


async def fail_logon(running: Venue, session: str, credentials: str = "") -> list[str]:
    client = await running.logging_on(session, body=NO_PASSWORD + credentials)
    assert not (await client.first_frame()).startswith("35=A|")
    return values(await client.until_closed(), 58)


@pytest.mark.parametrize(("version", "more"), [("FIX.4.2", ""), ("FIX.4.4", ""), ("FIXT.1.1", "1137=9|")])
async def test_demo_needs_no_password_but_refuses_a_wrong_one(running: Venue, version: str, more: str) -> None:
    await allow_demo_password(running)
    for session in ("ACME-1", "ACME-DC"):
        assert await fail_logon(running, session, "554=wrong|") == [REJECTED]
        client = await running.connect(session)
        client.begin_string = version
        await client.log_on(NO_PASSWORD + more)
        assert (await client.first_frame()).startswith("35=A|")


async def test_password_is_required_where_the_demo_password_is_not_allowed(running: Venue) -> None:
    assert await fail_logon(running, "ACME-1") == [MISSING]
    assert rejected_logons(running) == [("ACME-1", MISSING)]


async def test_password_is_required_once_the_operator_or_the_member_has_changed_it(running: Venue) -> None:
    await allow_demo_password(running)
    await running.configure("ACME-2", password_change=True)
    for session, more in (("ACME-1", ""), ("ACME-2", "925=a new secret|")):
        client = await running.logging_on(session, body=NO_PASSWORD + more)
        await client.frames(1)
        await client.log_off()
        await running.released(session)
    await running.configure("ACME-1", password_hash=hashed_password("secret"))
    assert [await fail_logon(running, session) for session in ("ACME-1", "ACME-2")] == [[MISSING]] * 2


@pytest.mark.parametrize("session", ["ACME-1", "ACME-DC"])
async def test_garbled_messages_are_explained_only_to_the_operator(running: Venue, session: str) -> None:
    client = await running.logged_on(session)
    await client.send(soh("8=FIX.4.4|9=5|35=D|10=000|8=FIX.4.4|9=10|35=D|35=D|10=205|8=FIX.4.4|9=9|35=D|10=000|"))
    await until(lambda: len(running.gateway.status().garbled_messages) == 3)
    assert await client.heartbeat("alive") == [f"35=0|49=ORDINAL|56={session}|34=2|52=T|112=alive|"]
    assert [(it.session, it.reason) for it in running.gateway.status().garbled_messages] == [
        (session, "CheckSum(10) is 000, but must be 183"),
        (session, "tag 35 appears more than once"),
        (session, "BodyLength(9) is 9, but must be 5"),
    ]


async def test_client_that_gives_up_on_an_incomplete_logon_is_recorded(running: Venue) -> None:
    (await running.connect()).close()  # a port check is no Logon
    client = await running.connect()
    await client.send(soh("8=FIX.4.4|9=5|35=A|"))
    client.close()
    await until(lambda: rejected_logons(running))
    fault = "BodyLength(9) is 5, but no CheckSum(10) follows that many bytes"
    assert rejected_logons(running) == [(None, f"NO_LOGON: the first message is not a valid Logon ({fault})")]


async def test_swapped_comp_ids_are_recognized(running: Venue) -> None:
    assert await fail_logon(running, "ORDINAL") == []
    hint = "ORDINAL is the venue, and belongs in TargetCompID(56)"
    assert rejected_logons(running) == [
        (None, f"UNKNOWN_SENDER_COMP_ID: no session has this SenderCompID(49) ({hint})")
    ]
