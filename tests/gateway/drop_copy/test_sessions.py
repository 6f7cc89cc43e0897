"""Drop copies as their clients get them: every report of order entry once more, whatever dies in between."""

import re
from dataclasses import replace
from zlib import crc32

from exchange.records.codec import decode, encode
from exchange.records.kinds import Kind
from exchange.records.partitions import SESSION
from exchange.records.platform.session_journal import SessionState, StateChangeReason
from exchange.records.trading.order_entry import mass_status_request
from exchange.records.trading.reference_data import (
    CONFIG,
    SessionOptions,
    drop_copy_scope_set,
    participant_added,
    session_added,
)
from exchange.symbol_partition.drop_copy_scope import Scope
from gateway.drop_copy.feed_state import DropCopyFeedState
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.fix.dictionary.dialect import Dialect
from tests.exchange.symbol_partition.matching.test_mass_requests import Many
from tests.exchange.symbol_partition.tape import BUY
from tests.gateway.fix_client import FixClient, numbers, utc_now, values
from tests.gateway.in_process_venue import PASSWORD_HASH, SYMBOL_PARTITIONS, Venue, on_uvloop, until, venue
from tests.gateway.reports.test_resend_from_streams import remove, reports_alone, reports_in_closed_segments

HEADER = re.compile(r"^35=([^|]+)\|49=ORDINAL\|56=[^|]+\|34=\d+\|52=T\|")
HOP = re.compile(r"115=([^|]+)\|627=1\|628=([^|]+)\|630=(\d+)\|")


def original(copy: str) -> tuple[str, str]:
    """(session, what it was sent) of a copy, without the header."""
    msg_type, rest = HEADER.findall(copy)[0], HEADER.sub("", copy).removeprefix("97=Y|")
    hop = HOP.match(rest)
    assert hop is not None, copy
    return hop[1], f"35={msg_type}|{rest[hop.end() :].removesuffix('797=Y|')}"


def report(frame: str) -> str:
    """What a session was sent, without the header."""
    return f"35={HEADER.findall(frame)[0]}|{HEADER.sub('', frame)}"


async def trade(running: Venue, acme: FixClient, bolt: FixClient, count: int, start: int = 0) -> list[tuple[str, str]]:
    """Orders of two participants that trade in two symbol partitions; the reports that both were sent."""
    told = []
    for number in range(start, start + count):
        symbol = ("ALFA", "GAMA")[number % 2]
        await acme.order(f"A{number}", f"buy 10 {symbol} 9.90")
        told += [("ACME-1", report(frame)) for frame in await acme.frames(1)]
        await bolt.order(f"B{number}", f"sell 10 {symbol} 9.90")
        told += [("BOLT-1", report(frame)) for frame in await bolt.frames(2)]
        told += [("ACME-1", report(frame)) for frame in await acme.frames(1)]
    return told


@on_uvloop
async def test_every_report_of_order_entry_has_its_copy_over_two_user_partitions() -> None:
    async with venue() as running:
        await running.set_scopes()
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        before = await trade(running, acme, bolt, 3)
        copy = await running.logged_on("ALL-DC")
        copied = await copy.frames(len(before))
        assert sorted(map(original, copied)) == sorted(before)
        await until(lambda: running.session("ALL-DC").live)
        live = await trade(running, acme, bolt, 3, start=3)
        copied += await copy.frames(len(live))
        assert sorted(map(original, copied)) == sorted(before + live)
        assert numbers(copied) == list(range(2, 2 + len(copied)))
        places: dict[str, int] = {}
        for frame in copied:
            _, stream, place = HOP.findall(frame)[0]
            assert int(place) > places.get(stream, 0)
            places[stream] = int(place)
        assert sorted(places) == ["sym-1/ACME", "sym-1/BOLT", "sym-2/ACME", "sym-2/BOLT"]


def last_occasion(running: Venue) -> int | None:
    """Of the last record in the session partition, None if it is no state."""
    fields = decode(running.settled(SESSION)[-1].payload)
    return SessionState(*fields).occasion if fields[0] == Kind.SESSION_STATE else None


def again(frames: list[str]) -> list[str]:
    """The same frames as a resend has them."""
    return [text.replace("|52=T|", "|52=T|43=Y|122=T|", 1) for text in frames]


@on_uvloop
async def test_another_gateway_goes_on_with_a_copy_from_the_streams_alone() -> None:
    async with venue() as running:
        await running.set_scopes()
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        copy = await running.logged_on("ALL-DC")
        told = await trade(running, acme, bolt, 4)
        copied = await copy.frames(len(told))
        await running.stop_gateway()
        await running.start_gateway()
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        await acme.frames(8)
        await bolt.frames(8)
        later = await trade(running, acme, bolt, 2, start=4)
        copy = await running.connect("ALL-DC", 2)
        await copy.log_on()
        assert numbers(await copy.frames(1)) == [2 + len(copied)]
        copied += await copy.frames(len(later))
        assert sorted(map(original, copied)) == sorted(told + later)
        assert numbers(copied)[len(told) :] == list(range(3 + len(told), 3 + len(copied)))
        await copy.send(copy.frame("2", "7=1|16=0|"))
        resent = [frame for frame in await copy.frames(2 + len(copied)) if not frame.startswith("35=4|")]
        assert resent == again(copied)


@on_uvloop
async def test_a_reset_owes_what_is_not_proven_with_possresend() -> None:
    async with venue() as running:
        await running.set_scopes()
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        copy = await running.logged_on("ALL-DC")
        told = await trade(running, acme, bolt, 2)
        copied = await copy.frames(len(told))
        copy.vanish()
        await running.released("ALL-DC")
        copy = await running.logged_on("ALL-DC")
        once_more = await copy.frames(len(told))
        assert sorted(map(original, once_more)) == sorted(map(original, copied))
        assert all("|52=T|97=Y|115=" in frame for frame in once_more)


@on_uvloop
async def test_a_session_may_use_the_port_of_its_purpose_only() -> None:
    async with venue() as running:
        for comp_id, port in (("ACME-DC", running.port), ("ACME-1", running.gateway.copies.port)):
            stranger = await FixClient.connect(port, comp_id)
            await stranger.log_on()
            assert await stranger.until_closed() == []
        unknown = "UNKNOWN_SENDER_COMP_ID: SenderCompID(49) is no session here"
        rejected = [logon["reason"] for logon in running.gateway.status()["rejected_logons"]]
        assert rejected == [f"{unknown} (ACME-DC)", f"{unknown} (ACME-1)"]


@on_uvloop
async def test_trades_are_told_again_by_request_and_what_happens_meanwhile_goes_between() -> None:
    async with venue() as running:
        await running.set_scopes()
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        copy = await running.logged_on("ACME-DC")
        await trade(running, acme, bolt, 3)
        copied = await copy.frames(6)
        fills = [frame for frame in copied if "|150=F|" in frame]
        await copy.send(copy.frame("AD", "568=R1|569=0|"))
        answer = await copy.frames(4)
        assert answer[0] == "35=AQ|49=ORDINAL|56=ACME-DC|34=8|52=T|568=R1|569=0|748=3|749=0|750=0|"
        for tag in (17, 527, 630, 31, 32):
            assert sorted(values(answer[1:], tag)) == sorted(values(fills, tag))
        assert numbers(answer) == [8, 9, 10, 11]
        await copy.send(copy.frame("AD", "568=R2|569=3|"))
        answer += await copy.frames(1)
        assert values(answer[-1:], 750) == ["2"]
        await trade(running, acme, bolt, 1, start=3)
        later = await copy.frames(2)
        assert numbers(later) == [13, 14]
        await copy.send(copy.frame("2", "7=2|16=0|"))
        assert await copy.frames(13) == again([*copied, *answer, *later])


@on_uvloop
async def test_questions_about_orders_in_scope_are_answered_and_anything_else_is_rejected() -> None:
    async with venue() as running:
        await running.set_scopes()
        acme = await running.logged_on()
        copy = await running.logged_on("ACME-DC")
        await acme.order("A1", "buy 10 ALFA 9.90")
        await acme.order("A2", "buy 10 GAMA 9.90")
        await copy.frames(2)
        await copy.send(copy.frame("H", "11=A1|55=ALFA|54=1|"))
        (status,) = await copy.frames(1)
        assert (values([status], 150), values([status], 11), numbers([status])) == (["I"], ["A1"], [4])
        await copy.order("A3", "buy 10 ALFA 9.90")
        (reject_reason,) = await copy.frames(1)
        assert reject_reason.startswith("35=j|49=ORDINAL|56=ACME-DC|34=5|52=T|45=3|372=D|380=6|58=NOT_ON_A_DROP_COPY: ")
        await copy.send(copy.frame("AF", "584=M1|585=7|"))
        listed = await copy.frames(3)
        assert sorted(values(listed, 11)) == ["A1", "A2"]
        assert values(listed, 912) == ["Y"]
        await copy.send(copy.frame("2", "7=4|16=0|"))
        assert await copy.frames(5) == again([status, reject_reason, *listed])
        assert running.session("ACME-DC").in_flight == 0


@on_uvloop
async def test_a_copy_of_one_session_learns_of_the_orders_of_that_session_alone() -> None:
    async with venue() as running:
        scope = drop_copy_scope_set("ACME-DC", (), (), (("ACME-2", "ACME"),), CONFIG, "")
        await running.command("sym-1", "refdata", [encode(scope)])
        acme, other = await running.logged_on(), await running.logged_on("ACME-2")
        copy = await running.logged_on("ACME-DC")
        await acme.order("A1", "buy 10 ALFA 9.90")
        await acme.frames(1)
        await other.order("A2", "buy 10 ALFA 9.90")
        assert values(await copy.frames(1), 11) == ["A2"]
        await copy.send(copy.frame("H", "11=A1|55=ALFA|54=1|") + copy.frame("H", "11=A2|55=ALFA|54=1|"))
        unknown, known = await copy.frames(2)
        assert "|39=8|" in unknown
        assert "|58=UNKNOWN_ORDER: " in unknown
        assert "|39=0|" in known
        await copy.send(copy.frame("AF", "584=M1|585=7|"))
        assert values(await copy.frames(2), 11) == ["A2"]
        assert running.session("ACME-DC").in_flight == 0


@on_uvloop
async def test_a_question_that_a_gateway_has_asked_before_it_died_is_answered_once() -> None:
    async with venue() as running:
        await running.set_scopes()
        acme, copy = await running.logged_on(), await running.logged_on("ACME-DC")
        await acme.order("A1", "buy 10 ALFA 9.90")
        await acme.order("A2", "buy 10 GAMA 9.90")
        await copy.frames(2)
        await running.stop_client("partitioner")
        asked, following = copy.number, copy.number + 2
        await copy.send(copy.frame("AF", "584=M1|585=7|"))
        await until(lambda: running.session("ACME-DC").in_flight == 1)
        await until(lambda: all(writer.settled for writer in running.session("ACME-DC").owned.orders.values()))
        await running.kill_gateway()
        await running.start_gateway()
        running.start_partitioner()
        copy = await running.connect("ACME-DC", copy.number)
        await copy.log_on()
        told = await copy.until("35=2|")
        assert f"|7={asked}|" in told[-1]
        copy.number, again = asked, f"43=Y|122={utc_now()}|"
        await copy.send(copy.frame("AF", f"{again}584=M1|585=7|"))
        await copy.send(copy.frame("4", f"{again}123=Y|36={following}|"))
        told += await copy.until("|912=Y|") if not values(told, 912) else []
        told += await copy.heartbeat("all")
        assert sorted(values([frame for frame in told if "|584=M1|" in frame], 11)) == ["A1", "A2"]
        assert values(told, 911) == ["2"]


def test_a_list_of_orders_answers_one_question_however_many_they_are() -> None:
    partition = Many()
    for name in ("A1", "A2", "A3"):
        partition.order("ACME-1", name, BUY, 10, 980)
    records = partition.ask(mass_status_request, "ACME-DC", "M1", whole_participant=True)
    scopes = ScopeHistory([(0, Scope(frozenset({"ACME"})))])
    sent = DropCopyFeedState("ACME-DC", scopes, counts=False, state=(), dialect=Dialect.STRICT)
    sent.take("sym-1/ACME", 0, records, [None] * len(records), 0)
    assert sent.answered == 0, "another partition has yet to answer"
    sent.take("sym-2/ACME", 0, records[-1:], [None], 0)
    assert sent.answered == 1


@on_uvloop
async def test_the_report_of_a_mass_cancel_is_copied_once() -> None:
    async with venue() as running:
        await running.set_scopes()
        acme = await running.logged_on()
        copy = await running.logged_on("ACME-DC")
        await acme.order("A1", "buy 10 ALFA 9.90")
        await acme.order("A2", "buy 10 GAMA 9.90")
        await acme.send(acme.frame("q", f"11=M1|530=7|60={utc_now()}|"))
        told = [("ACME-1", report(frame)) for frame in await acme.until("35=r|")]
        copied = await copy.until("35=r|")
        assert sorted(map(original, copied)) == sorted(told)
        await running.stop_gateway()
        await running.start_gateway()
        copy = await running.connect("ACME-DC", 2)
        await copy.log_on()
        assert numbers(await copy.frames(1)) == [7]
        assert numbers(await copy.heartbeat("A")) == [8]


def totals(copies: list[str], stream: str) -> str:
    """What a beacon must say of the copies of a user stream."""
    of_stream = [frame for frame in copies if f"|628={stream}|" in frame]
    digest = sum(crc32(exec_id.encode()) for exec_id in values(of_stream, 17)) % 2**32
    return f"reports {len(of_stream)} fills {values(of_stream, 150).count('F')} digest {digest:08x}"


@on_uvloop
async def test_beacons_say_how_much_there_has_been_at_any_gateway() -> None:
    async with venue() as running:
        await running.set_scopes()
        running.copy_options = SessionOptions(beacon_s=1)
        await running.stop_gateway()
        await running.start_gateway()
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        copy = await running.logged_on("ALL-DC")
        await trade(running, acme, bolt, 2)
        copied = await copy.frames(8)
        for count in (8, 16):
            (news,) = (await copy.until("|148=BEACON|"))[-1:]
            (text,) = values([news], 58)
            parts = text.split("; ")
            assert len(copied) == count
            assert [part.split(" ")[0] for part in parts] == ["sym-1/ACME", "sym-1/BOLT", "sym-2/ACME", "sym-2/BOLT"]
            for part in parts:
                assert totals(copied, part.split(" ")[0]) in part
            if count == 8:
                await running.stop_gateway()
                await running.start_gateway()
                acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
                await acme.frames(4)
                await bolt.frames(4)
                copy = await running.connect("ALL-DC", 2)
                await copy.log_on()
                await copy.frames(1)
                await trade(running, acme, bolt, 2, start=2)
                copied += await copy.frames(8)


@on_uvloop
async def test_a_change_of_scope_counts_from_then_on_and_what_was_sent_stays_as_it_was() -> None:
    async with venue() as running:
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        await trade(running, acme, bolt, 1)  # before any scope: nobody's
        await running.set_scopes()
        copy = await running.logged_on("ACME-DC")
        first = [pair for pair in await trade(running, acme, bolt, 2, start=1) if pair[0] == "ACME-1"]
        copied = await copy.frames(len(first))
        assert sorted(map(original, copied)) == sorted(first)
        await running.set_scopes({"ACME-DC": ("BOLT",)})
        await until(lambda: running.gateway.copies.serving(running.session("ACME-DC")).feeds()[-1].copies)
        second = [pair for pair in await trade(running, acme, bolt, 2, start=3) if pair[0] == "BOLT-1"]
        later = await copy.frames(len(second))
        assert sorted(map(original, later)) == sorted(second)
        await copy.send(copy.frame("2", "7=2|16=0|"))
        assert await copy.frames(len(copied) + len(later)) == again(copied + later)


@on_uvloop
async def test_a_report_that_names_no_account_has_the_default_one_of_its_session() -> None:
    async with venue() as running:
        served = running.session("ACME-1")
        served.entry = replace(served.entry, options=SessionOptions(default_account="A7"))
        acme = await running.logged_on()
        await acme.order("A1", "buy 10 ALFA 9.90")
        assert values(await acme.frames(1), 1) == ["A7"]


@on_uvloop
async def test_history_that_was_removed_before_a_copy_came_is_named() -> None:
    async with venue(segment_bytes=1_000, block_bytes=1_000, record_bytes=1_000, recent_bytes=1) as running:
        await running.set_scopes()
        acme = await running.logged_on()
        reports = await reports_in_closed_segments(running, acme)
        remove(reports_alone(running))
        copy = await running.logged_on("ACME-DC")
        told = await copy.until(f"|11=A{len(reports) - 1}|")
        lost: list[int] = []
        for frame in told:
            for first, last in re.findall(r"\|148=HISTORY_REMOVED\|33=1\|58=sym-1/ACME (\d+) to (\d+)\|", frame):
                lost += range(int(first), int(last) + 1)
        assert lost
        assert sorted(lost + [int(place) for place in values(told, 630)]) == list(range(1, len(reports) + 1))


@on_uvloop
async def test_a_participant_whose_user_partition_was_not_read_before_is_copied_from_the_first_record_on() -> None:
    async with venue() as running:
        await running.set_scopes()
        copy = await running.logged_on("ACME-DC")
        await until(lambda: running.session("ACME-DC").live)
        for partition in SYMBOL_PARTITIONS:
            await running.command(partition, "refdata", [encode(participant_added("DUNE", "user-3", "ana"))])
        await running.set_scopes({"ACME-DC": ("ACME", "DUNE")})
        added = encode(session_added("DUNE-1", "DUNE", "order_entry", PASSWORD_HASH, "ana", ""))
        await running.command("sym-1", "refdata", [added])
        await until(lambda: "DUNE-1" in running.gateway.sessions)
        dune = await running.logged_on("DUNE-1")
        await dune.order("D1", "buy 10 ALFA 9.90")
        told = [("DUNE-1", report(frame)) for frame in await dune.frames(1)]
        assert list(map(original, await copy.frames(1))) == told


@on_uvloop
async def test_a_drop_copy_has_no_orders_that_a_disconnect_could_cost() -> None:
    async with venue() as running:
        await running.set_scopes()
        acme = await running.logged_on()
        await acme.order("A1", "buy 10 ALFA 9.90")
        copy = await running.connect("ACME-DC")
        await copy.log_on("98=0|108=30|554=demo|8013=Y|")
        await copy.send(copy.frame("H", "11=A1|55=ALFA|54=1|"))
        assert values(await copy.frames(3), 150) == ["0", "I"]
        copy.vanish()
        await until(lambda: last_occasion(running) == StateChangeReason.YIELDED)  # others may have it


@on_uvloop
async def test_a_drop_copy_has_so_many_lists_of_orders_made_at_once_and_more_when_they_are_answered() -> None:
    async with venue(mass_status_requests=2) as running:
        await running.set_scopes()
        copy = await running.logged_on("ACME-DC")
        await running.stop_client("matcher")
        await copy.send(b"".join(copy.frame("AF", f"584=M{n}|585=7|") for n in range(4)))
        await until(lambda: running.session("ACME-DC").in_flight == 4)
        running.start_matcher()
        answers = await copy.frames(4)
        assert values(answers, 584) == ["M0", "M1", "M2", "M3"]
        assert [answer.partition("|58=")[2][:9] for answer in answers] == ["", "", "THROTTLED", "THROTTLED"]
        await copy.send(copy.frame("AF", "584=M4|585=7|"))
        assert "|58=" not in (await copy.frames(1))[0]
        assert running.session("ACME-DC").in_flight == 0


@on_uvloop
async def test_questions_that_were_never_written_count_for_nothing() -> None:
    async with venue() as running:
        await running.set_scopes()
        copy = await running.logged_on("ACME-DC")
        running.hold_disk("sym-1")  # the order stream of the questions is never claimed
        await copy.send(b"".join(copy.frame("H", f"11=A{n}|55=ALFA|54=1|") for n in range(9)))
        await until(lambda: "questions" in running.connection("ACME-DC")._held)
        running.connection("ACME-DC").abort()
        assert running.session("ACME-DC").in_flight == 0
