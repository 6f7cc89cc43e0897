"""Reads records and durable ends for the consumers of the operator API, without slowing the process's orders.

One child process reads and formats all pages, so the event loop only passes bytes on (decision 176). All consumers that
wait for new records of a partition share one poll. The child process and the connection to the engine are closed when
nobody reads.
"""

import asyncio
import sys
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple, cast

from exchange.runtime.remedies import format_command
from exchange.runtime.tasks import spawn, start_awaited
from exchange.runtime.times import MonotonicSeconds
from exchange.streams.api import PartitionState
from exchange.telemetry.status import Check
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.api.errors import ApiError
from ordinal.api.time_limits import PAGE_TIMEOUT_S
from ordinal.config.deployment import Deployment
from ordinal.history.pages import Outline, OutlineQuery, Page, PageQuery, answer_consumer
from ordinal.http.child_query import QueryRunner

_POLL_S = 0.05
_IDLE_S = 60
"""The idle time after which the connection to the engine is closed. It is longer than any request waits on it."""


class _Poll(NamedTuple):
    streams: set[str]
    state: asyncio.Future[PartitionState]


class StreamSource:
    """Serves one process, whose config is in `config_path`. `list_checks` returns its latest health checks."""

    def __init__(
        self, deployment: Deployment, config_path: Path | None, list_checks: Callable[[], Sequence[Check]]
    ) -> None:
        self.list_checks = list_checks
        self._deployment = deployment
        self._runner: QueryRunner | None = None
        # The runner needs no limit per holder, because the HTTP server limits the unfinished reads of each token.
        if config_path is not None:
            self._runner = QueryRunner(config_path, PAGE_TIMEOUT_S, is_background=True, slots=1, per_holder=sys.maxsize)
        self._peer: OperatorPeer | None = None
        self._polls: dict[str, _Poll] = {}
        self._was_used = False
        self._releasing: asyncio.Task[None] | None = None

    async def read_page(self, holder: str, query: PageQuery, since: MonotonicSeconds) -> Page:
        """Return a page of records. Raises ApiError, for example if it is not ready PAGE_TIMEOUT_S after `since`."""
        return cast(Page, await self._ask(holder, query, since))

    async def read_outline(self, holder: str, query: OutlineQuery, since: MonotonicSeconds) -> Outline:
        """Return a partition's streams and lost ranges. Raises ApiError as `read_page` does."""
        return cast(Outline, await self._ask(holder, query, since))

    async def _ask(self, holder: str, query: PageQuery | OutlineQuery, since: MonotonicSeconds) -> Page | Outline:
        if self._runner is None:
            raise ApiError("not_ready", f"only a monitor serves streams; see {format_command('status')}")
        try:
            return await self._runner.run(holder, answer_consumer, query, since)
        except ApiError as error:
            if error.code != "query_timeout":
                raise
            raise ApiError("not_ready", error.message) from error  # consumers retry after `not_ready`

    async def fetch_state(self, partition: str, streams: Iterable[str] = ()) -> PartitionState:
        """Return the current ends of a partition and of those `streams` that exist. Raises CommandError."""
        self._was_used = True
        self._releasing = self._releasing or spawn(self._release_when_idle())
        if self._peer is not None and self._peer.client(partition).failed.done():
            await self._disconnect()
        if self._peer is None:
            self._peer = OperatorPeer(self._deployment.venue, self._deployment.data_dir)
            self._peer.start(self._deployment.venue.partitions)
        with self._peer.convert_errors(partition):
            return await self._peer.fetch_state(partition, tuple(streams))

    async def await_poll(self, partition: str, streams: Iterable[str]) -> PartitionState:
        """Return what `fetch_state` does, from the partition's next poll. All waiting callers share that poll."""
        if partition not in self._polls:
            self._polls[partition] = _Poll(set(), start_awaited(self._poll(partition)))
        self._polls[partition].streams.update(streams)
        return await asyncio.shield(self._polls[partition].state)

    async def _poll(self, partition: str) -> PartitionState:
        await asyncio.sleep(_POLL_S)
        return await self.fetch_state(partition, self._polls.pop(partition).streams)

    async def _release_when_idle(self) -> None:
        while True:
            self._was_used = False
            await asyncio.sleep(_IDLE_S)
            if not self._was_used:
                await self._disconnect()

    async def _disconnect(self) -> None:
        peer, self._peer = self._peer, None
        if peer is not None:
            await peer.close()

    async def close(self) -> None:
        """End the child process, and disconnect."""
        while self._polls:
            _, poll = self._polls.popitem()
            poll.state.cancel()
        if self._releasing is not None:
            self._releasing.cancel()
        if self._runner is not None:
            await self._runner.close()
        await self._disconnect()
