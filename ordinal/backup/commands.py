"""`ordinal backup` and `ordinal restore` (docs/venue/backup.md).

A backup is an audited copy of the logs and the config of a running or stopped venue. Its manifest is written last, so a
backup without a manifest is incomplete.

A restore copies a backup into a data directory or into a cluster. It also records that everything after the backup has
been lost.

See chain.py for how a backup builds on the previous one, previous.py for how the previous one is chosen, and repair.py
for damaged backups.
"""

import asyncio
import os
import time
from collections.abc import Callable, Collection, Container, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

import msgspec

from exchange.copying.local_backup import (
    compare_logs,
    copy_file,
    copy_logs,
    create_file,
    find_misleading_file,
    hash_file,
    sync_directories,
    verify_logs,
)
from exchange.hosting.engine import SAVED_LOGS, has_saved_logs, open_backup_history
from exchange.hosting.last_backup import save_backup_time
from exchange.hosting.local_storage import (
    LOSS_MARKERS,
    SEQUENCERS,
    NotApplicableError,
    delete_log,
    find_log_directories,
    has_log,
    mark_damaged_segments,
    save_accepted_losses,
)
from exchange.hosting.safe_mode_request import SafeModeRequest, save_request
from exchange.hosting.second_disk import accept_disk, is_same_disk, retire_disks
from exchange.hosting.status_client import open_status_client
from exchange.record_text import time_text
from exchange.records.platform.epochs import LossAccepted
from exchange.runtime.files import (
    find_in_tree,
    find_paths,
    is_directory,
    is_regular_file,
    list_directory,
    make_directory,
    path_exists,
)
from exchange.runtime.operating_system import count_usable_cpus
from exchange.runtime.reasons import reason_of, system_reason_of
from exchange.runtime.remedies import format_command
from exchange.runtime.times import LogTimeNs, UtcNs
from exchange.streams.access import AccessTable
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import History, LogChangedError, LogError, LogNotFoundError, Progress
from exchange.streams.limits import StreamLimits
from exchange.streams.moving import MOVE_GUIDE
from exchange.streams.venue_id import explain_other_venue
from ordinal.admin.attribution import Attribution
from ordinal.admin.maintenance.disks import check_not_moved, find_second_logs, list_unusable_disks
from ordinal.backup.chain import (
    BackupReport,
    PreviousBackup,
    add_not_proved,
    audit_first_backup,
    audit_next_backup,
    check_files,
)
from ordinal.backup.directory import begin_backup, complete_backup, prepare_target, remove_killed_backups
from ordinal.backup.manifest import (
    AUDIT_FILE,
    CONFIG_DIR,
    MANIFEST_FILE,
    OTHER_BACKUP,
    Manifest,
    hash_files,
    is_log_file,
    list_files,
    load_manifest,
)
from ordinal.backup.parity import compute_parity, name_parity
from ordinal.backup.previous import Continuation, is_folder
from ordinal.backup.repair import RestoreSource, open_restore_source
from ordinal.config.errors import ConfigErrors
from ordinal.config.loader import load_venue, locate_credentials, parse_toml
from ordinal.config.process_plan import (
    OBSERVER,
    OPERATOR,
    RESTORER,
    access_table,
    committer_dir,
    list_sequencer_dirs,
    nats_password,
    run_dir,
    sequencer_dir,
)
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, ConfigError, UnreachableError, UsageError
from ordinal.history.venue_log import DATA_DIR_HINT, check_own_log, fetch_partitions, observer_config, read_log
from ordinal.supervisor.data_directory import (
    BACKUP_MARKER,
    RESTORE_MARKER,
    check_named_data_dir,
    check_outside_backups,
    is_backup,
    prepare_data_dir,
)
from ordinal.supervisor.node import lock_data_dir

_DAMAGE_REMEDY = (
    "ordinal restore repairs what it can, and so does the next daily job if you touch the file and the newest backup "
    "shares it (docs/venue/troubleshooting.md, Damage)"
)
_GUIDE = "docs/venue/cluster-backup.md, Restore a cluster"
_JOB_REMEDY = "if this error recurs, see docs/venue/troubleshooting.md, If the job keeps failing"
_SYNC_TIMEOUT_S = 30
_POLL_S = 0.02


class RestoreReport(NamedTuple):
    """The manifest of a restored backup, what was repaired, and the segments that still have damaged records.

    `unfilled` has the second disks that the venue will not use until `fill-disk`.
    """

    manifest: Manifest
    notices: list[str]
    damaged: list[Path]
    unfilled: list[Path]


def load_backup(backup: Path, progress: Progress) -> Manifest:
    """Compare a backup's files and log with its manifest, and return the manifest. Nothing is written.

    Raises UsageError if the directory is not a backup, and CheckFailedError if it is incomplete or damaged.
    """
    manifest = load_manifest(backup)
    try:
        check_files(backup, manifest.files, manifest.files, progress, _DAMAGE_REMEDY)
    except OSError as error:
        raise CheckFailedError(f"{error.filename or backup}: {system_reason_of(error)}") from error
    _check_log(backup, RestoreSource(backup, manifest.files, [], []), manifest, progress)
    return manifest


def _check_log(backup: Path, source: RestoreSource, manifest: Manifest, progress: Progress) -> None:
    """Raise CheckFailedError unless the log is the one that the manifest describes, apart from its known damage."""
    try:
        contradiction = _find_contradiction(source.directory, manifest, source.damaged, progress)
    except LogError as error:
        raise CheckFailedError(f"{reason_of(error)}; {OTHER_BACKUP}") from error
    except OSError as error:
        raise CheckFailedError(f"{error.filename or backup}: {system_reason_of(error)}") from error
    if contradiction:
        raise CheckFailedError(f"{backup / MANIFEST_FILE}: {contradiction}; {OTHER_BACKUP}")


def _find_contradiction(backup: Path, manifest: Manifest, damaged: Collection[str], progress: Progress) -> str:
    """Return the manifest key that the backup's log contradicts, with the reason, or "". Raises LogError.

    Checksums alone are not enough. They would still match if a file had been removed together with its manifest entry.
    """
    if manifest.config not in manifest.files:
        return f"config: {manifest.config} is not among its files"
    log = open_backup_history(backup)
    if different := sorted(manifest.partitions.keys() ^ log.partitions.keys()):
        return f"partitions: {different[0]} is in the log or in the manifest, but not in both"
    skipped = {path for name in damaged for path in (backup / name, (backup / name).with_suffix(".index"))}
    last_time, has_all_history = _verify_logs(backup, progress, skipped)
    if manifest.last_time != last_time:
        return f"last_time: {manifest.last_time}, but the log has {last_time}"
    if manifest.has_all_history != has_all_history and not damaged:
        return f"has_all_history: {manifest.has_all_history}, but the log has {has_all_history}".lower()
    return ""


def _verify_logs(backup: Path, progress: Progress, reused: Container[Path] = ()) -> tuple[LogTimeNs, bool]:
    """Check all but the `reused` files. Return the time of the last record, and whether all history is there."""
    if not has_saved_logs(backup):
        return verify_logs(backup, progress, reused)
    from exchange.copying.cluster_backup import verify_saved_logs

    return verify_saved_logs(backup, progress, reused)


def create_backup(
    venue: Venue, data_dir: Path, backup: Path, previous: Path | None, progress: Progress, notify: Callable[[str], None]
) -> BackupReport:
    """Write a backup to a new or empty directory, audit it, and record its time for the monitor.

    `previous` is a backup or a folder of backups. Only the records that the previous backup lacks are copied and
    replayed. `notify` gets a line for each fault that does not fail the backup. On failure, the written files are
    removed, and CommandError is raised.
    """
    if venue.jetstream is None:
        _check_data_dir(venue, data_dir)
    else:
        _check_cluster(venue, data_dir)
    prepare_target(venue, data_dir, backup)

    def write(continued: PreviousBackup | None, not_proved: Sequence[str]) -> BackupReport:
        with begin_backup(venue, data_dir, backup):
            return _write_backup(venue, data_dir, backup, continued, not_proved, progress)

    failed = f"{backup}: no backup was taken"
    remedies = [] if previous is None else [_JOB_REMEDY]
    try:
        if previous is None:
            report = write(None, ())
        elif is_folder(previous, backup):
            for directory in remove_killed_backups(venue, data_dir, previous):
                notify(f"{directory}: removed, because its backup was interrupted")
            report = Continuation(venue, data_dir, write, progress, notify).continue_newest(previous)
        else:
            manifest = load_manifest(previous)
            report = Continuation(venue, data_dir, write, progress, notify).continue_backup(previous, manifest)
    except CheckFailedError as error:
        raise CheckFailedError([*error.lines, *remedies, failed]) from error
    except LogError as error:
        error_class = UnreachableError if error.retryable else CheckFailedError
        reason = reason_of(error)
        # The failed copy has been deleted, so name the venue's own file instead.
        if venue.jetstream is None and reason.startswith(f"{backup}/"):
            reason = reason.replace(str(backup), str(data_dir), 1)
        raise error_class([reason, *remedies, failed]) from error
    except OSError as error:
        raise CheckFailedError([f"{error.filename or backup}: {system_reason_of(error)}", failed]) from error
    for problem in asyncio.run(record_backup_time(venue, data_dir, time.time_ns())):
        notify(f"warning: {problem}; the backup is complete, but the monitor there will not show its time")
    return report


async def record_backup_time(venue: Venue, data_dir: Path, now: UtcNs) -> list[str]:
    """Store the time of a backup in the data directory of each node. Return the problems."""
    if is_backup(data_dir):
        return []
    if venue.jetstream is None:
        return _save_time([data_dir], now)
    async with open_status_client(observer_config(venue, data_dir)) as client:
        saved = await asyncio.gather(*(client.report_backup(node, now) for node in client.nodes))
    # Write the files directly only if no node has answered, so that the cluster seems stopped. If just one node is
    # silent, its disk may have stalled, and a write would hang.
    own = [data_dir / node for node in ("", *client.nodes) if os.path.isdir(run_dir(data_dir / node))]
    if own and not any(saved):
        return _save_time(own, now)
    problem = "is down or cannot write to its data directory"
    return [f"node {node}: {problem}" for node, has_saved in zip(client.nodes, saved, strict=True) if not has_saved]


def _save_time(data_dirs: Sequence[Path], now: UtcNs) -> list[str]:
    problems = []
    for data_dir in data_dirs:
        try:
            save_backup_time(data_dir, now)
        except OSError as error:
            problems.append(f"{data_dir}: {system_reason_of(error)}")
    return problems


def _check_data_dir(venue: Venue, data_dir: Path) -> None:
    try:
        find_log_directories(data_dir)
    except LogNotFoundError as error:
        raise UnreachableError(f"{error}; {DATA_DIR_HINT}") from error
    if is_regular_file(data_dir / RESTORE_MARKER):
        raise UsageError(f"--data {data_dir}: its restore was interrupted; repeat ordinal restore")
    check_own_log(venue, data_dir)


def _check_cluster(venue: Venue, data_dir: Path) -> None:
    from exchange.copying.cluster_backup import list_partitions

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


def _write_backup(
    venue: Venue,
    data_dir: Path,
    backup: Path,
    previous: PreviousBackup | None,
    not_proved: Sequence[str],
    progress: Progress,
) -> BackupReport:
    (backup / CONFIG_DIR).mkdir(mode=0o700)
    config = f"{CONFIG_DIR}/{venue.file.name}"
    copy_file(venue.file, backup / config)
    own_files = {BACKUP_MARKER, AUDIT_FILE, config}
    # Name the copy as the copied config expects it. The original's name may differ if the config is a symlink.
    if venue.credentials_file is not None:
        expected = locate_credentials(backup / config, parse_toml(backup / config).get("venue", {}))
        copy_file(venue.credentials_file, backup / CONFIG_DIR / expected.name)
        own_files.add(f"{CONFIG_DIR}/{expected.name}")
    copied_venue = load_venue(backup / config, is_backup=True)  # the audit must need nothing but the backup
    if venue.jetstream is None:
        copy_logs(
            data_dir, backup, time.time_ns, progress, None if previous is None else partial(previous.reuse, backup)
        )
        log = read_log(observer_config(copied_venue, backup))
        _check_partitions(venue, data_dir, log.partitions)
        asyncio.run(_wait_until_durable(venue, data_dir, log))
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
    saved, report = add_not_proved(saved, report, not_proved)
    with create_file(backup / AUDIT_FILE) as file:
        file.write(msgspec.json.encode(saved) + b"\n")
    reused = {} if previous is None else previous.reused
    strays = {name for name in list_files(backup) if name not in own_files and not is_log_file(name)}
    copied = hash_files(backup, progress, strays.union(reused))
    if previous is not None:
        previous.link_equal_copies(backup, {name: copied[name] for name in filter(is_log_file, copied)}, data_dir)
    homes = {name: _locate_partition(venue, name) for name in venue.partitions}
    files = dict(sorted((reused | copied | _add_parity(backup, reused | copied, previous, progress)).items()))
    complete_backup(backup, Manifest(venue.name, config, last_time, homes, has_all_history, files))
    return report._replace(lines=[f"{backup}: backup of {venue.name} up to {time_text(last_time)}", *report.lines])


def _add_parity(
    backup: Path, checksums: Mapping[str, str], previous: PreviousBackup | None, progress: Progress
) -> dict[str, str]:
    """Give each log file a parity file, and return the checksums of the parity files."""
    names, added = list(filter(is_log_file, checksums)), {}
    for count, name in enumerate(names, 1):
        parity = name_parity(name)
        (backup / parity).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        if previous is not None and (checksum := previous.reuse_parity(backup, name, checksums[name])):
            added[parity] = checksum
        else:
            with create_file(backup / parity) as file:
                file.write(compute_parity(backup / name))
            added[parity] = hash_file(backup / parity)
        progress("parity", count, len(names))
    return added


def _verify_copy(
    backup: Path, previous: PreviousBackup | None, progress: Progress
) -> tuple[LogTimeNs, bool, list[Path]]:
    """Check the copied files. Return the results of `_verify_logs` and of `_compare_with_previous`."""
    reused = set() if previous is None else {backup / name for name in previous.reused}
    unverified = [] if previous is None else _compare_with_previous(backup, previous, reused, progress)
    if previous is None or unverified or _list_damage_markers(backup) != _list_damage_markers(previous.directory):
        last_time, has_all_history = _verify_logs(backup, progress)
    else:
        last_time, has_all_history = _verify_logs(backup, progress, reused)
        has_all_history = has_all_history and previous.has_all_history
    if not has_saved_logs(backup) and (problem := find_misleading_file(backup, progress, reused)):
        raise CheckFailedError(problem)
    return last_time, has_all_history, unverified


def _list_damage_markers(backup: Path) -> set[Path]:
    """Return the marker files of accepted damage. If they change, an unchanged segment must be verified again."""
    return {marker.relative_to(backup) for marker in find_in_tree(backup, LOSS_MARKERS)}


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
        from exchange.copying.cluster_backup import compare_saved_logs

        compare_saved_logs(backup, previous.directory, previous.log, progress)
    except LogError as error:
        raise _explain_change(error) from error
    return []


def _locate_partition(venue: Venue, partition: str) -> str:
    """Return the directory of a partition's log within a backup."""
    return SAVED_LOGS if venue.jetstream else str(sequencer_dir(venue, Path(), venue.partitions[partition].home))


def _save_cluster_logs(
    venue: Venue, data_dir: Path, backup: Path, previous: PreviousBackup | None, progress: Progress
) -> None:
    from exchange.copying.cluster_backup import save_logs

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


async def _wait_until_durable(venue: Venue, data_dir: Path, copied: History) -> None:
    """Wait until every copied record is durable in the venue. Raises CheckFailedError on timeout."""
    deadline = time.monotonic() + _SYNC_TIMEOUT_S
    while reason := await _explain_not_durable(venue, data_dir, copied):
        if time.monotonic() > deadline:
            raise CheckFailedError(f"{data_dir}: after {_SYNC_TIMEOUT_S} s, {reason}; see {format_command('status')}")
        await asyncio.sleep(_POLL_S)


async def _explain_not_durable(venue: Venue, data_dir: Path, copied: History) -> str:
    """Return why a copied record may not be durable, or "". The whole log of a stopped venue is durable."""
    try:
        partitions = await fetch_partitions(venue, data_dir) or []
    except UnreachableError as error:
        return error.lines[0]
    pairs = [(status, copied.partitions[status.name]) for status in partitions if status.name in copied.partitions]
    if any(status.epoch != stored.epoch for status, stored in pairs):
        raise CheckFailedError(f"{data_dir}: a sequencer restarted during the backup; try again")
    level = f"committed:{venue.settle_level}"
    return next((f"{status.name} is not durable" for status, stored in pairs if status.levels[level] < stored.end), "")


def restore_backup(
    venue: Venue, backup: Path, data_dir: Path, attribution: Attribution, progress: Progress
) -> RestoreReport:
    """Restore a backup, or complete an interrupted restore.

    The target is a data directory or a cluster generation that has no log. The venue records the loss of everything
    after the backup, and enters safe mode.

    Raises UsageError if the restore is not allowed, CheckFailedError if the backup is damaged beyond use or cannot be
    copied, and UnreachableError if a cluster's servers are unavailable.
    """
    manifest = load_manifest(backup)
    _check_config(venue, backup, manifest)
    _check_not_retired(venue, data_dir)
    unusable = _check_second_disks(venue, data_dir)
    unfilled = []
    with open_restore_source(venue, backup, manifest, progress) as source:
        _check_log(backup, source, manifest, progress)
        if time.time_ns() <= manifest.last_time:  # IDs after a restore are derived from the clock, and must be new
            problem = f"ends at {time_text(manifest.last_time)}, which is ahead of the clock"
            raise UsageError(f"{backup}: {problem}; correct it")
        if venue.jetstream is None:
            unfilled = _restore_data_dir(venue, source, data_dir, unusable, attribution, progress)
        else:
            _restore_cluster(venue, backup, manifest, source, data_dir, attribution, progress)
    notices = [*source.notices, *(f"warning: {problem}" for problem in unusable.values())]
    return RestoreReport(manifest, notices, [data_dir / name for name in source.damaged], unfilled)


def _check_not_retired(venue: Venue, data_dir: Path) -> None:
    """Raise UsageError if a directory has a log of a move. The advice to move a log away would be harmful there."""
    try:
        with suppress(OSError):  # a later step reports a directory that cannot be used
            check_not_moved(venue, data_dir)
    except UsageError as error:
        effect = "Nothing was changed, because a restore could open the venue a second time"
        remedy = "Only if it is lost for good in its other place too, restore into other directories"
        raise UsageError([*error.lines, f"{effect}. {remedy}"]) from error


def _check_second_disks(venue: Venue, data_dir: Path) -> dict[str, str]:
    """Return the problem of each second disk that cannot be written, by committer.

    Raises UsageError if too few disks remain for `settle_level`.
    """
    unusable = list_unusable_disks(venue, data_dir)
    for sequencer in venue.processes_running("sequencer"):
        own = [
            it.name for it in venue.processes_running("committer") if venue.replicated_sequencer(it) == sequencer.name
        ]
        usable_disks = 1 + sum(name not in unusable for name in own)
        if usable_disks < venue.settle_level:
            # This raises its own error for an unreadable disk, for which the remedy below would not work.
            find_second_logs(venue, data_dir)
            remedy = f"To restore and trade without that disk, set durability.settle_level = {usable_disks}"
            raise UsageError([*unusable.values(), f"Nothing was changed. {remedy}"])
    return unusable


def _restore_data_dir(
    venue: Venue,
    source: RestoreSource,
    data_dir: Path,
    unusable: Container[str],
    attribution: Attribution,
    progress: Progress,
) -> list[Path]:
    """Restore the logs of one host. Return the second disks that the venue will not use until `fill-disk`."""
    check_own_log(venue, source.directory)
    check_named_data_dir(venue, data_dir)
    check_outside_backups(data_dir)
    marker = data_dir / RESTORE_MARKER
    sequencers = list_sequencer_dirs(venue, data_dir)
    second_logs = find_second_logs(venue, data_dir).with_log
    with lock_data_dir(data_dir):
        if not is_regular_file(marker):
            prepare_data_dir(venue, data_dir)
            _check_no_logs([data_dir, *list_directory(data_dir / SEQUENCERS)], "move it away, or choose another --data")
        else:
            _check_only_leftovers(source.directory, data_dir)
        _check_no_logs(
            second_logs,
            "it may be newer than the backup (see ordinal admin accept-loss); to restore anyway, move it away",
        )
        try:
            marker.touch()
            sync_directories(data_dir)
            _copy_logs(source, data_dir, progress)
            mark_damaged_segments([data_dir / name for name in source.damaged])
            unfilled = _accept_second_disks(venue, data_dir, unusable)
            save_request(data_dir, SafeModeRequest(attribution.who, attribution.why))
            save_accepted_losses(sequencers, LogTimeNs(time.time_ns()), attribution.who, attribution.why)
            sync_directories(data_dir)
            marker.unlink()
            sync_directories(data_dir)
        except OSError as error:
            reason = f"{error.filename or data_dir}: {system_reason_of(error)}"
            raise CheckFailedError(f"{reason}; correct that and repeat ordinal restore") from error
    return unfilled


def _accept_second_disks(venue: Venue, data_dir: Path, unusable: Container[str]) -> list[Path]:
    """Let the next start copy the restored log to each second disk that is mounted. Raises OSError.

    Returns the directories of the other second disks.
    """
    unfilled = []
    for committer in venue.processes_running("committer"):
        retire_disks(data_dir, committer.name)  # an old disk that is mounted later would otherwise undo the restore
        directory = committer_dir(data_dir, committer)
        if committer.name in unusable or is_same_disk(directory, data_dir):
            unfilled.append(directory)
        else:
            accept_disk(data_dir, committer.name, directory)
    return unfilled


def _restore_cluster(
    venue: Venue,
    backup: Path,
    manifest: Manifest,
    source: RestoreSource,
    data_dir: Path,
    attribution: Attribution,
    progress: Progress,
) -> None:
    from exchange.copying.cluster_backup import restore_logs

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
        backup_id = hash_file(backup / MANIFEST_FILE)
        asyncio.run(restore_logs(address, RESTORER, source.directory, backup_id, loss, now, record_bytes, progress))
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


def _check_config(venue: Venue, backup: Path, manifest: Manifest) -> None:
    """Raise ConfigError unless the config is for the backup's venue, and has each partition in the same place."""
    errors, original = ConfigErrors(venue.file), backup / manifest.config
    # A venue on one host is identified by its ID, if it has one, and may be renamed. A cluster's logs also contain the
    # name, so it must match.
    if venue.name != manifest.venue and (not venue.id or venue.jetstream is not None):
        errors.add("venue.name", f'"{venue.name}", but {backup} is a backup of "{manifest.venue}"')
    if has_saved_logs(backup) != (venue.jetstream is not None):
        remedy = f"restore it as in {original}, and then use ordinal move ({MOVE_GUIDE})"
        errors.add("venue.engine", f"differs from that of the backup; {remedy}")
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
    """Raise UsageError unless the segments in `data_dir` can be the leftovers of an interrupted restore.

    A segment that the backup lacks, or that is longer than the backup's, may mean that the operator has put the real
    log back.
    """
    segments = find_paths(data_dir, "log/segment-*.log") + find_paths(data_dir, f"{SEQUENCERS}/*/log/segment-*.log")
    for segment in segments:
        original = backup / segment.relative_to(data_dir)
        if not path_exists(original) or segment.stat().st_size > original.stat().st_size:
            remedy = f"move it away or, to start on it without a restore, delete {data_dir / RESTORE_MARKER}"
            raise UsageError(f"{segment.parent}: has a log that is not a part of this backup; {remedy}")


def _copy_logs(source: RestoreSource, data_dir: Path, progress: Progress) -> None:
    for directory in (data_dir, *list_directory(data_dir / SEQUENCERS)):
        delete_log(directory)  # empty, or left by an interrupted restore
    for count, (name, digest) in enumerate(source.checksums.items(), 1):
        progress("restoring", count, len(source.checksums))
        if not is_directory((data_dir / name).parent):
            make_directory((data_dir / name).parent)
        copy_file(source.directory / name, data_dir / name)
        if hash_file(data_dir / name) != digest:
            raise CheckFailedError(f"{data_dir / name}: differs from the backup; check the disks and repeat")


def list_changed_files(venue: Venue, manifest: Manifest) -> list[Path]:
    """Return the config file and the credentials file, each only if it differs from the backup's copy."""
    files = filter(None, (venue.file, venue.credentials_file))
    return [file for file in files if hash_file(file) not in manifest.files.values()]
