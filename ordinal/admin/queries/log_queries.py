"""Runs the operator service's queries of the log so that they never slow down orders (decision 176)."""

import asyncio
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from exchange.hosting.process_config import ProcessConfig
from exchange.runtime.times import MonotonicSeconds
from exchange.streams.api import LogError
from ordinal.admin.operator_peer import repeat_until_timeout
from ordinal.admin.queries.replays import NotDurableError
from ordinal.api.errors import ApiError
from ordinal.api.time_limits import QUERY_TIMEOUT_S
from ordinal.config.deployment import Deployment, deployment_path, load_deployment
from ordinal.errors import CheckFailedError, CommandError, UnreachableError
from ordinal.http.child_query import QueryRunner


class Query[Result](Protocol):
    """One of the queries in `replays.py`."""

    def run(self, deployment: Deployment) -> Result:
        """Compute the result. This call blocks."""


@dataclass(frozen=True, slots=True)
class LogQueries:
    """Runs queries for `holder`, the token or user whose turn in the queue they use.

    With a `runner`, queries run in child processes. Without one, they run in a thread, which competes for the GIL. That
    suits only a command-line tool or a supervisor.
    """

    deployment: Deployment
    runner: QueryRunner | None = None
    holder: str = "the venue"
    since: MonotonicSeconds | None = None
    """The time at which the request arrived. All its queries share one timeout from then. If None, each has its own."""

    async def run[Result](self, query: Query[Result]) -> Result:
        """Return a query's result. Retry while the stored log lacks records that the query needs.

        Raises CommandError or LogError, and ApiError if the holder has too many queries.
        """
        lines: tuple[str, ...] = ()
        async for _ in repeat_until_timeout():
            try:
                return await self._run_once(query)
            except NotDurableError as error:
                lines = error.lines
        raise UnreachableError(lines)

    async def _run_once[Result](self, query: Query[Result]) -> Result:
        if self.runner is None:
            return await asyncio.to_thread(query.run, self.deployment)
        try:
            result = await self.runner.run(self.holder, _answer, query, self.since)
        except ApiError as error:
            if error.code == "overloaded":
                raise
            raise UnreachableError(f"the log cannot be read: {error.message}") from error
        if isinstance(result, CommandError):
            raise result
        return result

    async def close(self) -> None:
        """End the child processes."""
        if self.runner is not None:
            await self.runner.close()


def create_queries(deployment: Deployment, config_path: Path | None) -> LogQueries:
    """Return a LogQueries with its own pool of child processes, which read the process config at `config_path`.

    Without `config_path`, the queries run in a thread.
    """
    runner = None if config_path is None else QueryRunner(config_path, QUERY_TIMEOUT_S, is_background=False)
    return LogQueries(deployment, runner)


def _answer[Result](config: ProcessConfig, query: Query[Result]) -> Result | CommandError:
    data_dir = Path(config.data_dir)
    if (deployment := load_deployment(data_dir)) is None:
        return UnreachableError(f"{deployment_path(data_dir)}: cannot be read; restart the venue")
    try:
        return query.run(deployment)
    except CommandError as error:
        return error
    except LogError as error:
        return CheckFailedError(str(error).split("\n"))
