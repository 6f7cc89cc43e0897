"""Polls the status of every process. Each is polled independently, so one that hangs does not delay the others."""

import asyncio
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TypeVar

from ordinal.exchange.hosting.relay import MessageTooLargeError
from ordinal.exchange.hosting.status_client import TIMEOUT_S, NodeUnreachableError, StatusClient
from ordinal.exchange.telemetry.reasons import reason_of
from ordinal.exchange.telemetry.status import ProcessStatus

INTERVAL_S = 0.5
_Status = TypeVar("_Status", bound=ProcessStatus)


@dataclass(frozen=True, slots=True)
class PollResult:
    """The latest poll result of one process. If the poll failed, `status` is None and `reason` explains why."""

    status: ProcessStatus | None
    reason: str
    answered_at: float | None
    """Time of the last reply in monotonic seconds, or None if there has been none."""


NOT_POLLED = PollResult(None, "not polled yet", None)


class StatusPoller:
    """Polls the named processes. `latest` holds the most recent result for each process."""

    def __init__(self, client: StatusClient, names: Iterable[str]) -> None:
        self.latest: dict[str, PollResult] = dict.fromkeys(names, NOT_POLLED)
        self._client = client
        self._group: asyncio.TaskGroup | None = None

    def add(self, names: Iterable[str]) -> None:
        """Add processes to poll."""
        added = [name for name in names if name not in self.latest]
        self.latest |= dict.fromkeys(added, NOT_POLLED)
        if self._group is not None:
            for name in added:
                self._group.create_task(self._poll_one_forever(name))

    async def poll_forever(self) -> None:
        """Poll until cancelled."""
        async with asyncio.TaskGroup() as self._group:
            for name in self.latest:
                self._group.create_task(self._poll_one_forever(name))

    async def poll_once(self) -> None:
        """Poll every process once."""
        await asyncio.gather(*(self._poll(name) for name in self.latest))

    async def _poll_one_forever(self, name: str) -> None:
        # The polls are spread over the interval. Simultaneous polls would delay orders by milliseconds.
        first_due = time.monotonic() + INTERVAL_S * list(self.latest).index(name) / len(self.latest)
        while True:
            await self._poll(name)
            intervals = round((time.monotonic() - first_due) / INTERVAL_S) + 1
            await asyncio.sleep(first_due + intervals * INTERVAL_S - time.monotonic())

    async def _poll(self, name: str) -> None:
        try:
            status = await self._client.fetch(name)
        except (OSError, ValueError) as error:
            self.latest[name] = PollResult(None, _reason(error), self.latest[name].answered_at)
        else:
            self.latest[name] = PollResult(status, "", time.monotonic())


def select_statuses(polled: Mapping[str, PollResult], kind: type[_Status]) -> dict[str, _Status]:
    """Return the documents of one kind, by process name."""
    return {name: result.status for name, result in polled.items() if isinstance(result.status, kind)}


async def poll_statuses(client: StatusClient, names: Iterable[str], kind: type[_Status]) -> dict[str, _Status]:
    """Poll the named processes once. Return the documents of those that respond with one of this kind."""
    poller = StatusPoller(client, names)
    await poller.poll_once()
    return select_statuses(poller.latest, kind)


def _reason(error: Exception) -> str:
    if isinstance(error, NodeUnreachableError):
        return str(error)
    if isinstance(error, MessageTooLargeError):
        return f"has too large a status: {error}; raise that limit"
    if isinstance(error, TimeoutError):
        return f"did not answer within {TIMEOUT_S:g} s"
    if isinstance(error, FileNotFoundError | ConnectionError):
        return "is not running"
    if isinstance(error, ValueError):
        return f"sent a malformed status document ({error}): check that all processes run the same release"
    return f"does not answer: {reason_of(error)}"
