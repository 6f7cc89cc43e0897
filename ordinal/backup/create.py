"""`ordinal backup`: copies the logs and the config of a running or stopped venue, and audits the copy."""

import asyncio
import time
from pathlib import Path

from ordinal.backup.manifest import CONFIG_DIR, Manifest, check_engine, hash_files, save_manifest
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import sequencer_dir
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, CommandError, UnreachableError, UsageError
from ordinal.exchange.hosting.local_storage import copy_file, copy_logs, create_file, find_log_directories, verify_logs
from ordinal.exchange.operating_system import count_usable_cpus
from ordinal.exchange.streams.api import History, LogError, LogNotFoundError
from ordinal.exchange.telemetry.reasons import reason_of, system_reason_of
from ordinal.history.audit.replay import AuditReport, audit_venue
from ordinal.history.audit.workers import Progress
from ordinal.history.venue_log import DATA_DIR_HINT, fetch_partitions, observer_config, read_log
from ordinal.supervisor.data_directory import BACKUP_MARKER, RESTORE_MARKER

_SETTLE_TIMEOUT_S = 30
_POLL_S = 0.02


def create_backup(venue: Venue, data_dir: Path, backup: Path, progress: Progress) -> tuple[Manifest, AuditReport]:
    """Write a backup to a new or empty directory, and return its manifest and the result of its audit.

    Raises UsageError or UnreachableError before anything is written. CheckFailedError leaves an incomplete backup.
    """
    check_engine(venue, "backup")
    try:
        find_log_directories(data_dir)
    except LogNotFoundError as error:
        raise UnreachableError(f"{error}; {DATA_DIR_HINT}") from error
    if (data_dir / RESTORE_MARKER).exists():
        raise UsageError(f"--data {data_dir}: its restore was interrupted; repeat ordinal restore")
    _create_directory(backup)
    incomplete = f"{backup}: the backup is incomplete; delete it"
    try:
        return _write_backup(venue, data_dir, backup, progress)
    except CommandError as error:
        raise CheckFailedError([*error.lines, incomplete]) from error
    except LogError as error:
        raise CheckFailedError([reason_of(error), incomplete]) from error
    except OSError as error:
        raise CheckFailedError([f"{error.filename or backup}: {system_reason_of(error)}", incomplete]) from error


def _create_directory(backup: Path) -> None:
    try:
        backup.mkdir(parents=True, exist_ok=True, mode=0o700)
        if any(backup.iterdir()):
            raise UsageError(f"{backup}: not empty; allowed: a new or empty directory")
        with create_file(backup / BACKUP_MARKER):
            pass
    except OSError as error:
        raise UsageError(f"{backup}: {system_reason_of(error)}; allowed: a new or empty directory") from error


def _write_backup(venue: Venue, data_dir: Path, backup: Path, progress: Progress) -> tuple[Manifest, AuditReport]:
    (backup / CONFIG_DIR).mkdir(mode=0o700)
    for file in filter(None, (venue.file, venue.credentials_file)):
        copy_file(file, backup / CONFIG_DIR / file.name)
    config = f"{CONFIG_DIR}/{venue.file.name}"
    copied_venue = load_venue(backup / config, is_backup=True)  # the audit must need nothing but the backup
    copy_logs(data_dir, backup, time.time_ns)
    log = read_log(observer_config(copied_venue, backup))
    homes = {name: str(sequencer_dir(venue, Path(), table.home)) for name, table in venue.partitions.items()}
    if unknown := [name for name in log.partitions if name not in homes]:
        raise CheckFailedError(f"{venue.file}: partition.{unknown[0]}: missing, but {data_dir} has it; add it")
    if absent := [name for name in homes if name not in log.partitions]:
        raise CheckFailedError(f"{data_dir}: has no partition {absent[0]}; start or reload the venue with this config")
    asyncio.run(_wait_until_settled(venue, data_dir, log))
    last_time, has_all_history = verify_logs(backup)
    report = audit_venue(copied_venue, backup, None, progress, not has_all_history, max(1, count_usable_cpus() // 2))
    manifest = Manifest(venue.name, config, last_time, homes, has_all_history, hash_files(backup))
    save_manifest(backup, manifest)
    return manifest, report


async def _wait_until_settled(venue: Venue, data_dir: Path, copied: History) -> None:
    """Wait until the venue has settled every copied record. Raises CheckFailedError on timeout."""
    deadline = time.monotonic() + _SETTLE_TIMEOUT_S
    while reason := await _describe_unsettled(venue, data_dir, copied):
        if time.monotonic() > deadline:
            raise CheckFailedError(f"{data_dir}: after {_SETTLE_TIMEOUT_S} s, {reason}; see ordinal status")
        await asyncio.sleep(_POLL_S)


async def _describe_unsettled(venue: Venue, data_dir: Path, copied: History) -> str:
    """Return why a copied record may not be settled, or "". The whole log of a stopped venue is settled."""
    try:
        partitions = await fetch_partitions(venue, data_dir) or []
    except UnreachableError as error:
        return error.lines[0]
    pairs = [(status, copied.partitions[status.name]) for status in partitions if status.name in copied.partitions]
    if any(status.epoch != stored.epoch for status, stored in pairs):
        raise CheckFailedError(f"{data_dir}: a sequencer restarted during the backup; try again")
    level = f"committed:{venue.settle_level}"
    return next((f"{status.name} is not settled" for status, stored in pairs if status.levels[level] < stored.end), "")
