"""Skips the tests that use QuickFIX, on a Python for which pyproject.toml does not install its binding.

On any other Python, a missing binding is an import error.
"""

import platform
import sys
import tomllib
from abc import ABCMeta
from types import ModuleType
from typing import NoReturn

import pytest
from packaging.requirements import Requirement

from tests.tidy.sources import ROOT

_REQUIREMENTS = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]["test"]
(_MARKER,) = (it.marker for it in map(Requirement, _REQUIREMENTS) if it.name == "quickfix-tls")
HAS_WHEEL = _MARKER is None or _MARKER.evaluate()
_REASON = f"QuickFIX's binding has no wheel for Python {platform.python_version()}"

needs_quickfix = pytest.mark.skipif(not HAS_WHEEL, reason=_REASON)
"""For a test that runs QuickFIX in another process. One that uses it in its own process needs no mark."""


class _Skipping(ABCMeta):
    """The type of a class that can be named in an annotation or inherited from, but skips the test that uses it."""

    def __call__(cls, *arguments: object, **options: object) -> NoReturn:
        pytest.skip(_REASON)

    def __getattr__(cls, name: str) -> NoReturn:
        if name.startswith(("_", "pytest")):  # pytest inspects every name in a test file
            raise AttributeError(name)
        pytest.skip(_REASON)


class _AbsentBinding(ModuleType):
    def __getattr__(self, name: str) -> type:
        if name.startswith("_"):
            raise AttributeError(name)
        return _Skipping(name, (), {})


def skip_users_of_absent_binding() -> None:
    """Let `import quickfix` succeed without a wheel, so that a file's other tests still run."""
    if not HAS_WHEEL:
        sys.modules["quickfix"] = _AbsentBinding("quickfix")
