"""Counts the bytes in the log of a running venue. File sizes would include preallocated space."""

import os
from pathlib import Path

from exchange.streams.local.protocol.block import HEADER_SIZE, MAGIC, parse_header
from exchange.streams.local.storage.log_reader import log_directory
from exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE, segment_path


class LogCursor:
    """Reads only block headers, which all log formats share. Retention may remove the segment that it has open."""

    def __init__(self, data: Path) -> None:
        self._directory = log_directory(data)
        self._number, self._offset = 1, SEGMENT_HEADER_SIZE
        self._file = segment_path(self._directory, 1).open("rb")
        self._bytes = 0

    async def count_bytes(self) -> int:
        """Return the size of all blocks so far."""
        while True:
            following = segment_path(self._directory, self._number + 1)
            sealed = _has_blocks(following)
            while (header := os.pread(self._file.fileno(), HEADER_SIZE, self._offset)).startswith(MAGIC):
                if len(header) < HEADER_SIZE:
                    break
                block_size = parse_header(header).size
                self._bytes += block_size
                self._offset += block_size
            if not sealed:
                return self._bytes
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
