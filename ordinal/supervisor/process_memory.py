"""How a venue process uses memory: malloc's settings and garbage collection."""

import ctypes
import gc
from contextlib import suppress

import msgspec

from exchange.runtime.times import MonotonicSeconds

_libc = ctypes.CDLL(None)

_TRIM_BYTES, _MMAP_BYTES = 16 * 1024 * 1024, 1024 * 1024
"""The free bytes that malloc(3) keeps at the top of its heap, and the smallest allocation that uses mmap(2)."""
_IDLE_S, _IDLE_CPU_SHARE = 1.0, 0.02
"""A process counts as idle if it has used less than `_IDLE_CPU_SHARE` of a core for `_IDLE_S`."""
_BUSY_CPU_S = 0.2
"""The CPU time that counts as a burst of work. After less work, too little memory is free to be worth releasing."""
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3
"""Constants from malloc.h."""


def keep_freed_memory() -> None:
    """Make malloc(3) keep freed memory for the next batch of records.

    By default it returns most of it to the system at once, and reacquiring it cost a gateway 7 % of its time.
    """
    if hasattr(_libc, "mallopt"):  # glibc only
        _libc.mallopt(_M_MMAP_THRESHOLD, _MMAP_BYTES)
        _libc.mallopt(_M_TRIM_THRESHOLD, _TRIM_BYTES)


class BurstDetector:
    """Detects that a process has become idle after a burst of work. Times are in seconds."""

    def __init__(self) -> None:
        self._sampled_at = self._cpu = self._busy_cpu = 0.0

    def has_ended(self, now: MonotonicSeconds, cpu: float) -> bool:
        """Return True once after each burst. `cpu` is the process's CPU time."""
        elapsed, used = now - self._sampled_at, cpu - self._cpu
        if elapsed < _IDLE_S:
            return False
        self._sampled_at, self._cpu = now, cpu
        if used > elapsed * _IDLE_CPU_SHARE:
            self._busy_cpu += used
        elif self._busy_cpu > _BUSY_CPU_S:
            self._busy_cpu = 0.0
            return True
        return False


def release_freed_memory() -> None:
    """Return the memory that `keep_freed_memory` has kept to the system."""
    if hasattr(_libc, "malloc_trim"):  # glibc only
        _libc.malloc_trim(0)


def disable_collection() -> None:
    """Disable garbage collection, in a process that creates no reference cycles once it has started."""
    # msgspec leaves a reference cycle behind when it first decodes a type, so prepare every schema now.
    schemas = msgspec.Struct.__subclasses__()
    while schemas:
        schema = schemas.pop()
        schemas += schema.__subclasses__()
        with suppress(TypeError):  # a struct that can only be encoded
            msgspec.msgpack.Decoder(schema)
    gc.collect()
    gc.disable()
