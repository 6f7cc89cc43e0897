"""Counts the blocks that a running venue adds to its log. File sizes would not give the number of blocks."""

import os
from pathlib import Path

from ordinal.exchange.streams.local.protocol.block import HEADER_SIZE, MAGIC, parse_header
from ordinal.exchange.streams.local.storage.log_reader import log_directory
from ordinal.exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE, segment_path


class LogCursor:
    """Reads only block headers, which all log formats share. Retention may remove the segment that it has open."""

    def __init__(self, data: Path) -> None:
        self._directory = log_directory(data)
        self._number, self._offset = 1, SEGMENT_HEADER_SIZE
        self._file = segment_path(self._directory, 1).open("rb")

    def advance(self) -> dict[str, int]:
        """Return the number of blocks, and their bytes, since the last call."""
        blocks = size = 0
        while True:
            following = segment_path(self._directory, self._number + 1)
            sealed = _has_blocks(following)
            while (header := os.pread(self._file.fileno(), HEADER_SIZE, self._offset)).startswith(MAGIC):
                if len(header) < HEADER_SIZE:
                    break
                block_size = parse_header(header).size
                blocks, size, self._offset = blocks + 1, size + block_size, self._offset + block_size
            if not sealed:
                return {"blocks": blocks, "bytes": size}
            self.close()
            self._number, self._offset, self._file = self._number + 1, SEGMENT_HEADER_SIZE, following.open("rb")

    def close(self) -> None:
        """Close the current segment."""
        self._file.close()


def _has_blocks(segment: Path) -> bool:
    try:
        with segment.open("rb") as file:
            return os.pread(file.fileno(), len(MAGIC), SEGMENT_HEADER_SIZE) == MAGIC
    except FileNotFoundError:
        return False
