"""Checks the trade tape and the final books against an independent reference matcher.

`SlowMatcher` processes the inputs in log order. Its tape must equal the written tape, and its resting orders must equal
those of every running matcher.

Malformed input is not covered: the load has none.
"""

from exchange.matching.matcher import Matcher
from exchange.records.platform.epochs import STREAM as EPOCHS
from exchange.records.registry import decode_record
from exchange.records.trading.credit import CREDIT
from exchange.records.trading.operator_commands import is_command_stream
from exchange.records.trading.order_entry import GATEWAY_STREAMS
from exchange.records.trading.reference_data import STREAM as REFERENCE_DATA
from exchange.records.trading.reference_data import decode_reference_data
from exchange.records.trading.trade_tape import BandSet, BudgetReported, OpenInterestCounted, TermsSet
from tests.exchange.matching.oracle import SlowMatcher
from tests.simulation.checkers.evidence import Evidence

_NOT_IN_THE_ORACLE = BudgetReported | TermsSet | OpenInterestCounted | BandSet


def check(evidence: Evidence) -> None:
    """Raise AssertionError at the first difference."""
    for partition in evidence.symbol_partitions():
        slow = SlowMatcher()
        expected: list[object] = []
        for record in evidence.records[partition]:
            if record.stream == REFERENCE_DATA:
                request = decode_reference_data(record.payload)
            elif record.stream in ("clock", EPOCHS):
                request = None
            elif is_command_stream(record.stream) or record.stream.startswith(("orders/", GATEWAY_STREAMS, CREDIT)):
                request = decode_record(record.payload)
            else:
                continue
            times = record.event_time, record.sequencing_time
            caused = slow.apply(record.position, *times, record.stream, request)
            expected += caused
        written = [decode_record(record.payload) for record, _ in evidence.tape(partition)]
        written = [record for record in written if not isinstance(record, _NOT_IN_THE_ORACLE)]
        for position, (one, other) in enumerate(zip(expected, written, strict=False)):
            assert one == other, f"{partition} tape {position}: written {other!r}, expected {one!r}"
        assert len(expected) == len(written), f"{partition}: tape of {len(written)}, expected {len(expected)}"
        _compare_books(evidence, partition, slow)


def _compare_books(evidence: Evidence, partition: str, slow: SlowMatcher) -> None:
    for name, _, decoder in evidence.decoders:
        if name == partition and isinstance(decoder, Matcher):
            for symbol, instrument in decoder.instruments.items():
                for side, resting in ((1, instrument.book.bids), (2, instrument.book.asks)):
                    found = [(order.position, order.leaves) for order in resting.orders()]
                    queue = [(order.position, order.leaves) for order in slow.queue(symbol, side)]
                    assert found == queue, f"{symbol} side {side}: {found}, expected {queue}"
