"""A gateway reads each participant only as fast as its allowance permits, and loses none of its messages."""

import pytest

from exchange.fairness.allowance import Allowance
from exchange.records.codec import encode
from exchange.records.trading.reference_data import LimitSet
from tests.kit.fix_client import utc_now, values
from tests.kit.in_process_venue import NEVER_STALE_MS, Venue, venue
from tests.kit.waiting import until

pytestmark = pytest.mark.long

MILLISECOND = 1_000_000
NOW = 5_000 * MILLISECOND
MESSAGE = b"8=FIX.4.4\x019=5\x0135=0\x0110=163\x01"


@pytest.mark.parametrize(
    ("data", "wait_ms"),
    [(MESSAGE * 100, 0), (MESSAGE * 150, 50), (b"x" * 256 * 150, 50), (MESSAGE * 100_000, 1_000)],
    ids=["burst", "messages", "bytes", "longest wait"],
)
def test_wait_follows_the_input(data: bytes, wait_ms: int) -> None:
    allowance = Allowance(1_000)
    allowance.charge_input(data, NOW)
    assert allowance.wait_ns(NOW) == wait_ms * MILLISECOND


def test_overdrawn_allowance_is_read_in_small_slices_until_it_recovers() -> None:
    allowance = Allowance(5_000)
    allowance.charge(1_000_000, NOW)
    assert [allowance.slice_bytes(NOW + seconds * 1_000 * MILLISECOND) for seconds in (0, 28, 29)] == [256, 256, 5_000]


@pytest.mark.parametrize("session", ["ACME-1", "ACME-DC", "ACME-MD"])
async def test_flood_waits_while_others_trade_and_cancel(session: str) -> None:
    async with venue(True, messages_per_s=100, market_data_stale_ms=NEVER_STALE_MS) as running:
        other, colleague = await running.logged_on("BOLT-1"), await running.logged_on("ACME-2")
        offender = await running.logged_on(session)
        await offender.send(b"".join(offender.frame("D", "11=1|") for _ in range(1_500)))  # 165 s of allowance
        await offender.frames(1)
        await other.order("B1", "buy 1 ALFA 9.90")
        assert values(await other.frames(1), 150) == ["0"]
        await colleague.send(colleague.frame("q", f"11=M1|530=7|60={utc_now()}|"))
        assert values(await colleague.frames(1), 531) == ["7"]
        assert running.fix(session).next_in < 1_000


@pytest.mark.parametrize("has_eof", [True, False], ids=["TLS", "a reset, or a tunnel"])
async def test_held_input_is_processed_after_the_socket_has_closed(has_eof: bool) -> None:
    async with venue(messages_per_s=1_000) as running:
        client = await running.logged_on()
        connection, fix = running.connection(), running.fix()
        connection.data_received(b"".join(client.order_frame(f"A{n}", "buy 1 ALFA 9.90") for n in range(50)))
        assert connection.held_input.since is not None
        if has_eof:
            connection.eof_received()
        connection.transport.abort()
        await running.released()
        assert (fix.next_in, list(running.fix_port().acceptor.connections)) == (52, [])


async def test_orders_sent_with_the_logon_are_paced_and_none_is_lost() -> None:
    async with venue(messages_per_s=1_000, in_flight_orders=10) as running:
        await running.stop_client("matcher")
        client = await running.connect()
        logon = client.frame("A", "98=0|108=30|141=Y|554=demo|")
        await client.send(logon + b"".join(client.order_frame(f"A{n}", "buy 1 ALFA 9.90") for n in range(300)))
        await until(lambda: running.session().in_flight >= 10)
        assert running.session().in_flight < 30
        running.start_matcher()
        assert values((await client.frames(301))[1:], 11) == [f"A{n}" for n in range(300)]


async def test_quota_rejects_are_coded_on_both_ports(running: Venue) -> None:
    client, drop_copy = await running.logged_on("BOLT-1"), await running.logged_on("ALL-DC")
    await client.send(b"".join(client.order_frame(f"A{n}", "buy 1 ALFA 9.90") for n in range(200)))
    await client.frames(200)
    await drop_copy.frames(200)
    await running.command("sym-1", "refdata", [encode(LimitSet("records_per_s", 1))])
    request = "128=BOLT|584=M|585=1|55=ALFA|"
    await drop_copy.send(drop_copy.frame("AF", request) + drop_copy.frame("AF", request))
    assert values((await drop_copy.frames(202))[-1:], 58)[0].startswith("THROTTLED: ")

    await client.send(client.frame("AF", "584=M|585=1|55=ALFA|"))  # the drop copy has used ACME's quota
    assert values((await client.frames(201))[-1:], 911) == ["200"]
    await client.send(b"".join(client.order_frame(f"B{n}", "buy 1 ALFA 9.90") for n in range(10)))
    reject = (await client.frames(10))[-1]
    assert reject.startswith("35=j|")
    assert "|379=B9|380=0|58=THROTTLED: the rate limit is exceeded (records_per_s is 1; retry in " in reject
    await client.cancel("C1", "A1")
    assert values(await client.frames(1), 150) == ["4"]
