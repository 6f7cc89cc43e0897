"""A projection republishes exactly the records that match its filter."""

from collections import Counter

import pytest
from msgspec.structs import asdict

from exchange.partitioners.projection import Projection
from exchange.records.codec import Payload, encode
from exchange.records.kinds import Kind
from exchange.records.platform.projection import FilterChanged, InstrumentMoved, Projected, ProjectionEntry
from exchange.records.positions import Position, Record, StreamPosition
from exchange.records.registry import decode_record
from exchange.records.trading.order_entry import Side
from exchange.records.trading.reference_data import InstrumentDelisted, LimitSet
from exchange.records.trading.trade_tape import Trade, decode_tape
from exchange.records.trading.user_stream import Fill
from exchange.runtime.times import LogTimeNs
from tests.kit.records import TRADE, cancel_order, half, new_order, poss_dup_request, refuse, replace_order
from tests.laws.programs import apply_all, program

UNITS = (1, 2, 1, 0)


def fill(participant: str, account: str | None) -> Fill:
    return Fill(
        9,
        1,
        7,
        **asdict(half(participant, account)),
        units=UNITS,
        last_px=990,
        last_qty=100,
        liquidity=1,
        trade_number=3,
    )


RECORDS = {
    "order of ALFA": new_order("C1", Side.BUY, quantity=100, price=990, account="HOUSE", msg_seq_num=2),
    "order of BETA": new_order("C2", Side.BUY, quantity=100, price=990, symbol="BETA", msg_seq_num=3),
    "cancel in BETA": cancel_order("C3", orig_cl_ord_id="C2", symbol="BETA", msg_seq_num=4),
    "refused replace": refuse(
        replace_order("C4", orig_cl_ord_id="C2", symbol="BETA", quantity=5, price=990, account="HOUSE", msg_seq_num=5)
    ),
    "trade of ALFA": TRADE,
    "fill of ACME": fill("ACME", None),
    "fill of BOLT": fill("BOLT", "HOUSE"),
    "nothing": (Kind.TRADE, 1),
}


@pytest.mark.parametrize(
    ("key", "value", "expected"),
    [
        ("instrument", "ALFA", ["order of ALFA", "trade of ALFA", "fill of ACME", "fill of BOLT"]),
        ("instrument", "BETA", ["order of BETA", "cancel in BETA", "refused replace"]),
        ("fills_of", "ACME", ["trade of ALFA", "fill of ACME"]),
        ("fills_of", "CRUX", []),
        ("account", "HOUSE", ["order of ALFA", "refused replace", "trade of ALFA", "fill of BOLT"]),
        ("records", "new_order", ["order of ALFA", "order of BETA"]),
    ],
)
def test_filter_selects_matching_records(key: str, value: str, expected: list[str]) -> None:
    projection = Projection("mine", ProjectionEntry("sym-1", "user-1", key, value))
    found = []
    for index, (name, record) in enumerate(RECORDS.items()):
        payload = encode(record)
        given = Record(
            position=Position(40 + index),
            stream="tape",
            stream_position=StreamPosition(index),
            event_time=LogTimeNs(6),
            sequencing_time=LogTimeNs(7),
            payload=payload,
        )
        for destination, output in projection.apply(*given):
            assert destination == ("user-1", "projection/sym-1/mine")
            assert decode_record(output) == Projected(
                "sym-1", stream="tape", stream_position=index, sequencing_time=7, record=payload
            )
            found.append(name)
    assert found == expected


@pytest.mark.parametrize(("key", "value"), [("instrument", "ALFA"), ("account", "HOUSE")])
def test_filter_applies_to_the_order_inside_a_poss_dup_request(key: str, value: str) -> None:
    projection = Projection("mine", ProjectionEntry("sym-1", "user-1", key, value))
    payloads = [
        encode(poss_dup_request(RECORDS[name], orig_sending_time=1, sending_time=2))
        for name in ("order of ALFA", "order of BETA")
    ]
    assert [len(projection.apply(0, "orders/ACME/ACME-1", 0, 6, 7, payload)) for payload in payloads] == [1, 0]


def test_instrument_projection_has_every_trade() -> None:
    records = program(3, 600)
    projection = Projection("alfa", ProjectionEntry("sym-1", "sym-1", "instrument", "ALFA"))
    outputs = [output for outputs in apply_all(projection, records) for output in outputs]
    kinds = Counter(decode_record(decode_record(payload).record).kind for _, payload in outputs)
    trades = [decode_tape(record.payload) for record in records if record.stream == "tape"]
    assert kinds[Kind.TRADE] == sum(isinstance(trade, Trade) and trade.symbol == "ALFA" for trade in trades) > 10


def test_version_depends_on_the_filter() -> None:
    entry = ProjectionEntry("sym-1", "sym-1", "instrument", "ALFA")
    versions = {Projection("one", filtered).version for filtered in (entry, entry, entry._replace(value="BETA"))}
    assert len(versions) == 2


def test_projection_skips_projection_streams() -> None:
    projection = Projection("alfa", ProjectionEntry("sym-1", "sym-1", "instrument", "ALFA"))
    streams = ("tape", "orders/ACME/ACME-1", "clock", "projection/sym-1/alfa", "projection/sym-1/beta")
    assert [stream for stream in streams if projection.reads(stream)] == ["tape", "orders/ACME/ACME-1"]


def project(projection: Projection, stream: str, *records: Payload) -> list[Payload]:
    outputs = (projection.apply(1, stream, 0, 6, 7, encode(record)) for record in records)
    return [decode_record(payload) for output in outputs for _, payload in output]


def restore(parts: dict[str, bytes], key: str, value: str) -> Projection:
    projection = Projection("mine", ProjectionEntry("sym-1", "sym-1", key, value))
    projection.restore(parts)
    return projection


def save(projection: Projection) -> dict[str, bytes]:
    return {part.name: part.encode() for part in projection.snapshot()}


SNAPSHOT_OF_1_1 = {"state": encode((3,))}


@pytest.mark.parametrize(
    ("key", "value", "moved"),
    [("instrument", "ALFA", ["ALFA"]), ("fills_of", "ACME", ["ALFA", "BETA"]), ("records", "trade", ["ALFA", "BETA"])],
)
def test_reader_is_told_of_each_move_that_affects_it_once_the_new_rules_apply(
    key: str, value: str, moved: list[str]
) -> None:
    projection = restore(SNAPSHOT_OF_1_1, key, value)
    moves = [InstrumentDelisted(symbol, moved_to="sym-2") for symbol in ("ALFA", "BETA")]
    assert project(projection, "refdata", LimitSet("rules", 2), *moves, LimitSet("rules", 3)) == []
    told = project(restore(save(projection), key, value), "refdata", *moves, InstrumentDelisted("ALFA"))
    assert told == [InstrumentMoved("sym-1", symbol, "sym-2") for symbol in moved]


def test_reader_is_told_once_of_a_changed_filter_before_its_first_record() -> None:
    changed = restore(save(restore(SNAPSHOT_OF_1_1, "instrument", "BETA")), "instrument", "ALFA")
    changed = restore(save(changed), "instrument", "ALFA")  # it was stopped before any input
    projected = Projected("sym-1", stream="tape", stream_position=0, sequencing_time=7, record=encode(TRADE))
    assert project(changed, "tape", TRADE) == [FilterChanged("instrument", "ALFA"), projected]
    assert project(restore(save(changed), "instrument", "ALFA"), "tape", TRADE) == [projected]
