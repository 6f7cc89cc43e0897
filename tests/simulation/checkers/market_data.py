"""Checks that every book that the subscriber built equals the matcher's book at the same position of the final log."""

from exchange.matching.matcher import Matcher
from exchange.records.trading import trade_tape
from tests.exchange.market_data.subscriber import book_of
from tests.simulation.checkers.evidence import Evidence

_SEVERAL_EVENTS = trade_tape.OrderTriggered | trade_tape.InstrumentStateChanged | trade_tape.AuctionIndicated
"""A subscriber can see a book between the events of an input with such a record. Later positions check the outcome."""


def check(evidence: Evidence) -> None:
    """Raise AssertionError at the first book that differs."""
    unchecked = dict(evidence.subscriber.books)
    for partition in evidence.symbol_partitions():
        matcher = Matcher(partition)
        for record in evidence.records[partition]:
            outputs = matcher.apply(*record) if matcher.reads(record.stream) else ()
            observed = unchecked.pop((partition, record.position + 1), ())
            tape = (trade_tape.decode_tape(payload) for (_, stream), payload in outputs if stream == trade_tape.STREAM)
            if observed and _has_several_events(list(tape)):
                continue
            for symbol, depth, book in observed:
                expected = book_of(matcher, symbol, depth)
                assert book == expected, f"subscriber's {symbol} after {record.position}: {book}, expected {expected}"
    assert not unchecked, f"subscriber's books are beyond the log: {list(unchecked)}"


def _has_several_events(tape: list[trade_tape.TapePayload]) -> bool:
    ends = sum(getattr(each, "ends_event", False) for each in tape)  # as when parked orders are released
    return ends > 1 or any(isinstance(each, _SEVERAL_EVENTS) for each in tape)
