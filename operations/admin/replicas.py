"""Fetches the status of a decoder's replicas, for activation and quarantine."""

from typing import NamedTuple

from msgspec import ValidationError

from exchange.hosting.status_client import StatusClient
from exchange.telemetry.status import DecoderStatus
from operations.config.venue import Venue
from operations.errors import UnreachableError
from operations.monitoring.health import find_decoder_status


class RunningReplica(NamedTuple):
    """A replica's status, and its process's start time in nanoseconds UTC, which reveals a restart."""

    status: DecoderStatus
    started: int


async def fetch_replica_status(
    venue: Venue, client: StatusClient, kind: str, partition: str
) -> dict[str, RunningReplica | None]:
    """Return each replica's status by role, or None if it is not running.

    Raises UnreachableError if a process exists but gives no valid status, because its state is then unknown.
    """
    replicas: dict[str, RunningReplica | None] = {}
    for process in venue.processes_in_family("decoders"):
        for role in process.roles:
            if (role.kind, role.partition) != (kind, partition):
                continue
            try:
                status = await client.fetch(process.name)
            except TimeoutError as error:
                raise UnreachableError(f"{process.name} is not responding; stop it first") from error
            except ValidationError as error:
                raise UnreachableError(f"{process.name} sent a malformed status ({error}); stop it first") from error
            except (OSError, ValueError):
                replicas[str(role)] = None
            else:
                replica = find_decoder_status(status, role)
                replicas[str(role)] = None if replica is None else RunningReplica(replica, status.started)
    return replicas


async def poll_replica_status(
    venue: Venue, client: StatusClient, kind: str, partition: str
) -> dict[str, RunningReplica | None]:
    """Like `fetch_replica_status`, but return {} while a process does not respond: it may only be busy."""
    try:
        return await fetch_replica_status(venue, client, kind, partition)
    except UnreachableError:
        return {}
