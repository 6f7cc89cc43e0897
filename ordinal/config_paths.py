"""Locates the files and directories that belong to a config, which may be a symbolic link (decision 100).

A link counts as a plain file at its own path. Release 1.1 looked beside the link's target, so what is only there
stays in use. Every layer may import this module.
"""

import os
import sys
from collections.abc import Callable
from pathlib import Path

Placement = Callable[[Path], Path]
"""Returns a path that belongs to the plain config file at the given path."""


class AmbiguousPathError(ValueError):
    """A file or directory exists both beside a link to the config and beside its target."""


def place_data_dir(config: Path) -> Path:
    """Return `data/NAME` next to the config `NAME.toml`, or next to the config's directory if that is `config`."""
    directory = config.parent.resolve()
    root = directory.parent if directory.name == "config" else directory
    return root / "data" / config.stem


def place_relative(name: str | Path) -> Placement:
    """Return the placement of a path that a config names. The result is absolute.

    It keeps the links to the config's directory, because their targets may be replaced while a venue runs.
    """

    def place(config: Path) -> Path:
        spelled, real = Path(os.path.normpath(config.parent.absolute())), config.parent.resolve()
        return (spelled if spelled.resolve() == real else real) / name  # they differ if `..` follows a link

    return place


def locate(config: Path, place: Placement) -> Path:
    """Return the path beside the config, unless the config is a link and the path exists only beside its target.

    Raises AmbiguousPathError if both places have different files, or directories that are not empty.
    """
    own = place(config)
    if not os.path.islink(config):  # noqa: PTH114 - Path.is_symlink raises for an unreadable directory
        return own
    former = place(_resolve(config))
    if _resolve(own) == _resolve(former) or not _may_exist(former):
        return own
    if not _may_exist(own) or _is_empty_directory(own):
        return former
    if _is_empty_directory(former):
        return own
    raise AmbiguousPathError(
        f"both {own} (beside the link) and {former} (beside its target) exist; move away the one that is not in use"
    )


def warn_if_beside_target(config: Path, place: Placement) -> None:
    """Warn on stderr about data that would be left behind if the link `config` got another target."""
    own, used = place(config), locate(config, place)
    if used != own:
        problem = f"{used} is beside the target of this link, and will not be found if the link changes"
        remedy = f"at the next stop, move it to {own}" + (", with its -wal file" if used.suffix == ".db" else "")
        print(f"warning: {config}: {problem}; {remedy}", file=sys.stderr)


def _resolve(path: Path) -> Path:
    return Path(os.path.realpath(path))  # before Python 3.13, Path.resolve raises for a loop of links


def _may_exist(path: Path) -> bool:
    """Return False only if a path is certainly absent. A dangling link may lead to a disk that is not mounted."""
    try:
        path.stat()
    except FileNotFoundError:
        return any(each.is_symlink() and not each.exists() for each in (path, *path.parents))
    except OSError as error:
        return not isinstance(error, NotADirectoryError)
    return True


def _is_empty_directory(path: Path) -> bool:
    try:
        return not any(path.iterdir())
    except OSError:
        return False
