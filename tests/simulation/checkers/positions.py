"""Checks that positions are dense, durable records never change and sequencing time never decreases.

Compares the final log with every durable record that the observer received, across all crashes: stream, stream
position, time and payload must match.

Records that are not yet durable are not checked: they may be lost and their positions reused.
"""

from collections import Counter

from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """Raise AssertionError at the first missing or changed position."""
    for partition, records in evidence.records.items():
        ends: Counter[str] = Counter()
        latest = 0
        for position, record in enumerate(records):
            location = f"{partition} {position}"
            assert record.position == position, f"{location}: found position {record.position}"
            assert record.stream_position == ends[record.stream], (
                f"{location}: {record.stream} {record.stream_position}"
            )
            assert record.sequencing_time >= latest, f"{location}: time went back"
            ends[record.stream] += 1
            latest = record.sequencing_time
        for position, observed in evidence.durable[partition].items():
            assert position < len(records), f"{partition} {position}: durable record lost: {observed}"
            record = records[position]
            found = (record.stream, record.stream_position, record.sequencing_time, record.payload)
            assert found == observed, f"{partition} {position}: was durable as {observed}, is {found}"
