"""Backpressure: a slow reader uses bounded memory and delays no other client, and a fast sender is paused."""

import asyncio

import pytest

from exchange.runtime.times import SECOND_NS, Instant
from gateway.clock import instant
from gateway.messages.rejects import GatewayRejectReason
from gateway.sessions.handler import ConnectionEnd
from gateway.transport.fix_connection import FixConnection
from gateway.transport.held_input import PauseReason
from tests.kit.fix_client import FixClient, numbers, utc_now, values
from tests.kit.in_process_venue import Venue, venue
from tests.kit.waiting import until

pytestmark = pytest.mark.long

LIMIT = 65_536


def unsent(running: Venue) -> int:
    """Return the size of the connection's write buffer in the gateway."""
    return running.connection().transport.get_write_buffer_size()


async def test_slow_reader_receives_its_whole_backlog() -> None:
    async with venue(outbound_bytes=LIMIT) as running:
        acme = await running.logged_on(receive_buffer=4_096)
        bolt = await running.logged_on("BOLT-1")
        await acme.order("A1", "buy 9000 ALFA 9.90")
        most = 0
        for start in range(0, 8_000, 500):
            await bolt.send(b"".join(bolt.order_frame(f"B{n}", "sell 1 ALFA 9.90") for n in range(start, start + 500)))
            # Other clients are not affected.
            assert len(await bolt.frames(1_000)) == 1_000
            most = max(most, unsent(running))
        assert not running.is_live()
        assert LIMIT // 2 < most < 4 * LIMIT
        reports = []
        while len(reports) < 8_001:
            reports += await acme.frames(min(500, 8_001 - len(reports)))
            assert unsent(running) < 4 * LIMIT
        assert values(reports, 14) == [str(n) for n in range(8_001)]
        assert numbers(reports) == list(range(2, 8_003))
        await until(running.is_live)


async def test_reading_pauses_while_the_client_does_not_read_replies() -> None:
    async with venue(outbound_bytes=LIMIT) as running:
        acme = await running.logged_on(receive_buffer=4_096)
        asking = asyncio.create_task(acme.send(b"".join(acme.frame("1", f"112=TEST{n}|") for n in range(20_000))))
        await until(lambda: running.connection().is_paused_for(PauseReason.OUTBOUND_BYTES))
        most = unsent(running)
        assert most < 16 * LIMIT
        answers = await acme.frames(20_000)
        await asking
        assert values(answers, 112) == [f"TEST{n}" for n in range(20_000)]


def list_pause_reasons(running: Venue) -> list[str]:
    return [reason.name for reason in PauseReason if running.connection().is_paused_for(reason)]


async def end_with_megabytes_unsent(running: Venue) -> FixConnection:
    """Log out a client that does not read, and return the gateway's end of its connection."""
    acme = await running.logged_on(receive_buffer=4_096)
    bolt = await running.logged_on("BOLT-1")
    await acme.order("A1", "buy 9000 ALFA 9.90")
    await bolt.send(b"".join(bolt.order_frame(f"B{n}", "sell 1 ALFA 9.90") for n in range(2_000)))
    await bolt.frames(4_000)
    stuck = running.connection()
    assert unsent(running) > 0
    running.session().log_out(GatewayRejectReason.SESSION_REMOVED.format(), ConnectionEnd.LOST)
    stuck.resume_processing(PauseReason.OUTBOUND_BYTES)
    await acme.send(acme.frame("5"))
    await running.released()
    return stuck


async def test_gateway_survives_a_burst_of_rejects(running: Venue) -> None:
    client = await running.connect()
    burst = client.frame("A", "98=0|108=30|141=Y|554=demo|")
    await client.send(burst + b"".join(client.frame("V", "262=M1|") for _ in range(6_000)))
    rejections = (await client.frames(6_001))[1:]
    assert numbers(rejections) == list(range(2, 6_002))
    await client.send(client.frame("2", "7=2|16=0|"))
    assert await client.frames(6_000) == [text.replace("|52=T|", "|52=T|43=Y|122=T|", 1) for text in rejections]


async def test_gateway_survives_thousands_of_open_mass_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gateway.transport.intake.MIN_WINDOW", 10**6)
    async with venue(in_flight_orders=5_000) as running:
        client = await running.logged_on()
        await running.stop_client("matcher")
        names = [f"MASS-CANCEL-{number}" for number in range(5_000)]
        asking = asyncio.create_task(
            client.send(b"".join(client.frame("q", f"11={name}|530=7|60={utc_now()}|") for name in names))
        )
        await until(lambda: running.connection().is_paused_for(PauseReason.IN_FLIGHT_ORDERS))
        running.start_matcher()
        answers = await client.frames(5_000)
        await asking
        assert (values(answers, 11), set(values(answers, 531))) == (names, {"7"})


async def test_lingering_connection_does_not_block_the_next_logon(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("gateway.transport.fix_connection.LINGER_S", 1_000)
    async with venue(outbound_bytes=LIMIT) as running:
        stuck = await end_with_megabytes_unsent(running)
        again = await running.logging_on(number=running.session().numbers[0])
        await again.until("35=A|")
        assert stuck in running.fix_port().acceptor.connections


async def test_lingering_connection_is_aborted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gateway.transport.fix_connection.LINGER_S", 0.01)
    async with venue(outbound_bytes=LIMIT) as running:
        stuck = await end_with_megabytes_unsent(running)
        await until(lambda: stuck not in running.fix_port().acceptor.connections)


async def test_reading_pauses_at_in_flight_orders_and_resumes() -> None:
    async with venue(in_flight_orders=100) as running:
        acme = await running.logged_on()
        await running.stop_client("matcher")
        orders = b"".join(acme.order_frame(f"A{n}", "buy 1 ALFA 9.90") for n in range(12_000))
        sending = asyncio.create_task(acme.send(orders))
        await until(lambda: running.connection().is_paused_for(PauseReason.IN_FLIGHT_ORDERS))
        held_at = running.session().in_flight
        assert 100 <= held_at < 6_000
        running.start_matcher()
        reports = await acme.frames(12_000)
        await sending
        assert values(reports, 11) == [f"A{n}" for n in range(12_000)]
        assert running.session().in_flight == 0
        assert not running.connection().held_input.is_paused


async def test_in_flight_count_survives_a_logon_and_a_reset() -> None:
    async with venue(in_flight_orders=50) as running:
        acme = await running.logged_on()
        await running.stop_client("matcher")
        await acme.send(b"".join(acme.order_frame(f"A{n}", "buy 1 ALFA 9.90") for n in range(80)))
        await until(lambda: running.session().in_flight == 80)
        running.connection().abort()
        acme = await running.logged_on()
        await acme.send(b"".join(acme.order_frame(f"B{n}", "buy 1 ALFA 9.90") for n in range(200)))
        await until(lambda: list_pause_reasons(running) == ["IN_FLIGHT_ORDERS"])
        assert running.session().in_flight == 80
        running.start_matcher()
        reports = await acme.frames(280)
        assert values(reports, 11) == [f"A{n}" for n in range(80)] + [f"B{n}" for n in range(200)]
        assert running.session().in_flight == 0


async def test_replay_respects_unsettled_seq_nums_on_a_slow_disk() -> None:
    async with venue(unsettled_seq_nums=100) as running:
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        await acme.order("A1", "buy 9000 ALFA 9.90")
        await acme.frames(1)
        await acme.log_off()
        await bolt.send(b"".join(bolt.order_frame(f"B{number}", "sell 1 ALFA 9.90") for number in range(1_000)))
        await bolt.frames(2_000)
        await running.released()
        journal = running.sequencer.appenders["session"].stream("ACME-1")
        logged_on = journal.end + 2  # the state record and the record of the Logon reply
        running.disk.hold(lambda: journal.end > logged_on)
        acme = await running.reconnect(acme, expected=5)
        await until(lambda: running.fix().next_out > 50)
        fills = await acme.frames(50)
        for _ in range(100):
            await asyncio.sleep(0)
        assert running.fix().next_out <= 5 + 100
        running.disk.release()
        assert values(fills + await acme.frames(950), 14) == [str(filled) for filled in range(1, 1_001)]


async def test_replies_respect_unsettled_seq_nums() -> None:
    async with venue(unsettled_seq_nums=100) as running:
        client = await running.logged_on()
        running.hold_disk("session")
        while not running.connection().is_paused_for(PauseReason.UNSETTLED_SEQ_NUMS):
            await client.heartbeat("A")
        asking = asyncio.create_task(client.send(b"".join(client.frame("1", f"112=B{n}|") for n in range(1_000))))
        for _ in range(100):
            await asyncio.sleep(0)
        assert running.fix().next_out < 2 + 100
        running.disk.release()
        await asking
        answers = await client.frames(1_000)
        assert values(answers, 112) == [f"B{number}" for number in range(1_000)]
        await until(lambda: not running.connection().held_input.is_paused and running.is_live())


async def cancel_all_on_a_held_disk(running: Venue, client: FixClient, open_orders: int) -> None:
    """Send a mass cancel, and block the disk once its tape is durable, but before the gateway has a report."""
    await running.stop_client("partitioner")
    orders = running.sequencer.appenders["sym-1"]
    end = orders.end + open_orders + 2  # with the request and the response
    await client.send(client.frame("q", f"11=M1|530=1|55=ALFA|60={utc_now()}|"))
    await until(lambda: orders.durable >= end)
    running.disk.hold()
    running.start_partitioner()


@pytest.mark.parametrize(("is_live", "run_records"), [(False, 4_096), (True, 4_096), (True, 500)])
async def test_mass_cancel_reports_respect_unsettled_seq_nums(
    is_live: bool, run_records: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("exchange.streams.local.stream_writer._RUN_RECORDS", run_records)
    if is_live:  # as for a block of reports with different causes
        monkeypatch.setattr("gateway.sessions.delivery.dispatcher._BULK_RECORDS", 10_000)
    async with venue(unsettled_seq_nums=8_200) as running:
        client = await running.logged_on()
        for start in range(0, 9_000, 3_000):
            names = range(start, start + 3_000)
            await client.send(b"".join(client.order_frame(f"A{name}", "buy 1 ALFA 9.90") for name in names))
            await client.frames(3_000)
        owned = running.session().owned
        assert owned is not None
        await until(lambda: owned.store.count_not_durable() == 0 and running.is_live())
        await cancel_all_on_a_held_disk(running, client, 9_000)
        canceled = await client.frames(4_000)
        await until(lambda: running.sequencer.appenders["user-1"].end > 18_000 and not owned.live)
        assert owned.store.count_not_durable() <= 8_200
        running.disk.release()
        canceled += await client.until("35=r|")
        assert (len(set(values(canceled, 11))), values(canceled[-1:], 533)) == (9_001, ["9000"])


@pytest.mark.parametrize("run_records", [4_096, 10])
async def test_live_reports_respect_a_small_unsettled_seq_nums(
    run_records: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("exchange.streams.local.stream_writer._RUN_RECORDS", run_records)
    async with venue(unsettled_seq_nums=40) as running:
        client = await running.logged_on()
        ids = [f"A{number}" for number in range(90)]  # too few for their mass cancel to count as bulk reports
        await client.send(b"".join(client.order_frame(cl_ord_id, "buy 1 ALFA 9.90") for cl_ord_id in ids))
        await client.frames(90)
        owned = running.session().owned
        assert owned is not None
        await until(lambda: owned.store.count_not_durable() == 0 and running.is_live())
        await cancel_all_on_a_held_disk(running, client, 90)
        canceled = await client.frames(20)
        not_durable = owned.store.count_not_durable()
        running.disk.release()
        assert not_durable <= 40
        assert values(canceled + await client.frames(71), 11) == [*ids, "M1"]


async def test_slow_reader_times_out_even_with_orders_in_flight() -> None:
    async with venue(outbound_bytes=LIMIT, in_flight_orders=100) as running:
        acme = await running.logged_on(heart_bt_int=1, receive_buffer=4_096)
        bolt = await running.logged_on("BOLT-1")
        await acme.order("A", "buy 9000 ALFA 9.90")
        await acme.frames(1)
        await running.stop_client("matcher")
        running.start_matcher(("sym-1",))
        await acme.send(b"".join(acme.order_frame(f"A{n}", "buy 1 GAMA 9.90") for n in range(100)))
        await until(lambda: list_pause_reasons(running) == ["IN_FLIGHT_ORDERS"])
        await bolt.send(b"".join(bolt.order_frame(f"B{n}", "sell 1 ALFA 9.90") for n in range(2_000)))
        await until(lambda: list_pause_reasons(running) == ["OUTBOUND_BYTES", "IN_FLIGHT_ORDERS"])
        await running.released()


async def fall_behind(running: Venue) -> FixClient:
    """Return a client that has 2,000 fills of its order A1 to read, most of which are still in the log."""
    acme = await running.logged_on(receive_buffer=4_096)
    bolt = await running.logged_on("BOLT-1")
    await acme.order("A1", "buy 9000 ALFA 9.90")
    await acme.frames(1)
    for first in range(0, 2_000, 100):
        await bolt.send(b"".join(bolt.order_frame(f"B{n}", "sell 1 ALFA 9.90") for n in range(first, first + 100)))
        await bolt.frames(200)
    assert not running.is_live()
    assert unsent(running) < 2 * LIMIT
    return acme


def pass_time(running: Venue, seconds: int, received: bytes = b"") -> None:
    """Run the session's timers as if it were this much later, directly after it has `received` something."""
    now, owned = instant(), running.session().owned
    later = Instant(now.monotonic + seconds * SECOND_NS, now.wall)
    owned.on_data(received, later)
    owned.on_time(later)


@pytest.mark.parametrize("is_resend", [False, True])
async def test_mass_cancel_acts_during_a_backlog_and_has_one_response(running: Venue, is_resend: bool) -> None:
    acme, copy = await fall_behind(running), await running.logged_on("ACME-DC")
    if is_resend:
        await acme.frames(2_000)
        await acme.send(acme.frame("2", "7=2|16=0|"))
        await until(lambda: running.fix().resending and not running.connection().writable.is_set())
    await acme.send(acme.frame("q", f"11=M1|530=7|60={utc_now()}|"))
    await copy.until("|150=4|")
    pass_time(running, 10)
    *_, canceled, response = await acme.until("35=r|")
    assert (values([canceled], 150), values([response], 533), values([response], 58)) == (["4"], ["1"], [])


async def test_client_that_sends_heartbeats_but_reads_nothing_is_disconnected(
    running: Venue, capsys: pytest.CaptureFixture[str]
) -> None:
    acme = await fall_behind(running)
    for seconds in (0, 100):
        await acme.frames(80)
        pass_time(running, seconds, acme.frame("0"))
    fix = running.fix()
    assert fix.established
    while fix.established and seconds < 1_000:  # the kernel may still be taking the last bytes
        seconds += 100
        pass_time(running, seconds, acme.frame("0"))
    assert fix.rejections == {"OUTPUT_UNREAD": 1}
    await running.released()
    assert "OUTPUT_UNREAD: the client has read none of its waiting messages for 90 s" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("end", "cancels", "is_awaited"),
    [(ConnectionEnd.RESET, False, True), (ConnectionEnd.RESET, True, False), (ConnectionEnd.LOST, False, False)],
)
async def test_only_an_orderly_logout_waits_for_a_client_that_is_reading(
    running: Venue, end: ConnectionEnd, cancels: bool, is_awaited: bool
) -> None:
    await running.configure("ACME-1", cancel_on_logout=cancels)
    acme = await fall_behind(running)
    await acme.frames(80)
    running.session().log_out(GatewayRejectReason.VENUE_STOPS.format(), end)
    fix = running.fix()
    pass_time(running, 20)
    assert fix.close_expected is not is_awaited
    for seconds in (40, 60):
        pass_time(running, seconds)
    assert fix.close_expected
