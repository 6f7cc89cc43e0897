"""The dialects of drop copies on real connections: what was sent stays as it was, and comes again by ApplSeqNum."""

from itertools import groupby

from exchange.records.trading.reference_data import SessionOptions
from gateway.drop_copy.acceptor import DropCopyConnection
from gateway.sessions.journal_reader import used_from
from tests.gateway.drop_copy.test_sessions import HEADER, again, trade
from tests.gateway.fix_client import FixClient, numbers, utc_now, values
from tests.gateway.in_process_venue import Venue, on_uvloop, until, venue

EXTENDED = SessionOptions(dialect="extended")
STRICT = SessionOptions()


async def restart(running: Venue, options: SessionOptions, copy: FixClient | None = None) -> FixClient:
    """Another gateway has the sessions, and other options; ACME-DC logged on there."""
    await running.stop_gateway()
    running.copy_options = options
    await running.start_gateway()
    if copy is None:
        return await running.logged_on("ACME-DC")
    copy = await running.connect("ACME-DC", copy.number)
    await copy.log_on()
    await copy.until("35=A|")
    return copy


@on_uvloop
async def test_a_resend_has_each_message_in_the_dialect_in_which_it_was_first_sent() -> None:
    async with venue() as running:
        await running.set_scopes()
        copy = await running.logged_on("ACME-DC")
        told: list[str] = []
        for number, options in enumerate((STRICT, EXTENDED, STRICT)):
            if number:
                copy = await restart(running, options, copy)
            acme = await running.logged_on()
            await acme.order(f"A{number}", "buy 10 ALFA 9.90")
            told += await copy.frames(1)
            if options is EXTENDED:
                await copy.send(copy.frame("BW", "1346=R1|1347=0|1351=1|1355=sym-1/ACME|1182=1|1183=2|"))
                told += await copy.frames(4)
        strict, extended = "|115=ACME-1|627=1|628=sym-1/ACME|630=", "|115=ACME-1|1180=sym-1/ACME|1181="
        assert [strict in frame for frame in told] == [True, False, False, False, False, False, True]
        assert [extended in frame for frame in told] == [False, True, False, True, True, False, False]
        await copy.send(copy.frame("2", "7=2|16=0|"))
        resent = await copy.frames(len(told) + 2)
        assert [frame for frame in resent if not frame.startswith("35=4|")] == again(told)
        owned = running.session("ACME-DC").owned
        assert owned is not None
        journal = running.gateway.copies.journal_client, "ACME-DC", owned.journal.place, owned.fix.epoch
        renderings = [run.wire_format async for run in used_from(*journal, 1)]
        assert [wire_format for wire_format, _ in groupby(renderings)] == [
            ("FIX.4.4", "strict", 6), ("FIX.4.4", "extended", 6), ("FIX.4.4", "strict", 6),
        ]  # fmt: skip


@on_uvloop
async def test_copies_come_again_by_their_numbers_and_what_happens_meanwhile_goes_between() -> None:
    async with venue() as running:
        await running.set_scopes()
        copy = await restart(running, EXTENDED)
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        await trade(running, acme, bolt, 2)
        copied = await copy.frames(4)
        ask = "1346=R1|1347=0|1351=2|1355=sym-1/ACME|1355=sym-2/ACME|"
        await copy.send(
            copy.frame("BW", ask) + copy.frame("BW", "1346=R2|1347=0|") + copy.frame("BW", "1346=R3|1347=2|")
        )
        answers = await copy.until("|1426=3|")
        assert [frame[:5] for frame in answers].count("35=BX") == 3
        assert [frame for frame in answers if "|1346=R2|" in frame and "|58=REPLAY_UNDER_WAY: " in frame]
        replayed = [frame for frame in answers if frame.startswith("35=8|")]
        assert values(answers, 1349) == ["4"]
        expected = sorted(values(copied, 17))
        assert sorted(values(replayed, 17)) == expected
        assert all("|52=T|97=Y|115=ACME-1|1180=" in frame and "|1352=Y|37=" in frame for frame in replayed)
        # The same id once more is a question like any other.
        await copy.send(copy.frame("BW", ask))
        second = await copy.until("|1426=3|")
        assert sorted(values(second, 17)) == expected
        await copy.send(copy.frame("2", "7=2|16=0|"))
        assert await copy.frames(len(copied) + len(answers) + len(second)) == again([*copied, *answers, *second])


@on_uvloop
async def test_in_the_strict_dialect_there_is_no_such_request() -> None:
    async with venue() as running:
        copy = await running.logged_on("ACME-DC")
        await copy.send(copy.frame("BW", "1346=R1|1347=0|1351=2|1355=sym-1/ACME|1355=sym-2/ACME|"))
        assert await copy.frames(1) == [
            "35=3|49=ORDINAL|56=ACME-DC|34=2|52=T|45=2|372=BW|373=11|"
            "58=INVALID_MSG_TYPE: the version has no such MsgType(35)|"
        ]


@on_uvloop
async def test_the_longest_requests_at_one_moment_are_all_answered() -> None:
    async with venue() as running:
        copy = await restart(running, EXTENDED)
        ranges = "".join(f"1355=sym-1/{number:058d}|" for number in range(900))
        requests = [copy.frame("BW", f"1346=R{number}|1347=0|1351=900|{ranges}") for number in range(9)]
        await copy.send(b"".join(requests))
        answers = await copy.frames(9)
        assert values(answers, 1346) == [f"R{number}" for number in range(9)]
        assert all("|1348=1|1349=0|1351=900|" in frame for frame in answers)
        too_long = "R" * 65
        await copy.send(copy.frame("BW", f"1346={too_long}|1347=0|") + copy.frame("AD", f"568={too_long}|569=0|"))
        assert [HEADER.sub("", frame) for frame in await copy.frames(2)] == [
            f"45={number}|371={tag}|372={msg_type}|373=5|"
            "58=VALUE_INCORRECT: the tag does not take this value (longer than 64 bytes)|"
            for number, tag, msg_type in ((11, 1346, "BW"), (12, 568, "AD"))
        ]


@on_uvloop
async def test_a_long_replay_does_not_hold_up_what_happens_meanwhile() -> None:
    async with venue() as running:
        await running.set_scopes()
        copy = await restart(running, EXTENDED)
        acme = await running.logged_on()
        orders = 3_000
        await acme.send(b"".join(acme.order_frame(f"A{number}", "buy 1 ALFA 9.90") for number in range(orders)))
        await copy.until(f"|11=A{orders - 1}|")
        for asked in range(3):
            await copy.send(copy.frame("BW", f"1346=R{asked}|1347=0|"))
            await copy.until("|1349=")
            await acme.order(f"LIVE{asked}", "buy 1 ALFA 9.90")
            before = await copy.until(f"|11=LIVE{asked}|")
            rest = await copy.until("|1426=3|")
            assert len(rest) > orders // 10, "the live copy came in the midst of the replay"
            assert len(before) + len(rest) == orders + asked + 2
            assert numbers(before + rest) == list(range(numbers(before)[0], numbers(rest)[-1] + 1))
        await until(lambda: running.session("ACME-DC").live)


@on_uvloop
async def test_a_replay_is_not_owed_after_a_reset_but_the_copies_themselves_are() -> None:
    async with venue() as running:
        await running.set_scopes()
        copy = await restart(running, EXTENDED)
        acme = await running.logged_on()
        await acme.order("A1", "buy 10 ALFA 9.90")
        copied = await copy.frames(1)
        await copy.send(copy.frame("BW", "1346=R1|1347=0|"))
        await copy.until("|1426=3|")
        copy.vanish()
        await running.released("ACME-DC")
        copy = await running.logged_on("ACME-DC")
        assert await copy.frames(1) == [copied[0].replace("|52=T|", "|52=T|97=Y|")]
        await until(lambda: running.session("ACME-DC").live)
        assert len(await copy.heartbeat("END")) == 1


@on_uvloop
async def test_the_beacon_is_the_only_application_message_that_a_resend_passes_over() -> None:
    async with venue() as running:
        await running.set_scopes()
        copy = await restart(running, EXTENDED._replace(beacon_s=1))
        acme = await running.logged_on()
        await acme.order("A1", "buy 10 ALFA 9.90")
        (copied,) = await copy.frames(1)
        (beacon,) = await copy.frames(1)
        assert beacon.startswith("35=BY|49=ORDINAL|56=ACME-DC|34=3|52=T|1356=")
        assert "|1426=2|1351=1|1355=sym-1/ACME|1357=1|58=sym-1/ACME position 1 day " in beacon
        await copy.send(copy.frame("2", "7=2|16=3|"))
        assert (await copy.until("|36="))[-2:] == [
            *again([copied]), "35=4|49=ORDINAL|56=ACME-DC|34=3|52=T|43=Y|122=T|123=Y|36=4|",
        ]  # fmt: skip


@on_uvloop
async def test_beacons_come_in_the_midst_of_a_replay() -> None:
    async with venue() as running:
        await running.set_scopes()
        copy = await restart(running, EXTENDED)
        acme = await running.logged_on()
        orders = 1_000
        await acme.send(b"".join(acme.order_frame(f"A{number}", "buy 1 ALFA 9.90") for number in range(orders)))
        await copy.until(f"|11=A{orders - 1}|")
        await copy.send(copy.frame("BW", "1346=R1|1347=0|"))
        await copy.until("|1349=1000|")
        session, connection = running.session("ACME-DC"), running.connection("ACME-DC")
        assert isinstance(connection, DropCopyConnection)
        assert not session.live
        connection._send_beacon(session)
        before = await copy.until("|1426=2|")
        rest = await copy.until("|1426=3|")
        assert len(before) + len(rest) == orders + 2
        assert len(rest) > 1


@on_uvloop
async def test_a_beacon_that_is_due_while_copies_are_owed_comes_behind_them() -> None:
    async with venue() as running:
        await running.set_scopes()
        acme = await running.logged_on()
        orders = 1_000
        await acme.send(b"".join(acme.order_frame(f"A{number}", "buy 1 ALFA 9.90") for number in range(orders)))
        await acme.frames(orders)
        copy = await restart(running, EXTENDED)
        connection = running.connection("ACME-DC")
        assert isinstance(connection, DropCopyConnection)
        connection._send_beacon(running.session("ACME-DC"))
        told = await copy.frames(orders + 1)
        assert [frame[:5] for frame in told] == ["35=8|"] * orders + ["35=BY"]
        assert "|1355=sym-1/ACME|1357=1000|" in told[-1]


@on_uvloop
async def test_a_mass_cancel_s_report_is_copied_and_its_orders_are_what_is_replayed() -> None:
    async with venue() as running:
        await running.set_scopes()
        copy = await restart(running, EXTENDED)
        acme = await running.logged_on()
        await acme.order("A1", "buy 10 ALFA 9.90")
        await acme.send(acme.frame("q", f"11=M1|530=7|60={utc_now()}|"))
        copied = await copy.until("35=r|")
        await copy.send(copy.frame("BW", "1346=R1|1347=0|"))
        replayed = await copy.until("|1426=3|")
        assert values(replayed, 17) == values(copied, 17)
        assert [frame[:5] for frame in replayed] == ["35=BX", "35=8|", "35=8|", "35=BY"]
