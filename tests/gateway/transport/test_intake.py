"""A gateway takes in only what the venue can finish soon, and members take turns for it."""

import asyncio
import socket

import pytest

from exchange.fairness.turns import Turns
from exchange.records.codec import encode
from exchange.records.trading.operator_commands import SessionReset
from gateway.clock import instant
from gateway.order_entry.admission import CutOffDetector
from gateway.sessions.handler import ConnectionEnd
from gateway.transport.intake import Intake
from gateway.transport.ledger_backpressure import LedgerBackpressure
from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.in_process_venue import Venue, venue
from tests.kit.waiting import until

pytestmark = pytest.mark.long

MS = 1_000_000


class Sender:
    def __init__(self) -> None:
        self.finished: list[int] = []

    def on_finished(self, count: int) -> None:
        self.finished.append(count)


def publish(intake: Intake, number: int, count: int, now_ms: int, partition: str = "sym-1") -> Sender:
    sender = Sender()
    intake.on_published(sender, partition, f"{partition}/ACME", ("ACME-1", 1, number), count, count, now_ms * MS)
    return sender


def answer(intake: Intake, number: int, now_ms: int, partition: str = "sym-1") -> None:
    intake.on_answered(partition, intake.awaited[f"{partition}/ACME"]["ACME-1", 1, number], now_ms * MS)


def run_saturated(per_ms: int, distance_ms: int) -> tuple[int, int]:
    """Keep the intake full, in batches of `per_ms`. Return the rate per second and the latency in ms after 10 s."""
    intake, due, number, free_at = Intake(Turns(), 3_000, 10_000, LedgerBackpressure(50)), [], 0, 0
    latencies: list[int] = []
    for now_ms in range(11_000):
        while due and due[0][0] <= now_ms:
            _, answered, published_at = due.pop(0)
            answer(intake, answered, now_ms)
            latencies += [now_ms - published_at] * (now_ms >= 10_000)
        while not intake.is_full:
            number, free_at = number + 1, max(free_at, now_ms) + 1
            publish(intake, number, per_ms, now_ms)
            due.append((free_at + distance_ms, number, now_ms))
    return len(latencies) * per_ms, max(latencies)


@pytest.mark.parametrize(
    ("per_ms", "distance_ms", "latency_ms"), [(1, 0, 500), (5, 0, 375), (50, 0, 375), (5, 200, 375)]
)
def test_window_keeps_a_partition_busy_and_its_queue_short(per_ms: int, distance_ms: int, latency_ms: int) -> None:
    assert run_saturated(per_ms, distance_ms) == (per_ms * 1_000, latency_ms)


def test_one_answer_finishes_all_earlier_requests() -> None:
    intake = Intake(Turns(), 3_000, 10_000, LedgerBackpressure(50))
    first, second = publish(intake, 1, 499, 0), publish(intake, 2, 1, 0)
    assert intake.is_full
    answer(intake, 2, 1)
    assert (intake.is_full, dict(intake.awaited)) == (False, {"sym-1/ACME": {}})
    assert (first.finished, second.finished) == ([499], [1])


def test_requests_without_any_answer_are_forgotten_unless_the_partition_is_stalled() -> None:
    intake = Intake(Turns(), 3_000, 10_000, LedgerBackpressure(50))
    sender = publish(intake, 1, 500, 0)
    intake.check(["sym-1"], 7_000 * MS)
    intake.check([], 6_000 * MS)
    assert (intake.is_full, sender.finished) == (True, [])
    intake.check([], 6_001 * MS)
    assert (intake.is_full, sender.finished) == (False, [500])


def test_stopped_partition_blocks_no_other_and_its_queue_is_worked_off_before_more_is_read() -> None:
    intake = Intake(Turns(), 3_000, 10_000, LedgerBackpressure(50))
    publish(intake, 1, 500, 0)
    intake.check(["sym-1"], 3_001 * MS)
    assert (intake.is_full, intake.session_limit) == (False, 10_000)
    publish(intake, 2, 9_500, 4_000)
    assert (intake.is_full, intake.session_limit) == (False, 50)
    answer(intake, 1, 20_000)
    intake.check(["sym-1"], 21_000 * MS)
    assert (intake.is_full, intake.session_limit) == (True, 10_000)


async def flood(client: FixClient, count: int, symbol: str = "ALFA") -> None:
    orders = (client.order_frame(f"{client.comp_id}-{n}", f"buy 1 {symbol} 9.90") for n in range(count))
    await client.send(b"".join(orders))


def count_in_flight(running: Venue, *names: str) -> int:
    return sum(running.session(name).in_flight for name in names)


async def test_quiet_member_and_second_session_pass_the_queues_and_every_order_is_answered(running: Venue) -> None:
    quiet, colleague = await running.logged_on("CRUX-1"), await running.logged_on("ACME-2")
    flooders = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "BOLT-2")]
    await quiet.order("REST", "buy 1 ALFA 9.90")
    await quiet.frames(1)
    await running.stop_client("matcher")
    for client in flooders:
        await flood(client, 1_500)
    await until(lambda: running.gateway.intake.is_full)
    await quiet.cancel("CANCEL", "REST")
    await colleague.send(colleague.frame("q", f"11=ALL|530=7|60={utc_now()}|"))
    await until(lambda: count_in_flight(running, "CRUX-1", "ACME-2") == 3)
    await running.logged_on("CRUX-2")
    await until(lambda: running.gateway.status().input_wait_ms > 0)
    assert count_in_flight(running, "ACME-1", "BOLT-1", "BOLT-2") < 1_500
    running.start_matcher()
    assert values(await quiet.frames(1), 150) == ["4"]
    for client in flooders:
        assert values(await client.frames(1_500), 11) == [f"{client.comp_id}-{n}" for n in range(1_500)]
    assert running.gateway.status().input_wait_ms == 0


async def test_member_that_is_sent_no_answers_does_not_occupy_the_window() -> None:
    async with venue(outbound_bytes=10**9) as running:
        acme = await running.logged_on()
        running.session().owned.suspend()
        await flood(acme, 1_500)
        await until(lambda: running.fix().next_in == 1_502)
        await until(lambda: not running.gateway.intake.awaited["sym-1/ACME"])
        assert (running.gateway.intake.is_full, running.session().in_flight) == (False, 0)


async def test_status_requests_of_a_drop_copy_count_too(running: Venue) -> None:
    copy = await running.logged_on("ACME-DC")
    await running.stop_client("matcher")
    await copy.send(b"".join(copy.frame("AF", f"584=M{n}|585=1|55=ALFA|") for n in range(5)))
    await until(lambda: running.gateway.intake.is_full)
    running.start_matcher()
    assert values(await copy.frames(5), 584) == [f"M{n}" for n in range(5)]
    assert not running.gateway.intake.is_full


@pytest.mark.parametrize("count", [1_000, 5_000], ids=["short queue", "queue beyond the read-ahead"])
async def test_member_that_dies_with_a_queue_is_disconnected_before_the_queue_is_processed(
    count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    if count > 1_000:  # only a dead host can then be told from a client that is still writing
        monkeypatch.setattr("gateway.transport.fix_connection.is_host_answering", lambda _: False)
    async with venue(messages_per_s=50) as running:
        acme = await running.logged_on(heart_bt_int=1, receive_buffer=1_024)
        fix = running.fix()
        sending = asyncio.create_task(flood(acme, count))
        await running.released()
        sending.cancel()
        await asyncio.gather(sending, return_exceptions=True)
        assert (dict(fix.rejections), fix.next_in < 1_000) == ({"PEER_SILENT": 1}, True)


async def test_member_that_closes_with_a_queue_is_disconnected_before_the_queue_is_processed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("gateway.transport.fix_connection.LINGER_S", 0.05)
    async with venue(messages_per_s=50) as running:
        acme = await running.logged_on()
        fix = running.fix()
        await flood(acme, 1_000)
        acme.socket.shutdown(socket.SHUT_WR)
        await running.released()
        assert (dict(fix.rejections), fix.next_in < 1_000) == ({}, True)


async def test_member_whose_heartbeats_wait_in_its_queue_stays_connected() -> None:
    async with venue(in_flight_orders=10) as running:
        acme = await running.logged_on(heart_bt_int=1)
        await running.stop_client("matcher")
        await flood(acme, 500)
        for _ in range(4):
            await acme.frames(1)  # a Heartbeat
            await acme.send(acme.frame("0"))
        running.start_matcher()
        assert len(values(await acme.until("|11=ACME-1-499|"), 11)) == 500


async def test_silence_counts_from_the_arrival_of_a_queue_and_not_from_its_end() -> None:
    async with venue(in_flight_orders=1) as running:
        acme = await running.logged_on()
        await running.stop_client("matcher")
        await acme.order("FIRST", "buy 1 ALFA 9.90")
        await until(lambda: running.connection().held_input.is_paused)
        await acme.order("HELD", "buy 1 ALFA 9.90")
        await until(lambda: running.connection().held_input.since)
        arrived_at = running.connection().held_input.since
        running.start_matcher()
        await acme.frames(2)
        assert running.fix()._state.last_received == arrived_at


async def test_long_and_old_queue_ends_the_session(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gateway.order_entry.application.LONGEST_QUEUE_S", 0)
    async with venue(messages_per_s=50) as running:
        acme = await running.logged_on()
        await flood(acme, 3_000)
        await until(lambda: running.connection().held_input.since and running.connection().is_socket_paused)
        running.gateway.order_entry.check_stalls(CutOffDetector(6_000), 250, instant())
        assert values(await acme.until("35=5|"), 58)[-1].startswith("QUEUE_TOO_LONG: ")


@pytest.mark.parametrize("wait_s", [60, 0], ids=["in time", "too late"])
async def test_reset_waits_for_a_queue_or_else_cancels_on_disconnect(
    wait_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gateway.sessions.ports.registry.RESET_WAIT_S", wait_s)
    async with venue(in_flight_orders=1) as running:
        acme = await running.logged_on()
        owned = running.session().owned
        await running.stop_client("matcher")
        await acme.order("FIRST", "buy 1 ALFA 9.90")
        await until(lambda: running.connection().held_input.is_paused)
        await acme.cancel("CANCEL", "FIRST")
        await until(lambda: running.connection().held_input.since)
        await running.command("sym-1", "operator", [encode(SessionReset("ACME-1", "ops", "test"))])
        await until(lambda: owned.reset_due_at)
        if wait_s:
            running.start_matcher()
            assert values(await acme.frames(2), 150) == ["0", "4"]
            running.gateway.reset_sessions()
        await acme.until("35=5|")
        acme.vanish()
        await running.released()
        assert owned.end is (ConnectionEnd.RESET if wait_s else ConnectionEnd.LOST)
