"""Mass requests and cancel on disconnect, end to end."""

import re
from dataclasses import replace

import msgspec
import pytest
from msgspec import structs
from structlog.testing import capture_logs

from exchange.records.codec import encode
from exchange.records.trading.clock import TICK_PAYLOAD
from gateway.limits import GatewayLimits
from gateway.transport.fix_connection import FixConnection
from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.in_process_venue import SYMBOL_PARTITIONS, Venue, session_with, tick, venue
from tests.kit.records import mass_cancel
from tests.kit.waiting import until

GATEWAY_TIMEOUT = "client disconnected because a partition has not heard from this gateway"


async def rest(client: FixClient, *orders: str) -> None:
    for cl_ord_id, terms in (order.split(" ", 1) for order in orders):
        await client.order(cl_ord_id, terms)
    await client.frames(len(orders))


async def test_mass_cancel_reports_every_order_and_then_the_count(running: Venue) -> None:
    client, other = await running.logged_on(), await running.logged_on("ACME-2")
    await rest(client, "A1 buy 10 ALFA 9.90", "A2 buy 10 ALFA 9.80", "A3 sell 5 GAMA 10.10")
    await rest(other, "B1 buy 1 ALFA 9.70")
    await client.send(client.frame("q", f"11=M1|530=7|60={utc_now()}|") + client.order_frame("A4", "buy 1 ALFA 9.90"))
    frames = await client.frames(5)
    report = next(frame for frame in frames if frame.startswith("35=r|"))
    assert report.split("|52=T|")[1].split("|", 1)[1] == "11=M1|530=7|531=7|533=3|60=T|"
    canceled = [frame for frame in frames if "|150=4|" in frame]
    assert sorted(values(canceled, 11)) == ["A1", "A2", "A3"]
    assert frames.index(report) > max(map(frames.index, canceled))
    assert values([frame for frame in frames if "|150=0|" in frame], 11) == ["A4"]
    await other.cancel("B2", "B1")  # B1 is still live
    assert values(await other.frames(1), 39) == ["4"]
    await client.send(client.frame("q", f"11=M1|530=7|60={utc_now()}|"))
    again = await client.frames(1)
    assert (values(again, 531), values(again, 533)) == (["0"], ["0"])
    await until(lambda: running.session().in_flight == 0)


async def test_mass_cancel_is_answered_after_failover() -> None:
    async with venue(mass_timeout_s=30) as running:
        client = await running.logged_on()
        await rest(client, "A1 buy 10 ALFA 9.90", "A3 sell 5 GAMA 10.10")
        await running.stop_client("partitioner")
        await client.send(client.frame("q", f"11=M1|530=7|60={utc_now()}|"))
        await until(lambda: running.session().numbers[0] == client.number)
        await running.restart_gateway()
        running.start_partitioner()
        client = await running.logging_on(number=client.number)
        frames = await client.until("35=r|")
        assert sorted(values([frame for frame in frames if "|150=4|" in frame], 11)) == ["A1", "A3"]
        assert (values(frames[-1:], 531), values(frames[-1:], 533)) == (["7"], ["2"])


async def test_partial_response_is_not_repeated_after_failover() -> None:
    async with venue(mass_timeout_s=1) as running:
        client = await running.logged_on()
        await running.stop_client("partitioner")
        await client.send(client.frame("q", f"11=M1|530=7|60={utc_now()}|"))
        assert values(await client.frames(1), 58) == ["PARTIAL: sym-1, sym-2 pending"]
        await running.restart_gateway()
        client = await running.logging_on(number=client.number)
        await client.frames(1)
        owned = running.session().owned
        assert owned is not None
        assert len(msgspec.msgpack.decode(running.orders().mass_requests.state())) == 1
        assert running.orders().mass_requests.next_deadline() is None


async def test_answered_mass_request_is_not_reopened_after_failover(running: Venue) -> None:
    client = await running.logged_on()
    await rest(client, "A1 buy 10 ALFA 9.90")
    usual = running.sequencer.limits
    await until(lambda: not running.sequencer._progress_due)
    running.sequencer.limits = replace(usual, level_interval_ms=60_000)
    await client.send(client.frame("q", f"11=M1|530=7|60={utc_now()}|"))
    assert values(await client.until("35=r|"), 531) == ["7"]
    await running.kill_gateway()  # before it learns that the request is durable
    running.sequencer.limits = usual
    running.sequencer._send_progress()
    await running.start_gateway()
    client = await running.logging_on(number=client.number)
    await client.frames(1)
    owned = running.session().owned
    assert owned is not None
    assert (
        owned.journal.state.settled_inbound_seq_num,
        running.orders().sequenced,
        running.orders().mass_requests.state(),
    ) == (
        2,
        {3},
        b"",
    )


async def test_reset_requeues_the_mass_cancel_report_with_poss_resend(running: Venue) -> None:
    client = await running.logged_on()
    await rest(client, "A1 buy 10 ALFA 9.90", "A3 sell 5 GAMA 10.10")
    await client.send(client.frame("q", f"11=M1|530=7|60={utc_now()}|"))
    answer = (await client.until("35=r|"))[-1]
    client.vanish()
    await running.released()
    client = await running.logging_on(body="98=0|108=30|141=Y|554=demo|")
    await until(running.is_live)
    answers = [frame for frame in await client.heartbeat("all") if frame.startswith("35=r|")]
    assert answers == [answer.replace("|52=T|", "|52=T|97=Y|")]


async def answers_of(running: Venue, number: int, logon: str) -> tuple[FixClient, list[str]]:
    """Log on without acknowledging anything. Return the client and the ClOrdIDs of its mass cancel reports."""
    client = await running.logging_on(number=number, body=logon)
    await until(running.is_live)
    return client, values([frame for frame in await client.heartbeat("all") if frame.startswith("35=r|")], 11)


async def test_unacked_response_is_requeued_once_each_time(running: Venue) -> None:
    """Covers a Logon rejected for its MsgSeqNum, and a reset followed by a gateway crash."""
    client = await running.logged_on()
    await client.send(client.frame("q", f"11=M1|530=7|60={utc_now()}|"))
    await client.until("35=r|")
    for _ in range(3):
        client.vanish()
        await running.released()
        mistaken = await running.logging_on()
        (expecting,) = re.findall(r"expecting (\d+) but", (await mistaken.until_closed())[-1])
        await running.released()
        client, answers = await answers_of(running, int(expecting), "98=0|108=30|554=demo|")
        assert answers == ["M1"]
    for _ in range(3):
        client.vanish()
        await running.released()
        client, answers = await answers_of(running, 1, "98=0|108=30|141=Y|554=demo|")
        assert answers == ["M1"]
        await running.fail_over()
        client, answers = await answers_of(running, client.number, "98=0|108=30|554=demo|")
        assert answers == []


async def test_disconnect_cancels_orders_after_the_grace_period(running: Venue) -> None:
    session_with(running, cancel_on_disconnect=True, disconnect_grace_s=1, cancel_good_till_cancel=True)
    client = await running.logged_on()
    await rest(client, "A1 buy 10 ALFA 9.90", "A2 sell 5 GAMA 10.10")
    client.vanish()
    await running.released()
    await tick(running, 5)
    client = await running.reconnect(client, expected=running.next_out())
    await tick(running, 20)
    await client.order("A3", "buy 10 ALFA 9.80")
    assert values(await client.frames(1), 150) == ["0"]
    client.vanish()
    await running.released()
    await tick(running, 20)
    client = await running.reconnect(client, expected=running.next_out())
    frames = await client.frames(3)
    assert sorted(values(frames, 11)) == ["A1", "A2", "A3"]
    assert [frame.split("|58=")[1][:20] for frame in frames] == ["CANCEL_ON_DISCONNECT"] * 3


async def test_resent_order_is_rejected_after_cancel_on_disconnect(running: Venue) -> None:
    session_with(running, cancel_on_disconnect=True, cancel_good_till_cancel=True)
    client = await running.logged_on()
    await rest(client, "A1 buy 10 ALFA 9.90")
    again, first = f"43=Y|122={utc_now()}|", client.number
    client.number += 2
    client.vanish()
    await running.released()
    await tick(running, 20)
    client = await running.reconnect(client, expected=running.next_out())
    assert values(await client.frames(2), 150) == ["4"]  # and a ResendRequest
    following, client.number = client.number, first
    await client.send(client.order_frame("A2", "buy 10 ALFA 9.90", again))
    await client.send(client.frame("F", f"{again}11=C2|41=A1|55=ALFA|54=1|60={utc_now()}|"))
    await client.send(client.frame("4", f"43=Y|122={utc_now()}|123=Y|36={following}|"))
    client.number = following
    rejected, late = await client.frames(2)
    assert (values([rejected], 103), values([rejected], 11)) == (["8"], ["A2"])
    assert values([late], 102) == ["0"], "a cancel is always processed"


async def test_logout_does_not_cancel_orders(running: Venue) -> None:
    session_with(running, cancel_on_disconnect=True, cancel_good_till_cancel=True)
    client = await running.logged_on()
    await rest(client, "A1 buy 10 ALFA 9.90")
    assert await client.log_off() == []
    await running.released()
    await tick(running, 20)
    client = await running.reconnect(client, expected=running.next_out())
    await client.cancel("C1", "A1")
    assert values(await client.frames(1), 41) == ["A1"]


async def test_rejected_logon_does_not_cancel_orders(running: Venue) -> None:
    session_with(running, cancel_on_disconnect=True, cancel_good_till_cancel=True)
    client = await running.logged_on()
    await rest(client, "A1 buy 10 ALFA 9.90")
    await client.log_off()
    await running.released()
    mistaken = await running.logging_on(number=2, body="98=0|108=30|8013=Y|554=demo|")
    assert values(await mistaken.until_closed(), 58)[0].startswith("MSG_SEQ_NUM_TOO_LOW")
    await running.released()
    await tick(running, 20)
    client = await running.reconnect(client, expected=running.next_out())
    await client.cancel("C1", "A1")
    assert values(await client.frames(2), 41) == ["A1"]  # after the order's requeued report


async def test_gateway_timeout_closes_the_connection_and_loses_no_report(running: Venue) -> None:
    session_with(running, cancel_on_disconnect=True, cancel_good_till_cancel=True)
    client = await running.logged_on()
    await rest(client, "A1 buy 10 ALFA 9.90")
    with capture_logs() as events:
        await running.command("sym-1", "clock", [TICK_PAYLOAD] * 40)  # over 3 s without a gateway heartbeat
        await client.until_closed()
        client = await running.reconnect(client, expected=running.next_out())
    assert [(it["session"], it["partition"]) for it in events if it["event"] == GATEWAY_TIMEOUT] == [
        ("ACME-1", "sym-1")
    ]
    await client.send(client.frame("2", "7=3|16=0|"))
    canceled = (await client.until("|150=4|"))[-1]
    assert (values([canceled], 11), values([canceled], 43)) == (["A1"], ["Y"])
    assert not any(failure.done() for failure in running.gateway.failures)


async def test_lost_client_is_not_logged_as_a_gateway_timeout(running: Venue) -> None:
    session_with(running, cancel_on_disconnect=True, cancel_good_till_cancel=True)
    client = await running.logged_on()
    await rest(client, "A1 buy 10 ALFA 9.90")
    with capture_logs() as events:
        client.close()
        await running.released()
        client = await running.reconnect(client, expected=running.next_out())
        await client.until("|58=CANCEL_ON_DISCONNECT: ")
    assert GATEWAY_TIMEOUT not in [it["event"] for it in events]


async def test_gateway_heartbeats_continue_while_another_partition_is_down(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("gateway.order_entry.cancel_on_disconnect._HEARTBEAT_INTERVAL_S", 0.001)
    async with venue() as running:
        session_with(running, cancel_on_disconnect=True)
        await running.logged_on()
        stream = "gateways/gateway-1"
        running.gateway._clients["sym-1"].publication("sym-1", stream, None).closed()
        received = running.sequencer.appenders["sym-2"].stream(stream)
        so_far = received.end
        await until(lambda: received.end > so_far + 10)


async def test_partial_mass_cancel_is_completed_before_the_logon_reply(running: Venue) -> None:
    client = await running.logged_on()
    owned = running.session().owned
    assert owned is not None
    request = mass_cancel(
        "M1", targets=SYMBOL_PARTITIONS, sequence_index=owned.fix.sequence_index, msg_seq_num=client.number
    )
    writer = running.orders().writers["sym-1"]
    writer.stage([encode(request)])
    await writer.wait_until_durable()
    await running.restart_gateway()
    port = running.fix_port()
    await port.registry.acquire(running.session(), FixConnection(port.acceptor, GatewayLimits()), "FIX.4.4")
    assert {name: (orders.next, orders.durable) for name, orders in running.orders().writers.items()} == {
        "sym-1": (1, 1),
        "sym-2": (1, 1),
    }


async def test_mass_cancel_completes_despite_a_mid_session_reset_and_failover(running: Venue) -> None:
    client = await running.logged_on()
    await rest(client, "A1 buy 10 ALFA 9.90", "A2 buy 10 GAMA 9.90")
    owned = running.session().owned
    assert owned is not None
    running.orders().writers["sym-2"].closed()  # nothing reaches that partition any more
    cancel = client.frame("q", f"11=M1|530=7|60={utc_now()}|")
    client.number = 1
    await client.send(cancel + client.frame("A", "98=0|108=30|141=Y|554=demo|"))
    await until(lambda: running.orders().writers["sym-1"].durable == 2)
    await owned.store.writer.wait_until_durable()
    await running.restart_gateway()
    client = await running.logging_on(body="98=0|108=30|141=Y|554=demo|")
    frames = await client.until("35=r|")
    assert sorted(values([frame for frame in frames if "|150=4|" in frame], 11)) == ["A1", "A2"]
    assert (values(frames[-1:], 531), values(frames[-1:], 533)) == (["7"], ["2"])


async def test_only_requested_resends_bypass_the_throttle() -> None:
    async with venue(throttle_orders=5, throttle_burst=5, throttle_window_ms=60_000) as running:
        running.session().entry = structs.replace(running.session().entry, throttle=True)
        client = await running.logged_on()
        again = f"43=Y|122={utc_now()}|"
        orders = [client.order_frame(f"A{number}", "buy 1 ALFA 9.90", again) for number in range(10)]
        await client.send(b"".join(orders[4:]))  # the first four are lost, which causes a ResendRequest
        assert "|7=2|16=0|" in (await client.frames(1))[0]
        await client.send(b"".join(orders[:4]))
        answers = await client.frames(10)
        assert sum(answer.startswith("35=8|") for answer in answers) == 4 + 5
        assert [answer.split("|58=")[1][:9] for answer in answers if answer.startswith("35=j|")] == ["THROTTLED"]


async def test_requeued_mass_cancel_report_follows_its_order_reports(running: Venue) -> None:
    client = await running.logged_on()
    await rest(client, "A1 buy 10 ALFA 9.90", "A2 buy 10 GAMA 9.90")
    await client.send(client.frame("q", f"11=M1|530=7|60={utc_now()}|"))
    received = await client.until("35=r|")
    assert sorted(values(received, 150)) == ["4", "4"]
    client.vanish()
    await running.released()
    client = await running.logged_on()
    again = await client.frames(5)
    assert sorted(values(again, 150)) == ["0", "0", "4", "4"]
    assert again[-1].startswith("35=r|")
