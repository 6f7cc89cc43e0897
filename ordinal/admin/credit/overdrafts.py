"""Rejects a bust, a correction or a settlement that would overdraw a credit-checked member.

The check waits until the ledger has booked all trades so far. It then adds the amounts that the command would move to
the booked balances. The result is an estimate: it includes the fees at the trade's rates, but ignores fee functions and
amounts below a minor unit. It is no guarantee either, because members go on trading and withdrawing (decision 253).

Three other checks are here because they too wait for the ledger. They apply when a credit check is turned off, when a
credit line is dropped, and when a contract moves to another partition.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from fractions import Fraction

from exchange.hosting.polling import poll_statuses
from exchange.ledger.risk import RiskDecoder
from exchange.ledger.transactor.transactor import Transactor
from exchange.matching.matcher import Matcher
from exchange.partitioners.clearing_partitioner import ClearingPartitioner
from exchange.records.codec import decimal_text
from exchange.records.ledger.names import TRANSACTIONS, trades_stream
from exchange.records.partitions import CLEARING
from exchange.records.positions import End
from exchange.records.tables import Problem
from exchange.records.trading.entities import Participant
from exchange.records.trading.fees import apply_rate
from exchange.records.trading.operator_commands import AmendTrade
from exchange.records.trading.order_entry import Side
from exchange.records.trading.trade_tape import Trade, TradeAmended
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import spawn
from exchange.streams.api import LogError
from exchange.telemetry.status import DecoderHostStatus, DecoderStatus, LedgerStatus, ProcessStatus
from ordinal.admin.context import Context
from ordinal.admin.operator_peer import OperatorPeer, repeat_until_timeout
from ordinal.admin.plans.plan import Plan
from ordinal.admin.queries.ledger_accounts import read_balances
from ordinal.admin.queries.replays import BalancesByAccount
from ordinal.admin.queries.trade_lookup import find_latest_terms
from ordinal.api.errors import ApiError
from ordinal.api.ledger.responses import Balances
from ordinal.client.ledger_operator import call_ledger, find_balances
from ordinal.errors import CommandError, UnreachableError

LEDGER_WAIT_S = 5.0
"""How long a command waits for the ledger to book the earlier trades. It must be below the polls' TIMEOUT_S."""
LISTED_OVERDRAFTS = 50

_REMEDY = "no money has moved; an administrator can repeat the command with `allow_overdraft` (--allow-overdraft)"

_Changes = dict[tuple[str, str], Fraction]
"""The signed amounts that a command adds to the free funds, by participant and asset."""


def list_checked(context: Context, state: VenueState) -> list[str]:
    """Return the participants that a command could overdraw."""
    names = (name for name, record in state.participants.items() if record.participant.credit_check)
    return list(names) if CLEARING in context.venue.partitions else []


async def check_amendment(
    context: Context, peer: OperatorPeer, partition: str, command: AmendTrade, trade: Trade | LogError
) -> None:
    """Raise ApiError if a bust or correction would overdraw a credit-checked member, or if that cannot be known."""
    state = await context.writer.log.update(peer)
    if not (checked := list_checked(context, state)):
        return
    if isinstance(trade, LogError):
        raise _explain_unknown(f"the log no longer has the trade ({reason_of(trade)})")
    if parties := {trade.maker.participant, trade.taker.participant}.intersection(checked):
        with _convert_failures():
            booked = await _read_booked(context, peer, parties)
            latest = await find_latest_terms(peer, partition, trade)
        _reject_overdrafts(booked, _estimate_changes(state, booked, latest, command))


def _estimate_changes(
    state: VenueState, booked: BalancesByAccount, latest: Trade | TradeAmended, command: AmendTrade
) -> _Changes:
    """Return the funds that would move if a trade's `latest` terms became the command's. A bust has quantity 0."""
    instrument, units = state.last_settings[latest.symbol], latest.units
    base, quote, delisting = instrument.base_asset, instrument.quote_asset, state.delisted.get(latest.symbol)
    tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = units
    tick = Fraction(tick_mantissa, 10**tick_decimals)
    lot = Fraction(lot_mantissa, 10**lot_decimals)
    ticks = latest.price if command.price is None else Fraction(command.price) // tick
    lots = latest.quantity if command.quantity is None else Fraction(command.quantity) // lot
    if not latest.quantity or lots > latest.quantity or (ticks, lots) == (latest.price, latest.quantity):
        return {}  # the matcher rejects it, and says why
    changes: _Changes = defaultdict(Fraction)
    for half in (latest.maker, latest.taker):
        signed_lot = lot if half.attributes.side is Side.BUY else -lot
        changes[half.participant, base] += (lots - latest.quantity) * signed_lot
        changes[half.participant, quote] += (latest.price * latest.quantity - ticks * lots) * tick * signed_lot
        if fee := half.fee:
            refund = int(fee.amount) - apply_rate(fee.rate, ticks, lots, units, fee.decimals)
            changes[half.participant, quote] += Fraction(refund, 10**fee.decimals)
    result = state.announced.get(latest.symbol)
    for name, balances in booked.items():
        # The contract is settled, so the ledger converts the change of the position to cash at once.
        if delisting is not None and delisting.settlement_price is not None:
            changes[name, quote] += changes.pop((name, base)) * Fraction(delisting.settlement_price)
        # A short position needs cash at this price: as collateral, or to pay the announced result.
        elif price := instrument.max_price or (result and result.price):
            short = -Fraction(balances[base].total if base in balances else 0)
            covered = max(short, Fraction()) - max(short - changes[name, base], Fraction())
            if instrument.max_price is None:
                covered = min(covered, Fraction())  # no cash was locked, so none is released
            else:
                del changes[name, base]
            changes[name, quote] += covered * Fraction(price)
    return changes


async def check_settlement(context: Context, symbol: str, price: str, *, is_delayed: bool) -> None:
    """Raise ApiError if a settlement would overdraw a credit-checked member, or if that cannot be known.

    A delayed settlement is also rejected if such a member could withdraw what it owes before the payment.
    """
    state = context.writer.log.state
    async with context.connect() as peer:
        with _convert_failures():
            booked = await _read_booked(context, peer, list_checked(context, state))
    positions = {name: Fraction(it[symbol].total) for name, it in booked.items() if symbol in it}
    quote, debtors = state.last_settings[symbol].quote_asset, [name for name, it in positions.items() if it < 0]
    _reject_overdrafts(booked, {(name, quote): positions[name] * Fraction(price) for name in debtors})
    if is_delayed and debtors and Fraction(price):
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
        booked = await _read_booked(context, peer, names)
    except ApiError, CommandError, LogError:
        reasons = dict.fromkeys(names, "the ledger is not current, because it may have a position; retry later")
    else:
        reasons = {
            name: f"it has a position of {balances[symbol].available} in {symbol}; close or settle that first"
            for name, balances in booked.items()
            for symbol in contracts
            if symbol in balances and Fraction(balances[symbol].available)
        }
    return [
        Problem(f"participant[{name}].credit_check", f"false is not allowed while {reason}", is_conflict=True)
        for name, reason in reasons.items()
    ]


async def find_early_moves(context: Context, peer: OperatorPeer, plan: Plan) -> list[Problem]:
    """Return a problem for each collateralized contract that a plan moves, if the ledger is behind.

    The ledger must book the old partition's trades first. If it booked the new partition's trades or the settlement
    before them, it would lock and pay cash for positions that do not exist. The old partition makes no further trades:
    the contract is halted, and the planner keeps it from being resumed.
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
        except ApiError, CommandError, LogError:
            message = (
                "cannot change while the ledger is not current, because it must book the trades first; retry later"
            )
            return [Problem(key, message, is_conflict=True) for key in keys]
    return []


async def find_lines_in_use(context: Context, peer: OperatorPeer, dropped: Mapping[str, list[str]]) -> list[Problem]:
    """Return a problem for each dropped credit line that a balance or an open order uses, or may use.

    `dropped` maps each participant to the assets whose credit lines it loses.
    """
    if not dropped or not context.venue.has_ledger:
        return []
    lines = [(name, asset) for name, assets in dropped.items() for asset in assets]
    try:
        booked = await _read_booked(context, peer, dropped)
    except ApiError, CommandError, LogError:
        uses = dict.fromkeys(lines, "may be in use, because the ledger is not current")
    else:
        amounts = {(name, asset): it.available for name, asset in lines if (it := booked.get(name, {}).get(asset))}
        uses = {
            (name, asset): f"is in use for {available.removeprefix('-')} {asset}"
            for (name, asset), available in amounts.items()
            if available.startswith("-")
        }
    remedy = "state its value, or repeat the command with `allow_overdraft` (--allow-overdraft) or `confirm`"
    problems = []
    for (name, asset), use in uses.items():
        line = context.writer.log.state.participants[name].participant.credit_lines[asset]
        message = f"omitted, which would drop a line of {line} that {use}; {remedy}"
        problems.append(Problem(f"participant[{name}].credit_lines.{asset}", message, is_conflict=True))
    return problems


async def read_booked_balances(context: Context, name: str, await_blocks: bool = False) -> Balances | None:
    """Return an account's balances once the ledger has booked all trades so far, or None if it has no such account.

    With `await_blocks`, also wait for the risk decoder, which tells the matchers about blocked accounts. Raises
    ApiError if the ledger or the risk decoder does not catch up.
    """
    if not context.venue.processes_running("ledger"):
        raise ApiError("conflict", "this needs a ledger with its service, and the venue has none; nothing was changed")
    async with context.connect() as peer:
        try:
            service = await _wait_for_ledger(peer)
            if await_blocks:
                await asyncio.wait_for(_wait_for_decoder(peer, RiskDecoder.kind, CLEARING), LEDGER_WAIT_S)
            return await call_ledger(peer.config, [service], lambda it: find_balances(it, name), LEDGER_WAIT_S)
        except (ApiError, LogError, TimeoutError, UnreachableError) as error:
            problem = f"the balances of {name} are not known, because the ledger is not current"
            raise ApiError("not_ready", f"{problem}; nothing was changed, so retry later") from error


@contextmanager
def _convert_failures() -> Iterator[None]:
    try:
        yield
    except (CommandError, LogError) as error:
        raise _explain_unknown(f"the ledger is not current ({reason_of(error)})") from error


def _explain_unknown(reason: str) -> ApiError:
    return ApiError("overdraft_not_allowed", f"{reason}, so this may overdraw a credit-checked member\n{_REMEDY}")


def _reject_overdrafts(booked: BalancesByAccount, changes: _Changes) -> None:
    """Raise ApiError if the changes cause or deepen an overdraft. Funds that open orders reserve count as free."""
    listed = []
    for (name, asset), change in sorted(changes.items()):
        # a member that has traded has a balance in both assets
        if change < 0 and (balance := booked.get(name, {}).get(asset)):
            free = Fraction(balance.available) + Fraction(balance.reserved) + Fraction(balance.credit_line)
            scale = len(balance.total.partition(".")[2])
            if (excess := int(-(free + change) * 10**scale)) > 0:
                listed.append(f"{name} by {decimal_text(excess, scale).decode()} {asset}")
    if listed:
        more = f" and {len(listed) - LISTED_OVERDRAFTS} more" if len(listed) > LISTED_OVERDRAFTS else ""
        problem = f"this would overdraw {', '.join(listed[:LISTED_OVERDRAFTS])}{more}"
        raise ApiError("overdraft_not_allowed", f"{problem}\n{_REMEDY}")


async def _read_booked(context: Context, peer: OperatorPeer, names: Collection[str]) -> BalancesByAccount:
    return await read_balances(context.queries, names, await _wait_for_ledger(peer))


async def _wait_for_ledger(peer: OperatorPeer) -> str:
    """Wait until the ledger has booked every trade so far.

    Return the name of a ledger service whose view includes those trades, or "" if the venue has no such service.
    """
    waiting_for = ""
    try:
        async with asyncio.timeout(LEDGER_WAIT_S):
            for partition in peer.venue.symbol_partitions:
                waiting_for = f"the matcher of {partition}"
                await _wait_for_decoder(peer, Matcher.kind, partition)
                waiting_for = f"the clearing partitioner of {partition}"
                await _wait_for_output(peer, ClearingPartitioner.kind, partition, trades_stream(partition))
            waiting_for = "the transactor"
            end = await _wait_for_output(peer, Transactor.kind, CLEARING, TRANSACTIONS)
            if not (services := [process.name for process in peer.venue.processes_running("ledger")]):
                return ""
            waiting_for = "the ledger service"
            return (await _wait_for_any(peer, services, LedgerStatus, lambda it: it.ready and it.position >= end)).name
    except TimeoutError:
        raise UnreachableError(f"{waiting_for} did not catch up within {LEDGER_WAIT_S:g} s") from None


async def _wait_for_output(peer: OperatorPeer, kind: str, partition: str, stream: str) -> End:
    """Wait until a decoder's output for all its input so far is in `stream` of the clearing partition.

    Return the end of the clearing partition at that time.
    """
    emitted = (await _wait_for_decoder(peer, kind, partition)).emitted or 0
    async for _ in repeat_until_timeout():
        if (state := await peer.fetch_state(CLEARING, (stream,))).stream_ends.get(stream, 0) >= emitted:
            return state.end
    raise TimeoutError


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


async def _wait_for_any[Status: ProcessStatus](
    peer: OperatorPeer, names: Iterable[str], kind: type[Status], is_current: Callable[[Status], object]
) -> Status:
    """Return the first status that passes `is_current`. Processes are polled separately, in case one is stuck."""
    found: asyncio.Queue[Status | Exception] = asyncio.Queue()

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
