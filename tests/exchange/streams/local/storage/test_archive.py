"""Archives hold what they were made of, byte for byte, or say that they do not."""

import random
from pathlib import Path

import pytest

from exchange.streams.local.storage.archive import CHUNK_BYTES, Archive, write_archive
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.segment import SegmentBytes
from exchange.streams.log_error import HistoryRemovedError, LogError

SIZE = 2 * CHUNK_BYTES + 1000


@pytest.fixture
def source(tmp_path: Path) -> Path:
    path = tmp_path / "source"
    path.write_bytes(random.Random(1).randbytes(1000) * (SIZE // 1000 + 1))
    with path.open("r+b") as file:
        file.truncate(SIZE)
    return path


def test_any_range_reads_as_it_did_in_the_file(source: Path, tmp_path: Path) -> None:
    write_archive(DISK, SegmentBytes(DISK, source), tmp_path / "archive", [(0, SIZE)])
    archive, whole = Archive(DISK, tmp_path / "archive"), source.read_bytes()
    assert (tmp_path / "archive").stat().st_size < 20_000
    ranges = ((0, 10), (CHUNK_BYTES - 5, 10), (5, 2 * CHUNK_BYTES), (2 * CHUNK_BYTES, 5000), (SIZE, 1), (0, SIZE))
    for offset, size in ranges:
        assert archive.read(offset, size) == whole[offset : offset + size]


def test_what_was_not_kept_is_said_to_be_removed_and_the_rest_stays_where_it_was(source: Path, tmp_path: Path) -> None:
    write_archive(DISK, SegmentBytes(DISK, source), tmp_path / "archive", [(CHUNK_BYTES + 7, CHUNK_BYTES + 8)])
    archive = Archive(DISK, tmp_path / "archive")
    assert [archive.has(offset) for offset in (0, CHUNK_BYTES, 2 * CHUNK_BYTES)] == [False, True, False]
    assert archive.read(CHUNK_BYTES + 7, 9) == source.read_bytes()[CHUNK_BYTES + 7 : CHUNK_BYTES + 16]
    assert archive.read(CHUNK_BYTES + 7, SIZE) == source.read_bytes()[CHUNK_BYTES + 7 : 2 * CHUNK_BYTES]
    with pytest.raises(HistoryRemovedError, match="removed from byte 0 on"):
        archive.read(CHUNK_BYTES - 1, 2)


@pytest.mark.parametrize("place", [0, -20, -1])
def test_a_damaged_archive_is_rejected(source: Path, tmp_path: Path, place: int) -> None:
    path = tmp_path / "archive"
    write_archive(DISK, SegmentBytes(DISK, source), path, [(0, SIZE)])
    data = bytearray(path.read_bytes())
    data[place + 60 if place == 0 else place] ^= 1
    path.write_bytes(data)
    with pytest.raises(LogError):
        Archive(DISK, path).read(0, SIZE)
