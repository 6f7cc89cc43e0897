"""Closes an overdrawn member's position with an IOC order (docs/internals/credit.md, close-outs).

Docstrings of handlers appear in the OpenAPI document.
"""

import re
import time
from collections.abc import Container
from contextlib import suppress
from decimal import Decimal, localcontext
from typing import NamedTuple

from exchange.record_text import quantity_text
from exchange.records.partitions import SESSION
from exchange.records.trading import operator_commands
from exchange.records.trading.entities import (
    Instrument,
    find_recipient,
    find_token_name,
    name_close_out_session,
)
from exchange.records.trading.ids import format_order_id
from exchange.records.trading.operator_commands import DECIMAL_PATTERN, CloseOut
from exchange.records.trading.order_entry import Side
from exchange.records.trading.trade_tape import (
    CommandRejected,
    InputRejected,
    OrderCanceled,
    TapePayload,
    Trade,
)
from exchange.reference.venue_state import VenueState
from exchange.runtime.remedies import format_command
from exchange.runtime.times import UtcNs
from gateway.messages.value_texts import average_price
from ordinal.admin.attribution import encode_checked
from ordinal.admin.context import ByName, Context, find_instrument, find_participant
from ordinal.admin.credit.overdrafts import read_booked_balances
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.plans.writer import refuse_outdated
from ordinal.api.admin_messages import CloseOutOrder, Result
from ordinal.api.errors import ApiError
from ordinal.api.ledger.responses import Balances
from ordinal.config.process_plan import OPERATOR
from ordinal.errors import CommandError, RejectedError, UsageError

_STREAM = operator_commands.emergency_stream(f"{OPERATOR}/close-out")
_DIGITS = 80
"""The precision of Decimal arithmetic here. It is enough for exact sums of the ledger's 128-bit amounts."""


class BalanceReading(NamedTuple):
    """A member's balances, read at `time`. They include all trades before position `end` of the symbol partition."""

    balances: Balances
    end: int
    time: UtcNs


async def close_out_participant(context: Context, parameters: ByName, body: CloseOutOrder) -> Result:
    """Enter an IOC order that sells an overdrawn member's long position, or buys its short position back.

    The member gets the reports. Its freeze and its kill switch do not prevent the order, but a halt does. The response
    says how much has traded, which may be nothing.
    """
    for key, value in (("price", body.price), ("quantity", body.quantity)):
        if value is not None and not (re.match(DECIMAL_PATTERN, value) and value.strip("0.")):
            raise UsageError(f'{key}: {value!a} is not allowed; pass a positive decimal number, such as "10" or "0.85"')
    name = parameters.name
    async with context.connect() as peer:
        state = await context.writer.log.update(peer)
        refuse_outdated(peer.venue, state)
        find_participant(state, name)
        partition = find_instrument(state, body.symbol).partition
        if not state.participants[name].participant.credit_check:
            raise ApiError("conflict", f"{name} is not credit-checked, so it is never overdrawn")
        # Open the close-out stream in every partition, as a lock, so that only one close-out runs at a time. Two
        # partitions can trade the same asset.
        for each in context.venue.symbol_partitions:
            await peer.open(each, _STREAM)
        used = await list_used_sessions(peer)
        end = await peer.partition_end(partition)
        balances = await read_booked_balances(context, name, await_blocks=True) or Balances(name, {})
        command = build_close_out(state, BalanceReading(balances, end, time.time_ns()), body, context.who, used)
        confirmation = await peer.publish(
            partition, _STREAM, [encode_checked(command)], await_matcher=True, is_response=_ends_order
        )
        if confirmation.rejection:
            raise RejectedError(confirmation.rejection)
    outcome = _describe_order(partition, command, confirmation.response)
    lines = [f"{outcome}: {confirmation.location}", await _describe_debt(context, name)]
    if (recipient := find_recipient(command.session)) and (recipient not in used or recipient in state.disabled):
        lines.append(f"WARNING: no enabled order-entry session of {name} has ever logged on, so inform {name} yourself")
    return Result("\n".join(lines))


async def list_used_sessions(peer: OperatorPeer) -> set[str]:
    """Return the sessions that have ever logged on. A session gets no report from before its first Logon."""
    return {name for name, end in (await peer.stream_ends(SESSION)).items() if end}


def build_close_out(
    state: VenueState, reading: BalanceReading, order: CloseOutOrder, who: str, used_sessions: Container[str]
) -> CloseOut:
    """Return the command for the matcher. Raises ApiError if the balances do not allow the order."""
    balances, instrument = reading.balances, find_instrument(state, order.symbol)
    name = balances.account
    if not balances.overdrawn:
        raise ApiError("conflict", f"{name} is not overdrawn; a close-out is only for an overdrawn member")
    with localcontext(prec=_DIGITS):
        position = _find_position(balances, instrument)
        largest = abs(position) // Decimal(instrument.lot) * Decimal(instrument.lot)
        cash = _find_cash(balances, instrument.quote_asset)
    if not largest:
        problem = f"{name} has no position of a whole lot in {instrument.base_asset}, apart from any holds"
        raise ApiError("conflict", f"symbol: {problem}; choose an instrument that it holds")
    if order.quantity is not None and Decimal(order.quantity) > largest:
        problem = f"{order.quantity} exceeds the position of {name}"
        raise ApiError("conflict", f"quantity: {problem}; allowed: at most {largest:f}")
    recipient = _select_recipient(state, name, used_sessions)
    return CloseOut(
        participant=name,
        session=name_close_out_session(recipient),
        symbol=order.symbol,
        side=Side.SELL if position > 0 else Side.BUY,
        price=order.price,
        quantity=order.quantity or f"{min(largest, Decimal(instrument.largest_order)):f}",
        cash=f"{cash:f}",
        read_end=reading.end,
        read_at=reading.time,
        who=who,
        why=order.why,
        account=_select_account(state, name, recipient),
    )


def _find_position(balances: Balances, instrument: Instrument) -> Decimal:
    """Return the net position to close: negative if short, and otherwise the amount free of holds and collateral."""
    if (balance := balances.balances.get(instrument.base_asset)) is None:
        return Decimal(0)
    total = Decimal(balance.total)
    return total if total < 0 else max(Decimal(0), total - Decimal(balance.held) - Decimal(balance.collateral))


def _find_cash(balances: Balances, asset: str) -> Decimal:
    """Return the cash that a buy may spend.

    Funds that are reserved for orders count as free. An overdrawn account is blocked, so its orders are canceled.
    """
    if (it := balances.balances.get(asset)) is None:
        return Decimal(0)
    return max(Decimal(0), Decimal(it.total) - Decimal(it.held) - Decimal(it.collateral) + Decimal(it.credit_line))


def _select_recipient(state: VenueState, name: str, used_sessions: Container[str]) -> str:
    """Return the FIX session that gets the reports, or "". If several got them, a member could book a fill twice."""

    def rank(comp_id: str) -> tuple[bool, bool, bool, str]:
        is_read_only = state.sessions[comp_id].session.read_only
        return comp_id not in used_sessions, comp_id in state.disabled, is_read_only, comp_id

    candidates = (
        comp_id
        for comp_id, it in state.sessions.items()
        if it.session.participant == name and it.session.purpose == "order_entry" and find_token_name(comp_id) is None
    )
    return min(candidates, key=rank, default="")


def _select_account(state: VenueState, name: str, recipient: str) -> str | None:
    """Return the Account(1) that the member's own order would have, so that the account's drop copy gets the fills."""
    if recipient and (account := state.sessions[recipient].session.default_account):
        return account
    registered = [account for account, it in state.accounts.items() if it.account.participant == name]
    return registered[0] if len(registered) == 1 else None


def _ends_order(record: TapePayload) -> bool:
    """Return whether a tape record that a close-out has caused is its outcome: a last fill, a cancel or a reject.

    The same command can also cause records about other orders, such as expiries and triggered stops.
    """
    if isinstance(record, Trade):
        return record.taker.order_position == record.cause and not record.taker.leaves_qty
    if isinstance(record, OrderCanceled):
        return record.order_position == record.cause
    return isinstance(record, CommandRejected | InputRejected)


def _describe_order(partition: str, command: CloseOut, last: TapePayload | None) -> str:
    assert isinstance(last, Trade | OrderCanceled)
    totals = last.taker if isinstance(last, Trade) else last
    verb, filled = "bought" if command.side is Side.BUY else "sold", quantity_text(totals.cum_qty, last.units)
    price = f"an average of {average_price(totals.notional, totals.cum_qty, last.units)}"
    terms = f"at {price}" if totals.cum_qty else f"because no order was within the limit {command.price}"
    order_id = format_order_id(partition, last.cause)
    return f"{command.participant} {verb} {filled} of {command.quantity} {command.symbol} {terms}, in order {order_id}"


async def _describe_debt(context: Context, name: str) -> str:
    """Say what the member still owes. The order has already executed, so a failure to read the debt is not an error."""
    with suppress(ApiError, CommandError):
        if (balances := await read_booked_balances(context, name)) is not None:
            debts = ", ".join(f"{amount} {asset}" for asset, amount in balances.overdrawn.items())
            return f"{name} is still overdrawn by {debts}" if debts else f"{name} is no longer overdrawn"
    return f"the ledger has not booked it yet; see `{format_command('ledger', 'overdrawn')}`"
