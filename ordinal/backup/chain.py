"""What a backup takes from the previous one: its unchanged files, and the result of its audit (decisions 243, 244).

Every file of a new backup is accounted for in one of three ways. A file that the venue has not changed is a hard link
to the previous backup's, and is not read. Old records in any other file, such as a segment that has grown or has been
archived, are compared with the previous backup. New records are replayed.

A file's times only select what is read again. If they mislead, the new backup still gets the audited file.
"""

import os
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError
from ordinal.exchange.hosting.engine import open_backup_history
from ordinal.exchange.hosting.local_storage import copy_file, hash_file
from ordinal.exchange.record_text import time_text
from ordinal.exchange.records.partitions import COMMAND, STATE
from ordinal.exchange.records.positions import End, Position, Record
from ordinal.exchange.streams.api import History, HistoryRemovedError, LogError, Progress, ignore_progress
from ordinal.history.audit.continuation import AuditedState, PreviousAudit
from ordinal.history.audit.digests import Digest, begin_digest, extend_digest
from ordinal.history.audit.replay import UnprovedRange, audit_venue, count_progress
from ordinal.runtime.times import UtcNs
from ordinal.supervisor.data_directory import BACKUP_MARKER

AUDIT_FILE = "audit.json"
PREVIOUS_REMEDY = "name another backup, or omit --previous"


class SavedAudit(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of AUDIT_FILE: what the audits of a backup and of all those before it have established.

    `trusted_until` is the time of the last backup whose audit had to start at the latest checkpoints, if one had to.
    """

    state: AuditedState
    digests: list[Digest]
    unproved: list[UnprovedRange]
    trusted_until: UtcNs | None


class PreviousBackup:
    """A complete backup, which is only read. `checksums` are those of its manifest. Methods may raise OSError."""

    def __init__(
        self, directory: Path, checksums: Mapping[str, str], audit: SavedAudit, log: History, *, has_all_history: bool
    ) -> None:
        self.has_all_history = has_all_history
        self.directory = directory
        self.audit = audit
        self.log = log
        self.reused: dict[str, str] = {}
        """The checksum of each file that `reuse` has put into the new backup, by relative path."""
        self._checksums = checksums
        self._began_ns = (directory / BACKUP_MARKER).stat().st_mtime_ns

    def reuse(self, backup: Path, live: Path, target: Path) -> None:
        """Create the file `target` of a new backup: a link if the file `live` is unchanged, and otherwise a copy."""
        name, status = str(target.relative_to(backup)), live.stat()
        saved = self.directory / name
        is_unchanged = (
            name in self._checksums
            and saved.stat().st_size == status.st_size
            and (status.st_ctime_ns < self._began_ns or hash_file(live) == self._checksums[name])
        )
        if not is_unchanged:
            copy_file(live, target)
            return
        if not _link(saved, target, live):
            check_files(self.directory, self._checksums, [name], ignore_progress)
            copy_file(saved, target)
        self.reused[name] = self._checksums[name]

    def check_other_files(self, progress: Progress) -> None:
        """Verify the files that were not reused, before copies are compared with them. Raises CheckFailedError."""
        check_files(self.directory, self._checksums, self._checksums.keys() - self.reused.keys(), progress)

    def link_equal_copies(self, backup: Path, checksums: Mapping[str, str], data_dir: Path) -> None:
        """Replace each copy of a log file that has turned out to be unchanged with a link."""
        for name, checksum in checksums.items():
            if self._checksums.get(name) == checksum:
                temporary = backup / f"{name}.new"
                if _link(self.directory / name, temporary, data_dir / name):
                    temporary.replace(backup / name)


def _link(saved: Path, target: Path, live: Path) -> bool:
    """Create a hard link. Return False if the file system refuses, or if it could lead to the venue's own file."""
    with suppress(OSError):
        if not saved.is_symlink() and not (live.exists() and saved.samefile(live)):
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
    problems = []
    for count, name in enumerate(sorted(names), 1):
        if hash_file(backup / name) != checksums[name]:
            problems.append(f"{backup / name}: does not match its checksum; {remedy}")
        progress("checking files", count, len(names))
    if problems:
        raise CheckFailedError(problems)


def find_divergence(saved: History, live: History) -> str:
    """Return why the log `live` does not continue the log `saved`, or "". Raises LogError if a cluster is down.

    A record has the nanosecond of its sequencing, so the last one of each partition identifies a history.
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
        except LogError as error:  # retention may have removed it, but never that of the command partition
            if error.retryable:
                raise
    return ""


def _read_last(log: History, partition: str, end: End) -> Record | None:
    return next(log.records(partition, Position(end - 1), end), None)


class BackupAudit(NamedTuple):
    """The result of a backup's audit, and the lines that describe it to the operator."""

    saved: SavedAudit
    lines: list[str]


def audit_backup(
    venue: Venue,
    backup: Path,
    last_time: UtcNs,
    previous: PreviousBackup | None,
    progress: Progress,
    jobs: int,
    *,
    has_all_history: bool,
) -> BackupAudit:
    """Audit the records that `previous` lacks, or all. The backup's files must have been verified.

    If some of those records are removed or lost, the audit starts at the latest checkpoints. Raises as `audit_venue`.
    """
    log = open_backup_history(backup)
    earlier = SavedAudit(AuditedState(), [], [], None) if previous is None else previous.audit
    start = None if previous is None else PreviousAudit(previous.log, earlier.state)
    digests, gaps = _extend_digests(log, earlier.digests, start, count_progress(log, start, progress))
    # The state partition counts too, because a replay needs a snapshot at each change of a decoder's version.
    needed = [COMMAND, STATE, *venue.audited_partitions]
    has_gap = not (has_all_history if previous is None else gaps.isdisjoint(needed))
    try:
        report = audit_venue(venue, backup, None, progress, has_gap, jobs, previous=None if has_gap else start)
    except HistoryRemovedError as error:
        if previous is None or has_gap:
            raise
        problem = f"a checkpoint or a decoder's version cannot be verified without removed records: {error}"
        raise CheckFailedError(f"{problem}; to trust the latest checkpoints, omit --previous") from error
    unproved = list({(it.decoder, it.partition, it.first): it for it in (*earlier.unproved, *report.unproved)}.values())
    lines = [f"audit: no difference in {sum(entry.equal for entry in report.streams)} records"]
    if has_gap:
        lines[0] += " since the latest checkpoints"
        if previous is not None:
            problem = f"records after {previous.directory} were removed or lost before this backup"
            lines.append(f"NOT PROVED: {problem}; take backups more often than limits.history_s")
    elif previous is not None:
        lines[0] += f"; it continues the audit of {previous.directory}, which it trusts for earlier records"
        if earlier.trusted_until is not None:
            lines.append(f"these audits began at the checkpoints of {time_text(earlier.trusted_until)}, and trust them")
    missing = sorted(log.partitions.keys() - {digest.partition for digest in digests})
    lines += map(str, (*unproved, *digests))
    lines += (f"no digest: {name}: records were removed or lost before a backup had hashed them" for name in missing)
    saved = SavedAudit(report.state, digests, unproved, last_time if has_gap else earlier.trusted_until)
    return BackupAudit(saved, lines)


def _extend_digests(
    log: History, earlier: Iterable[Digest], start: PreviousAudit | None, progress: Progress
) -> tuple[list[Digest], set[str]]:
    """Read all new records. Return the digests that can be continued, and the partitions that lack new records."""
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
