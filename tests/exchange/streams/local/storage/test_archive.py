"""Archives return the original bytes or raise an error."""

import random
from pathlib import Path

import pytest

from exchange.streams.api import HistoryRemovedError, LogError
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.segment import CHUNK_BYTES, Archive, SegmentBytes, write_archive

SIZE = 2 * CHUNK_BYTES + 1000


@pytest.fixture
def source(tmp_path: Path) -> Path:
    path = tmp_path / "source"
    path.write_bytes(random.Random(1).randbytes(1000) * (SIZE // 1000 + 1))
    with path.open("r+b") as file:
        file.truncate(SIZE)
    return path


def test_any_range_matches_the_source(source: Path, tmp_path: Path) -> None:
    write_archive(DISK, SegmentBytes(DISK, source), tmp_path / "archive", [(0, SIZE)])
    archive, original = Archive(DISK, tmp_path / "archive"), source.read_bytes()
    assert (tmp_path / "archive").stat().st_size < 20_000
    ranges = ((0, 10), (CHUNK_BYTES - 5, 10), (5, 2 * CHUNK_BYTES), (2 * CHUNK_BYTES, 5000), (SIZE, 1), (0, SIZE))
    for offset, size in ranges:
        assert archive.read(offset, size) == original[offset : offset + size]


def test_omitted_bytes_raise_and_kept_bytes_keep_their_offsets(source: Path, tmp_path: Path) -> None:
    write_archive(DISK, SegmentBytes(DISK, source), tmp_path / "archive", [(900, 950), (105, 120), (100, 110)])
    archive, original = Archive(DISK, tmp_path / "archive"), source.read_bytes()
    assert (archive.size, archive.complete) == (SIZE, False)
    assert archive.read(101, 9) == original[101:110]
    assert archive.read(101, SIZE) == original[101:120]
    assert archive.read(900, SIZE) == original[900:950]
    for offset in (0, 99, 120, 899, 950):
        with pytest.raises(HistoryRemovedError, match=f"removed from byte {offset} on"):
            archive.read(offset, 2)


@pytest.mark.parametrize("index", [0, -20, -1])
def test_a_damaged_archive_is_rejected(source: Path, tmp_path: Path, index: int) -> None:
    path = tmp_path / "archive"
    write_archive(DISK, SegmentBytes(DISK, source), path, [(0, SIZE)])
    data = bytearray(path.read_bytes())
    data[index + 60 if index == 0 else index] ^= 1
    path.write_bytes(data)
    with pytest.raises(LogError):
        Archive(DISK, path).read(0, SIZE)
