"""Decides when listing an instrument or giving a result needs an administrator (decision 251).

A market operator may stop things, and runs the trading day. Moving members' money or undoing a protection needs an
administrator. For all other commands, the route alone sets the required role.
"""

from msgspec import structs

from exchange.records.tables import list_keys
from exchange.records.trading.entities import Instrument, InstrumentDefaults
from exchange.reference.venue_state import VenueState
from ordinal.admin.entities.risk_controls import find_loosened
from ordinal.admin.plans.plan import format_setting
from ordinal.admin.plans.result_rules import RECOVERY_S
from ordinal.config.instrument_defaults import select_defaults


def find_listing_privilege(state: VenueState, new: Instrument) -> str | None:
    """Return why only an administrator may list this instrument, or None if a market operator may.

    A market operator may repeat a listing unchanged, or list a new symbol. But a new symbol must not be a way around
    the terms of another instrument, or around the venue's defaults.
    """
    key, assets = f"instrument[{new.symbol}]", {new.base_asset, new.quote_asset}
    if (old := state.last_settings.get(new.symbol)) is not None:
        return None if new == old and new.symbol in state.instruments else f"{key}: changing it or listing it again"
    for other in state.last_settings.values():
        if {other.base_asset, other.quote_asset} == assets:
            return f"{key}: a second order book for the assets of {other.symbol}"
    for (name,), before, after in find_loosened(_reset_terms(new, state.instrument_defaults), new, state):
        return f"{key}.{name}: loosening it from {format_setting(before)} to {format_setting(after)}"
    return None


def _reset_terms(new: Instrument, defaults: InstrumentDefaults) -> Instrument:
    """Return an instrument with the loosest terms on which a market operator may list it."""
    bare = structs.replace(new, **dict.fromkeys(list_keys(InstrumentDefaults)))
    terms = select_defaults(defaults, bare, None)
    if new.min_settlement_delay_s and not defaults.min_settlement_delay_s:
        # A market operator may give the result of any contract that has a minimum delay, so it must not choose a short
        # one.
        terms["min_settlement_delay_s"] = RECOVERY_S
    if not defaults.maker_fee and not defaults.taker_fee:
        terms["fee_basis"] = new.fee_basis  # without default fees, `fee_basis` has nothing to lower
    return structs.replace(bare, **terms)


def find_result_privilege(state: VenueState, symbol: str) -> str | None:
    """Return why only an administrator may give a result for a listed or delisted contract, or None."""
    if not state.last_settings[symbol].min_settlement_delay_s:
        return f"instrument[{symbol}]: settling it without a min_settlement_delay_s"
    if symbol in state.announced or symbol in state.withdrawn or symbol in state.delisted:
        return f"instrument[{symbol}]: a second result"
    return None
