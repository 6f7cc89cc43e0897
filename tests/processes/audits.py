"""Runs `ordinal audit` in a subprocess on the log of a stopped venue."""

import os
import subprocess
import sys
from pathlib import Path


def assert_audit_passes(config: Path, data: Path, hash_seed: str = "random") -> str:
    """Assert that the audit passes with the given PYTHONHASHSEED, and return its output."""
    ordinal = Path(sys.executable).with_name("ordinal")
    audit = subprocess.run(
        [str(ordinal), "audit", str(config), "--data", str(data)],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
        env=os.environ | {"PYTHONHASHSEED": hash_seed},
    )
    assert audit.returncode == 0, audit.stdout + audit.stderr
    return audit.stdout
