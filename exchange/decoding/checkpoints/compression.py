"""Compresses a snapshot part, either whole or as its changes since an earlier snapshot (decision 240). Sans-I/O.

A **base** is a Zstandard frame that holds a part, and is left open. The **changes** continue that frame with a later
content of the same part. Whatever the two contents share takes only a reference into the base.
"""

from typing import NamedTuple

import zstandard

_LEVEL = 1
"""A fast level: snapshots must be cheap, and their data is repetitive enough to compress well."""
_COMPRESSOR = zstandard.ZstdCompressor(level=_LEVEL)
_MAX_WINDOW_LOG = 30


class Compressed(NamedTuple):
    """A compressed part. Without `changes`, `base` has its content."""

    base: bytes
    changes: bytes = b""

    def decompress(self) -> bytes:
        """Return the content. Raises zstandard.ZstdError."""
        frame = zstandard.ZstdDecompressor(max_window_size=1 << _MAX_WINDOW_LOG).decompressobj()
        if not self.changes:
            return frame.decompress(self.base)
        frame.decompress(self.base)
        return frame.decompress(self.changes)


def compress_whole(content: bytes) -> bytes:
    """Return a complete frame, which every release can read, and which no changes can follow."""
    return _COMPRESSOR.compress(content)


def compress_base(content: bytes) -> bytes:
    """Return a frame that changes can follow."""
    return _append(_open_frame(len(content)), content)


def compress_changes(base: bytes, content: bytes) -> bytes | None:
    """Return the changes that lead from `base` to `content`, or None if that frame cannot be continued.

    The compressor must be in the state in which it wrote the base, so it compresses the base again. The result differs
    for a complete frame, and may differ after an upgrade of the library.
    """
    earlier = Compressed(base).decompress()
    frame = _open_frame(len(earlier))
    return _append(frame, content) if _append(frame, earlier) == base else None


def _open_frame(base_bytes: int) -> "zstandard.ZstdCompressionObj":
    """Start a frame whose window reaches back into the base, even if the part has doubled in size."""
    window_log = max(zstandard.WINDOWLOG_MIN, min(base_bytes.bit_length() + 1, _MAX_WINDOW_LOG))
    parameters = zstandard.ZstdCompressionParameters.from_level(_LEVEL, window_log=window_log, enable_ldm=True)
    return zstandard.ZstdCompressor(compression_params=parameters).compressobj()


def _append(frame: "zstandard.ZstdCompressionObj", content: bytes) -> bytes:
    return frame.compress(content) + frame.flush(zstandard.COMPRESSOBJ_FLUSH_BLOCK)
