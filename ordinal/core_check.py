"""Finds a module of the user's that Python would import in place of Ordinal's core (decision 105).

The core's packages have common names. A project on PYTHONPATH precedes the installed packages, so its own `exchange.py`
or `gateway/` would be imported instead. This module only looks for such a file, and never runs it.
"""

import os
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


def explain_hidden_core() -> str | None:
    """Return the problem and its remedy if a file hides a package of the core from this process."""
    file = find_hiding_file()
    if file is None:
        return None
    module = file.parent if file.name == "__init__.py" else file
    entries = filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))
    if module.parent.resolve() in (Path(entry).resolve() for entry in entries):
        remedy = f"remove {module.parent} from PYTHONPATH, or put `PYTHONPATH=` before the command"
    else:
        remedy = "rename your module, or keep it out of the environment and the folder in which Ordinal is imported"
    return f"{file} hides Ordinal's package `{module.stem}`; {remedy}"
