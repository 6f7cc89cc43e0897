"""Drop-copy sessions receive every order-entry report, even across failures."""

import re

import pytest
from msgspec import structs

from exchange.records.codec import encode
from exchange.records.partitions import SESSION
from exchange.records.platform.session_journal import SessionState, StateChangeReason, decode_journal_record
from gateway.transport.held_input import PauseReason
from tests.gateway.drop_copy.copies import HOP, as_resent, original, report, totals, trade
from tests.gateway.sessions.delivery.segments import remove, report_only_segments, reports_in_closed_segments
from tests.kit.fix_client import FixClient, numbers, utc_now, values
from tests.kit.in_process_venue import COPIES, PASSWORD_HASH, SYMBOL_PARTITIONS, Venue, venue
from tests.kit.records import participant_set, session_set
from tests.kit.waiting import until


async def test_every_report_is_copied_across_two_user_partitions(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    before = await trade(running, acme, bolt, 3)
    drop_copy = await running.logged_on("ALL-DC")
    copied = await drop_copy.frames(len(before))
    assert sorted(map(original, copied)) == sorted(before)
    await until(lambda: running.is_live("ALL-DC"))
    live = await trade(running, acme, bolt, 3, start=3)
    copied += await drop_copy.frames(len(live))
    assert sorted(map(original, copied)) == sorted(before + live)
    assert numbers(copied) == list(range(2, 2 + len(copied)))
    last_numbers: dict[str, int] = {}
    for frame in copied:
        _, stream, seq_num = HOP.findall(frame)[0]
        assert int(seq_num) > last_numbers.get(stream, 0)
        last_numbers[stream] = int(seq_num)
    assert sorted(last_numbers) == ["sym-1/ACME", "sym-1/BOLT", "sym-2/ACME", "sym-2/BOLT"]


def last_state_change(running: Venue) -> int | None:
    """Return the state change reason of the session partition's last record, or None if it is not a state record."""
    record = decode_journal_record(running.durable(SESSION)[-1].payload)
    return record.reason if isinstance(record, SessionState) else None


async def test_new_gateway_resumes_the_session_from_the_streams(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    drop_copy = await running.logged_on("ALL-DC")
    delivered = await trade(running, acme, bolt, 4)
    copied = await drop_copy.frames(len(delivered))
    await running.restart_gateway()
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.frames(8)
    await bolt.frames(8)
    later = await trade(running, acme, bolt, 2, start=4)
    drop_copy = await running.logging_on("ALL-DC", 2)
    assert numbers(await drop_copy.frames(1)) == [2 + len(copied)]
    copied += await drop_copy.frames(len(later))
    assert sorted(map(original, copied)) == sorted(delivered + later)
    assert numbers(copied)[len(delivered) :] == list(range(3 + len(delivered), 3 + len(copied)))
    await drop_copy.send(drop_copy.frame("2", "7=1|16=0|"))
    resent = [frame for frame in await drop_copy.frames(2 + len(copied)) if not frame.startswith("35=4|")]
    assert resent == as_resent(copied)


async def test_reset_redelivers_unacknowledged_drop_copies_with_poss_resend(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    drop_copy = await running.logged_on("ALL-DC")
    delivered = await trade(running, acme, bolt, 2)
    copied = await drop_copy.frames(len(delivered))
    drop_copy.vanish()
    await running.released("ALL-DC")
    drop_copy = await running.logged_on("ALL-DC")
    redelivered = await drop_copy.frames(len(delivered))
    assert sorted(map(original, redelivered)) == sorted(map(original, copied))
    assert all("|52=T|97=Y|115=" in frame for frame in redelivered)


async def test_session_is_rejected_on_the_wrong_port(running: Venue) -> None:
    drop_copy_port = running.fix_port("ACME-DC").acceptor.port
    for comp_id, port in (("ACME-DC", running.port), ("ACME-1", drop_copy_port), ("ACME-MD", running.port)):
        client = await FixClient.connect(port, comp_id)
        await client.log_on()
        assert await client.until_closed() == []
    wrong = "WRONG_PORT: the session belongs to another port"
    assert [(logon.session, logon.reason) for logon in running.gateway.status().rejected_logons] == [
        ("ACME-DC", f"{wrong} (use the drop_copy port, 9002)"),
        ("ACME-1", f"{wrong} (use the order_entry port, 9001 or 9011)"),
        ("ACME-MD", f"{wrong} (use the market_data port, 9003)"),  # of another gateway
    ]


async def test_trade_replay_is_followed_by_live_drop_copies(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    drop_copy = await running.logged_on("ACME-DC")
    await trade(running, acme, bolt, 3)
    copied = await drop_copy.frames(6)
    fills = [frame for frame in copied if "|150=F|" in frame]
    await drop_copy.send(drop_copy.frame("AD", "568=R1|569=0|"))
    response = await drop_copy.frames(4)
    assert response[0] == "35=AQ|49=ORDINAL|56=ACME-DC|34=8|52=T|568=R1|569=0|748=3|749=0|750=0|"
    for tag in (17, 527, 630, 31, 32):
        assert sorted(values(response[1:], tag)) == sorted(values(fills, tag))
    assert numbers(response) == [8, 9, 10, 11]
    await drop_copy.send(drop_copy.frame("AD", "568=R2|569=2|"))
    response += await drop_copy.frames(1)
    assert values(response[-1:], 750) == ["2"]
    await trade(running, acme, bolt, 1, start=3)
    later = await drop_copy.frames(2)
    assert numbers(later) == [13, 14]
    await drop_copy.send(drop_copy.frame("2", "7=2|16=0|"))
    assert await drop_copy.frames(13) == as_resent([*copied, *response, *later])


async def test_status_requests_are_answered_and_orders_are_rejected(running: Venue) -> None:
    acme = await running.logged_on()
    drop_copy = await running.logged_on("ACME-DC")
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.order("A2", "buy 10 GAMA 9.90")
    await drop_copy.frames(2)
    await drop_copy.send(drop_copy.frame("H", "11=A1|55=ALFA|54=1|"))
    (status,) = await drop_copy.frames(1)
    assert (values([status], 150), values([status], 11), numbers([status])) == (["I"], ["A1"], [4])
    await drop_copy.order("A3", "buy 10 ALFA 9.90")
    (reject,) = await drop_copy.frames(1)
    assert reject.startswith("35=j|49=ORDINAL|56=ACME-DC|34=5|52=T|45=3|372=D|379=A3|380=6|58=NOT_ON_A_DROP_COPY: ")
    await drop_copy.send(drop_copy.frame("AF", "584=M1|585=7|"))
    listed = await drop_copy.frames(3)
    assert sorted(values(listed, 11)) == ["A1", "A2"]
    assert values(listed, 912) == ["Y"]
    await drop_copy.send(drop_copy.frame("2", "7=4|16=0|"))
    assert await drop_copy.frames(5) == as_resent([status, reject, *listed])
    assert running.session("ACME-DC").in_flight == 0


async def test_session_scope_limits_status_responses(running: Venue) -> None:
    await running.configure("ACME-DC", scope_participants=[], scope_sessions=["ACME-2"])
    acme, other = await running.logged_on(), await running.logged_on("ACME-2")
    drop_copy = await running.logged_on("ACME-DC")
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.frames(1)
    await other.order("A2", "buy 10 ALFA 9.90")
    assert values(await drop_copy.frames(1), 11) == ["A2"]
    await drop_copy.send(drop_copy.frame("H", "11=A1|55=ALFA|54=1|") + drop_copy.frame("H", "11=A2|55=ALFA|54=1|"))
    unknown, known = await drop_copy.frames(2)
    assert "|39=8|" in unknown
    assert "|58=UNKNOWN_ORDER: " in unknown
    assert "|39=0|" in known
    await drop_copy.send(drop_copy.frame("AF", "584=M1|585=7|"))
    assert values(await drop_copy.frames(2), 11) == ["A2"]
    assert running.session("ACME-DC").in_flight == 0


async def test_status_request_is_answered_once_across_failover(running: Venue) -> None:
    acme, drop_copy = await running.logged_on(), await running.logged_on("ACME-DC")
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.order("A2", "buy 10 GAMA 9.90")
    await drop_copy.frames(2)
    await running.stop_client("partitioner")
    request_seq_num, following = drop_copy.number, drop_copy.number + 2
    await drop_copy.send(drop_copy.frame("AF", "584=M1|585=7|"))
    await until(lambda: running.session("ACME-DC").in_flight == 2)
    await until(lambda: all(writer.durable for writer in running.session("ACME-DC").owned.handler._writers.values()))
    await running.fail_over()
    running.start_partitioner()
    drop_copy = await running.logging_on("ACME-DC", drop_copy.number)
    delivered = await drop_copy.until("35=2|")
    assert f"|7={request_seq_num}|" in delivered[-1]
    drop_copy.number, poss_dup = request_seq_num, f"43=Y|122={utc_now()}|"
    await drop_copy.send(drop_copy.frame("AF", f"{poss_dup}584=M1|585=7|"))
    await drop_copy.send(drop_copy.frame("4", f"{poss_dup}123=Y|36={following}|"))
    delivered += await drop_copy.until("|912=Y|") if not values(delivered, 912) else []
    delivered += await drop_copy.heartbeat("all")
    assert sorted(values([frame for frame in delivered if "|584=M1|" in frame], 11)) == ["A1", "A2"]
    assert values(delivered, 911) == ["2"]


async def test_the_report_of_a_mass_cancel_is_copied_once(running: Venue) -> None:
    acme = await running.logged_on()
    drop_copy = await running.logged_on("ACME-DC")
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.order("A2", "buy 10 GAMA 9.90")
    await acme.send(acme.frame("q", f"11=M1|530=7|60={utc_now()}|"))
    delivered = [("ACME-1", report(frame)) for frame in await acme.until("35=r|")]
    copied = await drop_copy.until("35=r|")
    assert sorted(map(original, copied)) == sorted(delivered)
    await running.restart_gateway()
    drop_copy = await running.logging_on("ACME-DC", 2)
    assert numbers(await drop_copy.frames(1)) == [7]
    assert numbers(await drop_copy.heartbeat("A")) == [8]


@pytest.mark.parametrize(("answering", "symbol"), [("sym-1", "ALFA"), ("sym-2", "GAMA")])
async def test_mass_cancel_that_is_half_answered_at_a_failover_is_copied(
    running: Venue, answering: str, symbol: str
) -> None:
    acme, drop_copy = await running.logged_on(), await running.logged_on("ACME-DC")
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.order("A2", "buy 10 GAMA 9.90")
    await drop_copy.frames(2)
    await running.stop_client("matcher")
    running.start_matcher((answering,))
    await acme.send(acme.frame("q", f"11=M1|530=7|60={utc_now()}|"))
    await acme.order("A3", f"buy 10 {symbol} 9.90")
    await drop_copy.until("|11=A3|")
    await running.fail_over()
    await running.stop_client("matcher")
    running.start_matcher()
    await (await running.logging_on("ACME-1", acme.number)).until("35=r|")
    drop_copy = await running.logging_on("ACME-DC", 2)
    await drop_copy.frames(2)  # the Logon, and the other order's cancel
    await until(lambda: running.is_live("ACME-DC"))
    *copied, _ = await drop_copy.heartbeat("A")
    assert (values(copied, 11), values(copied, 533)) == (["M1"], ["2"])


async def test_feed_heartbeat_totals_survive_failover(running: Venue) -> None:
    await running.configure(*COPIES, feed_heartbeat_s=1)
    await running.restart_gateway()
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    drop_copy = await running.logged_on("ALL-DC")
    await trade(running, acme, bolt, 2)
    copied = await drop_copy.frames(8)
    for count in (8, 16):
        (news,) = (await drop_copy.until("|148=BEACON|"))[-1:]
        (text,) = values([news], 58)
        parts = text.split("; ")
        assert len(copied) == count
        assert [part.split(" ")[0] for part in parts] == ["sym-1/ACME", "sym-1/BOLT", "sym-2/ACME", "sym-2/BOLT"]
        for part in parts:
            assert totals(copied, part.split(" ")[0]) in part
        if count == 8:
            await running.restart_gateway()
            acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
            await acme.frames(4)
            await bolt.frames(4)
            drop_copy = await running.logging_on("ALL-DC", 2)
            await drop_copy.frames(1)
            await trade(running, acme, bolt, 2, start=2)
            copied += await drop_copy.frames(8)


async def test_scope_change_affects_only_later_events(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await running.configure("ACME-DC", scope_participants=("CRUX",))
    await trade(running, acme, bolt, 1)  # before it is in scope, so not copied
    await running.configure("ACME-DC", scope_participants=("ACME",))
    drop_copy = await running.logged_on("ACME-DC")
    first = [pair for pair in await trade(running, acme, bolt, 2, start=1) if pair[0] == "ACME-1"]
    copied = await drop_copy.frames(len(first))
    assert sorted(map(original, copied)) == sorted(first)
    await running.configure("ACME-DC", scope_participants=("BOLT",))
    await until(lambda: running.session("ACME-DC").owned.handler.reports.streams()[-1].drop_copies)
    second = [pair for pair in await trade(running, acme, bolt, 2, start=3) if pair[0] == "BOLT-1"]
    later = await drop_copy.frames(len(second))
    assert sorted(map(original, later)) == sorted(second)
    await drop_copy.send(drop_copy.frame("2", "7=2|16=0|"))
    assert await drop_copy.frames(len(copied) + len(later)) == as_resent(copied + later)


async def test_order_without_account_gets_the_session_default(running: Venue) -> None:
    served = running.session("ACME-1")
    served.entry = structs.replace(served.entry, default_account="A7")
    acme = await running.logged_on()
    await acme.order("A1", "buy 10 ALFA 9.90")
    assert values(await acme.frames(1), 1) == ["A7"]


async def test_history_removed_before_logon_is_reported() -> None:
    async with venue(segment_bytes=1_000, block_bytes=1_000, record_bytes=1_000, recent_bytes=1) as running:
        acme = await running.logged_on()
        reports = await reports_in_closed_segments(running, acme)
        remove(report_only_segments(running))
        drop_copy = await running.logged_on("ACME-DC")
        delivered = await drop_copy.until(f"|11=A{len(reports) - 1}|")
        lost: list[int] = []
        for frame in delivered:
            for first, last in re.findall(r"\|148=HISTORY_REMOVED\|33=1\|58=sym-1/ACME (\d+) to (\d+)\|", frame):
                lost += range(int(first), int(last) + 1)
        assert lost
        assert sorted(lost + [int(seq_num) for seq_num in values(delivered, 630)]) == list(range(1, len(reports) + 1))


async def test_participant_in_a_new_user_partition_is_copied_from_the_start(running: Venue) -> None:
    drop_copy = await running.logged_on("ACME-DC")
    await until(lambda: running.is_live("ACME-DC"))
    for partition in SYMBOL_PARTITIONS:
        await running.command(partition, "refdata", [encode(participant_set("DUNE", "user-3"))])
    await running.configure("ACME-DC", scope_participants=("ACME", "DUNE"))
    added = encode(session_set("DUNE-1", PASSWORD_HASH))
    await running.command("sym-1", "refdata", [added])
    await until(lambda: "DUNE-1" in running.fix_port().registry.sessions)
    dune = await running.logged_on("DUNE-1")
    await dune.order("D1", "buy 10 ALFA 9.90")
    delivered = [("DUNE-1", report(frame)) for frame in await dune.frames(1)]
    assert list(map(original, await drop_copy.frames(1))) == delivered


async def test_cancel_on_disconnect_does_not_apply_to_drop_copy(running: Venue) -> None:
    acme = await running.logged_on()
    await acme.order("A1", "buy 10 ALFA 9.90")
    drop_copy = await running.logging_on("ACME-DC", body="98=0|108=30|554=demo|8013=Y|")
    await drop_copy.send(drop_copy.frame("H", "11=A1|55=ALFA|54=1|"))
    assert values(await drop_copy.frames(3), 150) == ["0", "I"]
    drop_copy.vanish()
    await until(lambda: last_state_change(running) == StateChangeReason.YIELDED)  # the session is released


async def test_unpublished_status_requests_are_not_in_flight(running: Venue) -> None:
    drop_copy = await running.logged_on("ACME-DC")
    running.hold_disk("sym-1")  # the order stream for status requests is never claimed
    await drop_copy.send(b"".join(drop_copy.frame("H", f"11=A{n}|55=ALFA|54=1|") for n in range(9)))
    await until(lambda: running.connection("ACME-DC").is_paused_for(PauseReason.STATUS_REQUESTS))
    running.connection("ACME-DC").abort()
    assert running.session("ACME-DC").in_flight == 0
