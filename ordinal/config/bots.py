"""Checks `[bots]` against the sessions and instruments of its venue."""

from collections import Counter
from decimal import Decimal

from ordinal.config.checks import check_one_of, check_quantity
from ordinal.config.venue import Venue
from ordinal.errors import ConfigErrors

_MIN_PRICE_TICKS = 20
_MAX_SIZE_LOTS = 10**9


def check_bots(venue: Venue, errors: ConfigErrors) -> None:
    """Check that each bot has an order-entry session and a participant of its own, and that its instruments exist."""
    bots = venue.bots
    if bots is None:
        return
    if venue.tls is not None:
        errors.add("bots", "not allowed with [tls], because bots connect by plain TCP; remove one of the two tables")
    owners = {session.comp_id: session.participant for session in venue.sessions if session.purpose == "order_entry"}
    for key, names in (("makers", bots.makers), ("takers", bots.takers)):
        for name in names:
            check_one_of(f"bots.{key}", name, owners, errors)
    for participant, count in Counter(owners[name] for name in (*bots.makers, *bots.takers) if name in owners).items():
        if count > 1:
            errors.add("bots", f"{count} bots of participant {participant} would self-trade; allowed: one each")
    if not venue.bot_instruments:
        errors.add("bots.instrument", "missing; allowed: at least one [[bots.instrument]]")
    instruments = {instrument.symbol: instrument for instrument in venue.instruments}
    ticks = {instrument.symbol: Decimal(instrument.tick) for instrument in venue.instruments}
    seen = set()
    for table in venue.bot_instruments:
        key = f"bots.instrument[{table.symbol}]"
        check_one_of(f"{key}.symbol", table.symbol, ticks, errors)
        if table.symbol in seen:
            errors.add(f"{key}.symbol", "used twice; allowed: one table per instrument")
        seen.add(table.symbol)
        if table.size is not None and table.symbol in instruments:
            check_quantity(f"{key}.size", table.size, instruments[table.symbol], _MAX_SIZE_LOTS, errors)
        if Decimal(table.price) < (lowest := _MIN_PRICE_TICKS * ticks.get(table.symbol, 0)):
            errors.add(f"{key}.price", f'"{table.price}" leaves no room for bids; allowed: {lowest} or more')
        if Decimal(table.volatility) > Decimal(table.price) / 20:
            errors.add(f"{key}.volatility", f'"{table.volatility}" is not allowed; allowed: up to 5 % of the price')
