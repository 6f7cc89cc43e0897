"""Checks that every book that the subscriber built equals the matcher's book at the same position of the final log."""

from exchange.symbol_partition.matching.matcher import Matcher
from tests.exchange.market_data.subscriber import book_of
from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """Raise AssertionError at the first book that differs."""
    unchecked = dict(evidence.subscriber.books)
    for partition in evidence.symbol_partitions():
        matcher = Matcher(partition)
        for record in evidence.records[partition]:
            if matcher.reads(record.stream):
                matcher.apply(*record)
            for symbol, depth, book in unchecked.pop((partition, record.position + 1), ()):
                expected = book_of(matcher, symbol, depth)
                assert book == expected, f"subscriber's {symbol} after {record.position}: {book}, expected {expected}"
    assert not unchecked, f"subscriber's books are beyond the log: {list(unchecked)}"
