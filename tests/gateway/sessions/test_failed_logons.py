"""Invalid Logon options and credentials: the reply, the cost to the session, and the operator's log."""

import pytest
from structlog.testing import capture_logs

from gateway.sessions.credentials import hashed_password
from tests.kit.fix_client import framed, utc_now, values
from tests.kit.in_process_venue import Venue, blocked_password_checks, rejected_logons, venue
from tests.kit.waiting import until

REJECTED = "LOGON_REJECTED: credentials do not match"
INVALID = "INVALID_LOGON_OPTION: unsupported value ({})"
on_both_ports = pytest.mark.parametrize("session", ["ACME-1", "ACME-DC"])


async def fail_logon(running: Venue, session: str, options: str) -> list[str]:
    """Send a Logon and return Text(58) of each reply up to the disconnect."""
    client = await running.logging_on(session, body=f"98=0|108=30|{options}")
    assert not (await client.first_frame()).startswith("35=A|")
    return values(await client.until_closed(), 58)


@on_both_ports
async def test_an_unknown_option_value_rejects_the_logon(session: str, running: Venue) -> None:
    for option, detail in {
        "8013=S": "CancelOnDisconnect(8013)=S; allowed: Y or N",
        "8013=Y,925=secret": "CancelOnDisconnect(8013)=Y,925...; allowed: Y or N",
        "141=y": "ResetSeqNumFlag(141)=y; allowed: Y or N",
        "383=big": "MaxMessageSize(383)=big; allowed: a number of bytes",
        "464=1": "TestMessageIndicator(464)=1; allowed: N",
        "789=0": "NextExpectedMsgSeqNum(789)=0; allowed: a sequence number from 1",
    }.items():
        assert await fail_logon(running, session, f"554=demo|{option}|") == [INVALID.format(detail)]


async def test_a_client_with_unacknowledged_reports_learns_why_its_logon_was_rejected(running: Venue) -> None:
    client = await running.logged_on()
    await client.order("A", "buy 1 ALFA 10")
    await client.until("|11=A|")
    await client.log_off()
    await running.released()
    assert await fail_logon(running, "ACME-1", "141=Y|554=wrong|") == [REJECTED]
    detail = "CancelOnDisconnect(8013)=S; allowed: Y or N"
    assert await fail_logon(running, "ACME-1", "554=demo|8013=S|") == [INVALID.format(detail)]
    assert values(await (await running.logged_on()).until("|11=A|"), 97) == ["Y"]


async def test_a_mid_session_logon_may_repeat_cancel_on_disconnect_but_not_change_it(running: Venue) -> None:
    client, replies = await running.connect(), []
    for value in "NNY":
        client.number = 1
        await client.log_on(f"98=0|108=30|141=Y|554=demo|8013={value}|")
        replies += await client.frames(1)
    assert [reply[:4] for reply in replies] == ["35=A", "35=A", "35=5"]
    assert values(replies, 58) == [
        INVALID.format("CancelOnDisconnect(8013)=Y; allowed: the value in the first Logon of the connection")
    ]


@on_both_ports
async def test_only_the_first_failed_logon_uses_a_sequence_number_and_journal_records(
    session: str, running: Venue
) -> None:
    assert await fail_logon(running, session, "554=wrong|") == [REJECTED]
    for port in running.gateway.ports.values():
        await port.registry.wait_released()
    await running.gateway._clients["session"].state("session")  # a round trip after the last record
    appenders = [running.sequencer.appenders[name] for name in ("session", "sym-1", "sym-2")]
    ends = [appender.end for appender in appenders]
    for _ in range(9):
        assert await fail_logon(running, session, "554=wrong|") == []
    assert [appender.end for appender in appenders] == ends
    member = await running.logging_on(session)
    assert await member.frames(1) == [f"35=A|49=ORDINAL|56={session}|34=2|52=T|98=0|108=30|"]
    await member.log_off()
    await running.released(session)
    assert await fail_logon(running, session, "554=wrong|") == [REJECTED]


async def test_a_failed_logon_does_not_choose_the_fix_version_of_a_new_session(running: Venue) -> None:
    intruder = await running.connect()
    intruder.begin_string = "FIX.4.2"
    await intruder.log_on("98=0|108=30|554=wrong|")
    assert values(await intruder.until_closed(), 58) == [REJECTED]
    member = await running.logging_on()
    assert await member.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=2|52=T|98=0|108=30|"]


async def test_the_operator_sees_which_credential_failed_and_the_peer_does_not(running: Venue) -> None:
    for session, credentials, cause in (
        ("ACME-2", "554=wrong|", "Password(554) is wrong"),
        ("BOLT-1", "553=jane|554=demo|", "Username(553) is not the SenderCompID"),
        ("BOLT-2", "553=jane|554=wrong|", "Username(553) is not the SenderCompID"),
    ):
        assert await fail_logon(running, session, credentials) == [REJECTED]
        assert rejected_logons(running)[-1] == (session, f"{REJECTED} ({cause})")


@pytest.mark.long
@pytest.mark.parametrize(
    ("configured", "sent", "reply"), [(None, "demo", "35=A"), ("new", "new", "35=A"), ("new", "demo", "35=5")]
)
async def test_a_logon_during_a_password_change_is_checked_against_the_new_password(
    configured: str | None, sent: str, reply: str
) -> None:
    async with venue() as running, blocked_password_checks(running) as resume:
        client = await running.logging_on(body=f"98=0|108=30|554={sent}|")
        await until(lambda: running.fix_port().authenticator.pool.pending == 1)
        if configured is not None:
            await running.configure("ACME-1", password_hash=hashed_password(configured))
        resume.set()
        assert (await client.first_frame())[:4] == reply


async def test_a_session_reject_is_logged_with_tag_and_value_but_never_a_password() -> None:
    async with venue() as running:
        client, drop_copy = await running.logged_on(), await running.logged_on("ACME-DC")
        with capture_logs() as logged:
            for message in (("2", "7=x|16=0|"), ("1", ""), ("0", "554=secret|"), ("0", "44=1,554=secret|"), ("??", "")):
                await client.send(client.frame(*message))
            await client.heartbeat("A")
            await client.order("X" * 65, "buy 1 ALFA 9.90")
            await client.send(framed(f"35=0|49=ACME-1|56=OTHER|34={client.number}|52={utc_now()}|"))
            await client.until_closed()
            await drop_copy.send(drop_copy.frame("AD", f"568={'X' * 65}|569=0|"))
            await drop_copy.until("35=3|")
    assert [(line["tag"], line["value"]) for line in logged if line["event"] == "message rejected"] == [
        (7, "x"), (112, None), (554, "<redacted>"), (44, "1,554..."), (35, "??"), (11, "X" * 64 + "..."), (56, "OTHER"),
        (568, "X" * 64 + "..."),
    ]  # fmt: skip
    assert "secret" not in str(logged)
