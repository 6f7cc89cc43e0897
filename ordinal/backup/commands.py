"""`ordinal backup` and `ordinal restore` (docs/venue/backup.md).

A backup is an audited copy of the logs and the config of a running or stopped venue. Its manifest is written last, so a
backup without one is incomplete. A restore copies it into a data directory or into a cluster, and stores the
loss of everything after it. chain.py explains how a backup builds on the previous one.
"""

import asyncio
import time
from collections.abc import Collection, Container
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

import msgspec

from ordinal.admin.attribution import Attribution
from ordinal.backup.chain import (
    AUDIT_FILE,
    PREVIOUS_REMEDY,
    BackupReport,
    PreviousBackup,
    SavedAudit,
    audit_first_backup,
    audit_next_backup,
    check_files,
    find_divergence,
)
from ordinal.config.loader import load_venue, locate_credentials, parse_toml
from ordinal.config.process_plan import (
    OBSERVER,
    OPERATOR,
    RESTORER,
    access_table,
    list_committer_dirs,
    list_sequencer_dirs,
    nats_password,
    sequencer_dir,
)
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, CommandError, ConfigError, ConfigErrors, UnreachableError, UsageError
from ordinal.exchange.hosting.engine import SAVED_LOGS, has_saved_logs, open_backup_history
from ordinal.exchange.hosting.local_storage import (
    LOSS_MARKERS,
    SEQUENCERS,
    NotApplicableError,
    compare_logs,
    copy_file,
    copy_logs,
    create_file,
    delete_log,
    find_log_directories,
    find_misleading_file,
    has_log,
    hash_file,
    save_accepted_losses,
    sync_directories,
    verify_logs,
)
from ordinal.exchange.hosting.safe_mode_request import SafeModeRequest, save_request
from ordinal.exchange.operating_system import count_usable_cpus
from ordinal.exchange.record_text import time_text
from ordinal.exchange.records.platform.epochs import LossAccepted
from ordinal.exchange.streams.access import AccessTable
from ordinal.exchange.streams.address import JetStreamAddress
from ordinal.exchange.streams.api import History, LogChangedError, LogError, LogNotFoundError, Progress, ignore_progress
from ordinal.exchange.streams.limits import StreamLimits
from ordinal.exchange.streams.venue_id import explain_other_venue
from ordinal.history.venue_log import DATA_DIR_HINT, check_own_log, fetch_partitions, observer_config, read_log
from ordinal.runtime.files import make_directory, sync_directory
from ordinal.runtime.reasons import reason_of, system_reason_of
from ordinal.runtime.remedies import format_command
from ordinal.runtime.times import LogTimeNs, UtcNs
from ordinal.supervisor.data_directory import (
    BACKUP_MARKER,
    RESTORE_MARKER,
    check_named_data_dir,
    check_outside_backups,
    is_backup,
    prepare_data_dir,
)
from ordinal.supervisor.node import lock_data_dir

CONFIG_DIR = "config"
"""The subdirectory of a backup that holds the config and the credentials file."""
_NAME = "manifest.json"
_REMEDY = "use another backup"

_GUIDE = "docs/venue/backup.md, Restore a cluster"
_SETTLE_TIMEOUT_S = 30
_POLL_S = 0.02


class Manifest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Describes a verified backup. Paths are relative to its directory.

    `last_time` is the sequencing time of the last record. `partitions` gives the directory of the
    sequencer that holds each partition, or that of a cluster's saved logs. `has_all_history` is False if old records
    were removed or lost, so that an audit must start at the checkpoints. `files` gives the SHA-256 of every other file.
    """

    venue: str
    config: str
    last_time: UtcNs
    partitions: dict[str, str]
    has_all_history: bool
    files: dict[str, str]


def hash_files(backup: Path, progress: Progress = ignore_progress, omitted: Container[str] = ()) -> dict[str, str]:
    """Return the SHA-256 of each file of a backup except the manifest, by relative path. Raises OSError."""
    names = [name for name in _list_files(backup) if name not in omitted]
    checksums = {}
    for name in names:
        checksums[name] = hash_file(backup / name)
        progress("checksums", len(checksums), len(names))
    return checksums


def _list_files(backup: Path) -> list[str]:
    names = (str(path.relative_to(backup)) for path in backup.rglob("*") if path.is_file())
    return sorted(name for name in names if name != _NAME)


def save_manifest(backup: Path, manifest: Manifest) -> None:
    """Complete a backup, once all its other files are durable. Raises OSError."""
    sync_directories(backup)
    temporary = backup / f"{_NAME}.new"
    with create_file(temporary) as file:
        file.write(msgspec.json.format(msgspec.json.encode(manifest)) + b"\n")
    temporary.replace(backup / _NAME)
    sync_directories(backup)


def _load_manifest(backup: Path) -> Manifest:
    """Return a backup's manifest, if the backup has exactly its files. Raises as `load_backup` does."""
    path = backup / _NAME
    try:
        if not path.exists():
            if is_backup(backup):
                raise CheckFailedError(f"{backup}: the backup is incomplete, because it has no {_NAME}; {_REMEDY}")
            raise UsageError(f"{backup}: not a backup; allowed: a directory that ordinal backup has written")
        manifest = msgspec.json.decode(path.read_bytes(), type=Manifest)
        found = dict.fromkeys(_list_files(backup))
    except msgspec.DecodeError as error:
        raise CheckFailedError(f"{path}: damaged ({reason_of(error)}); {_REMEDY}") from error
    except OSError as error:
        raise CheckFailedError(f"{error.filename or backup}: {system_reason_of(error)}") from error
    problems = [f"{backup / name}: missing; {_REMEDY}" for name in manifest.files if name not in found]
    problems += (f"{backup / name}: not in the manifest; remove it" for name in found if name not in manifest.files)
    # The checksums, and so a restore, would leave out the files behind a link.
    links = (entry for entry in sorted(backup.rglob("*")) if entry.is_symlink() and entry.is_dir())
    problems += (f"{link}: is a link to a directory; {_REMEDY}" for link in links)
    if problems:
        raise CheckFailedError(problems)
    return manifest


def load_backup(backup: Path, progress: Progress) -> Manifest:
    """Compare a backup's files and log with its manifest, and return the manifest. Nothing is written.

    Raises UsageError if the directory is not a backup, and CheckFailedError if it is incomplete or damaged.
    """
    manifest = _load_manifest(backup)
    try:
        check_files(backup, manifest.files, manifest.files, progress, _REMEDY)
        contradiction = _find_contradiction(backup, manifest, progress)
    except LogError as error:
        raise CheckFailedError(f"{reason_of(error)}; {_REMEDY}") from error
    except OSError as error:
        raise CheckFailedError(f"{error.filename or backup}: {system_reason_of(error)}") from error
    if contradiction:
        raise CheckFailedError(f"{backup / _NAME}: {contradiction}; {_REMEDY}")
    return manifest


def _find_contradiction(backup: Path, manifest: Manifest, progress: Progress) -> str:
    """Return the key of the manifest that the log contradicts, with the reason, or "". Raises LogError.

    The checksums alone would accept a backup that lacks a file together with its line in the manifest.
    """
    if manifest.config not in manifest.files:
        return f"config: {manifest.config} is not among its files"
    log = open_backup_history(backup)
    if different := sorted(manifest.partitions.keys() ^ log.partitions.keys()):
        return f"partitions: {different[0]} is in the log or in the manifest, but not in both"
    last_time, has_all_history = _verify_logs(backup, progress)
    if manifest.last_time != last_time:
        return f"last_time: {manifest.last_time}, but the log has {last_time}"
    if manifest.has_all_history != has_all_history:
        return f"has_all_history: {manifest.has_all_history}, but the log has {has_all_history}".lower()
    return ""


def _verify_logs(backup: Path, progress: Progress, reused: Container[Path] = ()) -> tuple[LogTimeNs, bool]:
    """Check all but the `reused` files. Return the time of the last record, and whether all history is there."""
    if not has_saved_logs(backup):
        return verify_logs(backup, progress, reused)
    from ordinal.exchange.hosting.cluster_storage import verify_saved_logs

    return verify_saved_logs(backup, progress, reused)


def create_backup(
    venue: Venue, data_dir: Path, backup: Path, progress: Progress, previous_dir: Path | None = None
) -> BackupReport:
    """Write a backup to a new or empty directory, and audit it.

    With `previous_dir`, only what that backup lacks is copied and replayed. Raises UsageError or UnreachableError
    before anything is written. A CheckFailedError says so if it leaves an incomplete backup.
    """
    if venue.jetstream is None:
        _check_data_dir(venue, data_dir)
    else:
        _check_cluster(venue, data_dir)
    previous, notices = None, []
    if previous_dir is not None and (previous := _open_previous(venue, data_dir, previous_dir, progress)) is None:
        notices.append(
            f"--previous {previous_dir}: has no audit that this release can continue, so this is a full backup"
        )
    _create_directory(backup)
    incomplete = f"{backup}: the backup is incomplete; delete it"
    try:
        report = _write_backup(venue, data_dir, backup, previous, progress)
        return report._replace(lines=notices + report.lines)
    except CommandError as error:
        raise CheckFailedError([*error.lines, incomplete]) from error
    except LogError as error:
        raise CheckFailedError([reason_of(error), incomplete]) from error
    except OSError as error:
        raise CheckFailedError([f"{error.filename or backup}: {system_reason_of(error)}", incomplete]) from error


def _open_previous(venue: Venue, data_dir: Path, directory: Path, progress: Progress) -> PreviousBackup | None:
    """Check that the venue's log continues a backup. Return None for one whose audit another release has run."""
    manifest, option = _load_manifest(directory), f"--previous {directory}"
    if manifest.venue != venue.name:
        raise UsageError(f'{option}: is a backup of "{manifest.venue}", not of "{venue.name}"; {PREVIOUS_REMEDY}')
    try:
        completed_ns = (directory / _NAME).stat().st_mtime_ns
        modified = (name for name in manifest.files if (directory / name).stat().st_mtime_ns >= completed_ns)
        check_files(directory, manifest.files, {AUDIT_FILE, *modified} & manifest.files.keys(), progress)
        log = open_backup_history(directory)
        if reason := find_divergence(log, read_log(observer_config(venue, data_dir))):
            problem = f"is of another venue, or of a history that a restore has abandoned: {reason}"
            raise UsageError(f"{option}: {problem}; name the backup that was restored, or omit --previous")
        if AUDIT_FILE not in manifest.files:
            return None
        audit = msgspec.json.decode((directory / AUDIT_FILE).read_bytes(), type=SavedAudit)
        return PreviousBackup(directory, manifest.files, audit, log, has_all_history=manifest.has_all_history)
    except msgspec.DecodeError:
        return None
    except LogError as error:
        if error.retryable:
            raise UnreachableError(reason_of(error)) from error
        raise CheckFailedError(f"{reason_of(error)}; {PREVIOUS_REMEDY}") from error
    except OSError as error:
        raise CheckFailedError(f"{error.filename or directory}: {system_reason_of(error)}") from error


def _check_data_dir(venue: Venue, data_dir: Path) -> None:
    try:
        find_log_directories(data_dir)
    except LogNotFoundError as error:
        raise UnreachableError(f"{error}; {DATA_DIR_HINT}") from error
    if (data_dir / RESTORE_MARKER).exists():
        raise UsageError(f"--data {data_dir}: its restore was interrupted; repeat ordinal restore")
    check_own_log(venue, data_dir)


def _check_cluster(venue: Venue, data_dir: Path) -> None:
    from ordinal.exchange.hosting.cluster_storage import list_partitions

    try:
        partitions = asyncio.run(list_partitions(_find_cluster(venue, data_dir), OBSERVER))
    except LogError as error:
        raise UnreachableError(reason_of(error)) from error
    _check_partitions(venue, "the cluster", partitions)


def _find_cluster(venue: Venue, data_dir: Path) -> JetStreamAddress:
    """Return the address at which the observer can read every partition."""
    address = observer_config(venue, data_dir).jetstream
    assert address is not None
    return address


def _check_partitions(venue: Venue, holder: Path | str, partitions: Collection[str]) -> None:
    if unknown := sorted(name for name in partitions if name not in venue.partitions):
        raise CheckFailedError(f"{venue.file}: partition.{unknown[0]}: missing, but {holder} has it; add it")
    if absent := [name for name in venue.partitions if name not in partitions]:
        raise CheckFailedError(f"{holder}: has no partition {absent[0]}; start the venue with this config")


def _create_directory(backup: Path) -> None:
    try:
        if outer := next(filter(is_backup, backup.resolve().parents), None):
            raise UsageError(f"{backup}: is inside the backup {outer}; allowed: a directory outside it")
        make_directory(backup)
        if is_backup(backup) and not (backup / _NAME).exists():
            remedy = "unless that is still running, delete the directory and try again"
            raise UsageError(f"{backup}: has an incomplete backup; {remedy}")
        if any(backup.iterdir()):
            raise UsageError(f"{backup}: not empty; allowed: a new or empty directory")
        with create_file(backup / BACKUP_MARKER):
            pass
        sync_directory(backup)  # no log may be there without the marker
    except OSError as error:
        raise UsageError(f"{backup}: {system_reason_of(error)}; allowed: a new or empty directory") from error


def _write_backup(
    venue: Venue, data_dir: Path, backup: Path, previous: PreviousBackup | None, progress: Progress
) -> BackupReport:
    (backup / CONFIG_DIR).mkdir(mode=0o700)
    config = f"{CONFIG_DIR}/{venue.file.name}"
    copy_file(venue.file, backup / config)
    if venue.credentials_file is not None:  # the original may be named after the target of a linked config
        expected = locate_credentials(backup / config, parse_toml(backup / config).get("venue", {}))
        copy_file(venue.credentials_file, backup / CONFIG_DIR / expected.name)
    copied_venue = load_venue(backup / config, is_backup=True)  # the audit must need nothing but the backup
    if venue.jetstream is None:
        copy_logs(
            data_dir, backup, time.time_ns, progress, None if previous is None else partial(previous.reuse, backup)
        )
        log = read_log(observer_config(copied_venue, backup))
        _check_partitions(venue, data_dir, log.partitions)
        asyncio.run(_wait_until_settled(venue, data_dir, log))
    else:
        _save_cluster_logs(venue, data_dir, backup, previous, progress)
    last_time, has_all_history, uncompared = _verify_copy(backup, previous, progress)
    jobs = max(1, count_usable_cpus() // 2)
    if previous is None:
        saved, report = audit_first_backup(copied_venue, backup, progress, jobs, has_all_history=has_all_history)
    else:
        saved, report = audit_next_backup(
            copied_venue, backup, previous, uncompared, progress, jobs, has_all_history=has_all_history
        )
    with create_file(backup / AUDIT_FILE) as file:
        file.write(msgspec.json.encode(saved) + b"\n")
    reused = {} if previous is None else previous.reused
    copied = hash_files(backup, progress, reused)
    if previous is not None:
        previous.link_equal_copies(backup, {name: copied[name] for name in filter(_is_log_file, copied)}, data_dir)
    homes = {name: _locate_partition(venue, name) for name in venue.partitions}
    files = dict(sorted((reused | copied).items()))
    save_manifest(backup, Manifest(venue.name, config, last_time, homes, has_all_history, files))
    return report._replace(lines=[f"{backup}: backup of {venue.name} up to {time_text(last_time)}", *report.lines])


def _verify_copy(
    backup: Path, previous: PreviousBackup | None, progress: Progress
) -> tuple[LogTimeNs, bool, list[Path]]:
    """Check the copied files. Return the results of `_verify_logs` and of `_compare_with_previous`."""
    reused = set() if previous is None else {backup / name for name in previous.reused}
    unverified = [] if previous is None else _compare_with_previous(backup, previous, reused, progress)
    if previous is None or unverified or _list_losses(backup) != _list_losses(previous.directory):
        last_time, has_all_history = _verify_logs(backup, progress)
    else:
        last_time, has_all_history = _verify_logs(backup, progress, reused)
        has_all_history = has_all_history and previous.has_all_history
    if not has_saved_logs(backup) and (problem := find_misleading_file(backup, progress, reused)):
        raise CheckFailedError(problem)
    return last_time, has_all_history, unverified


def _list_losses(backup: Path) -> set[Path]:
    """Return the markers of accepted damage, which decide whether an unchanged segment is valid."""
    return {marker.relative_to(backup) for marker in backup.rglob(LOSS_MARKERS)}


def _explain_change(error: LogError) -> CheckFailedError:
    remedy = f"keep that backup, and check the venue with its digests: {format_command('audit', '--verify FILE')}"
    return CheckFailedError(f"{reason_of(error)}; {remedy}")


def _compare_with_previous(
    backup: Path, previous: PreviousBackup, reused: Container[Path], progress: Progress
) -> list[Path]:
    """Raise CheckFailedError if an audited record has changed. Return the segments that could not be compared."""
    previous.check_due_files(progress)
    try:
        if not has_saved_logs(backup):
            return compare_logs(backup, previous.directory, progress, reused)
        from ordinal.exchange.hosting.cluster_storage import compare_saved_logs

        compare_saved_logs(backup, previous.directory, previous.log, progress)
    except LogError as error:
        raise _explain_change(error) from error
    return []


def _is_log_file(name: str) -> bool:
    return name not in (BACKUP_MARKER, AUDIT_FILE) and Path(name).parent != Path(CONFIG_DIR)


def _locate_partition(venue: Venue, partition: str) -> str:
    """Return the directory of a partition's log within a backup."""
    return SAVED_LOGS if venue.jetstream else str(sequencer_dir(venue, Path(), venue.partitions[partition].home))


def _save_cluster_logs(
    venue: Venue, data_dir: Path, backup: Path, previous: PreviousBackup | None, progress: Progress
) -> None:
    from ordinal.exchange.hosting.cluster_storage import save_logs

    @cache
    def find_input(partition: str, stream: str) -> str | None:
        pairs = ((spec, source) for spec in venue.decoders.values() for source in filter(spec.reads, venue.partitions))
        return next((source for spec, source in pairs if spec.writes(partition, stream, source)), None)

    is_operator = partial(AccessTable(access_table(venue)).may_write, OPERATOR)
    save = partial(save_logs, _find_cluster(venue, data_dir), OBSERVER, backup, is_operator, find_input, progress)
    if previous is None:
        asyncio.run(save())
        return
    try:
        for saved in asyncio.run(save(previous.directory)):
            previous.share(backup, saved)
    except LogChangedError as error:
        raise _explain_change(error) from error


async def _wait_until_settled(venue: Venue, data_dir: Path, copied: History) -> None:
    """Wait until the venue has settled every copied record. Raises CheckFailedError on timeout."""
    deadline = time.monotonic() + _SETTLE_TIMEOUT_S
    while reason := await _describe_unsettled(venue, data_dir, copied):
        if time.monotonic() > deadline:
            raise CheckFailedError(f"{data_dir}: after {_SETTLE_TIMEOUT_S} s, {reason}; see {format_command('status')}")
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


def restore_backup(
    venue: Venue, backup: Path, data_dir: Path, attribution: Attribution, progress: Progress
) -> Manifest:
    """Restore a backup into a data directory that has no log, or whose restore was interrupted. Return its manifest.

    The next start records the loss, and enters safe mode. Raises UsageError if nothing may be restored, and
    CheckFailedError if the backup is damaged or cannot be copied.
    """
    manifest = _load_restorable(venue, backup, progress)
    check_own_log(venue, backup)
    check_named_data_dir(venue, data_dir)
    check_outside_backups(data_dir)
    marker = data_dir / RESTORE_MARKER
    sequencers = list_sequencer_dirs(venue, data_dir)
    with lock_data_dir(data_dir):
        if not marker.exists():
            prepare_data_dir(venue, data_dir)
            _check_no_logs([data_dir, *(data_dir / SEQUENCERS).glob("*")], "move it away, or choose another --data")
        else:
            _check_only_leftovers(backup, data_dir)
        _check_no_logs(
            list_committer_dirs(venue, data_dir),
            "it may be newer than the backup (see ordinal admin accept-loss); to restore anyway, move it away",
        )
        try:
            marker.touch()
            sync_directories(data_dir)
            _copy_logs(backup, manifest, data_dir, progress)
            save_request(data_dir, SafeModeRequest(attribution.who, attribution.why))
            save_accepted_losses(sequencers, LogTimeNs(time.time_ns()), attribution.who, attribution.why)
            sync_directories(data_dir)
            marker.unlink()
            sync_directories(data_dir)
        except OSError as error:
            reason = f"{error.filename or data_dir}: {system_reason_of(error)}"
            raise CheckFailedError(f"{reason}; correct that and repeat ordinal restore") from error
    return manifest


def restore_cluster(
    venue: Venue, backup: Path, data_dir: Path, attribution: Attribution, progress: Progress
) -> Manifest:
    """Restore a backup into a new generation of a cluster, or complete that restore. Return the backup's manifest.

    The logs record the loss, and enter safe mode. Raises as `restore_backup` does, and UnreachableError if the servers
    are unavailable.
    """
    from ordinal.exchange.hosting.cluster_storage import restore_logs

    manifest = _load_restorable(venue, backup, progress)
    address = replace(_find_cluster(venue, data_dir), password=nats_password(venue, RESTORER))
    saved_venue = load_venue(backup / manifest.config, is_backup=True)
    if problem := explain_other_venue(str(backup), venue.id, saved_venue.id):
        raise ConfigError(f"{venue.file}: {problem}")
    saved = saved_venue.jetstream
    assert saved is not None
    key = f"{venue.file}: jetstream.generation: {address.generation}"
    unused = max(int(time.strftime("%Y%m%d%H%M%S", time.gmtime())), saved.generation + 1, address.generation + 1)
    remedy = f"stop the venue, and set a number that it has never had, such as {unused} ({_GUIDE})"
    if address.generation <= saved.generation:
        raise UsageError(f"{key} is not above that of the backup; {remedy}")
    loss, now = LossAccepted(attribution.who, attribution.why), LogTimeNs(time.time_ns())
    record_bytes = venue.limits.select(StreamLimits).record_bytes
    try:
        backup_id = hash_file(backup / _NAME)
        asyncio.run(restore_logs(address, RESTORER, backup, backup_id, loss, now, record_bytes, progress))
    except NotApplicableError as error:
        raise UsageError(f"{key} {error}; to restore anyway, {remedy}") from error
    except LogError as error:
        if error.retryable:
            needed = f"check that {address.replicas} NATS servers are running with this generation"
            raise UnreachableError(f"{reason_of(error)}; {needed}, and repeat ordinal restore") from error
        raise CheckFailedError(f"{reason_of(error)} ({_GUIDE})") from error
    except OSError as error:
        reason = f"{error.filename or backup}: {system_reason_of(error)}"
        raise CheckFailedError(f"{reason}; correct that and repeat ordinal restore") from error
    return manifest


def _load_restorable(venue: Venue, backup: Path, progress: Progress) -> Manifest:
    """Verify a backup, check that it fits the config and the clock, and return its manifest."""
    manifest = load_backup(backup, progress)
    _check_config(venue, backup, manifest)
    if time.time_ns() <= manifest.last_time:  # new ids are derived from the clock
        raise UsageError(f"{backup}: ends at {time_text(manifest.last_time)}, which is ahead of the clock; correct it")
    return manifest


def _check_config(venue: Venue, backup: Path, manifest: Manifest) -> None:
    """Raise ConfigError unless the config is for the backup's venue, and looks for each partition where it is."""
    errors, original = ConfigErrors(venue.file), backup / manifest.config
    if venue.name != manifest.venue:
        errors.add("venue.name", f'"{venue.name}", but {backup} is a backup of "{manifest.venue}"')
    if has_saved_logs(backup) != (venue.jetstream is not None):
        errors.add("venue.engine", f"differs from that of the backup; restore it as in {original}")
        errors.raise_if_any()
    for name, home in manifest.partitions.items():
        if name not in venue.partitions:
            errors.add(f"partition.{name}", f"missing; restore it as in {original}")
        elif Path(_locate_partition(venue, name)) != Path(home):
            errors.add(f"partition.{name}.home", f"changed; restore it as in {original}")
    errors.raise_if_any()


def _check_no_logs(directories: list[Path], remedy: str) -> None:
    if found := [f"{directory / 'log'}: a log exists; {remedy}" for directory in directories if has_log(directory)]:
        raise UsageError(found)


def _check_only_leftovers(backup: Path, data_dir: Path) -> None:
    """Raise UsageError if a segment has more than the backup's. The operator may have put the real log back."""
    for segment in sorted([*data_dir.glob("log/segment-*.log"), *data_dir.glob(f"{SEQUENCERS}/*/log/segment-*.log")]):
        original = backup / segment.relative_to(data_dir)
        if not original.exists() or segment.stat().st_size > original.stat().st_size:
            remedy = f"move it away or, to start on it without a restore, delete {data_dir / RESTORE_MARKER}"
            raise UsageError(f"{segment.parent}: has a log that is not a part of this backup; {remedy}")


def _copy_logs(backup: Path, manifest: Manifest, data_dir: Path, progress: Progress) -> None:
    for directory in (data_dir, *(data_dir / SEQUENCERS).glob("*")):
        delete_log(directory)  # empty, or left by an interrupted restore
    for count, (name, digest) in enumerate(manifest.files.items(), 1):
        progress("restoring", count, len(manifest.files))
        if not _is_log_file(name):
            continue
        if not (data_dir / name).parent.is_dir():
            make_directory((data_dir / name).parent)
        copy_file(backup / name, data_dir / name)
        if hash_file(data_dir / name) != digest:
            raise CheckFailedError(f"{data_dir / name}: differs from the backup; check the disks and repeat")


def list_changed_files(venue: Venue, manifest: Manifest) -> list[Path]:
    """Return those of the config and the credentials file that the backup has no identical copy of."""
    files = filter(None, (venue.file, venue.credentials_file))
    return [file for file in files if hash_file(file) not in manifest.files.values()]
