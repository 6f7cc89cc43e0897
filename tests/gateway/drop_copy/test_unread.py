"""A drop copy is measured by its oldest unread report, whether or not it is logged on."""

import time

import pytest

from exchange.records.codec import encode
from exchange.records.trading.entities import Calendar, TradingHours
from exchange.records.trading.operator_commands import SessionReset
from exchange.records.trading.phases import UTC
from exchange.records.trading.reference_data import CalendarSet, SessionDisabled
from exchange.runtime.times import DAY_NS, SECOND_NS, Instant
from exchange.streams.api import LogError
from exchange.telemetry.status import UnreadReports
from gateway.clock import instant
from gateway.drop_copy import unread
from gateway.run_gateway import Gateway
from tests.gateway.drop_copy.copies import trade
from tests.gateway.sessions.delivery.segments import remove, report_only_segments, reports_in_closed_segments
from tests.kit.fix_client import FixClient, values
from tests.kit.in_process_venue import Venue, tick, venue
from tests.kit.records import bust_trade
from tests.kit.waiting import until

pytestmark = pytest.mark.long

MINUTE_NS = 60 * SECOND_NS
RESET_LOGON = "98=0|108=30|141=Y|554=demo|"
DAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")
HOURS = TradingHours(opening_auction="08:00", continuous="09:00", close="17:00", weekdays=DAYS)


async def measure_at(running: Venue, gateway: Gateway) -> UnreadReports | None:
    """Measure ACME-DC, once its journal is durable."""
    session, appender = running.session("ACME-DC"), running.sequencer.appenders["session"]
    if session.releasing is not None:
        await session.releasing
    client = running.gateway_clients[0]
    while (await client.state("session")).durable < appender.end:
        pass
    await gateway.unread.measure()
    (row,) = (row for row in gateway.status().sessions if row.name == "ACME-DC")
    return row.unread


async def measure(running: Venue) -> UnreadReports:
    found = await measure_at(running, running.gateway)
    assert found is not None
    return found


async def count_unread(running: Venue) -> int:
    return (await measure(running)).records


async def enter_orders(running: Venue, count: int, session: str = "ACME-1") -> None:
    """Have orders accepted, each of which is one record of the stream sym-1/ACME."""
    member, prefix = await running.logged_on(session), time.monotonic_ns()
    await member.send(b"".join(member.order_frame(f"{prefix}-{n}", "buy 1 ALFA 9.00") for n in range(count)))
    await member.until(f"|11={prefix}-{count - 1}|")
    await member.log_off()
    await running.released(session)


async def pass_time(running: Venue, copy: FixClient, seconds: int) -> str:
    """Let time pass for the session, and return the ID of the TestRequest that is then due."""
    now, owned = instant(), running.session("ACME-DC").owned
    next_out, copy.shows_ack_requests = owned.fix.next_out, True
    owned.on_time(Instant(now.monotonic + seconds * SECOND_NS, now.wall))
    assert owned.fix.next_out == next_out + 1
    (test_req_id,) = values((await copy.until("35=1|"))[-1:], 112)
    return test_req_id


async def answer_test_request(running: Venue, copy: FixClient, after_s: int = 20) -> None:
    await copy.send(copy.frame("0", f"112={await pass_time(running, copy, after_s)}|"))
    await until(lambda: not running.session("ACME-DC").owned.fix.has_unacked_messages)


async def log_on_and_vanish(running: Venue) -> None:
    (await running.logged_on("ACME-DC")).vanish()
    await running.released("ACME-DC")


async def set_venue_time(running: Venue, passed_ns: int) -> None:
    """Move the sequencer's clock, and wait until the gateway has seen a tick with the new time."""
    running.passed_ns = passed_ns
    expected = time.time_ns() + passed_ns
    await tick(running, 1)
    await until(lambda: running.gateway._dispatchers["user-1"].last_ticks.get("sym-1", 0) >= expected)


async def test_one_report_is_unread_until_the_client_answers_a_test_request(running: Venue) -> None:
    copy = await running.logged_on("ACME-DC", heart_bt_int=300)
    assert await measure(running) == UnreadReports(0, 0)
    await enter_orders(running, 1)
    await copy.frames(1)
    await copy.send(copy.frame("0"))
    await copy.heartbeat("alive")
    assert await count_unread(running) == 1
    await answer_test_request(running, copy)
    assert await measure(running) == UnreadReports(0, 0)
    await running.fail_over()
    assert await measure(running) == UnreadReports(0, 0)


async def test_age_of_a_dead_reader_survives_a_failover(running: Venue) -> None:
    await log_on_and_vanish(running)
    await enter_orders(running, 800)
    assert await count_unread(running) == 800
    await running.fail_over()
    await set_venue_time(running, 90 * MINUTE_NS)
    found = await measure(running)
    assert (found.age_ms // 3_600_000, found.records) == (1, 800)


async def test_other_gateway_measures_a_session_only_while_its_journal_rests(running: Venue) -> None:
    other = await running.open_other_gateway("gateway-2")
    assert await measure_at(running, other) == UnreadReports(0, 0)
    copy = await running.logged_on("ACME-DC")
    await enter_orders(running, 3)
    await copy.frames(3)
    assert (await count_unread(running), await measure_at(running, other)) == (3, None)
    await running.kill_gateway()
    await running.start_gateway()
    await measure_at(running, other)  # the killed gateway's last writes may have become durable only now
    assert (await measure_at(running, other)).records == 3


async def test_reader_that_alternates_between_gateways_is_measured_by_both(running: Venue) -> None:
    other = await running.open_other_gateway("gateway-2")
    await log_on_and_vanish(running)
    await enter_orders(running, 3)
    assert (await count_unread(running), (await measure_at(running, other)).records) == (3, 3)
    copy = await running.logging_on("ACME-DC", body=RESET_LOGON)
    await copy.until("35=A|")
    copy.vanish()
    await running.released("ACME-DC")
    copy = await FixClient.connect(other.ports["drop_copy"].acceptor.port, "ACME-DC")
    await copy.log_on(RESET_LOGON)
    await copy.until("35=A|")
    copy.vanish()
    assert (await count_unread(running), (await measure_at(running, other)).records) == (3, 3)


async def test_age_grows_while_the_clock_is_behind_the_report(running: Venue, monkeypatch: pytest.MonkeyPatch) -> None:
    await log_on_and_vanish(running)
    running.passed_ns = DAY_NS
    await enter_orders(running, 1)
    await measure(running)
    monkeypatch.setattr(unread, "instant", lambda: Instant(instant().monotonic + 90 * MINUTE_NS, instant().wall))
    assert running.gateway.unread.status(running.session("ACME-DC")) is None  # the measurement is too old
    assert (await measure(running)).age_ms // 3_600_000 == 1


async def test_reconnects_and_resets_without_an_acknowledgement_change_nothing(running: Venue) -> None:
    await enter_orders(running, 3)
    for _ in range(2):
        copy = await running.logged_on("ACME-DC")
        await copy.frames(3)
        copy.vanish()
        await running.released("ACME-DC")
        await running.restart_gateway()
        assert await count_unread(running) == 3


async def test_session_that_was_never_used_or_is_disabled_has_nothing_unread(running: Venue) -> None:
    await enter_orders(running, 2)
    await (await running.logging_on("ACME-DC", body="98=0|108=30|554=wrong|")).until_closed()
    assert await count_unread(running) == 0
    await log_on_and_vanish(running)
    assert await count_unread(running) == 2
    await running.publish(SessionDisabled("ACME-DC", True, "ana", ""))
    assert await count_unread(running) == 0


async def test_occasional_reader_is_exempt_at_once(running: Venue) -> None:
    await running.logged_on("ACME-DC")
    await enter_orders(running, 2)
    for is_occasional, expected in ((False, 2), (True, 0), (False, 2)):
        await running.configure("ACME-DC", occasional_reader=is_occasional)
        assert await count_unread(running) == expected


async def test_session_remains_in_use_after_a_reset_by_the_venue(running: Venue) -> None:
    copy = await running.logged_on("ACME-DC")
    await running.command("sym-1", "operator", [encode(SessionReset("ACME-DC", "ana", ""))])
    await copy.until("35=5|")
    copy.close()
    await running.released("ACME-DC")
    await enter_orders(running, 1)
    assert await count_unread(running) == 1


@pytest.mark.parametrize(("text", "expected"), [("", 0), ("58=bye|", 0), ("58=MsgSeqNum too low|", 2)])
async def test_reports_before_the_readers_logout_count_as_received(running: Venue, text: str, expected: int) -> None:
    copy = await running.logged_on("ACME-DC")
    await enter_orders(running, 2)
    await copy.send(copy.frame("5", text))
    await copy.until("35=5|")
    copy.close()
    await running.released("ACME-DC")
    assert await count_unread(running) == expected
    await running.restart_gateway()
    await enter_orders(running, 1)
    assert await count_unread(running) == expected + 1
    copy = await running.logged_on("ACME-DC")
    assert values(await copy.frames(2), 97) == ["Y", "Y"]  # a Logout is still no acknowledgement


async def test_answer_to_the_venues_logout_proves_nothing(running: Venue) -> None:
    copy = await running.logged_on("ACME-DC")
    await enter_orders(running, 2)
    await running.command("sym-1", "operator", [encode(SessionReset("ACME-DC", "ana", ""))])
    await copy.until("35=5|")
    await copy.send(copy.frame("5"))
    await running.released("ACME-DC")
    assert await count_unread(running) == 2


async def test_records_out_of_scope_are_searched_in_turns(running: Venue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unread, "_RECORDS_PER_TURN", 4)
    await running.configure("ACME-DC", scope_participants=(), scope_sessions=("ACME-2",))
    await log_on_and_vanish(running)
    await enter_orders(running, 10)
    await enter_orders(running, 1, "ACME-2")
    assert [await count_unread(running) for _ in range(3)] == [0, 0, 1]


async def test_bust_is_a_report(running: Venue) -> None:
    copy = await running.logged_on("ACME-DC", heart_bt_int=300)
    acme = await running.logged_on()
    await trade(running, acme, await running.logged_on("BOLT-1"), 1)
    (trade_id,) = values((await copy.frames(2))[1:], 527)
    await answer_test_request(running, copy)
    bust = bust_trade(int(trade_id.split("-")[2]), trade_number=int(trade_id.partition("T")[2]), who="ana")
    await running.command("sym-1", "operator", [encode(bust)])
    await acme.until("|150=H|")
    assert await count_unread(running) == 1


async def test_retention_does_not_hide_unread_reports() -> None:
    async with venue(segment_bytes=1_000, block_bytes=1_000, record_bytes=1_000, recent_bytes=1) as running:
        await log_on_and_vanish(running)
        reports = await reports_in_closed_segments(running, await running.logged_on())
        remove(report_only_segments(running))
        assert await count_unread(running) == len(reports)


async def test_measurement_that_keeps_failing_is_reported(running: Venue, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail_to_read(*_: object) -> None:
        raise LogError("the block is damaged")

    await log_on_and_vanish(running)
    await enter_orders(running, 1)
    with monkeypatch.context() as patch:
        patch.setattr(unread, "read_state", fail_to_read)
        await measure(running)
        assert running.gateway.status().unmeasured_drop_copies == 0
        patch.setattr(unread, "instant", lambda: Instant(instant().monotonic + MINUTE_NS, instant().wall))
        assert running.gateway.status().unmeasured_drop_copies == 1
    assert await count_unread(running) == 1
    monkeypatch.setattr(unread, "instant", lambda: Instant(instant().monotonic + MINUTE_NS, instant().wall))
    assert running.gateway.status().unmeasured_drop_copies == 0


async def test_age_counts_only_from_the_opening_of_the_market(running: Venue) -> None:
    await log_on_and_vanish(running)
    midnight_ns = DAY_NS - time.time_ns() % DAY_NS
    await set_venue_time(running, midnight_ns + 60 * MINUTE_NS)
    await enter_orders(running, 1)
    await running.publish(CalendarSet(Calendar(schedule=HOURS), UTC))
    await set_venue_time(running, midnight_ns + 7 * 60 * MINUTE_NS)
    assert await measure(running) == UnreadReports(0, 0)
    await set_venue_time(running, midnight_ns + (10 * 60 + 30) * MINUTE_NS)
    assert (await measure(running)).age_ms // 3_600_000 == 2


async def log_out(running: Venue, copy: FixClient) -> None:
    await copy.send(copy.frame("5"))
    await copy.until("35=5|")
    copy.close()
    await running.released("ACME-DC")


async def trade_at_the_close(running: Venue) -> int:
    """Make one report a second after a close at 17:00. Return what `set_venue_time` takes for that day's midnight."""
    midnight_ns = DAY_NS - time.time_ns() % DAY_NS
    await set_venue_time(running, midnight_ns + 17 * 60 * MINUTE_NS + SECOND_NS)
    await enter_orders(running, 1)
    await running.publish(CalendarSet(Calendar(schedule=HOURS), UTC))
    return midnight_ns


async def test_close_does_not_hide_a_reader_that_died_before_it(running: Venue) -> None:
    await log_out(running, await running.logged_on("ACME-DC"))
    await log_on_and_vanish(running)
    midnight_ns = await trade_at_the_close(running)
    for hour, age_h in ((19, 2), (24 + 8, 15)):
        await set_venue_time(running, midnight_ns + (hour * 60 + 30) * MINUTE_NS)
        await running.restart_gateway()
        await set_venue_time(running, running.passed_ns)
        assert (await measure(running)).age_ms // 3_600_000 == age_h


async def test_reader_that_has_logged_out_may_stay_away_until_the_market_opens(running: Venue) -> None:
    await log_out(running, await running.logged_on("ACME-DC"))
    midnight_ns = await trade_at_the_close(running)
    await running.restart_gateway()
    await set_venue_time(running, midnight_ns + 19 * 60 * MINUTE_NS)
    assert await measure(running) == UnreadReports(0, 0)
    await set_venue_time(running, midnight_ns + ((24 + 9) * 60 + 30) * MINUTE_NS)
    assert (await measure(running)).age_ms // 3_600_000 == 1


async def test_loop_of_logons_and_logouts_proves_nothing(running: Venue) -> None:
    await enter_orders(running, 2)
    counts = []
    for _ in range(5):
        copy = await running.logged_on("ACME-DC")
        await copy.frames(2)
        await log_out(running, copy)
        counts.append(await count_unread(running))
    assert counts == [0, 0, 0, 2, 2]


async def test_reader_with_short_connections_acknowledges_at_each_logout(running: Venue) -> None:
    for _ in range(5):
        await enter_orders(running, 1)
        copy = await running.logged_on("ACME-DC", heart_bt_int=300)
        assert values(await copy.frames(1), 97) == []
        await copy.log_off(acknowledges=True)
        await running.released("ACME-DC")
        assert await count_unread(running) == 0


async def test_reader_is_asked_again_if_its_answer_is_lost(running: Venue) -> None:
    copy = await running.logged_on("ACME-DC", heart_bt_int=300)
    await enter_orders(running, 1)
    await copy.frames(1)
    await pass_time(running, copy, 20)
    await answer_test_request(running, copy, after_s=40)
    assert await count_unread(running) == 0
