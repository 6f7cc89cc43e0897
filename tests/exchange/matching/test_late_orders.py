"""The matcher acknowledges ticks, and rejects orders that were sequenced too late."""

from exchange.records.codec import encode
from exchange.records.trading.reference_data import LimitSet
from tests.kit.symbol_partition import BUY, SELL, SymbolPartition, outcomes


def test_each_tick_is_acknowledged() -> None:
    heartbeat = encode((58, 0, 1_750_000_000_000_005_000))
    assert SymbolPartition().put_bytes("clock", b"") == [(("sym-1", "heartbeat"), heartbeat)]


def test_late_orders_and_replaces_are_rejected_and_late_cancels_are_not() -> None:
    partition = SymbolPartition()
    partition.put("refdata", LimitSet("stall_timeout_ms", 3_000))
    partition.restart()
    partition.delay = 3_000_000_000
    assert outcomes(partition.order("ACME-1", "A", SELL, 5, 1000)) == ["OrderAccepted"]
    partition.delay = 3_001_000_000
    rejects = [*partition.order("BOLT-1", "B", BUY, 5, 1000), *partition.replace("ACME-1", "C", "A", SELL, 5, 900)]
    assert outcomes(rejects) == ["OrderRejected", "ReplaceRejected"]
    assert {(reject.reject_reason, reject.detail) for reject in rejects} == {(54, "delay 3001 ms, limit 3000 ms")}
    assert outcomes(partition.cancel("ACME-1", "D", "A", SELL)) == ["OrderCanceled"]
