"""Rejects a bust, a correction or a settlement that would overdraw a credit-checked member.

The command is tried on private decoders, which are restored from the log. The result therefore includes everything
that the ledger would book, such as fees. It is only advice, because members go on trading and withdrawing.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from decimal import Decimal
from typing import TypeVar

from ordinal.admin.context import Context
from ordinal.admin.ledger_accounts import read_available
from ordinal.admin.operator_peer import OperatorPeer, repeat_until_timeout
from ordinal.admin.plan import Plan
from ordinal.admin.replays import FindOverdrafts, TryAmendment
from ordinal.api.errors import ApiError
from ordinal.api.tasks import spawn
from ordinal.client.ledger_operator import call_ledger
from ordinal.errors import CommandError
from ordinal.exchange.ledger.risk import RiskDecoder
from ordinal.exchange.ledger.transactor.transactor import Transactor
from ordinal.exchange.matching.matcher import Matcher
from ordinal.exchange.partitioners.clearing_partitioner import ClearingPartitioner
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.ledger.names import trades_stream
from ordinal.exchange.records.ledger.trades import SettleContract
from ordinal.exchange.records.partitions import CLEARING
from ordinal.exchange.records.positions import End
from ordinal.exchange.records.tables import Problem
from ordinal.exchange.records.trading.entities import Participant, parse_decimal
from ordinal.exchange.records.trading.operator_commands import AmendTrade
from ordinal.exchange.reference.venue_state import VenueState
from ordinal.exchange.streams.api import LogError
from ordinal.exchange.telemetry.reasons import reason_of
from ordinal.exchange.telemetry.status import DecoderHostStatus, DecoderStatus, LedgerStatus, ProcessStatus
from ordinal.gateway.ledger_api.responses import Balances
from ordinal.polling import poll_statuses

LEDGER_WAIT_S = 5.0
"""How long a command waits for the ledger to book the trades that precede it. It is below the TIMEOUT_S of a poll."""
LISTED_OVERDRAFTS = 50

_REMEDY = "no money has moved; an administrator can repeat the command with `allow_overdraft` (--allow-overdraft)"

_Status = TypeVar("_Status", bound=ProcessStatus)


def list_checked(context: Context, state: VenueState) -> list[str]:
    """Return the participants that a command could overdraw."""
    names = (name for name, record in state.participants.items() if record.participant.credit_check)
    return list(names) if CLEARING in context.venue.partitions else []


async def check_amendment(context: Context, peer: OperatorPeer, partition: str, command: AmendTrade) -> None:
    """Raise ApiError if a bust or a correction would overdraw a checked member, or if that cannot be known."""
    state = await context.writer.log.update(peer)
    if checked := list_checked(context, state):
        with _convert_failures():
            end = await peer.partition_end(partition)
            if booking := await context.queries.run(TryAmendment(partition, end, encode(command), checked)):
                await _check_booking(context, peer, partition, booking, checked)


async def check_settlement(context: Context, peer: OperatorPeer, symbol: str, price: str) -> None:
    """Raise ApiError if a settlement would overdraw a checked member, or if that cannot be known."""
    state = context.writer.log.state
    if checked := list_checked(context, state):
        instrument = state.last_settings[symbol]
        booking = encode(SettleContract(instrument.base_asset, *parse_decimal(price)))
        with _convert_failures():
            await _check_booking(context, peer, instrument.partition, booking, checked)


async def check_announcement(context: Context, symbol: str) -> None:
    """Raise ApiError if a checked member could withdraw what it owes between an announcement and the payment."""
    state = context.writer.log.state
    with _convert_failures():
        available = await read_available(context.queries, list_checked(context, state))
    if debtors := [name for name, amounts in available.items() if Decimal(amounts.get(symbol, 0)) < 0]:
        problem = f"{symbol} has no max_price, so its short sellers could withdraw what they owe before the payment"
        names = ", ".join(debtors[:LISTED_OVERDRAFTS])
        key, remedy = "after_s", "omit it to pay at once"
        if state.last_settings[symbol].min_settlement_delay_s:
            key, remedy = "min_settlement_delay_s", "to pay at once, have an administrator remove it from the contract"
        raise ApiError("overdraft_not_allowed", f"{key}: {problem} ({names}); {remedy}\n{_REMEDY}")


async def find_checks_in_use(
    context: Context, peer: OperatorPeer, participants: Iterable[Participant]
) -> list[Problem]:
    """Return a problem for each participant whose credit check would end while it has a collateralized position.

    A fill can still create a position just after this check. The ledger then locks its collateral as usual, and the
    matcher accepts no further order in the contract.
    """
    state = context.writer.log.state
    contracts = [symbol for symbol, it in state.instruments.items() if it.instrument.max_price is not None]
    checked = {name for name, it in state.participants.items() if it.participant.credit_check} if contracts else set()
    names = [it.name for it in participants if it.name in checked and not it.credit_check]
    if not names:
        return []
    try:
        await _wait_for_ledger(peer)
        available = await read_available(context.queries, names)
    except (ApiError, CommandError, LogError):
        reasons = dict.fromkeys(names, "the ledger is not current, because it may have a position; retry later")
    else:
        reasons = {
            name: f"it has a position of {amounts[symbol]} in {symbol}; close or settle that first"
            for name, amounts in available.items()
            for symbol in contracts
            if Decimal(amounts.get(symbol, 0))
        }
    return [
        Problem(f"participant[{name}].credit_check", f"false is not allowed while {reason}", is_conflict=True)
        for name, reason in reasons.items()
    ]


async def find_early_moves(context: Context, peer: OperatorPeer, plan: Plan) -> list[Problem]:
    """Return a problem for each collateralized contract that a plan moves while the ledger may lack some of its trades.

    The ledger could otherwise book trades of the new partition, or the settlement, before them. It would then lock and
    pay for positions that do not exist. The plan has locked the contract's halt, so no further trade can follow.
    """
    listed = context.writer.log.state.last_settings
    keys = [
        change.key
        for symbol, _, changes in plan.interruptions
        for change in changes
        if listed[symbol].max_price is not None and change.key.endswith(".partition")
    ]
    if keys:
        try:
            await _wait_for_ledger(peer)
        except (ApiError, CommandError, LogError):
            message = (
                "cannot change while the ledger is not current, because it must book the trades first; retry later"
            )
            return [Problem(key, message, is_conflict=True) for key in keys]
    return []


async def find_lines_in_use(context: Context, peer: OperatorPeer, dropped: Mapping[str, list[str]]) -> list[Problem]:
    """Return a problem for each dropped credit line that a balance or an open order uses, or may use.

    `dropped` has the assets of the lines, by participant.
    """
    if not dropped or not context.venue.has_ledger:
        return []
    lines = [(name, asset) for name, assets in dropped.items() for asset in assets]
    try:
        await _wait_for_ledger(peer)
        available = await read_available(context.queries, dropped)
    except (ApiError, CommandError, LogError):
        uses = dict.fromkeys(lines, "may be in use, because the ledger is not current")
    else:
        amounts = {(name, asset): available.get(name, {}).get(asset, "0") for name, asset in lines}
        uses = {line: f"is in use for {it[1:]} {line[1]}" for line, it in amounts.items() if it.startswith("-")}
    remedy = "state its value, or repeat the command with `allow_overdraft` (--allow-overdraft) or `confirm`"
    problems = []
    for (name, asset), use in uses.items():
        line = context.writer.log.state.participants[name].participant.credit_lines[asset]
        message = f"omitted, which would drop a line of {line} that {use}; {remedy}"
        problems.append(Problem(f"participant[{name}].credit_lines.{asset}", message, is_conflict=True))
    return problems


async def read_booked_balances(context: Context, name: str, await_blocks: bool = False) -> Balances | None:
    """Return an account's balances once the ledger has booked everything so far, or None if there is no such account.

    With `await_blocks`, the risk decoder must have relayed everything too. Raises ApiError if either does not catch up.
    """
    services = [process.name for process in context.venue.processes_running("ledger")]
    if not services:
        raise ApiError("conflict", "this needs a ledger with its service, and the venue has none; nothing was changed")
    async with context.connect() as peer:
        try:
            end = await _wait_for_ledger(peer)
            async with asyncio.timeout(LEDGER_WAIT_S):
                if await_blocks:
                    await _wait_for_decoder(peer, RiskDecoder.kind, CLEARING)
                # Of several services, only one may be current.
                service = await _wait_for_any(peer, services, LedgerStatus, lambda it: it.ready and it.position >= end)
            return await call_ledger(peer.config, [service.name], lambda it: it.get_balances(name), LEDGER_WAIT_S)
        except (ApiError, LogError, TimeoutError) as error:
            if isinstance(error, ApiError) and error.code == "unknown_account":
                return None
            problem = f"the balances of {name} are not known, because the ledger is not current"
            raise ApiError("not_ready", f"{problem}; nothing was changed, so retry later") from error


@contextmanager
def _convert_failures() -> Iterator[None]:
    try:
        yield
    except (CommandError, LogError) as error:
        raise _explain_unknown(reason_of(error)) from error


def _explain_unknown(reason: str) -> ApiError:
    problem = f"the ledger is not current ({reason}), so this may overdraw a credit-checked member"
    return ApiError("overdraft_not_allowed", f"{problem}\n{_REMEDY}")


async def _check_booking(
    context: Context, peer: OperatorPeer, partition: str, booking: bytes, checked: list[str]
) -> None:
    """Raise ApiError if `booking`, a record for a partition's `trades` stream, would cause or deepen an overdraft."""
    end = await _wait_for_ledger(peer)
    if overdrafts := await context.queries.run(FindOverdrafts(partition, end, booking, checked)):
        listed = [f"{member} by {amount} {asset}" for member, amount, asset in overdrafts]
        more = f" and {len(listed) - LISTED_OVERDRAFTS} more" if len(listed) > LISTED_OVERDRAFTS else ""
        problem = f"this would overdraw {', '.join(listed[:LISTED_OVERDRAFTS])}{more}"
        raise ApiError("overdraft_not_allowed", f"{problem}\n{_REMEDY}")


async def _wait_for_ledger(peer: OperatorPeer) -> End:
    """Wait until the ledger has booked every trade so far. Return the end of the clearing partition at that time."""
    waiting_for = ""
    try:
        async with asyncio.timeout(LEDGER_WAIT_S):
            for partition in peer.venue.symbol_partitions:
                waiting_for = f"the matcher of {partition}"
                await _wait_for_decoder(peer, Matcher.kind, partition)
                waiting_for = f"the clearing partitioner of {partition}"
                clearer = await _wait_for_decoder(peer, ClearingPartitioner.kind, partition)
                assert clearer.emitted is not None
                async for _ in repeat_until_timeout():
                    if (await peer.stream_ends(CLEARING)).get(trades_stream(partition), 0) >= clearer.emitted:
                        break
            waiting_for, end = "the transactor", await peer.partition_end(CLEARING)
            await _wait_for_decoder(peer, Transactor.kind, CLEARING)
            if services := [process.name for process in peer.venue.processes_running("ledger")]:
                waiting_for = "the ledger service"
                await _wait_for_any(peer, services, LedgerStatus, lambda it: it.ready and it.position >= end)
    except TimeoutError:
        raise _explain_unknown(f"{waiting_for} did not catch up within {LEDGER_WAIT_S:g} s") from None
    return end


async def _wait_for_decoder(peer: OperatorPeer, kind: str, partition: str) -> DecoderStatus:
    """Return the status of the first replica that has applied the records that are sequenced now."""
    end = await peer.partition_end(partition)

    def list_current(host: DecoderHostStatus) -> list[DecoderStatus]:
        return [it for it in host.decoders if (it.kind, it.partition) == (kind, partition) and it.position >= end]

    hosts = (
        process.name
        for process in peer.venue.processes_running("decoders")
        if any((role.kind, role.partition) == (kind, partition) for role in process.roles)
    )
    return list_current(await _wait_for_any(peer, hosts, DecoderHostStatus, list_current))[0]


async def _wait_for_any(
    peer: OperatorPeer, names: Iterable[str], kind: type[_Status], is_current: Callable[[_Status], object]
) -> _Status:
    """Return the first current status. Each process is polled by itself, so that a stuck one delays nothing."""
    found: asyncio.Queue[_Status | Exception] = asyncio.Queue()

    async def poll(name: str) -> None:
        async for _ in repeat_until_timeout():
            status = (await poll_statuses(peer.statuses, [name], kind)).get(name)
            if status is not None and is_current(status):
                found.put_nowait(status)
                return

    polls = [spawn(poll(name), found.put_nowait) for name in names]
    try:
        if isinstance(first := await found.get(), Exception):
            raise first
        return first
    finally:
        for task in polls:
            task.cancel()
        await asyncio.gather(*polls, return_exceptions=True)
