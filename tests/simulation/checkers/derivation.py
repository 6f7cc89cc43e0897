"""Checks that the trade tape and every user stream equal a replay of their input.

A fresh decoder reads the input from position 0 and its output is compared byte for byte. This detects non-determinism
and missing, duplicated or reordered output.

The replay uses the product's decoders, so it cannot detect a wrong matching rule. The books checker does.
"""

from collections.abc import Iterator

from exchange.decoding.decoder import Decoder
from exchange.decoding.rederive import rederive
from exchange.records.trading.connection_state import GATEWAY_STREAMS
from exchange.records.trading.heartbeat import STREAM as HEARTBEAT
from exchange.records.trading.trade_tape import STREAM as TAPE
from exchange.symbol_partition.matching.matcher import Matcher
from exchange.symbol_partition.user_partitioner import UserPartitioner
from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """Raise AssertionError at the first record that differs from the replay."""
    derived: dict[tuple[str, str], list[bytes]] = {}
    for partition in evidence.symbol_partitions():
        for make in (Matcher, UserPartitioner):
            for output in rederive(
                lambda make=make, name=partition: _make_decoder(make, name), evidence.records[partition]
            ):
                derived.setdefault((output.partition, output.stream), []).append(output.payload)
    written: dict[tuple[str, str], list[bytes]] = {}
    for partition, stream, payload in _outputs(evidence):
        written.setdefault((partition, stream), []).append(payload)
    for key in sorted(derived.keys() | written.keys()):
        expected, found = derived.get(key, []), written.get(key, [])
        for position, (one, other) in enumerate(zip(expected, found, strict=False)):
            assert one == other, f"{key} {position}: written {other!r}, derived {one!r}"
        assert len(expected) == len(found), f"{key}: {len(found)} records written, {len(expected)} derived"


def _make_decoder(make: type[Matcher | UserPartitioner], partition: str) -> Decoder:
    return make(partition)


def _outputs(evidence: Evidence) -> Iterator[tuple[str, str, bytes]]:
    for partition in (*evidence.symbol_partitions(), *evidence.user_partitions()):
        for record in evidence.records[partition]:
            if record.stream in (TAPE, HEARTBEAT) or (
                "/" in record.stream and not record.stream.startswith(("orders/", GATEWAY_STREAMS))
            ):
                yield partition, record.stream, record.payload
