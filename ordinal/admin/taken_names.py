"""Finds the ledger accounts that new participants would take over, because each owns the account of its name."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from ordinal.admin.context import Context
from ordinal.client.ledger import LedgerClient
from ordinal.client.ledger_operator import call_ledger
from ordinal.config.process_plan import OPERATOR, peer_config
from ordinal.gateway.http.errors import ApiError

_MAX_QUERIES = 200
"""For more names, one replay of the ledger from its checkpoint replaces the queries."""
_TIMEOUT_S = 2


async def find_ledger_accounts(context: Context, names: Sequence[str]) -> list[str]:
    """Return those of the names that the ledger has as accounts. Raises CheckFailedError if it cannot be read."""
    if not names or not context.venue.has_ledger:
        return []

    async def ask(ledger: LedgerClient) -> list[str]:
        return [name for name in names if await _has_account(ledger, name)]

    services = [process.name for process in context.venue.processes_running("ledger")]
    if services and len(names) <= _MAX_QUERIES:
        with suppress(ApiError):  # the log has the answer too
            return await call_ledger(peer_config(context.venue, context.data_dir, OPERATOR), services, ask, _TIMEOUT_S)
    queries = await asyncio.to_thread(context.writer.read_ledger)
    return [name for name in names if queries.has_account(name)]


async def _has_account(ledger: LedgerClient, name: str) -> bool:
    try:
        await ledger.get_balances(name)
    except ApiError as error:
        if error.code != "unknown_account":
            raise
        return False
    return True
