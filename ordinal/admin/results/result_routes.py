"""The routes of the operator API for a contract's result. Docstrings appear in the OpenAPI document."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from exchange.record_text import time_text
from exchange.records.partitions import COMMAND
from exchange.records.positions import Position
from exchange.records.tables import InvalidKeysError, Problem
from exchange.records.trading.operator_commands import (
    STREAM,
    InstrumentHalted,
    InstrumentResumed,
    PhaseSet,
    decode_operator_command,
)
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import SECOND_NS, UtcNs
from ordinal.admin.context import BySymbol, Context, find_instrument, find_partition
from ordinal.admin.controls.emergency import run_emergency_command
from ordinal.admin.credit.overdrafts import check_settlement, list_checked
from ordinal.admin.entities.entity_routes import carry_out, claim_log, claim_venue
from ordinal.admin.entities.roles import find_result_privilege
from ordinal.admin.maintenance.clock import estimate_venue_time
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.plans.plan import Plan, Wanted
from ordinal.admin.plans.result_rules import (
    SHORTEST_CORRECTION_S,
    choose_delay_s,
    describe_payment,
    is_hasty,
    list_doubts,
)
from ordinal.admin.plans.writer import WILL_COMPLETE
from ordinal.admin.results.payments import FAILURES, find_hold
from ordinal.api.admin_messages import PREFIX, Command, Result, Settle
from ordinal.api.errors import ApiError
from ordinal.errors import CheckFailedError, CommandError, RejectedError, UnreachableError
from ordinal.http.routes import Route

_READING_S = 2.0
"""How long the reply to a contract's halt waits for the plan log, to see whether a result is announced."""
_HALT_REASON = "The contract is being settled"
"""The reason given for the halt before a settlement. A halt's reason is public, so the request's `why` is not used."""


class _Settlement(NamedTuple):
    """A settlement request that has passed its checks at the venue time `now`. A `delay_s` of 0 pays at once."""

    plan: Plan
    outcome: str
    delay_s: int
    now: UtcNs


async def settle_instrument(context: Context, parameters: BySymbol, body: Settle) -> Result:
    """Cancel the orders of a cash-settled instrument, convert its positions to cash at `price`, and delist it for good.

    With `after_s`, or if the contract has a `min_settlement_delay_s`, trading ends and the price is announced now, and
    the venue pays that much later. Until then, another request replaces the price, and starts the delay again.

    Paying at once needs `confirm`, unless `closes_at` has passed, no other price is announced, no result is withdrawn
    and payments are not held. Without a `min_settlement_delay_s`, the same applies to an `after_s` below 60.

    The ledger converts the positions shortly after the payment. Repeating the request after that changes nothing,
    unless it has `again`. A market operator may give only the first result of a contract that has a minimum delay.
    """
    symbol = parameters.symbol
    if body.again and body.after_s:
        raise InvalidKeysError([Problem("after_s", "not allowed with `again`, which repeats a payment; omit one")])
    if body.allow_overdraft:
        context.require_administrator("allow_overdraft")
    async with claim_venue(context) as peer:
        settlement, state = await _plan_settlement(context, peer, symbol, body), context.writer.log.state
        can_overdraw = state.last_settings[symbol].max_price is None and list_checked(context, state)
        if not settlement.plan.records or body.allow_overdraft or not can_overdraw:
            return await carry_out(context, peer, settlement.plan, settlement.outcome)
        can_trade = not _has_ended(state, symbol, settlement.now)
        since = Position(await peer.partition_end(state.last_settings[symbol].partition))
    if can_trade:
        with suppress(RejectedError):  # it is halted already
            halt = InstrumentHalted(symbol, context.who, _HALT_REASON)
            await run_emergency_command(context.deployment, halt, context.names, context.authorize)
    try:
        return await _settle_after_check(context, symbol, body, settlement.delay_s, since)
    except ApiError as error:
        raise ApiError(error.code, f"{error.message}\n{await _describe_market(context, symbol, can_trade)}") from error
    except UnreachableError as error:
        raise UnreachableError([*error.lines, await _describe_market(context, symbol, can_trade)]) from error


async def _settle_after_check(context: Context, symbol: str, body: Settle, delay_s: int, since: Position) -> Result:
    """Check a settlement for overdrafts, and then carry it out.

    The check waits for the ledger. The plan log is not claimed meanwhile, so that `withdraw-result` need not wait.
    """
    async with context.amending.take_turn(context.who):
        await check_settlement(context, symbol, body.price, is_delayed=delay_s > 0)
        async with claim_venue(context) as peer:
            settlement = await _plan_settlement(context, peer, symbol, body)  # the result may have changed meanwhile
            await _check_not_reopened(peer, context.writer.log.state.last_settings[symbol].partition, symbol, since)
            return await carry_out(context, peer, settlement.plan, settlement.outcome)


async def _check_not_reopened(peer: OperatorPeer, partition: str, symbol: str, since: Position) -> None:
    """Raise InvalidKeysError if a contract may have been reopened since the partition position `since`.

    This opens the stream of operator commands, so that nobody can reopen the contract until `peer` is closed.
    """
    await peer.open(partition, STREAM)
    commands = map(decode_operator_command, (await peer.read_commands(partition, since)).values())
    if any(isinstance(it, InstrumentResumed | PhaseSet) and it.symbol == symbol for it in commands):
        problem = "may have been reopened during the overdraft check; nothing was paid, so repeat the command"
        raise InvalidKeysError([Problem(f"instrument[{symbol}]", problem, is_conflict=True)])


async def _plan_settlement(context: Context, peer: OperatorPeer, symbol: str, body: Settle) -> _Settlement:
    """Plan a settlement request. The caller must hold the claim of the plan log.

    Raises ApiError or InvalidKeysError if the request is invalid or must be confirmed.
    """
    state, now = context.writer.log.state, await estimate_venue_time(context.venue, context.data_dir)
    wanted = Wanted(settled={symbol: body.price}, settles_again=body.again)
    outcome, delay_s = f"{symbol} settled at {body.price}", 0
    if is_listed := symbol not in state.delisted:
        delay_s = choose_delay_s(find_instrument(state, symbol), body.after_s)
    context.require_administrator(find_result_privilege(state, symbol))
    if delay_s:
        settles_at = now + delay_s * SECOND_NS
        wanted = replace(wanted, settles_at=settles_at, settlement_delay_s=delay_s)
        outcome = f"{symbol} announced at {body.price}, to be paid at {time_text(settles_at)}"
    plan = await context.writer.plan(wanted, context.who, body.why)
    if is_listed and is_hasty(state.last_settings[symbol], delay_s) and not body.confirm:
        doubts = [*list_doubts(state, symbol, body.price, now)]
        if not doubts and (hold := await find_hold(context, peer)):
            doubts = [f"{hold} holds the payments"]
        if doubts:
            when = f"in {delay_s} s" if delay_s else "at once"
            problem = f"this would pay {symbol} at {body.price} {when} and for good, although {' and '.join(doubts)}"
            delay = f"an `after_s` (--after) of {SHORTEST_CORRECTION_S} seconds or more"
            remedy = f"announce it with {delay}, or repeat the command with `confirm` (--confirm)"
            raise ApiError("confirmation_required", f"{problem}\nnothing was paid; {remedy}")
    return _Settlement(plan, outcome, delay_s, now)


def _has_ended(state: VenueState, symbol: str, now: UtcNs) -> bool:
    closing_time = state.last_settings[symbol].closing_time
    return symbol in state.delisted or symbol in state.announced or (closing_time is not None and closing_time <= now)


async def _describe_market(context: Context, symbol: str, was_halted: bool) -> str:
    """Say in what state a refused settlement leaves a contract. A monitor may have paid it during the check."""
    with suppress(CommandError):
        await context.read_state()
    state = context.writer.log.state
    if symbol in state.delisted:
        return f"{symbol} has been settled at {state.delisted[symbol].settlement_price}"
    if symbol in state.announced:
        return f"{describe_payment(state.announced[symbol])}; `instrument withdraw-result` prevents that"
    if was_halted:
        return f"{symbol} is halted, and keeps its orders; `instrument resume` reopens it"
    return f"{symbol} does not trade, and has no announced result"


async def withdraw_result(context: Context, parameters: BySymbol, body: Command) -> Result:
    """Withdraw a contract's announced result, so that it is not paid. Members get news of that.

    The contract is halted until it is resumed, or stays closed if `closes_at` has passed.
    """
    return await _withdraw(context, parameters.symbol, context.who, body.why)


async def withdraw_halted_result(context: Context, halt: InstrumentHalted) -> Result | None:
    """Withdraw a contract's result once its halt is in the log. Return None if it has no result.

    Raises RejectedError if the result has been paid, and CheckFailedError if that is not known.
    """
    symbol = halt.symbol
    # Use the reference data that the halt has read, so that the halt of any other instrument needs no plan log.
    listings = [it.state.venue for it in context.names.values() if symbol in it.state.venue.instruments]
    if not any(it.last_settings[symbol].cash_settled for it in listings):
        return None
    was_announced = any(symbol in it.announced for it in listings)
    with suppress(*FAILURES):
        async with asyncio.timeout(_READING_S):
            was_announced |= symbol in (await context.read_state()).announced
    if not was_announced:
        return None
    try:
        return await _withdraw(context, symbol, halt.who, halt.why, is_repeat_reported=True)
    except InvalidKeysError as error:
        raise RejectedError(f"the halt came too late: {error}") from error
    except FAILURES as error:
        problem = f"{symbol} is halted, but its result is not withdrawn yet: {reason_of(error)}"
        outlook = "The venue will withdraw it, unless its payment was under way. Repeat the command to find out"
        raise CheckFailedError([problem, outlook]) from error


async def _withdraw(context: Context, symbol: str, who: str, why: str, is_repeat_reported: bool = False) -> Result:
    """Withdraw a result. With `is_repeat_reported`, the reply is the same if a monitor has just done so."""
    async with context.connect(COMMAND) as peer:  # skip the `changing` queue, to overtake other changes
        state = await claim_log(context, peer)
        if symbol not in state.delisted:
            find_partition(state, symbol)
        plan = await context.writer.plan(Wanted(withdrawn_results=(symbol,)), who, why)
        await context.writer.commit(peer, plan.records)
        if not plan.records and not (is_repeat_reported and symbol in state.withdrawn):
            return Result("nothing to change")
        outcome = f"{symbol}: the result {context.writer.log.state.withdrawn[symbol].price} is withdrawn"
    try:
        async with context.connect() as peer:
            await context.writer.claim(peer)
            await context.writer.reconcile(peer)
        now = await estimate_venue_time(context.venue, context.data_dir)
    except (ApiError, CommandError, ConnectionError, TimeoutError) as error:
        market = f"members may still see it: {reason_of(error)}. {WILL_COMPLETE}"
    else:
        is_closed = _has_ended(context.writer.log.state, symbol, now)
        market = "the contract stays closed" if is_closed else "the contract is halted until `instrument resume`"
    return Result(f"{outcome}, and is not paid; {market}", [*map(str, plan.changes)])


_PRICE = {"price`": 'allowed: decimal text such as "0.5", without a sign, up to 9 digits and 9 decimal places'}
_PATH = f"{PREFIX}/instruments/{{symbol}}"

RESULT_ROUTES = (
    Route("POST", f"{_PATH}/settle", settle_instrument, "market_operator", remedies=_PRICE),
    Route("POST", f"{_PATH}/withdraw-result", withdraw_result, "market_operator", in_safe_mode=True),
)
