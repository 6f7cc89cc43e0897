"""Drop copies that read projections: what they are sent, without a gap in its places, whatever dies in between."""

import re
from collections import defaultdict
from typing import Any

import pytest

from exchange.records.codec import decode, encode
from exchange.records.platform.projection import not_projected
from exchange.records.positions import Nanoseconds, Position, StreamPosition
from exchange.records.record import Record
from exchange.records.trading.clock import TICK_PAYLOAD
from exchange.records.trading.reference_data import CONFIG, SessionOptions, drop_copy_scope_set
from exchange.records.trading.user_feed import not_delivered
from exchange.symbol_partition.drop_copy_scope import Scope
from exchange.symbol_partition.projection import SCOPE, ProjectionEntry, ScopeProjection
from gateway.drop_copy.feed_state import Copies, DropCopyFeedState
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.dialect import Dialect
from tests.gateway.drop_copy.test_application_replay import answer
from tests.gateway.drop_copy.test_sessions import again, original, totals, trade
from tests.gateway.fix.wire import text
from tests.gateway.fix_client import numbers, utc_now, values
from tests.gateway.in_process_venue import Venue, on_uvloop, until, venue
from tests.gateway.reports.test_resend_from_streams import remove, reports_alone, reports_in_closed_segments
from tests.laws.programs import user_program

SCOPES = [
    Scope(frozenset({"ACME", "BOLT"})),
    Scope(frozenset(), accounts=frozenset({("HOUSE", "ACME"), ("HOUSE", "BOLT")})),
    Scope(frozenset(), sessions=frozenset({("ACME-2", "ACME"), ("CRUX-1", "CRUX")})),
    Scope(frozenset({"CRUX"}), frozenset({("HOUSE", "ACME")}), frozenset({("ACME-1", "ACME")})),
]
Sent = list[tuple[str, int, Message]]
"""Stream, position and message, in order; what is made of several records stands where the last of them does."""


def projected(scope: Scope) -> Scope:
    """The same scope, read where the projection `desk` has it."""
    return Scope(scope.participants, scope.accounts, scope.sessions, frozenset(("desk", it) for it in scope.owners()))


def sent_of(records: list[Record], scopes: ScopeHistory) -> Sent:
    """What a drop copy is sent of a user partition, one record after the other."""
    copies, sent = DropCopyFeedState("DC", scopes, counts=True, state=(), dialect=Dialect.STRICT), []
    for record in records:
        if scopes.reads(record.stream):
            place = record.stream_position
            for told in copies.take(record.stream, place, [decode(record.payload)], [None], place):
                messages = told.messages if isinstance(told, Copies) else [told]
                sent += [(record.stream, int(place), message) for message in messages]
    return sent


def projection_of(records: list[Record], scope: Scope) -> list[Record]:
    """The user partition's records as a projection of the scope has them, each at its place."""
    projection = ScopeProjection("desk", ProjectionEntry("user-1", "user-1", SCOPE, scope.encoded()))
    ends: dict[str, int] = defaultdict(int)
    republished = []
    for record in records:
        for _, stream, payload in projection.apply(record) if projection.reads(record.stream) else ():
            republished.append(
                record._replace(stream=stream, stream_position=StreamPosition(ends[stream]), payload=payload)
            )
            ends[stream] += 1
    return republished


def two_symbol_partitions(seed: int) -> list[Record]:
    """What one user partition is told by both, in turns; requests on many orders went to both."""
    told = zip(user_program(seed, 900), user_program(seed + 50, 900, "sym-2"), strict=False)
    return [record for pair in told for record in pair]


def without_place(sent: Sent) -> list[Any]:
    """(symbol partition, participant) and message of all but mass cancels, without 628 and 630."""
    plain = []
    for stream, place, (msg_type, body) in sent:
        if msg_type != b"r":
            hop = b"628=%b\x01630=%d\x01" % (stream.encode(), place + 1)
            assert body.count(hop) == 1
            plain.append((stream.split("/")[:2], msg_type, body.replace(hop, b"")))
    return plain


@pytest.mark.parametrize("scope", SCOPES)
@pytest.mark.parametrize("seed", range(3))
def test_a_projection_has_what_the_scope_is_sent_and_its_places_have_no_gap(seed: int, scope: Scope) -> None:
    records = two_symbol_partitions(seed)
    sent = sent_of(projection_of(records, scope), ScopeHistory([(0, projected(scope))]))
    assert without_place(sent) == without_place(sent_of(records, ScopeHistory([(0, scope)])))
    places = defaultdict(list)
    for stream, place, _ in sent:
        places[stream].append(place)
    assert len(places) >= 2
    assert all(of_stream == list(range(len(of_stream))) for of_stream in places.values())
    assert len(sent) > 100


def test_a_mass_cancel_is_told_of_in_part_where_each_place_counts() -> None:
    asked = ("ACME", "CL1", 7, 9, "M1", 7, None, None, False, ("sym-1", "sym-2"))
    records = [
        record(f"{partition}/ACME", 0, (53, cause, orders, 1_767_603_600_123_456_000, *asked, orders, None, ""))
        for partition, cause, orders in (("sym-2", 30, 1), ("sym-1", 70, 2))
    ]
    scope = Scope(frozenset(), sessions=frozenset({("CL1", "ACME")}))
    at = "60=20260105-09:00:00.123456|"
    assert [text(body) for _, _, (_, body) in sent_of(records, ScopeHistory([(0, scope)]))] == [
        f"115=CL1|627=1|628=sym-1/ACME|630=1|37=sym-1-70|11=M1|530=7|531=7|533=3|{at}",
    ]
    sent = sent_of(projection_of(records, scope), ScopeHistory([(0, projected(scope))]))
    assert [text(body) for _, _, (_, body) in sent] == [
        "115=CL1|627=1|628=sym-2/ACME/desk|630=1|37=sym-2-30|11=M1|530=7|531=0|532=99|533=1|"
        f"{at}58=PARTIAL: sym-1 pending|",
        f"115=CL1|627=1|628=sym-1/ACME/desk|630=1|37=sym-1-70|11=M1|530=7|531=7|533=3|{at}",
    ]


def record(stream: str, place: int, fields: Any) -> Record:
    return Record(Position(0), stream, StreamPosition(place), Nanoseconds(1), Nanoseconds(1), encode(fields))


@pytest.mark.parametrize(
    ("stream", "fields"),
    [
        ("sym-1/ACME", not_delivered(40)),
        ("sym-1/ACME/desk", not_delivered(40)),
        ("sym-1/ACME/desk", not_projected("user-1", "sym-1/ACME", 56)),
    ],
)
def test_a_copy_is_told_of_what_nobody_could_read(stream: str, fields: Any) -> None:
    whole = Scope(frozenset({"ACME"}))
    scopes = ScopeHistory([(5, projected(whole) if "desk" in stream else whole)])
    ((_, _, (msg_type, body)),) = sent_of([record(stream, 6, fields)], scopes)
    said = "what stands here could not be read: an event may be missing"
    assert (msg_type, text(body)) == (b"B", f"627=1|628={stream}|630=7|148=NOT_DELIVERED|33=1|58={said}|")
    assert DropCopyFeedState("DC", scopes, False, (), Dialect.STRICT).again(
        stream, 6, decode(encode(fields)), Dialect.STRICT, False
    ) == (msg_type, body)


def test_an_event_is_copied_from_one_stream_when_a_scope_moves_into_a_projection() -> None:
    """And what a projection took by a filter that has changed since is sent, too: no place may be without a copy."""
    records = user_program(4, 900)
    half = records[len(records) // 2].sequencing_time
    house, acme = SCOPES[1], Scope(frozenset({"ACME", "BOLT"}))
    moved = ScopeHistory([(0, acme), (half, projected(acme))])
    whole = sent_of(records, ScopeHistory([(0, acme)]))
    sent = sent_of([*records, *projection_of(records, acme)], moved)
    assert sorted(without_place(sent)) == sorted(without_place(whole))
    assert {stream.count("/") for stream, _, _ in sent} == {1, 2}
    later = ScopeHistory([(0, projected(house)), (half, projected(acme))])
    assert without_place(sent_of(projection_of(records, acme), later)) == without_place(whole)


def test_all_copies_of_a_projection_come_again_whatever_its_filter_took_them_for() -> None:
    records = user_program(4, 900)
    half = records[len(records) // 2].sequencing_time
    scopes = ScopeHistory([(0, projected(SCOPES[1])), (half, projected(SCOPES[0]))])
    republished = projection_of(records, SCOPES[0])
    streams = defaultdict(list)
    for entry in republished:
        streams[entry.stream].append(entry.payload)
    told = [(stream, place) for stream, place, _ in answer("1347=0|", scopes, streams) if place is not None]
    copied = [(stream, place) for stream, place, (msg_type, _) in sent_of(republished, scopes) if msg_type != b"r"]
    assert sorted(told) == sorted(copied)
    assert len(told) > 400


# --- over real sockets

DESK_1 = Scope.of((), (), [("ACME-1", "ACME")])
DESK_2 = Scope.of(("BOLT",), (), ())
HOP = re.compile(r"628=([^|]+)\|630=(\d+)\|")


async def begin(running: Venue) -> None:
    """ALL-DC is sent ACME-1's and BOLT's events, which projections have of two user partitions."""
    scopes = {"user-1": DESK_1, "user-2": DESK_2}
    running.start_projections(*(ProjectionEntry(name, name, SCOPE, it.encoded()) for name, it in scopes.items()))
    read = (("desk-1", "ACME"), ("desk-2", "BOLT"))
    scope = drop_copy_scope_set("ALL-DC", ("BOLT",), (), (("ACME-1", "ACME"),), CONFIG, "", read)
    await running.command("sym-1", "refdata", [encode(scope)])


def check_places(copied: list[str]) -> None:
    """Each stream of a projection from its first place on, none left out and none twice."""
    places = defaultdict(list)
    for frame in copied:
        stream, place = HOP.findall(frame)[0]
        places[stream].append(int(place))
    assert sorted(places) == ["sym-1/ACME/desk-1", "sym-1/BOLT/desk-2", "sym-2/ACME/desk-1", "sym-2/BOLT/desk-2"]
    assert all(of_stream == list(range(1, 1 + len(of_stream))) for of_stream in places.values()), places


@on_uvloop
async def test_copies_of_projections_are_those_of_order_entry_at_any_gateway_and_again() -> None:
    async with venue() as running:
        await begin(running)
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        other = await running.logged_on("ACME-2")
        told = await trade(running, acme, bolt, 3)  # before anybody has logged on
        copy = await running.logged_on("ALL-DC")
        copied = await copy.frames(len(told))
        await until(lambda: running.session("ALL-DC").live)
        await other.order("OTHER", "buy 10 ALFA 9.80")
        told += await trade(running, acme, bolt, 3, start=3)
        copied += await copy.frames(len(told) - len(copied))
        await running.stop_gateway()
        await running.start_gateway()
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        await acme.frames(12)
        await bolt.frames(12)
        told += await trade(running, acme, bolt, 2, start=6)
        copy = await running.connect("ALL-DC", 2)
        await copy.log_on()
        await copy.frames(1)
        copied += await copy.frames(len(told) - len(copied))
        assert sorted(map(original, copied)) == sorted(told)
        check_places(copied)
        await copy.send(copy.frame("2", "7=1|16=0|"))
        resent = [frame for frame in await copy.frames(2 + len(copied)) if not frame.startswith("35=4|")]
        assert resent == again(copied)


@on_uvloop
async def test_trades_and_beacons_and_mass_cancels_go_by_the_places_of_projections() -> None:
    async with venue() as running:
        running.copy_options = SessionOptions(beacon_s=1)
        await running.stop_gateway()
        await running.start_gateway()
        await begin(running)
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        copy = await running.logged_on("ALL-DC")
        told = await trade(running, acme, bolt, 2)
        copied = await copy.frames(len(told))
        await running.command("sym-1", "clock", [TICK_PAYLOAD])
        await until(lambda: "sym-1/*/desk-1" in running.gateway._deliveries["user-1"].last_ticks)
        await copy.until("|148=BEACON|")
        (news,) = (await copy.until("|148=BEACON|"))[-1:]
        stream = "sym-1/ACME/desk-1"
        assert re.findall(r"58=(\S+ position \d+) day", news)[0] == f"{stream} position 2"
        assert re.findall(totals(copied, stream) + r" tick_age_ms (\d+)", news)
        await copy.send(copy.frame("AD", "568=R1|569=0|"))
        answer = [frame for frame in await copy.until("|912=Y|") if frame.startswith("35=AE|")]
        fills = [frame for frame in copied if "|150=F|" in frame]
        assert sorted(map(HOP.findall, answer)) == sorted(map(HOP.findall, fills))
        await acme.order("A8", "buy 10 ALFA 9.90")
        await acme.order("A9", "buy 10 GAMA 9.90")
        await acme.send(acme.frame("q", f"11=M1|530=7|60={utc_now()}|"))
        await acme.until("35=r|")
        copied += [frame for frame in await copy.until("|531=7|533=2|") if "|148=BEACON|" not in frame]
        assert values(copied, 531) == ["0", "7"]
        check_places(copied)


@on_uvloop
async def test_questions_are_answered_from_what_a_projection_has_and_take_no_place_in_it() -> None:
    async with venue() as running:
        await begin(running)
        acme, other, bolt = [await running.logged_on(name) for name in ("ACME-1", "ACME-2", "BOLT-1")]
        await acme.order("A1", "buy 10 ALFA 9.90")
        await acme.order("A2", "buy 10 GAMA 9.90")
        await other.order("O1", "buy 10 ALFA 9.80")
        await bolt.order("B1", "buy 10 ALFA 9.70")
        await other.frames(1)
        copy = await running.logged_on("ALL-DC")
        copied = await copy.frames(3)
        answers = []
        for question in ("11=A1|55=ALFA|54=1|", "11=O1|55=ALFA|54=1|", "11=NONE|55=ALFA|54=1|"):
            await copy.send(copy.frame("H", f"128=ACME|{question}"))
            answers += await copy.frames(1)
        assert values(answers, 39) == ["0", "8", "8"]
        assert answers[1].replace("|11=O1|", "|11=NONE|").partition("|37=")[2] == answers[2].partition("|37=")[2]
        await copy.send(copy.frame("AF", "128=ACME|584=M1|585=7|") + copy.frame("AF", "128=BOLT|584=M2|585=7|"))
        lists = await copy.frames(5)
        assert sorted(values(lists, 11)) == ["A1", "A2", "B1"]
        assert sorted(values(lists, 911)) == ["1", "2"]
        assert not re.findall(r"\|(?:628|797)=", "".join(answers + lists)), "an answer is no copy"
        await until(lambda: running.session("ALL-DC").live)
        assert running.session("ALL-DC").in_flight == 0
        copied += await copy.frames(len(await trade(running, acme, bolt, 2)))
        check_places(copied)
        await running.stop_gateway()
        await running.start_gateway()
        copy = await running.connect("ALL-DC", copy.number)
        await copy.log_on()
        await copy.frames(1)
        await copy.send(copy.frame("2", "7=5|16=12|"))
        assert await copy.frames(8) == again([*answers, *lists])


@on_uvloop
async def test_a_question_ends_with_its_connection_and_holds_nothing_up() -> None:
    async with venue() as running:
        await begin(running)
        acme, copy = await running.logged_on(), await running.logged_on("ALL-DC")
        await acme.order("A1", "buy 10 ALFA 9.90")
        await copy.frames(1)
        await running.stop_client("matcher")
        await copy.send(copy.frame("H", "128=ACME|790=Q1|11=A1|55=ALFA|54=1|"))
        await until(lambda: running.session("ALL-DC").in_flight == 1)
        copy.vanish()
        await until(lambda: running.session("ALL-DC").connection is None)
        copy = await running.connect("ALL-DC", copy.number)
        await copy.log_on()
        await copy.frames(1)
        await copy.send(copy.frame("H", "128=ACME|790=Q2|11=A1|55=ALFA|54=1|"))
        await until(lambda: running.session("ALL-DC").in_flight == 1)
        running.start_matcher()
        assert values(await copy.until("|790=Q2|"), 790) == ["Q2"]
        await until(lambda: running.session("ALL-DC").live)
        assert running.session("ALL-DC").in_flight == 0


@on_uvloop
async def test_places_that_were_removed_are_named_and_no_other_is_missing() -> None:
    async with venue(segment_bytes=1_000, block_bytes=1_000, record_bytes=1_000, recent_bytes=1) as running:
        await begin(running)
        acme = await running.logged_on()
        reports = await reports_in_closed_segments(running, acme)
        stream = "sym-1/ACME/desk-1"
        await until(lambda: sum(record.stream == stream for record in running.settled("user-1")) == len(reports))
        remove(reports_alone(running))
        copy = await running.logged_on("ALL-DC")
        sent = await copy.until(f"|11=A{len(reports) - 1}|")
        lost: list[int] = []
        for frame in sent:
            for first, last in re.findall(rf"\|148=HISTORY_REMOVED\|33=1\|58={stream} (\d+) to (\d+)\|", frame):
                lost += range(int(first), int(last) + 1)
        assert lost
        assert sorted(lost + [int(place) for place in values(sent, 630)]) == list(range(1, len(reports) + 1))


@on_uvloop
async def test_an_answer_that_was_removed_before_it_was_read_takes_no_copy_with_it() -> None:
    async with venue(segment_bytes=1_000, block_bytes=1_000, record_bytes=1_000, recent_bytes=1) as running:
        await begin(running)
        acme, copy = await running.logged_on(), await running.logged_on("ALL-DC")
        await running.stop_client("matcher")
        await copy.send(copy.frame("H", "128=ACME|11=A1|55=ALFA|54=1|"))
        await until(lambda: running.session("ALL-DC").in_flight == 1)
        connection = running.connection("ALL-DC")
        connection.pause_writing()  # as the transport does while the client does not read
        running.start_matcher()
        reports = await reports_in_closed_segments(running, acme)
        remove(reports_alone(running))
        connection.resume_writing()
        await copy.until(f"|11=A{len(reports) - 1}|")
        assert len(await copy.heartbeat("STILL HERE")) == 1


@on_uvloop
async def test_a_torn_tail_of_a_projection_is_invisible_to_copies() -> None:
    """What a copy has been sent comes back at the same places, for it follows from what was settled."""
    async with venue() as running:
        await begin(running)
        acme, copy = await running.logged_on(), await running.logged_on("ALL-DC")
        await acme.order("A1", "buy 10 ALFA 9.90")
        copied = await copy.frames(1)
        appender = running.sequencer.appenders["user-1"]
        reported = appender.end + 1
        running.disk.released.clear()
        running.disk.held = lambda: appender.end > reported
        await acme.order("A2", "buy 10 ALFA 9.90")
        copied += await copy.frames(1)
        lost = appender.end
        await running.crash()
        await running.start_sequencer()
        assert running.sequencer.appenders["user-1"].end == reported < lost
        await acme.order("A3", "buy 10 ALFA 9.90")
        copied += await copy.frames(1)
        assert (values(copied, 11), values(copied, 630), numbers(copied)) == (
            ["A1", "A2", "A3"],
            ["1", "2", "3"],
            [2, 3, 4],
        )
        await copy.send(copy.frame("2", "7=2|16=0|"))
        assert await copy.frames(3) == again(copied)


@on_uvloop
async def test_the_extended_dialect_brings_copies_again_by_their_places_in_a_projection() -> None:
    async with venue() as running:
        running.copy_options = SessionOptions(dialect=Dialect.EXTENDED)
        await running.stop_gateway()
        await running.start_gateway()
        await begin(running)
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        copy = await running.logged_on("ALL-DC")
        copied = await copy.frames(len(await trade(running, acme, bolt, 3)))
        await copy.send(copy.frame("BW", "1346=R1|1347=0|1351=1|1355=sym-1/ACME/desk-1|1182=2|1183=3|"))
        answer = await copy.until("|1426=3|")
        asked = [frame for frame in copied if re.search(r"\|1180=sym-1/ACME/desk-1\|1181=[23]\|", frame)]
        assert values(answer, 1349) == ["2"]
        assert values(answer[1:-1], 17) == values(asked, 17)
