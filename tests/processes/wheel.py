"""Builds the wheel."""

import subprocess
import sys
from pathlib import Path

from tests.tidy.sources import ROOT

TIMEOUT_S = 600


def build_wheel(destination: Path) -> Path:
    """Build the wheel of this source tree in a directory, and return its path."""
    command = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", str(destination), "."]
    subprocess.run(command, cwd=ROOT, check=True, timeout=TIMEOUT_S)
    return next(destination.glob("*.whl"))
