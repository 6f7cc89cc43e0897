"""`ordinal admin accept-loss`, which works on the files of a venue that is not running."""

import asyncio
import time
from pathlib import Path

from exchange.hosting.local_storage import (
    NotApplicableError,
    has_data,
    has_log,
    list_lost_logs,
    save_accepted_losses,
)
from exchange.hosting.safe_mode_request import SafeModeRequest, save_request
from exchange.runtime.files import is_directory
from exchange.runtime.remedies import format_command
from exchange.runtime.times import LogTimeNs
from ordinal.admin.attribution import Attribution
from ordinal.admin.maintenance.disks import check_not_moved, find_second_logs
from ordinal.config.process_plan import list_sequencer_dirs, run_dir
from ordinal.config.venue import Venue
from ordinal.errors import UnreachableError, UsageError
from ordinal.history.venue_log import DATA_DIR_HINT, check_own_log, explain_stop

_REPLACE_NODE = "replace the node whose store is lost or damaged (docs/venue/cluster.md, Replace a node)"


def check_local_engine(venue: Venue, command: str) -> None:
    """Raise UsageError if a command that works on log files is given for a JetStream venue."""
    if venue.jetstream is not None:
        raise UsageError(
            f"{command}: applies only to the local engine, but {venue.file} uses JetStream; {_REPLACE_NODE}"
        )


def accept_loss(venue: Venue, data_dir: Path, attribution: Attribution) -> str:
    """Store, for the next start, that the operator accepts the loss of the log or of its latest records.

    Raises UsageError if that cannot be accepted now, and UnreachableError if no venue has ever run in `data_dir`,
    because no start would find the decision.
    """
    check_local_engine(venue, "accept-loss")
    check_own_log(venue, data_dir)
    check_not_moved(venue, data_dir)
    if not _may_have_run(data_dir):
        raise UnreachableError(f"{data_dir.resolve()}: no venue has run here; {DATA_DIR_HINT}")
    directories = list_sequencer_dirs(venue, data_dir)
    if any(map(has_log, directories)) and not asyncio.run(explain_stop(venue, data_dir)):
        raise UsageError(f"{data_dir}: has a log, and the venue is running; stop it first")
    try:
        lost = list_lost_logs(data_dir, directories)
    except NotApplicableError as error:
        raise UsageError(str(error)) from error
    intact = [directory for directory in directories if directory not in lost]
    if lost and intact:
        # Refuse a partial loss. The intact log has records that were derived from the lost one, such as reports. They
        # occupy the stream positions that new reports would need.
        problem = f"{_name_logs(lost)}: lost, but {_name_logs(intact)} has records derived from it"
        raise UsageError(f"{problem}; restore a backup, or move every log away")
    without_log = find_second_logs(venue, data_dir).without_log
    # Request safe mode first, so that a crash cannot leave an accepted loss without it.
    save_request(data_dir, SafeModeRequest(attribution.who, attribution.why))
    save_accepted_losses(directories, LogTimeNs(time.time_ns()), attribution.who, attribution.why)
    outcome = f"loss accepted: the next start on {data_dir.resolve()} will use the longest remaining log, in safe mode"
    remedy = (
        f"if it has survived, mount it before the start; if it is new, run `{format_command('admin', 'fill-disk')}`"
    )
    return "\n".join([outcome, *(f"warning: {disk}: this second disk has no log; {remedy}" for disk in without_log)])


def _may_have_run(data_dir: Path) -> bool:
    """Return whether a venue may have run in a directory. An empty directory counts: it may be a replacement disk."""
    if is_directory(run_dir(data_dir)) or has_data(data_dir, data_dir):
        return True
    return is_directory(data_dir) and all(entry.name == "lost+found" for entry in data_dir.iterdir())


def _name_logs(directories: list[Path]) -> str:
    return ", ".join(str(directory / "log") for directory in directories)
