"""Says when a listing or a result needs an administrator (decision 251). For other commands, the route decides.

A market operator stops things and runs the day. Moving members' money or undoing a protection needs an administrator.
"""

from ordinal.exchange.records.trading.entities import Instrument
from ordinal.exchange.reference.venue_state import VenueState


def find_listing_privilege(state: VenueState, new: Instrument) -> str | None:
    """Return what only an administrator may do in a listing, or None. Repeating a listing changes nothing."""
    key, default_s = f"instrument[{new.symbol}]", state.instrument_defaults.min_settlement_delay_s or 0
    if (old := state.last_settings.get(new.symbol)) is not None:
        return None if new == old and new.symbol in state.instruments else f"{key}: changing it or listing it again"
    if new.cash_settled and (delay_s := new.min_settlement_delay_s or 0) < default_s:
        return f"{key}.min_settlement_delay_s: lowering it from {default_s} to {delay_s}"
    return None


def find_result_privilege(state: VenueState, symbol: str) -> str | None:
    """Return why only an administrator may give a result for a listed or delisted contract, or None."""
    if not state.last_settings[symbol].min_settlement_delay_s:
        return f"instrument[{symbol}]: settling it without a min_settlement_delay_s"
    if symbol in state.announced or symbol in state.withdrawn or symbol in state.delisted:
        return f"instrument[{symbol}]: a second result"
    return None
