"""Reads the ledger accounts of participants, before a change of entities that would affect them."""

import asyncio
from collections.abc import Collection
from contextlib import suppress

from ordinal.admin.context import Context
from ordinal.client.ledger import LedgerClient
from ordinal.client.ledger_operator import call_ledger
from ordinal.config.process_plan import OPERATOR, peer_config
from ordinal.exchange.records.codec import decimal_text
from ordinal.gateway.http.errors import ApiError

_MAX_QUERIES = 200
"""For more names, one replay of the ledger from its checkpoint replaces the queries."""
_TIMEOUT_S = 2

_Available = dict[str, dict[str, str]]


async def read_available(context: Context, names: Collection[str]) -> _Available:
    """Return the available balances, by account and asset, of those names that the ledger has as accounts.

    Raises CheckFailedError if it cannot be read.
    """
    if not names or not context.venue.has_ledger:
        return {}

    async def ask(ledger: LedgerClient) -> _Available:
        found = {}
        for name in names:
            try:
                balances = (await ledger.get_balances(name)).balances
            except ApiError as error:
                if error.code != "unknown_account":
                    raise
            else:
                found[name] = {asset: it.available for asset, it in balances.items()}
        return found

    services = [process.name for process in context.venue.processes_running("ledger")]
    if services and len(names) <= _MAX_QUERIES:
        with suppress(ApiError):  # the log has the answer too
            return await call_ledger(peer_config(context.venue, context.data_dir, OPERATOR), services, ask, _TIMEOUT_S)
    queries = await asyncio.to_thread(context.writer.read_ledger)
    return {
        name: {
            asset: decimal_text(it.available, queries.scales[asset]).decode()
            for asset, it in queries.balances(name).items()
        }
        for name in filter(queries.has_account, names)
    }
