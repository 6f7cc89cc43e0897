"""Drop-copy dialects over real connections: resends keep the original dialect, and replay works by ApplSeqNum."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import groupby

import pytest

from gateway.clock import instant
from gateway.sessions.delivery.report_delivery import ReportDelivery
from gateway.sessions.journal_reader import read_runs_from
from tests.gateway.drop_copy.copies import HEADER, as_resent, trade
from tests.kit.fix_client import FixClient, numbers, utc_now, values
from tests.kit.in_process_venue import COPIES, Venue
from tests.kit.waiting import until

pytestmark = pytest.mark.long

EXTENDED = {"dialect": "extended"}
STRICT = {"dialect": "strict"}


def send_feed_heartbeat(running: Venue) -> None:
    """Make the feed heartbeat of ACME-DC due now."""
    owned = running.session("ACME-DC").owned
    owned.handler._feed_heartbeat_at = 0
    owned.on_time(instant())
    owned.handler._feed_heartbeat_at = None


@contextmanager
def stalled_replay(running: Venue) -> Iterator[None]:
    """Stall a replay to ACME-DC, once it has sent its acknowledgement and its first copies, until the block ends."""
    replay, acknowledgement = ReportDelivery.replay, running.next_out("ACME-DC")

    async def stall(*arguments: object) -> None:
        has_begun = running.next_out("ACME-DC") not in (acknowledgement, acknowledgement + 1)
        await (asyncio.sleep(0.01) if has_begun else replay(*arguments))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ReportDelivery, "replay", stall)
        yield


async def restart(running: Venue, options: dict[str, object], drop_copy: FixClient | None = None) -> FixClient:
    """Restart the gateway with new drop-copy options and log ACME-DC on."""
    await running.configure(*COPIES, **options)
    await running.restart_gateway()
    if drop_copy is None:
        return await running.logged_on("ACME-DC")
    drop_copy = await running.logging_on("ACME-DC", drop_copy.number)
    await drop_copy.until("35=A|")
    return drop_copy


@pytest.mark.parametrize("earlier", [STRICT, EXTENDED], ids=["strict", "extended"])
async def test_change_to_quickfixn_also_applies_to_resends(running: Venue, earlier: dict[str, object]) -> None:
    drop_copy = await restart(running, earlier)
    acme = await running.logged_on()
    await acme.order("A1", "buy 10 ALFA 9.90")
    await drop_copy.frames(1)
    drop_copy = await restart(running, {"dialect": "quickfixn"}, drop_copy)
    await drop_copy.send(drop_copy.frame("2", "7=2|16=2|"))
    assert "|115=ACME-1|116=sym-1/ACME|144=1|37=" in (await drop_copy.until("|43=Y|"))[-1]
    acme = await running.logged_on()
    await acme.order("A2", "buy 10 ALFA 9.90")
    assert "|115=ACME-1|116=sym-1/ACME|144=2|37=" in (await drop_copy.until("|11=A2|"))[-1]


async def test_resend_uses_the_original_dialect(running: Venue) -> None:
    drop_copy = await running.logged_on("ACME-DC")
    sent: list[str] = []
    for number, options in enumerate((STRICT, EXTENDED, STRICT)):
        if number:
            drop_copy = await restart(running, options, drop_copy)
        acme = await running.logged_on()
        await acme.order(f"A{number}", "buy 10 ALFA 9.90")
        sent += await drop_copy.frames(1)
        if options is EXTENDED:
            await drop_copy.send(drop_copy.frame("BW", "1346=R1|1347=0|1351=1|1355=sym-1/ACME|1182=1|1183=2|"))
            sent += await drop_copy.frames(4)
    strict, extended = "|115=ACME-1|627=1|628=sym-1/ACME|630=", "|115=ACME-1|1180=sym-1/ACME|1181="
    assert [strict in frame for frame in sent] == [True, False, False, False, False, False, True]
    assert [extended in frame for frame in sent] == [False, True, False, True, True, False, False]
    await drop_copy.send(drop_copy.frame("2", "7=2|16=0|"))
    resent = await drop_copy.frames(len(sent) + 2)
    assert [frame for frame in resent if not frame.startswith("35=4|")] == as_resent(sent)
    owned = running.session("ACME-DC").owned
    assert owned is not None
    journal = (
        running.gateway._clients["session"],
        "ACME-DC",
        owned.journal.position,
        owned.fix.sequence_index,
    )
    wire_formats = [run.wire_format async for run in read_runs_from(*journal, 1)]
    assert [wire_format for wire_format, _ in groupby(wire_formats)] == [
        ("FIX.4.4", "strict", 6), ("FIX.4.4", "extended", 6), ("FIX.4.4", "strict", 6),
    ]  # fmt: skip


async def test_replay_by_appl_seq_num_with_concurrent_requests(running: Venue) -> None:
    drop_copy = await restart(running, EXTENDED)
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await trade(running, acme, bolt, 2)
    copied = await drop_copy.frames(4)
    query = "1346=R1|1347=0|1351=2|1355=sym-1/ACME|1355=sym-2/ACME|"
    await drop_copy.send(
        drop_copy.frame("BW", query)
        + drop_copy.frame("BW", "1346=R2|1347=0|")
        + drop_copy.frame("BW", "1346=R3|1347=2|")
    )
    responses = await drop_copy.until("|1426=3|")
    assert [frame[:5] for frame in responses].count("35=BX") == 3
    assert [frame for frame in responses if "|1346=R2|" in frame and "|58=REPLAY_UNDER_WAY: " in frame]
    replayed = [frame for frame in responses if frame.startswith("35=8|")]
    assert values(responses, 1349) == ["4"]
    expected = sorted(values(copied, 17))
    assert sorted(values(replayed, 17)) == expected
    assert all("|52=T|97=Y|115=ACME-1|1180=" in frame and "|1352=Y|37=" in frame for frame in replayed)
    # A reused request ID is treated as a new request.
    await drop_copy.send(drop_copy.frame("BW", query))
    second = await drop_copy.until("|1426=3|")
    assert sorted(values(second, 17)) == expected
    await drop_copy.send(drop_copy.frame("2", "7=2|16=0|"))
    assert await drop_copy.frames(len(copied) + len(responses) + len(second)) == as_resent(
        [*copied, *responses, *second]
    )


async def test_strict_dialect_rejects_application_message_request(running: Venue) -> None:
    drop_copy = await running.logged_on("ACME-DC")
    await drop_copy.send(drop_copy.frame("BW", "1346=R1|1347=0|1351=2|1355=sym-1/ACME|1355=sym-2/ACME|"))
    assert await drop_copy.frames(1) == [
        "35=3|49=ORDINAL|56=ACME-DC|34=2|52=T|45=2|372=BW|373=11|"
        "58=INVALID_MSG_TYPE: no such MsgType(35) in this FIX version|"
    ]


async def test_burst_of_maximum_size_requests_is_answered(running: Venue) -> None:
    drop_copy = await restart(running, EXTENDED)
    ranges = "".join(f"1355=sym-1/{number:058d}|" for number in range(900))
    requests = [drop_copy.frame("BW", f"1346=R{number}|1347=0|1351=900|{ranges}") for number in range(9)]
    await drop_copy.send(b"".join(requests))
    responses = await drop_copy.frames(9)
    assert values(responses, 1346) == [f"R{number}" for number in range(9)]
    assert all("|1348=1|1349=0|1351=900|" in frame for frame in responses)
    too_long = "R" * 65
    await drop_copy.send(
        drop_copy.frame("BW", f"1346={too_long}|1347=0|") + drop_copy.frame("AD", f"568={too_long}|569=0|")
    )
    assert [HEADER.sub("", frame) for frame in await drop_copy.frames(2)] == [
        f"45={number}|371={tag}|372={msg_type}|373=5|"
        "58=VALUE_INCORRECT: value is incorrect for this tag (longer than 64 bytes)|"
        for number, tag, msg_type in ((11, 1346, "BW"), (12, 568, "AD"))
    ]


async def test_long_replay_does_not_delay_live_drop_copies(running: Venue) -> None:
    drop_copy = await restart(running, EXTENDED)
    acme = await running.logged_on()
    orders = 300
    await acme.send(b"".join(acme.order_frame(f"A{number}", "buy 1 ALFA 9.90") for number in range(orders)))
    await drop_copy.until(f"|11=A{orders - 1}|")
    for attempt in range(3):
        with stalled_replay(running):
            await drop_copy.send(drop_copy.frame("BW", f"1346=R{attempt}|1347=0|"))
            await drop_copy.until("|1349=")
            await acme.order(f"LIVE{attempt}", "buy 1 ALFA 9.90")
            before = await drop_copy.until(f"|11=LIVE{attempt}|")
        rest = await drop_copy.until("|1426=3|")
        assert len(before) + len(rest) == orders + attempt + 2
        assert numbers(before + rest) == list(range(numbers(before)[0], numbers(rest)[-1] + 1))
    await until(lambda: running.is_live("ACME-DC"))


async def test_reset_redelivers_drop_copies_but_not_replays(running: Venue) -> None:
    drop_copy = await restart(running, EXTENDED)
    acme = await running.logged_on()
    await acme.order("A1", "buy 10 ALFA 9.90")
    copied = await drop_copy.frames(1)
    await drop_copy.send(drop_copy.frame("BW", "1346=R1|1347=0|"))
    await drop_copy.until("|1426=3|")
    drop_copy.vanish()
    await running.released("ACME-DC")
    drop_copy = await running.logged_on("ACME-DC")
    assert await drop_copy.frames(1) == [copied[0].replace("|52=T|", "|52=T|97=Y|")]
    await until(lambda: running.is_live("ACME-DC"))
    assert len(await drop_copy.heartbeat("END")) == 1


async def test_reset_in_mid_session_ends_a_replay(running: Venue) -> None:
    drop_copy = await restart(running, EXTENDED)
    acme = await running.logged_on()
    orders = 1_000
    await acme.send(b"".join(acme.order_frame(f"A{number}", "buy 1 ALFA 9.90") for number in range(orders)))
    await drop_copy.until(f"|11=A{orders - 1}|")
    with stalled_replay(running):
        await drop_copy.send(drop_copy.frame("BW", "1346=R1|1347=0|"))
        await drop_copy.until("|1352=Y|")
        drop_copy.number = 1
        await drop_copy.log_on("98=0|108=30|141=Y|554=demo|")
        assert "3" not in values(await drop_copy.until("35=A|"), 1426)
    await drop_copy.send(drop_copy.frame("BW", "1346=R2|1347=0|"))
    after = await drop_copy.until("|1426=3|")
    assert values(after, 1346) == ["R2", "R2"]
    assert len(values(after, 1352)) == orders


async def test_resend_gap_fills_feed_heartbeats_but_not_drop_copies(running: Venue) -> None:
    drop_copy = await restart(running, {"dialect": "extended", "feed_heartbeat_s": 1})
    acme = await running.logged_on()
    await acme.order("A1", "buy 10 ALFA 9.90")
    (copied,) = await drop_copy.frames(1)
    (feed_heartbeat,) = await drop_copy.frames(1)
    assert feed_heartbeat.startswith("35=BY|49=ORDINAL|56=ACME-DC|34=3|52=T|1356=")
    assert "|1426=2|1351=1|1355=sym-1/ACME|1357=1|58=sym-1/ACME position 1 day " in feed_heartbeat
    await drop_copy.send(drop_copy.frame("2", "7=2|16=3|"))
    assert (await drop_copy.until("|36="))[-2:] == [
        *as_resent([copied]), "35=4|49=ORDINAL|56=ACME-DC|34=3|52=T|43=Y|122=T|123=Y|36=4|",
    ]  # fmt: skip


async def test_feed_heartbeats_continue_during_a_replay(running: Venue) -> None:
    drop_copy = await restart(running, EXTENDED)
    acme = await running.logged_on()
    orders = 1_000
    await acme.send(b"".join(acme.order_frame(f"A{number}", "buy 1 ALFA 9.90") for number in range(orders)))
    await drop_copy.until(f"|11=A{orders - 1}|")
    with stalled_replay(running):
        await drop_copy.send(drop_copy.frame("BW", "1346=R1|1347=0|"))
        await drop_copy.until("|1349=1000|")
        assert not running.is_live("ACME-DC")
        send_feed_heartbeat(running)
        before = await drop_copy.until("|1426=2|")
    rest = await drop_copy.until("|1426=3|")
    assert len(before) + len(rest) == orders + 2
    assert len(rest) > 1


async def test_feed_heartbeat_waits_for_the_backlog(running: Venue) -> None:
    acme = await running.logged_on()
    orders = 1_000
    await acme.send(b"".join(acme.order_frame(f"A{number}", "buy 1 ALFA 9.90") for number in range(orders)))
    await acme.frames(orders)
    drop_copy = await restart(running, EXTENDED)
    send_feed_heartbeat(running)
    sent = await drop_copy.frames(orders + 1)
    assert [frame[:5] for frame in sent] == ["35=8|"] * orders + ["35=BY"]
    assert "|1355=sym-1/ACME|1357=1000|" in sent[-1]


async def test_replay_has_the_canceled_orders_but_not_the_mass_cancel_report(running: Venue) -> None:
    drop_copy = await restart(running, EXTENDED)
    acme = await running.logged_on()
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.send(acme.frame("q", f"11=M1|530=7|60={utc_now()}|"))
    copied = await drop_copy.until("35=r|")
    await drop_copy.send(drop_copy.frame("BW", "1346=R1|1347=0|"))
    replayed = await drop_copy.until("|1426=3|")
    assert values(replayed, 17) == values(copied, 17)
    assert [frame[:5] for frame in replayed] == ["35=BX", "35=8|", "35=8|", "35=BY"]
