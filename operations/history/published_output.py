"""How far into its input reaches what a decoder's copies have published: read from the log, for no copy need run."""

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

CAUSE, _ORDINAL = 1, 2
"""Where a record that tells of a cause has its position, and the record's place among all that it caused."""
POSITION_AT = {int(Kind.FEED_HEARTBEAT): 2, int(Kind.NOT_DELIVERED): 1}
"""Kinds that tell participants of the partition itself, and where they have the position that they follow from."""


def consequences_end(log: RecordLog, kind: str, partition: str) -> End:
    """One more than the last input position of which anything is published; 0 when nothing is."""
    if kind == Matcher.kind:
        return End(max((fields[CAUSE] + 1 for fields in _last_of(log, partition, trade_tape.STREAM)), default=0))
    if kind.startswith(kind_of_projection("")):
        projection = kind.removeprefix(kind_of_projection(""))
        stream = projection_stream(partition, projection)
        last = [fields for name in log.partitions for fields in _last_of(log, name, stream)]
        sources = [next(log.stream_records(partition, source, StreamPosition(at))) for _, _, source, at, *_ in last]
        ends = (source.position + 1 for source in sources)
        return End(max((*ends, *_scoped_ends(log, partition, projection)), default=0))
    told = [
        fields
        for name, table in log.partitions.items()
        for stream in table.streams.values()
        if stream.name.startswith(f"{partition}/") and scope_projection_of(stream.name) is None
        for fields in _last_of(log, name, stream.name)
    ]
    positions = [fields[POSITION_AT[fields[0]]] for fields in told if fields[0] in POSITION_AT]
    reports = [(fields[CAUSE], fields[_ORDINAL]) for fields in told if fields[0] not in POSITION_AT]
    if reports:
        positions.append(_tape_position(log, partition, *max(reports)))
    return End(max(positions, default=-1) + 1)


def _scoped_ends(log: RecordLog, partition: str, projection: str) -> Iterator[int]:
    """Behind the last record that a projection of a scope has published again, of each user stream."""
    table = log.partitions.get(partition)
    for name in [] if table is None else [stream.name for stream in table.streams.values()]:
        if scope_projection_of(name) == projection:
            for last in _last_of(log, partition, name):
                yield _place_of(log, partition, name.removesuffix(f"/{projection}"), last) + 1


def _place_of(log: RecordLog, partition: str, user_stream: str, told: tuple[Any, ...]) -> Position:
    """Where a user stream has a record, of which the causes are in order, or the one that was passed over unread."""
    if told[0] == Kind.NOT_PROJECTED:
        return next(log.stream_records(partition, user_stream, StreamPosition(told[3]))).position
    first = first_of_cause(log, partition, user_stream, told[POSITION_AT.get(told[0], CAUSE)])
    records = log.stream_records(partition, user_stream, StreamPosition(first))
    return next(record.position for record in records if decode(record.payload) == told)


def first_of_cause(log: RecordLog, partition: str, user_stream: str, position: int) -> int:
    """Where a user stream tells of a position of its symbol partition, or of one behind it; not all before it does."""

    def cause(place: int) -> int:
        fields = decode(next(log.stream_records(partition, user_stream, StreamPosition(place))).payload)
        return int(fields[POSITION_AT.get(fields[0], CAUSE)])

    table = log.partitions[partition].stream(user_stream)
    return 0 if table is None else bisect_left(range(table.end), position, key=cause)


def _last_of(log: RecordLog, partition: str, name: str) -> Iterator[tuple[Any, ...]]:
    """The fields of the last record of a stream, if it has any."""
    table = log.partitions.get(partition)
    stream = None if table is None else table.stream(name)
    if stream is not None and stream.end:
        last = next(log.stream_records(partition, name, StreamPosition(stream.end - 1)))
        yield decode(last.payload)


def _tape_position(log: RecordLog, partition: str, cause: int, ordinal: int) -> Position:
    """Where the tape has what a report tells of; a Trade there has the first ordinal of its two."""
    for record in log.records(partition, Position(cause)):
        if record.stream == trade_tape.STREAM:
            kind, its_cause, its_ordinal = decode(record.payload)[:3]
            if its_cause == cause and (its_ordinal == ordinal or (kind == Kind.TRADE and its_ordinal == ordinal - 1)):
                return record.position
    raise AssertionError(f"{partition}: {cause}-{ordinal} was reported, and the tape does not have it")
