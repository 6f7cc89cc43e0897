"""What the copies of one decoder say of themselves, for commands that decide about it."""

from pathlib import Path

from exchange.telemetry.status import ProcessStatus, fetch_status
from operations.config.process_plan import run_dir
from operations.config.venue import Venue
from operations.errors import UnreachableError
from operations.monitoring.health import decoder_fact


async def copies_of(venue: Venue, data_dir: Path, kind: str, partition: str) -> dict[str, ProcessStatus | None]:
    """The facts of each copy by its role, with when its process `started`; None where no process is.

    UnreachableError when there is one that does not answer: what it does next nobody knows.
    """
    copies: dict[str, ProcessStatus | None] = {}
    for process in venue.of_family("decoders"):
        for role in process.roles:
            if (role.kind, role.partition) != (kind, partition):
                continue
            try:
                status = await fetch_status(run_dir(data_dir) / f"{process.name}.sock")
            except TimeoutError as error:
                raise UnreachableError(f"{process.name} does not answer; allowed: to end it first") from error
            except (OSError, ValueError):
                copies[str(role)] = None
            else:
                fact = decoder_fact(status, role)
                copies[str(role)] = None if fact is None else fact | {"started": status["started"]}
    return copies


async def answering_copies(venue: Venue, data_dir: Path, kind: str, partition: str) -> dict[str, ProcessStatus | None]:
    """The same for whoever waits for them: none as long as one does not answer, for it may only be busy."""
    try:
        return await copies_of(venue, data_dir, kind, partition)
    except UnreachableError:
        return {}
