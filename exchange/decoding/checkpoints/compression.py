"""Compresses a snapshot part, either whole or as its changes since an earlier snapshot (decision 240). Sans-I/O.

This is delta compression with Zstandard. The **base** is a frame that holds one version of a part, and is left
unfinished. The **changes** are the continuation of that frame, and hold the whole of a later version. They are small,
because Zstandard replaces all data that the two versions share by references into the base.
"""

from typing import NamedTuple

import zstandard

_LEVEL = 1
"""The Zstandard level. It is a fast one: snapshots must be cheap, and they are repetitive enough to compress well."""
_COMPRESSOR = zstandard.ZstdCompressor(level=_LEVEL)
_MAX_WINDOW_LOG = 30


class Compressed(NamedTuple):
    """A compressed part. Its content is in `changes`, or in `base` if `changes` is empty."""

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
    """Compress a part as a finished frame. Every release can read it, but it cannot serve as a base for changes."""
    return _COMPRESSOR.compress(content)


def compress_base(content: bytes) -> bytes:
    """Compress a part as an unfinished frame, which `compress_changes` can continue."""
    return _append(_open_frame(len(content)), content)


def compress_changes(base: bytes, content: bytes) -> bytes | None:
    """Compress `content` as a continuation of the frame `base`. Return None if that frame cannot be continued.

    The compressor must be in the same state as just after it wrote the base. So this compresses the base's content
    again, and checks that the result equals `base`. The check fails if `base` is a finished frame, and may fail after
    an upgrade of the Zstandard library.
    """
    earlier = Compressed(base).decompress()
    frame = _open_frame(len(earlier))
    return _append(frame, content) if _append(frame, earlier) == base else None


def _open_frame(base_bytes: int) -> zstandard.ZstdCompressionObj:
    """Start a frame whose compression window is large enough to reach the base, even if the part doubles in size."""
    window_log = max(zstandard.WINDOWLOG_MIN, min(base_bytes.bit_length() + 1, _MAX_WINDOW_LOG))
    parameters = zstandard.ZstdCompressionParameters.from_level(_LEVEL, window_log=window_log, enable_ldm=True)
    return zstandard.ZstdCompressor(compression_params=parameters).compressobj()


def _append(frame: zstandard.ZstdCompressionObj, content: bytes) -> bytes:
    return frame.compress(content) + frame.flush(zstandard.COMPRESSOBJ_FLUSH_BLOCK)
