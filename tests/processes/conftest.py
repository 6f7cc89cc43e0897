"""Fixtures for the process tests."""

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest


@pytest.fixture
def scratch() -> Iterator[Path]:
    """A temporary directory that is removed after the test, because logs written under load are large."""
    path = Path(tempfile.mkdtemp(prefix="ordinal-"))
    yield path
    shutil.rmtree(path, ignore_errors=True)
