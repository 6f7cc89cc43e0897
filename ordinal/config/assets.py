"""Derives the ledger's assets from `[[asset]]` tables and instruments, and checks that they fit each other."""

from collections.abc import Mapping, Sequence

from ordinal.config.venue import Venue
from ordinal.errors import ConfigErrors
from ordinal.exchange.records.ledger.trades import DEFAULT_QUOTE_SCALE
from ordinal.exchange.records.trading.reference_data import Listing


def check_assets(venue: Venue, errors: ConfigErrors) -> None:
    """Check that the ledger can book the quantities of every configured instrument exactly."""
    declared = {asset.name: asset.scale for asset in venue.assets}
    if venue.has_ledger:
        resolve_scales(declared, [instrument.to_record() for instrument in venue.instruments], errors)
    elif declared:
        errors.add("asset", "unused; applies only to a venue with [partition.clearing]")


def resolve_scales(declared: Mapping[str, int], instruments: Sequence[Listing], errors: ConfigErrors) -> dict[str, int]:
    """Return the scale of each declared asset and each asset of `instruments`, by name.

    An undeclared asset gets the decimals of its finest lot, and at least 2 if it is a quote asset. An instrument that
    the ledger could not book exactly is added to `errors`.
    """
    implied: dict[str, int] = {}
    for instrument in instruments:
        key, base, quote = f"instrument[{instrument.symbol}]", instrument.base_asset, instrument.quote_asset
        _, _, lot, decimals = instrument.units
        implied[base] = max(implied.get(base, 0), decimals)
        implied[quote] = max(implied.get(quote, 0), DEFAULT_QUOTE_SCALE)
        if base == quote:
            errors.add(f"{key}.quote", f'"{quote}" is also the base asset; allowed: two different assets')
        if base in declared and lot * 10 ** declared[base] % 10**decimals:
            problem = f"{decimals} decimals are finer than asset {base}"
            errors.add(f"{key}.lot", f"{problem}; allowed: at most {declared[base]}, the scale of the asset")
    return {**implied, **declared}
