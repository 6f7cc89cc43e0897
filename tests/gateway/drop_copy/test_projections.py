"""Drop-copy sessions that read projections get gapless ApplSeqNums, even across failures."""

import re
from collections import defaultdict
from typing import Any

import pytest

from ordinal.exchange.partitioners.projection import ScopeProjection
from ordinal.exchange.partitioners.projection_entry import SCOPE, ProjectionEntry
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.platform.projection import NotProjected
from ordinal.exchange.records.positions import Nanoseconds, Position, Record, StreamPosition
from ordinal.exchange.records.trading.clock import TICK_PAYLOAD
from ordinal.exchange.records.trading.reference_data import CONFIG, DropCopyScopeSet, SessionOptions
from ordinal.exchange.records.trading.trade_tape import MassCanceled
from ordinal.exchange.records.trading.user_feed import NotDelivered, decode_user_feed
from ordinal.exchange.reference.drop_copy_scope import Scope
from ordinal.gateway.drop_copy.feed_state import DropCopyFeedState
from ordinal.gateway.drop_copy.scope_history import ScopeHistory
from ordinal.gateway.fix.codec.messages import Message
from ordinal.gateway.messages.dictionary.wire_format import Dialect
from ordinal.gateway.sessions.delivery.recipients import ReportBatch
from tests.gateway.drop_copy.test_application_replay import run_replay
from tests.gateway.drop_copy.test_sessions import as_resent, original, totals, trade
from tests.gateway.sessions.delivery.test_resend_from_streams import (
    remove,
    report_only_segments,
    reports_in_closed_segments,
)
from tests.kit.fix_client import numbers, utc_now, values
from tests.kit.in_process_venue import Venue, on_uvloop, until, venue
from tests.kit.wire import text
from tests.laws.programs import user_program

SCOPES = [
    Scope(frozenset({"ACME", "BOLT"})),
    Scope(frozenset(), accounts=frozenset({("HOUSE", "ACME"), ("HOUSE", "BOLT")})),
    Scope(frozenset(), sessions=frozenset({("ACME-2", "ACME"), ("CRUX-1", "CRUX")})),
    Scope(frozenset({"CRUX"}), frozenset({("HOUSE", "ACME")}), frozenset({("ACME-1", "ACME")})),
]
Sent = list[tuple[str, int, Message]]
"""Stream, position and message, in order. A message built from several records has the position of the last."""


def projected(scope: Scope) -> Scope:
    """Return the same scope, read through the projection `desk`."""
    return Scope(scope.participants, scope.accounts, scope.sessions, frozenset(("desk", it) for it in scope.owners()))


def deliver(records: list[Record], scopes: ScopeHistory) -> Sent:
    """Feed a user partition to a drop-copy session one record at a time and return its messages."""
    feed_state, sent = DropCopyFeedState("DC", scopes, counts=True, state=b"", dialect=Dialect.STRICT), []
    for record in records:
        if scopes.reads(record.stream):
            position = record.stream_position
            for output in feed_state.on_records(
                record.stream, position, [decode_user_feed(record.payload)], [None], position
            ):
                messages = output.messages if isinstance(output, ReportBatch) else [output]
                sent += [(record.stream, int(position), message) for message in messages]
    return sent


def projection_of(records: list[Record], scope: Scope) -> list[Record]:
    """Return the records that a projection of the scope republishes, with their new stream positions."""
    projection = ScopeProjection("desk", ProjectionEntry("user-1", "user-1", SCOPE, scope.encoded()))
    ends: dict[str, int] = defaultdict(int)
    republished = []
    for record in records:
        for (_, stream), payload in projection.apply(*record) if projection.reads(record.stream) else ():
            republished.append(
                record._replace(stream=stream, stream_position=StreamPosition(ends[stream]), payload=payload)
            )
            ends[stream] += 1
    return republished


def two_symbol_partitions(seed: int) -> list[Record]:
    """Interleave two symbol partitions' output to one user partition. Mass requests target both."""
    pairs = zip(user_program(seed, 900), user_program(seed + 50, 900, "sym-2"), strict=False)
    return [record for pair in pairs for record in pair]


def without_sequence_fields(sent: Sent) -> list[Any]:
    """Return each message with its symbol partition and participant, omitting mass cancels and tags 628 and 630."""
    stripped = []
    for stream, position, (msg_type, body) in sent:
        if msg_type != b"r":
            hop = b"628=%b\x01630=%d\x01" % (stream.encode(), position + 1)
            assert body.count(hop) == 1
            stripped.append((stream.split("/")[:2], msg_type, body.replace(hop, b"")))
    return stripped


@pytest.mark.parametrize("scope", SCOPES)
@pytest.mark.parametrize("seed", range(3))
def test_projection_matches_the_scope_without_gaps(seed: int, scope: Scope) -> None:
    records = two_symbol_partitions(seed)
    sent = deliver(projection_of(records, scope), ScopeHistory([(0, projected(scope))]))
    assert without_sequence_fields(sent) == without_sequence_fields(deliver(records, ScopeHistory([(0, scope)])))
    positions = defaultdict(list)
    for stream, position, _ in sent:
        positions[stream].append(position)
    assert len(positions) >= 2
    assert all(of_stream == list(range(len(of_stream))) for of_stream in positions.values())
    assert len(sent) > 100


def test_projection_gets_partial_mass_cancel_reports() -> None:
    requested = ("ACME", "CL1", b"", 7, 9, "M1", 7, None, None, False, ("sym-1", "sym-2"))
    records = [
        record(
            f"{partition}/ACME", 0, MassCanceled(cause, orders, 1_767_603_600_123_456_000, *requested, orders, None, "")
        )
        for partition, cause, orders in (("sym-2", 30, 1), ("sym-1", 70, 2))
    ]
    scope = Scope(frozenset(), sessions=frozenset({("CL1", "ACME")}))
    at = "60=20260105-09:00:00.123456|"
    assert [text(body) for _, _, (_, body) in deliver(records, ScopeHistory([(0, scope)]))] == [
        f"115=CL1|627=1|628=sym-1/ACME|630=1|37=sym-1-70|11=M1|530=7|531=7|533=3|{at}",
    ]
    sent = deliver(projection_of(records, scope), ScopeHistory([(0, projected(scope))]))
    assert [text(body) for _, _, (_, body) in sent] == [
        "115=CL1|627=1|628=sym-2/ACME/desk|630=1|37=sym-2-30|11=M1|530=7|531=0|532=99|533=1|"
        f"{at}58=PARTIAL: sym-1 pending|",
        f"115=CL1|627=1|628=sym-1/ACME/desk|630=1|37=sym-1-70|11=M1|530=7|531=7|533=3|{at}",
    ]


def record(stream: str, position: int, fields: Any) -> Record:
    return Record(Position(0), stream, StreamPosition(position), Nanoseconds(1), Nanoseconds(1), encode(fields))


@pytest.mark.parametrize(
    ("stream", "fields"),
    [
        ("sym-1/ACME", NotDelivered(40)),
        ("sym-1/ACME/desk", NotDelivered(40)),
        ("sym-1/ACME/desk", NotProjected("user-1", "sym-1/ACME", 56)),
    ],
)
def test_quarantined_record_is_reported_as_not_delivered(stream: str, fields: Any) -> None:
    whole = Scope(frozenset({"ACME"}))
    scopes = ScopeHistory([(5, projected(whole) if "desk" in stream else whole)])
    ((_, _, (msg_type, body)),) = deliver([record(stream, 6, fields)], scopes)
    expected_text = "a quarantined record was skipped: an event may be missing"
    assert (msg_type, text(body)) == (b"B", f"627=1|628={stream}|630=7|148=NOT_DELIVERED|33=1|58={expected_text}|")
    assert DropCopyFeedState("DC", scopes, False, b"", Dialect.STRICT).render_resend(
        stream, 6, decode_user_feed(encode(fields)), Dialect.STRICT, False
    ) == (msg_type, body)


def test_an_event_is_copied_from_one_stream_when_a_scope_moves_into_a_projection() -> None:
    """Records selected by an earlier filter are sent too, because ApplSeqNums must have no gaps."""
    records = user_program(4, 900)
    half = records[len(records) // 2].sequencing_time
    house, acme = SCOPES[1], Scope(frozenset({"ACME", "BOLT"}))
    moved = ScopeHistory([(0, acme), (half, projected(acme))])
    whole = deliver(records, ScopeHistory([(0, acme)]))
    sent = deliver([*records, *projection_of(records, acme)], moved)
    assert sorted(without_sequence_fields(sent)) == sorted(without_sequence_fields(whole))
    assert {stream.count("/") for stream, _, _ in sent} == {1, 2}
    later = ScopeHistory([(0, projected(house)), (half, projected(acme))])
    assert without_sequence_fields(deliver(projection_of(records, acme), later)) == without_sequence_fields(whole)


def test_replay_includes_records_selected_by_any_filter() -> None:
    records = user_program(4, 900)
    half = records[len(records) // 2].sequencing_time
    scopes = ScopeHistory([(0, projected(SCOPES[1])), (half, projected(SCOPES[0]))])
    republished = projection_of(records, SCOPES[0])
    streams = defaultdict(list)
    for entry in republished:
        streams[entry.stream].append(entry.payload)
    replayed = [
        (stream, position) for stream, position, _ in run_replay("1347=0|", scopes, streams) if position is not None
    ]
    copied = [
        (stream, position) for stream, position, (msg_type, _) in deliver(republished, scopes) if msg_type != b"r"
    ]
    assert sorted(replayed) == sorted(copied)
    assert len(replayed) > 400


# --- over real sockets

DESK_1 = Scope.of((), (), [("ACME-1", "ACME")])
DESK_2 = Scope.of(("BOLT",), (), ())
HOP = re.compile(r"628=([^|]+)\|630=(\d+)\|")


async def start_desks(running: Venue) -> None:
    """Give ALL-DC the events of ACME-1 and BOLT through projections of two user partitions."""
    scopes = {"user-1": DESK_1, "user-2": DESK_2}
    running.start_projections(*(ProjectionEntry(name, name, SCOPE, it.encoded()) for name, it in scopes.items()))
    read = (("desk-1", "ACME"), ("desk-2", "BOLT"))
    scope = DropCopyScopeSet("ALL-DC", ("BOLT",), (), (("ACME-1", "ACME"),), CONFIG, "", read)
    await running.command("sym-1", "refdata", [encode(scope)])


def assert_gapless(copied: list[str]) -> None:
    """Assert that each projected stream's ApplSeqNums count from 1 without gaps or duplicates."""
    positions = defaultdict(list)
    for frame in copied:
        stream, position = HOP.findall(frame)[0]
        positions[stream].append(int(position))
    assert sorted(positions) == ["sym-1/ACME/desk-1", "sym-1/BOLT/desk-2", "sym-2/ACME/desk-1", "sym-2/BOLT/desk-2"]
    assert all(of_stream == list(range(1, 1 + len(of_stream))) for of_stream in positions.values()), positions


@on_uvloop
async def test_projected_drop_copies_survive_failover_and_resend() -> None:
    async with venue() as running:
        await start_desks(running)
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        other = await running.logged_on("ACME-2")
        expected = await trade(running, acme, bolt, 3)  # before the drop-copy session logs on
        drop_copy = await running.logged_on("ALL-DC")
        copied = await drop_copy.frames(len(expected))
        await until(lambda: running.is_live("ALL-DC"))
        await other.order("OTHER", "buy 10 ALFA 9.80")
        expected += await trade(running, acme, bolt, 3, start=3)
        copied += await drop_copy.frames(len(expected) - len(copied))
        await running.stop_gateway()
        await running.start_gateway()
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        await acme.frames(12)
        await bolt.frames(12)
        expected += await trade(running, acme, bolt, 2, start=6)
        drop_copy = await running.connect("ALL-DC", 2)
        await drop_copy.log_on()
        await drop_copy.frames(1)
        copied += await drop_copy.frames(len(expected) - len(copied))
        assert sorted(map(original, copied)) == sorted(expected)
        assert_gapless(copied)
        await drop_copy.send(drop_copy.frame("2", "7=1|16=0|"))
        resent = [frame for frame in await drop_copy.frames(2 + len(copied)) if not frame.startswith("35=4|")]
        assert resent == as_resent(copied)


@on_uvloop
async def test_trade_replay_heartbeats_and_mass_cancels_use_projection_positions() -> None:
    async with venue() as running:
        running.copy_options = SessionOptions(feed_heartbeat_s=1)
        await running.stop_gateway()
        await running.start_gateway()
        await start_desks(running)
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        drop_copy = await running.logged_on("ALL-DC")
        expected = await trade(running, acme, bolt, 2)
        copied = await drop_copy.frames(len(expected))
        await running.command("sym-1", "clock", [TICK_PAYLOAD])
        await until(lambda: "sym-1/*/desk-1" in running.gateway._dispatchers["user-1"].last_ticks)
        await drop_copy.until("|148=BEACON|")
        (news,) = (await drop_copy.until("|148=BEACON|"))[-1:]
        stream = "sym-1/ACME/desk-1"
        assert re.findall(r"58=(\S+ position \d+) day", news)[0] == f"{stream} position 2"
        assert re.findall(totals(copied, stream) + r" tick_age_ms (\d+)", news)
        await drop_copy.send(drop_copy.frame("AD", "568=R1|569=0|"))
        response = [frame for frame in await drop_copy.until("|912=Y|") if frame.startswith("35=AE|")]
        fills = [frame for frame in copied if "|150=F|" in frame]
        assert sorted(map(HOP.findall, response)) == sorted(map(HOP.findall, fills))
        await acme.order("A8", "buy 10 ALFA 9.90")
        await acme.order("A9", "buy 10 GAMA 9.90")
        await acme.send(acme.frame("q", f"11=M1|530=7|60={utc_now()}|"))
        await acme.until("35=r|")
        copied += [frame for frame in await drop_copy.until("|531=7|533=2|") if "|148=BEACON|" not in frame]
        assert values(copied, 531) == ["0", "7"]
        assert_gapless(copied)


@on_uvloop
async def test_status_responses_are_scoped_and_use_no_appl_seq_num() -> None:
    async with venue() as running:
        await start_desks(running)
        acme, other, bolt = [await running.logged_on(name) for name in ("ACME-1", "ACME-2", "BOLT-1")]
        await acme.order("A1", "buy 10 ALFA 9.90")
        await acme.order("A2", "buy 10 GAMA 9.90")
        await other.order("O1", "buy 10 ALFA 9.80")
        await bolt.order("B1", "buy 10 ALFA 9.70")
        await other.frames(1)
        drop_copy = await running.logged_on("ALL-DC")
        copied = await drop_copy.frames(3)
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
        copied += await drop_copy.frames(len(await trade(running, acme, bolt, 2)))
        assert_gapless(copied)
        await running.stop_gateway()
        await running.start_gateway()
        drop_copy = await running.connect("ALL-DC", drop_copy.number)
        await drop_copy.log_on()
        await drop_copy.frames(1)
        await drop_copy.send(drop_copy.frame("2", "7=5|16=12|"))
        assert await drop_copy.frames(8) == as_resent([*responses, *lists])


@on_uvloop
async def test_pending_status_request_is_dropped_on_disconnect() -> None:
    async with venue() as running:
        await start_desks(running)
        acme, drop_copy = await running.logged_on(), await running.logged_on("ALL-DC")
        await acme.order("A1", "buy 10 ALFA 9.90")
        await drop_copy.frames(1)
        await running.stop_client("matcher")
        await drop_copy.send(drop_copy.frame("H", "128=ACME|790=Q1|11=A1|55=ALFA|54=1|"))
        await until(lambda: running.session("ALL-DC").in_flight == 1)
        drop_copy.vanish()
        await until(lambda: running.session("ALL-DC").connection is None)
        drop_copy = await running.connect("ALL-DC", drop_copy.number)
        await drop_copy.log_on()
        await drop_copy.frames(1)
        await drop_copy.send(drop_copy.frame("H", "128=ACME|790=Q2|11=A1|55=ALFA|54=1|"))
        await until(lambda: running.session("ALL-DC").in_flight == 1)
        running.start_matcher()
        assert values(await drop_copy.until("|790=Q2|"), 790) == ["Q2"]
        await until(lambda: running.is_live("ALL-DC"))
        assert running.session("ALL-DC").in_flight == 0


@on_uvloop
async def test_removed_positions_are_reported_and_the_rest_are_sent() -> None:
    async with venue(segment_bytes=1_000, block_bytes=1_000, record_bytes=1_000, recent_bytes=1) as running:
        await start_desks(running)
        acme = await running.logged_on()
        reports = await reports_in_closed_segments(running, acme)
        stream = "sym-1/ACME/desk-1"
        await until(lambda: sum(record.stream == stream for record in running.settled("user-1")) == len(reports))
        remove(report_only_segments(running))
        drop_copy = await running.logged_on("ALL-DC")
        sent = await drop_copy.until(f"|11=A{len(reports) - 1}|")
        lost: list[int] = []
        for frame in sent:
            for first, last in re.findall(rf"\|148=HISTORY_REMOVED\|33=1\|58={stream} (\d+) to (\d+)\|", frame):
                lost += range(int(first), int(last) + 1)
        assert lost
        assert sorted(lost + [int(position) for position in values(sent, 630)]) == list(range(1, len(reports) + 1))


@on_uvloop
async def test_removed_status_response_does_not_block_drop_copies() -> None:
    async with venue(segment_bytes=1_000, block_bytes=1_000, record_bytes=1_000, recent_bytes=1) as running:
        await start_desks(running)
        acme, drop_copy = await running.logged_on(), await running.logged_on("ALL-DC")
        await running.stop_client("matcher")
        await drop_copy.send(drop_copy.frame("H", "128=ACME|11=A1|55=ALFA|54=1|"))
        await until(lambda: running.session("ALL-DC").in_flight == 1)
        connection = running.connection("ALL-DC")
        connection.pause_writing()  # as the transport does while the client does not read
        running.start_matcher()
        reports = await reports_in_closed_segments(running, acme)
        remove(report_only_segments(running))
        connection.resume_writing()
        await drop_copy.until(f"|11=A{len(reports) - 1}|")
        assert len(await drop_copy.heartbeat("STILL HERE")) == 1


@on_uvloop
async def test_lost_projection_tail_is_invisible_to_the_client() -> None:
    """Lost records return at the same positions, because they derive from settled input."""
    async with venue() as running:
        await start_desks(running)
        acme, drop_copy = await running.logged_on(), await running.logged_on("ALL-DC")
        await acme.order("A1", "buy 10 ALFA 9.90")
        copied = await drop_copy.frames(1)
        appender = running.sequencer.appenders["user-1"]
        reported = appender.end + 1
        running.disk.released.clear()
        running.disk.held = lambda: appender.end > reported
        await acme.order("A2", "buy 10 ALFA 9.90")
        copied += await drop_copy.frames(1)
        lost = appender.end
        await running.crash()
        await running.start_sequencer()
        assert running.sequencer.appenders["user-1"].end == reported < lost
        await acme.order("A3", "buy 10 ALFA 9.90")
        copied += await drop_copy.frames(1)
        assert (values(copied, 11), values(copied, 630), numbers(copied)) == (
            ["A1", "A2", "A3"],
            ["1", "2", "3"],
            [2, 3, 4],
        )
        await drop_copy.send(drop_copy.frame("2", "7=2|16=0|"))
        assert await drop_copy.frames(3) == as_resent(copied)


@on_uvloop
async def test_extended_dialect_replays_by_projection_position() -> None:
    async with venue() as running:
        running.copy_options = SessionOptions(dialect=Dialect.EXTENDED)
        await running.stop_gateway()
        await running.start_gateway()
        await start_desks(running)
        acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
        drop_copy = await running.logged_on("ALL-DC")
        copied = await drop_copy.frames(len(await trade(running, acme, bolt, 3)))
        await drop_copy.send(drop_copy.frame("BW", "1346=R1|1347=0|1351=1|1355=sym-1/ACME/desk-1|1182=2|1183=3|"))
        response = await drop_copy.until("|1426=3|")
        requested = [frame for frame in copied if re.search(r"\|1180=sym-1/ACME/desk-1\|1181=[23]\|", frame)]
        assert values(response, 1349) == ["2"]
        assert values(response[1:-1], 17) == values(requested, 17)
