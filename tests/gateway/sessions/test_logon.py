"""Who may log on, and that whoever may not leaves no trace in the session."""

import asyncio
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from exchange.hosting.process_config import SessionEntry
from exchange.records.trading.reference_data import SessionOptions
from gateway.sessions.context import OwnedSession
from gateway.sessions.credentials import may_come_from
from tests.gateway.fix_client import framed, numbers, utc_now, values
from tests.gateway.in_process_venue import Venue, on_uvloop, until, venue

CREDENTIALS_REJECTED = "35=5|49=ORDINAL|56=ACME-1|34={}|52=T|58=LOGON_REJECTED: credentials do not match|"


def reasons(running: Venue) -> list[tuple[object, object]]:
    """What `status` shows of rejected logons."""
    return [(entry["session"], entry["reason"]) for entry in running.gateway.status()["rejected_logons"]]


@on_uvloop
async def test_a_wrong_password_uses_one_sequence_number_and_resets_nothing() -> None:
    async with venue() as running:
        client = await running.logged_on()
        await client.order("A1", "buy 10 ALFA 9.90")
        assert numbers(await client.frames(1)) == [2]
        assert await client.log_off() == []
        await running.released()
        for credentials in ("554=WRONG|", "", "553=ACME-2|554=demo|", "553=ACME-1|554=demo1|"):
            intruder = await running.connect(number=1)
            await intruder.log_on(f"98=0|108=30|141=Y|{credentials}")
            assert numbers(await intruder.until_closed()) == ([4] if credentials == "554=WRONG|" else [])
        session = running.session()
        assert (session.numbers, session.connection) == ((4, 5), None)
        assert running.gateway.status()["rejections"] == {"LOGON_REJECTED": 4}
        client = await running.again(client, expected=5)
        await client.send(client.frame("2", "7=1|16=0|"))
        assert await client.frames(3) == [
            "35=4|49=ORDINAL|56=ACME-1|34=1|52=T|43=Y|122=T|123=Y|36=2|",
            "35=8|49=ORDINAL|56=ACME-1|34=2|52=T|43=Y|122=T|37=sym-1-7|17=sym-1-7-0|150=0|39=0|11=A1|55=ALFA|54=1|"
            "40=2|59=1|38=10|44=9.90|151=10|14=0|6=0|60=T|",
            "35=4|49=ORDINAL|56=ACME-1|34=3|52=T|43=Y|122=T|123=Y|36=6|",
        ]


@on_uvloop
async def test_a_wrong_password_is_told_so_while_the_session_has_no_numbers_yet() -> None:
    async with venue() as running:
        intruder = await running.connect(number=1)
        await intruder.log_on("98=0|108=30|141=Y|554=WRONG|")
        assert await intruder.until_closed() == [CREDENTIALS_REJECTED.format(1)]
        assert reasons(running) == [("ACME-1", "LOGON_REJECTED: credentials do not match (Password(554) is wrong)")]
        await running.logged_on()


@on_uvloop
async def test_an_unknown_sender_and_a_wrong_target_are_closed_without_a_byte() -> None:
    async with venue() as running:
        client = await running.connect("NOBODY-1")
        await client.log_on("98=0|108=30|141=Y|554=demo|")
        assert await client.until_closed() == []
        client = await running.connect()
        await client.send(framed(f"35=A|49=ACME-1|56=OTHER|34=1|52={utc_now()}|98=0|108=30|141=Y|554=demo|"))
        assert await client.until_closed() == []
        client = await running.connect()
        await client.send(client.frame("0"))
        assert await client.until_closed() == []
        assert reasons(running) == [
            (None, "UNKNOWN_SENDER_COMP_ID: SenderCompID(49) is no session here (NOBODY-1)"),
            ("ACME-1", "WRONG_TARGET_COMP_ID: TargetCompID(56) is not this venue's (OTHER)"),
            (None, "NO_LOGON: the first message is no sound Logon (another MsgType(35))"),
        ]
        assert running.session().numbers == (None, None)
        await running.logged_on()


@pytest.mark.parametrize(
    ("address", "networks", "may"),
    [
        ("127.0.0.1", (), True),
        ("10.1.2.3", ("127.0.0.1/32", "10.1.0.0/16"), True),
        ("10.2.0.1", ("127.0.0.1/32", "10.1.0.0/16"), False),
        ("::ffff:10.1.2.3", ("10.1.0.0/16",), True),
        ("::1", ("10.1.0.0/16",), False),
    ],
)
def test_a_session_is_used_from_its_networks_only(address: str, networks: tuple[str, ...], may: bool) -> None:
    assert may_come_from(address, networks) is may


@on_uvloop
async def test_a_client_from_elsewhere_is_closed_without_a_byte() -> None:
    async with venue() as running:
        running.copy_options = SessionOptions(addresses=("10.1.0.0/16",))
        await running.stop_gateway()
        await running.start_gateway()
        client = await running.connect("ACME-DC")
        await client.log_on("98=0|108=30|141=Y|554=demo|")
        assert await client.until_closed() == []
        assert reasons(running) == [
            ("ACME-DC", "WRONG_ADDRESS: the session may not be used from there (127.0.0.1)"),
        ]


@pytest.mark.parametrize("password", ["demo", "WRONG"])
@on_uvloop
async def test_a_second_logon_is_closed_without_a_byte_and_the_live_session_notices_nothing(password: str) -> None:
    async with venue() as running:
        client = await running.logged_on()
        second = await running.connect()
        await second.log_on(f"98=0|108=30|141=Y|554={password}|")
        assert await second.until_closed() == []
        assert reasons(running) == [("ACME-1", "ALREADY_LOGGED_ON: the session has a connection")]
        assert await client.heartbeat("A") == ["35=0|49=ORDINAL|56=ACME-1|34=2|52=T|112=A|"]


@on_uvloop
async def test_of_logons_at_the_same_time_one_holds_and_wrong_passwords_keep_nobody_out() -> None:
    async with venue() as running:
        bodies = ["WRONG"] * 8 + ["demo"] * 4
        members = [await running.connect() for _ in bodies]
        for member, password in zip(members, bodies, strict=True):
            await member.log_on(f"98=0|108=30|141=Y|554={password}|")
        await until(lambda: running.gateway.acceptor.logons_rejected == 11)
        answers = await asyncio.gather(*(member.first_frame() for member in members))
        (winner,) = [member for member, text in zip(members, answers, strict=True) if text.startswith("35=A|")]
        assert members.index(winner) >= 8
        for member in members:
            if member is not winner:
                # Before the right one: a Logout with a number of its own; after it: not a byte.
                assert await member.until_closed() in (
                    [],
                    *([CREDENTIALS_REJECTED.format(number)] for number in range(1, 9)),
                )
        assert await winner.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|"]
        assert await winner.heartbeat("A") == ["35=0|49=ORDINAL|56=ACME-1|34=2|52=T|112=A|"]


@on_uvloop
async def test_numbers_outlive_the_gateway() -> None:
    async with venue() as running:
        client = await running.logged_on()
        assert await client.log_off() == []
        client = await running.again(client, expected=3)
        assert await client.log_off() == []
        await running.stop_gateway()
        await running.start_gateway()
        await running.again(client, expected=5)


@on_uvloop
async def test_a_number_too_low_gets_the_same_answer_each_time_and_moves_nothing() -> None:
    async with venue() as running:
        client = await running.logged_on()
        assert await client.log_off() == []
        for number in (3, 4, 5):
            low = await running.connect(number=2)
            await low.log_on()
            assert await low.until_closed() == [
                f"35=5|49=ORDINAL|56=ACME-1|34={number}|52=T|"
                "58=MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 3 but received 2|"
            ]
        await running.again(client, expected=6)


@on_uvloop
async def test_the_first_frame_of_every_connection_is_the_logon_whatever_the_heartbeat_interval() -> None:
    async with venue() as running:
        for _ in range(200):
            client = await running.logged_on(heart_bt_int=1)
            client.vanish()
            await running.released()


@on_uvloop
async def test_a_connection_that_says_nothing_is_closed_when_its_logon_is_overdue() -> None:
    async with venue(logon_timeout_s=1) as running:
        client = await running.connect()
        assert await client.until_closed() == []
        assert reasons(running) == [(None, "LOGON_OVERDUE: no Logon within 1 s")]


@asynccontextmanager
async def no_password_checked(running: Venue) -> AsyncIterator[threading.Event]:
    """All threads that check passwords are busy until the event is set."""
    go_on = threading.Event()
    try:
        for _ in range(running.gateway.acceptor.limits.credential_checks):
            running.gateway.acceptor.credentials.executor.submit(go_on.wait)
        yield go_on
    finally:
        go_on.set()


@on_uvloop
async def test_hundreds_of_logons_at_once_all_hold_however_long_their_passwords_take_and_who_trades_trades_on() -> None:
    async with venue(logon_timeout_s=1) as running:
        live = await running.logged_on()
        sessions, entry = running.gateway.sessions, running.session("BOLT-1").entry
        names = [f"BOLT-{number}" for number in range(3, 253)]
        for name in names:
            sessions[name] = running.gateway._served(replace(entry, comp_id=name), "user-2")
        async with no_password_checked(running) as go_on:
            members = [await running.connect(name) for name in names]
            for member in members:
                await member.log_on()
            silent = await running.connect()
            assert await silent.until_closed() == []  # it came last, and the time for a Logon is over
            await live.order("A1", "buy 10 ALFA 9.90")
            assert values(await live.frames(1), 150) == ["0"]
            go_on.set()
            answers = [await member.frames(1) for member in members]
        assert answers == [[f"35=A|49=ORDINAL|56={name}|34=1|52=T|98=0|108=30|"] for name in names]
        assert reasons(running) == [(None, "LOGON_OVERDUE: no Logon within 1 s")]


@on_uvloop
async def test_one_session_more_than_may_wait_for_a_check_is_closed_at_once_and_is_served_when_it_comes_again() -> None:
    async with venue(credential_queue=3) as running:
        async with no_password_checked(running) as go_on:
            waiting = [await running.connect(name) for name in ("ACME-1", "BOLT-1", "CRUX-1")]
            await waiting[0].log_on()
            await waiting[1].log_on()
            await until(lambda: running.gateway.acceptor.credentials._waiting == 2)
            guesses = [await running.connect("BOLT-1") for _ in range(5)]  # take nobody's place
            for guess in guesses:
                await guess.log_on("98=0|108=30|554=WRONG|")
            await waiting[2].log_on()
            await until(lambda: running.gateway.acceptor.credentials._waiting == 3)
            rejected = await running.connect("ACME-2")
            await rejected.log_on()
            assert await rejected.until_closed() == []
            too_many = "more sessions wait for the check of their passwords than the limit `credential_queue`"
            assert reasons(running) == [("ACME-2", f"TOO_MANY_LOGONS: {too_many}")]
            go_on.set()
            for member in waiting:
                assert (await member.first_frame()).startswith("35=A|")
        again = await running.connect("ACME-2")
        await again.log_on()
        assert (await again.first_frame()).startswith("35=A|")


@on_uvloop
async def test_a_client_that_gives_up_waiting_is_seen_to_leave_and_served_when_it_comes_again() -> None:
    async with venue() as running, no_password_checked(running) as go_on:
        impatient = await running.connect()
        await impatient.log_on()
        await until(lambda: running.gateway.acceptor.credentials._waiting == 1)
        impatient.close()
        await until(lambda: not running.gateway.acceptor.connections)
        client = await running.connect()
        await client.log_on()
        go_on.set()
        assert await client.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|"]


@on_uvloop
async def test_a_logon_that_the_venue_cannot_answer_in_time_is_closed_and_the_next_one_holds() -> None:
    async with venue(logon_timeout_s=1) as running:
        await running.stop_sequencer()
        client = await running.connect()
        await client.log_on()
        assert await client.until_closed() == []
        assert reasons(running) == [("ACME-1", "LOGON_NOT_SERVED: the venue could not answer the Logon within 1 s")]
        await running.start_sequencer()
        await running.released()
        await running.logged_on()


@on_uvloop
async def test_whoever_stops_the_gateway_has_logout_said_to_all_and_nobody_comes_in() -> None:
    async with venue() as running:
        clients = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1")]
        silent = await running.connect("CRUX-1")
        stopping = asyncio.create_task(running.gateway.stop())
        for client in clients:
            farewell = f"35=5|49=ORDINAL|56={client.comp_id}|34=2|52=T|58=VENUE_STOPS: log on again later|"
            assert await client.frames(1) == [farewell]
            with pytest.raises(ConnectionRefusedError):
                await running.connect(client.comp_id)
            await client.order("LAST", "buy 1 ALFA 9.90")
            await client.send(client.frame("5"))
            assert await client.until_closed() == []
        assert await silent.until_closed() == []
        await stopping
        assert not running.gateway.acceptor.connections
        # What was sent until the Logout was answered has been taken.
        await until(lambda: running.sequencer.appenders["sym-1"].stream("orders/BOLT/BOLT-1").end == 1)


@on_uvloop
async def test_one_connection_more_than_the_limit_is_closed_at_once_and_the_others_stay() -> None:
    async with venue(connections=2) as running:
        first = await running.logged_on()
        await running.logged_on("BOLT-1")
        third = await running.connect("ACME-2", number=1)
        assert await third.until_closed() == []
        assert reasons(running) == [
            (None, "TOO_MANY_CONNECTIONS: more connections than the limit `connections` (127.0.0.1)")
        ]
        await first.order("A1", "buy 10 ALFA 9.90")
        assert len(await first.frames(1)) == 1


@on_uvloop
async def test_connections_that_come_too_fast_are_closed_and_others_stay() -> None:
    async with venue(connections_per_s=3) as running:
        client = await running.logged_on()
        tries = [await running.connect("BOLT-1") for _ in range(20)]
        fast = "CONNECTING_TOO_FAST: more connections within a second than the limit `connections_per_s` (127.0.0.1)"
        await until(lambda: (None, fast) in reasons(running))
        assert await client.heartbeat("A") == ["35=0|49=ORDINAL|56=ACME-1|34=2|52=T|112=A|"]
        for member in tries:
            member.close()


@on_uvloop
async def test_a_session_that_another_gateway_takes_during_the_logon_is_not_served_here() -> None:
    async with venue() as running:
        taker = running.gateway.acceptor.taker
        own_orders = taker.own_orders

        async def own_orders_and_lose(entry: SessionEntry, owned: OwnedSession) -> None:
            await own_orders(entry, owned)
            owned.journal_writer.lose()

        taker.own_orders = own_orders_and_lose  # type: ignore[method-assign]
        client = await running.connect()
        await client.log_on("98=0|108=30|141=Y|554=demo|")
        assert await client.until_closed() == []
        assert reasons(running) == [("ACME-1", "ALREADY_LOGGED_ON: the session has a connection")]


@on_uvloop
async def test_a_client_that_comes_back_to_another_gateway_gets_its_session_if_its_last_connection_is_dead() -> None:
    async with venue(probe_after_s=0, probe_answer_s=1) as running:
        dead = await running.logged_on()
        first, first_port = running.gateway, running.port
        await running.start_gateway()
        try:
            assert running.port != first_port
            client = await running.connect()
            await client.log_on()
            assert await client.until_closed() == []
            assert reasons(running) == [("ACME-1", "ALREADY_LOGGED_ON: the session has a connection")]
            assert await dead.until_closed() == ["35=1|49=ORDINAL|56=ACME-1|34=2|52=T|112=TEST|"]
            await until(lambda: not first.sessions["ACME-1"].owned)
            client = await running.connect("ACME-1", 2)
            await client.log_on()
            assert await client.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=3|52=T|98=0|108=30|"]
        finally:
            assert not any(map(asyncio.Future.done, first.failures))
            await first.close()


@on_uvloop
async def test_who_does_not_answer_the_last_logout_finds_the_numbers_where_they_stood() -> None:
    async with venue() as running:
        client = await running.logged_on()
        await running.gateway.stop()
        left = running.gateway.acceptor.sessions["ACME-1"].leaving
        assert left is not None and left.done()  # the process may end now
        await running.stop_gateway()
        assert await client.until_closed() == [
            "35=5|49=ORDINAL|56=ACME-1|34=2|52=T|58=VENUE_STOPS: log on again later|"
        ]
        await running.start_gateway()
        client = await running.connect("ACME-1", 2)
        await client.log_on()
        assert "|34=3|" in (await client.frames(1))[0]


@on_uvloop
async def test_a_session_that_is_given_to_another_participant_begins_again_and_is_told_nothing_of_the_former_one() -> (
    None
):
    async with venue() as running:
        client = await running.logged_on()
        await client.order("A1", "buy 10 ALFA 9.90")
        await client.frames(1)
        await client.log_off()
        await running.released()
        session = running.session()
        session.entry, session.user_partition = replace(session.entry, participant="BOLT"), "user-2"
        client = await running.connect(number=client.number)
        await client.log_on()
        assert await client.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|"]
        client.number = 1
        await client.log_on("98=0|108=30|141=Y|")
        await client.order("B1", "buy 10 ALFA 9.90")
        assert values(await client.frames(1), 11) == ["B1"]
        await client.send(client.frame("2", "7=1|16=0|"))
        assert values(await client.frames(2), 11) == ["B1"]
