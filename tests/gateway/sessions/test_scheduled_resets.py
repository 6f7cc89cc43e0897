"""Each scheduled reset is applied to a session once, whether or not a gateway owns it at the time."""

import pytest
from msgspec import structs

from exchange.records.partitions import SESSION
from exchange.runtime.times import Instant
from gateway import run_gateway
from gateway.clock import instant
from tests.gateway.sessions.conftest import Days
from tests.kit.fix_client import FixClient, numbers, utc_now, values
from tests.kit.in_process_venue import Venue, session_with, set_schedule, tick, venue
from tests.kit.waiting import until

RESET = "35=5|49=ORDINAL|56={}|34={}|52=T|58=SESSION_RESET: log on again with MsgSeqNum(34)=1|"
LOGON = "35=A|49=ORDINAL|56={}|34={}|52=T|98=0|108=30|"


async def reconnect(
    running: Venue, client: FixClient, number: int, expected: int, has_reset_flag: bool = False
) -> FixClient:
    """Log on again with MsgSeqNum `number`, and check that the reply has MsgSeqNum `expected`."""
    client.close()
    await running.released(client.comp_id)
    client = await running.logging_on(client.comp_id, number)
    assert await client.frames(1) == [LOGON.format(client.comp_id, expected) + ("141=Y|" if has_reset_flag else "")]
    return client


async def test_reset_logs_out_clients_and_requeues_unacked_reports(days: Days, running: Venue) -> None:
    await set_schedule(running)
    acme, copy = await running.logged_on(), await running.logged_on("ACME-DC")
    await acme.order("A1", "buy 10 ALFA 9.90")
    assert values([*await acme.frames(1), *await copy.frames(1)], 11) == ["A1", "A1"]
    running.gateway.reset_sessions()
    days.passed = 1
    for _ in range(2):  # the second call must not send another Logout
        running.gateway.reset_sessions()
    again = []
    for client in (acme, copy):
        assert await client.frames(1) == [RESET.format(client.comp_id, 4)]
        await client.send(client.frame("5"))
        assert await client.until_closed() == []
        again.append(await reconnect(running, client, 1, 1))
        report = await again[-1].frames(1)
        assert (numbers(report), values(report, 97), values(report, 11)) == ([2], ["Y"], ["A1"])
    running.gateway.reset_sessions()
    for client in again:
        await reconnect(running, client, 2, 3)


async def test_reset_does_not_trigger_cancel_on_disconnect(days: Days, running: Venue) -> None:
    await set_schedule(running)
    session_with(running, cancel_on_disconnect=True, cancel_good_till_cancel=True)
    client = await running.logged_on()
    await client.order("A1", "buy 10 ALFA 9.90")
    await client.frames(1)
    days.passed = 1
    running.gateway.reset_sessions()
    assert await client.frames(1) == [RESET.format("ACME-1", 4)]
    await client.send(client.frame("5"))
    await client.until_closed()
    await tick(running, 20)
    client = await reconnect(running, client, 1, 1)
    await client.send(client.frame("H", "11=A1|55=ALFA|54=1|"))
    assert values(await client.frames(2), 39) == ["0", "0"]


async def test_disconnected_session_is_reset_once_at_any_gateway(days: Days, running: Venue) -> None:
    await set_schedule(running)
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    assert await acme.log_off() == []
    await running.kill_gateway()
    days.passed = 3
    for number in (1, 3):
        await running.start_gateway()
        acme = await reconnect(running, acme, number, number)
        await acme.log_off()
        await running.stop_gateway()
    await running.start_gateway()
    await reconnect(running, bolt, bolt.number, 1, has_reset_flag=True)


async def test_announced_reset_applies_once_despite_a_slow_clock_after_failover(days: Days, running: Venue) -> None:
    await set_schedule(running)
    acme = await running.logged_on()
    days.passed = 1
    running.gateway.reset_sessions()
    assert await acme.frames(1) == [RESET.format("ACME-1", 2)]
    await running.kill_gateway()
    days.passed = 0
    await running.start_gateway()
    acme = await reconnect(running, acme, 1, 1)
    days.passed = 1
    running.gateway.reset_sessions()
    await reconnect(running, acme, 2, 2)


async def test_member_is_told_of_a_reset_only_when_a_crash_cannot_undo_it(days: Days, running: Venue) -> None:
    await set_schedule(running)
    acme = await running.logged_on()
    days.passed = 1
    journals = running.sequencer.appenders[SESSION]
    end = journals.end
    running.hold_disk(SESSION)
    running.gateway.reset_sessions()
    await until(lambda: journals.end == end + 2)  # the announcement and the Logout
    await running.gateway_clients[0].state(SESSION, ())  # a round trip, so the gateway knows that they are appended
    with pytest.raises(BlockingIOError):
        acme.socket.recv(1)
    running.disk.release()
    assert await acme.frames(1) == [RESET.format("ACME-1", 2)]


async def test_reset_that_predates_the_session_or_schedule_is_ignored(days: Days, running: Venue) -> None:
    acme = await running.logged_on()
    await set_schedule(running)
    running.gateway.reset_sessions()
    days.passed = 1
    bolt = await running.connect("BOLT-1", 7)  # a new session gets a ResendRequest, not a reset
    await bolt.log_on()
    assert await bolt.frames(2) == [LOGON.format("BOLT-1", 1), "35=2|49=ORDINAL|56=BOLT-1|34=2|52=T|7=1|16=0|"]
    running.gateway.reset_sessions()
    number, bolt.number = bolt.number, 1
    await bolt.send(bolt.frame("4", f"43=Y|122={utc_now()}|123=Y|36={number}|"))
    bolt.number = number
    assert await bolt.heartbeat("A") == ["35=0|49=ORDINAL|56=BOLT-1|34=3|52=T|112=A|"]
    assert await acme.frames(1) == [RESET.format("ACME-1", 2)]


async def test_unknown_time_zone_does_not_stop_the_gateway(days: Days, running: Venue) -> None:
    acme = await running.logged_on()
    await set_schedule(running, "daily 17:00 Europe/Atlantis")
    days.passed = 1
    running.gateway.reset_sessions()
    assert len(await acme.heartbeat("NO RESET")) == 1
    days.passed = 0
    await set_schedule(running)
    days.passed = 1
    running.gateway.reset_sessions()
    assert await acme.frames(1) == [RESET.format("ACME-1", 3)]


async def test_reset_notice_is_sent_once_if_configured(monkeypatch: pytest.MonkeyPatch) -> None:
    at_noon = 1_767_614_400
    monkeypatch.setattr(run_gateway, "instant", lambda: Instant(instant().monotonic, at_noon * 1_000_000_000))
    async with venue() as running:
        session = running.session()
        session.entry = structs.replace(session.entry, reset_notice_s=300)
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        await set_schedule(running, "daily 12:05 UTC")
        running.gateway.announce_resets()
        reply_text = "148=SESSION_RESET|33=1|58=sequence numbers reset at 20260105-12:05:00 UTC, in 300 s|"
        assert await acme.frames(1) == [f"35=B|49=ORDINAL|56=ACME-1|34=2|52=T|{reply_text}"]
        running.gateway.announce_resets()
        assert await acme.heartbeat("A") == ["35=0|49=ORDINAL|56=ACME-1|34=3|52=T|112=A|"]
        assert await bolt.heartbeat("A") == ["35=0|49=ORDINAL|56=BOLT-1|34=2|52=T|112=A|"]


async def test_clock_that_the_venue_does_not_follow_causes_no_reset(days: Days, running: Venue) -> None:
    await set_schedule(running)
    acme = await running.logged_on()
    await tick(running, 1)
    await acme.order("A1", "buy 10 ALFA 9.90")  # its report follows the tick's heartbeat
    await acme.frames(1)
    days.passed = 365
    running.gateway.reset_sessions()
    assert values(await acme.heartbeat("still here"), 58) == []
    days.passed = 1
    running.gateway.reset_sessions()
    assert await acme.frames(1) == [RESET.format("ACME-1", 5)]
