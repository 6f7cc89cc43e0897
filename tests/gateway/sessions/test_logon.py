"""Logon acceptance, connection limits, and the effect of a rejected Logon on the session."""

import asyncio

import pytest

from gateway.sessions.context import SessionContext
from gateway.sessions.credentials import is_address_allowed
from gateway.sessions.handler import SessionHandler
from gateway.sessions.owned_session import OwnedSession
from gateway.sessions.ports.logon import LogonHandler
from gateway.transport.held_input import PauseReason
from tests.kit.fix_client import FixClient, framed, numbers, utc_now, values
from tests.kit.in_process_venue import COPIES, PASSWORD_HASH, Venue, blocked_password_checks, rejected_logons, venue
from tests.kit.records import session_set
from tests.kit.waiting import until

WRONG_TARGET = "WRONG_TARGET_COMP_ID: TargetCompID(56) does not match the venue (it is {}, but must be ORDINAL)"
CREDENTIALS_REJECTED = "35=5|49=ORDINAL|56=ACME-1|34={}|52=T|58=LOGON_REJECTED: credentials do not match|"


async def test_a_wrong_password_uses_one_sequence_number_and_resets_nothing(running: Venue) -> None:
    client = await running.logged_on()
    await client.order("A1", "buy 10 ALFA 9.90")
    assert numbers(await client.frames(1)) == [2]
    assert await client.log_off() == []
    await running.released()
    for credentials in ("554=WRONG|", "", "553=ACME-2|554=demo|", "553=ACME-1|554=demo1|"):
        intruder = await running.logging_on(number=1, body=f"98=0|108=30|141=Y|{credentials}")
        assert numbers(await intruder.until_closed()) == ([5] if credentials == "554=WRONG|" else [])
    session = running.session()
    assert (session.numbers, session.connection) == ((4, 6), None)
    assert running.gateway.status().rejections == {"LOGON_REJECTED": 4}
    client = await running.reconnect(client, expected=6)
    await client.send(client.frame("2", "7=1|16=0|"))
    assert await client.frames(3) == [
        "35=4|49=ORDINAL|56=ACME-1|34=1|52=T|43=Y|122=T|123=Y|36=2|",
        "35=8|49=ORDINAL|56=ACME-1|34=2|52=T|43=Y|122=T|37=sym-1-18|17=sym-1-18-0|150=0|39=0|11=A1|55=ALFA|54=1|"
        "40=2|59=1|38=10|44=9.90|151=10|14=0|6=0|60=T|",
        "35=4|49=ORDINAL|56=ACME-1|34=3|52=T|43=Y|122=T|123=Y|36=7|",
    ]


async def test_wrong_password_on_a_new_session_gets_a_logout(running: Venue) -> None:
    intruder = await running.logging_on(number=1, body="98=0|108=30|141=Y|554=WRONG|")
    assert await intruder.until_closed() == [CREDENTIALS_REJECTED.format(1)]
    assert rejected_logons(running) == [("ACME-1", "LOGON_REJECTED: credentials do not match (Password(554) is wrong)")]
    await running.logged_on()


async def test_password_that_a_wrong_delimiter_joins_to_a_comp_id_is_not_recorded(running: Venue) -> None:
    for comp_ids in ("49=ACME-1^554=demo|56=ORDINAL", "49=ACME-1|56=ORDINAL^554=demo"):
        client = await running.connect()
        await client.send(framed(f"35=A|{comp_ids}|34=1|52={utc_now()}|98=0|108=30|"))
        assert await client.until_closed() == []
    assert rejected_logons(running) == [
        (None, "UNKNOWN_SENDER_COMP_ID: no session has this SenderCompID(49) (ACME-1^554...)"),
        ("ACME-1", WRONG_TARGET.format("ORDINAL^554...")),
    ]


@pytest.mark.parametrize("prefix", [b"POST / HTTP/1.1\r\nHost: localhost:9001\r\nContent-Length: 300\r\n\r\n", b" "])
async def test_a_logon_behind_other_bytes_is_not_accepted(running: Venue, prefix: bytes) -> None:
    client = await running.connect()
    logon = client.frame("A", "98=0|108=30|141=Y|554=demo|")
    await client.send(prefix + logon + client.order_frame("A1", "buy 10 ALFA 9.90"))
    assert await client.until_closed() == []
    assert rejected_logons(running) == [
        (None, "NO_LOGON: the first message is not a valid Logon (the input does not begin with 8=FIX)")
    ]
    assert running.session().numbers == (None, None)


async def test_unknown_sender_and_wrong_target_are_closed_without_a_reply(running: Venue) -> None:
    client = await running.logging_on("NOBODY-1", body="98=0|108=30|141=Y|554=demo|")
    assert await client.until_closed() == []
    client = await running.connect()
    await client.send(framed(f"35=A|49=ACME-1|56=OTHER|34=1|52={utc_now()}|98=0|108=30|141=Y|554=demo|"))
    assert await client.until_closed() == []
    client = await running.connect()
    await client.send(client.frame("0"))
    assert await client.until_closed() == []
    assert rejected_logons(running) == [
        (None, "UNKNOWN_SENDER_COMP_ID: no session has this SenderCompID(49) (NOBODY-1)"),
        ("ACME-1", WRONG_TARGET.format("OTHER")),
        (None, "NO_LOGON: the first message is not a valid Logon (MsgType(35) is 0, but must be A)"),
    ]
    assert running.session().numbers == (None, None)
    await running.logged_on()


@pytest.mark.parametrize(
    ("address", "networks", "is_allowed"),
    [
        ("127.0.0.1", (), True),
        ("10.1.2.3", ("127.0.0.1/32", "10.1.0.0/16"), True),
        ("10.2.0.1", ("127.0.0.1/32", "10.1.0.0/16"), False),
        ("::ffff:10.1.2.3", ("10.1.0.0/16",), True),
        ("::1", ("10.1.0.0/16",), False),
    ],
)
def test_address_must_be_in_the_allowed_networks(address: str, networks: tuple[str, ...], is_allowed: bool) -> None:
    assert is_address_allowed(address, networks) is is_allowed


async def test_disallowed_address_is_closed_without_a_reply(running: Venue) -> None:
    await running.configure(*COPIES, addresses=("10.1.0.0/16",))
    await running.restart_gateway()
    client = await running.logging_on("ACME-DC", body="98=0|108=30|141=Y|554=demo|")
    assert await client.until_closed() == []
    assert rejected_logons(running) == [
        ("ACME-DC", "WRONG_ADDRESS: the source address is not allowed (127.0.0.1)"),
    ]


@pytest.mark.parametrize("password", ["demo", "WRONG"])
async def test_second_logon_is_closed_without_affecting_the_live_session(password: str, running: Venue) -> None:
    client = await running.logged_on()
    second = await running.logging_on(body=f"98=0|108=30|141=Y|554={password}|")
    assert await second.until_closed() == []
    assert rejected_logons(running) == [("ACME-1", "ALREADY_LOGGED_ON: the session is already connected")]
    assert await client.heartbeat("A") == ["35=0|49=ORDINAL|56=ACME-1|34=2|52=T|112=A|"]


async def wait_for_earlier_input(running: Venue) -> None:
    """Wait until the gateway has read what other clients have sent, by having it reject a later Logon."""
    stranger = await running.logging_on("NOBODY")
    await stranger.until_closed()


@pytest.mark.parametrize("logs_out", [True, False])
async def test_logon_waits_for_the_last_output_of_a_closed_connection(logs_out: bool, running: Venue) -> None:
    old = await running.logged_on()
    await running.stop_sequencer()  # so that the reply waits for the journal
    await old.send(old.frame("5") if logs_out else old.frame("1", "112=A|"))
    old.close()
    await wait_for_earlier_input(running)
    new = await running.logging_on(number=3, body="98=0|108=30|554=demo|")
    await wait_for_earlier_input(running)
    await running.start_sequencer()
    assert await new.first_frame() == "35=A|49=ORDINAL|56=ACME-1|34=3|52=T|98=0|108=30|"


@pytest.mark.parametrize(
    ("password", "reply"),
    [("demo", "35=A|49=ORDINAL|56=ACME-1|34=3|52=T|98=0|108=30|"), ("WRONG", CREDENTIALS_REJECTED.format(3))],
)
async def test_logon_after_a_logout_is_checked_once_the_old_connection_closes(
    password: str, reply: str, running: Venue
) -> None:
    old = await running.logged_on()
    await old.send(old.frame("5"))
    await old.until("35=5|")
    new = await running.logging_on(number=3, body=f"98=0|108=30|554={password}|")
    await wait_for_earlier_input(running)
    old.close()
    assert await new.first_frame() == reply


async def test_logon_that_is_read_together_with_a_tcp_reset_is_accepted(running: Venue) -> None:
    old = await running.logged_on()
    new = await running.connect(number=2)
    await wait_for_earlier_input(running)
    new.socket.send(new.frame("A", "98=0|108=30|554=demo|"))  # no await, so the gateway does not run in between
    old.vanish()
    assert await new.first_frame() == "35=A|49=ORDINAL|56=ACME-1|34=2|52=T|98=0|108=30|"


async def test_logon_waits_for_the_held_input_of_a_closed_connection(running: Venue) -> None:
    old = await running.logged_on()
    connection = running.connection()
    connection.pause_processing(PauseReason.ALLOWANCE)
    await old.send(old.frame("5"))
    old.close()
    await wait_for_earlier_input(running)
    new = await running.logging_on(number=3, body="98=0|108=30|554=demo|")
    await wait_for_earlier_input(running)
    connection.resume_processing(PauseReason.ALLOWANCE)
    assert await new.first_frame() == "35=A|49=ORDINAL|56=ACME-1|34=3|52=T|98=0|108=30|"
    assert running.fix().next_in == 4


async def test_exactly_one_concurrent_logon_succeeds_despite_wrong_passwords(running: Venue) -> None:
    bodies = ["WRONG"] * 8 + ["demo"] * 4
    members = [await running.connect() for _ in bodies]
    for member, password in zip(members, bodies, strict=True):
        await member.log_on(f"98=0|108=30|141=Y|554={password}|")
    await until(lambda: running.fix_port().rejected_logons.counts.total() == 11)
    answers = await asyncio.gather(*(member.first_frame() for member in members))
    (winner,) = [member for member, text in zip(members, answers, strict=True) if text.startswith("35=A|")]
    assert members.index(winner) >= 8
    for member in members:
        if member is not winner:
            # Only a Logon rejected before the valid one can get a Logout.
            assert await member.until_closed() in (
                [],
                *([CREDENTIALS_REJECTED.format(number)] for number in range(1, 9)),
            )
    assert await winner.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|"]
    assert await winner.heartbeat("A") == ["35=0|49=ORDINAL|56=ACME-1|34=2|52=T|112=A|"]


async def test_sequence_numbers_survive_a_gateway_restart(running: Venue) -> None:
    client = await running.logged_on()
    assert await client.log_off() == []
    client = await running.reconnect(client, expected=3)
    assert await client.log_off() == []
    await running.restart_gateway()
    await running.reconnect(client, expected=5)


async def test_low_seq_num_is_rejected_without_changing_the_expected_one(running: Venue) -> None:
    client = await running.logged_on()
    assert await client.log_off() == []
    for number in (3, 4, 5):
        low = await running.logging_on(number=2)
        assert await low.until_closed() == [
            f"35=5|49=ORDINAL|56=ACME-1|34={number}|52=T|"
            "58=MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 3 but received 2|"
        ]
    await running.reconnect(client, expected=6)


@pytest.mark.long
async def test_logon_reply_is_always_the_first_message(running: Venue) -> None:
    for _ in range(200):
        client = await running.logged_on(heart_bt_int=1)
        client.vanish()
        await running.released()


async def test_idle_connection_is_closed_at_the_logon_timeout() -> None:
    async with venue(logon_timeout_s=1) as running:
        client = await running.connect()
        assert await client.until_closed() == []
        assert rejected_logons(running) == [(None, "LOGON_OVERDUE: no Logon within 1 s")]


@pytest.mark.long
async def test_logon_burst_neither_times_out_nor_blocks_trading(monkeypatch: pytest.MonkeyPatch) -> None:
    async with venue(logon_timeout_s=5) as running:
        live = await running.logged_on()
        names = [f"BOLT-{number}" for number in range(3, 253)]
        await running.publish(*(session_set(name, PASSWORD_HASH) for name in names))
        async with blocked_password_checks(running) as resume:
            members = []
            for name in names:
                members.append(await running.connect(name))
                await members[-1].log_on()  # at once: on a busy machine, 250 connects outlast the timeout
            silent = await running.connect()
            assert await silent.until_closed() == []  # it connected last, so every logon timeout has passed
            await live.order("A1", "buy 10 ALFA 9.90")
            assert values(await live.frames(1), 150) == ["0"]
            # The queue has outlasted the timeout. How long the sessions now take to acquire depends on the machine.
            monkeypatch.setattr("gateway.sessions.ports.logon.LogonHandler._restart_timer", lambda _: None)
            resume.set()
            answers = [await member.frames(1) for member in members]
        assert answers == [[f"35=A|49=ORDINAL|56={name}|34=1|52=T|98=0|108=30|"] for name in names]
        assert rejected_logons(running) == [(None, "LOGON_OVERDUE: no Logon within 5 s")]


async def test_logon_above_credential_queue_is_closed_and_can_retry() -> None:
    async with venue(credential_queue=3) as running:
        async with blocked_password_checks(running) as resume:
            waiting = [await running.connect(name) for name in ("ACME-1", "BOLT-1", "CRUX-1")]
            await waiting[0].log_on()
            await waiting[1].log_on()
            await until(lambda: running.fix_port().authenticator.pool.pending == 2)
            guesses = [await running.connect("BOLT-1") for _ in range(5)]  # these use no queue slot
            for guess in guesses:
                await guess.log_on("98=0|108=30|554=WRONG|")
            await waiting[2].log_on()
            await until(lambda: running.fix_port().authenticator.pool.pending == 3)
            rejected = await running.logging_on("ACME-2")
            assert await rejected.until_closed() == []
            too_many = "more sessions are awaiting authentication than the limit `credential_queue`"
            assert rejected_logons(running) == [("ACME-2", f"TOO_MANY_LOGONS: {too_many}")]
            resume.set()
            for member in waiting:
                assert (await member.first_frame()).startswith("35=A|")
        again = await running.logging_on("ACME-2")
        assert (await again.first_frame()).startswith("35=A|")


async def test_client_that_disconnects_during_authentication_can_retry() -> None:
    async with venue() as running, blocked_password_checks(running) as resume:
        impatient = await running.logging_on()
        await until(lambda: running.fix_port().authenticator.pool.pending == 1)
        impatient.close()
        await until(lambda: not running.fix_port().acceptor.connections)
        client = await running.logging_on()
        resume.set()
        assert await client.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|"]


async def test_logon_times_out_during_a_sequencer_outage_and_can_retry(monkeypatch: pytest.MonkeyPatch) -> None:
    async with venue(logon_timeout_s=1) as running:
        await running.stop_sequencer()
        client = await running.logging_on()
        assert await client.until_closed() == []
        assert rejected_logons(running) == [
            ("ACME-1", "LOGON_NOT_SERVED: the venue could not answer the Logon within 1 s")
        ]
        await running.start_sequencer()
        await running.released()
        monkeypatch.setattr(LogonHandler, "on_time", lambda *_: None)  # on a busy host, the retry can take longer
        await running.logged_on()


async def test_shutdown_logs_out_all_clients_and_closes_the_port(running: Venue) -> None:
    clients = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1")]
    silent = await running.connect("CRUX-1")
    stopping = asyncio.create_task(running.gateway.stop())
    for client in clients:
        logout = f"35=5|49=ORDINAL|56={client.comp_id}|34=2|52=T|58=VENUE_STOPS: log on again later|"
        assert await client.frames(1) == [logout]
        with pytest.raises(ConnectionRefusedError):
            await running.connect(client.comp_id)
        await client.order("LAST", "buy 1 ALFA 9.90")
        await client.send(client.frame("5"))
        assert await client.until_closed() == []
    assert await silent.until_closed() == []
    await stopping
    assert not running.fix_port().acceptor.connections
    # Orders sent before the Logout reply were sequenced.
    await until(lambda: running.sequencer.appenders["sym-1"].stream("orders/BOLT/BOLT-1").end == 1)


async def test_connection_above_the_limit_is_closed() -> None:
    async with venue(connections=2) as running:
        first = await running.logged_on()
        await running.logged_on("BOLT-1")
        third = await running.connect("ACME-2", number=1)
        assert await third.until_closed() == []
        assert rejected_logons(running) == [
            (None, "TOO_MANY_CONNECTIONS: more connections than the limit `connections` (127.0.0.1)")
        ]
        await first.order("A1", "buy 10 ALFA 9.90")
        assert len(await first.frames(1)) == 1


async def test_connection_rate_limit_does_not_affect_live_sessions() -> None:
    async with venue(connections_per_s=3) as running:
        client = await running.logged_on()
        tries = [await running.connect("BOLT-1") for _ in range(20)]
        fast = "CONNECTING_TOO_FAST: more connections within a second than the limit `connections_per_s` (127.0.0.1)"
        await until(lambda: (None, fast) in rejected_logons(running))
        assert await client.heartbeat("A") == ["35=0|49=ORDINAL|56=ACME-1|34=2|52=T|112=A|"]
        for member in tries:
            member.close()


async def test_connection_rate_limit_counts_the_addresses_of_one_site_together(monkeypatch: pytest.MonkeyPatch) -> None:
    """A site is normally an IPv6 /64. Loopback has only one IPv6 address, so here all addresses are one site."""
    monkeypatch.setattr("gateway.transport.acceptor.site_of", lambda _: "site")
    async with venue(connections_per_s=3) as running:
        tries = [await FixClient.connect(running.port, address=f"127.0.0.{number}") for number in range(1, 21)]
        await until(lambda: any(reason.startswith("CONNECTING_TOO_FAST") for _, reason in rejected_logons(running)))
        for member in tries:
            member.close()


async def test_logon_fails_if_another_gateway_acquires_the_session_meanwhile(running: Venue) -> None:
    application = running.gateway.order_entry
    open_session = application.open_session

    async def open_and_lose(session: SessionContext, owned: OwnedSession) -> SessionHandler:
        handler = await open_session(session, owned)
        owned.store.writer.mark_lost()
        return handler

    application.open_session = open_and_lose  # type: ignore[method-assign]
    client = await running.logging_on(body="98=0|108=30|141=Y|554=demo|")
    assert await client.until_closed() == []
    assert rejected_logons(running) == [("ACME-1", "ALREADY_LOGGED_ON: the session is already connected")]


@pytest.mark.long
async def test_logon_at_another_gateway_evicts_a_dead_connection() -> None:
    async with venue(probe_after_s=0) as running:
        dead = await running.logged_on()
        first, first_port = running.gateway, running.port
        await running.start_gateway()
        try:
            assert running.port != first_port
            client = await running.logging_on()
            assert await client.until_closed() == []
            assert rejected_logons(running) == [("ACME-1", "ALREADY_LOGGED_ON: the session is already connected")]
            assert await dead.until_closed() == ["35=1|49=ORDINAL|56=ACME-1|34=2|52=T|112=TEST|"]
            await until(lambda: not first.ports["order_entry"].registry.sessions["ACME-1"].owned)
            client = await running.logging_on("ACME-1", 2)
            assert await client.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=3|52=T|98=0|108=30|"]
        finally:
            assert not any(map(asyncio.Future.done, first.failures))
            await first.close()


async def test_sequence_numbers_survive_an_unanswered_shutdown_logout(running: Venue) -> None:
    client = await running.logged_on()
    await running.gateway.stop()
    left = running.fix_port().registry.sessions["ACME-1"].releasing
    assert left is not None and left.done()  # the process may end now
    await running.stop_gateway()
    assert await client.until_closed() == ["35=5|49=ORDINAL|56=ACME-1|34=2|52=T|58=VENUE_STOPS: log on again later|"]
    await running.start_gateway()
    client = await running.logging_on("ACME-1", 2)
    assert "|34=3|" in (await client.frames(1))[0]


async def test_change_of_participant_resets_the_session_and_hides_old_reports(running: Venue) -> None:
    client = await running.logged_on()
    await client.order("A1", "buy 10 ALFA 9.90")
    await client.frames(1)
    await client.log_off()
    await running.released()
    await running.configure("ACME-1", participant="BOLT")
    client = await running.logging_on(number=client.number)
    assert await client.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|"]
    client.number = 1
    await client.log_on("98=0|108=30|141=Y|")
    await client.order("B1", "buy 10 ALFA 9.90")
    assert values(await client.frames(1), 11) == ["B1"]
    await client.send(client.frame("2", "7=1|16=0|"))
    assert values(await client.frames(2), 11) == ["B1"]


async def test_an_owner_sends_nothing_between_losing_its_journal_and_being_notified(running: Venue) -> None:
    client = await running.logged_on()
    writer = running.session().owned.store.writer
    notify, writer.on_lost = writer.on_lost, None  # the JetStream engine notifies at the end of a batch
    writer.mark_lost()
    await client.send(client.frame("1", "112=unjournalled|"))
    await until(lambda: running.next_out() == 3)
    notify()
    assert await client.until_closed() == []
