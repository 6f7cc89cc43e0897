"""Runs the operator service's queries of the log outside any interpreter that carries orders (decision 176).

This module is also the child process.
"""

import asyncio
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol, TypeVar

import msgspec

from ordinal.admin.operator_peer import repeat_until_timeout
from ordinal.admin.replays import AnyQuery, NotSettledError
from ordinal.api.errors import ApiError
from ordinal.config.deployment import Deployment, deployment_path, load_deployment
from ordinal.errors import CheckFailedError, CommandError, UnreachableError, UsageError
from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.exchange.streams.api import LogError
from ordinal.gateway.http.child_query import ChildQueries, answer_query

_ERRORS = {it.__name__: it for it in (NotSettledError, UnreachableError, UsageError, CheckFailedError)}
"""The errors that a child passes to its parent, each before its base class. The last stands for all others."""

_Result = TypeVar("_Result", covariant=True)


class Query(Protocol[_Result]):
    """One of the queries in `replays.py`."""

    def run(self, deployment: Deployment) -> _Result:
        """Compute the result, which blocks."""


class _Reply(msgspec.Struct):
    """A child's result, or the name and the lines of its error."""

    result: msgspec.Raw = msgspec.Raw(b"null")
    error: str = ""
    lines: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class LogQueries:
    """Runs queries in the name of `holder`.

    Without `children` they run in a thread, which suits only a command or a supervisor: a thread keeps the interpreter
    from all other work.
    """

    deployment: Deployment
    children: ChildQueries | None = None
    holder: str = "the venue"

    async def run(self, query: Query[_Result]) -> _Result:
        """Return a query's result, once the log has its records.

        Raises CommandError or LogError, and ApiError if the holder has too many queries.
        """
        lines: tuple[str, ...] = ()
        async for _ in repeat_until_timeout():
            try:
                return await self._run_once(query)
            except NotSettledError as error:
                lines = error.lines
        raise UnreachableError(lines)

    async def _run_once(self, query: Query[_Result]) -> _Result:
        if self.children is None:
            return await asyncio.to_thread(query.run, self.deployment)
        try:
            reply = msgspec.json.decode(await self.children.run(self.holder, query), type=_Reply)
        except ApiError as error:
            if error.code == "overloaded":
                raise
            raise UnreachableError(f"the log cannot be read: {error.message}") from error
        if reply.error:
            raise _ERRORS[reply.error](reply.lines)
        result: _Result = msgspec.json.decode(reply.result, type=query.run.__annotations__["return"], dec_hook=_to_path)
        return result


def create_queries(deployment: Deployment, config_path: Path | None) -> LogQueries:
    """Return queries with slots of their own, whose children read the process config in `config_path`, if given."""
    return LogQueries(deployment, None if config_path is None else ChildQueries(__name__, config_path))


def _to_path(_schema: type, text: str) -> Path:
    return Path(text)


def _print_reply(config: ProcessConfig, query: Query[object]) -> None:
    data_dir = Path(config.data_dir)
    try:
        if (deployment := load_deployment(data_dir)) is None:
            raise UnreachableError(f"{deployment_path(data_dir)}: cannot be read; restart the venue")
        reply = _Reply(msgspec.Raw(msgspec.json.encode(query.run(deployment), enc_hook=str)))
    except (CommandError, LogError) as error:
        name = next((name for name, kind in _ERRORS.items() if isinstance(error, kind)), CheckFailedError.__name__)
        reply = _Reply(error=name, lines=tuple(str(error).split("\n")))
    sys.stdout.buffer.write(msgspec.json.encode(reply))


if __name__ == "__main__":
    answer_query("log-query", AnyQuery, _print_reply)
