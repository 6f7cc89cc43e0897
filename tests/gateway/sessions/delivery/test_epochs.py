"""A new epoch of the user partition is invisible to clients: no report is lost or duplicated."""

import pytest

from exchange.records.partitions import SESSION
from exchange.records.platform.session_journal import StateChangeReason
from tests.kit.fix_client import numbers, values
from tests.kit.in_process_venue import Venue
from tests.kit.waiting import until


@pytest.mark.parametrize("partitioner", ["lives on", "starts afresh"])
async def test_a_torn_tail_of_the_log_is_invisible_to_clients(partitioner: str, running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.order("A1", "buy 100 ALFA 9.90")
    reports = await acme.frames(1)
    await bolt.order("B1", "sell 1 ALFA 9.90")
    reports += await acme.frames(1)
    await bolt.frames(2)
    running.hold_disk("user-1")
    await bolt.order("B2", "sell 1 ALFA 9.90")
    reports += await acme.frames(1)
    lost = running.sequencer.appenders["user-1"].end
    await running.crash()
    if partitioner == "starts afresh":
        await running.stop_client("partitioner")
    await running.start_sequencer()
    assert running.sequencer.appenders["user-1"].end < lost
    # The gateway is still reconnecting to the sequencer, so it retains this order and publishes it later.
    await bolt.order("B3", "sell 1 ALFA 9.90")
    if partitioner == "starts afresh":
        running.start_partitioner()
    reports += await acme.frames(1)
    assert numbers(reports) == [2, 3, 4, 5]
    assert values(reports, 14) == ["0", "1", "2", "3"]
    assert values(await bolt.frames(4), 150) == ["0", "F", "0", "F"]
    await acme.send(acme.frame("2", "7=2|16=0|"))
    resent = [text.replace("|52=T|", "|52=T|43=Y|122=T|", 1) for text in reports]
    assert await acme.frames(4) == resent
    assert [running.session(name).in_flight for name in ("ACME-1", "BOLT-1")] == [0, 0]


async def test_republished_report_is_not_duplicated_after_failover(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.order("A1", "buy 100 ALFA 9.90")
    running.hold_disk("user-1")
    await bolt.order("B1", "sell 1 ALFA 9.90")
    assert values(await acme.frames(2), 150) == ["0", "F"]
    await running.crash()
    await running.stop_client("partitioner")
    await running.start_sequencer()
    await acme.log_off()
    await running.released()
    await running.restart_gateway()
    acme = await running.logging_on(number=acme.number)
    (answer,) = await acme.frames(1)
    running.start_partitioner()
    await until(running.is_live)
    await acme.order("A2", "buy 1 ALFA 9.80")
    (report,) = await acme.frames(1)
    assert (numbers([report]), values([report], 11)) == ([numbers([answer])[0] + 1], ["A2"])


async def test_sequencer_restarts_under_load_neither_lose_nor_duplicate_reports(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.order("A1", "buy 9000 ALFA 9.90")
    await acme.frames(1)
    for round_ in range(4):
        sold = range(round_ * 500, round_ * 500 + 500)
        await bolt.send(b"".join(bolt.order_frame(f"B{n}", "sell 1 ALFA 9.90") for n in sold))
        await until(lambda: running.session("BOLT-1").in_flight)
        await running.stop_sequencer()
        await running.start_sequencer()
    fills = await acme.frames(2_000)
    assert values(fills, 14) == [str(n) for n in range(1, 2_001)]
    assert numbers(fills) == list(range(3, 2_003))
    answers = await bolt.frames(4_000)
    assert sorted(values(answers, 150)) == ["0"] * 2_000 + ["F"] * 2_000
    assert len(set(values(answers, 17))) == 4_000
    await until(lambda: running.session("BOLT-1").in_flight == 0)


async def test_logon_during_a_sequencer_outage_is_answered_with_the_backlog(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.order("A1", "buy 100 ALFA 9.90")
    await acme.frames(1)
    await acme.log_off()
    await bolt.order("B1", "sell 1 ALFA 9.90")
    await bolt.frames(2)
    await running.stop_sequencer()
    await running.released()
    acme = await running.logging_on(number=acme.number)
    await acme.order("A2", "buy 1 ALFA 9.80")
    await until(lambda: [*running.fix_port().acceptor.connections][-1]._tasks)  # the Logon is being checked
    await running.start_sequencer()
    answer, *reports = await acme.frames(3)
    assert answer == "35=A|49=ORDINAL|56=ACME-1|34=5|52=T|98=0|108=30|"
    assert (numbers(reports), values(reports, 11)) == ([6, 7], ["A1", "A2"])
    assert numbers(await acme.heartbeat("NOTHING ELSE")) == [8]


async def test_mid_session_reset_is_answered_once_it_is_durable(running: Venue) -> None:
    acme, other = await running.logged_on(), await running.logged_on("ACME-2")
    running.hold_disk(SESSION)
    acme.number = 1
    await acme.log_on("98=0|108=30|141=Y|554=demo|")
    await until(lambda: running.fix().sequence_index == 2)
    assert len(await other.heartbeat("APPENDED")) == 1  # a Heartbeat does not wait for the disk
    with pytest.raises(BlockingIOError):
        acme.socket.recv(1)
    running.disk.release()
    assert await acme.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|"]


async def test_reset_during_replay_skips_no_report(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.order("A1", "buy 100 ALFA 9.90")
    await acme.frames(1)
    await acme.log_off()
    await bolt.order("B1", "sell 1 ALFA 9.90")
    await bolt.frames(2)
    await running.released()
    acme = await running.connect(number=acme.number)
    # The reset arrives during the replay of the fill. The first report was sent but not acknowledged.
    logon = acme.frame("A", "98=0|108=30|554=demo|")
    acme.number = 1
    await acme.send(logon + acme.frame("A", "98=0|108=30|141=Y|554=demo|"))
    reports = await acme.until("|150=F|")
    reports = reports[reports.index("35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|") + 1 :]
    assert (numbers(reports), values(reports, 150)) == ([2, 3], ["0", "F"])
    assert ["|97=Y|" in report for report in reports] == [True, False]


async def test_journal_counts_as_incomplete_while_the_sequencer_is_down(running: Venue) -> None:
    await running.logged_on()
    owned, acquirer = running.session().owned, running.gateway._acquirer
    assert owned is not None
    state = owned.journal.state.to_record(StateChangeReason.UPDATED, 1)
    assert acquirer._is_journal_complete(state, is_last=True)
    await running.stop_sequencer()
    assert not acquirer._is_journal_complete(state, is_last=True)
    await running.start_sequencer()
