"""Incremental backups: reuses the previous backup's unchanged files and audit result (decisions 243, 244).

The contents of a new backup are verified in one of three ways:

- A file that the venue has not changed is a hard link to the previous backup's file. It is read again only once in
  CHECK_EVERY backups.
- Any other file is copied, for example a segment that has grown or has been archived. Its old records are compared with
  the previous backup.
- New records are audited by replay.

File timestamps only decide which of the venue's files are read again. If a timestamp hides a change, the new backup
links to the previous file, which has been audited.

Sometimes the audit cannot verify everything, and has to trust the venue. Examples are a decoder version with other
rules, and records that retention removed too early. Each case can have an innocent cause, so the backup is completed.
But a forger could also arrange each case, so the backup must not look like a success. The command prints a NOT PROVED
line and exits with 4, and every later backup repeats that line.
"""

import os
import zlib
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from exchange.copying.free_space import check_free_space
from exchange.copying.local_backup import copy_file, hash_file
from exchange.hosting.engine import open_backup_history
from exchange.hosting.local_storage import BINDING_STREAM
from exchange.hosting.process_config import STARTUP_STREAMS
from exchange.records.partitions import COMMAND, STATE
from exchange.records.positions import End, Position, Record
from exchange.records.trading import plans
from exchange.runtime.files import path_exists
from exchange.streams.api import History, HistoryRemovedError, LogError, Progress, ignore_progress
from exchange.streams.retention import REMOVE, matches_any
from ordinal.backup.manifest import find_damaged_files
from ordinal.backup.parity import is_parity, name_parity
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError
from ordinal.history.audit.continuation import AuditedState, PreviousAudit
from ordinal.history.audit.digests import Digest, begin_digest, extend_digest
from ordinal.history.audit.replay import AuditReport, audit_venue, count_progress
from ordinal.supervisor.data_directory import BACKUP_MARKER

PREVIOUS_REMEDY = "name the folder of backups, or omit --previous"
_SINCE_CHECKPOINTS = " since the latest checkpoints"
CHECK_EVERY = 30
"""A linked file is compared with its checksum once in this many backups."""


class SavedAudit(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of AUDIT_FILE: the combined audit result of this backup and the earlier ones in its chain.

    `not_proved` has one line for each thing that the audits could not verify. `count` is the number of backups in the
    chain.
    """

    state: AuditedState
    digests: list[Digest]
    not_proved: list[str]
    count: int


class PreviousBackup:
    """The complete backup that a new one builds on. `checksums` are from its manifest. Methods may raise OSError."""

    def __init__(
        self, directory: Path, checksums: Mapping[str, str], audit: SavedAudit, log: History, *, has_all_history: bool
    ) -> None:
        self.has_all_history = has_all_history
        self.directory = directory
        self.audit = audit
        self.log = log
        self.reused: dict[str, str] = {}
        """The checksum of each file that `share` has put into the new backup, by relative path."""
        self._checksums = checksums
        self._began_ns = (directory / BACKUP_MARKER).stat().st_mtime_ns

    def reuse(self, backup: Path, live: Path, target: Path) -> None:
        """Create `target` in a new backup, from the venue's file `live`.

        If `live` is unchanged since the previous backup, link to that backup's file. Otherwise copy `live`.
        """
        name, status = str(target.relative_to(backup)), live.stat()
        saved = self.directory / name
        is_unchanged = (
            name in self._checksums
            and saved.stat().st_size == status.st_size
            and (status.st_ctime_ns < self._began_ns or hash_file(live) == self._checksums[name])
        )
        if is_unchanged:
            self.share(backup, saved, live)
        else:
            copy_file(live, target)

    def share(self, backup: Path, saved: Path, live: Path | None = None) -> None:
        """Link or else copy the file `saved` into a new backup. `live` is the venue's own file, if it has one."""
        name = str(saved.relative_to(self.directory))
        target = backup / name
        if not _link(saved, target, live):
            check_files(self.directory, self._checksums, [name], ignore_progress)
            copy_file(saved, target)
        self.reused[name] = self._checksums[name]

    def check_due_files(self, progress: Progress) -> None:
        """Verify the checksums of the files that are due. Raises CheckFailedError.

        A reused file or parity file is due once in CHECK_EVERY backups. Every other file is always due, because the new
        copies will be compared with it.
        """
        shared = (*self.reused, *filter(is_parity, self._checksums))
        skipped = {name for name in shared if (zlib.crc32(name.encode()) + self.audit.count) % CHECK_EVERY}
        check_files(self.directory, self._checksums, self._checksums.keys() - skipped, progress)

    def reuse_parity(self, backup: Path, name: str, checksum: str) -> str | None:
        """If a file is unchanged, link its parity file into the new backup. Return the parity's checksum, or None."""
        parity = name_parity(name)
        is_reusable = self._checksums.get(name) == checksum and parity in self._checksums
        if is_reusable and _link(self.directory / parity, backup / parity, None):
            return self._checksums[parity]
        if name in self.reused:  # new parity will be computed from this file, so make sure that it is intact
            check_files(self.directory, self._checksums, [name], ignore_progress)
        return None

    def link_equal_copies(self, backup: Path, checksums: Mapping[str, str], data_dir: Path) -> None:
        """Replace each copied log file with a hard link to the previous backup, if the two turn out to be equal."""
        for name, checksum in checksums.items():
            if self._checksums.get(name) == checksum:
                temporary = backup / f"{name}.new"
                if _link(self.directory / name, temporary, data_dir / name):
                    temporary.replace(backup / name)


def _link(saved: Path, target: Path, live: Path | None) -> bool:
    """Create a hard link to `saved`, and return whether that was done.

    No link is made if the file system refuses, or if `saved` could be the venue's own file `live`. Raises OSError if
    the disk is too full, because even a link takes space in its directory.
    """
    check_free_space(target.parent, 0)
    with suppress(OSError):
        if not saved.is_symlink() and not (live is not None and path_exists(live) and saved.samefile(live)):
            os.link(saved, target)
            return True
    return False


def check_files(
    backup: Path,
    checksums: Mapping[str, str],
    names: Collection[str],
    progress: Progress,
    remedy: str = PREVIOUS_REMEDY,
) -> None:
    """Raise CheckFailedError if any of the named files of a backup are damaged. Raises OSError too."""
    if problems := find_damaged_files(backup, checksums, names, progress):
        raise CheckFailedError(f"{problem}; {remedy}" for problem in problems.values())


def find_divergence(saved: History, live: History) -> str:
    """Return why the log `live` does not continue the log `saved`, or "". Raises LogError if a cluster is down.

    Only the last saved record of each partition is compared. It has a sequencing time in nanoseconds, so a different
    history would not have the same record.
    """
    for name, stored in saved.partitions.items():
        if name not in live.partitions:
            return f"the venue has no partition {name}"
        now, last = live.partitions[name], stored.end - 1
        if now.end <= last or any(first <= last < end for first, end in now.lost_ranges):
            return f"the venue does not have {name} position {last}"
        try:
            if stored.end and _read_last(saved, name, stored.end) != _read_last(live, name, stored.end):
                return f"the venue has another record at {name} position {last}"
        # Retention may have removed this record. It keeps the command partition, so at least that one is compared.
        except LogError as error:
            if error.retryable:
                raise
    return ""


def _read_last(log: History, partition: str, end: End) -> Record | None:
    return next(log.records(partition, Position(end - 1), end), None)


class BackupReport(NamedTuple):
    """The lines that describe a complete backup. `newly_unproved` repeats those that need the operator's attention."""

    lines: list[str]
    newly_unproved: list[str]


def audit_first_backup(
    venue: Venue, backup: Path, progress: Progress, jobs: int, *, has_all_history: bool
) -> tuple[SavedAudit, BackupReport]:
    """Audit a backup whose files are verified, as `ordinal audit` would. Raises as `audit_venue`."""
    log = open_backup_history(backup)
    digests, _ = _extend_digests(log, [], None, count_progress(log, None, progress))
    report = audit_venue(venue, backup, None, progress, from_checkpoint=not has_all_history, jobs=jobs)
    not_proved = [*map(str, report.unproved), *([] if has_all_history else [_describe_late_start(backup)])]
    not_proved += map(str, report.violations)
    saved = SavedAudit(report.state, digests, not_proved, 1)
    scope = "" if has_all_history else _SINCE_CHECKPOINTS
    return saved, BackupReport(_describe_audit(log, report, saved, scope), not_proved)


def audit_next_backup(
    venue: Venue,
    backup: Path,
    previous: PreviousBackup,
    uncompared: Iterable[Path],
    progress: Progress,
    jobs: int,
    *,
    has_all_history: bool,
) -> tuple[SavedAudit, BackupReport]:
    """Audit the records that `previous` lacks, in a backup whose files are verified. Raises as `audit_venue`.

    `uncompared` are the segments with old records that could not be compared with `previous`.
    """
    log, earlier = open_backup_history(backup), previous.audit
    start = PreviousAudit(previous.log, earlier.state)
    digests, gaps = _extend_digests(log, earlier.digests, start, count_progress(log, start, progress))
    alone = None if has_all_history and not gaps else _audit_alone(venue, backup, log, jobs)
    report = None
    # The state partition counts too, because a replay needs a snapshot at each change of a decoder's version.
    if gaps.isdisjoint({COMMAND, STATE, *venue.audited_partitions}):
        with suppress(HistoryRemovedError):  # a late checkpoint or a decoder's version needs removed records
            report = audit_venue(venue, backup, None, progress, jobs=jobs, previous=start)
    if report is None:
        report = alone or _audit_alone(venue, backup, log, jobs)
        scope, not_proved = _SINCE_CHECKPOINTS, [_describe_late_start(backup)]
    else:
        scope = f"; it continues the audit of {previous.directory}, which it trusts for earlier records"
        # Report even a range that an earlier audit has reported, because new records may have changed it.
        not_proved = [*map(str, report.unproved)]
    reasons = [f"{path}: has old records that the previous backup lacks; audit this backup" for path in uncompared]
    if gaps:
        problem = f"new records of {', '.join(sorted(gaps))} were removed or lost before {backup} was taken"
        reasons.append(f"{problem}; take backups more often than limits.history_s")
    elif previous.has_all_history and not has_all_history and venue.history != REMOVE:
        problem = f"{backup} lacks old records that {previous.directory} has"
        reasons.append(f'{problem}, although durability.history is "{venue.history}"; keep that backup')
    not_proved += (f"NOT PROVED: {reason}" for reason in reasons)
    not_proved += map(str, report.violations)
    saved = SavedAudit(report.state, digests, [*dict.fromkeys(earlier.not_proved + not_proved)], earlier.count + 1)
    return saved, BackupReport(_describe_audit(log, report, saved, scope), not_proved)


def add_not_proved(saved: SavedAudit, report: BackupReport, lines: Iterable[str]) -> tuple[SavedAudit, BackupReport]:
    """Add NOT PROVED lines to the result of an audit, except those that it already has."""
    added = [line for line in lines if line not in saved.not_proved]
    saved = msgspec.structs.replace(saved, not_proved=saved.not_proved + added)
    return saved, BackupReport(report.lines + added, report.newly_unproved + added)


def check_startable(venue: Venue, backup: Path, log: History, jobs: int) -> AuditReport:
    """Check that a venue could start from a backup, by reading what a start reads.

    A start reads the permanent streams, the latest checkpoints and the input after them. Raises LogError, and the
    errors of `audit_venue`.
    """
    patterns = (*STARTUP_STREAMS, plans.STREAM, *([] if venue.jetstream else [BINDING_STREAM]))
    for name, stored in log.partitions.items():
        for stream in (it for it in stored.stream_ends if matches_any(it, patterns)):
            for _ in log.stream_records(name, stream):
                pass
    return audit_venue(venue, backup, None, ignore_progress, from_checkpoint=True, jobs=jobs)


def _audit_alone(venue: Venue, backup: Path, log: History, jobs: int) -> AuditReport:
    """Check that a venue could start from this backup alone.

    A continued audit does not show that, because it reads the old records from the previous backup.
    """
    try:
        return check_startable(venue, backup, log, jobs)
    except HistoryRemovedError as error:
        raise CheckFailedError(f"a venue could not start from this backup: {error}; keep the previous one") from error


def _describe_late_start(backup: Path) -> str:
    return f"NOT PROVED: the audit of {backup} began at the latest checkpoints, because earlier records are missing"


def _describe_audit(log: History, report: AuditReport, saved: SavedAudit, scope: str) -> list[str]:
    missing = sorted(log.partitions.keys() - {digest.partition for digest in saved.digests})
    return [
        f"audit: no difference in {sum(entry.equal for entry in report.streams)} records{scope}",
        *saved.not_proved,
        *map(str, saved.digests),
        *(f"no digest: {name}: records were removed or lost before a backup had hashed them" for name in missing),
    ]


def _extend_digests(
    log: History, earlier: Iterable[Digest], start: PreviousAudit | None, progress: Progress
) -> tuple[list[Digest], set[str]]:
    """Extend the digests over the new records. Return them, and the partitions in which new records are missing."""
    known = {digest.partition: digest for digest in earlier}
    digests, gaps = [], set()
    for name, stored in log.partitions.items():
        first = known.get(name) or begin_digest(name)._replace(end=0 if start is None else start.end_of(name))
        try:
            digest = extend_digest(log, first, stored.end, progress)
        except LogError:
            gaps.add(name)
        else:
            if name in known or first.end == 0:
                digests.append(digest)
    return digests, gaps
