"""The orders of a large book share their values."""

import tracemalloc

import pytest

from exchange.matching import matcher
from exchange.records.trading.order_entry import Side
from tests.kit.symbol_partition import SymbolPartition

ORDERS = 1_000


def rest_orders(partition: SymbolPartition) -> int:
    """Return the bytes that the matcher keeps per order."""
    partition.tick()
    tracemalloc.start()
    try:
        for number in range(ORDERS):
            partition.order("ACME-1", f"C{number}", Side.BUY, 500, 1_000 + number % 10, account="HOUSE")
        return tracemalloc.get_traced_memory()[0] // ORDERS
    finally:
        tracemalloc.stop()


def test_sharing_saves_memory_and_changes_no_output(monkeypatch: pytest.MonkeyPatch) -> None:
    plain, sharing = SymbolPartition(), SymbolPartition()
    plain_bytes = rest_orders(plain)
    monkeypatch.setattr(matcher, "LARGE_ORDERS", 0)
    assert plain_bytes - rest_orders(sharing) > 150  # about 170 on Python 3.15
    outputs = [
        [
            *partition.order("BOLT-1", "S1", Side.SELL, 700, 1_009),
            *partition.order("BOLT-1", "S2", Side.SELL, 60_000, 1_000),
            partition.book(),
        ]
        for partition in (plain, sharing)
    ]
    assert outputs[0] == outputs[1]
