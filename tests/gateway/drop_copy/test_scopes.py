"""A drop copy of part of a participant receives that part, and its feed heartbeats account for every report."""

import re

from exchange.records.trading.reference_data import SessionRemoved
from exchange.records.trading.user_stream import NotDelivered
from exchange.reference.drop_copy_scope import Scope, ScopeHistory
from gateway.drop_copy.feed_state import DropCopyFeedState
from gateway.messages.dictionary.wire_format import Dialect
from tests.gateway.drop_copy.copies import as_resent, original, set_desk_scope, trade
from tests.kit.fix_client import values
from tests.kit.in_process_venue import COPIES, Venue
from tests.kit.waiting import until
from tests.kit.wire import text


def test_quarantined_record_is_reported_as_not_delivered() -> None:
    scopes = ScopeHistory([(5, Scope(frozenset(), accounts=frozenset({("HOUSE", "ACME")})))])
    feed_state = DropCopyFeedState("DC", scopes, counts=False, state=b"", dialect=Dialect.STRICT)
    (batch,) = feed_state.on_records("sym-1/ACME", 6, [NotDelivered(40)], [None], 6)
    ((msg_type, body),) = batch.messages
    expected_text = "a quarantined record was skipped: an event may be missing"
    assert (msg_type, text(body)) == (b"B", f"627=1|628=sym-1/ACME|630=7|148=NOT_DELIVERED|33=1|58={expected_text}|")
    assert feed_state.render_resend("sym-1/ACME", 6, NotDelivered(40), Dialect.STRICT, False) == (msg_type, body)


async def test_scoped_drop_copies_survive_failover_and_resend(running: Venue) -> None:
    await set_desk_scope(running)
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    other = await running.logged_on("ACME-2")
    expected = await trade(running, acme, bolt, 3)  # before the drop-copy session logs on
    drop_copy = await running.logged_on("ALL-DC")
    copied = await drop_copy.frames(len(expected))
    await until(lambda: running.is_live("ALL-DC"))
    await other.order("OTHER", "buy 10 ALFA 9.80")
    expected += await trade(running, acme, bolt, 3, start=3)
    copied += await drop_copy.frames(len(expected) - len(copied))
    await running.restart_gateway()
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.frames(12)
    await bolt.frames(12)
    expected += await trade(running, acme, bolt, 2, start=6)
    drop_copy = await running.logging_on("ALL-DC", 2)
    await drop_copy.frames(1)
    copied += await drop_copy.frames(len(expected) - len(copied))
    assert sorted(map(original, copied)) == sorted(expected)
    await drop_copy.send(drop_copy.frame("2", "7=1|16=0|"))
    resent = [frame for frame in await drop_copy.frames(2 + len(copied)) if not frame.startswith("35=4|")]
    assert resent == as_resent(copied)


async def test_feed_heartbeat_and_replay_account_for_skipped_appl_seq_nums(running: Venue) -> None:
    await running.configure(*COPIES, dialect="extended", feed_heartbeat_s=1)
    await running.restart_gateway()
    await set_desk_scope(running)
    acme, other = await running.logged_on(), await running.logged_on("ACME-2")
    for number, member in enumerate((acme, other, acme, other)):
        await member.order(f"A{number}", "buy 10 ALFA 9.90")
        await member.frames(1)
    drop_copy = await running.logged_on("ALL-DC")
    *copied, heartbeat = await drop_copy.until("|1426=2|")
    assert (values(copied, 11), values(copied, 1181)) == (["A0", "A2"], ["1", "3"])
    assert re.findall(r"sym-1/ACME position (\d+) day \d+ from (\d+) reports (\d+)", heartbeat) == [("4", "1", "2")]
    await drop_copy.send(drop_copy.frame("BW", "1346=R1|1347=0|1351=1|1355=sym-1/ACME|1182=2|1183=4|"))
    response = await drop_copy.until("|1426=3|")
    assert (values(response, 1349), values(response, 11), values(response, 1181)) == (["1"], ["A2"], ["3"])


async def test_status_responses_are_scoped_and_use_no_appl_seq_num(running: Venue) -> None:
    await set_desk_scope(running)
    acme, other, bolt = [await running.logged_on(name) for name in ("ACME-1", "ACME-2", "BOLT-1")]
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.order("A2", "buy 10 GAMA 9.90")
    await other.order("O1", "buy 10 ALFA 9.80")
    await bolt.order("B1", "buy 10 ALFA 9.70")
    await other.frames(1)
    drop_copy = await running.logged_on("ALL-DC")
    await drop_copy.frames(3)
    responses = []
    for query in ("11=A1|55=ALFA|54=1|", "11=O1|55=ALFA|54=1|", "11=NONE|55=ALFA|54=1|"):
        await drop_copy.send(drop_copy.frame("H", f"128=ACME|{query}"))
        responses += await drop_copy.frames(1)
    assert values(responses, 39) == ["0", "8", "8"]
    assert responses[1].replace("|11=O1|", "|11=NONE|").partition("|37=")[2] == responses[2].partition("|37=")[2]
    await drop_copy.send(
        drop_copy.frame("AF", "128=ACME|584=M1|585=7|") + drop_copy.frame("AF", "128=BOLT|584=M2|585=7|")
    )
    lists = await drop_copy.frames(5)
    assert sorted(values(lists, 11)) == ["A1", "A2", "B1"]
    assert sorted(values(lists, 911)) == ["1", "2"]
    assert not re.findall(r"\|(?:628|797)=", "".join(responses + lists)), "a status response is not a drop copy"
    await until(lambda: running.is_live("ALL-DC"))
    assert running.session("ALL-DC").in_flight == 0
    await running.restart_gateway()
    drop_copy = await running.logging_on("ALL-DC", drop_copy.number)
    await drop_copy.frames(1)
    await drop_copy.send(drop_copy.frame("2", "7=5|16=12|"))
    assert await drop_copy.frames(8) == as_resent([*responses, *lists])


async def test_next_owner_of_a_comp_id_sees_nothing_of_the_former_one(running: Venue) -> None:
    acme, bolt, former = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
    await acme.order("A1", "buy 10 ALFA 9.90")
    assert values(await former.frames(1), 11) == ["A1"]
    await running.publish(SessionRemoved("ACME-DC"))
    await running.configure("ACME-DC", participant="BOLT", scope_participants=[])
    await bolt.order("B1", "buy 10 ALFA 9.80")
    await bolt.frames(1)
    await acme.order("A2", "buy 10 ALFA 9.70")
    await acme.frames(2)
    successor = await running.logging_on("ACME-DC")
    logon, copied = await successor.frames(2)
    assert (values([logon], 34), values([copied], 11)) == (["1"], ["B1"])
    await successor.send(successor.frame("2", "7=1|16=0|"))
    assert values(await successor.frames(2), 11) == ["B1"]
    assert "B1" not in values(await former.until_closed(), 11)  # it has ignored its Logout until now
