"""The service of an extra committer, which keeps a copy of a sequencer's log."""

from errno import ENOSPC
from pathlib import Path

from msgspec.structs import replace

from exchange.hosting.creation import has_permit
from exchange.hosting.local_storage import locate_sequencer
from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.second_disk import accept_disk, explain_unknown_disk, is_same_disk
from exchange.hosting.service import Service, exit_code_for
from exchange.records.partitions import COMMAND
from exchange.runtime.operating_system import listen_unix
from exchange.runtime.reasons import reason_of
from exchange.runtime.remedies import format_command
from exchange.runtime.tasks import spawn
from exchange.streams.api import LogError
from exchange.streams.limits import StreamLimits
from exchange.streams.local.replication.log_follower import LeaderConnection, LogFollower
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.scrubber import Scrubber
from exchange.telemetry.log import logger

_REPLACE_LOG = "; if the sequencer's log is intact, give this committer an empty directory"
log = logger()


async def run_committer(config: ProcessConfig, service: Service, disk: Disk = DISK) -> int:
    """Open the local log and follow the sequencer until shutdown. Return the exit code."""
    entry, limits = config.committers[config.name], config.limits.select(StreamLimits)
    try:
        if config.needs_permit:
            _check_disk(config)
        shares_disk = not config.is_trial and is_same_disk(Path(entry.directory), _locate_original(config))
        follower = LogFollower(Path(entry.directory), limits, disk, config.venue_id)
    except (LogError, OSError) as error:
        is_damaged = isinstance(error, LogError) and not error.retryable
        log.error("log cannot be used", reason=reason_of(error) + (_REPLACE_LOG if is_damaged else ""))
        if isinstance(error, OSError) and error.errno == ENOSPC:
            await service.wait_for_free_space(disk, Path(entry.directory), limits.log_free_bytes)
        return exit_code_for(error)
    server = await listen_unix(lambda: LeaderConnection(follower), Path(entry.unix_path))
    scrubber = Scrubber(lambda: follower.log.reader, limits.scrub_bytes_per_s)
    scrubbing = spawn(scrubber.run())
    service.report(lambda: replace(follower.status(), scrub_failure=scrubber.failure, shares_disk=shares_disk))
    try:
        await service.wait([follower.failed])
    except OSError as error:
        # After a disk error, it is unknown which writes are durable, so write no more. Wait for free space and exit.
        # The restart then reads the log to find out what it has.
        log.error("log failed", reason=reason_of(error))
        await service.wait_for_free_space(disk, follower.log.directory, limits.log_free_bytes)
        return 1
    finally:
        scrubbing.cancel()
        server.close()
        # Close the log even if this service is cancelled. That happens when a sequencer in the same process stops.
        follower.close()
    return 0


def _locate_original(config: ProcessConfig) -> Path:
    """Return the directory of the sequencer whose log this committer copies."""
    command_home = next(home.sequencer for home in config.partitions if home.name == COMMAND)
    return locate_sequencer(Path(config.data_dir), config.committers[config.name].sequencer, command_home)


def _check_disk(config: ProcessConfig) -> None:
    """Check that the committer's directory is on its accepted disk, and is not an empty mount point.

    Raises LogError if not. The error is retryable, because the right disk may be mounted later. Also raises OSError.
    """
    entry, data_dir = config.committers[config.name], Path(config.data_dir)
    directory = Path(entry.directory)
    is_first_start = has_permit(_locate_original(config), config.venue_id)
    if not is_first_start and (problem := explain_unknown_disk(data_dir, config.name, directory)):
        remedies = ["mount the second disk", f"if it is a new one, run `{format_command('admin', 'fill-disk')}`"]
        if config.settle_level > 1:
            remedies.append(f"to trade without it, set durability.settle_level = {config.settle_level - 1}")
        raise LogError(f"{directory}: {problem}; {'; '.join(remedies)}", retryable=True)
    accept_disk(data_dir, config.name, directory)
