"""Builds the EpochBegan records that a starting sequencer appends to the command partition."""

from collections.abc import Iterable, Iterator

from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.platform.epochs import EpochBegan, SurvivingStream
from ordinal.exchange.streams.local.appender import Appender

_ENTRY_BYTES = 16
"""Maximum encoded size of a stream's entry, excluding its name: two msgpack headers and an integer."""


def epoch_payloads(appenders: Iterable[Appender], record_bytes: int) -> list[bytes]:
    """Encode EpochBegan records of at most `record_bytes` each. Call before anything is appended in the epoch."""
    return [
        encode(EpochBegan(appender.name, appender.epoch, appender.end, tuple(ends)))
        for appender in appenders
        for ends in _split_ends(appender, record_bytes - len(appender.name.encode()) - 4 * _ENTRY_BYTES)
    ]


def _split_ends(appender: Appender, max_bytes: int) -> Iterator[list[SurvivingStream]]:
    part: list[SurvivingStream] = []
    size = 0
    for stream in appender.streams:
        entry = len(stream.name.encode()) + _ENTRY_BYTES
        if part and size + entry > max_bytes:
            yield part
            part, size = [], 0
        part.append(SurvivingStream(stream.name, stream.end))
        size += entry
    yield part
