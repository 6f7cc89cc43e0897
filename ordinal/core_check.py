"""Finds a module of the user's that Python would import in place of Ordinal's core (decision 105).

The core's packages have common names. A project on PYTHONPATH precedes the installed packages, so its own `exchange.py`
or `gateway/` would be imported instead. This module only looks for such a file, and never runs it.
"""

from importlib.machinery import PathFinder
from pathlib import Path

_CORE_PACKAGES = ("exchange", "gateway")
_ROOT = Path(__file__).resolve().parents[1]
"""The directory that has all three packages: site-packages, or a checkout."""


def find_hiding_file(directories: list[str] | None = None) -> Path | None:
    """Return the file that hides a package of the core if Python searches `directories`, by default sys.path."""
    for package in _CORE_PACKAGES:
        found = PathFinder.find_spec(package, directories)
        if found is None or found.origin is None:  # a directory without __init__.py hides nothing
            continue
        if Path(found.origin).resolve() != (_ROOT / package / "__init__.py").resolve():
            return Path(found.origin)
    return None
