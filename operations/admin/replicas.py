"""Fetches the status of a decoder's replicas, for activation and quarantine."""

from pathlib import Path

from exchange.telemetry.status import ProcessStatus, fetch_status
from operations.config.process_plan import run_dir
from operations.config.venue import Venue
from operations.errors import UnreachableError
from operations.monitoring.health import find_decoder_status


async def fetch_replica_status(
    venue: Venue, data_dir: Path, kind: str, partition: str
) -> dict[str, ProcessStatus | None]:
    """Return each replica's status by role, with its process's `started` time, or None if it is not running.

    Raises UnreachableError if a process exists but does not respond, because its state is then unknown.
    """
    replicas: dict[str, ProcessStatus | None] = {}
    for process in venue.processes_in_family("decoders"):
        for role in process.roles:
            if (role.kind, role.partition) != (kind, partition):
                continue
            try:
                status = await fetch_status(run_dir(data_dir) / f"{process.name}.sock")
            except TimeoutError as error:
                raise UnreachableError(f"{process.name} is not responding; stop it first") from error
            except (OSError, ValueError):
                replicas[str(role)] = None
            else:
                replica = find_decoder_status(status, role)
                replicas[str(role)] = None if replica is None else replica | {"started": status["started"]}
    return replicas


async def poll_replica_status(
    venue: Venue, data_dir: Path, kind: str, partition: str
) -> dict[str, ProcessStatus | None]:
    """Like `fetch_replica_status`, but return {} while a process does not respond: it may only be busy."""
    try:
        return await fetch_replica_status(venue, data_dir, kind, partition)
    except UnreachableError:
        return {}
