"""Finds the last input position with published decoder output. Reads the log, so no replica needs to be running."""

from bisect import bisect_left
from collections.abc import Iterator
from typing import Any

from exchange.records.codec import decode
from exchange.records.kinds import Kind
from exchange.records.platform.projection import projection_stream, scope_projection_of
from exchange.records.positions import End, Position, StreamPosition
from exchange.records.trading import trade_tape
from exchange.streams.local.storage.log_reader import RecordLog
from exchange.symbol_partition.matching.matcher import Matcher
from exchange.symbol_partition.projection import kind_of_projection

CAUSE_FIELD, _ORDINAL_FIELD = 1, 2
"""Field indexes, in tape records and reports, of the cause's position and of the ordinal among its outputs."""
POSITION_FIELD = {int(Kind.FEED_HEARTBEAT): 2, int(Kind.NOT_DELIVERED): 1}
"""Field index of the symbol partition position, for user feed records that describe the partition itself."""


def published_input_end(log: RecordLog, kind: str, partition: str) -> End:
    """Return one past the last input position that has published output, or 0 if there is none."""
    if kind == Matcher.kind:
        return End(
            max(
                (fields[CAUSE_FIELD] + 1 for fields in _last_record_fields(log, partition, trade_tape.STREAM)),
                default=0,
            )
        )
    if kind.startswith(kind_of_projection("")):
        projection = kind.removeprefix(kind_of_projection(""))
        stream = projection_stream(partition, projection)
        last = [fields for name in log.partitions for fields in _last_record_fields(log, name, stream)]
        sources = [next(log.stream_records(partition, source, StreamPosition(at))) for _, _, source, at, *_ in last]
        ends = (source.position + 1 for source in sources)
        return End(max((*ends, *_scoped_ends(log, partition, projection)), default=0))
    output = [
        fields
        for name, table in log.partitions.items()
        for stream in table.streams.values()
        if stream.name.startswith(f"{partition}/") and scope_projection_of(stream.name) is None
        for fields in _last_record_fields(log, name, stream.name)
    ]
    positions = [fields[POSITION_FIELD[fields[0]]] for fields in output if fields[0] in POSITION_FIELD]
    reports = [(fields[CAUSE_FIELD], fields[_ORDINAL_FIELD]) for fields in output if fields[0] not in POSITION_FIELD]
    if reports:
        positions.append(_tape_position(log, partition, *max(reports)))
    return End(max(positions, default=-1) + 1)


def _scoped_ends(log: RecordLog, partition: str, projection: str) -> Iterator[int]:
    """Yield, per user stream, the position after the last record that a scope projection has republished."""
    table = log.partitions.get(partition)
    for name in [] if table is None else [stream.name for stream in table.streams.values()]:
        if scope_projection_of(name) == projection:
            for last in _last_record_fields(log, partition, name):
                yield _source_position(log, partition, name.removesuffix(f"/{projection}"), last) + 1


def _source_position(log: RecordLog, partition: str, user_stream: str, output: tuple[Any, ...]) -> Position:
    """Return the position of a projected or quarantined record's source. User streams are ordered by cause."""
    if output[0] == Kind.NOT_PROJECTED:
        return next(log.stream_records(partition, user_stream, StreamPosition(output[3]))).position
    first = find_by_cause(log, partition, user_stream, output[POSITION_FIELD.get(output[0], CAUSE_FIELD)])
    records = log.stream_records(partition, user_stream, StreamPosition(first))
    return next(record.position for record in records if decode(record.payload) == output)


def find_by_cause(log: RecordLog, partition: str, user_stream: str, position: int) -> int:
    """Return the first position in a user stream whose cause is at or after the symbol partition's `position`."""

    def cause(index: int) -> int:
        fields = decode(next(log.stream_records(partition, user_stream, StreamPosition(index))).payload)
        return int(fields[POSITION_FIELD.get(fields[0], CAUSE_FIELD)])

    table = log.partitions[partition].stream(user_stream)
    return 0 if table is None else bisect_left(range(table.end), position, key=cause)


def _last_record_fields(log: RecordLog, partition: str, name: str) -> Iterator[tuple[Any, ...]]:
    """Yield the fields of a stream's last record, or nothing if the stream is empty."""
    table = log.partitions.get(partition)
    stream = None if table is None else table.stream(name)
    if stream is not None and stream.end:
        last = next(log.stream_records(partition, name, StreamPosition(stream.end - 1)))
        yield decode(last.payload)


def _tape_position(log: RecordLog, partition: str, cause: int, ordinal: int) -> Position:
    """Return the position of the tape record that a report came from. A Trade stores the first of its two ordinals."""
    for record in log.records(partition, Position(cause)):
        if record.stream == trade_tape.STREAM:
            kind, tape_cause, tape_ordinal = decode(record.payload)[:3]
            if tape_cause == cause and (
                tape_ordinal == ordinal or (kind == Kind.TRADE and tape_ordinal == ordinal - 1)
            ):
                return record.position
    raise AssertionError(f"{partition}: {cause}-{ordinal} was reported but is not on the tape")
