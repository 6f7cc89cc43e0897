"""Checks that the output of every decoder equals a replay of its input.

A fresh decoder reads the input from position 0 and its output is compared byte for byte. This detects non-determinism
and missing, duplicated or reordered output.

The replay uses the product's decoders, so it cannot detect a wrong rule. The books and balances checkers do.
"""

from collections.abc import Iterator
from functools import partial

from exchange.records.ledger.names import OPERATIONS_PREFIX, TRANSACTIONS
from exchange.records.partitions import CLEARING
from exchange.records.trading.clock import HEARTBEAT_STREAM as HEARTBEAT
from exchange.records.trading.credit import CREDIT
from exchange.records.trading.market_data import STREAM as MARKET_DATA
from exchange.records.trading.operator_commands import EMERGENCY_STREAMS
from exchange.records.trading.order_entry import GATEWAY_STREAMS
from exchange.records.trading.trade_tape import STREAM as TAPE
from tests.kit.decoders import rederive
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.hosting import simulated_venue


def check(evidence: Evidence) -> None:
    """Raise AssertionError at the first record that differs from the replay."""
    derived: dict[tuple[str, str], list[bytes]] = {}
    venue = simulated_venue()
    for kind, partition in sorted(venue.decoder_pairs):
        for output in rederive(partial(venue.decoders[kind].factory, partition), evidence.records[partition]):
            derived.setdefault((output.partition, output.stream), []).append(output.payload)
    written: dict[tuple[str, str], list[bytes]] = {}
    for partition, stream, payload in _outputs(evidence):
        written.setdefault((partition, stream), []).append(payload)
    for key in sorted(derived.keys() | written.keys()):
        expected, found = derived.get(key, []), written.get(key, [])
        for position, (one, other) in enumerate(zip(expected, found, strict=False)):
            assert one == other, f"{key} {position}: written {other!r}, derived {one!r}"
        assert len(expected) == len(found), f"{key}: {len(found)} records written, {len(expected)} derived"


def _outputs(evidence: Evidence) -> Iterator[tuple[str, str, bytes]]:
    inputs = "orders/", EMERGENCY_STREAMS, GATEWAY_STREAMS, OPERATIONS_PREFIX
    for partition in (*evidence.symbol_partitions(), *evidence.user_partitions(), CLEARING):
        for record in evidence.records[partition]:
            if record.stream in (TAPE, HEARTBEAT, CREDIT, TRANSACTIONS, MARKET_DATA) or (
                "/" in record.stream and not record.stream.startswith(inputs)
            ):
                yield partition, record.stream, record.payload
