"""The routes of the operator API that command the market or repair the venue.

A command completes once it is durable and its recipient has confirmed it: a matcher on the trade tape, a gateway in its
status. Docstrings appear in the OpenAPI document.
"""

import re
from fractions import Fraction

from exchange.hosting.status_client import open_status_client
from exchange.record_text import price_text
from exchange.records.partitions import COMMAND
from exchange.records.platform import epochs
from exchange.records.trading import operator_commands
from exchange.records.trading.operator_commands import (
    DECIMAL_PATTERN,
    AmendTrade,
    CancelOnBehalf,
    InstrumentHalted,
    InstrumentResumed,
    KillScope,
    KillSwitchSet,
    OperatorCommand,
    PhaseSet,
    SessionReset,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.trade_tape import Trade
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import reason_of
from exchange.streams.api import LogError
from ordinal.admin.attribution import Attribution, encode_checked
from ordinal.admin.context import (
    ByCompId,
    ByName,
    BySymbol,
    Context,
    find_participant,
    find_partition,
    find_session,
    wait_for_gateways,
)
from ordinal.admin.controls.budgets import reset_budgets
from ordinal.admin.controls.emergency import run_emergency_command
from ordinal.admin.controls.pending import lift_command
from ordinal.admin.credit.close_out import close_out_participant
from ordinal.admin.credit.overdrafts import check_amendment
from ordinal.admin.maintenance.activation import ReplicaPair, activate
from ordinal.admin.maintenance.clock import accept_clock
from ordinal.admin.maintenance.loss import check_local_engine
from ordinal.admin.maintenance.quarantine import QuarantineTarget, interrupt_replicas, quarantine
from ordinal.admin.operator_peer import Authority, Confirmation, OperatorPeer
from ordinal.admin.plans.writer import refuse_outdated
from ordinal.admin.queries.extensions import describe_extensions
from ordinal.admin.queries.replays import FindDamage
from ordinal.admin.queries.trade_lookup import find_trade
from ordinal.admin.results.payments import report_held_payments, restart_delays_afterwards
from ordinal.admin.results.result_routes import withdraw_halted_result
from ordinal.api.admin_messages import (
    PREFIX,
    AcceptDamage,
    Activate,
    Command,
    CorrectTrade,
    Halt,
    MoveFunds,
    Quarantine,
    Result,
    SetPhase,
)
from ordinal.api.errors import ApiError
from ordinal.api.schemas import Request
from ordinal.config.process_plan import OPERATOR, peer_config
from ordinal.errors import CheckFailedError, CommandError, RejectedError, UnreachableError, UsageError
from ordinal.history.venue_log import parse_order_id, parse_trade_id
from ordinal.http.routes import Route

_FAR_PERCENT = 10
"""The percentage by which a correction may change a trade's price without `confirm`."""
_CANCEL_STREAM = operator_commands.emergency_stream(f"{OPERATOR}/cancel")
"""The spare stream for an operator's cancel, used while the `operator` stream is busy.

A move of an instrument holds the `operator` stream for as long as it replays a book.
"""


class _ByOrderId(Request, frozen=True):
    order_id: str


class _ByTradeId(Request, frozen=True):
    trade_id: str


async def _send_to_matcher(peer: OperatorPeer, partition: str, command: OperatorCommand, *spares: str) -> str:
    """Publish a command, wait for the matcher and return the position as text. Raises RejectedError."""
    return (await _confirm(peer, partition, command, *spares)).location


async def _confirm(peer: OperatorPeer, partition: str, command: OperatorCommand, *spares: str) -> Confirmation:
    payload = encode_checked(command)
    stream = await peer.open(partition, operator_commands.STREAM, spares)
    confirmation = await peer.publish(partition, stream, [payload], await_matcher=True)
    if confirmation.rejection:
        raise RejectedError(confirmation.rejection)
    return confirmation


async def _change_phase(
    peer: OperatorPeer, state: VenueState, partition: str, command: PhaseSet | InstrumentResumed
) -> str:
    """Act like `_send_to_matcher`, and add a line for each auction that is extended instead of ending."""
    confirmation = await _confirm(peer, partition, command)
    wanted = command.phase if isinstance(command, PhaseSet) else None
    extensions = await describe_extensions(peer, state, partition, confirmation.positions[0], wanted)
    return "\n".join([confirmation.location, *extensions])


async def halt_instrument(context: Context, parameters: BySymbol, body: Halt) -> Result:
    """Halt an instrument. New orders are rejected until it is resumed; resting orders can still be canceled.

    A contract's announced result is withdrawn, even if the contract is halted already.
    `why` is public: market data shows it as the reason for the halt.
    """
    who = f"{context.who} (by {body.by})" if body.by else context.who
    command = InstrumentHalted(parameters.symbol, who, body.why)
    try:
        message = await run_emergency_command(context.deployment, command, context.names, context.authorize)
    except RejectedError:
        if (withdrawal := await withdraw_halted_result(context, command)) is None:
            raise
        return withdrawal
    if (withdrawal := await withdraw_halted_result(context, command)) is None:
        return Result(message)
    return Result(f"{message}\n{withdrawal.message}", withdrawal.changes)


async def resume_instrument(context: Context, parameters: BySymbol, body: Command) -> Result:
    """Resume a halted instrument, in the scheduled phase. A halt that is still pending is removed."""
    symbol = parameters.symbol
    command = InstrumentResumed(symbol, context.who, body.why)
    encode_checked(command)  # validate first, so that an invalid command cannot remove a pending halt

    async def resume() -> str:
        async with context.connect() as peer:
            state = await context.writer.log.update(peer)
            return f"{symbol} resumed: {await _change_phase(peer, state, find_partition(state, symbol), command)}"

    return Result(await lift_command(context.deployment, InstrumentHalted(symbol, context.who, body.why), resume))


async def set_phase(context: Context, parameters: Request, body: SetPhase) -> Result:
    """Set the trading phase until the next scheduled transition. Naming a halted instrument ends its halt.

    A reject does not stop the remaining commands. It is an error only if no command has taken effect.
    """
    phase, name = TradingPhase[body.phase.upper()], body.phase.replace("_", "-")
    if body.duration_s and not phase.is_auction:
        raise UsageError(f"duration_s (--for): {name} is not an auction; omit it")
    lines: list[str] = []
    is_applied = False
    async with context.connect() as peer:
        state = await context.writer.log.update(peer)
        targets: list[tuple[str, str | None]] = [(find_partition(state, it), it) for it in dict.fromkeys(body.symbols)]
        for partition, symbol in targets or [(partition, None) for partition in context.venue.symbol_partitions]:
            command = PhaseSet(symbol, phase, body.duration_s, context.who, body.why)
            peer.authority = Authority(context.authorize)
            try:
                outcome = await _change_phase(peer, state, partition, command)
            except RejectedError as error:
                lines += error.lines
            except ApiError as error:
                raise ApiError(error.code, "\n".join([*lines, error.message])) from error
            except (CheckFailedError, UnreachableError) as error:
                raise (CheckFailedError if is_applied else type(error))([*lines, *error.lines]) from error
            else:
                lines.append(f"{symbol or 'instruments that are not halted'} set to {name}: {outcome}")
                is_applied = True
    if not is_applied:
        raise RejectedError(lines or "the venue has no market")
    return Result("\n".join(lines))


async def cancel_order(context: Context, parameters: _ByOrderId, body: Command) -> Result:
    """Cancel an order on behalf of its member."""
    partition, position = parse_order_id(context.venue, parameters.order_id)
    async with context.connect() as peer:
        command = CancelOnBehalf(position, context.who, body.why)
        location = await _send_to_matcher(peer, partition, command, _CANCEL_STREAM)
    return Result(f"{parameters.order_id} canceled: {location}")


async def bust_trade(context: Context, parameters: _ByTradeId, body: MoveFunds) -> Result:
    """Bust a trade. The ledger reverses it, and no quantity returns to the book. A bust is final."""
    partition, cause, number = parse_trade_id(context.venue, parameters.trade_id)
    command = AmendTrade(cause, number, None, "0", context.who, body.why)
    return Result(f"{parameters.trade_id} busted: {await _amend_trade(context, partition, command, body)}")


async def correct_trade(context: Context, parameters: _ByTradeId, body: CorrectTrade) -> Result:
    """Correct the price of a trade, or lower its quantity. A price more than 10% from the trade's needs `confirm`."""
    if body.price is None and body.quantity is None:
        raise UsageError("correct: nothing to change; give a price, a quantity or both")
    for key, value in (("price", body.price), ("quantity", body.quantity)):
        if value is not None and not (re.match(DECIMAL_PATTERN, value) and value.strip("0.")):
            remedy = "pass a positive decimal number, or use `bust` to remove the trade"
            raise UsageError(f"{key}: {value!a} is not allowed; {remedy}")
    partition, cause, number = parse_trade_id(context.venue, parameters.trade_id)
    command = AmendTrade(cause, number, body.price, body.quantity, context.who, body.why)
    return Result(f"{parameters.trade_id} corrected: {await _amend_trade(context, partition, command, body)}")


async def _amend_trade(context: Context, partition: str, command: AmendTrade, body: MoveFunds) -> str:
    encode_checked(command)  # validate the command before the checks use it
    async with context.amending.take_turn(context.who), context.connect() as peer:
        trade: Trade | LogError | None
        try:
            trade = await find_trade(peer, partition, command)
        except LogError as error:  # retention has removed the trade, but the matcher may still remember it
            trade = error
        if trade is None:
            return await _send_to_matcher(peer, partition, command)  # the matcher rejects it, and says why
        if isinstance(body, CorrectTrade) and body.price is not None and not body.confirm:
            _check_near_trade(trade, body.price)
        if not body.allow_overdraft:
            await check_amendment(context, peer, partition, command, trade)
        symbol = trade.symbol if isinstance(trade, Trade) else None
        try:
            location = await _send_to_matcher(peer, partition, command)
        # This may be the retry of a command that was applied, but interrupted before it had copied the net positions.
        except RejectedError:
            await _carry_positions(context, peer, partition, symbol)
            raise
        await _carry_positions(context, peer, partition, symbol)
        return location


async def _carry_positions(context: Context, peer: OperatorPeer, partition: str, symbol: str | None) -> None:
    try:
        await context.writer.carry_positions(peer, partition, symbol)
    except (CommandError, ConnectionError, TimeoutError) as error:
        problem = f"an instrument has moved from {partition}, and its new partition may lack the new positions"
        raise CheckFailedError(f"recorded, but {problem}: {reason_of(error)}; repeat the command") from error


def _check_near_trade(trade: Trade | LogError, price: str) -> None:
    remedy = "if it is right, repeat the command with `confirm` (--confirm)"
    if isinstance(trade, LogError):
        raise ApiError("confirmation_required", f"price: the log no longer has the trade; {remedy}")
    traded = price_text(trade.price, trade.units)
    if abs(Fraction(price) - Fraction(traded)) * 100 > _FAR_PERCENT * Fraction(traded):
        problem = f"{price} is more than {_FAR_PERCENT}% from the trade's price {traded}"
        raise ApiError("confirmation_required", f"price: {problem}; {remedy}")


async def _set_kill_switch(context: Context, scope: KillScope, name: str, active: bool, body: Command) -> Result:
    command = KillSwitchSet(scope, name, active, context.who, body.why)
    return Result(await run_emergency_command(context.deployment, command, context.names, context.authorize))


async def kill_session(context: Context, parameters: ByCompId, body: Command) -> Result:
    """Cancel all orders of a session, and reject its new orders and replaces."""
    return await _set_kill_switch(context, KillScope.SESSION, parameters.comp_id, active=True, body=body)


async def unkill_session(context: Context, parameters: ByCompId, body: Command) -> Result:
    """Lift the kill switch of a session."""
    return await _set_kill_switch(context, KillScope.SESSION, parameters.comp_id, active=False, body=body)


async def kill_participant(context: Context, parameters: ByName, body: Command) -> Result:
    """Cancel all orders of a participant, and reject its new orders and replaces."""
    return await _set_kill_switch(context, KillScope.PARTICIPANT, parameters.name, active=True, body=body)


async def unkill_participant(context: Context, parameters: ByName, body: Command) -> Result:
    """Lift the kill switch of a participant."""
    return await _set_kill_switch(context, KillScope.PARTICIPANT, parameters.name, active=False, body=body)


async def kill_venue(context: Context, parameters: Request, body: Command) -> Result:
    """Cancel all orders of the venue, reject new orders and replaces, and hold the payments of announced results."""
    result = await _set_kill_switch(context, KillScope.VENUE, "", active=True, body=body)
    return Result("\n".join([result.message, *await report_held_payments(context)]))


async def unkill_venue(context: Context, parameters: Request, body: Command) -> Result:
    """Lift the kill switch of the venue. Those of sessions and participants stay active.

    The delay of each announced result that is overdue starts again.
    """
    async with restart_delays_afterwards(context) as lines:
        result = await _set_kill_switch(context, KillScope.VENUE, "", active=False, body=body)
    return Result("\n".join([result.message, *lines]))


async def reset_session(context: Context, parameters: ByCompId, body: Command) -> Result:
    """Reset both sequence numbers of a FIX session to 1. A connected client is logged out first."""
    comp_id, stream = parameters.comp_id, operator_commands.STREAM
    payload = encode_checked(SessionReset(comp_id, context.who, body.why))
    async with context.connect() as peer:
        partition = find_session(await context.writer.log.update(peer), comp_id).home_partition
        await peer.open(partition, stream)
        confirmation = await peer.publish(partition, stream, [payload])
        location, end = confirmation.location, peer.end(partition, stream)
        # A gateway that has just started reports None until it knows the end of the command stream.
        await wait_for_gateways(peer, location, lambda status: (status.operator[partition] or 0) >= end)
    return Result(f"{comp_id} sequence numbers reset to 1: {location}")


async def quarantine_record(context: Context, parameters: Request, body: Quarantine) -> Result:
    """Skip a poison record that crashes both replicas of a decoder, or that they never finish."""
    target = QuarantineTarget(body.decoder, body.partition, body.position)
    context.authorize()
    # Interrupt before connecting. If the replica shares the sequencer's process, the record blocks the sequencer too.
    async with open_status_client(peer_config(context.venue, context.data_dir, OPERATOR)) as client:
        await interrupt_replicas(context.venue, client, target)
    async with context.connect() as peer:
        state = await context.writer.log.update(peer)
        return Result(await quarantine(peer, context.queries, state, target, context.who, body.why))


async def reset_participant_budgets(context: Context, parameters: ByName, body: Command) -> Result:
    """Start a participant's credit budgets afresh, as is necessary after a quarantine. Its open orders are canceled."""
    name = parameters.name
    async with context.connect() as peer:
        state = await context.writer.log.update(peer)
        find_participant(state, name)
        if not context.venue.has_ledger or not context.venue.symbol_partitions:
            raise UsageError("the venue has no credit budgets, which need a market and a ledger")
        refuse_outdated(peer.venue, state)
        locations = await reset_budgets(peer, name, Attribution(context.who, body.why))
    return Result(f"budgets of {name} reset: {', '.join(locations)}")


async def activate_version(context: Context, parameters: Request, body: Activate) -> Result:
    """Switch both replicas of a decoder to the installed version. Restart the monitor after installing it."""
    pair = ReplicaPair(body.decoder, body.partition)
    async with context.connect() as peer:
        return Result(await activate(peer, context.queries, pair, body.version, context.who, body.why, body.lost_node))


async def accept_system_clock(context: Context, parameters: Request, body: Command) -> Result:
    """Declare the system clock correct, and set venue time to it, forwards or backwards."""
    attribution = Attribution(context.who, body.why)
    return Result(await accept_clock(context.venue, context.data_dir, attribution, context.authorize))


async def accept_damage(context: Context, parameters: Request, body: AcceptDamage) -> Result:
    """Accept the loss of the damaged records in a log segment that cannot be restored."""
    check_local_engine(context.venue, "accept-damage")
    segment = await context.queries.run(FindDamage(body.file))
    name, ranges = segment.name, segment.ranges
    payloads = [encode_checked(epochs.DamageAccepted(name, it.offset, it.end, context.who, body.why)) for it in ranges]
    async with context.connect() as peer:
        await peer.open(COMMAND, epochs.DAMAGE_STREAM)
        confirmation = await peer.publish(COMMAND, epochs.DAMAGE_STREAM, payloads)
    segment.accept()  # only once the decision is durable
    size = sum(lost.end - lost.offset for lost in ranges)
    return Result(f"loss of {size} bytes in {name} accepted: {confirmation.location}")


URGENT_HANDLERS = (halt_instrument, kill_session, kill_participant, kill_venue, cancel_order)
"""The handlers of the urgent commands, which stop trading.

They run no queries of the log, and an author's other unfinished requests do not count against their limit. Repeating
one does no harm, so they run even if their idempotency key cannot be stored.
"""

COMMAND_ROUTES = (
    Route("POST", f"{PREFIX}/instruments/{{symbol}}/halt", halt_instrument, "market_operator", in_safe_mode=True),
    Route("POST", f"{PREFIX}/instruments/{{symbol}}/resume", resume_instrument, "market_operator"),
    Route("POST", f"{PREFIX}/phase", set_phase, "market_operator"),
    Route("POST", f"{PREFIX}/orders/{{order_id}}/cancel", cancel_order, "market_operator", in_safe_mode=True),
    Route("POST", f"{PREFIX}/trades/{{trade_id}}/bust", bust_trade, "administrator"),
    Route("POST", f"{PREFIX}/trades/{{trade_id}}/correct", correct_trade, "administrator"),
    Route("POST", f"{PREFIX}/sessions/{{comp_id}}/kill", kill_session, "market_operator", in_safe_mode=True),
    Route("POST", f"{PREFIX}/sessions/{{comp_id}}/unkill", unkill_session, "administrator"),
    Route("POST", f"{PREFIX}/participants/{{name}}/kill", kill_participant, "market_operator", in_safe_mode=True),
    Route("POST", f"{PREFIX}/participants/{{name}}/unkill", unkill_participant, "administrator"),
    Route("POST", f"{PREFIX}/venue/kill", kill_venue, "market_operator", in_safe_mode=True),
    Route("POST", f"{PREFIX}/venue/unkill", unkill_venue, "administrator"),
    Route("POST", f"{PREFIX}/sessions/{{comp_id}}/reset", reset_session, "market_operator"),
    Route("POST", f"{PREFIX}/quarantine", quarantine_record, "administrator"),
    Route("POST", f"{PREFIX}/participants/{{name}}/reset-budgets", reset_participant_budgets, "administrator"),
    Route("POST", f"{PREFIX}/participants/{{name}}/close-out", close_out_participant, "administrator"),
    Route("POST", f"{PREFIX}/activate", activate_version, "administrator"),
    Route("POST", f"{PREFIX}/accept-clock", accept_system_clock, "administrator"),
    Route("POST", f"{PREFIX}/accept-damage", accept_damage, "administrator"),
)
