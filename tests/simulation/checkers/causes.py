"""No effect without its cause: every record of a tape names an input before it in the same partition."""

from exchange.records.trading.trade_tape import STREAM as TAPE
from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """AssertionError for the first effect that nothing in the log has caused."""
    for partition in evidence.symbol_partitions():
        records = evidence.records[partition]
        for record, fields in evidence.tape(partition):
            cause = fields[1]
            assert cause < record.position, f"{partition} {record.position}: caused by {cause}, behind it"
            assert records[cause].stream != TAPE, f"{partition} {record.position}: caused by the tape, at {cause}"
