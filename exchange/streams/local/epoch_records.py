"""What a start of the sequencer writes down on the command partition: where each epoch begins, and accepted losses."""

from collections.abc import Iterable, Iterator

from exchange.records.codec import encode
from exchange.records.platform.epochs import epoch_began
from exchange.streams.local.appender import Appender

_ENTRY_BYTES = 16
"""An end costs its name and at most so much more: two heads and a number."""


def epoch_payloads(appenders: Iterable[Appender], record_bytes: int) -> list[bytes]:
    """The EpochBegan records of partitions that nothing has been appended to yet, none longer than `record_bytes`."""
    return [
        encode(epoch_began(appender.name, appender.epoch, appender.end, ends))
        for appender in appenders
        for ends in _parts(appender, record_bytes - len(appender.name.encode()) - 4 * _ENTRY_BYTES)
    ]


def _parts(appender: Appender, room: int) -> Iterator[list[tuple[str, int]]]:
    part: list[tuple[str, int]] = []
    size = 0
    for stream in appender.streams:
        entry = len(stream.name.encode()) + _ENTRY_BYTES
        if part and size + entry > room:
            yield part
            part, size = [], 0
        part.append((stream.name, stream.end))
        size += entry
    yield part
