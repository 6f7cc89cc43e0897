"""Counts the Python function calls of a process's main thread between two SIGUSR2 signals.

A copy named `sitecustomize.py` on PYTHONPATH adds this to any commit. It does nothing until the first signal, and
writes the count next to itself after the second.
"""

import signal
from _lsprof import Profiler  # cProfile would import more modules, and add to the measured memory
from os import getpid
from pathlib import Path

_profiler = Profiler(subcalls=False, builtins=False)


def _start(*_: object) -> None:
    signal.signal(signal.SIGUSR2, _stop)
    _profiler.enable()


def _stop(*_: object) -> None:
    _profiler.disable()
    signal.signal(signal.SIGUSR2, _start)
    Path(__file__).with_name(f"{getpid()}.calls").write_text(str(sum(each.callcount for each in _profiler.getstats())))
    _profiler.clear()


signal.signal(signal.SIGUSR2, _start)
