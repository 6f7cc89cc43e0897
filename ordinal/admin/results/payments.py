"""Pays the announced results of contracts, or holds their payments. The rules are in `plans/result_rules.py`.

Whoever pays, replaces or withdraws a result must hold the claim of the plan log. That log alone therefore decides which
of these comes first (decision 184).

The venue's kill switch holds payments too, but is not in the plan log, because it must not wait for a claim. Two steps
keep it from racing with a payment. The payer checks for the kill switch while it holds the claim. And once the switch
is active, the kill command takes the claim before it reports which payments are held.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from exchange.hosting.safe_mode_request import has_request
from exchange.records.trading.reference_data import RefdataRecord
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import UtcNs
from exchange.streams.api import ForeignRecordsError, LogError
from ordinal.admin.context import Context
from ordinal.admin.controls.halts import is_venue_killed
from ordinal.admin.entities.entity_routes import claim_venue
from ordinal.admin.maintenance.clock import estimate_venue_time, fetch_venue_time
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.plans.plan import name_entity
from ordinal.admin.plans.result_rules import describe_payment, list_due, plan_due_results, restart_delay
from ordinal.admin.results.halted_results import plan_withdrawals
from ordinal.api.errors import ApiError
from ordinal.errors import CommandError

_CLAIM_S = 2.0
"""How long a command that sets or lifts the venue's kill switch waits for the plan log. It succeeds either way."""
_LISTED_RESULTS = 20
FAILURES = (ApiError, CommandError, ForeignRecordsError, LogError, ConnectionError, TimeoutError)
"""The errors with which a use of the plan log can fail."""


async def find_hold(context: Context, peer: OperatorPeer) -> str:
    """Return what is holding up the payments of results, or "". Raises UnreachableError if that cannot be known."""
    if context.writer.log.state.safe_mode is not None or has_request(context.data_dir):
        return "safe mode"
    return "the venue's kill switch" if await is_venue_killed(peer) else ""


async def handle_due_results(context: Context, up_since: UtcNs, held_until: float) -> list[RefdataRecord]:
    """Withdraw each halted result, and pay, hold or postpone the others that are due. See `plan_due_results`.

    Return the records.
    """

    async def plan(peer: OperatorPeer) -> list[RefdataRecord]:
        now = await fetch_venue_time(context.venue, context.data_dir)
        is_held = bool(await find_hold(context, peer))
        withdrawals = await plan_withdrawals(peer, context.writer.log.state)
        halted = {it.symbol for it in withdrawals}
        due = plan_due_results(context.writer.log.state, now, is_held, up_since, held_until)
        return [*withdrawals, *(it for it in due if name_entity(it) not in halted)]

    # Check without the claim first. If a matcher is dead, the check is slow, and would block all other changes.
    async with context.connect() as peer:
        await context.writer.log.update(peer)
        if not await plan(peer):
            return []
    async with claim_venue(context) as peer:
        records = await plan(peer)
        await context.writer.commit(peer, records)
        await context.writer.reconcile(peer)
    return records


def plan_end_of_hold(context: Context, now: UtcNs) -> list[RefdataRecord]:
    """Return the records that restart the delay of every due result, at the end of a hold.

    Commit them under the same claim with which the hold is ended. A monitor also restarts the delays of the payments
    that it has recorded as held, but perhaps no monitor ran during the hold.
    """
    state = context.writer.log.state
    return [restart_delay(state, result, now) for result in list_due(state, now)]


async def report_held_payments(context: Context) -> list[str]:
    """Return the lines that list the payments held by the venue's kill switch. Call this once the switch is active."""
    async with _claim_if_announced(context) as peer:
        state = context.writer.log.state
        if not state.announced:
            return []
        if peer is None:
            return ["timed payments are held, but the plan log is busy, so one that was due just now may be under way"]
        return _shorten([f"{it.symbol}: the payment at {it.price} is held" for it in state.announced.values()])


@asynccontextmanager
async def restart_delays_afterwards(context: Context) -> AsyncIterator[list[str]]:
    """Keep monitors from paying while the `with` block lifts the venue's kill switch. Then restart overdue delays.

    This yields an empty list, to which it adds the lines to print after the block.
    """
    lines: list[str] = []
    async with _claim_if_announced(context) as peer:
        if peer is not None:
            await _record_hold(context, peer)
        yield lines
        if not context.writer.log.state.announced or context.writer.log.state.safe_mode is not None:
            return
        if peer is None:
            lines.append("the plan log is busy or down, so a monitor will give the held payments their new delay")
            return
        try:
            records = plan_end_of_hold(context, await estimate_venue_time(context.venue, context.data_dir))
            await context.writer.commit(peer, records)
            await context.writer.reconcile(peer)
        except FAILURES as error:
            lines.append(f"a monitor will give the held payments their new delay, because of: {reason_of(error)}")
        else:
            lines += _shorten([*map(describe_payment, context.writer.log.state.announced.values())])


async def _record_hold(context: Context, peer: OperatorPeer) -> None:
    """Record the due payments as held, in case no monitor has done so yet.

    The command could die just after it has lifted the kill switch. Without these records, a monitor would then pay the
    results at once.
    """
    with suppress(*FAILURES):
        async with asyncio.timeout(_CLAIM_S):
            now = await estimate_venue_time(context.venue, context.data_dir)
            held = plan_due_results(context.writer.log.state, now, is_held=True, up_since=now)
            await context.writer.commit(peer, held)


@asynccontextmanager
async def _claim_if_announced(context: Context) -> AsyncIterator[OperatorPeer | None]:
    """Yield a peer that has claimed the plan log. Yield None if no result is announced, or if the claim times out."""
    async with AsyncExitStack() as stack:
        claimant = None
        with suppress(*FAILURES):
            async with asyncio.timeout(_CLAIM_S):
                if (await context.read_state()).announced:
                    peer = await stack.enter_async_context(context.connect())
                    await context.writer.claim(peer)
                    claimant = peer
        yield claimant


def _shorten(lines: list[str]) -> list[str]:
    more = len(lines) - _LISTED_RESULTS
    return lines if more <= 0 else [*lines[:_LISTED_RESULTS], f"and {more} more announced results"]
