"""The repository's own files, for the tests that read them."""

import ast
import os
import subprocess
import sys
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGES = ("exchange", "gateway", "ordinal")
"""The product's directories. The first two are imported through their symbolic links in the third."""
CLI_AND_CONFIG_LIBRARIES = {"typer", "click", "rich", "pydantic", "tomllib"}


@cache
def modules() -> dict[str, Path]:
    """Map the name of every product module to its file."""
    return {
        "ordinal." + ".".join(path.relative_to(ROOT).with_suffix("").parts).removeprefix("ordinal."): path
        for package in PACKAGES
        for path in sorted((ROOT / package).rglob("*.py"))
        if path.name != "__init__.py"
    }


@cache
def tree(path: Path) -> ast.Module:
    """Parse a file into a syntax tree."""
    return ast.parse(path.read_text(), str(path))


@cache
def imports(path: Path) -> frozenset[str]:
    """Return the modules that a file imports. `from a import b` gives both `a` and `a.b`."""
    found: set[str] = set()
    for node in ast.walk(tree(path)):
        if isinstance(node, ast.Import):
            found.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}: relative import"
            assert node.module is not None
            found.add(node.module)
            found.update(f"{node.module}.{alias.name}" for alias in node.names)
    return frozenset(found)


def within(module: str, *packages: str) -> bool:
    """Return whether a module is one of the packages or is inside one."""
    return any(module == package or module.startswith(f"{package}.") for package in packages)


def text_files() -> list[Path]:
    """Return the repository's hand-written text files."""
    suffixes = {".py", ".md", ".toml", ".yml", ".cfg", ".json", ".fix", ""}
    skipped = {".git", ".venv", "data", "build", "out", "__pycache__", ".hypothesis"}
    found = []
    for directory, directories, files in os.walk(ROOT):
        directories[:] = [it for it in directories if it not in skipped and not it.endswith(("_cache", ".egg-info"))]
        found += [Path(directory, it) for it in files if it not in skipped and not it.startswith(".coverage")]
    return sorted(path for path in found if path.suffix in suffixes and path.is_file())


def packages_loaded_by(entry: str) -> set[str]:
    program = f"import sys, {entry}; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout
    return set(loaded.split())
