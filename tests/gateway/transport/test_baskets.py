"""A client may write a whole basket before it reads anything, as QuickFIX/Go does."""

import asyncio
from collections.abc import Callable

import pytest

from exchange.records.codec import encode
from exchange.records.trading.reference_data import LimitSet
from exchange.runtime.operating_system import USES_LINUX_CALLS
from exchange.runtime.times import SECOND_NS, Instant
from gateway.clock import instant
from gateway.order_entry.admission import CutOffDetector
from gateway.transport.held_input import PauseReason
from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.in_process_venue import Venue, venue
from tests.kit.waiting import until

pytestmark = pytest.mark.long

COUNT = 1_500
Request = Callable[[FixClient, str], bytes]


def order(client: FixClient, name: str) -> bytes:
    return client.order_frame(name, "buy 1 ALFA 9.90")


def cancel(client: FixClient, name: str) -> bytes:
    return client.frame("F", f"11={name}|41=NONE|55=ALFA|54=1|60={utc_now()}|38=1|")


def status_request(client: FixClient, name: str) -> bytes:
    return client.frame("H", f"11={name}|55=ALFA|54=1|")


def mass_cancel(client: FixClient, name: str) -> bytes:
    return client.frame("q", f"11={name}|530=1|55=GAMA|60={utc_now()}|")


def invalid_order(client: FixClient, name: str) -> bytes:
    return client.frame("D", f"11={name}|")


def ping(client: FixClient, name: str) -> bytes:
    return client.frame("1", f"112={name}|")


async def write(running: Venue, client: FixClient, request: Request, count: int, prefix: str = "A") -> list[str]:
    """Send requests, wait until the venue has finished them all, and return their IDs."""
    names, name = [f"{prefix}{number}" for number in range(count)], client.comp_id
    await client.send(b"".join(request(client, each) for each in names))
    await until(lambda: running.fix(name).next_in == client.number and not running.session(name).in_flight)
    return names


async def log_on_and_fill_output(running: Venue, name: str = "ACME-1", heart_bt_int: int = 30) -> FixClient:
    """Return a client that has left COUNT Heartbeats unread, so that any report waits in the log."""
    client = await running.logged_on(name, heart_bt_int, receive_buffer=4_096)
    await write(running, client, ping, COUNT)
    await until(lambda: not running.connection(name).writable.is_set())
    return client


@pytest.mark.parametrize(
    ("session", "request_"),
    [("ACME-1", order), ("ACME-1", cancel), ("ACME-1", status_request), ("ACME-DC", status_request)],
)
async def test_requests_are_processed_while_their_reports_wait_in_the_log(session: str, request_: Request) -> None:
    async with venue(in_flight_orders=20) as running:
        client = await log_on_and_fill_output(running, session)
        next_out = running.next_out(session)
        for prefix in "ABC":
            names = await write(running, client, request_, 50, prefix)
        assert running.next_out(session) == next_out
        await client.frames(COUNT + 100)
        assert values(await client.frames(50), 11) == names


async def test_replies_of_the_gateway_itself_do_not_stop_a_basket_below_outbound_bytes(running: Venue) -> None:
    client = await log_on_and_fill_output(running)
    await write(running, client, invalid_order, 100)
    await write(running, client, order, 1, "LAST")
    frames = await client.frames(COUNT + 101)
    assert (values(frames, 373), values(frames, 150)) == (["1"] * 100, ["0"])


async def test_basket_continues_after_the_journal_has_lagged() -> None:
    async with venue(unsettled_seq_nums=100) as running:
        client = await log_on_and_fill_output(running)
        await until(lambda: not running.session().owned.store.count_not_durable())
        running.hold_disk("session")
        await write(running, client, ping, 90, "B")
        await until(lambda: running.connection().is_paused_for(PauseReason.UNSETTLED_SEQ_NUMS))
        running.disk.release()
        await write(running, client, order, 1)
        assert values(await client.frames(COUNT + 91), 150) == ["0"]


async def test_unread_mass_requests_are_bounded() -> None:
    async with venue(in_flight_orders=20) as running:
        client = await log_on_and_fill_output(running)

        def is_paused() -> bool:
            running.gateway.order_entry.check_stalls(CutOffDetector(6_000), 250, instant())
            return running.connection().held_input.is_paused

        names = await write(running, client, mass_cancel, 19)
        assert not is_paused()
        names += await write(running, client, mass_cancel, 1, "B")
        await until(is_paused)
        assert values(await client.frames(COUNT + 20), 11) == names
        assert not is_paused()


async def test_throttled_orders_use_the_allowance_although_their_rejects_are_unread(running: Venue) -> None:
    client, charged = await log_on_and_fill_output(running), []
    await running.command("sym-1", "refdata", [encode(LimitSet("records_per_s", 1))])
    running.connection().charge = charged.append
    await write(running, client, order, 50)
    before_reading = list(charged)
    rejected = values(await client.frames(COUNT + 50), 379)
    assert len(rejected) > 25
    assert before_reading == charged == [10] * len(rejected)


def pass_time(running: Venue, start: Instant, seconds: int, received: bytes = b"") -> None:
    """Run the session's timers as if it were this long after `start`, directly after it has `received` something."""
    owned, later = running.session().owned, Instant(start.monotonic + seconds * SECOND_NS, instant().wall)
    if received:
        owned.on_data(received, later)
    owned.on_time(later)


async def wait_until_output_is_stuck(running: Venue) -> Instant:
    """Return a time from which the kernel takes no more output."""
    connection = running.connection()
    while True:
        before = connection.count_output()
        await asyncio.sleep(0.25)  # longer than a delayed TCP acknowledgement
        if connection.count_output() == before:
            now = instant()
            connection.find_output_progress(now.monotonic)
            return now


@pytest.mark.parametrize(("request_", "limit_s"), [(order, 180), (ping, 90)])
async def test_writing_requests_excuses_a_client_from_reading_for_three_minutes(
    running: Venue, request_: Request, limit_s: int
) -> None:
    client = await log_on_and_fill_output(running)
    start, fix = await wait_until_output_is_stuck(running), running.fix()
    pass_time(running, start, limit_s - 20, request_(client, "A1"))
    assert fix.established
    pass_time(running, start, limit_s, request_(client, "A2"))
    assert fix.rejections == {"OUTPUT_UNREAD": 1}


@pytest.mark.skipif(not USES_LINUX_CALLS, reason="needs TCP_INFO")
async def test_client_whose_write_is_blocked_by_the_venue_is_neither_dead_nor_slow() -> None:
    async with venue(in_flight_orders=20) as running:
        client = await log_on_and_fill_output(running, heart_bt_int=5)
        await running.stop_client("matcher")
        sending = asyncio.create_task(client.send(b"".join(order(client, f"A{n}") for n in range(4_000))))
        await until(lambda: running.connection().is_socket_paused)
        start, fix = await wait_until_output_is_stuck(running), running.fix()
        for seconds in (20, 40, 160):
            pass_time(running, start, seconds)
        assert fix.established
        pass_time(running, start, 180)
        assert fix.rejections == {"OUTPUT_UNREAD": 1}
        sending.cancel()
        await asyncio.gather(sending, return_exceptions=True)
