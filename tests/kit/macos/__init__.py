"""Makes Linux behave like macOS, as far as Python code can tell (decision 86). `sitecustomize` lists the differences.

To try a command by hand: PYTHONPATH=tests/kit/macos make run
"""

import os
import sys
from pathlib import Path

import pytest

from exchange.runtime import operating_system
from tests.kit.macos.sitecustomize import imitate_macos

needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux, such as its /proc or 127.0.0.2")


def imitate_in_this_process(monkeypatch: pytest.MonkeyPatch) -> None:
    """Imitate macOS until the test ends."""
    monkeypatch.setattr(operating_system, "USES_LINUX_CALLS", False)
    monkeypatch.setattr(operating_system, "_libc", None)
    imitate_macos(lambda *change: monkeypatch.setattr(*change, raising=False), monkeypatch.delattr)


def imitate_in_new_processes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Imitate macOS in each Python process that the test starts."""
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parent), prepend=os.pathsep)
