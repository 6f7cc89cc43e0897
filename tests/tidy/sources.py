"""The repository's own files, for the tests that read them."""

import ast
import shutil
import subprocess
import sys
from collections.abc import Iterator
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGES = ("exchange", "gateway", "ordinal")
"""The product's packages. Each imports only the ones before it."""
CLI_AND_CONFIG_LIBRARIES = {"typer", "click", "rich", "pydantic", "tomllib"}

_DIRECTORIES = (*PACKAGES, "bench", "config", "docs", "examples", "tests")
_FRONT_PAGES = ("CHANGELOG.md", "CONTRIBUTING.md", "README.md", "SECURITY.md")


def list_files(pattern: str = "*", root: Path = ROOT) -> list[Path]:
    """Return the repository's files that match a pattern, such as `docs/*.md`. A star also matches slashes.

    A user's notes, venues and editor files must not fail a test, so a new file counts only after `git add`.
    """
    return [root / name for name in _list_names(root) if fnmatchcase(name, pattern)]


@cache
def _list_names(root: Path) -> list[str]:
    names = _list_tracked_names(root) or _list_unpacked_names(root)
    return sorted(name for name in names if (root / name).is_file())


def _list_tracked_names(root: Path) -> list[str]:
    """Return what git tracks, or nothing if git is missing or cannot read the repository."""
    if shutil.which("git") is None:
        return []
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=root, capture_output=True, text=True, check=False)
    return [name for name in listed.stdout.split("\0") if name]


def _list_unpacked_names(root: Path) -> list[str]:
    """Return the visible files of the project's own directories, for a source archive without a repository."""
    names = (path.relative_to(root).as_posix() for name in _DIRECTORIES for path in (root / name).rglob("*"))
    return [*_FRONT_PAGES, *(name for name in names if "/." not in name and "/__pycache__/" not in name)]


@cache
def modules() -> dict[str, Path]:
    """Map the name of every product module to its file."""
    return {
        ".".join(path.relative_to(ROOT).with_suffix("").parts): path
        for package in PACKAGES
        for path in list_files(f"{package}/*.py")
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
    for node in _walk_statements(tree(path)):
        if isinstance(node, ast.Import):
            found.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}: relative import"
            assert node.module is not None
            found.add(node.module)
            found.update(f"{node.module}.{alias.name}" for alias in node.names)
    return frozenset(found)


def _walk_statements(node: ast.AST) -> Iterator[ast.AST]:
    """Like `ast.walk`, but skip the expressions, which are most of a tree."""
    yield node
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.expr):
            yield from _walk_statements(child)


def within(module: str, *packages: str) -> bool:
    """Return whether a module is one of the packages or is inside one."""
    return any(module == package or module.startswith(f"{package}.") for package in packages)


def text_files() -> list[Path]:
    """Return the repository's hand-written text files."""
    return [
        path for path in list_files() if path.suffix in {".py", ".md", ".toml", ".yml", ".cfg", ".json", ".fix", ""}
    ]


def packages_loaded_by(entry: str) -> set[str]:
    program = f"import sys, {entry}; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout
    return set(loaded.split())
