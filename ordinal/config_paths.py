"""Locates the files and directories that belong to a config, which may be a symbolic link.

A link counts as a plain file at its own path. Release 1.1 looked beside the link's target, so what is only there
stays in use.

No path depends on the working directory, because a venue that starts in an empty data directory issues its IDs again.
"""

import os
import sys
from collections.abc import Callable
from pathlib import Path

from exchange.runtime.files import make_directory, path_exists, sync_directory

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
    """Return the path beside the config, unless the config is a link and the path exists only beside a target.

    Raises AmbiguousPathError if two places have different files, or directories that are in use.
    """
    own = place(config)
    places: dict[Path, Path] = {}
    for path in (own, *map(place, _list_targets(config))):
        places.setdefault(path.resolve(), path)
    existing = [path for path in places.values() if _may_exist(path)]
    used = [path for path in existing if not _is_unused_directory(path)]
    if len(used) > 1:
        first = f"{used[0]} (beside {'the link' if used[0] == own else 'a further link'})"
        raise AmbiguousPathError(
            f"both {first} and {used[1]} (beside its target) exist; move away the one that is not in use"
        )
    return (used or existing or [own])[0]


def warn_if_beside_target(config: Path, place: Placement, remedy: str) -> None:
    """Warn on stderr about data that would be left behind if the link `config` got another target."""
    if (used := locate(config, place)) != place(config):
        problem = f"{used} is beside the target of this link, and will not be found if the link changes"
        print(f"warning: {config}: {problem}; {remedy}", file=sys.stderr)


def link_data_dir(config: Path) -> None:
    """If a config's data directory is beside its target, link to it from its own place, or else warn on stderr.

    The data is then still found when the config gets another target. If it is deleted with the old target, the dangling
    link keeps an empty venue from starting in its place.
    """
    own, used = place_data_dir(config), locate(config, place_data_dir)
    if used == own:
        return
    try:
        make_directory(own.parent)
        own.symlink_to(used)
        sync_directory(own.parent)
    except OSError:
        warn_if_beside_target(config, place_data_dir, f"give every command --data {used}")
    else:
        problem = f"the data is in {used}, beside the target of this link, and {own} now leads there"
        print(f"warning: {config}: {problem}; do not delete the data together with the target", file=sys.stderr)


def _list_targets(config: Path) -> list[Path]:
    """Return each file that a chain of links leads through. A venue may have been started by any of these names."""
    targets: list[Path] = []
    while config.is_symlink() and config not in targets[:-1]:
        target = config.parent / config.readlink()
        config = target.parent.resolve() / target.name
        targets.append(config)
    return targets


def _may_exist(path: Path) -> bool:
    """Return False only if a path is certainly absent. A dangling link may lead to a disk that is not mounted."""
    try:
        path.stat()
    except FileNotFoundError:
        return any(each.is_symlink() and not path_exists(each) for each in (path, *path.parents))
    except OSError as error:
        return not isinstance(error, NotADirectoryError)
    return True


def _is_unused_directory(path: Path) -> bool:
    """Return whether a directory is empty, or has only what a refused start leaves."""
    try:
        return all(entry.name in ("run", "pending-commands") for entry in path.iterdir())
    except OSError:
        return False
