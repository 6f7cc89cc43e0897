"""The feed's handling of staleness and of instruments that change or move, with records delivered by hand."""

from unittest.mock import AsyncMock, Mock

import pytest

from exchange.market_data.feed import MarketDataFeed, MarketDataLimits, _PartitionReader, select_updates
from exchange.market_data.state import InstrumentState, MarketState
from exchange.market_data.updates import apply_records
from exchange.records.codec import encode
from exchange.records.trading.market_data import (
    BookChanged,
    InstrumentRedefined,
    MarketHeartbeat,
    PhaseChanged,
)
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase
from exchange.runtime.times import MonotonicNs
from exchange.streams.api import ReadGapError
from tests.kit.records import book_changed, instrument_defined, read_run

SECOND = 10**9
CENTS = instrument_defined("ALFA", max_order_qty=100)
NICKELS = instrument_defined("ALFA", units=(5, 2, 1, 0), max_order_qty=100)


def test_changes_in_the_old_units_are_published_before_the_new_units_apply() -> None:
    state = MarketState("sym-1")
    apply_records(state, [CENTS, book_changed("ALFA", cause=1, time=1, levels=((Side.BUY, 990, 5, 1),))])
    reader = _PartitionReader(state, 0)
    records = [
        book_changed("ALFA", cause=2, time=2, levels=((Side.BUY, 990, 0, 0),)),
        InstrumentRedefined(NICKELS, 2, 2, TradingPhase.CONTINUOUS),
        book_changed("ALFA", cause=3, time=3, levels=((Side.BUY, 198, 5, 1),)),
    ]
    reader.on_records(read_run("market-data", [*map(encode, records)]))
    published = []
    while reader.has_events:
        update = reader.apply_events()["ALFA"]
        changes = [(change.action.name, change.level.price) for change in update.level_changes(0)]
        published.append((update.instrument.definition.units[0], changes))
    assert published == [(1, [("DELETE", 990)]), (5, [("NEW", 198)])]


@pytest.mark.parametrize("order", [("sym-1", "sym-2"), ("sym-2", "sym-1")])
def test_moved_instrument_is_served_from_its_new_partition_in_either_order(order: tuple[str, ...]) -> None:
    markets = {name: MarketState(name) for name in order}
    served: dict[str, InstrumentState] = {}
    halves = {
        "sym-1": PhaseChanged("ALFA", 9, 10, TradingPhase.DELISTED),
        "sym-2": InstrumentRedefined(NICKELS, 4, 11, TradingPhase.HALTED),
    }
    seen = []
    for name, record in (("sym-1", CENTS), *((name, halves[name]) for name in order)):
        updates = select_updates(served, markets.values(), apply_records(markets[name], [record]).values())
        seen += [(it.instrument.partition, it.instrument.phase.name, it.is_new_instrument) for it in updates.values()]
    delisting = [("sym-1", "DELISTED", False)] if order[0] == "sym-1" else []
    assert seen == [("sym-1", "CONTINUOUS", True), *delisting, ("sym-2", "HALTED", True)]
    assert served["ALFA"].partition == "sym-2"


@pytest.mark.parametrize(
    ("wall_s", "written_s", "silent_s", "is_stale"),
    [
        (1_001, 1_000, 1, False),
        (1_006, 1_000, 0, True),  # this process reads a backlog
        (400, 1_000, 5, False),  # venue time is ahead
        (400, 1_000, 6, True),
        (400, 1_006, 0, True),  # the decoder works through a backlog
        (365 * 86_400, 1_000, 5, False),  # venue time does not follow the clock
        (365 * 86_400, 1_000, 6, True),
    ],
)
async def test_staleness_survives_a_wrong_clock(
    wall_s: int, written_s: int, silent_s: int, is_stale: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def subscribe(partition: str, reader: _PartitionReader, *_: object, **__: object) -> None:
        reader.on_subscribed({})
        reader.on_records(
            read_run("market-data", [encode(MarketHeartbeat(1_000 * SECOND))], sequencing_time=written_s * SECOND)
        )
        reader.on_level(1)

    clock = Mock(monotonic=lambda: 0.0, monotonic_ns=lambda: 0)
    monkeypatch.setattr("exchange.market_data.feed.time", clock)
    no_checkpoint = AsyncMock(return_value=(None, Mock(emitted={}, end=0)))
    monkeypatch.setattr("exchange.market_data.feed.restore_latest_parts", no_checkpoint)
    feed = MarketDataFeed({"sym-1": Mock(subscribe=subscribe)}, MarketDataLimits())
    await feed.follow(["sym-1"])
    feed.close()
    assert feed.stale_partitions(wall_s * SECOND, silent_s * SECOND) == (["sym-1"] if is_stale else [])


def read_before_a_crash() -> _PartitionReader:
    """Return a reader that has had three records, of which the partition has then lost the last two."""
    reader = _PartitionReader(MarketState("sym-1"), 0)
    reader.on_records(read_run("market-data", [*map(encode, (CENTS, bid(1), bid(2)))]))
    reader.on_level(3)
    assert reader.on_truncated(1) == 1
    return reader


def bid(second: int) -> BookChanged:
    return book_changed("ALFA", cause=second, time=second * SECOND, levels=((Side.BUY, 990, second, 1),))


def test_records_that_the_decoder_writes_again_after_a_crash_are_applied_once() -> None:
    reader = read_before_a_crash()
    reader.on_records(read_run("market-data", [*map(encode, (bid(1), bid(2), bid(3)))], position=1, first=1))
    reader.on_level(4)
    instrument = reader.state.instruments["ALFA"]
    assert (instrument.sequence, instrument.bids.levels[990].quantity) == (3, 3)


def test_repeated_record_that_is_later_than_the_last_heartbeat_is_no_new_event() -> None:
    reader, lost = _PartitionReader(MarketState("sym-1"), 0), [*map(encode, (bid(2), MarketHeartbeat(SECOND)))]
    reader.on_records(read_run("market-data", [encode(CENTS), *lost]))
    reader.on_level(3)
    reader.on_truncated(1)
    reader.on_records(read_run("market-data", lost, position=1, first=1))
    assert reader.state.instruments["ALFA"].sequence == 1


def test_new_events_in_place_of_published_records_end_the_feed() -> None:
    with pytest.raises(ReadGapError, match="sym-1 market-data: records that were published have been lost"):
        read_before_a_crash().on_records(
            read_run("market-data", [encode(MarketHeartbeat(9 * SECOND))], position=1, first=1)
        )


@pytest.mark.parametrize("state_s", [0, 1_000], ids=["new", "stopped for a year"])
def test_heartbeat_that_waits_to_be_applied_does_not_age_the_state(
    state_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("exchange.market_data.feed.time", Mock(monotonic_ns=lambda: 0))
    reader, written = _PartitionReader(MarketState("sym-1", time=state_s * SECOND), 0), 365 * 86_400 * SECOND
    reader.on_records(read_run("market-data", [encode(MarketHeartbeat(written))], sequencing_time=written))
    assert reader.measure_age_ns(written + SECOND, MonotonicNs(SECOND)) == SECOND
    reader.apply_events()
    assert reader.measure_age_ns(written + SECOND, MonotonicNs(SECOND)) == SECOND


def test_partition_without_a_heartbeat_is_as_old_as_its_first_record(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("exchange.market_data.feed.time", Mock(monotonic_ns=lambda: 0))
    reader, ages = _PartitionReader(MarketState("sym-1"), 0), []
    for position, written in enumerate((1_000 * SECOND, 1_006 * SECOND)):
        reader.on_records(
            read_run("market-data", [encode(CENTS)], position=position, first=position, sequencing_time=written)
        )
        reader.apply_events()
        ages.append(reader.measure_age_ns(written, MonotonicNs(0)))
    assert ages == [0, 6 * SECOND]
