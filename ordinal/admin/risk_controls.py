"""The keys of entities that are risk controls, and when a change loosens one.

A test fails for a key of an entity that is neither in CONTROLS nor in its own list of the keys that limit nothing.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from ordinal.exchange.matching.limits import MatcherLimits
from ordinal.exchange.records.tables import Table, list_keys
from ordinal.exchange.records.trading.entities import (
    ALL_SYMBOLS,
    Calendar,
    Instrument,
    InstrumentDefaults,
    Participant,
    Session,
    Token,
    TradingHours,
    parse_rate,
)
from ordinal.exchange.records.trading.reference_data import MAX_OPEN_ORDERS
from ordinal.exchange.reference.venue_state import VenueState

_IsLooser = Callable[[Any, VenueState], bool]
"""Given a key's old value, which is not its default, returns whether the default is looser."""


def _always(old: object, state: VenueState) -> bool:
    return True


def _is_positive(old: int, state: VenueState) -> bool:
    return old > 0


def _is_charge(old: str, state: VenueState) -> bool:
    """A fee that falls to zero loses money. A rebate that ends does not."""
    return parse_rate(old) > 0


def find_open_order_limit(state: VenueState) -> int:
    """Return the `max_open_orders` of a participant that has none of its own."""
    limit = state.limits.get(MAX_OPEN_ORDERS)
    return MatcherLimits().max_open_orders if limit is None else limit.value


def _is_below_venue_limit(old: int, state: VenueState) -> bool:
    return old < find_open_order_limit(state)


def _is_below_default_age(old: int, state: VenueState) -> bool:
    default = list_keys(Session)["stale_after_s"].default
    return isinstance(default, int) and 0 < old < default


def _lacks_a_weekday(old: tuple[str, ...], state: VenueState) -> bool:
    default = list_keys(TradingHours)["weekdays"].default
    return isinstance(default, tuple) and not set(default) <= set(old)


def _sets_hours(old: str, state: VenueState) -> bool:
    """In another time zone, the market would open and orders would expire at other times."""
    calendar = state.calendar.calendar
    return calendar.schedule is not None or calendar.day_end is not None


CONTROLS: Mapping[type[Table], Mapping[str, _IsLooser]] = {
    Instrument: {
        "price_band": _always,
        "price_protection": _always,
        "reference_price": _always,
        "volatility_auction_s": _always,
        "min_notional": _always,
        "max_position": _always,
        "closes_at": _always,
        "min_settlement_delay_s": _is_positive,
        "maker_fee": _is_charge,
        "taker_fee": _is_charge,
        "fee_basis": _always,  # members would pay other fees than they were told
    },
    InstrumentDefaults: {
        "price_protection": _always,
        "maker_fee": _is_charge,
        "taker_fee": _is_charge,
        "fee_basis": _always,
        "max_position": _always,
        "min_settlement_delay_s": _is_positive,
    },
    Participant: {
        "credit_check": _always,
        "max_notional": _always,
        "max_open_orders": _is_below_venue_limit,
        "self_trade_prevention": _always,
    },
    Session: {
        "committed": _always,
        "cancel_on_disconnect": _always,
        "cancel_good_till_cancel": _always,
        "cancel_on_logout": _always,
        "mass_cancel": _always,  # it would leave the orders of the member's other sessions in the book
        "throttle": _always,
        "default_account": _always,  # a drop copy of that account would miss the orders
        "stale_after_s": _is_below_default_age,
        "self_trade_prevention": _always,
        "scope_participants": _always,  # a drop copy would miss trades, or see its own participant's in their place
        "scope_accounts": _always,
        "scope_sessions": _always,
        "feed_heartbeat_s": _always,
        "addresses": _always,
        "versions": _always,
        "sequence_reset": _always,
        "read_only": _always,
    },
    Token: {
        "accounts": _always,
        "shared_references": _always,  # a retry of an operation that another token has submitted would pay twice
    },
    Calendar: {"day_end": _always, "time_zone": _sets_hours, "schedule": _always},
    TradingHours: {
        "opening_auction": _always,
        "closing_auction": _always,
        "weekdays": _lacks_a_weekday,
        "holidays": _always,
    },
}
OWN_RATES = ("maker_fees", "taker_fees")
"""The controls of a participant that are compared entry by entry."""


def find_loosened(
    old: Table, new: Table, stated: Mapping[str, Any], state: VenueState
) -> Iterator[tuple[str, object, object]]:
    """Yield each risk control that `new` loosens only because the request omits its key.

    `stated` has the keys of the request. Each result is the key, the old value and the new value.
    """
    controls = CONTROLS.get(type(old), {})
    for name, key in list_keys(type(old)).items():
        before, after = getattr(old, name), getattr(new, name)
        if before == after:
            continue
        if isinstance(before, Table) and isinstance(after, Table):
            nested = find_loosened(before, after, stated.get(name) or {}, state)
            yield from ((f"{name}.{inner}", was, becomes) for inner, was, becomes in nested)
        elif name in OWN_RATES:
            lowered = () if stated.get(name) == {} else _find_lowered_rates(name, before, after, state)
            yield from ((f"{name}.{symbol}", before[symbol], None) for symbol in lowered)
        elif name in controls and name not in stated and after == key.default and controls[name](before, state):
            yield name, before, after


def _find_lowered_rates(name: str, old: Mapping[str, str], new: Mapping[str, str], state: VenueState) -> Iterator[str]:
    """Yield each symbol that was dropped from a participant's table of rates, if its fee is lower as a result."""
    side = OWN_RATES.index(name)
    for symbol in (symbol for symbol in old if symbol not in new):
        if ALL_SYMBOLS in new:
            rates = [parse_rate(new[ALL_SYMBOLS])]
        elif symbol == ALL_SYMBOLS:
            rates = [it.instrument.fee_rates[side] for each, it in state.instruments.items() if each not in new]
        else:
            rates = [state.last_settings[symbol].fee_rates[side]]
        if min(rates, default=0) < parse_rate(old[symbol]):
            yield symbol
