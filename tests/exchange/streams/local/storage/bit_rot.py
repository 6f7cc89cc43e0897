"""Damages chosen records of a log on disk."""

from pathlib import Path

from exchange.records.positions import StreamPosition
from exchange.streams.local.storage.log_reader import LogReader


def flip_bit(path: Path, offset: int) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 1]))


def locate(reader: LogReader, partition: str, stream: str, position: int) -> tuple[Path, int]:
    """Return the file and the offset of the last byte of the block that holds a record. -1 is the last record."""
    table = reader.partitions[partition]
    found = table.stream(stream)
    assert found is not None
    _, block = next(reader.stream_blocks(table.number, found.number, StreamPosition(position % found.end)))
    path = next(segment.path for segment in reader.segments if block in segment.path.read_bytes())
    return path, path.read_bytes().index(block) + len(block) - 1
