"""Market data sessions on a gateway that also serves order entry and drop copy, over real sockets."""

import asyncio
import re
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest
from structlog.testing import capture_logs

from exchange.records.codec import encode
from exchange.records.trading import clock, operator_commands, reference_data
from exchange.records.trading.operator_commands import InstrumentHalted
from exchange.runtime.times import SECOND_NS, Instant
from gateway.market_data import application
from gateway.run_gateway import Gateway
from gateway.sessions.message_store import MessageStore
from gateway.transport.fix_connection import FixConnection
from tests.gateway.market_data.books import BID, RebuiltBook, parse_refresh
from tests.kit.fix_client import FixClient, numbers, values
from tests.kit.in_process_venue import NEVER_STALE_MS, PASSWORD_HASH, Venue, venue
from tests.kit.records import UNITS, instrument_set, session_set
from tests.kit.waiting import until

SUBSCRIBE = "262=M1|263=1|264=0|265=1|267=3|269=0|269=1|269=2|146=1|55=ALFA|"


@asynccontextmanager
async def subscribed(**limits: int) -> AsyncIterator[tuple[Venue, FixClient, FixClient]]:
    """Yield a venue, an order-entry client, and a client that has subscribed to the empty book of ALFA."""
    async with venue(True, market_data_stale_ms=NEVER_STALE_MS, **limits) as running:
        trader, subscriber = await running.logged_on(), await running.logged_on("ACME-MD", receive_buffer=4096)
        await subscriber.send(subscriber.frame("V", SUBSCRIBE))
        assert await read_bodies(subscriber, 1) == ["35=W|262=M1|55=ALFA|268=0|"]
        yield running, trader, subscriber


def find_handler(running: Venue) -> application.MarketDataHandler:
    """Return the handler of the first subscriber."""
    return next(iter(running.gateway.market_data.handlers.values()))


async def read_bodies(client: FixClient, count: int) -> list[str]:
    """Read frames, and remove the header fields other than MsgType, and the times of entries."""
    frames = [re.sub(r"272=\d{8}\|273=[\d:.]+\|", "", frame) for frame in await client.frames(count)]
    return [frame.partition("49=")[0] + frame.partition("|52=T|")[2] for frame in frames]


async def assert_nothing_follows_an_order(running: Venue, trader: FixClient, subscriber: FixClient) -> None:
    await trader.order("Z1", "buy 1 ALFA 1.00")
    await until(lambda: 100 in running.gateway.market_data.market.instruments["ALFA"].bids.levels)
    assert len(await subscriber.heartbeat("T1")) == 1


async def test_subscriber_receives_orders_and_trades_without_their_parties() -> None:
    async with subscribed() as (_, trader, subscriber):
        await trader.order("A1", "buy 10 ALFA 9.90")
        assert await read_bodies(subscriber, 1) == ["35=X|262=M1|268=1|279=0|269=0|55=ALFA|270=9.90|271=10|346=1|"]
        await trader.order("A2", "sell 14 ALFA 9.80")
        _, entries = parse_refresh((await subscriber.frames(1))[0])
        trade_id = (await trader.until("|150=F|"))[-1].partition("|527=")[2].partition("|")[0]
        assert [{tag: value for tag, value in entry.items() if tag not in (272, 273)} for entry in entries] == [
            {279: "0", 269: "2", 278: trade_id, 55: "ALFA", 270: "9.90", 271: "10"},
            {279: "2", 269: "0", 55: "ALFA", 270: "9.90"},
            {279: "0", 269: "1", 55: "ALFA", 270: "9.80", 271: "4", 346: "1"},
        ]


async def test_resend_request_gets_a_gap_fill_and_new_snapshots() -> None:
    async with subscribed() as (_, trader, subscriber):
        await trader.order("A1", "buy 10 ALFA 9.90")
        assert numbers(await subscriber.frames(1)) == [3]
        await subscriber.send(subscriber.frame("2", "7=3|16=0|"))
        assert await read_bodies(subscriber, 3) == [
            "35=4|43=Y|122=T|123=Y|36=4|",
            "35=B|148=MARKET_DATA_GAP_FILLED|33=1|58=market data is not resent; snapshots follow|",
            "35=W|262=M1|55=ALFA|268=1|269=0|270=9.90|271=10|346=1|",
        ]


async def test_subscriptions_end_with_the_connection() -> None:
    async with subscribed() as (running, trader, subscriber):
        await subscriber.log_off()
        await assert_nothing_follows_an_order(running, trader, await running.reconnect(subscriber, 4))
        assert running.gateway.status().counters.market_data_subscriptions == 0


async def test_subscriptions_end_with_a_sequence_reset() -> None:
    async with subscribed() as (running, trader, subscriber):
        subscriber.number = 1
        await subscriber.log_on("98=0|108=30|141=Y|")
        assert await read_bodies(subscriber, 1) == ["35=A|98=0|108=30|141=Y|"]
        await assert_nothing_follows_an_order(running, trader, subscriber)


async def test_slow_subscriber_is_conflated_and_does_not_delay_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(application, "MARKET_DATA_BEHIND_S", 0)
    async with subscribed() as (running, trader, slow):
        fast = await running.logged_on("BOLT-MD")
        await fast.send(fast.frame("V", SUBSCRIBE))
        await fast.frames(1)
        rounds = 0
        while rounds < 30 or not running.gateway.market_data.conflations:
            prices = [f"{rounds + 1}.{cents:02}" for cents in range(40)]
            await trader.send(b"".join(trader.order_frame(f"A{it}", f"buy 1 ALFA {it}") for it in prices))
            await trader.until(f"|11=A{prices[-1]}|")
            assert all(frame.startswith("35=X|") for frame in await fast.until(f"|270={prices[-1]}|"))
            assert running.connection("ACME-MD").transport.get_write_buffer_size() < 2 * 8192
            rounds += 1
            if rounds >= 30:
                find_handler(running).check_progress()
        assert not running.connection("ACME-MD").writable.is_set()
        book = RebuiltBook(0)
        book.apply({35: "W"}, [])
        frames = await slow.until("|148=MARKET_DATA_CONFLATED|") + await slow.until("|270=1.00|")
        assert values(frames, 148) == ["MARKET_DATA_STALE", "MARKET_DATA_CONFLATED"]
        for frame in frames:
            if not frame.startswith("35=B|"):
                book.apply(*parse_refresh(frame))
        assert book.levels(BID)[0] == (f"{rounds}.39", "1", 1)
        assert len(book.levels(BID)) == rounds * 40


async def test_subscriber_gets_the_trades_that_follow_a_burst_larger_than_its_buffer() -> None:
    async with subscribed(outbound_bytes=8192) as (running, trader, subscriber):
        await trader.send(b"".join(trader.order_frame(f"A{it}", "buy 1 ALFA 1") for it in range(601)))
        summary = running.gateway.market_data.market.instruments["ALFA"].summary
        await trader.frames(601)
        await trader.order("S1", "sell 600 ALFA 1")
        await trader.frames(1_201)
        await until(lambda: summary.statistics)
        await trader.order("S2", "sell 1 ALFA 1")
        await until(lambda: summary.statistics.trades == 601)
        book = RebuiltBook(0)
        book.apply({35: "W"}, [])
        while len(book.trade_ids) < 601:
            (frame,) = await subscriber.frames(1)
            if values([frame], 148) in (["MARKET_DATA_STALE"], ["MARKET_DATA_CURRENT"]):  # on a loaded host
                continue
            assert frame.startswith("35=X|")
            book.apply(*parse_refresh(frame))
        assert (len(set(book.trade_ids)), book.levels(BID)) == (601, [])


async def test_large_book_and_burst_of_trades_stay_within_message_bytes() -> None:
    async with subscribed(message_bytes=2048) as (running, trader, subscriber):
        await subscriber.send(subscriber.frame("V", "262=M1|263=2|"))
        await subscriber.heartbeat("T1")
        await trader.send(b"".join(trader.order_frame(f"A{it}", f"buy 1 ALFA {it}") for it in range(1, 301)))
        await until(lambda: len(running.gateway.market_data.market.instruments["ALFA"].bids.prices) == 300)
        await subscriber.send(subscriber.frame("V", SUBSCRIBE))
        frames = await subscriber.until("|270=1.00|")
        await trader.order("S1", "sell 300 ALFA 1")
        book = RebuiltBook(0)
        for frame in frames:
            book.apply(*parse_refresh(frame))
        assert len(book.levels(BID)) == 300
        while book.levels(BID):
            frames += await subscriber.frames(1)
            book.apply(*parse_refresh(frames[-1]))
        assert len(set(book.trade_ids)) == 300
        assert max(map(len, subscriber.received.split(b"8=FIX"))) < 2048
        assert sum("|58=CONTINUED|" not in frame for frame in frames) == 2


async def test_pipelined_snapshot_requests_are_all_answered_in_order() -> None:
    async with subscribed(outbound_bytes=512) as (_, _, subscriber):
        requests = (SUBSCRIBE.replace("M1|263=1", f"S{number}|263=0") for number in range(100))
        await subscriber.send(b"".join(subscriber.frame("V", body) for body in requests))
        assert await read_bodies(subscriber, 100) == [f"35=W|262=S{number}|55=ALFA|268=0|" for number in range(100)]


async def test_malformed_requests_get_a_session_level_reject() -> None:
    async with subscribed() as (_, _, subscriber):
        for body, expected in (
            ("262=M2|263=1|264=0|267=2|269=0|269=1|146=2|55=ALFA|", "|371=146|372=V|373=16|"),
            ("262=M2|263=1|264=0|267=1|269=0|269=1|146=1|55=ALFA|", "|371=267|372=V|373=16|"),
            ("262=M2|263=1|264=0|267=-1|", "|371=267|372=V|373=6|"),
            (SUBSCRIBE.replace("263=1", "263=9"), "|371=263|372=V|373=5|"),
            (SUBSCRIBE.replace("M1", "M" * 65), "|371=262|372=V|373=5|"),
        ):
            await subscriber.send(subscriber.frame("V", body))
            assert expected in (await subscriber.frames(1))[0]
        await subscriber.send(subscriber.frame("V", "262=M2|263=1|264=0|146=9000|" + "55=ALFA|" * 9000))
        assert "|58=MESSAGE_TOO_LONG: " in (await subscriber.frames(1))[0]


async def test_subscribers_are_told_when_market_data_is_stale_and_current_again() -> None:
    async with subscribed() as (running, _, subscriber):
        running.gateway.market_data.check_staleness(Instant(wall=time.time_ns(), monotonic=NEVER_STALE_MS * 2_000_000))
        stale = ["35=B|148=MARKET_DATA_STALE|33=1|58=ALFA|", "35=B|148=MARKET_DATA_STALE|33=1|58=GAMA|"]
        assert await read_bodies(subscriber, 2) == stale
        assert await read_bodies(await running.logged_on("BOLT-MD"), 2) == stale
        assert running.gateway.status().stale_market_data == ["sym-1", "sym-2"]
        running.gateway.market_data.check_staleness(Instant(wall=time.time_ns(), monotonic=time.monotonic_ns()))
        assert await read_bodies(subscriber, 2) == [text.replace("STALE", "CURRENT") for text in stale]


async def tick(running: Venue) -> None:
    """Publish enough clock ticks for a market data heartbeat."""
    for partition in ("sym-1", "sym-2"):
        await running.command(partition, clock.STREAM, [clock.TICK_PAYLOAD] * 10)


@asynccontextmanager
async def stopped_for_30_s(monkeypatch: pytest.MonkeyPatch, load_wait_s: int) -> AsyncIterator[Venue]:
    """Yield a venue without a gateway, whose market data is 30 s old and so is stale."""
    monkeypatch.setattr(application, "_LOAD_WAIT_S", 0)
    async with venue(True, market_data_stale_ms=25_000) as running:
        await tick(running)
        markets = running.gateway._feed.markets
        await until(lambda: [market.time > 0 for market in markets.values()] == [True, True])
        await running.stop_gateway()
        running.passed_ns = 30 * SECOND_NS
        monkeypatch.setattr(application, "_LOAD_WAIT_S", load_wait_s)
        monkeypatch.setattr(
            application, "instant", lambda: Instant(time.monotonic_ns(), time.time_ns() + running.passed_ns)
        )
        yield running


async def test_restarted_gateway_opens_once_market_data_is_current(monkeypatch: pytest.MonkeyPatch) -> None:
    async with stopped_for_30_s(monkeypatch, load_wait_s=60) as running:
        former, starting = running.gateway, asyncio.create_task(running.start_gateway())
        await until(lambda: running.gateway is not former and len(running.gateway.market_data.market.instruments) == 2)
        await tick(running)
        await starting
        assert running.gateway.status().stale_market_data == []


async def test_stale_market_data_is_an_error_only_if_it_outlasts_the_start(monkeypatch: pytest.MonkeyPatch) -> None:
    async with stopped_for_30_s(monkeypatch, load_wait_s=0) as running:
        with capture_logs() as events:
            await running.start_gateway()
            assert running.gateway.status().stale_market_data == ["sym-1", "sym-2"]
            assert [event for event in events if event["log_level"] == "error"] == []
            later = Instant(time.monotonic_ns() + 26 * SECOND_NS, time.time_ns() + 56 * SECOND_NS)
            running.gateway.market_data.check_staleness(later)
        assert [event["event"] for event in events if event["log_level"] == "error"] == ["market data is stale"]


async def test_session_and_instrument_added_at_run_time_are_served() -> None:
    async with subscribed() as (running, _, _):
        added = session_set("NEW-MD", PASSWORD_HASH, participant="BOLT", purpose="market_data")
        await running.command("sym-1", reference_data.STREAM, [encode(instrument_set("BETA", UNITS, 5)), encode(added)])
        await until(lambda: "NEW-MD" in running.gateway.ports["market_data"].registry.sessions)
        subscriber = await running.logged_on("NEW-MD")
        await subscriber.send(subscriber.frame("e", "324=S1|55=BETA|263=1|"))
        assert await read_bodies(subscriber, 1) == ["35=f|324=S1|55=BETA|325=N|326=17|"]
        await running.command("sym-1", operator_commands.STREAM, [encode(InstrumentHalted("BETA", "me", ""))])
        assert await read_bodies(subscriber, 1) == ["35=f|324=S1|55=BETA|325=Y|326=2|"]


async def test_market_data_gateway_uses_no_order_stream_or_user_partition() -> None:
    async with subscribed() as (running, _, _):
        await running.stop_gateway()
        running.ports = ("market_data",)
        running.access.asked.clear()
        config = running.config()
        assert config.gateway is not None
        running.gateway = Gateway(config, config.gateway)
        running.gateway.start()
        await running.gateway.open()
        await (await running.logged_on("BOLT-MD")).log_off()
        used = {(access, partition) for process, access, partition, _ in running.access.asked if process == "gateway-1"}
        assert {it for it in used if it[1] not in ("session", "command", "state")} == {
            ("read", "sym-1"),
            ("read", "sym-2"),
        }
        assert [session.name for session in running.gateway.status().sessions] == ["ACME-MD", "BOLT-MD"]


async def test_backlog_waits_for_the_journal_without_polling() -> None:
    async with subscribed() as (running, trader, subscriber):
        await trader.send(b"".join(trader.order_frame(f"A{it}", f"buy 1 ALFA {it}") for it in range(1, 301)))
        await trader.frames(300)
        await subscriber.until("|270=300")
        handler = find_handler(running)
        with (
            patch.object(MessageStore, "pop_sendable", return_value=b""),
            patch.object(handler.reports, "go_live", wraps=handler.reports.go_live) as go_live,
        ):
            requests = [SUBSCRIBE.replace("M1|263=1", f"S{it}|263=0") for it in range(15)]
            await subscriber.send(b"".join(subscriber.frame("V", it) for it in requests))
            await until(lambda: go_live.called)
            await asyncio.sleep(0.1)
            assert go_live.call_count == 1
        await subscriber.send(subscriber.frame("0", ""))
        await subscriber.until("|262=S14|")


async def send_updates(trader: FixClient, subscriber: FixClient, count: int, first: int = 1) -> list[str]:
    """Cause updates one at a time, and return them."""
    frames = []
    for price in range(first, first + count):
        await trader.order(f"A{price}", f"buy 1 ALFA {price}")
        frames += await subscriber.frames(1)
    return frames


async def test_participant_with_most_subscriptions_is_conflated_without_delaying_the_others() -> None:
    async with subscribed() as (running, trader, heavy):
        for name in ("M2", "M3", "M4"):
            await heavy.send(heavy.frame("V", SUBSCRIBE.replace("M1", name).replace("269=0|", "269=4|")))
        other = await running.logged_on("BOLT-MD")
        await other.send(other.frame("V", SUBSCRIBE))
        await asyncio.gather(heavy.frames(3), other.frames(1))
        queue = running.gateway.market_data._heavy_queue
        with patch.object(queue._timer, "request"):
            assert values(await send_updates(trader, other, 2), 270) == ["1.00", "2.00"]
            # The snapshot of a new subscription is ahead of the queue, so its update must not come from there.
            await heavy.send(heavy.frame("V", SUBSCRIBE.replace("M1", "M5")))
            assert values(await heavy.frames(1), 268) == ["2"]
        await send_updates(trader, other, 1, first=3)
        updates = await heavy.frames(2)
        assert sorted(zip(values(updates, 262), values(updates, 268), strict=True)) == [("M1", "3"), ("M5", "1")]


async def test_only_requested_snapshots_use_up_the_allowance() -> None:
    async with subscribed() as (_, trader, subscriber):
        await trader.send(b"".join(trader.order_frame(f"A{it}", f"buy 1 ALFA {it}") for it in range(1, 21)))
        await subscriber.until("|270=20")
        with patch.object(FixConnection, "charge") as charge:
            await subscriber.send(
                subscriber.frame("V", SUBSCRIBE.replace("M1|263=1|264=0|265=1", "M2|263=1|264=0|265=0"))
            )
            await subscriber.until("|262=M2|")
            assert [call.args for call in charge.call_args_list if any(call.args)] == [(4,)]
            charge.reset_mock()
            await trader.order("B", "buy 1 ALFA 21")
            assert "|270=21.00|" in (await subscriber.until("|262=M2|"))[-1]
            assert not any(any(call.args) for call in charge.call_args_list)


@pytest.mark.parametrize(("unsettled_seq_nums", "records"), [(10_000, range(1)), (80, range(3, 23))])
async def test_updates_share_few_journal_records(unsettled_seq_nums: int, records: range) -> None:
    async with subscribed(unsettled_seq_nums=unsettled_seq_nums) as (running, trader, subscriber):
        journal = running.session("ACME-MD").owned.journal
        before = journal.position
        assert numbers(await send_updates(trader, subscriber, 30)) == list(range(3, 33))
        assert journal.position - before in records  # more if the disk is slow


@pytest.mark.parametrize(("end", "next_out"), [("restart_gateway", 9), ("fail_over", 10_004)])
async def test_next_gateway_uses_no_sequence_number_of_an_update_again(end: str, next_out: int) -> None:
    async with subscribed() as (running, trader, subscriber):
        assert numbers(await send_updates(trader, subscriber, 5)) == [3, 4, 5, 6, 7]
        if end == "restart_gateway":
            await subscriber.log_off()
            await running.released("ACME-MD")
        await getattr(running, end)()
        again = await running.reconnect(subscriber, next_out)
        await again.send(again.frame("2", "7=3|16=0|"))
        assert await read_bodies(again, 1) == [f"35=4|43=Y|122=T|123=Y|36={next_out + 1}|"]


async def test_update_needs_no_sync_and_is_not_repeated_after_a_crash() -> None:
    async with subscribed() as (running, trader, subscriber):
        await running.stop_client("marketdata")
        await trader.order("A1", "buy 10 ALFA 9.90")
        await trader.frames(1)
        await running.session().owned.store.writer.drain()
        running.hold_disk("sym-1")
        running.start_market_data()
        assert values(await subscriber.frames(1), 270) == ["9.90"]
        await running.crash()
        await running.start_sequencer()
        assert values(await send_updates(trader, subscriber, 1, first=2), 270) == ["2.00"]


async def test_no_subscriber_is_always_served_first() -> None:
    async with subscribed() as (running, trader, subscriber):
        other = await running.logged_on("BOLT-MD")
        await other.send(other.frame("V", SUBSCRIBE))
        await other.frames(1)
        handlers, on_updates = [], application.MarketDataHandler.on_updates

        def note_handler(handler: application.MarketDataHandler, *arguments: object) -> None:
            handlers.append(handler)
            on_updates(handler, *arguments)

        with patch.object(application.MarketDataHandler, "on_updates", note_handler):
            await send_updates(trader, subscriber, 40)
        assert set(handlers[::2]) == set(running.gateway.market_data.handlers.values())
