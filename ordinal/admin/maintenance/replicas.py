"""Fetches the status of a decoder's replicas, for activation and quarantine."""

from collections.abc import Collection
from typing import NamedTuple

from msgspec import ValidationError

from exchange.hosting.status_client import NodeUnreachableError, StatusClient
from exchange.runtime.reasons import reason_of
from exchange.telemetry.status import DecoderStatus
from ordinal.config.venue import Venue
from ordinal.errors import UnreachableError
from ordinal.monitor.health import find_decoder_status


class RunningReplica(NamedTuple):
    """A replica's status, and its process's start time in nanoseconds UTC, which reveals a restart."""

    status: DecoderStatus
    started: int


class SilentNodeError(UnreachableError):
    """A replica may be running on `node`, which does not respond."""

    def __init__(self, problem: str, node: str) -> None:
        super().__init__(f"{problem}, so it may still be running; start or replace that node first")
        self.node = node


async def fetch_replica_status(
    venue: Venue,
    client: StatusClient,
    kind: str,
    partition: str,
    needs_all_nodes: bool = False,
    lost_nodes: Collection[str] = (),
) -> dict[str, RunningReplica | None]:
    """Return each replica's status by role, or None if it is not running or its node does not respond.

    Raises UnreachableError if a process exists but gives no valid status, because its state is then unknown.

    With `needs_all_nodes`, raises SilentNodeError if a node does not respond, because that node may be cut off and
    still running. The exceptions are `lost_nodes`, which the operator has declared to be off.
    """
    replicas: dict[str, RunningReplica | None] = {}
    for process in venue.processes_running("decoders"):
        for role in process.roles:
            if (role.kind, role.partition) != (kind, partition):
                continue
            try:
                status = await client.fetch(process.name)
            except TimeoutError as error:
                remedy = "wait until its supervisor has restarted it, or kill it, and then repeat the command"
                raise UnreachableError(f"{process.name} is not responding; {remedy}") from error
            except ValidationError as error:
                raise UnreachableError(f"{process.name} sent a malformed status ({error}); stop it first") from error
            except (OSError, ValueError) as error:
                if needs_all_nodes and isinstance(error, NodeUnreachableError) and process.node not in lost_nodes:
                    raise SilentNodeError(f"{process.name} {reason_of(error)}", str(process.node)) from error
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
