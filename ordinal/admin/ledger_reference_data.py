"""Publishes assets and ledger limits to the clearing partition's `refdata` stream.

An instrument's assets are defined before it is listed. Otherwise the transactor would define them from whichever
symbol partition reached it first, and an asset's scale can never change.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path

from ordinal.admin.operator_peer import OperatorPeer
from ordinal.config.checks import resolve_scales
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, ConfigError, ConfigErrors
from ordinal.exchange.ledger.limits import LedgerLimits
from ordinal.exchange.ledger.service.errors import HistoryUnavailableError
from ordinal.exchange.ledger.service.limits import LedgerServiceLimits
from ordinal.exchange.ledger.service.queries import open_stored_queries
from ordinal.exchange.records.codec import encode, try_decode
from ordinal.exchange.records.ledger.operations import DefineAsset, LedgerRefdata, decode_ledger_refdata
from ordinal.exchange.records.partitions import CLEARING
from ordinal.exchange.records.positions import Position
from ordinal.exchange.records.trading.clock import BASE_TICK_MS
from ordinal.exchange.records.trading.reference_data import REMEMBERED_TRADES, STREAM, LimitSet, Listing
from ordinal.history.venue_log import observer_config, read_log


async def read_ledger_records(venue: Venue, peer: OperatorPeer) -> list[LedgerRefdata]:
    """Lock the stream and return its records, if the venue has a ledger. Raise ConfigError if one is unreadable."""
    if not venue.has_ledger:
        return []
    await peer.open(CLEARING, STREAM)
    decoded = [try_decode(decode_ledger_refdata, payload) for payload in await peer.read(CLEARING, STREAM)]
    if None in decoded:
        raise ConfigError(f"{venue.file}: {CLEARING} holds reference data that this version cannot read")
    return [record for record in decoded if record is not None]


def missing_limits(venue: Venue, published: Sequence[LedgerRefdata]) -> list[LimitSet]:
    """Return the records that set the configured ledger limits, except for values that are already in force."""
    if not venue.has_ledger:
        return []
    in_force = {record.name: record.value for record in published if isinstance(record, LimitSet)}
    configured = asdict(venue.limits.select(LedgerLimits))
    # Holds expire at the same rate whatever the tick interval.
    configured["hold_expiries_per_tick"] *= venue.limits.values["tick_interval_ms"] // BASE_TICK_MS
    if venue.symbol_partitions:
        configured[REMEMBERED_TRADES] = venue.limits.values[REMEMBERED_TRADES]
    return [LimitSet(name, value) for name, value in configured.items() if in_force.get(name) != value]


async def find_missing_assets(
    venue: Venue, data_dir: Path, published: Sequence[LedgerRefdata], listings: Iterable[Listing]
) -> list[DefineAsset]:
    """Return the definitions that the stream lacks, for the config and for the instruments of `listings`.

    Call this before publishing a listing or a change: it raises ConfigError if the lot is finer than its asset's scale
    (see `resolve_assets`), and CheckFailedError if the ledger is unreadable.
    """
    if not venue.has_ledger:
        return []
    listed = list(listings)
    defined = {record.asset: record.scale for record in published if isinstance(record, DefineAsset)}
    scales = resolve_assets(venue, defined, listed)
    missing = [name for name in scales if name not in defined]
    if published and missing:
        # A submitter may have defined one of the new assets. Loading the ledger is slow, so a plain restart skips it.
        booked = await asyncio.to_thread(_read_scales, venue, data_dir)
        scales = resolve_assets(venue, {**defined, **booked}, listed)
    return [DefineAsset(name, scales[name]) for name in missing]


def _read_scales(venue: Venue, data_dir: Path) -> Mapping[str, int]:
    try:
        return open_stored_queries(
            read_log(observer_config(venue, data_dir)), venue.limits.select(LedgerServiceLimits)
        ).scales
    except HistoryUnavailableError as error:
        raise CheckFailedError(f"{error}; nothing was published") from error


def resolve_assets(venue: Venue, defined: Mapping[str, int], listed: Iterable[Listing]) -> dict[str, int]:
    """Return the scales of the `defined` assets, and of those that the config and the `listed` instruments need.

    Raises ConfigError if a scale was changed, or if an instrument does not fit its assets.
    """
    errors = ConfigErrors(venue.file)
    declared = {asset.name: asset.scale for asset in venue.assets}
    for name, scale in declared.items():
        if defined.get(name, scale) != scale:
            errors.add(f"asset[{name}].scale", f"changed to {scale}; must keep the published value {defined[name]}")
    instruments: dict[str, Listing] = {table.symbol: table.to_record() for table in venue.instruments}
    instruments |= {entry.symbol: entry for entry in listed}
    scales = resolve_scales({**declared, **defined}, list(instruments.values()), errors)
    if len(scales) > (limit := venue.limits.select(LedgerLimits).ledger_assets):
        errors.add("limits.ledger_assets", f"{limit} is too small; allowed: at least {len(scales)}, one per asset")
    errors.raise_if_any()
    return scales


async def publish_ledger_records(peer: OperatorPeer, records: Sequence[LedgerRefdata]) -> list[Position]:
    """Publish records, wait until they are settled, and return their positions."""
    if not records:
        return []
    await peer.open(CLEARING, STREAM)
    return (await peer.publish(CLEARING, STREAM, [*map(encode, records)])).positions
