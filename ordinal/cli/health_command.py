"""`ordinal health`. The console script loads it without the other commands, because probes run it every few seconds."""

import asyncio
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from exchange.runtime.files import is_regular_file
from exchange.runtime.reasons import reason_of
from exchange.telemetry.status import (
    DEGRADED,
    FAILED,
    OK,
    ChildStatus,
    Health,
    ProcessStatus,
    ServiceFailure,
    describe_disk_stall,
)
from exchange.telemetry.status_socket import fetch_record, read_status
from ordinal.cli.invocation import invoke_alone
from ordinal.errors import CheckFailedError, UnreachableError

_TIMEOUT_S = 5.0


class _ProbedService(ProcessStatus):
    health: Health | None = None


class _ProbedStatus(ProcessStatus):
    """The fields that a probe needs from any kind of status document, including those of a supervisor and a monitor."""

    open: bool = True
    processes: list[ChildStatus] = []
    disk_waits: list[str] = []
    services: dict[str, _ProbedService] = {}
    failures: dict[str, ServiceFailure] = {}

    @property
    def health(self) -> Health | None:
        return self.services["monitor"].health if "monitor" in self.services else None


def health(
    data: Annotated[Path, typer.Argument(metavar="DATA", help="The data directory of a running venue or node.")],
    name: Annotated[
        str | None, typer.Argument(metavar="NAME", help="A process. Default: all that `ordinal run` supervises.")
    ] = None,
) -> None:
    """Check a venue or one of its processes, for container healthchecks. Needs no config and no open port.

    Prints `ok` or `degraded`. Exits with 1 if the process is not ready or health is failed, and with 3 if there is no
    response.

    Example: ordinal health data/demo gateway-1
    """
    if is_regular_file(data):
        raise UnreachableError(f"{data}: is a file; name the data directory, or use `ordinal status`")
    print(asyncio.run(_check_node(data) if name is None else _check_process(data, name)))


async def _check_node(data: Path) -> str:
    """Return the monitor's result, or `ok` if the node has no monitor and all its processes respond."""
    node = await _fetch(data, "node")
    if not node.open:
        raise CheckFailedError(f"{data}: the venue is starting or stopping")
    statuses = await asyncio.gather(*(_fetch(data, child.name) for child in node.processes), return_exceptions=True)
    for status in statuses:
        if isinstance(status, _ProbedStatus) and status.health is not None:
            return _judge_health(status.health)
    for child, status in zip(node.processes, statuses, strict=True):
        if isinstance(status, UnreachableError) and child.name in node.disk_waits:
            raise UnreachableError([*status.lines, describe_disk_stall(child.name)])
    results = {_judge(node)}
    for status in statuses:
        if isinstance(status, BaseException):
            raise status
        results.add(_judge(status))
    return DEGRADED if DEGRADED in results else OK


async def _check_process(data: Path, name: str) -> str:
    return _judge(await _fetch(data, name))


async def _fetch(data: Path, name: str) -> _ProbedStatus:
    path = data / "run" / f"{name}.sock"
    try:
        return msgspec.json.decode(await read_status(path, _TIMEOUT_S), type=_ProbedStatus)
    except (OSError, ValueError) as error:
        if isinstance(error, TimeoutError) and (record := await fetch_record(path)):
            raise UnreachableError(f"{name} is busy: its {record.kind} is applying {record}") from error
        raise UnreachableError(f"{name} does not respond at {path}: {reason_of(error)}") from error


def _judge(status: _ProbedStatus) -> str:
    if not status.ready or status.failures:
        reasons = [f"{name}: {link.reason}" for name, link in status.sequencers.items() if not link.connected]
        reasons += [f"{name}: {failure.reason}" for name, failure in status.failures.items()]
        raise CheckFailedError([f"{status.name} is not ready", *reasons])
    if status.health is not None:
        return _judge_health(status.health)
    return DEGRADED if status.changed_files else OK


def _judge_health(health: Health) -> str:
    if health.status == FAILED:
        reasons = [f"{cause.check} reports {cause.code}: {cause.reason}" for cause in health.causes if cause.reason]
        raise CheckFailedError(["health is failed", *reasons])
    return health.status


def run_command(arguments: list[str]) -> int:
    """Run `ordinal`, whose first argument must be `health`, and return the exit code."""
    return invoke_alone(health, arguments)
