"""An extra committer's process: `python -m exchange.hosting.run_committer CONFIG.json`."""

import asyncio
from errno import ENOSPC
from pathlib import Path

from exchange.hosting.process import Stop, code_of_log_error, freeze_memory, run_process, serve, stream_limits
from exchange.hosting.process_config import ProcessConfig
from exchange.streams.local.replication.log_follower import Leader, LogFollower
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.scrubber import Scrubber
from exchange.streams.log_error import LogError
from exchange.telemetry.log import logger
from exchange.telemetry.reasons import reason_of
from exchange.unix_sockets import listen_unix

log = logger()


async def run_committer(config: ProcessConfig, stop: Stop, disk: Disk = DISK) -> int:
    """Open the copy of the log and follow the sequencer until told to stop. The exit code."""
    place, limits = config.committers[config.name], stream_limits(config)
    try:
        copy = LogFollower(Path(place.directory), limits, disk)
    except (LogError, OSError) as error:
        log.error("log cannot be used", reason=reason_of(error))
        if isinstance(error, OSError) and error.errno == ENOSPC:
            await stop.or_room(disk, Path(place.directory), limits.log_free_bytes)
        return code_of_log_error(error)
    server = await listen_unix(lambda: Leader(copy), Path(place.unix_path))

    async def grow(_: ProcessConfig) -> None:
        """The log says itself which partitions it has."""

    status_server = await serve(config, copy.status, stop, grow)
    scrubbing = asyncio.ensure_future(Scrubber(lambda: copy.log.reader, limits.scrub_bytes_per_s).run())
    freeze_memory()
    try:
        await stop.wait([copy.failed])
    except OSError as error:
        # Nothing more is written on a disk that has failed; with room on it, a fresh start says what it holds.
        log.error("log failed", reason=reason_of(error))
        await stop.or_room(disk, copy.log.directory, limits.log_free_bytes)
        return 1
    finally:
        scrubbing.cancel()
        server.close()
        status_server.close()
    copy.close()
    return 0


if __name__ == "__main__":
    run_process(run_committer)
