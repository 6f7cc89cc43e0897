"""The operator's part of the load: a schedule, phases, halts, busts, corrections, fees and credit."""

import random
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from decimal import Decimal
from typing import Any

from msgspec import structs

from exchange.ledger.service.queries import LedgerQueries
from exchange.records.codec import Payload
from exchange.records.trading import trade_tape
from exchange.records.trading.entities import WEEKDAYS, Instrument, Token, TradingHours, find_recipient
from exchange.records.trading.operator_commands import (
    OPERATOR_PHASES,
    CloseOut,
    InstrumentHalted,
    InstrumentResumed,
    ResetBudgets,
)
from exchange.records.trading.phases import TradingPhase
from exchange.reference.venue_state import VenueState
from exchange.runtime.times import UtcNs
from ordinal.admin.credit.close_out import BalanceReading, build_close_out
from ordinal.admin.plans.plan import Wanted
from ordinal.api.admin_messages import CloseOutOrder
from ordinal.api.errors import ApiError
from ordinal.api.ledger.presenter import Presenter
from ordinal.api.ledger.responses import Balances
from ordinal.config.entity_checks import Entities
from ordinal.config.venue import Venue
from tests.kit.records import amend_trade, phase_set
from tests.simulation.checkers.evidence import ObservedRecord
from tests.simulation.hosting import CONTRACT, FRACTIONAL, QUOTE, TRADERS

_SCHEDULES = (
    {"opening_auction": "23:58", "continuous": "23:59:01", "closing_auction": "23:59:02", "close": "23:59:03"},
    {"continuous": "23:58", "closing_auction": "23:59:01", "close": "23:59:02"},
    {"continuous": "23:57", "closing_auction": "23:58", "close": "23:59:01"},
)
"""A run starts at 23:59:00 and takes a little over two seconds, unless a clock jumps."""
_CLOSES_AT = "2025-12-31T23:59:01.5Z"
_WHO, _WHY = "operator", "simulated"
_MAKER_FEES = ("-0.02", "-0.1", "0", "0.033", "4")
_TAKER_FEES = ("0.1", "0.777", "30")
"""A rate that is as large as the last makes it likely that an order's funds cover all but its fee."""
_SETTLEMENT_PRICES = ("0", "9.99375", "10.5", "60")
_MAX_PRICES = ("10.10", "20", "130")
"""Members trade at 10.00, so with the first a buyer's price and fee can exceed it. Colluders trade at up to 120.00."""
_MAX_NOTIONALS = (None, None, None, "50.10", "100")
_PREVENTION_MODES = (*[None] * 7, "off", "cancel_oldest", "cancel_newest")
COLLATERAL_PROBABILITY = 0.75
"""The share of the runs with terms in which contracts are collateralized."""

Change = Callable[[VenueState], Wanted]
"""A change of the venue's entities. Repeating it changes nothing."""


def draw_schedule(rng: random.Random) -> TradingHours | None:
    """Draw a schedule for one run in three."""
    return TradingHours(**rng.choice(_SCHEDULES), weekdays=WEEKDAYS) if rng.random() < 1 / 3 else None


def draw_terms(rng: random.Random, venue: Venue) -> Venue:
    """Return the venue with fees, collateral, limits, lines and balances. One run in five starts without."""
    if rng.random() < 0.2:
        return venue
    contracts = (CONTRACT, rng.choice((CONTRACT, "BETA", FRACTIONAL))) if rng.random() < COLLATERAL_PROBABILITY else ()
    symbols = [each.symbol for each in venue.instruments]
    participants = (
        structs.replace(
            each,
            credit_check=each.credit_check or rng.random() < (0.95 if contracts else 0.3),
            max_notional=rng.choice(_MAX_NOTIONALS),
            self_trade_prevention=rng.choice(_PREVENTION_MODES),
            opening_balances={QUOTE: rng.choice(("0.01", "300"))},
            **_draw_lines(rng, [it for it in symbols if it not in contracts]) | _draw_overrides(rng, symbols),
        )
        if each.name in TRADERS
        else each
        for each in venue.participants
    )
    instruments = (_draw_instrument(rng, each, each.symbol in contracts) for each in venue.instruments)
    return replace(venue, instruments=tuple(instruments), participants=tuple(participants))


def _draw_instrument(rng: random.Random, instrument: Instrument, is_collateralized: bool) -> Instrument:
    keys = {"cash_settled": True, "max_price": rng.choice(_MAX_PRICES)} if is_collateralized else {}
    max_position = rng.choice((None, None, "20", "40"))
    if is_collateralized and rng.random() < 0.25:
        keys["closes_at"] = _CLOSES_AT
    if rng.random() < 0.3:
        keys["price_protection"] = "0.25%"
    return structs.replace(instrument, max_position=max_position, **keys | _draw_rates(rng, is_collateralized))


def draw_change(rng: random.Random, symbols: Sequence[str], collateralized: Sequence[str]) -> Change:
    """Draw an instrument's rates and description, or a participant's rates, credit lines or credit check."""
    symbol, name = rng.choice(symbols), rng.choice(TRADERS)
    rates, switch = _draw_rates(rng, symbol in collateralized), {"credit_check": rng.random() < 0.6}
    lines = rng.choice((_draw_lines(rng, [it for it in symbols if it not in collateralized]), {"credit_lines": {}}))
    settings = rng.choice((None, switch, switch, lines, lines, _draw_overrides(rng, symbols)))

    def change(state: VenueState) -> Wanted:
        is_free = any(each.instrument.taker_fee is None for each in state.instruments.values())
        # The venue refuses a rebate where takers pay nothing, so the instruments get their rates first.
        if settings is not None and not (is_free and "maker_fees" in settings):
            return Wanted(Entities(participants=(structs.replace(state.participants[name].participant, **settings),)))
        if symbol not in state.instruments:
            return Wanted()
        wording = {"description": "Reworded"} if rates["maker_fee"] in _MAKER_FEES[:2] else {}
        return Wanted(Entities(instruments=(structs.replace(state.instruments[symbol].instrument, **rates | wording),)))

    return change


def draw_settlement(rng: random.Random, settles_at: UtcNs | None) -> Change:
    """Draw the settlement of the contract or, with `settles_at`, an announcement. Its price is at most `max_price`."""
    price = rng.choice(_SETTLEMENT_PRICES)

    def change(state: VenueState) -> Wanted:
        highest = state.last_settings[CONTRACT].max_price or price
        return Wanted(settled={CONTRACT: min(price, highest, key=Decimal)}, settles_at=settles_at)

    return change


def draw_result(rng: random.Random, contract: Instrument) -> tuple[str, int]:
    """Draw the price and the delay of an announcement."""
    price = rng.choice(_SETTLEMENT_PRICES)
    return min(price, contract.max_price or price, key=Decimal), rng.choice((1, 2, 4))


def drop_lines(name: str, state: VenueState) -> Wanted:
    """Limit a participant to its own funds."""
    participant = structs.replace(state.participants[name].participant, credit_check=True, credit_lines={})
    return Wanted(Entities(participants=(participant,)))


def draw_close_out(rng: random.Random, state: VenueState, ledger: LedgerQueries, used: set[str]) -> CloseOut | None:
    """Draw a close-out as the operator service builds it, from balances that may lag. None if it refuses.

    It is None too if no session of the member is among the `used`, because then none gets the reports.
    """
    presenter = Presenter(ledger.scales, {}, Token(name=_WHO, role="administrator"))
    positions = [
        (name, symbol)
        for name in TRADERS
        if ledger.has_account(name) and ledger.overdrafts(name)
        for symbol, balance in ledger.balances(name).items()
        if symbol in state.instruments and balance.total
    ]
    if not positions:
        return None
    name, symbol = rng.choice(positions)
    amounts, overdrafts = ledger.balances(name), presenter.present_amounts(ledger.overdrafts(name))
    last_cause, _ = ledger.last_trades().get(state.instruments[symbol].instrument.partition, (0, 0))
    reading = BalanceReading(
        Balances(name, presenter.present_balances(amounts), False, overdrafts), last_cause + 1, time.time_ns()
    )
    price = rng.choice(("9.50", "9.50", "0.01") if amounts[symbol].total > 0 else ("10.10", "10.10", "20"))
    order = CloseOutOrder(symbol=symbol, price=price, quantity=rng.choice((None, "1", "2")), why=_WHY)
    try:
        command = build_close_out(state, reading, order, _WHO, used)
    except ApiError:
        return None
    recipient = find_recipient(command.session)
    return command if not recipient or recipient in used else None


def _draw_rates(rng: random.Random, is_collateralized: bool) -> dict[str, Any]:
    basis = rng.choice((None, "symmetric")) if is_collateralized else None
    return {"maker_fee": rng.choice(_MAKER_FEES), "taker_fee": rng.choice(_TAKER_FEES), "fee_basis": basis}


def _draw_overrides(rng: random.Random, symbols: Sequence[str]) -> dict[str, Any]:
    def draw(rates: Sequence[str]) -> dict[str, str]:
        return {key: rng.choice(rates) for key in ("*", rng.choice(symbols)) if rng.random() < 0.3}

    return {"maker_fees": draw(_MAKER_FEES), "taker_fees": draw(_TAKER_FEES)}


def _draw_lines(rng: random.Random, symbols: Sequence[str]) -> dict[str, Any]:
    lines = {symbol: rng.choice(("0", "15", "40", "200")) for symbol in symbols}
    return {"credit_lines": lines | {QUOTE: rng.choice(("0", "150.55", "1000"))}}


def draw_commands(rng: random.Random, symbol: str, durable: Sequence[ObservedRecord]) -> list[Payload]:
    """Draw commands for an instrument's partition, given its durable records. The matcher rejects some of them."""
    tape = [trade_tape.decode_tape(payload) for stream, _, _, payload in durable if stream == trade_tape.STREAM]
    trades = [each for each in tape if isinstance(each, trade_tape.Trade)]
    trades = [each for each in trades if each.symbol == symbol] or trades
    phases = {each.symbol: each.phase for each in tape if isinstance(each, trade_tape.InstrumentStateChanged)}
    commands = [_draw_amendment(rng, rng.choice(trades[-4:])) for _ in range(rng.randrange(4) if trades else 0)]
    if phases.get(symbol) is TradingPhase.DELISTED:
        return commands
    if symbol in phases and phases[symbol] is not TradingPhase.CONTINUOUS:
        commands.append(_draw_reopening(rng, symbol, phases[symbol]))
    elif rng.random() < 0.4:
        commands.append(_draw_interruption(rng, symbol))
    if rng.random() < 0.15:
        commands.append(ResetBudgets(rng.choice(TRADERS), _WHO, _WHY))
    rng.shuffle(commands)
    return commands


def _draw_amendment(rng: random.Random, trade: trade_tape.Trade) -> Payload:
    price, quantity = rng.choice(((None, "0"), (None, "0"), ("9.98", None), (None, "1"), ("10.02", "1")))
    return amend_trade(trade.cause, trade_number=trade.number, price=price, quantity=quantity, who=_WHO, why=_WHY)


def _draw_interruption(rng: random.Random, symbol: str) -> Payload:
    if rng.random() < 0.15:
        return InstrumentHalted(symbol, _WHO, _WHY)
    phase = rng.choice(OPERATOR_PHASES)
    duration_s = rng.choice((0, 1)) if phase.is_auction else 0
    return phase_set(phase, symbol=rng.choice((symbol, symbol, None)), duration_s=duration_s, who=_WHO, why=_WHY)


def _draw_reopening(rng: random.Random, symbol: str, current: TradingPhase) -> Payload:
    """Mostly return to continuous trading, so that auctions uncross and members keep trading."""
    if rng.random() < 0.25:
        return _draw_interruption(rng, symbol)
    if current is TradingPhase.HALTED:
        return InstrumentResumed(symbol, _WHO, _WHY)
    return phase_set(TradingPhase.CONTINUOUS, symbol=None, who=_WHO, why=_WHY)
