"""A sub-millisecond interval timer for the event loop, based on Linux timerfd."""

import asyncio
import ctypes
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

_libc = ctypes.CDLL(None, use_errno=True)
_ABSOLUTE_TIME = 1


@contextmanager
def interval_timer(first_ns: int, interval_ns: int, on_tick: Callable[[], None]) -> Iterator[None]:
    """Call `on_tick` at `first_ns` on the monotonic clock, and then every `interval_ns`. Missed ticks are coalesced."""
    descriptor = _libc.timerfd_create(time.CLOCK_MONOTONIC, os.O_NONBLOCK | os.O_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), "timerfd_create")

    def on_readable() -> None:
        os.read(descriptor, 8)
        on_tick()

    loop = asyncio.get_running_loop()
    try:
        itimerspec = (ctypes.c_long * 4)(*divmod(interval_ns, 10**9), *divmod(first_ns, 10**9))
        if _libc.timerfd_settime(descriptor, _ABSOLUTE_TIME, itimerspec, None):
            raise OSError(ctypes.get_errno(), "timerfd_settime")
        loop.add_reader(descriptor, on_readable)
        yield
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)
