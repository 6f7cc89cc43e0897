"""Subscriptions to trades on real connections: what they send, and what ends them."""

import asyncio
import re
import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from exchange.records.codec import encode
from exchange.records.trading.phases import TradingPhase
from exchange.runtime.times import DAY_NS
from gateway.drop_copy import trade_replay
from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.wire_format import Dialect
from gateway.sessions.delivery.backlog_reader import CommitLevels
from gateway.sessions.owned_session import OwnedSession
from tests.gateway.drop_copy.copies import as_resent, report, trade
from tests.kit.dictionaries import own_dictionaries, stock_dictionaries, validate_frame
from tests.kit.fix_client import LOGON, FixClient, numbers, values
from tests.kit.in_process_venue import Venue, tick, venue
from tests.kit.records import amend_trade, day_end_at, phase_set
from tests.kit.waiting import until

pytestmark = pytest.mark.long

ENDED = "35=B|148=SUBSCRIPTION_ENDED|33=1|58=S|"


async def ask(client: FixClient, body: str, request_id: str = "S") -> str:
    """Send a TradeCaptureReportRequest, and return the next AQ without its header."""
    await client.send(client.frame("AD", f"568={request_id}|569=0|{body}"))
    return report((await client.until("35=AQ|"))[-1])


def select(frames: list[str], part: str = "35=AE|") -> list[str]:
    return [frame for frame in frames if part in frame]


async def read_captures(client: FixClient, count: int) -> list[str]:
    """Read the next `count` TradeCaptureReports, and skip other messages."""
    return [(await client.until("35=AE|"))[-1] for _ in range(count)]


async def read_rest(running: Venue, client: FixClient) -> list[str]:
    """Read what the venue still has to send for the events that the gateway has received."""
    await client.send(client.frame("1", "112=before|"))
    frames = await client.until("|112=before|")
    await until(lambda: running.is_live(client.comp_id))
    return frames + await client.heartbeat("after")


async def amend_captured_trade(running: Venue, capture: str, price: str | None, quantity: str | None) -> None:
    partition, cause, number = re.findall(r"\|880=(sym-\d)-(\d+)-T(\d+)\|", capture)[0]
    await running.command(
        partition,
        "operator",
        [encode(amend_trade(int(cause), trade_number=int(number), price=price, quantity=quantity, who="ada"))],
    )


@pytest.mark.parametrize("subscription", ["263=0|", "263=1|"])
async def test_trade_id_leads_to_amendments_without_the_reports_between(
    running: Venue, subscription: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    acme, bolt, client = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
    await trade(running, acme, bolt, 1)
    await ask(client, "", "FIRST")
    (capture,) = await read_captures(client, 1)
    await amend_captured_trade(running, capture, "9.80", None)
    await trade(running, acme, bolt, 60, start=1)
    await amend_captured_trade(running, capture, None, "0")
    await client.until("|150=H|")
    decode = Mock(wraps=trade_replay.decode_user_stream)
    monkeypatch.setattr(trade_replay, "decode_user_stream", decode)
    assert "|748=3|" in await ask(client, f"{subscription}880={values([capture], 880)[0]}|")
    assert values(await read_captures(client, 3), 150) == ["F", "G", "H"]
    assert decode.call_count < 60


async def test_snapshot_is_followed_by_trades_corrections_and_busts_until_the_client_unsubscribes(
    running: Venue,
) -> None:
    acme, bolt, client = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
    await trade(running, acme, bolt, 2)
    assert await ask(client, "263=1|") == "35=AQ|568=S|569=0|263=1|748=2|749=0|750=0|"
    snapshot = await client.frames(2)
    assert (values(snapshot, 748), values(snapshot[1:], 912), values(snapshot, 325)) == (["2", "2"], ["Y"], [])

    await trade(running, acme, bolt, 1, start=2)
    _, fill, update = await client.frames(3)
    (exec_id,), (trade_id,), (order_id,) = (values([fill], tag) for tag in (17, 527, 37))
    assert re.sub(r"\|75=\d+", "", report(update)) == (
        f"35=AE|115=ACME-1|627=1|628=sym-1/ACME|630=4|571={exec_id}|487=0|568=S|150=F|325=Y|880={trade_id}|17={exec_id}|"
        f"39=2|527={trade_id}|570=N|55=ALFA|38=10|32=10|31=9.90|6=9.9|60=T|552=1|54=1|37={order_id}|11=A2|40=2|"
        "58=LIQUIDITY_ADDED|797=Y|"
    )
    await amend_captured_trade(running, update, "9.80", None)
    await amend_captured_trade(running, update, None, "0")
    amendments = await read_captures(client, 2)
    assert [values(amendments, tag) for tag in (487, 150, 31)] == [["2", "1"], ["G", "H"], ["9.80", "9.80"]]
    assert values(amendments, 572) == [exec_id, values(amendments, 17)[0]]

    assert await ask(client, "263=2|") == "35=AQ|568=S|569=0|263=2|749=0|750=1|"
    await acme.frames(2)
    await bolt.frames(2)
    await trade(running, acme, bolt, 1, start=3)
    assert values(await read_rest(running, client), 150) == ["0", "F"]


@pytest.mark.parametrize("dialect", Dialect)
@pytest.mark.parametrize("version", [Version.FIX_4_4, Version.FIX_5_0_SP2])
async def test_both_sides_of_an_auction_trade_are_valid_in_quickfix(
    running: Venue, version: Version, dialect: Dialect, tmp_path: Path
) -> None:
    await running.configure("ACME-DC", dialect=dialect.value)
    acme, client = await running.logged_on(), await running.connect("ACME-DC")
    client.begin_string = version.begin_string
    await client.log_on(LOGON + "1137=9|" * (version is Version.FIX_5_0_SP2))
    assert await ask(client, "263=1|") == "35=AQ|568=S|569=0|263=1|748=0|749=0|750=0|"
    await running.command("sym-1", "operator", [encode(phase_set(TradingPhase.OPENING_AUCTION, who="ada"))])
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.order("A2", "sell 10 ALFA 9.90")
    await acme.until("|11=A2|")
    await running.command("sym-1", "operator", [encode(phase_set(TradingPhase.CONTINUOUS, who="ada"))])
    sides = await read_captures(client, 2)
    assert (sorted(values(sides, 54)), values(sides, 58)) == (["1", "2"], ["LIQUIDITY_AUCTION"] * 2)
    await amend_captured_trade(running, sides[0], None, "0")
    assert values(await read_captures(client, 2), 325) == ["Y", "Y"]
    await ask(client, "263=2|")
    await ask(client, "263=2|")
    dictionaries = [own_dictionaries(version, dialect, tmp_path)]
    if dialect is not Dialect.EXTENDED:
        dictionaries.append(stock_dictionaries(version))
    for frame in re.findall(rb"8=FIX.*?\x0110=\d{3}\x01", client.received, re.DOTALL)[1:]:  # after the Logon
        for pair in dictionaries:
            validate_frame(frame, *pair[: 1 + (version is Version.FIX_5_0_SP2)])


@pytest.mark.parametrize("level", [None, 1])
async def test_trades_that_race_with_the_snapshot_are_sent_once(running: Venue, level: int | None) -> None:
    running.session("ALL-DC").level = level
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    for symbol in ("ALFA", "GAMA"):
        await acme.order(symbol, f"buy 1000 {symbol} 9.90")
    await acme.frames(2)

    async def sell(batches: range) -> None:
        for batch in batches:
            orders = (bolt.order_frame(f"B{batch}-{n}", f"sell 1 {('ALFA', 'GAMA')[n % 2]} 9.90") for n in range(10))
            await bolt.send(b"".join(orders))
            await bolt.frames(20)

    await sell(range(20))
    client = await running.logged_on("ALL-DC")
    await client.send(client.frame("AD", "568=S|569=0|263=1|"))
    _, frames = await asyncio.gather(sell(range(20, 40)), client.until("35=AQ|"))
    (total,) = map(int, values(frames[-1:], 748))
    captures = await read_captures(client, 800)
    assert select(frames + await client.heartbeat("end")) == []
    assert total < 800
    assert values(captures, 570) == ["Y"] * total + ["N"] * (800 - total)
    assert len(set(values(captures, 17))) == 800
    for stream in ("sym-1/ACME", "sym-1/BOLT", "sym-2/ACME", "sym-2/BOLT"):
        positions = [*map(int, values(select(captures, f"|628={stream}|"), 630))]
        assert positions == sorted(positions)


async def test_updates_wait_for_the_commit_level_of_the_session(
    running: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    running.session("ACME-DC").level = 2
    monkeypatch.setattr(CommitLevels, "end", lambda *_: 0)  # the second committer is down
    acme, bolt, client = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
    await trade(running, acme, bolt, 1)
    assert await ask(client, "263=1|") == "35=AQ|568=S|569=0|263=1|748=0|749=0|750=0|"
    await trade(running, acme, bolt, 2, start=1)
    assert len(await client.heartbeat("end")) == 1
    monkeypatch.setattr(CommitLevels, "end", lambda *_: 10**9)
    assert sorted(values(await read_captures(client, 3), 11)) == ["A0", "A1", "A2"]


async def test_each_subscription_applies_its_filters_to_updates(running: Venue) -> None:
    acme, bolt, client = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
    await trade(running, acme, bolt, 1)
    (trade_id,) = values(await client.frames(2), 527)
    filters = {"ALL": "", "GAMA": "55=GAMA|", "ONE": f"880={trade_id}|", "LATER": "580=1|60=22000101-00:00:00|"}
    await client.send(b"".join(client.frame("AD", f"568={key}|569=1|263=1|{it}") for key, it in filters.items()))
    snapshots = await read_rest(running, client)
    assert values(select(snapshots, "35=AQ|"), 748) == ["1", "0", "1", "0"]
    await trade(running, acme, bolt, 2, start=1)
    await amend_captured_trade(running, select(snapshots)[0], None, "0")
    await acme.frames(1)
    updates = select(await read_rest(running, client))
    assert [" ".join(values([it], tag)[0] for tag in (568, 11, 150)) for it in updates] == [
        "ALL A1 F", "GAMA A1 F", "ALL A2 F", "ALL A0 H", "ONE A0 H",
    ]  # fmt: skip


async def test_wrong_requests_are_rejected_and_leave_the_subscriptions_alone(running: Venue) -> None:
    acme, bolt, client = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
    rejects = [await ask(client, "263=1|37=1|"), await ask(client, "263=2|")]
    for number in range(10):
        assert "|750=0|" in await ask(client, "263=1|", f"S{number}")
    rejects += [await ask(client, "263=1|", "S0"), await ask(client, "", "S0"), await ask(client, "263=1|")]
    assert [reject.partition(":")[0] for reject in rejects] == [
        "35=AQ|568=S|569=0|263=1|749=99|750=2|58=UNSUPPORTED_CRITERION",
        "35=AQ|568=S|569=0|263=2|749=99|750=2|58=UNKNOWN_TRADE_REQUEST_ID",
        "35=AQ|568=S0|569=0|263=1|749=99|750=2|58=DUPLICATE_TRADE_REQUEST_ID",
        "35=AQ|568=S0|569=0|749=99|750=2|58=DUPLICATE_TRADE_REQUEST_ID",
        "35=AQ|568=S|569=0|263=1|749=99|750=2|58=TOO_MANY_SUBSCRIPTIONS",
    ]
    await client.send(client.frame("AD", "568=S|569=0|263=3|"))
    assert "|371=263|372=AD|373=5|" in (await client.frames(1))[0]
    await ask(client, "263=2|", "S9")
    await ask(client, "263=1|")
    await trade(running, acme, bolt, 1)
    assert values(await read_rest(running, client), 568) == [*(f"S{number}" for number in range(9)), "S"]


async def test_slow_subscriber_uses_bounded_memory_and_misses_nothing() -> None:
    async with venue(outbound_bytes=65_536) as running:
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        client = await running.logged_on("ACME-DC", receive_buffer=4_096)
        for name in ("S", "T"):
            await ask(client, "263=1|", name)
        await acme.order("A1", "buy 1000 ALFA 9.90")
        for start in range(0, 1_000, 50):
            await bolt.send(b"".join(bolt.order_frame(f"B{n}", "sell 1 ALFA 9.90") for n in range(start, start + 50)))
            await acme.frames(50)
            await bolt.frames(100)
        assert not running.is_live("ACME-DC")
        frames: list[str] = []
        while len(frames) < 3_000:
            assert running.connection("ACME-DC").transport.get_write_buffer_size() < 4 * 65_536
            frames += await client.frames(100)
        frames += await read_rest(running, client)
        for name in ("S", "T"):
            assert values(select(frames, f"|568={name}|"), 630) == [str(n) for n in range(2, 1_002)]


async def test_updates_wait_for_a_lagging_journal() -> None:
    """A failover skips only `unsettled_seq_nums`, however many subscriptions a fill matches."""
    async with venue(unsettled_seq_nums=100) as running:
        acme, bolt, client = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
        for number in range(10):
            await ask(client, "263=1|", f"S{number}")
        await bolt.send(b"".join(bolt.order_frame(f"B{n}", "sell 1 ALFA 9.90") for n in range(20)))
        await bolt.frames(20)
        await until(lambda: running.is_live("ACME-DC"))
        store, not_durable = running.session("ACME-DC").owned.store, []
        store_output = store.store_output
        store.store_output = lambda: not_durable.append(store.count_not_durable()) or store_output()
        await acme.order("A1", "buy 20 ALFA 9.90")
        assert len(await read_captures(client, 200)) == 200
        assert 50 < max(not_durable) <= 100


async def test_update_that_finds_no_room_is_sent_although_the_session_stays_live(
    running: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Output that waits for the journal can use up the room without suspending live delivery."""
    acme, bolt, client = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
    await ask(client, "263=1|")
    await until(lambda: running.is_live("ACME-DC"))
    monkeypatch.setattr(OwnedSession, "room_bytes", 0)
    await trade(running, acme, bolt, 2)
    assert sorted(values(select(await read_rest(running, client)), 11)) == ["A0", "A1"]


async def test_resend_repeats_the_updates_and_the_subscription_continues(running: Venue) -> None:
    acme, bolt, client = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
    await client.send(client.frame("AD", "568=S|569=0|263=1|"))
    frames = await client.frames(1)
    await trade(running, acme, bolt, 1)
    frames += await client.frames(3)
    await client.send(client.frame("2", "7=2|16=0|"))
    assert await client.frames(4) == as_resent(frames)
    await trade(running, acme, bolt, 1, start=1)
    assert values(select(await read_rest(running, client)), 11) == ["A1"]


@pytest.mark.parametrize("event", ["disconnect", "failover", "reset", "reset in mid-session"])
async def test_next_logon_announces_the_end_and_a_new_subscription_has_what_was_missed(
    running: Venue, event: str
) -> None:
    acme, bolt, client = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
    await ask(client, "263=1|")
    await trade(running, acme, bolt, 1)
    last = await read_captures(client, 1)
    since = re.findall(rb"\x0160=([^\x01]+)", client.received)[-1].decode()
    if event == "failover":
        await running.fail_over()
        acme, bolt = await running.logged_on("ACME-2"), await running.logged_on("BOLT-2")
        client = await running.logging_on("ACME-DC", client.number)
        await client.frames(1)
    elif event == "reset in mid-session":
        client.number = 1
        await client.log_on(f"{LOGON}141=Y|")
        await client.frames(1)
    else:
        client.vanish()
        await running.released("ACME-DC")
        is_reset = event == "reset"
        client = await (running.logged_on("ACME-DC") if is_reset else running.reconnect(client, numbers(last)[0] + 1))
    assert report((await client.frames(1))[0]) == ENDED
    await trade(running, acme, bolt, 1, start=1)
    rest = await read_rest(running, client)
    assert select(rest, "35=AQ|") == []
    assert values(select(rest), 11) == ["A0"] * event.startswith("reset")  # it was not acknowledged

    assert "|748=2|749=0|750=0|" in await ask(client, f"263=1|580=1|60={since}|")
    await trade(running, acme, bolt, 1, start=2)
    assert values(await read_captures(client, 3), 11) == ["A0", "A1", "A2"]


async def test_the_end_of_a_subscription_is_announced_once(running: Venue) -> None:
    client = await running.logged_on("ACME-DC")
    await ask(client, "263=1|")
    await ask(client, "263=1|", "T")
    await ask(client, "263=2|", "T")
    for expected in ([ENDED], []):
        await client.log_off()
        client = await running.reconnect(client, client.last_received() + 1)
        assert [*map(report, await client.heartbeat("end"))][:-1] == expected


async def test_a_day_end_is_announced_only_to_a_subscription_for_that_day(running: Venue) -> None:
    now = time.time_ns()
    running.passed_ns = DAY_NS - now % DAY_NS + DAY_NS // 2  # tomorrow at noon
    day = time.strftime("%Y%m%d", time.gmtime((now + running.passed_ns) // 10**9))
    await running.command("sym-1", "refdata", [encode(day_end_at(0))])
    acme, bolt, client = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
    await ask(client, "263=1|")
    await ask(client, f"263=1|580=1|75={day}|", "DAY")
    await trade(running, acme, bolt, 1)
    assert values(await read_captures(client, 2), 568) == ["S", "DAY"]
    running.passed_ns += DAY_NS
    await tick(running, 1)
    await trade(running, acme, bolt, 2, start=1)
    frames = await read_rest(running, client)
    assert values(frames, 568) == ["S", "S"]
    assert [*map(report, select(frames, "35=B|"))] == ["35=B|148=SUBSCRIPTION_PERIOD_ENDED|33=1|58=DAY|"]


async def test_updates_follow_a_scope_change(running: Venue) -> None:
    acme, bolt, client = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
    await ask(client, "263=1|")
    await trade(running, acme, bolt, 1)
    await running.configure("ACME-DC", scope_participants=("BOLT",))
    await trade(running, acme, bolt, 2, start=1)
    assert sorted(values(select(await read_rest(running, client)), 11)) == ["A0", "B1", "B2"]
