"""Reads the ledger's accounts and assets, before a command that would affect them."""

from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress

from ordinal.admin.queries.log_queries import LogQueries
from ordinal.admin.queries.replays import BalancesByAccount, ReadBalances, ReadScales
from ordinal.api.errors import ApiError
from ordinal.client.ledger import LedgerClient
from ordinal.client.ledger_operator import call_ledger, find_balances
from ordinal.config.process_plan import OPERATOR, peer_config

_MAX_QUERIES = 200
"""The most accounts to query from the ledger service one by one. For more, the ledger is replayed from a checkpoint."""
_TIMEOUT_S = 2


async def read_balances(queries: LogQueries, names: Collection[str], service: str = "") -> BalancesByAccount:
    """Return the balances of those names that the ledger has as accounts.

    `service` is the ledger service to ask, by default any. Raises CommandError if the ledger cannot be read.
    """
    if not names or not queries.deployment.venue.has_ledger:
        return {}

    async def ask(ledger: LedgerClient) -> BalancesByAccount:
        return {name: found.balances for name in names if (found := await find_balances(ledger, name))}

    if len(names) <= _MAX_QUERIES:
        with suppress(ApiError):  # if the service fails, fall back to a replay
            return await _ask_service(queries, ask, service)
    return await queries.run(ReadBalances(list(names)))


async def read_scales(queries: LogQueries) -> dict[str, int]:
    """Return the scale of each asset that the ledger has. Raises CommandError if it cannot be read."""
    # Without a runner, this process may replay the log itself. That is as quick, and needs no running service.
    if queries.runner is not None:
        with suppress(ApiError):
            return {it.asset: it.scale for it in await _ask_service(queries, LedgerClient.list_assets)}
    return await queries.run(ReadScales())


async def _ask_service[Result](
    queries: LogQueries, ask: Callable[[LedgerClient], Awaitable[Result]], service: str = ""
) -> Result:
    venue, data_dir = queries.deployment.venue, queries.deployment.data_dir
    services = [service] if service else [process.name for process in venue.processes_running("ledger")]
    return await call_ledger(peer_config(venue, data_dir, OPERATOR), services, ask, _TIMEOUT_S)
