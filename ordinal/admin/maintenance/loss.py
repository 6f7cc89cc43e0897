"""`ordinal admin accept-loss`, which works on the files of a venue that is not running."""

import time
from pathlib import Path

from ordinal.admin.attribution import Attribution
from ordinal.config.process_plan import run_dir, sequencer_dir
from ordinal.config.venue import Venue
from ordinal.errors import UnreachableError, UsageError
from ordinal.exchange.hosting.local_storage import NotApplicableError, check_logs_lost, save_accepted_losses
from ordinal.exchange.hosting.safe_mode_request import SafeModeRequest, save_request
from ordinal.history.venue_log import DATA_DIR_HINT
from ordinal.runtime.times import LogTimeNs

_REPLACE_NODE = "replace the node whose store is lost or damaged (docs/venue/cluster.md, Replace a node)"


def check_local_engine(venue: Venue, command: str) -> None:
    """Raise UsageError if a command that works on log files is given for a JetStream venue."""
    if venue.jetstream is not None:
        raise UsageError(
            f"{command}: applies only to the local engine, but {venue.file} uses JetStream; {_REPLACE_NODE}"
        )


def accept_loss(venue: Venue, data_dir: Path, attribution: Attribution) -> str:
    """Store the operator's acceptance of a lost log for the next start.

    Raises UsageError if any sequencer still has its log, and UnreachableError if no venue has ever run in `data_dir`,
    because no start would find the decision.
    """
    check_local_engine(venue, "accept-loss")
    if not run_dir(data_dir).is_dir():
        raise UnreachableError(f"{data_dir.resolve()}: no venue has run here; {DATA_DIR_HINT}")
    directories = [sequencer_dir(venue, data_dir, process.name) for process in venue.processes_running("sequencer")]
    try:
        check_logs_lost(directories)
    except NotApplicableError as error:
        raise UsageError(str(error)) from error
    save_request(data_dir, SafeModeRequest(attribution.who, attribution.why))  # first, so that no loss is without it
    save_accepted_losses(directories, LogTimeNs(time.time_ns()), attribution.who, attribution.why)
    return f"loss accepted: the next start on {data_dir.resolve()} will use the longest remaining log, in safe mode"
