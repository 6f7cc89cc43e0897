"""Finds files, creates ones that survive a power failure, and keeps those with secrets private.

An fsync of a file makes only its contents durable. The file's name is an entry in its directory, so the directory needs
an fsync too. The same is true of every directory further up the path.

This module also tells a missing file from one that cannot be read. `Path.exists`, `Path.glob` and their relatives take
every error for absence, so the log on a failing disk would seem never to have existed. The product therefore uses
`path_exists`, `find_paths` and the like, which raise. It calls `os.path.exists` only where an error must count as
absence.

Every layer may import this module.
"""

import errno
import fcntl
import fnmatch
import os
import stat
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

_GROUP_AND_OTHERS = stat.S_IRWXG | stat.S_IRWXO
_NO_FULL_SYNC = (errno.ENOTSUP, errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY)
"""The errors that macOS returns if a file system, such as SMB, does not support F_FULLFSYNC."""
_ABSENT = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
"""The errors which mean that a path leads to no file."""
_NOT_SEARCHED = (*_ABSENT, errno.EACCES, errno.EPERM)
"""The errors after which a search skips a directory. Every ext4 disk has a `lost+found` that only root may read."""


def sync_file(descriptor: int) -> None:
    """Block until an open file or directory is durable. Raises OSError."""
    if hasattr(fcntl, "F_FULLFSYNC"):  # on macOS, fsync(2) leaves the data in the drive's cache
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in _NO_FULL_SYNC:
                raise
    os.fsync(descriptor)


def sync_directory(path: Path) -> None:
    """Block until a directory's entries are durable. Raises OSError."""
    with _open_directory(path) as descriptor:
        sync_file(descriptor)


@contextmanager
def _open_directory(path: Path) -> Iterator[int]:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def make_directory(path: Path, mode: int = 0o700) -> None:
    """Create a directory and its parents unless they exist, and make the whole path durable. Raises OSError.

    `mode` applies only to a new `path`, not to its parents. Existing directories are synced too, because the user or
    another process may have created them just now.
    """
    path.mkdir(mode, parents=True, exist_ok=True)
    path = path.resolve()
    device = path.stat().st_dev
    for parent in path.parents:
        if parent.stat().st_dev != device:  # stop at the mount point: the parents above it are on another file system
            break
        try:
            with _open_directory(parent) as descriptor:
                # Use a plain fsync, which on macOS is much faster than `sync_file`, but leaves the entries in the
                # drive's cache. That is enough: the next `sync_file` of anything in `path` flushes the whole cache.
                os.fsync(descriptor)
        except OSError as error:
            # Skip a parent that cannot be synced: we may lack read permission, and the root of macOS is read-only.
            if error.errno not in (errno.EACCES, errno.EPERM, errno.EROFS):
                raise


def path_exists(path: Path) -> bool:
    """Return whether a path leads to a file of any kind. Raises OSError if that cannot be determined."""
    return _read_mode(path) != 0


def is_directory(path: Path) -> bool:
    """Return whether a path leads to a directory. Raises OSError if that cannot be determined."""
    return stat.S_ISDIR(_read_mode(path))


def is_regular_file(path: Path) -> bool:
    """Return whether a path leads to a regular file. Raises OSError if that cannot be determined."""
    return stat.S_ISREG(_read_mode(path))


def _read_mode(path: Path) -> int:
    """Return the type and permissions of the file to which a path leads, or 0 if there is none."""
    try:
        return path.stat().st_mode
    except OSError as error:
        if error.errno in _ABSENT:
            return 0
        raise


def find_paths(directory: Path, pattern: str) -> list[Path]:
    """Return the paths that match a relative pattern such as `*/log/segment-*.log`, sorted.

    Directories that are missing, or that this user may not read, are skipped. Raises OSError for any other error.
    """
    name, _, rest = pattern.partition("/")
    try:
        entries = list_directory(directory, name)
    except OSError as error:
        _raise_unless_skipped(error)
        return []
    return [path for entry in entries for path in find_paths(entry, rest)] if rest else entries


def find_in_tree(directory: Path, pattern: str) -> list[Path]:
    """Return the paths at any depth whose names match a pattern, sorted. Links to directories are not followed.

    It skips directories and raises OSError like `find_paths`.
    """
    found: list[Path] = []
    for parent, directories, files in directory.walk(on_error=_raise_unless_skipped):
        found += (parent / name for name in fnmatch.filter(directories + files, pattern))
    return sorted(found)


def _raise_unless_skipped(error: OSError) -> None:
    if error.errno not in _NOT_SEARCHED:
        raise error


def list_directory(directory: Path, pattern: str = "*") -> list[Path]:
    """Return the entries whose names match a pattern, sorted by name. A missing directory has none. Raises OSError.

    Unlike `find_paths`, this also raises if this user may not read the directory. Otherwise another user's log would
    seem not to exist.
    """
    try:
        names = os.listdir(directory)  # noqa: PTH208 - strings sort and match many times faster than Path objects
    except FileNotFoundError, NotADirectoryError:
        return []
    return [directory / name for name in sorted(fnmatch.filter(names, pattern))]


def check_writable(directory: Path) -> None:
    """Check that this user can write a file in `directory`. Raises OSError if not. Leaves no file behind.

    If the directory does not exist yet, check its nearest existing parent instead.
    """
    # Leave a symbolic link unresolved, so that the probe fails if the link is dangling. It should fail, because mkdir
    # cannot create a link's target.
    if not directory.is_symlink():
        directory = directory.resolve()
    existing = next(filter(os.path.lexists, (directory, *directory.parents)))
    with tempfile.TemporaryFile(dir=existing, buffering=0) as probe:
        probe.write(b"\n")  # write a byte, because a full disk may still have room for an empty file


def write_private_file(path: Path, text: str, owner: int | None = None) -> None:
    """Replace a file atomically and durably, with mode 0600. Create its directory if needed. Raises OSError.

    If the process runs as root, the user ID `owner` becomes the file's owner.
    """
    if not is_directory(path.parent):
        make_directory(path.parent)
    # Give the temporary file a random name. Containers that share a data directory may write the same file at once.
    descriptor, name = tempfile.mkstemp(dir=path.parent, prefix=f"{path.name}.")
    try:
        with os.fdopen(descriptor, "w", encoding="utf-8") as file:
            if owner is not None and os.geteuid() == 0:
                os.fchown(descriptor, owner, -1)
            file.write(text)
            file.flush()
            sync_file(descriptor)
        Path(name).replace(path)
    finally:
        Path(name).unlink(missing_ok=True)
    sync_directory(path.parent)


def make_output_private() -> None:
    """If stdout is redirected to a file, let only its owner access it. Call this before printing a secret."""
    try:
        descriptor = sys.stdout.fileno()
        mode = os.fstat(descriptor).st_mode
    except OSError:  # stdout is an object in memory
        return
    if not (stat.S_ISREG(mode) and mode & _GROUP_AND_OTHERS):
        return
    with suppress(OSError):
        os.fchmod(descriptor, stat.S_IMODE(mode) & ~_GROUP_AND_OTHERS)
    # The chmod has no effect if the file is another user's, or if its file system has no modes.
    if os.fstat(descriptor).st_mode & _GROUP_AND_OTHERS:
        print("warning: the output has a secret, and its file cannot be made private; move it", file=sys.stderr)


def warn_if_readable(path: Path, contents: str) -> None:
    """Warn on stderr if a file is world-readable. `contents` names the secret in it, such as "a private key".

    A group-readable file gets no warning, because that is taken to be deliberate.
    """
    with suppress(OSError):  # if the file is inaccessible, the code that reads it reports the error
        mode = stat.S_IMODE(path.stat().st_mode)
        if mode & stat.S_IROTH and all(parent.stat().st_mode & stat.S_IXOTH for parent in path.resolve().parents):
            problem = f"has {contents}, and every user can read it (mode {mode:04o})"
            print(f"warning: {path}: {problem}; {advise_private_mode(path)}", file=sys.stderr)


def advise_private_mode(path: Path) -> str:
    """Return the remedy for a file that other users can access. Raises OSError."""
    if os.statvfs(path).f_flag & os.ST_RDONLY:
        return "it is mounted read-only, so change the mode at its source (in Kubernetes, set defaultMode: 0440)"
    return f"run chmod 600 {path}"
