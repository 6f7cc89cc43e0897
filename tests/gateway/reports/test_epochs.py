"""A new epoch of the user partition in mid-stream is invisible to clients: no report is lost, none comes twice."""

import pytest

from exchange.records.partitions import SESSION
from exchange.records.platform.session_journal import StateChangeReason
from tests.gateway.fix_client import numbers, values
from tests.gateway.in_process_venue import on_uvloop, until, venue


@pytest.mark.parametrize("partitioner", ["lives on", "starts afresh"])
@on_uvloop
async def test_a_torn_tail_of_the_log_is_invisible_to_clients(partitioner: str) -> None:
    async with venue() as running:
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
        # Sent while the client of the gateway is on its way to the new sequencer: kept, and published there.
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


@on_uvloop
async def test_what_was_sent_and_comes_back_late_is_not_sent_again_by_another_gateway() -> None:
    async with venue() as running:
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
        await running.stop_gateway()
        await running.start_gateway()
        acme = await running.connect(number=acme.number)
        await acme.log_on()
        (answer,) = await acme.frames(1)
        running.start_partitioner()
        await until(lambda: running.session().live)
        await acme.order("A2", "buy 1 ALFA 9.80")
        (report,) = await acme.frames(1)
        assert (numbers([report]), values([report], 11)) == ([numbers([answer])[0] + 1], ["A2"])


@on_uvloop
async def test_restarts_of_the_sequencer_under_load_lose_nothing_and_double_nothing() -> None:
    async with venue() as running:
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


@on_uvloop
async def test_a_logon_while_the_sequencer_is_away_is_answered_when_it_is_back_with_all_that_is_owed() -> None:
    async with venue() as running:
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        await acme.order("A1", "buy 100 ALFA 9.90")
        await acme.frames(1)
        await acme.log_off()
        await bolt.order("B1", "sell 1 ALFA 9.90")
        await bolt.frames(2)
        await running.stop_sequencer()
        await running.released()
        acme = await running.connect(number=acme.number)
        await acme.log_on()
        await acme.order("A2", "buy 1 ALFA 9.80")
        await until(lambda: [*running.gateway.acceptor.connections][-1]._work)  # the Logon is being checked
        await running.start_sequencer()
        answer, *reports = await acme.frames(3)
        assert answer == "35=A|49=ORDINAL|56=ACME-1|34=4|52=T|98=0|108=30|"
        assert (numbers(reports), values(reports, 11)) == ([5, 6], ["A1", "A2"])
        assert numbers(await acme.heartbeat("NOTHING ELSE")) == [7]


@on_uvloop
async def test_a_reset_in_mid_session_is_answered_when_it_outlives_every_crash() -> None:
    async with venue() as running:
        acme, other = await running.logged_on(), await running.logged_on("ACME-2")
        running.hold_disk(SESSION)
        acme.number = 1
        await acme.log_on("98=0|108=30|141=Y|554=demo|")
        await until(lambda: running.fix().epoch == 2)
        assert len(await other.heartbeat("APPENDED")) == 1  # of what is only in memory nothing is lost by itself
        with pytest.raises(BlockingIOError):
            acme.socket.recv(1)
        running.disk.held = lambda: False
        running.disk.released.set()
        assert await acme.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|"]


@on_uvloop
async def test_a_reset_while_reports_are_read_back_skips_none_of_them() -> None:
    async with venue() as running:
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        await acme.order("A1", "buy 100 ALFA 9.90")
        await acme.frames(1)
        await acme.log_off()
        await bolt.order("B1", "sell 1 ALFA 9.90")
        await bolt.frames(2)
        await running.released()
        acme = await running.connect(number=acme.number)
        # The fill is being read back when the reset comes; the acceptance was sent, and its receipt is not proven.
        logon = acme.frame("A", "98=0|108=30|554=demo|")
        acme.number = 1
        await acme.send(logon + acme.frame("A", "98=0|108=30|141=Y|554=demo|"))
        reports = await acme.until("|150=F|")
        reports = reports[reports.index("35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|") + 1 :]
        assert (numbers(reports), values(reports, 150)) == ([2, 3], ["0", "F"])
        assert ["|97=Y|" in report for report in reports] == [True, False]


@on_uvloop
async def test_numbers_are_passed_over_while_nobody_can_say_whether_the_journal_has_lost_any() -> None:
    async with venue() as running:
        await running.logged_on()
        owned, taker = running.session().owned, running.gateway.acceptor.taker
        assert owned is not None
        state = owned.journal.standing.state(StateChangeReason.KEPT, 1)
        assert taker._knows_all(state, is_last=True)
        await running.stop_sequencer()
        assert not taker._knows_all(state, is_last=True)
        await running.start_sequencer()
