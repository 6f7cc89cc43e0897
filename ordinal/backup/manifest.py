"""A backup's manifest. It is written last, so a backup without one is incomplete."""

import hashlib
from pathlib import Path

import msgspec

from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, UsageError
from ordinal.exchange.hosting.local_storage import create_file, sync_directories
from ordinal.exchange.telemetry.reasons import reason_of, system_reason_of
from ordinal.supervisor.data_directory import is_backup

CONFIG_DIR = "config"
"""The subdirectory of a backup that holds the config and the credentials file."""
_NAME = "manifest.json"
_REMEDY = "use another backup"


class Manifest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Describes a verified backup. Paths are relative to its directory.

    `last_time` is the sequencing time of the last record, in nanoseconds UTC. `partitions` gives the directory of the
    sequencer that holds each partition. `has_all_history` is False if old records were removed or lost, so that an
    audit must start at the checkpoints. `files` gives the SHA-256 of every other file.
    """

    venue: str
    config: str
    last_time: int
    partitions: dict[str, str]
    has_all_history: bool
    files: dict[str, str]


def check_engine(venue: Venue, command: str) -> None:
    """Raise UsageError for a JetStream venue."""
    if venue.jetstream is not None:
        raise UsageError(
            f"{command}: applies only to the local engine, but {venue.file} uses JetStream; "
            "use the NATS tools (docs/operators/backup.md, JetStream)"
        )


def hash_file(path: Path) -> str:
    """Return a file's SHA-256 in hexadecimal. Raises OSError."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def hash_files(backup: Path) -> dict[str, str]:
    """Return the SHA-256 of each file of a backup except the manifest, by relative path. Raises OSError."""
    files = (path for path in sorted(backup.rglob("*")) if path.is_file() and path != backup / _NAME)
    return {str(path.relative_to(backup)): hash_file(path) for path in files}


def save_manifest(backup: Path, manifest: Manifest) -> None:
    """Complete a backup, once all its other files are durable. Raises OSError."""
    sync_directories(backup)
    temporary = backup / f"{_NAME}.new"
    with create_file(temporary) as file:
        file.write(msgspec.json.format(msgspec.json.encode(manifest)) + b"\n")
    temporary.replace(backup / _NAME)
    sync_directories(backup)


def load_backup(backup: Path) -> Manifest:
    """Compare a backup's files with its manifest, and return the manifest. Nothing is written.

    Raises UsageError if the directory is not a backup, and CheckFailedError if it is incomplete or damaged.
    """
    path = backup / _NAME
    try:
        if not path.exists():
            if is_backup(backup):
                raise CheckFailedError(f"{backup}: the backup is incomplete, because it has no {_NAME}; {_REMEDY}")
            raise UsageError(f"{backup}: not a backup; allowed: a directory that ordinal backup has written")
        manifest = msgspec.json.decode(path.read_bytes(), type=Manifest)
        found = hash_files(backup)
    except msgspec.DecodeError as error:
        raise CheckFailedError(f"{path}: damaged ({reason_of(error)}); {_REMEDY}") from error
    except OSError as error:
        raise CheckFailedError(f"{error.filename or backup}: {system_reason_of(error)}") from error
    problems = [
        f"{backup / name}: {'does not match its checksum' if name in found else 'missing'}; {_REMEDY}"
        for name, digest in manifest.files.items()
        if found.get(name) != digest
    ]
    problems += (f"{backup / name}: not in the manifest; remove it" for name in found if name not in manifest.files)
    if problems:
        raise CheckFailedError(problems)
    return manifest
