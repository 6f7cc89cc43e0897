"""Checks that every tape record refers to an earlier input record in the same partition."""

from exchange.records.trading.trade_tape import STREAM as TAPE
from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first tape record without a valid cause."""
    for partition in evidence.symbol_partitions():
        records = evidence.records[partition]
        for record, output in evidence.tape(partition):
            cause = output.cause
            assert cause < record.position, f"{partition} {record.position}: caused by later position {cause}"
            assert records[cause].stream != TAPE, f"{partition} {record.position}: caused by the tape, at {cause}"
