"""`ordinal admin leave-safe-mode`. It has no route, so that no token can end safe mode."""

import time

from exchange.hosting.safe_mode_request import remove_request
from exchange.record_text import time_text
from exchange.records.trading.reference_data import SafeModeSet
from exchange.runtime.reasons import system_reason_of
from exchange.runtime.remedies import format_command
from ordinal.admin.attribution import encode_checked
from ordinal.admin.context import Context, wait_for_tokens
from ordinal.admin.entities.entity_routes import claim_venue, publish_plan
from ordinal.admin.maintenance.clock import estimate_venue_time
from ordinal.admin.maintenance.safe_mode import enter_if_requested, tell_members
from ordinal.admin.plans.result_rules import describe_payment, list_due
from ordinal.admin.results.payments import plan_end_of_hold
from ordinal.errors import CheckFailedError, UsageError

_REMEDY = (
    "safe mode stays on, because a restore can bring back a wrong result; replace it with `instrument settle`, or use"
    " `instrument withdraw-result`. If all are right, repeat the command with --confirm, which restarts their delays"
)


async def leave_safe_mode(context: Context, why: str, confirm: bool) -> list[str]:
    """End safe mode, and return the lines to print. Repeating this completes an attempt that was interrupted.

    Raises UsageError if an announced result is due, unless `confirm` is set, and another CommandError on failure.
    """
    record = SafeModeSet(active=False, who=context.who, why=why)
    encode_checked(record)
    async with claim_venue(context) as peer:
        await enter_if_requested(peer, context.writer)
        state = context.writer.log.state
        if state.safe_mode is None:
            return ["the venue is not in safe mode; nothing to change"]
        now = await estimate_venue_time(context.venue, context.data_dir)
        due = [
            f"{result.symbol}: the announced result {result.price} has been due since {time_text(result.settles_at)}"
            for result in list_due(state, max(now, time.time_ns()))  # venue time lags after an old backup is restored
        ]
        if due and not confirm:
            raise UsageError([*due, _REMEDY])
        try:
            # Remove the request for safe mode first. If a crash left it behind, the venue would enter safe mode again.
            remove_request(context.data_dir)
        except OSError as error:
            problem = f"{error.filename or context.data_dir}: {system_reason_of(error)}"
            raise CheckFailedError(f"{problem}; safe mode stays on, so correct that and repeat the command") from error
        await publish_plan(context, peer, [*plan_end_of_hold(context, now), record])
        await tell_members(peer, context.writer, record)
        warning = await wait_for_tokens(peer, context.writer.log.end)
    payments = map(describe_payment, context.writer.log.state.announced.values())
    return [
        f"safe mode left{warning}; halts and kill switches stay, and `{format_command('status')}` lists them",
        *payments,
    ]
