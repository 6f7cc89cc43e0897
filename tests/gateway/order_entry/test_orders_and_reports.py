"""Each report goes once to the session that entered the order, and each response once to the requester."""

import asyncio
import socket

import pytest

from exchange.records.trading.order_entry import NewOrder, decode_order_stream
from tests.kit.fix_client import FixClient, numbers, utc_now, values
from tests.kit.in_process_venue import Venue, venue
from tests.kit.waiting import until


def report(comp_id: str, number: int, body: str) -> str:
    return f"35=8|49=ORDINAL|56={comp_id}|34={number}|52=T|{body}"


A1 = "11=A1|55=ALFA|54=1|40=2|59=1|38=10|44=9.90|"


async def test_orders_and_cancels_are_answered_on_the_session_that_sent_them(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.order("A1", "buy 10 ALFA 9.90")
    assert await acme.frames(1) == [
        report("ACME-1", 2, f"37=sym-1-20|17=sym-1-20-0|150=0|39=0|{A1}151=10|14=0|6=0|60=T|")
    ]
    await bolt.order("B1", "sell 4 ALFA 9.85")
    b1 = "11=B1|55=ALFA|54=2|40=2|59=1|38=4|44=9.85|"
    assert await bolt.frames(2) == [
        report("BOLT-1", 2, f"37=sym-1-23|17=sym-1-23-0|150=0|39=0|{b1}151=4|14=0|6=0|60=T|"),
        report(
            "BOLT-1",
            3,
            f"37=sym-1-23|17=sym-1-23-2|527=sym-1-23-T1|150=F|39=2|{b1}32=4|31=9.90|851=2|151=0|14=4|6=9.9|60=T|",
        ),
    ]
    assert await acme.frames(1) == [
        report(
            "ACME-1",
            3,
            f"37=sym-1-20|17=sym-1-23-1|527=sym-1-23-T1|150=F|39=1|{A1}32=4|31=9.90|851=1|151=6|14=4|6=9.9|60=T|",
        )
    ]
    await acme.cancel("C1", "A1")
    assert await acme.frames(1) == [
        report(
            "ACME-1",
            4,
            "37=sym-1-20|17=sym-1-26-0|150=4|39=4|11=C1|41=A1|55=ALFA|54=1|40=2|59=1|38=10|44=9.90|"
            "151=0|14=4|6=9.9|60=T|",
        )
    ]
    await acme.cancel("C2", "A1")
    assert await acme.frames(1) == [
        "35=9|49=ORDINAL|56=ACME-1|34=5|52=T|37=sym-1-20|11=C2|41=A1|39=4|434=1|102=0|60=T|"
        "58=ORDER_ENDED: the order is no longer open|"
    ]
    await acme.order("A2", "buy 1 NOPE 9.90")
    assert await acme.frames(1) == [
        report(
            "ACME-1",
            6,
            "37=sym-1-30|17=sym-1-30-0|150=8|39=8|103=1|11=A2|55=NOPE|54=1|38=1|44=9.90|151=0|14=0|6=0|60=T|"
            "58=UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue (NOPE)|",
        )
    ]
    await acme.send(acme.frame("D", "11=A3|55=ALFA|54=Z|60=20260105-09:00:00|38=1|40=1|"))
    assert await acme.frames(1) == [
        "35=3|49=ORDINAL|56=ACME-1|34=7|52=T|45=6|371=54|372=D|373=5|"
        "58=VALUE_INCORRECT: value is incorrect for this tag "
        "(tag 54 is Z; expected one of 1 2 3 4 5 6 7 8 9 A B C D E F G H)|"
    ]
    assert [running.session(name).in_flight for name in ("ACME-1", "BOLT-1")] == [0, 0]


async def test_cancel_by_another_session_is_reported_to_both(running: Venue) -> None:
    first, second = await running.logged_on(), await running.logged_on("ACME-2")
    await first.order("A1", "buy 10 ALFA 9.90")
    await first.frames(1)
    await second.cancel("C1", "A1")
    terms = "55=ALFA|54=1|40=2|59=1|38=10|44=9.90|151=0|14=0|6=0|60=T|"
    ids = "37=sym-1-20|17=sym-1-23-0|150=4|39=4|"
    assert await second.frames(1) == [report("ACME-2", 2, f"{ids}11=C1|41=A1|{terms}")]
    assert await first.frames(1) == [
        report("ACME-1", 3, f"{ids}11=A1|{terms}378=99|58=REQUESTED: canceled by session ACME-2|")
    ]
    assert [running.session(name).in_flight for name in ("ACME-1", "ACME-2")] == [0, 0]


async def test_requests_stay_in_flight_until_answered_and_rejects_are_counted(running: Venue) -> None:
    first, second = await running.logged_on(), await running.logged_on("ACME-2")
    await first.order("A1", "buy 10 ALFA 9.90")
    await first.frames(1)
    terms = f"55=ALFA|54=1|60={utc_now()}|"
    requests = [
        second.frame("G", f"11=A2|41=A1|{terms}38=9|40=2|44=9.90|"),
        second.frame("G", f"11=A3|41=A2|{terms}38=9|40=2|44=-1|"),
        second.frame("H", "11=A2|55=ALFA|54=1|"),
        second.frame("H", "11=A9|55=ALFA|54=1|"),
        second.frame("H", "11=A9|55=NOPE|54=1|"),
        second.frame("F", f"11=A3|41=A2|{terms}"),  # the rejected replacement has used A3
        second.frame("F", f"11=A4|41=A2|{terms}"),
        second.frame("F", f"11=A5|{terms}"),
    ]
    disk = running.sequencer.appenders["sym-1"]
    before = disk.stream("orders/ACME/ACME-2").end
    running.hold_disk("sym-1")
    await second.send(b"".join(requests))
    await until(lambda: disk.stream("orders/ACME/ACME-2").end == before + 7)
    assert running.session("ACME-2").in_flight == 7
    running.disk.release()
    frames = await second.frames(8)
    assert (values(frames, 150), values(frames, 434)) == (["5", "I", "I", "I", "4"], ["2", "1"])
    assert [running.session(name).in_flight for name in ("ACME-1", "ACME-2")] == [0, 0]
    assert values(await first.frames(2), 58) == [
        "REQUESTED: replaced by session ACME-2",
        "REQUESTED: canceled by session ACME-2",
    ]
    rejections = running.gateway.status().rejections
    assert rejections == dict.fromkeys(
        ["PRICE_MALFORMED", "UNKNOWN_ORDER", "UNKNOWN_SYMBOL", "DUPLICATE_CL_ORD_ID", "REQUIRED_TAG_MISSING"], 1
    )


async def test_order_read_together_with_a_reset_keeps_the_old_sequence_index(running: Venue) -> None:
    client = await running.logged_on()
    order = client.order_frame("A1", "buy 10 ALFA 9.90")
    client.number = 1
    await client.send(order + client.frame("A", "98=0|108=30|141=Y|554=demo|"))
    assert [text[:5] for text in await client.frames(2)] == ["35=A|", "35=8|"]
    assert (running.fix().sequence_index, running.session().in_flight) == (3, 0)
    (record,) = [found for found in running.durable("sym-1") if found.stream == "orders/ACME/ACME-1"]
    request = decode_order_stream(record.payload)
    assert (type(request), request.sequence_index, request.msg_seq_num, request.cl_ord_id) == (NewOrder, 2, 2, "A1")


async def sell(bolt: FixClient, first: int, last: int) -> None:
    """Send one-lot sell orders `first` to `last` in batches, and read the fills of each."""
    for start in range(first, last + 1, 250):
        frames = [bolt.order_frame(f"B{n}", "sell 1 ALFA 9.90") for n in range(start, min(start + 250, last + 1))]
        await bolt.send(b"".join(frames))
        await bolt.until(f"|150=F|39=2|11=B{min(start + 249, last)}|")


def fills_in_order(frames: list[str]) -> list[int]:
    """Return CumQty(14) of one-lot fills. It is 1, 2, 3... unless one is lost, duplicated or reordered."""
    assert len(set(values(frames, 17))) == len(frames)
    return [int(value) for value in values(frames, 14)]


async def test_backlog_is_sent_at_the_next_logon_before_live_reports(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.order("A1", "buy 9000 ALFA 9.90")
    await acme.frames(1)
    assert await acme.log_off() == []
    await sell(bolt, 1, 1_500)
    await until(lambda: running.session("BOLT-1").in_flight == 0)
    acme = await running.reconnect(acme, expected=5)
    await bolt.order("B1501", "sell 1 ALFA 9.90")
    await bolt.order("B1502", "sell 1 ALFA 9.90")
    frames = await acme.frames(1_502)
    assert fills_in_order(frames) == list(range(1, 1_503))
    assert numbers(frames) == list(range(6, 1_508))
    await until(running.is_live)


@pytest.mark.long
async def test_session_catches_up_under_load(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.order("A1", "buy 9000 ALFA 9.90")
    await acme.frames(1)
    assert await acme.log_off() == []
    selling = asyncio.create_task(sell(bolt, 1, 5_000))
    await until(lambda: running.next_out("BOLT-1") > 2_000)
    acme = await running.reconnect(acme, expected=5)
    frames = await acme.frames(5_000)
    await selling
    assert fills_in_order(frames) == list(range(1, 5_001))
    assert numbers(frames) == list(range(6, 5_006))


async def test_interrupted_catch_up_resumes_and_lost_reports_are_resent() -> None:
    async with venue(outbound_bytes=65_536) as running:
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        await acme.order("A1", "buy 9000 ALFA 9.90")
        await acme.frames(1)
        assert await acme.log_off() == []
        await sell(bolt, 1, 4_000)
        selling = asyncio.create_task(sell(bolt, 4_001, 6_000))
        held: dict[int, int] = {}
        # With small buffers, three connections cannot take the whole backlog, however fast the gateway is.
        (listener,) = running.fix_port().acceptor._server.sockets
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32_768)
        for _ in range(3):
            await running.released()
            acme = await running.connect(number=acme.number, receive_buffer=4096)
            await acme.log_on()
            keep(held, await acme.until("|150=F|"))
            assert not running.is_live()
            acme.vanish()
        await selling
        reports = running.gateway._dispatchers["user-1"]._streams["sym-1/ACME"]
        await until(lambda: reports.end == 6_001)  # an acceptance and 6,000 fills
        await running.released()
        acme = await running.logging_on(number=acme.number)
        keep(held, await acme.until("|14=6000|"))
        await until(running.is_live)
        missing = next(number for number in range(6, 10_000) if number not in held)
        await acme.send(acme.frame("2", f"7={missing}|16=0|"))
        keep(held, await acme.until("|14=6000|"))
        fills = [held[number] for number in sorted(held)]
        assert fills == list(range(1, 6_001))


def keep(held: dict[int, int], frames: list[str]) -> None:
    """Record CumQty(14) by MsgSeqNum(34), and assert that no sequence number is used for two fills."""
    for text in frames:
        if "|150=F|" in text:
            (number,), (cumulative,) = numbers([text]), values([text], 14)
            assert held.setdefault(number, int(cumulative)) == int(cumulative)


async def test_backlog_survives_a_sequence_reset(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.order("A1", "buy 9000 ALFA 9.90")
    await acme.frames(1)
    assert await acme.log_off() == []
    await sell(bolt, 1, 3)
    await running.released()
    acme = await running.logged_on()
    frames = await acme.frames(4)
    assert (numbers(frames), fills_in_order(frames)) == ([2, 3, 4, 5], [0, 1, 2, 3])
    # The first report was sent before but never acknowledged.
    assert ["|97=Y|" in frame for frame in frames] == [True, False, False, False]


async def test_unread_reports_are_sent_again_after_a_client_reset(running: Venue) -> None:
    """A dropped connection loses the client's socket buffer, and after a reset the client cannot request a resend."""
    acme, bolt = await running.logged_on(heart_bt_int=1), await running.logged_on("BOLT-1")
    acme.shows_ack_requests = True
    await acme.order("A1", "buy 9000 ALFA 9.90")
    asked = (await acme.until("35=1|"))[-1]
    await acme.send(acme.frame("0", asked[asked.index("112=") :]))  # acknowledges the first report
    await acme.heartbeat("acked")
    await sell(bolt, 1, 3)
    await until(lambda: running.session().in_flight == 0 and running.next_out() > 6)
    acme.vanish()
    await running.released()
    for logon in range(2):  # the first connection acknowledges nothing
        acme = await running.logged_on()
        frames = await acme.frames(3)
        assert (numbers(frames), fills_in_order(frames)) == ([2, 3, 4], [1, 2, 3]), logon
        assert ["|97=Y|" in frame for frame in frames] == [True, True, True]
        acme.vanish()
        await running.released()
    assert running.session().in_flight == 0


@pytest.mark.long
async def test_records_replayed_ahead_of_the_subscription_are_sent_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("gateway.sessions.replayer._RECORDS_PER_BATCH", 100_000)
    monkeypatch.setattr("gateway.transport.intake.MIN_WINDOW", 100_000)
    async with venue(reader_buffer_bytes=20_000) as running:
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        await acme.order("A1", "buy 9000 ALFA 9.90")
        await acme.frames(1)
        await acme.log_off()
        await sell(bolt, 1, 10)
        # Pause the gateway's subscription, so that it lags while direct stream reads do not.
        (client,) = running.gateway_clients
        client._transport.pause_reading()
        await bolt.send(b"".join(bolt.order_frame(f"C{n}", "sell 1 ALFA 9.90") for n in range(5_000)))
        user_1 = running.sequencer.appenders["user-1"]
        await until(lambda: user_1.stream("sym-1/ACME").end == 5_011)
        await running.released()
        acme = await running.logging_on(number=acme.number)
        client._transport.resume_reading()
        await acme.frames(1)
        assert fills_in_order(await acme.frames(5_010)) == list(range(1, 5_011))
        assert len(await acme.heartbeat("NOTHING ELSE")) == 1
