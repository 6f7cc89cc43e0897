"""Defines which keys of entities are risk controls, and when a change loosens one.

An entity is compared before and after a change, so the check works for any kind of request. An apply needs `confirm`
for every loosening, because its file may be stale and undo a later command. A PUT needs `confirm` only if it loosens a
control by omitting the key.

A test makes sure that no key is forgotten: each must be in CONTROLS, or in the test's list of keys that limit nothing.
"""

from collections.abc import Callable, Iterator, Mapping
from datetime import datetime, time
from fractions import Fraction
from ipaddress import ip_network
from typing import Any, NamedTuple

from exchange.matching.limits import MatcherLimits
from exchange.records.tables import Table, list_keys
from exchange.records.trading.entities import (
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
from exchange.records.trading.reference_data import MAX_OPEN_ORDERS
from exchange.reference.venue_state import VenueState

_IsLooser = Callable[[Any, Any], bool]
"""Given the old and the new value of a key, which differ, returns whether the new one is looser."""


def _is_removed(old: object, new: object) -> bool:
    return not new


def _is_set(old: bool, new: bool) -> bool:
    return new


def _is_raised(old: str | int | None, new: str | int | None) -> bool:
    """Return whether a maximum is raised or turned off. None and the number 0 mean off.

    A percentage cannot be compared with a price distance, so a change between the two counts as raised.
    """
    if not old or not new or str(old).endswith("%") != str(new).endswith("%"):
        return bool(old)
    return Fraction(str(new).rstrip("%")) > Fraction(str(old).rstrip("%"))


def _is_lowered(old: str | int | None, new: str | int | None) -> bool:
    """Return whether a minimum or a fee is lowered. None counts as 0, so ending a rebate does not lower a fee."""
    return Fraction(new or 0) < Fraction(old or 0)


def _is_changed(old: str | None, new: str | None) -> bool:
    return Fraction(old or 0) != Fraction(new or 0)


def _is_later(old: str | None, new: str | None) -> bool:
    return old is not None and (
        new is None or datetime.fromisoformat(new.upper()) > datetime.fromisoformat(old.upper())
    )


def _allows_more(old: tuple[str, ...], new: tuple[str, ...]) -> bool:
    """Return whether an allowlist allows anything new. An empty or missing list allows everything."""
    return bool(old) and not (new and set(new) <= set(old))


def _is_widened_or_removed(old: tuple[str, ...], new: tuple[str, ...]) -> bool:
    """Return whether a drop copy's scope list gains a name or is emptied.

    A new name shows it other trades. An empty list can bring back the default scope, its whole participant.
    """
    return not new or not set(new) <= set(old)


def _allows_more_addresses(old: tuple[str, ...], new: tuple[str, ...]) -> bool:
    before, after = ([ip_network(it) for it in addresses] for addresses in (old, new))
    were_allowed = (any(it.network_address in wide and it.broadcast_address in wide for wide in before) for it in after)
    return bool(old) and not (new and all(were_allowed))


def find_open_order_limit(state: VenueState) -> int:
    """Return the `max_open_orders` of a participant that has none of its own."""
    limit = state.limits.get(MAX_OPEN_ORDERS)
    return MatcherLimits().max_open_orders if limit is None else limit.value


_DEFAULTED: Mapping[str, _IsLooser] = {
    "price_protection": _is_raised,
    "price_band": _is_raised,
    "volatility_auction_s": _is_lowered,
    "max_position": _is_raised,
    "min_settlement_delay_s": _is_lowered,
    "maker_fee": _is_lowered,
    "taker_fee": _is_lowered,
    "fee_basis": lambda old, new: new != "value",  # a symmetric fee is lower
}
CONTROLS: Mapping[type[Table], Mapping[str, _IsLooser]] = {
    Instrument: {
        **_DEFAULTED,
        "largest_order": _is_raised,
        "reference_price": _is_changed,  # any change moves the price band, perhaps to an old price
        "min_notional": _is_lowered,
        "closes_at": _is_later,
    },
    InstrumentDefaults: _DEFAULTED,
    Participant: {
        "credit_check": _is_removed,
        "max_notional": _is_raised,
        "self_trade_prevention": lambda old, new: old not in (None, "off") and new in (None, "off"),
    },
    Session: {
        "committed": _is_lowered,
        "cancel_on_disconnect": _is_removed,
        "disconnect_grace_s": lambda old, new: new > old,
        "cancel_good_till_cancel": _is_removed,
        "cancel_on_logout": _is_removed,
        # A mass cancel with the scope `session` leaves the orders of the member's other sessions in the book.
        "mass_cancel": lambda old, new: new == "session",
        "throttle": _is_removed,
        "default_account": _is_removed,  # without it, the account's drop copy misses orders that lack Account(1)
        "stale_after_s": _is_raised,
        "self_trade_prevention": _is_removed,
        "scope_participants": _is_widened_or_removed,
        "scope_accounts": _is_widened_or_removed,
        "scope_sessions": _is_widened_or_removed,
        "feed_heartbeat_s": _is_raised,
        "addresses": _allows_more_addresses,
        "versions": _allows_more,
        "sequence_reset": _is_set,
        "password_change": _is_set,
        "read_only": _is_removed,
        "occasional_reader": _is_set,  # it turns an alert off
    },
    Token: {
        "accounts": _allows_more,
        "shared_references": _is_removed,  # Without it, a retry of another token's operation would be paid twice.
    },
    Calendar: {"day_end": _is_removed, "time_zone": lambda old, new: True, "schedule": _is_removed},
    TradingHours: {
        "opening_auction": _is_removed,
        "continuous": lambda old, new: time.fromisoformat(new) < time.fromisoformat(old),
        "closing_auction": _is_removed,
        "close": lambda old, new: time.fromisoformat(new) > time.fromisoformat(old),
        "weekdays": _allows_more,
        "holidays": lambda old, new: not set(old) <= set(new),
    },
}
OWN_TERMS = ("max_open_orders", "credit_lines", "maker_fees", "taker_fees")
"""The risk controls of a participant that `_compare_own_terms` compares, because CONTROLS cannot express them.

They depend on the venue's settings, or are maps that are compared entry by entry.
"""


class Loosening(NamedTuple):
    """A loosened control's old and new value. `path` is its key, followed by the inner key for a table or map."""

    path: tuple[str, ...]
    before: object
    after: object


def find_loosened(old: Table, new: Table, state: VenueState) -> Iterator[Loosening]:
    """Yield each risk control that is looser in `new` than in `old`."""
    controls = CONTROLS.get(type(old), {})
    for name in list_keys(type(old)):
        before, after = getattr(old, name), getattr(new, name)
        if before == after or _is_unused(old, name):
            continue
        if isinstance(before, Table) and isinstance(after, Table):
            yield from (it._replace(path=(name, *it.path)) for it in find_loosened(before, after, state))
        elif name in OWN_TERMS:
            yield from _compare_own_terms(name, before, after, state)
        elif name in controls and controls[name](before, after):
            yield Loosening((name,), before, after)


def _is_unused(old: Table, name: str) -> bool:
    """Return whether the key `name` had no effect in `old`, because the feature that it belongs to was off."""
    if isinstance(old, Calendar):
        return old.schedule is None and old.day_end is None
    if isinstance(old, Session):
        return name == "disconnect_grace_s" and not old.cancel_on_disconnect
    return isinstance(old, Participant) and name == "credit_lines" and not old.credit_check


def _compare_own_terms(name: str, old: Any, new: Any, state: VenueState) -> Iterator[Loosening]:
    if name == "max_open_orders":
        if (new or find_open_order_limit(state)) > (old or find_open_order_limit(state)):
            yield Loosening((name,), old, new)
        return
    for key in (key for key in old | new if old.get(key) != new.get(key)):
        if name == "credit_lines":
            is_looser = Fraction(new.get(key, 0)) > Fraction(old.get(key, 0))
        else:
            symbols = [key] if key != ALL_SYMBOLS else state.instruments.keys() - new.keys() or [key]
            is_looser = any(_find_rate(name, new, it, state) < _find_rate(name, old, it, state) for it in symbols)
        if is_looser:
            yield Loosening((name, key), old.get(key), new.get(key))


def _find_rate(name: str, rates: Mapping[str, str], symbol: str, state: VenueState) -> int:
    """Return a participant's fee rate in an instrument. `rates` is its `maker_fees` or `taker_fees`, as `name` says."""
    if (own := rates.get(symbol, rates.get(ALL_SYMBOLS))) is not None:
        return parse_rate(own)
    maker, taker = state.last_settings[symbol].fee_rates if symbol in state.last_settings else (0, 0)
    return maker if name == "maker_fees" else taker
