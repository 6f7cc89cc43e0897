"""A deep book keeps its prices in short runs, so that a level is added or removed without moving all the others."""

import json
from random import Random

from exchange.market_data.state import (
    MARKET_PART,
    DisplayedLevel,
    InstrumentState,
    MarketState,
    restore_state,
    snapshot_state,
)
from exchange.matching.order_book import MAX_RUN_LENGTH
from tests.kit.records import instrument_defined


def test_deep_book_stays_sorted_in_short_runs_across_snapshots() -> None:
    definition = instrument_defined("ALFA")
    state = MarketState("sym-1", {"ALFA": InstrumentState("sym-1", definition)})
    choice, expected = Random(1), set[int]()
    for orders in (1, 0, 1, 0):
        book = state.instruments["ALFA"]
        for price in choice.sample(range(1, 6 * MAX_RUN_LENGTH), 4 * MAX_RUN_LENGTH):
            (expected.add if orders else expected.discard)(price)
            for side in (book.bids, book.asks):
                side.set(DisplayedLevel(price, orders, orders))
        ascending = sorted(expected)
        assert [level.price for level in book.asks.top()] == ascending
        assert [level.price for level in book.bids.top(600)] == ascending[::-1][:600]
        assert max(map(len, book.asks.prices.runs)) <= MAX_RUN_LENGTH
        parts = {part.name: part.encode() for part in snapshot_state(state)}
        assert json.loads(parts[MARKET_PART])["instruments"]["ALFA"]["asks"][1] == ascending
        assert restore_state(parts) == state
        state = restore_state(parts)
