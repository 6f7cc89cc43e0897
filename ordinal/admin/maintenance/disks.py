"""`ordinal admin fill-disk`, and the checks of a venue's disks that a start and other repair commands need.

`fill-disk` lets a venue copy its log to a new disk. It never lets the venue begin an empty log.
"""

import os
import shlex
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from exchange.hosting.local_storage import explain_move, has_data, has_log, note_log_has_existed, read_stored_id
from exchange.hosting.safe_mode_request import SafeModeRequest, save_request
from exchange.hosting.second_disk import accept_disk, check_usable_disk, explain_unknown_disk, is_same_disk
from exchange.runtime.operating_system import find_user_name
from exchange.runtime.reasons import system_reason_of
from exchange.streams.api import LogError
from exchange.streams.venue_id import explain_other_venue
from ordinal.admin.attribution import Attribution
from ordinal.config.process_plan import committer_dir, list_committer_dirs, list_sequencer_dirs, sequencer_dir
from ordinal.config.venue import Process, Venue
from ordinal.errors import UsageError


def fill_disks(venue: Venue, data_dir: Path, attribution: Attribution) -> list[str]:
    """Let each empty disk of a venue be filled from another one, and return a line about each disk.

    Raises UsageError if no disk has anything to copy, or if one is retired, not mounted or cannot be written.
    """
    if not venue.processes_running("committer"):
        raise UsageError(f"{venue.file}: durability.second_disk: missing; allowed: a directory on another disk")
    if problems := list_unusable_disks(venue, data_dir):
        raise UsageError([*problems.values(), "Nothing was changed"])
    try:
        return _fill_disks(venue, data_dir, attribution)
    except OSError as error:
        remedy = "mount the disk, and give the venue's user its directory"
        raise UsageError(f"{error.filename or data_dir}: {system_reason_of(error)}; {remedy}") from error


def _fill_disks(venue: Venue, data_dir: Path, attribution: Attribution) -> list[str]:
    check_not_moved(venue, data_dir)
    copies = [(committer, committer_dir(data_dir, committer)) for committer in venue.processes_running("committer")]
    for _, directory in copies:
        if problem := explain_other_venue(str(directory), venue.id, read_stored_id(directory) or venue.id):
            raise UsageError(f"{venue.file}: {problem}")
    if not has_data(data_dir, data_dir) and not any(has_log(directory) for _, directory in copies):
        names = ", ".join(str(directory) for _, directory in copies)
        remedy = "mount the disks, or restore a backup. The first start of a new venue needs no such command"
        raise UsageError(f"{data_dir}, {names}: no log to copy, so nothing was changed; {remedy}")
    for committer, directory in copies:
        if explain_unknown_disk(data_dir, committer.name, directory):
            _check_separate_disk(venue, data_dir, committer)
    lines = []
    for committer, directory in copies:
        original = sequencer_dir(venue, data_dir, venue.replicated_sequencer(committer))
        if has_log(directory) and not has_data(data_dir, original):
            # The first disk is lost, so request safe mode. Any pending kill switches were on that disk, and nothing
            # proves that the second disk has the latest records.
            save_request(data_dir, SafeModeRequest(attribution.who, attribution.why))
            note_log_has_existed(data_dir, original)
            lines.append(f"{original}: the next start recovers the log from {directory}")
            lines.append("The venue opens in safe mode. Before you leave it, check that it has the latest trades.")
        elif explain_unknown_disk(data_dir, committer.name, directory):
            lines.append(f"{directory}: the venue will copy its log there")
        else:
            lines.append(f"{directory}: is in use already")
        accept_disk(data_dir, committer.name, directory)
    return lines


def list_unusable_disks(venue: Venue, data_dir: Path) -> dict[str, str]:
    """Return the committers whose directories this user cannot write, each with the reason and its remedy."""
    problems = {}
    for committer in venue.processes_running("committer"):
        directory = committer_dir(data_dir, committer)
        try:
            check_usable_disk(directory)
        except OSError as error:
            problems[committer.name] = _explain_unusable(directory, error)
    return problems


def _explain_unusable(directory: Path, error: OSError) -> str:
    user, path = find_user_name(os.geteuid()), shlex.quote(os.path.realpath(directory))
    if not isinstance(error, PermissionError | FileNotFoundError):
        remedy = "mount the disk for writing, and free or repair it"
    elif os.path.exists(directory):
        remedy = f"check that the disk is mounted, and as root, run `chown -R {user} {path}`"
    else:
        remedy = f"mount the disk, and as root, run `install -d -o {user} -m 700 {path}`"
    return f"{directory}: user {user} cannot write to this second disk: {system_reason_of(error)}; {remedy}"


class SecondDisks(NamedTuple):
    """The directories of a venue's second disks."""

    with_log: list[Path]
    without_log: list[Path]


def find_second_logs(venue: Venue, data_dir: Path) -> SecondDisks:
    """Return which second disks have a log. Raises UsageError if one cannot be read, because it may have one."""
    disks = SecondDisks([], [])
    for directory in list_committer_dirs(venue, data_dir):
        try:
            # A path such as `data/../second` cannot be opened while `data` is missing.
            is_found = has_log(directory.resolve())
        except OSError as error:
            problem = f"may have the latest records, but cannot be read: {system_reason_of(error)}"
            remedy = "give its files to the venue's user or, if the disk is broken, unmount it"
            raise UsageError(f"{directory}: {problem}; {remedy}") from error
        (disks.with_log if is_found else disks.without_log).append(directory)
    return disks


def check_separate_disks(venue: Venue, data_dir: Path) -> None:
    """Raise UsageError if a second disk is on the file system of the log that it copies, unless this is a trial."""
    for committer in venue.processes_running("committer"):
        with suppress(OSError):  # the committer itself reports a directory that cannot be used
            _check_separate_disk(venue, data_dir, committer)


def _check_separate_disk(venue: Venue, data_dir: Path, committer: Process) -> None:
    directory = committer_dir(data_dir, committer)
    original = sequencer_dir(venue, data_dir, venue.replicated_sequencer(committer))
    if not venue.trial and is_same_disk(directory, original):
        problem = f"this second disk is on the file system of {original}, so one failure would lose both logs"
        remedy = (
            f"mount its own disk there, or remove it from {venue.file}; if nothing is at stake, set trial = true in"
            " [venue]"
        )
        raise UsageError(f"{directory}: {problem}; {remedy}")


def check_not_moved(venue: Venue, data_dir: Path) -> None:
    """Raise UsageError if a move has retired a local log, or is still copying into it. Raises OSError."""
    second_disks = list_committer_dirs(venue, data_dir)
    for directory in (*list_sequencer_dirs(venue, data_dir), *second_disks):
        try:
            reason = explain_move(directory.resolve())
        except LogError as error:
            reason = str(error)
        except OSError:
            if directory not in second_disks:
                raise
            # The committer reports an unreadable second disk. The venue may open without that disk, so go on with the
            # other checks.
            continue
        if reason:
            raise UsageError(reason)
