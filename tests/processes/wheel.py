"""Builds the wheel."""

import shutil
import subprocess
import sys
from pathlib import Path

from tests.tidy.sources import PACKAGES, ROOT

TIMEOUT_S = 600


def build_wheel(scratch: Path, destination: Path) -> Path:
    """Build from a copy, because setuptools would pack stale files from the repository's `build/`."""
    for name in (*PACKAGES, "config"):
        shutil.copytree(ROOT / name, scratch / name, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "setup.py", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, scratch)
    command = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", str(destination), "."]
    subprocess.run(command, cwd=scratch, check=True, timeout=TIMEOUT_S)
    return next(destination.glob("*.whl"))
