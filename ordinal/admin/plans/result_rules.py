"""Decides when a contract's result is paid (decision 184). These functions do no I/O.

A result is announced first, and paid after a delay. A payment cannot be undone, so the delay is the only chance to
correct a wrong result. That chance is real only if the venue works normally when the delay ends. If it does not, the
result gets a new delay:

- Safe mode and the venue's kill switch are *holds*. A payment that falls due during a hold is recorded as held.
- When the hold ends, the result is announced again, and its delay restarts.
- The delay also restarts if a result is long overdue. That means that the venue was down, or that its clock has jumped.
- A payment that falls due soon after an outage is postponed, so that the operator has time to withdraw the result.
"""

from collections.abc import Iterator
from decimal import Decimal

from exchange.record_text import time_text
from exchange.records.trading.entities import Instrument
from exchange.records.trading.reference_data import (
    InstrumentDelisted,
    PaymentHeld,
    RefdataRecord,
    ResultAnnounced,
)
from exchange.reference.venue_state import VenueState
from exchange.runtime.times import SECOND_NS, UtcNs
from ordinal.api.errors import ApiError

LATEST_PAYMENT_S = 60
"""How late a result may still be paid without a new delay. It leaves time for a process to restart."""
SHORTEST_CORRECTION_S = 60
"""The shortest delay that leaves time to correct a result.

A shorter one counts as paying at once. It may also be a typo, such as `--after 1` for an hour.
"""
RECOVERY_S = 600
"""How long the venue must have run without an outage before it pays a result.

If the result's delay is shorter than this, the delay applies instead.
"""
UNRECORDED_DELAY_S = 600
"""The assumed delay of a result that was announced under the rules of release 1.1, which do not record its delay."""


def choose_delay_s(contract: Instrument, after_s: int) -> int:
    """Return the delay of a settlement that asks for `after_s`, or 0 to pay at once. Raises ApiError."""
    minimum = contract.min_settlement_delay_s or 0
    if 0 < after_s < minimum:
        problem = f"{after_s} is below the min_settlement_delay_s of {contract.symbol}, which is {minimum}"
        raise ApiError("conflict", f"after_s: {problem}; omit it, or give at least that. Nothing was changed")
    return after_s or minimum


def is_hasty(contract: Instrument, delay_s: int) -> bool:
    """Return whether a delay is so short that it counts as paying at once.

    It never is if the contract has a `min_settlement_delay_s`, because that was chosen deliberately.
    """
    return delay_s < SHORTEST_CORRECTION_S and not contract.min_settlement_delay_s


def list_doubts(state: VenueState, symbol: str, price: str, now: UtcNs) -> Iterator[str]:
    """Yield each sign that paying a listed contract at once, at this price, is a mistake."""
    closing_time = state.last_settings[symbol].closing_time
    if closing_time is None:
        yield "it has no closing time"
    elif closing_time > now:
        yield f"it does not close until {time_text(closing_time)}"
    if (result := state.announced.get(symbol)) is not None and Decimal(result.price) != Decimal(price):
        yield f"the announced result is {result.price}"
    if symbol in state.withdrawn:
        yield f"the result {state.withdrawn[symbol].price} was withdrawn"


def list_due(state: VenueState, now: UtcNs) -> list[ResultAnnounced]:
    """Return the announced results whose time has come, including the held ones."""
    return [it for it in state.announced.values() if it.settles_at <= now or isinstance(it, PaymentHeld)]


def plan_due_results(
    state: VenueState, now: UtcNs, is_held: bool, up_since: UtcNs, held_until: float = 0
) -> list[RefdataRecord]:
    """Return the records that pay, hold or postpone the due results, each in the name of whoever announced it.

    The venue is known to have run without an outage since `up_since`. `is_held` says whether a hold is in force.

    `held_until` is the latest time at which the previous hold may have ended. A result that was due by then counts as
    held even without a PaymentHeld record, because the plan log may have been down during the hold.
    """
    records: list[RefdataRecord] = []
    for result in list_due(state, now):
        delay_s = state.payment_delays.get(result.symbol, UNRECORDED_DELAY_S)
        earliest = up_since + min(delay_s, RECOVERY_S) * SECOND_NS
        was_held = isinstance(result, PaymentHeld) or result.settles_at <= held_until
        if is_held:
            if not isinstance(result, PaymentHeld):
                records.append(PaymentHeld(result.symbol, result.price, result.settles_at, result.who, result.why))
        elif was_held or now - result.settles_at > LATEST_PAYMENT_S * SECOND_NS:
            records.append(restart_delay(state, result, now))
        elif now < earliest:
            records.append(ResultAnnounced(result.symbol, result.price, earliest, result.who, result.why))
        else:
            records.append(InstrumentDelisted(result.symbol, result.who, result.why, settlement_price=result.price))
    return records


def restart_delay(state: VenueState, result: ResultAnnounced, now: UtcNs) -> ResultAnnounced:
    """Return the record that announces a result again. Its delay is as before, but at least the contract's minimum."""
    minimum = state.last_settings[result.symbol].min_settlement_delay_s or 0
    delay_s = max(state.payment_delays.get(result.symbol, UNRECORDED_DELAY_S), minimum)
    return ResultAnnounced(result.symbol, result.price, now + delay_s * SECOND_NS, result.who, result.why)


def describe_payment(result: ResultAnnounced) -> str:
    """Say what will become of an announced result."""
    if isinstance(result, PaymentHeld):
        return f"{result.symbol}: the payment at {result.price} is held, and will get a new delay"
    return f"{result.symbol} will be paid at {result.price} at {time_text(result.settles_at)}"
