"""Repairs a damaged backup (decision 265).

Using another backup may not help, because the backups of a chain share files through hard links.

A restore never writes to the backup. It reads from a temporary directory, which has links to the intact files and
repaired copies of the others. Damage that parity cannot repair is treated as in a live venue's log: an index is
rebuilt, and damaged old records are left for the operator to replace or accept.
"""

import hashlib
import os
import tempfile
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from exchange.copying.local_backup import create_file, hash_file
from exchange.hosting.engine import open_backup_history
from exchange.hosting.local_storage import salvage_log_file
from exchange.runtime.files import find_paths, path_exists
from exchange.runtime.reasons import reason_of, system_reason_of
from exchange.streams.api import LogError, Progress
from ordinal.backup.chain import check_startable
from ordinal.backup.manifest import CONFIG_DIR, Manifest, find_damaged_files, is_log_file
from ordinal.backup.parity import compute_parity, name_parity, read_stripes, repair_file
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError

_REMEDY = (
    "put an intact copy of the file there, or use a backup that does not share it "
    "(docs/venue/troubleshooting.md, Damage)"
)


class RestoreSource(NamedTuple):
    """The directory from which a backup is restored, with the checksums of its log files.

    `notices` say what was corrected. `damaged` are the relative paths of the segments that still have damaged records.
    """

    directory: Path
    checksums: dict[str, str]
    notices: list[str]
    damaged: list[str]


def repair_in_place(
    backup: Path, checksums: Mapping[str, str], damaged: Collection[str], live_dirs: Iterable[Path]
) -> list[str]:
    """Repair damaged log and parity files in place, and return the names of the repaired ones. Raises OSError.

    This also repairs every backup that shares a file through a hard link.

    Whoever wrote the backup controls the bytes that are written, and the command may run as root. So nothing is written
    to another user's backup, through a symbolic link, or to a file that is also in one of the venue's `live_dirs`.
    """
    backup = backup.resolve()
    if backup.stat().st_uid != os.geteuid():
        return []
    live = {_identify(file) for directory in live_dirs for file in find_paths(directory, "*")} - {None}

    def is_own(file: Path) -> bool:
        return os.path.realpath(file) == str(file) and _identify(file) not in live

    repaired = []
    for name in filter(is_log_file, checksums):
        parity = name_parity(name)
        with suppress(OSError):  # the file is missing or read-only
            if parity in damaged:
                if is_own(backup / parity) and _repair_parity(backup / name, backup / parity, checksums[parity]):
                    repaired.append(parity)
            elif name in damaged and parity in checksums:
                content = (backup / parity).read_bytes()
                if is_own(backup / name) and repair_file(backup / name, content, checksums[name]):
                    repaired.append(name)
    return repaired


def _identify(file: Path) -> tuple[int, int] | None:
    with suppress(OSError):
        status = file.stat()
        return status.st_dev, status.st_ino
    return None


def _repair_parity(file: Path, parity: Path, checksum: str) -> bool:
    content = compute_parity(file)
    if hashlib.sha256(content).hexdigest() != checksum:
        return False
    parity.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with parity.open("wb") if path_exists(parity) else create_file(parity) as target:
        target.write(content)
    return True


@contextmanager
def open_restore_source(venue: Venue, backup: Path, manifest: Manifest, progress: Progress) -> Iterator[RestoreSource]:
    """Check a backup's files, and correct what can be corrected. Raises CheckFailedError if that is not enough."""
    try:
        problems = find_damaged_files(backup, manifest.files, manifest.files, progress)
    except OSError as error:
        raise CheckFailedError(f"{error.filename or backup}: {system_reason_of(error)}") from error
    in_config = [f"{problem}; {_REMEDY}" for name, problem in problems.items() if name.startswith(f"{CONFIG_DIR}/")]
    if venue.jetstream is not None and in_config:  # only the config has a cluster's ID and generation
        raise CheckFailedError(in_config)
    checksums = {name: checksum for name, checksum in manifest.files.items() if is_log_file(name)}
    notices = [f"{problem}; the restore does not use it" for name, problem in problems.items() if name not in checksums]
    if checksums.keys().isdisjoint(problems):
        yield RestoreSource(backup, checksums, notices, [])
        return
    with tempfile.TemporaryDirectory(prefix="ordinal-restore-") as temporary:
        source = RestoreSource(Path(temporary), checksums, notices, [])
        try:
            unrepaired = _fill(source, backup, manifest, problems)
            _salvage(venue, source, backup, {name: problems[name] for name in unrepaired})
        except OSError as error:
            reason = f"{error.filename or temporary}: {system_reason_of(error)}"
            raise CheckFailedError(f"{reason}; the damaged files are repaired in TMPDIR, so check that") from error
        yield source


def _fill(source: RestoreSource, backup: Path, manifest: Manifest, problems: Mapping[str, str]) -> list[str]:
    """Fill `source` with links to the intact log files and repaired copies of the rest. Return the unrepaired ones."""
    unrepaired = []
    for name, checksum in source.checksums.items():
        original, target, parity = backup / name, source.directory / name, name_parity(name)
        target.parent.mkdir(parents=True, exist_ok=True)
        if name not in problems:
            target.symlink_to(original.absolute())
            continue
        with create_file(target) as file, suppress(FileNotFoundError):
            file.writelines(read_stripes(original, original.stat().st_size))
        has_parity = parity in manifest.files and parity not in problems
        if has_parity and repair_file(target, (backup / parity).read_bytes(), checksum):
            source.notices.append(f"{problems[name]}; restored from its parity, without loss")
        else:
            unrepaired.append(name)
    return unrepaired


def _salvage(venue: Venue, source: RestoreSource, backup: Path, problems: Mapping[str, str]) -> None:
    """Handle the files that parity could not repair. Raises CheckFailedError or OSError.

    An index is rebuilt. A damaged segment is kept, provided that a venue could still start with it.
    """
    try:
        for name, problem in problems.items():
            if salvage_log_file(source.directory / name):
                source.notices.append(f"{problem}; rebuilt from its segment, without loss")
            else:
                source.damaged.append(name)
            source.checksums[name] = hash_file(source.directory / name)
        if source.damaged:
            check_startable(venue, source.directory, open_backup_history(source.directory), jobs=1)
    except (LogError, CheckFailedError) as error:
        reason = reason_of(error).replace(str(source.directory), str(backup))
        lines = [f"{problem}; {_REMEDY}" for problem in problems.values()]
        raise CheckFailedError([*lines, f"a venue could not start with this damage: {reason}"]) from error
